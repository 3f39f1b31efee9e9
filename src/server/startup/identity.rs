//! The identity of a disk: its ensemble, and whether an empty disk may vote.
//!
//! Invariants:
//! * a disk of another ensemble or of another server is rejected before any of its files changes;
//! * the data of a retired disk is never used again: its files are moved into another directory;
//! * an empty disk votes only if the token names this server, this disk was never in sync with an ensemble, and no peer
//!   has shown that the ensemble has data.
//!
//! See also: exchanging ensemble ids with peers (`zab`), a log on another volume (`log_volume`).

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use crate::clock;
use crate::config::{Config, IdentityFiles};
use crate::exit::{Failure, WRITE_FAILED, if_exists, in_file, in_written_file};
use crate::net::admin::DiskInfo;
use crate::startup::log_volume::{self, LogVolume};
use crate::startup::membership::disk_of;
use quorate_api::exit_message::FOREIGN_DISK;
use quorate_api::recovery::RecoveryOrder;
use quorate_base::text::without_bom;
use quorate_base::{ServerId, SourceRecord};
use quorate_storage::disk::{FileSystem, replace_file};
use quorate_storage::{Layout, source_record, stopped};

/// The file with a disk's identity, in `dataDir`, and also in `dataLogDir` if that is another directory.
pub(crate) const FILE: &str = "quorate-identity";

/// Why the data of a disk that the operator has retired is set aside.
const RETIRED: &str = "this disk was retired";
/// Maximum length of an ensemble id, in bytes.
const ENSEMBLE_ID_BYTES_MAX: usize = 128;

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
    path: PathBuf,
}

/// Reads or creates the identity of the disk. Returns `None` if the configuration names no identity files.
///
/// The content of the disk decides how the server starts. An empty disk must not vote unless the bootstrap token allows
/// it: the server may have acknowledged txns on a disk that was lost, and a quorum with its vote could elect a leader
/// without them.
pub fn establish(config: &Config, layout: &Layout) -> Result<Option<DiskIdentity>, Failure> {
    let Some(files) = &config.identity else { return Ok(None) };
    let (ensemble_id, former_ids) = read_ensemble_ids(&files.ensemble_id)?;

    let path = config.data_dir.join(FILE);
    let mut content = content(&config.data_dir)?.max(content(&config.data_log_dir)?);
    let log_identity = log_volume::identity(config)?;

    // A copied or recovered disk gets the current ensemble id before the ids are compared.
    let stored = read_current(&path, &ensemble_id, &former_ids)?;
    let (stored, recovery) = apply_recovery(stored, &ensemble_id, files, layout)?;

    // Why the data on this disk must not be used.
    let stale = match (&stored, &log_identity) {
        (Some(_), _) if recovery.is_some() => recovery,
        (Some(stored), _) => {
            // Checked first, since the data of another ensemble must stay where it is.
            check(stored, &ensemble_id, config)?;
            if is_retired(files, stored)? {
                Some(RETIRED)
            } else {
                log_volume::find_mismatch(stored, log_identity.as_ref(), config, layout)?
            }
        }
        (None, Some(log_identity)) if self::content(&config.data_dir)? == DataContent::None => {
            check(log_identity, &ensemble_id, config)?;

            // The log without its snapshots is not a complete history.
            Some("the data volume is new, but the log volume is not")
        }
        // Data of unknown origin is neither used nor moved: someone must decide what it is.
        (None, _) if content != DataContent::None => {
            return Err(Failure::WrongEnsemble(format!(
                "{} holds data but no identity, so it is not known to belong to the ensemble {ensemble_id:?}: \
                 name another dataDir, or write {} if it does",
                config.data_dir.display(),
                path.display()
            )));
        }
        (None, _) => None,
    };

    // The operator orders a restore by retiring empty disks and issuing a new token, which must then count.
    let bootstrap_voters = bootstrap_voters(files)?;
    let is_restored =
        stale == Some(RETIRED) && content == DataContent::None && bootstrap_voters.contains(&config.id());

    if let Some(reason) = stale {
        // Moved before the identity is replaced, so that an interrupted start repeats both steps.
        stopped::retire(&FileSystem, layout, clock::now().wall_ms / 1000, reason)?;
        content = DataContent::None;
    }

    // A stale disk gets a new identity, which records that it is no new disk. Only an ordered restore may use the token
    // again.
    let mut identity = match stored {
        Some(stored) if stale.is_none() => stored,
        _ => create(ensemble_id, config, path, stale.filter(|_| !is_restored))?,
    };
    log_volume::record_volume(&mut identity, log_identity.as_ref(), config)?;

    // Choose the start mode. The token counts only for a disk that has never seen the ensemble's data.
    let is_new = !identity.initialised && !identity.is_behind;
    identity.mode = match content {
        DataContent::Data => StartMode::Resume,
        // A standalone server has the empty tree until its first txn.
        DataContent::EmptyTree if identity.initialised && !identity.is_behind => StartMode::Resume,
        DataContent::EmptyTree | DataContent::None if is_new && bootstrap_voters.contains(&config.id()) => {
            StartMode::Bootstrap
        }
        DataContent::EmptyTree | DataContent::None => StartMode::Join,
    };

    // Only the token lets an empty disk vote, so ZooKeeper's file `initialize` must not do it instead.
    if identity.mode == StartMode::Bootstrap {
        identity.electorate = bootstrap_voters;
    } else {
        ignore_initialize(config)?;
    }
    Ok(Some(identity))
}

/// Refuses to follow another ensemble with a disk whose data is not from one, since following would replace it.
pub fn check_standby(config: &Config, layout: &Layout) -> Result<(), Failure> {
    if config.source.is_none() {
        return Ok(());
    }

    let dir = config.data_dir.display();
    let record = match source_record(&FileSystem, layout) {
        // An unreadable record makes the disk count as damaged, so its files are kept.
        Err(error) if error.is_damage() => return Ok(()),
        record => record?,
    };

    // A disk that has ever followed a source has a record of it. So data without a record has another origin.
    match record {
        None if content(&config.data_dir)?.max(content(&config.data_log_dir)?) == DataContent::Data => {
            return Err(Failure::WrongEnsemble(format!(
                "{} has data, which following another ensemble would replace. To serve this data, for example after a restore, \
                 remove quorate.follow. To follow, name an empty dataDir and dataLogDir",
                if content(&config.data_dir)? == DataContent::Data {
                    dir
                } else {
                    config.data_log_dir.display()
                }
            )));
        }
        Some(SourceRecord::Left(_)) => tracing::info!(
            "not following the ensemble in quorate.follow: this server is promoted. To follow one again, name an empty dataDir and dataLogDir, and keep {dir}"
        ),
        None | Some(SourceRecord::Following { .. } | SourceRecord::Joined { .. }) => {}
    }
    Ok(())
}

/// Removes ZooKeeper's file `initialize`, which lets an empty disk vote. On a disk with an identity only the token
/// does.
fn ignore_initialize(config: &Config) -> Result<(), Failure> {
    let path = config.data_log_dir.join("initialize");
    if if_exists(&path, std::fs::remove_file(&path))?.is_some() {
        tracing::warn!(file = %path.display(), "ignoring the file: only the bootstrap token lets an empty disk vote");
    }
    Ok(())
}

impl DiskIdentity {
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
            std::process::exit(i32::from(WRITE_FAILED));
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

/// Returns an error if the disk belongs to another ensemble or another server.
fn check(stored: &DiskIdentity, ensemble_id: &str, config: &Config) -> Result<(), Failure> {
    let path = stored.path.display();
    if stored.ensemble_id != ensemble_id {
        let found = &stored.ensemble_id;
        return Err(Failure::WrongEnsemble(format!(
            "{path}: {FOREIGN_DISK}{found:?}, expected {ensemble_id:?}"
        )));
    }
    if stored.id != config.id() {
        return Err(Failure::WrongEnsemble(format!(
            "{path}: this disk belongs to server {}, expected {}",
            stored.id,
            config.id()
        )));
    }
    Ok(())
}

/// Reads the ensemble's id from the first line, and from the others the ids of ensembles whose copied disks it accepts.
fn read_ensemble_ids(path: &Path) -> Result<(String, Vec<String>), Failure> {
    let text = std::fs::read_to_string(path).map(without_bom).map_err(in_file(path))?;
    let id = text.lines().next().unwrap_or_default().trim();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if id.is_empty() || id.len() > ENSEMBLE_ID_BYTES_MAX || !id.chars().all(is_allowed) {
        let source = io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "found {id:?}, expected an id of at most {ENSEMBLE_ID_BYTES_MAX} letters, digits, -, _ and ."
            ),
        );
        return Err(in_file(path)(source));
    }

    let former_ids = text.lines().skip(1).map(|id| id.trim().to_owned()).filter(|id| !id.is_empty());
    Ok((id.to_owned(), former_ids.collect()))
}

/// Returns the servers that may vote with an empty disk: the ids after the bootstrap token.
fn bootstrap_voters(files: &IdentityFiles) -> Result<BTreeSet<ServerId>, Failure> {
    // The first word is the token itself.
    let text = read_optional(files.bootstrap_token.as_deref())?;
    let words = text.split([' ', ',', '\n', '\t', '\r']).filter(|word| !word.is_empty());
    Ok(words.skip(1).filter_map(|word| word.parse().ok().map(ServerId)).collect())
}

/// Returns whether the operator retired this disk.
fn is_retired(files: &IdentityFiles, stored: &DiskIdentity) -> Result<bool, Failure> {
    let text = read_optional(files.retired.as_deref())?;
    let any_of_server = format!("id={}", stored.id);
    Ok(text.lines().map(str::trim).any(|line| line == stored.incarnation || line == any_of_server))
}

/// Reads a file. Returns an empty text if there is none.
fn read_optional(path: Option<&Path>) -> Result<String, Failure> {
    let Some(path) = path else { return Ok(String::new()) };
    Ok(if_exists(path, std::fs::read_to_string(path))?.unwrap_or_default())
}

/// Creates and stores a new identity. A disk whose data is `stale`, for this reason, had an identity before: no token
/// lets it vote while it is empty.
fn create(
    ensemble_id: String,
    config: &Config,
    path: PathBuf,
    stale: Option<&str>,
) -> Result<DiskIdentity, Failure> {
    let (id, incarnation, initialised) = (config.id(), clock::random_id(), stale.is_some());
    let (is_behind, log) = (false, LogVolume::Unknown);
    let (mode, electorate) = (StartMode::Join, BTreeSet::new());
    let identity =
        DiskIdentity { ensemble_id, incarnation, id, initialised, is_behind, log, mode, electorate, path };
    quorate_storage::create_data_dir(&config.data_dir)
        .and_then(|()| identity.store())
        .map_err(in_written_file(&identity.path))?;
    Ok(identity)
}

/// Reads the identity of a disk, if it has one. Replaces the ensemble id of a disk that was copied from another
/// ensemble.
fn read_current(
    path: &Path,
    ensemble_id: &str,
    former_ids: &[String],
) -> Result<Option<DiskIdentity>, Failure> {
    let mut stored = read(path)?;
    if let Some(stored) = stored.as_mut().filter(|stored| former_ids.contains(&stored.ensemble_id)) {
        tracing::info!(from = stored.ensemble_id, to = ensemble_id, "copied disk: ensemble id replaced");
        ensemble_id.clone_into(&mut stored.ensemble_id);
        stored.store().map_err(in_written_file(path))?;
    }
    Ok(stored)
}

/// Applies the recovery order, if there is one for this disk. The disk that the order keeps gets a new epoch and the
/// current ensemble id. Returns the identity and, for every other disk, why its data must not be used.
fn apply_recovery(
    stored: Option<DiskIdentity>,
    ensemble_id: &str,
    files: &IdentityFiles,
    layout: &Layout,
) -> Result<(Option<DiskIdentity>, Option<&'static str>), Failure> {
    let Some(mut stored) = stored else { return Ok((None, None)) };

    let text = read_optional(files.retired.as_deref())?;
    let mut orders = text.lines().filter_map(RecoveryOrder::parse);

    // An order applies only to a disk that still has the id from before the recovery.
    match orders.find(|order| order.ensemble_id == stored.ensemble_id && order.ensemble_id != ensemble_id) {
        None => Ok((Some(stored), None)),
        Some(order) if order.kept == stored.incarnation => {
            // The epoch comes before the new id, so that an interrupted start finds the order again.
            let first = disk_of(layout).begin_epoch(order.epoch)?.zxid;
            tracing::warn!(%first, "recovery: this disk continues in a new epoch");
            (stored.ensemble_id, stored.initialised, stored.is_behind) =
                (ensemble_id.to_owned(), true, false);
            stored.store().map_err(in_written_file(&stored.path))?;
            Ok((Some(stored), None))
        }
        Some(_) => Ok((Some(stored), Some("the ensemble was recovered from another disk"))),
    }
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
