"""Writes before and during faults, and the check that none is lost. All nodes are children of the root."""

import contextlib
import itertools
import threading
from collections.abc import Callable, Iterable, Sequence

from system.kit.client import NODE_EXISTS, OK, Client, srvr
from system.kit.clock import until
from system.kit.site import Site


def in_session(server, action: Callable, user: str | None = None):
    """Repeats `action(client)` in new sessions, and returns its first true result."""

    def attempt():
        with contextlib.suppress(OSError), Client(server) as client:
            if user:
                client.authenticate(user)
            return action(client)

    return until(f"a session at {server} succeeds", attempt)


def write(server, prefix: str, count: int = 5) -> list[str]:
    """Creates nodes, and returns their paths."""
    paths = [f"/{prefix}-{number}" for number in range(count)]
    in_session(server, lambda client: all(client.create(path) in (OK, NODE_EXISTS) for path in paths))
    return paths


def root_paths(server) -> set[str]:
    names = in_session(server, lambda client: client.sync() == OK and client.children("/"))
    return {f"/{name}" for name in names}


def assert_served(servers: Iterable, paths: Iterable[str]) -> None:
    paths = set(paths)
    for server in servers:
        lost = paths - root_paths(server)
        assert not lost, f"{server} lacks {len(lost)} of {len(paths)} acknowledged nodes, such as {min(lost)}"


class Writer:
    """One session that creates a node every `interval` seconds, and tries the next server if that fails."""

    def __init__(self, site: Site, servers: Iterable, timeout_ms: int = 40_000, interval: float = 0.03):
        self.servers, self.acknowledged, self.has_expired = list(servers), [], False
        self._timeout_ms, self._interval, self._stopped = timeout_ms, interval, threading.Event()
        self.client = until("the writer has a session", lambda: self._connect(self.servers[0], None))
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()
        site.callback(self._stopped.set)
        self.wait_for_writes()

    def wait_for_writes(self, count: int = 3) -> None:
        goal = len(self.acknowledged) + count
        until("the writer writes", lambda: self.has_expired or len(self.acknowledged) >= goal)
        assert not self.has_expired, "the writer has lost its session"

    def move(self, servers: Sequence) -> None:
        """Continues the session at these servers."""
        self.servers = list(servers)
        self.wait_for_writes()

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()
        self.client.close()

    def end(self) -> list[str]:
        """Checks that the session lives, and that each serving server has all writes. Returns their paths."""
        self.wait_for_writes()
        self.stop()
        serving = until("a server serves", lambda: [one for one in self.servers if srvr(one)[0]])
        assert_served(serving, self.acknowledged)
        return self.acknowledged

    def _run(self) -> None:
        numbers, turns = itertools.count(), itertools.count(1)
        while not (self.has_expired or self._stopped.wait(self._interval)):
            servers, path = self.servers, f"/writer-{self.client.session:x}-{next(numbers)}"
            with contextlib.suppress(OSError):
                if self.client.server in servers and self.client.create(path) == OK:
                    self.acknowledged.append(path)
                    continue
            self.client.disconnect()
            self.client = self._connect(servers[next(turns) % len(servers)], self.client) or self.client
            self.has_expired = self.client.timeout_ms == 0

    def _connect(self, server, resume: Client | None) -> Client | None:
        with contextlib.suppress(OSError):
            return Client(server, self._timeout_ms, resume=resume)
        return None
