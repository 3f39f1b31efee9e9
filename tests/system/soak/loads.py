"""The shapes in which applications write."""

import itertools
from collections.abc import Iterator, Sequence

from system.kit.client import NO_NODE
from system.kit.ensemble import Server
from system.soak.client import (
    CHILDREN,
    CREATE,
    DELETE,
    EPHEMERAL,
    EXISTS,
    SEQUENTIAL,
    SET,
    SYNC,
    Client,
    Request,
    noise,
)

_NUMBERS = itertools.count()


def creates(parent: str, count: int, size: int) -> Iterator[Request]:
    return (Request(CREATE, f"{parent}/node-", noise(size), SEQUENTIAL) for _ in range(count))


def rewrites(paths: Sequence[str], total_bytes: int, size: int) -> Iterator[Request]:
    """Sets the nodes in turn, until at least `total_bytes` are written."""
    turns = zip(itertools.cycle(paths), range(0, total_bytes, size))
    return (Request(SET, path, noise(size)) for path, _ in turns)


def deletes(paths: Sequence[str]) -> Iterator[Request]:
    return (Request(DELETE, path) for path in paths)


def queue(client: Client, count: int) -> None:
    """Passes `count` items through a queue that is never empty."""
    for _ in range(count // 1000):
        client.run(creates("/queue", 1000, 500))
        client.run([Request(CHILDREN, "/queue", flags=1), *deletes(client.model.below("/queue")[:-100])])


def grow_and_shrink(client: Client, total_bytes: int) -> None:
    """Creates nodes, lets them grow to `total_bytes`, and deletes them."""
    client.run(creates("/parts", total_bytes // 4000, 100))
    paths = client.model.below("/parts")
    for size in (1000, 4000):
        client.run(rewrites(paths, len(paths) * size, size))
    client.run(deletes(paths))


def churn(client: Client, servers: Sequence[Server], count: int) -> None:
    """Opens `count` sessions with an ephemeral node and watches. Every fifth is left to expire."""
    for _ in range(count // len(servers)):
        sessions = {next(_NUMBERS): Client(server, client.model, 10_000) for server in servers}
        for number, session in sessions.items():
            session.run(
                [Request(CREATE, f"/session-{number}", flags=EPHEMERAL), Request(EXISTS, "/config", flags=1)]
            )
            session.run((Request(EXISTS, f"/absent-{number}-{n}", flags=1) for n in range(100)), NO_NODE)

        client.run([Request(SET, "/config", noise(100))])
        for number, session in sessions.items():
            session.run([Request(SYNC, "/")])
            assert session.event_count == 1, f"{session.server} has sent {session.event_count} events"
            if number % 5:
                session.close()
            else:
                session.disconnect()
