//! Starts with another membership than the effective one: that of another configuration, an earlier one, or none.
//!
//! In: a world without random faults, of three members that grow to five. Out: the same invariants, oracle and recovery
//! as in every run.
//!
//! Invariants:
//! * a scenario that does not reach its point fails.
//!
//! See also: changes of settings and of the configuration's name, which every restart has (`restarts`).

use std::collections::VecDeque;

use quorate_base::{EnsembleConfig, Millis, Now, ServerId};
use quorate_core::replica::{Effect, Event, Replica, Settings};
use quorate_storage::OnDamage;
use quorate_zab::Input;
use quorate_zab::Reconfig;
use quorate_zab::effects::ServerState;

use super::{run_with_setup, setup_of};
use crate::files::{EmptyDisk, Files, LogFormat};
use crate::nemesis::Crash;
use crate::network::Slot;
use crate::request::Request;
use crate::setup::Setup;
use crate::tier::variants;
use crate::world::World;

/// Time for which a copy of a server runs by itself, and the interval of its ticks.
const WATCHED_MS: u64 = 3_000;
const TICK_MS: u64 = 50;

/// Runs a scenario with five servers, of which three are members.
fn run_growth_scenario(name: &str, variant: u64, script: impl Fn(&mut World)) {
    // A server gets its vote only from a leader that it is linked to.
    let setup = Setup { servers: 5, snapshot_every: 60, observer_bytes_max: None, ..setup_of(3, variant) };
    run_with_setup(setup, name, variant, script);
}

fn all() -> impl Iterator<Item = Slot> {
    (0..5).map(Slot)
}

impl World {
    /// Restarts every running server, under the next name of its configuration.
    fn change_settings(&mut self) {
        let running: Vec<Slot> = all().filter(|slot| self.process(*slot).is_some()).collect();
        running.iter().for_each(|slot| self.crash(*slot, Crash::Kill));
        running.iter().for_each(|slot| self.start(*slot));
    }

    /// Waits until the two servers that are not members follow the leader.
    fn await_newcomers(&mut self) {
        let follows = |world: &World, slot: Slot| {
            matches!(world.status(slot), Some(ServerState::Following(..) | ServerState::Observing(..)))
        };
        self.wait_until("the newcomers follow", |world| {
            [Slot(3), Slot(4)].iter().all(|slot| follows(world, *slot))
        });
    }

    /// Adds the two servers that are not members.
    fn grow(&mut self) {
        self.await_service();
        self.await_newcomers();
        let lines = [4, 5].map(|id| Setup::line(ServerId(id)));
        for _ in 0..20 {
            if self.observed.ensemble().voters().count() < 5 {
                let (joining, leaving) = (lines.join(","), String::new());
                self.clients[0].workload.enqueue(Request::Reconfig { joining, leaving });
                self.run_for_ms(500);
            }
        }
        assert!(self.observed.ensemble().voters().count() == 5, "the scenario never reaches five voters");
    }
}

#[test]
fn reverted_configuration_keeps_the_latest_membership() {
    for variant in variants(6) {
        run_growth_scenario("reverted configuration", variant, |world| {
            world.await_service();
            world.change_settings();
            world.grow();

            // Now snapshots contain the reconfig, and the logs after them do not.
            (0..5).for_each(|_| drop(world.await_service()));
            let lagging = [Slot(1), Slot(2)];
            lagging.iter().for_each(|slot| world.crash(*slot, Crash::Kill));
            world.await_service();
            world.crash_all(Crash::Kill);

            // These two are a quorum of the members in their configuration.
            lagging.iter().for_each(|slot| world.start(*slot));
            world.run_for_ms(3_000);
            assert!(world.leader().is_none(), "two of five lead");

            world.start(Slot(0));
            world.start(Slot(3));
            world.await_service();
            world.start(Slot(4));
        });
    }
}

#[test]
fn member_with_outdated_membership_finds_a_newly_added_leader() {
    for variant in variants(6) {
        run_growth_scenario("older membership", variant, |world| {
            world.await_service();
            let old = Slot(2);
            world.crash(old, Crash::Kill);
            world.grow();

            let to = ServerId(4 + variant as i64 % 2);
            let leads = |world: &World| world.leader().is_some_and(|slot| world.servers[slot.0].id == to);
            if !leads(world) {
                let leader = world.leader().expect("it grew");
                let process = world.process(leader).expect("a leader runs");
                world.step(process, Event::TransferLeadership(Some(to)));
            }
            world.wait_until("a newcomer leads", leads);

            world.start(old);
            world.run_for_ms(3_000);
            let status = world.status(old);
            assert!(
                matches!(status, Some(ServerState::Following(..))),
                "liveness: it knows three members and is {status:?}"
            );
        });
    }
}

/// Starts a replica on a copy of a member's disk, with other settings, and runs it by itself for a while.
fn start_copy(world: &mut World, slot: Slot, change: impl Fn(&mut Settings)) -> Replica {
    let seed = world.rng.next_u64();
    let server = &world.servers[slot.0];
    let layout = server.layout();
    let (mut files, recovered) =
        Files::open(&server.disk.copy(seed), layout, EmptyDisk::Votes, LogFormat::Exact, OnDamage::Refuse)
            .expect("its files are intact");

    let mut settings = world.setup.settings(server.id);
    change(&mut settings);
    let mut now = Now { mono: Millis(1_000), wall_ms: server.clock.now(world.queue.now()).wall_ms };
    let mut replica =
        Replica::new(now, settings, recovered, seed, &seed.to_be_bytes()).expect("its files can be used");

    for _ in 0..WATCHED_MS / TICK_MS {
        now = Now { mono: now.mono + Millis(TICK_MS), wall_ms: now.wall_ms + TICK_MS as i64 };
        let mut events = VecDeque::from([Event::Tick]);
        while let Some(event) = events.pop_front() {
            let effects: Vec<Effect> = replica.step(now, event).collect();
            for effect in effects {
                match effect {
                    Effect::Write(seq, write) => {
                        files.write(&[(seq, write)]).expect("its disk has no faults");
                        events.push_back(Event::Zab(Input::Synced(seq)));
                    }
                    Effect::TakeSnapshot(image) => {
                        files.snapshot(&image, replica.log_state()).expect("its disk has no faults");
                        events.push_back(Event::SnapshotEnded);
                    }
                    // There are no other servers, and no clients.
                    _ => {}
                }
            }
        }
    }
    replica
}

#[test]
fn standalone_server_serves_a_members_whole_log() {
    for variant in variants(6) {
        run_growth_scenario("alone", variant, |world| {
            world.grow();
            let slot = Slot(variant as usize % 5);
            world.crash(slot, Crash::Kill);
            let last = world.observed.server(slot).written.last();

            let alone = start_copy(world, slot, |settings| {
                settings.ensemble = EnsembleConfig::default();
                settings.zab.standalone_enabled = true;
            });

            let found = alone.summary();
            assert!(
                found.status == ServerState::Standalone,
                "liveness: a server that is alone is {:?}",
                found.status
            );

            // It closes the sessions that it finds, with txns of its own.
            assert!(found.zxid >= last, "durability: it serves {}, and its log ends with {last}", found.zxid);
            assert!(alone.inspect().digest_mismatch_count == 0, "digests: its tree does not match its txns");
            world.start(slot);
        });
    }
}

#[test]
fn configured_membership_wins_when_reconfig_is_disabled() {
    for variant in variants(6) {
        run_growth_scenario("configured members", variant, |world| {
            world.grow();
            let slot = Slot(variant as usize % 3);
            world.crash(slot, Crash::Kill);
            let fixed = start_copy(world, slot, |settings| settings.zab.reconfig = Reconfig::Disabled);
            let found = fixed.inspect().ensemble.lines().join(" ");
            let configured = world.setup.ensemble().lines().join(" ");
            assert!(found == configured, "membership: {configured} is configured, and {found} is effective");
            world.start(slot);
        });
    }
}

#[test]
fn member_with_an_uncommitted_reconfig_follows_a_leader_of_the_old_membership() {
    for variant in variants(6) {
        run_growth_scenario("uncommitted reconfig", variant, |world| {
            let (leader, others) = world.await_service();
            let (members, newcomers) = others.split_at(2);
            world.await_newcomers();

            // Only the leader logs a reconfig that replaces both other members.
            let joining = [4, 5].map(|id| Setup::line(ServerId(id))).join(",");
            let leaving = [0, 1].map(|index| world.servers[members[index].0].id.to_string()).join(",");
            world.clients[0].workload.enqueue(Request::Reconfig { joining, leaving });
            world.wait_until("the leader proposes the reconfig", |world| {
                world.observed.server(leader).written.txns.last().is_some_and(|txn| txn.ensemble().is_some())
            });
            others.iter().for_each(|slot| world.crash(*slot, Crash::Kill));
            world.run_for_ms(50);
            world.crash(leader, Crash::Kill);

            // The newcomers stay down, so the next leader has no quorum of the proposed membership.
            members.iter().for_each(|slot| world.start(*slot));
            world.await_service();
            world.start(leader);
            world.wait_until("the former leader follows", |world| {
                matches!(world.status(leader), Some(ServerState::Following(..)))
            });
            newcomers.iter().for_each(|slot| world.start(*slot));
        });
    }
}
