"""A namespace of a Kubernetes cluster with an operator of its own, and the cases for it and its plugin."""

import functools
import itertools
import json
import os
import subprocess
import time
from pathlib import Path

import pytest

from system.growth.actions import Action, tool
from system.growth.cases import Case, Input, only_once
from system.growth.cost import CONSTANT, FILTERED, LINEAR, find_processes
from system.growth.world import World
from system.kit.clock import until
from system.kit.programs import QUORATE, TESTS, install
from system.kit.site import Site

KUBE = TESTS / "e2e/cluster/kube"
API_SERVER, CLUSTER_DNS = "10.213.0.1", "10.215.0.10"
TENANTS_PER_ENSEMBLE = 10
# The operator looks at each settled object once in this time.
ROUND_SECONDS = 30
SETTLE_SECONDS = 900
MAIN = {
    "replicas": 1,
    "tls": {"client": "Required"},
    "auth": {"clientSasl": "Required", "closeRoot": True},
    "tenants": {"enabled": True},
    "backup": {"schedule": "0 3 1 1 *", "to": {"volume": {"claimName": "backups"}}},
}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


@functools.cache
def start_cluster(site: Site) -> dict:
    """Starts a cluster in the site's network, once. Returns the variables for kubectl."""
    if not Path("/sys/fs/cgroup/memory").is_dir():
        pytest.skip("the cluster needs version 1 control groups")
    install(KUBE, "setup")
    assert "is up already" not in site.run([KUBE, "up"]), "another cluster runs on this machine"
    site.callback(subprocess.run, [KUBE, "down"], check=True)
    site.run([KUBE, "image", QUORATE, "quorate:dev", "--user", "65532"])

    # Only the cluster's DNS server knows the names of the members.
    (site.directory / "resolv.conf").write_text(f"nameserver {CLUSTER_DNS}\n")
    site.run(["mount", "--bind", site.directory / "resolv.conf", "/etc/resolv.conf"])
    site.callback(subprocess.run, ["umount", "/etc/resolv.conf"], check=True)

    found = site.run(["bash", "-c", 'eval "$("$0" env)" && printenv KUBECONFIG PATH', KUBE])
    env = dict(zip(["KUBECONFIG", "PATH"], found.splitlines(), strict=True), HOME=site.directory)
    site.run(["kubectl", "apply", "--server-side", "-f", TESTS.parent / "crds"], env=env)
    return env


class ClusterWorld(World):
    """The one member of the ensemble `main` counts as the server. The API server's time is not counted."""

    def __init__(self, site: Site, size: int):
        super().__init__(site, size)
        self.direct, self.namespace = start_cluster(site), f"size-{size}"
        self.directory, self.numbers = site.directory / self.namespace, itertools.count()
        self.directory.mkdir()
        self.kubectl("create", "namespace", self.namespace)

        config = json.loads(self.kubectl("config", "view", "--flatten", "--output=json"))
        endpoint = self.link.to(6443, API_SERVER)
        config["clusters"][0]["cluster"] |= {"server": f"https://{endpoint}", "tls-server-name": API_SERVER}
        config["contexts"][0]["context"]["namespace"] = self.namespace
        (self.directory / "kubeconfig").write_text(json.dumps(config))
        self.env = self.direct | {"KUBECONFIG": self.directory / "kubeconfig"}

        # Until its own cases, the operator is no tool, and does not use the link.
        scope = f"--watch-namespaces {self.namespace} --lease-namespace {self.namespace}"
        self.arguments = f"operator {scope} --image quorate:dev --health-port 0".split()
        self.operator = site.spawn(self.namespace, [QUORATE, *self.arguments], env=self.direct)

    def server_pids(self) -> list[int]:
        def is_member(process: Path) -> bool:
            is_server = "quorate\0server\0" in (process / "cmdline").read_text()
            return is_server and f"search {self.namespace}." in (process / "root/etc/resolv.conf").read_text()

        (member,) = find_processes(is_member)
        return [member]

    def kubectl(self, *arguments: str, typed: str = "") -> str:
        return self.site.run(["kubectl", "--namespace", self.namespace, *arguments], typed, env=self.direct)

    def create(self, kind: str, specs: dict[str, dict], version: str = "quorate.dev/v1alpha1") -> None:
        head = {"apiVersion": version, "kind": kind}
        items = [head | {"metadata": {"name": name}, "spec": spec} for name, spec in specs.items()]
        self.kubectl("create", "-f", "-", typed="\n".join(map(json.dumps, items)))

    def add_tenants(self, count: int) -> None:
        names = (f"app-{number}" for number in itertools.islice(self.numbers, count))
        self.create("CoordinationTenant", {name: {"ensemble": {"name": "main"}} for name in names})

        def are_ready() -> bool:
            time.sleep(1)  # a list of all tenants is costly
            states = '{range .items[*]}{.status.conditions[?(@.type=="Ready")].status},{end}'
            return set(self.kubectl("get", "cten", f"--output=jsonpath={states}").split(",")[:-1]) == {"True"}

        until("the tenants are ready", are_ready, SETTLE_SECONDS)


def cluster_ensembles(world: ClusterWorld) -> None:
    """Ensembles, of which all but `main` hibernate. That one has ten tenants for each of them."""
    world.create("PersistentVolumeClaim", {"backups": CLAIM}, "v1")
    others = {f"other-{number}": {"replicas": 0} for number in range(1, world.size)}
    world.create("CoordinationEnsemble", {"main": MAIN, **others})
    world.add_tenants(TENANTS_PER_ENSEMBLE * world.size)
    world.quorate("kubectl shell main --super -e 'create /conf before' -e 'set /conf after'")


def stop_operator(world: ClusterWorld) -> None:
    world.operator.terminate()
    world.operator.wait()


def start_operator(world: ClusterWorld) -> str:
    world.operator = world.start_tool(world.arguments)
    return wait_a_round(world)


def wait_a_round(world: ClusterWorld) -> str:
    time.sleep(ROUND_SECONDS)
    assert not os.waitid(os.P_PID, world.operator.pid, os.WEXITED | os.WNOWAIT | os.WNOHANG), "it has exited"
    return ""


def add_tenant(world: ClusterWorld) -> str:
    world.add_tenants(1)
    return ""


def operator(title: str, run) -> Action:
    return Action("quorate operator", f"quorate operator: {title}", run)


def plugin(arguments: str) -> Action:
    return tool(f"kubectl {arguments}")


ADD_TENANT = "kubectl tenant add main extra --writer ip:10.1.0.1 --yes"
REMOVE_TENANT = "kubectl tenant remove main extra --delete-data --yes"

CASES = [
    Case(LINEAR, plugin("status"), "other-1"),
    Case(CONSTANT, plugin("status main"), "main-0"),
    Case(CONSTANT, plugin("members main"), "main-0"),
    Case(CONSTANT, plugin("rollout status main")),
    Case(LINEAR, plugin("events main"), "main"),
    Case(LINEAR, plugin("report main"), "main-0"),
    Case(FILTERED, plugin("shell main --super -e 'get /conf'"), "after"),
    Case(FILTERED, plugin("lock main --super /lock -- true")),
    Case(LINEAR, plugin("sessions main")),
    Case(LINEAR, plugin("top main --once --interval 1s")),
    Case(FILTERED, plugin("history main /conf --limit 1"), "/conf"),
    # The member has written no snapshot since its election, so a past value needs the whole tree.
    Case(LINEAR, plugin("undo main --super /conf --to 1s --dry-run")),
    Case(LINEAR, plugin("snapshot save main saved.gz --force"), "holds"),
    Case(LINEAR, plugin("backup main")),
    Case(LINEAR, plugin("restore main --list"), "LAST ZXID"),
    Case(LINEAR, plugin("tenant list main"), "app-1"),
    Case(LINEAR, tool(REMOVE_TENANT), prepare=tool(ADD_TENANT)),
    Case(LINEAR, tool(ADD_TENANT), prepare=only_once(REMOVE_TENANT)),
    Case(LINEAR, plugin("tenant set main extra --nodes 5 --yes")),
    Case(LINEAR, operator(f"its first {ROUND_SECONDS} s", start_operator), prepare=stop_operator),
    Case(LINEAR, operator(f"{ROUND_SECONDS} s at rest", wait_a_round)),
    Case(LINEAR, operator("a new tenant", add_tenant)),
]

TABLE = [Input(cluster_ensembles, 10, CASES, ClusterWorld)]
