//! The clocks that differ: those of the members among each other, and that of this machine.
//!
//! Invariants:
//! * only members that disagree are a warning. If they all agree, this machine is more likely to be wrong.

use quorate_api::condition::{Condition, ConditionCode, ConditionLevel};

use super::{EnsembleCondition, name, of_row};
use crate::status::overview::{EnsembleOverview, Row};

/// The difference from which a clock is wrong, as in the alert `QuorateClockDiffers`. It is far above the time that a reply
/// can take, which is the error of the measurement.
const TOLERANCE_MS: u64 = 60_000;

pub(super) const SET_CLOCK: &str = "correct the clock, and keep it right with NTP: see `timedatectl`";

pub(super) fn conditions(overview: &EnsembleOverview) -> Vec<EnsembleCondition> {
    let Some(usual) = usual_offset(overview) else { return Vec::new() };
    let mut list = Vec::new();

    for (row, offset) in offsets(overview).filter(|(_, offset)| !is_close(*offset, usual)) {
        let effect = match keeps_out(overview, row) {
            true => "so valid certificates may be refused between it and the others",
            false => "so it misjudges certificates, and as the leader gives writes a wrong time",
        };
        let difference = describe(offset.saturating_sub(usual));
        let cause = format!("the clock of {} is {difference} those of other members, {effect}", name(row));
        let condition = Condition::new(ConditionCode::ClockDiffers, cause, SET_CLOCK);
        list.push(EnsembleCondition::targeting(&[row], condition));
    }

    if !is_close(0, usual) {
        let difference = describe(usual.saturating_neg());
        let cause = format!("the clock of this machine is {difference} that of the ensemble");
        let remedy = "correct the one that is wrong before you issue certificates on this machine";
        let condition = Condition::new(ConditionCode::ClockDiffers, cause, remedy);
        list.push(EnsembleCondition::concluded(&[], condition.with_level(ConditionLevel::Note)));
    }
    list
}

/// Returns whether a wrong clock explains why a member misses running voters, or takes its certificate for expired.
pub(super) fn keeps_out(overview: &EnsembleOverview, row: &Row) -> bool {
    let (Some(offset), Some(usual), Some(report)) =
        (row.answer.info.clock_ahead_ms, usual_offset(overview), row.report())
    else {
        return false;
    };
    let has_tls = report.certificates.iter().any(|port| port.connects_with_tls);
    let is_cut_off = has_tls && !overview.cut_off_voters(row).is_empty();
    let is_expired = of_row(overview, row).iter().any(|it| it.code == ConditionCode::CertificateExpired);
    !is_close(offset, usual) && (is_cut_off || is_expired && offset > usual)
}

/// Returns the members that tell their time, each with the milliseconds that it is ahead of this machine.
fn offsets(overview: &EnsembleOverview) -> impl Iterator<Item = (&Row, i64)> {
    overview.members().filter_map(|row| Some((row, row.answer.info.clock_ahead_ms?)))
}

/// Returns the offset with which most members agree. This machine's clock breaks a tie.
fn usual_offset(overview: &EnsembleOverview) -> Option<i64> {
    let all = || offsets(overview).map(|(_, offset)| offset);
    let dissent = |offset: i64| all().filter(|other| !is_close(*other, offset)).count();
    all().min_by_key(|offset| (dissent(*offset), offset.unsigned_abs()))
}

fn is_close(one_ms: i64, other_ms: i64) -> bool {
    one_ms.abs_diff(other_ms) <= TOLERANCE_MS
}

/// Returns a difference as in "2 h ahead of".
fn describe(ahead_ms: i64) -> String {
    let (unit_ms, unit) = match ahead_ms.unsigned_abs() {
        ..100_000 => (1_000, "s"),
        100_000..6_000_000 => (60_000, "min"),
        6_000_000..172_800_000 => (3_600_000, "h"),
        172_800_000.. => (86_400_000, "days"),
    };
    let count = (ahead_ms.unsigned_abs() + unit_ms / 2) / unit_ms;
    format!("{count} {unit} {}", if ahead_ms > 0 { "ahead of" } else { "behind" })
}

#[cfg(test)]
mod tests {
    use quorate_api::report::PortCertificate;
    use quorate_api::server_info::UnavailableReason::{NoQuorum, Refused};

    use super::*;
    use crate::status::conditions::tests::{add, current, report};
    use crate::status::table::text;

    const HOUR: i64 = 3_600_000;

    fn with_clocks(mut overview: EnsembleOverview, offsets: [Option<i64>; 3]) -> EnsembleOverview {
        for (row, offset) in overview.rows.iter_mut().zip(offsets) {
            row.answer.info.clock_ahead_ms = offset;
        }
        overview
    }

    /// Returns the member and the level of each condition.
    fn blamed(offsets: [Option<i64>; 3]) -> Vec<(Option<i64>, ConditionLevel)> {
        let list = conditions(&with_clocks(current([Ok(1), Ok(1), Ok(1)]), offsets));
        list.into_iter().map(|it| (it.member, it.condition.level)).collect()
    }

    #[test]
    fn clock_of_the_minority_is_a_warning_and_that_of_this_machine_a_note() {
        use ConditionLevel::{Note, Warning};
        assert_eq!(blamed([Some(-2_000), Some(30_000), None]), []);
        assert_eq!(blamed([None; 3]), []);
        assert_eq!(blamed([Some(0), Some(5), Some(2 * HOUR)]), [(Some(3), Warning)]);
        assert_eq!(blamed([Some(-HOUR), Some(5), None]), [(Some(1), Warning)]);
        assert_eq!(blamed([Some(HOUR); 3]), [(None, Note)]);
        assert_eq!(
            blamed([Some(i64::MIN), Some(i64::MAX), Some(0)]),
            [(Some(1), Warning), (Some(2), Warning)]
        );
    }

    #[test]
    fn wrong_clock_is_the_next_step_only_if_it_keeps_a_member_out() {
        let next_step = |overview: &EnsembleOverview| text(overview).lines().last().unwrap().to_owned();

        let mut overview = with_clocks(current([Err(NoQuorum), Ok(1), Ok(1)]), [-HOUR, 0, 0].map(Some));
        add(&mut overview, 0, ConditionCode::NoQuorum, None);
        [2, 3].into_iter().for_each(|id| add(&mut overview, 0, ConditionCode::PeerUnreachable, Some(id)));
        assert!(!next_step(&overview).contains("clock"), "without TLS, no connection needs the time");

        let certificate = PortCertificate { connects_with_tls: true, ..PortCertificate::default() };
        report(&mut overview, 0).certificates.push(certificate);
        assert_eq!(next_step(&overview), format!("next step: {SET_CLOCK} (server 1 at a:2181)"));
        let text = text(&overview);
        assert!(text.contains("server 1 at a:2181 is 60 min behind") && !text.contains("firewall"), "{text}");

        let overview = with_clocks(current([Err(Refused), Ok(1), Ok(1)]), [None, Some(HOUR), Some(0)]);
        assert!(next_step(&overview).starts_with("next step: start server 1"));
    }
}
