"""The locks of Curator, kazoo and `quorate lock` work during a refusal, or again by themselves after it."""

import contextlib
import itertools
import os
import shutil
import time

import pytest

from system.kit.client import OK, THROTTLED, Client
from system.kit.clock import until
from system.kit.ensemble import Ensemble, Server, connect_string, full_disks
from system.kit.limits import MIB, volume
from system.kit.programs import QUORATE
from system.kit.writer import in_session
from system.refusals.causes import MemoryLimit
from system.refusals.clients import Library

CONNECTION_LOSS = -4
# Longer than Curator's retries, and than a full member waits before it sends its clients away.
REFUSAL_SECONDS = 8


class Applications:
    """A client of Curator and one of kazoo, which hold a lock each."""

    def __init__(self, server: Server, servers: str | None = None):
        self.curator, self.kazoo = (Library(server, name, servers) for name in ("curator", "kazoo"))
        self.locks = {self.curator: "/curator", self.kazoo: "/kazoo"}
        self.acquire("held")
        self._sessions = self._session_ids()

    def acquire(self, name: str) -> None:
        for client, root in self.locks.items():
            client.call("acquire", f"{root}/{name}")
            until(f"{root}/{name} is taken", lambda c=client, path=f"{root}/{name}": c.call("holds", path))

    def release(self, name: str) -> list[int]:
        return [client.call("release", f"{root}/{name}") for client, root in self.locks.items()]

    def lead(self) -> None:
        self.curator.call("join", "/latch")
        until("the latch leads", lambda: self.curator.call("leads", "/latch"))

    def suspensions(self) -> list[int]:
        return [client.call("suspensions") for client in self.locks]

    def check_sessions(self) -> None:
        assert self._session_ids() == self._sessions

    def _session_ids(self) -> list[int]:
        return [client.call("session") for client in self.locks]


def test_locks_ignore_one_nearly_full_follower(site):
    ensemble = start_on_volumes(site)
    follower = ensemble.by_role()[1]
    applications = Applications(follower)

    with nearly_full([follower]):
        until("it notices", lambda: "a quorum has space" in follower.readiness())
        assert [client.call("set", "/", 5000) for client in applications.locks] == [OK, OK]
        assert applications.release("held") == [OK, OK]
        applications.acquire("new")
        applications.lead()
    assert applications.suspensions() == [0, 0]


def test_full_follower_sends_its_clients_away(site):
    ensemble = Ensemble(site)
    ensemble.start()
    leader, follower, _ = ensemble.by_role()
    client = Client(follower)
    assert client.create("/lock", is_ephemeral=True) == OK

    with full_disks([follower]):
        until("it is not ready", lambda: follower.http("/readyz")[0] == 503)
        assert follower.readiness().startswith("disk full")
        with pytest.raises(ConnectionError):
            client.get("/lock")
        assert Client(leader, resume=client).delete("/lock") == OK

        applications = Applications(leader, connect_string(ensemble))
        assert applications.release("held") == [OK, OK]
    until("it is ready", lambda: follower.http("/readyz")[0] == 200)
    assert Client(follower, resume=client).get("/lock") is None


@pytest.mark.parametrize("cause", ["disk", "memory"])
def test_locks_work_within_their_reserve(site, cause):
    ensemble = start_on_volumes(site) if cause == "disk" else Ensemble(site, size=2, observers=[2])
    limit = start_with_memory_limit(ensemble) if cause == "memory" else None
    learner = ensemble.by_role()[1]
    applications = Applications(learner)

    with limit.refusing(applications.kazoo) if limit else nearly_full(ensemble):
        until("writes are refused", lambda: applications.kazoo.call("set", "/kazoo", 5000) == THROTTLED)
        assert applications.release("held") == [OK, OK]
        applications.acquire("with/new/parents")
        applications.lead()
        site.run([QUORATE, "lock", "--server", learner.endpoint, "/quorate/deploy", "--", "true"])
    assert applications.suspensions() == [0, 0]


def test_locks_work_again_after_all_disks_were_full(site):
    ensemble = Ensemble(site)
    ensemble.start()
    leader, follower, _ = ensemble.by_role()
    applications = Applications(follower)
    curator, kazoo = applications.locks
    reader = Client(follower)

    with full_disks(ensemble):
        for member in ensemble:
            until("writes are refused", lambda one=member: "new sessions are refused" in one.readiness())
        zxid, started = follower.zxid(), time.monotonic()
        assert curator.call("release", "/curator/held") == CONNECTION_LOSS
        curator.call("join", "/latch")
        kazoo.call("acquire", "/kazoo/new")
        time.sleep(REFUSAL_SECONDS)

        assert reader.get("/kazoo") is not None
        assert follower.zxid() == zxid, "retries use up the reserve"
        assert max(applications.suspensions()) <= 2 * (time.monotonic() - started) + 1

    until("the latch leads", lambda: curator.call("leads", "/latch"))
    until("kazoo has its lock", lambda: kazoo.call("holds", "/kazoo/new"))
    # A leader that is the last to find space hands over, which can close the connection of `reader`.
    in_session(follower, lambda client: not client.children("/curator/held"))
    in_session(leader, lambda client: len(client.children("/latch")) == 1)
    applications.check_sessions()


def test_locks_work_again_after_their_memory_was_used_up(site):
    ensemble = Ensemble(site, size=2, observers=[2])
    limit = start_with_memory_limit(ensemble)
    leader, observer = ensemble.members
    applications = Applications(observer)
    curator, kazoo = applications.locks

    with limit.refusing(kazoo):
        leak = Client(leader)
        errors = (leak.create(f"/filler/leak-{number}", bytes(4000), True) for number in itertools.count())
        with pytest.raises(ConnectionError):
            any(errors)
        curator.call("join", "/latch")
        kazoo.call("acquire", "/kazoo/new")
        until("both are refused", lambda: min(applications.suspensions()) > 0)
        time.sleep(REFUSAL_SECONDS)
        assert not curator.call("leads", "/latch")
        Client(leader, resume=leak).close()
        until("the latch leads", lambda: curator.call("leads", "/latch"))
        until("kazoo has its lock", lambda: kazoo.call("holds", "/kazoo/new"))
    applications.check_sessions()


def start_on_volumes(site) -> Ensemble:
    ensemble = Ensemble(site)
    for member in ensemble:
        site.enter_context(volume(member.data_dir, 128))
        member.wipe()
    ensemble.start()
    return ensemble


def start_with_memory_limit(ensemble: Ensemble) -> MemoryLimit:
    for member in ensemble:
        member.settings["standaloneEnabled"] = "false"
    limit = MemoryLimit(ensemble.members[0])
    ensemble.start()
    return limit


@contextlib.contextmanager
def nearly_full(servers):
    """Leaves half of the reserve, which is an eighth of the volume."""
    fillers = [server.data_dir / "filler" for server in servers]
    for filler in fillers:
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(filler.parent).free - 8 * MIB)
    yield
    for filler in fillers:
        filler.unlink()
