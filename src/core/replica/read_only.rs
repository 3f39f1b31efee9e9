//! Serves read-only clients while there is no leader.
//!
//! Invariants:
//! * a server that has served since its start shows only committed txns. Another one cannot know which txns of its log
//!   are committed, and shows all of them, as ZooKeeper does;
//! * under the next leader the tree has only committed txns, since the others may be truncated;
//! * read-only clients are disconnected before that tree replaces the shown one.
//!
//! See also: the admission of clients (`client_requests`).

use super::event::{CloseMode, ConnectionMessage, Effect};
use super::machine::{Replica, ServingRole};
use super::prepare::Switch;
use crate::tree::{Tree, Txn};
use quorate_base::{Millis, Now};

/// How long a server without a leader waits before it serves read-only clients. At least one tick: most elections end
/// earlier.
const READ_ONLY_WAIT: Millis = Millis(2_000);

impl Replica {
    /// Starts to serve read-only clients if there was no leader for [`READ_ONLY_WAIT`].
    pub(super) fn serve_read_only(&mut self, now: Now) {
        let wait = READ_ONLY_WAIT.max(self.settings.zab.tick);
        let is_cut_off = self.leaderless_since.is_some_and(|since| now.mono >= since + wait);
        if self.settings.read_only == Switch::On && is_cut_off && matches!(self.role, ServingRole::Idle) {
            self.role = ServingRole::ReadOnly(self.apply_logged_txns().map(Box::new));
            self.effects.push(Effect::ReadOnly);
        }
    }

    /// Applies the txns of the log that the tree lacks after a start. Returns the tree without them, or `None` if
    /// there are none.
    fn apply_logged_txns(&mut self) -> Option<Tree> {
        let mut undelivered = self.zab.undelivered().peekable();
        // A server that has served since its start has applied every txn that is known to be committed.
        undelivered.peek().filter(|_| !self.has_served)?;
        self.service.tree.write(|tree| {
            let committed = tree.clone(); // cheap, since clones share unchanged nodes
            for proposal in undelivered {
                let txn = Txn::decode(proposal.txn.clone()).expect("txns are checked when they are received");
                tree.apply(&txn);
            }
            Some(committed)
        })
    }

    /// Stops serving, and disconnects all clients. The tree then has only committed txns.
    pub(super) fn stop_serving(&mut self, closing: CloseMode) {
        for conn in self.clients.remove_all() {
            self.send_to_client(conn, ConnectionMessage::Close(closing));
        }
        for client in std::mem::take(&mut self.clients_ahead) {
            self.send_to_client(client.conn, ConnectionMessage::Close(closing));
        }
        self.syncs.clear();
        self.locals.clear();
        if let ServingRole::ReadOnly(Some(committed)) = std::mem::replace(&mut self.role, ServingRole::Idle) {
            self.service.tree.write(|tree| *tree = *committed);
        }
    }

    /// Reads the tree that has only committed txns.
    pub(super) fn committed_tree<R>(&self, read: impl FnOnce(&Tree) -> R) -> R {
        match &self.role {
            ServingRole::ReadOnly(Some(committed)) => read(committed),
            ServingRole::ReadOnly(None)
            | ServingRole::Idle
            | ServingRole::Leading(_)
            | ServingRole::Learning(_) => self.service.tree.read(read),
        }
    }
}
