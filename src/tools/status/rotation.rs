//! How far a rotation of passwords has come: which members accept the next ones, and who still uses the old ones.
//!
//! Invariants:
//! * the connections with an old password have a number only if every member has counted them for the same rotation;
//! * a rotation is no fault, so it is no condition.
//!
//! See also: members whose users differ (`conditions::logins`).

use quorate_api::report::RotationsReport;
use quorate_api::tenant::FenceReport;
use quorate_base::text::printable;
use serde_json::{Value, json};

use super::conditions::name;
use super::isolation::outsiders;
use super::overview::{EnsembleOverview, Row};

/// The state of the rotations of an ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// Number of users that have a next password.
    users: usize,
    /// Number of connections with an old password, at the members that have replied.
    counted: u64,
    /// A sentence for each member that does not accept those next passwords, or has not told.
    unconfirmed: Vec<String>,
    /// The standbys that follow these members. They read the passwords from their own files.
    standbys: Vec<String>,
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
            unconfirmed.push("the membership is unknown, so there may be other members".to_owned());
        }

        let is_unasked =
            |outsider: &&String| outsider.starts_with(FenceReport::STANDBY) && overview.source.is_empty();
        let standbys = outsiders(overview).into_iter().filter(is_unasked).cloned().collect();

        let counts = overview.members().filter_map(rotations).map(|report| report.old_password_connections);
        Some(Rotation { users: usual.count, counted: counts.sum(), unconfirmed, standbys })
    }

    pub fn lines(&self) -> Vec<String> {
        let passwords = if self.users == 1 { "password" } else { "passwords" };
        let verdict = if self.unconfirmed.is_empty() { "accepted" } else { "not confirmed" };
        let connections = match (self.old_password_connections(), self.counted) {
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
        let lines = std::iter::once(&summary).chain(&self.unconfirmed).chain(&standbys);
        lines.map(|line| format!("rotation: {}", printable(line))).collect()
    }

    pub fn to_json(&self) -> Value {
        json!({
            "nextPasswords": self.users,
            "accepted": self.unconfirmed.is_empty(),
            "unconfirmed": self.unconfirmed,
            "oldPasswordConnections": self.old_password_connections(),
            "lines": self.lines(),
        })
    }

    /// Returns `None` if the number is unknown. A member without the next passwords counts none of its connections.
    fn old_password_connections(&self) -> Option<u64> {
        self.unconfirmed.is_empty().then_some(self.counted)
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
        let rotations =
            RotationsReport { count: 1, hash: "h".to_owned(), old_password_connections: connections };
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
        assert_eq!((rotation.unconfirmed.len(), rotation.counted), (3, 0));
    }
}
