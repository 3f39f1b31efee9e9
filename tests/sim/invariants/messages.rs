//! Message expectations: no message type in a phase where the protocol does not list it.
//!
//! In: every packet that a server sends, by link. Out: a panic at a packet out of its phase or out of order.
//!
//! Invariants:
//! * a learner sends LEARNERINFO, ACKEPOCH, ACK(NEWLEADER), and only then anything else;
//! * a leader sends LEADERINFO, one of DIFF, TRUNC and SNAP, history, NEWLEADER, UPTODATE, and only then anything else;
//! * on one link, the zxids of proposals, commits and acks each increase by one.
//!
//! See also: keeping promises (`durability`).

use std::collections::BTreeMap;

use quorate_base::{LinkId, Zxid};
use quorate_zab::packet::Packet;

use super::Seen;
use crate::network::Slot;

/// The phase of a link's sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing was sent.
    Fresh,
    /// Learner: LEARNERINFO was sent.
    Introduced,
    /// Learner: ACKEPOCH was sent.
    Accepted,
    /// Learner: NEWLEADER was acknowledged.
    Level,
    /// Leader: LEADERINFO was sent.
    Named,
    /// Leader: the history is being sent.
    Syncing,
    /// Leader: NEWLEADER was sent.
    Closing,
    /// Leader: UPTODATE was sent.
    Broadcasting,
}

/// Whether the sender has sent the extension of a Quorate server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mark {
    Shown,
    /// Not, or not yet.
    Hidden,
}

/// The state of one side of a link.
#[derive(Clone, Copy, Debug)]
struct Sender {
    mark: Mark,
    phase: Phase,
    proposed: Zxid,
    committed: Zxid,
    acked: Zxid,
    /// The last txn of the learner at the other end, before its synchronization.
    held: Zxid,
}

const FRESH: Sender = Sender {
    mark: Mark::Hidden,
    phase: Phase::Fresh,
    proposed: Zxid::ZERO,
    committed: Zxid::ZERO,
    acked: Zxid::ZERO,
    held: Zxid::ZERO,
};

/// Every link of every running server.
#[derive(Default)]
pub struct Messages {
    senders: BTreeMap<(Slot, LinkId), Sender>,
}

impl Messages {
    /// Checks a packet that is sent.
    pub fn check(&mut self, slot: Slot, seen: &Seen<'_>) {
        match seen {
            Seen::Stopped => self.senders.retain(|(of, _), _| *of != slot),
            Seen::Sent(link, packet) => {
                let sender = self.senders.entry((slot, *link)).or_insert(FRESH);
                let before = *sender;
                assert!(sender.sends(packet), "messages: {slot:?} sends on {link} {packet:?} in {before:?}");
            }
            Seen::Got(link, Packet::AckEpoch { last, .. } | Packet::AckEpochForSnapshot { last, .. }) => {
                self.senders.entry((slot, *link)).or_insert(FRESH).held = *last;
            }
            Seen::Started(_)
            | Seen::Got(..)
            | Seen::Write(_)
            | Seen::Synced(_)
            | Seen::Voted(_)
            | Seen::Proposed(_)
            | Seen::Installed(_)
            | Seen::Delivered(..)
            | Seen::Stepped(..) => {}
        }
    }
}

impl Sender {
    /// Returns whether this packet may follow, and updates the phase.
    fn sends(&mut self, packet: &Packet) -> bool {
        use Phase::{Accepted, Broadcasting, Closing, Fresh, Introduced, Level, Named, Syncing};
        let (from, to): (&[Phase], Phase) = match packet {
            // Between Quorate servers, both sides send signs of life while the learner synchronizes.
            Packet::Pong { zxid: Zxid::NONE, .. } if self.mark == Mark::Shown && self.phase != Level => {
                (&[Introduced, Accepted], self.phase)
            }
            Packet::Ping(_) if self.mark == Mark::Shown && matches!(self.phase, Named | Syncing) => {
                (&[Named, Syncing], self.phase)
            }
            // This ping tells a guest to wait.
            Packet::Ping(Zxid::NONE) if self.phase == Fresh => (&[Fresh], Fresh),
            Packet::LearnerInfo { .. } => (&[Fresh], Introduced),
            Packet::AckEpoch { .. } | Packet::AckEpochForSnapshot { .. } => (&[Introduced], Accepted),
            Packet::Ack(_) => (&[Accepted, Level], Level),
            Packet::Pong { .. } | Packet::SpaceReport(_) | Packet::Request(_) | Packet::Revalidate { .. } => {
                (&[Level], Level)
            }
            Packet::LeaderInfo { .. } => (&[Fresh], Named),
            Packet::Diff(..) | Packet::Trunc(..) | Packet::Snap { .. } => (&[Named], Syncing),
            Packet::NewLeader { .. } => (&[Syncing], Closing),
            Packet::UpToDate => (&[Closing], Broadcasting),
            Packet::Ping(_) if self.phase == Closing => (&[Closing], Closing),
            Packet::Proposal(_) | Packet::Commit(_) if self.phase == Syncing => (&[Syncing], Syncing),
            Packet::Proposal(_)
            | Packet::Commit(_)
            | Packet::CommitAndActivate { .. }
            | Packet::Inform(_)
            | Packet::InformAndActivate { .. }
            | Packet::Ping(_)
            | Packet::Revalidated { .. }
            | Packet::Sync
            | Packet::TransferLeadership { .. } => (&[Broadcasting], Broadcasting),
        };
        if let Packet::LearnerInfo { mark: Some(_), .. } | Packet::LeaderInfo { mark: Some(_), .. } = packet {
            self.mark = Mark::Shown;
        }
        let is_listed = from.contains(&self.phase);
        self.phase = to;
        is_listed && self.counts(packet)
    }

    /// Returns whether the packet's zxid follows the last one.
    fn counts(&mut self, packet: &Packet) -> bool {
        match packet {
            Packet::Ack(zxid) if zxid.counter() == 0 => true,
            Packet::Ack(zxid) => goes_on(&mut self.acked, *zxid),
            Packet::Proposal(proposal) => goes_on(&mut self.proposed, proposal.zxid),
            Packet::Inform(proposal) | Packet::InformAndActivate { proposal, .. } => {
                goes_on(&mut self.proposed, proposal.zxid) && goes_on(&mut self.committed, proposal.zxid)
            }
            Packet::Commit(zxid) | Packet::CommitAndActivate { zxid, .. } => {
                // Txns that a Quorate learner already had are not proposed again.
                let is_held = self.mark == Mark::Shown && *zxid <= self.held;
                (*zxid <= self.proposed || is_held) && goes_on(&mut self.committed, *zxid)
            }
            _ => true,
        }
    }
}

/// Returns whether `zxid` follows `last`, as the next counter or the first of a later epoch, and updates `last`.
fn goes_on(last: &mut Zxid, zxid: Zxid) -> bool {
    let before = std::mem::replace(last, zxid);
    before == Zxid::ZERO || zxid == before.next() || (zxid.epoch() > before.epoch() && zxid.counter() == 1)
}
