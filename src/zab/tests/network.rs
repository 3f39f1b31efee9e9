//! The links between the servers of a cluster: every packet and vote is encoded and decoded, and arrives in order,
//! late, or not at all.
//!
//! In: packets, votes and dials of a server. Out: events of the peer.
//!
//! Invariants:
//! * packets of a link keep their order, and none arrives after a lost one.
//!
//! See also: the clock (`tests`).

use super::*;

/// The port of a server that is dialed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Quorum,
    ObserverMaster,
}

/// A link as one of its servers sees it: its number there, and the peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub(super) owner: ServerId,
    pub(super) peer: LinkId,
    pub(super) peer_owner: ServerId,
    /// When the last packet sent on this link arrives. Later ones arrive after it.
    pub(super) busy_until: u64,
}

impl World {
    /// Breaks a link. Each end is notified within 3 s.
    pub(super) fn break_link(&mut self, link: LinkId) {
        let Some(end) = self.links.get(&link).copied() else { return };
        let (here, there) = (self.now + self.rng.below(3_000), self.now + self.rng.below(3_000));
        // Until then every packet is lost: both ids exist, but no longer lead to each other.
        for (number, owner, when) in [(link, end.owner, here), (end.peer, end.peer_owner, there)] {
            if let Some(end) = self.links.get_mut(&number) {
                end.peer = LinkId(0);
                self.at(when, Event::LinkDown { node: owner, link: number });
            }
        }
    }

    pub(super) fn dial(&mut self, node: ServerId, to: ServerId, port: Port) {
        let when = self.now + self.delay();
        let is_up = self.nodes.get(&to).is_some_and(|n| n.zab.is_some());
        if !is_up || self.is_cut(node, to) || self.is_cut(to, node) {
            self.at(when, Event::DialFailed { node, to });
            return;
        }
        let (ours, theirs) = (LinkId(self.next_link + 1), LinkId(self.next_link + 2));
        self.next_link += 2;
        let end = |owner, peer, peer_owner| End { owner, peer, peer_owner, busy_until: when };
        self.links.insert(ours, end(node, theirs, to));
        self.links.insert(theirs, end(to, ours, node));
        self.at(
            when,
            match port {
                Port::Quorum => Event::LinkUp { node: to, link: theirs, dialed: None },
                Port::ObserverMaster => Event::ObserverUp { node: to, link: theirs },
            },
        );
        self.at(when, Event::LinkUp { node, link: ours, dialed: Some(to) });
    }

    pub(super) fn send(&mut self, node: ServerId, link: LinkId, packet: Packet) {
        self.check_promise(node, &packet);
        let side = self.side(link);
        let packet = through_codec(packet, side);
        let delay = self.delay();
        let Some(end) = self.links.get_mut(&link) else { return };
        let when = (self.now + delay).max(end.busy_until);
        end.busy_until = when;
        let (node, link) = (end.peer_owner, end.peer);
        self.at(when, Event::Packet { node, link, packet });
    }

    /// The receiver's side of a link. The server that dialed has the odd link id.
    pub(super) fn side(&self, sender: LinkId) -> Side {
        if sender.0 % 2 == 1 { Side::Leader } else { Side::Learner }
    }

    pub(super) fn vote(&mut self, node: ServerId, to: ServerId, notification: Notification) {
        let disk = &self.nodes[&node].disk;
        let vote = notification.vote;
        // -1 means that the server has no vote.
        if notification.state == PeerState::Looking && vote.leader == node && vote.zxid != Zxid::NONE {
            assert_eq!(vote.zxid, disk.last(), "s{node} votes with what is on its disk");
            let epoch =
                if disk.state.condition.is_complete() { disk.epochs.current } else { disk.last().epoch() };
            assert_eq!(vote.epoch, i64::from(epoch.0), "s{node} votes with its epoch");
        }
        let mut bytes = BytesMut::new();
        notification.encode(&mut bytes);
        let frame = take_frame(&mut bytes).expect("a frame").expect("whole");
        let notification = Notification::decode(frame).expect("what was written is read");
        let when = self.now + self.delay();
        self.at(when, Event::Vote { node: to, from: node, notification });
    }
}

/// Encodes and decodes a packet. A snapshot is left alone, since its stream is the simulation's own.
fn through_codec(packet: Packet, side: Side) -> Packet {
    if matches!(packet, Packet::Snap { .. }) {
        return packet;
    }
    let mut bytes = BytesMut::new();
    encode(&packet, &mut bytes);
    let read = Decoder::new(side, Limits::default()).feed(&mut bytes).expect("good bytes").expect("whole");
    assert_eq!(read, packet);
    read
}
