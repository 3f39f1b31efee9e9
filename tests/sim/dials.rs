//! Attempts to open a link: their wait for TCP, their time limit, and their outcome.
//!
//! In: a dial of a process. Out: a link, or a failure.
//!
//! Invariants:
//! * as in a real server, an attempt at a leader whose packets are lost lasts for `initLimit`.
//!
//! See also: packets on links (`links`), closed ports (`ports`).

use quorate_base::ServerId;
use quorate_core::replica::Event;
use quorate_zab::{DialPhase, Input, Standing};

use crate::network::{End, Link, Port, PortState, Process, Side, Slot};
use crate::queue::Micros;
use crate::world::{SimEvent, World};

/// Interval of the SYNs of an attempt, and the time limit of one for which there are alternatives.
const SYN_INTERVAL: Micros = Micros::of_ms(400);

/// An attempt to connect.
#[derive(Clone, Copy, Debug)]
pub struct Dial {
    pub process: Process,
    to: ServerId,
    port: Port,
    deadline: Micros,
    /// Whether the process was told that it waits for TCP.
    awaits_tcp: bool,
}

impl World {
    /// Dials a port of a server.
    pub fn dial(&mut self, process: Process, to: ServerId, port: Port) {
        let is_promoted = self.servers[process.slot.0].is_promoted;
        assert!(to.0 > 0 || !is_promoted, "fence: the promoted {:?} connects to the source", process.slot);
        let deliver = |input| SimEvent::Deliver(process, Box::new(Event::Zab(input)));
        let Some(slot) = self.resolve(process.slot, to) else {
            return self.queue.after(Micros(500), deliver(Input::DialFailed(to)));
        };

        let now = self.queue.now();
        let is_guest = self.setup.standing(self.servers[process.slot.0].id) == Standing::Guest;
        let is_at_leader = port == Port::Quorum && to.0 > 0 && !is_guest;
        let limit =
            if is_at_leader { Micros(self.setup.init_limit_ticks * self.setup.tick.0) } else { SYN_INTERVAL };

        let route = *self.network.route(process.slot, slot);
        let arrival = self.network.arrival(now, process.slot, slot) + route.tcp_delay + route.handshake_delay;
        let state = self.port_state(process.slot, slot, port);
        let awaits_tcp = state.is_dropping() || route.tcp_delay > Micros(0);
        if awaits_tcp {
            self.queue.after(Micros(1), deliver(Input::Dialing(to, DialPhase::AwaitingTcp)));
        }

        // A real server tries a port that refuses for about as long as that interval.
        let at = if state.accepts() { arrival } else { now + SYN_INTERVAL };
        self.queue.at(at, SimEvent::Dialed(Dial { process, to, port, deadline: now + limit, awaits_tcp }));
    }

    /// Completes an attempt to connect: opens a link, or notifies the dialer of the failure.
    pub fn on_dialed(&mut self, dial: Dial) {
        let Dial { process, to: id, port, .. } = dial;
        if !self.is_current(process) {
            return;
        }
        let to = self.resolve(process.slot, id).expect("only servers are dialed");
        let state = self.port_state(process.slot, to, port);
        if dial.awaits_tcp {
            if state.is_dropping() && self.queue.now() < dial.deadline {
                return self.queue.after(SYN_INTERVAL, SimEvent::Dialed(dial));
            }
            self.step(process, Event::Zab(Input::Dialing(id, DialPhase::TcpFinished)));
        }

        let acceptor = self.process(to).filter(|_| state.accepts() && process.slot != to);
        let (Some(acceptor), true) = (acceptor, self.is_current(process)) else {
            self.step(process, Event::Zab(Input::DialFailed(id)));
            return;
        };

        let number = self.links.len();
        let mut end = |at: Process, side: Side| {
            let running = self.servers[at.slot.0].running.as_mut().expect("both processes run");
            let link = running.new_link();
            running.links.insert(link, (number, side));
            End { process: at, link, open: true }
        };
        let (dialing, accepting) = (end(process, Side::Dialer), end(acceptor, Side::Acceptor));
        self.links.push(Some(Link::new(dialing, accepting, port)));

        let accepted = match port {
            Port::Quorum => Event::Zab(Input::LinkUp { link: accepting.link, dialed: None }),
            Port::ObserverMaster => Event::Zab(Input::ObserverUp(accepting.link)),
        };
        self.step(acceptor, accepted);
        self.step(process, Event::Zab(Input::LinkUp { link: dialing.link, dialed: Some(id) }));
    }

    /// Returns what happens to a SYN, for whatever reason.
    fn port_state(&self, from: Slot, to: Slot, port: Port) -> PortState {
        if !self.can_connect(from, to) || self.servers[to.0].is_powered_off {
            return PortState::DropsBoth;
        }
        self.network.port_state(from, to, port)
    }
}
