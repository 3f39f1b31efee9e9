"""Hosts with their own networks, names and directories, on a bridge in the namespaces of one case."""
import contextlib
import os
import shlex
import signal
import subprocess
import threading

import kit
from client import NODE_EXISTS, Client
from lib import launcher

SUBNET = "10.77.0."
# The address of the case itself, and of its clients.
OWN_ADDRESS = SUBNET + "254"
NAMES = ("zk1", "zk2", "zk3", "new1", "new2", "new3", "desk")
CONFIG = "/etc/zookeeper/zoo.cfg"
# The limit for something that must happen. Only a failing case waits this long.
LIMIT_SECONDS = 120

# The programs of a host. The real systemctl must not be reached, and none of the servers here is its unit but Quorate.
PROGRAMS = {
    "zkServer.sh": """
        pid=/var/lib/server.pid
        if [ "$1" != start ] && [ -s $pid ]; then
          kill "$(cat $pid)"
          while grep -qs '^State:.[^Z]' /proc/"$(cat $pid)"/task/*/status; do sleep 0.1; done
          rm $pid
        fi
        if [ "$1" != stop ]; then
          %s >>/var/lib/server.log 2>&1 &
          echo $! >$pid
        fi""" % shlex.join([*launcher.JAVA, "-cp", kit.HOME + "/zookeeper/*", "org.apache.zookeeper.server.quorum.QuorumPeerMain", CONFIG]),
    "systemctl": '[ "$*" = "disable --now quorate" ] && zkServer.sh stop',
}


def until(what, condition):
    def attempt():
        with contextlib.suppress(OSError):
            return condition()
    return kit.until(what, LIMIT_SECONDS, attempt)


def ip(*lines):
    subprocess.run(["ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)


class Host:
    port = 2181

    def __init__(self, network, name):
        self.name, self.host, self.dir = name, SUBNET + str(NAMES.index(name) + 1), os.path.join(network.dir, name)
        self.env = dict(os.environ, PATH=network.programs + ":" + os.environ["PATH"], HOME=self.dir)
        self.env.pop("KUBERNETES_SERVICE_HOST", None)
        for directory in "etc", "overlay", "var-lib":
            os.makedirs(os.path.join(self.dir, directory))

        # This process keeps the namespaces.
        prepare = ("hostname {0} && mount -t overlay etc -o lowerdir=/etc,upperdir={1}/etc,workdir={1}/overlay /etc && "
                   "mount --bind {1}/var-lib /var/lib && echo && exec cat").format(name, shlex.quote(self.dir))
        self.keeper = subprocess.Popen(["unshare", "--net", "--uts", "--mount", "sh", "-c", prepare], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.keeper.stdout.readline(), "cannot create the host " + name

        ip("link add %s type veth peer name eth0 netns %d" % (name, self.keeper.pid), "link set %s master bridge up" % name)
        self.run("ip link set lo up && ip addr add %s/24 dev eth0 && ip link set eth0 up" % self.host)
        self.write("/etc/hosts", "127.0.0.1 localhost", *("%s%d %s" % (SUBNET, number, other) for number, other in enumerate(NAMES, 1)))
        self.write("/etc/resolv.conf", "nameserver 127.0.0.1")

    def __repr__(self):
        return self.name

    def path(self, path):
        """Returns the path at which the case finds a file of this host."""
        return "/proc/%d/root%s" % (self.keeper.pid, os.path.join(self.dir, path))

    def write(self, path, *lines):
        os.makedirs(os.path.dirname(self.path(path)), exist_ok=True)
        with open(self.path(path), "w") as file:
            file.writelines(line + "\n" for line in lines)

    def read(self, path):
        with open(self.path(path), errors="replace") as file:
            return file.read()

    def spawn(self, command, **options):
        enter = ["nsenter", "--target", str(self.keeper.pid), "--net", "--uts", "--mount"]
        return subprocess.Popen([*enter, "sh", "-c", "cd %s && %s" % (shlex.quote(self.dir), command)], env=self.env, text=True, **options)

    def attempt(self, command, typed=""):
        """Runs a command in a shell. Returns its exit status and its output."""
        process = self.spawn(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        output = process.communicate(typed, timeout=LIMIT_SECONDS)[0]
        return process.returncode, output

    def run(self, command, *parts, status=0, typed=""):
        """Runs a command that must have this exit status, and these parts in its output. Returns that."""
        found, output = self.attempt(command, typed)
        assert found == status and all(part in output for part in parts), \
            "%s: %s\nexpected the status %d and %s, found %d:\n%s" % (self, command, status, list(parts), found, output)
        return output

    def on_terminal(self, command):
        """Returns the output of a command for a reader at a terminal."""
        near, far = os.openpty()
        process = self.spawn(command, stdin=far, stdout=far, stderr=far)
        process.wait(LIMIT_SECONDS)
        return os.read(near, 65536).decode()

    def run_until(self, command, *parts, status=0):
        """Repeats a command that changes nothing until it has this result."""
        def has_result():
            found, output = self.attempt(command)
            return found == status and all(part in output for part in parts) and output
        return kit.poll(LIMIT_SECONDS / 2, has_result) or self.run(command, *parts, status=status)

    def configure(self, number, *lines):
        """Writes zoo.cfg and myid, unless `number` is None. Of several lines with one key, the last is kept."""
        self.write(CONFIG)
        kit.write_configuration(self.path(CONFIG), lines)
        self.data_dir = [line for line in lines if line.startswith("dataDir=")][-1].removeprefix("dataDir=")
        os.makedirs(self.path(self.data_dir), exist_ok=True)
        if number is not None:
            self.write(self.data_dir + "/myid", str(number))

    def edit_config(self, *lines, without=None):
        kept = [line for line in self.read(CONFIG).splitlines() if not without or not line.startswith(without + "=")]
        kit.write_configuration(self.path(CONFIG), [*kept, *lines])

    def start(self, command="quorate server " + CONFIG):
        self.run("%s >>/var/lib/server.log 2>&1 & echo $! >/var/lib/server.pid" % command)

    def start_apache(self):
        self.run("zkServer.sh start")

    def stop(self):
        self.run("zkServer.sh stop")

    def kill(self):
        os.kill(int(self.read("/var/lib/server.pid")), signal.SIGKILL)
        self.stop()

    def replace_disk(self):
        self.run("cd %s && mkdir ../old-$$ && mv * ../old-$$ && cp ../old-$$/myid ." % self.data_dir)

    def mode(self):
        return kit.srvr("%s:%d" % (self.host, self.port))[0]


class Network:
    def __init__(self, directory):
        self.dir, self.programs = directory, os.path.join(directory, "bin")
        os.makedirs(self.programs)
        os.symlink(kit.BINARY, os.path.join(self.programs, "quorate"))
        for name, text in PROGRAMS.items():
            self.add_program(name, text)
        ip("link set lo up", "link add bridge type bridge", "addr add %s/24 dev bridge" % OWN_ADDRESS, "link set bridge up")

        # A host without a server refuses connections at once, so all exist from the start.
        self.hosts = {name: Host(self, name) for name in NAMES}
        self.old, self.new = ([self.hosts[kind + str(number)] for number in (1, 2, 3)] for kind in ("zk", "new"))
        self.desk = self.hosts["desk"]

    def add_program(self, name, script):
        """Puts a shell script on the PATH of every host."""
        with open(os.path.join(self.programs, name), "w") as file:
            file.write("#!/bin/sh\n" + script + "\n")
        os.chmod(file.name, 0o755)


def serve(hosts):
    until("%s serve" % hosts, lambda: all(host.mode() for host in hosts))


def in_session(host, action, user=None):
    """Repeats `action(client)` in new sessions until its result is true."""
    def attempt():
        with contextlib.closing(Client(host)) as client:
            if user:
                client.authenticate(user)
            return action(client)
    return until("a session at %s succeeds" % host, attempt)


def write(host, prefix, count=5):
    """Creates nodes below the root, and returns their paths."""
    paths = ["/%s-%d" % (prefix, number) for number in range(count)]
    in_session(host, lambda client: all(client.create(path) in (0, NODE_EXISTS) for path in paths))
    return paths


def root_paths(host):
    return {"/" + name for name in in_session(host, lambda client: client.sync() == 0 and client.children("/"))}


def assert_served(hosts, paths):
    for host in hosts:
        lost = sorted(set(paths) - root_paths(host))
        assert not lost, "%s serves without %d of %d acknowledged nodes, such as %s" % (host, len(lost), len(paths), lost[0])


class Application(threading.Thread):
    """One session that writes all the time, through any of its hosts."""

    def __init__(self, hosts):
        super().__init__(daemon=True)
        self.hosts, self.acknowledged, self.is_stopped, self.has_expired = hosts, [], False, False
        self.client = until("the application has a session", lambda: Client(hosts[0], timeout_ms=40000))
        self.start()
        self.wait_for_writes()

    def run(self):
        attempts = 0
        while not self.is_stopped:
            attempts += 1
            try:
                path = "/app-%x-%d" % (self.client.session, attempts)
                if self.host() in self.hosts and self.client.create(path) == 0:
                    self.acknowledged.append(path)
                else:
                    raise ConnectionError
            except OSError:
                self.reconnect(self.hosts[attempts % len(self.hosts)])
            kit.pause(0.03)

    def host(self):
        return next((host for host in self.hosts if host.host == self.client.socket.getpeername()[0]), None)

    def reconnect(self, host):
        self.client.socket.close()
        with contextlib.suppress(OSError):
            resumed = Client(host, timeout_ms=40000, resume=self.client)
            self.has_expired |= resumed.timeout_ms == 0
            self.client = resumed

    def move(self, hosts):
        self.hosts = hosts
        self.wait_for_writes()

    def wait_for_writes(self):
        count = len(self.acknowledged)
        until("the application writes", lambda: self.has_expired or len(self.acknowledged) > count + 2)
        assert not self.has_expired, "the application has lost its session"

    def end(self):
        """Checks that it has its session and all of its writes. Returns their paths."""
        self.wait_for_writes()
        self.is_stopped = True
        self.join()
        self.client.close()
        assert_served([host for host in self.hosts if host.mode()], self.acknowledged)
        return self.acknowledged
