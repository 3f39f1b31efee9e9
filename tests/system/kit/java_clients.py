"""Clients of ZooKeeper's Java library that write, read or idle during faults, and Curator's recipes."""

import contextlib
import select
import signal
import subprocess
from collections.abc import Sequence
from typing import Literal

from system.kit.clock import LIMIT_SECONDS
from system.kit.ensemble import Server, connect_string
from system.kit.programs import JAVA
from system.kit.site import Site

RECIPES = ("mutex", "latch", "cache")


class Clients:
    """One JVM with any number of clients. The nodes of the plain clients are children of the root."""

    def __init__(self, site: Site):
        command = [*JAVA, "-Dlog.level=ERROR", "Clients"]
        self._process = site.spawn("clients", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def open(self, kind: Literal["writer", "reader", "idle"], servers: Sequence[Server], seconds: int) -> str:
        """Starts a client with that session timeout, which tries `servers` in their order.

        Returns the client's name, which is also that of its ephemeral node.
        """
        return self._call("open", kind, connect_string(servers), seconds * 1000)[0]

    def burst(self, count: int) -> None:
        """Lets the first client send that many writes at once, and does not wait for the replies."""
        self._call("burst", count)

    @contextlib.contextmanager
    def paused(self):
        """Lets no client send anything within a block."""
        self._process.send_signal(signal.SIGSTOP)
        yield
        self._process.send_signal(signal.SIGCONT)

    def stop(self) -> list[float]:
        """Ends the load once each client is served. Returns the seconds of the longest write and read."""
        return [float(word) for word in self._call("stop")]

    def acknowledged(self) -> set[str]:
        """Returns the nodes that the writers have created."""
        return set(self._call("acknowledged"))

    def disconnected(self) -> set[str]:
        """Returns the clients that have ever lost a connection."""
        return set(self._call("disconnected"))

    def expired(self) -> set[str]:
        """Returns the clients that have ever lost a session."""
        return set(self._call("expired"))

    def open_application(self, servers: Sequence[Server]) -> None:
        """Starts an application with Curator's mutex, latch and cache, which tries `servers` in order."""
        self._call("open-application", connect_string(servers))

    def restart_applications(self) -> None:
        self._call("restart-applications")

    def forget_turns(self) -> None:
        """Lets only later turns at the mutex and the latch count for `stuck_recipes`."""
        self._call("forget-turns")

    def stuck_recipes(self, seconds: int) -> set[str]:
        """Returns those of `RECIPES` that do not work for every application within that time."""
        return set(self._call("stuck", seconds))

    def suspended(self) -> int:
        """Returns how many applications Curator has ever told that their connection is in doubt."""
        return int(self._call("suspended")[0])

    def second_holders(self) -> int:
        """Returns how often an application got the mutex or the latch while another one relied on it."""
        return int(self._call("second-holders")[0])

    def nodes(self, server: Server) -> set[str]:
        """Returns the nodes that a new client of `server` sees after a sync."""
        return set(self._call("children", server.endpoint))

    def time_write(self, server: Server) -> float:
        """Returns the median milliseconds of a lone write."""
        return float(self._call("time-write", server.endpoint)[0])

    def time_syncs(self, server: Server, pairs: int) -> float:
        """Returns the median milliseconds for `pairs` of sync and read that one client sends at once."""
        return float(self._call("time-syncs", server.endpoint, pairs)[0])

    def _call(self, *words) -> list[str]:
        print(*words, file=self._process.stdin, flush=True)
        assert select.select([self._process.stdout], [], [], LIMIT_SECONDS)[0], f"no reply to {words}"
        reply = self._process.stdout.readline()
        assert reply, "the clients have ended; see clients.log"
        return reply.split()
