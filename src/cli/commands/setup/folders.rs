//! The administrator's folder, and those of the machines beside it.
//!
//! Invariants:
//! * the machines' folders can be recreated from the administrator's, so repeating a change completes it;
//! * a folder that belongs to anything else is never written, nor one that is newer than the administrator's.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use quorate_base::settings::ZooCfg;
use quorate_server::config::RawConfig;

use super::args::parse_host;
use super::credentials::{Credentials, KEY_STORES, logins_in, random_text, remove_bundle};
use super::files;
use super::merge::{Merge, listed, without_members};
use super::roster::{LABEL, Machine, MemberLabel, ROSTER, Roster};
use super::rotations::Rotations;
use super::settings::{admin_ports, check_text, initial_settings, initial_settings_of_0_4};

/// The name of the administrator's folder.
pub const ADMIN: &str = "admin";
/// The settings: of all members in the administrator's folder, and of one in that of its machine.
pub const CONFIG: &str = "zoo.cfg";
/// In a machine's folder: its settings without edits.
pub const UNEDITED: &str = ".zoo.cfg";

/// The certificates that [`EnsembleFolders::write`] issues.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Issuance {
    Missing,
    All,
}

pub struct EnsembleFolders {
    pub roster: Roster,
    pub credentials: Credentials,
    pub rotations: Rotations,
    /// The settings of all members, without server lines.
    pub settings: ZooCfg,
    _lock: File,
}

impl EnsembleFolders {
    pub fn create(dir: &Path, roster: Roster) -> anyhow::Result<EnsembleFolders> {
        validate(&roster)?;
        let admin = dir.join(ADMIN);
        let refusal = format!(
            "{} is not empty; name a new directory before the hosts, or change an existing ensemble with renew, \
             add-member, add-app or set",
            dir.display()
        );
        ensure!(files::list(dir)?.is_empty(), refusal);
        let lock = files::lock(&admin)?;
        ensure!(files::list(&admin)?.is_empty(), refusal);

        let credentials = Credentials { dir: admin, is_secure: roster.secure };
        credentials.create(&roster.name)?;
        let (settings, rotations) = (initial_settings(&roster), Rotations::default());
        Ok(EnsembleFolders { roster, credentials, rotations, settings, _lock: lock })
    }

    /// Makes a new administrator's folder in `dir` from the files of a member.
    pub fn rebuild(dir: &Path, member: &Path) -> anyhow::Result<EnsembleFolders> {
        let label: MemberLabel =
            files::read_json(&member.join(LABEL)).context("expected a copy of a member's /etc/quorate")?;
        let (roster, admin) = (label.ensemble, dir.join(ADMIN));
        validate(&roster)?;

        // A machine's own edits are not for the others. 0.4 has no record of the settings without those in its folder.
        let records = member.join(".setup");
        let names = [records.join(UNEDITED), member.join(UNEDITED), records.join("installed").join(CONFIG)];
        let config = &names.into_iter().find(|path| path.exists()).unwrap_or_else(|| member.join(CONFIG));
        let settings = without_members(&files::parse_config(&files::read(config)?, config)?);
        let rotations = Rotations::of_member(member)?;

        ensure!(files::list(&admin)?.is_empty(), "{} is not empty; name another directory", admin.display());
        let lock = files::lock(&admin)?;
        let credentials = Credentials { dir: admin, is_secure: roster.secure };
        let folders = EnsembleFolders { roster, credentials, rotations, settings, _lock: lock };
        folders.check_machines()?;
        folders.credentials.rebuild(&folders.roster.name, member)?;
        Ok(folders)
    }

    pub fn open(admin: &Path) -> anyhow::Result<EnsembleFolders> {
        files::read(&admin.join(ROSTER)).context("expected the folder `admin` of `quorate setup new`")?;
        let dir = if admin.file_name().is_some() { admin.to_owned() } else { admin.canonicalize()? };
        let lock = files::lock(&dir)?;
        let roster: Roster = files::read_json(&dir.join(ROSTER))?;
        validate(&roster).with_context(|| format!("cannot use {}", dir.join(ROSTER).display()))?;

        let stored = files::read_config(&dir.join(CONFIG))?;
        let credentials = Credentials { dir, is_secure: roster.secure };
        let (settings, rotations) = (ZooCfg::default(), Rotations::of_admin(&credentials)?);
        let mut folders = EnsembleFolders { roster, credentials, rotations, settings, _lock: lock };
        folders.check_machines()?;
        folders.settings = stored.map_or_else(|| folders.common_settings(), Ok)?;
        ensure!(
            without_members(&folders.settings) == folders.settings,
            "{} must not list members; add them with `quorate setup add-member`",
            folders.credentials.dir.join(CONFIG).display()
        );
        Ok(folders)
    }

    /// Returns the settings of an ensemble of 0.4, which has them only in the machines' folders: the first ones, with
    /// the edits that all voters have.
    fn common_settings(&self) -> anyhow::Result<ZooCfg> {
        let voters = self.roster.members.iter().filter(|member| member.joined);
        let configs = voters.map(|member| files::read_config(&self.folder(member).join(CONFIG)));
        let initial = initial_settings_of_0_4(&self.roster);
        let Some(configs) = configs.collect::<anyhow::Result<Option<Vec<ZooCfg>>>>()? else {
            return Ok(initial);
        };

        let mut common = without_members(&configs[0]);
        for key in configs.iter().flat_map(|config| config.differences(&configs[0])) {
            common.copy_from(&initial, &key);
        }
        Ok(common)
    }

    pub fn folder(&self, member: &Machine) -> PathBuf {
        self.credentials.dir.with_file_name(&member.host)
    }

    /// Fails if something else than an older folder of a member is in the place of that member's folder.
    fn check_machines(&self) -> anyhow::Result<()> {
        for member in &self.roster.members {
            let folder = self.folder(member);
            if files::list(&folder)?.is_empty() {
                continue;
            }
            let label = files::read_json::<MemberLabel>(&folder.join(LABEL)).ok();
            let label = label.filter(|old| old.ensemble.id == self.roster.id && old.member.id == member.id);
            let label = label.with_context(|| {
                format!(
                    "{} is not the folder of member {} of this ensemble; rename it",
                    folder.display(),
                    member.id
                )
            })?;
            ensure!(
                self.roster.continues(&label.ensemble),
                "{} is newer than {}, which may have old passwords and settings. Use the latest copy of that. If there is \
                 none, run `quorate setup rebuild` with a new directory and the newer folder",
                folder.display(),
                self.credentials.dir.display()
            );
        }
        Ok(())
    }

    /// Fails if a server would refuse the settings. For the `given` ones, its warnings count, too.
    pub fn check_settings(&self, given: &[(String, String)]) -> anyhow::Result<()> {
        let (member, name) =
            (&self.roster.members[0], self.credentials.dir.join(CONFIG).display().to_string());
        let mut raw = RawConfig::parse(&name, &self.roster.config_of(member, &self.settings).to_string())?;
        given.iter().for_each(|(key, value)| raw.set_from_request("command line", key, value));
        check_text(&raw, member.id, None).context("nothing was changed").map(drop)
    }

    /// Stores the roster and the settings, and makes all other folders agree with them and the credentials.
    pub fn write(&mut self, issuance: Issuance) -> anyhow::Result<()> {
        validate(&self.roster)?;
        self.check_settings(&[])?;
        self.check_machines()?;
        if issuance == Issuance::All {
            self.credentials.check_authorities()?;
        }
        self.warn_of_missing_bundles()?;
        self.roster.counter += 1;
        self.roster.stamps.push(random_text()[..8].to_owned());

        files::write(&self.credentials.dir.join(CONFIG), self.settings.to_string())?;
        files::write_json(&self.credentials.dir.join(ROSTER), &self.roster)?;
        self.rotations.store(&self.credentials, &self.roster.removed_apps)?;

        let EnsembleFolders { roster, credentials, rotations, settings, .. } = &*self;
        roster.removed_apps.iter().try_for_each(|app| remove_bundle(&credentials.bundle(app)))?;
        for member in &roster.members {
            let folder = self.folder(member);
            self.write_config(member)?;
            roster.removed_apps.iter().try_for_each(|app| files::remove(&folder.join("apps").join(app)))?;
            credentials.write_logins(&folder)?;
            rotations.write_member(&folder)?;
            let has_keys = KEY_STORES.iter().all(|(store, ..)| folder.join(store).exists());
            if roster.secure && (issuance == Issuance::All || !has_keys) {
                credentials.write_certificates(&folder, &member.host)?;
            }
        }
        credentials.write_clients(&roster.name, &roster.connect_string(), &admin_ports(settings))?;
        rotations.write_bundles(credentials, roster)
    }

    /// Writes the label and the settings of a member. Edits in its folder stay.
    fn write_config(&self, member: &Machine) -> anyhow::Result<()> {
        let (folder, update) = (self.folder(member), self.roster.config_of(member, &self.settings));
        let (path, unedited) = (folder.join(CONFIG), folder.join(UNEDITED));
        let found = files::read_config(&path)?.unwrap_or_else(|| update.clone());

        // A folder of 0.4 has no record of its original.
        let original =
            match (files::read_config(&unedited)?, files::read_json::<MemberLabel>(&folder.join(LABEL))) {
                (Some(original), _) => original,
                (None, Ok(old)) => {
                    old.ensemble.config_of(&old.member, &initial_settings_of_0_4(&self.roster))
                }
                (None, Err(_)) => update.clone(),
            };
        let merge = Merge::new(&original, &found, &update);
        if !merge.overwritten.is_empty() {
            let copy = files::free_name(&path)?;
            files::write(&copy, found.to_string())?;
            merge.warn_of_overwritten(&path, &copy);
        }
        if !merge.kept.is_empty() {
            eprintln!(
                "warning: only {} has your {}, so a new folder lacks that; `quorate setup set` is for all members",
                path.display(),
                listed(&merge.kept)
            );
        }

        // In this order, a run that is interrupted takes nothing for an edit that is none.
        files::write_json(
            &folder.join(LABEL),
            &MemberLabel { member: member.clone(), ensemble: self.roster.clone() },
        )?;
        files::write(&path, merge.result.to_string())?;
        files::write(&unedited, update.to_string())
    }

    /// Warns of logins without a bundle. They stay, since the bundle may have been moved to its application.
    fn warn_of_missing_bundles(&self) -> anyhow::Result<()> {
        let mut apps = BTreeSet::new();
        for member in &self.roster.members {
            apps.extend(logins_in(&self.folder(member))?);
        }
        for app in apps.difference(&self.roster.removed_apps).filter(|app| !self.credentials.has_app(app)) {
            eprintln!(
                "warning: {} is missing, so new members lack this login, while the others keep it; put it back and \
                 repeat this command, or run `quorate setup remove-app`",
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
    roster.check_texts()
}
