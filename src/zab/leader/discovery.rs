//! The first phases of a leader: choosing an epoch, and having it accepted.
//!
//! Invariants:
//! * LEADERINFO is sent after the leader's own acceptance of the epoch is durable;
//! * every quorum is one of the committed membership, and also of a proposed one: the leader's history may end with an
//!   uncommitted reconfig, which is committed with the epoch.
//!
//! See also: the next phase (`synchronization`).

use tracing::warn;

use super::learner::Dialect;
use super::{Leader, LeaderPhase, LearnerHandler, LearnerStage};
use crate::codec::packet::{Packet, QuorateExtension};
use crate::context::ZabContext;
use crate::disk::LeaderProduct;
use crate::effects::SendOrder;
use crate::machine::ZabRole;
use crate::membership::Reconfig;
use crate::replication::learner_feed::LearnerType;
use quorate_base::{EnsembleConfig, Epoch, LinkId, ServerId, Zxid};

/// Maximum number of guests that a leader serves because they reach no follower. Each costs it as much as a follower.
const STRANDED_GUESTS_MAX: usize = 8;

impl Leader {
    /// Processes FOLLOWERINFO or OBSERVERINFO: checks and identifies a learner. During the discovery, the new epoch
    /// must be above the one that the learner has accepted.
    pub(super) fn on_learner_info(
        &mut self,
        ctx: &mut ZabContext,
        link: LinkId,
        packet: Packet,
    ) -> Option<ZabRole> {
        let is_guest = packet.is_from_guest();
        if is_guest && self.reject_guest(ctx, link, &packet) {
            return None;
        }

        let Packet::LearnerInfo { observer, accepted, id, config_version, mark } = packet else {
            return None;
        };

        if self.reject_stranger(ctx, link, mark.as_deref()) {
            return None;
        }

        // With an outdated membership this leader would count the wrong quorum.
        let version = ctx.membership.current().version;
        let reconfig = ctx.membership.reconfig();
        if reconfig == Reconfig::Enabled
            && config_version.is_some_and(|learner_version| learner_version > version)
        {
            // A voter with a newer membership shows that this server should not have won. Any other learner, or one
            // that arrives after the epoch is established, is only refused.
            if self.phase != LeaderPhase::Broadcast && id.is_some_and(|id| ctx.membership.is_voter(id)) {
                return Some(self.step_down(ctx, "a voter has a newer membership"));
            }
            self.drop_learner(ctx, link, "its membership is newer");
            return None;
        }

        // A learner that sends no id gets a negative one, which no member can have.
        let id = id.unwrap_or_else(|| {
            self.next_anonymous_id -= 1;
            ServerId(self.next_anonymous_id + 1)
        });
        if id == ctx.id() {
            self.drop_learner(ctx, link, "it has this server's id");
            return None;
        }

        if self.is_impostor(ctx, id, accepted) {
            self.drop_learner(
                ctx,
                link,
                "another server with its id is in sync; check its myid and server lines",
            );
            return None;
        }

        // The old link may be broken without this server knowing. Each id must have only one, since acknowledgements
        // count by id.
        if let Some(previous) = self.link_of(id) {
            self.drop_stale_learner(ctx, previous, "it opened a new connection");
        }

        let learner = self.learners.get_mut(&link).expect("the packet is from a known learner");
        learner.id = id;
        learner.kind = if observer { LearnerType::Observer } else { LearnerType::Follower };
        learner.dialect = Dialect::of(mark.as_deref());
        learner.is_guest = is_guest;
        learner.stage = LearnerStage::Identified;
        self.quorum.on_witness_report(id, mark.and_then(|mark| mark.witness_of));
        self.on_identified(ctx, link, id, accepted)
    }

    /// Counts the epoch that a learner has accepted, or sends it the one that is already chosen.
    fn on_identified(
        &mut self,
        ctx: &mut ZabContext,
        link: LinkId,
        id: ServerId,
        accepted: Epoch,
    ) -> Option<ZabRole> {
        match self.phase {
            LeaderPhase::Discovery => {
                self.quorum.on_promise(&ctx.membership, id, accepted);
                self.advance(ctx)
            }
            LeaderPhase::Broadcast if accepted > self.epoch => {
                let role = self.on_later_promise(ctx, id, accepted);
                if role.is_none() {
                    self.send_leader_info(ctx, link); // it will disconnect when it gets the epoch
                }
                role
            }
            // The epoch is already chosen, so a late learner gets it at once.
            LeaderPhase::ProposingEpoch(_) | LeaderPhase::Synchronization(_) | LeaderPhase::Broadcast => {
                self.send_leader_info(ctx, link);
                None
            }
        }
    }

    /// Returns whether a learner belongs to another ensemble. Its id, its epoch and its membership then count for nothing.
    fn reject_stranger(
        &mut self,
        ctx: &mut ZabContext,
        link: LinkId,
        mark: Option<&QuorateExtension>,
    ) -> bool {
        if ctx.is_other_ensemble(mark) {
            self.drop_learner(ctx, link, "it belongs to another ensemble");
            return true;
        }

        // The link is left to its timeout, since the learner would open the next one at once.
        let Some(expected) = mark.and_then(|mark| mark.lineage).filter(|it| ctx.peers.is_misdialed(ctx, *it))
        else {
            return false;
        };
        if let Some(suppressed) = ctx.rejections.record(ctx.now()) {
            warn!(lineage = %expected.id, suppressed, "ignoring a learner of another ensemble; check its server lines");
        }
        true
    }

    /// Whether a learner has the id of a live voter, but not its disk, which has accepted this epoch. If it took that
    /// voter's link, the displaced voters could elect a second leader.
    fn is_impostor(&self, ctx: &ZabContext, id: ServerId, accepted: Epoch) -> bool {
        let is_live = |learner: &LearnerHandler| {
            learner.id == id
                && learner.is_in_sync()
                && ctx.idle_time(learner.last_received) <= ctx.settings.tick
        };
        accepted < self.epoch && ctx.membership.is_voter(id) && self.learners.values().any(is_live)
    }

    /// Closes a guest's link unless the leader synchronizes the guest. Returns whether it was closed.
    fn reject_guest(&mut self, ctx: &mut ZabContext, link: LinkId, greeting: &Packet) -> bool {
        let has_same_id =
            |id: ServerId| matches!(greeting, Packet::LearnerInfo { id: Some(same), .. } if *same == id);

        // A connected learner may be about to become a member, so its id is protected, too.
        let is_servers = |learner: &LearnerHandler| {
            learner.is_identified() && !learner.is_guest && has_same_id(learner.id)
        };
        if ctx.claims_member_id(greeting) || self.learners.values().any(is_servers) {
            self.drop_learner(ctx, link, "a guest with a server's id");
            return true;
        }

        let is_full = !self.can_start_guest_sync(ctx, greeting);
        if is_full {
            // The guest tries another member.
            ctx.drop_link(link);
            self.forget(ctx, link);
        }
        is_full
    }

    /// Disconnects guests whose ids a proposed membership gives to members, since their replies would count.
    pub(super) fn drop_guests_with_member_ids(&mut self, ctx: &mut ZabContext) {
        let guests = self.learners.iter().filter(|(_, learner)| {
            learner.is_guest && learner.is_identified() && ctx.is_member_id(learner.id)
        });
        for link in guests.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.drop_learner(ctx, link, "its id becomes a member's");
        }
    }

    /// Whether the leader synchronizes one more guest: only if no follower can do that, or the guest reaches none. A leader
    /// without a quorum may have been replaced, and would keep the guest from its successor.
    fn can_start_guest_sync(&self, ctx: &ZabContext, greeting: &Packet) -> bool {
        let is_stranded =
            matches!(greeting, Packet::LearnerInfo { mark: Some(mark), .. } if mark.has_no_alternative);
        let guest_count = self.learners.values().filter(|learner| learner.is_guest).count();
        let is_synchronizing = |learner: &LearnerHandler| {
            learner.is_in_sync() && learner.is_quorate() && ctx.membership.is_voter(learner.id)
        };
        let joining = self.learners.values().filter(|learner| learner.is_guest && !learner.is_in_sync());
        self.phase == LeaderPhase::Broadcast
            && ctx.membership.is_quorum(&self.connected(ctx))
            && (is_stranded && guest_count < STRANDED_GUESTS_MAX
                || !self.learners.values().any(is_synchronizing))
            && ctx.guests.may_sync(ctx.now(), joining.count())
    }

    /// Handles a member that accepted a later epoch than this one, and so cannot follow.
    ///
    /// If it accepted the epoch of a leader that failed before establishing it, a new epoch lets it rejoin; otherwise
    /// the ensemble would permanently tolerate one failure less. But a new epoch requires an election, which the member
    /// would win if its history is later than this leader's. No quorum has that history, and writes acknowledged by the
    /// current quorum would be lost.
    fn on_later_promise(&mut self, ctx: &mut ZabContext, id: ServerId, accepted: Epoch) -> Option<ZabRole> {
        let role = ctx.membership.current().role(id)?;
        if !self.quorum.admits_later_promise(id, role, accepted, (self.epoch, ctx.log_tail.last())) {
            return None;
        }

        // A leader serves for at least a tick, so that such a member cannot force one election after another.
        if ctx.now().since(self.since) < ctx.settings.tick {
            return None;
        }

        // The next epoch must be above the accepted one, not just above the current one.
        ctx.accept_epoch(accepted);
        Some(self.step_down(ctx, "a member accepted a later epoch: starting a new one so that it can rejoin"))
    }

    /// Sends LEADERINFO once this server's own acceptance of the epoch is durable: after a crash it could otherwise
    /// choose the same epoch again, for another lineage. Only learners that sent an extension get one.
    fn send_leader_info(&mut self, ctx: &mut ZabContext, link: LinkId) {
        let Some(learner) = self.learners.get_mut(&link) else { return };
        learner.stage = LearnerStage::EpochProposed;
        let mark = match learner.is_guest {
            true => Some(ctx.extension_for_guest()),
            false => learner.is_quorate().then(|| ctx.extension()),
        };
        let (lineage, ancestors) = (self.lineage, ctx.ancestors_of(self.lineage));
        let mark = mark.map(|mark| {
            Box::new(QuorateExtension {
                lineage,
                ancestors,
                dropped: ctx.dropped_as_leader(self.epoch),
                accepts_renewals: true,
                accepts_claims: true,
                accepts_ranges: true,
                pings_often: true,
                has_resume_info: true,
                ..mark
            })
        });
        let has_unrecorded_move =
            mark.is_some() && ctx.status().is_serving() && ctx.search.witness_of.is_none();
        ctx.effects.send(link, Packet::LeaderInfo { epoch: self.epoch, mark }, SendOrder::AfterSync);
        if has_unrecorded_move {
            ctx.effects.send(link, Packet::MoveUnrecorded, SendOrder::InOrder);
        }
    }

    /// Processes ACKEPOCH: the learner has accepted the epoch, and reports its history.
    pub(super) fn on_ack_epoch(
        &mut self,
        ctx: &mut ZabContext,
        link: LinkId,
        packet: &Packet,
    ) -> Option<ZabRole> {
        let (current, last, needs_snapshot) = match *packet {
            Packet::AckEpoch { current, last } => (current, last, false),
            Packet::AckEpochForSnapshot { current, last } => (Some(current), last, true),
            _ => return None,
        };
        let learner = self.learners.get_mut(&link)?;
        let id = learner.id;
        learner.stage = LearnerStage::EpochAccepted { last, current, needs_snapshot };
        learner.sent = last;

        match self.phase {
            LeaderPhase::Discovery => None,
            LeaderPhase::ProposingEpoch(_) => {
                // A learner without a current epoch had accepted this epoch before, possibly from another candidate, so
                // it is not counted.
                if let Some(epoch) = current
                    && !self.quorum.on_ack_epoch(id, (epoch, last))
                {
                    self.drop_learner(ctx, link, "it has more txns than this leader");
                    let is_hopeless = !self.may_find_quorum(ctx);
                    return is_hopeless.then(|| self.step_down(ctx, "too many voters have more txns"));
                }
                self.advance(ctx)
            }
            // A quorum has accepted the epoch, so a late learner is synchronized at once.
            LeaderPhase::Synchronization(_) | LeaderPhase::Broadcast => {
                self.synchronize(ctx, link);
                None
            }
        }
    }

    /// Enters the next phase once its condition is met.
    pub(super) fn advance(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        // The phases are checked in order without `else`, since one call may pass through several.
        if self.phase == LeaderPhase::Discovery
            && let Some(mut promised) = self.quorum.promised(&ctx.membership)
        {
            // Lost disks may have seen further elections, so a recovery skips far beyond every known epoch.
            if ctx.peers.is_recovering(ctx, promised) {
                promised = promised.max(ctx.peers.recovery_epoch(ctx));
            }
            if promised >= Epoch::MAX {
                return Some(self.step_down(ctx, "all epochs are used: the ensemble must be created again"));
            }

            // Every quorum contains a server that accepted the last epoch of any established leader, so this one is
            // later. Once a quorum has accepted it, no earlier leader can commit anything.
            self.epoch = promised.next();
            self.lineage = Some(ctx.lineage_as_leader(promised));
            let promise = ctx.accept_epoch(self.epoch);
            self.enter(ctx, LeaderPhase::ProposingEpoch(promise));

            // The learners that connected earlier have waited for this epoch.
            let identified =
                self.learners.iter().filter(|(_, learner)| learner.stage == LearnerStage::Identified);
            let identified: Vec<LinkId> = identified.map(|(link, _)| *link).collect();
            for link in identified {
                self.send_leader_info(ctx, link);
            }
        }

        if let LeaderPhase::ProposingEpoch(promise) = self.phase {
            // This server's history was written before its acceptance of the epoch, so it is durable, too.
            if ctx.effects.is_synced(promise) && ctx.has_vote() {
                self.quorum.on_own_acceptance();
            }

            if self.quorum.has_accepted(&ctx.membership) {
                self.on_epoch_accepted(ctx);
            }
        }

        // The leader counts itself like any learner: only once its history and the current epoch are durable.
        if let LeaderPhase::Synchronization(adopted) = self.phase {
            if ctx.effects.is_synced(adopted) {
                self.quorum.on_new_leader_ack(ctx.id());
            }
            if self.quorum.has_history(&ctx.membership) {
                return self.on_established(ctx);
            }
        }
        None
    }

    pub(super) fn enter(&mut self, ctx: &ZabContext, phase: LeaderPhase) {
        self.phase = phase;
        self.since = ctx.now();
    }

    /// Adopts the epoch after a quorum has accepted it, and starts to synchronize the learners.
    fn on_epoch_accepted(&mut self, ctx: &mut ZabContext) {
        self.quorum.on_witness_report(ctx.id(), ctx.search.witness_of);
        self.quorum.count_witnesses(&ctx.membership, Epoch(self.epoch.0 - 1));

        let zxid = Zxid::new(self.epoch, 0);
        let current = ctx.membership.current();
        if current.version == Zxid::ZERO && ctx.membership.proposed().is_none() {
            // The initial membership gets a version, so that it can be distinguished from later ones.
            ctx.set_proposed_membership(EnsembleConfig { version: zxid, ..current.clone() });
        }

        // The id comes before the epoch, so that no disk has that epoch under the id of its predecessor.
        ctx.set_lineage(self.lineage, ctx.ancestors_of(self.lineage));
        ctx.record_leader(self.epoch, LeaderProduct::Quorate);
        ctx.set_dropped(ctx.dropped_as_leader(self.epoch));

        // The current epoch is written only now: it tells later elections that this disk has the epoch's initial
        // history.
        ctx.adopt_epoch(self.epoch);

        // The quorum that accepted the epoch has no better history, so this one counts from here on.
        ctx.on_in_epoch();
        let adopted = ctx.effects.written();
        self.enter(ctx, LeaderPhase::Synchronization(adopted));
        self.synchronize_waiting(ctx);
    }
}
