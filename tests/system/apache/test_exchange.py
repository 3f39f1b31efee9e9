"""Each product continues with the data directories of the other."""

import contextlib
import struct
import zlib

import pytest
from kazoo.exceptions import NodeExistsError, NoNodeError
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl

from system.apache import toolkits
from system.apache.clients import Kazoo, repeating, results
from system.apache.servers import LOCAL, Q, Z, releases, stop
from system.kit.client import OK, Client
from system.kit.clock import until
from system.kit.ensemble import OPEN, Ensemble, kill
from system.kit.jute import i64, ustr

# The session timeouts of the client that reconnects, and of the one that does not.
KEPT_SECONDS, ABANDONED_SECONDS = 40, 10
ACLS = [
    OPEN_ACL_UNSAFE,
    [make_digest_acl("bob", "secret", all=True)],
    [make_acl("ip", "127.0.0.1", all=True), make_acl("world", "anyone", read=True)],
    [make_acl("auth", "", all=True)],
]
INT_MAX = 2**31 - 1


@releases(ci=Z)
@pytest.mark.parametrize(
    ("size", "first", "compression"),
    [(1, "apache", "gz"), (1, Q, "snappy"), (3, "apache", ""), (3, Q, "snappy")],
)
def test_nodes_zxids_and_sessions_are_kept(ensemble, apache, size, first, compression):
    first, second = (Q, apache) if first is Q else (apache, Q)
    # Low values, so that there are snapshots in the middle of the history.
    settings = OPEN | {"snapCount": 150, "preAllocSize": 512, "snapshot.compression.method": compression}
    servers = ensemble(first, highest_leads=True, size=size, settings=settings, **LOCAL)
    with Kazoo(servers.connect_string, KEPT_SECONDS, auth_data=[("digest", "bob:secret")]) as client:
        for end, product in (kill, second), (stop, first):
            ephemeral = fill(client, f"/x/before-{product}")
            exchange(servers, client, end, product)
            client.check_session(ephemeral)
    stop(servers)
    toolkits.compare(servers[1])


def fill(client: Kazoo, top: str, count: int = 200) -> str:
    """Writes a txn of every type that kazoo can cause. Returns the path of an ephemeral node."""
    client.ensure_path(top)
    for i in range(count):
        data = [b"", b"v%d" % i, bytes(range(256)), b"y" * 5000][i % 4]
        client.create(f"{top}/n{i}", data, acl=ACLS[i // 4 % 4])
    for i in range(0, count, 3):
        client.set(f"{top}/n{i}", b"set %d" % i)
    for i in range(0, count, 7):
        client.delete(f"{top}/n{i}")
    for i in range(1, count, 40):
        if client.exists(f"{top}/n{i}"):
            client.set_acls(f"{top}/n{i}", ACLS[(i + 1) % 4])
    for i in range(count // 5):
        client.create(f"{top}/s-", b"%d" % i, sequence=True)
    client.create(f"{top}/ünïcödé", "世界".encode())
    ephemeral = client.create(f"{top}/mine", ephemeral=True)

    multi = client.transaction()
    multi.create(f"{top}/multi")
    multi.set_data(f"{top}/n1", b"by multi")
    multi.delete(f"{top}/n2")
    multi.check(top, -1)
    assert not any(isinstance(result, Exception) for result in multi.commit())
    # This one fails as a whole, which writes an error txn to the log.
    with client.transaction() as multi:
        multi.create(f"{top}/never")
        multi.check(top, 77)
    return ephemeral


def exchange(servers: Ensemble, client: Kazoo, end, product) -> None:
    """Ends the servers with `end`, and checks that `product` continues with their state."""
    abandoned, owner = "/x/abandoned", Client(servers[1], ABANDONED_SECONDS * 1000, wait_seconds=30)
    assert owner.create(abandoned, is_ephemeral=True) == OK
    # On a busy machine, the dump takes longer than that session lasts.
    with repeating(owner.ping, 1):
        zxid, before = common_zxid(servers, client), dump(client)
    owner.disconnect()
    assert abandoned in before

    # A standalone ZooKeeper may neither reply on nor close a connection that it accepts while it starts.
    client.set_hosts("127.0.0.1:9")
    end(servers)
    for server in servers:
        server.product = product
        server.config.unlink()
    servers.start(highest_leads=True)
    client.set_hosts(servers.connect_string)
    until("the client is back", lambda: client.connected, KEPT_SECONDS)

    # On a slow machine the abandoned session may have expired already, which changes the parent too.
    after = dump(client)
    assert_same(before, after, ignored=() if abandoned in after else (abandoned, "/x"))
    is_standalone = len(servers.members) == 1
    if is_standalone:
        assert common_zxid(servers, client) - zxid in (0, not client.exists(abandoned))
    stat = client.exists(client.create("/x/after-", sequence=True))
    assert is_standalone or stat.czxid >> 32 > zxid >> 32, "there is no new epoch"
    until("the abandoned session expires", lambda: not client.exists(abandoned), 4 * ABANDONED_SECONDS)


def common_zxid(servers: Ensemble, client: Kazoo) -> int:
    client.sync("/")
    until("all members have one zxid", lambda: len({server.zxid() for server in servers}) == 1, 30)
    return servers[1].zxid()


def dump(client: Kazoo, top: str = "/") -> dict[str, tuple]:
    """Returns data, stat and ACL of each node except the membership."""
    nodes, paths = {}, [top]
    for path in paths:
        with contextlib.suppress(NoNodeError):
            nodes[path] = (*client.get(path), sorted(client.get_acls(path)[0]))
            paths += [f"{path.rstrip('/')}/{name}" for name in client.get_children(path)]
    nodes.pop("/zookeeper/config", None)
    return nodes


def assert_same(before: dict, after: dict, ignored=()) -> None:
    for path in sorted({*before, *after}.difference(ignored)):
        assert after.get(path) == before.get(path), path


@pytest.mark.ci
def test_counters_overflow_alike(site):
    assert run_beyond_overflow(site, Z, Q) == run_beyond_overflow(site, Q, Z)


def run_beyond_overflow(site, first, second) -> list:
    """Lets the counters of `first` overflow, and returns its replies. Then the products take turns."""
    servers = Ensemble(site, first, name=first, size=1, settings=OPEN)
    server, tree = servers[1], None
    (server.data_dir / "version-2").mkdir()
    (server.data_dir / f"version-2/snapshot.{2**32 - 20:x}").write_bytes(snapshot_before_overflow())

    for product in first, second, first:
        server.product = product
        servers.start()
        with Kazoo(server.endpoint, 30) as client:
            if tree:
                assert_same(tree, dump(client))
            else:
                replies = overflow(client)
        with Kazoo(server.endpoint, 30) as client:
            assert client.set("/highest", product.encode()).mzxid > 2**32, "the zxid has not left its epoch"
            tree = dump(client)
        server.kill()
    return replies


def snapshot_before_overflow() -> bytes:
    """Returns a snapshot without sessions, in which every node is empty and open to all."""
    # The version of the data and of the ACL, and the sequence counter of each node.
    nodes = dict.fromkeys(["", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"], (0, 0))
    nodes |= {"/queue": (0, INT_MAX - 2), "/highest": (INT_MAX - 1, 0), "/negative": (-3, 0)}
    body = b"ZKSN" + struct.pack(">iqii", 2, -1, 0, 0)
    for path, (version, counter) in nodes.items():
        body += ustr(path) + struct.pack(">iq4q3i2q", 0, -1, 0, 0, 0, 0, version, counter, version, 0, 0)
    body += ustr("/")
    return body + i64(zlib.adler32(body)) + ustr("/")


def overflow(client: Kazoo) -> list:
    """Takes every counter beyond its end. Returns the replies."""
    replies = []
    for turn in range(6):
        try:
            replies.append(client.create(f"/queue/n{turn % 5}-", sequence=True, ephemeral=turn == 4))
        except NodeExistsError:
            replies.append("exists")
        replies.append(client.set("/highest", b"x").version)
        replies.append(client.set_acls("/highest", OPEN_ACL_UNSAFE).aversion)

    # ZooKeeper 3.9 leaves this node with the version -1, which Quorate skips.
    for _ in range(2):
        client.set("/negative", b"x")
        client.set_acls("/negative", OPEN_ACL_UNSAFE)

    # ZooKeeper computes the digests of pipelined writes from pending changes, whose counter has wrapped.
    pending = []
    for number in range(50):
        pending += [client.create_async(f"/queue/p{number}"), client.set_async("/queue", b"y")]
        pending += [client.set_async("/highest", b"y"), client.delete_async(f"/queue/p{number}")]
    results(pending)
    return replies
