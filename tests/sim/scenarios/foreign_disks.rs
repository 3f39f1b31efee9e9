//! Ensembles that start over on some of their disks, while another disk still has the data of the former ensemble.
//!
//! In: a world without random faults, and an earlier one. Out: the same invariants, oracle and recovery as in every run;
//! writes that were acknowledged after the new start count.
//!
//! Invariants:
//! * a scenario that does not reach its point fails.
//!
//! See also: disks that are replaced by empty ones, one at a time (`disks`).

use super::{run_scenario, setup_of};
use crate::invariants::Invariants;
use crate::nemesis::Crash;
use crate::network::Slot;
use crate::setup::Setup;
use crate::tier::variants;
use crate::trace::Detail;
use crate::world::World;

/// Time between the former ensemble and the new one, so that they have different sessions.
const LATER_MS: i64 = 3_600_000;
/// Maximum time until a refusal is stored on disk: the leader timeout, and two attempts.
const REFUSAL_STORED_MS: u64 = 2_500;

impl World {
    /// Returns an ensemble that was started several times, so that its epoch is high, and that has ended.
    fn former_ensemble(variant: u64, starts: u32) -> World {
        // Its txns stay in the log, so that the invariants catch any tree of the new ensemble that gets one.
        let setup = Setup { has_endless_snapshots: true, ..setup_of(3, variant) };
        let mut former = World::new(setup, Detail::Hash);
        for _ in 0..starts {
            former.await_service();
            former.crash_all(Crash::Kill);
            (0..3).map(Slot).for_each(|slot| former.start(slot));
        }
        former.await_service();
        former.crash_all(Crash::Kill);
        former
    }

    /// Stops all servers, and starts over with copies of the disks of another world, as after a restore: writes that
    /// were acknowledged there before the copy count here, too.
    fn restore(&mut self, copy: &World) {
        self.crash_all(Crash::Kill);
        for (server, copied) in self.servers.iter_mut().zip(&copy.servers) {
            server.disk = copied.disk.copy(self.rng.next_u64());
            server.clock.jump(LATER_MS);
        }
        (self.observed, self.oracle) = (copy.observed.clone(), copy.oracle.clone());
        self.invariants = Invariants::default();
    }

    /// Gives a stopped server the disk that it had in another world.
    fn put_old_disk(&mut self, slot: Slot, former: &World) {
        assert!(self.servers[slot.0].running.is_none());
        let seed = self.rng.next_u64();
        self.servers[slot.0].disk = former.servers[slot.0].disk.copy(seed);
        self.invariants.on_disk_replaced(&mut self.observed, slot);
        self.observed.servers[slot.0] = former.observed.servers[slot.0].clone();
    }

    fn is_refused(&self, slot: Slot) -> bool {
        let running = self.servers[slot.0].running.as_ref();
        running.is_some_and(|running| running.replica.inspect().zab.refusal.is_some())
    }
}

#[test]
fn disk_of_a_former_ensemble_is_refused() {
    for variant in variants(12) {
        run_scenario("former ensemble", variant, |world| {
            let former = World::former_ensemble(variant, 1 + variant as u32 % 3);
            let old = Slot(variant as usize % 3);
            world.crash(old, Crash::Kill);

            let (leader, _) = world.await_service();
            let other =
                (0..3).map(Slot).find(|slot| *slot != leader && *slot != old).expect("there are three");

            world.put_old_disk(old, &former);
            world.start(old);
            world.wait_until("it is refused", |world| world.is_refused(old));
            assert!(world.leader() == Some(leader), "the leader has changed");

            match variant / 3 {
                0 => {}
                // The leader is lost at once: its only follower has the only copy, and no quorum.
                1 => {
                    world.crash(leader, Crash::Power);
                    world.run_for_ms(3_000);
                    assert!(world.leader().is_none(), "two lineages make no quorum");
                    world.start(leader);
                }
                // All servers stop, and the one with the former data starts first.
                2 => {
                    world.run_for_ms(REFUSAL_STORED_MS);
                    world.crash_all(Crash::Power);
                    for slot in [old, other, leader] {
                        world.start(slot);
                        world.run_for_ms(50);
                    }
                }
                _ => {
                    world.run_for_ms(REFUSAL_STORED_MS);
                    world.crash(leader, Crash::Kill);
                    world.crash(old, Crash::Kill);
                    world.start(old);
                    world.run_for_ms(2_000);
                    world.start(leader);
                }
            }

            world.await_service();
            world.wipe_disk(old); // as its log message recommends
            world.await_service();
        });
    }
}

#[test]
fn disk_that_missed_a_restore_is_refused() {
    for variant in variants(12) {
        run_scenario("restored copy", variant, |world| {
            let mut former = World::former_ensemble(variant, 0);
            world.restore(&former);
            // The former ensemble continues after the copy.
            for _ in 0..2 + variant % 3 {
                (0..3).map(Slot).for_each(|slot| former.start(slot));
                former.await_service();
                former.crash_all(Crash::Kill);
            }

            let old = Slot(variant as usize % 3);
            (0..3).map(Slot).filter(|slot| *slot != old).for_each(|slot| world.start(slot));
            let (leader, _) = world.await_service();

            world.put_old_disk(old, &former);
            world.start(old);
            world.wait_until("it is refused", |world| world.is_refused(old));

            if variant % 2 == 0 {
                world.crash(leader, Crash::Power);
                world.run_for_ms(2_000);
                world.start(leader);
            }

            world.await_service();
            world.wipe_disk(old);
            world.await_service();
        });
    }
}

#[test]
fn diverged_history_of_the_same_epoch_is_replaced_by_snapshot() {
    for variant in variants(12) {
        run_scenario("same epoch", variant, |world| {
            let mut former = World::former_ensemble(variant, 0);
            world.restore(&former);
            (0..3).map(Slot).for_each(|slot| former.start(slot));
            (0..1 + 2 * (variant % 3)).for_each(|_| drop(former.await_service()));
            former.crash_all(Crash::Kill);

            let old = Slot(variant as usize % 3);
            (0..3).map(Slot).filter(|slot| *slot != old).for_each(|slot| world.start(slot));
            (0..1 + variant % 4).for_each(|_| drop(world.await_service()));
            let (leader, _) = world.await_service();

            world.put_old_disk(old, &former);
            world.start(old);

            if variant % 3 != 0 {
                // The leader is lost before its tree has replaced the old one.
                let is_refusal_stored = |world: &World| {
                    world.servers[old.0]
                        .disk
                        .files()
                        .iter()
                        .any(|(path, _)| path.ends_with("quorate-refusal"))
                };
                world.wait_until("its history does not count", is_refusal_stored);
                world.crash(leader, Crash::Power);
                world.run_for_ms(3_000);
                world.start(leader);
            }

            world.await_service();
        });
    }
}
