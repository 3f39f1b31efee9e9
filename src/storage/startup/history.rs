//! Reads snapshots and log into one history, or as much of it as is usable.
//!
//! Invariants:
//! * nothing is changed on disk;
//! * a snapshot is used only if it is valid, and the log, if there is one, has every txn whose effects its nodes may
//!   contain;
//! * a history that ends before the zxid in the newest snapshot's name is damaged, even if that snapshot is unusable.
//!
//! See also: reading one kind of file (`snapshot`, `replay`), whether the history is all of it (`proof`).

use std::path::PathBuf;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::disk::Disk;
use crate::error::Error;
use crate::layout::{Layout, NamedFile};
use crate::snapshot::{self, Sections};
use crate::startup::log_window::{AppliedTxns, ApplyLimits, LogWindow};
use crate::startup::replay::{Replay, ReplayRules, replay, replay_in_pieces};
use quorate_base::{DigestRule, RecoveredSnapshot, StateDecoder, Zxid};

/// Number of pieces of the log that are read before the tree takes them.
const PIECES_AHEAD: usize = 2;

/// How long recovery took. Snapshot and txns are read in parallel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadTimes {
    /// Reading the snapshot; 0 without one.
    pub snapshot: Duration,
    /// Reading the txns after it.
    pub txns: Duration,
}

/// A snapshot, the txns after it that are applied and those that are not, and how long reading took.
type LoadedSnapshot<T> = (RecoveredSnapshot<T>, AppliedTxns, Replay, LoadTimes);

/// A snapshot that cannot be used.
pub(crate) struct SkippedSnapshot {
    pub path: PathBuf,
    pub reason: String,
    /// Whether it contains txns that the log lacks.
    pub is_ahead_of_log: bool,
}

/// The usable part of a history.
pub(crate) struct History<T> {
    /// The snapshot that it begins with; `None` if no snapshot is usable.
    pub snapshot: Option<RecoveredSnapshot<T>>,
    /// The txns after it that its tree has already.
    pub applied: AppliedTxns,
    /// The later txns; without a snapshot, those from the beginning of the log.
    pub replay: Replay,
    /// The damage that snapshots and log show by themselves.
    pub damage: Option<Error>,
    /// Whether the log ends before the snapshot.
    pub lacks_log: bool,
    /// Newer snapshots that were skipped, the newest first.
    pub skipped: Vec<SkippedSnapshot>,
    pub times: LoadTimes,
}

impl<T> History<T> {
    /// Returns the last txn; -1 if there is neither a txn nor a snapshot.
    pub(crate) fn end(&self) -> Zxid {
        self.replay.end(self.snapshot.as_ref().map_or(Zxid::NONE, |snapshot| snapshot.zxid))
    }

    /// Checks the tree against the digests of all txns. An error describes the first one that proves it wrong.
    pub(crate) fn verify(&self, contents: &StateDecoder<T>, rule: DigestRule) -> Result<(), String> {
        self.applied.mismatch.clone().map_or(Ok(()), Err)?;
        (contents.verify)(self.snapshot.as_ref().map(|snapshot| &snapshot.body), &self.replay.txns, rule)
    }
}

/// Reads the newest usable of the snapshots `files`, and the txns after it.
pub(crate) fn find_history<T>(
    disk: &dyn Disk,
    layout: &Layout,
    (files, logs): (&[NamedFile], &[NamedFile]),
    (rules, limits): (ReplayRules<'_>, ApplyLimits),
    contents: &StateDecoder<T>,
) -> Result<History<T>, Error> {
    let mut skipped = Vec::new();

    // The newest usable snapshot wins. An older one only needs more of the log.
    for file in files.iter().rev() {
        match try_snapshot(disk, file, logs, (rules, limits), contents)? {
            Ok((snapshot, applied, replay, times)) => {
                // The log may reach beyond the damaged snapshots. If it does not, txns are lost.
                let damage =
                    replay.damage.clone().or(check_end(files, &skipped, replay.end(file.zxid)).err());
                let lacks_log = is_log_missing(files, file.zxid, &replay);
                let snapshot = Some(snapshot);
                return Ok(History { snapshot, applied, replay, damage, lacks_log, skipped, times });
            }
            Err(unusable) => {
                tracing::warn!(file = %file.path.display(), what = %unusable.reason, "unusable snapshot: trying an older one");
                skipped.push(unusable);
            }
        }
    }

    // No snapshot is usable. The log is still read, to learn how far it reaches.
    let (replay, txns) = timed(|| replay(disk, logs, None, rules));
    let replay = replay?;
    let unusable = skipped.first().map(|SkippedSnapshot { path, reason, .. }| Error::NoSnapshot {
        dir: layout.snapshots(),
        count: files.len(),
        newest: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        what: reason.clone(),
    });
    let (damage, times) = (unusable.or(replay.damage.clone()), LoadTimes { txns, ..LoadTimes::default() });
    Ok(History {
        snapshot: None,
        applied: AppliedTxns::default(),
        replay,
        damage,
        lacks_log: false,
        skipped,
        times,
    })
}

fn timed<T>(act: impl FnOnce() -> T) -> (T, Duration) {
    let started = Instant::now();
    let result = act();
    (result, started.elapsed())
}

/// Tries to recover from this snapshot. The inner error says why the snapshot is unusable.
fn try_snapshot<T>(
    disk: &dyn Disk,
    file: &NamedFile,
    logs: &[NamedFile],
    (rules, limits): (ReplayRules<'_>, ApplyLimits),
    contents: &StateDecoder<T>,
) -> Result<Result<LoadedSnapshot<T>, SkippedSnapshot>, Error> {
    let mut window = LogWindow::new(contents.apply, limits);
    let read_log =
        |sink: &mut dyn FnMut(_)| timed(|| replay_in_pieces(disk, logs, Some(file.zxid), rules, sink));

    // Another thread reads and checks the log, while this one builds the tree. Without that thread, this one does both.
    let ((read, snapshot_took), (replay, txns_took)) = thread::scope(|scope| {
        let (sender, pieces) = mpsc::sync_channel(PIECES_AHEAD);
        let send_log = move || read_log(&mut |txns| drop(sender.send(txns)));
        let reader = thread::Builder::new().name("replay".to_owned()).spawn_scoped(scope, send_log);

        let mut read = timed(|| read_snapshot(disk, file, contents, limits.digests));
        let mut take = |txns| {
            if let Ok(Ok((snapshot, _))) = &mut read.0 {
                window.extend(txns, &mut snapshot.body);
            }
        };
        let replay = match reader {
            Ok(reader) => {
                pieces.into_iter().for_each(take);
                reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            }
            Err(_) => read_log(&mut take),
        };
        (read, replay)
    });

    let path = file.path.clone();
    let (snapshot, sections) = match read? {
        Ok(read) => read,
        Err(reason) => return Ok(Err(SkippedSnapshot { path, reason, is_ahead_of_log: false })),
    };

    let (applied, txns) = window.finish();
    let replay = Replay { txns, ..replay? };
    let end = replay.end(file.zxid);

    // If the log ends with the txn in the name, no later digest would show that the file is a copy of an older one.
    let is_unchecked = replay.last_read == Some(file.zxid);
    if let Some(last) = sections.last_processed.filter(|last| is_unchecked && *last < file.zxid) {
        let reason = format!("its content ends with {last}, before the txn in its name");
        return Ok(Err(SkippedSnapshot { path, reason, is_ahead_of_log: false }));
    }

    // A fuzzy snapshot may contain parts of later txns, which only the log completes.
    let included = sections.last_included().filter(|zxid| zxid.counter() != 0); // else it only begins an epoch
    if let Some(included) = included.filter(|included| *included > end) {
        // With a log, an older snapshot may still give the right tree. Without one, this may be a restored backup.
        if !replay.is_log_empty {
            let reason =
                format!("it may contain effects of txns up to {included}, but the log ends with {end}");
            return Ok(Err(SkippedSnapshot { path, reason, is_ahead_of_log: true }));
        }
        tracing::warn!(
            file = %path.display(), last = %end, shown = %included,
            "fuzzy snapshot without a log: the tree may lack changes of the txns after `last` up to `shown`. This is \
             expected after a restore; if the server had a log, stop it and correct dataLogDir"
        );
    }

    Ok(Ok((snapshot, applied, replay, LoadTimes { snapshot: snapshot_took, txns: txns_took })))
}

/// Checks that the history does not end before the zxid in a skipped snapshot's name.
fn check_end(files: &[NamedFile], skipped: &[SkippedSnapshot], end: Zxid) -> Result<(), Error> {
    let newest = files.last().map(|file| file.zxid).filter(|zxid| *zxid > end && zxid.counter() != 0);
    match (newest, skipped.first()) {
        (Some(zxid), Some(SkippedSnapshot { path, reason, .. })) => {
            let what = format!("{reason}; without it the history ends with {end}, before {zxid}");
            Err(Error::damaged(path, 0, what))
        }
        _ => Ok(()),
    }
}

/// Whether the log has lost txns that were in it when the snapshot at `base` was written. A log without any txn proves
/// that only beside an older snapshot, since a snapshot from a leader or a backup replaces log and snapshots.
fn is_log_missing(files: &[NamedFile], base: Zxid, replay: &Replay) -> bool {
    let has_older = files.first().is_some_and(|file| file.zxid < base);
    base.counter() != 0 && replay.last_read < Some(base) && (has_older || !replay.is_log_empty)
}

/// Reads a snapshot and its sections, or returns why it is unusable.
fn read_snapshot<T>(
    disk: &dyn Disk,
    file: &NamedFile,
    contents: &StateDecoder<T>,
    rule: DigestRule,
) -> Result<Result<(RecoveredSnapshot<T>, Sections), String>, Error> {
    // The file is read twice. Only its end has the checksum, and a damaged length could make the decoder wait for
    // gigabytes.
    let sections = match snapshot::check_file(disk, file) {
        Ok(Ok(sections)) => sections,
        Ok(Err(fault)) => return Ok(Err(fault.to_string())),
        Err(error) if error.is_damage() => return Ok(Err(error.to_string())),
        Err(error) => return Err(error),
    };

    let (zxid, digest) = (file.zxid, sections.digest);
    let decoded = snapshot::stream_body(disk, file, &sections, |body| {
        (contents.read)(RecoveredSnapshot { zxid, body, digest })
    })?;
    if rule.is_snapshot_exact(zxid) && decoded.as_ref().is_ok_and(contents.contradicts_digest) {
        return Ok(Err("its nodes contradict its digest".to_owned()));
    }
    Ok(decoded.map(|body| (RecoveredSnapshot { zxid, body, digest }, sections)))
}
