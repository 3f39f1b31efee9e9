//! Pairs the requests of a connection with their replies, by their bytes, while the traffic is being sampled.
//!
//! Invariants:
//! * replies come in the order of the requests, so a reply belongs to the oldest pending request, or to one from before
//!   the tap;
//! * a multi counts as one request, for the path of its first operation.
//!
//! See also: the samples (`traffic`).

use std::collections::VecDeque;
use std::time::Instant;

use quorate_api::inspection::Counts;

use crate::net::client::traffic::Exchange;
use quorate_core::proto::keeper::KeeperOp;
use quorate_core::proto::reply_bytes::ReplyBytes;
use quorate_core::proto::{ErrorCode, Op};

/// Maximum length of a recorded path. Longer ones are truncated.
const PATH_BYTES_MAX: usize = 512;
/// Size of the header of a request, of a reply, and of an operation in a multi.
const REQUEST_HEADER: usize = 8;
const REPLY_HEADER: usize = 16;
const MULTI_HEADER: usize = 9;
/// The xid of a watch event.
const EVENT_XID: i32 = -1;

#[derive(Default)]
pub(super) struct Tap {
    pending: VecDeque<PendingRequest>,
    /// The paths of the pending requests, one after the other.
    paths: Vec<u8>,
}

struct PendingRequest {
    xid: i32,
    code: i32,
    bytes: usize,
    path_bytes: usize,
    arrived: Instant,
}

impl Tap {
    #[inline]
    pub(super) fn on_request(&mut self, frame: &[u8], arrived: Instant) {
        let Some((xid, code)) = int_at(frame, 0).zip(int_at(frame, 4)) else { return };

        // Pings and authentication are not counted. Most other requests begin with their path.
        let path = match Op::from_wire(code) {
            Some(Op::Ping | Op::Auth | Op::Sasl) => return,
            Some(Op::SetWatches | Op::SetWatches2 | Op::Reconfig | Op::WhoAmI | Op::CloseSession) => &[],
            Some(Op::Multi | Op::MultiRead) => path_at(frame, REQUEST_HEADER + MULTI_HEADER),
            Some(_) | None => path_at(frame, REQUEST_HEADER),
        };
        self.paths.extend_from_slice(path);
        self.pending.push_back(PendingRequest {
            xid,
            code,
            bytes: frame.len(),
            path_bytes: path.len(),
            arrived,
        });
    }

    /// Passes the watch events among these frames to `record`, and each reply together with its request.
    pub(super) fn on_replies(
        &mut self,
        replies: &ReplyBytes,
        now: Instant,
        record: impl FnOnce(&[Exchange<'_>]),
    ) {
        let mut exchanges = Vec::with_capacity(self.pending.len());
        let mut paths = &self.paths[..];
        for (size, frame) in replies.frames() {
            let xid = int_at(frame, 0);
            if let Some(request) = self.pending.pop_front_if(|request| Some(request.xid) == xid) {
                let path;
                (path, paths) = paths.split_at(request.path_bytes);
                exchanges.push(Exchange {
                    code: Some(request.code),
                    path,
                    counts: request.counts(size, frame, now),
                });
            } else if xid == Some(EVENT_XID) {
                // The type and the state precede the path.
                let counts = Counts { events: 1, bytes: size as u64, ..Counts::default() };
                exchanges.push(Exchange { code: None, path: path_at(frame, REPLY_HEADER + 8), counts });
            }
        }

        record(&exchanges);
        let used = self.paths.len() - paths.len();
        self.paths.drain(..used);
    }
}

impl PendingRequest {
    fn counts(&self, reply_bytes: usize, reply: &[u8], now: Instant) -> Counts {
        let op = Op::from_wire(self.code);
        let is_error = match (op, int_at(reply, REPLY_HEADER - 4).unwrap_or(0)) {
            // A failed multi has errors only in its results.
            (Some(Op::Multi), 0) => {
                int_at(reply, REPLY_HEADER) == Some(-1) && reply.get(REPLY_HEADER + 4) == Some(&0)
            }
            (Some(Op::Exists), err) if err == ErrorCode::NoNode.as_wire() => false,
            (_, err) => err != 0,
        };

        let is_write = match op {
            Some(
                Op::Create | Op::Create2 | Op::CreateContainer | Op::CreateTtl | Op::Delete | Op::SetData,
            ) => true,
            Some(Op::SetAcl | Op::Multi | Op::Reconfig | Op::CloseSession) => true,
            Some(_) => false,
            None => KeeperOp::from_wire(self.code).is_some_and(KeeperOp::is_write),
        };

        Counts {
            reads: u64::from(!is_write),
            writes: u64::from(is_write),
            bytes: (self.bytes + reply_bytes) as u64,
            events: 0,
            errors: u64::from(is_error),
            slowest_micros: u64::try_from(now.saturating_duration_since(self.arrived).as_micros())
                .unwrap_or(u64::MAX),
        }
    }
}

#[inline]
fn int_at(frame: &[u8], at: usize) -> Option<i32> {
    frame.get(at..)?.first_chunk().copied().map(i32::from_be_bytes)
}

/// Returns the string at an offset; empty if it is null or incomplete.
#[inline]
fn path_at(frame: &[u8], at: usize) -> &[u8] {
    let length = int_at(frame, at).and_then(|length| usize::try_from(length).ok());
    length.and_then(|length| frame.get(at + 4..at + 4 + length.min(PATH_BYTES_MAX))).unwrap_or_default()
}
