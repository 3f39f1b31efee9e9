"""The recipes on three members of each product: the library's tests, and nodes shared with Curator."""

import contextlib
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path
from subprocess import PIPE

import pytest

from system.conformance.common import FIRST_PORT, HERE, OPEN, start_on_loopback
from system.kit.clock import until, within
from system.kit.ensemble import Ensemble, cut_off, kill, paused, serve, start
from system.kit.programs import CACHE, QUORATE, TESTS, Product, install, setup
from system.kit.security import OWNER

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
    if built := os.environ.get("QUORATE_IT_BIN"):
        return built
    cargo = "cargo test --locked --workspace --test it --no-run --message-format json"
    messages = map(json.loads, install("env", "--chdir", TESTS.parent, *cargo.split()).splitlines())
    return next(one["executable"] for one in messages if one.get("executable") and one["profile"]["test"])


def start_secured(site, product):
    ensemble = Ensemble(site, product, settings=OPEN, first_port=FIRST_PORT, secured=True)
    ensemble.start()
    return ensemble


@on_both_products
@pytest.mark.parametrize("security", [pytest.param("open", marks=pytest.mark.ci), "secured"])
def test_library(site, product, security):
    # The tests whose names begin with `secured` start servers of their own.
    command = [build_library_tests(), "--test-threads=2", "--skip", "::secured"]
    if security == "secured":
        ensemble, modules = start_secured(site, product), ["recipes::faults"]
        env = os.environ | {"QUORATE_RECIPES_LOGIN": ":".join([*OWNER, str(site.certificates)])}
    else:
        ensemble, modules = start_on_loopback(site, product, {}), ["recipes::faults", "recipes::promises"]
        env = dict(os.environ)
    env["QUORATE_RECIPES_SERVERS"] = ensemble.connect_string
    site.run([*command, *modules, "--skip", LEADER_TEST], env=env)

    tests, kills = site.spawn("library", [*command, LEADER_TEST], env=env, stdout=None, stderr=None), 0
    while not within(KILL_EVERY, lambda: tests.poll() is not None):
        leader = ensemble.leader()
        leader.kill()
        leader.start()
        serve([leader])
        kills += 1
    assert tests.returncode == 0
    assert kills >= 3


def secured_flags(site, password=OWNER[1]) -> list:
    """Returns the options for the authority, the certificate and SASL, in this order."""
    file = site.directory / password
    file.write_text(password)
    tls = ["--tls-ca", site.certificates / "ca.pem", "--tls-cert", site.certificates / "client.pem"]
    return [*tls, "--sasl-user", OWNER[0], "--sasl-password-file", file]


@on_both_products
def test_commands_outlast_faults_when_secured(site, product):
    ensemble = start_secured(site, product)
    flags = ["--server", ensemble.connect_string, *secured_flags(site)]

    def spawn(name, words, *command):
        return site.spawn(name, [QUORATE, *words.split(), *flags, *command], stdin=PIPE)

    def wait_for(name, text):
        until(f"{name} prints {text}", lambda: text in (site.logs / f"{name}.log").read_text(), 60)

    # The servers grant 40 s, so a holder bears 20 s.
    holder = spawn("holder", "lock /lock --session-timeout 3m", "--", "sh", "-c", "echo holding; cat")
    wait_for("holder", "holding")
    waiter = spawn("waiter", "lock /lock --session-timeout 3m", "--", "true")
    watcher, shell = spawn("watcher", "config watch /value"), spawn("shell", "shell")
    print("addWatch /value\ncreate /ready", file=shell.stdin, flush=True)
    wait_for("shell", "Created /ready")

    leader = ensemble.leader()
    leader.kill()
    start([leader])
    serve(ensemble)

    # Two hung members leave no quorum, and the third is down.
    leader = ensemble.leader()
    with paused([member for member in ensemble if member is not leader]):
        kill([leader])
        start([leader])
        late = spawn("late", "lock /other --session-timeout 40s", "--", "true")
        time.sleep(11)
    serve(ensemble)

    site.run([QUORATE, "config", "set", "/value", "afterwards", *flags])
    wait_for("watcher", "afterwards")
    until("the shell watches", lambda: touch_value(site, flags), 60)
    assert [process.poll() for process in (holder, waiter, watcher, shell)] == [None] * 4
    holder.stdin.close()
    assert [process.wait(60) for process in (holder, waiter, late)] == [0] * 3


def touch_value(site, flags) -> bool:
    """Returns whether the shell has seen a write. A persistent watch misses those before its reconnect."""
    site.run([QUORATE, "config", "set", "/value", "again", *flags])
    return "NodeDataChanged" in (site.logs / "shell.log").read_text()


def test_read_only_shell_moves_to_a_writable_server(site):
    ensemble = Ensemble(
        site, settings=OPEN | {"readonlymode.enabled": "true", "localSessionsEnabled": "true"}
    )
    alone, *others = ensemble
    ensemble.start()
    kill(others)

    with cut_off([alone], others):
        until("the member is read-only", lambda: alone.mode() == "read-only", 60)
        shell = site.spawn("shell", [QUORATE, "shell", "-r", "--server", ensemble.connect_string], stdin=PIPE)
        print("ls /", file=shell.stdin, flush=True)
        until("the shell reads", lambda: "[zookeeper]" in (site.logs / "shell.log").read_text(), 60)
        start(others)

        def can_write():
            print("create -s /a", file=shell.stdin, flush=True)
            return within(1, lambda: "Created" in (site.logs / "shell.log").read_text())

        until("the shell writes", can_write, 60)


@on_both_products
def test_diagnosis(site, product):
    hosts, flags = start_secured(site, product).connect_string, secured_flags(site)
    for options, reason in [
        ([], "accepts only TLS"),
        (flags[:2], "certificate"),
        (["--tls-ca", flags[3], *flags[2:]], "is not in the trust store"),
        (flags[:4], "requires a user"),
        (secured_flags(site, "wrong"), "wrong user or password"),
    ]:
        command = [QUORATE, "config", "get", "/a", "--server", hosts, "--session-timeout", "40s", *options]
        process = site.spawn("quorate", command, stderr=PIPE)
        assert reason in process.communicate(timeout=20)[1]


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


@pytest.mark.skipif("FIGURES_FACTORY" not in os.environ, reason="a measurement, which tests/figures starts")
def test_figures(new_site, monkeypatch):
    """A contended lock changes hands at least a quarter more often than with Curator on ZooKeeper."""
    waiters, seconds = (1, 10, 500), 5
    factory = f"org.apache.zookeeper.server.{os.environ['FIGURES_FACTORY']}ServerCnxnFactory"
    # The kit's JVMs are tuned for a cheap start, not for speed.
    options = ["-Dzookeeper.admin.enableServer=false", f"-Dzookeeper.serverCnxnFactory={factory}"]
    monkeypatch.setattr("system.kit.programs.JAVA", ["java", *options])

    def start_on_disk(site, product):
        # The usual directory is in memory, where a sync costs nothing.
        site.directory = Path(site.enter_context(tempfile.TemporaryDirectory(dir=site.logs)))
        return start_on_loopback(site, product, {}, env={"LD_PRELOAD": ""}).connect_string

    with new_site("zookeeper") as site:
        java = curator(site, start_on_disk(site, Product.ZOOKEEPER))
        # The JVMs are warm once half a minute has set no record.
        rates = []
        while len(rates) < 6 or max(rates[-3:]) > 1.03 * max(rates[:-3]):
            rates.append(int(java("measure 10 10")))
        theirs = {count: int(java(f"measure {count} {seconds}")) for count in waiters}
    with new_site("quorate") as site:
        hosts, ours = start_on_disk(site, Product.QUORATE), {}
        for count in waiters:
            words = f"bench lock --server {hosts} --json --duration {seconds} --waiters {count}".split()
            ours[count] = json.loads(subprocess.check_output([QUORATE, *words]))["handOversPerSecond"]

    print()
    for count, our in ours.items():
        print(f"| {count} | {theirs[count]:,}/s | {our:,}/s | {our / theirs[count]:.1f}\u00d7 |")
    assert not [count for count in waiters if count > 1 and ours[count] < 1.25 * theirs[count]]
