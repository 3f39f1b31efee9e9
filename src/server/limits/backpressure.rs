//! Slows writes down while txns queue for this server's disk, or packets for another voter.
//!
//! Invariants:
//! * connections and links wait here, never the event loop;
//! * writes are slowed, not stopped: a voter that hangs must not stop the ensemble. Its queue fills up, and its link is
//!   closed; a leader whose own disk hangs transfers leadership.
//!
//! See also: the sizes (`memory_limit`), requests in progress (`limits::request_budget`).

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::net::lock;
use crate::startup::memory_limit::MemoryShares;

/// Interval at which a task that waits checks the queues.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// Time in which a whole share of requests passes at the lowest rate. Acknowledgements and pings queue behind forwarded
/// requests, so it must be a small part of a session timeout.
const SHARE_TIME: Duration = Duration::from_millis(500);

/// The length of the queues that writes fill.
#[derive(Debug)]
pub struct Backpressure {
    pub shares: CurrentShares,
    /// Size of the txns that wait for the disk.
    pub disk_bytes: AtomicUsize,
    /// Size of the packets that wait for the leader or for followers.
    pub link_bytes: AtomicUsize,
    /// When the last throttled write proceeds at the latest.
    last_turn: Mutex<Instant>,
}

/// The [`MemoryShares`] that connections and links read. They change with the memory limit.
#[derive(Debug, Default)]
pub struct CurrentShares {
    pub requests: AtomicUsize,
    pub inbox: AtomicUsize,
    pub replies: AtomicUsize,
    pub outdated_replies: AtomicUsize,
    pub send_queue: AtomicUsize,
    disk_queue: AtomicUsize,
}

impl CurrentShares {
    pub fn set(&self, shares: MemoryShares) {
        self.requests.store(shares.requests, Relaxed);
        self.inbox.store(shares.inbox, Relaxed);
        self.replies.store(shares.replies, Relaxed);
        self.outdated_replies.store(shares.outdated_replies, Relaxed);
        self.send_queue.store(shares.send_queue, Relaxed);
        self.disk_queue.store(shares.disk_queue, Relaxed);
    }
}

impl Backpressure {
    pub fn new(initial: MemoryShares) -> Backpressure {
        let (shares, (disk_bytes, link_bytes)) = (CurrentShares::default(), Default::default());
        shares.set(initial);
        Backpressure { shares, disk_bytes, link_bytes, last_turn: Mutex::new(Instant::now()) }
    }

    pub fn is_disk_queue_full(&self) -> bool {
        self.disk_bytes.load(Relaxed) > self.shares.disk_queue.load(Relaxed)
    }

    /// Returns whether writes must be throttled. Most of a send queue is left for the writes that have passed already.
    pub fn is_congested(&self) -> bool {
        self.is_disk_queue_full() || self.link_bytes.load(Relaxed) > self.shares.send_queue.load(Relaxed) / 4
    }

    /// Waits until the congestion ends, or until it is the turn of these `bytes` of writes at the lowest rate.
    pub async fn throttle(&self, bytes: usize) {
        if bytes == 0 {
            return;
        }

        let cost = SHARE_TIME.mul_f64(bytes as f64 / self.shares.requests.load(Relaxed) as f64);
        let turn = {
            let mut last_turn = lock(&self.last_turn);
            *last_turn = Instant::now().max(*last_turn) + cost;
            *last_turn
        };

        while self.is_congested() {
            if Instant::now() + CHECK_INTERVAL > turn {
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
        *lock(&self.last_turn) = Instant::now();
    }
}

#[cfg(test)]
impl Default for Backpressure {
    fn default() -> Backpressure {
        Backpressure::new(MemoryShares::new(None, 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn full_queue_slows_writes_down_without_stopping_them() {
        let queues = Backpressure::default();
        let large = queues.shares.requests.load(Relaxed) / 10;
        let is_immediate = async |bytes| {
            tokio::select! {
                biased;
                () = queues.throttle(bytes) => true,
                () = std::future::ready(()) => false,
            }
        };

        for queue in [&queues.disk_bytes, &queues.link_bytes] {
            assert!(is_immediate(large).await);
            queue.store(usize::MAX, Relaxed);
            assert!(is_immediate(100).await, "a light load is below the lowest rate");

            let started = Instant::now();
            tokio::join!(queues.throttle(large), queues.throttle(large));
            assert!(started.elapsed() > SHARE_TIME / 6, "they share that rate");
            queue.store(0, Relaxed);
        }
    }
}
