//! All data files of a server behind one interface: opened once, then written in order.
//!
//! Invariants:
//! * writes become durable in the order given; the appends of a batch share one sync;
//! * an error is final: nothing more is written, and every later call returns the same error. Only a leader's snapshot
//!   that finds no room can be tried again;
//! * the directories are locked as long as the store lives.
//!
//! See also: batching (`writer`), snapshots beside the log (`snapshot`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::disk::{Disk, DiskLock};
use super::error::Error;
use super::free_space::{FreeSpaceMonitor, FreeSpaceReport, on_volume_of};
use super::layout::Layout;
use super::log::Log;
use super::snapshot::Snapshots;
use crate::disk::counting::CountingDisk;
use crate::offline::restore;
use crate::rewrite;
use crate::startup::history::LoadTimes;
use crate::startup::recover::{RecoveryInfo, prepare_start, recover};
use crate::state::committed_mark::CommittedMark;
use crate::state::file::StateFile;
use crate::state::record::PeerVoters;
use crate::state::standalone_mark::StandaloneMark;
use crate::state::{dynamic_config, source_record};
use quorate_base::{
    Compression, DiskState, EnsembleConfig, Millis, OldFiles, Recovered, SnapshotBody, StateDecoder, Write,
    WriteSeq, Zxid,
};

/// How a start handles damage that may have hit acknowledged txns, and a wrong tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum OnDamage {
    /// Refuses the data: for a server without peers, whose files may be the only copy.
    #[default]
    Refuse,
    /// Returns the usable part, and the condition of the disk: for a server that can get its data from a leader.
    Report,
}

/// How files are written and validated. The defaults are Apache ZooKeeper's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// `preAllocSize`: step by which a log file is preallocated, in bytes; 0 for none.
    pub prealloc_bytes: u64,
    /// `forceSync`: whether the log is synced. Without it a crash of the machine loses acknowledged writes.
    pub force_sync: bool,
    /// `txnLogSizeLimitInKb`: size in bytes above which a new log file is started; `None` for no limit.
    pub log_bytes_max: Option<u64>,
    /// `snapshot.trust.empty`: whether a log without any snapshot is replayed on an empty tree.
    pub trust_empty: bool,
    /// `db.autocreate`: whether a server with an empty disk may vote without the file `initialize`.
    pub db_autocreate: bool,
    /// `datadir.autocreate`: whether missing directories are created.
    pub dir_autocreate: bool,
    /// `snapshot.compression.method`: compression of new snapshots; every kind is readable.
    pub compression: Compression,
    /// `quorate.diskReserveInKb`: bytes reserved for accepted writes; 0 for none.
    pub reserve_bytes: u64,
    /// What a start does with damaged or missing data.
    pub damage: OnDamage,
    /// `syncLimit`, as the [gap](quorate_base::DigestRule::gap) that a digest mismatch must outlast.
    pub digest_gap: Millis,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            prealloc_bytes: 65_536 * 1_024,
            force_sync: true,
            log_bytes_max: None,
            trust_empty: false,
            db_autocreate: true,
            dir_autocreate: true,
            compression: Compression::None,
            reserve_bytes: 64 << 20,
            damage: OnDamage::Refuse,
            digest_gap: Millis(10_000),
        }
    }
}

/// The data files of a running server.
#[derive(Debug)]
pub struct Store {
    layout: Layout,
    /// The disk below all writes of the store.
    counting: Arc<CountingDisk>,
    snapshots: Snapshots,
    log: Log,
    state: StateFile,
    committed: CommittedMark,
    standalone: StandaloneMark,
    /// The peers in the effective membership; `None` if this is no member.
    peers: Option<PeerVoters>,
    durable: WriteSeq,
    free_space: FreeSpaceMonitor,
    failure: Option<Error>,
    /// Whether the server has peers, so that a snapshot which replaces the history can wait for room.
    has_peers: bool,
    blocked: Option<BlockedReplacement>,
    recovery: RecoveryInfo,
    _locks: Vec<Box<dyn DiskLock>>,
}

/// A snapshot that will replace the history once it has room.
#[derive(Clone, Copy, Debug)]
struct BlockedReplacement {
    seq: WriteSeq,
    old: OldFiles,
    snapshot_bytes: u64,
}

impl Store {
    /// Locks the directories, and recovers the history.
    pub fn open<T>(
        disk: Arc<dyn Disk>,
        layout: Layout,
        options: Options,
        contents: &StateDecoder<T>,
    ) -> Result<(Store, Recovered<T>), Error> {
        prepare_start(&*disk, &layout, &options)?;
        restore::warn_misplaced(&*disk, &layout);
        let locks = lock_dirs(&*disk, &layout)?;

        let counting = Arc::new(CountingDisk { disk, syncs: Arc::default() });
        let disk: Arc<dyn Disk> = counting.clone();
        let snapshots = Snapshots::new(disk.clone(), layout.snapshots(), layout.logs(), options.compression)
            .with_reserve(options.reserve_bytes);
        let (recovered, state, info) = recover(&snapshots, &layout, &options, contents)?;

        let dirs = layout.dirs().iter().map(|dir| on_volume_of(&*disk, dir).to_owned()).collect();
        let free_space = FreeSpaceMonitor::new(disk.clone(), dirs, options.reserve_bytes);

        // The log continues in a new file: no process appends to one that an earlier process has written.
        let has_peers = options.damage == OnDamage::Report;
        let log = Log::new(disk, layout.logs(), options, recovered.last_zxid());
        let store = Store {
            layout,
            counting,
            committed: CommittedMark::new(snapshots.clone()),
            standalone: StandaloneMark::default(),
            peers: None,
            snapshots,
            log,
            state,
            durable: WriteSeq(0),
            free_space,
            failure: None,
            has_peers,
            blocked: None,
            recovery: info,
            _locks: locks,
        };
        Ok((store, recovered))
    }

    /// Performs writes in order, and returns the number of the last durable one: the last of this batch, or of an
    /// earlier one if it is empty. `WriteSeq(0)` if there was none. An error is final, unless the store
    /// [is blocked](Self::is_blocked).
    pub fn perform(&mut self, batch: &[(WriteSeq, Write)]) -> Result<WriteSeq, Error> {
        let first = self.blocked.map_or(WriteSeq(0), |blocked| blocked.seq);
        self.unless_failed(|store| {
            let mut writes = batch.iter().filter(|(seq, _)| *seq >= first).peekable();
            while let Some((seq, write)) = writes.next() {
                // A start leaves a damaged disk as it is. Its verdict is stored before anything else changes.
                store.state.establish()?;
                store.perform_one(*seq, write, writes.peek().map(|(_, next)| next))?;
            }

            // One sync for all appends of the batch. The other writes are durable already.
            store.sync_log()?;
            store.raise_committed_mark();
            store.durable = batch.last().map_or(store.durable, |(seq, _)| *seq);
            Ok(store.durable)
        })
    }

    /// Returns whether the last batch has stopped at a snapshot without room. Only that batch may be performed next, and
    /// continues there.
    pub fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Ends the log file, so that the next append begins a new one, as before a snapshot is taken. An error is final.
    pub fn roll(&mut self) -> Result<(), Error> {
        self.unless_failed(Store::roll_log)
    }

    /// Writes what [`Snapshots::mark_committed`] has noted. Every batch does that, too.
    pub fn raise_committed_mark(&mut self) {
        if self.failure.is_none() {
            self.committed.raise(self.log.last());
        }
    }

    /// Notes that the history is a standalone server's own, whatever epoch it reaches.
    pub fn begin_standalone(&mut self) {
        self.state.note_peers(PeerVoters::default());
    }

    /// Notes that a member runs on this disk. Its peers are recorded with each epoch and membership that it adopts. If
    /// the disk has run standalone, a leader's snapshot sets the files aside.
    pub fn begin_member(&mut self, members: &EnsembleConfig) -> Result<(), Error> {
        self.standalone = StandaloneMark::of_member(&*self.snapshots.disk, &self.layout)?;
        self.peers = Some(PeerVoters::new(members, self.layout.ensemble.me));
        Ok(())
    }

    /// Records the peers at once, for a disk that was [a member's](crate::stopped::is_member_disk) before this start.
    /// The record that the start has written hides that Apache ZooKeeper wrote the epoch files.
    pub fn confirm_member(&mut self) -> Result<(), Error> {
        self.peers.clone().map_or(Ok(()), |peers| self.state.add_peers(peers))
    }

    /// How long recovery took when the store was opened.
    pub fn load_times(&self) -> LoadTimes {
        self.recovery.times
    }

    /// The file of the stored membership that was found when the store was opened; `None` if there was none.
    pub fn membership_file(&self) -> Option<&Path> {
        self.recovery.membership.current.as_ref().map(|(_, path)| path.as_path())
    }

    /// Stores the membership found in `dataDir` again under current file names, so that a change of names leaves no
    /// outdated file. Does nothing on a damaged disk.
    pub fn rewrite_membership(&mut self) -> Result<(), Error> {
        let found = &self.recovery.membership;
        let Some((current, _)) = found.current.as_ref().filter(|_| self.state.is_established()) else {
            return Ok(());
        };
        let seal = dynamic_config::store_in_data(
            &*self.snapshots.disk,
            &self.layout,
            current,
            found.proposed.as_deref(),
        )?;
        self.state.set_membership(Some(seal))
    }

    /// Stops expecting the membership in `dataDir`, which stays. A later start expects it again if it is still there.
    pub fn release_membership(&mut self) -> Result<(), Error> {
        self.state.set_membership(None)
    }

    /// Renames the membership in `dataDir`, so that no later start reads it, since another one replaced it. Returns the
    /// new names.
    pub fn mark_membership_unused(&mut self) -> Result<Vec<PathBuf>, Error> {
        self.release_membership()?;
        dynamic_config::mark_unused(&*self.snapshots.disk, &self.layout)
    }

    pub fn free_space(&mut self) -> Result<FreeSpaceReport, Error> {
        self.free_space.check()
    }

    /// A handle that writes and purges snapshots in parallel to the log, in any thread.
    pub fn snapshots(&self) -> Snapshots {
        // Its syncs are not counted: they may complete while a write of the store hangs.
        Snapshots { disk: Arc::clone(&self.counting.disk), ..self.snapshots.clone() }
    }

    /// Returns a counter of the syncs with which the store has created, replaced or removed files. It shows other
    /// threads the progress within a batch.
    pub fn new_file_syncs(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.counting.syncs)
    }

    /// Frees the memory that large writes have needed.
    pub(super) fn shrink_buffer(&mut self) {
        self.log.shrink_buffer();
    }

    /// Returns the error after which nothing more is written, if there was one.
    pub(super) fn failure(&self) -> Result<(), Error> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn unless_failed<T>(&mut self, act: impl FnOnce(&mut Store) -> Result<T, Error>) -> Result<T, Error> {
        self.failure()?;
        let result = act(self);
        self.failure = result.as_ref().err().filter(|_| !self.is_blocked()).cloned();
        result
    }

    fn sync_log(&mut self) -> Result<(), Error> {
        self.log.sync()?.map_or(Ok(()), |progress| self.state.on_synced(progress))
    }

    fn roll_log(&mut self) -> Result<(), Error> {
        self.log.roll()?.map_or(Ok(()), |progress| self.state.on_synced(progress))
    }

    fn replace(
        &mut self,
        seq: WriteSeq,
        snapshot: (Zxid, u64, &SnapshotBody),
        old: OldFiles,
    ) -> Result<(), Error> {
        let (old, known_bytes) = match self.blocked.take() {
            Some(blocked) => (blocked.old, Some(blocked.snapshot_bytes)),
            None => (self.standalone.old_files(old), None),
        };

        // The open log file is about to be removed or renamed, so it is closed first.
        let zxid = snapshot.0;
        self.roll_log()?;
        self.committed.begin_rewrite(zxid)?;
        let replaced =
            rewrite::replace(&self.snapshots, &self.layout, &mut self.state, snapshot, (old, known_bytes));
        if let Err(Error::NoRoom { snapshot_bytes, .. }) = replaced {
            self.blocked = self.has_peers.then_some(BlockedReplacement { seq, old, snapshot_bytes });
        }
        replaced?;

        self.standalone.update(&*self.snapshots.disk, &self.layout)?;
        self.log.reset(zxid);
        Ok(())
    }

    /// Performs one write. It is durable on return, unless it is an append, or the `next` one of its batch stores it.
    fn perform_one(&mut self, seq: WriteSeq, write: &Write, next: Option<&Write>) -> Result<(), Error> {
        match write {
            Write::Append { zxid, txn } => {
                self.standalone.update(&*self.snapshots.disk, &self.layout)?;
                self.log.append(*zxid, txn)?;
            }
            Write::Epochs(new) => {
                // History first: votes are ordered by epoch, so a server with a later epoch but without its initial
                // history could win an election, and committed txns would be lost.
                self.sync_log()?;
                self.state.set_epochs(*new, self.peers.as_ref())?;
            }
            Write::Truncate(zxid) => {
                // Without txns to remove, the current file can be continued.
                if *zxid != self.log.last() {
                    self.roll_log()?;
                    self.committed.begin_rewrite(*zxid)?;
                    rewrite::truncate(&self.snapshots, &self.layout, &mut self.state, *zxid)?;
                    self.log.reset(*zxid);
                }
            }
            Write::Replace { zxid, body, digest, old } => self.replace(seq, (*zxid, *digest, body), *old)?,
            Write::Ensemble { current, proposed } => {
                // No disk may have a proposed membership without its txn.
                self.sync_log()?;
                let seal =
                    dynamic_config::store(&*self.snapshots.disk, &self.layout, current, proposed.as_deref())?;
                if let (Some(peers), Ok(members)) = (&mut self.peers, EnsembleConfig::parse(current)) {
                    *peers = PeerVoters::new(&members, self.layout.ensemble.me);
                }
                self.state.set_ensemble(seal, self.peers.clone())?;
            }
            Write::State(state) => {
                // A complete disk has a vote, which needs the complete history.
                self.sync_log()?;

                // Each election changes the state and the epochs. They share a file, and its syncs delay the election.
                match next {
                    Some(Write::Epochs(new)) if *new != self.state.epochs() => {
                        self.state.note_state(DiskState::clone(state))
                    }
                    Some(_) | None => self.state.set_state(DiskState::clone(state))?,
                }
            }
            Write::Source(record) => {
                // A server that has left its source cannot get the txns before this write from there again.
                self.sync_log()?;
                source_record::store(&*self.snapshots.disk, &self.layout, record)?;
            }
        }
        Ok(())
    }
}

/// Locks a server's directories against every other process until the result is dropped.
pub fn lock_dirs(disk: &dyn Disk, layout: &Layout) -> Result<Vec<Box<dyn DiskLock>>, Error> {
    let lock_one = |path: PathBuf| match disk.lock(&path) {
        Ok(lock) => Ok(lock),
        Err(err) if err.kind() == io::ErrorKind::WouldBlock => Err(Error::Locked { path }),
        Err(err) => Err(Error::io("lock", &path)(err)),
    };
    layout.locks().map(lock_one).collect()
}

/// Like [`lock_dirs`], for a reader. Only a server creates the lock file: directories without one are those of Apache
/// ZooKeeper, and may be read-only.
pub(super) fn lock_used_dirs(disk: &dyn Disk, layout: &Layout) -> Result<Vec<Box<dyn DiskLock>>, Error> {
    use io::ErrorKind::{NotFound, ReadOnlyFilesystem};
    if !layout.locks().any(|path| super::disk::exists(disk, &path).unwrap_or(false)) {
        return Ok(Vec::new());
    }
    match lock_dirs(disk, layout) {
        // The directory is mounted read-only, or one of the two is missing. It can still be read.
        Err(Error::Io { source, .. }) if matches!(source.kind(), ReadOnlyFilesystem | NotFound) => {
            Ok(Vec::new())
        }
        locks => locks,
    }
}

#[cfg(test)]
mod tests;
