"""The printed steps of a restore, and undoing it, by an administrator with sudo."""

import json
import re

import pytest

from system.kit.client import OK, Client
from system.kit.programs import QUORATE, TESTS
from system.kit.writer import assert_served, root_paths, write
from system.manual.hosts import serve
from system.manual.pages import command
from system.manual.procedures import BASICS, PASSWORD, printed, save, server_lines
from system.manual.reader import SUDO, SYSTEMCTL

pytestmark = pytest.mark.ci

CONFIG, DATA = "/etc/quorate/zoo.cfg", "/var/lib/quorate"
START, STOP = "sudo systemctl start quorate", "sudo systemctl stop quorate"


def install(network, *lines):
    """Starts three members that run as their own user."""
    # The home directories of the hosts are beside each other.
    network.add_program("ssh", 'cd "../$1" && shift && "$@"')
    network.add_program("scp", 'cp "$1" "$2" "../${3%%:*}/${3#*:}"')
    network.add_program("systemctl", SYSTEMCTL)
    network.add_program("sudo", SUDO)
    network.desk.write("super", "digest super:" + PASSWORD)
    for number, host in enumerate(network.old, 1):
        host.run(f"install {QUORATE} /usr/bin/quorate && sudo useradd --system quorate")
        host.run(f"install -Dt /etc/systemd/system {TESTS.parent}/manifests/artifacts/deb/quorate.service")
        host.write(CONFIG, f"dataDir={DATA}", *BASICS[1:], *lines, *server_lines(network.old))
        host.run(f"install -d -o quorate -g quorate {DATA}")
        run_keeping_owner(host, f"sudo quorate init --config {CONFIG} --myid {number}")
        host.run(START)
    serve(network.old)
    return network.old


def run_keeping_owner(host, line, *parts):
    output = host.run("umask 077 && " + line, *parts)
    assert host.run(f"find {DATA} ! -user quorate") == ""
    return output


def on_each(hosts, line):
    for host in hosts:
        host.run(line)


def test_printed_steps_restore_an_ensemble_and_undo_brings_back_every_write(network):
    desk, hosts = network.desk, install(network, "reconfigEnabled=true")
    emptied, complete, lagging = hosts
    kept = write(complete, "kept")

    # One lock is only in the backup, and the other one only after it.
    holder = Client(complete, timeout_ms=40_000)
    assert holder.create("/released", is_ephemeral=True) == OK
    assert_served(hosts, ["/released"])
    desk.run(save())
    assert holder.delete("/released") == holder.create("/held", is_ephemeral=True) == OK

    steps = desk.run(command("operate/by-hand", "restore tree.gz") + " --admin zk1:8080", "tenants", status=2)
    stop, start = printed(steps, "sudo systemctl")

    for line in printed(steps, "ssh "):
        desk.run(line)
    lagging.run(stop)
    later = write(complete, "later")
    on_each(hosts, stop)
    emptied.run(f"find {DATA} -mindepth 1 ! -name myid -delete")
    lines = zip(hosts, printed(steps, "sudo quorate"), strict=True)
    outputs = [run_keeping_owner(host, line, "lineage: ") for host, line in lines]
    assert len({re.search("lineage: .*", output)[0] for output in outputs}) == 1, outputs
    on_each(hosts, start)
    desk.run_until(*printed(steps, "quorate shell"), "kept-0")
    assert_served(hosts, kept)
    for host in hosts:
        assert not root_paths(host) & {*later, "/released", "/held"}
        assert Client(host, resume=holder).timeout_ms == 0, f"{host} lets the holder keep its session"

    # The member with the shorter old log reaches the end of the restored history, and the other one does not.
    undo = command("operate/by-hand", "--undo")
    complete.run(stop)
    undone = write(lagging, "undone")
    complete.run(undo, "Stop every member first", status=1)
    on_each(hosts, stop)
    emptied.run(undo, "no data from before the restore", status=2)
    for host in complete, lagging:
        host.run(f"{undo} --dry-run", "lineage: ")
        run_keeping_owner(host, undo, "got back")
        host.run(undo, "undone already", status=2)
    on_each(hosts, start)
    assert_served(hosts, kept + later + write(complete, "last"))
    assert not any(root_paths(host) & set(undone) for host in hosts)
    lagging.run(f"grep -q {undone[0]} {DATA}/version-2/replaced-*")


def test_recover_and_purge_with_sudo_leave_usable_files_and_print_json(network):
    host, *_ = hosts = install(network, "reconfigEnabled=true", "standaloneEnabled=false")
    paths = write(host, "node")
    on_each(hosts, STOP)
    host.run(f"rm {DATA}/quorate.lock")

    def result(words):
        return json.loads(run_keeping_owner(host, f"sudo quorate {words} {CONFIG} --yes --json 2>/dev/null"))

    assert result("purge --config")["files"] == []
    assert result("recover")["recovered"]
    host.run(START)
    assert_served([host], paths)
