//! The certificates of `quorate local --tls`, issued by an authority whose private key is never stored.
//!
//! Invariants:
//! * private keys can be read by this user only;
//! * existing certificates are kept, so that clients can continue to use theirs.
//!
//! See also: TLS itself (`security`).

use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use crate::{cannot, escape};
use quorate_base::settings::keys;
use quorate_base::settings::tls_keys::{self, TlsKeys};
use quorate_security::authority::CertificateAuthority;

/// Validity of the certificates: longer than an ensemble on one machine is kept.
const VALID: Duration = Duration::from_secs(3_650 * 86_400);
const HOSTS: &[&str] = &["localhost", "127.0.0.1", "::1"];

/// Certificates of a local ensemble.
#[derive(Clone, Debug)]
pub struct LocalCertificates {
    dir: PathBuf,
}

impl LocalCertificates {
    /// Creates the certificates, unless they exist.
    pub fn in_dir(data: &Path) -> io::Result<LocalCertificates> {
        let keys = LocalCertificates { dir: data.join("tls") };

        // This file is written last, so the others exist, too.
        if keys.file("client.pem").exists() {
            return Ok(keys);
        }
        std::fs::create_dir_all(&keys.dir).map_err(cannot("create", keys.dir.display()))?;
        let until = SystemTime::now() + VALID;
        let authority = CertificateAuthority::new("quorate local", until)
            .map_err(io::Error::other)
            .map_err(cannot("create", "a certificate authority"))?;
        keys.write("ca.pem", &authority.certificate())?;
        for name in ["member", "client"] {
            let store = authority.issue_key_store(name, HOSTS, until).map_err(io::Error::other);
            keys.write(&format!("{name}.pem"), &store.map_err(cannot("issue a certificate for", name))?)?;
        }
        Ok(keys)
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the file with the certificate of the authority.
    pub fn authority(&self) -> PathBuf {
        self.file("ca.pem")
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        let path = self.file(name);
        let file = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&path);
        let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
        written.map_err(cannot("write", path.display()))
    }

    /// Returns the settings of a member: TLS between members, and connections with or without TLS on the client and
    /// admin ports.
    pub fn settings(&self) -> Vec<String> {
        let switches =
            [keys::CLIENT_PORT_UNIFICATION, keys::ADMIN_PORT_UNIFICATION].map(|key| format!("{key}=true"));
        self.stores(tls_keys::CLIENTS).into_iter().chain(self.quorum_settings()).chain(switches).collect()
    }

    /// Returns the settings for TLS between members.
    pub fn quorum_settings(&self) -> Vec<String> {
        self.stores(tls_keys::MEMBERS).into_iter().chain([format!("{}=true", keys::SSL_QUORUM)]).collect()
    }

    fn stores(&self, port: &TlsKeys) -> [String; 2] {
        let [key, trust] = ["member.pem", "ca.pem"].map(|name| escape(&self.file(name)));
        [format!("{}={key}", port.key_store), format!("{}={trust}", port.trust_store)]
    }

    /// Returns the flags with which Quorate's tools connect.
    pub fn flags(&self) -> String {
        let [ca, client] = ["ca.pem", "client.pem"].map(|name| self.file(name));
        format!("--tls-ca {} --tls-cert {}", ca.display(), client.display())
    }
}
