//! The mounts of a container, and which of them outlive it.
//!
//! See also: the choice of the directories (`layout`), what contradicts that choice (`survey`).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The paths at which a runtime creates anonymous volumes, as in the Dockerfile.
const IMAGE_VOLUMES: [&str; 4] = ["data", "datalog", "var/lib/zookeeper/data", "var/lib/zookeeper/log"];
/// Directories whose mounts are the runtime's own.
const SYSTEM_DIRS: [&str; 3] = ["/proc", "/sys", "/dev"];

#[derive(Clone, Copy, Debug)]
struct Mount {
    is_anonymous: bool,
    is_read_only: bool,
}

/// The mounts of this process, without the root and those of the system.
#[derive(Clone, Debug)]
pub(super) struct Mounts {
    by_target: BTreeMap<PathBuf, Mount>,
    /// Whether the runtime hides the sources, as gVisor does: all volumes of the image then seem to be the user's.
    pub(super) is_opaque: bool,
}

impl Mounts {
    pub(super) fn read(root: &Path) -> Mounts {
        let parse = |line: &str| {
            // From its fourth field on, `mountinfo` has the source's directory, the mount point and the options.
            let mut fields = line.split(' ').skip(3);
            let (source, target) = (fields.next()?, fields.next()?.replace("\\040", " "));
            let is_read_only = fields.next()?.split(',').any(|option| option == "ro");
            let is_system =
                target == "/" || SYSTEM_DIRS.iter().any(|dir| Path::new(&target).starts_with(dir));
            let mount = Mount { is_anonymous: is_anonymous(source), is_read_only };
            (!is_system).then(|| (root.join(target.trim_start_matches('/')), mount))
        };
        let table = fs::read(root.join("proc/self/mountinfo")).unwrap_or_default();
        let by_target = String::from_utf8_lossy(&table).lines().filter_map(parse).collect();

        let mut mounts = Mounts { by_target, is_opaque: false };
        mounts.is_opaque = IMAGE_VOLUMES.iter().all(|dir| mounts.is_user_mount(&root.join(dir)));
        mounts
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = &Path> {
        self.by_target.keys().map(PathBuf::as_path)
    }

    /// Returns the innermost mount point above `path`: an anonymous volume hides a part of the volume around it.
    pub(super) fn target_of<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        path.ancestors().find(|dir| self.by_target.contains_key(*dir))
    }

    /// Returns whether the user has mounted something at exactly this path.
    pub(super) fn is_user_mount(&self, path: &Path) -> bool {
        self.by_target.get(path).is_some_and(|mount| !mount.is_anonymous)
    }

    /// Returns whether `path` is on a mount of the user.
    pub(super) fn is_persistent(&self, path: &Path) -> bool {
        self.target_of(path).is_some_and(|target| self.is_user_mount(target))
    }

    pub(super) fn is_read_only(&self, path: &Path) -> bool {
        self.target_of(path).is_some_and(|target| self.by_target[target].is_read_only)
    }
}

/// Returns whether a source has a runtime's random name. The path begins at the root of its file system, which may be
/// the directory of the volumes itself.
fn is_anonymous(source: &str) -> bool {
    let is_volume = source.ends_with("/_data") || source.contains("/volumes/");
    let name = source.trim_end_matches("/_data").rsplit('/').next().unwrap_or_default();
    is_volume && name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}
