"""The servers, clients and consoles that the cases look at."""

import subprocess
import threading

from system.kit.client import Client
from system.kit.jute import acl, boolean, buf, i32, ustr, vec
from system.kit.programs import QUORATE
from system.kit.writer import assert_served

HOSTILE_NAME = "<img src=x onerror=alert(1)>"
HOSTILE_DATA = "</pre><script>alert(2)</script>\u202etxt.exe"
# More digits than a number of JavaScript has.
LARGE_NUMBER = "72057594037927937"
BROKER = (
    '{"host":"kafka-1.example.org","port":9093,"rack":"eu-west-1a",'
    f'"endpoints":["SSL://kafka-1.example.org:9093"],"epoch":{LARGE_NUMBER},"version":5}}'
)
# Enough for the program to keep the listing.
QUEUE_LENGTH = 12_000


class World:
    """A tree, and an application that holds a node, watches another, and keeps reading and writing."""

    def __init__(self, site, ensemble):
        self.site, self.ensemble, self.server = site, ensemble, ensemble.members[0]
        with self.client() as client:
            plant(client)

        self.application = site.enter_context(self.client())
        self.application.create("/kafka/brokers/ids/1", BROKER.encode(), is_ephemeral=True)
        self.application.call("getData", ustr("/app/config") + boolean(True))
        self.session = f"0x{self.application.session:x}"

        self.has_ended = threading.Event()
        thread = threading.Thread(target=self.work)
        thread.start()
        site.callback(thread.join)
        site.callback(self.has_ended.set)

    def work(self):
        while not self.has_ended.wait(0.05):
            self.application.set("/app/heartbeat", b"alive")
            for _ in range(4):
                self.application.get("/kafka/controller")

    def client(self):
        return Client(self.server, wait_seconds=60)

    def get(self, path):
        with self.client() as client:
            client.sync()
            return client.get(path)

    def console(self, *flags):
        """Starts a console, and returns its URL."""
        admin = ",".join(f"{server.address}:{server.admin_port}" for server in self.ensemble)
        return start_console(self.site, "--server", self.ensemble.connect_string, "--admin", admin, *flags)

    def contend(self, path):
        """Adds a holder and a waiter with Curator's names, whose alphabetical order is the opposite."""
        for number, (digit, name) in enumerate([("f", "web-1"), ("3", "web-2")]):
            client = self.site.enter_context(self.client())
            client.create(path)
            child = f"{path}/_c_{digit}81d4fae-7dec-41d0-a765-00a0c91e6bf6-lock-{number:010}"
            assert client.create(child, name.encode(), is_ephemeral=True) == 0

    def fill_queue(self):
        rest = buf(b"work") + vec([(31, "world", "anyone")], acl) + i32(0)
        with self.client() as client:
            for first in range(0, QUEUE_LENGTH, 500):
                for number in range(first, first + 500):
                    client.send("create", ustr(f"/queue/job-{number:05}") + rest)
                assert [client.receive()[0] for _ in range(500)] == [0] * 500
        assert_served(self.ensemble.members, ["/queue"])


def start_console(site, *flags, **options):
    """Returns the URL of a new console."""
    console = site.spawn("console", [QUORATE, "console", *flags], stdout=subprocess.PIPE, **options)
    url = console.stdout.readline().strip()
    assert url, "the console has exited"
    return url


def plant(client):
    nodes = {
        "/app": "",
        "/app/config": "threads=4\n",
        "/app/heartbeat": "",
        "/app/key": bytes(range(250, 256)) + b"\0abc",
        "/inbox": "",
        "/inbox/" + HOSTILE_NAME: HOSTILE_DATA,
        "/inbox/100% #1?": "odd",
        "/kafka": "",
        "/kafka/brokers": "",
        "/kafka/brokers/ids": "",
        "/kafka/brokers/topics": "",
        "/kafka/brokers/topics/orders": "x" * 3000,
        "/kafka/brokers/topics/payments": "x" * 900,
        "/kafka/controller": '{"brokerid":1}',
        "/queue": "",
    }
    for path, data in nodes.items():
        assert client.create(path, data if isinstance(data, bytes) else data.encode()) == 0, path
