//! Connections of the election port: which servers have one, and the event with which each learns of a new one.
//!
//! In: starts, new memberships, and routes that are cut or opened. Out: `Input::PeerConnected` at both ends.
//!
//! Invariants:
//! * two servers are connected if the membership of either has the other; guests have no election port;
//! * a cut ends a connection, and a new one begins soon after the cut.
//!
//! See also: the notifications on these connections (`links`).

use quorate_base::EnsembleConfig;
use quorate_core::replica::Event;
use quorate_zab::{Input, Standing};

use crate::network::{Process, Slot};
use crate::queue::Micros;
use crate::world::{SimEvent, World};

/// Maximum time until a server tries to connect again.
const RETRY_MAX: Micros = Micros::of_ms(80);

impl World {
    /// Lets servers connect soon.
    pub fn connect_peers_soon(&mut self) {
        let delay = Micros(200 + self.rng.below(RETRY_MAX.0));
        self.queue.after(delay, SimEvent::PeersConnect);
    }

    /// Opens every connection that is missing and possible.
    pub fn connect_peers(&mut self) {
        let has_port = |slot: &Slot| self.setup.standing(self.servers[slot.0].id) != Standing::Guest;
        let running: Vec<Process> = (0..self.servers.len())
            .map(Slot)
            .filter(has_port)
            .filter_map(|slot| self.process(slot))
            .collect();
        let pairs = running.iter().flat_map(|one| running.iter().map(move |other| (*one, *other)));

        for (one, other) in pairs.filter(|(one, other)| one < other) {
            let is_missing = self.network.peers.get(&(one.slot, other.slot)) != Some(&(one, other));
            let is_wanted = || self.knows(one.slot, other.slot) || self.knows(other.slot, one.slot);
            if is_missing && self.can_connect(one.slot, other.slot) && is_wanted() {
                self.network.peers.insert((one.slot, other.slot), (one, other));
                for (process, peer) in [(one, other), (other, one)] {
                    self.step(process, Event::Zab(Input::PeerConnected(self.servers[peer.slot.0].id)));
                }
            }
        }
    }

    /// Lets `dialers` reach `holder` at the address of `meant`, which has the same id. Open links stay.
    pub fn move_address(&mut self, dialers: &[Slot], meant: Slot, holder: Slot) {
        for dialer in dialers.iter().copied().filter(|dialer| *dialer != meant) {
            self.network.moved.insert((dialer, meant), holder);
            self.network.peers.remove(&(dialer.min(holder), dialer.max(holder)));
        }
        self.connect_peers_soon();
    }

    /// Returns whether a server reaches `peer` if it dials the id of `peer`.
    pub fn has_address_of(&self, slot: Slot, peer: Slot) -> bool {
        self.resolve(slot, self.servers[peer.0].id) == Some(peer)
    }

    /// Returns whether a running server connects to another one.
    fn knows(&self, slot: Slot, peer: Slot) -> bool {
        let is_standby = |slot: Slot| self.setup.standing(self.servers[slot.0].id) == Standing::Standby;
        let has_peer = |members: &EnsembleConfig| members.members.contains_key(&self.servers[peer.0].id);
        let status =
            self.replica(slot).filter(|_| self.has_address_of(slot, peer)).map(|replica| replica.inspect());
        is_standby(slot) && is_standby(peer)
            || status.is_some_and(|status| {
                has_peer(&status.ensemble) || status.ensemble_proposed.iter().any(has_peer)
            })
    }
}
