//! TLS on one kind of port, with settings that may change while it is open.
//!
//! Invariants:
//! * a port that accepts only TLS never returns a plain connection;
//! * a change applies to new connections only.
//!
//! See also: stores and handshakes (`security`), timeouts and log lines (each port).

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::active::ActiveList;
use super::incoming::Handshakes;
use super::lock;
use super::quorum_auth::QuorumAuth;
use super::stream::AnyStream;
use crate::config::AcceptedTls;
use quorate_base::{Address, EnsembleConfig, LogThrottle};
use quorate_security::certificate::{Certificate, GUEST, Host, matches_any_host};
use quorate_security::{HandshakeError, TlsContext, peer_certificate};

/// The first byte of a TLS record that begins a handshake.
pub const HANDSHAKE: u8 = 0x16;
/// Maximum number of handshakes in progress on one kind of port. A further one cancels the oldest.
const HANDSHAKES_MAX: usize = 2_048;
const DAY_SECONDS: i64 = 86_400;
/// The error for load balancers and probes that only check whether a port is open.
const NO_BYTE: &str = "the peer closed the connection without sending a byte";
/// The error of a handshake that takes too long.
pub const HANDSHAKE_TIMEOUT: &str = "handshake timeout";

/// The security settings of one kind of port.
#[derive(Clone)]
pub struct TransportSecurity {
    pub accepts: AcceptedTls,
    /// Whether this server dials with TLS.
    pub dials_tls: bool,
    /// Key store and trust store; `None` if this kind of port never uses TLS.
    pub tls: Option<Arc<TlsContext>>,
    /// Timeout for the first byte on a port that accepts both TLS and plain text.
    pub first_byte: Duration,
    /// Whether the stores are reloaded when their files change.
    pub reloads: bool,
    /// SASL between servers; `None` if it is not configured.
    pub sasl: Option<Arc<QuorumAuth>>,
    /// A likely cause of failed handshakes, for their errors.
    pub hint: Option<Arc<str>>,
}

impl TransportSecurity {
    /// Plain connections only.
    pub fn plain() -> TransportSecurity {
        let first_byte = Duration::ZERO;
        TransportSecurity {
            accepts: AcceptedTls::Plain,
            dials_tls: false,
            tls: None,
            first_byte,
            reloads: false,
            sasl: None,
            hint: None,
        }
    }
}

/// TLS on every kind of port.
#[derive(Clone, Debug)]
pub struct ServerTls {
    /// The client ports.
    pub clients: Arc<PortTls>,
    /// The quorum and election ports.
    pub members: Arc<PortTls>,
    /// A standby's connections to its source.
    pub source: Arc<PortTls>,
    pub admin: Arc<PortTls>,
    pub metrics: Arc<PortTls>,
}

impl ServerTls {
    /// Plain connections on every port.
    pub fn plain() -> ServerTls {
        let [clients, members, source, admin, metrics] =
            std::array::from_fn(|_| PortTls::new(TransportSecurity::plain()));
        ServerTls { clients, members, source, admin, metrics }
    }

    /// Returns every port with its name for log lines.
    pub fn each(&self) -> [(&'static str, &Arc<PortTls>); 5] {
        [
            ("clients", &self.clients),
            ("members", &self.members),
            ("source", &self.source),
            ("admin", &self.admin),
            ("metrics", &self.metrics),
        ]
    }
}

/// TLS on one kind of port.
pub struct PortTls {
    security: Mutex<TransportSecurity>,
    /// Hosts that client certificates may name, in addition to the client's address.
    hosts: Mutex<Vec<Host>>,
    /// The hosts of `quorate.follow`, which certificates may name, too.
    source_hosts: Mutex<Vec<Host>>,
    handshakes: Handshakes,
    /// The open links between servers that have no TLS.
    plain_links: ActiveList<()>,
    created: Instant,
    /// Limits the log lines that any client of the port can cause.
    rejections: LogThrottle,
}

impl std::fmt::Debug for PortTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PortTls").field("accepts", &self.security().accepts).finish_non_exhaustive()
    }
}

pub struct Accepted {
    pub stream: AnyStream,
    /// The client's certificate, if it sent one.
    pub certificate: Option<Certificate>,
}

impl PortTls {
    /// Creates a port with these settings.
    pub fn new(security: TransportSecurity) -> Arc<PortTls> {
        Arc::new(PortTls {
            security: Mutex::new(security),
            hosts: Mutex::default(),
            source_hosts: Mutex::default(),
            handshakes: Handshakes::new(HANDSHAKES_MAX),
            plain_links: ActiveList::default(),
            created: Instant::now(),
            rejections: LogThrottle::default(),
        })
    }

    pub fn security(&self) -> TransportSecurity {
        lock(&self.security).clone()
    }

    /// Changes the settings of new connections.
    pub fn set(&self, security: TransportSecurity) {
        *lock(&self.security) = security;
    }

    /// Replaces SASL for new connections, unless a reload of the configuration has replaced `current` meanwhile. Returns
    /// whether it did.
    pub fn replace_sasl(&self, current: &Arc<QuorumAuth>, new: QuorumAuth) -> bool {
        let mut security = lock(&self.security);
        let sasl = security.sasl.as_mut().filter(|sasl| Arc::ptr_eq(sasl, current));
        sasl.map(|sasl| *sasl = Arc::new(new)).is_some()
    }

    /// Accepts client certificates that name a host of these memberships, since servers connect to each other.
    pub fn set_members(&self, memberships: &[EnsembleConfig]) {
        let members = memberships.iter().flat_map(|ensemble| ensemble.members.values());
        let hosts: BTreeSet<String> =
            members.flat_map(|member| member.quorum()).map(|address| address.host).collect();
        let hosts = hosts.iter().map(|host| Host::parse(host)).collect();
        *lock(&self.hosts) = hosts;
    }

    /// Accepts client certificates that name a server of the source. After an exchange of members those are in no
    /// membership, but must connect to serve their remaining clients.
    pub fn set_source(&self, source: &EnsembleConfig) {
        let addresses = source.members.values().flat_map(|member| member.quorum());
        *lock(&self.source_hosts) = addresses.map(|address| Host::parse(&address.host)).collect();
    }

    /// Returns whether a certificate names one of the members.
    pub fn names_member(&self, certificate: &Certificate) -> bool {
        matches_any_host(certificate, &lock(&self.hosts))
    }

    /// Encrypts an accepted socket, if `accepts` and the client require it. If there are too many handshakes, the
    /// oldest is cancelled.
    pub async fn accept(&self, stream: TcpStream, accepts: AcceptedTls) -> Result<Accepted, HandshakeError> {
        let security = self.security();
        let is_tls = match accepts {
            AcceptedTls::Plain => false,
            AcceptedTls::Tls => true,
            AcceptedTls::Both => begins_with_tls(&stream, security.first_byte).await?,
        };
        if !is_tls {
            return Ok(Accepted { stream: Box::new(stream), certificate: None });
        }

        let tls = security.tls.ok_or_else(|| io::Error::other("no key store is configured"))?;
        let mut hosts = lock(&self.hosts).clone();
        hosts.extend_from_slice(&lock(&self.source_hosts));

        // Guests are in no membership, so their certificates have this name instead of a host.
        hosts.push(Host::Name(GUEST.to_owned()));
        let handshake = async {
            first_byte(&stream).await?;
            tls.accept(stream, &hosts).await
        };
        let stream = self.handshakes.run(handshake).await??;
        let certificate = peer_certificate(&stream).cloned();
        Ok(Accepted { stream: Box::new(stream), certificate })
    }

    /// Encrypts a connection to one of these addresses of a server, if the settings require it.
    pub async fn dial(&self, stream: TcpStream, addresses: &[Address]) -> Result<AnyStream, HandshakeError> {
        if !self.security().dials_tls {
            return Ok(Box::new(stream));
        }
        self.encrypt(stream, addresses).await
    }

    /// Encrypts a connection to one of these addresses of a server, even if the settings use plain text.
    pub async fn encrypt(
        &self,
        stream: TcpStream,
        addresses: &[Address],
    ) -> Result<AnyStream, HandshakeError> {
        let tls = self.security().tls.ok_or_else(|| io::Error::other("no trust store is configured"))?;
        let hosts: Vec<Host> = addresses.iter().map(|address| Host::parse(&address.host)).collect();
        Ok(Box::new(tls.connect(stream, &hosts).await?))
    }

    /// Returns the error of a handshake with its likely cause, if one is known.
    pub fn explain(&self, error: &dyn std::fmt::Display) -> String {
        self.security().hint.map_or_else(|| error.to_string(), |hint| format!("{error}; {hint}"))
    }

    /// Logs why a connection was not accepted, unless other rejections were logged shortly before. Any stranger can cause
    /// that, so it is no warning.
    pub fn log_rejection(&self, port: &str, address: SocketAddr, reason: &dyn std::fmt::Display) {
        if is_port_check(reason) {
            return debug!(from = %address, "{NO_BYTE} on the {port} port");
        }
        if let Some(suppressed) = self.record_rejection() {
            let reason = self.explain(reason);
            info!(from = %address, %reason, suppressed, "connection rejected on the {port} port");
        }
    }

    /// Logs that the system could not accept a connection, unless rejections were logged shortly before.
    pub fn log_accept_error(&self, port: &str, error: &io::Error) {
        if let Some(suppressed) = self.record_rejection() {
            warn!(%error, suppressed, "cannot accept a connection on the {port} port");
        }
    }

    /// Counts a rejection that a peer caused. Returns how many were not logged since the last log line, or `None` if
    /// this one must not be logged either.
    pub fn record_rejection(&self) -> Option<u64> {
        self.rejections.record(self.created.elapsed().into())
    }

    /// Returns the days until the certificate expires, negative if it has, or `None` without one.
    pub fn days_left(&self) -> Option<i64> {
        let expires = self.security().tls?.expires()?;
        Some((expires - now_seconds()).div_euclid(DAY_SECONDS))
    }

    /// Returns the days until a revocation list expires, after which its issuer's certificates are refused, or `None`
    /// before the last quarter of its validity.
    pub fn revocation_days_left(&self) -> Option<i64> {
        let validity = self.security().tls?.revocation_validity()?;
        let seconds = validity.end() - now_seconds();
        (seconds <= (validity.end() - validity.start()) / 4).then(|| seconds.div_euclid(DAY_SECONDS))
    }

    /// Returns why the changed stores on disk cannot be loaded, or `None` if the loaded ones are current.
    pub fn problem(&self) -> Option<String> {
        self.security().tls?.problem().map(|problem| problem.to_string())
    }

    /// Returns when a new certificate becomes valid, and replaces the one in use, in seconds since 1970.
    pub fn pending_until(&self) -> Option<i64> {
        self.security().tls?.pending_until()
    }

    /// Returns whether such a certificate has become valid.
    pub fn is_certificate_due(&self) -> bool {
        self.pending_until().is_some_and(|start| start <= now_seconds())
    }

    /// Counts a link between servers until `closed` is cancelled, if it has no TLS.
    pub fn record_link(&self, stream: &mut AnyStream, closed: &CancellationToken) {
        if stream.as_tls().is_none() {
            self.plain_links.push((), closed);
        }
    }

    pub fn plain_link_count(&self) -> usize {
        self.plain_links.count()
    }

    /// Returns the number of handshakes in progress.
    pub fn handshake_count(&self) -> usize {
        self.handshakes.count()
    }
}

fn now_seconds() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}

/// Returns whether a connection has failed only because it was closed without a byte.
pub fn is_port_check(error: &dyn std::fmt::Display) -> bool {
    error.to_string() == NO_BYTE
}

/// Waits for the first byte of an accepted connection, which stays unread.
pub async fn first_byte(stream: &TcpStream) -> io::Result<u8> {
    let mut first = [0];
    match stream.peek(&mut first).await {
        Ok(1..) => Ok(first[0]),
        // HAProxy and others end their checks with a reset.
        Err(error) if error.kind() != io::ErrorKind::ConnectionReset => Err(error),
        Ok(0) | Err(_) => Err(io::Error::other(NO_BYTE)),
    }
}

/// Returns whether a client starts a TLS handshake. A client that sends nothing in time uses plain text.
async fn begins_with_tls(stream: &TcpStream, limit: Duration) -> io::Result<bool> {
    timeout(limit, first_byte(stream)).await.map_or(Ok(false), |first| Ok(first? == HANDSHAKE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_security::authority::CertificateAuthority;
    use quorate_security::{Revocation, StoreSettings, TlsSettings};

    #[test]
    fn revocation_list_expiry_is_reported_in_the_last_quarter_of_its_validity() {
        let file = std::env::temp_dir().join(format!("quorate-lists-{}.pem", std::process::id()));
        let (now, minute) = (SystemTime::now(), Duration::from_secs(60));
        let authority = CertificateAuthority::new("a", now + 60 * minute).expect("an authority");
        // Each list is valid from five minutes ago.
        for (end, days_left) in [(now + 60 * minute, None), (now + minute, Some(0)), (now - minute, Some(-1))]
        {
            let list = authority.revoke(&[], end).expect("a list");
            std::fs::write(&file, authority.certificate() + &list).expect("a file");
            let trust_store = Some(StoreSettings::pem(&file));
            let settings =
                TlsSettings { trust_store, revocation: Revocation::Lists, ..TlsSettings::default() };
            let tls = Some(Arc::new(TlsContext::load(settings).expect("the settings are valid")));
            let port = PortTls::new(TransportSecurity { tls, ..TransportSecurity::plain() });
            assert_eq!(port.revocation_days_left(), days_left, "{end:?}");
        }
        std::fs::remove_file(file).expect("the file exists");
    }
}
