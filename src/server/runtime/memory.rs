//! Returns freed memory to the system, such as that of deleted nodes or of a replaced tree.
//!
//! Invariants:
//! * the event loop does not wait for this, since returning some hundred MiB takes tens of milliseconds.
//!
//! The allocator (mimalloc, chosen in `main`) does this itself, but only when something large is freed a second or more
//! later. An idle server frees nothing, and would keep several times the memory of its tree.
//!
//! See also: the choice of the allocator (`src/main.rs`), moving nodes (`tree::repack`).

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::net::admin::health::Health;
use quorate_core::tree::{Repack, RepackProgress, SharedTree, Tree};

const TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two steps of a repack, in which the tree belongs to clients.
const REPACK_PAUSE: Duration = Duration::from_micros(500);
/// Size of an allocation that makes the allocator purge when it is freed. Nothing is written to it, so it uses no
/// memory.
const LARGE_BYTES: usize = 8 << 20;

/// Repacks the tree and triggers the allocator's purge regularly until `shutdown`.
pub async fn trim_periodically(health: Arc<Health>, shutdown: CancellationToken) {
    while shutdown.run_until_cancelled(tokio::time::sleep(TRIM_INTERVAL)).await.is_some() {
        let (clients, shutdown) = (health.clients(), shutdown.clone());
        let trim = move || {
            if let Some(clients) = clients {
                repack_if_due(&clients.context.service.tree, &shutdown);
            }
            drop(std::hint::black_box(Vec::<u8>::with_capacity(LARGE_BYTES)));
        };
        drop(tokio::task::spawn_blocking(trim).await); // fails only when the runtime ends
    }
}

fn repack_if_due(tree: &SharedTree, shutdown: &CancellationToken) {
    if !tree.read(Tree::is_repack_due) {
        return;
    }
    let mut repack = Repack::default();
    while !shutdown.is_cancelled() && tree.try_repack(&mut repack) == RepackProgress::Pending {
        std::thread::sleep(REPACK_PAUSE);
    }
}
