//! Admission of an application with injected members: new pods, replaced pods, and a lower number of pods.
//!
//! Invariants:
//! * a pod starts with its member or not at all. The StatefulSet retries, so that no vote is lost silently;
//! * the StatefulSet controller replaces a pod only while the other members have a quorum: by itself it waits only for pods
//!   with higher ordinals;
//! * scaling down removes only pods without a vote, or all pods.
//!
//! See also: the member's container (`member`), number and votes of the members (`plan::injected_members`).

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use serde_json::Value;

use super::admission::{check_version, ensemble, missing_template, replaced};
use super::application_pod;
use super::member;
use crate::crd::CoordinationEnsemble;
use crate::desired_state::{MEMBERS_MAX, Pool};
use crate::identity::GeneratedSecrets;
use crate::observe::application_issues::pod_management_error;
use crate::observe::observe;
use crate::observe::observed_state::PlanState;
use crate::validate::Defaults;
use crate::{plan, render};

/// Users of the StatefulSet controller. The second applies if all controllers share one user.
const CONTROLLERS: [&str; 2] =
    ["system:serviceaccount:kube-system:statefulset-controller", "system:kube-controller-manager"];
/// Label that requests a member. Its value is the name of an ensemble in the pod's namespace.
pub const INJECT_MEMBER: &str = "quorate.dev/inject-member";

/// Returns the patch that adds a member to a new pod; `None` if the pod has one.
pub async fn create(
    request: &Value,
    name: &str,
    client: &Client,
    defaults: &Defaults,
) -> Result<Option<Value>, String> {
    let mut pod = application_pod::of_request(request)?;
    if member::has_member(&pod) {
        return Ok(None);
    }

    check_version(client, &format!("{name}-client")).await?;
    let (resource, desired) = ensemble(request, name, client, defaults).await?;
    let Some(application) = desired.workload.application() else {
        return Err(format!(
            "the members of {name} have their own pods; use the label quorate.dev/inject for a sidecar without a vote, or \
             an ensemble with spec.deployment"
        ));
    };

    let ordinal = member::ordinal(&pod, &desired)?;
    if ordinal >= MEMBERS_MAX {
        return Err(format!(
            "at most {MEMBERS_MAX} pods can have members; scale StatefulSet {application} to {MEMBERS_MAX}, and run further pods \
             in a Deployment with the label quorate.dev/inject"
        ));
    }

    // The template comes from the ConfigMap, not from the spec: the plan decides there whether new pods get the target or
    // the stable one.
    let failed = |error: kube::Error| format!("cannot read the objects of {name}: {error}");
    let sets = Api::<StatefulSet>::namespaced(client.clone(), &desired.namespace);
    let set = sets.get(application).await.map_err(failed)?;
    pod_management_error(&set).map_or(Ok(()), Err)?;
    let configs = Api::<ConfigMap>::namespaced(client.clone(), &desired.namespace);
    let config = configs.get_opt(&render::config_name(&desired)).await.map_err(failed)?;
    let template =
        config.and_then(|config| render::next_member_template(&serde_json::to_value(config).ok()?));
    let template = template.ok_or_else(|| missing_template(&resource, defaults))?;

    member::inject_member(&mut pod, &desired, &template, ordinal)?;
    Ok(Some(replaced(&pod)))
}

/// Rejects the deletion of a pod whose member is needed for the quorum. This applies only to the StatefulSet
/// controller, which retries.
pub async fn replace(request: &Value, client: &Client, defaults: &Defaults) -> Result<(), String> {
    let pod = &request["oldObject"];
    let (user, name) = (&request["userInfo"]["username"], &pod["metadata"]["labels"][INJECT_MEMBER]);
    let is_controller = user.as_str().is_some_and(|user| CONTROLLERS.contains(&user));
    let (Some(name), true) = (name.as_str(), is_controller) else { return Ok(()) };

    // If the ensemble cannot be read, the deletion is allowed.
    let Ok((resource, desired)) = ensemble(request, name, client, defaults).await else { return Ok(()) };
    let Ok(ordinal) = member::ordinal(pod, &desired) else { return Ok(()) };
    let observed =
        observe(client, &resource, &desired, PlanState::default(), GeneratedSecrets::default()).await;
    let Ok(observed) = observed else { return Ok(()) };

    // A pod that is scaled away is not replaced. `scale` has already checked that it has no vote.
    let stays = observed.sets.get(&Pool::Voters).is_some_and(|set| ordinal < set.replicas);
    let now_ms = Timestamp::now().as_millisecond();
    match plan::injected_members::replace_blocker(&desired, &observed, ordinal, now_ms).filter(|_| stays) {
        None => Ok(()),
        Some(why) => {
            Err(format!("the members of {name} must be healthy before the next pod is replaced: {why}"))
        }
    }
}

/// Rejects a lower number of pods for an application while one of the removed pods has a vote.
pub async fn scale(request: &Value, client: &Client) -> Result<(), String> {
    let replicas = |object: &str| request[object]["spec"]["replicas"].as_u64();
    let (Some(new), Some(old)) = (replicas("object"), replicas("oldObject")) else { return Ok(()) };
    let name = request["name"].as_str().unwrap_or_default();
    // With 0 pods there is no quorum to protect, and all disks exist when the pods return.
    if new >= old || new == 0 {
        return Ok(());
    }

    let namespace = request["namespace"].as_str().unwrap_or("default");
    let ensembles = Api::<CoordinationEnsemble>::namespaced(client.clone(), namespace);
    // If the ensembles cannot be read, the change is allowed.
    let Ok(ensembles) = ensembles.list(&ListParams::default()).await else { return Ok(()) };
    for ensemble in ensembles {
        // The check applies even if the operator rejects the spec.
        if ensemble.spec.deployment.as_ref().is_some_and(|deployment| deployment.stateful_set == name) {
            check_votes(&ensemble, name, new)?;
        }
    }
    Ok(())
}

/// Fails if a pod with an ordinal of at least `pods` has a vote.
fn check_votes(ensemble: &CoordinationEnsemble, set: &str, pods: u64) -> Result<(), String> {
    let members = ensemble.status.iter().flat_map(|status| &status.members).filter(|member| member.voting);
    let first = i64::from(ensemble.spec.membership.myid_offset);
    let ordinals = members.filter_map(|member| u64::try_from(member.id - first).ok());
    let goes = |ordinal: &u64| *ordinal >= pods;
    let pods_with_votes: Vec<String> =
        ordinals.filter(goes).map(|ordinal| format!("{set}-{ordinal}")).collect();
    if pods_with_votes.is_empty() {
        return Ok(());
    }

    let (name, listed) = (ensemble.name_any(), pods_with_votes.join(", "));
    Err(format!(
        "pods {listed} have voting members of CoordinationEnsemble {name}. First run: kubectl scale ens/{name} \
         --replicas={pods} and wait until its condition MembershipInSync is True; then scale the StatefulSet"
    ))
}
