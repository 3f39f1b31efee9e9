//! What a server reports about its ports: where they listen, and who is connected without TLS.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The addresses on which a server listens now, which may differ from the configured ones. Of several addresses of a port, it
/// has the one that most machines reach. A port on every address has `[::]`, or `0.0.0.0` without IPv6.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenersReport {
    pub client: Option<SocketAddr>,
    pub secure_client: Option<SocketAddr>,
    pub quorum: Option<SocketAddr>,
    pub election: Option<SocketAddr>,
}

/// The numbers of open connections without TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlainConnections {
    pub clients: u64,
    /// Those on the quorum and election ports, in both directions. A standby does not count the one to its source.
    pub peers: u64,
}
