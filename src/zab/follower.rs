//! The role of a learner, with or without a vote: connects to the leader, accepts its epoch, syncs, and logs its
//! proposals.
//!
//! Invariants:
//! * as the protocol requires, first the history is made durable, then the epoch, and only then is NEWLEADER
//!   acknowledged;
//! * a gap or an unexpected packet from the leader closes the link, not the process, and has no other effect;
//! * each proposal is acknowledged once, in order, after its fsync.
//!
//! See also: electing a leader (`election`), counting acknowledgements (`leader`).
//!
//! A server without a vote also introduces itself as a follower. Since a leader counts only voters, it is treated like
//! an observer, but a reconfig can give it a vote without a new link.

mod announcements;
mod broadcast;
mod connecting;
mod fuzzy_snapshot;
mod inform;
mod inspection;
mod new_epoch;
mod observers;
mod requests;
mod sync;
mod sync_source;
mod touches;

use std::collections::VecDeque;

use tracing::{info, warn};

use self::announcements::{AcceptedPackets, Announcements};
use self::connecting::Connecting;
use self::fuzzy_snapshot::FuzzySnapshot;
use self::observers::Observers;
pub(super) use self::sync_source::MasterSearch;
use self::touches::Touches;
use super::context::ZabContext;
use super::disk::{LeaderHistory, LeaderProduct};
use super::effects::{SendOrder, ServerState};
use super::election::Looking;
use super::leader::Leader;
use super::machine::ZabRole;
use super::membership::membership_of;
use crate::codec::packet::{Packet, Proposal, QuorateExtension};
use crate::election::search::NEW_EPOCH_SIGN_MS;
use crate::election::vote::{Notification, PeerState, Vote};
use crate::standby::Standby;
use crate::standby::source_lag::SourcePhase;
use quorate_base::{Ancestors, EnsembleConfig, Epoch, LinkId, MemberRole, Millis, ServerId, Zxid};

#[derive(Debug)]
pub(super) struct Follower {
    leader: ServerId,
    /// The observer master that this server syncs from; `None` for the leader itself.
    observer_master: Option<ServerId>,
    link: Option<LinkId>,
    /// The epoch proposed by the leader; 0 before that.
    epoch: Epoch,
    /// Whether the leader runs Quorate, according to its extension.
    quorate: bool,
    accepted: AcceptedPackets,
    announced: Announcements,
    history: LeaderHistory,
    /// When the last packet from the leader arrived, or the first attempt to connect began.
    last_received: Millis,
    last_keep_alive: Millis,
    /// The memory limit of this server that the leader knows.
    reported_memory_limit: Option<u64>,
    phase: FollowerPhase,
    touches: Touches,
    /// The observers that sync from this server, and pending requests to the leader.
    observers: Observers,
    /// The last txn that needs no acknowledgement any more.
    acked: Zxid,
    /// Committed reconfigs that take effect once delivered, with the leader after each.
    activations: VecDeque<(Zxid, ServerId)>,
}

#[derive(Debug)]
enum FollowerPhase {
    /// Not connected yet.
    Connecting(Connecting),
    /// FOLLOWERINFO is sent, waiting for LEADERINFO.
    AwaitingLeaderInfo,
    /// ACKEPOCH is sent, waiting for DIFF, TRUNC or SNAP.
    AwaitingSync,
    /// Received the tree of an Apache ZooKeeper leader, which is complete only with the txns up to NEWLEADER.
    CompletingSnapshot(FuzzySnapshot),
    /// The replica is installing the tree of this snapshot. Packets are queued meanwhile.
    InstallingSnapshot { zxid: Zxid, queue: VecDeque<Packet> },
    /// Receiving missing txns.
    Syncing(SyncProgress),
    /// NEWLEADER is acknowledged, waiting for UPTODATE.
    AwaitingUpToDate(SyncProgress),
    /// Received UPTODATE. The server serves clients once it is in sync and everything up to `serve_from` is delivered.
    /// A Quorate leader reports that with the first ping that contains a txn's zxid.
    Broadcast { serve_from: Zxid, is_in_sync: bool, serving: bool },
}

/// The state of a synchronization in progress.
#[derive(Debug)]
struct SyncProgress {
    /// Everything up to this txn is committed once the leader's epoch is established.
    committed: Zxid,
    /// The last txn that this server had at the start, or that was committed before NEWLEADER. Later ones are acknowledged
    /// after UPTODATE.
    acked: Zxid,
    /// The membership that is committed with the epoch.
    ensemble: Option<EnsembleConfig>,
}

impl Follower {
    /// Leaves the current role and connects to the leader, or to an observer master.
    pub(super) fn start(ctx: &mut ZabContext, leader: ServerId) -> Follower {
        ctx.drop_links(ctx.links.live());
        ctx.stop_serving();

        // A server without a vote may sync from an observer master instead of the leader.
        let (observer_master, leader) = sync_source::next_source(ctx, leader);
        ctx.set_status(ServerState::Joining(leader));
        match observer_master {
            Some(master) => ctx.dial_source(master),
            None => ctx.effects.dial(leader),
        }

        let now = ctx.now();
        Follower {
            leader,
            observer_master,
            link: None,
            epoch: Epoch(0),
            quorate: false,
            accepted: AcceptedPackets::default(),
            announced: Announcements {
                silence_max: ctx.sync_limit(),
                is_source_waiting: false,
                are_moves_recorded: false,
                room: None,
                leader_product: LeaderProduct::Unknown,
            },
            history: LeaderHistory::default(),
            last_received: now,
            last_keep_alive: now,
            reported_memory_limit: None,
            phase: FollowerPhase::Connecting(Connecting::default()),
            touches: Touches::default(),
            observers: Observers::default(),
            acked: Zxid::ZERO,
            activations: VecDeque::new(),
        }
    }

    /// Connects to the same leader again, which does not have to be found by votes.
    pub(super) fn rejoin(&self, ctx: &mut ZabContext) -> ZabRole {
        ZabRole::Following(Box::new(Follower::start(ctx, self.leader)))
    }

    /// The state that this server reports on the election port.
    pub(super) fn peer_state(&self, ctx: &ZabContext) -> PeerState {
        match ctx.membership.current().role(ctx.id()) {
            Some(MemberRole::Participant) => PeerState::Following,
            Some(MemberRole::Observer) => PeerState::Observing,
            None if ctx.settings.observer => PeerState::Observing,
            None => PeerState::Following,
        }
    }

    /// Introduces this server to the leader or observer master.
    pub(super) fn on_link_up(&mut self, ctx: &mut ZabContext, link: LinkId, server: ServerId) {
        // The link may have been dialed for an earlier role, or to another server.
        let is_expected = matches!(self.phase, FollowerPhase::Connecting(_)) && server == self.source();
        if !is_expected {
            ctx.drop_late_link(link);
            return;
        }

        self.link = Some(link);
        self.last_received = ctx.now();
        self.phase = FollowerPhase::AwaitingLeaderInfo;
        Standby::source_lag(ctx).into_iter().for_each(|lag| lag.start_probe(self.last_received));

        // FOLLOWERINFO, or OBSERVERINFO for an observer master, which accepts nothing else.
        let greeting = Packet::LearnerInfo {
            observer: self.observer_master.is_some(),
            // A leader chooses an epoch above those that its learners report, and a standby must not affect its source.
            accepted: if ctx.is_following() { Epoch(0) } else { ctx.disk.epochs().accepted },
            id: Some(ctx.learner_id()),
            config_version: Some(ctx.membership.current().version),
            mark: Some(Box::new(QuorateExtension {
                lineage: ctx
                    .peers
                    .lineage_shared_with(ctx, self.leader)
                    .filter(|_| self.observer_master.is_none()),
                ancestors: Ancestors::default(),
                standalone_after: None,
                accepts_claims: self.observer_master.is_some() && ctx.search.is_urgent(ctx.now()),
                accepts_ranges: self.observer_master.is_none() && ctx.standby.is_none(),
                witness_of: ctx.search.witness_of.filter(|_| self.observer_master.is_none()),
                has_no_alternative: sync_source::on_source_reached(ctx, server),
                ..ctx.extension()
            })),
        };
        ctx.effects.send(link, greeting, SendOrder::InOrder);
    }

    pub(super) fn on_link_down(&mut self, ctx: &mut ZabContext, link: LinkId) -> Option<ZabRole> {
        if self.link != Some(link) {
            self.forget_observer(ctx, link);
            return None;
        }
        self.link = None;

        // Observer masters and the sources of standbys are tried in turn, with their own pauses.
        if self.is_with_own_leader(ctx) && matches!(self.phase, FollowerPhase::AwaitingLeaderInfo) {
            ctx.search.on_handshake_failed(ctx.now(), self.leader);
        }
        Some(self.leave_lost(ctx, "connection lost"))
    }

    pub(super) fn on_progress(&mut self, now: Millis, link: LinkId) {
        if self.link == Some(link) {
            self.last_received = now;
        } else {
            self.observers.on_progress(now, link);
        }
    }

    /// Leaves the leader and looks for one again.
    fn leave(&mut self, ctx: &mut ZabContext, reason: &str) -> ZabRole {
        ctx.search.exit_reason = Some(reason.to_owned());
        if let Some(master) = self.observer_master {
            return self.leave_master(ctx, master, reason);
        }
        info!(leader = %self.leader, reason, "leaving the leader");
        // The next election does not wait for the vote of this leader.
        ctx.search.on_leader_lost(ctx.now(), self.leader);
        ZabRole::Looking(Looking::start(ctx))
    }

    /// Like [`leave`](Self::leave), if the link is silent or broken.
    fn leave_lost(&mut self, ctx: &mut ZabContext, reason: &str) -> ZabRole {
        if self.is_serving() && self.is_with_own_leader(ctx) {
            ctx.on_leader_gone(self.leader);
        }
        self.leave(ctx, reason)
    }

    /// Whether this server's source is the leader of its own ensemble.
    fn is_with_own_leader(&self, ctx: &ZabContext) -> bool {
        self.observer_master.is_none() && !ctx.is_following()
    }

    /// Leaves the leader after a protocol error, or if the history on disk does not match, and syncs again.
    fn resync(&mut self, ctx: &mut ZabContext, reason: &str) -> ZabRole {
        ctx.search.exit_reason = Some(reason.to_owned());
        if let Some(master) = self.observer_master {
            return self.leave_master(ctx, master, reason);
        }
        warn!(leader = %self.leader, reason, "leaving the leader to synchronize again");
        ZabRole::Looking(Looking::start(ctx))
    }

    /// Leaves a silent leader, dials again, and sends signs of life.
    pub(super) fn on_tick(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let now = ctx.now();

        // The timeout depends on the phase. As in Apache ZooKeeper, `initLimit` applies up to NEWLEADER, and
        // `syncLimit` after it.
        let idle_time = ctx.idle_time(self.last_received);
        let limit = match &self.phase {
            FollowerPhase::AwaitingLeaderInfo
                if self.observer_master.is_some() && self.announced.is_source_waiting =>
            {
                NEW_EPOCH_SIGN_MS
            }
            // An observer master replies at once, or another one is tried.
            FollowerPhase::Connecting(_) | FollowerPhase::AwaitingLeaderInfo
                if self.observer_master.is_some() && ctx.search.is_urgent(now) =>
            {
                sync_source::URGENT_ATTEMPT_MS
            }
            FollowerPhase::AwaitingLeaderInfo if self.observer_master.is_some() => ctx.sync_limit(),
            FollowerPhase::Connecting(_)
            | FollowerPhase::AwaitingLeaderInfo
            | FollowerPhase::AwaitingSync
            | FollowerPhase::CompletingSnapshot(_)
            | FollowerPhase::InstallingSnapshot { .. }
            | FollowerPhase::Syncing(_) => ctx.init_limit(),
            FollowerPhase::AwaitingUpToDate(_) => ctx.sync_limit(),
            FollowerPhase::Broadcast { .. } => self.announced.silence_max,
        };

        // This does not count the longest pause of this process, in which the leader's packets could not be read.
        if idle_time > limit {
            self.on_source_unreachable(ctx);
            return Some(self.leave_lost(ctx, &format!("no message for {idle_time}")));
        }

        // An observer master expects no acknowledgements, so it would fill the memory with txns for a hung disk.
        if self.observer_master.is_some() && self.is_in_broadcast() && ctx.disk_delay() > ctx.sync_limit() {
            return Some(self.leave(ctx, "a write to this server's disk hangs"));
        }

        if let Some(wait) = self.wait_for_winner(ctx)
            && wait.elapsed >= ctx.raised_wait(wait.first_limit)
        {
            return Some(self.give_up(ctx, wait));
        }

        self.on_observers_tick(ctx);

        if let FollowerPhase::Connecting(_) = self.phase {
            self.dial_if_due(ctx);
            return None;
        }

        self.keep_alive(ctx);

        // A standby that has waited too long for the other standbys stops serving before it delivers their txns.
        let is_live = self.is_in_broadcast();
        if is_live
            && (Standby::release_overdue_txns(ctx) || Standby::has_lost_quorum(ctx))
            && self.is_serving()
        {
            return Some(ZabRole::Looking(Looking::start(ctx)));
        }

        Standby::check_source_lag(
            ctx,
            self.link?,
            if is_live { SourcePhase::Broadcast } else { SourcePhase::Synchronization },
            &mut self.observers.revalidations,
        )
    }

    /// When the leader's silence would be too long, or the observers need a tick; `None` while this server joins.
    pub(super) fn quiet_until(&self, ctx: &ZabContext) -> Option<Millis> {
        if !self.is_serving() {
            return None;
        }
        Some(self.observers.quiet_until(ctx)?.min(self.last_received + self.announced.silence_max))
    }

    /// Reacts to the leader's own vote in a later round or for another candidate, which means that it gave up leadership.
    pub(super) fn on_vote(
        &mut self,
        ctx: &mut ZabContext,
        from: ServerId,
        notification: &Notification,
    ) -> Option<ZabRole> {
        if from != self.leader && ctx.has_dissented(from) {
            return self.on_dissent(ctx);
        }

        // The winner may also have adopted a better vote that came after this server had decided.
        let (vote, round) = (notification.vote, ctx.search.vote().round);
        let has_moved_on = vote.round > round || vote.round == round && vote.leader != from;
        let has_stepped_down = from == self.leader
            && notification.state == PeerState::Looking
            && has_moved_on
            && !ctx.peers.is_from_stranger(ctx, notification);

        // During the broadcast the link shows whether the leader is alive. Before it, this server could wait for all of
        // `initLimit`.
        if !has_stepped_down || self.is_in_broadcast() {
            return None;
        }

        // That is no fault: a member that starts late may begin another round before the winner has counted this one.
        let reason = "the leader has begun another election";
        if let Some(master) = self.observer_master {
            return Some(self.leave_master(ctx, master, reason));
        }
        info!(leader = %self.leader, reason, "leaving the leader");
        Some(ZabRole::Looking(Looking::start(ctx)))
    }

    /// Ends a step: acknowledges the txns that are durable, and delivers those that are committed. Packets that
    /// arrive together are one step.
    pub(super) fn finish_step(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        self.acknowledge(ctx);
        self.after_commit(ctx)
    }

    /// Whether a snapshot on this link would begin the synchronization.
    pub(super) fn accepts_snapshot(&self, link: LinkId) -> bool {
        self.is_link(link) && matches!(self.phase, FollowerPhase::AwaitingSync)
    }

    /// Whether the replica must keep the tree received last, which `ZabEvent::InstallSnapshot` will refer to.
    pub(super) fn is_completing(&self) -> bool {
        matches!(self.phase, FollowerPhase::CompletingSnapshot(_))
    }

    /// Whether this is the link to the leader.
    pub(super) fn is_link(&self, link: LinkId) -> bool {
        self.link == Some(link)
    }

    pub(super) fn on_packet(&mut self, ctx: &mut ZabContext, packet: Packet) -> Option<ZabRole> {
        self.last_received = ctx.now();
        Standby::source_lag(ctx).into_iter().for_each(|lag| lag.on_packet(&packet));

        // Until the epoch is established, only the leader knows whether it still has a quorum.
        let is_established = self.observer_master.is_some() || self.is_in_broadcast();
        if is_established && self.epoch > ctx.search.served_epoch {
            ctx.search.on_new_epoch_seen(self.last_received);
        }

        // These may come in any phase.
        if let Packet::NewEpoch { has_quorum } = packet {
            self.on_new_epoch(ctx, has_quorum.then_some(ctx.now()));
            return None;
        } else if let Packet::MoveUnrecorded = packet {
            self.on_move_unrecorded(ctx);
            return None;
        }

        match &mut self.phase {
            FollowerPhase::Connecting(_) => None,
            FollowerPhase::AwaitingLeaderInfo => self.on_leader_info(ctx, packet),
            FollowerPhase::AwaitingSync => self.on_sync_start(ctx, packet),
            FollowerPhase::CompletingSnapshot(_) => self.on_fuzzy_packet(ctx, packet),
            FollowerPhase::InstallingSnapshot { queue, .. } => {
                // The packets after the snapshot continue its history, so they wait until that has replaced the old
                // one.
                queue.push_back(packet);
                None
            }
            FollowerPhase::Syncing(_) => self.on_sync_packet(ctx, packet),
            FollowerPhase::AwaitingUpToDate(_) => self.on_sync_packet(ctx, packet),
            FollowerPhase::Broadcast { .. } => self.on_live_packet(ctx, packet),
        }
    }

    fn send(&self, ctx: &mut ZabContext, packet: Packet, order: SendOrder) {
        if let Some(link) = self.link {
            ctx.effects.send(link, packet, order);
        }
    }

    pub(super) fn is_in_broadcast(&self) -> bool {
        matches!(self.phase, FollowerPhase::Broadcast { .. })
    }

    fn is_serving(&self) -> bool {
        matches!(self.phase, FollowerPhase::Broadcast { serving: true, .. })
    }
}

/// Appends a proposal to the log, and records a membership that it proposes.
fn log(ctx: &mut ZabContext, proposal: Proposal) {
    let reconfig = membership_of(&proposal);
    ctx.log_tail.append(&mut ctx.effects, proposal);
    if let Some(ensemble) = reconfig {
        ctx.set_proposed_membership(ensemble);
    }
}

/// Follows a designated leader, or becomes leader, without an election. This is safe since the quorum of the new epoch
/// guarantees the history, not the votes.
pub(super) fn follow_or_lead(ctx: &mut ZabContext, vote: Vote) -> ZabRole {
    ctx.on_designated(vote);
    if vote.leader == ctx.id() {
        ZabRole::Leading(Box::new(Leader::start(ctx)))
    } else {
        ZabRole::Following(Box::new(Follower::start(ctx, vote.leader)))
    }
}

/// Like [`follow_or_lead`], after a transfer. That successor runs Quorate, which listens in every role, so it is gone if it
/// refuses a connection.
pub(super) fn follow_successor(ctx: &mut ZabContext, vote: Vote) -> ZabRole {
    let mut role = follow_or_lead(ctx, vote);
    role.follower_mut().into_iter().for_each(Follower::expect_listener);
    role
}
