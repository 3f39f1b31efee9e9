"""The rolling upgrade from the last release, and back."""

import pytest

from system.disks.steps import all_files, configure, converge, start
from system.kit.ensemble import by_role, serve
from system.kit.programs import QUORATE, last_release
from system.kit.writer import Writer, assert_served


def await_writes(writers):
    for writer in writers:
        writer.wait_for_writes(31)


@pytest.mark.ci
def test_rolling_upgrade_and_rollback_lose_nothing(site):
    old, new = last_release(), QUORATE
    servers = configure(site, snapCount=200)
    for server in servers:
        server.program = old
    start(servers)
    last, first, second = by_role(servers)

    # Forward, back before the last member, forward to the end, and all the way back.
    # Each release leads the other one on the way.
    steps = [(first, new), (second, new), (last, old), (second, old), (first, old)]
    steps += [(last, new), (first, new), (second, new), (last, old), (first, old), (second, old)]
    writers = [Writer(site, servers[at:] + servers[:at], timeout_ms=30000, interval=0.01) for at in range(3)]
    for server, program in steps:
        await_writes(writers)
        assert server.stop() == 0, f"{server} has not stopped cleanly"
        await_writes(writers)
        server.program = program
        server.start()
        serve(servers)
    await_writes(writers)
    for writer in writers:
        writer.stop()

    converge(servers)
    assert_served(servers, [path for writer in writers for path in writer.acknowledged])
    for server in servers:
        assert "digest mismatch" not in server.output(), f"{server} has had a wrong tree"
        assert not [
            file for file in map(str, all_files(server)) if "/damaged-" in file or "/replaced-" in file
        ]
