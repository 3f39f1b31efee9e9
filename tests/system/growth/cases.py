"""The table of cases for a standalone server, by input."""

import base64
import json
import shutil
from collections.abc import Callable
from typing import NamedTuple

from system.growth import inputs
from system.growth.actions import Action, admin, console, keeper, route, shell, tool, with_traffic, word
from system.growth.cost import CONSTANT, FILTERED, LINEAR, RECENT, Cost
from system.growth.server_world import ServerWorld, TenantsWorld, creation
from system.growth.world import World
from system.kit.client import NO_NODE
from system.kit.jute import boolean, i32, ustr


class Case(NamedTuple):
    growth: Cost
    action: Action
    # A part of the output, which shows that the action has done its work.
    expected: str = ""
    # Runs before each measurement.
    prepare: Callable[[World], object] = lambda _: None


class Input(NamedTuple):
    fill: Callable[[World], object]
    usual_size: int
    # These run in this order, in one world for each size.
    cases: list[Case]
    world: type[World] = ServerWorld


def without(path: str):
    return lambda world: (
        world.client.call("exists", ustr(path) + boolean(False))[0] == NO_NODE
        or world.quorate(f"deleteall {path}")
    )


def with_node(path: str):
    return lambda world: world.client.create(path)


def without_folder(name: str):
    return lambda world: shutil.rmtree(world.directory / name, ignore_errors=True)


def without_file(name: str):
    return lambda world: (world.directory / name).unlink(missing_ok=True)


def replant(world: ServerWorld) -> None:
    """Creates /copy, which is as large as /tree. At `$bare` it had no children."""
    without("/copy")(world)
    world.values["bare"] = hex(world.server.zxid() + 1)
    inputs.plant(world, "/copy")


def plan_deletion(world: ServerWorld) -> None:
    replant(world)
    console("plan-delete", path="/copy")(world)


def note_value(world: ServerWorld) -> None:
    world.values["mzxid"] = json.loads(console("node", path="/value")(world))["stat"]["mzxid"]
    world.values["base64"] = base64.b64encode(bytes(world.size)).decode()


def add_group(world: ServerWorld) -> None:
    inputs.add_children(world, "/gone", "")


def only_once(prepare: str):
    """Runs a command before each measurement but the first, to undo the last one."""

    def run(world: ServerWorld) -> None:
        if world.values.get(prepare):
            world.quorate(prepare)
        world.values[prepare] = True

    return run


NODE, ANY, NO_LIMIT, ALL_CHILDREN = "node-0000001", i32(-1), i32(10**6), boolean(False) + b"\0"
# The commands of the admin port that report on the server as a whole.
REPORTS = (
    "configuration dirs initial_configuration is_read_only last_snapshot monitor "
    "observer_connection_stat_reset observers ruok server_stats stat_reset voting_view zabstate"
)

NODES = [
    *(Case(CONSTANT, admin(name)) for name in REPORTS.split()),
    *(Case(CONSTANT, word(name)) for name in ["conf", "dirs", "isro", "memb", "mntr", "ruok", "srst"]),
    *(Case(CONSTANT, route(path)) for path in ["/metrics", "/v1/config", "/v1/member"]),
    Case(CONSTANT, tool("status"), "standalone"),
    Case(CONSTANT, console("members"), "standalone"),
    Case(CONSTANT, tool("stat /tree"), "numChildren"),
    Case(CONSTANT, tool("getAcl /tree"), "anyone"),
    Case(CONSTANT, tool("sync /tree")),
    Case(CONSTANT, shell("addWatch /tree")),
    Case(CONSTANT, shell("getEphemerals /tree")),
    Case(CONSTANT, keeper("CheckNotExists", "/tree/missing", ANY)),
    Case(CONSTANT, keeper("CheckStat", "/tree", ANY + b"\xff" * 68)),
    *(Case(LINEAR, action) for action in [admin("hash"), word("hash")]),
    Case(FILTERED, tool("getAllChildrenNumber /tree")),
    # One past value.
    Case(FILTERED, tool("export /conf --at $zxid"), "before"),
    Case(FILTERED, tool("undo /conf --to $zxid --dry-run"), "/conf"),
    Case(FILTERED, console("past-data", path="/conf", zxid="$change", timeMs=0, side="before"), "YmVmb3Jl"),
    Case(FILTERED, console("past-data", path="/conf", zxid="$change", timeMs=0, side="after"), "YWZ0ZXI"),
    # Reading the subtree.
    Case(LINEAR, tool("ls -R /tree"), NODE),
    Case(LINEAR, tool("tree /tree"), NODE),
    Case(LINEAR, tool("du /tree"), "/tree"),
    Case(LINEAR, tool("find /tree --larger 10"), NODE),
    Case(LINEAR, tool("export /tree"), NODE),
    Case(LINEAR, tool("export /tree --at $zxid"), NODE),
    Case(LINEAR, tool("diff file:tree.jsonl /tree")),
    Case(LINEAR, tool("history /tree --recursive --limit $size"), "node-"),
    Case(LINEAR, console("sizes", path="/tree", isConfirmed=True), "nodes"),
    Case(LINEAR, console("search", path="/tree", by="name", text=NODE), NODE),
    Case(LINEAR, console("plan-delete", path="/tree"), "delete"),
    Case(LINEAR, keeper("ListRecursive", "/tree", NO_LIMIT), NODE),
    # Files.
    Case(LINEAR, admin("history_file?name=$snapshot_name&bytes=1000000000"), NODE),
    Case(LINEAR, tool("log check --data-dir disk"), prepare=inputs.copy_disk),
    Case(LINEAR, tool("log dump $log"), NODE),
    Case(LINEAR, tool("log cut $log --after $planted --output cut"), prepare=without_file("cut")),
    Case(LINEAR, tool("log fix $log --output fixed --yes"), prepare=without_file("fixed")),
    Case(LINEAR, tool("snapshot check tree.gz"), "valid"),
    Case(LINEAR, tool("snapshot diff tree.gz $snapshot")),
    Case(LINEAR, tool("snapshot dump $snapshot"), NODE),
    Case(LINEAR, tool("snapshot stat $snapshot --below /tree"), "/tree"),
    Case(LINEAR, tool("snapshot save offline.gz --force --data-dir disk"), "holds", inputs.copy_disk),
    Case(LINEAR, tool("snapshot restore tree.gz --data-dir disk --yes"), "holds", inputs.copy_disk),
    Case(LINEAR, tool("recover disk.cfg --yes"), prepare=inputs.copy_member_disk),
    Case(LINEAR, tool("server disk.cfg", stop_at="to=Standalone"), "to=Standalone", inputs.copy_disk),
    # Backups.
    Case(LINEAR, admin("snapshot"), NODE),
    Case(LINEAR, tool("backup saved.gz --force"), "holds"),
    Case(LINEAR, tool("snapshot save s3://backups/new"), "holds"),
    # Writing. These come last, since they add to the logs.
    Case(LINEAR, tool("cp /tree /copy"), prepare=without("/copy")),
    Case(LINEAR, tool("import tree.jsonl /copy"), prepare=without("/copy")),
    Case(LINEAR, tool("setAcl -R /tree world:anyone:cdrwa")),
    Case(LINEAR, tool("deleteall /copy"), prepare=replant),
    Case(LINEAR, tool("undo /copy --to $bare --yes"), "deleted", replant),
    Case(LINEAR, console("apply"), "deleted", plan_deletion),
    Case(LINEAR, admin("restore", "POST", "upload")),
    Case(LINEAR, tool("restore s3://backups/one --yes"), "holds"),
]

CHILDREN = [
    Case(LINEAR, tool("ls /queue"), "qn-"),
    Case(LINEAR, tool("ls -l /queue"), "qn-"),
    Case(LINEAR, console("children", path="/queue", isReload=True), "qn-"),
    Case(LINEAR, keeper("FilteredList", "/queue", ALL_CHILDREN), "qn-"),
    Case(LINEAR, keeper("ListWithStatAndData", "/queue", ALL_CHILDREN + boolean(True) * 2), "data"),
    Case(
        CONSTANT,
        keeper("CreateIfNotExists", "/queue/x", creation("").removeprefix(ustr(""))),
        prepare=without("/queue/x"),
    ),
    Case(CONSTANT, keeper("TryRemove", "/queue/x", ANY), prepare=with_node("/queue/x")),
    Case(CONSTANT, tool("create /queue/x"), prepare=without("/queue/x")),
    Case(CONSTANT, tool("delete /queue/x"), prepare=with_node("/queue/x")),
    Case(LINEAR, tool("queue count /queue")),
    Case(LINEAR, tool("queue take /queue --timeout 60s"), "data"),
    Case(CONSTANT, tool("queue push /queue work")),
    Case(LINEAR, tool("lock /lock --show"), "data"),
    Case(LINEAR, tool("elect /lock --show"), "data"),
    Case(LINEAR, console("lock", path="/lock"), "lock-"),
    Case(LINEAR, tool("group list /group"), "member-"),
    Case(LINEAR, tool("group watch /group", stop_at="member-"), "member-"),
    Case(CONSTANT, tool("group join /group -- true")),
    *(Case(CONSTANT, tool(f"barrier {verb} /group/gate")) for verb in ["close", "open", "wait"]),
    Case(LINEAR, tool("group delete /gone"), prepare=add_group),
    Case(LINEAR, keeper("RemoveRecursive", "/gone", NO_LIMIT), prepare=add_group),
]

WAITING_MEMBERS = [
    Case(
        LINEAR, tool("barrier enter $team --members $members --timeout 60s"), prepare=inputs.waiting_members
    ),
]

VALUE_BYTES = [
    Case(LINEAR, tool("get /value"), "vvv"),
    Case(LINEAR, tool("config get /value"), "vvv"),
    Case(LINEAR, tool("watch /value", stop_at="v\n"), "vvv"),
    Case(LINEAR, tool("config watch /value", stop_at="v\n"), "vvv"),
    Case(LINEAR, console("node", path="/value"), "dnZ2"),
    Case(LINEAR, tool("set /value --file value")),
    Case(LINEAR, tool("edit /value")),
    Case(LINEAR, console("edit", path="/value", data="$base64", mzxid="$mzxid"), prepare=note_value),
    Case(CONSTANT, tool("config set /value small")),
]

OLDER_LOGS = [
    Case(RECENT, tool("history /conf --limit 1"), "/conf"),
    Case(RECENT, admin("history?path=/conf&limit=1"), "/conf"),
    Case(RECENT, console("history", path="/conf", isRecursive=False, limit=1), "/conf"),
    Case(RECENT, tool("undo /conf --to $time --dry-run"), "/conf"),
    Case(RECENT, console("plan-undo", path="/conf", to="$time"), "/conf"),
    Case(RECENT, console("undo-point", path="/conf", zxid="$change")),
    Case(RECENT, admin("history_files?at=$zxid"), "snapshot."),
    Case(RECENT, admin("history_reach"), "zxid"),
    Case(LINEAR, tool("history /conf"), "/conf"),
]

EXPIRED_LOGS = [
    Case(LINEAR, tool("purge --data-dir disk --yes"), "log.", inputs.copy_disk),
    Case(LINEAR, admin("purge", "POST"), "log.", inputs.add_logs),
]

SESSIONS = [
    Case(LINEAR, tool("sessions"), "$session"),
    Case(LINEAR, tool("sessions --watching /live"), "$session"),
    Case(LINEAR, tool("ls -lo /live"), "127.0.0.1"),
    Case(LINEAR, console("sessions"), "127.0.0.1"),
    Case(LINEAR, console("watchers", path="/live"), "127.0.0.1"),
    *(Case(LINEAR, admin(name), "127.0.0.1") for name in ["connections", "sessions", "stats"]),
    *(Case(LINEAR, admin(name), "/live") for name in ["dump", "watches", "watches_by_path"]),
    Case(LINEAR, admin("watchers?path=/live"), "127.0.0.1"),
    *(Case(LINEAR, word(name), "127.0.0.1") for name in ["cons", "stat"]),
    *(Case(LINEAR, word(name), "/live") for name in ["dump", "wchc", "wchp"]),
    *(Case(FILTERED, action) for action in [word("wchs"), admin("watch_summary"), route("/metrics")]),
    *(Case(FILTERED, action) for action in [word("crst"), admin("connection_stat_reset")]),
    Case(CONSTANT, shell("stat -w /live", "removewatches /live -a")),
    Case(LINEAR, with_traffic(tool("top /live --once --interval 1s")), "/live/"),
    Case(LINEAR, with_traffic(tool("top --by client --once --interval 1s")), "127.0.0.1"),
    Case(LINEAR, with_traffic(admin("traffic?below=/live")), "/live"),
    Case(LINEAR, with_traffic(console("top", below="/live", by="path", sort="requests")), "/live"),
    Case(LINEAR, tool("sessions close $tenth --yes"), prepare=inputs.sessions),
    Case(FILTERED, admin("close_sessions?ids=$session", "POST"), prepare=inputs.sessions),
    Case(LINEAR, admin("shed_connections", "POST", "shed.json"), prepare=inputs.sessions),
]

PAST_CLIENTS = [
    Case(LINEAR, tool("history /jobs --recursive --limit $size"), "127.0.0.1"),
    Case(LINEAR, admin("session_records?ids=all"), "127.0.0.1"),
    Case(LINEAR, tool("undo /jobs --to $empty --dry-run"), "/jobs"),
]

QUOTAS = [
    *(Case(CONSTANT, action) for action in [route("/readyz"), word("srvr"), route("/v1/member")]),
    Case(LINEAR, route("/metrics"), "quota"),
    Case(LINEAR, word("mntr")),
    Case(LINEAR, tool("status"), "standalone"),
    Case(CONSTANT, tool("listquota /limited/1"), "count=1000"),
    Case(CONSTANT, tool("set /limited/1 value")),
    Case(CONSTANT, tool("setquota -n 5 /free")),
    Case(CONSTANT, tool("delquota /free"), prepare=tool("setquota -n 5 /free")),
]

ADD_TENANT = "tenant add extra --writer ip:10.1.0.1 --yes"
REMOVE_TENANT = "tenant remove extra --delete-data --yes"
TENANTS = [
    Case(CONSTANT, route("/readyz")),
    Case(LINEAR, route("/metrics"), "app-1"),
    Case(LINEAR, route("/v1/tenants"), "app-1"),
    Case(LINEAR, tool("tenant list"), "app-1"),
    Case(LINEAR, console("tenants"), "app-1"),
    Case(LINEAR, tool("tenant set app-1 --nodes 5 --yes"), prepare=tool("tenant set app-1 --nodes 6 --yes")),
    Case(LINEAR, tool(REMOVE_TENANT), prepare=tool(ADD_TENANT)),
    Case(LINEAR, tool(ADD_TENANT), prepare=only_once(REMOVE_TENANT)),
]

BACKUPS = [
    Case(LINEAR, tool("snapshot list s3://backups/many"), "quorate-"),
    Case(LINEAR, tool("restore s3://backups/many --dry-run"), "found"),
    Case(LINEAR, tool("snapshot prune s3://backups/many --keep 3 --yes"), "quorate-", inputs.backups),
]

APPLICATIONS = [
    Case(LINEAR, tool("setup new other zk1.test zk2.test zk3.test $apps"), prepare=without_folder("other")),
    Case(LINEAR, tool("setup install prod/zk1.test --root root"), prepare=without_folder("root")),
    Case(LINEAR, tool("setup rebuild other root/etc/quorate"), prepare=without_folder("other")),
    *(
        Case(LINEAR, tool(f"setup {arguments}"), prepare=inputs.applications)
        for arguments in [
            "add-app prod/admin extra",
            "add-member prod/admin zk4.test",
            "backup prod/admin /var/backups/quorate",
            "new-password prod/admin app1",
            "remove-app prod/admin app1",
            "remove-member prod/admin zk3.test",
            "renew prod/admin",
            "rotate-password prod/admin app1",
            "set prod/admin maxClientCnxns=100",
        ]
    ),
]

TABLE = [
    Input(inputs.nodes, 4_000, NODES),
    Input(inputs.children, 2_000, CHILDREN),
    Input(inputs.waiting_members, 200, WAITING_MEMBERS),
    Input(inputs.value_bytes, 50_000, VALUE_BYTES),
    Input(inputs.script_lines, 30, [Case(LINEAR, tool("shell $lines"))]),
    Input(inputs.older_logs, 10, OLDER_LOGS),
    Input(inputs.expired_logs, 5, EXPIRED_LOGS),
    Input(inputs.sessions, 200, SESSIONS),
    Input(inputs.past_clients, 1_000, PAST_CLIENTS),
    Input(inputs.quotas, 1_000, QUOTAS),
    Input(inputs.tenants, 100, TENANTS, TenantsWorld),
    Input(inputs.backups, 50, BACKUPS),
    Input(inputs.applications, 5, APPLICATIONS),
]
