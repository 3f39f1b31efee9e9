//! The ordinary log: a bounded queue of lines, and the thread that writes them to standard error.
//!
//! Invariants:
//! * lines keep their order, and each is written whole or not at all;
//! * every line that is not written is counted.
//!
//! See also: the audit log, which has its own queue (`audit`).

use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use tracing::{Level, Metadata, warn};
use tracing_subscriber::fmt::MakeWriter;

use super::queue::LogQueue;
use super::stderr;
use crate::net::lock;
use crate::systemd::journal_prefix;
use quorate_api::condition::{Condition, ConditionCode};

/// Limit of the queue: about 8,000 lines.
const QUEUE_BYTES_MAX: u64 = 2 << 20;
/// The limit for errors and conditions, so that a flood hides neither a fault nor the reason for an exit.
pub(super) const URGENT_BYTES_MAX: u64 = 2 * QUEUE_BYTES_MAX;
/// How long `LogLinesDropped` lasts after a drop.
const DROP_WINDOW: Duration = Duration::from_secs(60);

static QUEUE: LogQueue<Vec<u8>> = LogQueue::new();
static DROPPED: AtomicU64 = AtomicU64::new(0);
static LAST_DROP: Mutex<Option<Instant>> = Mutex::new(None);
/// Whether the writer runs. The first line starts it.
static HAS_WRITER: LazyLock<bool> =
    LazyLock::new(|| std::thread::Builder::new().name("log".to_owned()).spawn(write_queue).is_ok());

/// Queues whole lines of one level, or drops them if the queue has `bytes_max`.
pub(super) fn enqueue(level: Level, bytes_max: u64, text: &[u8]) {
    if QUEUE.pending_bytes() >= bytes_max {
        return on_drop();
    }

    let mut lines = Vec::with_capacity(text.len() + journal_prefix(level).len());
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        lines.extend_from_slice(journal_prefix(level).as_bytes());
        lines.extend_from_slice(line);
    }

    if *HAS_WRITER {
        let bytes = lines.capacity();
        QUEUE.push(lines, bytes);
    } else {
        // A process that gets no thread cannot serve either, and this may be its message about that.
        drop(stderr::write(&mut &lines[..]));
    }
}

fn write_queue() {
    let mut reported = 0;
    loop {
        let mut is_writable = true;
        for (lines, bytes) in QUEUE.take() {
            is_writable = stderr::write(&mut &lines[..]).is_ok();
            if !is_writable {
                on_drop();
            }
            QUEUE.on_written(bytes);
        }

        // Marks the gap for whoever reads the log later. After a failed write, this line would only cause the next one.
        let total = dropped();
        if is_writable && total > reported && QUEUE.pending_bytes() < QUEUE_BYTES_MAX {
            warn!(count = total - reported, "log lines dropped: standard error did not take them");
            reported = total;
        }
    }
}

fn on_drop() {
    DROPPED.fetch_add(1, Relaxed);
    *lock(&LAST_DROP) = Some(Instant::now());
}

/// Returns the number of dropped lines since the start.
pub fn dropped() -> u64 {
    DROPPED.load(Relaxed)
}

pub(super) fn flush(deadline: Instant) {
    QUEUE.flush(deadline);
}

pub(super) fn condition() -> Option<Condition> {
    lock(&LAST_DROP).filter(|at| at.elapsed() < DROP_WINDOW)?;
    Some(Condition::new(
        ConditionCode::LogLinesDropped,
        "log lines are dropped, because the reader of standard error is too slow or gone",
        "resume or restart that reader, such as systemd-journald, or set quorate.log.level to log less",
    ))
}

/// The writer for `tracing`, which passes each event in one call.
pub(super) struct LineWriter {
    level: Level,
    bytes_max: u64,
}

impl Default for LineWriter {
    fn default() -> LineWriter {
        LineWriter { level: Level::INFO, bytes_max: QUEUE_BYTES_MAX }
    }
}

impl io::Write for LineWriter {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        enqueue(self.level, self.bytes_max, text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for LineWriter {
    type Writer = LineWriter;

    fn make_writer(&self) -> LineWriter {
        LineWriter::default()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> LineWriter {
        let is_urgent = *event.level() == Level::ERROR || event.target() == "condition";
        LineWriter {
            level: *event.level(),
            bytes_max: if is_urgent { URGENT_BYTES_MAX } else { QUEUE_BYTES_MAX },
        }
    }
}
