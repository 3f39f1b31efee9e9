"""Clients that leak watches or sessions, or ask for huge replies, under a limit that the kernel enforces."""

import contextlib
import itertools
import re
import resource
import time

import pytest

from system.kit.client import OK, Client
from system.kit.clock import LIMIT_SECONDS, until
from system.kit.ensemble import OPEN, serve, start
from system.kit.jute import OP, boolean, i32, i64, ustr
from system.kit.limits import MIB
from system.kit.programs import QUORATE
from system.soak.pods import Pod

LIMIT_MIB = 128
EVICTED = "quorate_connections_closed_for_watches"
# The size of the requests in which Java's client restores its watches.
BATCH_BYTES = 128 << 10


def start_members(
    site, count: int = 1, limit_mib: int | None = LIMIT_MIB, settings: dict | None = None
) -> list[Pod]:
    members = [Pod(site, f"member{myid}", myid, 256, limit_mib) for myid in range(1, count + 1)]
    for member in members:
        member.settings |= (
            OPEN | {"maxSessionTimeout": 600_000, "jute.maxbuffer": 10 * MIB} | (settings or {})
        )
        if count > 1:
            member.add_lines(members)
    start(members)
    serve(members)
    return members


def connect(server: Pod, resume: Client | None = None) -> Client:
    return Client(server, 600_000, LIMIT_SECONDS, resume)


def accepts_session(server: Pod) -> bool:
    with contextlib.suppress(ConnectionError), connect(server):
        return True
    return False


def watch(client: Client, count: int, path_bytes: int) -> int:
    """Watches missing nodes, as after a reconnect. Returns how many it has set before a disconnect."""
    size, done = BATCH_BYTES // path_bytes, 0
    template = i32(path_bytes) + f"/{client.session % 10}%0{path_bytes - 2}d".encode()
    with contextlib.suppress(ConnectionError):
        while done < count:
            paths = b"".join(template % number for number in range(done, done + size))
            assert client.call("setWatches", i64(client.zxid) + i32(0) + i32(size) + paths + i32(0))[0] == OK
            done += size
    return done


def wait_for_log(server: Pod, pattern: str) -> None:
    until(f"{server} logs {pattern}", lambda: re.search(pattern, server.output()))


def record(site, members: list[Pod], **figures) -> None:
    peaks = [member.memory_mib("VmHWM") for member in members]
    (site.logs / "figures.log").write_text(f"peak RSS in MiB: {peaks}; {figures}\n")


@pytest.mark.parametrize(
    ("limit_mib", "path_bytes", "size"),
    [pytest.param(LIMIT_MIB, 1000, 1, marks=pytest.mark.ci), (LIMIT_MIB, 1000, 3), (LIMIT_MIB, 16, 1)],
)
def test_leak_of_watches_kills_no_member(site, limit_mib, path_bytes, size):
    members = start_members(site, size, limit_mib)
    idle = members[0].memory_mib()
    bystanders = [connect(member) for member in members]
    leaker, counts = None, []

    # The client comes back to the same member at once, and then moves on.
    for member, bystander in zip(members, bystanders, strict=True):
        for _ in range(3):
            leaker = connect(member, leaker)
            assert leaker.timeout_ms, "it keeps its session"
            leaker.authenticate("leaky:secret")
            watch(bystander, 1, 1000)
            counts.append(watch(leaker, limit_mib * MIB // path_bytes, path_bytes))
            member.check_running()
            assert [one.sync() for one in bystanders] == [OK] * size

        assert member.metric(EVICTED) == 3
        named = rf'closing client.*session={leaker.session:#x} from=[\d.]+:\d+ users=\["digest:leaky"\]'
        wait_for_log(member, named)

    until("the memory returns", lambda: members[0].memory_mib() < idle + limit_mib // 6)
    record(site, members, counts=counts, idle=idle, after=members[0].memory_mib())


def test_large_client_stays_until_the_memory_is_short(site):
    (server,) = start_members(site)
    cache, writer = connect(server), connect(server)
    count = 36 * MIB // 1000
    assert watch(cache, count, 1000) >= count
    wait_for_log(server, "watches take much memory")
    time.sleep(6)
    cache.ping()

    # The tree takes the rest, while the client is idle.
    numbers = itertools.count()

    def is_disconnected() -> bool:
        while server.memory_mib("VmRSS") < 106:
            assert writer.create(f"/{next(numbers)}", bytes(200_000)) == OK
        return server.metric(EVICTED) > 0

    until("the idle client is disconnected", is_disconnected)
    assert writer.sync() == OK
    record(site, [server])


@pytest.mark.parametrize("watches", [0, pytest.param(500, marks=pytest.mark.ci)])
def test_leak_of_sessions_is_refused_and_closes_none(site, watches):
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    (server,) = start_members(site)
    leaked = []
    with contextlib.suppress(ConnectionError):
        while len(leaked) < 15_000:
            leaked.append(connect(server))
            # Paths that no other session watches.
            paths = (ustr(f"/{len(leaked)}/{number:01000}") for number in range(watches))
            leaked[-1].call("setWatches", i64(0) + i32(0) + i32(watches) + b"".join(paths) + i32(0))
    server.check_running()
    wait_for_log(server, r"session refused.*address=\d")

    leaked[0].disconnect()
    leaked[0] = connect(server, leaked[0])
    for client in leaked:
        client.ping()
    site.run([*server.host.prefix, QUORATE, "shell", "--server", server.endpoint, "create", "/other-address"])
    record(site, [server], sessions=len(leaked))

    for client in leaked:
        client.close()
    until("new sessions are accepted", lambda: accepts_session(server))


def test_member_without_a_limit_only_warns(site):
    (server,) = start_members(site, limit_mib=None)
    if server.metric("memory_tree_limit_bytes"):
        pytest.skip("the test itself runs under a memory limit")
    leaker = connect(server)
    assert watch(leaker, 70_000, 1000) >= 70_000
    wait_for_log(server, f"take much memory.*{leaker.session:#x}")
    leaker.ping()


@pytest.mark.ci
def test_multi_read_gets_its_reply_or_a_closed_connection(site):
    (server,) = start_members(site)
    reader = connect(server)
    assert [reader.create("/large", bytes(20_000)), reader.create("/s", bytes(1000))] == [OK, OK]

    def reads(path: str, count: int) -> bytes:
        read = i32(OP["getData"]) + boolean(False) + i32(-1) + ustr(path) + boolean(False)
        return read * count + i32(-1) + boolean(True) + i32(-1)

    error, reply = reader.call("multiRead", reads("/large", 1000))
    assert (error, len(reply.rest())) == (OK, 1000 * 20_081 + 9)

    # Small data is copied for each read, which would take 160 MB.
    with pytest.raises(ConnectionError):
        reader.call("multiRead", reads("/s", 150_000))
    assert connect(server, reader).get("/large") == bytes(20_000)
    record(site, [server])
