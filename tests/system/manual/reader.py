"""A user who types the commands of a page, and stand-ins for `systemctl` and `sudo`."""

import re
import shlex
import signal

from system.kit.clock import LIMIT_SECONDS, within
from system.manual.hosts import IN_BACKGROUND

# The columns EPOCH to DISK of a member that serves.
STATUS_FIGURES = r"\d+ +0x\w+ +\d+ +\d+ +[0-9a-f]{8} +[\d.]+ [MGT]iB free"
# What differs from run to run: those, times, zxids and sessions, clients' ports, process ids, and the leader.
VARYING = re.compile(STATUS_FIGURES + r"|\S+T\S+Z|0x\w+|:\d{5}\b|^\d+$|\d(?= leads)", re.MULTILINE)

# A host has no systemd, so this runs the installed unit's command as the unit's user.
SYSTEMCTL = f"""
    unit=/etc/systemd/system/quorate.service
    case "$*" in
      "enable --now quorate" | "start quorate")
        sudo -u $(sed -n 's/^User=//p' $unit) $(sed -n 's/^ExecStart=//p' $unit) {IN_BACKGROUND} ;;
      "stop quorate") zkServer.sh stop ;;
      "restart quorate") systemctl stop quorate && systemctl start quorate ;;
      "reload quorate") kill -HUP "$(cat /var/lib/server.pid)" ;;
      *) exit 1 ;;
    esac"""
SUDO = """
    user=root
    if [ "$1" = -u ]; then user=$2; shift 2; fi
    PATH=$PATH:/usr/sbin exec setpriv --reuid "$user" --regid "$user" --clear-groups -- "$@" """


class Reader:
    """A user who types the commands of a page in order. A case names a part of each, to stay in step."""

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
        terminal = Terminal(self.host, command, f"terminal-{len(self.steps)}")
        terminal.wait_for(shown)
        return terminal

    def export(self):
        name, value = shlex.split(self.next_step("export")[0])[1].split("=")
        self.host.env[name] = value

    def find_leader(self):
        """Repeats the next command, a status, until the election has ended. Returns the leader's id."""
        command, shown = self.next_step("status")
        output = self.host.run_until(command, re.search(r"\d of \d voters up", shown)[0])
        assert_shown(shown, output)
        return re.search(r"(\d) leads", output)[1]

    def next_step(self, part):
        command, shown = self.steps.pop(0)
        assert part in command, f"expected a command with {part!r}, but the page has: {command}"
        for example, value in self.own_values.items():
            command = command.replace(example, value)
        return command, shown


class Terminal:
    """A command that keeps running, and its output."""

    def __init__(self, host, command, name):
        self.log = host.site.logs / f"{name}.log"
        self.process = host.spawn(f"exec {command}", log=name)

    def output(self):
        return self.log.read_text(errors="replace")

    def wait_for(self, shown):
        within(LIMIT_SECONDS, lambda: is_shown(shown, self.output()) or self.process.poll() is not None)
        assert_shown(shown, self.output())

    def interrupt(self):
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(LIMIT_SECONDS)


def assert_shown(shown, output):
    assert is_shown(shown, output), f"the page shows:\n{shown}\nbut the command prints:\n{output}"


def is_shown(shown, output):
    """Returns whether an output is the one on a page, where `…` stands for any lines."""

    def lines(text):
        return [" ".join(line.split()) + "\n" for line in VARYING.sub("#", text).splitlines() if line.strip()]

    pattern = "".join(r"(.*\n)*" if line == "…\n" else re.escape(line) for line in lines(shown))
    return re.fullmatch(pattern, "".join(lines(output)))
