//! The rotations of passwords: in the administrator's folder, in those of the machines, and on a machine.
//!
//! Invariants:
//! * an application's bundle keeps the old password until the finish, so it works on every machine at any time. The
//!   new one is in a second bundle;
//! * a password is replaced before its entry is dropped, so no state between the two refuses the new password;
//! * a machine's folder keeps the file when the last entry is gone. A folder without the file, as in an
//!   incomplete copy, ends no rotation.
//!
//! See also: the file's format (`quorate_security::sasl::NextPasswords`), the subcommand (`changes`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use quorate_security::Secret;
use quorate_security::sasl::{NEXT_FILE, NextPasswords};

use super::credentials::{Credentials, logins_in, random_text, remove_bundle};
use super::files;
use super::roster::Roster;

/// [`NEXT_FILE`] in a machine's folder.
pub const MEMBER_FILE: &str = "apps/.next";
/// The same file in the administrator's folder, where a backup must not overlook it.
pub const ADMIN_FILE: &str = "next-passwords";

/// The next passwords of an ensemble; `None` before its first rotation.
#[derive(Default)]
pub struct Rotations(Option<NextPasswords>);

impl Rotations {
    pub fn of_admin(credentials: &Credentials) -> anyhow::Result<Rotations> {
        let remedy = || format!("replace {ADMIN_FILE} by a copy of {MEMBER_FILE} in a machine's folder");
        Rotations::read(&credentials.dir.join(ADMIN_FILE)).with_context(remedy)
    }

    /// Reads a machine's folder, or its installed files.
    pub fn of_member(folder: &Path) -> anyhow::Result<Rotations> {
        Rotations::read(&folder.join(MEMBER_FILE))
    }

    fn read(path: &Path) -> anyhow::Result<Rotations> {
        let file = files::read_optional(path)?.map(|text| NextPasswords::parse(&text)).transpose();
        file.map(Rotations).map_err(|error| anyhow::anyhow!("cannot use {}: {error}", path.display()))
    }

    /// Returns the password that will replace the password `present` of `app`.
    pub fn next_of(&self, app: &str, present: &str) -> Option<&str> {
        self.0.as_ref()?.next_of(app, present).map(Secret::reveal)
    }

    /// Returns the applications whose rotation is running, with their next passwords.
    pub fn running(&self, credentials: &Credentials) -> anyhow::Result<BTreeMap<String, &str>> {
        let apps = credentials.apps()?.into_iter();
        Ok(apps.filter_map(|(app, present)| self.next_of(&app, &present).map(|next| (app, next))).collect())
    }

    /// Gives `app` a next password, unless it has one.
    pub fn start(&mut self, app: &str, present: &str) {
        if self.next_of(app, present).is_none() {
            let file = self.0.get_or_insert_with(|| NextPasswords::new(Secret::new(random_text())));
            file.insert(app, present, Secret::new(random_text()));
        }
    }

    pub fn remove(&mut self, app: &str) {
        self.0.iter_mut().for_each(|file| file.remove(app));
    }

    /// Drops the entries of removed and replaced passwords, and stores the others. An application whose bundle is
    /// missing keeps its entry, as it keeps its login.
    pub fn store(&mut self, credentials: &Credentials, removed: &BTreeSet<String>) -> anyhow::Result<()> {
        removed.iter().for_each(|app| self.remove(app));
        for (app, present) in credentials.apps()? {
            if self.next_of(&app, &present).is_none() {
                self.remove(&app);
            }
        }
        self.write_to(&credentials.dir.join(ADMIN_FILE))
    }

    /// Writes the file of a machine's folder.
    pub fn write_member(&self, folder: &Path) -> anyhow::Result<()> {
        self.write_to(&folder.join(MEMBER_FILE))
    }

    fn write_to(&self, path: &Path) -> anyhow::Result<()> {
        self.0.iter().try_for_each(|file| files::write(path, file.to_text()))
    }

    /// Writes the bundles with the next passwords, and removes those of the rotations that have ended.
    pub fn write_bundles(&self, credentials: &Credentials, roster: &Roster) -> anyhow::Result<()> {
        let (running, servers) = (self.running(credentials)?, roster.connect_string());
        for (app, next) in &running {
            credentials.write_bundle(&next_bundle(credentials, app), app, next, &roster.name, &servers)?;
        }

        let with_bundle = credentials.apps()?.into_iter().map(|(app, _)| app);
        let known = with_bundle.chain(roster.removed_apps.iter().cloned());
        for app in known.filter(|app| !running.contains_key(app)) {
            remove_bundle(&next_bundle(credentials, &app))?;
        }
        drop(std::fs::remove_dir(credentials.dir.join("next")));
        Ok(())
    }
}

/// Returns the folder of the bundle that has the next password of `app`.
pub fn next_bundle(credentials: &Credentials, app: &str) -> PathBuf {
    credentials.dir.join("next").join(app)
}

/// Returns the text of [`NEXT_FILE`] for the machine that has the files `installed`, and now gets `folder`; `None` if no
/// entry will count there.
pub fn text_to_install(folder: &Path, installed: &Path, roster: &Roster) -> anyhow::Result<Option<String>> {
    let given = Rotations::of_member(folder).context("copy the folder again")?.0;
    let is_kept = given.is_none();
    let Some(mut file) = (if is_kept { Rotations::of_member(installed)?.0 } else { given }) else {
        return Ok(None);
    };

    // A login that the folder lacks stays on the machine.
    let mut passwords = BTreeMap::new();
    for dir in [installed, folder] {
        for app in logins_in(dir)?.into_iter().filter(|app| !roster.removed_apps.contains(app)) {
            let password = files::read(&dir.join("apps").join(&app))?;
            passwords.insert(app, password);
        }
    }
    file.retain_valid(|app| passwords.get(app).map(|password| password.trim_end_matches(['\r', '\n'])));

    if is_kept && !file.is_empty() {
        eprintln!(
            "warning: this folder has no {MEMBER_FILE}, so the next passwords in {} stay valid",
            installed.join("apps").join(NEXT_FILE).display()
        );
    }
    Ok((!file.is_empty()).then(|| file.to_text()))
}
