"""Shared functions of the scripts in this directory: the place of the conformance kit, and calls of its launchers.

The kit is in $QUORATE_SHARED/conformance, or else in ../shared/conformance beside the project, and is never written to.
What it installs and writes goes to $CONF_HOME (~/.cache/quorate-conformance).
"""
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time

HERE = os.path.dirname(os.path.realpath(__file__))
ROOT = os.path.dirname(os.path.dirname(HERE))
SHARED = os.path.abspath(os.environ.get("QUORATE_SHARED") or os.path.join(ROOT, "../shared"))
KIT = HERE
LAUNCHERS = os.path.join(KIT, "launchers")
OWN_LAUNCHERS = os.path.join(HERE, "launchers")
HOME = os.path.abspath(os.environ.get("CONF_HOME") or os.path.expanduser("~/.cache/quorate-conformance"))
# The password of `super` is `test`.
SUPER = "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU="


def binary():
    """Returns the path of the program under test, which tests/run builds."""
    target = os.environ.get("CARGO_TARGET_DIR") or os.path.join(ROOT, "target")
    path = os.path.abspath(os.environ.get("QUORATE_BIN") or os.path.join(target, "release/quorate"))
    if not os.access(path, os.X_OK):
        sys.exit("no such program: %s (cargo build --release, or set QUORATE_BIN)" % path)
    return path


def launcher(name):
    """Returns the path of a launcher: the one in this directory, or else the kit's."""
    own = os.path.join(OWN_LAUNCHERS, name)
    return own if os.path.exists(own) else os.path.join(LAUNCHERS, name)


def environment(**more):
    e = dict(os.environ, CONF_HOME=HOME)
    if "quorate" in (e.get("CONF_MIXED", "") + more.get("CONF_MIXED", "quorate")):
        e["QUORATE_BIN"] = binary()
    e.update(more)
    return e


def suite(what, launcher, **more):
    """Runs a suite of the kit, or parts of it. Returns {test: pass|fail|skip}, the reasons of failures, and the tests that
    passed only in a second run."""
    name = what.split(":")[0]
    result = os.path.join(HOME, "results", name + ".json")
    if os.path.exists(result):
        os.remove(result)
    subprocess.run([os.path.join(KIT, "run"), "--show", "0", "--launcher", launcher, what], env=environment(**more))
    if not os.path.exists(result):
        sys.exit("%s left no result" % what)
    with open(result) as f:
        r = json.load(f)
    return r["tests"], r["why"], r["passed only when run again"]


def in_venv():
    """Runs this script again with the Python that has kazoo. Returns if it runs with it already."""
    python = os.path.join(HOME, "venv/bin/python")
    if os.path.realpath(sys.prefix) != os.path.realpath(os.path.join(HOME, "venv")):
        os.execv(python, [python] + sys.argv)
    sys.path.insert(0, os.path.join(HOME, "kazoo-2.11.0"))


def word(host, text):
    """Returns the answer to a four-letter word."""
    h, p = host.rsplit(":", 1)
    with socket.create_connection((h, int(p)), timeout=5) as s:
        s.sendall(text.encode())
        out = b""
        while True:
            b = s.recv(65536)
            if not b:
                return out.decode()
            out += b


def srvr(host):
    """Returns the mode and the zxid from `srvr`, or (None, None) if the server does not answer or serve."""
    try:
        t = word(host, "srvr")
        return re.search(r"Mode: (\w+)", t).group(1), int(re.search(r"Zxid: (\w+)", t).group(1), 16)
    except (OSError, AttributeError):
        return None, None


def digests(host):
    """Returns {zxid: digest} of the tree, for the latest zxids that a member remembers."""
    lines = word(host, "hash").split("\n")
    return dict((int(x.split(":")[0], 16), x.split(":")[1].strip()) for x in lines if ":" in x)


def until(what, seconds, f):
    """Calls f until it returns a true value, which it returns. Fails after the given number of seconds."""
    end = time.monotonic() + seconds
    while True:
        x = f()
        if x:
            return x
        if time.monotonic() > end:
            raise AssertionError("%s: not within %d s" % (what, seconds))
        time.sleep(0.05)


def sync_between_writes(client, path):
    """Sends syncs and writes of a node without waiting in between, and then waits for all replies.

    A learner of Apache ZooKeeper stops answering if it gets the reply to a sync out of order with the commits.
    """
    replies = []
    for _ in range(20):
        replies += [client.sync_async("/"), client.set_async(path, b"")]
    for reply in replies:
        reply.get(30)


class Ensemble:
    """An ensemble of n members below a directory. Any launcher can start it with the data of another one."""

    def __init__(self, directory, n, port, cfg=(), mixed=None):
        self.env = environment(CONF_DIR=directory, CONF_N=str(n), CONF_PORT=str(port),
                               CONF_CFG="\n".join((SUPER,) + tuple(cfg)))
        if mixed:
            self.env["CONF_MIXED"] = mixed
        self.hosts = ["127.0.0.1:%d" % (port + 10 * i) for i in range(n)]
        self.n = n

    def launch(self, kind, *what, fresh=True):
        e = dict(self.env, CONF_FRESH="1" if fresh else "0")
        r = subprocess.run([launcher(kind)] + [str(x) for x in what], env=e,
                           stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        if r.returncode:
            raise AssertionError("%s %s: %s" % (kind, " ".join(map(str, what)), r.stdout.strip()))
        return r.stdout

    def kill(self, kind):
        for i in range(1, self.n + 1):
            self.launch(kind, "kill", i)


class Servers:
    """Servers of different kinds, each with a directory and a configuration of its own."""

    def __init__(self, name, servers):
        """Takes a dictionary from id to (launcher, address for clients, function from data directory to configuration)."""
        self.running, self.dir, self.servers = {}, os.path.join(HOME, "run", name), servers
        shutil.rmtree(self.dir, ignore_errors=True)
        for i, (_, _, configuration) in servers.items():
            data = "%s/%d/data" % (self.dir, i)
            os.makedirs(data)
            with open(data + "/myid", "w") as f:
                f.write("%d\n" % i)
            with open("%s/%d/zoo.cfg" % (self.dir, i), "w") as f:
                f.write(configuration(data))

    def start(self, i):
        folder = "%s/%d" % (self.dir, i)
        with open(folder + "/log", "ab") as log:
            self.running[i] = subprocess.Popen(
                [launcher(self.servers[i][0]), "exec", folder + "/zoo.cfg"],
                env=environment(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def serve(self, ids):
        for i in ids:
            until("server %d serves" % i, 60, lambda: srvr(self.servers[i][1])[0])

    def kill(self, i, gracefully=False):
        p = self.running.pop(i)
        p.send_signal(signal.SIGTERM if gracefully else signal.SIGKILL)
        p.wait()

    def kill_all(self):
        for i in list(self.running):
            self.kill(i)

    def leader(self):
        """Returns the server that leads, once there is one."""
        leads = lambda: [i for i in self.running if srvr(self.servers[i][1])[0] == "leader"]  # noqa: E731
        return until("one leads", 60, leads)[0]
