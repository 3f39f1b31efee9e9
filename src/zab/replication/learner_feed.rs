//! Sends txns to learners, for leaders and for followers that serve observers.
//!
//! Invariants:
//! * a learner gets each txn once and in order, and its commit after it.
//!
//! See also: choosing the plan (`sync_plan`), the stages of a learner (`leader`, `follower::observers`).

use std::collections::BTreeMap;

use crate::codec::packet::{Packet, Proposal};
use crate::context::ZabContext;
use crate::effects::{SendOrder, ZabEvent};
use crate::membership::is_reconfig;
use crate::replication::sync_plan::{StateSummary, SyncPlan};
use quorate_base::{Epoch, LinkId, ServerId, Zxid};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LearnerType {
    /// Gets proposals and commits, and acknowledges them.
    Follower,
    /// Gets committed txns only (OBSERVERINFO).
    Observer,
}

/// The last txn and the last commit that a learner in sync was sent. Learners with the same position lack the same
/// packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FeedPosition {
    pub(crate) kind: LearnerType,
    pub(crate) sent: Zxid,
    pub(crate) committed: Zxid,
    pub(crate) accepts_ranges: bool,
}

impl FeedPosition {
    pub(crate) fn of_observer(sent: Zxid) -> FeedPosition {
        FeedPosition { kind: LearnerType::Observer, sent, committed: sent, accepts_ranges: false }
    }
}

/// Starts a synchronization. Returns the last txn that both servers have; `None` if the replica sends the whole tree
/// first.
pub(crate) fn start_sync(
    ctx: &mut ZabContext,
    link: LinkId,
    plan: SyncPlan,
    sync_point: Zxid,
    summary: StateSummary,
) -> Option<Zxid> {
    // Lets a Quorate learner check that both logs have the same txn there, not just the same zxid.
    let anchor = |zxid: Zxid| ctx.log_tail.prev_txn(zxid).filter(|_| summary.quorate);
    let (common, packet) = match plan {
        SyncPlan::Diff { from } => (from, Packet::Diff(sync_point, anchor(from))),
        SyncPlan::Trunc { to } => (to, Packet::Trunc(to, anchor(to))),
        SyncPlan::Snap => {
            ctx.effects.emit(ZabEvent::SendSnapshot(link));
            return None;
        }
    };
    ctx.effects.send(link, packet, SendOrder::InOrder);
    Some(common)
}

/// Sends the txns after `sent`, up to `sync_point`, then NEWLEADER with this membership. Returns the last txn that the
/// learner has then.
pub(crate) fn send_history(
    ctx: &mut ZabContext,
    link: LinkId,
    (sent, sync_point): (Zxid, Zxid),
    epoch: Epoch,
    ensemble: String,
) -> Zxid {
    let (mut packets, mut last) = (Vec::new(), sent);
    for proposal in ctx.log_tail.after(sent).take_while(|proposal| proposal.zxid <= sync_point) {
        last = proposal.zxid;

        // The commit may be sent before the epoch is established: no learner serves clients before UPTODATE.
        packets.extend([Packet::Proposal(proposal.clone()), Packet::Commit(last)]);
    }
    packets.push(Packet::NewLeader { zxid: Zxid::new(epoch, 0), config: Some(ensemble) });
    ctx.effects.send_all(vec![link], packets);
    last
}

/// Returns the last txn that followers may get: none after a reconfig that is not committed. Its new voters cannot lead
/// yet. If they alone had later txns after a power failure, no other server could lead them either.
pub(crate) fn last_to_send(ctx: &ZabContext) -> Zxid {
    let pending = ctx.membership.proposed().map(|proposed| proposed.version);
    let last = ctx.log_tail.last();
    pending.filter(|version| *version > ctx.log_tail.committed()).map_or(last, |version| version.min(last))
}

/// Sends learners in sync what they lack: new proposals and commits to followers, committed txns to observers. Learners
/// at the same position get the same packets, which are encoded only once. `leader` leads after a reconfig among these
/// txns.
pub(crate) fn feed(ctx: &mut ZabContext, learners: BTreeMap<FeedPosition, Vec<LinkId>>, leader: ServerId) {
    let (last, committed) = (last_to_send(ctx), ctx.log_tail.committed());
    for (FeedPosition { kind, sent, committed: last_commit, accepts_ranges }, links) in learners {
        let commits = ctx.log_tail.after(last_commit).take_while(|proposal| proposal.zxid <= committed);
        let commits = commits.map(|proposal| commit_packet(kind, proposal, leader));
        let packets = match kind {
            LearnerType::Follower => {
                let proposals = ctx.log_tail.after(sent).take_while(|proposal| proposal.zxid <= last);
                let mut packets = Vec::with_capacity(proposals.size_hint().1.unwrap_or(0) + 1);
                packets.extend(proposals.cloned().map(Packet::Proposal));
                match accepts_ranges {
                    true => commits.for_each(|commit| merge_commit(&mut packets, commit)),
                    false => packets.extend(commits),
                }
                packets
            }
            LearnerType::Observer => commits.collect(),
        };
        ctx.effects.send_all(links, packets);
    }
}

/// Appends a commit, or extends the range of the previous one. That of a reconfig names a leader, so it stays apart.
fn merge_commit(packets: &mut Vec<Packet>, commit: Packet) {
    if let Packet::Commit(zxid) = commit
        && let Some(previous) = packets.last_mut()
        && let Packet::Commit(first) | Packet::CommitRange { first, .. } = *previous
        && first.epoch() == zxid.epoch()
    {
        *previous = Packet::CommitRange { first, last: zxid };
    } else {
        packets.push(commit);
    }
}

/// Returns the packet that commits a txn for a learner. `leader` leads after a reconfig.
pub(crate) fn commit_packet(kind: LearnerType, proposal: &Proposal, leader: ServerId) -> Packet {
    let zxid = proposal.zxid;
    match (kind, is_reconfig(proposal)) {
        (LearnerType::Follower, false) => Packet::Commit(zxid),
        (LearnerType::Follower, true) => Packet::CommitAndActivate { zxid, leader },
        (LearnerType::Observer, false) => Packet::Inform(proposal.clone()),
        (LearnerType::Observer, true) => Packet::InformAndActivate { leader, proposal: proposal.clone() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_range_ends_at_a_reconfig_and_at_a_new_epoch() {
        let zxid = |epoch, counter| Zxid::new(Epoch(epoch), counter);
        let commit = |epoch, counter| Packet::Commit(zxid(epoch, counter));
        let range = |first, last| Packet::CommitRange { first: zxid(2, first), last: zxid(2, last) };
        let reconfig = || Packet::CommitAndActivate { zxid: zxid(2, 4), leader: ServerId(1) };

        let mut packets = Vec::new();
        for packet in
            [commit(1, 9), commit(2, 1), commit(2, 2), commit(2, 3), reconfig(), commit(2, 5), commit(2, 6)]
        {
            merge_commit(&mut packets, packet);
        }
        assert_eq!(packets, [commit(1, 9), range(1, 3), reconfig(), range(5, 6)]);
    }
}
