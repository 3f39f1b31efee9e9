"""Snapshots that need room, and repaired disks on small volumes: docs/internals/space.md."""

import json
import os
import shutil
import time

import pytest

from system.disks.steps import (
    SETTINGS,
    configure,
    converge,
    damage_txn,
    quorate,
    start,
    until,
    write,
)
from system.kit.clock import within
from system.kit.ensemble import Ensemble, serve
from system.kit.limits import MIB, filled, memory_volume
from system.kit.writer import assert_served
from system.soak import loads
from system.soak.client import CREATE, SET, Client, Model, Request

VOLUME_MIB = 32
NODE_BYTES = 100_000
# The txns that a leader keeps for its learners by default.
COMMIT_LOG_COUNT = 500
PURGING = {"autopurge.purgeInterval": 1}
STANDALONE = {"standaloneEnabled": "true", "reconfigEnabled": "false"}
INIT_LIMIT_SECONDS = SETTINGS["tickTime"] * SETTINGS["initLimit"] / 1000
NO_SPACE = "no space for the leader's snapshot"


class Tree:
    """Large nodes, and their acknowledged data."""

    def __init__(self):
        self.model = Model()

    def grow(self, server, mib: float) -> None:
        """Adds nodes until the tree has that size."""
        parent = [] if self.model.nodes else [Request(CREATE, "/tree")]
        count = int(mib * MIB) // NODE_BYTES - len(self.model.below("/tree"))
        self._run(server, [*parent, *loads.creates("/tree", count, NODE_BYTES)])

    def outgrow_log(self, server, mib: float) -> None:
        """Like `grow`, with so many further txns that a stopped member needs a snapshot."""
        self.grow(server, mib)
        self._run(server, [Request(SET, "/tree")] * (COMMIT_LOG_COUNT + 100))

    def rewrite(self, server, mib: int) -> None:
        for _ in range(mib):
            self._run(server, self._rewrites())

    def is_refused(self, server) -> bool:
        """Tries to rewrite one MiB."""
        with Client(server, self.model) as client:
            return client.is_refused(self._rewrites())

    def verify(self, server) -> None:
        with Client(server, self.model) as client:
            client.verify()

    def _rewrites(self):
        return loads.rewrites(self.model.below("/tree"), MIB, NODE_BYTES)

    def _run(self, server, requests) -> None:
        with Client(server, self.model) as client:
            client.run(requests)


def configure_small_follower(site, settings: dict):
    """Returns three members. The first has all files on a small volume, and its id keeps it from leading."""
    servers = follower, *_ = configure(site, snapshotSizeFactor=0)
    site.enter_context(memory_volume(follower.data_dir, VOLUME_MIB))
    follower.settings |= {"dataLogDir": None, "quorate.diskReserveInKb": 1024, "snapCount": 40} | settings
    follower.wipe()
    return servers


def configure_alone(site, settings: dict, **options):
    (server,) = Ensemble(
        site, size=1, volume_mib=VOLUME_MIB, settings=SETTINGS | PURGING | settings, **options
    )
    return server


def add_snapshots(servers, count: int) -> None:
    """Writes small txns until the first server has written that many further snapshots."""
    for _ in range(count):
        newest = servers[0].files("snapshot")[-1]
        while servers[0].files("snapshot")[-1] == newest:
            write(servers[0], f"small{servers[0].zxid()}", 10)
    converge(servers)


def current_files(server) -> set:
    return {*server.files("snapshot"), *server.files("log")}


def archive(server) -> list:
    return list(server.data_dir.glob("version-2/quorate-archive.*"))


def await_missing_space(follower) -> None:
    def names_missing_space():
        follower.check_running()
        return "MiB more" in follower.readiness()

    until("/readyz says how much space is missing", names_missing_space)


def test_follower_purges_older_files_for_the_leaders_snapshot(site):
    servers = follower, peer, _ = configure_small_follower(site, PURGING)
    tree = Tree()
    start(servers)
    tree.grow(peer, 6)
    add_snapshots(servers, 3)
    follower.stop()

    # This tree fits beside one old snapshot, but not beside two.
    tree.outgrow_log(peer, 22)
    start([follower])
    tree.verify(follower)
    assert "received a snapshot" in follower.output()
    assert not follower.log_lines("ERROR", NO_SPACE)


@pytest.mark.ci
def test_follower_without_space_for_the_leaders_snapshot_waits(site):
    servers = follower, peer, _ = configure_small_follower(site, PURGING | {"snapCount": 1000})
    tree = Tree()
    start(servers)
    paths = write(follower, "old")
    follower.stop()
    tree.outgrow_log(peer, 6)

    def snapshots_sent():
        return sum(server.metric("snap_count") for server in servers[1:])

    with filled(follower.data_dir, free_mib=4):
        follower.start()
        await_missing_space(follower)
        sent = snapshots_sent()
        assert sent > 0
        assert not within(
            INIT_LIMIT_SECONDS + 2, lambda: snapshots_sent() > sent or follower.http("/livez")[0] != 200
        )
        status, text = follower.http("/readyz")
        assert (status, "MiB more" in text) == (503, True), text
        (error,) = follower.log_lines("ERROR", NO_SPACE)
        assert "missing_mb=" in error
        report = json.loads(follower.http("/v1/member")[1])
        assert (report["disk"]["complete"], report["lastZxid"]) == (False, "0x0"), report

        began = time.monotonic()
        assert follower.stop() == 0
        assert time.monotonic() - began < 5
        content = b"".join(file.read_bytes() for file in current_files(follower))
        assert all(path.encode() in content for path in paths), "the old files are gone"
        status, output = quorate("log", "check", "--config", follower.config)
        assert status == 0, output

        follower.start()
        await_missing_space(follower)
    until("the follower joins", follower.is_serving, 25)
    tree.verify(follower)
    assert_served([follower], paths)


@pytest.mark.ci
def test_full_follower_purges_before_it_joins(site):
    servers = follower, peer, _ = configure_small_follower(site, PURGING)
    tree = Tree()
    start(servers)
    tree.grow(peer, 4)
    add_snapshots(servers, 3)
    follower.stop()
    tree.rewrite(peer, 1)

    # Without the delay, the purge of so small a tree could be faster than the leader's txns.
    follower.env["DISK_UNLINK_SECONDS"] = "1"
    with filled(follower.data_dir, free_mib=0):
        follower.start()
        until("a purge begins", lambda: "purging before" in follower.output() or follower.check_running())
        assert [follower.http(path)[0] for path in ("/startupz", "/livez", "/readyz")] == [200, 200, 503]
        serve([follower])
        tree.verify(follower)


def test_follower_that_waits_for_space_blocks_no_election(site):
    servers = follower, complete, emptied = configure_small_follower(site, PURGING | {"snapCount": 1000})
    tree = Tree()
    start(servers)
    follower.stop()
    tree.outgrow_log(complete, 6)
    with filled(follower.data_dir, free_mib=4):
        follower.start()
        await_missing_space(follower)

        # With one complete disk, the election needs a report from every voter.
        converge([complete, emptied])
        complete.kill()
        emptied.kill()
        emptied.wipe()
        complete.start()
        emptied.start()
        until("the others elect a leader", emptied.is_serving, 60)
        tree.verify(emptied)
        await_missing_space(follower)


def test_follower_without_purging_deletes_only_the_archive(site):
    servers = follower, peer, _ = configure_small_follower(site, {})
    tree = Tree()
    start(servers)
    write(follower, "archived")
    follower.stop()
    tree.outgrow_log(peer, 1)
    start([follower])
    add_snapshots(servers, 8)
    follower.stop()
    assert archive(follower)
    files = current_files(follower)

    # The tree would fit without the older snapshots.
    tree.outgrow_log(peer, 6)
    with filled(follower.data_dir, free_mib=4):
        follower.start()
        await_missing_space(follower)
        assert not archive(follower)
        assert not within(2, lambda: files - current_files(follower))
    until("the follower joins", follower.is_serving, 25)
    tree.verify(follower)


def test_truncated_newest_snapshot_does_not_stop_writes(site):
    settings = STANDALONE | {"quorate.diskReserveInKb": 2048}
    server, tree = configure_alone(site, settings | {"snapCount": 100}), Tree()
    start([server])
    tree.grow(server, 6)
    add_snapshots([server], 3)
    write(server, "later", 1)
    server.stop()

    # A purge finds nothing to delete but the last two snapshots.
    *older, _, newest = server.files("snapshot")
    for file in older + server.files("log")[:-3]:
        file.unlink()
    os.truncate(newest, newest.stat().st_size - 1000)

    # A third snapshot does not fit beside the reserve.
    server.settings["snapCount"] = None
    with filled(server.data_dir, free_mib=7):
        start([server])
        # Only a tree of up to a tenth of the space can be rewritten at any rate. This one takes a third:
        # its next snapshot no longer fits if the log grows by 2 MiB before the server has written it.
        for _ in range(VOLUME_MIB // 2):
            until("writes continue", lambda: not tree.is_refused(server), 20)
            time.sleep(1)
        server.kill()
        start([server])
        tree.verify(server)


def test_standalone_server_manages_its_space_after_log_cut(site):
    server, tree = configure_alone(site, STANDALONE), Tree()
    start([server])
    paths = write(server, "node")[:10]
    server.kill()
    status, output = quorate("log", "cut", "--at-damage", "--in-place", damage_txn(server, "/node-010"))
    assert status == 0, output

    start([server])
    tree.grow(server, 0.1)
    tree.rewrite(server, 2 * VOLUME_MIB)
    server.kill()
    start([server])
    tree.verify(server)
    assert_served([server], paths)


def configure_temporary_log(site, settings: dict):
    identity, token = site.directory / "id", site.directory / "token"
    identity.write_text("blue\n")
    token.write_text("secret 0,1\n")
    files = {"quorate.ensembleIdFile": identity, "quorate.bootstrapTokenFile": token}
    return configure_alone(site, {"quorate.temporaryLog": "true"} | files | settings, has_log_disk=True)


def restart_without_log(server) -> None:
    assert server.stop() == 0, server.output()[-1000:]
    shutil.rmtree(server.log_dir)
    server.log_dir.mkdir()
    start([server])


@pytest.mark.parametrize("is_standalone", [False, True], ids=["sole_member", "standalone"])
def test_last_snapshot_of_a_temporary_log_makes_room(site, is_standalone):
    server, tree = configure_temporary_log(site, STANDALONE if is_standalone else {}), Tree()
    if not is_standalone:
        server.add_lines([server])
    start([server])

    # Two snapshots of this tree fit, but not three.
    tree.grow(server, VOLUME_MIB * 0.35)
    for _ in range(4):
        tree.rewrite(server, 1)
        restart_without_log(server)
        tree.verify(server)


@pytest.mark.ci
def test_standalone_server_with_a_temporary_log_saves_every_stop(site):
    server, paths = configure_temporary_log(site, STANDALONE), []
    start([server])
    for run in "first", "second", "third":
        paths += write(server, run)
        restart_without_log(server)
        assert_served([server], paths)
