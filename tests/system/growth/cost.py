"""What an action costs, and how fast that may grow."""

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

# The large input, relative to the usual one.
FACTOR = 10


class Cost(NamedTuple):
    tool_ms: float = 0
    server_ms: float = 0
    network_bytes: float = 0
    file_bytes: float = 0
    round_trips: float = 0


# The factor by which each part of a cost may grow with the input.
LINEAR = Cost(FACTOR, FACTOR, FACTOR, FACTOR, FACTOR)
CONSTANT = Cost(1, 1, 1, 1, 1)
# The server works through the whole input, but sends only what was asked for.
FILTERED = CONSTANT._replace(server_ms=FACTOR, file_bytes=FACTOR)
# The server lists all of its files, but reads only the recent ones.
RECENT = CONSTANT._replace(server_ms=2)

# A further factor for noise. CPU time varies twofold on a shared machine, and a larger input misses more
# caches. Something quadratic exceeds `LINEAR` tenfold.
TOLERANCE = Cost(tool_ms=3, server_ms=3, network_bytes=1.3, file_bytes=2, round_trips=1.5)
# A smaller cost counts as this much, since the periodic work of a server may add as much to it.
FLOOR = Cost(tool_ms=3, server_ms=1, network_bytes=2_000, file_bytes=100_000, round_trips=2)


def excesses(usual: Cost, large: Cost, growth: Cost) -> list[str]:
    """Describes each part of a cost that has grown by more than `growth` allows."""
    parts = zip(Cost._fields, usual, large, growth, TOLERANCE, FLOOR, strict=True)
    return [
        f"{name} grows from {before:,.0f} to {after:,.0f}, above {limit:,.0f}"
        for name, before, after, factor, tolerance, floor in parts
        if after > (limit := max(before, floor) * factor * tolerance)
    ]


def least(costs: list[Cost]) -> Cost:
    """Returns the minimum of each part, since noise and the cold caches of a first run only add to it."""
    return Cost(*map(min, zip(*costs, strict=True)))


def cpu_ms(pid: int) -> float:
    """Returns the CPU time of a process that is not reaped yet, with its ended threads and children."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    children = sum(map(int, fields[13:15])) / os.sysconf("SC_CLK_TCK")
    # The id that clock_getcpuclockid(3) returns on Linux.
    return 1000 * (time.clock_gettime(~pid << 3 | 2) + children)


def file_bytes(pid: int) -> int:
    """Returns how much such a process has read, whether from the disk or from the kernel's cache."""
    return int(Path(f"/proc/{pid}/io").read_text().split()[1])


def find_processes(matches: Callable[[Path], bool]) -> list[int]:
    """Returns the processes whose folder in /proc matches."""
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended
            if matches(folder):
                found.append(int(folder.name))
    return found
