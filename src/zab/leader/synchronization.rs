//! Sends a leader's history to its learners, and establishes the epoch once a quorum has it.
//!
//! Invariants:
//! * a learner gets committed history, then NEWLEADER. Proposals made meanwhile follow after UPTODATE, so that no
//!   learner gets a proposal or commit between the two.
//!
//! See also: choosing the epoch (`discovery`), proposals of the new epoch (`broadcast`).

use tracing::info;

use super::{Leader, LeaderPhase, LearnerStage};
use crate::context::ZabContext;
use crate::effects::ServerState;
use crate::machine::ZabRole;
use crate::replication::learner_feed::{send_history, start_sync};
use crate::replication::sync_plan::{self, StateSummary, SyncPlan};
use quorate_base::{LinkId, Zxid};

impl Leader {
    /// Starts the synchronization of all learners that have accepted the epoch, and wait for it.
    pub(super) fn synchronize_waiting(&mut self, ctx: &mut ZabContext) {
        let accepted = self
            .learners
            .iter()
            .filter(|(_, learner)| matches!(learner.stage, LearnerStage::EpochAccepted { .. }));
        let accepted: Vec<LinkId> = accepted.map(|(link, _)| *link).collect();
        for link in accepted {
            self.synchronize(ctx, link);
        }
    }

    /// The last txn that a synchronization includes. Before the epoch is established this is the end of the leader's
    /// history: all of it is committed together with the epoch, even txns that no earlier leader committed.
    fn sync_point(&self, ctx: &ZabContext) -> Zxid {
        if self.phase == LeaderPhase::Broadcast {
            ctx.log_tail.committed()
        } else {
            self.quorum.initial_zxid()
        }
    }

    /// Starts the synchronization of a learner.
    pub(super) fn synchronize(&mut self, ctx: &mut ZabContext, link: LinkId) {
        let sync_point = self.sync_point(ctx);
        let Some(learner) = self.learners.get_mut(&link) else { return };
        let LearnerStage::EpochAccepted { last, current, needs_snapshot } = learner.stage else { return };

        self.quorum.on_admitted(learner.id);
        let summary = StateSummary { last, current, quorate: learner.is_quorate() };

        // No learner drops a txn for a tree that lacks it: the txn may be committed.
        let sends_tree = needs_snapshot && ctx.log_tail.delivered() >= last;
        let plan = match sends_tree {
            true => SyncPlan::Snap,
            false => sync_plan::plan(&ctx.log_tail, sync_point, ctx.disk.epochs().current, summary),
        };

        // A tree that lacks the backlog would be followed by all of its txns in one step.
        let has_backlog = self.phase == LeaderPhase::Broadcast && !ctx.status().is_serving();
        if has_backlog && (plan == SyncPlan::Snap || needs_snapshot) {
            return;
        }

        info!(learner = %learner.id, %last, point = %sync_point, ?plan, "synchronizing a learner");
        if let Some(common) = start_sync(ctx, link, plan, sync_point, summary) {
            // An Apache ZooKeeper learner has applied everything in its log, so it needs no commits for that.
            let applied = if learner.is_quorate() { sync_point.min(common) } else { common };
            (learner.sent, learner.last_commit_sent) = (common, applied);
            self.send_missing_txns(ctx, link);
        } else {
            learner.stage = LearnerStage::SendingSnapshot;

            // Txns delivered while the tree is being sent are sent after it, so they are pinned from here on.
            let delivered = ctx.log_tail.delivered();
            (learner.sent, learner.last_commit_sent) = (delivered, delivered);
            self.pin(ctx);
        }
    }

    /// Continues once the tree at `zxid` was sent to the learner.
    pub(crate) fn on_snapshot_sent(&mut self, ctx: &mut ZabContext, link: LinkId, zxid: Zxid) {
        let Some(learner) = self.learners.get_mut(&link) else { return };
        if learner.stage == LearnerStage::SendingSnapshot {
            (learner.sent, learner.last_commit_sent) = (zxid, zxid);
            self.send_missing_txns(ctx, link);
        }
    }

    /// Sends the txns that the learner lacks, then NEWLEADER.
    fn send_missing_txns(&mut self, ctx: &mut ZabContext, link: LinkId) {
        let sync_point = self.sync_point(ctx);

        // During the broadcast, a proposed membership is uncommitted, and the learner gets it with its own proposal.
        let ensemble = match self.phase {
            LeaderPhase::Broadcast => ctx.membership.current(),
            LeaderPhase::Discovery | LeaderPhase::ProposingEpoch(_) | LeaderPhase::Synchronization(_) => {
                ctx.membership.last_seen()
            }
        };
        let ensemble = ensemble.to_string();

        let Some(learner) = self.learners.get_mut(&link) else { return };
        let last = send_history(ctx, link, (learner.sent, sync_point), self.epoch, ensemble);

        // The history was sent with its commits. A learner that is ahead of the sync point got none, and keeps its
        // positions.
        if last > learner.sent {
            (learner.sent, learner.last_commit_sent) = (last, last);
        }

        learner.stage = LearnerStage::Syncing;
        self.quorum.on_history_sent(learner.id);
        self.pin(ctx);
    }

    /// Handles a learner's acknowledgement of NEWLEADER.
    pub(super) fn on_new_leader_ack(&mut self, ctx: &mut ZabContext, link: LinkId) -> Option<ZabRole> {
        let learner = self.learners.get_mut(&link)?;
        learner.stage = LearnerStage::NewLeaderAcked;
        let id = learner.id;
        match self.phase {
            LeaderPhase::Discovery | LeaderPhase::ProposingEpoch(_) => None,
            LeaderPhase::Synchronization(_) => {
                // The learner gets UPTODATE only once a quorum has acknowledged.
                self.quorum.on_new_leader_ack(id);
                self.advance(ctx)
            }
            LeaderPhase::Broadcast => {
                self.send_up_to_date(ctx, link);
                None
            }
        }
    }

    /// Establishes the epoch: commits the whole history, and sends UPTODATE to the learners.
    pub(super) fn on_established(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let zxid = Zxid::new(self.epoch, 0);
        info!(epoch = %self.epoch, history = %self.quorum.initial_zxid(), "leading");
        self.last_proposed = zxid;

        // A quorum has this leader's whole history in the new epoch, so every later leader will have it, too: it is
        // committed.
        ctx.log_tail.commit(self.quorum.initial_zxid());
        ctx.deliver();

        // The history may end with a reconfig that the previous leader did not commit. It is committed now, too.
        if let Some(proposed) = ctx.membership.proposed().cloned() {
            ctx.activate(proposed);
        }

        ctx.on_established(ctx.id(), self.epoch);
        self.enter(ctx, LeaderPhase::Broadcast);

        // These learners have waited for the quorum. Later ones get UPTODATE as soon as they acknowledge.
        let synced =
            self.learners.iter().filter(|(_, learner)| learner.stage == LearnerStage::NewLeaderAcked);
        let synced: Vec<LinkId> = synced.map(|(link, _)| *link).collect();
        for link in synced {
            self.send_up_to_date(ctx, link);
        }

        // The reconfig that was just committed may have removed this server.
        if !ctx.membership.current().is_voter(ctx.id()) {
            return Some(self.step_down(ctx, "the committed membership gives this server no vote"));
        }
        self.serve_if_delivered(ctx)
    }

    /// Starts to serve and to propose once the tree has the initial history, against which requests are checked.
    pub(super) fn serve_if_delivered(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        if ctx.status().is_serving() || !ctx.has_delivered_all() {
            return None;
        }

        ctx.set_status(ServerState::Leading(self.epoch));
        (ctx.search.served_epoch, ctx.search.witness_of) = (self.epoch, Some(self.epoch));

        // Learners that need the tree, and requests that need checking against it, have waited for this.
        self.synchronize_waiting(ctx);
        std::mem::take(&mut self.deferred)
            .into_iter()
            .find_map(|(link, packet)| self.on_packet(ctx, link, packet))
    }
}
