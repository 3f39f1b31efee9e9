//! How a standby learns that the others were promoted without it: it keeps asking the voters of its own ensemble.

use tracing::warn;

use crate::context::ZabContext;
use crate::election::Looking;
use crate::election::vote::{Notification, PeerRole, PeerState, raw_epoch};
use crate::machine::ZabRole;
use crate::standby::Standby;
use crate::standby::quorum::NO_VOTE;
use quorate_base::{DiskCondition, EnsembleConfig, Epoch, Millis, ServerId};

/// Interval at which a standby asks the other members of its own ensemble whether they have a leader.
const INQUIRY_INTERVAL: Millis = Millis(2_000);

impl Standby {
    /// Asks the voters of its own ensemble for their state. Only those that are promoted reply.
    pub(crate) fn inquire(ctx: &mut ZabContext) {
        let (now, own_id, is_serving) = (ctx.clock.now(), ctx.id(), ctx.status().is_serving());
        // Once a reconfig gives it a vote, its votes get the replies, and an inquiry might replace one of them.
        let Some(standby) = ctx.standby.as_mut().filter(|_| !ctx.membership.is_voter(own_id)) else {
            return;
        };

        // It has been part of a quorum of standbys, which no longer exists after a promotion.
        standby.is_new &= !is_serving;
        if now >= standby.next_inquiry {
            standby.next_inquiry = now + INQUIRY_INTERVAL;
            let voters: Vec<ServerId> =
                standby.own.voters().map(|voter| voter.id).filter(|id| *id != own_id).collect();
            voters.into_iter().for_each(|voter| Standby::send_inquiry(ctx, voter));
        }
    }

    /// Asks one peer for its state, by a notification without a vote.
    pub(crate) fn send_inquiry(ctx: &mut ZabContext, peer: ServerId) {
        let report = Some(ctx.own_report(PeerRole::Standby));
        let Some(standby) = ctx.standby.as_mut().filter(|standby| standby.own.members.contains_key(&peer))
        else {
            return;
        };

        standby.quorum.defer_report(ctx.clock.now());
        let (state, config) = (PeerState::Looking, Some(standby.own.to_string()));
        ctx.effects
            .vote(peer, Notification { state, vote: NO_VOTE, version: 2, config, history: None, report });
    }

    /// Leaves the source if a member's notification shows that the other standbys were promoted.
    pub(crate) fn on_member_report(
        ctx: &mut ZabContext,
        from: ServerId,
        notification: &Notification,
    ) -> Option<ZabRole> {
        let (epoch, has_had_leader) = Standby::promotion_in(ctx, notification)?;
        let is_serving = ctx.status().is_serving();
        let standby = ctx.standby.as_mut().filter(|standby| standby.own.is_voter(from))?;
        standby.promoted_peers.insert(from);

        // A single peer may have left by mistake. And the txn of an announced promotion is on its way, with which the
        // clients keep their connections.
        let expects_txn = is_serving && !standby.promotions.is_empty();
        if !has_had_leader && (expects_txn || !standby.own.is_quorum(&standby.promoted_peers)) {
            return None;
        }

        // This disk may be a new one of a server that has acknowledged txns there, or have txns that only the source
        // has.
        warn!(peer = %from, "the other standbys were promoted without this one: joining them");
        if has_had_leader || standby.is_new {
            ctx.give_up_vote(DiskCondition::Incomplete);
        }
        Standby::leave_source(ctx, epoch);
        Some(ZabRole::Looking(Looking::start(ctx)))
    }

    /// The epoch at which the sender has left the source, and whether it has had a leader since; `None` unless it is
    /// promoted.
    fn promotion_in(ctx: &ZabContext, notification: &Notification) -> Option<(Epoch, bool)> {
        if let Some(report) = &notification.report
            && let PeerRole::Promoted(epoch) = report.role
        {
            return Some((epoch, report.disk.epoch >= epoch));
        }

        // A member that has replaced its disk since, or runs ZooKeeper, shows it only by its leader: with the epoch of a
        // promotion, or the membership of an exchange.
        let members =
            EnsembleConfig::parse(notification.config.as_deref().filter(|_| notification.has_leader())?)
                .ok()?;
        match Standby::epoch_after_source(ctx) {
            epoch if notification.vote.epoch > raw_epoch(epoch) => Some((epoch, true)),
            _ if members.version.counter() > 0 && members.members.contains_key(&ctx.id()) => {
                Some((members.version.epoch(), true))
            }
            _ => None,
        }
    }
}
