"""Runs steps on three raw connections to a server, and decodes every frame that comes back.

The frames are normalized in these respects only:

  zxids         become their distance to the first session's zxid, without the txns that record a resume
  times         must be close to the clock, and the same for one zxid; then they become "T"
  session ids   become their order of creation, and passwords their length
  order         is ignored where Java hashes: children, ephemerals, whoAmI, and the events of one closeSession
"""

import contextlib
import socket
import struct
import time

from system.conformance.fuzz.planted import plant
from system.conformance.fuzz.records import body, opcode
from system.kit import client
from system.kit.clock import within
from system.kit.jute import ERR, EVENT, NAME, OP, Reader, buf, frame, i32, i64, ustr

# Seconds to wait for a reply or a connection.
TIMEOUT = 20
NSLOTS = 3
CLOSED, SILENT = "closed", "no reply"
FATAL = ("Unimplemented", "AuthFailed", "SessionExpired", "SessionClosedRequireSaslAuth")


class Connection(client.Connection):
    """A connection that reports errors as CLOSED or SILENT, since they are results to compare."""

    def send(self, data):
        with contextlib.suppress(OSError):
            self.socket.sendall(data)

    def frame(self, timeout=TIMEOUT):
        """Returns the bytes of the next frame, or CLOSED, or SILENT."""
        self.socket.settimeout(timeout)
        try:
            length = int.from_bytes(self.read(4))
            if length > 1 << 28:
                return CLOSED
            data = self.read(length)
        except TimeoutError:
            return SILENT
        except OSError:
            return CLOSED

        # kazoo and the C client poll the socket after a frame, so they would miss the rest of its record.
        if self.server.tls and self.server.product == "quorate":
            assert not self.socket.pending(), f"{self.server} continues a TLS record after {data[:40].hex()}"
        return data

    def half_close(self):
        with contextlib.suppress(OSError):
            # The method of an SSLSocket would also stop decrypting the frames that still arrive.
            socket.socket.shutdown(self.socket, socket.SHUT_WR)


class Slot:
    """One client: its connection, session and member. It gets a new session when the old one ends."""

    def __init__(self, i):
        self.i = i
        self.c = None
        self.sid = 0
        self.passwd = b"\0" * 16
        self.xid = 0
        self.member = i


class Down(Exception):
    """The server accepts no connection."""


class Sessions:
    """The clients of one server or ensemble."""

    def __init__(self, servers, restart, bug):
        self.servers, self.bug = servers, bug
        self.began = time.time()
        self.slots = [Slot(i) for i in range(NSLOTS)]
        self.base = None
        self.last = 0
        # The zxids of those txns. Only a leader of Quorate writes them, and the last server leads.
        self.moves = []
        self.logs_moves = len(servers) > 1 and servers[-1].product == "quorate"
        self.before_restart = None
        self.sids = {}
        self.first_timeouts = {}
        self.times = {}
        self.ensemble = len(servers) > 1
        self.restart = restart
        for s in self.slots:
            self.connect(s, [], 300_000)

    def zxid(self, v):
        if v in (0, -1):
            return v
        if self.base is None:
            self.base = v
        v -= sum(move <= v and move >> 32 == v >> 32 for move in self.moves)
        if v & 0xFFFFFFFF == 0:
            # Until an epoch has a txn, its leader reports its start, and a follower the last txn before it.
            return self.before_restart
        if v >> 32 != self.base >> 32:
            return f"e{(v >> 32) - (self.base >> 32)}+{v & 0xFFFFFFFF}"
        return v - self.base

    def rewind(self, count):
        """Returns the zxid that is `count` txns before the last one, not counting moves."""
        zxid = self.last - count
        for move in reversed(self.moves):
            zxid -= move > zxid and move >> 32 == self.last >> 32
        return zxid

    def timestamp(self, v, zxid):
        if v == 0:
            return 0
        if abs(time.time() * 1000 - v) > 10000 + 1000 * (time.time() - self.began):
            return f"time {v} is off"
        if self.times.setdefault(zxid, v) != v:
            return f"time {v}, earlier {self.times[zxid]} for this zxid"
        return "T"

    def sid(self, v):
        return self.sids.get(v, v)

    def stat(self, r):
        cz, mz, ct, mt = r.i64(), r.i64(), r.i64(), r.i64()
        v, cv, av, eo, dl, nc, pz = r.i32(), r.i32(), r.i32(), r.i64(), r.i32(), r.i32(), r.i64()
        return {
            "czxid": self.zxid(cz),
            "mzxid": self.zxid(mz),
            "ctime": self.timestamp(ct, cz),
            "mtime": self.timestamp(mt, mz),
            "version": v,
            "cversion": cv,
            "aversion": av,
            "ephemeralOwner": self.sid(eo),
            "dataLength": dl,
            "numChildren": nc,
            "pzxid": self.zxid(pz),
        }

    def order(self, v):
        return v if v is None else sorted(v, key=repr)

    def result(self, op, r):
        if op == "create":
            return {"path": r.ustr()}
        if op in ("create2", "createContainer", "createTTL"):
            return {"path": r.ustr(), "stat": self.stat(r)}
        if op in ("exists", "setData", "setACL"):
            return {"stat": self.stat(r)}
        if op in ("getData", "reconfig"):
            return {"data": hexs(r.buf()), "stat": self.stat(r)}
        if op == "getACL":
            return {"acl": r.vec(lambda: [r.i32(), r.ustr(), r.ustr()]), "stat": self.stat(r)}
        if op in ("getChildren", "getEphemerals"):
            return {"names": self.order(r.vec(r.ustr))}
        if op == "getChildren2":
            return {"names": self.order(r.vec(r.ustr)), "stat": self.stat(r)}
        if op == "sync":
            return {"path": r.ustr()}
        if op == "getAllChildrenNumber":
            return {"n": r.i32()}
        if op == "addWatch":
            return {"err": r.i32()}
        if op == "whoAmI":
            return {"who": self.order(r.vec(lambda: [r.ustr(), r.ustr()]))}
        if op == "sasl":
            return {"token": hexs(r.buf())}
        if op in ("multi", "multiRead"):
            out = []
            while True:
                t, done, err = r.i32(), r.boolean(), r.i32()
                if done:
                    return {"results": out, "end": [t, err]}
                k = NAME.get(t, t)
                x = {"type": k, "err": ERR.get(err, err)}
                if t == -1:
                    e = r.i32()
                    x["code"] = ERR.get(e, e)
                elif op == "multiRead" and t == 8:
                    x["names"] = self.order(r.vec(r.ustr))
                elif t not in (2, 13):
                    x.update(self.result(k, r))
                out.append(x)
        return {}

    def decode(self, f, ops):
        """Returns a frame as a normalized dictionary. `ops` maps pending xids to their operations."""
        if isinstance(f, str):
            return {"is": f}
        r = Reader(f)
        try:
            xid, zxid, err = r.i32(), r.i64(), r.i32()
        except ValueError:
            return {"is": "frame", "raw": f.hex()}
        d = {}
        if xid == -1 and -1 not in ops:
            d["is"] = "event"
            try:
                t, st, p = r.i32(), r.i32(), r.ustr()
                d.update(type=EVENT.get(t, t), state=st, path=p)
            except ValueError:
                d["raw"] = f.hex()
            d["zxid"] = self.zxid(zxid)
        else:
            op = ops.get(xid, "?")
            d.update({"is": "reply", "op": op, "xid": xid, "err": ERR.get(err, err)})
            if zxid > 0:
                self.last = max(self.last, zxid)
            # To these, ZooKeeper replies with the zxid of its tree, and Quorate with the client's own.
            d["zxid"] = None if op in ("setWatches", "setWatches2") else self.zxid(zxid)
            if r.rest():
                p = r.p
                try:
                    d.update(self.result(op, r))
                except ValueError, struct.error:
                    r.p = p
        if r.rest():
            d["rest"] = r.rest().hex()
        return d

    def connect(self, s, obs, timeout=300_000, old=False, fresh=False, is_new_epoch=False):
        """Connects a slot, with its session if it has one."""
        if s.c:
            s.c.disconnect()
        if fresh:
            s.sid, s.passwd = 0, b"\0" * 16
        if self.ensemble and s.sid and self.servers[s.member % len(self.servers)].product != "quorate":
            # Quorate must grant at most the session's first timeout. ZooKeeper has to be asked for that.
            timeout = min(timeout, self.first_timeouts[s.sid])

        def attempt():
            try:
                s.c = Connection(self.servers[s.member % len(self.servers)], TIMEOUT)
            except OSError:
                return None
            s.c.send(self.connect_frame(s.sid, s.passwd, timeout, old, self.last))
            reply = self.connected(s.c)
            if self.ensemble and reply[0].get("got") == CLOSED:
                # A member that is behind the client closes the connection.
                s.c.disconnect()
                return None
            return reply

        reply = within(TIMEOUT, attempt)
        if not reply:
            raise Down()
        d, sid, pw = reply
        obs.append(d)
        if sid:
            self.first_timeouts.setdefault(sid, d["timeout"])
            is_move = self.ensemble and sid == s.sid and not is_new_epoch
            s.sid, s.passwd = sid, pw
            s.xid = 0
            if is_move:
                # Exactly one txn is expected, and the sync shows it. Any other number shifts all later zxids.
                self.ping(s, obs, sync=True)
                self.moves += [self.last] * self.logs_moves
            if self.base is None:  # the first session's zxid is the origin
                self.ping(s, [])
            return True
        s.sid, s.passwd = 0, b"\0" * 16
        return False

    @staticmethod
    def connect_frame(sid, passwd, timeout, old=False, zxid=0, proto=0, ro=0):
        b = i32(proto) + i64(zxid) + i32(timeout) + i64(sid) + buf(passwd)
        return frame(b if old else b + bytes([ro]))

    def connected(self, c):
        f = c.frame()
        if isinstance(f, str):
            return {"is": "connect", "got": f}, 0, b""
        r = Reader(f)
        try:
            proto, to, sid, pw = r.i32(), r.i32(), r.i64(), r.buf()
        except ValueError:
            return {"is": "connect", "raw": f.hex()}, 0, b""
        ok = to > 0 and sid != 0
        if ok and sid not in self.sids:
            self.sids[sid] = f"S{len(self.sids)}"
        return (
            {
                "is": "connect",
                "proto": proto,
                "timeout": to,
                "sid": self.sid(sid),
                "passwd": len(pw) if ok else hexs(pw),
                "rest": r.rest().hex(),
            },
            sid if ok else 0,
            pw,
        )

    def ping(self, s, obs, sync=False):
        op, xid = ("sync", -77) if sync else ("ping", -2)
        s.c.send(frame(i32(xid) + i32(OP[op]) + (ustr("/") if sync else b"")))
        return self.read_replies(s, {xid: op}, obs, quiet=True)

    def read_replies(self, s, ops, obs, quiet=False):
        """Reads frames into `obs` until all `ops` have replies. Returns whether the connection is open."""
        ops = dict(ops)
        while ops:
            if (f := plant(self.bug, s.c.frame(), ops)) is None:
                continue
            d = self.decode(f, ops)
            if d["is"] in (CLOSED, SILENT):
                obs.append(d)
                return False
            if d["is"] == "reply" and d["xid"] in ops:
                del ops[d["xid"]]
                if quiet:
                    if d["op"] == "sync" or d["err"] != "Ok" or "rest" in d:
                        d = dict(d)
                        d.pop("zxid")
                        if d["err"] == "Ok" and "rest" not in d:
                            continue
                    else:
                        d = {"is": "ping", "zxid": d["zxid"]}
            obs.append(d)
            if d["is"] == "reply" and d["err"] in FATAL:
                # The server closes the connection shortly after these errors.
                d = self.decode(s.c.frame(0.6), {})
                while d["is"] == "event":
                    obs.append(d)
                    d = self.decode(s.c.frame(0.6), {})
                if d["is"] == SILENT:
                    d = {"is": "still open"}
                obs.append(d)
                return d["is"] != CLOSED
        return True

    def barrier(self, obs):
        """Waits until every session has received the events of the last step."""
        for s in self.slots:
            o = obs.setdefault(s.i, [])
            if self.ensemble and not self.ping(s, o, sync=True):
                self.connect(s, o)
            if not self.ping(s, o):
                self.connect(s, o)
                # Quorate does not reply to a refused credential that is the first frame of a reconnect.
                self.ping(s, o)

    def send_ops(self, s, ops):
        out, want = b"", {}
        for op, a in ops:
            if "xid" in a:
                xid = a["xid"]
            else:
                s.xid += 1
                xid = s.xid
            want[xid] = op
            out += frame(i32(xid) + i32(opcode(op, a)) + body(op, a, self.rewind))
        s.c.send(out)
        return want

    def run(self, st):
        """Runs one step. Returns {slot: decoded frames}."""
        obs = {}
        s = self.slots[st["s"]]
        o = obs.setdefault(s.i, [])
        k = st["k"]
        if k == "op":
            self.read_replies(s, self.send_ops(s, [(st["op"], st["a"])]), o)
        elif k == "pipe":
            self.read_replies(s, self.send_ops(s, st["ops"]), o)
        elif k == "raw":
            # A valid frame with a malformed request: the server replies or closes the connection.
            s.xid += 1
            b = bytes.fromhex(st["b"])
            if st.get("xid", True):
                b = i32(s.xid) + b
            s.c.send(frame(b))
            self.read_replies(s, {s.xid: st["op"]}, o)
        elif k == "bytes":
            # Not even a frame. If it is incomplete, closing our side makes the server close too.
            s.c.send(bytes.fromhex(st["b"]))
            if st["half"]:
                s.c.half_close()
            while True:
                d = self.decode(s.c.frame(), {})
                o.append(d)
                if d["is"] in (CLOSED, SILENT):
                    break
            self.connect(s, o)
        elif k == "close":
            if self.read_replies(s, self.send_ops(s, [("closeSession", {})]), o):
                o.append(self.decode(s.c.frame(), {}))
            self.connect(s, o, st["timeout"], fresh=True)
        elif k == "drop":
            s.c.half_close()
            while True:
                d = self.decode(s.c.frame(), {})
                o.append(d)
                if d["is"] in (CLOSED, SILENT):
                    break
            s.member += st["move"]
            self.connect(s, o, st["timeout"], old=st["old"])
        elif k == "steal":
            old = s.c
            s.c = None
            self.connect(s, o)
            f = old.frame()
            while not isinstance(f, str):
                o.append(self.decode(f, {}))
                f = old.frame()
            o.append({"is": "old connection", "got": f})
            old.disconnect()
        elif k == "badconn":
            v = st["v"]
            if v in ("passwd", "nullpasswd"):
                # ZooKeeper closes the session's connection before it checks the password. That need not be
                # copied.
                s.c.disconnect()
            c = Connection(self.servers[s.member % len(self.servers)], TIMEOUT)
            sid, pw, to, z, proto, ro, old = 0, b"\0" * 16, 300_000, self.last, 0, 0, False
            if v == "passwd":
                sid, pw = s.sid, b"x" * 16
            elif v == "nosession":
                sid, pw = 0x1234567890, b"y" * 16
            elif v == "future":
                z = self.last + (1 << 34)
            elif v == "nullpasswd":
                sid, pw = s.sid, None
            c.send(self.connect_frame(sid, pw, to, old, z, proto, ro) if v != "short" else frame(b"\0" * 20))
            d, got, _ = self.connected(c)
            o.append(d)
            if got:
                o.append({"is": "an unexpected session"})
            if d.get("got") is None:
                o.append({"is": "connection", "got": c.frame()})
            c.disconnect()
            if v in ("passwd", "nullpasswd"):
                self.connect(s, o)
        elif k == "restart":
            for x in self.slots:
                x.c.disconnect()
            self.before_restart = self.zxid(self.last)
            self.restart()
            for x in self.slots:
                self.connect(x, obs.setdefault(x.i, []), is_new_epoch=True)
        else:
            raise ValueError(k)
        self.barrier(obs)
        if k == "close":
            for i, frames in obs.items():
                ev = sorted((x for x in frames if x["is"] == "event"), key=repr)
                obs[i] = [x if x["is"] != "event" else ev.pop(0) for x in frames]
        return obs

    def dump(self):
        """Returns the whole tree, as a superuser sees it."""
        s = self.slots[0]
        out = []
        o = []
        self.read_replies(
            s, self.send_ops(s, [("auth", {"scheme": "digest", "auth": "super:test", "xid": -4})]), o
        )
        todo = ["/"]
        while todo:
            p = todo.pop(0)
            if self.ensemble and p == "/zookeeper/config":
                continue
            o = []
            self.read_replies(
                s,
                self.send_ops(
                    s,
                    [
                        ("getChildren2", {"path": p, "watch": False}),
                        ("getData", {"path": p, "watch": False}),
                        ("getACL", {"path": p}),
                    ],
                ),
                o,
            )
            out.append((p, o))
            for x in o:
                for n in sorted(x.get("names") or []):
                    todo.append(("" if p == "/" else p) + "/" + n)
        return out

    def stop(self):
        for s in self.slots:
            if s.c:
                s.c.disconnect()


def hexs(b):
    """Returns bytes as text, if they are printable, or else in hexadecimal."""
    if b is None:
        return None
    return "t:" + b.decode() if b.isascii() and all(32 <= c < 127 for c in b) else "h:" + b.hex()
