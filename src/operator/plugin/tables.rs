//! Formats ensembles as text.
//!
//! Invariants:
//! * the state comes only from the status; an ensemble without a status is shown as pending.
//!
//! See also: reading the resources (`plugin`).

use k8s_openapi::api::core::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use serde::Serialize;

use super::freshness::CheckedEnsemble;
use crate::api::table;
use crate::crd::{
    ConditionReason, ConditionStatus, ConditionType, CoordinationEnsemble, EnsembleStatus, MemberState,
};
use crate::plan::{ApprovalStep, RolloutStage};

/// Conditions that are False for a healthy ensemble. All others but `Progressing` are True.
const GOOD_IF_FALSE: &[ConditionType] = &[
    ConditionType::AnonymousAccess,
    ConditionType::DataLossPossible,
    ConditionType::Degraded,
    ConditionType::ForeignBackups,
    ConditionType::Paused,
    ConditionType::QuorumLost,
    ConditionType::SourceInUse,
    ConditionType::SplitBrainSuspected,
    ConditionType::Stalled,
];
/// The annotation that approves a step of a supervised rollout.
const APPROVED: &str = "quorate.dev/approved";

/// Returns a value as indented JSON.
pub(super) fn as_json(value: &impl Serialize) -> serde_json::Result<String> {
    serde_json::to_string_pretty(value).map(|text| text + "\n")
}

fn status(ensemble: &CoordinationEnsemble) -> EnsembleStatus {
    ensemble.status.clone().unwrap_or_default()
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}

/// Returns a table with a line for each ensemble of a namespace, or of all namespaces for `None`.
pub(super) fn ensembles(ensembles: &[CheckedEnsemble], namespace: Option<&str>) -> String {
    let head = ["NAMESPACE", "NAME", "DESIRED", "READY", "QUORUM", "CAN LOSE", "LEADER", "VERSION", "PHASE"];
    let line = |CheckedEnsemble { resource, staleness }: &CheckedEnsemble| {
        let status = status(resource);
        let current = |text: &str| if staleness.is_some() { "?".to_owned() } else { or_dash(text) };
        [
            resource.namespace().unwrap_or_default(),
            resource.name_any(),
            resource.spec.replicas.to_string(),
            current(&status.ready_replicas.to_string()),
            current(&status.quorum.state),
            current(&status.quorum.can_lose.to_string()),
            current(&status.quorum.leader_pod),
            or_dash(&status.version.current),
            current(if status.phase.is_empty() { "Pending" } else { &status.phase }),
        ]
    };

    let lines = std::iter::once(head.map(str::to_owned)).chain(ensembles.iter().map(line));
    let mut text = match namespace {
        Some(namespace) if ensembles.is_empty() => format!("no ensemble in the namespace {namespace}\n"),
        None if ensembles.is_empty() => "no ensemble in any namespace\n".to_owned(),
        Some(_) => table(&lines.map(|[_, rest @ ..]| rest).collect::<Vec<_>>()),
        None => table(&lines.collect::<Vec<_>>()),
    };
    text.extend(ensembles.iter().filter_map(CheckedEnsemble::warning));
    text
}

/// Returns an ensemble with its problems and members.
pub(super) fn ensemble(ensemble: &CheckedEnsemble) -> String {
    let status = status(&ensemble.resource);
    let mut text = ensembles(std::slice::from_ref(ensemble), Some(""));
    text += &match (&status.endpoints.client[..], &status.endpoints.secure_client[..]) {
        ("", "") => String::new(),
        (plain, "") => format!("\nclients connect to {plain}\n"),
        ("", secure) => format!("\nclients connect to {secure} with TLS\n"),
        (plain, secure) => format!("\nclients connect to {plain}, or to {secure} with TLS\n"),
    };
    if !status.endpoints.external.is_empty() {
        text += &format!("external clients connect to {}\n", status.endpoints.external.join(","));
    }
    text += &problems(&status);
    if !status.members.is_empty() && ensemble.staleness.is_none() {
        text += &format!("\n{}", members(ensemble));
    }

    // Different messages quote the same failure of a member, which can be as long as a paragraph.
    for member in status.members.iter().filter(|member| member.state == MemberState::Failed) {
        let failure = member.message.trim_end_matches('…');
        if let Some((head, rest)) = text.split_once(failure).filter(|_| !failure.is_empty()) {
            text = format!("{head}{failure}{}", rest.replace(&member.message, "(see above)"));
        }
    }
    text
}

/// Returns a line for each message that is not part of another, after all the problems that it explains.
fn problems(status: &EnsembleStatus) -> String {
    let operation = Some(&status.operation).filter(|operation| !operation.step.is_empty());
    let operation = operation.map(|it| (format!("{}: {}", it.kind, it.step), &*it.message));
    let conditions = status.conditions.iter().filter(|condition| is_problem(condition));
    let conditions =
        conditions.map(|it| (format!("{}={}, {}", it.type_, it.status, it.reason), &*it.message));
    let problems: Vec<(String, &str)> = operation.into_iter().chain(conditions).collect();

    let mut lines: Vec<(String, &str)> = Vec::new();
    for (name, own) in &problems {
        let fuller =
            problems.iter().map(|(_, other)| *other).filter(|other| !own.is_empty() && other.contains(own));
        let message = fuller.max_by_key(|other| other.len()).unwrap_or_default();
        match lines.iter_mut().find(|(_, other)| *other == message) {
            Some((names, _)) => *names += &format!("; {name}"),
            None => lines.push((name.clone(), message)),
        }
    }
    lines.into_iter().map(|(names, message)| names + &joined(message) + "\n").collect()
}

fn is_problem(condition: &Condition) -> bool {
    match ConditionType::parse(&condition.type_) {
        Some(ConditionType::Progressing) => false,
        Some(ConditionType::SpecAccepted) if condition.reason == ConditionReason::Warnings => true,
        Some(ConditionType::CertificatesReady) if condition.reason == "CARotation" => true,
        Some(kind) if GOOD_IF_FALSE.contains(&kind) => condition.status != ConditionStatus::False,
        Some(_) | None => condition.status != ConditionStatus::True,
    }
}

fn joined(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(": {message}") }
}

/// Returns a table with a line for each member.
pub(super) fn members(ensemble: &CheckedEnsemble) -> String {
    if let Some(warning) = ensemble.warning() {
        return warning;
    }

    let head = ["ID", "POD", "ROLE", "VOTES", "READY", "IN SYNC", "STATE", "VERSION", "NODE", "MESSAGE"];
    let yes = |is_so: bool| if is_so { "yes" } else { "no" }.to_owned();
    let mut lines = vec![head.map(str::to_owned)];
    lines.extend(status(&ensemble.resource).members.iter().map(|member| {
        [
            member.id.to_string(),
            or_dash(&member.pod),
            or_dash(&member.role),
            yes(member.voting),
            yes(member.ready),
            yes(member.synced),
            or_dash(&member.state),
            or_dash(&member.version),
            or_dash(&member.node),
            member.message.clone(),
        ]
    }));
    table(&lines)
}

/// Returns the progress of a rollout.
pub(super) fn rollout(ensemble: &CheckedEnsemble) -> String {
    if let Some(warning) = ensemble.warning() {
        return warning;
    }

    let rollout = status(&ensemble.resource).rollout;
    let member =
        if rollout.member_id == 0 { String::new() } else { format!(", member {}", rollout.member_id) };
    let message = joined(&rollout.message);
    format!(
        "{}: {} of {} members up to date{member}{message}\n",
        or_dash(&rollout.stage),
        rollout.updated,
        rollout.total
    )
}

/// Returns key and value of the annotation for which a supervised rollout waits; `None` if it waits for none.
pub(super) fn approval(ensemble: &CoordinationEnsemble) -> Option<(&'static str, String)> {
    let rollout = status(ensemble).rollout;
    let step = if rollout.member_id == 0 { ApprovalStep::Final } else { ApprovalStep::Leader };
    let is_waiting = rollout.stage == format!("{:?}", RolloutStage::WaitingForApproval);
    is_waiting.then(|| (APPROVED, step.approval(&rollout.target_hash)))
}

/// Returns a table with a line for each event, the newest last.
pub(super) fn events(events: &[Event]) -> String {
    let head = ["LAST SEEN", "TYPE", "REASON", "OBJECT", "MESSAGE"].map(str::to_owned);
    let line = |event: &Event| {
        let object = &event.involved_object;
        let name = |part: &Option<String>| part.clone().unwrap_or_default();
        [
            last_seen(event),
            name(&event.type_),
            name(&event.reason),
            format!("{}/{}", name(&object.kind).to_lowercase(), name(&object.name)),
            name(&event.message).replace('\n', " "),
        ]
    };
    let lines: Vec<_> = std::iter::once(head).chain(events.iter().map(line)).collect();
    table(&lines)
}

/// Returns the time of the last occurrence of an event, as text that sorts by time.
pub(super) fn last_seen(event: &Event) -> String {
    let series =
        event.series.as_ref().and_then(|series| series.last_observed_time.as_ref()).map(|time| time.0);
    let time = series.or_else(|| event.last_timestamp.as_ref().map(|time| time.0));
    let time = time.or_else(|| event.event_time.as_ref().map(|time| time.0));
    let time = time.or_else(|| event.metadata.creation_timestamp.as_ref().map(|time| time.0));
    time.map(|time| time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn current(resource: CoordinationEnsemble) -> CheckedEnsemble {
        CheckedEnsemble { resource, staleness: None }
    }

    fn sample() -> CoordinationEnsemble {
        serde_json::from_value(json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationEnsemble",
            "metadata": {"name": "main", "namespace": "shop"}, "spec": {"replicas": 3},
            "status": {
                "phase": "Updating", "readyReplicas": 2, "version": {"current": "0.1.0"},
                "quorum": {"state": "AtRisk", "canLose": 0, "leaderPod": "main-1"},
                "members": [{"id": 1, "pod": "main-0", "role": "Down", "voting": true, "message": "starts"}],
                "rollout": {
                    "stage": "WaitingForApproval", "updated": 2, "total": 3, "memberId": 2,
                    "targetHash": "3f2a", "message": "only the leader has the old template",
                },
                "conditions": [
                    {"type": "Ready", "status": "False", "reason": "MemberDown", "message": "main-0 starts",
                     "lastTransitionTime": "2026-01-01T00:00:00Z"},
                    {"type": "Paused", "status": "False", "reason": "No", "message": "",
                     "lastTransitionTime": "2026-01-01T00:00:00Z"},
                ],
            },
        }))
        .expect("it is an ensemble")
    }

    #[test]
    fn ensemble_is_shown_with_its_problems_and_members() {
        let wanted = "\
NAME  DESIRED  READY  QUORUM  CAN LOSE  LEADER  VERSION  PHASE
main  3        2      AtRisk  0         main-1  0.1.0    Updating
Ready=False, MemberDown: main-0 starts

ID  POD     ROLE  VOTES  READY  IN SYNC  STATE  VERSION  NODE  MESSAGE
1   main-0  Down  yes    no     no       -      -        -     starts
";
        assert_eq!(ensemble(&current(sample())), wanted);
        assert_eq!(ensembles(&[], Some("shop")), "no ensemble in the namespace shop\n");
    }

    #[test]
    fn each_message_is_shown_once() {
        let mut resource = sample();
        let status = resource.status.as_mut().unwrap();
        (status.members[0].state, status.members[0].message) =
            (MemberState::Failed.into(), "no node fits".into());
        let conditions = [
            ("Ready", "False", "2 of 3; main-0 has failed: no node fits"),
            ("Degraded", "True", "pod main-0: no node fits"),
            ("Stalled", "True", "main-0 has failed: no node fits"),
        ];
        status.conditions = Vec::from(conditions.map(|(kind, value, message)| Condition {
            type_: kind.into(),
            status: value.into(),
            message: message.into(),
            ..status.conditions[0].clone()
        }));

        let text = ensemble(&current(resource));
        let wanted = "
Ready=False, MemberDown; Stalled=True, MemberDown: 2 of 3; main-0 has failed: no node fits
Degraded=True, MemberDown: pod main-0: (see above)
";
        assert!(text.contains(wanted) && text.matches("no node fits").count() == 1, "{text}");
    }

    #[test]
    fn rollout_names_the_approval_for_which_it_waits() {
        assert!(
            rollout(&current(sample()))
                .starts_with("WaitingForApproval: 2 of 3 members up to date, member 2: ")
        );
        assert_eq!(approval(&sample()), Some((APPROVED, "leader-3f2a".to_owned())));
        let mut other = sample();
        other.status.as_mut().unwrap().rollout.member_id = 0;
        assert_eq!(approval(&other), Some((APPROVED, "final-3f2a".to_owned())));
        other.status = None;
        assert_eq!(approval(&other), None);
    }

    #[test]
    fn stale_status_shows_no_health() {
        let stale = CheckedEnsemble { resource: sample(), staleness: Some("no operator".to_owned()) };
        assert!(!ensemble(&stale).contains("IN SYNC") && !members(&stale).contains("IN SYNC"));
        let wanted = "\
NAMESPACE  NAME  DESIRED  READY  QUORUM  CAN LOSE  LEADER  VERSION  PHASE
shop       main  3        ?      ?       ?         ?       0.1.0    ?
the status of shop/main is stale: no operator
";
        assert_eq!(ensembles(&[stale], None), wanted);
    }

    #[test]
    fn ca_rotation_is_shown_although_certificates_are_ready() {
        let mut resource = sample();
        let condition = &mut resource.status.as_mut().unwrap().conditions[0];
        [condition.type_, condition.status, condition.reason] =
            ["CertificatesReady", "True", "CARotation"].map(str::to_owned);
        assert!(ensemble(&current(resource)).contains("CARotation"));
    }

    #[test]
    fn every_condition_with_a_problem_is_shown() {
        for (kind, good) in [
            ("CertificatesReady", "True"),
            ("DisksComplete", "True"),
            ("OfAnotherVersion", "True"),
            ("VersionMatches", "True"),
            ("DataLossPossible", "False"),
            ("ForeignBackups", "False"),
            ("SourceInUse", "False"),
        ] {
            for status in ["True", "False", "Unknown"] {
                let mut resource = sample();
                let condition = &mut resource.status.as_mut().unwrap().conditions[0];
                (condition.type_, condition.status) = (kind.to_owned(), status.to_owned());
                assert_eq!(ensemble(&current(resource)).contains(kind), status != good, "{kind}={status}");
            }
        }
    }
}
