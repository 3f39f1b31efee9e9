//! Steps on groups of servers, for scenarios and the matrix.
//!
//! See also: single faults (`nemesis`), commands (`administrator`).

use quorate_zab::waiting::Waiting;

use crate::nemesis::Crash;
use crate::network::Slot;
use crate::queue::Micros;
use crate::world::World;

impl World {
    pub fn crash_each(&mut self, slots: &[Slot], how: Crash) {
        slots.iter().for_each(|slot| self.crash(*slot, how));
    }

    /// Ends the faults of the network and of these machines, and starts the servers that are down.
    pub fn restart(&mut self, slots: &[Slot]) {
        self.open_all();
        for slot in slots {
            if self.servers[slot.0].failing.is_some() {
                self.crash(*slot, Crash::Power);
            }
            self.start(*slot);
        }
    }

    /// Stops all traffic between these servers and those, until the network is healed.
    pub fn separate(&mut self, these: &[Slot], those: &[Slot]) {
        let crosses = |one, other| these.contains(&one) && those.contains(&other);
        let routes = self.routes(|one, other| crosses(one, other) || crosses(other, one));
        self.cut(routes, Micros::of_s(1_000));
    }

    /// Stops a server, and gives it an empty disk. Its configuration stays.
    pub fn empty_disk(&mut self, slot: Slot) {
        self.crash(slot, Crash::Power);
        let server = &mut self.servers[slot.0];
        server.replace_disk(self.rng.next_u64(), server.empty_disk);
        self.invariants.on_disk_replaced(&mut self.observed, slot);
    }

    /// Returns a leader among these servers.
    pub fn leader_of(&self, slots: &[Slot]) -> Option<Slot> {
        slots
            .iter()
            .copied()
            .find(|slot| self.is_serving(*slot) && self.observed.server(*slot).leads().is_some())
    }

    pub fn waiting(&self, slot: Slot) -> Option<Waiting> {
        self.replica(slot)?.inspect().zab.waiting
    }

    /// Returns why a server does not start, or does not serve; nothing if it gives no reason.
    pub fn waiting_reason(&self, slot: Slot) -> String {
        let of_process = self.waiting(slot).map(|waiting| format!("{waiting:?}"));
        of_process.or_else(|| self.servers[slot.0].start_error.clone()).unwrap_or_default()
    }

    pub fn await_serving(&mut self, slots: &[Slot]) {
        self.wait_until("all servers serve", |world| slots.iter().all(|slot| world.is_serving(*slot)));
    }
}
