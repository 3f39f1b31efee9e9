//! Waiting for something that must happen, however busy the machine is.
//!
//! Invariants:
//! * all polling goes through [`until`] or [`until_async`], which pause between attempts and have a deadline.
//!
//! See also: limits on time (`tests/timed`), the tidy rule `timing`.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::{Duration, Instant};

/// The deadline for anything that must happen. It only ends a test that has failed.
pub const TIMEOUT: Duration = Duration::from_secs(120);
/// The time for which something is observed that must not happen.
pub const SHORT: Duration = Duration::from_millis(200);
/// The time for which the tools wait for all replies of a server, before they report it as silent.
pub const REPLY_LIMIT: Duration = Duration::from_secs(2);
/// The same for an admin port without TLS.
pub const ADMIN_REPLY_LIMIT: Duration = Duration::from_millis(500);

const PAUSE: Duration = Duration::from_millis(10);
/// With more, a tool that often loses a reply would pass.
const SLOW_ATTEMPTS_MAX: usize = 5;

/// The result of one attempt of [`until`].
pub trait Attempt {
    type Value;

    /// Returns the awaited value, or else what was found instead, if that is known.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Attempt for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Attempt for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Display> Attempt for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|found| found.to_string())
    }
}

/// Repeats `attempt` until it returns `true`, `Some` or `Ok`, and returns the value. `what` continues "waiting until".
#[track_caller]
pub fn until<A: Attempt>(what: &str, mut attempt: impl FnMut() -> A) -> A::Value {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().into_result() {
            Ok(value) => return value,
            Err(found) => assert!(Instant::now() < deadline, "timeout while waiting until {what}\n{found}"),
        }
        std::thread::sleep(PAUSE);
    }
}

/// Like [`until`], for a test whose clients and proxies are tasks on its own thread.
pub async fn until_async(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !condition().await {
            tokio::time::sleep(PAUSE).await;
        }
    };
    let result = tokio::time::timeout(TIMEOUT, poll).await;
    result.unwrap_or_else(|_| panic!("timeout while waiting until {what}"));
}

/// Returns the output of a future that must resolve.
pub async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.expect("the future does not resolve")
}

/// Runs `check`, which calls a tool that changes nothing, and asserts its output. A failure is retried only if the check has
/// lasted so long that the tool may have given up on a server after its `limit`, and only a few times.
pub fn retry_if_slow<T>(limit: Duration, mut check: impl FnMut() -> T) -> T {
    for _ in 1..SLOW_ATTEMPTS_MAX {
        let began = Instant::now();
        match catch_unwind(AssertUnwindSafe(&mut check)) {
            Ok(value) => return value,
            Err(failure) if began.elapsed() < limit => resume_unwind(failure),
            Err(_) => {}
        }
    }
    check()
}
