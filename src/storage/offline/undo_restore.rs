//! Undoes a restore on a stopped server: brings back a history that is kept as `replaced-N.*`.
//!
//! The old logs of an ensemble's members end with different txns. So each member gets its own files back, and an
//! election finds the latest. A server without peers restores the old tree instead, since only a new epoch lets its
//! clients reconnect.
//!
//! Invariants:
//! * the old history is read and checked before any file changes;
//! * no data is deleted: the present history becomes another copy;
//! * a member's accepted epoch never decreases, and its current epoch is that of its history;
//! * while the files of two lineages are mixed, a start is refused, and the same command continues.
//!
//! See also: the restore (`restore`), the names of copies (`set_aside`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::disk::{Disk, exists, read_file, replace_file, sync_dir};
use crate::error::Error;
use crate::layout::{CUT_MARKER, Layout, NamedFile, list_files, refuse_missing, zxid_in_name};
use crate::set_aside::{KeptFile, copies};
use crate::snapshot::compress::split_suffix;
use crate::startup::history::find_history;
use crate::startup::log_window::ApplyLimits;
use crate::startup::replay::ReplayRules;
use crate::state::dynamic_config::{self, StoredMembership};
use crate::state::epochs::{self, EpochFiles};
use crate::state::proof::Evidence;
use crate::state::record::{REFUSAL, STATE, StateRecord, refusal_path, state_path, store_refusal};
use crate::state::{committed_mark, synced_mark};
use crate::store::{lock_dirs, lock_used_dirs};
use crate::{archive, rewrite};
use quorate_base::{
    DigestRule, DiskCondition, DiskState, DroppedZxids, Epoch, Epochs, Lineage, Origin, StateDecoder, Zxid,
};

const COPY_PREFIX: &str = "replaced-";
const JOURNAL_PREFIX: &str = "quorate-undo.";

type Copies = BTreeMap<u32, Vec<KeptFile>>;

/// The history to bring back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndoRequest {
    /// The N of `replaced-N.*`; `None` for what the last restore has replaced.
    pub copy: Option<u32>,
    /// Whether the server is one of several voters, or observes them.
    pub has_peers: bool,
}

/// A history that was set aside, and is complete.
#[derive(Debug)]
pub struct OldHistory<T> {
    /// The N of `replaced-N.*`.
    pub copy: u32,
    /// The N that the present history gets.
    pub kept_as: u32,
    pub tree: T,
    /// The txns that `tree` still lacks.
    pub txns: Vec<(Zxid, Bytes)>,
    /// Its snapshots and logs.
    files: Vec<KeptFile>,
    /// The state with which a member continues.
    record: StateRecord,
}

impl<T> OldHistory<T> {
    /// Returns `None` if no Quorate leader has named the history.
    pub fn lineage(&self) -> Option<Lineage> {
        self.record.state.lineage
    }

    pub fn dropped(&self) -> &DroppedZxids {
        &self.record.state.dropped
    }
}

/// An unfinished exchange of two lineages. Its file is the next `quorate-state`, under a name that shows the progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndoJournal {
    /// The N of the history that comes back.
    pub copy: u32,
    /// The N that the present history gets.
    pub kept_as: u32,
    /// Whether the present history is set aside, so that snapshots and logs without a prefix are of the old one.
    is_cleared: bool,
}

/// Whether a member's disk can go back to the data from before a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoState {
    /// The restore has not reached the disk, or is undone.
    HasOldData,
    /// The disk has the old files, for [`exchange`].
    Possible,
    Impossible,
}

impl UndoState {
    /// Judges a disk by the names of its files, so its server may be running. The restore began the epoch `since`.
    pub fn read(disk: &dyn Disk, layout: &Layout, since: Epoch) -> Result<UndoState, Error> {
        if UndoJournal::find(disk, layout)?.is_some() {
            return Ok(UndoState::Possible);
        }
        let (present, all) = (Evidence::read(disk, layout)?, copies(disk, layout, COPY_PREFIX)?);
        if present.named_zxids().all(|zxid| zxid.epoch() < since) {
            return Ok(UndoState::HasOldData);
        }
        match select(disk, layout, UndoRequest { copy: None, has_peers: true }, &present, &all) {
            Ok(_) => Ok(UndoState::Possible),
            Err(Error::Refused { .. }) => Ok(UndoState::Impossible),
            Err(error) => Err(error),
        }
    }
}

/// Reads and checks the old history. Changes nothing.
pub fn read_old<T>(
    disk: &dyn Disk,
    layout: &Layout,
    request: UndoRequest,
    contents: &StateDecoder<T>,
) -> Result<OldHistory<T>, Error> {
    refuse_missing(disk, &layout.dirs())?;
    let _locks = lock_used_dirs(disk, layout)?;
    read_locked(disk, layout, request, contents)
}

/// Exchanges the history of a member for the old one, or completes an interrupted exchange.
pub fn exchange<T>(
    disk: &dyn Disk,
    layout: &Layout,
    copy: Option<u32>,
    contents: &StateDecoder<T>,
) -> Result<(), Error> {
    let _locks = lock_dirs(disk, layout)?;
    let journal = match UndoJournal::find(disk, layout)? {
        Some(journal) => journal,
        None => {
            let old = read_locked(disk, layout, UndoRequest { copy, has_peers: true }, contents)?;
            UndoJournal::begin(disk, layout, &old)?
        }
    };

    // A killed process may have left names that are not durable.
    sync_dirs(disk, layout)?;
    let cleared = if journal.is_cleared { journal } else { journal.clear(disk, layout)? };
    cleared.finish(disk, layout)
}

/// Refuses directories in which an exchange was interrupted.
pub fn refuse_unfinished(disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
    let Some(journal) = UndoJournal::find(disk, layout)? else { return Ok(()) };
    let reason =
        "undoing a restore was interrupted; run `quorate snapshot restore --undo` again to complete it";
    Err(Error::refused(&journal.path(layout), reason))
}

impl UndoJournal {
    /// Returns the exchange that was interrupted, if there is one.
    pub fn find(disk: &dyn Disk, layout: &Layout) -> Result<Option<UndoJournal>, Error> {
        Ok(list_files(disk, &layout.snapshots())?.iter().find_map(|entry| {
            let parts: Vec<&str> = entry.name.strip_prefix(JOURNAL_PREFIX)?.split('-').collect();
            let [copy, kept_as, step @ ("begun" | "cleared")] = parts[..] else { return None };
            let (copy, kept_as) = (copy.parse().ok()?, kept_as.parse().ok()?);
            Some(UndoJournal { copy, kept_as, is_cleared: step == "cleared" })
        }))
    }

    fn path(self, layout: &Layout) -> PathBuf {
        let step = if self.is_cleared { "cleared" } else { "begun" };
        layout.snapshots().join(format!("{JOURNAL_PREFIX}{}-{}-{step}", self.copy, self.kept_as))
    }

    fn begin<T>(disk: &dyn Disk, layout: &Layout, old: &OldHistory<T>) -> Result<UndoJournal, Error> {
        // An interrupted restore has left the old files under several prefixes.
        for file in &old.files {
            let target = kept_path(&file.path.with_file_name(&file.name), old.copy);
            if target != file.path {
                rename(disk, &file.path, &target)?;
            }
        }
        sync_dirs(disk, layout)?;

        let journal = UndoJournal { copy: old.copy, kept_as: old.kept_as, is_cleared: false };
        write(disk, &journal.path(layout), old.record.text().as_bytes())?;
        Ok(journal)
    }

    /// Sets the present history aside.
    fn clear(self, disk: &dyn Disk, layout: &Layout) -> Result<UndoJournal, Error> {
        let (dir, kept) = (layout.snapshots(), |path: &Path| kept_path(path, self.kept_as));

        // The record stays in place until the end. It shows that txns are missing, even if the journal gets lost.
        if let Some(record) = read_file(disk, &state_path(&dir))? {
            write(disk, &kept(&state_path(&dir)), &record)?;
        }
        if let Some(proposed) = dynamic_config::load(disk, layout, None)?.proposed {
            write(disk, &kept(&dir.join("quorate-proposed")), proposed.as_bytes())?;
            dynamic_config::remove_proposed(disk, layout)?;
        }

        // The marks go last, for the same reason.
        let is_history = |file: &KeptFile| zxid_of(file).is_some() || file.name.starts_with(archive::PREFIX);
        for file in present_files(disk, layout)?.into_iter().filter(is_history) {
            rename(disk, &file.path, &kept(&file.path))?;
        }
        sync_dirs(disk, layout)?;
        let committed = dir.join(committed_mark::FILE);
        for mark in [synced_mark::mark_path(&dir), committed, refusal_path(&dir), layout.cut_marker()] {
            if exists(disk, &mark)? {
                rename(disk, &mark, &kept(&mark))?;
            }
        }
        sync_dirs(disk, layout)?;

        let cleared = UndoJournal { is_cleared: true, ..self };
        rename(disk, &self.path(layout), &cleared.path(layout))?;
        sync_dir(disk, &dir).map(|()| cleared)
    }

    /// Brings the old files back, and makes the journal their record.
    fn finish(self, disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
        let (dir, path) = (layout.snapshots(), self.path(layout));
        let record =
            StateRecord::load_file(disk, &path)?.ok_or_else(|| Error::lost(&path, "it is missing"))?;

        // The old records are outdated. They leave the copy, which would otherwise pass for the beginning of another.
        for file in copies(disk, layout, COPY_PREFIX)?.remove(&self.copy).unwrap_or_default() {
            let target = match zxid_of(&file) {
                Some(_) => file.path.with_file_name(&file.name),
                None => kept_path(&file.path, self.kept_as),
            };
            rename(disk, &file.path, &target)?;
        }
        sync_dirs(disk, layout)?;

        epochs::write(disk, &dir, record.epochs)?;
        if !record.state.condition.is_complete() {
            store_refusal(disk, &dir, record.state.condition)?;
        }
        rename(disk, &path, &state_path(&dir))?;
        sync_dir(disk, &dir)
    }
}

fn read_locked<T>(
    disk: &dyn Disk,
    layout: &Layout,
    request: UndoRequest,
    contents: &StateDecoder<T>,
) -> Result<OldHistory<T>, Error> {
    if rewrite::is_pending(disk, layout)? {
        let reason = "a change of the history was interrupted; start the server to complete it";
        return Err(Error::refused(&layout.marker(), reason));
    }
    let (present, all) = (Evidence::read(disk, layout)?, copies(disk, layout, COPY_PREFIX)?);
    let kept_as = all.keys().last().map_or(1, |last| last.saturating_add(1));
    let (copy, mut files) = select(disk, layout, request, &present, &all)?;

    let old = kept_evidence(disk, &files)?;
    let links = old.record.as_ref().map_or(Vec::new(), |record| record.links.clone());
    let rules = ReplayRules { check: contents.check, links: &links, allows_hole: old.record.is_some() };
    let digests = DigestRule { gap: crate::Options::default().digest_gap, strict: old.quorate_txns() };
    let limits = ApplyLimits::new(Zxid(i64::MAX), None, &StoredMembership::default(), digests);
    let history = find_history(disk, layout, (&old.snapshots, &old.logs), (rules, limits), contents)?;

    let unusable = |what: String| {
        Error::refused(&layout.data_dir, format!("not undone: {COPY_PREFIX}{copy}.* cannot be used: {what}"))
    };
    let damage = history.damage.clone().or(old.check_end(layout, &history).err());
    damage
        .map_or_else(|| history.verify(contents, digests), |damage| Err(damage.to_string()))
        .map_err(unusable)?;
    if matches!(old.state.condition, DiskCondition::Damaged | DiskCondition::WrongTree) {
        return Err(unusable(format!("its condition was {}", old.state.condition)));
    }

    // With the current epoch of the restored history, a member with a short old log could win the election.
    let (end, newest) = (history.end(), present.named_zxids().max().unwrap_or(Zxid::ZERO));
    let Epochs { accepted, current } = old.epochs(end);
    let epochs = Epochs { accepted: accepted.max(present.epochs(newest).accepted), current };
    let (membership, peers) = (present.membership(), old.record.and_then(|record| record.peers));
    let record = StateRecord { membership, peers, links, ..StateRecord::new(old.state, epochs, end) };

    let tree = history.snapshot.ok_or_else(|| unusable("it has no snapshot".to_owned()))?.body;
    files.retain(|file| zxid_of(file).is_some());
    Ok(OldHistory { copy, kept_as, tree, txns: history.replay.txns, files, record })
}

/// Returns the number and the files of the requested history.
fn select(
    disk: &dyn Disk,
    layout: &Layout,
    request: UndoRequest,
    present: &Evidence,
    all: &Copies,
) -> Result<(u32, Vec<KeptFile>), Error> {
    // Old data without a lineage loses an election against a member that still has the restored data.
    let mut advice = choices(all);
    if !copies(disk, layout, "superseded-")?.is_empty() {
        advice += ". The files superseded-N.* hold data that a leader has replaced. To bring that back, rename them to \
                   replaced-M.* with an unused M, and pass --undo=M";
    }
    let refused = |why: &str| Error::refused(&layout.data_dir, format!("not undone: {why}{advice}"));
    if let Some(copy) = request.copy {
        let files = all.get(&copy).ok_or_else(|| refused(&format!("there is no {COPY_PREFIX}{copy}.*")))?;
        return Ok((copy, files.clone()));
    }

    let not_restored =
        || refused("the last replacement of this data was no completed restore, or is undone already");
    let lineage = present.state.lineage.filter(|it| it.origin == Origin::Restore).ok_or_else(not_restored)?;
    let is_older = |zxid: Zxid| zxid.epoch() < lineage.epoch;

    // Each run of a restore begins a copy. An interrupted one may have moved only the record, or only some files.
    let (mut copy, mut files) = (None, Vec::new());
    let mut earlier = all.iter().rev().peekable();
    while let Some((number, kept)) = earlier.next() {
        copy = Some(*number);
        if is_of_repeated_restore(disk, kept, lineage) {
            files.extend(kept.iter().filter(|file| zxid_of(file).is_some()).cloned());
            continue;
        }
        files.extend(kept.iter().cloned());
        if find(kept, STATE).is_some() || earlier.peek().is_some_and(|(_, kept)| newest(kept).is_some()) {
            break;
        }
    }
    if !present.named_zxids().all(is_older) {
        files.extend(
            present_files(disk, layout)?.into_iter().filter(|file| zxid_of(file).is_some_and(is_older)),
        );
    }

    let mut names = BTreeSet::new();
    if files.iter().any(|file| zxid_of(file).is_some() && !names.insert(&file.name)) {
        return Err(refused("several copies may be the old data"));
    }
    match copy.zip(newest(&files)) {
        None => Err(refused("this disk has no data from before the restore")),
        // Only the restore of a running standalone server stays in the old epoch.
        Some((_, zxid)) if request.has_peers && !is_older(zxid) => Err(not_restored()),
        Some((copy, _)) => Ok((copy, files)),
    }
}

/// Returns whether the record of a copy is that of the restored history, although its other files are older.
fn is_of_repeated_restore(disk: &dyn Disk, files: &[KeptFile], restored: Lineage) -> bool {
    let record = find(files, STATE).and_then(|path| StateRecord::load_file(disk, path).ok().flatten());
    record.is_some_and(|record| record.end.epoch() == restored.epoch)
        && newest(files).is_none_or(|zxid| zxid.epoch() < restored.epoch)
}

/// Returns a sentence that lists the copies with data; nothing if there are none.
fn choices(all: &Copies) -> String {
    let describe =
        |(number, files): (_, &Vec<_>)| Some(format!("--undo={number} (newest file: {})", newest(files)?));
    let choices: Vec<String> = all.iter().filter_map(describe).collect();
    match choices.is_empty() {
        true => String::new(),
        false => format!(
            ". To bring back other data that was set aside, pass {}. With --dry-run, each shows its number of \
             nodes and the time of its last txn",
            choices.join(" or ")
        ),
    }
}

/// Like [`Evidence::read`], for the files of a copy.
fn kept_evidence(disk: &dyn Disk, files: &[KeptFile]) -> Result<Evidence, Error> {
    let list = |prefix| {
        let sorted: BTreeSet<_> =
            files.iter().filter_map(|file| named(file, prefix)).map(|it| (it.zxid, it)).collect();
        sorted.into_iter().map(|(_, file)| file).collect()
    };
    let mut evidence = Evidence {
        record: None,
        record_damage: None,
        state: DiskState::default(),
        epoch_files: EpochFiles { accepted: None, current: None, damage: None },
        snapshots: list("snapshot."),
        logs: list("log."),
        synced: Zxid::NONE,
    };

    let is_cut = find(files, CUT_MARKER).is_some();
    let record = find(files, STATE).map_or(Ok(None), |path| StateRecord::load_file(disk, path))?;
    if let Some(record) = record.filter(|record| !evidence.is_stale(record)) {
        if record.is_synced && !is_cut {
            let mark = find(files, synced_mark::FILE).and_then(|path| synced_mark::read_mark(disk, path));
            evidence.synced = record.end.max(mark.unwrap_or(Zxid::NONE));
        }
        (evidence.state, evidence.record) = (record.state.clone(), Some(record));
    }
    if evidence.state.condition.is_complete() && (is_cut || find(files, REFUSAL).is_some()) {
        evidence.state.condition = DiskCondition::Incomplete;
    }
    Ok(evidence)
}

/// Returns all files of both directories, under their own names.
fn present_files(disk: &dyn Disk, layout: &Layout) -> Result<Vec<KeptFile>, Error> {
    let mut files = Vec::new();
    for dir in layout.dirs() {
        let entries = list_files(disk, &dir)?.into_iter();
        files.extend(entries.map(|it| KeptFile { path: dir.join(&it.name), name: it.name, bytes: it.bytes }));
    }
    Ok(files)
}

fn find<'a>(files: &'a [KeptFile], name: &str) -> Option<&'a Path> {
    files.iter().find(|file| file.name == name).map(|file| &*file.path)
}

fn named(file: &KeptFile, prefix: &str) -> Option<NamedFile> {
    let (stem, compression) = split_suffix(&file.name);
    let zxid = zxid_in_name(if prefix == "log." { &file.name } else { stem }, prefix)?;
    Some(NamedFile { zxid, path: file.path.clone(), bytes: file.bytes, compression })
}

/// Returns the zxid in the name of a snapshot or log; `None` for any other file.
fn zxid_of(file: &KeptFile) -> Option<Zxid> {
    named(file, "snapshot.").or_else(|| named(file, "log.")).map(|file| file.zxid)
}

fn newest(files: &[KeptFile]) -> Option<Zxid> {
    files.iter().filter_map(zxid_of).max()
}

fn kept_path(path: &Path, copy: u32) -> PathBuf {
    path.with_file_name(format!("{COPY_PREFIX}{copy}.{}", path.file_name().unwrap_or_default().display()))
}

/// Renames a file. Only the record may be replaced.
fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), Error> {
    if !to.ends_with(STATE) && exists(disk, to)? {
        return Err(Error::refused(to, format!("it is in the way of {}; move it elsewhere", from.display())));
    }
    disk.rename(from, to).map_err(Error::io("rename", from))
}

fn write(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<(), Error> {
    replace_file(disk, path, bytes).map_err(Error::io("write", path))
}

fn sync_dirs(disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
    layout.dirs().iter().try_for_each(|dir| sync_dir(disk, dir))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::BackupInfo;
    use crate::restore::tests::{EMPTY, copy, layouts, names, open, restored, written};
    use crate::sim_disk::SimDisk;
    use quorate_base::{Epoch, Write, WriteSeq};

    const OLD_END: Zxid = Zxid(0x5_0000_0006);
    const NEW_END: Zxid = Zxid(0x3e8_0000_000b);

    fn undo(disk: &SimDisk, layout: &Layout, copy: Option<u32>) -> Result<(), Error> {
        exchange(disk, layout, copy, &StateDecoder::unread(EMPTY))
    }

    /// Returns a restored disk that has logged a txn since.
    fn used(layout: &Layout) -> SimDisk {
        let (disk, mut txn) = (written(layout), vec![0; 40]);
        restored(&disk, layout, copy()).unwrap();
        txn[12..20].copy_from_slice(&NEW_END.0.to_be_bytes());
        let append = Write::Append { zxid: NEW_END, txn: txn.into() };
        open(&disk, layout).unwrap().0.perform(&[(WriteSeq(1), append)]).unwrap();
        disk
    }

    fn contents(disk: &SimDisk, layout: &Layout) -> BTreeSet<Vec<u8>> {
        let paths = names(disk, layout).into_iter().filter(|path| !path.ends_with("currentEpoch"));
        paths.map(|path| disk.read(&path).unwrap()).collect()
    }

    #[test]
    fn undo_survives_power_loss_at_any_point_and_deletes_nothing() {
        for layout in layouts() {
            let (whole, old) = (used(&layout), open(&written(&layout), &layout).unwrap().1);
            whole.crash();
            for (ops, seed) in (0..).flat_map(|ops| [(ops, 1), (ops, 2), (ops, 3)]) {
                let disk = whole.copy(seed);
                disk.power_off_after(ops);
                let done = undo(&disk, &layout, None);
                disk.crash();

                let end = open(&disk.copy(seed), &layout).map(|(_, found)| found.last_zxid());
                let is_undone = matches!(end, Ok(OLD_END));
                match end {
                    Ok(end) => assert!(is_undone || end == NEW_END, "{ops} {seed}: {end}"),
                    Err(error) => {
                        assert!(error.to_string().contains("--undo` again"), "{ops} {seed}: {error}")
                    }
                }
                assert!(is_undone || done.is_err(), "{ops} {seed}");
                let again = undo(&disk, &layout, None);
                assert_eq!(again.is_err(), is_undone, "{ops} {seed}: {again:?}");
                assert!(contents(&disk, &layout).is_superset(&contents(&whole, &layout)), "{ops} {seed}");

                let found = open(&disk, &layout).unwrap().1;
                assert_eq!(
                    (&found.txns, &found.snapshot, &found.state),
                    (&old.txns, &old.snapshot, &old.state)
                );
                assert_eq!(found.epochs, Epochs { accepted: Epoch(1_000), current: Epoch(5) });

                undo(&disk, &layout, Some(2)).unwrap();
                assert_eq!(open(&disk, &layout).unwrap().1.last_zxid(), NEW_END, "{ops} {seed}");
                if done.is_ok() {
                    break;
                }
            }
        }
    }

    #[test]
    fn undo_finds_the_files_of_an_interrupted_and_repeated_restore() {
        for layout in layouts() {
            let whole = written(&layout);
            for (ops, seed) in (0..).flat_map(|ops| [(ops, 1), (ops, 2), (ops, 3)]) {
                let disk = whole.copy(seed);
                disk.power_off_after(ops);
                let done = restored(&disk, &layout, copy());
                disk.crash();
                restored(&disk, &layout, copy()).unwrap();
                undo(&disk, &layout, None).unwrap_or_else(|error| panic!("{ops} {seed}: {error}"));
                assert_eq!(open(&disk, &layout).unwrap().1.last_zxid(), OLD_END, "{ops} {seed}");
                if done.is_ok() {
                    break;
                }
            }
        }
    }

    #[test]
    fn repeated_undo_does_not_reach_an_earlier_restore() {
        let [layout, _] = layouts();
        let disk = used(&layout);
        restored(&disk, &layout, BackupInfo { digest: 20, ..copy() }).unwrap();
        undo(&disk, &layout, None).unwrap();
        assert!(undo(&disk, &layout, None).unwrap_err().to_string().contains("pass --undo=1 "));
        assert_eq!(open(&disk, &layout).unwrap().1.last_zxid(), NEW_END);
        undo(&disk, &layout, Some(1)).unwrap();
        assert_eq!(open(&disk, &layout).unwrap().1.last_zxid(), OLD_END);
    }

    #[test]
    fn incomplete_old_history_is_refused_without_a_change() {
        let [layout, _] = layouts();
        let disk = used(&layout);
        disk.remove(Path::new("/log/version-2/replaced-1.log.500000004")).unwrap();
        let files = disk.files();
        assert!(undo(&disk, &layout, None).unwrap_err().to_string().contains("replaced-1.* cannot be used"));
        assert_eq!(disk.files(), files);
    }
}
