//! Message expectations: no message type in a phase where the protocol does not list it.
//!
//! In: every packet that a server sends, by link. Out: a panic at a packet out of its phase or out of order.
//!
//! Invariants:
//! * a learner sends LEARNERINFO, ACKEPOCH, ACK(NEWLEADER), and only then anything else;
//! * a leader sends LEADERINFO, one of DIFF, TRUNC and SNAP, history, NEWLEADER, UPTODATE, and only then anything else;
//! * on one link, the zxids of proposals, commits and acks each increase by one, unless the peer accepts ranges.
//!
//! See also: keeping promises (`durability`).

use std::collections::BTreeMap;

use quorate_base::{LinkId, Zxid};
use quorate_zab::packet::Packet;

use super::ServerEvent;
use crate::network::Slot;

/// The phase of a link's sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkPhase {
    /// Nothing was sent.
    Fresh,
    /// Learner: LEARNERINFO was sent.
    LearnerInfoSent,
    /// Learner: ACKEPOCH was sent.
    EpochAccepted,
    /// Learner: NEWLEADER was acknowledged.
    InSync,
    /// Leader: LEADERINFO was sent.
    LeaderInfoSent,
    /// Leader: the history is being sent.
    Syncing,
    /// Leader: NEWLEADER was sent.
    NewLeaderSent,
    /// Leader: UPTODATE was sent.
    Broadcasting,
}

/// Whether a side has sent the extension of a Quorate server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extension {
    Present,
    /// Not, or not yet.
    Absent,
}

/// The state of one side of a link.
#[derive(Clone, Copy, Debug)]
struct Sender {
    extension: Extension,
    peer_extension: Extension,
    phase: LinkPhase,
    proposed: Zxid,
    committed: Zxid,
    acked: Zxid,
    /// The last txn of the learner at the other end, before its synchronization.
    learner_last: Zxid,
    peer_accepts_ranges: bool,
}

const FRESH: Sender = Sender {
    extension: Extension::Absent,
    peer_extension: Extension::Absent,
    phase: LinkPhase::Fresh,
    proposed: Zxid::ZERO,
    committed: Zxid::ZERO,
    acked: Zxid::ZERO,
    learner_last: Zxid::ZERO,
    peer_accepts_ranges: false,
};

/// Every link of every running server.
#[derive(Default)]
pub struct Messages {
    senders: BTreeMap<(Slot, LinkId), Sender>,
    pub cumulative_acks: u64,
    pub commit_ranges: u64,
    /// ACKs and commits for peers that accept no ranges.
    pub without_ranges: u64,
}

impl Messages {
    /// Checks a packet that is sent.
    pub fn check(&mut self, slot: Slot, event: &ServerEvent<'_>) {
        match event {
            ServerEvent::Stopped => self.senders.retain(|(of, _), _| *of != slot),
            ServerEvent::Sent(link, packet) => {
                let sender = self.senders.entry((slot, *link)).or_insert(FRESH);
                let before = *sender;
                assert!(
                    sender.on_send(packet),
                    "messages: {slot:?} sends on {link} {packet:?} in {before:?}"
                );

                match packet {
                    Packet::Ack(_) | Packet::Commit(_) if !sender.peer_accepts_ranges => {
                        self.without_ranges += 1
                    }
                    Packet::Ack(zxid) if before.acked != Zxid::ZERO && *zxid > before.acked.next() => {
                        self.cumulative_acks += 1
                    }
                    Packet::CommitRange { .. } => self.commit_ranges += 1,
                    _ => {}
                }
            }
            ServerEvent::Received(
                link,
                Packet::LearnerInfo { mark: Some(mark), .. } | Packet::LeaderInfo { mark: Some(mark), .. },
            ) => {
                let sender = self.senders.entry((slot, *link)).or_insert(FRESH);
                (sender.peer_extension, sender.peer_accepts_ranges) =
                    (Extension::Present, mark.accepts_ranges);
            }
            ServerEvent::Received(
                link,
                Packet::AckEpoch { last, .. } | Packet::AckEpochForSnapshot { last, .. },
            ) => {
                self.senders.entry((slot, *link)).or_insert(FRESH).learner_last = *last;
            }
            ServerEvent::Started(_)
            | ServerEvent::Received(..)
            | ServerEvent::Write(_)
            | ServerEvent::Synced(_)
            | ServerEvent::Voted(_)
            | ServerEvent::Proposed(_)
            | ServerEvent::Installed(_)
            | ServerEvent::Delivered(..)
            | ServerEvent::Stepped(..) => {}
        }
    }
}

impl Sender {
    /// Returns whether this packet may follow, and updates the phase.
    fn on_send(&mut self, packet: &Packet) -> bool {
        use LinkPhase::{
            Broadcasting, EpochAccepted, Fresh, InSync, LeaderInfoSent, LearnerInfoSent, NewLeaderSent,
            Syncing,
        };
        let (from, to): (&[LinkPhase], LinkPhase) = match packet {
            // Between Quorate servers, both sides send heartbeats while the learner synchronizes.
            Packet::Pong { zxid: Zxid::NONE, .. }
                if self.extension == Extension::Present && self.phase != InSync =>
            {
                (&[LearnerInfoSent, EpochAccepted], self.phase)
            }
            Packet::Ping(_)
                if self.extension == Extension::Present && matches!(self.phase, LeaderInfoSent | Syncing) =>
            {
                (&[LeaderInfoSent, Syncing], self.phase)
            }
            // This ping makes a guest wait.
            Packet::Ping(Zxid::NONE) if self.phase == Fresh => (&[Fresh], Fresh),
            // Only Quorate learners get these, in any phase of their synchronization.
            Packet::NewEpoch { .. } | Packet::MoveUnrecorded if self.peer_extension == Extension::Absent => {
                return false;
            }
            Packet::NewEpoch { .. } => return true,
            Packet::MoveUnrecorded => (&[LeaderInfoSent, Syncing, NewLeaderSent, Broadcasting], self.phase),
            Packet::DiskProgress => (&[LearnerInfoSent, EpochAccepted, InSync], self.phase),
            Packet::LearnerInfo { .. } => (&[Fresh], LearnerInfoSent),
            Packet::AckEpoch { .. } | Packet::AckEpochForSnapshot { .. } => {
                (&[LearnerInfoSent], EpochAccepted)
            }
            Packet::Ack(_) => (&[EpochAccepted, InSync], InSync),
            Packet::Pong { .. }
            | Packet::SpaceReport(_)
            | Packet::MemoryLimit(_)
            | Packet::Request(_)
            | Packet::Revalidate { .. }
            | Packet::Claim(..)
            | Packet::Renew => (&[InSync], InSync),
            Packet::LeaderInfo { .. } => (&[Fresh], LeaderInfoSent),
            Packet::Diff(..) | Packet::Trunc(..) | Packet::SnapPart(_) | Packet::Snap { .. } => {
                (&[LeaderInfoSent], Syncing)
            }
            Packet::NewLeader { .. } => (&[Syncing], NewLeaderSent),
            Packet::UpToDate => (&[NewLeaderSent], Broadcasting),
            Packet::Ping(_) if self.phase == NewLeaderSent => (&[NewLeaderSent], NewLeaderSent),
            Packet::Proposal(_) | Packet::Commit(_) if self.phase == Syncing => (&[Syncing], Syncing),
            Packet::Proposal(_)
            | Packet::Commit(_)
            | Packet::CommitRange { .. }
            | Packet::CommitAndActivate { .. }
            | Packet::Inform(_)
            | Packet::InformAndActivate { .. }
            | Packet::Ping(_)
            | Packet::Revalidated { .. }
            | Packet::Claimed(..)
            | Packet::Dismiss
            | Packet::Room(_)
            | Packet::Sync
            | Packet::Renewed { .. }
            | Packet::TransferLeadership { .. } => (&[Broadcasting], Broadcasting),
        };

        if let Packet::LearnerInfo { mark: Some(_), .. } | Packet::LeaderInfo { mark: Some(_), .. } = packet {
            self.extension = Extension::Present;
        }
        let is_listed = from.contains(&self.phase);
        self.phase = to;
        is_listed && self.on_zxid(packet)
    }

    /// Returns whether the packet's zxid follows the last one.
    fn on_zxid(&mut self, packet: &Packet) -> bool {
        match packet {
            Packet::Ack(zxid) if zxid.counter() == 0 => true,
            Packet::Ack(zxid) if self.peer_accepts_ranges => {
                std::mem::replace(&mut self.acked, *zxid) < *zxid
            }
            Packet::Ack(zxid) => advance_zxid(&mut self.acked, *zxid),
            Packet::Proposal(proposal) => advance_zxid(&mut self.proposed, proposal.zxid),
            Packet::Inform(proposal) | Packet::InformAndActivate { proposal, .. } => {
                advance_zxid(&mut self.proposed, proposal.zxid)
                    && advance_zxid(&mut self.committed, proposal.zxid)
            }
            Packet::Commit(zxid) | Packet::CommitAndActivate { zxid, .. } => {
                // Txns that a Quorate learner already had are not proposed again.
                let is_logged = self.extension == Extension::Present && *zxid <= self.learner_last;
                (*zxid <= self.proposed || is_logged) && advance_zxid(&mut self.committed, *zxid)
            }
            Packet::CommitRange { first, last } => {
                self.peer_accepts_ranges
                    && first < last
                    && (first.0..=last.0).all(|zxid| self.on_zxid(&Packet::Commit(Zxid(zxid))))
            }
            _ => true,
        }
    }
}

/// Returns whether `zxid` follows `last`, as the next counter or the first of a later epoch, and updates `last`.
fn advance_zxid(last: &mut Zxid, zxid: Zxid) -> bool {
    let before = std::mem::replace(last, zxid);
    before == Zxid::ZERO || zxid == before.next() || (zxid.epoch() > before.epoch() && zxid.counter() == 1)
}
