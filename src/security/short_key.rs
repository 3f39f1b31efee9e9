//! Recognizes keys that are too short for TLS. rustls reports them as bad signatures, or as keys that it cannot parse.

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::public_key::PublicKey;

/// The shortest keys that rustls accepts.
const RSA_BITS_MIN: usize = 2_048;
const EC_BITS_MIN: usize = 256;

/// A key that is too short for TLS.
#[derive(Debug, thiserror::Error)]
#[error(
    "the {algorithm} key of {subject} is too short for TLS: it has {bits} bits, and needs at least {bits_min}"
)]
pub(crate) struct ShortKey {
    algorithm: &'static str,
    subject: String,
    bits: usize,
    bits_min: usize,
}

impl ShortKey {
    /// Returns the key of a certificate, if it is too short.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<ShortKey> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let (algorithm, bits, bits_min) = match parsed.public_key().parsed().ok()? {
            PublicKey::RSA(key) => ("RSA", bit_length(key.modulus), RSA_BITS_MIN),
            PublicKey::EC(point) => ("EC", point.key_size(), EC_BITS_MIN),
            _ => return None,
        };
        let subject = crate::certificate::subject(certificate).ok()?;
        (1..bits_min).contains(&bits).then_some(ShortKey { algorithm, subject, bits, bits_min })
    }

    /// Returns a short key that has signed one of the certificates in `chain`, and belongs to `chain` or to `store`.
    pub(crate) fn of_issuers(
        chain: &[&CertificateDer<'_>],
        store: &[CertificateDer<'_>],
    ) -> Option<ShortKey> {
        let parsed = chain.iter().filter_map(|certificate| X509Certificate::from_der(certificate).ok());
        let issuers: Vec<&[u8]> = parsed.map(|(_, it)| it.tbs_certificate.issuer.as_raw()).collect();
        let is_issuer = |certificate: &CertificateDer<'_>| {
            X509Certificate::from_der(certificate)
                .is_ok_and(|(_, it)| issuers.contains(&it.subject().as_raw()))
        };
        let mut candidates = chain.iter().copied().chain(store);
        candidates.find_map(|certificate| ShortKey::of(certificate).filter(|_| is_issuer(certificate)))
    }
}

/// Returns the number of bits in a big-endian number.
fn bit_length(number: &[u8]) -> usize {
    let Some(first) = number.iter().position(|byte| *byte != 0) else { return 0 };
    (number.len() - first) * 8 - number[first].leading_zeros() as usize
}
