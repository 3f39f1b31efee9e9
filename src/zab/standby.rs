//! Standbys: servers that observe the leader of another ensemble, their source, until they are an ensemble of their
//! own.
//!
//! A standby stops following in one of these ways:
//!
//! | Way | What decides | Epoch |
//! | --- | --- | --- |
//! | promotion | an announced txn in the source's history. All standbys deliver txns up to it, and no later one | jumps |
//! | exchange | the standbys join the source without a vote, and a reconfig gives them the votes | continues |
//! | force | an administrator, since the source is lost | jumps |
//! | missed promotion | reports of its own ensemble (`missed_promotion`) | that of the others |
//!
//! Invariants:
//! * the source never counts a standby: it introduces itself as an observer, under an id that no member can have, and
//!   acknowledges no txn;
//! * the source's membership never replaces the stored one of this server, unless it contains this server;
//! * a server records that it has left before it accepts a later epoch. It never connects to the source again, since it
//!   would push the source to that epoch;
//! * no session id is created twice: a standby does not serve under the id of a member of its source.
//!
//! Only the leader of an Apache ZooKeeper ensemble listens on its quorum port. So a standby finds it by connecting to
//! all members in turn. Votes would be misleading: a member that looks for a leader names its former one to servers
//! that it does not know, and that one may be dead.
//!
//! See also: its role while it follows (`standby::role`), the search (`follower::sync_source`), the lag (`source_lag`),
//! the quorum among standbys (`standby::quorum`), clients during a promotion (`replica::roles::promotion`).

mod missed_promotion;
mod quorum;
pub(crate) mod role;
pub(crate) mod source_lag;

use std::collections::BTreeSet;

use tracing::info;

use super::context::ZabContext;
use super::effects::ZabEvent;
use super::election::Looking;
use super::follower::Follower;
use super::machine::{Zab, ZabRole};
use super::membership::{Membership, Reconfig, txn_body};
use crate::codec::packet::Proposal;
use crate::invariants::{Check, ensure};
use crate::standby::quorum::StandbyQuorum;
use crate::standby::role::SourceCheck;
use crate::standby::source_lag::SourceLag;
use quorate_base::{DiskCondition, EnsembleConfig, Epoch, Millis, Now, ServerId, SourceRecord, Write, Zxid};

/// The node that promotes standbys. Its data is the id of the promotion.
pub const PROMOTION_PATH: &str = "/zookeeper/promoted";
/// The types of the txns that write this node: create, setData and create2.
const PROMOTION_TXN_TYPES: [i32; 3] = [1, 5, 15];
/// Number of announced promotions that are kept. The txn of an earlier attempt may still be on its way.
const PROMOTIONS_MAX: usize = 16;
/// Distance between the epochs of a source and those of its promoted standbys: more elections than ever happen.
const EPOCHS_APART: u32 = 1 << 16;
/// Pause after all members of the source were tried.
pub(super) const SEARCH_PAUSE: Millis = Millis(100);
/// Added to the id of a standby in its first packet. ZooKeeper reads ids from 0 to 255.
pub const ID_OFFSET: i64 = 1 << 32;
/// Ticks before a standby with the id of a member tries again.
const WRONG_ID_PAUSE_TICKS: u64 = 5;
/// How long a standby waits for the replies to its first inquiry, before it connects to the source.
const INQUIRY_WAIT: Millis = Millis(500);

/// A step in the promotion of a standby.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PromotionStep {
    /// Announces the id of a promotion. A txn with this id in the history of the source promotes the standby.
    Announce(String),
    /// Joins the source as a learner without a vote, so that a reconfig can give it one.
    Join,
    /// Undoes [`PromotionStep::Join`].
    Follow,
    /// Promotes the standby at once, without its source.
    Force,
}

/// Why a standby refuses a step of a promotion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromotionError {
    #[error("this server follows no other ensemble: quorate.follow is not set, or it is promoted already")]
    NoStandby,
    #[error("this standby has never been in sync with the followed ensemble")]
    NoData,
    #[error("the tree of this standby contradicts the digests in its txns")]
    WrongTree,
    #[error("this standby is not connected to the followed ensemble, or that one has no reconfig")]
    NotConnected,
    #[error("this standby has no reconfigEnabled=true, or no server.N lines")]
    FixedMembership,
    #[error("this standby has joined the followed ensemble for an exchange of members")]
    Joined,
    #[error("a reconfig of the followed ensemble gives this standby a vote")]
    HasVote,
}

/// The state of a standby, for metrics and admin commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbyStatus {
    /// The membership of its own ensemble.
    pub members: EnsembleConfig,
    /// The other standbys whose disks are known to be empty or not complete.
    pub partial_peers: BTreeSet<ServerId>,
    /// Whether another standby is known to be in sync with the source.
    pub has_following_peer: bool,
    /// Whether it has joined its source for an exchange of members.
    pub has_joined: bool,
    /// Whether it is in sync with its source. It serves only if a quorum of the standbys is.
    pub is_connected: bool,
    /// Number of txns that the source had committed and this server had not received, when it last checked.
    pub lag: u64,
    /// Time since this server last had every txn of the source; `None` if that has not happened since its start.
    pub age: Option<Millis>,
    /// The last proposal that the source has announced in a ping.
    pub last_proposed: Zxid,
}

/// The state of a standby until it has left its source.
#[derive(Debug)]
pub(super) struct Standby {
    /// Whether it has joined its source for an exchange of members.
    has_joined: bool,
    /// Whether its disk was empty at the start, and has not served since.
    is_new: bool,
    /// The voters of its own ensemble that have reported a promotion.
    promoted_peers: BTreeSet<ServerId>,
    /// The membership of its own ensemble.
    own: EnsembleConfig,
    /// The ids of announced promotions, oldest first.
    promotions: Vec<String>,
    /// The committed txn that promotes this server; `None` before there is one.
    promotion_txn: Option<Zxid>,
    /// The membership of the source at the last synchronization; `None` before that, and for ZooKeeper 3.4.
    source_members: Option<EnsembleConfig>,
    next_inquiry: Millis,
    check: SourceCheck,
    lag: SourceLag,
    quorum: StandbyQuorum,
}

impl Zab {
    /// Takes a step of a promotion. The step survives a crash once the writes so far are durable.
    pub fn promote(&mut self, now: Now, step: PromotionStep) -> Result<(), PromotionError> {
        let ctx = &mut self.ctx;
        ctx.clock.set(now);
        let (is_following, is_serving) = (ctx.is_following(), ctx.status().is_serving());
        let standby = ctx.standby.as_mut().ok_or(PromotionError::NoStandby)?;

        match step {
            PromotionStep::Announce(_) if !is_following => return Err(PromotionError::Joined),
            PromotionStep::Announce(id) => {
                // An announcement only has to be stored. The standby keeps its link, and waits for the txn.
                standby.promotions.push(id);
                standby.promotions.drain(..standby.promotions.len().saturating_sub(PROMOTIONS_MAX));
                Standby::write_following(ctx);
                return Ok(());
            }
            PromotionStep::Join if !is_following => return Ok(()),
            PromotionStep::Join => {
                // The standby gets its vote by a reconfig, so it must be able to change its membership.
                if ctx.settings.reconfig == Reconfig::Disabled || ctx.settings.is_alone(&standby.own) {
                    return Err(PromotionError::FixedMembership);
                }

                let source = standby.source_members.clone().filter(|_| is_serving);
                Standby::join_source(ctx, source.ok_or(PromotionError::NotConnected)?, None);
                ctx.write_ensemble();
                ctx.effects.emit(ZabEvent::Ensemble(ctx.membership.current().clone()));
            }
            PromotionStep::Follow if is_following => return Ok(()),
            PromotionStep::Follow if ctx.settings.source.is_none() => {
                return Err(PromotionError::NoStandby);
            }
            // This standby may have acknowledged the reconfig that gave it a vote, so the source may need it for a quorum.
            PromotionStep::Follow if ctx.membership.is_voter(ctx.settings.id) => {
                return Err(PromotionError::HasVote);
            }
            PromotionStep::Follow => {
                Standby::follow_source(ctx);
                Standby::write_following(ctx);
            }
            // A standby that has never been in an epoch has none of the source's data.
            PromotionStep::Force if ctx.disk.epochs().current == Epoch(0) => {
                return Err(PromotionError::NoData);
            }
            PromotionStep::Force if ctx.disk.condition() == DiskCondition::WrongTree => {
                return Err(PromotionError::WrongTree);
            }
            PromotionStep::Force => Standby::leave_source(ctx, Standby::epoch_after_source(ctx)),
        }

        // The step has changed the membership, so the current role and its links no longer apply.
        let looking = Looking::start(&mut self.ctx);
        self.enter(Some(ZabRole::Looking(looking)));
        Ok(())
    }

    /// Whether this is the id of an announced promotion, and this server still follows its source.
    pub fn is_announced(&self, id: &[u8]) -> bool {
        self.ctx.is_following() && self.ctx.standby.as_ref().is_some_and(|standby| standby.is_announced(id))
    }

    /// The state of this standby; `None` for other servers.
    pub fn standby_status(&self) -> Option<StandbyStatus> {
        let ctx = &self.ctx;
        let (Standby { own, lag, quorum, .. }, has_joined) = (ctx.standby.as_ref()?, !ctx.is_following());
        let is_connected = self.role.follower().is_some_and(Follower::is_in_broadcast);
        // A learner that the source knows is dropped if it lags, so it sends no probes.
        let is_in_sync = has_joined && is_connected;
        Some(StandbyStatus {
            members: own.clone(),
            partial_peers: quorum.partial_peers.clone(),
            has_following_peer: quorum.has_following_peer(ctx.now()),
            has_joined,
            is_connected,
            lag: if is_in_sync { 0 } else { lag.txns() },
            age: if is_in_sync { Some(Millis(0)) } else { lag.age(ctx.now()) },
            last_proposed: lag.last_proposed,
        })
    }

    /// Whether this server observes another ensemble, which does not know it.
    pub fn is_following(&self) -> bool {
        self.ctx.is_following()
    }
}

impl Standby {
    /// Whether it observes its source, which does not know it.
    pub(super) fn is_following(&self) -> bool {
        !self.has_joined
    }

    pub(super) fn own_members(&self) -> &EnsembleConfig {
        &self.own
    }

    pub(super) fn on_serving_stopped(&mut self) {
        self.quorum.stop_waiting();
    }

    fn is_announced(&self, id: &[u8]) -> bool {
        self.promotions.iter().any(|announced| announced.as_bytes() == id)
    }

    fn is_promoted_by(&self, proposal: &Proposal) -> bool {
        let Some((txn_type, mut body)) = txn_body(proposal) else { return false };
        PROMOTION_TXN_TYPES.contains(&txn_type)
            && body.buffer("path").is_ok_and(|path| path.as_deref() == Some(PROMOTION_PATH.as_bytes()))
            && body.buffer("data").is_ok_and(|id| id.is_some_and(|id| self.is_announced(&id)))
    }

    /// Compares the record on disk with the settings at the start. Returns the pause before this server looks for a
    /// leader.
    pub(super) fn recover(ctx: &mut ZabContext, record: Option<SourceRecord>) -> Millis {
        match record {
            None if ctx.settings.source.is_none() => {}
            Some(SourceRecord::Left(epoch)) => Standby::promise(ctx, epoch, ctx.membership.current().clone()),
            Some(SourceRecord::Joined { current, proposed }) => {
                Standby::create(ctx, Vec::new());
                Standby::join_source(ctx, current, proposed);
            }
            // Also if `quorate.follow` was removed: an edit of a file must not make a second ensemble.
            Some(SourceRecord::Following { promotions }) => return Standby::start_following(ctx, promotions),
            None => {
                // This is the first start with `quorate.follow`.
                let pause = Standby::start_following(ctx, Vec::new());
                Standby::write_following(ctx);
                return pause;
            }
        }
        Millis(0)
    }

    fn start_following(ctx: &mut ZabContext, promotions: Vec<String>) -> Millis {
        let has_peers = ctx.membership.voters().iter().any(|voter| *voter != ctx.id());
        Standby::create(ctx, promotions);
        Standby::follow_source(ctx);
        ctx.standby.iter_mut().for_each(|standby| standby.check.recovered = ctx.log_tail.last());
        if has_peers { INQUIRY_WAIT } else { Millis(0) }
    }

    fn create(ctx: &mut ZabContext, promotions: Vec<String>) {
        ctx.standby = Some(Standby {
            has_joined: false,
            is_new: ctx.log_tail.last() <= Zxid::ZERO,
            promoted_peers: BTreeSet::new(),
            own: ctx.membership.current().clone(),
            promotions,
            promotion_txn: None,
            source_members: None,
            next_inquiry: ctx.now(),
            check: SourceCheck::default(),
            lag: SourceLag::default(),
            quorum: StandbyQuorum::default(),
        });
    }

    /// Observes the source, whose members it knows only by their addresses.
    fn follow_source(ctx: &mut ZabContext) {
        ctx.standby.iter_mut().for_each(|standby| standby.has_joined = false);
        let source = ctx.settings.source.clone().unwrap_or_default();
        ctx.membership = Membership::new(source, None, Reconfig::Disabled);
        ctx.search.reset_masters();
    }

    /// Takes the source's membership, in which this server has no vote.
    fn join_source(ctx: &mut ZabContext, current: EnsembleConfig, proposed: Option<EnsembleConfig>) {
        ctx.standby.iter_mut().for_each(|standby| standby.has_joined = true);
        info!(members = %current.lines().join(" "), "joining the followed ensemble without a vote");

        // A proposed membership without its txn in the log was never acknowledged.
        let proposed = proposed.filter(|proposed| proposed.version <= ctx.log_tail.last());
        ctx.membership = Membership::new(current, proposed, Reconfig::Enabled);
        ctx.load_proposed_from_log();
    }

    /// Becomes a member of its own ensemble, which continues above `epoch`. The caller starts an election, which waits
    /// for these writes.
    fn leave_source(ctx: &mut ZabContext, epoch: Epoch) {
        if !ctx.is_following() {
            Standby::write_following(ctx); // the source's members are no peers any more
        }
        let Some(standby) = ctx.standby.take() else { return };
        info!(%epoch, "promoted: not following another ensemble any more");

        // The record is written before the epoch: with that epoch, this server must never connect to the source again.
        ctx.effects.write(Write::Source(Box::new(SourceRecord::Left(epoch))));
        ctx.membership = Membership::new(standby.own.clone(), None, ctx.settings.reconfig);
        ctx.search.reset_masters();
        Standby::promise(ctx, epoch, standby.own);
        if !ctx.membership.current().members.is_empty() {
            ctx.effects.emit(ZabEvent::Ensemble(ctx.membership.current().clone()));
        }
    }

    /// Accepts the epoch at which this server has left its source.
    fn promise(ctx: &mut ZabContext, epoch: Epoch, own: EnsembleConfig) {
        ctx.disk.on_source_left(epoch);
        if ctx.disk.epochs().accepted < epoch {
            ctx.accept_epoch(epoch);
        }

        // The log may have reconfigs of the source. They are older than this version, so they have no effect.
        ctx.membership.activate(EnsembleConfig { version: Zxid::new(epoch, 0), ..own });
    }

    /// Returns an epoch that the source never reaches. It is the same for all standbys, unless the source was about to.
    pub(super) fn epoch_after_source(ctx: &ZabContext) -> Epoch {
        Epoch((ctx.disk.epochs().accepted.0 / EPOCHS_APART + 1) * EPOCHS_APART).min(Epoch::MAX)
    }

    fn write_following(ctx: &mut ZabContext) {
        let Some(standby) = &ctx.standby else { return };
        ctx.effects.write(Write::Source(Box::new(SourceRecord::Following {
            promotions: standby.promotions.clone(),
        })));
    }

    /// Stores the memberships of a joined source. They are kept apart until a reconfig has made this server a member.
    pub(super) fn write_joined(ctx: &mut ZabContext) {
        let (current, proposed) = (ctx.membership.current(), ctx.membership.proposed());
        if !current.members.contains_key(&ctx.id()) {
            let record = SourceRecord::Joined { current: current.clone(), proposed: proposed.cloned() };
            ctx.effects.write(Write::Source(Box::new(record)));
            return;
        }

        // The membership is stored before the record that this server has left. A crash in between leaves it joined.
        ctx.effects.write(ctx.membership.write());
        ctx.standby = None;
        info!("promoted: a reconfig has made this server a member");
        let (epoch, own) = (current.version.epoch(), current.clone());
        ctx.effects.write(Write::Source(Box::new(SourceRecord::Left(epoch))));

        // A membership that came with a vote may be of an epoch that this server has missed.
        Standby::promise(ctx, epoch, own);
    }

    pub(super) fn check_invariants(ctx: &ZabContext) -> Check {
        ensure(ctx.disk.epoch_min() <= ctx.disk.epochs().accepted, "the epoch of a promotion is accepted")?;
        if !ctx.is_following() || !ctx.status().is_serving() {
            return Ok(());
        }
        ensure(
            !Standby::has_id_conflict(ctx),
            "a standby does not serve under the id of a member of its source",
        )?;
        ensure(ctx.log_tail.ahead_bytes() == 0, "a standby delivers only durable txns")?;
        let is_confirmed = Standby::delivery_limit(ctx).is_none_or(|limit| ctx.log_tail.delivered() <= limit);
        ensure(is_confirmed, "a quorum of standbys has every txn that one of them serves")
    }

    /// Whether a member of its source has this standby's id.
    pub(super) fn has_id_conflict(ctx: &ZabContext) -> bool {
        let source = ctx.standby.as_ref().and_then(|standby| standby.source_members.as_ref());
        source.is_some_and(|source| source.members.contains_key(&ctx.id()))
    }

    /// Keeps txns after the one that promotes this standby from being delivered. Only those up to it are certain to be in the
    /// history of the new ensemble.
    pub(super) fn commit_up_to_promotion(ctx: &mut ZabContext) {
        let is_following = ctx.is_following();
        let Some(standby) = ctx.standby.as_mut().filter(|_| is_following) else { return };
        if standby.promotions.is_empty() {
            return;
        }

        // One step delivers at most a portion, so the search need not look further ahead.
        let (delivered, committed) = (ctx.log_tail.delivered(), ctx.log_tail.committed());
        let portion = ctx.log_tail.after(delivered).take(ctx.settings.portion_txns);
        let mut due = portion.take_while(|proposal| proposal.zxid <= committed);
        let found = due.find(|proposal| standby.is_promoted_by(proposal)).map(|proposal| proposal.zxid);
        drop(due);
        standby.promotion_txn = standby.promotion_txn.or(found);
        if let Some(last) = standby.promotion_txn {
            ctx.log_tail.limit_commit(last);
        }
    }

    /// Leaves the source if the txn that promotes this standby is delivered.
    pub(super) fn leave_if_promoted(ctx: &mut ZabContext) -> Option<ZabRole> {
        ctx.standby.as_ref()?.promotion_txn.filter(|last| *last <= ctx.log_tail.delivered())?;
        ctx.effects.emit(ZabEvent::Promoted);
        Standby::leave_source(ctx, Standby::epoch_after_source(ctx));
        Some(ZabRole::Looking(Looking::start(ctx)))
    }
}

impl Follower {
    /// Records the membership of the source. Leaves it if this server's session ids might be those of one of its
    /// members.
    pub(super) fn on_source_members(
        &mut self,
        ctx: &mut ZabContext,
        source: EnsembleConfig,
    ) -> Option<ZabRole> {
        ctx.standby.as_mut()?.source_members = Some(source);
        if !Standby::has_id_conflict(ctx) {
            return None;
        }
        let pause = ctx.ticks(WRONG_ID_PAUSE_TICKS);
        Some(ZabRole::Looking(Looking::start_after(ctx, pause)))
    }
}
