"""A client with one connection. Unlike a library it never pings or reconnects by itself, so a test sees every disconnect."""
import socket

from lib.jute import OP, Reader, acl, boolean, buf, frame, i32, i64, ustr, vec

NODE_EXISTS = -110
# The xids of a watch event, a ping and an authentication.
EVENT_XID, PING_XID, AUTH_XID = -1, -2, -4


class Client:
    """Every method raises OSError if the connection is closed, or if a reply takes longer than `wait_seconds`."""

    def __init__(self, server, timeout_ms=30000, wait_seconds=10, resume=None):
        """Opens a session, or resumes that of another client. `timeout_ms` is then 0 if the session has expired."""
        self.socket = socket.create_connection((server.host, server.port), wait_seconds)
        self.xid = 0
        self.zxid, session, password = (resume.zxid, resume.session, resume.password) if resume else (0, 0, bytes(16))
        self.socket.sendall(frame(i32(0) + i64(self.zxid) + i32(timeout_ms) + i64(session) + buf(password) + boolean(False)))
        reply = self.read_frame()
        _, self.timeout_ms, self.session, self.password = reply.i32(), reply.i32(), reply.i64(), reply.buf()

    def read(self, count):
        data = b""
        while len(data) < count:
            more = self.socket.recv(count - len(data))
            if not more:
                raise ConnectionError("the server has closed the connection")
            data += more
        return data

    def read_frame(self):
        return Reader(self.read(Reader(self.read(4)).i32()))

    def send(self, op, body=b"", xid=None):
        self.xid += 1
        self.socket.sendall(frame(i32(xid or self.xid) + i32(OP[op]) + body))

    def receive(self):
        """Returns the error code and the body of the next reply."""
        while True:
            reply = self.read_frame()
            xid, zxid, error = reply.i32(), reply.i64(), reply.i32()
            if xid > 0:
                self.zxid = max(self.zxid, zxid)
            if xid != EVENT_XID:
                return error, reply

    def call(self, op, body=b"", xid=None):
        self.send(op, body, xid)
        return self.receive()

    def ping(self):
        self.call("ping", xid=PING_XID)

    def authenticate(self, user_and_password):
        self.call("auth", i32(0) + ustr("digest") + ustr(user_and_password), xid=AUTH_XID)

    def create(self, path, data=b"", is_ephemeral=False):
        return self.call("create", ustr(path) + buf(data) + vec([(31, "world", "anyone")], acl) + i32(int(is_ephemeral)))[0]

    def send_set(self, path, data):
        self.send("setData", ustr(path) + buf(data) + i32(-1))

    def set(self, path, data):
        self.send_set(path, data)
        return self.receive()[0]

    def send_get(self, path):
        self.send("getData", ustr(path) + boolean(False))

    def get(self, path):
        """Returns the data of a node, or None if it does not exist."""
        self.send_get(path)
        error, reply = self.receive()
        return None if error else reply.buf()

    def children(self, path):
        error, reply = self.call("getChildren", ustr(path) + boolean(False))
        assert error == 0, "cannot list %s: error %d" % (path, error)
        return reply.vec(reply.ustr)

    def sync(self):
        return self.call("sync", ustr("/"))[0]

    def send_reconfig(self, joining=None, leaving=None, members=None):
        self.authenticate("super:test")
        self.send("reconfig", ustr(joining) + ustr(leaving) + ustr(members) + i64(-1))

    def reconfig(self, **change):
        self.send_reconfig(**change)
        return self.receive()[0]

    def close(self):
        """Ends the session, if the connection is still open."""
        try:
            self.call("closeSession")
        except OSError:
            pass
        self.socket.close()
