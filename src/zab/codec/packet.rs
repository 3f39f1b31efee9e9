//! The packets of the quorum port as values.
//!
//! Invariants:
//! * Apache ZooKeeper 3.8 and 3.9 servers are only sent packets that they know.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::identity::Id;
use quorate_base::{Ancestors, DiskSpace, DroppedZxids, Epoch, Lineage, ServerId, SessionId, Zxid};

/// A proposed txn. The protocol decodes only its header, reconfigs, and the txn that promotes standbys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    pub zxid: Zxid,
    /// Header, body and digest, as in the log.
    pub txn: Bytes,
}

impl Proposal {
    /// The session whose request led to this txn: the beginning of its header.
    pub(crate) fn session(&self) -> Option<SessionId> {
        self.txn.first_chunk().map(|bytes| SessionId(i64::from_be_bytes(*bytes)))
    }

    /// The session that this txn closes, if any. The header ends with the type of the txn.
    pub(crate) fn closed_session(&self) -> Option<SessionId> {
        self.session().filter(|_| self.txn.get(28..32) == Some(&CLOSE_SESSION_OP.to_be_bytes()))
    }
}

/// A txn that leader and learner must both have at the start of a synchronization. Zxids alone do not distinguish the
/// histories of two ensembles that started independently. The bytes of a txn do, since they contain the digest of the
/// whole tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrevTxn {
    pub zxid: Zxid,
    /// CRC-32 of its bytes.
    pub checksum: u32,
}

/// The operation code of `sync`.
pub(crate) const SYNC_OP: i32 = 9;
/// The value of [`Packet::MemoryLimit`] from a learner whose limit was removed.
pub(crate) const NO_MEMORY_LIMIT: u64 = u64::MAX;
const CLOSE_SESSION_OP: i32 = -11;
/// The operations that learners forward to the leader: writes of clients, and the opening and closing of sessions.
pub(crate) const FORWARDED_OPS: [i32; 13] = [1, 2, 5, 7, 13, 14, 15, 16, 19, 20, 21, -10, -11];

/// A write that a learner forwards to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedRequest {
    /// The client's session; `SessionId::NONE` for none.
    pub session: SessionId,
    /// The client's xid; 0 for session operations.
    pub cxid: i32,
    pub op: i32,
    /// The request's body as received.
    pub body: Bytes,
    /// The connection's identities. An empty list is encoded as an empty vector, never as null.
    pub identities: Arc<Vec<Id>>,
}

/// Identifies a Quorate server. It is appended to the fields that Apache ZooKeeper reads, which ignores additional data
/// (`LearnerHandler.run` and `Learner.registerWithLeader` in 3.8.6 and in the development branch; tested with 3.9.5).
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct QuorateExtension {
    /// The identity of the ensemble; `None` if none is configured.
    pub ensemble_id: Option<String>,
    /// A guest sends [`SessionId::NONE`], and gets the first of [`SessionId::GUEST_RANGE`] session ids. `None` between
    /// members.
    pub sessions: Option<SessionId>,
    /// For a guest: the ensemble's requirements for clients, which are opaque here.
    pub client_policy: Option<Bytes>,
    /// The history of a leader or an observer master, in LEADERINFO; `None` if it has no id. In FOLLOWERINFO: the one
    /// that the learner expects of its leader.
    pub lineage: Option<Lineage>,
    /// In LEADERINFO: the ancestors of that history.
    pub ancestors: Ancestors,
    /// In LEADERINFO: the zxids that this history has left out, up to the proposed epoch.
    pub dropped: DroppedZxids,
    /// In LEADERINFO: the txn after which that history has those of a standalone server.
    pub standalone_after: Option<Zxid>,
    /// In LEADERINFO: the leader's feature flags of ClickHouse Keeper, whose operations a forwarded multi may then
    /// have.
    pub keeper_flags: Option<u16>,
    /// In LEADERINFO: whether the sender accepts [`Packet::Renew`].
    pub accepts_renewals: bool,
    /// In LEADERINFO: whether the sender and its leader accept [`Packet::Claim`], and that leader logs the moves of sessions.
    /// In OBSERVERINFO: whether the sender has just lost its observer master, and has sessions to claim.
    pub accepts_claims: bool,
    /// In LEADERINFO: whether the sender counts an ACK for all earlier txns. In FOLLOWERINFO: whether it accepts
    /// [`Packet::CommitRange`].
    pub accepts_ranges: bool,
    /// In LEADERINFO: whether the sender pings at least every [`PING_INTERVAL_MAX`](crate::PING_INTERVAL_MAX). Every leader
    /// does, but a follower of 0.6.0 waits longer for one that does not say so.
    pub pings_often: bool,
    /// In LEADERINFO: whether the replies about sessions have a [`ResumeInfo`], and the leader sends
    /// [`Packet::MoveUnrecorded`].
    pub has_resume_info: bool,
    /// In FOLLOWERINFO: the epoch of which the sender still has every move of a session that it has received.
    pub witness_of: Option<Epoch>,
    /// In a guest's OBSERVERINFO: whether it has tried all other voters, and could reach none.
    pub has_no_alternative: bool,
}

/// What a leader knows about a session that it gives to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResumeInfo {
    /// The session's last write of this epoch; 0 for none.
    pub last_write: Zxid,
    /// Whether the history has every move of the previous epoch after which a client has read.
    pub has_all_moves: bool,
}

/// Orders the connections that have held one session. The default is that of the connection that opened it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    pub epoch: Epoch,
    /// How often the session had changed hands in that epoch.
    pub number: u32,
}

/// A connection's request for a session that exists already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// A client has presented the session on a new connection.
    Resume {
        /// The timeout that the connection has negotiated.
        timeout_ms: i32,
        /// Whether its server holds back its reads until a quorum has confirmed the leader.
        holds_reads: bool,
    },
    /// A server has kept the connection with this ticket through a pause.
    Kept(Ticket),
}

/// The writes for which there is room. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteRoom {
    Nothing,
    /// Sessions open and close, and ephemeral nodes and containers are deleted.
    Releases,
    /// Small ephemeral nodes and containers are created.
    Locks,
    /// Empty persistent nodes are created, which some recipes use as the parents of their locks.
    Parents,
    All,
}

/// A packet on the quorum port, with its type number in Apache ZooKeeper. Each txn moves several packets many times, so
/// what is large and rare is boxed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// FOLLOWERINFO (11) or OBSERVERINFO (16): a learner introduces itself.
    LearnerInfo {
        /// `false` for FOLLOWERINFO, `true` for OBSERVERINFO.
        observer: bool,
        /// The highest epoch that it has accepted.
        accepted: Epoch,
        /// Its id; `None` if the packet has no data.
        id: Option<ServerId>,
        /// The version of its committed membership; `None` if the packet does not contain it.
        config_version: Option<Zxid>,
        /// Only from a Quorate server.
        mark: Option<Box<QuorateExtension>>,
    },
    /// LEADERINFO (17): the new epoch.
    LeaderInfo {
        /// The epoch that the leader proposes.
        epoch: Epoch,
        /// Only from a Quorate server, and only to a learner that sent an extension.
        mark: Option<Box<QuorateExtension>>,
    },
    /// ACKEPOCH (18): the learner accepts the epoch, and reports its history.
    AckEpoch {
        /// Its current epoch; `None` (-1) if it had accepted this epoch already, and must not be counted again.
        current: Option<Epoch>,
        /// The last zxid in its log.
        last: Zxid,
    },
    /// ACKEPOCH (18) from a Quorate server that is counted, but needs the leader's tree. Apache ZooKeeper reads it like
    /// any other.
    AckEpochForSnapshot {
        current: Epoch,
        /// The last zxid in its log.
        last: Zxid,
    },
    /// DIFF (13): the learner keeps its history, and the following txns complete it.
    Diff(Zxid, Option<PrevTxn>),
    /// TRUNC (14): the learner truncates its history to this zxid.
    Trunc(Zxid, Option<PrevTxn>),
    /// The next bytes of a long snapshot stream that is being received. More of them follow, and `Snap` has the last
    /// ones.
    SnapPart(Bytes),
    /// SNAP (15) with the stream after it: sessions, ACL table and nodes including the end marker, but without the
    /// signature `BenWasHere`, which the codec adds and checks.
    Snap {
        /// The last txn included in the stream.
        zxid: Zxid,
        /// The bytes of the stream after those of `SnapPart`.
        body: Bytes,
    },
    /// NEWLEADER (10): the end of the epoch's initial history.
    NewLeader {
        /// `epoch << 32`.
        zxid: Zxid,
        /// The text of the membership proposed last; `None` or empty from old leaders.
        config: Option<String>,
    },
    /// UPTODATE (12): the epoch is established.
    UpToDate,
    /// PROPOSAL (2): a new txn.
    Proposal(Proposal),
    /// ACK (3): this txn, or the history up to this NEWLEADER, is durable.
    Ack(Zxid),
    /// COMMIT (4): this txn is committed.
    Commit(Zxid),
    /// Replaces the COMMITs of several consecutive txns of one epoch. Only for a follower that accepts ranges.
    CommitRange { first: Zxid, last: Zxid },
    /// COMMITANDACTIVATE (9): commits a reconfig.
    CommitAndActivate {
        zxid: Zxid,
        /// The leader from now on.
        leader: ServerId,
    },
    /// INFORM (8): a committed txn, for an observer.
    Inform(Proposal),
    /// INFORMANDACTIVATE (19): a committed reconfig, for an observer.
    InformAndActivate {
        /// The leader from now on.
        leader: ServerId,
        proposal: Proposal,
    },
    /// PING (5) from a leader, with its last proposed zxid.
    Ping(Zxid),
    /// PING (5) from a learner, with the sessions that had traffic since the last one.
    Pong {
        /// The zxid of the leader's ping.
        zxid: Zxid,
        /// Session and negotiated timeout in ms.
        touched: Vec<(SessionId, i32)>,
    },
    /// PING (5) from a learner that reports its free disk space, as an identity, which other leaders ignore in a PING.
    SpaceReport(DiskSpace),
    /// PING (5) without a zxid from a leader or observer master: the writes for which a quorum has space, as an identity.
    /// Apache ZooKeeper never gets it.
    Room(WriteRoom),
    /// PING (5) from a learner that reports its memory limit in bytes, in the same way.
    MemoryLimit(u64),
    /// PING (5) from a learner whose disk has completed one of the several syncs of a write, in the same way.
    DiskProgress,
    /// REQUEST (1): a forwarded write.
    Request(ForwardedRequest),
    /// REVALIDATE (6) from a learner: asks whether a session is alive.
    Revalidate {
        session: SessionId,
        /// The negotiated timeout in ms.
        timeout_ms: i32,
    },
    /// REVALIDATE (6) from the leader: the reply.
    Revalidated {
        session: SessionId,
        /// Whether it is alive. If so, it belongs to the learner from now on.
        valid: bool,
        /// `None` if it is not, and from Apache ZooKeeper.
        info: Option<ResumeInfo>,
    },
    /// A learner requests a session for a connection. It replaces REVALIDATE between servers that accept claims.
    Claim(SessionId, Claim),
    /// The reply to the oldest claim: the connection's ticket from now on, or `None` if it does not get the session.
    Claimed(SessionId, Option<Ticket>, Option<ResumeInfo>),
    /// The leader has given a session to another connection, and a quorum may not get a record of that. Only between
    /// Quorate servers.
    MoveUnrecorded,
    /// A new epoch is being established, or has just been. Likewise.
    NewEpoch {
        /// Whether the new leader has heard from a quorum within the last second.
        has_quorum: bool,
    },
    /// The sender's last packet: a forwarded request will never get a txn if the learner's next synchronization lacks it.
    /// Only between Quorate servers.
    Dismiss,
    /// SYNC (7): the oldest pending sync of this learner is complete.
    Sync,
    /// A learner renews its lease. Only between Quorate servers.
    Renew,
    /// The oldest pending renewal of this learner is complete.
    Renewed {
        /// The sessions that it does not cover, in ascending order: their end is proposed but not committed, or the record
        /// of their move is deferred.
        closing: Vec<SessionId>,
    },
    /// Transfers leadership without an election. Only between Quorate servers: the receiver becomes leader, or follows
    /// the successor.
    TransferLeadership {
        /// The leader from now on.
        leader: ServerId,
        /// The last txn, which the successor has.
        last: Zxid,
        /// The election round to report.
        round: i64,
    },
}
