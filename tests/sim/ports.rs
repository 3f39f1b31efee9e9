//! Firewalls that close single ports between single servers.
//!
//! In: a world with any faults. Out: one in which a quorum of voters reach each other on all ports, and the others may not.
//!
//! See also: the demand for progress meanwhile (`outages`), cuts of whole routes (`nemesis`).

use crate::network::{Port, PortState, Side, Slot};
use crate::queue::Micros;
use crate::world::World;

/// Time within which the others serve if ports of one voter are closed.
pub const FAILOVER_MAX: Micros = Micros::of_s(15);
/// The same for two voters, which the others may have to try several times.
const DOUBLE_FAILOVER_MAX: Micros = Micros::of_s(60);
/// The `syncLimit` that both include. A leader that no longer hears its followers waits that long for them.
const DEFAULT_SYNC_LIMIT: Micros = Micros::of_s(10);
pub const CLOSED: [PortState; 5] = [
    PortState::DropsIncoming,
    PortState::DropsBoth,
    PortState::Refuses,
    PortState::DropsIncomingData,
    PortState::DropsOutgoingData,
];

impl World {
    /// Closes the quorum port of `to` for `from`, also for a link that is open.
    pub fn close_quorum_port(&mut self, from: Slot, to: Slot, state: PortState) {
        self.trace.line(|| format!("   quorum port of {to:?} {state:?} for {from:?}"));
        self.network.route(from, to).quorum_port = state;
        for number in 0..self.links.len() {
            let is_affected = self.links[number].as_ref().is_some_and(|link| {
                let slots = [Side::Dialer, Side::Acceptor].map(|side| link.end_of(side).process.slot);
                link.port == Port::Quorum && slots == [from, to]
            });
            if is_affected && state == PortState::Refuses {
                self.break_link(number);
            }
        }
    }

    /// Drops the notifications from one server to another.
    pub fn close_election_port(&mut self, from: Slot, to: Slot) {
        self.trace.line(|| format!("   election port of {to:?} is closed for {from:?}"));
        self.network.route(from, to).drops_votes = true;
    }

    /// Closes random ports of a minority of `voters`, or for it. That minority often includes the leader. Returns the time
    /// within which the others must serve.
    pub fn close_ports_of_minority(&mut self, mut voters: Vec<Slot>) -> Micros {
        let all = voters.clone();
        let mut minority = Vec::new();
        for _ in 0..=self.rng.below((all.len() as u64 - 1) / 2) {
            let leader = voters.iter().position(|slot| Some(*slot) == self.leader());
            let random = self.rng.below(voters.len() as u64) as usize;
            minority.push(voters.remove(leader.filter(|_| self.rng.below(4) > 0).unwrap_or(random)));
        }

        // In half of the cases only quorum ports are closed, so that the minority keeps winning elections.
        let closes_election_ports = self.rng.below(2) == 0;
        for (from, to) in self.routes(|one, other| all.contains(&one) && all.contains(&other)) {
            if !minority.contains(&from) && !minority.contains(&to) {
                continue;
            }
            if self.rng.below(4) < if minority.contains(&to) { 3 } else { 1 } {
                let state = CLOSED[self.rng.below(CLOSED.len() as u64) as usize];
                self.close_quorum_port(from, to, state);
            }
            if closes_election_ports && self.rng.below(3) == 0 {
                self.close_election_port(from, to);
            }
        }

        let raised_by = Micros(self.setup.rules().sync_limit.0.saturating_sub(DEFAULT_SYNC_LIMIT.0));
        raised_by + if minority.len() == 1 { FAILOVER_MAX } else { DOUBLE_FAILOVER_MAX }
    }
}
