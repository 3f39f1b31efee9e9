"""`secure-by-hand.md` from top to bottom, on a running ensemble without any security."""

import pytest

from system.kit.clock import until
from system.kit.programs import QUORATE, TESTS
from system.manual import pages
from system.manual.hosts import serve
from system.manual.procedures import server_lines
from system.manual.reader import SUDO, SYSTEMCTL, Reader

PAGE = "migrate/secure-by-hand"
CONFIG = "/etc/quorate/zoo.cfg"
TLS = "--tls-ca ca.pem --tls-cert client.pem"
STATUS = f"quorate status zk1:2281,zk2:2281,zk3:2281 {TLS}"


@pytest.mark.parametrize("reconfig", [pytest.param("false", marks=pytest.mark.ci), "true"])
def test_secure_a_live_ensemble_and_back_it_up(network, reconfig):
    start_open_ensemble(network, f"reconfigEnabled={reconfig}")
    members, desk = network.old, network.desk
    # A step is a whole block, since this page has variables and loops.
    scripts = [text for language, text in pages.blocks(PAGE) if language == "sh" and "kerberos" not in text]
    reader = Reader(desk, [(f"set -e\n{script}", "…") for script in scripts])

    reader.run("openssl")
    assert desk.run("grep -l 'PRIVATE KEY' *.* | xargs stat -c %a | sort -u") == "600\n"
    for host in members:
        for name in "ca.pem", "members-ca.pem", f"{host}.pem", f"{host}-member.pem":
            install(host, name, desk.path(name).read_text())

    move_to_tls(members, desk)
    assert "CN=client" in reader.run("whoami")

    (users,) = (text for _, text in pages.blocks(PAGE) if "user_bob" in text)
    for host in members:
        install(host, "jaas.conf", users)
    configure(members, *pages.settings(PAGE, "jaas.conf"))
    restart(members, desk)
    desk.write("password", "secret")
    assert "bob" in reader.run("--sasl-user bob")

    for host in members:
        install(host, "password", "another")
    configure(members, *pages.settings(PAGE, "enforce.auth"), without="admin.serverAddress")
    restart(members, desk)
    desk.write("super-password", "another")
    desk.write("super", "digest super:another")
    reader.run("context add")
    assert not reader.steps, reader.steps

    check_status_with_plain_ports(members, desk)
    if reconfig == "true":
        for number in 1, 2, 3:
            desk.run(f"quorate reconfig -add 'server.{number}=zk{number}:2888:3888;;2281'")
    close_plain_ports(members, desk)
    check_authorities(members)
    desk.run(
        "quorate create /other --sasl-user bob --sasl-password-file password",
        "Insufficient permission",
        status=1,
    )

    # Other users do not have the administrator's context.
    shell = "QUORATE_CONTEXTS_FILE=none quorate shell --server zk1:2281"
    bob = f"{shell} {TLS} --sasl-user bob --sasl-password-file password"
    desk.run(f"{shell} --tls-ca ca.pem get /hello", "requires a certificate", status=1)
    desk.run(f"{shell} {TLS} get /hello", "requires a user", status=1)
    desk.run(f"{bob} create /other", "Insufficient permission", status=1)
    desk.run(f"{bob} -e 'sync /' -e 'set /app mine' -e 'get /app' -e 'get /hello'", "mine", "world")

    # The context replaces the flags that own-configuration.md shows.
    desk.run("quorate snapshot save tree.gz", "context prod", "tree.gz holds")
    desk.run("quorate sessions --admin zk1:8080", "SESSION")
    hosts = [f"--data-dir /var/lib/quorate  # {number} on zk{number}" for number in (1, 2, 3)]
    desk.run("quorate snapshot restore tree.gz", "Stop every member", *hosts, status=2)
    steps = desk.run("quorate snapshot restore tree.gz --admin zk1:8080", hosts[0], status=2)
    assert "cannot find a port" not in steps


def start_open_ensemble(network, *lines):
    network.add_program("systemctl", SYSTEMCTL)
    network.add_program("sudo", SUDO)
    settings = "dataDir=/var/lib/quorate", "admin.serverAddress=127.0.0.1", "initLimit=10", "syncLimit=5"
    for number, host in enumerate(network.old, 1):
        host.run(f"install {QUORATE} /usr/bin/quorate && sudo useradd --system quorate")
        host.run(f"install -Dt /etc/systemd/system {TESTS.parent}/manifests/artifacts/deb/quorate.service")
        host.write(CONFIG, *settings, *lines, *server_lines(network.old))
        host.write("/var/lib/quorate/myid", number)
        host.run("chown -R quorate /var/lib/quorate && sudo systemctl start quorate")
    serve(network.old)
    network.desk.run("quorate create /hello world --server zk1")


def check_status_with_plain_ports(members, desk):
    """Each member has one row, although the membership has another port than the context."""

    def check(summary):
        for flags in "", "--admin zk1:8080,zk2:8080,zk3:8080":
            assert ":2181" not in desk.run_until(f"quorate status {flags}", summary, "leads")

    check("3 of 3 voters up")
    members[0].run("sudo systemctl stop quorate")
    check("2 of 3 voters up")
    members[0].run("sudo systemctl start quorate")
    check("3 of 3 voters up")


def check_authorities(members):
    """Of two certificates for the same host, only that of the members' authority opens a member's port."""
    connect = "openssl s_client -tls1_2 -connect zk2:3888 -cert /etc/quorate"
    members[0].run(f"{connect}/zk1-member.pem")
    members[0].run(f"{connect}/zk1.pem", "alert", status=1)


def move_to_tls(members, desk):
    """Moves the members to TLS in three steps, and then opens the secure client ports."""
    settings = pages.settings(PAGE, "secureClientPort")
    configure(members, *(line for line in settings if line.startswith("ssl.quorum.")), "portUnification=true")
    reload(members)
    configure(members, "sslQuorum=true")
    reload(members)
    configure(members, without="portUnification")
    reload(members)

    configure(members, *settings)
    restart(members, desk, status="quorate status zk1:2181,zk2:2181,zk3:2181")


def close_plain_ports(members, desk):
    for host in members:
        host.run(f"sed -i 's/;2181//' {CONFIG}")
    restart(members, desk)
    for host in members:
        assert ":2181 " not in host.run("ss --listening --tcp --numeric")


def install(host, name, text):
    host.write(name, text)
    host.run(f"sudo install -o quorate -m 600 {name} /etc/quorate")


def configure(members, *lines, without=None):
    """Edits each member's zoo.cfg. The lines are those for zk1."""
    for host in members:
        own_lines = (line.replace("zk1", host.name) for line in lines)
        host.edit_config(*own_lines, without=without, file=CONFIG)


def reload(members):
    def reload_one(host):
        start = len(host.output())
        host.run("sudo systemctl reload quorate")
        until(f"{host} has reloaded", lambda: "configuration reloaded" in host.output()[start:])
        assert "needs a restart" not in host.output()[start:]

    for host in members:
        reload_one(host)


def restart(members, desk, status=STATUS):
    for host in members:
        host.run("sudo systemctl restart quorate")
        desk.run_until(status, "3 of 3 voters up", "leads")
