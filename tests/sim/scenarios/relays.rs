//! Clients behind a relay. They check their replies and events as always, so a move must look like one connection.
//!
//! See also: the relay (`relays`), its rules (`docs/internals/relay.md`).

use quorate_base::Millis;
use quorate_core::replica::{RuntimeSettings, SnapshotPolicy};
use quorate_core::session::TimeoutLimits;
use quorate_relay::CloseReason;

use super::{run_with_setup, setup_of};
use crate::client::ClientAction;
use crate::nemesis::Crash;
use crate::network::Slot;
use crate::queue::Micros;
use crate::request::{AddMode, Create, Request};
use crate::run::{check_script, run_phases};
use crate::setup::Setup;
use crate::tier::variants;
use crate::world::{SimEvent, World};

fn run_with_relay(setup: Setup, name: &str, variant: u64, script: impl Fn(&mut World)) {
    run_with_setup(setup, name, variant, |world| {
        world.add_relay();
        world.await_service();
        world.wait_until("all clients are connected", |world| world.clients.iter().all(|it| it.is_live()));
        script(world);
    });
}

impl World {
    /// Gives notice to the relay's links on a server, as a drain does.
    fn dismiss_relay(&mut self, slot: Slot) {
        self.replica(slot).inspect(|replica| replica.service().relays.dismiss_all());
        self.wake_up(slot);
    }

    fn member_of(&self, client: usize) -> Option<Slot> {
        Some(self.connections[self.current_link(client)?].served_by?.0.slot)
    }

    /// Delays each packet to a server by up to this time, so that its tree lags.
    fn lag(&mut self, slot: Slot, span: Micros) {
        for (from, to) in self.routes(|_, to| to == slot) {
            self.network.route(from, to).extra = span;
        }
    }

    /// Begins a move of the first client that cannot end within `span`, since the other members are frozen. Returns its member.
    fn start_stuck_move(&mut self, span: Micros) -> Slot {
        self.clients[0].workload.stop();
        self.wait_until("the client is idle", |world| {
            world.clients[0].is_live() && world.clients[0].is_idle()
        });
        let member = self.member_of(0).expect("it is connected");
        (0..3).map(Slot).filter(|slot| *slot != member).for_each(|slot| _ = self.freeze(slot, span));
        self.dismiss_relay(member);
        self.wait_until("the move begins", |world| world.is_moving(0));
        self.run_for_ms(5);
        member
    }

    fn assert_undisturbed(&self, lost_before: u64) {
        let lost = self.lost_connections() - lost_before;
        assert!(lost == 0, "relay: {lost} connections were lost: {:?}", self.relay().closes);
    }

    fn lost_connections(&self) -> u64 {
        self.clients.iter().map(|client| client.lost_connections).sum()
    }
}

#[test]
fn rolling_restart_closes_no_relayed_connection() {
    for variant in variants(40) {
        run_with_relay(setup_of(3, variant), "rolling restart", variant, |world| {
            let lost = world.lost_connections();
            for round in 0..6 {
                let (leader, others) = world.await_service();
                let slot = if round % 2 == 0 { leader } else { others[variant as usize % 2] };
                world.stop(slot);
                let has_ended = world.run_within(Micros::of_s(1), |world| world.process(slot).is_none());
                assert!(has_ended, "relay: {slot:?} still waits for links");
                world.start(slot);
                world.await_serving(&[Slot(0), Slot(1), Slot(2)]);
                world.run_for_ms(300);
            }
            world.assert_undisturbed(lost);
            assert!(!world.relay().moves.is_empty(), "no connection has moved");
        });
    }
}

/// Either member of a move may lag, so that each has events that the other lacks.
#[test]
fn moves_between_lagging_members_lose_and_repeat_nothing() {
    for variant in variants(40) {
        run_with_relay(setup_of(3, variant), "lagging members", variant, |world| {
            let lost = world.lost_connections();
            for path in ["/e", "/q", "/k0", "/k1"].map(str::to_owned) {
                world.clients[1].workload.enqueue(Request::AddWatch { path, mode: AddMode::Recursive });
            }
            let (_, others) = world.await_service();
            world.lag(others[0], Micros::of_ms(30));
            for _ in 0..60 {
                let slot = Slot(world.rng.below(3) as usize);
                world.dismiss_relay(slot);
                world.run_for_ms(250);
            }
            world.lag(others[0], Micros(0));
            world.assert_undisturbed(lost);
            assert!(world.relay().moves.len() > 40, "only {} moves", world.relay().moves.len());
        });
    }
}

/// The old member fires a watch for its creation. The next one finds no node, and would fire the watch later.
#[test]
fn node_that_comes_and_goes_during_a_move_fires_its_watch_once() {
    for variant in variants(10) {
        run_with_relay(setup_of(3, variant), "short-lived node", variant, |world| {
            let (lost, path) = (world.lost_connections(), "/short".to_owned());
            world.clients.iter_mut().for_each(|client| client.workload.stop());
            for round in 0..200 {
                if world.relay().retries > 0 {
                    break;
                }
                world.clients[0].workload.enqueue(Request::Exists { path: path.clone(), watch: true });
                world.run_client(0);
                world.run_for_ms(20);
                let Some(member) = world.member_of(0) else { continue };
                world.dismiss_relay(member);

                // The txn must be committed within the move. On slow links, it has to start earlier for that.
                if round % 2 == 0 {
                    world.wait_until("the move begins", |world| world.is_moving(0));
                }
                world.come_and_go(&path);
            }

            assert!(world.relay().retries > 0, "relay: no move was repeated");
            world.come_and_go(&path);
            world.assert_undisturbed(lost);
            world.clients.iter_mut().for_each(|client| client.workload.resume());
        });
    }
}

impl World {
    /// Lets a client create and delete a node in one txn, and waits for that.
    fn come_and_go(&mut self, path: &str) {
        let create = Request::Create(Create::open(path.to_owned(), bytes::Bytes::new(), 0));
        let delete = Request::Delete { path: path.to_owned(), expected: -1 };
        self.clients[1].workload.enqueue(Request::Multi(vec![create, delete]));
        self.run_client(1);
        self.run_for_ms(100);
    }
}

#[test]
fn end_of_the_old_link_during_a_move_closes_at_once() {
    for variant in variants(6) {
        run_with_relay(setup_of(3, variant), "crash during a move", variant, |world| {
            let member = world.start_stuck_move(Micros::of_ms(300));
            world.crash(member, Crash::Kill);
            let is_closed = world.run_within(Micros::of_ms(10), |world| !world.clients[0].is_live());
            assert!(is_closed, "relay: the client is still connected without a member");
            world.clients[0].workload.resume();
        });
    }
}

#[test]
fn move_that_cannot_end_answers_nothing_and_closes_in_time() {
    for variant in variants(6) {
        // The lease of the old member must outlast the move.
        let setup = Setup { sync_limit_ticks: 10, ..setup_of(3, variant) };
        run_with_relay(setup, "stuck move", variant, |world| {
            world.start_stuck_move(Micros::of_ms(900));
            world.clients[0].workload.enqueue(Request::Ping);
            world.run_client(0);
            world.run_for_ms(1);
            assert!(!world.clients[0].is_idle(), "relay: a ping has a reply that no member has sent");

            let limit = Micros(world.setup.session_timeout.0 / 3);
            let is_closed = world.run_within(limit, |world| !world.clients[0].is_live());
            assert!(is_closed, "relay: the move takes more than a third of the timeout");
            world.clients[0].workload.resume();
        });
    }
}

/// The client gives up a connection whose move holds a write, and sends later ones on a new connection.
#[test]
fn new_connection_ends_the_move_of_the_older_one() {
    for variant in variants(20) {
        run_with_relay(setup_of(3, variant), "reconnect during a move", variant, |world| {
            world.start_stuck_move(Micros::of_ms(150));
            let set =
                |data: &'static str| Request::Set { path: "/k0".to_owned(), data: data.into(), expected: -1 };
            world.clients[0].workload.enqueue(set("held"));
            world.run_client(0);

            let (mut actions, now): (Vec<ClientAction>, _) = (Vec::new(), world.queue.now());
            world.clients[0].freeze(now + Micros::of_ms(1), &mut actions);
            world.perform_actions(0, actions);
            world.clients[0].workload.enqueue(set("later"));
            world.run_client(0);
            world.run_for_ms(1_000);

            let is_written = world.oracle.model.changes.iter().any(|change| {
                world.oracle.model.at(&change.path, change.zxid).is_some_and(|node| node.data == "held")
            });
            assert!(!is_written, "relay: the held write was sent after its client had reconnected");
            world.clients[0].workload.resume();
        });
    }
}

#[test]
fn other_timeout_on_the_next_member_closes() {
    for variant in variants(6) {
        run_with_relay(setup_of(3, variant), "other timeout", variant, |world| {
            let member = world.member_of(0).expect("it is connected");
            let usual = world.setup.settings(world.servers[0].id).timeouts;
            let set_limits = |world: &mut World, timeouts| {
                let snapshots = SnapshotPolicy { txns: world.setup.snapshot_every, bytes: None };
                let others = world.servers.iter_mut().enumerate().filter(|(slot, _)| *slot != member.0);
                others
                    .filter_map(|(_, server)| server.running.as_mut())
                    .for_each(|running| running.replica.set(RuntimeSettings { timeouts, snapshots }));
            };
            set_limits(world, TimeoutLimits { max: Millis(1_900), ..usual });
            world.dismiss_relay(member);
            let is_closed = |world: &World| world.relay().closes.contains(&CloseReason::OtherTimeout);
            assert!(
                world.run_within(Micros::of_ms(200), is_closed),
                "relay: a client counts with the old timeout"
            );
            set_limits(world, usual);
        });
    }
}

/// The random faults of the seeds, and a notice several times a second.
#[test]
fn random_faults_behind_a_relay() {
    fn dismiss_some(world: &mut World) {
        let slot = Slot(world.rng.below(world.setup.servers as u64) as usize);
        world.dismiss_relay(slot);
        if world.is_faulty {
            world.queue.after(Micros::of_ms(150), SimEvent::Script(dismiss_some));
        }
    }

    for seed in variants(100) {
        let setup = Setup { guests: 0, standbys: 0, liars: 0, faulty: Micros::of_s(15), ..Setup::new(seed) };
        let script = |world: &mut World| {
            world.add_relay();
            world.queue.after(Micros::of_ms(150), SimEvent::Script(dismiss_some));
            run_phases(world);
        };
        check_script(|detail| World::new(setup.clone(), detail), script)
            .unwrap_or_else(|failure| panic!("scenario random faults, variant {seed}: {failure}"));
    }
}
