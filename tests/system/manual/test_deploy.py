"""`quorate deploy` with a real sshd and sudo: the first day, settings, gates and logins.

`test_deploy_jobs.py` has members, upgrades and restores, and `test_deploy_systemd.py` a real systemd.
"""

import json
from pathlib import Path

import pytest

from system.kit.clock import until
from system.kit.network import ip
from system.kit.programs import QUORATE, TESTS, install_shell
from system.manual.machines import (
    AS_SHOP,
    DEPLOY,
    LIVE_SETTING,
    RESTART_SETTING,
    SCRIPT,
    Machines,
    Terminal,
    each,
    processes_of,
)
from system.manual.production import CONFIG

FILES = "find /etc/quorate /usr/bin/quorate -type f ! -name .lock -printf '%i %T@ %p\\n'"


def test_first_day_then_reload_renewal_and_restarts_with_the_leader_last(network):
    machines, (zk1, zk2, zk3) = Machines(network, options="--app shop"), network.old
    desk = machines.desk
    assert machines.deploy("--dry-run", "zk3: start", "create the tenant shop") == []
    zk1.run("test ! -e /etc/quorate && test ! -e /usr/bin/quorate")
    assert machines.deploy("", "done") == each("enable", zk1, zk2, zk3)
    desk.run(f"{AS_SHOP} create /welcome")

    before = zk1.run(FILES)
    assert machines.deploy("--start --json", '"changed":false') == []
    assert zk1.run(FILES) == before

    desk.run("quorate member transfer 3")
    machines.set(LIVE_SETTING)
    assert machines.deploy() == each("reload", zk1, zk2, zk3)
    desk.run("quorate setup renew prod/admin", DEPLOY)
    assert machines.deploy() == []
    assert zk3.path("/etc/quorate/server.pem").read_text() == desk.path("prod/zk3/server.pem").read_text()

    # For the script, neither the place of the folder matters, nor the user's context and variables.
    desk.run("quorate member transfer 1")
    machines.set("--memory 1G")
    desk.run("""mv prod "it's moved" && quorate setup new other new1""")
    variables = "QUORATE_SERVER=new1:2281 QUORATE_CONTEXT=other QUORATE_ADMIN=1 QUORATE_TLS_CA=/missing"
    calls = machines.deploy(command=f"""cd other && {variables} "../it's moved/admin/deploy" """)
    assert calls == each("restart", zk2, zk3, zk1)
    desk.run("""QUORATE_CONTEXTS_FILE="it's moved/admin/contexts.json" quorate status""", "3 of 3 voters up")


def test_script_starts_nothing_without_the_flag_and_leaves_tenants_to_the_user(network):
    machines, (zk1, zk2, zk3) = Machines(network, options="--app shop"), network.old
    assert machines.deploy("", "left stopped: zk1, zk2, zk3", command=SCRIPT) == []
    assert machines.deploy("", "too few voters run to create the tenant", status=1) == []
    assert machines.deploy("--start", command=SCRIPT) == each("enable", zk1, zk2, zk3)
    machines.desk.run("quorate tenant add shop --writer sasl:shop --nodes 5")
    machines.deploy()
    machines.desk.run("quorate tenant list --json", '"nodes":5')


@pytest.mark.parametrize(
    ("setting", "flaw"),
    [
        pytest.param("jute.maxbuffer=4", "", marks=pytest.mark.ci),
        ("jute.maxbuffer=600", "a client cannot write"),
        ("quorate.tenantUsers=/etc/quorate/users", "an application cannot log in"),
        ("clientPort=2181 clientPortAddress=192.0.2.1", "journalctl"),
        ("maxSessionTimeout=40000000 minSessionTimeout=4000000", "session timeout"),
    ],
)
def test_change_that_locks_clients_out_is_undone_at_the_first_member(network, setting, flaw):
    machines, zk1 = Machines(network, options="--app shop").started(), network.old[0]
    machines.desk.run("quorate member transfer 3")
    before = [host.path(CONFIG).read_text() for host in machines.hosts]
    good = machines.desk.path("prod/admin/zoo.cfg").read_text()

    machines.edit(*setting.split())
    calls = machines.deploy("", flaw, "The change is undone, and zk1 works as before", status=1)
    assert calls in (each("restart", zk1, zk1), each("reload", zk1, zk1))
    assert [host.path(CONFIG).read_text() for host in machines.hosts] == before
    machines.desk.run(f"{AS_SHOP} create /after --server zk1:2281/shop")

    machines.desk.path("prod/admin/zoo.cfg").write_text(good)
    assert machines.deploy() == []


def test_new_warning_undoes_a_change_unless_it_is_accepted(network):
    machines, zk1 = Machines(network).started(), network.old[0]
    machines.desk.run("quorate member transfer 3")
    machines.edit("ssl.noSuchKey=1")
    machines.set(RESTART_SETTING)
    assert machines.deploy("", "pass --accept UnknownTlsKey", status=1) == each("restart", zk1, zk1)
    assert machines.deploy("--accept UnknownTlsKey") == each("restart", *machines.hosts)


@pytest.mark.parametrize("setting", ["jute.maxbuffer=4", "tickTime=1 initLimit=1 syncLimit=1"])
def test_correction_is_deployed_although_nothing_works(network, setting):
    machines = Machines(network).started()
    good = machines.desk.path("prod/admin/zoo.cfg").read_text()
    machines.edit(*setting.split())
    machines.desk.run("quorate setup renew prod/admin")
    for host in machines.hosts:
        machines.install_by_hand(host)
        host.run("systemctl restart quorate")
    machines.deploy(status=1)

    machines.desk.path("prod/admin/zoo.cfg").write_text(good)
    machines.deploy("", "done")
    machines.desk.run("quorate create /after")


def test_member_without_a_quorum_is_restarted_on_its_own_word_but_a_silent_one_is_not(network):
    machines, (_, zk2, zk3) = Machines(network), network.old
    machines.set("initLimit=2")
    machines.deploy()
    zk3.run("systemctl stop quorate")
    zk2.run("kill -STOP $(cat /var/lib/server.pid)")
    machines.set(RESTART_SETTING)
    assert machines.deploy("", "zk2: restart", "gave up", status=1) == ["zk1 restart"]


def test_mistyped_host_and_backup_of_another_machine_are_named(network):
    machines = Machines(network, names=["zk1", "zk2", "zk33"])
    assert machines.deploy("", "zk33: ssh:", "If a host's name is wrong", status=1) == []
    assert machines.deploy("--restore /var/backups/quorate", "on this machine", status=1) == []

    # A member that was installed by hand shows that the folders are in use.
    machines.hosts[0].run(f"install {QUORATE} /usr/bin/quorate")
    machines.install_by_hand(machines.hosts[0])
    assert "setup new" not in machines.desk.run(DEPLOY, "zk33: ssh:", status=1)


def test_unreachable_host_stops_all_but_revocations(network):
    machines, (zk1, zk2, zk3) = Machines(network, options="--app shop").started(), network.old
    desk = machines.desk
    machines.deploy("zk4", "zk4 is not among the members", status=2)
    desk.run("quorate member transfer 3")

    # The machine zk2 drops all packets.
    zk2.run("systemctl stop quorate && ip rule add blackhole")
    machines.set(LIVE_SETTING)
    before = zk1.run(FILES)
    assert machines.deploy("", "zk2: ssh:", "nothing was changed", "--skip", status=1) == []
    assert zk1.run(FILES) == before
    assert machines.deploy("--skip zk2", "left out: zk2") == each("reload", zk1, zk3)
    desk.run("quorate status", "zk2 has missed a deployment")

    machines.set(RESTART_SETTING)
    desk.run("quorate setup new-password prod/admin shop")
    assert machines.deploy("", "the revocation has missed zk2", status=1) == []
    desk.run_until(f"{AS_SHOP} ls / --server zk1:2281/shop")
    assert machines.deploy("--skip zk2", "a restart is due on zk1, zk3", "has missed zk2", status=1) == []

    zk2.run("ip rule del blackhole")
    assert machines.deploy("", "left stopped: zk2", "a voter is stopped: zk2", status=1) == []
    assert machines.deploy("--start") == ["zk2 enable", "zk1 restart", "zk3 restart"]
    assert "has missed" not in desk.run("quorate status")


def test_install_by_hand_leaves_the_steps_due_until_a_restart(network):
    machines, (zk1, zk2, zk3) = Machines(network, options="--insecure").started(), network.old
    machines.set(f"{LIVE_SETTING} {RESTART_SETTING}")
    for host in zk1, zk2, zk3:
        machines.install_by_hand(host)
    for host in zk2, zk3:
        host.run("systemctl restart quorate")
        machines.wait()
    assert machines.deploy() == ["zk1 restart"]

    # Without daemon-reload, a restart keeps the old limit.
    machines.set("--memory 1G")
    machines.install_by_hand(zk1)
    zk1.run("systemctl restart quorate")
    assert machines.deploy("zk1") == ["zk1 restart"]
    zk1.run("systemctl show quorate", f"MemoryMax={1 << 30}")


@pytest.mark.parametrize("line", ["zk1: restart", "zk1: check", "zk3: check"])
def test_bad_change_is_undone_and_a_good_one_finished_after_an_interruption(network, line):
    machines, zk1 = Machines(network).started(), network.old[0]
    machines.desk.run("quorate member transfer 3")
    machines.set(RESTART_SETTING)
    machines.interrupt("", line)
    machines.deploy("", "done")
    assert all(RESTART_SETTING in host.path(CONFIG).read_text() for host in machines.hosts)

    machines.desk.run("quorate member transfer 3")
    machines.edit("jute.maxbuffer=4")
    machines.interrupt("", "zk1: check")
    machines.deploy("", "zk1 works as before", status=1)
    assert "maxbuffer" not in zk1.path(CONFIG).read_text()


def test_settings_that_one_server_would_reject_change_no_machine(network):
    machines, (zk1, zk2, zk3) = Machines(network).started(), network.old
    for host, mode in (zk1, 644), (zk2, 644), (zk3, 600):
        host.run(f"install -m {mode} /etc/quorate/ca.crt /etc/quorate/company.crt")
    before = zk1.run(FILES)
    machines.set("ssl.trustStore.location=/etc/quorate/company.crt")
    assert machines.deploy("", "company.crt", "zk3: the server would reject", status=1) == []
    assert zk1.run(FILES) == before

    zk3.run("chmod 644 /etc/quorate/company.crt")
    assert sorted(machines.deploy()) == each("reload", zk1, zk2, zk3)


def test_bad_change_is_undone_although_the_admin_ports_are_closed_to_the_desk(network):
    machines, zk1 = Machines(network).started(), network.old[0]
    machines.desk.run("quorate member transfer 3")
    machines.desk.block(machines.hosts, 8080)
    machines.set("jute.maxbuffer=1000")
    assert machines.deploy("", "zk1 works as before", status=1) == each("restart", zk1, zk1)


def test_admin_port_can_be_turned_off_and_on_and_an_observer_joins_meanwhile(network):
    zk4 = network.add_host("zk4")
    machines = Machines(network, spares=[zk4]).started()
    machines.set("admin.enableServer=false")
    assert sorted(machines.deploy()) == each("restart", *machines.hosts)
    machines.desk.run("quorate setup add-member prod/admin zk4 --observer")
    assert machines.deploy("--start") == ["zk4 enable"]
    machines.set("admin.enableServer=true")
    assert sorted(machines.deploy()) == each("restart", *machines.hosts, zk4)


def test_second_run_is_refused_and_fewer_than_three_voters_need_consent(network):
    machines = Machines(network, network.old[:2]).started()
    machines.set("admin.serverPort=8081")
    assert machines.deploy("", "pass --yes", status=1) == []

    terminal = Terminal(machines.desk, DEPLOY)
    terminal.expect("[y/N]")
    machines.desk.run(f"{DEPLOY} --yes", "another `quorate deploy`", status=1)
    machines.desk.run(f"cp -a prod copy && {DEPLOY} zk2 --yes --folder copy/admin", "zk1: another", status=1)
    terminal.reply("", "\n")
    assert (terminal.status(), machines.calls()) == (1, [])

    terminal = Terminal(machines.desk, f"{DEPLOY} zk1")
    terminal.reply("[y/N]", "y\n")
    assert terminal.status() == 0
    assert machines.deploy("--yes") == ["zk2 restart"]
    machines.desk.run("quorate status --strict --json", '"healthy":true')


def test_sudo_asks_once_for_its_password_and_no_copy_or_secret_is_left(network):
    machines, prompt = Machines(network, sudo_password="open sesame"), "password for zk1"
    desk = machines.desk
    machines.deploy("", "sudo needs a password", status=1)
    terminal = Terminal(desk, DEPLOY)
    terminal.reply(prompt, "\x03")
    assert terminal.status() != 0

    terminal = Terminal(desk, DEPLOY)
    terminal.reply(prompt, "wrong\n")
    terminal.reply(prompt, "open sesame\n")
    terminal.expect("zk3: start")
    commands = str([processes_of(host) for host in [desk, *machines.hosts]])
    assert "setup service serve" in commands
    for secret in (
        "sesame",
        *(desk.path(f"prod/admin/{name}").read_text() for name in ("token", "super-password")),
    ):
        assert secret.strip() not in commands
    terminal.expect("done")
    assert (terminal.status(), machines.leftovers()) == (0, "")
    assert "sesame" not in terminal.output


def test_finish_of_a_rotation_waits_for_the_last_old_client(network):
    machines = Machines(network, options="--app shop")
    desk = machines.desk
    machines.set("maxSessionTimeout=6000")
    machines.deploy()
    desk.run("cp -r prod/admin/apps/shop old")
    as_old = "QUORATE_CONTEXTS_FILE=old/contexts.json quorate"
    holder = desk.spawn(f"exec env {as_old} lock /job -- sleep 600")
    desk.run_until("quorate sessions", "sasl:shop")

    # The machines have not even seen the start.
    desk.run("quorate setup rotate-password prod/admin shop")
    desk.run("quorate setup rotate-password prod/admin shop --finish")
    terminal = Terminal(desk, DEPLOY)
    terminal.expect("waiting:")
    desk.run(f"{as_old} ls / && {AS_SHOP} ls /")
    assert holder.poll() is None
    holder.terminate()
    terminal.expect("done")
    until("the old password is refused", lambda: desk.attempt(f"{as_old} ls /")[0] != 0)
    desk.run("test ! -e prod/admin/pending.json")


def test_tenant_is_created_once_and_never_reopened_or_put_around_data(network):
    machines = Machines(network, options="--app shop").started()
    desk = machines.desk
    desk.run("quorate tenant remove shop --yes && quorate create /billing")
    desk.run("quorate setup remove-app prod/admin shop")
    for app in "shop", "billing", "mail":
        desk.run(f"quorate setup add-app prod/admin {app}")
    machines.deploy("", "created no tenant for shop", "created no tenant for billing", "--adopt")
    tenants = json.loads(desk.run("quorate tenant list --json"))["tenants"]
    assert {tenant["name"]: tenant["writers"] for tenant in tenants} == {"mail": ["sasl:mail"], "shop": []}

    desk.run("quorate tenant remove mail --delete-data --yes")
    machines.deploy("", "nothing was changed")


def test_standbys_restart_behind_their_own_gate(network):
    machines, standbys = Machines(network, spares=network.new).started(), f"{DEPLOY} --folder standby/admin"
    desk = machines.desk
    desk.run("mkdir standby && cp -a prod/admin standby/")
    file = desk.path("standby/admin/ensemble.json")
    roster = json.loads(file.read_text()) | {"name": "standby", "lastMemberId": 102}
    for index, member in enumerate(roster["members"]):
        member.update(id=100 + index, host=network.new[index].address)
    file.write_text(json.dumps(roster))
    source = "quorate.follow=zk1:2888,zk2:2888,zk3:2888 quorate.follow.clients=zk1:2281,zk2:2281,zk3:2281"
    desk.run(f"quorate setup renew standby/admin && quorate setup set standby/admin {source}")
    machines.deploy("--start", command=standbys)

    desk.run("quorate setup set standby/admin admin.serverPort=8081")
    assert machines.deploy(command=standbys) == each("restart", *network.new)

    network.new[0].run("systemctl stop quorate")
    desk.run("quorate setup set standby/admin admin.serverPort=8082")
    assert machines.deploy("", "a restart is due", command=standbys, status=1) == []


def test_ipv6_addresses_are_hosts(network):
    # The case's own namespace routes between the hosts.
    Path("/proc/sys/net/ipv6/conf/all/forwarding").write_text("1")
    addresses = ["fd00::1", "fd00::1:2", "fd00::3"]
    for host, address in zip([*network.old, network.desk], [*addresses, "fd00::9"], strict=True):
        device = f"host{host.address.rpartition('.')[2]}"
        ip(f"address add fe80::1/64 dev {device} nodad", f"route add {address} dev {device}")
        host.run(f"ip address add {address} dev eth0 nodad && ip route add fd00::/64 via fe80::1 dev eth0")
    machines = Machines(network, names=addresses).started()
    machines.desk.run("quorate member transfer 2")
    machines.set("admin.serverPort=8081")
    assert machines.deploy() == each("restart", "zk1", "zk3", "zk2")


def test_machines_that_are_not_ready_are_named_before_any_change(network):
    install_shell("install_packages libfaketime")
    machines, (zk1, zk2, zk3) = Machines(network), network.old
    (faketime,) = Path("/usr/lib").glob("*/faketime/libfaketime.so.1")
    late = f"LD_PRELOAD={faketime} FAKETIME=+2h FAKETIME_DONT_FAKE_MONOTONIC=1 {DEPLOY}"
    machines.deploy("", "zk1: its clock is 7", "behind this machine's", command=late, status=1)

    zk1.block([zk3], 2888)
    machines.deploy("", "zk1 cannot connect to zk3:2888", status=1)
    zk1.run("ip rule del prohibit")

    # The package's single server would go on serving, and look like the member.
    deb = TESTS.parent / "manifests/artifacts/deb"
    zk2.run(f"install {QUORATE} /usr/bin/quorate && install -Dm 644 {deb}/zoo.cfg /etc/quorate/zoo.cfg")
    zk2.run(f"install -Dm 644 {deb}/quorate.service /etc/systemd/system/quorate.service")
    zk2.start("sleep 600")
    machines.deploy("", "zk2: a server from before the installation still runs", status=1)
    for host in zk1, zk3:
        host.run("test ! -e /etc/quorate && test ! -e /usr/bin/quorate")
