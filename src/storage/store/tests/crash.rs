//! Power fails after every single operation of the disk, while a server writes and while it starts.
//!
//! In: random scripts of writes, performed until power fails. Out: the state that is recovered after the crash.
//!
//! Invariants:
//! * the recovered state has everything reported as durable, perhaps a prefix of the writes in progress, and nothing
//!   else;
//! * every start succeeds, unless a bit of an old file was flipped.
//!
//! See also: single cases (`tests`).

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;

use super::super::*;
use super::EMPTY;
use crate::sim_disk::{CrashLoss, DiskFaults, SimDisk};
use quorate_base::rng::Rng;
use quorate_base::{
    Compression, DiskCondition, DiskState, Epoch, Epochs, Lineage, LineageId, OldFiles, Origin, ServerId,
    Zxid,
};

/// Number of batches in a script.
const BATCHES: usize = 14;

/// The expected state after a recovery.
#[derive(Clone, Debug, PartialEq)]
struct Model {
    /// Every txn up to this one is in a snapshot.
    base: Zxid,
    /// Every txn above `base`.
    txns: BTreeMap<Zxid, Bytes>,
    epochs: Epochs,
    ensemble: (Option<String>, Option<String>),
    state: DiskState,
}

/// One step of a script.
#[derive(Clone, Debug)]
enum Step {
    Batch(Vec<Write>),
    Roll,
    Snapshot(Zxid),
    Purge,
}

impl Model {
    fn new() -> Model {
        let (base, txns) = (Zxid::ZERO, BTreeMap::new());
        Model { base, txns, epochs: Epochs::default(), ensemble: (None, None), state: DiskState::default() }
    }

    fn last(&self) -> Zxid {
        self.txns.last_key_value().map_or(self.base, |(zxid, _)| *zxid)
    }

    fn apply(&mut self, write: &Write) {
        match write {
            Write::Append { zxid, txn } => drop(self.txns.insert(*zxid, txn.clone())),
            Write::Epochs(epochs) => self.epochs = *epochs,
            Write::Truncate(zxid) => self.txns.retain(|it, _| it <= zxid),
            Write::Replace { zxid, .. } => {
                self.base = *zxid;
                self.txns.clear();
            }
            Write::Ensemble { current, proposed } => {
                self.ensemble = (Some(current.clone()), proposed.clone())
            }
            Write::State(state) => self.state = DiskState::clone(state),
            Write::Source(_) => {}
        }
    }

    /// The states that a crash during `writes` may leave.
    fn prefixes(&self, writes: &[Write]) -> Vec<Model> {
        let mut states = vec![self.clone()];
        for write in writes {
            let mut next = states.last().expect("it begins with one").clone();
            let before = next.clone();
            next.apply(write);
            // The epochs are in two files, which are replaced one after the other. So are the memberships.
            states.push(Model {
                epochs: Epochs { current: before.epochs.current, ..next.epochs },
                ..before.clone()
            });
            let current = next.ensemble.0.clone();
            states.push(Model { ensemble: (current.clone(), before.ensemble.1.clone()), ..before.clone() });
            states.push(Model { ensemble: (current, None), ..before });
            states.push(next);
        }
        states
    }

    fn agrees(&self, found: &Recovered) -> bool {
        let snapshot = found.snapshot.as_ref().expect("there always is one");
        let after: Vec<_> =
            self.txns.range(snapshot.zxid.next()..).map(|(zxid, txn)| (*zxid, txn.clone())).collect();
        let raised = self.epochs.current.max(self.last().epoch());
        let epochs = Epochs { current: raised, accepted: self.epochs.accepted.max(raised) };
        let is_known = snapshot.zxid == self.base || self.txns.contains_key(&snapshot.zxid);
        let body = body_at(snapshot.zxid);
        let is_body = snapshot.body == body.into()
            || (snapshot.zxid == Zxid::ZERO && snapshot.body == Bytes::from_static(EMPTY).into());
        let in_force = self.ensemble.0.as_deref().map(version);
        let proposed = self.ensemble.1.clone().filter(|text| Some(version(text)) > in_force);
        is_known
            && is_body
            && found.txns == after
            && found.epochs == epochs
            && DiskState { quorate_after: None, ..found.state.clone() } == self.state
            && (&found.ensemble_current, &found.ensemble_proposed) == (&self.ensemble.0, &proposed)
    }
}

fn version(text: &str) -> u64 {
    u64::from_str_radix(text.rsplit_once("version=").expect("texts have one").1, 16).expect("hex")
}

fn body_at(zxid: Zxid) -> Bytes {
    [&[0; 8][..], &zxid.0.to_be_bytes(), &[0, 0, 0, 1, b'/']].concat().into()
}

fn append(zxid: Zxid, rng: &mut Rng) -> Write {
    let mut txn = vec![0; 32 + rng.below(90) as usize];
    txn[12..20].copy_from_slice(&zxid.0.to_be_bytes());
    txn[32..].iter_mut().for_each(|byte| *byte = rng.next_u64() as u8);
    Write::Append { zxid, txn: txn.into() }
}

/// The operations of a server, and the compression of its snapshots.
#[derive(Debug)]
struct Script {
    steps: Vec<Step>,
    compression: Compression,
}

/// A random script of operations that a server may request.
fn script(seed: u64) -> Script {
    let compressions = [Compression::None, Compression::Gzip, Compression::Snappy];
    Script { steps: steps(&mut Rng::new(seed)), compression: compressions[seed as usize % 3] }
}

fn steps(rng: &mut Rng) -> Vec<Step> {
    let mut model = Model::new();
    // A crash must not make the state stale, which would lose this.
    let lineage = Some(Lineage { id: LineageId(7), epoch: Epoch(0), origin: Origin::Empty });
    let mut steps =
        vec![Step::Batch(vec![Write::State(DiskState::new(DiskCondition::Complete, lineage).into())])];
    let mut version = 0;
    // After a truncation or replacement a new epoch begins, so that no zxid is used twice.
    let mut epoch = Epoch(1);
    // No truncation goes below the newest snapshot: the older files may have been purged.
    let mut lowest_cut = Zxid::ZERO;
    for _ in 0..BATCHES {
        let mut writes = Vec::new();
        for _ in 0..=rng.below(3) {
            let last = model.last();
            let mut held: Vec<Zxid> = model.txns.keys().copied().collect();
            held.push(model.base);
            let any_held = held[rng.below(held.len() as u64) as usize];
            let write = match rng.below(12) {
                0 => {
                    epoch = epoch.next();
                    Write::Truncate(any_held.max(lowest_cut))
                }
                1 => {
                    let ahead = Zxid::new(epoch, 40);
                    epoch = epoch.next();
                    let zxid = if rng.below(2) == 0 { any_held } else { ahead };
                    lowest_cut = zxid;
                    let archived = OldFiles::Archived { history: LineageId(1), committed: any_held };
                    let olds = [
                        OldFiles::Deleted,
                        OldFiles::Superseded,
                        OldFiles::Replaced,
                        OldFiles::Damaged,
                        archived,
                    ];
                    Write::Replace {
                        zxid,
                        body: body_at(zxid).into(),
                        digest: 7,
                        old: olds[(zxid.counter() + epoch.0) as usize % olds.len()],
                    }
                }
                2 => {
                    epoch = epoch.next();
                    let current = model.epochs.current.max(last.epoch());
                    Write::Epochs(Epochs { accepted: epoch, current })
                }
                3 => {
                    version += 1;
                    let current = format!("server.1=a:1:2:participant\nversion={version:x}");
                    let proposed = format!("server.1=a:1:2:observer\nversion={:x}", version + 1);
                    Write::Ensemble { current, proposed: (rng.below(2) == 0).then_some(proposed) }
                }
                _ if last.epoch() == epoch => append(last.next(), rng),
                _ => append(Zxid::new(epoch, 1), rng),
            };
            model.apply(&write);
            writes.push(write);
        }
        steps.push(Step::Batch(writes));
        match rng.below(6) {
            0 => {
                lowest_cut = model.last();
                steps.extend([Step::Roll, Step::Snapshot(model.last())]);
            }
            1 => steps.push(Step::Purge),
            _ => {}
        }
    }
    steps
}

fn open(disk: &SimDisk, compression: Compression) -> Result<(Store, Recovered), Error> {
    open_with(disk, Options { compression, ..Options::default() })
}

fn open_as_member(disk: &SimDisk) -> Result<(Store, Recovered), Error> {
    open_with(disk, Options { damage: OnDamage::Report, ..Options::default() })
}

fn open_with(disk: &SimDisk, options: Options) -> Result<(Store, Recovered), Error> {
    // With two directories, the sync of one does not make names in the other durable.
    let layout = Layout { log_dir: "/log".into(), ..Layout::in_dir(Path::new("/data"), ServerId(1)) };
    let options = Options { prealloc_bytes: 512, log_bytes_max: Some(700), ..options };
    Store::open(Arc::new(disk.clone()), layout, options, &StateDecoder::unread(EMPTY))
}

/// Performs a script until an operation fails. Returns the state reported as durable, and the writes in progress.
fn run(disk: &SimDisk, script: &Script) -> (Model, Vec<Write>) {
    let mut model = Model::new();
    let Ok((mut store, _)) = open(disk, script.compression) else { return (model, Vec::new()) };
    for step in &script.steps {
        let done = match step {
            Step::Batch(writes) => {
                let numbered: Vec<_> = (1..).map(WriteSeq).zip(writes.iter().cloned()).collect();
                match store.perform(&numbered) {
                    Ok(seq) => assert_eq!(seq, numbered.last().expect("no batch is empty").0),
                    Err(Error::Conflict { write, history }) => panic!("{write} {history}"),
                    Err(_) => return (model, writes.clone()),
                }
                writes.iter().for_each(|write| model.apply(write));
                Ok(())
            }
            Step::Roll => store.roll(),
            Step::Snapshot(zxid) => store.snapshots().write(*zxid, 7, |out| out.write_all(&body_at(*zxid))),
            Step::Purge => store.snapshots().purge(3).map(drop),
        };
        if done.is_err() {
            return (model, Vec::new());
        }
    }
    (model, Vec::new())
}

/// Starts after a crash, checks the recovered state, writes a txn, and starts again with another compression.
fn check(disk: &SimDisk, durable: &Model, under_way: &[Write], context: &str) {
    // A member is stricter than a server without peers.
    let options =
        Options { compression: Compression::Snappy, damage: OnDamage::Report, ..Options::default() };
    let (mut store, found) = open_with(disk, options).unwrap_or_else(|err| panic!("{context}: {err}"));
    let fits = durable.prefixes(under_way).iter().any(|state| state.agrees(&found));
    assert!(fits, "{context}: found {found:#?}\ndurable {durable:#?}\nunder way {under_way:#?}");

    let next = Zxid::new(found.last_zxid().epoch().next(), 1);
    let write = append(next, &mut Rng::new(1));
    store.perform(&[(WriteSeq(1), write)]).unwrap_or_else(|err| panic!("{context}: {err}"));
    drop(store);
    disk.crash();
    let (_, again) = open(disk, Compression::None).unwrap_or_else(|err| panic!("{context}: {err}"));
    assert_eq!(again.last_zxid(), next, "{context}");
    assert_eq!(again.txns.len(), found.txns.len() + 1, "{context}");
}

fn seeds() -> std::ops::Range<u64> {
    0..crate::tier::pick(12, 60)
}

#[test]
fn power_loss_after_any_operation_is_recovered() {
    for seed in seeds() {
        let script = script(seed);
        let whole = SimDisk::new(seed);
        let (model, under_way) = run(&whole, &script);
        assert!(under_way.is_empty() && model != Model::new(), "the script runs to its end");
        // Each seed takes every third operation.
        for ops in (seed / 3 % 3..whole.ops()).step_by(3) {
            let disk = SimDisk::new(seed ^ ops << 32);
            disk.power_off_after(ops);
            let (durable, under_way) = run(&disk, &script);
            disk.crash();
            check(&disk, &durable, &under_way, &format!("seed {seed}, power off after {ops}"));
        }
    }
}

#[test]
fn power_loss_during_recovery_is_recovered() {
    for seed in seeds() {
        let script = script(seed);
        let whole = SimDisk::new(seed);
        run(&whole, &script);
        let mut rng = Rng::new(seed);
        for _ in 0..40 {
            let ops = rng.below(whole.ops());
            let disk = SimDisk::new(rng.next_u64());
            disk.power_off_after(ops);
            let (durable, under_way) = run(&disk, &script);
            disk.crash();
            for again in 0..rng.below(8) {
                disk.power_off_after(again);
                drop(open(&disk, script.compression));
                disk.crash();
            }
            check(&disk, &durable, &under_way, &format!("seed {seed}, power off after {ops}"));
        }
    }
}

#[test]
fn failed_writes_and_syncs_are_recovered() {
    for seed in seeds() {
        let script = script(seed);
        for round in 0..20 {
            let disk = SimDisk::new(seed ^ round << 32);
            drop(open(&disk, script.compression));
            disk.set_faults(DiskFaults {
                write_per_mille: 20,
                sync_per_mille: 20,
                capacity_bytes: Some(14_000),
            });
            let (durable, under_way) = run(&disk, &script);
            disk.set_faults(DiskFaults::default());
            disk.crash();
            check(&disk, &durable, &under_way, &format!("seed {seed}, round {round}"));
        }
    }
}

#[test]
fn txns_read_at_startup_after_failed_syncs_survive_power_loss() {
    let mut failed = 0;
    for seed in seeds() {
        let script = script(seed);
        for round in 0..20 {
            let context = format!("seed {seed}, round {round}");
            let disk = SimDisk::new(seed ^ round << 32);
            drop(open(&disk, script.compression));
            disk.set_faults(DiskFaults { sync_per_mille: 40, ..DiskFaults::default() });
            run(&disk, &script);
            // The process ends, but the page cache survives.
            failed += u64::from(open(&disk, script.compression).is_err());
            disk.set_faults(DiskFaults::default());
            let (store, found) =
                open(&disk, script.compression).unwrap_or_else(|err| panic!("{context}: {err}"));
            drop(store);
            disk.crash_with(CrashLoss::All);
            let (_, again) = open(&disk, script.compression).unwrap_or_else(|err| panic!("{context}: {err}"));
            assert_eq!(again, found, "{context}");
        }
    }
    assert!(failed > seeds().end / 6, "only {failed} starts failed");
}

/// Whether this is a log or a snapshot.
fn is_history(path: &Path) -> bool {
    path.to_str().is_some_and(|path| path.contains("version-2/log.") || path.contains("version-2/snapshot."))
}

/// Starts a member, and replaces its history as a leader does if the disk is damaged.
fn refill(disk: &SimDisk, zxid: Zxid) -> Result<(), Error> {
    let (mut store, _) = open_as_member(disk)?;
    let state = |condition| Write::State(DiskState::new(condition, None).into());
    let replace = Write::Replace { zxid, body: body_at(zxid).into(), digest: 7, old: OldFiles::Damaged };
    let writes = [state(DiskCondition::Incomplete), replace, state(DiskCondition::Complete)];
    store.perform(&(1..).map(WriteSeq).zip(writes).collect::<Vec<_>>()).map(drop)
}

#[test]
fn power_loss_while_a_damaged_disk_is_refilled_keeps_its_files_and_gives_it_no_vote() {
    let (mut interrupted, zxid) = (0, Zxid::new(Epoch(500), 7));
    for seed in seeds().take(seeds().count() / 2) {
        let damaged = SimDisk::new(seed);
        run(&damaged, &script(seed));
        // With several damaged files, falling back to an older snapshot may not be enough.
        let flipped: Vec<_> = (0..3).filter_map(|_| damaged.flip_any_bit(is_history)).collect();
        if open_as_member(&damaged.copy(seed)).unwrap().1.state.condition.is_complete() {
            continue;
        }
        for ops in 0.. {
            let context = format!("seed {seed}, power off after {ops}, {flipped:?}");
            let disk = damaged.copy(seed ^ ops << 32);
            disk.power_off_after(ops);
            let done = refill(&disk, zxid);
            disk.crash();
            let (_, found) = open_as_member(&disk).unwrap_or_else(|err| panic!("{context}: {err}"));
            let is_complete = found.state.condition.is_complete();
            assert!(if is_complete { found.last_zxid() == zxid } else { done.is_err() }, "{context}");

            // The content of every old file is kept under some name.
            let contents: Vec<_> = disk.files().iter().map(|(path, _)| disk.read(path).unwrap()).collect();
            for (path, _) in damaged.files().iter().filter(|(path, _)| is_history(path)) {
                let content = damaged.read(path).unwrap();
                let is_kept = contents.iter().any(|kept| without_padding(kept) == without_padding(&content));
                assert!(is_kept, "{context}: {} is gone", path.display());
            }
            if done.is_ok() {
                break;
            }
            interrupted += 1;
        }
    }
    assert!(interrupted > seeds().count() * 5 / 3, "only {interrupted} replacements were interrupted");
}

fn without_padding(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

#[test]
fn flipped_bit_is_detected_or_harmless() {
    let (mut used, mut refused) = (0, 0);
    for seed in seeds() {
        let script = script(seed);
        for round in 0..40 {
            let disk = SimDisk::new(seed ^ round << 32);
            let (model, _) = run(&disk, &script);
            let Some(flipped) = disk.flip_any_bit(is_history) else { continue };
            match open(&disk, script.compression) {
                Err(_) => refused += 1,
                Ok((_, found)) => {
                    used += 1;
                    let mut model = model;
                    // A flipped bit near the end of the last file looks like a torn write, which is removed.
                    model.txns.retain(|zxid, _| *zxid <= found.last_zxid());
                    let found = Recovered { epochs: model.epochs, ..found };
                    let raised = model.epochs.current.max(model.last().epoch());
                    model.epochs = Epochs { current: raised, accepted: model.epochs.accepted.max(raised) };
                    let found = Recovered { epochs: model.epochs, ..found };
                    assert!(model.agrees(&found), "seed {seed} {flipped:?}: {found:#?} {model:#?}");
                }
            }
        }
    }
    assert!(used.min(refused) > seeds().count() * 5 / 3, "{used} starts, {refused} refusals");
}
