"""Servers of another ensemble, and disks from another time: "Strangers" in docs/internals/replication.md."""
import pathlib
import shutil

from steps import (WATCH_SECONDS, are_serving, assert_served, assert_waiting_for_recovery, converge, in_session, kill, poll, quorate,
                   recover_ensemble, serve, spawn, start, stored_paths, until, write)


def save_disk(server):
    for directory in server.data_dir, server.log_dir:
        shutil.copytree(directory, directory + ".copy")


def put_back(*directories):
    for directory in directories:
        shutil.rmtree(directory)
        shutil.move(directory + ".copy", directory)


def ensemble_on_address_of(world, dead, *lines):
    """Returns a second ensemble, whose first member has the ports of `dead`."""
    servers = first, *_ = [world.server(number) for number in (1, 2, 3)]
    first.port, first.quorum_port, first.election_port = dead.port, dead.quorum_port, dead.election_port
    for server in servers:
        server.configure(*(member.line() for member in servers), *lines)
    return servers


def assert_undisturbed(servers, paths):
    """Checks that the servers go on serving, and elect a leader after a restart."""
    assert not poll(2 * WATCH_SECONDS, lambda: not are_serving(servers)), "%s have stopped serving" % servers
    kill(servers)
    start(servers)
    assert_served(servers, paths)


def test_restore_drill_on_a_reused_address_changes_nothing(world):
    servers = dead, *live = world.ensemble("reconfigEnabled=false")
    start(servers)
    paths = write(dead, "early")
    dead.kill()
    paths += write(live[0], "late")

    drill, backup = ensemble_on_address_of(world, dead, "reconfigEnabled=false"), world.dir + "/backup.gz"
    commands = [("save", backup, "--data-dir", dead.data_dir, "--data-log-dir", dead.log_dir)]
    for command in commands + [("restore", backup, "--config", server.cfg) for server in drill]:
        status, output = quorate("snapshot", *command)
        assert status == 0, output
    start(drill[1:])
    drill[0].start()
    assert_undisturbed(live, paths)


def test_later_membership_does_not_spread_through_a_reused_address(world):
    servers = dead, *live = world.ensemble()
    start(servers)
    kill(servers)
    start(live)
    absent = world.server(9).line("observer")
    in_session("the reconfig succeeds", live[0], lambda client: client.reconfig(joining=absent) == 0)
    paths = write(live[0], "first")
    kill(live)

    second = ensemble_on_address_of(world, dead)
    start(second)
    second_paths = write(second[0], "second")
    start(live)
    assert_undisturbed(second[1:], second_paths)
    assert_served(live, paths)
    assert not stored_paths(second, paths), "the second ensemble has data of the first"
    assert not any("server.9" in server.http("/v1/member")[1] for server in second), "the membership has spread"


def test_disk_from_before_a_reset_does_not_outvote_a_quorum(world):
    servers = old, second, third = world.ensemble()
    for _ in range(4):
        start(servers)
        write(old, "old", 1)
        kill(servers)
    save_disk(old)
    for server in servers:
        server.replace_disk()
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


def test_writes_that_a_rolled_back_disk_has_lost_are_set_aside(world):
    servers = rolled_back, behind, witness = world.ensemble()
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
    assert any(pathlib.Path(witness.log_dir).glob("version-2/replaced-*"))
    assert "txns that this server has applied" in witness.logged()


def test_copies_of_running_directories_name_recover(world):
    servers = world.ensemble()
    start(servers)
    paths = write(servers[0], "before")
    converge(servers)

    # The log is copied before the files that say how far it reaches.
    for server in servers:
        shutil.copytree(server.log_dir, server.log_dir + ".copy")
    write(servers[0], "during")
    converge(servers)
    kill(servers)
    put_back(*(server.log_dir for server in servers))

    spawn(servers)
    assert_waiting_for_recovery(servers, paths)
    assert "copies of running servers' directories, run `quorate recover`" in servers[0].logged()
    recover_ensemble(servers)
    assert_served(servers, paths)
