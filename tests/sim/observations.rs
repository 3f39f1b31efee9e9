//! Observations of the servers: each server's log, as written and as durable, and the one committed history.
//!
//! In: starts, writes, syncs and the [`ServerSummary`] after each step. Out: the data that the invariants compare.
//!
//! Invariants:
//! * it uses only a server's effects and its summary, never its internal state;
//! * `committed` is what servers delivered, in the order in which the first of them did;
//! * a disk's record changes only when a write is reported as synced, or when a start recovers a crashed
//!   disk.
//!
//! See also: the checks (`invariants`), replies to clients (`oracle`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_base::{DiskSpace, EnsembleConfig, Epoch, Epochs, Recovered, ServerId, Write, WriteSeq, Zxid};
use quorate_core::tree::Tree;
use quorate_zab::effects::ServerState;

use crate::network::Slot;
use crate::trace::{hash_bytes, mix};
use crate::wire::{self, Change, op};

/// A txn in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedTxn {
    pub zxid: Zxid,
    /// A hash of its bytes.
    pub hash: u64,
    /// Header, body and digest.
    pub txn: Bytes,
}

impl LoggedTxn {
    /// Creates a txn with its hash.
    pub fn new(zxid: Zxid, txn: Bytes) -> LoggedTxn {
        LoggedTxn { zxid, hash: hash_bytes(0, &txn), txn }
    }

    /// Returns the new membership, if the txn is a reconfig.
    pub fn ensemble(&self) -> Option<EnsembleConfig> {
        let kind = self.txn.get(28..32)?;
        if kind != op::RECONFIG.to_be_bytes() {
            return None;
        }
        match wire::txn(self.txn.clone()).expect("a reconfig can be read").change {
            Change::Reconfig { text } => {
                Some(EnsembleConfig::parse(&text).expect("a membership can be read"))
            }
            change => panic!("{} has the type of a reconfig and is {change:?}", self.zxid),
        }
    }
}

/// The history on one server: a base, which only a snapshot has, and the txns after it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Everything up to here is in a snapshot.
    pub base: Zxid,
    /// The txns after `base`.
    pub txns: Vec<LoggedTxn>,
    pub epochs: Epochs,
    /// Whether txns are known to be missing. Such a server has no vote, serves nobody, and takes any snapshot of a leader.
    pub is_incomplete: bool,
    /// Whether a leader has replaced such a history since the start of the server.
    pub was_incomplete: bool,
}

impl History {
    pub fn last(&self) -> Zxid {
        self.txns.last().map_or(self.base, |logged| logged.zxid)
    }

    /// Returns whether the history has a txn. Everything up to its base counts as present.
    pub fn contains(&self, zxid: Zxid) -> bool {
        zxid <= self.base || self.position(zxid).is_ok()
    }

    pub fn find(&self, zxid: Zxid) -> Option<&LoggedTxn> {
        self.position(zxid).ok().map(|index| &self.txns[index])
    }

    /// Returns the txns after `after`, up to and including `to`.
    pub fn between(&self, after: Zxid, to: Zxid) -> &[LoggedTxn] {
        let from = self.txns.partition_point(|logged| logged.zxid <= after);
        let end = self.txns.partition_point(|logged| logged.zxid <= to);
        &self.txns[from..end.max(from)]
    }

    /// Applies a write.
    pub fn apply(&mut self, write: &Write) {
        match write {
            Write::Append { zxid, txn } => self.txns.push(LoggedTxn::new(*zxid, txn.clone())),
            Write::Epochs(epochs) => self.epochs = *epochs,
            Write::Truncate(to) => {
                let keep = self.txns.partition_point(|logged| logged.zxid <= *to);
                self.txns.truncate(keep);
            }
            Write::Replace { zxid, .. } => {
                self.was_incomplete |= self.is_incomplete;
                self.base = *zxid;
                self.txns.clear();
            }
            Write::State(state) => self.is_incomplete = !state.condition.is_complete(),
            Write::Source(_) => {}
            Write::Ensemble { .. } => {}
        }
    }

    fn position(&self, zxid: Zxid) -> Result<usize, usize> {
        self.txns.binary_search_by(|logged| logged.zxid.cmp(&zxid))
    }
}

/// The observable state of a server after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerSummary {
    pub status: ServerState,
    pub epochs: Epochs,
    /// The last txn in its tree.
    pub delivered: Zxid,
    /// The digest of its tree.
    pub digest: u64,
}

impl ServerSummary {
    /// Returns the epoch that the server leads, if it leads.
    pub fn leads(&self) -> Option<Epoch> {
        match self.status {
            ServerState::Leading(epoch) => Some(epoch),
            ServerState::Looking
            | ServerState::Discovering
            | ServerState::Joining(_)
            | ServerState::Following(..)
            | ServerState::Observing(..)
            | ServerState::Standalone => None,
        }
    }
}

/// Observations of one server, over all its starts.
#[derive(Clone, Debug)]
pub struct ServerRecord {
    pub id: ServerId,
    /// The number of its process, counted from 1.
    pub incarnation: u32,
    /// Whether its process runs.
    pub is_running: bool,
    /// The history with every write so far.
    pub written: History,
    /// The history with every write that was reported as synced.
    pub durable: History,
    /// The history on a lost disk: acknowledgements in flight still count.
    pub lost: History,
    /// Writes that are not reported as synced.
    pub unsynced: VecDeque<(WriteSeq, Write)>,
    /// Its summary after the last step; `None` before its first.
    pub summary: Option<ServerSummary>,
    /// Number of txns of `committed` that the server has delivered.
    pub delivered_count: usize,
    /// A hash of all txns that the server has delivered.
    pub delivered_hash: u64,
    /// Whether a bit in a file of its disk was flipped.
    pub is_damaged: bool,
    /// The level of free disk space that was last reported to it.
    pub free_space: DiskSpace,
}

/// A committed txn.
#[derive(Clone, Debug)]
pub struct CommittedTxn {
    /// The txn.
    pub logged: LoggedTxn,
    /// A hash over the history up to and including it.
    pub prefix_hash: u64,
    /// Which server delivered it first.
    pub first: Slot,
}

/// The proposal of a txn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProposedTxn {
    /// A hash of the txn's bytes.
    pub hash: u64,
    /// The leader that proposed it.
    pub primary: Slot,
    /// The number of the leader's process.
    pub incarnation: u32,
    /// The last zxid that the leader had applied: at least, and at most.
    pub applied: (Zxid, Zxid),
}

/// All observations of a run.
#[derive(Clone)]
pub struct Observations {
    /// The servers, by slot.
    pub servers: Vec<ServerRecord>,
    /// The committed history.
    pub committed: Vec<CommittedTxn>,
    /// Every proposal, by zxid.
    pub proposed: BTreeMap<Zxid, ProposedTxn>,
    /// The memberships, each with the zxid from which it is effective.
    pub ensembles: Vec<(Zxid, EnsembleConfig)>,
}

impl Observations {
    /// Creates the state before the first start.
    pub fn new(ids: &[ServerId], ensemble: EnsembleConfig) -> Observations {
        let servers = ids.iter().map(|id| ServerRecord::new(*id)).collect();
        Observations {
            servers,
            committed: Vec::new(),
            proposed: BTreeMap::new(),
            ensembles: vec![(Zxid(i64::MIN), ensemble)],
        }
    }

    pub fn server(&self, slot: Slot) -> &ServerRecord {
        &self.servers[slot.0]
    }

    /// Returns the number of committed txns up to and including a zxid.
    pub fn count_up_to(&self, zxid: Zxid) -> usize {
        self.committed.partition_point(|committed| committed.logged.zxid <= zxid)
    }

    /// Returns the committed txn with this zxid.
    pub fn committed_at(&self, zxid: Zxid) -> Option<&LoggedTxn> {
        let index = self.count_up_to(zxid).checked_sub(1)?;
        Some(&self.committed[index].logged).filter(|logged| logged.zxid == zxid)
    }

    /// Returns the hash of the committed history's first `count` txns.
    pub fn prefix_hash(&self, count: usize) -> u64 {
        count.checked_sub(1).map_or(0, |last| self.committed[last].prefix_hash)
    }

    /// Returns the last committed txn.
    pub fn last_committed(&self) -> Zxid {
        self.committed.last().map_or(Zxid::ZERO, |committed| committed.logged.zxid)
    }

    /// Returns the last committed txn of an epoch before this one.
    pub fn last_committed_before(&self, epoch: Epoch) -> Zxid {
        let count = self.committed.partition_point(|committed| committed.logged.zxid.epoch() < epoch);
        count.checked_sub(1).map_or(Zxid::ZERO, |last| self.committed[last].logged.zxid)
    }

    /// Returns the effective membership before a txn.
    pub fn ensemble_before(&self, zxid: Zxid) -> &EnsembleConfig {
        let count = self.ensembles.partition_point(|(from, _)| *from < zxid);
        &self.ensembles[count - 1].1
    }

    /// Returns the effective membership after everything that is committed.
    pub fn ensemble(&self) -> &EnsembleConfig {
        &self.ensembles.last().expect("there is always the first one").1
    }

    /// Records the start of a server. Its tree has the content of the recovered snapshot.
    pub fn on_started(&mut self, slot: Slot, recovered: &Recovered<Tree>) {
        let base = recovered.snapshot.as_ref().map_or(Zxid::ZERO, |snapshot| snapshot.zxid);
        let txns = recovered.txns.iter().map(|(zxid, txn)| LoggedTxn::new(*zxid, txn.clone())).collect();
        let is_incomplete = !recovered.state.condition.is_complete();
        let epochs = recovered.epochs;
        let history = History { base, txns, epochs, is_incomplete, was_incomplete: false };
        let count = self.count_up_to(base);
        let hash = self.prefix_hash(count);

        let server = &mut self.servers[slot.0];
        server.incarnation += 1;
        server.is_running = true;
        server.written = history.clone();
        server.durable = history;
        server.unsynced.clear();
        server.summary = None;
        server.free_space = DiskSpace::Enough;
        server.delivered_count = count;
        server.delivered_hash = hash;
    }

    /// Records the end of a server's process.
    pub fn on_stopped(&mut self, slot: Slot) {
        self.servers[slot.0].is_running = false;
    }

    /// Records that a server's disk was replaced by an empty one.
    pub fn on_disk_replaced(&mut self, slot: Slot) {
        let server = &mut self.servers[slot.0];
        server.written = History::default();
        let lost = std::mem::take(&mut server.durable);
        if lost.last() > server.lost.last() {
            server.lost = lost;
        }
        server.unsynced.clear();
        server.is_damaged = false;
    }

    /// Records a write of a server. A txn that a leader appends in its own epoch is a proposal.
    pub fn on_write(&mut self, slot: Slot, seq: WriteSeq, write: &Write) {
        let server = &mut self.servers[slot.0];
        server.written.apply(write);
        server.unsynced.push_back((seq, write.clone()));
    }

    /// Records that a server's writes up to `seq` are durable.
    pub fn on_synced(&mut self, slot: Slot, seq: WriteSeq) {
        let server = &mut self.servers[slot.0];
        while server.unsynced.front().is_some_and(|(first, _)| *first <= seq) {
            let (_, write) = server.unsynced.pop_front().expect("the queue is not empty");
            server.durable.apply(&write);
        }
    }

    /// Records the number of txns that a server has delivered, and the hash over them.
    pub fn on_delivered(&mut self, slot: Slot, count: usize, hash: u64) {
        let server = &mut self.servers[slot.0];
        server.delivered_count = count;
        server.delivered_hash = hash;
    }

    /// Records a proposal, made in a step after which the leader has applied everything up to `applied`.
    pub fn propose(&mut self, slot: Slot, logged: &LoggedTxn, applied: Zxid) {
        let server = self.server(slot);
        let applied = (server.delivered().min(applied), applied);
        let (incarnation, hash) = (server.incarnation, logged.hash);
        self.proposed.insert(logged.zxid, ProposedTxn { hash, primary: slot, incarnation, applied });
    }

    /// Records a txn as committed, when the first server delivers it.
    pub fn commit(&mut self, slot: Slot, logged: &LoggedTxn) {
        let prefix_hash = chain(self.prefix_hash(self.committed.len()), logged);
        if let Some(ensemble) = logged.ensemble() {
            self.ensembles.push((logged.zxid, ensemble));
        }
        self.committed.push(CommittedTxn { logged: logged.clone(), prefix_hash, first: slot });
    }
}

impl ServerRecord {
    fn new(id: ServerId) -> ServerRecord {
        ServerRecord {
            id,
            incarnation: 0,
            is_running: false,
            written: History::default(),
            durable: History::default(),
            lost: History::default(),
            unsynced: VecDeque::new(),
            summary: None,
            delivered_count: 0,
            delivered_hash: 0,
            is_damaged: false,
            free_space: DiskSpace::Enough,
        }
    }

    /// Returns the last txn in the server's tree.
    pub fn delivered(&self) -> Zxid {
        self.summary.map_or(Zxid::ZERO, |summary| summary.delivered)
    }

    /// Returns the epoch that the server leads, if it leads.
    pub fn leads(&self) -> Option<Epoch> {
        self.summary?.leads()
    }
}

/// Returns the hash of a history with one more txn.
pub fn chain(hash: u64, logged: &LoggedTxn) -> u64 {
    mix(mix(hash, logged.zxid.0 as u64), logged.hash)
}
