//! Warns of clients and addresses that take much memory, and evicts a client whose watches no longer grow.
//!
//! Invariants:
//! * only a shortage that lasts evicts a client here, since the allocator needs seconds to return freed memory;
//! * a warning is repeated only when the usage has doubled.
//!
//! See also: the measurement (`memory_monitor`), clients whose watches grow (`watch::usage`), sessions (`limits::leaks`).

use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tracing::warn;

use crate::monitors::beat;
use crate::net::client::port::ClientPort;
use quorate_base::ConnId;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of checks in a row that must find a shortage, with no eviction between them.
const SHORT_CHECKS: u32 = 4;
/// Number of checks between two scans of all connections for warnings.
const CHECKS_PER_SCAN: u32 = 5;

/// Checks the clients regularly. Never returns.
pub async fn run(clients: Arc<ClientPort>) {
    let mut monitor = LeakMonitor::default();
    loop {
        for _ in 0..CHECKS_PER_SCAN {
            // Reads add watches, but only a new connection ends a rest.
            if clients.count() > 0 {
                beat::next_without_rest(CHECK_INTERVAL).await;
            } else {
                beat::next(CHECK_INTERVAL).await;
            }
            monitor.check(&clients);
        }
        monitor.scan(&clients);
    }
}

#[derive(Default)]
struct LeakMonitor {
    short_checks: u32,
    /// The number of evictions at the last check.
    evictions: u64,
    clients: Warnings<ConnId>,
    addresses: Warnings<IpAddr>,
}

impl LeakMonitor {
    /// Evicts the client with the most watches, if they are the cause of a lasting shortage.
    fn check(&mut self, clients: &ClientPort) {
        let (service, evictions) = (&clients.server.service, clients.server.stats.closed_for_watches.count());
        let is_calm = std::mem::replace(&mut self.evictions, evictions) == evictions;
        let Some(shortage) = service.memory.shortage().filter(|_| is_calm) else {
            self.short_checks = 0;
            return;
        };

        self.short_checks = self.short_checks.saturating_add(1);
        let Some(largest) = service.watches.largest() else { return };
        if self.short_checks >= SHORT_CHECKS {
            largest.evict_if_cause_of(shortage);
        }

        // A connection that is idle, or waits for a slow client, does not notice its eviction.
        if largest.is_evicted() {
            clients.abort(largest.conn());
        }
    }

    fn scan(&mut self, clients: &ClientPort) {
        let (watches, threshold) = (&clients.server.service.watches, clients.warning_bytes());
        for (conn, entry) in clients.entries() {
            let usage = watches.usage(conn);
            if self.clients.is_due(conn, usage.bytes, threshold) {
                entry.warn_of_watches(
                    usage,
                    "a client's watches take much memory; see `quorate top --sort watches`",
                );
            }
        }
        self.clients.end_scan();

        for (address, usage) in clients.usage_by_address() {
            if self.addresses.is_due(address, usage.bytes, threshold) {
                let (connections, mib) = (usage.connections, usage.bytes >> 20);
                warn!(%address, connections, mib, "the sessions of one address take much memory; see `quorate sessions`");
            }
        }
        self.addresses.end_scan();
    }
}

/// The usage of each client or address at its last warning.
struct Warnings<K> {
    previous: HashMap<K, u64>,
    current: HashMap<K, u64>,
}

impl<K> Default for Warnings<K> {
    fn default() -> Warnings<K> {
        Warnings { previous: HashMap::new(), current: HashMap::new() }
    }
}

impl<K: Eq + Hash> Warnings<K> {
    /// Records a usage, and returns whether it needs a warning.
    fn is_due(&mut self, key: K, bytes: u64, threshold: u64) -> bool {
        let warned = self.previous.get(&key).copied();
        let is_due = bytes >= warned.map_or(threshold, |warned| 2 * warned);

        // A usage that varies around the threshold is remembered, so that it is not reported again and again.
        if let Some(warned) = if is_due { Some(bytes) } else { warned.filter(|_| bytes >= threshold / 2) } {
            self.current.insert(key, warned);
        }
        is_due
    }

    /// Forgets the keys that the scan has not recorded.
    fn end_scan(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_is_repeated_when_the_usage_doubles_or_returns() {
        let mut warnings = Warnings::default();
        let due = [99, 100, 199, 60, 110, 200, 10, 100].into_iter().filter(|bytes| {
            let is_due = warnings.is_due((), *bytes, 100);
            warnings.end_scan();
            is_due
        });
        assert_eq!(due.collect::<Vec<_>>(), [100, 200, 100]);
    }
}
