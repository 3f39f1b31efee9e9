//! Authentication and encryption of connections: TLS, certificate stores and SASL.
//!
//! In: settings that name files, sockets, SASL tokens. Out: encrypted connections, and the identities of peers.
//!
//! Invariants:
//! * a message that names a store never shows its password;
//! * a key pair or a list of users is validated completely before it replaces the one in use.
//!
//! See also: settings as text (`config`), permissions of identities (`tree::acl`), ports (`net`).

pub mod authority;
pub mod bundle;
pub mod certificate;
pub mod chained_authority;
pub mod client_id;
mod encrypted_key;
pub mod jaas;
mod jks;
mod key_store;
pub mod local_token;
pub mod sasl;
mod settings;
mod short_key;
mod store_choice;
mod tls;
mod tls_configs;
pub mod trust_store;
mod trust_verifier;
mod version_1;

use sha2::{Digest as _, Sha256};

pub use key_store::{StoreError, StoreFormat, StoreSettings};
pub use settings::{
    ClientAuth, HostnameVerification, Protocol, Revocation, Secret, TlsSettings, cipher_suites,
};
pub use store_choice::successor_path;
pub use tls::{
    FileVersion, HandshakeError, HandshakeFault, ReloadResult, TlsContext, TlsError, TlsStream, file_version,
    peer_certificate, queue_record,
};

/// Returns the token that permits backups and nothing else. It is derived from the admin token, which it does not
/// reveal, so that servers need no file for it.
pub fn backup_token(admin_token: &str) -> String {
    hex(&Sha256::digest(format!("quorate backup\n{admin_token}")))
}

/// Returns bytes from a generator that is fit for secrets.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let random = rustls::crypto::aws_lc_rs::default_provider().secure_random;
    random.fill(&mut bytes).expect("the system provides random bytes");
    bytes
}

/// Compares two secrets in a time that does not show where their first difference is.
pub fn is_same_secret(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
}

/// Returns the hexadecimal digits of bytes.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
