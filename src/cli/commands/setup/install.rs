//! `quorate setup install` for the folder of a machine.
//!
//! Invariants:
//! * all checks come before the first change;
//! * the label changes first, so that an older folder is refused even after an interrupted run;
//! * the next passwords change last, so that a finished rotation never lacks its new password;
//! * the data directory gets nothing but a missing `myid`, and that only if it has no data.
//!
//! See also: the rules for each file (`installed_files`).

use std::fs::{self, Permissions};
use std::net::{IpAddr, UdpSocket};
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use quorate_base::settings::{self, Reload, keys};
use quorate_security::TlsContext;
use quorate_security::authority::IssuedCertificate;
use serde_json::json;

use super::credentials::{KEY_STORES, backup_of, logins_in};
use super::files;
use super::folders::UNEDITED;
use super::installed_files::{FileChange, MEMORY_LIMIT, UNIT};
use super::roster::{LABEL, Machine, MemberLabel};
use super::rotations::{MEMBER_FILE, text_to_install};
use super::settings::{CONFIG_DIR, DATA_DIR};
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::{explain, print_result};

pub const START: &str = "sudo systemctl enable --now quorate";
/// A copy of the package's unit, since the program is built from `src` alone. A test compares the two.
const UNIT_TEXT: &str = include_str!("quorate.service");
/// The user and the program that the unit names.
const USER: &str = "quorate";
const PROGRAM: &str = "/usr/bin/quorate";
/// The names in a data directory that are no sign of nodes or votes, also with the ending `.tmp` or `.old`.
const NOT_DATA: [&str; 6] =
    ["myid", "lost+found", "quorate.lock", "quorate-logins", "quorate-running", "quorate-sessions"];

/// What happens to a folder whose counter is below the installed one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OlderFolder {
    Refuse,
    Install,
}

/// The places of an installation.
struct Destination {
    config: PathBuf,
    /// The originals of the installed files, and the copies of replaced ones.
    records: PathBuf,
    data: PathBuf,
    /// `None` if the package has installed the unit.
    units: Option<PathBuf>,
    /// The additions to the unit.
    drop_ins: PathBuf,
}

/// Installs a machine's folder on this machine, or without owners below `root`.
pub fn install_member(
    folder: &Path,
    root: Option<&Path>,
    older: OlderFolder,
    form: OutputFormat,
) -> anyhow::Result<()> {
    let label: MemberLabel = files::read_json(&folder.join(LABEL))
        .context("expected a folder of `quorate setup new`, such as prod/zk1")?;
    let destination = Destination::below(root.unwrap_or(Path::new("/")));
    let plan = || {
        if root.is_none() {
            check_machine(&label)?;
        }
        label.ensemble.check_texts()?;
        destination.check_member(&label, older)?;
        destination.plan(folder, &label)
    };
    let changes = plan().context("nothing was changed")?;
    let (is_first, has_data) = (!destination.config.join(LABEL).exists(), destination.has_data()?);
    let had_config = destination.config.join("zoo.cfg").exists();

    let (user, group) = root.is_none().then(create_user).transpose()?.unzip();
    let Destination { config, records, data, units, drop_ins } = &destination;
    create_dir(config, 0o755, None, None)?;
    units.iter().try_for_each(|units| create_dir(units, 0o755, None, None))?;
    label.ensemble.memory.iter().try_for_each(|_| create_dir(drop_ins, 0o755, None, None))?;
    ["users", "apps"].iter().try_for_each(|name| create_dir(&config.join(name), 0o750, None, group))?;

    let _lock = files::lock(records)?;
    let copies =
        (1..u32::MAX).map(|number| records.join(format!("replaced-{number}"))).find(|dir| !dir.exists());
    let copies = copies.context("no free name for the replaced files")?;
    changes.iter().try_for_each(|change| change.apply(group, &copies, form))?;
    if let Some(text) = files::read_optional(&folder.join(UNEDITED))? {
        files::write(&records.join(UNEDITED), text)?;
    }

    let Machine { id, host, .. } = &label.member;
    let is_new_disk = prepare_data_dir(data, *id, user, group)?;
    if is_first && has_data {
        eprintln!(
            "warning: {} already has data; start the server only if that is this ensemble's. It keeps its ACLs and \
             its stored membership, so an open / and a plain client port stay open",
            data.display()
        );
    }
    warn_of_other_logins(folder, config)?;

    let has_news = changes.iter().any(FileChange::is_new);
    let result =
        json!({"ensemble": label.ensemble.name, "id": id, "host": host, "changed": has_news || is_new_disk});
    print_result(form, &result)?;
    explain!(form, "installed member {id} ({host}) of {}", label.ensemble.name)?;
    if is_first || is_new_disk {
        // Starting a service that runs does nothing, and succeeds.
        if had_config || has_data {
            explain!(form, "\nIf the previous server still runs, stop it:\n  sudo systemctl stop quorate")?;
        }
        explain!(form, "\nStart the server:\n  {START}")?;
        Ok(explain!(
            form,
            "\nThen run on the administrator's machine, which has the context:\n  quorate status"
        )?)
    } else if has_news {
        explain!(form, "a running server applies new certificates and logins within seconds")?;
        Ok(activation(&changes).iter().try_for_each(|step| explain!(form, "\n{step}"))?)
    } else {
        Ok(explain!(form, "this folder has nothing new; if you expected a change, copy it again")?)
    }
}

/// Creates the data directory and its `myid`, if they are missing. Returns whether `myid` was.
fn prepare_data_dir(data: &Path, id: u8, user: Option<u32>, group: Option<u32>) -> anyhow::Result<bool> {
    create_dir(data, 0o750, user, group)?;
    let my_id = data.join("myid");
    if my_id.exists() {
        return Ok(false);
    }
    files::write_as(&my_id, format!("{id}\n").as_bytes(), 0o644, group)?;

    // The directory may be a new mount point of root's.
    for path in [my_id, data.canonicalize()?] {
        lchown(&path, user, group).with_context(|| format!("cannot give {} to {USER}", path.display()))?;
    }
    Ok(true)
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

/// Returns what a running server needs to apply the changed settings. It has the membership from its ensemble.
fn activation(changes: &[FileChange]) -> Option<String> {
    const RESTART: &str = "Restart the server. Before the next machine, run `quorate status --wait`:";
    let changed = changes.iter().flat_map(FileChange::changed_keys).filter(|key| !keys::SERVER.matches(key));
    let reloads = Vec::from_iter(changed.filter_map(|key| Some(settings::find(key)?.reload)));
    if changes.iter().any(FileChange::changes_memory_limit) {
        Some(format!("{RESTART}\n  sudo systemctl daemon-reload && sudo systemctl restart quorate"))
    } else if reloads.contains(&Reload::Restart) {
        Some(format!("{RESTART}\n  sudo systemctl restart quorate"))
    } else {
        (!reloads.is_empty()).then(|| "Apply the settings:\n  sudo systemctl reload quorate".to_owned())
    }
}

impl Destination {
    fn below(root: &Path) -> Destination {
        let [config, data] = [CONFIG_DIR, DATA_DIR].map(|dir| root.join(dir.trim_start_matches('/')));
        let has_package = root.join("usr/lib/systemd/system").join(UNIT).exists();
        let units = (!has_package).then(|| root.join("etc/systemd/system"));
        let drop_ins = root.join("etc/systemd/system/quorate.service.d");
        Destination { records: config.join(".setup"), config, data, units, drop_ins }
    }

    fn has_data(&self) -> anyhow::Result<bool> {
        let is_data =
            |name: &String| !NOT_DATA.contains(&name.trim_end_matches(".tmp").trim_end_matches(".old"));
        Ok(files::list(&self.data)?.iter().any(is_data))
    }

    /// Fails if the machine has the configuration or the data of another server, or a newer folder.
    fn check_member(&self, label: &MemberLabel, older: OlderFolder) -> anyhow::Result<()> {
        let (installed, id, data) = (self.config.join(LABEL), label.member.id, self.data.display());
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
            let (installed, given) = (old.ensemble.counter, label.ensemble.counter);
            ensure!(
                older == OlderFolder::Install || label.ensemble.continues(&old.ensemble),
                "this folder (counter {given}) lacks changes of the installed one (counter {installed}), so it may have old \
                 logins and settings; copy the current one, or pass --force"
            );
        }

        match files::read_optional(&self.data.join("myid"))?.as_deref().map(str::trim) {
            Some(found) if found != id.to_string() => {
                bail!("{data}/myid has {found:?}, but this folder is for member {id}")
            }
            None if self.has_data()? => bail!(
                "{data} has data without a myid, as a single server does; the ensemble starts empty, so first save the \
                 nodes with `quorate export`. Then stop that server, rename the directory, and keep it"
            ),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the changes that install `folder`, in their order.
    fn plan(&self, folder: &Path, label: &MemberLabel) -> anyhow::Result<Vec<FileChange>> {
        let (texts, roster) = (read_folder(folder, label)?, &label.ensemble);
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

        let removed = roster.removed_apps.iter().map(|app| format!("apps/{app}"));
        let removed =
            removed.map(|name| FileChange::plan_removal(name.clone(), self.config.join(name), &originals));

        let (name, target) = (MEMBER_FILE.to_owned(), self.config.join(MEMBER_FILE));
        let next = match text_to_install(folder, &self.config, roster)? {
            Some(text) => FileChange::plan(name, text, target, &originals).map(Some),
            None => FileChange::plan_removal(name, target, &originals),
        };
        wanted.chain(removed.chain([next]).filter_map(Result::transpose)).collect()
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
    ensure!(Path::new(PROGRAM).exists(), "the service needs {PROGRAM}; run `sudo install quorate /usr/bin/`");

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
    let ids = query_id(&["-u", USER])?.zip(query_id(&["-g", USER])?);
    ids.with_context(|| {
        format!("cannot create the user {USER}; create it with a group of its own, and try again")
    })
}

/// Runs `id`, which knows users that a statically linked program cannot look up. Returns `None` for an unknown user.
fn query_id(args: &[&str]) -> anyhow::Result<Option<u32>> {
    let output = Command::new("id").args(args).output().context("cannot run id")?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().parse().ok())
}

/// Creates a directory, whatever the umask is. An existing one stays as it is.
fn create_dir(dir: &Path, mode: u32, user: Option<u32>, group: Option<u32>) -> anyhow::Result<()> {
    if dir.exists() {
        return Ok(());
    }
    fs::create_dir_all(dir)
        .and_then(|()| fs::set_permissions(dir, Permissions::from_mode(mode)))
        .and_then(|()| lchown(dir, user, group))
        .with_context(|| format!("cannot create {}", dir.display()))
}
