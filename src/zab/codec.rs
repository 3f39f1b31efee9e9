//! The wire format of the quorum port: packet types, and the decoder.
//!
//! Invariants:
//! * the protocol has no framing: a record ends with its last field, so the link is closed after a decoding error;
//! * a length is checked before memory is allocated, or more bytes are awaited;
//! * a snapshot stream is scanned only once, even if it arrives in small pieces.
//!
//! See also: the other direction (`encoder`), the meaning of packets (`packet`), sockets (`net::quorum`).

pub mod encoder;
mod extension;
pub mod packet;
pub(crate) mod snapshot_scanner;

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use self::extension::{
    SNAPSHOT_REQUEST, is_disk_progress, mark, memory_limit_of, resume_info, room_of, space_of,
    with_identities,
};
use crate::codec::packet::{Claim, ForwardedRequest, Packet, PrevTxn, Proposal, Ticket};
use crate::codec::snapshot_scanner::SnapshotScanner;
use quorate_base::identity::Id;
use quorate_base::wire::{DecodeError, Reader};
use quorate_base::{Epoch, ServerId, SessionId, Zxid};

/// The protocol version that every learner and leader since 3.4 sends.
const PROTOCOL_VERSION: i32 = 0x10000;
/// Maximum number of identities in one REQUEST. Most connections have only a few.
const IDENTITIES_MAX: usize = 4096;
/// Size of the fields before the data of a record: type, zxid and length.
const HEAD_BYTES: usize = 16;
/// The signature at the end of a snapshot stream.
pub(super) const SIGNATURE: &str = "BenWasHere";
const REQUEST: i32 = 1;
const PROPOSAL: i32 = 2;
const ACK: i32 = 3;
const COMMIT: i32 = 4;
const PING: i32 = 5;
const REVALIDATE: i32 = 6;
const SYNC: i32 = 7;
const INFORM: i32 = 8;
const COMMIT_AND_ACTIVATE: i32 = 9;
const NEW_LEADER: i32 = 10;
const FOLLOWER_INFO: i32 = 11;
const UP_TO_DATE: i32 = 12;
const DIFF: i32 = 13;
const TRUNC: i32 = 14;
const SNAP: i32 = 15;
const OBSERVER_INFO: i32 = 16;
const LEADER_INFO: i32 = 17;
const ACK_EPOCH: i32 = 18;
const INFORM_AND_ACTIVATE: i32 = 19;
/// "QUO1": packet type that is sent only between Quorate servers.
const HAND_OVER: i32 = 0x5155_4f31;
/// "QUO2", likewise.
const RENEW: i32 = 0x5155_4f32;
/// "QUO3" to "QUO7", likewise.
const CLAIM: i32 = 0x5155_4f33;
const DISMISS: i32 = 0x5155_4f34;
const COMMIT_RANGE: i32 = 0x5155_4f35;
const MOVE_UNRECORDED: i32 = 0x5155_4f36;
const NEW_EPOCH: i32 = 0x5155_4f37;

/// This server's end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// It accepted the link, and decodes packets of a learner.
    Leader,
    /// It dialed the link, and decodes packets of a leader.
    Learner,
}

/// Size limits for the packets of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of a string or buffer in bytes: `jute.maxbuffer` plus `jute.maxbuffer.extrasize`.
    pub buffer_bytes_max: usize,
}

impl Default for Limits {
    /// Twice the default `jute.maxbuffer` of 1,048,575, as in Apache ZooKeeper.
    fn default() -> Limits {
        Limits { buffer_bytes_max: 2_097_150 }
    }
}

/// Decodes the packets of one link.
#[derive(Debug)]
pub struct Decoder {
    side: Side,
    limits: Limits,
    /// The zxid of a SNAP whose stream is being scanned, and the progress of the scan.
    snapshot: Option<(Zxid, SnapshotScanner)>,
    /// The identities of the last record that had any. Consecutive requests mostly have the same, and share them.
    identities: Arc<Vec<Id>>,
}

/// A packet record in wire format.
struct QuorumPacket {
    kind: i32,
    zxid: Zxid,
    data: Option<Bytes>,
    /// `None` if there are none.
    identities: Option<Arc<Vec<Id>>>,
}

impl Decoder {
    pub fn new(side: Side, limits: Limits) -> Decoder {
        Decoder { side, limits, snapshot: None, identities: Arc::default() }
    }

    /// Removes the next packet from the front of `bytes`; `None` if it is not complete yet. As in Apache ZooKeeper,
    /// packets of unknown type are skipped.
    pub fn feed(&mut self, bytes: &mut BytesMut) -> Result<Option<Packet>, DecodeError> {
        loop {
            // The stream after a SNAP record has no length prefix. Its end is found by scanning its fields.
            if let Some((zxid, scan)) = &mut self.snapshot {
                let Some(body_bytes) = scan.advance(bytes)? else {
                    return Ok(scan.take_part(bytes).map(Packet::SnapPart));
                };
                let packet = Packet::Snap { zxid: *zxid, body: bytes.split_to(body_bytes).freeze() };
                bytes.advance(4 + SIGNATURE.len());
                self.snapshot = None;
                return Ok(Some(packet));
            }

            let Some(len) = self.record_len(bytes)? else { return Ok(None) };
            let record = self.take_record(bytes, len)?;

            // Only a leader sends SNAP. The next iteration begins to scan the stream that follows the record.
            if record.kind == SNAP && self.side == Side::Learner {
                self.snapshot = Some((record.zxid, SnapshotScanner::new(self.limits)));
                continue;
            }

            if let Some(packet) = self.packet(record)? {
                return Ok(Some(packet));
            }
        }
    }

    /// The length of the data in the incomplete record at the start of `bytes`, if it is known and valid.
    pub fn next_data_len(&self, bytes: &[u8]) -> Option<usize> {
        self.buffer_len(bytes, 12, "packet data").ok().flatten().filter(|_| self.snapshot.is_none())
    }

    /// The length of the first record, once all its length fields have arrived; an error if one exceeds its limit.
    fn record_len(&self, bytes: &[u8]) -> Result<Option<usize>, DecodeError> {
        // A record is: type (4 bytes), zxid (8), data as a buffer, and a vector of identities with two strings each.
        let Some(data) = self.buffer_len(bytes, 12, "packet data")? else { return Ok(None) };
        let mut at = HEAD_BYTES + data;

        let Some(count) = int_at(bytes, at) else { return Ok(None) };
        at += 4;
        let count = usize::try_from(count.max(0)).unwrap_or(0);
        if count > IDENTITIES_MAX {
            return Err(DecodeError::Length { field: "authinfo", len: count as i64, max: IDENTITIES_MAX });
        }

        // The identities also have a limit together. Otherwise one record could make the link buffer thousands of
        // strings of the maximum size.
        let identities = at;
        for _ in 0..2 * count {
            let Some(len) = self.buffer_len(bytes, at, "identity")? else { return Ok(None) };
            at += 4 + len;
            let (all, max) = (at - identities, self.limits.buffer_bytes_max);
            if all > max {
                return Err(DecodeError::Length { field: "identities", len: all as i64, max });
            }
        }

        Ok(if bytes.len() < at { None } else { Some(at) })
    }

    fn buffer_len(&self, bytes: &[u8], at: usize, field: &'static str) -> Result<Option<usize>, DecodeError> {
        match int_at(bytes, at) {
            None => Ok(None),
            Some(len) => checked_len(len, self.limits.buffer_bytes_max, field).map(Some),
        }
    }

    /// Removes a complete record of `len` bytes. Only its data is split off, since each slice of a shared buffer costs two
    /// atomic operations.
    fn take_record(&mut self, bytes: &mut BytesMut, len: usize) -> Result<QuorumPacket, DecodeError> {
        let mut reader = Reader::new(&bytes[..len]);
        let (kind, zxid) = (reader.i32("packet type")?, Zxid(reader.i64("packet zxid")?));
        let data_len = reader.slice("packet data")?.map(<[u8]>::len);

        // An identity takes at least 8 bytes: the lengths of its two strings.
        let identities = match reader.count("authinfo", 8)? {
            None | Some(0) => None,
            Some(count) => Some(self.read_identities(reader, count)?),
        };

        let Some(data_len) = data_len else {
            bytes.advance(len);
            return Ok(QuorumPacket { kind, zxid, data: None, identities });
        };
        let mut data = bytes.split_to(len).freeze();
        data.advance(HEAD_BYTES);
        data.truncate(data_len);
        Ok(QuorumPacket { kind, zxid, data: Some(data), identities })
    }

    fn read_identities(
        &mut self,
        mut reader: Reader<&[u8]>,
        count: usize,
    ) -> Result<Arc<Vec<Id>>, DecodeError> {
        let mut ahead = reader.clone();
        let mut is_next = |text: &str| ahead.slice("identity") == Ok(Some(text.as_bytes()));
        let is_same = count == self.identities.len()
            && self.identities.iter().all(|it| is_next(&it.scheme) && is_next(&it.id));

        if !is_same {
            let mut identities = Vec::with_capacity(count);
            for _ in 0..count {
                let scheme = reader.string("scheme")?.unwrap_or_default();
                identities.push(Id::new(scheme, reader.string("id")?.unwrap_or_default()));
            }
            self.identities = Arc::new(identities);
        }
        Ok(Arc::clone(&self.identities))
    }

    fn packet(&self, record: QuorumPacket) -> Result<Option<Packet>, DecodeError> {
        match self.side {
            Side::Leader => from_learner(record),
            Side::Learner => from_leader(record),
        }
    }
}

/// Checks a length field, whose limit `jute.maxbuffer` sets. Null counts as 0.
pub(super) fn checked_len(len: i32, max: usize, field: &'static str) -> Result<usize, DecodeError> {
    match usize::try_from(len) {
        Ok(len) if len <= max => Ok(len),
        Ok(len) => Err(DecodeError::OverLimit { field, len, max }),
        Err(_) if len == -1 => Ok(0),
        Err(_) => Err(DecodeError::Length { field, len: i64::from(len), max }),
    }
}

/// The integer at offset `at`; `None` if it has not arrived yet.
pub(super) fn int_at(bytes: &[u8], at: usize) -> Option<i32> {
    let four = bytes.get(at..at.checked_add(4)?)?;
    Some(i32::from_be_bytes(four.try_into().expect("four bytes were taken")))
}

impl QuorumPacket {
    fn identities(&self) -> &[Id] {
        self.identities.as_deref().map_or(&[], Vec::as_slice)
    }

    fn reader(&self, field: &'static str) -> Result<Reader, DecodeError> {
        self.data.clone().map(Reader::new).ok_or(DecodeError::Null { field })
    }

    fn request(self) -> Result<ForwardedRequest, DecodeError> {
        let mut body = self.data.ok_or(DecodeError::Null { field: "request" })?;
        let mut reader = Reader::new(&body[..]);
        let (session, cxid, op) = (SessionId(reader.i64("session")?), reader.i32("cxid")?, reader.i32("op")?);
        body.advance(body.len() - reader.remaining());
        Ok(ForwardedRequest { session, cxid, op, body, identities: self.identities.unwrap_or_default() })
    }

    fn proposal(self) -> Result<Proposal, DecodeError> {
        let txn = self.data.ok_or(DecodeError::Null { field: "txn" })?;
        check_txn(self.zxid, &txn)?;
        Ok(Proposal { zxid: self.zxid, txn })
    }
}

/// Checks that a txn has a header with the zxid of its packet.
fn check_txn(zxid: Zxid, txn: &[u8]) -> Result<(), DecodeError> {
    let mut reader = Reader::new(txn);

    // The header is: session (8 bytes), xid (4), zxid (8), time (8) and type (4).
    reader.skip("txn header", 12)?;
    let inner = reader.i64("txn zxid")?;
    reader.skip("txn header", 12)?;
    if inner == zxid.0 { Ok(()) } else { Err(DecodeError::Unknown { field: "txn zxid", value: inner }) }
}

fn from_learner(record: QuorumPacket) -> Result<Option<Packet>, DecodeError> {
    Ok(Some(match record.kind {
        FOLLOWER_INFO | OBSERVER_INFO => learner_info(record)?,
        ACK_EPOCH => {
            let mut reader = record.reader("epoch")?;
            let current = reader.i32("epoch")?;

            // A learner that must not be counted for this epoch sends -1.
            let current = if current == -1 { None } else { Some(epoch("epoch", i64::from(current))?) };
            match current.filter(|_| reader.rest() == SNAPSHOT_REQUEST.as_slice()) {
                Some(current) => Packet::AckEpochForSnapshot { current, last: record.zxid },
                None => Packet::AckEpoch { current, last: record.zxid },
            }
        }
        ACK => Packet::Ack(record.zxid),
        RENEW => Packet::Renew,
        CLAIM => {
            let mut reader = record.reader("session")?;
            let session = SessionId(reader.i64("session")?);
            match ticket(record.zxid) {
                Some(ticket) => Packet::Claim(session, Claim::Kept(ticket)),
                None => {
                    let timeout_ms = reader.i32("timeout")?;
                    let holds_reads = reader.bool("holds reads").unwrap_or(false);
                    Packet::Claim(session, Claim::Resume { timeout_ms, holds_reads })
                }
            }
        }
        PING => {
            // A report travels as an identity, which leaders that do not know it ignore in a PING.
            if let Some(space) = record.identities().iter().find_map(space_of) {
                return Ok(Some(Packet::SpaceReport(space)));
            }
            if let Some(bytes) = record.identities().iter().find_map(memory_limit_of) {
                return Ok(Some(Packet::MemoryLimit(bytes)));
            }
            if record.identities().iter().any(is_disk_progress) {
                return Ok(Some(Packet::DiskProgress));
            }

            // The data has no count: it is a session id and a timeout, 12 bytes, for each session.
            let mut reader = record.reader("touched sessions")?;
            let mut touched = Vec::with_capacity(reader.remaining() / 12);
            while reader.remaining() > 0 {
                touched.push((SessionId(reader.i64("session")?), reader.i32("timeout")?));
            }
            Packet::Pong { zxid: record.zxid, touched }
        }
        REVALIDATE => {
            let mut reader = record.reader("session")?;
            let (session, timeout_ms) = (SessionId(reader.i64("session")?), reader.i32("timeout")?);
            Packet::Revalidate { session, timeout_ms }
        }
        REQUEST => Packet::Request(record.request()?),
        _ => return Ok(None),
    }))
}

fn from_leader(record: QuorumPacket) -> Result<Option<Packet>, DecodeError> {
    Ok(Some(match record.kind {
        LEADER_INFO => {
            let mut reader = record.reader("protocol version")?;
            let version = reader.i32("protocol version")?;
            if version < PROTOCOL_VERSION {
                return Err(DecodeError::Unknown { field: "protocol version", value: i64::from(version) });
            }

            // Quorate's extension is in two places: after the version in the data, and in the packet's identities.
            let mark = mark(&mut reader).map(|mark| Box::new(with_identities(mark, record.identities())));
            Packet::LeaderInfo { epoch: epoch("epoch", record.zxid.0 >> 32)?, mark }
        }
        DIFF => Packet::Diff(record.zxid, anchor(record.data)),
        TRUNC => Packet::Trunc(record.zxid, anchor(record.data)),
        NEW_LEADER => {
            // A leader that has no membership to send leaves the data null or empty.
            let text = record.data.filter(|data| !data.is_empty());
            let config = text.map(|data| String::from_utf8_lossy(&data).into_owned());
            Packet::NewLeader { zxid: record.zxid, config }
        }
        UP_TO_DATE => Packet::UpToDate,
        PROPOSAL => Packet::Proposal(record.proposal()?),
        COMMIT => Packet::Commit(record.zxid),
        COMMIT_RANGE => commit_range(record)?,
        COMMIT_AND_ACTIVATE => {
            let leader = ServerId(record.reader("designated leader")?.i64("designated leader")?);
            Packet::CommitAndActivate { zxid: record.zxid, leader }
        }
        INFORM => Packet::Inform(record.proposal()?),
        INFORM_AND_ACTIVATE => {
            let mut reader = record.reader("designated leader")?;
            let leader = ServerId(reader.i64("designated leader")?);
            let txn = reader.rest();
            check_txn(record.zxid, &txn)?;
            Packet::InformAndActivate { leader, proposal: Proposal { zxid: record.zxid, txn } }
        }
        PING => record.identities().iter().find_map(room_of).map_or(Packet::Ping(record.zxid), Packet::Room),
        REVALIDATE | CLAIM => session_reply(&record)?,
        MOVE_UNRECORDED => Packet::MoveUnrecorded,
        NEW_EPOCH => Packet::NewEpoch { has_quorum: record.reader("quorum")?.bool("quorum")? },
        DISMISS => Packet::Dismiss,
        SYNC => Packet::Sync,
        RENEW => {
            let (mut reader, mut closing) = (record.reader("closing sessions")?, Vec::new());
            while reader.remaining() > 0 {
                closing.push(SessionId(reader.i64("session")?));
            }
            Packet::Renewed { closing }
        }
        HAND_OVER => {
            let mut reader = record.reader("successor")?;
            let leader = ServerId(reader.i64("successor")?);
            Packet::TransferLeadership { leader, last: record.zxid, round: reader.i64("round")? }
        }
        _ => return Ok(None),
    }))
}

fn session_reply(record: &QuorumPacket) -> Result<Packet, DecodeError> {
    let mut reader = record.reader("session")?;
    let session = SessionId(reader.i64("session")?);
    Ok(match record.kind {
        CLAIM => Packet::Claimed(session, ticket(record.zxid), resume_info(&mut reader)),
        _ => Packet::Revalidated { session, valid: reader.bool("valid")?, info: resume_info(&mut reader) },
    })
}

fn commit_range(record: QuorumPacket) -> Result<Packet, DecodeError> {
    let (first, last) = (Zxid(record.reader("first zxid")?.i64("first zxid")?), record.zxid);
    if !(Zxid::ZERO..last).contains(&first) || first.epoch() != last.epoch() {
        return Err(DecodeError::Invalid {
            field: "first zxid",
            reason: "it does not precede the last one in its epoch",
        });
    }
    Ok(Packet::CommitRange { first, last })
}

/// Decodes a ticket, which takes the place of a packet's zxid.
fn ticket(zxid: Zxid) -> Option<Ticket> {
    (zxid >= Zxid::ZERO).then(|| Ticket { epoch: zxid.epoch(), number: zxid.counter() })
}

/// Decodes the anchor in DIFF and TRUNC, whose data is empty in Apache ZooKeeper.
fn anchor(data: Option<Bytes>) -> Option<PrevTxn> {
    let mut reader = Reader::new(data?);
    let zxid = Zxid(reader.i64("zxid").ok()?);
    Some(PrevTxn { zxid, checksum: reader.i32("checksum").ok()?.cast_unsigned() })
}

fn learner_info(record: QuorumPacket) -> Result<Packet, DecodeError> {
    let observer = record.kind == OBSERVER_INFO;
    let accepted = epoch("accepted epoch", record.zxid.0 >> 32)?;
    let Some(data) = record.data.clone() else {
        return Ok(Packet::LearnerInfo { observer, accepted, id: None, config_version: None, mark: None });
    };
    let mut reader = Reader::new(data);

    // Later releases of ZooKeeper appended fields, so the length of the data tells which ones are present.
    let id = if reader.remaining() >= 8 { Some(ServerId(reader.i64("server id")?)) } else { None };
    if reader.remaining() >= 4 {
        let version = reader.i32("protocol version")?;
        if version < PROTOCOL_VERSION {
            return Err(DecodeError::Unknown { field: "protocol version", value: i64::from(version) });
        }
    }

    let has_version = reader.remaining() >= 8;
    let config_version = if has_version { Some(Zxid(reader.i64("config version")?)) } else { None };
    let mark = mark(&mut reader).map(|mark| Box::new(with_identities(mark, record.identities())));
    Ok(Packet::LearnerInfo { observer, accepted, id, config_version, mark })
}

fn epoch(field: &'static str, value: i64) -> Result<Epoch, DecodeError> {
    let epoch = u32::try_from(value).map(Epoch).ok().filter(|epoch| *epoch <= Epoch::MAX);
    epoch.ok_or(DecodeError::Unknown { field, value })
}

#[cfg(test)]
mod tests;
