"""A month of use in minutes. The figures of a run are in `figures.log`, beside the servers' logs."""

import contextlib
import json
import signal
import subprocess
import threading
import time
from typing import NamedTuple

import pytest

from system.kit.clock import until
from system.kit.ensemble import start
from system.kit.limits import MIB
from system.kit.programs import QUORATE
from system.kit.site import Site
from system.soak import loads
from system.soak.client import CREATE, SYNC, Client, Model, Request
from system.soak.pods import Pod, create_pods, rendered_settings

# A run has three periods of these rounds. Only the first one has restarts, since they would hide a leak.
ROUNDS = ("follower", "leader", "sidecar", "all")


class Scale(NamedTuple):
    volume_mib: int
    memory_mib: int
    written_volumes: int
    # Half of the tree stays, and the other half comes and goes.
    tree_mib: int
    items_per_round: int
    sessions_per_round: int

    @property
    def round_bytes(self) -> int:
        return self.written_volumes * self.volume_mib * MIB // (3 * len(ROUNDS))


class Usage(NamedTuple):
    peak_disk_mib: int
    memory_mib: int
    open_files: int


class Monitor(threading.Thread):
    """A thread that samples the volumes, and probes the pods as a kubelet does."""

    def __init__(self, pods: list[Pod]):
        super().__init__(daemon=True)
        self.peak_disk_mib = dict.fromkeys(pods, 0)
        self.failed_probes: list[str] = []
        self._closing = threading.Event()

    def run(self) -> None:
        while not self._closing.wait(0.2):
            for pod in self.peak_disk_mib:
                self.peak_disk_mib[pod] = max(pod.disk_mib(), self.peak_disk_mib[pod])
                # A pod that restarts does not reply.
                with contextlib.suppress(OSError):
                    if pod.probe("/livez") != 200:
                        self.failed_probes.append(f"{pod.name} at {time.strftime('%X')}")

    def close(self) -> None:
        self._closing.set()
        self.join()


class Month:
    """An ensemble with a sidecar, and what its users do."""

    def __init__(self, site: Site, scale: Scale):
        self.site, self.scale, self.model = site, scale, Model()
        self.pods = create_pods(site, scale.volume_mib, scale.memory_mib)
        *self.members, self.sidecar = self.pods
        self.monitor = site.enter_context(contextlib.closing(Monitor(self.pods)))
        self.monitor.start()

    def begin(self) -> None:
        start(self.pods)
        self.wait_for(self.pods)
        self.measure("empty")
        with self.client(self.sidecar) as client:
            names = ("config", "excess", "large", "parts", "queue", "tables")
            client.run(Request(CREATE, f"/{name}") for name in names)
            client.run(loads.creates("/tables", self.scale.tree_mib * MIB // 2 // 4000, 4000))
        (self.site.directory / "identity/bootstrapToken").unlink()

    def client(self, pod: Pod) -> Client:
        return Client(pod, self.model)

    def wait_for(self, pods: list[Pod]) -> None:
        # A sidecar that only forwards its clients is no observer.
        modes = {pod: ["observer"] if pod is self.sidecar else ["leader", "follower"] for pod in pods}
        until("the pods serve", lambda: all(pod.mode() in modes[pod] for pod in pods))

    def can_sync(self, pod: Pod) -> bool:
        with contextlib.suppress(ConnectionError):
            with self.client(pod) as client:
                client.run([Request(SYNC, "/")])
            return True
        return False

    def verify(self) -> None:
        # Members do not wait for a sidecar, but disconnect one that lags.
        until("the sidecar catches up", lambda: self.can_sync(self.sidecar))
        self.wait_for(self.pods)
        for pod in self.pods:
            with self.client(pod) as client:
                client.verify()
            pod.check_running()
        assert [member.metric("digest_mismatches_count") for member in self.members] == [0, 0, 0]
        assert not self.monitor.failed_probes
        assert self.monitor.peak_disk_mib[self.sidecar] < 20

    def measure(self, title: str) -> dict[Pod, Usage]:
        usage = {}
        with open(self.site.logs / "figures.log", "a") as log:
            written = f"{self.model.write_count} writes, {self.model.written_bytes // MIB} MiB"
            print(f"{time.strftime('%X')} {title}: {written}, {len(self.model.nodes)} nodes", file=log)
            for pod in self.pods:
                usage[pod] = Usage(self.monitor.peak_disk_mib[pod], pod.memory_mib(), pod.open_files())
                self.monitor.peak_disk_mib[pod] = 0
                print(f"  {pod.name} {usage[pod]}, peak RSS {pod.memory_mib('VmHWM')} MiB", file=log)
        return usage

    def play_period(self) -> dict[Pod, Usage]:
        """Plays a round through each pod. Returns the peak of the disk, and the other figures at rest."""
        rounds = [self.play_round(pod) for pod in self.pods]
        # Servers return freed memory within this time.
        time.sleep(4)
        return {
            pod: usage._replace(peak_disk_mib=max(one[pod].peak_disk_mib for one in rounds))
            for pod, usage in self.measure("at rest").items()
        }

    def play_round(self, pod: Pod) -> dict[Pod, Usage]:
        """Writes each shape through `pod`."""
        scale, tables = self.scale, self.model.below("/tables")
        with self.client(pod) as client:
            loads.churn(client, self.pods, scale.sessions_per_round)
            with self.backup():
                client.run(loads.rewrites(["/large"], scale.round_bytes // 4, 1_000_000))
            client.run(loads.rewrites(["/large"], scale.round_bytes * 3 // 4, 100_000))
            client.run(loads.rewrites(tables, len(tables) * 4000, 4000))
            loads.grow_and_shrink(client, scale.tree_mib * MIB // 2)
            loads.queue(client, scale.items_per_round)
        self.verify()
        return self.measure(f"round through {pod.name}")

    def restart(self, who: str) -> None:
        """Restarts pods. A single one misses writes, and returns under load."""
        if who == "all":
            self.restart_all(self.pods)
            return

        pod = self.sidecar if who == "sidecar" else self.member(who, self.members)
        others = [member for member in self.members if member is not pod]
        pod.stop(signal.SIGTERM if who == "leader" else signal.SIGKILL)
        self.wait_for(others)
        tables = self.model.below("/tables")
        with self.client(self.member("leader", others)) as client:
            client.run(loads.rewrites(tables, len(tables) * 4000, 4000))
            client.run(loads.rewrites(["/large"], self.scale.round_bytes // 4, 100_000))
            pod.start()
            client.run(loads.rewrites(["/large"], self.scale.round_bytes // 4, 100_000))
        self.verify()

    def restart_all(self, pods: list[Pod]) -> None:
        for pod in pods:
            # After a second crash within minutes, a sidecar would only forward.
            pod.stop(signal.SIGTERM if pod is self.sidecar else signal.SIGKILL)
        start(pods)
        self.wait_for(pods)
        self.measure("restarted")
        self.verify()

    def member(self, mode: str, members: list[Pod]) -> Pod:
        return until(f"there is a {mode}", lambda: [one for one in members if one.mode() == mode])[0]

    @contextlib.contextmanager
    def backup(self):
        """Takes a backup during the block, which must not delete nodes."""
        directory, paths = self.site.directory, set(self.model.nodes)
        command = [QUORATE, "snapshot", "save", directory / "backup", "--force"]
        command += ["--admin", ",".join(f"{member.address}:8080" for member in self.members)]
        command += ["--auth-file", directory / "identity/bearer", "--tls-ca", directory / "tls/ca.crt"]
        process = self.site.spawn("backups", command)
        yield
        assert process.wait() == 0, (self.site.logs / "backups.log").read_text()
        dump = subprocess.check_output([QUORATE, "snapshot", "dump", "--json", directory / "backup"])
        assert not paths - {json.loads(line).get("path") for line in dump.splitlines()}

    def overfill(self) -> None:
        """Grows the tree until the leader refuses, and checks that all else goes on."""
        with self.client(self.member("follower", self.members)) as client:
            steps = range(self.scale.memory_mib // 4)
            assert any(client.is_refused(loads.creates("/excess", 4096, 1024)) for _ in steps)
            tree_mib = self.members[0].metric("approximate_data_size") // MIB
            self.measure(f"refused at {tree_mib} MiB of data and paths")
            assert tree_mib >= self.scale.memory_mib // 5

            excess = self.model.below("/excess")
            client.run(loads.rewrites(excess, len(excess) * 1024, 1024))
            client.run(loads.rewrites(["/large"], self.scale.volume_mib * MIB // 2, 100_000))
        self.wait_for(self.members)
        with self.backup():
            self.measure("rewritten while full")

        self.restart_all(self.members)
        with self.client(self.member("follower", self.members)) as client:
            assert client.is_refused(loads.creates("/excess", 4096, 1024))
            client.run(loads.deletes(self.model.below("/excess")))
            loads.grow_and_shrink(client, self.scale.tree_mib * MIB // 2)
            loads.queue(client, self.scale.items_per_round)
        self.verify()
        self.measure("deleted")


def check_flat(pod: Pod, earlier: Usage, later: Usage, scale: Scale) -> None:
    assert later.peak_disk_mib <= earlier.peak_disk_mib + scale.volume_mib * 0.15, pod.name
    # A snapshot may still be running.
    until(f"the memory of {pod.name} is as in {earlier}", lambda: pod.memory_mib() <= earlier.memory_mib + 16)
    until(f"the files of {pod.name} are as in {earlier}", lambda: pod.open_files() <= earlier.open_files + 2)


@pytest.mark.timeout(3000)
@pytest.mark.parametrize(
    "scale",
    [
        pytest.param(Scale(640, 192, 2, 12, 2000, 20), id="short", marks=pytest.mark.ci),
        pytest.param(Scale(1024, 256, 20, 64, 30_000, 400), id="full"),
    ],
)
def test_month(site, scale):
    assert rendered_settings()["quorate.refuseGrowth"] == "true"
    month = Month(site, scale)
    month.begin()

    for who, pod in zip(ROUNDS, month.pods, strict=True):
        month.play_round(pod)
        month.restart(who)
    earlier, later = month.play_period(), month.play_period()

    assert month.model.written_bytes >= scale.written_volumes * scale.volume_mib * MIB
    for pod in month.pods:
        check_flat(pod, earlier[pod], later[pod], scale)

    month.overfill()
    leftovers = ("ephemerals_count", "watch_count", "global_sessions")
    until(
        "all sessions end", lambda: not any(pod.metric(name) for pod in month.members for name in leftovers)
    )
