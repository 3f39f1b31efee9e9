//! Writes trust stores for Java.
//!
//! Invariants:
//! * each certificate has its own alias and Java's mark of trust, without which Java ignores it;
//! * old updates of Java 8 can read the store.
//!
//! See also: reading stores (`key_store`).

use p12_keystore::{Certificate, EncryptionAlgorithm, KeyStore, KeyStoreEntry, MacAlgorithm};

use crate::certificate;

/// Rounds of the key derivation, as in OpenSSL. More would protect nothing, since certificates are public.
const ITERATIONS: u32 = 2048;

/// Returns a PKCS12 store with all certificates of a PEM text. Its salt is random, so no two results are equal.
pub fn pkcs12(pem: &str, password: &str) -> Result<Vec<u8>, String> {
    let mut store = KeyStore::new();
    for (index, der) in certificate::parse_pem(pem)?.iter().enumerate() {
        let certificate = Certificate::from_der(der).map_err(|error| error.to_string())?;
        store.add_entry(&format!("ca-{index}"), KeyStoreEntry::Certificate(certificate));
    }
    if store.entries_len() == 0 {
        return Err("there is no certificate".to_owned());
    }

    // Java 8u282 cannot read a store with AES and SHA-256. Weak algorithms cost nothing here: content and password are public.
    let writer = store
        .writer(password)
        .encryption_algorithm(EncryptionAlgorithm::PbeWithShaAnd3KeyTripleDesCbc)
        .mac_algorithm(MacAlgorithm::HmacSha1)
        .encryption_iterations(ITERATIONS)
        .mac_iterations(ITERATIONS);
    writer.write().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::authority::CertificateAuthority;

    #[test]
    fn trust_store_has_all_cas_of_a_rotation() {
        let until = SystemTime::now() + Duration::from_secs(3600);
        let pem = [(); 2].map(|()| CertificateAuthority::new("main", until).unwrap().certificate()).concat();
        let bytes = pkcs12(&pem, "changeit").unwrap();
        let store =
            KeyStore::from_pkcs12(&bytes, "changeit", p12_keystore::Pkcs12ImportPolicy::Strict).unwrap();
        assert_eq!(store.entries_len(), 2);
        assert!(pkcs12("", "changeit").is_err());
    }

    #[test]
    fn trust_store_has_the_algorithms_of_java_8() {
        let ca = CertificateAuthority::new("main", SystemTime::now() + Duration::from_secs(3600)).unwrap();
        let bytes = pkcs12(&ca.certificate(), "changeit").unwrap();
        let has = |oid: &[u8]| bytes.windows(oid.len()).any(|window| window == oid);
        assert!(has(b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x03"), "3DES, 1.2.840.113549.1.12.1.3");
        assert!(has(b"\x2b\x0e\x03\x02\x1a"), "SHA-1, 1.3.14.3.2.26");
    }
}
