"""Curator's defaults on servers with default settings. $ELECTIONS replaces the number of each kind."""

import os
import time

import pytest

from system.elections.candidates import Candidates
from system.kit.clock import until
from system.kit.ensemble import Ensemble, by_role, paused, serve
from system.kit.sidecar import restart_in_turn, start_sidecar

ELECTIONS = int(os.environ.get("ELECTIONS", "100"))
KINDS = ["handover", "stop", "kill", "silence"]
TOKEN = "a-token-for-the-handovers"


@pytest.fixture
def settings(site) -> dict:
    (site.directory / "token").write_text(TOKEN)
    return {"quorate.adminTokenFile": site.directory / "token"}


@pytest.mark.parametrize("kind", KINDS)
def test_election_suspends_no_latch(site, ensemble, settings, kind):
    members = ensemble(settings=settings)
    check_elections(members, Candidates(site, [*members, start_sidecar(members)]), kind, ELECTIONS)


def test_election_keeps_tls_and_sasl(site, ensemble, settings):
    # A sidecar cannot check SASL.
    members = ensemble(settings=settings, secured=True)
    candidates = Candidates(site, members.members)
    for kind in KINDS:
        check_elections(members, candidates, kind, 3)


def test_handover_suspends_every_latch_without_keep_connections(site, ensemble, settings):
    members = ensemble(settings=settings | {"quorate.keepConnections": "false"})
    candidates = Candidates(site, [*members, start_sidecar(members)])
    elect(members, "handover")
    suspended, _ = candidates.settle()
    assert suspended == set(candidates.servers)


def test_rolling_restart_is_invisible_behind_a_sidecar(site, ensemble):
    members = ensemble(has_client_addresses=True)
    candidates = Candidates(site, [start_sidecar(members)])
    for _ in range(10):
        restart_in_turn(members)
        assert candidates.settle() == (set(), set())


def test_curator_returns_to_its_restarted_sidecar(site, ensemble):
    # Curator reads these addresses from /zookeeper/config after each connect.
    sidecar = start_sidecar(ensemble(has_client_addresses=True))
    candidates = Candidates(site, [sidecar])
    for _ in range(3):
        assert sidecar.stop() == 0
        # A client that knows the members reaches one within two seconds.
        time.sleep(3)
        sidecar.start()
        serve([sidecar])
        candidates.settle()
        assert candidates.reports()[sidecar].peer == sidecar.endpoint


def check_elections(members: Ensemble, candidates: Candidates, kind: str, count: int) -> None:
    suspensions, errors, total = [], [], 0
    for number in range(count):
        began = time.strftime("%T")
        running = set(candidates.servers) - elect(members, kind, number)
        suspended, failed = candidates.settle()
        suspensions += [f"{began} {server}" for server in suspended & running]
        errors += [f"{began} {server}" for server in failed & running]
        total += len(running)

    print(f"{count} x {kind}: of {total}, {len(suspensions)} latches suspended, {len(errors)} writers failed")
    assert not suspensions
    # A sidecar that loses its member without a dismissal may have a write in doubt.
    assert not [one for one in errors if kind in ("handover", "stop") or not one.endswith(" sidecar")]


def elect(members: Ensemble, kind: str, number: int = 0) -> set:
    """Makes another member the leader. Returns the members that did not keep running."""
    leader, *others = members.by_role()
    if kind == "handover":
        status, reply = leader.http("/v1/transfer", "POST", headers={"Authorization": f"Bearer {TOKEN}"})
        assert status == 200, reply
    elif kind == "silence":
        with paused([leader]):
            by_role(others)
            # In turn, it wakes while a sidecar looks for a member, and after the longest pause.
            time.sleep(number % 2 * 2)
    else:
        if kind == "stop":
            assert leader.stop() == 0
        else:
            leader.kill()
        by_role(others)
        leader.start()

    until(f"{leader} follows", lambda: leader.mode() == "follower")
    return set() if kind == "handover" else {leader}
