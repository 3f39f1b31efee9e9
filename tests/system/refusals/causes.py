"""The causes of a refusal. Each prepares a stopped leader, which then refuses writes within `refusing`."""

import contextlib
import itertools
import os
import shutil

from system.kit.client import THROTTLED
from system.kit.clock import until
from system.kit.ensemble import Server
from system.kit.limits import memory_limit, volume
from system.kit.programs import QUORATE
from system.refusals.clients import ROOT, Library

QUOTA_EXCEEDED = -125


class FullDisk:
    code = THROTTLED

    def __init__(self, leader: Server):
        self._disk = leader.data_dir
        leader.site.enter_context(volume(self._disk, 256))
        (self._disk / "myid").write_text(f"{leader.id}\n")

    @contextlib.contextmanager
    def refusing(self, admin: Library):
        # The reserve is an eighth of this volume. Half of it stays free, so sessions still open.
        filler = self._disk / "filler"
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(self._disk).free - (16 << 20))
        until("writes are refused", lambda: admin.call("set", ROOT) == self.code)
        yield
        filler.unlink()
        until("writes are served", lambda: admin.call("set", ROOT) == 0)


class MemoryLimit:
    code = THROTTLED

    def __init__(self, leader: Server):
        # Files in memory would count towards the limit.
        leader.site.enter_context(volume(leader.data_dir, 256))
        (leader.data_dir / "myid").write_text(f"{leader.id}\n")
        leader.host.prefix = [*leader.site.enter_context(memory_limit(64)), *leader.host.prefix]
        leader.settings["quorate.refuseGrowth"] = "true"

    @contextlib.contextmanager
    def refusing(self, admin: Library):
        assert admin.call("create", "/filler") == 0
        numbers = itertools.count()
        # Ever smaller nodes use up what the larger ones leave.
        for size in (100_000, 3000, 1):
            while (code := admin.call("create", f"/filler/{next(numbers)}", size)) == 0:
                pass
            assert code == self.code
        yield
        assert admin.call("delete", "/filler") == 0
        until("growth is served", lambda: admin.call("create", "/filler", 1) == 0)


class HardQuota:
    code = QUOTA_EXCEEDED

    def __init__(self, leader: Server):
        self._leader = leader
        leader.settings["enforceQuota"] = "true"

    @contextlib.contextmanager
    def refusing(self, admin: Library):
        self._shell("setquota", "-N", "1", ROOT)
        self._shell("setquota", "-B", "1", ROOT)
        yield
        self._shell("delquota", ROOT)

    def _shell(self, *words: str) -> None:
        self._leader.site.run([QUORATE, "shell", "--server", self._leader.endpoint, *words])


CAUSES = {"disk": FullDisk, "memory": MemoryLimit, "quota": HardQuota}
