//! Paces the periodic checks, whose wake-ups are most of what an idle server pays for.
//!
//! The checks share their wake-ups and one thread. After [`AWAKE_TIME`] without activity the process *rests*, and they run
//! only every [`REST_INTERVAL`].
//!
//! Invariants:
//! * activity ends a rest, and the checks that it has delayed run at once;
//! * no expiry, failover or lease depends on these checks;
//! * a check that hangs delays another one by at most [`PATIENCE`].

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, Condvar, LazyLock, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

use crate::net::lock;
use quorate_base::Millis;

/// How long the checks keep their own intervals after activity.
const AWAKE_TIME: Duration = Duration::from_secs(15);
/// The interval of the checks during a rest. It is a multiple of their own intervals.
pub const REST_INTERVAL: Duration = Duration::from_secs(20);
/// How long a check waits for the shared thread, before it takes another one.
const PATIENCE: Duration = Duration::from_millis(250);
/// Maximum number of checks that wait for the shared thread.
const QUEUE_MAX: usize = 64;

/// Work that the first of two threads takes.
struct Check(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl Check {
    fn run(&self) {
        let work = lock(&self.0).take();
        work.into_iter().for_each(|work| work());
    }
}

/// The time from which all checks count their intervals, and the last activity.
struct Beat {
    origin: Instant,
    /// In milliseconds since `origin`.
    active_at: AtomicU64,
    rest_ended: Notify,
    /// The same signal, for a thread.
    thread_signal: (Mutex<()>, Condvar),
}

impl Beat {
    fn new() -> Beat {
        Beat {
            origin: Instant::now(),
            active_at: AtomicU64::new(0),
            rest_ended: Notify::new(),
            thread_signal: Default::default(),
        }
    }

    fn is_rest_due(&self, active_at: u64) -> bool {
        self.origin.elapsed() >= Millis(active_at).as_duration() + AWAKE_TIME
    }

    fn is_resting(&self) -> bool {
        self.is_rest_due(self.active_at.load(SeqCst))
    }

    fn on_activity(&self) {
        let before = self.active_at.swap(Millis::from(self.origin.elapsed()).0, SeqCst);
        if self.is_rest_due(before) {
            self.rest_ended.notify_waiters();
            let _guard = lock(&self.thread_signal.0); // a thread has either yet to check the rest, or waits already
            self.thread_signal.1.notify_all();
        }
    }

    fn block_while_resting(&self, limit: Duration) {
        let (mutex, signal) = &self.thread_signal;
        drop(signal.wait_timeout_while(lock(mutex), limit, |()| self.is_resting()));
    }

    /// Returns the first multiple of `interval` that is at least `pause` away.
    fn due(&self, pause: Duration, interval: Duration) -> Instant {
        let beats = (self.origin.elapsed() + pause).as_millis() / interval.as_millis() + 1;
        self.origin + Duration::from_nanos_u128(interval.as_nanos() * beats)
    }

    async fn after(&self, pause: Duration, interval: Duration) {
        // Created before the rest is checked, so that its end is not missed.
        let rest_ended = self.rest_ended.notified();
        let due = self.due(pause, interval);
        if self.is_resting() {
            tokio::select! {
                () = sleep_until(self.due(pause, REST_INTERVAL)) => {}
                () = rest_ended => {}
            }
        }
        sleep_until(due).await;
    }
}

static BEAT: LazyLock<Beat> = LazyLock::new(Beat::new);
static QUEUE: LazyLock<SyncSender<Arc<Check>>> = LazyLock::new(|| {
    let (sender, checks) = mpsc::sync_channel::<Arc<Check>>(QUEUE_MAX);
    let thread = std::thread::Builder::new().name("checks".to_owned());
    drop(thread.spawn(move || checks.into_iter().for_each(|check| check.run()))); // without it, each takes another one
    sender
});

/// Ends or postpones the rest, because something has happened that a check may have to notice.
pub fn on_activity() {
    BEAT.on_activity();
}

pub fn is_resting() -> bool {
    BEAT.is_resting()
}

/// Blocks this thread while the process rests, for at most `limit`.
pub fn block_while_resting(limit: Duration) {
    BEAT.block_while_resting(limit);
}

/// Sleeps until the next multiple of `interval`, counted from the same instant for all callers. A rest prolongs that.
pub async fn next(interval: Duration) {
    after(Duration::ZERO, interval).await;
}

/// The same, but sleeps for at least `pause`.
pub async fn after(pause: Duration, interval: Duration) {
    BEAT.after(pause, interval).await;
}

/// Sleeps until the next multiple of `interval`, even during a rest. For checks that must not be late.
pub async fn next_without_rest(interval: Duration) {
    sleep_until(BEAT.due(Duration::ZERO, interval)).await;
}

/// Runs a short check that may block. Returns `None` if it panics, or the runtime ends.
pub async fn check<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, mut result) = oneshot::channel();
    let check = Arc::new(Check(Mutex::new(Some(Box::new(move || drop(sender.send(work())))))));
    if QUEUE.try_send(Arc::clone(&check)).is_ok()
        && let Ok(result) = timeout(PATIENCE, &mut result).await
    {
        return result.ok();
    }
    drop(tokio::task::spawn_blocking(move || check.run()));
    result.await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(1);

    /// Returns a beat whose rest has just begun, so that its next check is seconds away.
    fn resting() -> Beat {
        Beat { origin: Instant::now() - AWAKE_TIME, ..Beat::new() }
    }

    #[tokio::test]
    async fn rest_delays_a_check() {
        let (awake, resting) = (Beat::new(), resting());
        let first = tokio::select! {
            biased;
            () = resting.after(Duration::ZERO, INTERVAL) => "resting",
            () = awake.after(100 * INTERVAL, INTERVAL) => "awake",
        };
        assert_eq!(first, "awake");
    }

    #[tokio::test]
    async fn activity_ends_the_rest_of_a_waiting_check() {
        let beat = resting();
        tokio::join!(biased; beat.after(Duration::ZERO, INTERVAL), async { beat.on_activity() });
        assert!(beat.origin.elapsed() < REST_INTERVAL);
        assert!(!beat.is_resting());
    }

    #[test]
    fn activity_releases_a_blocked_thread() {
        let (beat, started) = (resting(), Instant::now());
        beat.block_while_resting(20 * INTERVAL);
        assert!(started.elapsed() >= 20 * INTERVAL);

        std::thread::scope(|scope| {
            scope.spawn(|| beat.on_activity());
            beat.block_while_resting(AWAKE_TIME);
        });
        assert!(started.elapsed() < AWAKE_TIME);
    }

    #[tokio::test]
    async fn hanging_check_does_not_hold_up_another() {
        let (release, released) = mpsc::channel();
        let (first, second) = tokio::join!(check(move || released.recv()), check(move || release.send(7)));
        assert_eq!((first, second), (Some(Ok(7)), Some(Ok(()))));
    }
}
