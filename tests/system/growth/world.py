"""A server with an input of some size, its bucket and its console, and the measurement of an action there."""

import functools
import itertools
import os
import shlex
import signal
import string
import subprocess
from collections.abc import Callable, Iterable

from system.backups.mock_store import MockStore
from system.backups.program import SETTINGS, Program
from system.growth.cost import Cost, cpu_ms, file_bytes
from system.growth.link import Link
from system.kit.client import OK, OPEN_ACL, Client
from system.kit.clock import until
from system.kit.ensemble import Ensemble
from system.kit.jute import acl, buf, i32, ustr, vec
from system.kit.programs import QUORATE

TOKEN = "token-of-the-benchmark"
ADMINISTRATOR = {"Authorization": f"Bearer {TOKEN}"}
# The kit's clients send no pings, so their sessions must outlast all cases.
SESSION_MS = 3_600_000
PIPELINE = 500


class World:
    """All traffic of the actions passes `link`. `values` has the texts for `$name` in an action."""

    def __init__(self, site, size: int, first_port: int, has_tenants: bool):
        self.site, self.size, self.link, self.store = site, size, Link(site), MockStore(site)
        # With this file, the tools do not try a token of their own machine first.
        token_file = site.directory / "token"
        token_file.write_text(TOKEN)
        settings = SETTINGS | {
            "maxSessionTimeout": SESSION_MS,
            "metricsProvider.className": "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
            "metricsProvider.httpPort": first_port + 5,
            "preAllocSize": 64,
            "quorate.adminTokenFile": token_file,
            "quorate.clickhouse": "true",
            "quorate.tenants": str(has_tenants).lower(),
            # Only the inputs take snapshots, so that none falls into a measurement.
            "snapCount": 10**9,
        }
        ensemble = Ensemble(site, name=f"size{size}-", size=1, first_port=first_port, settings=settings)
        ensemble.start()
        self.server = ensemble[1]
        self.directory, self.client = self.server.directory, self.connect()
        self.values = {"size": size, "data": self.server.data_dir, "spare_port": first_port + 6}

        ports = self.server.port, self.server.admin_port, first_port + 5, int(self.store.host.split(":")[1])
        self.endpoint, self.admin, self.metrics, bucket = map(self.link.to, ports)
        (self.directory / "super").write_text("digest super:test\n")
        self.env = Program(
            AWS_ENDPOINT_URL=f"http://{bucket}",
            EDITOR="sed -i s/^/x/",
            PATH=os.defpath,
            QUORATE_ADMIN=self.admin,
            QUORATE_AUTH_FILE=self.directory / "super",
            QUORATE_SERVER=self.endpoint,
            SSL_CERT_FILE=self.store.certificate,
            TMPDIR=self.directory,
        ).variables
        self.sessions: list[Client] = []
        # The processes whose cost counts as that of the tool. The ended ones are not reaped yet.
        self._tools: list[subprocess.Popen] = []

    def connect(self, server=None) -> Client:
        client = Client(server or self.server, SESSION_MS, wait_seconds=120)
        self.site.callback(client.disconnect)
        return client

    def write(self, op: str, bodies: Iterable[bytes]) -> None:
        for batch in itertools.batched(bodies, PIPELINE, strict=False):
            for body in batch:
                self.client.send(op, body)
            errors = {self.client.receive()[0] for _ in batch}
            assert errors == {OK}, f"{op} fails with {errors}"

    def create(self, paths: Iterable[str], data: bytes = b"", is_ephemeral: bool = False) -> None:
        self.write("create", (creation(path, data, is_ephemeral) for path in paths))

    def fill(self, text: str) -> str:
        return string.Template(text).substitute(self.values)

    def quorate(self, arguments: str, stop_at: str | None = None) -> str:
        """Returns the output of a command, which must succeed, or is killed once it has printed `stop_at`."""
        path = self.directory / "output"
        with path.open("w") as output:
            tool = self._spawn(shlex.split(self.fill(arguments)), stdout=output, stderr=output)
        ended = functools.partial(os.waitid, os.P_PID, tool.pid)
        if stop_at:
            flags = os.WEXITED | os.WNOWAIT | os.WNOHANG
            until(f"{arguments} prints {stop_at}", lambda: stop_at in path.read_text() or ended(flags))
            # `Popen.kill` might reap the process.
            os.kill(tool.pid, signal.SIGKILL)
        status = ended(os.WEXITED | os.WNOWAIT).si_status
        text = path.read_text(errors="replace")
        assert stop_at or status == 0, f"{arguments[:200]} exits with {status}:\n{text[-1000:]}"
        return text

    @functools.cached_property
    def console(self) -> str:
        """The URL of a console that may write."""
        url = self._spawn(["console", "--write"], stdout=subprocess.PIPE).stdout.readline().strip()
        assert url, "the console has exited"
        return url

    @functools.cached_property
    def keeper(self) -> Client:
        """A client that may use the operations of ClickHouse Keeper, because it has asked for them."""
        client = self.connect(self.endpoint)
        assert client.get("/keeper/feature_flags")
        return client

    def measure(self, action: Callable[[World], str]) -> tuple[Cost, str]:
        """Returns the cost of an action, and its output."""
        self._tools = [tool for tool in self._tools if tool.poll() is None]
        before = self._totals()
        output = action(self)
        return Cost(*(end - start for start, end in zip(before, self._totals(), strict=True))), output

    def _spawn(self, words: list[str], **options) -> subprocess.Popen:
        command = [QUORATE, *words]
        self._tools.append(self.site.spawn("tools", command, env=self.env, cwd=self.directory, **options))
        return self._tools[-1]

    def _totals(self) -> Cost:
        server, tools = self.server.process.pid, [tool.pid for tool in self._tools]
        files = sum(map(file_bytes, [server, *tools]))
        return Cost(sum(map(cpu_ms, tools)), cpu_ms(server), self.link.bytes, files, self.link.round_trips)


def creation(path: str, data: bytes = b"", is_ephemeral: bool = False) -> bytes:
    """Returns the body of a request that creates a node."""
    return ustr(path) + buf(data) + vec(OPEN_ACL, acl) + i32(is_ephemeral)
