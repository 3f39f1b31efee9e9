//! Log output and the panic hook.
//!
//! Invariants:
//! * no thread that logs waits for a reader, and the end of the process waits at most a second;
//! * a panic in any thread writes one log line and ends the process;
//! * audit records are written at every log level: only `audit.enable` switches them off.
//!
//! See also: settings of logs (`config`).

pub mod audit;
pub mod audit_file;
mod audit_loss;
pub mod lines;
mod queue;
mod stderr;

use std::str::FromStr as _;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::Registry;
use tracing_subscriber::layer::{Layer as _, SubscriberExt as _};
use tracing_subscriber::reload::{self, Handle};
use tracing_subscriber::util::SubscriberInitExt as _;

use self::lines::LineWriter;
use crate::config::{LogFormat, LogSettings};
use quorate_api::condition::Condition;

/// How long the end of the process waits for the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The handle that changes the log level at runtime.
static LEVEL: OnceLock<Handle<LevelFilter, Registry>> = OnceLock::new();

/// Starts writing log lines.
pub fn start(settings: &LogSettings) {
    let level = LevelFilter::from_str(settings.level).unwrap_or(LevelFilter::INFO);
    let (filter, handle) = reload::Layer::new(level);
    let lines = tracing_subscriber::fmt::layer().with_ansi(false).with_writer(LineWriter::default());
    let lines = match settings.format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    // Only the first call in a process has an effect. Tests may start several servers in one process.
    if tracing_subscriber::registry().with(filter).with(lines).try_init().is_ok() {
        let _ = LEVEL.set(handle); // cannot fail after the first `try_init`
    }
}

/// Returns what is wrong with the logs.
pub fn conditions() -> Vec<Condition> {
    audit::conditions().into_iter().chain(lines::condition()).collect()
}

/// Queues a message for standard error, without a time and a level. This works before `start`, too.
pub fn print_error(message: &str) {
    lines::enqueue(Level::ERROR, lines::URGENT_BYTES_MAX, format!("{message}\n").as_bytes());
}

/// Waits until the queued lines and audit records are written, but at most a second. Called before the process ends.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    audit::flush(deadline - FLUSH_TIMEOUT / 5); // leaves time for the line about lost records
    lines::flush(deadline);
}

/// Changes the level while the server runs.
pub fn set_level(level: &str) {
    if let (Some(handle), Ok(level)) = (LEVEL.get(), LevelFilter::from_str(level)) {
        let _ = handle.reload(level); // cannot fail: the subscriber lives as long as the process
    }
}

/// Makes every panic in this process log a line and abort, so that no task continues with a violated invariant.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let backtrace = std::backtrace::Backtrace::force_capture();
        tracing::error!(%panic, %backtrace, "invariant violated; stopping the server");
        flush();
        std::process::abort();
    }));
}
