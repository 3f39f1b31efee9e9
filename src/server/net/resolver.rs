//! Resolves the names of other servers, and remembers their addresses for an outage of DNS.
//!
//! Invariants:
//! * remembered addresses are used only while a lookup fails or is late, and each answer replaces them;
//! * a name that does not resolve gives up an address that another name has got since;
//! * after "no such name" only a member uses them, and only for its peers: it can tell a stranger at a reused address;
//! * a name has at most one pending lookup, so a resolver that hangs blocks one thread per name.
//!
//! See also: connecting (`dial`), the lookups that keep the addresses current (`monitors::dns_monitor`).

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::time::timeout_at;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::lock;
use quorate_api::dns::{DnsFailure, DnsFailureCode};
use quorate_base::Address;

/// Age of a pending lookup at which remembered addresses are used. An election may wait for two of these in a row.
const LOOKUP_WAIT: Duration = Duration::from_millis(100);
/// Age of a pending lookup at which it is reported as a failure.
const HANG_MIN: Duration = Duration::from_secs(2);
/// Maximum number of names. Any client of the election port can announce some.
const NAMES_MAX: usize = 1_024;
/// The texts of `EAI_AGAIN` and `EAI_FAIL` in glibc, musl and macOS. The standard library hides the code.
const RESOLVER_FAILURES: [&str; 3] = ["Temporary failure", "Try again", "Non-recoverable"];

/// A blocking lookup. The ports of its addresses are 0.
type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// A handle of a server's table of names.
#[derive(Clone)]
pub struct Resolver {
    table: Arc<NameTable>,
    /// Whether the names are those of peers, and not of servers that are only probed or proxied to.
    is_for_peers: bool,
}

struct NameTable {
    lookup: Box<Lookup>,
    /// Whether this server is neither a guest nor a standby.
    is_member: AtomicBool,
    names: Mutex<BTreeMap<String, NameEntry>>,
}

struct NameEntry {
    /// The last answer.
    answer: Vec<SocketAddr>,
    /// The addresses in that answer to which other names have moved since.
    taken: Vec<SocketAddr>,
    /// Whether the resolver has said "no such name" since that answer.
    is_removed: bool,
    /// The address of the peer's current connection on the election port.
    connected_at: Option<IpAddr>,
    /// Why the last lookup has failed, and when the first of the failures in a row began.
    failure: Option<(DnsFailureCode, String, Instant)>,
    /// When the last lookup began, and a token that is cancelled at its end.
    started: Instant,
    finished: CancellationToken,
}

/// The addresses at which a server may be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Candidates {
    pub preferred: Vec<SocketAddr>,
    /// Those that are less likely to be right. Empty if `preferred` is.
    pub spare: Vec<SocketAddr>,
}

impl Candidates {
    pub fn new(preferred: Vec<SocketAddr>, spare: Vec<SocketAddr>) -> Candidates {
        if preferred.is_empty() {
            Candidates { preferred: spare, spare: preferred }
        } else {
            Candidates { preferred, spare }
        }
    }
}

impl Default for Resolver {
    /// Uses the system's resolver.
    fn default() -> Resolver {
        Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect()))
    }
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Resolver {
    fn new(lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Resolver {
        let table = NameTable { lookup: Box::new(lookup), is_member: false.into(), names: Mutex::default() };
        Resolver { table: Arc::new(table), is_for_peers: false }
    }

    /// Returns a handle of the same table for the ports between servers.
    pub fn for_peers(&self) -> Resolver {
        Resolver { is_for_peers: true, ..self.clone() }
    }

    /// Records that this server is a member, and so can tell its peers from strangers.
    pub fn on_member(&self) {
        self.table.is_member.store(true, Relaxed);
    }

    /// Returns the addresses of a name, or the remembered ones if its lookup fails or is late.
    pub async fn resolve(&self, address: &Address) -> Result<Candidates, String> {
        if let Ok(ip) = address.host.parse() {
            return Ok(Candidates::new(vec![SocketAddr::new(ip, address.port)], Vec::new()));
        }

        // The wait counts from the start of the lookup, so a resolver that already hangs costs no time.
        let (started, finished) = self.start_lookup(&address.host);
        if timeout_at((started + LOOKUP_WAIT).into(), finished.cancelled()).await.is_err() {
            match self.candidates(address) {
                Some(remembered) => return Ok(remembered),
                None => finished.cancelled().await,
            }
        }
        self.candidates(address).ok_or_else(|| {
            let message = self.failure(&address.host).map(|failure| failure.message);
            format!("name does not resolve ({})", message.as_deref().unwrap_or("no address"))
        })
    }

    /// Returns the answer of a lookup, without a time limit. It is empty if the lookup fails.
    pub async fn lookup(&self, address: &Address) -> Vec<SocketAddr> {
        if let Ok(ip) = address.host.parse() {
            return vec![SocketAddr::new(ip, address.port)];
        }
        self.start_lookup(&address.host).1.cancelled().await;
        let names = lock(&self.table.names);
        let entry = names.get(&address.host).filter(|entry| entry.failure.is_none());
        entry.map(|entry| with_port(&entry.answer, address.port)).unwrap_or_default()
    }

    /// Records the address of a peer's connection on the election port, or `None` at its end. That address may be a
    /// proxy's, so it is not kept any longer.
    pub fn set_connection(&self, peer: &[Address], ip: Option<IpAddr>) {
        let mut names = lock(&self.table.names);
        for address in peer.iter().filter(|address| address.host.parse::<IpAddr>().is_err()) {
            if let Some(entry) = entry_of(&mut names, &address.host) {
                entry.connected_at = ip.map(|ip| ip.to_canonical());
            }
        }
    }

    /// Returns why a name does not resolve; `None` if it does, or has not been looked up.
    pub fn failure(&self, host: &str) -> Option<DnsFailure> {
        let names = lock(&self.table.names);
        let entry = names.get(host)?;
        let (code, message, since) = entry.failure.clone().or_else(|| {
            let hangs = !entry.finished.is_cancelled() && entry.started.elapsed() >= HANG_MIN;
            hangs.then(|| (DnsFailureCode::ResolverFailed, "no reply from DNS".to_owned(), entry.started))
        })?;
        Some(DnsFailure { code, message, seconds: since.elapsed().as_secs() })
    }

    fn candidates(&self, address: &Address) -> Option<Candidates> {
        let names = lock(&self.table.names);
        let entry = names.get(&address.host)?;
        if entry.is_removed && !(self.is_for_peers && self.table.is_member.load(Relaxed)) {
            return None;
        }

        // The peer's connection shows where it is if it has moved since the last answer, or there never was one.
        let answer = with_port(&entry.answer, address.port);
        let is_current = entry.failure.is_none() && entry.finished.is_cancelled();
        let connected = entry.connected_at.map(|ip| SocketAddr::new(ip, address.port));
        let spare = connected.filter(|at| !is_current && !answer.contains(at));
        Some(Candidates::new(answer, Vec::from_iter(spare))).filter(|found| !found.preferred.is_empty())
    }

    /// Starts a lookup unless one is pending. Returns when it began, and the token of its end.
    fn start_lookup(&self, host: &str) -> (Instant, CancellationToken) {
        let mut names = lock(&self.table.names);
        let Some(entry) = entry_of(&mut names, host) else { return (Instant::now(), cancelled_token()) };
        if !entry.finished.is_cancelled() {
            return (entry.started, entry.finished.clone());
        }
        (entry.started, entry.finished) = (Instant::now(), CancellationToken::new());

        // Not on tokio's blocking threads: the shutdown would wait for a lookup that hangs.
        let (table, host) = (Arc::clone(&self.table), host.to_owned());
        let thread = std::thread::Builder::new().name("resolver".to_owned());
        if let Err(error) = thread.spawn(move || table.record(&host, (table.lookup)(&host))) {
            entry.on_error(&error);
        }
        (entry.started, entry.finished.clone())
    }
}

impl NameTable {
    /// Stores the outcome of a lookup, and wakes those that wait for it.
    fn record(&self, host: &str, outcome: io::Result<Vec<SocketAddr>>) {
        let mut names = lock(&self.names);
        let Some(entry) = names.get_mut(host) else { return };
        let answer = match outcome {
            Ok(answer) => answer,
            Err(error) => {
                let has_worked = entry.failure.is_none() && !entry.answer.is_empty();
                entry.on_error(&error);
                if has_worked && !entry.is_removed && !entry.answer.is_empty() {
                    drop(names);
                    info!(host, %error, "cannot resolve a name; using its last address");
                }
                return;
            }
        };

        let gained: Vec<SocketAddr> =
            answer.iter().filter(|at| !entry.answer.contains(at)).copied().collect();
        let has_moved = !entry.answer.is_empty();
        (entry.answer, entry.taken, entry.is_removed, entry.failure) = (answer, Vec::new(), false, None);
        entry.finished.cancel();

        // A new pod may get the address of a deleted one. Its votes must not count as those of the deleted pod. Names may
        // also share an address, so one gives it up only if its own lookup fails.
        for (_, other) in names.iter_mut().filter(|(name, _)| *name != host) {
            if other.failure.is_some() {
                other.answer.retain(|at| !gained.contains(at));
            } else if has_moved {
                other.taken.extend(other.answer.iter().filter(|at| gained.contains(at)));
            }
        }
    }
}

impl NameEntry {
    /// Ends the pending lookup with an error. An unknown text counts as "no such name", which allows less.
    fn on_error(&mut self, error: &io::Error) {
        let text = error.to_string(); // the system's message is at its end
        let message = text.rsplit(": ").next().unwrap_or_default();
        let has_failed = error.raw_os_error().is_some()
            || RESOLVER_FAILURES.iter().any(|start| message.starts_with(start));
        let code = if has_failed { DnsFailureCode::ResolverFailed } else { DnsFailureCode::NoSuchName };

        let since = self.failure.as_ref().map_or(self.started, |(_, _, since)| *since);
        self.failure = Some((code, message.to_owned(), since));
        self.is_removed |= !has_failed;
        self.answer.retain(|at| !self.taken.contains(at));
        self.finished.cancel();
    }
}

/// Returns the entry of a name, which may be new; `None` if the table is full of pending lookups.
fn entry_of<'a>(names: &'a mut BTreeMap<String, NameEntry>, host: &str) -> Option<&'a mut NameEntry> {
    if names.len() >= NAMES_MAX && !names.contains_key(host) {
        let idle = names.iter().filter(|(_, entry)| entry.finished.is_cancelled());
        let (least_useful, _) = idle.min_by_key(|(_, entry)| (!entry.answer.is_empty(), entry.started))?;
        names.remove(&least_useful.clone());
    }
    Some(names.entry(host.to_owned()).or_insert_with(|| NameEntry {
        answer: Vec::new(),
        taken: Vec::new(),
        is_removed: false,
        connected_at: None,
        failure: None,
        started: Instant::now(),
        finished: cancelled_token(),
    }))
}

fn cancelled_token() -> CancellationToken {
    let token = CancellationToken::new();
    token.cancel();
    token
}

fn with_port(addresses: &[SocketAddr], port: u16) -> Vec<SocketAddr> {
    let mut addresses = addresses.to_vec();
    addresses.iter_mut().for_each(|address| address.set_port(port));
    addresses
}

#[cfg(test)]
pub(super) mod tests;
