//! Two ensembles with the same server ids on one network, whose addresses move from one to the other.
//!
//! In: a live ensemble, and another one with later epochs and a later membership. Out: the checks of `writer` on both, and
//! those of `invariants::histories` on the live one.
//!
//! Invariants:
//! * no server loses its vote, its history or its membership.
//!
//! See also: the addresses (`peers`), a disk of an earlier ensemble (`foreign_disks`).

use quorate_base::{DiskCondition, Lineage, Zxid};
use quorate_core::tree::Tree;
use quorate_zab::Reconfig;

use super::{run_with_setup, setup_with_histories};
use crate::links::VOTE_AGE_MAX;
use crate::nemesis::Crash;
use crate::network::Slot;
use crate::request::Request;
use crate::setup::Setup;
use crate::tier::variants;
use crate::world::World;

const OTHER: [Slot; 3] = [Slot(0), Slot(1), Slot(2)];
const LIVE: [Slot; 3] = [Slot(3), Slot(4), Slot(5)];

/// Runs a scenario in which the other ensemble was restored from a backup of the live one.
fn run_variants(name: &str, count: u64, scenario: impl Fn(&mut World)) {
    for variant in variants(count) {
        let reconfig = if variant % 4 == 1 { Reconfig::Disabled } else { Reconfig::Enabled };
        let has_ensemble_ids = variant % 4 == 3;
        let setup = Setup { neighbours: 3, has_ensemble_ids, reconfig, ..setup_with_histories(0, variant) };
        run_with_setup(setup, name, variant, |world| {
            // Both ensembles use the same zxids.
            world.invariants.histories.iter_mut().for_each(|histories| histories.ignore_source());
            world.write_through(&LIVE);
            world.restore_other_ensemble();
            world.run_until(world.queue.now() + VOTE_AGE_MAX);
            scenario(world);
        });
    }
}

impl World {
    fn restore_other_ensemble(&mut self) {
        let backup = self.replica(LIVE[0]).expect("it serves").service().tree.read(Tree::clone);
        OTHER.iter().for_each(|slot| self.restore_backup(*slot, &backup));
        self.restart(&OTHER);
        self.write_through(&OTHER);

        if self.setup.reconfig == Reconfig::Enabled {
            let admin = self.add_writer(&OTHER, 0);
            self.wait_until("the administrator has a session", |world| world.writers[admin].is_connected());
            let joining = "server.9=s9:2888:3888:observer;s9:2181".to_owned();
            self.send_as_super(admin, &Request::Reconfig { joining, leaving: String::new() });
            self.wait_until("the other membership is later", |world| {
                OTHER.iter().all(|slot| world.identity(*slot).2 > backup.zxid())
            });
            self.end_writer(admin);
        }
    }

    /// Writes through these servers, and checks that they have every write that their ensemble has acknowledged.
    fn write_through(&mut self, slots: &[Slot]) {
        self.end_writers();
        self.add_writer(slots, 5);
        self.await_writes(10);

        let missing = self.settle(slots);
        let ensemble = |slots: &[Slot]| self.servers[slots[0].0].ensemble;
        let lost = missing.iter().find(|write| ensemble(&self.writers[write.0].servers) == ensemble(slots));
        assert!(lost.is_none(), "durability: {slots:?} lack {lost:?}");
        self.end_writers();
    }

    /// Returns the condition of a running server's disk, its history, and the version of its membership.
    fn identity(&self, slot: Slot) -> (DiskCondition, Option<Lineage>, Zxid) {
        let status = self.replica(slot).expect("it runs").inspect();
        (status.zab.disk.condition, status.zab.lineage, status.ensemble.version)
    }

    /// Plays `story`, puts all addresses back, and checks that it has changed neither ensemble.
    fn assert_unchanged_by(&mut self, story: impl FnOnce(&mut World)) {
        let identities = |world: &World| [OTHER, LIVE].map(|slots| slots.map(|slot| world.identity(slot)));
        let before = identities(self);
        story(self);

        self.network.moved.clear();
        self.restart(&[OTHER, LIVE].concat());
        assert_eq!(identities(self), before, "durability: a stranger has changed a disk");
        self.write_through(&LIVE);
        self.write_through(&OTHER);
    }

    /// Stops a live member, and gives its address to the other ensemble. Returns the remaining members.
    fn reuse_address(&mut self) -> Vec<Slot> {
        let dead = self.rng.below(3) as usize;
        self.crash(LIVE[dead], Crash::Kill);
        self.move_address(&LIVE, LIVE[dead], OTHER[dead]);
        LIVE.into_iter().filter(|slot| *slot != LIVE[dead]).collect()
    }
}

#[test]
fn restore_drill_on_the_address_of_a_dead_member_changes_nothing() {
    run_variants("restore drill", 12, |world| {
        world.assert_unchanged_by(|world| {
            let rest = world.reuse_address();
            world.write_through(&rest);

            // Both ensembles elect at the same time.
            world.crash_all(Crash::Kill);
            world.restart(&[&OTHER, rest.as_slice()].concat());
            world.write_through(&rest);
        });
    });
}

#[test]
fn addresses_that_move_between_two_ensembles_under_faults_change_nothing() {
    run_variants("moving addresses", 100, |world| {
        world.assert_unchanged_by(|world| {
            let all = [OTHER, LIVE].concat();
            for _ in 0..8 {
                world.end_writers();
                for (own, other) in [(LIVE, OTHER), (OTHER, LIVE)] {
                    world.add_writer(&own, 50);

                    let index = world.rng.below(3) as usize;
                    let holder = if world.rng.below(3) == 0 { own[index] } else { other[index] };
                    let dialers: Vec<Slot> = own.into_iter().filter(|_| world.rng.below(3) > 0).collect();
                    world.move_address(&dialers, own[index], holder);
                }

                let stopped: Vec<Slot> = all.iter().copied().filter(|_| world.rng.below(3) == 0).collect();
                let (down_ms, up_ms) = (world.rng.below(600), world.rng.below(1_200));
                world.crash_each(&stopped, Crash::Power);
                world.run_for_ms(down_ms);
                world.restart(&all);
                world.run_for_ms(up_ms);
            }
        });
    });
}

#[test]
fn member_that_reaches_only_a_stranger_names_a_command_that_works() {
    run_variants("only a stranger", 8, |world| {
        let rest = world.reuse_address();
        world.write_through(&rest);
        world.crash(rest[1], Crash::Kill);
        world.wait_until("it names the command", |world| world.advises_recovery(rest[0]));

        // The address is corrected first, and the command asks for this setting.
        world.network.moved.clear();
        world.setup.reconfig = Reconfig::Enabled;
        world.run_until(world.queue.now() + VOTE_AGE_MAX);
        world.recover_from(&rest[..1]).expect("the recovery succeeds");
        world.start(rest[0]);
        world.write_through(&rest[..1]);
    });
}

#[test]
fn foreign_disk_with_a_later_epoch_does_not_outvote_a_quorum() {
    run_variants("foreign disk at the start", 12, |world| {
        world.write_through(&LIVE);
        world.crash_all(Crash::Kill);
        world.empty_disk(LIVE[0]);
        world.servers[LIVE[0].0].disk = world.servers[OTHER[0].0].disk.copy(1);
        world.restart(&LIVE);
        world.write_through(&LIVE[1..]);
    });
}
