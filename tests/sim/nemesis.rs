//! Injects faults into the world, and ends them.
//!
//! In: a kind of fault from the plan. Out: the world with that fault, and the event that ends it.
//!
//! Invariants:
//! * a fault counts only if it had an effect;
//! * after `heal` every route is open, every server runs, and every disk works.
//!
//! See also: the choice of the next fault (`faults`).

use quorate_core::replica::Event;
use quorate_storage::sim_disk::DiskFaults;

use crate::client::{Client, ClientAction};
use crate::faults::{FaultKind, FaultPlan, FrozenLeader};
use crate::files::RESERVE_BYTES;
use crate::freezes::Hang;
use crate::network::{Side, Slot};
use crate::queue::Micros;
use crate::request::Request;
use crate::setup::Setup;
use crate::world::{Repair, SimEvent, World};

/// Maximum time from the request for a reconfig to its proposal.
const RECONFIG_DELAY_MAX: Micros = Micros::of_s(6);
/// Additional duration of some partitions if servers without a leader may serve reads: they wait 2 s for a
/// leader.
const LEADERLESS_SPAN: Micros = Micros::of_s(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed. The machine continues, and what was written stays written.
    Kill,
    /// The machine loses power.
    Power,
    /// The machine loses power during a disk write.
    PowerInWrite,
    /// The process is killed during a disk write: what was written and not synced is there until power fails.
    KillInWrite,
}

impl Crash {
    /// Returns whether the machine keeps running.
    fn is_kill(self) -> bool {
        matches!(self, Crash::Kill | Crash::KillInWrite)
    }
}

impl World {
    /// Injects the next fault of the plan.
    pub fn on_fault(&mut self) {
        if !self.is_faulty || self.is_in_outage() {
            return;
        }
        let Some(mut plan) = self.plan.take() else { return };
        let kind = plan.next();
        if self.inject(kind, &mut plan) {
            self.counts.add(kind);
        }
        self.queue.after(plan.pause(), SimEvent::Fault);
        self.plan = Some(plan);
    }

    /// Injects a fault. Returns whether it had an effect.
    pub fn inject(&mut self, kind: FaultKind, plan: &mut FaultPlan) -> bool {
        let now = self.queue.now();
        self.trace.line(|| format!("{now} FAULT {kind:?}"));
        let span = plan.span(self.setup.tick);

        match kind {
            FaultKind::Delay => self.delay(span),
            FaultKind::Reorder => self.reorder(span),
            FaultKind::Stall => self.stall(span),
            FaultKind::Break => self.break_some_link(),
            FaultKind::BreakInSync => {
                self.breaks_in_sync += 1;
                false // counted when a link breaks
            }
            FaultKind::OneWay => self.cut_one_way(span),
            FaultKind::Partition => self.partition(span),
            FaultKind::Kill => self.crash_some(Crash::Kill, span),
            FaultKind::PowerCut => self.crash_some(Crash::Power, span),
            FaultKind::PowerCutInWrite => self.crash_some(Crash::PowerInWrite, span),
            FaultKind::KillInWrite => self.crash_some(Crash::KillInWrite, span),
            FaultKind::Freeze => self.freeze_some(),
            FaultKind::HungLoop => self.hang_some(Hang::OnLoop),
            FaultKind::HungDisk => self.hang_some(Hang::OffLoop),
            FaultKind::LostDisk => self.lose_disk(span),
            FaultKind::FullMinority => self.fill_minority(),
            FaultKind::ClosedPorts => self.close_ports(),
            FaultKind::WrongTree => {
                self.prepare_wrong_trees();
                false // counted when trees are changed
            }
            FaultKind::LateBytes => self.delay_some_client(),
            FaultKind::Restart | FaultKind::FullEpoch => false,
            FaultKind::SlowDisk => {
                let slot = self.some_slot();
                self.servers[slot.0].sync_extra = Micros(self.rng.below(self.setup.tick.0 * 3));
                self.queue.after(span, SimEvent::Repair(Repair::Disk(slot)));
                true
            }
            FaultKind::DiskError => self.break_disk(span),
            FaultKind::BitFlip => self.damage_disk(World::flip_bit, span),
            FaultKind::LostFile => self.damage_disk(World::lose_file, span),
            FaultKind::ClockJump => {
                let by = self.rng.below(100_000) as i64 - 50_000;
                let slot = self.some_slot();
                self.servers[slot.0].clock.jump(by);
                true
            }
            FaultKind::ClockDrift => {
                let rate = 970_000 + self.rng.below(60_001);
                let slot = self.some_slot();
                self.servers[slot.0].clock.drift(now, rate);
                true
            }
            FaultKind::Reconfig => self.reconfigure(),
            FaultKind::TransferLeadership => self.transfer_leadership(),
            FaultKind::Expiry => self.suspend_client(),
            FaultKind::ClientBreak => {
                let client = self.rng.below(self.clients.len() as u64) as usize;
                let is_connected = self.connections[client].served_by.is_some();
                self.break_client(client);
                is_connected
            }
            FaultKind::FullDisk => self.fill_some_disk(span),
        }
    }

    /// Ends a fault.
    pub fn on_repair(&mut self, repair: Repair) {
        match repair {
            Repair::Open(routes) => {
                for (from, to) in routes {
                    let route = self.network.route(from, to);
                    route.cuts = route.cuts.saturating_sub(1);
                }
                self.flush_links();
            }
            Repair::Fast(routes) => {
                for (from, to) in routes {
                    self.network.route(from, to).extra = Micros(0);
                }
            }
            Repair::Disk(slot) => self.servers[slot.0].sync_extra = Micros(0),
            Repair::FreeSpace(slot) => self.free_disk(slot),
            Repair::Restart(slot) => {
                self.crash(slot, Crash::Power);
                self.on_repair(Repair::Start(slot));
            }
            Repair::Thaw(process) => self.thaw(process),
            Repair::Hang(process) => self.end_hang(process),
            Repair::Start(slot) => {
                if self.servers[slot.0].running.is_none() && self.liar_at(slot).is_none() {
                    self.counts.add(FaultKind::Restart);
                    self.start(slot);
                }
            }
        }
    }

    /// Ends the faulty phase, and all faults.
    pub fn heal(&mut self) {
        self.is_faulty = false;
        self.outage = None;
        self.repair_all(&[]);
    }

    /// Ends all faults, except that the disks of these servers stay full.
    pub fn repair_all(&mut self, full: &[Slot]) {
        self.breaks_in_sync = 0;
        self.network.heal();
        for slot in (0..self.servers.len()).map(Slot) {
            self.process(slot).into_iter().for_each(|process| {
                self.end_hang(process);
                self.thaw(process);
            });
            self.servers[slot.0].sync_extra = Micros(0);
            if self.servers[slot.0].failing.is_some() {
                self.crash(slot, Crash::Power);
            }
            if !full.contains(&slot) {
                self.free_disk(slot);
            }
        }
        self.flush_links();
    }

    pub fn crash_all(&mut self, how: Crash) {
        (0..self.servers.len()).for_each(|slot| self.crash(Slot(slot), how));
    }

    /// Ends a process.
    pub fn crash(&mut self, slot: Slot, how: Crash) {
        if matches!(how, Crash::PowerInWrite | Crash::KillInWrite) {
            self.fail_in_write(slot);
        }

        let server = &mut self.servers[slot.0];
        let running = server.running.take();
        server.hang = None;
        if !how.is_kill() {
            server.lose_power();
        }

        // Events for a frozen process arrive after its end.
        for event in server.frozen.take().unwrap_or_default() {
            self.queue.after(Micros(1), event);
        }

        let Some(running) = running else { return };
        let links: Vec<(usize, Side)> = running.links.values().copied().collect();
        let clients: Vec<(usize, u64)> = running.clients.values().map(|served| served.client).collect();
        drop(running);
        self.prolong_outage();

        let now = self.queue.now();
        self.trace.line(|| format!("{now} {slot:?} ends: {how:?}"));
        self.invariants.on_stopped(&mut self.observed, slot);
        self.close_links(links, how.is_kill());
        self.drop_clients(clients);
    }

    fn crash_some(&mut self, how: Crash, span: Micros) -> bool {
        let slot = self.leader_or_other();
        if self.process(slot).is_none() {
            return false;
        }
        self.crash(slot, how);
        self.queue.after(span, SimEvent::Repair(Repair::Start(slot)));
        if how == Crash::KillInWrite {
            let later = span + Micros(self.rng.below(self.setup.tick.0 * 6));
            self.queue.after(later, SimEvent::Repair(Repair::Restart(slot)));
        }
        true
    }

    fn freeze_some(&mut self) -> bool {
        let timeout = self.setup.session_timeout.0;
        let (slot, span) = match (self.setup.frozen_leader, self.leader()) {
            (FrozenLeader::KeepsFollowers, Some(leader)) => (leader, timeout + self.rng.below(timeout)),
            (FrozenLeader::Alone | FrozenLeader::AmongFaults | FrozenLeader::KeepsFollowers, _) => {
                (self.leader_or_other(), self.rng.below(timeout * 2))
            }
        };
        if self.leader() == Some(slot) && self.setup.frozen_leader != FrozenLeader::AmongFaults {
            self.prepare_minority_fault(FaultKind::Freeze);
        }
        self.freeze(slot, Micros(span))
    }

    /// Lets a sync hang: mostly until sessions have expired, sometimes for a minute.
    fn hang_some(&mut self, hang: Hang) -> bool {
        let (slot, timeout) = (self.leader_or_other(), self.setup.session_timeout.0);
        let span = match self.rng.below(4) {
            // The others must serve meanwhile.
            0 if self.prepare_minority_fault(FaultKind::HungDisk) => Micros::of_s(60),
            _ => Micros(self.rng.below(timeout * 2)),
        };
        self.hang(slot, hang, span)
    }

    fn fill_some_disk(&mut self, span: Micros) -> bool {
        let slot = self.some_slot();
        if self.process(slot).is_none() || self.servers[slot.0].full_at.is_some() {
            return false;
        }
        let free_bytes = self.rng.below(RESERVE_BYTES);
        self.fill_disk(slot, free_bytes);
        self.queue.after(span, SimEvent::Repair(Repair::FreeSpace(slot)));
        true
    }

    fn delay_some_client(&mut self) -> bool {
        let client = self.rng.below(self.clients.len() as u64) as usize;
        let span = Micros(self.rng.below(self.setup.session_timeout.0 * 2));
        self.delay_client(client, span)
    }

    /// Returns the leader in half of the cases, since most can go wrong there.
    fn leader_or_other(&mut self) -> Slot {
        match self.leader() {
            Some(leader) if self.rng.below(2) == 0 => leader,
            _ => self.some_slot(),
        }
    }

    /// Makes a disk return errors. It is replaced by one without errors after the end of the process.
    fn break_disk(&mut self, span: Micros) -> bool {
        let slot = self.some_slot();
        if self.process(slot).is_none() {
            return false;
        }
        let faults = match self.rng.below(3) {
            0 => DiskFaults { write_per_mille: 300, ..DiskFaults::default() },
            1 => DiskFaults { sync_per_mille: 300, ..DiskFaults::default() },
            _ => DiskFaults { capacity_bytes: Some(1 + self.rng.below(1 << 16)), ..DiskFaults::default() },
        };
        let how = if self.rng.below(2) == 0 { Crash::Kill } else { Crash::Power };
        self.servers[slot.0].failing = Some(how);
        self.servers[slot.0].disk.set_faults(faults);
        self.queue.after(span, SimEvent::Repair(Repair::Restart(slot)));
        true
    }

    /// Returns whether a reconfig may be pending.
    pub fn has_reconfig(&self) -> bool {
        self.queue.now() < self.reconfig_requested_at + RECONFIG_DELAY_MAX
            || self.clients.iter().any(Client::wants_reconfig)
    }

    /// Returns a random server.
    pub fn some_slot(&mut self) -> Slot {
        Slot(self.rng.below(self.servers.len() as u64) as usize)
    }

    fn some_pair(&mut self) -> (Slot, Slot) {
        let one = self.some_slot();
        let other =
            Slot((one.0 + 1 + self.rng.below(self.servers.len() as u64 - 1) as usize) % self.servers.len());
        (one, other)
    }

    fn delay(&mut self, span: Micros) -> bool {
        let (from, to) = self.some_pair();
        self.network.route(from, to).extra = Micros(self.rng.below(self.setup.tick.0));
        self.queue.after(span, SimEvent::Repair(Repair::Fast(vec![(from, to)])));
        true
    }

    fn reorder(&mut self, span: Micros) -> bool {
        let routes = self.routes(|_, _| true);
        for (from, to) in &routes {
            self.network.route(*from, *to).extra = Micros(self.rng.below(30_000));
        }
        self.queue.after(span, SimEvent::Repair(Repair::Fast(routes)));
        true
    }

    fn stall(&mut self, span: Micros) -> bool {
        let Some(number) = self.some_link() else { return false };
        let until = self.queue.now() + span;
        let side = if self.rng.below(2) == 0 { Side::Dialer } else { Side::Acceptor };
        let link = self.links[number].as_mut().expect("the link is open");
        link.pipe_to(side).stalled_until = until;
        true
    }

    fn break_some_link(&mut self) -> bool {
        let Some(number) = self.some_link() else { return false };
        self.break_link(number);
        true
    }

    fn some_link(&mut self) -> Option<usize> {
        let open_links: Vec<usize> =
            (0..self.links.len()).rev().take(40).filter(|number| self.links[*number].is_some()).collect();
        let choice = self.rng.below(open_links.len() as u64) as usize;
        open_links.get(choice).copied()
    }

    fn cut_one_way(&mut self, span: Micros) -> bool {
        let (from, to) = self.some_pair();
        let routes = match self.rng.below(3) {
            0 => self.routes(|one, _| one == from),
            1 => self.routes(|_, other| other == to),
            _ => vec![(from, to)],
        };
        self.cut(routes, span);
        true
    }

    fn partition(&mut self, span: Micros) -> bool {
        let group = 1 + self.rng.below((1 << self.servers.len()) - 2);
        let is_in = |slot: Slot| group >> slot.0 & 1 == 1;
        let routes = self.routes(|one, other| is_in(one) != is_in(other));
        // Some partitions are long enough that servers without a leader serve reads for a while.
        let waits = self.setup.has_read_only() && self.rng.below(3) == 0;
        self.cut(routes, if waits { span + LEADERLESS_SPAN } else { span });
        true
    }

    /// Cuts routes for a while.
    pub fn cut(&mut self, routes: Vec<(Slot, Slot)>, span: Micros) {
        for (from, to) in &routes {
            self.network.route(*from, *to).cuts += 1;
            self.network.peers.remove(&(*from.min(to), *from.max(to)));
        }
        self.queue.after(span, SimEvent::Repair(Repair::Open(routes)));
    }

    /// Returns every pair of different servers that fulfills the condition.
    pub fn routes(&self, is_selected: impl Fn(Slot, Slot) -> bool) -> Vec<(Slot, Slot)> {
        let slots = (0..self.servers.len()).map(Slot);
        let pairs = slots.clone().flat_map(|one| slots.clone().map(move |other| (one, other)));
        pairs.filter(|(one, other)| one != other && is_selected(*one, *other)).collect()
    }

    /// Lets a client remove a server from the membership, or add it again; not while damage waits for a start, since
    /// that disk may become the only one.
    fn reconfigure(&mut self) -> bool {
        if self.servers.iter().any(|server| server.running.is_none() && !server.flipped.is_empty()) {
            return false;
        }

        self.reconfig_requested_at = self.queue.now();
        let ensemble = self.observed.ensemble().clone();
        let live: Vec<usize> =
            (0..self.clients.len()).filter(|client| self.clients[*client].is_live()).collect();
        if live.is_empty() {
            return false;
        }
        let client = live[self.rng.below(live.len() as u64) as usize];

        // Prefer to add the servers that have no vote; otherwise remove one, or make it an observer.
        let ids: Vec<_> = self.setup.ids().collect();
        let missing: Vec<_> = ids.iter().filter(|id| !ensemble.is_voter(**id)).collect();
        let (joining, leaving) = if !missing.is_empty() && (missing.len() > 1 || self.rng.below(3) > 0) {
            // One of them, or all in one step.
            let count = if self.rng.below(2) == 0 { 1 } else { missing.len() };
            let lines: Vec<String> = missing.iter().take(count).map(|id| Setup::line(**id)).collect();
            (lines.join(","), String::new())
        } else {
            let id = ids[self.rng.below(ids.len() as u64) as usize];
            match self.rng.below(2) {
                0 => (String::new(), id.to_string()),
                _ => (Setup::line(id).replace("participant", "observer"), String::new()),
            }
        };

        self.clients[client].workload.enqueue(Request::Reconfig { joining, leaving });
        true
    }

    fn transfer_leadership(&mut self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let process = self.process(leader).expect("a leader runs");
        let to = match self.rng.below(2) {
            0 => None,
            _ => {
                let slot = self.some_slot();
                Some(self.servers[slot.0].id)
            }
        };
        self.step(process, Event::TransferLeadership(to));
        true
    }

    fn suspend_client(&mut self) -> bool {
        let client = self.rng.below(self.clients.len() as u64) as usize;
        let is_live = self.clients[client].is_live();
        let long = self.setup.session_timeout + Micros(self.setup.tick.0 * (1 + self.rng.below(4)));
        let until = self.queue.now() + long;
        let mut actions: Vec<ClientAction> = Vec::new();
        self.clients[client].freeze(until, &mut actions);
        self.perform_actions(client, actions);
        self.run_client(client);
        is_live
    }
}
