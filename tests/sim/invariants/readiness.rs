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

use super::Seen;
use crate::facts::Picture;
use crate::network::Slot;

/// The state of a learner's synchronization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sync {
    /// UPTODATE has arrived.
    Welcome,
    /// A ping had the zxid of the last txn that the learner lacks.
    Owed(Zxid),
}

/// The synchronization of each learner; none before UPTODATE.
#[derive(Default)]
pub struct Readiness(BTreeMap<Slot, Sync>);

impl Readiness {
    /// Checks a new picture.
    pub fn check(&mut self, slot: Slot, seen: &Seen<'_>) {
        match seen {
            Seen::Stopped | Seen::Sent(_, Packet::LearnerInfo { .. }) => drop(self.0.remove(&slot)),
            Seen::Got(_, Packet::UpToDate) => drop(self.0.insert(slot, Sync::Welcome)),
            Seen::Got(_, Packet::Ping(zxid))
                if *zxid != Zxid::NONE && self.0.get(&slot) == Some(&Sync::Welcome) =>
            {
                self.0.insert(slot, Sync::Owed(*zxid));
            }
            Seen::Stepped(picture, before) if serves(picture) && !before.is_some_and(serves) => {
                let found = self.0.get(&slot);
                let is_ready = matches!(found, Some(Sync::Owed(last)) if picture.delivered >= *last || last.counter() == 0);
                assert!(
                    is_ready,
                    "readiness: {slot:?} serves with {}, and its synchronization is {found:?}",
                    picture.delivered
                );
            }
            _ => {}
        }
    }
}

fn serves(picture: &Picture) -> bool {
    matches!(picture.status, ServerState::Following(..) | ServerState::Observing(..))
}
