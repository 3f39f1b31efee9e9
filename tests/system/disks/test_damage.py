"""Damaged disks of members and of standalone servers: docs/internals/disks.md."""

import shutil
import zlib

import pytest

from system.disks.steps import (
    SETTINGS,
    WATCH_SECONDS,
    are_serving,
    assert_waiting_for_recovery,
    configure,
    converge,
    damage_txn,
    grow_from_one_server,
    log_with,
    quorate,
    recover,
    recover_ensemble,
    spawn,
    start,
    until,
    write,
)
from system.kit.clock import within
from system.kit.ensemble import Ensemble, by_role, kill
from system.kit.writer import assert_served

pytestmark = pytest.mark.ci


# The exit status of a server or a tool that finds damage.
DAMAGED = 22
LOG_HEADER_BYTES = 16


def test_log_missing_between_epochs_does_not_spread(site):
    servers = *others, victim = configure(site)
    paths = []
    for epoch in "first", "second", "third":
        start(servers)
        paths += write(victim, epoch)
        converge(servers)
        kill(servers)
    log_with(victim, "/second-010").unlink()

    # The victim has the highest id, so it would win.
    victim.start()
    until("the victim has started", victim.readiness)
    start(others)
    paths += write(victim, "later")
    assert_served(servers, paths)


def assert_disk_has_no_vote(site, damage):
    """Damages one of the two members with the last writes, and starts it with the one that lacks them."""
    servers = configure(site)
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
    until("both have started", lambda: victim.has_started() and lagging.has_started())
    has_elected = within(WATCH_SECONDS, lambda: are_serving([victim, lagging]))
    start([intact])
    assert_served(servers, paths)
    assert not has_elected, "the damaged disk has voted"


def test_disk_with_empty_log_dir_has_no_vote(site):
    assert_disk_has_no_vote(site, lambda victim: shutil.rmtree(victim.log_dir / "version-2"))


def test_disk_with_only_epoch_files_has_no_vote(site):
    def remove_data(victim):
        for file in victim.files("log") + victim.files("snapshot"):
            file.unlink()

    assert_disk_has_no_vote(site, remove_data)


def test_disk_with_cut_log_has_no_vote(site):
    def cut_log(victim):
        status, output = quorate("log", "cut", "--at-damage", "--in-place", damage_txn(victim, "/late-005"))
        assert status == 0, output

    assert_disk_has_no_vote(site, cut_log)


def test_log_check_does_not_advise_a_member_to_cut(site):
    servers = victim, *_ = configure(site)
    start(servers)
    paths = write(victim, "node")
    victim.kill()
    damage_txn(victim, "/node-010")

    status, output = quorate("log", "check", "--config", victim.config)
    assert status == DAMAGED, output
    assert "log cut --at-damage" not in output, output
    start([victim])
    assert_served(servers, paths)


def test_empty_membership_file_is_damage(site):
    servers = victim, peer, _ = configure(site)
    for server in servers:
        server.has_read_only_config = True
    start(servers)
    paths = write(victim, "early")
    victim.kill()
    paths += write(peer, "late")

    files = list(victim.data_dir.glob("quorate.dynamic.*"))
    assert files, "the membership is not stored in dataDir"
    for file in files:
        file.write_bytes(b"")
    victim.start()
    mode = until("the victim serves", victim.mode)
    assert mode == "follower", "the victim serves as " + mode
    assert_served(servers, paths)


def test_members_without_snapshots_wait_for_recover(site):
    servers = configure(site)
    start(servers)
    paths = write(servers[0], "node")
    converge(servers)
    kill(servers)
    for server in servers:
        for file in server.files("snapshot"):
            file.unlink()

    spawn(servers)
    assert_waiting_for_recovery(servers, paths)
    recover_ensemble(servers)
    assert_served(servers, paths)


def test_correcting_a_mistyped_log_dir_restores_everything(site):
    servers = configure(site, snapCount=40)
    start(servers)
    paths = write(servers[0], "node", 110)

    # A snapshot of the last txn makes a disk whole without its log. None is due in a log's first 20 txns.
    def are_logs_short():
        paths.extend(write(servers[0], f"more{len(paths)}", 1))
        converge(servers)
        return all(0 < one.zxid() - int(one.files("log")[-1].suffix[1:], 16) < 18 for one in servers)

    until("each member has txns after its last snapshot", are_logs_short)
    kill(servers)

    for server in servers:
        server.settings["dataLogDir"] = server.directory / "logs"
    spawn(servers)
    assert_waiting_for_recovery(servers, paths)
    kill(servers)

    for server in servers:
        server.settings["dataLogDir"] = server.directory / "log"
    start(servers)
    assert_served(servers, paths)


def assert_start_is_refused(server):
    server.start()
    until(f"{server} exits or serves", lambda: not server.is_running() or server.mode())
    assert not server.is_running(), f"{server} serves"
    last_lines = "\n".join(server.output().splitlines()[-5:])
    assert server.process.returncode == DAMAGED, last_lines
    assert "quorate recover" in last_lines, last_lines


def test_only_voter_after_recover_refuses_a_damaged_log(site):
    # The configuration goes on naming three voters.
    servers = kept, *_ = configure(site)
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


def test_first_server_of_a_grown_ensemble_repairs_itself(site):
    servers = first, *_ = grow_from_one_server(site)
    paths = write(first, "node")
    converge(servers)
    first.kill()
    damage_txn(first, "/node-010")

    first.start()
    until("the server follows or exits", lambda: not first.is_running() or first.mode() == "follower")
    assert first.is_running(), first.output().splitlines()[-1]
    assert_served(servers, paths)


def forge_data(server, path):
    """Changes the data in the txn that created a node, and corrects its checksum. The digest shows it."""
    file = log_with(server, path)
    content = bytearray(file.read_bytes())
    changed = content.rindex(path.encode())
    content[changed] ^= 1

    # An entry is an Adler-32 in 8 bytes, a length in 4, the txn, and one more byte.
    entry = LOG_HEADER_BYTES
    while (end := entry + 12 + int.from_bytes(content[entry + 8 : entry + 12], "big")) < changed:
        entry = end + 1
    content[entry : entry + 8] = zlib.adler32(content[entry + 12 : end]).to_bytes(8, "big")
    file.write_bytes(content)


def test_standalone_server_refuses_a_wrong_digest_until_recover(site):
    settings = SETTINGS | {"standaloneEnabled": "true", "reconfigEnabled": "false"}
    (server,) = Ensemble(site, size=1, has_log_disk=True, settings=settings)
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
