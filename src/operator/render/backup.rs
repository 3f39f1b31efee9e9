//! Builds the CronJob that takes backups, a Job outside of its schedule, and the Secret with their credential.
//!
//! Invariants:
//! * the pods of the job can take snapshots of the members, and have no other right on them;
//! * their image, TLS, resources and nodes are those of the members' stable template, not those of the spec;
//! * they have no label by which the operator selects members, and get no traffic of a Service.
//!
//! See also: what the job runs (`cli::commands::snapshot`), its state (`status::backup`).

use k8s_openapi::DeepMerge as _;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{EnvVar, PodSpec, PodTemplateSpec, ResourceRequirements, Secret};
use serde_json::{Value, json};

use super::config::TLS_PATH;
use super::names::{ENSEMBLE, POOL, TEMPLATE_HASH};
use super::store::secret_volume;
use super::{ServerImage, bootstrap, names, pod, store};
use crate::crd::{BackupSpec, EnsembleSpec, MemberPodSpec, RestoreSource, StoreSpec};
use crate::desired_state::{EffectiveState, Pool};
use crate::identity::{Identity, split_id};
use crate::inject::{INJECT, INJECT_TENANT};
use crate::object::{self, ManagedObject, ObjectKind, typed};
use crate::secret;
use crate::security::backup_token;

/// Label of the Jobs and their pods: the name of their ensemble.
pub const BACKUP_OF: &str = "quorate.dev/backup-of";
/// Name of the container of a Job.
pub const BACKUP_CONTAINER: &str = "backup";
/// Fields of `pod.overrides` that do not depend on the server's container or volumes.
const SHARED_OVERRIDES: [&str; 6] =
    ["dnsConfig", "dnsPolicy", "hostAliases", "priorityClassName", "securityContext", "serviceAccountName"];
/// Number of backups that are kept by default.
const RETAINED: i32 = 7;
/// Mount path of the Secret with the credential.
const TOKEN_PATH: &str = "/etc/quorate/backup";
/// Mount path of the volume with the backups.
pub const VOLUME_PATH: &str = "/backup";

/// Builds the CronJob, which is suspended while the ensemble is hibernated.
pub fn backup_schedule(
    desired: &EffectiveState,
    backup: &BackupSpec,
    template: &PodTemplateSpec,
) -> ManagedObject {
    let hash = object::hash(&json!(template));
    let job = json!({
        "metadata": names::owned(desired, names::backup_name(desired)),
        "spec": {
            "schedule": backup.schedule,
            "timeZone": "Etc/UTC",
            "suspend": desired.size == 0,
            "concurrencyPolicy": "Forbid",
            "startingDeadlineSeconds": 3600,
            "successfulJobsHistoryLimit": 1,
            "failedJobsHistoryLimit": 3,
            "jobTemplate": {
                "metadata": {"labels": {BACKUP_OF: desired.name}, "annotations": {TEMPLATE_HASH: hash}},
                // A store that hangs must not prevent all later backups.
                "spec": {"backoffLimit": 2, "activeDeadlineSeconds": 21600, "template": template},
            },
        },
    });
    ManagedObject::new::<CronJob>(ObjectKind::CronJob, job)
}

/// Returns the hash of the pod template in a CronJob of [`backup_schedule`].
pub fn backup_hash(schedule: &ManagedObject) -> &str {
    let hash = schedule.json["spec"]["jobTemplate"]["metadata"]["annotations"][TEMPLATE_HASH].as_str();
    hash.expect("the CronJob is built with a hash")
}

/// Builds a run of the CronJob with this uid. Its name is unique for the template and the time at which the backup was due.
pub fn backup_job(schedule: &ManagedObject, uid: &str, due_ms: i64) -> ManagedObject {
    let (name, mut job) = (schedule.key().name, schedule.json["spec"]["jobTemplate"].clone());
    job["metadata"]["name"] =
        json!(format!("{name}-{}", object::hash(&json!([backup_hash(schedule), due_ms]))));
    job["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "batch/v1", "kind": "CronJob", "name": name, "uid": uid, "controller": true}]);
    ManagedObject::new::<Job>(ObjectKind::Job, job)
}

/// Builds the Secret with the credential. It belongs to the CronJob with this uid, and is deleted with it.
pub fn backup_secret(desired: &EffectiveState, identity: &Identity, job: &str) -> ManagedObject {
    let name = names::backup_name(desired);
    let mut metadata = names::secret(desired, name.clone());
    metadata["ownerReferences"] =
        json!([{"apiVersion": "batch/v1", "kind": "CronJob", "name": name, "uid": job}]);
    let data = secret::data([("token", backup_token(&identity.admin_token))]);
    ManagedObject::new::<Secret>(
        ObjectKind::Secret,
        json!({"metadata": metadata, "type": "Opaque", "data": data}),
    )
}

/// Builds the pod template of the Jobs. `members` is the stable template of the voters.
pub fn backup_template(
    desired: &EffectiveState,
    backup: &BackupSpec,
    identity: &Identity,
    members: &PodTemplateSpec,
) -> PodTemplateSpec {
    let certificate = pod::certificate_secret(members);
    let task = StoreTask {
        store: &backup.to.store,
        arguments: arguments(desired, backup, certificate),
        variables: variables(identity),
        volumes: volumes(desired, backup, certificate),
        fs_group: pod::image_group(desired),
        overrides: backup.pod_overrides.clone(),
    };
    store_template(&desired.name, &desired.spec, members, task)
}

/// Builds the pod template of a Job that only reads backups. The path of `from` is the last argument of `command`.
pub fn reader_template(
    name: &str,
    spec: &EnsembleSpec,
    members: &PodTemplateSpec,
    from: &RestoreSource,
    command: &[&str],
) -> PodTemplateSpec {
    let mut volumes = vec![(json!({"name": "tmp", "emptyDir": {}}), "/tmp")];
    volumes.extend(store::ca_volume("store", &from.store));
    volumes.extend(from.volume.as_ref().map(|volume| {
        let claim = json!({"claimName": volume.claim_name, "readOnly": true});
        (json!({"name": "backups", "persistentVolumeClaim": claim}), VOLUME_PATH)
    }));

    let path = bootstrap::location(from, VOLUME_PATH);
    let task = StoreTask {
        store: &from.store,
        arguments: command.iter().map(|word| (*word).to_owned()).chain([path]).collect(),
        variables: Vec::new(),
        volumes,
        fs_group: members.spec.as_ref().and_then(|spec| spec.security_context.as_ref()?.fs_group),
        overrides: spec.backup.as_ref().and_then(|backup| backup.pod_overrides.clone()),
    };
    let mut template = store_template(name, spec, members, task);
    // It has nothing to finish.
    template.spec.get_or_insert_default().termination_grace_period_seconds = Some(1);
    template
}

/// What differs between the pods that work with backups.
struct StoreTask<'a> {
    store: &'a StoreSpec,
    arguments: Vec<String>,
    /// Those besides the variables of the members and the store.
    variables: Vec<Value>,
    /// Each with the path at which it is mounted.
    volumes: Vec<(Value, &'static str)>,
    fs_group: Option<i64>,
    overrides: Option<PodTemplateSpec>,
}

fn store_template(
    name: &str,
    ensemble: &EnsembleSpec,
    members: &PodTemplateSpec,
    task: StoreTask<'_>,
) -> PodTemplateSpec {
    let (spec, member, image) =
        (&ensemble.pod, members.spec.clone().unwrap_or_default(), ServerImage::of(members));
    let pull_secrets: Vec<Value> = image.pull_secrets.iter().map(|name| json!({"name": name})).collect();
    let mount = |(volume, path): &(Value, &str)| json!({"name": volume["name"], "mountPath": path});
    let mounts: Vec<Value> = task.volumes.iter().map(mount).collect();

    // A reference to the resources of the server's container would make the pod invalid.
    let is_usable = |variable: &&EnvVar| {
        variable.value_from.as_ref().is_none_or(|source| source.resource_field_ref.is_none())
    };
    let of_members = spec.env.iter().filter(is_usable).map(|variable| json!(variable));
    let variables: Vec<Value> =
        of_members.chain(store::variables(task.store)).chain(task.variables).collect();

    let mut template: PodTemplateSpec = typed(json!({
        "metadata": {"labels": spec.labels, "annotations": names::non_empty(&spec.annotations)},
        "spec": {
            "restartPolicy": "Never",
            "serviceAccountName": member.service_account_name,
            "priorityClassName": member.priority_class_name,
            // Never ready: a Service of the user may select the labels of the members.
            "readinessGates": [{"conditionType": "quorate.dev/serves-clients"}],
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "imagePullSecrets": names::non_empty(&pull_secrets),
            "securityContext": {
                "runAsNonRoot": true,
                "fsGroup": task.fs_group,
                "fsGroupChangePolicy": "OnRootMismatch",
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            "nodeSelector": member.node_selector,
            "tolerations": member.tolerations,
            "containers": [{
                "name": BACKUP_CONTAINER,
                "image": image.reference,
                "imagePullPolicy": image.pull_policy,
                "args": task.arguments,
                "env": variables,
                "envFrom": store::credentials(task.store),
                "resources": resources(ensemble, &member),
                "terminationMessagePolicy": "FallbackToLogsOnError",
                "securityContext": {
                    "allowPrivilegeEscalation": false,
                    "readOnlyRootFilesystem": true,
                    "capabilities": {"drop": ["ALL"]},
                },
                "volumeMounts": mounts,
            }],
            "volumes": task.volumes.into_iter().map(|(volume, _)| volume).collect::<Vec<_>>(),
        },
    }));

    // The Job's own overrides come last, so that they win.
    template.merge_from(shared_overrides(spec));
    template.merge_from(task.overrides.unwrap_or_default());

    // With the labels from the spec, the pod could be taken for a member, or get a sidecar.
    let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
    labels.retain(|label, _| ![ENSEMBLE, POOL, INJECT, INJECT_TENANT].contains(&label.as_str()));
    labels.insert(BACKUP_OF.to_owned(), name.to_owned());
    labels.insert("app.kubernetes.io/name".to_owned(), "quorate-backup".to_owned());

    store::add_identity_label(&mut template, task.store);
    pod::add_requests(&mut template);
    template
}

/// Returns the resources of a member's server without the default requests, which may exceed a limit in the Job's overrides.
fn resources(ensemble: &EnsembleSpec, member: &PodSpec) -> Option<ResourceRequirements> {
    let mut resources = member.containers.iter().find(|it| it.name == pod::SERVER)?.resources.clone()?;
    let written = ensemble.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    if let Some(requests) = &mut resources.requests {
        requests.retain(|name, amount| {
            written.is_some_and(|written| written.contains_key(name))
                || !pod::REQUESTS.contains(&(name.as_str(), amount.0.as_str()))
        });
    }
    Some(resources)
}

/// Returns the part of the members' overrides that policies of the cluster also demand of a Job.
fn shared_overrides(pod: &MemberPodSpec) -> PodTemplateSpec {
    let mut overrides = json!(pod.overrides);
    if let Some(spec) = overrides.get_mut("spec").and_then(Value::as_object_mut) {
        spec.retain(|field, _| SHARED_OVERRIDES.contains(&field.as_str()));
    }
    typed(overrides)
}

fn variables(identity: &Identity) -> Vec<Value> {
    // Variables instead of flags: the image may be that of 0.6.0, which reads these variables.
    vec![
        json!({"name": "QUORATE_BACKUP_ENSEMBLE", "value": split_id(&identity.ensemble_id).0}),
        json!({"name": "QUORATE_BACKUP_REPORT", "value": "/dev/termination-log"}),
    ]
}

/// Returns the URL of the folder with the backups, or its path in the pod of a Job.
pub fn backup_folder(desired: &EffectiveState, backup: &BackupSpec) -> String {
    backup.to.store.url().cloned().unwrap_or_else(|| format!("{VOLUME_PATH}/{}/", desired.name))
}

fn arguments(desired: &EffectiveState, backup: &BackupSpec, certificate: Option<&String>) -> Vec<String> {
    let port = desired.spec.network.ports.admin;
    let members = (0..desired.size).map(|ordinal| format!("{}:{port}", desired.host(Pool::Voters, ordinal)));

    let mut arguments = vec![
        "snapshot".to_owned(),
        "save".to_owned(),
        backup_folder(desired, backup),
        format!("--admin={}", members.collect::<Vec<_>>().join(",")),
        format!("--auth-file={TOKEN_PATH}/token"),
        format!("--keep={}", backup.retain.unwrap_or(RETAINED)),
    ];
    if certificate.is_some() {
        arguments.push(format!("--tls-ca={TLS_PATH}/ca.crt"));
    }
    arguments
}

/// Builds the volumes, each with the path at which it is mounted.
fn volumes(
    desired: &EffectiveState,
    backup: &BackupSpec,
    certificate: Option<&String>,
) -> Vec<(Value, &'static str)> {
    let token = secret_volume("token", names::backup_name(desired), "token");
    // A snapshot is checked in /tmp before it is stored.
    let mut volumes = vec![(json!({"name": "tmp", "emptyDir": {}}), "/tmp"), (token, TOKEN_PATH)];
    if let Some(secret) = certificate {
        volumes.push((secret_volume("ca", secret.clone(), "ca.crt"), TLS_PATH));
    }
    volumes.extend(store::ca_volume("store", &backup.to.store));
    if let Some(volume) = &backup.to.volume {
        let claim = json!({"name": "backups", "persistentVolumeClaim": {"claimName": volume.claim_name}});
        volumes.push((claim, VOLUME_PATH));
    }
    volumes
}
