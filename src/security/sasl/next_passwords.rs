//! The file `.next` among the users of tenants: the passwords that a rotation will put in place.
//!
//! The first line is random. Each further line is `USER FINGERPRINT PASSWORD`: a user, the fingerprint of the present
//! login, and the next password.
//!
//! Invariants:
//! * an entry counts only while its fingerprint matches, so replacing or removing the present password revokes
//!   both;
//! * the first line has no entry, since 0.6.0 skips it;
//! * a line without its line break is an error, so a part of a password never logs in.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use crate::hex;
use crate::settings::Secret;

/// The name of the file, and of the key in a Secret.
pub const NEXT_FILE: &str = ".next";

/// The next passwords of the users whose rotation has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextPasswords {
    random_line: Secret,
    entries: BTreeMap<String, NextPassword>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct NextPassword {
    /// The fingerprint of the present login, in hex.
    replaces: String,
    password: Secret,
}

impl NextPasswords {
    /// Creates a file without entries. `random_line` must be as hard to guess as a password.
    pub fn new(random_line: Secret) -> NextPasswords {
        NextPasswords { random_line, entries: BTreeMap::new() }
    }

    /// Parses the file. An error never quotes its text.
    pub fn parse(text: &str) -> Result<NextPasswords, String> {
        if !text.ends_with('\n') {
            return Err(format!("{NEXT_FILE} is cut off"));
        }
        let mut lines = text.lines();
        let mut file = NextPasswords::new(Secret::new(lines.next().unwrap_or_default()));

        for (line, number) in lines.zip(2..) {
            let words = <[&str; 3]>::try_from(Vec::from_iter(line.split(' ')));
            let Some([user, replaces, password]) = words.ok().filter(|words| !words.contains(&"")) else {
                return Err(format!("line {number} of {NEXT_FILE} is not USER FINGERPRINT PASSWORD"));
            };
            let entry = NextPassword { replaces: replaces.to_owned(), password: Secret::new(password) };
            file.entries.insert(user.to_owned(), entry);
        }
        Ok(file)
    }

    pub fn to_text(&self) -> String {
        let mut text = format!("{}\n", self.random_line.reveal());
        for (user, NextPassword { replaces, password }) in &self.entries {
            text += &format!("{user} {replaces} {}\n", password.reveal());
        }
        text
    }

    /// Returns the password that will replace the password `present` of `user`.
    pub fn next_of(&self, user: &str, present: &str) -> Option<&Secret> {
        let entry = self.entries.get(user)?;
        (entry.replaces == hex(&login_fingerprint(user, present))).then_some(&entry.password)
    }

    /// Starts the rotation of `user` from `present` to `next`. Neither `user` nor `next` may have white space.
    pub fn insert(&mut self, user: &str, present: &str, next: Secret) {
        let replaces = hex(&login_fingerprint(user, present));
        self.entries.insert(user.to_owned(), NextPassword { replaces, password: next });
    }

    pub fn remove(&mut self, user: &str) {
        self.entries.remove(user);
    }

    /// Removes the entries that no longer count. `present_of` returns the present password of a user.
    pub fn retain_valid<'a>(&mut self, present_of: impl Fn(&str) -> Option<&'a str>) {
        self.entries.retain(|user, entry| {
            present_of(user).is_some_and(|present| entry.replaces == hex(&login_fingerprint(user, present)))
        });
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns a short hash of the file. Everybody may know it, since the random line prevents guesses at the passwords.
    pub fn public_hash(&self) -> String {
        hex(&Sha256::digest(self.to_text())[..8])
    }
}

/// Returns the SHA-256 of `USER:PASSWORD`.
pub fn login_fingerprint(user: &str, password: &str) -> [u8; 32] {
    Sha256::digest(format!("{user}:{password}")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_rotations() -> NextPasswords {
        let mut file = NextPasswords::new(Secret::new("random"));
        file.insert("shop", "old", Secret::new("new"));
        file.insert("solr", "first", Secret::new("second"));
        file
    }

    #[test]
    fn entry_counts_only_with_its_present_password() {
        let mut file = NextPasswords::parse(&two_rotations().to_text()).unwrap();
        assert_eq!(file.next_of("shop", "old").map(Secret::reveal), Some("new"));
        assert_eq!((file.next_of("shop", "new"), file.next_of("solr", "old")), (None, None));

        file.retain_valid(|user| (user == "shop").then_some("old"));
        assert_eq!(file.to_text().lines().count(), 2);
        file.retain_valid(|_| Some("replaced"));
        assert!(file.is_empty());
    }

    #[test]
    fn truncated_file_accepts_no_part_of_a_password() {
        let text = two_rotations().to_text();
        for file in (0..text.len()).filter_map(|length| NextPasswords::parse(&text[..length]).ok()) {
            assert!(file.next_of("shop", "old").is_none_or(|next| next.reveal() == "new"));
            assert_eq!(file.next_of("solr", "first"), None);
        }
    }

    #[test]
    fn parse_error_names_the_line_without_its_text() {
        let error = NextPasswords::parse("random\nshop secret\n").unwrap_err();
        assert_eq!(error, "line 2 of .next is not USER FINGERPRINT PASSWORD");
    }
}
