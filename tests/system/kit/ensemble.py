"""Servers and ensembles of any product, and their faults."""

import contextlib
import math
import os
import re
import shutil
import signal
from collections.abc import Iterable, Sequence
from http.client import HTTPConnection
from pathlib import Path

from system.kit import client, security
from system.kit.clock import LIMIT_SECONDS, until
from system.kit.limits import memory_volume
from system.kit.network import LOOPBACK, Host, links, proxy, refusal, resolve_names
from system.kit.programs import BUILD, QUORATE, WITHOUT_CAPABILITIES, Product, install_shell
from system.kit.site import Site
from system.kit.writer import in_session

# The values of ZooKeeper's zoo_sample.cfg.
SETTINGS = {"tickTime": 2000, "initLimit": 10, "syncLimit": 5}
# Settings that let a test see and do everything. The password of `super` is `test`.
OPEN = {
    "4lw.commands.whitelist": "*",
    "maxClientCnxns": 0,
    "DigestAuthenticationProvider.superDigest": "super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
}
JAAS_PROPERTY = "java.security.auth.login.config"
ELECTION_ATTEMPTS = 5


class Server:
    """A server's files and its process. Changes of its attributes apply at the next start.

    It has the usual ports on a host of its own, or five ports from `first_port` on the test's loopback.
    """

    def __init__(
        self,
        site: Site,
        product: Product,
        name: str,
        myid: int,
        host: Host | None = None,
        first_port: int | None = None,
    ):
        self.site, self.product, self.name, self.id = site, Product(product), name, myid
        self.host = host or (LOOPBACK if first_port else site.add_host())
        self.address, self.role, self.has_client_address = self.host.address, "participant", False
        # The host in its `server.N` line, if that is not its address.
        self.host_name = None
        ports = range(first_port, first_port + 5) if first_port else (2181, 2888, 3888, 8080, 2281)
        self.port, self.quorum_port, self.election_port, self.admin_port, self.tls_port = ports

        self.directory = site.directory / name
        self.config, self.data_dir = self.directory / "zoo.cfg", self.directory / "data"
        self.settings = {**SETTINGS, "clientPort": self.port, "dataDir": self.data_dir}
        if first_port:
            self.settings |= dict.fromkeys(["clientPortAddress", "admin.serverAddress"], self.address)
            self.settings["admin.serverPort"] = self.admin_port
        # ZooKeeper takes these as system properties, and Quorate from zoo.cfg.
        self.properties = {}
        self.program, self.arguments, self.jvm_options, self.env = QUORATE, [], [], {}
        # Passes the settings as arguments. Quorate then stores the membership in dataDir, as on Kubernetes.
        self.has_read_only_config = False
        # The TLS context and the SASL user of the kit's clients.
        self.tls = self.login = None
        self.process, self._written = None, {}

        self.data_dir.mkdir(parents=True)
        (self.data_dir / "myid").write_text(f"{myid}\n")
        site.servers.append(self)

    def __repr__(self) -> str:
        return self.name

    @property
    def endpoint(self) -> str:
        port = self.tls_port if self.tls else self.settings.get("clientPort") or self.port
        return f"{self.address}:{port}"

    @property
    def log_dir(self) -> Path:
        return self.settings.get("dataLogDir") or self.data_dir

    def line(self, role: str | None = None) -> str:
        line, role = (
            f"server.{self.id}={self.host_name or self.address}:{self.quorum_port}:{self.election_port}",
            role or self.role,
        )
        if self.has_client_address:
            return f"{line}:{role};{self.address}:{self.port}"
        return line if role == "participant" else f"{line}:{role}"

    def add_lines(self, members: Iterable[Server]) -> None:
        """Adds or replaces the `server.N` lines of these members."""
        self.settings.update(member.line().split("=") for member in members)

    def open_tls_port(self) -> None:
        self.settings |= security.stores(self.site.certificates, "ssl") | {
            "ssl.keyStore.type": "PEM",
            "ssl.trustStore.type": "PEM",
            "secureClientPortAddress": self.address,
            "secureClientPort": self.tls_port,
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
        }

    def secure(self) -> None:
        """Requires a certificate of members and clients, and SASL of clients."""
        assert not self.has_client_address, "the client address of a server line is a port without TLS"
        certificates, jaas = self.site.certificates, self.directory / "jaas.conf"
        jaas.write_text(security.JAAS)
        self.properties[JAAS_PROPERTY] = jaas
        self.open_tls_port()
        self.settings |= security.quorum_tls(certificates) | {
            "clientPort": None,
            "clientPortAddress": None,
            "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
            "sessionRequireClientSASLAuth": "true",
        }
        self.tls = security.client_context(certificates / "ca.pem", certificates / "client.pem")
        self.login = security.OWNER

    def write_config(self) -> None:
        """Applies the changes of `settings` to zoo.cfg, and keeps what the server has rewritten there."""
        wanted = self.settings | self.properties
        found, written = (read_config(self.config), self._written) if self.config.exists() else ({}, {})
        removed = dict.fromkeys(written.keys() - wanted.keys())
        changed = {key: value for key, value in wanted.items() if (key, value) not in written.items()}
        if removed or changed:
            write_config(self.config, found | removed | changed)
        self._written = wanted

    def command(self) -> list:
        if self.product != Product.QUORATE:
            properties = [f"-D{key}={value}" for key, value in self.properties.items()]
            if JAAS_PROPERTY in self.properties:
                # ZooKeeper's FIPS mode, the default, forbids DIGEST-MD5.
                properties.append("-Dzookeeper.fips-mode=false")
            return Product(self.product).server_command(self.config, *properties, *self.jvm_options)
        if self.has_read_only_config:
            return [self.program, "server", *self.config.read_text().splitlines(), *self.arguments]
        return [self.program, "server", "--config", self.config, *self.arguments]

    def start(self) -> None:
        self.write_config()
        faults = {"DISK_FAULT": self.directory / "fault", "DISK_FULL": self.directory / "full"}
        env = {**os.environ, "LD_PRELOAD": BUILD / "disk.so", **faults, **self.env}
        command = [*self.host.prefix, *WITHOUT_CAPABILITIES, *self.command()]
        self.process = self.site.spawn(self.name, command, env=env, cwd=self.directory)

    def stop(self) -> int:
        """Sends SIGTERM, and returns the exit status."""
        self.process.terminate()
        return self.process.wait(LIMIT_SECONDS)

    def kill(self) -> None:
        kill([self])

    def restart(self) -> None:
        self.stop()
        self.start()

    def wipe(self) -> None:
        """Gives a stopped server empty disks."""
        for directory in self.data_dir, self.log_dir:
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir(exist_ok=True)
        (self.data_dir / "myid").write_text(f"{self.id}\n")

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def check_running(self) -> None:
        assert self.is_running(), f"{self} has ended with {self.process.returncode}:\n{self.output()[-1500:]}"

    def is_serving(self) -> bool:
        return self.mode() not in (None, "read-only")

    def word(self, word: str) -> str:
        return client.word(self, word)

    def mode(self) -> str | None:
        """Returns the role of the server, or None if it does not serve."""
        return client.srvr(self)[0]

    def zxid(self) -> int | None:
        return client.srvr(self)[1]

    def metric(self, name: str) -> int:
        return int(re.search(rf"^zk_{name}\t(\d+)", self.word("mntr"), re.MULTILINE)[1])

    def http(self, path: str, method="GET", seconds=10, headers=None, body=None) -> tuple[int, str]:
        """Returns the status and the body of a reply of the admin port. By default `super` sends a POST."""
        if headers is None:
            headers = {"Authorization": "digest super:test"} if method == "POST" else {}
        with contextlib.closing(HTTPConnection(self.address, self.admin_port, seconds)) as connection:
            connection.request(method, path, body, headers)
            reply = connection.getresponse()
            return reply.status, reply.read().decode(errors="replace").strip()

    def readiness(self) -> str:
        """Returns the text of /readyz, which is empty without a reply."""
        with contextlib.suppress(OSError):
            return self.http("/readyz")[1]
        return ""

    def has_started(self) -> bool:
        """Returns whether the server has loaded its data. Its admin port replies before that."""
        return self.readiness() not in ("", "server is starting")

    def describe(self) -> str:
        if not self.is_running():
            return f"{self}: status {self.process and self.process.returncode}"
        return f"{self}: {self.mode()}; /readyz: {self.readiness()[:200]}"

    def output(self) -> str:
        return (self.site.logs / f"{self.name}.log").read_text(errors="replace")

    def log_lines(self, level: str, text: str = "") -> list[str]:
        """Returns the lines with `text` that the server has logged at a level such as `WARN`, in any run."""
        return [line for line in self.output().splitlines() if f" {level} " in line and text in line]

    def files(self, kind: str) -> list[Path]:
        """Returns the files of the kind `log` or `snapshot`, the oldest first."""
        directory = {"log": self.log_dir, "snapshot": self.data_dir}[kind]
        pattern = re.compile(rf"{kind}\.([0-9a-f]+)(\.gz|\.snappy)?")
        files = [path for path in directory.glob("version-2/*") if pattern.fullmatch(path.name)]
        return sorted(files, key=lambda path: int(pattern.match(path.name)[1], 16))


class Ensemble:
    """Servers that list each other, or one standalone server. `product` may name one for each member.

    The first members use `hosts`, and the others get new hosts. With `first_port` all are on loopback, ten
    ports apart. A `secured` ensemble requires TLS and SASL, and its root admits only `security.OWNER`.
    With `volume_mib`, each dataDir is a file system of that size. With `has_names`, the `server.N` lines have
    names, which are in `hosts_file`.
    """

    def __init__(
        self,
        site: Site,
        product: Product | Sequence[Product] = Product.QUORATE,
        *,
        name: str = "server",
        size: int = 3,
        ids: Iterable[int] | None = None,
        observers: Sequence[int] = (),
        hosts: Sequence[Host] = (),
        first_port: int | None = None,
        settings: dict | None = None,
        properties: dict | None = None,
        jaas: Path | None = None,
        arguments: Sequence[str] = (),
        env: dict | None = None,
        volume_mib: int | None = None,
        has_log_disk: bool = False,
        has_client_addresses: bool = False,
        has_names: bool = False,
        has_tls_port: bool = False,
        secured: bool = False,
    ):
        self.site, self.product, self.secured = site, product, secured
        self.members: list[Server] = []
        is_mixed = not isinstance(product, str)
        ids = list(dict.fromkeys([*(ids or range(1, 1 + (len(product) if is_mixed else size))), *observers]))
        products = dict(zip(ids, product, strict=True)) if is_mixed else {}

        def add(myid: int, host: Host | None) -> None:
            port = first_port and first_port + 10 * len(self.members)
            server = Server(site, products.get(myid, product), f"{name}{myid}", myid, host, port)
            server.properties = (properties or {}) | ({JAAS_PROPERTY: jaas} if jaas else {})
            server.arguments, server.env = list(arguments), dict(env or {})
            server.role = "observer" if myid in observers else "participant"
            server.has_client_address = has_client_addresses
            if has_client_addresses and len(ids) > 1:
                server.settings |= {"clientPort": None, "clientPortAddress": None}
            if has_names:
                server.host_name = f"{server.name}.test"
                # Without Java's cache of names, as in an outage that has lasted for 30 s.
                server.jvm_options.append("-Dsun.net.inetaddr.ttl=0")
            if volume_mib:
                site.enter_context(memory_volume(server.data_dir, volume_mib))
                (server.data_dir / "myid").write_text(f"{myid}\n")
            if has_log_disk:
                server.settings["dataLogDir"] = server.directory / "log"
                server.log_dir.mkdir()
            if has_tls_port:
                server.open_tls_port()
            if secured:
                server.secure()
            server.settings |= settings or {}
            self.members.append(server)

        self._add = add
        self.add_members([*hosts, *[None] * (len(ids) - len(hosts))], ids)
        if has_names:
            self.hosts_file = site.directory / "hosts"
            site.enter_context(resolve_names({one.host_name: one.address for one in self}, self.hosts_file))

    def __iter__(self):
        return iter(self.members)

    def __getitem__(self, myid: int) -> Server:
        return {member.id: member for member in self}[myid]

    @property
    def connect_string(self) -> str:
        return connect_string(self)

    def add_members(self, hosts: Sequence[Host | None], ids: Sequence[int] = ()) -> list[Server]:
        """Returns a new, stopped server for each host, and adds them to the settings of all members."""
        for index, host in enumerate(hosts):
            self._add(ids[index] if ids else self.members[-1].id + 1, host)
        if len(self.members) > 1:
            for member in self:
                member.add_lines(self)
        return self.members[-len(hosts) :]

    def start(self, highest_leads: bool = False) -> None:
        """Starts the members, and waits until they serve. `highest_leads` is certain only on empty disks."""
        if highest_leads and len(self.members) > 1:
            self._elect_highest()
        else:
            start(self)
            serve(self)
        if self.secured:
            in_session(self.leader(), lambda owner: owner.set_acl("/", owner.acls) == client.OK)
            for member in self:
                in_session(member, lambda owner: owner.sync() == client.OK)

    def is_serving(self) -> bool:
        return all(member.is_serving() for member in self)

    def by_role(self) -> list[Server]:
        return by_role(self.members)

    def leader(self) -> Server:
        return self.by_role()[0]

    def _elect_highest(self) -> None:
        highest = max(self, key=lambda member: (member.role == "participant", member.id))
        election = f"{highest.address}:{highest.election_port}"
        has_data = any((member.data_dir / "version-2").exists() for member in self)

        # On a busy machine the others may elect one of themselves before the highest vote reaches them.
        for _ in range(ELECTION_ATTEMPTS):
            highest.start()
            until(f"{election} listens", lambda: client.listens(election) or highest.check_running())
            start(member for member in self if member is not highest)
            serve(self)
            if has_data or self.leader() is highest:
                return
            kill(self)
            for member in self:
                member.wipe()
                for path in [*member.directory.glob("zoo.cfg*"), self.site.logs / f"{member}.log"]:
                    path.unlink()
        raise AssertionError(f"{highest} does not lead after {ELECTION_ATTEMPTS} starts")


def read_config(path: Path) -> dict[str, str]:
    return dict(line.split("=", 1) for line in path.read_text().splitlines() if "=" in line)


def write_config(path: Path, settings: dict) -> None:
    """Writes a zoo.cfg with the settings that are not None."""
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items() if value is not None))


def connect_string(servers: Iterable[Server]) -> str:
    return ",".join(server.endpoint for server in servers)


def start(servers: Iterable[Server]) -> None:
    # The highest id wins among equals, so this order mostly gives both products the same leader.
    for server in sorted(servers, key=lambda server: -server.id):
        server.start()


def serve(servers: Iterable[Server]) -> None:
    """Waits until all servers serve. Fails early if one has ended."""
    servers = list(servers)
    until(f"{servers} serve", lambda: all(one.is_serving() or one.check_running() for one in servers))


def by_role(servers: Sequence[Server]) -> list[Server]:
    """Returns the leader, once there is one, and then the other servers in their order."""
    modes = ("leader", "standalone")
    leaders = until("a member leads", lambda: [one for one in servers if one.mode() in modes])
    return sorted(servers, key=lambda server: server not in leaders)


def kill(servers: Iterable[Server]) -> None:
    """Kills the servers, so that none of them sees another one end."""
    servers = [server for server in servers if server.process]
    _freeze(servers)
    _signal(servers, signal.SIGKILL)
    for server in servers:
        server.process.wait()


def cut_off(servers: Sequence[Server], peers: Sequence[Server]):
    """Drops the packets between `servers` and `peers` within a block. Clients still reach all of them."""
    return proxy(links([one.host for one in servers], [one.host for one in peers]), None)


def closed_port(server: Server, peers: Sequence[Server], *, refuses: bool = False):
    """Closes the quorum port of `server` within a block. It drops the packets of `peers`, or resets all."""
    if refuses:
        install_shell("need iptables")
        return refusal(server.host, server.quorum_port)
    return proxy([(one.host, server.host) for one in peers], None, port=server.quorum_port)


@contextlib.contextmanager
def paused(servers: Sequence[Server]):
    _freeze(servers)
    yield
    _signal(servers, signal.SIGCONT)


@contextlib.contextmanager
def slow_syncs(servers: Sequence[Server], seconds: float, disk: str = "dataDir"):
    """Makes each sync in the directory of the setting `disk` take `seconds`, or until the block ends."""
    with _symlinks({one.directory / "fault": f"{seconds} {one.settings[disk]}" for one in servers}):
        yield
    for server in servers:
        # ZooKeeper does not sync its periodic snapshots, so only the disk of the log is sure to be used.
        if server.settings[disk] == server.log_dir:
            assert "disk fault:" in server.output(), f"no sync of {server.name} was delayed"


def hung_disks(servers: Sequence[Server]):
    """Lets no sync on any disk of the servers end within a block."""
    return _symlinks({server.directory / "fault": f"{math.inf} /" for server in servers})


def full_disks(servers: Sequence[Server]):
    """Reports 1 MiB of free space within a block. For writes that fail, see `limits.volume`."""
    return _symlinks({server.directory / "full": os.devnull for server in servers})


@contextlib.contextmanager
def _symlinks(targets: dict[Path, str]):
    for path, target in targets.items():
        path.symlink_to(target)
    yield
    for path in targets:
        path.unlink()


def _freeze(servers: Sequence[Server]) -> None:
    _signal(servers, signal.SIGSTOP)
    # Threads run on until they notice the signal.
    for server in filter(Server.is_running, servers):
        os.waitid(os.P_PID, server.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)


def _signal(servers: Sequence[Server], number: int) -> None:
    for server in servers:
        server.process.send_signal(number)
