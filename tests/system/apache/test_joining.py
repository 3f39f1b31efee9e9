"""Members without data get in sync with a leader of Apache ZooKeeper, under writes that never pause."""

import contextlib
import re
import select
import sys
from subprocess import PIPE

from kazoo.exceptions import KazooException

from system.apache import crosscheck
from system.apache.clients import Kazoo, results
from system.apache.servers import LOCAL, Z38, Q, releases
from system.kit.ensemble import OPEN, serve

# Enough data that the transfer of the tree takes a while.
NODES, BYTES = 2000, 20000
ROUNDS, WRITERS = 3, 3


@releases(ci=Z38)
def test_emptied_member_fetches_one_snapshot_under_load(site, ensemble, apache):
    servers = ensemble([Q, Q, apache], highest_leads=True, settings=OPEN, **LOCAL)
    *followers, leader = servers
    with Kazoo(leader.endpoint, 30) as client:
        client.create("/joining")
        results(client.create_async(f"/joining/n{i}", b"x" * BYTES) for i in range(NODES))

    # Threads would take turns, and leave the leader idle.
    command = [sys.executable, "-c", f"from {__name__} import write; write({leader.endpoint!r})"]
    writers = [site.spawn("writers", command, stdin=PIPE, stdout=PIPE) for _ in range(WRITERS)]
    assert all(writer.stdout.readline() for writer in writers), "a writer did not start"

    for member in followers * ROUNDS:
        member.kill()
        member.wipe()
        begin = len(member.output())
        member.start()
        serve([member])
        log = member.output()[begin:]
        assert log.count("received a snapshot") == 1
        assert not re.search("to synchronize again|digest", log)

    for writer in writers:
        writer.communicate(timeout=60)
    crosscheck.check([server.endpoint for server in servers])
    assert leader.mode() == "leader"


def write(host: str) -> None:
    """Sends writes of every kind, 200 at a time, until standard input ends."""
    turn = 0
    with Kazoo(host, 30) as client:
        print("writing", flush=True)
        while not select.select([sys.stdin], [], [], 0)[0]:
            turn, replies = turn + 1, []
            for i in range(50):
                path = f"/joining/n{(turn * 50 + i) * 7919 % NODES}"
                replies += [
                    client.set_async(path, b"%d" % turn * 50),
                    client.create_async(f"{path}/c-", sequence=True, ephemeral=i % 2 == 0),
                    client.create_async(f"/joining/t{i}", b"t"),
                    client.delete_async(f"/joining/t{i}"),
                ]
            for reply in replies:
                # Another writer may have created or deleted the node first.
                with contextlib.suppress(KazooException):
                    reply.get()
