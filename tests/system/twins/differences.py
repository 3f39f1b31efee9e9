"""The figures in which Quorate may be worse. Each reason is a heading of docs/faults.md."""

WAITS = ["write_wait", "read_wait"]
# A client that reconnects waits for up to three seconds by itself.
RECONNECT = ["disconnected", "read_wait"]

DIFFERENCES = {
    "silent leader": {
        "pause-leader-3s": ["disconnected"],
        "pause-leader-8s": ["disconnected"],
        "slow-links-leader-5s": RECONNECT,
        "slow-links-follower-5s": ["disconnected"],
        "partition-leader-5s": RECONNECT,
        "partition-follower-5s": ["disconnected"],
        "partition-all-5s": RECONNECT,
        "cut-link-follower-5s": ["disconnected"],
    },
    "hung leader": {
        "stall-leader-14s": ["disconnected"],
        "stall-leader-35s": ["disconnected"],
    },
    "state files": {
        "slow-snapshots-all-0.5s": ["write_wait"],
        "stall-snapshots-all-8s": ["write_wait"],
    },
    "running copies": {"copy-all": ["administrator", *WAITS]},
    "empty disks": {"grow-standalone-late": WAITS},
}


def reasons(story: str) -> dict[str, str]:
    """Returns the reason for each figure that may be worse in `story`."""
    return {figure: reason for reason, stories in DIFFERENCES.items() for figure in stories.get(story, [])}
