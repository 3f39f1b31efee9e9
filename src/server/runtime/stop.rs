//! Stops a server whose event loop has ended.
//!
//! Invariants:
//! * the disk thread ends after everything else that writes;
//! * a last snapshot begins after all links are closed, so that no client or peer waits for it.
//!
//! See also: the end of the event loop (`event_loop`), the start (`start`).

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::info;

use crate::config::Config;
use crate::exit::Failure;
use crate::runtime::effect_executor::EffectExecutor;
use crate::runtime::event_loop::EndedLoop;
use quorate_core::tree::TreeSnapshot;
use quorate_storage::{Error, Snapshots};

/// Timeout for the last replies at shutdown, and again for the end of the tasks.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(300);
/// Interval of the check whether every connection has ended.
const END_LOOK: Duration = Duration::from_millis(2);
/// The `expect` message for a task that is awaited: it cannot fail to return.
pub const TASK_ENDS: &str = "a panic aborts the process, and the runtime ends last";

/// Sends the last replies and packets, and then ends connections, tasks and the disk thread, in this order.
pub async fn finish(
    ended: EndedLoop,
    config: &Config,
    shutdown: &CancellationToken,
    tasks: &TaskTracker,
) -> Result<(), Failure> {
    let EndedLoop { executor, inbox, mut durable, tree } = ended;
    let EffectExecutor { mut writes, written, snapshots, clients, peers, .. } = executor;

    // No further txn arrives, so a pause of the log would only delay the stop.
    snapshots.slow_log(0);

    // Let connections and links write what is queued, for a limited time.
    clients.close_gracefully();
    let quorum = peers.map(|peers| peers.quorum);

    if let Some(quorum) = &quorum {
        quorum.close_all();
    }

    let drained = async {
        while clients.count() > 0 || quorum.as_ref().is_some_and(|quorum| quorum.writing_count() > 0) {
            sleep(END_LOOK).await;
        }
    };
    if timeout(SHUTDOWN_TIMEOUT, drained).await.is_err() {
        info!(connections = clients.count(), "closing connections with unsent replies");
    }

    drop(inbox); // not earlier, since links close without the inbox
    shutdown.cancel();
    tasks.close();

    // A task that does not end in time is dropped with the runtime.
    let _ = timeout(SHUTDOWN_TIMEOUT, tasks.wait()).await;

    // A snapshot must not be ahead of the log, which may survive. The roll records the log's end in `dataDir`: without
    // that, a start without the log would take the snapshot for another server's, and forget the lineage.
    let has_temporary_log = config.identity.as_ref().is_some_and(|files| files.has_temporary_log);
    let mut saved = Ok(());
    if let Some(tree) = tree
        && has_temporary_log
        && !writes.is_discarding()
    {
        writes.roll();
        if durable.wait_for(|durable| *durable >= written).await.is_ok() {
            saved = tokio::task::spawn_blocking(move || write_snapshot(&snapshots, &tree))
                .await
                .expect(TASK_ENDS);
        }
    }

    // The disk thread ends last, after it has made every write durable.
    tokio::task::spawn_blocking(move || writes.stop()).await.expect(TASK_ENDS)?;
    Ok(saved?)
}

/// Writes the last snapshot at full speed. It has no timeout: giving up could lose writes, whereas a supervisor that kills
/// the server meanwhile leaves the same files as a crash.
fn write_snapshot(snapshots: &Snapshots, tree: &TreeSnapshot) -> Result<(), Error> {
    let (zxid, started) = (tree.zxid(), Instant::now());
    info!(%zxid, "writing a snapshot before the stop, since the log is temporary");
    snapshots.write_final(zxid, tree.digest(), |out| tree.write_body(out))?;
    info!(%zxid, took = ?started.elapsed(), "snapshot written");
    Ok(())
}
