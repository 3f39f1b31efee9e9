"""Clients in processes of their own, so that a crash is a result."""

import select
import subprocess
import sys
from pathlib import Path

import pytest

from system.kit.clock import LIMIT_SECONDS
from system.kit.ensemble import Server
from system.kit.programs import JAVA, install

# The subtree in which the clients under test write.
ROOT = "/app"


class Driver:
    """A program of `drivers/`, which prints a line for each line of its input."""

    def __init__(self, server: Server, name: str, argument: str):
        site, pipe = server.site, subprocess.PIPE
        self._log = site.logs / f"{name}.log"
        self._process = site.spawn(
            name, [*_install(name), argument], stdin=pipe, stdout=pipe, cwd=site.directory
        )

    def request(self, line: str) -> str:
        print(line, file=self._process.stdin, flush=True)
        if not select.select([self._process.stdout], [], [], LIMIT_SECONDS)[0]:
            pytest.fail(f"the client hangs in: {line}\n{self._log.read_text()[-1000:]}")
        if not (reply := self._process.stdout.readline()):
            pytest.fail(
                f"the client exits with {self._process.wait()} in: {line}\n{self._log.read_text()[-1000:]}"
            )
        return reply.strip()


class Library(Driver):
    """A session of a client library. Its driver reads `OP PATH SIZE`, and prints a result or an error code.

    `create` and `set` write SIZE bytes, and `multi` is such a create between two checks. Their result is 0.
    `size` returns the length of a node's data, and `session` the session's id.

    Curator and kazoo also have recipes. `acquire` waits for a lock in the background, `holds` returns whether
    it has got it, and `release` frees it. Likewise Curator's `join` starts a latch, and `leads` asks it.
    `suspensions` counts lost connections.
    """

    def __init__(self, server: Server, name: str, servers: str | None = None):
        super().__init__(server, name, servers or server.endpoint)

    def call(self, op: str, path: str = "/", size: int = 0) -> int:
        return int(self.request(f"{op} {path} {size}"))


class ClickHouse(Driver):
    """A ClickHouse engine. Its driver reads queries, and prints their results, or ERROR and the reason."""

    def __init__(self, server: Server, version: str, name: str):
        config = server.site.directory / f"{name}.xml"
        # All chDB engines have one UUID. With one `sessions_path`, each would end the other's session.
        config.write_text(f"""<clickhouse>
            <zookeeper>
                <node><host>{server.address}</host><port>{server.port}</port></node>
                <root>{ROOT}</root>
                <sessions_path>/sessions/{name}</sessions_path>
            </zookeeper>
            <keeper_map_path_prefix>/maps</keeper_map_path_prefix>
            <send_crash_reports><enabled>false</enabled></send_crash_reports>
        </clickhouse>""")
        super().__init__(server, f"clickhouse-{version}", f"{config.with_suffix('')}?config-file={config}")
        assert self.query("select version()").startswith(f"{version}.")
        self.query("create database db")

    def query(self, sql: str) -> str:
        """Returns the result of a query that must succeed."""
        result = self.request(sql)
        assert not result.startswith("ERROR"), f"{sql}: {result}"
        return result


def _install(name: str) -> list[str]:
    """Installs a client, and returns the command of its driver."""
    words = install("env", f"PYTHON={sys.executable}", Path(__file__).with_name("install"), name).splitlines()
    return [*JAVA, *words] if name in ("java", "curator") else words
