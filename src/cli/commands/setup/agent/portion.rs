//! Divides the installation of a folder into the portions that `quorate deploy` takes to the machines one after another.
//!
//! Invariants:
//! * the three portions together leave what `quorate setup install` leaves;
//! * each begins with the label, so that an older folder is refused even if the rest is undone;
//! * before the last one, the member still accepts each old authority, and the old password of each rotation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context as _;
use quorate_security::Secret;
use quorate_security::certificate::parse_pem;
use quorate_security::sasl::NextPasswords;

use super::protocol::PendingChanges;
use crate::commands::setup::credentials::KEY_STORES;
use crate::commands::setup::files;
use crate::commands::setup::installed_files::FileChange;
use crate::commands::setup::roster::LABEL;
use crate::commands::setup::rotations::MEMBER_FILE;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Portion {
    /// New, replaced and removed passwords, and new authorities beside the old ones.
    Logins,
    /// The settings, the member's own certificates, and the units.
    Settings,
    /// What `Logins` has left valid.
    Revocations,
}

/// The changes that install a folder on a machine that has an earlier one.
pub struct Portions {
    label: FileChange,
    /// The changes of passwords and authorities, in their final form and in that of [`Portion::Logins`].
    credentials: Vec<FileChange>,
    logins: Vec<FileChange>,
    settings: Vec<FileChange>,
    old_passwords: BTreeSet<String>,
    has_old_trust: bool,
}

impl Portions {
    /// Divides `changes`, which come from `folder`. The `finishing` applications have ended a rotation.
    pub fn of(
        changes: Vec<FileChange>,
        folder: &Path,
        finishing: &BTreeSet<String>,
    ) -> anyhow::Result<Portions> {
        let (mut label, rest): (Vec<_>, Vec<_>) = changes.into_iter().partition(|it| it.name() == LABEL);
        let is_credential = |change: &FileChange| is_password(change) || is_trust(change);
        let (credentials, settings): (Vec<_>, Vec<_>) = rest.into_iter().partition(is_credential);

        let (mut logins, mut held, mut has_old_trust) = (Vec::new(), BTreeMap::new(), false);
        for change in &credentials {
            let app = change.name().strip_prefix("apps/").filter(|app| finishing.contains(*app));
            match (change.replaced_text(), app) {
                (Some(old), Some(app)) => drop(held.insert(app, (old.trim_end(), change.text().trim_end()))),
                (Some(old), None) if is_trust(change) && !has_all(change.text(), old) => {
                    has_old_trust = true;
                    if !has_all(old, change.text()) {
                        logins.push(change.with_text(format!("{}\n{old}", change.text().trim_end()))?);
                    }
                }
                (Some(_) | None, _) => logins.push(change.clone()),
            }
        }

        // Both passwords stay valid, even on a machine that has missed the start of the rotation.
        let label = label.pop().context("the folder has no label")?;
        if !held.is_empty() {
            let given = files::read(&folder.join(MEMBER_FILE))?;
            let mut next = NextPasswords::parse(&given).map_err(anyhow::Error::msg)?;
            held.iter().for_each(|(app, (old, new))| next.insert(app, old, Secret::new((*new).to_owned())));
            logins.retain(|change| change.name() != MEMBER_FILE);
            logins.push(label.of_sibling(MEMBER_FILE, next.to_text())?);
        }

        let old_passwords = held.into_keys().map(str::to_owned).collect();
        Ok(Portions { label, credentials, logins, settings, old_passwords, has_old_trust })
    }

    pub fn into_changes(self, portion: Portion) -> Vec<FileChange> {
        let changes = match portion {
            Portion::Logins => self.logins,
            Portion::Settings => self.settings,
            Portion::Revocations => self.credentials,
        };
        [self.label].into_iter().chain(changes).collect()
    }

    /// Describes the files that differ. Secrets belong to this `group`.
    pub fn describe(&self, group: Option<u32>) -> PendingChanges {
        let names = |changes: &[FileChange]| {
            let pending = changes.iter().filter(|change| change.is_pending(group));
            BTreeSet::from_iter(pending.flat_map(FileChange::subjects))
        };
        let (mut logins, settings) = (names(&self.logins), names(&self.settings));
        if logins.is_empty() && settings.is_empty() && self.label.is_pending(group) {
            logins.insert(LABEL.to_owned());
        }

        let ends_password = self.logins.iter().any(|change| is_password(change) && ends_password(change));
        let (old_passwords, has_old_trust) = (self.old_passwords.clone(), self.has_old_trust);
        PendingChanges {
            logins,
            ends_password,
            settings,
            old_passwords,
            has_old_trust,
            ..PendingChanges::default()
        }
    }
}

fn is_password(change: &FileChange) -> bool {
    change.name() == "token" || ["users/", "apps/"].iter().any(|dir| change.name().starts_with(dir))
}

fn is_trust(change: &FileChange) -> bool {
    KEY_STORES.iter().any(|(_, stem, _)| change.name().strip_suffix(".crt") == Some(stem))
}

/// Returns whether a change of a file with passwords drops one of its lines.
fn ends_password(change: &FileChange) -> bool {
    let old = change.replaced_text().or(change.removed_text()).unwrap_or_default();
    old.lines().any(|line| !change.text().lines().any(|kept| kept == line))
}

/// Returns whether the PEM file `text` has all certificates of `other`.
fn has_all(text: &str, other: &str) -> bool {
    let [own, other] = [text, other].map(|text| parse_pem(text).unwrap_or_default());
    other.iter().all(|certificate| own.contains(certificate))
}
