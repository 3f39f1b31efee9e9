"""The recipes on three members of each product: the library's tests, and nodes shared with Curator."""

import contextlib
import json
import os
import subprocess
import tempfile
from pathlib import Path
from subprocess import PIPE

import pytest

from system.conformance.common import HERE, start_on_loopback
from system.kit.clock import until, within
from system.kit.ensemble import serve
from system.kit.programs import CACHE, QUORATE, TESTS, Product, install, setup

KILL_EVERY = 3
LEADER_TEST = "leaders_may_change"
on_both_products = pytest.mark.parametrize("product", [Product.QUORATE, Product.ZOOKEEPER], ids=str)


def curator(site, hosts):
    """Returns a function that sends a line to Curator.java, and returns its reply."""
    setup("curator")
    command = ["java", "-cp", CACHE / "curator/*", HERE / "Curator.java", hosts]
    process = site.spawn("curator", command, stdin=PIPE, stdout=PIPE)

    def call(line):
        print(line, file=process.stdin, flush=True)
        return process.stdout.readline().strip()

    return call


def build_library_tests() -> str:
    """Returns the program of tests/it. Under cargo, kills would count while it waits for another build."""
    cargo = "cargo test --locked --workspace --test it --no-run --message-format json"
    messages = map(json.loads, install("env", "--chdir", TESTS.parent, *cargo.split()).splitlines())
    return next(one["executable"] for one in messages if one.get("executable") and one["profile"]["test"])


@pytest.mark.ci
@on_both_products
def test_library(site, product):
    command = [build_library_tests(), "--test-threads=2"]
    ensemble = start_on_loopback(site, product, {})
    env = os.environ | {"QUORATE_RECIPES_SERVERS": ensemble.connect_string}
    site.run([*command, "recipes::faults", "recipes::promises", "--skip", LEADER_TEST], env=env)

    tests, kills = site.spawn("library", [*command, LEADER_TEST], env=env, stdout=None, stderr=None), 0
    while not within(KILL_EVERY, lambda: tests.poll() is not None):
        leader = ensemble.leader()
        leader.kill()
        leader.start()
        serve([leader])
        kills += 1
    assert tests.returncode == 0
    assert kills >= 3


@pytest.mark.ci
@on_both_products
def test_with_curator(site, product):
    hosts = start_on_loopback(site, product, {}).connect_string
    java = curator(site, hosts)

    @contextlib.contextmanager
    def quorate(words, *command):
        command = [QUORATE, *words.split(), "--server", hosts, *command]
        process = site.spawn("quorate", command, stdin=PIPE, stdout=PIPE)
        yield process
        process.kill()

    def status(words, *command):
        with quorate(words, *command) as process:
            return process.wait()

    def hold(words):
        """Starts a command that prints a line when it holds, and ends with its input."""
        return quorate(words, "--", "sh", "-c", "echo; cat")

    for lock, options in [("mutex", ""), ("writer", "--shared"), ("semaphore", "--permits 1")]:
        words = f"lock /{lock} {options}"
        assert (java(lock), java("acquire 30")) == ("done", "true")
        assert status(words + " --timeout 1s", "--", "true") == 124, "two holders of the " + lock
        with hold(words) as holder:
            assert java("release") == "done"
            assert holder.stdout.readline()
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
    assert java("resign") == "done"
    assert status("elect /election", "--", "true") == 0

    assert java("close") == "done"
    assert status("barrier wait /barrier --timeout 1s") == 124
    assert status("barrier open /barrier") == 0
    assert java("wait 30") == "true"
    assert status("barrier close /barrier") == 0
    until("Curator waits", lambda: java("wait 1") == "false", 30)
    assert java("open") == "done"
    assert status("barrier wait /barrier") == 0


@pytest.mark.skipif("RECIPES_FIGURES" not in os.environ, reason="a measurement, which tests/figures starts")
def test_figures(new_site):
    """A lock changes hands at least twice as often as with Curator on Apache ZooKeeper."""
    waiters, seconds = (1, 10, 500), 5

    def start_on_disk(site, product):
        # The usual directory is in memory, where a sync costs nothing.
        site.directory = Path(site.enter_context(tempfile.TemporaryDirectory(dir=site.logs)))
        return start_on_loopback(site, product, {}, env={"LD_PRELOAD": ""}).connect_string

    with new_site("zookeeper") as site:
        java = curator(site, start_on_disk(site, Product.ZOOKEEPER))
        java("measure 10 15")  # until the JVMs have compiled their code
        theirs = {count: int(java(f"measure {count} {seconds}")) for count in waiters}
    with new_site("quorate") as site:
        hosts, ours = start_on_disk(site, Product.QUORATE), {}
        for count in waiters:
            words = f"bench lock --server {hosts} --json --duration {seconds} --waiters {count}".split()
            ours[count] = json.loads(subprocess.check_output([QUORATE, *words]))["handOversPerSecond"]

    print()
    for count, our in ours.items():
        print(f"| {count} | {theirs[count]:,}/s | {our:,}/s | {our / theirs[count]:.1f}\u00d7 |")
    assert not [count for count in waiters if ours[count] < 2 * theirs[count]]
