//! Reloads the SASL users of the JAAS file and of `quorate.tenantUsers`.
//!
//! Invariants:
//! * a file that is empty, malformed or unreadable removes nobody;
//! * a login ends only if two checks in a row have read the same, since a writer may be halfway through.
//!
//! See also: when this runs (`credential_watcher`), the first load (`startup::credentials`).

use tracing::{info, warn};

use crate::config::Sasl;
use crate::startup::credentials::{Accounts, read_accounts, read_next_passwords, read_tenant_users};
use quorate_security::sasl::{DigestMd5, TenantUsers, Users};

#[derive(Default)]
pub struct Logins {
    ordinary: LastRead<Users>,
    tenants: LastRead<TenantUsers>,
    /// Why the previous check could not use the next passwords.
    next_error: Option<String>,
}

/// The users that the previous check has read, or why it could not.
#[derive(Default)]
struct LastRead<T>(Option<Result<T, String>>);

impl Logins {
    /// Reads the files again. Returns whether the users have changed.
    pub fn reload(&mut self, sasl: &Sasl, mechanism: &DigestMd5) -> bool {
        self.reload_tenants(sasl, mechanism) | self.reload_ordinary(sasl, mechanism)
    }

    fn reload_tenants(&mut self, sasl: &Sasl, mechanism: &DigestMd5) -> bool {
        let current = mechanism.accepted().tenants().clone();

        // Unusable next passwords must not delay a revocation. The known ones stay while their present passwords do.
        let next = read_next_passwords(sasl);
        let last_error = std::mem::replace(&mut self.next_error, next.as_ref().err().cloned());
        if let Some(reason) = self.next_error.as_ref().filter(|_| self.next_error != last_error) {
            warn!(reason, "next passwords refused; keeping the known ones");
        }
        let next = next.unwrap_or_else(|_| current.next().cloned());
        let read = read_tenant_users(sasl)
            .map(|users| TenantUsers::new(fill_empty_passwords(users, current.present()), next));

        match self.tenants.settle(read, &current, |users| revoked_tenants(&current, users).is_empty()) {
            Some(Ok(users)) => {
                let revoked = revoked_tenants(&current, &users);
                let rotating =
                    Vec::from_iter(names(users.present()).filter(|name| users.next_password(name).is_some()));
                info!(?revoked, ?rotating, "tenant users replaced");
                mechanism.replace_tenant_users(users);
                return true;
            }
            Some(Err(reason)) => warn!(reason, "new tenant users refused; keeping the old ones"),
            None => {}
        }
        false
    }

    /// Reloads the JAAS file. A new password closes only the connections of a superuser.
    fn reload_ordinary(&mut self, sasl: &Sasl, mechanism: &DigestMd5) -> bool {
        let (current, file) = (mechanism.users(), sasl.file.display());
        let read = match read_accounts(sasl, None) {
            Ok(Some(Accounts::Users(users))) if sasl.file.is_dir() => {
                Ok(fill_empty_passwords(users, &current))
            }
            Ok(Some(Accounts::Users(users))) => Ok(users),
            Ok(Some(Accounts::Kerberos { .. })) => return false,
            Ok(None) => Err(format!("it has no section {}", sasl.section)),
            Err(reason) => Err(reason),
        };

        let only_adds =
            |users: &Users| current.iter().all(|(name, password)| users.password(name) == Some(password));
        match self.ordinary.settle(read, &current, only_adds) {
            Some(Ok(users)) => {
                let revoked = Vec::from_iter(names(&current).filter(|name| !users.has(name)));
                mechanism.replace(users);
                info!(%file, ?revoked, "SASL users replaced");
                return true;
            }
            Some(Err(reason)) => warn!(%file, reason, "new SASL users refused; keeping the old ones"),
            None => {}
        }
        false
    }
}

impl<T: Clone + PartialEq> LastRead<T> {
    /// Records `read`, and returns it if it is a new error, or has users that should replace `current` now.
    fn settle(
        &mut self,
        read: Result<T, String>,
        current: &T,
        only_adds: impl Fn(&T) -> bool,
    ) -> Option<Result<T, String>> {
        let is_repeated = self.0.replace(read.clone()).is_some_and(|last| last == read);
        let is_due =
            read.as_ref().map_or(!is_repeated, |users| users != current && (is_repeated || only_adds(users)));
        is_due.then_some(read)
    }
}

fn names(users: &Users) -> impl Iterator<Item = &str> {
    users.iter().map(|(name, _)| name)
}

/// Returns the users that have a password in `current` which they lack in `new`.
fn revoked_tenants<'a>(current: &'a TenantUsers, new: &TenantUsers) -> Vec<&'a str> {
    let loses_password = |name: &&str| {
        let [before, after] =
            [current, new].map(|users| [users.present().password(name), users.next_password(name)]);
        before.iter().any(|password| password.is_some() && !after.contains(password))
    };
    names(current.present()).filter(loses_password).collect()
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
    use quorate_security::Secret;
    use quorate_security::jaas::DIGEST_MODULE;
    use quorate_security::sasl::{Mechanism as _, NEXT_FILE, NextPasswords, SaslService};

    /// Returns a function that runs a number of checks, and returns those of `credentials` that can log in.
    fn checker(
        file: PathBuf,
        tenant_users: Option<PathBuf>,
        credentials: &[&'static str],
    ) -> impl FnMut(usize) -> Vec<&'static str> {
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
            (0..count).for_each(|_| _ = logins.reload(&sasl, &mechanism));
            let is_valid = |it: &&str| mechanism.check_credential(it).is_some();
            credentials.iter().copied().filter(is_valid).collect()
        }
    }

    /// Returns a directory in which `shop` rotates from `old` to `new`, the text of its next passwords, and its checker.
    fn rotation() -> (tempfile::TempDir, String, impl FnMut(usize) -> Vec<&'static str>) {
        let dir = tempfile::tempdir().unwrap();
        let mut next = NextPasswords::new(Secret::new("random"));
        next.insert("shop", "old", Secret::new("new"));
        fs::write(dir.path().join("shop"), "old").unwrap();
        fs::write(dir.path().join(NEXT_FILE), next.to_text()).unwrap();

        let credentials = &["shop:old", "shop:new", "shop:other", ".next:random"];
        let mut check = checker(dir.path().join("no-jaas"), Some(dir.path().into()), credentials);
        assert_eq!(check(1), ["shop:old", "shop:new"]);
        (dir, next.to_text(), check)
    }

    #[test]
    fn truncated_or_missing_jaas_file_removes_nobody() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("jaas");
        let text = format!("Server {{ {DIGEST_MODULE} required user_a=one user_b=two; }};");
        fs::write(&file, &text).unwrap();
        let mut check = checker(file.clone(), None, &["a:one", "a:new", "b:two"]);
        assert_eq!(check(1), ["a:one", "b:two"]);

        for length in 0..text.len() {
            fs::write(&file, &text[..length]).unwrap();
            assert_eq!(check(2), ["a:one", "b:two"], "{length}");
        }
        fs::remove_file(&file).unwrap();
        assert_eq!(check(2), ["a:one", "b:two"]);

        fs::write(&file, text.replace("one user_b=two", "new")).unwrap();
        assert_eq!(check(2), ["a:new"]);
    }

    #[test]
    fn password_file_that_is_being_rewritten_removes_nobody() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let files = [dirs[0].path().join("a"), dirs[1].path().join("b")];
        let write = |text| files.iter().for_each(|file| fs::write(file, text).unwrap());
        write("secret");
        let both = ["a:secret", "b:secret"];
        let mut check = checker(dirs[0].path().into(), Some(dirs[1].path().into()), &both);
        assert_eq!(check(1), both);

        write("");
        assert_eq!(check(3), both);
        write("sec");
        assert_eq!(check(1), both);
        files.iter().for_each(|file| fs::remove_file(file).unwrap());
        assert_eq!(check(1), both);
        assert!(check(1).is_empty());
    }

    #[test]
    fn torn_next_passwords_remove_nobody() {
        let (dir, text, mut check) = rotation();
        for length in 0..text.len() {
            // A file that ends with a whole line is valid, and counts once it has been read twice.
            let checks = if text[..length].ends_with('\n') { 1 } else { 3 };
            fs::write(dir.path().join(NEXT_FILE), &text[..length]).unwrap();
            assert_eq!(check(checks), ["shop:old", "shop:new"], "{length}");
        }

        fs::remove_file(dir.path().join(NEXT_FILE)).unwrap();
        assert_eq!(check(1), ["shop:old", "shop:new"]);
        assert_eq!(check(1), ["shop:old"]);
    }

    #[test]
    fn each_step_of_a_finish_keeps_the_next_password() {
        let (dir, _, mut check) = rotation();
        fs::write(dir.path().join("shop"), "").unwrap();
        assert_eq!(check(3), ["shop:old", "shop:new"]);
        fs::write(dir.path().join("shop"), "new").unwrap();
        assert_eq!(check(2), ["shop:new"]);
        fs::remove_file(dir.path().join(NEXT_FILE)).unwrap();
        assert_eq!(check(2), ["shop:new"]);
    }

    #[test]
    fn malformed_next_passwords_delay_no_revocation() {
        let (dir, _, mut check) = rotation();
        fs::write(dir.path().join(NEXT_FILE), b"\xff").unwrap();
        fs::write(dir.path().join("shop"), "other").unwrap();
        assert_eq!(check(2), ["shop:other"]);
    }
}
