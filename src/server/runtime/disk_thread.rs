//! Starts the disk thread, and passes its reports to the event loop, the metrics and the probes.
//!
//! For a few writes, waking the event loop costs more than handling the report. So if the event loop of a member is
//! waiting, the disk thread takes that step itself, and sends the acknowledgement. It has the driver only between syncs.
//!
//! See also: when writes go to the thread (`write_scheduler`), files (`storage`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{error, warn};

use crate::config::{Config, ServerMode};
use crate::exit::{Failure, WRITE_FAILED};
use crate::limits::backpressure::Backpressure;
use crate::net::admin::health::Health;
use crate::report::stats::ServerStats;
use crate::runtime::disk_queue::DiskQueue;
use crate::runtime::driver::Driver;
use crate::runtime::loan::LoanSlot;
use quorate_base::{DiskSpace, Millis, WriteSeq};
use quorate_storage::{DiskReport, Store};

/// The report of more writes than this is left to the event loop, so that the next sync can begin meanwhile.
const OWN_STEP_WRITES_MAX: u64 = 32;

/// The syncs that the disk thread completes within its batches.
pub struct DiskProgress {
    new_file_syncs: Arc<AtomicU64>,
    seen: u64,
}

impl DiskProgress {
    pub fn of(store: &Store) -> DiskProgress {
        let new_file_syncs = store.new_file_syncs();
        DiskProgress { seen: new_file_syncs.load(Relaxed), new_file_syncs }
    }

    /// Returns the number of syncs of new files since the last call.
    pub fn take(&mut self) -> u64 {
        let count = self.new_file_syncs.load(Relaxed);
        count - std::mem::replace(&mut self.seen, count)
    }
}

/// Starts the disk thread. A disk failure ends the process at once, so that nothing is acknowledged after it.
pub fn start(
    store: Store,
    (config, backpressure): (&Config, &Arc<Backpressure>),
    stats: Arc<ServerStats>,
    health: Arc<Health>,
    slow_sync: Arc<AtomicU64>,
    idle_driver: Arc<LoanSlot<Driver>>,
) -> Result<(DiskQueue, watch::Receiver<WriteSeq>, watch::Receiver<DiskSpace>), Failure> {
    let (durable, receiver) = watch::channel(WriteSeq(0));
    let (disk_space, disk_space_receiver) = watch::channel(DiskSpace::Enough);
    let (mut synced, mut progress) = (WriteSeq(0), DiskProgress::of(&store));
    let runtime = Handle::current();
    // A step of a standalone server may write inline, which would wait for the lock that this thread holds.
    let may_step = !matches!(config.mode, ServerMode::Standalone);

    let report = move |report| match report {
        DiskReport::Durable { seq, took } => {
            let millis = Millis::from(took).0;
            stats.sync_time.observe(millis);
            stats.write_time.observe(millis);
            stats.flush_time.observe(millis);
            let count = seq.0 - synced.0;
            stats.batch_size.observe(count);
            synced = seq;

            let new_file_syncs = progress.take();
            if millis >= slow_sync.load(Relaxed) {
                stats.syncs_slow.add(1);
                warn!(?took, new_file_syncs, "slow log sync");
            }

            health.on_durable(seq);
            stats.disk_missing.set(0);

            let step = |driver: &mut Driver| {
                let _context = runtime.enter();
                driver.on_durable(seq);
                !driver.has_work()
            };
            publish(&durable, seq, || {
                may_step && count <= OWN_STEP_WRITES_MAX && idle_driver.with_value(step) == Some(true)
            });
        }
        DiskReport::FreeSpace(report) => {
            stats.disk_free.set(report.free_bytes);
            stats.disk_reserve.set(report.reserve_bytes);
            crate::logs::audit::on_disk_space(report.room);
            disk_space.send_if_modified(|last| std::mem::replace(last, report.room) != report.room);
        }
        DiskReport::NoRoom(missing_bytes) => on_no_room(missing_bytes, &stats, &health),
        DiskReport::Failed(failure) => {
            error!(%failure, "disk failure; stopping the server");
            crate::logs::print_error(&format!("quorate server: {failure}"));
            crate::exit::exit(WRITE_FAILED);
        }
    };

    let writer = match config.guest {
        Some(_) => Ok(DiskQueue::discarding(store, report)),
        None => DiskQueue::start(store, Arc::clone(backpressure), report),
    };
    let writer =
        writer.map_err(|error| Failure::Unexpected(format!("cannot start the disk thread: {error}")))?;
    Ok((writer, receiver, disk_space_receiver))
}

fn on_no_room(missing_bytes: u64, stats: &ServerStats, health: &Health) {
    if stats.disk_missing.value() == 0 {
        error!(
            missing_mb = missing_bytes.div_ceil(1 << 20),
            "no space for the leader's snapshot; waiting until there is some"
        );
    }
    stats.disk_missing.set(missing_bytes);

    // The disk does not hang, and a restart would only fetch the snapshot again.
    health.on_disk_progress();
}

/// Stores the last durable write, and wakes the receiver unless `try_handle` has done its work.
fn publish(durable: &watch::Sender<WriteSeq>, seq: WriteSeq, try_handle: impl FnOnce() -> bool) {
    // The value comes first: the step may let the event loop end, and the stop would then wait for it forever.
    durable.send_if_modified(|durable| {
        *durable = seq;
        false
    });
    if !try_handle() {
        durable.send_replace(seq);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durable_write_is_visible_before_its_step_and_wakes_only_without_one() {
        let (sender, receiver) = watch::channel(WriteSeq(0));
        for (seq, is_handled) in [(WriteSeq(1), true), (WriteSeq(2), false)] {
            publish(&sender, seq, || {
                assert_eq!(*receiver.borrow(), seq);
                is_handled
            });
            assert_eq!(receiver.has_changed().unwrap(), !is_handled);
        }
    }
}
