//! Returns freed memory to the system, such as that of a received snapshot or of a replaced tree.
//!
//! Invariants:
//! * the event loop does not wait for this, since returning some hundred MiB takes tens of milliseconds.
//!
//! The allocator (mimalloc, chosen in `main`) does this itself, but only when something large is freed a second or more
//! later. An idle server frees nothing, and would keep several times the memory of its tree.
//!
//! See also: the choice of the allocator (`src/main.rs`).

use std::time::Duration;

use tokio_util::sync::CancellationToken;

const TRIM_INTERVAL: Duration = Duration::from_secs(5);
/// Size of an allocation that makes the allocator purge when it is freed. Nothing is written to it, so it uses no
/// memory.
const LARGE_BYTES: usize = 8 << 20;

/// Triggers the allocator's purge regularly until `shutdown`.
pub async fn trim_periodically(shutdown: CancellationToken) {
    let trigger = || drop(std::hint::black_box(Vec::<u8>::with_capacity(LARGE_BYTES)));
    while shutdown.run_until_cancelled(tokio::time::sleep(TRIM_INTERVAL)).await.is_some() {
        drop(tokio::task::spawn_blocking(trigger).await); // fails only when the runtime ends
    }
}
