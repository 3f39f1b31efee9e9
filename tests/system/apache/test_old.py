"""ZooKeeper 3.4 to 3.7: their data, their replacement, following them, and the tools."""

import pytest
from kazoo.security import READ_ACL_UNSAFE

from system.apache.clients import Kazoo, retry
from system.apache.servers import SHORT_TICKS, Q, following, promote, quorate, stop
from system.apache.test_exchange import ACLS, assert_same, dump, fill
from system.kit.client import OK, Client
from system.kit.clock import until
from system.kit.ensemble import kill, serve, start
from system.kit.jute import acl, buf, i32, ustr, vec
from system.kit.programs import Product
from system.kit.writer import Writer, assert_served, write

Z34, Z35, Z36, Z37 = (Product(f"zookeeper-3.{minor}") for minor in (4, 5, 6, 7))
SINCE_3_5 = [pytest.param(Z35, marks=pytest.mark.ci), Z36, Z37]
SETTINGS = SHORT_TICKS | {"preAllocSize": 512, "maxSessionTimeout": 60_000}
OPTIONS = {"settings": SETTINGS, "first_port": 24100}
BOB = {"timeout": 60, "auth_data": [("digest", "bob:secret")]}


def succeed(*arguments) -> str:
    done = quorate(*arguments)
    assert done.returncode == 0, done
    return done.stdout


def tree(server) -> dict:
    """Returns the nodes that `fill` has written below /x."""
    with Kazoo(server.endpoint, **BOB) as client:
        client.sync("/")
        return dump(client, "/x")


def switch(servers, product) -> None:
    """Starts stopped servers as another product."""
    for server in servers:
        server.product = product
    start(servers)


@pytest.mark.parametrize("apache", [Z34, *SINCE_3_5])
def test_data_directory_is_continued_in_both_directions(ensemble, apache):
    servers = ensemble(apache, size=1, settings=SETTINGS | {"snapCount": 30}, first_port=24100)
    for product in Q, apache:
        with Kazoo(servers.connect_string, **BOB) as client:
            fill(client, f"/x/before-{product}", count=40)
        # ZooKeeper before 3.6 loses the pzxid if a session closes during a snapshot (ZOOKEEPER-3145).
        with Kazoo(servers.connect_string, **BOB) as client:
            client.create(f"/x/before-{product}/last")
        before = tree(servers[1])
        kill(servers)
        switch(servers, product)
        serve(servers)
        assert_same(before, tree(servers[1]))


@pytest.mark.parametrize("apache", SINCE_3_5)
def test_members_are_replaced_one_at_a_time_and_back(site, ensemble, apache):
    servers = ensemble(apache, **OPTIONS)
    writer = Writer(site, servers, 60_000)
    client = site.enter_context(Kazoo(servers.connect_string, **BOB))

    # The leader goes last, so each product leads one and two members of the other.
    for product in Q, apache:
        for server in reversed(servers.by_role()):
            retry(client.sync, "/")
            ephemeral = fill(client, f"/x/{product}-{server}", count=8)
            server.stop()
            switch([server], product)
            serve(servers)
            writer.wait_for_writes()
            client.check_session(ephemeral)
        first, *others = map(tree, servers)
        for other in others:
            assert_same(first, other)
    writer.end()


@pytest.mark.parametrize("apache", SINCE_3_5)
def test_member_that_has_followed_quorate_is_not_called_foreign(ensemble, apache):
    servers = ensemble([apache, Q, Q], highest_leads=True, **OPTIONS)
    old = servers[1]
    paths = write(old, "data")
    old.stop()
    switch([old], Q)
    assert_served(servers, paths)

    assert "belongs to another lineage" not in old.output()
    is_set_aside = any(old.data_dir.glob("**/replaced-*"))
    assert is_set_aside == ("harmless if ZooKeeper 3.4 or 3.5" in old.output()) == (apache is Z35)


@pytest.mark.parametrize(
    ("apache", "has_reconfig"),
    [
        pytest.param(Z35, True, marks=pytest.mark.ci),
        *[(one, True) for one in (Z36, Z37)],
        *[(one, False) for one in (Z34, Z35, Z36, Z37)],
    ],
)
def test_standbys_follow_and_are_promoted(site, ensemble, apache, has_reconfig):
    settings = SETTINGS | {"reconfigEnabled": "true" if has_reconfig else None}
    options = {"has_client_addresses": has_reconfig}
    source = ensemble(apache, settings=settings, first_port=24100, **options)
    with Kazoo(source.connect_string, **BOB) as client:
        fill(client, "/x", count=20)
    before, writer = tree(source[1]), Writer(site, source, 60_000)
    standbys = ensemble(
        Q,
        name="standby",
        ids=(11, 12, 13),
        settings=settings | following(source),
        first_port=24200,
        **options,
    )
    writer.move(standbys)

    credentials = site.directory / "super"
    credentials.write_text("digest super:test\n")
    method = ["--source-auth-file", credentials] if has_reconfig else ["--no-reconfig"]
    promoted = promote(standbys, "--auth-file", credentials, *method)
    assert promoted.returncode == 0, promoted
    assert ("exchanged" in promoted.stdout) == has_reconfig

    kill(source)
    writer.end()
    assert_same(before, tree(standbys.leader()))


def test_members_of_3_4_without_a_snapshot_need_trust_empty(ensemble):
    servers = ensemble(Z34, **OPTIONS)
    paths = [path for server in servers for path in write(server, server.name)]
    stop(servers)
    bare = [server for server in servers if not server.files("snapshot")]
    assert bare

    # Alone, a member cannot be refilled. The remedy must still work after that start.
    first = bare[0]
    switch([first], Q)
    until("the log names the remedy", lambda: "set snapshot.trust.empty=true" in first.output())
    assert "damaged or missing" not in first.output()
    first.stop()

    for server in bare:
        server.settings["snapshot.trust.empty"] = "true"
    switch(servers, Q)
    assert_served(servers, paths)
    assert not any(first.data_dir.glob("**/damaged-*"))
    until("each member has a snapshot", lambda: all(server.files("snapshot") for server in servers), 20)


@pytest.mark.parametrize("apache", [Z34, *SINCE_3_5])
def test_tools_read_and_write_subtrees(site, ensemble, apache):
    (old,) = ensemble(apache, size=1, **OPTIONS)
    with Kazoo(old.endpoint, **BOB) as client:
        fill(client, "/x", count=40)
        client.create("/x/null", None)
        for parent, acls in ("/x/private", ACLS[1]), ("/x/read-only", READ_ACL_UNSAFE):
            client.create(f"{parent}/child", b"v", makepath=True)
            client.set_acls(parent, acls)
    credentials, backup, export = (site.directory / name for name in ("bob", "tree.gz", "x.jsonl"))
    credentials.write_text("digest bob:secret\n")
    anonymous = ["--server", old.endpoint]
    as_bob = [*anonymous, "--auth-file", credentials]

    succeed("snapshot", "save", backup, *as_bob)
    succeed("export", "/x", export, *as_bob)
    succeed("cp", "/x", "/copy", *as_bob)
    succeed("import", export, "/imported", *as_bob)
    succeed("diff", f"file:{backup}", "/x", *as_bob)
    with Kazoo(old.endpoint, **BOB) as client:
        original, *copies = (
            {path.removeprefix(top): (data, acls) for path, (data, _, acls) in dump(client, top).items()}
            for top in ("/x", "/copy", "/imported")
        )
        assert copies == [original, original]
        client.set("/copy/private/child", b"changed")
    differences = quorate("diff", "/x", "/copy", *as_bob)
    assert (differences.returncode, "private/child" in differences.stdout) == (1, True), differences
    assert "\t0x" not in old.word("dump"), "a tool has abandoned its session"

    assert "no permission to read" in quorate("export", "/x", *anonymous).stderr
    copied = quorate("cp", "/x/read-only", "/anonymous", *anonymous)
    with Client(old) as client:
        assert ("anonymous" in client.children("/")) == (apache is Z37), copied
    assert ("only a user can copy" in copied.stderr) == (apache is not Z37), copied


@pytest.mark.ci
@pytest.mark.parametrize("limit", ["maxOps", "maxResponseBytes"])
def test_tools_also_read_singly_above_a_limit_of_multi_read(ensemble, limit):
    (server,) = ensemble(Q, size=1, settings=SETTINGS | {f"multiRead.{limit}": 2})
    with Client(server) as client:
        assert client.create("/x") == OK
        for name in "abc":
            assert client.create(f"/x/{name}", name.encode()) == OK
        succeed("cp", "/x", "/copy", "--server", server.endpoint)
        assert [client.get(f"/copy/{name}") for name in "abc"] == [b"a", b"b", b"c"]


def test_3_4_lacks_later_requests_and_txns(site, ensemble):
    (old,), (new,) = (ensemble(one, name=one, size=1, settings=SETTINGS) for one in (Z34, Q))
    with Client(new) as client:
        assert client.create("/x") == OK
        request = ustr("/x/container") + buf(b"") + vec(client.acls, acl) + i32(4)
        assert client.call("createContainer", request)[0] == client.create("/x/container/child") == OK
    new.stop()
    backup = site.directory / "tree.gz"
    succeed("snapshot", "save", backup, "--config", new.config)

    refused = quorate("import", backup, "/x", "--server", old.endpoint)
    assert "container nodes need ZooKeeper 3.5" in refused.stderr, refused
    assert "Unimplemented" in quorate("create", "/node", "v", "--server", old.endpoint).stderr

    # This is why the manual has no way back to 3.4.
    switch([new], Z34)
    assert new.process.wait(60) != 0
    assert "Unsupported Txn" in new.output()
