//! What the connections of a relay share.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::renewal::{Bundles, Route};
use crate::clock;
use crate::net::lock;
use crate::net::resolver::Resolver;
use crate::report::metrics::relay::{RelayGauges, RelayStats};
use quorate_base::rng::Rng;
use quorate_base::{Address, ConnId, LogThrottle, SessionId};
use quorate_client::transport::Transport;
use quorate_relay::{Bundle, Reachability, Sessions};

pub struct Relay {
    pub listen: SocketAddr,
    pub resolver: Resolver,
    pub stats: RelayStats,
    /// Limits the log lines that a client causes with each attempt to connect.
    pub failures: LogThrottle,
    state: Mutex<RelayState>,
}

pub struct RelayState {
    pub bundles: Bundles,
    /// Why the files of the bundle cannot be used; `None` if they were read.
    pub read_failure: Option<String>,
    /// Why the last search has found no member; `None` if it has found one.
    pub dial_failure: Option<String>,
    /// Whether that search has failed because a member refused the login.
    pub is_login_refused: bool,
    pub reachability: Reachability,
    pub sessions: Sessions,
    /// A token for each connection, which ends it.
    connections: BTreeMap<ConnId, CancellationToken>,
    last_conn: u64,
    rng: Rng,
}

impl Relay {
    pub fn new(bundle: Bundle, transport: Transport, listen: SocketAddr) -> Relay {
        let state = RelayState {
            bundles: Bundles::new(bundle, transport),
            read_failure: None,
            dial_failure: Some("the first attempt has not ended".to_owned()),
            is_login_refused: false,
            reachability: Reachability::default(),
            sessions: Sessions::default(),
            connections: BTreeMap::new(),
            last_conn: 0,
            rng: Rng::new(clock::seed()),
        };
        let (resolver, stats, failures) = Default::default();
        Relay { listen, resolver, stats, failures, state: Mutex::new(state) }
    }

    pub fn state(&self) -> MutexGuard<'_, RelayState> {
        lock(&self.state)
    }

    /// Records that a search has found no member.
    pub fn on_dial_failure(&self, error: &str) {
        self.stats.dial_failures.add(1);
        self.state().dial_failure = Some(error.to_owned());
        self.state().reachability.on_link_failure();
        if let Some(suppressed) = self.failures.record(clock::mono()) {
            warn!(error, suppressed, "cannot reach the ensemble");
        }
    }
}

impl RelayState {
    pub fn add_connection(&mut self) -> (ConnId, CancellationToken) {
        self.last_conn += 1;
        let conn = ConnId(self.last_conn);
        (conn, self.connections.entry(conn).or_default().clone())
    }

    pub fn remove_connection(&mut self, conn: ConnId) {
        self.connections.remove(&conn);
        self.sessions.remove(conn);
    }

    pub fn connection_count(&self) -> usize {
        self.connections.len()
    }

    /// Records the session of a connection, and ends an older one that has it.
    pub fn assign_session(&mut self, conn: ConnId, session: SessionId, password: &[u8]) {
        let older = self.sessions.assign(conn, session, password);
        older.and_then(|older| self.connections.get(&older)).inspect(|abort| abort.cancel());
    }

    pub fn on_logged_in(&mut self) {
        if self.is_login_refused {
            info!("the ensemble accepts the login again");
        }
        (self.dial_failure, self.is_login_refused) = (None, false);
        self.reachability.on_reply(clock::mono());
        self.sessions.lift_bars();
    }

    /// Returns why the ensemble is unavailable; `None` if it is not known to be.
    pub fn outage(&self) -> Option<&str> {
        self.reachability.outage(clock::mono(), self.connection_count())
    }

    /// Returns why the relay is not ready; `None` if it is.
    pub fn unready_reason(&self) -> Option<&str> {
        self.outage().or(self.dial_failure.as_deref())
    }

    /// Returns why the renewed bundle does not work; `None` if it is not known to fail.
    pub fn bundle_failure(&self) -> Option<String> {
        self.read_failure.clone().or_else(|| self.bundles.trial.failure(clock::mono()))
    }

    pub fn gauges(&self) -> RelayGauges {
        RelayGauges {
            connection_count: self.connection_count(),
            is_connected: self.unready_reason().is_none(),
            is_login_refused: self.is_login_refused,
            is_bundle_refused: self.bundle_failure().is_some(),
        }
    }

    /// Returns the addresses in the order in which to try them. A member that lacks the renewed password comes late.
    pub fn candidates(&mut self, route: &Route, avoided: Option<&Address>) -> Vec<Address> {
        let mut addresses = route.members.candidates(&mut self.rng, avoided);
        addresses.sort_by_key(|it| (Some(it) == avoided, self.bundles.trial.is_refused_at(it)));
        addresses
    }

    pub fn renew(&mut self, bundle: Bundle, transport: Transport) {
        self.read_failure = None;
        self.sessions.lift_bars();
        if self.bundles.renew(bundle, transport) {
            return info!("bundle renewed");
        }
        let connections = self.connections.len();
        warn!(
            connections,
            "the renewed bundle has other addresses, another user or another path; closing all connections"
        );
        self.connections.values().for_each(CancellationToken::cancel);
    }
}
