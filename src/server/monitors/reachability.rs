//! Finds out why running members do not reach each other: this one listens at the wrong address, or another one
//! replies only to clients.
//!
//! Invariants:
//! * findings change only messages, never a vote or a listener;
//! * other servers are probed only while this one does not serve.
//!
//! See also: which members are unreachable (`net::peer_monitor`), the reasons (`report::readiness`).

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::handle::ServerHandle;
use crate::monitors::beat;
use crate::net::client::port::ClientPort;
use crate::net::dial::{self, is_wildcard};
use crate::net::lock;
use crate::net::resolver::Resolver;
use crate::net::tls::PortTls;
use crate::report::explanation::Explanation;
use crate::report::status_report::StatusReport;
use crate::source::probe::{PROBE_TIMEOUT, SourceState, connect, in_parallel, state_of};
use quorate_api::server_info::Role;
use quorate_base::{Address, EnsembleConfig, Member, ServerId};
use quorate_security::HandshakeFault;

const INTERVAL: Duration = Duration::from_secs(1);
/// A member that serves is checked only this often, to spare DNS.
const SERVING_INTERVAL: Duration = Duration::from_secs(30);
/// The interval while a TLS port replies, since a handshake costs more than a word.
const TLS_INTERVAL: Duration = Duration::from_secs(10);

/// This server's client ports, which are assumed for members whose lines have none.
#[derive(Clone, Copy)]
pub struct AssumedPorts {
    pub plain: Option<u16>,
    pub secure: Option<u16>,
}

/// The addresses of this member's election port, and the findings of the last check.
#[derive(Default)]
pub struct Reachability {
    /// Each address with the token that closes its listener.
    listeners: Mutex<Vec<(SocketAddr, CancellationToken)>>,
    listen_warning: Mutex<Option<Explanation>>,
    cut_off_voters: Mutex<Vec<ServerId>>,
}

impl Reachability {
    /// Records a listener of the election port, which is open until `stop`.
    pub fn on_listening(&self, listener: &TcpListener, stop: &CancellationToken) {
        lock(&self.listeners).extend(listener.local_addr().map(|address| (address, stop.clone())));
    }

    /// Returns why the others cannot reach this member.
    pub fn listen_warning(&self) -> Option<Explanation> {
        lock(&self.listen_warning).clone()
    }

    /// Returns the unreachable voters whose client port replies.
    pub fn cut_off_voters(&self) -> Vec<ServerId> {
        lock(&self.cut_off_voters).clone()
    }

    /// Repeats the checks forever.
    pub async fn run(self: Arc<Self>, clients: Arc<ClientPort>, ports: AssumedPorts) {
        let mut due = Instant::now();
        loop {
            let mut interval = INTERVAL;
            if (!clients.is_serving() || Instant::now() >= due)
                && let Some(report) = clients.server.loop_handle.status().await
            {
                due = Instant::now() + SERVING_INTERVAL;
                let cut_off;
                (cut_off, interval) = probe_voters(&clients.server, &report, ports).await;
                *lock(&self.cut_off_voters) = cut_off;
                self.check_listeners(&clients.server.resolver, &report).await;
            } else {
                lock(&self.cut_off_voters).clear();
            }
            beat::next(interval).await;
        }
    }

    async fn check_listeners(&self, resolver: &Resolver, report: &StatusReport) {
        lock(&self.listeners).retain(|(_, stop)| !stop.is_cancelled());
        let bound: Vec<SocketAddr> = lock(&self.listeners).iter().map(|(address, _)| *address).collect();
        let standby = report.replica.zab.standby.as_ref();
        let ensemble = standby.map_or(&report.replica.ensemble, |standby| &standby.members);

        let warning = diagnose(resolver, report.id, ensemble, &bound).await;
        *lock(&self.listen_warning) = warning;
    }
}

/// Returns the warning that the member `id` would get if it started now, and listened at the addresses of its line.
pub async fn predict_warning(id: ServerId, ensemble: &EnsembleConfig) -> Option<String> {
    let (own, resolver) = (ensemble.members.get(&id)?, &Resolver::default());
    let (bound, foreign): (Vec<_>, Vec<_>) =
        resolve(resolver, &own.election()).await.into_iter().partition(|at| is_local(*at));
    match (&bound[..], &foreign[..]) {
        ([], [at, ..]) => Some(format!(
            "server {id} cannot listen at {at}, which is not an address of this machine. Correct myid or its line; for \
             a virtual address, set quorumListenOnAllIPs=true"
        )),
        _ => diagnose(resolver, id, ensemble, &bound).await.map(|warning| warning.to_string()),
    }
}

/// Returns why the other members cannot reach the election port of `id` at the addresses `bound`.
async fn diagnose(
    resolver: &Resolver,
    id: ServerId,
    ensemble: &EnsembleConfig,
    bound: &[SocketAddr],
) -> Option<Explanation> {
    let (own, at) = (ensemble.members.get(&id)?, bound.first()?);
    if bound.iter().any(|at| at.ip().is_unspecified()) {
        return None;
    }

    // Loopback is right for members that share a machine.
    if bound.iter().all(|at| at.ip().is_loopback()) {
        let others = ensemble.members.values().filter(|member| member.id != id);
        return is_remote(resolver, &others.flat_map(Member::election).collect::<Vec<_>>()).await.then(|| {
            Explanation::new(
                format!("server {id} listens for members only at the loopback address {at}, which other machines cannot reach"),
                ". ",
                format!(
                    "Set quorumListenOnAllIPs=true, or give it this machine's network address in /etc/hosts or in server.{id}; \
                     then restart it"
                ),
            )
        });
    }

    let named = resolve(resolver, &own.election()).await;
    let is_named = |at: &SocketAddr| named.is_empty() || named.iter().any(|named| named.ip() == at.ip());
    (!bound.iter().any(|at| is_local(*at) && is_named(at))).then(|| {
        Explanation::new(
            format!("server {id} listens for members at {at}, which is no longer its address"),
            ". ",
            "Restart it; with quorumListenOnAllIPs=true, its address may change while it runs",
        )
    })
}

/// Returns the unreachable voters that run, and the time until the next probe.
async fn probe_voters(
    server: &ServerHandle,
    report: &StatusReport,
    ports: AssumedPorts,
) -> (Vec<ServerId>, Duration) {
    if report.status().is_serving() || report.replica.zab.standby.is_some() {
        return (Vec::new(), INTERVAL);
    }

    let resolver = &server.resolver;
    let (mut plain, mut secure) = (Vec::new(), Vec::new());
    for voter in report.replica.ensemble.voters().filter(|voter| report.is_unreachable(voter.id)) {
        if let Some(address) = client_address(resolver, voter, voter.client.as_ref(), ports.plain).await {
            plain.push((voter.id, address));
        } else if let Some(address) =
            client_address(resolver, voter, voter.secure_client.as_ref(), ports.secure).await
        {
            secure.push((voter.id, address));
        }
    }

    let tls =
        if server.tls.clients.security().tls.is_some() { &server.tls.clients } else { &server.tls.members };
    let has_tls = |resolver, address| speaks_tls(resolver, address, Arc::clone(tls));
    let (plain, secure) = tokio::join!(select(resolver, plain, is_member), select(resolver, secure, has_tls));
    let interval = if secure.is_empty() { INTERVAL } else { TLS_INTERVAL };
    ([plain, secure].concat(), interval)
}

/// Returns the voters whose addresses pass a probe.
async fn select<F>(
    resolver: &Resolver,
    voters: Vec<(ServerId, Address)>,
    probe: impl Fn(Resolver, Address) -> F,
) -> Vec<ServerId>
where
    F: Future<Output = bool> + Send + 'static,
{
    let (ids, addresses): (Vec<_>, Vec<_>) = voters.into_iter().unzip();
    let results = ids.into_iter().zip(in_parallel(resolver, &addresses, probe).await);
    results.filter_map(|(id, has_passed)| has_passed.then_some(id)).collect()
}

async fn is_member(resolver: Resolver, address: Address) -> bool {
    match state_of(&resolver, &address).await {
        SourceState::Serving(info) => info.role != Some(Role::Standalone),
        SourceState::Electing => true,
        SourceState::Closing | SourceState::Absent => false,
    }
}

/// Requires a handshake, since a proxy accepts connections even without a server behind it.
async fn speaks_tls(resolver: Resolver, address: Address, tls: Arc<PortTls>) -> bool {
    let Some(stream) = connect(&resolver, &address).await else { return false };
    match timeout(PROBE_TIMEOUT, tls.encrypt(stream, &[address])).await {
        Ok(Ok(stream)) => {
            dial::close(stream).await;
            true
        }
        Ok(Err(error)) => error.fault() == HandshakeFault::Certificate,
        Err(_) => false,
    }
}

/// Returns where a member serves clients; `None` if that is unknown. `listed` is the address in its line.
async fn client_address(
    resolver: &Resolver,
    member: &Member,
    listed: Option<&Address>,
    assumed_port: Option<u16>,
) -> Option<Address> {
    let is_loopback =
        |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let port = match listed {
        Some(at) if !is_wildcard(&at.host) && !is_loopback(&at.host) => return Some(at.clone()),
        Some(at) => at.port,
        // On this machine, the assumed port is that of this server.
        None if is_remote(resolver, &member.election()).await => assumed_port?,
        None => return None,
    };
    member.at_port(port).into_iter().next()
}

/// Returns whether any of the addresses is known to be on another machine.
async fn is_remote(resolver: &Resolver, addresses: &[Address]) -> bool {
    resolve(resolver, addresses).await.into_iter().any(|at| !at.ip().is_loopback() && !is_local(at))
}

/// Returns whether this machine has the address, or may have it.
fn is_local(mut at: SocketAddr) -> bool {
    at.set_port(0);
    let socket = if at.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    !socket
        .and_then(|socket| socket.bind(at))
        .is_err_and(|error| error.kind() == std::io::ErrorKind::AddrNotAvailable)
}

/// Returns the addresses of the names that resolve in time.
async fn resolve(resolver: &Resolver, addresses: &[Address]) -> Vec<SocketAddr> {
    let lookup = |resolver: Resolver, at: Address| async move {
        timeout(PROBE_TIMEOUT, resolver.lookup(&at)).await.unwrap_or_default()
    };
    in_parallel(resolver, addresses, lookup).await.concat()
}
