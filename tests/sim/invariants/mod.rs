//! Invariants that are checked after every step, one in each file, with the names of the protocol's specification.
//!
//! In: an action of a server ([`Seen`]), and everything observed before it ([`Facts`]). Out: a panic if an invariant is
//! violated.
//!
//! Invariants:
//! * an invariant uses the effects of a server and its picture, never its internal state;
//! * a check costs no more than the step that it checks.
//!
//! See also: replies to clients (`oracle`), recording (`facts`).

pub mod agreement;
pub mod digests;
pub mod durability;
pub mod ephemerals;
pub mod epoch_order;
pub mod global_primary_order;
pub mod integrity;
pub mod leadership;
pub mod lent_sessions;
pub mod local_primary_order;
pub mod local_sessions;
pub mod messages;
pub mod prefix_consistency;
pub mod primary_integrity;
pub mod quotas;
pub mod readiness;
pub mod reaping;
pub mod sessions;
pub mod total_order;
pub mod watch_events;
pub mod watches;

use quorate_base::{Epochs, LinkId, Recovered, Write, WriteSeq, Zxid};
use quorate_core::tree::Tree;
use quorate_zab::effects::ServerState;
use quorate_zab::packet::Packet;
use quorate_zab::vote::Notification;

use crate::facts::{Facts, Logged, Picture, chain};
use crate::network::Slot;

/// An action of a server.
#[derive(Clone, Copy, Debug)]
pub enum Seen<'a> {
    /// The server started with this data.
    Started(&'a Recovered<Tree>),
    /// The server's process ended.
    Stopped,
    /// The server begins a write.
    Write(&'a Write),
    /// The server's writes became durable; these were its durable epochs before.
    Synced(Epochs),
    /// The server sends a packet on a link.
    Sent(LinkId, &'a Packet),
    /// The server receives a packet on a link.
    Got(LinkId, &'a Packet),
    /// The server sends a notification.
    Voted(&'a Notification),
    /// The server proposes this txn as primary.
    Proposed(&'a Logged),
    /// The server's tree was replaced by a snapshot of this zxid.
    Installed(Zxid),
    /// The server delivers this txn, which has this position in the committed history.
    Delivered(usize, &'a Logged),
    /// The server's picture after a step, and the one before, which is `None` at its start.
    Stepped(&'a Picture, Option<&'a Picture>),
}

/// All invariants, with their state.
#[derive(Default)]
pub struct Invariants {
    /// At most one leader in an epoch.
    pub leadership: leadership::Leadership,
    /// The signs of life of sessions.
    pub sessions: sessions::Sessions,
    /// The digests of all trees.
    pub digests: digests::Digests,
    epoch_order: epoch_order::EpochOrder,
    durability: durability::Durability,
    messages: messages::Messages,
    lent_sessions: lent_sessions::LentSessions,
    readiness: readiness::Readiness,
}

impl Invariants {
    /// Checks an action of a server. `facts` has everything before it.
    pub fn check(&mut self, facts: &Facts, slot: Slot, seen: &Seen<'_>) {
        self.leadership.check(facts, slot, seen);
        self.epoch_order.check(facts, slot, seen);
        prefix_consistency::check(facts, slot, seen);
        integrity::check(facts, slot, seen);
        agreement::check(facts, slot, seen);
        total_order::check(facts, slot, seen);
        local_primary_order::check(facts, slot, seen);
        global_primary_order::check(facts, slot, seen);
        primary_integrity::check(facts, slot, seen);
        self.durability.check(facts, slot, seen);
        self.digests.check(facts, slot, seen);
        self.messages.check(slot, seen);
        self.lent_sessions.check(slot, seen);
        self.readiness.check(slot, seen);
    }

    /// Records a start and checks it.
    pub fn on_started(&mut self, facts: &mut Facts, slot: Slot, recovered: &Recovered<Tree>) {
        self.check(facts, slot, &Seen::Started(recovered));
        facts.on_started(slot, recovered);
    }

    /// Records the end of a process.
    pub fn on_stopped(&mut self, facts: &mut Facts, slot: Slot) {
        self.check(facts, slot, &Seen::Stopped);
        facts.on_stopped(slot);
    }

    /// Records that a server's disk was replaced by an empty one.
    pub fn on_disk_replaced(&mut self, facts: &mut Facts, slot: Slot) {
        self.durability.on_disk_replaced(slot);
        facts.on_disk_replaced(slot);
    }

    /// Records a write and checks it. `picture` is the one after the step that began the write.
    pub fn on_write(
        &mut self,
        facts: &mut Facts,
        slot: Slot,
        picture: &Picture,
        seq: WriteSeq,
        write: &Write,
    ) {
        self.check(facts, slot, &Seen::Write(write));
        if let Write::Append { zxid, txn } = write {
            let logged = Logged::new(*zxid, txn.clone());
            let leads = |picture: &Picture| picture.status == ServerState::Leading(zxid.epoch());
            let led = facts.server(slot).picture.as_ref().is_some_and(leads);
            if led || leads(picture) {
                self.check(facts, slot, &Seen::Proposed(&logged));
                facts.propose(slot, &logged, picture.delivered);
            }
        }
        facts.on_write(slot, seq, write);
    }

    /// Records that writes are durable and checks it.
    pub fn on_synced(&mut self, facts: &mut Facts, slot: Slot, seq: WriteSeq) {
        let before = facts.server(slot).durable.epochs;
        facts.on_synced(slot, seq);
        self.check(facts, slot, &Seen::Synced(before));
    }

    /// Records the picture after a step, and what was delivered with it.
    pub fn on_stepped(&mut self, facts: &mut Facts, slot: Slot, picture: &Picture) {
        let before = facts.server(slot).picture;
        if before.as_ref() == Some(picture) {
            return;
        }
        if before.map(|before| before.delivered) != Some(picture.delivered) {
            self.on_delivered(facts, slot, picture.delivered);
        }
        facts.servers[slot.0].picture = Some(*picture);
        self.check(facts, slot, &Seen::Stepped(picture, before.as_ref()));
    }

    fn on_delivered(&mut self, facts: &mut Facts, slot: Slot, to: Zxid) {
        let server = facts.server(slot);
        let base = server.written.base;
        let mut from = server.delivered();
        let (mut count, mut hash) = (server.delivered_count, server.delivered_hash);
        // A leader may replace a history that lacks txns by an earlier snapshot.
        if from < base || to < from {
            self.check(facts, slot, &Seen::Installed(base));
            count = facts.count_up_to(base);
            hash = facts.prefix_hash(count);
            from = base;
        }
        let txns = facts.server(slot).written.between(from, to).to_vec();
        for logged in &txns {
            self.check(facts, slot, &Seen::Delivered(count, logged));
            if count == facts.committed.len() {
                facts.commit(slot, logged);
            }
            count += 1;
            hash = chain(hash, logged);
            facts.on_delivered(slot, count, hash);
        }
        facts.on_delivered(slot, count, hash);
    }
}
