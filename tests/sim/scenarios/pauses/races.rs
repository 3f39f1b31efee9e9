//! Writes and claims that arrive late. The oracle checks that each write takes effect at most once, and in order.

use quorate_core::replica::CloseReason;

use super::{GUEST, REGISTER, SERVERS, holder, run_with_clients, set, setup, writer};
use crate::nemesis::Crash;
use crate::network::Slot;
use crate::queue::Micros;
use crate::request::Request;
use crate::tier::variants;
use crate::world::World;

#[test]
fn write_in_doubt_is_not_sent_again() {
    run_with_clients(setup(0), "write in doubt", 0, |world| {
        let ([leader, ..], (link, member), before) =
            (world.voters(), world.source_of(GUEST), world.serials());

        // The write is still on its way from the member to the leader when the guest has synchronized again.
        world.cut(vec![(member, leader)], Micros::of_ms(500));
        world.request(writer(GUEST), set(10));
        world.run_for_ms(10);
        world.break_link(link);

        world.run_for_ms(2_000);
        world.assert_closed(&before, &[writer(GUEST)], CloseReason::WriteInDoubt);
        world.assert_kept(&before, &[holder(GUEST)]);
    });
}

#[test]
fn delayed_write_never_follows_a_read_whose_move_is_lost() {
    run_with_clients(setup(0), "restarted witness", 0, |world| {
        let ([leader, follower, restarted], before) = (world.voters(), world.serials());
        let client = writer(follower);
        world.delay_client(client, Micros::of_s(3));
        world.request(client, set(10));

        // Besides the leader, only one voter gets the record of the move, and has it only in memory.
        world.separate(&[follower], &[leader]);
        world.servers[restarted.0].sync_extra = Micros::of_s(1);
        world.move_unnoticed(client, leader);
        world.complete(client, Request::Get { path: REGISTER.into(), watch: false });

        world.crash(restarted, Crash::Kill);
        world.crash(leader, Crash::Kill);
        world.servers[restarted.0].sync_extra = Micros(0);
        world.start(restarted);
        world.run_for_ms(4_000);
        world.assert_closed(&before, &[client, holder(follower)], CloseReason::MovesUnknown);
        world.open_all();
    });
}

#[test]
fn delayed_write_never_follows_a_request_of_the_next_connection() {
    for variant in variants(6) {
        run_with_clients(setup(variant), "delayed write", variant, |world| {
            let ([leader, follower, successor], before) = (world.voters(), world.serials());
            let (old, new) = [(follower, leader), (GUEST, leader), (leader, follower)][variant as usize % 3];
            let client = writer(old);
            world.delay_client(client, Micros::of_s(2));
            world.request(client, set(10));

            world.move_unnoticed(client, new);
            world.complete(client, if variant % 2 == 1 { Request::Sync } else { set(20) });

            // The new connection dies with its server, so only the old one could claim the session.
            world.crash(new, Crash::Kill);
            if new != leader {
                world.hand_over(successor);
            }
            world.run_for_ms(2_500);
            world.assert_kept(&before, &[holder(old)]);
        });
    }
}

#[test]
fn late_claim_does_not_displace_a_resume() {
    for variant in variants(3) {
        run_with_clients(setup(variant), "late claim", variant, |world| {
            let [leader, successor, follower] = world.voters();
            // In the last case, the claim passes through the follower that has the new connection.
            let (old, new) =
                [(follower, leader), (follower, successor), (GUEST, leader)][variant as usize % 3];
            let before_move = world.serials();
            world.separate(&[old], &SERVERS);
            world.hand_over(successor);
            world.move_unnoticed(writer(old), new);
            if old == GUEST {
                world.crash(follower, Crash::Kill);
            }

            let before = world.serials();
            world.open_all();
            world.run_for_ms(2_000);
            world.complete(writer(old), set(10));
            assert!(world.successful_writes(writer(old)) == 1, "pause: a claim has displaced a resume");
            world.assert_kept(&before, &[writer(old), holder(old)]);
            world.assert_closed(&before_move, &[writer(old)], CloseReason::ClaimRefused);
        });
    }
}

impl World {
    /// Lets a client resume its session on another server, while the old connection stays open at its server.
    fn move_unnoticed(&mut self, client: usize, to: Slot) {
        self.clients[client].only_server = Some(to.0);
        self.on_client_end(client, self.connections[client].serial);
        self.wait_until("the client has resumed its session", |world| world.clients[client].is_live());
    }
}
