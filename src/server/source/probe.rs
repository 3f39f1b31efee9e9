//! Requests to the client ports of the ensemble that this server follows or has followed, its source.
//!
//! Invariants:
//! * a request changes no node, and has a timeout.
//!
//! See also: when they are sent (`source::monitor`, `source::auth`).

use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::handle::ServerHandle;
use crate::net::dial;
use crate::net::resolver::Resolver;
use quorate_api::server_info::{ServerInfo, UnavailableReason};
use quorate_base::{Address, EnsembleConfig};
use quorate_client::words::{self, TLS_ALERT};

/// Timeout for connecting, and again for the reply.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a reply, far above that of `srvr` and `conf`.
const REPLY_BYTES_MAX: usize = 64 << 10;

/// The state of a server of the source.
#[derive(Clone, Debug, PartialEq)]
pub enum SourceState {
    Serving(Box<ServerInfo>),
    /// It has no leader.
    Electing,
    /// It closes plain connections without a reply, as a port for TLS does.
    Closing,
    /// It is stopped or unreachable, or the port belongs to another program.
    Absent,
}

impl SourceState {
    /// Returns whether the server has connections besides that of the query.
    pub fn has_clients(&self) -> bool {
        matches!(self, SourceState::Serving(info) if info.connections.is_some_and(|count| count > 0))
    }
}

/// Returns the membership of the source, which a standby has in its tree.
pub fn source_membership(server: &ServerHandle) -> EnsembleConfig {
    let text = server
        .service
        .tree
        .read(|tree| Some(String::from_utf8_lossy(tree.node("/zookeeper/config")?.data()?).into_owned()));
    text.and_then(|text| EnsembleConfig::parse(&text).ok()).unwrap_or_default()
}

/// Returns the states of these servers, in the same order.
pub async fn states_of(resolver: &Resolver, addresses: &[Address]) -> Vec<(Address, SourceState)> {
    let states =
        in_parallel(
            resolver,
            addresses,
            |resolver, address| async move { state_of(&resolver, &address).await },
        )
        .await;
    addresses.iter().cloned().zip(states).collect()
}

/// Runs a request for each address, and returns the results in the same order.
pub async fn in_parallel<F>(
    resolver: &Resolver,
    addresses: &[Address],
    request: impl Fn(Resolver, Address) -> F,
) -> Vec<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let numbered = |(index, address): (usize, &Address)| {
        let request = request(resolver.clone(), address.clone());
        async move { (index, request.await) }
    };
    let mut results = addresses.iter().enumerate().map(numbered).collect::<JoinSet<_>>().join_all().await;
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

pub async fn state_of(resolver: &Resolver, address: &Address) -> SourceState {
    let Some(reply) = send_word(resolver, address, "srvr").await else { return SourceState::Absent };
    match ServerInfo::of_srvr(&reply) {
        Ok(info) if info.fault().is_none() => SourceState::Serving(Box::new(info)),
        Ok(_) | Err(UnavailableReason::NoQuorum) => SourceState::Electing,
        Err(_) if matches!(reply.as_bytes(), [] | [TLS_ALERT, ..]) => SourceState::Closing,
        Err(_) => SourceState::Absent,
    }
}

/// Returns the reply to a four-letter word; `None` if the server is unreachable, or does not end the connection in
/// time.
pub async fn send_word(resolver: &Resolver, address: &Address, word: &str) -> Option<String> {
    let (stream, mut reply) = (connect(resolver, address).await?, Vec::new());
    let exchange = words::send(stream, word.as_bytes(), REPLY_BYTES_MAX, &mut reply);
    drop(timeout(PROBE_TIMEOUT, exchange).await.ok()?); // the reply may arrive before a reset
    Some(String::from_utf8_lossy(&reply).into_owned())
}

pub async fn connect(resolver: &Resolver, address: &Address) -> Option<TcpStream> {
    dial::connect(resolver, std::slice::from_ref(address), &[], PROBE_TIMEOUT).await.ok()
}
