//! The threads that run the event loop and serve clients, and whether one of them is idle.
//!
//! Invariants:
//! * a worker is idle while it waits for a task, and otherwise busy.
//!
//! A system call costs as much for one request as for a hundred. So while every worker is busy, replies and writes wait
//! to be combined, since each saved call leaves time for other requests. As soon as one worker is idle, nothing waits.
//!
//! See also: work that waits for a busy moment to end (`cork`, `server::writes`).

use std::io;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeMetrics};

/// After this many tasks a busy worker checks sockets and wake-ups of other threads. The disk thread wakes the event
/// loop, for which all clients wait: with tokio's longer default intervals there were 3 to 4 % fewer writes a second.
const TASKS_BETWEEN_LOOKS: u32 = 8;

/// Starts a server's workers.
pub fn start() -> io::Result<Runtime> {
    // One core is left to the disk thread and to snapshots. At least two workers: while the event loop receives a
    // leader's whole tree, the other one serves probes.
    let count = std::thread::available_parallelism().map_or(2, |cores| (cores.get() - 1).max(2));
    Builder::new_multi_thread()
        .worker_threads(count)
        .global_queue_interval(TASKS_BETWEEN_LOOKS)
        .event_interval(TASKS_BETWEEN_LOOKS)
        .enable_all()
        .build()
}

#[derive(Debug)]
pub struct Workers(RuntimeMetrics);

impl Workers {
    /// Returns the workers of the current runtime.
    pub fn current() -> Workers {
        Workers(Handle::current().metrics())
    }

    /// Returns whether every worker runs a task.
    pub fn are_busy(&self) -> bool {
        // The counter increases when a worker starts to wait for a task, and when it stops.
        (0..self.0.num_workers()).all(|worker| self.0.worker_park_unpark_count(worker).is_multiple_of(2))
    }
}
