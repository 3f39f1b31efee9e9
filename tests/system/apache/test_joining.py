#!/usr/bin/env python3
"""joining MIX...: tests that members without data catch up while clients write.

MIX is three launchers, separated by commas; the last one leads. Each of the others is killed and started without data several
times, under writes that never pause. A Quorate member must fetch the tree exactly once each time, and in the end all members
must hold the same tree.
"""
import select
import subprocess
import sys

import kit

kit.in_venv()

from kazoo.exceptions import KazooException  # noqa: E402

from lib import clients, crosscheck  # noqa: E402

# Enough data that the transfer of the tree takes a while.
NODES, BYTES = 2000, 20000
ROUNDS, WRITERS = 3, 3
SESSION = 30
# Log lines of a member: it received the leader's tree, it has to synchronize again, its tree has another digest.
FETCHED, REPEATED, DIFFERS = "received a snapshot", "to synchronize again", "digest"


def fill(host):
    client = clients.connect(host, SESSION)
    client.ensure_path("/joining")
    for reply in [client.create_async("/joining/n%d" % i, b"x" * BYTES) for i in range(NODES)]:
        reply.get()
    clients.close(client)


def write(host):
    """Sends writes of every kind, 200 at a time, until standard input ends."""
    client, turn = clients.connect(host, SESSION), 0
    print("writing", flush=True)
    while not select.select([sys.stdin], [], [], 0)[0]:
        turn += 1
        replies = []
        for i in range(50):
            n = (turn * 50 + i) * 7919 % NODES
            replies += [client.set_async("/joining/n%d" % n, b"%d" % turn * 50),
                        client.create_async("/joining/n%d/c-" % n, b"", sequence=True, ephemeral=i % 2 == 0),
                        client.create_async("/joining/t%d" % i, b"t"), client.delete_async("/joining/t%d" % i)]
        for reply in replies:
            try:
                reply.get()
            except KazooException:
                pass  # another writer created or deleted the node first
    clients.close(client)


def rejoin(ensemble, mix, i):
    """Restarts a member without data. Returns the problems of its synchronization."""
    kind = mix.split(",")[i - 1]
    ensemble.launch(mix, "kill", i)
    ensemble.launch(mix, "wipe", i)
    begin = len(ensemble.log(i))
    ensemble.launch(mix, "up", i)
    ensemble.launch(mix, "wait", i)
    log = ensemble.log(i)[begin:]
    print("member %d (%s) is in sync" % (i, kind))
    if kind != "quorate":
        return []
    failures = [] if log.count(FETCHED) == 1 else ["it fetched the tree %d times" % log.count(FETCHED)]
    return failures + [line for line in log.splitlines() if REPEATED in line or DIFFERS in line]


def test(mix):
    ensemble, writers = kit.Ensemble(kit.workdir("joining"), 3, kit.PORTS["joining"]), []
    leader = ensemble.hosts[2]
    try:
        ensemble.launch(mix, "start")
        fill(leader)
        for _ in range(WRITERS):
            writers.append(subprocess.Popen([sys.executable, __file__, "write", leader], stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            assert writers[-1].stdout.readline(), "a writer did not start"
        failures = ["member %d: %s" % (i, failure) for i in (1, 2) * ROUNDS for failure in rejoin(ensemble, mix, i)]

        for writer in writers:
            writer.stdin.close()
            writer.wait(60)
        crosscheck.check(ensemble.hosts)
        return failures + ([] if kit.srvr(leader)[0] == "leader" else ["member 3 does not lead"])
    finally:
        for writer in writers:
            writer.kill()
            writer.wait()
        ensemble.kill(mix)


def main():
    if sys.argv[1:2] == ["write"]:
        return write(sys.argv[2])
    mixes = kit.arguments(__doc__)
    kit.prepare(*mixes)
    return kit.run_each("joining", mixes, test, "members without data caught up under load")


if __name__ == "__main__":
    sys.exit(main())
