//! Reports the age of the last good backup, on a machine that has a schedule.
//!
//! See also: the two files (`api::backup_schedule`).

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use quorate_api::backup_schedule::{BackupSchedule, JobResult, RESULT_FILE, SCHEDULE_FILE};
use quorate_api::condition::{Condition, ConditionCode, ConditionLevel};
use quorate_api::date;
use quorate_base::text::printable;

use crate::handle::ServerHandle;
use crate::monitors::beat;
use crate::net::lock;

const INTERVAL: Duration = Duration::from_secs(2);
/// The runs of the job that may pass before a due backup is late. A single one may meet a restart of the server.
const GRACE_RUNS: u64 = 2;

/// The scheduled backups of this machine. Times are in seconds since 1970.
struct BackupState {
    schedule: BackupSchedule,
    /// When the schedule was installed or changed.
    scheduled_at: u64,
    result: JobResult,
}

/// Reads the files at an interval. Never returns.
pub async fn run(config_file: PathBuf, data_dir: PathBuf, server: Arc<ServerHandle>) {
    let files = Arc::new((config_file.with_file_name(SCHEDULE_FILE), data_dir.join(RESULT_FILE)));
    loop {
        let files = Arc::clone(&files);
        let read = beat::check(move || BackupState::read(&files.0, &files.1));
        let Some(state) = read.await else { return };

        let now = u64::try_from((server.now)().wall_ms / 1000).unwrap_or(0);
        server.stats.backup_saved.set(state.as_ref().and_then(BackupState::saved_at).unwrap_or(0));
        server.stats.backup_due.set(state.as_ref().map_or(0, BackupState::due_at));
        *lock(&server.findings.backup) = state.and_then(|state| state.condition(now));
        beat::next(INTERVAL).await;
    }
}

impl BackupState {
    /// Returns `None` without a schedule. A result that is damaged, or about another destination, counts as none.
    fn read(schedule_file: &Path, result_file: &Path) -> Option<BackupState> {
        let schedule: BackupSchedule = serde_json::from_slice(&fs::read(schedule_file).ok()?).ok()?;
        let modified = fs::metadata(schedule_file).ok()?.modified().ok()?;
        let scheduled_at = modified.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();

        let result =
            fs::read(result_file).ok().and_then(|bytes| serde_json::from_slice::<JobResult>(&bytes).ok());
        let result = result.filter(|result| result.destination == schedule.destination).unwrap_or_default();
        Some(BackupState { schedule, scheduled_at, result })
    }

    fn saved_at(&self) -> Option<u64> {
        self.result.last_good.as_ref().map(|backup| backup.saved_seconds)
    }

    /// Returns the latest time for the next backup. The first one of a schedule is due at once.
    fn due_at(&self) -> u64 {
        let next = self.saved_at().map_or(0, |saved| saved.saturating_add(self.schedule.period_seconds()));
        next.max(self.scheduled_at)
    }

    /// Returns a warning if the backup is late, and until then a note if the last run has failed.
    fn condition(&self, now: u64) -> Option<Condition> {
        let is_late = now.saturating_sub(self.due_at()) > GRACE_RUNS * self.schedule.run_interval_seconds();
        let time = |seconds: u64| date::precise(seconds.saturating_mul(1000).cast_signed());
        let age = match self.saved_at() {
            Some(saved) => format!("the last good backup is from {}", time(saved)),
            None => {
                format!("no backup has succeeded since the schedule began at {}", time(self.scheduled_at))
            }
        };

        let (cause, remedy) = match &self.result.error {
            Some(error) => (
                format!("{age}, and the last run has failed: {}", printable(error)),
                "correct what makes the backup fail, and run `sudo systemctl start quorate-backup` on this machine",
            ),
            None if is_late => (
                format!("{age}, and the job does not run or does not finish"),
                "check `systemctl status quorate-backup.timer quorate-backup` on this machine",
            ),
            None => return None,
        };
        let level = if is_late { ConditionLevel::Warning } else { ConditionLevel::Note };
        Some(Condition::new(ConditionCode::BackupMissing, cause, remedy).with_level(level))
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::backup_schedule::StoredBackup;

    use super::*;

    const HOUR: u64 = 3_600;

    /// Returns the level at the hour `now`, for a daily schedule that began at hour 100.
    fn level(saved: Option<u64>, error: Option<&str>, now: u64) -> Option<ConditionLevel> {
        let destination = String::new();
        let schedule = BackupSchedule { destination, period_minutes: 24 * 60, keep: 7, has_variables: false };
        let last_good =
            saved.map(|hour| StoredBackup { file: String::new(), bytes: 1, saved_seconds: hour * HOUR });
        let result = JobResult { last_good, error: error.map(str::to_owned), ..JobResult::default() };
        let state = BackupState { schedule, scheduled_at: 100 * HOUR, result };
        state.condition(now * HOUR).map(|condition| condition.level)
    }

    #[test]
    fn daily_backup_is_missing_two_hours_after_it_was_due() {
        // The third backup is from before the schedule was turned off and on again.
        for (saved, due) in [(Some(110), 134), (None, 100), (Some(10), 100)] {
            assert_eq!(level(saved, None, due + 2), None);
            assert_eq!(level(saved, Some("disk full"), due + 2), Some(ConditionLevel::Note));
            assert_eq!(level(saved, None, due + 3), Some(ConditionLevel::Warning));
            assert_eq!(level(saved, Some("disk full"), due + 3), Some(ConditionLevel::Warning));
        }
    }
}
