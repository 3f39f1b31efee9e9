"""Clients that keep one connection as long as the Java client would, each in a thread of its own."""

import threading
import time

from system.kit.client import OK, Client
from system.kit.ensemble import Server
from system.kit.jute import ERR, Reader, buf, i32, ustr

# The Java client pings at least this often, however long its session is.
PING_SECONDS_MAX = 10
ANY_VERSION = -1


def ping_interval(timeout_seconds: float) -> float:
    return min(timeout_seconds / 3, PING_SECONDS_MAX)


class BackgroundClient(threading.Thread):
    """A session that never reconnects. Like the Java client, it gives up after 2/3 of its timeout."""

    def __init__(self, server: Server, timeout_seconds: int):
        super().__init__(daemon=True)
        self.server, self.client = server, Client(server, timeout_seconds * 1000)
        self.timeout_seconds = self.client.timeout_ms / 1000
        self.read_timeout = self.timeout_seconds * 2 / 3
        # When and how the connection ended, if it has.
        self.disconnect: str | None = None
        self._failure: Exception | None = None
        self._stopped = threading.Event()
        server.site.callback(self.client.disconnect)
        server.site.callback(self._stopped.set)

    def __repr__(self) -> str:
        return f"{self.kind} session {self.client.session:#x} of {self.timeout_seconds:g} s on {self.server}"

    def run(self) -> None:
        try:
            self._work()
            # A paused server still replies to pings. Only a sync shows that the connection has a leader.
            self.client.socket.settimeout(self.read_timeout)
            error = self.client.sync()
            assert error == OK, f"the sync of the {self} fails with {ERR[error]}"
        except OSError as error:
            self.disconnect = f"noticed at {time.strftime('%T', time.gmtime())}: {error}"
            self.client.disconnect()
        except Exception as error:  # noqa: BLE001
            self._failure = error

    def _work(self) -> None:
        raise NotImplementedError


class IdleClient(BackgroundClient):
    """A client that only pings, first after the fraction `phase` of its interval."""

    kind = "idle"

    def __init__(self, server: Server, timeout_seconds: int, phase: float = 1):
        super().__init__(server, timeout_seconds)
        self._phase = phase
        self.start()

    def _work(self) -> None:
        interval = ping_interval(self.timeout_seconds)
        self.client.socket.settimeout(self.read_timeout - interval)
        due = time.monotonic() + self._phase * interval
        while not self._stopped.wait(due - time.monotonic()):
            due = time.monotonic() + interval
            self.client.ping()


class BusyClient(BackgroundClient):
    """A client that keeps `depth` writes of its own node pending. Write N must create version N."""

    kind = "busy"

    def __init__(self, server: Server, timeout_seconds: int, depth: int):
        super().__init__(server, timeout_seconds)
        self.path, self._depth = f"/busy-{self.client.session:x}", depth
        self.sent = self.acknowledged = 0
        assert self.client.create(self.path, b"0") == OK
        self._is_writing = threading.Event()
        self.start()

    def begin_writes(self) -> None:
        """Ends the time in which the client only pings."""
        self._is_writing.set()

    def check_node(self, reader: Client) -> None:
        """Fails unless the node has each acknowledged write once, and no gap. `reader` must be in sync."""
        reader.send_get(self.path)
        error, reply = reader.receive()
        assert error == OK, f"cannot read {self.path}: {ERR[error]}"
        last_write, version = int(reply.buf()), _version(reply)
        assert version == last_write, f"write {last_write} of the {self} has created version {version}"
        assert self.acknowledged <= version <= self.sent, f"the {self} has lost a write"

    def _work(self) -> None:
        self.client.socket.settimeout(self.read_timeout)
        while not self._is_writing.wait(ping_interval(self.timeout_seconds)):
            self.client.ping()

        while not self._stopped.is_set():
            while self.sent < self.acknowledged + self._depth:
                self._send()
            self._receive()
        while self.acknowledged < self.sent:
            self._receive()

    def _send(self) -> None:
        # A write that names its version could be repeated without a trace, so every second one names none.
        expected = self.sent if self.sent % 2 else ANY_VERSION
        self.sent += 1
        self.client.send("setData", ustr(self.path) + buf(b"%d" % self.sent) + i32(expected))

    def _receive(self) -> None:
        error, reply = self.client.receive()
        number = self.acknowledged + 1
        assert error == OK, f"write {number} of the {self} fails with {ERR[error]}"
        version = _version(reply)
        assert version == number, f"write {number} of the {self} has created version {version}"
        self.acknowledged = number


def finish(clients: list[BackgroundClient]) -> list[BackgroundClient]:
    """Stops the clients, and returns those that have lost their connection. Fails after a wrong reply."""
    for client in clients:
        client._stopped.set()
    for client in clients:
        client.join()
        if client._failure:
            raise client._failure
    return [client for client in clients if client.disconnect]


def _version(stat: Reader) -> int:
    # Two zxids and two times come first.
    stat.take(32)
    return stat.i32()
