//! Injects members into the pods of an application, and extracts their template again.
//!
//! Invariants:
//! * the member satisfies the pod security standard `restricted`, starts before all containers of the application,
//!   and stops after them;
//! * existing variables, volumes, labels and containers of the pod are never replaced.
//!
//! See also: the template (`render::pod`), the PVCs (`render::member_claims`).

use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaimVolumeSource, Pod, PodSpec, PodTemplateSpec, Volume, VolumeMount,
};
use serde_json::{Value, json};

use super::application_pod::{add_container, add_pull_secrets, add_volumes};
use super::sidecar::{check_port, connect_to};
use crate::desired_state::{Pool, RequestedState};
use crate::render::{
    ENSEMBLE, LISTED_MEMBER, MEMBER, MEMBER_VERSION, POOL, RESTART_AT, TEMPLATE_HASH, image_group,
};

/// Name of the member's container.
pub const NAME: &str = "quorate-member";
/// Time for which the member may delay the start of the application.
const WAIT_MS: u32 = 60_000;
/// Prefix of the names of the member's volumes, since the application may have a volume `data`, too.
const PREFIX: &str = "quorate-";

/// Reports whether a pod already has a member.
pub fn has_member(pod: &Value) -> bool {
    let containers = pod["spec"]["initContainers"].as_array();
    containers.into_iter().flatten().any(|container| container["name"] == NAME)
}

/// Adds a member to the pod with this ordinal.
pub fn inject_member(
    pod: &mut Value,
    requested: &RequestedState,
    template: &PodTemplateSpec,
    ordinal: u32,
) -> Result<(), String> {
    let spec = template.spec.as_ref().ok_or("the template of the members is empty")?;
    let container = spec.containers.first().ok_or("the template of the members has no container")?;
    // The containers of a pod share one network namespace, and so their ports.
    for port in container.ports.iter().flatten() {
        check_port(pod, port.container_port, || {
            "the member needs it; give the container another port, or recreate the ensemble with other network.ports".to_owned()
        })?;
    }

    connect_to(pod, requested.spec.network.ports.client, "")?;
    let volumes = volumes(requested, spec, container, ordinal);
    let member = member(container.clone());
    add_container(pod, member, requested.volume_group);
    add_volumes(pod, volumes.iter().map(|volume| json!(volume)));
    add_pull_secrets(pod, spec.image_pull_secrets.iter().flatten().map(|secret| secret.name.as_str()));

    if pod["spec"]["securityContext"]["fsGroup"].is_null()
        && let Some(group) = image_group(requested)
    {
        // Without a group the volumes belong to root.
        pod["spec"]["securityContext"]["fsGroup"] = json!(group);
        pod["spec"]["securityContext"]["fsGroupChangePolicy"] = json!("OnRootMismatch");
    }

    // The operator finds the pod by these labels, and compares its template by these annotations.
    let labels = [(ENSEMBLE, requested.name.as_str()), (POOL, Pool::Voters.label()), LISTED_MEMBER];
    for (key, value) in labels {
        pod["metadata"]["labels"][key] = json!(value);
    }
    let known = template.metadata.iter().flat_map(|meta| meta.annotations.iter().flatten());
    for (key, value) in
        known.filter(|(key, _)| [TEMPLATE_HASH, MEMBER_VERSION, RESTART_AT].contains(&key.as_str()))
    {
        pod["metadata"]["annotations"][key] = json!(value);
    }
    pod["metadata"]["annotations"][MEMBER] = json!(requested.workload.host(ordinal));
    Ok(())
}

/// Returns the name of the server's container in a pod.
pub fn container_of(pod: &Pod) -> &'static str {
    let containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    if containers.into_iter().any(|container| container.name == NAME) { NAME } else { "server" }
}

/// Removes the containers and volumes of the application, whose variables may contain passwords.
pub fn without_application(mut pod: Pod) -> Pod {
    if container_of(&pod) == NAME
        && let Some(spec) = &mut pod.spec
    {
        spec.containers.clear();
        spec.init_containers.iter_mut().for_each(|list| list.retain(|container| container.name == NAME));
        spec.volumes.iter_mut().for_each(|list| list.retain(|volume| volume.name.starts_with(PREFIX)));
    }
    pod
}

/// Returns the template of the member in a pod, in the form of a member with its own pod. Only container and volumes are known.
pub fn template_of(pod: &Pod) -> PodTemplateSpec {
    let Some(spec) = &pod.spec else { return PodTemplateSpec::default() };
    let Some(member) = spec.init_containers.iter().flatten().find(|container| container.name == NAME) else {
        return PodTemplateSpec { metadata: None, spec: Some(spec.clone()) };
    };

    let mut member = member.clone();
    for mount in member.volume_mounts.iter_mut().flatten() {
        mount.name = mount.name.strip_prefix(PREFIX).unwrap_or(&mount.name).to_owned();
    }
    let own = |volume: &Volume| {
        let name = volume.name.strip_prefix(PREFIX)?.to_owned();
        Some(Volume { name, ..volume.clone() })
    };
    let volumes = spec.volumes.iter().flatten().filter_map(own).collect();
    let spec = PodSpec { containers: vec![member], volumes: Some(volumes), ..PodSpec::default() };
    PodTemplateSpec { metadata: None, spec: Some(spec) }
}

/// Returns the pod's ordinal in the application's StatefulSet. The error names the remedy.
pub fn ordinal(pod: &Value, requested: &RequestedState) -> Result<u32, String> {
    let application = requested.workload.stateful_set.as_str();
    let mut owners = pod["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    let is_its = owners.any(|owner| owner["kind"] == "StatefulSet" && owner["name"] == application);
    let name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let number = name.strip_prefix(application).and_then(|rest| rest.strip_prefix('-')?.parse().ok());
    number.filter(|_| is_its).ok_or_else(|| {
        format!(
            "the members of {} run in the pods of StatefulSet {application}, to which pod {name} does not belong; use the \
             label quorate.dev/inject for a sidecar without a vote",
            requested.name
        )
    })
}

/// Converts the container of a member with its own pod to a native sidecar.
fn member(mut container: Container) -> Value {
    container.name = NAME.to_owned();
    container.restart_policy = Some("Always".to_owned());
    container.args.get_or_insert_default().push(format!("quorate.startupWaitInMs={WAIT_MS}"));
    container.security_context.get_or_insert_default().run_as_non_root = Some(true);
    for mount in container.volume_mounts.iter_mut().flatten() {
        mount.name = format!("{PREFIX}{}", mount.name);
    }
    json!(container)
}

/// Returns the volumes of the member: those of the template, and PVCs.
fn volumes(requested: &RequestedState, spec: &PodSpec, container: &Container, ordinal: u32) -> Vec<Volume> {
    let known = spec.volumes.iter().flatten();
    let mounts = container.volume_mounts.iter().flatten();
    let is_claimed =
        |mount: &&VolumeMount| !spec.volumes.iter().flatten().any(|volume| volume.name == mount.name);
    let claimed = mounts.filter(is_claimed).map(|mount| {
        let claim_name = format!("{}-{}-{ordinal}", mount.name, requested.workload.pvc_base_name);
        let source = PersistentVolumeClaimVolumeSource { claim_name, read_only: None };
        Volume { name: mount.name.clone(), persistent_volume_claim: Some(source), ..Volume::default() }
    });
    let volumes = known.cloned().chain(claimed);
    volumes.map(|volume| Volume { name: format!("{PREFIX}{}", volume.name), ..volume }).collect()
}
