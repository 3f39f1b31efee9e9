//! Stores as `openssl` and `keytool` write them, and the errors for those that cannot be used.

use std::path::Path;

use super::*;
use crate::certificate;

/// Every store has the same key pair, or its issuer. `tests/data/stores/make` writes them.
const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/stores");

fn store(file: &str, format: StoreFormat, password: Option<&str>) -> StoreSettings {
    let (path, password) = (Path::new(STORES).join(file), password.map(Secret::new));
    StoreSettings { format, password, ..StoreSettings::pem(path) }
}

#[test]
fn key_stores_of_every_format_have_the_same_key_pair() {
    let expected = store("member.pem", StoreFormat::Pem, None).key_pair().expect("plain PEM");
    assert_eq!(certificate::subject(&expected.chain[0]).as_deref(), Ok("CN=member"));
    for (file, format) in [
        ("member-encrypted.pem", StoreFormat::Pem),
        ("member-pbes1.pem", StoreFormat::Pem),
        ("member-des3.pem", StoreFormat::Pem),
        ("member-openssl.p12", StoreFormat::Pkcs12),
        ("member-old.p12", StoreFormat::Pkcs12),
        ("member-keytool.p12", StoreFormat::Pkcs12),
        ("member.jks", StoreFormat::Jks),
        ("both.p12", StoreFormat::Pkcs12),
        ("both.jks", StoreFormat::Jks),
        // Java reads both by either name.
        ("member.jks", StoreFormat::Pkcs12),
        ("member-keytool.p12", StoreFormat::Jks),
    ] {
        let pair = store(file, format, Some("changeit")).key_pair().unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(pair.chain[0], expected.chain[0], "{file}");
        let [key, expected] = [&pair.key, &expected.key].map(|key| match key {
            PrivateKeyDer::Pkcs8(key) => key.secret_pkcs8_der(),
            other => panic!("{file}: another form: {other:?}"),
        });
        assert_eq!(key, expected, "{file}");
    }
}

#[test]
fn comments_in_a_pem_file_may_have_any_encoding() {
    let pem = std::fs::read(Path::new(STORES).join("member-encrypted.pem")).expect("it is there");
    let mut content = StoreContent::default();
    let commented = [b"cl\xe9 priv\xe9e\n", &pem[..]].concat();
    content.add_pem(&commented, Some("changeit"), StoreKind::Key).expect("a comment in Latin-1");
    assert_eq!((content.keys.len(), content.chain.len()), (1, 1));
}

#[test]
fn pem_file_may_be_utf_16_but_its_sections_must_be_text() {
    let pem = std::fs::read_to_string(Path::new(STORES).join("authority.pem")).expect("it is there");
    let wide = Vec::from_iter(format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes));
    let mut content = StoreContent::default();
    content.add_pem(&wide, None, StoreKind::Trust).expect("a file with a byte order mark");
    assert_eq!(content.trusted.len(), 1);

    let damaged = b"\xe9\n-----BEGIN CERTIFICATE-----\nAA\xe9\n-----END CERTIFICATE-----\n";
    assert_eq!(content.add_pem(damaged, None, StoreKind::Trust), Err(text::NotText(3).to_string()));
}

#[test]
fn trust_stores_of_every_format_have_the_same_ca() {
    let expected = store("authority.pem", StoreFormat::Pem, None).trusted().expect("plain PEM");
    assert_eq!(certificate::subject(&expected.certificates[0]).as_deref(), Ok("CN=authority"));
    for (file, format, password) in [
        ("authority.p12", StoreFormat::Pkcs12, Some("changeit")),
        // OpenSSL marks no certificate as trusted.
        ("authority-openssl.p12", StoreFormat::Pkcs12, Some("changeit")),
        ("authority.jks", StoreFormat::Jks, Some("changeit")),
        // Without a password the checksum is not verified, as in Java.
        ("authority.jks", StoreFormat::Jks, None),
    ] {
        let trusted = store(file, format, password).trusted().unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(trusted.certificates, expected.certificates, "{file}");
    }
}

#[test]
fn trust_store_with_a_private_key_does_not_trust_the_issuers_of_that_key() {
    let pem = |file| store(file, StoreFormat::Pem, None).trusted().expect("plain PEM").certificates;
    let (authority, partner) = (pem("authority.pem"), pem("partner.pem"));
    for (file, format, password) in [
        ("both.p12", StoreFormat::Pkcs12, Some("changeit")),
        ("both.jks", StoreFormat::Jks, Some("changeit")),
        // Without the password the private key cannot be decrypted.
        ("both.jks", StoreFormat::Jks, None),
    ] {
        let trusted = store(file, format, password).trusted().unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(trusted.certificates, partner, "{file}");
    }
    for (file, format) in [("both.p12", StoreFormat::Pkcs12), ("both.jks", StoreFormat::Jks)] {
        let pair = store(file, format, Some("changeit")).key_pair().unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(pair.chain[1..], authority, "{file}");
    }
    for (file, format) in [("member-keytool.p12", StoreFormat::Pkcs12), ("member.jks", StoreFormat::Jks)] {
        let error = store(file, format, Some("changeit")).trusted().expect_err("only a key pair");
        assert!(error.to_string().contains("only certificates of its private key"), "{error}");
    }
}

#[test]
fn unusable_store_error_names_format_and_reason() {
    for (file, format, password, reason) in [
        ("none.pem", StoreFormat::Pem, None, "No such file"),
        ("member.jks", StoreFormat::Pem, None, "it is not a PEM file"),
        ("member.pem", StoreFormat::Pkcs12, None, "it is neither a PKCS12 nor a JKS store"),
        ("authority.pem", StoreFormat::Pem, None, "it has no private key"),
        ("member-encrypted.pem", StoreFormat::Pem, None, "no password is set"),
        ("member-encrypted.pem", StoreFormat::Pem, Some("wrong"), "the password of its private key is wrong"),
        ("member-pbes1.pem", StoreFormat::Pem, Some("wrong"), "the password of its private key is wrong"),
        ("member.jks", StoreFormat::Jks, Some("wrong"), "the password is wrong"),
        ("member.jks", StoreFormat::Jks, None, "its keys need a password"),
        ("member-openssl.p12", StoreFormat::Pkcs12, Some("wrong"), "the password is wrong"),
    ] {
        let error = store(file, format, password).key_pair().expect_err(file).to_string();
        let begin = format!("key store {STORES}/{file} ({format}): ");
        assert!(error.starts_with(&begin) && error.contains(reason), "{error}");
    }
}

#[test]
fn truncated_java_key_store_is_rejected_at_any_length() {
    let bytes = std::fs::read(Path::new(STORES).join("member.jks")).expect("it is there");
    for length in 0..bytes.len() {
        assert!(jks::read(&bytes[..length], Some("changeit")).is_err(), "{length} bytes");
        // Without the checksum only an invalid structure can be detected.
        let unchecked = jks::read(&bytes[..length], None);
        assert!(unchecked.is_err(), "{length} bytes: {unchecked:?}");
    }
}
