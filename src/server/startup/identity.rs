//! The identity of a disk: its ensemble, and whether an empty disk may vote.
//!
//! See also: what a start does with it (`decision`), exchanging ensemble ids with peers (`zab`).

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use crate::clock;
use crate::config::Config;
use crate::exit::{Failure, WRITE_FAILED, if_exists};
use crate::net::admin::DiskInfo;
use crate::startup::log_volume::LogVolume;
use quorate_base::ServerId;
use quorate_storage::disk::{FileSystem, replace_file};

/// The file with a disk's identity, in `dataDir`, and also in `dataLogDir` if that is another directory.
pub(crate) const FILE: &str = "quorate-identity";

/// How a server with an identity starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartMode {
    /// An empty disk that may vote in the first election.
    Bootstrap,
    /// An empty disk: no vote before it is in sync with a leader.
    Join,
    /// A disk with data of this ensemble.
    Resume,
}

impl StartMode {
    /// Returns the name of this mode on the admin port.
    fn name(self) -> &'static str {
        match self {
            StartMode::Bootstrap => "Bootstrap",
            StartMode::Join => "Join",
            StartMode::Resume => "Resume",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskIdentity {
    pub ensemble_id: String,
    /// A random id of this disk.
    pub incarnation: String,
    /// The server that the disk belongs to.
    pub id: ServerId,
    /// Whether the disk was ever in sync with an ensemble.
    pub initialised: bool,
    /// Whether the ensemble had data while this disk had none. Then it cannot vote before it is in sync, whatever the
    /// token.
    pub is_behind: bool,
    pub log: LogVolume,
    pub mode: StartMode,
    /// The servers that may vote with an empty disk; empty unless this server is one of them.
    pub electorate: BTreeSet<ServerId>,
    pub(crate) path: PathBuf,
}

impl DiskIdentity {
    /// Returns the identity of a new disk, which is not stored yet.
    pub(crate) fn new(ensemble_id: String, config: &Config) -> DiskIdentity {
        DiskIdentity {
            ensemble_id,
            incarnation: clock::random_id(),
            id: config.id(),
            initialised: false,
            is_behind: false,
            log: LogVolume::Unknown,
            mode: StartMode::Join,
            electorate: BTreeSet::new(),
            path: config.data_dir.join(FILE),
        }
    }

    /// Returns the fields that the admin port shows.
    pub fn as_disk_info(&self, restored: Option<String>) -> DiskInfo {
        let (ensemble_id, incarnation) = (self.ensemble_id.clone(), self.incarnation.clone());
        DiskInfo { ensemble_id, incarnation, start_mode: self.mode.name(), restored }
    }

    /// Records that this disk was in sync with its ensemble. If it is empty later, no token lets its server vote.
    pub fn mark_in_sync(&mut self) {
        if !self.initialised || self.is_behind {
            (self.initialised, self.is_behind) = (true, false);
            self.store_or_exit();
        }
    }

    /// Records that the ensemble has data which this empty disk lacks. From then on no token lets its server vote.
    pub fn mark_data_missing(&mut self) {
        if !self.is_behind {
            self.is_behind = true;
            self.store_or_exit();
            let file = self.path.display();
            tracing::info!(%file, "the ensemble has data that this disk lacks; ignoring the bootstrap token");
        }
    }

    /// Writes the identity. If that fails, ends the process: with the old identity an empty disk could vote after a
    /// restart.
    fn store_or_exit(&self) {
        if let Err(source) = self.store() {
            tracing::error!(error = %source, "cannot write the disk identity; stopping the server");
            crate::exit::exit(WRITE_FAILED);
        }
    }

    pub(crate) fn store(&self) -> io::Result<()> {
        self.store_in(&self.path)
    }

    pub(crate) fn store_in(&self, path: &Path) -> io::Result<()> {
        let DiskIdentity { ensemble_id, incarnation, id, initialised, is_behind, log, .. } = self;
        let text = format!(
            "ensembleId={ensemble_id}\nincarnation={incarnation}\nid={id}\ninitialised={initialised}\n\
             behind={is_behind}\nlog={}\n",
            log.name()
        );
        replace_file(&FileSystem, path, text.as_bytes())
    }
}

/// Reads a file. Returns an empty text if there is none.
pub(crate) fn read_optional(path: Option<&Path>) -> Result<String, Failure> {
    let Some(path) = path else { return Ok(String::new()) };
    Ok(if_exists(path, std::fs::read(path).and_then(quorate_base::text::decode_strict))?.unwrap_or_default())
}

/// Reads an identity file. Returns `None` if it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<DiskIdentity>, Failure> {
    if_exists(path, std::fs::read_to_string(path))?.map(|text| parse(path, &text)).transpose()
}

fn parse(path: &Path, text: &str) -> Result<DiskIdentity, Failure> {
    let value = |key: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        let missing = || format!("{}: expected a line {key}=…, found {text:?}", path.display());
        line.map(str::to_owned).ok_or_else(|| Failure::InvalidData(missing()))
    };

    let id = value("id")?;
    let id = id
        .parse()
        .map_err(|_| Failure::InvalidData(format!("{}: id={id} is not a number", path.display())))?;

    Ok(DiskIdentity {
        ensemble_id: value("ensembleId")?,
        incarnation: value("incarnation")?,
        id: ServerId(id),
        initialised: value("initialised")? == "true",
        // Older versions do not write this line.
        is_behind: text.lines().any(|line| line == "behind=true"),
        log: LogVolume::from_name(value("log").ok().as_deref()),
        mode: StartMode::Join,
        electorate: BTreeSet::new(),
        path: path.to_owned(),
    })
}

/// The content of a data directory, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DataContent {
    /// Neither snapshot nor log. There may be epoch files of a server that was never in sync.
    None,
    /// The snapshot of the empty tree that a server with a vote writes at its first start, and no epoch.
    EmptyTree,
    /// Txns or a tree that an ensemble may have committed.
    Data,
}

/// Returns the content of a data directory, which may not exist.
pub(crate) fn content(dir: &Path) -> Result<DataContent, Failure> {
    let dir = dir.join("version-2");
    let Some(entries) = if_exists(&dir, std::fs::read_dir(&dir))? else { return Ok(DataContent::None) };

    // With an epoch the server has had a leader, so even `snapshot.0` counts as data.
    let epoch = read_optional(Some(&dir.join("currentEpoch")));
    let is_in_epoch = !epoch.is_ok_and(|epoch| matches!(epoch.trim(), "" | "0"));
    let content_of = |name: &str| match name.strip_prefix("snapshot.") {
        // The name of a compressed snapshot has another suffix.
        Some(zxid) if zxid.split('.').next() == Some("0") && !is_in_epoch => DataContent::EmptyTree,
        Some(_) => DataContent::Data,
        None if name.starts_with("log.") => DataContent::Data,
        None => DataContent::None,
    };

    let names = entries.flatten().map(|entry| entry.file_name());
    Ok(names.filter_map(|name| name.to_str().map(content_of)).max().unwrap_or(DataContent::None))
}
