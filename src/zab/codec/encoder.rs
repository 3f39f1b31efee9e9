//! Encodes the packets of the quorum port.
//!
//! Invariants:
//! * a field is null or empty exactly where Apache ZooKeeper expects that.

use bytes::{BufMut, BytesMut};

use super::extension::{
    SNAPSHOT_REQUEST, identities_of, memory_identity, progress_identity, put_mark, put_resume_info,
    room_identity, space_identity,
};
use super::{
    ACK, ACK_EPOCH, CLAIM, COMMIT, COMMIT_AND_ACTIVATE, COMMIT_RANGE, DIFF, DISMISS, FOLLOWER_INFO,
    HAND_OVER, INFORM, INFORM_AND_ACTIVATE, LEADER_INFO, MOVE_UNRECORDED, NEW_EPOCH, NEW_LEADER,
    OBSERVER_INFO, PING, PROPOSAL, PROTOCOL_VERSION, RENEW, REQUEST, REVALIDATE, SIGNATURE, SNAP, SYNC,
    TRUNC, UP_TO_DATE,
};
use crate::codec::packet::{Claim, ForwardedRequest, Packet, PrevTxn, QuorateExtension, ResumeInfo, Ticket};
use quorate_base::identity::Id;
use quorate_base::wire::Writer;
use quorate_base::{Epoch, SessionId, Zxid};

pub fn encode(packet: &Packet, out: &mut BytesMut) {
    let mut data = Writer::new();
    match packet {
        Packet::LearnerInfo { .. } => put_learner_info(packet, out),
        Packet::LeaderInfo { epoch, mark } => put_leader_info(out, *epoch, mark.as_deref()),
        Packet::AckEpoch { current, last } => {
            data.i32(current.map_or(-1, |epoch| i32::try_from(epoch.0).expect("an epoch has 31 bits")));
            put(out, ACK_EPOCH, *last, Some(&data.bytes));
        }
        Packet::AckEpochForSnapshot { current, last } => {
            data.i32(i32::try_from(current.0).expect("an epoch has 31 bits")).raw(SNAPSHOT_REQUEST);
            put(out, ACK_EPOCH, *last, Some(&data.bytes));
        }
        Packet::Diff(zxid, anchor) => put_anchored(out, DIFF, *zxid, *anchor),
        Packet::Trunc(zxid, anchor) => put_anchored(out, TRUNC, *zxid, *anchor),
        Packet::SnapPart(_) => unreachable!("only the decoder divides a snapshot into parts"),
        Packet::Snap { zxid, body } => {
            encode_snapshot_head(*zxid, out);
            out.extend_from_slice(body);
            encode_snapshot_end(out);
        }
        Packet::NewLeader { zxid, config } => {
            put(out, NEW_LEADER, *zxid, config.as_ref().map(String::as_ref))
        }
        Packet::UpToDate => put(out, UP_TO_DATE, Zxid::NONE, None),
        Packet::Proposal(proposal) => put(out, PROPOSAL, proposal.zxid, Some(&proposal.txn)),
        Packet::Ack(zxid) => put(out, ACK, *zxid, None),
        Packet::Commit(zxid) => put(out, COMMIT, *zxid, None),
        Packet::CommitRange { first, last } => put(out, COMMIT_RANGE, *last, Some(&first.0.to_be_bytes())),
        Packet::CommitAndActivate { zxid, leader } => {
            put(out, COMMIT_AND_ACTIVATE, *zxid, Some(&leader.0.to_be_bytes()));
        }
        Packet::Inform(proposal) => put(out, INFORM, proposal.zxid, Some(&proposal.txn)),
        Packet::InformAndActivate { leader, proposal } => {
            data.i64(leader.0).raw(&proposal.txn);
            put(out, INFORM_AND_ACTIVATE, proposal.zxid, Some(&data.bytes));
        }
        Packet::Ping(zxid) => put(out, PING, *zxid, None),
        Packet::Pong { zxid, touched } => put_pong(out, *zxid, touched),
        Packet::SpaceReport(space) => put_report(out, space_identity(*space)),
        Packet::Room(room) => put_report(out, room_identity(*room)),
        Packet::MemoryLimit(bytes) => put_report(out, memory_identity(*bytes)),
        Packet::DiskProgress => put_report(out, progress_identity()),
        Packet::Request(request) => put_request(request, out),
        Packet::Revalidate { session, timeout_ms } => {
            put(out, REVALIDATE, Zxid::NONE, Some(&data.i64(session.0).i32(*timeout_ms).bytes))
        }
        Packet::Revalidated { session, valid, info } => {
            put_resume_info(data.i64(session.0).bool(*valid), *info);
            put(out, REVALIDATE, Zxid::NONE, Some(&data.bytes));
        }
        Packet::Claim(session, claim) => put_claim(out, *session, *claim),
        Packet::Claimed(session, ticket, info) => put_ticket(out, *session, *ticket, *info),
        Packet::MoveUnrecorded => put(out, MOVE_UNRECORDED, Zxid::NONE, None),
        Packet::NewEpoch { has_quorum } => put(out, NEW_EPOCH, Zxid::NONE, Some(&[u8::from(*has_quorum)])),
        Packet::Dismiss => put(out, DISMISS, Zxid::NONE, None),
        Packet::Sync => put(out, SYNC, Zxid::ZERO, None),
        Packet::Renew => put(out, RENEW, Zxid::NONE, None),
        Packet::Renewed { closing } => {
            let sessions: Vec<u8> = closing.iter().flat_map(|session| session.0.to_be_bytes()).collect();
            put(out, RENEW, Zxid::NONE, Some(&sessions));
        }
        Packet::TransferLeadership { leader, last, round } => {
            put(out, HAND_OVER, *last, Some(&data.i64(leader.0).i64(*round).bytes))
        }
    }
}

fn put_leader_info(out: &mut BytesMut, epoch: Epoch, mark: Option<&QuorateExtension>) {
    let mut data = Writer::new();
    put_mark(data.i32(PROTOCOL_VERSION), mark);
    put_with(
        out,
        LEADER_INFO,
        Zxid::new(epoch, 0),
        Some(&data.bytes),
        mark.into_iter().flat_map(identities_of),
    );
}

fn put_claim(out: &mut BytesMut, session: SessionId, claim: Claim) {
    match claim {
        Claim::Resume { timeout_ms, holds_reads } => {
            let mut data = Writer::new();
            put(out, CLAIM, Zxid::NONE, Some(&data.i64(session.0).i32(timeout_ms).bool(holds_reads).bytes));
        }
        Claim::Kept(ticket) => put_ticket(out, session, Some(ticket), None),
    }
}

fn put_ticket(out: &mut BytesMut, session: SessionId, ticket: Option<Ticket>, info: Option<ResumeInfo>) {
    let zxid = ticket.map_or(Zxid::NONE, |ticket| Zxid::new(ticket.epoch, ticket.number));
    let mut data = Writer::new();
    put_resume_info(data.i64(session.0), info);
    put(out, CLAIM, zxid, Some(&data.bytes));
}

/// Appends a PING that only carries an identity.
fn put_report(out: &mut BytesMut, report: Id) {
    put_with(out, PING, Zxid::NONE, Some(&[]), Some(report));
}

fn put_pong(out: &mut BytesMut, zxid: Zxid, touched: &[(SessionId, i32)]) {
    let mut data = Writer::new();
    for (session, timeout_ms) in touched {
        data.i64(session.0).i32(*timeout_ms);
    }

    // The data may be empty, but never null: an Apache ZooKeeper leader fails on that.
    put(out, PING, zxid, Some(&data.bytes));
}

fn put_learner_info(packet: &Packet, out: &mut BytesMut) {
    let Packet::LearnerInfo { observer, accepted, id, config_version, mark } = packet else { return };
    let (kind, mut data) = (if *observer { OBSERVER_INFO } else { FOLLOWER_INFO }, Writer::new());

    // The fields have no tags, so each one can be written only if all earlier ones are.
    if let Some(id) = id {
        data.i64(id.0).i32(PROTOCOL_VERSION);
        if let Some(version) = config_version {
            data.i64(version.0);
            put_mark(&mut data, mark.as_deref());
        }
    }
    let identities = mark.as_deref().into_iter().flat_map(identities_of);
    put_with(out, kind, Zxid::new(*accepted, 0), id.is_some().then_some(&data.bytes[..]), identities);
}

/// Encodes the SNAP record. It is followed by the tree's stream and by [`encode_snapshot_end`].
pub fn encode_snapshot_head(zxid: Zxid, out: &mut BytesMut) {
    put(out, SNAP, zxid, None);
}

/// Encodes the end of a snapshot stream.
pub fn encode_snapshot_end(out: &mut BytesMut) {
    put_buffer(out, Some(SIGNATURE.as_bytes()));
}

fn put_anchored(out: &mut BytesMut, kind: i32, zxid: Zxid, anchor: Option<PrevTxn>) {
    let mut data = Writer::new();
    if let Some(anchor) = anchor {
        data.i64(anchor.zxid.0).i32(anchor.checksum.cast_signed());
    }
    put(out, kind, zxid, anchor.is_some().then_some(&data.bytes[..]));
}

fn put(out: &mut BytesMut, kind: i32, zxid: Zxid, data: Option<&[u8]>) {
    put_without_identities(out, kind, zxid, data);
    out.put_i32(-1);
}

/// Encodes a record, with an identity that carries an extension.
fn put_with(
    out: &mut BytesMut,
    kind: i32,
    zxid: Zxid,
    data: Option<&[u8]>,
    identities: impl IntoIterator<Item = Id>,
) {
    put_without_identities(out, kind, zxid, data);
    match &Vec::from_iter(identities)[..] {
        [] => out.put_i32(-1),
        identities => put_identities(identities, out),
    }
}

fn put_without_identities(out: &mut BytesMut, kind: i32, zxid: Zxid, data: Option<&[u8]>) {
    out.put_i32(kind);
    out.put_i64(zxid.0);
    put_buffer(out, data);
}

fn put_request(request: &ForwardedRequest, out: &mut BytesMut) {
    let len = |bytes: usize| i32::try_from(bytes).expect("everything written was read with a 32-bit length");
    out.put_i32(REQUEST);
    out.put_i64(Zxid::NONE.0);

    // The data is written in place: 16 bytes of session, cxid and op, then the client's body.
    out.put_i32(len(16 + request.body.len()));
    out.put_i64(request.session.0);
    out.put_i32(request.cxid);
    out.put_i32(request.op);
    out.put_slice(&request.body);
    put_identities(&request.identities, out);
}

/// Encodes the identities at the end of a packet. They are never null, since Apache ZooKeeper's ACL check fails on
/// that.
fn put_identities(identities: &[Id], out: &mut BytesMut) {
    out.put_i32(i32::try_from(identities.len()).expect("everything written was read with a 32-bit length"));
    for identity in identities {
        put_buffer(out, Some(identity.scheme.as_bytes()));
        put_buffer(out, Some(identity.id.as_bytes()));
    }
}

fn put_buffer(out: &mut BytesMut, data: Option<&[u8]>) {
    match data {
        None => out.put_i32(-1),
        Some(data) => {
            let len = i32::try_from(data.len()).expect("everything written was read with a 32-bit length");
            out.put_i32(len);
            out.put_slice(data);
        }
    }
}
