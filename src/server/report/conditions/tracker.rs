//! How long each condition has lasted, and the log lines at its beginning and its end.

use std::collections::BTreeMap;

use quorate_api::condition::{Condition, ConditionCode, ConditionLevel};
use quorate_base::Millis;
use tracing::{error, info, warn};

use crate::net::dial::human_duration;

/// The most that one sample adds to the age of a condition that may still end by itself. After a pause of the process, it
/// has had no time to end.
const STEP_MAX: Millis = Millis(3_000);
/// How long an election, a synchronization or the start of the other members may take.
const SETTLING_TIME: Millis = Millis(10_000);
/// How long a promotion may follow the synchronization of an observer, and DNS may have the former address of a pod.
const MEMBERSHIP_TIME: Millis = Millis(60_000);
/// How long an administrator's next step may be due: the restart after a drain, or the stop of a removed member.
const NEXT_STEP_TIME: Millis = Millis(300_000);
/// How far the clocks of healthy machines may differ. Some issuers, such as cert-manager, do not backdate certificates.
const CLOCK_DIFFERENCE: Millis = Millis(30_000);

/// A code, and the peer that it is about. Several conditions may share one, such as for two large nodes.
type Key = (ConditionCode, Option<i64>);

/// The conditions of the last sample.
#[derive(Default)]
pub struct ConditionTracker {
    /// Those that a report has shown. They stand while the event loop gives no newer one.
    reported: Vec<Condition>,
    /// Those that only a series of samples shows.
    sampled: Vec<Condition>,
    episodes: BTreeMap<Key, Episode>,
}

/// The time in which a condition holds.
#[derive(Clone, Copy, Default)]
struct Episode {
    age: Millis,
    /// The highest level at which it was logged.
    logged: Option<ConditionLevel>,
}

/// An event for the log.
#[derive(Debug, PartialEq, Eq)]
pub enum ConditionChange {
    Began(Condition),
    Ended(Key, Millis),
}

impl ConditionTracker {
    /// Records a sample that was taken `elapsed` after the previous one. `reported` is `None` without a report.
    pub fn record(
        &mut self,
        elapsed: Millis,
        reported: Option<Vec<Condition>>,
        sampled: Vec<Condition>,
    ) -> Vec<ConditionChange> {
        let mut previous = std::mem::take(&mut self.episodes);
        self.sampled = sampled;
        if let Some(reported) = reported {
            self.reported = reported;
        }

        for key in self.reported.iter().chain(&self.sampled).map(key_of) {
            let older = |episode: Episode| {
                let step = if episode.age < delay(&key.0) { elapsed.min(STEP_MAX) } else { elapsed };
                Episode { age: episode.age + step, ..episode }
            };
            let episode = previous.remove(&key).map(older);
            self.episodes.entry(key).or_insert(episode.unwrap_or_default());
        }

        let is_new = |condition: &Condition| {
            is_worth_logging(condition) && self.episodes[&key_of(condition)].logged < Some(condition.level)
        };
        let began: Vec<Condition> = self.last().into_iter().filter(is_new).collect();
        for condition in &began {
            let episode = self.episodes.entry(key_of(condition)).or_default();
            episode.logged = episode.logged.max(Some(condition.level));
        }

        let ended = previous.into_iter().filter(|(_, episode)| episode.logged.is_some());
        let ended = ended.map(|(key, episode)| ConditionChange::Ended(key, episode.age));
        ended.chain(began.into_iter().map(ConditionChange::Began)).collect()
    }

    /// Returns whether no condition would end, or become a warning, only because time passes.
    pub fn is_steady(&self) -> bool {
        self.sampled.is_empty() && self.episodes.iter().all(|((code, _), episode)| episode.age >= delay(code))
    }

    /// Returns the conditions of the last sample, causes first.
    pub fn last(&self) -> Vec<Condition> {
        self.with_ages(self.reported.clone())
    }

    /// Adds the sampled conditions to those of a newer report, and gives each its age. One that may still end by itself
    /// becomes a note.
    pub fn with_ages(&self, mut conditions: Vec<Condition>) -> Vec<Condition> {
        conditions.extend_from_slice(&self.sampled);
        for condition in &mut conditions {
            let age = self.episodes.get(&key_of(condition)).map_or(Millis(0), |episode| episode.age);
            condition.seconds = condition.seconds.max(age.0 / 1000);
            if age < delay(&condition.code) {
                condition.level = ConditionLevel::Note;
            }
        }
        conditions.sort_by_key(|condition| (condition.level == ConditionLevel::Note, key_of(condition)));
        conditions
    }
}

impl ConditionChange {
    pub fn log(&self) {
        match self {
            ConditionChange::Began(Condition { code, level, peer, cause, remedy, .. }) => {
                let remedy = Some(remedy.as_str()).filter(|remedy| !remedy.is_empty());
                match level {
                    ConditionLevel::Outage => error!(target: "condition", %code, peer, remedy, "{cause}"),
                    ConditionLevel::Warning => warn!(target: "condition", %code, peer, remedy, "{cause}"),
                    ConditionLevel::Note => info!(target: "condition", %code, peer, remedy, "{cause}"),
                }
            }
            ConditionChange::Ended((code, peer), age) => {
                let lasted = human_duration(age.as_duration());
                info!(target: "condition", %code, peer, lasted, "condition ended");
            }
        }
    }
}

fn key_of(condition: &Condition) -> Key {
    (condition.code.clone(), condition.peer)
}

/// Returns how long a condition may last in a healthy ensemble.
fn delay(code: &ConditionCode) -> Millis {
    use ConditionCode as Code;
    const SETTLING: [Code; 9] = [
        Code::CannotListen,
        Code::NoQuorum,
        Code::NoLeader,
        Code::LeaseLapsed,
        Code::DisksIncomplete,
        Code::DnsFails,
        Code::SourceLost,
        Code::StandbysBlocked,
        Code::DigestMismatch,
    ];
    // A write that was pending during a pause of the process looks stalled until the disk thread has run.
    const CONFIRMED: [Code; 2] = [Code::DiskStalled, Code::ServerHangs];

    if SETTLING.contains(code) {
        SETTLING_TIME
    } else if matches!(code, Code::Draining | Code::NonMemberFollows) {
        NEXT_STEP_TIME
    } else if matches!(code, Code::VoteMissing | Code::WrongServerId) {
        MEMBERSHIP_TIME
    } else if *code == Code::CertificatePending {
        CLOCK_DIFFERENCE
    } else if CONFIRMED.contains(code) {
        Millis(1)
    } else {
        Millis(0)
    }
}

/// Leaves out what is a note only while it is young, and the start, which has lines of its own.
fn is_worth_logging(condition: &Condition) -> bool {
    let is_young = condition.level == ConditionLevel::Note && condition.code.level() > ConditionLevel::Note;
    !is_young && condition.code != ConditionCode::JustStarted
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Millis = Millis(1_000);

    fn condition(code: ConditionCode) -> Condition {
        Condition::new(code, "why", "what")
    }

    fn levels(tracker: &ConditionTracker) -> Vec<ConditionLevel> {
        tracker.last().iter().map(|condition| condition.level).collect()
    }

    #[test]
    fn tracker_is_not_steady_while_time_alone_changes_a_condition() {
        let (mut tracker, lost) = (ConditionTracker::default(), condition(ConditionCode::NoQuorum));
        for _ in 0..=SETTLING_TIME.0 / SECOND.0 {
            assert_eq!(tracker.is_steady(), tracker.last().is_empty());
            tracker.record(SECOND, Some(vec![lost.clone()]), Vec::new());
        }
        assert!(tracker.is_steady());

        tracker.record(Millis(20_000), None, vec![condition(ConditionCode::LoginsFail)]);
        assert!(!tracker.is_steady());
        assert_eq!(tracker.last().iter().map(|condition| condition.seconds).max(), Some(30));
    }

    #[test]
    fn condition_is_logged_once_at_its_beginning_and_once_at_its_end() {
        let (mut tracker, full) = (ConditionTracker::default(), condition(ConditionCode::DiskFull));
        let mut record = |found: &[Condition]| tracker.record(SECOND, Some(found.to_vec()), Vec::new());

        assert_eq!(record(std::slice::from_ref(&full)), [ConditionChange::Began(full.clone())]);
        assert_eq!(record(&[Condition { cause: "other words".to_owned(), ..full }]), []);
        assert_eq!(record(&[]), [ConditionChange::Ended((ConditionCode::DiskFull, None), SECOND)]);
        assert_eq!(record(&[]), []);
    }

    #[test]
    fn election_is_a_silent_note_until_it_has_lasted_ten_seconds() {
        let mut tracker = ConditionTracker::default();
        let electing = || Some(vec![condition(ConditionCode::NoLeader)]);
        for _ in 0..2 {
            assert!((0..10).all(|_| tracker.record(SECOND, electing(), Vec::new()).is_empty()));
            assert_eq!(levels(&tracker), [ConditionLevel::Note]);
            assert_eq!(tracker.record(SECOND, Some(Vec::new()), Vec::new()), []);
        }

        let logged = (0..11).flat_map(|_| tracker.record(SECOND, electing(), Vec::new())).count();
        assert_eq!((logged, levels(&tracker)), (1, vec![ConditionLevel::Outage]));
    }

    #[test]
    fn removed_member_is_a_note_for_five_minutes() {
        let mut tracker = ConditionTracker::default();
        let mut record =
            || tracker.record(SECOND, Some(vec![condition(ConditionCode::NonMemberFollows)]), Vec::new());
        assert!((0..300).all(|_| record().is_empty()));
        assert_eq!(record().len(), 1);
        assert_eq!(levels(&tracker), [ConditionLevel::Warning]);
    }

    #[test]
    fn observer_that_awaits_its_vote_is_a_note_for_a_minute() {
        let mut tracker = ConditionTracker::default();
        let mut record =
            || tracker.record(SECOND, Some(vec![condition(ConditionCode::VoteMissing)]), Vec::new());
        assert!((0..60).all(|_| record().is_empty()));
        assert_eq!(record().len(), 1);
        assert_eq!(levels(&tracker), [ConditionLevel::Warning]);
    }

    #[test]
    fn pause_of_the_process_does_not_use_up_the_delay() {
        let mut tracker = ConditionTracker::default();
        for elapsed in [SECOND, Millis(60_000)] {
            let changes = tracker.record(elapsed, Some(vec![condition(ConditionCode::NoLeader)]), Vec::new());
            assert_eq!(changes, []);
        }
    }

    #[test]
    fn missing_report_ends_no_condition() {
        let mut tracker = ConditionTracker::default();
        tracker.record(SECOND, Some(vec![condition(ConditionCode::DiskFull)]), Vec::new());
        assert_eq!(tracker.record(SECOND, None, vec![condition(ConditionCode::ServerHangs)]), []);

        tracker.record(SECOND, None, vec![condition(ConditionCode::ServerHangs)]);
        let codes: Vec<ConditionCode> = tracker.last().into_iter().map(|condition| condition.code).collect();
        assert_eq!(codes, [ConditionCode::ServerHangs, ConditionCode::DiskFull]);
    }
}
