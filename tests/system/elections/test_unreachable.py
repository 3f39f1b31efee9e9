"""Leaders that cannot be reached, or only slowly, and followers that cannot follow, with default limits."""

import signal
import time

import pytest

from system.kit import client
from system.kit.clock import until
from system.kit.ensemble import Ensemble, Server, closed_port, cut_off, kill, serve, start
from system.kit.network import links, proxy, tcp_segment
from system.kit.programs import Product
from system.kit.writer import Writer, assert_served, in_session, write

FAILOVER_SECONDS = 15
QUORATE, ZOOKEEPER = Product.QUORATE, Product.ZOOKEEPER
SYN = 0x02


def is_syn(packet: bytes) -> bool:
    return tcp_segment(packet)[0] == SYN


def is_client_hello(packet: bytes) -> bool:
    return tcp_segment(packet)[1].startswith(b"\x16\x03\x01")


def await_leader(servers: list[Server], seconds: float) -> float:
    """Waits until one of the servers leads, and all serve. Returns how long that took."""
    began = time.monotonic()

    def serve_alone():
        modes = [one.mode() for one in servers]
        return "leader" in modes and all(modes)

    until(f"{servers} serve", serve_alone, seconds)
    return time.monotonic() - began


def election_count(server: Server) -> int:
    return len(server.log_lines("INFO", "elected"))


@pytest.mark.parametrize(
    ("products", "refuses"),
    [
        pytest.param([QUORATE] * 3, False, marks=pytest.mark.ci, id="drops"),
        pytest.param([QUORATE] * 3, True, id="refuses"),
        pytest.param([QUORATE] * 5, False, id="five"),
        pytest.param([QUORATE, QUORATE, ZOOKEEPER], False, id="zookeeper_leads-drops"),
        pytest.param([QUORATE, QUORATE, ZOOKEEPER], True, id="zookeeper_leads-refuses"),
    ],
)
def test_others_replace_a_leader_with_a_closed_quorum_port(site, ensemble, products, refuses):
    members = ensemble(products, highest_leads=True, secured=ZOOKEEPER not in products)
    leader, *others = members.by_role()
    writer = Writer(site, others)
    with closed_port(leader, others, refuses=refuses):
        print(f"{await_leader(others, FAILOVER_SECONDS):.1f} s without a leader")
        writer.end()
        serve([leader])


def test_others_ignore_a_zookeeper_that_they_cannot_join(site):
    *others, candidate = Ensemble(site, [QUORATE, QUORATE, ZOOKEEPER])
    with closed_port(candidate, others):
        candidate.start()
        until("ZooKeeper looks for a leader", lambda: "LOOKING" in candidate.output())
        start(others)
        await_leader(others, FAILOVER_SECONDS)
    assert any(one.log_lines("INFO", "the leader has failed") for one in others)


def test_leader_steps_aside_for_zookeepers_that_keep_voting_for_it(site):
    members = Ensemble(site, [ZOOKEEPER, ZOOKEEPER, QUORATE])
    members.start(highest_leads=True)
    leader, *others = members.by_role()
    writer = Writer(site, others)
    with closed_port(leader, others, refuses=True):
        print(f"{await_leader(others, 60):.1f} s without a leader")
        writer.end()


def test_abandoned_connection_is_not_reported_later(ensemble):
    leader, *others = ensemble().by_role()
    with closed_port(leader, others):
        await_leader(others, FAILOVER_SECONDS)
        # The attempt to connect lasts for initLimit.
        time.sleep(22)
    assert all(one.readiness().startswith("ok") and "unreachable" not in one.readiness() for one in others)


def test_unreachable_member_leads_again_when_its_vote_is_needed(ensemble):
    leader, follower, spare = ensemble(highest_leads=True).by_role()
    paths = write(leader, "before")
    spare.kill()
    with closed_port(leader, [follower], refuses=True):
        time.sleep(30)
        assert not follower.is_serving()
    await_leader([leader, follower], 3)
    assert_served([leader, follower], paths)


@pytest.mark.parametrize(
    ("is_delayed", "seconds", "limit_seconds"),
    [(is_syn, 3, 15), (is_syn, 8, 30), (is_syn, 15, 60), (is_client_hello, 3, 5), (is_client_hello, 8, 10)],
)
def test_slow_followers_get_a_leader(ensemble, is_delayed, seconds, limit_seconds):
    members = ensemble(secured=True)
    leader, *others = members.by_role()
    hosts, before = [one.host for one in members], election_count(others[0])
    with proxy(links(hosts, hosts), seconds, port=leader.quorum_port, is_delayed=is_delayed):
        leader.kill()
        time.sleep(1)
        print(f"{1 + await_leader(others, limit_seconds):.1f} s without a leader")
        assert is_delayed is is_syn or election_count(others[0]) == before + 1


@pytest.mark.parametrize("dead_seconds", [pytest.param(0.1, marks=pytest.mark.ci), 5])
def test_stopping_leader_passes_over_a_dead_voter(ensemble, dead_seconds):
    leader, *others, dead = ensemble(size=5).by_role()
    idle = [client.Client(one) for one in others]
    time.sleep(0.5)
    with cut_off([dead], [leader, *others]):
        dead.kill()
        time.sleep(dead_seconds)
        assert leader.stop() == 0
        print(f"{await_leader(others, 5):.1f} s without a leader")
    assert [one.sync() for one in idle] == [client.OK] * 3


def test_leader_and_successor_stop_together(ensemble):
    members = ensemble(size=5)
    for _ in range(10):
        leader, *others, successor = members.by_role()
        idle = [client.Client(one) for one in others]
        for one in leader, successor:
            one.process.send_signal(signal.SIGTERM)
        await_leader(others, 2)
        assert [one.sync() for one in idle] == [client.OK] * 3

        kill([leader, successor])
        start([leader, successor])
        serve(members)


def test_follower_pauses_between_failed_synchronizations(site):
    members = Ensemble(site, properties={"jute.maxbuffer": 8 << 20})
    small = members[1]
    del small.properties["jute.maxbuffer"]
    members.start(highest_leads=True)
    in_session(members.leader(), lambda it: it.create("/large", bytes(3_000_000)) == client.OK)

    until("the follower leaves", lambda: not small.is_serving())
    time.sleep(3)
    before = election_count(small)
    time.sleep(5)
    assert 3 <= election_count(small) - before <= 6
