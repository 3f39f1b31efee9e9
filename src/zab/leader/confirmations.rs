//! The rounds of pings by which a quorum confirms that it still follows this leader. They are numbered from 1.
//!
//! Invariants:
//! * only one round is pending. All requests that arrive meanwhile share the next one.

#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// The last round that a sync or a renewal needs.
    requested: u64,
    started: u64,
    confirmed: u64,
}

impl Confirmations {
    /// The round that a request must wait for if it arrives now. Replies to earlier pings prove nothing about it.
    pub(super) fn next(&self) -> u64 {
        self.started + 1
    }

    pub(super) fn pending(&self) -> Option<u64> {
        (self.confirmed < self.started).then_some(self.started)
    }

    pub(super) fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// Requests the next round. Returns whether it starts now, so that the caller must send its pings.
    pub(super) fn request(&mut self) -> bool {
        self.requested = self.next();
        self.start_if_due()
    }

    /// Completes the pending round. Returns whether another one starts.
    pub(super) fn complete(&mut self) -> bool {
        self.confirmed = self.started;
        self.start_if_due()
    }

    fn start_if_due(&mut self) -> bool {
        let is_due = self.pending().is_none() && self.requested > self.started;
        self.started += u64::from(is_due);
        is_due
    }
}

/// The pings of one learner. A reply has no number, but replies arrive in the order of the pings, so counting both shows which
/// round a reply confirms.
#[derive(Debug, Default)]
pub(super) struct PingCounter {
    pings: u64,
    pongs: u64,
    /// The latest round, and the number of its first ping.
    probe: (u64, u64),
    confirmed: u64,
    /// The number of pings when the last transfer of leadership began.
    before_transfer: u64,
}

impl PingCounter {
    pub(super) fn on_ping(&mut self, round: Option<u64>) {
        self.pings += 1;
        if let Some(round) = round.filter(|round| self.probe.0 < *round) {
            self.probe = (round, self.pings);
        }
    }

    pub(super) fn on_pong(&mut self) {
        self.pongs += 1;
        if self.pongs >= self.probe.1 {
            self.confirmed = self.probe.0;
        }
    }

    /// The last round that this learner has confirmed.
    pub(super) fn confirmed(&self) -> u64 {
        self.confirmed
    }

    pub(super) fn has_reply(&self) -> bool {
        self.pongs > 0
    }

    pub(super) fn on_transfer(&mut self) {
        self.before_transfer = self.pings;
    }

    /// Whether this learner has replied to a ping that was sent after the transfer began.
    pub(super) fn has_replied_in_transfer(&self) -> bool {
        self.pongs > self.before_transfer
    }

    pub(super) fn has_all_replies(&self) -> bool {
        self.pongs >= self.pings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pong_of_the_same_round_confirms_it() {
        let mut pings = PingCounter::default();
        pings.on_ping(None);
        pings.on_ping(Some(1));
        pings.on_pong();
        assert_eq!(pings.confirmed(), 0);
        pings.on_pong();
        assert_eq!(pings.confirmed(), 1);
    }

    #[test]
    fn requests_during_a_round_share_the_next_one() {
        let mut rounds = Confirmations::default();
        assert_eq!([rounds.request(), rounds.request(), rounds.request()], [true, false, false]);
        assert_eq!((rounds.pending(), rounds.next()), (Some(1), 2));
        assert_eq!([rounds.complete(), rounds.complete()], [true, false]);
        assert_eq!((rounds.pending(), rounds.confirmed()), (None, 2));
    }
}
