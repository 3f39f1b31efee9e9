//! The passwords that a server accepts.
//!
//! Invariants:
//! * an ordinary user hides a tenant's user of the same name;
//! * an empty password is never accepted: it is a template that was not filled in, and everybody knows it.
//!
//! See also: the exchange (`digest_md5`).

use std::collections::{BTreeMap, BTreeSet};

use super::{Login, TenantUsers, Users, login_fingerprint};
use crate::settings::Secret;
use crate::{hex, is_same_secret};

#[derive(Debug)]
pub struct AcceptedUsers {
    ordinary: Users,
    tenants: TenantUsers,
    /// The users that can log in, each with its present password, and then the next one if it has one.
    valid: BTreeMap<String, Vec<Password>>,
}

#[derive(Debug)]
struct Password {
    text: Secret,
    fingerprint: [u8; 32],
}

impl AcceptedUsers {
    pub fn ordinary(&self) -> &Users {
        &self.ordinary
    }

    pub fn tenants(&self) -> &TenantUsers {
        &self.tenants
    }

    pub fn is_valid(&self, login: &Login) -> bool {
        self.valid_of(&login.user).iter().any(|known| is_same_secret(&known.fingerprint, &login.fingerprint))
    }

    /// Returns whether a connection with these logins may stay: one password of each of its users must still be valid.
    /// An ordinary user need only exist, so that applications can adopt its new password one by one. That does not hold
    /// for `super`, which matches every `sasl` entry of an ACL, and for the `super_users`.
    pub fn keeps(&self, logins: &[Login], super_users: &[String]) -> bool {
        let has_valid = |user: &str| logins.iter().any(|login| login.user == user && self.is_valid(login));
        let is_super = |user: &String| user == "super" || super_users.contains(user);
        logins
            .iter()
            .all(|Login { user, .. }| has_valid(user) || (self.ordinary.has(user) && !is_super(user)))
    }

    /// Returns the users whose finished rotation would close a connection with these logins.
    pub fn with_old_password<'a>(&self, logins: &'a [Login]) -> BTreeSet<&'a str> {
        let lacks_next = |user: &&str| {
            let next = self.valid_of(user).get(1);
            next.is_some_and(|next| logins.iter().all(|login| login.fingerprint != next.fingerprint))
        };
        logins.iter().map(|login| login.user.as_str()).filter(lacks_next).collect()
    }

    /// Returns the users of tenants that can log in, each with the fingerprint of its present login in hex.
    pub fn tenant_fingerprints(&self) -> BTreeMap<String, String> {
        let tenants = self.valid.iter().filter(|(user, _)| !self.ordinary.has(user));
        tenants.map(|(user, passwords)| (user.clone(), hex(&passwords[0].fingerprint))).collect()
    }

    /// Returns the users that have a next password, each with the fingerprint of that login in hex.
    pub fn next_fingerprints(&self) -> BTreeMap<String, String> {
        let users = self.valid.iter();
        users
            .filter_map(|(user, passwords)| Some((user.clone(), hex(&passwords.get(1)?.fingerprint))))
            .collect()
    }

    pub(super) fn new(ordinary: Users) -> AcceptedUsers {
        let mut users = AcceptedUsers { ordinary, tenants: TenantUsers::default(), valid: BTreeMap::new() };
        users.update();
        users
    }

    pub(super) fn replace_ordinary(&mut self, users: Users) {
        self.ordinary = users;
        self.update();
    }

    pub(super) fn replace_tenants(&mut self, users: TenantUsers) {
        self.tenants = users;
        self.update();
    }

    pub(super) fn names(&self) -> BTreeSet<&str> {
        self.ordinary.iter().chain(self.tenants.present().iter()).map(|(name, _)| name).collect()
    }

    /// Returns the passwords with which a user can log in: at most two.
    pub(super) fn passwords(&self, user: &str) -> impl Iterator<Item = &str> {
        self.valid_of(user).iter().map(|password| password.text.reveal())
    }

    fn valid_of(&self, user: &str) -> &[Password] {
        self.valid.get(user).map_or(&[], Vec::as_slice)
    }

    /// Derives the valid passwords from the users.
    fn update(&mut self) {
        let valid = self.names().into_iter().map(|user| (user.to_owned(), self.configured_passwords(user)));
        self.valid = BTreeMap::from_iter(valid.filter(|(_, passwords)| !passwords.is_empty()));
    }

    fn configured_passwords(&self, user: &str) -> Vec<Password> {
        let texts = match self.ordinary.password(user) {
            Some(password) => [Some(password), None],
            None => [self.tenants.present().password(user), self.tenants.next_password(user)],
        };
        let usable = texts.into_iter().flatten().filter(|text| !text.reveal().is_empty());
        usable
            .map(|text| Password { text: text.clone(), fingerprint: login_fingerprint(user, text.reveal()) })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sasl::NextPasswords;

    /// Returns the user `shop` with a present password, and perhaps a next one.
    fn shop(present: &str, next: Option<&str>) -> TenantUsers {
        let (mut users, mut file) = (Users::default(), NextPasswords::new(Secret::new("random")));
        users.add("shop", Secret::new(present));
        next.into_iter().for_each(|next| file.insert("shop", present, Secret::new(next)));
        TenantUsers::new(users, Some(file))
    }

    fn login(password: &str) -> Login {
        Login { user: "shop".to_owned(), fingerprint: login_fingerprint("shop", password) }
    }

    #[test]
    fn finish_closes_exactly_the_connections_with_the_old_password() {
        let connections = [vec![login("old")], vec![login("new")], vec![login("old"), login("new")], vec![]];
        let mut users = AcceptedUsers::new(Users::default());
        users.replace_tenants(shop("old", Some("new")));
        assert!(connections.iter().all(|logins| users.keeps(logins, &[])));
        let is_old = connections.each_ref().map(|logins| users.with_old_password(logins).contains("shop"));
        assert_eq!(is_old, [true, false, false, false]);

        users.replace_tenants(shop("new", None));
        assert_eq!(connections.each_ref().map(|logins| !users.keeps(logins, &[])), is_old);
    }

    #[test]
    fn aborted_next_password_is_revoked_until_it_returns() {
        let mut users = AcceptedUsers::new(Users::default());
        users.replace_tenants(shop("old", Some("new")));
        users.replace_tenants(shop("old", None));
        assert!(!users.is_valid(&login("new")));
        assert!(!users.keeps(&[login("new")], &[]) && users.keeps(&[login("new"), login("old")], &[]));

        users.replace_tenants(shop("old", Some("new")));
        assert!(users.is_valid(&login("new")));
    }

    #[test]
    fn ordinary_user_hides_both_passwords_and_keeps_its_connections() {
        let mut users = AcceptedUsers::new(shop("first", None).present().clone());
        users.replace_tenants(shop("old", Some("new")));
        assert_eq!(Vec::from_iter(users.passwords("shop")), ["first"]);
        assert!(users.tenant_fingerprints().is_empty() && users.next_fingerprints().is_empty());

        users.replace_ordinary(shop("second", None).present().clone());
        assert!(users.keeps(&[login("first")], &[]) && !users.is_valid(&login("first")));
    }
}
