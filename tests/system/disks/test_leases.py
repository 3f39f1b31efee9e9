"""Hung and full disks, paused processes and a cut network: the lease in docs/internals/replication.md."""

import contextlib
import threading
import time

import pytest

from system.disks.steps import SYNC_LIMIT_SECONDS, configure, connect, converge, leader, start, until, write
from system.kit.client import Client
from system.kit.ensemble import (
    by_role,
    cut_off,
    full_disks,
    hung_disks,
    paused,
    serve,
)
from system.kit.writer import in_session

pytestmark = pytest.mark.ci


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
                time.sleep(self.interval)

    def last_read_of(self, data):
        return max((sent for read, sent in self.reads if read == data), default=0)


def start_ensemble(site, **settings):
    servers = configure(site, **settings)
    start(servers)
    return servers


def hold_lock(server, timeout_ms):
    client = connect(server, timeout_ms=timeout_ms)
    assert client.timeout_ms == timeout_ms
    assert client.create("/lock", b"first", is_ephemeral=True) == 0
    return client


def assert_lock_has_one_holder(reader, other_server):
    client = connect(other_server)
    until("the lock is free", lambda: client.create("/lock", b"second", is_ephemeral=True) == 0)
    taken = time.monotonic()
    reader.join(2)
    overlap = reader.last_read_of(b"first") - taken
    assert overlap < 0, f"two clients held the lock for at least {overlap:.1f} s"


def test_follower_with_hung_disk_closes_before_the_session_expires(site):
    _, hung, other = by_role(start_ensemble(site))
    holder = Reader(hold_lock(hung, 6000), "/lock")

    with hung_disks([hung]):
        # It answers what the others have committed, until the leader drops it.
        assert connect(hung).create("/value") == 0
        assert_lock_has_one_holder(holder, other)


def test_leader_with_hung_disk_serves_no_stale_reads_and_hands_over(site):
    hung, *others = by_role(start_ensemble(site))
    write(hung, "value", 1)
    reader = Reader(connect(hung), "/value-000")

    with hung_disks([hung]):
        in_session(others[0], lambda client: client.set("/value-000", b"new") == 0)
        limit = time.monotonic() + SYNC_LIMIT_SECONDS
        reader.join(SYNC_LIMIT_SECONDS + 2)
        assert reader.last_read_of(b"/value-000") < limit, (
            "the leader answers with data that is older than syncLimit"
        )
        leader(others)
    serve([hung])


def test_full_member_that_wins_an_election_hands_over(site):
    # The full member has the highest id.
    servers = *others, full = start_ensemble(site)
    with full_disks([full]):
        until("the full member follows", lambda: "disk full" in full.output() and full.mode() == "follower")
        first = leader(others)
        hold_lock(first, 4000)
        converge(servers)
        first.kill()
        leader(servers)
        start([first])

        write(first, "later", 1)
        in_session(first, lambda client: client.get("/lock") is None)
        leader(others)


def test_cut_off_leader_closes_before_the_session_expires(site):
    # The followers leave after one tick, long before syncLimit.
    servers = start_ensemble(site, tickTime=1500, syncLimit=5, reconfigEnabled="false")
    first, *others = by_role(servers)
    holder = Reader(hold_lock(first, 3000), "/lock")

    with cut_off([first], others):
        assert_lock_has_one_holder(holder, leader(others))


def test_paused_follower_answers_no_read_of_an_expired_session(site):
    # Only the session's timeout passes, not syncLimit.
    first, follower, _ = by_role(start_ensemble(site, syncLimit=120))
    holders = [hold_lock(follower, 4000), *(connect(follower, timeout_ms=4000) for _ in range(9))]
    assert holders[-1].create("/last", is_ephemeral=True) == 0
    watcher = connect(first)

    with paused([follower]):
        until("the sessions expire", lambda: watcher.get("/lock") is None and watcher.get("/last") is None)
        for holder in holders:
            holder.send_get("/lock")
    for holder in holders:
        with contextlib.suppress(OSError):
            error, _ = holder.receive()
            assert error != 0, "a client reads its lock after its session has expired"


def test_short_stalls_disconnect_nobody(site):
    stall_seconds = 3
    # By default, a leader that pauses for this long is replaced.
    patient = {"quorate.leaderSilenceInMs": 12000}
    servers = first, follower, _ = by_role(start_ensemble(site, tickTime=2000, syncLimit=6, **patient))
    writer = connect(first)
    assert writer.create("/value") == 0
    readers = [Reader(Client(server, timeout_ms=12000), "/value", interval=0.2) for server in servers]

    for stall in paused([follower]), paused([first]), hung_disks([follower]), hung_disks([first]):
        with stall:
            writer.send_set("/value", b"new")
            time.sleep(stall_seconds)
        assert writer.receive()[0] == 0
        time.sleep(1)
        assert all(reader.is_alive() for reader in readers), "a client has lost its connection"
