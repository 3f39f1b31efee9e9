//! Ensembles with too few complete disks for an election: recoveries by themselves and by `quorate recover`, and restores.
//!
//! In: a world with several histories. Out: the checks of `writer` and of `invariants::histories`.
//!
//! Invariants:
//! * a scenario that does not reach its point fails.
//!
//! See also: every kind of damage (`matrix`), the commands (`administrator`).

use quorate_base::{Epoch, ServerId};
use quorate_core::tree::Tree;
use quorate_zab::Reconfig;

use super::{run_with_setup, setup_with_histories};
use crate::administrator::recovery::RecoveryScope;
use crate::files::EmptyDisk;
use crate::links::VOTE_AGE_MAX;
use crate::matrix::stored_writes;
use crate::nemesis::Crash;
use crate::network::Slot;
use crate::queue::Micros;
use crate::request::Request;
use crate::setup::Setup;
use crate::tier::variants;
use crate::world::World;

const VOTERS: [Slot; 3] = [Slot(0), Slot(1), Slot(2)];
/// Number of variants of a scenario with random faults, and of one without.
const VARIANTS_WITH_FAULTS: u64 = 200;
const VARIANTS: u64 = 12;

/// Runs the variants of a scenario, in which a client has written. `change` adapts the setup.
fn run_variants(name: &str, count: u64, change: impl Fn(Setup) -> Setup, scenario: impl Fn(&mut World)) {
    for variant in variants(count) {
        run_with_setup(change(setup_with_histories(0, variant)), name, variant, |world| {
            // A founder without other members first waits for some.
            if world.setup.founders == 1 {
                world.run_for_ms(13_000);
            }

            // Until then a new connection repeats the notifications of the first election, with their empty disks.
            world.await_serving(&VOTERS);
            world.run_until(world.queue.now() + VOTE_AGE_MAX);
            world.add_writer(&VOTERS, 5);
            world.await_writes(20);
            scenario(world);
        });
    }
}

impl World {
    /// Returns a random voter, and the two others.
    fn some_voter(&mut self) -> (Slot, Vec<Slot>) {
        let one = VOTERS[self.rng.below(3) as usize];
        (one, VOTERS.into_iter().filter(|slot| *slot != one).collect())
    }

    fn epoch_of(&self, slot: Slot) -> Epoch {
        self.observed.server(slot).durable.epochs.current
    }

    fn voter_count(&self, slot: Slot) -> usize {
        self.replica(slot).map_or(0, |replica| replica.inspect().ensemble.voters().count())
    }

    /// Sends a reconfig that gives these servers a vote, through a new client of `via`.
    fn request_votes(&mut self, via: Slot, slots: &[Slot]) -> usize {
        self.await_serving(&[&[via], slots].concat());
        let admin = self.add_writer(&[via], 0);
        self.wait_until("the administrator has a session", |world| world.writers[admin].is_connected());
        let lines: Vec<String> = slots.iter().map(|slot| Setup::line(self.servers[slot.0].id)).collect();
        self.send_as_super(admin, &Request::Reconfig { joining: lines.join(","), leaving: String::new() });
        admin
    }

    /// Gives these servers a vote, and waits until all have the membership.
    fn add_voters(&mut self, via: Slot, slots: &[Slot]) {
        let count = self.voter_count(via) + slots.len();
        self.request_votes(via, slots);
        self.wait_until("they have votes", |world| {
            slots.iter().chain([&via]).all(|slot| world.voter_count(*slot) == count)
        });
    }

    /// Checks that these servers serve new writes, and have all acknowledged ones.
    fn check_members(&mut self, slots: &[Slot]) {
        self.add_writer(slots, 10);
        self.await_writes(5);
        self.assert_no_loss(slots);
    }

    /// Cuts the power of a voter at once or after some disk operations, or cuts it off.
    fn fault_of_voter(&mut self) {
        let (one, others) = self.some_voter();
        let ops = self.rng.below(60);
        match self.rng.below(4) {
            0 => self.crash(one, Crash::PowerInWrite),
            1 => self.separate(&[one], &others),
            _ => self.fail_after(one, ops),
        }
    }
}

/// The lost disks have had further epochs, whose zxids and membership versions must not be used again.
#[test]
fn recovery_by_itself_begins_above_the_epochs_of_lost_disks() {
    let with_newcomer = |setup| Setup { servers: 4, ..setup };
    run_variants("epoch jump", VARIANTS, with_newcomer, |world| {
        let (kept, lost) = world.some_voter();
        world.assert_no_loss(&VOTERS);
        world.end_writer(0);
        world.crash_each(&[kept, Slot(3)], Crash::Kill);
        for _ in 0..3 {
            world.crash_each(&lost, Crash::Kill);
            world.restart(&lost);
            world.await_serving(&lost);
        }

        let highest = world.epoch_of(lost[0]);
        lost.iter().for_each(|slot| world.empty_disk(*slot));
        world.restart(&[VOTERS.as_slice(), &[Slot(3)]].concat());
        world.check_members(&VOTERS);
        assert!(world.epoch_of(kept) > highest, "epochs: {} was used before", world.epoch_of(kept));
        world.add_voters(kept, &[Slot(3)]);
    });
}

#[test]
fn recovery_waits_for_the_command_if_an_observer_has_later_writes() {
    let with_observer = |setup| Setup { servers: 4, founders: 4, observers: 1, sync_limit_ticks: 5, ..setup };
    run_variants("observer ahead", VARIANTS, with_observer, |world| {
        let ((lagging, lost), observer) = (world.some_voter(), Slot(3));
        world.crash(lagging, Crash::Kill);
        world.await_writes(20);
        world.assert_no_loss(&[lost[0], lost[1], observer]);
        world.run_until(world.queue.now() + VOTE_AGE_MAX);
        world.end_writer(0);

        lost.iter().for_each(|slot| world.empty_disk(*slot));
        world.restart(&VOTERS);
        world.run_for_ms(5_000);
        assert!(world.leader().is_none(), "durability: the voters continue without the observer's writes");

        let all = [VOTERS.as_slice(), &[observer]].concat();
        world.run_named_command(&all, "", RecoveryScope::NamedDisk);
        world.check_members(&all);
    });
}

#[test]
fn recovery_by_itself_under_faults_keeps_acknowledged_writes() {
    run_variants(
        "faults in a recovery",
        VARIANTS_WITH_FAULTS,
        |setup| setup,
        |world| {
            let (kept, lost) = world.some_voter();
            world.assert_no_loss(&VOTERS);
            world.end_writer(0);
            world.crash(kept, Crash::Kill);
            lost.iter().for_each(|slot| world.empty_disk(*slot));

            world.add_writer(&VOTERS, 20);
            for _ in 0..2 {
                world.restart(&VOTERS);
                let (moment, span) = (world.rng.below(300), [50, 500, 3_000][world.rng.below(3) as usize]);
                world.run_for_ms(moment);
                world.fault_of_voter();
                world.run_for_ms(span);
            }
            world.restart(&VOTERS);
            world.check_members(&VOTERS);
        },
    );
}

#[test]
fn recover_is_completed_by_a_second_run_wherever_power_fails() {
    for ops in variants(60) {
        run_with_setup(setup_with_histories(0, ops), "power failure in recover", ops, |world| {
            world.add_writer(&VOTERS, 5);
            world.await_writes(20);
            world.assert_no_loss(&VOTERS);
            world.end_writer(0);
            let (kept, lost) = world.some_voter();
            lost.iter().for_each(|slot| world.empty_disk(*slot));
            world.crash(kept, Crash::Kill);

            world.servers[kept.0].disk.power_off_after(ops);
            let outcome = world.recover_from(&[kept]);
            assert!(outcome.is_ok() || ops < 59, "the scenario never reaches the end of the command");
            world.crash(kept, Crash::Power);

            // The machine boots, and starts the server before the administrator returns.
            world.start(kept);
            if !world.run_within(Micros::of_s(2), |world| world.is_serving(kept)) {
                world.recover_from(&[kept]).expect("the second run succeeds");
            }
            world.restart(&VOTERS);
            world.add_voters(kept, &lost);
            world.check_members(&VOTERS);
        });
    }
}

#[test]
fn lost_members_that_return_after_a_recovery_elect_no_second_leader() {
    run_variants(
        "lost members return",
        VARIANTS,
        |setup| setup,
        |world| {
            let (kept, lost) = world.some_voter();
            world.assert_no_loss(&VOTERS);
            world.end_writer(0);
            world.crash_all(Crash::Power);
            world.recover_from(&[kept]).expect("the recovery succeeds");
            world.start(kept);
            world.add_writer(&[kept], 50);
            world.await_writes(5);

            // Nobody can change the configuration on a lost machine.
            world.setup.reconfig = Reconfig::Disabled;
            for slot in &lost {
                world.start(*slot);
                world.run_for_ms(3_000);
            }
            assert!(
                world.leader_of(&lost).is_none(),
                "leadership: the lost members have a leader of their own"
            );

            world.setup.reconfig = Reconfig::Enabled;
            world.crash_each(&lost, Crash::Kill);
            world.restart(&lost);
            world.add_voters(kept, &lost);
            world.check_members(&VOTERS);
        },
    );
}

#[test]
fn disk_that_is_lost_during_a_reconfig_does_not_block_the_election() {
    let alone = |setup| Setup { founders: 1, ..setup };
    run_variants("lost in a reconfig", VARIANTS, alone, |world| {
        let [founder, newcomer, _] = VOTERS;
        let admin = world.request_votes(founder, &[newcomer]);
        world.wait_until("the founder proposes the reconfig", |world| {
            world.observed.server(founder).written.txns.last().is_some_and(|txn| txn.ensemble().is_some())
        });
        world.empty_disk(newcomer);
        world.end_writer(admin);
        world.wait_until("the founder has no quorum", |world| world.leader().is_none());

        if world.rng.below(2) == 0 {
            world.crash(founder, Crash::Kill);
        }
        world.restart(&VOTERS);
        world.check_members(&VOTERS);
    });
}

/// Its configuration cannot be written, so it still names no other member.
#[test]
fn founder_with_a_new_disk_joins_the_ensemble_that_has_grown() {
    let alone = |setup| Setup { founders: 1, ..setup };
    run_variants("new disk after growth", VARIANTS, alone, |world| {
        let [founder, others @ ..] = VOTERS;
        world.add_voters(founder, &others);
        world.writers.iter_mut().for_each(|writer| writer.servers = others.into());
        world.empty_disk(founder);
        assert_eq!(world.servers[founder.0].empty_disk, EmptyDisk::AsksPeers);
        world.await_writes(5);

        // The others reach it only after the longest pause between their dials.
        let routes = world.routes(|from, to| from == founder || to == founder);
        world.cut(routes, Micros::of_s(10));
        world.start(founder);
        assert!(
            !world.run_within(Micros::of_s(10), |world| world.is_serving(founder)),
            "it serves an empty tree"
        );
        world.wait_until("it follows", |world| world.voter_count(founder) == 3 && world.is_serving(founder));
        assert!(world.replica(others[0]).is_some_and(|it| it.inspect().ensemble.is_voter(ServerId(1))));
        world.check_members(&VOTERS);
    });
}

#[test]
fn member_that_missed_a_restore_joins_and_keeps_its_files() {
    run_variants(
        "restore",
        VARIANTS,
        |setup| setup,
        |world| {
            let (forgotten, restored) = world.some_voter();
            world.assert_no_loss(&VOTERS);
            let backup = world.replica(forgotten).expect("it serves").service().tree.read(Tree::clone);
            let later = world.add_writer(&VOTERS, 5);
            world.await_writes(20);
            world.assert_no_loss(&VOTERS);
            world.end_writers();

            world.crash_all(Crash::Kill);
            restored.iter().for_each(|slot| world.restore_backup(*slot, &backup));
            world.restart(&restored);
            if world.rng.below(2) == 0 {
                world.await_serving(&restored);
            }
            world.start(forgotten);
            world.add_writer(&VOTERS, 10);
            world.await_writes(5);

            let (missing, stored) = (world.settle(&VOTERS), stored_writes(world, &[forgotten]));
            assert!(!missing.is_empty(), "the backup is not restored");
            let wrong = missing.iter().find(|write| write.0 != later || !stored.contains(write));
            assert!(wrong.is_none(), "durability: {wrong:?} is in the backup, or no longer in any file");
        },
    );
}

#[test]
fn member_that_missed_two_recoveries_joins_the_sole_voter() {
    run_variants(
        "two recoveries",
        VARIANTS,
        |setup| setup,
        |world| {
            let (kept, lost) = world.some_voter();
            world.assert_no_loss(&VOTERS);
            world.end_writer(0);
            world.crash_all(Crash::Power);
            world.recover_from(&[kept]).expect("the first recovery succeeds");
            world.restart(&[kept, lost[0]]);
            world.add_voters(kept, &lost[..1]);

            // The second disk knows the first history only from its leader.
            world.check_members(&[kept, lost[0]]);
            world.end_writers();
            world.crash_all(Crash::Kill);
            world.recover_from(&lost[..1]).expect("the second recovery succeeds");
            world.restart(&lost);
            world.check_members(&lost);
        },
    );
}

#[test]
fn applied_txns_are_set_aside_after_a_rolled_back_disk_has_voted() {
    // With fewer txns in memory, the leader would send a snapshot with a later zxid.
    let with_long_tail = |setup| Setup { commit_log_count: 500, ..setup };
    run_variants("rolled-back disk", VARIANTS, with_long_tail, |world| {
        let (witness, others) = world.some_voter();
        world.crash_each(&others, Crash::Kill);
        let copy = world.servers[others[0].0].disk.copy(1);
        world.start(others[0]);
        world.await_writes(30);
        world.assert_no_loss(&[witness, others[0]]);
        world.end_writers();

        world.crash_all(Crash::Kill);
        world.empty_disk(others[0]);
        world.servers[others[0].0].disk = copy;
        world.restart(&others);
        world.await_serving(&others);
        world.start(witness);

        let (missing, stored) = (world.settle(&VOTERS), stored_writes(world, &[witness]));
        assert!(!missing.is_empty(), "the scenario loses no write");
        let erased = missing.iter().find(|write| !stored.contains(write));
        assert!(erased.is_none(), "durability: {erased:?} was applied, and is no longer in any file");
    });
}
