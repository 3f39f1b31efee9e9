//! Points and spans of time, measured by the caller's clock.
//!
//! Invariants:
//! * `Now::mono` never goes back within a process; `Now::wall_ms` may.
//!
//! See also: reading a clock (`server::clock`).

use std::fmt;
use std::ops::Add;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A point on, or a span of, the monotonic clock, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Millis(pub u64);

/// The time of an event on both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Now {
    /// Monotonic clock, used for all deadlines.
    pub mono: Millis,
    /// Wall clock, in milliseconds since 1970. It may jump, and is used only for times that clients see.
    pub wall_ms: i64,
}

/// A rate limit for log lines about a frequent event, which may occur in several threads.
#[derive(Debug)]
pub struct LogThrottle {
    interval: Millis,
    /// When the next line is allowed, in milliseconds.
    due: AtomicU64,
    suppressed: AtomicU64,
}

impl Default for LogThrottle {
    /// Allows one line per second: enough to see what clients do, and too few to fill a disk.
    fn default() -> LogThrottle {
        LogThrottle::new(Millis(1_000))
    }
}

impl LogThrottle {
    /// Allows one line per interval.
    #[inline]
    pub fn new(every: Millis) -> LogThrottle {
        LogThrottle { interval: every, due: AtomicU64::new(0), suppressed: AtomicU64::new(0) }
    }

    /// Returns whether an event at this time would be logged.
    pub fn is_due(&self, now: Millis) -> bool {
        now.0 >= self.due.load(Relaxed)
    }

    /// Records an event. If it should be logged, returns the number of suppressed events since the last line.
    #[inline]
    pub fn record(&self, now: Millis) -> Option<u64> {
        let due = self.due.load(Relaxed);
        let next = (now + self.interval).0;
        // If two threads get here at the same time, only one of them can replace the value, and logs.
        if now.0 < due || self.due.compare_exchange(due, next, Relaxed, Relaxed).is_err() {
            self.suppressed.fetch_add(1, Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Relaxed))
    }
}

impl Millis {
    /// Returns the span since `earlier`, or 0 if `earlier` is later.
    #[inline]
    pub fn since(self, earlier: Millis) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }

    /// Converts this span to the standard library's type.
    #[inline]
    pub fn as_duration(self) -> std::time::Duration {
        std::time::Duration::from_millis(self.0)
    }
}

impl From<std::time::Duration> for Millis {
    /// Returns the whole milliseconds of a span.
    #[inline]
    fn from(span: std::time::Duration) -> Millis {
        Millis(u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
    }
}

impl Add for Millis {
    type Output = Millis;

    #[inline]
    fn add(self, span: Millis) -> Millis {
        Millis(self.0.saturating_add(span.0))
    }
}

impl fmt::Debug for Millis {
    #[inline]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Millis {
    #[inline]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_message_is_rate_limited_with_a_suppressed_count() {
        let throttle = LogThrottle::new(Millis(100));
        let counts = [5, 6, 104, 105, 206].map(|now| throttle.record(Millis(now)));
        assert_eq!(counts, [Some(0), None, None, Some(2), Some(0)]);
    }
}
