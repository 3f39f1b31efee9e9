"""Members that return after the last release ran them standalone, as in docs/operate/failures.md."""

import copy

import pytest

from system.disks.steps import SETTINGS, all_files, converge, damage_txn, leader, quorate, start, write
from system.disks.test_damage import assert_disk_has_no_vote
from system.kit.programs import last_release
from system.kit.writer import assert_served
from system.soak.client import CREATE, Client, Model, Request

# Far more txns than a leader keeps for its learners, so these get a snapshot.
STANDALONE_WRITES = 2000


def run_standalone(member, prefix: str = "alone", **settings) -> list[str]:
    """Serves the disk of a stopped member without its `server.N` lines. Returns the paths of new nodes."""
    server = copy.copy(member)
    server.program = last_release()
    server.config = member.directory / "standalone.cfg"
    server.settings = {key: value for key, value in member.settings.items() if not key.startswith("server.")}
    server.settings |= {"standaloneEnabled": "true", "reconfigEnabled": "false", "clientPort": member.port}
    server.settings |= settings
    start([server])

    paths = [f"/{prefix}-{number}" for number in range(STANDALONE_WRITES)]
    with Client(server, Model()) as client:
        client.run(Request(CREATE, path) for path in paths)
    assert server.stop() == 0
    return paths


def test_disk_with_cut_log_has_no_vote_after_it_ran_standalone(site):
    def cut_log_and_serve(victim):
        status, output = quorate("log", "cut", "--at-damage", "--in-place", damage_txn(victim, "/late-005"))
        assert status == 0, output
        for prefix in "first", "second":
            run_standalone(victim, prefix, snapCount=500, **{"autopurge.purgeInterval": 1})

    assert_disk_has_no_vote(site, cut_log_and_serve)


def overrule(ensemble, story: str, missed_writes: int):
    """Lets a member's standalone data win one election, and then starts the last member.

    Returns the two other members, and the paths that they wrote while the winner was away.
    """
    settings = SETTINGS | {"reconfigEnabled": "false"}
    first, second, late = servers = list(ensemble(highest_leads=True, has_log_disk=True, settings=settings))
    # Of two members with the same txns, the one with the higher id leads.
    winner, voter = (first, second) if story == "other_leader" else (second, first)
    paths = write(late, "shared")
    converge(servers)

    # The leader stops last, so that the epoch stays the same.
    winner.stop()
    overruled = write(late, "overruled", missed_writes) if missed_writes else []
    converge([voter, late])
    voter.stop()
    late.stop()

    paths += run_standalone(winner)
    start([winner, voter])
    assert leader([winner, voter]) is winner
    if story != "same_leader":
        paths += write(voter, "merged")
        converge([winner, voter])
        voter.stop()
        winner.stop()
        start([winner, voter])
        assert leader([winner, voter]) is second

    start([late])
    assert_served(servers, paths)
    return [voter, late], overruled


def replaced_content(server) -> bytes:
    return b"".join(file.read_bytes() for file in all_files(server) if file.name.startswith("replaced-"))


@pytest.mark.parametrize(
    "story", ["same_leader", "restarted_leader", pytest.param("other_leader", marks=pytest.mark.ci)]
)
def test_overruled_members_log_an_error_and_set_their_files_aside(ensemble, story):
    members, paths = overrule(ensemble, story, missed_writes=20)
    for member in members:
        assert member.log_lines("ERROR", "may lack txns"), f"{member} has dropped writes without an error"
        content = replaced_content(member)
        assert all(path.encode() in content for path in paths), f"{member} has not set its writes aside"


@pytest.mark.parametrize("story", ["same_leader", "other_leader"])
def test_members_that_lose_no_txn_to_a_standalone_disk_log_no_error(ensemble, story):
    members, _ = overrule(ensemble, story, missed_writes=0)
    for member in members:
        assert not member.log_lines("ERROR")
