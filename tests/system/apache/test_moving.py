"""An application moves from Apache ZooKeeper to Quorate and back, as in docs/migrate.

The first move in each direction is an exchange of members, and the second one has no reconfig. No session and
no acknowledged write may be lost, and epochs only rise.
"""

import contextlib
import re
import resource
import struct
from pathlib import Path
from subprocess import PIPE

import pytest
from kazoo.exceptions import NoAuthError
from kazoo.security import make_acl, make_digest_acl

from system.apache.application import Application
from system.apache.clients import Kazoo
from system.apache.servers import Z38, Q, Z, following, on_one_host, promote, quorate
from system.kit.client import OK, Connection
from system.kit.clock import until
from system.kit.ensemble import Ensemble, by_role, kill, serve
from system.kit.jute import OP, frame, i32

# The seconds that a write may take with other tests on the machine: in an exchange, whose change of leader
# closes all connections, and in a promotion that keeps them.
EXCHANGE_LIMIT, PROMOTION_LIMIT = 5, 2
IDLE_CONNECTIONS, CONNECTING_MAX = 10_000, 200
SETTINGS = {"maxSessionTimeout": 120_000, "standaloneEnabled": "false", "extendedTypesEnabled": "true"}
RECONFIG = {"reconfigEnabled": "true"}


@contextlib.contextmanager
def plain_clients(servers: Ensemble):
    """Opens many connections with a session each, and yields their number. Then each must still be open."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    handshake, connections = frame(struct.pack(">iqiqi16s?", 0, 0, 120_000, 0, 16, b"", False)), []
    for _ in range(min(IDLE_CONNECTIONS, limit - 1000) // CONNECTING_MAX):
        for number in range(CONNECTING_MAX):
            connections.append(Connection(servers.members[number % 3], 60))
            servers.site.callback(connections[-1].disconnect)
            connections[-1].socket.sendall(handshake)
        for connection in connections[-CONNECTING_MAX:]:
            assert len(connection.read_frame().rest()) == 37, "a session is refused"
    yield len(connections)
    for connection in connections:
        connection.socket.sendall(frame(i32(1) + i32(OP["closeSession"])))
    for connection in connections:
        assert connection.read_frame().header()[2] == OK
        connection.disconnect()


@contextlib.contextmanager
def java_clients(servers: Ensemble):
    """Does the same with the Java client, in a process for each server: a client has two threads."""
    count, source = IDLE_CONNECTIONS // 3 + 1, Path(__file__).with_name("IdleClients.java")
    java = ["java", "-Xss256k", "-Xmx1g", "-Dlog.level=OFF", source]
    commands = [[*java, server.endpoint, str(count)] for server in servers]
    processes = [servers.site.spawn("clients", command, stdin=PIPE, stdout=PIPE) for command in commands]
    assert {process.stdout.readline() for process in processes} == {"connected\n"}
    yield count * 3
    lost = {process.communicate("\n", timeout=120)[0] for process in processes}
    assert lost == {"0\n"}


@pytest.mark.parametrize(
    ("apache", "idle_clients"),
    [pytest.param(Z, plain_clients, marks=pytest.mark.ci), (Z38, plain_clients), (Z, java_clients)],
)
def test_application_moves_to_quorate_and_back_twice(site, apache, idle_clients):
    migration = Migration(site, apache)
    migration.exchange((101, 102, 103))
    migration.exchange_back((11, 12, 13))
    migration.leave((111, 112, 113), idle_clients)
    migration.leave_back((21, 22, 23))
    migration.application.end()


class Migration:
    """The application and its `current` ensemble. Each step takes the ids of the next ensemble."""

    def __init__(self, site, apache):
        self.site, self.apache, self.epoch = site, apache, 0
        self.current = on_one_host(site, apache, (1, 2, 3), SETTINGS)
        self.current.start()
        create_special_nodes(self.current.connect_string)
        self.application = site.enter_context(Application(self.current.connect_string))

    def exchange(self, ids) -> None:
        new = self.start_standbys(ids)
        self.application.move(new.connect_string, "ab")
        refused = promote(new)
        assert refused.returncode == 1, refused
        assert "no reconfigEnabled=true" in refused.stdout
        assert re.search(rf"{self.application.instances[2].session:#x} +127\.0\.0\.", refused.stdout)

        for server in self.current:
            server.kill()
            server.settings |= RECONFIG
            server.start()
            serve([server])
        serve([*self.current, *new])
        self.application.check()

        credentials = self.site.directory / "super"
        credentials.write_text("digest super:test\n")
        promoted = promote(new, "--source-auth-file", credentials)
        assert promoted.returncode == 0, promoted
        assert "exchanged" in promoted.stdout
        self.application.check_pause("exchange", EXCHANGE_LIMIT)
        self.finish(new)

    def exchange_back(self, ids) -> None:
        new = on_one_host(self.site, self.apache, ids, SETTINGS | RECONFIG)
        self.join(new)
        self.application.check()
        members = ",".join(server.line() for server in new)
        done = shell(self.current.connect_string, "addauth digest super:test", f"reconfig -members {members}")
        assert done.returncode == 0 or "ConnectionLoss" in done.stderr, done
        until("a server of ZooKeeper leads", lambda: by_role([*self.current, *new])[0] in new, 60)
        self.application.check_pause("exchange back", EXCHANGE_LIMIT)
        self.finish(new)

    def leave(self, ids, idle_clients) -> None:
        new = self.start_standbys(ids)
        self.application.move(new.connect_string)
        with idle_clients(new) as count:
            self.application.check()
            promoted = promote(new, "--no-reconfig")
            assert promoted.returncode == 0, promoted
            self.application.check_pause(f"promotion with {count} connections", PROMOTION_LIMIT)
        assert self.application.disconnections() == 0, "the promotion has closed connections"
        self.finish(new)

    def leave_back(self, ids) -> None:
        new = on_one_host(self.site, self.apache, ids, SETTINGS)
        as_voters = {server: dict(server.settings) for server in new}
        for server in new:
            server.role = "observer"
            server.settings |= RECONFIG | {"peerType": "observer"}
        self.join(new)
        self.application.move(new.connect_string)
        self.application.check()

        with self.application.gate:
            until("the servers have the same zxid", lambda: self.is_in_sync([*self.current, *new]), 60)
            for server in *self.current, *new:
                server.stop()
            for server in new:
                (server.data_dir / "version-2/acceptedEpoch").write_text(str(self.epoch + 1000))
                server.settings = as_voters[server]
                server.config.unlink()
            new.start()
        self.application.check()
        self.finish(new)

    def start_standbys(self, ids) -> Ensemble:
        standbys = on_one_host(self.site, Q, ids, SETTINGS | RECONFIG | following(self.current))
        standbys.start()
        return standbys

    def join(self, new: Ensemble) -> None:
        """Starts servers, each of which lists only the current members and itself."""
        for server in new:
            server.settings |= {f"server.{peer.id}": None for peer in new}
            server.add_lines([*self.current, server])
        new.start()

    def finish(self, new: Ensemble) -> None:
        """Moves the rest of the application, stops the current ensemble, and checks the new one."""
        self.application.move(new.connect_string)
        kill(self.current)
        self.application.check()
        epoch = new.members[0].zxid() >> 32
        assert epoch > self.epoch
        self.current, self.epoch = new, epoch
        check_special_nodes(new.connect_string)

    def is_in_sync(self, servers) -> bool:
        """Whether the servers have the same zxid, after a round trip in which no write was pending."""
        before = {server.zxid() for server in servers}
        self.application.instances[0].client.sync("/")
        return len(before | {server.zxid() for server in servers}) == 1


def shell(hosts: str, *commands: str):
    return quorate("shell", "--server", hosts, *(word for command in commands for word in ("-e", command)))


def create_special_nodes(hosts: str) -> None:
    creates = ["create -t 3600000 /ttl", "create -c /container", "create /container/child"]
    done = shell(hosts, *creates, "setquota -n 5 /ttl")
    assert done.returncode == 0, done
    with Kazoo(hosts, 30) as client:
        acl = [make_digest_acl("user", "password", all=True), make_acl("ip", "10.0.0.0/8", read=True)]
        client.create("/secret", b"text", acl=acl)


def check_special_nodes(hosts: str) -> None:
    with Kazoo(hosts, 30) as client:
        with pytest.raises(NoAuthError):
            client.get("/secret")
        client.add_auth("digest", "user:password")
        assert client.get("/secret")[0] == b"text"
        assert len(client.get_acls("/secret")[0]) == 2
        assert client.exists("/ttl")
        assert client.exists("/container/child")
        assert b"count=5" in client.get("/zookeeper/quota/ttl/zookeeper_limits")[0]
