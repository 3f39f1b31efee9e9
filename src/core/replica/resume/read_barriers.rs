//! The reads of a resumed connection wait until no write of the session's earlier connections can surprise them.
//!
//! Invariants:
//! * a barrier waits for a disk only if its session has a pending write;
//! * held reads are answered before a later write of their connection is applied;
//! * no barrier outlasts a pause, unless the reply to its claim has renewed it.
//!
//! See also: the proof (`docs/internals/replication.md`), the queue in which the reads wait (`clients::request_queue`).

use std::collections::BTreeMap;

use crate::replica::event::ConnectionMessage;
use crate::replica::machine::{Replica, ReplyTo};
use crate::replica::roles::role::ServingRole;
use crate::tree::{Tree, TxnHeader};
use quorate_base::{ConnId, Now, SessionId, Zxid};
use quorate_zab::ResumeInfo;

/// The barriers of this server's connections, by session.
#[derive(Debug, Default)]
pub(crate) struct ReadBarriers(BTreeMap<SessionId, ReadBarrier>);

/// What the reads of one connection wait for.
#[derive(Debug)]
struct ReadBarrier {
    conn: ConnId,
    /// The session's last write according to the leader, which the tree must have.
    last_write: Zxid,
    /// If the leader names none: the number of pending writes that this server has forwarded for earlier connections.
    forwarded: usize,
    /// Whether a renewal of the lease must still confirm the leader, and that a quorum knows of the move.
    needs_renewal: bool,
    /// Whether the role has ended, after which its writes may never come.
    is_outdated: bool,
}

impl ReadBarrier {
    fn is_passed(&self, applied: Zxid) -> bool {
        self.last_write <= applied && self.forwarded == 0 && !self.needs_renewal && !self.is_outdated
    }
}

impl ReadBarriers {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn holds(&self, session: SessionId) -> bool {
        !self.is_empty() && self.0.contains_key(&session)
    }

    /// Returns whether this txn is too early to be that of `origin`, whose xids may repeat those of earlier connections.
    #[inline]
    pub fn precedes(&self, txn: &TxnHeader, origin: ReplyTo) -> bool {
        let is_before = |it: &ReadBarrier| origin.conn() == Some(it.conn) && txn.zxid <= it.last_write;
        !self.is_empty() && self.0.get(&txn.session).is_some_and(is_before)
    }

    /// Records that the txn of a connection's write is applied next. Returns whether that connection has a barrier.
    pub fn on_write(&mut self, session: SessionId, conn: ConnId) -> bool {
        let Some(barrier) = self.0.get_mut(&session) else { return false };
        barrier.forwarded = barrier.forwarded.saturating_sub(1);
        barrier.conn == conn
    }

    /// Records a renewal that has begun after the connection got its barrier.
    pub fn on_renewed(&mut self, session: SessionId) {
        self.0.entry(session).and_modify(|barrier| barrier.needs_renewal = false);
    }

    pub fn on_paused(&mut self) {
        self.0.values_mut().for_each(|barrier| barrier.is_outdated = true);
    }

    pub fn remove(&mut self, session: SessionId) {
        self.0.remove(&session);
    }
}

impl Replica {
    /// Holds back the reads of a connection that gets an existing session, if they have anything to wait for.
    pub(super) fn hold_reads(
        &mut self,
        now: Now,
        conn: ConnId,
        session: SessionId,
        info: Option<ResumeInfo>,
    ) {
        let last_write = info.map_or(Zxid::ZERO, |info| info.last_write);
        let mut barrier =
            ReadBarrier { conn, last_write, forwarded: 0, needs_renewal: false, is_outdated: false };
        match (&self.role, info) {
            // The renewals of a standby wait for the disks. Its source's leader has confirmed the resume itself.
            (_, Some(_)) => barrier.needs_renewal = self.needs_lease() && self.zab.standby_status().is_none(),
            (ServingRole::Learning(learning), None) => {
                let writes = learning.forwarded.iter().filter(|write| write.session == session);
                barrier.forwarded = writes.filter(|write| write.origin != ReplyTo::Nobody).count();
            }
            (ServingRole::Leading(leading), None) => barrier.last_write = leading.last_proposal_of(session),
            (ServingRole::Idle, None) => {}
        }
        if barrier.is_passed(self.service.tree.read(Tree::zxid)) && !self.clients.barriers.holds(session) {
            return;
        }

        if barrier.needs_renewal {
            self.lease.confirm_resume(conn, now.mono);
        }
        self.clients.barriers.0.insert(session, barrier);
        self.send_to_client(conn, ConnectionMessage::HoldReads);
    }

    /// Answers the reads whose barriers are passed.
    pub(crate) fn release_passed_reads(&mut self, now: Now) {
        if !self.clients.barriers.is_empty() {
            let applied = self.service.tree.read(Tree::zxid);
            self.release_reads_where(now, |barrier| barrier.is_passed(applied));
        }
    }

    /// Answers the reads whose barriers have nothing left to wait for after a pause.
    pub(crate) fn release_outdated_reads(&mut self, now: Now) {
        self.release_reads_where(now, |barrier| barrier.is_outdated);
        self.release_passed_reads(now);
    }

    /// Removes the barrier of a connection, and answers its reads.
    pub(crate) fn release_reads(&mut self, now: Now, session: SessionId, conn: ConnId) {
        self.clients.barriers.remove(session);
        self.send_to_client(conn, ConnectionMessage::ReleaseReads);
        self.flush(now, conn);
    }

    fn release_reads_where(&mut self, now: Now, matches: impl Fn(&ReadBarrier) -> bool) {
        let matching = self.clients.barriers.0.iter().filter(|(_, barrier)| matches(barrier));
        for (session, conn) in matching.map(|(session, it)| (*session, it.conn)).collect::<Vec<_>>() {
            self.release_reads(now, session, conn);
        }
    }
}
