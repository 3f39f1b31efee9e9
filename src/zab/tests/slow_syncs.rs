//! Disks on which every sync is slow, and a write takes as many syncs as it does in `storage`.

use super::*;
use quorate_base::Write;

/// `initLimit`, `syncLimit` and the duration of a sync in ms. With a tick of 2 s, the syncs would take ten times as long.
const CASES: [(u64, u64, u64); 4] = [(10, 5, 200), (10, 5, 300), (5, 2, 80), (5, 2, 140)];
/// A time that no test reaches.
const NEVER: u64 = u64::MAX / 4;

/// Three voters, whose disks this type performs in place of [`World`].
struct SlowEnsemble {
    world: World,
    disks: BTreeMap<ServerId, SlowDisk>,
    leader: ServerId,
    followers: [ServerId; 2],
}

#[derive(Default)]
struct SlowDisk {
    sync_ms: u64,
    /// Whether the next append ends the log file, and begins another one.
    is_rolling: bool,
    batch: Option<Batch>,
}

struct Batch {
    write_count: usize,
    /// The syncs that remain: those of new files come first.
    new_file_syncs: u64,
    log_syncs: u64,
    sync_started: u64,
}

impl SlowEnsemble {
    fn new((init_limit, sync_limit, sync_ms): (u64, u64, u64)) -> SlowEnsemble {
        let mut world = World::started(1, &[1, 2, 3], &[]);
        world.settle(&[1, 2, 3], 5_000);
        world.run(TICK);
        world.trace.clear();

        for node in world.nodes.values_mut() {
            (node.busy_until, node.install_ms) = (NEVER, NEVER);
            let settings = &mut node.zab.as_mut().expect("it is up").ctx.settings;
            (settings.init_limit_ticks, settings.sync_limit_ticks) = (init_limit, sync_limit);
            settings.leader_silence_max = Millis(TICK);
        }
        let disks =
            world.nodes.keys().map(|node| (*node, SlowDisk { sync_ms, ..SlowDisk::default() })).collect();
        let leader = world.leader().expect("it has settled");
        SlowEnsemble { world, disks, leader, followers: [id(leader.0 % 3 + 1), id((leader.0 + 1) % 3 + 1)] }
    }

    fn disk(&mut self, node: ServerId) -> &mut SlowDisk {
        self.disks.get_mut(&node).expect("a node")
    }

    fn roll_all(&mut self) {
        self.disks.values_mut().for_each(|disk| disk.is_rolling = true);
    }

    /// Advances the time until `holds` returns true. Returns how long that took, in ms.
    fn run_until(&mut self, holds: impl Fn(&World) -> bool) -> u64 {
        let start = self.world.now;
        while !holds(&self.world) {
            assert!(self.world.now < start + 100 * TICK, "never:\n{}", self.world.trace.join("\n"));
            for (node, disk) in &mut self.disks {
                disk.work(&mut self.world, *node);
            }
            self.world.run(STEP);
        }
        self.world.now - start
    }

    fn run(&mut self, span: u64) {
        let end = self.world.now + span;
        self.run_until(|world| world.now >= end);
    }

    /// Commits two txns, of which the second arrives during the batch of the first.
    fn write_twice(&mut self) {
        self.world.propose().expect("there is a leader");
        self.run(2 * STEP);
        let zxid = self.world.propose().expect("there is a leader");
        let has_txn = |node: &Node| node.zab.is_none() || node.disk.holds(zxid);
        self.run_until(|world| world.nodes.values().all(has_txn));
        self.run(TICK);
        assert_eq!(self.world.canon.last().map(|(last, _)| *last), Some(zxid));
    }

    fn count(&self, event: &str) -> usize {
        self.world.trace.iter().filter(|line| line.contains(event)).count()
    }
}

impl SlowDisk {
    /// Completes a sync if its time is over, and begins the next batch.
    fn work(&mut self, world: &mut World, node: ServerId) {
        if let Some(batch) = self.batch.as_mut().filter(|it| world.now >= it.sync_started + self.sync_ms) {
            batch.sync_started = world.now;
            if batch.new_file_syncs > 0 {
                batch.new_file_syncs -= 1;
                world.step(node, Input::DiskProgress);
            } else {
                batch.log_syncs -= 1;
            }
        }

        if let Some(batch) = self.batch.take_if(|batch| batch.new_file_syncs + batch.log_syncs == 0) {
            let Node { writes, disk, .. } = world.nodes.get_mut(&node).expect("a node");
            let last = writes[batch.write_count - 1].0;
            writes.drain(..batch.write_count).for_each(|(_, write)| disk.perform(write));
            world.step(node, Input::Synced(last));
        }

        let writes = &world.nodes[&node].writes;
        if self.batch.is_none() && !writes.is_empty() {
            let new_file_syncs = writes.iter().map(|(_, write)| self.new_file_syncs(write)).sum();
            let log_syncs = writes.iter().any(|(_, write)| matches!(write, Write::Append { .. })).into();
            self.batch =
                Some(Batch { write_count: writes.len(), new_file_syncs, log_syncs, sync_started: world.now });
        }
    }

    fn new_file_syncs(&mut self, write: &Write) -> u64 {
        match write {
            Write::Append { .. } => 6 * u64::from(std::mem::take(&mut self.is_rolling)),
            Write::State(_) | Write::Source(_) => 2,
            Write::Epochs(_) => 4,
            Write::Ensemble { .. } | Write::Truncate(_) => 12,
            Write::Replace { .. } => 16,
        }
    }
}

#[test]
fn new_log_file_with_slow_syncs_causes_no_election() {
    for case in CASES {
        for rolling in [&[1, 2, 3][..], &[1], &[2], &[3]] {
            let mut ensemble = SlowEnsemble::new(case);
            rolling.iter().for_each(|n| ensemble.disk(id(*n)).is_rolling = true);
            ensemble.write_twice();
            assert_eq!(ensemble.world.trace, [""; 0], "{case:?} {rolling:?}");
        }
    }
}

#[test]
fn election_with_slow_syncs_takes_one_epoch() {
    for case in CASES {
        let mut ensemble = SlowEnsemble::new(case);
        ensemble.world.crash(ensemble.leader, Crash::Kill);
        ensemble.run_until(World::may_propose);
        ensemble.roll_all();
        ensemble.write_twice();
        assert_eq!((ensemble.count("discovers"), ensemble.count("looks")), (1, 2), "{case:?}");
    }
}

#[test]
fn short_limits_elect_and_write_with_syncs_of_one_and_a_half_ticks() {
    let mut ensemble = SlowEnsemble::new((5, 2, 3 * TICK / 2));
    ensemble.world.crash(ensemble.leader, Crash::Kill);
    ensemble.run_until(World::may_propose);

    // The second txn waits for two syncs, which is longer than `syncLimit`.
    ensemble.write_twice();
    assert_eq!((ensemble.count("discovers"), ensemble.count("looks")), (1, 2));
}

#[test]
fn refill_with_slow_syncs_keeps_its_link() {
    // Accepting the epoch alone takes longer than `initLimit`.
    let mut ensemble = SlowEnsemble::new((10, 5, 3 * TICK));
    let [node, _] = ensemble.followers;
    ensemble.world.crash(node, Crash::Kill);
    ensemble.world.nodes.get_mut(&node).expect("a node").disk = Disk::blank();
    ensemble.world.start(node);
    ensemble.run_until(|world| world.nodes[&node].disk.epochs.accepted > Epoch(0));
    ensemble.run_until(|world| world.nodes[&node].disk.epochs.current > Epoch(0));
    ensemble.run_until(|world| world.are_level(&[node.0]));
    assert_eq!(ensemble.count("joins"), 1, "{:?}", ensemble.world.trace);
}

#[test]
fn disk_that_hangs_within_a_new_log_file_is_given_up_after_sync_limit() {
    for case @ (_, sync_limit, sync_ms) in CASES {
        for hung in [&[1, 2, 3][..], &[1], &[2], &[3]] {
            let mut ensemble = SlowEnsemble::new(case);
            hung.iter().for_each(|n| ensemble.disk(id(*n)).is_rolling = true);
            ensemble.world.propose();
            ensemble.run(2 * sync_ms + 2 * STEP);
            hung.iter().for_each(|n| ensemble.disk(id(*n)).sync_ms = NEVER);

            let took = ensemble.run_until(|world| !world.nodes[&id(hung[0])].status.is_serving());
            assert!(took <= sync_limit * TICK + 2 * STEP, "{case:?} {hung:?}: {took} ms");
        }
    }
}

#[test]
fn new_log_files_of_a_follower_do_not_keep_a_hung_leader_without_quorum() {
    let mut ensemble = SlowEnsemble::new((10, 5, STEP));
    let (leader, [healthy, dead]) = (ensemble.leader, ensemble.followers);
    ensemble.world.crash(dead, Crash::Kill);
    ensemble.disk(leader).sync_ms = NEVER;

    // The leader checks its quorum once per tick.
    for _ in 0..7 {
        ensemble.disk(healthy).is_rolling = true;
        ensemble.world.propose();
        ensemble.run(TICK);
    }
    assert_eq!(ensemble.world.leader(), None);
}

#[test]
fn leader_whose_disk_hangs_before_its_epoch_is_established_steps_down() {
    for has_accepted in [false, true] {
        let mut ensemble = SlowEnsemble::new(CASES[0]);
        let [successor, _] = ensemble.followers;
        let epoch = ensemble.world.nodes[&successor].disk.epochs.accepted.next();
        ensemble.world.transfer(successor).expect("it is in sync");
        ensemble.run_until(|world| world.nodes[&successor].status == ServerState::Discovering);
        if has_accepted {
            let adopts = |zab: &Zab| zab.epochs().current == epoch;
            ensemble.run_until(|world| world.nodes[&successor].zab.as_ref().is_some_and(adopts));
        }
        ensemble.disk(successor).sync_ms = NEVER;

        let took = ensemble.run_until(|world| world.nodes[&successor].status == ServerState::Looking);
        assert!(took <= 11 * TICK, "{took} ms");
        ensemble.run_until(World::may_propose);
    }
}
