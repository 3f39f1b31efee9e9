//! Failovers of ensembles that are healthy, but may be slow. All limits are the default ones.
//!
//! In: a cause of slowness, and a variant. Out: a panic if the ensemble gets no leader, or needs more elections or more
//! time than with the election of 0.6.0, whose figures in the same scenarios are the limits here.
//!
//! See also: machines that are bad (`bad_machines`), real members of ZooKeeper (`tests/system/elections`).

use std::cell::Cell;

use quorate_zab::effects::ServerState;

use super::{run_with_setup, setup_with_default_limits};
use crate::nemesis::Crash;
use crate::network::{Route, Slot};
use crate::queue::Micros;
use crate::setup::Setup;
use crate::tier::variants;
use crate::world::World;

const VARIANTS: usize = 8;
/// Time within which even the slowest ensemble must commit a write.
const FIRST_WRITE_MAX: Micros = Micros::of_s(240);
/// Time after the first write in which further elections count.
const WATCHED: Micros = Micros::of_s(30);
/// Number of large nodes in a large snapshot, and their size together.
const LARGE_NODES: usize = 40;
const SNAPSHOT_BYTES: u64 = 200_000;

/// What is slow, with its duration in ms.
#[derive(Clone, Copy, Debug)]
enum Slowness {
    /// Each sync of each disk.
    Syncs(u64),
    /// Each packet and notification, one way.
    Links(u64),
    /// TCP's handshake on the quorum port.
    Connections(u64),
    /// DNS, TLS and the login on the quorum port.
    Handshakes(u64),
    /// The snapshot for the voters that the quorum needs.
    Snapshot(u64),
    /// A winner that looks like ZooKeeper, which is silent while it loads its data.
    ZooKeeperWinner(u64),
    /// Voters that look like ZooKeeper, between their vote and their connection.
    ZooKeeperVoters(u64),
}

impl World {
    fn members(&self) -> Vec<Slot> {
        (0..self.setup.servers).map(Slot).collect()
    }

    fn change_routes(&mut self, change: impl Fn(&mut Route)) {
        self.routes(|_, _| true).into_iter().for_each(|(from, to)| change(self.network.route(from, to)));
    }

    /// Restarts all servers, of which these look like ZooKeeper from then on.
    fn disguise(&mut self, slots: &[Slot]) {
        self.crash_all(Crash::Kill);
        slots.iter().for_each(|slot| self.servers[slot.0].looks_like_zookeeper = true);
        self.restart(&self.members());
        self.await_serving(&self.members());
    }

    /// Leaves a bare quorum, in which all voters but one lack the large nodes.
    fn leave_lagging_quorum(&mut self) {
        let voters = self.members();
        let (lagging, others) = voters.split_at(voters.len() / 2);
        self.crash_each(lagging, Crash::Kill);
        let writer = self.add_writer(others, 0);
        self.wait_until("the writer has a session", |world| world.writers[writer].is_connected());
        for _ in 0..LARGE_NODES {
            self.write_large_node(writer);
            self.run_for_ms(100);
        }
        self.end_writer(writer);

        self.crash_all(Crash::Kill);
        self.restart(&voters[..=lagging.len()]);
    }

    /// Makes a serving ensemble slow, and takes its leader away. In half of the variants, that starts again.
    fn begin_slow_election(&mut self, slowness: Slowness, variant: u64) {
        let voters = self.members();
        match slowness {
            Slowness::Syncs(ms) => self.servers.iter_mut().for_each(|it| it.sync_extra = Micros::of_ms(ms)),
            Slowness::Links(ms) => self.change_routes(|route| route.delay = Micros::of_ms(ms)),
            Slowness::Connections(ms) => self.change_routes(|route| route.tcp_delay = Micros::of_ms(ms)),
            Slowness::Handshakes(ms) => self.change_routes(|route| route.handshake_delay = Micros::of_ms(ms)),
            Slowness::Snapshot(ms) => {
                self.leave_lagging_quorum();
                return self
                    .change_routes(|route| route.bytes_per_second = Some(SNAPSHOT_BYTES * 1_000 / ms));
            }
            Slowness::ZooKeeperWinner(_) => self.disguise(&voters[voters.len() - 2..]),
            Slowness::ZooKeeperVoters(_) => self.disguise(&voters[..voters.len() - 2]),
        }

        let leader = self.leader().expect("a leader serves");
        self.crash(leader, Crash::Kill);
        if variant % 4 >= 2 {
            self.start(leader);
        }
    }

    /// Returns the number of elections that a server wins, until some time after the next write.
    fn count_elections(&mut self, slowness: Slowness) -> u64 {
        let (voters, old) = (self.members(), self.observed.last_committed().epoch());
        let mut statuses: Vec<Option<ServerState>> = vec![None; voters.len()];
        let (mut count, mut end, mut has_written) = (0, self.queue.now() + FIRST_WRITE_MAX, false);
        while self.queue.now() < end {
            self.advance().expect("there is always a next tick");
            for slot in voters.iter().copied() {
                let status = self.status(slot);
                if status != statuses[slot.0] {
                    statuses[slot.0] = status;
                    count += u64::from(status == Some(ServerState::Discovering));
                    self.delay_zookeeper(slot, slowness);
                }
            }
            if !has_written && self.last_written_epoch() > old {
                (has_written, end) = (true, self.queue.now() + WATCHED);
            }
        }
        assert!(has_written, "liveness: no write after {count} elections: {}", self.statuses());
        count
    }

    /// Stops a server that looks like ZooKeeper for a while, if its new role is the slow one.
    fn delay_zookeeper(&mut self, slot: Slot, slowness: Slowness) {
        if !self.servers[slot.0].looks_like_zookeeper {
            return;
        }
        if let (Slowness::ZooKeeperWinner(ms), Some(ServerState::Discovering))
        | (Slowness::ZooKeeperVoters(ms), Some(ServerState::Joining(_))) = (slowness, self.status(slot))
        {
            self.freeze(slot, Micros::of_ms(ms));
        }
    }
}

fn setup(variant: u64) -> Setup {
    let limits = setup_with_default_limits(3 + 2 * (variant as usize % 2), variant);
    Setup { commit_log_count: 5, snapshot_every: 20, pinned_bytes_max: 0, ..limits }
}

/// Plays the variants of each case, each of which may need as many elections as 0.6.0 has needed in it.
fn assert_elections(cases: &[(Slowness, [u64; VARIANTS])]) {
    let mut worse = Vec::new();
    for (slowness, limits) in cases.iter().copied() {
        let mut counts = Vec::new();
        for variant in variants(VARIANTS as u64) {
            let count = Cell::new(0);
            run_with_setup(setup(variant), &format!("{slowness:?}"), variant, |world| {
                world.await_serving(&world.members());
                let snapshots = world.syncs.snapshots;
                world.begin_slow_election(slowness, variant);
                world.add_writer_per_server();
                count.set(world.count_elections(slowness));
                let needs_snapshot = matches!(slowness, Slowness::Snapshot(_));
                assert!(!needs_snapshot || world.syncs.snapshots > snapshots, "no snapshot was sent");
                world.heal_and_assert_no_loss();
            });
            counts.push(count.get());
            let limit = limits[variant as usize % VARIANTS];
            if count.get() > limit {
                worse
                    .push(format!("{slowness:?}, variant {variant}: {} elections, not {limit}", count.get()));
            }
        }

        println!("slow ensembles: {slowness:?}: {counts:?} elections");
    }
    assert!(worse.is_empty(), "liveness: {}", worse.join("; "));
}

const ONE: [u64; VARIANTS] = [1; VARIANTS];

#[test]
fn slow_disks_cost_no_further_election() {
    assert_elections(&[1_000, 3_000, 8_000].map(|ms| (Slowness::Syncs(ms), ONE)));
}

#[test]
fn large_snapshot_costs_no_further_election() {
    assert_elections(&[5_000, 15_000].map(|ms| (Slowness::Snapshot(ms), ONE)));
}

#[test]
fn slow_links_cost_no_further_election() {
    assert_elections(&[
        (Slowness::Links(150), ONE),
        (Slowness::Links(500), ONE),
        // Five voters of 0.6.0 still had no leader after that many.
        (Slowness::Links(1_500), [1, 36, 2, 36, 1, 36, 2, 40]),
    ]);
}

#[test]
fn slow_connections_cost_no_further_election() {
    assert_elections(&[
        (Slowness::Connections(1_000), ONE),
        (Slowness::Connections(3_000), [2; VARIANTS]),
        (Slowness::Handshakes(3_000), ONE),
        (Slowness::Handshakes(8_000), ONE),
    ]);
}

#[test]
fn slow_zookeeper_members_cost_no_further_election() {
    assert_elections(&[
        (Slowness::ZooKeeperWinner(3_000), ONE),
        (Slowness::ZooKeeperWinner(12_000), ONE),
        (Slowness::ZooKeeperVoters(3_000), [1, 1, 1, 2, 1, 1, 1, 2]),
        (Slowness::ZooKeeperVoters(8_000), [1, 1, 1, 2, 1, 1, 1, 2]),
    ]);
}

/// Returns the time from the end or the freeze of the leader until all other voters serve again.
fn time_failover(world: &mut World, is_frozen: bool) -> Micros {
    let pause_ms = 2_000 + world.rng.below(2_000);
    world.run_for_ms(pause_ms);
    let (leader, began) = (world.leader().expect("a leader serves"), world.queue.now());
    if is_frozen {
        world.freeze(leader, Micros::of_s(1_000));
    } else {
        world.crash(leader, Crash::Kill);
    }

    let others: Vec<Slot> = world.members().into_iter().filter(|slot| *slot != leader).collect();
    let follows_another = |world: &World, slot: Slot| match world.status(slot) {
        Some(ServerState::Following(id, _)) => id != world.servers[leader.0].id,
        status => matches!(status, Some(ServerState::Leading(_))),
    };
    let serves =
        world.run_within(Micros::of_s(30), |world| others.iter().all(|slot| follows_another(world, *slot)));
    assert!(serves, "liveness: no failover: {}", world.statuses());
    Micros(world.queue.now().0 - began.0)
}

#[test]
fn failover_after_a_killed_or_frozen_leader_stays_fast() {
    // Whether the leader freezes, whether it and one more voter look like ZooKeeper, and the longest failover in ms.
    for (is_frozen, is_mixed, limit_ms) in
        [(false, false, 50), (true, false, 2_150), (false, true, 50), (true, true, 10_300)]
    {
        let (total, longest) = (Cell::new(0), Cell::new(Micros(0)));
        for variant in variants(40) {
            run_with_setup(setup(variant), "failover", variant, |world| {
                let voters = world.members();
                world.await_serving(&voters);
                if is_mixed {
                    world.disguise(&[voters[0], voters[voters.len() - 1]]);
                }
                let took = time_failover(world, is_frozen);
                assert!(took <= Micros::of_ms(limit_ms), "liveness: the failover takes {took} s");
                total.set(total.get() + took.0);
                longest.set(longest.get().max(took));
            });
        }
        let (mean, longest) = (Micros(total.get() / variants(40).count() as u64), longest.get());
        println!("failover: frozen {is_frozen}, mixed {is_mixed}: {mean} s on average, at most {longest} s");
    }
}
