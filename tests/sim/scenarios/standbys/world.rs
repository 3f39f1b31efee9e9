//! A world with two ensembles: a source, and three standbys that may become an ensemble of their own.
//!
//! In: a seed, faults. Out: the same servers and files as in `crate::world`, which has only one history.
//!
//! Invariants:
//! * a server that has left the source never connects to it again;
//! * a zxid names one txn, in both ensembles.
//!
//! See also: the clients and their checks (`client`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;

use bytes::Bytes;
use quorate_base::rng::Rng;
use quorate_base::{
    ConnId, EnsembleConfig, LinkId, Millis, Now, ServerId, SourceRecord, Write, WriteSeq, Zxid,
};
use quorate_core::replica::prepare::Switch;
use quorate_core::replica::{ConnectionCore, ConnectionMessage, Effect, Event, Replica, Settings};
use quorate_storage::SimDisk;
use quorate_zab::effects::ServerState;
use quorate_zab::packet::Packet;
use quorate_zab::{Input, PromotionError, PromotionStep};

use super::client::Client;
use crate::files::{EmptyDisk, Files, LogFormat};
use crate::restarts;
use crate::scenarios::setup_of;
use crate::setup::Setup;

pub const SOURCE: [i64; 3] = [1, 2, 3];
pub const STANDBYS: [i64; 3] = [100, 101, 102];
const TICK_MS: u64 = 25;

pub struct World {
    pub now_ms: u64,
    pub rng: Rng,
    pub machines: BTreeMap<i64, Machine>,
    pub clients: Vec<Client>,
    /// The events in flight from one server to another, with the time at which each was sent.
    pub routes: BTreeMap<(i64, i64), VecDeque<(u64, Event)>>,
    /// Routes that pass one event in this many ms; `u64::MAX` for none.
    pub slow_routes: BTreeMap<(i64, i64), u64>,
    /// Both ends of each open link.
    links: BTreeMap<LinkId, [i64; 2]>,
    /// The last number of a link or a connection.
    last_number: u64,
    txns: BTreeMap<Zxid, Bytes>,
    settings: Settings,
}

pub struct Machine {
    pub disk: SimDisk,
    /// The time that a batch of writes takes.
    pub sync_ms: u64,
    pub process: Option<Process>,
    /// Whether its disk has the record that it has left the source.
    has_left: bool,
}

pub struct Process {
    pub replica: Replica,
    files: Files,
    writes: Vec<(WriteSeq, Write)>,
    /// When the pending writes are durable.
    sync_at_ms: u64,
    /// Whether the client port is open.
    serves: bool,
    conns: BTreeMap<ConnId, ConnectionCore>,
    inbox: VecDeque<Event>,
}

pub fn members(ids: [i64; 3]) -> EnsembleConfig {
    EnsembleConfig::parse(&ids.map(|id| Setup::line(ServerId(id))).join("\n")).expect("the lines are valid")
}

impl World {
    /// Starts both ensembles, and waits until all servers serve.
    pub fn new(seed: u64) -> World {
        let mut settings = setup_of(3, seed).settings(ServerId(1));
        (settings.read_only, settings.zab.observer_bytes_max) = (Switch::Off, None);
        settings.zab.sync_limit_ticks = 10;
        settings.timeouts.max = Millis(60_000);
        // With few txns in memory, a server that was down gets a snapshot.
        settings.zab.commit_log_count = if seed.is_multiple_of(2) { 500 } else { 5 };
        settings.snapshots.txns = if seed.is_multiple_of(3) { 50 } else { 100_000 };

        let mut world = World {
            now_ms: 0,
            rng: Rng::new(seed),
            machines: BTreeMap::new(),
            clients: Vec::new(),
            routes: BTreeMap::new(),
            slow_routes: BTreeMap::new(),
            links: BTreeMap::new(),
            last_number: 0,
            txns: BTreeMap::new(),
            settings,
        };

        for id in SOURCE.into_iter().chain(STANDBYS) {
            world.replace_disk(id);
            world.start(id);
        }
        world.wait_until("all servers serve", |world| world.machines.keys().all(|id| world.serves(*id)));
        world
    }

    /// Gives a stopped server an empty disk.
    pub fn replace_disk(&mut self, id: i64) {
        let (disk, sync_ms) = (SimDisk::new(self.rng.next_u64()), 1 + self.rng.below(4));
        self.machines.insert(id, Machine { disk, sync_ms, process: None, has_left: false });
    }

    /// Starts a server unless it runs. A standby always has `quorate.follow`, also after its promotion.
    pub fn start(&mut self, id: i64) {
        let (now, seed, mut settings) = (self.now(), self.rng.next_u64(), self.settings.clone());
        let machine = self.machines.get_mut(&id).expect("a machine");
        if machine.process.is_some() {
            return;
        }

        let is_standby = STANDBYS.contains(&id);
        settings.zab.id = ServerId(id);
        settings.ensemble = members(if is_standby { STANDBYS } else { SOURCE });
        settings.zab.source = is_standby.then(|| members(SOURCE.map(|id| -1 - id)));

        let layout = restarts::layout(ServerId(id), 0);
        let open = || Files::open(&machine.disk, layout.clone(), EmptyDisk::Votes, LogFormat::Exact);
        // The power may fail during the start.
        let opened = open().inspect_err(|_| machine.disk.crash()).or_else(|_| open());
        let (files, recovered) = opened.unwrap_or_else(|error| panic!("recovery: server {id}: {error}"));

        machine.has_left = matches!(recovered.source, Some(SourceRecord::Left(_)));
        let replica = Replica::new(now, settings, recovered, seed).expect("the data is valid");
        let (writes, conns, inbox) = Default::default();
        machine.process =
            Some(Process { replica, files, writes, sync_at_ms: 0, serves: false, conns, inbox });
    }

    /// Cuts the power of a machine.
    pub fn crash(&mut self, id: i64) {
        let machine = self.machines.get_mut(&id).expect("a machine");
        machine.process = None;
        machine.disk.crash();
        self.routes.retain(|(from, to), _| *from != id && *to != id);
        let links: Vec<LinkId> =
            self.links.iter().filter(|(_, ends)| ends.contains(&id)).map(|(link, _)| *link).collect();
        links.into_iter().for_each(|link| self.close_link(id, link));
    }

    /// Stops all traffic between these servers and those.
    pub fn partition(&mut self, these: &[i64], those: &[i64]) {
        for (one, other) in these.iter().flat_map(|one| those.iter().map(move |other| (*one, *other))) {
            self.slow_routes.extend([((one, other), u64::MAX), ((other, one), u64::MAX)]);
        }
    }

    /// Ends all faults of the network, and starts these servers.
    pub fn heal(&mut self, ids: &[i64]) {
        self.slow_routes.clear();
        ids.iter().for_each(|id| self.start(*id));
    }

    pub fn replica(&self, id: i64) -> Option<&Replica> {
        self.machines[&id].process.as_ref().map(|process| &process.replica)
    }

    pub fn serves(&self, id: i64) -> bool {
        self.replica(id).is_some_and(|replica| replica.summary().status.is_serving())
    }

    pub fn is_promoted(&self, id: i64) -> bool {
        self.machines[&id].has_left
    }

    /// Returns the leader among these servers.
    pub fn leader(&self, ids: [i64; 3]) -> Option<i64> {
        let status = |id: &i64| self.replica(*id).map(|replica| replica.summary().status);
        ids.into_iter().find(|id| matches!(status(id), Some(ServerState::Leading(_))))
    }

    /// Takes a step of a promotion as the admin port does: it returns once the step is durable. `None` if the server is down.
    pub fn promote(&mut self, id: i64, step: PromotionStep) -> Option<Result<(), PromotionError>> {
        let now = self.now();
        let effects = match self.process(id)?.replica.promote(now, step) {
            Ok(effects) => effects,
            Err(error) => return Some(Err(error)),
        };
        effects.into_iter().for_each(|effect| self.perform(id, effect));
        self.run_for(self.machines[&id].sync_ms + 1);
        self.replica(id).map(|_| Ok(()))
    }

    /// Runs until a condition holds, which must happen within 30 simulated seconds.
    pub fn wait_until(&mut self, what: &str, condition: impl Fn(&World) -> bool) {
        assert!(
            self.run_until(30_000, condition),
            "liveness: the scenario never reaches the point where {what}"
        );
    }

    /// Returns whether a condition holds within this time.
    pub fn run_until(&mut self, limit_ms: u64, condition: impl Fn(&World) -> bool) -> bool {
        (0..limit_ms).any(|_| {
            self.advance();
            condition(self)
        })
    }

    pub fn run_for(&mut self, span_ms: u64) {
        self.run_until(span_ms, |_| false);
    }

    /// Lets one millisecond pass.
    fn advance(&mut self) {
        self.now_ms += 1;

        // The network delivers a route's events in order, after a random delay.
        for ((from, to), events) in &mut self.routes {
            let count = match self.slow_routes.get(&(*from, *to)) {
                Some(interval) => usize::from(self.now_ms.is_multiple_of(*interval)),
                None if self.rng.below(2) == 0 => 0,
                None => events.len(),
            };
            let arrived = events.drain(..count.min(events.len())).map(|(_, event)| event);
            if let Some(process) = self.machines.get_mut(to).and_then(|machine| machine.process.as_mut()) {
                process.inbox.extend(arrived);
            }
        }

        for id in SOURCE.into_iter().chain(STANDBYS) {
            self.sync_disk(id);
            let (now, is_tick) = (self.now(), (self.now_ms + id.unsigned_abs()).is_multiple_of(TICK_MS));
            let Some(process) = self.process(id) else { continue };
            if is_tick {
                process.inbox.push_back(Event::Tick);
                process.conns.values_mut().for_each(|conn| conn.on_tick(now.mono));
            }
            process.inbox.extend(process.conns.values_mut().flat_map(ConnectionCore::take_events));

            while let Some(process) = self.process(id)
                && let Some(event) = process.inbox.pop_front()
            {
                let effects: Vec<Effect> = process.replica.step(now, event).collect();
                effects.into_iter().for_each(|effect| self.perform(id, effect));
            }
        }

        let mut clients = std::mem::take(&mut self.clients);
        clients.iter_mut().for_each(|client| client.run(self));
        self.clients = clients;
    }

    fn sync_disk(&mut self, id: i64) {
        let now_ms = self.now_ms;
        let Some(process) = self.process(id).filter(|process| process.sync_at_ms <= now_ms) else { return };
        let writes = std::mem::take(&mut process.writes);
        let Some((last, _)) = writes.last() else { return };
        if process.files.write(&writes).is_err() {
            return self.crash(id); // the power has failed in this batch
        }
        process.inbox.push_back(Event::Zab(Input::Synced(*last)));
        if writes.iter().any(|(_, write)| matches!(write, Write::Source(SourceRecord::Left(_)))) {
            self.machines.get_mut(&id).expect("a machine").has_left = true;
        }
    }

    fn perform(&mut self, id: i64, effect: Effect) {
        let (now, sync_at_ms) = (self.now(), self.now_ms + self.machines[&id].sync_ms);
        let Some(process) = self.process(id) else { return };
        match effect {
            Effect::Write(seq, write) => {
                if process.writes.is_empty() {
                    process.sync_at_ms = sync_at_ms;
                }
                process.writes.push((seq, write.clone()));
                if let Write::Append { zxid, txn } = write {
                    assert!(
                        *self.txns.entry(zxid).or_insert(txn.clone()) == txn,
                        "epochs: two txns are {zxid}"
                    );
                }
            }
            Effect::Send(link, packet) => self.send(id, link, vec![packet]),
            Effect::SendAll(links, packets) => {
                links.into_iter().for_each(|link| self.send(id, link, packets.clone()))
            }
            Effect::SendSnapshot(link, image) => {
                self.send(id, link, vec![Packet::Snap { zxid: image.zxid(), body: image.to_body() }]);
            }
            Effect::ReadLog(link, position) => {
                let part = process.files.read_log(position).map_err(|error| error.to_string());
                process.inbox.push_back(Event::Zab(Input::LogRead(link, part)));
            }
            Effect::Vote(to, notification) => {
                if self.is_reachable(id, to.0) {
                    self.put(id, to.0, Event::Zab(Input::Vote(ServerId(id), notification)));
                }
            }
            Effect::Dial(to) => self.dial(id, to),
            Effect::DropLink(link) => self.close_link(id, link),
            Effect::TakeSnapshot(image) => {
                let written = process.files.snapshot(&image).map_err(|error| error.to_string());
                process.inbox.push_back(Event::SnapshotTaken(image.zxid(), written));
            }
            Effect::SendToClient(conn, message) => {
                if let Some(conn) = process.conns.get_mut(&conn) {
                    conn.on_message(now.mono, message);
                }
            }
            Effect::Notify(zxid, conns) => {
                let notified = process.conns.iter_mut().filter(|(conn, _)| conns.contains(conn));
                notified.for_each(|(_, conn)| conn.on_message(now.mono, ConnectionMessage::Notify(zxid)));
            }
            Effect::Status(status) => process.serves = status.is_serving(),
            Effect::DialMaster(_) | Effect::ReadOnly | Effect::Ensemble(_) => {}
            Effect::QuotaExceeded(_) | Effect::EphemeralsDeleted(_) | Effect::TransferFinished(_) => {}
        }
    }

    fn dial(&mut self, from: i64, peer: ServerId) {
        // A standby knows the members of its source by negative ids.
        let to = if peer.0 < 0 { -1 - peer.0 } else { peer.0 };
        assert!(
            peer.0 > 0 || !self.is_promoted(from),
            "fence: the promoted server {from} connects to the source"
        );
        self.last_number += 1;
        let link = LinkId(self.last_number);
        let outcome = if self.is_reachable(from, to) {
            self.links.insert(link, [from, to]);
            self.put(from, to, Event::Zab(Input::LinkUp { link, dialed: None }));
            Input::LinkUp { link, dialed: Some(peer) }
        } else {
            Input::DialFailed(peer)
        };
        self.put(from, from, Event::Zab(outcome));
    }

    fn send(&mut self, from: i64, link: LinkId, packets: Vec<Packet>) {
        if let Some(to) = self.links.get(&link).and_then(|ends| ends.iter().find(|end| **end != from)) {
            self.put(from, *to, Event::Packets(link, packets));
        }
    }

    /// Closes a link. The peer still gets what was sent, and its own queue for the link is dropped.
    fn close_link(&mut self, by: i64, link: LinkId) {
        let Some(peer) = self.links.remove(&link).and_then(|ends| ends.into_iter().find(|end| *end != by))
        else {
            return;
        };
        let is_of_link = |event: &Event| matches!(event, Event::Packets(of, _) if *of == link);
        self.routes.entry((peer, by)).or_default().retain(|(_, event)| !is_of_link(event));
        self.put(by, peer, Event::Zab(Input::LinkDown(link)));
    }

    fn put(&mut self, from: i64, to: i64, event: Event) {
        self.routes.entry((from, to)).or_default().push_back((self.now_ms, event));
    }

    fn is_reachable(&self, from: i64, to: i64) -> bool {
        self.replica(to).is_some() && self.slow_routes.get(&(from, to)) != Some(&u64::MAX)
    }

    /// Opens a client's connection to one of these servers; `None` if that one does not serve.
    pub fn connect(&mut self, servers: &BTreeSet<i64>) -> Option<(i64, ConnId)> {
        let id = *servers.iter().nth(self.rng.below(servers.len() as u64) as usize)?;
        self.last_number += 1;
        let (conn, now) = (ConnId(self.last_number), self.now());
        let process = self.process(id).filter(|process| process.serves)?;
        let core = ConnectionCore::new(now.mono, conn, Ipv4Addr::LOCALHOST.into(), process.replica.service());
        process.conns.insert(conn, core);
        Some((id, conn))
    }

    /// Sends a client's frames, and returns the bytes for it, and whether its connection is still open.
    pub fn exchange(&mut self, (id, conn): (i64, ConnId), frames: Vec<Bytes>) -> (Bytes, bool) {
        let now = self.now().mono;
        let Some(process) = self.process(id) else { return (Bytes::new(), false) };
        let Some(core) = process.conns.get_mut(&conn) else { return (Bytes::new(), false) };
        frames.into_iter().for_each(|frame| core.on_frame(now, frame.slice(4..)));
        let (bytes, is_open) = (core.take_bytes().freeze(), core.closing().is_none() && process.serves);
        if !is_open {
            core.on_disconnect(now);
            process.inbox.extend(core.take_events());
            process.conns.remove(&conn);
        }
        (bytes, is_open)
    }

    fn process(&mut self, id: i64) -> Option<&mut Process> {
        self.machines.get_mut(&id)?.process.as_mut()
    }

    fn now(&self) -> Now {
        Now { mono: Millis(self.now_ms), wall_ms: 1_700_000_000_000 + self.now_ms.cast_signed() }
    }
}
