//! Recovery at a start: reads the files into one history, or refuses them.
//!
//! In: directories as a server, an administrator or a crash left them. Out: [`Recovered`], and files repaired so that
//! txns can be appended.
//!
//! Invariants:
//! * nothing is changed on disk before a usable history was found, except to complete an interrupted truncation or
//!   replacement, and to set damaged files aside if the options say so;
//! * the recovered txns are durable before the server can vote with them, unless syncs are switched off;
//! * a snapshot is used only if it is valid, and the log, if there is one, has every txn whose effects its nodes may
//!   contain;
//! * the history does not end before the zxid in the newest snapshot's name, even if that snapshot is damaged.
//!
//! See also: reading one kind of file (`snapshot`, `replay`, `epochs`, `dynamic_config`).

use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use super::damage::{DamageControl, OnDamage};
use super::disk::{Disk, exists, remove_file};
use super::dynamic_config::{self, StoredMembership};
use super::error::Error;
use super::layout::{Layout, NamedFile, create_dirs, list_logs, list_snapshots};
use super::log_sync::make_durable;
use super::replay::{Replay, apply_repairs, logs_for, replay};
use super::snapshot::{self, Sections, Snapshots, TMP_PREFIX};
use super::source_record::source_record;
use super::store::Options;
use super::{epochs, incomplete, rewrite};
use quorate_base::{CheckTxn, Epochs, Recovered, RecoveredSnapshot, StateDecoder, Zxid};

/// How long recovery took. Snapshot and txns are read in parallel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadTimes {
    /// Reading the snapshot; 0 without one.
    pub snapshot: Duration,
    /// Reading the txns after it.
    pub txns: Duration,
}

/// A snapshot, the txns after it, and how long reading both took.
type LoadedSnapshot<T> = (RecoveredSnapshot<T>, Replay, LoadTimes);

/// A snapshot that cannot be used.
pub(super) struct SkippedSnapshot {
    pub path: PathBuf,
    pub reason: String,
    /// Whether it contains txns that the log lacks.
    pub is_ahead_of_log: bool,
}

pub(super) struct RecoveredHistory<T> {
    /// The snapshot that it begins with; `None` on an empty disk.
    pub snapshot: Option<RecoveredSnapshot<T>>,
    /// The txns after it.
    pub replay: Replay,
    /// Whether the server may vote before it has synced from a leader.
    pub may_vote: bool,
    /// Whether the log proves that it has lost txns, since it ends before the snapshot.
    pub lacks_log: bool,
    /// Newer snapshots that were skipped, the newest first.
    pub skipped: Vec<SkippedSnapshot>,
    pub times: LoadTimes,
}

/// Creates missing directories, and refuses misplaced files.
pub(super) fn prepare_dirs(disk: &dyn Disk, layout: &Layout, options: &Options) -> Result<(), Error> {
    let (snapshots, logs) = (layout.snapshots(), layout.logs());
    for dir in [&snapshots, &logs] {
        if !disk.dir_exists(dir) && !options.dir_autocreate {
            return Err(Error::MissingDirectory { path: dir.clone() });
        }
        create_dirs(disk, dir)?;
    }
    if snapshots != logs {
        refuse_misplaced(disk, &snapshots, "log.", &logs)?;
        refuse_misplaced(disk, &logs, "snapshot.", &snapshots)?;
    }
    Ok(())
}

/// Results of a recovery besides the history.
#[derive(Clone, Debug, Default)]
pub(super) struct RecoveryInfo {
    pub times: LoadTimes,
    pub membership: StoredMembership,
}

/// Recovers everything. The directories must be locked.
pub(super) fn recover<T>(
    snapshots: &Snapshots,
    layout: &Layout,
    options: &Options,
    contents: &StateDecoder<T>,
) -> Result<(Recovered<T>, RecoveryInfo), Error> {
    let disk = &*snapshots.disk;
    let mut damage = DamageControl::new(disk, layout, options.damage);

    // An interrupted truncation or replacement has left files of two histories.
    damage.retry(|| rewrite::complete(disk, layout))?;
    let mut history = damage.retry(|| find_history(disk, layout, options, contents))?;
    if options.damage == OnDamage::SetAside {
        // Unreadable epochs are damage, too, which the record below must show.
        damage.retry(|| epochs::stored(disk, &layout.snapshots()))?;
    }
    damage.retry(|| incomplete::load(disk, &layout.snapshots()))?;

    let base = history.snapshot.as_ref().map(|snapshot| snapshot.zxid);
    if options.damage == OnDamage::SetAside {
        damage.set_aside_unlogged(&history.skipped)?;
        if let Some(base) = base.filter(|_| history.lacks_log) {
            damage.keep_only_snapshot(base)?;

            // The files to repair were set aside.
            history.replay.repairs.clear();
        }
    }

    apply_repairs(disk, &history.replay.repairs)?;
    remove_leftovers(disk, layout)?;

    // Votes and acknowledgements of this run rely on the txns that were read, which may be in the page cache only.
    if options.force_sync {
        let logs = list_logs(disk, &layout.logs())?;
        make_durable(disk, &layout.logs(), base.map_or(&logs[..], |base| logs_for(&logs, base)))?;
    }

    damage.report();

    let incomplete = incomplete::load(disk, &layout.snapshots())?;
    let is_empty = history.snapshot.is_none() && history.replay.txns.is_empty();

    // An incomplete history means that this disk had data, so the settings for new, empty disks do not apply.
    history.may_vote &= !(is_empty && incomplete.is_some());
    if is_empty && history.may_vote {
        history.snapshot = Some(first_snapshot(snapshots, contents)?);
    }

    // The file confirms an empty disk only once: it must not hide a later loss of the data.
    let initialize = layout.initialize();
    remove_file(disk, &initialize)?;

    let mut recovered = Recovered {
        epochs: Epochs::default(),
        snapshot: history.snapshot,
        txns: history.replay.txns,
        may_vote: history.may_vote,
        ensemble_current: None,
        ensemble_proposed: None,
        incomplete,
        source: source_record(disk, layout)?,
    };

    recovered.epochs = epochs::load(disk, &layout.snapshots(), recovered.last_zxid())?;
    let membership = dynamic_config::load(disk, layout)?;
    recovered.ensemble_current = membership.current.as_ref().map(|(text, _)| text.clone());
    recovered.ensemble_proposed.clone_from(&membership.proposed);
    Ok((recovered, RecoveryInfo { times: history.times, membership }))
}

fn refuse_misplaced(disk: &dyn Disk, dir: &Path, prefix: &str, expected: &Path) -> Result<(), Error> {
    let entries = disk.list(dir).map_err(Error::io("list", dir))?;
    match entries.into_iter().find(|entry| entry.name.starts_with(prefix)) {
        Some(entry) => Err(Error::Misplaced { path: dir.join(entry.name), expected: expected.to_owned() }),
        None => Ok(()),
    }
}

/// Reads snapshots and log, without changing anything.
pub(super) fn find_history<T>(
    disk: &dyn Disk,
    layout: &Layout,
    options: &Options,
    contents: &StateDecoder<T>,
) -> Result<RecoveredHistory<T>, Error> {
    let dir = layout.snapshots();
    let (files, logs) = (list_snapshots(disk, &dir)?, list_logs(disk, &layout.logs())?);
    let mut skipped = Vec::new();

    // The newest usable snapshot wins. An older one only needs more of the log.
    for file in files.iter().rev() {
        match try_snapshot(disk, file, &logs, contents)? {
            Ok((snapshot, replay, times)) => {
                // The log may reach beyond the damaged snapshots. If it does not, txns are lost.
                refuse_shorter(&files, &skipped, replay.end(file.zxid))?;
                let lacks_log = is_log_missing(&files, file.zxid, &replay);
                let snapshot = Some(snapshot);
                return Ok(RecoveredHistory { snapshot, replay, may_vote: true, lacks_log, skipped, times });
            }
            Err(unusable) => {
                tracing::warn!(file = %file.path.display(), what = %unusable.reason, "unusable snapshot: trying an older one");
                skipped.push(unusable);
            }
        }
    }

    if let Some(SkippedSnapshot { path, reason, .. }) = skipped.into_iter().next() {
        let newest = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        return Err(Error::NoSnapshot { dir, count: files.len(), newest, what: reason });
    }

    history_without_snapshot(disk, layout, &logs, options, contents.check)
}

/// Reads the log of a server without a snapshot file, which is new or never wrote one.
fn history_without_snapshot<T>(
    disk: &dyn Disk,
    layout: &Layout,
    logs: &[NamedFile],
    options: &Options,
    check: CheckTxn,
) -> Result<RecoveredHistory<T>, Error> {
    let (replay, txns) = timed(|| replay(disk, logs, None, check));
    let replay = replay?;
    let may_vote = if replay.txns.is_empty() {
        let initialize = layout.initialize();
        let may_vote = exists(disk, &initialize)? || options.db_autocreate;
        if !may_vote {
            tracing::warn!(file = %initialize.display(), "data directory is empty and has no initialize file: not voting until synced from a leader");
        }
        may_vote
    } else {
        // Txns without a snapshot may mean that the snapshot was lost, and then an empty tree is the wrong base for them.
        let data = layout.snapshots();
        let is_incomplete = incomplete::load(disk, &data)?.is_some();
        if !options.trust_empty || is_incomplete {
            return Err(Error::LogWithoutSnapshot { data, log: layout.logs() });
        }
        tracing::warn!("no snapshot: replaying the log on an empty tree, since snapshot.trust.empty is true");
        true
    };

    let times = LoadTimes { txns, ..LoadTimes::default() };
    Ok(RecoveredHistory { snapshot: None, replay, may_vote, lacks_log: false, skipped: Vec::new(), times })
}

fn timed<T>(act: impl FnOnce() -> T) -> (T, Duration) {
    let started = Instant::now();
    let result = act();
    (result, started.elapsed())
}

/// Tries to recover from this snapshot. The inner error says why the snapshot is unusable; the outer one means that
/// the log itself is.
fn try_snapshot<T>(
    disk: &dyn Disk,
    file: &NamedFile,
    logs: &[NamedFile],
    contents: &StateDecoder<T>,
) -> Result<Result<LoadedSnapshot<T>, SkippedSnapshot>, Error> {
    // Snapshot and log are read in parallel, or one after the other if no thread can be started.
    let replay = || timed(|| replay(disk, logs, Some(file.zxid), contents.check));
    let ((read, snapshot_took), (replay, txns_took)) = thread::scope(|scope| {
        let replay_thread = thread::Builder::new().name("replay".to_owned()).spawn_scoped(scope, replay);
        let read = timed(|| read_snapshot(disk, file, contents));
        let replay = match replay_thread {
            Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            Err(_) => replay(),
        };
        (read, replay)
    });

    let path = file.path.clone();
    let (snapshot, sections) = match read? {
        Ok(read) => read,
        Err(reason) => return Ok(Err(SkippedSnapshot { path, reason, is_ahead_of_log: false })),
    };

    // An error of the replay counts only now: if the snapshot is unusable, an older one needs other log files.
    let replay = replay?;
    let end = replay.end(file.zxid);

    // A fuzzy snapshot may contain parts of later txns, which only the log completes.
    let included = sections.last_included().filter(|zxid| zxid.counter() != 0); // else it only begins an epoch
    if let Some(included) = included.filter(|included| *included > end) {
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

    Ok(Ok((snapshot, replay, LoadTimes { snapshot: snapshot_took, txns: txns_took })))
}

/// Refuses a history that ends before the zxid in a skipped snapshot's name.
fn refuse_shorter(files: &[NamedFile], skipped: &[SkippedSnapshot], end: Zxid) -> Result<(), Error> {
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
) -> Result<Result<(RecoveredSnapshot<T>, Sections), String>, Error> {
    let found = snapshot::read_file(disk, file)?;
    Ok(found.map_err(|fault| fault.to_string()).and_then(|(body, sections)| {
        let (zxid, digest) = (file.zxid, sections.digest);
        let body = (contents.read)(RecoveredSnapshot { zxid, body, digest })?;
        Ok((RecoveredSnapshot { zxid, body, digest }, sections))
    }))
}

/// Writes `snapshot.0`, as Apache ZooKeeper does on an empty disk.
fn first_snapshot<T>(
    snapshots: &Snapshots,
    contents: &StateDecoder<T>,
) -> Result<RecoveredSnapshot<T>, Error> {
    let (zxid, digest) = (Zxid::ZERO, None);
    // It is tiny, so it may use the reserve.
    snapshots.clone().with_reserve(0).write(zxid, 0, |out| out.write_all(&contents.empty))?;
    let body = (contents.read)(RecoveredSnapshot { zxid, body: contents.empty.clone().into(), digest });
    Ok(RecoveredSnapshot { zxid, body: body.expect("an empty tree can be read"), digest })
}

/// Removes temporary files of interrupted writes. The removal need not be durable.
fn remove_leftovers(disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
    let dir = layout.snapshots();
    let entries = disk.list(&dir).map_err(Error::io("list", &dir))?;
    let unfinished = entries.iter().filter(|entry| entry.name.starts_with(TMP_PREFIX));
    let unfinished = unfinished.map(|entry| dir.join(&entry.name));
    for path in unfinished.chain(epochs::leftovers(&dir)) {
        if exists(disk, &path)? {
            disk.remove(&path).map_err(Error::io("remove", &path))?;
        }
    }
    Ok(())
}
