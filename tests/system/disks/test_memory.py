"""A bit that flips in the memory of a server: docs/internals/disks.md#wrong-trees."""

import contextlib
import re
import time
from pathlib import Path

import pytest

from system.disks.steps import SETTINGS, configure, quorate, spawn, start, until, write
from system.kit.client import OK, Client
from system.kit.ensemble import OPEN, Ensemble, by_role, kill, serve
from system.kit.writer import Writer, assert_served, in_session

INIT_LIMIT_SECONDS = SETTINGS["tickTime"] * SETTINGS["initLimit"] / 1000
SNAPSHOTS = {"admin.snapshot.enabled": "true", "admin.rateLimiterIntervalInMS": 0}
PATH, RIGHT, WRONG = "/quota", b"seats=4", b"seats=5"
RESTART = "the tree is corrupt in memory; restarting"
PIECE_BYTES = 1 << 20


def resident_ranges(pid):
    """Returns the writable mappings of a process that have pages in memory."""
    for line in Path(f"/proc/{pid}/smaps").read_text().splitlines():
        first, second, *_ = line.split()
        if not first.endswith(":"):
            addresses, mode = first, second
        elif first == "Rss:" and mode == "rw-p" and int(second) > 0:
            yield range(*(int(address, 16) for address in addresses.split("-")))


def flip_bit(server):
    """Turns RIGHT into WRONG in the tree of a server. Only there does the data directly follow the name."""
    node = PATH[1:].encode() + RIGHT
    # The server keeps running, since a frozen leader is replaced.
    with open(f"/proc/{server.process.pid}/mem", "r+b", buffering=0) as memory:
        for addresses in resident_ranges(server.process.pid):
            for address in addresses[::PIECE_BYTES]:
                # It may have unmapped the range meanwhile.
                with contextlib.suppress(OSError):
                    memory.seek(address)
                    piece = memory.read(min(PIECE_BYTES + len(node), addresses.stop - address))
                    for match in re.finditer(node, piece):
                        memory.seek(address + match.end() - len(RIGHT))
                        memory.write(WRONG)


def values(servers):
    return {in_session(server, lambda one: one.sync() == OK and one.get(PATH)) for server in servers}


def corrupt(server):
    """Creates the node, and flips its bit on this server."""
    assert in_session(server, lambda client: client.create(PATH, RIGHT) == OK)
    flip_bit(server)
    assert values([server]) == {WRONG}, "the flip has missed the tree"


def copies(servers):
    """Returns the files that the servers have set aside."""
    return [path for server in servers for path in server.data_dir.glob("version-2/*ed-[0-9]*")]


def save(server, folder):
    auth_file = server.site.directory / "auth"
    auth_file.write_text("digest super:test")
    admin = f"{server.address}:{server.admin_port}"
    return quorate(
        "snapshot", "save", f"{folder}/", "--admin", admin, "--auth-file", auth_file, "--keep", "1"
    )


@pytest.mark.ci
def test_followers_overrule_a_leader_that_overwrites_a_flipped_node(site):
    servers = configure(site)
    start(servers)
    leader, *followers = by_role(servers)
    writer = Writer(site, followers)
    client = Client(followers[0])
    corrupt(leader)
    assert leader.mode() == "leader"

    began = time.monotonic()
    client.send_set(PATH, b"seats=6")
    for follower in followers:
        until(f"{follower} is confirmed", lambda one=follower: one.log_lines("WARN", "a quorum has the same"))
    for follower in followers:
        write(follower, follower.name, count=1)
    assert time.monotonic() - began < INIT_LIMIT_SECONDS

    serve(servers)
    writer.end()
    assert values(servers) == {b"seats=6"}
    assert not copies(followers)


def test_snapshot_of_a_flipped_node_outvotes_nobody(site):
    servers = *others, victim = configure(site, **SNAPSHOTS)
    start(servers)
    corrupt(victim)
    snapshots = victim.files("snapshot")
    assert save(victim, site.directory / "backups")[0] != 0
    assert victim.files("snapshot") == snapshots

    # The victim has the highest id, so it wins.
    kill(servers)
    spawn([victim])
    until("the victim has started", victim.has_started)
    start(others)
    assert values(servers) == {RIGHT}


def test_new_disk_does_not_copy_a_flipped_node(site):
    servers = configure(site)
    start(servers)
    leader, _, new = by_role(servers)
    paths = write(leader, "node")
    corrupt(leader)
    new.kill()
    new.wipe()
    start([new])

    assert leader.log_lines("ERROR", RESTART)
    assert values(servers) == {RIGHT}
    assert_served(servers, paths)
    assert not copies(servers)


@pytest.mark.ci
def test_standalone_server_keeps_its_backup_and_rebuilds_its_tree(site):
    (server,) = servers = list(Ensemble(site, size=1, settings=OPEN | SNAPSHOTS))
    start(servers)
    folder = site.directory / "backups"
    status, output = save(server, folder)
    assert status == 0, output
    backups = list(folder.iterdir())

    corrupt(server)
    status, output = save(server, folder)
    assert status != 0, output
    assert list(folder.iterdir()) == backups

    until("the server restarts", lambda: server.log_lines("ERROR", RESTART))
    assert values(servers) == {RIGHT}
    status, output = save(server, folder)
    assert status == 0, output
