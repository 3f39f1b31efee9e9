//! The members whose users differ.

use quorate_api::condition::{Condition, ConditionCode};
use quorate_api::report::LoginsReport;

use super::comparison::deviations;
use super::{EnsembleCondition, name};
use crate::status::overview::{EnsembleOverview, Row};

/// Returns a condition for each member that has other users than most.
pub(super) fn differences(overview: &EnsembleOverview) -> Vec<EnsembleCondition> {
    let differing = deviations(overview, logins).into_iter().map(|(row, own, usual)| {
        let cause = format!(
            "{} has other logins than another member ({} in all, and that one {}), so some connections fail",
            name(row),
            own.count,
            usual.count
        );
        let condition = Condition::new(ConditionCode::LoginsDiffer, cause, "give all members the same users");
        EnsembleCondition::targeting(&[row], condition)
    });
    differing.collect()
}

/// Returns the condition of the member in `row`, with its remedy.
pub(in crate::status) fn warning(overview: &EnsembleOverview, row: &Row) -> Option<String> {
    let id = row.id?.0;
    differences(overview).into_iter().find(|it| it.member == Some(id)).map(|it| it.condition.to_string())
}

fn logins(row: &Row) -> Option<&LoginsReport> {
    row.id.and(row.report()?.logins.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::conditions::tests::report;
    use crate::status::rotation::tests::rotating;

    #[test]
    fn missing_user_is_a_warning_also_during_a_rotation() {
        let mut overview = rotating(0);
        for (index, count) in [3, 2, 3].into_iter().enumerate() {
            report(&mut overview, index).logins = Some(LoginsReport { count, names_hash: count.to_string() });
        }
        let [difference] = &differences(&overview)[..] else { panic!("one member differs") };
        assert!(difference.member == Some(2) && !difference.is_note());

        let warnings = Vec::from_iter(overview.rows.iter().map(|row| warning(&overview, row)));
        assert_eq!(warnings, [None, Some(difference.condition.to_string()), None]);
    }
}
