"""Rolling upgrades from earlier releases, and back. The old program is $QUORATE_OLD_BIN, or else a build of its commit."""
import contextlib
import itertools
import os
import subprocess
import threading

import kit
from client import Client
from steps import assert_served, by_role, converge, serve, start, until
from world import Skipped


def released_program(commit):
    if os.environ.get("QUORATE_OLD_BIN"):
        return os.path.abspath(os.environ["QUORATE_OLD_BIN"])
    built = subprocess.run([os.path.join(kit.ROOT, "tests/released"), commit], stdout=subprocess.PIPE, text=True)
    if built.returncode == 77:
        raise Skipped("the repository lacks the commit %s; fetch it, or set QUORATE_OLD_BIN" % commit)
    built.check_returncode()
    return built.stdout.strip()


class Writer(threading.Thread):
    """Creates nodes in one session, and moves to the next server when its connection is lost."""

    def __init__(self, number, servers):
        super().__init__(daemon=True)
        self.servers = itertools.cycle(servers[number:] + servers[:number])
        self.new_paths = ("/writer%d-%d" % (number, count) for count in itertools.count())
        self.acknowledged, self.has_expired, self.is_stopped = [], False, False
        self.start()

    def run(self):
        client = None
        while not (self.is_stopped or self.has_expired):
            with contextlib.suppress(OSError):
                client = Client(next(self.servers), resume=client)
                self.has_expired = client.timeout_ms == 0
                while not self.is_stopped:
                    if client.create(path := next(self.new_paths)) == 0:
                        self.acknowledged.append(path)
                    kit.pause(0.01)
            kit.pause(0.1)


def await_writes(writers):
    for writer in writers:
        count = len(writer.acknowledged)
        until("a writer goes on", lambda: writer.has_expired or len(writer.acknowledged) > count + 30)
        assert not writer.has_expired, "a session has expired"


def test_rolling_upgrade_and_rollback_lose_nothing(world):
    roll(world, released_program("4e78c043"), kit.BINARY)


def upgrade_from_format_1(world):
    roll(world, released_program("f70b9b6f"), kit.BINARY)


def roll(world, old, new):
    servers = world.ensemble("snapCount=200")
    for server in servers:
        server.command[0] = old
    start(servers)
    last, first, second = by_role(servers)

    # Forward, back before the last member, forward to the end, and all the way back. Each release leads the other one on the way.
    steps = [(first, new), (second, new), (last, old), (second, old), (first, old), (last, new), (first, new), (second, new)]
    steps += [(last, old), (first, old), (second, old)]
    writers = [Writer(number, servers) for number in range(3)]
    try:
        for server, program in steps:
            await_writes(writers)
            server.process.terminate()
            assert server.process.wait(60) == 0, "%s has not stopped cleanly" % server
            await_writes(writers)
            server.command[0] = program
            server.start()
            serve(servers)
        await_writes(writers)
    finally:
        for writer in writers:
            writer.is_stopped = True
            writer.join()

    converge(servers)
    assert_served(servers, [path for writer in writers for path in writer.acknowledged])
    for server in servers:
        assert "digest mismatch" not in server.logged(), "%s has had a wrong tree" % server
        assert not [file for file in server.files() if "/damaged-" in file or "/replaced-" in file], "%s has set files aside" % server
