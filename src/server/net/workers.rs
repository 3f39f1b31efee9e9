//! The threads that run the event loop and serve clients, and whether a processor is idle.
//!
//! Invariants:
//! * at most `MAIN_CONNECTIONS_MAX` clients share the workers of the event loop and of the links to peers;
//! * a worker is idle while it waits for a task, and otherwise busy.
//!
//! Tasks of one pool of workers wait in one queue. Behind thousands of connections a ping or a vote would wait for
//! seconds, while the kernel gives every thread its share, even of a single core. So there is a second pool for
//! connections. The first ones stay in the main pool, because a request that crosses pools costs two more wake-ups.
//!
//! A system call costs as much for one request as for a hundred. So while the workers are busy, replies and writes wait
//! to be combined, since each saved call leaves time for other requests. As soon as a processor is idle, nothing waits.
//!
//! See also: work that waits for a busy moment to end (`cork`, `write_scheduler`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeMetrics};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::task::yield_now;

/// After this many tasks a busy worker checks sockets and wake-ups of other threads. The disk thread wakes the event
/// loop, for which all clients wait: with tokio's longer default intervals there were 3 to 4 % fewer writes a second.
const TASKS_BETWEEN_LOOKS: u32 = 8;
/// Maximum number of connections in the main pool. Each works for about a millisecond before the next task runs.
const MAIN_CONNECTIONS_MAX: usize = 128;
/// Time after which an idle thread for blocking work ends, which frees its pages of the allocator. Periodic checks take
/// these threads in turn, so with tokio's 10 s none would ever end.
const IDLE_THREAD_TIMEOUT: Duration = Duration::from_millis(200);

/// Starts a pool of workers, whose threads get this name. Their number follows that of the cores, up to `count_max`.
pub fn start(name: &str, count_max: usize) -> io::Result<Runtime> {
    // One core is left to the disk thread and to snapshots. At least two workers: while the event loop waits for the
    // disk, the other one serves probes.
    let count = std::thread::available_parallelism().map_or(2, |cores| (cores.get() - 1).max(2));
    Builder::new_multi_thread()
        .worker_threads(count.min(count_max))
        .thread_name(name)
        .thread_keep_alive(IDLE_THREAD_TIMEOUT)
        .global_queue_interval(TASKS_BETWEEN_LOOKS)
        .event_interval(TASKS_BETWEEN_LOOKS)
        .enable_all()
        .build()
}

/// The two pools of a server.
#[derive(Clone, Debug)]
pub struct Workers {
    main: RuntimeMetrics,
    /// The pool for the connections that have no place in the main one.
    pub overflow: Handle,
    overflow_metrics: RuntimeMetrics,
    places: Arc<Semaphore>,
    turns: Arc<Semaphore>,
}

impl Workers {
    /// Combines the current runtime, as the main pool, with another.
    pub fn new(overflow: Handle) -> Workers {
        let (main, places) = (Handle::current().metrics(), Arc::new(Semaphore::new(MAIN_CONNECTIONS_MAX)));
        let turns = Arc::new(Semaphore::new(main.num_workers()));
        Workers { main, overflow_metrics: overflow.metrics(), overflow, places, turns }
    }

    /// Takes a place for a connection in the main pool, if one is free.
    pub fn take_place(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.places).try_acquire_owned().ok()
    }

    /// Waits for a turn to write a large reply. Waiting tasks are not in the workers' queues, so a small request is
    /// behind a few large writes instead of thousands.
    pub async fn take_turn(&self) -> SemaphorePermit<'_> {
        let turn = self.turns.acquire().await.expect("the semaphore is never closed");
        // Otherwise each task would return its turn before the next one asks, and none would ever wait.
        yield_now().await;
        turn
    }

    /// Returns whether as many workers run a task as one pool has.
    pub fn are_busy(&self) -> bool {
        // The counter increases when a worker parks and when it wakes, so an even count means that it is awake.
        let busy_count = |pool: &RuntimeMetrics| {
            (0..pool.num_workers())
                .filter(|worker| pool.worker_park_unpark_count(*worker).is_multiple_of(2))
                .count()
        };
        busy_count(&self.main) + busy_count(&self.overflow_metrics) >= self.main.num_workers()
    }
}
