//! Checks that data and log belong together when `dataLogDir` is a separate volume.
//!
//! Invariants:
//! * a server votes only with both volumes as it left them, since acknowledged txns may be only in the log;
//! * a log that was stored with the data moves to its own volume completely; an interrupted move starts over.
//!
//! See also: checking identities (`decision`), reading a log (`storage`).

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::config::Config;
use crate::exit::{Failure, if_exists, in_written_file};
use crate::startup::identity::{self, DataContent, DiskIdentity, FILE};
use quorate_base::DiskCondition;
use quorate_storage::Layout;
use quorate_storage::disk::FileSystem;
use quorate_storage::stopped::mark_condition;

/// The volume of a disk's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogVolume {
    /// An older version did not record it.
    Unknown,
    SharedWithData,
    Separate,
}

impl LogVolume {
    /// Returns the value of `log` in the identity file.
    pub(crate) fn name(self) -> &'static str {
        match self {
            LogVolume::Unknown => "unknown",
            LogVolume::SharedWithData => "data",
            LogVolume::Separate => "apart",
        }
    }

    /// Parses the value of `log` in the identity file, which may be missing.
    pub(crate) fn from_name(name: Option<&str>) -> LogVolume {
        let volumes = [LogVolume::SharedWithData, LogVolume::Separate];
        volumes.into_iter().find(|volume| Some(volume.name()) == name).unwrap_or(LogVolume::Unknown)
    }

    fn configured(config: &Config) -> LogVolume {
        if config.data_dir == config.data_log_dir { LogVolume::SharedWithData } else { LogVolume::Separate }
    }
}

/// Reads the identity on the log's own volume. Returns `None` if there is no identity, or no such volume.
pub(crate) fn identity(config: &Config) -> Result<Option<DiskIdentity>, Failure> {
    if LogVolume::configured(config) != LogVolume::Separate {
        return Ok(None);
    }
    identity::read(&config.data_log_dir.join(FILE))
}

/// What has happened to the log since the last start, or must happen to it.
#[derive(Debug)]
pub(crate) enum LogChange {
    None,
    /// These files were stored with the data, and move to the log's own volume.
    Move(Vec<PathBuf>),
    /// A move was interrupted after it had copied these files.
    RemoveCopies(Vec<PathBuf>),
    /// It was temporary, and is gone.
    Lost,
    /// Its volume is new, so acknowledged txns may be missing.
    Missing,
    /// Its volume belongs to other data.
    Foreign,
}

impl LogChange {
    /// Compares the identities of both volumes. Changes no file.
    pub(crate) fn of(
        data: &DiskIdentity,
        log: Option<&DiskIdentity>,
        config: &Config,
    ) -> Result<LogChange, Failure> {
        if LogVolume::configured(config) == LogVolume::SharedWithData {
            // Starting without the separate log would lose the txns since the last snapshot.
            return match data.log {
                LogVolume::Separate => Err(Failure::InvalidData(format!(
                    "the log of the data in {} is on another volume: mount it, and set dataLogDir to it",
                    config.data_dir.display()
                ))),
                LogVolume::SharedWithData | LogVolume::Unknown => Ok(LogChange::None),
            };
        }

        let remaining = logs(&config.data_dir)?;
        Ok(match log {
            Some(log) if log.incarnation != data.incarnation => LogChange::Foreign,
            Some(_) if remaining.is_empty() => LogChange::None,
            // All logs were copied before the volume got its identity, so the remaining ones are copies.
            Some(_) => LogChange::RemoveCopies(remaining),
            // Once the data has recorded the volume, the logs that remain with the data may be incomplete.
            None if !remaining.is_empty() && data.log != LogVolume::Separate => LogChange::Move(remaining),
            None => {
                // The log volume has no identity. It is lost only if it is blank although the data once had a log.
                let is_blank = !config.data_log_dir.join("version-2").exists();
                let content = identity::content(&config.data_dir)?;
                let had_log = match data.log {
                    // Without data there was no log either: the first start was interrupted.
                    LogVolume::Separate => content != DataContent::None,
                    LogVolume::SharedWithData => false,
                    LogVolume::Unknown => content == DataContent::Data,
                };
                match config.identity.as_ref().is_some_and(|files| files.has_temporary_log) {
                    _ if !is_blank || !had_log => LogChange::None,
                    true => LogChange::Lost,
                    false => LogChange::Missing,
                }
            }
        })
    }

    /// Changes the files of data that stays in use.
    pub(crate) fn apply(
        self,
        data: &DiskIdentity,
        log: Option<&DiskIdentity>,
        config: &Config,
        layout: &Layout,
    ) -> Result<(), Failure> {
        match self {
            LogChange::None | LogChange::Missing | LogChange::Foreign => Ok(()),
            LogChange::Move(names) => move_logs(data, config, &names),
            LogChange::RemoveCopies(names) => {
                record_volume(&mut data.clone(), log, config)?;
                remove(&config.data_dir, &names)
            }
            // The snapshots stay, without a vote: if too few complete disks are left for a quorum, they may be the best
            // data that remains.
            LogChange::Lost => Ok(mark_condition(&FileSystem, layout, DiskCondition::LogLost)?),
        }
    }
}

/// Records on both volumes that they belong together, unless it is recorded already.
pub(crate) fn record_volume(
    data: &mut DiskIdentity,
    log: Option<&DiskIdentity>,
    config: &Config,
) -> Result<(), Failure> {
    let volume = LogVolume::configured(config);
    let (is_known, is_marked) =
        (data.log == volume, log.is_some_and(|log| log.incarnation == data.incarnation));
    data.log = volume;

    // The log volume gets a copy of the identity. Its incarnation shows which data the log belongs to.
    if volume == LogVolume::Separate && !is_marked {
        let path = config.data_log_dir.join(FILE);
        quorate_storage::create_data_dir(&config.data_log_dir)
            .and_then(|()| data.store_in(&path))
            .map_err(in_written_file(&path))?;
    }

    // Written last: once the data records a separate log, a log volume without an identity counts as lost.
    if !is_known {
        data.store().map_err(in_written_file(&config.data_dir.join(FILE)))?;
    }
    Ok(())
}

/// Copies the log to its own volume, records that, and only then removes it from the data volume. After an interruption
/// the next start therefore finds a complete log.
fn move_logs(data: &DiskIdentity, config: &Config, names: &[PathBuf]) -> Result<(), Failure> {
    let (from, to) = (config.data_dir.join("version-2"), config.data_log_dir.join("version-2"));
    tracing::info!(from = %from.display(), to = %to.display(), files = names.len(), "moving the log to its own volume");
    quorate_storage::create_data_dir(&to).map_err(in_written_file(&to))?;
    for name in names {
        let target = to.join(name);
        let copy = || fs::copy(from.join(name), &target).and_then(|_| File::open(&target)?.sync_all());
        copy().map_err(in_written_file(&target))?;
    }

    // The names of the copies must be durable, too, before the originals are removed.
    for dir in [&to, &config.data_log_dir] {
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(in_written_file(dir))?;
    }

    record_volume(&mut data.clone(), None, config)?;
    remove(&config.data_dir, names)
}

/// Returns the names of a directory's log files, and of the markers of changes to them.
fn logs(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let dir = dir.join("version-2");
    let Some(entries) = if_exists(&dir, fs::read_dir(&dir))? else { return Ok(Vec::new()) };
    let is_log = |name: &PathBuf| {
        name.to_str().is_some_and(|name| {
            name.starts_with("log.") || ["quorate-marker", "quorate-cut", "quorate-fixed"].contains(&name)
        })
    };
    Ok(entries.flatten().map(|entry| PathBuf::from(entry.file_name())).filter(is_log).collect())
}

fn remove(dir: &Path, names: &[PathBuf]) -> Result<(), Failure> {
    for path in names.iter().map(|name| dir.join("version-2").join(name)) {
        fs::remove_file(&path).map_err(in_written_file(&path))?;
    }
    Ok(())
}
