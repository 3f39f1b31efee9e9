"""Lost quorums and outdated members: the recovery and the reports in docs/internals/replication.md."""

import json
import time

import pytest

from system.disks.steps import (
    WATCH_SECONDS,
    absent_observer,
    assert_waiting_for_recovery,
    configure,
    connect,
    converge,
    grow_from_one_server,
    leader,
    recover,
    recover_ensemble,
    spawn,
    start,
    stored_paths,
    until,
    write,
)
from system.kit.client import Client
from system.kit.clock import within
from system.kit.ensemble import kill, paused, serve
from system.kit.writer import assert_served, in_session

pytestmark = pytest.mark.ci


def epoch(zxid):
    return zxid >> 32


def leave_first_member_behind(servers):
    """Starts the servers, and holds elections without the first one. Returns the paths that all have."""
    start(servers)
    paths = write(servers[0], "early")
    converge(servers)
    servers[0].kill()
    for _ in range(2):
        kill(servers[1:3])
        start(servers[1:3])
    return paths


def replace_disks(servers):
    kill(servers)
    for server in servers:
        server.wipe()


def test_recovery_begins_above_the_epochs_of_lost_disks(site):
    servers = _, *lost = configure(site, reconfigEnabled="false")
    paths = leave_first_member_behind(servers)
    client = connect(lost[0])
    assert client.create("/seen") == 0
    replace_disks(lost)

    start(servers)
    first = leader(servers)
    assert epoch(first.zxid()) > epoch(client.zxid), (
        f"the ensemble continues at {first.zxid():#x}, after {client.zxid:#x}"
    )
    assert until("the client gets a reply", lambda: Client(first, resume=client)).timeout_ms == 0, (
        "the lost session has not expired"
    )
    assert_served(servers, paths)


def test_recovery_waits_if_an_observer_has_later_txns(site):
    servers = behind, second, third, observer = configure(site, observers=[4])
    paths = leave_first_member_behind(servers)
    paths += write(observer, "late")
    kill([second, third, observer])
    second.wipe()
    third.wipe()

    spawn([observer, behind, second, third])
    assert_waiting_for_recovery(servers[:3], paths)
    recover_ensemble(servers)
    assert_served(servers, paths)


def test_reconfig_takes_effect_after_a_recovery(site):
    servers = _, *lost = configure(site)
    leave_first_member_behind(servers)

    # The version of this membership survives beside zoo.cfg, which is not on the disk.
    absent = absent_observer(site)
    in_session(lost[0], lambda client: client.reconfig(joining=absent) == 0)
    until("both have stored it", lambda: all("server.9" in membership(server) for server in lost))
    converge(lost)
    replace_disks(lost)

    start(servers)
    first = leader(servers)
    assert "server.9" in membership(first), "the recovery has gone back to an older membership"
    in_session(first, lambda client: client.reconfig(leaving="9") == 0)
    until("the leader has the new membership", lambda: "server.9" not in membership(first), 20)


def membership(server):
    return json.loads(server.http("/v1/member")[1])["config"]["content"]


def test_lost_static_members_do_not_elect_beside_the_recovered_one(site):
    servers = kept, *lost = configure(site, reconfigEnabled="false")
    start(servers)
    paths = write(kept, "early")
    # The other two are a quorum, so the replies do not wait for this disk.
    until("the kept disk has the writes", lambda: len(stored_paths([kept], paths)) == len(paths))
    kill(servers)
    kept.settings["reconfigEnabled"] = "true"
    recover([kept])
    start([kept])
    paths += write(kept, "late")

    # The manual asks to start them one at a time.
    for server in lost:
        server.start()
        until(f"{server} has started", server.readiness)
        assert not within(WATCH_SECONDS + 2, lambda: any(member.mode() == "leader" for member in lost)), (
            "there are two leaders"
        )
    assert_served([kept, *(server for server in lost if server.mode())], paths)


def test_disk_lost_during_a_reconfig_is_refilled(site):
    servers = voter, joining = configure(site, ids=[1], observers=[2])
    voter.settings["db.autocreate"] = "true"
    start(servers)
    paths = write(joining, "node")

    client = connect(voter)
    with paused([joining]):
        client.send_reconfig(joining=joining.line("participant"))
        until("the voter has stored the proposal", lambda: any(voter.directory.glob("*.dynamic.next")))
        replace_disks([joining])
    until("the voter has no quorum", lambda: not voter.mode())

    joining.start()
    serve(servers)
    assert_served(servers, paths + write(voter, "later"))


def test_new_disk_with_an_outdated_configuration_joins_the_grown_ensemble(site):
    servers = first, *others = grow_from_one_server(site)
    paths = write(first, "node")
    converge(servers)
    replace_disks([first])
    leader(others)
    serve(others)

    # The last notifications of that election must not reach the new disk.
    time.sleep(WATCH_SECONDS)
    first.start()
    until("the first server follows", lambda: first.mode() == "follower")
    assert_served(servers, paths)
