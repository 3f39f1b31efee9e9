"""Hung and full disks, paused processes and a cut network: the lease and the fitness to lead in docs/internals/replication.md."""
import contextlib
import threading
import time

import kit
from client import Client
from steps import by_role, connect, converge, in_session, leader, paused, serve, start, until, write
from world import SYNC_LIMIT_SECONDS


class Reader(threading.Thread):
    """Reads a node again and again, until the connection is lost."""

    def __init__(self, client, path, interval=0.05):
        super().__init__(daemon=True)
        self.client, self.path, self.interval = client, path, interval
        # The data of each read, and when it was sent: a reply proves nothing about a later time.
        self.reads = []
        self.start()

    def run(self):
        with contextlib.suppress(OSError):
            while True:
                sent = time.monotonic()
                self.reads.append((self.client.get(self.path), sent))
                kit.pause(self.interval)

    def last_read_of(self, data):
        return max((sent for read, sent in self.reads if read == data), default=0)


def start_with_faulty_disks(world, *lines):
    servers = world.ensemble(*lines)
    for server in servers:
        server.use_faulty_disk()
    start(servers)
    return servers


def hold_lock(server, timeout_ms):
    client = connect(server, timeout_ms=timeout_ms)
    assert client.timeout_ms == timeout_ms and client.create("/lock", b"first", is_ephemeral=True) == 0
    return client


def assert_lock_has_one_holder(reader, other_server):
    client = connect(other_server)
    until("the lock is free", lambda: client.create("/lock", b"second", is_ephemeral=True) == 0)
    taken = time.monotonic()
    reader.join(2)
    overlap = reader.last_read_of(b"first") - taken
    assert overlap < 0, "two clients held the lock for at least %.1f s" % overlap


def test_follower_with_hung_disk_closes_before_the_session_expires(world):
    _, hung, other = by_role(start_with_faulty_disks(world))
    holder = Reader(hold_lock(hung, 6000), "/lock")

    with hung.disk_fault("hung"):
        # It answers what the others have committed, until the leader drops it.
        assert connect(hung).create("/value") == 0
        assert_lock_has_one_holder(holder, other)


def test_leader_with_hung_disk_serves_no_stale_reads_and_hands_over(world):
    hung, *others = by_role(start_with_faulty_disks(world))
    write(hung, "value", 1)
    reader = Reader(connect(hung), "/value-000")

    with hung.disk_fault("hung"):
        in_session("a write succeeds", others[0], lambda client: client.set("/value-000", b"new") == 0)
        limit = time.monotonic() + SYNC_LIMIT_SECONDS
        reader.join(SYNC_LIMIT_SECONDS + 2)
        assert reader.last_read_of(b"/value-000") < limit, "the leader answers with data that is older than syncLimit"
        leader(others)
    serve([hung])


def test_full_member_that_wins_an_election_hands_over(world):
    # The full member has the highest id.
    servers = *others, full = start_with_faulty_disks(world)
    with full.disk_fault("full"):
        until("the full member follows", lambda: "disk full" in full.logged() and full.mode() == "follower")
        first = leader(others)
        hold_lock(first, 4000)
        converge(servers)
        first.kill()
        leader(servers)
        start([first])

        write(first, "later", 1)
        in_session("the lock of the dead client expires", first, lambda client: client.get("/lock") is None)
        leader(others)


def test_cut_off_leader_closes_before_the_session_expires(world):
    # The followers leave after one tick, long before syncLimit.
    servers = world.ensemble("tickTime=1500", "syncLimit=5")
    world.relay_links(servers)
    start(servers)
    first, *others = by_role(servers)
    holder = Reader(hold_lock(first, 3000), "/lock")

    world.cut_off(first)
    assert_lock_has_one_holder(holder, leader(others))


def test_paused_follower_answers_no_read_of_an_expired_session(world):
    # Only the session's timeout passes, not syncLimit.
    servers = world.ensemble("syncLimit=120")
    start(servers)
    first, follower, _ = by_role(servers)
    holders = [hold_lock(follower, 4000), *(connect(follower, timeout_ms=4000) for _ in range(9))]
    assert holders[-1].create("/last", is_ephemeral=True) == 0
    watcher = connect(first)

    with paused(follower):
        until("the sessions expire", lambda: watcher.get("/lock") is None and watcher.get("/last") is None)
        for holder in holders:
            holder.send_get("/lock")
    for holder in holders:
        with contextlib.suppress(OSError):
            error, _ = holder.receive()
            assert error != 0, "a client reads its lock after its session has expired"


def test_short_stalls_disconnect_nobody(world):
    stall_seconds = 3
    servers = first, follower, _ = by_role(start_with_faulty_disks(world, "tickTime=2000", "syncLimit=6"))
    writer = connect(first)
    assert writer.create("/value") == 0
    readers = [Reader(Client(server, timeout_ms=12000), "/value", interval=0.2) for server in servers]

    for stall in paused(follower), paused(first), follower.disk_fault("hung"), first.disk_fault("hung"):
        with stall:
            writer.send_set("/value", b"new")
            kit.pause(stall_seconds)
        assert writer.receive()[0] == 0
        kit.pause(1)
        assert all(reader.is_alive() for reader in readers), "a client has lost its connection"
