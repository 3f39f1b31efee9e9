"""The servers, clients and consoles that the cases look at."""
import contextlib
import json
import subprocess
import tempfile
import threading
from types import SimpleNamespace

import kit
from client import Client
from lib.jute import acl, boolean, buf, i32, ustr, vec

HOST = "127.0.0.1"
HOSTILE_NAME = "<img src=x onerror=alert(1)>"
HOSTILE_DATA = "</pre><script>alert(2)</script>\u202etxt.exe"
# More digits than a number of JavaScript has.
LARGE_NUMBER = "72057594037927937"
BROKER = ('{"host":"kafka-1.example.org","port":9093,"rack":"eu-west-1a","endpoints":["SSL://kafka-1.example.org:9093"],'
          '"epoch":%s,"version":5}' % LARGE_NUMBER)
# Enough for the program to keep the listing.
QUEUE_LENGTH = 12_000


@contextlib.contextmanager
def program(*words):
    """Runs the program until the block ends. Yields its first line."""
    with subprocess.Popen([kit.binary(), *words], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as process:
        try:
            line = process.stdout.readline()
            assert line, "quorate %s has exited" % " ".join(words)
            yield line.strip()
        finally:
            process.terminate()


class World:
    """An ensemble with a tree, and an application that holds a node, watches another, and keeps reading and writing."""

    def __init__(self, client_ports, admin_ports):
        self.port = client_ports[0]
        self.flags = ["--server", ",".join("%s:%d" % (HOST, port) for port in client_ports),
                      "--admin", ",".join("%s:%d" % (HOST, port) for port in admin_ports)]
        self.has_ended = threading.Event()

    def __enter__(self):
        with self.client() as client:
            plant(client)
        self.application = self.connect()
        self.application.create("/kafka/brokers/ids/1", BROKER.encode(), is_ephemeral=True)
        self.application.call("getData", ustr("/app/config") + boolean(True))
        self.session = "0x%x" % self.application.session
        self.thread = threading.Thread(target=self.work)
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.has_ended.set()
        self.thread.join()
        self.application.close()

    def work(self):
        while not self.has_ended.wait(0.05):
            self.application.set("/app/heartbeat", b"alive")
            for _ in range(4):
                self.application.get("/kafka/controller")

    def connect(self):
        return Client(SimpleNamespace(host=HOST, port=self.port), wait_seconds=60)

    def client(self):
        return contextlib.closing(self.connect())

    def get(self, path):
        with self.client() as client:
            client.sync()
            return client.get(path)

    def console(self, *flags):
        return program("console", *self.flags, *flags)


def plant(client):
    nodes = {
        "/app": "", "/app/config": "threads=4\n", "/app/heartbeat": "", "/app/key": bytes(range(250, 256)) + b"\0abc",
        "/inbox": "", "/inbox/" + HOSTILE_NAME: HOSTILE_DATA, "/inbox/100% #1?": "odd",
        "/kafka": "", "/kafka/brokers": "", "/kafka/brokers/ids": "", "/kafka/brokers/topics": "",
        "/kafka/brokers/topics/orders": "x" * 3000, "/kafka/brokers/topics/payments": "x" * 900,
        "/kafka/controller": '{"brokerid":1}', "/queue": "",
    }
    for path, data in nodes.items():
        assert client.create(path, data if isinstance(data, bytes) else data.encode()) == 0, path

    for first in range(0, QUEUE_LENGTH, 500):
        for number in range(first, first + 500):
            client.send("create", ustr("/queue/job-%05d" % number) + buf(b"work") + vec([(31, "world", "anyone")], acl) + i32(0))
        assert [client.receive()[0] for _ in range(500)] == [0] * 500


@contextlib.contextmanager
def quorate():
    with program("local", "--json", "--stop-with-parent") as line:
        members = json.loads(line)["members"]
        with World([member["clientPort"] for member in members], [member["adminPort"] for member in members]) as world:
            yield world


@contextlib.contextmanager
def zookeeper():
    port = kit.PORTS["console"]
    with tempfile.TemporaryDirectory() as directory:
        server = kit.Ensemble(directory, 1, port)
        try:
            server.launch("zookeeper", "start")
            with World([port], [port + 3]) as world:
                yield world
        finally:
            server.kill("zookeeper")
