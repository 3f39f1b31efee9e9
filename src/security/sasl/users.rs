//! Users and their passwords, as a JAAS file or a directory has them.
//!
//! See also: which of them a server accepts (`accepted_users`).

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::{NEXT_FILE, NextPasswords};
use crate::jaas::LoginModule;
use crate::settings::Secret;
use quorate_base::text;

/// Users and their passwords.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users(BTreeMap<String, Secret>);

impl Users {
    /// Returns the users in the options `user_NAME` of all login modules of a section, or `None` if the section has no
    /// module for users. As in ZooKeeper, the last password of a user takes effect.
    pub fn of(section: &[LoginModule]) -> Option<Users> {
        let modules = || section.iter().filter(|module| module.has_passwords());
        modules().next()?;
        let user = |(key, password): (&String, &Secret)| {
            key.strip_prefix("user_").map(|name| (name.to_owned(), password.clone()))
        };
        Some(Users(modules().flat_map(|module| &module.options).filter_map(user).collect()))
    }

    /// Returns the users in a directory, as a Kubernetes Secret is mounted: a file for each, whose text is the
    /// password. [`NEXT_FILE`] is no user.
    pub fn in_dir(dir: &Path) -> io::Result<Users> {
        let mut users = Users::default();
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            // Kubernetes stores each version of the files in a hidden directory such as `..data`.
            let Some(name) = name.to_str().filter(|name| !name.starts_with("..") && *name != NEXT_FILE)
            else {
                continue;
            };
            let password = std::fs::File::open(entry.path())
                .and_then(text::read)
                .and_then(text::decode_strict)
                .map_err(|error| {
                    io::Error::new(error.kind(), format!("{}: {error}", entry.path().display()))
                })?;
            users.add(name, Secret::new(password.trim_end_matches(['\r', '\n'])));
        }
        Ok(users)
    }

    /// Returns whether there is a user with this name.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Secret)> {
        self.0.iter().map(|(name, password)| (name.as_str(), password))
    }

    pub fn password(&self, name: &str) -> Option<&Secret> {
        self.0.get(name)
    }

    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Adds a user, or replaces the password.
    pub fn add(&mut self, name: &str, password: Secret) {
        self.0.insert(name.to_owned(), password);
    }
}

/// The content of `quorate.tenantUsers`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantUsers {
    present: Users,
    /// Only entries that count; `None` without any.
    next: Option<NextPasswords>,
}

impl TenantUsers {
    pub fn new(present: Users, mut next: Option<NextPasswords>) -> TenantUsers {
        let present_of =
            |user: &str| present.password(user).map(Secret::reveal).filter(|text| !text.is_empty());
        next.iter_mut().for_each(|next| next.retain_valid(present_of));
        TenantUsers { next: next.filter(|next| !next.is_empty()), present }
    }

    pub fn present(&self) -> &Users {
        &self.present
    }

    pub fn next(&self) -> Option<&NextPasswords> {
        self.next.as_ref()
    }

    /// Returns the password that a rotation will give `user`.
    pub fn next_password(&self, user: &str) -> Option<&Secret> {
        self.next.as_ref()?.next_of(user, self.present.password(user)?.reveal())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jaas_users_are_merged_from_digest_and_plain_login_modules() {
        let text = "Server {
            org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=old user_eve=e;
            org.apache.kafka.common.security.plain.PlainLoginModule required username=k password=k user_bob=new;
            a.B optional user_mallory=m;
        };";
        let users = |text: &str| Users::of(&crate::jaas::section(text, "Server").expect("it is there"));
        let expected =
            [("bob", "new"), ("eve", "e")].map(|(user, password)| (user.to_owned(), Secret::new(password)));
        assert_eq!(users(text), Some(Users(expected.into())));
        assert_eq!(users("Server { a.B required user_mallory=m; };"), None);
    }
}
