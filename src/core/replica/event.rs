//! Inputs and outputs of a replica.
//!
//! Both are plain data, so that a run can be printed, recorded and replayed.
//!
//! Invariants:
//! * the server begins effects in the order given;
//! * messages to one link arrive in order and without a gap, or the link is reported down.
//!
//! See also: handling events (`machine`), performing effects (`quorate-server`).

use std::sync::Arc;

use bytes::Bytes;

use super::close_reason::CloseReason;
use super::keeper::KeeperOffer;
use super::read::{LocalRequest, Reply};
use super::sessions::lease::SessionLease;
use crate::proto::request::ReconfigRequest;
use crate::proto::{ConnectRequest, ConnectResponse, Id, Op, Request};
use crate::tree::{ExceededLimit, NodeIndex, NodeLocation, Schemes, TreeSnapshot};
use quorate_base::{
    ConnId, DiskSpace, EnsembleConfig, LinkId, LogPosition, Millis, ServerId, SessionId, Write, WriteSeq,
    Zxid,
};
use quorate_zab::Input;
use quorate_zab::effects::ServerState;
use quorate_zab::packet::Packet;
use quorate_zab::vote::Notification;

/// An input of the replica.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// Time has passed. Comes at least every 50 ms, and at once while `Replica::has_backlog`.
    Tick,
    /// An event of the protocol between servers, other than packets: links, votes, durable writes.
    Zab(Input),
    /// Packets that arrived together on a link. Their txns are logged, committed and applied together.
    Packets(LinkId, Vec<Packet>),
    /// The snapshot of `Effect::TakeSnapshot` is durable, or could not be written.
    SnapshotEnded,
    /// A client has sent its connect request.
    ClientConnected(ConnId, ConnectRequest),
    /// Requests of a client that the event loop must order: writes, syncs, and reads between them.
    Requests(ConnId, Vec<ClientRequest>),
    /// A connection with a session had traffic at this time. It reports traffic at least once per half tick, and per
    /// eighth of the session's timeout.
    SessionTouched(ConnId, Millis),
    ClientDisconnected(ConnId),
    /// The free space of this server's disk has changed.
    DiskSpace(DiskSpace),
    /// Renew the lease now, which shows that the tree is current.
    RenewLease,
    /// This server is about to stop: its observers and guests should move to another member.
    PrepareStop,
    /// Transfer leadership to this voter, or to the best one.
    TransferLeadership(Option<ServerId>),
    /// Change the membership without a client. Ignored unless this server leads, and can propose the change now.
    Reconfig(Box<ReconfigRequest>),
}

/// A request that passes through the event loop.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientRequest {
    pub xid: i32,
    /// Request size in bytes; for reads, plus the estimated reply.
    pub bytes: u32,
    /// `bytes`, plus the size of the identities that a learner forwards with a write. It counts against the
    /// connection's limit until the reply.
    pub pending_bytes: u32,
    pub kind: RequestKind,
    /// The connection's identities when the request was read.
    pub identities: Arc<Vec<Id>>,
}

/// A request, by how the event loop handles it.
#[derive(Clone, Debug, PartialEq)]
pub enum RequestKind {
    /// A request that the leader orders: a write, or the closing of the session.
    Write {
        op: Op,
        request: Request,
        /// The request's body as received, for the leader.
        body: Bytes,
        /// The location of the node of a `setData`; `None` if it must be looked up.
        seen: Option<NodeLocation>,
    },
    /// A multi that cannot be decoded, but for which ZooKeeper uses a zxid.
    MalformedMulti {
        /// Its body, if every leader replies to it with an error. `None` if no leader may
        /// see it, since it would stop the pipeline of Apache ZooKeeper. Then a learner replies by itself, and only a
        /// server that decides uses a zxid.
        body: Option<Bytes>,
    },
    /// Waits until this server has applied what its leader had committed.
    Sync(Option<String>),
    /// A request that this server executes itself, once the client's earlier requests have their replies.
    Local(LocalRequest),
}

impl RequestKind {
    /// Returns the position and the path of a `setData` node that the connection has looked up.
    pub(super) fn seen(&self) -> Option<(NodeIndex, &str)> {
        let RequestKind::Write { request: Request::SetData { path, .. }, seen, .. } = self else {
            return None;
        };
        Some(((*seen)?.place, path.as_deref()?))
    }
}

/// An output of the replica: I/O for the server to perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Make this durable and report its number.
    Write(WriteSeq, Write),
    /// Send a packet on the quorum port.
    Send(LinkId, Packet),
    /// Send the same packets on each of these links.
    SendAll(Vec<LinkId>, Vec<Packet>),
    /// Send this tree as a SNAP packet in the order of the link's packets.
    SendSnapshot(LinkId, TreeSnapshot),
    /// Read a part of the log from this position, for the peer of this link.
    ReadLog(LinkId, LogPosition),
    /// Send a notification on the election port. A newer one replaces a queued one.
    Vote(ServerId, Notification),
    /// Connect to the quorum port of this server.
    Dial(ServerId),
    /// Connect to the observer master port of this server.
    DialMaster(ServerId),
    /// Close this link.
    DropLink(LinkId),
    /// Write this tree as a snapshot file. All its txns are already durable in the log.
    TakeSnapshot(TreeSnapshot),
    /// Record on the disk that the log is committed up to this txn. Nothing waits for that.
    MarkCommitted(Zxid),
    /// Drop this image in the background. It is the last owner of a tree's nodes, and freeing millions of them takes
    /// long.
    Release(TreeSnapshot),
    /// Send a message to a connection: `ConnectionCore::on_message`.
    SendToClient(ConnId, ConnectionMessage),
    /// Notify these connections of events up to this txn, by `ConnectionMessage::Notify`.
    Notify(Zxid, Vec<ConnId>),
    /// The role of this server.
    Status(ServerState),
    /// Whether the client port is open from now on. It is closed at the start.
    Admission(Admission),
    /// A pause begins or ends: for the statistics.
    Pause(PauseChange),
    /// The effective membership changed.
    Ensemble(EnsembleConfig),
    /// A write exceeded a limit of a quota, or was refused for it.
    QuotaExceeded(ExceededLimit),
    /// These ephemeral nodes were deleted with their sessions: for the audit log, if it is enabled.
    EphemeralsDeleted(Vec<(SessionId, String)>),
    /// The result of `Event::TransferLeadership`.
    TransferFinished(Result<ServerId, String>),
}

/// What the client port does with connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It passes them to the event loop, which may still refuse or delay a client.
    Accept,
    /// It closes them after their last replies, and answers only four-letter words.
    CloseAll,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseChange {
    Began,
    /// The clients are served again.
    Resumed,
    /// The clients are disconnected.
    Abandoned,
}

/// A message of the event loop for a connection.
#[derive(Clone, Debug, PartialEq)]
pub enum ConnectionMessage {
    /// The schemes of this guest's ensemble, which replace the settings for the client.
    Schemes(Arc<Schemes>),
    /// The client may use the extensions of ClickHouse Keeper.
    Keeper(KeeperOffer),
    /// The lease of the session that is granted next. Standalone servers and read-only clients need none.
    Lease(Arc<SessionLease>),
    /// The server's lease has lapsed: an idle connection must check it, too.
    CheckLease,
    /// Reads of the tree must go to the event loop, where they wait for writes of the session's earlier connections.
    HoldReads,
    /// The connection answers its reads itself again.
    ReleaseReads,
    /// The reply to the connect request: a session, or a refusal.
    Connected(ConnectResponse),
    /// The replies to the oldest requests in the event loop.
    Replies(Replies),
    /// The mailbox has events of txns up to this one.
    Notify(Zxid),
    /// The relay on this connection should move to another member.
    Notice,
    /// The next write is a lock's, and is refused for want of disk space or memory. Its reply follows.
    LockWriteRefused,
    /// The event loop has given up the client.
    Disconnect(CloseReason),
    /// Close the connection, for a reason outside the event loop.
    Close(CloseMode),
}

impl ConnectionMessage {
    /// Returns whether this message ends the connection without the replies that are queued.
    pub fn closes_at_once(&self) -> bool {
        matches!(self, ConnectionMessage::Close(CloseMode::Immediate))
            || matches!(self, ConnectionMessage::Disconnect(reason) if reason.mode() == CloseMode::Immediate)
    }
}

/// How a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseMode {
    /// After every queued reply is written.
    Graceful,
    /// Like `Graceful`, but the client sees the end only after this time, so that it does not return at once.
    Delayed(Millis),
    /// At once.
    Immediate,
}

/// Whether a connection stays open after a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterReply {
    KeepOpen,
    /// Close the connection once the reply is written.
    Close,
}

/// Replies to requests that passed through the event loop, oldest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replies {
    /// The replies, grouped by their state. Never empty.
    pub runs: Vec<ReplyRun>,
    /// The frames, including their lengths. Large replies have none.
    pub frames: Bytes,
    /// The sum of their requests' `pending_bytes`.
    pub pending_bytes: usize,
    pub then: AfterReply,
}

/// Consecutive replies with the same state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplyRun {
    /// Watch events up to this txn are sent before the replies, later ones after them.
    pub state: Zxid,
    pub count: usize,
    /// The size of their frames.
    pub bytes: usize,
    /// The last of the replies, if it is large. The connection encodes it, so that the event loop copies nothing.
    pub large: Option<Box<Reply>>,
}

impl Replies {
    pub fn count(&self) -> usize {
        self.runs.iter().map(|run| run.count).sum()
    }

    /// Returns each frame, including its length; `None` for a large reply.
    pub fn each(&self) -> impl Iterator<Item = Option<&[u8]>> {
        let mut remaining = &self.frames[..];
        let mut next_frame = move || {
            let len = u32::from_be_bytes(*remaining.first_chunk()?) as usize;
            remaining.split_off(..4 + len)
        };
        let is_large = self
            .runs
            .iter()
            .flat_map(|run| (1..=run.count).map(|nth| nth == run.count && run.large.is_some()));
        is_large.map(move |is_large| if is_large { None } else { next_frame() })
    }
}

/// The session that a connection was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NegotiatedSession {
    pub session: SessionId,
    pub timeout: Millis,
}

impl NegotiatedSession {
    /// Returns the interval at which traffic is reported to the event loop; `default` is that of long sessions. An idle
    /// client pings three times within its timeout, and each of the pings counts.
    pub fn touch_every(&self, default: Millis) -> Millis {
        default.min(Millis(self.timeout.0 / 8))
    }
}
