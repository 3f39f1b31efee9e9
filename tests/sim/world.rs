//! The simulated world of one run: servers, clients, network and disks on one queue of events, which derive
//! from one seed.
//!
//! In: a [`Setup`]. Out: a run, step by step, with every invariant checked after each.
//!
//! Invariants:
//! * there is one thread, and one queue ordered by time and number, so that two runs of a seed are identical;
//! * the effects of a server begin in the order in which it returns them.
//!
//! See also: links and notifications (`links`), clients' connections (`traffic`), disks (`disks`), faults (`nemesis`),
//! how a run begins and ends (`run`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_base::rng::Rng;
use quorate_base::{ConnId, Epoch, Millis, ServerId, Write};
use quorate_core::replica::{Effect, Event};
use quorate_zab::Input;
use quorate_zab::effects::ServerState;
use quorate_zab::packet::Packet;
use quorate_zab::vote::Notification;

use crate::client::Client;
use crate::faults::{FaultCounts, FaultPlan};
use crate::invariants::sessions::Heartbeat;
use crate::invariants::{Invariants, ServerEvent, ephemerals, quotas};
use crate::liars::Liar;
use crate::network::{Link, Network, Port, Process, Side, Slot};
use crate::observations::{Observations, ServerSummary};
use crate::oracle::{LeaderDecision, Oracle};
use crate::outages::Outage;
use crate::queue::{Micros, Queue};
use crate::server::Server;
use crate::setup::Setup;
use crate::trace::{Detail, Trace, brief};
use crate::traffic::Connection;
use crate::wire::{self, op};

/// Maximum interval between two ticks of a process.
const TICK_MAX: Micros = Micros::of_ms(50);

/// Number of steps between two counts of the quotas, if the tree has changed.
const QUOTAS_EVERY: u64 = 16;

/// An event of the simulation.
#[derive(Debug)]
pub enum SimEvent {
    /// A process gets a tick.
    Tick(Process),
    /// A process gets an event.
    Deliver(Process, Box<Event>),
    /// An attempt to connect to another server ends.
    Dialed(Process, Slot, Port),
    /// A packet may arrive at one end of a link.
    Arrive(usize, Side),
    /// A notification may leave for another server.
    VoteLeaves(Slot, Slot),
    /// A notification arrives, if both processes still run.
    VoteArrives(Process, Process, Box<Notification>),
    /// A disk completes a batch of writes.
    DiskDone(Process),
    /// A disk completes a snapshot.
    SnapshotDone(Process),
    /// A client wakes up. The number identifies outdated wake-ups.
    Wake(usize, u64),
    /// A client's attempt to connect ends.
    Dials(usize, u64, Slot),
    /// Bytes of a client reach the server, on the connection with this number.
    ToServer(usize, u64, (Process, ConnId), Bytes),
    /// Bytes of a server reach the client.
    ToClient(usize, u64, Bytes),
    /// The server sees the end of a client's connection.
    ServerEnd(usize, u64, Process),
    /// The client sees the end of its connection.
    ClientEnd(usize, u64),
    /// A link breaks, if it still exists.
    Break(usize),
    /// A lying guest takes its next step.
    Lie(usize),
    /// The current epoch has no zxids left.
    EpochEnds,
    /// The next fault is due.
    Fault,
    /// A fault ends.
    Repair(Repair),
    /// Nothing happens, except that `run_while` can stop at this time.
    Deadline,
}

/// The end of a fault.
#[derive(Clone, Debug)]
pub enum Repair {
    /// These routes pass packets again.
    Open(Vec<(Slot, Slot)>),
    /// These routes have their usual delay again.
    Fast(Vec<(Slot, Slot)>),
    /// This disk is as fast as usual.
    Disk(Slot),
    /// This server starts.
    Start(Slot),
    /// This disk has free space again.
    FreeSpace(Slot),
    /// This server's machine is repaired: its process ends, if it still runs, and starts.
    Restart(Slot),
    /// This frozen process continues.
    Thaw(Process),
}

/// Number of synchronized learners, by method.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncCounts {
    /// DIFF.
    pub diffs: u64,
    /// TRUNC.
    pub truncations: u64,
    /// SNAP.
    pub snapshots: u64,
    /// Observers that a follower declared in sync.
    pub by_followers: u64,
    /// Parts of the log that were read for learners, since they lacked more than memory holds.
    pub parts: u64,
}

impl SyncCounts {
    /// Counts a packet. `leads` is the epoch that the sender leads, if any.
    pub fn count(&mut self, packet: &Packet, leads: Option<Epoch>) {
        match packet {
            Packet::UpToDate if leads.is_none() => self.by_followers += 1,
            Packet::Diff(..) => self.diffs += 1,
            Packet::Trunc(..) => self.truncations += 1,
            Packet::Snap { .. } => self.snapshots += 1,
            _ => {}
        }
    }
}

/// The state of one run.
pub struct World {
    pub setup: Setup,
    /// The pending events.
    pub queue: Queue<SimEvent>,
    /// The routes between the servers.
    pub network: Network,
    /// Every link so far, by its number; `None` once both ends are closed.
    pub links: Vec<Option<Link>>,
    /// The servers, by slot.
    pub servers: Vec<Server>,
    /// The lying guests. They have the last slots of the servers, and no process runs there.
    pub liars: Vec<Liar>,
    pub clients: Vec<Client>,
    /// The clients' connections, by client.
    pub connections: Vec<Connection>,
    /// Observations of the servers.
    pub observed: Observations,
    pub invariants: Invariants,
    /// Checks the replies to clients.
    pub oracle: Oracle,
    pub trace: Trace,
    /// Number of faults, by kind.
    pub counts: FaultCounts,
    /// Source of every random choice outside of the plan.
    pub rng: Rng,
    /// The plan of faults; `None` in a run without one.
    pub plan: Option<FaultPlan>,
    /// Whether the run is still in its faulty phase.
    pub is_faulty: bool,
    /// The outage from which the ensemble must recover before the next fault.
    pub outage: Option<Outage>,
    /// When a client was last given a reconfig to send.
    pub reconfig_requested_at: Micros,
    /// Number of links that will break when NEWLEADER arrives on them.
    pub breaks_in_sync: u32,
    /// Number of starts that found missing data on a disk.
    pub incomplete_starts: u64,
    pub syncs: SyncCounts,
    /// Number of steps of all servers.
    pub steps: u64,
    /// Buffer for the effects of a step, which the next step reuses.
    effects: Vec<Effect>,
}

impl World {
    /// Creates a world in which every server starts, and the clients connect soon after.
    pub fn new(setup: Setup, detail: Detail) -> World {
        let mut rng = Rng::new(setup.seed);
        let ids: Vec<ServerId> = setup.all_ids().collect();
        let mut queue = Queue::new();
        let servers: Vec<Server> = ids.iter().map(|id| Server::new(*id, &setup, &mut rng)).collect();

        let clients: Vec<Client> = (0..setup.clients)
            .map(|index| {
                let at = Micros::of_ms(rng.below(200));
                queue.at(at, SimEvent::Wake(index, 0));
                Client::new(index, &setup, at, rng.next_u64())
            })
            .collect();

        let mut world = World {
            network: Network::new(ids.len(), rng.next_u64()),
            liars: Vec::new(),
            links: Vec::new(),
            connections: (0..setup.clients).map(|_| Connection::default()).collect(),
            observed: Observations::new(&ids, setup.ensemble()),
            invariants: Invariants::default(),
            oracle: Oracle::new(setup.rules()),
            trace: Trace::new(detail),
            counts: FaultCounts::default(),
            plan: None,
            is_faulty: false,
            outage: None,
            reconfig_requested_at: Micros(0),
            breaks_in_sync: 0,
            incomplete_starts: 0,
            syncs: SyncCounts::default(),
            steps: 0,
            effects: Vec::new(),
            queue,
            servers,
            clients,
            rng,
            setup,
        };

        for slot in (0..world.servers.len()).map(Slot) {
            let Some(liar) = world.liar_at(slot) else {
                world.start(slot);
                continue;
            };
            let seed = world.rng.next_u64();
            world.liars.push(Liar::new(slot, seed));
            world.queue.after(Micros(1), SimEvent::Lie(liar));
        }
        world
    }

    /// Performs the next event; `None` if there is none.
    pub fn advance(&mut self) -> Option<()> {
        let event = self.queue.next()?;
        self.trace.number(self.queue.now().0);
        let now = self.queue.now();
        self.trace.line(|| format!("{now} {event:?}"));
        if let Some(event) = self.unless_frozen(event) {
            self.handle_event(event);
        }
        Some(())
    }

    /// Performs an event.
    pub fn handle_event(&mut self, event: SimEvent) {
        match event {
            SimEvent::Tick(process) => {
                if self.is_current(process) {
                    self.queue.after(self.tick_every(), SimEvent::Tick(process));
                    self.tick_connections(process);
                    self.step(process, Event::Tick);
                    self.check_free_space(process);
                }
            }
            SimEvent::Deliver(process, event) => self.step(process, *event),
            SimEvent::Dialed(process, to, port) => self.on_dialed(process, to, port),
            SimEvent::Arrive(link, side) => self.on_arrive(link, side),
            SimEvent::VoteLeaves(from, to) => self.on_vote_leaves(from, to),
            SimEvent::VoteArrives(from, to, notification) => self.on_vote_arrives(from, to, *notification),
            SimEvent::DiskDone(process) => self.on_disk_done(process),
            SimEvent::SnapshotDone(process) => self.on_snapshot_done(process),
            SimEvent::Wake(client, number) => self.on_wake(client, number),
            SimEvent::Dials(client, serial, slot) => self.on_client_dials(client, serial, slot),
            SimEvent::ToServer(client, serial, to, bytes) => {
                self.on_bytes_to_server((client, serial), to, &bytes);
            }
            SimEvent::ToClient(client, serial, bytes) => self.on_bytes_to_client(client, serial, &bytes),
            SimEvent::ServerEnd(client, serial, process) => self.on_server_end(client, serial, process),
            SimEvent::ClientEnd(client, serial) => self.on_client_end(client, serial),
            SimEvent::Break(link) => self.break_link(link),
            SimEvent::Lie(liar) => self.on_lie(liar),
            SimEvent::EpochEnds => self.on_epoch_end(),
            SimEvent::Fault => self.on_fault(),
            SimEvent::Repair(repair) => self.on_repair(repair),
            SimEvent::Deadline => {}
        }
    }

    /// Returns the interval between two ticks of a process: at most a quarter of `tickTime`.
    fn tick_every(&self) -> Micros {
        TICK_MAX.min(Micros(self.setup.tick.0 / 4))
    }

    /// Returns the process of this server, if it runs.
    pub fn process(&self, slot: Slot) -> Option<Process> {
        let server = &self.servers[slot.0];
        server.running.as_ref().map(|_| Process { slot, incarnation: server.incarnation })
    }

    /// Returns whether this process still runs.
    pub fn is_current(&self, process: Process) -> bool {
        self.process(process.slot) == Some(process)
    }

    /// Returns the slot of a server.
    pub fn slot_of(&self, id: ServerId) -> Option<Slot> {
        self.servers.iter().position(|server| server.id == id).map(Slot)
    }

    /// Starts a server that does not run.
    pub fn start(&mut self, slot: Slot) {
        if self.servers[slot.0].running.is_some() {
            return;
        }

        let seed = self.rng.next_u64();
        let now = self.queue.now();
        let opened = self.servers[slot.0].open();
        if opened.as_ref().is_err_and(|err| err.is_full()) && self.servers[slot.0].full_at.is_some() {
            return; // the server stays down until its disk has free space
        }

        let (files, recovered) = opened.unwrap_or_else(|err| panic!("{slot:?} cannot start: {err}"));
        self.trace
            .line(|| format!("{now} {slot:?} starts: {:?} last {}", recovered.epochs, recovered.last_zxid()));

        if recovered.incomplete.is_some() {
            self.on_incomplete(slot);
        }
        self.invariants.on_started(&mut self.observed, slot, &recovered);

        self.servers[slot.0].start(&self.setup, now, seed, files, recovered);
        let process = self.process(slot).expect("it was started");
        self.reconnect_votes(slot);
        let offset = Micros(self.rng.below(self.tick_every().0));
        self.queue.after(offset, SimEvent::Tick(process));
    }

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
        running.step(now, event, &mut effects);
        let summary = running.summary();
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
                | Effect::SendToClient(..)
                | Effect::Notify(..)
                | Effect::Status(_)
                | Effect::ReadOnly
                | Effect::Ensemble(_)
                | Effect::QuotaExceeded(_)
                | Effect::EphemeralsDeleted(_)
                | Effect::TransferFinished(_) => {}
            }
            self.trace.line(|| format!("{at}   {slot:?} {}", brief(&effect)));
            self.perform(process, effect, events);
        }
        self.effects = effects;

        // Check the new tree and the delivered txns, and replay new commits in the oracle.
        let known = self.observed.committed.len();
        if let Some(running) = &self.servers[slot.0].running
            && self.observed.server(slot).delivered() != summary.delivered
        {
            running.replica.service().tree.read(|tree| {
                ephemerals::check(slot, tree);
                if self.steps.is_multiple_of(QUOTAS_EVERY) {
                    quotas::check(slot, tree);
                }
            });
        }
        self.invariants.on_stepped(&mut self.observed, slot, &summary);
        self.replay_commits_from(known);
    }

    /// Passes the committed txns from `index` on to the oracle.
    fn replay_commits_from(&mut self, index: usize) {
        for index in index..self.observed.committed.len() {
            let logged = &self.observed.committed[index].logged;
            let proposed = self.observed.proposed.get(&logged.zxid).expect("what is committed was proposed");
            let decision =
                LeaderDecision { applied: proposed.applied, may_be_full: self.oracle.had_full_disk };
            self.invariants.sessions.on_committed(logged.zxid);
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
            op::CLOSE_SESSION if cxid == 0 => {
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
            Effect::Status(status) => self.on_status(process, status, events),
            Effect::ReadOnly => {
                let running = self.servers[process.slot.0].running.as_mut().expect("a stepping process runs");
                running.enter_read_only();
            }
            Effect::Ensemble(_) | Effect::QuotaExceeded(_) => {}
            Effect::EphemeralsDeleted(_) | Effect::TransferFinished(_) => {}
        }
    }

    fn on_status(&mut self, process: Process, status: ServerState, events: &mut VecDeque<Event>) {
        let running = self.servers[process.slot.0].running.as_mut().expect("a stepping process runs");
        let (was_read_only, serves) = (running.is_read_only, running.set_status(status));
        if was_read_only && running.is_read_only {
            return; // it continues to serve reads during the election
        }
        if was_read_only || !serves {
            self.close_clients(process, events);
        }
        if serves {
            // It has everything that its leader had, and so everything committed.
            self.servers[process.slot.0].lacks_data = false;
        }
    }

    /// Returns the server that leads the latest epoch, if one leads.
    pub fn leader(&self) -> Option<Slot> {
        let leads = |slot: &Slot| {
            let server = self.observed.server(*slot);
            server.is_running.then(|| server.leads()).flatten().map(|epoch| (epoch, *slot))
        };
        let leaders: BTreeMap<_, _> =
            (0..self.servers.len()).map(Slot).filter_map(|slot| leads(&slot)).collect();
        leaders.last_key_value().map(|(_, slot)| *slot)
    }
}
