//! The check that members reach each other's ports, before a new one starts.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::protocol::ClosedPort;
use crate::runtime::block_on;

/// Long enough for one lost packet.
const CONNECT_WAIT: Duration = Duration::from_secs(3);

/// Listens on all addresses, in the place of a server that does not run yet.
pub fn listen(port: u16) -> anyhow::Result<TcpListener> {
    let everywhere = [SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), (Ipv4Addr::UNSPECIFIED, port).into()];
    TcpListener::bind(&everywhere[..]).with_context(|| format!("cannot listen on port {port}"))
}

pub fn dial(addresses: Vec<String>) -> anyhow::Result<Vec<ClosedPort>> {
    let dial = async |address: String| {
        let connected = timeout(CONNECT_WAIT, TcpStream::connect(&address)).await;
        let error = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).err()?;
        let is_refused = error.kind() == io::ErrorKind::ConnectionRefused;
        Some(ClosedPort { address, error: error.to_string(), is_refused })
    };
    Ok(block_on(join_all(addresses.into_iter().map(dial)))?.into_iter().flatten().collect())
}
