//! Queries one server on its client port and its admin port.
//!
//! Invariants:
//! * no session is opened, since that would be a write;
//! * a reply is ready within [`WAIT`] and `STALL_WAIT`, whatever the server does;
//! * `srvr` is the only open connection of its query, so that it can be subtracted from the reported number.
//!
//! See also: parsing the responses (`server_info`), finding the members (`survey`).

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::future::{Either, join_all, select};
use hyper::StatusCode;
use quorate_base::Address;
use quorate_client::words::{self, TLS_ALERT};
use quorate_security::HandshakeError;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout_at};

use super::loopback;
use quorate_api::http::{self, AnyStream};
use quorate_api::report::{MEMBER_WORD, MemberDocument};
use quorate_api::server_info::{
    Role, ServerInfo, ServerReply, TlsCause, TlsFailure, UnavailableReason, WAIT,
};
use quorate_client::transport::Transport;

/// Timeout for the admin port, whose packets firewalls often drop.
const ADMIN_WAIT: Duration = Duration::from_millis(500);
/// The time within which a client port usually tells everything, so that the admin port need not be asked.
const HEAD_START: Duration = Duration::from_millis(200);
/// The further time for an admin port, which itself waits for [`WAIT`] before it says that the event loop hangs.
const STALL_WAIT: Duration = Duration::from_millis(700);
/// The default of `admin.serverPort`.
pub const USUAL_PORT: u16 = 8080;
/// The distance from a client port to the admin port in `quorate local`.
const LOCAL_DISTANCE: u16 = 300;
/// Maximum size of a response, far above that of memberships and metrics.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Where to find a server's admin port, which reports more than its client port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminPortChoice {
    /// The admin port is not queried.
    Skip,
    /// This port on the server's host.
    At(u16),
    /// ZooKeeper's default port; on this machine also the one of `quorate local`.
    Default,
}

/// When the admin port of a server is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PortOrder {
    /// In the time that the client port leaves. The checks before a change thus take a silent server for missing.
    ClientFirst,
    /// While the client port has not replied yet.
    Together,
}

impl AdminPortChoice {
    fn port(self) -> Option<u16> {
        match self {
            AdminPortChoice::Skip => None,
            AdminPortChoice::At(port) => Some(port),
            AdminPortChoice::Default => Some(USUAL_PORT),
        }
    }

    fn sockets(self, clients: &[SocketAddr]) -> Vec<SocketAddr> {
        let at = |client: &SocketAddr, port| SocketAddr::new(client.ip(), port);
        let of = |client: &SocketAddr| match self {
            AdminPortChoice::Skip => Vec::new(),
            AdminPortChoice::At(port) => vec![at(client, port)],
            AdminPortChoice::Default => {
                let local = client.port().checked_add(LOCAL_DISTANCE).filter(|_| client.ip().is_loopback());
                std::iter::once(USUAL_PORT).chain(local).map(|port| at(client, port)).collect()
            }
        };
        clients.iter().flat_map(of).collect()
    }
}

/// Queries a server on its client port, and on its admin port for missing values. Port 0 means that the client port is
/// unknown.
pub async fn ask(address: Address, admin: AdminPortChoice, transport: Transport) -> ServerReply {
    ask_in_order(address, admin, PortOrder::ClientFirst, transport).await
}

pub(super) async fn ask_in_order(
    address: Address,
    admin: AdminPortChoice,
    order: PortOrder,
    transport: Transport,
) -> ServerReply {
    let deadline = Instant::now() + WAIT;
    let found = match address.port {
        0 => Err(UnavailableReason::PortUnknown),
        _ => resolve(&address, deadline).await,
    };
    let sockets = match found {
        Ok(sockets) => sockets,
        Err(fault) => {
            let (sockets, info) = Default::default();
            return ServerReply { address, sockets, info, fault: Some(fault) };
        }
    };

    let target = Target { sockets: &sockets, deadline, host: &address.host, transport: &transport };
    let (mut info, fault) = match order {
        PortOrder::ClientFirst => target.client_port().await,
        PortOrder::Together => target.both_ports(&address, &admin.sockets(&sockets)).await,
    };
    let may_be_quorate = may_be_quorate(&info, fault.as_ref());

    // ZooKeeper, and servers that enforce authentication or TLS, report only on their admin ports. A TLS
    // handshake with a distant or busy server may take all the remaining time.
    let wait = if may_be_quorate && transport.has_tls() { WAIT } else { ADMIN_WAIT };
    let deadline = deadline.min(Instant::now() + wait);
    let is_apache = fault.is_none() && !info.is_quorate();
    for socket in admin.sockets(&sockets) {
        let target = Target { sockets: &[socket], deadline, ..target };
        let report = match is_apache {
            true if info.ensemble.is_some() || info.role == Some(Role::Standalone) => break,
            true => target.commands(address.port).await,
            false if info.report.is_some() => break,
            false => target.report().await.filter(|report| report.is_of(&address, &info)),
        };
        report.into_iter().for_each(|report| info.fill(report));
    }

    let mut server = ServerReply { address, sockets, info, fault };
    if let Some(port) = admin.port().filter(|_| !is_apache && server.info.report.is_none())
        && let Some(found) = loopback::find(&server, port, &transport, deadline).await
        && let Some(report) = found.report
    {
        server.info.fill(report);
    }
    ServerReply { fault: server.fault.or(server.info.fault()), ..server }
}

/// Returns whether a server may know the word `memb`. One without a leader does not say which product it is.
fn may_be_quorate(info: &ServerInfo, fault: Option<&UnavailableReason>) -> bool {
    info.is_quorate() || fault == Some(&UnavailableReason::NoQuorum)
}

/// Returns the values from the admin port at this address; `None` if it is not an admin port of Quorate.
pub async fn ask_admin(address: Address, transport: Transport) -> Option<ServerInfo> {
    let deadline = Instant::now() + WAIT;
    let sockets = resolve(&address, deadline).await.ok()?;
    Target { sockets: &sockets, deadline, host: &address.host, transport: &transport }.report_or_stall().await
}

/// Sends a further four-letter word to a server that has replied.
pub async fn send_word(server: &ServerReply, word: &str, transport: &Transport) -> Option<String> {
    let target = Target {
        sockets: &server.sockets,
        deadline: Instant::now() + WAIT,
        host: &server.address.host,
        transport,
    };
    target.exchange(word.as_bytes()).await.ok()
}

/// One port of a server.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    /// Its addresses, of which the first that accepts a connection is used.
    pub sockets: &'a [SocketAddr],
    /// When an unfinished request fails.
    pub deadline: Instant,
    /// The host that its certificate must name.
    pub host: &'a str,
    pub transport: &'a Transport,
}

/// Returns the addresses of a host, with the port of `address`.
pub async fn resolve(address: &Address, deadline: Instant) -> Result<Vec<SocketAddr>, UnavailableReason> {
    let found = timeout_at(deadline, lookup_host((address.host.as_str(), address.port))).await;
    let found: Vec<SocketAddr> =
        found.map_err(|_| UnavailableReason::Silent)?.map_err(|_| UnavailableReason::UnknownHost)?.collect();
    if found.is_empty() { Err(UnavailableReason::UnknownHost) } else { Ok(found) }
}

impl Target<'_> {
    /// Queries the four-letter words, and the report of a Quorate server.
    async fn client_port(&self) -> (ServerInfo, Option<UnavailableReason>) {
        let (mut info, fault) = match self.exchange(b"srvr").await.and_then(|text| ServerInfo::of_srvr(&text))
        {
            Ok(info) => (info, None),
            Err(fault) => (ServerInfo::default(), Some(fault)),
        };
        let ask = async |word: &str, is_known: bool| match is_known {
            true => self.exchange(word.as_bytes()).await.ok(),
            false => None,
        };
        let (conf, member) = tokio::join!(
            ask("conf", fault.is_none()),
            ask(MEMBER_WORD, may_be_quorate(&info, fault.as_ref()))
        );
        conf.iter().for_each(|text| info.add("conf", text));

        // `mntr` has the free disk space only in Quorate, and the report has it, too.
        match member.and_then(|text| of_fresh_report(&serde_json::from_str(&text).ok()?)) {
            Some(report) => info.fill(report),
            None => ask("mntr", info.is_quorate()).await.iter().for_each(|text| info.add("mntr", text)),
        }
        (info, fault)
    }

    /// Like [`Target::client_port`], but asks the `admin` ports meanwhile: a silent client port takes all the time.
    async fn both_ports(
        &self,
        address: &Address,
        admin: &[SocketAddr],
    ) -> (ServerInfo, Option<UnavailableReason>) {
        let ask = |socket| async move { Target { sockets: &[socket], ..*self }.report_or_stall().await };
        let admin = async {
            sleep(HEAD_START).await;
            join_all(admin.iter().copied().map(ask)).await
        };
        let (client, admin) = (pin!(self.client_port()), pin!(admin));
        let ((mut info, fault), replies) = match select(client, admin).await {
            Either::Left((client, admin)) if Instant::now() >= self.deadline => (client, admin.await),
            Either::Left((client, _)) => return client,
            Either::Right((replies, client)) => (client.await, replies),
        };

        let is_apache = fault.is_none() && !info.is_quorate();
        for reply in replies.into_iter().flatten().filter(|_| !is_apache) {
            match reply.report {
                _ if info.report.is_some() => break,
                Some(_) if reply.is_of(address, &info) => info.fill(reply),
                Some(_) => {}
                None => info.stall_conditions = reply.stall_conditions,
            }
        }
        (info, fault)
    }

    /// Queries the admin port; `None` if this is not an admin port of Quorate.
    pub async fn report(&self) -> Option<ServerInfo> {
        of_fresh_report(&self.fetch("/v1/member").await?)
    }

    /// Like [`Target::report`], but also returns what a server says whose event loop hangs. That has no id.
    async fn report_or_stall(&self) -> Option<ServerInfo> {
        let (status, body) = self.get("/v1/member", STALL_WAIT).await?;
        let document: MemberDocument = serde_json::from_slice(&body).ok()?;
        if status == StatusCode::OK {
            return of_fresh_report(&document);
        }
        Some(ServerInfo { stall_conditions: document.conditions?, ..ServerInfo::default() })
    }

    /// Queries the admin port of Apache ZooKeeper; `None` unless its server has this client port.
    async fn commands(&self, client_port: u16) -> Option<ServerInfo> {
        let configuration: Value = self.fetch("/commands/configuration").await?;
        ServerInfo::of_commands(client_port, &configuration, &self.fetch("/commands/voting_view").await?)
    }

    /// Returns the JSON document at this path of the admin port.
    pub async fn fetch<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        let (_, body) =
            self.get(path, Duration::ZERO).await.filter(|(status, _)| *status == StatusCode::OK)?;
        serde_json::from_slice(&body).ok()
    }

    /// Sends a request to the admin port. Once it has accepted the connection, its reply may be `grace` too late.
    async fn get(&self, path: &str, grace: Duration) -> Option<(StatusCode, Bytes)> {
        let admin = Target { transport: &self.transport.for_admin(), ..*self };
        let (stream, _) = timeout_at(self.deadline, admin.open()).await.ok()?.ok()?;
        timeout_at(self.deadline + grace, http::get(stream, path, ANSWER_BYTES_MAX)).await.ok()?.ok()
    }

    /// Connects, with TLS if the port has it. Also returns what it means if the server sends no reply.
    async fn open(&self) -> Result<(AnyStream, UnavailableReason), UnavailableReason> {
        Ok(match self.transport.encrypt(connect(self.sockets).await?, self.host).await {
            Ok(stream) => (stream, UnavailableReason::Closes),
            // The membership contains ports without TLS. The request has no secrets, so it may be sent in plain text.
            Err(error) => (Box::new(connect(self.sockets).await?), tls_failure(&error)),
        })
    }

    /// Like [`words::send`], but closes the sending half once a local port begins to reply. The port may be forwarded by
    /// kubectl, and containerd passes the server's close on only after that of the client, or after a second.
    async fn send(&self, mut stream: AnyStream, request: &[u8], reply: &mut Vec<u8>) -> io::Result<()> {
        if !self.sockets.iter().all(|socket| socket.ip().is_loopback()) {
            return words::send(stream, request, ANSWER_BYTES_MAX, reply).await;
        }
        let written = stream.write_all(request).await;
        stream.read_buf(reply).await?;

        // The server may have closed the connection already.
        let _ = stream.shutdown().await;
        stream.take(ANSWER_BYTES_MAX as u64).read_to_end(reply).await.and(written)
    }

    /// Sends a four-letter word, and returns everything received until the connection is closed.
    async fn exchange(&self, request: &[u8]) -> Result<String, UnavailableReason> {
        let exchange = async {
            let (stream, mut silence) = self.open().await?;

            let mut answer = Vec::new();
            if let Err(error) = self.send(stream, request, &mut answer).await
                && error.kind() == ErrorKind::InvalidData
            {
                // Servers with TLS 1.3 check a client's certificate after the client's end of the handshake.
                silence = tls_failure(&HandshakeError::from(error).into());
            }

            // A port that demands TLS replies to plain bytes with an alert.
            match answer.first() {
                Some(&TLS_ALERT) if silence == UnavailableReason::Closes => Err(UnavailableReason::TlsOnly),
                None | Some(&TLS_ALERT) => Err(silence),
                Some(_) => Ok(String::from_utf8_lossy(&answer).into_owned()),
            }
        };
        timeout_at(self.deadline, exchange).await.unwrap_or(Err(UnavailableReason::Silent))
    }
}

/// Returns the values in a report that has just arrived.
fn of_fresh_report(report: &MemberDocument) -> Option<ServerInfo> {
    let now_ms = i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(i64::MAX);
    let clock_ahead_ms = report.time_ms.map(|time_ms| time_ms.saturating_sub(now_ms));
    Some(ServerInfo { clock_ahead_ms, ..ServerInfo::of_report(report)? })
}

fn tls_failure(error: &anyhow::Error) -> UnavailableReason {
    let cause = match error.downcast_ref::<HandshakeError>() {
        Some(error) if error.is_peer_expired() => TlsCause::Expired,
        Some(error) if error.is_peer_not_yet_valid() => TlsCause::NotYetValid,
        Some(error) if error.is_closed() => TlsCause::Closed,
        Some(_) | None => TlsCause::Refused,
    };
    UnavailableReason::Tls(TlsFailure { cause, text: format!("{error:#}") })
}

/// Connects to the first address that accepts.
async fn connect(sockets: &[SocketAddr]) -> Result<TcpStream, UnavailableReason> {
    let mut fault = UnavailableReason::UnknownHost;
    for socket in sockets {
        match TcpStream::connect(socket).await {
            Ok(stream) => {
                // After a TLS handshake, the request would otherwise wait for a delayed ACK.
                drop(stream.set_nodelay(true));
                return Ok(stream);
            }
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => fault = UnavailableReason::Refused,
            Err(error) => fault = UnavailableReason::Unreachable(error.kind().to_string()),
        }
    }
    Err(fault)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_admin_port_is_8080_plus_the_quorate_local_port_on_loopback() {
        let sockets = ["10.0.0.1:2181", "127.0.0.1:2182"].map(|text| text.parse().expect("it is an address"));
        let found = |admin: AdminPortChoice| {
            let found: Vec<String> = admin.sockets(&sockets).iter().map(ToString::to_string).collect();
            found.join(" ")
        };
        assert_eq!(found(AdminPortChoice::Default), "10.0.0.1:8080 127.0.0.1:8080 127.0.0.1:2482");
        assert_eq!(found(AdminPortChoice::At(7)), "10.0.0.1:7 127.0.0.1:7");
        assert_eq!(found(AdminPortChoice::Skip), "");
    }
}
