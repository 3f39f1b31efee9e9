//! Replies to syncs, of this server's clients and of learners.
//!
//! Invariants:
//! * a sync gets its reply only after a quorum has confirmed that it still followed this leader when the sync arrived.
//!   A leader that was replaced without noticing would reply with an old state;
//! * a learner gets the reply after the commits of all earlier txns, and before those of later ones. Apache ZooKeeper
//!   matches both with one queue of its requests, and answers none of them again after a mismatch.
//!
//! See also: commits (`broadcast`, `catch_up`).

use std::collections::BTreeSet;

use super::catch_up::send_committed;
use super::pings::PingTargets;
use super::{Leader, LeaderPhase};
use crate::codec::packet::Packet;
use crate::context::ZabContext;
use crate::effects::{SendOrder, ZabEvent};
use quorate_base::{LinkId, ServerId, Zxid};

/// A sync that waits until earlier txns are committed, and a quorum has confirmed this leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingSync {
    /// The last txn that was proposed before it.
    pub(super) after: Zxid,
    /// The first confirmation round that starts after it. Replies to earlier pings prove nothing.
    round: u64,
}

impl PendingSync {
    /// The commit of a later txn is a confirmation, too: a quorum has acknowledged it after the sync arrived.
    fn is_due(&self, committed: Zxid, confirmed_round: u64) -> bool {
        self.after < committed || self.after == committed && self.round <= confirmed_round
    }
}

impl Leader {
    /// Adds a sync of this server.
    pub(crate) fn add_own_sync(&mut self, ctx: &mut ZabContext) {
        if self.phase == LeaderPhase::Broadcast {
            self.syncs.push_back(self.next_sync());
            self.request_confirmation(ctx);
        }
    }

    /// Adds a sync that a learner has forwarded.
    pub(crate) fn add_learner_sync(&mut self, ctx: &mut ZabContext, link: LinkId) {
        let sync = self.next_sync();
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.pending.syncs.push_back(sync);
            self.request_confirmation(ctx);
        }
    }

    pub(super) fn pending_sync_count(&self) -> usize {
        self.syncs.len() + self.learners.values().map(|learner| learner.pending.syncs.len()).sum::<usize>()
    }

    fn next_sync(&self) -> PendingSync {
        PendingSync { after: self.last_proposed, round: self.confirmations.next() }
    }

    pub(super) fn request_confirmation(&mut self, ctx: &mut ZabContext) {
        if self.confirmations.request() {
            self.start_confirmation(ctx);
        }
    }

    fn start_confirmation(&mut self, ctx: &mut ZabContext) {
        self.ping(ctx, PingTargets::All);
        // A single voter needs no replies.
        self.on_confirmation(ctx);
    }

    /// Completes a confirmation round once a quorum has replied to its pings. Syncs that arrived meanwhile belong to
    /// the next round.
    pub(super) fn on_confirmation(&mut self, ctx: &mut ZabContext) {
        let Some(round) = self.confirmations.pending() else { return };

        let confirming = self.learners.values().filter(|learner| learner.pings.confirmed() >= round);
        let confirming: BTreeSet<ServerId> = confirming.map(|learner| learner.id).chain([ctx.id()]).collect();
        if ctx.membership.is_quorum(&confirming) && self.confirmations.complete() {
            self.start_confirmation(ctx);
        }
    }

    /// The last committed txn. Before the first one of the epoch that is its start, which is never committed itself.
    fn committed_in_epoch(&self, ctx: &ZabContext) -> Zxid {
        ctx.log_tail.committed().max(Zxid::new(self.epoch, 0))
    }

    /// Completes the due syncs of this server.
    pub(super) fn complete_own_syncs(&mut self, ctx: &mut ZabContext) {
        let committed = self.committed_in_epoch(ctx);
        while self.syncs.pop_front_if(|sync| sync.is_due(committed, self.confirmations.confirmed())).is_some()
        {
            ctx.complete_sync(ctx.log_tail.committed(), ZabEvent::SyncCompleted);
        }
    }

    /// Replies to the due syncs of learners in sync, each after the commits before it. `leader` leads after a reconfig
    /// among these txns.
    pub(super) fn reply_to_syncs(&mut self, ctx: &mut ZabContext, leader: ServerId) {
        let (committed, confirmed_round) = (self.committed_in_epoch(ctx), self.confirmations.confirmed());
        for (link, learner) in self.learners.iter_mut().filter(|(_, learner)| learner.is_in_sync()) {
            while let Some(sync) =
                learner.pending.syncs.pop_front_if(|sync| sync.is_due(committed, confirmed_round))
            {
                // The learner must have every txn that was proposed before its sync when it gets the reply.
                let unsent = ctx.log_tail.after(learner.last_commit_sent);
                let earlier: Vec<_> = unsent.take_while(|txn| txn.zxid <= sync.after).cloned().collect();
                earlier.into_iter().for_each(|txn| send_committed(ctx, *link, learner, txn, leader));
                ctx.effects.send(*link, Packet::Sync, SendOrder::InOrder);
            }
        }
    }
}
