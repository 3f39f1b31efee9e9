//! When to repeat a survey. The servers do not reply at the same moment, so a restart or an election can look like a fault.

use std::time::Duration;

use quorate_api::server_info::Role;

use super::overview::{EnsembleOverview, Row};
use super::presence::Presence;

/// The pause in which a leader notices that a member has stopped.
const SKEW_PAUSE: Duration = Duration::from_millis(300);
/// The pause before two leaders are believed. One that has resumed from a freeze keeps its role for about 2 s.
const STEP_DOWN_PAUSE: Duration = Duration::from_secs(3);

impl EnsembleOverview {
    /// Returns the pause before another survey, or `None` if this one is final. `count` includes this one.
    pub fn pause_before_next_survey(&self, count: u32) -> Option<Duration> {
        match count {
            1 if self.may_be_skewed() => Some(SKEW_PAUSE),
            2 if self.rows.iter().filter(|row| row.leads()).count() > 1 => Some(STEP_DOWN_PAUSE),
            // The first survey may have met a member's stop, and this one its return.
            2 if self.members().any(|row| self.may_be_restarting(row)) => Some(SKEW_PAUSE),
            _ => None,
        }
    }

    /// Returns whether the replies contradict each other in a way that a restart or an election between them explains.
    fn may_be_skewed(&self) -> bool {
        let is_changing = |row: &Row| self.may_be_restarting(row) || self.is_only_report_missing(row);
        let has_role = |row: &Row| matches!(row.answer.info.role, Some(Role::Leader | Role::Follower));
        let is_handing_over = !self.has_quorum() && self.members().any(has_role);
        self.has_problems() || is_handing_over || self.members().any(is_changing)
    }

    fn may_be_restarting(&self, row: &Row) -> bool {
        self.presence(row) == Presence::InSync && (row.is_refused() || row.closes_connections())
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::server_info::UnavailableReason::Refused;

    use super::*;
    use crate::status::conditions::tests::current;
    use crate::status::overview::tests::survey;

    fn pauses(overview: &EnsembleOverview) -> [Option<Duration>; 3] {
        [1, 2, 3].map(|count| overview.pause_before_next_survey(count))
    }

    #[test]
    fn consistent_replies_are_final() {
        assert_eq!(pauses(&current([Ok(1), Ok(1), Ok(1)])), [None; 3]);
        assert_eq!(pauses(&current([Err(Refused), Ok(1), Ok(1)])), [None; 3]);
    }

    #[test]
    fn closed_port_of_a_member_in_sync_is_believed_at_the_third_survey() {
        let mut overview = current([Ok(1), Ok(1), Ok(1)]);
        overview.rows[0] = survey([Err(Refused), Ok(1), Ok(1)]).rows.remove(0);
        assert_eq!(pauses(&overview), [Some(SKEW_PAUSE), Some(SKEW_PAUSE), None]);
    }

    #[test]
    fn second_leader_gets_time_to_step_down() {
        let mut overview = current([Ok(1), Ok(1), Ok(1)]);
        overview.rows[0].answer.info.role = Some(Role::Leader);
        assert_eq!(pauses(&overview), [Some(SKEW_PAUSE), Some(STEP_DOWN_PAUSE), None]);
    }
}
