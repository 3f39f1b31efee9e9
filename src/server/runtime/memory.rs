//! Returns freed memory to the system, such as that of deleted nodes or of a replaced tree.
//!
//! Invariants:
//! * the event loop does not wait for this, since returning some hundred MiB takes tens of milliseconds.
//!
//! The allocator (mimalloc, chosen in `main`) does this itself, but only when something large is freed a second or more
//! later. An idle server frees nothing, and would keep several times the memory of its tree.
//!
//! See also: the choice of the allocator (`src/main.rs`), moving nodes (`tree::repack`).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::net::admin::health::Health;
use quorate_core::tree::{Repack, RepackProgress, SharedTree, Tree};

pub const TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two steps of a repack, in which the tree belongs to clients.
const REPACK_PAUSE: Duration = Duration::from_micros(500);
/// Size of an allocation that makes the allocator purge when it is freed. Nothing is written to it, so it uses no
/// memory.
const LARGE_BYTES: usize = 8 << 20;
/// The intervals after the last txn in which the workers collect their pages: before and after the replica shrinks its
/// queues. There are several, since a task cannot choose its worker.
const COLLECT_INTERVALS: Range<u32> = 2..8;
/// A thread collects its pages after this many allocations above 1 KiB (`mi_option_generic_collect`).
const COLLECT_ALLOCATIONS: usize = 10_000;

/// Repacks the tree and triggers the allocator's purge regularly until `shutdown`.
pub async fn trim_periodically(health: Arc<Health>, shutdown: CancellationToken) {
    let (mut last_zxid, mut idle_intervals) = (None, 0_u32);
    while shutdown.run_until_cancelled(tokio::time::sleep(TRIM_INTERVAL)).await.is_some() {
        let (clients, shutdown) = (health.clients(), shutdown.clone());
        let repack_and_trim = move || {
            let tree = clients.as_ref().map(|clients| &clients.server.service.tree);
            if let Some(tree) = tree {
                repack_if_due(tree, &shutdown);
            }
            trim();
            tree.map(|tree| tree.read(Tree::zxid))
        };
        let zxid = tokio::task::spawn_blocking(repack_and_trim).await.ok().flatten(); // fails only when the runtime ends

        idle_intervals = if zxid == last_zxid { idle_intervals.saturating_add(1) } else { 0 };
        last_zxid = zxid;
        if COLLECT_INTERVALS.contains(&idle_intervals) {
            let workers = 0..Handle::current().metrics().num_workers();
            let mut tasks: JoinSet<()> = workers.map(|_| collect_pages()).collect();
            while tasks.join_next().await.is_some() {}
        }
    }
}

/// Triggers the allocator's purge.
pub fn trim() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(LARGE_BYTES)));
}

/// Makes this worker give up its empty pages, which takes a fraction of a millisecond. A page whose blocks other threads
/// have freed otherwise stays with its thread until that is busy again.
async fn collect_pages() {
    // Without this block, each round could free its page and take a new one.
    let allocate = || std::hint::black_box(Vec::<u8>::with_capacity(2 << 10));
    let _first = allocate();
    (0..COLLECT_ALLOCATIONS).for_each(|_| drop(allocate()));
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
