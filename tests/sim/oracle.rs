//! Checks the replies to clients against the committed history, each at its own zxid.
//!
//! In: requests when they are sent, replies when they arrive, the committed history. Out: a panic for a wrong
//! reply.
//!
//! Invariants:
//! * a write is linearizable: its zxid lies above every zxid that any client had seen when it was sent, and its
//!   result is what the model says at that zxid;
//! * a read shows the node as it was at the reply's zxid, and a read after `sync` nothing older than what any client had
//!   seen when the sync was sent;
//! * the writes and syncs of a session take effect in the order in which they were sent, over any number of
//!   connections, and its reads miss none of them;
//! * an acknowledged write is in the history once; a write without a reply may be there, but not twice, and
//!   not before it was sent; a write that was refused without a zxid never is.
//!
//! See also: the order of replies and watch events on a connection (`client`, `invariants::watches`).

mod expect;
mod order;
mod reads;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_base::{SessionId, Zxid};
use quorate_core::session::SessionMode;

use self::order::SessionOrder;
use crate::acl::Identities;
use crate::invariants::leases::Leases;
use crate::invariants::{local_sessions, reaping};
use crate::keeper::Dialect;
use crate::model::Model;
use crate::queue::Micros;
use crate::request::Request;
use crate::setup::Rules;
use crate::wire::{self, Change, DeleteCause, Reply, Txn};

/// Error codes that a correct server may return for the requests of this test.
pub mod code {
    pub const SYSTEM_ERROR: i32 = -1;
    /// For the parts of a multi after the one that failed.
    pub const RUNTIME_INCONSISTENCY: i32 = -2;
    /// An unknown or disabled operation.
    pub const UNIMPLEMENTED: i32 = -6;
    pub const BAD_ARGUMENTS: i32 = -8;
    /// There is no quorum of the new membership.
    pub const NEW_CONFIG_NO_QUORUM: i32 = -13;
    pub const RECONFIG_IN_PROGRESS: i32 = -14;
    pub const NO_NODE: i32 = -101;
    pub const NO_AUTH: i32 = -102;
    pub const BAD_VERSION: i32 = -103;
    /// The parent is ephemeral.
    pub const NO_CHILDREN_FOR_EPHEMERALS: i32 = -108;
    pub const NODE_EXISTS: i32 = -110;
    pub const NOT_EMPTY: i32 = -111;
    /// The session is closed.
    pub const SESSION_EXPIRED: i32 = -112;
    pub const INVALID_ACL: i32 = -114;
    /// The session is on another server.
    pub const SESSION_MOVED: i32 = -118;
    /// The server is in read-only mode.
    pub const NOT_READ_ONLY: i32 = -119;
    /// The session is local.
    pub const EPHEMERAL_ON_LOCAL: i32 = -120;
    pub const NO_WATCHER: i32 = -121;
    pub const QUOTA_EXCEEDED: i32 = -125;
    /// Not executed, for lack of disk space.
    pub const THROTTLED: i32 = -127;
}

/// A request for which a reply has arrived, with the state of its client when it was sent.
#[derive(Clone, Copy, Debug)]
pub struct SentRequest<'a> {
    pub request: &'a Request,
    /// When it was sent.
    pub at: Micros,
    /// The lowest zxid that a read may show, after a sync on the same connection; zero without one.
    pub floor: Zxid,
    /// The identities of the connection when it was sent.
    pub identities: Identities,
    /// Whether the server is in read-only mode.
    pub is_read_only: bool,
    /// Whether the client is connected to a guest or a relay.
    pub has_sidecar: bool,
    /// That of the connection when the reply arrives.
    pub dialect: Dialect,
}

/// What is known about the leader's decision on a txn.
#[derive(Clone, Copy, Debug)]
pub struct LeaderDecision {
    /// The last zxid that the leader had applied: at least, and at most.
    pub applied: (Zxid, Zxid),
    /// Whether a disk of a quorum may have been full.
    pub may_be_full: bool,
}

/// A write that was sent.
#[derive(Clone, Debug)]
struct SentWrite {
    request: Request,
    identities: Identities,
    /// The highest zxid that any client had seen when it was sent.
    floor: Zxid,
    /// Its zxid in the history.
    zxid: Option<Zxid>,
    /// Whether it was refused before its execution.
    is_refused: bool,
}

/// The result of a txn.
#[derive(Clone, Debug)]
struct TxnResult {
    session: SessionId,
    xid: i32,
    /// The error, 0 for none.
    err: i32,
    /// Of a multi: the error of each part.
    parts: Vec<i32>,
}

/// The expected state, against which replies are checked.
#[derive(Clone)]
pub struct Oracle {
    /// The committed history, replayed.
    pub model: Model,
    pub leases: Leases,
    /// The settings of this run.
    rules: Rules,
    /// The highest zxid that any client has seen in a reply.
    seen: Zxid,
    writes: BTreeMap<(SessionId, i32), SentWrite>,
    /// Acknowledged writes by zxid: at the end each must be in the history.
    acknowledged: BTreeMap<Zxid, (SessionId, i32)>,
    /// The result of the txn at each zxid.
    txns: BTreeMap<Zxid, TxnResult>,
    order: SessionOrder,
    /// Sessions that requested an ephemeral node.
    ephemeral_sessions: BTreeSet<SessionId>,
    /// Whether a disk was ever full.
    pub had_full_disk: bool,
    /// Number of requests with a reply.
    pub replies: u64,
    /// When the last acknowledged write had been sent.
    pub last_write_sent: Micros,
    /// Number of replies to each operation.
    pub by_op: BTreeMap<i32, u64>,
    /// Writes that were refused for a quota.
    pub over_quota: u64,
    /// Reaped containers and nodes with a time to live.
    pub reaped: u64,
    /// Writes that were refused by a server in read-only mode, or for lack of disk space.
    pub rejected: u64,
}

impl Oracle {
    /// Creates an oracle without any history.
    pub fn new(rules: Rules) -> Oracle {
        Oracle {
            model: Model::new(),
            leases: Leases::new(rules.sync_limit),
            rules,
            seen: Zxid::ZERO,
            writes: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            txns: BTreeMap::new(),
            order: SessionOrder::default(),
            ephemeral_sessions: BTreeSet::new(),
            had_full_disk: false,
            replies: 0,
            last_write_sent: Micros(0),
            by_op: BTreeMap::new(),
            over_quota: 0,
            reaped: 0,
            rejected: 0,
        }
    }

    /// Records a request. Returns the highest zxid that any client has seen.
    pub fn on_sent(
        &mut self,
        session: SessionId,
        xid: i32,
        request: &Request,
        identities: Identities,
    ) -> Zxid {
        if request.is_write() && *request != Request::Close {
            let (request, floor) = (request.clone(), self.seen);
            if request.wants_ephemeral() {
                self.ephemeral_sessions.insert(session);
            }
            let write = SentWrite { request, identities, floor, zxid: None, is_refused: false };
            let earlier = self.writes.insert((session, xid), write);
            assert!(earlier.is_none(), "the client uses {xid} twice in {session}");
        }
        self.seen
    }

    /// Returns whether a session requested an ephemeral node, so that it may be global.
    pub fn requested_ephemeral(&self, session: SessionId) -> bool {
        self.ephemeral_sessions.contains(&session)
    }

    /// Checks and applies a committed txn.
    pub fn on_committed(&mut self, txn: Bytes, decision: LeaderDecision) {
        let txn = wire::txn(txn).unwrap_or_else(|err| panic!("a committed txn cannot be read: {err}"));

        match &txn.change {
            Change::CreateSession { .. } => {
                let need = match self.requested_ephemeral(txn.session) {
                    true => local_sessions::SessionNeed::Ephemeral,
                    false => local_sessions::SessionNeed::Nothing,
                };
                local_sessions::assert_may_be_global(self.rules.local_sessions, txn.zxid, txn.session, need);
            }
            Change::CloseSession { .. } => {}
            Change::Delete { path, cause: DeleteCause::Reaped } => {
                let ended = (txn.zxid, txn.time, path.as_str());
                reaping::check(&self.model, self.rules.reaping, ended, decision.applied);
                self.reaped += 1;
            }
            // The leader's record of a session that has changed hands. No client has a negative xid.
            Change::Error(code::SESSION_MOVED) if txn.cxid < 0 => {}
            // The reaping of a node that was no longer due.
            Change::Error(_) if txn.session == SessionId::NONE && txn.cxid == 0 => {}
            Change::Error(_)
            | Change::Create { .. }
            | Change::Delete { cause: DeleteCause::Client, .. }
            | Change::SetData { .. }
            | Change::SetAcl { .. }
            | Change::Check
            | Change::Reconfig { .. }
            | Change::Multi(_) => self.check_requested(&txn, decision),
        }

        self.model.apply(&txn);
        let (err, parts) = match &txn.change {
            Change::Error(err) => (*err, Vec::new()),
            Change::Multi(parts) => (0, writes::part_errors(parts)),
            _ => (0, Vec::new()),
        };
        self.txns.insert(txn.zxid, TxnResult { session: txn.session, xid: txn.cxid, err, parts });
    }

    /// Checks that a write is in the history once, after it was sent, as it was sent, and with the right
    /// result.
    fn check_requested(&mut self, txn: &Txn, decision: LeaderDecision) {
        let key = (txn.session, txn.cxid);

        let Some(write) = self.writes.get_mut(&key) else {
            panic!("{} was never requested: {txn:?}", txn.zxid);
        };

        assert!(
            write.zxid.is_none(),
            "at most once: {} repeats the write of {:?}: {txn:?}",
            txn.zxid,
            write.zxid
        );
        assert!(!write.is_refused, "{} was refused, but is committed: {txn:?}", txn.zxid);
        assert!(
            write.floor < txn.zxid,
            "{} was sent when clients had seen {}: {txn:?}",
            txn.zxid,
            write.floor
        );
        write.zxid = Some(txn.zxid);

        // The writes of a session take effect in the order in which they were sent.
        let has_failed = match &txn.change {
            Change::Error(_) => true,
            Change::Multi(parts) => parts.iter().any(|part| matches!(part, Change::Error(_))),
            _ => false,
        };
        if !has_failed {
            self.order.on_write(txn.session, txn.cxid, txn.zxid);
        }

        let write = write.clone();
        self.over_quota += u64::from(expect::check(self, txn, &write.request, write.identities, decision));
    }

    /// Checks the reply to a request.
    pub fn on_reply(&mut self, session: SessionId, sent: &SentRequest<'_>, reply: &mut Reply) {
        self.replies += 1;
        *self.by_op.entry(sent.request.op()).or_default() += 1;
        if self.check_rejection(session, sent, reply) {
            return;
        }

        if sent.request.is_write() {
            self.on_written(session, sent, reply);
        } else {
            assert!(
                reply.zxid >= sent.floor || !sent.request.reflects_state(),
                "sync: a read after it shows {}, and {} was seen before it: {:?}",
                reply.zxid,
                sent.floor,
                sent.request
            );
            self.on_read(session, sent, reply);
            if *sent.request == Request::Sync && reply.err == 0 {
                self.order.on_sync(session, reply.xid, reply.zxid);
            } else if matches!(
                sent.request,
                Request::Get { .. }
                    | Request::Exists { .. }
                    | Request::Children { .. }
                    | Request::MultiRead(_)
                    | Request::GetAcl { .. }
                    | Request::Ephemerals { .. }
                    | Request::Count { .. }
            ) && !sent.is_read_only
            {
                self.order.on_read(session, reply.xid, reply.zxid);
            }
        }

        self.observe(reply.zxid);
    }

    /// Records the state that a reply shows. The start of an epoch does not count: replies of the leader show
    /// it, those of its learners do not.
    fn observe(&mut self, zxid: Zxid) {
        if zxid.counter() != 0 {
            self.seen = self.seen.max(zxid);
        }
    }

    /// Returns whether a request was refused before its execution: by a server in read-only mode, or for lack of disk
    /// space. It may not be in the history, and the reply still shows a state.
    fn check_rejection(&mut self, session: SessionId, sent: &SentRequest<'_>, reply: &Reply) -> bool {
        let request = sent.request;
        let is_change = request.is_write() && *request != Request::Close;
        let is_right = match reply.err {
            code::NOT_READ_ONLY => sent.is_read_only && (is_change || *request == Request::Sync),
            code::SYSTEM_ERROR | code::THROTTLED => {
                let key = (session, reply.xid);
                if self.txns.get(&reply.zxid).is_some_and(|txn| (txn.session, txn.xid) == key) {
                    return false; // its leader refused it with a zxid
                }
                request.is_write()
                    && self.had_full_disk
                    && sent.dialect.is_code_for(code::THROTTLED, reply.err)
            }
            _ => {
                let is_read = !is_change && *request != Request::Sync;
                assert!(
                    !sent.is_read_only || is_read,
                    "a read-only server replied to {request:?} with {}",
                    reply.err
                );
                return false;
            }
        };
        assert!(is_right, "{request:?} is refused with {} without a reason", reply.err);

        if let Some(write) = self.writes.get_mut(&(session, reply.xid)) {
            assert!(
                write.zxid.is_none(),
                "{request:?} is refused with {} but is committed at {:?}",
                reply.err,
                write.zxid
            );
            write.is_refused = true;
        }

        self.rejected += 1;
        self.observe(reply.zxid);
        true
    }

    /// Returns whether the state at this zxid was committed.
    pub fn is_committed(&self, zxid: Zxid) -> bool {
        zxid.counter() == 0 || zxid == Zxid::NONE || self.txns.contains_key(&zxid)
    }

    /// Returns the number of a session's writes that were acknowledged without an error.
    pub fn successful_writes(&self, session: SessionId) -> usize {
        self.acknowledged.iter().filter(|(zxid, (of, _))| *of == session && self.txns[zxid].err == 0).count()
    }

    /// Returns the highest zxid that any client has seen.
    pub fn seen(&self) -> Zxid {
        self.seen
    }

    /// Returns whether a session may be known to one server only.
    pub fn may_be_local(&self, session: SessionId) -> bool {
        self.rules.local_sessions != SessionMode::Global
            && !self.model.sessions().contains_key(&session)
            && self.model.closed_at(session).is_none()
    }

    /// Checks at the end that every acknowledged write is in the history, and that no client saw anything
    /// beyond it.
    pub fn on_end(&self) {
        for (zxid, (session, xid)) in &self.acknowledged {
            let found = self.txns.get(zxid).map(|txn| (txn.session, txn.xid));
            assert!(
                found == Some((*session, *xid)),
                "{zxid}, acknowledged to {session}, is not in the history"
            );
        }

        let begun = Zxid::new(self.seen.epoch(), 0);
        assert!(
            self.seen <= self.model.last.max(begun),
            "clients saw {}, and the history ends at {}",
            self.seen,
            self.model.last
        );
    }
}

fn read<T>(result: Result<T, wire::DecodeError>) -> T {
    result.unwrap_or_else(|err| panic!("a reply cannot be read: {err}"))
}
