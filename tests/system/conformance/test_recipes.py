#!/usr/bin/env python3
"""recipes LAUNCHER... | figures: tests the recipes on three real members.

The library's tests run on them, one of them while the leader is killed every few seconds. Then Curator and the commands of
`quorate` share locks, an election and a barrier. With `figures`, it measures instead how often a lock changes hands: with
Curator on Apache ZooKeeper, and with the library on Quorate.
"""
import contextlib
import json
import os
import subprocess
import sys

import kit

KILL_EVERY = 3
LEADER_TEST = "leaders_may_change"


@contextlib.contextmanager
def serving(kind):
    ensemble = kit.Ensemble(kit.workdir("recipes"), 3, kit.PORTS["recipes"], ["maxClientCnxns=0"])
    try:
        ensemble.launch(kind, "start")
        yield ensemble, ",".join(ensemble.hosts)
    finally:
        ensemble.kill(kind)


@contextlib.contextmanager
def running(*command, **options):
    with subprocess.Popen(command, stdin=subprocess.PIPE, text=True, bufsize=1, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def curator(hosts):
    """Gives a function that sends a line to Curator.java, and returns its reply."""
    java = ["java", "-cp", kit.HOME + "/curator/*", kit.HERE + "/lib/curator/Curator.java", hosts]
    with running(*java, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        def call(line):
            print(line, file=process.stdin)
            return process.stdout.readline().strip()
        yield call


def library_tests(hosts, *filters):
    command = ["cargo", "test", "--locked", "--workspace", "--test", "it", "--", "--test-threads=2", *filters]
    return running(*command, cwd=kit.ROOT, env=dict(os.environ, QUORATE_RECIPES_SERVERS=hosts))


def test_library(kind, ensemble, hosts):
    with library_tests(hosts, "recipes::faults", "recipes::promises", "--skip", LEADER_TEST) as tests:
        assert tests.wait() == 0, "the library's tests have failed"

    kills = 0
    with library_tests(hosts, LEADER_TEST) as tests:
        while not kit.poll(KILL_EVERY, lambda: tests.poll() is not None):
            for i in [i for i, host in enumerate(ensemble.hosts, 1) if kit.srvr(host)[0] == "leader"]:
                for command in ("kill", "up", "wait"):
                    ensemble.launch(kind, command, i)
                kills += 1
        assert tests.returncode == 0 and kills >= 3, "status %d after %d kills" % (tests.returncode, kills)
    print("%s: %d leaders killed" % (kind, kills))


def test_with_curator(hosts, java):
    def quorate(words, *command):
        return running(kit.binary(), *words.split(), "--server", hosts, *command, stdout=subprocess.PIPE)

    def status(words, *command):
        with quorate(words, *command) as process:
            return process.wait()

    def hold(words):
        """Starts a command that prints a line when it holds, and ends with its input."""
        return quorate(words, "--", "sh", "-c", "echo; cat")

    for lock, options in [("mutex", ""), ("writer", "--shared"), ("semaphore", "--permits 1")]:
        words = "lock /%s %s" % (lock, options)
        assert (java(lock), java("acquire 30")) == ("done", "true")
        assert status(words + " --timeout 1s", "--", "true") == 124, "two holders of the " + lock
        with hold(words) as holder:
            assert java("release") == "done" and holder.stdout.readline()
            assert java("acquire 1") == "false", "two holders of the " + lock
            holder.stdin.close()
            assert (java("acquire 30"), java("release")) == ("true", "done")

    with hold("elect /election --name rust") as leader:
        assert leader.stdout.readline()
        assert (java("stand"), java("lead 1"), java("leader")) == ("done", "false", "rust")
        leader.stdin.close()
        assert java("lead 30") == "true"
    with quorate("elect /election --show") as show:
        assert show.stdout.readline().startswith("leader java ")
    assert status("elect /election --timeout 1s", "--", "true") == 124
    assert java("resign") == "done" and status("elect /election", "--", "true") == 0

    assert java("close") == "done" and status("barrier wait /barrier --timeout 1s") == 124
    assert status("barrier open /barrier") == 0 and java("wait 30") == "true"
    assert status("barrier close /barrier") == 0
    kit.until("Curator waits", 30, lambda: java("wait 1") == "false")
    assert java("open") == "done" and status("barrier wait /barrier") == 0


def test(kind):
    with serving(kind) as (ensemble, hosts):
        with curator(hosts) as java:
            test_with_curator(hosts, java)
        test_library(kind, ensemble, hosts)
    return []


def figures(waiters=(1, 10, 500), seconds=5):
    """Prints a row for each number of waiters, and returns the floors that are missed."""
    with serving("zookeeper") as (_, hosts), curator(hosts) as java:
        java("measure 10 15")  # until the JVMs have compiled their code
        theirs = [int(java("measure %d %d" % (count, seconds))) for count in waiters]
    with serving("quorate") as (_, hosts):
        command = [kit.binary(), "bench", "lock", "--server", hosts, "--json", "--duration", str(seconds), "--waiters"]
        ours = [json.loads(subprocess.check_output([*command, str(count)]))["handOversPerSecond"] for count in waiters]

    rows = list(zip(waiters, theirs, ours))
    for count, their, our in rows:
        print(f"| {count} | {their:,}/s | {our:,}/s | {our / their:.1f}× |")
    return ["less than twice as many with %d waiters" % count for count, their, our in rows if our < 2 * their]


def main():
    kinds = kit.arguments(__doc__)
    kit.setup("curator")
    if list(kinds) == ["figures"]:
        kit.prepare("zookeeper", "quorate")
        return kit.report("recipes", figures(), "a lock changes hands at least twice as often as with Curator on ZooKeeper")
    kit.prepare(*kinds)
    return kit.run_each("recipes", kinds, test, "the recipes keep their promises, also together with Curator")


if __name__ == "__main__":
    sys.exit(main())
