//! The administrator's folder, and those of the machines beside it.
//!
//! Invariants:
//! * the machines' folders can be recreated from the administrator's, so repeating a change completes it;
//! * a folder that belongs to anything else is never written.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use super::args::parse_host;
use super::credentials::{Credentials, KEY_STORES};
use super::files;
use super::roster::{LABEL, Machine, MemberLabel, ROSTER, Roster};
use super::settings::machine_settings;

/// The name of the administrator's folder.
pub const ADMIN: &str = "admin";

/// The certificates that [`EnsembleFolders::write`] issues.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Issuance {
    Missing,
    All,
}

pub struct EnsembleFolders {
    pub roster: Roster,
    pub credentials: Credentials,
    _lock: File,
}

impl EnsembleFolders {
    pub fn create(dir: &Path, roster: Roster) -> anyhow::Result<EnsembleFolders> {
        validate(&roster)?;
        let admin = dir.join(ADMIN);
        let refusal = format!(
            "{} is not empty; name a new directory before the hosts, or change an existing ensemble with renew, \
             add-member or add-app",
            dir.display()
        );
        ensure!(files::list(dir)?.is_empty(), refusal);
        let lock = files::lock(&admin)?;
        ensure!(files::list(&admin)?.is_empty(), refusal);

        let credentials = Credentials { dir: admin, is_secure: roster.secure };
        credentials.create(&roster.name)?;
        Ok(EnsembleFolders { roster, credentials, _lock: lock })
    }

    pub fn open(admin: &Path) -> anyhow::Result<EnsembleFolders> {
        files::read(&admin.join(ROSTER)).context("expected the folder `admin` of `quorate setup new`")?;
        let dir = if admin.file_name().is_some() { admin.to_owned() } else { admin.canonicalize()? };
        let lock = files::lock(&dir)?;
        let roster: Roster = files::read_json(&dir.join(ROSTER))?;
        validate(&roster).with_context(|| format!("cannot use {}", dir.join(ROSTER).display()))?;
        Ok(EnsembleFolders {
            credentials: Credentials { dir, is_secure: roster.secure },
            roster,
            _lock: lock,
        })
    }

    pub fn folder(&self, member: &Machine) -> PathBuf {
        self.credentials.dir.with_file_name(&member.host)
    }

    /// Makes all folders agree with the roster and the credentials.
    pub fn write(&self, issuance: Issuance) -> anyhow::Result<()> {
        let EnsembleFolders { roster, credentials, .. } = self;
        let label = |member: &Machine| MemberLabel { member: member.clone(), ensemble: roster.clone() };
        for member in &roster.members {
            let folder = self.folder(member);
            let is_own =
                files::read_json(&folder.join(LABEL)).is_ok_and(|old| label(member).is_same_member(&old));
            ensure!(
                is_own || files::list(&folder)?.is_empty(),
                "{} is not the folder of member {} of this ensemble; move it away",
                folder.display(),
                member.id
            );
        }

        self.warn_of_missing_bundles()?;
        files::write_json(&credentials.dir.join(ROSTER), roster)?;
        for member in &roster.members {
            let folder = self.folder(member);
            files::write_json(&folder.join(LABEL), &label(member))?;
            let config = folder.join("zoo.cfg");
            let settings = files::read_optional(&config)?.unwrap_or_else(|| machine_settings(roster));
            files::write(&config, roster.with_server_lines(&settings, member))?;

            credentials.write_logins(&folder)?;
            let has_keys = KEY_STORES.iter().all(|(store, ..)| folder.join(store).exists());
            if roster.secure && (issuance == Issuance::All || !has_keys) {
                credentials.write_certificates(&folder, &member.host)?;
            }
        }
        let admin = if roster.secure { "https://:8080" } else { "8080" };
        credentials.write_clients(&roster.name, &roster.connect_string(), admin)
    }

    /// Warns of logins without a bundle. They stay, since the bundle may have been moved to its application.
    fn warn_of_missing_bundles(&self) -> anyhow::Result<()> {
        let mut apps = BTreeSet::new();
        for member in &self.roster.members {
            apps.extend(files::list(&self.folder(member).join("apps"))?);
        }
        for app in apps.iter().filter(|app| !self.credentials.bundle(app).exists()) {
            eprintln!(
                "warning: {} is missing, so new members lack this login, while the others keep it; put it back and \
                 repeat this command, or delete apps/{app} in each machine's folder",
                self.credentials.bundle(app).display()
            );
        }
        Ok(())
    }
}

fn validate(roster: &Roster) -> anyhow::Result<()> {
    ensure!(roster.members.iter().any(|member| member.joined), "an ensemble needs a voter");
    let (mut hosts, mut ids) = (BTreeSet::new(), BTreeSet::new());
    for Machine { id, host, .. } in &roster.members {
        let host = parse_host(host).map_err(|error| anyhow::anyhow!("invalid host {host:?}: {error}"))?;
        ensure!(hosts.insert(host.clone()), "{host} is listed twice; for one machine, use `quorate local`");
        ensure!(
            ids.insert(id) && *id <= roster.last_member_id,
            "id {id} is used twice, or is above lastMemberId"
        );
    }
    Ok(())
}
