//! Tells a copy of a folder that lacks a change from one that only lacks renewals.
//!
//! The stamps of a roster usually decide. But 0.5 added one with every command, and so does the first command on a backup
//! of 0.4 or 0.5. Where only such stamps differ, the contents of the folders decide.
//!
//! Invariants:
//! * a stamp is random, so the label, which everybody on a machine can read, reveals nothing about a secret;
//! * a label is never replaced by one with an earlier history, so a copy that was too old once stays so.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::ensure;
use quorate_api::backup_schedule::BackupSchedule;
use quorate_base::settings::ZooCfg;
use quorate_security::{certificate, hex};
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use super::backups::variables;
use super::credentials::{Credentials, KEY_STORES, logins_in, read_secret};
use super::files;
use super::folders::{CONFIG, UNEDITED};
use super::merge::without_members;
use super::roster::{LABEL, Machine, MemberLabel, Roster};
use super::rotations::Rotations;

/// Everything that counts as a change of an ensemble. The members' certificates do not.
#[derive(PartialEq, Serialize)]
pub struct Contents {
    members: Vec<Machine>,
    last_member_id: u8,
    memory: Option<String>,
    settings: BTreeMap<String, String>,
    /// The password of `super`, and the admin token.
    admin_secrets: [String; 2],
    /// The password of each application, and its next one.
    logins: BTreeMap<String, (String, Option<String>)>,
    removed_apps: BTreeSet<String>,
    /// The fingerprint of each authority; `None` if it is missing or damaged.
    pub authorities: [Option<String>; 2],
    // These are left out if they are unused, so that the digest of an earlier release's folder stays valid.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    names: BTreeSet<String>,
    /// The schedule, and the text of its variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<(BackupSchedule, Option<String>)>,
}

impl Contents {
    pub fn of_admin(
        roster: &Roster,
        settings: &ZooCfg,
        credentials: &Credentials,
        rotations: &Rotations,
    ) -> anyhow::Result<Contents> {
        let dir = &credentials.dir;
        let secrets = [read_secret(&dir.join("super-password"))?, read_secret(&dir.join("token"))?];
        Contents::new(roster, settings, dir, secrets, credentials.apps()?, rotations)
    }

    /// Reads a machine's folder, or the originals of its installed files. `unedited` is their [`UNEDITED`].
    pub fn of_member(roster: &Roster, dir: &Path, unedited: &Path) -> anyhow::Result<Contents> {
        let config = if unedited.exists() { unedited.to_owned() } else { dir.join(CONFIG) };
        let settings = without_members(&files::parse_config(&files::read(&config)?, &config)?);
        let secrets = [read_secret(&dir.join("users/super"))?, read_secret(&dir.join("token"))?];

        let mut apps = Vec::new();
        for app in logins_in(dir)? {
            let password = read_secret(&dir.join("apps").join(&app))?;
            apps.push((app, password));
        }
        Contents::new(roster, &settings, dir, secrets, apps, &Rotations::of_member(dir)?)
    }

    fn new(
        roster: &Roster,
        settings: &ZooCfg,
        dir: &Path,
        admin_secrets: [String; 2],
        apps: Vec<(String, String)>,
        rotations: &Rotations,
    ) -> anyhow::Result<Contents> {
        let apps = apps.into_iter().filter(|(app, _)| !roster.removed_apps.contains(app));
        let logins = apps.map(|(app, password)| {
            let next = rotations.next_of(&app, &password).map(str::to_owned);
            (app, (password, next))
        });

        // Further certificates in the file are issuers or earlier authorities, which only clients need.
        let authorities = KEY_STORES.map(|(_, stem, _)| {
            let text = files::read(&dir.join(format!("{stem}.crt"))).ok()?;
            certificate::parse_pem(&text).ok()?.first().map(certificate::fingerprint)
        });
        let variables = variables::read(roster, dir)?;
        Ok(Contents {
            members: roster.members.clone(),
            last_member_id: roster.last_member_id,
            memory: roster.memory.clone(),
            settings: settings.values().into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
            admin_secrets,
            logins: logins.collect(),
            removed_apps: roster.removed_apps.clone(),
            authorities,
            names: roster.names.clone(),
            backup: roster.backup.clone().map(|schedule| (schedule, variables)),
        })
    }

    /// Names the differences from `other`, without their values.
    pub fn differences(&self, other: &Contents) -> BTreeSet<String> {
        let logins = self.logins.keys().chain(other.logins.keys());
        let logins = logins.filter(|app| self.logins.get(*app) != other.logins.get(*app));
        let settings = self.settings.keys().chain(other.settings.keys());
        let settings = settings.filter(|key| self.settings.get(*key) != other.settings.get(*key));
        let others = [
            ("the members", self.members != other.members),
            ("the memory limit", self.memory != other.memory),
            ("the login super", self.admin_secrets != other.admin_secrets),
            ("the authorities", self.authorities != other.authorities),
            ("the names in the certificates", self.names != other.names),
            ("the backup schedule", self.backup != other.backup),
        ];
        let others = others.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name.to_owned());
        logins.map(|app| format!("the login {app}")).chain(settings.cloned()).chain(others).collect()
    }

    /// Returns a hash of the contents. It is for the administrator's folder only, since passwords may be weak.
    pub fn digest(&self) -> anyhow::Result<String> {
        Ok(hex(&Sha256::digest(serde_json::to_vec(self)?)))
    }
}

/// Returns the text of the label with which `folder` replaces the files in `config`, whose records are in `records`. Fails
/// if the folder is an old copy.
pub fn label_to_install(folder: &Path, config: &Path, records: &Path) -> anyhow::Result<String> {
    let (text, path) = (files::read(&folder.join(LABEL))?, config.join(LABEL));
    if !path.exists() {
        return Ok(text);
    }
    let (given, installed): (MemberLabel, MemberLabel) =
        (files::read_json(&folder.join(LABEL))?, files::read_json(&path)?);
    let (new, old) = (&given.ensemble, &installed.ensemble);

    let has_same_contents = || {
        let new = Contents::of_member(new, folder, &folder.join(UNEDITED));
        let old = Contents::of_member(old, &records.join("installed"), &records.join(UNEDITED));
        // A login that was deleted by hand keeps its original until the next installation.
        let is_intact = |old: &Contents| old.logins.keys().all(|app| config.join("apps").join(app).exists());
        new.is_ok_and(|new| old.is_ok_and(|old| new == old && is_intact(&old)))
    };
    if !(new.may_equal(old) && has_same_contents()) {
        ensure!(
            new.continues(old) || installed.same_as.iter().any(|stamp| new.branches_at(stamp, old)),
            "this folder (counter {}) lacks changes of the installed one (counter {}), so it may have old logins and \
             settings; copy the current one, or install it by hand with --force",
            new.counter,
            old.counter
        );
        return Ok(text);
    }

    // The next change may come from either copy of the administrator's folder.
    let mut same_as = installed.same_as.clone();
    // A roster of 0.4 has no stamp, and must get none here: its states before and after a change would share it.
    same_as.extend([new, old].into_iter().filter_map(|roster| roster.stamps.last().cloned()));
    let later = if new.continues(old) { new } else { old };
    same_as.retain(|stamp| Some(stamp) != later.stamps.last());
    files::to_json(&MemberLabel { member: given.member.clone(), ensemble: later.clone(), same_as })
}
