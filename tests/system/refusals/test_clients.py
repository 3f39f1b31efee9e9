"""A refused client gets an error, keeps its session, reads on, and writes again afterwards."""

import re

import pytest

from system.kit.client import NO_NODE
from system.kit.ensemble import Ensemble, Server
from system.refusals.causes import CAUSES
from system.refusals.clients import ROOT, ClickHouse, Library

# ClickHouse's text for SystemError.
REFUSED = "System error"

pytestmark = [
    pytest.mark.parametrize("role", ["leader", "observer"]),
    pytest.mark.parametrize("cause", CAUSES),
]


@pytest.fixture
def start(site, cause, role):
    """`start(settings)` returns the server for the client, and a context manager in which writes are refused.

    The only voter cannot avoid a refusal by transferring its leadership. The observer has no limits, so it
    forwards writes, and its clients get the refusal as a txn.
    """

    def start_servers(settings: dict):
        ensemble = Ensemble(site, size=2, observers=[2], settings={"standaloneEnabled": "false", **settings})
        leader, observer = ensemble.members
        limit = CAUSES[cause](leader)
        ensemble.start()

        server = {"leader": leader, "observer": observer}[role]
        assert server.mode() == role
        admin = Library(server, "kazoo")
        assert admin.call("create", ROOT) == 0
        return server, limit.refusing(admin)

    return start_servers


@pytest.mark.parametrize("library", ["java", "curator", "c", "go", "kazoo"])
def test_library(start, cause, library):
    server, refusing = start({})
    client = Library(server, library)
    # These two have separate code for the reply to an asynchronous multi.
    ops = ["create", "set", "multi", *(["async-multi"] if library in ("java", "c") else [])]
    assert client.call("create", f"{ROOT}/set", 10) == 0
    session = client.call("session")

    with refusing:
        for op in ops:
            assert client.call(op, f"{ROOT}/{op}", 5000) == CAUSES[cause].code, op
            assert client.call("size", f"{ROOT}/{op}") == (10 if op == "set" else NO_NODE), op

    for op in ops:
        assert client.call(op, f"{ROOT}/{op}", 5000) == 0, op
        assert client.call("size", f"{ROOT}/{op}") == 5000, op
    assert client.call("session") == session


@pytest.mark.parametrize("settings", [{}, {"quorate.clickhouse": "true"}], ids=["default", "extensions"])
@pytest.mark.parametrize("version", ["24.8", "25.8", "26.11"])
def test_clickhouse(start, version, settings):
    server, refusing = start({"4lw.commands.whitelist": "srvr,cons", **settings})
    other_sessions = _sessions(server)
    create_map = "create table db.map (k Int32, v Int32) engine = KeeperMap('/map') primary key k"
    engine = ClickHouse(server, version, "first")
    engine.query(create_map)
    engine.query("insert into db.map select 1, 1")
    (session,) = _sessions(server) - other_sessions

    # Rows go into a KeeperMap: chDB has no port for other replicas, so its replicated tables are read-only.
    writes = [
        "insert into db.map settings insert_keeper_max_retries = 2 select number, 1 from numbers(2, 9)",
        # The parent of the first table needs a single create. The other nodes are created by multis.
        "create table db.a (x Int32) engine = ReplicatedMergeTree('/tables/a', '1') order by x",
        "create table db.b (x Int32) engine = ReplicatedMergeTree('/b', '1') order by x",
    ]

    with refusing:
        for write in writes:
            assert REFUSED in engine.request(write), write
        assert engine.query("select sum(v) from db.map") == "1"

        # ClickHouse also writes when it opens a session.
        newcomer = ClickHouse(server, version, "second")
        assert REFUSED in newcomer.request(writes[-1])

    for write in writes:
        engine.query(write)
    newcomer.query(create_map)
    assert newcomer.query("select sum(v) from db.map") == "10"
    assert session in _sessions(server)


def _sessions(server: Server) -> set[str]:
    return set(re.findall(r"sid=(0x\w+)", server.word("cons")))
