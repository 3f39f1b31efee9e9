"""`quorate sidecar --bundle` compared with a direct connection: in outages, at limits and for scripts."""

import contextlib
import os
import socket
import threading
import time
from pathlib import Path
from subprocess import PIPE
from types import SimpleNamespace

import pytest
from kazoo.client import KazooClient

from system.clients.relay import Relay, bundle_for
from system.kit import security
from system.kit.client import OK, Client, connect, listens, word
from system.kit.clock import until, within
from system.kit.ensemble import Ensemble, kill, paused, start
from system.kit.jute import boolean, buf, frame, i32, i64
from system.kit.network import dns_outage, proxy
from system.kit.programs import JAVA, Product, install_shell, last_release

# The test's own namespace, as the source of packets.
HERE = SimpleNamespace(device="lo")


def _servers(site, product=Product.QUORATE, size=3, secured=False, settings=None, **options) -> Ensemble:
    """Returns stopped servers that know the sidecar's login. Those that are `secured` have only TLS."""
    settings = {"4lw.commands.whitelist": "*", **(settings or {})}
    if secured:
        settings["ssl.clientAuth"] = "want"
    else:
        settings["authProvider.1"] = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
        options["jaas"] = site.directory / "jaas.conf"
        options["jaas"].write_text(security.JAAS)
    return Ensemble(site, product, size=size, secured=secured, settings=settings, **options)


def _start(servers: Ensemble, connect_string: str | None = None) -> Relay:
    servers.start()
    relay = Relay(servers.site, bundle_for(servers, connect_string))
    until("the sidecar is ready", relay.is_ready)
    return relay


def _delay(servers: Ensemble, seconds: float | None):
    """Delays the packets from the sidecar and the test to all servers within a block. None drops them."""
    # The packets return from the proxy with an address of this namespace as their source.
    Path("/proc/sys/net/ipv4/conf/all/accept_local").write_text("1")
    return proxy([(HERE, server.host) for server in servers], seconds)


def _connect(relay: Relay, **options) -> Client | None:
    with contextlib.suppress(OSError):
        return Client(relay, **options)
    return None


def _reply(relay: Relay, request: bytes) -> bytes:
    """Returns all that the sidecar sends. A reset raises an error, also one after the end of the reply."""
    with connect(relay) as connection, connection.makefile("rb") as reply:
        connection.sendall(request)
        text = reply.read()
        assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0
        return text


def _seconds_until(what: str, condition, limit: float) -> float:
    began = time.monotonic()
    until(what, condition, limit)
    print(f"{what} after {(seconds := time.monotonic() - began):.1f} s")
    return seconds


@pytest.mark.ci
def test_unread_input_causes_no_reset(site):
    relay = _start(_servers(site, size=1))
    for _ in range(50):
        assert _reply(relay, b"ruok\n") == b"imok"
        assert b"zk_version" in _reply(relay, b"mntr\r\n")
    assert _reply(relay, b"GET / HTTP/1.0\r\n\r\n") == b""

    # The sidecar stops reading after a closeSession, and must still deliver the refusal of the session.
    unknown = frame(i32(0) + i64(0) + i32(30_000) + i64(7) + buf(bytes(16)) + boolean(False))
    requests = frame(i32(1) + i32(-11)) * 5_000
    assert len(_reply(relay, unknown + requests)) == 41


def test_word_skips_a_member_at_its_connection_limit(site):
    servers = _servers(site, settings={"maxClientCnxns": 3})
    relay = _start(servers)
    for _ in range(3):
        site.enter_context(connect(servers[1]))
    assert [word(relay, "ruok") for _ in range(30)] == ["imok"] * 30


def test_word_skips_a_frozen_member(site):
    servers = _servers(site)
    relay = _start(servers)
    with paused([servers[1]]):
        assert [word(relay, "ruok", 3) for _ in range(20)] == ["imok"] * 20


@pytest.mark.ci
def test_bundle_from_an_editor(site):
    servers = _servers(site, size=1, secured=True)
    servers.start()
    bundle = bundle_for(servers)
    for file in bundle.iterdir():
        mark = "" if file.name == "ca.crt" else "\ufeff"
        file.write_text(f"{mark}{file.read_text()}\r\n  \r\n")
    assert Client(Relay(site, bundle)).create("/node") == OK


@pytest.mark.parametrize("secured", [True, pytest.param(False, marks=pytest.mark.ci)], ids=["tls", "plain"])
def test_connection_limit_is_named(site, secured):
    relay = _start(_servers(site, size=1, secured=secured, settings={"maxClientCnxns": 3}))
    clients = [until("a session opens", lambda: _connect(relay)) for _ in range(3)]
    assert not _connect(relay)
    assert "maxClientCnxns" in relay.probe("/readyz")[1]
    until("the log names the limit", lambda: "maxClientCnxns" in relay.output())
    assert relay.metric("quorate_sidecar_connected") == relay.metric("quorate_sidecar_login_refused") == 0

    # The member accepts TCP, so the port stays open.
    clients.pop().close()
    until("a session opens", lambda: _connect(relay))
    assert "refusing" not in relay.output()


@pytest.mark.ci
def test_memory_of_large_frames_is_returned(site):
    relay = _start(_servers(site, size=1, secured=True, settings={"maxClientCnxns": 0}))
    clients = [Client(relay) for _ in range(100)]
    clients[0].create("/large", bytes(1_000_000))
    idle = relay.private_mib()

    for name, send in {"replies": Client.send_get, "requests": _set_large}.items():
        for client in clients:
            send(client, "/large")
        peak = 0
        for client in clients:
            assert client.receive()[0] == OK
            peak = max(peak, relay.private_mib())
        within(10, lambda: relay.private_mib() < idle + 10)
        print(f"{name}: {idle:.1f} MiB before, {peak:.1f} at most, then {relay.private_mib():.1f}")
        assert relay.private_mib() < idle + 10


def _set_large(client: Client, path: str) -> None:
    client.send_set(path, bytes(1_000_000))


def test_move_while_dns_is_down(site):
    servers = _servers(site, has_names=True)
    relay = _start(servers, f"{servers[1].host_name}:2181")
    client = Client(relay)

    # The sidecar learns the other members from the membership, and has dialed neither.
    assert client.create("/before") == OK
    time.sleep(2)
    with dns_outage(servers.hosts_file):
        servers[1].stop()
        assert client.create("/after") == OK
    assert relay.moves() == 1


def test_renewed_bundle_with_tls_keeps_connections(site):
    servers = _servers(site, has_tls_port=True, settings={"ssl.clientAuth": "want"})
    relay = _start(servers, servers[1].endpoint)
    client = Client(relay)
    assert client.create("/before") == OK

    (relay.bundle / "ca.crt").write_text((site.certificates / "ca.pem").read_text())
    (relay.bundle / "secureConnectString").write_text(f"{servers[1].address}:2281")
    until("the bundle is read", lambda: "renewed" in relay.output())
    servers[1].stop()
    assert client.create("/after") == OK
    assert relay.moves() == 1


@pytest.mark.parametrize("fault", ["partition", "stop"])
def test_java_client_expires_its_session_by_itself(site, fault):
    servers = _servers(site)
    relay = _start(servers)
    source = Path(__file__).parent / "drivers/Expiry.java"
    command = [*JAVA, "-cp", os.environ["CLASSPATH"], source, servers.connect_string, relay.endpoint]
    clients = site.spawn("java", command, stdin=PIPE, stdout=PIPE)
    times = {}

    def record_states():
        for line in clients.stdout:
            times[line.strip()] = time.monotonic()

    threading.Thread(target=record_states, daemon=True).start()
    until("both clients are connected", lambda: {"0 SyncConnected", "1 SyncConnected"} <= times.keys())
    with _delay(servers, None) if fault == "partition" else contextlib.nullcontext():
        began = time.monotonic()
        if fault == "stop":
            kill(servers)
        until("both sessions expire", lambda: {"0 Expired", "1 Expired"} <= times.keys(), 30)

    direct, relayed = (times[f"{index} Expired"] - began for index in range(2))
    print(f"expired after {direct:.1f} s directly, and after {relayed:.1f} s behind the sidecar")
    # One more connection may be accepted before the port is closed.
    assert relayed < direct + 7


def test_kazoo_reconnects_at_once_after_a_short_partition(site):
    """After refused connections kazoo backs off for seconds, and so loses sessions that are still alive."""
    servers = _servers(site, settings={"maxClientCnxns": 0})
    relay = _start(servers)
    clients = [KazooClient(relay.endpoint, timeout=10) for _ in range(30)]
    for client in clients:
        site.callback(client.stop)
        client.start()
        # This spreads the clients' pings over their interval.
        time.sleep(0.11)
    sessions = {client.client_id for client in clients}

    with _delay(servers, None):
        time.sleep(7.5)
        assert not any(client.connected for client in clients)
    seconds = _seconds_until("all are connected", lambda: all(it.connected for it in clients), 30)
    print(f"{len(sessions - {client.client_id for client in clients})} of {len(clients)} sessions are lost")
    assert seconds < 2.5


def _attempt(relay: Relay) -> str:
    """Returns what the port does with a new connection."""
    try:
        connect(relay, 0.5).close()
    except TimeoutError:
        return "ignored"
    except ConnectionError:
        return "refused"
    return "accepted"


def test_port_ignores_connections_for_a_session_timeout_and_then_refuses(site):
    servers = _servers(site, size=1)
    relay = _start(servers)
    # The second round needs the filter on a socket that has stopped listening before.
    for _ in range(2):
        client = Client(relay, timeout_ms=12_000)
        with _delay(servers, None):
            client.send_get("/")
            ignored = _seconds_until("the port ignores", lambda: _attempt(relay) == "ignored", 10)
            refused = _seconds_until("the port refuses", lambda: _attempt(relay) == "refused", 12)
            assert ignored + refused > 10
        until("the port accepts", lambda: _attempt(relay) == "accepted")


def test_sidecar_is_ready_while_only_new_connections_fail(site):
    servers = _servers(site, size=1)
    relay = _start(servers)
    client = Client(relay, timeout_ms=40_000)
    install_shell("need iptables")
    rule = ["INPUT", "-p", "tcp", "--dport", "2181", "--syn", "-j", "DROP"]
    site.run([*servers[1].host.prefix, "iptables", "-A", *rule])

    assert not within(15, lambda: not relay.is_ready())
    assert _attempt(relay) == "ignored", "a check is pending"
    assert client.create("/node") == OK
    client.close()
    until("/readyz fails", lambda: not relay.is_ready())


def test_check_names_a_tls_alert(site):
    relay = _start(servers := _servers(site, size=1, secured=True))
    servers[1].settings["ssl.clientAuth"] = "need"
    servers[1].restart()
    until("/readyz has the alert", lambda: "CertificateRequired" in relay.probe("/readyz")[1], 30)


def _can_bind(family: int, host: str, option: int) -> bool:
    with socket.socket(family) as other, contextlib.suppress(OSError):
        other.setsockopt(socket.SOL_SOCKET, option, 1)
        other.bind((host, 2181))
        return True
    return False


@pytest.mark.parametrize("fault", [pytest.param("stop", marks=pytest.mark.ci), "partition"])
def test_port_is_closed_but_reserved_while_no_member_accepts_tcp(site, fault):
    servers = _servers(site, size=1 if fault == "stop" else 3, secured=True)
    relay = _start(servers)
    client = Client(relay, wait_seconds=1)
    # This leaves a connection of the port in TIME_WAIT.
    assert word(relay, "ruok") == "imok"

    with _delay(servers, None) if fault == "partition" else contextlib.nullcontext():
        if fault == "stop":
            kill(servers)
        else:
            client.send_get("/")
        _seconds_until("the port is closed", lambda: _attempt(relay) != "accepted", 8)

        hosts = {"127.0.0.1": socket.AF_INET, "0.0.0.0": socket.AF_INET, "::": socket.AF_INET6}
        for host, family in hosts.items():
            assert not any(_can_bind(family, host, it) for it in (socket.SO_REUSEADDR, socket.SO_REUSEPORT))
        assert [relay.probe(it)[0] for it in ("/readyz", "/startupz", "/livez")] == [503, 200, 200]
        if fault == "partition":
            # By now, TCP repeats the first attempts only every 8 s or more.
            assert not within(12, lambda: listens(relay))

    start(server for server in servers if not server.is_running())
    until("a member accepts TCP", lambda: listens(servers[1].endpoint))
    assert _seconds_until("the port is open", lambda: listens(relay), 8) < 2
    assert until("the session is resumed", lambda: _connect(relay, resume=client)).timeout_ms > 0
    until("the sidecar is ready", relay.is_ready)


def test_port_is_open_until_a_member_was_reached(site):
    relay = Relay(site, bundle_for(_servers(site, size=1)))
    assert not within(6, lambda: not listens(relay) or relay.is_ready())


@pytest.mark.parametrize("fault", ["partition", "freeze", "no-quorum"])
def test_idle_sidecar_notices_an_outage(site, fault):
    servers = _servers(site, secured=True)
    relay = _start(servers)
    faults = {"partition": _delay(servers, None), "freeze": paused(servers.members)}

    with faults.get(fault, contextlib.nullcontext()):
        if fault == "no-quorum":
            kill(servers.members[1:])
        _seconds_until("/readyz fails", lambda: not relay.is_ready(), 30)
        print(relay.probe("/readyz")[1])
        assert [relay.probe(it)[0] for it in ("/startupz", "/livez")] == [200, 200]
        # An election must not end the sessions of Java clients.
        assert ("refusing" in relay.output()) == (not listens(relay)) == (fault == "partition")

    start(server for server in servers if not server.is_running())
    _seconds_until("/readyz succeeds", relay.is_ready, 30)


@pytest.mark.parametrize("secured", [True, False], ids=["tls", "plain"])
@pytest.mark.parametrize("product", ["quorate", "last_release", "zookeeper", "zookeeper-3.9"])
def test_idle_check_causes_no_txn_and_no_log_line(site, product, secured):
    servers = _servers(site, Product.QUORATE if product == "last_release" else product, 1, secured)
    (server,) = servers
    if product == "last_release":
        server.program = last_release()
    relay = _start(servers)

    # The sidecar closes the session of its first login.
    time.sleep(2)
    zxid, packets = server.zxid(), server.metric("packets_received")
    time.sleep(1)
    log = server.output()
    assert not within(22, lambda: not relay.is_ready())
    lines = server.output().removeprefix(log).splitlines()
    if server.product is not Product.QUORATE:
        # ZooKeeper logs every four-letter word.
        assert ["INFO Processing srvr command" in line for line in lines] == [True, True]
    else:
        assert lines == []
        assert server.metric("packets_received") - packets == 3, "two checks, and this word"
    assert server.zxid() == zxid


def test_slow_network_is_not_taken_for_an_outage(site):
    """TCP, TLS and each step of a login take 3 s, which is more than a check waits before the port closes."""
    servers = _servers(site, size=1, secured=True)
    servers.start()
    with _delay(servers, 3):
        relay = Relay(site, bundle_for(servers))
        _seconds_until("the sidecar has logged in", relay.is_ready, 120)
        with _delay(servers, None):
            until("the port is closed", lambda: not listens(relay))
        _seconds_until("the port is open", lambda: listens(relay), 15)
        assert Client(relay, timeout_ms=40_000, wait_seconds=30).create("/slow") == OK


def test_slow_tls_handshake_gets_more_time(site):
    servers = _servers(site, size=1, secured=True)
    (server,) = servers
    # The certificate names the member's own address, so the slow port is on its host.
    script = """if True:
        import socket, sys, threading, time
        def copy(source, sink):
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)
        def serve(near):
            time.sleep(7)
            far = socket.create_connection((sys.argv[1], 2281))
            threading.Thread(target=copy, args=(far, near)).start()
            copy(near, far)
        listener = socket.create_server((sys.argv[1], 2282))
        while True:
            threading.Thread(target=serve, args=(listener.accept()[0],)).start()"""
    site.spawn("slow-port", [*server.host.prefix, "python3", "-c", script, server.address])

    relay = _start(servers, f"{server.address}:2282")
    assert Client(relay, wait_seconds=20).create("/slow") == OK
    assert "refusing" not in relay.output()
