//! The replies that one client gets at the end of a step.
//!
//! Invariants:
//! * consecutive replies with the same state form one run.

use super::event::{AfterReply, Replies, ReplyRun};
use super::read::Reply;
use crate::proto::response::encode_reply;
use quorate_base::Zxid;
use quorate_base::wire::Writer;

/// Size of most replies to writes: length, header and a stat.
const REPLY_BYTES: usize = 88;
/// Maximum number of replies for which memory is allocated with the first one.
const REPLIES_EXPECTED_MAX: usize = 64;

/// Replies that are sent together.
#[derive(Debug)]
pub(super) struct ReplyBuffer {
    runs: Vec<ReplyRun>,
    writer: Writer,
    pending_bytes: usize,
    after: AfterReply,
}

impl Default for ReplyBuffer {
    fn default() -> ReplyBuffer {
        ReplyBuffer { runs: Vec::new(), writer: Writer::new(), pending_bytes: 0, after: AfterReply::KeepOpen }
    }
}

impl ReplyBuffer {
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Returns whether the connection stays open after the last reply.
    pub(super) fn then(&self) -> AfterReply {
        self.after
    }

    /// Records that a request gets its reply, so that its `pending_bytes` no longer count against the connection's
    /// limit.
    pub(super) fn release(&mut self, pending_bytes: u32) {
        self.pending_bytes += pending_bytes as usize;
    }

    /// Adds a reply with the zxid `state`. About `following` more may follow.
    pub(super) fn add(&mut self, state: Zxid, answer: &Reply, following: usize) {
        let expected = 1 + following.min(REPLIES_EXPECTED_MAX);
        if self.runs.is_empty() {
            self.runs.reserve_exact(expected);
            self.writer = Writer::with_capacity(expected * REPLY_BYTES + answer.response.data_bytes());
        }

        let start = self.writer.bytes.len();
        encode_reply(answer.header, &answer.response, &mut self.writer);
        let bytes = self.writer.bytes.len() - start;

        match self.runs.last_mut() {
            Some(run) if run.state == state => {
                run.count += 1;
                run.bytes += bytes;
            }
            Some(_) | None => self.runs.push(ReplyRun { state, count: 1, bytes }),
        }
        self.after = answer.then;
    }

    /// Takes all replies, or `None` if there are none.
    pub(super) fn take(&mut self) -> Option<Replies> {
        let ReplyBuffer { runs, writer, pending_bytes, after: then } = std::mem::take(self);
        (!runs.is_empty()).then(|| Replies { runs, frames: writer.finish(), pending_bytes, then })
    }
}
