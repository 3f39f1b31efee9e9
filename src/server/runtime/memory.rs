//! Returns freed memory to the system, such as that of deleted nodes or of a replaced tree.
//!
//! Invariants:
//! * the event loop does not wait for this, since returning some hundred MiB takes tens of milliseconds.
//!
//! The allocator (mimalloc, chosen in `main`) does this itself, but only while it is used. An idle server would keep several
//! times the memory of its tree.
//!
//! See also: the choice of the allocator (`src/main.rs`), moving nodes (`tree::repack`).

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::monitors::beat;
use crate::net::admin::health::Health;
use quorate_core::tree::{Repack, RepackProgress, SharedTree, Tree};

pub const TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two steps of a repack, in which the tree belongs to clients.
const REPACK_PAUSE: Duration = Duration::from_micros(500);
/// The intervals after the last txn in which the workers collect their pages: before and after the replica shrinks its
/// queues. There are several, since a task cannot choose its worker.
const COLLECT_INTERVALS: Range<u32> = 2..8;

/// Only the program sets it: a server inside another program leaves that program's allocator alone.
static TRIM_HOOK: OnceLock<fn()> = OnceLock::new();

/// Sets the function that makes the allocator give up the calling thread's empty pages, and return freed memory.
pub fn set_trim_hook(hook: fn()) {
    TRIM_HOOK.get_or_init(|| hook);
}

/// Repacks the tree and triggers the allocator's purge regularly until `shutdown`.
pub async fn trim_periodically(health: Arc<Health>, shutdown: CancellationToken) {
    let (mut last_zxid, mut idle_intervals) = (None, 0_u32);
    while shutdown.run_until_cancelled(beat::next(TRIM_INTERVAL)).await.is_some() {
        let (clients, shutdown) = (health.clients(), shutdown.clone());
        let repack_and_trim = move || {
            let tree = clients.as_ref().map(|clients| &clients.server.service.tree);
            if let Some(tree) = tree {
                repack_if_due(tree, &shutdown);
            }
            trim();
            tree.map(|tree| tree.read(Tree::zxid))
        };
        let zxid = beat::check(repack_and_trim).await.flatten(); // fails only when the runtime ends

        idle_intervals = if zxid == last_zxid { idle_intervals.saturating_add(1) } else { 0 };
        last_zxid = zxid;
        if COLLECT_INTERVALS.contains(&idle_intervals) {
            // A page whose blocks other threads have freed stays with its own thread until that collects it.
            let workers = 0..Handle::current().metrics().num_workers();
            let mut tasks: JoinSet<()> = workers.map(|_| async { trim() }).collect();
            while tasks.join_next().await.is_some() {}
        }
    }
}

/// Triggers the allocator's purge.
pub fn trim() {
    if let Some(hook) = TRIM_HOOK.get() {
        hook();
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
