//! TLS connections, with certificates that can be replaced at runtime.
//!
//! Invariants:
//! * new stores take effect only if all of them are valid; until then the old ones stay in use;
//! * invalid files are reported only at the second check, since they may be in the middle of being replaced.
//!
//! See also: certificates that are not yet valid (`store_choice`), timeouts and log lines (`net`).

use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier as _;
use rustls::{AlertDescription, CertificateError};
use tokio::net::TcpStream;

use crate::authority::IssuedCertificate;
use crate::certificate::{Host, matches_any_host};
use crate::key_store::{KeyPair, StoreContent, StoreError, StoreKind, StoreSettings, TrustedCertificates};
use crate::settings::{ClientAuth, HostnameVerification, Revocation, TlsSettings};
use crate::store_choice::{StoreChoice, now_seconds, successor_store};
use crate::tls_configs::TlsConfigs;

pub type TlsStream = tokio_rustls::TlsStream<TcpStream>;

/// Why settings of TLS cannot be used.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum TlsError {
    /// A store cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// No connection is possible with these versions and cipher suites.
    #[error("no connection is possible: {0}")]
    Unusable(String),
}

/// Why an encrypted connection was not established.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[error("{reason}")]
pub struct HandshakeError {
    fault: HandshakeFault,
    is_peer_expired: bool,
    is_peer_not_yet_valid: bool,
    is_closed: bool,
    reason: String,
}

/// The causes of a [`HandshakeError`] that have different remedies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeFault {
    /// The peer speaks another protocol.
    NotTls,
    /// Either side misses or refuses the other's certificate.
    Certificate,
    Other,
}

/// The outcome of a check for changed stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReloadResult {
    /// The files have not changed, are invalid for the first time, or have a certificate that is not yet valid.
    Unchanged,
    /// New connections use the new stores.
    Reloaded,
    /// The new stores are invalid, so the old ones stay in use.
    Rejected(TlsError),
}

/// Accepts and opens TLS connections.
pub struct TlsContext {
    settings: TlsSettings,
    state: RwLock<State>,
}

struct State {
    choice: StoreChoice,
    /// The files at the last attempt to read them.
    files: Vec<(PathBuf, Option<FileVersion>)>,
    /// Why that attempt failed. Then `choice` is from an earlier one.
    problem: Option<TlsError>,
    /// Whether the problem was reported, which happens when it is found for the second time.
    is_reported: bool,
}

impl State {
    fn new(choice: StoreChoice, files: Vec<(PathBuf, Option<FileVersion>)>) -> State {
        State { choice, files, problem: None, is_reported: false }
    }
}

/// Device, inode, size and modification time of a file. They show whether it was replaced or changed.
pub type FileVersion = [u64; 5];

/// Returns the version of a file, following symbolic links, or `None` if it is missing.
pub fn file_version(path: &Path) -> Option<FileVersion> {
    let file = std::fs::metadata(path).ok()?;
    let times = [file.mtime(), file.mtime_nsec()].map(i64::cast_unsigned);
    Some([file.dev(), file.ino(), file.size(), times[0], times[1]])
}

impl TlsContext {
    /// Reads the stores.
    pub fn load(settings: TlsSettings) -> Result<TlsContext, TlsError> {
        // The versions are read before the files, so that a change in between is found by the next check.
        let files = versions(&settings);
        let state = RwLock::new(State::new(StoreChoice::read(&settings, now_seconds())?, files));
        Ok(TlsContext { settings, state })
    }

    /// Creates a context from PEM text instead of files. Every peer needs a trusted certificate, and that of a server
    /// must name the host.
    pub fn of_pem(own: &IssuedCertificate, trusted: &str) -> Result<TlsContext, TlsError> {
        let of = |text: &str| StoreContent::of_pem(text).map_err(TlsError::Unusable);
        let own = KeyPair::from_content(of(&format!("{}\n{}", own.certificate, own.key))?);
        let trusted = TrustedCertificates::from_content(of(trusted)?);
        let (own, trusted) = (own.map_err(TlsError::Unusable)?, trusted.map_err(TlsError::Unusable)?);
        let settings = TlsSettings::default();
        let configs = TlsConfigs::new(&settings, Some(own), Some(trusted))?;
        Ok(TlsContext::fixed(settings, configs))
    }

    /// Creates a context from PEM text, for a server whose clients have no certificates.
    pub fn server_of_pem(own: &IssuedCertificate) -> Result<TlsContext, TlsError> {
        let content =
            StoreContent::of_pem(&format!("{}\n{}", own.certificate, own.key)).map_err(TlsError::Unusable)?;
        let own = KeyPair::from_content(content).map_err(TlsError::Unusable)?;
        let settings = TlsSettings { client_auth: ClientAuth::None, ..TlsSettings::default() };
        let configs = TlsConfigs::new(&settings, Some(own), None)?;
        Ok(TlsContext::fixed(settings, configs))
    }

    /// Creates a context for clients without a certificate, which trust these authorities.
    pub fn of_authorities(certificates: Vec<CertificateDer<'static>>) -> Result<TlsContext, TlsError> {
        if certificates.is_empty() {
            return Err(TlsError::Unusable("no trusted certificate".to_owned()));
        }
        let trusted = TrustedCertificates { certificates, revoked: Vec::new() };
        let settings = TlsSettings::default();
        let configs = TlsConfigs::new(&settings, None, Some(trusted))?;
        Ok(TlsContext::fixed(settings, configs))
    }

    /// Creates a context for connections to this server's own port, which has the settings `port`. It trusts the port's
    /// certificate, which need not name a loopback address, nor have its issuer in the trust store.
    pub fn for_own_port(port: &TlsSettings) -> Result<TlsContext, TlsError> {
        let trusted = port.trust_store.as_ref().map(StoreSettings::trusted).transpose()?;
        let mut certificates = trusted.map(|trusted| trusted.certificates).unwrap_or_default();
        if let Some(store) = &port.key_store {
            certificates.extend(store.key_pair()?.chain);
        }
        if let Some(Ok(successor)) = successor_store(port).map(|store| store.key_pair()) {
            certificates.extend(successor.chain);
        }

        // A certificate for servers only would be rejected, so none is shown without need.
        let shown = port.client_key_store.as_ref().or(port.key_store.as_ref());
        let shown = shown
            .filter(|_| port.client_auth == ClientAuth::Need)
            .map(StoreSettings::key_pair)
            .transpose()?;

        let settings = TlsSettings {
            server_names: HostnameVerification::Off,
            revocation: Revocation::Off,
            ..port.clone()
        };
        let trusted = TrustedCertificates { certificates, revoked: Vec::new() };
        let configs = TlsConfigs::new(&settings, shown, Some(trusted))?;
        Ok(TlsContext::fixed(settings, configs))
    }

    pub fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    /// Reloads the stores if their files have changed, or a pending certificate has become valid. Handshakes go on with
    /// the old ones while the files are read.
    pub fn reload_if_changed(&self) -> ReloadResult {
        self.reload_at(now_seconds())
    }

    /// Prepares this new context to replace `previous`, whose certificate it keeps while its own is not yet valid. Fails if
    /// a valid certificate would be lost: the new one has expired, or the old stores do not fit the new settings.
    pub fn succeed(&self, previous: &TlsContext) -> Result<(), TlsError> {
        let (in_use, now) = (previous.contexts(), now_seconds());
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        if self.settings != previous.settings && state.choice.would_displace(&in_use, now) {
            return Err(state.choice.refusal(&self.settings, now));
        }
        state.choice = state.choice.clone().replacing(&in_use, &self.settings, now)?;
        Ok(())
    }

    /// Returns when a certificate on disk becomes valid, and replaces the one in use, in seconds since 1970.
    pub fn pending_until(&self) -> Option<i64> {
        self.state.read().unwrap_or_else(PoisonError::into_inner).choice.pending_until
    }

    fn reload_at(&self, now: i64) -> ReloadResult {
        let is_due = self.pending_until().is_some_and(|start| start <= now);

        // Unchanged files are read again only to confirm a problem that has not been reported yet.
        let files = versions(&self.settings);
        let is_same = {
            let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
            let is_same = state.files == files;
            if is_same && !is_due && (state.problem.is_none() || state.is_reported) {
                return ReloadResult::Unchanged;
            }
            is_same
        };

        // The files are read without the lock, which every handshake needs.
        let loaded = StoreChoice::read(&self.settings, now);
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);

        match loaded.and_then(|choice| choice.replacing(&state.choice.configs, &self.settings, now)) {
            Ok(choice) => {
                let is_kept = Arc::ptr_eq(&choice.configs, &state.choice.configs);
                *state = State::new(choice, files);
                if is_kept { ReloadResult::Unchanged } else { ReloadResult::Reloaded }
            }
            Err(problem) => {
                // The first failure may come from a half-replaced pair of files. Only the same files failing twice are
                // reported.
                (state.files, state.is_reported) = (files, is_same);
                (state.problem, state.choice.pending_until) = (Some(problem.clone()), None);
                if is_same { ReloadResult::Rejected(problem) } else { ReloadResult::Unchanged }
            }
        }
    }

    /// Returns why the stores on disk are not in use, or `None` if they are in use.
    pub fn problem(&self) -> Option<TlsError> {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        if state.is_reported { state.problem.clone() } else { state.choice.successor_problem.clone() }
    }

    /// Returns when the own certificate expires, in seconds since 1970, or `None` without one.
    pub fn expires(&self) -> Option<i64> {
        self.validity().map(|validity| *validity.end())
    }

    /// Returns the validity of the own certificate, in seconds since 1970, or `None` without one.
    pub fn validity(&self) -> Option<RangeInclusive<i64>> {
        self.contexts().own.as_ref().map(|own| own.validity.clone())
    }

    /// Returns the validity of the revocation list that ends first, in seconds since 1970, or `None` if none is used.
    pub fn revocation_validity(&self) -> Option<RangeInclusive<i64>> {
        self.contexts().revocation.clone()
    }

    /// Returns the fingerprint of the own certificate, or `None` without one.
    pub fn fingerprint(&self) -> Option<String> {
        self.contexts().own.as_ref().map(|own| own.fingerprint.clone())
    }

    /// Returns the fingerprints of the trusted certificates.
    pub fn trusted(&self) -> Vec<String> {
        self.contexts().trusted.clone()
    }

    /// Returns whether the trust stores show that this side accepts certificates of some clients of `other`: the stores
    /// share a certificate, or an authority of this side has issued one that `other` trusts.
    pub fn trusts_clients_of(&self, other: &TlsContext) -> bool {
        let (own, other) = (self.contexts(), other.contexts());
        let verifiers = own.client_verifier.as_ref().zip(other.client_verifier.as_ref());
        verifiers.is_some_and(|(own, other)| own.trusts_any_of(other))
    }

    /// Checks, without a connection, what a mutual handshake at this time (ms since 1970) would: that this side accepts
    /// `peer_chain_pem` (PEM, leaf first, may have intermediates) both as a server and as a client certificate. It
    /// checks no host names.
    pub fn verify_peer(&self, peer_chain_pem: &str, now_ms: i64) -> Result<(), String> {
        let chain = CertificateDer::pem_slice_iter(peer_chain_pem.as_bytes());
        let chain = chain.collect::<Result<Vec<_>, _>>();
        let chain = chain.map_err(|error| format!("cannot read the certificate of the peer: {error}"))?;
        let (leaf, issuers) = chain.split_first().ok_or("the peer has no certificate")?;

        let contexts = self.contexts();
        let verifiers = contexts.server_verifier.as_ref().zip(contexts.client_verifier.as_ref());
        let (servers, clients) = verifiers.ok_or("there is no trust store")?;
        let now = UnixTime::since_unix_epoch(Duration::from_millis(u64::try_from(now_ms).unwrap_or(0)));

        // The verifier ignores the name.
        let name = ServerName::from(Ipv4Addr::LOCALHOST);
        servers.verify_server_cert(leaf, issuers, &name, &[], now).map_err(|error| reason(&error))?;
        clients.verify_client_cert(leaf, issuers, now).map(drop).map_err(|error| reason(&error))
    }

    /// Accepts an encrypted connection. If clients' names are checked, the certificate must name the client's address,
    /// or one of `hosts`.
    pub async fn accept(&self, stream: TcpStream, hosts: &[Host]) -> Result<TlsStream, HandshakeError> {
        let contexts = self.contexts();
        let acceptor = contexts.acceptor.as_ref().ok_or_else(|| {
            HandshakeError::new(match contexts.own {
                None => "there is no key store",
                Some(_) => "there is no trust store to verify client certificates",
            })
        })?;

        let from = stream.peer_addr();
        let stream = TlsStream::from(acceptor.accept(stream).await?);

        // rustls has verified the chain, but checks no name of a client.
        if self.settings.client_names == HostnameVerification::On
            && let Some(certificate) = peer_certificate(&stream)
        {
            let from = from.map(|from| Host::Address(from.ip().to_canonical()));
            let hosts: Vec<Host> = from.into_iter().chain(hosts.iter().cloned()).collect();
            check_names(certificate, &hosts)?;
        }
        Ok(stream)
    }

    /// Encrypts a connection to a server. If servers' names are checked, its certificate must name one of `hosts` or
    /// its address.
    pub async fn connect(&self, stream: TcpStream, hosts: &[Host]) -> Result<TlsStream, HandshakeError> {
        let contexts = self.contexts();
        let connector =
            contexts.connector.as_ref().ok_or_else(|| HandshakeError::new("there is no trust store"))?;
        let to = stream.peer_addr().map_err(HandshakeError::from)?.ip().to_canonical();

        // A name is sent as SNI if there is one. The verifier ignores it, since any of the hosts may match.
        let name = hosts.iter().find_map(|host| match host {
            Host::Name(name) => ServerName::try_from(name.clone()).ok(),
            Host::Address(_) => None,
        });
        let stream = connector.connect(name.unwrap_or_else(|| to.into()), stream).await?;
        let stream = TlsStream::from(stream);

        if self.settings.server_names == HostnameVerification::On
            && let Some(certificate) = peer_certificate(&stream)
        {
            let hosts: Vec<Host> = hosts.iter().cloned().chain([Host::Address(to)]).collect();
            check_names(certificate, &hosts)?;
        }
        Ok(stream)
    }

    /// Creates a context that has no files to reload.
    fn fixed(settings: TlsSettings, configs: TlsConfigs) -> TlsContext {
        TlsContext { settings, state: RwLock::new(State::new(StoreChoice::new(configs), Vec::new())) }
    }

    fn contexts(&self) -> Arc<TlsConfigs> {
        Arc::clone(&self.state.read().unwrap_or_else(PoisonError::into_inner).choice.configs)
    }
}

/// Returns the certificate of the peer, or `None` if it sent none.
pub fn peer_certificate(stream: &TlsStream) -> Option<&CertificateDer<'static>> {
    stream.get_ref().1.peer_certificates().and_then(<[_]>::first)
}

/// Encrypts bytes, so that a record ends with them, and leaves the write to the next flush. Returns how many it has
/// taken, which are fewer if the queue of records is full.
pub fn queue_record(stream: &mut TlsStream, bytes: &[u8]) -> io::Result<usize> {
    match stream {
        TlsStream::Client(stream) => stream.get_mut().1.writer().write(bytes),
        TlsStream::Server(stream) => stream.get_mut().1.writer().write(bytes),
    }
}

fn check_names(certificate: &CertificateDer<'_>, hosts: &[Host]) -> Result<(), HandshakeError> {
    if matches_any_host(certificate, hosts) {
        return Ok(());
    }
    let mut hosts: Vec<String> = hosts.iter().map(Host::to_string).collect();
    hosts.dedup();
    let reason = format!("the certificate of the peer does not name {}", hosts.join(" or "));
    Err(HandshakeError { fault: HandshakeFault::Certificate, ..HandshakeError::new(reason) })
}

fn versions(settings: &TlsSettings) -> Vec<(PathBuf, Option<FileVersion>)> {
    let key = settings
        .key_store
        .iter()
        .chain(&settings.client_key_store)
        .flat_map(|store| store.files(StoreKind::Key));
    let trust = settings
        .trust_store
        .iter()
        .chain(&settings.server_trust_store)
        .flat_map(|store| store.files(StoreKind::Trust));
    let successor = successor_store(settings).map(|store| store.path);
    key.chain(successor).chain(trust).map(|path| (path.clone(), file_version(&path))).collect()
}

impl HandshakeError {
    pub fn fault(&self) -> HandshakeFault {
        self.fault
    }

    /// Returns whether the certificate of the peer has expired.
    pub fn is_peer_expired(&self) -> bool {
        self.is_peer_expired
    }

    /// Returns whether the certificate of the peer is not yet valid by this machine's clock.
    pub fn is_peer_not_yet_valid(&self) -> bool {
        self.is_peer_not_yet_valid
    }

    /// Returns whether the peer has closed the connection without an alert.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    fn new(reason: impl Into<String>) -> HandshakeError {
        let reason = reason.into();
        HandshakeError {
            fault: HandshakeFault::Other,
            is_peer_expired: false,
            is_peer_not_yet_valid: false,
            is_closed: false,
            reason,
        }
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> HandshakeError {
        let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        let reason = match tls {
            Some(error) => reason(error),
            None if error.kind() == io::ErrorKind::UnexpectedEof => {
                "the peer closed the connection during the TLS handshake".to_owned()
            }
            None => error.to_string(),
        };
        let is_peer_expired = matches!(
            tls,
            Some(rustls::Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. }
            ))
        );
        let is_peer_not_yet_valid = matches!(
            tls,
            Some(rustls::Error::InvalidCertificate(
                CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. }
            ))
        );
        let is_closed = matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
        );
        HandshakeError {
            fault: tls.map_or(HandshakeFault::Other, fault),
            is_peer_expired,
            is_peer_not_yet_valid,
            is_closed,
            reason,
        }
    }
}

fn fault(error: &rustls::Error) -> HandshakeFault {
    match error {
        rustls::Error::InvalidMessage(_) => HandshakeFault::NotTls,
        rustls::Error::NoCertificatesPresented
        | rustls::Error::InvalidCertificate(_)
        | rustls::Error::InvalidCertRevocationList(_)
        | rustls::Error::AlertReceived(
            AlertDescription::UnknownCA
            | AlertDescription::CertificateRequired
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError
            | AlertDescription::CertificateExpired,
        ) => HandshakeFault::Certificate,
        _ => HandshakeFault::Other,
    }
}

/// Describes the cause of a failed handshake for the administrator who has to fix it.
fn reason(error: &rustls::Error) -> String {
    use CertificateError as Certificate;
    match error {
        rustls::Error::InvalidMessage(_) => "the peer does not speak TLS".to_owned(),
        rustls::Error::NoCertificatesPresented => "the client sent no certificate".to_owned(),
        rustls::Error::InvalidCertificate(why) => {
            let why = match why {
                Certificate::Expired | Certificate::ExpiredContext { .. } => "has expired".to_owned(),
                Certificate::NotValidYet | Certificate::NotValidYetContext { .. } => {
                    "is not yet valid: this machine's clock is slow, or that of its issuer was fast".to_owned()
                }
                Certificate::UnknownIssuer => {
                    "is not in the trust store, and neither is any of its issuers".to_owned()
                }
                Certificate::Revoked => "is revoked".to_owned(),
                Certificate::UnknownRevocationStatus => {
                    "has an issuer without a revocation list in the trust store".to_owned()
                }
                Certificate::ExpiredRevocationList | Certificate::ExpiredRevocationListContext { .. } => {
                    "has an issuer whose revocation list in the trust store has expired".to_owned()
                }
                Certificate::Other(reason) => format!("is refused: {reason}"),
                other => format!("is refused: {other}"),
            };
            format!("the certificate of the peer {why}")
        }
        rustls::Error::PeerIncompatible(why) => {
            format!("no TLS version or cipher suite in common with the peer ({why:?})")
        }
        rustls::Error::AlertReceived(alert) => match alert {
            AlertDescription::UnknownCA => "the peer does not trust the local certificate".to_owned(),
            AlertDescription::CertificateRequired => "the peer requires a certificate".to_owned(),
            AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError => {
                "the peer refuses the local certificate: it must trust the issuer, and ZooKeeper may expect this machine's \
                 name or address in it"
                    .to_owned()
            }
            // TLS has one alert for both ends of the validity.
            AlertDescription::CertificateExpired => {
                "the local certificate has expired, or is not yet valid by the peer's clock".to_owned()
            }
            other => format!("the peer refused the connection ({other:?})"),
        },
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod validity_tests;
