//! The role of a server towards its clients, which follows the status of the protocol. Without a leader, that may be
//! the read-only role.
//!
//! Invariants:
//! * clients lose their connections with their leader, unless the server can pause;
//! * a read-only server that has served since its start shows only committed txns. Another one cannot know which txns
//!   of its log are committed, and shows all of them, as ZooKeeper does;
//! * under the next leader the tree has only committed txns, since the others may be truncated;
//! * read-only clients are disconnected before that tree replaces the shown one.
//!
//! See also: the roles (`lead`, `learn`), clients between two roles (`pause`).

use std::sync::atomic::Ordering::Relaxed;

use super::lead::Leading;
use super::learn::Learning;
use super::pause::PauseCause;
use crate::replica::event::{CloseMode, Effect};
use crate::replica::machine::Replica;
use crate::replica::prepare::Switch;
use crate::tree::{Tree, Txn};
use quorate_base::{DiskCondition, Millis, Now};
use quorate_zab::effects::ServerState;

/// How long a server without a leader waits before it serves read-only clients. At least one tick: most elections end
/// earlier.
const READ_ONLY_WAIT: Millis = Millis(2_000);

/// The role of a server towards its clients.
#[derive(Debug)]
pub(crate) enum ServingRole {
    /// Serves no clients, except those of a pause.
    Idle,
    /// Orders writes: the leader, or a standalone server.
    Leading(Box<Leading>),
    /// Forwards writes to its leader: a follower or an observer.
    Learning(Learning),
    /// Serves read-only clients without a leader. The value is the tree without the uncommitted txns of the log; `None`
    /// if clients do not see those.
    ReadOnly(Option<Box<Tree>>),
}

/// The last status of the protocol that the replica has handled, and the history that the read-only role depends on.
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

    fn record(&mut self, now: Millis, status: ServerState) {
        self.current = status;
        // One election passes through several states without a leader, which must not restart the clock.
        self.leaderless_since = status.is_leaderless().then(|| self.leaderless_since.unwrap_or(now));
        self.has_served |= status.is_serving();
    }
}

impl Replica {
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
            self.begin_pause(now, PauseCause::Loss);
        }

        // Without a pause, clients lose their connections with the role.
        if !goes_on && !self.is_paused() {
            // A leader replies only to committed writes, which every later leader has. So its clients get these replies
            // before their connections close.
            let closing = match self.role {
                ServingRole::Leading(_) => {
                    self.clients.flush_all(&self.service.tree, &mut self.effects);
                    CloseMode::Graceful
                }
                ServingRole::Idle | ServingRole::Learning(_) | ServingRole::ReadOnly(_) => {
                    CloseMode::Immediate
                }
            };
            self.stop_serving(closing);
        }

        self.effects.push(Effect::Status(self.guests.client_status(status)));

        if goes_on {
            return;
        }

        self.role = ServingRole::Idle;
        match status {
            ServerState::Looking | ServerState::Discovering | ServerState::Joining(_) => {}
            ServerState::Leading(_) | ServerState::Standalone => self.start_leading(now),
            ServerState::Following(leader, epoch) | ServerState::Observing(leader, epoch) => {
                self.role = ServingRole::Learning(Learning::new(leader, epoch, &self.zab));
            }
        }

        if !self.is_paused() {
            self.begin_service(now);
        } else if status.is_serving() {
            self.claim_sessions(now);
            self.resume_clients(now);
        }
    }

    /// Returns whether the current role continues with this status.
    pub(crate) fn is_role_of(&self, status: ServerState) -> bool {
        match (&self.role, status) {
            (ServingRole::Leading(_), ServerState::Leading(_) | ServerState::Standalone) => true,
            (
                ServingRole::Learning(learning),
                ServerState::Following(leader, epoch) | ServerState::Observing(leader, epoch),
            ) => learning.is_of(leader, epoch),
            (ServingRole::ReadOnly(_), status) => status.is_leaderless(),
            (ServingRole::Idle | ServingRole::Leading(_) | ServingRole::Learning(_), _) => false,
        }
    }

    /// Starts to serve read-only clients if there was no leader for [`READ_ONLY_WAIT`].
    pub(crate) fn serve_read_only(&mut self, now: Now) {
        let wait = READ_ONLY_WAIT.max(self.settings.zab.tick);
        let is_cut_off = self.status.leaderless_since.is_some_and(|since| now.mono >= since + wait);
        let is_damaged = self.has_wrong_tree() || self.zab.disk_condition() == DiskCondition::Damaged;
        let may_serve = self.settings.read_only == Switch::On && !is_damaged && !self.is_paused();

        // A server with a backlog leads or is standalone, and serves as soon as it has applied it.
        if may_serve && is_cut_off && !self.has_backlog() && matches!(self.role, ServingRole::Idle) {
            self.role = ServingRole::ReadOnly(self.apply_logged_txns().map(Box::new));
            self.effects.push(Effect::ReadOnly);
        }
    }

    /// Applies the txns of the log that the tree lacks after a start. Returns the tree without them, or `None` if
    /// there are none.
    fn apply_logged_txns(&mut self) -> Option<Tree> {
        let mut undelivered = self.zab.undelivered().peekable();

        // A server that has served since its start has applied every txn that is known to be committed.
        undelivered.peek().filter(|_| !self.status.has_served)?;

        self.service.tree.write(|tree| {
            let committed = tree.clone(); // cheap, since clones share unchanged nodes
            for proposal in undelivered {
                let txn = Txn::decode(proposal.txn.clone()).expect("txns are checked when they are received");
                tree.apply(&txn);
            }
            Some(committed)
        })
    }

    pub(crate) fn is_standalone(&self) -> bool {
        self.status.current() == ServerState::Standalone
    }

    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.role, ServingRole::ReadOnly(_))
    }

    /// Stops serving, and disconnects all clients. The tree then has only committed txns.
    pub(crate) fn stop_serving(&mut self, closing: CloseMode) {
        self.disconnect_clients(closing);
        if let ServingRole::ReadOnly(Some(committed)) = std::mem::replace(&mut self.role, ServingRole::Idle) {
            self.service.tree.write(|tree| *tree = *committed);
        }
    }

    /// Closes all connections, and ends the local sessions.
    pub(crate) fn disconnect_clients(&mut self, closing: CloseMode) {
        if closing == CloseMode::Immediate && self.clients.count() > 0 && !self.is_read_only() {
            self.service.tree.write(|_| self.service.watches.discard_all());
        }
        self.clients.close_all(closing, &mut self.effects);
        self.locals.clear();
    }

    /// Reads the tree that has only committed txns.
    pub(crate) fn committed_tree<R>(&self, read: impl FnOnce(&Tree) -> R) -> R {
        match &self.role {
            ServingRole::ReadOnly(Some(committed)) => read(committed),
            ServingRole::ReadOnly(None)
            | ServingRole::Idle
            | ServingRole::Leading(_)
            | ServingRole::Learning(_) => self.service.tree.read(read),
        }
    }

    /// Frees the capacity that a burst of writes has left in the queues.
    pub(crate) fn shrink_queues(&mut self) {
        self.effects.shrink_to_fit();
        match &mut self.role {
            ServingRole::Idle | ServingRole::ReadOnly(_) => {}
            ServingRole::Leading(leading) => leading.shrink_queues(),
            ServingRole::Learning(learning) => learning.shrink_queues(),
        }
    }
}
