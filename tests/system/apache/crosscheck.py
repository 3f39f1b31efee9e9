"""Checks that the members of an ensemble hold the same data."""

import contextlib

from kazoo.exceptions import KazooException

from system.apache.clients import Kazoo, results
from system.kit.client import word

# A server records its digest every 128 txns.
DIGEST_TXNS = 300


def check(hosts: list[str]) -> None:
    """Fails unless a write through any member is visible on all, and all have the same tree and digest."""
    with contextlib.ExitStack() as stack:
        clients = {host: stack.enter_context(Kazoo(host)) for host in hosts}
        clients[hosts[0]].ensure_path("/crosscheck")
        for name, writer in clients.items():
            path = writer.create("/crosscheck/by-", name.encode(), sequence=True)
            for host, reader in clients.items():
                _sync(reader, host)
                assert reader.get(path)[0] == name.encode(), f"{host} has other data in {path}"
            replies = [writer.create_async(f"{path}/n", b"x" * n, sequence=True) for n in range(DIGEST_TXNS)]
            for child in results(replies)[::2]:
                writer.delete_async(child)
            writer.sync_between_writes("/crosscheck")

        for host, client in clients.items():
            _sync(client, host)
        first, *others = map(_read_tree, clients.values())
        for host, tree in zip(hosts[1:], others, strict=True):
            assert tree == first, f"{hosts[0]} and {host} differ: {sorted(tree ^ first, key=repr)[:5]}"
        check_digests(hosts)


def check_digests(servers) -> None:
    """Fails unless the latest zxid that `hash` reports on all servers has one digest."""
    lines = [[line.split(":") for line in word(one, "hash").splitlines() if ":" in line] for one in servers]
    digests = [{int(zxid, 16): digest.strip() for zxid, digest in pairs} for pairs in lines]
    latest = [sorted(member.items())[-3:] for member in digests]
    common = set(digests[0]).intersection(*digests[1:])
    assert common, f"the digests have no zxid in common: {latest}"
    assert len({member[max(common)] for member in digests}) == 1, f"the digests differ: {latest}"


def _sync(client: Kazoo, host: str) -> None:
    """Makes a member apply every write that any client has a reply for.

    A leader of Apache ZooKeeper replies to a sync at once, and may have applied less by then than a follower
    has reported to its clients. A write through the leader waits for all earlier ones.
    """
    text = word(host, "srvr")
    if "Mode: leader" in text and "quorate" not in text:
        client.set("/crosscheck", b"")
    client.sync("/")


def _read_tree(client: Kazoo) -> set[tuple]:
    """Returns path, data and stat of all nodes but the membership. An unreadable node has an error."""
    client.sync("/")
    nodes, paths = set(), ["/"]
    while paths:
        batch, paths = set(paths[:200]) - {"/zookeeper/config"}, paths[200:]
        replies = {path: (client.get_async(path), client.get_children_async(path)) for path in batch}
        for path, pending in replies.items():
            try:
                node, children = results(pending)
                paths += [f"{path.rstrip('/')}/{name}" for name in children]
                nodes.add((path, *node))
            except KazooException as error:
                nodes.add((path, type(error).__name__))
    return nodes
