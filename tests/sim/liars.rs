//! Guests that lie about their position, and acknowledge txns that they never got.
//!
//! In: packets of the members that serve them. Out: packets of the quorum protocol, and the txns that members declared
//! committed.
//!
//! Invariants:
//! * a liar has no data and no clients, so that it can harm only members;
//! * at the end of a run, each txn that a member declared committed is in the committed history.
//!
//! See also: honest guests, which are servers like any other (`server`).

use std::collections::BTreeMap;

use quorate_base::rng::Rng;
use quorate_base::{Epoch, LinkId, ServerId, SessionId, Zxid};
use quorate_core::replica::Event;
use quorate_zab::Input;
use quorate_zab::packet::{Packet, QuorateExtension};

use crate::network::{End, Item, Link, Port, Process, Side, Slot};
use crate::observations::{LoggedTxn, Observations};
use crate::queue::Micros;
use crate::world::{SimEvent, World};

/// Mean time between two unsolicited packets, or two attempts to connect.
const PAUSE: Micros = Micros::of_ms(60);
/// Mean number of these packets until a liar closes its link.
const LINK_PACKETS: u64 = 40;

/// A guest that lies.
pub struct Liar {
    /// Its slot, in which no process runs.
    slot: Slot,
    /// Its link to a member, by number.
    link: Option<usize>,
    /// The epoch that the member announced.
    epoch: Epoch,
    /// Txns that members declared committed, with the hash of those that they sent.
    declared: BTreeMap<Zxid, Option<u64>>,
    /// Whether the member has declared it in sync.
    is_in_sync: bool,
    /// Number of times that this happened.
    pub served: u64,
    /// Number of TRUNC packets that it has received.
    pub truncations: u64,
    rng: Rng,
}

impl Liar {
    /// Creates a liar that has not connected yet.
    pub fn new(slot: Slot, seed: u64) -> Liar {
        let (link, epoch, declared) = (None, Epoch(0), BTreeMap::new());
        Liar {
            slot,
            link,
            epoch,
            declared,
            is_in_sync: false,
            served: 0,
            truncations: 0,
            rng: Rng::new(seed),
        }
    }

    /// Returns the liar's first packet: mostly with its own id, sometimes with that of a member, or of a server that is no
    /// member.
    fn learner_info(&mut self, observed: &Observations) -> Packet {
        let ensemble = observed.ensemble();
        let last = observed.last_committed().epoch();
        let non_voters = observed.servers.iter().map(|server| server.id).filter(|id| !ensemble.is_voter(*id));
        let non_voters: Vec<ServerId> = non_voters.collect();

        let id = match self.rng.below(8) {
            0 => ServerId(1 + self.rng.below(3).cast_signed()),
            1..=3 => non_voters[self.rng.below(non_voters.len() as u64) as usize],
            _ => observed.server(self.slot).id,
        };
        let accepted = match self.rng.below(16) {
            0 => last.next(),
            1 => Epoch::MAX,
            2..=5 => last,
            _ => Epoch(0),
        };

        let mark = Some(Box::new(QuorateExtension {
            sessions: Some(SessionId::NONE),
            ..QuorateExtension::default()
        }));
        Packet::LearnerInfo { observer: true, accepted, id: Some(id), config_version: None, mark }
    }

    /// Returns the position that the liar claims. No honest guest has one of these.
    fn claimed_zxid(&mut self, observed: &Observations) -> Zxid {
        let newest = observed.proposed.last_key_value().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        let (offset, before) = (self.rng.below(400) as u32, Epoch(self.epoch.0.saturating_sub(1)));
        match self.rng.below(9) {
            // Of this epoch: not proposed yet, or not committed.
            0 | 1 => Zxid(newest.0 + 1 + i64::from(offset)),
            2 => newest,
            3 => Zxid::new(self.epoch, offset),
            4 => Zxid::new(self.epoch.next(), offset),
            5 => Zxid::new(before, offset),
            6 => Zxid(-i64::from(offset)),
            // Of a range that a later leader has truncated.
            _ => {
                let is_truncated =
                    |zxid: &Zxid| *zxid < observed.last_committed() && observed.committed_at(*zxid).is_none();
                let truncated: Vec<Zxid> = observed.proposed.keys().copied().filter(is_truncated).collect();
                let choice = self.rng.below(truncated.len().max(1) as u64) as usize;
                truncated.get(choice).copied().unwrap_or(Zxid::new(before, u32::MAX))
            }
        }
    }

    /// Returns the liar's replies to a packet.
    fn replies(&mut self, packet: Packet, observed: &Observations) -> Vec<Packet> {
        let newest = observed.proposed.last_key_value().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        match packet {
            Packet::LeaderInfo { epoch, .. } => {
                self.epoch = epoch;
                let current =
                    [None, Some(Epoch(0)), Some(epoch), Some(Epoch::MAX)][self.rng.below(4) as usize];
                vec![Packet::AckEpoch { current, last: self.claimed_zxid(observed) }]
            }
            Packet::Diff(zxid, _)
            | Packet::Trunc(zxid, _)
            | Packet::Snap { zxid, .. }
            | Packet::Commit(zxid) => {
                self.truncations += u64::from(matches!(packet, Packet::Trunc(..)));
                self.declared.entry(zxid).or_insert(None);
                Vec::new()
            }
            Packet::NewLeader { zxid, .. } => vec![Packet::Ack(zxid)],
            Packet::UpToDate => {
                (self.is_in_sync, self.served) = (true, self.served + 1);
                vec![Packet::Ack(newest), Packet::Ack(newest.next())]
            }
            Packet::Inform(proposal) | Packet::InformAndActivate { proposal, .. } => {
                let logged = LoggedTxn::new(proposal.zxid, proposal.txn);
                self.declared.insert(logged.zxid, Some(logged.hash));
                vec![Packet::Ack(newest)]
            }
            Packet::Ping(zxid) => vec![Packet::Pong { zxid, touched: Vec::new() }],
            _ => Vec::new(),
        }
    }

    /// Checks the txns that members declared committed.
    pub fn check(&self, observed: &Observations) {
        for (zxid, hash) in self.declared.iter().filter(|(zxid, _)| zxid.counter() > 0) {
            let committed = observed.committed_at(*zxid).map(|logged| logged.hash);
            let is_true = committed.is_some() && hash.is_none_or(|hash| committed == Some(hash));
            assert!(
                is_true,
                "agreement: {zxid} was declared committed to a guest, and it is not: {committed:?}"
            );
        }
    }
}

impl World {
    /// Returns the liar in this slot; `None` for a server.
    pub fn liar_at(&self, slot: Slot) -> Option<usize> {
        slot.0.checked_sub(self.setup.servers + self.setup.guests).filter(|liar| *liar < self.setup.liars)
    }

    /// Connects a liar, or sends an unsolicited acknowledgement.
    pub fn on_lie(&mut self, liar: usize) {
        let pause = Micros(1 + self.liars[liar].rng.below(2 * PAUSE.0));
        self.queue.after(pause, SimEvent::Lie(liar));
        let Some(number) = self.liars[liar].link else { return self.connect_liar(liar) };
        if self.liars[liar].rng.below(LINK_PACKETS) == 0 {
            self.liars[liar].link = None;
            self.put_on(number, Side::Dialer, Item::End);
            return self.close_end(number, Side::Dialer);
        }

        let newest = self.observed.proposed.last_key_value().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        // An acknowledgement before it is in sync mostly ends the link.
        let is_early = !self.liars[liar].is_in_sync && self.liars[liar].rng.below(8) > 0;
        let heartbeat = Packet::Pong { zxid: Zxid::NONE, touched: Vec::new() };
        let packet = if is_early { heartbeat } else { Packet::Ack(newest) };
        self.put_on(number, Side::Dialer, Item::Packet(packet));
    }

    fn connect_liar(&mut self, liar: usize) {
        let from = self.liars[liar].slot;
        let to = Slot(self.liars[liar].rng.below(self.setup.servers as u64) as usize);
        let Some(acceptor) = self.process(to).filter(|_| self.can_connect(from, to)) else { return };

        let number = self.links.len();
        let running = self.servers[to.0].running.as_mut().expect("its process was just found");
        let link = running.new_link();
        running.links.insert(link, (number, Side::Acceptor));
        let dialing = End { process: Process { slot: from, incarnation: 0 }, link: LinkId(0), open: true };
        self.links.push(Some(Link::new(dialing, End { process: acceptor, link, open: true }, Port::Quorum)));
        (self.liars[liar].link, self.liars[liar].is_in_sync) = (Some(number), false);

        self.step(acceptor, Event::Zab(Input::LinkUp { link, dialed: None }));
        let learner_info = self.liars[liar].learner_info(&self.observed);
        self.put_on(number, Side::Dialer, Item::Packet(learner_info));
    }

    /// Passes a packet, or the end of a link, to a liar.
    pub fn deliver_to_liar(&mut self, liar: usize, number: usize, item: Item) {
        if self.liars[liar].link != Some(number) {
            return;
        }
        match item {
            Item::Packet(packet) => {
                for reply in self.liars[liar].replies(packet, &self.observed) {
                    self.put_on(number, Side::Dialer, Item::Packet(reply));
                }
            }
            Item::End => {
                self.liars[liar].link = None;
                self.close_end(number, Side::Dialer);
            }
        }
    }
}
