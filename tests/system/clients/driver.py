"""An application's directory, and the processes that run in it."""

import os
import select
import shutil
import subprocess
import time
from subprocess import PIPE

import pytest

from system.clients.examples import Example
from system.kit.clock import LIMIT_SECONDS
from system.kit.setup_ensemble import SetupEnsemble

APP = "shop"


class Application:
    """A directory with only a copy of the bundle, and the files that the page's commands write."""

    def __init__(self, members: SetupEnsemble, example: Example):
        self.site, self.example = members.site, example
        self.directory = self.site.directory / "application"
        self.bundle = self.directory / "bundle"
        shutil.copytree(members.bundle(APP), self.bundle)
        self.site.run(["sh", "-ec", example.preparation], cwd=self.directory)

    def spawn(self, log: str, command: list, **options) -> subprocess.Popen:
        return self.site.spawn(log, command, cwd=self.directory, env={"PATH": os.environ["PATH"]}, **options)

    def run(self, log: str, command: list) -> tuple[int, str]:
        """Returns the exit status and the output of a program."""
        # Curator retries with random delays.
        return self.spawn(log, command).wait(3 * LIMIT_SECONDS), self.output(log)

    def output(self, log: str) -> str:
        return (self.site.logs / f"{log}.log").read_text()


class Driver:
    """A session of a library. Its program in `drivers/` prints a line for each `COMMAND PATH` of its input.

    The reply is `ok`, or `error` and a reason. At the end of its input, the program closes the session.

    * `create`, `ephemeral`, `set` and `delete` write a node.
    * `watch` and `watch-children` set a watch. `subscribe` watches a node's data across reconnects.
    * `pipeline` sends 50 writes and 50 reads without waiting, and then waits for all replies.
    * `lock` begins to acquire a lock in the background, and `unlock` releases it.
    * `event` sends nothing. It waits for `changed`, `deleted`, `children` or `locked`, and prints its path.
    * `session` reads a node, and prints the session's id in hexadecimal.
    """

    def __init__(self, application: Application, name: str):
        self.application, self.name = application, name
        self._process = application.spawn(name, application.example.driver, stdin=PIPE, stdout=PIPE)

    def request(self, line: str) -> str:
        try:
            os.write(self._process.stdin.fileno(), f"{line}\n".encode())
        except BrokenPipeError:
            self._fail(f"has exited with {self._process.wait()} before: {line}")
        if not select.select([self._process.stdout], [], [], LIMIT_SECONDS)[0]:
            self._fail(f"hangs in: {line}")
        if not (reply := self._process.stdout.readline()):
            self._fail(f"exits with {self._process.wait()} in: {line}")
        return reply.strip()

    def run(self, *lines: str) -> None:
        for line in lines:
            if (reply := self.request(line)) != "ok":
                self._fail(f"replies to `{line}`: {reply}")

    def expect(self, *events: str) -> None:
        """Waits for these events, in any order."""
        assert sorted(self.request("event /") for _ in events) == sorted(events)

    def session(self) -> int:
        """Returns the session's id, once the library is connected."""
        deadline = time.monotonic() + LIMIT_SECONDS
        while (reply := self.request("session /")).startswith("error"):
            if time.monotonic() > deadline:
                self._fail(f"does not connect: {reply}")
            time.sleep(0.2)
        return int(reply, 16)

    def close(self) -> None:
        self._process.stdin.close()
        if status := self._process.wait(LIMIT_SECONDS):
            self._fail(f"exits with {status}")

    def _fail(self, what: str) -> None:
        pytest.fail(f"the client {self.name} {what}\n{self.application.output(self.name)[-2000:]}")
