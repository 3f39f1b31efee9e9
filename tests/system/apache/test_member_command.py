"""`quorate member` on ensembles of both products, with default settings."""

import json

import pytest

from system.apache.servers import Q, Z, quorate
from system.kit.ensemble import OPEN, serve

SUPER_DIGEST = "DigestAuthenticationProvider.superDigest"
SETTINGS = {"reconfigEnabled": "true", "standaloneEnabled": "false", SUPER_DIGEST: OPEN[SUPER_DIGEST]}


@pytest.mark.parametrize("product", [Q, pytest.param(Z, marks=pytest.mark.ci)])
def test_members_are_removed_added_and_promoted(ensemble, tmp_path, product):
    servers = ensemble(product, settings=SETTINGS, has_client_addresses=True)
    leader, follower, moved = sorted(servers, key=lambda server: server.mode() != "leader")
    (tmp_path / "auth").write_text("digest super:test\n")

    def member(line, expected, status=0, login=("--auth-file", tmp_path / "auth")):
        done = quorate("member", *line.split(), "--server", f"{leader.endpoint},{follower.endpoint}", *login)
        assert (done.returncode, expected in done.stdout + done.stderr) == (status, True), done
        return done.stdout

    member("list", "3 voters, tolerating 1 failure", login=())
    moved.stop()
    member(f"remove {follower.id}", f"no quorum of 2; server {moved.id}", status=1)
    member(f"remove {moved.id}", "needs the user super", status=1, login=())
    for expected in "removed server", "is not a member":
        member(f"remove {moved.id}", expected)

    for expected in f"{moved.address}:{moved.quorum_port}", "a member already":
        member(f"add {moved.id} {moved.address}", expected)
    member(f"promote {moved.id} --timeout 1s", "not in sync", status=1)
    moved.start()
    for expected in "3 voters, tolerating 1 failure", "a voter already":
        member(f"promote {moved.id}", expected)

    serve(servers)
    member(f"remove {leader.id}", "2 voters, tolerating no failure")
    assert bool(leader.log_lines("INFO", "transferring leadership")) == (product is Q)
    listed = json.loads(member("list --json", "toleratedFailures"))
    assert {one["id"] for one in listed["members"]} == {follower.id, moved.id}
