//! Refuses the sessions of an address that fills the memory, and names the clients that are evicted for their watches.
//!
//! Invariants:
//! * no connection is closed for the sessions of its address: behind a mesh, all clients have the same one;
//! * a session may reconnect, unless the server is about to be killed.
//!
//! See also: what counts as a leak (`memory_gauge`), the periodic checks (`leak_monitor`).

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Mutex;

use tracing::warn;

use crate::net::client::entry::ConnectionEntry;
use crate::net::client::port::{ClientPort, ConnectionGuard};
use crate::net::lock;
use quorate_base::{LogThrottle, Millis, SessionId};
use quorate_core::memory_gauge::Shortage;
use quorate_core::proto::Id;
use quorate_core::watch::usage::WatchUsage;

/// Memory of an idle connection with its socket: 12 KiB without TLS, and 22 KiB with it.
const CONNECTION_BYTES: u64 = 16 << 10;
/// Memory of a client or an address from which a server without a limit warns: about half a million watches.
const WARNING_BYTES: u64 = 64 << 20;
/// Maximum age of the table of addresses. A flood of connect requests must not cause a scan for each.
const TABLE_AGE_MAX: Millis = Millis(100);
/// A client or an address with more than one part in this many of the memory limit takes much of it.
const LARGE_USER_DIVISOR: u64 = 4;
/// The watches of one connection count for its address with at most one part in this many of such a share.
const ONE_CONNECTION_DIVISOR: u64 = 4;
/// With less than one part in this many free, the next few hundred connections can end the process.
const EXHAUSTED_DIVISOR: u64 = 20;

/// The state of the refusals.
#[derive(Default)]
pub(crate) struct SessionRefusals {
    /// The usage of each address, and when it must be computed again.
    table: Mutex<(Millis, HashMap<IpAddr, AddressUsage>)>,
    log: LogThrottle,
}

/// The connections of one address.
#[derive(Clone, Copy, Debug, Default)]
pub struct AddressUsage {
    pub connections: u64,
    /// An estimate of their memory, with their watches.
    pub bytes: u64,
}

impl ClientPort {
    /// Returns whether the memory allows a client at `address` to open or continue a session.
    fn has_memory_for(&self, address: IpAddr, session: SessionId) -> bool {
        let Some(shortage) = self.server.service.memory.shortage() else { return true };
        let now = (self.server.clock)();
        let usage = {
            let (expiry, table) = &mut *lock(&self.refusals.table);
            if now >= *expiry {
                (*expiry, *table) = (now + TABLE_AGE_MAX, self.usage_by_address());
            }
            table.get(&address.to_canonical()).copied().unwrap_or_default()
        };
        if !is_refused(shortage, usage, session) {
            return true;
        }

        self.server.stats.sessions_refused_for_memory.add(1);
        if let Some(suppressed) = self.refusals.log.record(now) {
            let (address, connections) = (address.to_canonical(), usage.connections);
            let (mib, free_mib) = (usage.bytes >> 20, shortage.free_bytes >> 20);
            warn!(%address, connections, mib, free_mib, suppressed, "session refused: memory is short, and the sessions of this address take much of it; see `quorate sessions`");
        }
        false
    }

    /// Returns the usage of each address with a connection.
    pub fn usage_by_address(&self) -> HashMap<IpAddr, AddressUsage> {
        // One client with very many watches is evicted. It must not lock out the others at its address.
        let watch_bytes_max = self.warning_bytes() / ONE_CONNECTION_DIVISOR;
        let mut table: HashMap<IpAddr, AddressUsage> = HashMap::new();
        for (conn, entry) in self.entries() {
            let usage = table.entry(entry.from.ip().to_canonical()).or_default();
            usage.connections += 1;
            usage.bytes +=
                CONNECTION_BYTES + self.server.service.watches.usage(conn).bytes.min(watch_bytes_max);
        }
        table
    }

    /// Returns the memory of a client or an address that is worth a warning.
    pub fn warning_bytes(&self) -> u64 {
        self.server.service.memory.limit_bytes().map_or(WARNING_BYTES, |limit| limit / LARGE_USER_DIVISOR)
    }
}

fn is_refused(shortage: Shortage, usage: AddressUsage, session: SessionId) -> bool {
    if session == SessionId::NONE {
        return shortage.is_caused_by(usage.bytes);
    }

    // When a member stops, its leaked sessions move to the others, which are as full. They must not end the quorum.
    let Shortage { limit_bytes, free_bytes } = shortage;
    free_bytes < limit_bytes / EXHAUSTED_DIVISOR && usage.bytes > limit_bytes / LARGE_USER_DIVISOR
}

impl ConnectionGuard {
    /// Returns whether the memory allows this connection's request for a session. The server's own connections, which
    /// have the identity `super` from their start, are never refused.
    pub(crate) fn has_memory_for(&self, session: SessionId, identities: &[Id]) -> bool {
        identities.iter().any(|id| id.scheme == "super")
            || self.clients.has_memory_for(self.entry.from.ip(), session)
    }

    /// Logs the client of a connection that ends, if it was evicted for its watches.
    pub(crate) fn log_if_evicted(&self) {
        let server = &self.clients.server;
        let Some(watcher) = server.service.watches.watcher(self.id).filter(|watcher| watcher.is_evicted())
        else {
            return;
        };

        // Without a rate limit: each line follows megabytes of requests.
        server.stats.closed_for_watches.add(1);
        let message = "closing client connection: memory is short, and its watches take much of it";
        self.entry.warn_of_watches(watcher.usage(), message);
    }
}

impl ConnectionEntry {
    /// Logs a warning with the session, the address and the users of this connection.
    pub fn warn_of_watches(&self, usage: WatchUsage, message: &str) {
        let client = self.client().unwrap_or_default();
        let (session, users) = (SessionId(client.session), &client.users);
        warn!(%session, from = %self.from, ?users, watches = usage.count, mib = usage.bytes >> 20, "{message}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnects_are_refused_only_when_the_memory_is_exhausted() {
        let refused = |free_bytes, bytes| {
            let (shortage, usage) =
                (Shortage { limit_bytes: 100, free_bytes }, AddressUsage { connections: 1, bytes });
            [SessionId::NONE, SessionId(1)].map(|session| is_refused(shortage, usage, session))
        };
        assert_eq!(refused(19, 60), [true, false]);
        assert_eq!(refused(4, 60), [true, true]);
        assert_eq!(refused(4, 20), [true, false], "the tree has filled the memory");
        assert_eq!(refused(4, 1), [false, false], "another address has");
    }
}
