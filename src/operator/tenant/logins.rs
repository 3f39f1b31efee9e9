//! The passwords of an ensemble's tenants, as the members read them from its Secret `ENSEMBLE-tenant-users`.
//!
//! Invariants:
//! * a next password ends with the present one that it would replace;
//! * the key `.next` exists only while a user has a next password.
//!
//! See also: the Secret (`secrets`), when a user has two passwords (`rotation`).

use super::secrets::{self, Texts, fingerprint};
use super::state::TenancyState;
use crate::api::tenant::TenantsReport;
use crate::security::Secret;
use crate::security::sasl::{NEXT_FILE, NextPasswords};

/// The passwords of one user.
#[derive(Clone)]
pub struct Passwords {
    pub present: String,
    /// The password that replaces `present` when the rotation finishes; `None` without a rotation.
    pub next: Option<String>,
}

/// The passwords of all users.
pub struct Logins {
    present: Texts,
    next: NextPasswords,
}

impl Logins {
    /// Reads the observed logins; `None` if their Secret is foreign.
    pub fn of(state: &TenancyState) -> Option<Logins> {
        let mut present = secrets::users_texts(state)?;
        // The tenants' Secrets restore the entries of a damaged file.
        let next = present.remove(NEXT_FILE).and_then(|text| NextPasswords::parse(&text).ok());
        let random_line = || Secret::new(secrets::new_password(state, NEXT_FILE));
        Some(Logins { present, next: next.unwrap_or_else(|| NextPasswords::new(random_line())) })
    }

    pub fn passwords(&self, user: &str) -> Option<Passwords> {
        let present = self.present.get(user)?.clone();
        let next = self.next.next_of(user, &present).map(|next| next.reveal().to_owned());
        Some(Passwords { present, next })
    }

    /// Sets a user's passwords. A next password ends only when the present one changes.
    pub fn insert(&mut self, user: &str, passwords: &Passwords) {
        self.present.insert(user.to_owned(), passwords.present.clone());
        if let Some(next) = &passwords.next {
            self.next.insert(user, &passwords.present, Secret::new(next.as_str()));
        }
    }

    pub fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.present.retain(|user, _| is_kept(user));
    }

    /// Returns the data of the Secret.
    pub fn to_texts(&self) -> Texts {
        let (mut texts, mut next) = (self.present.clone(), self.next.clone());
        next.retain_valid(|user| self.present.get(user).map(String::as_str));
        if !next.is_empty() {
            texts.insert(NEXT_FILE.to_owned(), next.to_text());
        }
        texts
    }

    /// Returns whether a member has loaded exactly these logins.
    pub fn is_loaded_by(&self, report: &TenantsReport) -> bool {
        report.logins.keys().eq(self.present.keys())
            && self.present.iter().all(|(user, present)| {
                let next = self.next.next_of(user, present).map(|next| fingerprint(user, next.reveal()));
                report.logins[user] == fingerprint(user, present) && next_login(report, user) == next.as_ref()
            })
    }
}

/// Returns whether a member accepts a password, as the present or the next one.
pub fn is_accepted(report: &TenantsReport, user: &str, password: &str) -> bool {
    [report.logins.get(user), next_login(report, user)].contains(&Some(&fingerprint(user, password)))
}

fn next_login<'a>(report: &'a TenantsReport, user: &str) -> Option<&'a String> {
    Some(&report.rotations.get(user)?.next_login)
}
