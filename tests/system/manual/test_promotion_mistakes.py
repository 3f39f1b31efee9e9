"""Steps of a migration that are left out, done twice, done on one server only, or interrupted."""

import contextlib
import http.client
import signal
import time

import pytest

from system.kit.client import listens
from system.kit.clock import until, within
from system.kit.writer import Writer, assert_served, write
from system.manual.hosts import CONFIG, serve
from system.manual.procedures import (
    BASICS,
    configure_standbys,
    promote,
    server_lines,
    start_ensemble,
    start_standbys,
    start_tls_ensemble,
    stop_for_good,
)

pytestmark = pytest.mark.ci

EXCHANGE = "--source-auth-file super"


def post(host, request):
    """Sends a request with the admin token. Returns the status and the text of the reply."""
    with contextlib.closing(http.client.HTTPConnection(host.address, 8080, timeout=30)) as connection:
        connection.request("POST", f"/commands/{request}", headers={"Authorization": "Bearer sesame"})
        reply = connection.getresponse()
        return reply.status, reply.read().decode()


def assert_following(network):
    network.desk.run_until("quorate status new1", "3 of 3 running, 3 serving")


def test_old_containers_that_forget_the_exchange_are_noticed(network):
    desk, old = network.desk, start_ensemble(network, "reconfigEnabled=true", is_apache=True)
    writer = Writer(network.site, start_standbys(network))
    output = desk.run(promote(EXCHANGE), "A container creates that file again")
    desk.run("quorate status new1")

    for number, host in enumerate(old, 1):
        host.kill()
        host.run("rm /etc/zookeeper/*")
        host.configure(number, *BASICS, "reconfigEnabled=true", *server_lines(old))
    for host in old:
        host.start_apache()
    serve(old)
    desk.run_until(
        "quorate status new1",
        "two leaders: the old ensemble is led by zk",
        "next step: stop the old ensemble",
        status=1,
    )
    until(
        "a member warns",
        lambda: any("two leaders: the old ensemble is led" in host.output() for host in network.new),
    )

    stop_for_good(old, output)
    desk.run("quorate status new1")
    writer.end()


def test_wrong_credentials_change_nothing_and_fail_the_dry_run(network):
    desk = network.desk
    start_ensemble(network, "reconfigEnabled=true")
    writer = Writer(network.site, start_standbys(network, "4lw.commands.whitelist=cons"))
    desk.write("wrong", "digest super:wrong")
    for flag in "--dry-run", "":
        desk.run(
            promote("--source-auth-file wrong", flag),
            "not promoted: the user in --source-auth-file",
            status=1,
        )
        desk.run(promote(flag).replace("--auth-file token", ""), "use --auth-file", status=1)
    assert_following(network)

    # One admin port is enough, and a second run does no harm.
    desk.run("quorate promote --admin new2:8080 --auth-file token " + EXCHANGE, "has exchanged the members")
    desk.run(promote(EXCHANGE), "promoted already", "stop it for good")
    assert "serves after" not in desk.run(promote("--dry-run"), "promoted already")
    writer.end()


def test_acl_on_the_system_node_fails_the_dry_run_and_names_the_user(network):
    desk = network.desk
    start_ensemble(network)
    writer = Writer(network.site, start_standbys(network))
    desk.run(
        "quorate shell --server zk1 -e 'addauth digest app:x'"
        " -e 'setAcl /zookeeper auth::cdrwa,world:anyone:r'"
    )
    desk.run(promote("--dry-run"), "with --no-reconfig and --source-auth-file", status=1)

    desk.write("app", "digest app:x")
    desk.run(promote("--source-auth-file app"), "no reconfigEnabled=true", "--no-reconfig", status=1)
    desk.run(promote("--no-reconfig --source-auth-file app"), "the new ensemble serves")
    writer.end()


def test_forgotten_client_and_forgotten_stop_are_named(network):
    desk, old = network.desk, start_ensemble(network)
    forgotten, writer = Writer(network.site, old), Writer(network.site, start_standbys(network))
    desk.run(promote(), f"0x{forgotten.client.session:x}", "Give their clients the addresses", status=1)
    status, text = post(network.new[0], "promote?id=byhand")
    assert status == 409, text
    assert "still has clients" in text, text
    assert_served(network.new, forgotten.acknowledged[:])

    output = desk.run(promote("--abandon-clients"))
    desk.run_until(
        "quorate status new1", "the old ensemble is led by", "still has client connections", status=1
    )
    both = desk.run("quorate status zk1,new1", "two lineages", status=1)
    assert " 65537 " in both, both
    assert " 65537 " not in next(line for line in both.splitlines() if "zk1:2181" in line), both

    stop_for_good(old, output)
    desk.run("quorate status new1")
    writer.end()


def test_interrupted_promotions_are_finished_by_the_next_run(network):
    desk = network.desk
    start_ensemble(network, "reconfigEnabled=true")
    writer = Writer(network.site, start_standbys(network))

    # The exchange joins one standby after the other. Each run is interrupted one step later.
    for host, interruption in zip(network.new, (signal.SIGKILL, signal.SIGINT, signal.SIGINT), strict=True):
        process = desk.spawn("exec " + promote(EXCHANGE))
        while process.poll() is None and "joining the followed ensemble" not in host.output():
            time.sleep(0.002)
        process.send_signal(interruption)
        process.wait()
        writer.wait_for_writes()

    desk.run_until(promote("--no-reconfig --dry-run"))
    desk.run(promote("--no-reconfig"), "the new ensemble serves")
    writer.end()


def leave_alone(standby):
    """Makes a standby leave its source, as earlier releases did if quorate.follow was missing."""
    standby.stop()
    standby.write("/var/lib/quorate/quorate-source", "left 65536")
    standby.start()


def test_removing_the_follow_setting_promotes_nobody(network):
    desk, old, standbys = network.desk, start_ensemble(network), start_standbys(network)
    paths = write(standbys[0], "node")
    for standby in standbys:
        standby.stop()
        standby.edit_config(without="quorate.follow")
        standby.run("quorate server --check " + CONFIG, "Put the line back")
        standby.start()
    desk.run_until("quorate status new1", "quorate.follow is missing", status=1)
    paths += write(old[0], "later")

    for standby in standbys:
        standby.stop()
        standby.edit_config("quorate.follow=zk1:2888,zk2:2888,zk3:2888")
        standby.start()
    desk.run_until(promote("--dry-run"), "ready")
    desk.run(promote(), "the new ensemble serves")
    assert_served(standbys, paths)


def test_standby_that_has_left_alone_is_promoted_with_the_others(network):
    desk = network.desk
    start_ensemble(network, "reconfigEnabled=true")
    left, *others = start_standbys(network)
    writer = Writer(network.site, others)
    leave_alone(left)
    desk.run_until(
        "quorate status new2",
        "some members are standbys, but not new1:2181",
        "to promote all members, run `quorate promote`",
        status=1,
    )

    desk.run(promote(EXCHANGE), "standby 100 has left already", "--no-reconfig", status=1)
    writer.wait_for_writes()
    desk.run(
        promote("--no-reconfig"),
        "standby 100 has left the followed ensemble alone",
        "the new ensemble serves",
    )
    assert_served([left], writer.end())


def test_force_is_refused_while_the_source_lives_and_finished_after_one_standby(network):
    desk, old, new = network.desk, start_ensemble(network), start_standbys(network)
    writer = Writer(network.site, new)
    desk.run(promote("--force"), "still connected", status=1)
    status, reply = post(new[0], "promote?force=true")
    assert status == 409, reply
    assert "still connected" in reply, reply

    # Only the quorum ports of the source cannot be reached.
    for host in new:
        host.stop()
        host.edit_config("quorate.follow=zk1:2999", "quorate.follow.clients=zk1,zk2,zk3")
    new[0].start()
    until("the admin port listens", lambda: listens(f"{new[0].address}:8080"))
    until("the standby refuses", lambda: "a majority" in post(new[0], "promote?force=true&abandon=true")[1])
    for host in new[1:]:
        host.start()
    desk.run_until(promote("--force --dry-run"), "still serves at zk1:2181", status=1)
    until("the standby refuses", lambda: "still serves at" in post(new[0], "promote?force=true")[1])

    for host in old:
        host.kill()
    assert post(new[0], "promote?force=true")[0] == 200
    desk.run(promote(), "standby 100 has left the followed ensemble alone", "use --force", status=1)
    desk.run(promote("--force"), "the new ensemble serves")
    desk.run(promote("--force"), "promoted already")
    writer.end()


def test_mistakes_in_the_settings_of_standbys_are_named(network):
    desk, old = network.desk, start_ensemble(network)
    paths = write(old[0], "node")
    first, second, third = new = configure_standbys(network)

    first.edit_config("quorate.follow=zk1:2181,zk2:2181,zk3:2181")
    first.run("quorate server --check " + CONFIG, "is a client port", status=2)

    first.configure(1, *BASICS, "dataDir=/var/lib/other", "clientPort=2181", "quorate.follow=zk1,zk2,zk3")
    first.start()
    desk.run_until("quorate status new1", "the same id as a member", status=1)
    first.stop()

    # Two servers without quorate.follow must not begin an empty ensemble.
    configure_standbys(network)
    third.start()
    desk.run_until("quorate status new3", "too few standbys follow", "next step: start the missing", status=1)
    for host in first, second:
        host.edit_config(without="quorate.follow")
        host.start()
    desk.run_until(
        "quorate status new3",
        "but not new1:2181, new2:2181",
        "no standbys quorate.follow and an empty dataDir",
        status=1,
    )
    assert not within(2, lambda: first.mode() or second.mode()), "an empty tree is served"

    for host in first, second:
        host.stop()
        host.replace_disk()
    configure_standbys(network)
    for host in first, second:
        host.start()
    serve(new)
    assert_served(new, paths)

    # An idle ensemble has no lag, since the command writes nothing.
    positions = """quorate status new1 --json | grep -Eo '"(lag|lastZxid)":[^,}]*'"""
    until("two runs show the same", lambda: len({desk.run(positions) for _ in range(3)}) == 1)


def test_force_beside_a_source_with_tls_is_refused_and_status_finds_its_leader(network):
    desk, flags = network.desk, start_tls_ensemble(network)
    desk.run_until("quorate shell --server zk1:2281" + flags + " set -s / written", "dataVersion")
    standbys = start_standbys(
        network, "quorate.follow.clients=zk1:2281,zk2:2281,zk3:2281", "quorate.follow.allowWeakerAuth=true"
    )
    for host in standbys:
        host.stop()
        host.block(network.old, 2888)
        host.start()

    desk.run_until(promote("--force"), "still accepts connections", status=1)
    desk.run_until(promote("--force", "--abandon-clients"), "promoted")
    desk.run_until("quorate status new1", "the old ensemble still runs at zk1:2281")
    desk.run_until("quorate status new1" + flags, "two leaders: the old ensemble", status=1)


def test_blocked_election_ports_fail_the_dry_run_of_an_exchange(network):
    start_ensemble(network, "reconfigEnabled=true")
    for host in start_standbys(network):
        host.block(network.old, 3888)
    network.desk.run(promote(EXCHANGE, "--dry-run"), "reaches no election port", status=1)
    assert_following(network)


def test_standby_that_left_during_an_interrupted_exchange_decides_nothing(network):
    start_ensemble(network, "reconfigEnabled=true")
    left, joined, _ = standbys = start_standbys(network)
    paths = write(left, "node")
    assert post(joined, "promote?join=true")[0] == 200
    leave_alone(left)

    network.desk.run_until(promote("--dry-run"), "has left the followed ensemble alone", "ready")
    network.desk.run(promote(), "promoted: the new ensemble serves")
    assert_served(standbys, paths)


def test_source_that_is_lost_during_an_exchange_can_be_left_by_force(network):
    old = start_ensemble(network, "reconfigEnabled=true")
    left, *joined = standbys = start_standbys(network)
    paths = write(left, "node")
    for host in joined:
        assert post(host, "promote?join=true")[0] == 200
    for host in old:
        host.kill()
    leave_alone(left)

    network.desk.run_until(
        promote("--dry-run"), "has left the followed ensemble alone", "use --force", status=1
    )
    network.desk.run_until(promote("--force"), "the new ensemble serves")
    assert_served(standbys, paths)


def test_old_host_names_may_be_given_to_the_promoted_servers(network):
    desk, source, standbys = network.desk, start_ensemble(network), start_standbys(network)
    write(standbys[0], "node")
    stop_for_good(source, desk.run(promote()))
    for host in (desk, *standbys):
        host.write(
            "/etc/hosts",
            "127.0.0.1 localhost",
            *(f"{new.address} {new} {old}" for new, old in zip(standbys, source, strict=True)),
        )

    desk.run_until("quorate status new1", "3 of 3 voters up")
    output = desk.run(promote(), "promoted already")
    assert "systemctl" not in output, output

    # A server that has just started has not checked the old ensemble yet, and is still none of its members.
    for host in standbys:
        host.stop()
    for host in standbys:
        host.start()
    desk.run_until("quorate status new1", "3 of 3 voters up")
    output = desk.run("quorate status new1") + desk.run(promote(), "promoted already")
    assert "systemctl" not in output, output
    assert "old ensemble still" not in output, output
