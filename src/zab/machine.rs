//! `Zab`: the protocol's state machine on one server.
//!
//! Invariants:
//! * one struct owns the epochs and the positions of log, commit and delivery, so that they change consistently;
//! * nothing here blocks or reads a clock.
//!
//! See also: the roles (`election`, `leader`, `follower`, `standby::role`, `standalone`), the tree and sessions
//! (`replica`).

mod quiet;
mod requests;

use super::context::ZabContext;
use super::disk::OwnDisk;
use super::effects::{Effect, ServerState};
use super::election::Looking;
use super::follower::Follower;
use super::inspect::ZabStatus;
use super::leader::Leader;
use super::links::{LinkKind, PendingLinkTimeout};
use super::membership::{Membership, membership_of};
use super::settings::{Settings, ZabRecovered};
use super::standalone::Standalone;
use crate::codec::packet::Packet;
use crate::election::peer_disks::PeerDisks;
use crate::election::vote::{Notification, PeerState};
use crate::replication::log_tail::LogTail;
use crate::replication::rest::TxnDemand;
use crate::standby::Standby;
use crate::standby::role::StandbyRole;
use quorate_base::{EnsembleConfig, Epochs, LinkId, Now, ServerId, TxnBatch, WriteSeq, Zxid};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Time has passed. Sent at least every quarter of a tick or 500 ms, and every 50 ms during an election.
    Tick,
    /// A link on the quorum port was opened.
    LinkUp {
        link: LinkId,
        /// The server that this one connected to; `None` for an accepted link.
        dialed: Option<ServerId>,
    },
    /// A link on the observer master port was opened by an observer.
    ObserverUp(LinkId),
    /// The connection for `Effect::Dial` or `Effect::DialObserverMaster` failed.
    DialFailed(ServerId),
    /// The connection for `Effect::Dial` has entered this phase.
    Dialing(ServerId, DialPhase),
    LinkDown(LinkId),
    /// Part of a packet arrived, which is a sign of life.
    Progress(LinkId),
    /// A packet arrived on a link.
    Packet(LinkId, Packet),
    /// A connection to this server was established on the election port.
    PeerConnected(ServerId),
    /// A notification arrived on the election port.
    Vote(ServerId, Notification),
    /// All writes up to this one are durable.
    Synced(WriteSeq),
    /// The disk has completed one of the several syncs of a new log file, an epoch or another file. This makes no write
    /// durable, but shows that the disk does not hang.
    DiskProgress,
    /// The result of `Effect::ReadLog`; an error says why the log cannot be read.
    LogRead(LinkId, Result<TxnBatch, String>),
}

/// The progress of an attempt to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DialPhase {
    /// The server's name is resolved, and its port has not replied yet.
    AwaitingTcp,
    /// That wait is over. TLS and a login may follow, or another attempt.
    TcpFinished,
}

#[derive(Debug)]
pub(super) enum ZabRole {
    Standalone(Standalone),
    Looking(Looking),
    Leading(Box<Leader>),
    /// A learner, with or without a vote.
    Following(Box<Follower>),
    /// Follows another ensemble, which does not know it.
    Standby(StandbyRole),
}

impl ZabRole {
    /// The link to the server that this one gets its txns from; `None` if it has no such server.
    pub(super) fn follower(&self) -> Option<&Follower> {
        match self {
            ZabRole::Following(follower) | ZabRole::Standby(StandbyRole::Connected(follower)) => {
                Some(follower)
            }
            ZabRole::Standalone(_) | ZabRole::Looking(_) | ZabRole::Leading(_) | ZabRole::Standby(_) => None,
        }
    }

    /// See [`follower`](Self::follower).
    pub(super) fn follower_mut(&mut self) -> Option<&mut Follower> {
        match self {
            ZabRole::Following(follower) | ZabRole::Standby(StandbyRole::Connected(follower)) => {
                Some(follower)
            }
            ZabRole::Standalone(_) | ZabRole::Looking(_) | ZabRole::Leading(_) | ZabRole::Standby(_) => None,
        }
    }
}

/// The protocol on one server: its role, and the state that every role needs.
#[derive(Debug)]
pub struct Zab {
    pub(super) ctx: ZabContext,
    pub(super) role: ZabRole,
}

impl Zab {
    /// Creates the state from the recovered disk and memberships.
    pub fn new(
        now: Now,
        settings: Settings,
        current: EnsembleConfig,
        proposed: Option<EnsembleConfig>,
        recovered: ZabRecovered,
        seed: u64,
    ) -> Zab {
        let txns_kept = settings.commit_log_count;
        let history = LogTail::new(recovered.snapshot_zxid, recovered.txns, txns_kept)
            .with_bytes_max(settings.tail_bytes_max);

        // A proposed membership without its txn in the log was never acknowledged. One with counter 0 has no txn.
        let is_in_log =
            |ensemble: &EnsembleConfig| ensemble.version.counter() == 0 || ensemble.version <= history.last();
        let membership = Membership::new(current, proposed.filter(is_in_log), settings.reconfig);

        let mut disk =
            OwnDisk::new(recovered.state, recovered.epochs, recovered.reached, recovered.last_applied);
        if let Some(version) = recovered.lost_membership {
            disk.on_membership_lost(version);
        }
        let mut ctx = ZabContext::new(settings, now, disk, history, membership, seed);

        // A standby takes the membership of its source here, so this comes before the choice of a role.
        let pause = Standby::recover(&mut ctx, recovered.source);
        if ctx.is_alone() && ctx.disk.is_usable() {
            return Zab { role: ZabRole::Standalone(Standalone::start(&mut ctx)), ctx };
        }

        // A logged reconfig may be committed or not. Until a leader's history decides that, elections need a quorum of
        // both memberships.
        for ensemble in ctx.log_tail.reconfigs_after(ctx.log_tail.base()).filter_map(membership_of) {
            ctx.membership.propose(ensemble);
        }

        let role = ZabRole::Looking(Looking::start_after(&mut ctx, pause));
        Zab { role: StandbyRole::of(role, &ctx), ctx }
    }

    /// Records the membership in the configuration. It shows an exchange of members that preceded this start.
    pub fn set_configured_members(&mut self, configured: &EnsembleConfig) {
        // The membership of a standby is that of its source.
        if self.ctx.standby.is_none() {
            self.ctx.membership.record_predecessor(configured);
        }
    }

    /// Processes one input. [`Zab::finish_step`] must follow.
    pub fn step(&mut self, now: Now, input: Input) {
        self.ctx.clock.set(now);

        let next = match input {
            Input::Tick => self.on_tick(),
            Input::LinkUp { link, dialed } => self.on_link_up(link, dialed),
            Input::ObserverUp(link) => {
                self.on_observer_up(link);
                None
            }
            Input::DialFailed(server) => {
                self.role.follower_mut().and_then(|it| it.on_dial_failed(&mut self.ctx, server))
            }
            Input::Dialing(server, phase) => {
                self.role.follower_mut().into_iter().for_each(|it| it.on_dial_phase(now.mono, server, phase));
                None
            }
            Input::LinkDown(link) => self.on_link_down(link),
            Input::Progress(link) => {
                self.on_progress(link);
                None
            }
            Input::Packet(link, packet) => self.on_packet(link, packet),
            Input::PeerConnected(peer) => {
                self.report_to(peer);
                None
            }
            Input::Vote(from, notification) => self.on_vote(from, notification),
            Input::Synced(seq) => self.on_synced(seq),
            Input::DiskProgress => {
                self.on_disk_progress();
                None
            }
            Input::LogRead(link, part) => {
                if let ZabRole::Leading(leader) = &mut self.role {
                    leader.on_log_read(&mut self.ctx, link, part);
                }
                None
            }
        };

        self.enter(next);
    }

    /// Ends a step of any number of inputs and proposals: acknowledges, commits, sends and delivers what follows from
    /// them. The packets of one read are one step, so that their txns share this work.
    pub fn finish_step(&mut self, now: Now) {
        self.ctx.clock.set(now);
        let next = match &mut self.role {
            ZabRole::Standalone(_) => return Standalone::finish_step(&mut self.ctx),
            ZabRole::Leading(leader) => leader.finish_step(&mut self.ctx),
            role => role.follower_mut().and_then(|follower| follower.finish_step(&mut self.ctx)),
        };
        self.enter(next);
    }

    /// Allows the delivery of [`Settings::portion_txns`] further txns. Returns whether txns have waited for that: then
    /// the next step should follow at once.
    pub fn renew_portion(&mut self) -> bool {
        self.ctx.delivery.renew_portion(self.ctx.settings.portion_txns)
    }

    /// Enters a role, and further ones that follow from it at once, as in an ensemble with one voter.
    pub(super) fn enter(&mut self, mut next: Option<ZabRole>) {
        while let Some(role) = next {
            self.role.follower().into_iter().for_each(|follower| follower.on_exit(&mut self.ctx));
            self.role = StandbyRole::of(role, &self.ctx);
            next = match &mut self.role {
                ZabRole::Standalone(_) | ZabRole::Following(_) => None,
                ZabRole::Looking(looking) => looking.on_entry(&mut self.ctx),
                ZabRole::Leading(leader) => leader.on_entry(&mut self.ctx),
                ZabRole::Standby(standby) => standby.search(&mut self.ctx),
            };
        }
    }

    fn on_tick(&mut self) -> Option<ZabRole> {
        // Accepted links wait only in a role that may turn into leadership.
        let undecided = match &self.role {
            ZabRole::Looking(_) => PendingLinkTimeout::Normal,
            ZabRole::Following(_) | ZabRole::Standby(_) => PendingLinkTimeout::Short,
            ZabRole::Standalone(_) | ZabRole::Leading(_) => PendingLinkTimeout::None,
        };
        self.ctx.drop_links(self.ctx.links.expired(self.ctx.now(), undecided));
        Standby::inquire(&mut self.ctx);
        self.ctx.resources.sample_disk(self.ctx.now(), &self.ctx.effects);
        self.release_txns_at_rest();

        match &mut self.role {
            ZabRole::Standalone(_) => None,
            ZabRole::Looking(looking) => looking.on_tick(&mut self.ctx),
            ZabRole::Leading(leader) => leader.on_tick(&mut self.ctx),
            ZabRole::Following(follower) => follower.on_tick(&mut self.ctx),
            ZabRole::Standby(standby) => standby.on_tick(&mut self.ctx),
        }
    }

    fn release_txns_at_rest(&mut self) {
        let ctx = &mut self.ctx;
        let demand = match &self.role {
            ZabRole::Standalone(_) => TxnDemand::Nobody,
            ZabRole::Leading(leader) => leader.txn_demand(ctx),
            ZabRole::Following(follower) => follower.txn_demand(ctx),
            // Standbys elect a leader when they are promoted, and may be far apart then.
            ZabRole::Looking(_) | ZabRole::Standby(_) => TxnDemand::Voters,
        };
        if ctx.rest.poll(ctx.now(), ctx.log_tail.last(), demand) {
            ctx.log_tail.release(ctx.settings.txn_bytes_at_rest());
            ctx.effects.shrink_to_fit();
        }
    }

    fn on_link_up(&mut self, link: LinkId, dialed: Option<ServerId>) -> Option<ZabRole> {
        self.ctx.links.add(
            self.ctx.now(),
            link,
            if dialed.is_some() { LinkKind::Dialed } else { LinkKind::Accepted },
        );
        match (&mut self.role, dialed) {
            // The learner may know before this server that this server is the next leader: the link waits.
            (ZabRole::Looking(_) | ZabRole::Following(_) | ZabRole::Standby(_), None) => {}
            (ZabRole::Leading(leader), None) => leader.on_link_up(&mut self.ctx, link),
            (ZabRole::Standalone(_), None) => self.ctx.drop_link(link),
            (role, Some(server)) => match role.follower_mut() {
                Some(follower) => follower.on_link_up(&mut self.ctx, link, server),
                None => self.ctx.drop_late_link(link),
            },
        }
        None
    }

    /// As in Apache ZooKeeper, only followers serve observers on the observer master port, since its purpose is to
    /// relieve the leader.
    fn on_observer_up(&mut self, link: LinkId) {
        self.ctx.links.add(self.ctx.now(), link, LinkKind::Observer);
        match self.role.follower_mut() {
            None => self.ctx.drop_link(link),
            Some(follower) => follower.on_observer_up(&mut self.ctx, link),
        }
    }

    fn on_link_down(&mut self, link: LinkId) -> Option<ZabRole> {
        // A lingering link belongs to an earlier role, so its end does not concern the present one.
        let was_live = self.ctx.links.is_live(link);
        self.ctx.remove_link(link);
        if !was_live {
            return None;
        }
        match &mut self.role {
            ZabRole::Leading(leader) => leader.on_link_down(&mut self.ctx, link),
            role => role.follower_mut()?.on_link_down(&mut self.ctx, link),
        }
    }

    fn on_progress(&mut self, link: LinkId) {
        let now = self.ctx.now();
        match &mut self.role {
            ZabRole::Leading(leader) => leader.on_progress(now, link),
            role => role.follower_mut().into_iter().for_each(|follower| follower.on_progress(now, link)),
        }
    }

    fn on_packet(&mut self, link: LinkId, packet: Packet) -> Option<ZabRole> {
        if !self.ctx.links.is_live(link) {
            return None;
        }
        if let ZabRole::Leading(leader) = &mut self.role {
            return leader.on_packet(&mut self.ctx, link, packet);
        }
        match self.role.follower_mut() {
            Some(follower) if follower.is_link(link) => return follower.on_packet(&mut self.ctx, packet),
            Some(follower) => follower.on_learner_packet(&mut self.ctx, link, packet),
            None => self.ctx.store_first_packet(link, packet),
        }
        None
    }

    /// Processes a notification. A server with a leader replies to those that look for one, since they join it only
    /// with the votes of a quorum.
    fn on_vote(&mut self, from: ServerId, notification: Notification) -> Option<ZabRole> {
        if !PeerDisks::admit_notification(&mut self.ctx, from, &notification) {
            return None;
        }
        let is_handled = self.ctx.on_new_disk_while_alone(from, &notification);
        if is_handled {
            return None;
        }
        let is_stranger = self.ctx.peers.is_from_stranger(&self.ctx, &notification);

        // The message of a standby is not a vote. A promoted member replies to its inquiry.
        if !is_stranger {
            Standby::on_peer_report(&mut self.ctx, from, &notification);
        }
        if Standby::is_sender(&self.ctx, from, &notification) {
            if notification.state == PeerState::Looking && self.ctx.standby.is_none() {
                self.report_to(from);
            }
            let has_lost_vote = self.ctx.on_bootstrap_standby(from, &notification);
            return has_lost_vote.then(|| ZabRole::Looking(Looking::start(&mut self.ctx)));
        }

        // A standalone server has no peers, and a standby only looks for signs of a promotion.
        match &self.role {
            ZabRole::Standalone(_) => return None,
            _ if is_stranger => {}
            ZabRole::Standby(_) => return Standby::on_member_report(&mut self.ctx, from, &notification),
            // The same rule holds for a joined standby, so that one peer that has left by mistake ends no exchange.
            _ if self.ctx.has_left_source(&notification) => {
                return Standby::on_member_report(&mut self.ctx, from, &notification);
            }
            ZabRole::Looking(_) | ZabRole::Leading(_) | ZabRole::Following(_) => {}
        }

        if !is_stranger {
            // A newer history or membership ends the role before the vote is counted under the old one.
            if let Some(next) = self.on_report(from, &notification) {
                return Some(next);
            }
            if let Some(next) = self.on_reported_digest(from, &notification) {
                return Some(next);
            }
            if self.ctx.membership.is_voter(from) && from != self.ctx.id() {
                self.ctx.search.exclusions.on_notification(self.ctx.clock.now(), from, &notification);
            }
        }

        match &mut self.role {
            ZabRole::Standalone(_) | ZabRole::Standby(_) => None,
            ZabRole::Looking(looking) => looking.on_vote(&mut self.ctx, from, notification),
            ZabRole::Leading(leader) => {
                self.ctx.reply_to_vote(from, PeerState::Leading, &notification);
                leader.on_vote(&mut self.ctx, from, &notification)
            }
            ZabRole::Following(follower) => {
                let state = follower.peer_state(&self.ctx);
                self.ctx.reply_to_vote(from, state, &notification);
                follower.on_vote(&mut self.ctx, from, &notification)
            }
        }
    }

    fn on_synced(&mut self, seq: WriteSeq) -> Option<ZabRole> {
        self.ctx.effects.on_synced(seq);
        self.ctx.log_tail.on_synced(seq);
        match &mut self.role {
            ZabRole::Looking(looking) => looking.on_synced(&mut self.ctx),
            ZabRole::Leading(leader) => leader.on_synced(&mut self.ctx),
            ZabRole::Standalone(_) | ZabRole::Following(_) => None,
            ZabRole::Standby(standby) => standby.search(&mut self.ctx),
        }
    }

    fn on_disk_progress(&mut self) {
        self.ctx.resources.on_disk_progress(self.ctx.now());
        if let Some(follower) = self.role.follower() {
            follower.report_disk_progress(&mut self.ctx);
        }
    }

    /// Removes the next effect. Effects must be performed in this order.
    #[inline]
    pub fn pop_effect(&mut self) -> Option<Effect> {
        self.ctx.effects.pop()
    }

    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::iter::from_fn(|| self.pop_effect()).collect()
    }

    pub fn epochs(&self) -> Epochs {
        self.ctx.disk.epochs()
    }

    /// The last txn known to be committed.
    pub fn committed(&self) -> Zxid {
        self.ctx.log_tail.committed()
    }

    /// Role and phase of this server.
    pub fn status(&self) -> ServerState {
        self.ctx.status()
    }

    /// Whether the last tick found that no txn was logged for some seconds, and that no learner is likely to need one.
    pub fn is_at_rest(&self) -> bool {
        self.ctx.rest.is_at_rest()
    }

    /// The committed membership.
    pub fn ensemble(&self) -> &EnsembleConfig {
        self.ctx.membership.current()
    }

    /// The proposed membership that is not committed yet; `None` if there is none.
    pub fn ensemble_proposed(&self) -> Option<&EnsembleConfig> {
        self.ctx.membership.proposed()
    }

    /// Size of the txns in memory, in bytes.
    #[cfg(test)]
    pub(super) fn kept_bytes(&self) -> usize {
        self.ctx.log_tail.bytes()
    }

    /// A copy of the state for metrics, admin commands and tests.
    pub fn inspect(&self) -> ZabStatus {
        let mut status = ZabStatus { standby: self.standby_status(), ..ZabStatus::of(&self.ctx) };
        match &self.role {
            ZabRole::Leading(leader) => leader.inspect(&self.ctx, &mut status),
            role => role.follower().into_iter().for_each(|follower| follower.inspect(&mut status)),
        }
        status
    }
}
