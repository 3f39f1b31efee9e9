"""Who gets in: at the admin port from another machine, and through a standby."""

import contextlib

import pytest

from system.kit.client import Client
from system.kit.clock import until
from system.kit.writer import in_session, write
from system.manual.hosts import serve
from system.manual.procedures import (
    BASICS,
    configure_standbys,
    promote,
    server_lines,
    start_ensemble,
    start_standalone,
    start_standbys,
)

pytestmark = pytest.mark.ci

ENFORCE_DIGEST = ("enforce.auth.enabled=true", "enforce.auth.schemes=digest")
REFUSAL = "weaker authentication than the source"


def test_client_that_adds_itself_to_an_open_root_is_no_administrator(network):
    desk, host = network.desk, start_standalone(network)
    desk.write("eve", "digest eve:x")
    desk.run(
        "quorate shell --server zk1 -e 'addauth digest eve:x' -e 'setAcl / world:anyone:cdrwa,auth::cdrwa'"
    )
    save = "quorate snapshot save tree.gz --admin zk1:8080"
    desk.run(f"{save} --auth-file eve", "only with admin.snapshot.enabled=true", status=1)
    restart([host], "admin.snapshot.enabled=true")
    serve([host])
    desk.run(f"{save} --auth-file eve", "remove the permission `a`", status=1)

    # On the server's machine, only an account that can read the token gets in, whichever address it names.
    host.run("cp -L $(command -v quorate) /var/lib/program")
    nobody = "cd / && HOME=/ setpriv --reuid=65534 --regid=65534 --clear-groups /var/lib/program"
    host.run(f"{nobody} history / --admin localhost:8080", "with sudo", status=1)
    host.run(save)
    desk.run("quorate snapshot save tree.gz --admin zk1:2181", "not the client port", status=1)


def start_source(network, *lines):
    """Starts Apache ZooKeeper as an ensemble of one, and configures its standbys."""
    host = network.old[0]
    host.configure(1, *BASICS, "standaloneEnabled=false", *server_lines([host]), *lines)
    host.start_apache()
    serve([host])
    return configure_standbys(network, "quorate.follow=zk1:2888")


def can_write(host):
    with contextlib.suppress(OSError), Client(host) as client:
        return client.create("/anonymous") == 0
    return False


def restart(hosts, *lines):
    for host in hosts:
        host.stop()
        host.edit_config(*lines)
        host.start()


def test_standby_serves_once_it_enforces_what_its_source_enforces(network):
    desk, standbys = network.desk, start_source(network, *ENFORCE_DIGEST)
    restart(standbys)

    # No client gets in before the first check, either.
    until(
        "the standbys refuse",
        lambda: (
            [can_write(host) for host in standbys]
            and desk.attempt("quorate status new1")[1].count(REFUSAL) == 4
        ),
    )
    assert REFUSAL in desk.on_terminal("quorate shell --server new1")
    desk.run(promote(), REFUSAL, status=1)
    assert "anonymous" not in in_session(network.old[0], lambda client: client.children("/"), user="any:one")

    restart(standbys, *ENFORCE_DIGEST)
    in_session(standbys[0], lambda client: client.create("/named") == 0, user="any:one")
    assert not can_write(standbys[0])
    desk.run_until(promote("--dry-run"), "ready: ")
    desk.run(promote(), "the new ensemble serves")


def test_standby_of_a_source_with_sasl_needs_more_than_digest_or_the_key(network):
    standbys = start_source(
        network,
        "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "sessionRequireClientSASLAuth=true",
    )
    restart(standbys, *ENFORCE_DIGEST)
    network.desk.run_until("quorate status new1", "refuses clients without SASL", status=1)

    restart(standbys, "enforce.auth.enabled=false", "quorate.follow.allowWeakerAuth=true")
    write(standbys[0], "allowed")


def test_standby_notices_that_its_source_begins_to_enforce_authentication(network):
    source, standbys = start_ensemble(network), start_standbys(network)
    write(standbys[0], "open")
    restart(source, *ENFORCE_DIGEST)
    network.desk.run_until("quorate status new1", REFUSAL, status=1)
