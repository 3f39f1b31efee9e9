//! A simulated server's files: the real storage code over the simulated disk.
//!
//! In: batches of writes, trees. Out: durable files, and the data that a start recovers.
//!
//! Invariants:
//! * no code here depends on a file format.
//!
//! See also: the duration of writes (`disks`), losses in a crash (`quorate_storage::SimDisk`).

use std::sync::Arc;

use quorate_base::{
    DiskSpace, EnsembleConfig, LogPosition, LogState, Recovered, TxnBatch, Write, WriteSeq, Zxid,
};
use quorate_core::tree::{Tree, TreeSnapshot};
use quorate_storage::{Error, Housekeeping, Layout, OnDamage, Options, SimDisk, Snapshots, Store};

/// Number of snapshots that are kept.
const SNAPSHOTS_KEPT: usize = 3;

/// Bytes of a log that are read at a time.
const LOG_PART_BYTES: usize = 2 << 10;

/// The step by which a preallocated log grows: some blocks, so that runs reach its end often.
const PREALLOC_BYTES: u64 = 16 << 10;

/// Free space that a server reserves for requests that it has already accepted.
pub const RESERVE_BYTES: u64 = 16 << 10;

/// The behavior of a server with an empty disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmptyDisk {
    /// The server votes: the ensemble is new.
    Votes,
    /// The server votes once all other voters have reported empty disks, too, as by default.
    AsksPeers,
    /// The server gets the data of a leader before it votes.
    IsFilledFirst,
}

/// The format of a server's log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// A file as long as its txns.
    Exact,
    /// A file with zeros ahead, written in whole blocks, as for direct I/O.
    Preallocated,
}

impl LogFormat {
    fn prealloc_bytes(self) -> u64 {
        match self {
            LogFormat::Exact => 0,
            LogFormat::Preallocated => PREALLOC_BYTES,
        }
    }
}

/// The open files of one process.
pub struct Files {
    store: Store,
    snapshots: Snapshots,
}

impl Files {
    /// Opens the files on a disk, and recovers the data.
    pub fn open(
        disk: &SimDisk,
        layout: Layout,
        empty_disk: EmptyDisk,
        log_format: LogFormat,
        damage: OnDamage,
    ) -> Result<(Files, Recovered<Tree>), Error> {
        let db_autocreate = empty_disk != EmptyDisk::IsFilledFirst;
        let options = Options {
            prealloc_bytes: log_format.prealloc_bytes(),
            db_autocreate,
            reserve_bytes: RESERVE_BYTES,
            damage,
            ..Options::default()
        };
        let (store, recovered) = Store::open(Arc::new(disk.clone()), layout, options, &Tree::contents())?;
        let snapshots = store.snapshots();
        snapshots.set_housekeeping(housekeeping(LogState::default()));
        Ok((Files { store, snapshots }, recovered))
    }

    /// Lets the files record the peers of a member that starts with this membership.
    pub fn begin_member(&mut self, members: &EnsembleConfig) -> Result<(), Error> {
        self.store.begin_member(members)
    }

    /// Makes a batch durable.
    pub fn write(&mut self, batch: &[(WriteSeq, Write)]) -> Result<(), Error> {
        self.store.perform(batch).map(drop)
    }

    /// Notes an applied txn, which the next batch marks on the disk.
    pub fn mark_committed(&self, zxid: Zxid) {
        self.snapshots.mark_committed(zxid);
    }

    /// Returns the level of free disk space.
    pub fn free_space(&mut self) -> Result<DiskSpace, Error> {
        self.store.free_space().map(|report| report.room)
    }

    /// Runs a round of housekeeping, with purging on and due.
    pub fn purge(&mut self, state: LogState) -> Result<(), Error> {
        let is_refusing = self.free_space()? != DiskSpace::Enough;
        let server = Housekeeping { is_purge_due: true, is_refusing, ..housekeeping(state) };
        self.snapshots.set_housekeeping(server);
        match self.snapshots.keep_house(&server) {
            Err(Error::HistoryReplaced { .. }) => Ok(()),
            purged => purged.map(drop),
        }
    }

    /// Returns whether the last batch waits for room, and must be written again.
    pub fn is_blocked(&self) -> bool {
        self.store.is_blocked()
    }

    /// Reads a part of the log.
    pub fn read_log(&self, position: LogPosition) -> Result<TxnBatch, Error> {
        self.snapshots.read_log(position, LOG_PART_BYTES)
    }

    /// Ends the log file. After an error nothing more can be written.
    pub fn roll(&mut self) -> Result<(), Error> {
        self.store.roll()
    }

    /// Writes a snapshot, begins a new log, and removes files that no start needs.
    pub fn snapshot(&mut self, image: &TreeSnapshot, state: LogState) -> Result<(), Error> {
        self.roll()?;
        self.snapshots.set_housekeeping(housekeeping(state));
        self.snapshots.write(image.zxid(), image.digest(), |out| image.write_body(out))?;
        self.purge(LogState { is_snapshot_running: false, ..state })
    }
}

fn housekeeping(state: LogState) -> Housekeeping {
    Housekeeping { is_purging: true, snapshots_kept: SNAPSHOTS_KEPT, state, ..Housekeeping::default() }
}
