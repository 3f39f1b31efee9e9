"""`quorate deploy` for members, authorities, upgrades and restores, with a real sshd and sudo."""

import json

import pytest

from system.kit.programs import last_release
from system.manual.machines import AS_SHOP, DEPLOY, RESTART_SETTING, SCRIPT, Machines, Terminal, each

RESTORE = "--restore tree.gz --yes"


def roles(desk):
    return {
        row["id"]: row["role"] == "observer"
        for row in json.loads(desk.run("quorate status --json"))["members"]
    }


def test_members_join_and_leave_and_authorities_change(network):
    zk4, zk5 = network.add_host("zk4"), network.add_host("zk5")
    machines = Machines(network, spares=[zk4, zk5]).started()
    desk, (zk1, zk2, zk3) = machines.desk, network.old
    desk.run("quorate setup add-member prod/admin zk4", f"{DEPLOY} --start")
    assert machines.deploy("", "zk4 has yet to join; pass --start", status=1) == []
    machines.interrupt("--start", "zk4: give it a vote")
    desk.run("quorate setup add-member prod/admin zk5 --observer")
    assert machines.deploy("--start") == ["zk5 enable"]
    assert roles(desk) == {1: False, 2: False, 3: False, 4: False, 5: True}
    zk1.run("grep server.4=.*participant /etc/quorate/zoo.cfg")
    desk.run("quorate context list", "zk4:2281")

    desk.run("quorate member transfer 4 && quorate setup remove-member prod/admin zk4")
    assert machines.deploy() == ["zk4 disable"]
    assert roles(desk) == {1: False, 2: False, 3: False, 5: True}

    desk.run("quorate member transfer 2 && mv prod old && quorate setup rebuild prod old/zk1")
    desk.run("quorate setup new-password prod/admin super")
    machines.set(RESTART_SETTING)
    assert machines.deploy("", "revoke the old authorities") == each("restart", zk5, zk1, zk3, zk2)
    assert (
        zk1.path("/etc/quorate/members-ca.crt").read_text()
        == desk.path("prod/admin/members-ca.crt").read_text()
    )


def test_dead_member_is_exchanged_in_one_run(network):
    zk4 = network.add_host("zk4")
    machines = Machines(network, spares=[zk4]).started()
    network.old[1].run("systemctl stop quorate && ip rule add blackhole")
    machines.desk.run("quorate setup remove-member prod/admin zk2 && quorate setup add-member prod/admin zk4")
    assert machines.deploy("--start", "cannot stop the server on zk2") == ["zk4 enable"]
    assert roles(machines.desk) == {1: False, 3: False, 4: False}


def test_takes_over_from_the_script_of_the_last_release_upgrades_and_rolls_back(network):
    released, zk4 = last_release(), network.add_host("zk4")
    machines = Machines(network, spares=[zk4])
    desk, (zk1, zk2, zk3) = machines.desk, network.old
    desk.run(f"rm -r prod && mkdir old && cp {released} old/quorate")
    for host in zk1, zk2, zk3:
        host.run(f"install {released} /usr/bin/quorate")
    as_released = f"PATH={desk.directory}/old:$PATH"
    desk.run(f"export {as_released} && quorate setup new prod zk1 zk2 zk3 --app shop && {SCRIPT} --start")
    desk.run(
        f"quorate tenant add shop --writer sasl:shop && {AS_SHOP} create /kept && cp {SCRIPT} {SCRIPT}-0.6"
    )
    holder = desk.spawn(f"exec env {AS_SHOP} lock /job -- sleep 600")

    # A new machine gets the others' program, and nobody is upgraded unasked.
    desk.run("quorate setup add-member prod/admin zk4 --observer")
    machines.hosts = [zk1, zk2, zk3, zk4]
    assert machines.deploy("--start") == ["zk4 enable"]
    assert machines.versions() == ["0.6.0"] * 4

    desk.run("quorate member transfer 1")
    desk.write(
        "broken", "#!/bin/sh", '[ "$1" != server ] || exit 2', '[ "$1" != --version ] || echo quorate 0.7.0'
    )
    assert machines.deploy("--upgrade broken", "zk4 works as before", status=1) == each("restart", zk4, zk4)
    desk.write("foreign", "\x7fELF of another processor")
    assert machines.deploy("--upgrade foreign", "cannot use foreign", status=1) == []
    assert machines.versions() == ["0.6.0"] * 4

    assert machines.deploy("--upgrade", "saved ") == each("restart", zk4, zk2, zk3, zk1)
    assert machines.versions() == ["0.7.0"] * 4
    assert machines.deploy("--upgrade", "nothing was changed") == []
    desk.run("quorate snapshot check $(ls prod/admin/backups/*.gz | tail -n 1)")

    # The script of 0.6.0 still works with these machines.
    machines.set(RESTART_SETTING)
    calls = machines.deploy("", "done", command=f"{as_released} {SCRIPT}-0.6")
    assert sorted(calls) == each("restart", zk1, zk2, zk3)

    machines.deploy("--upgrade old/quorate")
    assert machines.versions() == ["0.6.0"] * 4
    desk.run(f"{AS_SHOP} get /kept")
    assert holder.poll() is None


def test_program_of_a_package_is_left_alone(network):
    machines, zk1 = Machines(network, network.old[:1]), network.old[0]
    zk1.run(f"install {last_release()} /usr/bin/quorate")
    zk1.write("/usr/bin/dpkg-query", "#!/bin/sh", "echo quorate: /usr/bin/quorate")
    zk1.path("/usr/bin/dpkg-query").chmod(0o755)
    machines.deploy()
    assert machines.deploy("--upgrade", "sudo apt install ./quorate_0.7.0", status=1) == []
    assert machines.versions() == ["0.6.0"]


def with_backup(network):
    """Returns machines whose backup tree.gz has /before, and lacks /after."""
    machines = Machines(network, options="--app shop")
    machines.set("maxSessionTimeout=5000")
    machines.deploy()
    machines.desk.run(f"{AS_SHOP} create /before && quorate backup tree.gz && {AS_SHOP} create /after")
    return machines


def assert_restored(machines):
    for host in machines.hosts:
        machines.desk.run(f"{AS_SHOP} ls / --server {host}:2281/shop", "[before]")
        host.run(
            "test ! -e /etc/quorate/.setup/restore.json && test ! -e /var/lib/quorate/version-2/replaced-2.*"
        )


def test_restore_asks_for_the_name_and_can_be_undone(network):
    machines = with_backup(network)
    desk = machines.desk
    desk.run("head -c 100 tree.gz >damaged.gz")
    assert machines.deploy("--restore damaged.gz --yes", "is damaged", status=22) == []
    assert machines.deploy("--restore tree.gz", "pass --yes", status=1) == []
    assert machines.deploy("--restore tree.gz --dry-run", "zk3: replace all data") == []

    terminal = Terminal(desk, f"{DEPLOY} --restore tree.gz")
    terminal.reply("Type prod", "yes\n")
    assert (terminal.status(), machines.calls()) == (1, [])
    terminal = Terminal(desk, f"{DEPLOY} --restore tree.gz")
    terminal.reply("Type prod", "prod\n")
    terminal.expect("done")
    assert machines.calls() == each("stop", *machines.hosts) + each("enable", *machines.hosts)
    assert_restored(machines)

    for step in "systemctl stop quorate", "quorate snapshot restore --config /etc/quorate/zoo.cfg --undo":
        for host in machines.hosts:
            host.run(step)
    machines.deploy("--start")
    desk.run(f"{AS_SHOP} ls /", "[after, before]")


@pytest.mark.parametrize("line", ["zk3: stop", "zk2: replace", "wait for the longest", "zk3: start"])
def test_interrupted_restore_prevents_starts_and_is_finished_by_the_next_run(network, line):
    machines, zk1 = with_backup(network), network.old[0]
    machines.interrupt(RESTORE, line)
    if line != "zk3: start":
        zk1.run("systemctl start quorate", "Assertion failed", status=1)
        assert machines.deploy("--start", "a restore is unfinished", status=1) == []
    machines.deploy(RESTORE, "done")
    assert_restored(machines)


def test_restore_on_blank_disks_begins_above_every_earlier_epoch(network):
    machines = with_backup(network)
    machines.deploy(RESTORE)
    epoch = json.loads(machines.desk.run("quorate status --json"))["members"][0]["epoch"]
    for host in machines.hosts:
        host.run("systemctl stop quorate && rm -r /var/lib/quorate/*")
    assert machines.deploy("", "left stopped: zk1, zk2, zk3") == []

    machines.deploy(f"{RESTORE} --start")
    assert_restored(machines)
    assert json.loads(machines.desk.run("quorate status --json"))["members"][0]["epoch"] > epoch
