//! Whether an ensemble is healthy, and what its administrator should do next.
//!
//! Invariants:
//! * an ensemble that is not healthy has a next step;
//! * no step deletes data, and a recovery comes only after the attempt to start the missing members.
//!
//! See also: the reasons that servers give themselves (the server's `report::readiness`).

use std::collections::BTreeSet;

use quorate_base::{DiskCondition, ServerId, absence_advice};

use super::overview::{AddressSource, EnsembleOverview, Row};
use quorate_api::dns::DnsFailureCode;
use quorate_api::server_info::{Role, UnavailableReason};

/// A state in which clients can see wrong data, although there may be a quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub text: String,
    pub next_step: &'static str,
}

const KEEP_ONE_LEADER: &str = "stop the servers whose data you do not want to keep, before any other one restarts. Keep their \
                               directories: each side may have writes that the other lacks";
const STOP_OLD: &str = "stop the old ensemble for good, as `quorate promote` prints it. If it is meant to run, remove \
                        quorate.follow from the promoted servers";
const COMPARE_LINEAGES: &str = "see the logs of the servers with the other lineage. After a restore or a recovery on only \
                                 some of them, decide which data to keep. Give the others an empty dataDir, and keep the old one";
const CONFIRM_DIGEST: &str = "ZooKeeper miscalculates some digests, and then the next write ends this. If it lasts, give that \
                              member an empty dataDir before it can lead, and keep the old one";
const REPLACE_TREE: &str =
    "keep that server running: a leader replaces its tree. Without one, see its reason above";
const UNITE_STANDBYS: &str = "to promote all members, run `quorate promote`, with --force if the followed ensemble is lost. To \
                              follow it with all, give those that are no standbys quorate.follow and an empty dataDir, and keep \
                              the old one";
const CORRECT_ID: &str = "the member with that id does not run. Take its id out with `quorate member remove`, and add the \
                          server that runs under its own id";
const REJOIN: &str = "stop that server, and give it the server.N lines and an empty dataDir. Keep the old one: only it has \
                      what its clients have written";

impl EnsembleOverview {
    pub fn is_healthy(&self) -> bool {
        self.has_quorum() && self.problems().is_empty()
    }

    /// Returns the problems, the most urgent first.
    pub fn problems(&self) -> Vec<Problem> {
        let problem = |text: String, next_step| Problem { text, next_step };
        let leaders = self.leaders();
        let old: Vec<String> = self.old_leaders.iter().map(ToString::to_string).collect();
        let wrong =
            self.rows.iter().filter(|row| row.answer.info.condition() == Some(DiskCondition::WrongTree));
        let wrong: Vec<&Row> = wrong.collect();
        let is_doubtful = |row: &&Row| {
            row.answer.info.report.as_ref().is_some_and(|report| report.disk.digest_mismatch.is_some())
        };
        let doubtful: Vec<&Row> = self.rows.iter().filter(is_doubtful).collect();

        let has_others = self.ensemble.as_ref().is_some_and(|ensemble| ensemble.members.len() > 1);
        let is_alone = |row: &&Row| has_others && row.answer.info.role == Some(Role::Standalone);
        let alone: Vec<&Row> = self.members().filter(is_alone).collect();

        // Without its report, a standby looks like an observer, or has no role.
        let is_left = |row: &&Row| match row.answer.info.report {
            Some(_) => !row.is_standby(),
            None => matches!(row.answer.info.role, Some(Role::Leader | Role::Follower)),
        };
        let left: Vec<&Row> = self.members().filter(is_left).filter(|row| row.id.is_some()).collect();
        let is_split = !left.is_empty() && self.members().any(Row::is_standby);

        let is_mistaken = |row: &&Row| row.other_id().is_some() && row.address_is == AddressSource::Known;
        let mistaken: Vec<&Row> = self.rows.iter().filter(is_mistaken).collect();

        let problems = [
            (!old.is_empty()).then(|| {
                problem(format!("two leaders: the old ensemble is led by {}", old.join(", ")), STOP_OLD)
            }),
            (leaders.len() > 1)
                .then(|| problem(format!("two leaders: {}", addresses(&leaders)), KEEP_ONE_LEADER)),
            (!alone.is_empty())
                .then(|| problem(format!("a member runs standalone: {}", addresses(&alone)), REJOIN)),
            is_split.then(|| {
                problem(format!("some members are standbys, but not {}", addresses(&left)), UNITE_STANDBYS)
            }),
            self.different_lineages().map(|text| problem(text, COMPARE_LINEAGES)),
            (!mistaken.is_empty()).then(|| {
                problem(
                    format!("a member's address has a server with another id: {}", addresses(&mistaken)),
                    CORRECT_ID,
                )
            }),
            (!wrong.is_empty()).then(|| problem(format!("wrong tree: {}", addresses(&wrong)), REPLACE_TREE)),
            (!doubtful.is_empty() && self.has_quorum())
                .then(|| problem(format!("digest mismatch: {}", addresses(&doubtful)), CONFIRM_DIGEST)),
        ];
        problems.into_iter().flatten().collect()
    }

    /// Returns what to do next; `None` if the ensemble is healthy.
    pub fn next_step(&self) -> Option<String> {
        if let Some(problem) = self.problems().first() {
            return Some(problem.next_step.to_owned());
        }
        if self.has_quorum() {
            return None;
        }

        let demands_tls = |row: &Row| {
            matches!(row.answer.fault, Some(UnavailableReason::TlsOnly | UnavailableReason::Tls(_)))
        };
        if self.rows.iter().any(demands_tls) {
            return Some("run this command with the right --tls-ca, --tls-cert and --tls-key".to_owned());
        }

        if !self.rows.iter().any(|row| row.answer.has_replied()) {
            return Some("start these servers, or name others with --server".to_owned());
        }

        let misplaced: Vec<&Row> =
            self.members().filter(|row| row.answer.info.listen_warning().is_some()).collect();
        if !misplaced.is_empty() {
            return Some(format!("restart {} with quorumListenOnAllIPs=true", addresses(&misplaced)));
        }

        let without_dns: Vec<&Row> = self.members().filter(|row| self.is_cut_off_by_dns(row)).collect();
        if !without_dns.is_empty() {
            return Some(format!(
                "start the voters that are stopped, and repair DNS: {} cannot resolve the names of other voters. Restart \
                 no running member until then, since it would forget their addresses",
                addresses(&without_dns)
            ));
        }

        // With too few voters, no remedy of a single server can help.
        let running = self.members().filter(|row| row.answer.has_replied() && self.misfit(row).is_none());
        let running = running.filter_map(|row| row.id).collect();
        if let Some(ensemble) = self.ensemble.as_ref().filter(|ensemble| !ensemble.is_quorum(&running)) {
            let missing = ensemble.voters().filter(|voter| !running.contains(&voter.id));
            let missing: Vec<String> = missing.map(|voter| format!("server {}", voter.id)).collect();
            let rest = match self.members().all(|row| self.cut_off_voters(row).is_empty()) {
                true => "If their disks are lost for good, see `quorate recover`",
                false => "Also check the election ports of those that run",
            };
            return Some(format!("start the missing voters: {}. {rest}", missing.join(", ")));
        }

        let reasons = self.members().filter_map(|row| Some((row.answer.info.reason_code()?, row)));
        Some(match reasons.filter(|(code, _)| code.has_remedy()).max_by_key(|(code, _)| *code) {
            Some((_, row)) => format!("do what {} says above", row.answer.address),
            None if self.ensemble.is_none() => {
                "name all members with --server, and start those that are stopped".to_owned()
            }
            None => "wait some seconds. If that does not help, check that the voters reach each other's election and quorum \
                     ports, and see their logs"
                .to_owned(),
        })
    }

    /// Returns a reason of the server in `row`, without the advice to recover or restore if a voter that it misses runs.
    pub(super) fn correct_advice(&self, row: &Row, reason: &str) -> String {
        absence_advice::correct(reason, &self.cut_off_voters(row))
    }

    /// Returns whether the server in `row` misses a voter because of DNS. A stopped voter may have no name.
    fn is_cut_off_by_dns(&self, row: &Row) -> bool {
        let peers = row.answer.info.report.iter().flat_map(|report| &report.peers);
        peers.filter(|peer| !peer.reachable).any(|peer| {
            let id = ServerId(peer.id);
            let is_voter = self.ensemble.as_ref().is_none_or(|ensemble| ensemble.is_voter(id));
            match peer.dns_failure.as_ref().map(|failure| failure.code) {
                Some(DnsFailureCode::ResolverFailed) => is_voter,
                Some(DnsFailureCode::NoSuchName) => self.cut_off_voters(row).contains(&id),
                None => false,
            }
        })
    }

    /// Returns the voters that have replied to this program, but that the server in `row` cannot reach.
    fn cut_off_voters(&self, row: &Row) -> Vec<ServerId> {
        let (Some(report), Some(ensemble)) = (&row.answer.info.report, &self.ensemble) else {
            return Vec::new();
        };
        let is_unreachable =
            |id: ServerId| report.peers.iter().any(|peer| peer.id == id.0 && !peer.reachable);
        self.members()
            .filter(|other| other.answer.has_replied() && other.answer.info.role != Some(Role::Standalone))
            .filter_map(|other| other.id)
            .filter(|id| ensemble.is_voter(*id) && is_unreachable(*id))
            .collect()
    }

    /// Returns the servers that lead. A server that was named twice counts once.
    fn leaders(&self) -> Vec<&Row> {
        let mut leaders: Vec<&Row> = Vec::new();
        for row in self.rows.iter().filter(|row| row.leads()) {
            if !leaders.iter().any(|known| may_be_same_server(known, row)) {
                leaders.push(row);
            }
        }
        leaders
    }

    /// Returns a line about servers with different lineages; `None` if all have the same.
    fn different_lineages(&self) -> Option<String> {
        let has_lineage = |row: &&Row| {
            let info = &row.answer.info;
            info.lineage().is_some()
                && info.role != Some(Role::Standalone)
                && info.zxid.is_some_and(|zxid| zxid.0 > 0)
        };
        let rows: Vec<&Row> = self.rows.iter().filter(has_lineage).collect();

        // An Apache leader has no id to give, so its followers may keep different ones for the same data.
        let leader_of = |row: &Row| -> Option<(ServerId, u32)> {
            let report = row.answer.info.report.as_ref()?;
            Some((ServerId(report.leader_id?), report.epoch))
        };
        let has_apache_leader = !self.rows.iter().any(|row| row.leads() && row.answer.info.is_quorate());
        let is_different = |one: &Row, other: &Row| {
            let has_same_leader = leader_of(one).is_some() && leader_of(one) == leader_of(other);
            one.answer.info.lineage() != other.answer.info.lineage()
                && !(has_apache_leader && has_same_leader)
        };
        rows.iter().find(|one| rows.iter().any(|other| is_different(one, other)))?;

        let ids: BTreeSet<&str> = rows.iter().filter_map(|row| row.answer.info.lineage()).collect();
        let holders = |id: &str| {
            let holders: Vec<&Row> =
                rows.iter().copied().filter(|row| row.answer.info.lineage() == Some(id)).collect();
            format!("{id} on {}", addresses(&holders))
        };
        Some(format!("two lineages: {}", ids.into_iter().map(holders).collect::<Vec<_>>().join("; ")))
    }
}

/// Returns whether two leaders may be one server under two addresses. Without its membership, only its epoch shows that.
fn may_be_same_server(one: &Row, other: &Row) -> bool {
    let (one, other) = (&one.answer, &other.answer);
    let is_unidentified = one.info.ensemble.is_none() || other.info.ensemble.is_none();
    let is_loopback = one.sockets.iter().chain(&other.sockets).any(|socket| socket.ip().is_loopback());
    let has_same_port = one.address.port == other.address.port;
    let is_same_socket = one.sockets.iter().any(|socket| other.sockets.contains(socket));
    is_same_socket || is_unidentified && is_loopback && has_same_port && one.info.epoch == other.info.epoch
}

fn addresses(rows: &[&Row]) -> String {
    rows.iter().map(|row| row.answer.address.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::overview::tests::survey;
    use quorate_api::dns::DnsFailure;
    use quorate_api::reason::ReasonCode;
    use quorate_api::report::{LineageReport, MemberDocument, PeerReport};
    use quorate_api::server_info::UnavailableReason::{NoQuorum, Refused};

    fn report(survey: &mut EnsembleOverview, index: usize) -> &mut MemberDocument {
        survey.rows[index].answer.info.report.get_or_insert_default()
    }

    fn problems(survey: &EnsembleOverview) -> Vec<String> {
        survey.problems().into_iter().map(|problem| problem.text).collect()
    }

    #[test]
    fn second_leader_is_a_problem_and_leaves_no_lag() {
        let mut survey = survey([Ok(1), Ok(1), Ok(1)]);
        assert!(survey.is_healthy() && survey.next_step().is_none());

        survey.rows[0].answer.info.role = Some(Role::Leader);
        assert_eq!(problems(&survey), ["two leaders: a:2181, c:2181"]);
        assert!(!survey.is_healthy() && survey.leader().is_none());
        assert_eq!(survey.lag(&survey.rows[1]), None);
    }

    #[test]
    fn second_history_is_a_problem_unless_both_follow_one_apache_leader() {
        let mut survey = survey([Ok(1), Ok(1), Ok(1)]);
        for (index, id) in ["aa", "bb"].into_iter().enumerate() {
            report(&mut survey, index).history =
                Some(LineageReport { id: id.to_owned(), ..LineageReport::default() });
        }
        assert_eq!(problems(&survey), ["two lineages: aa on a:2181; bb on b:2181"]);

        (0..2).for_each(|index| report(&mut survey, index).leader_id = Some(3));
        assert!(survey.is_healthy());
    }

    #[test]
    fn standalone_server_at_the_address_of_a_member_is_a_problem() {
        let mut survey = survey([Ok(1), Ok(1), Ok(1)]);
        survey.rows[0].answer.info.role = Some(Role::Standalone);
        assert_eq!(problems(&survey), ["a member runs standalone: a:2181"]);
    }

    #[test]
    fn only_its_own_report_shows_that_an_observer_is_no_standby() {
        let mut survey = survey([Ok(1), Ok(1), Ok(1)]);
        for (row, role) in survey.rows.iter_mut().zip([Role::Standby, Role::Observer, Role::Standby]) {
            row.answer.info.role = Some(role);
        }
        assert!(survey.is_healthy());

        report(&mut survey, 1);
        assert_eq!(problems(&survey), ["some members are standbys, but not b:2181"]);
    }

    #[test]
    fn voter_whose_address_has_another_server_is_not_counted() {
        let mut survey = survey([Ok(1), Ok(1), Ok(1)]);
        let summary = |survey: &EnsembleOverview| crate::status::table::summary(survey).unwrap();

        // Without its membership, ZooKeeper does not tell who it is.
        survey.rows[0].answer.info.role = Some(Role::Observer);
        assert_eq!(summary(&survey), "quorum: 3 of 3 voters up, 3 leads");
        survey.rows[0].answer.info.version = Some("quorate 0.5.0".to_owned());
        assert_eq!(summary(&survey), "quorum: 2 of 3 voters up, 3 leads");
        assert!(survey.is_healthy());

        survey.rows[1].answer.info.id = Some(ServerId(6));
        assert_eq!(summary(&survey), "no quorum: 1 of 3 voters running");
        assert_eq!(problems(&survey), ["a member's address has a server with another id: b:2181"]);
    }

    #[test]
    fn wrong_tree_is_a_problem_beside_a_quorum() {
        let mut survey = survey([Err(NoQuorum), Ok(1), Ok(1)]);
        report(&mut survey, 0).disk.condition = Some("WrongTree".to_owned());
        assert_eq!(problems(&survey), ["wrong tree: a:2181"]);
    }

    #[test]
    fn dns_is_the_next_step_unless_only_a_stopped_voter_has_no_name() {
        for (id, code, is_dns) in [
            (2, DnsFailureCode::NoSuchName, true),
            (3, DnsFailureCode::NoSuchName, false),
            (3, DnsFailureCode::ResolverFailed, true),
        ] {
            let mut survey = survey([Err(NoQuorum), Err(NoQuorum), Err(Refused)]);
            let dns_failure = Some(DnsFailure { code, message: "why".to_owned(), seconds: 1 });
            report(&mut survey, 0).peers = vec![PeerReport { id, dns_failure, ..PeerReport::default() }];
            assert_eq!(survey.next_step().unwrap().contains("repair DNS: a:2181 "), is_dns, "{id} {code:?}");

            let remark = format!("a:2181: cannot resolve the name of server {id} (why); check DNS");
            assert!(crate::status::table::remarks(&survey).contains(&remark));
        }
    }

    #[test]
    fn ensemble_without_a_quorum_has_a_next_step() {
        let next_step = |survey: &EnsembleOverview| survey.next_step().expect("there is no quorum");
        assert!(
            next_step(&survey([Err(Refused), Err(Refused), Err(Refused)])).starts_with("start these servers")
        );
        assert!(
            next_step(&survey([Err(NoQuorum), Err(Refused), Err(Refused)])).contains(": server 2, server 3.")
        );

        let mut electing = survey([Err(NoQuorum), Err(NoQuorum), Err(Refused)]);
        assert!(next_step(&electing).starts_with("wait some seconds"));
        report(&mut electing, 0).reason =
            Some("A long text. It has several sentences, but no remedy".to_owned());
        report(&mut electing, 0).reason_code = Some(ReasonCode::Joining);
        assert!(next_step(&electing).starts_with("wait some seconds"));

        report(&mut electing, 0).reason_code = Some(ReasonCode::NoQuorum);
        report(&mut electing, 1).reason = Some("run it".to_owned());
        report(&mut electing, 1).reason_code = Some(ReasonCode::Blocked);
        assert_eq!(next_step(&electing), "do what b:2181 says above");

        // A standby that only misses its peers must not hide why they are missing.
        report(&mut electing, 0).reason_code = Some(ReasonCode::SourceLost);
        report(&mut electing, 1).reason_code = Some(ReasonCode::AwaitingPeers);
        assert_eq!(next_step(&electing), "do what a:2181 says above");
    }
}
