"""What members say about their peers and their leader, and that they raise no false alarm."""

import json
import socket
import struct
import time

import pytest

from system.kit import client
from system.kit.clock import until
from system.kit.ensemble import Ensemble, Server, closed_port, hung_disks, paused, serve, start
from system.kit.programs import Product, last_release
from system.kit.writer import Writer, in_session


def conditions(server: Server) -> list[dict]:
    return json.loads(server.http("/v1/member")[1])["conditions"]


def raised(server: Server) -> set[tuple[str, int | None]]:
    """Returns the code and the peer of each condition above a note."""
    return {(one["code"], one["peer"]) for one in conditions(server) if one["level"] != "Note"}


def alarms(servers) -> list[str]:
    lines = [line for one in servers for level in ("WARN", "ERROR") for line in one.log_lines(level)]
    return [line for line in lines if "has no effect" not in line]


def has_failed_handshakes(server: Server) -> bool:
    return any(one["code"] == "HandshakesFail" for one in conditions(server))


@pytest.mark.parametrize("refuses", [False, True], ids=["drops", "refuses"])
@pytest.mark.parametrize("target", ["current", "last_release"])
def test_closed_quorum_port_is_reported_under_another_leader_until_it_opens(site, refuses, target):
    members = Ensemble(site, secured=True)
    if target == "last_release":
        members[3].program = last_release()
    members.start(highest_leads=True)
    closed, *others = members.by_role()
    expected = {("QuorumPortClosed", closed.id)}
    with closed_port(closed, others, refuses=refuses):
        until("the others report it", lambda: all(raised(one) == expected for one in others))
        serve(members)
        time.sleep(5)
        assert [raised(one) for one in others] == [expected] * 2
        assert f"port {closed.quorum_port} of server {closed.id}" in conditions(others[0])[0]["remedy"]
        before = alarms([closed])

    until("it clears", lambda: not any(raised(one) for one in others), 10)
    time.sleep(1)
    assert [
        line for line in alarms([closed]) if line not in before and "dropping a learner" not in line
    ] == []


def test_closed_quorum_port_of_a_needed_leader_is_an_outage(ensemble):
    leader, follower, spare = ensemble(highest_leads=True).by_role()
    spare.kill()
    with closed_port(leader, [follower], refuses=True):
        expected = {("PeerUnreachable", spare.id), ("QuorumPortClosed", leader.id), ("NoQuorum", None)}
        until("the follower reports it", lambda: raised(follower) == expected)
        until("the winner reports it", lambda: ("NoLeader", None) in raised(leader))
        until("the winner names its port", lambda: leader.log_lines("ERROR", "quorum port"))


def test_zookeeper_that_no_longer_leads_has_no_closed_quorum_port(ensemble):
    members = ensemble([Product.QUORATE] * 2 + [Product.ZOOKEEPER], highest_leads=True)
    closed, *others = members.by_role()
    with closed_port(closed, others, refuses=True):
        until("another member leads", lambda: any(one.mode() == "leader" for one in others))
    serve(members)
    time.sleep(6)
    assert [raised(one) for one in others] == [set(), set()]


def test_follower_names_the_setting_that_keeps_it_out(site):
    members = Ensemble(site, properties={"jute.maxbuffer": 8 << 20})
    small = members[1]
    del small.properties["jute.maxbuffer"]
    members.start(highest_leads=True)
    in_session(members.leader(), lambda it: it.create("/large", bytes(3_000_000)) == client.OK)

    until("it cannot follow", lambda: raised(small) == {("CannotFollow", None)})
    for _ in range(20):
        first = conditions(small)[0]
        assert "jute.maxbuffer allows" in first["cause"]
        assert "raise jute.maxbuffer" in first["remedy"]
        time.sleep(0.2)

    small.properties["jute.maxbuffer"] = 8 << 20
    small.restart()
    serve([small])
    assert raised(small) == set()


def test_absent_peers_cause_no_other_warning(ensemble):
    members = ensemble(secured=True)

    def away(server: Server) -> None:
        others = [one for one in members if one is not server]
        until("it is missed", lambda: any(raised(one) == {("PeerUnreachable", server.id)} for one in others))

    for role in 0, 1:
        for end in Server.kill, Server.stop:
            server = members.by_role()[role]
            end(server)
            away(server)
            server.start()
            serve(members)

        server = members.by_role()[role]
        with paused([server]):
            away(server)
        serve(members)

    time.sleep(5)
    assert [raised(one) for one in members] == [set()] * 3
    assert [line for line in alarms(members) if "code=PeerUnreachable" not in line] == []


def test_member_probes_the_tls_port_of_a_peer_without_a_trace(site):
    *others, alone = members = Ensemble(site, secured=True)
    alone.settings |= {
        key: line.replace(":3888", ":3889") for key, line in (one.line().split("=") for one in members)
    }
    start(members)
    until("it finds the others running", lambda: "client port of server 1, server 2" in alone.readiness())
    time.sleep(3)
    assert not any(map(has_failed_handshakes, others))


def test_port_checks_are_neither_logged_nor_counted(ensemble):
    members = ensemble(secured=True)
    for server in members:
        for port in server.tls_port, server.quorum_port, server.election_port:
            for is_reset in 0, 1:
                with socket.create_connection((server.address, port)) as check:
                    check.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_reset, 0))
    time.sleep(3)
    assert not any(map(has_failed_handshakes, members))
    assert not any("rejected" in one.output() or "closing connection" in one.output() for one in members)

    # A stranger that sends something else is only a note.
    with socket.create_connection((members[1].address, members[1].tls_port)) as stranger:
        stranger.sendall(b"GET / HTTP/1.0\r\n\r\n")
        until("it is counted", lambda: has_failed_handshakes(members[1]))
    assert members[1].log_lines("INFO", "does not speak TLS")
    assert alarms(members) == []


def test_leader_whose_disk_hangs_blames_no_peer(site, ensemble):
    hung, *others = ensemble().by_role()
    writer = Writer(site, others)
    with hung_disks([hung]):
        # The link to the next leader is silent for initLimit.
        for _ in range(50):
            assert "unreachable" not in hung.readiness()
            time.sleep(1)
    writer.end()
    assert not [line for line in alarms([hung]) if "peer=" in line or "server=" in line]
