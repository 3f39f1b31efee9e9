//! Injects faults into the world, and ends them.
//!
//! In: a kind of fault from the plan. Out: the world with that fault, and the event that ends it.
//!
//! Invariants:
//! * a fault counts only if it had an effect;
//! * after `heal` every way is open, every server runs, and every disk works.
//!
//! See also: the choice of the next fault (`faults`).

use quorate_base::Zxid;
use quorate_core::replica::Event;
use quorate_storage::sim_disk::DiskFaults;

use crate::client::{Client, Wish};
use crate::facts::ServerFacts;
use crate::faults::{FrozenLeader, Kind, Plan};
use crate::files::RESERVE_BYTES;
use crate::network::{Side, Slot};
use crate::queue::Micros;
use crate::request::Request;
use crate::server::Server;
use crate::setup::Setup;
use crate::world::{Happening, Mend, World};

/// Maximum time from the order for a reconfig to its proposal.
const RECONFIG_UNDER_WAY: Micros = Micros::of_s(6);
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
        if self.inflict(kind, &mut plan) {
            self.counts.add(kind);
        }
        self.queue.after(plan.pause(), Happening::Fault);
        self.plan = Some(plan);
    }

    /// Injects a fault. Returns whether it had an effect.
    pub fn inflict(&mut self, kind: Kind, plan: &mut Plan) -> bool {
        let now = self.queue.now();
        self.trace.line(|| format!("{now} FAULT {kind:?}"));
        let span = plan.span(self.setup.tick);
        match kind {
            Kind::Delay => self.delay(span),
            Kind::Reorder => self.reorder(span),
            Kind::Stall => self.stall(span),
            Kind::Break => self.break_some_link(),
            Kind::BreakInSync => {
                self.breaks_in_sync += 1;
                false // counted when a link breaks
            }
            Kind::OneWay => self.cut_one_way(span),
            Kind::Partition => self.partition(span),
            Kind::Kill => self.crash_some(Crash::Kill, span),
            Kind::PowerCut => self.crash_some(Crash::Power, span),
            Kind::PowerCutInWrite => self.crash_some(Crash::PowerInWrite, span),
            Kind::KillInWrite => self.crash_some(Crash::KillInWrite, span),
            Kind::Freeze => self.freeze_some(),
            Kind::LostDisk => self.lose_disk(span),
            Kind::FullMinority => self.fill_minority(),
            Kind::WrongTree => {
                self.prepare_wrong_trees();
                false // counted when trees are changed
            }
            Kind::LateBytes => self.delay_some_client(),
            Kind::Restart | Kind::FullEpoch => false,
            Kind::SlowDisk => {
                let slot = self.some_slot();
                self.servers[slot.0].sync_extra = Micros(self.rng.below(self.setup.tick.0 * 3));
                self.queue.after(span, Happening::Mend(Mend::Disk(slot)));
                true
            }
            Kind::DiskError => self.break_disk(span),
            Kind::BitFlip => self.flip_bit(span),
            Kind::ClockJump => {
                let by = self.rng.below(100_000) as i64 - 50_000;
                let slot = self.some_slot();
                self.servers[slot.0].clock.jump(by);
                true
            }
            Kind::ClockDrift => {
                let rate = 970_000 + self.rng.below(60_001);
                let slot = self.some_slot();
                self.servers[slot.0].clock.drift(now, rate);
                true
            }
            Kind::Reconfig => self.reconfigure(),
            Kind::HandOver => self.hand_over(),
            Kind::Expiry => self.silence_client(),
            Kind::ClientBreak => {
                let client = self.rng.below(self.clients.len() as u64) as usize;
                let stands = self.connections[client].served_by.is_some();
                self.break_client(client);
                stands
            }
            Kind::FullDisk => {
                let slot = self.some_slot();
                if self.process(slot).is_none() || self.servers[slot.0].full_at.is_some() {
                    return false;
                }
                let free_bytes = self.rng.below(RESERVE_BYTES);
                self.fill_disk(slot, free_bytes);
                self.queue.after(span, Happening::Mend(Mend::Room(slot)));
                true
            }
        }
    }

    /// Ends a fault.
    pub fn on_mend(&mut self, mend: Mend) {
        match mend {
            Mend::Open(ways) => {
                for (from, to) in ways {
                    let way = self.network.way(from, to);
                    way.cuts = way.cuts.saturating_sub(1);
                }
                self.flush_links();
            }
            Mend::Fast(ways) => {
                for (from, to) in ways {
                    self.network.way(from, to).extra = Micros(0);
                }
            }
            Mend::Disk(slot) => self.servers[slot.0].sync_extra = Micros(0),
            Mend::Room(slot) => self.empty_disk(slot),
            Mend::Restart(slot) => {
                self.crash(slot, Crash::Power);
                self.on_mend(Mend::Start(slot));
            }
            Mend::Thaw(process) => self.thaw(process),
            Mend::Start(slot) => {
                if self.servers[slot.0].running.is_none() && self.liar_at(slot).is_none() {
                    self.counts.add(Kind::Restart);
                    self.start(slot);
                }
            }
        }
    }

    /// Ends the faulty phase, and all faults.
    pub fn heal(&mut self) {
        self.is_faulty = false;
        self.outage = None;
        self.mend_all(&[]);
    }

    /// Ends all faults, except that the disks of these servers stay full.
    pub fn mend_all(&mut self, full: &[Slot]) {
        self.breaks_in_sync = 0;
        self.network.heal();
        for slot in (0..self.servers.len()).map(Slot) {
            self.process(slot).into_iter().for_each(|process| self.thaw(process));
            self.servers[slot.0].sync_extra = Micros(0);
            if self.servers[slot.0].failing.is_some() {
                self.crash(slot, Crash::Power);
            }
            if !full.contains(&slot) {
                self.empty_disk(slot);
            }
        }
        self.flush_links();
    }

    /// Ends a process.
    pub fn crash(&mut self, slot: Slot, how: Crash) {
        if matches!(how, Crash::PowerInWrite | Crash::KillInWrite) {
            self.fail_in_write(slot);
        }
        let server = &mut self.servers[slot.0];
        let running = server.running.take();
        if !how.is_kill() {
            server.lose_power();
        }
        // Events for a frozen process arrive after its end.
        for happening in server.frozen.take().unwrap_or_default() {
            self.queue.after(Micros(1), happening);
        }
        let Some(running) = running else { return };
        let links: Vec<(usize, Side)> = running.links.values().copied().collect();
        let clients: Vec<(usize, u64)> = running.clients.values().map(|served| served.client).collect();
        drop(running);
        self.prolong_outage();
        let now = self.queue.now();
        self.trace.line(|| format!("{now} {slot:?} ends: {how:?}"));
        self.invariants.on_stopped(&mut self.facts, slot);
        self.leave_links(links, how.is_kill());
        self.leave_clients(clients);
    }

    fn crash_some(&mut self, how: Crash, span: Micros) -> bool {
        let slot = self.leader_or_other();
        if self.process(slot).is_none() {
            return false;
        }
        self.crash(slot, how);
        self.queue.after(span, Happening::Mend(Mend::Start(slot)));
        if how == Crash::KillInWrite {
            let later = span + Micros(self.rng.below(self.setup.tick.0 * 6));
            self.queue.after(later, Happening::Mend(Mend::Restart(slot)));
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
            self.prepare_frozen_leader();
        }
        self.freeze(slot, Micros(span))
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
        self.queue.after(span, Happening::Mend(Mend::Restart(slot)));
        true
    }

    /// Flips a bit in an old file, and cuts the power, so that the next start reads the file.
    fn flip_bit(&mut self, span: Micros) -> bool {
        // Damage that no start has found yet may cost the disk its data later. Until then no other disk is
        // damaged.
        let damaged = self.servers.iter().position(|server| !server.flipped.is_empty()).map(Slot);
        let slot = damaged.unwrap_or_else(|| self.some_slot());
        if self.process(slot).is_none() || !self.may_lose_disk(slot) {
            return false;
        }
        let Some(path) = self.servers[slot.0].flip_bit() else { return false };
        self.trace.line(|| format!("   a bit of {} of {slot:?} is flipped", path.display()));
        self.facts.servers[slot.0].is_damaged = true;
        self.crash(slot, Crash::Power);
        self.queue.after(span, Happening::Mend(Mend::Start(slot)));
        true
    }

    /// Returns whether the other voters' disks have everything that is committed. No reconfig may be pending, since too
    /// few members of the new membership may have it.
    pub fn may_lose_disk(&self, slot: Slot) -> bool {
        let ensemble = self.facts.ensemble();
        let last = self.facts.last_committed();
        let proposes = |server: &ServerFacts| {
            let open = server.written.between(last, Zxid(i64::MAX));
            open.iter().any(|logged| logged.ensemble().is_some())
        };
        !self.has_reconfig()
            && ensemble.voters().count() >= 3
            && !self.facts.servers.iter().any(proposes)
            && (0..self.servers.len()).all(|other| other == slot.0 || !self.servers[other].is_blank)
    }

    /// Returns whether a reconfig may be pending.
    pub fn has_reconfig(&self) -> bool {
        self.queue.now() < self.reconfig_asked + RECONFIG_UNDER_WAY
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
        self.network.way(from, to).extra = Micros(self.rng.below(self.setup.tick.0));
        self.queue.after(span, Happening::Mend(Mend::Fast(vec![(from, to)])));
        true
    }

    fn reorder(&mut self, span: Micros) -> bool {
        let ways = self.ways(|_, _| true);
        for (from, to) in &ways {
            self.network.way(*from, *to).extra = Micros(self.rng.below(30_000));
        }
        self.queue.after(span, Happening::Mend(Mend::Fast(ways)));
        true
    }

    fn stall(&mut self, span: Micros) -> bool {
        let Some(number) = self.some_link() else { return false };
        let until = self.queue.now() + span;
        let side = if self.rng.below(2) == 0 { Side::Dialer } else { Side::Acceptor };
        let link = self.links[number].as_mut().expect("it stands");
        link.pipe_to(side).stalled_until = until;
        true
    }

    fn break_some_link(&mut self) -> bool {
        let Some(number) = self.some_link() else { return false };
        self.break_link(number);
        true
    }

    fn some_link(&mut self) -> Option<usize> {
        let standing: Vec<usize> =
            (0..self.links.len()).rev().take(40).filter(|number| self.links[*number].is_some()).collect();
        let choice = self.rng.below(standing.len() as u64) as usize;
        standing.get(choice).copied()
    }

    fn cut_one_way(&mut self, span: Micros) -> bool {
        let (from, to) = self.some_pair();
        let ways = match self.rng.below(3) {
            0 => self.ways(|one, _| one == from),
            1 => self.ways(|_, other| other == to),
            _ => vec![(from, to)],
        };
        self.cut(ways, span);
        true
    }

    fn partition(&mut self, span: Micros) -> bool {
        let group = 1 + self.rng.below((1 << self.servers.len()) - 2);
        let is_in = |slot: Slot| group >> slot.0 & 1 == 1;
        let ways = self.ways(|one, other| is_in(one) != is_in(other));
        // Some partitions are long enough that servers without a leader serve reads for a while.
        let waits = self.setup.has_read_only() && self.rng.below(3) == 0;
        self.cut(ways, if waits { span + LEADERLESS_SPAN } else { span });
        true
    }

    /// Cuts ways for a while.
    pub fn cut(&mut self, ways: Vec<(Slot, Slot)>, span: Micros) {
        for (from, to) in &ways {
            self.network.way(*from, *to).cuts += 1;
        }
        self.queue.after(span, Happening::Mend(Mend::Open(ways)));
    }

    /// Returns every pair of different servers that fulfills the condition.
    pub fn ways(&self, fits: impl Fn(Slot, Slot) -> bool) -> Vec<(Slot, Slot)> {
        let slots = (0..self.servers.len()).map(Slot);
        let pairs = slots.clone().flat_map(|one| slots.clone().map(move |other| (one, other)));
        pairs.filter(|(one, other)| one != other && fits(*one, *other)).collect()
    }

    /// Lets a client remove a server from the membership, or add it again; not while a disk may turn out to be lost.
    fn reconfigure(&mut self) -> bool {
        let is_in_doubt =
            |server: &Server| server.is_blank || (server.running.is_none() && !server.flipped.is_empty());
        if self.servers.iter().any(is_in_doubt) {
            return false;
        }
        self.reconfig_asked = self.queue.now();
        let ensemble = self.facts.ensemble().clone();
        let live: Vec<usize> =
            (0..self.clients.len()).filter(|client| self.clients[*client].is_live()).collect();
        if live.is_empty() {
            return false;
        }
        let client = live[self.rng.below(live.len() as u64) as usize];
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
        self.clients[client].workload.ask(Request::Reconfig { joining, leaving });
        true
    }

    fn hand_over(&mut self) -> bool {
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

    fn silence_client(&mut self) -> bool {
        let client = self.rng.below(self.clients.len() as u64) as usize;
        let is_live = self.clients[client].is_live();
        let long = self.setup.session_timeout + Micros(self.setup.tick.0 * (1 + self.rng.below(4)));
        let until = self.queue.now() + long;
        let mut wishes: Vec<Wish> = Vec::new();
        self.clients[client].freeze(until, &mut wishes);
        self.grant(client, wishes);
        self.run_client(client);
        is_live
    }
}
