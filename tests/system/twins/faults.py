"""What happens in the stories. Each function returns when its fault is over."""

import contextlib
import math
import re
import shutil
import subprocess
import time

from system.kit import bad_machines
from system.kit.client import OK, Client
from system.kit.clock import until, within
from system.kit.ensemble import Ensemble, Server, closed_port, cut_off, kill, paused, slow_syncs, start
from system.kit.limits import filled
from system.kit.network import dns_outage, links, proxy
from system.kit.programs import JAVA, QUORATE, Product
from system.twins.play import SELF_REPAIR_SECONDS, Play

# The duration of a lasting fault: longer than syncLimit and a tick.
LASTING_SECONDS = 14
# A nearly full volume has half of Quorate's reserve left, which is an eighth of the volume.
VOLUME_MIB, NEARLY_FULL_MIB = 64, 4


def stall(play: Play, who: str, seconds: float, disk: str = "dataDir") -> None:
    with slow_syncs(play.select(who), math.inf, disk):
        time.sleep(seconds)


def slow_disk(play: Play, who: str, seconds: float, disk: str = "dataDir") -> None:
    with slow_syncs(play.select(who), seconds, disk):
        time.sleep(LASTING_SECONDS)


def failover_on_slow_disks(play: Play, who: str, seconds: float) -> None:
    with slow_syncs(play.select("followers"), seconds):
        kill(play.select(who))
        time.sleep(1)
        play.await_writes()
    start(play.select(who))


def snapshot_on_slow_disks(play: Play, who: str, seconds: float) -> None:
    """Keeps the syncs slow until each member has begun a new log file, and writes have followed."""
    members = play.select(who)
    with slow_syncs(members, seconds):
        newest = {one: one.files("log")[-1] for one in members}
        play.clients.burst(members[0].settings["snapCount"] + 10)
        # A new file takes several syncs, and its name may appear after any of them.
        time.sleep(10 * seconds)
        has_new_logs = within(
            20 * seconds, lambda: all(one.files("log")[-1] != newest[one] for one in members)
        )
        if play.await_writes():
            assert has_new_logs, "a member has not begun a new log file"


def fill_disk(play: Play, who: str, seconds: float) -> None:
    with contextlib.ExitStack() as fillers:
        for member in reversed(play.select(who)):
            if who == "all" and member is play.roles[0]:
                # Lets the leader learn of the others' disks first, or chance decides whether it hands over.
                time.sleep(3)
            fillers.enter_context(filled(member.data_dir, NEARLY_FULL_MIB))
        time.sleep(seconds)


def pause(play: Play, who: str, seconds: float) -> None:
    with paused(play.select(who)):
        time.sleep(seconds)


def slow_links(play: Play, who: str, seconds: float) -> None:
    with proxy(links([one.host for one in play.select(who)], [one.host for one in play.roles]), seconds / 2):
        time.sleep(LASTING_SECONDS)


def partition(play: Play, who: str, seconds: float, peers: str = "all") -> None:
    with cut_off(play.select(who), play.select(peers)):
        time.sleep(seconds)


def close_quorum_port(play: Play, who: str, seconds: float) -> None:
    with closed_port(*play.select(who), play.select("followers")):
        time.sleep(seconds)


def deafen_quorum_port(play: Play, who: str, seconds: float) -> None:
    with bad_machines.deaf_port(*play.select(who), play.select("followers")):
        time.sleep(seconds)


def flap_quorum_port(play: Play, who: str, seconds: float) -> None:
    with bad_machines.flapping_port(*play.select(who), play.select("followers")):
        time.sleep(seconds)


def lose_large_packets(play: Play, who: str, seconds: float) -> None:
    writer = Client(*play.select("follower"))
    assert writer.create("/large") == OK
    with bad_machines.lost_large_packets(*play.select(who), play.select("followers")):
        writer.send_set("/large", bad_machines.LARGE_NODE)
        time.sleep(seconds)
    writer.disconnect()


def freeze_winner(play: Play, seconds: float) -> None:
    with bad_machines.frozen_winner(play.roles) as await_winner:
        crash(play, "leader", 0)
        await_winner()
        time.sleep(seconds)


def failover_without_dns(play: Play) -> None:
    with dns_outage(play.ensemble.hosts_file):
        time.sleep(2)
        kill(play.select("leader"))
        time.sleep(LASTING_SECONDS)
    start(play.select("leader"))


def crash(play: Play, who: str, seconds: float) -> None:
    kill(play.select(who))
    time.sleep(seconds)
    start(play.select(who))


def stop_beside_dead_voter(play: Play) -> None:
    """Stops the leader after its best successor has fallen silent, with no write in between."""
    leader, dead = play.roles[0], play.roles[-1]
    with contextlib.ExitStack() as silence:
        with play.clients.paused():
            time.sleep(0.2)
            silence.enter_context(cut_off([dead], play.roles))
            kill([dead])
            time.sleep(0.5)
            leader.process.terminate()
            time.sleep(0.2)
        leader.process.wait()
        time.sleep(LASTING_SECONDS)
    start([leader, dead])


def rolling_restart(play: Play) -> None:
    """Restarts the original members, the leader last."""
    for member in reversed(play.roles):
        member.restart()
        play.settle()
        time.sleep(3)


def restore_copy(play: Play, who: str) -> None:
    """Copies running directories in the order of the names, as rsync does, and goes back to the copies."""
    members, before = play.select(who), play.clients.acknowledged()
    for member in members:
        (member.directory / "copy").mkdir()
        for path in sorted((member.data_dir / "version-2").iterdir()):
            subprocess.run(["cp", path, member.directory / "copy"], check=True)
            time.sleep(0.3)

    kill(members)
    for member in members:
        shutil.rmtree(member.data_dir / "version-2")
        (member.directory / "copy").rename(member.data_dir / "version-2")
    time.sleep(0.5)
    if who == "all":
        play.discarded = play.clients.acknowledged() - before
    start(members)
    play.settle(lambda: _recover(play))
    if who == "all":
        # In ZooKeeper the copies bring back released locks, which last as long as their sessions.
        play.clients.restart_applications()


def purge(play: Play) -> None:
    """Runs the program behind zkCleanup.sh on running members. Only a restart shows what is missing."""
    _await_files(play)
    for member in play.roles:
        oldest = member.files("snapshot")[0]
        arguments = [member.log_dir, member.data_dir, "-n", "3"]
        member.site.run([*JAVA, "org.apache.zookeeper.server.PurgeTxnLog", *arguments])
        assert not oldest.exists()
    crash(play, "all", 0)


def keep_newest_files(play: Play) -> None:
    _await_files(play)
    _delete_old_files(play)


def keep_newest_files_after_restarts(play: Play) -> None:
    """Lets restarts begin the log files, as in an ensemble that writes too little to reach snapCount."""
    for _ in range(3):
        crash(play, "all", 0)
        play.settle()
        time.sleep(4)
    _delete_old_files(play)


def reuse_address(play: Play, *, is_drill: bool) -> None:
    """Runs another ensemble on the host of a dead member and two more. Then the member returns."""
    dead = play.ensemble.members[0]
    kill([dead])
    # With its own client port, since clients that reach the wrong ensemble are lost to either product.
    other = Ensemble(dead.site, dead.product, name="other", hosts=[dead.host], settings={"clientPort": 2182})
    if is_drill:
        _restore_backup(dead, other)
    start(other.members[1:])
    within(SELF_REPAIR_SECONDS, other.members[1].mode)
    other.members[0].start()
    time.sleep(LASTING_SECONDS)
    kill(other.members)
    dead.start()


def wrong_line(play: Play, who: str, *, is_older: bool) -> None:
    """Runs another ensemble, in which the other two members have our address for one id."""
    [ours] = play.select(who)
    other = Ensemble(ours.site, ours.product, name="other")
    if is_older:
        # Gives it a higher epoch than ours.
        for _ in range(2):
            other.start()
            kill(other.members)
    for member in other.members:
        if member.id != ours.id:
            member.add_lines([ours])
    start(other.members)
    time.sleep(LASTING_SECONDS)
    kill(other.members)


def grow(play: Play, *, new_first: bool, last_after_seconds: int = 0) -> None:
    """Adds two members to every zoo.cfg, and starts or restarts one server after the other."""
    new = play.ensemble.add_members([play.ensemble.site.add_host() for _ in range(2)])
    old = play.roles[::-1]
    for member in new + old if new_first else old + new:
        if member in old:
            member.stop()
        if member is new[-1]:
            time.sleep(last_after_seconds)
        member.start()
        # Some of the steps have no quorum in either product, so the administrator goes on regardless.
        within(4, member.mode)
        time.sleep(2)


def _await_files(play: Play) -> None:
    until("each member has five snapshots", lambda: all(len(one.files("snapshot")) > 4 for one in play.roles))


def _delete_old_files(play: Play) -> None:
    """Keeps three logs and three snapshots, as many cron jobs do, and restarts all members."""
    for member in play.roles:
        old = member.files("log")[:-3] + member.files("snapshot")[:-3]
        assert old, f"{member.name} has no old file"
        for path in old:
            path.unlink()
    crash(play, "all", 0)
    play.settle(lambda: _recover(play))


def _restore_backup(source: Server, ensemble: Ensemble) -> None:
    """Fills the disks of `ensemble` from a stopped server, in the usual way of its product."""
    for member in ensemble.members:
        if member.product is Product.QUORATE:
            source.site.run([QUORATE, "snapshot", "restore", source.data_dir, "--data-dir", member.data_dir])
        else:
            subprocess.run(["cp", "-r", source.data_dir / "version-2", member.data_dir], check=True)


def _recover(play: Play) -> None:
    """Runs `quorate recover` on the server that the log names. ZooKeeper has no remedy but a restart."""
    if play.ensemble.product is not Product.QUORATE:
        play.restart()
        return
    advice = [line for line in play.roles[0].output().splitlines() if "quorate recover" in line]
    assert advice, "the members do not serve, and their log names no command"
    myid = re.findall(r"server (\d)", advice[-1])[-1]
    member = play.ensemble.members[int(myid) - 1]
    member.stop()
    member.site.run([*member.host.prefix, QUORATE, "recover", member.config], typed=f"{myid}\n")
    member.start()
