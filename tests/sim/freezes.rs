//! Frozen processes: stopped by a signal, a debugger, or a machine that is moved or out of memory. And syncs that hang.
//!
//! In: a process, and a duration. Out: the same process with its old state, and everything that arrived meanwhile.
//!
//! Invariants:
//! * the machine continues: its clocks run, and it accepts connections, packets and requests for the process;
//! * everything that arrived is handled in order, but timers may run before all of it, or after it.
//!
//! See also: machines that lose power (`nemesis`).

use quorate_zab::packet::Packet;

use crate::client::Client;
use crate::dials::Dial;
use crate::invariants::sessions::Heartbeat;
use crate::network::{Item, Process, Side, Slot};
use crate::queue::Micros;
use crate::wire;
use crate::world::{Repair, SimEvent, World};

/// The thread on which a sync hangs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hang {
    /// The event loop is frozen, but not the connections of clients.
    OnLoop,
    /// Only writes wait.
    OffLoop,
}

impl World {
    /// Lets the next sync of a process hang, until `span` from now. Returns whether there was a process.
    pub fn hang(&mut self, slot: Slot, hang: Hang, span: Micros) -> bool {
        let server = &self.servers[slot.0];
        let Some(process) = self.process(slot).filter(|_| server.frozen.is_none() && server.hang.is_none())
        else {
            return false;
        };
        self.servers[slot.0].hang = Some(hang);
        self.queue.after(span, SimEvent::Repair(Repair::Hang(process)));
        true
    }

    /// Returns whether the sync that is due hangs. `end_hang` completes it then.
    pub fn hangs(&mut self, process: Process) -> bool {
        let server = &mut self.servers[process.slot.0];
        if server.hang == Some(Hang::OnLoop) {
            server.frozen = Some(Vec::new());
            server.running.as_mut().expect("a current process runs").role_changes += 1;
            self.queue.after(Micros(1), SimEvent::TickConnections(process));
        }
        server.hang.is_some()
    }

    /// Ticks the connections of a process for as long as its event loop hangs.
    pub fn on_connections_tick(&mut self, process: Process) {
        if self.is_current(process) && self.servers[process.slot.0].hang == Some(Hang::OnLoop) {
            self.queue.after(self.tick_every(), SimEvent::TickConnections(process));
            self.tick_connections(process);
        }
    }

    /// Lets the sync of a process return.
    pub fn end_hang(&mut self, process: Process) {
        if self.is_current(process) && self.servers[process.slot.0].hang.take().is_some() {
            self.queue.after(Micros(1), SimEvent::DiskDone(process));
            self.thaw(process);
        }
    }

    /// Freezes a process for a while. Returns whether there was one.
    pub fn freeze(&mut self, slot: Slot, span: Micros) -> bool {
        let server = &self.servers[slot.0];
        let Some(process) = self.process(slot).filter(|_| server.frozen.is_none() && server.hang.is_none())
        else {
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
        let is_of_client = matches!(event, SimEvent::ToServer(..) | SimEvent::ServerEnd(..));
        if is_of_client && self.servers[slot.0].hang.is_some() {
            return Some(event);
        }
        self.servers[slot.0].frozen.as_mut().expect("it is frozen").push(event);
        None
    }

    /// Returns the server whose process handles this event.
    fn actor(&self, event: &SimEvent) -> Option<Slot> {
        match event {
            SimEvent::Tick(process)
            | SimEvent::Deliver(process, _)
            | SimEvent::Dialed(Dial { process, .. })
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
            | SimEvent::RelayTick(_)
            | SimEvent::Break(_)
            | SimEvent::Lie(_)
            | SimEvent::EpochEnds
            | SimEvent::Fault
            | SimEvent::Repair(_)
            | SimEvent::TickConnections(_)
            | SimEvent::PeersConnect
            | SimEvent::PollStop(..)
            | SimEvent::Script(_)
            | SimEvent::Deadline => None,
        }
    }

    /// Records heartbeats that reach the machine of a frozen leader: the leader must not expire these sessions later.
    fn record_heartbeats(&mut self, slot: Slot, event: &SimEvent) {
        let now = self.queue.now();
        let mono = self.servers[slot.0].clock.now(now).mono;
        match event {
            SimEvent::ToServer(client, .., frame)
                if self.clients.get(*client).is_some_and(Client::is_live)
                    && !wire::is_authentication(frame) =>
            {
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
