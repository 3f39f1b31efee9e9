"""Turns a seed into steps: valid and invalid requests, malformed frames, reconnects and restarts.

A step is a dictionary with its kind in "k", and the client that performs it in "s".
"""

import base64
import hashlib
import random

from system.conformance.fuzz.records import body, data, unhex
from system.conformance.fuzz.sessions import NSLOTS
from system.kit.jute import OP, buf, frame, i32, i64, ustr

# More settings, of which the seed chooses one set.
PROFILES = [{}, {"enforceQuota": "true"}, {"enforceQuota": "true", "reconfigEnabled": "true"}]
WRITES = (
    "create", "create2", "createContainer", "createTTL", "delete", "setData", "setACL", "multi",
    "reconfig",
)  # fmt: skip
CREDS = ["alice:a", "bob:b", "carol:c"]
OPEN = [[31, "world", "anyone"]]
PATHS = [
    "/a", "/b", "/c", "/a/x", "/a/y", "/a/x/1", "/a/x/2", "/b/q", "/b/q/r", "/c/s", "/c/s/t", "/d",
    "/d/e", "/\u00e9\u4e2d",
]  # fmt: skip
BAD = [
    "", "a", "a/b", "/a/", "//", "/a//x", "/a/./x", "/a/../b", "/.", "/..", "/a/.", "/\x00", "/a\x01b",
    "/a\x7fb", "/\ud7ff", "/\ue000x", "/\ufff5", "/a/\u0080", None, "hex:2fff", "hex:2f61fe2f", "/...",
    "/a b", "/zookeeper", "/zookeeper/config", "/zookeeper/quota", "/zookeeper/nope",
    "/zookeeper/quota/a",
]  # fmt: skip
SEQ = ["/a/s", "/a/s-", "/b/", "/c/s/n", "/", "/a/x/"]


def digest_id(cred):
    u = cred.split(":", 1)[0]
    return u + ":" + base64.b64encode(hashlib.sha1(cred.encode()).digest()).decode()


class Generator:
    """Draws steps. Any change in the order of its draws changes the steps of every seed."""

    def __init__(self, seed, steps, ensemble=False, restarts=False, without=()):
        self.r = random.Random(f"difffuzz-{seed}")
        self.n = steps
        self.without = set(without)
        self.ensemble = ensemble
        self.restarts = restarts
        self.quotas = seed % len(PROFILES) != 0

    def pick(self, *pairs):
        ks, ws = zip(*pairs, strict=True)
        return self.r.choices(ks, ws)[0]

    def path(self, bad=0.06):
        r = self.r
        if r.random() < bad:
            b = r.choice(BAD)
            if self.ensemble and b == "/zookeeper/config":
                b = "/zookeeper"
            return b
        if r.random() < 0.05:
            return r.choice(SEQ) + f"{r.randrange(6):010}"
        if r.random() < 0.02:
            return "/"
        return r.choice(PATHS)

    def data(self):
        r = self.r
        k = r.random()
        if k < 0.06:
            return None
        if k < 0.12:
            return ""
        if k < 0.9:
            return f"v{r.randrange(1000)}"
        if k < 0.95:
            return "hex:" + bytes(r.randrange(256) for _ in range(r.randrange(40))).hex()
        return r.randrange(20000)

    def acl(self):
        r = self.r
        if r.random() < 0.8:
            return OPEN
        if r.random() < 0.12:
            return r.choice(
                [
                    None,
                    [],
                    [[31, "nosuch", "x"]],
                    [[31, "digest", "nocolon"]],
                    [[31, "ip", "not-an-ip"]],
                    [[31, "ip", "127.0.0.1/33"]],
                    [[31, "world", "someone"]],
                    [[31, None, "anyone"]],
                    [[31, "world", None]],
                    [[31, "", ""]],
                    [[99, "world", "anyone"]],
                    [[0, "world", "anyone"]],
                    [[31, "auth", "anything"]],
                    [[31, "ip", "::1"]],
                    [[31, "digest", "a:b:c"]],
                    [[31, "super", "x"]],
                    [[31, "x509", "CN=x"]],
                    [[31, "sasl", "x"]],
                    OPEN + OPEN,
                    [[-1, "world", "anyone"]],
                ]
            )
        out = []
        for _ in range(r.choice([1, 1, 2, 3])):
            perm = r.choice([31, 31, 1, 3, 7, 15, 16, 17, 2, 4, 8])
            out.append(
                r.choice(
                    [
                        [perm, "world", "anyone"],
                        [perm, "digest", digest_id(r.choice(CREDS))],
                        [perm, "ip", r.choice(["127.0.0.1", "127.0.0.0/8", "10.1.2.3", "10.0.0.0/8"])],
                        [perm, "auth", ""],
                    ]
                )
            )
        return out

    def version(self):
        return self.pick((-1, 12), (0, 3), (1, 3), (2, 2), (3, 1), (-2, 0.2), (2147483647, 0.2))

    def flags(self):
        return self.pick(
            (0, 8), (1, 5), (2, 2.5), (3, 2.5), (4, 0.4), (5, 0.4), (6, 0.4), (7, 0.1), (-1, 0.1)
        )

    def create(self, op=None):
        r = self.r
        op = op or self.pick(("create", 5), ("create2", 4), ("createContainer", 0.8), ("createTTL", 0.8))
        f = self.flags()
        if op == "createContainer":
            f = self.pick((4, 9), (0, 0.5), (1, 0.3))
        a = {"path": None, "data": self.data(), "acl": self.acl(), "flags": f}
        if op == "createTTL":
            a["flags"] = self.pick((5, 6), (6, 4), (0, 0.5), (3, 0.2))
            # ZooKeeper exits on a ttl that is out of range if the flags are not those of a TTL node.
            ttls = [1000000, 5000000, 1, 0xFFFFFFFFFF]
            a["ttl"] = r.choice([*ttls, 0, -1, 17592186044415] if a["flags"] in (5, 6) else ttls)
        a["path"] = r.choice(SEQ) if a["flags"] in (2, 3, 6) and r.random() < 0.8 else self.path()
        return op, a

    def write(self):
        k = self.pick(("create", 10), ("delete", 8), ("setData", 6), ("setACL", 1.2))
        if k == "create":
            return self.create()
        if k == "delete":
            return "delete", {"path": self.path(), "version": self.version()}
        if k == "setData":
            return "setData", {"path": self.path(), "data": self.data(), "version": self.version()}
        return "setACL", {"path": self.path(), "acl": self.acl(), "version": self.version()}

    def read(self, watch=0.45):
        k = self.pick(
            ("exists", 5),
            ("getData", 6),
            ("getChildren", 3),
            ("getChildren2", 3),
            ("getACL", 2),
            ("getAllChildrenNumber", 1),
            ("getEphemerals", 1),
            ("whoAmI", 0.6),
            ("sync", 0.6),
        )
        if k == "whoAmI":
            return k, {}
        if k in ("getACL", "getAllChildrenNumber", "sync"):
            return k, {"path": self.path()}
        if k == "getEphemerals":
            return k, {"path": self.r.choice(["/", "/a", "/b", "/a/s", "", None])}
        return k, {"path": self.path(), "watch": self.r.random() < watch}

    def multi(self):
        r = self.r
        if r.random() < 0.25:
            ops = [
                (r.choice(["getData", "getChildren"]), {"path": self.path(), "watch": r.random() < 0.3})
                for _ in range(r.randrange(5))
            ]
            return "multiRead", {"ops": ops}
        ops = []
        for _ in range(self.pick((0, 0.3), (1, 2), (2, 4), (3, 3), (5, 1))):
            k = self.pick(("create", 5), ("delete", 3), ("setData", 4), ("check", 3))
            if k == "create":
                ops.append(self.create())
            elif k == "delete":
                ops.append((k, {"path": self.path(0.02), "version": self.pick((-1, 8), (0, 1))}))
            elif k == "setData":
                ops.append(
                    (k, {"path": self.path(0.02), "data": self.data(), "version": self.pick((-1, 8), (0, 1))})
                )
            else:
                ops.append((k, {"path": self.path(0.02), "version": self.pick((-1, 6), (0, 3), (1, 1))}))
        if self.ensemble:
            # ZooKeeper's leader never commits a multi with a null ACL list, scheme or path, or an unknown
            # operation, and the member that received it waits forever.
            for _, a in ops:
                if a.get("path", "/") is None:
                    a["path"] = "/a"
                if "acl" in a and (a["acl"] is None or any(None in x for x in a["acl"])):
                    a["acl"] = OPEN
        elif r.random() < 0.03:
            ops.append((r.choice([3, 99, 0, 7]), {}))
        return "multi", {"ops": ops}

    def watches(self):
        r = self.r
        k = self.pick(
            ("addWatch", 5),
            ("removeWatches", 3),
            ("checkWatches", 1.5),
            ("setWatches", 2),
            ("setWatches2", 3),
        )
        if k == "addWatch":
            # ZooKeeper accepts a watch on a null path, and then fails to close the connection.
            return k, {"path": self.path() or "/a", "mode": self.pick((0, 5), (1, 5), (2, 0.2), (-1, 0.2))}
        if k in ("removeWatches", "checkWatches"):
            return k, {
                "path": self.path(),
                "type": self.pick((1, 3), (2, 3), (3, 4), (0, 0.1), (4, 0.2), (5, 0.2), (9, 0.1)),
            }
        a = {"back": self.pick((0, 3), (2, 2), (10, 2), (1000000, 1), (-5, 0.5))}
        for n in ("data", "exist", "child", "pers", "rec"):
            a[n] = [self.path(0.02) or "/" for _ in range(r.choice([0, 0, 1, 1, 2, 3]))]
            a[n] = [p for p in a[n] if not p.startswith("hex:")]
            if r.random() < 0.01:
                a[n] = None
        return k, a

    def quota(self):
        r = self.r
        p = r.choice(["/a", "/b", "/c", "/a/x", "/d"])
        q = "/zookeeper/quota" + p
        lim = r.choice(
            [
                "count=%d,bytes=%d",
                "count=%d,bytes=%d=;byteHardLimit=-1;countHardLimit=-1",
                "count=%d,bytes=-1=;byteHardLimit=%d;countHardLimit=-1",
                "count=-1,bytes=%d=;byteHardLimit=-1;countHardLimit=%d",
            ]
        )
        lim = lim % (r.choice([-1, 1, 3, 6]), r.choice([-1, 2, 10, 60])) if lim.count("%d") == 2 else lim
        k = self.pick(("mk", 4), ("limits", 4), ("stats", 2), ("read", 4), ("rm", 1.5), ("reset", 1))
        op = lambda x, d=None: {"path": x, "data": d, "acl": OPEN, "flags": 0}  # noqa: E731
        if k == "mk":
            if p.count("/") == 2:
                return "multi", {"ops": [("create", op(q, ""))]}
            return "create", op(q, "")
        if k == "limits":
            return "create", op(q + "/zookeeper_limits", lim)
        if k == "stats":
            return "create", op(q + "/zookeeper_stats", "count=0,bytes=0")
        if k == "reset":
            return "setData", {"path": q + "/zookeeper_limits", "data": lim, "version": -1}
        if k == "read":
            return "getData", {
                "path": q + r.choice(["/zookeeper_stats", "/zookeeper_limits"]),
                "watch": r.random() < 0.3,
            }
        return "delete", {"path": q + r.choice(["/zookeeper_stats", "/zookeeper_limits", ""]), "version": -1}

    def auth(self):
        k = self.pick(("ok", 9), ("super", 1), ("bad", 0.6), ("badfmt", 0.4))
        if k == "ok":
            return "auth", {"scheme": "digest", "auth": self.r.choice(CREDS), "xid": -4}
        if k == "super":
            return "auth", {"scheme": "digest", "auth": "super:test", "xid": -4}
        if k == "bad":
            return "auth", {
                "scheme": self.r.choice(["nosuch", "world", "", "ip", "super"]),
                "auth": "x:y",
                "xid": -4,
            }
        return "auth", {
            "scheme": "digest",
            "auth": self.r.choice(["", "nocolon", ":", "super:wrong"]),
            "xid": -4,
        }

    def odd(self):
        r = self.r
        k = self.pick(("opcode", 3), ("reconfig", 1.5), ("sasl", 1), ("xid", 2), ("ping", 1), ("big", 0.3))
        if k == "opcode":
            # Not 13, since ZooKeeper replies to a check outside a multi only if it fails, and not the
            # internal -10 and 20.
            return "opcode", {
                "type": r.choice([0, 10, 23, 24, 50, 99, 108, 109, 200, -2, -12, 1 << 30]),
                "body": r.choice(["", "00000002" + b"/a".hex() + "ffffffff"]),
            }
        if k == "reconfig":
            return "reconfig", {
                "joining": r.choice([None, "", "server.9=bad", "nonsense"]),
                "leaving": r.choice([None, "", "77"]),
                "new": r.choice([None, None, "server.1=x"]),
                "from": r.choice([123456789, 7]),
            }
        if k == "sasl":
            return "sasl", {"token": r.choice(["", "00", "6e6f7065"])}
        if k == "xid":
            op, a = self.read(0)
            return op, dict(a, xid=r.choice([0, 2147483647, -100, -2147483648]))
        if k == "big":
            return "setData", {
                "path": r.choice(PATHS),
                "data": r.choice([1000000, 1048000, 1048540]),
                "version": -1,
            }
        return "ping", {"xid": -2}

    def pipeline(self):
        """Returns requests that are sent at once.

        ZooKeeper checks ACLs and quotas against the applied state, not against pending writes, so the result
        of a request behind one would depend on timing. Therefore a setACL comes last, and with enforced
        quotas there is only one write.
        """
        r = self.r
        ops = []
        wrote = False
        last = []
        for _ in range(r.randrange(2, 7)):
            op, a = r.choice([self.write, self.read, self.write, self.multi])()
            if op in (
                "create",
                "create2",
                "createContainer",
                "createTTL",
                "delete",
                "setData",
                "setACL",
                "multi",
            ):
                if (wrote and self.quotas) or (last and op == "setACL"):
                    op, a = self.read()
                elif op == "setACL":
                    last, wrote = [(op, a)], True
                    continue
                else:
                    wrote = True
            ops.append((op, a))
        return ops + last

    def raw(self):
        """Returns a step that sends a valid frame with a malformed record."""
        r = self.r
        while True:
            op, a = r.choice([self.write, self.read, self.multi, self.watches])()
            if op in ("whoAmI", "sync") or (op == "multi" and self.ensemble):
                continue
            break
        # ZooKeeper's leader never commits a write whose record it cannot read, and the member that received
        # it waits forever.
        write = op in WRITES and self.ensemble
        b = body(op, a, lambda count: -count)
        if op in ("setWatches", "setWatches2"):
            b = i64(0) + b[8:]
        k = (
            "trail"
            if write
            else self.pick(("cut", 5), ("len", 4), ("trail", 2), ("count", 1.5), ("empty", 1))
        )
        if k == "cut" and b:
            b = b[: r.randrange(len(b))]
        elif k == "len" and len(b) >= 4:
            b = r.choice([i32(-2), i32(-2147483648), i32(0x7FFFFFFF), i32(1 << 20), i32(len(b))]) + b[4:]
        elif k == "trail":
            b = b + bytes(r.randrange(256) for _ in range(r.randrange(1, 9)))
        elif k == "count" and op in ("create", "create2"):
            p = ustr(unhex(a["path"])) + buf(data(a))
            b = p + r.choice([i32(-2), i32(5), i32(0x7FFFFFF), i32(-1)]) + b[len(p) + 4 :]
        else:
            b = b""
        return {"k": "raw", "op": op, "how": k, "b": (i32(OP[op]) + b).hex()}

    def bytes(self):
        r = self.r
        good = i32(1) + i32(OP["exists"]) + ustr("/a") + b"\0"
        k = self.pick(
            ("neg", 2), ("huge", 2), ("zero", 1), ("tiny", 2), ("partial", 3), ("partlen", 1), ("4lw", 0.5)
        )
        half = False
        if k == "neg":
            b = i32(r.choice([-1, -5, -2147483648])) + good
        elif k == "huge":
            b = i32(r.choice([0x7FFFFFFF, 0x1000000, 1048576 * 2])) + good
        elif k == "zero":
            b = i32(0)
        elif k == "tiny":
            b = frame(b"\0" * r.randrange(1, 8))
        elif k == "partial":
            f = frame(good)
            b, half = f[: r.randrange(5, len(f))], True
        elif k == "partlen":
            b, half = b"\0\0\0", True
        else:
            b = b"ruok"
        return {"k": "bytes", "how": k, "b": b.hex(), "half": half}

    def steps(self):
        out = []
        r = self.r
        while len(out) < self.n:
            s = r.randrange(NSLOTS)
            k = self.pick(
                ("write", 34),
                ("read", 24),
                ("watches", 9),
                ("multi", 9),
                ("pipe", 6),
                ("quota", 4),
                ("auth", 2.2),
                ("odd", 1.6),
                ("raw", 2),
                ("bytes", 0.6),
                ("close", 1.0),
                ("drop", 1.2),
                ("steal", 0.4),
                ("badconn", 0.5),
                ("restart", 0.8 if self.restarts else 0),
            )
            if k in ("write", "read", "watches", "multi", "quota", "auth", "odd"):
                op, a = getattr(self, k)()
                st = {"k": "op", "op": op, "a": a}
            elif k == "pipe":
                st = {"k": "pipe", "ops": self.pipeline()}
            elif k == "raw":
                st = self.raw()
            elif k == "bytes":
                st = self.bytes()
            elif k == "close":
                st = {"k": k, "timeout": r.choice([300_000, 1, 0, -1, 10**8])}
            elif k == "drop":
                st = {
                    "k": k,
                    "timeout": r.choice([300_000, 250_000]),
                    "old": r.random() < 0.3,
                    "move": r.randrange(3) if self.ensemble else 0,
                }
            elif k == "steal":
                st = {"k": k}
            elif k == "badconn":
                st = {"k": k, "v": r.choice(["passwd", "nosession", "future", "nullpasswd", "short"])}
            else:
                st = {"k": k}
            st["s"] = s
            if not self.without & {k, st.get("how"), *ops_of(st)}:
                out.append(st)
        return out


def ops_of(st):
    """Yields the name of every operation that a step sends."""
    todo = [(st["op"], st.get("a", {}))] if "op" in st else list(st.get("ops", []))
    while todo:
        op, a = todo.pop()
        yield op
        todo += a.get("ops", [])
