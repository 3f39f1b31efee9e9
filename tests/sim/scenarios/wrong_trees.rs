//! Members whose tree is wrong: it is overruled, rebuilt or replaced while writes are outstanding, and never spreads.
//!
//! See also: the same fault at random moments (`outages`).

use quorate_zab::effects::ServerState;

use super::{run_scenario, run_with_setup, setup_of};
use crate::nemesis::Crash;
use crate::network::{Side, Slot};
use crate::queue::Micros;
use crate::setup::Setup;
use crate::tier::variants;
use crate::tree_faults::{TREE_FAULTS, TreeFault};
use crate::world::World;

impl World {
    /// Corrupts a follower's tree, and runs until the follower has applied a txn whose digest shows that.
    fn cause_digest_mismatch(&mut self, slot: Slot) {
        let delivered = self.observed.server(slot).delivered();
        self.corrupt_tree(slot, TreeFault::Diverged);
        self.wait_until("the follower applies a txn", |world| {
            world.observed.server(slot).delivered() > delivered
        });
    }

    /// Corrupts the leader's tree between two txns. Returns the leader and the other servers.
    fn corrupt_leader(&mut self, fault: TreeFault) -> (Slot, Vec<Slot>) {
        let (leader, others) = self.await_service();
        self.wait_until("the leader has applied its log", |world| world.can_corrupt_tree(leader));
        self.corrupt_tree(leader, fault);
        (leader, others)
    }

    fn has_lost_vote(&self, slot: Slot) -> bool {
        self.observed.server(slot).durable.is_incomplete
    }

    /// Waits until all members serve the right tree, and checks that no snapshot has replaced the trees of `healthy`.
    fn assert_trees_kept(&mut self, healthy: &[Slot]) {
        self.wait_until("the trees are right", World::has_right_trees);
        self.await_service();
        for slot in healthy {
            let history = &self.observed.server(*slot).written;
            assert!(!history.was_incomplete, "digests: the right tree of {slot:?} was replaced");
        }
    }
}

#[test]
fn quorum_overrules_the_digests_of_its_leader() {
    for variant in variants(4) {
        for fault in [TreeFault::Diverged, TreeFault::Overwritten] {
            run_scenario("wrong leader", variant, |world| {
                let (_, others) = world.corrupt_leader(fault);
                world.assert_trees_kept(&others);
            });
        }
    }
}

/// Each start finds the wrong digest in its log, also that of the former leader, whose tree is then right again.
#[test]
fn dispute_survives_a_restart_of_all_members() {
    for variant in variants(4) {
        run_scenario("restart in a dispute", variant, |world| {
            let (leader, others) = world.corrupt_leader(TreeFault::Overwritten);
            world.wait_until("a follower has lost its vote", |world| {
                others.iter().any(|slot| world.has_lost_vote(*slot))
            });
            world.crash_all(Crash::Kill);
            others.iter().chain([&leader]).for_each(|slot| world.start(*slot));
            world.assert_trees_kept(&[]);
        });
    }
}

/// The leader loses its quorum, verifies its tree and restarts. Then it confirms the follower.
#[test]
fn corrupt_leader_and_one_follower_recover_without_the_third_member() {
    for variant in variants(4) {
        run_scenario("wrong leader of two", variant, |world| {
            let (leader, others) = world.await_service();
            world.crash(others[1], Crash::Kill);
            world.corrupt_leader(TreeFault::Overwritten);
            world.wait_until("the follower has lost its vote", |world| world.has_lost_vote(others[0]));
            world.wait_until("the leader is right again", |world| {
                world.invariants.digests.are_right(&[leader])
            });
            world.assert_trees_kept(&others[..1]);
        });
    }
}

#[test]
fn flipped_bit_on_the_leader_does_not_reach_a_new_disk() {
    for variant in variants(4) {
        run_scenario("flipped leader", variant, |world| {
            let (leader, others) = world.corrupt_leader(TreeFault::Flipped);
            let process = world.process(leader);
            world.wipe_disk(others[0]);
            world.wait_until("the leader restarts", |world| world.process(leader) != process);
            world.assert_trees_kept(&others[1..]);
        });
    }
}

/// No txn of that epoch shows the change, so the wrong tree may win the next election.
#[test]
fn wrong_tree_after_the_last_txn_of_an_epoch_does_not_spread() {
    for variant in variants(3) {
        for (fault, slot) in
            TREE_FAULTS.into_iter().flat_map(|fault| (0..3).map(move |slot| (fault, Slot(slot))))
        {
            let setup = Setup { epoch_txns_max: 60, ..setup_of(3, variant) };
            run_with_setup(setup, "wrong tree at an epoch's end", variant, |world| {
                world.wait_until("the last txn of an epoch is applied", |world| {
                    world.observed.server(slot).delivered().counter() == 60 && world.can_corrupt_tree(slot)
                });
                world.corrupt_tree(slot, fault);
                let others: Vec<Slot> = (0..3).map(Slot).filter(|other| *other != slot).collect();
                world.assert_trees_kept(&others);
            });
        }
    }
}

/// A run with random faults has only one wrong tree, so this tries more of them, with any membership and settings.
#[test]
fn any_wrong_tree_is_repaired_in_a_random_setup() {
    for variant in variants(32) {
        let setup = Setup::new(variant + 1);
        if setup.founders < 3 {
            continue;
        }
        run_with_setup(setup, "random wrong tree", variant, |world| {
            world.await_service();
            world.wait_until("all members serve", World::has_right_trees);
            let mut attempts = 0;
            while !world.corrupt_trees() {
                attempts += 1;
                assert!(
                    attempts < 10_000,
                    "the scenario never reaches the point where a tree can be changed"
                );
                world.run_for_ms(1);
            }
            world.assert_trees_kept(&[]);
        });
    }
}

/// The first snapshot may come from a leader whose own tree is wrong, so one is not always enough.
#[test]
fn second_digest_mismatch_gets_another_snapshot() {
    for variant in variants(4) {
        run_scenario("second mismatch", variant, |world| {
            for _ in 0..2 {
                let (_, others) = world.await_service();
                world.cause_digest_mismatch(others[0]);
                world.wait_until("the trees are right", World::has_right_trees);
            }
        });
    }
}

/// The follower's log is ahead of the leader's tree, which must not delay the snapshot.
#[test]
fn digest_mismatch_under_load_is_repaired_by_the_first_reconnect() {
    for variant in variants(6) {
        run_scenario("mismatch under load", variant, |world| {
            // The other disks are slow, so the follower's log is always ahead of the commits.
            let (leader, others) = world.await_service();
            let follower = others[0];
            world.servers[leader.0].sync_extra = Micros::of_ms(150);
            world.servers[others[1].0].sync_extra = Micros::of_ms(400);
            world.run_for_ms(500);

            world.cause_digest_mismatch(follower);
            world.run_for_ms(900);
            assert!(world.has_right_trees(), "liveness: the first reconnect brought no snapshot");
        });
    }
}

#[test]
fn snapshot_for_a_wrong_tree_drops_no_acknowledged_txn() {
    for variant in variants(6) {
        run_scenario("snapshot behind the log", variant, |world| {
            let (leader, others) = world.await_service();
            let follower = others[0];
            world.servers[follower.0].sync_extra = Micros::of_ms(50);
            world.servers[others[1].0].sync_extra = Micros::of_ms(500);
            world.run_for_ms(100);
            world.wait_until("the follower has txns behind its current batch", |world| {
                world.servers[follower.0].running.as_ref().is_some_and(|running| running.queued.len() > 1)
            });
            world.cut(vec![(others[1], leader)], Micros::of_ms(500));
            world.cause_digest_mismatch(follower);

            // The broken link makes the follower request the tree while its last txns lack a quorum.
            let running = world.servers[follower.0].running.as_ref().expect("the process runs");
            let links: Vec<(usize, Side)> = running.links.values().copied().collect();
            links.into_iter().for_each(|(number, _)| world.break_link(number));
            world.wait_until("no quorum has confirmed its tree, so it joins the leader", |world| {
                world.has_lost_vote(follower)
                    && matches!(world.status(follower), Some(ServerState::Joining(_)))
            });
            let (syncs, logged) = (world.syncs, world.observed.server(follower).written.last());
            world.wait_until("the leader synchronizes it", |world| world.syncs != syncs);

            let delivered = world.observed.server(leader).delivered();
            assert!(
                delivered < logged,
                "the scenario never reaches the point where {logged} is after {delivered}"
            );
            let record = &world.observed.server(follower).written;
            assert!(
                record.is_incomplete || record.last() >= logged,
                "durability: a follower that has logged {logged} votes with a snapshot of {delivered}"
            );

            // The leader must not count the acknowledgements of the old link. Its own disk may lose those txns.
            world.wait_until("the follower is complete", |world| {
                !world.observed.server(follower).durable.is_incomplete
            });
            world.crash(leader, Crash::Power);
            world.await_service();
        });
    }
}
