//! Counts the traffic of clients for `quorate top`, only during a sample.
//!
//! In: the exchanges of each connection (`connection::tap`). Out: a sample for each request of the admin port.
//!
//! Invariants:
//! * without a request, nothing is counted or stored;
//! * the number of samples in progress is limited, and so is the number of rows in each.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use quorate_api::inspection::{
    Client, ClientTraffic, Counts, SLOWEST_MAX, SlowRequest, TrafficSample, path_below,
};

use super::port::ClientPort;
use crate::net::lock;
use quorate_base::Millis;
use quorate_core::proto::Op;
use quorate_core::proto::keeper::KeeperOp;

/// Maximum number of samples in progress.
const PROBES_MAX: usize = 4;
/// Maximum number of paths in a sample, for one connection and for all. Further ones are counted together.
const PATHS_PER_CLIENT_MAX: usize = 256;
const PATHS_MAX: usize = 16_384;
/// How long connections keep tracking their requests after a sample, so that the next one includes slow requests that
/// began before it.
const LINGER: Millis = Millis(3_000);

/// A request with its reply, or a watch event.
pub(super) struct Exchange<'a> {
    /// The operation code; `None` for an event.
    pub(super) code: Option<i32>,
    /// Empty if the request has none.
    pub(super) path: &'a [u8],
    pub(super) counts: Counts,
}

/// The samples in progress.
#[derive(Default)]
pub struct TrafficProbes {
    /// Until when connections track their requests, on the monotonic clock.
    active_until: AtomicU64,
    probes: Mutex<Vec<Weak<Probe>>>,
}

/// One sample in progress.
struct Probe {
    below: String,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// By the address of the connection.
    clients: HashMap<String, ClientRows>,
    path_count: usize,
    slowest: Vec<SlowRequest>,
}

struct ClientRows {
    client: Arc<Client>,
    paths: HashMap<Vec<u8>, Counts>,
    rest: Counts,
}

impl TrafficProbes {
    #[inline]
    pub(super) fn is_active(&self, now: Millis) -> bool {
        now.0 < self.active_until.load(Relaxed)
    }

    /// Counts the traffic at and below a node for `interval`. Returns `None` if too many samples are in progress.
    pub async fn sample(&self, below: String, now: Millis, interval: Duration) -> Option<TrafficSample> {
        let probe = Arc::new(Probe { below, table: Mutex::default() });

        // The list has weak references, so a sample frees its place even if its request is cancelled.
        {
            let mut probes = lock(&self.probes);
            probes.retain(|probe| probe.strong_count() > 0);
            if probes.len() >= PROBES_MAX {
                return None;
            }
            probes.push(Arc::downgrade(&probe));
        }
        self.active_until.fetch_max((now + Millis::from(interval) + LINGER).0, Relaxed);

        let started = Instant::now();
        tokio::time::sleep(interval).await;
        let Table { clients, slowest, .. } = std::mem::take(&mut *lock(&probe.table));
        let interval_ms = Millis::from(started.elapsed()).0;
        Some(TrafficSample {
            interval_ms,
            clients: clients.into_values().map(ClientRows::finish).collect(),
            slowest,
        })
    }

    /// Adds the exchanges of one connection to every sample.
    pub(super) fn record(&self, client: &Arc<Client>, exchanges: &[Exchange<'_>]) {
        let probes: Vec<Arc<Probe>> = lock(&self.probes).iter().filter_map(Weak::upgrade).collect();
        probes.iter().for_each(|probe| probe.record(client, exchanges));
    }
}

/// Adds the watches of each client to a sample. Of the clients without traffic, those with the most watches are added.
pub fn add_watches(sample: &mut TrafficSample, clients: &ClientPort) {
    let watches = &clients.server.service.watches;
    let mut holders: HashMap<String, (Arc<Client>, u64)> = HashMap::new();
    for (conn, entry) in clients.entries() {
        if let (count @ 1.., Some(client)) = (watches.usage(conn).count, entry.client()) {
            holders.insert(client.address.clone(), (client, count));
        }
    }

    for traffic in &mut sample.clients {
        if let Some((_, count)) = holders.remove(&traffic.client.address) {
            traffic.watches = count;
        }
    }

    let mut idle: Vec<(Arc<Client>, u64)> = holders.into_values().collect();
    idle.sort_unstable_by_key(|(_, count)| std::cmp::Reverse(*count));
    sample.clients.extend(idle.into_iter().take(PATHS_MAX).map(|(client, count)| ClientTraffic {
        client: Client::clone(&client),
        watches: count,
        ..ClientTraffic::default()
    }));
}

impl Probe {
    fn record(&self, client: &Arc<Client>, exchanges: &[Exchange<'_>]) {
        // Summed before the lock that all connections share. Consecutive requests mostly belong to one row.
        let mut runs: Vec<(&[u8], Counts)> = Vec::new();
        let mut slowest: Option<&Exchange<'_>> = None;
        for exchange in exchanges {
            let Some(row) = self.row_of(exchange.path) else { continue };
            match runs.last_mut() {
                Some((same, counts)) if *same == row => counts.add(&exchange.counts),
                Some(_) | None => runs.push((row, exchange.counts)),
            }
            if exchange.counts.slowest_micros > slowest.map_or(0, |slowest| slowest.counts.slowest_micros) {
                slowest = Some(exchange);
            }
        }

        if !runs.is_empty() {
            let mut table = lock(&self.table);
            table.add(client, &runs);
            slowest.into_iter().for_each(|exchange| table.add_slow(client, exchange));
        }
    }

    /// Returns the path of the row for a request: the node `below`, or its child. `None` if the request is for another
    /// node.
    fn row_of<'a>(&self, path: &'a [u8]) -> Option<&'a [u8]> {
        let rest = path_below(path, &self.below)?;
        let deeper = rest.iter().skip(1).position(|byte| *byte == b'/');
        Some(deeper.map_or(path, |at| &path[..path.len() - rest.len() + 1 + at]))
    }
}

impl Table {
    fn add(&mut self, client: &Arc<Client>, runs: &[(&[u8], Counts)]) {
        if !self.clients.contains_key(&client.address) {
            // The connection limits do not bound clients that come and go. Beyond this limit they share one row without
            // an address.
            let client = if self.clients.len() < PATHS_MAX { Arc::clone(client) } else { Arc::default() };
            let rows =
                ClientRows { client: Arc::clone(&client), paths: HashMap::new(), rest: Counts::default() };
            self.clients.entry(client.address.clone()).or_insert(rows);
        }
        let address = if self.clients.contains_key(&client.address) { &client.address } else { "" };
        let rows = self.clients.get_mut(address).expect("it was inserted");

        for (path, counts) in runs {
            let has_room = rows.paths.len() < PATHS_PER_CLIENT_MAX && self.path_count < PATHS_MAX;
            match rows.paths.get_mut(*path) {
                Some(sum) => sum.add(counts),
                None if has_room && !path.is_empty() => {
                    rows.paths.insert(path.to_vec(), *counts);
                    self.path_count += 1;
                }
                None => rows.rest.add(counts),
            }
        }
    }

    fn add_slow(&mut self, client: &Client, exchange: &Exchange<'_>) {
        let micros = exchange.counts.slowest_micros;
        let rank = self.slowest.partition_point(|other| other.micros >= micros);
        let Some(code) = exchange.code.filter(|_| rank < SLOWEST_MAX) else { return };

        // ZooKeeper's names begin in lower case.
        let mut operation = match (Op::from_wire(code), KeeperOp::from_wire(code)) {
            (Some(op), _) => format!("{op:?}"),
            (_, Some(op)) => format!("{op:?}"),
            (None, None) => code.to_string(),
        };
        operation[..1].make_ascii_lowercase();
        let path = String::from_utf8_lossy(exchange.path).into_owned();
        self.slowest.insert(rank, SlowRequest { micros, operation, path, client: client.clone() });
        self.slowest.truncate(SLOWEST_MAX);
    }
}

impl ClientRows {
    fn finish(self) -> ClientTraffic {
        let paths = self
            .paths
            .into_iter()
            .map(|(path, counts)| (String::from_utf8_lossy(&path).into_owned(), counts));
        let rest = (self.rest != Counts::default()).then(|| (String::new(), self.rest));
        ClientTraffic { client: Client::clone(&self.client), paths: paths.chain(rest).collect(), watches: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(below: &str, paths: &[String]) -> Vec<(String, u64)> {
        let probe = Probe { below: below.to_owned(), table: Mutex::default() };
        let counts = Counts { reads: 1, ..Counts::default() };
        let reads: Vec<_> =
            paths.iter().map(|path| Exchange { code: Some(4), path: path.as_bytes(), counts }).collect();
        probe.record(&Arc::default(), &reads);
        let clients = std::mem::take(&mut lock(&probe.table).clients).into_values();
        clients.flat_map(|rows| rows.finish().paths).map(|(path, counts)| (path, counts.reads)).collect()
    }

    #[test]
    fn requests_are_counted_by_the_child_of_the_node() {
        let paths = ["/", "/a", "/a/b", "/a/b/c", "/ab", ""].map(str::to_owned);
        let row = |path: &str, reads| (path.to_owned(), reads);
        assert_eq!(rows("/", &paths), [row("", 1), row("/", 1), row("/a", 3), row("/ab", 1)]);
        assert_eq!(rows("/a", &paths), [row("/a", 1), row("/a/b", 2)]);
    }

    #[test]
    fn paths_beyond_the_limit_are_counted_together() {
        let rows = rows("/", &(0..1_000).map(|index| format!("/{index}")).collect::<Vec<_>>());
        assert_eq!(rows.len(), PATHS_PER_CLIENT_MAX + 1);
        assert_eq!(rows.iter().map(|(_, reads)| reads).sum::<u64>(), 1_000);
    }
}
