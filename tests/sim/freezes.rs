//! Frozen processes: stopped by a signal, a debugger, or a machine that is moved or out of memory.
//!
//! In: a process, and a duration. Out: the same process with its old state, and everything that arrived meanwhile.
//!
//! Invariants:
//! * the machine continues: its clocks run, and it accepts connections, packets and requests for the process;
//! * everything that arrived is handled in order, but timers may run before all of it, or after it.
//!
//! See also: machines that lose power (`nemesis`).

use quorate_zab::packet::Packet;

use crate::invariants::sessions::Sign;
use crate::network::{Item, Process, Side, Slot};
use crate::queue::Micros;
use crate::world::{Happening, Mend, World};

impl World {
    /// Freezes a process for a while. Returns whether there was one.
    pub fn freeze(&mut self, slot: Slot, span: Micros) -> bool {
        let Some(process) = self.process(slot).filter(|_| self.servers[slot.0].frozen.is_none()) else {
            return false;
        };
        let server = &mut self.servers[slot.0];
        server.frozen = Some(Vec::new());
        // Local sessions on this server outlive their timeouts, or end with it.
        server.running.as_mut().expect("a current process runs").reign += 1;
        self.queue.after(span, Happening::Mend(Mend::Thaw(process)));
        true
    }

    /// Lets a frozen process continue.
    pub fn thaw(&mut self, process: Process) {
        if !self.is_current(process) {
            return;
        }
        let server = &mut self.servers[process.slot.0];
        let Some(mut held) = server.frozen.take() else { return };
        server.running.as_mut().expect("a current process runs").reign += 1;
        let mono = server.clock.now(self.queue.now()).mono;
        self.invariants.sessions.on_thawed(process.slot, mono);
        let (now, count) = (self.queue.now(), held.len());
        self.trace.line(|| format!("{now} {process:?} goes on, with {count} events"));
        if self.rng.below(2) == 0 {
            held.sort_by_key(|happening| matches!(happening, Happening::Tick(_)));
        }
        held.into_iter().for_each(|happening| self.perform_happening(happening));
    }

    /// Stores an event that a frozen process must handle. Returns any other event.
    pub fn unless_frozen(&mut self, happening: Happening) -> Option<Happening> {
        let slot = self.actor(&happening);
        let is_frozen = |slot: &Slot| self.servers[slot.0].frozen.is_some();
        let Some(slot) = slot.filter(is_frozen) else { return Some(happening) };
        self.note_signs_of_life(slot, &happening);
        self.servers[slot.0].frozen.as_mut().expect("it is frozen").push(happening);
        None
    }

    /// Returns the server whose process handles this event.
    fn actor(&self, happening: &Happening) -> Option<Slot> {
        match happening {
            Happening::Tick(process)
            | Happening::Tell(process, _)
            | Happening::Dialed(process, ..)
            | Happening::VoteArrives(_, process, _)
            | Happening::DiskDone(process)
            | Happening::SnapshotDone(process)
            | Happening::ToServer(_, _, (process, _), _)
            | Happening::ServerEnd(_, _, process) => Some(process.slot),
            Happening::VoteLeaves(from, _) => Some(*from),
            Happening::Arrive(link, side) => {
                self.links[*link].as_ref().map(|link| link.end_of(*side).process.slot)
            }
            Happening::Wake(..)
            | Happening::Dials(..)
            | Happening::ToClient(..)
            | Happening::ClientEnd(..)
            | Happening::Break(_)
            | Happening::Lie(_)
            | Happening::EpochEnds
            | Happening::Fault
            | Happening::Mend(_)
            | Happening::Look => None,
        }
    }

    /// Records signs of life that reach the machine of a frozen leader: the leader must not expire these sessions
    /// later.
    fn note_signs_of_life(&mut self, slot: Slot, happening: &Happening) {
        let now = self.queue.now();
        let mono = self.servers[slot.0].clock.now(now).mono;
        match happening {
            Happening::ToServer(client, ..) if self.clients[*client].is_live() => {
                let session = self.clients[*client].session.as_ref().map(|session| session.id);
                let sessions = &mut self.invariants.sessions;
                session.iter().for_each(|session| sessions.on_sign(slot, mono, *session, Sign::Waiting));
            }
            Happening::Arrive(link, side) => self.note_waiting_pongs(slot, *link, *side),
            _ => {}
        }
    }

    fn note_waiting_pongs(&mut self, slot: Slot, link: usize, side: Side) {
        let now = self.queue.now();
        let mono = self.servers[slot.0].clock.now(now).mono;
        let Some(link) = self.links[link].as_mut() else { return };
        for (at, item) in &link.pipe_to(side).items {
            if let (true, Item::Packet(Packet::Pong { touched, .. })) = (*at == now, item) {
                let sessions = &mut self.invariants.sessions;
                touched.iter().for_each(|(session, _)| sessions.on_sign(slot, mono, *session, Sign::Waiting));
            }
        }
    }
}
