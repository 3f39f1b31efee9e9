//! Reads that wait behind requests in the event loop, and are answered by the connection's task, in batches.
//!
//! Invariants:
//! * a read sees every earlier write of its client, and no later one: when a write arrives while a read waits, the read
//!   goes to the event loop before it;
//! * the replies of one batch fill one write to the socket, except for reads before a client's write.
//!
//! See also: the content of replies (`read`).

use std::sync::Arc;

use super::seen_zxid::ZxidUse;
use super::{ConnectionCore, ConnectionPhase, OUTPUT_HIGH_WATERMARK, READS_PER_HOLD};
use crate::proto::reply_bytes::SHARED_BYTES_MIN;
use crate::proto::response::{encode_reply, encode_reply_with};
use crate::proto::{Id, ReplyHeader, Request, Response};
use crate::replica::event::{AfterReply, ClientRequest, CloseMode, Event, Replies, RequestKind};
use crate::replica::read::{self, LocalRequest, ReadContext, Reply};
use crate::tree::{Hint, Hints, PrefetchDepth, Tree};
use quorate_base::{Millis, SessionId, Zxid};

/// Number of further requests for which memory is allocated with the second one.
const REQUESTS_EXPECTED: usize = 15;
/// With fewer pending requests than this, the size of the replies is not estimated.
const REQUESTS_FEW: usize = 32;

/// A read that waits until earlier requests return from the event loop.
#[derive(Debug)]
pub(super) struct WaitingRead {
    xid: i32,
    local: LocalRequest,
    /// The identities at the time of the request, if a credential has followed it. Otherwise the connection's apply.
    identities: Option<Arc<Vec<Id>>>,
    /// Request size in bytes, plus the estimated reply.
    bytes: u32,
    arrived: Millis,
}

impl ConnectionCore {
    /// Submits a request to the event loop, or queues a read behind the requests that are there.
    pub(super) fn enqueue(&mut self, now: Millis, xid: i32, kind: RequestKind, bytes: usize) {
        match kind {
            RequestKind::Local(local) => {
                let bytes = clamped(bytes + self.reply_bytes(&local));
                self.pending_bytes += bytes as usize;
                if self.holds_reads && local.shows_tree() {
                    self.send_waiting_reads();
                    return self.send_read(xid, local, bytes, Arc::clone(self.auth_info.list()));
                }
                let read = WaitingRead { xid, local, identities: None, bytes, arrived: now };
                self.waiting_reads.push_back(read);
            }
            RequestKind::Write { .. } | RequestKind::MalformedMulti { .. } | RequestKind::Sync(_) => {
                // The waiting reads must not see this write.
                self.send_waiting_reads();

                // A learner forwards the identities with each write.
                let pending_bytes = clamped(bytes + self.auth_info.bytes());
                self.pending_bytes += pending_bytes as usize;
                self.largest_bytes = self.largest_bytes.max(bytes);
                let (bytes, identities) = (clamped(bytes), Arc::clone(self.auth_info.list()));
                self.send(ClientRequest { xid, bytes, pending_bytes, kind, identities });
            }
        }
    }

    /// Passes the reads that wait here to the event loop.
    pub(super) fn send_waiting_reads(&mut self) {
        // Reads that are ready are answered first, even above the high watermark. Otherwise the event loop
        // would have to answer them, and all clients would wait.
        while self.has_ready_reads() {
            self.answer_read_batch();
        }

        while let Some(WaitingRead { xid, local, identities, bytes, .. }) = self.waiting_reads.pop_front() {
            let identities = identities.unwrap_or_else(|| Arc::clone(self.auth_info.list()));
            self.send_read(xid, local, bytes, identities);
        }
    }

    /// Sends the replies of the event loop, and answers the reads that have waited behind them.
    pub(super) fn on_replies(&mut self, replies: &Replies) {
        let in_loop = self.in_loop.checked_sub(replies.count());
        self.in_loop = in_loop.expect("every reply has a request in the event loop");
        self.pending_bytes -= replies.pending_bytes;

        let mut remaining = &replies.frames[..];
        self.output.own.reserve(remaining.len());

        // The events of a change precede the first reply that includes it.
        for run in &replies.runs {
            self.drain(run.state);
            self.last_operation.zxid = run.state;
            let (frames, rest) = remaining.split_at(run.bytes);
            self.refusals.copy(&self.seen.on_run(run, frames), &mut self.output.own);
            if let Some(reply) = &run.large {
                encode_reply(reply.header, &reply.response, &mut self.output);

                // The reply is withheld, so the client would take the next one for it.
                if reply.then == AfterReply::Close {
                    return self.after_reply(reply.then);
                }
            }
            remaining = rest;
        }

        if self.in_loop == 0 {
            self.largest_bytes = 0;
        }
        self.after_reply(replies.then);

        // Reads that waited behind these replies can run once the event loop has no more requests of this
        // client.
        self.answer_ready_reads();
    }

    /// Gives the waiting reads the current identities, so that the next credential does not count for them.
    pub(super) fn pin_identities(&mut self) {
        // The credential then copies the list. The old one counts as pending until the last of these reads is answered.
        let mut list_bytes = clamped(self.auth_info.bytes());

        // Reads before the previous credential have theirs already.
        for read in self.waiting_reads.iter_mut().rev().take_while(|read| read.identities.is_none()) {
            read.identities = Some(match read.local {
                // These need no identities, and another reference would make the credential copy the list.
                LocalRequest::HeaderOnly { .. } | LocalRequest::Sasl { .. } => Arc::default(),
                LocalRequest::Read(_)
                | LocalRequest::Keeper(_)
                | LocalRequest::MaskedMembership(_)
                | LocalRequest::Error(_)
                | LocalRequest::RefusedLockWrite
                | LocalRequest::FencedMulti(_)
                | LocalRequest::CloseSession => {
                    let added = std::mem::take(&mut list_bytes).min(u32::MAX - read.bytes);
                    read.bytes += added;
                    self.pending_bytes += added as usize;
                    Arc::clone(self.auth_info.list())
                }
            });
        }
    }

    /// Returns how many bytes the reply to a read counts against this connection. If a write follows the read, the
    /// event loop answers it even if the client does not read its replies, so the limit must apply to the requests.
    fn reply_bytes(&self, local: &LocalRequest) -> usize {
        if self.in_loop == 0 || self.in_loop + self.waiting_reads.len() < REQUESTS_FEW {
            return 0;
        }
        let bytes =
            self.service.tree.read(|tree| read::estimate_reply_bytes(tree, local, self.largest_bytes));
        bytes.min(self.service.settings.backlog_bytes_max())
    }

    fn send_read(&mut self, xid: i32, local: LocalRequest, bytes: u32, identities: Arc<Vec<Id>>) {
        self.seen.on_submitted(self.in_loop, ZxidUse::of(xid, &local));
        let kind = RequestKind::Local(local);
        self.send(ClientRequest { xid, bytes, pending_bytes: bytes, kind, identities });
    }

    fn send(&mut self, request: ClientRequest) {
        self.in_loop += 1;
        self.refusals.on_request(request.xid, &request.kind);
        match self.events.last_mut() {
            Some(Event::Requests(_, requests)) => {
                if requests.len() == 1 {
                    requests.reserve(REQUESTS_EXPECTED);
                }
                requests.push(request);
            }
            Some(_) | None => self.events.push(Event::Requests(self.id, vec![request])),
        }
    }

    /// Returns whether a read can be answered as soon as there is capacity.
    #[inline]
    pub fn has_ready_reads(&self) -> bool {
        let is_open = matches!(self.state, ConnectionPhase::Open(_) | ConnectionPhase::Draining(_));
        is_open && self.in_loop == 0 && !self.waiting_reads.is_empty()
    }

    /// Answers the reads that no earlier request holds up, until the output reaches its high watermark.
    #[inline]
    pub(super) fn answer_ready_reads(&mut self) {
        while self.has_ready_reads() && self.has_output_room() {
            self.answer_read_batch();
            // Other connections get their turns between the portions.
            if self.waiting_reads.front().is_some_and(|read| read.local.is_long_read()) {
                break;
            }
        }
    }

    /// Answers one read, and others under the same read lock until the replies fill a write.
    fn answer_read_batch(&mut self) {
        let service = Arc::clone(&self.service);

        // Reserves the size of the last write to the socket, since a buffer that grows in steps is copied each time.
        if self.waiting_reads.len() > 1 {
            let expected = self.written_bytes.min(service.unsent.limit(OUTPUT_HIGH_WATERMARK));
            self.output.own.reserve(expected.saturating_sub(self.output.len()));
        }

        if let Some(large) = service.tree.read(|tree| self.answer_under_lock(tree)) {
            self.send_reply(&large);
        }
    }

    /// Answers a batch of reads. A large reply ends it, and is returned to be encoded without the lock.
    fn answer_under_lock(&mut self, tree: &Tree) -> Option<Reply> {
        if tree.last_processed() < self.last_operation.zxid {
            // While there was no leader, the client has read txns of the log that were not committed. The event loop is
            // about to close the connection, too.
            self.state = ConnectionPhase::Closed(CloseMode::Immediate);
            return None;
        }

        // The nodes of the whole batch are prefetched first, so that their cache misses overlap.
        let hints = (self.waiting_reads.len() > 1).then(|| {
            Hints::new(tree, PrefetchDepth::Node, self.waiting_reads.iter().map(|read| read.local.path()))
        });

        for at in 0..READS_PER_HOLD {
            let mut read = self.waiting_reads.pop_front()?;

            // A long `setWatches` stays at the front of the queue, and the lock is released after each portion.
            if let Some(portion) = read.local.take_portion() {
                read::execute(tree, &self.read_context(&read), read.xid, &portion, None);
                self.waiting_reads.push_front(read);
                break;
            }

            if read.local.is_long_read() && self.advance(tree, &mut read) {
                self.waiting_reads.push_front(read);
                break;
            }

            self.pending_bytes -= read.bytes as usize;
            let large = self.answer(tree, &read, hints.as_ref().and_then(|hints| hints.at(at)));
            if large.is_some() || !self.has_ready_reads() || !self.has_output_room() {
                return large;
            }
        }
        None
    }

    /// Executes a portion of a long multiRead. Returns `false` if its reply is next.
    fn advance(&self, tree: &Tree, read: &mut WaitingRead) -> bool {
        // The context borrows the rest of `read`.
        let mut local = std::mem::replace(&mut read.local, LocalRequest::Read(Request::Ping));
        let has_advanced = local.advance(tree, &self.read_context(read));
        read.local = local;
        has_advanced
    }

    fn read_context<'a>(&'a self, read: &'a WaitingRead) -> ReadContext<'a> {
        ReadContext {
            now: read.arrived,
            session: self.granted().map_or(SessionId::NONE, |granted| granted.session),
            identities: read.identities.as_ref().unwrap_or(self.auth_info.list()),
            service: &self.service,
            watcher: &self.watcher,
        }
    }

    /// Executes a read, and sends its reply unless that is large.
    fn answer(&mut self, tree: &Tree, read: &WaitingRead, hint: Option<Hint<'_>>) -> Option<Reply> {
        let context = self.read_context(read);

        // Most reads are `getData`, whose data is encoded straight from the tree.
        let mut failure = None;
        if let LocalRequest::Read(Request::GetData(request)) = &read.local
            && let Ok(node) = read::data(tree, &context, request, hint)
                .map_err(|code| failure = Some(LocalRequest::Error(code)))
        {
            let zxid = self.seen.on_reply(ZxidUse::of(read.xid, &read.local), tree.last_processed());
            let header = ReplyHeader { xid: read.xid, zxid, err: 0 };
            self.begin_reply(header.zxid, read.arrived);
            let path = request.path.as_deref().unwrap_or_default();
            self.counts.namespaces.add_read(path, node.data().map_or(0, <[u8]>::len));

            // Large data is shared instead of copied, and its reply is encoded after the lock is released.
            if node.data().is_some_and(|data| data.len() >= SHARED_BYTES_MIN) {
                let response = Response::Data { data: node.data_for_reply(), stat: node.stat() };
                return Some(Reply { header, response, then: AfterReply::KeepOpen });
            }

            encode_reply_with(header, &mut self.output, |out| {
                out.buffer(node.data());
                node.stat().encode(out);
            });
            self.after_reply(AfterReply::KeepOpen);
            return None;
        }

        // A `getData` that has failed above is not repeated, since a fence would count it twice.
        let mut reply =
            read::execute(tree, &context, read.xid, failure.as_ref().unwrap_or(&read.local), hint);
        reply.header.zxid = self.seen.on_reply(ZxidUse::of(read.xid, &read.local), reply.header.zxid);
        self.begin_reply(tree.last_processed(), read.arrived);
        read::count(tree, &read.local, &reply, &mut self.counts.namespaces);
        if reply.response.is_large() {
            return Some(reply);
        }
        self.send_reply(&reply);
        None
    }

    fn send_reply(&mut self, reply: &Reply) {
        encode_reply(reply.header, &reply.response, &mut self.output);
        self.after_reply(reply.then);
    }

    /// Sends the watch events up to the zxid `state` before the reply, and counts the read, which arrived at `arrived`.
    fn begin_reply(&mut self, state: Zxid, arrived: Millis) {
        self.drain(state);
        self.last_operation.zxid = state;
        self.counts.on_read(arrived);
    }
}

/// Limits a size to the type in which it is counted until the reply.
fn clamped(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}
