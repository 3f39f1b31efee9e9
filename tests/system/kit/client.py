"""A client with one connection. It never pings or reconnects by itself, so a test sees every disconnect.

A `server` here is "ADDRESS:PORT", or an object with such an `endpoint`. If the object has a `tls` context or
a `login`, connections use them.
"""

import contextlib
import re
import socket

from puresasl.client import SASLClient

from system.kit.jute import OP, Reader, acl, boolean, buf, frame, i32, i64, ustr, vec

OK, NO_NODE, NO_AUTH, NODE_EXISTS, THROTTLED = 0, -101, -102, -110, -127
EVENT_XID, PING_XID, AUTH_XID = -1, -2, -4
ALL_PERMISSIONS = 31
OPEN_ACL = [(ALL_PERMISSIONS, "world", "anyone")]


def connect(server, seconds: float = 5) -> socket.socket:
    address, _, port = getattr(server, "endpoint", server).rpartition(":")
    connection = socket.create_connection((address.strip("[]"), int(port)), seconds)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    tls = getattr(server, "tls", None)
    return tls.wrap_socket(connection, server_hostname=address) if tls else connection


def listens(server) -> bool:
    with contextlib.suppress(OSError), connect(server):
        return True
    return False


def word(server, text: str, seconds: float = 5) -> str:
    """Returns the reply to a four-letter word."""
    with connect(server, seconds) as connection, connection.makefile("rb") as reply:
        connection.sendall(text.encode())
        return reply.read().decode(errors="replace")


def srvr(server) -> tuple[str, int] | tuple[None, None]:
    """Returns the mode and the zxid of a server, if it serves."""
    with contextlib.suppress(OSError):
        if found := re.search(r"Zxid: (\w+)\nMode: (\S+)", word(server, "srvr")):
            return found[2], int(found[1], 16)
    return None, None


class Connection:
    """A connection whose reads raise OSError if it is closed, or silent for `wait_seconds`."""

    def __init__(self, server, wait_seconds: float = 10):
        self.server, self.socket = server, connect(server, wait_seconds)

    def read(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            if not (more := self._read_up_to(count - len(data))):
                raise ConnectionError(f"{self.server} has closed the connection")
            data += more
        return data

    def read_frame(self) -> Reader:
        return Reader(self.read(int.from_bytes(self.read(4))))

    def disconnect(self) -> None:
        self.socket.close()

    def _read_up_to(self, count: int) -> bytes:
        return self.socket.recv(count)


class Client(Connection):
    """A new session, or that of the client `resume`. If that has expired, `timeout_ms` becomes 0.

    Writes return their error code.
    """

    def __init__(self, server, timeout_ms: int = 30_000, wait_seconds: float = 10, resume=None):
        super().__init__(server, wait_seconds)
        self.xid, self.event_count, self.acls = 0, 0, OPEN_ACL
        self.zxid = resume.zxid if resume else 0
        session = i64(resume.session) + buf(resume.password) if resume else i64(0) + buf(bytes(16))
        self.socket.sendall(frame(i32(0) + i64(self.zxid) + i32(timeout_ms) + session + boolean(False)))
        reply = self.read_frame()
        _, self.timeout_ms, self.session, self.password = reply.i32(), reply.i32(), reply.i64(), reply.buf()
        if self.timeout_ms and (login := getattr(server, "login", None)):
            self.log_in(*login)

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        if not error:
            self.close()
        self.disconnect()

    def send(self, op: str, body: bytes = b"", xid: int | None = None) -> None:
        self.xid += 1
        self.socket.sendall(frame(i32(xid or self.xid) + i32(OP[op]) + body))

    def receive(self) -> tuple[int, Reader]:
        """Returns the error code and the body of the next reply."""
        while True:
            reply = self.read_frame()
            xid, zxid, error = reply.header()
            if xid > 0:
                self.zxid = max(self.zxid, zxid)
            if xid != EVENT_XID:
                return error, reply
            self.event_count += 1

    def call(self, op: str, body: bytes = b"", xid: int | None = None) -> tuple[int, Reader]:
        self.send(op, body, xid)
        return self.receive()

    def ping(self) -> None:
        self.call("ping", xid=PING_XID)

    def authenticate(self, user_and_password: str) -> None:
        self.call("auth", i32(0) + ustr("digest") + ustr(user_and_password), xid=AUTH_XID)

    def log_in(self, user: str, password: str) -> None:
        """Authenticates by SASL. New nodes then admit only this user."""
        sasl = SASLClient("zk-sasl-md5", "zookeeper", "DIGEST-MD5", username=user, password=password)
        token = b""
        while token is not None:
            error, reply = self.call("sasl", buf(token))
            if error:
                raise PermissionError(f"{self.server} refuses {user} with the error {error}")
            token = sasl.process(reply.buf())
        self.acls = [(ALL_PERMISSIONS, "sasl", user)]

    def create(self, path: str, data: bytes = b"", is_ephemeral: bool = False, acls=None) -> int:
        return self.call("create", ustr(path) + buf(data) + vec(acls or self.acls, acl) + i32(is_ephemeral))[
            0
        ]

    def delete(self, path: str) -> int:
        return self.call("delete", ustr(path) + i32(-1))[0]

    def set_acl(self, path: str, acls: list[tuple[int, str, str]]) -> int:
        return self.call("setACL", ustr(path) + vec(acls, acl) + i32(-1))[0]

    def send_set(self, path: str, data: bytes) -> None:
        self.send("setData", ustr(path) + buf(data) + i32(-1))

    def set(self, path: str, data: bytes) -> int:
        self.send_set(path, data)
        return self.receive()[0]

    def multi(self, *operations: tuple[str, bytes]) -> int:
        """Sends pairs of an operation and its body as one txn."""
        body = b"".join(i32(OP[op]) + boolean(False) + i32(-1) + body for op, body in operations)
        return self.call("multi", body + i32(-1) + boolean(True) + i32(-1))[0]

    def send_get(self, path: str) -> None:
        self.send("getData", ustr(path) + boolean(False))

    def get(self, path: str) -> bytes | None:
        """Returns the data of a node, or None if it cannot be read."""
        self.send_get(path)
        error, reply = self.receive()
        return None if error else reply.buf()

    def children(self, path: str) -> list[str]:
        error, reply = self.call("getChildren", ustr(path) + boolean(False))
        assert error == OK, f"cannot list {path}: error {error}"
        return reply.vec(reply.ustr)

    def sync(self) -> int:
        return self.call("sync", ustr("/"))[0]

    def send_reconfig(self, joining=None, leaving=None, members=None) -> None:
        self.authenticate("super:test")
        self.send("reconfig", ustr(joining) + ustr(leaving) + ustr(members) + i64(-1))

    def reconfig(self, **change: str) -> int:
        self.send_reconfig(**change)
        return self.receive()[0]

    def close(self) -> None:
        """Ends the session, if the connection is still open."""
        with contextlib.suppress(OSError):
            self.call("closeSession")
        self.disconnect()
