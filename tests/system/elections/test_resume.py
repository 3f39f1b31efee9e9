"""A session that reconnects while disks stall reads its own pending write, and waits for no other."""

import contextlib
import itertools
import threading
import time
from collections.abc import Sequence

import pytest
from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException

from system.kit.client import OK, Client
from system.kit.clock import within
from system.kit.ensemble import Ensemble, Server, connect_string, hung_disks, slow_syncs
from system.kit.programs import Product
from system.kit.sidecar import start_sidecar

# The time in which a request reaches the leader, or a reply that does not wait is sent.
TRANSIT_SECONDS = 0.4
# The limit for a reply that needs no disk. The disks hang until it has arrived.
PROMPT_SECONDS = 3
# Longer than kazoo waits for a reply by default, which is 2/3 of 10 s, and shorter than syncLimit.
STALL_SECONDS = 8.5
LOCKS = 6


@pytest.mark.parametrize("route", ["same_member", "other_member", "sidecar"])
def test_read_after_resume_sees_pending_write(ensemble, route):
    members = ensemble()
    leader, follower, other = members.by_role()
    if route == "same_member":
        moves = [(leader, leader), (follower, follower)]
    elif route == "other_member":
        moves = [(leader, follower), (follower, leader), (follower, other)]
    else:
        sidecar = start_sidecar(members)
        # One of the followers is the sidecar's source.
        moves = [(sidecar, sidecar), (sidecar, follower), (sidecar, other), (leader, sidecar)]
    check_reads(members, moves)


def test_read_after_resume_sees_pending_write_on_standalone_server(ensemble):
    members = ensemble(size=1)
    check_reads(members, [(members[1], members[1])])


def test_read_after_resume_sees_pending_write_behind_zookeeper(site):
    members = Ensemble(site)
    members[3].product = Product.ZOOKEEPER
    members.start(highest_leads=True)
    # This leader names no pending write, so only the member that has forwarded it can wait for it.
    check_reads(members, [(members[1], members[1])])


@pytest.mark.parametrize("size", [3, 1], ids=["ensemble", "standalone"])
def test_resume_without_pending_write_reads_while_disks_hang(ensemble, size):
    members = ensemble(size=size)
    servers = members.by_role() + ([start_sidecar(members)] if size > 1 else [])
    client, writer = Client(servers[0]), Client(servers[0])
    assert client.create("/own", b"old") == writer.create("/other", b"old") == OK
    assert client.set("/own", b"new") == OK
    time.sleep(TRANSIT_SECONDS)

    with stalled_disks(members):
        writer.send_set("/other", b"new")
        time.sleep(TRANSIT_SECONDS)
        # The session visits each server twice, and the records of its moves stay pending, too.
        for server in [server for server in servers for _ in range(2)] + servers[:1]:
            client.disconnect()
            client = Client(server, wait_seconds=PROMPT_SECONDS, resume=client)
            assert client.timeout_ms, f"the session has expired on {server}"
            assert (client.get("/own"), client.get("/other")) == (b"new", b"old")
    assert writer.receive()[0] == OK


@pytest.mark.parametrize("addresses", ["one", "sidecar", "three"])
def test_kazoo_lock_is_acquired_after_disks_stall(site, ensemble, addresses):
    members = ensemble()
    if addresses == "sidecar":
        hosts = start_sidecar(members).endpoint
    else:
        hosts = connect_string(members if addresses == "three" else members.by_role()[-1:])

    locks, states = [], [[] for _ in range(LOCKS)]
    for number in range(LOCKS):
        client = KazooClient(hosts)
        site.callback(client.close)
        site.callback(client.stop)
        client.start()
        client.add_listener(states[number].append)
        locks.append(client.Lock(f"/lock-{number}"))
        # The first use creates the parent, so the contender's node is the write that stalls.
        with locks[-1]:
            pass

    with stalled_disks(members):
        for lock in locks:
            threading.Thread(target=_acquire, args=[lock], daemon=True).start()
        time.sleep(STALL_SECONDS)
    within(15, lambda: all(lock.is_acquired for lock in locks))

    # A client that has missed its first node creates a second one, and waits behind the first.
    assert [(lock.is_acquired, len(lock.contenders())) for lock in locks] == [(True, 1)] * LOCKS
    for changes in states:
        assert KazooState.SUSPENDED in changes, "a client has not reconnected"
        assert KazooState.LOST not in changes


def stalled_disks(members: Ensemble):
    """Lets no sync of a member end within a block."""
    if len(members.members) == 1:
        # While its disk is fast, a standalone server syncs in its event loop, which would hang, too.
        # A slow sync makes it use the disk thread for a second.
        with slow_syncs(members.members, 0.05):
            Client(members[1]).close()
    return hung_disks(members.members)


def check_reads(members: Ensemble, moves: Sequence[tuple[Server, Server]]) -> None:
    """Moves a session with a pending write from the first server of each pair to the second."""
    missed = [
        f"{source} to {target}, old connection {'closed' if closes else 'open'}"
        for (source, target), closes in itertools.product(moves, [True, False])
        if not _reads_pending_write(members, source, target, closes)
    ]
    assert not missed, f"{len(missed)} of {2 * len(moves)} reads have missed their session's write: {missed}"


def _reads_pending_write(members: Ensemble, source: Server, target: Server, closes: bool) -> bool:
    old = Client(source)
    path = f"/node-{old.session:x}"
    assert old.create(path, b"old") == OK
    # A server refuses a client that has seen a later zxid.
    with Client(target) as other:
        assert other.sync() == OK

    with stalled_disks(members):
        old.send_set(path, b"new")
        time.sleep(TRANSIT_SECONDS)
        if closes:
            old.disconnect()

        # Neither the resume nor a ping waits for the write.
        new = Client(target, wait_seconds=PROMPT_SECONDS, resume=old)
        assert new.timeout_ms, "the session has expired"
        new.ping()
        new.send_get(path)
        time.sleep(TRANSIT_SECONDS)

    with new:
        error, reply = new.receive()
        assert error == new.sync() == OK
        assert new.get(path) == b"new", "the write was not pending at the resume"
    old.disconnect()
    return reply.buf() == b"new"


def _acquire(lock) -> None:
    # A lock that hangs fails when its client stops.
    with contextlib.suppress(KazooException):
        lock.acquire()
