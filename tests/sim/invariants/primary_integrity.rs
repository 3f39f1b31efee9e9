//! Primary integrity: a primary broadcasts in its epoch only after it has delivered everything committed in earlier ones.
//!
//! In: the moment a server becomes the leader, and each proposal. Out: a panic when it lacks a committed txn.
//!
//! Invariants:
//! * an established leader's log holds every txn of earlier epochs that is committed anywhere.
//!
//! See also: at most one leader in each epoch (`leadership`).

use quorate_base::Zxid;

use super::ServerEvent;
use crate::network::Slot;
use crate::observations::Observations;

/// Checks a proposal or a new leader.
pub fn check(observed: &Observations, slot: Slot, event: &ServerEvent<'_>) {
    if let ServerEvent::Proposed(logged) = event {
        let earlier = observed.last_committed_before(logged.zxid.epoch());
        let needed = observed.count_up_to(earlier);
        let delivered = observed.server(slot).delivered_count;
        // A proposal of the step that established the epoch is seen before that step's summary.
        let is_known = delivered >= needed || observed.server(slot).written.contains(earlier);
        assert!(
            is_known,
            "primary integrity: {slot:?} proposes {} with {delivered} of {needed} txns of earlier epochs",
            logged.zxid
        );
    }

    if let ServerEvent::Stepped(summary, before) = event
        && before.is_none_or(|before| before.status != summary.status)
        && let Some(epoch) = observed.server(slot).leads()
    {
        let earlier = observed.last_committed_before(epoch);
        assert!(
            observed.server(slot).written.contains(earlier) || earlier == Zxid::ZERO,
            "primary integrity: {slot:?} leads epoch {epoch} without the committed {earlier}"
        );
    }
}
