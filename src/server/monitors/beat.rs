//! Lets periodic checks share their wake-ups and one thread, which is most of what an idle server pays for.
//!
//! Invariants:
//! * a check that hangs delays another one by at most [`PATIENCE`].

use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

use crate::net::lock;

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

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
static QUEUE: LazyLock<SyncSender<Arc<Check>>> = LazyLock::new(|| {
    let (sender, checks) = mpsc::sync_channel::<Arc<Check>>(QUEUE_MAX);
    let thread = std::thread::Builder::new().name("checks".to_owned());
    drop(thread.spawn(move || checks.into_iter().for_each(|check| check.run()))); // without it, each takes another one
    sender
});

/// Sleeps until the next multiple of `interval`, counted from the same instant for all callers.
pub async fn next(interval: Duration) {
    after(Duration::ZERO, interval).await;
}

/// The same, but sleeps for at least `pause`.
pub async fn after(pause: Duration, interval: Duration) {
    let origin = *ORIGIN;
    let beats = (origin.elapsed() + pause).as_millis() / interval.as_millis() + 1;
    sleep_until(origin + Duration::from_nanos_u128(interval.as_nanos() * beats)).await;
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

    #[tokio::test]
    async fn hanging_check_does_not_hold_up_another() {
        let (release, released) = mpsc::channel();
        let (first, second) = tokio::join!(check(move || released.recv()), check(move || release.send(7)));
        assert_eq!((first, second), (Some(Ok(7)), Some(Ok(()))));
    }
}
