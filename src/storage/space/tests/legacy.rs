//! Compares the plan with the code that it replaces, on random disks.
#![allow(dead_code, clippy::all, reason = "a copy of the former code")]

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{Deref, Range};

use super::*;
use crate::archive::Archive;
use crate::disk::{DirEntry, DiskFile, DiskLock, Space, parent};
use crate::layout::NamedFile;
use crate::offline::past::start_time;
use crate::startup::replay::logs_for;
use crate::state::record::StateRecord;
use quorate_base::rng::Rng;
use quorate_base::{DiskCondition, DiskState, Epoch, Lineage, LineageId, Origin};

/// Each byte counts for this many, so that small files reach the thresholds.
const SCALE: u64 = 16_384;
const ROUND_BYTES: u64 = 1 << 20;

#[derive(Debug)]
struct Scaled {
    disk: SimDisk,
    /// The capacity and the size of other files, for snapshots and for the log. Equal ones are one volume.
    volumes: [(u64, u64); 2],
}

fn own(disk: &SimDisk, dir: &str) -> u64 {
    disk.files().iter().filter(|(path, _)| path.starts_with(dir)).map(|(_, bytes)| bytes * SCALE).sum()
}

impl Disk for Scaled {
    fn space(&self, dir: &Path) -> io::Result<Space> {
        let (total_bytes, others) = self.volumes[usize::from(dir.starts_with("/l"))];
        let top = if self.volumes[0] == self.volumes[1] {
            "/"
        } else if dir.starts_with("/l") {
            "/l"
        } else {
            "/d"
        };
        Ok(Space { free_bytes: total_bytes - others - own(&self.disk, top), total_bytes })
    }
    fn next_data(&self, path: &Path, offset: u64) -> io::Result<Option<Range<u64>>> {
        Ok(self.disk.next_data(path, 0)?.filter(|_| offset == 0).map(|data| 0..data.end * SCALE))
    }
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.disk.create(path)
    }
    fn create_in_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.disk.create_in_blocks(path)
    }
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.disk.open(path)
    }
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.disk.read(path)
    }
    fn reader(&self, path: &Path, offset: u64) -> io::Result<Box<dyn io::Read>> {
        self.disk.reader(path, offset)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(dir)
    }
    fn dir_exists(&self, dir: &Path) -> bool {
        self.disk.dir_exists(dir)
    }
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.disk.lock(path)
    }
}

/// Returns a disk with random files, its layout, the last txn, and whether a snapshot is damaged.
fn random_disk(rng: &mut Rng) -> (SimDisk, Layout, i64, bool) {
    let (disk, mut layout) = (SimDisk::new(1), Layout::in_dir(Path::new("/d"), ServerId(1)));
    if rng.below(2) == 0 {
        layout.log_dir = "/l".into();
    }
    let options = Options { prealloc_bytes: 0, reserve_bytes: 0, ..Options::default() };
    let (mut store, _) =
        Store::open(Arc::new(disk.clone()), layout.clone(), options, &StateDecoder::unread(EMPTY)).unwrap();
    let lineage = Lineage { id: LineageId(1), epoch: Epoch(0), origin: Origin::Empty };
    store
        .perform(&[(
            WriteSeq(0),
            Write::State(DiskState::new(DiskCondition::Complete, Some(lineage)).into()),
        )])
        .unwrap();

    let (mut zxid, mut is_damaged, tree) = (0, false, 100 + rng.below(3_000));
    for _ in 0..=rng.below(10) {
        for _ in 0..=rng.below(3) {
            zxid += 1;
            store.perform(&[append(zxid, 50 + rng.below(2_000))]).unwrap();
        }
        let bytes = tree / 2 + rng.below(tree / 2);
        match rng.below(12) {
            0 => {
                let old = OldFiles::Archived { history: LineageId(1), committed: Zxid(zxid) };
                zxid += 5;
                let replace =
                    Write::Replace { zxid: Zxid(zxid), body: SnapshotBody::new(body(bytes)), digest: 1, old };
                store.perform(&[(WriteSeq(0), replace)]).unwrap();
            }
            1 => store.roll().unwrap(),
            2 => {}
            kind => {
                if kind > 3 {
                    store.roll().unwrap();
                }
                store.snapshots().write(Zxid(zxid), 1, body(bytes)).unwrap();
                if rng.below(25) == 0 {
                    disk.flip_bit(&store.snapshots().path(Zxid(zxid)), 20, 1);
                    is_damaged = true;
                }
            }
        }
    }
    (disk, layout, zxid, is_damaged)
}

#[test]
fn plan_deletes_what_the_former_code_deletes() {
    let mut outcomes = BTreeMap::<String, (u32, u64)>::new();
    for seed in 0..20_000 {
        let mut rng = Rng::new(seed);
        let (disk, layout, last, is_damaged) = random_disk(&mut rng);
        let mut volume = |top| {
            let others = rng.below(2) * rng.below(500 << 20);
            let free_max = [30 << 20, 100 << 20, 300 << 20, 2_000 << 20][rng.below(4) as usize];
            (own(&disk, top) + others + rng.below(free_max) + 1, others)
        };
        let (shared, separate) = ([volume("/"); 2], [volume("/d"), volume("/l")]);
        let volumes = if layout.log_dir == layout.data_dir || rng.below(2) == 0 { shared } else { separate };
        let files_on = |disk: &SimDisk| {
            let scaled = Arc::new(Scaled { disk: disk.clone(), volumes });
            Snapshots::new(scaled, layout.snapshots(), layout.logs(), Compression::None)
                .with_reserve(64 << 20)
        };

        let space = files_on(&disk).volumes().unwrap();
        let newest = list_snapshots(&disk, &layout.snapshots()).unwrap().pop().unwrap();
        let state = LogState {
            applied: Zxid(last),
            is_log_applied: true,
            log_bytes: rng.below(2) * rng.below(60 << 20),
            tree_bytes: newest.bytes * SCALE + rng.below(2) * rng.below(10 << 20),
            needed_after: (rng.below(4) == 0).then(|| Zxid(rng.below(last as u64) as i64 - 1)),
            scope: if rng.below(6) == 0 { PurgeScope::Expired } else { PurgeScope::Redundant },
            ..LogState::default()
        };
        let server = Housekeeping {
            is_purging: rng.below(8) > 0,
            snapshots_kept: 3 + rng.below(3) as usize,
            history: (rng.below(2) == 0)
                .then(|| Retention { since_ms: rng.below(200) as i64, bytes_max: rng.below(300 << 20) }),
            is_purge_due: rng.below(2) == 0,
            is_refusing: space.snapshots.usable_bytes().min(space.log.usable_bytes()) == 0,
            state,
        };

        let (old, new) = (disk.copy(1), disk.copy(1));
        let (is_refusing, is_purge_due) = (server.is_refusing, server.is_purge_due);
        // The former code reached its result in several rounds, a second apart.
        for _ in 0..3 {
            Round { snapshots: Former(files_on(&old)), server, state, is_refusing, is_purge_due }
                .check()
                .unwrap();
        }

        let files = files_on(&new);
        let purged = files.keep_house(&server).unwrap();
        let (left, volumes) = (purged.volumes.snapshots.reserve_bytes, purged.volumes);
        let (needed_bytes, wanted_bytes) =
            (left + state.tree_bytes, left + room::with_txns(state.tree_bytes, volumes));
        let needs_room = server.is_snapshot_due(volumes) && !fits_easily(state.tree_bytes, volumes.snapshots);
        if server.is_snapshot_due(volumes) {
            let room = plan::Room { needed_bytes, wanted_bytes, scope: state.scope };
            files.execute(&plan::Goal::Room(room), executor::Requester::Other).unwrap();
        }

        let names = |disk: &SimDisk| BTreeSet::from_iter(disk.files().into_iter().map(|(path, _)| path));
        let (all, old, new) = (names(&disk), names(&old), names(&new));
        let is_archive =
            old.symmetric_difference(&new).all(|path| path.to_str().unwrap().contains("archive"));
        let has_archive = all.iter().any(|path| path.to_str().unwrap().contains("archive"));
        let amount = if new.is_superset(&old) {
            "less"
        } else if old.is_superset(&new) {
            "more"
        } else {
            "others"
        };
        let outcome = match () {
            () if old == new && old == all => "equal: nothing".to_owned(),
            () if old == new => "equal".to_owned(),
            () if is_damaged => format!("{amount}: a snapshot is damaged"),
            () if is_archive && space.is_shared && layout.log_dir != layout.data_dir => {
                format!("{amount}: archive in two directories of one volume")
            }
            () if needs_room
                || is_log_long(&state, space.log)
                    && !fits_easily(state.tree_bytes, space.snapshots)
                    && !is_refusing =>
            {
                format!("{amount}: room for a snapshot")
            }
            () if amount == "less" && has_archive => "less: the archive has freed enough".to_owned(),
            () if !is_purge_due && !is_refusing && space.is_shared => {
                format!("{amount}: early purge on one volume")
            }

            // The former code took the freed bytes for usable, although they first have to refill the reserve.
            () if is_refusing => format!("{amount}: the reserve is refilled first"),
            () => format!("{amount}: unexplained"),
        };
        outcomes.entry(outcome).or_insert((0, seed)).0 += 1;
    }
    outcomes
        .iter()
        .for_each(|(outcome, (count, seed))| println!("{count:6} {outcome}, first with seed {seed}"));
    assert!(outcomes.keys().all(|outcome| !outcome.contains("unexplained")));
}

struct Former(Snapshots);

impl Deref for Former {
    type Target = Snapshots;
    fn deref(&self) -> &Snapshots {
        &self.0
    }
}

impl Former {
    fn volumes(&self) -> Result<[VolumeSpace; 2], Error> {
        self.0.volumes().map(|it| [it.snapshots, it.log])
    }
    fn read_back(&self, _: u64, file: &NamedFile) -> Result<bool, Error> {
        Ok(crate::snapshot::check_file(&*self.disk, file)?.is_ok())
    }
    fn newest_valid(&self, count: usize) -> Result<Vec<Zxid>, Error> {
        let files = list_snapshots(&*self.disk, &self.dir)?;
        Ok(files
            .iter()
            .rev()
            .filter(|file| self.read_back(0, file).unwrap())
            .map(|file| file.zxid)
            .take(count)
            .collect())
    }
}

impl Archive {
    fn into_files(self) -> Vec<NamedFile> {
        self.orphans.into_iter().chain(self.files.into_iter().map(|it| it.file)).collect()
    }
}

fn remove(disk: &dyn Disk, paths: Vec<PathBuf>) -> Result<Vec<PathBuf>, Error> {
    paths.iter().for_each(|path| disk.remove(path).unwrap());
    Ok(paths)
}

fn fits_easily(snapshot_bytes: u64, volume: VolumeSpace) -> bool {
    snapshot_bytes < volume.usable_bytes() / 4 * 3
}

fn is_log_long(state: &LogState, log: VolumeSpace) -> bool {
    state.log_bytes
        >= state.tree_bytes.clamp(log.usable_bytes() / 16, log.usable_bytes() / 3).max(ROUND_BYTES)
}

struct Round {
    snapshots: Former,
    server: Housekeeping,
    state: LogState,
    is_refusing: bool,
    is_purge_due: bool,
}

impl Round {
    fn check(&mut self) -> Result<(), Error> {
        // The archive makes way even with purging off: a server must not run out of space because of it.
        self.snapshots.fit_archive(self.state.tree_bytes)?;
        if !self.server.is_purging {
            return Ok(());
        }
        if self.is_purge_due || self.tightest()?.is_some() && (self.is_refusing || self.spare_bytes()? == 0) {
            self.purge()?;
        }
        // The files of a disk that is not complete may be all that a recovery has.
        if !(self.state.scope == PurgeScope::Redundant) || self.state.is_snapshot_running {
            return Ok(());
        }
        if self.is_refusing { self.end_refusal() } else { self.make_room_for_snapshot() }
    }

    /// The volume with the least usable space, of those that are over half full.
    fn tightest(&self) -> Result<Option<VolumeSpace>, Error> {
        let tight = self.snapshots.volumes()?.into_iter().filter(|volume| volume.is_over_half_full());
        Ok(tight.min_by_key(|volume| volume.usable_bytes()))
    }

    fn spare_bytes(&self) -> Result<u64, Error> {
        Ok(spare_bytes(self.snapshots.volumes()?, self.snapshots.usage()?))
    }

    fn missing_bytes(&self) -> Result<u64, Error> {
        let [snapshots, log] = self.snapshots.volumes()?;
        Ok(snapshots.missing_bytes().max(log.missing_bytes()))
    }

    fn purge(&mut self) -> Result<(), Error> {
        let (keep, history) = (self.server.snapshots_kept, self.server.history);
        // A learner or a backup can begin again, which is better than refusing writes.
        let is_last_chance = self
            .tightest()?
            .is_some_and(|it| it.usable_bytes() < 2 * self.state.tree_bytes + it.reserve_bytes);
        let needed_after = self.state.needed_after.filter(|_| !is_last_chance);
        let is_early = !self.is_purge_due;
        let purged = match self.state.scope == PurgeScope::Redundant {
            true if is_early && !self.is_refusing => {
                let target_bytes = early_target_bytes(self.snapshots.volumes()?, self.snapshots.usage()?);
                self.snapshots.purge_down_to(target_bytes, keep, history, needed_after)?
            }
            true => self.snapshots.purge_to_fit(keep, history, needed_after)?,
            false => {
                let files = self.snapshots.purge_retaining(keep, history.filter(|_| !self.is_refusing))?;
                Purged { files, is_reduced: false }
            }
        };

        drop(purged);
        Ok(())
    }

    /// Gives the space of the older files to a snapshot that is due. Without that snapshot, the log would grow until
    /// writes are refused, and the same files would go then.
    fn make_room_for_snapshot(&mut self) -> Result<(), Error> {
        let ([volume, log], tree_bytes) = (self.snapshots.volumes()?, self.state.tree_bytes);
        if !is_log_long(&self.state, log) || fits_easily(tree_bytes, volume) {
            return Ok(());
        }

        self.purge()?;
        let (usage, old_log_bytes) = (self.snapshots.usage()?, self.snapshots.old_log_bytes()?);
        if fits_only_without_older(tree_bytes, self.snapshots.volumes()?, usage, old_log_bytes) {
            self.purge_all_but_newest()?;
        }
        Ok(())
    }

    fn purge_all_but_newest(&self) -> Result<(), Error> {
        self.snapshots.purge_all_but_newest().map(drop)
    }

    /// Reduces the files to one snapshot if that can let writes resume, and names the remedy if not.
    fn end_refusal(&mut self) -> Result<(), Error> {
        let (usage, tree_bytes) = (self.snapshots.usage()?, self.state.tree_bytes);
        if self.missing_bytes()? > 0
            && would_resume(self.snapshots.volumes()?, usage, usage.newest.1.min(tree_bytes))
        {
            self.purge_all_but_newest()?;
        }

        Ok(())
    }
}

/// Returns by how much the usable space exceeds the server's own files, on volumes that are over half full. Until that
/// is 0, no purge is early, however much other files take.
fn spare_bytes(volumes: [VolumeSpace; 2], usage: FileUsage) -> u64 {
    let own_bytes = own_bytes(volumes, usage);
    let tight = volumes.into_iter().zip(own_bytes).filter(|(volume, _)| volume.is_over_half_full());
    tight.map(|(volume, own)| volume.usable_bytes().saturating_sub(own)).min().unwrap_or(u64::MAX)
}

/// Returns the sizes to which an early purge reduces the snapshots and the logs. It is due when they take half of the
/// space that they can use, and leaves three eighths, so that most of the past stays.
fn early_target_bytes(volumes: [VolumeSpace; 2], usage: FileUsage) -> [u64; 2] {
    let (own, sizes) = (own_bytes(volumes, usage), [usage.snapshot_bytes, usage.log_bytes]);
    [0, 1].map(|at| {
        let target = own[at].saturating_add(volumes[at].usable_bytes()) / 8 * 3;
        (u128::from(target) * u128::from(sizes[at]) / u128::from(own[at].max(1))) as u64
    })
}

/// Returns the size of the server's own files on each volume.
fn own_bytes(volumes: [VolumeSpace; 2], usage: FileUsage) -> [u64; 2] {
    match is_one_volume(volumes) {
        true => [usage.snapshot_bytes + usage.log_bytes; 2],
        false => [usage.snapshot_bytes, usage.log_bytes],
    }
}

fn is_one_volume([snapshots, log]: [VolumeSpace; 2]) -> bool {
    // Quotas and bind mounts make device numbers useless for this.
    snapshots.total_bytes == log.total_bytes && snapshots.free_bytes.abs_diff(log.free_bytes) < ROUND_BYTES
}

/// Returns whether the next snapshot lacks room, and would have it without the files before the newest one.
fn fits_only_without_older(
    tree_bytes: u64,
    volumes @ [volume, _]: [VolumeSpace; 2],
    usage: FileUsage,
    old_log_bytes: u64,
) -> bool {
    // A compressed snapshot can be far smaller than the tree.
    if fits_easily(usage.newest.1.min(tree_bytes), volume) {
        return false;
    }

    let room_bytes = volume.usable_bytes() + usage.snapshot_bytes.saturating_sub(usage.newest.1);
    match is_one_volume(volumes) {
        true => tree_bytes < room_bytes + old_log_bytes,
        // The txns that are logged meanwhile need no room beside the snapshot.
        false => (volume.usable_bytes()..room_bytes).contains(&tree_bytes),
    }
}

/// Returns whether writes would resume if only one snapshot of `kept_bytes` were left.
fn would_resume([snapshots, log]: [VolumeSpace; 2], usage: FileUsage, kept_bytes: u64) -> bool {
    if is_one_volume([snapshots, log]) {
        return usage.snapshot_bytes + usage.log_bytes >= kept_bytes + log.missing_bytes();
    }
    usage.snapshot_bytes.saturating_sub(kept_bytes) >= snapshots.missing_bytes()
        && usage.log_bytes >= log.missing_bytes()
}

/// Minimum number of snapshots kept.
const KEPT_MIN: usize = 3;

/// The result of [`Snapshots::purge_to_fit`].
#[derive(Debug, Default)]
struct Purged {
    files: Vec<PathBuf>,
    /// Whether less was kept than is configured.
    is_reduced: bool,
}

/// The space that snapshots and logs take.
#[derive(Clone, Copy, Debug)]
struct FileUsage {
    snapshot_bytes: u64,
    log_bytes: u64,
    /// The zxid and the size of the newest snapshot.
    newest: (Zxid, u64),
}

impl Former {
    /// Removes snapshots older than the newest `keep` valid ones (at least 3), and the logs that none of these needs.
    /// Returns the removed files.
    fn purge(&self, keep: usize) -> Result<Vec<PathBuf>, Error> {
        self.purge_retaining(keep, None)
    }

    /// Like [`purge`](Self::purge), but keeps the files for a time of history, too.
    fn purge_retaining(&self, keep: usize, history: Option<Retention>) -> Result<Vec<PathBuf>, Error> {
        let generation = *self.lock_generation();
        let mut purged = self.purge_archive(keep.max(KEPT_MIN), history)?;
        let Some(oldest_kept) = self.oldest_kept(keep.max(KEPT_MIN))? else { return Ok(purged) };
        let oldest_kept =
            history.map_or(Ok(oldest_kept), |history| self.oldest_retained(oldest_kept, history))?;
        purged.extend(self.remove_older(generation, oldest_kept, None)?);
        Ok(purged)
    }

    /// Removes what a start from `oldest_kept` does not need, and a log that this snapshot covers.
    fn remove_older(
        &self,
        generation: u64,
        oldest_kept: Zxid,
        covered: Option<PathBuf>,
    ) -> Result<Vec<PathBuf>, Error> {
        // Validating snapshots takes long, and does not block truncations and replacements of the history. After one of
        // them the result no longer applies.
        let guard = self.lock_generation();
        if *guard != generation {
            return Err(Error::HistoryReplaced { zxid: oldest_kept });
        }

        let mut purged = self.older_than(oldest_kept)?;
        purged.extend(covered);

        // The archive is older than all of these files.
        if !purged.is_empty() {
            purged.splice(..0, self.archive()?.into_files().into_iter().map(|file| file.path));
        }
        for path in &purged {
            self.disk.remove(path).map_err(Error::io("remove", path))?;
        }
        Ok(purged)
    }

    /// The files that [`purge`](Self::purge) would remove.
    fn purgeable(&self, keep: usize) -> Result<Vec<PathBuf>, Error> {
        let mut files = self.expired_archive(keep.max(KEPT_MIN), None)?;
        if let Some(oldest_kept) = self.oldest_kept(keep.max(KEPT_MIN))? {
            files.extend(self.older_than(oldest_kept)?);
        }
        Ok(files)
    }

    fn older_than(&self, oldest_kept: Zxid) -> Result<Vec<PathBuf>, Error> {
        let snapshots = list_snapshots(&*self.disk, &self.dir)?;
        let logs = list_logs(&*self.disk, &self.log_dir)?;
        Ok(purgeable_files(&snapshots, &logs, oldest_kept))
    }

    /// Goes back from the snapshot `oldest_kept` to the first one that is old enough, or to the last one that fits.
    fn oldest_retained(&self, oldest_kept: Zxid, history: Retention) -> Result<Zxid, Error> {
        let snapshots = list_snapshots(&*self.disk, &self.dir)?;
        let logs = list_logs(&*self.disk, &self.log_dir)?;
        self.oldest_retained_of(&snapshots, &logs, oldest_kept, history)
    }

    fn oldest_retained_of(
        &self,
        snapshots: &[NamedFile],
        logs: &[NamedFile],
        oldest_kept: Zxid,
        history: Retention,
    ) -> Result<Zxid, Error> {
        let (mut oldest, mut bytes) = (oldest_kept, 0);
        for older in snapshots.iter().rev().filter(|file| file.zxid < oldest_kept) {
            // A snapshot has no time, but it is not newer than the start of the next log.
            let next_log = logs.iter().find(|log| log.zxid > oldest);
            let time = next_log.map_or(Ok(None), |log| start_time(&*self.disk, log))?;
            let is_old_enough = time.is_some_and(|time| time <= history.since_ms);

            // Going back one snapshot costs that file, and the logs that only it needs.
            let (needed, kept) = (logs_for(logs, older.zxid), logs_for(logs, oldest));
            for file in needed[..needed.len() - kept.len()].iter().chain([older]) {
                bytes += self.used_bytes(file)?;
            }
            if is_old_enough || bytes > history.bytes_max {
                break;
            }
            oldest = older.zxid;
        }
        Ok(oldest)
    }

    /// The size of a file without its holes. A log is preallocated as one.
    fn used_bytes(&self, file: &NamedFile) -> Result<u64, Error> {
        let (mut offset, mut bytes) = (0, 0);
        while let Some(data) =
            self.disk.next_data(&file.path, offset).map_err(Error::io("read", &file.path))?
        {
            (offset, bytes) = (data.end, bytes + data.end - data.start);
        }
        Ok(bytes)
    }

    /// The oldest of the newest `keep` valid snapshots; `None` if there are fewer.
    fn oldest_kept(&self, keep: usize) -> Result<Option<Zxid>, Error> {
        Ok(self.newest_valid(keep)?.get(keep - 1).copied())
    }
}

/// The files not needed to recover from the snapshot at `oldest_kept` or a later one, oldest first.
fn purgeable_files(snapshots: &[NamedFile], logs: &[NamedFile], oldest_kept: Zxid) -> Vec<PathBuf> {
    let needed = logs_for(logs, oldest_kept).len();
    let old_snapshots = snapshots.iter().filter(|file| file.zxid < oldest_kept);
    let old_logs = &logs[..logs.len() - needed];
    old_snapshots.chain(old_logs).map(|file| file.path.clone()).collect()
}

/// The usable space that an archive leaves even on a volume without a reserve, for the small files and the first txns.
const HEADROOM_BYTES_MIN: u64 = 1 << 20;

impl Former {
    /// Removes archived files until each volume has as much usable space as they take, and also a second reserve and
    /// room for two snapshots of `tree_bytes`. Returns the removed files. It reads no directory while there is that much.
    fn fit_archive(&self, tree_bytes: u64) -> Result<Vec<PathBuf>, Error> {
        let known_bytes = None::<[u64; 2]>;
        if known_bytes == Some([0; 2]) {
            return Ok(Vec::new());
        }

        let fits = |volumes: [VolumeSpace; 2], kept: [u64; 2], freed: [u64; 2]| {
            let needed = [headroom(volumes[0]) + 2 * tree_bytes, headroom(volumes[1])];
            (0..2).all(|at| kept[at] + needed[at] <= volumes[at].usable_bytes().saturating_add(freed[at]))
        };
        if let Some(bytes) = known_bytes
            && fits(self.volumes()?, bytes, [0; 2])
        {
            return Ok(Vec::new());
        }

        // A file counts for both volumes if there is only one directory.
        let _guard = self.lock_generation();
        let (mut files, mut kept, mut freed) = (Vec::new(), [0; 2], [0; 2]);
        for file in self.archive()?.into_files() {
            let bytes = self.used_bytes(&file)?;
            let sizes =
                [&self.dir, &self.log_dir].map(|dir| if parent(&file.path) == dir { bytes } else { 0 });
            kept = [0, 1].map(|at| kept[at] + sizes[at]);
            files.push((file.path, sizes));
        }

        let (volumes, mut surplus) = (self.volumes()?, Vec::new());
        for (path, sizes) in files {
            if fits(volumes, kept, freed) {
                break;
            }
            kept = [0, 1].map(|at| kept[at] - sizes[at]);
            freed = [0, 1].map(|at| freed[at] + sizes[at]);
            surplus.push(path);
        }

        let removed = remove(&*self.disk, surplus)?;

        Ok(removed)
    }

    /// Returns whether the volumes have room for an archive until [`fit_archive`](Self::fit_archive) runs next.
    fn has_room_for_archive(&self) -> bool {
        self.volumes().is_ok_and(|volumes| volumes.iter().all(|it| it.usable_bytes() >= headroom(*it)))
    }

    fn archive(&self) -> Result<Archive, Error> {
        Archive::list(&*self.disk, &self.dir, &self.log_dir)
    }

    /// Removes the [`expired_archive`](Self::expired_archive).
    fn purge_archive(&self, keep: usize, history: Option<Retention>) -> Result<Vec<PathBuf>, Error> {
        let _guard = self.lock_generation();
        remove(&*self.disk, self.expired_archive(keep, history)?)
    }

    /// Returns the orphans, and the archived files that a purge would remove if they had never been renamed.
    fn expired_archive(&self, keep: usize, history: Option<Retention>) -> Result<Vec<PathBuf>, Error> {
        let archive = self.archive()?;
        let orphans = archive.orphans.iter().map(|file| file.path.clone());
        if archive.files.is_empty() {
            return Ok(orphans.collect());
        }

        let snapshots = archive.snapshots_and(list_snapshots(&*self.disk, &self.dir)?);
        let logs = archive.logs_and(list_logs(&*self.disk, &self.log_dir)?);
        let mut zxids: Vec<Zxid> = snapshots.iter().rev().map(|file| file.zxid).collect();
        zxids.dedup();
        let oldest_kept = match (zxids.get(keep - 1), history) {
            (Some(oldest), Some(history)) => self.oldest_retained_of(&snapshots, &logs, *oldest, history)?,
            (oldest, _) => oldest.copied().unwrap_or(Zxid::NONE),
        };

        // A purge keeps the last log before a snapshot, but that log does not lead to its successor.
        let purgeable = purgeable_files(&snapshots, &logs, oldest_kept);
        let expired = archive
            .files
            .iter()
            .filter(|it| it.label.successor <= oldest_kept || purgeable.contains(&it.file.path));
        Ok(orphans.chain(expired.map(|it| it.file.path.clone())).collect())
    }
}

fn headroom(volume: VolumeSpace) -> u64 {
    volume.reserve_bytes.max(HEADROOM_BYTES_MIN)
}

impl Former {
    /// Like [`purge_retaining`](Self::purge_retaining), but keeps less if snapshots or logs would take more space than
    /// stays usable. Two valid snapshots stay in any case, and the txns after `needed`.
    fn purge_to_fit(
        &self,
        keep: usize,
        history: Option<Retention>,
        needed: Option<Zxid>,
    ) -> Result<Purged, Error> {
        self.purge_down_to([0; 2], keep, history, needed)
    }

    /// Like [`purge_to_fit`](Self::purge_to_fit), but stops once the snapshots and the logs take at most `target_bytes`.
    fn purge_down_to(
        &self,
        target_bytes: [u64; 2],
        keep: usize,
        history: Option<Retention>,
        needed: Option<Zxid>,
    ) -> Result<Purged, Error> {
        let keep = keep.max(KEPT_MIN);

        // Only a download of the past needs txns from before the current files, and it names none.
        let mut files =
            if needed == Some(Zxid::NONE) { Vec::new() } else { self.purge_archive(keep, history)? };
        files.extend(self.remove_archive_unless_all_fits()?);

        let purged = self.purge_current_to_fit(target_bytes, keep, history, needed)?;
        files.extend(purged.files);
        Ok(Purged { files, ..purged })
    }

    /// Removes the archive if the current files would otherwise be reduced for want of space.
    fn remove_archive_unless_all_fits(&self) -> Result<Vec<PathBuf>, Error> {
        let _guard = self.lock_generation();
        if self.archive()?.files.is_empty()
            || self.oldest_fitting(&list_snapshots(&*self.disk, &self.dir)?)? == Some(Zxid::NONE)
        {
            return Ok(Vec::new());
        }
        remove(&*self.disk, self.archive()?.into_files().into_iter().map(|it| it.path).collect())
    }

    fn purge_current_to_fit(
        &self,
        target_bytes: [u64; 2],
        keep: usize,
        history: Option<Retention>,
        needed: Option<Zxid>,
    ) -> Result<Purged, Error> {
        let generation = *self.lock_generation();
        let snapshots = list_snapshots(&*self.disk, &self.dir)?;

        // Nothing is read unless something can go.
        let [.., second, _] = &snapshots[..] else { return Ok(Purged::default()) };
        if self.older_than(second.zxid)?.is_empty() {
            return Ok(Purged::default());
        }

        let valid = self.newest_valid(keep)?;
        let Some(second) = valid.get(1) else { return Ok(Purged::default()) };
        let configured = match (valid.get(keep - 1), history) {
            (Some(oldest), Some(history)) => self.oldest_retained(*oldest, history)?,
            (oldest, _) => oldest.copied().unwrap_or(Zxid::NONE),
        };

        let fitting = self.oldest_fitting(&snapshots)?.unwrap_or(*second);
        let within_target = self.oldest_where(&snapshots, |kind, kept, _| kept <= target_bytes[kind])?;
        let wanted = within_target.map_or(configured, |oldest| oldest.min(configured));
        let oldest_kept = wanted.max(fitting).min(*second).min(needed.unwrap_or(*second));
        let files = self.remove_older(generation, oldest_kept, None)?;
        Ok(Purged { is_reduced: oldest_kept > configured && !files.is_empty(), files })
    }

    /// Removes all but the newest snapshot and the txns after it, if that snapshot is valid: the last resort of a
    /// server that refuses writes, or has no room for its next snapshot.
    fn purge_all_but_newest(&self) -> Result<Vec<PathBuf>, Error> {
        let generation = *self.lock_generation();
        let Some(newest) = list_snapshots(&*self.disk, &self.dir)?.pop() else { return Ok(Vec::new()) };
        let covered = self.covered_log(newest.zxid)?;
        if covered.is_none() && self.older_than(newest.zxid)?.is_empty() {
            return Ok(Vec::new());
        }

        // This snapshot becomes the only copy, so an earlier read is not enough.
        if !self.read_back(generation, &newest)? {
            return Ok(Vec::new());
        }
        self.remove_older(generation, newest.zxid, covered)
    }

    /// The size of the logs that [`purge_all_but_newest`](Self::purge_all_but_newest) would remove.
    fn old_log_bytes(&self) -> Result<u64, Error> {
        let Some(newest) = list_snapshots(&*self.disk, &self.dir)?.pop() else { return Ok(0) };
        let logs = list_logs(&*self.disk, &self.log_dir)?;
        let is_one_covered = self.covered_log(newest.zxid)?.is_some();
        let old_count = logs.len() - logs_for(&logs, newest.zxid).len() + usize::from(is_one_covered);
        logs.iter().take(old_count).map(|log| self.used_bytes(log)).sum()
    }

    fn usage(&self) -> Result<FileUsage, Error> {
        let snapshots = list_snapshots(&*self.disk, &self.dir)?;
        Ok(FileUsage {
            snapshot_bytes: self.sizes(&snapshots)?.iter().sum(),
            log_bytes: self.sizes(&list_logs(&*self.disk, &self.log_dir)?)?.iter().sum(),
            newest: snapshots.last().map_or((Zxid::NONE, 0), |file| (file.zxid, file.bytes * SCALE)),
        })
    }

    /// The oldest snapshot from which the files fit; -1 if all files do, and `None` if not even the newest ones do.
    fn oldest_fitting(&self, snapshots: &[NamedFile]) -> Result<Option<Zxid>, Error> {
        // If both kinds share a volume, this leaves a third of it for the next log and the next snapshot.
        let volumes = self.volumes()?;
        self.oldest_where(snapshots, |kind, kept, freed| {
            kept <= volumes[kind].usable_bytes().saturating_add(freed)
        })
    }

    /// The oldest snapshot, or -1, at which the kept and freed bytes of snapshots (kind 0) and logs (1) are acceptable.
    fn oldest_where(
        &self,
        snapshots: &[NamedFile],
        is_acceptable: impl Fn(usize, u64, u64) -> bool,
    ) -> Result<Option<Zxid>, Error> {
        let logs = list_logs(&*self.disk, &self.log_dir)?;
        let (snapshot_sizes, log_sizes) = (self.sizes(snapshots)?, self.sizes(&logs)?);

        let fits = |sizes: &[u64], kept_count: usize, kind: usize| {
            let (freed, kept) = sizes.split_at(sizes.len() - kept_count);
            is_acceptable(kind, kept.iter().sum(), freed.iter().sum())
        };
        Ok([Zxid::NONE].into_iter().chain(snapshots.iter().map(|file| file.zxid)).find(|oldest| {
            let kept_count = snapshots.iter().filter(|file| file.zxid >= *oldest).count();
            fits(&snapshot_sizes, kept_count, 0) && fits(&log_sizes, logs_for(&logs, *oldest).len(), 1)
        }))
    }

    fn sizes(&self, files: &[NamedFile]) -> Result<Vec<u64>, Error> {
        files.iter().map(|file| self.used_bytes(file)).collect()
    }

    /// The log with the txn of this snapshot, if it is closed and has no later one. Other purges keep it, since its name
    /// does not say where it ends.
    fn covered_log(&self, snapshot: Zxid) -> Result<Option<PathBuf>, Error> {
        let logs = list_logs(&*self.disk, &self.log_dir)?;
        let record = StateRecord::load(&*self.disk, &self.dir)?.filter(|record| record.is_synced);
        let ([log, later @ ..], Some(record)) = (logs_for(&logs, snapshot), record) else { return Ok(None) };

        let ends_with_snapshot = record.end == snapshot
            || later.first().is_some_and(|next| {
                next.zxid.0 - 1 == snapshot.0
                    || record.links.iter().any(|link| (link.before, link.first) == (snapshot, next.zxid))
            });
        let is_closed = log.zxid <= snapshot && record.open_log != Some(log.zxid);
        Ok((is_closed && ends_with_snapshot).then(|| log.path.clone()))
    }
}
