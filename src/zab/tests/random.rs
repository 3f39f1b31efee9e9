//! Random schedules of faults: no committed txn is lost, and the cluster serves once the faults stop.
//!
//! In: seeds. Out: a panic that names the seed.
//!
//! Invariants:
//! * one seed gives one run.
//!
//! See also: the whole server over its real files (`tests/sim`).

use super::*;

/// Returns the number of seeds per test.
fn seeds() -> u64 {
    crate::tier::pick(16, 150)
}

/// Injects a random fault or change.
fn misfortune(world: &mut World, all: &[i64]) {
    let victim = id(all[world.rng.below(all.len() as u64) as usize]);
    match world.rng.below(100) {
        0..=9 => {
            fall(world, all);
        }
        10..=29 => {
            if world.is_up(victim) {
                let end = an_end(world);
                world.crash(victim, end);
            } else {
                world.start(victim);
            }
        }
        30..=44 => {
            let side: Vec<ServerId> =
                all.iter().filter(|_| world.rng.per_mille(500)).map(|n| id(*n)).collect();
            world.split(&side);
        }
        45..=49 => {
            let other = id(all[world.rng.below(all.len() as u64) as usize]);
            if other != victim {
                world.cut.insert((victim, other));
            }
        }
        50..=64 => world.heal(),
        65..=69 => {
            let links: Vec<LinkId> = world.links.keys().copied().collect();
            if let Some(link) = links.get(world.rng.below(links.len() as u64) as usize) {
                world.break_link(*link);
            }
        }
        70..=79 => {
            let _ = world.transfer(victim);
        }
        80..=86 => world.snapshot(victim),
        87..=92 => {
            let change = random_change(world, all);
            let _ = world.reconfigure(&change);
        }
        _ => {
            world.delay_max = 1 + 40 * world.rng.below(4);
            let slow = 2 + 100 * world.rng.below(4);
            world.nodes.get_mut(&victim).expect("a node").sync_max = slow;
        }
    }
}

/// Stops the leader while its proposals are in flight, perhaps before they reach its own disk or a disconnected
/// follower. The two may then form a partition without the other servers.
fn fall(world: &mut World, all: &[i64]) {
    let Some(leader) = world.leader() else { return };
    let follower = id(all[world.rng.below(all.len() as u64) as usize]);
    if world.rng.per_mille(500) {
        world.cut.insert((leader, follower));
    }
    if world.rng.per_mille(500) {
        world.nodes.get_mut(&leader).expect("a node").sync_max = 2_000;
    }
    for _ in 0..3 {
        world.propose();
    }
    let pause = world.rng.below(300);
    world.run(pause);
    if world.rng.per_mille(500) {
        world.split(&[leader, follower]);
        world.cut.remove(&(leader, follower));
    }
    let end = an_end(world);
    world.crash(leader, end);
    if world.rng.per_mille(700) {
        world.start(leader);
    }
}

fn an_end(world: &mut World) -> Crash {
    if world.rng.per_mille(450) { Crash::PowerLoss } else { Crash::Kill }
}

fn random_change(world: &mut World, all: &[i64]) -> ReconfigChange {
    let n = all[world.rng.below(all.len() as u64) as usize];
    let role = if world.rng.per_mille(600) { "participant" } else { "observer" };
    let joining = Some(format!("server.{n}=h{n}:2888:3888:{role};h{n}:2181"));
    if world.rng.per_mille(300) {
        return ReconfigChange { joining: None, leaving: Some(n.to_string()), members: None };
    }
    ReconfigChange { joining, leaving: None, members: None }
}

/// The members: ids from 1, voters first.
#[derive(Clone, Copy, Debug)]
struct Size {
    voters: i64,
    /// They sync from followers.
    observers: i64,
}

impl Size {
    fn of(voters: i64) -> Size {
        Size { voters, observers: 0 }
    }
}

fn live(seed: u64, size: Size, changes: Reconfig) -> World {
    let all: Vec<i64> = (1..=size.voters + size.observers).collect();
    let (voters, observers) = all.split_at(size.voters as usize);
    let mut world = World::new(seed, &ensemble(voters, observers));
    world.reconfig = changes;
    world.observer_bytes_max = (size.observers > 0).then_some(2_000);
    world.keep = [0, 3, 20, 500][(seed % 4) as usize];
    world.held = [0, 200, 2_000, 1 << 20][(seed / 4 % 4) as usize];
    for n in &all {
        world.add(id(*n), Disk::default());
        world.start(id(*n));
    }
    world.run(1_000);
    for _ in 0..60 {
        misfortune(&mut world, &all);
        for _ in 0..world.rng.below(6) {
            for _ in 0..world.rng.below(4) {
                world.propose();
            }
            let pause = world.rng.below(400);
            world.run(pause);
        }
    }
    world.heal();
    world.delay_max = 3;
    for n in &all {
        world.nodes.get_mut(&id(*n)).expect("a node").sync_max = 4;
        if !world.is_up(id(*n)) {
            world.start(id(*n));
        }
    }
    // Broken links are noticed within 3 s. Then the cluster has three times initLimit.
    world.run(3_000);
    world.run_until(3 * 10 * TICK, |world| world.leader().is_some());
    world.settle(&all, 3 * 10 * TICK);
    for payload in &world.answered {
        assert!(world.payload_is_committed(payload), "an answered write is missing");
    }
    world
}

fn with_seed(seed: u64, size: Size, changes: Reconfig) -> World {
    let run = std::panic::catch_unwind(|| live(seed, size, changes));
    run.unwrap_or_else(|cause| {
        eprintln!("seed {seed}, {size:?}");
        std::panic::resume_unwind(cause)
    })
}

#[test]
fn three_voters_lose_no_committed_txn() {
    let worlds = (0..seeds()).map(|seed| with_seed(seed, Size::of(3), Reconfig::Disabled));
    let (elections, committed) =
        worlds.fold((0, 0), |sum, world| (sum.0 + world.elections, sum.1 + world.canon.len()));
    assert!(
        elections as u64 > seeds() * 10 / 3 && committed as u64 > seeds() * 100 / 3,
        "{elections} elections, {committed} commits"
    );
}

#[test]
fn five_voters_lose_no_committed_txn() {
    for seed in 0..seeds() / 2 {
        with_seed(1_000 + seed, Size::of(5), Reconfig::Disabled);
    }
}

#[test]
fn reconfigs_lose_no_committed_txn() {
    for seed in 0..seeds() {
        with_seed(2_000 + seed, Size::of(4), Reconfig::Enabled);
    }
}

/// Observers must get every committed txn and no other, whichever member they sync from.
#[test]
fn observer_masters_lose_no_committed_txn() {
    let size = Size { voters: 3, observers: 2 };
    let learned = |world: &World| {
        let sources = [4, 5].map(|n| world.nodes[&id(n)].zab.as_ref().and_then(|zab| zab.inspect().source));
        sources.iter().flatten().filter(|source| Some(**source) != world.leader()).count()
    };
    let changes = |seed: u64| if seed.is_multiple_of(3) { Reconfig::Enabled } else { Reconfig::Disabled };
    let behind: usize = (0..seeds()).map(|seed| learned(&with_seed(3_000 + seed, size, changes(seed)))).sum();
    assert!(behind > seeds() as usize, "{behind} observers ended behind a follower");
}

#[test]
fn same_seed_gives_the_same_run() {
    for seed in 0..5 {
        let run = || with_seed(seed, Size { voters: 3, observers: 1 }, Reconfig::Enabled).trace;
        assert_eq!(run(), run());
    }
}
