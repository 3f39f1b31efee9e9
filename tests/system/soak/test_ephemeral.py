"""Servers stay within the `sizeLimit` of an `emptyDir`, which shows them the free space of its node.

`cargo test` keeps the operator's arguments for such volumes current in ephemeral_arguments.txt.
"""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from system.kit.clock import until
from system.kit.limits import MIB
from system.soak import loads
from system.soak.client import CREATE, Client, Model, Request
from system.soak.pods import create_pods
from system.soak.test_volumes import NODE_BYTES, Standalone

LIMIT_MIB, LOG_LIMIT_MIB = 128, 96
# A server that sees only this size purges when its files take about half of it.
NODE_MIB = 4 * LIMIT_MIB
TREE_BYTES = LIMIT_MIB * MIB // 10
LINES = Path(__file__).with_name("ephemeral_arguments.txt").read_text().splitlines()
ARGUMENTS = {name: arguments for name, _, *arguments in map(str.split, LINES)}


def used_mib(directory: Path) -> float:
    """Counts blocks, as the kubelet does."""
    blocks = 0
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            blocks += path.stat().st_blocks
    return blocks * 512 / MIB


@contextlib.contextmanager
def staying_within(limits: dict[Path, int]):
    done, peaks = threading.Event(), dict.fromkeys(limits, 0.0)

    def watch():
        while not done.wait(0.02):
            peaks.update({path: max(peak, used_mib(path)) for path, peak in peaks.items()})

    with ThreadPoolExecutor() as pool:
        watcher = pool.submit(watch)
        try:
            yield
        finally:
            done.set()
        watcher.result()

    print("peaks in MiB:", *map(round, peaks.values()))
    assert all(TREE_BYTES / MIB < peaks[path] < limit for path, limit in limits.items()), peaks


@pytest.mark.parametrize("case", [pytest.param("plain", marks=pytest.mark.ci), "log", "history", "unpurged"])
def test_tree_of_a_tenth_stays_within_the_size_limit(site, case):
    server = Standalone(site, NODE_MIB)
    server.arguments += ARGUMENTS["observer-with-log" if case == "log" else "voter"]
    limits = {server.data_dir: LIMIT_MIB}
    if case == "log":
        server.settings["dataLogDir"] = server.directory / "datalog"
        limits[server.settings["dataLogDir"]] = LOG_LIMIT_MIB
    elif case == "history":
        server.settings |= {"autopurge.snapRetainCount": 30, "quorate.historyTime": "7d"}
    elif case == "unpurged":
        server.settings["autopurge.purgeInterval"] = 0

    server.serve()
    with staying_within(limits):
        server.create_tree(TREE_BYTES)
        server.rewrite((2 if case == "plain" else 4) * LIMIT_MIB)
        server.verify_after_crash()


def test_observer_stays_within_the_size_limit_beside_voters_with_more_space(site):
    *members, _ = create_pods(site, NODE_MIB, 4096)
    voter, _, observer = members
    observer.arguments += ARGUMENTS["observer"]
    for member in members:
        member.settings["server.3"] = member.settings["server.3"].replace("participant", "observer")
        member.start()
    until("all members serve", lambda: all(member.mode() for member in members))
    assert observer.mode() == "observer"

    model = Model()
    with staying_within({observer.directory: LIMIT_MIB}):
        with Client(voter, model) as client:
            client.run(
                [Request(CREATE, "/tree"), *loads.creates("/tree", TREE_BYTES // NODE_BYTES, NODE_BYTES)]
            )
            # The observer misses more than its volume holds, and returns during the writes.
            for volumes, then in [(3, observer.stop), (1, observer.start), (3, observer.check_running)]:
                client.run(loads.rewrites(model.below("/tree"), volumes * LIMIT_MIB * MIB, NODE_BYTES))
                then()
        until("the observer serves", observer.mode)
        with Client(observer, model) as client:
            client.verify()
    assert "disk nearly full" not in observer.output()
