//! Lists of connections, sessions, ephemeral nodes and watches, for four-letter words and the admin port.
//!
//! Invariants:
//! * a list that would exceed its limit is refused, and never cut off;
//! * only administrators see the paths behind a fence. Before a list shows a session, `SessionIds` must number it;
//! * nothing is kept between two requests.
//!
//! See also: the texts (`four_letter`) and the JSON (`commands`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::connection_stats::{ConnectionActivity, ConnectionKind};
use super::port::ClientPort;
use crate::report::fence::Audience;
use crate::report::metrics::ClientPortMetrics;
use quorate_base::{Millis, Now, SessionId};

/// Maximum length of a list. ZooKeeper has no limit, and builds the whole text in memory.
pub const LISTED_MAX: usize = 1_000_000;
/// Resolution of the expiry of connections: ZooKeeper's `nio.sessionlessCnxnTimeout`.
const EXPIRY_STEP: u64 = 10_000;

/// The list would have more than [`LISTED_MAX`] entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("more than {LISTED_MAX} entries: too many to list")]
pub struct ListTooLong;

/// Whether a list of connections has the statistics of their sessions, or counters only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    Brief,
    Full,
}

/// A connection at one point in time.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionInfo {
    pub from: std::net::SocketAddr,
    pub is_on_secure_port: bool,
    /// When the connection was accepted.
    pub since: Now,
    /// Requests in progress.
    pub queued: u32,
    pub received: u64,
    pub sent: u64,
    pub activity: ConnectionActivity,
}

impl ConnectionInfo {
    /// Returns the interest set of the connection, as Java's bit mask: 1 for readable, 0 for none.
    pub fn interest(&self) -> u32 {
        match self.activity.kind {
            ConnectionKind::Word => 0,
            ConnectionKind::New | ConnectionKind::Session(_) => 1,
        }
    }

    /// Returns when the connection would be closed as idle, by the rules of ZooKeeper's sockets.
    pub fn expiry(&self) -> Millis {
        let (from, timeout) = match self.activity.kind {
            ConnectionKind::Session(granted) => (self.activity.at.max(self.since.mono), granted.timeout.0),
            ConnectionKind::New | ConnectionKind::Word => (self.since.mono, EXPIRY_STEP),
        };
        Millis(((from.0 + timeout) / EXPIRY_STEP + 1) * EXPIRY_STEP)
    }
}

/// Returns every connection, in the order of their ids.
pub fn connections(clients: &ClientPort) -> Vec<ConnectionInfo> {
    let connection = |entry: &super::entry::ConnectionEntry| ConnectionInfo {
        from: entry.from,
        is_on_secure_port: entry.is_on_secure_port.load(Relaxed),
        since: entry.connection_stats.accepted_at,
        queued: entry.queued.load(Relaxed),
        received: entry.received.load(Relaxed),
        sent: entry.sent.load(Relaxed),
        activity: entry.connection_stats.activity(),
    };
    clients.entries().iter().map(|(_, entry)| connection(entry)).collect()
}

/// Returns the paths with data watches, by session.
pub fn watched_by_session(
    clients: &ClientPort,
    audience: Audience,
) -> Result<BTreeMap<SessionId, Vec<Arc<str>>>, ListTooLong> {
    let watches = &clients.server.service.watches;
    let (mut listed, mut capacity) = (BTreeMap::new(), LISTED_MAX);
    for (conn, entry) in clients.entries() {
        let Some(session) = entry.connection_stats.activity().session() else { continue };
        // One path above the limit is enough to notice that the list is too long.
        let mut paths = watches.data_paths(conn, capacity + 1);
        capacity = capacity.checked_sub(paths.len()).ok_or(ListTooLong)?;
        paths.retain(|path| audience.can_see(path, &clients.server.service));
        if !paths.is_empty() {
            listed.insert(session, paths);
        }
    }
    Ok(listed)
}

/// Returns the sessions with data watches, by path.
pub fn watched_by_path(
    clients: &ClientPort,
    audience: Audience,
) -> Result<BTreeMap<Arc<str>, Vec<SessionId>>, ListTooLong> {
    let mut listed: BTreeMap<Arc<str>, Vec<SessionId>> = BTreeMap::new();
    for (session, paths) in watched_by_session(clients, audience)? {
        for path in paths {
            listed.entry(path).or_default().push(session);
        }
    }
    Ok(listed)
}

/// Returns the ephemeral nodes of each session.
pub fn ephemerals(
    clients: &ClientPort,
    audience: Audience,
) -> Result<BTreeMap<SessionId, Vec<String>>, ListTooLong> {
    let service = &clients.server.service;
    let mut listed: BTreeMap<SessionId, Vec<String>> = service.tree.read(|tree| {
        let owners: Vec<(SessionId, usize)> = tree.ephemeral_owners().collect();
        if owners.iter().map(|(_, count)| count).sum::<usize>() > LISTED_MAX {
            return Err(ListTooLong);
        }
        Ok(owners.into_iter().map(|(session, _)| (session, tree.ephemerals(session))).collect())
    })?;

    listed.retain(|_, paths| {
        let count = paths.len();
        paths.retain(|path| audience.can_see(path, service));
        count == 0 || !paths.is_empty()
    });
    Ok(listed)
}

/// Returns how many connections without a client certificate come from other machines, and how many from this one.
pub fn plain_counts(clients: &ClientPort) -> (usize, usize) {
    let entries = clients.entries().into_iter().filter(|(_, entry)| !entry.has_certificate.load(Relaxed));
    let (local, remote): (Vec<_>, Vec<_>) = entries.partition(|(_, entry)| entry.from.ip().is_loopback());
    (remote.len(), local.len())
}

/// Returns the inputs of the client port's metrics.
pub fn figures(clients: &ClientPort) -> ClientPortMetrics<'_> {
    let (remote, local) = plain_counts(clients);
    ClientPortMetrics {
        stats: &clients.server.stats,
        service: &clients.server.service,
        connections: clients.count(),
        remote,
        local,
        drop_probability: clients.drop_probability(),
        tls: &clients.server.tls,
    }
}
