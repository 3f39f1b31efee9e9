//! The members whose users differ.
//!
//! A server before 0.6 takes the file of the next passwords for a user, so it may count one more with the same files.

use quorate_api::condition::{Condition, ConditionCode, ConditionLevel};
use quorate_api::report::LoginsReport;

use super::comparison::deviations;
use super::{EnsembleCondition, name};
use crate::status::overview::{EnsembleOverview, Row};
use crate::status::rotation::rotations;

/// Returns a condition for each member that has other users than most.
pub(super) fn differences(overview: &EnsembleOverview) -> Vec<EnsembleCondition> {
    let comparable = |row| logins(row).filter(|_| !may_count_next_file(overview, row));
    let differing = deviations(overview, comparable).into_iter().map(|(row, own, usual)| {
        let cause = format!(
            "{} has other logins than another member ({} in all, and that one {}), so some connections fail",
            name(row),
            own.count,
            usual.count
        );
        (row, Condition::new(ConditionCode::LoginsDiffer, cause, "give all members the same users"))
    });

    let older = overview.rows.iter().filter(|row| may_count_next_file(overview, row));
    let all = differing.chain(older.map(|row| (row, one_login_more(overview, row))));
    all.map(|(row, condition)| EnsembleCondition::targeting(&[row], condition)).collect()
}

/// Returns a warning if another member has other users than this one.
pub(in crate::status) fn warning(overview: &EnsembleOverview, row: &Row) -> Option<String> {
    let is_explained = |row| may_count_next_file(overview, row) && is_rotating(overview);
    let comparable = |row| logins(row).filter(|_| !is_explained(row));
    let own = comparable(row)?;
    overview.rows.iter().filter_map(comparable).any(|other| other != own).then(|| {
        format!(
            "has other logins than another member ({} in all), so some connections fail; give all members the same",
            own.count
        )
    })
}

fn logins(row: &Row) -> Option<&LoginsReport> {
    row.id.and(row.report()?.logins.as_ref())
}

fn is_rotating(overview: &EnsembleOverview) -> bool {
    overview.members().any(|row| rotations(row).is_some())
}

/// Returns whether a member is older than 0.6, and counts one user more than the newer ones.
fn may_count_next_file(overview: &EnsembleOverview, row: &Row) -> bool {
    let is_older = |row: &Row| row.report().is_some_and(|report| report.rotations.is_none());
    let newer = overview.rows.iter().filter(|other| !is_older(other)).filter_map(logins);
    let most = newer.map(|logins| logins.count).max();
    is_older(row) && logins(row).zip(most).is_some_and(|(own, most)| own.count == most + 1)
}

fn one_login_more(overview: &EnsembleOverview, row: &Row) -> Condition {
    let code = ConditionCode::LoginsDiffer;
    if !is_rotating(overview) {
        let cause = format!(
            "{} has one login more than the newer members: a user that they lack, or the file .next of a rotation, \
             which a server before 0.6 counts",
            name(row)
        );
        return Condition::new(
            code,
            cause,
            "give all members the same users, and the same file .next or none",
        );
    }

    // It is a note, so that `--wait --strict` does not hold up the upgrade that ends it.
    let cause = format!(
        "{} is older than 0.6: it counts the file .next of the rotation as a user, and accepts no next password",
        name(row)
    );
    Condition::new(code, cause, "upgrade it before you hand out a next password")
        .with_level(ConditionLevel::Note)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::conditions::tests::report;
    use crate::status::rotation::tests::rotating;

    /// Returns a rotation among members with these numbers of users, of which the first two are older than 0.6.
    fn mixed(counts: [usize; 3]) -> EnsembleOverview {
        let mut overview = rotating(0);
        for (index, count) in counts.into_iter().enumerate() {
            let report = report(&mut overview, index);
            report.logins = Some(LoginsReport { count, names_hash: count.to_string() });
            report.rotations.take_if(|_| index < 2);
        }
        overview
    }

    fn levels(overview: &EnsembleOverview) -> Vec<(Option<i64>, ConditionLevel)> {
        differences(overview).iter().map(|it| (it.member, it.condition.level)).collect()
    }

    #[test]
    fn next_file_on_older_members_is_blamed_on_their_version() {
        let mut overview = mixed([4, 4, 3]);
        assert_eq!(levels(&overview), [(Some(1), ConditionLevel::Note), (Some(2), ConditionLevel::Note)]);
        assert!(differences(&overview)[0].condition.remedy.starts_with("upgrade it"));
        assert!(overview.rows.iter().all(|row| warning(&overview, row).is_none()));

        // After the finish, the difference may as well be a user.
        report(&mut overview, 2).rotations = Some(Default::default());
        assert_eq!(levels(&overview)[0], (Some(1), ConditionLevel::Warning));
        assert!(differences(&overview)[0].condition.cause.contains("or the file .next"));
    }

    #[test]
    fn missing_user_is_a_warning_also_during_a_rotation() {
        assert_eq!(levels(&mixed([3, 2, 3])), [(Some(2), ConditionLevel::Warning)]);
        assert_eq!(levels(&mixed([5, 3, 3])), [(Some(1), ConditionLevel::Warning)]);
    }
}
