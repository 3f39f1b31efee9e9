"""Applications behind `quorate sidecar --bundle` notice no restart, drain or removal of a member."""

import contextlib
import shutil
import signal
import statistics
import time
import urllib.request
from types import SimpleNamespace

import pytest

from system.clients.relay import APP, LIBRARIES, Relay, bundle_for
from system.kit import security
from system.kit.client import OK, Client, listens, word
from system.kit.clock import LIMIT_SECONDS, until
from system.kit.ensemble import Ensemble
from system.kit.jute import boolean, i32, ustr
from system.kit.programs import Product
from system.kit.setup_ensemble import SetupEnsemble
from system.manual.production import CURL, METRICS_FORMAT, systemctl

NOTICE, NODE_EXISTS = "/zookeeper/notice/.", -110


def _is_closed(client: Client) -> bool:
    try:
        client.ping()
    except OSError:
        return True
    return False


def _connect(relay: Relay, resume: Client, timeout_ms: int = 30_000) -> Client | None:
    with contextlib.suppress(OSError):
        return Client(relay, timeout_ms, resume=resume)
    return None


def _change_password(members: SetupEnsemble) -> None:
    members.quorate(f"setup new-password prod/admin {APP}")
    for member in members.members:
        members.install_folder(member)
    until("the members have the password", lambda: all("revoked" in it.output() for it in members.members))


def _member(members: SetupEnsemble, name: str) -> SimpleNamespace:
    """Returns a member's port as a `Client` needs it, with the application's login."""
    bundle = members.bundle(APP)
    tls, password = security.client_context(bundle / "ca.crt", None), (bundle / "password").read_text()
    return SimpleNamespace(endpoint=f"{name}:2281", tls=tls, login=(APP, password))


@pytest.mark.ci
def test_nine_restarts(members, relay):
    applications = relay.steady(*LIBRARIES)
    for _ in range(3):
        members.rolling_restart()

    for application in applications:
        application.check_unaffected()
    # Each of the five sessions must leave its member in each round.
    assert relay.moves() >= 15
    print(f"{relay.moves()} moves in {relay.metric('quorate_move_time_sum')} ms")
    assert " WARN " not in relay.output()


@pytest.mark.ci
def test_both_metrics_ports_name_their_format(site):
    (bundle := site.directory / "by-hand").mkdir()
    for name, text in {"connectString": "127.0.0.1:12181", "username": APP, "password": "secret"}.items():
        (bundle / name).write_text(text)
    Relay(site, bundle, "--metrics-port=2179")

    for port in 2179, 2180:
        until(f"port {port} is open", lambda port=port: listens(f"127.0.0.1:{port}"))
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as reply:
            assert reply.headers["Content-Type"] == METRICS_FORMAT


def test_drain_of_each_member(members, relay):
    applications = relay.steady("curator", "go")
    token = (members.admin_folder / "token").read_text().strip()
    for member in members.members:
        order = f"""-H 'Authorization: Bearer {token}' -d '{{"returnAfterSeconds": 2}}'"""
        members.desk.run(f"{CURL} --fail {order} https://{member}:8080/v1/drain")
        members.desk.run_until(f"{CURL} https://{member}:8080/readyz", "ok")

    # A member closes what is left after 5 s.
    time.sleep(6)
    for application in applications:
        application.check_unaffected()
    assert relay.moves() >= 4


def test_removal_of_the_only_member_in_the_bundle(site, members):
    bundle = site.directory / "narrow"
    shutil.copytree(members.bundle(APP), bundle)
    (bundle / "secureConnectString").write_text(f"zk3:2281/{APP}")
    relay = Relay(site, bundle)
    (application,) = relay.steady("go")

    members.quorate("member remove 3")
    until("the session has moved", relay.moves)
    members.stop(members.members[2])
    application.check_unaffected()
    with Client(relay) as later:
        assert later.create(f"/{APP}/later") == OK


def test_crash_disconnects(members, relay):
    (application,) = relay.steady("go")
    for member in members.members:
        members.kill(member)
        members.wait_for_members(2)
        members.start(member)
        members.wait_for_members()

    counts = application.finish()
    assert counts["disconnections"] > 0
    assert counts["writes"] <= counts["version"] <= counts["writes"] + counts["failures"]


def test_renewed_bundle(site):
    members = SetupEnsemble(site, APP, "billing")
    relay = Relay(site, members.bundle(APP))
    client = Client(relay)

    # Other addresses of the same ensemble change nothing.
    (relay.bundle / "secureConnectString").write_text(f"zk2:2281/{APP}\n")
    until("the bundle is read", lambda: "bundle renewed" in relay.output())
    assert client.create(f"/{APP}/before") == OK

    _change_password(members)
    assert _is_closed(client)
    assert not _connect(relay, client)
    assert "renew the bundle" in relay.output()
    relay.give(members.bundle(APP))
    client = until("the sidecar has the password", lambda: _connect(relay, client))
    assert client.create(f"/{APP}/after") == OK

    relay.give(members.bundle("billing"))
    until("the sidecar has closed the other tenant's connection", lambda: _is_closed(client))
    assert Client(relay).create("/billing/first") == OK


def test_session_with_a_revoked_login_expires(members, relay):
    client = Client(relay, timeout_ms=4_000)
    assert client.create(f"/{APP}/lock", is_ephemeral=True) == OK
    _change_password(members)

    # The application never learns of the refusal, and keeps trying.
    resumed = until("the session has expired", lambda: _connect(relay, client, 4_000), 20)
    assert resumed.timeout_ms == 0
    assert "lock" not in members.read(f"ls /{APP}")


def test_connection_that_cannot_move_is_closed_alone(members, relay):
    plain, keeper = Client(relay), Client(relay)
    keeper.get("/keeper/feature_flags")
    members.rolling_restart(lambda _: plain.ping())

    assert _is_closed(keeper)
    assert relay.metric("quorate_failed_moves") == 1
    assert "ClickHouse Keeper" in relay.output()


def test_impostor_delays_a_stop_by_five_seconds(members):
    follower = next(member for member in members.members if member is not members.leader())
    impostor, other = (Client(_member(members, follower.name)) for _ in range(2))
    impostor.call("getData", ustr(NOTICE) + boolean(True))

    stop, began = follower.spawn("sudo systemctl stop quorate"), time.monotonic()
    until("the notice arrives", lambda: impostor.ping() or impostor.event_count)
    assert other.create(f"/{APP}/meanwhile") == OK
    assert stop.wait(LIMIT_SECONDS) == 0
    assert 5 <= time.monotonic() - began < 10

    # Without a relay, nothing waits.
    systemctl("start", follower)
    members.wait_for_members()
    other, began = Client(_member(members, follower.name)), time.monotonic()
    systemctl("stop", follower)
    assert time.monotonic() - began < 4


def test_members_that_stop_together_do_not_wait_for_each_other(members, relay):
    # With this many, each member has a connection to wait for, so the quorum lasts.
    clients = [Client(relay, timeout_ms=40_000) for _ in range(40)]
    # Otherwise they could all move to the member that gets its signal last.
    relay.process.send_signal(signal.SIGSTOP)
    try:
        for member in members.members:
            member.run("kill $(cat /var/lib/server.pid)")
    finally:
        relay.process.send_signal(signal.SIGCONT)

    # If the members gave up first, the log would have another reason.
    until("the sidecar gives up", lambda: "no member accepts the connection" in relay.output())
    members.stop(*members.members)
    assert all(map(_is_closed, clients))

    # No application has to connect for the probe to notice the members' return.
    assert not relay.is_ready()
    for member in members.members:
        members.start(member)
    until("the sidecar is ready", relay.is_ready)


def test_session_outlives_a_password_that_the_sidecar_gets_first(members, relay):
    client = Client(relay)
    client.disconnect()
    members.quorate(f"setup new-password prod/admin {APP}")
    relay.give(members.bundle(APP))
    gauges = [f"quorate_sidecar_{it}" for it in ("connected", "login_refused", "bundle_refused")]
    until("the gauges show the bundle", lambda: [relay.metric(it) for it in gauges] == [1, 0, 1])
    client = Client(relay, resume=client)
    assert client.create(f"/{APP}/with-the-old-password") == OK

    for member in members.members:
        members.install_folder(member)
    until("the old password is revoked", lambda: _is_closed(client))
    assert until("the session is resumed", lambda: _connect(relay, client), 20).timeout_ms > 0
    until("the gauges show the login", lambda: [relay.metric(it) for it in gauges] == [1, 0, 0])


def test_removed_member_gives_a_new_connection_no_notice(members):
    members.quorate("member remove 3")
    removed = _member(members, "zk3")

    def registers():
        with Client(removed) as client:
            return client.call("getData", ustr(NOTICE) + boolean(True))[0] == NODE_EXISTS

    until("the removed member refuses the registration", lambda: not registers())


def test_plain_proxy_for_zookeeper(site):
    servers = Ensemble(site, Product.ZOOKEEPER, secured=True, settings={"ssl.clientAuth": "want"})
    servers.start()

    relay = Relay(site, bundle_for(servers))
    assert "Mode: " in word(relay, "srvr")

    client = Client(relay)
    assert client.create(f"/{APP}") == OK
    (application,) = relay.steady("curator")
    application.check_unaffected()
    for server in servers:
        server.stop()
    assert _is_closed(client)
    assert relay.moves() == 0


def test_costs(members, relay):
    """Prints the figures of the manual. Only the memory has a limit."""
    clients = [Client(relay) for _ in range(100)]
    for number, client in enumerate(clients):
        assert client.create(f"/{APP}/{number}", bytes(100_000)) == OK
        assert client.call("addWatch", ustr(f"/{APP}/{number}") + i32(1))[0] == OK
        assert len(client.get(f"/{APP}/{number}")) == 100_000
    members.rolling_restart(lambda _: [client.ping() for client in clients])

    private_mib = relay.private_mib()
    print(f"private memory with 100 connections: {private_mib:.1f} MiB")
    assert private_mib < 20

    # A member accepts 60 connections from one address.
    for client in clients[30:]:
        client.close()
    # Thirty connections reach each member about equally often.
    paths = {
        "sidecar": clients[:30],
        "direct": [Client(_member(members, f"zk{it % 3 + 1}")) for it in range(30)],
    }
    path = f"/{APP}/small"
    clients[0].create(path, bytes(100))
    for name, call in {"read": lambda it: it.get(path), "write": lambda it: it.set(path, bytes(100))}.items():
        times = {way: [] for way in paths}
        for index in range(3_000):
            for way, connections in paths.items():
                began = time.perf_counter()
                call(connections[index % 30])
                times[way].append(time.perf_counter() - began)
        print(name, {way: f"{statistics.median(it) * 1e6:.0f} µs" for way, it in times.items()})

    relay.process.send_signal(signal.SIGTERM)
    assert relay.process.wait(LIMIT_SECONDS) == 0
