//! The queue of each client's requests: when one may start, and when it gets its reply.
//!
//! Invariants:
//! * a request gets its reply only after every earlier one of its client;
//! * a read sees every earlier write of its client, and no later one;
//! * a sync waits for no earlier sync, but never passes an earlier write.
//!
//! See also: ordering the writes of all clients (`lead`).

use std::collections::VecDeque;
use std::sync::Arc;

use super::{Client, Clients, SessionKind};
use crate::proto::{Id, Request};
use crate::replica::event::{AfterReply, ClientRequest, RequestKind};
use crate::replica::keeper::reply::ReplyShape;
use crate::replica::limits::lock_writes::may_be_of_lock;
use crate::replica::read::{LocalRequest, Reply};
use quorate_base::{ConnId, SessionId, Zxid};

/// A queued request.
#[derive(Debug)]
pub(super) struct PendingRequest {
    xid: i32,
    pending_bytes: u32,
    /// Whether it is a write that may be a lock's.
    is_of_lock: bool,
    pub is_fence_sync: bool,
    pub state: RequestState,
}

/// The identities with which a request is executed.
type AuthIds = Arc<Vec<Id>>;

#[derive(Debug)]
pub(super) enum RequestState {
    /// A write that is queued until earlier syncs complete, so that they cannot observe it; or a sync behind such a write.
    Blocked(Box<RequestKind>, AuthIds),
    /// A pending write. Only those of ClickHouse Keeper have a shape.
    Writing(Option<Box<ReplyShape>>),
    /// A pending sync, with its path.
    Syncing(Option<String>, AuthIds),
    /// A request without a txn, which is executed once it is the oldest.
    Ready(LocalRequest, AuthIds),
    /// A completed write, with the zxid of its reply.
    Answered(Zxid, Box<Reply>),
}

/// The next step for a client's oldest request.
#[derive(Debug)]
pub enum NextRequest {
    /// A completed write. Its reply is already buffered.
    Replied,
    /// A request to execute on the current tree.
    Read {
        xid: i32,
        /// The connection's identities when the request was read.
        identities: AuthIds,
        local: LocalRequest,
    },
}

/// A write or sync that may start.
#[derive(Debug)]
pub struct RunnableRequest {
    pub session: SessionId,
    pub xid: i32,
    /// The connection's identities when the request was read.
    pub identities: AuthIds,
    pub kind: RequestKind,
}

impl Clients {
    /// Returns the number of queued requests.
    pub fn pending_count(&self) -> usize {
        self.by_conn.values().map(|client| client.pending.len()).sum()
    }

    /// Queues a request, and returns it if it can start at once.
    pub fn push(&mut self, conn: ConnId, request: ClientRequest) -> Option<RunnableRequest> {
        let client = self.by_conn.get_mut(&conn)?;
        let ClientRequest { xid, bytes: _, pending_bytes, kind, identities } = request;
        let is_of_lock = matches!(&kind, RequestKind::Write { request, .. } if may_be_of_lock(request));
        let is_blocked = client.blocked > 0 || client.must_await_syncs(&kind);
        let (state, start) = match kind {
            RequestKind::Local(local) => (RequestState::Ready(local, identities), None),
            kind if is_blocked => (RequestState::Blocked(Box::new(kind), identities), None),
            kind => client.initial_state(xid, kind, identities),
        };

        if let RequestState::Syncing(..) = state {
            self.syncs.push_back(conn);
        }

        client.count(&state);
        client.pending.push_back(PendingRequest {
            xid,
            pending_bytes,
            is_of_lock,
            is_fence_sync: false,
            state,
        });
        start
    }

    /// Completes the client's oldest pending write, with a reply that has the zxid `state`. Returns whether the client
    /// needs a flush: further requests are ready, or its connection closes.
    pub fn complete_write(
        &mut self,
        conn: ConnId,
        state: Zxid,
        answer: impl FnOnce(i32, Option<&ReplyShape>) -> Reply,
    ) -> bool {
        let Some(client) = self.by_conn.get_mut(&conn) else { return false };

        // Usually the write is the client's oldest request, and its reply is buffered at once.
        if let Some(request) =
            client.pending.pop_front_if(|request| matches!(request.state, RequestState::Writing(_)))
        {
            client.replies.release(request.pending_bytes);
            client.queue_reply(conn, &mut self.replied, state, &answer(request.xid, request.state.shape()));
            return client.replies.after == AfterReply::Close
                || client.pending.front().is_some_and(PendingRequest::is_ready);
        }

        // An earlier request has no reply yet, so this one must wait.
        let request =
            client.pending.iter_mut().find(|request| matches!(request.state, RequestState::Writing(_)));
        let request = request.expect("a completed write has a pending request");
        request.state = RequestState::Answered(state, Box::new(answer(request.xid, request.state.shape())));
        false
    }

    /// Returns whether the client's oldest pending write may be a lock's.
    pub fn is_next_write_of_lock(&self, conn: ConnId) -> bool {
        let mut pending = self.by_conn.get(&conn).into_iter().flat_map(|client| &client.pending);
        pending.find(|it| matches!(it.state, RequestState::Writing(_))).is_some_and(|write| write.is_of_lock)
    }

    /// Buffers the reply to the client's oldest request.
    pub fn queue_reply(&mut self, conn: ConnId, state: Zxid, answer: &Reply) {
        if let Some(client) = self.by_conn.get_mut(&conn) {
            client.queue_reply(conn, &mut self.replied, state, answer);
        }
    }

    /// Returns whether the client has reads behind its writes, which must see exactly those writes.
    pub fn has_pending_reads(&self, conn: ConnId) -> bool {
        self.by_conn.get(&conn).is_some_and(|client| client.reading + client.syncing + client.blocked > 0)
    }

    /// Returns the session of each pending sync, oldest first; [`SessionId::NONE`] if its client has gone.
    pub fn syncing_sessions(&self) -> impl Iterator<Item = SessionId> {
        self.syncs.iter().map(|conn| self.client(*conn).map_or(SessionId::NONE, |client| client.session))
    }

    /// Completes the oldest sync, and returns its connection. The reply may have to wait for earlier ones, and then
    /// gets the zxid of the tree at that time, since the zxids of replies never decrease.
    pub fn complete_sync(&mut self) -> ConnId {
        let conn = self.syncs.pop_front().expect("a completed sync has a connection in the queue");
        let Some(client) = self.by_conn.get_mut(&conn) else { return conn };

        // The sync becomes a read, which no longer blocks the writes behind it.
        let pending = &mut client.pending;
        let request = pending.iter_mut().find(|request| matches!(request.state, RequestState::Syncing(..)));
        let request = request.expect("a completed sync has a pending request");
        if let RequestState::Syncing(path, identities) = &mut request.state {
            let sync = Request::Sync { path: path.take() };
            request.state = RequestState::Ready(LocalRequest::Read(sync), Arc::clone(identities));
            client.syncing -= 1;
            client.reading += 1;
        }
        conn
    }

    /// Takes the client's oldest request if it can be answered.
    pub fn take_ready(&mut self, conn: ConnId) -> Option<NextRequest> {
        let client = self.by_conn.get_mut(&conn)?;
        let is_held = |state: &RequestState| {
            self.barriers.holds(client.session)
                && matches!(state, RequestState::Ready(local, _) if local.shows_tree())
        };
        let PendingRequest { xid, pending_bytes, state, .. } =
            client.pending.pop_front_if(|request| request.is_ready() && !is_held(&request.state))?;
        client.replies.release(pending_bytes);

        match state {
            RequestState::Answered(state, answer) => {
                self.queue_reply(conn, state, &answer);
                Some(NextRequest::Replied)
            }
            RequestState::Ready(local, identities) => {
                client.reading -= 1;
                Some(NextRequest::Read { xid, identities, local })
            }
            RequestState::Blocked(..) | RequestState::Writing(_) | RequestState::Syncing(..) => None,
        }
    }

    /// Takes the client's oldest blocked request, if it can start now.
    pub fn take_unblocked(&mut self, conn: ConnId) -> Option<RunnableRequest> {
        let client = self.by_conn.get_mut(&conn).filter(|client| client.blocked > 0)?;
        let (index, xid, kind, identities) =
            client.pending.iter().enumerate().find_map(|(index, request)| {
                let RequestState::Blocked(kind, identities) = &request.state else { return None };
                Some((index, request.xid, kind, identities))
            })?;
        if client.must_await_syncs(kind) {
            return None;
        }

        let (state, start) = client.initial_state(xid, RequestKind::clone(kind), Arc::clone(identities));
        if let RequestState::Syncing(..) = state {
            self.syncs.push_back(conn);
        }
        client.blocked -= 1;
        client.count(&state);
        client.pending[index].state = state;
        start
    }
}

impl Client {
    /// Returns whether a request must wait for the syncs that have started: the state that a sync returns must not include
    /// later writes of the client.
    fn must_await_syncs(&self, kind: &RequestKind) -> bool {
        self.syncing > 0 && !matches!(kind, RequestKind::Sync(_))
    }

    /// Counts a request that enters this state. The counters save a scan of the queue for each request and each txn.
    fn count(&mut self, state: &RequestState) {
        match state {
            RequestState::Blocked(..) => self.blocked += 1,
            RequestState::Syncing(..) => self.syncing += 1,
            RequestState::Ready(..) => self.reading += 1,
            RequestState::Writing(_) | RequestState::Answered(..) => {}
        }
    }

    fn queue_reply(&mut self, conn: ConnId, replied: &mut VecDeque<ConnId>, state: Zxid, answer: &Reply) {
        if self.replies.is_empty() {
            replied.push_back(conn);
        }
        self.replies.add(state, answer, self.pending.len());
    }

    /// Returns the initial state of a request, and the request itself if it must be submitted. A local session is
    /// closed without a txn.
    fn initial_state(
        &self,
        xid: i32,
        kind: RequestKind,
        identities: AuthIds,
    ) -> (RequestState, Option<RunnableRequest>) {
        let state = match &kind {
            RequestKind::Write { request: Request::CloseSession, .. }
                if self.session_kind == SessionKind::Local =>
            {
                return (RequestState::Ready(LocalRequest::CloseSession, identities), None);
            }
            RequestKind::Write { request, .. } => RequestState::Writing(ReplyShape::of(request)),
            RequestKind::MalformedMulti { .. } => RequestState::Writing(None),
            RequestKind::Sync(path) => RequestState::Syncing(path.clone(), Arc::clone(&identities)),
            RequestKind::Local(local) => RequestState::Ready(local.clone(), Arc::clone(&identities)),
        };
        (state, Some(RunnableRequest { session: self.session, xid, identities, kind }))
    }
}

impl PendingRequest {
    /// Returns whether the request can be answered once it is the oldest.
    fn is_ready(&self) -> bool {
        match self.state {
            RequestState::Ready(..) | RequestState::Answered(..) => true,
            RequestState::Blocked(..) | RequestState::Writing(_) | RequestState::Syncing(..) => false,
        }
    }
}

impl RequestState {
    fn shape(&self) -> Option<&ReplyShape> {
        let RequestState::Writing(shape) = self else { return None };
        shape.as_deref()
    }
}
