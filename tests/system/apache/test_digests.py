"""Wrong digests that Apache ZooKeeper logs, which cost no vote, and trees that have really diverged."""

import json
import time
import zlib

import pytest

from system.apache.servers import Q, Z, quorate, stop
from system.disks.steps import converge, log_with, recover, start, stored_paths, until, write
from system.disks.test_damage import DAMAGED, assert_start_is_refused
from system.kit.client import OK, OPEN_ACL, Client
from system.kit.ensemble import OPEN, connect_string
from system.kit.jute import acl, buf, i32, i64, ustr, vec
from system.kit.programs import last_release
from system.kit.sidecar import start_sidecar
from system.kit.writer import assert_served, in_session

# No session expires during a case, since that would be a txn.
SESSION_MS = 300_000
SETTINGS = OPEN | {"tickTime": 500, "initLimit": 40, "syncLimit": 8, "maxSessionTimeout": SESSION_MS}
GAP_SECONDS = SETTINGS["tickTime"] * SETTINGS["syncLimit"] / 1000 + 1
# A snapshot ends with a seal, a digest, a seal, a zxid and a seal: docs/internals/file-formats.md.
SNAPSHOT_TRAILER_BYTES = 13 + 20 + 13 + 8 + 13

positions = pytest.mark.parametrize("is_last", [False, True], ids=["middle", "last"])


@pytest.fixture
def mixed(ensemble):
    """Two followers of Quorate, and then their leader of ZooKeeper."""
    return list(ensemble([Q, Q, Z], highest_leads=True, settings=SETTINGS))


def log_wrong_digest(client: Client, path: str) -> None:
    """Creates a child of the root, and sets the root in the same txn. ZooKeeper miscalculates that digest."""
    create = ustr(path) + buf(path.encode()) + vec(OPEN_ACL, acl) + i32(0)
    assert client.multi(("create", create), ("setData", ustr("/") + buf(path.encode()) + i32(-1))) == OK


def write_with_wrong_digest(server, is_last: bool) -> list[str]:
    """Returns the paths of new nodes, one of which has a txn with a wrong digest."""
    paths = write(server, "before")
    log_wrong_digest(Client(server, SESSION_MS), "/wrong")
    return [*paths, "/wrong", *([] if is_last else write(server, "after"))]


def await_mismatches(servers, count: int) -> None:
    until(
        f"{servers} have counted {count} mismatches",
        lambda: all(one.is_serving() and one.metric("digest_mismatches_count") == count for one in servers),
        20,
    )


def status(servers):
    return quorate("status", connect_string(servers))


def assert_undisturbed(clients: list[Client], path: str) -> None:
    for client in clients:
        assert client.sync() == OK
        assert client.get(path) == path.encode()
        assert client.server.mode() == "follower"
        assert not client.server.log_lines("ERROR")


@pytest.mark.ci
def test_wrong_digest_is_reported_until_a_later_one_agrees(mixed):
    *followers, _ = mixed
    clients = [Client(follower, SESSION_MS) for follower in followers]
    assert status(mixed).returncode == 0

    log_wrong_digest(clients[0], "/wrong")
    await_mismatches(followers, 1)
    assert_undisturbed(clients, "/wrong")
    report = status(mixed)
    assert report.returncode != 0, report.stdout
    assert "digest" in report.stdout + report.stderr

    assert clients[0].create("/right", b"/right") == OK
    assert_undisturbed(clients, "/right")
    until("the status is healthy", lambda: status(mixed).returncode == 0, 10)
    for follower in followers:
        assert follower.metric("digest_mismatches_count") == 1
        assert len(follower.log_lines("WARN", "digest mismatch")) == 1


def test_followers_elect_if_the_leader_stops_after_a_wrong_digest(mixed):
    *followers, leader = mixed
    paths = write_with_wrong_digest(leader, is_last=True)
    await_mismatches(followers, 1)
    leader.stop()

    paths += write(followers[0], "later")
    assert_served(followers, paths)
    for follower in followers:
        assert not follower.log_lines("ERROR")


def test_past_after_a_forgiven_digest_can_be_saved(mixed, tmp_path):
    follower, _, leader = mixed
    write_with_wrong_digest(leader, is_last=False)
    await_mismatches([follower], 1)
    assert Client(follower, SESSION_MS).sync() == OK
    follower.kill()

    # A moment after the last txn would be the present, which needs no replay by the tool.
    last = json.loads(quorate("log", "dump", "--json", log_with(follower, "/wrong")).stdout.splitlines()[-2])
    saved = quorate("snapshot", "save", tmp_path / "past", "--config", follower.config, "--at", last["zxid"])
    assert saved.returncode == 0, saved.stdout + saved.stderr


def test_sidecar_stores_no_tree_after_a_wrong_digest(ensemble):
    servers = ensemble([Q, Q, Z], highest_leads=True, settings=SETTINGS)
    sidecar = start_sidecar(servers)
    write_with_wrong_digest(sidecar, is_last=False)
    assert sidecar.stop() == 0
    assert not [file for file in sidecar.data_dir.rglob("snapshot.*") if b"/wrong" in file.read_bytes()]


def test_two_wrong_digests_with_a_gap_cost_no_vote(mixed):
    *followers, _ = mixed
    clients = [Client(follower, SESSION_MS) for follower in followers]

    log_wrong_digest(clients[0], "/first")
    time.sleep(GAP_SECONDS)
    log_wrong_digest(clients[0], "/second")
    assert_undisturbed(clients, "/second")

    assert clients[0].create("/right", b"/right") == OK
    assert_undisturbed(clients, "/right")
    until("the status is healthy", lambda: status(mixed).returncode == 0, 10)


@positions
def test_standalone_directory_with_a_wrong_digest_starts(ensemble, is_last):
    (server,) = ensemble(Z, size=1, settings=SETTINGS)
    paths = write_with_wrong_digest(server, is_last)
    server.kill()
    assert server.log_lines("ERROR", "First digest mismatch"), "ZooKeeper has logged no wrong digest"
    check = quorate("log", "check", "--config", server.config)
    assert check.returncode == 0, check.stdout + check.stderr

    # The second start finds txns of both products in one epoch.
    server.product = Q
    for run in "first", "second":
        start([server])
        paths += write(server, run)
        assert_served([server], paths)
        server.kill()
    assert not server.log_lines("ERROR", "tree digest mismatch")


@positions
@pytest.mark.parametrize("target", [Q, Z], ids=["last_release", "zookeeper"])
def test_rollback_over_a_wrong_digest_keeps_votes_and_data(mixed, target, is_last):
    *followers, leader = mixed
    paths = write_with_wrong_digest(leader, is_last)
    await_mismatches(followers, 1)
    converge(mixed)
    stop(mixed)
    assert [follower.process.returncode for follower in followers] == [0, 0]

    # Without the former leader, the two elect only if both disks are complete.
    for follower in followers:
        if target == Z:
            follower.product = Z
        else:
            follower.program = last_release()
            follower.start()
            until(f"{follower} has started", follower.has_started)
            assert json.loads(follower.http("/v1/member")[1])["disk"]["condition"] == "Whole"
            follower.stop()
    start(followers)
    paths += write(followers[0], "later")
    assert_served(followers, paths)


def diverge(follower, path: str) -> bytes:
    """Restarts a follower with other data in a node, in a snapshot with a correct checksum."""
    follower.stop()
    follower.wipe()
    start([follower])
    follower.stop()

    # The data follows the path. The sections after the first seal are optional.
    snapshot, forged = follower.files("snapshot")[-1], path.upper().encode()
    body = snapshot.read_bytes()[:-SNAPSHOT_TRAILER_BYTES]
    assert ustr(path) + ustr(path) in body
    body = body.replace(ustr(path) + ustr(path), ustr(path) + buf(forged))
    snapshot.write_bytes(body + i64(zlib.adler32(body)) + ustr("/"))
    start([follower])
    return forged


@pytest.mark.parametrize("product", [Z, Q])
def test_diverged_tree_is_replaced_and_set_aside(ensemble, product):
    follower, _, leader = servers = list(ensemble([Q, Q, product], highest_leads=True, settings=SETTINGS))
    path, *_ = paths = write(leader, "node")
    writer = Client(leader, SESSION_MS)
    converge(servers)
    forged = diverge(follower, path)

    if product is Z:
        reader = Client(follower, SESSION_MS)
        assert reader.create("/tolerated", b"/tolerated") == OK
        assert_undisturbed([reader], "/tolerated")
        assert reader.get(path) == forged
        assert status(servers).returncode != 0
        time.sleep(GAP_SECONDS)
    assert not follower.log_lines("ERROR")

    assert writer.create("/decisive") == OK
    until("the follower logs the error", lambda: follower.log_lines("ERROR", "tree digest mismatch"), 20)
    assert in_session(follower, lambda client: client.get(path)) == path.encode()
    assert_served([follower], [*paths, "/decisive"])
    assert stored_paths([follower], [forged.decode()]), "the old files are gone"
    until("the status is healthy", lambda: status(servers).returncode == 0, 10)


@positions
def test_damaged_data_after_log_fix_is_refused_until_recover(ensemble, is_last):
    (server,) = ensemble(Z, size=1, settings=SETTINGS)
    paths = [*write(server, "before"), "/damaged"]
    assert Client(server, SESSION_MS).create("/damaged", b"precious") == OK
    paths += [] if is_last else write(server, "after")
    server.kill()

    log = log_with(server, "/damaged")
    log.write_bytes(log.read_bytes().replace(b"precious", b"specious"))
    fix = quorate("log", "fix", "--yes", log)
    assert fix.returncode == 0, fix.stdout + fix.stderr
    log.with_name(f"{log.name}.fixed").replace(log)

    check = quorate("log", "check", "--config", server.config)
    assert check.returncode == DAMAGED, check.stdout + check.stderr
    server.product = Q
    assert_start_is_refused(server)

    recover([server])
    start([server])
    assert_served([server], paths)
    assert in_session(server, lambda client: client.get("/damaged")) == b"specious"
