//! JKS, the key store format that `keytool` wrote until Java 8.
//!
//! Invariants:
//! * with a password the store's checksum is verified before anything in it is used.
//!
//! See also: PKCS12, which newer versions write, also into files that end in `.jks` (`key_store`).

use sha1::{Digest, Sha1};
use x509_parser::asn1_rs::{FromDer, OctetString, Sequence};

/// The first bytes of a store.
pub(crate) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// A constant of the format: the checksum covers the password, this text, and the store.
const SALT: &[u8] = b"Mighty Aphrodite";
/// The length of a SHA-1 digest.
const DIGEST: usize = 20;

/// The content of a store, in the order of the file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Entries {
    pub(crate) keys: Vec<KeyEntry>,
    /// Trusted certificates, in DER form.
    pub(crate) trusted: Vec<Vec<u8>>,
}

/// An encrypted private key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct KeyEntry {
    encrypted: Vec<u8>,
    /// The certificate of the key, then those of its issuers.
    pub(crate) chain: Vec<Vec<u8>>,
}

impl KeyEntry {
    /// Decrypts the private key, and returns it in PKCS#8 form.
    pub(crate) fn open(&self, password: Option<&str>) -> Result<Vec<u8>, &'static str> {
        let password = password.ok_or("its keys need a password")?;
        decrypt(&self.encrypted, &encode(password)).ok_or("the key's password differs from the store's")
    }
}

/// Reads a store. Without a password its checksum is not verified.
pub(crate) fn read(bytes: &[u8], password: Option<&str>) -> Result<Entries, &'static str> {
    let (content, checksum) = bytes.split_last_chunk::<DIGEST>().ok_or("the file is truncated")?;
    if let Some(password) = password {
        let digest =
            Sha1::new().chain_update(encode(password)).chain_update(SALT).chain_update(content).finalize();
        if digest[..] != checksum[..] {
            return Err("the password is wrong, or the file is damaged");
        }
    }
    parse(content).ok_or("the file is damaged")?
}

/// Encodes a password as Java does for its digests: UTF-16, big-endian.
fn encode(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// Parses the entries. Returns `None` if the file ends too early.
fn parse(content: &[u8]) -> Option<Result<Entries, &'static str>> {
    const KEY: u32 = 1;
    const CERTIFICATE: u32 = 2;

    // The header: magic, version and number of entries. Each entry begins with its kind, an alias and a date.
    let mut rest = content.strip_prefix(&MAGIC)?;
    let version = number(&mut rest)?;
    let count = number(&mut rest)?;

    let mut entries = Entries::default();
    for _ in 0..count {
        let kind = number(&mut rest)?;
        let _alias = text(&mut rest)?;
        let _date = take(&mut rest, 8)?;
        match kind {
            KEY => {
                let encrypted = block(&mut rest)?.to_vec();
                let chain_length = number(&mut rest)?;
                let chain: Option<Vec<Vec<u8>>> =
                    (0..chain_length).map(|_| certificate(&mut rest, version)).collect();
                entries.keys.push(KeyEntry { encrypted, chain: chain? });
            }
            CERTIFICATE => entries.trusted.push(certificate(&mut rest, version)?),
            _ => return Some(Err("it has an entry that is neither a key nor a certificate")),
        }
    }

    Some(Ok(entries))
}

/// Decrypts a private key. The cipher of JKS XORs the key with a chain of SHA-1 digests: the first is that of the
/// password and a salt, and each of the others that of the password and the previous digest.
fn decrypt(encrypted: &[u8], password: &[u8]) -> Option<Vec<u8>> {
    // The key is a DER sequence of its algorithm and its data: a salt, the encrypted bytes, and a checksum.
    let (_, info) = Sequence::from_der(encrypted).ok()?;
    let (data, _algorithm) = Sequence::from_der(&info.content).ok()?;
    let (_, data) = OctetString::from_der(data).ok()?;
    let (salt, data) = data.as_ref().split_first_chunk::<DIGEST>()?;
    let (data, checksum) = data.split_last_chunk::<DIGEST>()?;

    let mut digest = *salt;
    let mut key = Vec::with_capacity(data.len());
    for chunk in data.chunks(DIGEST) {
        digest = Sha1::new().chain_update(password).chain_update(digest).finalize().into();
        key.extend(chunk.iter().zip(digest).map(|(byte, mask)| byte ^ mask));
    }

    // A wrong password gives other bytes, which only the checksum reveals.
    let expected = Sha1::new().chain_update(password).chain_update(&key).finalize();
    (expected[..] == checksum[..]).then_some(key)
}

fn certificate(rest: &mut &[u8], version: u32) -> Option<Vec<u8>> {
    if version > 1 {
        text(rest)?; // its type: X.509 is the only one
    }
    block(rest).map(<[u8]>::to_vec)
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, left) = rest.split_at_checked(count)?;
    *rest = left;
    Some(taken)
}

fn number(rest: &mut &[u8]) -> Option<u32> {
    take(rest, 4)?.try_into().ok().map(u32::from_be_bytes)
}

fn block<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = number(rest)?;
    take(rest, usize::try_from(length).ok()?)
}

fn text<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take(rest, 2)?.try_into().ok().map(u16::from_be_bytes)?;
    take(rest, length.into())
}
