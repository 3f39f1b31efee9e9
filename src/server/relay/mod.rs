//! Runs a relay: the sockets, files and clock of a sidecar without a tree.
//!
//! Invariants:
//! * only loopback is served, since every client gets the bundle's login;
//! * one thread runs all connections, so one that has been cancelled sends nothing more.
//!
//! See also: the rules (`quorate_relay`, `docs/internals/relay.md`).

mod bundle;
mod checks;
mod connection;
mod dialer;
mod framed;
mod http;
mod link_login;
mod listener;
mod renewal;
mod state;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::bundle::BundleFiles;
use self::listener::{ReservedPort, suspend, unmute};
use self::state::Relay;
use crate::config::{ConfigError, LogFormat, LogSettings};
use crate::exit::{Failure, PortKind};
use crate::net::incoming;
use crate::runtime::{memory, signals};
use crate::{ServerArgs, logs, raise_open_files};
use quorate_base::Address;
use quorate_relay::PortMode;

#[derive(Clone, Debug)]
pub struct RelaySettings {
    /// The directory of an application's bundle.
    pub bundle: PathBuf,
    pub listen: Address,
    /// The ports for probes and metrics, on all addresses. Each serves both.
    pub probe_port: u16,
    pub metrics_port: Option<u16>,
}

/// Runs a relay until a stop signal.
pub fn run(settings: &RelaySettings) -> ExitCode {
    raise_open_files();
    crate::exit::report("quorate sidecar", start(settings))
}

fn start(settings: &RelaySettings) -> Result<(), Failure> {
    let listen = loopback(&settings.listen)?;
    let invalid = |reason: String| ConfigError::new("--bundle", "", None, reason);
    let files = BundleFiles::read(&settings.bundle).map_err(invalid)?;
    let (bundle, transport) = files.parse(&settings.bundle).map_err(invalid)?;

    logs::start(&LogSettings { format: LogFormat::Text, level: "info" });
    logs::abort_on_panic();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| Failure::Unexpected(format!("cannot start the async runtime: {error}")))?;
    let stop = signals::listen_for_stop(&runtime, &ServerArgs::default())?;
    drop(signals::listen_for_reload(&runtime)?); // SIGHUP must not end the process; the bundle is read every second

    let outcome = runtime.block_on(async {
        let unusable = |source| port_failure(listen, PortKind::Client, source);
        let clients = ReservedPort::bind(listen).and_then(ReservedPort::listen).map_err(unusable)?;
        let relay = Arc::new(Relay::new(bundle.clone(), transport, listen));
        let mut tasks = JoinSet::new();
        let metrics = settings.metrics_port.map(|port| (port, PortKind::Metrics));
        for (port, kind) in metrics.into_iter().chain([(settings.probe_port, PortKind::Admin)]) {
            tasks.spawn(http::serve(Arc::clone(&relay), bind_all(port, kind).await?, stop.clone()));
        }
        tasks.spawn(bundle::follow(Arc::clone(&relay), settings.bundle.clone(), files));
        tasks.spawn(dialer::probe(Arc::clone(&relay)));
        let (publisher, port_mode) = watch::channel(PortMode::Accept);
        tasks.spawn(checks::run(Arc::clone(&relay), publisher));
        tasks.spawn(checks::resolve_names(Arc::clone(&relay)));
        tasks.spawn(trim_memory());

        info!(user = bundle.user, "connect the application to {listen}{}", bundle.chroot);
        accept(&relay, clients, port_mode, &stop).await.map_err(unusable)?;
        info!("stop requested");
        Ok(())
    });
    runtime.shutdown_background(); // a lookup of a name may hang
    outcome
}

/// Accepts the application's connections until `stop`, except while the relay is cut off.
async fn accept(
    relay: &Arc<Relay>,
    mut listener: TcpListener,
    mut port_mode: watch::Receiver<PortMode>,
    stop: &CancellationToken,
) -> io::Result<()> {
    let log_error = |error| warn!(%error, "cannot accept a connection on the client port");
    let mut connections = JoinSet::new();
    loop {
        let serve = async {
            while let Some((stream, _)) = incoming::accept(&listener, stop, log_error).await {
                while connections.try_join_next().is_some() {}
                unmute(&stream);
                connections.spawn(connection::serve(Arc::clone(relay), stream));
            }
        };
        tokio::select! {
            () = serve => return Ok(()),
            _ = port_mode.wait_for(|mode| *mode != PortMode::Accept) => {}
        }

        let Some(outcome) = stop.run_until_cancelled(suspend(listener, &mut port_mode)).await else {
            return Ok(());
        };
        listener = outcome?;
        info!("a member accepts connections; accepting those of the application again");
    }
}

/// Returns the memory of large frames to the system.
async fn trim_memory() {
    loop {
        sleep(memory::TRIM_INTERVAL).await;
        memory::trim();
    }
}

/// Returns the address to listen on. Names other than `localhost` are refused, since their addresses can change.
fn loopback(listen: &Address) -> Result<SocketAddr, ConfigError> {
    let is_localhost = listen.host.eq_ignore_ascii_case("localhost");
    let ip = if is_localhost { Some(Ipv4Addr::LOCALHOST.into()) } else { listen.host.parse().ok() };
    ip.filter(IpAddr::is_loopback).map(|ip| SocketAddr::new(ip, listen.port)).ok_or_else(|| {
        let reason = format!(
            "{listen} is not on loopback, but whoever connects has the bundle's rights; use 127.0.0.1:{}",
            listen.port
        );
        ConfigError::new("--listen", "", None, reason)
    })
}

/// Listens on IPv6 and IPv4, or only on IPv4 if the machine has nothing else.
async fn bind_all(port: u16, kind: PortKind) -> Result<TcpListener, Failure> {
    match bind((Ipv6Addr::UNSPECIFIED, port).into(), kind).await {
        Ok(listener) => Ok(listener),
        Err(_) => bind((Ipv4Addr::UNSPECIFIED, port).into(), kind).await,
    }
}

async fn bind(address: SocketAddr, kind: PortKind) -> Result<TcpListener, Failure> {
    TcpListener::bind(address).await.map_err(|source| port_failure(address, kind, source))
}

fn port_failure(address: SocketAddr, kind: PortKind, source: io::Error) -> Failure {
    Failure::Port { kind, at: Address { host: address.ip().to_string(), port: address.port() }, source }
}
