#!/usr/bin/env python3
"""moving [--java] APACHE...: moves an application from Apache ZooKeeper to Quorate and back, twice, as docs/operate/{follow,go-back}.md do.

APACHE names launchers, such as `zookeeper`. The first move in each direction is an exchange of members, and the second one has
no reconfig. No session and no acknowledged write may be lost, and epochs only rise. Prints the longest write of each move.
During the promotion 10,000 more connections are open. With --java they are those of the Java client, which takes 8 minutes.
"""
import argparse
import contextlib
import os
import re
import resource
import socket
import struct
import subprocess

import kit

kit.in_venv()

from application import Application, connect, exit_after  # noqa: E402
from kazoo.exceptions import NoAuthError  # noqa: E402
from kazoo.security import make_acl, make_digest_acl  # noqa: E402
from lib.clients import close  # noqa: E402

# The ensembles, in the order in which the application uses them. The second and the fourth are of Quorate.
FIRST, SECOND, THIRD, FOURTH, FIFTH = (1, 2, 3), (101, 102, 103), (11, 12, 13), (111, 112, 113), (21, 22, 23)
QUORUM_PORT, ELECTION_PORT, CLIENT_PORT, ADMIN_PORT = (kit.PORTS["moving"] + i for i in range(4))
# The longest time that a write may take, in seconds, with other tests on the machine: for an exchange, whose change of leader
# closes all connections, and for a promotion that keeps them.
EXCHANGE_LIMIT, PROMOTION_LIMIT = 5, 2
IDLE_CONNECTIONS = 10_000
CFG = ["maxSessionTimeout=120000", "maxClientCnxns=0", "standaloneEnabled=false", "extendedTypesEnabled=true", kit.SUPER]


def ports(ids, port=CLIENT_PORT):
    return ",".join("127.0.0.%d:%d" % (i, port) for i in ids)


def lines(ids, role="participant"):
    return ["server.%d=127.0.0.%d:%d:%d:%s;%s" % (i, i, QUORUM_PORT, ELECTION_PORT, role, ports([i])) for i in ids]


def quorate(*arguments):
    return subprocess.run([kit.binary(), *arguments], capture_output=True, text=True, timeout=120)


class Move:
    """The servers of all five ensembles, and the application."""

    def __init__(self, apache, idle_clients):
        kinds = {i: apache for i in FIRST + THIRD + FIFTH} | {i: "quorate" for i in SECOND + FOURTH}
        self.servers = kit.Servers("moving", {i: (kind, ports([i])) for i, kind in kinds.items()})
        self.application, self.epoch, self.idle_clients = None, 0, idle_clients
        self.super = os.path.join(self.servers.dir, "super")
        with open(self.super, "w") as file:
            file.write("digest super:test\n")

    def start(self, ids, settings):
        """Starts servers, each with the lines that `settings` returns for its id, and waits until they serve."""
        for i in ids:
            is_quorate = self.servers.servers[i][0] == "quorate"
            admin = ["admin.enableServer=true", "admin.serverAddress=127.0.0.%d" % i, "admin.serverPort=%d" % ADMIN_PORT]
            self.servers.start(i, [*CFG, *(admin if is_quorate else []), *settings(i)])
        self.servers.serve(ids)

    def follow(self, ids, source):
        source = ["quorate.follow=" + ports(source, QUORUM_PORT), "quorate.follow.clients=" + ports(source)]
        self.start(ids, lambda _: ["reconfigEnabled=true", *source, *lines(ids)])

    def promote(self, ids, *flags):
        return quorate("promote", "--admin", ports(ids, ADMIN_PORT), *flags)

    def finish(self, old, new):
        """Moves the rest of the application, stops the old ensemble, and checks the new one."""
        self.application.move(ports(new))
        for i in set(old) & set(self.servers.running):
            self.servers.kill(i)
        self.application.check()
        epoch = kit.srvr(ports(new[:1]))[1] >> 32
        assert epoch > self.epoch, "the epoch is %d after %d" % (epoch, self.epoch)
        self.epoch = epoch
        check_special_nodes(ports(new))

    def exchange(self):
        self.start(FIRST, lambda _: lines(FIRST))
        create_special_nodes(ports(FIRST))
        self.application = Application(ports(FIRST))
        self.follow(SECOND, FIRST)
        self.application.move(ports(SECOND), "ab")
        refused = self.promote(SECOND)
        unmoved = r"0x%x +127\.0\.0\." % self.application.instances[2].session
        assert refused.returncode == 1 and "no reconfigEnabled=true" in refused.stdout, refused.stdout + refused.stderr
        assert re.search(unmoved, refused.stdout), refused.stdout
        for i in FIRST:
            self.servers.kill(i)
            self.start([i], lambda _: ["reconfigEnabled=true", *lines(FIRST)])
        self.servers.serve(FIRST + SECOND)
        self.application.check()
        promoted = self.promote(SECOND, "--source-auth-file", self.super)
        assert promoted.returncode == 0 and "exchanged" in promoted.stdout, promoted.stdout + promoted.stderr
        self.application.check_pause("exchange", EXCHANGE_LIMIT)
        self.finish(FIRST, SECOND)

    def exchange_back(self):
        self.start(THIRD, lambda i: ["reconfigEnabled=true", *lines(SECOND + (i,))])
        self.application.check()
        reconfig = "reconfig -members " + ",".join(lines(THIRD))
        done = quorate("shell", "--server", ports(SECOND), "-e", "addauth digest super:test", "-e", reconfig)
        assert done.returncode == 0 or "ConnectionLoss" in done.stderr, done.stderr
        kit.until("a server of ZooKeeper leads", 60, lambda: self.servers.leader() in THIRD)
        self.application.check_pause("exchange back", EXCHANGE_LIMIT)
        self.finish(SECOND, THIRD)

    def leave(self):
        self.follow(FOURTH, THIRD)
        self.application.move(ports(FOURTH))
        with self.idle_clients(FOURTH) as count:
            self.application.check()
            promoted = self.promote(FOURTH, "--no-reconfig")
            assert promoted.returncode == 0, promoted.stdout + promoted.stderr
            self.application.check_pause("promotion with %d connections" % count, PROMOTION_LIMIT)
        assert self.application.disconnections() == 0, "the promotion has closed connections"
        self.finish(THIRD, FOURTH)

    def leave_back(self):
        self.start(FIFTH, lambda i: ["reconfigEnabled=true", "peerType=observer", *lines(FOURTH), *lines([i], "observer")])
        self.application.move(ports(FIFTH))
        self.application.check()
        with self.application.gate:
            kit.until("the servers have the same zxid", 60, lambda: self.is_in_sync(FOURTH + FIFTH))
            for i in FOURTH + FIFTH:
                self.servers.kill(i, gracefully=True)
            for i in FIFTH:
                with open(self.servers.path(i, "data/version-2/acceptedEpoch"), "w") as file:
                    file.write(str(self.epoch + 1000))
            self.start(FIFTH, lambda _: lines(FIFTH))
        self.application.check()
        self.finish(FOURTH, FIFTH)

    def is_in_sync(self, ids):
        """Whether these servers have the same zxid, after a round trip in which no write was pending."""
        before = {kit.srvr(ports([i]))[1] for i in ids}
        self.application.instances[0].client.sync("/")
        return len(before | {kit.srvr(ports([i]))[1] for i in ids}) == 1


def create_special_nodes(hosts):
    commands = ["create -t 3600000 /ttl", "create -c /container", "create /container/child", "setquota -n 5 /ttl"]
    done = quorate("shell", "--server", hosts, *(word for command in commands for word in ("-e", command)))
    assert done.returncode == 0, done.stderr
    client = connect(hosts)
    acl = [make_digest_acl("user", "password", all=True), make_acl("ip", "10.0.0.0/8", read=True)]
    client.create("/secret", b"text", acl=acl)
    close(client)


def check_special_nodes(hosts):
    client = connect(hosts)
    try:
        client.get("/secret")
        raise AssertionError("the ACL is not enforced")
    except NoAuthError:
        client.add_auth("digest", "user:password")
    assert client.get("/secret")[0] == b"text" and len(client.get_acls("/secret")[0]) == 2
    assert client.exists("/ttl") and client.exists("/container/child")
    assert b"count=5" in client.get("/zookeeper/quota/ttl/zookeeper_limits")[0]
    close(client)


@contextlib.contextmanager
def plain_clients(ids):
    """Opens many connections with a session each, and yields their number. Then each must still be open."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    request = struct.pack(">iqiqi16s?", 0, 0, 120_000, 0, 16, b"", False)
    connections = []
    for number in range(min(IDLE_CONNECTIONS, limit - 1000)):
        connections.append(socket.create_connection(("127.0.0.%d" % ids[number % 3], CLIENT_PORT), timeout=60))
        connections[-1].sendall(struct.pack(">i", len(request)) + request)
        if number >= 200:
            assert len(connections[number - 200].recv(41)) == 41, "a session is refused"
    assert all(len(connection.recv(41)) == 41 for connection in connections[-200:]), "a session is refused"
    yield len(connections)
    for connection in connections:
        connection.sendall(struct.pack(">iii", 8, 1, -11))
    for connection in connections:
        reply = connection.recv(20)
        assert len(reply) == 20 and reply.endswith(b"\0\0\0\0"), "a connection was closed"
        connection.close()


@contextlib.contextmanager
def java_clients(ids):
    """Does the same with the Java client, in one process for each server, since a client has two threads and three files."""
    count, no_log = -(-IDLE_CONNECTIONS // len(ids)), "-Dslf4j.provider=org.slf4j.helpers.NOP_FallbackServiceProvider"
    java = ["java", "-Xss256k", "-Xmx1g", "-cp", kit.HOME + "/zookeeper/*", no_log, kit.HERE + "/lib/IdleClients.java"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    processes = [subprocess.Popen([*java, ports([i]), str(count)], **pipes) for i in ids]
    try:
        assert all(process.stdout.readline() == "connected\n" for process in processes), "the clients have no sessions"
        yield count * len(ids)
        lost = [process.communicate("\n", timeout=120)[0] for process in processes]
        assert set(lost) == {"0\n"}, "connections were lost: %s" % lost
    finally:
        for process in processes:
            process.kill()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--java", action="store_true")
    parser.add_argument("releases", nargs="+", metavar="APACHE")
    options = parser.parse_args()
    kit.prepare("quorate", "zookeeper", *options.releases)
    for apache in options.releases:
        move = Move(apache, java_clients if options.java else plain_clients)
        try:
            for step in move.exchange, move.exchange_back, move.leave, move.leave_back:
                step()
            move.application.end()
        finally:
            move.servers.kill_all()
    print("moving: to Quorate and back, twice (%s)" % "; ".join(options.releases))


if __name__ == "__main__":
    exit_after(main)
