//! Finds the configuration and the data in the places of the three images.
//!
//! Invariants:
//! * data in two places stops the start, since either may be the one that is wanted;
//! * a new server uses a volume of the user rather than an anonymous one, and a new log is never on a worse one than
//!   the data.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::{AccessFlags, access};

use super::mounts::Mounts;
use super::variables::Environment;
use crate::config::{ConfigError, Setting};
use crate::exit::Failure;
use quorate_base::settings::keys;

/// The directories for data and log: of Docker's library, of Bitnami, of Confluent.
pub(super) const LAYOUTS: [(&str, &str); 3] = [
    ("data", "datalog"),
    ("bitnami/zookeeper/data", "bitnami/zookeeper/dataLog"),
    ("var/lib/zookeeper/data", "var/lib/zookeeper/log"),
];
/// The directories that may have a `zoo.cfg`.
const CONFIG_DIRS: [&str; 2] = ["conf", "opt/bitnami/zookeeper/conf"];

/// Returns the directories in which to look for `zoo.cfg` and `java.env`.
pub(super) fn config_dirs(environment: &mut Environment, root: &Path) -> Vec<PathBuf> {
    match environment.take("ZOO_CONF_DIR").or_else(|| environment.take("ZOOCFGDIR")) {
        Some(dir) => vec![dir.into()],
        None => CONFIG_DIRS.map(|dir| root.join(dir)).into(),
    }
}

/// Returns the settings `dataDir` and `dataLogDir`.
pub(super) fn data_dirs(environment: &mut Environment, root: &Path) -> Result<(Setting, Setting), Failure> {
    let mounts = Mounts::read(root);
    let layouts = LAYOUTS.map(|(data, log)| (root.join(data), root.join(log)));

    let (data_dir, log_dir) = match environment.take("ZOO_DATA_DIR") {
        Some(dir) => {
            // The log is in the place of the same layout, unless that of Docker's library has it.
            let own = layouts.iter().find(|(data, log)| {
                data == Path::new(&dir) && (has_files(log, "log.") || mounts.is_user_mount(log))
            });
            let own = own.filter(|_| !has_files(&layouts[0].1, "log."));
            (PathBuf::from(dir), own.unwrap_or(&layouts[0]).1.clone())
        }
        None => {
            // Existing data decides the layout. For a new server a mounted volume does.
            let in_use = Vec::from_iter(
                layouts.iter().filter(|(data, log)| has_files(data, "") || has_files(log, "log.")),
            );
            if let [one, other, ..] = in_use[..] {
                let expected = format!(
                    "the data to use, since there is some in {} and in {}",
                    one.0.display(),
                    other.0.display()
                );
                return Err(ConfigError::new("environment", "ZOO_DATA_DIR", None, expected).into());
            }

            let mounted = layouts.iter().find(|(data, _)| mounts.is_persistent(data));
            in_use.first().copied().or(mounted).unwrap_or(&layouts[0]).clone()
        }
    };

    // The log stays where it is. A new one gets a directory of its own only if that is a volume of the user.
    let has_volume = mounts.is_user_mount(&log_dir) && !mounts.is_opaque;
    let is_apart = !has_files(&data_dir, "log.") && (has_files(&log_dir, "log.") || has_volume);
    let usual = || if is_apart { log_dir.clone() } else { data_dir.clone() };
    let log_dir = environment.take("ZOO_DATA_LOG_DIR").map_or_else(usual, PathBuf::from);

    let setting = |key, dir: &Path| Setting::without_line("container", key, &dir.to_string_lossy());
    Ok((setting(keys::DATA_DIR.name, &data_dir), setting(keys::DATA_LOG_DIR.name, &log_dir)))
}

/// Returns whether a server has left files in a directory whose names begin with `prefix`. Files that this user may not
/// list count.
pub(super) fn has_files(dir: &Path, prefix: &str) -> bool {
    has_file(dir, |name| name.starts_with(prefix))
}

/// Like [`has_files`], for any condition on the name.
pub(super) fn has_file(dir: &Path, is_meant: impl Fn(&str) -> bool) -> bool {
    match fs::read_dir(dir.join("version-2")) {
        Ok(entries) => entries.flatten().any(|entry| is_meant(&entry.file_name().to_string_lossy())),
        Err(error) => error.kind() == std::io::ErrorKind::PermissionDenied,
    }
}

/// Creates a directory if it is missing. Fails with the remedy if this user cannot write it, or its `version-2`.
pub(super) fn create_writable(dir: &Path) -> Result<(), Failure> {
    // A failure shows below, at the closest directory that exists.
    drop(quorate_storage::create_data_dir(dir));
    let existing = dir.join("version-2");
    let existing = existing.ancestors().filter(|path| path.exists());
    let mut checked = existing.enumerate().take_while(|(index, path)| *index == 0 || *path == dir);

    let Some((_, closed)) = checked.find(|(_, path)| access(*path, AccessFlags::W_OK).is_err()) else {
        return Ok(());
    };
    if access(closed, AccessFlags::W_OK) == Err(nix::errno::Errno::EROFS) {
        let text = "cannot write this directory: the file system is read-only; mount a writable volume here";
        return Err(ConfigError::new(dir.to_string_lossy(), "", None, text).into());
    }
    let owner = closed.metadata().map_or(0, |metadata| metadata.uid());
    let text = format!(
        "cannot write this directory: run the container with --user {owner}, or change the owner of the volume"
    );
    Err(ConfigError::new(closed.to_string_lossy(), "", None, text).into())
}
