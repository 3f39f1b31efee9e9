//! Rewrites the replies to refused requests, so that the client's library survives them.
//!
//! Refusals come from this server or from a leader of any release, and all pass the connection as encoded frames.
//!
//! Invariants:
//! * only ClickHouse gets other codes. It crashes on a code that it does not know;
//! * other clients lose their connection instead of a reply if a lock's write is refused. ClickHouse would give up its
//!   session;
//! * for other clients a throttled multi has a result for each operation: the C client parses the body whatever the
//!   header says, and aborts without one. ClickHouse rejects a body after an error.

use std::collections::VecDeque;

use super::{ConnectionCore, ConnectionPhase};
use crate::proto::{ErrorCode, Op, Request};
use crate::replica::event::{CloseMode, RequestKind};
use quorate_base::Millis;
use quorate_base::wire::Writer;

/// Size of a frame's length.
const LENGTH_BYTES: usize = 4;
/// Offset of the error code in a frame, after its length, xid and zxid.
const ERR_OFFSET: usize = 16;
/// Offset of the body in a frame.
const BODY_OFFSET: usize = 20;
/// Size of the header of a multi's result: type, `done` and error code.
const RESULT_HEADER_BYTES: usize = 9;
/// Size of a result in a failed multi, which repeats its code.
const ERROR_RESULT_BYTES: usize = RESULT_HEADER_BYTES + 4;

/// The longest delay before a refusal closes a connection. Some clients reconnect and retry without a pause.
const CLOSE_DELAY_MAX: Millis = Millis(500);
/// The delay takes at most one part in this many of the session's timeout, which leaves time to reconnect.
const CLOSE_DELAY_DIVISOR: u64 = 8;

impl ConnectionCore {
    pub(super) fn on_lock_write_refused(&mut self) {
        if let Some(granted) = self.granted().filter(|_| !self.refusals.is_clickhouse) {
            let delay = CLOSE_DELAY_MAX.min(Millis(granted.timeout.0 / CLOSE_DELAY_DIVISOR));
            self.state = ConnectionPhase::Closed(CloseMode::Delayed(delay));
        }
    }
}

/// What a connection must know of its client and its requests to rewrite refusals.
#[derive(Debug, Default)]
pub(super) struct RefusalRewriter {
    pub is_clickhouse: bool,
    /// The xid and the number of operations of each multi in the event loop, oldest first.
    multis: VecDeque<(i32, usize)>,
}

impl RefusalRewriter {
    /// Records a request that is sent to the event loop.
    #[inline]
    pub fn on_request(&mut self, xid: i32, kind: &RequestKind) {
        if let RequestKind::Write { request: Request::Multi(ops), .. } = kind {
            self.multis.push_back((xid, ops.len()));
        }
    }

    /// Copies whole reply frames of the event loop to `out`.
    #[inline]
    pub fn copy(&mut self, mut frames: &[u8], out: &mut Writer) {
        while !frames.is_empty() && (self.is_clickhouse || !self.multis.is_empty()) {
            let (frame, rest) = frames.split_at(LENGTH_BYTES + i32_at(frames, 0).cast_unsigned() as usize);
            self.copy_frame(frame, out);
            frames = rest;
        }
        out.raw(frames);
    }

    fn copy_frame(&mut self, frame: &[u8], out: &mut Writer) {
        let multi = self.multis.pop_front_if(|(xid, _)| *xid == i32_at(frame, LENGTH_BYTES));
        let err = i32_at(frame, ERR_OFFSET);

        if self.is_clickhouse {
            let cause = multi.and_then(|_| multi_error(&frame[BODY_OFFSET..])).unwrap_or(err);
            if let Some(code) = clickhouse_code(cause) {
                return write_header(frame, code, 0, out);
            }
        } else if let Some((_, count)) = multi
            && err == ErrorCode::ThrottledOp.as_wire()
        {
            write_header(
                frame,
                ErrorCode::ThrottledOp,
                count * ERROR_RESULT_BYTES + RESULT_HEADER_BYTES,
                out,
            );
            for _ in 0..count {
                out.i32(Op::Error.as_wire()).bool(false).i32(err).i32(err);
            }
            out.i32(-1).bool(true).i32(-1);
            return;
        }
        out.raw(frame);
    }
}

/// Returns the replacement of a code that ClickHouse does not know.
fn clickhouse_code(err: i32) -> Option<ErrorCode> {
    use ErrorCode::{
        BadArguments, EphemeralOnLocalSession, NewConfigNoQuorum, QuotaExceeded, ReconfigDisabled,
        ReconfigInProgress, SessionExpired, SystemError, ThrottledOp, UnknownSession,
    };

    let replacements = [
        // After `NotReadOnly` ClickHouse would close its session, and it cannot open one without a write.
        (ThrottledOp, SystemError),
        (QuotaExceeded, SystemError),
        (UnknownSession, SessionExpired),
        (EphemeralOnLocalSession, BadArguments),
        (NewConfigNoQuorum, BadArguments),
        (ReconfigDisabled, BadArguments),
        (ReconfigInProgress, BadArguments),
    ];
    replacements.into_iter().find(|(unknown, _)| unknown.as_wire() == err).map(|(_, known)| known)
}

/// Returns the code of the operation that has failed a multi; `None` if the multi has succeeded.
fn multi_error(body: &[u8]) -> Option<i32> {
    let (results, _) = body.as_chunks::<ERROR_RESULT_BYTES>();
    let errors = results.iter().take_while(|result| i32_at(*result, 0) == Op::Error.as_wire());
    errors.map(|result| i32_at(result, RESULT_HEADER_BYTES)).find(|err| *err != 0)
}

/// Begins a frame with the xid and the zxid of `original`.
fn write_header(original: &[u8], code: ErrorCode, body_bytes: usize, out: &mut Writer) {
    let length = i32::try_from(BODY_OFFSET - LENGTH_BYTES + body_bytes)
        .expect("results are smaller than their operations");
    out.i32(length).raw(&original[LENGTH_BYTES..ERR_OFFSET]).i32(code.as_wire());
}

fn i32_at(bytes: &[u8], offset: usize) -> i32 {
    i32::from_be_bytes(*bytes[offset..].first_chunk().expect("this server has encoded the frame"))
}
