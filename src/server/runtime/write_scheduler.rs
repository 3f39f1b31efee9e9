//! Decides when writes go to the disk thread, and when the event loop writes them itself.
//!
//! Invariants:
//! * writes reach the disk in the order of `push`;
//! * a write is deferred only while every worker is busy, and for at most [`DELAY_MAX`].
//!
//! A sync costs as much processor time for one write as for a hundred, on this machine and on its host. So while the
//! workers are busy, a few writes wait for more, which the workers' tasks will bring. Without this, a load of mostly
//! reads would cause thousands of syncs per second, with a few writes each.
//!
//! See also: files (`storage`), handling a disk failure (`disk_thread`).

use std::time::{Duration, Instant};

use crate::clock;
use crate::net::workers::Workers;
use crate::runtime::disk_queue::DiskQueue;
use quorate_base::{Millis, Write, WriteSeq};
use quorate_storage::{Error, WriterBusy};

/// Number of writes from which a batch is submitted at once, even if the workers are busy.
const WORTH_A_SYNC: usize = 64;
/// Maximum delay of a write: about as long as its sync takes.
const DELAY_MAX: Duration = Duration::from_micros(500);
/// Limits of the batches that the event loop writes itself: number of writes, and their total size.
const WRITES_HERE_MAX: usize = 32;
const BYTES_HERE_MAX: usize = 64 << 10;
/// Mean duration of a sync from which all writes go to the disk thread for a while. A single slow sync is not enough,
/// since a write by way of the disk thread takes a third longer.
const DISK_SLOW: Duration = Duration::from_millis(2);
/// Number of syncs that the moving mean covers, roughly.
const DISK_MEAN_OF: u32 = 8;
/// Time without inline writes after the disk was slow.
const DISK_SLOW_WAIT: Millis = Millis(1_000);

/// The disk thread, and the batch of writes that is not submitted to it yet.
pub struct WriteScheduler {
    writer: DiskQueue,
    gathered: Vec<(WriteSeq, Write)>,
    /// When the first write was added to the batch.
    since: Instant,
    workers: Workers,
    /// The time from which the event loop may write inline.
    inline_writes_from: Millis,
    /// Moving mean of the duration of inline writes.
    disk_mean: Duration,
}

impl WriteScheduler {
    /// Creates a scheduler with an empty batch.
    pub fn new(writer: DiskQueue, workers: Workers) -> WriteScheduler {
        WriteScheduler {
            writer,
            gathered: Vec::new(),
            since: Instant::now(),
            workers,
            inline_writes_from: clock::mono(),
            disk_mean: Duration::ZERO,
        }
    }

    /// Appends a write to the batch.
    pub fn push(&mut self, seq: WriteSeq, write: Write) {
        if self.gathered.is_empty() {
            self.since = Instant::now();
        }
        self.gathered.push((seq, write));
    }

    /// Returns whether this server stores nothing.
    pub fn is_discarding(&self) -> bool {
        matches!(self.writer, DiskQueue::Discarding { .. })
    }

    /// Returns whether the batch has writes.
    pub fn has_pending(&self) -> bool {
        !self.gathered.is_empty()
    }

    /// Returns whether the batch should wait for more writes, which the tasks that are ready may bring.
    pub fn should_wait(&self) -> bool {
        (1..WORTH_A_SYNC).contains(&self.gathered.len())
            && self.workers.are_busy()
            && self.since.elapsed() < DELAY_MAX
    }

    /// Returns whether the event loop may write the batch inline. That saves two thread switches, but delays all other
    /// events for the duration of a sync. So the writes must be few and small, a worker idle, and the disk fast.
    pub fn can_write_inline(&self) -> bool {
        let writes = &self.gathered;
        if writes.is_empty() || writes.len() > WRITES_HERE_MAX {
            return false;
        }

        // Only appends qualify: any other write, such as a whole snapshot, may take long.
        let bytes = writes.iter().try_fold(0, |sum, (_, write)| {
            let Write::Append { txn, .. } = write else { return None };
            Some(sum + txn.len())
        });
        bytes.is_some_and(|bytes| bytes <= BYTES_HERE_MAX)
            && clock::mono() >= self.inline_writes_from
            && !self.workers.are_busy()
    }

    /// Makes the batch durable, or submits it if the disk thread is busy. Returns how long this took.
    pub fn write_inline(&mut self) -> Duration {
        let begun = Instant::now();
        if let Err(WriterBusy(writes)) = self.writer.write_inline(std::mem::take(&mut self.gathered)) {
            self.writer.write(writes);
            return begun.elapsed(); // not part of the mean, since this did not wait for the disk
        }

        // While the disk is slow, leave the writes to its thread. The mean starts over for the next attempt.
        let took = begun.elapsed();
        self.disk_mean = (self.disk_mean * (DISK_MEAN_OF - 1) + took) / DISK_MEAN_OF;
        if self.disk_mean >= DISK_SLOW {
            self.inline_writes_from = clock::mono() + DISK_SLOW_WAIT;
            self.disk_mean = Duration::ZERO;
        }
        took
    }

    /// Submits the batch to the disk thread.
    pub fn submit(&mut self) {
        if !self.gathered.is_empty() {
            // The next batch probably has the same size.
            let next = Vec::with_capacity(self.gathered.len());
            self.writer.write(std::mem::replace(&mut self.gathered, next));
        }
    }

    /// Submits the batch, and starts a new log file for later writes, as before a snapshot.
    pub fn roll(&mut self) {
        self.submit();
        self.writer.roll();
    }

    /// Makes all writes durable, and ends the disk thread.
    pub fn stop(mut self) -> Result<(), Error> {
        self.submit();
        self.writer.stop()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use bytes::Bytes;
    use tokio::runtime::{Builder, Handle};

    use super::*;
    use quorate_base::{ServerId, StateDecoder, Zxid};
    use quorate_storage::{Layout, Options, SimDisk, Store};

    fn start() -> WriteScheduler {
        let (layout, options) = (Layout::in_dir(Path::new("/d"), ServerId(1)), Options::default());
        let store =
            Store::open(Arc::new(SimDisk::new(1)), layout, options, &StateDecoder::unread(&[])).unwrap().0;
        WriteScheduler::new(
            DiskQueue::start(store, Arc::default(), |_| {}).unwrap(),
            Workers::new(Handle::current()),
        )
    }

    fn push(writes: &mut WriteScheduler, count: usize) {
        for _ in 0..count {
            writes.push(WriteSeq(1), Write::Append { zxid: Zxid(1), txn: Bytes::new() });
        }
    }

    #[test]
    fn small_batch_is_delayed_briefly_only_while_all_workers_are_busy() {
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let within = runtime.spawn(async {
            let mut writes = start();
            assert!(!writes.should_wait(), "the batch is empty");
            push(&mut writes, 1);
            writes.since = Instant::now() - DELAY_MAX;
            assert!(!writes.should_wait(), "it has waited long enough");
            writes.since = Instant::now() + Duration::from_secs(60); // however slow the test is
            assert!(writes.should_wait() && !writes.can_write_inline());
            push(&mut writes, WORTH_A_SYNC - 1);
            assert!(!writes.should_wait(), "they are enough");
            writes.gathered.truncate(1);
            writes
        });
        let writes = runtime.block_on(within).unwrap();
        crate::wait::until("the worker has nothing to do", || !writes.should_wait());
        assert!(writes.can_write_inline());
    }
}
