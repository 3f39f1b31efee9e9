"""Checks that the members of an ensemble hold the same data. Import this module after `kit.in_venv()`."""
from kazoo.exceptions import KazooException

import kit
from lib import clients

# A server records its digest every 128 txns.
DIGEST_TXNS = 300


def check(hosts):
    """Fails unless a write through any member is visible on all others, and all have the same tree and digest."""
    members = []
    try:
        for host in hosts:
            members.append(clients.connect(host, 20))
        members[0].ensure_path("/crosscheck")
        for i, writer in enumerate(members, 1):
            path = writer.create("/crosscheck/by-%d-" % i, b"from %d" % i, sequence=True)
            for reader, host in zip(members, hosts):
                catch_up(reader, host)
                assert reader.exists(path) and reader.get(path)[0] == b"from %d" % i, "%s lacks %s" % (host, path)
            replies = [writer.create_async(path + "/n", b"x" * size, sequence=True) for size in range(DIGEST_TXNS)]
            for child in [reply.get(30) for reply in replies][::2]:
                writer.delete_async(child)
            clients.sync_between_writes(writer, "/crosscheck")

        for member, host in zip(members, hosts):
            catch_up(member, host)
        first, *others = map(read_tree, members)
        for i, tree in enumerate(others, 2):
            assert tree == first, "members 1 and %d differ: %r" % (i, sorted(tree ^ first, key=repr)[:5])
        differences = compare_digests(hosts)
        assert not differences, differences[0]
    finally:
        clients.close(*members)


def compare_digests(hosts):
    """Returns a failure unless the latest zxid that `hash` reports on all hosts has one digest."""
    lines = [[line.split(":") for line in kit.word(host, "hash").splitlines() if ":" in line] for host in hosts]
    digests = [{int(zxid, 16): digest.strip() for zxid, digest in pairs} for pairs in lines]
    common = set(digests[0]).intersection(*digests[1:])
    if common and len({member[max(common)] for member in digests}) == 1:
        return []
    return ["the latest digests differ: %r" % [sorted(member.items())[-3:] for member in digests]]


def catch_up(client, host):
    """Makes a member apply every write that any client has a reply for.

    A leader of Apache ZooKeeper replies to a sync of its own client at once, and may have applied less by then than a
    follower has already reported to its clients. A write through the leader waits for all earlier ones.
    """
    text = kit.word(host, "srvr")
    if "Mode: leader" in text and "quorate" not in text:
        client.set("/crosscheck", b"")
    client.sync("/")


def read_tree(client):
    """Returns path, data and stat of every node except the membership. An unreadable node has the name of its error."""
    client.sync("/")
    nodes, paths = set(), ["/"]
    while paths:
        path = paths.pop()
        if path == "/zookeeper/config":
            continue
        try:
            data, stat = client.get(path)
            paths += [path.rstrip("/") + "/" + name for name in client.get_children(path)]
            nodes.add((path, data, tuple(stat)))
        except KazooException as error:
            nodes.add((path, type(error).__name__))
    return nodes
