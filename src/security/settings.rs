//! The settings of TLS on one kind of port.
//!
//! Invariants:
//! * debug output contains no secrets.
//!
//! See also: reading stores (`key_store`), connections (`tls`).

use std::fmt;

use rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES;
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::key_store::StoreSettings;

/// Text that must not appear in logs.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Secret {
        Secret(text.into())
    }

    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

/// Whether clients need a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ClientAuth {
    /// The server does not request a certificate.
    None,
    /// A certificate is optional, but must be trusted.
    Want,
    /// A certificate is required.
    #[default]
    Need,
}

/// Whether a certificate must name the host of the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostnameVerification {
    On,
    /// The certificate only needs a trusted issuer.
    Off,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

impl Protocol {
    /// Returns the version with Java's name, such as `TLSv1.3`, or `None` if it is too old or unknown.
    pub fn named(name: &str) -> Option<Protocol> {
        match name {
            "TLSv1.2" => Some(Protocol::Tls12),
            "TLSv1.3" => Some(Protocol::Tls13),
            _ => None,
        }
    }

    pub(crate) fn version(self) -> &'static SupportedProtocolVersion {
        match self {
            Protocol::Tls12 => &rustls::version::TLS12,
            Protocol::Tls13 => &rustls::version::TLS13,
        }
    }
}

/// The settings of TLS on one kind of port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// Private key and certificate of this server or client; `None` for a client without a certificate.
    pub key_store: Option<StoreSettings>,
    /// Trusted issuers, and certificates that are trusted themselves. With `None` no certificate is accepted.
    pub trust_store: Option<StoreSettings>,
    /// Replaces `key_store` for outgoing connections.
    pub client_key_store: Option<StoreSettings>,
    /// Replaces `trust_store` for incoming connections.
    pub server_trust_store: Option<StoreSettings>,
    pub client_auth: ClientAuth,
    /// Allowed versions; not empty.
    pub protocols: Vec<Protocol>,
    /// Allowed cipher suites by their IANA names; empty for all that are secure.
    pub cipher_suites: Vec<String>,
    /// Whether a server's certificate must name the host that this client connects to.
    pub server_names: HostnameVerification,
    /// Whether a client's certificate must name the address that the client connects from.
    pub client_names: HostnameVerification,
    /// Whether certificates are checked against the revocation lists of the trust store.
    pub revocation: Revocation,
}

/// Whether revocation lists are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revocation {
    /// The trust store must have a list for each issuer.
    Lists,
    /// No check.
    Off,
}

impl TlsSettings {
    /// Returns the store that verifies the certificates of clients.
    pub fn incoming_trust_store(&self) -> Option<&StoreSettings> {
        self.server_trust_store.as_ref().or(self.trust_store.as_ref())
    }
}

impl Default for TlsSettings {
    fn default() -> TlsSettings {
        TlsSettings {
            key_store: None,
            trust_store: None,
            client_key_store: None,
            server_trust_store: None,
            client_auth: ClientAuth::Need,
            protocols: vec![Protocol::Tls12, Protocol::Tls13],
            cipher_suites: Vec::new(),
            server_names: HostnameVerification::On,
            client_names: HostnameVerification::Off,
            revocation: Revocation::Off,
        }
    }
}

/// Returns the IANA names of all supported cipher suites.
pub fn cipher_suites() -> impl Iterator<Item = String> {
    ALL_CIPHER_SUITES.iter().map(name_of)
}

/// Returns the IANA name of a cipher suite. rustls has another prefix for those of TLS 1.3.
pub(crate) fn name_of(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replacen("TLS13_", "TLS_", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_redacted_and_cipher_suites_use_iana_names() {
        assert_eq!(format!("{:?}", Secret::new("changeit")), "…");
        let names: Vec<String> = cipher_suites().collect();
        for name in ["TLS_AES_256_GCM_SHA384", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"] {
            assert!(names.iter().any(|it| it == name), "{name} is not in {names:?}");
        }
    }
}
