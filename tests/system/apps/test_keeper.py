"""Moving from ClickHouse Keeper, and switching its extensions on."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from system.apps.keeper import STAT_BYTES, VANISHING
from system.kit.client import NO_NODE, OPEN_ACL, Client, listens
from system.kit.clock import until
from system.kit.ensemble import Ensemble
from system.kit.jute import OP, Reader, acl, boolean, buf, i32, ustr, vec
from system.kit.programs import QUORATE
from system.refusals.clients import ROOT, ClickHouse

KEEPER = "127.0.0.1:9181"
EXTENSIONS = {"quorate.clickhouse": "true"}
END = i32(-1) + boolean(True) + i32(-1)
READ, SEQUENTIAL = 1, 2


def part(op: str, body: bytes) -> bytes:
    return i32(OP[op]) + boolean(False) + i32(-1) + body


def sequential(prefix: str, data: bytes = b"") -> bytes:
    return ustr(prefix) + buf(data) + vec(OPEN_ACL, acl) + i32(SEQUENTIAL)


def take_number(server) -> int:
    with Client(server) as client:
        path = client.call("create", sequential("/blocks/"))[1].ustr()
        assert client.delete(path) == 0
    return int(path.removeprefix("/blocks/"))


@pytest.fixture
def keeper(site, ensemble):
    """`keeper(lead)` returns the server behind a stand-in whose `/blocks` has given out 20 numbers."""

    def start(lead: int):
        (source,) = ensemble(size=1)
        with Client(source) as client:
            assert client.create("/blocks") == client.create("/keeper") == 0
        assert [take_number(source) for _ in range(20)] == list(range(20))
        site.spawn("keeper", [sys.executable, "-m", "system.apps.keeper", source.endpoint, "9181", str(lead)])
        until("the stand-in listens", lambda: listens(KEEPER))
        return source

    return start


def import_tree(site, *flags: str):
    backup = site.directory / "tree.gz"
    site.run([QUORATE, "snapshot", "save", backup, "--server", KEEPER, *flags])
    restored = Ensemble(site, name="target", size=1)
    (target,) = restored
    site.run([QUORATE, "snapshot", "restore", backup, "--data-dir", target.data_dir, "--yes"])
    restored.start()
    return target


@pytest.mark.parametrize("lead", [0, 490_000_000])
def test_import_repeats_no_number_and_does_not_write(site, keeper, lead):
    source = keeper(lead)
    assert take_number(import_tree(site)) == 20 + lead
    assert take_number(source) == 20


@pytest.mark.parametrize("lead", [500_000_000, 2**31 - 21, 2**31 + 5])
def test_high_cversion_needs_a_probe(site, keeper, lead):
    source = keeper(lead)
    with pytest.raises(AssertionError, match="pass --probe-counters"):
        import_tree(site)
    assert take_number(import_tree(site, "--probe-counters")) == take_number(source) == 21
    assert Client(source).children("/blocks") == []


def test_export_keeps_counters_and_skips_deleted_and_built_in_nodes(site, keeper, ensemble):
    assert Client(keeper(0)).create("/a", VANISHING) == 0
    (target,), file = ensemble(name="target", size=1), site.directory / "tree.json"
    site.run([QUORATE, "shell", "--server", KEEPER, "export", "/", file])
    site.run([QUORATE, "shell", "--server", target.endpoint, "import", file, "/"])
    assert sorted(Client(target).children("/")) == ["blocks", "zookeeper"]
    assert take_number(target) == 20


@pytest.mark.parametrize("version", ["24.8", "26.11"])
def test_extensions_work_below_a_closed_root(ensemble, version):
    (server,) = ensemble(size=1, settings=EXTENSIONS)
    client = Client(server)
    for path in ("", "/tables", "/sessions"):
        assert client.create(ROOT + path) == 0
    for path in ("/", ROOT):
        assert client.set_acl(path, [(READ, "world", "anyone")]) == 0

    engine = ClickHouse(server, version, "engine")
    engine.query("create table db.t (x Int32) engine = ReplicatedMergeTree('/tables/1/t', '1') order by x")
    assert Client(server).children(f"{ROOT}/tables/1/t/replicas") == ["1"]


@pytest.mark.timeout(600)
def test_queue_of_500_000_entries_is_read_while_others_write(ensemble):
    (server,) = ensemble(size=1, settings=EXTENSIONS)
    # The usual sizes of a path and of an entry.
    client, queue, entry, count = Client(server, wait_seconds=120), "/" + "q" * 85, bytes(250), 500_000
    assert client.create(queue) == client.create("/other") == 0
    creates = part("create", sequential(f"{queue}/queue-", entry)) * 2000 + END
    for _ in range(count // 2000):
        assert client.call("multi", creates)[0] == 0

    # The last entry is missing. The watch fires at once, but its event must follow the reply.
    paths = ["/other", *(f"{queue}/queue-{number:010}" for number in range(count + 1))]
    reads = b"".join(part("getData", ustr(path) + boolean(False)) for path in paths)
    reads += part("getData", ustr("/other") + boolean(True)) * 3000 + END
    assert client.get("/keeper/feature_flags")
    assert len(reads) < int(client.get("/keeper/max_request_size"))

    def load() -> Reader:
        client.send("multiRead", reads)
        stream = client.socket.makefile("rb")
        return Reader(stream.read(int.from_bytes(stream.read(4))))

    with ThreadPoolExecutor() as pool, Client(server) as bystander:
        loading, waits = pool.submit(load), []
        while not loading.done():
            start = time.monotonic()
            assert bystander.set("/other", b"%d" % len(waits)) == 0
            waits.append(time.monotonic() - start)
    print(f"{len(reads)} bytes in {sum(waits):.1f} s; the longest of {len(waits)} writes: {max(waits):.3f} s")

    reply = loading.result()
    assert reply.header()[::2] == (client.xid, 0)
    first, *results = (read_result(reply) for _ in range(len(paths) + 3000))
    assert reply.rest() == END
    assert (results.count(entry), results[count]) == (count, NO_NODE)
    assert int(results[-1]) > int(first or 0) + 10, "writes go on during the read"


def read_result(reply: Reader) -> bytes | int:
    """Returns the data or the error code of the next part of a multiRead."""
    assert (reply.i32(), reply.boolean()) == (OP["getData"], False)
    if error := reply.i32():
        return error
    data, _ = reply.buf(), reply.take(STAT_BYTES)
    return data
