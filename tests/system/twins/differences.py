"""The figures in which Quorate may be worse, and how far.

Each reason is a heading of docs/reference/limits.md. The entry of a story is its allowance.
"""

Figures = dict[str, float]


def _waits(seconds: int) -> Figures:
    return {"write_wait": seconds, "read_wait": seconds}


# Java's client backs off for up to a second before each server, and for another when it has tried all three.
ALL_RECONNECT = {"disconnected": 18, "suspended": 3, **_waits(4)}
ONE_MEMBER_RECONNECTS = {"disconnected": 6, "suspended": 1, **_waits(2)}

DIFFERENCES = {
    "silent leader": {
        "pause-leader-3s": {"disconnected": 6, "suspended": 1},
        "pause-leader-8s": {"suspended": 1},
        "slow-links-leader-5s": {"suspended": 1},
        "slow-links-follower-5s": ONE_MEMBER_RECONNECTS,
        "partition-leader-5s": {"suspended": 1},
        "partition-follower-5s": ONE_MEMBER_RECONNECTS,
        "partition-all-5s": ALL_RECONNECT,
        "cut-link-follower-5s": ONE_MEMBER_RECONNECTS,
        "closed-port-leader-35s": {"read_wait": 6},
        "deaf-port-leader-35s": {"read_wait": 6},
        "flapping-port-leader-35s": ALL_RECONNECT | {"read_wait": 6},
    },
    "lease": {
        "pause-all-14s": {"disconnected": 18, "suspended": 3},
        "slow-links-leader-1s": {"disconnected": 4},
    },
    "confirmed sync": {"time-syncs": {"median_ms": 90}},
    "hung leader": {"stall-leader-14s": ONE_MEMBER_RECONNECTS, "stall-leader-35s": ONE_MEMBER_RECONNECTS},
    "state files": {
        "slow-snapshots-all-0.5s": {"write_wait": 3},
        "stall-snapshots-leader-20s": ONE_MEMBER_RECONNECTS,
        "stall-snapshots-follower-20s": ONE_MEMBER_RECONNECTS,
        "stall-snapshots-all-8s": {"write_wait": 9},
        "stall-snapshots-all-20s": {"disconnected": 18, "suspended": 3, "write_wait": 24, "read_wait": 14},
        # A write may wait for fifteen syncs in an election.
        "slow-failover-leader-3s": _waits(45),
    },
    "disk reserve": {"full-all-14s": {"write_wait": 20}},
    "running copies": {"copy-all": {"administrator": 1, "expired": 18, **_waits(40)}},
    "empty disks": {"grow-standalone-late": _waits(35)},
}


def reasons(story: str, quorate: Figures) -> dict[str, str]:
    """Returns the reason for each of these figures that has one."""
    return {
        name: reason
        for reason, stories in DIFFERENCES.items()
        for name, limit in stories.get(story, {}).items()
        if quorate[name] <= limit
    }
