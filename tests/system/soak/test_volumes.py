"""What a standalone server keeps and deletes on a small volume."""

import json
import os
import shutil
import signal
from pathlib import Path

import pytest

from system.kit.clock import until, within
from system.kit.limits import MIB, volume
from system.kit.programs import QUORATE, last_release
from system.kit.site import Site
from system.soak import loads
from system.soak.client import CREATE, Client, Model, Request
from system.soak.pods import Pod, rendered_settings

VOLUME_MIB = 128
NODE_BYTES = 100_000
# The settings that the operator renders only for the ports and Secrets of an ensemble.
ENSEMBLE_KEYS = ("server.", "ssl", "secure", "admin.", "quorate.", "standalone", "reconfig", "port", "data")


class Standalone(Pod):
    """A server with the operator's settings for files, and the model of its tree."""

    def __init__(self, site: Site, volume_mib: int = VOLUME_MIB):
        super().__init__(site, "server", 1, volume_mib)
        rendered = rendered_settings()
        self.settings |= {key: rendered[key] for key in rendered if not key.startswith(ENSEMBLE_KEYS)}
        self.model = Model()

    def serve(self, program: str = QUORATE) -> None:
        self.program = program
        self.start()
        until("the server serves", self.mode)

    def client(self) -> Client:
        return Client(self, self.model)

    def create_tree(self, size: int) -> None:
        with self.client() as client:
            client.run([Request(CREATE, "/tree"), *loads.creates("/tree", size // NODE_BYTES, NODE_BYTES)])

    def rewrite(self, mib: int) -> None:
        with self.client() as client:
            client.run(loads.rewrites(self.model.below("/tree"), mib * MIB, NODE_BYTES))

    def rewrite_until_used(self, share: float) -> set[Path]:
        """Returns all snapshots and logs that were seen meanwhile."""
        seen = self.all_files()
        for _ in range(VOLUME_MIB):
            usage = shutil.disk_usage(self.directory)
            if usage.free <= usage.total * (1 - share):
                return seen
            self.rewrite(1)
            seen |= self.all_files()
        pytest.fail(f"files were deleted before {share:.0%} of the volume was used")

    def is_refusing(self) -> bool:
        with self.client() as client:
            return client.is_refused(loads.rewrites(self.model.below("/tree"), MIB, NODE_BYTES))

    def fill(self) -> None:
        assert any(self.is_refusing() for _ in range(VOLUME_MIB)), "the volume does not fill up"

    def fill_without_purging(self, program: str, tree_bytes: int) -> None:
        """The next start purges again."""
        interval = self.settings["autopurge.purgeInterval"]
        self.settings["autopurge.purgeInterval"] = 0
        self.serve(program)
        self.create_tree(tree_bytes)
        self.fill()
        self.settings["autopurge.purgeInterval"] = interval

    def verify_after_crash(self, program: str = QUORATE) -> None:
        self.stop(signal.SIGKILL)
        self.serve(program)
        with self.client() as client:
            client.verify()

    def all_files(self) -> set[Path]:
        return {*self.files("snapshot"), *self.files("log")}

    def has_warned(self, text: str) -> bool:
        return any(text in line for line in self.output().splitlines() if "WARN" in line or "ERROR" in line)


@pytest.fixture
def server(site) -> Standalone:
    return Standalone(site)


@pytest.fixture
def release() -> str:
    return last_release()


@pytest.mark.ci
@pytest.mark.parametrize("layout", ["plain", "other-files", "log-volume", "gz", "history"])
def test_tree_of_a_tenth_is_never_refused(site, server, layout):
    if layout == "other-files":
        (server.directory / "other").write_bytes(bytes(VOLUME_MIB * MIB // 2))
    elif layout == "log-volume":
        server.settings["dataLogDir"] = site.enter_context(volume(site.directory / "log", VOLUME_MIB))
    elif layout == "gz":
        server.settings["snapshot.compression.method"] = "gz"
    elif layout == "history":
        server.settings |= {"autopurge.snapRetainCount": 30, "quorate.historyTime": "7d"}
    free_bytes = shutil.disk_usage(server.directory).free

    server.serve()
    server.create_tree(free_bytes // 10)
    server.rewrite(4 * free_bytes // MIB)
    server.verify_after_crash()


def test_older_snapshot_makes_way_before_writes_are_refused(server):
    server.serve()
    # Two snapshots of this tree fit, but not three.
    server.create_tree(VOLUME_MIB * MIB // 5)
    for _ in range(VOLUME_MIB):
        server.rewrite(1)

    assert server.has_warned("purged all but the newest snapshot")
    until("two snapshots are kept again", lambda: len(server.files("snapshot")) >= 2)
    server.verify_after_crash()


def test_volume_filled_by_earlier_release_recovers(server, release):
    server.fill_without_purging(release, 2 * MIB)

    server.verify_after_crash()
    until("writes resume", lambda: not server.is_refusing())
    server.rewrite(2 * VOLUME_MIB)

    server.verify_after_crash(release)
    server.rewrite(1)


def test_volume_without_room_for_a_snapshot_names_the_remedy(server, release):
    server.fill_without_purging(release, VOLUME_MIB * MIB // 4)
    assert not server.has_warned("enlarge the volume")

    server.verify_after_crash()
    until("the log names the remedy", lambda: server.has_warned("enlarge the volume"))
    assert server.is_refusing()
    server.verify_after_crash()


@pytest.mark.ci
def test_purging_off_deletes_nothing_and_warns_at_half(server):
    server.settings |= {"autopurge.purgeInterval": 0, "snapCount": 100}
    server.serve()
    server.create_tree(NODE_BYTES)
    seen = server.rewrite_until_used(0.45)
    assert not server.has_warned("autopurge.purgeInterval")

    seen |= server.rewrite_until_used(0.55)
    until("a warning names the setting", lambda: server.has_warned("autopurge.purgeInterval"))

    server.fill()
    server.verify_after_crash()
    assert not within(2, lambda: seen - server.all_files())


@pytest.mark.ci
def test_early_purge_waits_until_the_volume_is_half_full(server):
    server.settings["snapCount"] = 50
    server.serve()
    server.create_tree(NODE_BYTES)
    seen = server.rewrite_until_used(0.45)
    assert len(server.files("snapshot")) > 3, "a purge would have nothing to delete"
    assert not within(2, lambda: seen - server.all_files())

    server.rewrite(VOLUME_MIB // 4)
    until("old files are purged", lambda: seen - server.all_files())


@pytest.mark.ci
def test_early_purge_keeps_most_of_the_history(server):
    (server.directory / "other").write_bytes(bytes(VOLUME_MIB * MIB // 2))
    server.settings["snapCount"] = 10
    server.serve()
    server.create_tree(NODE_BYTES)
    counts = []
    for _ in range(VOLUME_MIB // 2):
        server.rewrite(1)
        counts.append(len(server.files("snapshot")))

    until("the log names the reason", lambda: "purged early, since space is short" in server.output())
    assert min(counts[len(counts) // 3 :]) > max(counts) / 3, counts
    assert not server.has_warned("keeping less")


@pytest.mark.ci
def test_other_files_shorten_the_history_only_if_it_does_not_fit(site, server):
    def reach() -> dict:
        command = [QUORATE, "status", "--json", "--admin", "0", f"{server.address}:2181"]
        return json.loads(site.run(command))["reach"] or {}

    def add_file(name: str, left_mib: int) -> None:
        size = shutil.disk_usage(server.directory).free - left_mib * MIB
        (server.directory / name).write_bytes(bytes(size))

    add_file("other", left_mib=48)
    server.settings["snapCount"] = 10
    server.serve()
    server.create_tree(NODE_BYTES)
    for _ in range(10):
        server.rewrite(1)
    assert not within(2, lambda: "logs purged" in server.output())
    assert len(server.files("snapshot")) > 3, "a purge would have nothing to delete"
    start_ms = until("the status has the reach", lambda: reach().get("timeMs"))
    assert reach()["zxid"] == "0x0"

    # The reserve takes 16 MiB at most.
    add_file("more", left_mib=20)
    until("the status has the shorter reach", lambda: (reach().get("timeMs") or 0) > start_ms)
    server.rewrite(10)


@pytest.mark.ci
def test_early_purge_keeps_data_that_was_set_aside(server):
    server.serve()
    server.create_tree(4 * MIB)
    prefixes = ("damaged-1/", "stale-1/", "version-2/replaced-1.", "version-2/superseded-1.")
    names = [prefix + name for prefix in prefixes for name in ("snapshot.1", "log.1")]
    files = {server.data_dir / name: os.urandom(4 * MIB) for name in names}
    for path, data in files.items():
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(data)

    server.verify_after_crash()
    server.rewrite(2 * VOLUME_MIB)
    assert [path for path, data in files.items() if path.read_bytes() != data] == []
