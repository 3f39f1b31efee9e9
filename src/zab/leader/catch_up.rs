//! Lets a learner catch up after it has joined the epoch: from memory, or from the log if memory does not reach back
//! far enough.
//!
//! Invariants:
//! * the memory for txns that joining learners need is limited, and learners get older ones from the log. So a learner
//!   always catches up if it receives txns faster than new ones are proposed;
//! * at most one part is in flight to a learner, so that a slow link is not mistaken for silence;
//! * a learner gets uncommitted proposals, and the ping that lets it serve clients, only once it is in sync.
//!
//! See also: the first three phases (`discovery`), reading the log (`storage`).

use tracing::info;

use super::LeaderPhase;
use super::learner::{CatchUpState, LearnerHandler};
use super::{Leader, LearnerStage};
use crate::codec::packet::{Packet, Proposal};
use crate::context::ZabContext;
use crate::effects::SendOrder;
use crate::replication::learner_feed::{LearnerType, commit_packet};
use crate::replication::rest::TxnDemand;
use quorate_base::{LinkId, LogPosition, ServerId, TxnBatch, Zxid};

/// Size of one part, in bytes, from memory or from the log.
const PART_BYTES: usize = 1 << 20;

impl Leader {
    /// Sends UPTODATE, and starts sending the txns that the learner lacks.
    pub(super) fn send_up_to_date(&mut self, ctx: &mut ZabContext, link: LinkId) {
        let Some(learner) = self.learners.get_mut(&link) else { return };
        ctx.effects.send(link, Packet::UpToDate, SendOrder::InOrder);
        // The acknowledgement of NEWLEADER covers all txns in its log, including those sent to it.
        learner.acked = learner.sent;
        let position = LogPosition { after: learner.last_commit_sent, at: None };
        self.catch_up(ctx, link, position);
    }

    /// Sends the remaining txns from memory if it has all of them, or else reads the next part from the log.
    fn catch_up(&mut self, ctx: &mut ZabContext, link: LinkId, position: LogPosition) {
        let Some(learner) = self.learners.get_mut(&link) else { return };
        if learner.last_commit_sent >= ctx.log_tail.base() {
            return self.catch_up_from_memory(ctx, link);
        }

        if !matches!(learner.stage, LearnerStage::CatchingUp(_)) {
            info!(server = %learner.id, after = %position.after, "sending txns from the log to a learner");
        }
        learner.stage = LearnerStage::CatchingUp(CatchUpState::ReadingLog);

        // New txns are kept in memory from now on, so the log is needed only up to the first of them.
        learner.is_log_pinned = true;
        ctx.effects.read_log(link, position);
        self.pin(ctx);
    }

    /// Sends the next part. After the last one, the learner gets every new txn.
    fn catch_up_from_memory(&mut self, ctx: &mut ZabContext, link: LinkId) {
        let committed = ctx.log_tail.committed();
        let Some(learner) = self.learners.get_mut(&link) else { return };

        // Only committed txns are sent in parts, up to the first one that exceeds the size.
        let (mut part, mut bytes) = (Vec::new(), 0);
        for proposal in
            ctx.log_tail.after(learner.last_commit_sent).take_while(|proposal| proposal.zxid <= committed)
        {
            bytes += proposal.txn.len();
            part.push(proposal.clone());

            if bytes > PART_BYTES {
                break;
            }
        }

        // The rest is short enough to be sent at once, together with the uncommitted proposals.
        if bytes <= PART_BYTES {
            return self.finish_catch_up(ctx, link);
        }

        // More txns remain. The next part waits for the acknowledgement of this one, and the pin moves past it.
        part.into_iter().for_each(|proposal| send_committed(ctx, link, learner, proposal, ctx.id()));
        let position = LogPosition { after: learner.last_commit_sent, at: None };
        self.pin(ctx);
        self.expect_ack(ctx, link, position);
    }

    /// Waits until the learner has received the last part. The next one begins at `position`.
    fn expect_ack(&mut self, ctx: &mut ZabContext, link: LinkId, position: LogPosition) {
        let Some(learner) = self.learners.get_mut(&link) else { return };
        learner.stage = LearnerStage::CatchingUp(CatchUpState::AwaitingAck(position));
        // An observer acknowledges no txns. Its reply to this ping shows that it has received the part.
        self.ping_one(ctx, link);
        self.on_catch_up_ack(ctx, link);
    }

    /// Sends a part of the log that was read for a learner.
    pub(crate) fn on_log_read(&mut self, ctx: &mut ZabContext, link: LinkId, part: Result<TxnBatch, String>) {
        let committed = ctx.log_tail.committed();
        let Some(learner) = self.learners.get_mut(&link) else { return };

        // The read is asynchronous, so its result counts only if the learner still waits for it.
        if learner.stage != LearnerStage::CatchingUp(CatchUpState::ReadingLog) {
            return;
        }

        let previous = learner.last_commit_sent;

        // The log also has uncommitted txns. The learner gets those once it is in sync.
        let next = part.map(|part| {
            for (zxid, txn) in part.txns.into_iter().take_while(|(zxid, _)| *zxid <= committed) {
                send_committed(ctx, link, learner, Proposal { zxid, txn }, ctx.id());
            }
            part.next
        });

        // The base of the txns in memory may have moved during the read, so it is compared again.
        match next {
            Ok(_) if learner.last_commit_sent >= ctx.log_tail.base() => self.catch_up_from_memory(ctx, link),
            Ok(position) if learner.last_commit_sent > previous => self.expect_ack(ctx, link, position),
            // Without progress the leader would read the same part again and again.
            Ok(_) => self.drop_learner(ctx, link, &format!("no txns after {previous} in the log")),
            Err(error) => {
                self.drop_learner(ctx, link, &format!("reading its missing txns from the log: {error}"));
            }
        }
    }

    /// Continues a learner that gets txns from the log, if it has received the last part.
    pub(super) fn on_catch_up_ack(&mut self, ctx: &mut ZabContext, link: LinkId) {
        let Some(learner) = self.learners.get(&link) else { return };
        if let LearnerStage::CatchingUp(CatchUpState::AwaitingAck(position)) = learner.stage
            && learner.has_acked_all()
        {
            self.catch_up(ctx, link, position);
        }
    }

    /// Sends the rest from memory, and from now on every proposal and commit.
    fn finish_catch_up(&mut self, ctx: &mut ZabContext, link: LinkId) {
        let Some(learner) = self.learners.get_mut(&link) else { return };
        learner.stage = LearnerStage::InSync;
        let is_quorate = learner.is_quorate();
        self.feed(ctx, ctx.id());
        if is_quorate {
            // The learner serves clients once it has delivered the txn in this ping.
            self.ping_one(ctx, link);
        }
        self.pin(ctx);
    }

    /// Keeps the txns in memory that joining learners still need.
    pub(super) fn pin(&self, ctx: &mut ZabContext) {
        ctx.log_tail.pin(self.learners.values().filter_map(LearnerHandler::pinned_after).min());
    }

    pub(crate) fn is_missing_voter(&self) -> bool {
        self.is_missing_voter
    }

    /// Stops waiting for voters once all are in sync, or the lease of a missing one has ended.
    pub(super) fn check_awaited_voters(&mut self, ctx: &ZabContext) {
        if self.is_missing_voter && self.phase == LeaderPhase::Broadcast {
            self.is_missing_voter = ctx.now().since(self.since) < ctx.sync_limit()
                && !ctx.membership.voters().is_subset(&self.in_sync_voters(ctx));
        }
    }

    pub(crate) fn txn_demand(&self, ctx: &ZabContext) -> TxnDemand {
        let mut learners = self.learners.values().filter(|learner| learner.is_identified());
        if learners.clone().any(|learner| learner.kind == LearnerType::Observer) {
            return TxnDemand::Observers;
        }
        let have_all = learners.all(|learner| learner.is_in_sync() && learner.has_acked_all())
            && ctx.membership.voters().is_subset(&self.in_sync_voters(ctx));
        if have_all { TxnDemand::Nobody } else { TxnDemand::Voters }
    }

    /// The txn after which a joining learner may need the log.
    pub(crate) fn log_needed_after(&self) -> Option<Zxid> {
        let joining = self.learners.values().filter(|learner| {
            use LearnerStage::{CatchingUp, NewLeaderAcked, SendingSnapshot, Syncing};
            matches!(learner.stage, SendingSnapshot | Syncing | NewLeaderAcked | CatchingUp(_))
        });
        joining.map(|learner| learner.last_commit_sent).min()
    }

    /// Drops txns kept for joining learners once they exceed the memory limit. Those learners get them from the log.
    pub(super) fn limit_pinned_bytes(&mut self, ctx: &mut ZabContext) {
        while ctx.log_tail.bytes() > ctx.settings.pinned_bytes_max {
            let pinning = self.learners.values_mut().filter(|learner| learner.pinned_after().is_some());
            // The learner that is furthest behind needs the most memory.
            let Some(learner) = pinning.min_by_key(|learner| learner.pinned_after()) else { return };
            learner.is_log_pinned = false;
            self.pin(ctx);
        }
    }
}

/// Sends a committed txn to a learner, or only its commit if the learner already has it. The replies to its earlier
/// syncs come first. `leader` leads after a reconfig.
pub(super) fn send_committed(
    ctx: &mut ZabContext,
    link: LinkId,
    learner: &mut LearnerHandler,
    proposal: Proposal,
    leader: ServerId,
) {
    let zxid = proposal.zxid;

    // An Apache ZooKeeper learner expects the reply to a sync before the commit of any later txn.
    while learner.pending.syncs.pop_front_if(|sync| sync.after < zxid).is_some() {
        ctx.effects.send(link, Packet::Sync, SendOrder::InOrder);
    }

    // A follower needs the proposal before its commit. An observer gets both in one INFORM.
    let commit = commit_packet(learner.kind, &proposal, leader);
    if learner.kind == LearnerType::Follower && zxid > learner.sent {
        ctx.effects.send(link, Packet::Proposal(proposal), SendOrder::InOrder);
        learner.on_proposed(zxid, ctx.now());
    }
    ctx.effects.send(link, commit, SendOrder::InOrder);
    learner.sent = learner.sent.max(zxid);
    learner.last_commit_sent = zxid;
}
