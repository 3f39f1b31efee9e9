//! Collects the replies to one client during a step of the event loop.

use crate::proto::reply_bytes::ReplyBytes;
use crate::proto::response::encode_reply;
use crate::replica::event::{AfterReply, Replies, ReplyRun};
use crate::replica::read::Reply;
use quorate_base::Zxid;

/// Size of most replies to writes: length, header and a stat.
const REPLY_BYTES: usize = 88;
/// Maximum number of replies for which memory is allocated with the first one.
const REPLIES_EXPECTED_MAX: usize = 64;

/// The replies that one client gets at the end of a step. Consecutive replies with the same state form one run.
#[derive(Debug)]
pub(super) struct ReplyBuffer {
    runs: Vec<ReplyRun>,
    frames: ReplyBytes,
    pending_bytes: usize,
    pub(super) after: AfterReply,
}

impl Default for ReplyBuffer {
    fn default() -> ReplyBuffer {
        ReplyBuffer {
            runs: Vec::new(),
            frames: ReplyBytes::default(),
            pending_bytes: 0,
            after: AfterReply::KeepOpen,
        }
    }
}

impl ReplyBuffer {
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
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
            self.frames = ReplyBytes::with_capacity(expected * REPLY_BYTES);
        }

        // A large reply is left for the connection to encode, so that the event loop copies no data.
        let start = self.frames.len();
        let large = answer.response.is_large().then(|| Box::new(answer.clone()));
        if large.is_none() {
            encode_reply(answer.header, &answer.response, &mut self.frames);
        }
        let bytes = self.frames.len() - start;

        // The connection sends a large reply after the frames of its run, so such a reply ends the run.
        match self.runs.last_mut() {
            Some(run) if run.state == state && run.large.is_none() => {
                (run.count, run.bytes, run.large) = (run.count + 1, run.bytes + bytes, large);
            }
            Some(_) | None => self.runs.push(ReplyRun { state, count: 1, bytes, large }),
        }
        self.after = answer.then;
    }

    /// Takes all replies, or `None` if there are none.
    pub(super) fn take(&mut self) -> Option<Replies> {
        let ReplyBuffer { runs, frames, pending_bytes, after: then } = std::mem::take(self);
        (!runs.is_empty()).then(|| Replies { runs, frames: frames.finish(), pending_bytes, then })
    }
}
