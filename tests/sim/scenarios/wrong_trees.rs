//! Followers whose tree differs from the leader's, and that replace it by a snapshot while writes are outstanding.
//!
//! See also: the same fault at random moments (`outages`).

use super::run_scenario;
use crate::nemesis::Crash;
use crate::network::{Side, Slot};
use crate::queue::Micros;
use crate::tier::variants;
use crate::world::World;

impl World {
    /// Corrupts a follower's tree, and runs until the follower has applied a txn whose digest shows that.
    fn cause_digest_mismatch(&mut self, slot: Slot) {
        let delivered = self.observed.server(slot).delivered();
        self.corrupt_tree(slot);
        self.wait_until("the follower applies a txn", |world| {
            world.observed.server(slot).delivered() > delivered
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
