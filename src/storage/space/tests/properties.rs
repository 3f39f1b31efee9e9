//! What every plan must satisfy, on random inventories.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::free_space::VolumeSpace;
use crate::layout::NamedFile;
use crate::space::inventory::{ArchiveEntry, DataFile, Integrity, Inventory, Usage, Volumes};
use crate::space::plan::{Goal, Room, Step, next_step};
use crate::space::room::with_txns;
use crate::space::{Housekeeping, Removal, Retention, Sacrifice};
use quorate_base::rng::Rng;
use quorate_base::{Compression, LogState, PurgeScope, Zxid};

const MIB: u64 = 1 << 20;

/// An inventory, and what its files really hold.
#[derive(Clone, Debug)]
struct Model {
    files: Inventory,
    /// The snapshots that are damaged now, whatever an earlier read has found.
    damaged: BTreeSet<PathBuf>,
    /// A txn that the log lacks.
    lost: Zxid,
    last: Zxid,
}

fn file(kind: &str, zxid: i64, usage: Usage) -> DataFile {
    let path = format!("{kind}.{zxid:x}").into();
    let name = NamedFile { zxid: Zxid(zxid), path, bytes: usage.total(), compression: Compression::None };
    DataFile { name, usage, integrity: Integrity::Unread, start_ms: Some(zxid), last: None }
}

fn volume(total_bytes: u64, used_bytes: u64) -> VolumeSpace {
    VolumeSpace {
        free_bytes: total_bytes - used_bytes,
        total_bytes,
        reserve_bytes: (total_bytes / 8).min(64 * MIB),
    }
}

impl Model {
    fn random(rng: &mut Rng) -> Model {
        let (mut snapshots, mut logs, mut archive, mut damaged) =
            (Vec::new(), Vec::new(), Vec::new(), BTreeSet::new());
        for zxid in 1..=rng.below(4) as i64 {
            let file = file("archive", zxid, Usage { snapshots: rng.below(30 * MIB), log: 0 });
            archive.push(ArchiveEntry {
                file,
                is_log: zxid % 2 == 0,
                successor: (zxid > 1).then_some(Zxid(10)),
            });
        }

        let mut last = 10;
        for round in 0..=rng.below(9) {
            // A snapshot is at the end of a log or within it.
            let first = last + 1;
            last += 1 + rng.below(5) as i64;
            if round == 0 || rng.below(4) > 0 {
                let zxid = if round == 0 { 10 } else { first.max(last - rng.below(2) as i64) };
                let snapshot = file("snapshot", zxid, Usage { snapshots: rng.below(40 * MIB), log: 0 });
                let integrity = [Integrity::Unread, Integrity::Valid][rng.below(2) as usize];
                damaged.extend((rng.below(4) == 0).then(|| snapshot.name.path.clone()));
                snapshots.push(DataFile { integrity, ..snapshot });
            }
            let log = file("log", first, Usage { snapshots: 0, log: rng.below(60 * MIB) });
            logs.push(DataFile { last: (rng.below(4) > 0).then_some(Zxid(last)), ..log });
        }

        let usage = Usage::of(snapshots.iter().chain(&logs).chain(archive.iter().map(|it| &it.file)));
        let mut around = |own: u64| {
            let used = own + rng.below(2) * rng.below(500 * MIB);
            let free_max = [MIB, 100 * MIB, 400 * MIB, 2_000 * MIB][rng.below(4) as usize];
            volume(used + rng.below(free_max) + 1, used)
        };
        let (shared, separate) = (around(usage.total()), [around(usage.snapshots), around(usage.log)]);
        let volumes = if rng.below(2) == 0 {
            Volumes::new(shared, shared)
        } else {
            Volumes::new(separate[0], separate[1])
        };
        let files = Inventory { volumes, snapshots, logs, archive, compressed_bytes: None };
        Model { files, damaged, lost: Zxid(rng.below(100) as i64), last: Zxid(last) }
    }

    fn execute(&mut self, goal: &Goal) {
        self.execute_with(goal, |_, _, _| {});
    }

    /// Performs a plan as the executor does. `on_removal` gets the files before and after each removal.
    fn execute_with(&mut self, goal: &Goal, mut on_removal: impl FnMut(&Model, &Model, &Removal)) {
        for file in self.files.snapshots.iter_mut().filter(|file| file.integrity == Integrity::JustRead) {
            file.integrity = Integrity::Valid;
        }

        for _ in 0..1_000 {
            match next_step(&self.files, goal) {
                Step::Verify(name) if self.damaged.contains(&name.path) => {
                    self.files.set_integrity(&name, Integrity::Damaged)
                }
                Step::Verify(name) => self.files.set_integrity(&name, Integrity::JustRead),
                Step::VerifyLog(base, name) => {
                    let is_covered = !(base < self.lost && self.lost <= name.zxid);
                    self.files.set_integrity(
                        &name,
                        if is_covered { Integrity::Covered(base) } else { Integrity::Uncovered },
                    );
                }
                Step::Remove(removal) => {
                    let before = self.clone();
                    self.files.remove(&removal.files);
                    on_removal(&before, self, &removal);
                }
                Step::Done(_) => return,
            }
        }
        panic!("the plan does not end: {goal:?} {self:?}")
    }

    /// Adds a file, or enlarges the newest log.
    fn write(&mut self, usage: Usage) {
        let [snapshots, log] = self.files.volumes.with(usage).map(|(volume, bytes)| {
            assert!(bytes <= volume.usable_bytes(), "writes stop: {:?}", self.files);
            VolumeSpace { free_bytes: volume.free_bytes - bytes, ..volume }
        });
        self.files.volumes = Volumes { snapshots, log, ..self.files.volumes };
        if usage.log > 0 {
            self.last = self.last.next();
            self.files.logs.last_mut().expect("a log is open").usage.log += usage.log;
        }
    }
}

fn random_goal(rng: &mut Rng, model: &Model) -> (Goal, PurgeScope) {
    let scope = [PurgeScope::Archive, PurgeScope::Expired, PurgeScope::Redundant, PurgeScope::Redundant]
        [rng.below(4) as usize];
    if rng.below(3) == 0 {
        let needed_bytes = rng.below(300 * MIB);
        return (
            Goal::Room(Room { needed_bytes, wanted_bytes: needed_bytes + rng.below(50 * MIB), scope }),
            scope,
        );
    }

    let state = LogState {
        applied: model.last,
        is_log_applied: true,
        tree_bytes: rng.below(40 * MIB),
        needed_after: (rng.below(3) == 0).then(|| Zxid(rng.below(40) as i64 - 1)),
        scope,
        ..LogState::default()
    };
    let server = Housekeeping {
        is_purging: rng.below(5) > 0,
        snapshots_kept: rng.below(6) as usize,
        history: (rng.below(2) == 0).then(|| Retention {
            since_ms: rng.below(40) as i64,
            bytes_max: rng.below(300 * MIB),
            is_custom: rng.below(2) == 0,
        }),
        is_purge_due: rng.below(2) == 0,
        is_refusing: model.files.volumes.missing_bytes() > 0,
        state,
    };
    (Goal::Housekeeping(server), if server.is_purging { scope } else { PurgeScope::Archive })
}

/// Calls `check` with the files before and after each removal of random plans, their scope, and the seed. Fails unless
/// every kind of removal occurs.
fn for_random_removals(check: impl Fn(&Model, &Model, PurgeScope, &Removal, u64)) {
    let mut sacrifices = BTreeSet::new();
    for seed in 0..20_000 {
        let mut rng = Rng::new(seed);
        let mut model = Model::random(&mut rng);
        let (goal, scope) = random_goal(&mut rng, &model);
        model.execute_with(&goal, |before, after, removal| {
            check(before, after, scope, removal, seed);
            sacrifices.insert(removal.sacrifice as u8);
        });
    }
    assert_eq!(sacrifices.len(), Sacrifice::AllButNewest as usize + 1);
}

#[test]
fn verified_snapshot_and_the_log_after_it_stay() {
    for_random_removals(|before, after, _, _, seed| {
        if before.files.usage() == after.files.usage() {
            return;
        }
        let verified = Vec::from_iter(after.files.snapshots.iter().filter(|file| file.is_valid()));
        let base = verified.last().unwrap_or_else(|| panic!("seed {seed}: no verified snapshot stays"));
        assert!(
            verified.len() > 1 || base.integrity == Integrity::JustRead,
            "seed {seed}: the only one is not read again"
        );

        let ends = before.files.logs.iter().skip(1).map(|next| Zxid(next.zxid().0 - 1)).chain([before.last]);
        for (log, _) in before.files.logs.iter().zip(ends).filter(|(_, end)| *end > base.zxid()) {
            assert!(after.files.logs.contains(log), "seed {seed}: {:?} is needed", log.name);
        }

        // A newer snapshot may be the only trace of txns that the log has lost.
        let is_gone = |file: &&DataFile| after.files.snapshots.iter().all(|it| it.name != file.name);
        for file in before.files.snapshots.iter().filter(is_gone).filter(|file| file.zxid() > base.zxid()) {
            let is_covered = !(base.zxid() < before.lost && before.lost <= file.zxid());
            assert!(
                is_covered && before.damaged.contains(&file.name.path),
                "seed {seed}: {:?} is needed",
                file.name
            );
        }
    });
}

#[test]
fn only_the_archive_goes_with_purging_off_or_before_files_are_set_aside() {
    for_random_removals(|before, after, scope, _, seed| {
        let counts = |model: &Model| (model.files.snapshots.len(), model.files.logs.len());
        assert!(scope != PurgeScope::Archive || counts(before) == counts(after), "seed {seed}");
    });
}

#[test]
fn incomplete_disk_keeps_three_verified_snapshots() {
    for_random_removals(|_, after, scope, removal, seed| {
        let is_purged = scope == PurgeScope::Expired && removal.base.is_some();
        assert!(
            !is_purged || after.files.snapshots.iter().filter(|file| file.is_valid()).count() >= 3,
            "seed {seed}"
        );
    });
}

#[test]
fn archive_goes_before_any_valid_file() {
    for_random_removals(|_, after, _, removal, seed| {
        let is_purged = removal.base.is_some() && removal.sacrifice != Sacrifice::Damaged;
        assert!(!is_purged || after.files.archive.is_empty(), "seed {seed}");
    });
}

/// Rewrites a tree as fast as the pace of the log allows, with settings that would keep everything, a learner that never
/// catches up, and snapshots that are damaged now and then.
#[test]
fn tree_of_a_tenth_never_stops_writes() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let total_bytes = (64 + rng.below(500)) * MIB;
        let empty = volume(total_bytes, rng.below(2) * rng.below(total_bytes / 2));
        let tree_bytes = empty.usable_bytes() / 10;
        let volumes = Volumes { snapshots: empty, log: empty, is_shared: rng.below(2) == 0 };
        let (snapshots, logs) =
            (vec![file("snapshot", 0, Usage::default())], vec![file("log", 1, Usage::default())]);
        let files = Inventory { volumes, snapshots, logs, archive: Vec::new(), compressed_bytes: None };
        let mut model = Model { files, damaged: BTreeSet::new(), lost: Zxid::NONE, last: Zxid::ZERO };

        let needed_after = (rng.below(2) == 0).then_some(Zxid::NONE);
        let state =
            LogState { tree_bytes, needed_after, scope: PurgeScope::Redundant, ..LogState::default() };
        let history = Some(Retention { since_ms: 0, bytes_max: u64::MAX, is_custom: true });
        let mut server =
            Housekeeping { is_purging: true, snapshots_kept: 100, history, state, ..Housekeeping::default() };
        while model.last.0 < 1_500 {
            model.write(Usage { snapshots: 0, log: MIB });
            server.state.log_bytes += MIB;
            model.execute(&Goal::Housekeeping(server));
            if server.is_snapshot_due(model.files.volumes) {
                server.state.log_bytes = write_snapshot(&mut model, tree_bytes);
                let newest = model.files.snapshots.last().map(|file| file.name.path.clone());
                model.damaged.extend(newest.filter(|_| model.last.0 % 16 == 0));
                model.execute(&Goal::Housekeeping(server));
            }
        }
    }
}

/// Writes a snapshot as `room` does. Returns the size of the txns that are logged meanwhile: the most that the pace allows.
fn write_snapshot(model: &mut Model, tree_bytes: u64) -> u64 {
    let (zxid, volumes) = (model.last, model.files.volumes);
    model.files.logs.last_mut().expect("a log is open").last = Some(zxid);
    model.files.logs.push(file("log", zxid.0 + 1, Usage::default()));

    let (needed_bytes, wanted_bytes) = [tree_bytes, with_txns(tree_bytes, volumes)]
        .map(|bytes| bytes + volumes.snapshots.reserve_bytes)
        .into();
    model.execute(&Goal::Room(Room { needed_bytes, wanted_bytes, scope: PurgeScope::Redundant }));

    let log_bytes = model.files.volumes.log.usable_bytes() / 16 * 3;
    model.write(Usage { snapshots: tree_bytes, log: log_bytes });
    model.files.snapshots.push(file("snapshot", zxid.0, Usage { snapshots: tree_bytes, log: 0 }));
    log_bytes
}
