//! Finds the txn that a time stands for, in logs whose clocks may run backwards.
//!
//! A *candidate* is a txn until that time whose successor is later. A clock that was set back passes the same time
//! again, so there may be several, and the logs do not say which clock was right. If the clock jumped ahead and was
//! set back only after that time, the txns in between may be from before it, too.
//!
//! Invariants:
//! * a txn is returned only if all candidates have the same nodes in the subtree that is wanted.

use std::ops::ControlFlow;

use anyhow::bail;
use jiff::Timestamp;
use quorate_api::refusal::AMBIGUOUS;
use quorate_base::Zxid;
use quorate_core::tree::Txn;
use quorate_storage::past::{PastFiles, PastTxn};

use super::history::{check_end, visit_changes};
use super::{Gap, KnownLogTimes, Moment, Reach};
use quorate_api::inspection::path_below;

/// How long before the time the search begins, so that it does not read years of logs. A day covers a wrong time zone.
const LOOKBACK_MS: i64 = 86_400_000;
/// A shorter step back is the skew between two leaders, and no sign that a long pause before it was a jump.
const CORRECTION_MS_MIN: i64 = 1_000;
/// Number of candidates that a refusal names.
const CANDIDATES_SHOWN: usize = 10;

/// Returns the last txn until `time_ms`, and the next one if there is one; `None` if the logs begin later.
pub(super) fn txns_around(
    files: &PastFiles<'_>,
    known: &KnownLogTimes,
    time_ms: i64,
    top: &str,
    applied: Option<Zxid>,
    caller_ms: Option<i64>,
) -> anyhow::Result<Option<(Zxid, Option<Zxid>)>> {
    let (moment, search) =
        (Moment::Time(time_ms), TimeSearch::run(files, known, time_ms, top, applied, caller_ms)?);
    let Some(&(last, next)) = search.candidates.last() else { return Ok(None) };
    if search.is_ambiguous || search.ahead_until.is_some() {
        bail!(
            "{moment} {AMBIGUOUS}: it may mean {}; give a zxid instead, which `quorate history` shows for each change",
            search.choices().join(" or ")
        );
    }

    // The time of a missing txn is unknown, so a gap after `last` may hide txns from before `time_ms`.
    let gap = match next {
        Some(next) => Gap::between(files, last, next),
        None => {
            check_end(files, Zxid(last.zxid), applied)?;
            Gap::at_end(files, last, applied)
        }
    };
    if let Some(gap) = gap {
        bail!("cannot go back to {moment}: {gap}; try another member or another time");
    }

    let (last, next) = (Zxid(last.zxid), next.map(|next| Zxid(next.zxid)));
    Ok(Some(match applied {
        Some(applied) if applied <= last => (applied, None),
        Some(_) | None => (last, next),
    }))
}

#[derive(Default)]
struct TimeSearch {
    /// Each candidate with its successor, oldest first.
    candidates: Vec<(Reach, Option<Reach>)>,
    /// Whether the first txn is already later than the time, so that a candidate may have been purged.
    begins_later: bool,
    /// Whether the subtree may differ between the candidates.
    is_ambiguous: bool,
    /// The steps that are longer than all later ones, oldest first.
    steps: Vec<ForwardStep>,
    /// The last txn of a clock that was ahead, if that clock may have dated a change of the subtree past the time.
    ahead_until: Option<i64>,
}

/// The time between two txns: a pause, or a jump of the clock.
struct ForwardStep {
    length_ms: i64,
    /// The time of the first change of the subtree after both this step and a candidate.
    first_change_ms: Option<i64>,
}

impl TimeSearch {
    fn run(
        files: &PastFiles<'_>,
        known: &KnownLogTimes,
        time_ms: i64,
        top: &str,
        applied: Option<Zxid>,
        caller_ms: Option<i64>,
    ) -> anyhow::Result<TimeSearch> {
        let is_early = |txn: &Reach| txn.time_ms <= Some(time_ms);
        let (mut search, mut has_changed) = (TimeSearch::default(), false);
        let (start, mut previous) = search.skip_early_logs(files, known, time_ms, applied)?;
        files.visit_from(start, |txn| {
            let current = Reach::of(&txn);
            match previous.replace(current) {
                None => {
                    search.begins_later = !is_early(&current);
                    has_changed = search.begins_later;
                }
                Some(before) => {
                    if is_early(&before) && !is_early(&current) {
                        search.candidates.push((before, Some(current)));
                    }
                    search.record_step(before, txn.time_ms, time_ms);

                    // Only what follows the first candidate can make the others differ from it. Decoding is slow, so
                    // after one change it is limited to the txns that a jump may have dated past the time.
                    let longest_ms = search.steps.first().map_or(0, |step| step.length_ms);
                    if !search.candidates.is_empty()
                        && (!has_changed || txn.time_ms.saturating_sub(longest_ms) <= time_ms)
                        && (Gap::between(files, before, current).is_some() || may_change(&txn, top))
                    {
                        has_changed = true;
                        search.record_change(txn.time_ms);
                    }
                }
            }
            search.is_ambiguous |= has_changed && is_early(&current);

            // The log of a running server may end with txns that it has not applied, and that may never be committed.
            let is_last = applied.is_some_and(|applied| txn.zxid >= applied);
            if is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;

        // No txn may have been logged since the clock was corrected. If it is still ahead, only the caller's shows that.
        if let Some(last) = previous {
            let now_ms = Timestamp::now().as_millisecond().min(caller_ms.unwrap_or(i64::MAX));
            search.record_step(last, now_ms.max(time_ms.saturating_add(1)), time_ms);
        }

        search.candidates.extend(previous.filter(is_early).map(|last| (last, None)));
        Ok(search)
    }

    /// Records the steps of the logs that have only txns until `time_ms`. Returns where the others begin, and the txn before.
    fn skip_early_logs(
        &mut self,
        files: &PastFiles<'_>,
        known: &KnownLogTimes,
        time_ms: i64,
        applied: Option<Zxid>,
    ) -> anyhow::Result<(Zxid, Option<Reach>)> {
        let mut start = files.log_start_before(time_ms.saturating_sub(LOOKBACK_MS))?.unwrap_or(Zxid::ZERO);
        let mut previous = None;

        // Only a running server searches again, and knows which txns will stay.
        for log in files.closed_logs_from(start).take_while(|log| Some(log.end) <= applied) {
            let Some(times) = known.of(files, log.clone())?.filter(|times| times.latest_ms <= time_ms) else {
                break;
            };
            if let Some(before) = previous.replace(times.last) {
                self.record_step(before, times.first_ms, time_ms);
            }
            times.steps_ms.into_iter().for_each(|length_ms| self.record_forward_step(length_ms));
            start = log.end;
        }
        Ok((start, previous))
    }

    fn record_forward_step(&mut self, length_ms: i64) {
        self.steps.truncate(self.steps.partition_point(|step| step.length_ms > length_ms));
        self.steps.push(ForwardStep { length_ms, first_change_ms: None });
    }

    /// Records that the clock went from the txn `before` to `next_ms`, in a search for `time_ms`.
    fn record_step(&mut self, before: Reach, next_ms: i64, time_ms: i64) {
        let length_ms = next_ms.saturating_sub(before.time_ms.unwrap_or(next_ms));
        if length_ms >= 0 {
            return self.record_forward_step(length_ms);
        }

        // The jump that is taken back is the last step that is long enough, so times before that stay usable. A pause
        // hides a part of the correction, so the clock may have been ahead by the whole jump.
        let back_ms = length_ms.saturating_neg();
        let Some(jump) = self.steps.iter().rfind(|step| step.length_ms >= back_ms) else { return };
        let ahead_ms = if back_ms < CORRECTION_MS_MIN { back_ms } else { jump.length_ms };
        let may_be_early = |change_ms: i64| change_ms.saturating_sub(ahead_ms) <= time_ms;

        // A step back to `time_ms` or before leads to another candidate instead.
        if next_ms > time_ms && jump.first_change_ms.is_some_and(may_be_early) {
            self.ahead_until = Some(before.zxid);
        }
    }

    fn record_change(&mut self, change_ms: i64) {
        for step in self.steps.iter_mut().rev().take_while(|step| step.first_change_ms.is_none()) {
            step.first_change_ms = Some(change_ms);
        }
    }

    fn choices(&self) -> Vec<String> {
        let purged = self.begins_later.then(|| "a txn before the history".to_owned());
        let zxids =
            self.candidates.iter().take(CANDIDATES_SHOWN).map(|(txn, _)| format!("zxid {:#x}", txn.zxid));
        let omitted = self.candidates.len().saturating_sub(CANDIDATES_SHOWN);
        let more = (omitted > 0).then(|| format!("{omitted} more"));
        let ahead = self.ahead_until.map(|zxid| format!("a later txn up to zxid {zxid:#x}"));
        purged.into_iter().chain(zxids).chain(more).chain(ahead).collect()
    }
}

/// Returns whether a txn changes a node at or below `top`, or cannot be decoded.
fn may_change(txn: &PastTxn, top: &str) -> bool {
    let Ok(txn) = Txn::decode(txn.bytes.clone()) else { return true };
    let mut is_changed = false;
    visit_changes(&txn.body, &mut |_, path, _| is_changed |= path_below(path.as_bytes(), top).is_some());
    is_changed
}
