//! Limits the number of tests that run servers at the same time, whatever `--test-threads` is.
//!
//! The program has fixed timeouts, such as 2 s for a status, which a server with a sixteenth of a core misses.

use std::sync::{Condvar, Mutex};
use std::thread;

/// Tests wait for about half of their time. But a limit on time means little unless its test has a core.
const SLOTS_PER_CORE: usize = if super::MAY_BE_BUSY { 2 } else { 1 };

static TAKEN: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

/// Waits until the calling test has a slot, which it keeps until its thread ends.
pub fn take_slot() {
    thread_local!(static SLOT: Slot = Slot::wait());
    // Only the thread of a test has a path as its name. The threads that it starts share its slot.
    if thread::current().name().is_some_and(|name| name.contains("::")) {
        SLOT.with(|_| ());
    }
}

struct Slot;

impl Slot {
    fn wait() -> Slot {
        let slots = SLOTS_PER_CORE * thread::available_parallelism().map_or(1, usize::from);
        *RELEASED.wait_while(TAKEN.lock().unwrap(), |taken| *taken >= slots).unwrap() += 1;
        Slot
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap() -= 1;
        RELEASED.notify_one();
    }
}
