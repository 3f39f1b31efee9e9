//! What a search for a time must know of a closed log, so that each log is read only once for that.
//!
//! See also: the search (`time_search`).

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::{Mutex, PoisonError};

use quorate_base::Zxid;
use quorate_storage::past::PastFiles;

use super::Reach;

/// The times of the txns of one log, in ms since 1970.
#[derive(Clone, Debug)]
pub(super) struct LogTimes {
    pub first_ms: i64,
    pub latest_ms: i64,
    pub last: Reach,
    /// The lengths of the steps between two txns that are longer than all later ones, oldest first.
    pub steps_ms: Vec<i64>,
}

/// The logs that were read, by their first zxid and that of the next log.
#[derive(Debug, Default)]
pub struct KnownLogTimes(Mutex<BTreeMap<(Zxid, Zxid), LogTimes>>);

impl KnownLogTimes {
    /// Returns the times of a log whose txns are all committed; `None` if it has no txn.
    pub(super) fn of(&self, files: &PastFiles<'_>, log: Range<Zxid>) -> anyhow::Result<Option<LogTimes>> {
        let known = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (log.start, log.end);
        if let Some(times) = known().get(&key) {
            return Ok(Some(times.clone()));
        }

        let times = LogTimes::read(files, log)?;
        known().retain(|(start, _), _| files.log_start_before_txn(*start).is_some()); // the others are purged
        known().extend(times.clone().map(|times| (key, times)));
        Ok(times)
    }
}

impl LogTimes {
    fn read(files: &PastFiles<'_>, log: Range<Zxid>) -> anyhow::Result<Option<LogTimes>> {
        let mut found: Option<LogTimes> = None;
        files.visit_from(log.start, |txn| {
            if txn.zxid >= log.end {
                return ControlFlow::Break(());
            }
            let (last, time_ms) = (Reach::of(&txn), txn.time_ms);
            let first = || LogTimes { first_ms: time_ms, latest_ms: time_ms, last, steps_ms: Vec::new() };
            let times = found.get_or_insert_with(first);

            let step_ms = time_ms.saturating_sub(times.last.time_ms.unwrap_or(time_ms));
            if step_ms >= 0 {
                times.steps_ms.truncate(times.steps_ms.partition_point(|earlier| *earlier > step_ms));
                times.steps_ms.push(step_ms);
            }
            (times.latest_ms, times.last) = (times.latest_ms.max(time_ms), last);
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }
}
