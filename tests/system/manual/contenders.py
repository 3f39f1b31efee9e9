"""Applications that contend for locks on the ensemble of `Production`, and the judge of their locks.

    judge = Judge(Production(network, has_application=False))
    holder, rival = judge.start("curator"), judge.start("curator", Route.SIDECAR)
    holder.take("job")
    rival.want("job")

    ...                       # the administrator's steps
    holder.copy_bundle()      # a sidecar follows its bundle; a direct client needs `restart()`
    judge.check()
    assert holder.holds("job") and holder.states() == ["CONNECTED"]

A contender gives a lock up only when the case says so, or at `LOST`, after which it contends again. It
retries a release that fails. Curator and kazoo name their nodes differently, so each library has its own
locks: a holder needs a rival with the same library.
"""

import collections
import contextlib
import enum
import functools
import os
import shlex
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Literal, NamedTuple

from system.clients.examples import block
from system.kit.clock import until, within
from system.kit.programs import JAVA

HERE = Path(__file__).parent
LIBRARIES = ("curator", "kazoo")


class Route(enum.Enum):
    DIRECT = enum.auto()
    # Through `quorate sidecar --bundle`, on the contender's host.
    SIDECAR = enum.auto()


class Event(NamedTuple):
    """A line of the journal. All contenders append to that one file, which puts their events in order."""

    milliseconds: str
    contender: str
    kind: Literal["state", "acquired", "released", "wrote", "failed", "closed", "stopped"]
    # The state, the path of the lock's node, or the error.
    value: str = ""


class Judge:
    """Starts contenders, and checks their journal, which is `contenders.log` among the logs of the case."""

    def __init__(self, prod, session_seconds=10):
        self.prod, self.session_seconds, self.contenders = prod, session_seconds, []
        self.journal = prod.network.site.logs / "contenders.log"
        self.journal.touch()

    def start(self, library, route=Route.DIRECT, app="shop", sidecar_program="quorate") -> Contender:
        """Returns a connected contender on a new host, with a copy of the application's present bundle."""
        contender = Contender(self, library, route, app)
        self.contenders.append(contender)
        contender.copy_bundle()
        if route is Route.SIDECAR:
            contender.start_sidecar(sidecar_program)
        contender.start()
        return contender

    def check(self):
        """Fails if a lock has had two holders, or stays taken without one for three session timeouts.

        It needs an ensemble that serves, and returns as soon as the ensemble and the contenders agree. A
        holder that is still disconnected may yet become a second holder, so check again after its return.
        """
        within(3 * self.session_seconds, lambda: not self._disagreements())
        found = self._disagreements()
        assert not found, f"after three session timeouts, {'; '.join(found)}; see {self.journal}"
        for contender in self.contenders:
            contender.check_running()

    def events(self) -> list[Event]:
        lines = self.journal.read_text().split("\n")[:-1]
        return [Event(*line.split()) for line in lines]

    def holders(self) -> tuple[dict[str, set[str]], set[str]]:
        """Replays the journal. Returns the nodes on which each contender relies, and who is connected."""
        nodes, connected = collections.defaultdict(set), set()
        # By node, the contender that has got the same lock later.
        successors = {}
        for event in self.events():
            name = event.contender
            if event.kind == "acquired":
                for node in set().union(*nodes.values()):
                    if _lock_of(node) == _lock_of(event.value):
                        successors[node] = name
                nodes[name].add(event.value)
            elif event.kind == "released":
                nodes[name].discard(event.value)
            elif event.kind == "stopped" or event[2:] == ("state", "LOST"):
                nodes[name].clear()
                connected.discard(name)
            elif event.kind == "state":
                (connected.discard if event.value == "SUSPENDED" else connected.add)(name)

            # A holder that was suspended when its lock passed on must not come back without `LOST` either.
            for holder in connected:
                for node in nodes[holder] & successors.keys():
                    raise AssertionError(
                        f"two holders: {successors[node]} has got {_lock_of(node)}, but {holder} is connected"
                        f" and has seen no LOST since it took that lock; see {self.journal}"
                    )
        return nodes, connected

    def queue(self, root, lock) -> list[str]:
        """Returns the nodes of a lock as the administrator sees them, the holder's first."""

        def list_children():
            status, output = self.prod.desk.attempt(f"quorate ls {root}{lock}")
            if status == 0:
                return [output.strip().splitlines()[-1].strip("[]").replace(",", " ").split()]
            return "Node does not exist" in output and [[]]

        (names,) = until("the administrator can list " + lock, list_children)
        return [f"{lock}/{name}" for name in sorted(names, key=lambda name: name[-10:])]

    @functools.cached_property
    def java_classpath(self):
        site = self.prod.network.site
        site.run(["javac", "-proc:none", "-d", site.directory / "classes", HERE / "Contender.java"])
        return f"{os.environ['CLASSPATH']}:{site.directory / 'classes'}"

    def _disagreements(self):
        found = []
        for root, lock in sorted({(it.root, lock) for it in self.contenders for lock in it.known_locks}):
            queue = self.queue(root, lock)
            nodes, connected = self.holders()
            if queue and not any(queue[0] in held for held in nodes.values()):
                found.append(f"{lock} stays taken without a holder, by {queue[0]}")
            for name in connected:
                if any(_lock_of(node) == lock and node not in queue for node in nodes[name]):
                    found.append(f"{name} is connected and relies on {lock}, which the next client would get")
        return found


class Contender:
    """An application that connects as `develop/connecting.md` says, with its own `host` and `bundle`.

    Its program gets its name, the journal, the connect string and the session timeout in seconds. It reads
    the lines `want PATH`, `release PATH` and `write`, and closes its session at the end of its input.
    """

    def __init__(self, judge, library, route, app):
        assert library in LIBRARIES
        self.judge, self.library, self.route, self.app = judge, library, route, app
        self.name = f"{library}{len(judge.contenders) + 1}"
        self.host, self.root = judge.prod.network.add_host(self.name), f"/{app}"
        self.known_locks, self.sidecar = set(), None
        self._wanted, self._process, self._first_event = set(), None, 0

    def __repr__(self):
        return self.name

    def copy_bundle(self, source=None):
        """Copies the administrator's bundle of the application, or another folder of the desk."""
        source = self.judge.prod.desk.path(source or f"prod/admin/apps/{self.app}")
        bundle = self.host.path("bundle")
        bundle.mkdir(exist_ok=True)
        for file in source.iterdir():
            os.replace(shutil.copy(file, self.host.path("next-file")), bundle / file.name)

    def start_sidecar(self, program="quorate"):
        """Starts the sidecar, whose log is `NAME-sidecar.log`."""
        self.sidecar = self.host.spawn_server(f"{program} sidecar --bundle bundle", f"{self}-sidecar")

    def start(self):
        """Starts the program, which contends for the locks that it wanted before, and waits for a session."""
        servers = self.host.path("bundle/secureConnectString").read_text()
        if self.route is Route.SIDECAR:
            servers = "127.0.0.1:2181" + self.root
        program = [sys.executable, HERE / "kazoo_contender.py"]
        if self.library == "curator":
            options = block("text", "-Dzookeeper").split() if self.route is Route.DIRECT else []
            program = [*JAVA, "-Dlog.level=WARN", "-cp", self.judge.java_classpath, *options, "Contender"]
        command = [*program, self.name, self.judge.journal, servers, self.judge.session_seconds]

        self._first_event = len(self.judge.events())
        line = shlex.join(map(str, command))
        self._process = self.host.spawn(f"exec {line}", self.name, stdin=subprocess.PIPE)
        self.wait_for("CONNECTED")
        for path in self._wanted:
            self._send("want", path)

    def stop(self):
        """Lets the program close its session. Like a service manager, it kills one that takes too long."""
        self._process.stdin.close()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(self.judge.session_seconds)
        self.kill()

    def kill(self):
        self._process.kill()
        self._process.wait()
        self._process = None
        with self.judge.journal.open("a") as journal:
            journal.write(f"{time.time() * 1000:.0f} {self} stopped\n")

    def restart(self):
        self.stop()
        self.start()

    def check_running(self):
        assert not self._process or self._process.poll() is None, f"{self} has ended; see {self}.log"

    def take(self, lock):
        """Returns once the contender holds the lock."""
        self.want(lock)
        self.wait_until_holds(lock)

    def want(self, lock):
        """Returns once the contender holds the lock, or waits for it."""
        path = self.path(lock)
        before = set(self.judge.queue(self.root, path))
        self.known_locks.add(path)
        self._wanted.add(path)
        self._send("want", path)
        until(f"{self} contends for {lock}", lambda: set(self.judge.queue(self.root, path)) - before)

    def release(self, lock):
        """Gives up a lock that the contender holds, and returns once its node is deleted."""
        (node,) = (it for it in self.judge.holders()[0][self.name] if _lock_of(it) == self.path(lock))
        self._wanted.remove(self.path(lock))
        self._send("release", self.path(lock))
        until(f"{self} releases {lock}", lambda: node not in self.judge.queue(self.root, self.path(lock)))

    def holds(self, lock) -> bool:
        return self.path(lock) in map(_lock_of, self.judge.holders()[0][self.name])

    def wait_until_holds(self, lock):
        until(f"{self} holds {lock}", lambda: self.holds(lock) or self.check_running())

    def path(self, lock):
        """Returns the path of a lock, below the application's `root`."""
        return f"/contenders/{self.library}/{lock}"

    def keep_writing(self):
        """Writes ten times a second, without retries, until the program stops."""
        self.judge.prod.desk.attempt(f"quorate create {self.root}/writes")
        self._send("write")
        until(f"{self} writes", lambda: self.events("wrote"))

    def states(self) -> list[str]:
        """Returns the library's states since the last start. Only Curator has `RECONNECTED`."""
        return self.events("state")

    def wait_for(self, state):
        """Returns once the contender has seen this state since its last start."""
        until(f"{self} sees {state}", lambda: state in self.states() or self.check_running())

    def is_connected(self) -> bool:
        return self.name in self.judge.holders()[1]

    def is_closed(self) -> bool:
        """Returns whether kazoo has ended for good, as after a login that fails or loses its connection."""
        return bool(self.events("closed"))

    def events(self, kind) -> list[str]:
        """Returns the values of one kind of `Event` since the last start, such as the `failed` writes."""
        events = self.judge.events()[self._first_event :]
        return [event.value for event in events if (event.contender, event.kind) == (self.name, kind)]

    def _send(self, *words):
        print(*words, file=self._process.stdin, flush=True)


def _lock_of(node):
    return node.rpartition("/")[0]
