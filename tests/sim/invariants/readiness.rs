//! Readiness: a learner serves clients only once it is in sync with the member from which it learns.
//!
//! In: packets that a learner gets, and its status. Out: a panic if it serves before it has delivered the txns that it
//! lacked.
//!
//! Invariants:
//! * the first ping with a zxid after UPTODATE has that of the last txn that the learner lacked.
//!
//! See also: the checks that the member itself is in sync (`prefix_consistency`, `durability`).

use std::collections::BTreeMap;

use quorate_base::Zxid;
use quorate_zab::effects::ServerState;
use quorate_zab::packet::Packet;

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::ServerSummary;

/// The state of a learner's synchronization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SyncState {
    /// UPTODATE has arrived.
    UpToDate,
    /// A ping had the zxid of the last txn that the learner lacks.
    CatchingUp(Zxid),
}

/// The synchronization of each learner; none before UPTODATE.
#[derive(Default)]
pub struct Readiness(BTreeMap<Slot, SyncState>);

impl Readiness {
    /// Checks a packet or a new summary.
    pub fn check(&mut self, slot: Slot, event: &ServerEvent<'_>) {
        match event {
            ServerEvent::Stopped | ServerEvent::Sent(_, Packet::LearnerInfo { .. }) => {
                self.0.remove(&slot);
            }
            ServerEvent::Received(_, Packet::UpToDate) => drop(self.0.insert(slot, SyncState::UpToDate)),
            ServerEvent::Received(_, Packet::Ping(zxid))
                if *zxid != Zxid::NONE && self.0.get(&slot) == Some(&SyncState::UpToDate) =>
            {
                self.0.insert(slot, SyncState::CatchingUp(*zxid));
            }
            ServerEvent::Stepped(summary, before) if serves(summary) && !before.is_some_and(serves) => {
                let found = self.0.get(&slot);
                let is_ready = matches!(found, Some(SyncState::CatchingUp(last)) if summary.delivered >= *last || last.counter() == 0);
                assert!(
                    is_ready,
                    "readiness: {slot:?} serves with {}, and its synchronization is {found:?}",
                    summary.delivered
                );
            }
            _ => {}
        }
    }
}

fn serves(summary: &ServerSummary) -> bool {
    matches!(summary.status, ServerState::Following(..) | ServerState::Observing(..))
}
