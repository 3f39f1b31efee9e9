//! The newest txns of this server, and how far they are logged, durable, committed and delivered.
//!
//! Invariants:
//! * the txns in memory are the end of the log without gaps: inside an epoch the counter increases by 1, and a new
//!   epoch begins with 1;
//! * `delivered <= committed <= last`, and a txn stays in memory until it is both delivered and durable;
//! * delivered txns are never truncated.
//!
//! See also: deciding which txns are committed (`leader`, `follower`), choosing a synchronization (`sync_plan`).

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use crate::codec::packet::{PrevTxn, Proposal};
use crate::effects::Effects;
use crate::invariants::{Check, ensure};
use crate::membership::is_reconfig;
use crate::replication::portion::Portion;
use quorate_base::{Write, WriteSeq, Zxid};

/// Maximum size of the txns kept for learners beyond the minimum number, in bytes.
const KEPT_BYTES_MAX: usize = 16 << 20;
/// The queue of txns is never shrunk below this capacity.
const CAPACITY_KEPT: usize = 1 << 16;

/// The end of the log, in memory.
#[derive(Debug)]
pub(crate) struct LogTail {
    /// The zxid before the first entry.
    base: Zxid,
    entries: VecDeque<Proposal>,
    bytes: usize,
    /// The zxids of all reconfigs that were among the entries, so that finding them needs no scan of a long log.
    reconfigs: BTreeSet<Zxid>,
    committed: Zxid,
    delivered: Zxid,
    /// Number of delivered entries, which are the first ones.
    delivered_count: usize,
    durable: Zxid,
    /// Txns that are appended but not durable yet, with their sizes.
    unsynced: VecDeque<(WriteSeq, Zxid, usize)>,
    /// Size of those of them that are delivered.
    ahead_bytes: usize,
    /// Minimum number of delivered txns kept for learners; 0 if there can be none.
    keep: usize,
    /// More delivered txns are kept while the size of all txns in memory is at most this, in bytes.
    keep_bytes: usize,
    /// Above this size of all txns in memory, only one delivered txn is kept for learners.
    bytes_max: usize,
    /// Entries after this zxid are kept, since a learner still needs them.
    pin: Option<Zxid>,
}

impl LogTail {
    /// The recovered history: the snapshot's zxid, and the txns after it, which are durable but not known to be
    /// committed.
    pub(crate) fn new(snapshot: Zxid, txns: Vec<(Zxid, Bytes)>, keep: usize) -> LogTail {
        let mut entries: VecDeque<Proposal> =
            txns.into_iter().map(|(zxid, txn)| Proposal { zxid, txn }).collect();

        // A txn is a slice of a larger buffer, which would stay in memory as long as any of its slices.
        // So the newest ones, which may be kept for learners long after their delivery, are copied.
        let mut copied_bytes = 0;
        for (index, entry) in entries.iter_mut().rev().enumerate() {
            copied_bytes += entry.txn.len();
            if keep == 0 || index >= keep && copied_bytes > KEPT_BYTES_MAX {
                break;
            }
            entry.txn = Bytes::copy_from_slice(&entry.txn);
        }

        // Every recovered txn is durable, but only those in the snapshot are known to be committed.
        let last = entries.back().map_or(snapshot, |entry| entry.zxid);
        let bytes = entries.iter().map(|entry| entry.txn.len()).sum();
        let reconfigs = entries.iter().filter(|entry| is_reconfig(entry)).map(|entry| entry.zxid).collect();
        let (base, committed, delivered) = (snapshot, snapshot, snapshot);
        LogTail {
            base,
            entries,
            bytes,
            reconfigs,
            committed,
            delivered,
            delivered_count: 0,
            durable: last,
            unsynced: VecDeque::new(),
            ahead_bytes: 0,
            keep,
            keep_bytes: 0,
            bytes_max: usize::MAX,
            pin: None,
        }
    }

    pub(crate) fn with_bytes_max(self, bytes_max: usize) -> LogTail {
        LogTail { bytes_max, ..self }
    }

    /// Changes the memory limit, and drops the txns that exceed it.
    pub(crate) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.trim();
    }

    /// The end of the log, durable or not.
    pub(crate) fn last(&self) -> Zxid {
        self.entries.back().map_or(self.base, |entry| entry.zxid)
    }

    /// The zxid before the first txn in memory.
    pub(crate) fn base(&self) -> Zxid {
        self.base
    }

    /// The last txn known to be committed.
    pub(crate) fn committed(&self) -> Zxid {
        self.committed
    }

    /// The last txn delivered to the tree.
    pub(crate) fn delivered(&self) -> Zxid {
        self.delivered
    }

    pub(crate) fn durable(&self) -> Zxid {
        self.durable
    }

    /// Size of the txns in memory, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Size of the txns that are delivered but not durable, in bytes.
    pub(crate) fn ahead_bytes(&self) -> usize {
        self.ahead_bytes
    }

    /// Whether this txn can be the next one.
    pub(crate) fn may_follow(&self, zxid: Zxid) -> bool {
        self.last().may_precede(zxid)
    }

    /// Appends a txn to the log.
    pub(crate) fn append(&mut self, fx: &mut Effects, proposal: Proposal) {
        let zxid = proposal.zxid;
        assert!(zxid > self.last(), "{zxid} does not follow {}", self.last());
        let seq = fx.write(Write::Append { zxid, txn: proposal.txn.clone() });
        self.unsynced.push_back((seq, zxid, proposal.txn.len()));
        self.bytes += proposal.txn.len();
        if is_reconfig(&proposal) {
            self.reconfigs.insert(zxid);
        }
        self.entries.push_back(proposal);
    }

    /// Whether the log can be truncated to this zxid: it has that txn, and no delivered txn is lost.
    pub(crate) fn can_truncate(&self, to: Zxid) -> bool {
        to >= self.delivered && (to == self.base || self.position(to).is_some())
    }

    /// Removes every txn above `to`.
    pub(crate) fn truncate(&mut self, fx: &mut Effects, to: Zxid) {
        assert!(
            self.can_truncate(to),
            "the log cannot be truncated to {to}: delivered up to {}",
            self.delivered
        );
        while let Some(entry) = self.entries.pop_back_if(|entry| entry.zxid > to) {
            self.bytes -= entry.txn.len();
        }
        let seq = fx.write(Write::Truncate(to));
        self.unsynced.retain(|(_, zxid, _)| *zxid <= to);

        // The remaining txns are durable at the latest with the truncation.
        self.unsynced.push_back((seq, to, 0));
        self.durable = self.durable.min(to);
        self.committed = self.committed.min(to);
    }

    /// Replaces the history with the snapshot at `zxid`, whose tree is installed, and which the write `seq` stores.
    pub(crate) fn replace(&mut self, zxid: Zxid, seq: WriteSeq) {
        self.entries.clear();
        (self.bytes, self.ahead_bytes, self.delivered_count) = (0, 0, 0);
        // The tree is installed already, but the disk still has the old history.
        (self.base, self.committed, self.delivered, self.durable) = (zxid, zxid, zxid, Zxid::ZERO);
        self.unsynced = VecDeque::from([(seq, zxid, 0)]);
    }

    /// Records durable writes.
    pub(crate) fn on_synced(&mut self, seq: WriteSeq) {
        while let Some((_, zxid, bytes)) = self.unsynced.pop_front_if(|(written, ..)| *written <= seq) {
            self.durable = zxid;
            if zxid <= self.delivered {
                self.ahead_bytes -= bytes;
            }
        }
    }

    /// Records that every txn up to `zxid` is committed.
    pub(crate) fn commit(&mut self, zxid: Zxid) {
        assert!(zxid <= self.last(), "{zxid} is committed but not in the log, which ends at {}", self.last());
        self.committed = self.committed.max(zxid);
    }

    /// Treats undelivered txns after `last` as uncommitted again.
    pub(crate) fn limit_commit(&mut self, last: Zxid) {
        self.committed = self.committed.min(last).max(self.delivered);
    }

    /// Returns the newly committed txns, at most those up to `last` that fit into `portion`, and marks them as delivered.
    /// Txns that are not durable here are included until they exceed `ahead_bytes_max`; with `None`, never.
    pub(crate) fn deliver(
        &mut self,
        last: Option<Zxid>,
        ahead_bytes_max: Option<usize>,
        portion: &mut Portion,
    ) -> Vec<Proposal> {
        let limit = last.map_or(self.committed, |last| last.min(self.committed));
        let mut end = self.delivered_count;
        for entry in self.entries.range(end..).take_while(|entry| entry.zxid <= limit) {
            // A reconfig takes effect when it is delivered, and a restart must not forget that.
            let is_ahead = entry.zxid > self.durable;
            let has_room = ahead_bytes_max.is_some_and(|max| self.ahead_bytes <= max);
            if is_ahead && (!has_room || is_reconfig(entry)) || !portion.admit(entry) {
                break;
            }
            if is_ahead {
                self.ahead_bytes += entry.txn.len();
            }
            end += 1;
        }
        if end == self.delivered_count {
            self.trim(); // delivered txns may have become durable
            return Vec::new();
        }
        self.delivered = self.entries[end - 1].zxid;

        // Without learners the txns are moved out instead of copied.
        if self.keep == 0 && self.delivered_count == 0 && self.pin.is_none() && self.delivered <= self.durable
        {
            let due: Vec<Proposal> = self.entries.drain(..end).collect();
            self.bytes -= due.iter().map(|entry| entry.txn.len()).sum::<usize>();
            self.base = self.delivered;
            self.shrink();
            return due;
        }

        let due = self.entries.range(self.delivered_count..end).cloned().collect();
        self.delivered_count = end;
        self.trim();
        self.shrink();
        due
    }

    /// Frees the space that a long log has needed, once few entries are left to move.
    fn shrink(&mut self) {
        if self.entries.capacity() / 16 > self.entries.len().max(CAPACITY_KEPT / 16) {
            self.entries.shrink_to(CAPACITY_KEPT);
        }
    }

    /// Whether all undelivered txns up to `last` fit into `portion`.
    pub(crate) fn fits(&self, last: Zxid, mut portion: Portion) -> bool {
        self.after(self.delivered).take_while(|entry| entry.zxid <= last).all(|entry| portion.admit(entry))
    }

    /// Keeps every txn after `pin` in memory until the next call; `None` for no such txns.
    pub(crate) fn pin(&mut self, pin: Option<Zxid>) {
        self.pin = pin;
        self.trim();
    }

    /// Sets the size up to which delivered txns are kept for learners, at most 16 MiB.
    pub(crate) fn set_retained_bytes(&mut self, bytes: u64) {
        self.keep_bytes = usize::try_from(bytes).map_or(KEPT_BYTES_MAX, |bytes| bytes.min(KEPT_BYTES_MAX));
    }

    /// Releases the txns beyond `kept_bytes` that only the size of the tree has kept. New txns are kept as before.
    pub(crate) fn release(&mut self, kept_bytes: usize) {
        self.unsynced.shrink_to_fit();

        // A rare writer must not cause a copy after each txn.
        if self.bytes / 2 < kept_bytes {
            return;
        }
        let keep_bytes = self.keep_bytes;
        self.keep_bytes = keep_bytes.min(kept_bytes);
        self.trim();
        self.keep_bytes = keep_bytes;
        self.entries.shrink_to_fit();

        // The remaining txns are scattered over larger buffers and pages, and would keep all of those in memory.
        if self.bytes <= kept_bytes {
            let mut packed = Vec::with_capacity(self.bytes);
            self.entries.iter().for_each(|entry| packed.extend_from_slice(&entry.txn));
            let mut packed = Bytes::from(packed);
            self.entries.iter_mut().for_each(|entry| entry.txn = packed.split_to(entry.txn.len()));
        }
    }

    fn trim(&mut self) {
        // Only delivered txns go that can be read from the log, and none after the pin. `keep` of them stay, and more
        // while they fit `keep_bytes`, unless they exceed `bytes_max`.
        let limit = self.pin.map_or(self.delivered, |pin| pin.min(self.delivered)).min(self.durable);
        while self.delivered_count > self.keep && (self.keep == 0 || self.bytes > self.keep_bytes)
            || self.delivered_count > 1 && self.bytes > self.bytes_max
        {
            let Some(entry) = self.entries.pop_front_if(|entry| entry.zxid <= limit) else { return };
            self.delivered_count -= 1;
            self.bytes -= entry.txn.len();
            self.base = entry.zxid;
        }
    }

    /// The txns above `zxid` in memory, in order.
    pub(crate) fn after(&self, zxid: Zxid) -> impl Iterator<Item = &Proposal> {
        let start = self.entries.partition_point(|entry| entry.zxid <= zxid);
        self.entries.range(start..)
    }

    /// The reconfigs above `zxid` in memory, in order.
    pub(crate) fn reconfigs_after(&self, zxid: Zxid) -> impl Iterator<Item = &Proposal> {
        let later = self.reconfigs.iter().filter(move |reconfig| **reconfig > zxid);
        later
            .filter_map(|reconfig| Some(&self.entries[self.position(*reconfig)?]))
            .filter(|entry| is_reconfig(entry))
    }

    /// The index of the txn with this zxid; `None` if it is not in memory.
    pub(crate) fn position(&self, zxid: Zxid) -> Option<usize> {
        self.entries.binary_search_by_key(&zxid, |entry| entry.zxid).ok()
    }

    /// The txn's zxid and checksum, which another lineage must have, too, to be equal up to it; `None` if it is not in
    /// memory.
    pub(crate) fn prev_txn(&self, zxid: Zxid) -> Option<PrevTxn> {
        let txn = &self.entries[self.position(zxid)?].txn;
        Some(PrevTxn { zxid, checksum: crc32fast::hash(txn) })
    }

    /// Whether another lineage can be equal up to the anchor. It cannot if this history has a different txn with that
    /// zxid.
    pub(crate) fn agrees(&self, anchor: Option<PrevTxn>) -> bool {
        let own_txn = anchor.and_then(|anchor| self.prev_txn(anchor.zxid));
        own_txn.is_none() || own_txn == anchor
    }

    /// The zxid of the last txn in memory below `zxid`, or `base`.
    pub(crate) fn before(&self, zxid: Zxid) -> Zxid {
        let end = self.entries.partition_point(|entry| entry.zxid < zxid);
        end.checked_sub(1).map_or(self.base, |index| self.entries[index].zxid)
    }

    pub(crate) fn check_invariants(&self) -> Check {
        ensure(
            [self.base, self.delivered, self.committed, self.last()].is_sorted(),
            "delivered <= committed <= last",
        )?;
        let delivered =
            self.delivered_count.checked_sub(1).map_or(self.base, |index| self.entries[index].zxid);
        ensure(delivered == self.delivered, "the delivered txns are the first ones in memory")?;

        // A truncation and a snapshot have the size 0.
        let mut ahead = self.unsynced.iter().take_while(|(_, zxid, _)| *zxid <= self.delivered);
        ensure(
            ahead.clone().map(|(.., bytes)| bytes).sum::<usize>() == self.ahead_bytes,
            "the txns ahead of the disk are counted",
        )?;
        ensure(
            ahead.all(|(_, zxid, bytes)| *zxid > self.base || *bytes == 0),
            "a txn stays in memory until it is durable",
        )?;

        // Earlier steps have checked the durable txns.
        let first = self.entries.len().saturating_sub(self.unsynced.len() + 1);
        ensure(
            self.entries.range(first..).is_sorted_by(|one, next| one.zxid.may_precede(next.zxid)),
            "the log has no gap",
        )
    }

    /// The first txn not known to be committed.
    pub(crate) fn next_uncommitted(&self) -> Option<&Proposal> {
        self.after(self.committed).next()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use quorate_base::Epoch;

    fn zxid(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    fn txn(epoch: u32, counter: u32) -> Proposal {
        Proposal { zxid: zxid(epoch, counter), txn: Bytes::from_static(b"txn") }
    }

    /// Appends `count` txns of epoch 1, each committed and delivered before the next.
    fn deliver_one_by_one(history: &mut LogTail, count: u32) {
        let mut fx = Effects::default();
        for counter in 1..=count {
            history.append(&mut fx, txn(1, counter));
            history.on_synced(WriteSeq(u64::from(counter)));
            history.commit(zxid(1, counter));
            assert_eq!(history.deliver(None, None, &mut Portion::new(9)), [txn(1, counter)]);
        }
    }

    #[test]
    fn committed_txns_are_delivered_once_durable() {
        let (mut fx, mut history) = (Effects::default(), LogTail::new(Zxid::ZERO, vec![], 2));
        for counter in 1..=4 {
            history.append(&mut fx, txn(1, counter));
        }
        history.commit(zxid(1, 3));
        assert_eq!(history.deliver(None, None, &mut Portion::new(9)), []);
        history.on_synced(WriteSeq(2));
        assert_eq!(history.deliver(None, None, &mut Portion::new(9)), [txn(1, 1), txn(1, 2)]);
        assert_eq!(history.deliver(None, None, &mut Portion::new(9)), []);
        history.on_synced(WriteSeq(4));
        assert_eq!(history.deliver(None, None, &mut Portion::new(9)), [txn(1, 3)]);
        assert_eq!(history.deliver(None, None, &mut Portion::new(9)), []);
        assert_eq!((history.base(), history.last()), (zxid(1, 1), zxid(1, 4)));
    }

    #[test]
    fn txns_ahead_of_the_disk_are_bounded_and_stay_in_memory() {
        let (mut fx, mut history) = (Effects::default(), LogTail::new(Zxid::ZERO, vec![], 0));
        (1..=4).for_each(|counter| history.append(&mut fx, txn(1, counter)));
        history.commit(zxid(1, 3));
        let deliver = |history: &mut LogTail| history.deliver(None, Some(5), &mut Portion::new(9));

        assert_eq!(deliver(&mut history), [txn(1, 1), txn(1, 2)]);
        assert_eq!((history.base(), history.ahead_bytes()), (Zxid::ZERO, 6));
        history.on_synced(WriteSeq(1));
        assert_eq!((deliver(&mut history), history.base()), (vec![txn(1, 3)], zxid(1, 1)));
        history.on_synced(WriteSeq(4));
        assert_eq!((deliver(&mut history), history.base(), history.ahead_bytes()), (vec![], zxid(1, 3), 0));
    }

    #[test]
    fn delivered_txns_are_dropped_without_learners() {
        let (mut fx, mut history) = (Effects::default(), LogTail::new(Zxid::ZERO, vec![], 0));
        for counter in 1..=3 {
            history.append(&mut fx, txn(1, counter));
        }
        history.commit(zxid(1, 3));
        history.on_synced(WriteSeq(2));
        assert_eq!(history.deliver(None, None, &mut Portion::new(9)), [txn(1, 1), txn(1, 2)]);
        assert_eq!((history.base(), history.delivered()), (zxid(1, 2), zxid(1, 2)));
        assert_eq!((history.after(Zxid::ZERO).count(), history.bytes()), (1, txn(1, 3).txn.len()));
        history.on_synced(WriteSeq(3));
        assert_eq!(history.deliver(None, None, &mut Portion::new(9)), [txn(1, 3)]);
        assert_eq!((history.last(), history.bytes()), (zxid(1, 3), 0));
    }

    #[test]
    fn gap_and_skipped_epoch_start_are_detected() {
        let history = LogTail::new(zxid(1, 5), vec![], 2);
        assert!(history.may_follow(zxid(1, 6)) && history.may_follow(zxid(2, 1)));
        for bad in [zxid(1, 5), zxid(1, 7), zxid(2, 2), zxid(2, 0), zxid(0, 1)] {
            assert!(!history.may_follow(bad), "{bad}");
        }
    }

    #[test]
    fn delivered_txns_are_never_truncated() {
        let txns = (1..=4).map(|counter| (zxid(1, counter), Bytes::new())).collect();
        let (mut fx, mut history) = (Effects::default(), LogTail::new(Zxid::ZERO, txns, 9));
        history.commit(zxid(1, 2));
        assert_eq!(history.deliver(None, None, &mut Portion::new(9)).len(), 2);
        assert!(!history.can_truncate(zxid(1, 1)) && !history.can_truncate(zxid(1, 9)));
        history.truncate(&mut fx, zxid(1, 2));
        assert_eq!((history.last(), history.durable()), (zxid(1, 2), zxid(1, 2)));
        history.append(&mut fx, txn(2, 1));
        assert_eq!(history.durable(), zxid(1, 2));
        history.on_synced(WriteSeq(2));
        assert_eq!(history.durable(), zxid(2, 1));
    }

    #[test]
    fn delivered_txns_are_limited_by_count_and_bytes() {
        let held_after_ten = |keep, bytes| {
            let mut history = LogTail::new(Zxid::ZERO, vec![], keep);
            history.set_retained_bytes(bytes);
            deliver_one_by_one(&mut history, 10);
            history.after(Zxid::ZERO).count()
        };
        let bytes = txn(1, 1).txn.len() as u64;
        assert_eq!(held_after_ten(2, 0), 2);
        assert_eq!(held_after_ten(2, 7 * bytes), 7);
        assert_eq!(held_after_ten(8, 7 * bytes), 8);
        assert_eq!(held_after_ten(2, u64::MAX), 10);
        assert_eq!(held_after_ten(0, u64::MAX), 0, "nobody learns");
    }

    #[test]
    fn release_keeps_commit_log_count_and_pinned_txns_unchanged() {
        for (keep, pin, first) in [(1, None, 18), (5, None, 16), (1, Some(zxid(1, 9)), 10)] {
            let txns: Vec<_> = (1..=20).map(|at| (zxid(1, at), Bytes::from(at.to_string()))).collect();
            let mut history = LogTail::new(Zxid::ZERO, txns.clone(), keep);
            history.set_retained_bytes(u64::MAX);
            history.pin(pin);
            history.commit(zxid(1, 20));
            history.deliver(None, None, &mut Portion::new(99));

            history.release(6);
            let kept = history.after(Zxid::ZERO).map(|entry| (entry.zxid, entry.txn.clone()));
            assert_eq!(kept.collect::<Vec<_>>(), txns[first - 1..]);
            assert!(history.check_invariants().is_ok());
        }
    }

    #[test]
    fn memory_limit_overrides_commit_log_count() {
        for (bytes_max, kept) in [(0, 1), (4 * txn(1, 1).txn.len(), 4)] {
            let mut history = LogTail::new(Zxid::ZERO, vec![], 500).with_bytes_max(bytes_max);
            deliver_one_by_one(&mut history, 10);
            assert_eq!(history.after(Zxid::ZERO).count(), kept);

            history.set_bytes_max(0);
            assert_eq!(history.after(Zxid::ZERO).count(), 1);
        }
    }

    #[test]
    fn pinned_txn_is_kept_for_the_learner_that_needs_it() {
        let mut history = LogTail::new(Zxid::ZERO, vec![], 1);
        history.pin(Some(zxid(1, 1)));
        deliver_one_by_one(&mut history, 5);
        assert_eq!(history.base(), zxid(1, 1));
        assert_eq!(history.before(zxid(1, 3)), zxid(1, 2));
        assert_eq!(history.after(zxid(1, 3)).count(), 2);
    }
}
