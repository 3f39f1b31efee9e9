//! Builds rustls configurations from settings and stores.
//!
//! Invariants:
//! * a private key that does not belong to its certificate is an error;
//! * TLS sessions are never resumed, so that every connection's certificates are checked, and closed connections use no
//!   memory.
//!
//! See also: reloading stores (`tls`).

use std::ops::RangeInclusive;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, InconsistentKeys, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::certificate;
use crate::key_store::{KeyPair, StoreKind, StoreSettings, TrustedCertificates};
use crate::settings::{ClientAuth, Protocol, Revocation, TlsSettings, name_of};
use crate::short_key::ShortKey;
use crate::tls::TlsError;
use crate::trust_verifier::TrustVerifier;
use crate::version_1::readable;

/// The rustls configurations for accepted and for dialed connections.
pub(crate) struct TlsConfigs {
    /// For accepted connections; `None` without a key store, and if clients need a certificate, but there is no trust
    /// store.
    pub(crate) acceptor: Option<TlsAcceptor>,
    /// For dialed connections; `None` without a trust store.
    pub(crate) connector: Option<TlsConnector>,
    /// The verifier of `acceptor`; `None` without a trust store.
    pub(crate) client_verifier: Option<Arc<TrustVerifier>>,
    /// The verifier of `connector`.
    pub(crate) server_verifier: Option<Arc<TrustVerifier>>,
    /// The own certificate that expires first, with the time in which all are valid; `None` without one.
    pub(crate) own: Option<OwnCertificate>,
    /// Fingerprints of the certificates that are trusted for incoming connections.
    pub(crate) trusted: Vec<String>,
    /// The validity of the revocation list that ends first; `None` if none is used.
    pub(crate) revocation: Option<RangeInclusive<i64>>,
}

pub(crate) struct OwnCertificate {
    /// In seconds since 1970.
    pub(crate) validity: RangeInclusive<i64>,
    pub(crate) fingerprint: String,
}

impl TlsConfigs {
    /// Reads the stores, and builds the configurations.
    pub(crate) fn load(settings: &TlsSettings) -> Result<TlsConfigs, TlsError> {
        if settings.client_key_store.is_none() && settings.server_trust_store.is_none() {
            return TlsConfigs::load_common(settings);
        }

        let trust_store = settings.incoming_trust_store().cloned();
        let incoming = TlsConfigs::load_common(&TlsSettings { trust_store, ..settings.clone() })?;
        let key_store = settings.client_key_store.clone().or_else(|| settings.key_store.clone());
        let outgoing = TlsConfigs::load_common(&TlsSettings { key_store, ..settings.clone() })?;

        // Warnings must come in time for the direction that fails first.
        let lists = incoming.revocation.into_iter().chain(outgoing.revocation);
        let own = incoming.own.into_iter().chain(outgoing.own).reduce(|one, other| {
            let start = *one.validity.start().max(other.validity.start());
            let first = std::cmp::min_by_key(one, other, |own| *own.validity.end());
            OwnCertificate { validity: start..=*first.validity.end(), ..first }
        });
        Ok(TlsConfigs {
            acceptor: incoming.acceptor,
            connector: outgoing.connector,
            client_verifier: incoming.client_verifier,
            server_verifier: outgoing.server_verifier,
            own,
            trusted: incoming.trusted,
            revocation: lists.min_by_key(|validity| *validity.end()),
        })
    }

    /// Returns whether there is an own certificate that is valid at `now`, in seconds since 1970.
    pub(crate) fn is_valid_at(&self, now: i64) -> bool {
        self.own.as_ref().is_some_and(|own| own.validity.contains(&now))
    }

    /// Returns when the own certificate becomes valid, if that is after `now`.
    pub(crate) fn start_after(&self, now: i64) -> Option<i64> {
        self.own.as_ref().map(|own| *own.validity.start()).filter(|start| *start > now)
    }

    /// Builds both directions from `key_store` and `trust_store`.
    fn load_common(settings: &TlsSettings) -> Result<TlsConfigs, TlsError> {
        let own = settings.key_store.as_ref().map(StoreSettings::key_pair).transpose()?;
        let trusted = settings.trust_store.as_ref().map(StoreSettings::trusted).transpose()?;
        TlsConfigs::new(settings, own, trusted)
    }

    /// Builds the configurations from a key pair and trusted certificates. An error names the store that they are from.
    pub(crate) fn new(
        settings: &TlsSettings,
        own: Option<KeyPair>,
        trusted: Option<TrustedCertificates>,
    ) -> Result<TlsConfigs, TlsError> {
        let provider = Arc::new(provider(&settings.cipher_suites));
        let versions: Vec<_> = settings.protocols.iter().copied().map(Protocol::version).collect();

        let own = own.map(|own| own_key(own, &provider)).transpose();
        let (key, own) = own.map_err(|reason| wrong(&settings.key_store, StoreKind::Key, reason))?.unzip();

        let certificates = trusted.iter().flat_map(|trusted| &trusted.certificates);
        let fingerprints = certificates.map(|certificate| certificate::fingerprint(certificate)).collect();
        let lists = trusted.iter().flat_map(|trusted| &trusted.revoked);
        let lists = lists.filter(|_| settings.revocation == Revocation::Lists);
        let revocation = lists.filter_map(certificate::list_validity).min_by_key(|validity| *validity.end());

        let trust = trusted
            .map(|trusted| TrustVerifier::new(trusted, settings.client_auth, settings.revocation, &provider));
        let trust =
            trust.transpose().map_err(|reason| wrong(&settings.trust_store, StoreKind::Trust, reason))?;
        let trust = trust.map(Arc::new);

        let unusable = |error: rustls::Error| TlsError::Unusable(error.to_string());

        // Without a trust store no client could be verified, so a port that needs certificates accepts nobody.
        let acceptor = match (&key, settings.client_auth, &trust) {
            (None, ..) | (Some(_), ClientAuth::Need, None) => None,
            (Some(key), client_auth, trust) => {
                let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
                let builder = builder.with_protocol_versions(&versions).map_err(unusable)?;
                let builder = match trust.as_ref().filter(|_| client_auth != ClientAuth::None) {
                    Some(trust) => builder.with_client_cert_verifier(Arc::<TrustVerifier>::clone(trust)),
                    None => builder.with_no_client_auth(),
                };
                let mut config = builder.with_cert_resolver(Arc::<SingleCertAndKey>::clone(key));

                // A resumed session would skip the check of the certificate against the present trust store.
                config.session_storage = Arc::new(NoServerSessionStorage {});
                config.send_tls13_tickets = 0;
                Some(TlsAcceptor::from(Arc::new(config)))
            }
        };

        let connector = match trust.clone() {
            None => None,
            Some(trust) => {
                let builder = ClientConfig::builder_with_provider(provider);
                let builder = builder.with_protocol_versions(&versions).map_err(unusable)?;
                // `dangerous` only because the verifier is our own; it checks the chain, and `tls` checks the names.
                let builder = builder.dangerous().with_custom_certificate_verifier(trust);
                let mut config = match key {
                    Some(key) => builder.with_client_cert_resolver(key),
                    None => builder.with_no_client_auth(),
                };
                config.resumption = Resumption::disabled();
                Some(TlsConnector::from(Arc::new(config)))
            }
        };

        let (client_verifier, server_verifier) = (trust.clone(), trust);
        Ok(TlsConfigs {
            acceptor,
            connector,
            client_verifier,
            server_verifier,
            own,
            trusted: fingerprints,
            revocation,
        })
    }
}

/// Returns rustls's crypto provider with these cipher suites, or with all if the list is empty.
fn provider(suites: &[String]) -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    if !suites.is_empty() {
        provider.cipher_suites.retain(|suite| suites.contains(&name_of(suite)));
    }
    provider
}

/// Checks this server's key pair, and returns it with the data of its certificate.
fn own_key(
    own: KeyPair,
    provider: &CryptoProvider,
) -> Result<(Arc<SingleCertAndKey>, OwnCertificate), String> {
    let KeyPair { chain, key } = own;
    if let Some(short) = ShortKey::of(&chain[0]) {
        return Err(short.to_string());
    }

    let validity = certificate::validity(&chain[0]).map_err(|error| error.to_string())?;
    let own = OwnCertificate { validity, fingerprint: certificate::fingerprint(&chain[0]) };

    // rustls compares the key with a certificate that it can parse. Peers get the original one.
    let shown = readable(&chain[0]).into_owned();
    let key = CertifiedKey::from_der(vec![shown], key, provider).map_err(|error| match error {
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            "its first certificate does not belong to its private key".to_owned()
        }
        rustls::Error::InvalidCertificate(reason) => {
            format!("its first certificate cannot be used: {reason}")
        }
        error => format!("its private key cannot be used: {error}"),
    })?;

    Ok((Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key.key))), own))
}

/// Creates the error for invalid content of a store, or of PEM text if `store` is `None`.
fn wrong(store: &Option<StoreSettings>, purpose: StoreKind, reason: String) -> TlsError {
    match store {
        Some(store) => store.failure(purpose, reason).into(),
        None => TlsError::Unusable(reason),
    }
}
