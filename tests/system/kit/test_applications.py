"""The checks of Curator's recipes notice the faults that they look for."""

import time

import pytest

from system.kit.client import ALL_PERMISSIONS, OK, OPEN_ACL, Client
from system.kit.clock import until
from system.kit.java_clients import RECIPES, Clients

READ_PERMISSION = 1


@pytest.fixture
def server(ensemble):
    return ensemble(size=1).leader()


@pytest.fixture
def clients(server):
    clients = Clients(server.site)
    clients.open("idle", [server], 30)
    for _ in range(2):
        clients.open_application([server])
    assert not clients.stuck_recipes(60)
    return clients


def test_orphaned_locks_and_a_missed_entry_are_stuck(server, clients):
    with Client(server) as client:
        assert client.create("/mutex/lock-0000000000") == OK
        assert client.create("/latch/latch-0000000000") == OK
        # The caches cannot read the new entry, and a change of its ACL fires no watch.
        unreadable = [(ALL_PERMISSIONS - READ_PERMISSION, "world", "anyone")]
        assert client.create("/entries/missed", acls=unreadable) == OK
        time.sleep(3)
        assert client.set_acl("/entries/missed", OPEN_ACL) == OK

    clients.forget_turns()
    assert clients.stuck_recipes(3) == set(RECIPES)
    assert clients.second_holders() == 0


@pytest.mark.parametrize("path", ["/mutex", "/latch"])
def test_deleted_lock_has_a_second_holder(server, clients, path):
    with Client(server) as client:

        def delete_holder() -> int:
            if len(queue := client.children(path)) == 2:
                client.delete(f"{path}/{min(queue, key=lambda name: name[-10:])}")
            return clients.second_holders()

        until("a second holder is noticed", delete_holder)
