//! Builds the pod template of the servers.
//!
//! Invariants:
//! * the pods satisfy the pod security standard `restricted`, with a read-only root filesystem and without a fixed user;
//! * the same spec gives the same hash in every version of the operator, so that an upgrade of the operator restarts no member.
//!   Fields that a new version adds are not part of the hash, and reach members with the next change of the spec.
//!
//! See also: which of two templates a pod gets (`plan`).

use k8s_openapi::DeepMerge as _;
use k8s_openapi::api::core::v1::{Affinity, PodAffinityTerm, PodSpec, PodTemplateSpec, Volume};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize as _, Serialize};
use serde_json::{Value, json};

use super::config::{
    CONFIG_PATH, DATA_PATH, IDENTITY_PATH, LOG_PATH, TENANT_USERS_PATH, TLS_PATH, USERS_PATH, needs_users,
    settings_key,
};
use super::names::{self, EVICTABLE_VOLUMES, MEMBER_VERSION, RESTART_AT, TEMPLATE_HASH, non_empty};
use super::{bootstrap, size_limits, store};
use crate::crd::{ClientTls, PullPolicy, Spread, VolumeSpec, VolumeType};
use crate::desired_state::{EffectiveState, FsGroup, Pool, RequestedState};
use crate::object::{self, typed};

/// Group of the image's user.
const IMAGE_GROUP: i64 = 65532;
/// Default grace period. A server exits within 7 s after SIGTERM, but a node under load may report it later.
const GRACE_SECONDS: i32 = 30;
/// Default requests of a server: a share of a busy node, and memory for some hundred thousand small znodes.
pub(super) const REQUESTS: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "256Mi")];
/// Label of a node with its name.
const HOST_KEY: &str = "kubernetes.io/hostname";
/// Name of the PVC or volume with the data.
pub(super) const DATA: &str = "data";
/// Name of the PVC or volume with the log.
pub(super) const DATA_LOG: &str = "datalog";
/// Name of the volume with the settings.
const CONFIG: &str = "config";
/// Name of the volume with the identity.
const IDENTITY: &str = "identity";
/// Name of the volume with the certificates.
pub const CERTIFICATES: &str = "certificates";
/// Name of the volume with the SASL users.
const USERS: &str = "users";
/// Name of the volume with the tenants' SASL users.
pub const TENANT_USERS: &str = "tenant-users";
/// Name of the port for clients with TLS.
pub const SECURE_CLIENT: &str = "secure-client";
/// Name of the server's container.
pub(super) const SERVER: &str = "server";
/// Environment variable with the name of the pod.
const POD_NAME: &str = "POD_NAME";

/// Returns the first additional volume, container or variable with a reserved name, and its field.
pub fn taken_name(pod: &crate::crd::MemberPodSpec) -> Option<(&'static str, &str)> {
    let containers = pod.containers.iter().chain(&pod.init_containers).map(|one| one.name.as_str());
    let mut named = pod
        .volumes
        .iter()
        .map(|volume| ("spec.pod.volumes", volume.name.as_str()))
        .chain(containers.map(|name| ("spec.pod.containers", name)))
        .chain(pod.env.iter().map(|variable| ("spec.pod.env", variable.name.as_str())));
    named.find(|(field, name)| match *field {
        "spec.pod.volumes" => {
            [CONFIG, IDENTITY, CERTIFICATES, USERS, DATA, DATA_LOG].contains(name)
                || bootstrap::VOLUMES.contains(name)
        }
        "spec.pod.containers" => *name == SERVER,
        _ => *name == POD_NAME,
    })
}

/// Builds the pod template of a pool.
pub fn template(desired: &EffectiveState, pool: Pool) -> PodTemplateSpec {
    let pod = &desired.spec.pod;
    let mut annotations = pod.annotations.clone();
    annotations.insert(MEMBER_VERSION.to_owned(), desired.version.clone());
    if let Some(restart_at) = &desired.restart_at {
        annotations.insert(RESTART_AT.to_owned(), restart_at.clone());
    }
    let labels = pod.labels.clone().into_iter().chain(names::pool_labels(desired, pool)).collect();
    let metadata =
        ObjectMeta { labels: Some(labels), annotations: Some(annotations), ..ObjectMeta::default() };
    let mut template = PodTemplateSpec { metadata: Some(metadata), spec: Some(spec(desired, pool)) };

    if pod.overrides != PodTemplateSpec::default() {
        template.merge_from(pod.overrides.clone());
        // The user cannot override these labels, since Services and the operator select pods by them.
        let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
        labels.extend(names::pool_labels(desired, pool));
    }

    // The hash does not include the fields added below, so that an operator with other defaults for them restarts no member.
    let hash = object::hash(&json!(template));
    let annotations = template.metadata.as_mut().and_then(|meta| meta.annotations.as_mut());
    annotations.expect("the annotations were set above").insert(TEMPLATE_HASH.to_owned(), hash);
    add_requests(&mut template);
    add_evictable_volumes(&mut template);
    size_limits::add_arguments(&mut template, desired);
    if let Some(restore) = &desired.bootstrap.restore {
        store::add_identity_label(&mut template, &restore.from.store);
    }
    template
}

/// Adds default requests: without any, members would be the first pods that a node evicts.
pub(super) fn add_requests(template: &mut PodTemplateSpec) {
    let containers = template.spec.iter_mut().flat_map(|spec| &mut spec.containers);
    for resources in containers.map(|container| container.resources.get_or_insert_default()) {
        for (name, amount) in REQUESTS {
            // Kubernetes uses a limit without a request as the request, too.
            if !resources.limits.as_ref().is_some_and(|limits| limits.contains_key(name)) {
                let requests = resources.requests.get_or_insert_default();
                requests.entry(name.to_owned()).or_insert_with(|| Quantity(amount.to_owned()));
            }
        }
    }
}

/// Allows the cluster autoscaler to remove nodes with ephemeral volumes, since their members get the data from other members.
fn add_evictable_volumes(template: &mut PodTemplateSpec) {
    let volumes = template.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let is_own = |volume: &&Volume| volume.empty_dir.is_some() && [DATA, DATA_LOG].contains(&&*volume.name);
    let names: Vec<&str> = volumes.filter(is_own).map(|volume| volume.name.as_str()).collect();
    if !names.is_empty() {
        let names = names.join(",");
        let annotations = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
        annotations.entry(EVICTABLE_VOLUMES.to_owned()).or_insert(names);
    }
}

/// Reports whether an existing template is based on the same spec. The operator's own defaults, such as the pull policy and the
/// `fsGroup`, may have changed since it was created: they are taken from the template, so that they cause no restart.
pub fn matches_spec(existing: &PodTemplateSpec, desired: &EffectiveState, pool: Pool) -> bool {
    let Some(spec) = &existing.spec else { return false };
    let policy = spec.containers.first().and_then(|container| container.image_pull_policy.as_ref());
    let policy = policy.and_then(|policy| PullPolicy::deserialize(json!(policy)).ok());
    let group = spec.security_context.as_ref().and_then(|context| context.fs_group);

    let requested = RequestedState {
        pull_policy: if desired.spec.image.pull_policy.is_some() { desired.pull_policy } else { policy },
        volume_group: if group.is_some() { FsGroup::FromImage } else { FsGroup::Platform },
        ..RequestedState::clone(desired)
    };
    let as_then = EffectiveState { requested: requested.into(), ..desired.clone() };

    let hash = |template: &PodTemplateSpec| {
        template.metadata.as_ref()?.annotations.as_ref()?.get(TEMPLATE_HASH).cloned()
    };
    hash(existing).is_some() && hash(existing) == hash(&template(&as_then, pool))
}

fn spec(desired: &EffectiveState, pool: Pool) -> PodSpec {
    let pod = &desired.spec.pod;
    let pull_secrets = desired.spec.image.pull_secrets.iter().map(|name| json!({"name": name}));
    typed(json!({
        "serviceAccountName": pod.service_account_name.clone().unwrap_or_else(|| names::account_name(desired)),
        "priorityClassName": pod.priority_class_name,
        "schedulerName": pod.scheduler_name,
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": pod.termination_grace_period_seconds.unwrap_or(GRACE_SECONDS),
        "imagePullSecrets": non_empty(&pull_secrets.collect::<Vec<_>>()),
        "securityContext": {
            "runAsNonRoot": true,
            "fsGroup": image_group(desired),
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "containers": with(vec![container(desired, pool)], &pod.containers),
        "initContainers": non_empty(&pod.init_containers),
        "nodeSelector": non_empty(&pod.node_selector),
        "tolerations": non_empty(&pod.tolerations),
        "affinity": affinity(desired, pool),
        "topologySpreadConstraints": non_empty(&spread(desired, pool)),
        "volumes": with(volumes(desired, pool), &pod.volumes),
    }))
}

/// Returns the operator's items of a list, followed by those of the spec.
fn with<T: Serialize>(mut own: Vec<Value>, others: &[T]) -> Vec<Value> {
    own.extend(others.iter().map(|other| json!(other)));
    own
}

fn container(desired: &EffectiveState, pool: Pool) -> Value {
    let pod = &desired.spec.pod;
    let probe = |path: &str, period_seconds: u32, failures: u32| {
        json!({
            "httpGet": {"path": path, "port": desired.spec.network.ports.admin},
            "periodSeconds": period_seconds,
            "timeoutSeconds": 3,
            "failureThreshold": failures,
        })
    };

    let pod_name = json!({"name": POD_NAME, "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}});
    let (variables, credentials) = bootstrap::variables(&desired.bootstrap);
    let variables = [vec![pod_name], variables].concat();

    json!({
        "name": SERVER,
        "image": desired.image,
        "imagePullPolicy": desired.pull_policy,
        "args": [
            "server",
            "--config",
            format!("{CONFIG_PATH}/{}", settings_key(desired)),
            format!("quorate.myid.offset={}", desired.offset(pool)),
        ],
        "env": with(variables, &pod.env),
        "envFrom": credentials,
        "ports": ports(desired),
        "resources": desired.spec.resources,
        // Loading a large snapshot may take up to twenty minutes. The server fails the probe itself if it makes no progress.
        "startupProbe": probe("/startupz", 2, 600),
        "livenessProbe": probe("/livez", 10, 6),
        "readinessProbe": probe("/readyz", 2, 2),
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": {"drop": ["ALL"]},
        },
        "volumeMounts": with(mounts(desired), &pod.volume_mounts),
    })
}

fn ports(desired: &EffectiveState) -> Vec<Value> {
    let ports = &desired.spec.network.ports;
    let has_secure = desired.tls.is_some_and(|tls| tls.clients != ClientTls::Disabled);
    let all = [
        ("client", ports.client),
        ("peer", ports.peer),
        ("election", ports.election),
        ("admin", ports.admin),
        ("metrics", ports.metrics),
    ];
    let secure = has_secure.then_some((SECURE_CLIENT, ports.secure_client));
    all.into_iter().chain(secure).map(|(name, port)| json!({"name": name, "containerPort": port})).collect()
}

fn mounts(desired: &EffectiveState) -> Vec<Value> {
    let read_only = |name: &str, path: &str| json!({"name": name, "mountPath": path, "readOnly": true});
    let mut mounts = vec![
        read_only(CONFIG, CONFIG_PATH),
        read_only(IDENTITY, IDENTITY_PATH),
        json!({"name": DATA, "mountPath": DATA_PATH}),
    ];

    if desired.data_log.is_some() {
        mounts.push(json!({"name": DATA_LOG, "mountPath": LOG_PATH}));
    }
    if desired.tls.is_some() {
        mounts.push(read_only(CERTIFICATES, TLS_PATH));
    }
    if needs_users(desired) {
        mounts.push(read_only(USERS, USERS_PATH));
    }
    if desired.spec.has_tenants() {
        mounts.push(read_only(TENANT_USERS, TENANT_USERS_PATH));
    }
    for (volume, path) in bootstrap::volumes(&desired.bootstrap) {
        mounts.push(read_only(volume["name"].as_str().expect("every volume has a name"), path));
    }
    mounts
}

fn volumes(desired: &EffectiveState, pool: Pool) -> Vec<Value> {
    // Readable for all users, since the container's user is not known. No other container mounts these volumes.
    let secret = |volume: &str, name: String| json!({"name": volume, "secret": {"secretName": name, "defaultMode": 0o444}});
    let mut volumes = vec![
        json!({"name": CONFIG, "configMap": {"name": names::config_name(desired)}}),
        secret(IDENTITY, names::identity_name(desired)),
    ];

    let ephemeral = desired.volumes().filter(|(_, volume)| is_ephemeral(pool, volume));
    volumes.extend(
        ephemeral.map(|(name, volume)| json!({"name": name, "emptyDir": {"sizeLimit": volume.size}})),
    );
    volumes.extend(desired.tls.map(|_| certificates(desired)));
    if needs_users(desired) {
        volumes.push(secret(USERS, names::users_name(desired)));
    }
    if desired.spec.has_tenants() {
        // Only the controller of tenants writes this Secret, and it may not run.
        let mut volume = secret(TENANT_USERS, names::tenant_users(desired));
        volume["secret"]["optional"] = json!(true);
        volumes.push(volume);
    }
    volumes.extend(bootstrap::volumes(&desired.bootstrap).into_iter().map(|(volume, _)| volume));
    volumes
}

/// Builds the volume with the members' certificate and additional CAs of client certificates.
fn certificates(desired: &EffectiveState) -> Value {
    let mut sources = vec![json!({"secret": {"name": names::tls_secret_name(desired)}})];
    if let Some(name) = &desired.spec.tls.client_ca_secret {
        let item = json!({"key": "ca.crt", "path": "client-ca.crt"});
        // This Secret may be created later.
        sources.push(json!({"secret": {"name": name, "items": [item], "optional": true}}));
    }
    json!({"name": CERTIFICATES, "projected": {"defaultMode": 0o444, "sources": sources}})
}

/// Returns the group that owns the volumes; `None` if the platform assigns one.
pub fn image_group(requested: &RequestedState) -> Option<i64> {
    (requested.volume_group == FsGroup::FromImage).then_some(IMAGE_GROUP)
}

/// Reports whether the pods of a template have certificates.
pub fn has_certificates(template: &PodTemplateSpec) -> bool {
    let volumes = template.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.into_iter().any(|volume| volume.name == CERTIFICATES)
}

/// Reports whether the servers of a template have the port for clients with TLS.
pub fn has_secure_port(template: &PodTemplateSpec) -> bool {
    let containers = template.spec.iter().flat_map(|spec| &spec.containers);
    let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
    ports.any(|port| port.name.as_deref() == Some(SECURE_CLIENT))
}

/// Reports whether the servers of a template enforce tenants.
pub fn has_tenants(template: &PodTemplateSpec) -> bool {
    let containers = template.spec.iter().flat_map(|spec| &spec.containers);
    let mut mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
    mounts.any(|mount| mount.mount_path == TENANT_USERS_PATH)
}

/// Reports whether the pods of a template have SASL users.
pub fn has_users(template: &PodTemplateSpec) -> bool {
    template.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).any(|volume| volume.name == USERS)
}

/// Returns the name of the Secret with the members' certificate in a template; `None` without certificates.
pub fn certificate_secret(template: &PodTemplateSpec) -> Option<&String> {
    let volume =
        template.spec.as_ref()?.volumes.iter().flatten().find(|volume| volume.name == CERTIFICATES)?;
    Some(&volume.projected.as_ref()?.sources.as_ref()?.first()?.secret.as_ref()?.name)
}

/// Reports whether the pods of a template have a PVC for the log.
pub fn has_log_claim(template: &PodTemplateSpec) -> bool {
    let Some(spec) = &template.spec else { return false };
    let mut mounts = spec.containers.iter().flat_map(|container| container.volume_mounts.iter().flatten());
    let is_temporary = |volume: &Volume| volume.name == DATA_LOG && volume.empty_dir.is_some();
    mounts.any(|mount| mount.name == DATA_LOG) && !spec.volumes.iter().flatten().any(is_temporary)
}

/// Reports whether this volume is deleted with its pod.
pub(super) fn is_ephemeral(pool: Pool, volume: &VolumeSpec) -> bool {
    match pool {
        Pool::Voters => volume.kind == VolumeType::Ephemeral,
        Pool::Observers => true,
    }
}

fn affinity(desired: &EffectiveState, pool: Pool) -> Option<Affinity> {
    let mut affinity = desired.spec.pod.affinity.clone();
    if desired.spread_host == Spread::Required {
        let term = PodAffinityTerm {
            label_selector: Some(names::selector(desired, pool)),
            topology_key: HOST_KEY.to_owned(),
            ..PodAffinityTerm::default()
        };
        let own = affinity.get_or_insert_default().pod_anti_affinity.get_or_insert_default();
        own.required_during_scheduling_ignored_during_execution.get_or_insert_default().push(term);
    }
    affinity
}

fn spread(desired: &EffectiveState, pool: Pool) -> Vec<Value> {
    let constraint = |key: &str, when: &str| {
        json!({
            "maxSkew": 1,
            "topologyKey": key,
            "whenUnsatisfiable": when,
            "labelSelector": names::selector(desired, pool),
        })
    };
    let host = match desired.spread_host {
        Spread::Preferred => Some(constraint(HOST_KEY, "ScheduleAnyway")),
        // Required is an anti-affinity.
        Spread::Required | Spread::None => None,
    };
    let zone = match desired.spread_zone {
        Spread::Preferred => Some(constraint(&desired.zone_key, "ScheduleAnyway")),
        Spread::Required => Some(constraint(&desired.zone_key, "DoNotSchedule")),
        Spread::None => None,
    };
    host.into_iter().chain(zone).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::CoordinationEnsemble;
    use crate::validate::{Defaults, validate};

    #[test]
    fn only_members_with_ephemeral_volumes_are_safe_to_evict() {
        let resource = CoordinationEnsemble::new("zk", serde_json::from_str("{}").expect("an empty spec"));
        let defaults = Defaults::of_image("quorate:0.2.0").expect("it has a tag");
        let desired =
            EffectiveState::unadapted(&validate(&resource, &defaults).expect("an empty spec is valid"));
        let volumes = |pool| {
            let annotations = template(&desired, pool).metadata.and_then(|meta| meta.annotations);
            annotations.expect("a template has its hash").get(EVICTABLE_VOLUMES).cloned()
        };
        assert_eq!(volumes(Pool::Observers).as_deref(), Some("data"));
        assert_eq!(volumes(Pool::Voters), None);
    }
}
