//! When a leader pings, checks its quorum, and may look for a fitter voter.

use super::pings::PingTargets;
use quorate_base::Millis;

/// How long a leader waits for the followers' reports after its own free space has changed. Servers check their disks every
/// second. If all fill up together, a transfer would disconnect every client for nothing.
const SPACE_REPORT_WAIT: Millis = Millis(2_000);

#[derive(Debug)]
pub(super) struct LeaderTimers {
    pinged: Millis,
    pinged_quorate: Millis,
    quorum_checked: Millis,
    next_transfer: Millis,
    space_comparable_at: Millis,
    /// The time of the last commit. It shows that the disks of a quorum complete their syncs.
    pub(super) committed_at: Millis,
}

impl LeaderTimers {
    pub(super) fn new(now: Millis) -> LeaderTimers {
        LeaderTimers {
            pinged: now,
            pinged_quorate: now,
            quorum_checked: now,
            next_transfer: now,
            space_comparable_at: now,
            committed_at: now,
        }
    }

    /// Returns the learners to ping now. All get two pings per tick, as from Apache ZooKeeper, and Quorate learners one
    /// per `interval`. A check of the quorum brings the next ping forward, so that both keep sharing a wake-up.
    pub(super) fn poll_pings(&mut self, now: Millis, tick: Millis, interval: Millis) -> Option<PingTargets> {
        if now.since(self.pinged) >= Millis(tick.0 / 2) || self.is_quorum_check_due(now, tick) {
            (self.pinged, self.pinged_quorate) = (now, now);
            Some(PingTargets::All)
        } else if now.since(self.pinged_quorate) >= interval {
            self.pinged_quorate = now;
            Some(PingTargets::Quorate)
        } else {
            None
        }
    }

    /// When the next ping or check of the quorum is due.
    pub(super) fn next_due(&self, tick: Millis, interval: Millis) -> Millis {
        (self.pinged + Millis(tick.0 / 2)).min(self.pinged_quorate + interval).min(self.quorum_checked + tick)
    }

    pub(super) fn is_quorum_check_due(&self, now: Millis, tick: Millis) -> bool {
        now.since(self.quorum_checked) >= tick
    }

    pub(super) fn on_quorum_checked(&mut self, now: Millis) {
        self.quorum_checked = now;
    }

    /// Whether a transfer to a fitter voter may begin. Each attempt stops proposals, so failed ones must leave gaps.
    pub(super) fn may_transfer(&self, now: Millis) -> bool {
        now >= self.next_transfer
    }

    pub(super) fn defer_transfer(&mut self, until: Millis) {
        self.next_transfer = until;
    }

    pub(super) fn on_space_changed(&mut self, now: Millis) {
        self.space_comparable_at = now + SPACE_REPORT_WAIT;
    }

    /// Whether the followers' reports can be compared with this server's free space.
    pub(super) fn is_space_comparable(&self, now: Millis) -> bool {
        now >= self.space_comparable_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorate_learners_get_twice_as_many_pings() {
        use PingTargets::{All, Quorate};
        let mut timers = LeaderTimers::new(Millis(0));
        let due = (1..=2_000)
            .filter_map(|ms| Some((ms, timers.poll_pings(Millis(ms), Millis(2_000), Millis(500))?)));
        assert_eq!(due.collect::<Vec<_>>(), [(500, Quorate), (1_000, All), (1_500, Quorate), (2_000, All)]);
    }

    #[test]
    fn late_wakeups_do_not_separate_the_quorum_check_from_the_pings() {
        let (mut timers, tick, interval) = (LeaderTimers::new(Millis(0)), Millis(2_000), Millis(500));
        for _ in 0..100 {
            let now = timers.next_due(tick, interval) + Millis(3);
            assert!(timers.poll_pings(now, tick, interval).is_some(), "no ping at {now:?}");
            if timers.is_quorum_check_due(now, tick) {
                timers.on_quorum_checked(now);
            }
        }
    }
}
