//! Why the event loop closes a client's connection.

use super::event::CloseMode;

/// The reason for which the event loop closes a connection. Its text is for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    #[error("this server does not serve such a client now")]
    NotServing,
    #[error("this server has left its role")]
    RoleEnded,
    #[error("this server no longer leads")]
    LeadershipEnded,
    #[error("a snapshot is being restored")]
    Restore,
    #[error("the client has seen a newer zxid than this server")]
    ClientAhead,
    #[error("the lease has lapsed")]
    LeaseLapsed,
    #[error("the disks have no room for a new session")]
    DisksFull,
    #[error("this disk is full while a quorum has space")]
    OwnDiskFull,
    #[error("no leader can be sent this invalid multi")]
    MalformedMulti,

    #[error("the session has ended")]
    SessionEnded,
    #[error("the session is unknown")]
    SessionUnknown,
    #[error("the session has moved")]
    SessionMoved,
    #[error("a newer connection has presented the session")]
    Replaced,
    #[error("the timeout is longer than the session's")]
    TimeoutTooLong,

    #[error("the leader was lost before it granted the session")]
    SessionNotGranted,
    #[error("the new leader has refused the claim of the session")]
    ClaimRefused,
    #[error("the new leader cannot tell whether the session has moved")]
    MovesUnknown,
    #[error("a write is in doubt")]
    WriteInDoubt,
    #[error("half of the session timeout has passed")]
    HalfTimeout,

    #[error("not in sync with a leader in time")]
    NoLeaderInTime,
    #[error("this server is not a member")]
    NotMember,
    #[error("this server needs a snapshot")]
    SnapshotNeeded,
    #[error("a write to the disk hangs")]
    DiskHangs,
    #[error("the new leader or observer master keeps no connections")]
    ClaimsNotAccepted,
    #[error("this server has missed an epoch")]
    EpochMissed,
    #[error("the new leader lacks extensions of ClickHouse Keeper")]
    KeeperFlagsMissing,
    #[error("the ensemble's rules for clients have changed")]
    PolicyChanged,
}

impl CloseReason {
    /// Returns whether the client still gets the replies that are queued for it.
    pub fn mode(self) -> CloseMode {
        use CloseReason::*;
        match self {
            // A leader replies only to committed writes, which every later leader has.
            LeadershipEnded => CloseMode::Graceful,
            OwnDiskFull | MalformedMulti | SessionUnknown | SessionMoved | MovesUnknown | WriteInDoubt
            | HalfTimeout => CloseMode::Graceful,
            NotServing | RoleEnded | Restore | ClientAhead | LeaseLapsed | DisksFull | SessionEnded
            | Replaced | TimeoutTooLong | SessionNotGranted | ClaimRefused | NoLeaderInTime | NotMember
            | SnapshotNeeded | DiskHangs | ClaimsNotAccepted | EpochMissed | KeeperFlagsMissing
            | PolicyChanged => CloseMode::Immediate,
        }
    }
}
