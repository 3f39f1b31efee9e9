//! The orderly stop of a process, as after SIGTERM.
//!
//! Invariants:
//! * like a real server, a stopping one accepts no clients. Once its relays have left, it reads no requests, and exits when it
//!   is drained.
//!
//! See also: other ends of a process (`nemesis`).

use quorate_core::replica::{Event, RELAY_WAIT};

use crate::nemesis::Crash;
use crate::network::{Process, Slot};
use crate::queue::Micros;
use crate::world::{SimEvent, World};

/// The time after which a stopping process exits even if it is not drained.
pub const STOP_MAX: Micros = Micros::of_s(2);
/// Short, so that an exit that comes too early still loses something.
const POLL_INTERVAL: Micros = Micros::of_ms(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopPhase {
    AwaitingRelays,
    Draining,
}

impl World {
    /// Begins to stop a process. Returns whether there was one.
    pub fn stop(&mut self, slot: Slot) -> bool {
        let Some(process) = self.process(slot) else { return false };
        let has_relays = self.replica(slot).is_some_and(|replica| replica.service().relays.count() > 0);
        self.enter_stop_phase(
            process,
            if has_relays { StopPhase::AwaitingRelays } else { StopPhase::Draining },
        );
        true
    }

    fn enter_stop_phase(&mut self, process: Process, phase: StopPhase) {
        self.servers[process.slot.0].running.as_mut().expect("a current process runs").stop = Some(phase);
        let limit = match phase {
            StopPhase::AwaitingRelays => Micros::of_ms(RELAY_WAIT.0),
            StopPhase::Draining => {
                self.step(process, Event::PrepareStop);
                STOP_MAX
            }
        };
        if self.observed.server(process.slot).leads().is_some() {
            self.step(process, Event::TransferLeadership(None));
        }
        self.queue.after(Micros(1), SimEvent::PollStop(process, self.queue.now() + limit));
    }

    /// Ends the phase of a stopping process if that has nothing left to wait for, or at `deadline`.
    pub fn poll_stop(&mut self, process: Process, deadline: Micros) {
        let Some(running) =
            self.servers[process.slot.0].running.as_ref().filter(|_| self.is_current(process))
        else {
            return;
        };
        let replica = &running.replica;
        if running.stop == Some(StopPhase::AwaitingRelays) {
            replica.service().relays.dismiss_all();
            return match replica.service().relays.count() > 0 && self.queue.now() < deadline {
                true => self.queue.after(POLL_INTERVAL, SimEvent::PollStop(process, deadline)),
                false => self.enter_stop_phase(process, StopPhase::Draining),
            };
        }

        let state = replica.inspect();
        let owes_replies = state.request_count > 0 && (state.zab.status.is_serving() || state.is_paused);
        let is_draining = owes_replies || state.zab.transferring.is_some() || replica.is_dismissing();
        if is_draining && self.queue.now() < deadline {
            self.queue.after(POLL_INTERVAL, SimEvent::PollStop(process, deadline));
        } else {
            self.crash(process.slot, Crash::Kill);
        }
    }
}
