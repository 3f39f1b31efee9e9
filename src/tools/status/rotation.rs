//! How far a rotation of passwords has come: which members accept the next ones, and who still uses the old ones.
//!
//! Invariants:
//! * the connections with an old password have a number only if every member has counted them for the same rotation;
//! * a rotation is no fault, so it is no condition.
//!
//! See also: when the number is known (`api::rotation`), members whose users differ (`conditions::logins`).

use quorate_api::report::RotationsReport;
use quorate_api::rotation::OldPasswordCount;
use quorate_api::tenant::FenceReport;
use quorate_base::text::printable;
use serde_json::{Value, json};

use super::conditions::name;
use super::isolation::outsiders;
use super::overview::{EnsembleOverview, Row};

pub(super) const UNKNOWN_MEMBERS: &str = "the membership is unknown, so there may be other members";

/// The state of the rotations of an ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rotation {
    /// Number of users that have a next password.
    users: usize,
    /// The connections with an old password. Its gaps include `unconfirmed`.
    count: OldPasswordCount,
    /// A sentence for each member that does not accept those next passwords, or has not told.
    unconfirmed: Vec<String>,
    standbys: Vec<String>,
}

/// Returns the standbys that follow these members, such as "standby 7 at 10.0.0.7". They read the passwords from their own
/// files, and no member counts their clients.
pub fn standbys(overview: &EnsembleOverview) -> Vec<String> {
    if !overview.source.is_empty() {
        return Vec::new();
    }
    outsiders(overview).into_iter().filter(|it| it.starts_with(FenceReport::STANDBY)).cloned().collect()
}

impl Rotation {
    /// Returns `None` if no server reports a next password.
    pub fn of(overview: &EnsembleOverview) -> Option<Rotation> {
        // Standbys need the next passwords of their source, whose clients may come to them.
        let reports = Vec::from_iter(overview.members().chain(&overview.source).filter_map(rotations));
        let holders = |hash: &str| reports.iter().filter(|report| report.hash == hash).count();
        let usual = reports.iter().max_by_key(|report| (holders(&report.hash), report.count))?;

        let describe = |row| Some(format!("{} {}", name(row), objection(row, usual)?));
        let mut unconfirmed = Vec::from_iter(overview.members().filter_map(describe));

        // The same files remain if a finish has missed a machine, which then still accepts the old password.
        if overview.source.is_empty() && overview.members().any(has_no_rotation) {
            let holders = Vec::from_iter(overview.members().filter(|row| rotations(row).is_some()).map(name));
            unconfirmed.push(format!(
                "if you have finished or abandoned the rotation, install the folder of {}",
                holders.join(", ")
            ));
        }
        if overview.may_have_other_members() {
            unconfirmed.push(UNKNOWN_MEMBERS.to_owned());
        }

        // A member without the next passwords counts none of its connections.
        let mut count = OldPasswordCount { at_least: 0, gaps: unconfirmed.clone() };
        for row in overview.members() {
            if let Some(report) = rotations(row) {
                count.add(&name(row), Ok(report.into()));
            }
        }
        Some(Rotation { users: usual.count, count, unconfirmed, standbys: standbys(overview) })
    }

    pub fn lines(&self) -> Vec<String> {
        let passwords = if self.users == 1 { "password" } else { "passwords" };
        let verdict = if self.unconfirmed.is_empty() { "accepted" } else { "not confirmed" };
        let connections = match (self.count.total(), self.count.at_least) {
            (Some(count), _) => count.to_string(),
            (None, 0) => "unknown".to_owned(),
            (None, counted) => format!("unknown, at least {counted}"),
        };
        let summary = format!(
            "{} next {passwords}, {verdict} by every member; connections with an old password: {connections}",
            self.users
        );
        let standbys = (!self.standbys.is_empty()).then(|| {
            format!("this leaves out {}; check the standbys in the same way", self.standbys.join(", "))
        });
        let lines = std::iter::once(&summary).chain(&self.count.gaps).chain(&standbys);
        lines.map(|line| format!("rotation: {}", printable(line))).collect()
    }

    pub fn to_json(&self) -> Value {
        json!({
            "nextPasswords": self.users,
            "accepted": self.unconfirmed.is_empty(),
            "unconfirmed": self.unconfirmed,
            "oldPasswordConnections": self.count.total(),
            "lines": self.lines(),
        })
    }
}

/// Returns the rotations of a server; `None` if it reports none.
fn rotations(row: &Row) -> Option<&RotationsReport> {
    row.report()?.rotations.as_ref().filter(|report| report.count > 0)
}

/// Returns whether a server could have a next password, and reports none.
fn has_no_rotation(row: &Row) -> bool {
    rotations(row).is_none() && row.report().is_some()
}

/// Returns why a server is not known to accept the next passwords of `usual`.
fn objection(row: &Row, usual: &RotationsReport) -> Option<&'static str> {
    match (rotations(row), row.report()) {
        (Some(own), _) => (own.hash != usual.hash).then_some("has other next passwords"),
        (None, Some(_)) => Some("has no next password"),
        (None, None) => Some("has sent no report"),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use quorate_api::server_info::UnavailableReason::Silent;

    use super::*;
    use crate::status::conditions::of_ensemble;
    use crate::status::conditions::tests::{current, report};
    use crate::status::restart_gate::obstacles;
    use crate::status::table::{json, text};

    /// Returns three members in a rotation, each with `connections` that have the old password.
    pub fn rotating(connections: u64) -> EnsembleOverview {
        let mut overview = current([Ok(1), Ok(1), Ok(1)]);
        let rotations = RotationsReport {
            count: 1,
            hash: "h".to_owned(),
            old_password_connections: connections,
            awaits_clients: Some(false),
        };
        (0..3).for_each(|index| report(&mut overview, index).rotations = Some(rotations.clone()));
        overview
    }

    #[test]
    fn rotation_sums_the_connections_and_is_no_fault() {
        let overview = rotating(2);
        let line =
            "rotation: 1 next password, accepted by every member; connections with an old password: 6\n";
        assert!(text(&overview).ends_with(line), "{}", text(&overview));
        let rotation = &json(&overview)["rotation"];
        assert_eq!((&rotation["accepted"], &rotation["oldPasswordConnections"]), (&json!(true), &json!(6)));
        assert!(of_ensemble(&overview).is_empty() && obstacles(&overview).is_empty());
    }

    #[test]
    fn status_without_a_rotation_mentions_none() {
        let mut overview = current([Ok(1), Err(Silent), Ok(1)]);
        report(&mut overview, 0).rotations = Some(RotationsReport::default());
        assert!(!text(&overview).contains("rotation") && json(&overview).get("rotation").is_none());
    }

    #[test]
    fn member_that_cannot_count_is_named_and_makes_the_number_unknown() {
        type Change = fn(&mut EnsembleOverview);
        let cases: [(Change, &str); 5] = [
            (|it| it.rows[0].answer.info.report = None, "server 1 at a:2181 has sent no report"),
            (|it| *report(it, 0) = Default::default(), "server 1 at a:2181 has no next"),
            (|it| report(it, 1).rotations = Some(Default::default()), "server 2 at b:2181 has no next"),
            (|it| report(it, 2).rotations.as_mut().unwrap().hash.push('x'), "server 3 at c:2181 has other"),
            (|it| it.ensemble = None, "the membership is unknown"),
        ];
        for (change, sentence) in cases {
            let mut overview = rotating(0);
            change(&mut overview);
            let rotation = Rotation::of(&overview).unwrap();
            let [summary, member, ..] = &rotation.lines()[..] else { panic!("{rotation:?}") };
            assert!(summary.contains("not confirmed") && summary.ends_with(": unknown"), "{summary}");
            assert!(member.starts_with(&format!("rotation: {sentence}")), "{member}");
            assert_eq!(rotation.to_json()["oldPasswordConnections"], Value::Null);
        }
    }

    #[test]
    fn number_is_unknown_while_a_client_may_reconnect() {
        for (awaits_clients, gap) in [(Some(true), "waits for clients"), (None, "does not tell")] {
            let mut overview = rotating(0);
            report(&mut overview, 1).rotations.as_mut().unwrap().awaits_clients = awaits_clients;
            let lines = Rotation::of(&overview).unwrap().lines();
            assert!(
                lines[0].ends_with("accepted by every member; connections with an old password: unknown")
            );
            assert!(lines[1].starts_with(&format!("rotation: server 2 at b:2181 {gap}")), "{lines:?}");
        }
    }

    #[test]
    fn member_that_has_missed_the_finish_is_named() {
        let mut overview = rotating(0);
        (0..2).for_each(|index| report(&mut overview, index).rotations = Some(RotationsReport::default()));
        let last = Rotation::of(&overview).unwrap().lines().pop().unwrap();
        assert!(last.ends_with("the rotation, install the folder of server 3 at c:2181"), "{last}");
    }

    #[test]
    fn source_names_the_standbys_that_it_cannot_count() {
        let mut overview = rotating(0);
        report(&mut overview, 2).fence.get_or_insert_default().outsiders =
            vec!["sidecar at d".to_owned(), "standby 7 at e".to_owned()];
        assert!(Rotation::of(&overview).unwrap().lines()[1].contains("leaves out standby 7 at e;"));
    }

    #[test]
    fn standbys_are_compared_with_the_rotation_of_their_source() {
        let mut standbys = current([Ok(1), Ok(1), Ok(1)]);
        standbys.source = rotating(5).rows;
        let rotation = Rotation::of(&standbys).unwrap();
        assert_eq!((rotation.unconfirmed.len(), rotation.count.at_least), (3, 0));
    }
}
