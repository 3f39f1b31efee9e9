//! Whether the next member may be restarted: the check of `quorate status --wait`.
//!
//! Invariants:
//! * each voter must speak for itself, since a leader lists a member for some seconds after it has gone;
//! * warnings do not count: a restart may be their remedy.

use quorate_api::server_info::Role;

use super::conditions::comparison::problems;
use super::conditions::name;
use super::overview::{EnsembleOverview, Row};
use super::table::state;

/// Returns what is still missing; nothing if the ensemble is healthy, and all voters serve under its leader.
pub fn obstacles(overview: &EnsembleOverview) -> Vec<String> {
    let is_voter = |row: &&Row| {
        row.id.zip(overview.ensemble.as_ref()).is_none_or(|(id, ensemble)| ensemble.is_voter(id))
    };
    let voters = overview.members().filter(is_voter);
    let voters = voters.filter_map(|row| Some(format!("{}: {}", name(row), obstacle(overview, row)?)));

    let quorum = (!overview.has_quorum()).then(|| "no quorum was found".to_owned());
    let problems = problems(overview).into_iter().map(|problem| problem.condition.cause);
    problems.chain(quorum).chain(unnamed_voters(overview)).chain(voters).collect()
}

/// Returns an obstacle if the membership is unknown, and the named servers cannot be all of an ensemble that survives a restart.
fn unnamed_voters(overview: &EnsembleOverview) -> Option<String> {
    let is_voter = |row: &&Row| matches!(row.answer.info.role, Some(Role::Leader | Role::Follower));
    let voters = overview.members().filter(is_voter).count();
    let may_be_all = voters >= 3 && overview.reported_leader().is_some();
    (overview.ensemble.is_none() && voters > 0 && !may_be_all).then(|| {
        "the membership is unknown, so other voters may be down: name all of them with --server".to_owned()
    })
}

fn obstacle(overview: &EnsembleOverview, row: &Row) -> Option<String> {
    if !row.claims_to_serve() || overview.misfit(row).is_some() || row.answer.info.is_too_old() {
        return Some(state(overview, row));
    }
    if row.report().is_some_and(|report| report.stopping) {
        return Some("is stopping".to_owned());
    }
    if matches!(row.answer.info.role, Some(Role::Standalone | Role::Standby)) {
        return None;
    }
    match overview.reported_leader() {
        Some(leader) => (!follows(row, leader)).then(|| format!("does not follow {} yet", name(leader))),
        None => overview.ensemble.is_some().then(|| "its leader does not reply".to_owned()),
    }
}

/// Returns whether a serving voter has this leader and its epoch, as far as the two tell.
fn follows(row: &Row, leader: &Row) -> bool {
    if let Some(report) = row.report() {
        return leader.id.is_none_or(|id| report.leader_id == Some(id.0))
            && leader.report().is_none_or(|of_leader| of_leader.epoch == report.epoch);
    }

    // `srvr` has only the last txn, which is from an earlier epoch until the leader's first write.
    row.answer
        .info
        .zxid
        .zip(leader.answer.info.zxid)
        .is_none_or(|(own, last)| own.epoch() == last.epoch() || own < last && last.counter() == 0)
}

#[cfg(test)]
mod tests {
    use quorate_api::condition::ConditionCode;
    use quorate_api::server_info::UnavailableReason::{NoQuorum, Silent};

    use super::*;
    use crate::status::conditions::tests::{add, current, report};
    use crate::status::overview::tests::survey;

    #[test]
    fn gate_needs_each_voters_own_word_for_leader_and_epoch_but_ignores_warnings() {
        let mut overview = current([Ok(1), Ok(1), Ok(1)]);
        add(&mut overview, 0, ConditionCode::DiskSlow, None);
        assert_eq!(obstacles(&overview), [""; 0]);

        report(&mut overview, 0).epoch += 1;
        report(&mut overview, 1).leader_id = Some(1);
        report(&mut overview, 2).stopping = true;
        let not_yet = "does not follow server 3 at c:2181 yet";
        assert_eq!(
            obstacles(&overview),
            [
                format!("server 1 at a:2181: {not_yet}"),
                format!("server 2 at b:2181: {not_yet}"),
                "server 3 at c:2181: is stopping".to_owned()
            ]
        );

        let mut overview = current([Ok(1), Ok(1), Ok(1)]);
        overview.rows[0].answer.fault = Some(Silent);
        assert!(obstacles(&overview).is_empty(), "its admin port has replied");
        overview.rows[0].answer.info.report = None;
        assert!(obstacles(&overview)[0].starts_with("server 1 at a:2181: in sync, but"));
    }

    #[test]
    fn gate_without_a_membership_needs_three_voters_and_their_leader() {
        let mut overview = survey([Ok(1), Ok(1), Ok(1)]);
        overview.ensemble = None;
        assert_eq!(obstacles(&overview), [""; 0]);

        overview.rows.remove(0);
        assert!(obstacles(&overview)[0].starts_with("the membership is unknown"));
    }

    #[test]
    fn gate_compares_the_zxids_of_zookeeper() {
        assert!(obstacles(&survey([Ok(0x1_0000_0009), Ok(0x2_0000_0000), Ok(0x2_0000_0000)])).is_empty());
        assert_eq!(obstacles(&survey([Ok(0x1_0000_0009), Ok(0x2_0000_0001), Ok(0x2_0000_0002)])).len(), 1);
        assert_eq!(
            obstacles(&survey([Err(NoQuorum), Ok(1), Ok(1)])),
            ["server 1 at a:2181: joining the quorum"]
        );
    }
}
