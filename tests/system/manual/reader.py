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
    pid() {{ cat /var/lib/server.pid 2>/dev/null; }}
    is_active() {{ grep -qs '^State:.[^Z]' /proc/"$(pid)"/task/*/status; }}
    drop_ins() {{ cat $unit.d/*.conf 2>/dev/null || true; }}
    fail() {{ echo "$2" >&2; exit "$1"; }}

    start() {{
      ! is_active || return 0
      ! grep -qs ^AssertPathExists= /var/lib/server.drop-ins || fail 1 "Assertion failed on job."
      user=$(sed -n 's/^User=//p' $unit)
      umask 022
      python3 -Sc 'import time; print(time.monotonic_ns() // 1000)' >/var/lib/server.started
      setsid setpriv --reuid $user --regid $user --clear-groups $(sed -n 's/^ExecStart=//p' $unit) \\
        {IN_BACKGROUND}

      # Only a login over ssh waits, as the unit does, for a server that exits at once. The cases' own
      # starts return immediately, so that they can watch the server start or fail.
      [ -n "$SUDO_USER" ] || return 0
      for _ in $(seq 200); do
        is_active && ! ss -Hltnp | grep -q "pid=$(pid)," || break
        sleep 0.05
      done
      sleep 0.2
      is_active || fail 1 "Job for quorate.service failed."
    }}
    stop() {{
      is_active || return 0
      kill "$(pid)"
      while is_active; do sleep 0.05; done
      rm -f /var/lib/server.pid
    }}

    words= say=echo
    for word; do
      case $word in -q | --quiet) say=: ;; *) words="$words ${{word%.service}}" ;; esac
    done
    if [ "$words" = " is-active quorate" ]; then
      is_active && $say active && exit
      $say inactive
      exit 3
    fi
    if [ "$1" = show ]; then
      if is_active; then state=active; elif [ -n "$(pid)" ]; then state=failed; else state=inactive; fi
      limit=$(sed -n 's/^MemoryMax=\\([0-9]\\)/\\1/p' /var/lib/server.drop-ins 2>/dev/null |
        numfmt --from=iec)
      printf '%s\\n' ActiveState=$state MainPID="$(pid || echo 0)" MemoryMax="${{limit:-infinity}}" \\
        UnitFileState="$(cat /var/lib/server.unit-file 2>/dev/null || echo disabled)" \\
        ExecMainStartTimestampMonotonic="$(cat /var/lib/server.started 2>/dev/null || echo 0)"
      exit
    fi

    [ "$(id -u)" = 0 ] || fail 1 "Failed to $1: Access denied"
    case $words in *start* | *enable*) [ -e $unit ] || fail 5 "Unit quorate.service not found." ;; esac
    case $words in " enable"*quorate | " disable"*quorate) echo "$1d" >/var/lib/server.unit-file ;; esac
    case ${{words# }} in
      "enable --now quorate" | "start quorate") start ;;
      "disable --now quorate" | "stop quorate") stop ;;
      "restart quorate") stop && start ;;
      "reload quorate")
        is_active || fail 1 "quorate.service is not active, cannot reload."
        kill -HUP "$(pid)" ;;
      daemon-reload) drop_ins >/var/lib/server.drop-ins ;;
      "enable quorate" | *" quorate-backup"*) ;;
      *) fail 1 "the tests' systemctl does not know: $*" ;;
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
        self.process = host.spawn_server(command, name)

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
