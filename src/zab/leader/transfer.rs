//! Transfers of leadership, by a reconfig, on command, or to a fitter voter.
//!
//! Invariants:
//! * the new leader has every txn that this leader proposed, and has replied to a ping since the transfer began;
//! * a leader that lost its vote, or may not commit, steps down.
//!
//! See also: the successor's own start as leader (`discovery`).

use std::cmp::Reverse;

use tracing::{info, warn};

use super::pings::PingTargets;
use super::{Leader, LearnerHandler};
use crate::codec::packet::Packet;
use crate::context::ZabContext;
use crate::effects::SendOrder;
use crate::election::Looking;
use crate::election::vote::{Vote, raw_epoch};
use crate::follower::{follow_or_lead, follow_successor};
use crate::machine::{Zab, ZabRole};
use crate::membership::Reconfig;
use crate::replication::learner_feed::LearnerType;
use quorate_base::reconfig::{ReconfigChange, ReconfigChangeError};
use quorate_base::{EnsembleConfig, Millis, Now, ServerId, Zxid};

/// Time limit for the successor to catch up. No proposals are made meanwhile.
const CATCH_UP_TIMEOUT_MS: Millis = Millis(1_000);
/// How long the best voter may take to reply, before a worse one takes its place. It allows for another continent.
const REPLY_WAIT_MS: Millis = Millis(300);
/// How long the name of a restarted server may resolve to its old address: twice the usual time to live in Kubernetes.
const STALE_NAME_MS: Millis = Millis(60_000);
/// Learners that connect within this time have joined after the same election.
const SAME_ELECTION_MS: Millis = Millis(1_000);

#[derive(Clone, Copy, Debug, thiserror::Error, PartialEq, Eq)]
pub enum TransferError {
    /// This server is not the leader, or has not established its epoch.
    #[error("this server is not the leader")]
    NotLeading,
    #[error("a transfer of leadership to server {0} is in progress")]
    InProgress(ServerId),
    /// The server has no vote in the committed membership.
    #[error("server {0} has no vote")]
    NotAVoter(ServerId),
    #[error("server {0} is already the leader")]
    AlreadyLeader(ServerId),
    /// The server is not connected or not in sync.
    #[error("server {0} is not connected or not in sync")]
    NotInSync(ServerId),
}

/// Why a reconfig may not be proposed.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum ReconfigError {
    /// `reconfigEnabled=false`.
    #[error("reconfig is disabled")]
    Disabled,
    /// This is a standalone server, or not the leader.
    #[error("this server is not the leader of an ensemble")]
    NotLeading,
    /// Another reconfig is not committed yet.
    #[error("a reconfig is in progress")]
    InProgress,
    /// The version of the membership is not the expected one.
    #[error("the membership has version {found:x}", found = .0.0)]
    BadVersion(Zxid),
    /// An id is not a number. As in Apache ZooKeeper, the reply is a marshalling error.
    #[error("invalid server id {0:?}")]
    NotAnId(String),
    #[error("{0}")]
    BadArguments(String),
    /// No quorum of the new membership is connected and in sync.
    #[error("no quorum of the new membership is connected and in sync")]
    NoQuorum,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    target: ServerId,
    /// Whether any other voter will do if the target does not reply.
    is_replaceable: bool,
    started: Millis,
}

impl Zab {
    /// Transfers leadership to a voter: stops making proposals, waits until the voter has caught up and replied to a
    /// ping, and steps down. If that takes more than a second, this server remains the leader.
    pub fn transfer(&mut self, now: Now, target: ServerId) -> Result<(), TransferError> {
        self.ctx.clock.set(now);
        let ZabRole::Leading(leader) = &mut self.role else { return Err(TransferError::NotLeading) };
        leader.transfer(&mut self.ctx, target)
    }

    /// Lets the transfer in progress go to another voter if its target does not reply at once.
    pub fn allow_other_successor(&mut self) {
        if let ZabRole::Leading(leader) = &mut self.role {
            leader.transfer.iter_mut().for_each(|transfer| transfer.is_replaceable = true);
        }
    }

    /// The voter that has taken over in the last transfer; `None` if that is in progress, or has failed.
    pub fn successor(&self) -> Option<ServerId> {
        self.ctx.search.successor
    }

    /// The voter to which leadership is being transferred; `None` without a transfer.
    pub fn transferring(&self) -> Option<ServerId> {
        match &self.role {
            ZabRole::Leading(leader) => leader.transferring(),
            ZabRole::Standalone(_) | ZabRole::Looking(_) | ZabRole::Following(_) | ZabRole::Standby(_) => {
                None
            }
        }
    }

    /// Leader: the best voter to transfer leadership to, among those that reply. One with free disk space is
    /// preferred, then Quorate to Apache ZooKeeper,
    /// then the one with the most acknowledged txns. `None` if there is none.
    pub fn best_successor(&self) -> Option<ServerId> {
        match &self.role {
            ZabRole::Leading(leader) => leader.best_successor(&self.ctx),
            ZabRole::Standalone(_) | ZabRole::Looking(_) | ZabRole::Following(_) | ZabRole::Standby(_) => {
                None
            }
        }
    }

    /// Leader: computes the membership that results from a change in the next proposal, or returns why it cannot be
    /// proposed. After `ReconfigError::Disabled` the caller checks the session, and before it proposes everything else.
    pub fn check_reconfig(
        &self,
        change: &ReconfigChange,
        from_version: Zxid,
    ) -> Result<EnsembleConfig, ReconfigError> {
        if self.ctx.membership.reconfig() == Reconfig::Disabled {
            return Err(ReconfigError::Disabled);
        }
        match &self.role {
            ZabRole::Leading(leader) => leader.check_reconfig(&self.ctx, change, from_version),
            ZabRole::Standalone(_) | ZabRole::Looking(_) | ZabRole::Following(_) | ZabRole::Standby(_) => {
                Err(ReconfigError::NotLeading)
            }
        }
    }
}

impl Leader {
    /// Computes the membership that results from a change. The checks are made in the same order as in Apache
    /// ZooKeeper.
    pub(crate) fn check_reconfig(
        &self,
        ctx: &ZabContext,
        change: &ReconfigChange,
        from_version: Zxid,
    ) -> Result<EnsembleConfig, ReconfigError> {
        let next = self.next_zxid(ctx).ok_or(ReconfigError::NotLeading)?;
        let current = ctx.membership.current();

        // Only one reconfig may be pending: quorums are counted in at most two memberships.
        if ctx.membership.proposed().is_some() {
            return Err(ReconfigError::InProgress);
        }
        if from_version != Zxid::NONE && from_version != current.version {
            return Err(ReconfigError::BadVersion(current.version));
        }

        // The version of a membership is the zxid of its reconfig.
        let ensemble = current.apply_change(change, next).map_err(|error| match error {
            ReconfigChangeError::NotAnId(id) => ReconfigError::NotAnId(id),
            ReconfigChangeError::BadArguments(reason) => ReconfigError::BadArguments(reason),
        })?;

        // As in Apache ZooKeeper, an ensemble that may run standalone keeps at least two voters.
        let voters_min = if ctx.settings.standalone_enabled { 2 } else { 1 };
        if ensemble.voters().count() < voters_min {
            let reason = format!("the new membership needs at least {voters_min} voters");
            return Err(ReconfigError::BadArguments(reason));
        }

        // Without such a quorum the reconfig could not be committed, and would block every later txn.
        if ensemble.is_quorum(&self.in_sync_voters(ctx)) {
            Ok(ensemble)
        } else {
            Err(ReconfigError::NoQuorum)
        }
    }

    /// Applies a reconfig that is committed, and sends all learners the leader after it.
    pub(super) fn commit_reconfig(
        &mut self,
        ctx: &mut ZabContext,
        ensemble: EnsembleConfig,
    ) -> Option<ZabRole> {
        let leader = self.designated(ctx, &ensemble);
        self.drop_learners_without_reconfig(ctx, ensemble.version);

        // The commit is sent and delivered before a change of leader ends this role.
        self.feed(ctx, leader);
        ctx.deliver();
        ctx.activate(ensemble);

        if leader == ctx.id() {
            return None;
        }
        info!(%leader, "leadership changes with a reconfig");

        // Learners still have to receive the commit. Guests ignore the leader in it.
        self.dismiss_learners(ctx, |learner| learner.is_guest);
        ctx.links.linger(ctx.now());
        let round = ctx.search.vote().round + 1;
        let vote = Vote { leader, zxid: self.last_proposed, round, epoch: raw_epoch(self.epoch) };
        Some(follow_or_lead(ctx, vote))
    }

    /// Disconnects Apache ZooKeeper learners that already had the reconfig in their log when they connected. They never
    /// get its commit, only the membership committed at that time, so they must connect again.
    fn drop_learners_without_reconfig(&mut self, ctx: &mut ZabContext, zxid: Zxid) {
        let uninformed = self.learners.iter().filter(|(_, learner)| learner.last_commit_sent >= zxid);
        for link in uninformed.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.drop_learner(
                ctx,
                link,
                "it must connect again to get a reconfig that was committed meanwhile",
            );
        }
    }

    /// The leader after a reconfig: this server if it keeps its vote and address, else the voter with the most
    /// acknowledged txns.
    fn designated(&self, ctx: &ZabContext, ensemble: &EnsembleConfig) -> ServerId {
        let own_id = ctx.id();
        let address = |ensemble: &EnsembleConfig| ensemble.members.get(&own_id).map(|member| member.quorum());

        // As in Apache ZooKeeper, a leader whose quorum address changes gives up leadership.
        if ensemble.is_voter(own_id) && address(ensemble) == address(ctx.membership.current()) {
            return own_id;
        }

        // The successor must have logged the reconfig, or it would not know the membership that it is to lead.
        let voters = ensemble.voters().map(|voter| (self.acked_of(voter.id), voter.id));
        let has_reconfig = |(acked, id): &(Zxid, ServerId)| *id != own_id && *acked >= ensemble.version;
        voters.filter(has_reconfig).max().map_or(own_id, |(_, id)| id)
    }

    /// The best voter to transfer leadership to; `None` if there is none.
    pub(crate) fn best_successor(&self, ctx: &ZabContext) -> Option<ServerId> {
        self.best_successor_where(ctx, |_| true)
    }

    pub(super) fn best_successor_where(
        &self,
        ctx: &ZabContext,
        is_eligible: impl Fn(&LearnerHandler) -> bool,
    ) -> Option<ServerId> {
        let current = ctx.membership.current();
        let candidates = self.learners.values().filter(|learner| {
            learner.is_in_sync() && learner.kind == LearnerType::Follower && current.is_voter(learner.id)
        });

        // A server of weight 0 can never be elected.
        let candidates = candidates.filter(|learner| current.weight(learner.id) > 0 && is_eligible(learner));

        // Apache ZooKeeper gets fewer pings, and so replies less often.
        let candidates = candidates.filter(|learner| {
            let interval = if learner.is_quorate() { 0 } else { ctx.settings.tick.0 / 2 };
            ctx.idle_time(learner.last_received) < CATCH_UP_TIMEOUT_MS + Millis(interval)
        });

        // The others may still dial the old address of a server that has just rejoined, so one that has been here for longer
        // is better.
        let now = ctx.now();
        let earliest = candidates.clone().map(|learner| learner.connected).min()?;
        let rank = |learner: &&LearnerHandler| {
            let has_rejoined = learner.connected > earliest + SAME_ELECTION_MS
                && now.since(learner.connected) < STALE_NAME_MS;
            (
                Reverse(learner.resources.space()),
                learner.is_quorate(),
                !has_rejoined,
                learner.acked,
                learner.id,
            )
        };
        candidates.max_by_key(rank).map(|learner| learner.id)
    }

    pub(crate) fn transferring(&self) -> Option<ServerId> {
        self.transfer.map(|transfer| transfer.target)
    }

    /// Starts a transfer: stops making proposals, so that the successor can catch up.
    pub(crate) fn transfer(&mut self, ctx: &mut ZabContext, target: ServerId) -> Result<(), TransferError> {
        if !ctx.status().is_serving() {
            return Err(TransferError::NotLeading);
        }
        if let Some(target) = self.transferring() {
            return Err(TransferError::InProgress(target));
        }
        if target == ctx.id() {
            return Err(TransferError::AlreadyLeader(target));
        }
        if !ctx.membership.current().is_voter(target) {
            return Err(TransferError::NotAVoter(target));
        }
        if !self.in_sync_voters(ctx).contains(&target) {
            return Err(TransferError::NotInSync(target));
        }

        // From here on `next_zxid` returns `None`, so the end of the log stays where the successor can reach it.
        self.transfer = Some(Transfer { target, is_replaceable: false, started: ctx.now() });
        ctx.search.successor = None;

        // Without writes, a voter that has just died has every txn, too.
        self.learners.values_mut().for_each(|learner| learner.pings.on_transfer());
        self.ping(ctx, PingTargets::All);
        Ok(())
    }

    /// Steps down once every txn is delivered here, so that clients get their replies, and the successor has all of
    /// them. A disk that hangs may stop the delivery, so then the commit is enough.
    pub(super) fn continue_transfer(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let Transfer { target: to, .. } = self.transfer?;
        let last = ctx.log_tail.last();
        let finished =
            if ctx.is_disk_hanging() { ctx.log_tail.committed() } else { ctx.log_tail.delivered() };
        if finished < last || self.acked_of(to) < last || !self.has_replied(to) {
            return None;
        }

        info!(%to, "transferring leadership");
        ctx.search.successor = Some(to);
        let (leader, zxid) = (to, ctx.log_tail.last());
        let vote = Vote { leader, zxid, round: ctx.search.vote().round + 1, epoch: raw_epoch(self.epoch) };
        let is_quorate = self.learners.values().any(|learner| learner.id == to && learner.is_quorate());

        // An Apache ZooKeeper successor cannot take over without an election. In that one, this server votes for it.
        if !is_quorate {
            ctx.search.set_hint(ctx.now(), vote);
            return Some(ZabRole::Looking(Looking::start(ctx)));
        }

        // Followers in sync join the successor without an election. The others look for a leader.
        for (link, learner) in
            self.learners.iter().filter(|(_, learner)| learner.is_quorate() && learner.is_in_sync())
        {
            if learner.kind == LearnerType::Follower {
                let packet = Packet::TransferLeadership { leader, last: zxid, round: vote.round };
                ctx.effects.send(*link, packet, SendOrder::InOrder);
            }
        }

        // The remaining links stay open for a while, so that the packet above arrives.
        self.dismiss_learners(ctx, |it| {
            !it.is_quorate() || !it.is_in_sync() || it.kind == LearnerType::Observer
        });
        ctx.links.linger(ctx.now());
        Some(follow_successor(ctx, vote))
    }

    fn has_replied(&self, id: ServerId) -> bool {
        self.learners.values().any(|learner| learner.id == id && learner.pings.has_replied_in_transfer())
    }

    /// Ends the links of these learners, so that they look for the next leader. This one must propose nothing more.
    pub(super) fn dismiss_learners(&self, ctx: &mut ZabContext, matches: impl Fn(&LearnerHandler) -> bool) {
        for (link, learner) in self.learners.iter().filter(|(_, learner)| matches(learner)) {
            if learner.is_quorate() && learner.is_in_sync() {
                ctx.dismiss(*link);
            } else {
                ctx.drop_link(*link);
            }
        }
    }

    /// Replaces a successor that does not reply, or aborts a transfer if the successor does not catch up in time.
    pub(super) fn on_transfer_tick(&mut self, ctx: &ZabContext) {
        let Some(transfer @ Transfer { target: to, .. }) = self.transfer else { return };
        let (age, is_gone) = (ctx.now().since(transfer.started), self.link_of(to).is_none());
        let is_ready =
            |it: &LearnerHandler| it.pings.has_replied_in_transfer() && it.acked >= ctx.log_tail.last();

        // The transfer goes on while the link is gone, if the replies of others may be on their way.
        if is_gone && transfer.is_replaceable && self.best_successor(ctx).is_none() {
            // That is no fault if all members stop together.
            self.transfer = None;
        } else if age >= CATCH_UP_TIMEOUT_MS || is_gone && !transfer.is_replaceable {
            warn!(%to, "transfer of leadership aborted: the successor disconnected or did not sync in time");
            self.transfer = None;
        } else if transfer.is_replaceable
            && (is_gone || age >= REPLY_WAIT_MS && !self.has_replied(to))
            && let Some(target) = self.best_successor_where(ctx, is_ready)
        {
            info!(silent = %to, "the successor does not reply; choosing another one");
            self.transfer = Some(Transfer { target, ..transfer });
        }
    }
}
