//! The disk thread: batches the writes that arrive while the disk is busy, and performs them with one sync.
//!
//! Invariants:
//! * if the disk has been idle for longer than a sync takes, a write begins at once;
//! * writes that arrive during one sync are covered by the next; on a slow disk also those that follow soon after it;
//! * writes are performed in the order given, including those that the event loop performs itself while the disk is
//!   idle.
//!
//! See also: how a write is performed (`batch_writer`), how many share one sync (`group_commit`), ending the process
//! after a failure (`server`).

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Instant;

use super::batch_writer::{BatchWriter, DiskReport, txn_bytes};
use super::error::Error;
use super::store::Store;
use crate::log::group_commit::GroupCommit;
use quorate_base::{Write, WriteSeq};

/// The handle of the disk thread.
#[derive(Debug)]
pub struct DiskWriter {
    /// Unbounded, so that the event loop never waits. The protocol limits how long a member's disk may lag.
    queue: Option<Sender<DiskRequest>>,
    thread: Option<JoinHandle<Result<(), Error>>>,
    state: Arc<WriterState>,
    is_stopping: Arc<AtomicBool>,
}

#[derive(Debug)]
struct WriterState {
    batch_writer: Mutex<BatchWriter>,
    /// Number of queued writes and rolls that the thread has not performed yet.
    queued: AtomicUsize,
}

/// Writes that were not performed, since the disk thread has earlier ones in its queue, or the log is slowed.
#[derive(Debug)]
pub struct WriterBusy(pub Vec<(WriteSeq, Write)>);

#[derive(Debug)]
enum DiskRequest {
    Writes(Vec<(WriteSeq, Write)>),
    Roll,
}

/// The log file after a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AfterBatch {
    /// Further writes are appended to it.
    Continue,
    /// The next write starts a new file.
    RollLog,
}

impl DiskWriter {
    /// Starts the thread. `report` is called on the thread that performs the writes.
    pub fn start(store: Store, report: impl FnMut(DiskReport) + Send + 'static) -> io::Result<DiskWriter> {
        let (orders, inbox) = channel();
        let batch_writer = BatchWriter::new(store, report);
        let is_stopping = Arc::clone(&batch_writer.is_stopping);
        let state =
            Arc::new(WriterState { batch_writer: Mutex::new(batch_writer), queued: AtomicUsize::new(0) });
        let of_thread = Arc::clone(&state);
        let builder = std::thread::Builder::new().name("disk".to_owned());
        let thread = builder.spawn(move || run(&of_thread, &inbox))?;
        Ok(DiskWriter { queue: Some(orders), thread: Some(thread), state, is_stopping })
    }

    /// Queues writes, which share one sync. After a failure it does nothing: the failure was reported.
    pub fn write(&self, writes: Vec<(WriteSeq, Write)>) {
        self.send(DiskRequest::Writes(writes));
    }

    /// Performs writes on the calling thread, which waits for the disk. If it has nothing else to do, this is faster
    /// than two thread switches. After a failure it does nothing: the failure was reported.
    pub fn write_inline(&self, writes: Vec<(WriteSeq, Write)>) -> Result<(), WriterBusy> {
        // Writes must keep their order. Only the event loop queues them, so none can arrive between this check and the
        // write.
        if self.state.queued.load(Ordering::Acquire) > 0 {
            return Err(WriterBusy(writes));
        }
        let mut batch_writer = self.state.batch_writer();
        if batch_writer.pace.is_pause_due() {
            return Err(WriterBusy(writes));
        }
        if batch_writer.perform(&writes, || {}).is_ok() {
            batch_writer.check_free_space();
        }
        Ok(())
    }

    /// Queues the start of a new log file, as before a snapshot.
    pub fn roll(&self) {
        self.send(DiskRequest::Roll);
    }

    /// Performs everything queued, ends the thread and unlocks the directories. A snapshot that waits for room is dropped
    /// with all later writes, none of which was reported.
    pub fn stop(mut self) -> Result<(), Error> {
        self.end()
    }

    fn send(&self, order: DiskRequest) {
        if let Some(orders) = &self.queue {
            // The count rises before the request is queued, so that the thread never subtracts what was not added.
            self.state.queued.fetch_add(order.len(), Ordering::AcqRel);
            // The thread ends only after it has reported a failure.
            let _ = orders.send(order);
        }
    }

    fn end(&mut self) -> Result<(), Error> {
        self.queue = None;
        self.is_stopping.store(true, Ordering::Relaxed);
        match self.thread.take().map(JoinHandle::join) {
            None => Ok(()),
            Some(Ok(_)) if self.state.batch_writer().store.is_blocked() => Ok(()),
            Some(Ok(done)) => done.and_then(|()| self.state.batch_writer().store.failure()),
            Some(Err(panic)) => std::panic::resume_unwind(panic),
        }
    }
}

impl DiskRequest {
    /// The number that this request adds to `queued`.
    fn len(&self) -> usize {
        match self {
            DiskRequest::Writes(writes) => writes.len(),
            DiskRequest::Roll => 1,
        }
    }
}

impl Drop for DiskWriter {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            // The failure was reported by the thread.
            let _ = self.end();
        }
    }
}

impl WriterState {
    fn batch_writer(&self) -> MutexGuard<'_, BatchWriter> {
        self.batch_writer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Performs queued writes until the `DiskWriter` is dropped or the disk fails. The first write starts a batch at once,
/// unless `group` expects more writes soon: on a slow disk one sync for all of them is faster than two.
fn run(state: &WriterState, inbox: &Receiver<DiskRequest>) -> Result<(), Error> {
    let (mut batch, mut group, mut synced) = (Vec::new(), GroupCommit::default(), Instant::now());
    let snapshots = state.batch_writer().store.snapshots();
    loop {
        // The wait ends when the next check of the free space is due, so that an idle disk is watched, too.
        let pause = state.batch_writer().check_free_space();
        let first = match inbox.recv_timeout(pause) {
            Ok(first) => first,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        };

        let (pause, bytes_max) = {
            let pace = &mut state.batch_writer().pace;
            (pace.take_pause(), pace.batch_bytes_max())
        };
        snapshots.pause_log(pause);

        // Collect what is queued, and what `group` expects soon. A roll ends the batch, since later writes belong in
        // the next file.
        let mut after = add_to_batch(first, &mut batch);
        let mut bytes = txn_bytes(&batch);
        while after == AfterBatch::Continue && batch.len() < group.target_batch() && bytes < bytes_max {
            let wait = group.wait(batch.len(), synced.elapsed());
            let Ok(order) = inbox.recv_timeout(wait) else { break };
            let earlier = batch.len();
            after = add_to_batch(order, &mut batch);
            bytes += txn_bytes(&batch[earlier..]);
        }

        let (started, count, mut arrived) = (Instant::now(), batch.len(), 0);

        // `queued` falls to 0 before the report: the event loop then finds the disk idle, and may write inline. What
        // remains arrived during the sync.
        let on_written = || arrived = state.queued.fetch_sub(count, Ordering::AcqRel) - count;
        state.batch_writer().perform(&batch, on_written)?;

        synced = Instant::now();
        let rolls = usize::from(after == AfterBatch::RollLog);
        group.on_synced(count, synced - started, arrived - rolls);
        batch.clear();

        // A roll takes two more syncs, for which the report of the batch need not wait.
        if after == AfterBatch::RollLog {
            state.batch_writer().roll()?;
            state.queued.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

/// Adds writes to the batch, or ends both the batch and the log file. Writes queued together stay in one batch.
fn add_to_batch(order: DiskRequest, batch: &mut Vec<(WriteSeq, Write)>) -> AfterBatch {
    match order {
        DiskRequest::Writes(mut writes) => {
            batch.append(&mut writes);
            AfterBatch::Continue
        }
        DiskRequest::Roll => AfterBatch::RollLog,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::mpsc::{self, channel};

    use super::*;
    use crate::sim_disk::{DiskFaults, SimDisk};
    use crate::{Disk, FreeSpaceReport, Layout, Options};
    use quorate_base::{DiskSpace, Recovered, ServerId, StateDecoder, Zxid};

    fn open(disk: &SimDisk) -> Store {
        reopen(disk).0
    }

    fn reopen(disk: &SimDisk) -> (Store, Recovered) {
        let layout = Layout::in_dir(Path::new("/d"), ServerId(1));
        let options = Options { prealloc_bytes: 0, ..Options::default() };
        let contents = StateDecoder::unread(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'/']);
        Store::open(Arc::new(disk.clone()), layout, options, &contents).unwrap()
    }

    /// A writer and its reports, except those about free space.
    fn start(disk: &SimDisk) -> (DiskWriter, mpsc::Receiver<DiskReport>) {
        let (reports, seen) = channel();
        let keep = move |report| {
            if !matches!(report, DiskReport::FreeSpace(_)) {
                reports.send(report).unwrap();
            }
        };
        (DiskWriter::start(open(disk), keep).unwrap(), seen)
    }

    fn append(zxid: i64) -> Write {
        let mut txn = vec![0; 32];
        txn[12..20].copy_from_slice(&zxid.to_be_bytes());
        Write::Append { zxid: Zxid(zxid), txn: txn.into() }
    }

    #[test]
    fn all_queued_writes_are_durable_after_stop() {
        let disk = SimDisk::new(1);
        let (writer, seen) = start(&disk);
        for seq in 1..=3_000 {
            writer.write(vec![(WriteSeq(seq), append(seq as i64))]);
            if seq == 2_000 {
                writer.roll();
            }
        }
        writer.stop().unwrap();
        disk.crash();
        let (mut last, mut syncs) = (WriteSeq(0), 0);
        for report in seen {
            let DiskReport::Durable { seq, .. } = report else { panic!("{report:?}") };
            assert!(seq > last);
            (last, syncs) = (seq, syncs + 1);
        }
        assert_eq!(last, WriteSeq(3_000));
        assert!((3..=3_000).contains(&syncs), "a batch is bounded");
        let logs = disk.list(Path::new("/d/version-2")).unwrap();
        let logs: Vec<_> =
            logs.iter().filter(|it| it.name.starts_with("log.")).map(|it| &it.name[..]).collect();
        assert_eq!(logs, ["log.1", "log.7d1"]);
    }

    #[test]
    fn batch_is_reported_before_the_roll_that_ends_it() {
        let disk = SimDisk::new(1);
        let ((reports, seen), faulty) = (channel(), disk.clone());
        let fail_after_batch = move |report| match report {
            DiskReport::Durable { .. } => {
                faulty.set_faults(DiskFaults { sync_per_mille: 1_000, ..DiskFaults::default() });
                reports.send("durable").unwrap();
            }
            DiskReport::Failed(_) => reports.send("failed").unwrap(),
            DiskReport::FreeSpace(_) | DiskReport::NoRoom(_) => {}
        };
        let writer = DiskWriter::start(open(&disk), fail_after_batch).unwrap();

        // The thread finds both requests at once.
        let held = writer.state.batch_writer();
        writer.write(vec![(WriteSeq(1), append(1))]);
        writer.roll();
        drop(held);

        assert!(writer.stop().is_err(), "the roll syncs after the report");
        assert_eq!(seen.iter().collect::<Vec<_>>(), ["durable", "failed"]);
        disk.crash();
        disk.set_faults(DiskFaults::default());
        assert_eq!(reopen(&disk).1.txns.len(), 1);
    }

    #[test]
    fn inline_writes_keep_their_order_with_queued_writes() {
        let disk = SimDisk::new(1);
        let (reports, seen) = channel();
        let keep = move |report| {
            if let DiskReport::Durable { seq, .. } = report {
                reports.send(seq).unwrap();
            }
        };
        let writer = DiskWriter::start(open(&disk), keep).unwrap();
        for seq in 1..=2_000 {
            let write = vec![(WriteSeq(seq), append(seq as i64))];
            match seq % 3 {
                0 => writer.write(write),
                _ => match writer.write_inline(write) {
                    Ok(()) => {}
                    Err(WriterBusy(write)) => writer.write(write),
                },
            }
        }
        // Once the queue is empty, the calling thread performs the write.
        let mut last = vec![(WriteSeq(2_001), append(2_001))];
        while let Err(WriterBusy(back)) = writer.write_inline(last) {
            last = back;
            std::thread::yield_now();
        }
        assert_eq!(seen.try_iter().last(), Some(WriteSeq(2_001)), "it is durable when the call returns");
        writer.stop().unwrap();
        disk.crash();
        let (_, recovered) = reopen(&disk);
        assert_eq!(recovered.txns.len(), 2_001);
    }

    #[test]
    fn failed_inline_write_stops_the_writer_thread() {
        let disk = SimDisk::new(1);
        let (writer, seen) = start(&disk);
        disk.set_faults(DiskFaults { sync_per_mille: 1_000, ..DiskFaults::default() });
        writer.write_inline(vec![(WriteSeq(1), append(1))]).unwrap();
        assert!(matches!(seen.recv().unwrap(), DiskReport::Failed(_)));
        disk.set_faults(DiskFaults::default());
        writer.write(vec![(WriteSeq(2), append(2))]);
        assert_eq!(
            writer.stop().unwrap_err().to_string(),
            "cannot sync /d/version-2/log.1: injected sync error"
        );
        assert!(seen.recv().is_err(), "nothing is reported after a failure");
    }

    #[test]
    fn failure_is_reported_once_and_ends_the_thread() {
        let disk = SimDisk::new(1);
        let (writer, seen) = start(&disk);
        disk.set_faults(DiskFaults { sync_per_mille: 1_000, ..DiskFaults::default() });
        writer.write(vec![(WriteSeq(1), append(1))]);
        let DiskReport::Failed(failure) = seen.recv().unwrap() else { panic!("the sync fails") };
        assert_eq!(failure.to_string(), "cannot sync /d/version-2/log.1: injected sync error");
        disk.set_faults(DiskFaults::default());
        writer.write(vec![(WriteSeq(2), append(2))]);
        assert_eq!(writer.stop().unwrap_err().to_string(), failure.to_string());
        assert!(seen.recv().is_err(), "nothing is reported after a failure");
    }

    #[test]
    fn low_and_recovered_disk_space_are_reported() {
        let disk = SimDisk::new(1);
        let (reports, seen) = channel();
        let layout = Layout::in_dir(Path::new("/d"), ServerId(1));
        let options = Options { prealloc_bytes: 0, reserve_bytes: 2_000, ..Options::default() };
        let contents = StateDecoder::unread(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'/']);
        let store = Store::open(Arc::new(disk.clone()), layout, options, &contents).unwrap().0;
        disk.put(Path::new("/d/other"), &[1; 10_000]);
        disk.set_faults(DiskFaults { capacity_bytes: Some(20_000), ..DiskFaults::default() });
        let keep = move |report| {
            // The receiver is dropped at the end of the test.
            let _ = reports.send(report);
        };
        let writer = DiskWriter::start(store, keep).unwrap();
        let until = |room| {
            let mut rooms =
                seen.iter().filter(|it| matches!(it, DiskReport::FreeSpace(it) if it.room == room));
            rooms.next().unwrap()
        };
        until(DiskSpace::Enough);
        let mut seq = 0;
        let shrunk = 'low: loop {
            seq += 1;
            writer.write(vec![(WriteSeq(seq), append(seq as i64))]);
            loop {
                match seen.recv().unwrap() {
                    DiskReport::Durable { .. } => break,
                    DiskReport::FreeSpace(FreeSpaceReport { room: DiskSpace::Enough, .. }) => {}
                    DiskReport::FreeSpace(it) => break 'low it,
                    other @ (DiskReport::NoRoom(_) | DiskReport::Failed(_)) => panic!("{other:?}"),
                }
            }
        };
        assert_eq!(shrunk.room, DiskSpace::Low);
        assert!(shrunk.free_bytes > 1_700, "{shrunk:?} is reported in time");
        assert!(seq > 100, "{seq} writes went before");
        disk.remove(Path::new("/d/other")).unwrap();
        until(DiskSpace::Enough);
        writer.stop().unwrap();
    }
}
