//! The pause: a server keeps its clients while it changes its leader, its observer master or, as a standby, its ensemble.
//!
//! Invariants:
//! * a write takes effect at most once, and in the order of its client;
//! * no write, sync or renewal leaves before every kept connection has its session from the new leader;
//! * a pause has a time limit, after which the connections close.
//!
//! See also: the rules (`docs/internals/replication.md`), the leader's side (`claims`).

use std::collections::{BTreeSet, VecDeque};

use tracing::{info, warn};

use super::role::ServingRole;
use crate::proto::Op;
use crate::replica::clients::Client;
use crate::replica::clients::forwarding::{ClientWrite, take_origin};
use crate::replica::event::{CloseMode, Effect, PauseChange};
use crate::replica::machine::{Replica, ReplyTo};
use crate::replica::prepare::Switch;
use crate::replica::sessions::guests::ClientPolicy;
use crate::tree::TxnHeader;
use quorate_base::{Epoch, Millis, Now, SessionId};
use quorate_zab::{Claim, ServerState, Standing};

/// Several times the length of an election. A voter may be the one that is cut off, and then only delays its clients.
const VOTER_PAUSE_MAX: Millis = Millis(1_000);
/// A server without a vote can join only after the voters.
const OBSERVER_PAUSE_MAX: Millis = Millis(2_000);
/// How long a voter's writes in doubt wait for a new leader. They may already have waited for a silent leader, and most of them
/// close their connections anyway.
const DOUBT_MAX: Millis = Millis(300);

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
#[derive(Debug)]
pub(crate) struct ServiceTerms {
    epoch: Epoch,
    keeper_flags: u16,
    policy: Option<ClientPolicy>,
}

#[derive(Debug)]
pub(crate) struct Pause {
    since: Millis,
    cause: PauseCause,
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
    pub fn take_origin(&mut self, txn: &TxnHeader) -> ReplyTo {
        take_origin(&mut self.in_flight, txn)
    }

    pub fn is_promotion(&self) -> bool {
        self.cause == PauseCause::Promotion
    }
}

impl Replica {
    pub(crate) fn is_paused(&self) -> bool {
        self.pause.is_some()
    }

    /// Ends the role but keeps its clients, if that is possible. Otherwise the next status disconnects them.
    pub(crate) fn begin_pause(&mut self, now: Now, cause: PauseCause) {
        let is_possible = self.terms.is_some() && self.obstacle_to_pause(now).is_none();
        if self.is_paused() || !is_possible && cause != PauseCause::Promotion {
            return;
        }
        let (in_flight, waiting) = match &mut self.role {
            ServingRole::Learning(learning) => (std::mem::take(&mut learning.forwarded), VecDeque::new()),
            ServingRole::Leading(leading) => leading.take_own_writes(),
            ServingRole::Idle | ServingRole::ReadOnly(_) => return,
        };
        self.role = ServingRole::Idle;
        self.pause = Some(Pause { since: now.mono, cause, in_flight, waiting });
        self.effects.push(Effect::Pause(PauseChange::Began));
        self.limit_lease();

        // The leader's reply to a connect request is lost with the role.
        for conn in self.clients.conns() {
            if self.clients.client(conn).is_some_and(|it| self.clients.conn_of(it.session) != Some(conn)) {
                self.drop_client(conn, CloseMode::Immediate);
            }
        }
        self.drop_clients_where("the session has moved", |_, client| client.is_superseded);
        self.check_pause(now);
    }

    /// Closes the connections that must not wait any longer.
    pub(crate) fn check_pause(&mut self, now: Now) {
        let Some(pause) = &self.pause else { return };
        let (duration, zab) = (now.mono.since(pause.since), &self.settings.zab);

        // All standbys pause together, so their clients have no better server.
        if pause.is_promotion() {
            if duration > Millis(zab.tick.0 * zab.sync_limit_ticks) {
                warn!("no leader after the promotion: closing client connections");
                self.abandon_pause(now, "no leader in time");
            }
            return;
        }

        let is_voter = self.zab.ensemble().is_voter(zab.id);
        if is_voter && duration >= DOUBT_MAX {
            self.drop_writes_in_doubt();
        }

        let limit = if is_voter { VOTER_PAUSE_MAX } else { OBSERVER_PAUSE_MAX };
        match self
            .obstacle_to_pause(now)
            .or((duration >= limit).then_some("not in sync with a leader in time"))
        {
            Some(reason) => self.abandon_pause(now, reason),
            // These clients need the other half of their timeout to reach another server.
            None => self.drop_clients_where("half of the session timeout has passed", |_, client| {
                client
                    .lease
                    .as_ref()
                    .is_none_or(|lease| now.mono.since(lease.covered()).0 >= client.timeout.0 / 2)
            }),
        }
    }

    /// Ends a pause by closing the connections.
    pub(crate) fn abandon_pause(&mut self, now: Now, reason: &str) {
        if self.pause.take().is_none() {
            return;
        }
        info!(reason, connections = self.clients.count(), "cannot keep the client connections: closing them");
        self.clients.flush_all(&self.service.tree, &mut self.effects);
        self.disconnect_clients(CloseMode::Immediate);
        self.effects.push(Effect::Pause(PauseChange::Abandoned));
        self.begin_service(now);
    }

    /// Claims the sessions of the kept connections in a role that has just begun to serve.
    pub(crate) fn claim_sessions(&mut self, now: Now) {
        if let Some(reason) = self.obstacle_to_resume(now) {
            return self.abandon_pause(now, reason);
        }
        self.drop_writes_in_doubt();
        self.drop_clients_without_session();

        // Only after a promotion may the leader accept no claims. A session then belongs to its first writer.
        if !self.zab.accepts_claims() {
            return;
        }
        for conn in self.clients.conns() {
            let Some(client) = self.clients.client(conn).filter(|it| self.is_global(it.session)) else {
                continue;
            };
            let (session, ticket) = (client.session, client.ticket.unwrap_or_default());
            if let ServingRole::Learning(_) = self.role {
                self.send_claim(conn, session, ticket);
            } else if let Some(ticket) =
                self.decide_claim(now, self.settings.zab.id, session, Claim::Kept(ticket))
            {
                self.clients.set_ticket(conn, Some(ticket));
            } else {
                self.drop_client(conn, CloseMode::Immediate);
            }
        }
    }

    /// Ends the pause once all claims have their replies, and sends the requests that have waited.
    pub(crate) fn resume_clients(&mut self, now: Now) {
        let is_over = |_: &mut Pause| match &self.role {
            ServingRole::Leading(_) => true,
            ServingRole::Learning(learning) => !learning.is_revalidating(),
            ServingRole::Idle | ServingRole::ReadOnly(_) => false,
        };
        let Some(Pause { since, in_flight, waiting, .. }) = self.pause.take_if(is_over) else { return };
        info!(paused = %now.mono.since(since), connections = self.clients.count(), "serving the kept connections again");
        self.effects.push(Effect::Pause(PauseChange::Resumed));
        self.begin_service(now);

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

    /// Records the terms of a new role, and renews the lease at once, since new clients need a recent one.
    pub(crate) fn begin_service(&mut self, now: Now) {
        self.terms = self.current_terms();
        self.start_lease(now);
    }

    /// Returns `None` if no connection can be kept into the current role, or beyond it.
    fn current_terms(&self) -> Option<ServiceTerms> {
        let (ServerState::Leading(epoch)
        | ServerState::Following(_, epoch)
        | ServerState::Observing(_, epoch)) = self.status.current()
        else {
            return None;
        };
        let (keeper_flags, policy) = (self.keeper_flags().unwrap_or(0), self.guests.policy().cloned());
        let is_possible = self.settings.keeps_connections == Switch::On && self.zab.accepts_claims();
        is_possible.then_some(ServiceTerms { epoch, keeper_flags, policy })
    }

    fn obstacle_to_pause(&self, now: Now) -> Option<&'static str> {
        let zab = &self.settings.zab;
        if zab.standing == Standing::Member && self.zab.ensemble().role(zab.id).is_none() {
            Some("this server is not a member")
        } else if self.service.lease.has_lapsed(now.mono) {
            Some("the lease has lapsed")
        } else if !self.zab.disk_condition().is_complete() {
            Some("this server needs a snapshot")
        } else {
            self.zab.is_disk_hanging().then_some("a write to the disk hangs")
        }
    }

    fn obstacle_to_resume(&self, now: Now) -> Option<&'static str> {
        if self.pause.as_ref()?.is_promotion() {
            return None;
        }
        let (Some(old), Some(new)) = (&self.terms, self.current_terms()) else {
            return Some("the new leader or observer master keeps no connections");
        };
        if !(old.epoch.0..=old.epoch.0 + 1).contains(&new.epoch.0) {
            Some("this server has missed an epoch")
        } else if old.keeper_flags & !new.keeper_flags != 0 {
            Some("the new leader lacks extensions of ClickHouse Keeper")
        } else if old.policy != new.policy {
            Some("the ensemble's rules for clients have changed")
        } else {
            self.obstacle_to_pause(now)
        }
    }

    /// Closes the connections whose writes the synchronization has not completed, unless those may be sent again.
    fn drop_writes_in_doubt(&mut self) {
        let Some(pause) = self.pause.as_mut().filter(|pause| pause.cause == PauseCause::Loss) else { return };
        let mut sessions = BTreeSet::new();
        for write in std::mem::take(&mut pause.in_flight) {
            self.clients.closes.on_dropped(write.session, write.xid);

            // The leader knows no holder of a local session, so the write could overtake those of its next connection.
            self.locals.remove(write.session);
            sessions.insert(write.session);
        }
        self.drop_clients_where("a write is in doubt", |_, client| sessions.contains(&client.session));
    }

    /// Closes the connections whose sessions are neither global, nor local, nor about to be upgraded.
    fn drop_clients_without_session(&mut self) {
        let writes = self.pause.iter().flat_map(|pause| pause.in_flight.iter().chain(&pause.waiting));
        let mut upgrading: BTreeSet<SessionId> =
            writes.filter(|write| write.op == Op::CreateSession).map(|write| write.session).collect();

        // A member accepts only the session ids that it has lent to a guest on this link.
        if self.settings.zab.standing == Standing::Guest {
            upgrading.clear();
            self.locals.clear();
        }
        self.drop_clients_where("the session is unknown", |replica, &Client { session, .. }| {
            !replica.is_global(session) && !replica.locals.has(session) && !upgrading.contains(&session)
        });
    }

    fn drop_clients_where(&mut self, reason: &str, matches: impl Fn(&Replica, &Client) -> bool) {
        let matching = self.clients.granted().filter(|client| matches(self, client));
        let conns: Vec<_> = matching.filter_map(|client| self.clients.conn_of(client.session)).collect();
        if !conns.is_empty() {
            info!(reason, connections = conns.len(), "cannot keep the client connections: closing some");
        }
        conns.into_iter().for_each(|conn| self.drop_client(conn, CloseMode::Graceful));
    }

    fn is_global(&self, session: SessionId) -> bool {
        self.service.tree.read(|tree| tree.sessions().contains_key(&session))
    }
}
