//! Disks that were emptied, replaced or damaged: who may vote, and which history the ensemble continues with.
//!
//! In: ensembles of three in which several disks have lost data. Out: no committed txn is lost, and a leader is elected
//! whenever the remaining disks allow it.
//!
//! See also: whole servers with real files (`tests/sim`).

use super::*;
use crate::waiting::{Awaited, ElectionObstacle, Waiting};
use quorate_base::DiskCondition;

const ALL: [i64; 3] = [1, 2, 3];

/// Stops three servers. Server 1 lacks the newest txns, since it was stopped first, and 3 has a snapshot if `snapshot_after`
/// names one of these txns. Returns the last committed txn.
fn stopped_with_one_behind(seed: u64, snapshot_after: Option<u64>) -> (World, Zxid) {
    let mut world = World::started(seed, &ALL, &[]);
    world.must_ask_peers = true;
    world.settle(&ALL, 5_000);
    assert_eq!(world.leader(), Some(id(3)));
    world.crash(id(1), Crash::Kill);
    for turn in 0..60 {
        world.propose();
        world.run(STEP);
        if Some(turn) == snapshot_after {
            world.snapshot(id(3));
        }
    }
    world.run(200);
    let committed = world.canon.last().expect("txns were committed").0;
    world.crash(id(2), Crash::Kill);
    world.crash(id(3), Crash::Kill);
    (world, committed)
}

fn last_of(world: &World, n: i64) -> Zxid {
    world.nodes[&id(n)].disk.last()
}

/// The disk of 2 was replaced. The leader sends it a snapshot and then the txns after it; power fails in between.
#[test]
fn partially_synced_disk_has_no_vote() {
    let mut cases = 0;
    for seed in 0..200 {
        let (mut world, committed) = stopped_with_one_behind(seed, Some(30));
        world.nodes.get_mut(&id(2)).expect("a node").disk = Disk::blank();
        world.nodes.get_mut(&id(2)).expect("a node").sync_max = 60;
        world.nodes.get_mut(&id(1)).expect("a node").sync_max = 200;
        [3, 1, 2].into_iter().for_each(|n| world.start(id(n)));
        let is_in_part = |world: &World| {
            let has_tree = !world.nodes[&id(2)].disk.snapshot.is_empty();
            has_tree && last_of(world, 2) < committed && last_of(world, 1) < committed
        };
        let end = world.now + 4_000;
        while world.now < end && !is_in_part(&world) {
            world.run(STEP);
        }
        ALL.into_iter().for_each(|n| world.crash(id(n), Crash::PowerLoss));
        if !is_in_part(&world) {
            continue;
        }
        cases += 1;
        // 3 has the only copy of the last txns.
        world.start(id(1));
        world.start(id(2));
        world.run(8_000);
        assert_eq!(world.leader(), None, "seed {seed}:\n{}", world.trace.join("\n"));
        world.start(id(3));
        world.settle(&ALL, 20_000);
        assert!(world.canon.iter().any(|(zxid, _)| *zxid == committed));
        if cases == 5 {
            return;
        }
    }
    panic!("only {cases} cases");
}

#[test]
fn emptied_disk_does_not_vote_while_a_server_with_data_is_known() {
    let (mut world, committed) = stopped_with_one_behind(7, None);
    world.nodes.get_mut(&id(2)).expect("a node").disk = Disk::default();
    world.start(id(1));
    world.start(id(2));
    world.run(10_000);
    assert_eq!(world.leader(), None, "{}", world.trace.join("\n"));
    assert_eq!(world.zab(id(2)).inspect().missing, [id(3)]);
    world.start(id(3));
    world.settle(&ALL, 5_000);
    assert!(world.canon.iter().any(|(zxid, _)| *zxid == committed));
}

/// 2 was emptied, and 3 has this condition: only 1 is complete, and it lacks txns that 3 still has.
fn stopped_with_one_complete_disk(condition: DiskCondition) -> (World, Zxid) {
    let (mut world, committed) = stopped_with_one_behind(9, None);
    world.nodes.get_mut(&id(2)).expect("a node").disk = Disk::blank();
    world.nodes.get_mut(&id(3)).expect("a node").disk.state.condition = condition;
    (world, committed)
}

#[test]
fn members_wait_for_a_command_if_the_latest_txns_are_on_a_damaged_disk() {
    for (condition, best) in
        [(DiskCondition::Incomplete, 3), (DiskCondition::Damaged, 3), (DiskCondition::WrongTree, 1)]
    {
        let (mut world, _) = stopped_with_one_complete_disk(condition);
        ALL.into_iter().for_each(|n| world.start(id(n)));
        world.run(30_000);
        assert_eq!(world.leader(), None, "{condition}");
        for n in ALL {
            assert_eq!(server_to_recover(&mut world, n), Some(id(best)), "{condition}");
        }
    }
}

#[test]
fn waiting_members_name_the_disk_with_the_most_usable_txns() {
    let (mut world, committed) = stopped_with_one_behind(9, None);
    world.nodes.get_mut(&id(1)).expect("a node").disk = Disk::blank();
    world.nodes.get_mut(&id(2)).expect("a node").disk.log.pop_back();
    let damaged = &mut world.nodes.get_mut(&id(3)).expect("a node").disk;
    damaged.log.truncate(5);
    (damaged.state.condition, damaged.reached) = (DiskCondition::Damaged, committed);

    ALL.into_iter().for_each(|n| world.start(id(n)));
    world.run(30_000);
    assert_eq!(server_to_recover(&mut world, 3), Some(id(2)));
}

/// Returns the server on which server `n` awaits the command.
fn server_to_recover(world: &mut World, n: i64) -> Option<ServerId> {
    let Waiting::NoElection { obstacle, .. } = world.zab(id(n)).inspect().waiting? else { return None };
    let ElectionObstacle::TooFewDisks { awaited: Awaited::Command { best, .. }, .. } = obstacle else {
        return None;
    };
    Some(best)
}

#[test]
fn without_a_quorum_of_complete_disks_the_best_history_wins_once_all_have_reported() {
    let (mut world, committed) = stopped_with_one_complete_disk(DiskCondition::Complete);
    world.nodes.get_mut(&id(1)).expect("a node").disk.state.condition = DiskCondition::Damaged;
    world.start(id(1));
    world.start(id(2));
    world.run(10_000);
    assert_eq!(world.leader(), None, "3 has not reported");
    world.start(id(3));
    world.settle(&ALL, 20_000);
    assert_eq!(world.leader(), Some(id(3)));
    assert!(world.canon.iter().any(|(zxid, _)| *zxid == committed));
    assert!(world.zab(id(3)).epochs().current > Epoch(1_000), "above every zxid that a client may have seen");
    // From here on all disks are complete again, and any two of them are enough.
    world.crash(id(3), Crash::PowerLoss);
    world.settle(&[1, 2], 10_000);
}

#[test]
fn empty_disks_alone_never_continue_an_ensemble_without_permission() {
    let mut world = World::new(3, &ensemble(&ALL, &[]));
    for n in ALL {
        world.add(id(n), Disk::blank());
        world.start(id(n));
    }
    world.run(20_000);
    assert_eq!(world.leader(), None);
}

/// Lets servers find that their trees differ from the leader's.
fn find_mismatch(world: &mut World, servers: &[i64]) {
    for n in servers {
        let now = world.clock();
        world.zab(id(*n)).on_digest_mismatch(now);
        world.perform(id(*n));
    }
}

#[test]
fn followers_that_need_a_snapshot_keep_their_votes() {
    for (others, later) in [(vec![1, 2], 0), (vec![1, 2], 3), (vec![1], 0)] {
        let mut world = World::started(41, &ALL, &[]);
        world.settle(&ALL, 5_000);
        (0..5).for_each(|_| assert!(world.propose().is_some()));
        world.run(200);
        if others.len() == 1 {
            world.crash(id(2), Crash::Kill);
            world.settle(&[1, 3], 5_000);
        }
        find_mismatch(&mut world, &others);
        (0..later).for_each(|_| _ = world.propose());
        let up: Vec<i64> = ALL.into_iter().filter(|n| world.is_up(id(*n))).collect();
        let took = world.settle(&up, 5_000);
        assert!(took < 3_000, "{others:?} {later}: {took} ms");
        let installed = world.trace.iter().filter(|line| line.contains("installs")).count();
        assert!(installed >= others.len(), "{others:?} {later}: {}", world.trace.join("\n"));
    }
}
