//! Peers that belong to another ensemble, or have a history that is unrelated to the one on this disk.
//!
//! Invariants:
//! * a stranger's word changes nothing on this disk;
//! * a missing id alone makes no stranger;
//! * a membership is adopted only from a server that shares the ensemble id, a history or another member;
//! * a history that a quorum of this server's own voters follows is the ensemble's, whatever this disk has.
//!
//! See also: the rules (`docs/internals/replication.md`), acting on other peers (`reports`, `election`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use tracing::warn;

use super::{PeerDisks, REPORT_MS};
use crate::context::ZabContext;
use crate::election::vote::{Notification, PeerState};
use crate::membership::Reconfig;
use crate::settings::Standing;
use crate::waiting::ElectionObstacle;
use quorate_base::{
    Ancestors, Continuity, DiskCondition, EnsembleConfig, Lineage, LineageId, Millis, Origin, PeerAddress,
    ServerId, Zxid,
};

/// A history with an id.
pub(crate) type LineageWithAncestors<'a> = (Lineage, &'a Ancestors);

/// What the voters have last reported about their lineages.
#[derive(Debug, Default)]
pub(super) struct PeerLineages {
    peers: BTreeMap<ServerId, PeerLineage>,
    /// The voters whose last notification had another ensemble id.
    of_other_ensembles: BTreeSet<ServerId>,
    /// The voter that was last ignored for its membership, and when.
    unrelated: Option<(ServerId, Millis)>,
}

#[derive(Debug)]
struct PeerLineage {
    /// `false` for Apache ZooKeeper.
    has_report: bool,
    lineage: Option<Lineage>,
    ancestors: Ancestors,
    /// The last txn of a complete disk; `None` for any other disk.
    complete_up_to: Option<Zxid>,
    /// `None` while the peer looks for a leader.
    leader: Option<ServerId>,
    /// The text of its committed membership.
    config: Option<String>,
    at: Millis,
}

impl PeerLineage {
    fn new(at: Millis, notification: &Notification) -> PeerLineage {
        let report = notification.report.as_deref();
        let disk = notification.disk().unwrap_or(notification.vote.as_disk());
        let leader = notification.vote.leader;
        let has_leader = notification.state != PeerState::Looking && leader != ServerId::NOBODY;
        PeerLineage {
            has_report: report.is_some(),
            lineage: report.and_then(|report| report.lineage),
            ancestors: report.map(|report| report.ancestors.clone()).unwrap_or_default(),
            complete_up_to: if disk.condition.is_complete() { Some(disk.last) } else { None },
            leader: if has_leader { Some(leader) } else { None },
            config: notification.config.clone(),
            at,
        }
    }

    fn named(&self) -> Option<LineageWithAncestors<'_>> {
        Some((self.lineage?, &self.ancestors))
    }

    fn has_lineage(&self, id: LineageId) -> bool {
        matches!(self.lineage, Some(lineage) if lineage.id == id)
    }
}

impl PeerDisks {
    /// A voter that this server has just ignored, because their memberships share no other member.
    pub(crate) fn unrelated_voter(&self, now: Millis) -> Option<ServerId> {
        let (voter, at) = self.lineages.unrelated?;
        if now <= at + REPORT_MS { Some(voter) } else { None }
    }

    /// Records the history of a notification's sender. Returns `false` if the sender belongs to another ensemble.
    pub(crate) fn admit_notification(
        ctx: &mut ZabContext,
        from: ServerId,
        notification: &Notification,
    ) -> bool {
        let peer_id = notification.report.as_ref().and_then(|report| report.ensemble_id.as_ref());
        match (peer_id, ctx.ensemble_id()) {
            (Some(peer_id), Some(own_id)) if peer_id == own_id => {}
            (Some(_), Some(_)) => {
                PeerDisks::on_other_ensemble(ctx, from);
                return false;
            }
            // Without both ids, the memberships decide.
            (None, _) | (_, None) => {
                if let Some(theirs) = unrelated_membership(ctx, notification) {
                    PeerDisks::on_unrelated_membership(ctx, from, &theirs);
                    return false;
                }
            }
        }

        if is_recorded(ctx, from) {
            let peer = PeerLineage::new(ctx.now(), notification);
            ctx.peers.lineages.of_other_ensembles.remove(&from);
            ctx.peers.lineages.peers.insert(from, peer);
        }
        true
    }

    fn on_other_ensemble(ctx: &mut ZabContext, from: ServerId) {
        if let Some(suppressed) = ctx.rejections.record(ctx.now()) {
            warn!(peer = %from, suppressed, "ignoring a server with another ensemble id; check the server lines of both ensembles");
        }
        if is_recorded(ctx, from) {
            ctx.peers.lineages.of_other_ensembles.insert(from);
        }
    }

    fn on_unrelated_membership(ctx: &mut ZabContext, from: ServerId, theirs: &EnsembleConfig) {
        if let Some(suppressed) = ctx.rejections.record(ctx.now()) {
            warn!(
                peer = %from, members = theirs.lines().join(" "), suppressed,
                "ignoring a server whose membership shares no other member with this server's; if that is its \
                 ensemble, stop this server, move version-2 and any *.dynamic.* aside, and put those server lines into zoo.cfg"
            );
        }
        if ctx.membership.is_voter(from) {
            ctx.peers.lineages.unrelated = Some((from, ctx.now()));
        }
    }

    pub(crate) fn is_from_stranger(&self, ctx: &ZabContext, notification: &Notification) -> bool {
        let Some(history) = sender_lineage(notification) else { return false };
        self.is_strange(ctx, history)
    }

    /// Whether this voter has recently reported the history of a stranger.
    pub(crate) fn is_stranger(&self, ctx: &ZabContext, voter: ServerId) -> bool {
        let Some((_, peer)) = self.recent_peers(ctx).find(|(id, _)| *id == voter) else { return false };
        let Some(history) = peer.named() else { return false };
        self.is_strange(ctx, history)
    }

    /// Whether a server with this history is a stranger.
    pub(crate) fn is_strange(&self, ctx: &ZabContext, other: LineageWithAncestors<'_>) -> bool {
        let Some(own) = own_lineage(ctx) else { return false };
        if !are_unrelated(ctx, own, other) {
            return false;
        }

        // An id without txns may come from a first leader that failed, or from empty disks that have not yet heard of a
        // recovery. And a sole voter has no quorum that could correct it.
        let is_blank = ctx.disk_summary().last <= Zxid::ZERO;
        let yields = is_blank
            || matches!(ctx.disk.condition(), DiskCondition::Foreign { .. } | DiskCondition::Restored)
            || ctx.standing() == Standing::Guest
            || ctx.is_sole_voter();
        !yields && !self.is_followed_by_quorum(ctx, other.0)
    }

    /// The history on this disk, if this voter has last reported the same one.
    pub(crate) fn lineage_shared_with(&self, ctx: &ZabContext, voter: ServerId) -> Option<Lineage> {
        let theirs = self.lineages.peers.get(&voter)?.lineage;
        if theirs == ctx.disk.lineage() { theirs } else { None }
    }

    /// Whether a learner that expects this history of its leader has meant another server than this one.
    pub(crate) fn is_misdialed(&self, ctx: &ZabContext, expected: Lineage) -> bool {
        let Some(own) = own_lineage(ctx) else { return false };
        are_unrelated(ctx, own, (expected, &Ancestors::default()))
    }

    /// Whether the complete disks of two voters have unrelated lineages.
    pub(crate) fn has_rival_lineages(&self, ctx: &ZabContext) -> bool {
        let lineages: Vec<LineageWithAncestors<'_>> =
            self.complete_voters(ctx).into_values().flatten().collect();
        lineages.iter().any(|one| lineages.iter().any(|other| are_unrelated(ctx, *one, *other)))
    }

    /// Why strangers keep this server from electing a leader; `None` if they do not.
    pub(super) fn stranger_obstacle(&self, ctx: &ZabContext) -> Option<ElectionObstacle> {
        let others = &self.lineages.of_other_ensembles & &ctx.membership.voters();
        if others.is_empty() && !self.has_rival_lineages(ctx) {
            return self.strange_leader(ctx);
        }

        let complete = self.complete_voters(ctx);
        for one in complete.values().flatten() {
            let mut related = BTreeSet::new();
            for (id, history) in &complete {
                match history {
                    Some(other) if are_unrelated(ctx, *one, *other) => {}
                    Some(_) | None => {
                        related.insert(*id);
                    }
                }
            }
            if ctx.membership.is_quorum(&related) {
                return self.strange_leader(ctx);
            }
        }

        let lineages = complete.iter().filter_map(|(id, it)| Some((*id, (*it)?.0.id))).collect();
        Some(ElectionObstacle::RivalLineages { lineages, of_other_ensembles: others.into_iter().collect() })
    }

    /// The voter that leads, if it is a stranger.
    fn strange_leader(&self, ctx: &ZabContext) -> Option<ElectionObstacle> {
        let (leader, peer) =
            self.recent_peers(ctx).find(|(id, it)| it.leader == Some(*id) && self.is_stranger(ctx, *id))?;
        Some(ElectionObstacle::StrangeLeader {
            leader,
            lineage: peer.lineage?.id,
            own: ctx.disk.lineage()?.id,
        })
    }

    /// Whether this voter's last notification had no report.
    pub(crate) fn runs_apache(&self, voter: ServerId) -> bool {
        matches!(self.lineages.peers.get(&voter), Some(peer) if !peer.has_report)
    }

    /// Whether this voter's last notification had a report.
    pub(crate) fn runs_quorate(&self, voter: ServerId) -> bool {
        matches!(self.lineages.peers.get(&voter), Some(peer) if peer.has_report)
    }

    /// Whether this voter has reported a complete log that has the txn `zxid`. One that ends in a later epoch may lack it.
    pub(crate) fn has_reported_txn(&self, voter: ServerId, zxid: Zxid) -> bool {
        let Some(peer) = self.lineages.peers.get(&voter) else { return false };
        let Some(last) = peer.complete_up_to else { return false };
        last.epoch() == zxid.epoch() && last >= zxid
    }

    /// Whether a quorum of this server's own voters has this history and a leader.
    fn is_followed_by_quorum(&self, ctx: &ZabContext, lineage: Lineage) -> bool {
        for (_, peer) in self.recent_peers(ctx) {
            if let Some(leader) = peer.leader
                && peer.has_lineage(lineage.id)
                && self.has_quorum(ctx, leader, lineage.id)
            {
                return true;
            }
        }
        false
    }

    /// Whether a quorum of this server's own voters follows `leader` with this history.
    fn has_quorum(&self, ctx: &ZabContext, leader: ServerId, lineage: LineageId) -> bool {
        let mut following = Vec::new();
        let mut theirs = Vec::new();
        for (id, peer) in self.recent_peers(ctx).filter(|(_, peer)| peer.leader == Some(leader)) {
            if peer.has_lineage(lineage) {
                following.push(id);
                if let Some(Ok(members)) = peer.config.as_deref().map(EnsembleConfig::parse) {
                    theirs.push(members);
                }
            } else if !peer.has_report {
                // Apache ZooKeeper reports no history, and has that of its leader.
                following.push(id);
            }
        }

        let mut memberships = vec![ctx.membership.current()];
        memberships.extend(ctx.membership.proposed());
        if let Some(standby) = &ctx.standby {
            memberships.push(standby.own_members());
        }

        // All members of another ensemble dial a reused address, and their ids may be those of these voters.
        memberships.into_iter().any(|own| {
            let known = following.iter().copied().filter(|id| has_same_address(*id, own, &theirs));
            own.is_quorum(&known.collect())
        })
    }

    /// The voters with complete disks, including this server, each with its history if that has an id and txns.
    fn complete_voters<'a>(
        &'a self,
        ctx: &'a ZabContext,
    ) -> BTreeMap<ServerId, Option<LineageWithAncestors<'a>>> {
        let mut voters = BTreeMap::new();
        let mut add = |id: ServerId, last: Zxid, history: Option<LineageWithAncestors<'a>>| {
            if ctx.membership.is_voter(id) {
                voters.insert(id, if last > Zxid::ZERO { history } else { None });
            }
        };

        for (id, peer) in self.recent_peers(ctx) {
            if let Some(last) = peer.complete_up_to {
                add(id, last, peer.named());
            }
        }
        if ctx.disk.is_complete() {
            add(ctx.id(), ctx.log_tail.last(), own_lineage(ctx));
        }
        voters
    }

    fn recent_peers(&self, ctx: &ZabContext) -> impl Iterator<Item = (ServerId, &PeerLineage)> {
        let peers = self.lineages.peers.iter().map(|(id, peer)| (*id, peer));
        peers.filter(|(id, peer)| *id != ctx.id() && ctx.now().since(peer.at) <= REPORT_MS)
    }
}

/// Whether a server's lineage is recorded. Only those of voters are, which limits the size of the records.
fn is_recorded(ctx: &ZabContext, id: ServerId) -> bool {
    match &ctx.standby {
        Some(standby) if standby.own_members().is_voter(id) => true,
        Some(_) | None => ctx.membership.is_voter(id),
    }
}

/// The sender's membership, if this server would give up its own for it, although nothing shows that the two belong to
/// one ensemble. That the sender lists this server shows nothing: every ensemble that has had its address does.
fn unrelated_membership(ctx: &ZabContext, notification: &Notification) -> Option<EnsembleConfig> {
    // With fixed members, this server dials only its own, however their lines are spelled. A standby has its own checks.
    // And a sole voter without an id could never recognize the ensemble that has grown from it.
    let is_fixed = ctx.membership.reconfig() == Reconfig::Disabled;
    if is_fixed || ctx.standby.is_some() || ctx.is_sole_voter() && ctx.ensemble_id().is_none() {
        return None;
    }

    // The lineages decide if they are related, or if this disk does not yield to the other one.
    if let (Some(own), Some(other)) = (own_lineage(ctx), sender_lineage(notification))
        && (!are_unrelated(ctx, own, other) || ctx.peers.is_strange(ctx, other))
    {
        return None;
    }

    // The sender's txns would cost a disk without any its first vote.
    let theirs = notification.membership()?;
    let outranks = ctx.disk_summary().last <= Zxid::ZERO && notification.last_txn() > Zxid::ZERO;
    let is_newer = theirs.version > ctx.membership.current().version;
    if (is_newer || outranks) && !shares_other_member(ctx, &theirs) { Some(theirs) } else { None }
}

/// Whether `theirs` has another member with the id and an address that this server knows, or has no address to compare.
fn shares_other_member(ctx: &ZabContext, theirs: &EnsembleConfig) -> bool {
    let others = theirs.members.values().filter(|member| member.id != ctx.id());
    let listed = others.flat_map(|member| member.addresses.iter().map(|address| (member.id, address)));
    let listed: Vec<_> = listed.filter(|(_, address)| !is_wildcard(address)).collect();

    let is_known = |(id, address): (ServerId, &PeerAddress)| {
        let own = [ctx.membership.current(), ctx.membership.last_seen()];
        let mut known = own.iter().filter_map(|own| own.members.get(&id)).flat_map(|it| &it.addresses);
        known.any(|known| is_same_election_port(known, address))
    };
    listed.is_empty() || listed.into_iter().any(is_known)
}

/// Whether two addresses name one port. Apache ZooKeeper spells out the zeros of an IPv6 address.
fn is_same_election_port(one: &PeerAddress, other: &PeerAddress) -> bool {
    let is_same_host = match (one.host.parse::<IpAddr>(), other.host.parse::<IpAddr>()) {
        (Ok(one), Ok(other)) => one == other,
        (_, _) => one.host.eq_ignore_ascii_case(&other.host),
    };
    is_same_host && one.election_port == other.election_port
}

/// Whether two lineages are foreign to each other, and neither may be an ancestor of the other.
fn are_unrelated(ctx: &ZabContext, one: LineageWithAncestors<'_>, other: LineageWithAncestors<'_>) -> bool {
    let awaits_promotion = ctx.standby.is_some() || ctx.disk.epochs().current < ctx.disk.epoch_min();
    let may_descend = |(lineage, ancestors): LineageWithAncestors<'_>, earlier: Lineage| {
        // The disk that it began with had no id, so its predecessor is unknown.
        let is_open =
            lineage.predecessor().is_none() && ancestors.is_empty() && lineage.epoch >= earlier.epoch;
        lineage.descends_from(ancestors, earlier.id)
            || match lineage.origin {
                // Epoch 0 is that of a standalone server, which no ensemble has preceded.
                Origin::Recovery(branch) => is_open && branch.zxid.epoch().0 > 0,
                Origin::Promotion(_) => is_open && awaits_promotion,
                Origin::Empty | Origin::Unknown | Origin::Restore => false,
            }
    };
    Continuity::of(Some(one.0), Zxid(i64::MAX), Some(other.0)) == Continuity::Foreign
        && !may_descend(one, other.0)
        && !may_descend(other, one.0)
}

fn own_lineage(ctx: &ZabContext) -> Option<LineageWithAncestors<'_>> {
    Some((ctx.disk.lineage()?, ctx.disk.ancestors()))
}

fn sender_lineage(notification: &Notification) -> Option<LineageWithAncestors<'_>> {
    let report = notification.report.as_ref()?;
    Some((report.lineage?, &report.ancestors))
}

/// Whether `theirs` list a server at an address that it has in `own`, or at none.
fn has_same_address(id: ServerId, own: &EnsembleConfig, theirs: &[EnsembleConfig]) -> bool {
    let listed = theirs.iter().filter_map(|config| config.members.get(&id)).flat_map(|it| &it.addresses);
    let listed: Vec<&PeerAddress> = listed.filter(|address| !is_wildcard(address)).collect();
    if listed.is_empty() {
        return true;
    }
    let Some(member) = own.members.get(&id) else { return false };
    listed.into_iter().any(|address| member.addresses.contains(address))
}

/// Whether the host is one like 0.0.0.0, as which a server may list itself.
fn is_wildcard(address: &PeerAddress) -> bool {
    matches!(address.host.parse::<IpAddr>(), Ok(ip) if ip.is_unspecified())
}
