"""Damaged disks of members and of standalone servers: docs/internals/disks.md."""
import glob
import os
import pathlib
import shutil
import zlib

from steps import (WATCH_SECONDS, are_serving, assert_served, assert_waiting_for_recovery, by_role, converge, damage_txn,
                   grow_from_one_server, kill, log_with, poll, quorate, recover, recover_ensemble, spawn, start, until, write)
from world import HOST

# The exit status of a server or a tool that finds damage.
DAMAGED = 22
LOG_HEADER_BYTES = 16


def test_log_missing_between_epochs_does_not_spread(world):
    servers = *others, victim = world.ensemble()
    paths = []
    for epoch in "first", "second", "third":
        start(servers)
        paths += write(victim, epoch)
        converge(servers)
        kill(servers)
    os.remove(log_with(victim, "/second-010"))

    # The victim has the highest id, so it would win.
    victim.start()
    until("the victim has started", victim.readiness)
    start(others)
    paths += write(victim, "later")
    assert_served(servers, paths)


def assert_disk_has_no_vote(world, damage):
    """Damages one of the two members that have the last writes, and starts it with the member that lacks them."""
    servers = world.ensemble()
    start(servers)
    lagging, intact, victim = by_role(servers)
    paths = write(lagging, "early")
    converge(servers)
    lagging.kill()
    paths += write(intact, "late")
    converge([intact, victim])
    kill([intact, victim])

    damage(victim)
    spawn([victim, lagging])
    until("both have started", lambda: victim.readiness() and lagging.readiness())
    has_elected = poll(WATCH_SECONDS, lambda: are_serving([victim, lagging]))
    start([intact])
    assert_served(servers, paths)
    assert not has_elected, "the damaged disk has voted"


def test_disk_with_empty_log_dir_has_no_vote(world):
    assert_disk_has_no_vote(world, lambda victim: shutil.rmtree(os.path.join(victim.log_dir, "version-2")))


def test_disk_with_only_epoch_files_has_no_vote(world):
    def remove_data(victim):
        for file in victim.logs() + victim.snapshots():
            os.remove(file)
    assert_disk_has_no_vote(world, remove_data)


def test_disk_with_cut_log_has_no_vote(world):
    def cut_log(victim):
        status, output = quorate("log", "cut", "--at-damage", "--in-place", damage_txn(victim, "/late-005"))
        assert status == 0, output
    assert_disk_has_no_vote(world, cut_log)


def test_log_check_does_not_advise_a_member_to_cut(world):
    servers = victim, *_ = world.ensemble()
    start(servers)
    paths = write(victim, "node")
    victim.kill()
    damage_txn(victim, "/node-010")

    status, output = quorate("log", "check", "--config", victim.cfg)
    assert status == DAMAGED and "log cut --at-damage" not in output, output
    start([victim])
    assert_served(servers, paths)


def test_empty_membership_file_is_damage(world):
    servers = victim, peer, _ = world.ensemble()
    for server in servers:
        server.has_read_only_config = True
    start(servers)
    paths = write(victim, "early")
    victim.kill()
    paths += write(peer, "late")

    files = glob.glob(victim.data_dir + "/quorate.dynamic.*")
    assert files, "the membership is not stored in dataDir"
    for file in files:
        os.truncate(file, 0)
    victim.start()
    mode = until("the victim serves", victim.mode)
    assert mode == "follower", "the victim serves as " + mode
    assert_served(servers, paths)


def test_members_without_snapshots_wait_for_recover(world):
    servers = world.ensemble()
    start(servers)
    paths = write(servers[0], "node")
    converge(servers)
    kill(servers)
    for server in servers:
        for file in server.snapshots():
            os.remove(file)

    spawn(servers)
    assert_waiting_for_recovery(servers, paths)
    recover_ensemble(servers)
    assert_served(servers, paths)


def test_correcting_a_mistyped_log_dir_restores_everything(world):
    servers = world.ensemble("snapCount=40")
    start(servers)
    paths = write(servers[0], "node", 110)
    kill(servers)

    for server in servers:
        server.edit_config("dataLogDir=%ss" % server.log_dir)
    spawn(servers)
    assert_waiting_for_recovery(servers, paths)
    kill(servers)

    for server in servers:
        server.edit_config("dataLogDir=" + server.log_dir)
    start(servers)
    assert_served(servers, paths)


def assert_start_is_refused(server):
    server.start()
    until("%s exits or serves" % server, lambda: server.has_exited() or server.mode())
    assert server.has_exited(), "%s serves" % server
    last_lines = "\n".join(server.logged().splitlines()[-5:])
    assert server.process.returncode == DAMAGED and "quorate recover" in last_lines, last_lines


def test_only_voter_after_recover_refuses_a_damaged_log(world):
    # The configuration goes on naming three voters.
    servers = kept, *_ = world.ensemble()
    kept.has_read_only_config = True
    start(servers)
    paths = write(kept, "early")
    kill(servers)
    recover([kept])
    start([kept])
    paths += write(kept, "late")[:10]
    kept.kill()

    damage_txn(kept, "/late-010")
    assert_start_is_refused(kept)
    recover([kept])
    start([kept])
    assert_served([kept], paths)


def test_first_server_of_a_grown_ensemble_repairs_itself(world):
    servers = first, *_ = grow_from_one_server(world)
    paths = write(first, "node")
    converge(servers)
    first.kill()
    damage_txn(first, "/node-010")

    first.start()
    until("the server follows or exits", lambda: first.has_exited() or first.mode() == "follower")
    assert not first.has_exited(), first.logged().splitlines()[-1]
    assert_served(servers, paths)


def forge_data(server, path):
    """Changes the data in the txn that has created a node, and corrects its checksum. Only the digest shows that."""
    file = pathlib.Path(log_with(server, path))
    content = bytearray(file.read_bytes())
    changed = content.rindex(path.encode())
    content[changed] ^= 1

    # An entry is an Adler-32 in 8 bytes, a length in 4, the txn, and one more byte.
    entry = LOG_HEADER_BYTES
    while (end := entry + 12 + int.from_bytes(content[entry + 8:entry + 12], "big")) < changed:
        entry = end + 1
    content[entry:entry + 8] = zlib.adler32(content[entry + 12:end]).to_bytes(8, "big")
    file.write_bytes(content)


def test_standalone_server_refuses_a_wrong_digest_until_recover(world):
    server = world.server(1)
    server.configure("standaloneEnabled=true", "reconfigEnabled=false", "clientPortAddress=" + HOST, "clientPort=%d" % server.port)
    start([server])
    paths = write(server, "early")
    server.kill()
    forge_data(server, "/early-010")

    assert_start_is_refused(server)
    recover([server])
    start([server])
    paths += write(server, "late")
    server.kill()
    start([server])
    assert_served([server], paths)
