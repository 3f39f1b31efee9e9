"""Servers whose memory limit changes while they run, as when a pod is resized in place."""

import itertools
import time

import pytest

from system.kit.client import OK, Client
from system.kit.clock import until
from system.kit.ensemble import by_role, connect_string
from system.kit.limits import MIB
from system.soak.pods import Pod
from system.soak.test_leaks import EVICTED, connect, start_members, wait_for_log, watch

THROTTLED = -127
NODE_BYTES = 200_000
# The size of the tree that a limit allows.
TREE_MIB = {128: 33, 512: 177}


def resize(members: list[Pod], mib: int) -> None:
    for member in members:
        member.resize(mib)
    for member in members:
        until(
            f"{member} follows", lambda it=member: it.metric("memory_tree_limit_bytes") == TREE_MIB[mib] * MIB
        )


@pytest.mark.ci
def test_leader_refuses_growth_at_the_current_limit_of_its_followers(site):
    members = start_members(site, 3, 512, {"quorate.refuseGrowth": "true"})
    leader, *followers = by_role(members)
    client, numbers = connect(leader), itertools.count()

    def create(size: int) -> int:
        return client.create(f"/{next(numbers)}", bytes(size))

    while leader.metric("memory_tree_bytes") < TREE_MIB[128] * MIB:
        assert create(MIB) == OK

    resize(followers, 128)
    until("the leader refuses growth", lambda: create(1) == THROTTLED, 15)
    resize(followers, 512)
    until("the leader accepts growth", lambda: create(1) == OK, 15)
    assert [member.mode() for member in (leader, *followers)] == ["leader", "follower", "follower"]


def test_leak_of_watches_is_judged_by_the_current_limit(site):
    (server,) = start_members(site, limit_mib=512)
    resize([server], 128)
    count = 128 * MIB // 1000
    assert watch(connect(server), count, 1000) < count
    server.check_running()

    resize([server], 512)
    assert watch(connect(server), count, 1000) >= count
    assert server.metric(EVICTED) == 1


def test_guest_drops_its_copy_at_a_lower_limit_and_loads_it_at_a_higher_one(site):
    members = start_members(site, 3, None)
    guest = Pod(site, "guest", 0, 512, 512)
    (guest.data_dir / "myid").unlink()
    guest.arguments = ["sidecar", "--ensemble", connect_string(members), "--data", guest.data_dir]
    guest.arguments += ["--listen", guest.endpoint]
    guest.start()
    until("the guest is in sync", lambda: guest.mode() == "observer")

    guest.resize(128)
    wait_for_log(guest, "memory limit changed")
    with Client(members[0]) as client:
        for number in range(128 * MIB // NODE_BYTES):
            assert client.create(f"/{number}", bytes(NODE_BYTES)) == OK
            # The guest must notice its shortage before the kernel does.
            time.sleep(0.02)
    wait_for_log(guest, "only proxying clients")
    guest.check_running()

    guest.resize(512)
    until("the guest is in sync again", lambda: guest.mode() == "observer")
