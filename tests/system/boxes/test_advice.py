"""The remedies in messages and in the manual work in a container without a zoo.cfg."""

import re
import shlex
import types

import pytest

from system.boxes.box import open_directory
from system.kit.client import srvr
from system.kit.clock import until
from system.kit.programs import TESTS, Product
from system.kit.writer import assert_served, write

PAGE = (TESTS.parent / "docs/migrate/containers.md").read_text()


@pytest.mark.ci
def test_lost_anonymous_log_is_announced_and_recovered(site, box, volume):
    data = {"/data": volume("zk")}
    old = box({"ZOO_DATA_LOG_DIR": "/datalog"}, data).serve()
    paths = write(old, "kept")
    old.stop()
    assert re.search("WARN.*/datalog has the log", old.log())

    site.run(["cp", "-a", f"{old.mounts['/datalog']}/.", volume("log")])
    moved = box(mounts=data | {"/datalog": volume("log")}).serve()
    assert_served([moved], paths)
    moved.stop()
    assert "has the log" not in moved.log()

    lost = box(mounts=data)
    assert "`quorate recover --container`" in lost.refusal()
    assert "docker compose up" in lost.run("quorate", "recover", "--container", "--yes")
    lost.serve()


@pytest.mark.ci
def test_offline_tools_find_both_directories(box, volume):
    mounts = {f"/var/lib/zookeeper/{name}": volume(name) for name in ("data", "log")}
    server = box(mounts=mounts | {"/backup": volume("copies")})
    server.run("quorate", "init", "--container", "--myid", "1")
    paths = write(server.serve(), "kept")
    server.stop()

    assert paths[0] in server.run("quorate", "history", paths[0], "--data-dir", "/var/lib/zookeeper/data")
    for command in ("log check", "purge", "snapshot save /backup/tree", "snapshot restore /backup/tree"):
        server.run("quorate", *command.split(), "--container")
    assert_served([server.serve()], paths)


@pytest.mark.ci
def test_two_new_members_of_three_begin_and_one_is_recovered(site, box, volume):
    hosts = {number: site.add_host() for number in (1, 2, 3)}
    lines = " ".join(f"server.{number}={host.address}:2888:3888;2181" for number, host in hosts.items())
    first, second = members = [
        box({"ZOO_MY_ID": n, "ZOO_SERVERS": lines}, {"/data": volume(f"zk{n}")}, host=hosts[n]).start()
        for n in (1, 2)
    ]

    def remedy():
        return re.search(r"ZOO_CFG_EXTRA=([\w.=]+)", first.run("quorate", "status", status=None))

    setting = until("status names the remedy", remedy)[1]
    for member in members:
        member.stop()
    assert setting in first.run("quorate", "recover", "--container", "--dry-run", status=1)
    for member in members:
        member.env["ZOO_CFG_EXTRA"] = setting
        member.start()
    paths = write(first.serve(), "kept")
    second.stop()
    first.stop()

    recover = ("quorate", "recover", "--container", "--yes")
    assert "with that server's variables" in box(mounts=first.mounts).run(*recover, status=2)
    assert "add that to the variable ZOO_CFG_EXTRA" in first.run(*recover, status=1)
    first.env["ZOO_CFG_EXTRA"] = "reconfigEnabled=true standaloneEnabled=false"
    first.run(*recover)
    assert_served([first.serve()], paths)


@pytest.mark.ci
def test_member_without_its_peers_serves_alone_after_the_advised_recovery(site, box, volume):
    hosts = {number: site.add_host() for number in (1, 2)}
    lines = " ".join(f"server.{number}={host.address}:2888:3888;2181" for number, host in hosts.items())
    first, second = (
        box({"ZOO_MY_ID": n, "ZOO_SERVERS": lines}, {"/data": volume(f"zk{n}")}, host=hosts[n]).start()
        for n in hosts
    )
    paths = write(first.serve(), "kept")
    second.stop()
    first.stop()

    alone = box(mounts=first.mounts, host=first.host)
    advice = re.search("`(.*)` with this container's former variables, and with (.*')", alone.refusal())
    first.env.update([shlex.split(advice[2])[0].split("=", 1)])
    first.run(*advice[1].split(), "--yes")
    assert_served([alone.serve()], paths)


def test_way_back_to_the_old_image_and_forth_again(site, box, volume):
    data, log = volume("zk"), volume("zk-log")
    server = box(mounts={"/data": data}).serve()
    paths = write(server, "quorate")
    server.stop()

    script = shlex.split(re.search(r"busybox sh -ec \\\n(.*)", PAGE)[1])[0]
    places = {"/data": str(data), "/datalog": str(log)}
    site.run(["sh", "-ec", re.sub(r"/data(log)?", lambda found: places[found[0]], script)])
    assert {path.stat().st_uid for top in (data, log) for path in top.rglob("*")} == {1000}

    config = open_directory(site.directory / "conf") / "zoo.cfg"
    config.write_text(f"dataDir={data}\ndataLogDir={log}\nclientPort=2181\nadmin.enableServer=false\n")
    process = site.spawn("apache", Product.ZOOKEEPER.server_command(config))
    apache = types.SimpleNamespace(endpoint="127.0.0.1:2181")
    until("ZooKeeper serves", lambda: process.poll() is not None or srvr(apache)[0])
    assert process.poll() is None, (site.logs / "apache.log").read_text()
    assert_served([apache], paths)
    paths += write(apache, "apache")
    process.terminate()
    process.wait()

    # The old image runs as this user, and its directories are closed to others.
    site.run(["chown", "-R", "1000", data, log])
    mounts, user = {"/data": data, "/datalog": log}, re.search(r'\+ +user: "(\d+)"', PAGE)[1]
    assert f"--user {user}" in box(mounts=mounts).refusal()
    server = box(mounts=mounts, user=user).serve()
    assert_served([server], paths)
    server.run("zkServer.sh", "status")
