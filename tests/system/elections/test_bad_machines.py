"""One bad machine among three or five voters with default limits, and ensembles that are only slow."""

import contextlib
import time

import pytest

from system.kit import bad_machines
from system.kit.bad_machines import ACK, ACKEPOCH, FOLLOWERINFO, LARGE_NODE, frozen_winner
from system.kit.client import OK, Client
from system.kit.clock import until
from system.kit.ensemble import Ensemble, Server, by_role, kill, serve, slow_syncs, start
from system.kit.network import limited_speed, links, proxy
from system.kit.programs import Product
from system.kit.writer import Writer, assert_served, write

QUORATE, ZOOKEEPER = Product.QUORATE, Product.ZOOKEEPER
FAILOVER_SECONDS, FROZEN_FAILOVER_SECONDS = 15, 5
# A longer wait for a write is an interruption. So is a change of the epoch, however fast.
WAIT_SECONDS_MAX = 2


class Writers:
    """A writer on each of these servers."""

    def __init__(self, site, servers: list[Server]):
        self.writers = [Writer(site, [one], interval=0.1) for one in servers]

    def await_write(self, seconds: float) -> float:
        """Waits until any of them has written, and returns how long that took."""
        began, count = time.monotonic(), len(self._paths())
        until("a write succeeds", lambda: len(self._paths()) > count, seconds)
        return time.monotonic() - began

    def await_interruption(self, seconds: float) -> float | None:
        """Returns the length of the next interruption, or None if none begins within this time."""
        end, epoch = time.monotonic() + seconds, self._epoch()
        while time.monotonic() < end:
            wait = self.await_write(FAILOVER_SECONDS)
            if wait > WAIT_SECONDS_MAX or self._epoch() != epoch:
                return wait
        return None

    def end(self, members: Ensemble) -> None:
        """Checks that all members serve, and have every acknowledged write."""
        for writer in self.writers:
            writer.stop()
        serve(members)
        assert_served(members, self._paths())

    def _paths(self) -> list[str]:
        return [path for writer in self.writers for path in writer.acknowledged]

    def _epoch(self) -> int:
        return max(writer.client.zxid for writer in self.writers) >> 32


@pytest.mark.parametrize(
    ("size", "packet_type"),
    [
        pytest.param(3, FOLLOWERINFO, marks=pytest.mark.ci, id="3-elected"),
        pytest.param(3, ACKEPOCH, id="3-epoch_proposed"),
        pytest.param(3, ACK, id="3-history_sent"),
        pytest.param(5, FOLLOWERINFO, id="5-elected"),
        pytest.param(5, ACKEPOCH, id="5-epoch_proposed"),
    ],
)
def test_others_replace_a_frozen_winner(site, ensemble, size, packet_type):
    members = ensemble(size=size)
    leader = members.leader()
    writers = Writers(site, members.members)
    with frozen_winner(members.members, packet_type) as await_winner:
        leader.kill()
        leader.start()
        winner, began = await_winner(), time.monotonic()
        # A write that was in flight may still succeed.
        by_role([one for one in members if one is not winner])
        writers.await_write(FAILOVER_SECONDS)
        seconds = time.monotonic() - began
        print(f"{seconds:.1f} s without a write")
        assert seconds <= FROZEN_FAILOVER_SECONDS
    writers.end(members)


@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("fault", ["lost_large_packets", "deaf_port", "flapping_port"])
def test_bad_leader_interrupts_at_most_once_more_in_a_minute(site, ensemble, fault, size):
    members = ensemble(size=size, highest_leads=True)
    leader, *others = members.by_role()
    writers, large = Writers(site, others), Client(others[0])
    assert large.create("/large") == OK

    with getattr(bad_machines, fault)(leader, others):
        large.send_set("/large", LARGE_NODE)
        waits = [writers.await_interruption(FAILOVER_SECONDS)]
        assert waits[0] is not None, "the fault has no effect"

        end = time.monotonic() + 60
        while (wait := writers.await_interruption(end - time.monotonic())) is not None:
            waits.append(wait)
        print("seconds without a write:", ", ".join(f"{wait:.1f}" for wait in waits))
    assert len(waits) <= 2
    writers.end(members)


@contextlib.contextmanager
def one_election(voters: list[Server]):
    """Checks that these voters write after a block's election, and that each has needed no second one."""

    def counts() -> list[int]:
        return [len(one.log_lines("INFO", "elected round=")) for one in voters]

    before = counts()
    yield
    until("a new leader is elected", lambda: counts() != before)
    serve(voters)
    write(voters[0], "after", count=1)
    assert [now - then for now, then in zip(counts(), before, strict=True)] == [1] * len(voters)


def test_slow_disks_need_one_election(ensemble):
    leader, *others = ensemble().by_role()
    with slow_syncs(others, 2.5), one_election(others):
        leader.kill()


def test_slow_links_need_one_election(ensemble):
    leader, *others = ensemble().by_role()
    hosts = [one.host for one in others]
    with proxy(links(hosts, hosts), 0.7), one_election(others):
        leader.kill()


def test_large_snapshot_needs_one_election(ensemble):
    members = ensemble(settings={"snapCount": 100})
    leader, follower, lagging = members.by_role()
    lagging.kill()
    with Client(leader) as writer:
        for number in range(1000):
            assert writer.create(f"/node-{number}", bytes(2000)) == OK
    kill(members)

    # The snapshot of 2 MB takes eight seconds.
    with limited_speed(lagging.host, 250_000), one_election([follower, lagging]):
        start([follower, lagging])
    assert "received a snapshot" in lagging.output()


def test_silent_zookeeper_winner_needs_one_election(ensemble):
    members = ensemble([QUORATE, ZOOKEEPER, QUORATE], highest_leads=True)
    follower, zookeeper, leader = members
    with one_election([follower]), frozen_winner(members.members) as await_winner:
        leader.kill()
        assert await_winner() is zookeeper
        # As if it were loading a large tree.
        time.sleep(6)
