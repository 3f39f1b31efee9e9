//! Limits the txns that one step delivers, so that pings and votes are handled while a long log is applied.
//!
//! Invariants:
//! * a new portion admits at least one txn, however large it is.
//!
//! See also: which txns are due (`log_tail`).

use crate::codec::packet::Proposal;

/// A portion is full once its txns have this size.
const PORTION_BYTES: usize = 2 << 20;

/// What the current step may still deliver.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Portion {
    txns_left: usize,
    bytes_left: usize,
    has_refused: bool,
}

impl Portion {
    pub(crate) fn new(txns: usize) -> Portion {
        Portion { txns_left: txns, bytes_left: PORTION_BYTES, has_refused: false }
    }

    /// Counts a txn. Returns `false` if it must wait for the next step.
    pub(crate) fn admit(&mut self, proposal: &Proposal) -> bool {
        if self.txns_left == 0 || self.bytes_left == 0 {
            self.has_refused = true;
            return false;
        }
        self.txns_left -= 1;
        self.bytes_left = self.bytes_left.saturating_sub(proposal.txn.len());
        true
    }

    /// Whether a txn waits for the next step.
    pub(crate) fn has_refused(&self) -> bool {
        self.has_refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Zxid;

    #[test]
    fn portion_is_limited_by_count_and_bytes() {
        let admitted = |txns, bytes| {
            let (mut portion, txn) =
                (Portion::new(txns), Proposal { zxid: Zxid(1), txn: vec![0; bytes].into() });
            (0..10).take_while(|_| portion.admit(&txn)).count()
        };
        assert_eq!(admitted(3, 1), 3);
        assert_eq!(admitted(9, PORTION_BYTES / 2), 2);
        assert_eq!(admitted(9, 2 * PORTION_BYTES), 1);
    }
}
