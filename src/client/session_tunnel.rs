//! A tunnel that connects sessions of the client library to servers with TLS.
//!
//! Invariants:
//! * server certificates are checked by `security`, so that sessions accept the same servers as the other
//!   tools: the client library rejects certificates without alternative names, those of version 1, and
//!   trusted ones that a server uses itself;
//! * only this process can connect: the ports require a client certificate that exists nowhere else.
//!
//! See also: connections of tools that need no session (`transport`).

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use quorate_security::TlsContext;
use quorate_security::authority::{CertificateAuthority, CertificateRequest};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use zookeeper_client::TlsOptions;

use crate::transport::Transport;

/// Validity of the ports' certificate: longer than a session lasts.
const VALIDITY: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Local ports that forward to servers, open until this value is dropped.
pub struct SessionTunnel {
    /// The ports, in the form in which the client library takes servers.
    pub servers: String,
    /// The TLS options with which the client library connects to the ports.
    pub options: TlsOptions,
    /// One task for each port.
    _tasks: JoinSet<()>,
}

impl SessionTunnel {
    /// Opens a port for each of these servers, `host:port,host:port`.
    pub async fn open(servers: &str, transport: &Transport) -> anyhow::Result<SessionTunnel> {
        // One certificate serves both ends. Its key never leaves this process, so no other process can use the ports.
        let until = SystemTime::now() + VALIDITY;
        let authority = CertificateAuthority::new("sessions", until)?;
        let host = Ipv4Addr::LOCALHOST.to_string();
        let own = CertificateRequest { name: "session", hosts: &[&host], serial: 1, until };
        let own = authority.issue(&own)?;
        let tls = Arc::new(TlsContext::of_pem(&own, &authority.certificate())?);
        let options = TlsOptions::new().with_pem_ca(&authority.certificate())?;
        let options = options.with_pem_identity(&own.certificate, &own.key)?;

        let (mut ports, mut tasks) = (Vec::new(), JoinSet::new());
        for server in servers.split(',') {
            let listener =
                TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context("cannot open a local port")?;
            ports.push(listener.local_addr()?.to_string());
            tasks.spawn(accept(listener, Arc::clone(&tls), transport.clone(), server.to_owned()));
        }
        Ok(SessionTunnel { servers: ports.join(","), options, _tasks: tasks })
    }
}

async fn accept(listener: TcpListener, tls: Arc<TlsContext>, transport: Transport, server: String) {
    let mut relays = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        // The results of finished relays are dropped. A failed one closes its connection, and the client library tries
        // the next server. The command finds the reason with requests of its own.
        while relays.try_join_next().is_some() {}
        relays.spawn(relay(stream, Arc::clone(&tls), transport.clone(), server.clone()));
    }
}

/// Connects the client library to a server, until one of the two closes the connection.
async fn relay(
    stream: TcpStream,
    tls: Arc<TlsContext>,
    transport: Transport,
    server: String,
) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let mut session = tls.accept(stream, &[]).await?;
    let mut server = transport.connect(&server).await?;
    copy_bidirectional(&mut session, &mut server).await?;
    Ok(())
}
