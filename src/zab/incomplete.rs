//! A member whose history the ensemble does not have, such as one of three that returns with its old data after the
//! other two were initialised again or restored from an older backup.
//!
//! Invariants:
//! * a server adopts a current epoch only after a quorum has accepted it, so no quorum of the same history continues in
//!   an earlier epoch. A leader in an earlier epoch therefore has another history, and writes that it acknowledged
//!   would be lost if this server won an election;
//! * a server whose history a leader refuses, or is about to replace, has no vote until a leader's history has replaced
//!   it, even after a restart;
//! * the ensemble's history replaces this one completely as soon as a leader has an epoch that this server can accept.
//!
//! See also: the leader's side (`leader::discovery`), storing the refusal (`storage`).

use tracing::{info, warn};

use super::bootstrap_vote::BootstrapVote;
use super::context::ZabContext;
use quorate_base::{Epoch, IncompleteHistory, ServerId, Write};

impl ZabContext {
    /// Records a refusal: the leader's epoch is below the current epoch of this disk.
    pub(super) fn on_refused(&mut self, leader: ServerId, epoch: Epoch) {
        let refusal = IncompleteHistory { leader, epoch };
        if self.incomplete != Some(refusal) {
            let (current, last) = (self.epochs.current, self.history.last());
            warn!(
                %leader, leader_epoch = %epoch, epoch = %current, last_zxid = %last,
                "this member stays out: the ensemble does not have the history on this disk. To join with the \
                 ensemble's data, stop this server, move the directory version-2 out of dataDir and dataLogDir, and start it"
            );
        }
        self.revoke_vote(refusal);
    }

    /// Takes away the vote while the leader's tree replaces this log, which belongs to another history or ends later.
    /// Until the txns after the tree are durable, too, an election that counted this server could lose acknowledged
    /// writes.
    pub(super) fn on_replacement(&mut self, leader: ServerId, epoch: Epoch) {
        self.revoke_vote(self.incomplete.unwrap_or(IncompleteHistory { leader, epoch }));
    }

    /// The leader that has refused this disk's history; `None` if there is none, or while a leader replaces the history.
    pub(super) fn refusal(&self) -> Option<IncompleteHistory> {
        let is_refusal = |refusal: &IncompleteHistory| {
            refusal.leader != ServerId::NOBODY && refusal.epoch < self.epochs.current
        };
        self.incomplete.filter(is_refusal)
    }

    pub(super) fn revoke_vote(&mut self, refusal: IncompleteHistory) {
        if self.incomplete != Some(refusal) {
            self.incomplete = Some(refusal);
            self.effects.write(Write::Incomplete(Some(refusal)));
        }
        self.may_vote = false;
        self.needs_snapshot = true;
    }

    /// Restores the vote once this disk has the ensemble's history.
    pub(super) fn on_accepted(&mut self) {
        self.end_recovery_vote();
        // A server with a complete disk asked for the leader's tree, which this synchronization did not include.
        self.needs_snapshot &= self.may_vote;
        self.may_vote = true;
        self.first_vote = BootstrapVote::Allowed;
        if self.incomplete.take().is_some() {
            info!("the ensemble's history has replaced the one on this disk");
            self.effects.write(Write::Incomplete(None));
        }
    }
}
