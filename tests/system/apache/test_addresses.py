#!/usr/bin/env python3
"""addresses [MIX...]: tests ensembles whose members have two addresses each, while one of the two networks is down.

MIX is three launchers, separated by commas; the last one leads.
Each member has an address in each of two networks. All members must follow and
accept writes with both networks, and with either of them alone. Every member
shows the same text for the membership, regardless of the leader, also after a
member was removed and added again.

It runs in its own network namespace, for which it needs root.
"""
import os
import subprocess
import sys

import kit

kit.in_venv()

from lib import clients  # noqa: E402

MIXES = ("zookeeper,quorate,quorate", "quorate,quorate,zookeeper")
# Seconds until an ensemble serves again. Apache ZooKeeper takes some seconds to start.
TIMEOUT = 90
NETWORKS = ("10.91.0", "10.92.0")
IDS = (1, 2, 3)
CFG = ["initLimit=10", "syncLimit=4", "standaloneEnabled=false", "reconfigEnabled=true", "skipACL=yes", "multiAddress.enabled=true"]


def isolate():
    """Restarts this script in its own network namespace. Returns if it runs there already."""
    if os.environ.get("ADDRESSES_INSIDE"):
        return
    probe = subprocess.run(["unshare", "--net", "true"], capture_output=True, text=True)
    if probe.returncode:
        kit.skip("cannot create a network namespace, which needs root: " + probe.stderr.strip())
    kit.setup("addresses")
    os.environ["ADDRESSES_INSIDE"] = "1"
    os.execvp("unshare", ["unshare", "--net", sys.executable] + sys.argv)


def ip(*words):
    subprocess.run(("ip",) + words, check=True)


def network(at, what):
    for i in IDS:
        ip("addr", what, "%s.%d/32" % (NETWORKS[at], i), "dev", "lo")


def host(i):
    return "127.0.0.1:%d" % (2180 + i)


def line(i):
    # Neither product writes the addresses in this order.
    addresses = ["%s.%d:2888:3888" % (n, i) for n in reversed(NETWORKS)]
    return "server.%d=%s:participant;%s" % (i, "|".join(addresses), host(i))


def settle(servers, what):
    def has_one_leader():
        return sorted(servers.mode(i) or "" for i in IDS) == ["follower", "follower", "leader"]
    kit.until("%s: a leader and two followers" % what, TIMEOUT, has_one_leader)


def client(i):
    return clients.connect(host(i), 10)


def write(what):
    """Writes through each member, and checks that every other one shows it."""
    members = [client(i) for i in IDS]
    try:
        for i, writer in zip(IDS, members):
            path = writer.create("/%s-%d" % (what, i), b"")
            for reader in members:
                reader.sync("/")
                assert reader.exists(path), "a member lacks %s" % path
    finally:
        clients.close(*members)


def membership():
    """Returns the membership without its version. Every member must show the same text."""
    texts = set()
    for i in IDS:
        c = client(i)
        c.sync("/")
        texts.add(c.get("/zookeeper/config")[0].decode())
        clients.close(c)
    assert len(texts) == 1, "members show different memberships: %r" % texts
    return texts.pop().rsplit("\n", 1)[0]


def reconfigure():
    """Removes member 1 and adds it again."""
    c = client(2)
    c.reconfig(joining=None, leaving="1", new_members=None)
    c.reconfig(joining=line(1), leaving=None, new_members=None)
    clients.close(c)


def test(mix, memberships):
    """Tests a mix, and adds the text of its membership to `memberships`. Returns the failures."""
    servers = kit.Servers("addresses", {i: (kind, host(i)) for i, kind in zip(IDS, mix.split(","))})
    cfg = [*CFG, *map(line, IDS)]
    for at in range(len(NETWORKS)):
        network(at, "replace")
    try:
        # The highest id starts first, so that it leads. An empty Quorate member votes only once it has reached all others.
        servers.start(3, cfg)
        kit.until("member 3 opens its election port", TIMEOUT, lambda: kit.listens(NETWORKS[0] + ".3:3888"))
        for i in 1, 2:
            servers.start(i, cfg)
        settle(servers, "start")
        # On a busy machine its vote may come too late. The disks are equal, so it wins against a single other member.
        if (leader := servers.leader()) != 3:
            servers.kill(leader)
            kit.until("member 3 leads", TIMEOUT, lambda: servers.mode(3) == "leader")
            servers.start(leader)
            settle(servers, "restart")
        assert servers.mode(3) == "leader", "member 3 does not lead"
        write("both")
        reconfigure()
        memberships.add(membership())

        for at in range(len(NETWORKS)):
            network(at, "del")
            settle(servers, "without %s" % NETWORKS[at])
            write("without-%d" % at)
            network(at, "add")
        return [] if len(memberships) == 1 else ["the text of the membership depends on the leader:\n" + "\n---\n".join(memberships)]
    finally:
        servers.kill_all()


def main():
    mixes, memberships = kit.arguments(__doc__, MIXES), set()
    kit.prepare(*mixes)
    isolate()
    ip("link", "set", "lo", "up")
    # ZooKeeper 3.9.5 accepts this key in zoo.cfg, but only the property has an effect.
    os.environ["CONF_JVM"] = "-Dzookeeper.multiAddress.enabled=true"
    return kit.run_each("addresses", mixes, lambda mix: test(mix, memberships), "every member serves with either network")


if __name__ == "__main__":
    sys.exit(main())
