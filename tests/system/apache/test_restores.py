"""Every backup that is saved is restored and imported, and gives all members the same tree."""

import json
import random
import re
import struct
import subprocess
import zlib
from collections import defaultdict

import pytest

from system.apache.clients import Kazoo, repeating
from system.apache.servers import SHORT_TICKS, Z38, Z39, Q, Z, quorate
from system.apache.test_exchange import assert_same, dump
from system.kit.client import NO_AUTH, OK, OPEN_ACL, Client
from system.kit.clock import until
from system.kit.ensemble import Ensemble, kill, serve
from system.kit.jute import OP, acl, boolean, buf, i32, i64, ustr, vec
from system.kit.programs import QUORATE, last_release

SETTINGS = SHORT_TICKS | {"preAllocSize": 512, "maxSessionTimeout": 120_000, "extendedTypesEnabled": "true"}
ADMIN = {"admin.enableServer": "true", "admin.rateLimiterIntervalInMS": 0}
CLOSED = [(0, "ip", "0.0.0.0"), (0, "world", "anyone")]
PARENTS = [f"/app/{number}" for number in range(10)]
CI = pytest.mark.ci


def succeed(*arguments):
    done = quorate(*arguments)
    assert done.returncode == 0, done
    return done


def report(*arguments) -> dict:
    return json.loads(succeed(*arguments, "--json").stdout)


def admin(server) -> list[str]:
    return ["--admin", f"{server.address}:{server.admin_port}"]


@pytest.fixture
def as_super(site) -> list:
    (site.directory / "super").write_text("digest super:test\n")
    return ["--auth-file", site.directory / "super"]


def standalone(ensemble, product, name: str, port: int, properties=None):
    properties = ADMIN | (properties or {})
    return ensemble(product, name=name, size=1, first_port=port, settings=SETTINGS, properties=properties)[1]


def tree(server) -> dict:
    with Kazoo(server.endpoint, auth_data=[("digest", "super:test")]) as client:
        client.sync("/")
        return dump(client, "/app")


def contents(nodes: dict) -> dict:
    """Returns the data and the ACL of the nodes that are not ephemeral."""
    return {
        path: (data, [(entry.perms, *entry.id) for entry in acls])
        for path, (data, stat, acls) in nodes.items()
        if not stat.ephemeralOwner
    }


def restore_members(site, file, products, name: str) -> dict:
    """Returns the tree of a restored ensemble. Its first member runs the last release."""
    servers = Ensemble(site, [Q, *products], name=name, first_port=24200, settings=SETTINGS)
    servers[1].program = last_release()
    for server in servers:
        succeed("snapshot", "restore", file, "--data-dir", server.data_dir, "--epoch", "1000")
    servers.start(highest_leads=True)

    # ZooKeeper would give the id of a lost ACL to one of these. Each txn also has the leader's digest.
    with Client(servers[1]) as client:
        for number in range(5):
            assert client.create(f"/new{number}", acls=[*OPEN_ACL, (1, "ip", f"10.0.0.{number}")]) == OK
    until("no node is ephemeral", lambda: len(nodes := tree(servers[1])) == len(contents(nodes)))

    first, *others = map(tree, servers)
    for other in others:
        assert_same(first, other)
    for server in servers:
        assert re.search(r"digest_mismatches_count\t0\b", server.word("mntr")), server
    kill(servers)
    return contents(first)


class Workload:
    """Random writes of every kind, with a new ACL each time. Records all that each node has had."""

    def __init__(self, server, seed: int):
        self.server, self.random, self.count = server, random.Random(seed), 0
        self.data, self.acls, self.alive = defaultdict(list), defaultdict(list), []
        self.client, self.owner = Client(server, 120_000, 60), Client(server, 120_000, 60)
        self.client.authenticate("super:test")

        # Compressing this data takes long enough for many writes during one snapshot.
        for path in "/app", *PARENTS:
            self.data[path], self.acls[path] = [self.random.randbytes(100_000)], [OPEN_ACL]
            assert self.client.create(path, self.data[path][0]) == OK

    def write(self) -> None:
        self.count += 1
        data, acls = b"%d" % self.count, [(31, "digest", f"user{self.count}:{'A' * 27}=")]
        new = f"{self.random.choice(PARENTS)}/n{self.count}-"
        create = ustr(new) + buf(data) + vec(acls, acl)
        kinds = ["create", "multi", "session", "setData", "setACL", "error"]
        kind = "delete" if len(self.alive) > 100 else self.random.choice(kinds) if self.alive else "create"
        old = self.random.choice(self.alive or [None])

        match kind:
            case "create":
                ttl = ("createTTL", i32(5) + i64(3_600_000))
                modes = [("create", i32(0)), ("create2", i32(2)), ("createContainer", i32(4)), ttl]
                op, mode = self.random.choice(modes)
                new = self._call(op, create + mode).ustr()
            case "multi":
                ops = {"create": create + i32(0), "setData": ustr(old) + buf(data) + i32(-1)}
                body = b"".join(i32(OP[op]) + boolean(False) + i32(-1) + body for op, body in ops.items())
                assert self._call("multi", body + i32(-1) + boolean(True) + i32(-1)).i32() == OP["create"]
                self.data[old].append(data)
            case "session":
                self.owner.close()
                self.owner = Client(self.server, 120_000, 60)
                assert self.owner.create(new, is_ephemeral=True) == OK
            case "setData":
                assert self.client.set(old, data) == OK
                self.data[old].append(data)
            case "setACL":
                assert self.client.set_acl(old, acls) == OK
                self.acls[old].append(acls)
            case "delete":
                self.alive.remove(old)
                assert self.client.delete(old) == OK
            case "error":
                assert self.client.create(old) != OK

        if kind in ("create", "multi"):
            self.data[new], self.acls[new] = [data], [acls]
            self.alive.append(new)

    def forget_the_past(self) -> None:
        """Keeps only the current values, since no later backup may have earlier ones."""
        for values in self.data, self.acls:
            for path in values:
                values[path] = values[path][-1:] if path in ("/app", *PARENTS, *self.alive) else []

    def _call(self, op: str, body: bytes):
        error, reply = self.client.call(op, body)
        assert error == OK, (op, error)
        return reply


@pytest.mark.parametrize(
    ("product", "user", "rounds"),
    [
        *[pytest.param(product, "super", 1, marks=CI) for product in (Q, Z)],
        *[(product, user, 4) for product in (Q, Z, Z39) for user in ("super", "anyone")],
    ],
)
def test_backup_under_writes_is_restored_and_imported(site, ensemble, as_super, seed, product, user, rounds):
    properties = {"snapshot.compression.method": "gz", "admin.rateLimiterIntervalInMS": 2000}
    source = standalone(ensemble, product, "source", 24100, properties)
    target = standalone(ensemble, Q, "target", 24110)
    workload, file = Workload(source, seed), site.directory / "backup"

    # Without a wait, only the client port can supply the ACLs. Without a credential, only a snapshot can.
    flags = [*admin(source), *([*as_super, "--acl-wait", "0s"] if user == "super" else [])]

    def save():
        workload.forget_the_past()
        before, snapshots = set(workload.alive), source.files("snapshot")
        with repeating(workload.write, 0.003):
            done = quorate("snapshot", "save", file, "--force", "--json", *flags)
        if done.returncode:
            assert "rate limited" in done.stderr or "rateLimiter" in done.stderr, done
            return None

        # ZooKeeper keeps the file that it has sent. A round counts only if that lacks an ACL.
        sent = [path for path in source.files("snapshot") if path not in snapshots]
        is_hard = product is Q or (sent and report("snapshot", "check", sent[0])["lostAcls"])
        return is_hard and (before, json.loads(done.stdout)["lostAcls"])

    for number in range(rounds):
        for _ in range(100):
            workload.write()
        before, lost = until("a backup", save)
        assert report("snapshot", "check", file)["lostAcls"] == lost
        assert not lost if product is Q else set(lost).isdisjoint(workload.alive)

        succeed("import", file, "/app", "--delete", "--force", "--server", target.endpoint, *as_super)
        imported = contents(tree(target))
        assert before & set(workload.alive) <= imported.keys()
        for path, (data, acls) in imported.items():
            assert data in workload.data[path], path
            assert acls in ([CLOSED] if path in lost else workload.acls[path]), path

        succeed("deleteall", "/app", "--server", target.endpoint, *as_super)
        succeed("snapshot", "restore", file, *admin(target), *as_super)
        serve([target])
        assert contents(tree(target)) == imported
        succeed("deleteall", "/app", "--server", target.endpoint, *as_super)

        if rounds > 1:
            products = [Q, Z] if number % 2 else [Z38, Q]
            assert restore_members(site, file, products, f"round{number}-") == imported


@pytest.fixture
def fuzzy(site):
    """A snapshot without a last zxid, which lacks the ACL of two nodes and the session of a third."""

    def node(path: str, acl_id: int = -1, owner: int = 0) -> bytes:
        return ustr(path) + buf(b"x") + i64(acl_id) + bytes(44) + i64(owner) + i64(0)

    body = b"ZKSN" + struct.pack(">iqii", 2, -1, 0, 0)
    body += b"".join(map(node, ["", "/zookeeper", "/zookeeper/quota", "/zookeeper/config", "/app"]))
    body += node("/app/lost", 2) + node("/app/lost/too", 3) + node("/app/orphan", owner=77) + ustr("/")
    file = site.directory / "snapshot.0"
    file.write_bytes(body + i64(zlib.adler32(body)) + ustr("/"))
    return file


LOST = ["/app/lost", "/app/lost/too"]
NAMED = "setAcl: " + ", ".join(LOST)
RESTORED = {"/app": (b"x", OPEN_ACL)} | dict.fromkeys(LOST, (b"x", CLOSED))


@CI
def test_members_agree_on_a_backup_that_lacks_acls_and_sessions(site, fuzzy):
    assert restore_members(site, fuzzy, [Q, Z], "member") == RESTORED


@pytest.mark.parametrize("products", [[Z, Q], [Z39, Z38]], ids="+".join)
def test_other_mixes_agree_on_that_backup(site, fuzzy, products):
    assert restore_members(site, fuzzy, products, "member") == RESTORED


@pytest.mark.parametrize("product", [pytest.param(Q, marks=CI), Z])
def test_running_server_takes_a_backup_that_lacks_acls(site, ensemble, as_super, fuzzy, product):
    server = standalone(ensemble, product, "server", 24100)
    assert NAMED in succeed("snapshot", "check", fuzzy).stderr

    export = site.directory / "export"
    succeed("cp", f"file:{fuzzy}#/app", f"file:{export}")
    for file in export, fuzzy:
        done = succeed("import", file, "/app", "--server", server.endpoint)
        assert contents(tree(server)) == RESTORED
        succeed("deleteall", "/app", "--server", server.endpoint, *as_super)
    assert NAMED in done.stderr
    assert "this file lacks ACLs" in done.stderr

    # An existing node keeps its ACL.
    for path in "/app", "/app/lost":
        succeed("create", path, "--server", server.endpoint)
    for file in export, fuzzy:
        succeed("import", file, "/app", "--server", server.endpoint, *as_super)
        assert contents(tree(server)) == RESTORED | {"/app/lost": (b"x", OPEN_ACL)}

    assert NAMED in succeed("snapshot", "restore", fuzzy, *admin(server), *as_super).stderr
    serve([server])
    assert contents(tree(server)) == RESTORED


@pytest.mark.parametrize("kind", ["quorate", "last release", "zookeeper"])
def test_restore_of_a_running_server_ends_the_sessions(site, ensemble, as_super, kind):
    server, backup = (
        standalone(ensemble, Z if kind == "zookeeper" else Q, "server", 24100),
        site.directory / "b",
    )
    if kind == "last release":
        server.program = last_release()
        server.restart()
        serve([server])
    holder = Client(server)
    assert (holder.create("/kept"), holder.create("/lock", is_ephemeral=True)) == (OK, OK)

    succeed("snapshot", "save", backup, *admin(server), *as_super)
    succeed("snapshot", "restore", backup, *admin(server), *as_super)
    serve([server])
    with Client(server) as client:
        assert sorted(client.children("/")) == ["kept", "zookeeper"]
    holder.disconnect()
    resumed = Client(server, resume=holder)
    resumed.disconnect()
    assert resumed.timeout_ms == 0


@CI
def test_restore_over_http_closes_lost_acls(ensemble, fuzzy):
    server = standalone(ensemble, Q, "server", 24100)
    content = fuzzy.read_bytes() + i64(9) + i32(2) + i64(0)
    content += i64(zlib.adler32(content)) + ustr("/")
    assert server.http("/commands/restore", "POST", body=content)[0] == 200

    server.program = last_release()
    server.restart()
    serve([server])
    assert contents(tree(server)) == RESTORED


@CI
def test_lost_acls_are_named_until_they_are_set(site, fuzzy):
    servers = Ensemble(site, size=1, first_port=24100, settings=SETTINGS)
    server, backup = servers[1], site.directory / "backup.gz"
    (server.data_dir / "version-2").mkdir()
    fuzzy.rename(server.data_dir / "version-2" / fuzzy.name)
    server.write_config()
    assert NAMED in succeed("log", "check", "--config", server.config).stdout

    def status() -> str:
        return succeed("status", "--server", server.endpoint).stdout

    servers.start()
    until("the log and the status name them", lambda: NAMED in server.output() and NAMED in status())
    assert NAMED in succeed("snapshot", "save", backup, *admin(server)).stderr

    server.stop()
    succeed("snapshot", "restore", backup, "--config", server.config)
    assert report("log", "check", "--config", server.config)["lostAcls"] == LOST
    servers.start()
    until("the status names them", lambda: NAMED in status())
    with Client(server) as client:
        assert client.set_acl(LOST[0], OPEN_ACL) == NO_AUTH
        client.authenticate("super:test")
        assert [client.set_acl(path, OPEN_ACL) for path in LOST] == [OK, OK]
    until("the warning ends", lambda: "lost ACL" not in status())


@CI
@pytest.mark.parametrize(
    ("old_flags", "new_flags"), [(["--end-sessions"], []), ([], ["--keep-sessions"])], ids=["end", "keep"]
)
def test_last_release_restores_the_same_tree(site, fuzzy, old_flags, new_flags):
    source, backup = site.directory / "source", site.directory / "backup.gz"
    (source / "version-2").mkdir(parents=True)
    fuzzy.rename(source / "version-2" / fuzzy.name)
    succeed("snapshot", "save", backup, "--data-dir", source, "--data-log-dir", source)

    snapshots, lineages = [], set()
    for name, program, flags in ("old", last_release(), old_flags), ("new", QUORATE, new_flags):
        (directory := site.directory / name).mkdir()
        command = [program, "snapshot", "restore", backup, "--data-dir", directory, *flags]
        output = subprocess.run(command, check=True, capture_output=True, text=True).stdout
        lineages.add(re.search("lineage: .*", output)[0])
        snapshots += directory.glob("version-2/snapshot.*")
    assert snapshots[0].name == snapshots[1].name
    assert len(lineages) == 1, lineages
    succeed("snapshot", "diff", *snapshots)


@CI
def test_commands_report_their_results_as_json(site, ensemble):
    server, folder = standalone(ensemble, Q, "server", 24100), f"{site.directory}/backups/"
    with Client(server) as client:
        assert client.create("/app") == OK

    save = ["snapshot", "save", folder, *admin(server)]
    assert report(*save, "--dry-run")["dryRun"]
    first, second, third = (report(*save, "--keep", "2") for _ in range(3))
    assert (third["nodes"], third["deleted"]) == (5, [first["file"]])
    for flags in ["--dry-run"], []:
        pruned = report("snapshot", "prune", folder, "--keep", "1", *flags)
        assert pruned == {"deleted": [second["file"]], "dryRun": bool(flags)}

    server.stop()
    log = server.files("log")[0]
    assert report("log", "cut", log, "--after", "1")["removedTxns"] == 2
    assert report("log", "fix", log)["txns"] == 3
