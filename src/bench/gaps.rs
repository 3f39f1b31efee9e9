//! Gaps in a load: the longest times without a successful request of any client.
//!
//! Invariants:
//! * a gap that is still open counts, too.
//!
//! See also: latencies (`measured`).

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use super::mix::{OPERATIONS, Operation};

/// The gaps of all clients of a load, as atomics that many threads update.
#[derive(Debug)]
pub struct Gaps {
    begun: Instant,
    of: [Gap; OPERATIONS.len()],
    of_any: Gap,
}

/// Times in µs since the start.
#[derive(Debug, Default)]
struct Gap {
    /// Time of the last success.
    last: AtomicU64,
    /// Longest time between two successes.
    longest: AtomicU64,
}

/// The longest gaps of a finished load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LongestGaps {
    of: [Duration; OPERATIONS.len()],
    /// Longest time without a success of any operation.
    pub of_any: Duration,
}

impl LongestGaps {
    /// Returns the longest time without a success of one operation.
    pub fn of(&self, operation: Operation) -> Duration {
        self.of[operation as usize]
    }
}

impl Gap {
    fn restart(&self, now: u64) {
        self.last.store(now, Relaxed);
        self.longest.store(0, Relaxed);
    }

    fn on_done(&self, now: u64) {
        // Another thread may already have stored a later time.
        let gap = now.saturating_sub(self.last.fetch_max(now, Relaxed));
        if gap > self.longest.load(Relaxed) {
            self.longest.fetch_max(gap, Relaxed);
        }
    }

    fn until(&self, now: u64) -> Duration {
        let under_way = now.saturating_sub(self.last.load(Relaxed));
        Duration::from_micros(self.longest.load(Relaxed).max(under_way))
    }
}

impl Gaps {
    /// Starts measuring gaps.
    pub fn new(now: Instant) -> Gaps {
        Gaps { begun: now, of: Default::default(), of_any: Gap::default() }
    }

    /// Discards earlier gaps.
    pub fn restart(&self, now: Instant) {
        let now = self.since_begun(now);
        self.of.iter().chain([&self.of_any]).for_each(|gap| gap.restart(now));
    }

    /// Records successes that arrived together. `operations` is a bit set of their operations.
    pub fn on_done(&self, operations: u32, now: Instant) {
        if operations == 0 {
            return;
        }
        let now = self.since_begun(now);
        self.of_any.on_done(now);
        let had_success = |(number, _): &(usize, &Gap)| operations >> number & 1 == 1;
        self.of.iter().enumerate().filter(had_success).for_each(|(_, gap)| gap.on_done(now));
    }

    /// Returns the longest gaps, including those that are still open.
    pub fn longest(&self, now: Instant) -> LongestGaps {
        let now = self.since_begun(now);
        LongestGaps {
            of: std::array::from_fn(|number| self.of[number].until(now)),
            of_any: self.of_any.until(now),
        }
    }

    fn since_begun(&self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.begun).as_micros()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_tracked_per_operation() {
        let begun = Instant::now();
        let (gaps, at) = (Gaps::new(begun), |ms| begun + Duration::from_millis(ms));
        let (read, set) = (1 << Operation::Read as u32, 1 << Operation::Set as u32);
        gaps.on_done(read | set, at(1_000));
        gaps.restart(at(1_500));
        for (operations, ms) in
            [(read, 1_600), (set, 1_700), (read, 1_800), (0, 2_500), (read, 2_600), (read, 2_550)]
        {
            gaps.on_done(operations, at(ms));
        }
        let longest = gaps.longest(at(3_000));
        let ms = |gap: Duration| gap.as_millis();
        assert_eq!((ms(longest.of(Operation::Read)), ms(longest.of(Operation::Set))), (800, 1_300));
        assert_eq!((ms(longest.of_any), ms(longest.of(Operation::List))), (800, 1_500));
    }
}
