//! A local port between a session of the client library and its servers, which makes up for the library's faults.
//!
//! Invariants:
//! * server certificates are checked by `security`, so that sessions accept the same servers as the other
//!   tools: the client library rejects certificates without alternative names, those of version 1, and
//!   trusted ones that a server uses itself;
//! * only this process can connect: the port requires a client certificate that exists nowhere else;
//! * the library gets only what a server has sent, and loses its connection with the server's. So a session never
//!   seems more alive than it is.
//!
//! See also: finding a server (`dialer`), restoring watches (`watches`), `docs/internals/session-tunnel.md`.

mod dialer;
mod quick_ack;
mod watches;

use std::net::Ipv4Addr;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, SystemTime};

use anyhow::{anyhow, ensure};
use bytes::{BufMut as _, Bytes, BytesMut};
use quorate_api::http::AnyStream;
use quorate_proto::frame::next_frame;
use quorate_security::TlsContext;
use quorate_security::authority::{CertificateAuthority, CertificateRequest};
use tokio::io::{self, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use zookeeper_client::{Client, Connector, Error, TlsOptions};

use self::dialer::Dialer;
use self::quick_ack::QuickAckStream;
use self::watches::WatchRestorer;
use crate::handshake::framed;
use crate::transport::Transport;

/// Validity of the port's certificate: longer than a process runs.
const VALIDITY: Duration = Duration::from_secs(10 * 365 * 86_400);
/// How long a connection may take to prove that it comes from this process.
const PROOF_WAIT: Duration = Duration::from_secs(10);
/// Pause after a failed `accept`, as without free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Maximum size of a connect request or response.
const HANDSHAKE_BYTES_MAX: u32 = 1_024;
/// Buffer space for one read: a record of TLS.
const READ_BYTES: usize = 16 * 1_024;

/// The certificate of both ends of all tunnels. Its key never leaves this process.
pub(crate) struct ProcessIdentity {
    pub(crate) tls: TlsContext,
    options: TlsOptions,
}

impl ProcessIdentity {
    pub(crate) fn shared() -> anyhow::Result<&'static ProcessIdentity> {
        static SHARED: LazyLock<anyhow::Result<ProcessIdentity>> = LazyLock::new(ProcessIdentity::new);
        SHARED.as_ref().map_err(|error| anyhow!("cannot create a certificate: {error:#}"))
    }

    fn new() -> anyhow::Result<ProcessIdentity> {
        let until = SystemTime::now() + VALIDITY;
        let authority = CertificateAuthority::new("sessions", until)?;
        let host = Ipv4Addr::LOCALHOST.to_string();
        let own =
            authority.issue(&CertificateRequest { name: "session", hosts: &[&host], serial: 1, until })?;

        let options = TlsOptions::new().with_pem_ca(&authority.certificate())?;
        Ok(ProcessIdentity {
            tls: TlsContext::of_pem(&own, &authority.certificate())?,
            options: options.with_pem_identity(&own.certificate, &own.key)?,
        })
    }
}

/// The port of one session. It is open until the session has ended and this value is dropped.
pub struct SessionTunnel {
    /// The port, in the form in which the client library takes servers.
    endpoints: String,
    identity: &'static ProcessIdentity,
    task: Arc<JoinSet<()>>,
}

impl SessionTunnel {
    /// Opens a port to these servers, of which there is at least one.
    pub(crate) async fn open(servers: Vec<String>, transport: &Transport) -> anyhow::Result<SessionTunnel> {
        let identity = ProcessIdentity::shared()?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let dialer = Dialer::new(servers, transport.clone());
        let endpoints = vec![listener.local_addr()?.to_string(); dialer.endpoint_count()].join(",");

        let relay = Relay { identity, dialer, watches: Mutex::default(), replaced: Notify::new() };
        let mut task = JoinSet::new();
        task.spawn(accept(listener, Arc::new(relay)));
        Ok(SessionTunnel { endpoints, identity, task: Arc::new(task) })
    }

    /// Opens the session.
    pub(crate) async fn connect(&self, connector: Connector) -> Result<Client, Error> {
        let client =
            connector.with_tls(self.identity.options.clone()).secure_connect(&self.endpoints).await?;

        // The library closes the session after its last client is dropped, and needs the port for that.
        let (mut states, task) = (client.state_watcher(), Arc::clone(&self.task));
        tokio::spawn(async move {
            while !states.state().is_terminated() {
                states.changed().await;
            }
            drop(task);
        });
        Ok(client)
    }
}

async fn accept(listener: TcpListener, relay: Arc<Relay>) {
    let mut connections = JoinSet::new();
    loop {
        // Results are dropped. A failure closes the connection, and `diagnosis` finds the reason.
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok(_) if relay.dialer.skip_endpoint() => {}
            Ok((stream, _)) => drop(connections.spawn(Arc::clone(&relay).serve(stream))),
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// The state that the connections of a session share.
struct Relay {
    identity: &'static ProcessIdentity,
    dialer: Dialer,
    watches: Mutex<WatchRestorer>,
    /// Ends the previous connection, which may still wait for a hung server.
    replaced: Notify,
}

impl Relay {
    /// Serves one connection of the client library.
    async fn serve(self: Arc<Relay>, stream: TcpStream) -> anyhow::Result<()> {
        stream.set_nodelay(true)?;
        let library = timeout(PROOF_WAIT, self.identity.tls.accept(stream, &[])).await??;
        let mut library = QuickAckStream::new(library);

        // A read-only session looks for a writable server on further connections.
        let length = library.read_u32().await?;
        if length.to_be_bytes() == *b"isro" {
            library.write_all(&self.dialer.ask_if_read_only().await?).await?;
            return Ok(library.shutdown().await?);
        }

        let request = read_handshake(&mut library, length).await?;
        self.replaced.notify_waiters();
        tokio::select! {
            biased;
            () = self.replaced.notified() => Ok(()),
            ended = async {
                let (server, response) = self.dialer.dial(&request).await?;
                send(&mut library, &framed(&response)).await?;
                self.forward(library, server).await
            } => ended,
        }
    }

    /// Passes frames in both directions, until the library closes its connection.
    async fn forward(&self, library: QuickAckStream, server: AnyStream) -> anyhow::Result<()> {
        let watches = || self.watches.lock().expect("no holder panics");
        watches().on_connect();
        let (mut from_library, mut to_library) = io::split(library);
        let (mut from_server, mut to_server) = io::split(server);

        // After a failed write, the server's last reply must still arrive: it may say that the password is wrong.
        let requests = async {
            let _ =
                copy_frames(&mut from_library, &mut to_server, |frame, out| watches().on_request(frame, out))
                    .await;
            io::copy(&mut from_library, &mut io::sink()).await.map(drop)
        };
        let replies = async {
            let _ =
                copy_frames(&mut from_server, &mut to_library, |frame, out| watches().on_reply(frame, out))
                    .await;
            to_library.shutdown().await?;
            std::future::pending().await
        };
        tokio::select! {
            ended = requests => Ok(ended?),
            failed = replies => failed,
        }
    }
}

/// Reads frames until the end, and writes those that `filter` adds to its list.
async fn copy_frames(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    filter: impl Fn(Bytes, &mut Vec<Bytes>),
) -> anyhow::Result<()> {
    let (mut received, mut frames) = (BytesMut::new(), Vec::new());
    loop {
        received.reserve(READ_BYTES);
        if from.read_buf(&mut received).await? == 0 {
            return Ok(());
        }
        while let Some(frame) = next_frame(&mut received, u32::MAX)? {
            filter(frame, &mut frames);
        }

        let mut out = Vec::new();
        for frame in frames.drain(..) {
            out.put_u32(frame.len().try_into()?);
            out.put(frame);
        }
        send(to, &out).await?;
    }
}

async fn send(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Reads a connect request or response of this length.
async fn read_handshake(from: &mut (impl AsyncRead + Unpin), length: u32) -> anyhow::Result<Bytes> {
    ensure!(length <= HANDSHAKE_BYTES_MAX, "not a handshake of ZooKeeper");
    let mut frame = vec![0; length as usize];
    from.read_exact(&mut frame).await?;
    Ok(frame.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handshake::SessionState;

    #[tokio::test]
    async fn only_the_certificate_of_this_process_reaches_a_server() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = vec![server.local_addr().unwrap().to_string()];
        let tunnel = SessionTunnel::open(servers, &Transport::default()).await.unwrap();
        let port = tunnel.endpoints.split(',').next().unwrap();
        let request = SessionState::new(PROOF_WAIT).request(None);

        let mut plain = TcpStream::connect(port).await.unwrap();
        plain.write_all(&request).await.unwrap();

        // This client trusts the port, but has the certificate of another process.
        let own = tunnel.identity.tls.connect(TcpStream::connect(port).await.unwrap(), &[]);
        let mut own = own.await.unwrap();
        let until = SystemTime::now() + VALIDITY;
        let other = CertificateRequest { name: "session", hosts: &["127.0.0.1"], serial: 1, until };
        let other = CertificateAuthority::new("sessions", until).unwrap().issue(&other).unwrap();
        let options = tunnel.identity.options.clone().with_pem_identity(&other.certificate, &other.key);
        let connector = Client::connector().with_fail_eagerly().with_tls(options.unwrap());
        connector.secure_connect(port).await.unwrap_err();
        assert!(timeout(ACCEPT_PAUSE, server.accept()).await.is_err());

        send(&mut own, &request).await.unwrap();
        timeout(PROOF_WAIT, server.accept()).await.unwrap().unwrap();
    }
}
