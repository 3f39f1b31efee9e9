//! The requests of one connection that are in the event loop, or are throttled on their way there.
//!
//! Invariants:
//! * requests keep their order, and a request that waited too long gets its error in that order;
//! * a request whose client has disconnected is dropped, unless the settings keep it;
//! * the event loop is notified once of a connection's end, and only if the connection was registered.
//!
//! See also: the limits (`request_throttler`), a full audit queue (`audit_gate`), the statistics of the replies
//! (`accounting`).

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::net::TcpStream;
use tokio::task::yield_now;

use super::audit_gate::AuditGate;
use crate::limits::request_throttler::ThrottlerShare;
use crate::limits::write_window::WriteWindow;
use crate::logs;
use crate::net::client::audit::AuditTrail;
use crate::net::client::port::ConnectionGuard;
use quorate_base::{Millis, SessionId};
use quorate_core::proto::{ErrorCode, Request};
use quorate_core::replica::conn::ConnectionCore;
use quorate_core::replica::event::{
    ClientRequest, CloseMode, ConnectionMessage, Event, NegotiatedSession, RequestKind,
};
use quorate_core::replica::read::LocalRequest;

#[derive(Default)]
pub(super) struct LoopRequests {
    /// Requests that wait because too many of all clients are in progress, each with the time of its arrival.
    throttled: VecDeque<(Instant, ClientRequest)>,
    /// Requests in the event loop, oldest first.
    in_flight: VecDeque<InFlightRequest>,
    /// Total bytes of the large ones.
    large_bytes: u64,
    /// This connection's share of the limits of all connections.
    pub(super) share: ThrottlerShare,
    pub(super) window: WriteWindow,
    /// Whether the event loop knows the connection.
    is_registered: bool,
    /// Events that are not sent yet; empty between two calls, so only its allocation is kept.
    events: Vec<Event>,
    /// `None` unless a request waits for room in the audit queue.
    pub(super) audit_gate: Option<Box<AuditGate>>,
    /// `None` until a request arrives while the audit log is enabled.
    audit_trail: Option<Box<AuditTrail>>,
}

/// A request that the event loop has not replied to.
pub(super) struct InFlightRequest {
    pub(super) sent_at: Instant,
    pub(super) is_update: bool,
    bytes: u32,
    /// The length of a large request, or else 0.
    large_bytes: u64,
    /// Whether the audit trail has a record for it.
    is_audited: bool,
}

impl LoopRequests {
    /// Returns the number of requests in the event loop.
    pub(super) fn in_flight_count(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn are_throttled(&self) -> bool {
        !self.throttled.is_empty()
    }

    /// Sends the events of a connection to the event loop, except for requests that must wait. Returns an error if the
    /// connection must be closed.
    pub(super) async fn send(
        &mut self,
        conn: &mut ConnectionCore,
        socket: &TcpStream,
        now: Instant,
        admitted: &ConnectionGuard,
    ) -> Result<(), CloseMode> {
        let clients = &admitted.clients;
        let stats = &clients.server.stats;
        conn.move_events(&mut self.events);

        if clients.is_audited() && logs::audit::must_wait() {
            let mut gate = self.audit_gate.take().unwrap_or_default();
            gate.hold(&mut self.events);
            self.audit_gate = Some(gate).filter(|gate| !gate.is_empty());
        } else if let Some(gate) = self.audit_gate.take() {
            gate.release(admitted.id, &mut self.events);
        }

        // Once a request is throttled, later ones queue behind it, even if the limit has been lifted.
        if clients.gate.throttles() || self.are_throttled() {
            self.throttle(conn.granted(), socket, now, admitted).await?;
        }

        if !self.events.is_empty() {
            clients.mark_queue();
        }

        // Count each event, and pass it on. The rate limit on sessions applies here, before the event loop has any work
        // with them.
        let mut events = std::mem::take(&mut self.events);
        for event in events.drain(..) {
            match &event {
                Event::ClientConnected(_, request) => {
                    // The server's own connection resumes a barred session, to close it for an administrator.
                    let is_super = conn.identities().iter().any(|id| id.scheme == "super");
                    if (!is_super && clients.is_barred(request.session, admitted.entry.from))
                        || !admitted.has_memory_for(request.session, conn.identities())
                        || !clients.try_admit_session(request.session)
                    {
                        stats.connections_rejected.add(1);
                        return Err(CloseMode::Immediate); // without a reply, as in ZooKeeper
                    }
                    self.is_registered = true;
                    stats.sessions_brought.add(u64::from(request.session != SessionId::NONE));
                    stats.connection_requests.add(1);
                }
                Event::Requests(_, requests) => {
                    self.record(requests, conn.granted(), now, admitted);
                    let backpressure = &clients.context.backpressure;
                    if backpressure.is_congested() {
                        let writes = requests
                            .iter()
                            .filter(|request| matches!(request.kind, RequestKind::Write { .. }));
                        let bytes = writes.map(|request| request.bytes as usize).sum();
                        Box::pin(backpressure.throttle(bytes)).await; // boxed, so that the task stays small
                    }
                }
                _ => {}
            }

            // Waits while the inbox is full, which stops this connection from reading.
            if clients.context.inbox.send(event).await.is_err() {
                return Err(CloseMode::Immediate);
            }
        }

        self.events = events; // keeps the allocation
        self.update_limits(admitted);
        Ok(())
    }

    /// Removes the requests from `events` that must wait, and adds those that may proceed now. Returns an error if one
    /// is stale.
    async fn throttle(
        &mut self,
        session: Option<NegotiatedSession>,
        socket: &TcpStream,
        now: Instant,
        admitted: &ConnectionGuard,
    ) -> Result<(), CloseMode> {
        let (gate, stats) = (&admitted.clients.gate, &admitted.clients.server.stats);
        let session_timeout = session.map_or(Duration::MAX, |session| session.timeout.as_duration());

        // Every request joins the queue, so that none overtakes an earlier one.
        for event in std::mem::take(&mut self.events) {
            match event {
                Event::Requests(_, requests) => {
                    self.throttled.extend(requests.into_iter().map(|request| (now, request)));
                }
                other => self.events.push(other),
            }
        }

        // Release requests from the front, as long as the limit allows.
        let mut ready = Vec::new();
        while let Some((queued_at, _)) = self.throttled.front() {
            let waited = queued_at.elapsed();
            if !gate.has_room(&self.share, self.in_flight.len() + ready.len()) {
                if gate.is_stale(waited, session_timeout, socket, stats).await {
                    return Err(CloseMode::Immediate);
                }
                break;
            }

            let Some((_, mut request)) = self.throttled.pop_front() else { break };

            // Closing a session is never throttled, as in ZooKeeper.
            let closes_session =
                matches!(&request.kind, RequestKind::Write { request: Request::CloseSession, .. });
            if gate.is_overdue(waited, session_timeout, stats) && !closes_session {
                // The error goes through the event loop, so that it keeps its place among the replies.
                request.kind = RequestKind::Local(LocalRequest::Error(ErrorCode::ThrottledOp));
            }
            ready.push(request);
        }

        if !ready.is_empty() {
            self.events.push(Event::Requests(admitted.id, ready));
        }
        Ok(())
    }

    /// Records requests that are sent to the event loop now.
    fn record(
        &mut self,
        requests: &[ClientRequest],
        session: Option<NegotiatedSession>,
        now: Instant,
        admitted: &ConnectionGuard,
    ) {
        let audited_session = session.filter(|_| admitted.clients.is_audited());
        for request in requests {
            let is_update = match &request.kind {
                RequestKind::Write { .. } | RequestKind::MalformedMulti { .. } => true,
                RequestKind::Sync(_) | RequestKind::Local(_) => false,
            };
            let large_bytes = if is_update { admitted.clients.gate.large_part(request.bytes) } else { 0 };
            self.large_bytes += large_bytes;
            let bytes = request.bytes;
            if is_update {
                self.window.on_write(now, bytes as usize);
            }

            let is_audited = audited_session.is_some_and(|granted| {
                let trail = self.audit_trail.get_or_insert_default();
                trail.on_submit(granted.session, admitted.entry.from.ip(), request)
            });
            self.in_flight.push_back(InFlightRequest {
                sent_at: now,
                is_update,
                bytes,
                large_bytes,
                is_audited,
            });
        }
    }

    /// Removes the oldest request in the event loop, which has this reply, and completes its audit record.
    pub(super) fn on_reply(&mut self, now: Instant, frame: Option<&[u8]>) -> Option<InFlightRequest> {
        let request = self.in_flight.pop_front()?;
        self.large_bytes -= request.large_bytes;
        if request.is_update {
            // The zxid follows the frame's length and the xid.
            let zxid = frame.and_then(|frame| frame.get(8..)?.first_chunk()).copied().map(i64::from_be_bytes);
            self.window.on_reply(now, request.bytes as usize, zxid);
        }
        if request.is_audited
            && let Some(trail) = &mut self.audit_trail
        {
            trail.on_reply(frame);
        }
        Some(request)
    }

    /// Queues the audit records of the replies so far.
    pub(super) fn flush_audit(&mut self) {
        if let Some(trail) = &mut self.audit_trail {
            trail.flush();
        }
    }

    /// Queues the last audit records of a connection that ends, with the results that have arrived.
    fn end_audit(&mut self, admitted: &ConnectionGuard) {
        let mut messages = Vec::new();
        admitted.entry.mailbox.try_recv_all(&mut messages);
        for message in &messages {
            if let ConnectionMessage::Replies(replies) = message {
                replies.each().for_each(|frame| _ = self.on_reply(Instant::now(), frame));
            }
        }
        self.audit_trail = None;
    }

    /// Releases the share of the limits that completed requests had taken.
    pub(super) fn update_limits(&mut self, admitted: &ConnectionGuard) {
        admitted.clients.gate.update(&mut self.share, self.in_flight.len(), self.large_bytes);
    }

    /// Notifies the event loop of the disconnect, if the connection was registered there, and removes its watches.
    pub(super) async fn disconnect(
        &mut self,
        conn: &mut ConnectionCore,
        now: Millis,
        admitted: &ConnectionGuard,
    ) {
        if self.audit_trail.is_some() {
            self.end_audit(admitted);
        }
        admitted.clients.gate.update(&mut self.share, 0, 0);
        admitted.log_if_evicted();
        let watches = conn.on_disconnect(now).map(Box::new); // boxed, so that the task stays small

        // The event loop knows only the connections whose connect request it has received.
        for event in conn.take_events() {
            if self.is_registered {
                drop(admitted.clients.context.inbox.send(event).await);
            }
        }

        // In portions, so that a client with many watches does not keep the worker from other tasks.
        let Some(mut watches) = watches else { return };
        while admitted.clients.server.service.watches.remove_portion(&mut watches) {
            yield_now().await;
        }
    }

    /// Frees memory that an idle connection does not need.
    pub(super) fn shrink(&mut self) {
        self.in_flight.shrink_to_fit();
        self.events.shrink_to_fit();
        self.audit_trail.iter_mut().for_each(|trail| trail.shrink());
    }
}
