//! Crashes of one server after every single disk operation, with every kind of loss.
//!
//! In: everything that a server writes: txns in batches, snapshots, new logs, purges, truncations, whole histories of a
//! leader, epochs, memberships, restarts. Out: what a start recovers from a copy of the crashed disk.
//!
//! Invariants:
//! * a start recovers everything acknowledged, a prefix of the writes in progress, and nothing else: the tree
//!   equals the one that the server had at that zxid, node by node and in its digest;
//! * a crash never prevents a start, and the next start recovers what is written after it;
//! * the disk is complete after every crash, also if it has written the blocks of a batch in another order.
//!
//! See also: random crashes in whole ensembles (`nemesis`), flipped bits (`storage`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_base::rng::Rng;
use quorate_base::{
    Compression, Epoch, Epochs, OldFiles, Recovered, ServerId, SessionId, Write, WriteSeq, Zxid,
};
use quorate_core::proto::Acl;
use quorate_core::tree::{
    CreateKind, CreateTxn, DeleteReason, SetDataReason, SetDataTxn, Tree, Txn, TxnBody, TxnHeader,
};
use quorate_storage::sim_disk::CrashLoss;
use quorate_storage::{Error, Layout, OnDamage, Options, SimDisk, Store};

use crate::trace::hash_bytes;

/// Number of steps of a server.
const STEPS: usize = 160;
/// The kinds of loss in a crash. Those that are partly random occur more than once.
const LOSSES: [CrashLoss; 11] = [
    CrashLoss::All,
    CrashLoss::Nothing,
    CrashLoss::LastTorn,
    CrashLoss::Any,
    CrashLoss::Any,
    CrashLoss::Any,
    CrashLoss::Tail,
    CrashLoss::Blocks,
    CrashLoss::Blocks,
    CrashLoss::Blocks,
    CrashLoss::Blocks,
];
/// Number of snapshots that a purge keeps.
const SNAPSHOTS_KEPT: usize = 3;
/// Number of disk operations from one power failure to the next; CI tries every operation.
const STRIDE: usize = 113;

/// How a server writes its files.
#[derive(Clone, Copy, Debug)]
struct WriteMode {
    log_dir: &'static str,
    prealloc_bytes: u64,
    log_bytes_max: Option<u64>,
    compression: Compression,
    damage: OnDamage,
}

/// A standalone server, with its log beside its snapshots and without direct I/O.
const PLAIN: WriteMode = WriteMode {
    log_dir: "/data",
    prealloc_bytes: 0,
    log_bytes_max: None,
    compression: Compression::None,
    damage: OnDamage::Refuse,
};
const WRITE_MODES: [WriteMode; 5] = [
    PLAIN,
    WriteMode { log_dir: "/log", prealloc_bytes: 1 << 12, log_bytes_max: Some(1_500), ..PLAIN },
    WriteMode { log_dir: "/log", prealloc_bytes: 300, compression: Compression::Gzip, ..PLAIN },
    WriteMode { damage: OnDamage::Report, ..PLAIN },
    WriteMode { log_dir: "/log", prealloc_bytes: 1 << 16, damage: OnDamage::Report, ..PLAIN },
];

/// One step of the workload.
#[derive(Clone, Debug)]
enum Step {
    /// Writes that share a sync.
    Batch(Vec<Write>),
    /// The log ends, and a snapshot with this zxid, body and digest is written.
    Snapshot(Zxid, Bytes, u64),
    /// Old snapshots and logs are removed.
    Purge,
    /// The process restarts.
    Restart,
}

/// The expected content of a disk: the last txn, which determines the tree, the epochs and the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DiskContent {
    last: Zxid,
    epochs: Epochs,
    ensemble: (Option<String>, Option<String>),
}

impl DiskContent {
    fn empty() -> DiskContent {
        DiskContent { last: Zxid::ZERO, epochs: Epochs::default(), ensemble: (None, None) }
    }

    fn apply(&mut self, write: &Write) {
        match write {
            Write::Append { zxid, .. } | Write::Truncate(zxid) | Write::Replace { zxid, .. } => {
                self.last = *zxid
            }
            Write::Epochs(epochs) => self.epochs = *epochs,
            Write::Ensemble { current, proposed } => {
                self.ensemble = (Some(current.clone()), proposed.clone())
            }
            Write::State(_) | Write::Source(_) => {}
        }
    }

    /// Returns every state that a crash may leave: before, between and after these writes.
    fn states(&self, writes: &[Write]) -> Vec<DiskContent> {
        let mut states = vec![self.clone()];
        for write in writes {
            let before = states.last().expect("it begins with one").clone();
            let mut after = before.clone();
            after.apply(write);
            // The two files are replaced one after the other, so a crash may leave only one of them new.
            let current = before.epochs.current;
            let half = Epochs { accepted: after.epochs.accepted, current };
            states.push(DiskContent { epochs: half, ..before.clone() });
            for proposed in [before.ensemble.1.clone(), None] {
                let ensemble = (after.ensemble.0.clone(), proposed);
                states.push(DiskContent { ensemble, ..before.clone() });
            }
            states.push(after);
        }
        states
    }

    fn matches(&self, found: &Recovered<Tree>) -> bool {
        // A log with a txn of an epoch has the epoch's initial history, so a start corrects an epoch file that is
        // behind.
        let current = self.epochs.current.max(self.last.epoch());
        let epochs = Epochs { current, accepted: self.epochs.accepted.max(current) };
        let effective = self.ensemble.0.as_deref().map(version_of);
        let proposed = self.ensemble.1.clone().filter(|text| Some(version_of(text)) > effective);
        found.last_zxid() == self.last
            && found.epochs == epochs
            && (&found.ensemble_current, &found.ensemble_proposed) == (&self.ensemble.0, &proposed)
    }
}

fn version_of(text: &str) -> u64 {
    let (_, version) = text.rsplit_once("version=").expect("a membership has a version");
    u64::from_str_radix(version, 16).expect("a version is hexadecimal")
}

/// A tree that the server had at some zxid.
#[derive(Clone, Debug)]
struct TreeRecord {
    /// The tree as the body of a snapshot.
    body: Bytes,
    digest: u64,
    content: u64,
}

/// The random steps of a server, and every tree that it had.
struct Workload {
    rng: Rng,
    tree: Tree,
    /// The tree after each txn.
    trees: BTreeMap<Zxid, TreeRecord>,
    /// The zxids to which the history can be truncated: those that were not truncated or replaced before.
    history: BTreeSet<Zxid>,
    epoch: Epoch,
    version: u64,
    session: SessionId,
    /// Truncation never goes below the newest snapshot.
    truncate_min: Zxid,
    steps: Vec<Step>,
}

impl Workload {
    fn new(seed: u64) -> Workload {
        let mut workload = Workload {
            rng: Rng::new(seed),
            tree: Tree::new(),
            trees: BTreeMap::new(),
            history: BTreeSet::new(),
            epoch: Epoch(1),
            version: 0,
            session: SessionId(0x100),
            truncate_min: Zxid::ZERO,
            steps: Vec::new(),
        };
        workload.record_tree();
        workload.steps.push(Step::Batch(vec![workload.epochs()]));
        for _ in 0..STEPS {
            workload.add_step();
        }
        workload
    }

    fn add_step(&mut self) {
        match self.rng.below(40) {
            0 => {
                let zxid = self.tree.zxid();
                let TreeRecord { body, digest, .. } = self.trees[&zxid].clone();
                self.truncate_min = zxid;
                self.steps.push(Step::Snapshot(zxid, body, digest));
                self.steps.push(Step::Purge);
            }
            1 => self.steps.push(Step::Restart),
            2 => {
                let content: Vec<Zxid> = self.history.range(self.truncate_min..).copied().collect();
                let to = content[self.rng.below(content.len() as u64) as usize];
                self.steps.push(Step::Batch(vec![Write::Truncate(to)]));
                self.truncate_to(to);
                self.next_epoch();
            }
            3 if self.rng.below(2) == 0 => {
                // A leader's tree: the current one, with txns that this server never logged.
                self.next_epoch();
                (0..5).for_each(|_| drop(self.txn()));
                let zxid = self.tree.zxid();
                let TreeRecord { body, digest, .. } = self.trees[&zxid].clone();
                self.truncate_min = zxid;
                self.history = BTreeSet::from([zxid]);
                let kinds = [OldFiles::Deleted, OldFiles::Superseded, OldFiles::Replaced, OldFiles::Damaged];
                let old = kinds[self.steps.len() % kinds.len()];
                self.steps.push(Step::Batch(vec![Write::Replace { zxid, body: body.into(), digest, old }]));
            }
            4 => {
                self.version += 1;
                let current = format!("server.1=a:1:2:participant\nversion={:x}", self.version);
                let proposed = format!("server.1=a:1:2:observer\nversion={:x}", self.version + 1);
                let proposed = (self.rng.below(2) == 0).then_some(proposed);
                let membership = Write::Ensemble { current, proposed };
                let batch = vec![self.txn(), membership, self.txn()];
                self.steps.push(Step::Batch(batch));
            }
            5 => self.next_epoch(),
            _ => {
                // Some batches are longer than a disk block.
                let count = if self.rng.below(6) == 0 { 50 } else { 1 + self.rng.below(5) };
                let batch = (0..count).map(|_| self.txn()).collect();
                self.steps.push(Step::Batch(batch));
            }
        }
    }

    fn next_epoch(&mut self) {
        self.epoch = self.epoch.next();
        let epochs = self.epochs();
        self.steps.push(Step::Batch(vec![epochs]));
    }

    fn epochs(&self) -> Write {
        Write::Epochs(Epochs { accepted: self.epoch, current: self.epoch })
    }

    /// Applies the next txn, any that a leader might propose, and returns its write.
    fn txn(&mut self) -> Write {
        let last = self.tree.zxid();
        let zxid = if last.epoch() == self.epoch { last.next() } else { Zxid::new(self.epoch, 1) };
        let body = self.body();
        let header = TxnHeader { session: self.session, cxid: 1, zxid, time: zxid.0 };
        let applied = self.tree.apply(&Txn { header, body: body.clone(), digest: None });
        assert!(applied.mismatch.is_none());
        self.record_tree();
        let digest = body.has_digest().then_some(self.tree.digest());
        Write::Append { zxid, txn: Txn { header, body, digest }.to_bytes() }
    }

    fn body(&mut self) -> TxnBody {
        let path = format!("/n{}", self.rng.below(30));
        let data = Bytes::from("x".repeat(self.rng.below(90) as usize));

        if !self.tree.sessions().contains_key(&self.session) {
            return TxnBody::CreateSession { timeout_ms: 4_000 };
        }

        let Some(version) = self.tree.node(&path).map(|node| node.stat().version) else {
            let kind = match self.rng.below(4) {
                0 => CreateKind::Create { ephemeral: true },
                1 => CreateKind::Container,
                2 => CreateKind::Ttl { ttl_ms: 5_000 },
                _ => CreateKind::Create2 { ephemeral: false },
            };
            let acl = Acl::open();
            let created = self.tree.node("/").expect("there is a root").stat_persisted().cversion;
            return TxnBody::Create(CreateTxn {
                path,
                data: Some(data),
                acl,
                kind,
                parent_cversion: created + 1,
            });
        };

        match self.rng.below(8) {
            0 => TxnBody::Error { err: -101 },
            1 => {
                let paths = self.tree.ephemerals(self.session);
                TxnBody::CloseSession { paths }
            }
            2 | 3 => TxnBody::Delete { path, reason: DeleteReason::Client },
            _ => {
                let (data, version) = (Some(data), version + 1);
                TxnBody::SetData(SetDataTxn { path, data, version, reason: SetDataReason::Client })
            }
        }
    }

    fn truncate_to(&mut self, zxid: Zxid) {
        let body = self.trees[&zxid].body.clone();
        self.tree = Tree::from_body(zxid, body, None).expect("it was written by this program");
        self.history.retain(|at| *at <= zxid);
    }

    fn record_tree(&mut self) {
        let image = self.tree.image();
        self.history.insert(image.zxid());
        let (body, digest, content) = (image.to_body(), image.digest(), content_of(&self.tree));
        self.trees.insert(image.zxid(), TreeRecord { body, digest, content });
    }
}

/// Returns a hash of every session and node, with data, ACL and all numbers.
fn content_of(tree: &Tree) -> u64 {
    let mut nodes = BTreeMap::new();
    let mut stack = vec!["/".to_owned()];
    while let Some(path) = stack.pop() {
        let node = tree.node(&path).expect("it was found as a child");
        let prefix = if path == "/" { "" } else { &path };
        stack.extend(node.children().map(|name| format!("{prefix}/{name}")));
        let text = format!("{:?} {:?} {:?}", node.data(), node.acl(), node.stat_persisted());
        nodes.insert(path, text);
    }
    hash_bytes(0, format!("{nodes:?} {:?}", tree.sessions()).as_bytes())
}

/// The disk of a server whose power failed.
struct CrashState {
    disk: SimDisk,
    /// The content that was reported as durable.
    content: DiskContent,
    /// The writes in progress at the power failure.
    in_progress: Vec<Write>,
    is_complete: bool,
}

fn open(disk: &SimDisk, mode: WriteMode) -> Result<(Store, Recovered<Tree>), Error> {
    let layout = Layout { log_dir: mode.log_dir.into(), ..Layout::in_dir(Path::new("/data"), ServerId(1)) };
    let WriteMode { prealloc_bytes, log_bytes_max, compression, damage, .. } = mode;
    let options = Options { prealloc_bytes, log_bytes_max, compression, damage, ..Options::default() };
    Store::open(Arc::new(disk.clone()), layout, options, &Tree::contents())
}

/// Performs the steps until power fails, after `ops` disk operations.
fn run_until_crash(steps: &[Step], mode: WriteMode, ops: u64) -> CrashState {
    let disk = SimDisk::new(ops);
    disk.power_off_after(ops);
    let mut crashed =
        CrashState { disk, content: DiskContent::empty(), in_progress: Vec::new(), is_complete: false };
    let Ok((mut store, _)) = open(&crashed.disk, mode) else { return crashed };

    for step in steps {
        let done = match step {
            Step::Batch(writes) => {
                let numbered: Vec<_> = (1..).map(WriteSeq).zip(writes.iter().cloned()).collect();
                let done = store.perform(&numbered).map(drop);
                match &done {
                    Ok(()) => writes.iter().for_each(|write| crashed.content.apply(write)),
                    Err(Error::Conflict { write, history }) => panic!("{write} {history}"),
                    Err(_) => crashed.in_progress.clone_from(writes),
                }
                done
            }
            Step::Snapshot(zxid, body, digest) => {
                store.roll().and_then(|()| store.snapshots().write(*zxid, *digest, |out| out.write_all(body)))
            }
            Step::Purge => store.snapshots().purge(SNAPSHOTS_KEPT).map(drop),
            Step::Restart => {
                drop(store);
                let Ok((again, _)) = open(&crashed.disk, mode) else { return crashed };
                store = again;
                Ok(())
            }
        };

        if done.is_err() {
            return crashed;
        }
    }

    crashed.is_complete = true;
    crashed
}

/// Builds the tree from the recovered snapshot and txns.
fn tree_of(found: Recovered<Tree>, context: &str) -> Tree {
    let mut tree = found.snapshot.unwrap_or_else(|| panic!("{context}: no snapshot is found")).body;
    for (zxid, txn) in &found.txns {
        let txn = Txn::decode(txn.clone()).unwrap_or_else(|err| panic!("{context}: {zxid}: {err}"));
        let mismatch = tree.apply(&txn).mismatch;
        assert!(mismatch.is_none(), "{context}: {zxid} leads to another tree: {mismatch:?}");
    }
    tree
}

/// Starts on a crashed disk and compares the result. Then writes a txn, crashes, and starts again.
fn check_recovery(workload: &Workload, mode: WriteMode, crashed: &CrashState, disk: &SimDisk, context: &str) {
    let (mut store, found) = open(disk, mode).unwrap_or_else(|err| panic!("{context}: no start: {err}"));

    // The start must find a state that the crash may have left.
    assert!(
        found.state.condition.is_complete(),
        "{context}: the start finds the disk {}",
        found.state.condition
    );
    let matches = crashed.content.states(&crashed.in_progress).iter().any(|content| content.matches(&found));
    let (last, count) = (found.last_zxid(), found.txns.len());
    assert!(
        matches,
        "{context}: found {last} {:?} {:?}, durable {:?}, in progress {:?}",
        found.epochs, found.ensemble_current, crashed.content, crashed.in_progress
    );

    // The recovered tree must equal the one that the server had at that zxid.
    let tree = tree_of(found, context);
    let expected = workload.trees.get(&tree.zxid());
    let record = expected.unwrap_or_else(|| panic!("{context}: the server never had {}", tree.zxid()));
    assert!(tree.digest() == record.digest, "{context}: the digest at {} differs", tree.zxid());
    assert!(content_of(&tree) == record.content, "{context}: the tree at {} differs", tree.zxid());

    // The disk must accept a new txn, and the next start must recover it.
    let next = Zxid::new(last.epoch().next(), 1);
    let header = TxnHeader { session: SessionId(1), cxid: 1, zxid: next, time: 0 };
    let txn = Txn { header, body: TxnBody::Error { err: -101 }, digest: None }.to_bytes();
    let written = store.perform(&[(WriteSeq(1), Write::Append { zxid: next, txn })]);
    written.unwrap_or_else(|err| panic!("{context}: cannot write after the start: {err}"));
    drop(store);
    disk.crash_with(CrashLoss::Nothing);
    let (_, again) = open(disk, mode).unwrap_or_else(|err| panic!("{context}: no second start: {err}"));
    assert!(
        again.last_zxid() == next && again.txns.len() == count + 1,
        "{context}: found {last} and then {}",
        again.last_zxid()
    );
    assert!(again.state.condition.is_complete(), "{context}: the second start finds damage");
}

/// Repeats the steps with a power failure after every `stride`th disk operation, and with every kind of loss.
/// Returns the number of operations.
fn crash_everywhere(seed: u64, mode: WriteMode, stride: usize) -> u64 {
    let workload = Workload::new(seed);
    let complete = run_until_crash(&workload.steps, mode, u64::MAX / 2);
    assert!(complete.is_complete, "a workload without a crash completes");

    for ops in (0..complete.disk.ops()).step_by(stride) {
        let crashed = run_until_crash(&workload.steps, mode, ops);
        // The last operation records the synced txn, and no write fails for that.
        assert!(!crashed.is_complete || ops + 1 == complete.disk.ops(), "power fails before the end");
        for (index, loss) in LOSSES.into_iter().enumerate() {
            let disk = crashed.disk.copy(ops << 8 | index as u64);
            disk.crash_with(loss);
            let context = format!("seed {seed}, {mode:?}, power off after {ops}, loss {loss:?} ({index})");
            check_recovery(&workload, mode, &crashed, &disk, &context);
        }
    }
    complete.disk.ops()
}

#[test]
fn crash_at_any_disk_operation_recovers_acknowledged_writes() {
    let stride = if crate::tier::is_long() { 1 } else { crate::tier::short_stride(STRIDE) };
    for (seed, mode) in (1..).zip(WRITE_MODES) {
        let ops = crash_everywhere(seed, mode, stride);
        println!("simulator: {ops} operations of {mode:?}, every {stride}th with {} losses", LOSSES.len());
        assert!(ops > 300, "only {ops} operations");
    }
}
