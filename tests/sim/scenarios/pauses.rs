//! Pauses: connections outlive the leader, and the member behind an observer or a guest.
//!
//! In: three voters, an observer and a guest, each with a writer, a lock holder and a reader that send only what the
//! scenario says. Out: the same invariants, oracle and recovery as in every run.
//!
//! See also: connections that must close (`limits`), late writes and claims (`races`).

mod limits;
mod races;

use bytes::Bytes;
use quorate_core::replica::prepare::Switch;
use quorate_core::replica::{CloseReason, Event};
use quorate_core::session::SessionMode;

use super::{run_with_setup, setup_of};
use crate::nemesis::Crash;
use crate::network::{Side, Slot};
use crate::queue::Micros;
use crate::request::{ANY, AddMode, Create, Request, flags};
use crate::setup::Setup;
use crate::stops::STOP_MAX;
use crate::tier::variants;
use crate::world::World;

const OBSERVER: Slot = Slot(3);
const GUEST: Slot = Slot(4);
const SERVERS: [Slot; 5] = [Slot(0), Slot(1), Slot(2), OBSERVER, GUEST];
/// The node that the writers change and the readers watch.
const REGISTER: &str = "/register";
/// Number of writes of a busy writer.
const BURST_WRITES: usize = 30;

/// How servers lose their leader or observer master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disruption {
    Handover,
    Rollover,
    Stop(Target),
    Kill(Target),
    Silence(Target),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Leader,
    SourceOf(Slot),
}

const DISRUPTIONS: [Disruption; 10] = [
    Disruption::Handover,
    Disruption::Rollover,
    Disruption::Stop(Target::Leader),
    Disruption::Kill(Target::Leader),
    Disruption::Silence(Target::Leader),
    Disruption::Stop(Target::SourceOf(GUEST)),
    Disruption::Kill(Target::SourceOf(GUEST)),
    Disruption::Silence(Target::SourceOf(GUEST)),
    Disruption::Stop(Target::SourceOf(OBSERVER)),
    Disruption::Kill(Target::SourceOf(OBSERVER)),
];

#[test]
fn connections_watches_and_idle_locks_survive_a_pause() {
    for variant in variants(DISRUPTIONS.len() as u64) {
        let disruption = DISRUPTIONS[variant as usize % DISRUPTIONS.len()];
        let mut setup = setup(variant);
        if disruption == Disruption::Rollover {
            setup.epoch_txns_max = 4 * BURST_WRITES as u32;
        }
        run_with_clients(setup, "kept connections", variant, |world| {
            let before = world.serials();
            SERVERS.iter().for_each(|slot| world.begin_burst(writer(*slot), 10));
            world.run_for_ms(3);
            let ended = world.disrupt(disruption);
            world.run_for_ms(3 * world.setup.session_timeout.0 / 1_000);

            // Without a dismissal or a new epoch, the writes that were in flight stay in doubt.
            let keeps_writers = !matches!(
                disruption,
                Disruption::Kill(Target::SourceOf(_)) | Disruption::Silence(Target::SourceOf(_))
            );
            for slot in SERVERS.into_iter().filter(|slot| Some(*slot) != ended) {
                world.assert_kept(&before, &[holder(slot), reader(slot)]);
                if keeps_writers {
                    world.assert_kept(&before, &[writer(slot)]);
                    let done = world.successful_writes(writer(slot));
                    assert!(done == BURST_WRITES, "pause: {done} writes on {slot:?} have succeeded");
                }
                world.release_lock(slot);
            }
        });
    }
}

#[test]
fn frozen_leader_keeps_its_clients_without_a_snapshot() {
    run_with_clients(Setup { commit_log_count: 5, ..setup(0) }, "frozen leader", 0, |world| {
        let ([leader, follower, _], before, snapshots) =
            (world.voters(), world.serials(), world.syncs.snapshots);
        world.freeze(leader, Micros::of_ms(2_500));
        world.run_for_ms(1_800);
        world.begin_burst(writer(follower), 2_000);
        world.run_for_ms(3_000);
        assert!(world.syncs.snapshots == snapshots, "pause: a snapshot was sent");
        world.assert_kept(&before, &clients_of(leader));
    });
}

#[test]
fn guest_that_reaches_only_the_leader_keeps_its_clients() {
    run_with_clients(setup(0), "stranded guest", 0, |world| {
        let ([leader, one, other], before) = (world.voters(), world.serials());
        world.separate(&[GUEST], &[one, other]);
        world.break_link(world.source_of(GUEST).0);
        world.run_for_ms(3_000);
        assert!(
            world.is_serving(GUEST) && world.source_of(GUEST).1 == leader,
            "pause: the leader refuses the guest"
        );
        world.assert_kept(&before, &clients_of(GUEST));
        world.open_all();
    });
}

#[test]
fn local_sessions_of_members_survive_a_pause() {
    for variant in variants(2) {
        let setup = Setup { local_sessions: SessionMode::LocalUpgrading, ..setup(variant) };
        run_with_clients(setup, "kept local sessions", variant, |world| {
            let before = world.serials();
            let ended =
                world.disrupt([Disruption::Kill(Target::Leader), Disruption::Handover][variant as usize % 2]);
            world.run_for_ms(2_000);

            // The ids of a guest's local sessions belong to its old link.
            world.assert_closed(&before, &[reader(GUEST)], CloseReason::SessionUnknown);
            world.assert_kept(&before, &[holder(GUEST)]);
            for slot in SERVERS.into_iter().filter(|slot| *slot != GUEST && Some(*slot) != ended) {
                world.complete(writer(slot), set(10));
                world.release_lock(slot);
                world.assert_kept(&before, &clients_of(slot));
            }
        });
    }
}

/// Returns a setup with half of the usual times: `tickTime` and the leader's silence of 2 s, and sessions of 30 s.
fn setup(variant: u64) -> Setup {
    Setup {
        servers: 4,
        observers: 1,
        guests: 1,
        observer_bytes_max: Some(1 << 20),
        clients: 3 * SERVERS.len(),
        tick: Micros::of_s(1),
        sync_limit_ticks: 5,
        session_timeout: Micros::of_s(15),
        read_only: Switch::Off,
        ..setup_of(4, variant)
    }
}

/// Runs a scenario once every holder has its lock, and every reader watches that lock and the register.
fn run_with_clients(setup: Setup, name: &str, variant: u64, script: impl Fn(&mut World)) {
    run_with_setup(setup, name, variant, |world| {
        for (index, client) in world.clients.iter_mut().enumerate() {
            client.finish();
            client.only_server = Some(index % SERVERS.len());
        }
        world.await_clients();

        world.complete(holder(GUEST), Request::Create(Create::open(REGISTER, Bytes::new(), 0)));
        for slot in SERVERS {
            world.complete(
                holder(slot),
                Request::Create(Create::open(lock(slot), Bytes::new(), flags::EPHEMERAL)),
            );
            world.complete(reader(slot), Request::Exists { path: lock(slot), watch: true });
            world.complete(
                reader(slot),
                Request::AddWatch { path: REGISTER.into(), mode: AddMode::Persistent },
            );
        }
        script(world);

        // The recovery waits for all clients, and for a write.
        world.clients.iter_mut().for_each(|client| client.only_server = None);
        world.await_clients();
        world.request(writer(GUEST), set(10));
    });
}

fn writer(slot: Slot) -> usize {
    slot.0
}

fn holder(slot: Slot) -> usize {
    SERVERS.len() + slot.0
}

fn reader(slot: Slot) -> usize {
    2 * SERVERS.len() + slot.0
}

fn clients_of(slot: Slot) -> [usize; 3] {
    [writer(slot), holder(slot), reader(slot)]
}

fn lock(slot: Slot) -> String {
    format!("/lock-{}", slot.0)
}

fn set(bytes: usize) -> Request {
    Request::Set { path: REGISTER.into(), data: vec![b'x'; bytes].into(), expected: ANY }
}

impl World {
    /// Runs until the disruption has taken place. Returns the server that has ended, if any.
    fn disrupt(&mut self, disruption: Disruption) -> Option<Slot> {
        let [leader, follower, _] = self.voters();
        let slot = match disruption {
            Disruption::Handover => {
                self.hand_over(follower);
                return None;
            }
            Disruption::Rollover => {
                let epoch = self.observed.last_committed().epoch();
                self.wait_until("the zxid rolls over", |world| {
                    world.observed.last_committed().epoch() > epoch
                });
                return None;
            }
            Disruption::Stop(target) | Disruption::Kill(target) | Disruption::Silence(target) => match target
            {
                Target::Leader => leader,
                Target::SourceOf(learner) => self.source_of(learner).1,
            },
        };

        if let Disruption::Stop(_) = disruption {
            self.stop(slot);
            let is_drained = self.run_within(Micros(STOP_MAX.0 / 2), |world| world.process(slot).is_none());
            assert!(is_drained, "liveness: {slot:?} does not drain");
        } else {
            self.crash(slot, if let Disruption::Kill(_) = disruption { Crash::Kill } else { Crash::Power });
        }

        // Its clients move on.
        clients_of(slot).into_iter().for_each(|client| self.clients[client].only_server = None);
        Some(slot)
    }

    fn hand_over(&mut self, to: Slot) {
        let [leader, ..] = self.voters();
        let process = self.process(leader).expect("a leader runs");
        self.step(process, Event::TransferLeadership(Some(self.servers[to.0].id)));
        self.wait_until("the successor leads", |world| {
            world.leader_of(&[to]).is_some() && world.is_serving(leader)
        });
    }

    /// Returns the leader, and then its followers.
    fn voters(&self) -> [Slot; 3] {
        let leader = self.leader().expect("a leader serves");
        [0, 1, 2].map(|offset| Slot((leader.0 + offset) % 3))
    }

    /// Returns the number of the link that a learner has dialed, and the server at its other end.
    fn source_of(&self, learner: Slot) -> (usize, Slot) {
        let running = self.servers[learner.0].running.as_ref().expect("the learner runs");
        let (number, _) =
            running.links.values().find(|(_, side)| *side == Side::Dialer).expect("it has a link");
        let link = self.links[*number].as_ref().expect("the link is open");
        (*number, link.end_of(Side::Acceptor).process.slot)
    }

    fn await_clients(&mut self) {
        self.wait_until("all clients are connected", |world| {
            world.clients.iter().all(|it| it.is_live() && it.is_idle())
        });
    }

    fn request(&mut self, client: usize, request: Request) {
        self.clients[client].workload.enqueue(request);
        self.run_client(client);
    }

    fn begin_burst(&mut self, client: usize, bytes: usize) {
        (0..BURST_WRITES).for_each(|_| self.request(client, set(bytes)));
    }

    /// Sends a request, and waits until the client has no more pending ones.
    fn complete(&mut self, client: usize, request: Request) {
        self.request(client, request);
        self.wait_until("a request has its reply", |world| {
            world.clients[client].is_idle() && !world.clients[client].workload.wants(|_| true)
        });
    }

    /// Deletes the lock of a server's holder, which must fire the watch of its reader.
    fn release_lock(&mut self, slot: Slot) {
        let watches = |world: &World| world.clients[reader(slot)].watches.one_shot_count();
        assert!(watches(self) == 1, "pause: the lock on {slot:?} is lost");
        self.complete(holder(slot), Request::Delete { path: lock(slot), expected: ANY });
        self.complete(reader(slot), Request::Sync);
        assert!(watches(self) == 0, "pause: the lock on {slot:?} cannot be released");
    }

    fn successful_writes(&self, client: usize) -> usize {
        self.clients[client].session.as_ref().map_or(0, |session| self.oracle.successful_writes(session.id))
    }

    /// Returns the number of each client's connection.
    fn serials(&self) -> Vec<u64> {
        self.connections.iter().map(|connection| connection.serial).collect()
    }

    fn assert_kept(&self, before: &[u64], clients: &[usize]) {
        for &client in clients {
            assert!(
                self.connections[client].serial == before[client],
                "pause: client {client} has lost its connection"
            );
        }
    }

    /// Checks that the clients have lost the connections of `before`, and that their servers had this reason.
    fn assert_closed(&self, before: &[u64], clients: &[usize], reason: CloseReason) {
        for &client in clients {
            assert!(
                self.connections[client].serial != before[client],
                "pause: client {client} still has its connection"
            );
            let found = self.close_reasons.get(&(client, before[client]));
            assert!(
                found == Some(&reason),
                "pause: client {client} was closed for {found:?}, not {reason:?}"
            );
        }
    }
}
