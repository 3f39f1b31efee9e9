//! Stops a server whose event loop has ended.
//!
//! Invariants:
//! * the disk thread ends after everything else that writes.
//!
//! See also: the end of the event loop (`event_loop`), the start (`start`).

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::info;

use crate::exit::Failure;
use crate::runtime::effect_executor::EffectExecutor;
use crate::runtime::event_loop::EndedLoop;

/// Timeout for the last replies at shutdown, and again for the end of the tasks.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(300);
/// Interval of the check whether every connection has ended.
const END_LOOK: Duration = Duration::from_millis(2);
/// The `expect` message for a task that is awaited: it cannot fail to return.
pub const TASK_ENDS: &str = "a panic aborts the process, and the runtime ends last";

/// Sends the last replies and packets, and then ends connections, tasks and the disk thread, in this order.
pub async fn finish(
    ended: EndedLoop,
    shutdown: &CancellationToken,
    tasks: &TaskTracker,
) -> Result<(), Failure> {
    let EndedLoop { executor: EffectExecutor { writes, clients, peers, .. }, inbox } = ended;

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

    // The disk thread ends last, after it has made every write durable.
    tokio::task::spawn_blocking(move || writes.stop()).await.expect(TASK_ENDS)?;
    Ok(())
}
