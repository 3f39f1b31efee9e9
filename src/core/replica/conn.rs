//! One client's connection as a state machine: frames in, replies and watch events out.
//!
//! In: frames of the client, and messages of the event loop. Out: bytes for the client, events for the event loop, and
//! when and how the connection ends.
//!
//! Invariants:
//! * replies are sent in the order of the requests, one for each;
//! * while a request of this client is in the event loop, later ones get no reply: a read waits here (`waiting_reads`),
//!   or in the event loop if a write follows it, so that it sees exactly the earlier writes;
//! * a watch event is sent before any reply that includes its change, and after every reply of an earlier state.
//!
//! See also: sockets, frames and four-letter words (`net`), the content of replies (`read`), the order of writes
//! (`machine`).

pub mod auth_info;
pub mod context;
mod counts;
mod handshake;
mod keeper;
mod lease;
mod prefetch;
mod refusals;
mod requests;
pub mod sasl;
mod seen_zxid;
pub mod unsent;
mod waiting_reads;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use tracing::{debug, info};

use self::auth_info::{AuthInfo, TooManyIds};
use self::context::ServerContext;
use self::counts::SentCounts;
use self::keeper::Dialect;
use self::refusals::RefusalRewriter;
use self::sasl::LoginState;
use self::seen_zxid::SeenZxid;
use self::waiting_reads::WaitingRead;
use super::event::{AfterReply, CloseMode, ConnectionMessage, Event, NegotiatedSession};
use super::sessions::lease::SessionLease;
use crate::proto::reply_bytes::ReplyBytes;
use crate::proto::response::encode_notification;
use crate::proto::{Id, notice};
use crate::tree::{HINTS_MAX, Schemes};
use crate::watch::{ClosedWatches, Overflow, Watcher};
use quorate_base::{ConnId, Millis, Zxid};

/// High watermark of unsent replies: no further read is answered above it. It may be exceeded by the size of one reply,
/// and for reads that a write follows by that of [`READS_PER_HOLD`] replies.
const OUTPUT_HIGH_WATERMARK: usize = 256 << 10;
/// How many reads of one connection share a read lock of the tree before a writer can get it.
const READS_PER_HOLD: usize = HINTS_MAX;

/// The state of one client's connection.
#[derive(Debug)]
pub struct ConnectionCore {
    id: ConnId,
    service: Arc<ServerContext>,
    watcher: Arc<Watcher>,
    /// Whether a limit has dropped events or watches. No further reply is sent then.
    has_overflowed: bool,
    auth_info: AuthInfo,
    /// The schemes of the ensemble, which replace the settings on a guest; `None` on other servers.
    schemes: Option<Arc<Schemes>>,
    /// Whether the client has satisfied every required scheme.
    is_admitted: bool,
    login: LoginState,
    address: IpAddr,
    transport: Transport,
    state: ConnectionPhase,
    dialect: Dialect,
    refusals: RefusalRewriter,
    seen: SeenZxid,
    /// `None` before the session is granted, and if it needs no lease.
    lease: Option<Arc<SessionLease>>,
    accepted_at: Millis,
    /// Number of requests in the event loop without a reply.
    in_loop: usize,
    /// The size of the largest write among them. A read that waits behind them may have to return its data.
    largest_bytes: usize,
    /// Reads that wait behind the requests in the event loop.
    waiting_reads: VecDeque<WaitingRead>,
    /// Whether reads of the tree go to the event loop.
    holds_reads: bool,
    /// The sum of `pending_bytes` of all requests, in the event loop and waiting here.
    pending_bytes: usize,
    counts: SentCounts,
    last_operation: LastOperation,
    /// When activity was last reported to the event loop.
    touch_reported_at: Millis,
    last_traffic: Millis,
    /// Whether `last_traffic` came after that report.
    has_unreported_touch: bool,
    output: ReplyBytes,
    /// Size of the last write to the socket without its shared parts: the expected size of the next one.
    written_bytes: usize,
    events: Vec<Event>,
}

/// Whether a connection is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Plain,
    Tls {
        /// Whether `clientPort` takes TLS, whichever port the client has used. The membership publishes that port.
        has_tls_client_port: bool,
    },
}

/// The last operation of a connection, as `cons` shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastOperation {
    /// The last operation code, except for credentials; 0 before the first.
    pub op: i32,
    /// The client's last xid that is not negative, which excludes pings; -1 before the first.
    pub xid: i32,
    /// The zxid of the last reply; `Zxid::NONE` before the first.
    pub zxid: Zxid,
}

#[derive(Debug)]
enum ConnectionPhase {
    /// The first frame has not arrived.
    Handshake,
    /// The event loop decides about the session. Frames after the connect request wait here.
    AwaitingSession(Vec<Bytes>),
    /// The client has a session.
    Open(NegotiatedSession),
    /// The last request was read. Later frames are ignored, and pending requests still get their replies.
    Draining(NegotiatedSession),
    /// The connection must be closed, or is closed.
    Closed(CloseMode),
}

impl ConnectionCore {
    /// Creates the state of an accepted connection. The client's address is its first identity.
    pub fn new(now: Millis, id: ConnId, peer: IpAddr, service: Arc<ServerContext>) -> ConnectionCore {
        let auth_info = AuthInfo::new(peer);
        let watcher = service.watches.open(id, Arc::clone(auth_info.list()));
        let is_admitted = service.settings.schemes.has_required_scheme(auth_info.list());

        ConnectionCore {
            id,
            service,
            watcher,
            has_overflowed: false,
            auth_info,
            schemes: None,
            is_admitted,
            login: LoginState::default(),
            address: peer,
            transport: Transport::Plain,
            state: ConnectionPhase::Handshake,
            dialect: Dialect::ZooKeeper,
            refusals: RefusalRewriter::default(),
            seen: SeenZxid::new(),
            lease: None,
            accepted_at: now,
            in_loop: 0,
            largest_bytes: 0,
            waiting_reads: VecDeque::new(),
            holds_reads: false,
            pending_bytes: 0,
            counts: SentCounts::default(),
            last_operation: LastOperation { op: 0, xid: -1, zxid: Zxid::NONE },
            touch_reported_at: now,
            last_traffic: Millis(0),
            has_unreported_touch: false,
            output: ReplyBytes::default(),
            written_bytes: 0,
            events: Vec::new(),
        }
    }

    /// Sets the transport, which is plain by default.
    pub fn with_transport(self, transport: Transport) -> ConnectionCore {
        ConnectionCore { transport, ..self }
    }

    /// Adds authenticated identities. They apply to every request that is read after this call.
    pub fn add_auth(&mut self, ids: impl IntoIterator<Item = Id>) -> Result<(), TooManyIds> {
        self.pin_identities();
        ids.into_iter().try_for_each(|id| self.auth_info.add(id))?;
        self.is_admitted = self.is_admitted || self.schemes().has_required_scheme(self.auth_info.list());
        Ok(())
    }

    /// Returns the schemes by which the client may authenticate.
    fn schemes(&self) -> &Schemes {
        self.schemes.as_deref().unwrap_or(&self.service.settings.schemes)
    }

    pub fn id(&self) -> ConnId {
        self.id
    }

    pub fn accepted_at(&self) -> Millis {
        self.accepted_at
    }

    /// Returns the granted session, if there is one.
    pub fn granted(&self) -> Option<NegotiatedSession> {
        match self.state {
            ConnectionPhase::Open(granted) | ConnectionPhase::Draining(granted) => Some(granted),
            ConnectionPhase::Handshake | ConnectionPhase::AwaitingSession(_) | ConnectionPhase::Closed(_) => {
                None
            }
        }
    }

    /// Returns the client's identities. None is ever removed.
    pub fn identities(&self) -> &[Id] {
        self.auth_info.list()
    }

    pub fn last_operation(&self) -> LastOperation {
        self.last_operation
    }

    /// Handles complete frames, without their lengths, in order. Handles the first one, and further ones only while
    /// [`ConnectionCore::can_read`].
    pub fn on_frames(&mut self, now: Millis, frames: &mut impl Iterator<Item = Bytes>) {
        self.check_lease(now);

        // Reads are queued and answered in batches, each under one read lock of the tree.
        let mut next = frames.next();
        while let Some(frame) = next {
            self.take(now, frame);
            if self.waiting_reads.len() >= READS_PER_HOLD {
                self.answer_ready_reads();
            }
            next = if self.can_read() { frames.next() } else { None };
        }

        self.update_watcher_ids();
        self.answer_ready_reads();
        self.prefetch_nodes();
        self.flush_op_counts();
    }

    /// Handles one frame, without its length.
    pub fn on_frame(&mut self, now: Millis, frame: Bytes) {
        self.on_frames(now, &mut std::iter::once(frame));
    }

    /// Records activity of a client whose requests are handled later.
    pub fn on_activity(&mut self, now: Millis) {
        if self.check_lease(now) && matches!(self.state, ConnectionPhase::Open(_)) {
            self.touch(now);
        }
    }

    /// Handles a message of the event loop.
    pub fn on_message(&mut self, now: Millis, message: ConnectionMessage) {
        self.check_lease(now);
        if let ConnectionPhase::Closed(_) = self.state {
            return;
        }

        match message {
            ConnectionMessage::Schemes(schemes) => {
                self.is_admitted = schemes.has_required_scheme(self.auth_info.list());
                self.schemes = Some(schemes);
            }
            ConnectionMessage::Keeper(offer) => self.dialect = Dialect::Offered(offer),
            ConnectionMessage::Lease(lease) => self.lease = Some(lease),
            ConnectionMessage::HoldReads => self.holds_reads = true,
            ConnectionMessage::ReleaseReads => self.holds_reads = false,
            // The lease was checked above.
            ConnectionMessage::CheckLease => {}
            ConnectionMessage::Connected(response) => self.on_connected(now, &response),
            ConnectionMessage::Replies(replies) => self.on_replies(&replies),
            ConnectionMessage::Notify(zxid) => self.drain(zxid),
            ConnectionMessage::Notice => _ = self.output.own.raw(&encode_notification(&notice::event())),
            ConnectionMessage::LockWriteRefused => self.on_lock_write_refused(),
            ConnectionMessage::Disconnect(reason) => {
                debug!(conn = %self.id, %reason, "closing client connection");
                self.state = ConnectionPhase::Closed(reason.mode());
            }
            ConnectionMessage::Close(closing) => self.state = ConnectionPhase::Closed(closing),
        }
    }

    /// Closes a connection that got no session in time or has no lease, or reports activity. Called at the `deadline`.
    pub fn on_tick(&mut self, now: Millis) {
        self.check_lease(now);
        match self.state {
            ConnectionPhase::Handshake | ConnectionPhase::AwaitingSession(_) => {
                if now >= self.accepted_at + self.service.settings.session_wait {
                    self.state = ConnectionPhase::Closed(CloseMode::Immediate);
                }
            }
            ConnectionPhase::Open(_) | ConnectionPhase::Draining(_) => {
                if now >= self.touch_due() {
                    self.report_touch(now);
                }
            }
            ConnectionPhase::Closed(_) => {}
        }
    }

    /// Returns when `on_tick` must be called; `None` if it need not be.
    pub fn deadline(&self) -> Option<Millis> {
        match self.state {
            ConnectionPhase::Handshake | ConnectionPhase::AwaitingSession(_) => {
                Some(self.accepted_at + self.service.settings.session_wait)
            }
            ConnectionPhase::Open(_) | ConnectionPhase::Draining(_) => self
                .has_unreported_touch
                .then(|| self.touch_due())
                .into_iter()
                .chain(self.lease_deadline())
                .min(),
            ConnectionPhase::Closed(_) => None,
        }
    }

    /// Handles a disconnect: notifies the event loop, and removes a first portion of the watches. Returns the others,
    /// for [`remove_portion`](crate::watch::Watches::remove_portion).
    pub fn on_disconnect(&mut self, now: Millis) -> Option<ClosedWatches> {
        // Reported first: after `ClientDisconnected` the event loop no longer knows this connection's session.
        self.report_touch(now);
        self.state = ConnectionPhase::Closed(CloseMode::Immediate);
        self.events.push(Event::ClientDisconnected(self.id));
        self.service.relays.remove(self.id);

        let mut closed = self.service.watches.close(&self.watcher);
        self.service.watches.remove_portion(&mut closed).then_some(closed)
    }

    /// Returns whether more may be read from the socket: not while the client waits for its session, or has too many
    /// pending requests or unsent replies.
    #[inline]
    pub fn can_read(&self) -> bool {
        match self.state {
            ConnectionPhase::Handshake | ConnectionPhase::Draining(_) => true,
            ConnectionPhase::Open(_) => {
                self.in_loop + self.waiting_reads.len() < self.service.settings.pending_max
                    && self.pending_bytes
                        < self.service.unsent.limit(self.service.settings.pending_high_watermark)
                    && self.has_output_room()
            }
            ConnectionPhase::AwaitingSession(_) | ConnectionPhase::Closed(_) => false,
        }
    }

    #[inline]
    fn has_output_room(&self) -> bool {
        self.output.len() < self.service.unsent.limit(OUTPUT_HIGH_WATERMARK)
    }

    /// Returns the size of the pending requests and of their expected replies.
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Takes the bytes for the client. There are more as long as the connection
    /// [`has ready reads`](ConnectionCore::has_ready_reads).
    #[inline]
    pub fn take_bytes(&mut self) -> ReplyBytes {
        self.answer_ready_reads();

        let bytes = std::mem::take(&mut self.output);
        if self.has_overflowed || self.watcher.is_discarded() {
            // The replies may show changes whose events are missing.
            self.state = ConnectionPhase::Closed(CloseMode::Immediate);
            return ReplyBytes::default();
        }
        if !bytes.is_empty() {
            self.written_bytes = bytes.own.bytes.len();
        }
        bytes
    }

    /// Returns whether there are bytes for the client that can be sent together with the next reply of the event loop.
    #[inline]
    pub fn may_delay_write(&self) -> bool {
        !self.output.is_empty() && self.in_loop > 0 && self.can_read()
    }

    /// Returns how many reads wait behind requests in the event loop.
    pub fn behind_count(&self) -> usize {
        self.waiting_reads.len()
    }

    /// Takes the events for the event loop, in order.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Appends the events for the event loop to `target`.
    pub fn move_events(&mut self, target: &mut Vec<Event>) {
        target.append(&mut self.events);
    }

    /// Returns whether and how the connection ends. A graceful close first writes the bytes taken so far.
    pub fn closing(&self) -> Option<CloseMode> {
        match self.state {
            ConnectionPhase::Closed(closing) => Some(closing),
            ConnectionPhase::Handshake
            | ConnectionPhase::AwaitingSession(_)
            | ConnectionPhase::Open(_)
            | ConnectionPhase::Draining(_) => None,
        }
    }

    fn take(&mut self, now: Millis, frame: Bytes) {
        match &mut self.state {
            ConnectionPhase::Handshake => self.on_connect(now, frame),
            ConnectionPhase::AwaitingSession(early) => early.push(frame),
            ConnectionPhase::Draining(_) | ConnectionPhase::Closed(_) => {}
            ConnectionPhase::Open(_) => {
                let bytes = frame.len();
                if let Some((xid, kind)) = self.on_request(now, frame) {
                    self.enqueue(now, xid, kind, bytes);
                }
            }
        }
    }

    #[inline]
    fn drain(&mut self, zxid: Zxid) {
        match self.watcher.drain(zxid, &mut self.output.own.bytes) {
            Ok(count) => self.counts.events += count,
            Err(error) => {
                // Without a rate limit: each connection logs this once, after megabytes of requests or events. An
                // eviction is logged by the server, which knows the client's port and users.
                if error == Overflow::Budget && self.closing().is_none() {
                    info!(conn = %self.id, %error, "closing client connection");
                }
                self.has_overflowed = true;
                self.state = ConnectionPhase::Closed(CloseMode::Immediate);
            }
        }
    }

    #[inline]
    fn after_reply(&mut self, after: AfterReply) {
        // A draining connection reads no more requests, so it closes after its last reply.
        let is_last = matches!(self.state, ConnectionPhase::Draining(_))
            && self.in_loop == 0
            && self.waiting_reads.is_empty();
        if is_last || after == AfterReply::Close {
            self.state = ConnectionPhase::Closed(self.close_after_reply());
        }
    }

    fn start_draining(&mut self) {
        if let ConnectionPhase::Open(granted) = self.state {
            self.state = ConnectionPhase::Draining(granted);
        }
    }
}
