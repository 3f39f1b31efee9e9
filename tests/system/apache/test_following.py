#!/usr/bin/env python3
"""following APACHE...: tests a Quorate server that follows an ensemble of Apache ZooKeeper.

APACHE names launchers, such as `zookeeper` and `zookeeper-3.8`. The three members do not know the server, which serves writes
all the time, also after their leader was killed. It never counts for them: without a second member nothing is written. At the
end it is promoted, and continues with the data and the sessions. Members with TLS accept a standby unless its certificate is
that of another host, and then its log says so.
"""
import pathlib
import re
import subprocess
import sys

import kit

kit.in_venv()

from kazoo.exceptions import ConnectionClosedError, ConnectionLoss, OperationTimeoutError, SessionExpiredError  # noqa: E402

from lib import clients  # noqa: E402

MEMBERS, STANDBY = (1, 2, 3), 100
QUORUM_PORT, ELECTION_PORT, CLIENT_PORT, ADMIN_PORT = (kit.PORTS["following"] + i for i in range(4))
# Seconds to wait for a write that must not succeed: longer than members take to notice that the others are gone.
DEADLINE = 10
LOST = (ConnectionLoss, ConnectionClosedError, OperationTimeoutError, SessionExpiredError)


def host(i):
    return "127.0.0.%d:%d" % (i, CLIENT_PORT)


def start(servers):
    """Starts three members, and then a standby that they do not know."""
    for i in MEMBERS:
        servers.start(i, ["server.%d=127.0.0.%d:%d:%d;%s" % (j, j, QUORUM_PORT, ELECTION_PORT, host(j)) for j in MEMBERS])
    servers.serve(MEMBERS)
    address = "127.0.0.%d" % STANDBY
    servers.start(STANDBY, ["clientPort=%d" % CLIENT_PORT, "clientPortAddress=" + address,
                            "quorate.follow=" + ",".join("127.0.0.%d:%d" % (i, QUORUM_PORT) for i in MEMBERS),
                            "quorate.follow.clients=" + ",".join(map(host, MEMBERS)),
                            "admin.enableServer=true", "admin.serverPort=%d" % ADMIN_PORT, "admin.serverAddress=" + address])
    servers.serve([STANDBY])


def write(client, n):
    """Writes until it succeeds."""
    def attempt():
        try:
            client.set("/n", b"%d" % n)
            return True
        except LOST:
            return False
    kit.until("a write through the standby", 60, attempt)


def promote(near, far):
    """Promotes the standby after the last client has left the members. Returns the failures."""
    write(near, 201)
    session = near.client_id[0]
    far.stop()
    command = [kit.binary(), "promote", "--admin", "127.0.0.%d:%d" % (STANDBY, ADMIN_PORT)]
    # It is refused until the sessions that clients lost with their servers have expired.
    kit.until("the standby is promoted", 60, lambda: subprocess.run(command, capture_output=True).returncode == 0)
    write(near, 202)
    failures = [] if near.client_id[0] == session and near.exists("/mine") else ["the session was lost with the promotion"]
    far.start(60)
    if far.get("/n")[0] != b"201":
        failures.append("a write reached the members after the promotion")
    return failures


def follow_and_promote(apache):
    """Tests one release. Returns the failures."""
    servers = kit.Servers("following/plain", {i: (apache, host(i)) for i in MEMBERS} | {STANDBY: ("quorate", host(STANDBY))})
    connected, failures = [], []
    try:
        start(servers)
        for hosts in host(STANDBY), ",".join(map(host, MEMBERS)):
            connected.append(clients.connect(hosts, 10))
        near, far = connected
        near.create("/n", b"0")
        near.create("/mine", b"", ephemeral=True)
        for n in range(1, 200):
            if n == 100:
                killed = servers.leader()
                servers.kill(killed)
            write(near, n)
        far.sync("/n")
        if far.get("/n")[0] != b"199":
            failures.append("the members have %r instead of the last write" % far.get("/n")[0])
        if not far.exists("/mine"):
            failures.append("the session was lost with the leader")
        if far.get("/zookeeper/config")[0].count(b"server.") != len(MEMBERS):
            failures.append("the membership has changed")
        servers.start(killed)
        servers.serve([killed])
        # Now only the leader and the standby are left, which are no quorum.
        leader = servers.leader()
        for i in MEMBERS:
            if i != leader:
                servers.kill(i)
        try:
            near.set_async("/n", b"200").get(timeout=DEADLINE)
            failures.append("a write succeeded without a quorum")
        except (*LOST, near.handler.timeout_exception):
            pass
        for i in MEMBERS:
            if i not in servers.running:
                servers.start(i)
        servers.serve([*MEMBERS, STANDBY])
        return failures + promote(near, far)
    finally:
        clients.close(*connected)
        servers.kill_all()


def with_tls(apache):
    """Follows members that use TLS among themselves, first with the certificate of another host. Returns the failures."""
    certificates = kit.certificates(kit.workdir("following/certificates"))
    sign = "openssl x509 -req -in client.csr -CA ca.pem -CAkey ca.key -days 2 | cat client.key - >foreign.pem"
    subprocess.run(sign, shell=True, cwd=certificates, check=True, capture_output=True)

    def tls(prefix, name):
        return ["%s.keyStore.location=%s/%s.pem" % (prefix, certificates, name),
                "%s.trustStore.location=%s/ca.pem" % (prefix, certificates)]

    # The certificates name only 127.0.0.1, so each server has its own ports.
    def own(i, port):
        return port + 10 * (i % 10)

    def address(i, port):
        return "127.0.0.1:%d" % own(i, port)

    foreign, accepted = 104, 105
    kinds = dict.fromkeys(MEMBERS, apache) | dict.fromkeys((foreign, accepted), "quorate")
    servers = kit.Servers("following/tls", {i: (kind, address(i, CLIENT_PORT)) for i, kind in kinds.items()})
    members = ["server.%d=%s:%d;%s" % (i, address(i, QUORUM_PORT), own(i, ELECTION_PORT), address(i, CLIENT_PORT)) for i in MEMBERS]
    follow = ["clientPortAddress=127.0.0.1", "quorate.follow.sslQuorum=true",
              "quorate.follow=" + ",".join(address(i, QUORUM_PORT) for i in MEMBERS)]
    try:
        for i in MEMBERS:
            # Without `fips-mode`, ZooKeeper 3.9 compares the host names of its peers, as 3.8 does.
            servers.start(i, ["sslQuorum=true", "fips-mode=false", *tls("ssl.quorum", "server"), *members])
        for i, name in (foreign, "foreign"), (accepted, "server"):
            servers.start(i, [*follow, "clientPort=%d" % own(i, CLIENT_PORT), *tls("quorate.follow.ssl", name)])
        servers.serve([*MEMBERS, accepted])
        log = pathlib.Path(servers.path(foreign, "log"))
        warning = kit.until("a warning", 60, lambda: re.search("cannot follow the source.*certificate.*", log.read_text()))[0]
        return [] if "name or address" in warning else ["the warning does not help: " + warning]
    finally:
        servers.kill_all()


def main():
    releases = kit.arguments(__doc__)
    kit.prepare("quorate", *releases)
    return kit.run_each("following", releases, lambda apache: follow_and_promote(apache) + with_tls(apache),
                        "a standby followed through a change of leader, never voted, and was promoted")


if __name__ == "__main__":
    sys.exit(main())
