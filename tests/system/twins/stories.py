"""The list of the stories.

Their durations lie around these timeouts: leaderSilenceInMs (2 s), the read timeout of a short session (4 s),
that session (6 s), syncLimit (10 s), initLimit and the read timeout of a long session (20 s), that session
(30 s), and the read timeout of Curator's session of 40 s (27 s).
"""

import dataclasses
import itertools
from collections.abc import Callable, Iterator
from functools import partial

from system.kit.ensemble import Ensemble, slow_syncs
from system.kit.java_clients import Clients
from system.kit.network import proxy
from system.twins import faults
from system.twins.play import Play

# By default a snapshot follows 50,000 txns or more. With these options it follows within six seconds.
SNAPSHOTS = {"settings": {"snapCount": 100}, "has_log_disk": True}
# The limits in the example of ZooKeeper's guide.
SHORT_LIMITS = {"initLimit": 5, "syncLimit": 2}
ROLES = {
    "leader": "the leader",
    "follower": "a follower",
    "followers": "both followers",
    "all": "all members",
}


@dataclasses.dataclass(frozen=True)
class Story:
    name: str
    title: str
    run: Callable[[Ensemble], dict[str, float]]
    options: dict = dataclasses.field(default_factory=dict)


def story(name: str, title: str, fault: Callable, options: dict | None = None, **arguments) -> Story:
    def run(ensemble: Ensemble) -> dict[str, float]:
        play = Play(ensemble)
        fault(play, **arguments)
        return play.finish()

    return Story(name, title, run, options or {})


def series(name: str, title: str, fault: Callable, options: dict | None = None, **times) -> Iterator[Story]:
    """Yields a story for each role in `times`, and each of its durations."""
    for who, durations in times.items():
        for seconds in durations:
            text = title.format(ROLES[who], f"{seconds} s")
            yield story(f"{name}-{who}-{seconds}s", text, fault, options, who=who, seconds=seconds)


def time_write(role: int, ensemble: Ensemble) -> dict[str, float]:
    member = ensemble.by_role()[role]
    with slow_syncs([member], 0.2):
        return {"median_ms": round(Clients(ensemble.site).time_write(member), 1)}


def time_syncs(pairs: int, ensemble: Ensemble) -> dict[str, float]:
    with proxy(itertools.permutations([member.host for member in ensemble.members], 2), 0.01):
        return {"median_ms": round(Clients(ensemble.site).time_syncs(ensemble.by_role()[1], pairs), 1)}


SECTIONS = {
    "Disks": [
        *series(
            "stall",
            "The disk of {} stalls for {}",
            faults.stall,
            leader=[3, 8, 14, 35],
            follower=[3, 8, 14],
            all=[1, 3, 8, 14, 35],
        ),
        *series("slow-disk", "Syncs of {} take {}", faults.slow_disk, leader=[2], follower=[2], all=[0.2, 2]),
        *series(
            "slow-log",
            "Syncs of the log disk of {} take {}",
            partial(faults.slow_disk, disk="dataLogDir"),
            SNAPSHOTS,
            all=[0.2],
        ),
        *series(
            "slow-snapshots",
            "Syncs of the snapshot disk of {} take {}",
            faults.slow_disk,
            SNAPSHOTS,
            leader=[0.5],
            follower=[0.5],
            all=[0.5],
        ),
        *series(
            "stall-snapshots",
            "The snapshot disk of {} stalls for {}",
            faults.stall,
            SNAPSHOTS,
            leader=[20],
            follower=[20],
            all=[8, 20],
        ),
        *series(
            "slow-rollover",
            "A snapshot while syncs of {} take {}",
            faults.snapshot_on_slow_disks,
            {"settings": SNAPSHOTS["settings"]},
            all=[2, 3],
        ),
        *series(
            "short-limits-rollover",
            "A snapshot while syncs of {} take {}, with short limits",
            faults.snapshot_on_slow_disks,
            {"settings": SNAPSHOTS["settings"] | SHORT_LIMITS},
            all=[0.8, 1.4],
        ),
        *series(
            "slow-failover",
            "Death of {} while syncs take {}",
            faults.failover_on_slow_disks,
            leader=[0.1, 1, 3],
        ),
        *series(
            "short-limits-failover",
            "Death of {} while syncs take {}, with short limits",
            faults.failover_on_slow_disks,
            {"settings": SHORT_LIMITS},
            leader=[1.4, 3],
        ),
        *series(
            "full",
            "The disk of {} is nearly full for {}",
            faults.fill_disk,
            {"volume_mib": faults.VOLUME_MIB},
            leader=[14],
            follower=[5],
            all=[14],
        ),
    ],
    "Pauses and restarts": [
        *series(
            "pause",
            "Pause of {} for {}",
            faults.pause,
            leader=[1, 3, 8, 14, 35],
            follower=[1, 8, 14],
            all=[1, 5, 8, 14],
        ),
        *series(
            "crash",
            "`kill -9` of {}, start after {}",
            faults.crash,
            leader=[1, 25],
            follower=[1],
            followers=[1],
            all=[1, 14],
        ),
        story(
            "frozen-winner",
            "`kill -9` and start of the leader, and the next winner pauses for 35 s",
            faults.freeze_winner,
            seconds=35,
        ),
        story("rolling-restart", "Rolling restart", faults.rolling_restart),
        story(
            "stop-beside-dead",
            "The quiet leader of five stops after another member has died",
            faults.stop_beside_dead_voter,
            {"size": 5},
        ),
    ],
    "Networks": [
        *series(
            "slow-links",
            "Round trips to {} take {}",
            faults.slow_links,
            leader=[1, 5],
            follower=[1, 5],
            all=[0.3],
        ),
        # TCP retransmits 1.4, 3, 6.2 and 12.6 s after a loss, so a cut of 8 s would exceed syncLimit.
        *series(
            "partition",
            "Isolation of {} for {}",
            faults.partition,
            leader=[1, 5, 14, 35],
            follower=[1, 5, 14],
            all=[5, 14],
        ),
        *series(
            "cut-link",
            "No link between {} and the leader for {}",
            partial(faults.partition, peers="leader"),
            follower=[5, 25],
        ),
        *series(
            "closed-port", "The quorum port of {} is closed for {}", faults.close_quorum_port, leader=[35]
        ),
        *series(
            "deaf-port", "The quorum port of {} gets no data for {}", faults.deafen_quorum_port, leader=[35]
        ),
        *series(
            "flapping-port",
            "The quorum port of {} is closed for 3 s of every 4, for {}",
            faults.flap_quorum_port,
            leader=[35],
        ),
        *series("large-packets", "Large packets of {} vanish for {}", faults.lose_large_packets, leader=[35]),
        story(
            "dns-failover",
            "Death of the leader while DNS is down for 16 s",
            faults.failover_without_dns,
            # Otherwise a new leader of ZooKeeper fails to resolve its own name, which a pod knows.
            {"has_names": True, "settings": {"quorumListenOnAllIPs": "true"}},
        ),
    ],
    "Administration": [
        story(
            "copy-follower", "A copy of a running follower is restored", faults.restore_copy, who="follower"
        ),
        story(
            "copy-all",
            "Copies of all running members are restored, and the applications restart",
            faults.restore_copy,
            who="all",
        ),
        story("clean-purge", "`zkCleanup.sh` runs, and all restart", faults.purge, SNAPSHOTS),
        story(
            "clean-busy",
            "A job keeps three logs and snapshots, and all restart",
            faults.keep_newest_files,
            SNAPSHOTS,
        ),
        story(
            "clean-quiet",
            "The same after three restarts with few writes",
            faults.keep_newest_files_after_restarts,
        ),
        story(
            "reuse-new", "A new ensemble uses a dead member's address", faults.reuse_address, is_drill=False
        ),
        story(
            "reuse-drill", "A restore drill uses a dead member's address", faults.reuse_address, is_drill=True
        ),
        *(
            story(
                f"wrong-line-{age}-{who}",
                f"A second, {age} ensemble lists {ROLES[who]}",
                faults.wrong_line,
                who=who,
                is_older=age == "older",
            )
            for age, who in itertools.product(["new", "older"], ["leader", "follower"])
        ),
        story(
            "grow-new-first", "Growth to five by `zoo.cfg`, new members first", faults.grow, new_first=True
        ),
        story(
            "grow-old-first", "Growth to five by `zoo.cfg`, old members first", faults.grow, new_first=False
        ),
        story(
            "grow-standalone",
            "Growth from one to three by `zoo.cfg`",
            faults.grow,
            {"size": 1},
            new_first=False,
        ),
        story(
            "grow-standalone-late",
            "The same, and the third starts 15 s later",
            faults.grow,
            {"size": 1},
            new_first=False,
            last_after_seconds=15,
        ),
    ],
    "Latency": [
        Story(
            "time-write-leader", "A write through a leader whose syncs take 200 ms", partial(time_write, 0)
        ),
        Story("time-write-follower", "A write through such a follower", partial(time_write, 1)),
        Story(
            "time-syncs",
            "200 pipelined pairs of `sync` and read on a follower, 20 ms from its peers",
            partial(time_syncs, 200),
        ),
    ],
}
STORIES = [one for section in SECTIONS.values() for one in section]
