"""Paths, ports, polling, and the two ways in which scripts call a launcher: `Ensemble` and `Servers`.

A "kind" is the name of a launcher, such as `zookeeper-3.8`, or one name for each member: `zookeeper,quorate,quorate`.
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
import traceback

HERE = os.path.dirname(os.path.realpath(__file__))
ROOT = os.path.dirname(os.path.dirname(HERE))
HOME = os.path.abspath(os.environ.get("CONF_HOME") or os.path.expanduser("~/.cache/quorate-conformance"))
VENV, KAZOO = os.path.join(HOME, "venv"), os.path.join(HOME, "kazoo-2.11.0")
BINARY = os.path.abspath(os.environ.get("QUORATE_BIN")
                         or os.path.join(os.environ.get("CARGO_TARGET_DIR") or os.path.join(ROOT, "target"), "release/quorate"))
# The password of `super` is `test`.
SUPER = "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU="
# The first of the 100 ports of each suite and script, so that all of them can run side by side.
PORTS = {"kazoo": 24200, "zkcli": 24300, "4lw": 24400, "fuzz": 24500, "mixed": 24600, "joining": 24700, "exchange": 24800,
         "observers": 24900, "following": 25000, "moving": 25100, "kerberos": 25200, "backups": 25300, "recipes": 25400,
         "console": 25500}
# Exit status of a script that cannot run on this machine.
SKIPPED = 77


def binary():
    """Returns the path of the program under test."""
    if not os.access(BINARY, os.X_OK):
        sys.exit("no such program: %s (cargo build --release, or set QUORATE_BIN)" % BINARY)
    return BINARY


def launcher(kind):
    """Returns the path of the launcher for a kind."""
    path = os.path.join(HERE, "launchers", "mixed" if "," in kind else kind)
    if not os.access(path, os.X_OK):
        sys.exit("no such launcher: " + kind)
    return path


def environment(**more):
    """Returns the environment for a child process. Its paths are absolute, since the child may run in another directory."""
    return dict(os.environ, CONF_HOME=HOME, QUORATE_BIN=BINARY, **more)


def workdir(name):
    """Returns the directory for the servers and logs of a suite or script. It is kept after the run."""
    path = os.path.join(HOME, "run", name)
    os.makedirs(path, exist_ok=True)
    return path


def certificates(directory):
    """Creates a CA, and certificates for a server and a client. Returns the directory."""
    subprocess.run([os.path.join(HERE, "lib/mkcerts"), directory], check=True)
    return directory


def skip(reason):
    print("skipped: " + reason)
    sys.exit(SKIPPED)


def setup(*names):
    """Installs what these suites, scripts or launchers need. Exits with the status of `setup` if that fails."""
    status = subprocess.run([os.path.join(HERE, "setup"), *names], env=environment(), stdin=subprocess.DEVNULL).returncode
    if status:
        sys.exit(status)


def in_venv():
    """Restarts this script with the Python that has kazoo's dependencies, and makes kazoo importable."""
    if os.path.realpath(sys.prefix) != os.path.realpath(VENV):
        setup("kazoo")
        python = os.path.join(VENV, "bin/python")
        os.execv(python, [python] + sys.argv)
    sys.path.insert(0, KAZOO)


def prepare(*kinds):
    """Installs the servers of these kinds, and makes SIGTERM unwind the stack, so that the script stops its servers."""
    for name in sorted({name for kind in kinds for name in kind.split(",")}):
        launcher(name)
        if name == "quorate":
            binary()
        else:
            setup(name)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    sys.stdout.reconfigure(line_buffering=True)


def report(name, failures, summary):
    """Prints the failures and the script's last line. Returns its exit status."""
    for failure in failures:
        print(failure)
    print("%s: %s" % (name, "%d failed" % len(failures) if failures else summary))
    return 1 if failures else 0


def arguments(usage, default=()):
    """Returns the arguments of a script that has no options."""
    words = sys.argv[1:] or default
    if not words or any(word.startswith("-") for word in words):
        sys.exit(usage)
    return words


def run_each(name, cases, test, summary):
    """Calls `test` for each case. It returns a list of failures, or raises one. Returns the script's exit status."""
    failures = []
    for case in cases:
        try:
            failures += ["%s: %s" % (case, failure) for failure in test(case)]
        except Exception:
            failures.append("%s: %s" % (case, traceback.format_exc()))
    return report(name, failures, "%s (%s)" % (summary, "; ".join(map(str, cases))))


def pause(seconds):
    """Lets time pass. Only for polling, and for scenarios in which a duration is the input, such as a member's downtime."""
    time.sleep(seconds)


def poll(seconds, condition):
    """Calls `condition` until its result is true or the time is up. Returns the last result."""
    end = time.monotonic() + seconds
    while not (result := condition()) and time.monotonic() < end:
        pause(0.05)
    return result


def until(what, seconds, condition):
    """Like `poll`, but fails when the time is up."""
    result = poll(seconds, condition)
    if not result:
        raise AssertionError("%s: not within %d s" % (what, seconds))
    return result


def connect(host):
    address, port = host.rsplit(":", 1)
    return socket.create_connection((address, int(port)), timeout=5)


def listens(host):
    try:
        connect(host).close()
        return True
    except OSError:
        return False


def word(host, text):
    """Returns the reply to a four-letter word."""
    with connect(host) as connection, connection.makefile("rb") as reply:
        connection.sendall(text.encode())
        return reply.read().decode(errors="replace")


def srvr(host):
    """Returns the mode and the zxid from `srvr`, or (None, None) if the server does not reply or serve."""
    try:
        text = word(host, "srvr")
        return re.search(r"Mode: (\w+)", text).group(1), int(re.search(r"Zxid: (\w+)", text).group(1), 16)
    except (OSError, AttributeError):
        return None, None


def write_configuration(path, lines):
    """Writes a zoo.cfg. Of several lines with the same key, the last one is kept."""
    settings = dict(line.split("=", 1) for line in "\n".join(lines).splitlines() if "=" in line)
    with open(path, "w") as file:
        file.writelines("%s=%s\n" % setting for setting in settings.items())


class Ensemble:
    """An ensemble of n members that a launcher configures. Any kind can start it with the data of another one.

    `cfg` holds more lines for zoo.cfg, and `variables` more of the launcher's environment: see lib/launcher.py.
    """

    def __init__(self, directory, n, port, cfg=(), **variables):
        self.env = environment(CONF_DIR=directory, CONF_N=str(n), CONF_PORT=str(port), CONF_CFG="\n".join([SUPER, *cfg]), **variables)
        self.dir, self.n, self.port = directory, n, port
        self.hosts = ["127.0.0.1:%d" % (port + 10 * i) for i in range(n)]

    def launch(self, kind, *command, fresh=True):
        """Runs a command of the launcher, and returns its output."""
        env = dict(self.env, CONF_FRESH="1" if fresh else "0", **({"CONF_MIXED": kind} if "," in kind else {}))
        command = [str(word) for word in command]
        done = subprocess.run([launcher(kind), *command], env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        if done.returncode:
            raise AssertionError("%s %s: %s" % (kind, " ".join(command), done.stdout.strip()))
        return done.stdout

    def kill(self, kind):
        self.launch(kind, "kill")

    def members(self, kind):
        """Returns the ports, paths and process id of each member."""
        return json.loads(self.launch(kind, "info"))

    def log(self, i):
        with open(os.path.join(self.dir, "m%d/log" % i), errors="replace") as file:
            return file.read()


class Servers:
    """Servers whose ids, addresses and membership the script chooses. Each runs through its launcher's `exec`."""

    DEFAULTS = ("tickTime=1000", "initLimit=20", "syncLimit=5", "4lw.commands.whitelist=*", "admin.enableServer=false")

    def __init__(self, name, servers):
        """Takes {id: (launcher, address for clients)}, and creates an empty data directory for each server."""
        self.running, self.dir, self.servers = {}, workdir(name), servers
        shutil.rmtree(self.dir)
        for i in servers:
            os.makedirs(self.path(i, "data"))
            with open(self.path(i, "data/myid"), "w") as file:
                file.write("%d\n" % i)

    def path(self, i, name):
        return os.path.join(self.dir, str(i), name)

    def start(self, i, lines=None):
        """Starts a server with these lines in its zoo.cfg, or else with the file as it is."""
        if lines is not None:
            write_configuration(self.path(i, "zoo.cfg"), [*self.DEFAULTS, "dataDir=" + self.path(i, "data"), *lines])
        with open(self.path(i, "log"), "ab") as log:
            self.running[i] = subprocess.Popen([launcher(self.servers[i][0]), "exec", self.path(i, "zoo.cfg")],
                                               env=environment(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def mode(self, i):
        return srvr(self.servers[i][1])[0]

    def serve(self, ids):
        for i in ids:
            until("server %d serves" % i, 60, lambda: self.mode(i))

    def kill(self, i, gracefully=False):
        process = self.running.pop(i)
        process.send_signal(signal.SIGTERM if gracefully else signal.SIGKILL)
        process.wait()

    def kill_all(self):
        for i in list(self.running):
            self.kill(i)

    def leader(self):
        """Returns the id of the leader, once there is one."""
        return until("a server leads", 60, lambda: [i for i in self.running if self.mode(i) == "leader"])[0]
