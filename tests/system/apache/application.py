"""An application of several kazoo clients, for tests that move it from one ensemble to another.

Each instance holds a lock and an ephemeral node, watches a node that all of them change, and writes all the time.
Import it after `kit.in_venv()`.
"""
import os
import sys
import threading
import time
import traceback

import kit
from kazoo.client import KazooState
from kazoo.retry import KazooRetry
from lib import clients

SESSION_TIMEOUT = 30
# Time between two writes of an instance, in seconds. Servers and clients share the machine's cores.
WRITE_INTERVAL = 0.02


def connect(hosts):
    return clients.connect(hosts, SESSION_TIMEOUT, retry_delay_max=0.2)


def exit_after(test):
    """Runs a test, and ends the process. A normal exit would wait for clients whose servers are gone."""
    status = 0
    try:
        test()
    except Exception:
        traceback.print_exc()
        status = 1
    sys.stdout.flush()
    os._exit(status)


class Instance(threading.Thread):
    """One process of the application, from its start to its end."""

    def __init__(self, application, name, hosts):
        super().__init__(daemon=True)
        self.application, self.name, self.stopped = application, name, threading.Event()
        self.written, self.events, self.states = [], 0, []
        self.client = connect(hosts)
        self.session = self.client.client_id[0]
        self.client.add_listener(self.states.append)
        self.client.ensure_path("/app/" + name)
        self.client.ensure_path("/app/beat")
        self.client.create("/app/here-" + name, ephemeral=True)
        self.lock = self.client.Lock("/app/lock-" + name, name)
        self.lock.acquire(timeout=10)
        self.client.DataWatch("/app/beat", self.on_beat)
        self.start()

    def on_beat(self, *_):
        self.events += 1

    def run(self):
        retry = KazooRetry(max_tries=-1, delay=0.02, max_delay=0.1, ignore_expire=False)
        while not self.stopped.wait(WRITE_INTERVAL):
            with self.application.gate:
                path, begin = "%x-%d" % (self.session, len(self.written)), time.monotonic()
            retry(self.client.ensure_path, "/app/%s/%s" % (self.name, path))
            self.written.append(path)
            retry(self.client.set, "/app/beat", b"")
            self.application.longest = max(self.application.longest, time.monotonic() - begin)

    def check(self):
        """Fails unless it has its session, its lock and its ephemeral node."""
        assert KazooState.LOST not in self.states and self.client.client_id[0] == self.session, self.name + " lost its session"
        owner = self.client.retry(self.client.exists, "/app/here-" + self.name).ephemeralOwner
        assert owner == self.session, self.name + " lost its ephemeral node"
        assert self.client.retry(self.lock.contenders) == [self.name], self.name + " lost its lock"

    def end(self):
        self.stopped.set()
        self.join()
        self.check()
        clients.close(self.client)


class Application:
    def __init__(self, hosts):
        # The longest time of a write, in seconds. No write begins while a test holds the gate.
        self.longest, self.gate = 0, threading.Lock()
        self.instances = [Instance(self, name, hosts) for name in "abc"]
        self.ended = []

    def move(self, hosts, names="abc"):
        """Restarts these instances with another connect string, one after the other."""
        for index, instance in enumerate(self.instances):
            if instance.name in names:
                instance.end()
                self.ended.append(instance)
                self.instances[index] = Instance(self, instance.name, hosts)

    def end(self):
        for instance in self.instances:
            instance.end()

    def disconnections(self):
        return sum(instance.states.count(KazooState.SUSPENDED) for instance in self.instances)

    def check(self):
        """Waits until every instance writes and gets events. Fails if one has lost anything, or a write is missing.
        Returns the longest time of a write since the last call."""
        for instance in self.instances:
            written, events = len(instance.written), instance.events
            kit.until(instance.name + " writes", 60, lambda: len(instance.written) > written + 5 and instance.events > events)
            instance.check()
        reader = self.instances[0].client
        for instance in self.ended + self.instances:
            acknowledged = set(instance.written)
            reader.retry(reader.sync, "/app")
            missing = acknowledged - set(reader.retry(reader.get_children, "/app/" + instance.name))
            assert not missing, "%d acknowledged writes of %s are missing" % (len(missing), instance.name)
        longest, self.longest = self.longest, 0
        return longest

    def check_pause(self, what, limit):
        """Does the same, prints that time, and fails if it exceeds `limit` seconds."""
        longest = self.check()
        print("%s: the longest write took %d ms" % (what, longest * 1000), flush=True)
        assert longest < limit, "%s: the limit is %d s" % (what, limit)
