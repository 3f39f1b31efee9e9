"""The pages for new users, typed from top to bottom. Each command must print what its page shows."""

import re
import time

import pytest

from system.kit.clock import until
from system.kit.programs import QUORATE, TESTS
from system.manual import pages
from system.manual.reader import SUDO, SYSTEMCTL, Reader

pytestmark = pytest.mark.ci


def test_start_tutorial(network):
    reader = Reader(network.desk, pages.steps("start"))
    local = reader.start("local")
    reader.export()
    reader.run("create", "create", "get")

    watch = reader.start("watch")
    reader.run("set")
    watch.wait_for("blue\ngreen")

    leader = reader.find_leader()
    reader.own_values["member-3"] = "member-" + leader
    reader.own_values["19514"] = reader.run("pgrep").strip()
    # A member records its clients for the history five times a second. No reader types faster than that.
    time.sleep(1)
    reader.run("kill -9")
    assert reader.find_leader() != leader
    reader.run("set")
    watch.wait_for("blue\ngreen\n…\nred")
    reader.own_values["19511"] = until(
        "the restart is offered", lambda: re.search(r"kill -USR1 (\d+)\n", local.output())
    )[1]
    reader.run("kill -USR1")
    reader.find_leader()

    watch.interrupt()
    holder, waiter = reader.start("lock"), reader.start("lock")
    network.desk.run_until("quorate lock /locks/job --show", "holder", "wait")
    assert "my turn" not in waiter.output()
    holder.interrupt()
    waiter.wait_for("…\nmy turn")

    history = reader.run("deleteall", "history")
    reader.own_values["0x200000003"] = re.findall(r"(0x\w+) +set ", history)[-1]
    reader.run("undo", "get")
    assert local.interrupt() == 0
    assert not reader.steps, reader.steps


def test_install_a_single_server(network):
    network.add_program("systemctl", SYSTEMCTL)
    network.add_program("sudo", SUDO)
    host = network.desk
    host.run(
        f"ln -s {QUORATE} quorate && ln -s {TESTS.parent}/manifests manifests/artifacts/deb/quorate.service ."
    )

    reader = Reader(host, pages.steps("migrate/own-configuration"))
    reader.run("/usr/bin", "quorate.service", "useradd", "/var/lib", "/etc", "zoo.cfg", "enable")
    host.run_until(reader.next_step("ls /")[0], "zookeeper")
