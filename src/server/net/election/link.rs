//! The tasks of one connection of the election port: dial, accept, write, read.
//!
//! Invariants:
//! * a new connection starts with the newest notification, if there is a recent one;
//! * invalid bytes close the connection, with one log line.
//!
//! See also: which connections are kept (`connections`).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::ElectionSettings;
use super::connections::ConnectionEvent;
use crate::net::dial::{self, SaslTiming};
use crate::net::incoming::{self, Handshakes};
use crate::net::peer_monitor::{PeerMonitor, PeerPort};
use crate::net::stream::{AnyStream, ReadHalf, WriteHalf};
use crate::net::tls::{PortTls, first_byte};
use quorate_base::{Address, ServerId};
use quorate_core::replica::event::Event;
use quorate_security::certificate::is_guest;
use quorate_zab::Input;
use quorate_zab::vote::{InitialMessage, Notification, take_frame};

/// Maximum number of accepted connections without an initial message. A further one cancels the oldest.
pub(super) const HANDSHAKES_MAX: usize = 64;
/// Interval of TCP keep-alive probes, since the connection is idle most of the time.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// Timeout for the acknowledgement of probes and data. The peer's system acknowledges them however busy the server is.
/// Without an acknowledgement the machine or the network has failed, and the peer is dialed again, at any of its
/// addresses.
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection, and the bytes that were already read from it.
pub(super) struct Socket {
    pub(super) stream: AnyStream,
    /// Bytes read after the initial message.
    pub(super) bytes: BytesMut,
}

/// A connection that is kept.
#[derive(Clone)]
pub(super) struct ConnectionTask {
    pub(super) peer: ServerId,
    /// The number of the connection in this process.
    pub(super) number: u64,
    /// Cancelled when the connection ends, or another one replaces it.
    pub(super) stop: CancellationToken,
    /// Receives the end of the connection.
    pub(super) events: mpsc::Sender<ConnectionEvent>,
    /// Limits the log lines that any client of the port can cause.
    pub(super) tls: Arc<PortTls>,
}

impl Socket {
    /// Lets the system close the connection if the peer's machine fails.
    pub(super) fn probe(&self) -> io::Result<()> {
        let socket = SockRef::from(self.stream.socket());
        #[cfg(target_os = "linux")]
        socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))?;
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE_EVERY).with_interval(PROBE_EVERY))
    }
}

impl ConnectionTask {
    /// Reports that the connection has ended.
    async fn end(&self, reason: String) {
        drop(self.events.send(ConnectionEvent::Closed(self.peer, self.number, reason)).await);
        self.stop.cancel();
    }
}

/// Accepts connections until `stop`. Each handshake has its own task.
pub(super) async fn accept(
    listener: TcpListener,
    settings: ElectionSettings,
    events: mpsc::Sender<ConnectionEvent>,
    stop: CancellationToken,
) {
    let handshakes = Arc::new(Handshakes::new(HANDSHAKES_MAX));
    let log_error = |error| settings.tls.log_accept_error("election", &error);
    while let Some((stream, address)) = incoming::accept(&listener, &stop, log_error).await {
        let (handshakes, settings, events) = (Arc::clone(&handshakes), settings.clone(), events.clone());
        settings.tasks.clone().spawn(async move {
            match handshakes.run(handshake(stream, address, &settings)).await.flatten() {
                Ok(Some(event)) => drop(events.send(event).await),
                Ok(None) => {}
                Err(error) => {
                    if let Some(suppressed) = settings.tls.record_rejection() {
                        info!(from = %address, %error, suppressed, "closing connection on the election port");
                    }
                }
            }
        });
    }
}

/// Reads the initial message of an accepted connection, after its TLS handshake and before SASL, as in ZooKeeper.
/// Returns `None` if it is closed without a byte, as by a check whether the port is reachable.
async fn handshake(
    stream: TcpStream,
    from: SocketAddr,
    settings: &ElectionSettings,
) -> io::Result<Option<ConnectionEvent>> {
    let timeout_error =
        |_| io::Error::new(io::ErrorKind::TimedOut, "timed out waiting for the initial message");
    let opened = async {
        if first_byte(&stream).await.is_err() {
            return Ok(None);
        }
        stream.set_nodelay(true)?;

        let security = settings.tls.security();
        let accepted = settings.tls.accept(stream, security.accepts).await.map_err(io::Error::other)?;

        // A guest must not take part in elections.
        if accepted.certificate.as_ref().is_some_and(|certificate| is_guest(certificate)) {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "a guest certificate cannot be used for elections",
            ));
        }

        let mut stream = accepted.stream;
        let mut bytes = BytesMut::new();
        let hello = read_hello(&mut stream, &mut bytes).await?;
        if let Some(sasl) = security.sasl {
            sasl.admit(&mut stream, &mut bytes).await?;
        }

        Ok(Some(ConnectionEvent::Accepted { hello, from, socket: Socket { stream, bytes } }))
    };
    timeout(settings.handshake_timeout, opened).await.map_err(timeout_error)?
}

async fn read_hello(stream: &mut AnyStream, bytes: &mut BytesMut) -> io::Result<InitialMessage> {
    loop {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        if let Some(hello) = InitialMessage::decode(bytes).map_err(invalid)? {
            return Ok(hello);
        }
        if stream.read_buf(bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// Connects to a server at any of these addresses, and sends the initial message. The error says why this failed.
pub(super) async fn dial(
    addresses: &[Address],
    own_addresses: Vec<Address>,
    settings: &ElectionSettings,
) -> Result<Socket, String> {
    let mut stream = dial::connect_with(
        &settings.resolver,
        &settings.tls,
        addresses,
        settings.connect_timeout,
        SaslTiming::Later,
    )
    .await?;
    let opened = async {
        send_initial_message(&mut stream, own_addresses, settings.id).await?;
        match settings.tls.security().sasl {
            Some(sasl) => sasl.authenticate(&mut stream).await,
            None => Ok(()),
        }
    };
    let opened = timeout(settings.connect_timeout, opened).await;
    opened
        .map_err(|elapsed| elapsed.to_string())?
        .map_err(|error| settings.tls.explain(&dial::reason(&error)))?;
    Ok(Socket { stream, bytes: BytesMut::new() })
}

async fn send_initial_message(
    stream: &mut AnyStream,
    mut own_addresses: Vec<Address>,
    id: ServerId,
) -> io::Result<()> {
    let local = stream.socket().local_addr()?.ip().to_string();
    // A peer cannot dial a wildcard address, so this server announces the address that it uses for this connection.
    for address in own_addresses.iter_mut().filter(|address| dial::is_wildcard(&address.host)) {
        address.host.clone_from(&local);
    }
    stream.write_all(&InitialMessage::encode(id, &own_addresses)).await?;
    stream.flush().await
}

/// Writes the newest notification, and then every later one.
pub(super) async fn write(half: WriteHalf, link: ConnectionTask, mut newest: watch::Receiver<Option<Bytes>>) {
    newest.mark_changed(); // the previous connection may have lost the newest notification
    loop {
        tokio::select! {
            () = link.stop.cancelled() => return,
            changed = newest.changed() => if changed.is_err() { return link.stop.cancel() },
        }
        let payload = newest.borrow_and_update().clone();
        let Some(mut payload) = payload else { continue };
        if let Err(error) = half.write_all(&mut payload).await {
            return link.end(dial::reason(&error)).await;
        }
    }
}

/// Notifies the event loop of the new connection, and sends it every notification until the connection ends.
pub(super) async fn read(
    mut half: ReadHalf,
    mut bytes: BytesMut,
    link: ConnectionTask,
    (presence, inbox): (Arc<PeerMonitor>, mpsc::Sender<Event>),
) {
    let peer = link.peer;
    let mut is_logged = false;
    drop(inbox.send(Event::Zab(Input::PeerConnected(peer))).await);

    let reason = loop {
        // Handle every complete frame before the next read. A malformed vote is skipped; a malformed frame ends the
        // connection.
        match take_frame(&mut bytes) {
            Ok(Some(payload)) => {
                presence.on_reachable(peer, PeerPort::Election);
                match Notification::decode(payload) {
                    Ok(notification) => {
                        presence.on_notification(peer, &notification);
                        drop(inbox.send(Event::Zab(Input::Vote(peer, notification))).await);
                    }
                    Err(error) => {
                        if !is_logged && let Some(suppressed) = link.tls.record_rejection() {
                            warn!(%peer, %error, suppressed, "skipping malformed votes");
                        }
                        is_logged = true;
                    }
                }
                continue;
            }
            Ok(None) => {}
            Err(error) => {
                if let Some(suppressed) = link.tls.record_rejection() {
                    warn!(%peer, %error, suppressed, "closing connection on the election port");
                }
                break error.to_string();
            }
        }

        let arrived = tokio::select! {
            () = link.stop.cancelled() => return,
            arrived = half.read_buf(&mut bytes) => arrived,
        };
        match arrived {
            Ok(0) => break "connection closed".to_owned(),
            Ok(_) => {}
            Err(error) => break dial::reason(&error),
        }
    };

    link.end(reason).await;
}
