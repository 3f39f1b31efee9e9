"""Servers and ensembles of either product."""

import contextlib
import os
import re
import signal
import socket
from collections.abc import Sequence
from pathlib import Path

from system.kit.clock import until
from system.kit.network import Host
from system.kit.programs import BUILD, Product
from system.kit.site import Site

# The values of ZooKeeper's zoo_sample.cfg.
SETTINGS = {"tickTime": 2000, "initLimit": 10, "syncLimit": 5, "clientPort": 2181}


class Server:
    """A server's files and its process. Changes of `product` and `settings` apply at the next start."""

    def __init__(self, site: Site, product: Product, name: str, myid: int, host: Host):
        self.site, self.product, self.name, self.id, self.host = site, product, name, myid, host
        self.directory = site.directory / name
        self.config = self.directory / "zoo.cfg"
        self.data_dir = self.directory / "data"
        self.settings = {**SETTINGS, "dataDir": self.data_dir}
        self.process = None
        self.data_dir.mkdir(parents=True)
        (self.data_dir / "myid").write_text(f"{myid}\n")

    @property
    def log_dir(self) -> Path:
        return self.settings.get("dataLogDir", self.data_dir)

    def add_lines(self, members: Sequence["Server"]) -> None:
        """Adds or replaces the `server.N` lines of these members."""
        self.settings |= {f"server.{member.id}": f"{member.host.address}:2888:3888" for member in members}

    def start(self) -> None:
        self.config.write_text("".join(f"{key}={value}\n" for key, value in self.settings.items()))
        faults = {"LD_PRELOAD": str(BUILD / "disk.so"), "DISK_FAULT": str(self.directory / "fault")}
        command = [*self.host.prefix, *self.product.server_command(self.config)]
        self.process = self.site.spawn(self.name, command, env=os.environ | faults)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def restart(self) -> None:
        self.stop()
        self.start()

    def word(self, word: str) -> str:
        """Returns the reply to a four-letter word."""
        with socket.create_connection((self.host.address, self.settings["clientPort"]), 2) as connection:
            connection.sendall(word.encode())
            return b"".join(iter(lambda: connection.recv(65536), b"")).decode()

    def mode(self) -> str | None:
        """Returns the role of the server, or None if it does not serve."""
        with contextlib.suppress(OSError):
            if found := re.search(r"^Mode: (\w+)", self.word("srvr"), re.MULTILINE):
                return found[1]
        return None

    def output(self) -> str:
        return (self.site.logs / f"{self.name}.log").read_text()

    def files(self, kind: str) -> list[Path]:
        """Returns the files of the kind `log` or `snapshot`, the oldest first."""
        directory = {"log": self.log_dir, "snapshot": self.data_dir}[kind] / "version-2"
        files = [path for path in directory.iterdir() if re.fullmatch(rf"{kind}\.[0-9a-f]+", path.name)]
        return sorted(files, key=lambda path: int(path.suffix[1:], 16))


class Ensemble:
    """Servers that list each other. The first ones use `hosts`, and the others get new hosts."""

    def __init__(
        self,
        site: Site,
        product: Product,
        *,
        name: str = "server",
        size: int = 3,
        hosts: Sequence[Host] = (),
        settings: dict | None = None,
        has_log_disk: bool = False,
    ):
        self.site, self.product, self.name = site, product, name
        self.settings, self.has_log_disk = settings or {}, has_log_disk
        self.members: list[Server] = []
        self.add_members([*hosts, *(site.add_host() for _ in range(size - len(hosts)))])

    def add_members(self, hosts: Sequence[Host]) -> list[Server]:
        """Returns a new, stopped server for each host, and adds them to the settings of all members."""
        for myid, host in enumerate(hosts, len(self.members) + 1):
            server = Server(self.site, self.product, f"{self.name}{myid}", myid, host)
            server.settings |= self.settings
            if self.has_log_disk:
                server.settings["dataLogDir"] = server.directory / "log"
            self.members.append(server)
        if len(self.members) > 1:
            for member in self.members:
                member.add_lines(self.members)
        return self.members[-len(hosts) :]

    def start(self) -> None:
        start(self.members)
        until("all members serve", self.is_serving)

    def is_serving(self) -> bool:
        return all(member.mode() for member in self.members)

    def by_role(self) -> list[Server]:
        """Returns the leader, and then the other members by id."""
        leaders = until(
            "a member leads", lambda: [one for one in self.members if one.mode() in ("leader", "standalone")]
        )
        return sorted(self.members, key=lambda member: member not in leaders)


def start(servers: Sequence[Server]) -> None:
    # The highest id wins among equals, so this order mostly gives both products the same leader.
    for server in sorted(servers, key=lambda server: -server.id):
        server.start()


def kill(servers: Sequence[Server]) -> None:
    """Kills the servers, so that none of them sees another one end."""
    _signal(servers, signal.SIGSTOP)
    _signal(servers, signal.SIGKILL)
    for server in servers:
        server.process.wait()


@contextlib.contextmanager
def paused(servers: Sequence[Server]):
    _signal(servers, signal.SIGSTOP)
    yield
    _signal(servers, signal.SIGCONT)


@contextlib.contextmanager
def slow_syncs(servers: Sequence[Server], seconds: float, disk: str = "dataDir"):
    """Makes each sync in the directory of the setting `disk` take `seconds`, or until the block ends."""
    for server in servers:
        (server.directory / "fault").symlink_to(f"{seconds} {server.settings[disk]}")
    yield
    for server in servers:
        (server.directory / "fault").unlink()
        # ZooKeeper does not sync its periodic snapshots, so only the disk of the log is sure to be used.
        if server.settings[disk] == server.log_dir:
            assert "disk fault:" in server.output(), f"no sync of {server.name} was delayed"


def _signal(servers: Sequence[Server], number: int) -> None:
    for server in servers:
        server.process.send_signal(number)
