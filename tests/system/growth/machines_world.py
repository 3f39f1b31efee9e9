"""A secured ensemble on three machines that `quorate deploy` reaches by ssh, and the cases for it."""

import itertools
import json
import shlex
import subprocess

from system.growth.actions import Action, tool
from system.growth.cases import Case, Input
from system.growth.cost import LINEAR, find_processes
from system.growth.world import World
from system.kit.network import SUBNET, ip
from system.kit.site import Site
from system.manual.hosts import Network
from system.manual.machines import Machines

# Those of ssh, of clients and of the admin server.
PORTS = 22, 2281, 8080


class MachinesWorld(World):
    """The tools run on the desk. All processes of the machines count as the server."""

    def __init__(self, site: Site, size: int):
        # The hosts have the same names in both worlds.
        super().__init__(site.enter_context(Site(site.logs / f"size{size}")), size)
        self.machines = Machines(Network(self.site), options="--app shop").started()
        self.directory, self.numbers = self.machines.desk.directory, itertools.count(100)

        # For the desk, the names of the machines lead to the link.
        entrances = {host: f"{SUBNET}.{200 + index}" for index, host in enumerate(self.machines.hosts)}
        for host, address in entrances.items():
            ip(f"address add {address}/32 dev lo")
            for port in PORTS:
                self.link.to(port, host.address, (address, port))
        self.machines.desk.write("/etc/hosts", *(f"{address} {host}" for host, address in entrances.items()))

    def server_pids(self) -> list[int]:
        namespaces = [(host.proc / "ns/pid_for_children").readlink() for host in self.machines.hosts]
        return find_processes(lambda process: (process / "ns/pid").readlink() in namespaces)

    def spawn(self, words: list[str], **options) -> subprocess.Popen:
        return self.machines.desk.spawn(f"exec quorate {shlex.join(words)}", **options)


def add_applications(world: MachinesWorld) -> None:
    for number in itertools.islice(world.numbers, world.size):
        world.quorate(f"setup add-app prod/admin app{number}")


def deployed_applications(world: MachinesWorld) -> None:
    add_applications(world)
    world.quorate("deploy")


def change_setting(world: MachinesWorld) -> None:
    world.quorate(f"setup set prod/admin maxClientCnxns={next(world.numbers)}")


def deployed_nodes(world: MachinesWorld) -> None:
    """The nodes of the application `shop`, a backup of them, and a sidecar with its bundle."""
    paths = ["/tree", *(f"/tree/node-{number:07}" for number in range(world.size))]
    nodes = ({"path": path, "data": path, "acl": ["world:anyone:cdrwa"]} for path in paths)
    lines = [{"quorateExport": 1, "path": "/tree"}, *nodes, {"end": len(paths)}]
    (world.directory / "tree.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    world.start_tool(["sidecar", "--bundle", "prod/admin/apps/shop"])
    world.machines.desk.run_until(f"quorate ls / {THROUGH_SIDECAR}")
    world.quorate(f"import tree.jsonl /tree {THROUGH_SIDECAR}")
    world.quorate("backup tree.gz")


THROUGH_SIDECAR = "--context none --server 127.0.0.1:2181/shop"
EXPORT = tool(f"export /tree {THROUGH_SIDECAR}")

APPLICATIONS = [
    Case(LINEAR, tool("deploy --dry-run"), "nothing was changed"),
    Case(LINEAR, tool("deploy"), "apply maxClientCnxns", change_setting),
    Case(LINEAR, tool("deploy --json"), "create the tenants", add_applications),
]

NODES = [
    Case(LINEAR, Action("quorate sidecar", "quorate export through a sidecar", EXPORT.run), "node-0000001"),
    Case(LINEAR, tool("deploy --restore tree.gz --yes"), "done", tool("backup tree.gz --force")),
]

TABLE = [
    Input(deployed_applications, 10, APPLICATIONS, MachinesWorld),
    Input(deployed_nodes, 4_000, NODES, MachinesWorld),
]
