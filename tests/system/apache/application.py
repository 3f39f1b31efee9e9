"""An application of several kazoo clients, for tests that move it between ensembles. `tests/e2e` uses it too.

Each instance holds a lock and an ephemeral node, watches a node that all change, and writes all the time.
"""

import contextlib
import threading
import time

from kazoo.client import KazooState
from kazoo.retry import KazooRetry

from system.apache.clients import Kazoo
from system.kit.clock import until

# The seconds between two writes of an instance. Servers and clients share the machine's cores.
WRITE_INTERVAL = 0.02


class Instance:
    """One process of the application, from its start to its end."""

    def __init__(self, application: Application, name: str, hosts: str):
        self.application, self.name, self.written, self.events = application, name, [], []
        self.client = application.enter_context(Kazoo(hosts, 30, retry_delay_max=0.2))
        self.session = self.client.session
        self.client.ensure_path(f"/app/{name}")
        self.client.ensure_path("/app/beat")
        self.client.create(f"/app/here-{name}", ephemeral=True)
        self.lock = self.client.Lock(f"/app/lock-{name}", name)
        self.lock.acquire(timeout=10)
        self.client.DataWatch("/app/beat", lambda *event: self.events.append(event))

        self.stopped, self.thread = threading.Event(), threading.Thread(target=self.write, daemon=True)
        application.callback(self.stopped.set)
        self.thread.start()

    def write(self) -> None:
        retry = KazooRetry(max_tries=-1, delay=0.02, max_delay=0.1, ignore_expire=False)
        while not self.stopped.wait(WRITE_INTERVAL):
            with self.application.gate:
                child, begin = f"{self.session:x}-{len(self.written)}", time.monotonic()
            retry(self.client.ensure_path, f"/app/{self.name}/{child}")
            self.written.append(child)
            retry(self.client.set, "/app/beat", b"")
            self.application.longest = max(self.application.longest, time.monotonic() - begin)

    def wait_for_progress(self) -> None:
        writes, events = len(self.written) + 5, len(self.events)
        until(f"{self.name} writes", lambda: len(self.written) > writes and len(self.events) > events, 60)

    def check(self) -> None:
        self.client.check_session(f"/app/here-{self.name}")
        assert self.client.retry(self.lock.contenders) == [self.name], f"{self.name} lost its lock"

    def end(self) -> None:
        self.stopped.set()
        self.thread.join()
        self.check()
        self.client.stop()


class Application(contextlib.ExitStack):
    """The instances a, b and c. `close` stops them without a check, even if their servers are gone."""

    def __init__(self, hosts: str):
        super().__init__()
        # The longest time of a write, in seconds. No write begins while a test holds the gate.
        self.longest, self.gate = 0, threading.Lock()
        self.instances, self.ended = [Instance(self, name, hosts) for name in "abc"], []

    def move(self, hosts: str, names: str = "abc") -> None:
        """Restarts these instances with another connect string, one after the other."""
        for index, instance in enumerate(self.instances):
            if instance.name in names:
                instance.end()
                self.ended.append(instance)
                self.instances[index] = Instance(self, instance.name, hosts)

    def end(self) -> None:
        for instance in self.instances:
            instance.end()

    def disconnections(self) -> int:
        return sum(instance.client.states.count(KazooState.SUSPENDED) for instance in self.instances)

    def check(self) -> float:
        """Fails if an instance is stuck or lost anything. Returns the longest write since the last call."""
        for instance in self.instances:
            instance.wait_for_progress()
            instance.check()
        reader = self.instances[0].client
        for instance in self.ended + self.instances:
            acknowledged = set(instance.written)
            reader.retry(reader.sync, "/app")
            missing = acknowledged - set(reader.retry(reader.get_children, f"/app/{instance.name}"))
            assert not missing, f"{len(missing)} acknowledged writes of {instance.name} are missing"
        longest, self.longest = self.longest, 0
        return longest

    def check_pause(self, what: str, limit: float) -> None:
        """Does the same, prints that time, and fails if it exceeds `limit` seconds."""
        longest = self.check()
        print(f"{what}: the longest write took {longest * 1000:.0f} ms", flush=True)
        assert longest < limit, f"{what}: the limit is {limit} s"
