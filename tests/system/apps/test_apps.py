#!/usr/bin/env python3
"""Runs real systems, each on a new ensemble of three whose leader is killed every half minute.

The servers have the settings of docs/develop/systems.md. A system fails if its script fails, or if its section of that page has a
setting or a version that the script did not use. Downloads, data and logs go to $SYSTEMS_HOME (~/.cache/quorate-systems).

The exit status is 1 if a system failed, and otherwise 77 if one was skipped.
"""
import argparse
import fcntl
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "conformance"))
import kit  # noqa: E402
import manual  # noqa: E402

HOME = Path(os.environ.get("SYSTEMS_HOME") or "~/.cache/quorate-systems").expanduser().resolve()
SYSTEMS = sorted(script.parent.name for script in HERE.glob("*/test"))
# Systems whose scripts start another system, too.
DEPENDENCIES = {"sqoop": ["hbase"]}
# The systems use ports from 25700.
PORT = 25300
# In seconds; longer than the longest session timeout of the systems, Patroni's 20 s, and a tick. A new leader restarts all
# timeouts, so with a shorter interval the ephemeral nodes of a killed process would never expire.
KILL_INTERVAL = 30
# The time limit of a script, which normally takes a few minutes.
TIMEOUT = "20m"
# Runs a command with loopback as its only network, since some systems listen on all addresses or on fixed ports. The shell is
# process 1 of a new PID namespace: it reaps orphans, and when it exits, the kernel kills all processes that are left.
ISOLATE = ["unshare", "--net", "--uts", "--pid", "--mount-proc", "--fork", "--kill-child",
           "bash", "-c", 'ip link set lo up && echo localhost >/proc/sys/kernel/hostname && "$@"; exit', "bash"]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", metavar="NAME", nargs="*", help="default: " + " ".join(SYSTEMS))
    parser.add_argument("--list", action="store_true", help="print the names of the systems")
    parser.add_argument("--launcher", default="quorate", choices=["quorate", "zookeeper", "zookeeper-3.8"],
                        help="the server of the ensemble (default: quorate)")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    unknown = set(options.names) - set(SYSTEMS)
    if unknown:
        parser.error("unknown system: %s; see --list" % " ".join(sorted(unknown)))

    if options.list:
        print("\n".join(SYSTEMS))
        return 0
    if options.isolated:
        return test(options.names[0], options.launcher)

    untested = manual.without_script(SYSTEMS)
    if untested:
        sys.exit("docs/develop/systems.md has settings that no script tests: " + " ".join(untested))
    # An exception makes `subprocess` kill the running system.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    return run_all(options.names or SYSTEMS, options.launcher)


def run_all(names, launcher):
    """Installs and tests one system after the other, and prints the summary. Returns the exit status."""
    passed, failed, skipped = [], [], []
    for name in names:
        try:
            obstacle = install(name, launcher)
        except subprocess.CalledProcessError as error:
            failed.append(name)
            print("%s FAILED: its setup exited with status %d" % (name, error.returncode), flush=True)
            continue
        if obstacle:
            skipped.append("%s (%s)" % (name, obstacle))
            print("%s skipped: %s" % (name, obstacle), flush=True)
            continue

        status = subprocess.call(ISOLATE + [sys.executable, str(HERE / "run"), "--isolated", "--launcher", launcher, name])
        (failed if status else passed).append(name)
        print("%s FAILED; logs are in %s" % (name, HOME / "run" / name) if status else name + " passed", flush=True)

    summary = "%d passed, %d failed" % (len(passed), len(failed)) + (": " + " ".join(failed) if failed else "")
    print("skipped: %s; %s" % (", ".join(skipped), summary) if skipped else summary)
    return 1 if failed else 77 if skipped else 0


def install(name, launcher):
    """Installs what a system needs. Returns the reason why the system cannot run here, or None. Raises if a setup fails."""
    if os.geteuid() != 0:
        return "namespaces need root"

    kit_parts = ["kazoo"] + ([launcher] if launcher == "zookeeper-3.8" else [])
    for command in ([HERE.parent / "conformance/setup", *kit_parts], [HERE / "setup", name, *DEPENDENCIES.get(name, [])]):
        setup = subprocess.run(command, env=dict(os.environ, SYSTEMS_HOME=HOME))
        if setup.returncode == kit.SKIPPED:
            return "cannot install its packages"
        setup.check_returncode()
    if subprocess.call(ISOLATE + ["true"]):
        return "cannot create namespaces"
    return None


def test(name, launcher):
    """Runs a system on a new ensemble, inside the namespaces. Returns None, or the failures as text."""
    kit.in_venv()
    directory = HOME / "run" / name
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)

    # Apache ZooKeeper reads `jute.maxbuffer` only as a system property. The launchers write properties to zoo.cfg, too.
    settings = manual.server_settings()
    properties = [line for line in settings if line.startswith("jute.")]
    ensemble = kit.Ensemble(str(directory / "ensemble"), 3, PORT, cfg=[line for line in settings if line not in properties])
    ensemble.env["CONF_PROPS"] = "\n".join(properties)
    ensemble.launch(launcher, "start")
    write_large_request(ensemble)

    began = time.monotonic()
    status, kills = run_script(name, directory, ensemble, launcher)
    print("%s: %d s on %s, leaders killed: %d" % (name, time.monotonic() - began, launcher, kills), flush=True)
    if status:
        return "%s: the script exited with status %d" % (name, status)
    if not kills:
        return "%s: the script ended before a leader was killed" % name
    unused = manual.unused(name, directory, ensemble.hosts)
    return "\n".join("%s: in docs/develop/systems.md, but not in the test: %s" % (name, line) for line in unused) or None


def write_large_request(ensemble):
    """Creates nodes of 3 MB in one multi request, as some systems do. It needs the manual's `jute.maxbuffer`."""
    from kazoo.client import KazooClient

    client = KazooClient(",".join(ensemble.hosts))
    client.start(20)
    paths = ["/large-%d" % i for i in range(4)]
    for change in (lambda multi, path: multi.create(path, bytes(750000)), lambda multi, path: multi.delete(path)):
        multi = client.transaction()
        for path in paths:
            change(multi, path)
        failed = [result for result in multi.commit() if isinstance(result, Exception)]
        assert not failed, failed
    client.stop()


def run_script(name, directory, ensemble, launcher):
    """Runs the script of a system, and kills leaders meanwhile. Returns its exit status and the number of kills.

    The script holds kills.lock while it allows no kills, and counts the lines of kills.log; see lib.sh.
    """
    env = dict(os.environ, ZK_HOSTS=",".join(ensemble.hosts), SYSTEMS_HOME=HOME, KIT_PYTHON=sys.executable,
               QUORATE_BIN=kit.binary())
    with open(directory / "kills.lock", "w") as lock, open(directory / "kills.log", "w", buffering=1) as log:
        script = subprocess.Popen(["timeout", "--verbose", TIMEOUT, HERE / name / "test"],
                                  cwd=directory, env=env, stdin=subprocess.DEVNULL)
        kills, delay = 0, KILL_INTERVAL
        while True:
            try:
                return script.wait(timeout=delay), kills
            except subprocess.TimeoutExpired:
                pass

            # A blocking call could wait forever, because the script's children inherit its lock and may outlive it.
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                delay = 0.2
                continue
            log.write("%s member %d\n" % (time.strftime("%T"), kill_leader(ensemble, launcher)))
            fcntl.flock(lock, fcntl.LOCK_UN)
            kills, delay = kills + 1, KILL_INTERVAL


def kill_leader(ensemble, launcher):
    """Kills the leader, starts it again, and waits until all members serve. Returns its id."""
    def leaders():
        return [i for i, host in enumerate(ensemble.hosts, 1) if kit.srvr(host)[0] == "leader"]

    leader = kit.until("a member leads", 60, leaders)[0]
    ensemble.launch(launcher, "kill", leader)
    ensemble.launch(launcher, "up", leader)
    kit.until("all members serve", 60, lambda: leaders() and all(kit.srvr(host)[0] for host in ensemble.hosts))
    return leader


if __name__ == "__main__":
    sys.exit(main())
