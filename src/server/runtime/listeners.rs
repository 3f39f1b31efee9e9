//! The listeners of a server. They move when a reconfig changes their addresses.
//!
//! Invariants:
//! * the ports are bound before a file changes, and connections are accepted only once the data is loaded;
//! * a name is listened on at every address that it has;
//! * a port that moves is open at its new address before the old one is closed;
//! * a port that the server continues without is retried until it opens, and is a condition meanwhile.
//!
//! See also: the connections themselves (`net`).

mod scope;
mod sockets;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use self::sockets::{ListenOptions, UNSPECIFIED, bind, bound, listen, start_listening};
use crate::config::{Config, ListenAddress, MemberSettings, ServerMode};
use crate::exit::{Failure, PortKind};
use crate::handle::{ListenAddresses, PendingPort, PendingPorts};
use crate::net::client::accept::ClientListener;
use crate::net::client::port::ClientPort;
use crate::runtime::peer_transports::PeerTransports;
use quorate_base::{Address, EnsembleConfig, MemberRole};

/// Time between attempts to bind a port.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The open ports of this server.
pub struct Listeners {
    config: Config,
    acceptors: Acceptors,
    open: BTreeMap<(PortKind, Address), ListenerHandle>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// A listener, or the attempts to open it.
#[derive(Clone)]
struct ListenerHandle {
    /// Closes the listener, or ends the attempts.
    stop: CancellationToken,
    is_open: Arc<AtomicBool>,
}

impl ListenerHandle {
    /// Starts to accept connections, and marks the port as open.
    fn accept(&self, kind: PortKind, listeners: Vec<TcpListener>, acceptors: &Acceptors) {
        acceptors.accept(kind, listeners, &self.stop);
        self.is_open.store(true, Ordering::Release);
    }
}

/// The addresses of a port, each with its sockets or the reason why it has none.
type BindOutcomes = Vec<(Address, io::Result<Vec<TcpSocket>>)>;

/// Bound ports. No other process can use them, and they refuse connections until [`Listeners::open`].
pub struct BoundPorts(BTreeMap<PortKind, BindOutcomes>);

/// The parts of the server that accept the connections of its ports.
#[derive(Clone)]
struct Acceptors {
    clients: Arc<ClientPort>,
    /// `None` for a standalone server.
    peers: Option<PeerTransports>,
}

impl BoundPorts {
    /// Binds every port of this server. For a port with several addresses, one that can be bound is enough.
    pub async fn bind(config: &Config, ensemble: &EnsembleConfig) -> Result<BoundPorts, Failure> {
        let mut ports = BoundPorts(BTreeMap::new());
        ports.bind_missing(config, ensemble).await?;
        Ok(ports)
    }

    /// Binds the ports that are not bound yet, and releases those whose addresses have changed.
    async fn bind_missing(&mut self, config: &Config, ensemble: &EnsembleConfig) -> Result<(), Failure> {
        let desired = desired(config, ensemble);
        self.0.retain(|kind, outcomes| {
            desired.get(kind).is_some_and(|addresses| outcomes.iter().map(|(at, _)| at).eq(addresses))
        });

        for (kind, addresses) in desired {
            if addresses.is_empty() || self.0.contains_key(&kind) {
                continue;
            }

            // `electionPortBindRetry` applies to the ports between servers. The others fail at the first attempt.
            let attempts = match (&config.mode, kind) {
                (ServerMode::Ensemble(mode), PortKind::Quorum | PortKind::Election) => {
                    mode.election.bind_tries
                }
                (_, _) => 1,
            };
            self.0.insert(kind, bind_with_retries(kind, &addresses, options(config, kind), attempts).await?);
        }
        Ok(())
    }
}

impl Listeners {
    /// Creates the listeners without opening any.
    pub fn new(
        config: &Config,
        clients: &Arc<ClientPort>,
        peers: Option<PeerTransports>,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Listeners {
        Listeners {
            config: config.clone(),
            acceptors: Acceptors { clients: Arc::clone(clients), peers },
            open: BTreeMap::new(),
            tasks: tasks.clone(),
            stop: stop.clone(),
        }
    }

    /// Opens every port of the effective membership, which may differ from the one whose ports were bound. For a port
    /// with several addresses, one open listener is enough; the others are retried in the background.
    pub async fn open(&mut self, ensemble: &EnsembleConfig, mut ports: BoundPorts) -> Result<(), Failure> {
        ports.bind_missing(&self.config, ensemble).await?;
        for (kind, outcomes) in ports.0 {
            for (at, outcome) in outcomes {
                let Ok(sockets) = outcome else {
                    self.retry_in_background(kind, at, Vec::new());
                    continue;
                };
                let listeners = start_listening(sockets, options(&self.config, kind))
                    .map_err(|source| Failure::Port { kind, at: at.clone(), source })?;

                info!(%kind, at = %bound(&listeners), "listening");
                let handle = self.add(kind, at);
                handle.accept(kind, listeners, &self.acceptors);
            }
        }
        Ok(())
    }

    /// Moves the ports whose addresses differ in the new membership. A port closes its old addresses only when one of
    /// the new ones is open, so that the server stays reachable if it cannot bind them yet.
    pub fn reconfigure(&mut self, ensemble: &EnsembleConfig) {
        // Forget the listeners that were closed since the last change.
        self.open.retain(|_, handle| !handle.stop.is_cancelled());
        for (kind, addresses) in desired(&self.config, ensemble) {
            let obsolete =
                self.open.iter().filter(|((open_kind, at), _)| *open_kind == kind && !addresses.contains(at));
            let obsolete: Vec<(Address, ListenerHandle)> =
                obsolete.map(|((_, at), handle)| (at.clone(), handle.clone())).collect();

            // A port is served if one of its new addresses is open already, or if it should have none.
            let handle_of = |at: &Address| self.open.get(&(kind, at.clone()));
            let is_open =
                |at: &Address| handle_of(at).is_some_and(|handle| handle.is_open.load(Ordering::Acquire));
            let is_served = addresses.is_empty() || addresses.iter().any(is_open);
            let new =
                addresses.iter().filter(|at| if is_served { handle_of(at).is_none() } else { !is_open(at) });
            let new: Vec<Address> = new.cloned().collect();

            // Otherwise the old addresses stay open, and the task that opens a new one closes them.
            if is_served {
                for (at, handle) in &obsolete {
                    info!(%kind, %at, "closing port");
                    handle.stop.cancel();
                }
            }

            for at in new {
                // A pending attempt starts over: its task has the list of addresses to close, which has changed.
                match self.open.get(&(kind, at.clone())) {
                    Some(handle) => handle.stop.cancel(),
                    None => info!(%kind, %at, "moving port"),
                }
                let obsolete = obsolete.iter().map(|(at, handle)| (at.port, handle.stop.clone()));
                self.retry_in_background(kind, at, obsolete.collect());
            }
        }
    }

    /// Stops accepting clients.
    pub fn close_clients(&mut self) {
        let is_of_clients = |kind| matches!(kind, PortKind::Client | PortKind::SecureClient);
        let clients = self.open.iter().filter(|((kind, _), _)| is_of_clients(*kind));
        clients.for_each(|(_, handle)| handle.stop.cancel());
    }

    /// Adds the handle of an address whose listener is not open yet.
    fn add(&mut self, kind: PortKind, at: Address) -> ListenerHandle {
        let handle = ListenerHandle { stop: self.stop.child_token(), is_open: Arc::default() };
        self.open.insert((kind, at), handle.clone());
        handle
    }

    /// Tries to listen until it succeeds, and then closes the listeners that this one replaces, each with its port.
    fn retry_in_background(&mut self, kind: PortKind, at: Address, replaced: Vec<(u16, CancellationToken)>) {
        let (options, handle) = (options(&self.config, kind), self.add(kind, at.clone()));
        let acceptors = self.acceptors.clone();
        self.tasks.spawn(async move {
            let listeners = match listen(&at, options).await {
                Ok(listeners) => listeners,
                Err(error) => {
                    // A wildcard address and a single one cannot share a port, so the old listener must go first.
                    let is_in_use = error.kind() == io::ErrorKind::AddrInUse;
                    let in_the_way =
                        Vec::from_iter(replaced.iter().filter(|(port, _)| is_in_use && *port == at.port));
                    in_the_way.iter().for_each(|(_, listener)| listener.cancel());
                    if in_the_way.is_empty() {
                        warn!(%kind, %at, %error, "cannot listen yet");
                    }
                    let pending = &acceptors.clients.server.findings.pending_ports;
                    let port = PendingPort { kind, at, error: error.to_string() };
                    let Some(listeners) = retry(port, options, pending, &handle.stop).await else { return };
                    listeners
                }
            };

            info!(%kind, at = %bound(&listeners), "listening");
            handle.accept(kind, listeners, &acceptors);

            // Only now, so that the port is not closed at both addresses.
            replaced.iter().for_each(|(_, listener)| listener.cancel());
        });
    }
}

/// Returns the addresses on which each port should listen: a server may have several, and none for a port that should
/// be closed.
fn desired(config: &Config, ensemble: &EnsembleConfig) -> BTreeMap<PortKind, Vec<Address>> {
    let mut desired = BTreeMap::new();
    let member = ensemble.members.get(&config.id());

    // For the client ports, the address in the membership takes precedence over the static setting.
    let address = member.and_then(|member| member.client.clone());
    let client = address.or_else(|| config.client.as_ref().map(address_of));

    // The client port of a guest is opened earlier, by the proxy.
    if let Some(at) = client.filter(|_| config.guest.is_none()) {
        desired.insert(PortKind::Client, vec![any_if_v4_any(at)]);
    }
    let address = member.and_then(|member| member.secure_client.clone());
    if let Some(at) = address.or_else(|| config.security.secure_client.as_ref().map(address_of)) {
        desired.insert(PortKind::SecureClient, vec![any_if_v4_any(at)]);
    }

    let ServerMode::Ensemble(mode) = &config.mode else { return desired };

    // A server that was removed from the membership keeps the ports of its configured line.
    let Some(member) = member.or_else(|| mode.members.members.get(&mode.id)) else { return desired };

    desired.insert(PortKind::Quorum, listen_addresses(mode, member.quorum()));
    desired.insert(PortKind::Election, listen_addresses(mode, member.election()));

    // Only a voter serves observers. For any other member the empty list closes the port.
    if let Some(master) = mode.observer_master {
        let serves = member.role == MemberRole::Participant;
        let addresses = if serves { listen_addresses(mode, member.at_port(master.port)) } else { Vec::new() };
        desired.insert(PortKind::ObserverMaster, addresses);
    }
    desired
}

fn options(config: &Config, kind: PortKind) -> ListenOptions {
    let default = ListenOptions::default();
    match (kind, &config.mode) {
        (PortKind::Client | PortKind::SecureClient, _) => ListenOptions {
            backlog: u32::try_from(config.connections.backlog).unwrap_or(default.backlog),
            keep_alive: config.connections.keep_alive,
        },
        (PortKind::Election, ServerMode::Ensemble(mode)) => {
            ListenOptions { keep_alive: mode.election.keep_alive, ..default }
        }
        (_, _) => default,
    }
}

impl Acceptors {
    /// Accepts the connections of a port's listeners until `stop`.
    fn accept(&self, kind: PortKind, listeners: Vec<TcpListener>, stop: &CancellationToken) {
        record(&self.clients.server.findings.listeners, kind, &listeners, stop);
        for listener in listeners {
            let stop = stop.clone();
            match (kind, &self.peers) {
                (PortKind::Client, _) => self.clients.listen(listener, ClientListener::Standard, stop),
                (PortKind::SecureClient, _) => self.clients.listen(listener, ClientListener::Secure, stop),
                (PortKind::Quorum, Some(peers)) => peers.quorum.listen(listener, stop),
                (PortKind::ObserverMaster, Some(peers)) => peers.quorum.listen_for_observers(listener, stop),
                (PortKind::Election, Some(peers)) => {
                    peers.reachability.on_listening(&listener, &stop);
                    peers.election.listen(listener, stop);
                }
                (PortKind::Quorum | PortKind::ObserverMaster | PortKind::Election, None)
                | (PortKind::Admin | PortKind::Metrics | PortKind::SecureMetrics, _) => {
                    unreachable!(
                        "a standalone server has no peer ports, and `net::admin` accepts for HTTP ports"
                    )
                }
            }
        }
    }
}

/// Adds the addresses of listeners to the server's report, until `stop` closes them.
pub fn record(
    addresses: &ListenAddresses,
    kind: PortKind,
    listeners: &[TcpListener],
    stop: &CancellationToken,
) {
    for address in listeners.iter().filter_map(|listener| listener.local_addr().ok()) {
        addresses.push((kind, address), stop);
    }
}

/// Binds the addresses of a port. At least one must succeed within `attempts_max` attempts, where 0 means no limit.
async fn bind_with_retries(
    kind: PortKind,
    addresses: &[Address],
    options: ListenOptions,
    attempts_max: u32,
) -> Result<BindOutcomes, Failure> {
    for attempt in 1_u32.. {
        let mut outcomes = Vec::new();
        for at in addresses {
            outcomes.push((at.clone(), bind(at, options).await));
        }

        // One address is enough. The caller retries the others in the background.
        if outcomes.iter().any(|(_, outcome)| outcome.is_ok()) {
            return Ok(outcomes);
        }

        for (at, outcome) in outcomes {
            let Err(source) = outcome else { continue };
            if attempt == attempts_max {
                return Err(Failure::Port { kind, at, source });
            }
            warn!(%kind, %at, error = %source, "cannot listen yet");
        }
        sleep(RETRY_INTERVAL).await;
    }
    unreachable!("there is no last attempt without a limit")
}

/// Opens a port whose address does not depend on the membership.
pub async fn open(kind: PortKind, listen: &ListenAddress) -> Result<Vec<TcpListener>, Failure> {
    let at = address_of(listen);
    let listeners = self::listen(&at, ListenOptions::default()).await;
    let listeners = listeners.map_err(|source| Failure::Port { kind, at: at.clone(), source })?;
    info!(%kind, at = %bound(&listeners), "listening");
    Ok(listeners)
}

/// Opens a port for which [`open`] has failed, as soon as that is possible. Returns `None` after `stop`.
pub async fn open_later(
    port: PendingPort,
    pending: &PendingPorts,
    stop: &CancellationToken,
) -> Option<Vec<TcpListener>> {
    let kind = port.kind;
    let listeners = retry(port, ListenOptions::default(), pending, stop).await?;
    info!(%kind, at = %bound(&listeners), "listening");
    Some(listeners)
}

/// Tries to listen until it succeeds, and lists the port in `pending` meanwhile. Returns `None` after `stop`.
async fn retry(
    port: PendingPort,
    options: ListenOptions,
    pending: &PendingPorts,
    stop: &CancellationToken,
) -> Option<Vec<TcpListener>> {
    let (at, ended) = (port.at.clone(), stop.child_token());
    pending.push(port, &ended);
    let _unlist = ended.drop_guard();
    loop {
        stop.run_until_cancelled(sleep(RETRY_INTERVAL)).await?;
        if let Ok(listeners) = listen(&at, options).await {
            return Some(listeners);
        }
    }
}

/// Returns the address that a setting names.
fn address_of(listen: &ListenAddress) -> Address {
    Address { host: listen.host.clone().unwrap_or_else(|| UNSPECIFIED.to_owned()), port: listen.port }
}

/// Replaces `0.0.0.0` by `::`. Servers write `0.0.0.0` for a line with only a port, and such a port includes IPv6.
fn any_if_v4_any(at: Address) -> Address {
    if at.host == "0.0.0.0" { Address { host: UNSPECIFIED.to_owned(), port: at.port } } else { at }
}

/// Returns the addresses on which a port between servers listens.
fn listen_addresses(mode: &MemberSettings, addresses: Vec<Address>) -> Vec<Address> {
    if !mode.listen_on_all {
        return addresses;
    }
    let wildcards = addresses.into_iter().map(|at| Address { host: UNSPECIFIED.to_owned(), ..at });
    wildcards.collect::<BTreeSet<Address>>().into_iter().collect()
}
