//! Recovery at a start: loads the history of a complete disk, or what is usable of a damaged one.
//!
//! In: directories as a server, an administrator or a crash left them. Out: [`Recovered`], and files repaired so that
//! txns can be appended.
//!
//! Invariants:
//! * on a damaged disk no file moves or changes, except to complete an interrupted truncation or replacement;
//! * the recovered txns are durable before the server can vote with them, unless syncs are switched off.
//!
//! See also: finding damage (`verdict`), the rules (`docs/internals/disks.md`).

use std::path::Path;

use crate::disk::{Disk, exists, remove_file};
use crate::error::Error;
use crate::layout::{Layout, create_dirs, list_logs};
use crate::log::sync::make_durable;
use crate::snapshot::{Snapshots, TMP_PREFIX};
use crate::startup::history::LoadTimes;
use crate::startup::replay::{apply_repairs, logs_for};
use crate::startup::verdict::Verdict;
use crate::state::dynamic_config::StoredMembership;
use crate::state::file::StateFile;
use crate::state::proof::Evidence;
use crate::state::record::StateRecord;
use crate::state::synced_mark::SyncedMark;
use crate::state::{committed_mark, epochs};
use crate::store::{OnDamage, Options};
use crate::{rewrite, set_aside};
use quorate_base::{BodyStream, DiskCondition, DiskState, Recovered, RecoveredSnapshot, StateDecoder, Zxid};

/// Like [`prepare_dirs`], but leaves the directory of a lost log missing, so that every start notices the loss.
pub(crate) fn prepare_start(disk: &dyn Disk, layout: &Layout, options: &Options) -> Result<(), Error> {
    let (snapshots, logs) = (layout.snapshots(), layout.logs());
    if options.dir_autocreate
        && disk.dir_exists(&snapshots)
        && !disk.dir_exists(&logs)
        && let Err(damage) = Evidence::read(disk, layout)?.check_log_dir(disk, layout)
    {
        refuse_misplaced(disk, &snapshots, "log.", &logs)?;
        return match options.damage {
            OnDamage::Refuse => Err(damage.with_remedy()),
            // For the lock. The log gets its directory once the damage is stored.
            OnDamage::Report => create_dirs(disk, &layout.log_dir),
        };
    }
    prepare_dirs(disk, layout, options)
}

/// Creates missing directories, and refuses misplaced files.
pub(crate) fn prepare_dirs(disk: &dyn Disk, layout: &Layout, options: &Options) -> Result<(), Error> {
    let (snapshots, logs) = (layout.snapshots(), layout.logs());
    for dir in [&snapshots, &logs] {
        if !disk.dir_exists(dir) && !options.dir_autocreate {
            return Err(Error::MissingDirectory { path: dir.clone() });
        }
        create_dirs(disk, dir)?;
    }

    // Files of the wrong kind mean that one of the two settings was changed. A start would miss them, and lose data.
    if snapshots != logs {
        refuse_misplaced(disk, &snapshots, "log.", &logs)?;
        refuse_misplaced(disk, &logs, "snapshot.", &snapshots)?;
    }
    Ok(())
}

/// Results of a recovery besides the history.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecoveryInfo {
    pub times: LoadTimes,
    pub membership: StoredMembership,
}

/// Recovers everything. The directories must be locked.
pub(crate) fn recover<T>(
    snapshots: &Snapshots,
    layout: &Layout,
    options: &Options,
    contents: &StateDecoder<T>,
) -> Result<(Recovered<T>, StateFile, RecoveryInfo), Error> {
    let disk = &*snapshots.disk;

    // An interrupted truncation or replacement has left files of two lineages.
    let interrupted = rewrite::complete(disk, layout).err();
    let mut verdict = Verdict::reach(disk, layout, options, contents, interrupted)?;
    let state_file = |verdict: &Verdict<T>| {
        StateFile::new(snapshots.disk.clone(), layout.clone(), verdict.to_record(options))
    };

    let mut condition = verdict.state.condition;

    // Damage ends a server without peers. A member starts with what is usable, and waits for a leader's snapshot.
    let state = match (&verdict.damage, options.damage) {
        (Some(damage), OnDamage::Refuse) => return Err(damage.clone().with_remedy()),
        (Some(cause), OnDamage::Report) => {
            report_damage(cause, &verdict);
            record_files(disk, layout, options, &verdict)?;
            let state = state_file(&verdict);

            // The snapshot that these txns belong to may be lost.
            if verdict.history.snapshot.is_none() {
                verdict.history.replay.txns.clear();
            }
            state
        }
        (None, _) => {
            repair(snapshots, layout, options, &verdict)?;

            // A disk without any history is either new, and gets an empty snapshot, or may have lost its data.
            if verdict.history.end() == Zxid::NONE {
                if may_begin_empty(disk, layout, options)? {
                    verdict.history.snapshot = Some(first_snapshot(snapshots, contents)?);
                } else {
                    condition = DiskCondition::Empty;
                }
            }

            let mut state = state_file(&verdict);
            state.establish_unless_full()?;
            state
        }
    };

    // The file confirms an empty disk only once: it must not hide a later loss of the data.
    remove_file(disk, &layout.initialize())?;

    // Without a current record, the mark may be that of files which have been replaced.
    let mark = verdict.evidence.record.as_ref().map(|_| committed_mark::load(disk, &layout.snapshots()));
    let last_applied = mark.unwrap_or_default().min(verdict.history.end()).max(Zxid::ZERO);

    let (epochs, Verdict { history, membership, source, reached, .. }) = (verdict.epochs, &mut verdict);
    let recovered = Recovered {
        epochs,
        snapshot: history.snapshot.take(),
        applied_count: history.applied.count,
        txns: std::mem::take(&mut history.replay.txns),
        reached: *reached,
        last_applied,
        ensemble_current: membership.current.as_ref().map(|(text, _)| text.clone()),
        ensemble_proposed: membership.proposed.clone(),
        ensemble_lost: membership.lost,
        source: source.take(),
        state: DiskState { condition, ..verdict.state },
    };
    Ok((recovered, state, RecoveryInfo { times: verdict.history.times, membership: verdict.membership }))
}

/// Logs why a member starts without its vote.
fn report_damage<T>(cause: &Error, verdict: &Verdict<T>) {
    // A disk with a lineage has synchronized with a Quorate leader, so it is not as ZooKeeper 3.4 left it.
    if matches!(cause, Error::LogWithoutSnapshot { .. }) && verdict.state.lineage.is_none() {
        tracing::error!(
            %cause, reached = %verdict.reached,
            "this disk has no snapshot, which is normal only for ZooKeeper 3.4: this member has no vote until a leader has \
             replaced its data, and its files are kept. If no leader is elected, set snapshot.trust.empty=true if ZooKeeper \
             3.4 never wrote a snapshot here, and otherwise run `quorate recover`"
        );
    } else {
        tracing::error!(
            %cause, reached = %verdict.reached,
            "data on this disk is damaged or missing: this member has no vote until a leader has replaced its data, and \
             its files are kept. If no leader is elected, as after a restore from copies of running servers' \
             directories, run `quorate recover`"
        );
    }
}

/// Removes what interrupted writes have left, and makes the history durable.
fn repair<T>(
    snapshots: &Snapshots,
    layout: &Layout,
    options: &Options,
    verdict: &Verdict<T>,
) -> Result<(), Error> {
    let (disk, history) = (&*snapshots.disk, &verdict.history);
    if history.snapshot.is_none() && !history.replay.txns.is_empty() {
        tracing::warn!("no snapshot: replaying the log on an empty tree, since snapshot.trust.empty is true");
    }
    if verdict.evidence.lacks_only_torn_txn(history) {
        // The records are lowered first: without the torn entry, a start would only see that a txn is missing.
        StateFile::new(snapshots.disk.clone(), layout.clone(), verdict.to_record(options)).establish()?;
        tracing::error!(zxid = %verdict.evidence.synced, "the last txn is incomplete although it was synced; continuing without it");
    }

    // The repair also cuts off the valid txns after the hole, so a copy is kept.
    if let (Some(_), Some(log)) = (&history.replay.hole, verdict.evidence.logs.last()) {
        set_aside::keep_copy(disk, layout, &log.path)?;
    }

    apply_repairs(disk, &history.replay.repairs)?;
    remove_leftovers(disk, layout)?;

    // Votes and acknowledgements of this run rely on the txns that were read, which may be in the page cache only.
    if options.force_sync {
        let logs = list_logs(disk, &layout.logs())?;
        let replayed = history.snapshot.as_ref().map_or(&logs[..], |base| logs_for(&logs, base.zxid));
        make_durable(disk, &layout.logs(), replayed)?;
    }
    Ok(())
}

/// Records how far the files of a damaged disk reach, if it has no record: the damage then still shows once an
/// administrator has deleted the damaged file. The verdict is not part of it.
fn record_files<T>(
    disk: &dyn Disk,
    layout: &Layout,
    options: &Options,
    verdict: &Verdict<T>,
) -> Result<(), Error> {
    // With a record, a log that is missing or ends before the snapshot would no longer count as damage.
    let evidence = &verdict.evidence;
    let lacks_log = verdict.history.lacks_log || !disk.dir_exists(&layout.logs());
    if evidence.record.is_some() || evidence.to_record().is_none() || lacks_log {
        return Ok(());
    }

    // A mark that a stale record has left would count as soon as the new record is stored.
    let dir = layout.snapshots();
    SyncedMark::remove(disk, &dir)?;
    match (StateRecord { state: evidence.state.clone(), ..verdict.to_record(options) }).store(disk, &dir) {
        Err(error) if error.is_full() => Ok(()),
        stored => stored,
    }
}

/// Returns whether a server without any data may vote.
fn may_begin_empty(disk: &dyn Disk, layout: &Layout, options: &Options) -> Result<bool, Error> {
    let initialize = layout.initialize();
    let may_vote = exists(disk, &initialize)? || options.db_autocreate;
    if !may_vote {
        tracing::warn!(file = %initialize.display(), "data directory is empty and has no initialize file: not voting until synced from a leader");
    }
    Ok(may_vote)
}

fn refuse_misplaced(disk: &dyn Disk, dir: &Path, prefix: &str, expected: &Path) -> Result<(), Error> {
    let entries = disk.list(dir).map_err(Error::io("list", dir))?;
    match entries.into_iter().find(|entry| entry.name.starts_with(prefix)) {
        Some(entry) => Err(Error::Misplaced { path: dir.join(entry.name), expected: expected.to_owned() }),
        None => Ok(()),
    }
}

/// Writes `snapshot.0`, as Apache ZooKeeper does on an empty disk.
fn first_snapshot<T>(
    snapshots: &Snapshots,
    contents: &StateDecoder<T>,
) -> Result<RecoveredSnapshot<T>, Error> {
    let (zxid, digest) = (Zxid::ZERO, None);
    // It is tiny, so it may use the reserve.
    snapshots.clone().with_reserve(0).write(zxid, 0, |out| out.write_all(&contents.empty))?;
    let pieces = &mut std::iter::once(contents.empty.clone());
    let body = BodyStream { byte_count: contents.empty.len() as u64, pieces };
    let body = (contents.read)(RecoveredSnapshot { zxid, body, digest });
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
