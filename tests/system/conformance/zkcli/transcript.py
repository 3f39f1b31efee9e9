"""Types commands into several command lines, and collects their normalized output.

A transcript is a list of (command, lines). A command such as `B> ls /` goes to the client B. In an ensemble,
A is connected to the leader, and B and C to the followers. Scripts and transcripts call their ids {L}, {1}
and {2}, and their client, quorum and election ports PORT{Lc}, PORT{Lq}, PORT{Le} and so on.
"""

import re
import threading
from subprocess import PIPE, STDOUT

from system.kit.clock import until, within

ROLES = ("L", "1", "2")
# Each command is followed by `version`, whose output marks the end of the command's.
END = "ZooKeeper CLI version:"
GREETINGS = ("SLF4J", "JLine support", "Connecting to ", "Welcome to ZooKeeper")
# In seconds: the wait for expected lines that come late, such as watch events, and then for unexpected ones.
LATE, QUIET = 10, 0.25


def read(path):
    transcript = []
    for line in path.read_text("utf-8").split("\n"):
        if line.startswith("    "):
            transcript[-1][1].append(line[4:])
        elif line:
            transcript.append((line, []))
    return transcript


def write(path, transcript):
    path.write_text("".join("\n    ".join([typed, *lines]) + "\n" for typed, lines in transcript), "utf-8")


class Client:
    """A running command line, and the lines of its output that have not been taken yet."""

    def __init__(self, program, server):
        command = ["env", "LC_ALL=C.UTF-8", *program, "-server", server.endpoint]
        self.process = server.site.spawn("cli", command, stdin=PIPE, stdout=PIPE, stderr=STDOUT)
        self.lines, self.ends, self.refusals = [], 0, 0
        reader = threading.Thread(target=self.read, daemon=True)
        reader.start()
        server.site.callback(reader.join)
        server.site.callback(self.process.kill)
        until("the client connects", lambda: any("type:None path:null" in line for line in self.lines))

    def read(self):
        for raw in self.process.stdout.buffer:
            line = raw.decode("utf-8", "replace").rstrip("\r\n")
            # Blank lines move around between the threads of the command and of the watcher.
            if line.strip() and not line.startswith(GREETINGS) and END not in line:
                self.lines.append(line)
            self.ends += END in line
            self.refusals += "Not connected" in line

    def type(self, command):
        ends, refusals = self.ends + (command == "version"), self.refusals
        self.process.stdin.buffer.write((command + "\nversion\n").encode())
        self.process.stdin.flush()
        # After `close`, even `version` is refused.
        until(command, lambda: self.refusals > refusals if command == "close" else self.ends > ends, 40)

    def take(self):
        return [self.lines.pop(0) for _ in range(len(self.lines))]


class Normalizer:
    """Replaces zxids and session ids by their order of appearance, ids and ports by roles."""

    def __init__(self, servers):
        """Takes the servers in the order of ROLES."""
        self.zxids, self.sessions, self.ports, self.ids = {}, {}, {}, {}
        for role, server in zip(ROLES, servers, strict=False):
            self.ids[str(server.id)] = role
            for letter, port in ("c", server.port), ("q", server.quorum_port), ("e", server.election_port):
                self.ports[str(port)] = role + letter

    def expand(self, command):
        """Replaces the roles in a command by ids and ports."""
        for port, name in self.ports.items():
            command = command.replace(f"PORT{{{name}}}", port)
        for i, role in self.ids.items():
            command = command.replace(f"{{{role}}}", i)
        return command

    def zxid(self, text):
        text = text.removeprefix("0x")
        if text in ("0", "ffffffffffffffff"):
            return "0x" + text
        return self.zxids.setdefault(text, f"Z{len(self.zxids) + 1}")

    def owner(self, text):
        # These values mark persistent, container and TTL nodes.
        if text in ("0x0", "0x8000000000000000") or text.startswith("0xff00"):
            return text
        return self.sessions.setdefault(text, f"S{len(self.sessions) + 1}")

    def port(self, text):
        for port, name in self.ports.items():
            text = text.replace(":" + port, f":PORT{{{name}}}")
        return text

    def line(self, text):
        text = re.sub(
            r"^(cZxid = |mZxid = |pZxid = |version=)(0x[0-9a-f]+|[0-9a-f]+)$",
            lambda m: m[1] + self.zxid(m[2]),
            text,
        )
        text = re.sub(
            r"^([0-9a-f]+) (\S+:\d+(?:,\S+:\d+)*)$",
            lambda m: self.zxid(m[1]) + " " + ",".join(sorted(map(self.port, m[2].split(",")))),
            text,
        )
        text = re.sub(r"(zxid: )(\d+)$", lambda m: m[1] + self.zxid(f"{int(m[2]):x}"), text)
        text = re.sub(r"(ephemeralOwner = )(0x[0-9a-f]+)", lambda m: m[1] + self.owner(m[2]), text)
        text = re.sub(r"^(ctime|mtime) = (?!Thu Jan 01 00:00:00 UTC 1970).*", r"\1 = DATE", text)
        text = re.sub(
            r"^server\.(\d+)=", lambda m: f"server.{{{self.ids.get(m[1], m[1])}}}=", self.port(text)
        )
        return re.sub(
            r"^\[(\S+(?:, \S+)+)\]$", lambda m: "[" + ", ".join(sorted(m[1].split(", "))) + "]", text
        )

    def lines(self, lines):
        lines = [self.line(line) for line in lines]
        # Members are printed in the order of their ids, which is not that of their roles.
        members = sorted(line for line in lines if line.startswith("server."))
        if members:
            # The data of /zookeeper/config ends with a zxid, whose length varies.
            lines = ["dataLength = LEN" if line.startswith("dataLength = ") else line for line in lines]
        return [members.pop(0) if line.startswith("server.") else line for line in lines]


def settle(clients, expected_lines):
    """Waits until the clients have printed the expected number of lines, and have stopped printing."""

    def count():
        return sum(len(client.lines) for client in clients)

    within(LATE, lambda: count() >= expected_lines)
    before = None
    while before != (before := count()):
        within(QUIET, lambda before=before: count() != before)


def play(program, ensemble, commands, expected):
    """Returns the transcript of these commands. `expected` only says how many lines to wait for."""
    servers = ensemble.by_role()
    normalizer, clients, transcript = Normalizer(servers), {}, []
    for i, name in enumerate(sorted({command[0] for command in commands})):
        client = clients[name] = Client(program, servers[i % len(servers)])
        client.type("version")
        settle([client], 0)
        transcript.append((name + "> (connects)", normalizer.lines(client.take())))

    for command in commands:
        name, text = command[0], normalizer.expand(command[3:])
        clients[name].type(text)
        settle(clients.values(), len(expected[len(transcript)][1]) if len(transcript) < len(expected) else 0)
        output = []
        for other in sorted(clients, key=lambda other: other != name):
            lines = normalizer.lines(clients[other].take())
            # `whoami` prints in hash order. In `close`, the watcher's thread races with the command's.
            if text in ("whoami", "close"):
                lines.sort()
            output += lines if other == name else [f"{other}: {line}" for line in lines]
        transcript.append((command, output))
    return transcript
