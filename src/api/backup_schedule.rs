//! The two files from which a server on a machine learns of its scheduled backups.
//!
//! Invariants:
//! * each file has one writer: the installation writes the schedule, and the job its result;
//! * a result without a schedule means nothing, so removing the schedule ends every alarm.
//!
//! See also: the job (`cli`, `setup::backups`), the condition (the server's `monitors::backup_monitor`).

use serde::{Deserialize, Serialize};

/// The file of a [`BackupSchedule`], beside `zoo.cfg`.
pub const SCHEDULE_FILE: &str = "quorate-backup.json";
/// The file of a [`JobResult`], in `dataDir`.
pub const RESULT_FILE: &str = "quorate-last-backup";
/// The intervals of the timer. Each divides an hour, so the members keep their distance.
const RUN_MINUTES: [u64; 6] = [5, 10, 15, 20, 30, 60];
/// The runs in each period: one that saves, and two retries.
const RUNS_MIN: u64 = 3;
/// The shortest period that has room for these runs.
pub const PERIOD_MINUTES_MIN: u64 = RUNS_MIN * RUN_MINUTES[0];

/// Where an ensemble saves its backups, and how often.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSchedule {
    /// An absolute path, or the URL of a folder in a bucket.
    pub destination: String,
    pub period_minutes: u32,
    pub keep: u32,
    /// Whether the job has a file of variables, such as a bucket's credentials.
    pub has_variables: bool,
}

/// What the job of one machine knows after its last run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobResult {
    /// The destination that the other fields are about.
    pub destination: String,
    /// The newest backup that the job has saved or checked.
    pub last_good: Option<StoredBackup>,
    /// Why the last run has failed.
    pub error: Option<String>,
}

/// A backup at the destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredBackup {
    pub file: String,
    pub bytes: u64,
    /// Its time, in seconds since 1970.
    pub saved_seconds: u64,
}

impl BackupSchedule {
    pub fn period_seconds(&self) -> u64 {
        u64::from(self.period_minutes) * 60
    }

    /// Returns how often each machine checks whether a backup is due.
    pub fn run_interval_seconds(&self) -> u64 {
        let fitting =
            RUN_MINUTES.into_iter().rfind(|minutes| RUNS_MIN * minutes <= u64::from(self.period_minutes));
        fitting.unwrap_or(RUN_MINUTES[0]) * 60
    }
}
