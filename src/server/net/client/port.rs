//! The connections of the client port: their list and their limits.
//!
//! Invariants:
//! * a connection counts against the limits until its guard is dropped, however it ends.
//!
//! See also: accepting (`accept`), the task of one connection (`connection`), its shared state (`entry`).

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::startup::memory_limit::MemoryShares;
use quorate_api::inspection::Client;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::{info, warn};

use super::barred_sessions::BarredSessions;
use super::entry::ConnectionEntry;
use super::traffic::TrafficProbes;
use crate::config::{ConnectionSettings, X509};
use crate::handle::ServerHandle;
use crate::limits::backpressure::Backpressure;
use crate::limits::leaks::SessionRefusals;
use crate::limits::request_budget::RequestBudget;
use crate::limits::request_throttler::RequestThrottler;
use crate::limits::shared_parts::SharedParts;
use crate::limits::token_bucket::{SessionRequest, TokenBucket};
use crate::logs;
use crate::monitors::session_recorder::SessionRecorder;
use crate::net::lock;
use crate::net::workers::Workers;
use quorate_base::{ConnId, SessionId, Zxid};
use quorate_core::replica::RELAY_WAIT;
use quorate_core::replica::event::{CloseMode, ConnectionMessage, Event};
use quorate_security::sasl::DigestMd5;

/// The settings and queues that only connections need.
pub struct ClientPortContext {
    pub limits: ConnectionSettings,
    /// Whether new sessions are global or local.
    pub new_sessions: SessionRequest,
    /// How a client's certificate becomes an identity.
    pub x509: X509,
    /// The users of clients; `None` without DIGEST-MD5.
    pub sasl_users: Option<Arc<DigestMd5>>,
    pub inbox: mpsc::Sender<Event>,
    pub backpressure: Arc<Backpressure>,
    pub workers: Workers,
}

/// The client port: its connections and the limits that they share.
pub struct ClientPort {
    pub server: Arc<ServerHandle>,
    pub context: ClientPortContext,
    pub(super) request_budget: RequestBudget,
    pub(super) shared_parts: SharedParts,
    pub(crate) refusals: SessionRefusals,
    pub(super) barred_sessions: Mutex<BarredSessions>,
    pub traffic: TrafficProbes,
    pub recorder: SessionRecorder,
    is_serving: AtomicBool,
    /// When the port last began to serve; `None` if it never has.
    opened_at: Mutex<Option<Instant>>,
    /// When the port last stopped serving; `None` if it never has.
    closed_at: Mutex<Option<Instant>>,
    is_draining: AtomicBool,
    /// The number of drains: only the latest one may end the drain.
    drains: AtomicU64,
    is_reading_stopped: AtomicBool,
    next: AtomicU64,
    /// `maxClientCnxns` and `maxCnxns`, which can change at runtime.
    per_address_max: AtomicU32,
    total_max: AtomicU32,
    throttle: Mutex<TokenBucket>,
    /// Limits on the requests of all connections together.
    pub(super) gate: RequestThrottler,
    created: Instant,
    /// When the first event since the event loop's last iteration was queued, in microseconds since `created`; 0 for
    /// none.
    queue_mark: AtomicU64,
    connections: Mutex<HashMap<ConnId, Arc<ConnectionEntry>>>,
    per_address: Mutex<HashMap<IpAddr, u32>>,
}

/// A delivery of the event loop to connections.
#[derive(Debug)]
pub enum Delivery {
    One(ConnId, ConnectionMessage),
    /// Notifies several connections of watch events of txns up to this one.
    Notify(Zxid, Vec<ConnId>),
}

impl ClientPort {
    /// Creates a port without a listener.
    pub fn new(server: Arc<ServerHandle>, context: ClientPortContext) -> Arc<ClientPort> {
        server.service.is_audited.store(context.limits.audit, Relaxed); // also set at runtime
        logs::audit::follow(&context.limits);
        server.service.unsent.set_budget(context.backpressure.shares.replies.load(Relaxed));
        let now = (server.clock)();

        Arc::new(ClientPort {
            per_address_max: AtomicU32::new(context.limits.per_address_max),
            total_max: AtomicU32::new(context.limits.total_max),
            throttle: Mutex::new(TokenBucket::new(context.limits.throttle, now, now.0)),
            request_budget: RequestBudget::new(context.backpressure.shares.requests.load(Relaxed)),
            gate: RequestThrottler::new(context.limits.requests),
            server,
            context,
            shared_parts: SharedParts::default(),
            refusals: SessionRefusals::default(),
            barred_sessions: Mutex::default(),
            traffic: TrafficProbes::default(),
            recorder: SessionRecorder::default(),
            is_serving: AtomicBool::new(false),
            opened_at: Mutex::default(),
            closed_at: Mutex::default(),
            is_draining: AtomicBool::new(false),
            drains: AtomicU64::new(0),
            is_reading_stopped: AtomicBool::new(false),
            next: AtomicU64::new(1),
            created: Instant::now(),
            queue_mark: AtomicU64::new(0),
            connections: Mutex::default(),
            per_address: Mutex::default(),
        })
    }

    /// Delivers the messages of one event loop iteration, in order. Closed connections are skipped. Each of the others
    /// is woken once, after its last message.
    pub fn deliver(&self, message: impl IntoIterator<Item = Delivery>) {
        let mut wakes = Vec::new();
        let connections = lock(&self.connections);
        let mut send = |conn: ConnId, message: ConnectionMessage| {
            if let Some(entry) = connections.get(&conn)
                && entry.deliver(message, &self.server)
            {
                wakes.push(Arc::clone(entry));
            }
        };

        for message in message {
            match message {
                Delivery::One(conn, message) => send(conn, message),
                Delivery::Notify(zxid, conns) => {
                    conns.into_iter().for_each(|conn| send(conn, ConnectionMessage::Notify(zxid)));
                }
            }
        }

        // Wake the connections after the lock is released, and after all of their messages are queued.
        drop(connections);
        wakes.into_iter().for_each(|entry| entry.mailbox.wake());
    }

    pub fn serve(&self) {
        if !self.is_serving.swap(true, Relaxed) {
            *lock(&self.opened_at) = Some(Instant::now());
        }
    }

    /// Closes every connection after its last reply. Until `serve` is called, new connections get replies to
    /// four-letter words only.
    pub fn close_all(&self) {
        if self.is_serving() {
            *lock(&self.closed_at) = Some(Instant::now());
        }
        self.is_serving.store(false, Relaxed);
        self.close_gracefully();
    }

    /// Refuses new connections and closes the open ones one by one, spread over `duration`. If the server is not
    /// restarted, it accepts connections again after `return_after`. Relays get their notice at once.
    pub fn drain(self: &Arc<Self>, duration: Duration, return_after: Option<Duration>) {
        // A later drain supersedes this one, whose timer must then not reopen the port.
        let number = self.drains.fetch_add(1, Relaxed) + 1;
        self.is_draining.store(true, Relaxed);
        if let Some(span) = return_after {
            let clients = Arc::clone(self);
            self.server.tasks.spawn(async move {
                let is_over = clients.server.stop.run_until_cancelled(sleep(span)).await.is_some();
                if is_over && clients.drains.load(Relaxed) == number {
                    clients.is_draining.store(false, Relaxed);
                    info!("no restart after the drain; accepting clients again");
                }
            });
        }

        // Closing one by one spreads the clients' reconnects over time.
        let clients = Arc::clone(self);
        self.server.tasks.spawn(async move {
            let mut entries = clients.entries();
            entries.retain(|(conn, entry)| !clients.dismiss_relay(*conn, entry));
            let pause = duration / u32::try_from(entries.len().max(1)).unwrap_or(u32::MAX);
            for (conn, entry) in entries {
                clients.send_away(conn, &entry);
                tokio::select! {
                    () = clients.server.stop.cancelled() => return,
                    () = sleep(pause) => {}
                }
            }
        });
    }

    /// Applies settings that can change at runtime.
    pub fn update(&self, settings: &ConnectionSettings) {
        self.per_address_max.store(settings.per_address_max, Relaxed);
        self.total_max.store(settings.total_max, Relaxed);
        lock(&self.throttle).set(settings.throttle);
        self.gate.set(settings.requests);
        self.server.service.is_audited.store(settings.audit, Relaxed);
        logs::audit::follow(settings);
    }

    /// Applies the shares of a changed memory limit to all connections, and to the links, which read the same values.
    pub fn resize_buffers(&self, shares: MemoryShares) {
        self.context.backpressure.shares.set(shares);
        self.server.service.unsent.set_budget(shares.replies);
        self.request_budget.resize(shares.requests);
    }

    /// Returns the probability that a connect request is refused, from 0 to 1.
    pub(super) fn drop_probability(&self) -> f64 {
        lock(&self.throttle).dropped()
    }

    /// Returns whether the audit log is enabled.
    pub fn is_audited(&self) -> bool {
        self.server.service.is_audited.load(Relaxed)
    }

    /// Returns whether one more client may open or continue a session.
    pub(super) fn try_admit_session(&self, session: SessionId) -> bool {
        let request = match session {
            SessionId::NONE => self.context.new_sessions,
            _ => SessionRequest::Renewed,
        };
        let mut throttle = lock(&self.throttle);
        let is_admitted = throttle.take((self.server.clock)(), request);
        self.server.stats.token_deficit.observe(throttle.deficit());
        is_admitted
    }

    /// Records the time at which the first event was queued since the event loop last called `take_queue_mark`.
    pub(super) fn mark_queue(&self) {
        if self.queue_mark.load(Relaxed) == 0 {
            let now = u64::try_from(self.created.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.queue_mark.store(now.max(1), Relaxed);
        }
    }

    /// Returns how long the first event since the last call has waited, or `None` if there was none.
    pub fn take_queue_mark(&self) -> Option<Duration> {
        if self.queue_mark.load(Relaxed) == 0 {
            return None;
        }
        let queued_at = Duration::from_micros(self.queue_mark.swap(0, Relaxed));
        Some(self.created.elapsed().saturating_sub(queued_at))
    }

    /// Sends `percentage` percent of the clients away, and returns their number.
    pub fn shed(&self, percentage: u64) -> usize {
        let entries = self.entries();
        let count = usize::try_from(entries.len() as u64 * percentage / 100).unwrap_or(0);
        entries[..count].iter().for_each(|(conn, entry)| self.send_away(*conn, entry));
        count
    }

    /// Closes a connection at once, unless it is a relay's.
    fn send_away(&self, conn: ConnId, entry: &ConnectionEntry) {
        if !self.dismiss_relay(conn, entry) {
            entry.abort.cancel();
        }
    }

    /// Gives a relay notice, and closes its connection if it stays. Returns whether the connection is a relay's.
    fn dismiss_relay(&self, conn: ConnId, entry: &ConnectionEntry) -> bool {
        let is_relay = self.server.service.relays.dismiss(conn);
        if is_relay {
            // The event loop gives the notice at a tick, and may be asleep. With a full inbox it is not.
            drop(self.context.inbox.try_send(Event::Tick));
            let (abort, stop) = (entry.abort.clone(), self.server.stop.clone());
            self.server.tasks.spawn(stop.run_until_cancelled_owned(async move {
                sleep(RELAY_WAIT.as_duration()).await;
                abort.cancel();
            }));
        }
        is_relay
    }

    /// Closes a connection at once.
    pub fn abort(&self, conn: ConnId) {
        if let Some(entry) = lock(&self.connections).get(&conn) {
            entry.abort.cancel();
        }
    }

    /// Stops reading requests. Those already read still get their replies.
    pub fn stop_reading(&self) {
        self.is_reading_stopped.store(true, Relaxed);
    }

    /// Returns whether reading requests has stopped.
    pub(super) fn is_reading_stopped(&self) -> bool {
        self.is_reading_stopped.load(Relaxed)
    }

    /// Closes every connection after its last reply.
    pub fn close_gracefully(&self) {
        self.deliver_to_all(&ConnectionMessage::Close(CloseMode::Graceful));
    }

    /// Wakes every connection, so that it closes if its lease has lapsed.
    pub fn check_leases(&self) {
        self.deliver_to_all(&ConnectionMessage::CheckLease);
    }

    fn deliver_to_all(&self, message: &ConnectionMessage) {
        for entry in lock(&self.connections).values() {
            if entry.deliver(message.clone(), &self.server) {
                entry.mailbox.wake();
            }
        }
    }

    /// Logs why a client's connection is closed, unless other rejections were logged shortly before.
    pub(super) fn log_invalid_request(&self, address: SocketAddr, error: &dyn std::fmt::Display) {
        if let Some(suppressed) = self.server.tls.clients.record_rejection() {
            warn!(from = %address, %error, suppressed, "closing client connection: invalid request");
        }
    }

    /// Returns whether new connections are refused.
    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Relaxed)
    }

    pub fn is_serving(&self) -> bool {
        self.is_serving.load(Relaxed)
    }

    /// Returns the time since the port last began to serve; `None` if it never has.
    pub(super) fn time_since_opening(&self) -> Option<Duration> {
        lock(&self.opened_at).map(|opened_at| opened_at.elapsed())
    }

    /// Returns the time since the port last stopped serving; `None` if it never has.
    pub(super) fn time_since_close(&self) -> Option<Duration> {
        lock(&self.closed_at).map(|closed_at| closed_at.elapsed())
    }

    /// Returns every connection, in the order of their ids.
    pub fn entries(&self) -> Vec<(ConnId, Arc<ConnectionEntry>)> {
        let mut entries: Vec<_> =
            lock(&self.connections).iter().map(|(id, entry)| (*id, Arc::clone(entry))).collect();
        entries.sort_by_key(|(id, _)| *id);
        entries
    }

    /// Stores the session and the users of a connection, and records them if they are new.
    pub(super) fn publish_client(&self, entry: &ConnectionEntry, client: Client) {
        let client = Arc::new(client);
        if lock(&entry.client).replace(Arc::clone(&client)).is_none_or(|known| known != client) {
            self.recorder.enqueue((self.server.now)(), &client);
        }
    }

    /// Resets the statistics of every connection.
    pub fn reset_connections(&self) {
        for (_, entry) in self.entries() {
            entry.received.store(0, Relaxed);
            entry.sent.store(0, Relaxed);
            entry.connection_stats.reset();
        }
    }

    pub fn count(&self) -> usize {
        lock(&self.connections).len()
    }

    /// Returns the number of connections without TLS.
    pub fn plain_count(&self) -> usize {
        lock(&self.connections).values().filter(|entry| entry.is_plain.load(Relaxed)).count()
    }

    /// Adds a connection, or returns the limit that is reached.
    pub(super) fn admit(self: &Arc<Self>, address: SocketAddr) -> Result<ConnectionGuard, LimitReached> {
        let mut per_address = lock(&self.per_address);

        // The lock is held until the connection is in both maps, so that two listeners cannot exceed a limit together.
        let count = per_address.entry(address.ip()).or_default();
        let limits = [
            (ConnectionLimit::PerAddress, self.per_address_max.load(Relaxed), *count as usize),
            (ConnectionLimit::Total, self.total_max.load(Relaxed), self.count()),
            (ConnectionLimit::OpenFiles, crate::startup::limits::clients_max(), self.count()),
        ];

        // A limit of 0 means none.
        let is_reached = |max: u32, count: usize| max != 0 && count >= max as usize;
        if let Some((limit, max, _)) = limits.into_iter().find(|(_, max, count)| is_reached(*max, *count)) {
            if *count == 0 {
                per_address.remove(&address.ip()); // `or_default` has added it
            }
            return Err(LimitReached { limit, max });
        }

        *count += 1;
        Ok(self.register(address))
    }

    /// Adds a connection of this server to itself. No limit applies, so that clients cannot lock out an administrator.
    pub(super) fn admit_own(self: &Arc<Self>, address: SocketAddr) -> ConnectionGuard {
        *lock(&self.per_address).entry(address.ip()).or_default() += 1;
        self.register(address)
    }

    fn register(self: &Arc<Self>, address: SocketAddr) -> ConnectionGuard {
        let id = ConnId(self.next.fetch_add(1, Relaxed));
        let entry = Arc::new(ConnectionEntry::new(address, &self.server));

        lock(&self.connections).insert(id, Arc::clone(&entry));
        ConnectionGuard { id, entry, clients: Arc::clone(self) }
    }
}

/// The limit by which a connection is refused.
#[derive(Clone, Copy)]
pub struct LimitReached {
    pub limit: ConnectionLimit,
    pub max: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ConnectionLimit {
    PerAddress,
    Total,
    OpenFiles,
}

impl ConnectionLimit {
    pub fn name(self) -> &'static str {
        match self {
            ConnectionLimit::PerAddress => "maxClientCnxns",
            ConnectionLimit::Total => "maxCnxns",
            ConnectionLimit::OpenFiles => "open files for clients",
        }
    }
}

/// Counts a connection against the limits until it is dropped.
pub(crate) struct ConnectionGuard {
    pub(crate) id: ConnId,
    pub(crate) entry: Arc<ConnectionEntry>,
    pub(crate) clients: Arc<ClientPort>,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        lock(&self.clients.connections).remove(&self.id);
        let mut per_address = lock(&self.clients.per_address);
        if let Some(count) = per_address.get_mut(&self.entry.from.ip()) {
            *count -= 1;
            if *count == 0 {
                per_address.remove(&self.entry.from.ip());
            }
        }
    }
}
