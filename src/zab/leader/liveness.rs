//! Tells slow learners and disks from those that hang or have left.
//!
//! See also: the limits (`docs/internals/replication.md`), a leader whose own disk hangs (`fitness`).

use tracing::info;

use super::learner::LearnerHandler;
use super::{Leader, LeaderPhase};
use crate::context::ZabContext;
use crate::election::Looking;
use crate::election::vote::{Notification, PeerState};
use crate::machine::ZabRole;
use quorate_base::{LinkId, Millis, ServerId, Zxid};

impl LearnerHandler {
    /// Whether a learner that runs Quorate has stopped sending the signs of life that are due twice per tick while it joins.
    pub(super) fn is_mute(&self, ctx: &ZabContext) -> bool {
        let limit = ctx.raised_wait(ctx.settings.leader_silence_max) + ctx.settings.tick;
        self.is_quorate() && ctx.idle_time(self.last_received) > limit
    }
}

impl Leader {
    /// The last progress on the disks that the epoch or the next commit waits for. An epoch and a new log file take
    /// several syncs in a row, and each of them gets the whole time limit.
    pub(super) fn last_disk_progress(&self, ctx: &ZabContext) -> Millis {
        let is_awaited =
            |logged: Zxid| self.phase != LeaderPhase::Broadcast || logged <= ctx.log_tail.committed();
        let voters = self.learners.values().filter(|learner| ctx.membership.is_voter(learner.id));
        let disks = voters.map(|learner| (learner.acked, learner.resources.disk_progress()));
        let disks = disks.chain([(ctx.log_tail.durable(), ctx.resources.disk_progress())]);
        disks.filter(|(logged, _)| is_awaited(*logged)).map(|(_, at)| at).max().unwrap_or(Millis(0))
    }

    /// Disconnects learners that are silent or do not acknowledge proposals. Returns whether there were any.
    pub(super) fn drop_unresponsive(&mut self, ctx: &mut ZabContext) -> bool {
        // An Apache ZooKeeper learner sends nothing during its synchronization.
        let (joining, limit) = (ctx.init_limit() + ctx.sync_limit(), ctx.sync_limit());
        let fault = |learner: &LearnerHandler| {
            let idle_time = ctx.idle_time(learner.last_received);

            // A proposal may wait for two syncs. That is no fault of a follower that has every committed txn.
            let kept_up_at =
                if learner.acked >= ctx.log_tail.committed() { self.timers.committed_at } else { Millis(0) };
            let progress = learner.resources.disk_progress().max(kept_up_at);
            let unacked_since = learner.unacked.since().map(|since| since.max(progress));
            let unacked_time = unacked_since.map_or(Millis(0), |since| ctx.idle_time(since));
            if idle_time > if learner.has_up_to_date() { limit } else { joining } {
                return Some(format!("no message for {idle_time}"));
            }
            (unacked_time > limit).then(|| format!("no acknowledgement of a proposal for {unacked_time}"))
        };

        let unresponsive = self.learners.iter().filter_map(|(link, learner)| Some((*link, fault(learner)?)));
        let unresponsive: Vec<(LinkId, String)> = unresponsive.collect();
        for (link, reason) in &unresponsive {
            self.drop_stale_learner(ctx, *link, reason);
        }
        !unresponsive.is_empty()
    }

    /// Drops a silent learner that reports having left this leader, and steps down without a quorum. After a partition,
    /// TCP may take seconds to report the closed link, and the clients of this server would wait for as long.
    pub(super) fn on_vote_in_broadcast(
        &mut self,
        ctx: &mut ZabContext,
        from: ServerId,
        notification: &Notification,
    ) -> Option<ZabRole> {
        let disk = notification.disk().filter(|_| !ctx.peers.is_from_stranger(ctx, notification))?;
        let has_later_leader = notification.has_leader() && disk.epoch > self.epoch;
        // A vote with an earlier epoch is from before the learner joined, or from another process with its id.
        let is_looking = notification.state == PeerState::Looking && disk.epoch >= self.epoch;
        if !has_later_leader && !is_looking {
            return None;
        }

        if let Some(link) = self.link_of(from).filter(|link| self.is_silent(ctx, *link)) {
            self.drop_stale_learner(ctx, link, "it has left this leader");
        } else if is_looking {
            // A follower that has left to synchronize again may return within a tick.
            return None;
        }
        self.check_quorum(ctx)
    }

    /// Whether the epoch cannot be established, although no further vote may arrive to show that.
    pub(super) fn is_deserted(&self, ctx: &ZabContext) -> bool {
        if !ctx.can_step_aside() || self.may_find_quorum(ctx) {
            return false;
        }

        // Voters that hear this server, but are not heard, would never give up by themselves.
        if self.learners.values().any(|learner| learner.is_mute(ctx) && ctx.membership.is_voter(learner.id)) {
            return true;
        }

        // Those that have given up stop voting once they have another leader.
        let mut remaining = ctx.membership.voters();
        remaining.retain(|id| !ctx.has_dissented(*id) || self.link_of(*id).is_some());
        !ctx.membership.is_quorum(&remaining)
    }

    /// Steps down after a failure to establish the epoch, and lets the others elect a leader.
    pub(super) fn step_aside(&mut self, ctx: &mut ZabContext, reason: &str) -> ZabRole {
        info!(epoch = %self.epoch, reason, "giving up leadership");
        ZabRole::Looking(Looking::step_aside(ctx))
    }

    /// Whether a learner has sent nothing for a tick.
    pub(super) fn is_silent(&self, ctx: &ZabContext, link: LinkId) -> bool {
        self.learners.get(&link).is_some_and(|it| ctx.now().since(it.last_received) >= ctx.settings.tick)
    }
}
