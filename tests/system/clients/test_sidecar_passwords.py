"""Applications behind `quorate sidecar --bundle` notice no rotation of their password, and no bad bundle."""

import dataclasses
import json
import shutil
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from system.clients import examples
from system.clients.relay import APP, LIBRARIES, Relay, bundle_for
from system.clients.steady import Steady
from system.kit import security
from system.kit.client import OK, Client, listens
from system.kit.clock import until, within
from system.kit.ensemble import JAAS_PROPERTY, Ensemble
from system.kit.programs import QUORATE, Product, last_release
from system.kit.setup_ensemble import SetupEnsemble
from system.manual.hosts import Host

REFUSED = "quorate_sidecar_bundle_refused"
# Passes the connections to 127.0.0.2:2181 on, each to the address that the given file has at that moment.
BALANCER = """if True:
    import contextlib, socket, sys, threading
    def copy(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)
    listener = socket.create_server(("127.0.0.2", 2181))
    while True:
        near, far = listener.accept()[0], socket.create_connection((open(sys.argv[1]).read(), 2181))
        for ends in (near, far), (far, near):
            threading.Thread(target=copy, args=ends).start()"""


def _start_rotation(members: SetupEnsemble, *installed: Host) -> Path:
    """Returns the bundle with the next password."""
    members.quorate(f"setup rotate-password prod/admin {APP}")
    for member in installed:
        members.install_folder(member)
    return members.admin_folder / "next" / APP


def _old_connections(members: SetupEnsemble) -> int | None:
    return (json.loads(members.quorate("status --json")).get("rotation") or {}).get("oldPasswordConnections")


def _finish(members: SetupEnsemble) -> None:
    members.quorate(f"setup rotate-password prod/admin {APP} --finish")
    for member in members.members:
        members.install_folder(member)
    until("the members have finished", lambda: "rotation" not in members.quorate("status"))


def _wait_for_refusal(relay: Relay, *names: str) -> str:
    """Waits until the sidecar names exactly these members. Returns its text."""

    def text():
        status, text = relay.probe("/readyz")
        assert status == 200, text
        return [it for it in ("zk1", "zk2", "zk3") if f"{it}:2281" in text] == list(names) and text

    found = until(f"the sidecar names {names}", text)
    assert relay.metric(REFUSED) == bool(names)
    return found


def test_rotation_under_load(members, relay):
    zk1, zk2, zk3 = members.members
    applications = relay.steady(*LIBRARIES)
    members.stop(zk3)

    # The bundle comes before any member has its password, and then only one has it.
    relay.give(_start_rotation(members))
    _wait_for_refusal(relay, "zk1", "zk2")
    members.install_folder(zk1)
    _wait_for_refusal(relay, "zk2")
    members.install_folder(zk2)
    _wait_for_refusal(relay)

    # The member that was down returns without it. The moves of a restart must avoid that member.
    members.start(zk3)
    members.wait_for_members()
    _wait_for_refusal(relay, "zk3")
    members.stop(zk1)
    members.start(zk1)
    members.wait_for_members()
    members.install_folder(zk3)
    _wait_for_refusal(relay)

    until("no connection has the old password", lambda: _old_connections(members) == 0)
    _finish(members)
    members.rolling_restart()
    for application in applications:
        application.check_unaffected()


def test_rotation_in_order_needs_no_move_and_no_warning(members, relay):
    applications = relay.steady(*LIBRARIES)
    bundle = _start_rotation(members, *members.members)
    until("the five sessions have the old password", lambda: _old_connections(members) == 5)
    relay.give(bundle)
    until("no connection has the old password", lambda: _old_connections(members) == 0)
    _finish(members)

    for application in applications:
        application.check_unaffected()
    assert relay.moves() == 0
    assert " WARN " not in relay.output()


@pytest.mark.parametrize("mistake", ["password", "certificate", "no-tls"])
def test_wrong_bundle_is_reported_and_survives_a_rollout(site, members, relay, mistake):
    applications = relay.steady(*LIBRARIES)
    if mistake == "password":
        (relay.bundle / "password").write_text("stale")
    elif mistake == "certificate":
        shutil.copy(site.certificates / "ca.pem", relay.bundle / "ca.crt")
    else:
        (relay.bundle / "secureConnectString").rename(relay.bundle / "connectString")
    text = _wait_for_refusal(relay, "zk1", "zk2", "zk3")
    print(text)
    causes = {"password": "refuses the user or password", "certificate": "TLS: "}
    assert causes.get(mistake, "") in text
    until("the log has the remedy", lambda: "put the right bundle in place" in relay.output())

    members.rolling_restart()
    assert Client(relay).create(f"/{APP}/new-session") == OK
    relay.give(members.bundle(APP))
    _wait_for_refusal(relay)
    for application in applications:
        application.check_unaffected()


def test_logins_of_the_application_outlive_the_old_password(site, members, relay):
    password = (relay.bundle / "password").read_text().strip()
    jaas = site.directory / "old-jaas.conf"
    module = "org.apache.zookeeper.server.auth.DigestLoginModule"
    jaas.write_text(f'Client {{ {module} required username="{APP}" password="{password}"; }};')
    options = [f"-Djava.security.auth.login.config={jaas}", "-Dzookeeper.fips-mode=false"]
    java, *arguments = (example := examples.java()).steady
    example = dataclasses.replace(example, steady=[java, *options, *arguments])
    curator = Steady(site, "curator", example, f"{relay.endpoint}/{APP}")

    logins = [
        {"sasl_options": {"mechanism": "DIGEST-MD5", "username": APP, "password": password}},
        {"auth_data": [("digest", f"{APP}:{password}")]},
    ]
    clients, states = [KazooClient(relay.endpoint, timeout=30, **it) for it in logins], []
    for client in clients:
        site.callback(client.stop)
        client.start()
        client.add_listener(states.append)
    sessions = [client.client_id for client in clients]

    # Like ClickHouse, this client cannot be moved.
    keeper = Client(relay)
    keeper.authenticate(f"{APP}:{password}")
    keeper.get("/keeper/feature_flags")

    relay.give(_start_rotation(members, *members.members))
    until("no connection has the old password", lambda: keeper.ping() or _old_connections(members) == 0)
    _finish(members)
    assert keeper.create(f"/{APP}/keeper") == OK
    assert all(client.exists(f"/{APP}") for client in clients)
    assert not states

    # After a crash of its member, each client repeats its login with the old password.
    for member in members.members:
        members.kill(member)
        members.wait_for_members(2)
        members.start(member)
        members.wait_for_members()
    assert all(client.retry(client.exists, f"/{APP}") for client in clients)
    assert [client.client_id for client in clients] == sessions
    assert states.count("SUSPENDED") >= 2
    counts = curator.finish()
    assert counts["disconnections"] >= 3
    assert counts["version"] >= counts["writes"] > 0


def test_rollback_of_a_member_during_a_rotation(members, relay):
    def restart(member: Host, program) -> None:
        members.stop(member)
        member.run(f"install {program} /usr/bin/quorate")
        members.start(member)
        members.wait_for_members()

    zk1, zk2, zk3 = members.members
    applications = relay.steady("kazoo", "go")
    relay.give(_start_rotation(members, zk1, zk2))
    _wait_for_refusal(relay, "zk3")

    restart(zk1, last_release())
    restart(zk2, QUORATE)
    restart(zk3, QUORATE)
    _wait_for_refusal(relay, "zk3")

    # 0.6.0 does not tell whether its clients may still reconnect with the old password.
    members.install_folder(zk3)
    assert _old_connections(members) is None
    assert "(upgrade it)" in members.quorate("status")
    restart(zk1, QUORATE)
    until("no connection has the old password", lambda: _old_connections(members) == 0)
    _finish(members)
    for application in applications:
        application.check_unaffected()


def test_link_through_a_load_balancer_waits_for_its_member(site):
    provider = {"authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"}
    servers = Ensemble(site, Product.QUORATE, settings=provider)
    for server in servers:
        server.properties[JAAS_PROPERTY] = server.directory / "jaas.conf"
        server.properties[JAAS_PROPERTY].write_text(security.JAAS)
    servers.start()

    def change_password(server) -> None:
        server.properties[JAAS_PROPERTY].write_text(security.JAAS.replace(security.OWNER[1], "next"))
        until("the member has the password", lambda: "SASL users replaced" in server.output())

    (target := site.directory / "target").write_text(servers[1].address)
    site.spawn("balancer", ["python3", "-c", BALANCER, target])
    until("the balancer listens", lambda: listens("127.0.0.2:2181"))
    relay = Relay(site, bundle_for(servers, "127.0.0.2:2181"))
    client = Client(relay)
    assert client.create("/node") == client.set("/node", b"") == OK

    # The probe through the balancer reaches a member with the new password, but the link's member lacks it.
    target.write_text(servers[2].address)
    for number in 2, 3:
        change_password(servers[number])
    (relay.bundle / "password").write_text("next")
    until("the bundle is reported", lambda: relay.metric(REFUSED))
    assert not within(2, lambda: client.set("/node", b"") != OK)

    change_password(servers[1])
    until("the bundle works", lambda: "the renewed bundle works" in relay.output())
    assert not within(1, lambda: client.set("/node", b"") != OK)


def test_refused_renewed_bundle_keeps_no_session_alive(site, members, relay):
    client = KazooClient(relay.endpoint, timeout=10, connection_retry={"max_tries": -1, "max_delay": 1})
    site.callback(client.stop)
    client.start()
    client.create(f"/{APP}/alive", ephemeral=True)

    # The previous bundle now fails at TLS, and only the renewed one gets as far as the login.
    members.desk.run("mv prod old && quorate setup rebuild prod old/zk1 && quorate setup install prod/admin")
    revoked = shutil.copytree(members.bundle(APP), site.directory / "revoked")
    members.quorate(f"setup new-password prod/admin {APP}")
    for member in members.members:
        members.install_folder(member)
    relay.give(revoked)

    until("the sidecar reports the refusal", lambda: relay.metric("quorate_sidecar_login_refused"))
    until("the session expires", lambda: "alive" not in members.desk.attempt(f"quorate ls /{APP}")[1])
    assert "alive" not in members.read(f"ls /{APP}")
