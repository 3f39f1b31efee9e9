//! The queue of the audit log, and the thread that writes it in batches to a file or to standard error.
//!
//! Invariants:
//! * a failed write is repeated until it succeeds. The queue is bounded because connections submit no further write while
//!   they [`must_wait`];
//! * no request waits for disk space, since a lock must be released and taken even then. Records without room in the
//!   queue are dropped instead, those of refused requests first;
//! * every lost record is counted and reported, also by the next start.
//!
//! See also: the content of a record (`net::client::audit`), the file (`audit_file`), losses (`audit_loss`).

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use tracing::{Level, error, info, warn};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

use super::audit_file::AuditFile;
use super::audit_loss::{self, AuditLoss};
use super::queue::LogQueue;
use super::stderr;
use crate::config::{Config, ConnectionSettings, LogFormat};
use crate::exit::Failure;
use crate::net::lock;
use crate::report::environment::user_name;
use crate::startup::crash_record::CrashRecord;
use crate::systemd::{is_journal, journal_prefix};
use quorate_api::condition::{Condition, ConditionCode, ConditionLevel};
use quorate_base::DiskSpace;

/// Size from which the queue is full: 20,000 to 100,000 records.
const QUEUE_BYTES_MAX: u64 = 4 << 20;
/// Pause of the writer, during which the next batch collects. Without it, most records would cost a wake-up and a write.
const BATCH_PAUSE: Duration = Duration::from_millis(10);
/// Size of a write to the file. It is below that of the smallest file.
const FILE_WRITE_BYTES: usize = 64 << 10;
/// Size of a write to standard error: the most that a pipe never mixes with the output of another process.
const PIPE_WRITE_BYTES: usize = 4 << 10;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long `AuditQueueFull` outlasts a full queue. Behind a slow reader, the queue has room for moments.
const FULL_WINDOW: Duration = Duration::from_secs(2);

static QUEUE: LogQueue<Records> = LogQueue::new();
/// Not set for servers in another program's process, whose records go to that program's subscriber.
static DESTINATION: OnceLock<Destination> = OnceLock::new();
static IS_ENABLED: AtomicBool = AtomicBool::new(false);
/// Whether only the reserve is left on a volume with the server's data.
static IS_DISK_LOW: AtomicBool = AtomicBool::new(false);
/// Whether the last write of the file has failed for lack of space.
static LACKS_SPACE: AtomicBool = AtomicBool::new(false);
static DROPPED: AtomicU64 = AtomicU64::new(0);
/// The lost records that the audit log does not mention yet.
static LOSS: Mutex<AuditLoss> = Mutex::new(AuditLoss::NONE);
/// Where a stop leaves the loss. Set once this server has its data directory.
static LOSS_FILE: OnceLock<PathBuf> = OnceLock::new();
/// The number of records that are not written, and a time not after the first of them.
static UNWRITTEN: AtomicU64 = AtomicU64::new(0);
static UNWRITTEN_SINCE: Mutex<String> = Mutex::new(String::new());
static LAST_FULL: Mutex<Option<Instant>> = Mutex::new(None);
/// Why the last write has failed; `None` if it has succeeded.
static WRITE_ERROR: Mutex<Option<String>> = Mutex::new(None);

enum Destination {
    File(PathBuf),
    /// Standard error of a service, with the remedy that moves the log to a file.
    Journal(String),
    Stderr,
}

/// Records of one moment and one author.
struct Records {
    time: String,
    level: Level,
    /// The first fields of each record. They are stored once, since a client chooses their length.
    author: Arc<str>,
    /// The other fields, in one line for each record.
    lines: String,
}

/// Starts the writer. It also runs while the audit log is off, since a reload can turn that on.
pub fn start(config: &Config) -> Result<(), Failure> {
    let destination = match &config.audit_file {
        Some(file) => Destination::File(file.path.clone()),
        None if is_journal() => Destination::Journal(move_to_file(&config.file)),
        None => Destination::Stderr,
    };
    if DESTINATION.set(destination).is_err() {
        return Ok(());
    }

    let file = config.audit_file.clone().map(AuditFile::new);
    // The file and the directories may not exist yet.
    let volume = |path: &Path| {
        std::path::absolute(path)
            .ok()?
            .ancestors()
            .find_map(|dir| dir.metadata().ok())
            .map(|found| found.dev())
    };
    let data_volumes = [volume(&config.data_dir), volume(&config.data_log_dir)];
    let shares_volume =
        config.audit_file.as_ref().is_some_and(|file| data_volumes.contains(&volume(&file.path)));
    let writer = AuditWriter {
        file,
        shares_volume,
        format: config.log.format,
        buffer: Vec::new(),
        buffered_bytes: 0,
        buffered_count: 0,
    };
    let thread = std::thread::Builder::new().name("audit".to_owned()).spawn(|| writer.run());
    thread.map(drop).map_err(|error| Failure::Unexpected(format!("cannot start the audit thread: {error}")))
}

/// Returns the steps that move the audit log to a file, for the server with this configuration file.
fn move_to_file(config: &Path) -> String {
    // `quorate setup install` leaves this file. The administrator's folder is named after the ensemble.
    let label = std::fs::read(config.with_file_name("member.json")).unwrap_or_default();
    let label: serde_json::Value =
        serde_json::from_str(&quorate_base::text::decode(&label)).unwrap_or_default();
    match label["ensemble"]["name"].as_str() {
        Some(name) => format!(
            "run `quorate setup set {name}/admin audit.file=audit.log`, then install the folders and restart the \
             members one by one"
        ),
        None => "add audit.file=audit.log to zoo.cfg, and restart the server".to_owned(),
    }
}

/// Records the current value of `audit.enable`, for the conditions.
pub fn follow(settings: &ConnectionSettings) {
    IS_ENABLED.store(settings.audit, Relaxed);
}

pub fn on_disk_space(space: DiskSpace) {
    IS_DISK_LOW.store(space != DiskSpace::Enough, Relaxed);
}

/// Reports what the last run has lost, or may have. The writer records a known loss behind its next batch.
pub fn on_start(data_dir: &Path) {
    let file = data_dir.join(audit_loss::FILE_NAME);
    if DESTINATION.get().is_none() || LOSS_FILE.set(file.clone()).is_err() {
        return;
    }

    // On a full disk, the file was created, but stays empty.
    let (has_lost, loss) = (file.exists(), AuditLoss::take(&file));
    if has_lost && loss.is_none() {
        warn!("the last run has lost audit records, and had no space to note their number");
        if IS_ENABLED.load(Relaxed) {
            enqueue_event(Level::ERROR, loss_record("count=unknown"));
        }
    }
    if let Some(AuditLoss { count, since }) = loss {
        warn!(count, since, "the last run has lost audit records");
        if IS_ENABLED.load(Relaxed) {
            lock(&LOSS).add(count, &since);
        }
    }
    if CrashRecord::in_dir(data_dir).exists() && IS_ENABLED.load(Relaxed) {
        warn!("the last run has crashed, so its last audit records may be missing");
        enqueue_event(Level::ERROR, loss_record("count=unknown"));
    }
}

fn loss_record(fields: &str) -> String {
    format!("user={}\toperation=auditRecordsLost\t{fields}\tresult=failure", user_name())
}

/// Returns whether audited requests must wait.
pub fn must_wait() -> bool {
    is_full() && !LACKS_SPACE.load(Relaxed)
}

fn is_full() -> bool {
    let is_full = QUEUE.pending_bytes() >= QUEUE_BYTES_MAX;
    if is_full {
        *lock(&LAST_FULL) = Some(Instant::now());
    }
    is_full
}

/// Queues the records of a client's requests. Each is `author` and one of `lines`. A full queue takes them, too, unless
/// the disk is full.
pub fn enqueue_requests(author: &Arc<str>, mut lines: String) {
    // Clients retry the writes that a full disk refuses, so half of the queue is kept for those that succeed.
    if LACKS_SPACE.load(Relaxed) && QUEUE.pending_bytes() >= QUEUE_BYTES_MAX / 2 {
        let is_full = is_full();
        let (kept, dropped): (Vec<_>, Vec<_>) =
            lines.split_inclusive('\n').partition(|line| !is_full && !line.ends_with("\tresult=failure\n"));
        on_dropped(dropped.len() as u64);
        lines = kept.concat();
        if lines.is_empty() {
            return;
        }
    }
    enqueue(Level::INFO, Arc::clone(author), lines);
}

/// Queues a record of the server itself, or drops it if the queue is full.
pub fn enqueue_event(level: Level, record: String) {
    if is_full() {
        on_dropped(1);
    } else {
        enqueue(level, Arc::default(), record);
    }
}

fn on_dropped(count: u64) {
    DROPPED.fetch_add(count, Relaxed);
    lock(&LOSS).add(count, &now());
}

fn enqueue(level: Level, author: Arc<str>, lines: String) {
    if DESTINATION.get().is_none() {
        return lines.lines().for_each(|line| match level {
            Level::ERROR => error!(target: "audit", "{author}{line}"),
            _ => info!(target: "audit", "{author}{line}"),
        });
    }

    UNWRITTEN.fetch_add(lines.lines().count() as u64, Relaxed);
    let bytes = author.len() + lines.capacity();
    QUEUE.push(Records { time: now(), level, author, lines }, bytes);
}

fn now() -> String {
    let mut time = String::with_capacity(32);
    SystemTime.format_time(&mut Writer::new(&mut time)).expect("writing to a string cannot fail");
    time
}

/// Returns the number of dropped records since the start.
pub fn dropped() -> u64 {
    DROPPED.load(Relaxed)
}

/// Returns the memory of the records that are not written.
pub fn pending_bytes() -> u64 {
    QUEUE.pending_bytes()
}

pub(super) fn flush(deadline: Instant) {
    QUEUE.flush(deadline);
    let mut loss = lock(&LOSS).clone();
    loss.add(UNWRITTEN.load(Relaxed), &lock(&UNWRITTEN_SINCE));
    if loss.count == 0 {
        return;
    }

    // The reader of this line may be the one that has stalled, so the next start repeats it.
    let (count, since) = (loss.count, &loss.since);
    error!(count, since, "audit records are lost, since they could not be written before the exit");
    if let Some(Err(error)) = LOSS_FILE.get().map(|file| loss.save(file)) {
        error!(%error, "cannot record the loss for the next start");
    }
}

pub(super) fn conditions() -> Vec<Condition> {
    let Some(destination) = DESTINATION.get().filter(|_| IS_ENABLED.load(Relaxed)) else { return Vec::new() };
    let is_full = is_full() || lock(&LAST_FULL).is_some_and(|at| at.elapsed() < FULL_WINDOW);
    let error = lock(&WRITE_ERROR).clone();

    let mut conditions = Vec::new();
    if is_full || error.is_some() {
        let (reason, remedy) = destination.explain(error.as_deref());
        let (level, effect) = match (LACKS_SPACE.load(Relaxed), is_full) {
            (true, _) if lock(&LOSS).count > 0 => {
                (ConditionLevel::Warning, "audit records are being dropped")
            }
            (true, _) => (ConditionLevel::Warning, "audit records will be dropped once their queue is full"),
            (false, true) => (ConditionLevel::Outage, "writes wait, because the audit queue is full"),
            (false, false) => (ConditionLevel::Warning, "writes will wait once the audit queue is full"),
        };
        let cause = format!("{effect}: {reason}");
        conditions.push(Condition::new(ConditionCode::AuditQueueFull, cause, remedy).with_level(level));
    }
    if let Destination::Journal(remedy) = destination {
        let cause = "the audit log goes to the journal, which drops lines above its rate limit";
        conditions.push(Condition::new(ConditionCode::AuditInJournal, cause, remedy));
    }
    conditions
}

impl Destination {
    /// Returns why records are not written, and the remedy.
    fn explain(&self, error: Option<&str>) -> (String, &'static str) {
        match (self, error) {
            (Destination::File(path), Some(error)) => (
                format!("cannot write {}: {error}", path.display()),
                "free space on that disk, as by moving the rotated audit files off it, or repair the file's directory; a \
                 restart would lose the queued records",
            ),
            (Destination::File(path), None) => (
                format!("the disk of {} is too slow", path.display()),
                "check that disk, or set audit.file to a file on another one",
            ),
            (Destination::Journal(_) | Destination::Stderr, Some(error)) => (
                format!("cannot write to standard error: {error}"),
                "repair the destination of standard error, or set audit.file and restart the server",
            ),
            (Destination::Journal(_) | Destination::Stderr, None) => (
                "the reader of standard error is too slow".to_owned(),
                "resume or restart that reader, such as systemd-journald; set audit.file to do without it",
            ),
        }
    }
}

struct AuditWriter {
    /// `None` for standard error.
    file: Option<AuditFile>,
    /// Whether the file is on a volume of the server's data, whose reserve it must leave to txns.
    shares_volume: bool,
    format: LogFormat,
    /// Whole lines for the next write.
    buffer: Vec<u8>,
    /// The size in the queue of the records that are complete with the next write.
    buffered_bytes: u64,
    /// The number of records in `buffer`.
    buffered_count: u64,
}

impl AuditWriter {
    fn run(mut self) {
        loop {
            for (records, bytes) in QUEUE.take() {
                self.add(&records);
                self.buffered_bytes += bytes;
            }
            self.write();
            self.report_loss();
            std::thread::sleep(BATCH_PAUSE);
        }
    }

    /// Writes a record of the losses so far. They count as lost until it is written, so that a stop reports them, too.
    fn report_loss(&mut self) {
        let AuditLoss { count, since } = lock(&LOSS).clone();
        if count == 0 {
            return;
        }
        let lines = loss_record(&format!("count={count}\tsince={since}"));
        UNWRITTEN.fetch_add(1, Relaxed);
        self.add(&Records { time: now(), level: Level::ERROR, author: Arc::default(), lines });
        self.write();
        lock(&LOSS).count -= count;
    }

    fn add(&mut self, records: &Records) {
        let (priority, write_bytes) = match self.file {
            Some(_) => ("", FILE_WRITE_BYTES),
            None => (journal_prefix(records.level), PIPE_WRITE_BYTES),
        };
        let (head, tail) = records.frame(self.format);

        for line in records.lines.lines() {
            let escaped = (self.format == LogFormat::Json).then(|| escape_json(line));
            let parts = [priority, &head, escaped.as_deref().unwrap_or(line), tail];
            if self.buffer.len() + parts.iter().map(|part| part.len()).sum::<usize>() > write_bytes {
                self.write();
            }
            if self.buffer.is_empty() {
                lock(&UNWRITTEN_SINCE).clone_from(&records.time);
            }
            self.buffered_count += 1;
            parts.iter().for_each(|part| self.buffer.extend_from_slice(part.as_bytes()));
        }
    }

    /// Writes the buffer, however long that takes.
    fn write(&mut self) {
        while let Err(error) = self.try_write() {
            let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
            LACKS_SPACE.store(is_full, Relaxed);
            *lock(&WRITE_ERROR) = Some(error.to_string());
            std::thread::sleep(RETRY_PAUSE);
        }
        *lock(&WRITE_ERROR) = None;
        LACKS_SPACE.store(false, Relaxed);
        self.buffer.clear();
        UNWRITTEN.fetch_sub(std::mem::take(&mut self.buffered_count), Relaxed);
        QUEUE.on_written(std::mem::take(&mut self.buffered_bytes));
    }

    fn try_write(&mut self) -> io::Result<()> {
        match &mut self.file {
            Some(_) if self.shares_volume && IS_DISK_LOW.load(Relaxed) => {
                Err(io::Error::new(io::ErrorKind::StorageFull, "only the reserve of the volume is left"))
            }
            Some(file) => file.append(&self.buffer),
            None => {
                let mut rest = &self.buffer[..];
                let outcome = stderr::write(&mut rest);
                self.buffer.drain(..self.buffer.len() - rest.len());
                outcome
            }
        }
    }
}

impl Records {
    /// Returns what precedes and what follows each of `lines`, so that it looks like a line of the ordinary log.
    /// Formatting each record by `tracing` would cost a quarter of the write rate.
    fn frame(&self, format: LogFormat) -> (String, &'static str) {
        let (time, level) = (self.time.as_str(), self.level.as_str());
        match format {
            LogFormat::Text => {
                let gap = if self.level == Level::ERROR { " " } else { "  " };
                ([time, gap, level, " audit: ", &self.author].concat(), "\n")
            }
            LogFormat::Json => {
                let author = escape_json(&self.author);
                let head = [r#"{"timestamp":""#, time, r#"","level":""#, level, r#"","message":""#, &author];
                (head.concat(), "\",\"target\":\"audit\"}\n")
            }
        }
    }
}

/// Returns `text` as a string of JSON, without the quotes around it.
fn escape_json(text: &str) -> String {
    let mut quoted = serde_json::to_string(text).expect("a string is valid JSON");
    quoted.pop();
    quoted.remove(0);
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_for_the_journal_names_the_folder_of_setup() {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data");
        for release in ["setup-c343ccc7", "setup-60b5cee3"] {
            let remedy = move_to_file(&data.join(release).join("m1/etc/quorate/zoo.cfg"));
            assert!(remedy.contains("`quorate setup set prod/admin audit.file=audit.log`"), "{remedy}");
        }
        assert!(move_to_file(&data.join("zoo.cfg")).starts_with("add audit.file=audit.log to zoo.cfg"));
    }
}
