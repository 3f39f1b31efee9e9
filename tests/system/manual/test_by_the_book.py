"""The procedures of the manual, with its commands as they are printed."""
import datetime
import json
import os
import re
import subprocess

import kit
from hosts import CONFIG, OWN_ADDRESS, Application, assert_served, root_paths, serve, until, write
from pages import command, settings
from procedures import (BASICS, PASSWORD, SUPER, configure_standbys, printed, promote, server_lines, start_ensemble,
                        start_standalone, start_standbys, stop_for_good)


def test_leave_the_source_and_go_back_without_a_reconfig(network):
    desk, old = network.desk, start_ensemble(network, is_apache=True)
    application = Application(old)
    new = start_standbys(network)
    application.move(new)
    desk.run_until(command("operate/follow", "token --dry-run"), "ready: the standbys would leave")
    stop_for_good(old, desk.run(promote(), "the new ensemble serves"))
    desk.run("quorate status new1", "3 of 3 voters up")

    # Whatever starts an old server again, it stays down.
    old[0].start_apache()
    until("the old server exits", lambda: "myid file is missing" in old[0].read("/var/lib/server.log"))

    for number, host in enumerate(old, 11):
        lines = [*server_lines(new, 100), *server_lines([host], number, ":observer")]
        host.configure(number, *BASICS, "dataDir=/var/lib/back", "reconfigEnabled=true", "peerType=observer", *lines)
        host.start_apache()
    application.move(old)
    paths = application.end()

    def lags():
        return [member["lag"] for member in json.loads(desk.run(command("operate/go-back", "new1:2181,zk1:2181,zk2:2181,zk3:2181") + " --json"))["members"]]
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
    application = Application(old)
    new = start_standbys(network, SUPER)
    output = desk.run(command("operate/follow", "--source-auth-file super"), "has exchanged the members")
    application.wait_for_writes()
    application.move(new)
    stop_for_good(old, output)

    for number, host in enumerate(old, 11):
        lines = [*server_lines(new, 100), *server_lines([host], number)]
        host.configure(number, *BASICS, "dataDir=/var/lib/back", "reconfigEnabled=true", *lines)
        host.start_apache()
    serve(old)
    desk.attempt(command("operate/go-back", "server.13=zk3:2888:3888;2181'"))
    until("ZooKeeper leads", lambda: any(host.mode() == "leader" for host in old))
    application.move(old)
    for host in new:
        host.stop()
    application.end()


def test_replace_zookeeper_on_the_same_machines(network):
    desk, hosts = network.desk, start_ensemble(network, is_apache=True)
    application = Application(hosts)
    hosts[0].run(command("operate/migration", "--check " + CONFIG), "configuration is valid")
    hosts[0].run(command("operate/migration", "save tree.gz --admin localhost:8080"), "tree.gz holds")

    # With its default words, only the admin port of ZooKeeper has the membership.
    desk.run("quorate status zk1", "3 of 3 voters up")
    status = command("operate/migration", "--server zk1:2181,zk2:2181,zk3:2181")
    for host in sorted(hosts, key=lambda host: host.mode() == "leader"):
        desk.run_until(status, "3 of 3 voters up")
        host.run(command("operate/migration", "zkServer.sh stop"))
        host.run(command("operate/migration", "log check --config " + CONFIG), "result: last txn")
        host.start(command("operate/migration", "quorate server " + CONFIG))
        serve([host])
    assert "zookeeper 3" not in desk.run_until(status, "3 of 3 voters up")
    application.end()


def test_follow_a_standalone_zookeeper(network):
    desk, old = network.desk, start_standalone(network, is_apache=True)
    application = Application([old])
    for host in configure_standbys(network, "quorate.follow=zk1:2888"):
        host.start()
    desk.run_until("quorate status new1", "standalone server: it has no quorum port", status=1)
    desk.run(promote(), "standaloneEnabled=false and server.1=", status=1)
    desk.run(promote("--force"), "standaloneEnabled=false and server.1=", status=1)

    old.edit_config(*settings("operate/follow", "server.1=zk1"))
    old.run(command("operate/follow", "/myid"))
    old.run(command("operate/follow", "zkServer.sh restart"))
    application.move(network.new)
    desk.run_until(promote("--dry-run"), "ready: ")
    stop_for_good([old], desk.run(promote()))
    application.end()


def test_promote_by_force_after_the_source_is_lost(network):
    old, new = start_ensemble(network), start_standbys(network)
    application = Application(new)
    for host in old:
        host.kill()
    network.desk.run_until("quorate status new1", "run `quorate promote --force`", "source: connection refused", status=1)
    network.desk.run_until(promote("--force --dry-run"))
    network.desk.run(command("operate/follow", "--force"), "the new ensemble serves")
    application.end()


def test_back_up_and_restore_a_standalone_server(network):
    desk, host = network.desk, start_standalone(network)
    kept = write(host, "kept")
    desk.run(command("operate/backup", "save tree.gz --admin zk1:8080 --auth-file super"), "tree.gz holds")
    later = write(host, "later")
    desk.run(command("operate/restore", "restore tree.gz --admin zk1:8080 --auth-file super"), "its clients reconnect")
    assert_served([host], kept)
    assert not root_paths(host) & set(later)


def test_back_up_the_tree_of_an_earlier_moment(network):
    desk, host = network.desk, start_standalone(network)
    kept = write(host, "kept")
    moment = datetime.datetime.now(datetime.timezone.utc).strftime("%H:%M:%S.%f")
    kit.pause(0.1)
    later = write(host, "later")
    desk.run(command("operate/backup", "--at 03:00 --admin zk1:8080 --auth-file super").replace("03:00", moment), "before.gz holds")
    desk.run("quorate snapshot restore before.gz --admin zk1:8080 --auth-file super")
    assert_served([host], kept)
    assert not root_paths(host) & set(later)


def test_move_from_a_zookeeper_by_its_client_port(network):
    desk, source, target = network.desk, start_standalone(network, is_apache=True), network.new[0]
    kept = write(source, "kept")
    desk.write("identity", "digest app:secret")
    desk.run(command("operate/backup", "keeper1:9181 --auth-file identity").replace("keeper1:9181", "zk1:2181"), "tree.gz holds")

    target.configure(None, *BASICS, "clientPort=2181")
    target.start()
    serve([target])
    desk.run("quorate snapshot restore tree.gz --admin new1:8080 --auth-file super")
    assert_served([target], kept)


def start_store(network):
    """Starts an S3 store with the bucket `backups`. Returns the variables with its address and its keys."""
    variables = {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_ENDPOINT_URL": "http://%s:8333" % OWN_ADDRESS}
    directory = os.path.join(network.dir, "store")
    os.mkdir(directory)
    with open(directory + "/log", "w") as log:
        subprocess.Popen(["weed", "server", "-s3", "-ip=" + OWN_ADDRESS, "-dir=" + directory, "-master.volumeSizeLimitMB=64",
                          "-master.telemetry=false", "-volume.max=20"], stdout=log, stderr=log, cwd=directory, env=os.environ | variables)
    until("the store listens", lambda: kit.listens(OWN_ADDRESS + ":8333"))
    subprocess.run(["weed", "shell", "-master=%s:9333" % OWN_ADDRESS], input="s3.bucket.create -name backups\n", text=True, check=True,
                   capture_output=True, timeout=60)
    return variables


def test_back_up_to_s3(network):
    desk, host = network.desk, start_standalone(network)
    desk.env.update(start_store(network))
    kept = write(host, "kept")
    url = desk.run(command("operate/backup", "save s3://backups/zookeeper --admin zk1:8080 --auth-file super")).split(" holds ")[0]
    desk.run(command("operate/backup", "list s3://backups/zookeeper"), url)
    desk.run("quorate snapshot check " + url, url + ": valid")
    desk.run("quorate snapshot stat " + url, "nodes:")

    later = write(host, "later")
    desk.run(command("operate/backup", "restore s3://backups/zookeeper --admin zk1:8080 --auth-file super"))
    desk.run(command("operate/backup", "--keep 7 s3://backups/zookeeper"))
    assert_served([host], kept)
    assert not root_paths(host) & set(later)


def test_restore_an_ensemble(network):
    desk, hosts = network.desk, start_ensemble(network)
    kept = write(hosts[0], "kept")
    desk.run(command("operate/backup", "save tree.gz --admin zk1:8080 --auth-file super"))
    later = write(hosts[0], "later")

    steps = desk.run(command("operate/restore", "restore tree.gz --admin zk1:8080"), status=2)
    for host in hosts:
        host.stop()
    for host, step in zip(hosts, printed(steps, "quorate snapshot restore"), strict=True):
        assert step.endswith("--data-dir /var/lib/zookeeper  # %d on %s" % (hosts.index(host) + 1, host)), step
        host.run(step)
    for host in hosts:
        host.start()
    desk.run_until(*printed(steps, "quorate shell"), "kept-0")
    assert_served(hosts, kept)
    assert not root_paths(hosts[0]) & set(later)


def test_restore_copies_of_running_directories(network):
    hosts = start_ensemble(network)
    kept = write(hosts[0], "kept")
    assert_served(hosts, kept)
    for host in hosts:
        host.run("cp -a %s/version-2 copy" % host.data_dir)
    assert_served(hosts, write(hosts[0], "later"))
    for host in hosts:
        host.run("cp %s/version-2/quorate-* copy" % host.data_dir)

    for host in hosts:
        host.kill()
    for host in hosts:
        host.run("mv {0}/version-2 old && mv copy {0}/version-2".format(host.data_dir))
        host.start()
    advice = network.desk.run_until("quorate status zk1,zk2,zk3", "and run `quorate recover`", status=1)

    number = re.search(r"stop server (\d)", advice)[1]
    named = hosts[int(number) - 1]
    named.stop()
    named.run(command("operate/restore", "recover " + CONFIG), typed=number + "\n")
    named.start()
    assert_served(hosts, kept)


def test_recover_from_one_disk(network):
    kept, *lost = hosts = start_ensemble(network)
    paths = write(kept, "node")
    for host in lost:
        host.kill()
        host.replace_disk()
    network.desk.run_until(command("operate/recovery", "status zk1:2181"), "no quorum: 1 of 3", "see `quorate recover`", status=1)

    kept.stop()
    kept.run(command("operate/recovery", "--dry-run"), "needs reconfigEnabled=true and standaloneEnabled=false", status=1)
    for host in hosts:
        host.write("/etc/quorate/password", PASSWORD)
        host.edit_config(*settings("operate/recovery", "reconfigEnabled"), without=SUPER.split("=")[0])
    kept.run(command("operate/recovery", "--dry-run"), "server 2 at zk2:2181 does not reply: connection refused")
    steps = kept.run(command("operate/recovery", "recover " + CONFIG), typed="1\n")

    kept.start(*printed(steps, "quorate server"))
    serve([kept])
    for host in lost:
        host.start()
    serve(lost)
    kept.run("quorate shell", typed="addauth digest super:%s\n%s\n" % (PASSWORD, *printed(steps, "reconfig")))
    network.desk.run_until("quorate status zk1", "3 of 3 voters up")
    assert_served(hosts, paths)
    assert kit.srvr(kept.host + ":2181")[1] >> 32 > 1000
