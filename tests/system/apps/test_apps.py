"""Runs real systems, each on a new ensemble of three whose leader is killed every half minute.

The servers have the settings of docs/develop/systems.md. See tests/apps/README.md.
"""

import fcntl
import os
import shutil
import sys
import time
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from system.apps import manual
from system.apps.manual import APPS
from system.kit.clock import until
from system.kit.ensemble import OPEN
from system.kit.programs import WITHOUT_CAPABILITIES, Product, install
from system.kit.sidecar import restart_in_turn, start_sidecar

HOME = Path(os.environ.get("SYSTEMS_HOME") or "~/.cache/quorate-systems").expanduser().resolve()
PRODUCT = Product(os.environ.get("SYSTEMS_PRODUCT", "quorate"))
SYSTEMS = sorted(script.parent.name for script in APPS.glob("*/test"))
# Systems whose scripts start another system, too.
DEPENDENCIES = {"sqoop": ["hbase"]}
# The systems use ports from 25700.
PORT = 25300
# In seconds; longer than the longest session timeout of the systems, Patroni's 20 s, and a tick. A new leader
# restarts all timeouts, so with a shorter interval a killed process's ephemeral nodes would never expire.
KILL_INTERVAL = 30
# The shell is process 1 of a new PID namespace: it reaps orphans, and when it exits, the kernel kills all
# processes that are left. A script normally takes a few minutes.
ISOLATE = ["unshare", "--uts", "--pid", "--mount-proc", "--fork", "--kill-child"]
INIT = 'echo localhost >/proc/sys/kernel/hostname && timeout --verbose 20m "$0"; exit'


def test_manual_has_no_untested_settings():
    assert not manual.without_script(SYSTEMS)


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("name", SYSTEMS)
def test_system(site, ensemble, name):
    directory, running = prepare(site, ensemble, name)
    write_large_request(running)

    script = start_script(site, name, directory, ZK_HOSTS=running.connect_string)
    check_script(script, directory, lambda is_due, is_spared: is_due and not is_spared, kill_leader, running)
    unused = manual.unused(name, directory, [member.endpoint for member in running])
    assert not unused, "in docs/develop/systems.md, but not in the test"


@pytest.mark.timeout(3600)
@pytest.mark.skipif(PRODUCT != Product.QUORATE, reason="only Quorate has sidecars")
@pytest.mark.parametrize("name", ["flink", "hama", "hedwig"])
def test_rolling_restarts_behind_a_sidecar(site, ensemble, name):
    directory, running = prepare(site, ensemble, name)
    script = start_script(site, name, directory, ZK_HOSTS=start_sidecar(running).endpoint, SIDECAR="yes")
    # The steps that cannot bear a lost connection get one restart after the other.
    check_script(script, directory, lambda is_due, is_spared: is_due or is_spared, restart_in_turn, running)


def install_system(name, directory):
    """Installs a system. Returns the directory for its run, which is then empty."""
    install("env", f"SYSTEMS_HOME={HOME}", APPS / "setup", name, *DEPENDENCIES.get(name, []))
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return directory


def prepare(site, ensemble, name):
    """Installs a system. Returns its empty directory, and a serving ensemble."""
    directory = install_system(name, HOME / "run" / name)
    # On a real disk, whose syncs take time.
    site.directory = directory / "ensemble"

    # Apache ZooKeeper reads `jute.maxbuffer` only as a system property.
    settings = dict(line.split("=", 1) for line in manual.server_settings() if "=" in line)
    properties = {key: settings.pop(key) for key in list(settings) if key.startswith("jute.")}
    return directory, ensemble(
        PRODUCT,
        highest_leads=True,
        first_port=PORT,
        has_client_addresses=True,
        settings=OPEN | settings,
        properties=properties,
    )


def write_large_request(ensemble):
    """Creates nodes of 3 MB in one multi, as some systems do. It needs the manual's `jute.maxbuffer`."""
    client = KazooClient(ensemble.connect_string)
    client.start(20)
    paths = [f"/large-{i}" for i in range(4)]
    for change in (
        lambda multi, path: multi.create(path, bytes(750000)),
        lambda multi, path: multi.delete(path),
    ):
        multi = client.transaction()
        for path in paths:
            change(multi, path)
        failed = [result for result in multi.commit() if isinstance(result, Exception)]
        assert not failed, failed
    client.stop()


def start_script(site, name, directory, **variables):
    env = dict(os.environ, SYSTEMS_HOME=HOME, KIT_PYTHON=sys.executable, **variables)
    env["WITHOUT_CAPABILITIES"] = " ".join(WITHOUT_CAPABILITIES)
    del env["CLASSPATH"], env["TMPDIR"]
    command = [*ISOLATE, "bash", "-c", INIT, APPS / name / "test"]
    return site.spawn(name, command, cwd=directory, env=env, stdout=None, stderr=None)


def check_script(script, directory, when, fault, ensemble):
    """Applies `fault` to the ensemble whenever `when` is true, until the script ends. That must succeed.

    The script holds kills.lock while it asks to be spared, and counts the lines of kills.log; see lib.sh.
    """
    with open(directory / "kills.lock", "w") as lock, open(directory / "kills.log", "w", buffering=1) as log:
        count, last = 0, time.monotonic()
        while script.poll() is None:
            # A blocking call could wait forever: the script's children inherit its lock and may outlive it.
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                is_spared = False
            except BlockingIOError:
                is_spared = True

            if when(time.monotonic() - last >= KILL_INTERVAL, is_spared):
                fault(ensemble)
                print(time.strftime("%T"), file=log)
                count, last = count + 1, time.monotonic()
            fcntl.flock(lock, fcntl.LOCK_UN)
            time.sleep(0.5)

    print(f"{count} x {fault.__name__}")
    assert script.returncode == 0, f"the system's logs are in {directory}"
    assert count, "the script ended before a fault"


def kill_leader(ensemble):
    """Kills the leader, starts it again, and waits until all members serve."""
    until("all members serve", ensemble.is_serving, 60)
    leader = ensemble.leader()
    leader.kill()
    leader.start()
    until("all members serve again", ensemble.is_serving, 60)
