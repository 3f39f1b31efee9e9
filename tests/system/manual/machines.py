"""Machines with a real sshd and sudo, and an administrator who runs `quorate deploy` for them."""

import contextlib
import os
import select
from pathlib import Path
from subprocess import PIPE, STDOUT

from system.kit.clock import LIMIT_SECONDS
from system.manual.reader import SUDO, SYSTEMCTL

DEPLOY = "quorate deploy"
SCRIPT = "prod/admin/deploy"
LIVE_SETTING = "maxClientCnxns=200"
RESTART_SETTING = "tickTime=1900"
AS_SHOP = "QUORATE_CONTEXTS_FILE=prod/admin/apps/shop/contexts.json quorate"
# What a run may leave on a machine for a while: the staged folder, the backup, uploads and previous files.
LEFTOVERS = (
    "ls -d /run/quorate-deploy/folder /var/lib/quorate-restore /usr/bin/.*quorate* /etc/quorate/..?*"
    " 2>/dev/null || true"
)


class Machines:
    """The folders `prod` on the desk, and machines that have nothing of Quorate."""

    def __init__(self, network, hosts=None, options="", names=None, spares=(), sudo_password=None):
        self.desk, self.hosts = network.desk, hosts or network.old
        self._calls = network.site.logs / "systemctl.log"
        self._calls.touch()
        record = f'case $1 in show | daemon-reload) ;; *) echo "$(hostname) $1" >>{self._calls} ;; esac'
        network.add_program("systemctl", record + SYSTEMCTL)
        network.add_program("sudo", SUDO)
        network.allow_ssh([*self.hosts, *spares], sudo_password)

        self.desk.env["QUORATE_DEPLOY_SETTLE"] = "1s"
        self.desk.run(f"quorate setup new prod {' '.join(names or map(str, self.hosts))} {options}", DEPLOY)

    def started(self):
        self.deploy()
        return self

    def set(self, settings):
        self.desk.run(f"quorate setup set prod/admin {settings}", DEPLOY)

    def edit(self, *settings):
        """Changes settings by hand, as `setup set` may refuse to."""
        self.desk.edit_config(*settings, file="prod/admin/zoo.cfg")

    def deploy(self, arguments="", *parts, command=DEPLOY, status=0):
        """Runs a deployment, which must leave nothing behind. Returns `HOST VERB` for each systemctl."""
        self._calls.write_text("")
        self.desk.run(f"{command} {arguments}", *parts, status=status)
        assert not self.leftovers()
        return self.calls()

    def interrupt(self, arguments, line):
        """Kills a deployment once it has printed this line of progress."""
        process = self.desk.spawn(f"exec {DEPLOY} {arguments}", stdout=PIPE, stderr=STDOUT)
        assert any(found.startswith(line) for found in process.stdout), f"it has ended before {line!r}"
        process.kill()
        process.wait(LIMIT_SECONDS)
        for host in self.hosts:
            host.run("flock /run/quorate-deploy/lock true")

    def calls(self):
        return self._calls.read_text().splitlines()

    def leftovers(self):
        return "".join(host.run(LEFTOVERS) for host in self.hosts)

    def install_by_hand(self, host):
        host.run(f"sudo quorate setup install {self.desk.directory}/prod/{host}")

    def versions(self):
        return [host.run("/usr/bin/quorate --version").split()[1] for host in self.hosts]

    def wait(self):
        self.desk.run("quorate status --wait 1m")


class Terminal:
    """A command at a terminal, which is also its controlling one."""

    def __init__(self, host, command):
        self._near, far = os.openpty()
        for end in self._near, far:
            host.site.callback(os.close, end)
        self.process = host.spawn(f"exec setsid --wait --ctty {command}", stdin=far, stdout=far, stderr=far)
        self.output, self._seen = "", 0

    def expect(self, text):
        while text not in self.output[self._seen :]:
            assert select.select([self._near], [], [], LIMIT_SECONDS)[0], f"no {text!r} in:\n{self.output}"
            self.output += os.read(self._near, 65536).decode()
        self._seen = self.output.index(text, self._seen) + len(text)

    def reply(self, prompt, text):
        self.expect(prompt)
        os.write(self._near, text.encode())

    def status(self):
        return self.process.wait(LIMIT_SECONDS)


def each(command, *hosts):
    return [f"{host} {command}" for host in hosts]


def processes_of(host):
    """Returns the ids and command lines of a host's processes."""
    namespace, found = os.readlink(host.proc / "ns/pid_for_children"), {}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if os.readlink(process / "ns/pid") == namespace:
                found[int(process.name)] = (process / "cmdline").read_text().replace("\0", " ")
    return found
