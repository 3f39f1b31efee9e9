//! The role of a standby while it follows its source, and the checks that the source continues its history.
//!
//! Invariants:
//! * a standby takes part in no election: it sends only its own messages, and reads only promotions from those of
//!   members;
//! * it removes no committed txn, and logs none that contradicts its tree: its disk may have the only copy.
//!
//! See also: its promotion (`standby`), the checks of trees (`replica::roles::source_check`).

use tracing::info;

use crate::codec::packet::{Packet, Proposal};
use crate::context::ZabContext;
use crate::disk::LeaderHistory;
use crate::election::{Looking, Pause};
use crate::follower::Follower;
use crate::machine::{Zab, ZabRole};
use crate::standby::Standby;
use crate::waiting::{Divergence, Waiting};
use quorate_base::{Continuity, DiskCondition, Now, ServerId, Zxid};

#[derive(Debug)]
pub(crate) enum StandbyRole {
    /// Waits before it tries the members of the source again.
    Searching(Pause),
    /// Connects to one of them, or observes it.
    Connected(Box<Follower>),
    /// The source has another lineage, or the settings name none. Only a restart or a promotion ends this.
    Stopped,
}

/// What a standby knows about the history of its source.
#[derive(Debug, Default)]
pub(crate) struct SourceCheck {
    /// The end of the log at the start. A source sends only committed txns, with rare exceptions that a restart
    /// forgets.
    pub(super) recovered: Zxid,
    /// Whether txns are appended to this log although no digest has shown yet that they fit.
    pub(super) is_unverified: bool,
    /// How the last leader of the source has failed the checks; `None` if it has passed them.
    pub(super) divergence: Option<Divergence>,
}

impl StandbyRole {
    /// Returns the role of a standby for the one that a member would enter. Other servers enter that role itself.
    pub(crate) fn of(role: ZabRole, ctx: &ZabContext) -> ZabRole {
        match role {
            _ if !ctx.is_following() => role,
            _ if ctx.settings.source.is_none() => ZabRole::Standby(StandbyRole::Stopped),
            ZabRole::Looking(looking) => ZabRole::Standby(StandbyRole::Searching(looking.pause)),
            ZabRole::Following(follower) => ZabRole::Standby(StandbyRole::Connected(follower)),
            ZabRole::Standalone(_) | ZabRole::Leading(_) | ZabRole::Standby(_) => role,
        }
    }

    /// Connects to the source once the pause is over.
    pub(crate) fn search(&self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let is_due = matches!(self, StandbyRole::Searching(pause) if pause.is_over(ctx));
        is_due.then(|| ZabRole::Following(Box::new(Follower::start(ctx, ServerId::NOBODY))))
    }

    pub(crate) fn on_tick(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        match self {
            StandbyRole::Connected(follower) => follower.on_tick(ctx),
            StandbyRole::Searching(_) | StandbyRole::Stopped => self.search(ctx),
        }
    }
}

impl Zab {
    /// Standby: the committed txns that the tree lacks. A snapshot of the source must continue the tree with them.
    /// `None` for other servers, and if that tree is wrong.
    pub fn txns_to_continue(&self) -> Option<impl Iterator<Item = &Proposal>> {
        let ctx = &self.ctx;
        let last =
            Standby::last_from_source(ctx).filter(|_| ctx.disk.condition() != DiskCondition::WrongTree)?;
        Some(ctx.log_tail.after(ctx.log_tail.delivered()).take_while(move |proposal| proposal.zxid <= last))
    }

    /// Standby: the txns between the tree and the one with this zxid, if its digest is the first that can show whether
    /// the source continues this log. Returns them only once per synchronization.
    pub fn take_txns_to_verify(&mut self, zxid: Zxid) -> Option<impl Iterator<Item = &Proposal>> {
        let (is_following, history) = (self.ctx.is_following(), &self.ctx.log_tail);
        let check = &mut self.ctx.standby.as_mut()?.check;
        let is_due = is_following && check.is_unverified && history.may_follow(zxid);
        check.is_unverified &= !is_due;
        is_due.then(|| history.after(history.delivered()))
    }

    /// Standby: stops following, since a tree or a digest of the source contradicts this server's tree.
    pub fn on_source_diverged(&mut self, now: Now) {
        self.ctx.clock.set(now);
        let next = Standby::stop_following(&mut self.ctx, Divergence::OtherTree);
        self.enter(Some(next));
    }
}

impl Standby {
    /// The last txn that this standby counts as committed by its source; `None` for other servers.
    fn last_from_source(ctx: &ZabContext) -> Option<Zxid> {
        let standby = ctx.standby.as_ref().filter(|_| ctx.is_following())?;
        Some(ctx.log_tail.committed().max(standby.check.recovered))
    }

    /// Checks the first packet of a synchronization with the source. Returns the next role if this standby refuses it.
    pub(crate) fn check_source(
        ctx: &mut ZabContext,
        source: &LeaderHistory,
        packet: &Packet,
    ) -> Option<ZabRole> {
        let committed = Standby::last_from_source(ctx)?;

        // A foreign history stops this standby until its restart. So does a source that would remove committed txns.
        let divergence = match (ctx.continuity(source.lineage), packet) {
            (_, Packet::Ping(_)) => return None,
            (Continuity::Foreign, _) => Divergence::OtherLineage,
            (Continuity::Branched, _) => Divergence::Branched,
            (_, _) if ctx.applied_txn_in(&source.dropped).is_some() => Divergence::LacksTxns,
            (_, Packet::Diff(_, anchor) | Packet::Trunc(_, anchor)) if !ctx.log_tail.agrees(*anchor) => {
                Divergence::OtherTxns
            }
            // A leader that has just started sends its snapshot first, and then the rest of its log.
            (_, Packet::Snap { zxid, .. }) if *zxid < committed && !ctx.disk.is_complete() => {
                return Some(Standby::retry_source(ctx));
            }
            (_, Packet::Trunc(zxid, _) | Packet::Snap { zxid, .. }) if *zxid < committed => {
                Divergence::LacksTxns
            }
            (_, _) => {
                // The source has passed. After DIFF or TRUNC, the first digest still has to show that its txns fit this
                // tree.
                let check = &mut ctx.standby.as_mut()?.check;
                (check.is_unverified, check.divergence) = (!matches!(packet, Packet::Snap { .. }), None);
                return None;
            }
        };
        Some(Standby::stop_following(ctx, divergence))
    }

    /// Leaves a leader of the source that has less data than this standby. It may just have been replaced by another
    /// one.
    pub(crate) fn retry_source(ctx: &mut ZabContext) -> ZabRole {
        ctx.standby.iter_mut().for_each(|standby| standby.check.divergence = Some(Divergence::Behind));
        let pause = ctx.settings.tick;
        ZabRole::Looking(Looking::start_after(ctx, pause))
    }

    pub(crate) fn stop_following(ctx: &mut ZabContext, divergence: Divergence) -> ZabRole {
        info!(?divergence, "leaving the followed ensemble until a restart or a promotion");
        ctx.standby.iter_mut().for_each(|standby| standby.check.divergence = Some(divergence));
        ctx.leave_role();
        ZabRole::Standby(StandbyRole::Stopped)
    }

    /// Why this standby does not follow its source; `None` if it does.
    pub(crate) fn divergence(ctx: &ZabContext) -> Option<Waiting> {
        if ctx.is_following() && ctx.settings.source.is_none() {
            return Some(Waiting::NoSource);
        }
        let divergence = ctx.standby.as_ref()?.check.divergence?;
        Some(Waiting::Diverged { divergence, last: ctx.log_tail.last() })
    }
}
