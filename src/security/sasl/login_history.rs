//! The logins that a server has accepted, in a form that it may store.
//!
//! The text has a random salt in its first line. Each further line is the SHA-256 of the salt and of a login's fingerprint.
//!
//! Invariants:
//! * the text has no name, and nothing with which one could log in;
//! * a damaged text can only make the server forget logins.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use crate::{hex, random_bytes};

/// Maximum number of logins that are no longer valid: 260 KiB of text.
const REVOKED_MAX: usize = 4096;
/// Length of each line: 32 bytes in hex.
const LINE_CHARS: usize = 64;

#[derive(Debug)]
pub(super) struct LoginHistory {
    salt: String,
    /// The revoked logins in the order of their revocation, and then the valid ones.
    hashes: Vec<String>,
}

impl LoginHistory {
    pub fn new() -> LoginHistory {
        LoginHistory { salt: hex(&random_bytes::<32>()), hashes: Vec::new() }
    }

    /// Parses the text, and skips damaged lines. Returns `None` if it has no salt.
    pub fn parse(text: &str) -> Option<LoginHistory> {
        let is_hash = |line: &&str| line.len() == LINE_CHARS && line.bytes().all(|it| it.is_ascii_hexdigit());
        let mut lines = text.lines();
        let salt = lines.next().filter(is_hash)?.to_owned();
        Some(LoginHistory { salt, hashes: lines.filter(is_hash).map(str::to_owned).collect() })
    }

    pub fn to_text(&self) -> String {
        std::iter::once(&self.salt).chain(&self.hashes).flat_map(|line| [line, "\n"]).collect()
    }

    /// Records the fingerprints of all logins that are valid now. Above the limit, drops those that were revoked first.
    pub fn record<'a>(&mut self, valid: impl Iterator<Item = &'a [u8; 32]>) {
        let valid = BTreeSet::from_iter(valid.map(|fingerprint| self.hash(fingerprint)));
        self.hashes.retain(|hash| !valid.contains(hash));
        self.hashes.drain(..self.hashes.len().saturating_sub(REVOKED_MAX));
        self.hashes.extend(valid);
    }

    pub fn has(&self, fingerprint: &[u8; 32]) -> bool {
        self.hashes.contains(&self.hash(fingerprint))
    }

    fn hash(&self, fingerprint: &[u8; 32]) -> String {
        hex(&Sha256::new().chain_update(&self.salt).chain_update(fingerprint).finalize())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sasl::login_fingerprint;

    fn fingerprints(count: usize) -> Vec<[u8; 32]> {
        (0..count).map(|number| login_fingerprint("shop", &number.to_string())).collect()
    }

    #[test]
    fn limit_drops_the_first_revoked_login_and_no_valid_one() {
        let (all, mut history) = (fingerprints(REVOKED_MAX + 2), LoginHistory::new());
        history.record(all.iter());
        assert_eq!(history.hashes.len(), all.len());

        history.record(all[1..].iter());
        history.record(all.last().into_iter());
        assert_eq!(history.hashes.len(), REVOKED_MAX + 1);
        assert_eq!([0, 1, REVOKED_MAX + 1].map(|index| history.has(&all[index])), [false, true, true]);
    }

    #[test]
    fn text_is_salted() {
        let all = fingerprints(1);
        let [one, other] = [(); 2].map(|()| {
            let mut history = LoginHistory::new();
            history.record(all.iter());
            history.to_text()
        });
        assert!(one.lines().all(|line| !other.contains(line) && line != hex(&all[0])));
    }

    #[test]
    fn truncated_text_keeps_its_whole_lines() {
        let (all, mut history) = (fingerprints(3), LoginHistory::new());
        history.record(all.iter());
        let text = history.to_text();

        for length in 0..text.len() {
            let known =
                LoginHistory::parse(&text[..length]).map(|it| all.iter().filter(|one| it.has(one)).count());
            assert_eq!(known, ((length + 1) / (LINE_CHARS + 1)).checked_sub(1), "{length}");
        }
    }
}
