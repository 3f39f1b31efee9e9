//! Builds the CronJob that takes backups, and the Secret with its credential.
//!
//! Invariants:
//! * the pods of the job can take snapshots of the members, and have no other right on them;
//! * they have no label by which Services, budgets or the operator select members.
//!
//! See also: what the job runs (`cli::snapshot`), its state (`status::backup`).

use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{PodTemplateSpec, Secret};
use serde_json::{Value, json};

use super::config::TLS_PATH;
use super::{names, pod};
use crate::crd::{BackupSpec, BucketSpec};
use crate::desired_state::{DesiredState, Pool};
use crate::identity::Identity;
use crate::object::{ManagedObject, ObjectKind, typed};
use crate::secret;
use crate::security::backup_token;

/// Label of the job's pods: the name of their ensemble.
pub const BACKUP_OF: &str = "quorate.dev/backup-of";
/// Number of backups that are kept by default.
const RETAINED: i32 = 7;
/// Mount path of the Secret with the credential.
const TOKEN_PATH: &str = "/etc/quorate/backup";
/// Mount path of the CA of the store.
const STORE_PATH: &str = "/etc/quorate/store";
/// Mount path of the volume with the backups.
pub const VOLUME_PATH: &str = "/backup";

/// Builds the CronJob, which is suspended while the ensemble is hibernated.
pub fn backup_job(desired: &DesiredState, backup: &BackupSpec) -> ManagedObject {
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
                "metadata": {"labels": {BACKUP_OF: desired.name}},
                // A store that hangs must not prevent all later backups.
                "spec": {"backoffLimit": 2, "activeDeadlineSeconds": 21600, "template": template(desired, backup)},
            },
        },
    });
    ManagedObject::new::<CronJob>(ObjectKind::CronJob, job)
}

/// Builds the Secret with the credential. It belongs to the CronJob with this uid, and is deleted with it.
pub fn backup_secret(desired: &DesiredState, identity: &Identity, job: &str) -> ManagedObject {
    let name = names::backup_name(desired);
    let mut metadata = names::owned(desired, name.clone());
    metadata["ownerReferences"] =
        json!([{"apiVersion": "batch/v1", "kind": "CronJob", "name": name, "uid": job}]);
    let data = secret::data([("token", backup_token(&identity.admin_token))]);
    ManagedObject::new::<Secret>(
        ObjectKind::Secret,
        json!({"metadata": metadata, "type": "Opaque", "data": data}),
    )
}

fn template(desired: &DesiredState, backup: &BackupSpec) -> PodTemplateSpec {
    let spec = &desired.spec.pod;
    let pull_secrets: Vec<Value> =
        desired.spec.image.pull_secrets.iter().map(|name| json!({"name": name})).collect();
    let mount = |(volume, path): &(Value, &str)| json!({"name": volume["name"], "mountPath": path});
    let volumes = volumes(desired, backup);
    let mounts: Vec<Value> = volumes.iter().map(mount).collect();

    let mut template: PodTemplateSpec = typed(json!({
        "metadata": {"labels": {BACKUP_OF: desired.name, "app.kubernetes.io/name": "quorate-backup"}},
        "spec": {
            "restartPolicy": "Never",
            "serviceAccountName": names::account_name(desired),
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "imagePullSecrets": names::non_empty(&pull_secrets),
            "securityContext": {
                "runAsNonRoot": true,
                "fsGroup": pod::image_group(desired),
                "fsGroupChangePolicy": "OnRootMismatch",
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            "nodeSelector": names::non_empty(&spec.node_selector),
            "tolerations": names::non_empty(&spec.tolerations),
            "containers": [{
                "name": "backup",
                "image": desired.image,
                "imagePullPolicy": desired.pull_policy,
                "args": arguments(desired, backup),
                "env": backup.to.s3.as_ref().map(variables),
                "envFrom": backup.to.s3.as_ref().map(|s3| [credentials(s3)]),
                "resources": desired.spec.resources,
                "terminationMessagePolicy": "FallbackToLogsOnError",
                "securityContext": {
                    "allowPrivilegeEscalation": false,
                    "readOnlyRootFilesystem": true,
                    "capabilities": {"drop": ["ALL"]},
                },
                "volumeMounts": mounts,
            }],
            "volumes": volumes.into_iter().map(|(volume, _)| volume).collect::<Vec<_>>(),
        },
    }));

    pod::add_requests(&mut template);
    template
}

fn arguments(desired: &DesiredState, backup: &BackupSpec) -> Vec<String> {
    let folder = match &backup.to.s3 {
        Some(s3) => s3.url.clone(),
        None => format!("{VOLUME_PATH}/{}/", desired.name),
    };
    let port = desired.spec.network.ports.admin;
    let members = (0..desired.size).map(|ordinal| format!("{}:{port}", desired.host(Pool::Voters, ordinal)));

    let mut arguments = vec![
        "snapshot".to_owned(),
        "save".to_owned(),
        folder,
        format!("--admin={}", members.collect::<Vec<_>>().join(",")),
        format!("--auth-file={TOKEN_PATH}/token"),
        format!("--keep={}", backup.retain.unwrap_or(RETAINED)),
    ];
    if desired.tls.is_some() {
        arguments.push(format!("--tls-ca={TLS_PATH}/ca.crt"));
    }
    arguments
}

/// Returns the Secret whose data are the variables with the credentials for the store.
pub(super) fn credentials(s3: &BucketSpec) -> Value {
    json!({"secretRef": {"name": s3.credentials_secret}})
}

/// Builds the volume with the CA of the store. Returns it with the path at which it is mounted; `None` for public authorities.
pub(super) fn store_volume(volume: &str, s3: &BucketSpec) -> Option<(Value, &'static str)> {
    Some((secret_volume(volume, s3.ca_secret.clone()?, "ca.crt"), STORE_PATH))
}

/// Returns the variables for the store that are not secret.
pub(super) fn variables(s3: &BucketSpec) -> Vec<Value> {
    let all = [
        ("AWS_ENDPOINT_URL", s3.endpoint.clone()),
        ("AWS_REGION", s3.region.clone()),
        ("AWS_CA_BUNDLE", s3.ca_secret.as_ref().map(|_| format!("{STORE_PATH}/ca.crt"))),
    ];
    all.into_iter().filter_map(|(name, value)| Some(json!({"name": name, "value": value?}))).collect()
}

/// Builds the volumes, each with the path at which it is mounted.
fn volumes(desired: &DesiredState, backup: &BackupSpec) -> Vec<(Value, &'static str)> {
    let token = secret_volume("token", names::backup_name(desired), "token");
    // A snapshot is checked in /tmp before it is stored.
    let mut volumes = vec![(json!({"name": "tmp", "emptyDir": {}}), "/tmp"), (token, TOKEN_PATH)];
    if desired.tls.is_some() {
        volumes.push((secret_volume("ca", names::tls_secret_name(desired), "ca.crt"), TLS_PATH));
    }
    volumes.extend(backup.to.s3.as_ref().and_then(|s3| store_volume("store", s3)));
    if let Some(volume) = &backup.to.volume {
        let claim = json!({"name": "backups", "persistentVolumeClaim": {"claimName": volume.claim_name}});
        volumes.push((claim, VOLUME_PATH));
    }
    volumes
}

/// Builds a volume with one key of a Secret.
fn secret_volume(volume: &str, name: String, key: &str) -> Value {
    let items = [json!({"key": key, "path": key})];
    json!({"name": volume, "secret": {"secretName": name, "items": items, "defaultMode": 0o444}})
}
