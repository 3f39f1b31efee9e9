//! Encrypted private keys in PEM files.
//!
//! Invariants:
//! * a cipher that is not supported is not reported as a wrong password.
//!
//! See also: other sections of PEM files, and other formats of stores (`key_store`).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use x509_parser::asn1_rs::{
    Any, Class, Header, Length, OctetString, Sequence, SerializeResult, Tag, ToDer, oid,
};

/// Decrypts the first encrypted private key of a PEM file. Returns `None` if there is none.
pub(crate) fn decrypt_pem(text: &str, password: Option<&str>) -> Option<Result<Vec<u8>, &'static str>> {
    const BEGIN: &str = "-----BEGIN ENCRYPTED PRIVATE KEY-----";
    const END: &str = "-----END ENCRYPTED PRIVATE KEY-----";
    let (_, rest) = text.split_once(BEGIN)?;
    let (base64, _) = rest.split_once(END)?;
    let base64: String = base64.split_whitespace().collect();
    let key = STANDARD.decode(base64).map_err(|_| "its encrypted private key is damaged");
    Some(key.and_then(|key| decrypt(&key, password)))
}

/// Decrypts a private key. PKCS12 stores have encrypted keys in the same form, and the library for them supports more
/// ciphers than PEM libraries. So the key is wrapped into a store that contains nothing else.
fn decrypt(key: &[u8], password: Option<&str>) -> Result<Vec<u8>, &'static str> {
    let password = password.ok_or("its private key is encrypted, but no password is set")?;
    let store = store_of(key).expect("a vector has room for every byte");
    match Pkcs12Archive::from_pkcs12(&store, password) {
        Ok(archive) => {
            let key = archive.keys.first().ok_or("its encrypted private key is damaged")?;
            Ok(key.key.as_der().to_vec())
        }
        Err(Error::UnsupportedEncryptionScheme) => Err("the cipher of its private key is not supported; \
                                                        encrypt it again with `openssl pkcs8 -topk8`"),
        Err(_) => Err("the password of its private key is wrong"),
    }
}

/// Creates a PKCS12 store of version 3 with one encrypted private key, and without a checksum.
fn store_of(key: &[u8]) -> SerializeResult<Vec<u8>> {
    let sequence = |parts: &[&[u8]]| Sequence::new(parts.concat().into()).to_der_vec();
    let tagged = |content: &[u8]| {
        let header = Header::new(Class::ContextSpecific, true, Tag(0), Length::Definite(content.len()));
        Any::new(header, content).to_der_vec()
    };
    let data = |content: &[u8]| {
        let content = OctetString::new(content).to_der_vec()?;
        sequence(&[&oid!(1.2.840.113549.1.7.1).to_der_vec()?, &tagged(&content)?])
    };

    // From the inside out: a bag with the encrypted key, the content that lists this bag, and the store.
    let bag = sequence(&[&oid!(1.2.840.113549.1.12.10.1.2).to_der_vec()?, &tagged(key)?])?;
    let safe = data(&sequence(&[&bag])?)?;
    sequence(&[&3_u8.to_der_vec()?, &data(&sequence(&[&safe])?)?])
}
