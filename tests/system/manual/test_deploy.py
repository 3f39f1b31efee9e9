"""The script `admin/deploy` of `quorate setup`, with a real sshd and sudo."""

import contextlib
import json
import os
import select
import signal
from pathlib import Path

import pytest

from system.kit.clock import LIMIT_SECONDS, until
from system.kit.network import ip
from system.kit.programs import QUORATE, TESTS
from system.manual.production import CONFIG
from system.manual.reader import SUDO, SYSTEMCTL

DEPLOY = "prod/admin/deploy"
LIVE_SETTING = "maxClientCnxns=200"
RESTART_SETTING = "tickTime=1900"


class Machines:
    """The folders `prod` on the desk, and machines that have only the program."""

    def __init__(self, network, hosts=None, options="", names=None, spares=(), sudo_password=None):
        self.desk, self.hosts = network.desk, hosts or network.old
        self._calls = network.site.logs / "systemctl.log"
        self._calls.touch()
        record = f'[ "$1" = show ] || echo "$(hostname) $1" >>{self._calls}'
        network.add_program("systemctl", record + SYSTEMCTL)
        network.add_program("sudo", SUDO)
        network.allow_ssh([*self.hosts, *spares], sudo_password)
        for host in [*self.hosts, *spares]:
            host.run(f"install {QUORATE} /usr/bin/quorate")

        self.desk.run(f"quorate setup new prod {' '.join(names or map(str, self.hosts))} {options}", DEPLOY)
        self.desk.run("quorate setup install prod/admin")
        self._id = json.loads(self.desk.path("prod/admin/ensemble.json").read_text())["id"]

    def started(self):
        self.deploy("--start")
        return self

    def set(self, settings):
        self.desk.run(f"quorate setup set prod/admin {settings}", DEPLOY)

    def deploy(self, arguments="", *parts, script=DEPLOY, status=0):
        """Runs the script, which must leave no copy. Returns its calls of systemctl, as `HOST COMMAND`."""
        self._calls.write_text("")
        self.desk.run(f"{script} {arguments}", *parts, status=status)
        assert not self.copies()
        return self.calls()

    def calls(self):
        return self._calls.read_text().splitlines()

    def copies(self):
        """Returns the directories with a copy of a folder. All cases share /tmp."""
        found = []
        for label in Path("/tmp").glob("tmp.*/folder/member.json"):
            with contextlib.suppress(FileNotFoundError):
                found += [label.parent.parent] if self._id in label.read_text() else []
        return found

    def install_by_hand(self, host):
        host.run(f"sudo quorate setup install {self.desk.directory}/prod/{host}")

    def wait(self):
        self.desk.run("quorate status --wait 1m")


class Terminal:
    """A command at a terminal, which is also its controlling one."""

    def __init__(self, host, command):
        self._near, far = os.openpty()
        for end in self._near, far:
            host.site.callback(os.close, end)
        self.process = host.spawn(f"exec setsid --wait --ctty {command}", stdin=far, stdout=far, stderr=far)
        self.output, self._seen = "", 0

    def expect(self, text):
        while text not in self.output[self._seen :]:
            assert select.select([self._near], [], [], LIMIT_SECONDS)[0], f"no {text!r} in:\n{self.output}"
            self.output += os.read(self._near, 65536).decode()
        self._seen = self.output.index(text, self._seen) + len(text)

    def reply(self, prompt, text):
        self.expect(prompt)
        os.write(self._near, text.encode())

    def status(self):
        return self.process.wait(LIMIT_SECONDS)


def each(command, *hosts):
    return [f"{host} {command}" for host in hosts]


def processes_of(host):
    """Returns the ids and command lines of a host's processes."""
    namespace, found = os.readlink(host.proc / "ns/pid_for_children"), {}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if os.readlink(process / "ns/pid") == namespace:
                found[int(process.name)] = (process / "cmdline").read_text().replace("\0", " ")
    return found


def test_first_day_then_reload_renewal_and_restarts_with_the_leader_last(network):
    machines, (zk1, zk2, zk3) = Machines(network, options="--app shop"), network.old
    desk = machines.desk
    calls = machines.deploy("", "left stopped: zk1 zk2 zk3")
    assert calls == each("daemon-reload", zk1, zk2, zk3)
    assert machines.deploy("--start") == each("enable", zk1, zk2, zk3)
    desk.run("quorate tenant add shop --writer sasl:shop")

    files = "find /etc/quorate /run/quorate-setup.json -type f -printf '%i %T@ %p\\n'"
    before = zk1.run(files)
    assert machines.deploy("--start", "nothing was changed") == []
    assert zk1.run(files) == before

    machines.set(LIVE_SETTING)
    assert machines.deploy() == each("reload", zk1, zk2, zk3)
    desk.run("quorate setup renew prod/admin", DEPLOY)
    assert machines.deploy() == []
    assert zk3.path("/etc/quorate/server.pem").read_text() == desk.path("prod/zk3/server.pem").read_text()

    # Neither the place of the folder matters, nor the user's context and variables.
    desk.run("quorate member transfer 1")
    machines.set("--memory 1G")
    desk.run("""mv prod "it's moved" && quorate setup new other new1 && quorate setup install other/admin""")
    variables = "QUORATE_SERVER=new1:2281 QUORATE_CONTEXT=other QUORATE_ADMIN=1 QUORATE_TLS_CA=/missing"
    calls = machines.deploy(script=f"""cd other && {variables} "../it's moved/admin/deploy" """)
    # systemd applies a limit to a running server, so it must learn of it behind the gate.
    assert calls == [f"{host} {verb}" for host in (zk2, zk3, zk1) for verb in ("daemon-reload", "restart")]
    desk.run("""QUORATE_CONTEXTS_FILE="it's moved/admin/contexts.json" quorate status""", "3 of 3 voters up")


def test_no_restart_while_a_voter_is_down_and_a_later_run_finishes(network):
    machines, (zk1, zk2, zk3) = Machines(network).started(), network.old
    machines.deploy("zk4", "zk4 is neither a member", status=2)
    machines.deploy("'zk1 zk2'", "is neither a member", status=2)

    # The machine zk2 drops all packets.
    zk2.run("systemctl stop quorate && ip rule add blackhole")
    machines.set(f"{LIVE_SETTING} {RESTART_SETTING}")
    left = "cannot update zk2", "still to install: zk2 zk3", "restarts that are due: zk1\n"
    assert machines.deploy("", *left, status=1) == ["zk1 reload"]
    left = "left out: zk2", "restarts that are due: zk1 zk3"
    assert machines.deploy("zk3 zk1", *left, status=1) == ["zk3 reload"]

    zk2.run("ip rule del blackhole")
    assert machines.deploy("zk2", "left stopped: zk2", "left out: zk1 zk3") == []
    calls = machines.deploy("--start")
    assert (calls[0], sorted(calls[1:])) == ("zk2 enable", each("restart", zk1, zk3))


def test_install_by_hand_leaves_the_steps_due_until_a_restart(network):
    machines, (zk1, zk2, zk3) = Machines(network, options="--insecure").started(), network.old
    machines.set(f"{LIVE_SETTING} {RESTART_SETTING}")
    for host in zk1, zk2, zk3:
        machines.install_by_hand(host)
    for host in zk2, zk3:
        host.run("systemctl restart quorate")
        machines.wait()
    assert machines.deploy() == ["zk1 reload", "zk1 restart"]

    # Without daemon-reload, a restart keeps the old limit.
    machines.set("--memory 1G")
    machines.install_by_hand(zk1)
    zk1.run("systemctl restart quorate")
    assert machines.deploy("zk1") == ["zk1 daemon-reload", "zk1 restart"]

    # A higher limit needs no gate, since it may be what a member lacks.
    zk3.run("systemctl stop quorate")
    machines.set("--memory 2G")
    assert machines.deploy("zk1 zk2", "restarts that are due: zk1 zk2", status=1) == ["zk1 daemon-reload"]


@pytest.mark.parametrize("meanwhile", ["nothing", "new disk", "started by hand", "disabled"])
def test_only_its_own_failed_restart_lets_it_start_a_member(network, meanwhile):
    machines, (zk1, zk2, zk3) = Machines(network).started(), network.old
    machines.desk.run("quorate member transfer 3")

    # Only a start finds that this address is not the machine's.
    zk1.edit_config("metricsProvider.httpHost=192.0.2.1", file=CONFIG)
    machines.set(RESTART_SETTING)
    left = "cannot restart zk1", "restarts that are due: zk1 zk2 zk3"
    assert machines.deploy("", *left, status=1) == ["zk1 restart"]

    if meanwhile == "nothing":
        assert machines.deploy("", "cannot update zk1", status=1) == ["zk1 start"]
        zk1.run(f"sed -i /httpHost/d {CONFIG}")
        assert machines.deploy() == ["zk1 start", *each("restart", zk2, zk3)]
        return
    if meanwhile == "new disk":
        zk1.run("cd /var/lib/quorate && mv version-2 ../old-version-2")
    elif meanwhile == "disabled":
        zk1.run("systemctl disable --now quorate")
    else:
        zk1.run("SUDO_USER=somebody systemctl start quorate", status=1)
    assert machines.deploy("zk1", "left stopped: zk1") == []


def test_settings_that_the_server_would_reject_stop_the_run_and_stay_due(network):
    machines, (zk1, zk2, zk3) = Machines(network).started(), network.old
    for host in zk1, zk2, zk3:
        host.run("install -m 600 /etc/quorate/ca.crt /etc/quorate/company.crt")
    machines.set("ssl.trustStore.location=/etc/quorate/company.crt")
    assert machines.deploy("", "company.crt", "cannot update zk1", status=1) == []

    for host in zk1, zk2, zk3:
        host.run("chmod 644 /etc/quorate/company.crt")
    assert machines.deploy() == each("reload", zk1, zk2, zk3)

    machines.set("audit.file=/etc/audit.log")
    assert machines.deploy("", "/etc/audit.log", "still to install: zk1 zk2 zk3", status=1) == []


@pytest.mark.parametrize("settings", [RESTART_SETTING, "--memory 1G"])
def test_second_run_at_once_is_refused_and_a_restart_by_hand_counts(network, settings):
    machines, (zk1, zk2) = Machines(network, network.old[:2]).started(), network.old[:2]
    machines.set(settings)
    terminal = Terminal(machines.desk, DEPLOY)
    terminal.expect("[y/N]")
    assert machines.deploy("--yes", "another run of this script", status=1) == []

    zk1.run("systemctl restart quorate")
    terminal.reply("", "y\n")
    assert terminal.status() == 0
    if settings == RESTART_SETTING:
        assert machines.calls() == each("restart", zk1, zk2)
    else:
        assert "zk1 daemon-reload" in machines.calls()


def test_no_success_while_a_running_voter_does_not_serve(network):
    machines, zk1 = Machines(network).started(), network.old[0]
    machines.set("tickTime=1 initLimit=1 syncLimit=1")
    machines.install_by_hand(zk1)
    zk1.run("systemctl restart quorate")
    assert machines.deploy("zk1", "left out") == []

    # Only a restart ends the fault, and the gate forbids it.
    machines.set("tickTime=2000 initLimit=10 syncLimit=5")
    assert machines.deploy("", "If zk1 fails because of its old settings", status=1) == []
    zk1.run("systemctl stop quorate")
    assert machines.deploy("--start") == ["zk1 enable"]

    zk1.run("kill -STOP $(cat /var/lib/server.pid)")
    assert machines.deploy("", "not all voters serve", status=1) == []


def test_sudo_asks_for_its_password_and_no_copy_or_secret_is_left(network):
    host, prompt = network.old[0], "password for"
    machines = Machines(network, [host], sudo_password="open sesame")
    desk = machines.desk
    machines.deploy("", "a password is required", "still to install: zk1", status=1)

    terminal = Terminal(desk, DEPLOY)
    terminal.expect(prompt)
    [copy] = machines.copies()
    assert copy.stat().st_mode & 0o077 == 0
    commands = str([processes_of(desk), processes_of(host)])
    assert "tar -x" in commands
    for name in "token", "super-password":
        assert desk.path(f"prod/admin/{name}").read_text().strip() not in commands
    terminal.reply("", "\x03")
    assert terminal.status() == 1
    until("the copy is removed after Ctrl-C", lambda: not machines.copies())

    # The desk loses its connections, and can clean up nothing.
    terminal = Terminal(desk, DEPLOY)
    terminal.expect(prompt)
    assert machines.copies()
    for process, command in processes_of(desk).items():
        if command.startswith("ssh ") or DEPLOY in command:
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)
    until("the copy is removed without the desk", lambda: not machines.copies())

    terminal = Terminal(desk, f"{DEPLOY} --start")
    terminal.reply(prompt, "open sesame\n")
    terminal.expect("done")
    assert (terminal.status(), machines.copies()) == (0, [])
    assert "sesame" not in terminal.output
    desk.run("quorate status", "1 of 1 voters up")


def test_gate_is_repeated_after_a_late_password(network):
    zk1, zk2, zk3 = network.old
    machines, prompt = Machines(network, sudo_password="open sesame"), "password for"
    for host in zk1, zk2, zk3:
        machines.install_by_hand(host)
        host.run("systemctl enable --now quorate")
    machines.wait()
    machines.set(RESTART_SETTING)

    terminal = Terminal(machines.desk, f"{DEPLOY} zk1")
    terminal.reply(prompt, "open sesame\n")
    terminal.expect(prompt)
    zk2.run("systemctl stop quorate && sleep 22")
    terminal.reply("", "open sesame\n")
    terminal.expect("restarts that are due: zk1")
    assert terminal.status() == 1
    assert "zk1 restart" not in machines.calls()


def test_fewer_than_three_voters_need_consent_also_on_a_new_admin_port(network):
    machines = Machines(network, network.old[:2]).started()
    machines.set("admin.serverPort=8081")
    assert machines.deploy("", "pass --yes", "restarts that are due: zk1 zk2", status=1) == []
    terminal = Terminal(machines.desk, DEPLOY)
    terminal.reply("[y/N]", "\n")
    terminal.expect("restarts that are due: zk1 zk2")
    assert terminal.status() == 1

    terminal = Terminal(machines.desk, f"{DEPLOY} zk1")
    terminal.reply("[y/N]", "y\n")
    terminal.expect("restarting zk1")
    assert terminal.status() == 0
    assert machines.deploy("--yes") == ["zk2 restart"]


def test_new_member_observer_new_password_and_new_authorities(network):
    zk4 = network.add_host("zk4")
    machines = Machines(network, spares=[zk4]).started()
    desk = machines.desk
    desk.run("quorate setup add-member prod/admin zk4", f"{DEPLOY} --start zk4")
    desk.run("quorate member add 4 zk4")
    assert machines.deploy("--start zk4") == ["zk4 daemon-reload", "zk4 enable"]

    desk.run("quorate member transfer 2")
    desk.run("quorate setup new-password prod/admin super", DEPLOY)
    machines.set(RESTART_SETTING)
    assert machines.deploy() == each("restart", "zk1", "zk3", "zk4", "zk2")

    desk.run("mv prod old && quorate setup rebuild prod old/zk1", DEPLOY)
    machines.set("tickTime=2000")
    assert sorted(machines.deploy()) == each("restart", "zk1", "zk2", "zk3", "zk4")
    members = json.loads(desk.run("quorate status --json"))["members"]
    assert [member["serves"] for member in members] == [True] * 4


def test_standbys_restart_behind_their_own_gate(network):
    machines, script = Machines(network, spares=network.new).started(), "standby/admin/deploy"
    desk = machines.desk
    desk.run("mkdir standby && cp -a prod/admin standby/")
    file = desk.path("standby/admin/ensemble.json")
    roster = json.loads(file.read_text()) | {"name": "standby", "lastMemberId": 102}
    for index, member in enumerate(roster["members"]):
        member.update(id=100 + index, host=network.new[index].address)
    file.write_text(json.dumps(roster))
    source = "quorate.follow=zk1:2888,zk2:2888,zk3:2888 quorate.follow.clients=zk1:2281,zk2:2281,zk3:2281"
    desk.run(f"quorate setup renew standby/admin && quorate setup set standby/admin {source}")
    machines.deploy("--start", script=script)

    desk.run("quorate setup set standby/admin admin.serverPort=8081")
    assert machines.deploy(script=script) == each("restart", *network.new)

    network.new[0].run("systemctl stop quorate")
    desk.run("quorate setup set standby/admin admin.serverPort=8082")
    assert machines.deploy("", "restarts that are due", script=script, status=1) == []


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


def test_machines_that_are_not_ready_are_named(network):
    machines, (zk1, zk2) = Machines(network), network.old[:2]
    machines.desk.run("mv prod/zk3 .")
    assert machines.deploy("", "cannot read the folder of zk3", status=1) == []

    # 0.5 records no restart. Like this stand-in, it does not know the script's commands.
    zk1.write("/usr/bin/quorate", "#!/bin/sh", '[ "$2" != service ] || exit 2')
    zk1.path("/usr/bin/quorate").chmod(0o755)
    machines.deploy("zk1", "install Quorate 0.6", status=1)
    assert not zk1.path("/etc/quorate").exists()

    # The package's single server would go on serving, and look like the member.
    deb = TESTS.parent / "manifests/artifacts/deb"
    zk2.run(f"install -Dm 644 {deb}/zoo.cfg /etc/quorate/zoo.cfg")
    zk2.run(f"install -Dm 644 {deb}/quorate.service /etc/systemd/system/quorate.service")
    zk2.start("sleep 600")
    machines.deploy("--start zk2", "from before the installation still runs", status=1)
