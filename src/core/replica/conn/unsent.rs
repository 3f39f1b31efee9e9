//! The budget for replies that wait for slow clients, for the whole server.
//!
//! Invariants:
//! * no client is refused or delayed for the sake of another: over the budget, each prepares fewer replies in advance;
//! * shared data and lists do not count here: the client port has a budget for their outdated versions.
//!
//! See also: the limits of one connection (`conn`).

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The budget of a server without a memory limit.
const BUDGET_BYTES: usize = 32 << 20;

/// The memory of connections whose sockets are full.
#[derive(Debug)]
pub struct UnsentBytes {
    total: AtomicUsize,
    budget: AtomicUsize,
}

/// Counts against the budget until it is dropped.
#[derive(Debug)]
pub struct UnsentGuard<'a> {
    all: &'a UnsentBytes,
    bytes: usize,
}

impl Default for UnsentBytes {
    fn default() -> UnsentBytes {
        UnsentBytes { total: AtomicUsize::new(0), budget: AtomicUsize::new(BUDGET_BYTES) }
    }
}

impl UnsentBytes {
    pub fn set_budget(&self, bytes: usize) {
        self.budget.store(bytes, Relaxed);
    }

    pub fn hold(&self, bytes: usize) -> UnsentGuard<'_> {
        self.total.fetch_add(bytes, Relaxed);
        UnsentGuard { all: self, bytes }
    }

    pub fn total(&self) -> usize {
        self.total.load(Relaxed)
    }

    /// Returns a connection's limit: `usual`, or a sixty-fourth of it while the server is over its budget.
    #[inline]
    pub(super) fn limit(&self, usual: usize) -> usize {
        if self.total() < self.budget.load(Relaxed) { usual } else { usual.div_ceil(64) }
    }
}

impl Drop for UnsentGuard<'_> {
    fn drop(&mut self) {
        self.all.total.fetch_sub(self.bytes, Relaxed);
    }
}
