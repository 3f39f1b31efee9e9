//! Decides when a server is at rest, and need not keep a long run of txns in memory for learners.
//!
//! Invariants:
//! * a wrong decision costs a learner a snapshot instead of a DIFF, and never a txn.
//!
//! See also: releasing the txns (`log_tail`).

use quorate_base::{Millis, Zxid};

/// Time without a txn after which a server is at rest. A connected learner needs far less to receive the last one.
const REST_AFTER: Millis = Millis(3_000);
/// How long a lost observer is expected back: enough for a reboot. No membership shows that a guest or standby is absent.
const OBSERVER_AWAITED: Millis = Millis(600_000);

/// The learners that may ask a server for txns that it has delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TxnDemand {
    /// None that the server knows of.
    Nobody,
    /// A voter is absent or behind, or an election may show that one is.
    Voters,
    /// It feeds observers, guests or standbys, which acknowledge no txns.
    Observers,
}

/// The time since the last txn, and since the last demand for txns.
#[derive(Debug, Default)]
pub(crate) struct RestTimer {
    last: Zxid,
    /// `None` once the rest has begun.
    due: Option<Millis>,
}

impl RestTimer {
    /// Records the end of the log and the demand. Returns `true` once at the start of each rest.
    pub(crate) fn poll(&mut self, now: Millis, last: Zxid, demand: TxnDemand) -> bool {
        let has_new_txn = std::mem::replace(&mut self.last, last) != last;
        let delay = match demand {
            TxnDemand::Nobody => has_new_txn.then_some(REST_AFTER),
            TxnDemand::Voters => Some(REST_AFTER),
            TxnDemand::Observers => Some(OBSERVER_AWAITED),
        };
        self.due = self.due.max(delay.map(|delay| now + delay));
        self.due.take_if(|due| now >= *due).is_some()
    }

    pub(crate) fn is_at_rest(&self) -> bool {
        self.due.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rest_begins_once_after_the_last_txn_or_demand() {
        let rests = |last_txn_s: u64, first_demand| {
            let mut timer = RestTimer::default();
            let seconds = (0..1_000).filter(|second| {
                let demand = if *second <= 20 { first_demand } else { TxnDemand::Nobody };
                timer.poll(Millis(second * 1_000), Zxid(last_txn_s.min(*second) as i64), demand)
            });
            seconds.collect::<Vec<u64>>()
        };
        assert_eq!(rests(10, TxnDemand::Nobody), [13]);
        assert_eq!(rests(10, TxnDemand::Voters), [23]);
        assert_eq!(rests(30, TxnDemand::Observers), [620]);
    }
}
