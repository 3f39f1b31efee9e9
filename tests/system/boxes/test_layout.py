"""A new server stops beside what it would ignore, and only then."""

import re

import pytest

from system.boxes.box import CONTAINERD, DOCKER, HIDDEN, OWN_DISK
from system.kit.writer import assert_served, write

pytestmark = pytest.mark.ci

DATA = {"version-2/snapshot.5": "", "version-2/log.1": ""}
MEMBERS = "server.1=a:2888:3888\nserver.2=b:2888:3888\n"
CHECK = ("quorate", "server", "--container", "--check")


def advised(text: str) -> dict:
    return dict(re.findall(r"(ZOO_DATA\w+)=(\S*\w)", text))


def fill(server) -> list[str]:
    paths = write(server.serve(), "kept")
    server.stop()
    return paths


def test_data_elsewhere_stops_the_start_until_both_directories_are_named(box, volume):
    paths = fill(box(mounts={"/data": volume("data"), "/datalog": volume("log")}))
    mounts = {"/zookeeper/data": volume("data"), "/zookeeper/txns": volume("log")}
    assert "LOG_DIR=/zookeeper/txns" in box({"ZOO_DATA_DIR": "/zookeeper/data"}, mounts).refusal()
    assert_served([box(advised(box(mounts=mounts).refusal()), mounts).serve()], paths)


@pytest.mark.parametrize(
    ("target", "files", "text"),
    [
        ("/opt/zookeeper-3.4.13/data", {}, "ZOO_DATA_DIR=/opt/zookeeper-3.4.13/data"),
        ("/var/zookeeper", {}, "ZOO_DATA_DIR=/var/zookeeper"),
        ("/var/lib/zookeeper", {}, "an anonymous volume hides /var/lib/zookeeper/data"),
        ("/var/lib/zookeeper", DATA, "ZOO_DATA_DIR=/var/lib/zookeeper "),
        ("/data", {"zookeeper/data/version-2/snapshot.5": ""}, "ZOO_DATA_DIR=/data/zookeeper/data"),
        ("/zookeeper/conf", {"zoo.cfg": MEMBERS}, "/zookeeper/conf/zoo.cfg are not read"),
    ],
)
def test_ignored_volume_stops_a_new_server(box, volume, target, files, text):
    assert text in box(mounts={target: volume("zk", files)}).refusal()


def test_named_directory_does_not_excuse_hidden_or_split_data(box, volume):
    split = volume("split", {"data/version-2/snapshot.5": "", "txns/version-2/log.1": ""})
    for target, source, text in [
        ("/var/lib/zookeeper", volume("zk", {"data/version-2/log.1": ""}), "anonymous volume hides"),
        ("/zookeeper", split, "ZOO_DATA_LOG_DIR=/zookeeper/txns"),
        ("/data", volume("above", DATA), "ZOO_DATA_DIR=/data "),
    ]:
        assert text in box({"ZOO_DATA_DIR": f"{target}/data"}, {target: source}).refusal()


def test_data_that_was_moved_aside_only_gets_a_warning(box, volume):
    server = box(mounts={"/data": volume("zk")})
    fill(server)
    (volume("zk") / "old").mkdir()
    (volume("zk") / "version-2").rename(volume("zk") / "old/version-2")
    assert "the data in /data/old is not used" in server.run(*CHECK)


def test_snapshots_without_a_log_get_a_warning(box, volume):
    files = {"version-2/snapshot.0": ""}
    assert "no log was found" in box(mounts={"/data": volume("zk", files)}, user="0").run(*CHECK)


def test_named_configuration_stops_only_for_a_hidden_volume(box, volume):
    server = box({"SERVER_COUNT": 3}, {"/var/lib/zookeeper": volume("zk"), "/old": volume("old", DATA)})
    check = ("quorate", "server", "--check")
    assert "anonymous volume hides" in server.run(*check, "dataDir=/var/lib/zookeeper/data", status=2)
    server.run(*check, "dataDir=/var/lib/zookeeper")


def test_ignored_members_stop_a_new_server(box, volume):
    conf = {"/conf": volume("conf", {"zoo.cfg": "dataDir=/data\nclientPort=2181\n"})}
    assert "ensemble in SERVER_COUNT" in box({"SERVER_COUNT": 3}).run(*CHECK, status=2)
    assert "ensemble in ZK_PEERS" in box({"ZK_PEERS": "a:2888:3888,b:2888:3888"}).refusal()
    assert "list the members in /conf/zoo.cfg" in box({"ZOO_SERVERS": MEMBERS}, conf).refusal()


def test_server_with_data_warns_where_a_new_one_stops(box, volume):
    template = "/etc/confluent/docker/zookeeper.properties.template"
    own = {"/data": volume("zk")}
    others = {template: volume("conf", {"file": MEMBERS}) / "file", "/old": volume("old", DATA)}
    server = box({"SERVER_COUNT": 3}, own | others)
    refusal = server.refusal()

    paths = fill(box(mounts=own))
    assert_served([server.serve()], paths)
    for name in (template, "/old", "SERVER_COUNT"):
        assert name in refusal
        assert re.search(f"WARN.*{name}", server.log())


@pytest.mark.parametrize("target", ["/data", "/bitnami/zookeeper"])
@pytest.mark.parametrize("runtime", [OWN_DISK, HIDDEN], ids=["own-disk", "hidden"])
def test_writes_outlive_the_container(box, volume, runtime, target):
    variables, mounts = {}, {target: volume("zk")}
    if runtime == HIDDEN:
        assert "set ZOO_DATA_DIR" in box({}, mounts, runtime=runtime).refusal()
        variables = {"ZOO_DATA_DIR": target}
    paths = fill(box(variables, mounts, runtime=runtime))
    assert_served([box(variables, mounts, runtime=runtime).serve()], paths)


def test_usual_surroundings_raise_no_alarm(box, volume):
    own = {"/data": volume("zk", {"stale-1/version-2/log.1": ""})}
    (own["/data"] / "lost+found").mkdir(mode=0o700)
    copy = volume("copy", DATA | {"zoo.cfg": MEMBERS})
    links = {"ZOOKEEPER_PORT": "tcp://[fd00:2000:3000::1]:2181", "ZK_HOSTS": "a:2181,b:2181"}
    token = {"/var/run/secrets/kubernetes.io/serviceaccount:ro": volume("token", {"token": ""})}
    shared = {"/shared": volume("shared", {"zk2/version-2/snapshot.5": ""})}
    for variables, mounts, runtime in [
        ({}, {}, DOCKER),
        ({"SERVER_COUNT": 1}, {"/backup": copy, "/var/log/zookeeper": volume("logs")}, DOCKER),
        ({}, own | {"/mnt:ro": volume("archive", DATA)}, DOCKER),
        ({"ZOO_SERVERS": "a:2888:3888"}, {"/bitnami": volume("bitnami")}, DOCKER),
        ({"ZOO_SERVERS": MEMBERS, "SERVER_COUNT": 2, "ZOO_DATA_DIR": "/data"}, own, HIDDEN),
        ({"ZOO_DATA_DIR": "/shared/zk1"}, shared, DOCKER),
        (links, own | token, CONTAINERD),
    ]:
        output = box(variables, mounts, runtime=runtime).run(*CHECK)
        assert "lost with the container" not in output
