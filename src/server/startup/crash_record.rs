//! A file that exists while a server runs, so that the next start can tell a crash from a stop.
//!
//! Invariants:
//! * it only feeds a condition and a line of the audit log, so it is never synced, and an error is ignored.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// How long a crash is remembered. Kubernetes waits up to five minutes between two starts.
const MEMORY_MS: i64 = 20 * 60_000;
/// The number of crashes that are remembered.
const CRASHES_MAX: usize = 100;

/// The times of the recent starts after a crash, one on each line, in ms since 1970.
#[derive(Clone)]
pub struct CrashRecord(PathBuf);

impl CrashRecord {
    pub fn in_dir(data_dir: &Path) -> CrashRecord {
        CrashRecord(data_dir.join("quorate-running"))
    }

    /// Returns whether a server runs here, or the last one has crashed.
    pub fn exists(&self) -> bool {
        self.0.exists()
    }

    /// Records a start, and returns the number of recent crashes.
    pub fn on_start(&self, now_ms: i64) -> u64 {
        let crashes: Vec<i64> = fs::read_to_string(&self.0).map_or(Vec::new(), |text| {
            let times = text.lines().filter_map(|line| line.parse().ok());
            let recent = times.filter(|time| (now_ms - MEMORY_MS..=now_ms).contains(time));
            std::iter::once(now_ms).chain(recent).take(CRASHES_MAX).collect()
        });
        let text: String = crashes.iter().map(|time| format!("{time}\n")).collect();
        let file = quorate_storage::file_options(&self.0).create(true).truncate(true).open(&self.0);
        drop(file.and_then(|mut file| file.write_all(text.as_bytes())));
        crashes.len() as u64
    }

    pub fn on_stop(&self) {
        drop(fs::remove_file(&self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_starts_without_a_stop_count_as_crashes() {
        let dir = std::env::temp_dir().join(format!("quorate-crashes-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let record = CrashRecord::in_dir(&dir);

        assert_eq!([0, 1, 2, 3].map(|now| record.on_start(now)), [0, 1, 2, 3]);
        assert_eq!(record.on_start(MEMORY_MS + 3), 2);
        record.on_stop();
        assert_eq!(record.on_start(MEMORY_MS + 4), 0);
        fs::remove_dir_all(&dir).unwrap();
    }
}
