//! The way of writes to the disk thread, which counts the txns that are not durable yet.
//!
//! Invariants:
//! * a guest stores nothing, so that it cannot fill the volume of its application. It never votes or acknowledges a txn,
//!   so no server relies on its disk.
//!
//! See also: what a long queue causes (`limits::backpressure`).

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::limits::backpressure::Backpressure;
use quorate_base::{Write, WriteSeq};
use quorate_storage::{DiskReport, DiskWriter, Error, Store, WriterBusy};

const NO_PANIC: &str = "no thread panics while it counts writes";

pub enum DiskQueue {
    Writing(DiskWriter, Arc<Backlog>),
    /// Reports every write as durable at once. The store only keeps the directory locked.
    Discarding {
        _store: Box<Store>,
        report: Box<dyn FnMut(DiskReport) + Send>,
    },
}

/// The batches that the disk thread has not completed.
pub struct Backlog {
    /// The last write of each batch, and the size of its txns.
    batches: Mutex<VecDeque<(WriteSeq, usize)>>,
    backpressure: Arc<Backpressure>,
}

impl DiskQueue {
    /// Starts the disk thread.
    pub fn start(
        store: Store,
        backpressure: Arc<Backpressure>,
        mut report: impl FnMut(DiskReport) + Send + 'static,
    ) -> io::Result<DiskQueue> {
        let backlog = Arc::new(Backlog { batches: Mutex::default(), backpressure });
        let of_thread = Arc::clone(&backlog);
        let writer = DiskWriter::start(store, move |outcome| {
            if let DiskReport::Durable { seq, .. } = &outcome {
                of_thread.on_durable(*seq);
            }
            report(outcome);
        })?;
        Ok(DiskQueue::Writing(writer, backlog))
    }

    /// Creates the queue of a guest.
    pub fn discarding(store: Store, report: impl FnMut(DiskReport) + Send + 'static) -> DiskQueue {
        DiskQueue::Discarding { _store: Box::new(store), report: Box::new(report) }
    }

    pub fn write(&mut self, writes: Vec<(WriteSeq, Write)>) {
        let Some(&(seq, _)) = writes.last() else { return };
        match self {
            DiskQueue::Writing(writer, backlog) => {
                backlog.add(seq, &writes);
                writer.write(writes);
            }
            DiskQueue::Discarding { report, .. } => report(DiskReport::Durable { seq, took: Duration::ZERO }),
        }
    }

    pub fn write_inline(&self, writes: Vec<(WriteSeq, Write)>) -> Result<(), WriterBusy> {
        match self {
            DiskQueue::Writing(writer, _) => writer.write_inline(writes),
            DiskQueue::Discarding { .. } => Err(WriterBusy(writes)),
        }
    }

    pub fn roll(&self) {
        if let DiskQueue::Writing(writer, _) = self {
            writer.roll();
        }
    }

    pub fn stop(self) -> Result<(), Error> {
        match self {
            DiskQueue::Writing(writer, _) => writer.stop(),
            DiskQueue::Discarding { .. } => Ok(()),
        }
    }
}

impl Backlog {
    fn add(&self, last: WriteSeq, writes: &[(WriteSeq, Write)]) {
        let size = |write: &Write| if let Write::Append { txn, .. } = write { txn.len() } else { 0 };
        let bytes = writes.iter().map(|(_, write)| size(write)).sum();
        self.backpressure.disk_bytes.fetch_add(bytes, Relaxed);
        self.batches.lock().expect(NO_PANIC).push_back((last, bytes));
    }

    fn on_durable(&self, durable: WriteSeq) {
        let mut batches = self.batches.lock().expect(NO_PANIC);
        while let Some((_, bytes)) = batches.pop_front_if(|(last, _)| *last <= durable) {
            self.backpressure.disk_bytes.fetch_sub(bytes, Relaxed);
        }
    }
}
