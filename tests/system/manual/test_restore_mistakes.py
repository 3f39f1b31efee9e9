"""Steps of a recovery or restore that are left out, done twice, or done on one server or the wrong one."""

import json

import pytest

from system.kit.writer import Writer, assert_served, root_paths, write
from system.manual.hosts import CONFIG, serve
from system.manual.procedures import (
    promote,
    save,
    start_ensemble,
    start_standalone,
    start_standbys,
    start_tls_ensemble,
)

pytestmark = pytest.mark.ci

DYNAMIC = ("reconfigEnabled=true", "standaloneEnabled=false")
RECOVER = "quorate recover " + CONFIG


def test_recover_beside_a_serving_majority_is_refused(network):
    stopped, *serving = hosts = start_ensemble(network, *DYNAMIC)
    stopped.stop()
    writer = Writer(network.site, serving)
    for flag in " --dry-run", "":
        stopped.run(RECOVER + flag, "has a leader", "Start this member", status=1, typed="1\n")
    stopped.start()
    assert_served(hosts, writer.end())


def test_recover_does_not_take_a_demand_for_tls_for_silence(network):
    flags, stopped = start_tls_ensemble(network, *DYNAMIC), network.old[0]
    network.desk.run_until("quorate shell --server zk1:2281" + flags + " set -s / written", "dataVersion")
    stopped.stop()
    network.desk.run_until("quorate shell --server zk2:2281" + flags + " set -s / later", "dataVersion")
    stopped.run(RECOVER, "server 2 at zk2:2281 runs", "Add --tls-ca", status=1, typed="1\n")
    stopped.run(RECOVER + flags, "has a leader", status=1, typed="1\n")


def test_restore_beside_a_running_standalone_zookeeper_is_refused(network):
    host = start_standalone(network, is_apache=True)
    write(host, "node")
    host.run(
        "cp -a /var/lib/zookeeper /var/lib/copy && quorate snapshot save tree.gz --data-dir /var/lib/copy"
    )
    host.run(
        "quorate snapshot restore tree.gz --config " + CONFIG,
        "Apache ZooKeeper runs at localhost:2181",
        status=1,
    )


def test_status_fails_for_a_member_that_was_recovered_behind_a_broken_network(network):
    cut_off, *others = start_ensemble(network, *DYNAMIC)
    write(cut_off, "node")
    cut_off.stop()

    # The two sides reach the desk, but not each other.
    for host in others:
        cut_off.run("ip route add unreachable " + host.address)
    cut_off.run(RECOVER, "server 2 at zk2:2181 does not reply", typed="1\n")
    cut_off.start()
    serve([cut_off, *others])
    for name in "zk1", "zk2":
        table = network.desk.run(
            "quorate status " + name, "two leaders", "two lineages", "next step: stop the servers", status=1
        )
        assert [line.split()[5] for line in table.splitlines()[1:4]].count("1002") == 1, table


def test_recover_names_the_later_disk_and_repeats_its_steps(network):
    older, later, lost = start_ensemble(network, *DYNAMIC)
    paths = write(older, "early")
    older.stop()
    paths += write(later, "late")
    lost.kill()
    network.desk.run_until("quorate status zk2", "no quorum", status=1)

    # Two complete disks are a quorum. With a damaged one they are not.
    older.run_until(RECOVER + " --dry-run", "these disks are a quorum", status=1)
    older.run("rm /var/lib/zookeeper/version-2/log.*")
    older.run(RECOVER, "stop server 2, and run this command on its machine", status=1, typed="2\n")
    later.run(RECOVER, status=21)
    later.stop()
    later.run(RECOVER, "expected you to type 2", status=1)

    steps = later.run(RECOVER, typed="2\n")
    later.run(RECOVER, "recovered already", steps[steps.index("\n1. ") :], status=1)
    later.start()
    serve([later])
    older.run(RECOVER, "server 2 has a leader", status=1, typed="1\n")
    older.start()
    assert_served([later, older], paths)


def test_commands_for_members_send_a_standby_to_the_promotion(network):
    desk, source = network.desk, start_ensemble(network)
    first, *_ = standbys = start_standbys(network, "standaloneEnabled=false")
    paths = write(first, "node")
    desk.run("quorate snapshot save tree.gz --admin new1:8080 --auth-file token")
    desk.run(
        "quorate snapshot restore tree.gz --admin new1:8080 --auth-file token", "restore that one", status=1
    )

    first.stop()
    first.run(
        f"quorate snapshot restore {desk.directory}/tree.gz --data-dir /var/lib/quorate",
        "restore that one",
        status=1,
    )
    first.run(RECOVER, "the followed ensemble serves", status=1, typed="100\n")
    for host in source:
        host.kill()
    first.run_until(RECOVER + " --dry-run", "start them, and run `quorate promote --force`", status=1)

    first.start()
    desk.run_until(promote("--force --dry-run"), "would be promoted")
    assert json.loads(desk.run(promote("--force") + " --json 2>/dev/null"))["promoted"]
    assert_served(standbys, paths)


def prepare_restore(network):
    network.desk.run(save())
    return f"quorate snapshot restore {network.desk.directory}/tree.gz"


def test_restore_of_one_member_beside_the_others_is_refused(network):
    first, second, third = hosts = start_ensemble(network, "admin.rateLimiterIntervalInMS=0")
    kept, restore = (
        write(first, "kept"),
        prepare_restore(network) + " --epoch 1000 --data-dir /var/lib/zookeeper",
    )
    first.stop()
    writer = Writer(network.site, [second, third])
    for flag in " --dry-run", "":
        first.run(restore + flag, "Stop every member first", status=1)
    later = writer.end()
    network.desk.run("quorate snapshot save other.gz --admin zk2:8080 --auth-file super")

    second.stop()
    third.stop()
    first.run(restore + " --dry-run", "in epoch 1000")
    assert first.run(restore, "lineage: ").count("does not reply") == 2
    first.run(restore)

    # The first member runs too early, and the second one gets another backup.
    first.start()
    network.desk.run_until("quorate status zk1", "1 of 3 voters running", status=1)
    second.run(restore.replace("tree.gz", "other.gz"), "has other data in epoch 1000", status=1)
    second.run(restore)
    second.start()
    serve([first, second])
    third.run(restore, "just start this server", status=1)
    third.start()
    assert_served(hosts, kept)
    assert not root_paths(third) & set(later)
    logs = third.path("/var/lib/zookeeper/version-2").glob("*log.*")
    assert any(later[0].encode() in log.read_bytes() for log in logs)


def test_restore_takes_effect_or_fails(network):
    desk, host = network.desk, start_standalone(network)
    host.stop()
    host.edit_config("dataDir=/var/lib/zk/data", "dataLogDir=/var/lib/zk/log")
    host.start()
    kept, restore, later = write(host, "kept"), prepare_restore(network), write(host, "later")

    desk.write("wrong", "digest super:wrong")
    desk.run(
        restore + " --admin zk1:8080 --auth-file wrong --dry-run",
        "does not accept this password of super",
        status=1,
    )
    desk.run(restore + " --admin zk1:8080 --auth-file super --dry-run", "ready: ")
    host.run(
        "QUORATE_SERVER=localhost:2181 " + restore + f" --auth-file {desk.directory}/super",
        "pass --yes",
        status=1,
    )
    assert_served([host], later)

    host.stop()
    host.run(restore + " --data-dir /var/lib/zk/data/version-2", "name the one above it", status=1)
    host.run(restore + " --data-dir /var/lib/zk", "but /var/lib/zk/data has", status=1)
    host.run(restore + " --data-dir /var/lib/zk/log", "is a dataLogDir", status=1)
    host.run(restore + " --data-dir /var/lib/zk/data", "kept: /var/lib/zk/log/version-2/replaced-1.log.")
    host.start()
    assert_served([host], kept)
    assert not root_paths(host) & set(later)


def test_advice_about_a_damaged_log_fits_the_server(network):
    member, standby = start_ensemble(network)[0], start_standbys(network)[0]
    paths = write(standby, "node")
    for host, advice in (member, "from the other members"), (standby, "from the followed ensemble"):
        assert_served([host], paths)
        host.stop()
        log = host.run(f"grep -l node-2 {host.data_dir}/version-2/log.*").strip()
        host.run("sed -i s/node-2/mode-2/ " + log)
        for check in log, "--data-dir " + host.data_dir:
            assert "log cut" not in host.run("quorate log check " + check, advice, status=22)

        before = host.run(f"cksum {host.data_dir}/version-2/*")
        host.run("quorate log cut --at-damage --in-place --dry-run " + log, advice, "ready: ")
        host.run("quorate log fix --dry-run " + log, advice, "would fix")
        host.run(f"cksum {host.data_dir}/version-2/*", before)

        # Even against the advice, no write is lost.
        host.run("quorate log cut --at-damage --in-place " + log, "until")
        host.start()
        assert_served([host], paths)
