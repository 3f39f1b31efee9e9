"""Types commands into several command lines, and collects their normalized output.

A transcript is a list of (command, lines). A command such as `B> ls /` goes to the client B. In an ensemble, A is connected
to the leader, and B and C to the followers. Scripts and transcripts call their ids {L}, {1} and {2}, and their client,
quorum and election ports PORT{Lc}, PORT{Lq}, PORT{Le} and so on.
"""
import os
import re
import subprocess
import threading

import kit

ROLES = ("L", "1", "2")
# Each command is followed by `version`, whose output marks the end of the command's.
END = "ZooKeeper CLI version:"
GREETINGS = ("SLF4J", "JLine support", "Connecting to ", "Welcome to ZooKeeper")
# In seconds: the wait for expected lines that come late, such as watch events, and then for unexpected ones.
LATE, QUIET = 10, 0.25


def read(path):
    transcript = []
    with open(path, encoding="utf-8") as file:
        for line in file.read().split("\n"):
            if line.startswith("    "):
                transcript[-1][1].append(line[4:])
            elif line:
                transcript.append((line, []))
    return transcript


def write(path, transcript):
    with open(path, "w", encoding="utf-8") as file:
        for command, lines in transcript:
            file.write(command + "\n" + "".join("    %s\n" % line for line in lines))


class Client:
    """A running command line, and the lines of its output that have not been taken yet."""

    def __init__(self, program, host):
        env = dict(os.environ, LC_ALL="C.UTF-8")
        env.pop("CLASSPATH", None)
        self.process = subprocess.Popen([*program, "-server", host], env=env,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.lines, self.ends, self.refusals = [], 0, 0
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for raw in self.process.stdout:
            line = raw.decode("utf-8", "replace").rstrip("\r\n")
            # Blank lines move around between the threads of the command and of the watcher.
            if line.strip() and not line.startswith(GREETINGS) and END not in line:
                self.lines.append(line)
            self.ends += END in line
            self.refusals += "Not connected" in line

    def type(self, command):
        ends, refusals = self.ends + (command == "version"), self.refusals
        self.process.stdin.write((command + "\nversion\n").encode())
        self.process.stdin.flush()
        # After `close`, even `version` is refused.
        kit.until("the end of " + command, 40, lambda: self.refusals > refusals if command == "close" else self.ends > ends)

    def take(self):
        return [self.lines.pop(0) for _ in range(len(self.lines))]


class Normalizer:
    """Replaces what differs between runs: zxids and session ids by their order of appearance, ids and ports by roles."""

    def __init__(self, hosts):
        """Takes the hosts in the order of their ids."""
        self.zxids, self.sessions, self.ports, self.ids = {}, {}, {}, {}
        self.hosts = sorted(hosts, key=lambda host: kit.srvr(host)[0] != "leader")
        for role, host in zip(ROLES, self.hosts):
            self.ids[str(hosts.index(host) + 1)] = role
            for offset, letter in enumerate("cqe"):
                self.ports[str(int(host.rsplit(":", 1)[1]) + offset)] = role + letter

    def expand(self, command):
        """Replaces the roles in a command by ids and ports."""
        for port, name in self.ports.items():
            command = command.replace("PORT{%s}" % name, port)
        for i, role in self.ids.items():
            command = command.replace("{%s}" % role, i)
        return command

    def zxid(self, text):
        text = text.removeprefix("0x")
        if text in ("0", "ffffffffffffffff"):
            return "0x" + text
        return self.zxids.setdefault(text, "Z%d" % (len(self.zxids) + 1))

    def owner(self, text):
        # These values mark persistent, container and TTL nodes.
        if text in ("0x0", "0x8000000000000000") or text.startswith("0xff00"):
            return text
        return self.sessions.setdefault(text, "S%d" % (len(self.sessions) + 1))

    def port(self, text):
        for port, name in self.ports.items():
            text = text.replace(":" + port, ":PORT{%s}" % name)
        return text

    def line(self, text):
        text = re.sub(r"^(cZxid = |mZxid = |pZxid = |version=)(0x[0-9a-f]+|[0-9a-f]+)$", lambda m: m[1] + self.zxid(m[2]), text)
        text = re.sub(r"^([0-9a-f]+) (\S+:\d+(?:,\S+:\d+)*)$",
                      lambda m: self.zxid(m[1]) + " " + ",".join(sorted(map(self.port, m[2].split(",")))), text)
        text = re.sub(r"(zxid: )(\d+)$", lambda m: m[1] + self.zxid("%x" % int(m[2])), text)
        text = re.sub(r"(ephemeralOwner = )(0x[0-9a-f]+)", lambda m: m[1] + self.owner(m[2]), text)
        text = re.sub(r"^(ctime|mtime) = (?!Thu Jan 01 00:00:00 UTC 1970).*", r"\1 = DATE", text)
        text = re.sub(r"^server\.(\d+)=", lambda m: "server.{%s}=" % self.ids.get(m[1], m[1]), self.port(text))
        return re.sub(r"^\[(\S+(?:, \S+)+)\]$", lambda m: "[" + ", ".join(sorted(m[1].split(", "))) + "]", text)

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

    kit.poll(LATE, lambda: count() >= expected_lines)
    before = None
    while before != (before := count()):
        kit.poll(QUIET, lambda: count() != before)


def play(program, hosts, commands, expected):
    """Returns the transcript of these commands. The `expected` transcript only says how many lines to wait for."""
    normalizer, clients, transcript = Normalizer(hosts), {}, []
    try:
        for i, name in enumerate(sorted({command[0] for command in commands})):
            client = clients[name] = Client(program, normalizer.hosts[i % len(hosts)])
            kit.until(name + " connects", 60, lambda: any("type:None path:null" in line for line in client.lines))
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
                output += lines if other == name else ["%s: %s" % (other, line) for line in lines]
            transcript.append((command, output))
        return transcript
    finally:
        for client in clients.values():
            client.process.kill()
            client.process.wait()
