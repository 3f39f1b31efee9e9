"""Members with an address in each of two networks. The last member of a mix leads."""

import contextlib

import pytest

from system.apache.clients import Kazoo
from system.apache.servers import Q, Z, mix, on_one_host
from system.kit.client import listens
from system.kit.clock import until
from system.kit.ensemble import start
from system.kit.network import ip

NETWORKS = ("10.91.0", "10.92.0")
SETTINGS = {
    "initLimit": 10,
    "syncLimit": 4,
    "standaloneEnabled": "false",
    "reconfigEnabled": "true",
    "skipACL": "yes",
    "multiAddress.enabled": "true",
}


@pytest.mark.ci
@pytest.mark.parametrize("members", [mix(Z, Q, Q), mix(Q, Q, Z)])
def test_members_serve_with_either_network(site, members):
    servers = on_one_host(site, members, (1, 2, 3), SETTINGS)
    # Both products sort the addresses when they write a line.
    lines = [line(server, reversed(NETWORKS)) for server in servers]
    for server in servers:
        server.settings.update(text.split("=") for text in lines)
        # ZooKeeper 3.9.5 accepts this key in zoo.cfg, but only the property has an effect.
        server.jvm_options.append("-Dzookeeper.multiAddress.enabled=true")
    for network in NETWORKS:
        change_addresses("add", network)
    elect_highest(servers)
    check_writes(servers)

    with Kazoo(servers[2].endpoint, 10) as client:
        client.reconfig(joining=None, leaving="1", new_members=None)
        client.reconfig(joining=lines[0], leaving=None, new_members=None)
    texts = {membership(server) for server in servers}
    assert len(texts) == 1
    assert texts.pop().split("\n")[:-1] == [line(server, NETWORKS) for server in servers]

    for network in NETWORKS:
        change_addresses("delete", network)
        wait_for_roles(servers)
        check_writes(servers)
        change_addresses("add", network)


def line(server, networks) -> str:
    addresses = "|".join(f"{network}.{server.id}:2888:3888" for network in networks)
    return f"server.{server.id}={addresses}:participant;{server.endpoint}"


def change_addresses(verb: str, network: str) -> None:
    ip(*(f"address {verb} {network}.{myid}/32 dev lo" for myid in (1, 2, 3)))


def wait_for_roles(servers) -> None:
    roles = ["follower", "follower", "leader"]
    until("a leader and two followers", lambda: sorted(server.mode() or "" for server in servers) == roles)


def elect_highest(servers) -> None:
    *others, highest = servers
    highest.start()
    until("the election port is open", lambda: listens(f"{NETWORKS[0]}.{highest.id}:3888"))
    start(others)
    wait_for_roles(servers)

    # On a busy machine its vote may come too late. The disks are equal, so it wins against a single member.
    if (leader := servers.leader()) is not highest:
        leader.kill()
        until(f"{highest} leads", lambda: highest.mode() == "leader")
        leader.start()
        wait_for_roles(servers)
    assert highest.mode() == "leader"


def check_writes(servers) -> None:
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Kazoo(server.endpoint, 10)) for server in servers]
        for writer in clients:
            path = writer.create("/n-", sequence=True)
            for reader in clients:
                reader.sync("/")
                assert reader.exists(path)


def membership(server) -> str:
    with Kazoo(server.endpoint, 10) as client:
        client.sync("/")
        return client.get("/zookeeper/config")[0].decode()
