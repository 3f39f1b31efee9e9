//! The quorum among standbys: their clients learn of a txn only once a majority of the standbys has it on disk.
//!
//! The source serves each standby separately, so some may lag. Without this quorum, a write that one standby has
//! acknowledged would be lost if that standby failed together with the source. The reports are notifications on the
//! election port.
//!
//! Invariants:
//! * while a standby serves, a quorum of standbys has every txn that it has delivered. So every forced promotion keeps
//!   them, and a standby that has missed the promotion acknowledges no more writes;
//! * a sync completes only while a quorum reports, so a standby that has missed the promotion completes none;
//! * txns wait for a quorum no longer than `syncLimit`. Then the standby stops serving, but keeps following.

use std::collections::{BTreeMap, BTreeSet};

use tracing::warn;

use crate::context::ZabContext;
use crate::disk::ROUND_WITHOUT_VOTE;
use crate::election::vote::{DiskHistory, Notification, PeerRole, PeerState, Vote};
use crate::standby::Standby;
use quorate_base::{EnsembleConfig, Epoch, Millis, ServerId, Zxid};

/// The vote in the notifications of a standby. It counts in no election.
pub(crate) const NO_VOTE: Vote =
    Vote { leader: ServerId::NOBODY, zxid: Zxid::NONE, round: ROUND_WITHOUT_VOTE, epoch: 0 };
/// Interval at which a report is repeated. The election port sends only the newest notification, so one may get lost.
const REPORT_INTERVAL: Millis = Millis(250);
/// Age up to which a report shows that its sender still follows the source.
const RECENT: Millis = Millis(1_000);

#[derive(Debug, Default)]
pub(crate) struct StandbyQuorum {
    /// The last committed txn on the disk of each standby, this one included.
    stored: BTreeMap<ServerId, Zxid>,
    /// When each of them has last reported.
    reported_at: BTreeMap<ServerId, Millis>,
    /// The last txn that a quorum has; `None` before a quorum has reported.
    confirmed: Option<Zxid>,
    /// Txns up to this one have waited too long, and are delivered while this server does not serve.
    released: Zxid,
    /// A txn that was not confirmed at this time.
    pending: Option<(Zxid, Millis)>,
    next_report: Millis,
    /// When another standby has last reported that it follows the source.
    peer_followed_at: Option<Millis>,
    /// The other standbys whose disks were empty or not complete in their last reports.
    pub(super) partial_peers: BTreeSet<ServerId>,
}

impl StandbyQuorum {
    /// Keeps the next repeated report from replacing a notification that was just sent.
    pub(crate) fn defer_report(&mut self, now: Millis) {
        self.next_report = now + REPORT_INTERVAL;
    }

    pub(crate) fn has_following_peer(&self, now: Millis) -> bool {
        self.peer_followed_at.is_some_and(|at| now.since(at) <= RECENT)
    }

    pub(crate) fn stop_waiting(&mut self) {
        self.pending = None;
    }

    fn record(&mut self, standbys: &EnsembleConfig, id: ServerId, last: Zxid, now: Millis) {
        self.stored.insert(id, last);
        self.reported_at.insert(id, now);
        let is_on_quorum = |zxid: &Zxid| {
            let holders = self.stored.iter().filter(|(_, stored)| *stored >= zxid).map(|(id, _)| *id);
            standbys.is_quorum(&holders.collect::<BTreeSet<ServerId>>())
        };
        self.confirmed = self.confirmed.max(self.stored.values().copied().filter(is_on_quorum).max());
    }

    fn has_confirmed(&self, zxid: Zxid) -> bool {
        self.confirmed >= Some(zxid)
    }
}

impl Notification {
    /// Whether this is a standby's report of its stored txns.
    fn is_standby_report(&self) -> bool {
        self.state == PeerState::Observing && self.vote == NO_VOTE
    }
}

impl Standby {
    /// The quorum that txns wait for. `None` without other standbys, and once a reconfig has made them a quorum of the
    /// source.
    fn awaited_quorum(ctx: &ZabContext) -> Option<&StandbyQuorum> {
        let standby = ctx.standby.as_ref().filter(|standby| standby.own.members.len() > 1)?;
        let is_exchange = |next: &EnsembleConfig| {
            next.version <= ctx.log_tail.committed() && next.members.contains_key(&ctx.id())
        };
        (!ctx.membership.proposed().is_some_and(is_exchange)).then_some(&standby.quorum)
    }

    /// Whether a notification comes from a standby, and so is no vote. Apache ZooKeeper reports no role, but a voter
    /// that takes itself for an observer sends no vote either.
    pub(crate) fn is_sender(ctx: &ZabContext, from: ServerId, notification: &Notification) -> bool {
        match &notification.report {
            Some(report) => report.role == PeerRole::Standby,
            None => notification.vote == NO_VOTE && ctx.membership.current().is_voter(from),
        }
    }

    /// Whether a quorum of the standbys has reported at a time that satisfies `is_recent`; `true` if none is needed.
    fn has_reports(ctx: &ZabContext, is_recent: impl Fn(Millis) -> bool) -> bool {
        let (Some(quorum), Some(standby)) = (Standby::awaited_quorum(ctx), &ctx.standby) else { return true };
        standby.own.is_quorum(
            &quorum.reported_at.iter().filter(|(_, at)| is_recent(**at)).map(|(id, _)| *id).collect(),
        )
    }

    /// Whether a quorum of the standbys still follows the source, so that none of them can have later writes.
    pub(crate) fn has_quorum(ctx: &ZabContext) -> bool {
        Standby::has_reports(ctx, |at| ctx.clock.now().since(at) <= RECENT)
    }

    /// Whether too few standbys have reported for `syncLimit`, so that this one must stop serving.
    pub(crate) fn has_lost_quorum(ctx: &ZabContext) -> bool {
        !Standby::has_reports(ctx, |at| ctx.idle_time(at) <= ctx.sync_limit().max(RECENT))
    }

    /// Whether this standby hears from its source, but too few others do.
    pub(crate) fn is_in_minority(ctx: &ZabContext) -> bool {
        let reported = Standby::awaited_quorum(ctx).and_then(|quorum| quorum.reported_at.get(&ctx.id()));
        reported.is_some_and(|at| ctx.clock.now().since(*at) <= ctx.sync_limit().max(RECENT))
            && Standby::has_lost_quorum(ctx)
    }

    /// The last txn that may be delivered; `None` if there is no such limit.
    pub(crate) fn delivery_limit(ctx: &ZabContext) -> Option<Zxid> {
        Standby::awaited_quorum(ctx).map(|quorum| quorum.released.max(quorum.confirmed.unwrap_or_default()))
    }

    /// Whether clients must not see the tree, since it has txns that no quorum of standbys has, or none reports.
    pub(crate) fn is_ahead_of_quorum(ctx: &ZabContext) -> bool {
        let delivered = ctx.log_tail.delivered();
        let is_ahead = |quorum: &StandbyQuorum| !quorum.has_confirmed(delivered.max(quorum.released));
        Standby::awaited_quorum(ctx).is_some_and(is_ahead) || !Standby::has_quorum(ctx)
    }

    /// Reports to the other standbys which committed txns are on this disk. This server is in sync with a leader of
    /// `epoch`.
    pub(crate) fn report_to_peers(ctx: &mut ZabContext, epoch: Epoch) {
        let (own_id, now) = (ctx.id(), ctx.clock.now());
        let Some(standby) = ctx.standby.as_mut().filter(|standby| standby.own.is_voter(own_id)) else {
            return;
        };

        // A snapshot of another standby may have the zxid at which the epoch begins.
        let last = ctx.log_tail.committed().min(ctx.log_tail.durable()).max(Zxid::new(epoch, 0));

        // Progress is reported at once. Without any, the report is repeated as a sign of life.
        if standby.quorum.stored.get(&own_id) >= Some(&last) && now < standby.quorum.next_report {
            return;
        }

        standby.quorum.record(&standby.own, own_id, last, now);
        standby.quorum.defer_report(now);

        let history = Some(DiskHistory { is_complete: true, epoch, last });
        let peers: Vec<ServerId> = standby.own.members.keys().copied().filter(|id| *id != own_id).collect();
        let (state, report) = (PeerState::Observing, Some(ctx.own_report(PeerRole::Standby)));
        let notification = Notification { state, vote: NO_VOTE, version: 2, config: None, history, report };
        peers.into_iter().for_each(|id| ctx.effects.vote(id, notification.clone()));
    }

    /// Records what another standby has on its disk. Its first vote after a promotion may have replaced its last
    /// report.
    pub(crate) fn on_peer_report(ctx: &mut ZabContext, from: ServerId, notification: &Notification) {
        let promotion = Zxid::new(Standby::epoch_after_source(ctx), 0);
        let Some(standby) = ctx.standby.as_mut().filter(|standby| standby.own.is_voter(from)) else {
            return;
        };

        if notification.is_standby_report() {
            standby.quorum.peer_followed_at = Some(ctx.clock.now());
        }

        // A peer that reports no disk is taken to have a complete one.
        match notification.report.as_ref().map(|report| report.disk) {
            Some(disk) if !disk.condition.is_complete() || disk.last <= Zxid::ZERO => {
                standby.quorum.partial_peers.insert(from)
            }
            Some(_) | None => standby.quorum.partial_peers.remove(&from),
        };

        // A vote counts as a report only if it comes from the same promotion, and ends with a txn of the source.
        let is_promoted = |text: &str| EnsembleConfig::parse(text).is_ok_and(|own| own.version == promotion);
        let counts =
            notification.is_standby_report() || notification.config.as_deref().is_some_and(is_promoted);
        if let Some(disk) =
            notification.history.filter(|disk| counts && disk.is_complete && disk.last < promotion)
        {
            standby.quorum.record(&standby.own, from, disk.last, ctx.clock.now());
        }
    }

    /// Releases the txns that have waited too long for a quorum. Returns whether there are any: then the caller must
    /// stop serving.
    pub(crate) fn release_overdue_txns(ctx: &mut ZabContext) -> bool {
        let Some(quorum) = Standby::awaited_quorum(ctx) else { return false };

        // Only one txn is timed. Once it is confirmed or overdue, the last committed one takes its place.
        let (now, last) = (ctx.clock.now(), ctx.log_tail.committed());
        let pending = quorum.pending.filter(|(zxid, _)| !quorum.has_confirmed(*zxid));
        let is_overdue = pending.is_some_and(|(_, since)| ctx.idle_time(since) > ctx.sync_limit());

        let Some(standby) = &mut ctx.standby else { return false };
        standby.quorum.pending = pending.filter(|_| !is_overdue).or(Some((last, now)));
        if is_overdue {
            // The warning is logged once per outage, not each time further txns are released.
            if standby.quorum.released <= standby.quorum.confirmed.unwrap_or_default() {
                warn!(
                    "not serving: too few other standbys have the last txns. Check that they run, and reach this election port"
                );
            }
            standby.quorum.released = last;
        }
        is_overdue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivery_waits_for_a_quorum_of_standbys() {
        let mut ctx = ZabContext::with_voters(3);
        assert_eq!(Standby::delivery_limit(&ctx), None, "a member does not wait");
        Standby::create(&mut ctx, Vec::new());

        for (id, stored, limit) in [(1, 9, 0), (2, 4, 4), (3, 7, 7), (3, 2, 7)] {
            let Standby { quorum, own, .. } = ctx.standby.as_mut().expect("it is a standby");
            quorum.record(own, ServerId(id), Zxid(stored), ctx.clock.now());
            assert_eq!(Standby::delivery_limit(&ctx), Some(Zxid(limit)));
            assert_eq!(Standby::has_quorum(&ctx), id > 1);
        }
    }
}
