//! Key stores and trust stores: PEM, PKCS12 and JKS files, and mounted Kubernetes Secrets.
//!
//! Invariants:
//! * an error names the file, its format and the reason, and shows no secret;
//! * the certificates of a private key are not trusted: PKCS12 and JKS stores have separate entries for trusted
//!   certificates. A PEM file does not distinguish them;
//! * either of PKCS12 and JKS is accepted for the other, as in Java: `keytool` writes PKCS12 into files that end in
//!   `.jks`.
//!
//! See also: checking certificates (`trust_verifier`).

use std::fmt;
use std::path::{Path, PathBuf};

use p12_keystore::{CertificateBag, Pkcs12Archive};
use rustls::pki_types::pem::{PemObject, SectionKind};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::settings::Secret;
use crate::{encrypted_key, jks};
use quorate_base::text;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFormat {
    /// Text: certificates, and for a key store the private key.
    Pem,
    /// PKCS12, the standard format.
    Pkcs12,
    /// Java's older format.
    Jks,
}

impl StoreFormat {
    /// Returns the format with this name, in any case, or `None` if it is not supported.
    pub fn named(name: &str) -> Option<StoreFormat> {
        match name.to_ascii_uppercase().as_str() {
            "PEM" => Some(StoreFormat::Pem),
            "PKCS12" => Some(StoreFormat::Pkcs12),
            "JKS" => Some(StoreFormat::Jks),
            _ => None,
        }
    }

    /// Returns the format by the file's name. A directory is a mounted Kubernetes Secret, whose files are PEM.
    pub fn of(path: &Path) -> Option<StoreFormat> {
        match path.extension().and_then(|end| end.to_str()) {
            None | Some("pem" | "crt" | "key") => Some(StoreFormat::Pem),
            Some("p12" | "pfx") => Some(StoreFormat::Pkcs12),
            Some("jks") => Some(StoreFormat::Jks),
            Some(_) => None,
        }
    }
}

impl fmt::Display for StoreFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            StoreFormat::Pem => "PEM",
            StoreFormat::Pkcs12 => "PKCS12",
            StoreFormat::Jks => "JKS",
        })
    }
}

/// The location, format and password of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    /// A file. For PEM also a directory with the files of a Kubernetes Secret: `tls.crt`, `tls.key`, `ca.crt`, and
    /// optionally `client-ca.crt` with further issuers.
    pub path: PathBuf,
    /// A PEM file with the private key; `None` if `path` has it.
    pub key_file: Option<PathBuf>,
    pub format: StoreFormat,
    pub password: Option<Secret>,
    /// A file whose first line is the password. Takes precedence over `password`.
    pub password_file: Option<PathBuf>,
}

/// A private key and its certificate.
#[derive(Debug)]
pub(crate) struct KeyPair {
    /// The certificate, then those of its issuers.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
}

impl KeyPair {
    /// Returns the first private key, and its certificate.
    pub(crate) fn from_content(content: StoreContent) -> Result<KeyPair, String> {
        let key = content.keys.into_iter().next().ok_or("it has no private key")?;
        if content.chain.is_empty() {
            return Err("it has no certificate for its private key".to_owned());
        }
        Ok(KeyPair { chain: content.chain, key })
    }
}

/// The content of a trust store.
#[derive(Debug, Default)]
pub(crate) struct TrustedCertificates {
    /// Certificate authorities, and certificates that are trusted themselves.
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    /// Certificate revocation lists, which only PEM files have.
    pub(crate) revoked: Vec<CertificateRevocationListDer<'static>>,
}

impl TrustedCertificates {
    /// Returns the trusted certificates, of which there is at least one.
    pub(crate) fn from_content(content: StoreContent) -> Result<TrustedCertificates, String> {
        if !content.trusted.is_empty() {
            return Ok(TrustedCertificates { certificates: content.trusted, revoked: content.revoked });
        }
        Err(if content.chain.is_empty() {
            "it has no certificate".to_owned()
        } else {
            "it has only certificates of its private key, which are not trusted; add others with `keytool -importcert`"
                .to_owned()
        })
    }
}

/// Why a store cannot be used.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[error("{store} {} ({format}): {reason}", path.display())]
pub struct StoreError {
    /// `key store` or `trust store`.
    pub store: &'static str,
    pub path: PathBuf,
    pub format: StoreFormat,
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreKind {
    /// A key store, with the private key.
    Key,
    /// A trust store, with the certificates of others.
    Trust,
}

/// Everything that a file may contain.
#[derive(Default)]
pub(crate) struct StoreContent {
    keys: Vec<PrivateKeyDer<'static>>,
    /// The certificate of the first key, then those of its issuers.
    chain: Vec<CertificateDer<'static>>,
    /// Certificates that a trust store trusts.
    trusted: Vec<CertificateDer<'static>>,
    revoked: Vec<CertificateRevocationListDer<'static>>,
}

impl StoreSettings {
    /// Creates the settings of a PEM file without a password.
    pub fn pem(path: impl Into<PathBuf>) -> StoreSettings {
        let path = path.into();
        StoreSettings { path, key_file: None, format: StoreFormat::Pem, password: None, password_file: None }
    }

    /// Reads the first private key, and its certificate.
    pub(crate) fn key_pair(&self) -> Result<KeyPair, StoreError> {
        let content = self.read(StoreKind::Key).and_then(KeyPair::from_content);
        content.map_err(|reason| self.failure(StoreKind::Key, reason))
    }

    /// Reads the trusted certificates, of which there is at least one.
    pub(crate) fn trusted(&self) -> Result<TrustedCertificates, StoreError> {
        let content = self.read(StoreKind::Trust).and_then(TrustedCertificates::from_content);
        content.map_err(|reason| self.failure(StoreKind::Trust, reason))
    }

    pub(crate) fn failure(&self, purpose: StoreKind, reason: String) -> StoreError {
        let store = match purpose {
            StoreKind::Key => "key store",
            StoreKind::Trust => "trust store",
        };
        StoreError { store, path: self.path.clone(), format: self.format, reason }
    }

    /// Returns the files of this store. The last one is the password file, if there is one.
    pub(crate) fn files(&self, purpose: StoreKind) -> Vec<PathBuf> {
        let mut files = match purpose {
            _ if self.format != StoreFormat::Pem || !self.path.is_dir() => vec![self.path.clone()],
            StoreKind::Key => vec![self.path.join("tls.crt"), self.path.join("tls.key")],
            StoreKind::Trust => {
                let more = self.path.join("client-ca.crt");
                let more = more.exists().then_some(more);
                std::iter::once(self.path.join("ca.crt")).chain(more).collect()
            }
        };
        files.extend(self.key_file.clone().filter(|_| purpose == StoreKind::Key));
        files.extend(self.password_file.clone());
        files
    }

    fn read(&self, purpose: StoreKind) -> Result<StoreContent, String> {
        let password = self.password()?;
        let password = password.as_ref().map(Secret::reveal);

        // The password file is the last of the files, and is no store.
        let own_files = self.files(purpose).len() - usize::from(self.password_file.is_some());
        let mut content = StoreContent::default();
        for path in &self.files(purpose)[..own_files] {
            let bytes = read_file(path, &self.path)?;

            // The first bytes decide between JKS and PKCS12, whichever of the two is configured.
            let is_java = bytes.starts_with(&jks::MAGIC);
            match self.format {
                StoreFormat::Pem => content.add_pem(&bytes, password, purpose)?,
                StoreFormat::Pkcs12 | StoreFormat::Jks if is_java => {
                    content.add_jks(&bytes, password, purpose)?;
                }
                StoreFormat::Pkcs12 | StoreFormat::Jks => content.add_pkcs12(&bytes, password)?,
            }
        }
        Ok(content)
    }

    fn password(&self) -> Result<Option<Secret>, String> {
        let Some(path) = &self.password_file else { return Ok(self.password.clone()) };
        let line = std::fs::File::open(path).and_then(text::read).and_then(text::decode_first_line);
        let line = line.map_err(|error| format!("password file {}: {error}", path.display()))?;
        Ok(Some(Secret::new(line)))
    }
}

/// Reads a file of a store. An error contains its name, unless the file is the store itself.
fn read_file(path: &Path, store: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| match path.strip_prefix(store).unwrap_or(path) {
        _ if path == store => error.to_string(),
        name => format!("{}: {error}", name.display()),
    })
}

impl StoreContent {
    /// Reads PEM text without a password.
    pub(crate) fn of_pem(text: &str) -> Result<StoreContent, String> {
        let mut content = StoreContent::default();
        content.add_pem(text.as_bytes(), None, StoreKind::Key)?;
        Ok(content)
    }

    fn add_pem(&mut self, bytes: &[u8], password: Option<&str>, purpose: StoreKind) -> Result<(), String> {
        let text = crate::certificate::decode_pem(bytes).map_err(|error| error.to_string())?;
        if !text.contains("-----BEGIN ") {
            let advice = "if it is a PKCS12 or JKS store, set its type; if it is text, save it as UTF-8";
            return Err(format!("it is not a PEM file; {advice}"));
        }

        for section in <(SectionKind, Vec<u8>)>::pem_slice_iter(text.as_bytes()) {
            let (kind, der) = section.map_err(|error| error.to_string())?;
            if let Some(key) = PrivateKeyDer::from_pem(kind, der.clone()) {
                self.keys.push(key);
            } else if kind == SectionKind::Certificate {
                let certificate = CertificateDer::from(der);
                self.chain.push(certificate.clone());
                self.trusted.push(certificate);
            } else if kind == SectionKind::Crl {
                self.revoked.push(der.into());
            }
        }

        // The password of a trust store need not fit the private keys in it, which are not used.
        if purpose == StoreKind::Key
            && let Some(key) = encrypted_key::decrypt_pem(&text, password).transpose()?
        {
            self.keys.push(PrivatePkcs8KeyDer::from(key).into());
        }

        Ok(())
    }

    fn add_pkcs12(&mut self, bytes: &[u8], password: Option<&str>) -> Result<(), String> {
        // Every PKCS12 store begins with the tag of a DER sequence.
        if bytes.first() != Some(&0x30) {
            return Err(
                "it is neither a PKCS12 nor a JKS store; if it is a PEM file, set its type".to_owned()
            );
        }

        let archive = Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or_default());
        let archive =
            archive.map_err(|error| format!("the password is wrong, or the file is damaged ({error})"))?;

        let der = |bag: &CertificateBag| CertificateDer::from(bag.cert.as_der().to_vec());
        let mut certificates = archive.certs;

        // Only Java marks trusted certificates. Without any marks, all certificates of a store without a key are
        // trusted.
        let is_marked = !archive.keys.is_empty() || certificates.iter().any(|it| it.trusted);
        self.trusted.extend(certificates.iter().filter(|it| it.trusted || !is_marked).map(der));

        let Some(key) = archive.keys.into_iter().next() else { return Ok(()) };
        self.keys.push(PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into());

        // Builds the chain: the certificate of the key comes first, and then the issuer of each, up to the root.
        let is_own = |id: &[u8]| certificates.iter().position(|it| it.local_key_id.as_deref() == Some(id));
        let own = key.local_key_id.as_ref().and_then(|id| is_own(id.as_ref()));
        let mut next = own.or_else(|| certificates.iter().position(|it| !it.trusted));
        while let Some(at) = next {
            let certificate = certificates.remove(at);
            self.chain.push(der(&certificate));
            let issuer = certificate.cert.issuer();
            let is_root = issuer == certificate.cert.subject();
            let found = certificates.iter().position(|it| it.cert.subject() == issuer);
            next = found.filter(|_| !is_root);
        }
        Ok(())
    }

    fn add_jks(&mut self, bytes: &[u8], password: Option<&str>, purpose: StoreKind) -> Result<(), String> {
        let entries = jks::read(bytes, password)?;
        if let Some(entry) = entries.keys.first() {
            // As with PEM, the key is decrypted only if it is used.
            if purpose == StoreKind::Key {
                self.keys.push(PrivatePkcs8KeyDer::from(entry.open(password)?).into());
            }
            self.chain.extend(entry.chain.iter().cloned().map(CertificateDer::from));
        }
        self.trusted.extend(entries.trusted.into_iter().map(CertificateDer::from));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
