//! A step of a server: its event, its effects, and the checks after it.
//!
//! In: an event for a process. Out: its effects, performed in the world.
//!
//! Invariants:
//! * the effects of a server begin in the order in which it returns them;
//! * each effect is checked against the state before it.
//!
//! See also: the checks (`invariants`), the queue of events (`world`).

use std::collections::VecDeque;

use quorate_base::{Millis, Write};
use quorate_core::replica::{Admission, Effect, Event};
use quorate_core::tree::Tree;
use quorate_zab::Input;

use crate::invariants::sessions::Heartbeat;
use crate::invariants::{ServerEvent, ephemerals, quotas};
use crate::network::{Port, Process, Slot};
use crate::observations::ServerSummary;
use crate::oracle::LeaderDecision;
use crate::queue::Micros;
use crate::server::ServerProcess;
use crate::trace::brief;
use crate::wire::{self, op};
use crate::world::{SimEvent, TICK_MAX, World};

/// Number of steps between two counts of the quotas, if the tree has changed.
const QUOTAS_EVERY: u64 = 16;
/// Duration of applying one txn of a backlog. It is long, since the logs here are short.
const TXN_MICROS: u64 = 100;

impl World {
    /// Passes an event to a process, performs the effects, and repeats both for the events that follow.
    pub fn step(&mut self, process: Process, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            if !self.is_current(process) {
                return;
            }
            if let Some(queued) = &mut self.servers[process.slot.0].frozen {
                queued.push(SimEvent::Deliver(process, Box::new(event)));
                continue;
            }
            self.step_once(process, event, &mut events);
        }
    }

    fn step_once(&mut self, process: Process, event: Event, events: &mut VecDeque<Event>) {
        let slot = process.slot;
        self.steps += 1;
        let (server, at) = (&mut self.servers[slot.0], self.queue.now());
        let now = server.clock.now(at);
        let running = server.running.as_mut().expect("a current process runs");

        // The invariants learn of the event first, since the effects may depend on it.
        if let Event::Zab(Input::Synced(seq)) = &event {
            self.invariants.on_synced(&mut self.observed, slot, *seq);
        }
        if let Event::Packets(_, packets) = &event {
            packets.iter().for_each(|packet| self.invariants.sessions.on_packet(slot, now.mono, packet));
        }

        let mut effects = std::mem::take(&mut self.effects);
        let is_tick = event == Event::Tick;
        running.is_continuing &= !is_tick;
        let (applied, portion) = (running.step(now, event, &mut effects), self.setup.portion_txns);
        assert!(
            applied <= portion as u64,
            "portions: {slot:?} applies {applied} txns in one step, more than {portion}"
        );

        let may_sleep = is_tick && running.stop.is_none();
        let is_asleep = may_sleep && running.quiet_until.is_some_and(|until| now.mono < until);
        assert!(!is_asleep || effects.is_empty(), "quiet: {slot:?} would sleep through {effects:?}");
        if !is_asleep {
            running.quiet_until = running.replica.quiet_until(now.mono).filter(|_| is_tick);
        }

        // A portion takes time, in which other events and faults occur.
        if running.replica.has_backlog() && !std::mem::replace(&mut running.is_continuing, true) {
            let span = Micros(TXN_MICROS * portion as u64);
            self.queue.after(span, SimEvent::Deliver(process, Box::new(Event::Tick)));
        }
        self.perform_effects(process, effects, events);
        self.restart_if_corrupt(slot);
    }

    /// Ends the sleep of a quiet server, as anything does that reaches a real event loop.
    pub fn wake_up(&mut self, slot: Slot) {
        self.servers[slot.0].running.iter_mut().for_each(|running| running.quiet_until = None);
    }

    /// Performs effects that a process has returned for something other than an event.
    pub fn perform_step(&mut self, process: Process, effects: Vec<Effect>) {
        self.wake_up(process.slot);
        let mut events = VecDeque::new();
        self.perform_effects(process, effects, &mut events);
        events.into_iter().for_each(|event| self.step(process, event));
    }

    fn perform_effects(&mut self, process: Process, mut effects: Vec<Effect>, events: &mut VecDeque<Event>) {
        let (slot, at) = (process.slot, self.queue.now());
        let now = self.servers[slot.0].clock.now(at);
        let summary = self.servers[slot.0].running.as_ref().expect("a current process runs").summary();
        self.trace.number(summary.delivered.0 as u64 ^ summary.digest);
        self.trace.number(effects.len() as u64);
        self.invariants.sessions.on_status(slot, now.mono, summary.leads());

        // Each effect is checked against the state before it, and then performed.
        for effect in effects.drain(..) {
            match &effect {
                Effect::Write(seq, write) => {
                    self.invariants.on_write(&mut self.observed, slot, &summary, *seq, write);
                    self.on_session_written(slot, now.mono, &summary, write);
                    self.on_proposed(&summary, write);
                }
                Effect::Send(link, packet) => {
                    self.syncs.count(packet, summary.leads());
                    self.invariants.check(&self.observed, slot, &ServerEvent::Sent(*link, packet));
                }
                Effect::SendAll(links, packets) => {
                    for (link, packet) in links.iter().flat_map(|link| packets.iter().map(|it| (*link, it))) {
                        self.invariants.check(&self.observed, slot, &ServerEvent::Sent(link, packet));
                    }
                }
                Effect::Vote(_, notification) => {
                    self.invariants.check(&self.observed, slot, &ServerEvent::Voted(notification));
                }
                Effect::SendSnapshot(..)
                | Effect::ReadLog(..)
                | Effect::Dial(_)
                | Effect::DialMaster(_)
                | Effect::DropLink(_)
                | Effect::TakeSnapshot(_)
                | Effect::MarkCommitted(_)
                | Effect::Release(_)
                | Effect::SendToClient(..)
                | Effect::Notify(..)
                | Effect::Status(_)
                | Effect::Pause(_)
                | Effect::Admission(_)
                | Effect::Ensemble(_)
                | Effect::QuotaExceeded(_)
                | Effect::EphemeralsDeleted(_)
                | Effect::TransferFinished(_) => {}
            }
            self.trace.line(|| format!("{at}   {slot:?} {}", brief(&effect)));
            self.perform(process, effect, events);
        }
        self.effects = effects;

        self.check_step(slot, &summary);
    }

    /// Checks the new tree and the delivered txns, and replays new commits in the oracle.
    fn check_step(&mut self, slot: Slot, summary: &ServerSummary) {
        let (known, record) = (self.observed.committed.len(), self.observed.server(slot));
        if let Some(running) = &self.servers[slot.0].running
            && record.summary != Some(*summary)
        {
            running.replica.service().tree.read(|tree| {
                if let Some(histories) = self.invariants.histories.as_mut().filter(|_| running.serves) {
                    histories.on_served(slot, tree);
                }
                ephemerals::check(slot, tree);
                if self.steps.is_multiple_of(QUOTAS_EVERY) {
                    quotas::check(slot, tree);
                }
            });
        }
        self.invariants.on_stepped(&mut self.observed, slot, summary);
        if let Some(running) = self.servers[slot.0].running.as_ref().filter(|running| running.serves) {
            let shown = running.replica.service().tree.read(Tree::last_processed);
            self.invariants.dropped_zxids.on_shown(slot, shown);
        }
        self.replay_commits_from(known);

        if let Some(Err(invariant)) =
            self.servers[slot.0].running.as_ref().map(|it| it.replica.check_invariants())
        {
            panic!("own state: {slot:?} breaks the invariant that {invariant}");
        }
    }

    /// Passes the committed txns from `index` on to the oracle.
    fn replay_commits_from(&mut self, index: usize) {
        for index in index..self.observed.committed.len() {
            let logged = &self.observed.committed[index].logged;
            let proposed = self.observed.proposed.get(&logged.zxid).expect("what is committed was proposed");
            let decision =
                LeaderDecision { applied: proposed.applied, may_be_full: self.oracle.had_full_disk };
            self.invariants.sessions.on_committed(logged.zxid);
            let expiry = wire::txn_head(&logged.txn)
                .filter(|(_, cxid, kind)| (*cxid, *kind) == (0, op::CLOSE_SESSION));
            self.oracle.leases.on_committed(
                self.queue.now(),
                logged.zxid,
                expiry.map(|(session, ..)| session),
            );
            self.oracle.on_committed(logged.txn.clone(), decision);
        }
    }

    /// Records that a leader proposes the start of a session, or its expiry, which has no xid of a client.
    fn on_session_written(&mut self, slot: Slot, now: Millis, summary: &ServerSummary, write: &Write) {
        let Write::Append { zxid, txn } = write else { return };
        let Some((session, cxid, kind)) = wire::txn_head(txn).filter(|_| summary.leads().is_some()) else {
            return;
        };
        match kind {
            op::CREATE_SESSION => {
                self.invariants.sessions.on_heartbeat(slot, now, session, Heartbeat::Received)
            }
            op::CLOSE_SESSION if cxid == 0 && !self.setup.has_histories => {
                let span = self.setup.expiry_timing(TICK_MAX);
                self.invariants.sessions.on_expiry(slot, now, (*zxid, session), span);
            }
            _ => {}
        }
    }

    fn perform(&mut self, process: Process, effect: Effect, events: &mut VecDeque<Event>) {
        match effect {
            Effect::Write(seq, write) => self.write(process, seq, write),
            Effect::Send(link, packet) => self.send(process, link, packet),
            Effect::SendAll(links, packets) => {
                for link in links {
                    packets.iter().for_each(|packet| self.send(process, link, packet.clone()));
                }
            }
            Effect::SendSnapshot(link, image) => self.send_snapshot(process, link, &image),
            Effect::ReadLog(link, index) => self.read_log(process, link, index),
            Effect::Vote(to, notification) => self.vote(process, to, notification),
            Effect::Dial(to) => self.dial(process, to, Port::Quorum),
            Effect::DialMaster(to) => self.dial(process, to, Port::ObserverMaster),
            Effect::DropLink(link) => self.drop_link(process, link),
            Effect::TakeSnapshot(image) => self.take_snapshot(process, image),
            Effect::SendToClient(conn, message) => self.send_to_client(process, conn, message, events),
            Effect::Notify(zxid, conns) => self.notify(process, zxid, &conns, events),
            Effect::Status(status) => {
                // It has everything that its leader had, and so everything committed.
                self.servers[process.slot.0].lacks_data &= !status.is_serving();
                self.running_mut(process).set_status(status);
            }
            Effect::Pause(change) => self.running_mut(process).on_pause(change),
            Effect::Admission(admission) => {
                self.running_mut(process).set_admission(admission);
                if admission == Admission::CloseAll {
                    self.close_clients(process, events);
                }
            }
            Effect::Ensemble(_) => self.connect_peers_soon(),
            Effect::MarkCommitted(zxid) => {
                self.servers[process.slot.0].running.iter().for_each(|it| it.files.mark_committed(zxid));
            }
            Effect::Release(_) | Effect::QuotaExceeded(_) => {}
            Effect::EphemeralsDeleted(_) | Effect::TransferFinished(_) => {}
        }
    }

    fn running_mut(&mut self, process: Process) -> &mut ServerProcess {
        self.servers[process.slot.0].running.as_mut().expect("a stepping process runs")
    }
}
