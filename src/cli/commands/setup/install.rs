//! `quorate setup install` for the folder of a machine.
//!
//! Invariants:
//! * all checks come before the first change;
//! * the data directory gets nothing but a missing `myid`, and that only if it has no data.
//!
//! See also: the rules for each file (`installed_files`).

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::{IpAddr, UdpSocket};
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use quorate_security::TlsContext;
use quorate_security::authority::IssuedCertificate;
use serde_json::json;

use super::credentials::KEY_STORES;
use super::files;
use super::installed_files::{FileChange, UNIT};
use super::roster::{LABEL, Machine, MemberLabel};
use super::settings::{CONFIG_DIR, DATA_DIR};
use crate::commands::data_dirs::OutputFormat;
use crate::terminal::result_output::{explain, print_result};

pub const START: &str = "sudo systemctl enable --now quorate";
/// A copy of the package's unit, since the program is built from `src` alone. A test compares the two.
const UNIT_TEXT: &str = include_str!("quorate.service");
/// The user and the program that the unit names.
const USER: &str = "quorate";
const PROGRAM: &str = "/usr/bin/quorate";

/// The places of an installation.
struct Destination {
    config: PathBuf,
    /// The originals of the installed files, and the copies of replaced ones.
    records: PathBuf,
    data: PathBuf,
    /// `None` if the package has installed the unit.
    units: Option<PathBuf>,
}

/// Installs a machine's folder on this machine, or without owners below `root`.
pub fn install_member(folder: &Path, root: Option<&Path>, form: OutputFormat) -> anyhow::Result<()> {
    let label: MemberLabel = files::read_json(&folder.join(LABEL))
        .context("expected a folder of `quorate setup new`, such as prod/zk1")?;
    let destination = Destination::below(root.unwrap_or(Path::new("/")));
    let plan = || {
        if root.is_none() {
            check_machine(&label)?;
        }
        destination.check_member(&label)?;
        destination.plan(read_folder(folder, &label)?)
    };
    let changes = plan().context("nothing was changed")?;
    let (is_first, has_data) = (!destination.config.join(LABEL).exists(), destination.has_data()?);
    let had_config = destination.config.join("zoo.cfg").exists();

    let (user, group) = root.is_none().then(create_user).transpose()?.unzip();
    let Destination { config, records, data, units } = &destination;
    create_dir(config, 0o755, None, None)?;
    units.iter().try_for_each(|units| create_dir(units, 0o755, None, None))?;
    ["users", "apps"].iter().try_for_each(|name| create_dir(&config.join(name), 0o750, None, group))?;

    let _lock = files::lock(records)?;
    let copies =
        (1..u32::MAX).map(|number| records.join(format!("replaced-{number}"))).find(|dir| !dir.exists());
    let copies = copies.context("no free name for the replaced files")?;
    changes.iter().try_for_each(|change| change.apply(group, &copies, form))?;

    let (Machine { id, host, .. }, my_id) = (&label.member, data.join("myid"));
    create_dir(data, 0o750, user, group)?;
    let is_new_disk = !my_id.exists();
    if is_new_disk {
        files::write_as(&my_id, format!("{id}\n").as_bytes(), 0o644, group)?;
        // The directory may be a new mount point of root's.
        for path in [my_id, data.canonicalize()?] {
            lchown(&path, user, group)
                .with_context(|| format!("cannot give {} to {USER}", path.display()))?;
        }
    }

    if is_first && has_data {
        eprintln!(
            "warning: {} already has data; start the server only if that is this ensemble's. It keeps its ACLs and \
             its stored membership, so an open / and a plain client port stay open",
            data.display()
        );
    }
    // The folder may be an old copy, so a login that it lacks is not removed.
    let apps = config.join("apps");
    for app in files::list(&apps)?.iter().filter(|app| !folder.join("apps").join(app).exists()) {
        eprintln!(
            "warning: {app} is not in this folder, but can still log in; to end that, delete {}",
            apps.join(app).display()
        );
    }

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
        Ok(explain!(form, "a running server applies new certificates and logins within seconds")?)
    } else {
        Ok(explain!(form, "this folder has nothing new; if you expected a change, copy it again")?)
    }
}

impl Destination {
    fn below(root: &Path) -> Destination {
        let [config, data] = [CONFIG_DIR, DATA_DIR].map(|dir| root.join(dir.trim_start_matches('/')));
        let has_package = root.join("usr/lib/systemd/system").join(UNIT).exists();
        let units = (!has_package).then(|| root.join("etc/systemd/system"));
        Destination { records: config.join(".setup"), config, data, units }
    }

    fn has_data(&self) -> anyhow::Result<bool> {
        Ok(files::list(&self.data)?.iter().any(|name| name != "myid" && name != "lost+found"))
    }

    /// Fails if the machine has the configuration or the data of another server.
    fn check_member(&self, label: &MemberLabel) -> anyhow::Result<()> {
        let (installed, id, data) = (self.config.join(LABEL), label.member.id, self.data.display());
        if installed.exists() {
            let old: MemberLabel = files::read_json(&installed)?;
            ensure!(
                old.is_same_member(label),
                "this machine is member {} ({}) of {} ensemble {}; install that folder, or stop the server and move \
                 {} and {data} away",
                old.member.id,
                old.member.host,
                if old.ensemble.id == label.ensemble.id { "the" } else { "another" },
                old.ensemble.name,
                self.config.display()
            );
        }

        match files::read_optional(&self.data.join("myid"))?.as_deref().map(str::trim) {
            Some(found) if found != id.to_string() => {
                bail!("{data}/myid has {found:?}, but this folder is for member {id}")
            }
            None if self.has_data()? => bail!(
                "{data} has data without a myid, as a single server does; stop that server, and move the directory \
                 away. The ensemble starts empty, so first save the nodes that you need with `quorate export`"
            ),
            Some(_) | None => Ok(()),
        }
    }

    fn plan(&self, texts: BTreeMap<String, String>) -> anyhow::Result<Vec<FileChange>> {
        let originals = self.records.join("installed");
        let unit = self.units.iter().map(|units| (units.join(UNIT), UNIT.to_owned(), UNIT_TEXT.to_owned()));
        let wanted = texts.into_iter().map(|(name, text)| (self.config.join(&name), name, text)).chain(unit);
        wanted.map(|(target, name, text)| FileChange::plan(name, text, target, &originals)).collect()
    }
}

/// Returns the files of a machine's folder by name. Fails if the copy is incomplete.
fn read_folder(folder: &Path, label: &MemberLabel) -> anyhow::Result<BTreeMap<String, String>> {
    let mut names = Vec::from([LABEL, "zoo.cfg", "token", "users/super"].map(str::to_owned));
    names.extend(files::list(&folder.join("apps"))?.iter().map(|app| format!("apps/{app}")));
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
