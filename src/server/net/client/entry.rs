//! The state of a connection that its task shares with the event loop and the admin port.
//!
//! Invariants:
//! * a client that does not read its replies costs bounded memory, and is then disconnected.
//!
//! See also: the list of connections (`port`).

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex};

use quorate_api::inspection::Client;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::connection_stats::ConnectionStats;
use super::mailbox::{Mailbox, MailboxFull};
use crate::handle::ServerHandle;
use crate::net::lock;
use quorate_base::sasl::Login;
use quorate_core::replica::event::ConnectionMessage;

/// The shared state of a connection.
pub struct ConnectionEntry {
    pub from: SocketAddr,
    /// Messages of the event loop that the connection has not handled.
    pub(super) mailbox: Mailbox,
    /// Ends the connection at once.
    pub(super) abort: CancellationToken,
    /// Whether the client has shown a certificate.
    pub has_certificate: AtomicBool,
    /// Whether a client port has accepted the connection without TLS. False during a handshake.
    pub is_plain: AtomicBool,
    /// Whether `secureClientPort` has accepted the connection.
    pub is_on_secure_port: AtomicBool,
    /// Requests received.
    pub received: AtomicU64,
    /// Replies and events sent.
    pub sent: AtomicU64,
    /// Requests in progress.
    pub queued: AtomicU32,
    pub connection_stats: ConnectionStats,
    pub(super) client: Mutex<Option<Arc<Client>>>,
    /// Every login by password that has succeeded.
    pub(super) logins: Mutex<Vec<Login>>,
    /// The `digest` ids of a client that has become `super` by one of them.
    pub(super) super_digests: Mutex<Vec<String>>,
}

impl ConnectionEntry {
    pub(super) fn new(from: SocketAddr, server: &ServerHandle) -> ConnectionEntry {
        ConnectionEntry {
            from,
            mailbox: Mailbox::default(),
            abort: server.stop.child_token(),
            has_certificate: AtomicBool::new(false),
            is_plain: AtomicBool::new(false),
            is_on_secure_port: AtomicBool::new(false),
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            queued: AtomicU32::new(0),
            connection_stats: ConnectionStats::new((server.now)()),
            client: Mutex::default(),
            logins: Mutex::default(),
            super_digests: Mutex::default(),
        }
    }

    /// Returns the session and the users; `None` before the session is granted.
    pub fn client(&self) -> Option<Arc<Client>> {
        lock(&self.client).clone()
    }

    /// Puts a message into the mailbox. Returns whether the connection's task must be woken.
    pub(super) fn deliver(&self, message: ConnectionMessage, server: &ServerHandle) -> bool {
        let stats = &server.stats;
        // An immediate close bypasses the mailbox, which a stuck connection would not read.
        if message.closes_at_once() {
            stats.connections_dropped.add(1);
            self.abort.cancel();
            return false;
        }

        // A last resort. Reading stops much earlier, but by estimates of the replies, which may be too low.
        let bytes_max = server.service.settings.backlog_bytes_max().saturating_mul(4);
        match self.mailbox.push(message, bytes_max) {
            Ok(must_wake) => must_wake,
            Err(MailboxFull { reply_bytes }) => {
                if !self.abort.is_cancelled() {
                    if let Some(suppressed) = server.tls.clients.record_rejection() {
                        warn!(from = %self.from, reply_bytes, suppressed, "closing slow client: reply queue full; raise quorate.clientOutstandingInKb");
                    }
                    stats.connections_dropped.add(1);
                    self.abort.cancel();
                }
                false
            }
        }
    }
}
