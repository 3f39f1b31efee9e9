//! The effects of a protocol step. Packets that depend on a write are blocked until it is durable.
//!
//! Invariants:
//! * a packet sent with [`SendOrder::AfterSync`] leaves only after all earlier writes are synced;
//! * packets on a link keep their order, except for those sent with [`SendOrder::Unordered`].

use std::collections::{BTreeMap, VecDeque};

use crate::codec::packet::{Claim, ForwardedRequest, Packet, Proposal, ResumeInfo, Ticket};
use crate::election::vote::Notification;
use crate::invariants::{Check, ensure};
use quorate_base::{
    EnsembleConfig, Epoch, LinkId, LogPosition, Millis, ServerId, SessionId, Write, WriteSeq, Zxid,
};

/// When a packet may leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOrder {
    /// At once, but after all earlier packets on this link.
    InOrder,
    /// Once all earlier writes are synced.
    AfterSync,
    /// At once, even before earlier packets that wait for the disk. Only for packets that promise nothing, such as a
    /// request or the reply to a ping.
    Unordered,
}

/// The status of a server, as seen by other modules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerState {
    /// Without a leader. Clients are not served.
    Looking,
    /// Elected as leader, but the epoch is not established yet, or its initial history is not delivered yet.
    Discovering,
    /// Leader of an established epoch. Clients are served.
    Leading(Epoch),
    /// Connected to a leader, but not in sync yet.
    Joining(ServerId),
    /// A follower, which has a vote, in sync. Clients are served.
    Following(ServerId, Epoch),
    /// An observer, which has no vote, in sync. Clients are served.
    Observing(ServerId, Epoch),
    /// A standalone server. Clients are served.
    Standalone,
}

impl ServerState {
    /// Whether a server in this role serves clients.
    pub fn is_serving(self) -> bool {
        !self.is_leaderless() && !matches!(self, ServerState::Joining(_))
    }

    /// Whether there is no leader: this server is looking for one, or was elected itself but has not established its
    /// epoch.
    pub fn is_leaderless(self) -> bool {
        match self {
            ServerState::Looking | ServerState::Discovering => true,
            ServerState::Leading(_)
            | ServerState::Joining(_)
            | ServerState::Following(..)
            | ServerState::Observing(..)
            | ServerState::Standalone => false,
        }
    }
}

/// Notifications to the rest of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ZabEvent {
    /// The status or the committed membership changed. When the server stops serving, pending requests get no reply.
    Status(ServerState),
    /// The committed membership changed, and with it perhaps ports and addresses.
    Ensemble(EnsembleConfig),
    /// These txns are committed, but perhaps not yet durable here. Apply them. They are in order and without a gap.
    Deliver(Vec<Proposal>),
    /// Apply this txn to the tree received last from an Apache ZooKeeper leader, which is not installed yet and may
    /// already contain part of the txn.
    ApplyToSnapshot(Proposal),
    /// Replace the whole tree with the one received last from a leader, which ends with this txn. Then call
    /// `Zab::on_installed`.
    InstallSnapshot(Zxid),
    /// Send the tree to this learner, then call `Zab::on_snapshot_sent`.
    SendSnapshot(LinkId),
    /// Leader: a learner forwards a write, or the opening or closing of a session. It must lead to exactly one
    /// proposal, even if that is an error txn.
    Request(ServerId, ForwardedRequest),
    /// Leader: a learner forwards a sync. It must be passed to `Zab::sync_learner` after the proposals of earlier
    /// requests, and before those of later ones.
    LearnerSync(LinkId),
    /// Leader: sessions with traffic at a learner, with their timeouts in ms.
    SessionsTouched(Vec<(SessionId, i32)>),
    /// A learner asks whether a session is alive. A leader replies with `Zab::reply_on_session`. An observer master has
    /// asked the leader, which replies to the learner.
    RevalidateSession(LinkId, ServerId, SessionId, i32),
    /// Learner: the leader's reply to `Zab::revalidate`, in the order of the requests.
    SessionRevalidated(SessionId, bool, Option<ResumeInfo>),
    /// Like `RevalidateSession`, for a claim.
    ClaimSession(LinkId, ServerId, SessionId, Claim),
    /// Learner: the leader's reply to `Zab::claim`, in the order of the requests.
    SessionClaimed(SessionId, Option<Ticket>, Option<ResumeInfo>),
    /// The role ends next. A request of it will never get a txn if the next synchronization lacks it.
    Dismissed,
    /// The oldest pending `Zab::sync` of this server is complete.
    SyncCompleted,
    /// The `Zab::renew_lease` that began at this time is complete. It does not cover these sessions, in ascending order,
    /// which the leader has begun to close, or whose move it has deferred.
    LeaseRenewed(Millis, Vec<SessionId>),
    /// Standby: the txn that promotes it was delivered last. The history of its own ensemble has every txn up to that
    /// one.
    Promoted,
    /// Guest: open sessions with these ids, of which this is the first.
    SessionIdRange(SessionId),
}

/// An action requested by a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Make this write durable, then report its number.
    Write(WriteSeq, Write),
    /// Send a packet on the quorum port.
    Send(LinkId, Packet),
    /// Send the same packets on each of these links.
    SendAll(Vec<LinkId>, Vec<Packet>),
    /// Send a notification on the election port. It replaces an older one that is still queued.
    SendVote(ServerId, Notification),
    /// Connect to the quorum port of this server, and report `Input::LinkUp` or `Input::DialFailed`.
    Dial(ServerId),
    /// Connect to the observer master port of this server, with the same reports.
    DialObserverMaster(ServerId),
    /// Close this link once all earlier packets are sent.
    CloseLink(LinkId),
    /// Read part of the log for this link, and report `Input::LogRead`.
    ReadLog(LinkId, LogPosition),
    /// Notify the rest of the server.
    Event(ZabEvent),
}

/// Collects the effects of a step, and blocks packets that depend on writes.
#[derive(Debug, Default)]
pub(super) struct Effects {
    out: VecDeque<Effect>,
    written: WriteSeq,
    synced: WriteSeq,
    /// The blocked packets of each link, in order, with the write that each depends on.
    blocked_packets: BTreeMap<LinkId, VecDeque<(WriteSeq, Packet)>>,
}

impl Effects {
    pub(super) fn write(&mut self, write: Write) -> WriteSeq {
        self.written.0 += 1;
        self.out.push_back(Effect::Write(self.written, write));
        self.written
    }

    pub(super) fn written(&self) -> WriteSeq {
        self.written
    }

    /// Whether a write and all earlier ones are durable.
    pub(super) fn is_synced(&self, seq: WriteSeq) -> bool {
        self.synced >= seq
    }

    /// Sends a packet in the given order.
    pub(super) fn send(&mut self, link: LinkId, packet: Packet, order: SendOrder) {
        // A packet sent in order behind blocked ones needs no further write: it leaves directly after them.
        let barrier = match order {
            SendOrder::Unordered => WriteSeq(0),
            SendOrder::InOrder if self.blocked_packets.contains_key(&link) => self.synced,
            SendOrder::InOrder => WriteSeq(0),
            SendOrder::AfterSync => self.written,
        };

        let overtakes = order == SendOrder::Unordered || !self.blocked_packets.contains_key(&link);
        if overtakes && barrier <= self.synced {
            self.out.push_back(Effect::Send(link, packet));
        } else {
            self.blocked_packets.entry(link).or_default().push_back((barrier, packet));
        }
    }

    /// Sends the same packets on several links, after all earlier packets on each.
    pub(super) fn send_all(&mut self, mut links: Vec<LinkId>, packets: Vec<Packet>) {
        // A link with blocked packets gets its own copies, which queue behind those.
        for link in links.extract_if(.., |link| self.blocked_packets.contains_key(link)).collect::<Vec<_>>() {
            packets.iter().for_each(|packet| self.send(link, packet.clone(), SendOrder::InOrder));
        }
        if !links.is_empty() {
            self.out.push_back(Effect::SendAll(links, packets));
        }
    }

    /// Records durable writes, and releases the packets that waited for them.
    pub(super) fn on_synced(&mut self, seq: WriteSeq) {
        assert!(seq <= self.written, "write {seq:?} was never requested, the last one is {:?}", self.written);
        self.synced = self.synced.max(seq);

        // A packet never overtakes an earlier one of its link, so each queue stops at the first that is still blocked.
        let synced = self.synced;
        for (link, waiting) in &mut self.blocked_packets {
            while let Some((_, packet)) = waiting.pop_front_if(|(barrier, _)| *barrier <= synced) {
                self.out.push_back(Effect::Send(*link, packet));
            }
        }
        self.blocked_packets.retain(|_, waiting| !waiting.is_empty());
    }

    /// Drops the blocked packets of a closed link.
    pub(super) fn forget(&mut self, link: LinkId) {
        self.blocked_packets.remove(&link);
    }

    pub(super) fn drop_link(&mut self, link: LinkId) {
        self.forget(link);
        self.out.push_back(Effect::CloseLink(link));
    }

    pub(super) fn vote(&mut self, peer: ServerId, notification: Notification) {
        self.out.push_back(Effect::SendVote(peer, notification));
    }

    /// Requests txns that are not in memory.
    pub(super) fn read_log(&mut self, link: LinkId, position: LogPosition) {
        self.out.push_back(Effect::ReadLog(link, position));
    }

    pub(super) fn dial(&mut self, leader: ServerId) {
        self.out.push_back(Effect::Dial(leader));
    }

    /// Dials a server's observer master port.
    pub(super) fn dial_master(&mut self, master: ServerId) {
        self.out.push_back(Effect::DialObserverMaster(master));
    }

    /// Notifies the rest of the server.
    pub(super) fn emit(&mut self, event: ZabEvent) {
        self.out.push_back(Effect::Event(event));
    }

    pub(super) fn check_invariants(&self) -> Check {
        let mut oldest = self.blocked_packets.values().map(VecDeque::front);
        ensure(
            oldest.all(|packet| packet.is_some_and(|(barrier, _)| !self.is_synced(*barrier))),
            "a packet is blocked only until its write is durable",
        )
    }

    pub(super) fn pop(&mut self) -> Option<Effect> {
        self.out.pop_front()
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.out.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ack(counter: i64) -> Packet {
        Packet::Ack(Zxid(counter))
    }

    fn taken(fx: &mut Effects) -> Vec<Effect> {
        std::iter::from_fn(|| fx.pop()).filter(|effect| !matches!(effect, Effect::Write(..))).collect()
    }

    #[test]
    fn after_sync_packet_waits_for_its_write_and_only_unordered_ones_overtake() {
        let (mut fx, link, other) = (Effects::default(), LinkId(1), LinkId(2));
        let first = fx.write(Write::Truncate(Zxid(1)));
        fx.send(link, ack(1), SendOrder::AfterSync);
        let second = fx.write(Write::Truncate(Zxid(2)));
        fx.send(link, ack(2), SendOrder::AfterSync);
        fx.send(link, ack(3), SendOrder::InOrder);
        fx.send(link, ack(4), SendOrder::Unordered);
        fx.send(other, ack(5), SendOrder::InOrder);
        assert_eq!(taken(&mut fx), vec![Effect::Send(link, ack(4)), Effect::Send(other, ack(5))]);
        fx.on_synced(first);
        assert_eq!(taken(&mut fx), vec![Effect::Send(link, ack(1))]);
        assert!(!fx.is_synced(second));
        fx.on_synced(second);
        assert_eq!(taken(&mut fx), vec![Effect::Send(link, ack(2)), Effect::Send(link, ack(3))]);
        fx.send(link, ack(6), SendOrder::AfterSync);
        assert_eq!(taken(&mut fx), vec![Effect::Send(link, ack(6))]);
    }
}
