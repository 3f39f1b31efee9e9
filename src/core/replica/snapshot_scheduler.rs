//! Decides when a server writes a snapshot of its tree.
//!
//! Invariants:
//! * one snapshot is written at a time, and only once the log is durable up to it;
//! * the members of an ensemble do not all write at the same txn;
//! * a large tree is not written again before the log has grown by the size of its last snapshot, so that snapshots
//!   cost a constant share of the writes, and the log that a start reads is about as large as its snapshot at most.
//!
//! See also: writing snapshots (`storage`).

use super::machine::Replica;
use crate::tree::{Tree, TreeSnapshot};
use quorate_base::rng::Rng;
use quorate_base::{LogState, Millis, Zxid};

/// A snapshot up to this size is cheap enough to be written at any time.
const SMALL_BYTES: u64 = 16 << 20;

/// Limits for the log between two snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotPolicy {
    /// `snapCount`, in txns. ZooKeeper: 100,000.
    pub txns: u64,
    /// `snapSizeLimitInKb`, in bytes of txns. ZooKeeper: 4 GiB; `None` for no limit.
    pub bytes: Option<u64>,
}

impl Replica {
    pub fn log_state(&self) -> LogState {
        LogState {
            applied: self.zab.delivered(),
            is_log_applied: self.zab.delivered() == self.zab.last_logged(),
            log_bytes: self.snapshots.bytes,
            tree_bytes: self.committed_tree(Tree::image_bytes),
            is_snapshot_running: self.snapshots.is_writing,
            snapshot_count: self.snapshots.ended_count,
            needed_after: self.zab.log_needed_after(),
            scope: self.zab.purge_scope(),
        }
    }

    /// Records that the log has paused on purpose for this long, which is no sign of a disk that hangs.
    pub fn on_log_paused(&mut self, pause: Millis) {
        self.zab.on_log_paused(pause);
    }

    /// Starts a snapshot before the policy asks for one, unless one is running or a leader must replace the data. A later step
    /// returns its `Effect::TakeSnapshot`. Returns whether it has started.
    pub fn begin_snapshot(&mut self) -> bool {
        let begins = self.zab.is_data_accepted() && self.snapshots.begin();
        if begins {
            let (bytes, image) = self.committed_tree(|tree| (tree.image_bytes(), tree.image()));
            self.snapshots.on_replaced(bytes);
            self.snapshots.defer(SnapshotTrigger::Policy, self.zab.delivered(), image);
        }
        begins
    }

    /// Returns the committed tree of a server that stops, for a snapshot once all writes are durable. `None` unless it
    /// could win a recovery: a later snapshot of any other server would only make the voters wait for an administrator.
    pub fn final_snapshot(&self) -> Option<TreeSnapshot> {
        let ensemble = self.zab.ensemble();
        let has_vote = ensemble.members.is_empty() || ensemble.is_voter(self.settings.zab.id);
        if !has_vote || self.zab.is_following() {
            return None;
        }

        // Nothing is durable while a leader's snapshot is written, which may wait for room without an end.
        let is_stored = self.zab.is_data_accepted() && self.zab.durable() > Zxid::ZERO;

        // A tree from a fuzzy snapshot has parts of later txns until all of those are applied.
        let has_exact_data = |tree: &Tree| tree.zxid() > Zxid::ZERO && tree.fuzzy_until().is_none();
        self.committed_tree(|tree| (is_stored && has_exact_data(tree)).then(|| tree.image()))
    }
}

/// The reason for a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SnapshotTrigger {
    Policy,
    Request,
}

/// Counts txns until the next snapshot is due.
#[derive(Debug)]
pub(super) struct SnapshotScheduler {
    policy: SnapshotPolicy,
    rng: Rng,
    /// Txns applied since the last snapshot was requested.
    txns: u64,
    /// The size of those txns.
    bytes: u64,
    /// The size of that snapshot.
    snapshot_bytes: u64,
    /// Number of txns until the next one is due: a random value between half of the limit and all of it, as in
    /// ZooKeeper.
    due_after: u64,
    /// The same for the size; `None` for no limit.
    due_bytes: Option<u64>,
    /// A txn that is followed by a snapshot, whatever the limits are.
    required_after: Option<Zxid>,
    is_writing: bool,
    ended_count: u64,
    /// The started snapshot, while it waits for the log to have its last txn.
    deferred: Option<(SnapshotTrigger, Zxid, TreeSnapshot)>,
}

impl SnapshotScheduler {
    pub fn new(policy: SnapshotPolicy, seed: u64) -> SnapshotScheduler {
        let (rng, is_writing) = (Rng::new(seed), false);
        let mut snapshots = SnapshotScheduler {
            policy,
            rng,
            txns: 0,
            bytes: 0,
            snapshot_bytes: 0,
            due_after: 0,
            due_bytes: None,
            required_after: None,
            is_writing,
            ended_count: 0,
            deferred: None,
        };
        snapshots.randomize_threshold();
        snapshots
    }

    /// Changes the limits, which apply from the next txn on.
    pub fn set_policy(&mut self, policy: SnapshotPolicy) {
        // An unchanged policy keeps its thresholds.
        if self.policy != policy {
            self.policy = policy;
            self.randomize_threshold();
        }
    }

    /// Requires one snapshot as soon as the txn `zxid` is applied.
    pub fn require_after(&mut self, zxid: Zxid) {
        self.required_after = Some(zxid);
    }

    /// Starts the required snapshot if the tree has its txn now, and no other one is being written. Returns whether it
    /// did.
    pub fn begin_required(&mut self, applied: Zxid) -> bool {
        let begins = self.required_after.is_some_and(|zxid| applied >= zxid) && self.begin();
        if begins {
            self.required_after = None;
        }
        begins
    }

    /// Counts an applied txn of `bytes` bytes. Returns whether a snapshot is due, given the size that it would have. If
    /// so, it counts as started.
    pub fn is_due_after_txn(&mut self, bytes: usize, snapshot_bytes: u64) -> bool {
        self.txns += 1;
        self.bytes += bytes as u64;

        // A large tree is written only once the log is as large as the last snapshot. The current size would not do: a
        // tree that grows with each txn stays ahead of its log.
        let is_log_large = snapshot_bytes.min(self.snapshot_bytes) <= SMALL_BYTES.max(self.bytes);
        let is_due = self.txns >= self.due_after && is_log_large
            || self.due_bytes.is_some_and(|due| self.bytes >= due);
        if self.is_writing || !is_due {
            return false;
        }

        self.is_writing = true;
        self.on_replaced(snapshot_bytes);
        self.randomize_threshold();
        true
    }

    /// Starts a requested snapshot. Returns `false` while another one is being written.
    pub fn begin(&mut self) -> bool {
        !std::mem::replace(&mut self.is_writing, true)
    }

    /// Keeps the tree of a started snapshot until the txn `last` is durable. Waiting for the log to reach the current
    /// tree would not do: under steady writes a slow disk never does.
    pub fn defer(&mut self, trigger: SnapshotTrigger, last: Zxid, image: TreeSnapshot) {
        self.deferred = Some((trigger, last, image));
    }

    /// Returns the deferred tree if it has this trigger, and the log has all of its txns.
    pub fn take_durable(&mut self, trigger: SnapshotTrigger, durable: Zxid) -> Option<TreeSnapshot> {
        self.deferred.take_if(|(of, last, _)| *of == trigger && *last <= durable).map(|(.., image)| image)
    }

    /// Records that the snapshot was written, or has failed. In both cases the next one may start.
    pub fn on_ended(&mut self) {
        self.ended_count += 1;
        self.is_writing = false;
    }

    /// Records that the tree was replaced by one that is already on disk as a snapshot of this size.
    pub fn on_replaced(&mut self, snapshot_bytes: u64) {
        (self.txns, self.bytes, self.snapshot_bytes) = (0, 0, snapshot_bytes);
        if self.deferred.take().is_some() {
            self.is_writing = false;
        }
    }

    fn randomize_threshold(&mut self) {
        let half = self.policy.txns / 2;
        self.due_after = (half + self.rng.below(half) + 1).max(1);
        self.due_bytes = self.policy.bytes.map(|bytes| bytes / 2 + self.rng.below(bytes / 2) + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_is_due_between_half_and_all_of_snap_count() {
        for seed in 0..50 {
            let mut snapshots = SnapshotScheduler::new(SnapshotPolicy { txns: 100, bytes: None }, seed);
            let due = (1..=200).find(|_| snapshots.is_due_after_txn(1, 0)).expect("it is due");
            assert!((51..=100).contains(&due), "{due}");
        }
    }

    #[test]
    fn large_tree_is_snapshotted_when_the_log_reaches_its_size() {
        for seed in 0..50 {
            let mut snapshots = SnapshotScheduler::new(SnapshotPolicy { txns: 100, bytes: None }, seed);
            snapshots.on_replaced(200 << 20);
            for _ in 0..2 {
                let due = (1..).find(|_| snapshots.is_due_after_txn(1 << 20, 200 << 20)).expect("it is due");
                assert_eq!(due, 200);
                snapshots.on_ended();
            }
        }
    }

    #[test]
    fn growing_tree_is_snapshotted_when_the_log_reaches_the_last_snapshot() {
        let mut snapshots = SnapshotScheduler::new(SnapshotPolicy { txns: 2, bytes: None }, 1);
        snapshots.on_replaced(100 << 20);
        let is_due = |mebibytes: &u64| {
            snapshots.on_ended();
            snapshots.is_due_after_txn(1 << 20, mebibytes << 20)
        };
        assert_eq!((101..900).filter(is_due).collect::<Vec<_>>(), [200, 400, 800]);
    }

    #[test]
    fn snapshot_is_also_due_by_log_bytes_and_limits_can_change() {
        for seed in 0..50 {
            let policy = SnapshotPolicy { txns: 1_000, bytes: Some(400) };
            let mut snapshots = SnapshotScheduler::new(policy, seed);
            let due = (1..=200).find(|_| snapshots.is_due_after_txn(4, 0)).expect("it is due");
            assert!((51..=100).contains(&due), "{due}");
            snapshots.on_ended();
            snapshots.set_policy(SnapshotPolicy { txns: 10, bytes: None });
            let due = (1..=200).find(|_| snapshots.is_due_after_txn(400, 0)).expect("it is due");
            assert!((6..=10).contains(&due), "{due}");
        }
    }

    #[test]
    fn no_snapshot_is_due_while_one_is_written() {
        let mut snapshots = SnapshotScheduler::new(SnapshotPolicy { txns: 2, bytes: None }, 1);
        assert!((0..2).any(|_| snapshots.is_due_after_txn(1, 0)));
        assert!((0..9).all(|_| !snapshots.is_due_after_txn(1, 0)));
        snapshots.on_ended();
        assert!(snapshots.is_due_after_txn(1, 0));
    }
}
