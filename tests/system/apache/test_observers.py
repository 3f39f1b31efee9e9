"""Observers that connect to followers of either product. A mix has three voters, and then two observers."""

import contextlib
import itertools
import re

import pytest

from system.apache.clients import Kazoo, repeating, retry
from system.apache.servers import Q, Z, mix, on_one_host
from system.kit.clock import until
from system.kit.ensemble import connect_string, serve


class Observer:
    """An observer with two clients: one has an ephemeral node, and the other one only reads."""

    def __init__(self, site, server):
        self.server, self.last = server, -1
        self.client, self.reader = (site.enter_context(Kazoo(server.endpoint)) for _ in range(2))
        self.ephemeral = self.client.create(f"/{server}", ephemeral=True)
        self.client.sync_between_writes(self.ephemeral)

    def check_monotonic_read(self) -> None:
        previous, self.last = self.last, int(retry(self.reader.get, "/n")[0])
        assert self.last >= previous, f"{self.server} shows older data than before"

    def read_after_sync(self) -> bytes:
        self.client.sync("/n")
        return self.client.get("/n")[0]

    def master_id(self) -> int:
        def search():
            with contextlib.suppress(OSError):
                return re.search(r"zk_observer_master_id\s+(\d+)", self.server.word("mntr"))

        return int(until(f"{self.server} observes", search, 60)[1])


@pytest.mark.parametrize("members", [mix(Z, Q, Z, Q, Z, ci=True), mix(Q, Z, Q, Z, Q)])
def test_no_stale_read_or_lost_session_when_master_and_leader_are_killed(site, members):
    settings = {"syncLimit": 10, "observerMasterPort": 2191}
    servers = on_one_host(site, members, range(1, 6), settings, observers=(4, 5))
    servers.start()
    writer = site.enter_context(Kazoo(connect_string(servers.members[:3])))
    writer.create("/n", b"0")
    observers, numbers = [Observer(site, server) for server in servers.members[3:]], itertools.count(1)

    def write():
        for _ in range(20):
            data = b"%d" % next(numbers)
            retry(writer.set, "/n", data)
            for observer in observers:
                assert retry(observer.read_after_sync) == data, observer.server
                retry(observer.client.set, observer.ephemeral, data)

    with repeating(observers[0].check_monotonic_read), repeating(observers[1].check_monotonic_read):
        for role in "master", "leader":
            write()
            masters, leader = [observer.master_id() for observer in observers], servers.leader()
            assert leader.id not in masters
            victim = leader if role == "leader" else servers[masters[0]]
            victim.kill()
            write()
            print(f"masters {masters}; without {victim}:", [observer.master_id() for observer in observers])
            victim.start()
            serve([victim])
        write()

    writer.sync("/")
    for observer in observers:
        assert writer.exists(observer.ephemeral)
        observer.client.check_session(observer.ephemeral)
