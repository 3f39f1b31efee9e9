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

use crate::facts::{Facts, Logged};
use crate::network::{End, Item, Link, Process, Side, Slot};
use crate::queue::Micros;
use crate::world::{Happening, World};

/// Mean time between two unsolicited packets, or two attempts to connect.
const PAUSE: Micros = Micros::of_ms(60);
/// Mean number of these packets until a liar closes its link.
const LINK_LASTS: u64 = 40;

/// A guest that lies.
pub struct Liar {
    /// Its slot, in which no process runs.
    slot: Slot,
    /// Its link to a member, by number.
    link: Option<usize>,
    /// The epoch that the member announced.
    epoch: Epoch,
    /// Txns that members declared committed, with the hash of those that they sent.
    told: BTreeMap<Zxid, Option<u64>>,
    /// Whether the member has declared it in sync.
    is_level: bool,
    /// Number of times that this happened.
    pub served: u64,
    /// Number of orders to truncate its log.
    pub cuts: u64,
    rng: Rng,
}

impl Liar {
    /// Creates a liar that has not connected yet.
    pub fn new(slot: Slot, seed: u64) -> Liar {
        let (link, epoch, told) = (None, Epoch(0), BTreeMap::new());
        Liar { slot, link, epoch, told, is_level: false, served: 0, cuts: 0, rng: Rng::new(seed) }
    }

    /// Returns the liar's first packet: mostly with its own id, sometimes with that of a member, or of a server that is no
    /// member.
    fn greeting(&mut self, facts: &Facts) -> Packet {
        let ensemble = facts.ensemble();
        let last = facts.last_committed().epoch();
        let strangers = facts.servers.iter().map(|server| server.id).filter(|id| !ensemble.is_voter(*id));
        let strangers: Vec<ServerId> = strangers.collect();
        let id = match self.rng.below(8) {
            0 => ServerId(1 + self.rng.below(3).cast_signed()),
            1..=3 => strangers[self.rng.below(strangers.len() as u64) as usize],
            _ => facts.server(self.slot).id,
        };
        let accepted = match self.rng.below(16) {
            0 => last.next(),
            1 => Epoch::MAX,
            2..=5 => last,
            _ => Epoch(0),
        };
        let mark = Some(QuorateExtension { sessions: Some(SessionId::NONE), ..QuorateExtension::default() });
        Packet::LearnerInfo { observer: true, accepted, id: Some(id), config_version: None, mark }
    }

    /// Returns the position that the liar claims. No honest guest has one of these.
    fn claim(&mut self, facts: &Facts) -> Zxid {
        let newest = facts.proposed.last_key_value().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        let (some, before) = (self.rng.below(400) as u32, Epoch(self.epoch.0.saturating_sub(1)));
        match self.rng.below(9) {
            // Of this epoch: not proposed yet, or not committed.
            0 | 1 => Zxid(newest.0 + 1 + i64::from(some)),
            2 => newest,
            3 => Zxid::new(self.epoch, some),
            4 => Zxid::new(self.epoch.next(), some),
            5 => Zxid::new(before, some),
            6 => Zxid(-i64::from(some)),
            // Of a range that a later leader has truncated.
            _ => {
                let is_cut =
                    |zxid: &Zxid| *zxid < facts.last_committed() && facts.committed_at(*zxid).is_none();
                let cut: Vec<Zxid> = facts.proposed.keys().copied().filter(is_cut).collect();
                let choice = self.rng.below(cut.len().max(1) as u64) as usize;
                cut.get(choice).copied().unwrap_or(Zxid::new(before, u32::MAX))
            }
        }
    }

    /// Returns the liar's replies to a packet.
    fn replies(&mut self, packet: Packet, facts: &Facts) -> Vec<Packet> {
        let newest = facts.proposed.last_key_value().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        match packet {
            Packet::LeaderInfo { epoch, .. } => {
                self.epoch = epoch;
                let current =
                    [None, Some(Epoch(0)), Some(epoch), Some(Epoch::MAX)][self.rng.below(4) as usize];
                vec![Packet::AckEpoch { current, last: self.claim(facts) }]
            }
            Packet::Diff(zxid, _)
            | Packet::Trunc(zxid, _)
            | Packet::Snap { zxid, .. }
            | Packet::Commit(zxid) => {
                self.cuts += u64::from(matches!(packet, Packet::Trunc(..)));
                self.told.entry(zxid).or_insert(None);
                Vec::new()
            }
            Packet::NewLeader { zxid, .. } => vec![Packet::Ack(zxid)],
            Packet::UpToDate => {
                (self.is_level, self.served) = (true, self.served + 1);
                vec![Packet::Ack(newest), Packet::Ack(newest.next())]
            }
            Packet::Inform(proposal) | Packet::InformAndActivate { proposal, .. } => {
                let logged = Logged::new(proposal.zxid, proposal.txn);
                self.told.insert(logged.zxid, Some(logged.hash));
                vec![Packet::Ack(newest)]
            }
            Packet::Ping(zxid) => vec![Packet::Pong { zxid, touched: Vec::new() }],
            _ => Vec::new(),
        }
    }

    /// Checks the txns that members declared committed.
    pub fn check(&self, facts: &Facts) {
        for (zxid, hash) in self.told.iter().filter(|(zxid, _)| zxid.counter() > 0) {
            let committed = facts.committed_at(*zxid).map(|logged| logged.hash);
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
        slot.0.checked_sub(self.setup.servers + self.setup.guests)
    }

    /// Connects a liar, or sends an unsolicited acknowledgement.
    pub fn on_lie(&mut self, liar: usize) {
        let pause = Micros(1 + self.liars[liar].rng.below(2 * PAUSE.0));
        self.queue.after(pause, Happening::Lie(liar));
        let Some(number) = self.liars[liar].link else { return self.connect_liar(liar) };
        if self.liars[liar].rng.below(LINK_LASTS) == 0 {
            self.liars[liar].link = None;
            self.put_on(number, Side::Dialer, Item::End);
            return self.close_end(number, Side::Dialer);
        }
        let newest = self.facts.proposed.last_key_value().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        // An acknowledgement before it is in sync mostly ends the link.
        let is_early = !self.liars[liar].is_level && self.liars[liar].rng.below(8) > 0;
        let sign_of_life = Packet::Pong { zxid: Zxid::NONE, touched: Vec::new() };
        let packet = if is_early { sign_of_life } else { Packet::Ack(newest) };
        self.put_on(number, Side::Dialer, Item::Packet(packet));
    }

    fn connect_liar(&mut self, liar: usize) {
        let from = self.liars[liar].slot;
        let to = Slot(self.liars[liar].rng.below(self.setup.servers as u64) as usize);
        let Some(acceptor) = self.process(to).filter(|_| self.is_both_ways_open(from, to)) else { return };
        let number = self.links.len();
        let running = self.servers[to.0].running.as_mut().expect("its process was just found");
        let link = running.new_link();
        running.links.insert(link, (number, Side::Acceptor));
        let dialing = End { process: Process { slot: from, life: 0 }, link: LinkId(0), open: true };
        self.links.push(Some(Link::new(dialing, End { process: acceptor, link, open: true })));
        (self.liars[liar].link, self.liars[liar].is_level) = (Some(number), false);
        self.step(acceptor, Event::Zab(Input::LinkUp { link, dialed: None }));
        let greeting = self.liars[liar].greeting(&self.facts);
        self.put_on(number, Side::Dialer, Item::Packet(greeting));
    }

    /// Passes a packet, or the end of a link, to a liar.
    pub fn tell_liar(&mut self, liar: usize, number: usize, item: Item) {
        if self.liars[liar].link != Some(number) {
            return;
        }
        match item {
            Item::Packet(packet) => {
                for reply in self.liars[liar].replies(packet, &self.facts) {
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
