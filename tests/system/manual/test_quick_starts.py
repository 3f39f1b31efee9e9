"""The pages for new users, typed from top to bottom. Each command must print what its page shows."""
import os
import re
import shlex
import signal
import subprocess

import kit
import pages
from hosts import LIMIT_SECONDS, assert_served, until

# What differs from run to run: times, zxids and sessions, the ports of clients, process ids, and the leader.
VARYING = re.compile(r"\S+T\S+Z|0x\w+|:\d{5}\b|^\d+$|\d(?= leads)", re.MULTILINE)

# A host has no systemd, so this runs the installed unit's command as the unit's user.
SYSTEMCTL = """
    unit=/etc/systemd/system/quorate.service
    case "$*" in
      "enable --now quorate" | "start quorate")
        sudo -u $(sed -n 's/^User=//p' $unit) $(sed -n 's/^ExecStart=//p' $unit) >>/var/lib/server.log 2>&1 &
        echo $! >/var/lib/server.pid ;;
      "stop quorate") zkServer.sh stop ;;
      *) exit 1 ;;
    esac"""
SUDO = """
    user=root
    if [ "$1" = -u ]; then user=$2; shift 2; fi
    PATH=$PATH:/usr/sbin exec setpriv --reuid "$user" --regid "$user" --clear-groups -- "$@" """


def test_start_tutorial(network):
    reader = Reader(network.desk, pages.steps("start"))
    local = reader.start("local")
    reader.export()
    reader.run("create", "create", "get")

    watch = reader.start("watch")
    reader.run("set")
    watch.wait_for("blue\ngreen")

    leader = reader.find_leader()
    reader.own_values["member-3"] = "member-" + leader
    reader.own_values["19514"] = reader.run("pgrep").strip()
    reader.run("kill -9")
    assert reader.find_leader() != leader
    reader.run("set")
    watch.wait_for("blue\ngreen\n…\nred")
    reader.own_values["19511"] = until("the restart is offered", lambda: re.search(r"kill -USR1 (\d+)\n", local.output()))[1]
    reader.run("kill -USR1")
    reader.find_leader()

    watch.interrupt()
    holder, waiter = reader.start("lock"), reader.start("lock")
    network.desk.run_until("quorate lock /locks/job --show", "holder", "wait")
    assert "my turn" not in waiter.output()
    holder.interrupt()
    waiter.wait_for("…\nmy turn")

    history = reader.run("deleteall", "history")
    reader.own_values["0x200000003"] = re.findall(r"(0x\w+) +set ", history)[-1]
    reader.run("undo", "get")
    assert local.interrupt() == 0
    assert not reader.steps, reader.steps


def test_three_machines(network):
    network.add_program("systemctl", SYSTEMCTL)
    network.add_program("sudo", SUDO)
    readers = [Reader(host, pages.steps("operate/three-machines")) for host in network.old]
    for number, reader in enumerate(readers, 1):
        # The page installs into /usr/bin, which must not be that of the real machine.
        host = reader.host
        host.run('mkdir usr-bin usr-work && mount -t overlay bin -o "lowerdir=/usr/bin,upperdir=$PWD/usr-bin,workdir=$PWD/usr-work" /usr/bin')
        os.symlink(kit.BINARY, host.path("quorate"))
        os.symlink(os.path.join(kit.ROOT, "manifests/artifacts/deb/quorate.service"), host.path("quorate.service"))

        reader.run("install", "install", "useradd", "install", "install")
        host.write("/etc/quorate/zoo.cfg", *pages.settings("operate/three-machines", "server.1="))
        reader.own_values["echo 1"] = "echo %d" % number
        reader.run("myid", "--check", "enable")

    reader = readers[0]
    reader.find_leader()
    reader.run("create", "stop")
    reader.find_leader()
    reader.run("get", "start")
    reader.find_leader()
    assert_served(network.old, ["/hello"])
    assert not reader.steps, reader.steps


class Reader:
    """A user who types the commands of a page in their order. A case names a part of each, to stay in step with the page."""

    def __init__(self, host, steps):
        self.host, self.steps = host, steps
        # The page's examples, such as a process id, and what this user types instead.
        self.own_values = {}

    def run(self, *parts):
        """Runs one command for each part. Returns the output of the last."""
        for part in parts:
            command, shown = self.next_step(part)
            output = self.host.run(command)
            assert_shown(shown, output)
        return output

    def start(self, part):
        """Leaves the next command running in another terminal."""
        command, shown = self.next_step(part)
        terminal = Terminal(self.host, command, "terminal-%d" % len(self.steps))
        terminal.wait_for(shown)
        return terminal

    def export(self):
        name, value = shlex.split(self.next_step("export")[0])[1].split("=")
        self.host.env[name] = value

    def find_leader(self):
        """Repeats the next command, a status, since a case types faster than an election ends. Returns the leader's id."""
        command, shown = self.next_step("status")
        output = self.host.run_until(command, re.search(r"\d of \d voters up", shown)[0])
        assert_shown(shown, output)
        return re.search(r"(\d) leads", output)[1]

    def next_step(self, part):
        command, shown = self.steps.pop(0)
        assert part in command, "expected a command with %r, but the page has: %s" % (part, command)
        for example, value in self.own_values.items():
            command = command.replace(example, value)
        return command, shown


class Terminal:
    """A command that keeps running, and its output."""

    def __init__(self, host, command, name):
        self.host, self.name = host, name
        with open(host.path(name), "w") as file:
            self.process = host.spawn("exec " + command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def output(self):
        return self.host.read(self.name)

    def wait_for(self, shown):
        kit.poll(LIMIT_SECONDS, lambda: is_shown(shown, self.output()) or self.process.poll() is not None)
        assert_shown(shown, self.output())

    def interrupt(self):
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(LIMIT_SECONDS)


def assert_shown(shown, output):
    assert is_shown(shown, output), "the page shows:\n%s\nbut the command prints:\n%s" % (shown, output)


def is_shown(shown, output):
    """Returns whether an output is the one on a page, where `…` stands for any lines."""
    def lines(text):
        return [" ".join(line.split()) + "\n" for line in VARYING.sub("#", text).splitlines() if line.strip()]
    pattern = "".join(r"(.*\n)*" if line == "…\n" else re.escape(line) for line in lines(shown))
    return re.fullmatch(pattern, "".join(lines(output)))
