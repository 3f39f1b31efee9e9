//! The simulated disk: the durable part of a server's writes.
//!
//! In: writes that became durable. Out: the recovered state.
//!
//! Invariants:
//! * epochs never decrease, zxids increase, and no truncation goes below the snapshot.
//!
//! See also: file formats (`storage`).

use std::collections::VecDeque;

use bytes::Bytes;

use crate::ZabRecovered;
use quorate_base::wire::{Reader, Writer};
use quorate_base::{DiskCondition, DiskState, EnsembleConfig, Epochs, LogPosition, TxnBatch, Write, Zxid};

/// The durable state of a server.
#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    pub(super) epochs: Epochs,
    /// The tree of the newest snapshot: every txn up to it.
    pub(super) snapshot: Vec<(Zxid, Bytes)>,
    pub(super) log: VecDeque<(Zxid, Bytes)>,
    current: Option<String>,
    proposed: Option<String>,
    pub(super) state: DiskState,
    pub(super) reached: Zxid,
    /// The last txn that an earlier run has marked as applied.
    pub(super) last_applied: Zxid,
    source: Option<quorate_base::SourceRecord>,
    /// Whether the disk is empty and has no vote.
    pub(super) is_blank: bool,
}

impl Disk {
    pub(super) fn blank() -> Disk {
        Disk { is_blank: true, ..Disk::default() }
    }

    fn snapshot_zxid(&self) -> Zxid {
        self.snapshot.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid)
    }

    pub(super) fn last(&self) -> Zxid {
        let empty = if self.is_blank && self.snapshot.is_empty() { Zxid::NONE } else { self.snapshot_zxid() };
        self.log.back().map_or(empty, |(zxid, _)| *zxid)
    }

    pub(super) fn holds(&self, zxid: Zxid) -> bool {
        self.log.iter().chain(&self.snapshot).any(|(held, _)| *held == zxid)
    }

    /// Reads up to five txns after a position.
    pub(super) fn read_log(&self, place: LogPosition) -> Result<TxnBatch, String> {
        if place.after < self.snapshot_zxid() {
            return Err(format!("the log begins after {}", self.snapshot_zxid()));
        }
        let behind = self.log.iter().filter(|(zxid, _)| *zxid > place.after);
        let txns: Vec<(Zxid, Bytes)> = behind.take(5).cloned().collect();
        let after = txns.last().map_or(place.after, |(zxid, _)| *zxid);
        Ok(TxnBatch { txns, next: LogPosition { after, at: None } })
    }

    pub(super) fn perform(&mut self, write: Write) {
        match write {
            Write::Append { zxid, txn } => {
                assert!(zxid > self.last(), "{zxid} is appended after {}", self.last());
                self.log.push_back((zxid, txn));
            }
            Write::Epochs(epochs) => {
                assert!(epochs.accepted >= self.epochs.accepted && epochs.current >= self.epochs.current);
                self.epochs = epochs;
                self.is_blank &= epochs.current.0 == 0;
            }
            Write::Truncate(to) => {
                assert!(to >= self.snapshot_zxid(), "cut at {to} below the snapshot");
                while self.log.pop_back_if(|(zxid, _)| *zxid > to).is_some() {}
                assert_eq!(self.last(), to);
            }
            Write::Replace { zxid, body, .. } => {
                self.snapshot = tree_of(&body.to_bytes());
                self.log.clear();
                assert_eq!(self.snapshot_zxid(), zxid);
            }
            Write::Ensemble { current, proposed } => {
                (self.current, self.proposed) = (Some(current), proposed);
            }
            Write::State(state) => self.state = *state,
            Write::Source(record) => self.source = Some(*record),
        }
    }

    pub(super) fn take_snapshot(&mut self, tree: Vec<(Zxid, Bytes)>) {
        let last = tree.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        if last > self.snapshot_zxid() {
            self.snapshot = tree;
            self.log.retain(|(zxid, _)| *zxid > last);
        }
    }

    pub(super) fn ensemble(&self, initial: &EnsembleConfig) -> (EnsembleConfig, Option<EnsembleConfig>) {
        let read = |text: &String| EnsembleConfig::parse(text).expect("what was written is read");
        (self.current.as_ref().map_or_else(|| initial.clone(), read), self.proposed.as_ref().map(read))
    }

    /// Returns the recovered state. Repairs the epochs as a start does: a txn of an epoch proves that the epoch was
    /// adopted.
    pub(super) fn recovered(&mut self) -> ZabRecovered {
        let of_log = self.last().max(Zxid::ZERO).epoch();
        self.epochs.current = self.epochs.current.max(of_log);
        self.epochs.accepted = self.epochs.accepted.max(self.epochs.current);
        let condition = if self.last() == Zxid::NONE { DiskCondition::Empty } else { self.state.condition };
        ZabRecovered {
            epochs: self.epochs,
            state: DiskState { condition, ..self.state.clone() },
            reached: self.reached,
            last_applied: self.last_applied,
            snapshot_zxid: self.snapshot_zxid(),
            txns: self.log.iter().cloned().collect(),
            source: self.source.clone(),
            lost_membership: None,
        }
    }
}

/// Encodes a tree as a snapshot of the simulation.
pub(super) fn body_of(tree: &[(Zxid, Bytes)]) -> Bytes {
    let mut out = Writer::new();
    for (zxid, txn) in tree {
        out.i64(zxid.0).buffer(Some(txn));
    }
    out.finish()
}

pub(super) fn tree_of(body: &Bytes) -> Vec<(Zxid, Bytes)> {
    let mut reader = Reader::new(body.clone());
    let mut tree = Vec::new();
    while reader.remaining() > 0 {
        let zxid = Zxid(reader.i64("zxid").expect("whole"));
        tree.push((zxid, reader.buffer("txn").expect("whole").expect("not null")));
    }
    tree
}
