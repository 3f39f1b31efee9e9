//! The limits of a pause: connections that a server must close.

use quorate_base::Millis;
use quorate_core::replica::prepare::Switch;
use quorate_core::replica::{CloseReason, RuntimeSettings, Settings};

use super::{GUEST, SERVERS, clients_of, holder, run_with_clients, set, setup, writer};
use crate::nemesis::Crash;
use crate::network::{Side, Slot};
use crate::queue::Micros;
use crate::request::Request;
use crate::setup::Setup;
use crate::tier::variants;
use crate::world::World;

/// Allows for the interval between two ticks, and for a slow clock.
const SLACK: Micros = Micros::of_ms(100);

#[test]
fn isolated_member_closes_after_a_second_or_half_a_timeout() {
    for variant in variants(2) {
        let (timeout_ms, reason) =
            [(15_000, CloseReason::NoLeaderInTime), (2_400, CloseReason::HalfTimeout)][variant as usize % 2];
        let session_timeout = Micros::of_ms(timeout_ms);
        run_with_clients(Setup { session_timeout, ..setup(variant) }, "isolation", variant, |world| {
            let ([leader, isolated, _], before) = (world.voters(), world.serials());
            let half_timeout = world.queue.now() + Micros(session_timeout.0 / 2);
            world.separate(&[isolated], &SERVERS);
            for client in clients_of(isolated) {
                world.clients[client].only_server = Some(leader.0);
            }

            world.wait_until("it gives up its leader", |world| !world.is_serving(isolated));
            let paused = world.queue.now();
            world
                .run_until(half_timeout.clamp(paused + Micros::of_ms(300), paused + Micros::of_s(1)) + SLACK);
            world.assert_closed(&before, &clients_of(isolated), reason);

            world.run_for_ms(3_000);
            world.release_lock(isolated);
        });
    }
}

#[test]
fn snapshot_closes_connections() {
    run_with_clients(Setup { commit_log_count: 5, ..setup(0) }, "snapshot in a pause", 0, |world| {
        let snapshots = world.syncs.snapshots;
        world.assert_closes_after_missing(CloseReason::SnapshotNeeded, |world, leader, successor| {
            world.begin_burst(writer(leader), 2_000);
            world.complete(writer(leader), set(10));
            world.hand_over(successor);
        });
        assert!(world.syncs.snapshots > snapshots, "no snapshot was sent");
    });
}

#[test]
fn missed_epoch_closes_connections() {
    run_with_clients(setup(0), "missed epoch", 0, |world| {
        world.assert_closes_after_missing(CloseReason::EpochMissed, |world, leader, successor| {
            world.hand_over(successor);
            world.run_for_ms(20);
            world.hand_over(leader);
        });
    });
}

/// A server that knows of its removal when its role ends begins no pause.
#[test]
fn removal_closes_connections() {
    for variant in variants(2) {
        run_with_clients(setup(variant), "removal", variant, |world| {
            let (voters, before) = (world.voters(), world.serials());
            let (removed, remaining) = (voters[variant as usize % 2], voters[2]);
            let leaving = world.servers[removed.0].id.to_string();
            world.complete(writer(remaining), Request::Reconfig { joining: String::new(), leaving });

            // A removed follower goes on without a vote for as long as it has its leader.
            if removed != voters[0] {
                world.hand_over(remaining);
            }
            world.run_for_ms(500);
            let reason =
                if removed == voters[0] { CloseReason::LeadershipEnded } else { CloseReason::RoleEnded };
            world.assert_closed(&before, &clients_of(removed), reason);

            world.run_for_ms(2_000);
            world.assert_kept(&before, &clients_of(remaining));
        });
    }
}

#[test]
fn removal_during_a_pause_closes_connections() {
    run_with_clients(setup(0), "missed removal", 0, |world| {
        world.assert_closes_after_missing(CloseReason::NotMember, |world, leader, _| {
            let [.., absent] = world.voters();
            let leaving = world.servers[absent.0].id.to_string();
            world.complete(writer(leader), Request::Reconfig { joining: String::new(), leaving });
        });
    });
}

/// To its learners, a leader with `quorate.keepConnections=false` looks like ZooKeeper's.
#[test]
fn old_or_new_leader_without_claims_closes_connections() {
    run_with_clients(setup(0), "leader without claims", 0, |world| {
        let [leader, successor, follower] = world.voters();
        world.restart_with(successor, |settings| settings.keeps_connections = Switch::Off);
        let others: Vec<usize> = SERVERS.into_iter().filter(|slot| *slot != successor).map(holder).collect();

        // The others pause, and then find that the new leader accepts no claims.
        let before = world.serials();
        world.hand_over(successor);
        world.run_for_ms(500);
        world.assert_closed(&before, &[holder(successor)], CloseReason::RoleEnded);
        world.assert_closed(&before, &others, CloseReason::ClaimsNotAccepted);
        world.await_clients();

        // After such a leader, no server begins a pause.
        let before = world.serials();
        world.hand_over(leader);
        world.run_for_ms(500);
        world.assert_closed(&before, &[holder(successor)], CloseReason::LeadershipEnded);
        world.assert_closed(&before, &others, CloseReason::RoleEnded);
        world.await_clients();

        world.release_lock(follower);
    });
}

#[test]
fn leader_without_keeper_flags_closes_connections() {
    run_with_clients(Setup { has_keeper: true, ..setup(0) }, "leader without flags", 0, |world| {
        let [leader, successor, follower] = world.voters();
        world.restart_with(successor, |settings| settings.keeper = None);
        let clients = [leader, follower].map(holder);
        clients.into_iter().for_each(|client| world.complete(client, Request::KeeperFlags));

        let before = world.serials();
        world.hand_over(successor);
        world.run_for_ms(500);
        world.assert_closed(&before, &clients, CloseReason::KeeperFlagsMissing);
        world.assert_kept(&before, &clients_of(successor));
    });
}

#[test]
fn changed_client_policy_closes_the_connections_of_a_guest() {
    run_with_clients(setup(0), "changed policy", 0, |world| {
        // The members reload `maxSessionTimeout`. The guest learns of that when it joins again.
        for slot in SERVERS.into_iter().filter(|slot| *slot != GUEST) {
            let server = &mut world.servers[slot.0];
            let Settings { mut timeouts, snapshots, .. } = world.setup.settings(server.id);
            timeouts.max = timeouts.max + Millis(1_000);
            let running = server.running.as_mut().expect("the member runs");
            running.replica.set(RuntimeSettings { timeouts, snapshots });
        }

        let before = world.serials();
        world.break_link(world.source_of(GUEST).0);
        world.run_for_ms(1_000);
        world.assert_closed(&before, &clients_of(GUEST), CloseReason::PolicyChanged);
        world.assert_kept(&before, &world.voters().map(holder));
    });
}

impl World {
    /// Cuts off one follower during `missed`, which gets the leader and the other follower. Only the first follower may
    /// close its connections, and must do so for `reason`.
    fn assert_closes_after_missing(&mut self, reason: CloseReason, missed: fn(&mut World, Slot, Slot)) {
        let ([leader, successor, absent], before) = (self.voters(), self.serials());
        self.separate(&[absent], &SERVERS);
        missed(self, leader, successor);
        self.assert_kept(&before, &clients_of(absent));

        // What was sent to it is lost. The wait is shorter than the time limit of a pause.
        self.end_link(self.source_of(absent).0, Side::Dialer);
        self.open_all();
        self.run_for_ms(500);
        self.assert_closed(&before, &clients_of(absent), reason);
        self.assert_kept(&before, &[leader, successor].map(holder));
    }

    fn restart_with(&mut self, slot: Slot, configure: fn(&mut Settings)) {
        self.crash(slot, Crash::Kill);
        self.servers[slot.0].configure = configure;
        self.start(slot);
        self.run_for_ms(1_000);
        self.await_clients();
    }
}
