//! The one decision about what is deleted: a pure function from an inventory and a goal to the next step.
//!
//! The executor performs that step, updates the inventory, and asks again. Each rule below either has a step, which ends
//! the decision, or lets the next rule decide. So the order of the calls is the order in which files are given up.
//!
//! Invariants:
//! * every removal of a snapshot or a log passes [`remove`], which names the verified snapshot that it relies on.

use std::ops::ControlFlow::{self, Break, Continue};

use super::inventory::{DataFile, Integrity, Inventory, Usage, Volumes};
use super::retention::{expired_archive, older_than, oldest_retained, split_logs};
use super::{Housekeeping, Remedy, Removal, Retention, Sacrifice, headroom};
use crate::layout::NamedFile;
use quorate_base::{PurgeScope, Zxid};

/// Minimum number of snapshots that the settings keep.
const KEPT_MIN: usize = 3;

/// What a plan is for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Goal {
    /// An administrator's purge, which keeps this many snapshots whatever the space.
    Purge(usize),
    Housekeeping(Housekeeping),
    /// Room for a snapshot.
    Room(Room),
}

/// The free space that a snapshot asks for on its volume.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub needed_bytes: u64,
    /// At least `needed_bytes`.
    pub wanted_bytes: u64,
    pub scope: PurgeScope,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Read this snapshot.
    Verify(NamedFile),
    /// Read the log from the snapshot at this zxid up to that damaged snapshot.
    VerifyLog(Zxid, NamedFile),
    Remove(Removal),
    Done(Option<Remedy>),
}

/// A step, or the result of a rule that has none.
type Rule<T = ()> = ControlFlow<Step, T>;

pub(super) fn next_step(files: &Inventory, goal: &Goal) -> Step {
    let decided = match goal {
        Goal::Purge(keep) => expire(files, *keep, None),
        Goal::Housekeeping(server) => keep_house(files, server),
        Goal::Room(room) => make_room(files, room),
    };
    decided.break_value().unwrap_or(Step::Done(None))
}

fn keep_house(files: &Inventory, server: &Housekeeping) -> Rule {
    let is_short = files.volumes.tightest().is_some() && (server.is_refusing || files.spare_bytes() == 0);
    let is_purge_wanted = server.is_purge_due || is_short;

    // On a tight volume, the default history must not take the room of the next logs and snapshots.
    let has_room = !is_short && fitting_from(files) == Some(Zxid::NONE);
    let server = &Housekeeping { history: server.history.filter(|it| it.is_custom || has_room), ..*server };

    if is_short && server.scope() == PurgeScope::Redundant {
        remove_damaged(files)?;
    }
    fit_archive(files, server.state.tree_bytes)?;

    match server.scope() {
        PurgeScope::Expired if is_purge_wanted => {
            expire(files, server.snapshots_kept, server.history.filter(|_| !server.is_refusing))
        }
        PurgeScope::Redundant if is_purge_wanted => {
            keep_what_fits(files, server)?;
            if server.is_refusing && !server.state.is_snapshot_running {
                end_refusal(files, server)?;
            }
            Continue(())
        }
        PurgeScope::Archive | PurgeScope::Expired | PurgeScope::Redundant => Continue(()),
    }
}

fn make_room(files: &Inventory, room: &Room) -> Rule {
    let free_without = |removed: &[&DataFile]| {
        files.volumes.without(Usage::of(removed.iter().copied())).snapshots.free_bytes
    };
    if free_without(&[]) >= room.wanted_bytes {
        return Continue(());
    }
    if room.scope == PurgeScope::Redundant {
        remove_damaged(files)?;
    }
    remove_archived(Sacrifice::Archive, files.archived())?;
    if room.scope != PurgeScope::Redundant {
        return Continue(());
    }

    // The oldest files go until the rest leaves enough.
    let Some(newest) = newest_valid(files, 1)?.pop() else { return Continue(()) };
    for oldest_kept in files.snapshots.iter().filter(|file| file.zxid() < newest.zxid()) {
        let older = older_than(&files.snapshots, &files.logs, oldest_kept.zxid());
        if free_without(&older) >= room.wanted_bytes {
            return remove(files, Sacrifice::Retained, &older, newest);
        }
    }

    // The past is not given up in vain.
    let others = all_but(files, newest);
    if free_without(&others) >= room.needed_bytes.max(free_without(&[]) + 1) {
        remove(files, Sacrifice::AllButNewest, &others, newest)?;
    }
    Continue(())
}

/// Removes a damaged snapshot, if the newest valid one and the log have all of its txns.
fn remove_damaged(files: &Inventory) -> Rule {
    let Some(base) = newest_valid(files, 1)?.pop() else { return Continue(()) };
    for file in &files.snapshots {
        match file.integrity {
            Integrity::Unread | Integrity::Valid | Integrity::JustRead => {}
            _ if file.zxid() <= base.zxid() => remove(files, Sacrifice::Damaged, &[file], base)?,
            Integrity::Covered(from) if from == base.zxid() => {
                remove(files, Sacrifice::Damaged, &[file], base)?
            }
            Integrity::Damaged | Integrity::Covered(_) => {
                return Break(Step::VerifyLog(base.zxid(), file.name.clone()));
            }
            Integrity::Uncovered => {}
        }
    }
    Continue(())
}

/// Removes the oldest archived files until the rest fits. That holds even with purging off: a server must not run out of
/// space because of its archive.
fn fit_archive(files: &Inventory, tree_bytes: u64) -> Rule {
    let archived = Vec::from_iter(files.archived());
    let fits = |count: &usize| {
        let [surplus, kept] =
            [&archived[..*count], &archived[*count..]].map(|it| Usage::of(it.iter().copied()));
        is_archive_fitting(files.volumes.without(surplus), kept, tree_bytes)
    };
    let count = (0..archived.len()).find(fits).unwrap_or(archived.len());
    remove_archived(Sacrifice::Archive, archived[..count].iter().copied())
}

/// Returns whether each volume has as much usable space as the archive takes, and also a second reserve and room for two
/// snapshots.
pub(super) fn is_archive_fitting(volumes: Volumes, archive: Usage, tree_bytes: u64) -> bool {
    let needed = archive + Usage { snapshots: 2 * tree_bytes, log: 0 };
    volumes.with(needed).iter().all(|(volume, bytes)| bytes + headroom(*volume) <= volume.usable_bytes())
}

/// Removes what the settings do not keep.
fn expire(files: &Inventory, keep: usize, history: Option<Retention>) -> Rule {
    let keep = keep.max(KEPT_MIN);
    remove_archived(Sacrifice::Expired, expired_archive(files, keep, history))?;

    let valid = newest_valid(files, keep)?;
    let Some(oldest) = valid.get(keep - 1) else { return Continue(()) };
    let oldest_kept = oldest_retained(&files.snapshots, &files.logs, oldest.zxid(), history);
    remove(files, Sacrifice::Expired, &older_than(&files.snapshots, &files.logs, oldest_kept), oldest)
}

/// Like [`expire`], but keeps less if the volumes are too small for the settings, and more if the purge is early. Two valid
/// snapshots stay in any case.
fn keep_what_fits(files: &Inventory, server: &Housekeeping) -> Rule {
    let keep = server.snapshots_kept.max(KEPT_MIN);

    // A learner or a backup can begin again, which is better than refusing writes.
    let is_last_chance = files
        .volumes
        .tightest()
        .is_some_and(|volume| volume.usable_bytes() < 2 * server.state.tree_bytes + volume.reserve_bytes);
    let needed_after = server.state.needed_after.filter(|_| !is_last_chance);
    if needed_after != Some(Zxid::NONE) {
        remove_archived(Sacrifice::Expired, expired_archive(files, keep, server.history))?;
    }

    let fitting = fitting_from(files);
    if fitting != Some(Zxid::NONE) {
        remove_archived(Sacrifice::Archive, files.archived())?;
    }

    // Nothing is read unless something can go.
    let [.., second, _] = &files.snapshots[..] else { return Continue(()) };
    if older_than(&files.snapshots, &files.logs, second.zxid()).is_empty() {
        return Continue(());
    }
    let valid = newest_valid(files, keep)?;
    let Some(second) = valid.get(1) else { return Continue(()) };
    let configured = valid.get(keep - 1).map_or(Zxid::NONE, |oldest| {
        oldest_retained(&files.snapshots, &files.logs, oldest.zxid(), server.history)
    });

    // An early purge begins when the files take half of the space that they can use. It leaves three eighths, so that
    // most of the past stays.
    let early = oldest_where(files, |kept, freed| {
        let volumes = files.volumes.without(freed).with(kept);
        volumes.iter().all(|(volume, kept)| *kept <= volume.usable_bytes().saturating_add(*kept) / 8 * 3)
    });
    let early = early.filter(|_| !server.is_purge_due && !server.is_refusing);
    let wanted = early.map_or(configured, |oldest| oldest.min(configured));

    let limit = needed_after.map_or(second.zxid(), |needed| needed.min(second.zxid()));
    let oldest_kept = fitting.map_or(limit, |fitting| wanted.max(fitting).min(limit));
    let sacrifice = if oldest_kept > configured { Sacrifice::Retained } else { Sacrifice::Expired };
    remove(files, sacrifice, &older_than(&files.snapshots, &files.logs, oldest_kept), second)
}

/// Returns the oldest snapshot, or -1 for all files, from which on the files fit their volumes.
fn fitting_from(files: &Inventory) -> Option<Zxid> {
    // Each kind may take as much as stays usable. On a shared volume that leaves a third for the next log and snapshot.
    oldest_where(files, |kept, freed| {
        kept.snapshots <= files.volumes.snapshots.usable_bytes().saturating_add(freed.snapshots)
            && kept.log <= files.volumes.log.usable_bytes().saturating_add(freed.log)
    })
}

/// Reduces the files to one snapshot if that can let writes resume, and names the remedy if it does not.
fn end_refusal(files: &Inventory, server: &Housekeeping) -> Rule {
    let (state, missing_bytes) = (server.state, files.volumes.missing_bytes());
    if missing_bytes == 0 {
        return Continue(());
    }

    let newest = newest_valid(files, 1)?.pop();
    if let Some(newest) = newest.filter(|it| would_resume(files, it.usage.total().min(state.tree_bytes))) {
        remove(files, Sacrifice::AllButNewest, &all_but(files, newest), newest)?;
    }

    // Only a snapshot at the end of the log lets that go, and there may be space for just one.
    if !state.is_log_applied {
        return Continue(());
    }
    let next_bytes = files.compressed_bytes.unwrap_or(u64::MAX).min(state.tree_bytes);
    let is_useful = newest.is_none_or(|newest| newest.zxid() < state.applied)
        && next_bytes <= files.volumes.snapshots.lendable_bytes()
        && would_resume(files, next_bytes);
    let remedy =
        if is_useful { Remedy::SnapshotIntoReserve } else { Remedy::MoreSpace(missing_bytes + next_bytes) };
    Break(Step::Done(Some(remedy)))
}

/// Returns whether writes would resume if only one snapshot of `kept_bytes` were left.
fn would_resume(files: &Inventory, kept_bytes: u64) -> bool {
    let (own, kept) =
        (files.volumes.with(files.usage()), files.volumes.with(Usage { snapshots: kept_bytes, log: 0 }));
    own.iter().zip(kept).all(|((volume, own), (_, kept))| own.saturating_sub(kept) >= volume.missing_bytes())
}

/// Returns the oldest snapshot, or -1 for all files, with which the kept and the freed bytes are acceptable.
fn oldest_where(files: &Inventory, is_acceptable: impl Fn(Usage, Usage) -> bool) -> Option<Zxid> {
    let all = files.usage();
    [Zxid::NONE].into_iter().chain(files.snapshots.iter().map(DataFile::zxid)).find(|oldest| {
        let freed = Usage::of(older_than(&files.snapshots, &files.logs, *oldest));
        is_acceptable(Usage { snapshots: all.snapshots - freed.snapshots, log: all.log - freed.log }, freed)
    })
}

/// Returns the files that a start from this snapshot does not need. Other rules keep the log with the snapshot's own txn,
/// but on a full volume that may be the only large file.
fn all_but<'a>(files: &'a Inventory, snapshot: &DataFile) -> Vec<&'a DataFile> {
    let own_log = split_logs(&files.logs, snapshot.zxid()).1.first();
    let mut others = older_than(&files.snapshots, &files.logs, snapshot.zxid());
    others.extend(own_log.filter(|log| log.last == Some(snapshot.zxid())));
    others
}

/// Returns the newest `count` valid snapshots, the newest first, once they and all newer ones have been read.
fn newest_valid(files: &Inventory, count: usize) -> Rule<Vec<&DataFile>> {
    let mut valid: Vec<&DataFile> = Vec::new();
    for file in files.snapshots.iter().rev() {
        // One snapshot may exist with several compressions, after the setting changed.
        if valid.len() == count || valid.last().is_some_and(|newer| newer.zxid() == file.zxid()) {
            continue;
        }
        if file.integrity == Integrity::Unread {
            return Break(Step::Verify(file.name.clone()));
        }
        valid.extend(Some(file).filter(|file| file.is_valid()));
    }
    Continue(valid)
}

/// Removes snapshots and logs that the valid snapshot `base` makes unnecessary, if there are any.
fn remove(files: &Inventory, sacrifice: Sacrifice, removed: &[&DataFile], base: &DataFile) -> Rule {
    if removed.is_empty() {
        return Continue(());
    }

    // An earlier read is not enough for the only copy.
    let is_other =
        |file: &DataFile| file.is_valid() && file.zxid() != base.zxid() && !removed.contains(&file);
    if base.integrity != Integrity::JustRead && !files.snapshots.iter().any(is_other) {
        return Break(Step::Verify(base.name.clone()));
    }

    // The archive is older than all of these files, and of no use without them. A damaged snapshot is of no use to it.
    let archived = files.archived().filter(|_| sacrifice != Sacrifice::Damaged);
    let files = archived.chain(removed.iter().copied()).map(|file| file.name.path.clone()).collect();
    Break(Step::Remove(Removal { sacrifice, files, base: Some(base.name.path.clone()) }))
}

fn remove_archived<'a>(sacrifice: Sacrifice, archived: impl IntoIterator<Item = &'a DataFile>) -> Rule {
    let files = Vec::from_iter(archived.into_iter().map(|file| file.name.path.clone()));
    if files.is_empty() {
        Continue(())
    } else {
        Break(Step::Remove(Removal { sacrifice, files, base: None }))
    }
}
