//! The matrix of bad disks: every kind of damage to every file and directory, on one, two and all members of an ensemble.
//!
//! In: disks with several epochs, logs and snapshots, prepared once and copied for each cell. Out: the cells that fail.
//!
//! Invariants:
//! * the cells are enumerated, not drawn;
//! * with one bad disk the ensemble serves by itself, and loses no acknowledged write;
//! * an ensemble that waits names a command, and the real procedure of that command makes it serve;
//! * an acknowledged write that any disk had is served, or is still in some file.
//!
//! See also: the right tree and a single leader (`invariants::histories`), the damage (`damage`).

use std::collections::BTreeSet;
use std::sync::Mutex;

use quorate_storage::SimDisk;

use crate::administrator::recovery::RecoveryScope;
use crate::damage::{self, Contents, DIRECTORIES, Damage, FILE_DAMAGE, Target};
use crate::files::LogFormat;
use crate::invariants::histories::Histories;
use crate::nemesis::Crash;
use crate::network::Slot;
use crate::queue::Micros;
use crate::run::check_script;
use crate::scenarios::setup_with_histories;
use crate::scenarios::standbys::{SOURCE, STANDBYS};
use crate::setup::Setup;
use crate::tier;
use crate::trace::Detail;
use crate::world::World;
use crate::writer::{WriteId, Writer, writes_in};

/// Distance between the cells of a short run. A prime, so that they differ in every dimension.
const STRIDE: usize = 97;
/// Number of epochs on a prepared disk, and of writes between two of the copies that are taken meanwhile.
const EPOCHS: usize = 3;
const WRITES: usize = 7;
/// Delay of a member that starts late: longer than `initLimit`, so that the others do not just wait for it.
const LATE_MS: u64 = 2_500;
/// Time after which an ensemble that does not serve counts as waiting.
const WAITING: Micros = Micros::of_s(7);
/// Time between the preparation and a cell, so that they have different sessions.
const LATER_MS: i64 = 3_600_000;

/// The servers whose disks are damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Group {
    Voters,
    /// Standbys whose source runs.
    Standbys,
    /// Standbys whose source is lost, so that they are promoted by force.
    Orphans,
}

/// The disks that have the damage. The peer is the one that may lag, and the third the one that may start late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    Member,
    MemberAndPeer,
    MemberAndThird,
    All,
}

#[derive(Clone, Debug)]
struct Cell {
    group: Group,
    target: Target,
    damage: Damage,
    extent: Extent,
    /// Whether the member has the highest id, which wins among equal disks.
    would_win: bool,
    does_peer_lag: bool,
    is_third_late: bool,
}

/// The disks of stopped servers, and what was written to them.
struct Prepared {
    setup: Setup,
    disks: Vec<SimDisk>,
    /// The former contents of each disk.
    earlier: Vec<Vec<Contents>>,
    histories: Option<Histories>,
    writer: Writer,
}

impl Group {
    fn slots(self) -> [Slot; 3] {
        if self == Group::Voters { SOURCE } else { STANDBYS }
    }
}

impl Prepared {
    fn new(group: Group, does_peer_lag: bool) -> Prepared {
        let setup = Setup {
            snapshot_every: 24,
            commit_log_count: 500,
            has_log_dir: true,
            log_format: if does_peer_lag { LogFormat::Exact } else { LogFormat::Preallocated },
            sync_max: Micros(500),
            ..setup_with_histories(if group == Group::Voters { 0 } else { 3 }, 0)
        };
        let mut world = World::new(setup.clone(), Detail::Hash);
        let (all, slots): (Vec<Slot>, _) = ((0..world.servers.len()).map(Slot).collect(), group.slots());
        let mut earlier = vec![Vec::new(); all.len()];
        let mut write = |world: &mut World| {
            world.await_writes(WRITES);
            world
                .servers
                .iter()
                .zip(&mut earlier)
                .for_each(|(server, earlier)| earlier.push(damage::contents(&server.disk)));
            world.await_writes(WRITES);
        };

        world.await_serving(&all);
        let writer = world.add_writer(&slots, 10);
        for _ in 1..EPOCHS {
            write(&mut world);
            world.crash_all(Crash::Kill);
            world.restart(&all);
            world.await_serving(&all);
        }
        write(&mut world);
        if does_peer_lag {
            world.crash(slots[1], Crash::Kill);
            write(&mut world);
        }

        // The running members end with the same txn, so that their ids decide an election.
        world.assert_no_loss(&if does_peer_lag { vec![slots[0], slots[2]] } else { slots.to_vec() });
        world.end_writer(writer);
        world.run_for_ms(200);
        world.crash_all(Crash::Kill);
        let disks = world.servers.iter().map(|server| server.disk.clone()).collect();
        Prepared {
            setup,
            disks,
            earlier,
            histories: world.invariants.histories,
            writer: world.writers.remove(writer),
        }
    }

    fn damaged(&self, slot: Slot, target: &Target, damage: Damage) -> Option<SimDisk> {
        damage::apply(&self.disks[slot.0], &self.earlier[slot.0], target, damage)
    }

    /// Returns every damage that changes the disk of this server.
    fn damages(&self, slot: Slot) -> Vec<(Target, Damage)> {
        let files = damage::files(&self.disks[slot.0]).into_iter();
        let files = files.flat_map(|(file, _)| FILE_DAMAGE.map(|damage| (file.clone(), damage)));
        let directories = DIRECTORIES
            .map(|dir| [Damage::Missing, Damage::Empty].map(|damage| (Target::Directory(dir), damage)));
        let all = files.chain(directories.into_iter().flatten());
        all.filter(|(target, damage)| self.damaged(slot, target, *damage).is_some()).collect()
    }

    /// Returns a world of stopped servers, with the damage of a cell.
    fn world(&self, cell: &Cell, detail: Detail) -> World {
        let mut world = World::stopped(self.setup.clone(), detail);
        for (slot, server) in world.servers.iter_mut().enumerate() {
            let damaged = cell
                .damaged()
                .contains(&Slot(slot))
                .then(|| self.damaged(Slot(slot), &cell.target, cell.damage));
            server.disk = damaged.flatten().unwrap_or_else(|| self.disks[slot].copy(1));
            server.clock.jump(LATER_MS);
        }
        world.invariants.histories = self.histories.clone();
        let writer = world.add_writer(&SOURCE, 0);
        world.writers[writer] = self.writer.clone();
        world.end_writer(writer);
        world
    }
}

impl Cell {
    /// Returns the member, the peer and the third.
    fn slots(&self) -> [Slot; 3] {
        let [low, peer, high] = self.group.slots();
        if self.would_win { [high, peer, low] } else { [low, peer, high] }
    }

    fn damaged(&self) -> Vec<Slot> {
        let [member, peer, third] = self.slots();
        match self.extent {
            Extent::Member => vec![member],
            Extent::MemberAndPeer => vec![member, peer],
            Extent::MemberAndThird => vec![member, third],
            Extent::All => vec![member, peer, third],
        }
    }

    fn run(&self, world: &mut World) {
        let (slots, [member, peer, third]) = (self.group.slots(), self.slots());
        let stored = stored_writes(world, &slots);
        if self.group == Group::Standbys {
            world.restart(&SOURCE);
        }

        // A client writes as soon as anything serves.
        world.restart(&[member, peer]);
        let writer = world.add_writer(&slots, 100);
        if self.is_third_late {
            world.run_for_ms(LATE_MS);
            if self.group == Group::Orphans {
                drop(world.promote_by_force(&[])); // it must refuse, or keep every write
            }
        }
        world.start(third);

        let refusal = (self.group == Group::Orphans).then(|| world.promote_by_force(&[]).err()).flatten();
        let is_served = |world: &World| slots.iter().all(|slot| world.is_serving(*slot));
        let by_itself = refusal.is_none() && world.run_within(WAITING, is_served);
        let is_repairable = self.extent == Extent::Member || self.group == Group::Standbys;
        if !by_itself {
            assert!(!is_repairable, "liveness: intact disks have every write: {}", world.statuses());
            world.end_writer(writer);
            let scope = if self.is_third_late { RecoveryScope::NamedDisk } else { RecoveryScope::AllDisks };
            world.run_named_command(
                &slots,
                &refusal.map(|error| error.to_string()).unwrap_or_default(),
                scope,
            );
            world.await_serving(&slots);
            world.add_writer(&slots, 10);
        }
        world.await_writes(1);

        let missing = world.settle(&slots);
        let has_intact_copy =
            self.extent == Extent::MemberAndPeer || !self.does_peer_lag && self.extent != Extent::All;
        assert!(
            missing.is_empty() || !(is_repairable || has_intact_copy),
            "durability: an intact disk had {:?}, which is not served",
            missing[0]
        );
        let kept = if missing.is_empty() { BTreeSet::new() } else { stored_writes(world, &slots) };
        let erased = missing.iter().find(|write| stored.contains(write) && !kept.contains(write));
        assert!(erased.is_none(), "durability: a disk had {erased:?}, and now no file has it");
    }
}

/// Returns the writes that are in any file of these servers.
pub fn stored_writes(world: &World, slots: &[Slot]) -> BTreeSet<WriteId> {
    let files = slots.iter().flat_map(|slot| damage::contents(&world.servers[slot.0].disk).into_values());
    files.flat_map(|bytes| writes_in(&bytes)).collect()
}

/// Returns the cells of a group. `prepared` has the disks without a peer that lags, and those with one.
fn cells(group: Group, prepared: &[Prepared; 2]) -> Vec<Cell> {
    let mut cells = Vec::new();
    for (does_peer_lag, would_win) in [(false, false), (false, true), (true, false), (true, true)] {
        let member = group.slots()[if would_win { 2 } else { 0 }];
        for (target, damage) in prepared[usize::from(does_peer_lag)].damages(member) {
            for extent in [Extent::Member, Extent::MemberAndPeer, Extent::MemberAndThird, Extent::All] {
                let cell = |is_third_late| Cell {
                    group,
                    target: target.clone(),
                    damage,
                    extent,
                    would_win,
                    does_peer_lag,
                    is_third_late,
                };
                cells.extend([false, true].map(cell));
            }
        }
    }
    cells
}

/// Runs the cells of a group on every core, and reports all that fail.
fn run_matrix(group: Group) {
    let prepared = [false, true].map(|does_peer_lag| Prepared::new(group, does_peer_lag));
    let cells = cells(group, &prepared);
    let selected = tier::cells(cells.len(), STRIDE);
    println!("simulator: {} of the {} cells of the matrix for {group:?}", selected.len(), cells.len());

    let (queue, failures) = (Mutex::new(selected.into_iter()), Mutex::new(Vec::new()));
    let next = || queue.lock().expect("no worker panics with the lock").next();
    let worker = || {
        while let Some(number) = next() {
            let cell = &cells[number];
            let prepared = &prepared[usize::from(cell.does_peer_lag)];
            if let Err(failure) = check_script(|detail| prepared.world(cell, detail), |world| cell.run(world))
            {
                failures
                    .lock()
                    .expect("no worker panics with the lock")
                    .push(format!("cell {number}, {cell:?}: {failure}"));
            }
        }
    };
    crate::run_on_every_core(worker);

    let failures = failures.into_inner().expect("no worker panicked");
    assert!(failures.is_empty(), "{} cells fail:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn bad_disks_of_voters_lose_no_write() {
    run_matrix(Group::Voters);
}

#[test]
fn bad_disks_of_standbys_are_filled_by_the_source() {
    run_matrix(Group::Standbys);
}

#[test]
fn bad_disks_of_standbys_lose_no_write_in_a_forced_promotion() {
    run_matrix(Group::Orphans);
}
