//! The pause: a server keeps its clients while it changes its leader, its observer master or, as a standby, its ensemble.
//!
//! Invariants:
//! * a write takes effect at most once, and in the order of its client;
//! * a global session keeps its connection into a new epoch only if that epoch's history has every move;
//! * no write, sync or renewal leaves before every kept connection has its session from the new leader;
//! * a connection waits for half of its timeout at most, and longer than a second or two only for a new epoch.
//!
//! See also: the rules (`docs/internals/replication.md`), the claims (`resume`).

use std::collections::{BTreeSet, VecDeque};

use tracing::{info, warn};

use crate::proto::Op;
use crate::replica::clients::Client;
use crate::replica::clients::forwarding::{ClientWrite, take_origin};
use crate::replica::close_reason::CloseReason;
use crate::replica::machine::{Replica, ReplyTo};
use crate::replica::prepare::Switch;
use crate::replica::resume::read_barriers::ReadBarriers;
use crate::replica::roles::role::ServingRole;
use crate::replica::sessions::guests::ClientPolicy;
use crate::tree::TxnHeader;
use quorate_base::{Epoch, Millis, Now, SessionId};
use quorate_zab::{ServerState, Standing};

/// Several times the length of an election. A voter may be the one that is cut off, and then only delays its clients.
const VOTER_PAUSE_MAX: Millis = Millis(1_000);
/// A server without a vote can join only after the voters.
const OBSERVER_PAUSE_MAX: Millis = Millis(2_000);
/// How long even a short session waits for the first sign of a new epoch. Its client may have used up half of its timeout
/// while the leader was silent.
const FIRST_SIGN_WAIT: Millis = Millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PauseCause {
    /// The role has ended without a word on its pending writes.
    Loss,
    /// Pending writes will never get a txn if the next synchronization lacks it.
    Dismissal,
    /// Like a dismissal, for a standby whose own ensemble elects its first leader.
    Promotion,
}

/// What the connections of a role rely on, and the next role must continue.
#[derive(Clone, Debug)]
pub(super) struct ServiceTerms {
    epoch: Epoch,
    keeper_flags: u16,
    policy: Option<ClientPolicy>,
    /// Whether a write that is lost in a crash can be sent again: this server has its request, and the leader has told
    /// it of the writes of earlier connections.
    can_resend: bool,
}

#[derive(Debug)]
pub(crate) struct Pause {
    since: Millis,
    cause: PauseCause,
    /// The terms of the old role. Only a promotion needs none.
    terms: Option<ServiceTerms>,
    /// The writes that the old role has forwarded or proposed, oldest first.
    in_flight: VecDeque<ClientWrite>,
    /// The writes that no leader has seen, oldest first.
    waiting: VecDeque<ClientWrite>,
}

impl Pause {
    pub fn defer(&mut self, write: ClientWrite) {
        self.waiting.push_back(write);
    }

    /// Returns the client whose write was in flight, and has led to `txn`.
    pub fn take_origin(&mut self, txn: &TxnHeader, barriers: &ReadBarriers) -> ReplyTo {
        take_origin(&mut self.in_flight, txn, barriers)
    }

    pub fn is_promotion(&self) -> bool {
        self.cause == PauseCause::Promotion
    }
}

impl Replica {
    /// Ends the role but keeps its clients, if that is possible. Otherwise the next status disconnects them.
    pub(crate) fn begin_pause(&mut self, now: Now, cause: PauseCause) {
        let terms = self.served_terms().cloned();
        let is_possible = terms.is_some() && self.obstacle_to_pause(now).is_none();
        if self.is_paused() || !is_possible && cause != PauseCause::Promotion {
            return;
        }
        let (in_flight, waiting) = match &mut self.role {
            ServingRole::Learning(learning) => (std::mem::take(&mut learning.forwarded), VecDeque::new()),
            ServingRole::Leading(leading) => leading.take_own_writes(),
            ServingRole::Idle => return,
        };
        self.role = ServingRole::Idle;
        self.pause_service(Pause { since: now.mono, cause, terms, in_flight, waiting });
        self.limit_lease();
        self.clients.barriers.on_paused();

        // The leader's reply to a connect request is lost with the role.
        for conn in self.clients.conns() {
            if self.clients.client(conn).is_some_and(|it| self.clients.conn_of(it.session) != Some(conn)) {
                self.drop_client(conn, CloseReason::SessionNotGranted);
            }
        }
        self.drop_clients_where(CloseReason::SessionMoved, |_, client| client.is_superseded);
        self.check_pause(now);
    }

    /// Closes the connections that must not wait any longer.
    pub(crate) fn check_pause(&mut self, now: Now) {
        let Some(pause) = self.serving.pause() else { return };
        let (duration, zab) = (now.mono.since(pause.since), &self.settings.zab);

        // All standbys pause together, so their clients have no better server.
        if pause.is_promotion() {
            if duration > Millis(zab.tick.0 * zab.sync_limit_ticks) {
                warn!("no leader after the promotion: closing client connections");
                self.abandon_pause(now, CloseReason::NoLeaderInTime);
            }
            return;
        }

        if let Some(reason) = self.obstacle_to_pause(now) {
            return self.abandon_pause(now, reason);
        }

        // No other server could serve these clients now, and the new leader will give each session a full timeout.
        if self.zab.sees_new_epoch(now) || self.is_in_next_epoch() {
            return self.drop_clients_where(CloseReason::HalfTimeout, |_, client| {
                duration.0 >= client.timeout.0 / 2
            });
        }

        let is_voter = self.zab.ensemble().is_voter(zab.id);
        if duration >= if is_voter { VOTER_PAUSE_MAX } else { OBSERVER_PAUSE_MAX } {
            self.abandon_pause(now, CloseReason::NoLeaderInTime);
        } else if duration >= FIRST_SIGN_WAIT {
            // These clients need the other half of their timeout to reach another server.
            self.drop_clients_where(CloseReason::HalfTimeout, |_, client| {
                client
                    .lease
                    .as_ref()
                    .is_none_or(|lease| now.mono.since(lease.covered()).0 >= client.timeout.0 / 2)
            });
        }
    }

    /// Claims the sessions of the kept connections in a role that has just begun to serve.
    pub(super) fn claim_sessions(&mut self, now: Now) {
        if let Some(reason) = self.obstacle_to_resume(now) {
            return self.abandon_pause(now, reason);
        }

        // No txn of the old epoch can commit any more if the next one lacks it.
        let old = self.serving.pause().and_then(|pause| pause.terms.as_ref());
        let can_resend = old.is_some_and(|terms| terms.can_resend) && self.is_in_next_epoch();
        self.drop_writes_in_doubt(|replica, write| !can_resend || !replica.is_resendable(write));
        self.drop_clients_without_session();

        // Only after a promotion may the leader accept no claims. A session then belongs to its first writer.
        if !self.zab.accepts_claims() {
            return;
        }
        for conn in self.clients.conns() {
            self.claim_session(now, conn);
        }
    }

    /// Handles a leader whose history may lack a move of the previous epoch. A client may then have read on a newer
    /// connection, and any write of its kept one would follow that read, also a write that has not arrived yet.
    pub(crate) fn on_moves_unknown(&mut self) {
        // Within one epoch, the leader has decided each move itself. A local session cannot move.
        if self.is_in_next_epoch() {
            self.drop_clients_where(CloseReason::MovesUnknown, |replica, client| {
                replica.is_global(client.session)
            });
        }
    }

    /// Sends the requests that have waited for the end of a pause.
    pub(super) fn send_paused_requests(&mut self, now: Now, pause: Pause) {
        let Pause { since, in_flight, waiting, .. } = pause;
        info!(paused = %now.mono.since(since), connections = self.clients.count(), "serving the kept connections again");
        self.release_outdated_reads(now);

        for write in in_flight.into_iter().chain(waiting) {
            // The client of a closed connection may have written through another one since.
            let holder = self.clients.conn_of(write.session);
            if holder.is_some_and(|holder| write.origin.conn().is_none_or(|conn| conn == holder)) {
                self.forward(now, write);
            } else {
                self.clients.closes.on_dropped(write.session, write.xid);
            }
        }

        // A sync changes nothing, so each pending one can simply be requested from the new leader.
        for session in self.clients.syncing_sessions().collect::<Vec<_>>() {
            self.forward_sync(now, session, 0, "/");
        }
    }

    /// Returns `None` if no connection can be kept into the current role, or beyond it.
    pub(super) fn current_terms(&self) -> Option<ServiceTerms> {
        let (ServerState::Leading(epoch)
        | ServerState::Following(_, epoch)
        | ServerState::Observing(_, epoch)) = self.status.current()
        else {
            return None;
        };
        let (keeper_flags, policy) = (self.keeper_flags().unwrap_or(0), self.guests.policy().cloned());
        let is_possible = self.settings.keeps_connections == Switch::On && self.zab.accepts_claims();
        let can_resend = matches!(self.role, ServingRole::Learning(_)) && self.zab.has_resume_info();
        is_possible.then_some(ServiceTerms { epoch, keeper_flags, policy, can_resend })
    }

    fn obstacle_to_pause(&self, now: Now) -> Option<CloseReason> {
        let zab = &self.settings.zab;
        if zab.standing == Standing::Member && self.zab.ensemble().role(zab.id).is_none() {
            Some(CloseReason::NotMember)
        } else if self.service.lease.has_lapsed(now.mono) {
            Some(CloseReason::LeaseLapsed)
        } else if !self.zab.disk_condition().is_complete() {
            Some(CloseReason::SnapshotNeeded)
        } else {
            self.zab.is_disk_hanging().then_some(CloseReason::DiskHangs)
        }
    }

    fn obstacle_to_resume(&self, now: Now) -> Option<CloseReason> {
        let pause = self.serving.pause().filter(|pause| !pause.is_promotion())?;
        let (Some(old), Some(new)) = (&pause.terms, self.current_terms()) else {
            return Some(CloseReason::ClaimsNotAccepted);
        };
        if !(old.epoch.0..=old.epoch.0 + 1).contains(&new.epoch.0) {
            Some(CloseReason::EpochMissed)
        } else if old.keeper_flags & !new.keeper_flags != 0 {
            Some(CloseReason::KeeperFlagsMissing)
        } else if old.policy != new.policy {
            Some(CloseReason::PolicyChanged)
        } else {
            self.obstacle_to_pause(now)
        }
    }

    /// Returns whether this server has a role in the epoch after the one in which it has served the kept clients.
    fn is_in_next_epoch(&self) -> bool {
        let old = self.serving.pause().and_then(|pause| pause.terms.as_ref());
        !matches!(self.role, ServingRole::Idle)
            && old.is_some_and(|old| self.zab.epochs().current.0 == old.epoch.0 + 1)
    }

    /// Returns whether a claim covers this write: it is of the connection that has its global session, and no earlier
    /// connection may have one pending.
    fn is_resendable(&self, write: &ClientWrite) -> bool {
        self.clients.conn_of(write.session).is_some_and(|conn| write.origin == ReplyTo::Request(conn))
            && self.is_global(write.session)
            && !self.clients.barriers.holds(write.session)
    }

    /// Closes the connection of each session that has a write in doubt for which `is_final` holds, and drops its writes.
    fn drop_writes_in_doubt(&mut self, is_final: impl Fn(&Replica, &ClientWrite) -> bool) {
        let Some(pause) = self.serving.pause().filter(|pause| pause.cause == PauseCause::Loss) else {
            return;
        };
        let final_writes = pause.in_flight.iter().filter(|write| is_final(self, write));
        let sessions: BTreeSet<SessionId> = final_writes.map(|write| write.session).collect();
        let Some(pause) = self.serving.pause_mut().filter(|_| !sessions.is_empty()) else { return };

        for write in pause.in_flight.iter().filter(|write| sessions.contains(&write.session)) {
            self.clients.closes.on_dropped(write.session, write.xid);

            // The leader knows no holder of a local session, so the write could overtake those of its next connection.
            self.locals.remove(write.session);
        }
        pause.in_flight.retain(|write| !sessions.contains(&write.session));
        self.drop_clients_where(CloseReason::WriteInDoubt, |_, client| sessions.contains(&client.session));
    }

    /// Closes the connections whose sessions are neither global, nor local, nor about to be upgraded.
    fn drop_clients_without_session(&mut self) {
        let writes =
            self.serving.pause().into_iter().flat_map(|pause| pause.in_flight.iter().chain(&pause.waiting));
        let mut upgrading: BTreeSet<SessionId> =
            writes.filter(|write| write.op == Op::CreateSession).map(|write| write.session).collect();

        // A member accepts only the session ids that it has lent to a guest on this link.
        if self.settings.zab.standing == Standing::Guest {
            upgrading.clear();
            self.locals.clear();
        }
        self.drop_clients_where(CloseReason::SessionUnknown, |replica, &Client { session, .. }| {
            !replica.is_global(session) && !replica.locals.has(session) && !upgrading.contains(&session)
        });
    }

    fn drop_clients_where(&mut self, reason: CloseReason, matches: impl Fn(&Replica, &Client) -> bool) {
        let matching = self.clients.granted().filter(|client| matches(self, client));
        let conns: Vec<_> = matching.filter_map(|client| self.clients.conn_of(client.session)).collect();
        if !conns.is_empty() {
            info!(
                reason = reason.to_string(),
                connections = conns.len(),
                "cannot keep the client connections: closing some"
            );
        }
        conns.into_iter().for_each(|conn| self.drop_client(conn, reason));
    }
}
