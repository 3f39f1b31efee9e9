//! Tests of retention, on a folder that holds only names.

use quorate_base::{Branch, Epoch, Fingerprint, LineageId};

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
        let lineage = history.map(|id| Lineage { id: LineageId(id), epoch: Epoch(0), origin: Origin::Empty });
        let zxid = Zxid::new(Epoch(1), 1);
        Source { id, lineage, zxid, oldest: Some(OldestNode { time: time(folder.count + 1), zxid }) }
    }

    fn restored(&self, id: Option<&'static str>, backup: u64) -> Source {
        let epoch = epoch_after(self.zxid.epoch()).unwrap();
        let history = LineageId::of_restore(backup, [epoch.0.into()]);
        let lineage = Some(Lineage { id: history, epoch, origin: Origin::Restore });
        Source { id, lineage, zxid: Zxid::new(epoch, 1), ..self.clone() }
    }

    fn recovered(&self, history: u64) -> Source {
        let branch = Branch { predecessor: self.lineage.map(|lineage| lineage.id), zxid: self.zxid };
        let epoch = self.zxid.epoch();
        let lineage = Some(Lineage { id: LineageId(history), epoch, origin: Origin::Recovery(branch) });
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
fn deleted_backup_lets_none_of_lost_data_expire() {
    for (is_listed, id) in [(true, None), (true, Some("a")), (false, None), (false, Some("a"))] {
        for deleted in 9..=10 {
            let (mut folder, mut source) = rolled_back_and_unlisted(Some(1));
            folder.save(&mut source, 1);
            let mut restored = source.restored(id, if is_listed { 10 } else { 9 });
            folder.save(&mut restored, 1);

            folder.backups.retain(|backup| !(deleted..=10).contains(&number(backup)));
            let (own, foreign) = folder.save(&mut restored, 3);
            assert!(own.ends_with(&[13, 14]) && foreign.starts_with(&[3, 4]), "{own:?} {foreign:?}");
        }
    }
}

#[test]
fn pruning_goes_on_after_a_backup_has_overlooked_a_rollback() {
    let mut folder = Folder::default();
    let mut source = Source::new(&folder, None, Some(1));
    let mut copy = source.clone();
    folder.save(&mut source, 4);
    folder.save(&mut copy.clone(), 2);
    folder.save(&mut copy, 1);

    let overlooked = folder.backups.pop().unwrap();
    copy.zxid.0 += 9;
    folder.save(&mut copy, 1);
    folder.backups.insert(folder.backups.len() - 1, overlooked);
    assert_eq!(folder.save(&mut copy, 4).0, [11, 12]);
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
    source.lineage = Some(Lineage { id: LineageId(1), epoch: Epoch(1), origin: Origin::Unknown });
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
