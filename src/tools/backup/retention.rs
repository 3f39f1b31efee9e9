//! Decides which backups in a folder are an ensemble's own, and which of those may be deleted.
//!
//! The line of a backup is its history and the predecessors of that history. All other backups are foreign.
//!
//! Invariants:
//! * a foreign backup never expires, and neither does the last one of a predecessor;
//! * a predecessor ends at the backup that the first one of its successor has recorded, so the later backups of an ensemble
//!   that lives on beside its clone are foreign; without that backup, all are;
//! * a backup without a history expires only if the tree has a node that is older than it, so never after an empty start.
//!
//! See also: the records (`name`), the origins of histories (`docs/internals/disks.md`).

use quorate_base::{Lineage, Origin, Zxid};
use quorate_core::tree::Tree;
use quorate_storage::restore::epoch_after;

use super::name::{BackupName, Predecessor};
use quorate_api::date;
use quorate_datadir::snapshot::nodes;

/// The creation of the oldest node that a client has added to a tree. The tree's data is at least that old.
#[derive(Clone, Debug)]
pub struct OldestNode {
    time: String,
    zxid: Zxid,
}

/// The backups of a folder, as one of them sees the others. Each list is sorted, oldest first.
pub struct Line<'a> {
    head: &'a BackupName,
    /// The backups of the head's history, and then those of each predecessor.
    histories: Vec<Vec<&'a BackupName>>,
    pub foreign: Vec<&'a BackupName>,
}

impl OldestNode {
    /// Returns the oldest node of a tree; `None` for an empty tree.
    pub fn of(tree: &Tree) -> Option<OldestNode> {
        // The nodes with which every tree begins have no time.
        let created = nodes(tree).map(|node| (node.stat_persisted().czxid, node.stat_persisted().ctime));
        let (zxid, wall_ms) = created.filter(|(_, wall_ms)| *wall_ms > 0).min()?;
        Some(OldestNode { time: date::compact(wall_ms), zxid })
    }

    fn is_before(&self, backup: &BackupName) -> bool {
        self.time <= backup.time && self.zxid <= backup.zxid
    }
}

impl<'a> Line<'a> {
    /// Returns the line of `head` among `backups`, which are sorted, oldest first.
    pub fn of(head: &'a BackupName, backups: impl IntoIterator<Item = &'a BackupName>) -> Line<'a> {
        let (own, mut foreign): (Vec<_>, Vec<_>) =
            backups.into_iter().partition(|backup| is_same_lineage(head, backup));
        let mut histories = vec![own];

        // Each round takes at least `last` out of `foreign`, so it ends even if the records form a cycle.
        let mut predecessor = head.predecessor.as_ref();
        while let Some(Predecessor { time, history }) = predecessor
            && let Some(&last) = foreign.iter().rfind(|one| one.history == *history && one.time == *time)
        {
            let is_inherited = |one: &mut &BackupName| one.time <= *time && is_same_lineage(last, one);
            histories.push(foreign.extract_if(.., is_inherited).collect());
            predecessor = last.predecessor.as_ref();
        }
        Line { head, histories, foreign }
    }

    /// Returns the backups to delete, so that the newest `keep` remain. `oldest` is of the head's tree, which is valid.
    pub fn expired(&self, keep: u32, oldest: Option<&OldestNode>) -> Vec<&'a BackupName> {
        let mut all: Vec<_> = self.histories.iter().flatten().chain(&self.foreign).copied().collect();
        all.sort_by_key(|backup| &backup.time);
        if has_missed_rollback(self.head, all.iter().copied()) {
            return Vec::new();
        }

        let mut own: Vec<_> = self.histories.iter().rev().flatten().copied().collect();
        own.truncate(own.len().saturating_sub(keep as usize));

        let is_last = |backup| self.histories[1..].iter().any(|history| history.last() == Some(&backup));
        own.retain(|&backup| backup != self.head && !is_last(backup) && self.is_proven(backup, oldest));
        own
    }

    /// Returns whether there is enough evidence that a backup in this line belongs to the same ensemble as the head.
    fn is_proven(&self, backup: &BackupName, oldest: Option<&OldestNode>) -> bool {
        let head = self.head;
        let is_duplicate = backup.fingerprint.is_some() && backup.fingerprint == head.fingerprint;

        // A restored tree has old nodes, too, but its source may live on. A restore shows as a leap of the epoch.
        let is_restored_since = epoch_after(backup.zxid.epoch()).is_none_or(|next| next <= head.zxid.epoch());
        let is_continued = oldest.is_some_and(|oldest| oldest.is_before(backup))
            && (!is_restored_since || is_same_ensemble(head, backup));
        backup.history.is_some() || is_duplicate || is_continued
    }
}

/// Returns the newest backup of each line, newest first. `backups` are sorted, oldest first.
pub fn heads(backups: &[BackupName]) -> Vec<&BackupName> {
    let (mut heads, mut rest) = (Vec::new(), backups.iter().collect::<Vec<_>>());
    while let Some(&head) = rest.last() {
        heads.push(head);
        rest = Line::of(head, rest).foreign;
    }
    heads
}

/// Records in the name of a new backup where its history begins. `backups` are those in its folder, oldest first.
pub fn link(
    new: &mut BackupName,
    lineage: Option<Lineage>,
    oldest: Option<&OldestNode>,
    backups: &[BackupName],
) {
    // It is recorded, since later zxids may pass the old ones.
    new.since = last_rollback(new, backups);
    if let Some(lineage) = lineage {
        new.predecessor = find_predecessor(new, lineage, oldest, backups);
    }
}

/// Returns the time at which the zxids of a history last went back, up to the backup `head`. That shows a new start, or an older
/// copy of the disks, which has the same lineage id.
fn last_rollback<'a>(
    head: &'a BackupName,
    backups: impl IntoIterator<Item = &'a BackupName>,
) -> Option<String> {
    let is_earlier = |other: &&BackupName| {
        other.history == head.history && may_be_same_ensemble(head, other) && other.time <= head.time
    };
    let history: Vec<_> = backups.into_iter().filter(is_earlier).chain([head]).collect();

    // A backup that could not see the others has no record or an old one, so all since the latest record are compared.
    let latest = history.iter().filter_map(|backup| backup.since.as_ref()).max();
    let is_latest = |backup: &&BackupName| latest.is_some() && backup.since.as_ref() == latest;
    let recorded = history.iter().rposition(is_latest).unwrap_or(0);
    match history[recorded..].windows(2).rfind(|pair| pair[0].zxid > pair[1].zxid) {
        Some(pair) => Some(pair[1].time.clone()),
        None => history[recorded].since.clone(),
    }
}

/// Returns whether `backup` lacks the record of an earlier rollback, and so would take the backups of the lost data for its own.
fn has_missed_rollback<'a>(
    backup: &'a BackupName,
    mut backups: impl Iterator<Item = &'a BackupName> + Clone,
) -> bool {
    // Once the first backups after a rollback have expired, only the records of later ones show it.
    let has_later_record = |other: &BackupName| {
        other.history == backup.history
            && may_be_same_ensemble(other, backup)
            && other.since > backup.since
            && other.since.as_ref().is_some_and(|since| *since <= backup.time)
    };
    last_rollback(backup, backups.clone()) != backup.since || backups.any(has_later_record)
}

fn find_predecessor(
    new: &BackupName,
    lineage: Lineage,
    oldest: Option<&OldestNode>,
    backups: &[BackupName],
) -> Option<Predecessor> {
    let (own, others): (Vec<_>, Vec<_>) = backups.iter().partition(|backup| is_same_lineage(new, backup));
    // The evidence of a missed rollback may be deleted later. So the history names itself instead, and inherits nothing.
    let end_at = |last: &BackupName| {
        let last = if has_missed_rollback(last, backups.iter()) { new } else { last };
        Predecessor { time: last.time.clone(), history: last.history }
    };
    let is_unrecorded = |backup: &BackupName| {
        backup.history.is_none()
            && may_be_same_ensemble(new, backup)
            && backup.zxid <= new.zxid
            && oldest.is_some_and(|node| node.is_before(backup))
    };

    // The first backup of a history decides for the later ones. But during an upgrade a member may still report no history.
    if let Some(recorded) = own.iter().rev().find_map(|backup| backup.predecessor.clone()) {
        let later =
            others.iter().copied().rfind(|backup| is_same_ensemble(new, backup) && is_unrecorded(backup));
        return Some(
            later
                .filter(|later| recorded.history.is_none() && later.time > recorded.time)
                .map_or(recorded, end_at),
        );
    }

    let begin = &own.first().unwrap_or(&new).time;
    let newest = |is_wanted: &dyn Fn(&BackupName) -> bool| {
        others.iter().copied().rfind(|backup| backup.time <= *begin && is_wanted(backup))
    };

    // The backup at which this history has left another one. That one may itself be restored, and have no backup of its own.
    let branch = lineage.branch();
    let restored = match lineage.origin {
        Origin::Restore => Some(lineage.id),
        Origin::Recovery(branch) | Origin::Promotion(branch) => branch.predecessor,
        Origin::Empty | Origin::Unknown => None,
    };
    let is_before_branch = |backup: &BackupName| {
        branch.is_some_and(|branch| backup.history == branch.predecessor && backup.zxid <= branch.zxid)
    };

    // After a rollback, only the first backup shows which earlier ones its data continues.
    let is_comparable = new.since.is_none() || own.is_empty();
    let source = newest(&|backup| is_comparable && backup.history == new.history && backup.zxid <= new.zxid)
        .or_else(|| newest(&|backup| backup.history.is_some() && is_before_branch(backup)))
        .or_else(|| {
            newest(&|backup| restored.is_some_and(|id| backup.fingerprint == Some(id.fingerprint())))
        });

    // An ensemble has one history at a time, so all of its earlier backups of that history are inherited.
    let is_replaced = matches!(lineage.origin, Origin::Restore | Origin::Recovery(_));
    let of_this_ensemble = newest(&|backup| {
        is_same_ensemble(new, backup) && source.map_or(is_replaced, |source| source.history == backup.history)
    });
    of_this_ensemble.or(source).or_else(|| newest(&is_unrecorded)).map(end_at)
}

/// Returns whether both backups name an ensemble, and the same one.
fn is_same_ensemble(one: &BackupName, other: &BackupName) -> bool {
    one.ensemble.is_some() && one.ensemble == other.ensemble
}

fn may_be_same_ensemble(one: &BackupName, other: &BackupName) -> bool {
    one.ensemble.is_none() || other.ensemble.is_none() || one.ensemble == other.ensemble
}

/// Returns whether nothing in the names says that `other` is of another ensemble or history than the later backup `last`.
fn is_same_lineage(last: &BackupName, other: &BackupName) -> bool {
    let lacks_record = other.since.is_none() && last.since.as_ref().is_some_and(|since| *since <= other.time);
    may_be_same_ensemble(last, other)
        && last.history == other.history
        && (other.since == last.since || lacks_record)
        && (last.history.is_some() || other.zxid <= last.zxid)
}

#[cfg(test)]
mod tests;
