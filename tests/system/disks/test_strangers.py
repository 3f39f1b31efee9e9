"""Servers of another ensemble, and disks from another time: "Strangers" in docs/internals/replication.md."""

import shutil

import pytest

from system.disks.steps import (
    WATCH_SECONDS,
    absent_observer,
    are_serving,
    assert_waiting_for_recovery,
    configure,
    converge,
    quorate,
    recover_ensemble,
    spawn,
    start,
    stored_paths,
    until,
    write,
)
from system.kit.clock import within
from system.kit.ensemble import kill, serve
from system.kit.writer import assert_served, in_session

pytestmark = pytest.mark.ci


def save_disk(server):
    for directory in server.data_dir, server.log_dir:
        shutil.copytree(directory, directory.with_suffix(".copy"))


def put_back(*directories):
    for directory in directories:
        shutil.rmtree(directory)
        shutil.move(directory.with_suffix(".copy"), directory)


def assert_undisturbed(servers, paths):
    """Checks that the servers go on serving, and elect a leader after a restart."""
    assert not within(2 * WATCH_SECONDS, lambda: not are_serving(servers)), f"{servers} have stopped serving"
    kill(servers)
    start(servers)
    assert_served(servers, paths)


def test_restore_drill_on_a_reused_address_changes_nothing(site):
    servers = dead, *live = configure(site, reconfigEnabled="false")
    start(servers)
    paths = write(dead, "early")
    dead.kill()
    paths += write(live[0], "late")

    drill = configure(site, "stranger", hosts=[dead.host], reconfigEnabled="false")
    backup = site.directory / "backup.gz"
    for server in drill:
        server.write_config()
    commands = [("save", backup, "--data-dir", dead.data_dir, "--data-log-dir", dead.log_dir)]
    for command in commands + [("restore", backup, "--config", server.config) for server in drill]:
        status, output = quorate("snapshot", *command)
        assert status == 0, output
    start(drill[1:])
    drill[0].start()
    assert_undisturbed(live, paths)


def test_later_membership_does_not_spread_through_a_reused_address(site):
    servers = dead, *live = configure(site)
    start(servers)
    kill(servers)
    start(live)
    absent = absent_observer(site)
    in_session(live[0], lambda client: client.reconfig(joining=absent) == 0)
    paths = write(live[0], "first")
    kill(live)

    second = configure(site, "stranger", hosts=[dead.host])
    start(second)
    second_paths = write(second[0], "second")
    start(live)
    assert_undisturbed(second[1:], second_paths)
    assert_served(live, paths)
    assert not stored_paths(second, paths), "the second ensemble has data of the first"
    assert not any("server.9" in server.http("/v1/member")[1] for server in second), (
        "the membership has spread"
    )


def test_disk_from_before_a_reset_does_not_outvote_a_quorum(site):
    servers = old, second, third = configure(site)
    for _ in range(4):
        start(servers)
        write(old, "old", 1)
        kill(servers)
    save_disk(old)
    for server in servers:
        server.wipe()
    start(servers)
    paths = write(second, "new")
    converge(servers)
    kill(servers)

    put_back(old.data_dir, old.log_dir)
    spawn([old, second])
    assert_waiting_for_recovery([old, second], paths)
    third.start()
    assert_served([second, third], paths)
    until("the old disk stays out", lambda: "stays out" in old.readiness())


def test_writes_that_a_rolled_back_disk_has_lost_are_set_aside(site):
    servers = rolled_back, behind, witness = configure(site)
    start(servers)
    write(witness, "early")
    converge(servers)
    kill([rolled_back, behind])
    save_disk(rolled_back)
    start([rolled_back])
    paths = write(witness, "precious")
    kill(servers)

    put_back(rolled_back.data_dir, rolled_back.log_dir)
    start([rolled_back, behind])
    witness.start()
    serve(servers)
    assert stored_paths([witness], paths) == set(paths), "applied writes are in no file any more"
    assert any(witness.log_dir.glob("version-2/replaced-*"))
    assert "txns that this server has applied" in witness.output()


def test_copies_of_running_directories_name_recover(site):
    servers = configure(site)
    start(servers)
    paths = write(servers[0], "before")
    converge(servers)

    # The log is copied before the files that say how far it reaches.
    for server in servers:
        shutil.copytree(server.log_dir, server.log_dir.with_suffix(".copy"))
    write(servers[0], "during")
    converge(servers)
    kill(servers)
    put_back(*(server.log_dir for server in servers))

    spawn(servers)
    assert_waiting_for_recovery(servers, paths)
    assert "copies of running servers' directories, run `quorate recover`" in servers[0].output()
    recover_ensemble(servers)
    assert_served(servers, paths)
