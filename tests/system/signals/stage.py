"""The ensemble of `quorate setup` with what systemd gives its members, and its application."""

import contextlib
import enum
import itertools
import logging
import math
import os
import re
import shlex
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from subprocess import PIPE, STDOUT
from time import monotonic as now

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, ThrottledOpError
from kazoo.handlers.threading import KazooTimeoutError

from system.kit.clock import LIMIT_SECONDS
from system.kit.limits import memory_limit
from system.kit.programs import BUILD, QUORATE
from system.kit.setup_ensemble import SetupEnsemble
from system.kit.site import Site
from system.manual.hosts import Host

APP = "shop"
ALL = (1, 2, 3)
UNIT = "/etc/systemd/system/quorate.service"
# The link of kit/disk.c.
DISK_FAULT = "/run/disk-fault"
# The link of kit/clock.c.
CLOCK_FAULT = "/run/clock-fault"

# Clients that cannot connect are the subject here.
logging.getLogger("kazoo").setLevel(logging.CRITICAL + 1)


class Write(enum.Enum):
    SUCCEEDS = enum.auto()
    IS_REFUSED = enum.auto()
    GETS_NO_REPLY = enum.auto()


@contextlib.contextmanager
def repeating(action: Callable, pause_seconds: float):
    """Repeats `action` in another thread within a block, and raises its error at the end."""
    has_ended = threading.Event()

    def repeat():
        action()
        while not has_ended.wait(pause_seconds):
            action()

    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(repeat)
        try:
            yield
        finally:
            has_ended.set()
        future.result()


class Service:
    """A member's unit. Its standard error is a pipe, which the server takes for the journal."""

    def __init__(self, host: Host):
        self.host, self.process = host, None
        # The words before the server's command.
        self.prefix = []
        # Each line of the log with the time of its arrival.
        self.lines: list[tuple[float, str]] = []
        # The periods in which the process was stopped or frozen.
        self.downtimes: list[list[float]] = []
        self.started_at = 0.0
        self.is_journal_reading = threading.Event()
        self.is_journal_reading.set()

        reader, self._stderr = os.pipe()
        threading.Thread(target=self._read_log, args=[reader], daemon=True).start()
        host.site.callback(os.close, self._stderr)
        host.site.callback(self.is_journal_reading.set)
        host.run(f"install {BUILD}/disk.so {BUILD}/clock.so /run/")

    def start(self) -> None:
        unit = dict(re.findall(r"^(\w+)=(.*)", self.host.path(UNIT).read_text(), re.MULTILINE))
        if logs := unit.get("LogsDirectory"):
            self.host.run(f"install -d -o {unit['User']} /var/log/{logs}")
        pipe = os.fstat(self._stderr)
        faults = f"LD_PRELOAD=/run/disk.so:/run/clock.so DISK_FAULT={DISK_FAULT} CLOCK_FAULT={CLOCK_FAULT}"
        env = f"JOURNAL_STREAM={pipe.st_dev}:{pipe.st_ino} {faults}"
        command = f"sudo -u {unit['User']} env --chdir / {env} DISK_FULL= {unit['ExecStart']}"

        self.started_at = now()
        self.process = self.host.spawn(f"exec {shlex.join(self.prefix)} {command}", stderr=self._stderr)
        if self.downtimes:
            self.downtimes[-1][1] = now()

    def stop(self, how: int = signal.SIGTERM) -> None:
        self.downtimes.append([now(), math.inf])
        self.process.send_signal(how)
        self.process.wait(LIMIT_SECONDS)

    def freeze(self, seconds: float) -> None:
        self.downtimes.append([now(), now() + seconds])
        self.process.send_signal(signal.SIGSTOP)
        time.sleep(seconds)
        self.process.send_signal(signal.SIGCONT)

    def limit_memory(self, mib: int) -> None:
        """Gives the next start the limit of the unit's `MemoryMax`."""
        self.prefix = self.host.site.enter_context(memory_limit(mib))

    def _read_log(self, pipe: int) -> None:
        with open(pipe, errors="replace") as lines, open(self.host.log, "a", buffering=1) as file:
            for line in lines:
                self.is_journal_reading.wait()
                self.lines.append((now(), line.rstrip()))
                file.write(line)


class Stage(SetupEnsemble):
    """Three members, of which 3 leads, and an application that keeps writing through member 2 if it can."""

    def __init__(self, site: Site, settings: Iterable[str], memory_mib: int | None):
        self.services: dict[int, Service] = {}
        self._memory_mib, self._numbers = memory_mib, itertools.count()
        super().__init__(site, APP, settings=settings)
        if self.leader() is not self.host(3):
            self.quorate("member transfer 3")
            self.wait_for_members()

        # Whether `status` runs on the application's machine, instead of the administrator's.
        self.is_tool_beside_application = False
        # The advice of `status`, for a situation that runs a command from it.
        self.remedy = ""
        self.is_idle = False
        # The times at which the application has got a reply from a serving member.
        self.replies: list[float] = []
        self.application = self.connect(2, 3, 1)
        assert self.application, "the application gets no session"
        site.enter_context(repeating(self._send_request, 0.2))

    def host(self, member: int) -> Host:
        return self.members[member - 1]

    def start(self, *members: Host) -> None:
        for host in members:
            service = self.services[self.members.index(host) + 1] = Service(host)
            if self._memory_mib:
                service.limit_memory(self._memory_mib)
        for service in self.services.values():
            service.start()

    def restart(self, *members: int, down_seconds: float = 0) -> None:
        """Restarts one member at a time, as the manual says."""
        for member in members:
            self.services[member].stop()
            time.sleep(down_seconds)
            self.services[member].start()
            self.quorate("status --wait")

    def install_change(self, arguments: str) -> None:
        """Runs `quorate setup ARGUMENTS`, and installs the new folders."""
        self.quorate(f"setup {arguments}")
        for host in self.members:
            self.install_folder(host)

    def reload(self) -> None:
        for service in self.services.values():
            service.process.send_signal(signal.SIGHUP)

    def status(self, options: str = "") -> tuple[int, str]:
        """Returns the exit status and the output."""
        if not self.is_tool_beside_application:
            return self.desk.attempt(f"quorate status {options}")
        command = [QUORATE, "status", *options.split()]
        env = {"QUORATE_CONTEXTS_FILE": self.admin_folder / "contexts.json"}
        done = subprocess.run(command, env=env, stdout=PIPE, stderr=STDOUT, text=True, check=False)
        return done.returncode, done.stdout

    def connect(self, *members: int, password: str | None = None, seconds: float = 60) -> KazooClient | None:
        """Returns a client with a session at the first of these members that gives it one in time."""
        client = self.start_client(*members, password=password)
        if client.is_live.wait(seconds):
            return client
        self.close(client)
        return None

    def start_client(self, *members: int, password: str | None = None) -> KazooClient:
        """Returns a client that keeps trying to connect."""
        bundle = self.bundle(APP)
        password = password or (bundle / "password").read_text()
        client = KazooClient(
            ",".join(f"{self.host(member)}:2281" for member in members) + f"/{APP}",
            timeout=30,
            randomize_hosts=False,
            use_ssl=True,
            ca=str(bundle / "ca.crt"),
            sasl_options={"mechanism": "DIGEST-MD5", "username": APP, "password": password},
            connection_retry={"max_tries": -1, "max_delay": 1},
        )
        client.is_live = client.start_async()
        self.site.callback(self.close, client)
        return client

    @staticmethod
    def close(client: KazooClient) -> None:
        """Does not wait, since kazoo first lets an attempt to connect time out."""
        threading.Thread(target=client.stop, daemon=True).start()

    def write(self, client: KazooClient, size: int = 1, parent: str = "", seconds: float = 8) -> Write:
        try:
            client.create_async(f"{parent}/n{next(self._numbers)}", os.urandom(size)).get(timeout=seconds)
        except ThrottledOpError:
            return Write.IS_REFUSED
        except KazooException, KazooTimeoutError:
            return Write.GETS_NO_REPLY
        return Write.SUCCEEDS

    def write_as_new_client(self, member: int, size: int = 1, seconds: float = 8) -> Write:
        if not (client := self.connect(member, seconds=seconds)):
            return Write.GETS_NO_REPLY
        outcome = self.write(client, size, seconds=seconds)
        self.close(client)
        return outcome

    def was_served(self, began: float, ended: float) -> bool:
        """Returns whether the application has never waited for a second in this period."""
        pauses = itertools.pairwise([-math.inf, *self.replies, math.inf])
        return not any(to - since > 1 and since < ended and to > began for since, to in pauses)

    def _send_request(self) -> None:
        if self.is_idle:
            self.application.exists("/")
        elif self.write(self.application, seconds=3) is Write.GETS_NO_REPLY:
            return
        self.replies.append(now())
