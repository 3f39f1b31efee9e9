//! The one list of what can be wrong with a server or an ensemble. `quorate status`, the log, the metric
//! `quorate_condition`, the console and the operator's `Degraded` all show it.
//!
//! Invariants:
//! * a condition only describes: no protocol, probe or plan depends on one;
//! * it names no user, client address or fenced path, since reports need no login;
//! * a reader shows an unknown code with the level and the text that came with it.
//!
//! See also: what a member knows (the server's `report::conditions`), what only a comparison shows (`tools::status`).

use std::fmt;

use quorate_base::ServerId;
use serde::{Deserialize, Serialize};

/// The remedy for a server that follows without being a member. New passwords alone do not keep it out: it has the key of
/// a member, and checks its clients' logins itself.
pub const SHUT_OUT: &str = "unless you are adding that server, stop it. Unless you wipe its machine, shut that out with a \
                            firewall or new authorities, and then change all passwords";

/// The remedy for a server that runs at the address of another member. The case that loses no data is first.
pub const CORRECT_ID: &str = "if two machines have each other's disk, and so each other's myid, stop both servers, and put the \
                              disks back. If the dataDir was copied from another member, stop the server, move version-2 aside, \
                              write its own id into myid, and start it. If the other id is intended, take the old one out with \
                              `quorate member remove`, and add the new one. If the address is wrong, correct it";

/// Something that an administrator should know, with its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    pub code: ConditionCode,
    pub level: ConditionLevel,
    /// The other member that it is about; `None` if it is about the server that reports it.
    #[serde(default)]
    pub peer: Option<i64>,
    /// How long it has lasted; 0 if that is unknown.
    #[serde(default)]
    pub seconds: u64,
    /// What is wrong, in lower case and without a full stop.
    pub cause: String,
    /// What ends it, in the same form; empty if it needs no action.
    #[serde(default)]
    pub remedy: String,
}

/// How urgent a condition is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String")]
pub enum ConditionLevel {
    /// It raises no alert.
    Note,
    /// It costs redundancy or speed, or will cost service. This is also any level that only a newer server knows.
    Warning,
    /// Clients cannot write, or may read wrong data.
    Outage,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $code:ident: $level:ident,)*) => {
        /// The kind of a condition. Causes come before their effects, so the least code has the remedy to follow.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum ConditionCode {
            $($(#[$doc])* $code,)*
            /// A code that only a newer server knows.
            #[serde(untagged)]
            Unknown(String),
        }

        impl ConditionCode {
            /// The codes that this version knows.
            pub const ALL: &[ConditionCode] = &[$(ConditionCode::$code,)*];

            pub fn name(&self) -> &str {
                match self {
                    $(ConditionCode::$code => stringify!($code),)*
                    ConditionCode::Unknown(name) => name,
                }
            }

            /// Returns the level that a condition with this code usually has.
            pub fn level(&self) -> ConditionLevel {
                match self {
                    $(ConditionCode::$code => ConditionLevel::$level,)*
                    ConditionCode::Unknown(_) => ConditionLevel::Warning,
                }
            }
        }
    };
}

codes! {
    // Clients may read wrong data.
    /// Two servers lead, or the ensemble that this one has replaced still has a leader.
    TwoLeaders: Outage,
    /// A server runs standalone on the disk, or at the address, of a member.
    StandaloneMember: Warning,
    /// Some members are standbys, and others are not.
    PartlyPromoted: Outage,
    TwoLineages: Outage,
    /// A member's address has a server with another id.
    WrongServerId: Outage,
    WrongTree: Outage,
    /// The digests disagree with the tree, which may still be an error of ZooKeeper.
    DigestMismatch: Outage,

    /// A member runs a Quorate whose reports this version does not understand.
    VersionTooOld: Warning,

    // Causes on one machine.
    CertificateExpired: Outage,
    /// The certificate in use begins in the future, by the clock of its server or of the tool.
    CertificateNotYetValid: Outage,
    /// The event loop does not reply.
    ServerHangs: Warning,
    /// A write to the disk does not return.
    DiskStalled: Warning,
    /// Writes wait for the reader of the audit log.
    AuditQueueFull: Outage,
    /// The process has nearly reached its limit of open files.
    FewDescriptors: Warning,
    /// A port cannot be opened, and the server keeps trying.
    CannotListen: Warning,
    /// The process has ended several times without a stop signal.
    CrashLoop: Warning,
    SnapshotFails: Warning,
    /// Too few voters have free disk space.
    WritesRefused: Outage,
    /// This server's disk has reached its reserve.
    DiskFull: Warning,
    /// The leader refuses writes that enlarge the tree.
    MemoryFull: Outage,

    // Causes between members.
    /// A member listens at an address that the others cannot reach.
    WrongListenAddress: Warning,
    DnsFails: Warning,
    /// A member neither replies to the tool nor is connected to its peers.
    MemberDown: Warning,
    /// A member's election port cannot be reached.
    PeerUnreachable: Warning,
    /// A member's quorum port cannot be reached, so it cannot lead.
    QuorumPortClosed: Warning,
    /// Settings that must agree between the members do not.
    SettingsDiffer: Warning,
    /// The attempts to synchronize with the leader fail.
    CannotFollow: Warning,
    /// A member's disk has a history that the ensemble refuses.
    LineageRefused: Warning,
    /// The disks of the running voters allow no leader.
    DisksIncomplete: Outage,
    /// A standby would serve clients that its source refuses.
    WeakerAuth: Outage,
    /// A standby is not in sync with its source.
    SourceLost: Outage,
    /// The standbys cannot serve together: too few run, or an id is taken.
    StandbysBlocked: Outage,

    // Their effects.
    /// A server cannot confirm that its tree is current.
    LeaseLapsed: Warning,
    /// Too few voters can be reached.
    NoQuorum: Outage,
    /// Enough voters can be reached, but the server has no leader.
    NoLeader: Outage,
    /// Connections are refused by a limit.
    ClientsRejected: Warning,
    /// The tool cannot reach a server, whose state is therefore unknown, or known only from its peers.
    NotReachableFromHere: Warning,
    /// Several leaders were lost within a short time.
    LeaderChanges: Warning,
    DiskSlow: Warning,
    /// The server sends its clients away until its restart.
    Draining: Warning,

    // Nothing has failed yet.
    /// A member is an observer, although its configuration makes it a voter.
    VoteMissing: Warning,
    /// A machine's time of day differs from that of the others.
    ClockDiffers: Warning,
    /// The members have different users.
    LoginsDiffer: Warning,
    /// Something lets a client past the fences of the tenants.
    NotIsolated: Warning,
    /// A server gets all data, and is neither a member, a standby nor a sidecar.
    NonMemberFollows: Warning,
    /// A member has set aside txns that it had applied, and that the ensemble may have dropped.
    TxnsDropped: Warning,
    AclsLost: Warning,
    /// Clients still use the ensemble that this one has replaced.
    SourceInUse: Warning,
    /// A standby's settings differ from those of its source.
    SourceSettingsDiffer: Warning,
    ReloadRejected: Warning,
    /// Newer certificate files cannot be used.
    CertificateRefused: Warning,
    /// A newer certificate is not yet valid, so the server keeps the old one.
    CertificatePending: Warning,
    CertificateExpires: Warning,
    /// A scheduled backup is overdue on this machine. Until then, a failed run is a note.
    BackupMissing: Warning,
    UnknownTlsKey: Warning,
    MemoryNearlyFull: Warning,
    /// A node approaches the end of its sequence counter, or `jute.maxbuffer`.
    NodeNearLimit: Warning,
    /// The reader of the log is too slow.
    LogLinesDropped: Warning,

    // Notes. Strangers can cause the first two.
    LoginsFail: Note,
    HandshakesFail: Note,
    DataSetAside: Note,
    NoMemoryLimit: Note,
    AuditInJournal: Note,
    JustStarted: Note,
}

impl Condition {
    /// Creates a condition with the usual level of `code`.
    pub fn new(code: ConditionCode, cause: impl Into<String>, remedy: impl Into<String>) -> Condition {
        let (cause, remedy) = (cause.into(), remedy.into());
        Condition { level: code.level(), code, peer: None, seconds: 0, cause, remedy }
    }

    /// Returns the condition as one about the member `peer`.
    pub fn about(self, peer: ServerId) -> Condition {
        Condition { peer: Some(peer.0), ..self }
    }

    pub fn with_level(self, level: ConditionLevel) -> Condition {
        Condition { level, ..self }
    }
}

impl ConditionLevel {
    pub fn name(self) -> &'static str {
        match self {
            ConditionLevel::Note => "Note",
            ConditionLevel::Warning => "Warning",
            ConditionLevel::Outage => "Outage",
        }
    }
}

impl From<String> for ConditionLevel {
    fn from(name: String) -> ConditionLevel {
        let mut others = [ConditionLevel::Note, ConditionLevel::Outage].into_iter();
        others.find(|level| level.name() == name).unwrap_or(ConditionLevel::Warning)
    }
}

impl fmt::Display for ConditionCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl fmt::Display for Condition {
    /// Writes the cause, and the remedy after a semicolon.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.remedy.as_str() {
            "" => formatter.write_str(&self.cause),
            remedy => write!(formatter, "{}; {remedy}", self.cause),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn known_code_is_written_by_its_name() {
        let condition = Condition::new(ConditionCode::PeerUnreachable, "why", "what").about(ServerId(2));
        let json = json!({"code": "PeerUnreachable", "level": "Warning", "peer": 2, "seconds": 0, "cause": "why",
            "remedy": "what"});
        assert_eq!(json!(condition), json);
        assert_eq!(Condition::deserialize(json).unwrap(), condition);
    }

    #[test]
    fn unknown_code_keeps_its_name_level_and_text() {
        let newer = json!({"code": "ZoneLost", "level": "Outage", "cause": "why", "zone": "a"});
        let condition = Condition::deserialize(newer).unwrap();
        assert_eq!((condition.code.name(), condition.level), ("ZoneLost", ConditionLevel::Outage));
        assert_eq!(json!(condition)["code"], "ZoneLost");
        assert_eq!(ConditionLevel::deserialize(json!("Fatal")).unwrap(), ConditionLevel::Warning);
    }
}
