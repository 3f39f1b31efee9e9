//! Servers at rest release the txns that they keep for learners, unless one may need them.

use super::*;

/// What stays with a `commitLogCount` of 1.
const KEPT_BYTES: usize = 4 << 10;

/// Starts three voters, of which 3 leads, and these observers, which followers serve.
fn started(observers: &[i64]) -> World {
    let mut world = World::new(22, &ensemble(&[1, 2, 3], observers));
    (world.keep, world.observer_bytes_max) = (1, Some(1 << 20));
    let all = [&[1, 2, 3], observers].concat();
    for n in &all {
        world.add(id(*n), Disk::default());
        world.start(id(*n));
    }
    world.settle(&all, 5_000);
    world.nodes.values_mut().flat_map(|node| &mut node.zab).for_each(|zab| zab.set_retained_bytes(u64::MAX));
    world
}

fn write_and_rest(world: &mut World) {
    for _ in 0..400 {
        world.propose();
    }
    world.run(5_000);
}

fn has_released(world: &mut World, n: i64) -> bool {
    (KEPT_BYTES - 100..=KEPT_BYTES).contains(&world.zab(id(n)).kept_bytes())
}

#[test]
fn leader_at_rest_keeps_txns_until_an_absent_voter_has_its_diff() {
    let mut world = started(&[]);
    world.crash(id(1), Crash::Kill);
    write_and_rest(&mut world);
    assert!(has_released(&mut world, 2) && !has_released(&mut world, 3));

    world.trace.clear();
    world.start(id(1));
    world.settle(&[1, 2, 3], 5_000);
    assert!(!world.trace.iter().any(|line| line.starts_with("s1 installs")), "{:?}", world.trace);
    world.run(4_000);
    assert!(has_released(&mut world, 3));
}

#[test]
fn observer_master_at_rest_keeps_txns_for_a_lost_observer() {
    let mut world = started(&[4]);
    world.run(STEP);
    world.crash(id(4), Crash::Kill);
    write_and_rest(&mut world);
    assert_ne!(has_released(&mut world, 1), has_released(&mut world, 2));
}
