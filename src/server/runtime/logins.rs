//! Reloads the SASL users of the JAAS file and of `quorate.tenantUsers`, and closes the connections of removed ones.
//!
//! Invariants:
//! * a file that is empty, malformed or unreadable removes nobody;
//! * a login ends only if two checks in a row have read the same, since a writer may be halfway through.
//!
//! See also: when this runs (`credential_watcher`), the first load (`startup::credentials`).

use std::collections::BTreeSet;

use tracing::{info, warn};

use crate::config::Sasl;
use crate::net::client::port::ClientPort;
use crate::startup::credentials::{Accounts, read_accounts, read_tenant_users};
use quorate_security::sasl::{DigestMd5, Users};

#[derive(Default)]
pub struct Logins {
    ordinary: LastRead,
    tenants: LastRead,
    /// The removed users. They are checked again, since a connection shows its user only a moment after the login.
    revoked: BTreeSet<String>,
}

/// The users that the previous check has read, or why it could not.
#[derive(Default)]
struct LastRead(Option<Result<Users, String>>);

impl Logins {
    /// Reads the files again. `clients` is `None` while the server starts.
    pub fn reload(&mut self, sasl: &Sasl, mechanism: &DigestMd5, clients: Option<&ClientPort>) {
        self.reload_tenants(sasl, mechanism);
        self.reload_ordinary(sasl, mechanism);

        if let Some(clients) = clients.filter(|_| !self.revoked.is_empty()) {
            clients.close_sasl_users(&self.revoked);
        }
        self.revoked.retain(|user| !mechanism.has_user(user));
    }

    fn reload_tenants(&mut self, sasl: &Sasl, mechanism: &DigestMd5) {
        let current = mechanism.tenant_users();
        let read = read_tenant_users(sasl).map(|users| fill_empty_passwords(users, &current));
        match self.tenants.settle(read, &current) {
            Some(Ok(users)) => {
                let revoked = mechanism.replace_tenant_users(users).unwrap_or_default();
                info!(?revoked, "tenant users replaced");
                self.revoked.extend(revoked);
            }
            Some(Err(reason)) => warn!(reason, "new tenant users refused; keeping the old ones"),
            None => {}
        }
    }

    /// Reloads the JAAS file. A new password closes no connection, so that applications can adopt it one by one.
    fn reload_ordinary(&mut self, sasl: &Sasl, mechanism: &DigestMd5) {
        let (current, file) = (mechanism.users(), sasl.file.display());
        let read = match read_accounts(sasl, None) {
            Ok(Some(Accounts::Users(users))) if sasl.file.is_dir() => {
                Ok(fill_empty_passwords(users, &current))
            }
            Ok(Some(Accounts::Users(users))) => Ok(users),
            Ok(Some(Accounts::Kerberos { .. })) => return,
            Ok(None) => Err(format!("it has no section {}", sasl.section)),
            Err(reason) => Err(reason),
        };

        match self.ordinary.settle(read, &current) {
            Some(Ok(users)) => {
                let names = current.iter().map(|(name, _)| name.to_owned());
                let revoked = Vec::from_iter(names.filter(|name| !users.has(name)));
                mechanism.replace(users);
                info!(%file, ?revoked, "SASL users replaced");
                self.revoked.extend(revoked);
            }
            Some(Err(reason)) => warn!(%file, reason, "new SASL users refused; keeping the old ones"),
            None => {}
        }
    }
}

impl LastRead {
    /// Records `read`, and returns it if it is a new error, or has users that should replace `current` now.
    fn settle(&mut self, read: Result<Users, String>, current: &Users) -> Option<Result<Users, String>> {
        let is_repeated = self.0.replace(read.clone()).is_some_and(|last| last == read);
        let is_due = read.as_ref().map_or(!is_repeated, |users| {
            let only_adds = current.iter().all(|(name, password)| users.password(name) == Some(password));
            users != current && (is_repeated || only_adds)
        });
        is_due.then_some(read)
    }
}

/// Gives the users whose files are empty, as on a full disk, their `current` passwords.
fn fill_empty_passwords(mut users: Users, current: &Users) -> Users {
    for (name, password) in current.iter() {
        if users.password(name).is_some_and(|read| read.reveal().is_empty()) {
            users.add(name, password.clone());
        }
    }
    users
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;
    use quorate_security::jaas::DIGEST_MODULE;
    use quorate_security::sasl::SaslService;

    /// Returns a function that runs a number of checks, and returns the users and the revoked names.
    fn checker(
        file: PathBuf,
        tenant_users: Option<PathBuf>,
    ) -> impl FnMut(usize) -> ([Users; 2], Vec<String>) {
        let sasl = Sasl {
            file,
            section: "Server".to_owned(),
            super_users: Vec::new(),
            super_password: None,
            super_password_file: None,
            tenant_users,
            mapping: Default::default(),
            allow_failed_clients: false,
        };
        let (mut logins, mechanism) =
            (Logins::default(), DigestMd5::new(SaslService::Clients, Users::default()));
        move |count| {
            (0..count).for_each(|_| logins.reload(&sasl, &mechanism, None));
            ([mechanism.users(), mechanism.tenant_users()], Vec::from_iter(logins.revoked.clone()))
        }
    }

    #[test]
    fn truncated_or_missing_jaas_file_removes_nobody() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("jaas");
        let text = format!("Server {{ {DIGEST_MODULE} required user_a=one user_b=two; }};");
        fs::write(&file, &text).unwrap();
        let mut check = checker(file.clone(), None);
        let complete = check(1);

        for length in 0..text.len() {
            fs::write(&file, &text[..length]).unwrap();
            assert_eq!(check(2), complete, "{length}");
        }
        fs::remove_file(&file).unwrap();
        assert_eq!(check(2), complete);

        fs::write(&file, text.replace("one user_b=two", "new")).unwrap();
        assert_eq!(check(2).1, ["b"]);
    }

    #[test]
    fn password_file_that_is_being_rewritten_removes_nobody() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let files = [dirs[0].path().join("a"), dirs[1].path().join("b")];
        let write = |text| files.iter().for_each(|file| fs::write(file, text).unwrap());
        write("secret");
        let mut check = checker(dirs[0].path().into(), Some(dirs[1].path().into()));
        let complete = check(1);

        write("");
        assert_eq!(check(3), complete);
        write("sec");
        assert_eq!(check(1), complete);
        files.iter().for_each(|file| fs::remove_file(file).unwrap());
        assert_eq!(check(1), complete);
        assert_eq!(check(1).1, ["a", "b"]);
    }
}
