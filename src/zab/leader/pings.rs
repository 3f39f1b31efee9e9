//! A leader's pings: signs of life for its learners, whose replies confirm it.

use std::collections::BTreeSet;

use super::learner::LearnerStage;
use super::{Leader, LeaderPhase};
use crate::codec::packet::Packet;
use crate::context::ZabContext;
use crate::effects::SendOrder;
use crate::election::search::NEW_EPOCH_SIGN_MS;
use quorate_base::{LinkId, ServerId, Zxid};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PingTargets {
    All,
    /// Only learners that run Quorate, which detect silence earlier.
    Quorate,
}

impl Leader {
    pub(super) fn ping(&mut self, ctx: &mut ZabContext, targets: PingTargets) {
        ctx.clock.pinged_at = Some(ctx.now());
        self.feed(ctx, ctx.id()); // a ping may name a txn, which the learner must have before
        let due = self.learners.iter().filter(|(_, learner)| {
            learner.accepts_pings() && (targets == PingTargets::All || learner.is_quorate())
        });
        for link in due.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.ping_one(ctx, link);
        }
    }

    /// Tells the Quorate learners that are not in sync yet of the new epoch. Its syncs, and the handshakes of other voters,
    /// may take longer than they would wait otherwise. If one hangs, this leader steps aside by itself.
    /// A slower member gets these signs for `syncLimit` more, and within `initLimit` while it stores the epoch.
    pub(super) fn announce_epoch(&self, ctx: &mut ZabContext) {
        let is_serving = ctx.status().is_serving();
        let is_new = !is_serving || ctx.now().since(self.since) < ctx.sync_limit();
        let identified = self.learners.iter().filter(|(_, learner)| learner.is_identified());
        let heard =
            identified.clone().filter(|(_, it)| ctx.now().since(it.last_received) < NEW_EPOCH_SIGN_MS);
        let heard: BTreeSet<ServerId> = heard.map(|(_, learner)| learner.id).chain([ctx.id()]).collect();
        let has_quorum = self.phase != LeaderPhase::Discovery && ctx.membership.is_quorum(&heard);

        if has_quorum && !is_serving {
            ctx.search.on_new_epoch_seen(ctx.clock.now());
        }

        // A learner that returns within the epoch must know from LEADERINFO that this is no new one for it.
        let order = if is_serving { SendOrder::InOrder } else { SendOrder::Unordered };
        for (link, learner) in identified {
            let is_waiting = !(is_serving && learner.has_up_to_date());
            let progress = learner.connected.max(learner.resources.disk_progress());
            let is_storing =
                learner.stage == LearnerStage::EpochProposed && ctx.now().since(progress) < ctx.init_limit();
            if learner.is_quorate() && (is_new && is_waiting || is_storing) {
                ctx.effects.send(*link, Packet::NewEpoch { has_quorum }, order);
            }
        }
    }

    pub(super) fn ping_one(&mut self, ctx: &mut ZabContext, link: LinkId) {
        let Some(learner) = self.learners.get_mut(&link) else { return };

        // The reply to this ping counts for the pending confirmation round, if there is one.
        learner.on_ping(self.confirmations.pending());

        // A Quorate learner serves clients after the first ping with a txn's zxid, so it gets none before it is in
        // sync.
        let is_in_sync = !learner.is_quorate() || learner.is_in_sync();
        let zxid = if is_in_sync { self.last_proposed } else { Zxid::NONE };
        ctx.effects.send(link, Packet::Ping(zxid), SendOrder::InOrder);
    }
}
