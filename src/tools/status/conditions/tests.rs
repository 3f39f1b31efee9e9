//! The conditions of made-up ensembles, and the helpers that make them up.

use quorate_api::dns::DnsFailure;
use quorate_api::reason::ReasonCode;
use quorate_api::report::{LineageReport, MemberDocument, PeerReport, SyncedServer};
use quorate_api::server_info::UnavailableReason::{self, Closes, NoQuorum, Refused, Silent, Tls};
use quorate_api::server_info::{Role, TlsCause, TlsFailure};

use super::*;
use crate::status::overview::tests::survey;
use crate::status::restart_gate::obstacles;
use crate::status::table::{json, summary, text};
use ConditionCode as Code;

pub fn report(survey: &mut EnsembleOverview, index: usize) -> &mut MemberDocument {
    survey.rows[index].answer.info.report.get_or_insert_default()
}

/// Like [`survey`], but each server that replies has the report of Quorate, without any condition.
pub fn current(answers: [Result<i64, UnavailableReason>; 3]) -> EnsembleOverview {
    let mut overview = survey(answers);
    let serving = Vec::from_iter(overview.rows.iter().filter(|row| row.serves()).filter_map(|row| row.id));
    for row in overview.rows.iter_mut().filter(|row| row.answer.has_replied()) {
        let synced = serving.iter().filter(|_| row.leads());
        row.answer.info.report = Some(MemberDocument {
            conditions: Some(Vec::new()),
            serving: row.serves(),
            leader_id: serving.last().filter(|_| row.serves()).map(|id| id.0),
            synced: synced.map(|id| SyncedServer { id: id.0, ..SyncedServer::default() }).collect(),
            ..MemberDocument::default()
        });
    }
    overview
}

/// Lets the server in the row `index` report a condition.
pub fn add(overview: &mut EnsembleOverview, index: usize, code: Code, peer: Option<i64>) {
    let report = report(overview, index);
    let unreachable = peer.filter(|_| code == Code::PeerUnreachable);
    report.peers.extend(unreachable.map(|id| PeerReport { id, ..PeerReport::default() }));
    let condition = Condition::new(code.clone(), format!("cause of {code}"), format!("end {code}"));
    report.conditions.get_or_insert_default().push(Condition { peer, ..condition });
}

/// Returns the codes above a note, each with its member.
fn codes(overview: &EnsembleOverview) -> Vec<(Code, Option<i64>)> {
    of_ensemble(overview)
        .into_iter()
        .filter(|it| !it.is_note())
        .map(|it| (it.condition.code, it.member))
        .collect()
}

fn causes(overview: &EnsembleOverview) -> Vec<String> {
    problems(overview).into_iter().map(|problem| problem.condition.cause).collect()
}

fn step(overview: &EnsembleOverview) -> String {
    next_step(overview, &of_ensemble(overview)).expect("there is a next step")
}

fn tls(cause: TlsCause) -> UnavailableReason {
    Tls(TlsFailure { cause, text: "why".to_owned() })
}

#[test]
fn second_leader_is_a_problem_and_leaves_no_lag() {
    let mut survey = survey([Ok(1), Ok(1), Ok(1)]);
    assert!(survey.is_healthy() && of_ensemble(&survey).is_empty());

    survey.rows[0].answer.info.role = Some(Role::Leader);
    assert_eq!(causes(&survey), ["two leaders: a:2181, c:2181"]);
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
    assert_eq!(causes(&survey), ["two lineages: aa on a:2181; bb on b:2181"]);

    (0..2).for_each(|index| report(&mut survey, index).leader_id = Some(3));
    assert!(survey.is_healthy());
}

#[test]
fn standalone_server_at_the_address_of_a_member_is_a_problem() {
    let mut survey = survey([Ok(1), Ok(1), Ok(1)]);
    survey.rows[0].answer.info.role = Some(Role::Standalone);
    assert_eq!(causes(&survey), ["a member runs standalone: a:2181"]);
}

#[test]
fn only_its_own_report_shows_that_an_observer_is_no_standby() {
    let mut survey = survey([Ok(1), Ok(1), Ok(1)]);
    for (row, role) in survey.rows.iter_mut().zip([Role::Standby, Role::Observer, Role::Standby]) {
        row.answer.info.role = Some(role);
    }
    assert!(survey.is_healthy());

    report(&mut survey, 1);
    assert_eq!(causes(&survey), ["some members are standbys, but not b:2181"]);
}

#[test]
fn voter_whose_address_has_another_server_is_not_counted() {
    let mut survey = survey([Ok(1), Ok(1), Ok(1)]);
    let summary = |survey: &EnsembleOverview| crate::status::table::summary(survey).unwrap();

    survey.rows[0].answer.info.role = Some(Role::Standalone);
    assert_eq!(summary(&survey), "quorum: 2 of 3 voters up, 3 leads");

    // Without its membership, ZooKeeper does not tell who it is.
    survey.rows[0].answer.info.role = Some(Role::Observer);
    assert_eq!(summary(&survey), "quorum: 3 of 3 voters up, 3 leads");
    survey.rows[0].answer.info.version = Some("quorate 0.6.0".to_owned());
    assert_eq!(summary(&survey), "quorum: 2 of 3 voters up, 3 leads");
    assert!(survey.is_healthy());

    survey.rows[1].answer.info.id = Some(ServerId(6));
    assert_eq!(summary(&survey), "no quorum: 1 of 3 voters running");
    assert_eq!(causes(&survey), ["a member's address has a server with another id: b:2181"]);
}

#[test]
fn wrong_tree_is_a_problem_beside_a_quorum() {
    let mut survey = survey([Err(NoQuorum), Ok(1), Ok(1)]);
    report(&mut survey, 0).disk.condition = Some("WrongTree".to_owned());
    assert_eq!(causes(&survey), ["wrong tree: a:2181"]);
}

#[test]
fn complaints_about_a_member_that_is_down_are_folded_into_member_down() {
    let mut overview = current([Ok(1), Err(Silent), Ok(1)]);
    [0, 2].into_iter().for_each(|index| add(&mut overview, index, Code::PeerUnreachable, Some(2)));
    assert_eq!(codes(&overview), [(Code::MemberDown, Some(2))]);
    assert!(step(&overview).starts_with("start server 2 at b:2181,"));

    let json = json(&overview);
    assert_eq!(json["conditions"][0]["reportedBy"], serde_json::json!(["a:2181", "c:2181"]));
    assert!(json["healthy"] == true && json["nextStep"].is_null() && json["problems"][0].is_null(), "{json}");
}

#[test]
fn member_with_closed_ports_is_blamed_and_its_lack_of_a_quorum_is_only_its_own() {
    let mut overview = current([Err(NoQuorum), Ok(1), Ok(1)]);
    for (index, peer) in [(0, 2), (0, 3), (1, 1), (2, 1)] {
        add(&mut overview, index, Code::PeerUnreachable, Some(peer));
    }
    let (own, advice) = (report(&mut overview, 0), "Start the missing voters, or see `quorate recover`");
    (own.reason, own.reason_code) = (Some(format!("no quorum. {advice}")), Some(ReasonCode::NoQuorum));
    own.conditions.as_mut().unwrap().push(Condition::new(Code::NoQuorum, "no quorum", advice));

    assert_eq!(codes(&overview), [(Code::PeerUnreachable, Some(1)), (Code::NoQuorum, Some(1))]);
    assert_eq!(step(&overview), "end PeerUnreachable");
    let text = text(&overview);
    assert!(["no quorum", "outage", "recover"].iter().all(|words| !text.contains(words)), "{text}");
    assert!(!json(&overview).to_string().contains("recover"));
}

#[test]
fn of_two_members_that_miss_each_other_the_one_outside_the_quorum_is_blamed() {
    let mut overview = current([Err(NoQuorum), Ok(1), Ok(1)]);
    add(&mut overview, 0, Code::PeerUnreachable, Some(3));
    add(&mut overview, 2, Code::PeerUnreachable, Some(1));
    assert_eq!(codes(&overview), [(Code::PeerUnreachable, Some(1))]);
}

#[test]
fn quorum_port_of_a_leader_with_a_quorum_is_not_called_closed() {
    let mut overview = current([Err(NoQuorum), Ok(1), Ok(1)]);
    add(&mut overview, 0, Code::QuorumPortClosed, Some(3));
    assert_eq!(codes(&overview), [(Code::CannotFollow, Some(1))]);
}

#[test]
fn silent_majority_may_serve_behind_a_partition() {
    let warns = |fault: fn() -> UnavailableReason| {
        step(&current([Err(NoQuorum), Err(fault()), Err(fault())])).contains("behind a fault of the network")
    };
    assert!(warns(|| Silent) && !warns(|| Refused));
}

#[test]
fn member_that_has_just_returned_is_not_blamed_yet() {
    let mut overview = current([Ok(1), Ok(1), Ok(1)]);
    add(&mut overview, 0, Code::JustStarted, None);
    add(&mut overview, 1, Code::PeerUnreachable, Some(1));
    assert_eq!(codes(&overview), []);
    report(&mut overview, 0).conditions.as_mut().unwrap()[0].seconds = RECONNECT_SECONDS;
    assert_eq!(codes(&overview), [(Code::PeerUnreachable, Some(1))]);
}

#[test]
fn missing_report_is_a_warning_only_beside_those_of_other_members() {
    let mut overview = survey([Ok(1), Ok(1), Ok(1)]);
    overview.rows[0].answer.info.version = Some("quorate 0.6.0".to_owned());
    assert_eq!(codes(&overview), []);
    report(&mut overview, 1);
    assert!(step(&overview).starts_with("open the admin port"));
}

#[test]
fn member_with_a_stalled_disk_or_loop_is_blamed_instead_of_those_who_miss_it() {
    let mut overview = current([Ok(1), Ok(1), Ok(1)]);
    add(&mut overview, 0, Code::DiskStalled, None);
    add(&mut overview, 0, Code::PeerUnreachable, Some(3));
    add(&mut overview, 1, Code::PeerUnreachable, Some(1));
    assert_eq!(codes(&overview), [(Code::DiskStalled, Some(1))]);

    let mut overview = current([Err(Silent), Ok(1), Ok(1)]);
    overview.rows[0].answer.info.stall_conditions = vec![Condition::new(Code::ServerHangs, "why", "what")];
    add(&mut overview, 1, Code::PeerUnreachable, Some(1));
    assert_eq!(codes(&overview), [(Code::ServerHangs, Some(1))]);
}

#[test]
fn equal_conditions_share_a_line_and_refused_writes_show_in_the_table() {
    let mut overview = current([Ok(1), Ok(1), Ok(1)]);
    (0..2).for_each(|index| add(&mut overview, index, Code::WritesRefused, None));
    add(&mut overview, 2, Code::Unknown("ZoneLost\n".to_owned()), None);
    add(&mut overview, 2, Code::JustStarted, None);
    let text = text(&overview);
    assert!(
        overview.is_healthy() && text.matches("  serves reads, writes are refused\n").count() == 3,
        "{text}"
    );
    let lines = "outage WritesRefused: a:2181, b:2181: cause of WritesRefused; end WritesRefused\n\
                 warning ZoneLost\\n: c:2181: cause of ZoneLost\\n; end ZoneLost\\n\n\
                 note JustStarted: c:2181: cause of JustStarted; end JustStarted\n\
                 next step: end WritesRefused (server 1 at a:2181, server 2 at b:2181)\n";
    assert!(text.ends_with(lines), "{text}");
}

#[test]
fn leader_outranks_a_failed_probe_and_silence_alone_proves_nothing() {
    let mut overview = current([Err(Refused), Ok(1), Ok(1)]);
    overview.rows[1].answer = survey([Ok(1), Err(Refused), Ok(1)]).rows.remove(1).answer;
    assert_eq!(summary(&overview).unwrap(), "quorum: 2 of 3 voters up, 3 leads");
    assert_eq!(codes(&overview), [(Code::MemberDown, Some(1)), (Code::NotReachableFromHere, Some(2))]);
    assert!(text(&overview).contains("  in sync, but not reachable from here"));

    assert_eq!(codes(&survey([Err(Silent), Ok(1), Ok(1)])), [(Code::NotReachableFromHere, Some(1))]);
    let silent = survey([Err(Silent), Err(Silent), Err(Silent)]);
    assert!(!silent.is_healthy() && summary(&silent).unwrap().starts_with("quorum unknown"));
}

#[test]
fn admin_ports_are_believed_at_the_connection_limit() {
    for fault in [Closes, tls(TlsCause::Closed)] {
        let mut overview = current([Ok(1), Ok(1), Ok(1)]);
        overview.rows.iter_mut().for_each(|row| row.answer.fault = Some(fault.clone()));
        assert_eq!(summary(&overview).unwrap(), "quorum: 3 of 3 voters up, 3 leads");
        assert!(overview.is_healthy() && step(&overview).contains("raise maxClientCnxns"));
    }
}

#[test]
fn expired_certificates_are_neither_a_lost_quorum_nor_wrong_flags() {
    let failing = |cause| EnsembleOverview { ensemble: None, ..survey([0; 3].map(|_| Err(tls(cause)))) };
    let expired = failing(TlsCause::Expired);
    assert_eq!(codes(&expired), [1, 2, 3].map(|id| (Code::CertificateExpired, Some(id))));
    assert!(!expired.is_healthy() && step(&expired).starts_with("run `quorate setup renew`"));
    assert!(!text(&expired).contains("no quorum"));
    let early = failing(TlsCause::NotYetValid);
    assert_eq!(codes(&early), [1, 2, 3].map(|id| (Code::CertificateNotYetValid, Some(id))));
    assert!(!early.is_healthy() && step(&early).starts_with("compare the clocks"));
    assert!(step(&failing(TlsCause::Refused)).contains("--tls-ca"));
}

#[test]
fn differing_setting_is_named_with_its_values_and_the_odd_member() {
    let mut overview = current([Ok(1), Ok(1), Ok(1)]);
    for (index, value) in [4096, 1024, 4096].into_iter().enumerate() {
        report(&mut overview, index).shared_settings.insert("jute.maxbuffer".to_owned(), value);
    }
    assert_eq!(codes(&overview), [(Code::SettingsDiffer, Some(2))]);
    assert!(text(&overview).contains("jute.maxbuffer is 1024 on server 2 at b:2181, but 4096 on"));
    assert!(step(&overview).starts_with("set jute.maxbuffer=4096 on server 2"));
}

#[test]
fn implausible_setting_of_the_majority_is_not_advised() {
    let with_ticks = |ticks: [u64; 3]| {
        let mut overview = current([Ok(1), Ok(1), Ok(1)]);
        for (index, tick) in ticks.into_iter().enumerate() {
            report(&mut overview, index).shared_settings.insert("tickTime".to_owned(), tick);
        }
        overview
    };
    let overview = with_ticks([2, 2, 2000]);
    assert_eq!(codes(&overview), [1, 2].map(|id| (Code::SettingsDiffer, Some(id))));
    assert!(step(&overview).starts_with("set tickTime=2000 on server 1 at a:2181, and restart"));
    assert!(step(&with_ticks([2, 2, 3])).starts_with("correct tickTime on all members"));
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
        add(&mut survey, 0, Code::DnsFails, Some(id));
        let step = step(&survey);
        assert_eq!(step == "end DnsFails (server 1 at a:2181)", is_dns, "{id} {code:?}");
        assert!(text(&survey).contains("a:2181: cause of DnsFails"));
    }
}

#[test]
fn ensemble_without_a_quorum_has_a_next_step() {
    assert!(step(&survey([Err(Refused), Err(Refused), Err(Refused)])).starts_with("start these servers"));
    assert!(step(&survey([Err(NoQuorum), Err(Silent), Err(Silent)])).contains(": server 2, server 3."));
    let mut alone = current([Err(NoQuorum), Err(Refused), Err(Refused)]);
    add(&mut alone, 0, Code::CrashLoop, None);
    assert!(step(&alone).contains(": server 2, server 3."));

    // An election between Quorate's members is only a note, until they raise a condition.
    let electing = current([Err(NoQuorum), Err(NoQuorum), Err(NoQuorum)]);
    assert!(codes(&electing).is_empty() && step(&electing).starts_with("wait some seconds"));

    let electing = survey([Err(NoQuorum), Err(NoQuorum), Err(NoQuorum)]);
    assert_eq!(codes(&electing), [(Code::NoLeader, None)]);
}

#[test]
fn full_disks_of_servers_without_a_report_become_conditions() {
    let mut overview = survey([Ok(1), Ok(1), Ok(1)]);
    overview.rows[0].answer.info.disk_is_low = true;
    assert_eq!(codes(&overview), [(Code::DiskFull, Some(1))]);

    overview.rows[1].answer.info.disk_is_low = true;
    assert_eq!(
        codes(&overview),
        [(Code::DiskFull, None)],
        "only the leader decides whether writes are refused"
    );
}

#[test]
fn wrong_id_that_only_the_server_notices_fails_the_gate() {
    let mut overview = current([Ok(1), Ok(1), Ok(1)]);
    add(&mut overview, 0, Code::WrongServerId, Some(2));
    assert_eq!(codes(&overview), [(Code::WrongServerId, Some(1))]);
    assert!(!obstacles(&overview).is_empty() && step(&overview).contains("put the disks back"));
}

#[test]
fn member_before_0_6_is_never_healthy() {
    for (version, is_too_old) in
        [("0.5.0", true), ("0.1.0", true), ("0.6.0", false), ("0.10.0", false), ("1.0.0", false)]
    {
        for mut overview in [current([Ok(1), Ok(1), Ok(1)]), survey([Ok(1), Ok(1), Ok(1)])] {
            overview.rows[0].answer.info.version = Some(format!("quorate {version}"));
            let expected = Vec::from_iter(is_too_old.then_some((Code::VersionTooOld, Some(1))));
            assert_eq!(codes(&overview), expected, "{version}");
            assert_eq!(json(&overview)["healthy"], !is_too_old, "{version}");
            assert_eq!(obstacles(&overview).is_empty(), !is_too_old, "{version}");
            assert_eq!(text(&overview).contains("next step: upgrade all members to 0.6 first"), is_too_old);
        }
    }
}
