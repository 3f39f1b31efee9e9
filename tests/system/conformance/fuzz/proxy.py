"""A proxy that makes a server slightly wrong, to show that the fuzzer notices."""
import socket
import struct
import threading

from lib.jute import OP, i32, i64

BUGS = {"version": "a setData that results in version 2 reports 3",
        "event": "NodeCreated for /a/x arrives as NodeDataChanged",
        "drop": "NodeDeleted for /a/x/1 never arrives",
        "error": "getACL of a missing node fails with NoAuth",
        "zxid": "the zxid in the reply to a create is too high by one"}


class Proxy:
    """Forwards frames between two ports of 127.0.0.1, and plants the bug named by `alter`, which may change at any time."""

    def __init__(self, listen, to, alter):
        self.to, self.alter = to, alter
        self.listener = socket.socket()
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.listener.bind(("127.0.0.1", listen))
        self.listener.listen(64)
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            try:
                c, _ = self.listener.accept()
            except OSError:
                return
            try:
                u = socket.create_connection(("127.0.0.1", self.to))
            except OSError:
                c.close()
                continue
            for x in (c, u):
                x.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            ops = {}
            threading.Thread(target=self.pump, args=(c, u, ops, True), daemon=True).start()
            threading.Thread(target=self.pump, args=(u, c, ops, False), daemon=True).start()

    def pump(self, a, b, ops, up):
        pending = b""
        first = True
        raw = False
        try:
            while True:
                d = a.recv(1 << 16)
                if not d:
                    break
                if raw:
                    b.sendall(d)
                    continue
                pending += d
                while len(pending) >= 4:
                    n = struct.unpack(">i", pending[:4])[0]
                    if n < 0 or n > 1 << 22:
                        b.sendall(pending)
                        pending, raw = b"", True
                        break
                    if len(pending) < 4 + n:
                        break
                    f, pending = pending[:4 + n], pending[4 + n:]
                    if not first:
                        f = self.up(f, ops) if up else self.down(f, ops)
                    first = False
                    if f:
                        b.sendall(f)
        except OSError:
            pass
        if up and pending:
            try:
                b.sendall(pending)
            except OSError:
                pass
        try:
            b.shutdown(socket.SHUT_WR)
        except OSError:
            pass

    def up(self, f, ops):
        if len(f) >= 12:
            xid, t = struct.unpack(">ii", f[4:12])
            ops[xid] = t
        return f

    def down(self, f, ops):
        if len(f) < 20:
            return f
        xid, zxid, err = struct.unpack(">iqi", f[4:20])
        t = ops.get(xid)
        if self.alter == "version" and t == OP["setData"] and err == 0 and f[52:56] == i32(2):
            return f[:52] + i32(3) + f[56:]
        if self.alter == "event" and xid == -1 and f[20:24] == i32(1) and f[32:] == b"/a/x":
            return f[:20] + i32(3) + f[24:]
        if self.alter == "drop" and xid == -1 and f[20:24] == i32(2) and f[32:] == b"/a/x/1":
            return b""
        if self.alter == "error" and t == OP["getACL"] and err == -101:
            return f[:16] + i32(-102) + f[20:]
        if self.alter == "zxid" and t == OP["create"] and zxid > 0:
            return f[:8] + i64(zxid + 1) + f[16:]
        return f
