//! What a server tells its peers about itself on the election port, and how it acts on their reports.
//!
//! Invariants:
//! * a report is true in every role: no server claims another disk, history or membership than it has;
//! * a server that receives a newer membership or history does not go on as before, whatever its role and settings,
//!   unless the sender is a stranger (`strangers`).
//!
//! See also: the votes in the same notifications (`election`), the encoding (`vote`).

use tracing::{info, warn};

use crate::context::ZabContext;
use crate::effects::ServerState;
use crate::election::Looking;
use crate::election::vote::{DiskHistory, Notification, PeerReport, PeerRole, PeerState, Vote};
use crate::machine::{Zab, ZabRole};
use crate::membership::Reconfig;
use crate::standby::Standby;
use quorate_base::{EnsembleConfig, Epoch, Origin, ServerId};

impl Zab {
    /// Sends this server's state to a peer that has not asked for it, such as on a new connection.
    pub(crate) fn report_to(&mut self, peer: ServerId) {
        let ctx = &mut self.ctx;
        match &self.role {
            ZabRole::Standalone(_) => {}
            ZabRole::Standby(_) => Standby::send_inquiry(ctx, peer),
            ZabRole::Looking(looking) => looking.repeat_vote(ctx, peer),
            ZabRole::Leading(_) => ctx.notify(peer, PeerState::Leading, ctx.search.vote()),
            // Apache ZooKeeper replies to everything from a server without a vote, so the two would never stop. And a
            // leader that has just restarted would take its followers' reports for its election.
            ZabRole::Following(_) if !ctx.is_voter() || ctx.search.vote().leader == peer => {}
            ZabRole::Following(follower) => ctx.notify(peer, follower.peer_state(ctx), ctx.search.vote()),
        }
    }

    /// Acts on a newer history or membership in a member's notification. Returns the next role if this one has to end.
    pub(crate) fn on_report(&mut self, from: ServerId, notification: &Notification) -> Option<ZabRole> {
        let newer = self.ctx.newer_membership(notification);

        let mut outdated = self.ctx.outdated_history(from, notification);
        if outdated.is_none()
            && let Some(members) = &newer
        {
            outdated = self.ctx.outdated_membership(members, notification);
        }
        if let Some(reason) = outdated {
            warn!(peer = %from, "giving up the vote until a leader has replaced the data on this disk: {reason}");
            let epoch = notification.disk().unwrap_or(notification.vote.as_disk()).epoch;
            self.ctx.on_foreign(from, epoch);

            // Reports from before that recovery would call for another one, whose epoch no leader accepts from this disk.
            self.ctx.peers.end_recovery();
        }

        let mut has_changed = false;
        if let Some(members) = newer
            && (outdated.is_some() || self.is_news(&members))
        {
            has_changed = self.ctx.adopt_membership(members);

            // Only a disk with a vote is compared with the sender's history, so that check is still due.
            let has_vote_again = self.ctx.on_membership_adopted();
            if has_vote_again {
                let next = self.on_report(from, notification);
                return Some(next.unwrap_or_else(|| ZabRole::Looking(Looking::start(&mut self.ctx))));
            }
        }

        // With other members, the votes and acknowledgements so far were counted against the wrong quorum.
        if has_changed || outdated.is_some() {
            return Some(ZabRole::Looking(Looking::start(&mut self.ctx)));
        }
        None
    }

    /// Whether this role would not get a newer membership by itself. A leader has every membership of its history, and
    /// sends it to its learners. One that is just proposed here may be committed a moment later.
    fn is_news(&self, members: &EnsembleConfig) -> bool {
        match &self.role {
            ZabRole::Looking(_) => true,
            ZabRole::Leading(_) => members.version > self.ctx.membership.last_seen().version,
            ZabRole::Following(follower) => {
                follower.is_in_broadcast() && members.version.epoch() > self.ctx.disk.epochs().current
            }
            ZabRole::Standalone(_) | ZabRole::Standby(_) => false,
        }
    }
}

impl ZabContext {
    /// Sends a notification with this server's report.
    pub(crate) fn notify(&mut self, peer: ServerId, state: PeerState, vote: Vote) {
        let role = if self.disk.epoch_min() > Epoch(0) {
            PeerRole::Promoted(self.disk.epoch_min())
        } else {
            PeerRole::Member
        };
        let report = self.own_report(role);

        // Peers compare disks by this epoch, and a refused history is better only than none.
        let epoch = if self.refusal().is_some() { Epoch(0) } else { report.disk.rank().0 };
        let history =
            Some(DiskHistory { is_complete: self.disk.is_complete(), epoch, last: self.log_tail.last() });

        let config = Some(self.membership.current().to_string());
        self.effects
            .vote(peer, Notification { state, vote, version: 2, config, history, report: Some(report) });
    }

    pub(crate) fn own_report(&self, role: PeerRole) -> Box<PeerReport> {
        let proposed = self.membership.proposed().map(EnsembleConfig::to_string);
        Box::new(PeerReport {
            role,
            disk: self.disk_summary(),
            lineage: self.disk.lineage(),
            ancestors: self.disk.ancestors().clone(),
            ensemble_id: self.ensemble_id().cloned(),
            proposed,
            disputed: self.disk.dispute.own,
        })
    }

    /// Outside an election, replies to the notification of a server that is looking for a leader.
    pub(crate) fn reply_to_vote(&mut self, from: ServerId, state: PeerState, notification: &Notification) {
        if notification.state == PeerState::Looking {
            // As in Apache ZooKeeper, a server without a vote gets the current round instead of that of the vote.
            let round =
                if self.membership.is_voter(from) { self.search.vote().round } else { self.search.round() };
            self.notify(from, state, Vote { round, ..self.search.vote() });
        }
    }

    /// Whether this server is a standby, and the sender has left the source without an exchange.
    pub(crate) fn has_left_source(&self, notification: &Notification) -> bool {
        if self.standby.is_none() {
            return false;
        }
        let Some(members) = notification.membership() else { return false };

        // Only the membership of an exchange continues the epochs of the source.
        members.version.epoch() >= Standby::epoch_after_source(self)
    }

    /// The sender's membership, if it is newer than the committed one of this server.
    fn newer_membership(&self, notification: &Notification) -> Option<EnsembleConfig> {
        let members = notification.membership()?;
        if members.version > self.membership.current().version { Some(members) } else { None }
    }

    /// Why a peer's history has replaced the one on this complete disk; `None` if it has not.
    fn outdated_history(&self, from: ServerId, notification: &Notification) -> Option<&'static str> {
        if !self.disk.is_complete() || !self.is_member_id(from) {
            return None;
        }
        let report = notification.report.as_ref()?;
        let other = report.lineage?;
        let is_descendant = match self.disk.lineage() {
            Some(own) if own.id == other.id => return None,
            Some(own) => other.descends_from(&report.ancestors, own.id),
            None => false,
        };

        // A restore on a single member by mistake must not stop an ensemble, so the new history needs a leader first.
        if report.disk.epoch <= other.epoch {
            return None;
        }

        // A recovery that is no stranger replaces this history if it descends from it, or began later. A restore may be
        // that of any ensemble, so the election decides, in which a sole voter would always win.
        let is_later = notification.has_leader() && other.epoch > self.disk.epochs().current;
        match other.origin {
            Origin::Recovery(_) if is_later || is_descendant => {
                Some("the ensemble was recovered from another disk")
            }
            Origin::Restore if is_later && self.is_sole_voter() => {
                Some("the ensemble was restored from a backup")
            }
            Origin::Recovery(_)
            | Origin::Restore
            | Origin::Empty
            | Origin::Unknown
            | Origin::Promotion(_) => None,
        }
    }

    /// Why a newer membership shows that this complete disk is not the ensemble's; `None` if it does not.
    fn outdated_membership(
        &self,
        newer: &EnsembleConfig,
        notification: &Notification,
    ) -> Option<&'static str> {
        let known = self.membership.last_seen();
        if !self.disk.is_complete() || newer.version <= known.version || newer.lines() == known.lines() {
            return None;
        }

        // A server that is a quorum by itself takes part in every reconfig. If this disk does not know one, it is not
        // the disk that took part.
        if self.membership.reconfig() == Reconfig::Enabled {
            if !self.is_sole_voter() {
                return None;
            }
            return Some(
                "the membership has changed, which this server must have acknowledged on another disk",
            );
        }

        // This server cannot adopt the membership, but it must not be part of a second ensemble.
        let has_other_leader = matches!(self.status(), ServerState::Leading(_) | ServerState::Following(..))
            && notification.has_leader()
            && notification.vote.leader != self.search.vote().leader
            && notification.vote.epoch >= self.search.vote().epoch;
        if has_other_leader { Some("another leader serves a newer membership") } else { None }
    }

    /// Adopts a newer membership from a notification. Returns whether its members differ.
    fn adopt_membership(&mut self, ensemble: EnsembleConfig) -> bool {
        let previous = self.membership.current().clone();
        self.activate(ensemble);
        let now = self.membership.current();
        let has_changed = EnsembleConfig { version: previous.version, ..now.clone() } != previous;
        if has_changed {
            info!(version = %now.version, "adopting a newer membership from a vote");
        }
        has_changed
    }
}
