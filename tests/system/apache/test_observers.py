#!/usr/bin/env python3
"""observers KINDS...: tests observers that connect to followers, in ensembles of Apache ZooKeeper and Quorate.

KINDS is the kinds of three voters and two observers, a letter each: `zqzqz` has Quorate as members 2 and 4. All members
have the same observerMasterPort, so each member has its own address. First the follower of the first observer is killed
and restarted, then the leader. Meanwhile each observer must show every write after a `sync`, never older data than
before, and keep the session and the ephemeral node of its client.
"""
import re
import sys
import threading

import kit

kit.in_venv()

from kazoo.client import KazooState  # noqa: E402
from kazoo.exceptions import ConnectionClosedError, ConnectionLoss, OperationTimeoutError  # noqa: E402

from lib import clients  # noqa: E402

LAUNCHERS = {"z": "zookeeper", "q": "quorate"}
VOTERS, OBSERVERS = (1, 2, 3), (4, 5)
QUORUM_PORT, ELECTION_PORT, MASTER_PORT, CLIENT_PORT = (kit.PORTS["observers"] + i for i in range(4))
# Session timeout in seconds: the longest that the servers grant.
TIMEOUT = 20


def host(i):
    return "127.0.0.%d:%d" % (i, CLIENT_PORT)


def configuration():
    roles = dict.fromkeys(VOTERS, "participant") | dict.fromkeys(OBSERVERS, "observer")
    members = ["server.%d=127.0.0.%d:%d:%d:%s;%s" % (i, i, QUORUM_PORT, ELECTION_PORT, role, host(i)) for i, role in roles.items()]
    return ["syncLimit=10", "observerMasterPort=%d" % MASTER_PORT, *members]


def master(i):
    """Returns the id of the follower that an observer is connected to."""
    def search():
        try:
            return re.search(r"zk_observer_master_id\s+(\d+)", kit.word(host(i), "mntr"))
        except OSError:
            return None
    return int(kit.until("member %d observes" % i, 60, search).group(1))


def retry(request):
    """Repeats a request after each connection error, and returns its result."""
    def attempt():
        try:
            return [request()]
        except (ConnectionLoss, ConnectionClosedError, OperationTimeoutError):
            return None
    return kit.until("a reply", 60, attempt)[0]


class Observed:
    """An observer with two clients: one has an ephemeral node, the other one reads all the time."""

    def __init__(self, i):
        self.id, self.failures, self.last, self.is_stopped = i, [], -1, False
        self.client = clients.connect(host(i), TIMEOUT)
        self.client.add_listener(self.on_state)
        self.client.create("/e%d" % i, b"", ephemeral=True)
        clients.sync_between_writes(self.client, "/e%d" % i)
        self.reader = threading.Thread(target=self.read)
        self.reader.start()

    def on_state(self, state):
        if state == KazooState.LOST and not self.is_stopped:
            self.failures.append("observer %d: a session is lost" % self.id)

    def read(self):
        try:
            c = clients.connect(host(self.id), TIMEOUT)
            while not self.is_stopped:
                now = int(retry(lambda: c.get("/n"))[0])
                if now < self.last:
                    self.failures.append("observer %d: %d is read after %d" % (self.id, now, self.last))
                self.last = now
            c.stop()
        except Exception as error:
            self.failures.append("observer %d: the reader failed: %r" % (self.id, error))

    def check(self, n):
        def read():
            self.client.sync("/n")
            return int(self.client.get("/n")[0])
        found = retry(read)
        if found != n:
            self.failures.append("observer %d: %d is read after a sync, and %d was written" % (self.id, found, n))
        retry(lambda: self.client.set("/e%d" % self.id, b"%d" % n))


def test(kinds):
    """Tests an ensemble. Returns the failures."""
    ensemble = kit.Servers("observers", {i: (LAUNCHERS[kinds[i - 1]], host(i)) for i in VOTERS + OBSERVERS})
    observed, writer, n = [], None, 0
    try:
        for i in VOTERS + OBSERVERS:
            ensemble.start(i, configuration())
        ensemble.serve(VOTERS + OBSERVERS)
        writer = clients.connect(",".join(map(host, VOTERS)), TIMEOUT)
        writer.create("/n", b"0")
        observed = [Observed(i) for i in OBSERVERS]

        def write(count):
            nonlocal n
            for _ in range(count):
                n += 1
                retry(lambda: writer.set("/n", b"%d" % n))
                for o in observed:
                    o.check(n)

        failures = []
        for who in "its master", "the leader":
            write(20)
            masters, leader = [master(i) for i in OBSERVERS], ensemble.leader()
            if leader in masters:
                failures.append("observers are connected to %r, and %d leads" % (masters, leader))
            victim = masters[0] if who == "its master" else leader
            ensemble.kill(victim)
            write(20)
            print("observers %s: connected to %r; %s (%d) is killed; connected to %r"
                  % (kinds, masters, who, victim, [master(i) for i in OBSERVERS]))
            ensemble.start(victim)
            ensemble.serve([victim])
        write(20)
        writer.sync("/")
        failures += ["the node of observer %d is gone" % i for i in OBSERVERS if not writer.exists("/e%d" % i)]
        return failures + [x for o in observed for x in o.failures]
    finally:
        for o in observed:
            o.is_stopped = True
            o.reader.join()
        # The next ensemble has the same addresses, and does not know their sessions.
        for c in [writer] + [o.client for o in observed]:
            if c:
                c.stop()
        ensemble.kill_all()


def main():
    cases = kit.arguments(__doc__)
    if not all(re.fullmatch("[zq]{5}", kinds) for kinds in cases):
        sys.exit(__doc__)
    kit.prepare(*LAUNCHERS.values())
    return kit.run_each("observers", cases, test, "no stale read and no lost session while masters and leaders were killed")


if __name__ == "__main__":
    sys.exit(main())
