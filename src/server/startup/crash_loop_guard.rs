//! Prevents crash loops of a guest when the data does not fit into its memory.
//!
//! Invariants:
//! * a guest that needs more memory than its limit re-executes its program, and then only proxies its clients;
//! * so does a guest that crashed twice within its first minutes, for any reason;
//! * an hour later, or once its limit is raised, it loads the data again.
//!
//! See also: proxying clients (`net::client::ensemble_proxy`).

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use crate::config::GuestSettings;
use crate::exit::re_exec;
use crate::monitors::beat;
use crate::net::admin::health::Health;
use crate::startup::memory_limit::MemoryLimits;

/// The file in the guest's directory with the number of failed attempts.
const FILE: &str = "failed-attempts";
/// Failed attempts after which a guest only proxies its clients.
const ATTEMPTS_MAX: u32 = 2;
/// Time after which an attempt counts as successful.
const STABLE_AFTER: Duration = Duration::from_secs(300);
/// Time before the next attempt, while the guest only proxies its clients.
const BACKOFF: Duration = Duration::from_secs(3600);
/// Interval of the memory check. It is short, since a snapshot arrives at some hundred MiB per second.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Counts the attempts of a guest to load the data, across restarts.
#[derive(Clone, Debug)]
pub struct CrashLoopGuard {
    file: PathBuf,
    /// `quorate.guestMemoryInMb`, in bytes.
    configured_bytes: Option<u64>,
    /// The limits of the process at its start.
    limits: MemoryLimits,
}

impl CrashLoopGuard {
    /// Creates the guard of the guest whose data is in `dir`.
    pub fn new(guest: &GuestSettings, dir: &Path, limits: MemoryLimits) -> CrashLoopGuard {
        CrashLoopGuard { file: dir.join(FILE), configured_bytes: guest.memory_bytes, limits }
    }

    /// Returns the memory that the guest may use: by default 90 % of the container's limit.
    fn limit_bytes(&self, limits: MemoryLimits) -> u64 {
        self.configured_bytes.or(limits.hard.map(|limit| limit / 10 * 9)).unwrap_or(u64::MAX)
    }

    /// Counts an attempt as failed, until `reset`, so that a crash needs no further write. Returns `false` if too many
    /// have failed before.
    pub fn start_attempt(&self) -> bool {
        let failed =
            fs::read_to_string(&self.file).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
        if failed >= ATTEMPTS_MAX {
            return false;
        }
        if let Some(dir) = self.file.parent() {
            drop(quorate_storage::create_data_dir(dir)); // if this fails, so does the write, which is logged
        }
        self.write(failed + 1);
        true
    }

    /// Resets the count of failed attempts, after a clean stop or a long run.
    pub fn reset(&self) {
        match fs::remove_file(&self.file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                warn!(file = %self.file.display(), %error, "cannot reset the count of failed attempts; remove the file");
            }
            Ok(()) | Err(_) => {}
        }
    }

    /// Checks the memory until `shutdown`. Above the limit the process re-executes its program, before the kernel kills
    /// it.
    pub async fn watch(self, health: Arc<Health>, shutdown: CancellationToken) {
        let count_success = async {
            sleep(STABLE_AFTER).await;
            self.reset();
        };
        shutdown
            .run_until_cancelled(async { tokio::join!(count_success, self.enforce_limit(&health)) })
            .await;
    }

    async fn enforce_limit(&self, health: &Health) {
        let mut limits = self.limits;
        loop {
            let limit_bytes = self.limit_bytes(limits);
            let used_bytes = tokio::select! {
                used_bytes = usage_above(limit_bytes, health), if limit_bytes < u64::MAX => used_bytes,
                changed = limits.changed() => {
                    limits = changed;
                    continue;
                }
            };

            // The limit may have been raised a moment ago.
            limits = MemoryLimits::read().unwrap_or(limits);
            if used_bytes > self.limit_bytes(limits) {
                let (used_mb, limit_mb) = (used_bytes >> 20, self.limit_bytes(limits) >> 20);
                error!(
                    used_mb,
                    limit_mb, "the data exceeds the memory limit; restarting without it; raise the limit"
                );
                self.write(ATTEMPTS_MAX); // the new process then only proxies clients
                re_exec();
            }
        }
    }

    /// Waits until shutdown or until the next attempt is due, while clients are proxied.
    pub async fn back_off(&self, stop: &CancellationToken) {
        warn!(
            file = %self.file.display(),
            "earlier attempts to load the data failed; only proxying clients for an hour, or until the memory limit is raised"
        );
        let raised = async {
            let mut limits = self.limits;
            while self.limit_bytes(limits) <= self.limit_bytes(self.limits) {
                limits = limits.changed().await;
            }
        };
        if stop.run_until_cancelled(timeout(BACKOFF, raised)).await.is_some() {
            self.reset();
            re_exec();
        }
    }

    fn write(&self, failed: u32) {
        if let Err(error) = fs::write(&self.file, failed.to_string()) {
            warn!(file = %self.file.display(), %error, "cannot record the attempt to load the data");
        }
    }
}

/// Waits until the resident memory exceeds `limit_bytes`, and returns it.
async fn usage_above(limit_bytes: u64, health: &Health) -> u64 {
    loop {
        // The data of an idle server does not grow.
        tokio::select! {
            () = health.until_busy() => sleep(MEMORY_CHECK_INTERVAL).await,
            () = beat::next(IDLE_CHECK_INTERVAL) => {}
        }
        let used_bytes = resident_bytes();
        if used_bytes > limit_bytes {
            return used_bytes;
        }
    }
}

/// Returns the resident memory of this process, without file pages, which the kernel can reclaim.
fn resident_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = |key: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(key))?;
        value.split_whitespace().next()?.parse::<u64>().ok()
    };

    // Some sandboxes report only the total.
    kib("RssAnon:").or_else(|| kib("VmRSS:")).unwrap_or(0) * 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn third_attempt_is_blocked_until_reset() {
        let dir = std::env::temp_dir().join(format!("quorate-attempts-{}", std::process::id()));
        let attempts =
            CrashLoopGuard { file: dir.join(FILE), configured_bytes: None, limits: MemoryLimits::default() };
        assert_eq!(
            [attempts.start_attempt(), attempts.start_attempt(), attempts.start_attempt()],
            [true, true, false]
        );
        attempts.reset();
        assert!(attempts.start_attempt());
        assert!(resident_bytes() > 0);
        fs::remove_dir_all(dir).expect("the test made it");
    }
}
