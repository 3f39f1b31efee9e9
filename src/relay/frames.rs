//! The relay's own requests, and the parts of replies that it reads.

use std::ops::Range;

use bytes::Bytes;

use quorate_base::Zxid;
use quorate_base::wire::Reader;
use quorate_proto::membership_mask::MembershipMask;
use quorate_proto::request::{ReadRequest, RequestHeader};
use quorate_proto::{ErrorCode, EventKind, Op, ReplyHeader, Request, WatchedEvent, notice};

/// The xid of the relay's own requests. Replies keep their order, so it would do no harm if the application used it, too.
pub const OWN_XID: i32 = notice::RELAY_XID;
pub const CONFIG_PATH: &str = "/zookeeper/config";
const EVENT_XID: i32 = -1;
const HEADER_BYTES: usize = 16;
/// Position of the zxid in a reply, after its xid.
const ZXID_BYTES: Range<usize> = 4..12;

/// A frame of a member.
#[derive(Debug)]
pub enum MemberFrame {
    Reply(ReplyHeader, Bytes),
    Event(EventFrame),
    /// The member is about to close this connection.
    Notice,
}

/// A watch event, and its bytes.
#[derive(Debug)]
pub struct EventFrame {
    pub event: WatchedEvent,
    pub frame: Bytes,
}

impl MemberFrame {
    /// Returns `None` for an invalid frame.
    pub fn decode(frame: Bytes) -> Option<MemberFrame> {
        let mut reader = Reader::new(&frame[..]);
        let (xid, zxid, err) =
            (reader.i32("xid").ok()?, Zxid(reader.i64("zxid").ok()?), reader.i32("err").ok()?);
        if xid != EVENT_XID {
            return Some(MemberFrame::Reply(ReplyHeader { xid, zxid, err }, frame));
        }

        let kind = reader.known("type", EventKind::from_wire).ok()?;
        reader.i32("state").ok()?;
        let event = WatchedEvent { kind, path: reader.string("path").ok()??, zxid };
        Some(if notice::is_notice(&event) {
            MemberFrame::Notice
        } else {
            MemberFrame::Event(EventFrame { event, frame })
        })
    }
}

/// Returns the request for a notice.
pub fn registration() -> Bytes {
    Request::GetData(ReadRequest::watching(notice::PATH)).to_frame(OWN_XID)
}

/// Returns whether the reply to a [`registration`] promises a notice.
pub fn is_registered(reply: ReplyHeader) -> bool {
    reply.err == ErrorCode::as_wire(notice::REGISTERED)
}

/// Returns a read of the membership. It sets no watch, so no server masks the reply.
pub fn read_membership() -> Bytes {
    Request::read_data(CONFIG_PATH).to_frame(OWN_XID)
}

pub fn ping() -> Bytes {
    Request::Ping.to_frame(OWN_XID)
}

pub fn is_close_session(request: &Bytes) -> bool {
    RequestHeader::decode(&mut request.clone()).is_ok_and(|header| header.op == Op::CloseSession.as_wire())
}

/// Returns the data in the reply to a `getData`; `None` if it has none.
pub fn data(reply: &[u8]) -> Option<&[u8]> {
    Reader::new(reply.get(HEADER_BYTES..)?).slice("data").ok()?
}

/// Replaces the zxid of a reply.
pub fn with_zxid(reply: &[u8], zxid: Zxid) -> Bytes {
    let mut changed = reply.to_vec();
    changed[ZXID_BYTES].copy_from_slice(&zxid.0.to_be_bytes());
    changed.into()
}

/// Hides the members in the reply to a `getData` of the membership.
pub fn mask(reply: &[u8]) -> Bytes {
    let mut masked = reply.to_vec();
    if let Some(text) = data(reply) {
        MembershipMask::default().apply(&mut masked[HEADER_BYTES + 4..][..text.len()]);
    }
    masked.into()
}
