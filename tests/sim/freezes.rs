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

use crate::invariants::sessions::Heartbeat;
use crate::network::{Item, Process, Side, Slot};
use crate::queue::Micros;
use crate::world::{Repair, SimEvent, World};

impl World {
    /// Freezes a process for a while. Returns whether there was one.
    pub fn freeze(&mut self, slot: Slot, span: Micros) -> bool {
        let Some(process) = self.process(slot).filter(|_| self.servers[slot.0].frozen.is_none()) else {
            return false;
        };
        let server = &mut self.servers[slot.0];
        server.frozen = Some(Vec::new());
        // Local sessions on this server outlive their timeouts, or end with it.
        server.running.as_mut().expect("a current process runs").role_changes += 1;
        self.queue.after(span, SimEvent::Repair(Repair::Thaw(process)));
        true
    }

    /// Lets a frozen process continue.
    pub fn thaw(&mut self, process: Process) {
        if !self.is_current(process) {
            return;
        }

        let server = &mut self.servers[process.slot.0];
        let Some(mut queued) = server.frozen.take() else { return };
        server.running.as_mut().expect("a current process runs").role_changes += 1;
        let mono = server.clock.now(self.queue.now()).mono;
        self.invariants.sessions.on_thawed(process.slot, mono);

        let (now, count) = (self.queue.now(), queued.len());
        self.trace.line(|| format!("{now} {process:?} resumes with {count} events"));

        // After a pause, a real process may run its timers before it reads its sockets.
        if self.rng.below(2) == 0 {
            queued.sort_by_key(|event| matches!(event, SimEvent::Tick(_)));
        }
        queued.into_iter().for_each(|event| self.handle_event(event));
    }

    /// Stores an event that a frozen process must handle. Returns any other event.
    pub fn unless_frozen(&mut self, event: SimEvent) -> Option<SimEvent> {
        let slot = self.actor(&event);
        let is_frozen = |slot: &Slot| self.servers[slot.0].frozen.is_some();
        let Some(slot) = slot.filter(is_frozen) else { return Some(event) };
        self.record_heartbeats(slot, &event);
        self.servers[slot.0].frozen.as_mut().expect("it is frozen").push(event);
        None
    }

    /// Returns the server whose process handles this event.
    fn actor(&self, event: &SimEvent) -> Option<Slot> {
        match event {
            SimEvent::Tick(process)
            | SimEvent::Deliver(process, _)
            | SimEvent::Dialed(process, ..)
            | SimEvent::VoteArrives(_, process, _)
            | SimEvent::DiskDone(process)
            | SimEvent::SnapshotDone(process)
            | SimEvent::ToServer(_, _, (process, _), _)
            | SimEvent::ServerEnd(_, _, process) => Some(process.slot),
            SimEvent::VoteLeaves(from, _) => Some(*from),
            SimEvent::Arrive(link, side) => {
                self.links[*link].as_ref().map(|link| link.end_of(*side).process.slot)
            }
            SimEvent::Wake(..)
            | SimEvent::Dials(..)
            | SimEvent::ToClient(..)
            | SimEvent::ClientEnd(..)
            | SimEvent::Break(_)
            | SimEvent::Lie(_)
            | SimEvent::EpochEnds
            | SimEvent::Fault
            | SimEvent::Repair(_)
            | SimEvent::Deadline => None,
        }
    }

    /// Records heartbeats that reach the machine of a frozen leader: the leader must not expire these sessions later.
    fn record_heartbeats(&mut self, slot: Slot, event: &SimEvent) {
        let now = self.queue.now();
        let mono = self.servers[slot.0].clock.now(now).mono;
        match event {
            SimEvent::ToServer(client, ..) if self.clients[*client].is_live() => {
                let session = self.clients[*client].session.as_ref().map(|session| session.id);
                let sessions = &mut self.invariants.sessions;
                session
                    .iter()
                    .for_each(|session| sessions.on_heartbeat(slot, mono, *session, Heartbeat::Queued));
            }
            SimEvent::Arrive(link, side) => self.record_queued_pongs(slot, *link, *side),
            _ => {}
        }
    }

    fn record_queued_pongs(&mut self, slot: Slot, link: usize, side: Side) {
        let now = self.queue.now();
        let mono = self.servers[slot.0].clock.now(now).mono;
        let Some(link) = self.links[link].as_mut() else { return };
        for (at, item) in &link.pipe_to(side).items {
            if let (true, Item::Packet(Packet::Pong { touched, .. })) = (*at == now, item) {
                let sessions = &mut self.invariants.sessions;
                touched
                    .iter()
                    .for_each(|(session, _)| sessions.on_heartbeat(slot, mono, *session, Heartbeat::Queued));
            }
        }
    }
}
