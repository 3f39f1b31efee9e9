//! Invariants that are checked after every step, one in each file, named as in the literature on Zab.
//!
//! In: an action of a server ([`ServerEvent`]), and everything observed before it ([`Observations`]). Out: a panic if an invariant is
//! violated.
//!
//! Invariants:
//! * an invariant uses the effects of a server and its summary, never its internal state;
//! * a check costs no more than the step that it checks.
//!
//! See also: replies to clients (`oracle`), recording (`observations`).

pub mod agreement;
pub mod compatibility;
pub mod digests;
pub mod dropped_zxids;
pub mod durability;
pub mod ephemerals;
pub mod epoch_order;
pub mod global_primary_order;
pub mod histories;
pub mod integrity;
pub mod leadership;
pub mod leases;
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

use crate::network::Slot;
use crate::observations::{LoggedTxn, Observations, ServerSummary, chain};
use crate::setup::Setup;

/// An action of a server.
#[derive(Clone, Copy, Debug)]
pub enum ServerEvent<'a> {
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
    Received(LinkId, &'a Packet),
    /// The server sends a notification.
    Voted(&'a Notification),
    /// The server proposes this txn as primary.
    Proposed(&'a LoggedTxn),
    /// The server's tree was replaced by a snapshot of this zxid.
    Installed(Zxid),
    /// The server delivers this txn, which has this position in the committed history.
    Delivered(usize, &'a LoggedTxn),
    /// The server's summary after a step, and the one before, which is `None` at its start.
    Stepped(&'a ServerSummary, Option<&'a ServerSummary>),
}

/// All invariants, with their state.
#[derive(Default)]
pub struct Invariants {
    /// At most one leader in an epoch.
    pub leadership: leadership::Leadership,
    /// The heartbeats of sessions.
    pub sessions: sessions::Sessions,
    /// The digests of all trees.
    pub digests: digests::Digests,
    /// In a run with several histories, the checks that replace those of one history.
    pub histories: Option<histories::Histories>,
    /// The zxids that clients can have seen, and those that count as dropped.
    pub dropped_zxids: dropped_zxids::ShownZxids,
    epoch_order: epoch_order::EpochOrder,
    durability: durability::Durability,
    pub messages: messages::Messages,
    compatibility: compatibility::Compatibility,
    lent_sessions: lent_sessions::LentSessions,
    readiness: readiness::Readiness,
}

impl Invariants {
    pub fn new(setup: &Setup) -> Invariants {
        let histories = setup.has_histories.then(|| histories::Histories::new(setup.servers));
        let dropped_zxids = dropped_zxids::ShownZxids::new(setup);
        Invariants { histories, dropped_zxids, ..Invariants::default() }
    }

    /// Checks an action of a server. `observed` has everything before it.
    pub fn check(&mut self, observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
        self.messages.check(slot, event);
        self.compatibility.check(slot, event);
        self.dropped_zxids.check(slot, event);
        if let Some(histories) = &mut self.histories {
            return histories.check(observed, slot, event);
        }

        self.leadership.check(observed, slot, event);
        self.epoch_order.check(observed, slot, event);
        prefix_consistency::check(observed, slot, event);
        integrity::check(observed, slot, event);
        agreement::check(observed, slot, event);
        total_order::check(observed, slot, event);
        local_primary_order::check(observed, slot, event);
        global_primary_order::check(observed, slot, event);
        primary_integrity::check(observed, slot, event);
        self.durability.check(observed, slot, event);
        self.digests.check(observed, slot, event);
        self.lent_sessions.check(slot, event);
        self.readiness.check(slot, event);
    }

    /// Records a start and checks it.
    pub fn on_started(&mut self, observed: &mut Observations, slot: Slot, recovered: &Recovered<Tree>) {
        self.check(observed, slot, &ServerEvent::Started(recovered));
        observed.on_started(slot, recovered);
    }

    /// Records the end of a process.
    pub fn on_stopped(&mut self, observed: &mut Observations, slot: Slot) {
        self.check(observed, slot, &ServerEvent::Stopped);
        observed.on_stopped(slot);
    }

    /// Records that a server's disk was replaced by an empty one.
    pub fn on_disk_replaced(&mut self, observed: &mut Observations, slot: Slot) {
        self.durability.on_disk_replaced(slot);
        observed.on_disk_replaced(slot);
    }

    /// Records a write and checks it. `summary` is the one after the step that began the write.
    pub fn on_write(
        &mut self,
        observed: &mut Observations,
        slot: Slot,
        summary: &ServerSummary,
        seq: WriteSeq,
        write: &Write,
    ) {
        self.check(observed, slot, &ServerEvent::Write(write));
        if let Write::Append { zxid, txn } = write {
            let logged = LoggedTxn::new(*zxid, txn.clone());
            let leads = |summary: &ServerSummary| summary.status == ServerState::Leading(zxid.epoch());
            let led = observed.server(slot).summary.as_ref().is_some_and(leads);
            if led || leads(summary) {
                self.check(observed, slot, &ServerEvent::Proposed(&logged));
                observed.propose(slot, &logged, summary.delivered);
            }
        }
        observed.on_write(slot, seq, write);
    }

    /// Records that writes are durable and checks it.
    pub fn on_synced(&mut self, observed: &mut Observations, slot: Slot, seq: WriteSeq) {
        let before = observed.server(slot).durable.epochs;
        observed.on_synced(slot, seq);
        self.check(observed, slot, &ServerEvent::Synced(before));
    }

    /// Records the summary after a step, and the txns that the step delivered.
    pub fn on_stepped(&mut self, observed: &mut Observations, slot: Slot, summary: &ServerSummary) {
        let before = observed.server(slot).summary;
        if before.as_ref() == Some(summary) {
            return;
        }
        if self.histories.is_none() && before.map(|before| before.delivered) != Some(summary.delivered) {
            self.on_delivered(observed, slot, summary.delivered);
        }
        observed.servers[slot.0].summary = Some(*summary);
        self.check(observed, slot, &ServerEvent::Stepped(summary, before.as_ref()));
    }

    fn on_delivered(&mut self, observed: &mut Observations, slot: Slot, to: Zxid) {
        let server = observed.server(slot);
        let base = server.written.base;
        let mut from = server.delivered();
        let (mut count, mut hash) = (server.delivered_count, server.delivered_hash);

        // A leader may replace a history that lacks txns by an earlier snapshot.
        if from < base || to < from {
            self.check(observed, slot, &ServerEvent::Installed(base));
            count = observed.count_up_to(base);
            hash = observed.prefix_hash(count);
            from = base;
        }

        // The first server to deliver a txn commits it; every other one is compared with it.
        let txns = observed.server(slot).written.between(from, to).to_vec();
        for logged in &txns {
            self.check(observed, slot, &ServerEvent::Delivered(count, logged));
            if count == observed.committed.len() {
                observed.commit(slot, logged);
            }
            count += 1;
            hash = chain(hash, logged);
            observed.on_delivered(slot, count, hash);
        }
        observed.on_delivered(slot, count, hash);
    }
}
