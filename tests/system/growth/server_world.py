"""A server with an input of some size, its bucket and its console."""

import functools
import itertools
import os
import subprocess
from collections.abc import Iterable
from typing import ClassVar

from system.backups.mock_store import MockStore
from system.backups.program import SETTINGS, Program
from system.growth.world import World
from system.kit.client import OK, OPEN_ACL, Client
from system.kit.ensemble import Ensemble
from system.kit.jute import acl, buf, i32, ustr, vec

TOKEN = "token-of-the-benchmark"
ADMINISTRATOR = {"Authorization": f"Bearer {TOKEN}"}
# The kit's clients send no pings, so their sessions must outlast all cases.
SESSION_MS = 3_600_000
PIPELINE = 500


class ServerWorld(World):
    """A standalone server on loopback. Subclasses change the number of members, or add settings."""

    member_count = 1
    added_settings: ClassVar[dict] = {}

    def __init__(self, site, size: int):
        super().__init__(site, size)
        self.store = MockStore(site)
        # The two worlds of an input share a site.
        first_port = 2181 + 10 * len(site.servers)
        # With this file, the tools do not try a token of their own machine first.
        token_file = site.directory / "token"
        token_file.write_text(TOKEN)
        settings = (
            SETTINGS
            | self.added_settings
            | {
                "maxSessionTimeout": SESSION_MS,
                "preAllocSize": 64,
                "quorate.adminTokenFile": token_file,
                "quorate.clickhouse": "true",
                # Only the inputs take snapshots, so that none falls into a measurement.
                "snapCount": 10**9,
            }
        )
        self.ensemble = Ensemble(
            site, name=f"size{size}-", size=self.member_count, first_port=first_port, settings=settings
        )
        self.server, self.servers = self.ensemble[1], list(self.ensemble)
        self.server.settings |= {
            "metricsProvider.className": "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
            "metricsProvider.httpPort": first_port + 5,
        }
        self.ensemble.start()
        self.directory, self.client = self.server.directory, self.connect()
        self.values |= {"data": self.server.data_dir, "spare_port": first_port + 6}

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

    def server_pids(self) -> list[int]:
        return [server.process.pid for server in self.servers if server.is_running()]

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

    @functools.cached_property
    def console(self) -> str:
        """The URL of a console that may write."""
        url = self.start_tool(["console", "--write"], stdout=subprocess.PIPE).stdout.readline().strip()
        assert url, "the console has exited"
        return url

    @functools.cached_property
    def keeper(self) -> Client:
        """A client that may use the operations of ClickHouse Keeper, because it has asked for them."""
        client = self.connect(self.endpoint)
        assert client.get("/keeper/feature_flags")
        return client


class TenantsWorld(ServerWorld):
    added_settings: ClassVar[dict] = {"quorate.tenants": "true"}


def creation(path: str, data: bytes = b"", is_ephemeral: bool = False) -> bytes:
    """Returns the body of a request that creates a node."""
    return ustr(path) + buf(data) + vec(OPEN_ACL, acl) + i32(is_ephemeral)
