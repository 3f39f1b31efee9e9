"""The procedures of the manual, with its commands as they are printed."""

import datetime
import json
import re
import time

import pytest

from system.backups.seaweed import Seaweed
from system.kit.client import Client, srvr
from system.kit.clock import until
from system.kit.network import ROUTER
from system.kit.writer import Writer, assert_served, root_paths, write
from system.manual.hosts import CONFIG, serve
from system.manual.pages import command, settings
from system.manual.procedures import (
    BASICS,
    PASSWORD,
    SUPER,
    as_migrated,
    configure_standbys,
    give_votes,
    printed,
    promote,
    save,
    server_lines,
    start_ensemble,
    start_standalone,
    start_standbys,
    stop_for_good,
)

pytestmark = pytest.mark.ci


def test_leave_the_source_and_go_back_without_a_reconfig(network):
    desk, old = network.desk, start_ensemble(network, is_apache=True)
    writer = Writer(network.site, old)
    new = start_standbys(network)
    writer.move(new)
    desk.run_until(command("migrate/new-servers", "token --dry-run"), "ready: the standbys would leave")
    stop_for_good(old, desk.run(promote(), "the new ensemble serves"))
    desk.run("quorate status new1", "3 of 3 voters up")

    # Whatever starts an old server again, it stays down.
    old[0].start_apache()
    until("the old server exits", lambda: "myid file is missing" in old[0].output())

    for number, host in enumerate(old, 11):
        lines = [*server_lines(new, 100), *server_lines([host], number, ":observer")]
        host.configure(
            number, *BASICS, "dataDir=/var/lib/back", "reconfigEnabled=true", "peerType=observer", *lines
        )
        host.start_apache()
    serve(old)
    writer.move(old)
    paths = writer.end()

    def lags():
        status = command("migrate/in-place", "new1:2181,zk1:2181,zk2:2181,zk3:2181")
        return [member["lag"] for member in json.loads(desk.run(f"{status} --json"))["members"]]

    until("no server lags", lambda: lags() == [0] * 6)
    epoch = json.loads(desk.run("quorate status new1 --json"))["members"][0]["epoch"]
    for host in new + old:
        host.stop()
    for number, host in enumerate(old, 11):
        host.write("/var/lib/back/version-2/acceptedEpoch", str(epoch + 1000))
        host.configure(number, *BASICS, "dataDir=/var/lib/back", *server_lines(old, 11))
        host.start_apache()
    assert_served(old, paths)


def test_exchange_the_members_and_go_back(network):
    desk, old = network.desk, start_ensemble(network, "reconfigEnabled=true", is_apache=True)
    writer = Writer(network.site, old)
    new = start_standbys(network, SUPER)
    output = desk.run(command("migrate/new-servers", "--source-auth-file super"), "has exchanged the members")
    writer.wait_for_writes()
    writer.move(new)
    stop_for_good(old, output)

    for number, host in enumerate(old, 11):
        lines = [*server_lines(new, 100), *server_lines([host], number)]
        host.configure(number, *BASICS, "dataDir=/var/lib/back", "reconfigEnabled=true", *lines)
        host.start_apache()
    serve(old)
    desk.attempt(command("migrate/in-place", "server.13=zk3:2888:3888;2181'"))
    until("ZooKeeper leads", lambda: any(host.mode() == "leader" for host in old))
    writer.move(old)
    for host in new:
        host.stop()
    writer.end()


def test_replace_zookeeper_on_the_same_machines(network):
    desk, hosts = network.desk, start_ensemble(network, is_apache=True)
    writer = Writer(network.site, hosts)
    hosts[0].run(command("migrate/in-place", "--check " + CONFIG), "configuration is valid")
    hosts[0].run(command("migrate/in-place", "save tree.gz --admin localhost:8080"), "tree.gz holds")

    # With its default words, only the admin port of ZooKeeper has the membership.
    desk.run_until("quorate status zk1", "3 of 3 voters up")
    status = command("migrate/in-place", "--server zk1:2181,zk2:2181,zk3:2181 --wait")
    for host in sorted(hosts, key=lambda host: host.mode() == "leader"):
        desk.run(status, "3 of 3 voters up")
        host.run(command("migrate/in-place", "zkServer.sh stop"))
        host.run(command("migrate/in-place", "log check --config " + CONFIG), "result: last txn")
        host.start(command("migrate/in-place", "quorate server " + CONFIG))
        serve([host])
    assert "zookeeper 3" not in desk.run(status, "3 of 3 voters up")
    writer.end()


def test_follow_a_standalone_zookeeper(network):
    desk, old = network.desk, start_standalone(network, is_apache=True)
    writer = Writer(network.site, [old])
    for host in configure_standbys(network, "quorate.follow=zk1:2888"):
        host.start()
    desk.run_until("quorate status new1", "standalone server: it has no quorum port", status=1)
    desk.run(promote(), "standaloneEnabled=false and server.1=", status=1)
    desk.run(promote("--force"), "standaloneEnabled=false and server.1=", status=1)

    old.edit_config(*settings("migrate/new-servers", "server.1=zk1"))
    old.run(command("migrate/new-servers", "/myid"))
    old.run(command("migrate/new-servers", "zkServer.sh restart"))
    writer.move(network.new)
    desk.run_until(promote("--dry-run"), "ready: ")
    stop_for_good([old], desk.run(promote()))
    writer.end()


def test_promote_by_force_after_the_source_is_lost(network):
    old, new = start_ensemble(network), start_standbys(network)
    writer = Writer(network.site, new)
    for host in old:
        host.kill()
    network.desk.run_until(
        "quorate status new1", "run `quorate promote --force`", "source: connection refused", status=1
    )
    network.desk.run_until(promote("--force --dry-run"))
    network.desk.run(command("migrate/new-servers", "--force"), "the new ensemble serves")
    writer.end()


def test_back_up_and_restore_a_standalone_server(network):
    desk, host = network.desk, start_standalone(network)
    kept = write(host, "kept")
    with Client(host):
        desk.run(save(), "tree.gz holds")
    later = write(host, "later")
    desk.run(
        command("migrate/own-configuration", "restore tree.gz --admin zk1:8080 --auth-file super"),
        "all sessions have ended, and its clients reconnect",
    )
    assert_served([host], kept)
    assert not root_paths(host) & set(later)


def test_back_up_the_tree_of_an_earlier_moment(network):
    desk, host = network.desk, start_standalone(network)
    kept = write(host, "kept")
    moment = datetime.datetime.now(datetime.UTC).strftime("%H:%M:%S.%f")
    time.sleep(0.1)
    later = write(host, "later")
    desk.run(
        save("--at 03:00").replace("03:00", moment),
        "before.gz holds",
    )
    desk.run("quorate snapshot restore before.gz --admin zk1:8080 --auth-file super")
    assert_served([host], kept)
    assert not root_paths(host) & set(later)


def test_move_from_a_zookeeper_by_its_client_port(network):
    desk, source, target = network.desk, start_standalone(network, is_apache=True), network.new[0]
    kept = write(source, "kept")
    desk.write("identity", "digest app:secret")
    desk.run(
        command("migrate/own-configuration", "keeper1:9181 --auth-file identity").replace(
            "keeper1:9181", "zk1:2181"
        ),
        "tree.gz holds",
    )

    target.configure(None, *BASICS, "clientPort=2181")
    target.start()
    serve([target])
    desk.run("quorate snapshot restore tree.gz --admin new1:8080 --auth-file super")
    assert_served([target], kept)


def test_back_up_to_s3(network):
    desk, host = network.desk, start_standalone(network)
    desk.env |= Seaweed(network.site, ROUTER).variables
    kept = write(host, "kept")
    url = desk.run(save("save s3://backups/zookeeper")).split(" holds ")[0]
    desk.run(command("reference/backup-rules", "list s3://backups/zookeeper"), url)
    desk.run("quorate snapshot check " + url, url + ": valid")
    desk.run("quorate snapshot stat " + url, "nodes:")

    later = write(host, "later")
    desk.run(
        command(
            "migrate/own-configuration", "restore s3://backups/zookeeper --admin zk1:8080 --auth-file super"
        )
    )
    desk.run(command("reference/backup-rules", "--keep 7 s3://backups/zookeeper"))
    assert_served([host], kept)
    assert not root_paths(host) & set(later)


def test_read_the_data_of_one_member(network):
    member, *_ = hosts = start_ensemble(network)
    kept = write(member, "kept")
    member.stop()
    member.run(as_migrated(command("operate/failures", " copy")))
    member.run(command("operate/failures", ">alone.cfg"))
    member.run(command("operate/failures", "alone.cfg --yes"))
    member.start(command("operate/failures", "--config alone.cfg"))
    member.run_until("quorate ls / --server localhost:12181", "kept-0")
    assert not member.mode(), "applications can reach the copy"

    member.stop()
    member.start()
    assert_served(hosts, kept)


def test_restore_copies_of_running_directories(network):
    hosts = start_ensemble(network)
    kept = write(hosts[0], "kept")
    assert_served(hosts, kept)
    for host in hosts:
        host.run(f"cp -a {host.data_dir}/version-2 copy")
    assert_served(hosts, write(hosts[0], "later"))
    for host in hosts:
        host.run(f"cp {host.data_dir}/version-2/quorate-* copy")

    for host in hosts:
        host.kill()
    for host in hosts:
        host.run(f"mv {host.data_dir}/version-2 old && mv copy {host.data_dir}/version-2")
        host.start()
    advice = network.desk.run_until("quorate status zk1,zk2,zk3", "and run `quorate recover", status=1)

    number = re.search(r"stop server (\d)", advice)[1]
    named = hosts[int(number) - 1]
    for host in hosts:
        host.stop()

    def step(end):
        return as_migrated(command("reference/backup-rules", end)).removeprefix("sudo ")

    named.run(step("recover /etc/quorate/zoo.cfg"), typed=number + "\n")
    named.run(step("--force --config /etc/quorate/zoo.cfg"))
    named.run(step(">epoch"))
    for host in hosts:
        host.run(f"cd {named.directory} && " + step('"$(cat epoch)"'))
    for host in hosts:
        host.start()
    assert_served(hosts, kept)
    assert srvr(named)[1] >> 32 > 1_000_000


def test_recover_from_one_disk(network):
    kept, *lost = hosts = start_ensemble(network)
    paths = write(kept, "node")
    for host in lost:
        host.kill()
        host.replace_disk()
    network.desk.run_until(
        command("operate/failures", "status") + " zk1:2181",
        "no quorum: 1 of 3",
        "see `quorate recover`",
        status=1,
    )

    kept.stop()
    kept.run(
        as_migrated(command("operate/failures", "--dry-run")),
        "needs reconfigEnabled=true and standaloneEnabled=false",
        status=1,
    )
    for host in hosts:
        host.write("/etc/quorate/password", PASSWORD)
        lines = settings("migrate/own-configuration", "standaloneEnabled", without="server.1")
        host.edit_config(*lines, without=SUPER.split("=")[0])
    kept.run(
        as_migrated(command("operate/failures", "--dry-run")),
        "server 2 at zk2:2181 does not reply: connection refused",
    )
    steps = kept.run(as_migrated(command("operate/failures", "recover /etc/quorate/zoo.cfg")), typed="1\n")

    kept.start(*printed(steps, "quorate server"))
    serve([kept])
    for host in lost:
        host.start()
    serve(lost)
    kept.write("super", f"digest super:{PASSWORD}")
    give_votes(kept, steps, "--auth-file super")
    network.desk.run_until("quorate status zk1", "3 of 3 voters up")
    assert_served(hosts, paths)
    assert srvr(kept)[1] >> 32 > 1000
