//! Packets for other servers, encoded while they are collected.
//!
//! Invariants:
//! * the packets of each link keep their order.
//!
//! See also: writing them (`port::sending`, `link`).

use bytes::{Bytes, BytesMut};

use quorate_base::{LinkId, Zxid};
use quorate_zab::codec::encoder::encode;
use quorate_zab::packet::{Packet, Proposal};

/// A run ends before it exceeds this size. A buffer that grows in steps takes several times the memory that its link counts.
const RUN_BYTES_MAX: usize = 64 << 10;
/// Space for the other fields of a packet, and for a few commits after it.
const SPARE_BYTES: usize = 256;

/// Packets that were not sent yet.
#[derive(Default)]
pub struct Outbox(Vec<PacketRun>);

/// Consecutive packets for the same links.
struct PacketRun {
    links: Vec<LinkId>,
    bytes: BytesMut,
    packets: PacketSummary,
}

/// The properties of encoded packets that matter for their link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PacketSummary {
    pub(super) count: u64,
    /// The last zxid in the packets, if they have one.
    pub(super) last_zxid: Option<Zxid>,
    /// Whether one of them is UPTODATE, after which a learner may be silent for `syncLimit` only.
    pub(super) has_up_to_date: bool,
}

#[derive(Clone, Debug)]
pub(super) struct EncodedPackets {
    pub(super) bytes: Bytes,
    pub(super) packets: PacketSummary,
}

impl Outbox {
    /// Adds packets that each of these links gets.
    pub fn push<'a>(&mut self, links: &[LinkId], packets: impl IntoIterator<Item = &'a Packet>) {
        for packet in packets {
            let size = payload_bytes(packet);
            let fits = |bytes: &BytesMut| {
                bytes.len() + size + SPARE_BYTES / 2 <= bytes.capacity().max(RUN_BYTES_MAX)
            };
            if self.0.last().is_none_or(|last| last.links != links || !fits(&last.bytes)) {
                let (links, bytes) = (links.to_vec(), BytesMut::with_capacity(size + SPARE_BYTES));
                self.0.push(PacketRun { links, bytes, packets: PacketSummary::default() });
            }

            let run = self.0.last_mut().expect("there is a run for these links");
            encode(packet, &mut run.bytes);
            run.packets.count += 1;
            run.packets.last_zxid = zxid_of(packet).or(run.packets.last_zxid);
            run.packets.has_up_to_date |= matches!(packet, Packet::UpToDate);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes all packets, in order, with the links that get them.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = (Vec<LinkId>, EncodedPackets)> + '_ {
        self.0.drain(..).map(|PacketRun { links, bytes, packets }| {
            (links, EncodedPackets { bytes: bytes.freeze(), packets })
        })
    }
}

/// Returns the size of the txn or request in a packet.
fn payload_bytes(packet: &Packet) -> usize {
    match packet {
        Packet::Proposal(proposal) | Packet::Inform(proposal) => proposal.txn.len(),
        Packet::Request(request) => request.body.len(),
        _ => 0,
    }
}

/// Returns the zxid of a packet, if it has one.
fn zxid_of(packet: &Packet) -> Option<Zxid> {
    let (Packet::Proposal(Proposal { zxid, .. })
    | Packet::Inform(Proposal { zxid, .. })
    | Packet::InformAndActivate { proposal: Proposal { zxid, .. }, .. }
    | Packet::Commit(zxid)
    | Packet::CommitRange { last: zxid, .. }
    | Packet::CommitAndActivate { zxid, .. }
    | Packet::NewLeader { zxid, .. }
    | Packet::Diff(zxid, _)
    | Packet::Trunc(zxid, _)
    | Packet::Ping(zxid)) = packet
    else {
        return None;
    };
    Some(*zxid).filter(|zxid| *zxid > Zxid::ZERO)
}
