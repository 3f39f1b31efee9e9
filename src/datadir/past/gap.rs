//! Times whose txns a server does not have, and filling them from the history of another member.

use std::fmt;

use quorate_base::Zxid;
use quorate_storage::past::PastFiles;
use serde::{Deserialize, Serialize};

use super::{History, Moment, Reach};
use quorate_api::date;

/// Txns that are missing between two parts of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The last known txn before the gap.
    pub after: Reach,
    /// Where the history goes on: with this txn, or after this snapshot if it has no time.
    pub until: Reach,
}

impl Gap {
    /// Returns the gap between two txns that follow each other in the logs, if anything shows one.
    pub(super) fn between(files: &PastFiles<'_>, after: Reach, until: Reach) -> Option<Gap> {
        // The first txn of an epoch may follow any other.
        let (previous, next) = (Zxid(after.zxid), Zxid(until.zxid));
        let is_next = previous.next() == next
            || previous.may_precede(next) && !files.has_snapshot_between(previous, next);
        (!is_next).then_some(Gap { after, until })
    }

    /// Returns the gap between the last txn of the logs and a later snapshot, if there is one.
    pub(super) fn at_end(files: &PastFiles<'_>, last: Reach, applied: Option<Zxid>) -> Option<Gap> {
        let snapshot = files.snapshot_after(Zxid(last.zxid), applied.unwrap_or(Zxid(i64::MAX)))?;
        Some(Gap { after: last, until: Reach { zxid: snapshot.0, time_ms: None } })
    }

    /// Returns whether a missing txn may be later than `moment`.
    pub(super) fn ends_after(self, moment: Moment) -> bool {
        match moment {
            Moment::Time(time) => self.until.time_ms.is_none_or(|until| until > time),
            Moment::Zxid(zxid) => self.until.first_known() - 1 > zxid.0,
        }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [after, until] = [self.after, self.until].map(|Reach { zxid, time_ms }| match time_ms {
            Some(time) => format!("{} (zxid {zxid:#x})", date::precise(time)),
            None => format!("the snapshot of zxid {zxid:#x}"),
        });
        write!(f, "the changes between {after} and {until} are unknown")
    }
}

impl History {
    /// Adds what the reply of another member to the same query has of the gaps, and keeps the newest `limit` changes.
    pub fn fill_gaps(&mut self, other: History, limit: usize) {
        let total = |history: &History| history.omitted + history.changes.len() as u64;
        let (own_gaps, other_total) = (std::mem::take(&mut self.gaps), total(&other));

        // What neither member knows stays a gap.
        let before_start = Gap { after: Reach::default(), until: other.start };
        for own in &own_gaps {
            for unknown in [&before_start].into_iter().chain(&other.gaps) {
                let after = std::cmp::max_by_key(own.after, unknown.after, |after| after.zxid);
                let until = std::cmp::min_by_key(own.until, unknown.until, |until| until.first_known());
                self.gaps.extend((after.zxid < until.first_known() - 1).then_some(Gap { after, until }));
            }
        }
        self.reach = self.gaps.last().map_or(self.start, |gap| gap.until);

        // The sort is stable, so the changes of a multi keep their order.
        let is_missing =
            |zxid| own_gaps.iter().any(|gap| gap.after.zxid < zxid && zxid < gap.until.first_known());
        self.changes.extend(other.changes.into_iter().filter(|change| is_missing(change.zxid)));
        self.changes.sort_by_key(|change| change.zxid);

        // The other member was asked later, so its total includes newer changes. Below the limit, no older one is missing.
        let known_total = if self.changes.len() < limit { total(self) } else { total(self).max(other_total) };
        self.changes.drain(..self.changes.len().saturating_sub(limit));
        self.omitted = known_total - self.changes.len() as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::past::Change;

    /// The reply of a member that has these txns, each of which is a change.
    fn history(zxids: &[i64]) -> History {
        let at = |zxid: i64| Reach { zxid, time_ms: Some(zxid) };
        let change = |zxid: &i64| Change {
            zxid: *zxid,
            time_ms: *zxid,
            operation: "set".to_owned(),
            path: "/a".to_owned(),
            bytes: None,
            session: 1,
            address: None,
            users: Vec::new(),
        };
        let gaps = zxids.windows(2).filter(|pair| pair[0] + 1 < pair[1]);
        let gaps: Vec<Gap> = gaps.map(|pair| Gap { after: at(pair[0]), until: at(pair[1]) }).collect();
        let (start, changes) = (at(zxids[0]), zxids.iter().map(change).collect());
        History {
            has_unread_logs: false,
            changes,
            omitted: 0,
            reach: gaps.last().map_or(start, |gap| gap.until),
            start,
            gaps,
            silent: Vec::new(),
        }
    }

    #[test]
    fn gap_stays_only_where_no_member_has_the_txns() {
        for (other, merged) in [
            (&[1, 2, 3, 4, 5, 6, 7, 8][..], &[1, 2, 3, 4, 5, 6, 7, 8][..]),
            (&[1, 2, 3, 6, 7, 8], &[1, 2, 3, 6, 7, 8]),
            (&[4, 5, 8], &[1, 2, 4, 5, 7, 8]),
            (&[8], &[1, 2, 7, 8]),
        ] {
            let mut own = history(&[1, 2, 7, 8]);
            own.fill_gaps(history(other), 100);
            assert_eq!(own, history(merged), "{other:?}");
        }
    }

    #[test]
    fn newer_changes_of_the_other_member_do_not_count_as_omitted() {
        let mut own = history(&[1, 2, 5]);
        own.fill_gaps(history(&[1, 2, 3, 4, 5, 6, 7]), 100);
        assert_eq!(own, history(&[1, 2, 3, 4, 5]));
    }

    #[test]
    fn filled_history_keeps_the_newest_changes() {
        let mut own = history(&[1, 2, 5]);
        own.fill_gaps(history(&[3, 4, 5]), 3);
        assert_eq!((own.changes, own.omitted, own.gaps), (history(&[3, 4, 5]).changes, 2, Vec::new()));
    }
}
