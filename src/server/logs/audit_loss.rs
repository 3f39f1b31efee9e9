//! The audit records that were never written, and the file that carries their number across a restart.
//!
//! Invariants:
//! * a loss is reported in the audit log itself, as soon as that can be written again.

use std::io::{self, Write as _};
use std::path::Path;

/// The name of the file in `dataDir`.
pub(super) const FILE_NAME: &str = "quorate-audit-lost";

/// A number of records, and the time of the first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AuditLoss {
    pub count: u64,
    /// In the format of the log, which sorts by time. Means nothing while `count` is 0.
    pub since: String,
}

impl AuditLoss {
    pub const NONE: AuditLoss = AuditLoss { count: 0, since: String::new() };

    pub fn add(&mut self, count: u64, since: &str) {
        if count > 0 && (self.count == 0 || since < self.since.as_str()) {
            since.clone_into(&mut self.since);
        }
        self.count += count;
    }

    pub fn save(&self, file: &Path) -> io::Result<()> {
        let mut file = quorate_storage::file_options(file).create(true).truncate(true).open(file)?;
        file.write_all(format!("{} {}\n", self.count, self.since).as_bytes())?;
        file.sync_all()
    }

    /// Reads and removes the file that the last stop has left; `None` without one.
    pub fn take(file: &Path) -> Option<AuditLoss> {
        let text = std::fs::read(file).and_then(quorate_base::text::decode_first_line);
        drop(std::fs::remove_file(file)); // at worst, the next start reports the loss again
        let text = text.ok()?;
        let (count, since) = text.trim_end().split_once(' ')?;
        Some(AuditLoss { count: count.parse().ok()?, since: since.to_owned() })
    }
}
