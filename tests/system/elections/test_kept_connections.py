"""Which connections an election closes. The table is in closed.md, beside the logs of the cases."""

import contextlib
import random
import time
from collections.abc import Sequence

import pytest

from system.elections.clients import BackgroundClient, BusyClient, IdleClient, finish, ping_interval
from system.elections.table import COLUMNS, add_row
from system.kit.client import OK, Client
from system.kit.clock import until
from system.kit.ensemble import Ensemble, Server, by_role, paused, serve, slow_syncs
from system.kit.sidecar import Sidecar, start_sidecar

# tickTime and syncLimit: of Bitnami, Confluent and Solr, a longer tick, HBase, ClickHouse, a shorter tick.
LIMITS = [(2000, 5), (2000, 2), (3000, 5), (6000, 5), (2000, 10), (500, 10)]
SESSION_SECONDS = (6, 10, 18, 30)
SESSION_LIMITS = {"minSessionTimeout": 6000, "maxSessionTimeout": 30_000, "maxClientCnxns": 0}
# For each server and session timeout: the number of idle clients, and the pending writes of each busy one.
IDLE_CLIENTS, DEPTHS = 6, (1, 3)

# With a syncLimit up to this, the lease may end before the election does.
SHORT_SYNC_LIMIT_MS = 5000
# A shorter session may be half over before the others have left a silent leader and replaced it.
SILENCE_SESSION_SECONDS_MIN = 10


@pytest.mark.parametrize("sync_ms", [0, 100], ids="{}ms".format)
@pytest.mark.parametrize(("tick_ms", "sync_limit"), LIMITS)
@pytest.mark.parametrize("fault", ["stop", "kill", "silence"])
def test_election_keeps_connections(ensemble, seed, fault, tick_ms, sync_limit, sync_ms):
    members = ensemble(settings=SESSION_LIMITS | {"tickTime": tick_ms, "syncLimit": sync_limit})
    check_election(members, [start_sidecar(members)], fault, sync_ms, SESSION_SECONDS, seed)


@pytest.mark.ci
@pytest.mark.parametrize(("fault", "sync_ms"), [("kill", 100), ("silence", 0)])
def test_secured_election_keeps_connections(ensemble, seed, fault, sync_ms):
    # A sidecar cannot check SASL.
    check_election(ensemble(settings=SESSION_LIMITS, secured=True), [], fault, sync_ms, [10], seed)


def check_election(
    members: Ensemble, sidecars: list[Sidecar], fault: str, sync_ms: int, timeouts: Sequence[int], seed: int
) -> None:
    leader, *followers = members.by_role()
    places = [(server, timeout) for server in followers + sidecars for timeout in timeouts]

    # Each idle client has a random phase in its own part of the interval, so that the worst part is met.
    rng = random.Random(f"{seed} {members.site.logs.name}")
    idle = [
        IdleClient(server, timeout, (part + rng.random()) / IDLE_CLIENTS)
        for server, timeout in places
        for part in range(IDLE_CLIENTS)
    ]
    busy = [BusyClient(server, timeout, depth) for server, timeout in places for depth in DEPTHS]
    clients = idle + busy
    assert {client.timeout_seconds for client in clients} == set(timeouts)
    time.sleep(ping_interval(max(timeouts)))

    with slow_syncs(members.members, sync_ms / 1000) if sync_ms else contextlib.nullcontext():
        for client in busy:
            client.begin_writes()
        until("each busy client writes", lambda: all(one.acknowledged > 3 for one in busy), 20)
        assert members.leader() is leader, "the leader has changed before the fault"

        with without_leader(leader, fault):
            by_role(followers)
            serve(followers + sidecars)
            # The last sync of an idle client must not be the traffic that saves its lease.
            time.sleep(1)
            closed = finish(clients)

    tick_ms, sync_limit = leader.settings["tickTime"], leader.settings["syncLimit"]
    report(members, [fault, tick_ms, sync_limit, sync_ms], timeouts, clients, closed)

    for server in followers:
        with Client(server) as reader:
            assert reader.sync() == OK
            for client in busy:
                client.check_node(reader)

    if tick_ms * sync_limit > SHORT_SYNC_LIMIT_MS:
        shortest = SILENCE_SESSION_SECONDS_MIN if fault == "silence" else 0
        missed = [one for one in closed if one.server in followers and one.timeout_seconds >= shortest]
        assert not missed, f"{len(missed)} connections of members have closed"


@contextlib.contextmanager
def without_leader(leader: Server, fault: str):
    print(f"{fault} of {leader} at {time.strftime('%T', time.gmtime())}")
    if fault == "stop":
        assert leader.stop() == 0
    elif fault == "kill":
        leader.kill()
    with paused([leader] if fault == "silence" else []):
        yield
        # A leader that woke up would disturb the check of the nodes.
        leader.kill()


def report(
    members: Ensemble,
    labels: list,
    timeouts: Sequence[int],
    clients: list[BackgroundClient],
    closed: list[BackgroundClient],
) -> None:
    def column(client: BackgroundClient) -> tuple[str, str]:
        return "sidecar" if isinstance(client.server, Sidecar) else "members", client.kind

    def cell(name: tuple[str, str]) -> str:
        total = sum(column(one) == name for one in clients) // len(timeouts)
        found = [one.timeout_seconds for one in closed if column(one) == name]
        return f"{' / '.join(str(found.count(one)) for one in timeouts)} of {total}" if total else "none"

    logs, cells = members.site.logs, [cell(name) for name in COLUMNS]
    (logs / "closed.log").write_text("".join(f"{one}: {one.disconnect}\n" for one in closed))
    legend = f"Closed connections with sessions of {' / '.join(map(str, timeouts))} s, of so many each."
    print("closed:", dict(zip(map(", ".join, COLUMNS), cells, strict=True)))
    print("table:", add_row(logs, labels, cells, legend))
