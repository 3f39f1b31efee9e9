//! Limits on the requests of all clients together: ZooKeeper's request throttler, its limit of outstanding requests and
//! its budget for large requests.
//!
//! Invariants:
//! * without a limit, counting costs one addition for each batch of requests;
//! * a connection returns everything that it has taken from a budget, at the latest when it ends.
//!
//! See also: the limits of one connection (`replica::conn`), the rate of new sessions (`token_bucket`).

use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::config::RequestLimits;
use crate::net::lock;
use crate::report::stats::ServerStats;
use quorate_base::Millis;

/// The limits, and the current use of each.
#[derive(Debug)]
pub struct RequestThrottler {
    limits: Mutex<RequestLimits>,
    /// Copies of the limits that every batch reads. 0 means no limit.
    outstanding_max: AtomicU32,
    throttle_max: AtomicU32,
    /// Longer requests count as large. -1 means that none does.
    large_threshold: AtomicI64,
    large_bytes_max: AtomicU64,
    in_process: AtomicU64,
    large_bytes: AtomicU64,
}

/// The part of the throttler's counts that belongs to one connection.
#[derive(Debug, Default)]
pub(crate) struct ThrottlerShare {
    in_process: u64,
    large_bytes: u64,
}

/// Why a large request closes its connection.
#[derive(Clone, Copy, Debug, thiserror::Error, PartialEq, Eq)]
#[error("large request of {bytes} bytes rejected: limit largeRequestMaxBytes reached")]
pub(crate) struct TooLarge {
    bytes: usize,
}

impl RequestThrottler {
    /// Creates a throttler without requests in progress.
    pub fn new(limits: RequestLimits) -> RequestThrottler {
        let gate = RequestThrottler {
            limits: Mutex::new(limits),
            outstanding_max: AtomicU32::new(0),
            throttle_max: AtomicU32::new(0),
            large_threshold: AtomicI64::new(-1),
            large_bytes_max: AtomicU64::new(0),
            in_process: AtomicU64::new(0),
            large_bytes: AtomicU64::new(0),
        };
        gate.set(limits);
        gate
    }

    pub fn limits(&self) -> RequestLimits {
        *lock(&self.limits)
    }

    pub fn set(&self, limits: RequestLimits) {
        *lock(&self.limits) = limits;
        self.outstanding_max.store(limits.outstanding_max, Relaxed);
        self.throttle_max.store(limits.throttle_max, Relaxed);
        self.large_threshold.store(limits.large_threshold.map_or(-1, i64::from), Relaxed);
        self.large_bytes_max.store(limits.large_bytes_max, Relaxed);
    }

    /// Updates what a connection uses: its requests in the event loop, and the total bytes of the large ones. Large
    /// requests are taken from the budget before they get there (`acquire_large`).
    pub(crate) fn update(&self, part: &mut ThrottlerShare, in_process: usize, large_bytes: u64) {
        let in_process = in_process as u64;
        if in_process > part.in_process {
            self.in_process.fetch_add(in_process - part.in_process, Relaxed);
        } else if in_process < part.in_process {
            self.in_process.fetch_sub(part.in_process - in_process, Relaxed);
        }
        part.in_process = in_process;

        // The share of large requests only falls here. It rises in `acquire_large`.
        if part.large_bytes > large_bytes {
            self.large_bytes.fetch_sub(part.large_bytes - large_bytes, Relaxed);
            part.large_bytes = large_bytes;
        }
    }

    /// Returns whether reading from a connection with `in_process` requests in the event loop must pause. Without any
    /// it may always be read, so that every client makes progress.
    pub(crate) fn is_full_for(&self, in_process: usize) -> bool {
        let max = u64::from(self.outstanding_max.load(Relaxed));
        max != 0 && in_process > 0 && self.in_process.load(Relaxed) > max
    }

    /// Returns whether a connection may send one more request to the event loop, where it has `in_process` requests, of
    /// which `part` is counted.
    pub(crate) fn has_room(&self, part: &ThrottlerShare, in_process: usize) -> bool {
        let max = u64::from(self.throttle_max.load(Relaxed));
        // A batch is admitted request by request, but counted only when it is sent.
        let uncounted = (in_process as u64).saturating_sub(part.in_process);
        max == 0 || self.in_process.load(Relaxed) + uncounted < max
    }

    /// Returns the interval at which throttled requests are checked.
    pub(crate) fn stall(&self) -> Duration {
        self.limits().stall.as_duration()
    }

    /// Returns whether a throttled request must be dropped, by its session timeout and the state of its socket.
    pub(crate) async fn is_stale(
        &self,
        waited: Duration,
        session_timeout: Duration,
        socket: &TcpStream,
        stats: &ServerStats,
    ) -> bool {
        let limits = self.limits();
        let is_stale = limits.stale_by_latency && waited > session_timeout
            || limits.stale_by_connection && is_closed_by_peer(socket).await;
        if is_stale && limits.drop_stale {
            stats.stale_dropped.add(1);
            return true;
        }
        stats.throttle_waits.add(1);
        false
    }

    /// Records how long a request has waited. Returns whether that was too long, so that its reply is THROTTLEDOP.
    pub(crate) fn is_overdue(
        &self,
        waited: Duration,
        session_timeout: Duration,
        stats: &ServerStats,
    ) -> bool {
        let limits = self.limits();
        stats.stale.add(u64::from(limits.stale_by_latency && waited > session_timeout));
        stats.throttle_time.observe(Millis::from(waited).0);
        let is_overdue = limits.throttled_after.is_some_and(|after| waited > after.as_duration());
        stats.throttled_ops.add(u64::from(is_overdue));
        is_overdue
    }

    /// Returns whether requests may be throttled.
    pub(crate) fn throttles(&self) -> bool {
        self.throttle_max.load(Relaxed) != 0
    }

    /// Returns whether a request of this length counts as large.
    fn is_large(&self, bytes: usize) -> bool {
        let threshold = self.large_threshold.load(Relaxed);
        threshold >= 0 && i64::try_from(bytes).unwrap_or(i64::MAX) > threshold
    }

    /// Returns the length of a request if it is large, or else 0.
    pub(crate) fn large_part(&self, bytes: u32) -> u64 {
        if self.is_large(bytes as usize) { u64::from(bytes) } else { 0 }
    }

    /// Checks whether a large request, of which only a part has arrived, will fit into the budget.
    pub(crate) fn check_large(&self, bytes: usize, stats: &ServerStats) -> Result<(), TooLarge> {
        let max = self.large_bytes_max.load(Relaxed);
        if self.is_large(bytes) && self.large_bytes.load(Relaxed).saturating_add(bytes as u64) > max {
            stats.large_rejected.add(1);
            return Err(TooLarge { bytes });
        }
        Ok(())
    }

    /// Takes the length of a large request from the budget. Does nothing for other requests.
    pub(crate) fn acquire_large(
        &self,
        part: &mut ThrottlerShare,
        bytes: usize,
        stats: &ServerStats,
    ) -> Result<(), TooLarge> {
        if !self.is_large(bytes) {
            return Ok(());
        }
        let size = bytes as u64;

        // Adds before it compares, so that two connections cannot both take the rest of the budget.
        if self.large_bytes.fetch_add(size, Relaxed).saturating_add(size) > self.large_bytes_max.load(Relaxed)
        {
            self.large_bytes.fetch_sub(size, Relaxed);
            stats.large_rejected.add(1);
            return Err(TooLarge { bytes });
        }
        part.large_bytes += size;
        Ok(())
    }
}

/// Returns whether the client has closed its connection, even if there are unread bytes.
async fn is_closed_by_peer(socket: &TcpStream) -> bool {
    let ready = timeout(Duration::ZERO, socket.ready(Interest::READABLE)).await;
    matches!(ready, Ok(Ok(ready)) if ready.is_read_closed()) || matches!(ready, Ok(Err(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Millis;

    fn limits() -> RequestLimits {
        RequestLimits {
            outstanding_max: 0,
            throttle_max: 0,
            stall: Millis(1),
            drop_stale: true,
            stale_by_latency: false,
            stale_by_connection: true,
            throttled_after: None,
            large_threshold: None,
            large_bytes_max: 100,
        }
    }

    #[test]
    fn requests_in_progress_are_counted_over_all_connections() {
        let gate = RequestThrottler::new(RequestLimits { outstanding_max: 3, throttle_max: 4, ..limits() });
        let (mut one, mut other) = (ThrottlerShare::default(), ThrottlerShare::default());
        gate.update(&mut one, 2, 0);
        assert!(!gate.is_full_for(2) && gate.has_room(&one, 2) && gate.has_room(&one, 3));
        gate.update(&mut other, 2, 0);
        assert!(gate.is_full_for(2) && !gate.is_full_for(0), "a connection without requests is always read");
        assert!(!gate.has_room(&other, 2));
        gate.update(&mut one, 1, 0);
        assert!(!gate.is_full_for(2) && gate.has_room(&other, 2) && !gate.has_room(&other, 3));
        gate.update(&mut one, 0, 0);
        gate.update(&mut other, 0, 0);
        assert_eq!(gate.in_process.load(Relaxed), 0);
        gate.set(limits());
        assert!(gate.has_room(&one, 1_000_000));
    }

    #[test]
    fn request_that_waited_too_long_is_not_executed() {
        let (stats, second) = (ServerStats::default(), Duration::from_secs(1));
        let gate = RequestThrottler::new(RequestLimits {
            throttled_after: Some(Millis(50)),
            stale_by_latency: true,
            ..limits()
        });
        let waited =
            [10, 50, 51].map(Duration::from_millis).map(|waited| gate.is_overdue(waited, second, &stats));
        assert_eq!(waited, [false, false, true]);
        gate.set(RequestLimits { stale_by_latency: true, ..limits() });
        assert!(!gate.is_overdue(2 * second, second, &stats));
        let counts = [&stats.throttled_ops, &stats.stale].map(|counter| counter.count());
        assert_eq!((counts, stats.throttle_time.count()), ([1, 1], 4));
    }

    #[test]
    fn large_requests_share_a_budget() {
        let (gate, stats) = (
            RequestThrottler::new(RequestLimits { large_threshold: Some(10), ..limits() }),
            ServerStats::default(),
        );
        let (mut one, mut other) = (ThrottlerShare::default(), ThrottlerShare::default());
        assert_eq!(gate.acquire_large(&mut one, 10, &stats), Ok(()), "the request is not large");
        assert_eq!(gate.acquire_large(&mut one, 60, &stats), Ok(()));
        assert_eq!(gate.check_large(41, &stats), Err(TooLarge { bytes: 41 }));
        assert_eq!(gate.check_large(40, &stats), Ok(()));
        assert_eq!(gate.acquire_large(&mut other, 41, &stats), Err(TooLarge { bytes: 41 }));
        assert_eq!(gate.acquire_large(&mut other, 40, &stats), Ok(()));
        gate.update(&mut one, 0, 20);
        assert_eq!(gate.acquire_large(&mut other, 40, &stats), Ok(()));
        assert_eq!(stats.large_rejected.count(), 2);
        gate.update(&mut one, 0, 0);
        gate.update(&mut other, 0, 0);
        assert_eq!(gate.large_bytes.load(Relaxed), 0);
    }
}
