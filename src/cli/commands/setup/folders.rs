//! The administrator's folder, and those of the machines beside it.
//!
//! Invariants:
//! * the machines' folders can be recreated from the administrator's, so repeating a change completes it;
//! * a folder that belongs to anything else is never written, nor one that is newer than the administrator's;
//! * only a change of the contents is counted, so a renewal leaves a backup current (`history`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use quorate_base::settings::ZooCfg;
use quorate_server::config::RawConfig;

use super::args::{AuthorityArgs, parse_host};
use super::backups::variables;
use super::credentials::{Credentials, KEY_STORES, logins_in, read_authority, remove_bundle};
use super::deploy::pending::PendingJobs;
use super::deploy_script;
use super::files;
use super::history::Contents;
use super::merge::{Merge, listed, without_members};
use super::roster::{AdminRecord, Change, LABEL, Machine, MemberLabel, ROSTER, Roster};
use super::rotations::Rotations;
use super::settings::{COMMAND_LINE, admin_ports, check_text, initial_settings, initial_settings_of_0_4};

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
    /// The id that each removed host had last.
    pub removed_members: BTreeMap<String, u8>,
    /// The digest of the contents at the roster's last stamp, if that is known.
    digest: Option<String>,
    /// The contents before this command; `None` for a new or damaged folder.
    found: Option<Contents>,
    /// The files before this command.
    versions: files::Versions,
    are_settings_checked: bool,
    _lock: File,
}

impl EnsembleFolders {
    fn new(roster: Roster, admin: PathBuf, settings: ZooCfg, lock: File) -> EnsembleFolders {
        EnsembleFolders {
            credentials: Credentials { dir: admin, is_secure: roster.secure },
            roster,
            rotations: Rotations::default(),
            settings,
            removed_members: BTreeMap::new(),
            digest: None,
            found: None,
            versions: files::Versions::new(),
            are_settings_checked: false,
            _lock: lock,
        }
    }

    pub fn create(dir: &Path, roster: Roster, authority: &AuthorityArgs) -> anyhow::Result<EnsembleFolders> {
        validate(&roster)?;
        let authority = read_authority(authority, &roster)?;
        let admin = dir.join(ADMIN);
        let refusal = format!(
            "{} is not empty; name a new directory before the hosts, or change an existing ensemble with renew, \
             add-member, add-app or set",
            dir.display()
        );
        ensure!(files::list(dir)?.is_empty(), refusal);
        let lock = files::lock(&admin)?;
        ensure!(files::list(&admin)?.is_empty(), refusal);

        let settings = initial_settings(&roster);
        let folders = EnsembleFolders::new(roster, admin, settings, lock);
        folders.credentials.create(&folders.roster.name, authority.as_ref())?;
        Ok(folders)
    }

    /// Makes a new administrator's folder in `dir` from the files of a member.
    pub fn rebuild(dir: &Path, member: &Path, authority: &AuthorityArgs) -> anyhow::Result<EnsembleFolders> {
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
        let (authority, variables) = (read_authority(authority, &roster)?, variables::read(&roster, member)?);

        ensure!(files::list(&admin)?.is_empty(), "{} is not empty; name another directory", admin.display());
        let lock = files::lock(&admin)?;
        let mut folders =
            EnsembleFolders { rotations, ..EnsembleFolders::new(roster, admin, settings, lock) };
        folders.check_machines()?;
        folders.credentials.rebuild(&folders.roster.name, member, authority.as_ref())?;
        variables::write(&folders.credentials.dir, variables.as_deref())?;
        Ok(folders)
    }

    pub fn open(admin: &Path) -> anyhow::Result<EnsembleFolders> {
        files::read(&admin.join(ROSTER)).context("expected the folder `admin` of `quorate setup new`")?;
        let dir = if admin.file_name().is_some() { admin.to_owned() } else { admin.canonicalize()? };
        let lock = files::lock(&dir)?;
        let AdminRecord { roster, digest, removed_members } = files::read_json(&dir.join(ROSTER))?;
        validate(&roster).with_context(|| format!("cannot use {}", dir.join(ROSTER).display()))?;

        let stored = files::read_config(&dir.join(CONFIG))?;
        let mut folders = EnsembleFolders {
            digest,
            removed_members,
            ..EnsembleFolders::new(roster, dir, ZooCfg::default(), lock)
        };
        folders.rotations = Rotations::of_admin(&folders.credentials)?;
        folders.settings = stored.map_or_else(|| folders.common_settings(), Ok)?;
        ensure!(
            without_members(&folders.settings) == folders.settings,
            "{} must not list members; add them with `quorate setup add-member`",
            folders.credentials.dir.join(CONFIG).display()
        );

        // `new-password` can replace a damaged password.
        folders.found = folders.contents().ok();
        folders.versions = folders.current_versions();
        folders.check_machines()?;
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

    /// Records a job for the next deployment.
    pub fn change_jobs(&self, change: impl FnOnce(&mut PendingJobs)) -> anyhow::Result<()> {
        PendingJobs::change(&self.credentials.dir, change).map(drop)
    }

    /// Returns whether this command has written or removed a file.
    pub fn has_changed(&self) -> bool {
        self.current_versions() != self.versions
    }

    fn current_versions(&self) -> files::Versions {
        let machines = self.roster.members.iter().map(|member| self.folder(member));
        files::versions(machines.chain([self.credentials.dir.clone()]).collect())
    }

    fn contents(&self) -> anyhow::Result<Contents> {
        Contents::of_admin(&self.roster, &self.settings, &self.credentials, &self.rotations)
    }

    /// Returns the id that a host had, which is no member any more.
    pub fn former_id(&self, host: &str) -> Option<u8> {
        // After a removal by 0.4 or 0.5, only the host's folder tells.
        let label =
            files::read_json::<MemberLabel>(&self.credentials.dir.with_file_name(host).join(LABEL)).ok();
        let label = label
            .filter(|old| old.ensemble.id == self.roster.id && old.member.id <= self.roster.last_member_id);
        self.removed_members.get(host).copied().or(label.map(|old| old.member.id))
    }

    /// Fails if a member's folder belongs to something else, or has a change that the administrator's lacks. Takes over the
    /// history of one that has the same contents.
    fn check_machines(&mut self) -> anyhow::Result<()> {
        let mut history = self.roster.clone();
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

            let contents = Contents::of_member(&label.ensemble, &folder, &folder.join(UNEDITED)).ok();
            if contents.is_some() && contents == self.found && history.may_equal(&label.ensemble) {
                history.absorb(&label.ensemble);
            }
            ensure!(history.continues(&label.ensemble), self.old_copy_refusal(&folder, contents.as_ref()));
        }
        self.roster = history;
        Ok(())
    }

    /// Returns the error for a machine's folder that has later changes, and these contents.
    fn old_copy_refusal(&self, folder: &Path, newer: Option<&Contents>) -> String {
        let pair = newer.zip(self.found.as_ref());
        let is_replaced = pair.is_some_and(|(new, own)| new.authorities != own.authorities);
        let differences = pair.map(|(new, own)| new.differences(own)).filter(|found| !found.is_empty());
        let differences =
            differences.map_or(String::new(), |found| format!(" They differ in {}.", listed(&found)));
        let remedy = if self.roster.secure && !is_replaced && self.credentials.check_authorities().is_ok() {
            "move the machines' folders elsewhere, repeat the later changes, and install the new folders by hand with \
             --force. An application whose login you repeat needs its new bundle"
        } else {
            "run `quorate setup rebuild` with a new directory and the newer folder"
        };
        format!(
            "{} is newer than {}, which may have old passwords and settings.{differences} Use the latest copy of \
             the latter. If there is none, {remedy}",
            folder.display(),
            self.credentials.dir.display()
        )
    }

    /// Warns of what `--check` would say about the settings, and fails if a start would. A doubt about the `given` ones
    /// fails, too, as does a wrong unit. Call this after the last change of the settings, and before the first change of a file.
    pub fn check_settings(&mut self, given: &[(String, String)]) -> anyhow::Result<()> {
        let (member, name) =
            (&self.roster.members[0], self.credentials.dir.join(CONFIG).display().to_string());
        let mut raw = RawConfig::parse(&name, &self.roster.config_of(member, &self.settings).to_string())?;
        given.iter().for_each(|(key, value)| raw.set_from_request(COMMAND_LINE, key, value));
        let warnings = check_text(&raw, member.id, None).context("nothing was changed")?;
        for (key, value) in given {
            if let Some(expected) = quorate_base::settings::implausibility(key, value.trim()) {
                anyhow::bail!("nothing was changed: {key}={value}: {expected}");
            }
        }

        // The number of voters is no setting, and is even between two steps of each growth.
        for warning in warnings.iter().filter(|warning| !warning.contains("participants tolerate")) {
            eprintln!("warning: {warning}");
        }
        self.are_settings_checked = true;
        Ok(())
    }

    /// Stores the roster and the settings, and makes all other folders agree with them and the credentials.
    pub fn write(&mut self, issuance: Issuance) -> anyhow::Result<()> {
        self.write_with_job(issuance, |_| {})
    }

    /// Like [`EnsembleFolders::write`], and records a job for the next deployment once all checks have passed.
    pub fn write_with_job(
        &mut self,
        issuance: Issuance,
        job: impl FnOnce(&mut PendingJobs),
    ) -> anyhow::Result<()> {
        validate(&self.roster)?;
        if !self.are_settings_checked {
            self.check_settings(&[])?;
        }
        self.check_machines()?;
        if self.roster.members.iter().any(|member| self.needs_certificates(member, issuance)) {
            self.credentials.check_issuance(&self.roster)?;
        }
        self.warn_of_missing_bundles()?;

        let contents = self.contents()?;
        let digest = Some(contents.digest()?);
        if digest != self.digest {
            self.roster.count(if self.found == Some(contents) { Change::Possible } else { Change::Certain });
        }
        let record = AdminRecord {
            roster: self.roster.clone(),
            digest,
            removed_members: self.removed_members.clone(),
        };

        self.change_jobs(job)?;
        files::write(&self.credentials.dir.join(CONFIG), self.settings.to_string())?;
        files::write_json(&self.credentials.dir.join(ROSTER), &record)?;
        self.rotations.store(&self.credentials, &self.roster.removed_apps)?;

        let EnsembleFolders { roster, credentials, rotations, settings, .. } = &*self;
        roster.removed_apps.iter().try_for_each(|app| remove_bundle(&credentials.bundle(app)))?;
        let variables = variables::read(roster, &credentials.dir)?;
        variables::write(&credentials.dir, variables.as_deref())?;
        for member in &roster.members {
            let folder = self.folder(member);
            self.write_config(member)?;
            roster.removed_apps.iter().try_for_each(|app| files::remove(&folder.join("apps").join(app)))?;
            credentials.write_logins(&folder)?;
            rotations.write_member(&folder)?;
            variables::write(&folder, variables.as_deref())?;
            if self.needs_certificates(member, issuance) {
                credentials.write_certificates(&folder, &member.host, &roster.names)?;
            }
        }
        deploy_script::write(self)?;
        credentials.write_clients(&roster.name, &roster.connect_string(), &admin_ports(settings))?;
        rotations.write_bundles(credentials, roster)
    }

    fn needs_certificates(&self, member: &Machine, issuance: Issuance) -> bool {
        let has_keys = KEY_STORES.iter().all(|(store, ..)| self.folder(member).join(store).exists());
        self.roster.secure && (issuance == Issuance::All || !has_keys)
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
            warn_of_edits(&path, &merge, member.id)?;
        }

        // In this order, a run that is interrupted takes nothing for an edit that is none.
        files::write_json(
            &folder.join(LABEL),
            &MemberLabel { member: member.clone(), ensemble: self.roster.clone(), same_as: BTreeSet::new() },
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

/// Warns of what `--check` would say about the edits in a machine's folder. They are no reason to fail for all members.
fn warn_of_edits(path: &Path, merge: &Merge, id: u8) -> anyhow::Result<()> {
    let raw = RawConfig::parse(&path.display().to_string(), &merge.result.to_string())?;
    let is_edited = |warning: &String| merge.kept.iter().any(|key| warning.contains(key));
    match check_text(&raw, id, None) {
        Ok(warnings) => {
            warnings.into_iter().filter(is_edited).for_each(|warning| eprintln!("warning: {warning}"))
        }
        Err(problem) => eprintln!("warning: {problem}; the server would not start"),
    }
    Ok(())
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
