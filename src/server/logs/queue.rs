//! A queue between the threads that log and the one that writes.
//!
//! Invariants:
//! * a thread that logs never waits for the writer;
//! * an item counts against the limit until it is written, not only until the writer has taken it.
//!
//! See also: its two users (`lines`, `audit`).

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::net::lock;

/// What an item takes besides its text: its place in the queue, and the allocator's share.
const ITEM_BYTES: usize = 96;
/// Interval at which an exit checks whether the last items are written.
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_millis(1);

pub(super) struct LogQueue<T> {
    /// The items, each with its size.
    items: Mutex<Vec<(T, u64)>>,
    filled: Condvar,
    /// The sizes of all items that were ever pushed, and of those that were written.
    pushed_bytes: AtomicU64,
    written_bytes: AtomicU64,
}

impl<T> LogQueue<T> {
    pub(super) const fn new() -> LogQueue<T> {
        LogQueue {
            items: Mutex::new(Vec::new()),
            filled: Condvar::new(),
            pushed_bytes: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
        }
    }

    /// Returns the size of the items that are not written.
    pub(super) fn pending_bytes(&self) -> u64 {
        let written = self.written_bytes.load(Relaxed);
        self.pushed_bytes.load(Relaxed).saturating_sub(written)
    }

    /// Appends an item. The caller decides about the limit.
    pub(super) fn push(&self, item: T, text_bytes: usize) {
        let bytes = (text_bytes + ITEM_BYTES) as u64;
        let mut items = lock(&self.items);
        self.pushed_bytes.fetch_add(bytes, Relaxed);
        items.push((item, bytes));

        let must_wake = items.len() == 1;
        drop(items);
        if must_wake {
            self.filled.notify_one();
        }
    }

    /// Waits for items, and takes all of them with their sizes.
    pub(super) fn take(&self) -> Vec<(T, u64)> {
        let items = self.filled.wait_while(lock(&self.items), |items| items.is_empty());
        std::mem::take(&mut items.unwrap_or_else(PoisonError::into_inner))
    }

    /// Records that taken items of this size are written.
    pub(super) fn on_written(&self, bytes: u64) {
        self.written_bytes.fetch_add(bytes, Relaxed);
    }

    /// Waits until the items so far are written, but not beyond `deadline`.
    pub(super) fn flush(&self, deadline: Instant) {
        let pushed = self.pushed_bytes.load(Relaxed);
        while self.written_bytes.load(Relaxed) < pushed && Instant::now() < deadline {
            std::thread::sleep(FLUSH_CHECK_INTERVAL);
        }
    }
}
