//! Certificates of X.509 version 1, which `openssl x509 -req` issues without a file of extensions.
//!
//! Invariants:
//! * the form for rustls has the same key and names, but an invalid signature, so it must not be used to establish
//!   trust.
//!
//! See also: which issuers are trusted (`trust_verifier`).

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use x509_parser::asn1_rs::{Any, Sequence, ToDer as _};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::certificate::is_authority;

/// The version field of version 3, which precedes the serial number.
const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];
/// The tag of the serial number, which is the first field in version 1.
const SERIAL_NUMBER: u8 = 2;

pub(crate) fn is_version_1(certificate: &CertificateDer<'_>) -> bool {
    as_version_3(certificate).is_some()
}

/// Returns a certificate in a form that rustls can parse, to get its key and names. Changes only certificates of
/// version 1.
pub(crate) fn readable<'a>(certificate: &'a CertificateDer<'_>) -> CertificateDer<'a> {
    as_version_3(certificate).unwrap_or_else(|| CertificateDer::from(certificate.as_ref()))
}

/// Adds the version field of version 3. Returns `None` if the certificate is not of version 1.
fn as_version_3(certificate: &[u8]) -> Option<CertificateDer<'static>> {
    let (signed, _) = split(certificate)?;
    let (content, signature) = split(signed)?;

    // Version 1 has no version field, so its signed part begins with the serial number.
    if content.first() != Some(&SERIAL_NUMBER) {
        return None;
    }
    let content = Sequence::new([VERSION_3, content].concat().into()).to_der_vec().ok()?;
    Some(Sequence::new([&content, signature].concat().into()).to_der_vec().ok()?.into())
}

/// Returns whether an authority has signed a certificate with one of these algorithms.
pub(crate) fn is_issued_by(
    certificate: &CertificateDer<'_>,
    issuer: &CertificateDer<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    has_signature_of(certificate, issuer, algorithms).unwrap_or(false)
}

/// Verifies the signature of a certificate. Returns `None` if one of the certificates cannot be parsed.
fn has_signature_of(
    certificate: &CertificateDer<'_>,
    issuer: &CertificateDer<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> Option<bool> {
    let can_issue = is_authority(issuer);
    let (_, issuer) = X509Certificate::from_der(issuer).ok()?;
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    if !can_issue || parsed.issuer().as_raw() != issuer.subject().as_raw() {
        return Some(false);
    }

    // A certificate is a sequence of the signed part, the signature's algorithm and the signature.
    let (signed, _) = split(certificate)?;
    let (_, signature) = split(signed)?;
    let (signature_algorithm, _) = split(signature)?;
    let key = issuer.public_key();
    let (key_algorithm, _) = split(split(key.raw)?.0)?;

    // Only an algorithm for both the signature's and the key's type applies.
    let is_valid = |algorithm: &&dyn SignatureVerificationAlgorithm| {
        *algorithm.signature_alg_id() == *signature_algorithm
            && *algorithm.public_key_alg_id() == *key_algorithm
            && algorithm
                .verify_signature(
                    &key.subject_public_key.data,
                    parsed.tbs_certificate.as_ref(),
                    &parsed.signature_value.data,
                )
                .is_ok()
    };

    Some(algorithms.iter().any(is_valid))
}

/// Splits DER bytes into the content of their first element, and the bytes after that element.
fn split(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, first) = Any::from_der(der).ok()?;
    Some((first.data, rest))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use rustls::crypto::aws_lc_rs::default_provider;

    use super::*;
    use crate::authority::{CertificateAuthority, CertificateRequest};
    use crate::certificate::parse_pem;

    #[test]
    fn only_a_ca_can_issue_certificates() {
        let until = SystemTime::now() + Duration::from_secs(3600);
        let request = |name| CertificateRequest { name, hosts: &[], serial: 1, until };
        let authority = CertificateAuthority::new("authority", until).expect("an authority");
        let alice = authority.issue(&request("alice")).expect("a certificate");
        let forger = CertificateAuthority::from_pem(&alice).expect("a key pair");
        let forged = forger.issue(&request("bob")).expect("a certificate");
        let [authority, alice, forged] = [authority.certificate(), alice.certificate, forged.certificate]
            .map(|pem| parse_pem(&pem).expect("it was just written").remove(0));
        let algorithms = default_provider().signature_verification_algorithms.all;
        assert!(is_issued_by(&alice, &authority, algorithms));
        assert!(!is_issued_by(&forged, &authority, algorithms));
        assert!(!is_issued_by(&forged, &alice, algorithms));
    }
}
