//! The time of the current step. A peer's silence is measured without the time in which this process was paused and could
//! not receive anything.
//!
//! Invariants:
//! * only the longest pause within a silence is subtracted: however often this process is paused, a lost peer is
//!   detected within the limit plus one pause.
//!
//! See also: the limits (`context`), the consequences of a silence (`leader`, `follower`).

use std::collections::VecDeque;

use quorate_base::{Millis, Now};

/// Minimum gap between two steps that counts as a pause of this process.
const PAUSE_MIN: Millis = Millis(500);
/// Maximum number of stored pauses. Each is shorter than the one before it, so more are rarely needed. Without the
/// oldest one, a silence is measured as longer than it was.
const PAUSES_MAX: usize = 32;

/// A period in which this process did not run.
#[derive(Clone, Copy, Debug)]
struct Pause {
    started: Millis,
    span: Millis,
}

#[derive(Debug)]
pub(super) struct Clock {
    now: Now,
    /// The end of a planned sleep after the current step, which is no pause.
    asleep_until: Millis,
    /// When this server has last sent pings as a leader, or replied to one.
    pub(super) pinged_at: Option<Millis>,
    /// The pauses that can still be the longest within a silence. Oldest first, each longer than every later one.
    longest: VecDeque<Pause>,
}

impl Clock {
    pub(super) fn new(now: Now) -> Clock {
        Clock { now, asleep_until: Millis(0), pinged_at: None, longest: VecDeque::new() }
    }

    pub(super) fn now(&self) -> Millis {
        self.now.mono
    }

    pub(super) fn plan_sleep(&mut self, until: Millis) {
        self.asleep_until = until;
    }

    /// Begins a step at `now`.
    pub(super) fn set(&mut self, now: Now) {
        let previous = std::mem::replace(&mut self.now, now).mono.max(std::mem::take(&mut self.asleep_until));
        let span = now.mono.since(previous);
        if span <= PAUSE_MIN {
            return;
        }
        // Every silence that includes an earlier pause includes this one, too, so shorter earlier pauses no longer
        // matter.
        while self.longest.pop_back_if(|earlier| earlier.span <= span).is_some() {}

        if self.longest.len() == PAUSES_MAX {
            self.longest.pop_front();
        }
        self.longest.push_back(Pause { started: previous, span });
    }

    /// The silence of a peer whose last message arrived at `last_received`.
    pub(super) fn idle_time(&self, last_received: Millis) -> Millis {
        let longest = self.longest.iter().find(|pause| pause.started >= last_received);
        self.now().since(last_received).since(longest.map_or(Millis(0), |pause| pause.span))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::at;

    #[test]
    fn only_the_longest_pause_is_discounted() {
        let mut clock = Clock::new(at(0));
        [400, 900, 1_600, 1_700, 2_500, 2_600, 3_200, 3_300].into_iter().for_each(|ms| clock.set(at(ms)));
        let silence = |last_received| clock.idle_time(Millis(last_received)).0;
        assert_eq!(silence(0), 3_300 - 800, "that from 1,700 to 2,500");
        assert_eq!(silence(1_600), 1_700 - 800);
        assert_eq!(silence(2_500), 800 - 600, "that from 2,600 to 3,200");
        assert_eq!(silence(3_200), 100);
        assert_eq!(silence(3_300), 0);
    }

    #[test]
    fn planned_sleep_is_no_pause() {
        let mut clock = Clock::new(at(0));
        for (until, woken) in [(500, 900), (1_400, 2_000)] {
            clock.plan_sleep(Millis(until));
            clock.set(at(woken));
        }
        assert_eq!(clock.idle_time(Millis(0)), Millis(2_000 - 600));
    }

    #[test]
    fn pause_history_is_bounded() {
        let mut clock = Clock::new(at(0));
        for span in (600..10_000).rev() {
            clock.set(at(clock.now().0 + span));
        }
        assert_eq!(clock.longest.len(), PAUSES_MAX);
        assert_eq!(clock.idle_time(Millis(0)), Millis(clock.now().0 - 631));
    }
}
