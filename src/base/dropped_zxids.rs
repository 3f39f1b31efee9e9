//! The ranges of zxids that a history has left out, whether or not another history had txns there.
//!
//! Invariants:
//! * the ranges ascend, and none has a txn of the history, or the start of an epoch that it is known to have had;
//! * a missing range only hides a loss, whereas a wrong one ends sessions. So in doubt a range is removed.
//!
//! See also: who records and who checks them (`docs/internals/disks.md`).

use std::fmt;

use crate::{Epoch, Zxid};

/// Maximum number of ranges. Each election adds one.
const RANGES_MAX: usize = 100;

/// The zxids between two that a history has. Neither of those two is in the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DroppedRange {
    after: Zxid,
    before: Zxid,
}

/// The newest ranges of zxids that a history has left out, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct DroppedZxids(Vec<DroppedRange>);

impl DroppedRange {
    fn contains(self, zxid: Zxid) -> bool {
        self.after < zxid && zxid < self.before
    }
}

impl DroppedZxids {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, zxid: Zxid) -> bool {
        self.0.iter().any(|range| range.contains(zxid))
    }

    /// Returns the bounds of each range, which are not part of it.
    pub fn bounds(&self) -> impl Iterator<Item = (Zxid, Zxid)> {
        self.0.iter().map(|range| (range.after, range.before))
    }

    /// Returns the ranges of a history whose last txn is `last`, once it continues with `next`. `epoch` is the last one
    /// whose initial history it is known to have.
    pub fn continued(&self, last: Zxid, epoch: Epoch, next: Zxid) -> DroppedZxids {
        // A leader's replies have the start of its epoch until its first txn. Those clients have seen nothing after `last`.
        let mut end = last;
        for range in &self.0 {
            if range.after == end && range.before.counter() == 0 && range.before < next {
                end = range.before;
            }
        }
        let after = end.max(Zxid::new(epoch, 0)).min(next);

        // A candidate that failed has left a range above the end. And a standalone ZooKeeper may have written into one.
        let mut ranges = self.0.clone();
        ranges.retain(|range| range.before <= after && !range.contains(last));

        // A history without txns has no session that could outlive anything.
        if last > Zxid::ZERO && after.next() < next {
            ranges.push(DroppedRange { after, before: next });
        }
        ranges.drain(..ranges.len().saturating_sub(RANGES_MAX));
        DroppedZxids(ranges)
    }

    /// Returns the ranges that both histories have.
    pub fn shared_with(&self, other: &DroppedZxids) -> DroppedZxids {
        DroppedZxids(self.0.iter().copied().filter(|range| other.0.contains(range)).collect())
    }

    /// Parses the text that `Display` writes.
    pub fn parse(text: &str) -> Option<DroppedZxids> {
        let range = |word: &str| {
            let (after, before) = word.split_once('-')?;
            let (after, before) = (after.parse().ok()?, before.parse().ok()?);
            (Zxid::ZERO <= after && after < before).then_some(DroppedRange { after, before })
        };
        let newest = text.split_whitespace().rev().take(RANGES_MAX);
        let mut ranges: Vec<DroppedRange> = newest.map(range).collect::<Option<_>>()?;
        ranges.reverse();
        ranges.is_sorted_by(|earlier, later| earlier.before <= later.after).then_some(DroppedZxids(ranges))
    }
}

impl fmt::Display for DroppedZxids {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.bounds().map(|(after, before)| format!("{:x}-{:x}", after.0, before.0));
        f.write_str(&words.collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zxid(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    /// Returns the ranges after a disk with this last txn and this current epoch has won `epoch`.
    fn elected(earlier: &DroppedZxids, last: Zxid, current: u32, epoch: u32) -> DroppedZxids {
        earlier.continued(last, Epoch(current), zxid(epoch, 0))
    }

    #[test]
    fn range_excludes_its_bounds_and_includes_skipped_epochs() {
        let dropped = elected(&DroppedZxids::default(), zxid(1, 5), 1, 1_002);
        assert!([zxid(1, 6), zxid(2, 0), zxid(1_001, 9)].iter().all(|zxid| dropped.contains(*zxid)));
        assert!(![zxid(1, 5), zxid(1_002, 0), zxid(1_002, 1)].iter().any(|zxid| dropped.contains(*zxid)));
    }

    #[test]
    fn start_of_an_epoch_without_txns_is_never_dropped() {
        let (last, none) = (zxid(1, 5), DroppedZxids::default());
        let second = elected(&none, last, 1, 2);
        assert_eq!(elected(&second, last, 2, 3).to_string(), "100000005-200000000 200000000-300000000");

        // Leaders that keep no ranges had the epochs 2 and 3.
        assert_eq!(elected(&none, last, 3, 4).to_string(), "300000000-400000000");

        // The current epoch of a disk that has lost its log proves nothing, but its ranges do.
        assert_eq!(elected(&second, last, 1, 9).to_string(), "100000005-200000000 200000000-900000000");
        assert_eq!(elected(&second, zxid(1, 3), 1, 9).to_string(), "100000003-900000000");
    }

    #[test]
    fn range_with_a_txn_of_the_history_is_removed() {
        let stale = elected(&DroppedZxids::default(), zxid(1, 5), 1, 2);
        assert_eq!(elected(&stale, zxid(1, 8), 2, 3).to_string(), "200000000-300000000");
    }

    #[test]
    fn history_that_continues_its_epoch_keeps_only_earlier_ranges() {
        let dropped = DroppedZxids::parse("100000005-200000000 200000003-300000000").unwrap();
        assert_eq!(dropped.continued(zxid(2, 3), Epoch(0), zxid(2, 4)).to_string(), "100000005-200000000");
    }

    #[test]
    fn only_the_newest_ranges_are_kept_and_round_trip_as_text() {
        let next = |dropped, epoch| elected(&dropped, zxid(epoch, 1), epoch, epoch + 1);
        let dropped = (1..=150).fold(DroppedZxids::default(), next);
        assert!(!dropped.contains(zxid(50, 2)) && dropped.contains(zxid(51, 2)));
        assert_eq!(DroppedZxids::parse(&dropped.to_string()), Some(dropped));
        for text in ["5", "5-5", "5-x", "5-9 7-a", "ffffffffffffffff-3"] {
            assert_eq!(DroppedZxids::parse(text), None, "{text}");
        }
    }
}
