//! Leaders and successors that their voters cannot reach, or reach only slowly. All limits are the default ones.
//!
//! In: a world without random faults. Out: the same invariants, oracle and recovery as in every run.
//!
//! See also: random closed ports (`ports`).

use quorate_base::Epoch;
use quorate_core::replica::Event;

use super::{run_with_setup, setup_of};
use crate::nemesis::Crash;
use crate::network::{PortState, Slot};
use crate::ports::FAILOVER_MAX;
use crate::queue::Micros;
use crate::setup::Setup;
use crate::tier::variants;
use crate::world::World;

/// Runs a scenario without clients, so that all voters have the same txns, and the highest id wins each election.
fn run_quiet(servers: usize, name: &str, variant: u64, script: impl Fn(&mut World)) {
    let limits = Setup { tick: Micros::of_s(2), sync_limit_ticks: 5, ..setup_of(servers, variant) };
    let setup = Setup { servers, clients: 0, has_histories: true, ..limits };
    run_with_setup(setup, name, variant, |world| {
        world.await_serving(&slots(0..servers));
        world.transfer_to(Slot(servers - 1));
        script(world);

        world.restart(&slots(0..servers));
        assert!(world.run_within(Micros::of_s(30), |world| world.do_all_serve(&slots(0..servers))));
    });
}

fn slots(numbers: impl IntoIterator<Item = usize>) -> Vec<Slot> {
    numbers.into_iter().map(Slot).collect()
}

impl World {
    fn transfer_to(&mut self, slot: Slot) {
        let leader = self.leader().and_then(|leader| self.process(leader)).expect("a leader serves");
        self.step(leader, Event::TransferLeadership(Some(self.servers[slot.0].id)));
        self.run_for_ms(2_000);
        assert_eq!(self.leader(), Some(slot));
    }

    fn do_all_serve(&self, slots: &[Slot]) -> bool {
        slots.iter().all(|slot| self.is_serving(*slot))
    }

    /// Closes the quorum port of one server for all others.
    fn firewall(&mut self, slot: Slot, state: PortState) {
        self.routes(|_, to| to == slot)
            .into_iter()
            .for_each(|(from, to)| self.close_quorum_port(from, to, state));
    }

    /// Waits until these servers serve, and one of them leads.
    fn await_leader_among(&mut self, slots: &[Slot], limit: Micros) {
        let serves =
            self.run_within(limit, |world| world.leader_of(slots).is_some() && world.do_all_serve(slots));
        assert!(serves, "liveness: {slots:?} do not serve within {limit}: {}", self.statuses());
    }

    fn epoch(&self) -> Option<Epoch> {
        self.observed.server(self.leader()?).leads()
    }
}

#[test]
fn others_replace_a_leader_whose_quorum_port_is_closed() {
    for variant in variants(4) {
        for state in [PortState::DropsIncoming, PortState::DropsBoth, PortState::Refuses] {
            let servers = 3 + 2 * (variant as usize % 2);
            run_quiet(servers, "closed quorum port", variant, |world| {
                let next_epoch = world.epoch().map(Epoch::next);
                world.firewall(Slot(servers - 1), state);
                world.await_leader_among(&slots(0..servers - 1), FAILOVER_MAX);

                // The old leader follows, and causes no further election.
                world.run_for_ms(30_000);
                assert!(world.do_all_serve(&slots(0..servers)));
                assert_eq!(world.epoch(), next_epoch);
            });
        }
    }
}

#[test]
fn three_of_five_serve_while_the_two_best_candidates_are_unreachable() {
    for variant in variants(4) {
        run_quiet(5, "two closed quorum ports", variant, |world| {
            [Slot(3), Slot(4)].into_iter().for_each(|slot| world.firewall(slot, PortState::DropsBoth));
            world.await_leader_among(&slots(0..3), FAILOVER_MAX);
        });
    }
}

/// It hears only one voter, which passes its vote on to the others. So it never steps aside by itself.
#[test]
fn others_replace_a_candidate_that_never_learns_that_it_has_won() {
    for variant in variants(4) {
        for state in [PortState::Open, PortState::DropsBoth] {
            run_quiet(5, "deaf candidate", variant, |world| {
                (1..4).for_each(|from| world.close_election_port(Slot(from), Slot(4)));
                world.crash_all(Crash::Kill);
                world.firewall(Slot(4), state);
                (0..5).for_each(|slot| world.start(Slot(slot)));
                world.await_leader_among(&slots(0..4), FAILOVER_MAX);
            });
        }
    }
}

#[test]
fn quorum_serves_whichever_ports_of_the_others_are_closed() {
    for variant in variants(400) {
        let servers = 3 + 2 * (variant as usize % 2);
        run_quiet(servers, "random closed ports", variant, |world| {
            let limit = world.close_ports_of_minority(slots(0..servers));
            world.crash_all(Crash::Kill);
            for slot in slots(0..servers) {
                world.start(slot);
                let pause_ms = world.rng.below(variant % 5 * 100 + 1);
                world.run_for_ms(pause_ms);
            }
            let serves = world.run_within(limit, |world| world.leader().is_some());
            assert!(serves, "liveness: no leader within {limit}: {}", world.statuses());
        });
    }
}

#[test]
fn unreachable_voter_takes_part_while_its_vote_is_needed() {
    for variant in variants(6) {
        let outage_ms = 61_000 + 3_700 * variant;
        let begin = |world: &mut World| {
            world.crash(Slot(1), Crash::Power);
            world.firewall(Slot(2), PortState::DropsBoth);
            world.run_for_ms(outage_ms);
            assert_eq!(world.leader(), None);
        };
        run_quiet(3, "the port opens again", variant, |world| {
            begin(world);
            world.open_all();
            world.await_leader_among(&slots([0, 2]), Micros::of_s(2));
        });
        // The other voter's wait for a connection has grown to `initLimit` by then.
        run_quiet(3, "the third voter returns", variant, |world| {
            begin(world);
            world.start(Slot(1));
            world.await_leader_among(&slots([0, 1]), FAILOVER_MAX);
        });
    }
}

#[test]
fn voter_that_has_stepped_aside_joins_the_next_leader_at_once() {
    for variant in variants(4) {
        run_quiet(3, "stepping aside", variant, |world| {
            world.crash_all(Crash::Kill);
            world.firewall(Slot(2), PortState::DropsBoth);
            (0..3).for_each(|slot| world.start(Slot(slot)));
            world.await_leader_among(&slots(0..2), FAILOVER_MAX);
            world.await_leader_among(&slots(0..3), Micros::of_ms(500));
        });
    }
}

#[test]
fn followers_with_slow_tcp_connections_get_a_leader() {
    for variant in variants(40) {
        for (seconds, limit_seconds) in [(3, 20), (8, 40), (15, 60)] {
            let servers = 3 + 2 * (variant as usize % 2);
            run_quiet(servers, "slow TCP", variant, |world| {
                for (from, to) in world.routes(|_, _| true) {
                    world.network.route(from, to).tcp_delay = Micros::of_s(seconds);
                }
                world.crash(Slot(servers - 1), Crash::Kill);
                if variant % 4 >= 2 {
                    world.start(Slot(servers - 1));
                }
                world.run_for_ms(100);
                let serves = world.run_within(Micros::of_s(limit_seconds), |world| world.leader().is_some());
                assert!(serves, "liveness: no leader with connections of {seconds} s: {}", world.statuses());
            });
        }
    }
}

#[test]
fn slow_lookups_and_handshakes_cost_no_further_election() {
    for variant in variants(2) {
        for seconds in [3, 8, 15] {
            run_quiet(3, "slow handshakes", variant, |world| {
                for (from, to) in world.routes(|_, _| true) {
                    world.network.route(from, to).handshake_delay = Micros::of_s(seconds);
                }
                world.crash(Slot(2), Crash::Kill);
                world.await_leader_among(&slots(0..2), Micros::of_s(seconds + 1));
            });
        }
    }
}

#[test]
fn voters_with_slow_handshakes_replace_an_unreachable_leader() {
    for variant in variants(4) {
        run_quiet(3, "slow handshakes and a closed port", variant, |world| {
            for (from, to) in world.routes(|_, to| to != Slot(2)) {
                world.network.route(from, to).handshake_delay = Micros::of_s(8 + variant / 2 * 7);
            }
            world.firewall(Slot(2), [PortState::Refuses, PortState::DropsBoth][variant as usize % 2]);
            world.await_leader_among(&slots(0..2), Micros::of_s(90));
        });
    }
}

#[test]
fn stopping_leader_passes_over_a_dead_voter() {
    for variant in variants(3) {
        for dead_ms in [1, 400, 5_000] {
            run_quiet(5, "dead successor", variant, |world| {
                world.crash(Slot(3), Crash::Power);
                world.run_for_ms(dead_ms);
                world.stop(Slot(4));
                world.await_leader_among(&slots(0..3), Micros::of_ms(500));
            });
        }
    }
}

#[test]
fn distant_successor_is_not_replaced() {
    for variant in variants(8) {
        run_quiet(3, "distant successor", variant, |world| {
            world.network.route(Slot(1), Slot(2)).extra = Micros::of_ms(280);
            world.stop(Slot(2));
            world.await_leader_among(&slots(0..2), Micros::of_s(2));
            assert_eq!(world.leader(), Some(Slot(1)));
        });
    }
}

#[test]
fn followers_leave_a_successor_that_dies_or_accepts_no_connection() {
    for variant in variants(3) {
        for (how, limit_ms) in [(Crash::Kill, 500), (Crash::Power, 2_500)] {
            run_quiet(5, "dying successor", variant, |world| {
                world.stop(Slot(4));
                world.wait_until("the leader hands over", |world| world.leader().is_none());
                world.crash(Slot(3), how);
                world.await_leader_among(&slots(0..3), Micros::of_ms(limit_ms));
            });
        }
        run_quiet(5, "unreachable successor", variant, |world| {
            world.firewall(Slot(3), PortState::DropsBoth);
            world.stop(Slot(4));
            world.await_leader_among(&slots(0..3), Micros::of_ms(2_500));
        });
    }
}
