//! Log output and the panic hook.
//!
//! Invariants:
//! * a panic in any thread writes one log line and ends the process;
//! * audit records are written at every log level: only `audit.enable` switches them off.
//!
//! See also: settings of logs (`config`).

use std::str::FromStr as _;
use std::sync::OnceLock;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::Registry;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Layer as _, SubscriberExt as _};
use tracing_subscriber::reload::{self, Handle};
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::config::{LogFormat, LogSettings};
use crate::systemd::LevelWriter;

/// The handle that changes the log level at runtime.
static LEVEL: OnceLock<Handle<Targets, Registry>> = OnceLock::new();

/// Starts writing log lines.
pub fn start(settings: &LogSettings) {
    let level = LevelFilter::from_str(settings.level).unwrap_or(LevelFilter::INFO);
    let (filter, handle) = reload::Layer::new(lines_at(level));
    let lines =
        tracing_subscriber::fmt::layer().with_ansi(false).with_writer(LevelWriter(tracing::Level::INFO));
    let lines = match settings.format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    // Only the first call in a process has an effect. Tests may start several servers in one process.
    if tracing_subscriber::registry().with(filter).with(lines).try_init().is_ok() {
        let _ = LEVEL.set(handle); // cannot fail after the first `try_init`
    }
}

/// Changes the level while the server runs.
pub fn set_level(level: &str) {
    if let (Some(handle), Ok(level)) = (LEVEL.get(), LevelFilter::from_str(level)) {
        let _ = handle.reload(lines_at(level)); // cannot fail: the subscriber lives as long as the process
    }
}

/// Returns a filter for lines of this level, and for every record of the audit log.
fn lines_at(level: LevelFilter) -> Targets {
    Targets::new().with_default(level).with_target("audit", level.max(LevelFilter::INFO))
}

/// Makes every panic in this process log a line and abort, so that no task continues with a violated invariant.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let backtrace = std::backtrace::Backtrace::force_capture();
        tracing::error!(%panic, %backtrace, "invariant violated; stopping the server");
        std::process::abort();
    }));
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn audit_log_is_complete_at_every_log_level() {
        for level in [LevelFilter::ERROR, LevelFilter::WARN, LevelFilter::DEBUG] {
            let lines = lines_at(level);
            assert!(lines.would_enable("audit", &Level::INFO), "{level}");
            assert_eq!(lines.would_enable("quorate::server", &Level::INFO), level >= LevelFilter::INFO);
        }
    }
}
