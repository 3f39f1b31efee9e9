//! Whether a server serves its clients: one state, and the only functions that change it.
//!
//! Invariants:
//! * clients lose their connections with their leader, unless the server can pause;
//! * a read-only server that has served since its start shows only committed txns. Another one cannot know which txns
//!   of its log are committed, and shows all of them, as ZooKeeper does;
//! * under the next leader the tree has only committed txns, since the others may be truncated;
//! * read-only clients are disconnected before that tree replaces the shown one.
//!
//! See also: what a server does with writes (`roles`), the rules of a pause (`pause`).

pub(crate) mod pause;

use tracing::info;

use self::pause::{Pause, ServiceTerms};
use super::close_reason::CloseReason;
use super::event::{Admission, CloseMode, Effect, PauseChange};
use super::machine::Replica;
use super::prepare::Switch;
use super::roles::role::ServingRole;
use crate::proto::ConnectRequest;
use crate::session::SessionMode;
use crate::tree::{Tree, Txn};
use quorate_base::{DiskCondition, Millis, Now};
use quorate_zab::ServerState;

/// How long a server without a leader waits before it serves read-only clients. At least one tick: most elections end
/// earlier.
const READ_ONLY_WAIT: Millis = Millis(2_000);

#[derive(Debug)]
enum ServiceState {
    /// There are no clients.
    Closed,
    /// The current role serves the clients. Without terms, their connections end with it.
    Open(Option<ServiceTerms>),
    /// The clients of the last role stay connected, and there is no other role yet.
    AwaitingLeader(Pause),
    /// A new role claims the sessions of those clients.
    Claiming(Pause),
    /// Read-only clients are served without a leader. The value is the tree without the uncommitted txns of the log;
    /// `None` if clients do not see those.
    ReadOnly(Option<Box<Tree>>),
}

/// A server's service for its clients.
#[derive(Debug)]
pub(crate) struct ClientService {
    state: ServiceState,
    /// The last order to the client port.
    admission: Admission,
}

impl ClientService {
    pub fn new() -> ClientService {
        ClientService { state: ServiceState::Closed, admission: Admission::CloseAll }
    }

    #[inline]
    pub fn pause(&self) -> Option<&Pause> {
        match &self.state {
            ServiceState::AwaitingLeader(pause) | ServiceState::Claiming(pause) => Some(pause),
            ServiceState::Closed | ServiceState::Open(_) | ServiceState::ReadOnly(_) => None,
        }
    }

    #[inline]
    pub fn pause_mut(&mut self) -> Option<&mut Pause> {
        match &mut self.state {
            ServiceState::AwaitingLeader(pause) | ServiceState::Claiming(pause) => Some(pause),
            ServiceState::Closed | ServiceState::Open(_) | ServiceState::ReadOnly(_) => None,
        }
    }

    /// Returns the tree of the committed txns, if read-only clients see another one.
    pub fn hidden_tree_mut(&mut self) -> Option<&mut Tree> {
        if let ServiceState::ReadOnly(committed) = &mut self.state { committed.as_deref_mut() } else { None }
    }

    /// Removes the pause, after which the caller opens or closes the service.
    fn take_pause(&mut self) -> Option<Pause> {
        match std::mem::replace(&mut self.state, ServiceState::Closed) {
            ServiceState::AwaitingLeader(pause) | ServiceState::Claiming(pause) => Some(pause),
            other @ (ServiceState::Closed | ServiceState::Open(_) | ServiceState::ReadOnly(_)) => {
                self.state = other;
                None
            }
        }
    }
}

impl Replica {
    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.serving.pause().is_some()
    }

    #[inline]
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.serving.state, ServiceState::ReadOnly(_))
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(self.serving.state, ServiceState::Closed)
    }

    /// Returns whether this server can serve a new client, given its connect request.
    pub(crate) fn may_serve(&self, request: &ConnectRequest) -> bool {
        match self.serving.state {
            ServiceState::Closed | ServiceState::AwaitingLeader(_) | ServiceState::Claiming(_) => false,
            ServiceState::Open(_) => !self.is_sending_clients_away(),
            ServiceState::ReadOnly(_) => {
                let has_local = self.locals.mode() != SessionMode::Global;
                request.read_only == Some(true) && has_local && !self.is_global(request.session)
            }
        }
    }

    /// Reads the tree that has only committed txns.
    pub(crate) fn committed_tree<R>(&self, read: impl FnOnce(&Tree) -> R) -> R {
        match &self.serving.state {
            ServiceState::ReadOnly(Some(committed)) => read(committed),
            ServiceState::ReadOnly(None)
            | ServiceState::Closed
            | ServiceState::Open(_)
            | ServiceState::AwaitingLeader(_)
            | ServiceState::Claiming(_) => self.service.tree.read(read),
        }
    }

    /// Serves clients in the role that has just begun, if there is one. The kept ones must claim their sessions first.
    pub(crate) fn on_role_started(&mut self, now: Now) {
        let has_role = !matches!(self.role, ServingRole::Idle);
        match self.serving.take_pause() {
            None => self.open_service(now),
            Some(pause) if has_role => {
                self.enter(ServiceState::Claiming(pause));
                self.claim_sessions(now);
                self.resume_service(now);
            }
            Some(pause) => self.enter(ServiceState::AwaitingLeader(pause)),
        }
    }

    /// Disconnects all clients. The tree then has only committed txns.
    pub(crate) fn close_service(&mut self, reason: CloseReason) {
        self.disconnect_clients(reason);
        if let ServiceState::ReadOnly(Some(committed)) =
            std::mem::replace(&mut self.serving.state, ServiceState::Closed)
        {
            self.service.tree.write(|tree| *tree = *committed);
        }
        self.enter(ServiceState::Closed);
    }

    /// Starts to serve read-only clients if there was no leader for [`READ_ONLY_WAIT`].
    pub(crate) fn serve_read_only(&mut self, now: Now) {
        let wait = READ_ONLY_WAIT.max(self.settings.zab.tick);
        let is_cut_off = self.status.leaderless_since().is_some_and(|since| now.mono >= since + wait);
        let is_damaged = self.has_wrong_tree() || self.zab.disk_condition() == DiskCondition::Damaged;
        let may_serve = self.settings.read_only == Switch::On && !is_damaged;

        // A server with a backlog leads or is standalone, and serves as soon as it has applied it.
        if may_serve && is_cut_off && !self.has_backlog() && self.is_closed() {
            info!("no leader: serving read-only clients");
            let committed = self.apply_logged_txns().map(Box::new);
            self.enter(ServiceState::ReadOnly(committed));
        }
    }

    /// Ends a pause by closing the connections.
    pub(crate) fn abandon_pause(&mut self, now: Now, reason: CloseReason) {
        if self.serving.take_pause().is_none() {
            return;
        }
        info!(
            reason = reason.to_string(),
            connections = self.clients.count(),
            "cannot keep the client connections: closing them"
        );
        self.clients.flush_all(&self.service.tree, &mut self.effects);
        self.disconnect_clients(reason);
        self.effects.push(Effect::Pause(PauseChange::Abandoned));
        self.open_service(now);
    }

    /// Ends the pause once all claims have their replies, and sends the requests that have waited.
    pub(crate) fn resume_service(&mut self, now: Now) {
        let has_claims =
            matches!(&self.role, ServingRole::Learning(learning) if learning.resumes.is_waiting());
        if !has_claims
            && let ServiceState::Claiming(_) = self.serving.state
            && let Some(pause) = self.serving.take_pause()
        {
            self.effects.push(Effect::Pause(PauseChange::Resumed));
            self.open_service(now);
            self.send_paused_requests(now, pause);
        }
    }

    /// Returns the terms under which the clients are served; `None` unless they can outlast the current role.
    fn served_terms(&self) -> Option<&ServiceTerms> {
        if let ServiceState::Open(terms) = &self.serving.state { terms.as_ref() } else { None }
    }

    /// Keeps the clients of the role that has just ended.
    fn pause_service(&mut self, pause: Pause) {
        self.enter(ServiceState::AwaitingLeader(pause));
        self.effects.push(Effect::Pause(PauseChange::Began));
    }

    /// Records the terms of the current role, and renews the lease at once, since new clients need a recent one.
    fn open_service(&mut self, now: Now) {
        self.enter(match self.role {
            ServingRole::Idle => ServiceState::Closed,
            ServingRole::Leading(_) | ServingRole::Learning(_) => ServiceState::Open(self.current_terms()),
        });
        self.start_lease(now);
    }

    /// Changes the state, and tells the client port if that concerns it.
    fn enter(&mut self, state: ServiceState) {
        let is_accepting = match state {
            ServiceState::Closed => false,
            ServiceState::AwaitingLeader(_) | ServiceState::ReadOnly(_) => true,
            ServiceState::Open(_) | ServiceState::Claiming(_) => {
                match self.guests.client_status(self.status.current()) {
                    ServerState::Leading(_) => self.settings.leader_serves == Switch::On,
                    status => status.is_serving(),
                }
            }
        };
        self.serving.state = state;

        let admission = if is_accepting { Admission::Accept } else { Admission::CloseAll };
        if std::mem::replace(&mut self.serving.admission, admission) != admission {
            self.effects.push(Effect::Admission(admission));
        }
    }

    /// Closes all connections, and ends the local sessions.
    fn disconnect_clients(&mut self, reason: CloseReason) {
        if reason.mode() == CloseMode::Graceful {
            self.clients.flush_all(&self.service.tree, &mut self.effects);
        } else if self.clients.count() > 0 && !self.is_read_only() {
            self.service.tree.write(|_| self.service.watches.discard_all());
        }
        self.clients.close_all(reason, &mut self.effects);
        self.locals.clear();
    }

    /// Applies the txns of the log that the tree lacks after a start. Returns the tree without them, or `None` if
    /// there are none.
    fn apply_logged_txns(&mut self) -> Option<Tree> {
        let mut undelivered = self.zab.undelivered().peekable();

        // A server that has served since its start has applied every txn that is known to be committed.
        undelivered.peek().filter(|_| !self.status.has_served())?;

        self.service.tree.write(|tree| {
            let committed = tree.clone(); // cheap, since clones share unchanged nodes
            for proposal in undelivered {
                let txn = Txn::decode(proposal.txn.clone()).expect("txns are checked when they are received");
                tree.apply(&txn);
            }
            Some(committed)
        })
    }
}
