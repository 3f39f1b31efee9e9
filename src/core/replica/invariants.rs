//! Checks the invariants that the modules state about one replica's state. Only the simulator calls them.
//!
//! See also: those of the protocol (`zab::invariants`).

use super::clients::SessionKind;
use super::machine::Replica;
use super::roles::role::ServingRole;
use crate::tree::Tree;
use quorate_zab::invariants::{Check, ensure};

impl Replica {
    /// Checks the state after a step.
    pub fn check_invariants(&self) -> Check {
        self.zab.check_invariants()?;
        self.clients.check_invariants()?;
        self.lease.check_invariants()?;
        ensure(
            self.committed_tree(Tree::zxid) == self.zab.delivered(),
            "the tree has exactly the delivered txns",
        )?;

        if self.is_closed() {
            ensure(matches!(self.role, ServingRole::Idle), "a server with a role serves")?;
            return ensure(
                self.clients.count() + self.locals.count() == 0,
                "clients and local sessions end with the role",
            );
        }
        ensure(
            self.is_paused() || self.is_role_of(self.zab.status()),
            "the role follows the protocol's status",
        )?;
        self.service.tree.read(|tree| self.check_sessions(tree))
    }

    fn check_sessions(&self, tree: &Tree) -> Check {
        for client in self.clients.granted() {
            let (is_local, is_global) =
                (self.locals.has(client.session), tree.sessions().contains_key(&client.session));
            ensure(!(is_local && is_global), "a session is never both local and global")?;
            ensure(
                is_local == (client.session_kind == SessionKind::Local),
                "a client knows the kind of its session",
            )?;

            // The upgrade of a local session is pending as long as the write that needs it.
            ensure(
                is_local || is_global || client.has_pending(),
                "a client whose session ended loses its connection",
            )?;
        }
        Ok(())
    }
}
