"""The situations, with all that may be said about them.

A list such as "MemberDown 12, NoQuorum" has MemberDown about the members 1 and 2, and NoQuorum about any.
"""

import math
from dataclasses import KW_ONLY, dataclass
from datetime import timedelta
from functools import partial

from system.signals import actions
from system.signals.stage import ALL, Write


@dataclass(frozen=True)
class Situation:
    name: str
    # A function of `actions`, and its further arguments.
    action: tuple
    # What `status` must show. Without it the ensemble is healthy.
    cause: str = ""
    # A pattern for the next step, which the action follows in the end.
    step: str = ""
    # The alerts that may be pending, without `Quorate`. The first one must be.
    alerts: str = ""
    _: KW_ONLY
    # What the logs and the metrics must show, if that is not `cause`.
    logged: str | None = None
    # What else is true, and may be shown above a note.
    effects: str = ""
    # The members that may be called down or unreachable, but only while their process is stopped or frozen.
    restarts: str = ""
    # Whether `cause` must be only a note.
    is_note: bool = False
    # A further part of the text of `status`.
    says: str = ""
    exit_status: int = 0
    # Whether the tenants are not isolated.
    has_hole: bool = False
    # What the application experiences. So do new clients, except that those of `closed` get no reply.
    write: Write = Write.SUCCEEDS
    closed: str = ""
    settings: tuple[str, ...] = ()
    memory_mib: int | None = None
    is_in_ci: bool = False


def parse(conditions: str) -> set[tuple[str, int | None]]:
    """Returns the codes of a list with their members; None stands for any."""
    entries = [entry.strip().partition(" ") for entry in conditions.split(",") if entry.strip()]
    return {(code, member) for code, _, digits in entries for member in [*map(int, digits)] or [None]}


DAY = timedelta(days=1)
AUDIT = ("audit.enable=true",)
FEW_CONNECTIONS = (f"maxClientCnxns={actions.CONNECTIONS_MAX}",)
ALL_UP = "3 of 3 voters up"

# fmt: off
SITUATIONS = [
    # Health.
    Situation("idle", (actions.idle,)),
    Situation("locks", (actions.locks,), settings=AUDIT),
    Situation("rolling_restart", (actions.rolling_restart,), restarts="123"),
    Situation("transfers", (actions.transfers,)),
    Situation("backups", (actions.backups,)),
    Situation("tcp_checks", (actions.tcp_checks,), is_in_ci=True),
    # cert-manager renews a certificate at this age.
    Situation("certificates_before_renewal", (actions.certificates, 20 * DAY, 10 * DAY)),

    # Notes.
    Situation("wrong_password", (actions.wrong_password, 1), "LoginsFail 1", "password", is_note=True),
    Situation("no_memory_limit", (actions.no_memory_limit,), "NoMemoryLimit 123", "--memory",
              is_note=True, restarts="123"),
    Situation("audit_in_journal", (actions.audit_in_journal,), "AuditInJournal 123", "setup set",
              is_note=True, restarts="123", settings=AUDIT),

    # Processes and machines. The peers may warn before Prometheus has noticed that a member is down.
    Situation("follower_stopped", (actions.stopped, 1), "MemberDown 1", "start", "MemberDown PeerUnreachable",
              logged="PeerUnreachable 1", closed="1", says="2 of 3 voters up"),
    Situation("machine_silent", (actions.silent_machine, 1), "MemberDown 1", "start",
              "MemberDown PeerUnreachable", logged="PeerUnreachable 1", effects="NotReachableFromHere 1",
              closed="1", says="2 of 3 voters up", is_in_ci=True),
    Situation("quorum_lost", (actions.stopped, 1, 2), "MemberDown 12, NoQuorum", "start",
              "QuorumLost MemberDown PeerUnreachable MemberNotServing",
              logged="PeerUnreachable 12, NoQuorum 3", says="no quorum", exit_status=1,
              write=Write.GETS_NO_REPLY, is_in_ci=True),
    Situation("crash_loop", (actions.crashes, 1), "CrashLoop 1", "journalctl", "CrashLoop", restarts="1"),
    # A scrape may meet one of the elections.
    Situation("flapping_leader", (actions.frozen_leaders,), "LeaderChanges", "pause",
              "Warning QuorumLost MemberNotServing", effects="NotReachableFromHere 123", restarts="123"),

    Situation("removed_member_runs", (actions.removed_member,), "NotIsolated", "firewall or new authorities",
              "Warning", logged="NonMemberFollows 4", effects="MemberDown 4",
              says=ALL_UP, has_hole=True),
    Situation("forgotten_promotion", (actions.forgotten_promotion, 1), "VoteMissing 1", "member promote 1",
              "Warning", restarts="1", says="2 of 2 voters up"),
    Situation("fast_clock", (actions.wrong_clock, 3, timedelta(hours=2)), "ClockDiffers 3",
              "correct the clock", "ClockDiffers", logged="", says="is 2 h ahead"),

    # The network.
    Situation("quorum_port", (actions.closed_port, 3, 2888), "QuorumPortClosed 3", "2888", "Warning",
              says=ALL_UP),
    Situation("election_port", (actions.closed_port, 1, 3888), "PeerUnreachable 1", "3888", "PeerUnreachable",
              says=ALL_UP),
    Situation("client_port", (actions.closed_port, 1, 2281), "NotReachableFromHere 1", "open the client port",
              logged="", closed="1", says=ALL_UP, is_in_ci=True),
    Situation("admin_port", (actions.closed_port, 1, 8080), "NotReachableFromHere 1", "admin port",
              logged="", says=ALL_UP),
    Situation("dns_outage", (actions.dns_outage,), "DnsFails 123", "DNS", "Warning", says=ALL_UP),

    # Disks.
    Situation("slow_disks", (actions.slow_syncs, 1.2, *ALL), "DiskSlow 123", "disk", "SlowDisk"),
    Situation("hung_leader_disk", (actions.slow_syncs, math.inf, 3), "DiskStalled 3", "disk",
              "Warning MemberNotServing", effects="NoLeader 3, CannotFollow 3", closed="3"),
    Situation("full_disks", (actions.full_disks,), "WritesRefused, DiskFull 123", "move other files",
              "DiskFull DiskNearlyFull", write=Write.IS_REFUSED),
    Situation("older_disk", (actions.older_disk,), "TxnsDropped 3", "log dump",
              "Warning MemberDown PeerUnreachable QuorumLost MemberNotServing NoMemberReplies",
              effects="MemberDown, PeerUnreachable, NoQuorum, NoLeader, LeaderChanges, NotReachableFromHere",
              says=ALL_UP),
    Situation("no_room_for_snapshot", (actions.no_room_for_snapshot,), "SnapshotFails 123", "enlarge",
              "Warning", settings=("quorate.diskReserveInKb=1024",)),

    # Limits. With 128 MiB, the tree may have 33.
    Situation("memory_nearly_full", (actions.large_tree, 29), "MemoryNearlyFull 123", "delete",
              "MemoryNearlyFull", memory_mib=128),
    Situation("memory_full", (actions.large_tree, 40), "MemoryFull", "delete", "MemoryFull MemoryNearlyFull",
              effects="MemoryNearlyFull 123", write=Write.IS_REFUSED, memory_mib=128),
    Situation("descriptors", (actions.few_descriptors, 1), "FewDescriptors 1", "LimitNOFILE",
              "Warning ClientsRejected", effects="ClientsRejected 1, NotReachableFromHere 1", closed="1",
              says=ALL_UP),
    Situation("connection_limit", (actions.too_many_connections, 1), "ClientsRejected 1", "maxClientCnxns",
              "ClientsRejected", closed="1", says=ALL_UP, settings=FEW_CONNECTIONS),
    Situation("tool_at_connection_limit", (actions.tool_among_too_many_connections,), "ClientsRejected 123",
              "maxClientCnxns", "ClientsRejected", effects="NotReachableFromHere 123", closed="123",
              says=ALL_UP, settings=FEW_CONNECTIONS),

    Situation("backup_directory_missing", (actions.backup_directory_missing, 1), "BackupMissing 1",
              "start quorate-backup", "Warning", says="mount its volume"),

    # Certificates and settings.
    Situation("certificates_expire", (actions.certificates, 700 * DAY, 20 * DAY), "CertificateExpires 123",
              "setup renew", "Warning"),
    Situation("certificates_not_yet_valid", (actions.certificates, -DAY, 700 * DAY), "CertificatePending 123",
              "clock", "Warning"),
    # The members' certificates expire together, and Prometheus then refuses them.
    Situation("certificates_expired", (actions.certificates, 700 * DAY, timedelta(seconds=15)),
              "CertificateExpired", "setup renew", "NoMemberReplies MemberDown CertificateExpired Warning",
              logged="CertificateExpired 123", effects="CertificateExpires 123, NotReachableFromHere",
              exit_status=1, closed="123"),
    Situation("settings_differ", (partial(actions.forgotten_setting, writes_through=1), 1),
              "SettingsDiffer 1", "jute.maxbuffer", "SettingsDiffer", logged="", restarts="1",
              settings=(actions.LARGE_BUFFER,)),
    Situation("cannot_follow", (partial(actions.forgotten_setting, writes_through=2), 1),
              "SettingsDiffer 1, CannotFollow 1", "jute.maxbuffer", "Warning SettingsDiffer MemberNotServing",
              logged="CannotFollow 1", effects="NoLeader 1", restarts="1", closed="1",
              settings=(actions.LARGE_BUFFER,)),

    # Logs.
    Situation("stalled_log", (actions.stalled_journal, 1), "LogLinesDropped 1", "resume", "Warning",
              says=ALL_UP, settings=("quorate.log.level=debug", "maxClientCnxns=0")),
    Situation("stalled_audit_log", (actions.stalled_audit_log, 1), "AuditQueueFull 1", "resume", "Outage",
              closed="1", says=ALL_UP, settings=AUDIT),
]
# fmt: on
