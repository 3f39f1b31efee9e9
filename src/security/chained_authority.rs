//! An authority that may be an intermediate of others, such as that of a company.
//!
//! Invariants:
//! * its texts are written anew from the parsed sections, so a key in the file of certificates goes nowhere;
//! * a certificate is issued only if a client that trusts the top of the chain accepts it, and never outlasts the chain.
//!
//! See also: the contents of an issued certificate (`authority`).

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{KeyPair, PublicKeyData as _, SigningKey as _};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, ServerName, UnixTime};
use x509_parser::asn1_rs::{Any, BitString, Sequence, ToDer as _};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::authority::{CertificateAuthority, IssuedCertificate};
use crate::certificate::{self, Certificate};
use crate::key_store::TrustedCertificates;
use crate::settings::{ClientAuth, Revocation};
use crate::trust_verifier::TrustVerifier;
use crate::version_1::is_issued_by;

/// The place of the issuer in the signed part of a certificate: after the version, the serial number and the algorithm.
const ISSUER_INDEX: usize = 3;

/// Why an authority cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("the key is encrypted; decrypt a copy with `openssl pkey -in KEY -out COPY`")]
    EncryptedKey,
    #[error("the file of the key has no private key in PEM format")]
    NoKey,
    #[error("the key is not supported; use RSA with at least 2048 bits, P-256, P-384, P-521 or Ed25519")]
    UnsupportedKey,
    #[error("the file of the certificate has no certificate in PEM format, or a damaged one")]
    NoCertificate,
    #[error("the key does not belong to the certificate")]
    WrongKey,
    #[error("{0} is no CA: it needs basicConstraints CA:TRUE, and the key usage keyCertSign")]
    NotAuthority(String),
    #[error("{0} has expired")]
    Expired(String),
    #[error("{0} is not valid yet; check this machine's clock")]
    NotValidYet(String),
    #[error("the CA's name constraints do not permit {0}")]
    NameNotPermitted(String),
    #[error("clients would refuse the CA's certificates: {0}")]
    Refused(String),
    #[error("cannot issue a certificate: {0}")]
    Issuance(#[from] rcgen::Error),
}

pub struct ChainedAuthority {
    authority: CertificateAuthority,
    key: KeyPair,
    /// The authority's certificate, then those of its issuers, as far as they are known.
    chain: Vec<Certificate>,
    pem: IssuedCertificate,
    /// The earliest expiry in the chain.
    expires: SystemTime,
}

impl ChainedAuthority {
    /// Reads a key in PKCS#8, PKCS#1 or SEC1 form, its certificate, and those of its issuers in any order. Other
    /// certificates are ignored.
    pub fn from_pem(given: &IssuedCertificate) -> Result<ChainedAuthority, AuthorityError> {
        let (key, key_text) = parse_key(&given.key)?;
        let all = certificate::parse_pem(&given.certificate).unwrap_or_default();
        if all.is_empty() {
            return Err(AuthorityError::NoCertificate);
        }

        let has_key = |der: &&Certificate| {
            parse(der).is_ok_and(|parsed| *parsed.public_key().subject_public_key.data == *key.der_bytes())
        };
        let mut chain = vec![all.iter().find(has_key).ok_or(AuthorityError::WrongKey)?.clone()];
        let algorithms = default_provider().signature_verification_algorithms.all;
        while let Some(last) = chain.last().filter(|last| !is_root(last))
            && let Some(issuer) =
                all.iter().find(|it| !chain.contains(it) && is_issued_by(last, it, algorithms))
        {
            chain.push(issuer.clone());
        }

        let ends = chain.iter().map(check_issuer).collect::<Result<Vec<_>, _>>()?;
        let expires = ends.into_iter().min().expect("the chain has a certificate");
        let pem = IssuedCertificate { certificate: chain.iter().map(to_pem).collect(), key: key_text };
        let own = IssuedCertificate { certificate: to_pem(&chain[0]), key: pem.key.clone() };
        Ok(ChainedAuthority { authority: CertificateAuthority::from_pem(&own)?, key, chain, pem, expires })
    }

    /// Returns the chain, with the authority's own certificate first, and the key.
    pub fn as_pem(&self) -> &IssuedCertificate {
        &self.pem
    }

    /// Returns the chain, followed by the other certificates in `earlier` that have not expired.
    pub fn trusted_with(&self, earlier: &str) -> String {
        let earlier = certificate::parse_pem(earlier).unwrap_or_default();
        let is_needed = |der: &&Certificate| {
            !self.chain.contains(der) && !matches!(check_issuer(der), Err(AuthorityError::Expired(_)))
        };
        self.chain.iter().chain(earlier.iter().filter(is_needed)).map(to_pem).collect()
    }

    /// Returns whether `trusted` has the top of the chain, which suffices for every client.
    pub fn is_trusted_by(&self, trusted: &str) -> bool {
        certificate::parse_pem(trusted).is_ok_and(|all| all.contains(self.top()))
    }

    /// Returns whether the chain ends in a root. OpenSSL trusts no other.
    pub fn has_root(&self) -> bool {
        is_root(self.top())
    }

    pub fn expires(&self) -> SystemTime {
        self.expires
    }

    /// Issues a certificate, and returns its key, itself and the intermediate authorities as one PEM text.
    pub fn issue_key_store(
        &self,
        name: &str,
        hosts: &[&str],
        until: SystemTime,
    ) -> Result<String, AuthorityError> {
        let store = self.authority.issue_key_store(name, hosts, until.min(self.expires))?;
        let issued = Certificate::from_pem_slice(store.as_bytes()).expect("a key store has a certificate");
        let issued = self.with_exact_issuer(issued)?;

        let intermediates = Vec::from_iter(self.chain.iter().filter(|der| !is_root(der)).cloned());
        self.verify(&issued, &intermediates).map_err(|reason| {
            match reason.contains("NameConstraintViolation") {
                true => AuthorityError::NameNotPermitted(hosts.join(", ")),
                false => AuthorityError::Refused(reason),
            }
        })?;
        Ok(parse_key(&store)?.1 + &to_pem(&issued) + &String::from_iter(intermediates.iter().map(to_pem)))
    }

    fn top(&self) -> &Certificate {
        self.chain.last().expect("the chain has a certificate")
    }

    /// Signs a certificate again, if its issuer differs from the authority's subject. rcgen keeps one value of each
    /// attribute, but the names of Active Directory have several, as in `DC=corp, DC=example`.
    fn with_exact_issuer(&self, issued: Certificate) -> Result<Certificate, AuthorityError> {
        let authority = parse(&self.chain[0])?;
        let parts = elements(&issued);
        let mut fields = elements(parts[0]);
        if fields[ISSUER_INDEX] == authority.subject().as_raw() {
            return Ok(issued);
        }

        fields[ISSUER_INDEX] = authority.subject().as_raw();
        let signed = sequence(&fields);
        let signature =
            BitString::new(0, &self.key.sign(&signed)?).to_der_vec().expect("a vector takes all bytes");
        Ok(sequence(&[&signed, parts[1], &signature]).into())
    }

    fn verify(&self, issued: &Certificate, intermediates: &[Certificate]) -> Result<(), String> {
        let trusted = TrustedCertificates { certificates: vec![self.top().clone()], revoked: Vec::new() };
        let verifier =
            TrustVerifier::new(trusted, ClientAuth::None, Revocation::Off, &Arc::new(default_provider()))?;

        // The verifier ignores the name.
        let name = ServerName::from(Ipv4Addr::LOCALHOST);
        let verified = verifier.verify_server_cert(issued, intermediates, &name, &[], UnixTime::now());
        verified.map(drop).map_err(|error| error.to_string())
    }
}

/// Returns the first private key of a PEM text, and its section alone.
fn parse_key(text: &str) -> Result<(KeyPair, String), AuthorityError> {
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(AuthorityError::EncryptedKey);
    }
    let der = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| AuthorityError::NoKey)?;
    let key = KeyPair::try_from(&der).map_err(|_| AuthorityError::UnsupportedKey)?;
    let label = match der {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    Ok((key, section(label, der.secret_der())))
}

/// Fails unless a certificate can issue others now. Returns when it expires.
fn check_issuer(der: &Certificate) -> Result<SystemTime, AuthorityError> {
    let (parsed, name) = (parse(der)?, certificate::subject(der).unwrap_or_default());
    let may_sign =
        parsed.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    if !certificate::is_authority(der) || !may_sign {
        return Err(AuthorityError::NotAuthority(name));
    }

    let [start, end] = [parsed.validity().not_before, parsed.validity().not_after]
        .map(|time| SystemTime::UNIX_EPOCH + Duration::from_secs(time.timestamp().try_into().unwrap_or(0)));
    match SystemTime::now() {
        now if now < start => Err(AuthorityError::NotValidYet(name)),
        now if now > end => Err(AuthorityError::Expired(name)),
        _ => Ok(end),
    }
}

fn parse(der: &Certificate) -> Result<X509Certificate<'_>, AuthorityError> {
    X509Certificate::from_der(der).map(|(_, parsed)| parsed).map_err(|_| AuthorityError::NoCertificate)
}

fn is_root(der: &Certificate) -> bool {
    parse(der).is_ok_and(|parsed| parsed.subject().as_raw() == parsed.issuer().as_raw())
}

fn to_pem(der: &Certificate) -> String {
    section("CERTIFICATE", der)
}

fn section(label: &str, der: &[u8]) -> String {
    // 48 bytes make a line of 64 characters.
    let lines = String::from_iter(der.chunks(48).map(|chunk| STANDARD.encode(chunk) + "\n"));
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

/// Splits a DER sequence that rcgen has written into its encoded elements.
fn elements(der: &[u8]) -> Vec<&[u8]> {
    let (mut rest, mut elements) = (Any::from_der(der).expect("rcgen writes DER").1.data, Vec::new());
    while let Ok((after, _)) = Any::from_der(rest) {
        elements.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    elements
}

fn sequence(elements: &[&[u8]]) -> Vec<u8> {
    Sequence::new(elements.concat().into()).to_der_vec().expect("a vector takes all bytes")
}
