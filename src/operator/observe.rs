//! Collects the observed state: objects from the API server, and a report from each member.
//!
//! Invariants:
//! * the members' reports are always current; objects are as current as the [`ObjectReader`];
//! * a foreign object under one of the ensemble's names is listed separately, and is not part of the ensemble;
//! * an unreachable server is part of the result; only an unreachable API server is an error.
//!
//! See also: decisions (`plan`), writes (`apply`).

pub mod admin_client;
pub mod application_issues;
pub mod backup_run;
mod collector;
mod endpoint_slices;
mod host_callers;
pub mod local_volume;
pub mod member_report;
pub mod observed_state;
pub mod ownership;
pub mod pod_diagnostics;
pub mod pod_summary;
mod reports;
mod topology;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, PodTemplateSpec, Secret};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{Api, DynamicObject, ListParams};
use kube::{Client, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::try_join;

use super::crd::{CoordinationEnsemble, VolumeType};
use super::desired_state::{Pool, RequestedState};
use super::identity::{GeneratedSecrets, Identity};
use super::inject::{self, INJECT};
use super::object::{ObjectKey, ObjectKind};
use super::render::{self, DETACHED, ENSEMBLE, MOVING_VOLUMES, STABLE_TEMPLATE};
use super::secret::SecretContent;
use crate::api::recovery::RecoveryOrder;
use crate::api::restore::RestoreOrder;
use crate::observe::collector::ObjectCollector;
use crate::observe::local_volume::{LocalVolume, VolumeNodeState};
use crate::observe::observed_state::{
    ControlAnnotations, NodeReadiness, ObservedState, PlanState, PodSummary, PvcPhase, PvcSummary, PvcUsage,
    StatefulSetSummary,
};
use crate::plan::changes::issuer;
use crate::quantity;
use crate::runtime::cache::ObjectReader;

/// Returns the observed state of an ensemble.
pub async fn observe(
    reader: impl Into<ObjectReader<'_>>,
    resource: &CoordinationEnsemble,
    requested: &RequestedState,
    memory: PlanState,
    generated: GeneratedSecrets,
) -> Result<ObservedState, kube::Error> {
    let reader = reader.into();
    let (client, collector) = (reader.client(), ObjectCollector::new(reader, requested));

    // Reads run in parallel, in two rounds. One after the other, they would take a minute if each takes seconds. The
    // large futures are on the heap, to spare the stack.
    let (identity, (), mut sets, pods, application_set, claims, sidecars, listed_pods, default_limits) = try_join!(
        collector.read::<Secret>(ObjectKind::Secret, render::identity_name(requested)),
        Box::pin(collector.read_supporting_objects()),
        read_sets(&collector),
        reader.pods(&requested.namespace, ENSEMBLE, &requested.name),
        collector.application(),
        read_claims(&collector),
        reader.pods(&requested.namespace, INJECT, &requested.name),
        endpoint_slices::listed_pods(client, resource, requested).map(Ok),
        reader.default_limits(&requested.namespace),
    )?;
    sets.extend(application_set.iter().map(|set| (Pool::Voters, collector.members_of(set))));
    let issues = application_issues::application_issues(client, requested, application_set.as_ref(), &pods);
    let mut pods = Vec::from_iter(pods.iter().filter_map(|pod| pod_summary::summary(requested, pod)));

    let replaced = issuer::replaced_secret(requested, sets.get(&Pool::Voters), &pods);
    let (application, backup_runs, (certificates, kept_issuer), mut nodes) = try_join!(
        issues,
        Box::pin(collector.backup_runs()),
        Box::pin(collector.certificates(replaced)),
        read_nodes(client, pods.iter().filter(|pod| pod.ready_since_ms.is_none())),
    )?;
    pod_diagnostics::attach_crash_logs(client, requested, &mut pods).await;
    pod_diagnostics::attach_refusals(client, requested, &mut sets, &pods).await;

    // The members are read after the objects: that needs the addresses of the pods, and the certificates.
    let identity = SecretContent::read(identity, Identity::parse);
    let status = resource.status.clone().unwrap_or_default();
    let (reports, unreachable) = reports::read(requested, &status, &pods, &identity, &certificates).await;

    // A member in an application's pod stays ready on a lost node, since only the kubelet updates the status of a container.
    let is_silent = |pod: &&PodSummary| pod.ready_since_ms.is_some() && unreachable.contains_key(&pod.name);
    nodes.extend(read_nodes(client, pods.iter().filter(is_silent)).await?);

    let (objects, foreign) = collector.into_objects();
    Ok(ObservedState {
        host_callers: host_callers::addresses(&requested.operator_pod, &pods, &sidecars),
        local_volumes: local_volume::of_stranded_pods(client, requested, &pods, &nodes).await,
        nodes,
        has_several_nodes: topology::has_several_nodes(reader, &pods).await,
        zones: Box::pin(topology::zones(reader, &requested.zone_key, &pods)).await,
        lost_backup_volume: Box::pin(lost_backup_volume(reader, requested)).await,
        missing_classes: missing_classes(client, requested, &claims, sets.get(&Pool::Voters)).await?,
        unexpandable_pvcs: unexpandable_pvcs(client, requested, &claims).await?,
        objects,
        foreign,
        refusals: sets.values().filter_map(|set| set.refusal.clone()).collect(),
        identity,
        certificates,
        kept_issuer,
        generated,
        sets,
        pods,
        listed_pods,
        claims,
        reports,
        unreachable,
        default_limits,
        sidecars: sidecars.iter().filter_map(|pod| inject::sidecar_version(pod)).collect(),
        guests: sidecars.iter().filter_map(|pod| inject::guest_summary(pod)).collect(),
        application,
        backup_runs,
        status,
        orders: control_annotations(resource),
        memory,
    })
}

/// Replaces the members' reports by current ones. This needs no call of the API server.
pub async fn refresh_reports(requested: &RequestedState, observed: &mut ObservedState) {
    let ObservedState { status, pods, identity, certificates, .. } = &*observed;
    (observed.reports, observed.unreachable) =
        reports::read(requested, status, pods, identity, certificates).await;
}

/// Returns the StatefulSets that the operator manages, and adds them to the objects.
async fn read_sets(
    collector: &ObjectCollector<'_>,
) -> Result<BTreeMap<Pool, StatefulSetSummary>, kube::Error> {
    let (requested, pools) = (collector.requested, collector.requested.workload.managed_pools);
    let names = pools.iter().map(|pool| requested.pool_name(*pool));
    let sets = try_join_all(names.map(|name| collector.read(ObjectKind::StatefulSet, name))).await?;
    Ok(pools.iter().zip(sets).filter_map(|(pool, set)| Some((*pool, stateful_set_summary(&set?)))).collect())
}

/// Returns the members' PVCs, and adds them to the objects.
async fn read_claims(collector: &ObjectCollector<'_>) -> Result<Vec<PvcSummary>, kube::Error> {
    let (requested, kind) = (collector.requested, ObjectKind::PersistentVolumeClaim);
    let mut claims = Vec::new();
    for claim in collector.reader.labelled(kind, &requested.namespace, &requested.name).await? {
        claims.extend(pvc_summary(requested, &typed::<PersistentVolumeClaim>(&claim)?));
        collector.record(ObjectKey { kind, name: claim.name_any() }, &claim);
    }
    Ok(claims)
}

/// Converts an object to its type.
fn typed<K: DeserializeOwned>(object: &DynamicObject) -> Result<K, kube::Error> {
    let json = serde_json::to_value(object).expect("objects serialize to JSON");
    serde_json::from_value(json).map_err(kube::Error::SerdeError)
}

fn stateful_set_summary(set: &StatefulSet) -> StatefulSetSummary {
    let spec = set.spec.clone().unwrap_or_default();
    let annotations = set.metadata.annotations.clone().unwrap_or_default();
    let stable = annotations.get(STABLE_TEMPLATE);
    let claims = spec.volume_claim_templates.unwrap_or_default();
    StatefulSetSummary {
        replicas: spec.replicas.and_then(|number| u32::try_from(number).ok()).unwrap_or(0),
        template: spec.template,
        stable: stable.and_then(|text| serde_json::from_str::<PodTemplateSpec>(text).ok()),
        refusal: None,
        migrating: annotations.get(MOVING_VOLUMES).map(|names| volume_names(names)).unwrap_or_default(),
        claims: claims.iter().map(claim_size).collect(),
    }
}

/// Parses the names in the annotation [`MOVING_VOLUMES`].
pub(super) fn volume_names(text: &str) -> BTreeSet<String> {
    text.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Returns name, size and StorageClass of a PVC template.
pub(super) fn claim_size(claim: &PersistentVolumeClaim) -> (String, String, Option<String>) {
    let spec = claim.spec.clone().unwrap_or_default();
    let requests = spec.resources.and_then(|resources| resources.requests).unwrap_or_default();
    let size = requests.get("storage").map(|size| size.0.clone()).unwrap_or_default();
    (claim.metadata.name.clone().unwrap_or_default(), size, spec.storage_class_name)
}

/// Summarizes a PVC of the voters: `data-NAME-3` or `datalog-NAME-3`, for injected members `data-NAME-member-3`. `None` for other
/// names.
fn pvc_summary(requested: &RequestedState, claim: &PersistentVolumeClaim) -> Option<PvcSummary> {
    let name = claim.metadata.name.clone()?;
    let pod = name.strip_prefix("data-").or_else(|| name.strip_prefix("datalog-"))?;
    let ordinal = pod.strip_prefix(&requested.workload.pvc_base_name)?.strip_prefix('-')?.parse().ok()?;

    let labels = claim.metadata.labels.clone().unwrap_or_default();
    let status = claim.status.clone().unwrap_or_default();
    // Only clusters that can recover from a failed expansion write this field.
    let allocated = status.allocated_resources.as_ref();
    let is_recoverable = allocated.is_some_and(|sizes| sizes.contains_key("storage"));

    let phase = status.phase.as_deref();
    let size = |amounts: Option<BTreeMap<String, Quantity>>| {
        amounts.and_then(|mut amounts| amounts.remove("storage")).map(|size| size.0).unwrap_or_default()
    };

    // The conditions `ControllerResizeError` and `NodeResizeError`.
    let errors = status
        .conditions
        .into_iter()
        .flatten()
        .filter(|condition| condition.type_.ends_with("ResizeError") && condition.status == "True");
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.clone()).unwrap_or_default();

    Some(PvcSummary {
        is_recoverable,
        requested: size(resources.requests),
        capacity: size(status.capacity),
        resize_error: errors.filter_map(|condition| condition.message).next().unwrap_or_default(),
        uid: claim.metadata.uid.clone().unwrap_or_default(),
        ordinal,
        binding: match phase {
            _ if claim.metadata.deletion_timestamp.is_some() => PvcPhase::Terminating,
            Some("Bound") => PvcPhase::Bound,
            Some(_) | None => PvcPhase::Pending,
        },
        class: claim.spec.as_ref().and_then(|spec| spec.storage_class_name.clone()),
        attachment: if labels.contains_key(DETACHED) { PvcUsage::Detached } else { PvcUsage::InUse },
        name,
    })
}

/// Returns the readiness of the nodes of these pods.
async fn read_nodes(
    client: &Client,
    pods: impl Iterator<Item = &PodSummary>,
) -> Result<BTreeMap<String, NodeReadiness>, kube::Error> {
    let api = Api::<Node>::all(client.clone());
    let names: BTreeSet<&String> = pods.map(|pod| &pod.node).filter(|node| !node.is_empty()).collect();
    // An operator restricted to namespaces may lack the right to read nodes. Then no node counts as lost.
    let nodes = if_allowed(try_join_all(names.iter().map(|name| api.get_opt(name))).await)?;
    let nodes = nodes.iter().flatten().map(|node| node.as_ref().map_or(NodeReadiness::Deleted, readiness));
    Ok(names.into_iter().cloned().zip(nodes).collect())
}

/// Returns the volume with the backups if its node is gone.
async fn lost_backup_volume(reader: ObjectReader<'_>, requested: &RequestedState) -> Option<LocalVolume> {
    let claim = &requested.spec.backup.as_ref()?.to.volume.as_ref()?.claim_name;
    let volume = reader.local_volume(&requested.namespace, claim).await?;
    (volume.node_state == VolumeNodeState::Gone).then_some(volume)
}

/// Returns whether a node's kubelet reports it as ready. If it never did, the outage started with the creation of the node.
fn readiness(node: &Node) -> NodeReadiness {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ready = conditions.find(|condition| condition.type_ == "Ready");
    if ready.is_some_and(|ready| ready.status == "True") {
        return NodeReadiness::Ready;
    }
    let since = ready.and_then(|ready| ready.last_transition_time.as_ref());
    let since = since.or(node.metadata.creation_timestamp.as_ref());
    since.map_or(NodeReadiness::Ready, |since| NodeReadiness::NotReady(since.0.as_millisecond()))
}

/// Returns the reply to a call; `None` if the operator has no right to make the call.
fn if_allowed<T>(reply: Result<T, kube::Error>) -> Result<Option<T>, kube::Error> {
    match reply {
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(None),
        reply => reply.map(Some),
    }
}

/// Returns the PVCs that need an expansion which their StorageClass does not allow.
async fn unexpandable_pvcs(
    client: &Client,
    requested: &RequestedState,
    claims: &[PvcSummary],
) -> Result<Vec<String>, kube::Error> {
    let is_short = |claim: &&PvcSummary| {
        let size =
            requested.requested_volume(claim.volume()).and_then(|volume| quantity::parse(&volume.size));
        claim.binding == PvcPhase::Bound && size > quantity::parse(&claim.requested)
    };

    let api = Api::<StorageClass>::all(client.clone());
    let name_if_unexpandable = async |claim: &PvcSummary| {
        let Some(class) = &claim.class else { return Ok::<_, kube::Error>(None) };
        // Without the right to read StorageClasses the expansion is tried, and the API server rejects it if need be.
        let class = if_allowed(api.get_opt(class).await)?.flatten();
        Ok(class.filter(|class| class.allow_volume_expansion != Some(true)).map(|_| claim.name.clone()))
    };
    let short: Vec<_> = claims.iter().filter(is_short).map(name_if_unexpandable).collect();
    Ok(try_join_all(short).await?.into_iter().flatten().collect())
}

/// Returns the StorageClasses that a pending PVC or a change of the spec needs and the cluster lacks.
async fn missing_classes(
    client: &Client,
    requested: &RequestedState,
    claims: &[PvcSummary],
    voters: Option<&StatefulSetSummary>,
) -> Result<Vec<String>, kube::Error> {
    // The list is not cached, so it is requested only while a class is in question.
    let is_asked = |(name, _, class): &(String, String, Option<String>)| {
        requested.requested_class(name).is_some_and(|wanted| Some(wanted) != class.as_ref())
    };
    let is_new = |set: &StatefulSetSummary| {
        requested.data_log.is_some() && !set.claims.iter().any(|(name, ..)| name == "datalog")
    };
    let is_changed = voters.is_some_and(|set| set.claims.iter().any(is_asked) || is_new(set));
    if !is_changed && claims.iter().all(|claim| claim.binding != PvcPhase::Pending) {
        return Ok(Vec::new());
    }

    let classes = Api::<StorageClass>::all(client.clone()).list(&ListParams::default()).await;
    // Without the right to list StorageClasses none counts as missing.
    let Some(classes) = if_allowed(classes)? else { return Ok(Vec::new()) };

    let is_default = |class: &StorageClass| {
        let annotations = class.metadata.annotations.iter().flatten();
        annotations
            .into_iter()
            .any(|(key, value)| key == "storageclass.kubernetes.io/is-default-class" && value == "true")
    };

    let wanted = std::iter::once(&requested.data).chain(&requested.data_log);
    let missing = wanted.filter(|volume| volume.kind == VolumeType::Persistent).filter_map(|volume| {
        match &volume.storage_class_name {
            Some(class) => {
                let exists = classes.iter().any(|existing| existing.metadata.name.as_ref() == Some(class));
                (!exists).then(|| class.clone())
            }
            None => (!classes.iter().any(is_default)).then(|| "default".to_owned()),
        }
    });
    // Both volumes may name the same class.
    let mut missing: Vec<String> = missing.collect();
    missing.dedup();
    Ok(missing)
}

/// Returns the annotations by which users direct the operator.
pub fn control_annotations(resource: &CoordinationEnsemble) -> ControlAnnotations {
    let annotations = resource.metadata.annotations.clone().unwrap_or_default();
    ControlAnnotations {
        pause: annotations.get("quorate.dev/paused").filter(|value| *value == "true").map(|_| ()),
        approved: annotations.get("quorate.dev/approved").cloned(),
        accepted_outage: annotations.get(super::plan::ACCEPT_OUTAGE).cloned(),
        ignored_unknown: annotations.get(super::plan::unknown_features::IGNORE_UNKNOWN).cloned(),
        copy_of: annotations.get("quorate.dev/copy-of").cloned(),
        recover: annotations.get(render::RECOVER).and_then(|order| RecoveryOrder::parse(order)),
        restore: annotations
            .get(render::RESTORE)
            .and_then(|order| order.split_once(' '))
            .map(|(disk, backup)| (disk.to_owned(), backup.to_owned())),
        replace_data: annotations.get(render::REPLACE_DATA).and_then(|order| RestoreOrder::parse(order)),
        checked_history: annotations.get(render::CHECKED_HISTORY).cloned(),
    }
}
