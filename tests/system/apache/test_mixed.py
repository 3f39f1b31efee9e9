#!/usr/bin/env python3
"""mixed [--tls] [--kill] [--empty] [--files FILES] MIX...: tests Apache ZooKeeper and Quorate as members of one ensemble.

MIX is three launchers, separated by commas: `zookeeper,quorate,quorate` has Quorate as members 2 and 3. The highest id leads a
new ensemble, so the last launcher decides which product leads. Each mix runs kazoo's tests of the client, locks and queues.
After each class of tests, a write through any member must be visible on the others, and all must have the same tree and digest.
"""
import argparse
import json
import os
import pathlib
import random
import signal
import sys
import threading

import kit

kit.in_venv()

from kazoo.client import KazooState  # noqa: E402
from kazoo.exceptions import KazooException  # noqa: E402

from lib import clients, crosscheck  # noqa: E402
from suites.kazoo import suite as kazoo_suite  # noqa: E402

PORT = kit.PORTS["mixed"]
# How often each member is killed. In seconds: the longest time that one is down, and the longest time that all are up.
KILL_ROUNDS, DOWN, UP = 3, 2, 3
# In seconds. An election takes less, even if a JVM starts on a busy machine.
SESSION = 20
WRITERS, HOLDERS = 4, 8
# In seconds. ZooKeeper doubles the interval between two votes from 0.2 s up to a minute: it votes about 50 s and 100 s after its start.
ALONE, REUNITED = 55, 12
# In seconds: until a member has connected to the others, and longer than a report of a vote is valid.
CONNECTED, EXPIRED = 2, 8


def run_kazoo(mix, cfg, files):
    """Runs kazoo's tests on a mix. Returns the failures."""
    audit = pathlib.Path(kit.workdir("mixed"), "audit.jsonl")
    audit.write_text("")
    results = kazoo_suite.run_files(mix, "mixed", files, KAZOO_CFG="\n".join(cfg), KAZOO_AUDIT=str(audit))
    checks = [json.loads(line) for line in audit.read_text().splitlines()]
    failures = ["%s: %s" % (name, failure) for name, failure in [*results.items(), *checks] if failure]
    ensembles = sum(name == "data" for name, _ in checks)
    if not ensembles:
        failures.append("no ensemble was checked")
    print("%s: %d tests on %d ensembles, %d failures" % (mix, len(results), ensembles, len(failures)))
    return failures


def connect(hosts):
    return clients.connect(",".join(hosts), SESSION)


class Load:
    """Clients of all members: writers that create nodes all the time, and holders that only keep their session."""

    def __init__(self, hosts):
        self.hosts, self.acknowledged, self.lost, self.stopped = hosts, set(), [], threading.Event()
        self.parents = ["/writer-%d" % i for i in range(WRITERS)]
        # {ephemeral node: its client}
        self.sessions = {"/session-%d" % i: connect(hosts) for i in range(WRITERS + HOLDERS)}
        for path, client in self.sessions.items():
            client.add_listener(lambda state, path=path: self.on_state(path, state))
            client.create(path, ephemeral=True)

        self.threads = []
        for parent, client in zip(self.parents, self.sessions.values()):
            client.create(parent)
            self.threads.append(threading.Thread(target=self.write, args=(client, parent), daemon=True))
            self.threads[-1].start()

    def on_state(self, path, state):
        if state == KazooState.LOST and not self.stopped.is_set():
            self.lost.append("the session of %s was lost" % path)

    def write(self, client, parent):
        """Creates nodes, ten at a time. One without a reply may exist or not, and its path is never used again."""
        number = 0
        while not self.stopped.wait(0.01):
            paths = ["%s/%d" % (parent, number + i) for i in range(10)]
            number += len(paths)
            for reply in [client.create_async(path, path.encode()) for path in paths]:
                try:
                    self.acknowledged.add(reply.get(60))
                except (KazooException, client.handler.timeout_exception):
                    pass

    def finish(self, unlogged):
        """Stops the load. Returns descriptions of lost writes and sessions. The members `unlogged` may lack writes."""
        self.stopped.set()
        for thread in self.threads:
            thread.join()
        failures = self.lost + ([] if self.acknowledged else ["nothing was written"])
        for path, client in self.sessions.items():
            stat = client.retry(client.exists, path)
            if stat is None or stat.ephemeralOwner != client.client_id[0]:
                failures.append("%s of session 0x%x is %r" % (path, client.client_id[0], stat))

        members = [connect([host]) for host in self.hosts]
        for reply in [members[0].create_async("/digest-", sequence=True) for _ in range(crosscheck.DIGEST_TXNS)]:
            reply.get(30)
        for i, client in enumerate(members, 1):
            # After a write of its own, a member shows every write that was acknowledged before.
            client.create("/seen-", sequence=True)
            missing = self.acknowledged - {"%s/%s" % (parent, name) for parent in self.parents for name in client.get_children(parent)}
            if i in unlogged:
                print("member %d logged fewer txns than it applied, and lacks %d writes" % (i, len(missing)))
            elif missing:
                failures.append("member %d lacks %d acknowledged writes, %s among them" % (i, len(missing), min(missing)))
        failures += crosscheck.compare_digests([host for i, host in enumerate(self.hosts, 1) if i not in unlogged])
        clients.close(*members, *self.sessions.values())
        return failures


def unlogged_members(ensemble):
    """Returns the members of Apache ZooKeeper whose log thread died while they went on applying txns (ZOOKEEPER-4882).

    That happens if their leader's connection breaks while they acknowledge a txn. After the next start they lack the
    txns that were not logged, and no leader sends them again.
    """
    return {i for i in (1, 2, 3) if "Severe unrecoverable error, from thread : SyncThread" in ensemble.log(i)}


def kill_members(mix, cfg, seed):
    """Kills one member after the other under load. Returns descriptions of lost writes and sessions."""
    ensemble, draw = kit.Ensemble(kit.workdir("mixed/killed"), 3, PORT, cfg), random.Random(seed)
    # Each round includes all members, so that both products are killed equally often.
    victims = [i for _ in range(KILL_ROUNDS) for i in draw.sample((1, 2, 3), 3)]
    try:
        ensemble.launch(mix, "start")
        load = Load(ensemble.hosts)
        for i in victims:
            print("killing member %d (%s, %s)" % (i, mix.split(",")[i - 1], kit.srvr(ensemble.hosts[i - 1])[0]))
            ensemble.launch(mix, "kill", i)
            kit.pause(draw.uniform(0, DOWN))
            ensemble.launch(mix, "up", i)
            ensemble.launch(mix, "wait")
            kit.pause(draw.uniform(0, UP))
        failures = load.finish(unlogged_members(ensemble))
        print("%s, seed %d: %d kills, %d acknowledged writes, %d failures"
              % (mix, seed, len(victims), len(load.acknowledged), len(failures)))
        return failures
    finally:
        ensemble.kill(mix)


def empty_disks(mix, cfg):
    """Empties the disks of all Quorate members while the ensemble is down. Returns the failures after its restart."""
    ensemble = kit.Ensemble(kit.workdir("mixed/emptied"), 3, PORT, cfg)
    emptied = [i for i, kind in enumerate(mix.split(","), 1) if kind == "quorate"]
    others = [i for i in (1, 2, 3) if i not in emptied]
    try:
        ensemble.launch(mix, "start")
        members = [connect([host]) for host in ensemble.hosts]
        paths = [members[0].create("/data-", sequence=True) for _ in range(crosscheck.DIGEST_TXNS)]
        # A majority is enough to acknowledge a write. After a write of its own, a member has every earlier one.
        for client in members:
            client.create("/seen-", sequence=True)
        clients.close(*members)
        ensemble.launch(mix, "stop", *emptied)
        ensemble.launch(mix, "stop", *others)
        ensemble.launch(mix, "wipe", *emptied)

        # The others look for a leader until they repeat their votes only rarely.
        ensemble.launch(mix, "up", *others)
        kit.pause(ALONE)
        # The last Quorate member is frozen until all earlier reports of votes have expired.
        ensemble.launch(mix, "up", emptied[-1])
        kit.pause(CONNECTED)
        frozen = ensemble.members(mix)[emptied[-1] - 1]["pid"]
        os.kill(frozen, signal.SIGSTOP)
        ensemble.launch(mix, "up")
        kit.pause(EXPIRED)
        os.kill(frozen, signal.SIGCONT)
        if not kit.poll(REUNITED, lambda: all(kit.srvr(host)[0] for host in ensemble.hosts)):
            return ["no service %d s after all members were running" % REUNITED]

        failures = []
        for i, host in enumerate(ensemble.hosts, 1):
            client = connect([host])
            missing = set(paths) - {"/" + name for name in client.get_children("/")}
            if missing:
                failures.append("member %d lacks %d writes, %s among them" % (i, len(missing), min(missing)))
            clients.close(client)
        print("%s: members %r lost their disks, %d failures" % (mix, emptied, len(failures)))
        return failures
    finally:
        ensemble.kill(mix)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tls", action="store_true", help="use TLS between the members")
    parser.add_argument("--kill", action="store_true",
                        help="then kill the members of the last mix in turn under load; no write and no session may be lost")
    parser.add_argument("--seed", type=int, default=1, help="chooses the order and the timing of the kills")
    parser.add_argument("--empty", action="store_true",
                        help="then empty the disks of the Quorate members of the last mix; the ensemble must come back with all its data")
    parser.add_argument("--files", default="test_client,test_lock,test_queue", help="the files of kazoo's tests (default: %(default)s)")
    parser.add_argument("mixes", nargs="+", metavar="MIX")
    options = parser.parse_args()
    kit.prepare(*options.mixes)

    cfg, last = [], options.mixes[-1]
    if options.tls:
        certificates = kit.certificates(kit.workdir("mixed/quorum-certificates"))
        cfg = ["sslQuorum=true", "ssl.quorum.keyStore.location=%s/server.pem" % certificates,
               "ssl.quorum.trustStore.location=%s/ca.pem" % certificates]
    failures = ["%s: %s" % (mix, failure) for mix in options.mixes for failure in run_kazoo(mix, cfg, options.files.split(","))]
    if options.kill:
        failures += ["%s, killed: %s" % (last, failure) for failure in kill_members(last, cfg, options.seed)]
    if options.empty:
        failures += ["%s, emptied: %s" % (last, failure) for failure in empty_disks(last, cfg)]
    extras = [text for is_on, text in [(options.tls, "TLS"), (options.kill, "kills"), (options.empty, "lost disks")] if is_on]
    return kit.report("mixed", failures, " ".join(options.mixes) + " passed" + (" with " + ", ".join(extras) if extras else ""))


if __name__ == "__main__":
    sys.exit(main())
