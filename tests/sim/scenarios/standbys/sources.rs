//! Sources that return without the history of their standbys, which then have the only copy.
//!
//! See also: promotions (`standbys`), bad disks of standbys (`matrix`).

use quorate_zab::waiting::Waiting;

use super::{SOURCE, STANDBYS, VARIANTS, run_variants};
use crate::nemesis::Crash;
use crate::queue::Micros;
use crate::scenarios::setup_with_histories;
use crate::setup::Setup;
use crate::trace::Detail;
use crate::world::World;

/// Time between the source and what returns in its place, so that they have different sessions.
const LATER_MS: i64 = 3_600_000;

/// Runs a scenario with a source that sends the id of its history, and with one that does not, like ZooKeeper.
fn run_with_and_without_ids(name: &str, scenario: impl Fn(&mut World)) {
    for hides_ids in [false, true] {
        run_variants(&format!("{name}, hidden ids: {hides_ids}"), VARIANTS, hides_ids, &scenario);
    }
}

impl World {
    /// Stops the source and the writers.
    fn end_source(&mut self) {
        self.lose_source();
        self.end_writers();
        SOURCE.iter().for_each(|slot| self.servers[slot.0].clock.jump(LATER_MS));
        self.invariants.histories.iter_mut().for_each(|histories| histories.ignore_source());
    }

    /// Starts the source with its new disks, and checks that the standbys keep their data until they are promoted.
    fn return_source(&mut self) {
        // The source may get ahead of the standbys in txns and in epochs before they reach it. They may restart, too.
        let (elections, writes) = (self.rng.below(3), [1, 40, 300][self.rng.below(3) as usize]);
        let writer = self.add_writer(&SOURCE, 2);
        for _ in 0..=elections {
            self.crash_each(&SOURCE, Crash::Kill);
            self.restart(&SOURCE);
            self.separate(&SOURCE, &STANDBYS);
            self.await_writes(writes);
        }
        if self.rng.below(2) == 0 {
            self.crash_each(&STANDBYS, Crash::Kill);
        }
        self.writers[writer].interval = Some(Micros::of_ms(100));
        self.restart(&STANDBYS);

        self.run_for_ms(4_000);
        for slot in STANDBYS {
            assert!(!self.is_serving(slot), "durability: {slot:?} serves the other lineage");
            let waiting = self.waiting(slot);
            assert!(
                matches!(waiting, Some(Waiting::Diverged { .. })),
                "liveness: {slot:?} reports {waiting:?}"
            );
        }

        self.end_writer(writer);
        self.writers[writer].acknowledged.clear();
        self.promote_by_force(&[]).expect("the standbys are promoted");
        self.add_writer(&STANDBYS, 10);
        self.check_standbys();
    }
}

#[test]
fn standbys_keep_their_data_when_the_source_returns_empty() {
    run_with_and_without_ids("empty source", |world| {
        world.end_source();
        SOURCE.into_iter().for_each(|slot| world.empty_disk(slot));
        world.return_source();
    });
}

#[test]
fn standbys_keep_their_data_when_the_source_returns_with_older_disks() {
    run_with_and_without_ids("older source", |world| {
        let older = SOURCE.map(|slot| world.servers[slot.0].disk.copy(1));
        world.await_writes(10);
        world.end_source();
        for (slot, disk) in SOURCE.into_iter().zip(older) {
            disk.crash();
            world.servers[slot.0].disk = disk;
        }
        world.return_source();
    });
}

#[test]
fn standbys_keep_their_data_when_another_ensemble_replaces_the_source() {
    run_with_and_without_ids("other source", |world| {
        let setup = Setup {
            has_log_dir: world.setup.has_log_dir,
            ..setup_with_histories(0, world.rng.below(1_000) + 100)
        };
        let mut other = World::new(setup, Detail::Hash);
        other.add_writer(&SOURCE, 3);
        other.await_writes([5, 200][world.rng.below(2) as usize]);
        other.crash_all(Crash::Kill);

        world.end_source();
        SOURCE.iter().for_each(|slot| world.servers[slot.0].disk = other.servers[slot.0].disk.clone());
        world.return_source();
    });
}
