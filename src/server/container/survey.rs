//! Looks for data, settings and members that the server of a container would ignore.
//!
//! Invariants:
//! * a server without data does not start beside them, and one with data only warns;
//! * nothing that is found here is used: the user says what is meant.
//!
//! See also: the places that are understood (`layout`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::layout::{LAYOUTS, has_file, has_files};
use super::mounts::Mounts;
use crate::config::{ConfigError, RawConfig};
use crate::exit::Failure;
use crate::startup::config_pointer::has_peers;
use crate::startup::load::absolute;
use quorate_base::settings::keys;
use quorate_storage::LOCK_FILE;

/// How far below a mount point data is looked for, and in how many entries. A large volume must not delay the start.
const DEPTH_MAX: usize = 3;
const ENTRIES_MAX: usize = 2_000;
/// Parts of paths that mark a copy. A recovery sets data aside in `stale-TIME`.
const COPY_WORDS: [&str; 4] = ["backup", "restore", ".bak", "/stale-"];
/// The variables in which other images have the number of members.
const MEMBER_COUNTS: [&str; 4] = ["SERVER_COUNT", "ZK_REPLICAS", "ZK_SERVERS", "ZOO_REPLICAS"];

/// The surroundings of a server, and the settings that it would run with.
pub(crate) struct Survey<'a> {
    raw: &'a RawConfig,
    variables: BTreeMap<String, String>,
    mounts: Mounts,
    data_dir: PathBuf,
    log_dir: PathBuf,
}

impl Survey<'_> {
    pub(crate) fn of_process(raw: &RawConfig) -> Survey<'_> {
        let data_dir = absolute(raw.value(keys::DATA_DIR).unwrap_or_default());
        let log_dir = raw.value(keys::DATA_LOG_DIR).map_or_else(|| data_dir.clone(), absolute);
        let (variables, mounts) = (super::process_variables(), Mounts::read(Path::new("/")));
        Survey { raw, variables, mounts, data_dir, log_dir }
    }

    /// Returns the warnings for a server that may start.
    pub(crate) fn check(&self) -> Result<Vec<String>, Failure> {
        let (mut doubts, mut warnings) = (Vec::from_iter(self.ignored_members()), Vec::new());
        let mut has_data = self.has_data();

        // `zkServer.sh` also runs outside the image, where the mounts are the disks of a whole machine.
        if self.is_guessed(keys::DATA_DIR.name, "ZOO_DATA_DIR") || is_in_image() {
            let (aside, dirs): (Vec<_>, Vec<_>) =
                self.ignored_data().into_iter().partition(|dir| self.is_set_aside(dir));
            let is_log_hidden =
                self.hidden_volume(&self.log_dir).is_some() && !has_files(&self.log_dir, "log.");
            has_data &= !is_log_hidden && !dirs.iter().any(|dir| self.is_missed_log(dir));

            warnings.extend(self.data_advice(&aside));
            doubts.extend(self.data_advice(&dirs).or_else(|| self.uncertain_volume()));
            doubts.extend(self.ignored_settings());
            warnings.extend(self.volatile_part());
            warnings.extend(self.absent_log());
        }

        if !has_data && !doubts.is_empty() {
            return Err(refusal(doubts));
        }
        Ok([doubts, warnings].concat())
    }

    /// Like [`Survey::check`], for a configuration on the command line. Nothing is guessed then, but the volumes of the
    /// image may still hide the user's.
    pub(crate) fn check_named(&self) -> Result<Vec<String>, Failure> {
        let hidden = self.hidden_volume(&self.data_dir).or_else(|| self.hidden_volume(&self.log_dir));
        let doubts = Vec::from_iter(hidden.filter(|_| is_in_image()));
        if doubts.is_empty() || self.has_data() { Ok(doubts) } else { Err(refusal(doubts)) }
    }

    /// Returns a warning if ZooKeeper has left snapshots, but no log. Storage notices the loss of Quorate's own log.
    fn absent_log(&self) -> Option<String> {
        let is_taken_over = has_files(&self.data_dir, "snapshot.") && !self.data_dir.join(LOCK_FILE).exists();
        (is_taken_over && !has_files(&self.log_dir, "log.")).then(|| {
            format!(
                "{} has snapshots, but no log was found, so later writes are missing: if the old container had a log, \
                 stop this one before clients write, and mount that log",
                self.data_dir.display()
            )
        })
    }

    /// Fails if a tool would put new data on a volume that may not be the user's.
    pub(crate) fn check_volume(&self) -> Result<(), Failure> {
        self.uncertain_volume().filter(|_| !self.has_data()).map_or(Ok(()), |text| Err(refusal(vec![text])))
    }

    /// Returns whether the server has a txn. Every first start writes `snapshot.0`.
    fn has_data(&self) -> bool {
        has_files(&self.log_dir, "log.")
            || has_file(&self.data_dir, |name| name.starts_with("snapshot.") && name != "snapshot.0")
    }

    fn is_guessed(&self, key: &str, variable: &str) -> bool {
        let is_set = |name: &str| self.variables.get(name).is_some_and(|value| !value.is_empty());
        self.raw.setting(key).is_some_and(|setting| setting.file == "container")
            && !is_set(variable)
            && !is_set(&format!("{variable}_FILE"))
    }

    /// Returns whether `dir` seems to have the log of this server's snapshots, which alone lack writes.
    fn is_missed_log(&self, dir: &Path) -> bool {
        self.is_guessed(keys::DATA_LOG_DIR.name, "ZOO_DATA_LOG_DIR")
            && has_files(&self.data_dir, "snapshot.")
            && !has_files(&self.log_dir, "log.")
            && !has_files(dir, "snapshot.")
    }

    /// Returns whether an administrator may have moved this server's old data to `dir`, so that it starts empty.
    fn is_set_aside(&self, dir: &Path) -> bool {
        let has_used = |own: &&PathBuf| dir.starts_with(own) && own.join(LOCK_FILE).exists();
        [&self.data_dir, &self.log_dir].iter().any(has_used) && !self.is_missed_log(dir)
    }

    /// Returns a line if `dir` is below a volume of the user, but on an anonymous one, which may cover data.
    fn hidden_volume(&self, dir: &Path) -> Option<String> {
        let volume = dir.ancestors().find(|above| self.mounts.is_user_mount(above))?;
        let remedy = match self.has_data() && has_files(&self.log_dir, "log.") {
            true => "stop the server, copy that directory into a volume, and mount it exactly there",
            false => "mount yours at /data instead, and change any setting that names the old path",
        };
        (!self.mounts.is_persistent(dir)).then(|| {
            format!(
                "an anonymous volume hides {} in your volume at {}: {remedy}",
                dir.display(),
                volume.display()
            )
        })
    }

    /// Returns the mounted directories with data that may be meant for this server.
    fn ignored_data(&self) -> Vec<PathBuf> {
        let own = [&self.data_dir, &self.log_dir];
        let is_persistent = self.mounts.is_persistent(&self.data_dir);
        let is_named = !self.is_guessed(keys::DATA_DIR.name, "ZOO_DATA_DIR");

        let is_explained = |dir: &Path| {
            let is_nested = own.iter().any(|own| dir.starts_with(own) || own.starts_with(dir));
            let is_same_volume =
                own.iter().any(|own| self.mounts.target_of(own) == self.mounts.target_of(dir));

            // Members may share a volume, with a directory for each.
            let is_of_neighbour = is_same_volume && is_named && !is_nested && !self.is_missed_log(dir);
            let is_archive = is_persistent && self.mounts.is_read_only(dir);
            is_of_neighbour || is_archive || own.iter().any(|own| is_same_file(own, dir))
        };
        let found: BTreeSet<PathBuf> = self.mounts.targets().flat_map(find_data).collect();
        found.into_iter().filter(|dir| !is_explained(dir)).collect()
    }

    fn data_advice(&self, dirs: &[PathBuf]) -> Option<String> {
        let data = dirs.iter().find(|dir| has_files(dir, "snapshot."));
        let log = data.filter(|dir| has_files(dir, "log."));
        let log = log.or_else(|| dirs.iter().find(|dir| !has_files(dir, "snapshot.")));
        data.or(log)?;

        let (keys, place) = match self.raw.file() {
            "" => (["ZOO_DATA_DIR", "ZOO_DATA_LOG_DIR"], String::new()),
            file => ([keys::DATA_DIR.name, keys::DATA_LOG_DIR.name], format!(" in {file}")),
        };
        let settings = keys.iter().zip([data, log]);
        let settings = settings.filter_map(|(key, dir)| Some(format!("{key}={}", dir?.display())));
        Some(format!(
            "the data in {} is not used, since this server's directory is {}: to use it, set {}{place}. If it is not this \
             server's, mount it at /backup, or move it into a directory named backup",
            list(dirs),
            self.data_dir.display(),
            Vec::from_iter(settings).join(" and "),
        ))
    }

    /// Returns why the data directory may not be on the volume that the user has mounted for it.
    fn uncertain_volume(&self) -> Option<String> {
        let hidden = self.hidden_volume(&self.data_dir).or_else(|| self.hidden_volume(&self.log_dir));
        if hidden.is_some() || !self.is_guessed(keys::DATA_DIR.name, "ZOO_DATA_DIR") {
            return hidden;
        }
        let known = LAYOUTS.map(|(data, _)| Path::new("/").join(data));
        let mounted = Vec::from_iter(known.iter().filter(|dir| self.mounts.is_persistent(dir)).cloned());
        if mounted.len() > 1 {
            return Some(format!(
                "cannot tell which of {} is on your volume: set ZOO_DATA_DIR to it, and ZOO_DATA_LOG_DIR if the log has a \
                 volume of its own",
                list(&mounted)
            ));
        }
        if self.mounts.is_persistent(&self.data_dir) {
            return None;
        }

        // A volume that is still empty, or closed to this user, shows its purpose only by its path.
        let is_for_data = |target: &&Path| {
            (has_name_for_data(target) || known.iter().any(|dir| dir.starts_with(target)))
                && target.is_dir()
                && self.mounts.is_user_mount(target)
                && !self.mounts.is_read_only(target)
                && !is_copy(target)
        };
        let target = self.mounts.targets().find(is_for_data)?;
        let (volume, own) = (target.display(), self.data_dir.display());
        let remedy = match known.iter().find(|dir| dir.starts_with(target)) {
            _ if self.has_data() => {
                format!("stop the server, copy {own} into a volume, and mount that there")
            }
            Some(dir) if !self.mounts.is_persistent(dir) => return self.hidden_volume(dir),
            dir => format!("set ZOO_DATA_DIR={}", dir.map_or(target, PathBuf::as_path).display()),
        };
        Some(format!("the volume at {volume} is not used, and {own} is lost with the container: {remedy}"))
    }

    /// Returns a warning if only one of the two directories outlives the container.
    fn volatile_part(&self) -> Option<String> {
        let (part, dir) = match [&self.data_dir, &self.log_dir].map(|dir| self.mounts.is_persistent(dir)) {
            [true, false] => ("log", self.log_dir.display()),
            [false, true] => ("snapshots", self.data_dir.display()),
            _ => return None,
        };
        Some(format!(
            "{dir} has the {part}, but is on no volume of yours, so writes are lost with the container: before you remove \
             that, stop it, copy {dir} into a volume, and mount the volume there"
        ))
    }

    /// Returns a line for each mounted file with settings that is not read.
    fn ignored_settings(&self) -> Vec<String> {
        let is_settings = |file: &PathBuf| {
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            (name == "zoo.cfg" || name.starts_with("zookeeper.properties"))
                && file.is_file()
                && !is_copy(file)
        };
        let mut files = BTreeSet::new();
        for target in self.mounts.targets().filter(|target| self.mounts.is_user_mount(target)) {
            let inside = ["", "conf", "config"].into_iter().flat_map(|dir| entries(&target.join(dir)));
            files.extend(inside.map(|entry| entry.path()).chain([target.to_owned()]).filter(is_settings));
        }

        // A server with members or with a file of its own is configured on purpose, and the other file may be a sample.
        let matters = |file: &&PathBuf| match (self.raw.file().is_empty(), has_peers(self.raw)) {
            (true, false) => true,
            (true, true) => self.mounts.is_user_mount(file),
            (false, false) => names_members(file) && !is_same_file(file, Path::new(self.raw.file())),
            (false, true) => false,
        };
        let advice = |file: &PathBuf| {
            format!(
                "the settings in {} are not read: mount them as /conf/zoo.cfg, without placeholders. If they are not \
                 needed, do not mount that file",
                file.display()
            )
        };
        files.iter().filter(matters).map(advice).collect()
    }

    /// Returns a line if variables describe an ensemble, but this server would run alone.
    fn ignored_members(&self) -> Option<String> {
        let (mut names, mut members, mut count) = (Vec::new(), BTreeSet::new(), 0);
        for (name, value) in &self.variables {
            if let (true, Ok(number @ 2..)) =
                (MEMBER_COUNTS.contains(&name.as_str()), value.trim().parse::<usize>())
            {
                count = number;
                names.push(name.as_str());
            } else if ["ZOO", "ZK", "SERVER"].iter().any(|word| name.contains(word)) {
                let found = Vec::from_iter(value.split([' ', ',', ';', '\n']).filter(|word| is_member(word)));
                names.extend(found.first().map(|_| name.as_str()));
                members.extend(found);
            }
        }

        let place = Some(self.raw.file()).filter(|file| !file.is_empty()).unwrap_or("ZOO_SERVERS");
        (count.max(members.len()) > 1 && !has_peers(self.raw)).then(|| {
            format!(
                "the ensemble in {} is ignored, so this server is alone: list the members in {place}, each as \
                 server.N=HOST:2888:3888;2181, and set ZOO_MY_ID. For a single server, remove the ignored variables",
                names.join(", ")
            )
        })
    }
}

fn is_in_image() -> bool {
    Path::new("/quorate").is_file()
}

fn refusal(doubts: Vec<String>) -> Failure {
    Failure::Config(doubts.into_iter().map(|text| ConfigError::new("container", "", None, text)).collect())
}

/// Returns whether a path is a usual `dataDir`, such as `/opt/zookeeper/data`.
fn has_name_for_data(path: &Path) -> bool {
    let text = path.to_string_lossy();
    ["", "tmp", "var", "data"].iter().any(|dir| path == Path::new("/").join(dir).join("zookeeper"))
        || text.ends_with("data") && (text.contains("zookeeper") || text.contains("/zk"))
}

/// Returns whether a word has the form `HOST:PORT:PORT`.
fn is_member(word: &str) -> bool {
    let ports = word.rsplit(']').next().unwrap_or(word).split(':').skip(1).take(2);
    ports.filter(|port| port.parse::<u16>().is_ok_and(|port| port > 1_023)).count() == 2
}

fn names_members(file: &Path) -> bool {
    let text = quorate_base::text::decode(&fs::read(file).unwrap_or_default());
    text.lines().filter(|line| line.trim_start().starts_with("server.")).count() > 1
}

/// Returns the directories with snapshots or logs at and below a mount point, without copies.
fn find_data(target: &Path) -> Vec<PathBuf> {
    let top = target.parent().filter(|_| target.ends_with("version-2")).unwrap_or(target);
    let (mut found, mut queue, mut budget) = (Vec::new(), VecDeque::from([(top.to_owned(), 0)]), ENTRIES_MAX);
    while let Some((dir, depth)) = queue.pop_front() {
        if is_copy(&dir) {
            continue;
        }
        // A closed directory, such as `lost+found`, is no evidence, but a closed `version-2` is.
        let is_data = |name: &str| name.starts_with("log.") || name.starts_with("snapshot.");
        if dir.join("version-2").is_dir() && has_file(&dir, is_data) {
            found.push(dir.clone());
        }
        for entry in entries(&dir).take(if depth < DEPTH_MAX { budget } else { 0 }) {
            budget -= 1;
            if entry.file_name() != "version-2" && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                queue.push_back((entry.path(), depth + 1));
            }
        }
    }
    found
}

fn entries(dir: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().take(ENTRIES_MAX).flatten()
}

fn is_copy(path: &Path) -> bool {
    let path = path.to_string_lossy().to_ascii_lowercase();
    COPY_WORDS.iter().any(|word| path.contains(word))
}

/// Returns whether two paths name one file, also through two mounts of one volume.
fn is_same_file(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
    id(one).is_some() && id(one) == id(other)
}

fn list(dirs: &[PathBuf]) -> String {
    Vec::from_iter(dirs.iter().map(|dir| dir.to_string_lossy())).join(" and ")
}
