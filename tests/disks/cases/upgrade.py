"""A rolling upgrade from the last release: $QUORATE_OLD_BIN, or else a build of its commit."""
import contextlib
import itertools
import os
import shutil
import subprocess
import tempfile
import threading

import kit
from client import Client
from steps import assert_served, by_role, converge, serve, start, until
from world import Skipped

RELEASE = "f70b9b6f"


def released_program():
    if os.environ.get("QUORATE_OLD_BIN"):
        return os.path.abspath(os.environ["QUORATE_OLD_BIN"])
    program = os.path.join(kit.HOME, "quorate-" + RELEASE)
    if os.path.exists(program):
        return program

    archive = subprocess.run(["git", "-C", kit.ROOT, "archive", RELEASE], capture_output=True)
    if archive.returncode:
        raise Skipped("the repository lacks the commit %s; fetch it, or set QUORATE_OLD_BIN" % RELEASE)
    with tempfile.TemporaryDirectory(dir=kit.HOME) as directory:
        subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
        env = dict(os.environ, CARGO_TARGET_DIR=directory + "/target", CARGO_PROFILE_DEV_DEBUG="false")
        build = ["cargo", "build", "--quiet", "--locked", "-p", "quorate", "--no-default-features"]
        subprocess.run(build, cwd=directory, env=env, check=True)
        shutil.move(directory + "/target/debug/quorate", program)
    return program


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
    old, new = released_program(), kit.BINARY
    servers = world.ensemble("snapCount=200")
    for server in servers:
        server.command[0] = old
    start(servers)
    last, first, second = by_role(servers)

    # Forward, back before the last member, and forward to the end. Each release leads the other one on the way.
    steps = [(first, new), (second, new), (last, old), (second, old), (first, old), (last, new), (first, new), (second, new)]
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
