//! `quorate setup install` for the folder of a machine.
//!
//! Invariants:
//! * all checks come before the first change;
//! * the label changes first, so that an older folder is refused even after an interrupted run;
//! * the next passwords change last, so that a finished rotation never lacks its new password;
//! * the data directories are those of the `zoo.cfg` that the server will read.
//!
//! See also: the rules for each file (`installed_files`), and for the data directories (`member_dirs`).

use std::fs::File;
use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use quorate_base::settings::{self, Reload, keys};
use quorate_security::TlsContext;
use quorate_security::authority::IssuedCertificate;
use quorate_server::config::RawConfig;
use quorate_storage::ENSEMBLE_ID_FILE;
use quorate_tools::shell_word::shell_word;
use serde_json::json;

use super::agent::due_steps::{DueSteps, Step};
use super::backups;
use super::certificates::choose_key_stores;
use super::credentials::{KEY_STORES, backup_of, logins_in};
use super::files;
use super::folders::{CONFIG, UNEDITED};
use super::history::label_to_install;
use super::installed_files::{FileChange, MEMORY_LIMIT, UNIT, version_of};
use super::member_dirs::{MemberDirs, below, create_dir};
use super::merge::listed;
use super::roster::{LABEL, Machine, MemberLabel};
use super::rotations::{MEMBER_FILE, text_to_install};
use super::settings::{CONFIG_DIR, DATA_DIR, check_text};
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::{explain, print_result};

const START: &str = "sudo systemctl enable --now quorate";
/// A copy of the package's unit, since the program is built from `src` alone. A test compares the two.
const UNIT_TEXT: &str = include_str!("quorate.service");
/// The user and the program that the unit names.
const USER: &str = "quorate";
pub const PROGRAM: &str = "/usr/bin/quorate";
/// The additions to the unit, below the root.
pub const DROP_INS: &str = "etc/systemd/system/quorate.service.d";

/// What happens to a folder, or a certificate, that is older than the installed one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OlderFolder {
    Refuse,
    Install,
}

/// The result of [`install_member`].
pub struct Installation {
    pub is_changed: bool,
    /// Whether the machine had a configuration or data before.
    had_server: bool,
    steps: Vec<Step>,
    /// What a person must do for the timer of the backups.
    backup_step: Option<String>,
}

/// The places of an installation.
struct Destination {
    root: PathBuf,
    config: PathBuf,
    /// The originals of the installed files, and the copies of replaced ones.
    records: PathBuf,
    /// `None` if the package has installed the unit.
    units: Option<PathBuf>,
    /// The additions to the unit.
    drop_ins: PathBuf,
}

/// An installation that has passed its checks.
pub struct InstallPlan {
    pub changes: Vec<FileChange>,
    pub dirs: MemberDirs,
    folder: PathBuf,
    label: MemberLabel,
    destination: Destination,
    /// Whether the files go to this machine's own root, with their owners.
    is_local: bool,
    /// Another run must not install a later folder after this one has passed its checks.
    lock: Option<File>,
}

/// Installs a machine's folder on this machine, or without owners below `root`.
pub fn install_member(
    folder: &Path,
    root: Option<&Path>,
    older: OlderFolder,
    form: OutputFormat,
) -> anyhow::Result<Installation> {
    let plan = InstallPlan::new(folder, root, older).context("nothing was changed")?;
    ensure!(
        !plan.is_local || Path::new(PROGRAM).exists(),
        "nothing was changed: the service needs {PROGRAM}; run `sudo install quorate /usr/bin/`"
    );
    plan.apply(form)
}

impl InstallPlan {
    pub fn new(folder: &Path, root: Option<&Path>, older: OlderFolder) -> anyhow::Result<InstallPlan> {
        let label: MemberLabel = files::read_json(&folder.join(LABEL))
            .context("expected a folder of `quorate setup new`, such as prod/zk1")?;
        let destination = Destination::below(root.unwrap_or(Path::new("/")));
        if root.is_none() {
            check_machine(&label)?;
        }

        let lock = destination.records.exists().then(|| files::lock(&destination.records)).transpose()?;
        label.ensemble.check_texts()?;
        destination.check_member(&label)?;
        let changes = destination.plan(folder, &label, older)?;
        let config = changes.iter().find(|change| change.is_config()).expect("every folder has its settings");
        destination.check_settings(folder, &label, &config.result()?)?;
        let dirs = destination.check_dirs(folder, &label, config)?;
        Ok(InstallPlan {
            changes,
            dirs,
            folder: folder.to_owned(),
            label,
            destination,
            is_local: root.is_none(),
            lock,
        })
    }

    pub fn is_first(&self) -> bool {
        !self.destination.config.join(LABEL).exists()
    }

    /// Returns whether a server that runs now cannot be this member.
    pub fn needs_stop(&self) -> bool {
        self.is_first() || self.dirs.lacks_my_id()
    }

    /// Returns whether the data directory lacks the id of the member, or that of its ensemble.
    pub fn lacks_identity(&self) -> anyhow::Result<bool> {
        let id = files::read_optional(&self.dirs.data.join(ENSEMBLE_ID_FILE))?;
        Ok(self.dirs.lacks_my_id() || id.is_none_or(|id| id.trim() != self.label.ensemble.id))
    }

    /// Returns the files that [`InstallPlan::apply`] may replace, apart from the label.
    pub fn replaced_files(&self) -> Vec<PathBuf> {
        let changes = self.changes.iter().filter(|change| change.name() != LABEL);
        changes.flat_map(FileChange::paths).chain([self.destination.records.join(UNEDITED)]).collect()
    }

    /// Installs changes that a running server applies by itself, on a machine that has an earlier folder.
    pub fn apply_credentials(self, form: OutputFormat) -> anyhow::Result<()> {
        let (_, group) = create_user()?;
        self.destination.create_dirs(&self.label, Some(group))?;
        self.destination.apply(&self.changes, Some(group), form)?;
        warn_of_other_logins(&self.folder, &self.destination.config)
    }

    pub fn apply(self, form: OutputFormat) -> anyhow::Result<Installation> {
        let (is_first, needs_stop) = (self.is_first(), self.needs_stop());
        let InstallPlan { changes, dirs, folder, label, destination, is_local, lock } = self;
        let (has_data, had_config) = (dirs.has_data()?, destination.config.join("zoo.cfg").exists());

        let (user, group) = is_local.then(create_user).transpose()?.unzip();
        let mut has_news = destination.create_dirs(&label, group)?;
        let _lock = lock.map_or_else(|| files::lock(&destination.records), Ok)?;
        has_news |= backups::installation::prepare(&label.ensemble, &destination.root, user.zip(group))?;
        let backup_step = backups::installation::next_step(&label.ensemble, &changes);

        let mut steps = steps_for(&changes);
        steps.extend(needs_stop.then_some(Step::Stop));
        // The first record outlives an interruption, and the second a restart between two files.
        let record = || if is_local { DueSteps::record(&steps) } else { Ok(()) };
        record()?;
        has_news |= destination.apply(&changes, group, form)?;
        has_news |= destination.record_settings(&folder)?;
        record()?;

        let Machine { id, host, .. } = &label.member;
        has_news |= dirs.prepare(*id, user, group)?;
        has_news |= dirs.label(&label.ensemble.id, user, group)?;
        user.zip(group).into_iter().for_each(|ids| warn_of_read_only_dirs(&dirs, ids));
        if is_first && has_data {
            eprintln!(
                "warning: {} already has data; start the server only if that is this ensemble's. It keeps its ACLs and \
                 its stored membership, so an open / and a plain client port stay open",
                dirs.data.display()
            );
        }
        warn_of_other_logins(&folder, &destination.config)?;

        let result = json!({"ensemble": label.ensemble.name, "id": id, "host": host, "changed": has_news});
        print_result(form, &result)?;
        explain!(form, "installed member {id} ({host}) of {}", label.ensemble.name)?;
        Ok(Installation { is_changed: has_news, had_server: had_config || has_data, steps, backup_step })
    }
}

impl Installation {
    /// Prints what is left to a person who has installed the folder by hand.
    pub fn print_next_steps(&self, form: OutputFormat) -> anyhow::Result<()> {
        self.print_server_steps(form)?;
        Ok(self.backup_step.iter().try_for_each(|step| explain!(form, "\n{step}"))?)
    }

    fn print_server_steps(&self, form: OutputFormat) -> anyhow::Result<()> {
        if self.steps.contains(&Step::Stop) {
            // Starting a service that runs does nothing, and succeeds.
            if self.had_server {
                explain!(
                    form,
                    "\nIf the previous server still runs, stop it:\n  sudo systemctl stop quorate"
                )?;
            }
            explain!(form, "\nStart the server:\n  {START}")?;
            Ok(explain!(
                form,
                "\nThen run on the administrator's machine, which has the context:\n  quorate status"
            )?)
        } else if self.is_changed {
            explain!(form, "a running server applies new certificates and logins within seconds")?;
            Ok(activation(&self.steps).iter().try_for_each(|step| explain!(form, "\n{step}"))?)
        } else {
            Ok(explain!(
                form,
                "nothing was changed: this folder has nothing new; if you expected a change, copy it again"
            )?)
        }
    }
}

/// Warns of the data directories that somebody else has created, and not given to the server's user or group.
fn warn_of_read_only_dirs(dirs: &MemberDirs, (user, group): (u32, u32)) {
    for dir in dirs.read_only_for(user, group).into_iter().map(shell_word) {
        eprintln!("warning: the server may be unable to write in {dir}; run `sudo chown {USER}: {dir}`");
    }
}

/// Warns of the installed logins that a folder neither has nor removes. They stay, since it may be an old copy.
fn warn_of_other_logins(folder: &Path, config: &Path) -> anyhow::Result<()> {
    let (apps, own) = (config.join("apps"), logins_in(folder)?);
    for app in files::list(&apps)?.iter().filter(|app| !own.contains(app)) {
        eprintln!(
            "warning: {app} is not in this folder, but can still log in; to end that, delete {}",
            apps.join(app).display()
        );
    }
    Ok(())
}

/// Returns what a running server needs to apply the changes. It has the membership from its ensemble.
pub fn steps_for(changes: &[FileChange]) -> Vec<Step> {
    let changed = changes.iter().flat_map(FileChange::changed_keys).filter(|key| !keys::SERVER.matches(key));
    let for_keys = changed.filter_map(|key| settings::find(key)).map(|key| match key.reload {
        Reload::Restart => Step::Restart,
        Reload::NewConnections | Reload::Live | Reload::LiveInPods => Step::Reload,
    });
    let for_limit = changes.iter().any(FileChange::changes_memory_limit).then_some(Step::LoadMemoryLimit);
    let for_unit = changes.iter().any(FileChange::changes_unit).then_some(Step::LoadUnit);
    for_keys.chain(for_limit).chain(for_unit).collect()
}

/// Returns the command with which a person applies the changed settings.
fn activation(steps: &[Step]) -> Option<String> {
    const RESTART: &str = "Restart the server. Before the next machine, run `quorate status --wait`:";
    if steps.contains(&Step::LoadMemoryLimit) {
        Some(format!("{RESTART}\n  sudo systemctl daemon-reload && sudo systemctl restart quorate"))
    } else if steps.contains(&Step::Restart) {
        Some(format!("{RESTART}\n  sudo systemctl restart quorate"))
    } else {
        steps
            .contains(&Step::Reload)
            .then(|| "Apply the settings:\n  sudo systemctl reload quorate".to_owned())
    }
}

impl Destination {
    fn below(root: &Path) -> Destination {
        let config = below(root, CONFIG_DIR);
        let has_package = root.join("usr/lib/systemd/system").join(UNIT).exists();
        let units = (!has_package).then(|| root.join("etc/systemd/system"));
        let drop_ins = root.join(DROP_INS);
        Destination { root: root.to_owned(), records: config.join(".setup"), config, units, drop_ins }
    }

    /// Returns the data directories that the `zoo.cfg` at `path` names; the default ones if it cannot be read.
    fn dirs_in(&self, path: &Path) -> MemberDirs {
        MemberDirs::of(&files::read_config(path).ok().flatten().unwrap_or_default(), &self.root)
    }

    /// Fails if the machine has the configuration of another server.
    fn check_member(&self, label: &MemberLabel) -> anyhow::Result<()> {
        let (installed, dirs) = (self.config.join(LABEL), self.dirs_in(&self.config.join(CONFIG)));
        let data = dirs.data.display();
        if installed.exists() {
            let old: MemberLabel = files::read_json(&installed)?;
            ensure!(
                old.is_same_member(label),
                "this machine is member {} ({}) of {} ensemble {}, and {data} may have its only data; install that folder. \
                 If the administrator's folder is lost, see `quorate setup rebuild`. Only if the machine has left that \
                 ensemble, stop the server, and rename {} and {data}",
                old.member.id,
                old.member.host,
                if old.ensemble.id == label.ensemble.id { "the" } else { "another" },
                old.ensemble.name,
                self.config.display()
            );
        }
        Ok(())
    }

    /// Fails if the server would not start with the `zoo.cfg` that has this `text`, and warns of doubtful settings.
    fn check_settings(&self, folder: &Path, label: &MemberLabel, text: &str) -> anyhow::Result<()> {
        let path = self.config.join(CONFIG);
        let mut raw = RawConfig::parse(&path.display().to_string(), text)?;
        // The check has no host name to derive an id from.
        raw.take_from(&RawConfig::default(), |key| keys::MYID_OFFSET.matches(key));
        let read =
            |name: &str| anyhow::Ok((name.to_owned(), files::read_properties(&below(&self.root, name))?));
        let dynamic = raw.value(keys::DYNAMIC_CONFIG_FILE).map(read).transpose();
        let warnings =
            dynamic.and_then(|dynamic| check_text(&raw, label.member.id, dynamic)).with_context(|| {
                let (path, given) = (path.display(), folder.join(CONFIG));
                format!(
                    "the server would not start; correct {path}, or {} if that has the setting",
                    given.display()
                )
            })?;
        warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));

        // The installation creates the data directories.
        let dirs = MemberDirs::of(&files::parse_config(text, &path)?, &self.root);
        let audit_file = raw.value(keys::AUDIT_FILE).map(Path::new);
        let audit_dir = audit_file.and_then(Path::parent).map(|dir| match dir.is_absolute() {
            true => below(&self.root, dir),
            false => dirs.data.join(dir),
        });
        if let Some(dir) = audit_dir.filter(|dir| !dir.is_dir() && *dir != dirs.data && *dir != dirs.log) {
            let (dir, key) = (dir.display(), keys::AUDIT_FILE);
            eprintln!(
                "warning: {dir} is missing, so the server cannot start with its {key}; create it for the user {USER}"
            );
        }
        Ok(())
    }

    /// Returns the data directories that the server will use after the change `config`. Fails if they have the data of
    /// another server, or if the member's data seems to be elsewhere.
    fn check_dirs(
        &self,
        folder: &Path,
        label: &MemberLabel,
        config: &FileChange,
    ) -> anyhow::Result<MemberDirs> {
        let path = self.config.join(CONFIG);
        let dirs = MemberDirs::of(&files::parse_config(&config.result()?, &path)?, &self.root);
        dirs.check_owner(label.member.id)?;

        if let Some(keys) = config.left_out().map(listed) {
            let given = folder.join(CONFIG);
            let (shown, source) = (path.display(), given.display());
            ensure!(
                !dirs.is_vacated_for(&self.dirs_in(&given))?,
                "{source} changes {keys}, but the server would use the value in {shown}, and start without its data. If \
                 the data has moved, set {keys} in {shown} as in the folder; otherwise undo the folder's change. Then \
                 repeat this command"
            );
            eprintln!(
                "warning: kept {keys} in {shown}; to change it, stop the server, move the data and edit that file. \
                 Otherwise undo the change in {source}"
            );
        }

        if self.config.join(LABEL).exists() {
            dirs.check_not_moved(
                &self.dirs_in(&self.records.join("installed").join(CONFIG)),
                label.member.id,
            )?;
        } else {
            dirs.check_unused()?;
        }
        Ok(dirs)
    }

    /// Creates the directories for the files, those of secrets with this `group`. Returns whether one was missing.
    fn create_dirs(&self, label: &MemberLabel, group: Option<u32>) -> anyhow::Result<bool> {
        let drop_ins = label.ensemble.memory.as_ref().map(|_| &self.drop_ins);
        let mut is_changed = false;
        for dir in [Some(&self.config), self.units.as_ref(), drop_ins].into_iter().flatten() {
            is_changed |= create_dir(dir, 0o755, None, None)?;
        }
        for name in ["users", "apps"] {
            is_changed |= create_dir(&self.config.join(name), 0o750, None, group)?;
        }
        Ok(is_changed)
    }

    /// Installs the files. Returns whether anything has changed.
    fn apply(&self, changes: &[FileChange], group: Option<u32>, form: OutputFormat) -> anyhow::Result<bool> {
        let mut names = (1..u32::MAX).map(|number| self.records.join(format!("replaced-{number}")));
        let copies = names.find(|dir| !dir.exists()).context("no free name for the replaced files")?;
        let mut is_changed = false;
        for change in changes {
            is_changed |= change.apply(group, &copies, form)?;
        }

        // Forget the logins that were deleted by hand.
        let originals = self.records.join("installed/apps");
        for app in files::list(&originals)?.iter().filter(|app| !self.config.join("apps").join(app).exists())
        {
            files::remove(&originals.join(app))?;
            is_changed = true;
        }
        Ok(is_changed)
    }

    /// Records the settings of `folder` without its edits. Returns whether they are new.
    fn record_settings(&self, folder: &Path) -> anyhow::Result<bool> {
        let record = self.records.join(UNEDITED);
        let before = version_of(&record);
        if let Some(text) = files::read_optional(&folder.join(UNEDITED))? {
            files::write(&record, text)?;
        }
        Ok(version_of(&record) != before)
    }

    /// Returns the changes that install `folder`, in their order. Fails if it is an old copy.
    fn plan(
        &self,
        folder: &Path,
        label: &MemberLabel,
        older: OlderFolder,
    ) -> anyhow::Result<Vec<FileChange>> {
        let (mut texts, roster) = (read_folder(folder, label)?, &label.ensemble);
        if older == OlderFolder::Refuse {
            texts[0].1 = label_to_install(folder, &self.config, &self.records)?;
        }
        let obsolete = choose_key_stores(&mut texts, &self.config, older)?;
        let originals = self.records.join("installed");
        let unit = self.units.iter().map(|units| (units.join(UNIT), UNIT.to_owned(), UNIT_TEXT.to_owned()));
        let limit = roster.memory.iter().map(|size| {
            (
                self.drop_ins.join(MEMORY_LIMIT),
                MEMORY_LIMIT.to_owned(),
                format!("[Service]\nMemoryMax={size}\n"),
            )
        });
        let own = texts.into_iter().map(|(name, text)| (self.config.join(&name), name, text));
        let wanted = own
            .chain(unit)
            .chain(limit)
            .map(|(target, name, text)| FileChange::plan(name, text, target, &originals));

        let removed = roster.removed_apps.iter().map(|app| format!("apps/{app}")).chain(obsolete);
        let removed =
            removed.map(|name| FileChange::plan_removal(name.clone(), self.config.join(name), &originals));

        let (name, target) = (MEMBER_FILE.to_owned(), self.config.join(MEMBER_FILE));
        let next = match text_to_install(folder, &self.config, roster)? {
            Some(text) => FileChange::plan(name, text, target, &originals).map(Some),
            None => FileChange::plan_removal(name, target, &originals),
        };
        let backups = backups::installation::plan(folder, label, &self.root, &originals)?;
        wanted
            .chain(backups.into_iter().map(Ok))
            .chain(removed.chain([next]).filter_map(Result::transpose))
            .collect()
    }
}

/// Returns the names and texts of the files in a machine's folder, with the label first. Fails if the copy is incomplete.
fn read_folder(folder: &Path, label: &MemberLabel) -> anyhow::Result<Vec<(String, String)>> {
    let mut names = Vec::from([LABEL, "zoo.cfg", "token", "users/super"].map(str::to_owned));
    // A folder that was copied over its predecessor still has the removed logins.
    let apps = logins_in(folder)?
        .into_iter()
        .filter(|app| !label.ensemble.removed_apps.contains(backup_of(app).unwrap_or(app)));
    names.extend(apps.map(|app| format!("apps/{app}")));
    for (store, stem, _) in KEY_STORES.into_iter().filter(|_| label.ensemble.secure) {
        let (path, authority) = (folder.join(store), format!("{stem}.crt"));
        let pair = IssuedCertificate { certificate: files::read(&path)?, key: String::new() };
        TlsContext::of_pem(&pair, &files::read(&folder.join(&authority))?)
            .with_context(|| format!("cannot use {} with {authority}", path.display()))?;
        names.extend([store.to_owned(), authority]);
    }

    let read = |name: String| {
        let text = files::read(&folder.join(&name))?;
        ensure!(!text.trim().is_empty(), "{} is empty; copy the folder again", folder.join(&name).display());
        Ok((name, text))
    };
    names.into_iter().map(read).collect()
}

fn check_machine(label: &MemberLabel) -> anyhow::Result<()> {
    ensure!(query_id(&["-u"])? == Some(0), "only root can install a machine's folder; use sudo");

    // A machine need not know the name that the others use, so only the name of another member is a mistake.
    let name = nix::unistd::gethostname()?.to_string_lossy().to_ascii_lowercase();
    let is_here = |member: &Machine| match member.host.parse::<IpAddr>() {
        // Binding sends nothing, and works only for an own address.
        Ok(address) => UdpSocket::bind((address, 0)).is_ok(),
        Err(_) => member.host.split('.').next() == name.split('.').next(),
    };
    if !is_here(&label.member)
        && let Some(own) = label.ensemble.members.iter().find(|member| is_here(member))
    {
        bail!("this folder is for {}, but this machine is {}", label.member.host, own.host);
    }
    Ok(())
}

/// Creates the server's user if it is missing. Returns its id and that of its group.
fn create_user() -> anyhow::Result<(u32, u32)> {
    if query_id(&["-u", USER])?.is_none() {
        let options =
            ["--system", "--user-group", "--home-dir", DATA_DIR, "--shell", "/usr/sbin/nologin", USER];
        Command::new("useradd").args(options).status().context("cannot run useradd")?;
    }
    let ids = query_id(&["-u", USER])?.zip(server_group()?);
    ids.with_context(|| {
        format!("cannot create the user {USER}; create it with a group of its own, and try again")
    })
}

/// Returns the id of the server's group; `None` before the first installation.
pub fn server_group() -> anyhow::Result<Option<u32>> {
    query_id(&["-g", USER])
}

/// Runs `id`, which knows users that a statically linked program cannot look up. Returns `None` for an unknown user.
fn query_id(args: &[&str]) -> anyhow::Result<Option<u32>> {
    let output = Command::new("id").args(args).output().context("cannot run id")?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().parse().ok())
}
