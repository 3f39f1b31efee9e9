//! The conditions that the members report about themselves, as a part of `Degraded`.
//!
//! Invariants:
//! * only the status reads them, never a plan;
//! * the operator's own restarts and changes of the membership raise none;
//! * the text before [`DETAILS`] changes only if a condition begins or ends.
//!
//! See also: the codes (`api::condition`), the operator's own reasons (`degraded`).

use super::{certificates, degraded, messages, restarts};
use crate::api::condition::{Condition, ConditionCode as Code, ConditionLevel};
use crate::base::{Millis, ServerId};
use crate::observe::observed_state::PodSummary;
use crate::plan::{EnsembleView, Plan, RolloutStage};

/// Begins the part of the message that quotes a member, whose figures may differ in every report.
const DETAILS: &str = "; first cause: ";
/// Time for which a member is healthy before the others must reach it. They retry, and may have its old address.
const RECONNECT: Millis = Millis(60_000);
/// Reason for a code that the API server would not accept as one.
const OTHER_REASON: &str = "MemberCondition";
const REASON_CHARS_MAX: usize = 64;

/// Codes for which `Degraded` has a reason of its own, which also knows the pods.
const JUDGED_BY_OPERATOR: &[Code] = &[
    Code::DiskFull,
    Code::DnsFails,
    Code::MemberDown,
    Code::MemoryFull,
    Code::MemoryNearlyFull,
    Code::NoLeader,
    Code::NoQuorum,
    Code::WritesRefused,
];
/// Codes that a rollout or a change of the membership causes for a while.
const EFFECTS_OF_CHANGES: &[Code] = &[
    Code::Draining,
    Code::LeaderChanges,
    Code::LeaseLapsed,
    Code::LoginsDiffer,
    Code::NotIsolated,
    Code::SettingsDiffer,
    Code::StandbysBlocked,
    Code::VoteMissing,
];

/// The members' conditions that need attention.
pub(super) struct MemberProblems {
    /// The code of the first one.
    pub(super) reason: String,
    pub(super) text: String,
}

/// Returns the conditions above a note, causes first; `None` if there are none.
pub(super) fn problems(view: &EnsembleView<'_>, plan: &Plan) -> Option<MemberProblems> {
    let mut found: Vec<(&PodSummary, &Condition)> = Vec::new();
    for (id, report) in &view.reports {
        let Some(pod) = view.pod_of(*id).filter(|_| !is_starting(view, plan, *id)) else { continue };
        found.extend(report.conditions.iter().filter(|it| counts(view, plan, it)).map(|it| (pod, it)));
    }
    found.sort_by_key(|(_, condition)| &condition.code);
    let (pod, first) = *found.first()?;

    let describe = |(pod, condition): &(&PodSummary, &Condition)| {
        let peer = condition.peer.map(|peer| format!(" about server {peer}")).unwrap_or_default();
        format!("pod {} reports {}{peer}", pod.name, reason(&condition.code))
    };
    let remedy = remedy(view, pod, &first.code).unwrap_or_else(|| first.remedy.clone());
    let parts = [&first.cause, &remedy].into_iter().filter(|part| !part.is_empty());
    let details: Vec<String> = parts.map(|part| messages::head(part)).collect();
    Some(MemberProblems {
        reason: reason(&first.code).to_owned(),
        text: format!("{}{DETAILS}{}", messages::list(found.iter().map(describe))?, details.join("; ")),
    })
}

/// Removes the quote of a member from a message of `Degraded`.
pub(super) fn remove_details(message: &mut String) {
    message.truncate(message.find(DETAILS).unwrap_or(message.len()));
}

/// Returns whether a reason of `Degraded` is the known code of a member's condition.
pub(super) fn is_reason(reason: &str) -> bool {
    Code::ALL.iter().any(|code| code.name() == reason && !JUDGED_BY_OPERATOR.contains(code))
}

/// Returns whether a member is expected not to serve yet.
fn is_starting(view: &EnsembleView<'_>, plan: &Plan, id: ServerId) -> bool {
    !view.is_healthy(id) && (degraded::is_first_start(view, id) || restarts::explains(view, plan, id))
}

/// Returns whether a condition needs attention, and no reason of the operator covers it.
fn counts(view: &EnsembleView<'_>, plan: &Plan, condition: &Condition) -> bool {
    let Condition { code, level, peer, .. } = condition;
    if *level == ConditionLevel::Note || JUDGED_BY_OPERATOR.contains(code) {
        return false;
    }

    // Only the operator knows whether a missing peer is restarted, added, removed or down.
    if matches!(code, Code::PeerUnreachable | Code::QuorumPortClosed) {
        return peer.is_none_or(|peer| view.is_healthy_for(ServerId(peer), RECONNECT));
    }

    let progress = &plan.progress;
    let is_changing = progress.rollout.stage != RolloutStage::Done || progress.operation.is_some();
    !(is_changing && EFFECTS_OF_CHANGES.contains(code))
}

fn reason(code: &Code) -> &str {
    let name = code.name();
    let is_valid = name.len() <= REASON_CHARS_MAX
        && name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric());
    if is_valid { name } else { OTHER_REASON }
}

/// Returns the remedy on Kubernetes; `None` if the server's own, which is for machines, applies here too.
fn remedy(view: &EnsembleView<'_>, pod: &PodSummary, code: &Code) -> Option<String> {
    let (namespace, ports) = (&view.desired.namespace, &view.desired.spec.network.ports);
    let log = format!("read `kubectl logs -n {namespace} {} --previous`", pod.name);
    let open_ports = format!(
        "allow TCP between the members' pods to ports {} and {} in the network policies of namespace {namespace}",
        ports.peer, ports.election
    );
    let compare = format!(
        "keep every PVC, and compare the members in `kubectl quorate report {} -n {namespace}`",
        view.desired.name
    );
    let certificate = certificates::remedy(view);

    let remedies: &[(&[Code], &str)] = &[
        (&[Code::PeerUnreachable, Code::QuorumPortClosed], &open_ports),
        (&[Code::CertificateExpired, Code::CertificateExpires, Code::CertificateRefused], &certificate),
        (
            &[Code::CertificateNotYetValid, Code::CertificatePending],
            "compare the clocks of the pod's node and of the certificate's issuer. If the issuer's was fast, correct it, \
             and have the certificate issued again",
        ),
        (&[Code::CrashLoop], &log),
        (&[Code::LineageRefused, Code::StandaloneMember, Code::TwoLineages, Code::WrongServerId], &compare),
        (&[Code::ServerHangs, Code::DiskStalled, Code::SnapshotFails], "check the pod's volume and its node"),
        (&[Code::DiskSlow], "use a faster storage class, or give the log its own volume in storage.dataLog"),
        (
            &[Code::FewDescriptors],
            "lower config.maxTotalConnections, or raise the node's limit of open files",
        ),
        (&[Code::ClientsRejected], "raise config.maxClientConnections or config.maxTotalConnections"),
        (&[Code::AuditQueueFull, Code::LogLinesDropped], "check the container runtime of the pod's node"),
        (&[Code::WrongListenAddress, Code::Draining], "delete the pod"),
        (
            &[Code::ReloadRejected, Code::SettingsDiffer, Code::UnknownTlsKey],
            "correct the setting in spec.config, and let the rollout finish",
        ),
        (&[Code::LoginsDiffer], "check the Secrets in spec.auth, and let the rollout finish"),
        (&[Code::PartlyPromoted], "run `kubectl quorate promote` again"),
        (&[Code::VoteMissing], "see the condition MembershipInSync"),
        (&[Code::DisksIncomplete], "see the condition DisksComplete"),
        (&[Code::NotIsolated], "see the condition Isolated"),
        (&[Code::SourceLost, Code::StandbysBlocked, Code::WeakerAuth], "see the condition SourceConnected"),
        (&[Code::SourceSettingsDiffer], "see the condition SourceSettingsAgree"),
        (&[Code::SourceInUse], "see the condition SourceInUse"),
    ];
    remedies.iter().find(|(codes, _)| codes.contains(code)).map(|(_, remedy)| (*remedy).to_owned())
}
