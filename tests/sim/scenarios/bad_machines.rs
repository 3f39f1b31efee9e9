//! One bad machine among three or five voters with the default limits. It stays bad, and mostly has the best vote.
//!
//! In: a kind of fault, and a variant, from which the phase, the links, the ports and the times derive. Out: the verdict
//! of `liveness`, and the check that no acknowledged write is lost.
//!
//! Invariants:
//! * the other voters and the routes between them have no fault, so they are a quorum with every committed txn.
//!
//! See also: two bad machines (`unreachable`), machines that are only slow (`slow_ensembles`).

use std::cell::Cell;

use bytes::Bytes;
use quorate_base::Epoch;
use quorate_base::rng::Rng;
use quorate_zab::effects::ServerState;

use super::{run_with_setup, setup_with_default_limits};
use crate::liveness::Liveness;
use crate::nemesis::Crash;
use crate::network::{PortState, Slot};
use crate::ports::{CLOSED, FAILOVER_MAX};
use crate::queue::Micros;
use crate::request::{Create, Request, flags};
use crate::tier::variants;
use crate::world::World;

const VARIANTS: u64 = 200;
/// Time within which writes are back after a winner has frozen.
const FROZEN_FAILOVER_MAX: Micros = Micros::of_s(5);
/// Time for which a fault is watched: the first outage, and more than a minute.
const WATCHED: Micros = Micros::of_s(90);
const FOREVER: Micros = Micros::of_s(1_000);
/// Time after which TCP sends no new data, if it gets no acknowledgement.
const TCP_STALL_AFTER: Micros = Micros::of_ms(500);
const LARGE_WRITE_BYTES: usize = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Frozen,
    /// It freezes for some seconds, and again whenever it wins.
    FreezesWhenElected,
    /// Its quorum port accepts connections, but their data vanishes in one direction.
    DeafPort,
    /// In turns it works, and is silent for longer than followers wait for a leader.
    Flapping,
    LosesLargePackets,
    /// Each of its links has faults of its own, by port, direction and size.
    RandomLinks,
}

/// When the machine goes bad. It is the leader or the winner of the election, except in `Following`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Elected,
    EpochProposed,
    EpochAccepted,
    Synchronized,
    Established,
    /// Within seconds after `Established`.
    Serving,
    /// After more than a minute without an election.
    Steady,
    /// Before the election, while another server leads.
    Following,
    Voting,
    /// A voter has decided for it, which it may not know yet.
    Chosen,
}

const PHASES: [Phase; 10] = [
    Phase::Elected,
    Phase::EpochProposed,
    Phase::EpochAccepted,
    Phase::Synchronized,
    Phase::Established,
    Phase::Serving,
    Phase::Steady,
    Phase::Following,
    Phase::Voting,
    Phase::Chosen,
];

/// How a flapping machine falls silent.
#[derive(Clone, Copy, Debug)]
enum Silence {
    Port(PortState),
    Cut,
    Freeze,
}

#[derive(Debug)]
struct Flapping {
    silence: Silence,
    down: Micros,
    up: Micros,
    is_down: bool,
    next_change: Micros,
}

#[derive(Debug)]
struct BadMachine {
    kind: Kind,
    slot: Slot,
    /// The voters whose links to it are affected.
    peers: Vec<Slot>,
    flapping: Option<Flapping>,
    was_elected: bool,
    /// When a client of a healthy voter next writes a large node, and the time until the one after it.
    next_large_write: Micros,
    large_write_interval: Micros,
    rng: Rng,
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

impl BadMachine {
    /// Draws the details of a fault, and begins it.
    fn begin(world: &mut World, kind: Kind, slot: Slot, mut rng: Rng) -> BadMachine {
        let mut peers: Vec<Slot> = (0..world.setup.servers).map(Slot).filter(|peer| *peer != slot).collect();
        if rng.below(3) == 0 {
            for _ in 0..=rng.below(peers.len() as u64 - 1) {
                peers.remove(rng.below(peers.len() as u64) as usize);
            }
        }

        let now = world.queue.now();
        let has_large_writes = matches!(kind, Kind::LosesLargePackets | Kind::RandomLinks);
        let mut machine = BadMachine {
            kind,
            slot,
            peers,
            flapping: None,
            was_elected: world.status(slot) == Some(ServerState::Discovering),
            next_large_write: if has_large_writes { now } else { now + FOREVER },
            large_write_interval: pick(&mut rng, &[FOREVER, Micros::of_s(7)]),
            rng,
        };
        machine.damage(world);
        world.trace.line(|| format!("{now} goes bad: {machine:?}"));
        machine.act(world);
        machine
    }

    fn damage(&mut self, world: &mut World) {
        let (slot, rng) = (self.slot, &mut self.rng);
        match self.kind {
            Kind::Frozen => assert!(world.freeze(slot, FOREVER)),
            Kind::FreezesWhenElected => self.freeze_for_seconds(world),
            Kind::DeafPort => {
                let state = pick(rng, &[PortState::DropsIncomingData, PortState::DropsOutgoingData]);
                self.peers.iter().for_each(|peer| world.close_quorum_port(*peer, slot, state));
            }
            Kind::Flapping => {
                let [drops, drops_incoming, refuses] =
                    [PortState::DropsBoth, PortState::DropsIncoming, PortState::Refuses].map(Silence::Port);
                self.flapping = Some(Flapping {
                    silence: pick(rng, &[drops, drops_incoming, refuses, Silence::Cut, Silence::Freeze]),
                    down: Micros::of_ms(2_700 + rng.below(3_000)),
                    up: Micros::of_ms(pick(rng, &[300, 1_000, 1_000, 3_000, 10_000, 25_000])),
                    is_down: false,
                    next_change: world.queue.now(),
                });
            }
            Kind::LosesLargePackets => {
                let (outgoing, incoming) =
                    pick(rng, &[(true, false), (true, false), (true, true), (false, true)]);
                let bytes_max = pick(rng, &[600, 1_200, 4_000]);
                for peer in &self.peers {
                    world.network.route(slot, *peer).burst_bytes_max = outgoing.then_some(bytes_max);
                    world.network.route(*peer, slot).burst_bytes_max = incoming.then_some(bytes_max);
                }
            }
            Kind::RandomLinks => {
                for peer in &self.peers {
                    damage_route(world, rng, *peer, slot);
                    damage_route(world, rng, slot, *peer);
                }
            }
        }
    }

    fn freeze_for_seconds(&mut self, world: &mut World) {
        world.freeze(self.slot, Micros::of_ms(pick(&mut self.rng, &[3_000, 6_000, 25_000])));
    }

    /// Does what is due after an event.
    fn act(&mut self, world: &mut World) {
        let now = world.queue.now();
        let is_elected = world.status(self.slot) == Some(ServerState::Discovering);
        if self.kind == Kind::FreezesWhenElected && is_elected && !self.was_elected {
            self.freeze_for_seconds(world);
        }
        self.was_elected = is_elected;

        if now >= self.next_large_write {
            self.next_large_write = now + self.large_write_interval;
            world.write_large_node(self.peers[0].0);
        }
        self.flap(world);
    }

    fn flap(&mut self, world: &mut World) {
        let (now, slot) = (world.queue.now(), self.slot);
        let Some(flapping) = &mut self.flapping else { return };
        if flapping.is_down
            && matches!(flapping.silence, Silence::Port(PortState::DropsIncoming))
            && now + flapping.down >= flapping.next_change + TCP_STALL_AFTER
        {
            self.peers
                .iter()
                .for_each(|peer| world.network.route(*peer, slot).quorum_port = PortState::DropsBoth);
        }
        if now < flapping.next_change {
            return;
        }
        flapping.is_down = !flapping.is_down;
        flapping.next_change = now + if flapping.is_down { flapping.down } else { flapping.up };

        match (flapping.silence, flapping.is_down) {
            (Silence::Port(state), true) => {
                self.peers.iter().for_each(|peer| world.close_quorum_port(*peer, slot, state));
            }
            (Silence::Port(_), false) => {
                self.peers
                    .iter()
                    .for_each(|peer| world.network.route(*peer, slot).quorum_port = PortState::Open);
                world.flush_links();
            }
            (Silence::Cut, true) => {
                let routes = self.peers.iter().flat_map(|peer| [(*peer, slot), (slot, *peer)]).collect();
                world.cut(routes, flapping.down);
            }
            (Silence::Freeze, true) => assert!(world.freeze(slot, flapping.down)),
            // These end by themselves.
            (Silence::Cut | Silence::Freeze, false) => {}
        }
    }

    /// Runs the world under this fault until `is_done`, and judges it after each event.
    fn watch(&mut self, world: &mut World, judge: &mut Liveness, is_done: impl Fn(&World) -> bool) {
        while !is_done(world) {
            world.advance().expect("there is always a next tick");
            self.act(world);
            judge.check(world);
        }
    }
}

/// Draws the faults of one direction of a link.
fn damage_route(world: &mut World, rng: &mut Rng, from: Slot, to: Slot) {
    if rng.below(2) == 0 {
        world.close_quorum_port(from, to, pick(rng, &CLOSED));
    }
    if rng.below(5) == 0 {
        world.close_election_port(from, to);
    }
    if rng.below(3) == 0 {
        world.network.route(from, to).burst_bytes_max = Some(pick(rng, &[600, 1_200, 4_000]));
    }
    if rng.below(12) == 0 {
        world.cut(vec![(from, to)], FOREVER);
    }
}

impl World {
    pub(super) fn write_large_node(&mut self, writer: usize) {
        let create = Create::open("/large-", Bytes::from(vec![0; LARGE_WRITE_BYTES]), flags::SEQUENTIAL);
        let xid = self.writers[writer].next_xid();
        self.writers[writer].frames.push_back(Request::Create(create).encode(xid));
        self.run_writer(writer);
    }

    /// Causes an election in which all voters take part.
    fn restart_leader(&mut self) {
        let leader = self.leader().expect("a leader serves");
        self.crash(leader, Crash::Kill);
        self.start(leader);
    }

    /// Restarts the leader, or all voters in the second half of the variants. Each new connection begins with a notification.
    fn begin_election(&mut self) {
        if self.setup.seed <= VARIANTS / 2 {
            return self.restart_leader();
        }
        self.crash_all(Crash::Kill);
        (0..self.setup.servers).for_each(|slot| self.start(Slot(slot)));
    }

    fn best_candidate(&self, is_eligible: impl Fn(Slot) -> bool) -> Slot {
        let slots = (0..self.setup.servers).map(Slot).filter(|slot| is_eligible(*slot));
        slots
            .max_by_key(|slot| (self.observed.server(*slot).written.last(), *slot))
            .expect("there are voters")
    }

    /// Returns the winner of the election after the epoch `old`, if some server shows that it has reached this phase.
    fn winner_in(&self, phase: Phase, old: Epoch) -> Option<Slot> {
        (0..self.setup.servers).map(Slot).find_map(|slot| {
            let summary = self.observed.server(slot).summary?;
            let (has_accepted, is_synced) = (summary.epochs.accepted > old, summary.epochs.current > old);
            match (phase, summary.status) {
                (Phase::Chosen, ServerState::Joining(leader)) => self.slot_of(leader),
                (Phase::Elected, ServerState::Discovering) => Some(slot),
                (Phase::EpochProposed, ServerState::Discovering) if has_accepted => Some(slot),
                (Phase::EpochAccepted, ServerState::Joining(leader)) if has_accepted => self.slot_of(leader),
                (Phase::Synchronized, ServerState::Joining(leader)) if is_synced => self.slot_of(leader),
                (Phase::Established | Phase::Serving, ServerState::Leading(_)) if is_synced => Some(slot),
                _ => None,
            }
        })
    }

    /// Runs a serving ensemble up to a phase. Returns the machine that goes bad.
    fn reach(&mut self, phase: Phase, rng: &mut Rng) -> Slot {
        let (leader, old) = (self.leader().expect("a leader serves"), self.last_written_epoch());
        match phase {
            Phase::Steady => leader,
            Phase::Following => self.best_candidate(|slot| slot != leader),
            Phase::Voting => {
                self.begin_election();
                self.run_until(self.queue.now() + Micros(rng.below(20_000)));
                self.best_candidate(|_| true)
            }
            Phase::Chosen
            | Phase::Elected
            | Phase::EpochProposed
            | Phase::EpochAccepted
            | Phase::Synchronized
            | Phase::Established
            | Phase::Serving => {
                self.begin_election();
                self.wait_until("the election is in its phase", |world| {
                    world.winner_in(phase, old).is_some()
                });
                let winner = self.winner_in(phase, old).expect("it was awaited");
                if phase == Phase::Serving {
                    self.run_for_ms(rng.below(5_000));
                }
                winner
            }
        }
    }
}

/// Plays the variants of a kind of fault. Each time, writes must be back within `bound`.
fn play(kind: Kind, bound: Micros) {
    let longest_wait = Cell::new(Micros(0));
    for variant in variants(VARIANTS) {
        let seed = Rng::new((variant << 8) + kind as u64).next_u64();
        let (phase, servers) = (PHASES[variant as usize % PHASES.len()], 3 + 2 * (seed as usize % 2));
        let name = format!("{kind:?} in phase {phase:?} among {servers}");
        run_with_setup(setup_with_default_limits(servers, variant), &name, variant, |world| {
            longest_wait.set(longest_wait.get().max(play_variant(world, kind, phase, bound, Rng::new(seed))));
        });
    }
    println!("bad machines: {kind:?}: at most {} s without a write", longest_wait.get());
}

/// Returns the longest time without a write.
fn play_variant(world: &mut World, kind: Kind, phase: Phase, bound: Micros, mut rng: Rng) -> Micros {
    world.await_serving(&Vec::from_iter((0..world.setup.servers).map(Slot)));
    world.run_for_ms(rng.below(2_000) + if phase == Phase::Steady { 70_000 } else { 0 });
    world.add_writer_per_server();
    world.await_writes(2);

    let slot = world.reach(phase, &mut rng);
    world.end_writer(slot.0);
    let mut machine = BadMachine::begin(world, kind, slot, rng);
    if phase == Phase::Following {
        world.restart_leader();
    }
    let (mut judge, end) = (Liveness::new(world, bound), world.queue.now() + WATCHED);
    machine.watch(world, &mut judge, |world| world.queue.now() >= end);
    let write_count = world.write_count();
    machine.watch(world, &mut judge, |world| world.write_count() > write_count && world.leader().is_some());

    // The bound also holds in a later election, whatever the voters have remembered or forgotten by then.
    let mut later = Liveness::new(world, bound);
    if world.leader() != Some(slot) {
        let epoch = world.last_written_epoch();
        world.restart_leader();
        machine.watch(world, &mut later, |world| world.last_written_epoch() > epoch);
    }

    world.heal_and_assert_no_loss();
    judge.longest_wait.max(later.longest_wait)
}

#[test]
fn writes_resume_after_a_frozen_winner() {
    play(Kind::Frozen, FROZEN_FAILOVER_MAX);
}

#[test]
fn writes_resume_beside_a_voter_that_freezes_whenever_it_wins() {
    play(Kind::FreezesWhenElected, FROZEN_FAILOVER_MAX);
}

#[test]
fn writes_resume_beside_a_deaf_quorum_port() {
    play(Kind::DeafPort, FAILOVER_MAX);
}

#[test]
fn writes_resume_beside_a_flapping_voter() {
    play(Kind::Flapping, FAILOVER_MAX);
}

#[test]
fn writes_resume_beside_a_voter_that_loses_large_packets() {
    play(Kind::LosesLargePackets, FAILOVER_MAX);
}

#[test]
fn writes_resume_beside_a_voter_with_random_link_faults() {
    play(Kind::RandomLinks, FAILOVER_MAX);
}
