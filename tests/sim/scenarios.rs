//! Scenarios: fixed sequences of faults. Most run once for each disk operation at which power may fail.
//!
//! `F-NN` numbers a known fault of Apache ZooKeeper. The comment of its test describes it.
//!
//! In: a world without random faults. Out: the same invariants, oracle and recovery as in every run.
//!
//! Invariants:
//! * a scenario that does not reach its point fails, so that it cannot become ineffective unnoticed.
//!
//! See also: seeds (`main`), what must hold (`invariants`, `oracle`).

mod bad_machines;
mod foreign_disks;
mod memberships;
mod pauses;
mod recoveries;
mod relays;
mod service;
mod slow_ensembles;
pub mod standbys;
mod strangers;
mod unreachable;
mod wrong_trees;

use std::cell::Cell;

use quorate_base::Zxid;
use quorate_core::replica::Event;
use quorate_core::replica::prepare::Switch;
use quorate_core::session::SessionMode;
use quorate_zab::effects::ServerState;

use crate::faults::{FaultKind, FaultPlan, FrozenLeader, Growth};
use crate::files::EmptyDisk;
use crate::nemesis::Crash;
use crate::network::{Side, Slot};
use crate::queue::Micros;
use crate::request::Request;
use crate::run::{check_script, recover};
use crate::setup::Setup;
use crate::tier::{self, variants};
use crate::world::{Repair, World};
use crate::writer::SESSION_TIMEOUT;

/// Number of disk operations of a server after which power failures are tried.
const OPS_TRIED: u64 = 24;
/// Maximum number of leaders that are cut off before one has logged an uncommitted tail.
const LEADERS_TRIED: u64 = 8;

/// Runs a scenario with three servers. A failure is reported with its name and the last events.
fn run_scenario(name: &str, variant: u64, script: impl Fn(&mut World)) {
    run_with_founders(3, name, variant, script);
}

/// Runs a scenario with three servers, of which `founders` are members from the start.
fn run_with_founders(founders: usize, name: &str, variant: u64, script: impl Fn(&mut World)) {
    let setup = setup_of(founders, variant);
    run_with_setup(setup, name, variant, script);
}

pub fn setup_of(founders: usize, variant: u64) -> Setup {
    Setup {
        servers: 3,
        founders,
        observers: 0,
        guests: 0,
        standbys: 0,
        liars: 0,
        clients: 4,
        tick: Micros::of_ms(200),
        init_limit_ticks: 10,
        sync_limit_ticks: 4,
        session_timeout: Micros::of_ms(2_000),
        snapshot_every: 100_000,
        commit_log_count: 500,
        epoch_txns_max: Zxid::LAST_COUNTER,
        portion_txns: 10,
        sync_max: Micros(500),
        local_sessions: SessionMode::Global,
        diff_per_mille: 0,
        has_keeper: false,
        ..Setup::new(variant + 1)
    }
}

/// Returns the setup of a run with several histories: three members, these standbys, and no clients but writers.
pub fn setup_with_histories(standbys: usize, variant: u64) -> Setup {
    Setup {
        guests: standbys,
        standbys,
        clients: 0,
        sync_limit_ticks: 10,
        session_timeout: SESSION_TIMEOUT,
        read_only: Switch::Off,
        observer_bytes_max: None,
        // With few txns in memory, a server that was down gets a snapshot.
        commit_log_count: if variant.is_multiple_of(2) { 500 } else { 5 },
        snapshot_every: if variant.is_multiple_of(3) { 50 } else { 100_000 },
        sync_max: Micros::of_ms(4),
        has_histories: true,
        ..setup_of(3, variant)
    }
}

/// Returns the setup of an ensemble with the default time limits, and no clients but writers.
fn setup_with_default_limits(servers: usize, variant: u64) -> Setup {
    let (tick, founders) = (Micros::of_s(2), servers);
    Setup { servers, founders, tick, sync_limit_ticks: 5, ..setup_with_histories(0, variant) }
}

/// Runs a scenario with this setup.
fn run_with_setup(setup: Setup, name: &str, variant: u64, script: impl Fn(&mut World)) {
    let script = |world: &mut World| {
        script(world);
        if !world.setup.has_histories {
            recover(world);
        }
    };
    check_script(|detail| World::new(setup.clone(), detail), script)
        .unwrap_or_else(|failure| panic!("scenario {name}, variant {variant}: {failure}"));
}

impl World {
    /// Waits until a leader has served some writes. Returns the leader and the other servers.
    fn await_service(&mut self) -> (Slot, Vec<Slot>) {
        let before = self.observed.committed.len();
        self.wait_until("a leader serves", |world| {
            world.leader().is_some() && world.observed.committed.len() > before + 30
        });
        let leader = self.leader().expect("a leader serves");
        (leader, (0..self.servers.len()).map(Slot).filter(|slot| *slot != leader).collect())
    }

    /// Cuts all routes that begin at one server.
    fn cut_outgoing(&mut self, from: Slot) {
        let routes = self.routes(|one, _| one == from);
        self.cut(routes, Micros::of_s(1_000));
    }

    /// Lets a leader log txns that no other server gets, and stops all servers. Returns the leader, its last
    /// zxid, and the other servers.
    fn leave_uncommitted_tail(&mut self) -> (Slot, Zxid, Vec<Slot>) {
        for _ in 0..LEADERS_TRIED {
            let (leader, others) = self.await_service();
            self.cut_outgoing(leader);

            let enough = Zxid(self.observed.last_committed().0 + 3);
            let has_tail = |world: &World| world.observed.server(leader).durable.last() > enough;
            self.wait_until("the leader has a tail that is durable, or gives up", |world| {
                has_tail(world)
                    || world.status(leader).is_none_or(|status| !matches!(status, ServerState::Leading(_)))
            });

            let is_done = has_tail(self);
            if is_done {
                self.crash_all(Crash::Kill);
            }
            self.open_all();
            if is_done {
                let tail = self.observed.server(leader).durable.last();
                assert!(
                    others.iter().all(|slot| self.observed.server(*slot).written.last() < tail),
                    "only one has the tail"
                );
                return (leader, tail, others);
            }
        }
        panic!("the scenario never reaches the point where a leader has a tail: nobody writes to it in time");
    }

    /// Replaces a server's disk by an empty one, so that it joins like a new server.
    fn wipe_disk(&mut self, slot: Slot) {
        self.crash(slot, Crash::Kill);
        let seed = self.rng.next_u64();
        self.servers[slot.0].replace_disk(seed, EmptyDisk::IsFilledFirst);
        self.invariants.on_disk_replaced(&mut self.observed, slot);
        self.start(slot);
    }

    fn status(&self, slot: Slot) -> Option<ServerState> {
        self.observed.server(slot).summary.map(|summary| summary.status)
    }
}

/// F-01 (ZOOKEEPER-3911): a follower acknowledges NEWLEADER while the txns of its DIFF are only in memory. They count as
/// committed, and are lost if it crashes and forms the next quorum with a server that never had them.
#[test]
fn f01_history_is_durable_before_newleader_is_acked() {
    for ops in variants(OPS_TRIED) {
        run_scenario("F-01", ops, |world| {
            let (first, tail, others) = world.leave_uncommitted_tail();
            world.start(first);
            world.start(others[0]);
            world.fail_after(others[0], ops);
            world.run_for_ms(1_500);
            let is_committed = world.observed.last_committed() >= tail;

            world.crash_all(Crash::Power);
            // The server with the tail stays down.
            world.start(others[0]);
            world.start(others[1]);
            world.await_service();

            let position = world.observed.count_up_to(tail);
            let is_there = position > 0 && world.observed.committed[position - 1].logged.zxid == tail;
            assert!(!is_committed || is_there, "{tail} was committed, and is gone");
        });
    }
}

/// F-03 (ZOOKEEPER-4643): a follower stores the new epoch before the history that belongs to it. After a crash between
/// the two it wins the election by its epoch, and truncates committed txns on the others.
#[test]
fn f03_crash_between_history_and_epoch_loses_no_txn() {
    for ops in variants(OPS_TRIED) {
        run_scenario("F-03", ops, |world| {
            let (leader, others) = world.await_service();

            // One server lacks what the others commit.
            let lagging = others[0];
            world.crash(lagging, Crash::Kill);
            world.await_service();
            world.crash_all(Crash::Kill);
            let committed = world.observed.last_committed();
            assert!(world.observed.server(lagging).durable.last() < committed);

            world.start(leader);
            world.start(lagging);
            world.fail_after(lagging, ops);
            world.run_for_ms(1_500);

            world.crash_all(Crash::Power);
            // Now a server that was in sync, and the one whose synchronization was interrupted.
            world.start(others[1]);
            world.start(lagging);
            world.await_service();
            assert!(world.observed.server(lagging).written.contains(committed));
        });
    }
}

/// Three faults by which a txn that was never committed survives on its former leader:
/// * F-11 (ZOOKEEPER-4837): after TRUNC, the server loads a snapshot that is newer than the truncated log.
/// * F-12 (ZOOKEEPER-5094): TRUNC is interrupted, so the log is truncated and the state in memory is not.
/// * F-13 (ZOOKEEPER-2845): the server reports the zxid of its tree instead of its log, gets no TRUNC, and replays the
///   txn at its next start.
#[test]
fn f11_f12_f13_uncommitted_tail_is_truncated_despite_power_failure() {
    for ops in variants(OPS_TRIED) {
        run_scenario("F-11, F-12, F-13", ops, |world| {
            let (first, tail, others) = world.leave_uncommitted_tail();
            world.start(others[0]);
            world.start(others[1]);
            world.await_service();
            assert!(world.observed.count_up_to(tail) > 0);

            let truncations = world.syncs.truncations;
            world.start(first);
            world.wait_until("the tail is truncated", |world| world.syncs.truncations > truncations);
            world.fail_after(first, ops);
            world.run_for_ms(400);
            world.crash(first, Crash::Power);
            world.start(first);
            world.await_service();
        });
    }
}

/// F-12 (ZOOKEEPER-5094): the leader is lost between TRUNC and NEWLEADER. The follower keeps the truncated txns in memory,
/// and votes with a zxid that its log no longer has.
#[test]
fn f12_truncation_survives_leader_loss_during_sync() {
    for variant in variants(8) {
        run_scenario("F-12", variant, |world| {
            let (first, _, others) = world.leave_uncommitted_tail();
            world.start(others[0]);
            world.start(others[1]);
            let (leader, _) = world.await_service();
            let truncations = world.syncs.truncations;
            world.start(first);
            world.wait_until("the truncation begins", |world| world.syncs.truncations > truncations);
            world.run_until(world.queue.now() + Micros(variant * 150));
            world.crash(leader, Crash::Power);
            world.await_service();
        });
    }
}

/// F-14 (ZOOKEEPER-3642): a follower has the snapshot of a SNAP only in memory, and logs later txns. After a crash, its disk
/// has the old snapshot, those txns, and a gap between them.
#[test]
fn f14_snapshot_sync_survives_power_failure() {
    for ops in variants(OPS_TRIED) {
        run_scenario("F-14", ops, |world| {
            world.setup.commit_log_count = 20;
            let (_, others) = world.await_service();
            let lagging = others[0];
            world.crash(lagging, Crash::Kill);
            world.crash(others[1], Crash::Kill);
            world.start(others[1]);
            for _ in 0..20 {
                world.await_service();
            }

            let snapshots = world.syncs.snapshots;
            // Servers have few txns in memory after a start, so they cannot send a diff.
            for slot in (0..3).map(Slot).filter(|slot| *slot != lagging) {
                world.crash(slot, Crash::Kill);
                world.start(slot);
            }
            world.await_service();

            world.start(lagging);
            world.run_for_ms(300);
            world.fail_after(lagging, ops);
            world.run_for_ms(700);
            world.crash(lagging, Crash::Power);
            world.start(lagging);
            world.await_service();
            assert!(world.syncs.snapshots > snapshots, "no snapshot was sent");
        });
    }
}

/// Two faults by which servers end up with different ephemeral nodes:
/// * F-21 (ZOOKEEPER-5010): a new leader deletes the nodes of dead sessions without a txn, so its followers keep them.
/// * F-23 (ZOOKEEPER-3145): closeSession deletes the nodes that each server finds in its own tree, not those that the txn
///   lists, so a replay can have another result.
#[test]
fn f21_f23_session_expiry_deletes_ephemerals_across_leader_changes() {
    for variant in variants(6) {
        run_scenario("F-21, F-23", variant, |world| {
            for _ in 0..4 {
                let (leader, _) = world.await_service();
                for client in 0..world.clients.len() {
                    let until = world.queue.now() + Micros::of_ms(5_500);
                    let mut actions = Vec::new();
                    world.clients[client].freeze(until, &mut actions);
                    world.perform_actions(client, actions);
                    world.run_client(client);
                }

                // Some sessions expire before the leader is lost, the others under the next leader, after
                // another whole timeout.
                world.run_for_ms(1_800 + 100 * variant);
                world.crash(leader, Crash::Power);
                world.run_for_ms(1_200);
                world.start(leader);
            }

            world.await_service();
            let expired: u64 = world.clients.iter().map(|client| client.expired).sum();
            assert!(expired >= 4, "only {expired} sessions expired");
        });
    }
}

/// F-31 (ZOOKEEPER-3109): a server is elected, but its voter starts another election. It waits the whole `initLimit` for
/// that voter, and the ensemble has no leader meanwhile.
#[test]
fn f31_elected_leader_without_voters_steps_down_early() {
    for variant in variants(10) {
        run_scenario("F-31", variant, |world| {
            // With a long limit, a leader that waits for it is too late.
            world.setup.init_limit_ticks = 50;
            let (_, others) = world.await_service();
            world.crash_all(Crash::Kill);

            // Two servers elect one of them. Its voter restarts, and the third server stays down.
            world.start(others[0]);
            world.start(others[1]);
            let is_elected = |world: &World, slot: Slot| {
                world
                    .observed
                    .server(slot)
                    .summary
                    .is_some_and(|summary| summary.status == ServerState::Discovering)
            };
            world.wait_until("one of two is elected", |world| {
                others.iter().any(|slot| is_elected(world, *slot))
            });

            let first = if is_elected(world, others[0]) { others[0] } else { others[1] };
            let voter = if first == others[0] { others[1] } else { others[0] };
            world.crash(voter, Crash::Kill);
            // Otherwise the voter would get the elected server's last notification, and just follow it.
            world.cut(vec![(first, voter)], Micros::of_ms(100 + 20 * variant));
            world.start(voter);

            let begun = world.queue.now();
            world.await_service();
            let took = Micros(world.queue.now().0 - begun.0);
            // After 3 s, the voter would join the winner by itself, and hide the fault.
            assert!(
                took < Micros::of_s(2),
                "liveness: nobody led for {took} s: {first:?} waited for {voter:?}"
            );
        });
    }
}

/// F-50 (ZOOKEEPER-2136): a leader replies to `sync` without asking a quorum. If it is cut off, its clients read old
/// data after their sync, while a new leader commits writes.
#[test]
fn f50_partitioned_leader_serves_no_stale_read_after_sync() {
    for variant in variants(10) {
        run_scenario("F-50", variant, |world| {
            let (leader, _) = world.await_service();
            let routes = world.routes(|one, other| one == leader || other == leader);
            world.cut(routes, Micros::of_s(3));
            world.run_for_ms(2_500);
            world.wait_until("the others lead", |world| world.leader() != Some(leader));
            world.await_service();
        });
    }
}

#[test]
fn leadership_transfer_keeps_sessions_and_is_faster_than_an_election() {
    for variant in variants(10) {
        run_scenario("leadership transfer", variant, |world| {
            let (leader, others) = world.await_service();
            world.run_for_ms(500);
            let to = world.servers[others[variant as usize % 2].0].id;
            let process = world.process(leader).expect("a leader runs");
            let begun = world.queue.now();
            world.step(process, Event::TransferLeadership(Some(to)));
            world.wait_until("the successor leads", |world| {
                world.leader().is_some_and(|slot| world.servers[slot.0].id == to)
            });
            let took = Micros(world.queue.now().0 - begun.0);
            assert!(took < Micros::of_ms(150), "the leadership transfer took {took} s");
            world.await_service();
            assert!(world.clients.iter().all(|client| client.expired == 0), "a session was lost");
        });
    }
}

/// F-08 (ZOOKEEPER-4882): a server applies a txn that it cannot log, and keeps its tree after the disk error. It then
/// reports a zxid that its log lacks, so the log gets a gap.
#[test]
fn f08_disk_error_stops_only_its_process() {
    for variant in variants(12) {
        run_scenario("F-08", variant, |world| {
            let (leader, others) = world.await_service();
            let slot = if variant % 2 == 0 { leader } else { others[0] };
            let mut plan = FaultPlan::new(variant, world.setup.tick, Growth::Done, FrozenLeader::AmongFaults);
            while world.servers[slot.0].failing.is_none() {
                world.inject(FaultKind::DiskError, &mut plan);
            }
            world.run_for_ms(800);
            world.on_repair(Repair::Restart(slot));
            world.await_service();
        });
    }
}

#[test]
fn learner_reconnects_after_link_breaks_during_sync() {
    for variant in variants(20) {
        run_scenario("broken links", variant, |world| {
            let (_, others) = world.await_service();
            let lagging = others[0];
            world.crash(lagging, Crash::Kill);
            world.await_service();
            world.start(lagging);

            let has_link = |world: &World| {
                let running = world.servers[lagging.0].running.as_ref();
                running.is_some_and(|running| !running.links.is_empty())
            };
            world.wait_until("it has a link", has_link);

            world.run_until(world.queue.now() + Micros(200 * variant));
            let running = world.servers[lagging.0].running.as_ref().expect("the process runs");
            let links: Vec<(usize, Side)> = running.links.values().copied().collect();
            for (number, _) in links {
                world.break_link(number);
            }
            world.await_service();
        });
    }
}

#[test]
fn reconfig_from_one_to_three_members_survives_power_failure() {
    for ops in variants(OPS_TRIED) {
        run_with_founders(1, "growth", ops, |world| {
            let (founder, newcomers) = world.await_service();
            let follows = |world: &World, slot: &Slot| {
                matches!(world.status(*slot), Some(ServerState::Following(..) | ServerState::Observing(..)))
            };
            world.wait_until("the newcomers follow", |world| {
                newcomers.iter().all(|slot| follows(world, slot))
            });

            let joining: Vec<String> =
                newcomers.iter().map(|slot| Setup::line(world.servers[slot.0].id)).collect();
            let reconfig = Request::Reconfig { joining: joining.join(","), leaving: String::new() };
            world.clients[0].workload.enqueue(reconfig.clone());

            // Power fails on the founder's disk in half of the variants, and on a newcomer's in the others.
            let slot = if ops % 2 == 0 { founder } else { newcomers[0] };
            world.fail_after(slot, ops / 2);
            world.run_for_ms(1_000);
            world.crash(slot, Crash::Power);
            world.start(slot);
            world.await_service();

            // The request may have been refused or lost, so it is repeated.
            for _ in 0..10 {
                if world.observed.ensemble().voters().count() < 3 {
                    world.clients[0].workload.enqueue(reconfig.clone());
                    world.run_for_ms(500);
                }
            }
            assert!(world.observed.ensemble().voters().count() == 3, "liveness: it does not grow");
        });
    }
}

#[test]
fn damaged_file_is_detected_and_restored_from_peers() {
    let replaced = Cell::new(0);

    // CI runs all variants, too, since its few may all damage files that no start reads.
    let chosen = if tier::is_long() { 0..=23 } else { variants(24) };
    for variant in chosen {
        run_scenario("damaged files", variant, |world| {
            world.setup.snapshot_every = 60;
            world.crash_all(Crash::Kill);
            for slot in (0..3).map(Slot) {
                world.start(slot);
            }

            let (_, others) = world.await_service();
            for _ in 0..4 {
                world.await_service();
            }

            let mut plan = FaultPlan::new(variant, world.setup.tick, Growth::Done, FrozenLeader::AmongFaults);
            let damaged = |world: &World| world.servers.iter().any(|server| !server.flipped.is_empty());
            while !damaged(world) {
                world.inject(FaultKind::BitFlip, &mut plan);
                world.run_for_ms(20);
            }
            world.run_for_ms(800);

            // The repaired server has a vote again: without one of the others it is needed for the quorum.
            world.crash(others[variant as usize % 2], Crash::Power);
            world.run_for_ms(500);
            replaced.set(replaced.get() + world.incomplete_starts);
        });
    }
    // A flipped bit may be in a file that no start reads, so a single variant may find nothing.
    assert!(replaced.get() > 0 || !tier::is_long(), "no start found damage");
}

#[test]
fn vote_is_withdrawn_when_its_candidate_loses_its_disk() {
    for variant in variants(6) {
        // With a long limit, voters that wait for their candidate are too late.
        let setup = Setup { servers: 5, init_limit_ticks: 50, ..setup_of(5, variant) };
        run_with_setup(setup, "lost candidate", variant, |world| {
            // One server adopts the vote for the longest log. Two of five are no quorum, so that round goes on.
            let (candidate, _, others) = world.leave_uncommitted_tail();
            world.start(candidate);
            world.start(others[0]);
            world.run_for_ms(100);

            world.wipe_disk(candidate);
            world.run_for_ms(100);
            others.iter().for_each(|slot| world.start(*slot));
            world.run_for_ms(700);
            assert!(world.leader().is_some(), "liveness: the vote for a lost log delays the election");
        });
    }
}

#[test]
fn snapshot_of_a_leader_that_was_read_only_has_no_uncommitted_txn() {
    for variant in variants(4) {
        let (local_sessions, read_only) = (SessionMode::LocalUpgrading, Switch::On);
        let setup = Setup {
            local_sessions,
            read_only,
            commit_log_count: 20,
            snapshot_every: 40,
            ..setup_of(3, variant)
        };
        run_with_setup(setup, "snapshot after read-only mode", variant, |world| {
            // One server falls so far behind that it needs a snapshot.
            let (_, others) = world.await_service();
            let lagging = others[0];
            world.crash(lagging, Crash::Kill);
            (0..5).for_each(|_| drop(world.await_service()));

            // Alone after its restart, the former leader shows readers its whole log.
            let (leader, _, _) = world.leave_uncommitted_tail();
            world.start(leader);
            world.wait_until("it is in read-only mode", |world| {
                world.servers[leader.0].running.as_ref().is_some_and(|running| running.is_read_only)
            });

            let snapshots = world.syncs.snapshots;
            world.start(lagging);
            world.await_service();
            assert!(world.syncs.snapshots > snapshots, "no snapshot was sent");
        });
    }
}
