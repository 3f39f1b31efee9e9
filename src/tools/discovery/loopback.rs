//! Finds the admin port of a server on this machine that has `admin.serverAddress=127.0.0.1`.
//!
//! Invariants:
//! * a port counts only if its replies match the server, since several servers may run on one machine;
//! * these queries carry no credential.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use quorate_base::Address;
use quorate_client::transport::Transport;
use serde_json::Value;
use tokio::time::Instant;

use super::query::{Target, resolve};
use super::survey::is_wildcard;
use quorate_api::server_info::{ServerInfo, ServerReply};

/// An admin port at a loopback address.
pub struct LoopbackPort {
    pub socket: SocketAddr,
    /// `None` for Apache ZooKeeper.
    pub report: Option<ServerInfo>,
}

/// Returns the port with this number at a loopback address, if it is the admin port of `server`.
pub async fn find(
    server: &ServerReply,
    port: u16,
    transport: &Transport,
    deadline: Instant,
) -> Option<LoopbackPort> {
    if !is_on_this_machine(server) {
        return None;
    }
    for ip in [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)] {
        let socket = SocketAddr::new(ip, port);
        let target = Target { sockets: &[socket], deadline, host: &server.address.host, transport };
        let report = target.report().await;
        let is_own = match &report {
            Some(report) => is_report_of(server, report, deadline).await,
            None if server.info.is_quorate() || !server.has_replied() => false,
            None => {
                let settings = target.fetch::<Value>("/commands/configuration").await;
                settings.is_some_and(|settings| settings["client_port"] == server.address.port)
            }
        };
        if is_own {
            return Some(LoopbackPort { socket, report });
        }
    }
    None
}

pub fn is_on_this_machine(server: &ServerReply) -> bool {
    server.sockets.iter().any(is_own_address)
}

/// Returns whether `to` is an address of this machine.
pub fn is_own_address(to: &SocketAddr) -> bool {
    // Connecting a UDP socket sends nothing. It selects a source address, which for an own address is the same one.
    let source = || {
        let any =
            if to.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
        let probe = UdpSocket::bind((any, 0))?;
        probe.connect(to)?;
        probe.local_addr()
    };
    to.ip().to_canonical().is_loopback()
        || to.ip().is_unspecified()
        || source().is_ok_and(|from| from.ip() == to.ip())
}

async fn is_report_of(server: &ServerReply, report: &ServerInfo, deadline: Instant) -> bool {
    if let Some((own, found)) = server.info.report.as_ref().zip(report.report.as_ref()) {
        return (own.id, &own.history, &own.config, own.admin_port)
            == (found.id, &found.history, &found.config, found.admin_port);
    }
    if !report.is_of(&server.address, &server.info) {
        return false;
    }

    // Members at several addresses of one machine may have the same client port.
    let Some(member) = report.own_member() else { return true };
    for host in member.hosts() {
        let address = Address { host: host.to_owned(), port: server.address.port };
        let sockets = resolve(&address, deadline).await.unwrap_or_default();
        if is_wildcard(host) || sockets.iter().any(|socket| server.sockets.contains(socket)) {
            return true;
        }
    }
    false
}
