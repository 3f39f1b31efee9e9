//! The condition `DisksComplete`, about voters with empty or incomplete disks; full disks; and the causes of a lost quorum.
//!
//! Invariants:
//! * no message recommends to delete a disk: while one disk is incomplete, another may have the only copy of the data.
//!
//! See also: the election of a leader by servers without a vote (the server's `zab::recovery`).

use std::collections::BTreeSet;

use super::conditions::NewCondition;
use super::{ALL_DISKS_LOST, dns, messages, nodes, restore};
use crate::api::condition::ConditionCode;
use crate::base::{DiskSpace, ServerId, Zxid};
use crate::crd::{ConditionReason, ConditionType, VolumeType};
use crate::desired_state::{Pool, RequestedState};
use crate::observe::member_report::DiskState;
use crate::observe::observed_state::PodState;
use crate::plan::{EnsembleView, Reason, Servers, bootstrap, memory_limit};

/// Reason of `DisksComplete` while members get their data again.
pub(super) const FILLING_DISKS: &str = "FillingDisks";
/// Reason of `QuorumLost` while the quorum may return by itself.
pub(super) const VOTERS_RESTARTING: &str = "VotersRestarting";

/// Returns the condition `DisksComplete`.
pub(super) fn condition(view: &EnsembleView<'_>) -> NewCondition {
    let incomplete = incomplete_disks(view);
    if incomplete.is_empty() || view.is_bootstrapping() {
        return NewCondition::yes(
            ConditionType::DisksComplete,
            "AllComplete",
            "no voter's disk is known to lack data",
        );
    }

    let (code, outlook) = match view.leader {
        Some(leader) => (FILLING_DISKS, format!(" until leader {} has sent its data", leader.id)),
        None if let Some(advice) = restore_advice(view) => (ALL_DISKS_LOST, format!("; {advice}")),
        None if needs_recovery(view) => ("RecoveryNeeded", format!("; {}", recovery_advice(view))),
        None if awaited_voters(view).is_empty() => {
            let text = "; all voters are reachable, and the latest data among them will be used";
            (FILLING_DISKS, text.to_owned())
        }
        None => ("WaitingForVoters", format!("; {}", way_out(view))),
    };

    let text = format!("{}, and so no vote{outlook}", with_incomplete_disks(&incomplete));
    NewCondition::no(ConditionType::DisksComplete, code, text)
}

fn with_incomplete_disks(ids: &[ServerId]) -> String {
    Servers(ids).with_verb("has an empty or incomplete disk", "have empty or incomplete disks")
}

/// Returns the voters whose disks are empty or incomplete.
fn incomplete_disks(view: &EnsembleView<'_>) -> Vec<ServerId> {
    let voters = view.members.voters().map(|member| member.id);
    voters.filter(|id| view.has_incomplete_disk(*id)).collect()
}

/// Returns the voters for which servers without a vote are waiting.
fn awaited_voters(view: &EnsembleView<'_>) -> BTreeSet<ServerId> {
    let reports = view.reports.values().filter(|report| report.leader.is_none());
    let awaited = reports.flat_map(|report| match &report.disk {
        DiskState::Complete => &[],
        DiskState::Incomplete { missing_voters, .. } => &missing_voters[..],
    });
    awaited.copied().collect()
}

/// Returns whether the voters have compared their disks, and wait for an administrator.
fn needs_recovery(view: &EnsembleView<'_>) -> bool {
    view.reports.values().any(|report| report.needs_recovery)
}

/// Returns the remedy if every disk is known to be empty.
fn restore_advice(view: &EnsembleView<'_>) -> Option<String> {
    let RequestedState { name, namespace, spec, .. } = &*view.desired.requested;
    bootstrap::lost_disks(view.desired, view.observed, &view.identity)?;
    let command = format!("kubectl quorate restore -n {namespace} {name}");
    let remedy = match spec.backup.is_some() || spec.bootstrap.restore.is_some() {
        _ if spec.deployment.is_some() => "restore a backup into a new ensemble".to_owned(),
        true => {
            format!("to restore a backup under this name, with the same passwords and CA, run `{command}`")
        }
        false => format!("name a backup in bootstrap.restore, and run `{command}`"),
    };
    Some(format!("no disk has any data: {remedy}"))
}

fn recovery_advice(view: &EnsembleView<'_>) -> String {
    format!(
        "the latest txns are on a disk that is not complete: keep every PVC, and run {}",
        recover_command(view)
    )
}

fn recover_command(view: &EnsembleView<'_>) -> String {
    format!("`kubectl quorate recover {} -n {}`", view.desired.name, view.desired.namespace)
}

/// Returns a message with the voters that may have the data, the reason why each is absent, and the remedy.
fn way_out(view: &EnsembleView<'_>) -> String {
    let describe = |id: &ServerId| match absence(view, *id) {
        Some(cause) => format!("server {id} ({cause})"),
        None => format!("server {id}"),
    };
    let awaited: Vec<String> = awaited_voters(view).iter().map(describe).collect();
    if restore::awaits_first_leader(view) {
        return format!("they wait for {}, to start with the restored data", awaited.join(", "));
    }
    format!(
        "they wait for {}, whose disks may have the only copy of the data: restore the node or volume, and keep every PVC; if \
         these disks are lost for good, run {}",
        awaited.join(", "),
        recover_command(view)
    )
}

/// Returns the members with full disks, the effect and the remedy; `None` if all have enough free space.
pub(super) fn full(view: &EnsembleView<'_>) -> Option<Reason> {
    let mut pods = view.observed.pods.iter().filter(|pod| is_full(view, view.id_of(pod)));
    let disks = match &pods.clone().map(|pod| &*pod.name).collect::<Vec<_>>()[..] {
        [] => return None,
        [pod] => format!("the disk of pod {pod} is full"),
        pods => format!("the disks of pods {} are full", pods.join(", ")),
    };
    let effect = match is_refusing_all_writes(view) {
        true => "writes are refused, even deletes",
        false => "writes go on while a quorum has space",
    };

    // An emptyDir may also lack space on its node. A report does not say which of two volumes is full.
    let has_pvc =
        view.desired.data.kind == VolumeType::Persistent && pods.any(|pod| pod.pool == Pool::Voters);
    let remedy = match view.desired.data_log {
        _ if !has_pvc => "raise the size in spec.storage, or free up disk space on the node",
        Some(_) => "raise storage.data.size or storage.dataLog.size",
        None => "raise storage.data.size",
    };
    Some(Reason::new(ConditionReason::DiskFull.name(), format!("{disks}: {effect}; {remedy}")))
}

/// Returns whether writes are refused for lack of disk space. The leader decides that. Without one, it is so if no member
/// has space.
pub(super) fn is_refusing_all_writes(view: &EnsembleView<'_>) -> bool {
    match view.leader {
        Some(leader) => leader.conditions.iter().any(|it| it.code == ConditionCode::WritesRefused),
        None => !view.reports.is_empty() && view.reports.keys().all(|id| is_full(view, *id)),
    }
}

fn is_full(view: &EnsembleView<'_>, id: ServerId) -> bool {
    view.reports.get(&id).is_some_and(|report| report.space != DiskSpace::Enough)
}

/// Returns whether the quorum may return by itself: enough voters have complete disks, or all voters have reported their disks
/// and one of them may continue.
pub(super) fn can_return(view: &EnsembleView<'_>) -> bool {
    let voters = view.members.voters().count();
    let has_data = view.reports.values().any(|report| report.last_zxid > Zxid::ZERO);
    let may_continue = has_data && awaited_voters(view).is_empty() && !needs_recovery(view);
    voters - incomplete_disks(view).len() > voters / 2 || may_continue
}

/// Returns a message with the causes of a lost quorum.
pub(super) fn quorum_lost_message(view: &EnsembleView<'_>) -> String {
    if let Some(progress) = restore::progress(view) {
        return progress.text;
    }

    let mut text = "no leader with a quorum is known".to_owned();
    let missing = missing_voters(view);
    if !missing.is_empty() {
        text = format!("{text}: {missing}");
    }
    if let Some(dns) = dns::problem(view) {
        text = format!("{text}; {}", dns.text);
    }

    let incomplete = incomplete_disks(view);
    if let Some(advice) = restore_advice(view) {
        text = format!("{text}; {advice}");
    } else if !incomplete.is_empty() && !awaited_voters(view).is_empty() {
        let way_out = way_out(view);
        text = format!("{text}; {}, and {way_out}", with_incomplete_disks(&incomplete));
    } else if needs_recovery(view) {
        text = format!("{text}; {}", recovery_advice(view));
    } else if nodes::lost(view).is_some() && !restore::awaits_first_leader(view) {
        text = format!("{text}; if their disks are lost for good, run {}", recover_command(view));
    }
    text
}

/// Returns the unreachable voters, each with the cause; empty if there are none.
pub(super) fn missing_voters(view: &EnsembleView<'_>) -> String {
    let voters = view.members.voters().filter(|voter| !view.has_incomplete_disk(voter.id));
    let causes = voters.filter_map(|voter| Some(format!("server {} {}", voter.id, absence(view, voter.id)?)));
    causes.collect::<Vec<_>>().join(", ")
}

/// Returns why a server is unreachable; `None` if it is not.
fn absence(view: &EnsembleView<'_>, id: ServerId) -> Option<String> {
    let Some(pod) = view.pod_of(id) else { return Some("has no pod".to_owned()) };
    Some(match (&pod.condition, messages::fault(view, pod)) {
        (_, Some(fault)) => fault,
        (PodState::Running, None) if view.reports.contains_key(&id) => return None,
        (PodState::Running | PodState::Starting, None)
            if let Some(kill) = pod.recent_oom_kill(view.now_ms) =>
        {
            memory_limit::explain(view, pod, kill)
        }
        (PodState::Running, None) => "is unreachable".to_owned(),
        (PodState::Terminating, None) => "is terminating".to_owned(),
        (PodState::Unschedulable(reason), None) | (PodState::Stuck(reason, _), None) => reason.clone(),
        (PodState::Starting, None) => "is starting".to_owned(),
    })
}
