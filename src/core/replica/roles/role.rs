//! What a server does with its clients' writes, which follows the status of the protocol.
//!
//! Invariants:
//! * a role's handlers are its own methods, so the replica must match the role before it calls one.
//!
//! See also: the roles (`lead`, `learn`), whether clients are served (`service`).

use std::sync::atomic::Ordering::Relaxed;

use super::lead::Leading;
use super::learn::Learning;
use crate::replica::ServerContext;
use crate::replica::clients::Clients;
use crate::replica::close_reason::CloseReason;
use crate::replica::event::Effect;
use crate::replica::limits::space::OwnSpace;
use crate::replica::machine::Replica;
use crate::replica::reports::namespace_stats::Namespaces;
use crate::replica::service::pause::PauseCause;
use crate::replica::settings::Settings;
use crate::session::LocalSessions;
use crate::tree::Tree;
use quorate_base::{Millis, Now};
use quorate_zab::Zab;
use quorate_zab::effects::ServerState;

/// The role of a server for its clients' writes.
#[derive(Debug)]
pub(crate) enum ServingRole {
    /// Has no leader, or is not in sync with it.
    Idle,
    /// Orders writes: the leader, or a standalone server.
    Leading(Box<Leading>),
    /// Forwards writes to its leader: a follower or an observer.
    Learning(Box<Learning>),
}

/// The parts of a replica that the methods of its role work with.
pub(crate) struct RoleContext<'a> {
    pub now: Now,
    pub settings: &'a Settings,
    pub zab: &'a mut Zab,
    pub service: &'a ServerContext,
    pub status: &'a StatusTracker,
    pub clients: &'a mut Clients,
    pub locals: &'a LocalSessions,
    pub own_space: &'a OwnSpace,
    pub written: &'a mut Namespaces,
    pub effects: &'a mut Vec<Effect>,
}

/// The last status of the protocol that the replica has handled, and the history that read-only service depends on.
#[derive(Debug)]
pub(crate) struct StatusTracker {
    current: ServerState,
    /// The time when the leader was lost; `None` while there is one.
    leaderless_since: Option<Millis>,
    /// Whether this server has served since its start: then its tree has every txn that is known to be committed.
    has_served: bool,
}

impl StatusTracker {
    /// Creates the status of a server that starts at `now`, without a leader.
    pub fn new(now: Millis) -> StatusTracker {
        StatusTracker { current: ServerState::Looking, leaderless_since: Some(now), has_served: false }
    }

    pub fn current(&self) -> ServerState {
        self.current
    }

    pub fn is_standalone(&self) -> bool {
        self.current == ServerState::Standalone
    }

    pub fn leaderless_since(&self) -> Option<Millis> {
        self.leaderless_since
    }

    pub fn has_served(&self) -> bool {
        self.has_served
    }

    fn record(&mut self, now: Millis, status: ServerState) {
        self.current = status;
        // One election passes through several states without a leader, which must not restart the clock.
        self.leaderless_since = status.is_leaderless().then(|| self.leaderless_since.unwrap_or(now));
        self.has_served |= status.is_serving();
    }
}

impl Replica {
    /// Returns the role, and the context for its methods.
    #[inline(always)]
    pub(crate) fn split_role(&mut self, now: Now) -> (&mut ServingRole, RoleContext<'_>) {
        let Replica {
            role,
            settings,
            zab,
            service,
            status,
            clients,
            locals,
            own_space,
            written,
            effects,
            ..
        } = self;
        (
            role,
            RoleContext { now, settings, zab, service, status, clients, locals, own_space, written, effects },
        )
    }

    pub(crate) fn on_status(&mut self, now: Now, status: ServerState) {
        // A standby that has received its promotion inside a snapshot is promoted before it serves. That leads to a new
        // status.
        if status.is_serving() && self.promote_if_in_tree(now) {
            return;
        }

        self.status.record(now.mono, status);
        if let ServerState::Joining(_) = status {
            self.retain_txns(self.committed_tree(Tree::image_bytes));
        }
        let is_deciding = matches!(status, ServerState::Leading(_) | ServerState::Standalone);
        self.service.is_leading.store(is_deciding, Relaxed);

        let goes_on = self.is_role_of(status);
        if !goes_on {
            self.end_role(now);
        }
        self.effects.push(Effect::Status(self.guests.client_status(status)));
        if goes_on {
            return;
        }

        match status {
            ServerState::Looking | ServerState::Discovering | ServerState::Joining(_) => {}
            ServerState::Leading(_) | ServerState::Standalone => self.start_leading(now),
            ServerState::Following(leader, epoch) | ServerState::Observing(leader, epoch) => {
                self.role = ServingRole::Learning(Box::new(Learning::new(leader, epoch, &self.zab)));
            }
        }
        self.on_role_started(now);
    }

    /// Ends the role. Without a pause, its clients lose their connections.
    fn end_role(&mut self, now: Now) {
        self.begin_pause(now, PauseCause::Loss);
        if !self.is_paused() {
            self.close_service(match self.role {
                ServingRole::Leading(_) => CloseReason::LeadershipEnded,
                ServingRole::Idle | ServingRole::Learning(_) => CloseReason::RoleEnded,
            });
        }
        self.role = ServingRole::Idle;
    }

    /// Starts to order writes.
    pub(crate) fn start_leading(&mut self, now: Now) {
        let (role, ctx) = &mut self.split_role(now);
        **role = ServingRole::Leading(Leading::start(ctx));
    }

    /// Returns whether the current role, or the read-only service, continues with this status.
    pub(crate) fn is_role_of(&self, status: ServerState) -> bool {
        match (&self.role, status) {
            (ServingRole::Leading(_), ServerState::Leading(_) | ServerState::Standalone) => true,
            (
                ServingRole::Learning(learning),
                ServerState::Following(leader, epoch) | ServerState::Observing(leader, epoch),
            ) => learning.is_of(leader, epoch),
            (ServingRole::Idle, status) => self.is_read_only() && status.is_leaderless(),
            (ServingRole::Leading(_) | ServingRole::Learning(_), _) => false,
        }
    }

    /// Frees the capacity that a burst of writes has left in the queues.
    pub(crate) fn shrink_queues(&mut self) {
        self.effects.shrink_to_fit();
        match &mut self.role {
            ServingRole::Idle => {}
            ServingRole::Leading(leading) => leading.shrink_queues(),
            ServingRole::Learning(learning) => learning.shrink_queues(),
        }
    }
}
