//! What all connections of a server share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::sasl::Sasl;
use super::unsent::UnsentBytes;
use crate::memory_gauge::MemoryGauge;
use crate::replica::prepare::Switch;
use crate::replica::reports::meters::Meters;
use crate::replica::sessions::lease::ServerLease;
use crate::replica::sessions::relays::Relays;
use crate::tree::{AclCheck, Schemes, SharedTree, Tree};
use crate::watch::Watches;
use quorate_base::{LogThrottle, Millis, ServerId};

/// The tree, the watches and the settings, which connections share with their replica.
#[derive(Debug)]
pub struct ServerContext {
    pub id: ServerId,
    pub tree: SharedTree,
    pub watches: Watches,
    pub settings: ClientSettings,
    pub lease: ServerLease,
    pub relays: Relays,
    pub unsent: UnsentBytes,
    pub memory: Arc<MemoryGauge>,
    /// Whether this server orders writes itself, as a leader or standalone. Others forward them to their leader.
    pub is_leading: AtomicBool,
    /// Whether the event loop reports ephemeral nodes that are deleted with their sessions.
    pub is_audited: AtomicBool,
    /// Whether this server is a guest, which hides the members from clients that track them.
    pub is_guest: bool,
    pub meters: Meters,
    /// Limits the log lines that any client can cause.
    pub rejections: LogThrottle,
}

impl ServerContext {
    pub fn new(id: ServerId, tree: Tree, settings: ClientSettings) -> ServerContext {
        let memory = Arc::default();
        ServerContext {
            id,
            tree: SharedTree::new(tree),
            watches: Watches::new(settings.acl_check, settings.backlog_bytes_max())
                .with_memory(Arc::clone(&memory)),
            settings,
            lease: ServerLease::default(),
            relays: Relays::default(),
            unsent: UnsentBytes::default(),
            memory,
            is_leading: AtomicBool::new(false),
            is_audited: AtomicBool::new(false),
            is_guest: false,
            meters: Meters::default(),
            rejections: LogThrottle::default(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSettings {
    /// The interval at which a connection reports activity to the event loop: half a tick, or less for a short session
    /// (`NegotiatedSession::touch_every`).
    pub touch_every: Millis,
    /// How long a connection may stay without a session. ZooKeeper: 10 s.
    pub session_wait: Millis,
    /// Maximum number of pending requests of one connection. Above it, reading from its socket pauses.
    pub pending_max: usize,
    /// High watermark for the bytes of one connection's requests and replies in the event loop. Above it, reading from
    /// its socket pauses. It may be exceeded by the size of one frame or reply.
    pub pending_high_watermark: usize,
    /// The schemes by which clients authenticate.
    pub schemes: Schemes,
    /// `None` if SASL is not configured.
    pub sasl: Option<Sasl>,
    pub acl_check: AclCheck,
    /// `quorate.tenants`: whether the fences and quotas of tenants apply, whatever `acl_check` is.
    pub tenants: Switch,
    pub multi_read: MultiReadLimits,
}

/// Limits above which ZooKeeper's `multiRead` gets `BadArguments`; 0 for none. They do not apply to Keeper's dialect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MultiReadLimits {
    /// `multiRead.maxOps`: the number of reads.
    pub reads_max: u32,
    /// `multiRead.maxResponseBytes`: the size of the data and the names in the reply.
    pub content_bytes_max: u64,
}

impl ClientSettings {
    /// Returns the limit, in bytes, for a client's unread events. The limits of its unread replies are multiples of it.
    pub fn backlog_bytes_max(&self) -> usize {
        self.pending_high_watermark.saturating_mul(2).max(16 << 20)
    }
}
