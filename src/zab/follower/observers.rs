//! Serves observers and guests while following a leader: this server is their observer master.
//!
//! Invariants:
//! * an observer only gets committed txns, in order and without a gap;
//! * requests of observers and of this server's own clients go to the leader in one order, so that each reply can be
//!   matched with its sender;
//! * the txns queued for one observer have a size limit;
//! * without observers there is no cost.
//!
//! See also: committed txns for observers in sync (`inform`), syncing from an observer master (`sync_source`), the send
//! queues of links (`net`).

mod dismissal;
mod handshake;

use std::collections::{BTreeMap, VecDeque};

use tracing::{info, warn};

use super::Follower;
use super::inform::{FeedTrigger, GuestBatch};
use super::new_epoch::pass_on_new_epoch;
use crate::codec::packet::{FORWARDED_OPS, Packet, SYNC_OP, WriteRoom};
use crate::context::ZabContext;
use crate::effects::{SendOrder, ZabEvent};
use crate::inspect::LearnerProgress;
use crate::lease::{LocalRequester, Renewer, Requester};
use crate::replication::rest::TxnDemand;
use crate::replication::sync_plan::StateSummary;
use crate::standby::Standby;
use crate::standby::source_lag::SourceLag;
use quorate_base::{LinkId, MemberRole, Millis, ServerId, SessionId, Zxid};

/// The most observers with which a follower sleeps between pings. A tick then follows each reply to a ping, so with more
/// observers the regular ticks cost less.
const QUIET_LINKS_MAX: usize = 10;

/// The observers of a follower, and pending requests to the leader.
#[derive(Debug, Default)]
pub(super) struct Observers {
    pub(super) links: BTreeMap<LinkId, Observer>,
    /// Senders of pending syncs, oldest first.
    pub(super) syncs: VecDeque<Requester>,
    /// Senders of pending session revalidations, oldest first.
    pub(super) revalidations: VecDeque<Requester>,
    /// Senders of pending renewals, oldest first.
    pub(super) renewals: VecDeque<Renewer>,
    /// Whether their requests are dropped, since they are about to be dismissed.
    is_draining: bool,
    pinged: Millis,
    /// The last committed txn that was sent to the observers in sync, or kept for them.
    pub(super) fed: Zxid,
    pub(super) guest_batch: GuestBatch,
}

#[derive(Debug)]
pub(super) struct Observer {
    /// Its server id; `ServerId::NOBODY` until it has introduced itself.
    id: ServerId,
    quorate: bool,
    pub(super) is_guest: bool,
    /// Whether it is a guest whose clients wait, and so has not queued behind other guests.
    has_skipped_queue: bool,
    stage: ObserverStage,
    last_received: Millis,
    /// The last txn that was sent to it, or that it already had.
    pub(super) sent: Zxid,
    /// Size of the txns committed during its synchronization, in bytes.
    pub(super) missed_bytes: usize,
    /// Sessions of its pending requests, oldest first.
    pub(super) requested: VecDeque<SessionId>,
    /// The last room that was passed on to it.
    room: Option<WriteRoom>,
}

#[derive(Debug)]
enum ObserverStage {
    /// Connected. Its first packet is kept until this server is in sync itself.
    Connected(Option<Box<Packet>>),
    /// A guest that waits until fewer are being synchronized, with its first packet.
    Queued(Box<Packet>),
    /// LEADERINFO is sent.
    EpochProposed,
    /// It has txns that this server does not know to be committed, and waits until this server has caught up.
    AwaitingCommits(StateSummary),
    /// The replica is sending it the tree.
    SendingSnapshot,
    /// NEWLEADER is sent.
    Syncing,
    /// UPTODATE is sent.
    InSync,
}

impl Observers {
    pub(super) fn on_progress(&mut self, now: Millis, link: LinkId) {
        // An unidentified connection must not stay open by sending single bytes.
        if let Some(observer) = self.links.get_mut(&link).filter(|observer| observer.is_known()) {
            observer.last_received = now;
        }
    }

    /// When the next ping or timeout is due; `None` unless every observer is in sync.
    pub(super) fn quiet_until(&self, ctx: &ZabContext) -> Option<Millis> {
        if self.links.len() > QUIET_LINKS_MAX || self.guest_batch.is_on() {
            return None;
        }
        let next_ping = self.pinged + ctx.settings.ping_interval();
        self.links.values().try_fold(Millis(u64::MAX), |until, observer| {
            let is_in_sync = matches!(observer.stage, ObserverStage::InSync);
            is_in_sync.then(|| until.min(next_ping).min(observer.last_received + ctx.sync_limit()))
        })
    }

    /// Whether the guest on this link may be synchronized: none waits longer, and there is capacity for one.
    fn can_start_guest_sync(&self, ctx: &ZabContext, link: LinkId) -> bool {
        let mut earlier = self.links.range(..link).map(|(_, observer)| observer);
        if earlier.any(|observer| matches!(observer.stage, ObserverStage::Queued(_))) {
            return false;
        }
        let is_joining = |observer: &&Observer| {
            let is_over = matches!(
                observer.stage,
                ObserverStage::Connected(_) | ObserverStage::Queued(_) | ObserverStage::InSync
            );
            observer.is_guest && !is_over
        };
        ctx.guests.may_sync(ctx.now(), self.links.values().filter(is_joining).count())
    }

    fn add(&mut self, now: Millis, link: LinkId) {
        let observer = Observer {
            id: ServerId::NOBODY,
            quorate: false,
            is_guest: false,
            has_skipped_queue: false,
            stage: ObserverStage::Connected(None),
            last_received: now,
            sent: Zxid::ZERO,
            missed_bytes: 0,
            requested: VecDeque::new(),
            room: None,
        };
        self.links.insert(link, observer);
    }

    pub(super) fn progress(&self) -> Vec<LearnerProgress> {
        let known = self.links.iter().filter(|(_, observer)| observer.is_known());
        let progress_of = |(link, observer): (&LinkId, &Observer)| LearnerProgress {
            id: observer.id,
            link: *link,
            votes: false,
            quorate: observer.quorate,
            synced: observer.is_live(),
            acked: Zxid::ZERO,
            lag: 0,
        };
        known.map(progress_of).collect()
    }
}

impl Observer {
    fn is_known(&self) -> bool {
        !matches!(self.stage, ObserverStage::Connected(_))
    }

    pub(super) fn is_live(&self) -> bool {
        matches!(self.stage, ObserverStage::InSync)
    }

    /// Whether it is synchronizing. Txns committed meanwhile are kept for it.
    pub(super) fn is_joining(&self) -> bool {
        matches!(self.stage, ObserverStage::SendingSnapshot | ObserverStage::Syncing)
    }
}

impl Follower {
    pub(crate) fn txn_demand(&self, ctx: &ZabContext) -> TxnDemand {
        if self.observers.links.values().any(Observer::is_live) {
            return TxnDemand::Observers;
        }
        if ctx.status().is_serving() { TxnDemand::Nobody } else { TxnDemand::Voters }
    }

    /// Adds a new connection of an observer.
    pub(crate) fn on_observer_up(&mut self, ctx: &mut ZabContext, link: LinkId) {
        let is_master = ctx.has_observer_masters() && ctx.member_role() == MemberRole::Participant;
        if !is_master || ctx.guests.is_closed() {
            ctx.drop_link(link);
            return;
        }
        self.observers.add(ctx.now(), link);
    }

    /// Handles a packet on an accepted link: from an observer, or from a learner that considers this server its leader.
    pub(crate) fn on_learner_packet(&mut self, ctx: &mut ZabContext, link: LinkId, packet: Packet) {
        let is_serving = self.is_serving();

        // Guests connect to the quorum port of any member.
        if packet.is_from_guest()
            && !ctx.guests.is_closed()
            && ctx.member_role() == MemberRole::Participant
            && ctx.links.assign_to_observer(link)
        {
            self.observers.add(ctx.now(), link);
        }

        // Any other link is from a learner that takes this server for its leader. It waits in case that comes true.
        let Some(observer) = self.observers.links.get_mut(&link) else {
            return ctx.store_first_packet(link, packet);
        };

        // An observer that waits for this server to catch up has a time limit, even if it is alive.
        if !matches!(observer.stage, ObserverStage::AwaitingCommits(_)) {
            observer.last_received = ctx.now();
        }

        let (id, is_live) = (observer.id, observer.is_live());

        // A guest is not a member, so it cannot vouch for the administrator's identity.
        let packet = match packet {
            Packet::Request(request) if observer.is_guest => Packet::Request(request.without_admin_ids()),
            packet => packet,
        };

        match (packet, &mut observer.stage) {
            // An observer is served only once this server is in sync. Until then its first packet is kept for the tick.
            (packet @ Packet::LearnerInfo { .. }, ObserverStage::Connected(None)) if is_serving => {
                self.send_leader_info(ctx, link, packet);
            }
            (packet @ Packet::LearnerInfo { .. }, ObserverStage::Connected(greeting @ None)) => {
                pass_on_new_epoch(ctx, link, &packet);
                *greeting = Some(Box::new(packet));
            }
            (_, ObserverStage::Connected(_)) => self.drop_observer(ctx, link, "it did not introduce itself"),
            // An observer master needs no quorum, so each step of the handshake follows the previous one at once.
            (Packet::AckEpoch { current, last }, ObserverStage::EpochProposed) => {
                let summary = StateSummary { last, current, quorate: observer.quorate };
                self.synchronize(ctx, link, summary);
            }
            (Packet::Ack(zxid), ObserverStage::Syncing) if zxid == Zxid::new(self.epoch, 0) => {
                self.send_up_to_date(ctx, link);
            }
            // An observer acknowledges the epoch twice. The second one needs no reaction.
            (Packet::Ack(_), ObserverStage::InSync) => {}
            (Packet::Pong { touched, .. }, _) => {
                touched.into_iter().for_each(|(session, timeout)| self.touch(ctx, session, timeout));
            }
            (Packet::Renew, _) if is_live && self.accepted.renewals => {
                self.send_renewal(ctx, Renewer::Learner(link))
            }
            (Packet::Request(_), _) if is_live && self.observers.is_draining => {}
            (Packet::Request(request), _) if is_live && request.op == SYNC_OP => {
                // The sync may renew the observer's lease, which covers the traffic that it has reported.
                self.flush_touches(ctx);
                self.observers.syncs.push_back(Requester::Observer(link));
                self.send(ctx, Packet::Request(request), SendOrder::Unordered);
            }
            (Packet::Request(request), _) if is_live && FORWARDED_OPS.contains(&request.op) => {
                // The guest's client waits for this txn, so `feed_observers` must not hold it back for a batch.
                if observer.is_guest {
                    observer.requested.push_back(request.session);
                }
                self.send(ctx, Packet::Request(request), SendOrder::Unordered);
            }
            (packet @ Packet::Revalidate { session, timeout_ms }, _) if is_live => {
                self.relay_session_request(ctx, link, packet);
                ctx.effects.emit(ZabEvent::RevalidateSession(link, id, session, timeout_ms));
            }
            (packet @ Packet::Claim(session, claim), _) if is_live && self.accepted.claims => {
                self.relay_session_request(ctx, link, packet);
                ctx.effects.emit(ZabEvent::ClaimSession(link, id, session, claim));
            }
            _ => self.drop_observer(ctx, link, "unexpected packet"),
        }
    }

    fn relay_session_request(&mut self, ctx: &mut ZabContext, link: LinkId, packet: Packet) {
        // The leader's reply has no id. The queue records whose turn it is.
        self.observers.revalidations.push_back(Requester::Observer(link));
        self.send(ctx, packet, SendOrder::Unordered);
    }

    /// Passes a reply of the leader to the sender of the oldest pending request.
    pub(super) fn on_leader_reply(&mut self, ctx: &mut ZabContext, packet: Packet) {
        self.feed_observers(ctx, FeedTrigger::Commit); // the reply may deliver what they lack

        // Replies have no id. The leader sends them in the order of the requests.
        let requester = match packet {
            Packet::Sync => self.observers.syncs.pop_front(),
            _ => self.observers.revalidations.pop_front(),
        };

        match (requester, packet) {
            (Some(Requester::Observer(link)), packet) => {
                if let Some(observer) = self.observers.links.get_mut(&link) {
                    // The reply to a sync comes after every txn committed before it.
                    observer.catch_up(ctx, link, self.leader);
                    ctx.effects.send(link, packet, SendOrder::InOrder);
                }
            }
            (
                Some(Requester::Local(LocalRequester::Client)),
                Packet::Revalidated { session, valid, info },
            ) => {
                ctx.deliver(); // the txn that opened the session may have arrived in this step
                ctx.effects.emit(ZabEvent::SessionRevalidated(session, valid, info));
            }
            (Some(Requester::Local(LocalRequester::Client)), Packet::Claimed(session, ticket, info)) => {
                ctx.deliver();
                ctx.effects.emit(ZabEvent::SessionClaimed(session, ticket, info));
            }
            (Some(Requester::Local(requester)), _) => {
                ctx.complete_sync(ctx.log_tail.committed(), requester.to_event())
            }
            (Some(Requester::LagProbe), _) => {
                Standby::source_lag(ctx).into_iter().for_each(SourceLag::on_probe_reply)
            }
            (Some(Requester::Dismissal), _) => self.dismiss_observers(ctx),
            (None, _) => {}
        }
    }

    /// Sends LEADERINFO to waiting observers, pings those in sync, and disconnects idle ones.
    pub(super) fn on_observers_tick(&mut self, ctx: &mut ZabContext) {
        if !self.has_observers() {
            return;
        }

        // Observers are pinged like the Quorate learners of a leader.
        let (now, tick) = (ctx.now(), ctx.settings.tick);
        let (sync_limit, init_limit) = (ctx.sync_limit(), ctx.init_limit());
        let is_pinged = now.since(self.observers.pinged) >= ctx.settings.ping_interval();
        if is_pinged {
            self.observers.pinged = now;
        }

        let (is_serving, committed) = (self.is_serving(), ctx.log_tail.committed());
        self.feed_observers(ctx, FeedTrigger::Tick);
        self.pass_on_room(ctx);

        // Each observer either advances to its next stage, or is checked against the timeout of the present one.
        let links: Vec<LinkId> = self.observers.links.keys().copied().collect();
        for link in links {
            let is_queued = |observer: &Observer| matches!(observer.stage, ObserverStage::Queued(_));
            let is_next = self.observers.links.get(&link).is_some_and(is_queued)
                && self.observers.can_start_guest_sync(ctx, link);
            let Some(observer) = self.observers.links.get_mut(&link) else { continue };
            let (limit, reason) = match &mut observer.stage {
                ObserverStage::Connected(greeting) => {
                    if let Some(packet) = greeting.take_if(|_| is_serving) {
                        self.send_leader_info(ctx, link, *packet);
                        continue;
                    }
                    if let Some(greeting) = greeting.as_deref() {
                        if ctx.idle_time(observer.last_received) > tick {
                            self.refuse_waiting_observer(ctx, link);
                        } else if is_pinged {
                            pass_on_new_epoch(ctx, link, greeting);
                        }
                        continue;
                    }
                    (tick, "it did not introduce itself")
                }
                ObserverStage::Queued(greeting) => {
                    // The guest is not to blame for this wait, so it does not count as idle time. Pings keep the guest
                    // from timing out.
                    observer.last_received = now;
                    if is_next {
                        let packet = Packet::clone(greeting);
                        self.send_leader_info(ctx, link, packet);
                    } else if is_pinged {
                        ctx.effects.send(link, Packet::Ping(Zxid::NONE), SendOrder::InOrder);
                    }
                    continue;
                }
                ObserverStage::AwaitingCommits(summary) if summary.last <= committed => {
                    let summary = *summary;
                    self.synchronize(ctx, link, summary);
                    continue;
                }
                ObserverStage::AwaitingCommits(_) => {
                    (sync_limit, "it has txns that this server never received")
                }
                ObserverStage::EpochProposed | ObserverStage::InSync => {
                    (sync_limit, "no message within the limit")
                }
                ObserverStage::SendingSnapshot | ObserverStage::Syncing => {
                    (init_limit + sync_limit, "no message within the limit")
                }
            };

            if ctx.idle_time(observer.last_received) > limit {
                self.drop_stale_observer(ctx, link, reason);
            } else if is_pinged && matches!(observer.stage, ObserverStage::Syncing | ObserverStage::InSync) {
                ctx.effects.send(link, Packet::Ping(committed), SendOrder::InOrder);
            }
        }
    }

    /// Closes the link of an observer that has waited a tick for this server to get in sync. It is better off with another one.
    fn refuse_waiting_observer(&mut self, ctx: &mut ZabContext, link: LinkId) {
        if let Some(Observer { stage: ObserverStage::Connected(Some(greeting)), .. }) =
            self.observers.links.get(&link)
            && let Packet::LearnerInfo { id: Some(id), .. } = **greeting
            && let Some(suppressed) = ctx.rejections.record(ctx.now())
        {
            info!(observer = %id, suppressed, "refusing an observer: this server is not in sync itself");
        }
        ctx.drop_link(link);
        self.forget_observer(ctx, link);
    }

    /// Passes the leader's room on to the observers that lack it.
    fn pass_on_room(&mut self, ctx: &mut ZabContext) {
        let Some(room) = self.announced.room else { return };
        for (link, observer) in &mut self.observers.links {
            let is_due = observer.quorate && matches!(observer.stage, ObserverStage::InSync);
            if is_due && observer.room.replace(room) != Some(room) {
                ctx.effects.send(*link, Packet::Room(room), SendOrder::InOrder);
            }
        }
    }

    pub(super) fn has_observers(&self) -> bool {
        !self.observers.links.is_empty()
    }

    /// Like `drop_observer`, for an observer that has stopped or moved on, which is no warning.
    fn drop_stale_observer(&mut self, ctx: &mut ZabContext, link: LinkId, reason: &str) {
        let Some(observer) = self.observers.links.get(&link).filter(|observer| observer.is_known()) else {
            return self.drop_observer(ctx, link, reason);
        };
        info!(observer = %observer.id, reason, "disconnecting an observer");
        ctx.drop_link(link);
        self.forget_observer(ctx, link);
    }

    pub(super) fn drop_observer(&mut self, ctx: &mut ZabContext, link: LinkId, reason: &str) {
        match self.observers.links.get(&link).filter(|observer| observer.is_known()) {
            Some(observer) => warn!(observer = %observer.id, reason, "disconnecting an observer"),
            None => {
                if let Some(suppressed) = ctx.rejections.record(ctx.now()) {
                    info!(
                        reason,
                        suppressed, "closing an unidentified connection on the observer master port"
                    );
                }
            }
        }
        ctx.drop_link(link);
        self.forget_observer(ctx, link);
    }

    /// Removes an observer after its link closed. Its pending requests stay in the queue, to keep the order.
    pub(super) fn forget_observer(&mut self, ctx: &mut ZabContext, link: LinkId) {
        if self.observers.links.remove(&link).is_some() {
            self.pin(ctx);
        }
    }

    /// Keeps the txns in memory that an observer still needs.
    pub(super) fn pin(&self, ctx: &mut ZabContext) {
        let is_gathering = self.observers.guest_batch.is_on();
        let needs_more = |observer: &&Observer| {
            observer.is_joining() || is_gathering && observer.is_guest && observer.is_live()
        };
        let lagging = self.observers.links.values().filter(needs_more);
        ctx.log_tail.pin(lagging.map(|observer| observer.sent).min());
    }
}
