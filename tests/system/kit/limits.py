"""Volumes that fill up, and memory limits that the kernel enforces."""

import contextlib
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from system.kit.clock import until

MIB = 1 << 20
CGROUPS = Path("/sys/fs/cgroup")


@contextlib.contextmanager
def volume(path: Path, size_mib: int):
    """Mounts an empty ext4 file system at `path`, and yields `path`."""
    path.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile() as image:
        image.truncate(size_mib * MIB)
        # Like Kubernetes, reserve no blocks for root. Small volumes get the layout of large ones.
        options = ["-q", "-m0", "-Tdefault", "-Elazy_itable_init=0"]
        subprocess.run(["mkfs.ext4", *options, image.name], check=True)
        # The image is in memory. Pages that a server's write allocates would count toward its limit.
        os.posix_fallocate(image.fileno(), 0, size_mib * MIB)
        subprocess.run(["mount", "-o", "loop", image.name, path], check=True)
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


@contextlib.contextmanager
def memory_volume(path: Path, size_mib: int):
    """Like `volume`, with a tmpfs, which takes memory only for its files."""
    path.mkdir(parents=True, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_mib}m", "volume", path], check=True)
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


@contextlib.contextmanager
def filled(path: Path, free_mib: int):
    """Leaves only that much space on the volume at `path` within a block."""
    with tempfile.TemporaryFile(dir=path) as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(path).free - free_mib * MIB)
        yield


@contextlib.contextmanager
def memory_limit(mib: int):
    """Yields a command prefix. Its processes share `mib` without swap, and must end within the block."""
    group = Path(tempfile.mkdtemp(prefix="quorate-test-", dir=_parent_cgroup()))
    try:
        # A server that runs as another user reads its limit, too.
        group.chmod(0o755)
        prefix = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")]
        resize(prefix, mib)
        yield prefix
    finally:
        until("the processes under the memory limit end", lambda: not (group / "cgroup.procs").read_text())
        group.rmdir()


def resize(prefix: list[str], mib: int) -> None:
    """Changes a `memory_limit` while its processes run, as the resize of a pod does."""
    group, size = Path(prefix[-1]).parent, mib * MIB
    if (group / "memory.max").exists():
        writes = [("memory.max", size), ("memory.swap.max", 0)]
    else:
        # The limit that includes swap must never be the lower one.
        with_swap = "memory.memsw.limit_in_bytes"
        writes = [(with_swap, -1), ("memory.limit_in_bytes", size), (with_swap, size)]
    for name, value in writes:
        if "sw" not in name or (group / name).exists():
            (group / name).write_text(str(value))


def _parent_cgroup() -> Path:
    paths = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in paths:
        own = CGROUPS / "memory" / paths["memory"].lstrip("/")
        # A container may have its own group at the mount point.
        return own if own.exists() else CGROUPS / "memory"

    # In version 2, only the root may have both processes and children with limits.
    own = Path(paths[""].lstrip("/"))
    for group in (own, *own.parents):
        if "memory" in (CGROUPS / group / "cgroup.subtree_control").read_text().split():
            return CGROUPS / group
    raise OSError("no cgroup has memory in its cgroup.subtree_control; see .github/actions/setup")
