#!/usr/bin/env python3
"""exchange [A B]: runs two products on each other's data directories, in turn.

By default A is Apache ZooKeeper and B is Quorate; `zookeeper-3.8` is another A.
The chains A, B, A and B, A, B run with one member and with three. Each server
starts with the data of the one before, which was killed the first time and
stopped the second time, with snapshots in the middle of the history. Every
node, ACL and stat must be kept, every zxid, and every session: one whose client
reconnects, and one whose client was killed, which must expire. Snapshots are
plain, gz or snappy in turn. At the end of a chain, the toolkits of both products
are compared on all files of one member.
"""
import contextlib
import subprocess
import sys

import kit

kit.in_venv()

from kazoo.client import KazooState  # noqa: E402
from kazoo.security import make_acl, make_digest_acl  # noqa: E402

from lib import clients, toolkits  # noqa: E402
from lib.trees import compare, dump  # noqa: E402

PORT = kit.PORTS["exchange"]
NO_SERVER = "127.0.0.1:%d" % (PORT + 9)
# Low values, so that each chain has snapshots and later log files.
SETTINGS = ("snapCount=150", "preAllocSize=512")
# Session timeouts in seconds: of the client that reconnects, and of the one that is killed.
STAYS, GONE = 40, 10


@contextlib.contextmanager
def holder(hosts):
    """Runs a process with a session and an ephemeral node, and kills it at the end. Yields the path of the node."""
    code = ("import sys; sys.path[:0] = %r\n"
            "from kazoo.client import KazooClient\n"
            "c = KazooClient(%r, timeout=%d); c.start(30)\n"
            "print(c.create('/x/gone-', b'', ephemeral=True, sequence=True), flush=True); sys.stdin.read()\n"
            % (sys.path[:2], hosts, GONE))
    p = subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    try:
        yield p.stdout.readline().strip()
    finally:
        p.kill()
        p.wait()


def fill(c, turn):
    """Writes at least one txn of every type that kazoo can cause."""
    top = "/x/turn-%d" % turn
    c.ensure_path(top)
    acls = [make_acl("world", "anyone", all=True)], [make_digest_acl("bob", "secret", all=True)], \
        [make_acl("ip", "127.0.0.1", all=True), make_acl("world", "anyone", read=True)], \
        [make_acl("auth", "", all=True)]
    for i in range(200):
        data = [b"", b"v%d" % i, bytes(range(256)), b"y" * 5000][i % 4]
        c.create("%s/n%d" % (top, i), data, acl=acls[i // 4 % 4])
    for i in range(0, 200, 3):
        c.set("%s/n%d" % (top, i), b"set %d" % i)
    for i in range(0, 200, 7):
        c.delete("%s/n%d" % (top, i))
    for i in range(1, 200, 40):
        if c.exists("%s/n%d" % (top, i)):
            c.set_acls("%s/n%d" % (top, i), acls[(i + 1) % 4])
    for i in range(40):
        c.create(top + "/s-", b"%d" % i, sequence=True)
    c.create(top + "/\u00fcn\u00efc\u00f6d\u00e9", "\u4e16\u754c".encode())
    c.create(top + "/mine", b"", ephemeral=True)
    t = c.transaction()
    t.create(top + "/multi")
    t.set_data(top + "/n1", b"by multi")
    t.delete(top + "/n2")
    t.check(top, -1)
    assert not any(isinstance(x, Exception) for x in t.commit())
    t = c.transaction()     # fails as a whole, which writes an error txn to the log
    t.create(top + "/never")
    t.check(top, 77)
    t.commit()


class Chain:
    def __init__(self, order, n, compression):
        self.order, self.n = order, n
        self.name = "%s on %d, %s" % (", ".join(order), n, compression or "plain")
        self.ensemble = kit.Ensemble(kit.workdir("exchange"), n, PORT, SETTINGS + ("snapshot.compression.method=" + compression,))
        self.hosts = ",".join(self.ensemble.hosts)

    def __str__(self):
        return self.name

    def zxids(self):
        return [kit.srvr(h)[1] for h in self.ensemble.hosts]

    def settle(self, c):
        """Waits until every member has applied all txns. Returns their zxid."""
        c.sync("/")
        return kit.until("one zxid on all members", 30,
                         lambda: len(set(self.zxids())) == 1 and self.zxids())[0]

    def exchange(self, c, turn):
        old, new = self.order[turn - 1:turn + 1]
        what = "%s after %s on %d" % (new, old, self.n)
        # On a busy machine, the dump takes longer than the session of a killed client lasts.
        with holder(self.hosts) as gone:
            zxid, before, session = self.settle(c), dump(c), c.client_id
        mine = "/x/turn-%d/mine" % (turn - 1)
        assert before[mine][2][7] == session[0], "%s is not the client's" % mine
        lost = []
        c.add_listener(lambda state: lost.append(state) if state == KazooState.LOST else None)
        # A standalone ZooKeeper may neither answer nor close a connection that it accepts while it starts.
        c.set_hosts(NO_SERVER)
        self.ensemble.kill(old) if turn == 1 else self.ensemble.launch(old, "stop")
        self.ensemble.launch(new, "start", fresh=False)
        c.set_hosts(self.hosts)
        kit.until("the client is back", STAYS, lambda: c.connected)
        after = dump(c)
        assert gone in before, "%s is missing" % gone
        if gone not in after:   # on a slow machine, its session may have expired already, which changes its parent
            before, after = ({p: x for p, x in tree.items() if p not in (gone, "/x")} for tree in (before, after))
        compare(before, after, what)
        assert c.client_id == session and not lost, "%s: the client has a new session" % what
        if self.n == 1:
            now = self.settle(c)
            assert now - zxid in (0, not c.exists(gone)), "%s: zxid 0x%x was 0x%x" % (what, now, zxid)
        path = c.create("/x/after-", b"", sequence=True)
        now = c.exists(path).czxid
        if self.n > 1:
            # A slow machine may need several elections.
            assert now >> 32 > zxid >> 32, "%s: zxid 0x%x after 0x%x has no new epoch" % (what, now, zxid)
        kit.until("%s: the session of the killed client expires" % what, 4 * GONE, lambda: not c.exists(gone))
        print("%s: %d nodes, zxid 0x%x, then 0x%x" % (what, len(before), zxid, now))

    def run(self):
        try:
            self.ensemble.launch(self.order[0], "start")
            c = clients.connect(self.hosts, STAYS, auth_data=[("digest", "bob:secret")])
            try:
                for turn in range(1, len(self.order)):
                    fill(c, turn - 1)
                    self.exchange(c, turn)
            finally:
                clients.close(c)
        finally:
            self.ensemble.launch(self.order[-1], "stop")
        print("%s: the toolkits agree on %d files" % (self.name, toolkits.compare(self.ensemble.dir + "/m1/data")))
        return []


def main():
    a, b = kit.arguments(__doc__, ("zookeeper", "quorate"))
    kit.prepare("quorate", "zookeeper", a, b)
    orders = [(n, order) for n in (1, 3) for order in ((a, b, a), (b, a, b))]
    chains = [Chain(order, n, c) for (n, order), c in zip(orders, ("gz", "snappy", "", "snappy"))]
    return kit.run_each("exchange", chains, Chain.run, "each product continued with the other's data")


if __name__ == "__main__":
    sys.exit(main())
