//! The lease under which this server answers clients: the event loop renews it, and connections check it.
//!
//! Invariants:
//! * traffic extends a [`SessionLease`] only once a renewal that began after its report has completed;
//! * a connection needs only the clock and these atomics to know that it must close, so it does even if the event loop
//!   hangs;
//! * a revoked lease is not renewed before this server begins to serve again.
//!
//! See also: what a renewal proves (`zab::lease`), the check (`conn`), `docs/internals/replication.md`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};

use super::client_sessions::ADMISSION_TIMEOUT;
use crate::replica::clients::Client;
use crate::replica::machine::Replica;
use quorate_base::{ConnId, Millis, Now, SessionId};
use quorate_zab::LeaseKind;
use quorate_zab::invariants::{Check, ensure};

const NEVER: Millis = Millis(u64::MAX);
/// Delay of the next renewal for a resumed session that the last one did not cover.
const RESUME_RETRY: Millis = Millis(50);

/// The lease of a server, as its connections see it. It has lapsed until the first renewal.
#[derive(Debug, Default)]
pub struct ServerLease {
    /// `syncLimit` after the start of the last completed renewal.
    expires: AtomicU64,
    /// Whether each [`SessionLease`] applies, too.
    limits_sessions: AtomicBool,
    /// The start of that renewal.
    renewed: AtomicU64,
}

impl ServerLease {
    /// Returns whether the tree may be too old for any client but a read-only one.
    pub fn has_lapsed(&self, now: Millis) -> bool {
        self.lapsed_at(now).is_some()
    }

    /// Returns when the lease has lapsed, which tells one lapse from the next; `None` while it is valid.
    pub fn lapsed_at(&self, now: Millis) -> Option<Millis> {
        Some(self.expires()).filter(|expires| now >= *expires)
    }

    pub fn expires(&self) -> Millis {
        Millis(self.expires.load(Relaxed))
    }

    /// Returns whether the tree is known to have every txn that was committed before `time`.
    pub fn is_current_at(&self, time: Millis) -> bool {
        self.renewed.load(Acquire) > time.0
    }

    /// Returns when `session` may have expired; `None` if this kind of lease says nothing about sessions.
    pub(crate) fn session_limit(&self, session: &SessionLease) -> Option<Millis> {
        self.limits_sessions.load(Acquire).then(|| session.expires())
    }

    /// Returns whether the client of `session` may be answered.
    pub(crate) fn allows(&self, now: Millis, session: &SessionLease) -> bool {
        !self.has_lapsed(now) && self.session_limit(session).is_none_or(|limit| now < limit)
    }
}

/// The proof that one connection's session is alive.
#[derive(Debug)]
pub struct SessionLease {
    timeout: Millis,
    /// The last traffic that a completed renewal has covered.
    covered: AtomicU64,
}

impl SessionLease {
    fn new(timeout: Millis, covered: Millis) -> SessionLease {
        SessionLease { timeout, covered: AtomicU64::new(covered.0) }
    }

    pub(crate) fn covered(&self) -> Millis {
        Millis(self.covered.load(Relaxed))
    }

    /// Returns when the proof ends. The last sixteenth of the timeout allows for clocks of different speeds.
    fn expires(&self) -> Millis {
        self.covered() + Millis(self.timeout.0 - self.timeout.0 / 16)
    }
}

impl PartialEq for SessionLease {
    fn eq(&self, other: &SessionLease) -> bool {
        (self.timeout, self.covered()) == (other.timeout, other.covered())
    }
}

/// A renewal that has not completed, with the traffic and the resumes that it covers.
#[derive(Debug)]
struct PendingRenewal {
    started: Millis,
    touches: Vec<(ConnId, Millis)>,
    resumed: Vec<ConnId>,
}

/// The event loop's side of the lease.
#[derive(Debug)]
pub(crate) struct LeaseRenewer {
    sync_limit: Millis,
    /// The start of the last completed renewal, and what it has proved; `None` before the first, and once revoked.
    renewed: Option<(Millis, LeaseKind)>,
    is_revoked: bool,
    /// Traffic since the last renewal began.
    touches: Vec<(ConnId, Millis)>,
    /// The connections whose reads wait for the next renewal.
    resumed: Vec<ConnId>,
    /// Oldest first.
    pending: VecDeque<PendingRenewal>,
    /// When the next renewal begins.
    due: Millis,
    /// From this time on, a ping begins it earlier.
    due_at_ping: Millis,
    /// When the current role began.
    role_started: Millis,
}

impl LeaseRenewer {
    pub fn new(sync_limit: Millis) -> LeaseRenewer {
        let (touches, pending) = (Vec::new(), VecDeque::new());
        LeaseRenewer {
            sync_limit,
            renewed: None,
            is_revoked: false,
            touches,
            resumed: Vec::new(),
            pending,
            due: NEVER,
            due_at_ping: NEVER,
            role_started: Millis(0),
        }
    }

    /// Records traffic, and schedules the renewal that covers it. The delay lets many sessions share one renewal.
    pub fn on_touched(&mut self, conn: ConnId, at: Millis, session: &SessionLease) {
        // The closer the session's lease is to its end, the shorter the delay.
        let delay = (session.timeout.0 / 16).min(session.expires().since(at).0 / 4);
        self.touches.push((conn, at));
        self.due = self.due.min(at + Millis(delay));
    }

    /// Returns whether a client with this session timeout can be admitted without the risk that a short stall closes
    /// its connection.
    pub fn is_recent(&self, now: Millis, timeout: Millis) -> bool {
        self.renewed.is_some_and(|(started, kind)| {
            kind == LeaseKind::Unlimited || now.since(started) <= self.recent_age(timeout)
        })
    }

    /// Schedules a renewal for a client that waits for its admission, unless a pending one will do.
    pub fn request_renewal(&mut self, now: Millis, timeout: Millis) {
        let age_max = Millis(self.recent_age(timeout).0 / 2);
        if self.pending.back().is_none_or(|renewal| now.since(renewal.started) > age_max) {
            self.due = self.due.min(now);
        }
    }

    /// Returns when the next renewal begins.
    pub fn due(&self) -> Millis {
        self.due
    }

    /// Schedules a renewal at once.
    pub fn renew_now(&mut self, now: Millis) {
        self.due = self.due.min(now);
    }

    /// Schedules a renewal for this time, which releases the reads of a resumed connection.
    pub fn confirm_resume(&mut self, conn: ConnId, at: Millis) {
        self.resumed.push(conn);
        self.due = self.due.min(at);
    }

    pub fn check_invariants(&self) -> Check {
        ensure(!self.is_revoked || self.renewed.is_none(), "a revoked lease is not renewed")?;
        ensure(
            self.pending.iter().is_sorted_by_key(|renewal| renewal.started),
            "renewals complete in the order of their starts",
        )
    }

    fn recent_age(&self, timeout: Millis) -> Millis {
        Millis(timeout.min(self.sync_limit).0 / 4)
    }

    /// Returns the lease of a session that is opened or resumed now. Every later leader gives it a full timeout from
    /// after the last renewal.
    pub fn new_session(&self, timeout: Millis) -> Arc<SessionLease> {
        Arc::new(SessionLease::new(timeout, self.renewed.map_or(Millis(0), |(started, _)| started)))
    }

    fn publish(&mut self, renewed: Option<(Millis, LeaseKind)>, shared: &ServerLease) {
        self.renewed = renewed;
        let expires = match renewed {
            None => Millis(0),
            Some((_, LeaseKind::Unlimited)) => NEVER,
            Some((started, LeaseKind::SyncLimit | LeaseKind::Full)) => started + self.sync_limit,
        };

        shared.expires.store(expires.0, Relaxed);
        let started =
            if expires == NEVER { NEVER } else { renewed.map_or(Millis(0), |(started, _)| started) };
        shared.renewed.store(started.0, Release);

        // Released, so that a connection that sees the flag also sees the traffic that was covered before.
        shared.limits_sessions.store(matches!(renewed, Some((_, LeaseKind::Full))), Release);
    }
}

impl Replica {
    /// Renews the lease at once in a role that has just begun.
    pub(crate) fn start_lease(&mut self, now: Now) {
        (self.lease.is_revoked, self.lease.due, self.lease.role_started) = (false, now.mono, now.mono);
        self.limit_lease();

        // Clients survive a pause, so the traffic that no completed renewal covers is reported to the new leader.
        let mut touches: Vec<_> = self.lease.pending.drain(..).flat_map(|renewal| renewal.touches).collect();
        touches.append(&mut self.lease.touches);
        touches.into_iter().for_each(|(conn, at)| self.on_touched(conn, at));
    }

    /// Limits the lease of a server that is no longer a quorum by itself. That must not wait for a renewal, which may
    /// never complete.
    pub(crate) fn limit_lease(&mut self) {
        if let Some((started, LeaseKind::Unlimited)) = self.lease.renewed
            && let Some(kind) = if self.is_paused() { Some(LeaseKind::Full) } else { self.zab.lease_kind() }
        {
            self.lease.publish(Some((started, kind)), &self.service.lease);
        }
    }

    pub(crate) fn renew_lease_if_due(&mut self, now: Now) {
        let is_due_at_ping = now.mono >= self.lease.due_at_ping && self.zab.has_pinged_at(now.mono);
        if now.mono < self.lease.due && !is_due_at_ping {
            return;
        }
        // During a pause, a renewal would cover traffic that the new link may not report yet.
        if self.lease.is_revoked || self.is_paused() || self.zab.lease_kind().is_none() {
            (self.lease.due, self.lease.due_at_ping) = (NEVER, NEVER); // until `start_lease`
            return;
        }

        // A renewal proves something only for the traffic that was reported before it began.
        let (touches, resumed) =
            (std::mem::take(&mut self.lease.touches), std::mem::take(&mut self.lease.resumed));
        self.lease.pending.push_back(PendingRenewal { started: now.mono, touches, resumed });

        // Without traffic the next one follows after a quarter of `syncLimit`, so that one delay does not let the lease
        // lapse. It moves by up to a tenth of that to share the wake-ups of a ping.
        let period = (self.lease.sync_limit.0 / 4).max(1);
        self.lease.due_at_ping = now.mono + Millis(period - period / 10);
        self.lease.due = now.mono + Millis(period + period / 10);
        self.zab.renew_lease(now);
    }

    /// Publishes the renewal that began at `started`, and admits the clients that waited for it.
    pub(crate) fn on_lease_renewed(&mut self, now: Now, started: Millis, closing: &[SessionId]) {
        let Some(kind) = self.zab.lease_kind().filter(|_| !self.lease.is_revoked) else { return };

        // A second renewal of the same millisecond has later traffic, which this one does not cover.
        let Some(index) = self.lease.pending.iter().position(|renewal| renewal.started == started) else {
            return;
        };

        // Earlier renewals that are still pending are covered by this one.
        let renewals: Vec<PendingRenewal> = self.lease.pending.drain(..=index).collect();
        for &(conn, at) in renewals.iter().flat_map(|renewal| &renewal.touches) {
            // If the session ended before the leader received this traffic, it is among `closing`, or its end is
            // applied by now and the client is gone.
            let client = self.clients.client(conn).filter(|it| closing.binary_search(&it.session).is_err());
            if let Some(session) = client.and_then(|client| client.lease.as_ref()) {
                session.covered.fetch_max(at.0, Relaxed);
            }
        }

        for conn in renewals.into_iter().flat_map(|renewal| renewal.resumed) {
            let Some(&Client { session, .. }) = self.clients.client(conn) else { continue };
            match closing.binary_search(&session) {
                Ok(_) => self.lease.confirm_resume(conn, now.mono + RESUME_RETRY),
                Err(_) => self.clients.barriers.on_renewed(session),
            }
        }

        self.lease.publish(Some((started, kind)), &self.service.lease);
        self.release_passed_reads(now);
        self.admit_deferred_clients(now);
    }

    /// Returns whether this server has a role in which it serves, but no lease for it. The first renewal of a role
    /// may take as long as clients wait for it.
    pub fn has_lease_lapsed(&self, now: Millis) -> bool {
        let is_starting = now < self.lease.role_started + ADMISSION_TIMEOUT;
        self.status.current().is_serving() && !is_starting && self.service.lease.has_lapsed(now)
    }

    /// Stops all replies at once, since the tree is wrong. A standalone server has no other tree, and continues.
    pub(crate) fn revoke_lease(&mut self) {
        if !self.status.is_standalone() {
            self.lease.is_revoked = true;
            self.lease.publish(None, &self.service.lease);
        }
    }
}
