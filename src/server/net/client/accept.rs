//! Accepts connections on the client port.
//!
//! Invariants:
//! * a connection over a limit is closed without a reply;
//! * only the listener is awaited: each handshake has its own task, and a timeout.
//!
//! See also: the limits (`port`), the task (`connection`), TLS (`net::tls`).

use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::connection;
use super::port::{ClientPort, ConnectionGuard, LimitReached};
use crate::config::{AcceptedTls, X509};
use crate::monitors::beat;
use crate::net::tls::Accepted;
use crate::net::{incoming, lock};
use quorate_core::proto::Id;
use quorate_security::HandshakeError;
use quorate_security::certificate::{Certificate, is_guest};

impl ClientPort {
    /// Accepts on this listener until the token is cancelled.
    pub fn listen(self: &Arc<Self>, listener: TcpListener, port: ClientListener, stop: CancellationToken) {
        let clients = Arc::clone(self);
        self.server.tasks.spawn(async move {
            let log_error = |error| clients.server.tls.clients.log_accept_error("client", &error);
            while let Some((stream, from)) = incoming::accept(&listener, &stop, log_error).await {
                clients.accept_connection(stream, from, port);
            }
        });
    }

    /// Returns a connection to this server with the identity `super`, whatever its ports demand of clients.
    pub async fn connect_as_super(self: &Arc<Self>) -> std::io::Result<TcpStream> {
        // A connection needs a TCP socket. Another process may reach the listener, but not from the address of `own`.
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let own = TcpStream::connect(listener.local_addr()?).await?;
        own.set_nodelay(true)?;
        let address = own.local_addr()?;
        let served = loop {
            let (stream, from) = listener.accept().await?;
            if from == address {
                break stream;
            }
        };

        // Even `super` must have one of the required schemes. Every connection has `ip`.
        let required = self.server.service.settings.schemes.required.iter().filter(|scheme| *scheme != "ip");
        let identities =
            required.map(|scheme| Id::new(scheme, "super")).chain([Id::new("super", "")]).collect();
        self.server.tasks.spawn(connection::run(Box::new(served), identities, self.admit_own(address)));
        Ok(own)
    }

    /// Serves an accepted connection, unless a limit is reached.
    pub(super) fn accept_connection(
        self: &Arc<Self>,
        stream: TcpStream,
        from: SocketAddr,
        port: ClientListener,
    ) {
        beat::on_activity();
        let (server, context) = (&self.server, &self.context);
        let admitted = match self.admit(from) {
            Ok(admitted) => admitted,
            Err(reached @ LimitReached { limit, max }) => {
                server.stats.connections_rejected.add(1);
                *lock(&server.findings.rejected_client) = Some((reached, from.ip()));
                if let Some(suppressed) = server.tls.clients.record_rejection() {
                    warn!(%from, suppressed, "connection rejected: limit {}={max} reached", limit.name());
                }
                return;
            }
        };

        debug!(%from, "connection accepted on the client port");

        // Read for each connection, since a reload may change what the standard port accepts.
        let accepts = match port {
            ClientListener::Standard => server.tls.clients.security().accepts,
            ClientListener::Secure => AcceptedTls::Tls,
        };
        admitted.entry.is_plain.store(accepts == AcceptedTls::Plain, Relaxed);
        admitted.entry.is_on_secure_port.store(port == ClientListener::Secure, Relaxed);

        // The first connections share the workers of the event loop, which saves two wake-ups per request.
        if let Some(place) = context.workers.take_place() {
            server.tasks.spawn(async move {
                serve(stream, accepts, admitted).await;
                drop(place);
            });
            return;
        }

        // All further ones go to the overflow pool. The socket moves, too, since the pool with which it is registered
        // polls it.
        let (stream, pool) = (stream.into_std(), &context.workers.overflow);
        let stream = stream.and_then(|stream| {
            let _entered = pool.enter();
            TcpStream::from_std(stream)
        });
        match stream {
            Ok(stream) => drop(server.tasks.spawn_on(serve(stream, accepts, admitted), pool)),
            Err(error) => server.tls.clients.log_accept_error("client", &error),
        }
    }
}

/// Returns the task of a connection. Boxed, since a task is as large as the largest future that it awaits.
fn serve(
    stream: TcpStream,
    accepts: AcceptedTls,
    admitted: ConnectionGuard,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    match accepts {
        AcceptedTls::Plain => Box::pin(connection::run(Box::new(stream), Vec::new(), admitted)),
        AcceptedTls::Both | AcceptedTls::Tls => Box::pin(encrypt(stream, accepts, admitted)),
    }
}

/// One of the two ports for clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientListener {
    /// `clientPort`: plain connections, TLS or both, as configured.
    Standard,
    /// `secureClientPort`: accepts only TLS.
    Secure,
}

/// Serves a connection after its TLS handshake, if the client starts one.
async fn encrypt(stream: TcpStream, accepts: AcceptedTls, admitted: ConnectionGuard) {
    let clients = Arc::clone(&admitted.clients);
    let (server, context) = (&clients.server, &clients.context);
    let limit = context.limits.sessionless_timeout.as_duration();
    drop(stream.set_nodelay(true)); // a closed socket fails in the handshake

    // Boxed, since the task of a connection is as large as the largest future that it awaits.
    let handshake = Box::pin(timeout(limit, server.tls.clients.accept(stream, accepts)));
    let address = admitted.entry.from;
    let accepted = tokio::select! {
        () = admitted.entry.abort.cancelled() => return,
        accepted = handshake => accepted,
    };

    let accepted =
        accepted.unwrap_or_else(|_| Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into()));
    match accepted.and_then(|accepted| identified(accepted, &admitted)) {
        Ok((mut accepted, identities)) => {
            admitted.entry.is_plain.store(accepted.stream.as_tls().is_none(), Relaxed);
            connection::run(accepted.stream, identities, admitted).await;
        }
        Err(error) => {
            server.stats.handshakes_failed.add(u64::from(!crate::net::tls::is_port_check(&error)));
            server.tls.clients.log_rejection("client", address, &error);
        }
    }
}

/// Returns the identities that the client's certificate proves.
fn identified(accepted: Accepted, admitted: &ConnectionGuard) -> Result<(Accepted, Vec<Id>), HandshakeError> {
    let Some(certificate) = &accepted.certificate else { return Ok((accepted, Vec::new())) };
    // The certificate of a guest does not identify the clients that it proxies.
    let identities = match is_guest(certificate) {
        true => Vec::new(),
        false => identities_of(certificate, &admitted.clients.context.x509)?,
    };
    admitted.entry.has_certificate.store(true, Relaxed);
    Ok((accepted, identities))
}

fn identities_of(certificate: &Certificate, x509: &X509) -> Result<Vec<Id>, HandshakeError> {
    let name = x509.id.of(certificate).map_err(std::io::Error::other)?;

    let is_super = x509.super_user.as_ref() == Some(&name);
    let extra = is_super.then(|| Id::new("super", name.clone()));
    Ok(std::iter::once(Id::new("x509", name)).chain(extra).collect())
}
