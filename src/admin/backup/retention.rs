//! Decides which backups in a folder are an ensemble's own, and which of those may be deleted.
//!
//! The line of a backup is its history and the predecessors of that history. All other backups are foreign.
//!
//! Invariants:
//! * a foreign backup never expires, and neither does the last one of a predecessor;
//! * a predecessor ends at the time that the first backup of its successor has recorded, so the later backups of an ensemble
//!   that lives on beside its clone are foreign;
//! * a backup without a history expires only if the tree has a node that is older than it, so never after an empty start.
//!
//! See also: the records (`name`), the origins of histories (`docs/internals/disks.md`).

use quorate_base::{Lineage, Origin, Zxid};
use quorate_core::tree::Tree;
use quorate_storage::restore::epoch_after;

use super::name::{BackupName, Predecessor};
use crate::date;
use crate::snapshot::nodes;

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
            backups.into_iter().partition(|backup| is_same_history(head, backup));
        let mut histories = vec![own];

        // Each round takes at least `last` out of `foreign`, so it ends even if the records form a cycle.
        let mut predecessor = head.predecessor.as_ref();
        while let Some(Predecessor { time, history }) = predecessor
            && let Some(&last) = foreign.iter().rfind(|one| one.history == *history && one.time <= *time)
        {
            let is_inherited = |one: &mut &BackupName| one.time <= *time && is_same_history(last, one);
            histories.push(foreign.extract_if(.., is_inherited).collect());
            predecessor = last.predecessor.as_ref();
        }
        Line { head, histories, foreign }
    }

    /// Returns the backups to delete, so that the newest `keep` remain. `oldest` is of the head's tree, which is valid.
    pub fn expired(&self, keep: u32, oldest: Option<&OldestNode>) -> Vec<&'a BackupName> {
        // A history whose last backup lacks the record of a rollback has taken the backups of the lost data for its own. It
        // stays whole, and so do its predecessors.
        let mut all: Vec<_> = self.histories.iter().flatten().chain(&self.foreign).copied().collect();
        all.sort_by_key(|backup| &backup.time);
        let lasts = self.histories[1..].iter().filter_map(|history| history.last().copied());
        let has_record = |last: &&BackupName| {
            last_rollback(last, all.iter().copied()) == last.since
                && !all.iter().any(|other| records_missed_rollback(other, last))
        };
        let certain = std::iter::once(self.head).chain(lasts).take_while(has_record).count();

        let mut own: Vec<_> = self.histories[..certain].iter().rev().flatten().copied().collect();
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
/// copy of the disks, which has the same history id.
fn last_rollback<'a>(
    head: &'a BackupName,
    backups: impl IntoIterator<Item = &'a BackupName>,
) -> Option<String> {
    let is_earlier = |other: &&BackupName| {
        other.history == head.history && may_be_same_ensemble(head, other) && other.time <= head.time
    };
    let history: Vec<_> = backups.into_iter().filter(is_earlier).chain([head]).collect();

    // A backup that was stored while the folder could not be listed has no record, so all since the last record are compared.
    let recorded = history.iter().rposition(|backup| backup.since.is_some()).unwrap_or(0);
    match history[recorded..].windows(2).rfind(|pair| pair[0].zxid > pair[1].zxid) {
        Some(pair) => Some(pair[1].time.clone()),
        None => history[recorded].since.clone(),
    }
}

/// Returns whether `other` records a rollback before `backup` that `backup` does not. Once the first backups after a rollback have
/// expired, the zxids no longer show it.
fn records_missed_rollback(other: &BackupName, backup: &BackupName) -> bool {
    other.history == backup.history
        && may_be_same_ensemble(other, backup)
        && other.since > backup.since
        && other.since.as_ref().is_some_and(|since| *since <= backup.time)
}

fn find_predecessor(
    new: &BackupName,
    lineage: Lineage,
    oldest: Option<&OldestNode>,
    backups: &[BackupName],
) -> Option<Predecessor> {
    let (own, others): (Vec<_>, Vec<_>) = backups.iter().partition(|backup| is_same_history(new, backup));
    let end_at = |last: &BackupName| Predecessor { time: last.time.clone(), history: last.history };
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
fn is_same_history(last: &BackupName, other: &BackupName) -> bool {
    let lacks_record = other.since.is_none() && last.since.as_ref().is_some_and(|since| *since <= other.time);
    may_be_same_ensemble(last, other)
        && last.history == other.history
        && (other.since == last.since || lacks_record)
        && (last.history.is_some() || other.zxid <= last.zxid)
}

#[cfg(test)]
mod tests {
    use quorate_base::{Branch, Epoch, Fingerprint, HistoryId};

    use super::*;

    /// A folder whose backups are known by their numbers, which are also their times.
    #[derive(Default)]
    struct Folder {
        backups: Vec<BackupName>,
        count: u64,
        /// Whether a new backup is stored without a listing of the others.
        is_unlisted: bool,
    }

    /// An ensemble whose tree changes between two backups.
    #[derive(Clone)]
    struct Source {
        id: Option<&'static str>,
        lineage: Option<Lineage>,
        zxid: Zxid,
        oldest: Option<OldestNode>,
    }

    fn time(number: u64) -> String {
        format!("{number:04}Z")
    }

    fn number(backup: &BackupName) -> u64 {
        backup.time.trim_end_matches('Z').parse().unwrap()
    }

    impl Source {
        /// Returns an ensemble that begins empty, and gets its first node before the next backup.
        fn new(folder: &Folder, id: Option<&'static str>, history: Option<u64>) -> Source {
            let lineage =
                history.map(|id| Lineage { id: HistoryId(id), epoch: Epoch(0), origin: Origin::Empty });
            let zxid = Zxid::new(Epoch(1), 1);
            Source { id, lineage, zxid, oldest: Some(OldestNode { time: time(folder.count + 1), zxid }) }
        }

        fn restored(&self, id: Option<&'static str>, backup: u64) -> Source {
            let epoch = epoch_after(self.zxid.epoch()).unwrap();
            let history = HistoryId::of_restore(backup, [epoch.0.into()]);
            let lineage = Some(Lineage { id: history, epoch, origin: Origin::Restore });
            Source { id, lineage, zxid: Zxid::new(epoch, 1), ..self.clone() }
        }

        fn recovered(&self, history: u64) -> Source {
            let branch = Branch { predecessor: self.lineage.map(|lineage| lineage.id), zxid: self.zxid };
            let epoch = self.zxid.epoch();
            let lineage = Some(Lineage { id: HistoryId(history), epoch, origin: Origin::Recovery(branch) });
            Source { lineage, zxid: Zxid::new(Epoch(epoch.0 + 1), 1), ..self.clone() }
        }
    }

    impl Folder {
        /// Takes `count` backups and keeps two. Returns the numbers of the own and of the foreign backups that remain.
        fn save(&mut self, source: &mut Source, count: usize) -> (Vec<u64>, Vec<u64>) {
            for _ in 0..count {
                self.count += 1;
                source.zxid.0 += 1;
                let mut name = BackupName {
                    time: time(self.count),
                    zxid: source.zxid,
                    fingerprint: Some(Fingerprint::of(self.count)),
                    history: source.lineage.map(|lineage| lineage.id),
                    ensemble: source.id.map(|id| id.parse().unwrap()),
                    since: None,
                    predecessor: None,
                };
                let oldest = source.oldest.as_ref();
                link(&mut name, source.lineage, oldest, if self.is_unlisted { &[] } else { &self.backups });
                self.backups.push(name.clone());

                let all = self.backups.clone();
                let expired = Line::of(&name, &all).expired(2, oldest);
                self.backups.retain(|backup| !expired.contains(&backup));
            }
            let foreign = Line::of(self.backups.last().unwrap(), &self.backups).foreign;
            let own = self.backups.iter().filter(|backup| !foreign.contains(backup));
            (own.map(number).collect(), foreign.iter().copied().map(number).collect())
        }

        fn heads(&self) -> Vec<u64> {
            heads(&self.backups).into_iter().map(number).collect()
        }
    }

    #[test]
    fn disk_that_is_rolled_back_keeps_the_backups_of_later_data() {
        for id in [None, Some("a")] {
            let mut folder = Folder::default();
            let mut source = Source::new(&folder, id, Some(1));
            let mut copy = source.clone();
            folder.save(&mut source, 4);
            assert_eq!(folder.save(&mut copy, 9), (vec![12, 13], vec![3, 4]));
        }
    }

    #[test]
    fn backup_without_a_listing_does_not_hide_a_rollback() {
        for listed in 0..6 {
            let mut folder = Folder::default();
            let mut source = Source::new(&folder, Some("a"), Some(1));
            let mut copy = source.clone();
            folder.save(&mut source, 4);
            folder.save(&mut copy, listed);

            folder.is_unlisted = true;
            folder.save(&mut copy, 1);
            folder.is_unlisted = false;
            assert_eq!(folder.save(&mut copy, 8 - listed), (vec![12, 13], vec![3, 4]), "after {listed}");
        }
    }

    /// Returns a folder with two backups of lost data, two after a rollback, and one without a listing; and their source.
    fn rolled_back_and_unlisted(history: Option<u64>) -> (Folder, Source) {
        let mut folder = Folder::default();
        let mut source = Source::new(&folder, Some("a"), history);
        let mut copy = source.clone();
        folder.save(&mut source, 4);
        folder.save(&mut copy, 4);
        folder.is_unlisted = true;
        folder.save(&mut copy, 1);
        folder.is_unlisted = false;
        (folder, copy)
    }

    #[test]
    fn restore_of_a_backup_without_a_listing_keeps_the_backups_of_lost_data() {
        let (mut folder, source) = rolled_back_and_unlisted(Some(1));
        folder.save(&mut source.restored(Some("a"), 9), 4);
        assert_eq!(Vec::from_iter(folder.backups.iter().map(number)), [3, 4, 7, 8, 9, 12, 13]);
    }

    #[test]
    fn backup_without_a_listing_or_a_history_prunes_nothing_after_a_rollback() {
        let (folder, source) = rolled_back_and_unlisted(None);
        assert_eq!(Vec::from_iter(folder.backups.iter().map(number)), [3, 4, 7, 8, 9]);
        assert!(Line::of(&folder.backups[4], &folder.backups).expired(1, source.oldest.as_ref()).is_empty());
    }

    #[test]
    fn rollback_that_only_a_later_backup_records_keeps_the_backups_of_lost_data() {
        let (mut folder, mut source) = rolled_back_and_unlisted(Some(1));
        assert_eq!(folder.save(&mut source, 1), (vec![9, 10], vec![3, 4]));
        assert!(Line::of(&folder.backups[2], &folder.backups).expired(1, source.oldest.as_ref()).is_empty());

        folder.save(&mut source.restored(None, 9), 4);
        assert_eq!(Vec::from_iter(folder.backups.iter().map(number)), [3, 4, 9, 10, 13, 14]);
    }

    #[test]
    fn ensemble_that_comes_back_empty_prunes_only_its_own_backups() {
        for ids in [[Some("a"), Some("b")], [Some("a"), Some("a")], [None, None], [None, Some("b")]] {
            for histories in [[Some(1), Some(2)], [None, Some(2)], [Some(1), None], [None, None]] {
                let mut folder = Folder::default();
                let mut lost = Source::new(&folder, ids[0], histories[0]);
                assert_eq!(folder.save(&mut lost, 9), (vec![8, 9], vec![]));

                let mut empty = Source::new(&folder, ids[1], histories[1]);
                assert_eq!(folder.save(&mut empty, 3), (vec![11, 12], vec![8, 9]), "{ids:?} {histories:?}");
                assert_eq!(folder.heads(), [12, 9]);

                // Its zxids pass those of the lost ensemble.
                assert_eq!(folder.save(&mut empty, 20), (vec![31, 32], vec![8, 9]), "{ids:?} {histories:?}");
            }
        }
    }

    #[test]
    fn last_backup_of_each_predecessor_is_kept() {
        for (first, second) in [(None, None), (Some("a"), Some("a")), (Some("a"), Some("b"))] {
            let mut folder = Folder::default();
            let mut source = Source::new(&folder, first, Some(1));
            folder.save(&mut source, 3);
            source = source.restored(second, 3);
            assert_eq!(folder.save(&mut source, 3), (vec![3, 5, 6], vec![]));
            source = source.recovered(7);
            assert_eq!(folder.save(&mut source, 3), (vec![3, 6, 8, 9], vec![]));
            source = source.restored(second, 9).recovered(8);
            assert_eq!(folder.save(&mut source, 3), (vec![3, 6, 9, 11, 12], vec![]));
            assert_eq!(folder.heads(), [12]);
        }
    }

    #[test]
    fn clone_leaves_the_later_backups_of_its_source() {
        for (source_id, clone_id) in [(None, None), (Some("a"), Some("b"))] {
            for history in [Some(1), None] {
                let mut folder = Folder::default();
                let mut source = Source::new(&folder, source_id, history);
                folder.save(&mut source, 2);
                let mut clone = source.restored(clone_id, 2);
                folder.save(&mut source, 1);
                assert_eq!(folder.save(&mut clone, 3), (vec![2, 5, 6], vec![3]));
                assert_eq!(folder.save(&mut source, 2), (vec![7, 8], vec![5, 6]));
                assert_eq!(folder.save(&mut clone, 3), (vec![10, 11], vec![7, 8]));
            }
        }
    }

    #[test]
    fn restore_of_an_older_backup_inherits_the_later_ones_of_the_same_ensemble() {
        let mut folder = Folder::default();
        let mut source = Source::new(&folder, Some("a"), Some(1));
        folder.save(&mut source, 2);
        assert_eq!(folder.save(&mut source.restored(Some("a"), 1), 3), (vec![2, 4, 5], vec![]));
    }

    #[test]
    fn upgraded_ensemble_inherits_its_backups_without_a_record() {
        let mut folder = Folder::default();
        let mut source = Source::new(&folder, None, None);
        folder.save(&mut source, 3);
        folder.backups.iter_mut().for_each(|backup| backup.fingerprint = None);
        assert_eq!(folder.heads(), [3]);

        source.id = Some("a");
        source.lineage = Some(Lineage { id: HistoryId(1), epoch: Epoch(1), origin: Origin::Unknown });
        assert_eq!(folder.save(&mut source, 3), (vec![3, 5, 6], vec![]));

        // One backup is taken of a member that is not upgraded yet.
        folder.save(&mut Source { lineage: None, ..source.clone() }, 1);
        assert_eq!(folder.save(&mut source, 3), (vec![7, 9, 10], vec![]));
    }

    #[test]
    fn same_history_under_a_new_id_is_continued() {
        let mut folder = Folder::default();
        let mut source = Source::new(&folder, Some("a"), Some(1));
        folder.save(&mut source, 2);
        source.id = Some("b");
        assert_eq!(folder.save(&mut source, 3), (vec![2, 4, 5], vec![]));
    }
}
