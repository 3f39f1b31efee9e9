//! Takes an observer from its first packet to UPTODATE.
//!
//! Invariants:
//! * the epoch is established already, so no step waits for a quorum;
//! * a guest never displaces a server with the same id.
//!
//! See also: the same steps at a leader (`leader::discovery`, `leader::synchronization`).

use tracing::info;

use super::ObserverStage;
use crate::codec::packet::{Packet, QuorateExtension};
use crate::context::ZabContext;
use crate::effects::SendOrder;
use crate::follower::Follower;
use crate::membership::Reconfig;
use crate::replication::learner_feed::{send_history, start_sync};
use crate::replication::sync_plan::{self, StateSummary, SyncPlan};
use quorate_base::{LinkId, Zxid};

impl Follower {
    /// Sends LEADERINFO to an observer, once this server is in sync.
    pub(super) fn send_leader_info(&mut self, ctx: &mut ZabContext, link: LinkId, packet: Packet) {
        let is_guest = packet.is_from_guest();

        // Most guests need a copy of the tree, so only a few are synchronized at a time. One that comes from another
        // member usually needs only a few txns, and would lose its clients in the queue.
        let is_busy = is_guest && !self.observers.can_start_guest_sync(ctx, link);
        let is_urgent =
            matches!(&packet, Packet::LearnerInfo { mark: Some(mark), .. } if mark.accepts_claims);
        if is_busy && !is_urgent {
            if let Some(observer) = self.observers.links.get_mut(&link) {
                observer.stage = ObserverStage::Queued(Box::new(packet));
            }
            return;
        }

        if ctx.claims_member_id(&packet) {
            return self.drop_observer(ctx, link, "a guest with a server's id");
        }
        let Packet::LearnerInfo { observer: true, accepted, id: Some(id), config_version, mark } = packet
        else {
            return self.drop_observer(ctx, link, "this port accepts only observers");
        };

        if ctx.is_other_ensemble(mark.as_deref()) {
            return self.drop_observer(ctx, link, "it belongs to another ensemble");
        }

        // This server cannot serve an observer that has accepted a later epoch, or has a newer membership.
        let version = ctx.membership.current().version;
        let has_later = ctx.membership.reconfig() == Reconfig::Enabled
            && config_version.is_some_and(|observer_version| observer_version > version);
        if accepted > self.epoch || has_later {
            return self.drop_observer(ctx, link, "its epoch or membership is newer than this server's");
        }

        // An observer that reconnects replaces its old link, which may not be known to be broken yet. A guest must not
        // displace a server in this way.
        let same = self.observers.links.iter().find(|(_, observer)| observer.id == id);
        match same.map(|(previous, observer)| (*previous, observer.is_guest)) {
            Some((_, false)) if is_guest => {
                return self.drop_observer(ctx, link, "a guest with a server's id");
            }
            Some((previous, _)) => self.drop_stale_observer(ctx, previous, "it opened a new connection"),
            None => {}
        }

        // LEADERINFO names the established epoch. Only a Quorate observer gets an extension.
        let Some(observer) = self.observers.links.get_mut(&link) else { return };
        (observer.id, observer.quorate, observer.stage) = (id, mark.is_some(), ObserverStage::EpochProposed);
        (observer.is_guest, observer.has_skipped_queue) = (is_guest, is_busy);
        let mark = mark.map(|_| if is_guest { ctx.extension_for_guest() } else { ctx.extension() });
        let mark = mark.map(|mark| {
            Box::new(QuorateExtension {
                dropped: ctx.dropped().clone(),
                accepts_renewals: self.accepted.renewals,
                accepts_claims: self.accepted.claims,
                has_resume_info: self.accepted.resume_info,
                pings_often: true,
                ..mark
            })
        });
        ctx.effects.send(link, Packet::LeaderInfo { epoch: self.epoch, mark }, SendOrder::InOrder);
    }

    /// Starts the synchronization of an observer.
    pub(super) fn synchronize(&mut self, ctx: &mut ZabContext, link: LinkId, summary: StateSummary) {
        let sync_point = ctx.log_tail.committed();
        let limit = ctx.observer_bytes_max();
        let Some(observer) = self.observers.links.get_mut(&link) else { return };

        // The observer may come from a faster master, and txns that it has delivered must not be removed.
        if summary.last > sync_point && summary.last.epoch() == self.epoch {
            observer.stage = ObserverStage::AwaitingCommits(summary);
            return;
        }

        // The missing txns may take half of the queue's limit. The other half is for those committed meanwhile.
        let plan = match sync_plan::plan(&ctx.log_tail, sync_point, self.epoch, summary) {
            SyncPlan::Diff { from: start } | SyncPlan::Trunc { to: start }
                if bytes_between(ctx, start, sync_point) > limit / 2 =>
            {
                SyncPlan::Snap
            }
            plan => plan,
        };

        // It tries the other members, and queues once its clients no longer wait.
        if plan == SyncPlan::Snap && observer.has_skipped_queue {
            ctx.drop_link(link);
            return self.forget_observer(ctx, link);
        }

        info!(observer = %observer.id, last = %summary.last, point = %sync_point, ?plan, "synchronizing an observer");
        if let Some(common) = start_sync(ctx, link, plan, sync_point, summary) {
            observer.sent = common;
            self.send_missing_txns(ctx, link);
        } else {
            // The replica sends the tree as delivered so far. Later txns are pinned, so that they can follow it.
            observer.stage = ObserverStage::SendingSnapshot;
            observer.sent = ctx.log_tail.delivered();
            self.pin(ctx);
        }
    }

    /// Continues once the tree at `zxid` was sent to the observer.
    pub(crate) fn on_snapshot_sent(&mut self, ctx: &mut ZabContext, link: LinkId, zxid: Zxid) {
        let Some(observer) = self.observers.links.get_mut(&link) else { return };
        if let ObserverStage::SendingSnapshot = observer.stage {
            observer.sent = zxid;
            self.send_missing_txns(ctx, link);
        }
    }

    /// Sends the committed txns above the observer's history, then NEWLEADER.
    fn send_missing_txns(&mut self, ctx: &mut ZabContext, link: LinkId) {
        let (committed, ensemble) = (ctx.log_tail.committed(), ctx.membership.current().to_string());
        let Some(observer) = self.observers.links.get_mut(&link) else { return };
        observer.sent = send_history(ctx, link, (observer.sent, committed), self.epoch, ensemble);
        (observer.stage, observer.missed_bytes) = (ObserverStage::Syncing, 0);
        self.pin(ctx);
    }

    /// Completes the synchronization: the observer gets the txns committed meanwhile, and then every later one.
    pub(super) fn send_up_to_date(&mut self, ctx: &mut ZabContext, link: LinkId) {
        ctx.effects.send(link, Packet::UpToDate, SendOrder::InOrder);
        let Some(observer) = self.observers.links.get_mut(&link) else { return };
        observer.stage = ObserverStage::InSync;
        observer.catch_up(ctx, link, self.leader);
        if observer.quorate {
            // The observer serves clients once it has delivered the txn in this ping.
            ctx.effects.send(link, Packet::Ping(ctx.log_tail.committed()), SendOrder::InOrder);
        }
        self.pin(ctx);
    }
}

fn bytes_between(ctx: &ZabContext, start: Zxid, end: Zxid) -> usize {
    let txns = ctx.log_tail.after(start).take_while(|entry| entry.zxid <= end);
    txns.map(|entry| entry.txn.len()).sum()
}
