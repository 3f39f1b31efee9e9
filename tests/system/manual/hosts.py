"""Hosts as the manual assumes them: each has its own name, processes, /etc, /usr/bin and /var/lib."""

import contextlib
import ctypes
import os
import shlex
import time
from pathlib import Path
from subprocess import PIPE, STDOUT

from system.kit.client import srvr
from system.kit.clock import LIMIT_SECONDS, until, within
from system.kit.ensemble import read_config, write_config
from system.kit.programs import QUORATE, WITHOUT_CAPABILITIES, Product
from system.manual import ssh

NAMES = ("zk1", "zk2", "zk3", "new1", "new2", "new3", "desk")
CONFIG = "/etc/zookeeper/zoo.cfg"

# The first process of a host. It ends when its input is closed, and the kernel then kills all others.
INIT = """
    hostname "$0"
    for directory in /etc /usr/bin; do
      upper=$PWD/.upper$directory work=$PWD/.work$directory
      mkdir -p "$upper" "$work"
      mount -t overlay host -o "lowerdir=$directory,upperdir=$upper,workdir=$work" $directory
    done
    for directory in /var/lib /var/log /run; do mount -t tmpfs -o mode=755 host $directory; done
    echo ready
    exec cat"""
IN_BACKGROUND = '>>"$SERVER_LOG" 2>&1 & echo $! >/var/lib/server.pid'
ZK_SERVER = """
    pid=/var/lib/server.pid
    if [ "$1" != start ] && [ -s $pid ]; then
      kill "$(cat $pid)"
      while grep -qs '^State:.[^Z]' /proc/"$(cat $pid)"/task/*/status; do sleep 0.1; done
      rm $pid
    fi
    [ "$1" != stop ] || exit 0
"""


class Host:
    """A host of the site, with a shell and at most one server."""

    def __init__(self, site, name, programs):
        network = site.add_host()
        self.site, self.name, self.directory = site, name, site.directory / name
        self.address, self.endpoint = network.address, f"{network.address}:2181"
        self.device, self.log = network.device, site.logs / f"{name}.log"
        self.directory.mkdir()

        # The machine's proxies, credentials and cluster are not inherited.
        self.env = {"HOME": self.directory, "TMPDIR": self.directory, "SERVER_LOG": self.log}
        self.env["PATH"] = f"{programs}:{os.environ['PATH']}"

        isolate = [*network.prefix, "unshare", "--uts", "--pid", "--kill-child", "--mount-proc"]
        init = site.spawn(
            name, [*isolate, "sh", "-ec", INIT, name], cwd=self.directory, stdin=PIPE, stdout=PIPE
        )
        site.callback(init.communicate, timeout=LIMIT_SECONDS)
        assert init.stdout.readline() == "ready\n", f"cannot create the host {name}: {self.output()}"
        self.proc = Path(f"/proc/{init.pid}")
        self.prefix = [*network.prefix, f"--uts={self.proc}/ns/uts", f"--mount={self.proc}/ns/mnt"]

    def __repr__(self):
        return self.name

    def path(self, path):
        """Returns the path at which the case finds a file of this host."""
        return Path(f"{self.proc}/root{self.directory / path}")

    def write(self, path, *lines):
        file = self.path(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        # A link, as /etc/resolv.conf often is, would lead out of the host.
        file.unlink(missing_ok=True)
        file.write_text("".join(f"{line}\n" for line in lines))

    def output(self):
        """Returns the log of the host's server."""
        return self.log.read_text(errors="replace")

    def spawn(self, command, log="commands", **options):
        shell = ["sh", "-c", f"cd {shlex.quote(str(self.directory))} && {command}"]
        # `nsenter --pid` would fork, and not pass signals on to the command.
        with _pid_namespace(self.proc / "ns/pid_for_children"):
            return self.site.spawn(log, [*self.prefix, *shell], env=self.env, **options)

    def spawn_server(self, command, log, **options):
        """Like `spawn`, for a server or a sidecar, which replaces the shell."""
        return self.spawn(f"exec {unprivileged(command)}", log, **options)

    def attempt(self, command, typed=""):
        """Runs a command in a shell. Returns its exit status and its output."""
        process = self.spawn(command, stdin=PIPE, stdout=PIPE, stderr=STDOUT)
        output = process.communicate(typed, timeout=LIMIT_SECONDS)[0]
        with open(self.site.logs / "commands.log", "a") as log:
            print(f"{time.strftime('%X')} {self}$ {command}\n{output}", file=log)
        return process.returncode, output

    def run(self, command, *parts, status=0, typed=""):
        """Runs a command that must have this exit status, and these parts in its output. Returns that."""
        found, output = self.attempt(command, typed)
        failure = f"{self}: {command}\nexpected the status {status} and {parts}, found {found}:\n{output}"
        assert found == status, failure
        assert all(part in output for part in parts), failure
        return output

    def on_terminal(self, command):
        """Returns the output of a command for a reader at a terminal."""
        near, far = os.openpty()
        for end in near, far:
            self.site.callback(os.close, end)
        self.spawn(command, stdin=far, stdout=far, stderr=far).wait(LIMIT_SECONDS)
        return os.read(near, 65536).decode()

    def run_until(self, command, *parts, status=0):
        """Repeats a command that changes nothing until it has this result."""

        def has_result():
            found, output = self.attempt(command)
            return found == status and all(part in output for part in parts) and output

        return within(60, has_result) or self.run(command, *parts, status=status)

    def configure(self, number, *lines):
        """Writes zoo.cfg, and myid unless `number` is None. The last line with a key wins."""
        self.write(CONFIG)
        self.edit_config(*lines)
        self.data_dir = read_config(self.path(CONFIG))["dataDir"]
        self.path(self.data_dir).mkdir(parents=True, exist_ok=True)
        if number is not None:
            self.write(f"{self.data_dir}/myid", number)

    def edit_config(self, *lines, without=None, file=CONFIG):
        kept = read_config(self.path(file))
        kept.pop(without, None)
        write_config(self.path(file), kept | dict(line.split("=", 1) for line in lines if "=" in line))

    def start(self, command=f"quorate server {CONFIG}", *, as_root=False):
        """Starts a server. It has capabilities only `as_root`, for a page that asks for root."""
        self.run(f"{{ {command if as_root else unprivileged(command)} {IN_BACKGROUND}; }}")

    def start_apache(self):
        self.run("zkServer.sh start")

    def stop(self):
        self.run("zkServer.sh stop")

    def kill(self):
        self.run("kill -9 $(cat /var/lib/server.pid) && zkServer.sh stop")

    def replace_disk(self):
        self.run(f"cd {self.data_dir} && mkdir ../old-$$ && mv * ../old-$$ && cp ../old-$$/myid .")

    def block(self, peers, port):
        """Makes connections from this host to a port of the peers fail."""
        for peer in peers:
            self.run(f"ip rule add ipproto tcp dport {port} to {peer.address} prohibit")

    def mode(self):
        return srvr(self)[0]


class Network:
    """The hosts zk1 to zk3 (`old`), new1 to new3 (`new`), and the administrator's `desk`."""

    def __init__(self, site):
        self.site, self.programs = site, site.directory / "bin"
        self.programs.mkdir()
        (self.programs / "quorate").symlink_to(QUORATE)

        apache = shlex.join(Product.ZOOKEEPER.server_command(CONFIG, "-Dzookeeper.admin.enableServer=true"))
        self.add_program("zkServer.sh", f"{ZK_SERVER}{apache} {IN_BACKGROUND}")
        # The real systemctl must not be reached.
        self.add_program("systemctl", '[ "$*" = "disable --now quorate" ] && zkServer.sh stop')

        # A host without a server refuses connections at once, so all exist from the start.
        self._hosts, self._start_sshd = [], lambda host: None
        hosts = [self.add_host(name) for name in NAMES]
        self.old, self.new, self.desk = hosts[:3], hosts[3:6], hosts[6]

    def add_host(self, name):
        """Returns a new host, whose name all hosts resolve."""
        added = Host(self.site, name, self.programs)
        added.write("/etc/resolv.conf", "nameserver 127.0.0.1")
        self._hosts.append(added)
        for host in self._hosts:
            host.write("/etc/hosts", "127.0.0.1 localhost", *(f"{it.address} {it}" for it in self._hosts))
        self._start_sshd(added)
        return added

    def allow_ssh(self, hosts=None, sudo_password=None):
        """Lets the desk run `ssh HOST` as `ssh.USER`, on `hosts` or else all, and on those added later.

        A login has Debian's PATH, and so finds only the `systemctl` that `add_program` was last given, and
        the `quorate` that the case installs in /usr/bin. All hosts share /tmp.
        """

        def start_sshd(host):
            script = (self.programs / "systemctl").read_text().partition("\n")[2]
            host.write("/usr/bin/systemctl", "#!/bin/sh", f"SERVER_LOG={shlex.quote(str(host.log))}", script)
            host.path("/usr/bin/systemctl").chmod(0o755)
            ssh.start_server(host, self.desk, sudo_password)

        ssh.configure_client(self.desk)
        self._start_sshd = start_sshd
        for host in hosts or [it for it in self._hosts if it is not self.desk]:
            start_sshd(host)

    def add_program(self, name, script):
        """Puts a shell script on the PATH of every host."""
        (self.programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.programs / name).chmod(0o755)


def unprivileged(command):
    """Returns the command without capabilities. One that changes its user loses them by that."""
    return command if command.startswith("sudo -u ") else f"{shlex.join(WITHOUT_CAPABILITIES)} {command}"


def serve(hosts):
    until(f"{hosts} serve", lambda: all(host.mode() for host in hosts))


@contextlib.contextmanager
def _pid_namespace(path):
    """Puts the processes that this thread starts during the block into a PID namespace."""

    def enter(namespace):
        with open(namespace) as file:
            if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0):
                raise OSError(ctypes.get_errno(), f"cannot enter {namespace}")

    enter(path)
    try:
        yield
    finally:
        enter("/proc/self/ns/pid")
