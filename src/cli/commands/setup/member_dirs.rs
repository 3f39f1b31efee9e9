//! The data directories of a member, as `quorate setup install` finds and prepares them.
//!
//! Invariants:
//! * they get nothing but the ensemble's id and a missing `myid`, the latter only if `dataDir` has no data;
//! * an existing directory keeps its owner and mode, except the unit's own, which systemd gives to the server anyway.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use quorate_api::backup_schedule::RESULT_FILE;
use quorate_base::settings::{Key, ZooCfg, keys};
use quorate_storage::ENSEMBLE_ID_FILE;

use super::files;
use super::settings::DATA_DIR;

/// The names in a data directory that are no sign of nodes or votes, also with the ending `.tmp` or `.old`.
const NOT_DATA: [&str; 9] = [
    "myid",
    ENSEMBLE_ID_FILE,
    RESULT_FILE,
    "lost+found",
    "quorate.lock",
    "quorate-logins",
    "quorate-running",
    "quorate-sessions",
    "quorate-token",
];

/// The `dataDir` and the `dataLogDir` of a `zoo.cfg`.
pub struct MemberDirs {
    pub data: PathBuf,
    pub log: PathBuf,
    /// Whether `data` is the unit's `StateDirectory`.
    is_state_directory: bool,
    root: PathBuf,
}

impl MemberDirs {
    pub fn of(config: &ZooCfg, root: &Path) -> MemberDirs {
        let dir = |key: &Key| config.value(key).filter(|dir| !dir.is_empty()).map(|dir| below(root, dir));
        let default = below(root, DATA_DIR);
        let data = dir(keys::DATA_DIR).unwrap_or_else(|| default.clone());
        let log = dir(keys::DATA_LOG_DIR).unwrap_or_else(|| data.clone());
        MemberDirs { is_state_directory: data == default, data, log, root: root.to_owned() }
    }

    /// Returns whether `dataDir` has more than leftovers, and than the way to `dataLogDir`.
    pub fn has_data(&self) -> anyhow::Result<bool> {
        let is_data = |name: &String| {
            !NOT_DATA.contains(&name.trim_end_matches(".tmp").trim_end_matches(".old"))
                && !self.log.starts_with(self.data.join(name))
        };
        Ok(files::list(&self.data)?.iter().any(is_data))
    }

    pub fn has_logs(&self) -> anyhow::Result<bool> {
        Ok(files::list(&self.log.join("version-2"))?.iter().any(|name| name.starts_with("log.")))
    }

    /// Returns whether the disk is new, or the data has left it.
    pub fn lacks_my_id(&self) -> bool {
        !self.data.join("myid").exists()
    }

    /// Returns whether the server would find these directories empty, as after a move of its files to `other`.
    pub fn is_vacated_for(&self, other: &MemberDirs) -> anyhow::Result<bool> {
        Ok(self.lacks_my_id()
            || !self.log.exists()
            || (!self.has_data()? && other.has_data()?)
            || (!self.has_logs()? && other.has_logs()?))
    }

    /// Fails if the directories are those of another server than member `id`.
    pub fn check_owner(&self, id: u8) -> anyhow::Result<()> {
        for path in [&self.data, &self.log].map(|dir| dir.join("myid")) {
            if let Some(found) = files::read_optional(&path)?.filter(|text| text.trim() != id.to_string()) {
                bail!("{} has {:?}, but this folder is for member {id}", path.display(), found.trim());
            }
        }
        Ok(())
    }

    /// Fails if a server without a `myid` has used the directories before the first installation, or if their disks are
    /// not mounted, and would later hide the data.
    pub fn check_unused(&self) -> anyhow::Result<()> {
        [&self.data, &self.log].into_iter().try_for_each(|dir| check_mounted(dir, &self.root))?;
        ensure!(
            !(self.lacks_my_id() && self.has_data()?),
            "{} has data without a myid, as a single server does; the ensemble starts empty, so first save the nodes with \
             `quorate export`. Then stop that server, rename the directory, and keep it",
            self.data.display()
        );
        ensure!(
            !(self.lacks_my_id() && self.has_logs()?),
            "{} has the logs of another server; stop that server, rename the directory, and keep it",
            self.log.display()
        );
        Ok(())
    }

    /// Fails unless the `dataDir` of the installed member `id` has its `myid`, or can only be a new disk. `first` are the
    /// directories that its folder names.
    pub fn check_not_moved(&self, first: &MemberDirs, id: u8) -> anyhow::Result<()> {
        let (data, old) = (self.data.display(), first.data.display());
        if !self.lacks_my_id() {
            return Ok(());
        }
        ensure!(
            !self.has_data()?,
            "{data} has data without a myid; if that is this member's current data, write {id} into {data}/myid"
        );
        ensure!(
            first.lacks_my_id() || !first.has_data()?,
            "the server would start with the empty {data}, while {old} has data. If that is current, move it there, or \
             correct dataDir. If it is an older copy, rename it"
        );
        ensure!(
            self.is_state_directory || self.data.exists(),
            "{data} is missing; mount its disk, or correct dataDir. Only if this member's data is lost, create that \
             directory for the user quorate"
        );
        Ok(())
    }

    /// Creates the directories and the `myid` of member `id`, if they are missing. Returns whether one was.
    pub fn prepare(&self, id: u8, user: Option<u32>, group: Option<u32>) -> anyhow::Result<bool> {
        let mut is_changed = create_dir(&self.data, 0o750, user, group)?;
        if self.lacks_my_id() {
            let my_id = self.data.join("myid");
            files::write_as(&my_id, format!("{id}\n").as_bytes(), 0o644, group)?;

            // The directory may be a new mount point of root's.
            let dir = self.is_state_directory.then(|| self.data.canonicalize()).transpose()?;
            for path in dir.into_iter().chain([my_id]) {
                lchown(&path, user, group)
                    .with_context(|| format!("cannot change the owner of {}", path.display()))?;
            }
            is_changed = true;
        }

        // An empty directory must not take the place of logs that are on an unmounted volume.
        if !self.has_data()? {
            is_changed |= create_dir(&self.log, 0o750, user, group)?;
        } else if !self.log.exists() {
            eprintln!(
                "warning: {} is missing; mount its disk, or correct dataLogDir. Only if the logs are lost, create that \
                 directory for the user quorate",
                self.log.display()
            );
        }
        Ok(is_changed)
    }

    /// Gives the member its ensemble's `id`, which the server reads at its next start. Returns whether that was missing.
    pub fn label(&self, id: &str, user: Option<u32>, group: Option<u32>) -> anyhow::Result<bool> {
        let path = self.data.join(ENSEMBLE_ID_FILE);
        let found = files::read_optional(&path)?;
        if found.as_ref().is_some_and(|found| found.trim() == id) {
            return Ok(false);
        }

        if found.is_some() && self.has_data()? {
            eprintln!(
                "warning: {} had the id of another ensemble; if the other members have that one, too, install their \
                 folders, and then restart all members together",
                path.display()
            );
        }
        files::write_as(&path, format!("{id}\n").as_bytes(), 0o640, group)?;
        lchown(&path, user, group)
            .with_context(|| format!("cannot change the owner of {}", path.display()))?;
        Ok(true)
    }

    /// Returns the directories whose mode does not let this user and group write.
    pub fn read_only_for(&self, user: u32, group: u32) -> Vec<&Path> {
        let mut dirs = vec![&*self.data, &*self.log];
        dirs.dedup();
        dirs.retain(|dir| is_read_only(dir, user, group));
        dirs
    }
}

/// Returns whether a directory exists, and its mode does not let this user and group write.
pub fn is_read_only(dir: &Path, user: u32, group: u32) -> bool {
    let Ok(found) = dir.metadata() else { return false };
    let shift = if found.uid() == user {
        6
    } else if found.gid() == group {
        3
    } else {
        0
    };
    (found.mode() >> shift) & 0o3 != 0o3
}

/// Fails if the `/etc/fstab` below `root` has a volume for `dir` that is not mounted.
pub fn check_mounted(dir: &Path, root: &Path) -> anyhow::Result<()> {
    // Both tables have the mount point in their second column.
    let mount_points = |table: &Path| {
        let text = String::from_utf8_lossy(&fs::read(table).unwrap_or_default()).into_owned();
        let rows = text.lines().filter(|line| !line.trim_start().starts_with('#'));
        let points =
            rows.filter_map(|line| line.split_whitespace().nth(1)).filter(|point| point.starts_with('/'));
        Vec::from_iter(points.map(|point| PathBuf::from(point.replace(r"\040", " "))))
    };
    let mounted = mount_points(Path::new("/proc/self/mounts"));

    let expected = mount_points(&root.join("etc/fstab")).into_iter().filter(|point| point.parent().is_some());
    for point in expected.map(|point| below(root, point)).filter(|point| dir.starts_with(point)) {
        let is_mounted = point.canonicalize().is_ok_and(|point| mounted.contains(&point));
        ensure!(is_mounted, "{} is in /etc/fstab, but is not mounted; mount it", point.display());
    }
    Ok(())
}

/// Returns the place below `root` of a path in a member's settings. The service runs in `/`, where `..` leads nowhere.
pub fn below(root: &Path, path: impl AsRef<Path>) -> PathBuf {
    let mut inside = PathBuf::new();
    for component in path.as_ref().components() {
        match component {
            Component::Normal(name) => inside.push(name),
            Component::ParentDir => drop(inside.pop()),
            Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
        }
    }
    root.join(inside)
}

/// Creates a directory and its parents, whatever the umask is. Returns whether it was missing; if not, it stays as it is.
pub fn create_dir(dir: &Path, mode: u32, user: Option<u32>, group: Option<u32>) -> anyhow::Result<bool> {
    if dir.exists() {
        return Ok(false);
    }
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        create_dir(parent, 0o755, None, None)?;
    }
    fs::create_dir_all(dir)
        .and_then(|()| fs::set_permissions(dir, Permissions::from_mode(mode)))
        .and_then(|()| lchown(dir, user, group))
        .with_context(|| format!("cannot create {}", dir.display()))?;
    Ok(true)
}
