"""The dropped zxids end no session after a server that knows none has led, or has run on the same disk."""

import pytest

from system.disks.steps import configure, start, until
from system.kit.client import OK, Client
from system.kit.ensemble import by_role, serve
from system.kit.programs import QUORATE, Product, last_release


def resume(server, client: Client) -> Client:
    resumed = until(f"{server} replies to {client.zxid:#x}", lambda: Client(server, 60_000, resume=client))
    assert resumed.timeout_ms, f"{server} has ended the session of a client that has seen {client.zxid:#x}"
    return resumed


def switch(server, other: str | None) -> None:
    """Lets the next start run that other program, or this release."""
    server.product = Product.ZOOKEEPER if other == "zookeeper" else Product.QUORATE
    server.program = last_release() if other == "last_release" else QUORATE


def has_ranges(server) -> bool:
    return "\ndropped " in (server.data_dir / "version-2/quorate-state").read_text()


@pytest.mark.parametrize("other", ["last_release", "zookeeper"])
def test_every_zxid_that_was_shown_stays_valid(site, other):
    servers = configure(site)
    start(servers)
    owner = Client(servers[0], 60_000)
    assert owner.create("/lock", is_ephemeral=True) == OK

    # The session as each reply has left it, and the programs that have shown the start of an epoch.
    views, idle_leaders = {}, set()

    def restart(server, program: str | None) -> None:
        server.kill()
        programs[server] = program
        switch(server, program)
        server.start()
        serve(servers)

        # The first resume of an epoch causes no txn.
        leader = by_role(servers)[0]
        view = resume(leader, owner)
        assert "lock" in view.children("/")
        views[view.zxid] = view
        if view.zxid & 0xFFFFFFFF == 0:
            idle_leaders.add(programs[leader])

    def check_views() -> None:
        for server in servers:
            writer = resume(server, owner)
            assert writer.set("/lock", b"") == OK
            views[writer.zxid] = writer
            for view in views.values():
                resume(server, view).disconnect()

    # Every member changes to the other program and back. Each mix has two more elections without a write.
    programs = dict.fromkeys(servers)
    for program in (other, None):
        for server in reversed(servers):
            restart(server, program)
            for _ in range(2):
                leader = by_role(servers)[0]
                restart(leader, programs[leader])
            check_views()

    assert idle_leaders == {None, other}
    assert all(map(has_ranges, servers))


@pytest.mark.parametrize("other", ["last_release", "zookeeper"])
def test_txns_of_another_program_in_a_stored_range_stay_valid(site, other):
    """A standalone server continues the epoch of its last txn, whose rest an election has dropped."""
    [server] = configure(site, ids=[1])
    start([server])
    owner = Client(server, 60_000)
    assert owner.create("/lock", is_ephemeral=True) == OK
    server.kill()
    start([server])
    assert has_ranges(server)
    server.kill()

    switch(server, other)
    server.settings["standaloneEnabled"] = "true"
    server.start()
    writer = resume(server, owner)
    assert writer.set("/lock", b"") == OK
    assert writer.zxid >> 32 == 1
    server.kill()

    switch(server, None)
    server.settings["standaloneEnabled"] = "false"
    start([server])
    assert "lock" in resume(server, writer).children("/")
