//! Sets damaged files aside, so that a member of an ensemble starts with the usable part of its data, and gets the rest
//! from a leader.
//!
//! Given a recovery error that names damaged files, this leaves a history that the server can start from. The damaged
//! files move, unchanged, to a directory `damaged-N` beside `version-2`.
//!
//! Invariants:
//! * the history is durably recorded as incomplete before the first file moves;
//! * the longest usable prefix of the history stays, if the disk has space for it;
//! * an interruption at any point leaves files that the next start can handle in the same way.
//!
//! See also: finding damage (`log_format`, `replay`, `recover`), the consequences for votes (`zab`).

use std::path::{Path, PathBuf};

use super::disk::{Disk, parent, sync_dir};
use super::error::Error;
use super::incomplete::{self, mark_incomplete};
use super::layout::{Layout, NamedFile, create_dirs, list_logs, list_snapshots};
use super::log_format::HEADER;
use super::log_sync::{publish_replacement, write_replacement};
use super::recover::SkippedSnapshot;
use quorate_base::Zxid;

/// How a start handles damage that may have hit acknowledged txns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum OnDamage {
    /// Refuses the data: for a standalone server, whose files may be the only copy.
    #[default]
    Refuse,
    /// Sets the damaged files aside and records that the history is incomplete: for a member of an ensemble, which gets
    /// its data from a leader.
    SetAside,
}

/// The damage that one start has found, and the files that it has set aside.
#[derive(Debug)]
pub(super) struct DamageControl<'a> {
    disk: &'a dyn Disk,
    layout: &'a Layout,
    policy: OnDamage,
    /// The number of this start's `damaged-N`, once it is chosen.
    number: Option<u32>,
    /// The files that were set aside, under their new names.
    moved: Vec<PathBuf>,
    /// The damage that was found first.
    cause: Option<String>,
}

impl<'a> DamageControl<'a> {
    pub(super) fn new(disk: &'a dyn Disk, layout: &'a Layout, policy: OnDamage) -> DamageControl<'a> {
        DamageControl { disk, layout, policy, number: None, moved: Vec::new(), cause: None }
    }

    /// Repeats a step of the recovery until no damaged file is left that makes it fail. Each round sets at least one
    /// file aside.
    pub(super) fn retry<T>(&mut self, step: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
        loop {
            match (step(), self.policy) {
                (Err(error), OnDamage::SetAside) if error.is_damage() => self.handle(&error)?,
                (Err(error), OnDamage::Refuse) => return Err(error.with_remedy()),
                (done, _) => return done,
            }
        }
    }

    /// Keeps only the snapshot at `base`, if the log proves that txns before it are missing: txns after the snapshot
    /// are missing, too. Older files would join the txns that follow to another history if this snapshot were damaged
    /// later.
    pub(super) fn keep_only_snapshot(&mut self, base: Zxid) -> Result<(), Error> {
        self.record(format!("the log ends before the snapshot {base}"))?;
        self.move_all(&list_logs(self.disk, &self.layout.logs())?)?;
        let mut snapshots = list_snapshots(self.disk, &self.layout.snapshots())?;
        snapshots.retain(|file| file.zxid != base);
        self.move_all(&snapshots)
    }

    /// Sets snapshots aside that contain txns which the log has lost. They would look usable again once the log has later
    /// txns.
    pub(super) fn set_aside_unlogged(&mut self, skipped: &[SkippedSnapshot]) -> Result<(), Error> {
        for SkippedSnapshot { path, .. } in skipped.iter().filter(|skipped| skipped.is_ahead_of_log) {
            self.record(format!("the log ends before the last txn in {}", path.display()))?;
            self.move_file(path)?;
        }
        Ok(())
    }

    /// Logs where the damaged files are, once the recovery is complete.
    pub(super) fn report(&self) {
        let Some(cause) = &self.cause else { return };
        let files: Vec<_> = self.moved.iter().map(|path| path.display().to_string()).collect();
        tracing::error!(
            %cause, files = files.join(", "),
            "data on this disk is damaged or missing: damaged files were moved, and this member has no vote until it has \
             synchronized with the leader"
        );
    }

    fn record(&mut self, cause: String) -> Result<(), Error> {
        mark_incomplete(self.disk, self.layout)?;
        self.cause.get_or_insert(cause);
        Ok(())
    }

    /// Records the damage, and sets the files aside that `error` concerns.
    fn handle(&mut self, error: &Error) -> Result<(), Error> {
        // The record comes first: once a file has moved, the next start could take the rest for a complete history.
        self.record(error.to_string())?;

        let (snapshots, logs) = (self.layout.snapshots(), self.layout.logs());
        match error {
            Error::Damaged { path, offset, .. } | Error::Gap { path, offset, .. } => {
                let files = list_logs(self.disk, &logs)?;
                match files.iter().position(|log| log.path == *path) {
                    Some(at) => self.truncate_history(&files[at..], *offset),
                    None => self.move_file(path),
                }
            }
            Error::NoSnapshot { .. } => {
                self.move_all(&list_snapshots(self.disk, &snapshots)?)?;
                self.move_all(&list_logs(self.disk, &logs)?)
            }
            Error::LogWithoutSnapshot { .. } => self.move_all(&list_logs(self.disk, &logs)?),
            // The record itself was unreadable, and has been replaced.
            Error::InvalidContent { path, .. } if incomplete::is_record(path) => Ok(()),
            Error::InvalidContent { path, .. } => self.move_file(path),
            other => Err(other.clone()),
        }
    }

    /// Sets these log files aside, and keeps the first one's content before `offset` under its old name.
    fn truncate_history(&mut self, logs: &[NamedFile], offset: u64) -> Result<(), Error> {
        let Some((damaged, later_logs)) = logs.split_first() else { return Ok(()) };

        // The later files go first, so that an interruption never leaves a gap in the middle of the log.
        self.move_all(later_logs)?;

        let path = &damaged.path;
        if offset <= HEADER.len() as u64 {
            return self.move_file(path);
        }

        let mut bytes = self.disk.read(path).map_err(Error::io("read", path))?;
        bytes.truncate(usize::try_from(offset).expect("the offset is in a file that was read"));

        // The txns before the damage are durable under a temporary name before the damaged file moves. After a crash in
        // between, the next start publishes them.
        match write_replacement(self.disk, path, &bytes) {
            Err(error) if error.is_full() => {
                tracing::warn!(file = %path.display(), %error, "cannot keep the txns before the damage: no disk space");
                self.move_file(path)
            }
            Err(error) => Err(error),
            Ok(()) => {
                self.move_file(path)?;
                publish_replacement(self.disk, path)
            }
        }
    }

    /// Sets files aside, the newest first, so that an interruption leaves a history without a gap.
    fn move_all(&mut self, files: &[NamedFile]) -> Result<(), Error> {
        files.iter().rev().try_for_each(|file| self.move_file(&file.path))
    }

    /// Moves a file from `version-2` to `damaged-N` beside it, durably.
    fn move_file(&mut self, path: &Path) -> Result<(), Error> {
        let (disk, source_dir) = (self.disk, parent(path));
        let target_dir = damaged_dir(source_dir, self.number()?);
        let target = target_dir.join(path.file_name().unwrap_or_default());
        create_dirs(disk, &target_dir)?;
        sync_dir(disk, source_dir)?;
        if self.moved.contains(&target) {
            // This is the part of that file which was kept at first.
            disk.remove(path).map_err(Error::io("remove", path))?;
        } else {
            disk.rename(path, &target).map_err(Error::io("move", path))?;
            self.moved.push(target);
        }

        // The new name first: a file with two names can be moved again, one without a name is lost.
        sync_dir(disk, &target_dir)?;
        sync_dir(disk, source_dir)
    }

    /// The number of this start's directories: the first whose directories have no file yet.
    fn number(&mut self) -> Result<u32, Error> {
        if let Some(number) = self.number {
            return Ok(number);
        }

        let is_used = |number: u32| -> Result<bool, Error> {
            for dir in [self.layout.snapshots(), self.layout.logs()].map(|dir| damaged_dir(&dir, number)) {
                if self.disk.dir_exists(&dir)
                    && !self.disk.list(&dir).map_err(Error::io("list", &dir))?.is_empty()
                {
                    return Ok(true);
                }
            }
            Ok(false)
        };

        let mut number = 1;
        while is_used(number)? {
            number += 1;
        }
        self.number = Some(number);
        Ok(number)
    }
}

/// The directory `damaged-N` beside a `version-2`.
fn damaged_dir(version_dir: &Path, number: u32) -> PathBuf {
    version_dir.with_file_name(format!("damaged-{number}"))
}
