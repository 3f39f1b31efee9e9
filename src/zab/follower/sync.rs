//! Joining a leader: accepting its epoch, and synchronizing with its history.
//!
//! In: LEADERINFO, then DIFF, TRUNC or SNAP and the packets up to UPTODATE. Out: ACKEPOCH and the ACK of NEWLEADER.
//!
//! Invariants:
//! * an accepted epoch is durable before ACKEPOCH is sent;
//! * first the history is made durable, then the epoch, and only then is NEWLEADER acknowledged;
//! * ACKEPOCH contains a zxid below the log's end only if this server is not counted.

use std::collections::VecDeque;

use tracing::{info, warn};

use super::fuzzy_snapshot::FuzzySnapshot;
use super::{AcceptedPackets, Follower, FollowerPhase, SyncProgress, log};
use crate::codec::packet::{Packet, QuorateExtension};
use crate::context::ZabContext;
use crate::disk::{LeaderEpoch, LeaderHistory, LeaderProduct};
use crate::effects::{SendOrder, ZabEvent};
use crate::election::Looking;
use crate::machine::ZabRole;
use crate::settings::Standing;
use crate::standby::Standby;
use crate::waiting::Divergence;
use quorate_base::{Continuity, EnsembleConfig, Millis, Origin, SnapshotBody, Zxid};

/// Ticks after which a refused server tries again, since the ensemble may have reached its epoch.
const REFUSED_PAUSE_TICKS: u64 = 2;

impl SyncProgress {
    /// The start, after this log was reduced to its common part with the leader's.
    fn new(ctx: &ZabContext, committed: Zxid) -> SyncProgress {
        SyncProgress { committed, acked: ctx.log_tail.last(), ensemble: None }
    }
}

impl Follower {
    /// Processes LEADERINFO: accepts the leader's epoch and replies with ACKEPOCH, unless this server has accepted a
    /// later epoch.
    pub(super) fn on_leader_info(&mut self, ctx: &mut ZabContext, packet: Packet) -> Option<ZabRole> {
        if ctx.settings.standing == Standing::Guest && matches!(packet, Packet::Ping(_)) {
            // The member synchronizes other guests first. It closes a link that is silent for `initLimit`, and this
            // guest would have to queue again.
            self.send(ctx, Packet::Pong { zxid: Zxid::NONE, touched: Vec::new() }, SendOrder::Unordered);
            return None;
        }

        let Packet::LeaderInfo { epoch, mark } = packet else {
            return Some(self.resync(ctx, "expected LEADERINFO as the first packet"));
        };
        if ctx.is_other_ensemble(mark.as_deref()) {
            return Some(self.resync(ctx, "the leader belongs to another ensemble"));
        }

        // A guest has no server id for its session ids, so it can serve only with a range from the member.
        if ctx.settings.standing == Standing::Guest {
            let Some(sessions) = mark.as_ref().and_then(|mark| mark.sessions) else {
                return Some(self.resync(ctx, "it does not serve guests"));
            };
            ctx.effects.emit(ZabEvent::SessionIdRange(sessions));
        }

        ctx.search.on_handshake_succeeded();
        self.epoch = epoch;
        self.adopt_extension(ctx, mark);

        // The server at this address may not be the one that was elected. A standby has its own checks of its source.
        let is_stranger = self
            .history
            .lineage
            .is_some_and(|lineage| ctx.peers.is_strange(ctx, (lineage, &self.history.ancestors)));
        if is_stranger && ctx.disk.is_complete() && !ctx.is_following() {
            return Some(
                self.retry_later(ctx, "no quorum of voters is known to follow the leader's lineage"),
            );
        }

        // A leader of this history cannot be in an epoch below one that a quorum has already accepted.
        if epoch < ctx.disk.epochs().current && ctx.is_following() {
            return Some(Standby::retry_source(ctx));
        }
        if epoch < ctx.disk.epochs().current && self.observer_master.is_none() {
            return Some(self.refuse_to_join(ctx));
        }

        // Accepting an epoch was a promise to follow no leader of an earlier one. No leader relies on that of a
        // standby.
        if epoch < ctx.disk.epochs().accepted && !ctx.is_following() {
            // The leader either steps down for a new epoch, or refuses this server.
            let reason = "the leader's epoch is older than this server's accepted epoch";
            return Some(self.retry_later(ctx, reason));
        }

        // The reply waits for this write: from then on this server accepts no earlier leader, also after a restart.
        let reply = ctx.epoch_reply(self.leader, epoch);
        if epoch > ctx.disk.epochs().accepted {
            ctx.accept_epoch(epoch);
        }
        self.send(ctx, reply, SendOrder::AfterSync);
        self.reported_memory_limit = None; // the leader knows nothing about a new link
        self.report_memory_limit(ctx);
        self.phase = FollowerPhase::AwaitingSync;
        None
    }

    /// Records what the extension of LEADERINFO says about the leader.
    fn adopt_extension(&mut self, ctx: &ZabContext, mark: Option<Box<QuorateExtension>>) {
        self.quorate = mark.is_some();
        if let Some(mark) = mark.as_ref().filter(|_| ctx.standby.is_none()) {
            self.accepted = AcceptedPackets {
                renewals: mark.accepts_renewals,
                claims: mark.accepts_claims,
                ranges: mark.accepts_ranges,
                resume_info: mark.has_resume_info,
            };
        }
        self.announced.are_moves_recorded = self.accepted.resume_info;

        // A Quorate leader pings more often, so its silence is noticed earlier.
        if self.quorate {
            self.announced.silence_max = ctx.settings.leader_silence_max;
        }

        // An observer master passes on whether its leader accepts renewals, which only Quorate does.
        let is_from_leader = self.observer_master.is_none() && ctx.standby.is_none();
        if mark.as_ref().is_some_and(|mark| is_from_leader || mark.accepts_renewals) {
            self.announced.leader_product = LeaderProduct::Quorate;
        }

        // A leader whose disk 0.2 wrote has no ancestors on record.
        let QuorateExtension { lineage, ancestors, dropped, standalone_after, .. } =
            *mark.unwrap_or_default();
        let named = Some(ancestors).filter(|it| lineage.is_some() && !it.is_empty());
        let ancestors = named.unwrap_or_else(|| ctx.ancestors_of(lineage));
        self.history = LeaderHistory { lineage, ancestors, dropped, standalone_after };
    }

    /// Leaves a leader that this server cannot follow now, and looks for one again after a pause.
    fn retry_later(&mut self, ctx: &mut ZabContext, reason: &str) -> ZabRole {
        if self.observer_master.is_some() {
            return self.resync(ctx, reason);
        }
        info!(leader = %self.leader, epoch = %self.epoch, promised = %ctx.disk.epochs().accepted, "{reason}");
        let pause = Millis(ctx.settings.tick.0 / 2);
        ZabRole::Looking(Looking::start_after(ctx, pause))
    }

    /// Joins again and requests a snapshot, since this log is not usable.
    fn rejoin_for_snapshot(&self, ctx: &mut ZabContext) -> ZabRole {
        if ctx.is_following() {
            return Standby::stop_following(ctx, Divergence::LacksTxns);
        }
        ctx.on_foreign(self.leader, self.epoch);
        self.rejoin(ctx)
    }

    /// Does not join, since the leader's history lacks txns that are committed on this disk.
    fn refuse_to_join(&self, ctx: &mut ZabContext) -> ZabRole {
        ctx.on_foreign(self.leader, self.epoch);
        let pause = ctx.ticks(REFUSED_PAUSE_TICKS);
        ZabRole::Looking(Looking::start_after(ctx, pause))
    }

    /// Processes DIFF, TRUNC or SNAP: reduces this server's history to its common part with the leader's, or replaces
    /// it.
    pub(super) fn on_sync_start(&mut self, ctx: &mut ZabContext, packet: Packet) -> Option<ZabRole> {
        if let Some(next) = Standby::check_source(ctx, &self.history, &packet) {
            return Some(next);
        }

        // The synchronization may remove the records of moves.
        ctx.search.witness_of.take_if(|_| !matches!(packet, Packet::Ping(_)));

        match packet {
            // A disk that is not complete may lack txns or have damaged files, so nothing is appended to it.
            Packet::Diff(..) | Packet::Trunc(..) if !ctx.disk.is_complete() => {
                Some(self.resync(ctx, "expected SNAP"))
            }
            // Applied txns were committed, and this disk may have their only copy.
            Packet::Trunc(zxid, _) if ctx.has_applied_after(zxid) && self.observer_master.is_none() => {
                ctx.on_applied_txns_missing(self.leader_epoch(), zxid);
                Some(self.rejoin(ctx))
            }
            // The same zxid may name different txns in the two logs, so no common prefix can be trusted.
            Packet::Diff(_, anchor) | Packet::Trunc(_, anchor)
                if !ctx.log_tail.agrees(anchor) || !self.may_keep_log(ctx) =>
            {
                // ZooKeeper 3.4 and 3.5 log a proposal without its digest, which changes the checksum.
                let reason = if self.may_keep_log(ctx) {
                    "a txn in this log differs from the leader's copy, which is harmless if ZooKeeper 3.4 or 3.5 logged \
                     one of them, and otherwise shows another lineage"
                } else {
                    "this log belongs to another lineage"
                };
                warn!(leader = %self.leader, ?anchor, "{reason}: requesting a snapshot");
                Some(self.rejoin_for_snapshot(ctx))
            }
            Packet::Diff(zxid, _) => {
                // These txns are in the leader's history, which is committed with its epoch.
                let committed = ctx.log_tail.last().min(zxid);
                self.continue_log(ctx, committed);
                None
            }
            Packet::Trunc(zxid, _) if ctx.log_tail.can_truncate(zxid) => {
                // The removed txns were never committed, and neither was a membership that one of them proposed.
                ctx.log_tail.truncate(&mut ctx.effects, zxid);
                ctx.withdraw_above(zxid);
                self.continue_log(ctx, zxid);
                None
            }
            // Committed txns cannot diverge, so this observer master is just behind the previous one.
            Packet::Trunc(..) | Packet::Snap { .. } if self.is_master_behind(ctx, &packet) => {
                Some(self.leave(ctx, "it lacks committed txns"))
            }
            Packet::Trunc(zxid, _) => {
                warn!(%zxid, delivered = %ctx.log_tail.delivered(), "the log cannot be truncated there: requesting a snapshot");
                Some(self.rejoin_for_snapshot(ctx))
            }
            // Delivered txns are committed. A leader without them has another lineage.
            Packet::Snap { zxid, .. } if zxid < ctx.log_tail.delivered() && ctx.disk.is_complete() => {
                ctx.on_applied_txns_missing(self.leader_epoch(), zxid);
                Some(self.refuse_to_join(ctx))
            }
            Packet::Snap { zxid, .. } => {
                info!(%zxid, "received a snapshot");

                // An Apache ZooKeeper leader applies txns while it sends its tree, which is complete only with the txns
                // after it.
                if self.quorate {
                    self.install(ctx, zxid, VecDeque::new());
                } else {
                    self.phase = FollowerPhase::CompletingSnapshot(FuzzySnapshot::new(zxid));
                }
                None
            }
            Packet::Ping(_) => None,
            _ => Some(self.resync(ctx, "expected DIFF, TRUNC or SNAP")),
        }
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch { leader: self.leader, epoch: self.epoch }
    }

    /// Whether the leader's history may be continued in this log. Txns that a standby has logged after its promotion
    /// were never delivered, and are truncated like uncommitted ones.
    fn may_keep_log(&self, ctx: &ZabContext) -> bool {
        match ctx.continuity(self.history.lineage) {
            _ if ctx.is_overwritten_by(&self.history) => false,
            Continuity::Continues | Continuity::Unknown => true,
            Continuity::Branched => {
                self.history.lineage.is_some_and(|lineage| matches!(lineage.origin, Origin::Promotion(_)))
            }
            Continuity::Foreign => false,
        }
    }

    /// Receives the txns that this log lacks. It is a prefix of the leader's, so it takes that history's id first.
    fn continue_log(&mut self, ctx: &mut ZabContext, committed: Zxid) {
        if self.history.lineage.is_some() {
            ctx.continue_history(self.history.clone());
        }
        ctx.set_dropped(self.history.dropped.clone());
        self.phase = FollowerPhase::Syncing(SyncProgress::new(ctx, committed));
    }

    /// Installs the tree of a snapshot, and then processes these packets.
    pub(super) fn install(&mut self, ctx: &mut ZabContext, zxid: Zxid, queue: VecDeque<Packet>) {
        ctx.effects.emit(ZabEvent::InstallSnapshot(zxid));
        self.phase = FollowerPhase::InstallingSnapshot { zxid, queue };
    }

    /// Continues once the tree of a snapshot is installed.
    pub(crate) fn on_installed(
        &mut self,
        ctx: &mut ZabContext,
        body: SnapshotBody,
        digest: u64,
    ) -> Option<ZabRole> {
        let FollowerPhase::InstallingSnapshot { zxid, queue } = &mut self.phase else { return None };
        let (zxid, queue) = (*zxid, std::mem::take(queue));

        ctx.replace_history(self.leader_epoch(), self.history.clone(), zxid, (body, digest));

        // The queued packets continue the new history. The first one that ends this role discards the rest.
        self.phase = FollowerPhase::Syncing(SyncProgress::new(ctx, zxid));
        queue.into_iter().find_map(|packet| self.on_packet(ctx, packet))
    }

    /// Processes the packets after DIFF, TRUNC or the installed snapshot, up to UPTODATE.
    pub(super) fn on_sync_packet(&mut self, ctx: &mut ZabContext, packet: Packet) -> Option<ZabRole> {
        let is_acknowledged = matches!(self.phase, FollowerPhase::AwaitingUpToDate(_));
        let (FollowerPhase::Syncing(sync) | FollowerPhase::AwaitingUpToDate(sync)) = &mut self.phase else {
            return None;
        };
        match packet {
            Packet::Proposal(proposal) => {
                if !ctx.log_tail.may_follow(proposal.zxid) {
                    return Some(self.resync(ctx, "gap between two proposals"));
                }
                log(ctx, proposal);
                None
            }
            Packet::Commit(zxid) | Packet::CommitAndActivate { zxid, .. } => {
                if ctx.log_tail.after(sync.committed).next().is_none_or(|next| next.zxid != zxid) {
                    return Some(self.resync(ctx, "commit out of order"));
                }

                // The commit is only recorded here. It takes effect with UPTODATE, once the epoch is known to be
                // established.
                sync.committed = zxid;
                // The ACK of NEWLEADER covers the txns that are committed before it.
                if !is_acknowledged {
                    sync.acked = sync.acked.max(zxid);
                }

                // A reconfig before NEWLEADER needs no activation: that packet has the membership.
                if let (true, Packet::CommitAndActivate { leader, .. }) = (is_acknowledged, packet) {
                    self.activations.push_back((zxid, leader));
                }
                None
            }
            Packet::Inform(_) | Packet::InformAndActivate { .. } => self.on_inform(ctx, packet),
            Packet::NewLeader { zxid, config } if !is_acknowledged => self.on_new_leader(ctx, zxid, config),
            Packet::UpToDate if is_acknowledged => self.on_up_to_date(ctx),
            Packet::Ping(_) => None,
            _ => Some(self.resync(ctx, "unexpected packet during synchronization")),
        }
    }

    /// Processes NEWLEADER, the end of the initial history: adopts the epoch, and acknowledges it once both are
    /// durable.
    fn on_new_leader(&mut self, ctx: &mut ZabContext, zxid: Zxid, config: Option<String>) -> Option<ZabRole> {
        if zxid != Zxid::new(self.epoch, 0) {
            return Some(self.resync(ctx, "NEWLEADER and LEADERINFO have different epochs"));
        }

        // The phase is only a placeholder, so that the progress can move into the next one.
        let FollowerPhase::Syncing(mut sync) =
            std::mem::replace(&mut self.phase, FollowerPhase::AwaitingSync)
        else {
            return None;
        };

        match config.as_deref().map(EnsembleConfig::parse) {
            // A standby keeps its own membership, and only records that of its source.
            Some(Ok(source)) if ctx.is_following() => {
                if let Some(next) = self.on_source_members(ctx, source) {
                    return Some(next);
                }
            }
            Some(Ok(ensemble)) => {
                // A membership proposed earlier that is not in the leader's history is void.
                let was_withdrawn = ctx.membership.withdraw();
                let is_new = ctx.membership.propose(ensemble.clone());
                let is_loaded = ctx.load_proposed_from_log();
                if was_withdrawn || is_new || is_loaded {
                    ctx.write_ensemble();
                }
                sync.ensemble = Some(ensemble);
            }
            Some(Err(error)) => warn!(%error, "ignoring the invalid membership in NEWLEADER"),
            None => {}
        }

        // Writes become durable in the order of the requests: history, then epoch. The acknowledgement waits for both.
        ctx.record_leader(self.epoch, self.announced.leader_product);
        ctx.adopt_epoch(self.epoch);
        ctx.on_in_epoch();
        self.send(ctx, Packet::Ack(zxid), SendOrder::AfterSync);
        self.phase = FollowerPhase::AwaitingUpToDate(sync);
        None
    }

    /// Processes UPTODATE: the epoch is established, and with it the whole initial history is committed.
    fn on_up_to_date(&mut self, ctx: &mut ZabContext) -> Option<ZabRole> {
        let FollowerPhase::AwaitingUpToDate(sync) =
            std::mem::replace(&mut self.phase, FollowerPhase::AwaitingSync)
        else {
            return None;
        };

        // An Apache ZooKeeper leader sends the newest proposed membership. One from this epoch applies only once it is
        // committed, like any txn.
        let is_committed = |ensemble: &EnsembleConfig| {
            let version = ensemble.version;
            version.epoch() != self.epoch || version.counter() == 0 || version <= sync.committed
        };
        if let Some(ensemble) = sync.ensemble.filter(is_committed) {
            ctx.activate(ensemble);
        }
        ctx.on_established(self.leader, self.epoch);

        // Apache ZooKeeper's learners acknowledge the epoch again here, and leaders ignore that. Proposals of the
        // synchronization are acknowledged only from now on: an earlier ACK could overtake that of NEWLEADER, which the
        // leader expects first.
        self.send(ctx, Packet::Ack(Zxid::new(self.epoch, 0)), SendOrder::AfterSync);
        self.acked = sync.acked;

        // An Apache ZooKeeper learner serves from UPTODATE on. A Quorate leader may still send missing txns, and marks
        // their end with a ping.
        ctx.log_tail.commit(sync.committed);
        self.phase = FollowerPhase::Broadcast {
            serve_from: sync.committed,
            is_in_sync: !self.quorate,
            serving: false,
        };

        ctx.search.reset_masters();
        info!(leader = %self.leader, from = %self.source(), epoch = %self.epoch, committed = %sync.committed, "synchronized with the leader");
        self.after_commit(ctx)
    }
}
