//! Members for which the cluster has no place: their pods fit no node, or the API server refuses to create them.
//!
//! Usually the template or the cluster is at fault, and restarting other members would only strand them, too. But pods with the
//! old template may also be what is in the way. If the quorum needs those pods, only an administrator can give them up.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PodTemplateSpec;

use crate::base::ServerId;
use crate::crd::VolumeType;
use crate::desired_state::Pool;
use crate::observe::observed_state::PodState;
use crate::plan::view::EnsembleView;
use crate::quantity;

/// Annotation by which an administrator accepts an outage.
pub const ACCEPT_OUTAGE: &str = "quorate.dev/accept-outage";
/// Age of a first pod until which no node or volume is normal, since clusters often create them on demand.
pub const PLACING_MS: u64 = 120_000;
/// Part of the scheduler's message if the anti-affinity of other pods excludes a pod from their nodes.
pub(crate) const REPELLED: &str = "existing pods anti-affinity";
/// Parts of the messages of the scheduler and the API server if other pods may have taken the resources of a pod.
const CROWDED_OUT: [&str; 2] = ["Insufficient ", "exceeded quota"];
/// Time after which a missing pod counts as refused, if an event says so. A StatefulSet usually creates one within a second.
const REFUSED_MS: i64 = 3_000;
/// The same without an event, which leaves time for a failover of the controller manager.
const UNEXPLAINED_MS: i64 = 30_000;

/// Returns why a member is stranded, in the words of the scheduler or the API server; `None` if it is not.
pub fn reason<'a>(view: &EnsembleView<'a>, id: ServerId) -> Option<&'a str> {
    let (pool, ordinal) = view.desired.locate(id)?;
    match view.observed.pod(pool, ordinal).map(|pod| &pod.condition) {
        Some(PodState::Unschedulable(why)) => Some(why),
        Some(PodState::Terminating | PodState::Stuck(..) | PodState::Starting | PodState::Running) => None,
        None => refusal(view, pool),
    }
}

/// Returns why the missing pods of a pool are not created; `None` while they are only being replaced.
///
/// Only events tell of a refusal, and Kubernetes drops most of an object's events after the first 25. So an event may be outdated
/// or missing, and the time decides.
pub fn refusal<'a>(view: &EnsembleView<'a>, pool: Pool) -> Option<&'a str> {
    let missing_ms = view.now_ms - view.observed.memory.missing_since_ms.get(&pool)?;
    match &view.observed.sets.get(&pool)?.refusal {
        Some(refusal) => (missing_ms >= REFUSED_MS).then_some(refusal),
        None => {
            (missing_ms >= UNEXPLAINED_MS).then_some("no event says why; check quotas and admission policies")
        }
    }
}

/// Returns since when each pool has lacked a pod, for the next plan.
pub fn missing_since_ms(view: &EnsembleView<'_>) -> BTreeMap<Pool, i64> {
    let observed = view.observed;
    let sets = observed.sets.iter();
    let incomplete =
        sets.filter(|(pool, set)| (0..set.replicas).any(|at| observed.pod(**pool, at).is_none()));
    let since = |pool| observed.memory.missing_since_ms.get(pool).copied().unwrap_or(view.now_ms);
    incomplete.map(|(pool, _)| (*pool, since(pool))).collect()
}

/// Returns the stranded members.
pub fn members<'a>(view: &'a EnsembleView<'_>) -> impl Iterator<Item = ServerId> + 'a {
    view.members.members.keys().copied().filter(|id| reason(view, *id).is_some())
}

/// Returns whether replacing the old pods could make a place for a stranded member: they repel it, or they are larger than new
/// pods.
pub fn is_blocked_by_old_pods(view: &EnsembleView<'_>, id: ServerId) -> bool {
    let templates = view.templates(Pool::Voters);
    let shrinks =
        needs_more(&templates.stable, &templates.target) && !needs_more(&templates.target, &templates.stable);
    reason(view, id).is_some_and(|why| {
        why.contains(REPELLED) || shrinks && CROWDED_OUT.iter().any(|part| why.contains(part))
    })
}

/// Returns whether a member is stranded, and an administrator has accepted an outage to finish this rollout nevertheless.
pub fn is_outage_accepted(view: &EnsembleView<'_>) -> bool {
    view.observed.orders.accepted_outage == Some(rollout_id(view))
        && can_survive_outage(view)
        && members(view).next().is_some()
}

/// Returns whether the data outlasts the restart of a majority.
pub fn can_survive_outage(view: &EnsembleView<'_>) -> bool {
    view.desired.volumes().all(|(_, volume)| volume.kind == VolumeType::Persistent)
}

/// Returns the command by which an administrator accepts an outage for this rollout.
pub fn accept_command(view: &EnsembleView<'_>) -> String {
    let (namespace, name) = (&view.desired.namespace, &view.desired.name);
    format!("kubectl annotate -n {namespace} ens/{name} --overwrite {ACCEPT_OUTAGE}={}", rollout_id(view))
}

/// Returns the target template's hash with the spec's generation. The annotation stays on the resource, and must not count again
/// if a later spec returns to the same template.
fn rollout_id(view: &EnsembleView<'_>) -> String {
    format!("{}-{}", view.templates(Pool::Voters).target_hash, view.desired.generation)
}

/// Returns whether the server in `template` has a request or limit that is lower or missing in `other`.
fn needs_more(template: &PodTemplateSpec, other: &PodTemplateSpec) -> bool {
    let amounts = |template: &PodTemplateSpec| {
        let server = template.spec.as_ref().and_then(|spec| spec.containers.first());
        let resources = server.and_then(|server| server.resources.clone()).unwrap_or_default();
        [resources.requests, resources.limits].map(Option::unwrap_or_default)
    };
    amounts(template).iter().zip(amounts(other)).any(|(own, others)| {
        let others = |name| others.get(name).and_then(|amount| quantity::parse(&amount.0));
        own.iter().any(|(name, amount)| quantity::parse(&amount.0) > others(name))
    })
}
