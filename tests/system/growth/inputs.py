"""The inputs. Each function fills a world with `world.size` of the things in its name."""

import json
import os
import re
import resource
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

from system.growth.server_world import ADMINISTRATOR, ServerWorld, creation
from system.kit.client import OK, Client
from system.kit.jute import boolean, buf, i32, ustr

# The txns of each log of `add_logs`, and the children of each parent of `plant`.
LOG_TXNS, FAN_OUT = 500, 50


def plant(world: ServerWorld, top: str) -> None:
    """Creates a subtree of two levels, with values of 100 bytes that differ."""
    world.create([top, *(f"{top}/{group}" for group in range(world.size // FAN_OUT + 1))])
    paths = (f"{top}/{number // FAN_OUT}/node-{number:07}" for number in range(world.size))
    world.write("create", (creation(path, os.urandom(50).hex().encode()) for path in paths))


def add_children(
    world: ServerWorld, parent: str, prefix: str, data: bytes = b"data", is_ephemeral: bool = True
) -> None:
    world.create([parent])
    world.create((f"{parent}/{prefix}{number:010}" for number in range(world.size)), data, is_ephemeral)


def take_snapshot(world: ServerWorld) -> None:
    status, _ = world.server.http("/commands/snapshot?streaming=false", headers=ADMINISTRATOR, seconds=120)
    assert status == 200


def change_conf(world: ServerWorld) -> None:
    """Sets /conf to `before` and then to `after`, with `$zxid` and `$time` between them."""
    world.create(["/conf"])
    assert world.client.set("/conf", b"before") == OK
    world.values["zxid"] = hex(world.client.zxid)
    # The time has whole seconds.
    time.sleep(1.1)
    world.values["time"] = f"{datetime.now(UTC):%FT%TZ}"
    time.sleep(0.1)
    assert world.client.set("/conf", b"after") == OK
    world.values["change"] = hex(world.client.zxid)


def copy_disk(world: ServerWorld) -> None:
    """Copies the server's files to `disk`, as those of a stopped server, whose configuration is disk.cfg."""
    disk = world.directory / "disk"
    shutil.rmtree(disk, ignore_errors=True)
    shutil.copytree(world.server.data_dir / "version-2", disk / "version-2")
    lines = (
        f"dataDir={disk}",
        "clientPort=$spare_port",
        "clientPortAddress=127.0.0.1",
        "admin.enableServer=false",
    )
    (world.directory / "disk.cfg").write_text(world.fill("\n".join(lines)))


def copy_member_disk(world: ServerWorld) -> None:
    """Like `copy_disk`, for the first of three members, none of which runs."""
    copy_disk(world)
    (world.directory / "disk/myid").write_text("1")
    lines = [f"server.{myid}=127.0.0.1:{2880 + myid}:{3880 + myid}" for myid in (1, 2, 3)]
    with open(world.directory / "disk.cfg", "a") as config:
        print(
            "",
            *lines,
            "initLimit=10",
            "syncLimit=5",
            "reconfigEnabled=true",
            "standaloneEnabled=false",
            sep="\n",
            file=config,
        )


def nodes(world: ServerWorld) -> None:
    """The subtree /tree, which is also in a log, a snapshot, an export and the bucket."""
    world.create(["/first"])
    world.values["empty"] = hex(world.client.zxid)
    plant(world, "/tree")
    world.values |= {"planted": hex(world.client.zxid - 1), "log": "planted.log"}
    shutil.copy(world.server.files("log")[0], world.directory / "planted.log")
    world.quorate("export /tree tree.jsonl")
    world.quorate("snapshot save s3://backups/one")
    world.quorate("snapshot save tree.gz")
    take_snapshot(world)
    snapshot = world.server.files("snapshot")[-1]
    shutil.copy(snapshot, world.directory / "upload")
    world.values |= {"snapshot": snapshot, "snapshot_name": snapshot.name}
    change_conf(world)


def children(world: ServerWorld) -> None:
    """The children of a queue, a lock and a group."""
    for parent, prefix in ("/queue", "qn-"), ("/lock", "lock-"), ("/group", "member-"):
        add_children(world, parent, prefix, is_ephemeral=parent != "/queue")


def waiting_members(world: ServerWorld) -> None:
    """The members of a new barrier, which wait for one more."""
    team, members = f"/team-{world.client.zxid}", world.size + 1
    add_children(world, team, "member-", json.dumps({"members": members}).encode())
    world.values |= {"team": team, "members": members}


def value_bytes(world: ServerWorld) -> None:
    (world.directory / "value").write_text(value := "v" * world.size)
    world.create(["/value"], value.encode())


def script_lines(world: ServerWorld) -> None:
    world.create(["/value"], b"data")
    world.values["lines"] = "-e 'get /value' " * world.size


def add_logs(world: ServerWorld) -> None:
    """Writes logs of equal size, each with a snapshot."""
    world.client.create("/busy")
    for _ in range(world.size):
        world.write("setData", [ustr("/busy") + buf(bytes(1000)) + i32(-1)] * LOG_TXNS)
        take_snapshot(world)
    assert len(world.server.files("log")) >= world.size


def older_logs(world: ServerWorld) -> None:
    """Logs before a recent change of /conf."""
    add_logs(world)
    change_conf(world)


def expired_logs(world: ServerWorld) -> None:
    """Logs that a purge may delete."""
    status, reply = world.server.http("/v1/config", "POST", 10, ADMINISTRATOR, '{"quorate.historyTime": 0}')
    assert status == 200, reply
    add_logs(world)


def sessions(world: ServerWorld) -> None:
    """Connected sessions. Each has an ephemeral node, and watches it and /live."""
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    for session in world.sessions:
        session.close()
    with Client(world.server) as client:
        client.create("/live")
    world.sessions = [world.connect() for _ in range(world.size)]
    for session in world.sessions:
        assert session.create(f"/live/{session.session}", is_ephemeral=True) == OK
        for path in "/live", f"/live/{session.session}":
            assert session.call("exists", ustr(path) + boolean(True))[0] == OK
    (world.directory / "shed.json").write_text('{"percentage": 10}')
    ids = [hex(session.session) for session in world.sessions]
    world.values |= {"session": ids[0], "tenth": " ".join(ids[::10])}


def past_clients(world: ServerWorld) -> None:
    """Sessions that have each created a node, and ended."""
    world.create(["/jobs"])
    world.values["empty"] = hex(world.client.zxid)
    for number in range(world.size):
        with Client(world.server) as client:
            assert client.create(f"/jobs/{number}") == OK


def quotas(world: ServerWorld) -> None:
    paths = [f"/limited/{number}" for number in range(world.size)]
    world.create(["/free", "/limited", *paths])
    world.create(f"/zookeeper/quota{path}" for path in ["/limited", *paths])
    world.create((f"/zookeeper/quota{path}/zookeeper_limits" for path in paths), b"count=1000,bytes=-1")
    world.create((f"/zookeeper/quota{path}/zookeeper_stats" for path in paths), b"count=0,bytes=0")


def tenants(world: ServerWorld) -> None:
    def add(number: int) -> None:
        spec = {"path": f"/app-{number}", "writers": [f"ip:10.0.{number // 256}.{number % 256}"]}
        body = json.dumps({"spec": spec})
        status, reply = world.server.http(f"/v1/tenants/app-{number}", "PUT", 120, ADMINISTRATOR, body)
        assert status == 200, reply

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add, range(world.size)))


def backups(world: ServerWorld) -> None:
    """Hourly backups in one folder of the bucket."""
    world.store.objects.clear()
    world.quorate("snapshot save s3://backups/many --ensemble prod")
    ((key, data),) = world.store.objects.items()
    for hours in range(1, world.size):
        older = re.sub(r"\d{8}T\d{6}Z", f"{datetime.now(UTC) - timedelta(hours=hours):%Y%m%dT%H%M%SZ}", key)
        world.store.objects[older] = data
    assert len(world.store.objects) == world.size, key


def applications(world: ServerWorld) -> None:
    """The folder `prod` of `quorate setup`, with that many applications."""
    world.values["apps"] = " ".join(f"--app app{number}" for number in range(world.size))
    shutil.rmtree(world.directory / "prod", ignore_errors=True)
    world.quorate("setup new prod zk1.test zk2.test zk3.test $apps")
