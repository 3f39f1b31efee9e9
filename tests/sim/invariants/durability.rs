//! Durability: an acked txn is in the durable log of the acker until a leader of a higher epoch replaces it.
//!
//! In: promises of a server, the recovered data of a start, and each new commit. Out: a panic if one of them is wrong.
//!
//! Invariants:
//! * ACK, ACKEPOCH, LEADERINFO and a vote report only what is on the sender's disk;
//! * a start recovers everything durable, and a prefix of the other writes, in their order; a disk with a
//!   damaged file has the same data, but perhaps from an older snapshot on;
//! * a txn is delivered only when a quorum of the effective membership has it on disk, or had it on a disk
//!   that was lost;
//! * no truncation and no snapshot removes a committed txn.
//!
//! See also: replies to clients (`oracle`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_base::{EnsembleConfig, Epoch, LinkId, Recovered, ServerId, Write, Zxid};
use quorate_core::tree::Tree;
use quorate_zab::packet::Packet;
use quorate_zab::vote::{Notification, PeerState};

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::{History, LoggedTxn, Observations};

/// The promises of each server.
#[derive(Default)]
pub struct Durability {
    /// The highest zxid that each server has acked since its start, and that no leader has truncated.
    acked: Vec<Zxid>,
    /// The epoch that the leader of each link announced.
    announced_epochs: BTreeMap<(Slot, LinkId), Epoch>,
}

impl Durability {
    /// Checks a start, a write, a promise or a delivered txn.
    pub fn check(&mut self, observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
        if self.acked.len() <= slot.0 {
            self.acked.resize(observed.servers.len(), Zxid::ZERO);
        }

        match event {
            ServerEvent::Started(recovered) => assert_recovers_durable(observed, slot, recovered),
            ServerEvent::Write(write) => self.on_write(observed, slot, write),
            ServerEvent::Sent(link, packet) => self.on_sent(observed, slot, *link, packet),
            ServerEvent::Voted(notification) => self.on_voted(observed, slot, notification),
            ServerEvent::Delivered(index, logged) if *index == observed.committed.len() => {
                assert_durable_on_quorum(observed, logged)
            }
            ServerEvent::Received(link, Packet::LeaderInfo { epoch, .. }) => {
                self.announced_epochs.insert((slot, *link), *epoch);
            }
            ServerEvent::Stopped => self.announced_epochs.retain(|(of, _), _| *of != slot),
            ServerEvent::Received(..)
            | ServerEvent::Synced(_)
            | ServerEvent::Proposed(_)
            | ServerEvent::Installed(_)
            | ServerEvent::Delivered(..)
            | ServerEvent::Stepped(..) => {}
        }
    }

    /// Forgets the promises of a server whose disk was replaced by an empty one.
    pub fn on_disk_replaced(&mut self, slot: Slot) {
        if let Some(acked) = self.acked.get_mut(slot.0) {
            *acked = Zxid::ZERO;
        }
    }

    /// Checks that a truncation or a snapshot removes only txns that were never committed.
    fn on_write(&mut self, observed: &Observations, slot: Slot, write: &Write) {
        let written = &observed.server(slot).written;
        match write {
            Write::Truncate(to) => {
                let last = observed.last_committed();
                let lost = written.between(*to, last).iter().find(|logged| is_committed(observed, logged));
                assert!(
                    lost.is_none(),
                    "durability: {slot:?} truncates to {to} and loses committed {lost:?}"
                );
                self.acked[slot.0] = self.acked[slot.0].min(*to);
            }

            Write::Replace { zxid, .. } => {
                let last = observed.last_committed();
                let lost = written.between(*zxid, last).iter().find(|logged| is_committed(observed, logged));
                assert!(
                    lost.is_none() || written.is_incomplete,
                    "durability: {slot:?} installs {zxid} and loses committed {lost:?}"
                );
                assert!(
                    written.base <= *zxid || written.is_incomplete,
                    "durability: {slot:?} goes back from {} to a snapshot of {zxid}",
                    written.base
                );
                self.acked[slot.0] = self.acked[slot.0].min(*zxid);
            }
            // The disk has no vote until a leader has filled it, so nothing relies on its acknowledgements.
            Write::State(state) if !state.condition.is_complete() => self.acked[slot.0] = Zxid::ZERO,
            Write::Append { .. }
            | Write::Epochs(_)
            | Write::Ensemble { .. }
            | Write::State(_)
            | Write::Source(_) => {}
        }
    }

    fn on_sent(&mut self, observed: &Observations, slot: Slot, link: LinkId, packet: &Packet) {
        let durable = &observed.server(slot).durable;
        match packet {
            Packet::Ack(zxid) if zxid.counter() == 0 => assert!(
                durable.epochs.current >= zxid.epoch(),
                "durability: {slot:?} acks NEWLEADER of epoch {} on {link}, and {:?} are durable",
                zxid.epoch(),
                durable.epochs
            ),
            Packet::Ack(zxid) => {
                assert!(
                    durable.contains(*zxid),
                    "durability: {slot:?} acks {zxid} on {link}, and its durable log ends at {}",
                    durable.last()
                );
                self.acked[slot.0] = self.acked[slot.0].max(*zxid);
            }
            Packet::AckEpoch { last, .. } | Packet::AckEpochForSnapshot { last, .. } => {
                let is_counted = !matches!(packet, Packet::AckEpoch { current: None, .. });
                let epoch = self.announced_epochs.get(&(slot, link)).copied().unwrap_or_default();
                assert_epoch_durable(slot, "ACKEPOCH", epoch, durable);
                let is_true = *last <= durable.last().max(Zxid::ZERO) && *last >= self.acked[slot.0];
                // A server with an empty disk, which may not vote, reports no zxid.
                let reports_none = *last == Zxid::NONE && self.acked[slot.0] == Zxid::ZERO;
                assert!(
                    is_true || reports_none || !is_counted,
                    "durability: {slot:?} reports {last}: durable {}, acked {}",
                    durable.last(),
                    self.acked[slot.0]
                );
            }
            Packet::LeaderInfo { epoch, .. } => assert_epoch_durable(slot, "LEADERINFO", *epoch, durable),
            _ => {}
        }
    }

    /// Checks that a server which votes for itself reports what is on its disk.
    fn on_voted(&mut self, observed: &Observations, slot: Slot, notification: &Notification) {
        let server = observed.server(slot);
        let vote = &notification.vote;
        if notification.state != PeerState::Looking || vote.leader != server.id {
            return;
        }

        let epoch = Epoch(u32::try_from(vote.epoch).unwrap_or(0));
        assert!(
            epoch <= server.durable.epochs.current,
            "durability: {slot:?} votes with epoch {epoch}, and {:?} are durable",
            server.durable.epochs
        );
        assert!(
            vote.zxid <= server.durable.last().max(Zxid::ZERO)
                && vote.zxid >= self.acked[slot.0].min(vote.zxid),
            "durability: {slot:?} votes with {}: durable {}, acked {}",
            vote.zxid,
            server.durable.last(),
            self.acked[slot.0]
        );
    }
}

fn assert_epoch_durable(slot: Slot, packet: &str, epoch: Epoch, durable: &History) {
    assert!(
        durable.epochs.accepted >= epoch,
        "durability: {slot:?} sends {packet} of epoch {epoch}, and {:?} are durable",
        durable.epochs
    );
}

fn is_committed(observed: &Observations, logged: &LoggedTxn) -> bool {
    let index = observed.count_up_to(logged.zxid);
    index.checked_sub(1).is_some_and(|index| observed.committed[index].logged == *logged)
}

/// Checks that a txn is on the disks of a quorum of the effective membership; a reconfig also needs a quorum of the new
/// one.
fn assert_durable_on_quorum(observed: &Observations, logged: &LoggedTxn) {
    let holders: BTreeSet<ServerId> = observed
        .servers
        .iter()
        .filter(|server| {
            let contains =
                |history: &History| history.base >= logged.zxid || history.find(logged.zxid) == Some(logged);
            contains(&server.durable) || contains(&server.lost)
        })
        .map(|server| server.id)
        .collect();

    let needed = [Some(observed.ensemble_before(logged.zxid).clone()), logged.ensemble()];
    for ensemble in needed.into_iter().flatten() {
        assert!(
            is_majority(&ensemble, &holders),
            "durability: {} is committed and only on the disks of {holders:?}, members {}",
            logged.zxid,
            ensemble.lines().join(" ")
        );
    }
}

/// Returns whether these servers are a majority. The crate's function is not used, because it is under test. These runs
/// have no groups and no weights.
fn is_majority(ensemble: &EnsembleConfig, holders: &BTreeSet<ServerId>) -> bool {
    let voters = ensemble.voters().count();
    let holding = ensemble.voters().filter(|voter| holders.contains(&voter.id)).count();
    2 * holding > voters
}

/// Checks that a start recovers the durable history, followed by a prefix of the writes that were not reported as
/// synced.
fn assert_recovers_durable(observed: &Observations, slot: Slot, recovered: &Recovered<Tree>) {
    let server = observed.server(slot);
    let mut model = server.durable.clone();
    let history = beyond_snapshot(observed, slot, recovered, model.base);
    if matches_history(&model, recovered, history) {
        return;
    }

    // The crash may have kept any prefix of the unsynced writes.
    for (_, write) in &server.unsynced {
        model.apply(write);
        let history = beyond_snapshot(observed, slot, recovered, model.base);
        if matches_history(&model, recovered, history) {
            return;
        }
    }

    if !recovered.state.condition.is_complete() {
        return; // the server reports the missing data, and has no vote
    }
    panic!(
        "durability: {slot:?} starts with {:?}, last {}, snapshot {:?}; durable were {:?}, last {}, base {}, and {} \
         writes were not synced, up to {}",
        recovered.epochs,
        recovered.last_zxid(),
        recovered.snapshot.as_ref().map(|snapshot| snapshot.zxid),
        server.durable.epochs,
        server.durable.last(),
        server.durable.base,
        server.unsynced.len(),
        server.written.last()
    );
}

/// Returns the recovered txns after the model's snapshot. Only a damaged disk may have earlier ones, which must be
/// those that were committed; otherwise returns `None`.
fn beyond_snapshot<'a>(
    observed: &Observations,
    slot: Slot,
    recovered: &'a Recovered<Tree>,
    base: Zxid,
) -> Option<&'a [(Zxid, Bytes)]> {
    let from = recovered.snapshot.as_ref().map_or(Zxid::ZERO, |snapshot| snapshot.zxid);
    if from >= base {
        return Some(&recovered.txns);
    }
    let (covered, beyond) =
        recovered.txns.split_at(recovered.txns.partition_point(|(zxid, _)| *zxid <= base));
    let committed = &observed.committed[observed.count_up_to(from)..observed.count_up_to(base)];
    let is_same = covered.len() == committed.len()
        && covered.iter().zip(committed).all(|((_, txn), committed)| *txn == committed.logged.txn);
    (observed.server(slot).is_damaged && is_same).then_some(beyond)
}

fn matches_history(model: &History, recovered: &Recovered<Tree>, history: Option<&[(Zxid, Bytes)]>) -> bool {
    let Some(txns) = history else { return false };
    let base = recovered.snapshot.as_ref().map_or(Zxid::ZERO, |snapshot| snapshot.zxid).max(model.base);
    let last = recovered.last_zxid().max(Zxid::ZERO);
    // A log with a txn of an epoch has the epoch's initial history, so a start corrects an epoch file that is
    // behind.
    let current = model.epochs.current.max(last.epoch());
    let accepted = model.epochs.accepted.max(current);
    last == model.last().max(base)
        && recovered.epochs.current == current
        && recovered.epochs.accepted == accepted
        && model.between(base, last).len() == txns.len()
        && txns
            .iter()
            .zip(model.between(base, last))
            .all(|((zxid, txn), logged)| *zxid == logged.zxid && *txn == logged.txn)
}
