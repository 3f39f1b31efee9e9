//! The simulated world of one run: servers, clients, network and disks on one queue of events, which derive
//! from one seed.
//!
//! In: a [`Setup`]. Out: a run, step by step, with every invariant checked after each.
//!
//! Invariants:
//! * there is one thread, and one queue ordered by time and number, so that two runs of a seed are identical.
//!
//! See also: steps of servers (`steps`), links and notifications (`links`), clients' connections (`traffic`), disks
//! (`disks`), faults (`nemesis`), how a run begins and ends (`run`).

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_base::rng::Rng;
use quorate_base::{ConnId, Epoch, ServerId};
use quorate_core::replica::{CloseReason, Effect, Event, Replica};
use quorate_zab::packet::Packet;
use quorate_zab::vote::Notification;

use crate::client::Client;
use crate::dials::Dial;
use crate::faults::{FaultCounts, FaultPlan};
use crate::invariants::Invariants;
use crate::liars::Liar;
use crate::network::{Link, Network, Process, Side, Slot};
use crate::observations::Observations;
use crate::oracle::Oracle;
use crate::outages::Outage;
use crate::queue::{Micros, Queue};
use crate::relays::Relay;
use crate::server::Server;
use crate::setup::Setup;
use crate::trace::{Detail, Trace};
use crate::traffic::Connection;
use crate::writer::Writer;

/// Maximum interval between two ticks of a process.
pub const TICK_MAX: Micros = Micros::of_ms(50);

/// An event of the simulation.
#[derive(Debug)]
pub enum SimEvent {
    /// A process gets a tick.
    Tick(Process),
    /// A process gets an event.
    Deliver(Process, Box<Event>),
    /// An attempt to connect to another server ends.
    Dialed(Dial),
    /// A packet may arrive at one end of a link.
    Arrive(usize, Side),
    /// A notification may leave for another server.
    VoteLeaves(Slot, Slot),
    /// A notification arrives, if both processes still run.
    VoteArrives(Process, Process, Box<Notification>),
    /// Servers open the connections of the election port that they lack.
    PeersConnect,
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
    /// Bytes that a server has sent at this time reach the client.
    ToClient(usize, u64, Micros, Bytes),
    /// The server sees the end of a client's connection.
    ServerEnd(usize, u64, Process),
    /// The client sees the end of its connection.
    ClientEnd(usize, u64),
    /// A connection of the relay may have a due deadline.
    RelayTick(ConnId),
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
    /// The connections of a process get a tick, while its event loop hangs.
    TickConnections(Process),
    /// A stopping process exits if it is drained, or at this time.
    PollStop(Process, Micros),
    /// A scenario takes a step.
    Script(fn(&mut World)),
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
    /// The sync of this process returns.
    Hang(Process),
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
    /// The clients of a run with several histories.
    pub writers: Vec<Writer>,
    /// The relay of all clients, if they have one.
    pub relay: Option<Relay>,
    /// The connections of the clients, and then of the writers or of the relay.
    pub connections: Vec<Connection>,
    /// Why an event loop has closed a connection, by the client and the number of its connection.
    pub close_reasons: BTreeMap<(usize, u64), CloseReason>,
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
    pub effects: Vec<Effect>,
}

impl World {
    /// Creates a world in which every server starts, and the clients connect soon after.
    pub fn new(setup: Setup, detail: Detail) -> World {
        let mut world = World::stopped(setup, detail);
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

    /// Creates a world in which no server runs.
    pub fn stopped(setup: Setup, detail: Detail) -> World {
        let mut rng = Rng::new(setup.seed);
        let ids: Vec<ServerId> = setup.all_ids().collect();
        let mut queue = Queue::new();
        let mut servers: Vec<Server> = ids.iter().map(|id| Server::new(*id, &setup, &mut rng)).collect();
        servers.iter_mut().rev().take(setup.neighbours).for_each(|server| server.ensemble = 1);

        let clients: Vec<Client> = (0..setup.clients)
            .map(|index| {
                let at = Micros::of_ms(rng.below(200));
                queue.at(at, SimEvent::Wake(index, 0));
                Client::new(index, &setup, at, rng.next_u64())
            })
            .collect();

        World {
            writers: Vec::new(),
            relay: None,
            network: Network::new(ids.len(), rng.next_u64()),
            liars: Vec::new(),
            links: Vec::new(),
            connections: (0..setup.clients).map(|_| Connection::default()).collect(),
            close_reasons: BTreeMap::new(),
            observed: Observations::new(&ids, setup.ensemble()),
            invariants: Invariants::new(&setup),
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
        }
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
            SimEvent::Dialed(dial) => self.on_dialed(dial),
            SimEvent::Arrive(link, side) => self.on_arrive(link, side),
            SimEvent::VoteLeaves(from, to) => self.on_vote_leaves(from, to),
            SimEvent::VoteArrives(from, to, notification) => self.on_vote_arrives(from, to, *notification),
            SimEvent::PeersConnect => self.connect_peers(),
            SimEvent::DiskDone(process) => self.on_disk_done(process),
            SimEvent::SnapshotDone(process) => self.on_snapshot_done(process),
            SimEvent::Wake(client, number) => self.on_wake(client, number),
            SimEvent::Dials(client, serial, slot) => self.on_client_dials(client, serial, slot),
            SimEvent::ToServer(client, serial, to, bytes) => {
                self.on_bytes_to_server((client, serial), to, &bytes);
            }
            SimEvent::ToClient(client, serial, sent, bytes) => {
                self.on_bytes_to_client((client, serial), sent, &bytes)
            }
            SimEvent::ServerEnd(client, serial, process) => self.on_server_end(client, serial, process),
            SimEvent::ClientEnd(client, serial) => self.on_client_end(client, serial),
            SimEvent::RelayTick(conn) => self.on_relay_tick(conn),
            SimEvent::Break(link) => self.break_link(link),
            SimEvent::Lie(liar) => self.on_lie(liar),
            SimEvent::EpochEnds => self.on_epoch_end(),
            SimEvent::Fault => self.on_fault(),
            SimEvent::Repair(repair) => self.on_repair(repair),
            SimEvent::TickConnections(process) => self.on_connections_tick(process),
            SimEvent::PollStop(process, deadline) => self.poll_stop(process, deadline),
            SimEvent::Script(step) => step(self),
            SimEvent::Deadline => {}
        }
    }

    /// Returns the interval between two ticks of a process: at most a quarter of `tickTime`.
    pub fn tick_every(&self) -> Micros {
        TICK_MAX.min(Micros(self.setup.tick.0 / 4))
    }

    /// Returns the process of this server, if it runs.
    pub fn process(&self, slot: Slot) -> Option<Process> {
        let server = &self.servers[slot.0];
        server.running.as_ref().map(|_| Process { slot, incarnation: server.incarnation })
    }

    /// Returns the replica of this server, if it runs.
    pub fn replica(&self, slot: Slot) -> Option<&Replica> {
        self.servers[slot.0].running.as_ref().map(|running| &running.replica)
    }

    /// Returns whether this process still runs.
    pub fn is_current(&self, process: Process) -> bool {
        self.process(process.slot) == Some(process)
    }

    /// Returns the slot of a server of the first ensemble.
    pub fn slot_of(&self, id: ServerId) -> Option<Slot> {
        self.slot_in(0, id)
    }

    /// Returns the server that has the address under which `from` knows `id`.
    pub fn resolve(&self, from: Slot, id: ServerId) -> Option<Slot> {
        let meant = self.slot_in(self.servers[from.0].ensemble, id)?;
        Some(self.network.moved.get(&(from, meant)).copied().unwrap_or(meant))
    }

    /// Returns the slot of a server. A standby knows the members of its source by negative ids.
    fn slot_in(&self, ensemble: usize, id: ServerId) -> Option<Slot> {
        let id = if id.0 < 0 { ServerId(-1 - id.0) } else { id };
        self.servers.iter().position(|server| (server.ensemble, server.id) == (ensemble, id)).map(Slot)
    }

    /// Starts a server that does not run.
    pub fn start(&mut self, slot: Slot) {
        if self.servers[slot.0].running.is_some() {
            return;
        }

        let seed = self.rng.next_u64();
        let now = self.queue.now();
        let opened = self.servers[slot.0].open(&self.setup);
        if opened.as_ref().is_err_and(|err| err.is_full()) && self.servers[slot.0].full_at.is_some() {
            return; // the server stays down until its disk has free space
        }

        let (files, recovered) = match opened {
            Ok(opened) => opened,
            Err(err) => {
                assert!(self.setup.has_histories, "{slot:?} cannot start: {err}");
                self.trace.line(|| format!("{now} {slot:?} cannot start: {err}"));
                self.servers[slot.0].start_error = Some(err.to_string());
                return;
            }
        };
        self.trace
            .line(|| format!("{now} {slot:?} starts: {:?} last {}", recovered.epochs, recovered.last_zxid()));

        self.on_disk_judged(slot, recovered.state.condition);
        self.invariants.on_started(&mut self.observed, slot, &recovered);

        self.servers[slot.0].start(&self.setup, now, seed, files, recovered);
        self.on_membership_judged(slot);
        let process = self.process(slot).expect("it was started");
        self.reconnect_votes(slot);
        self.connect_peers_soon();
        let offset = Micros(self.rng.below(self.tick_every().0));
        self.queue.after(offset, SimEvent::Tick(process));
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
