//! What members need for their first data: that of a followed ensemble, or of a backup.
//!
//! Invariants:
//! * members also start without the Secrets for a followed ensemble, whose volume they keep after the promotion.
//!
//! See also: the settings themselves (`config`), how long all this is needed (`plan::bootstrap`).

use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde_json::{Value, json};

use super::store;
use crate::base::Address;
use crate::base::settings::{Key, keys, tls_keys};
use crate::crd::{BootstrapSpec, RestoreSource, RestoreSpec, StoreSpec};

/// Mount path of the Secrets for the followed ensemble.
const SOURCE_PATH: &str = "/etc/quorate/source";
/// Mount path of the volume whose data is restored.
const RESTORE_PATH: &str = "/restore";
/// The setting with the backup that members with a bootstrap token restore.
pub const RESTORE_SETTING: &str = keys::RESTORE.name;
/// Names of the volumes.
pub(super) const VOLUMES: [&str; 3] = ["source", "store", "quorate-restore"];

/// Returns the settings of members without data of their own. TLS of a followed ensemble does not depend on theirs.
pub(super) fn settings(bootstrap: &BootstrapSpec) -> Vec<(&'static Key, String)> {
    let mut lines = Vec::new();
    lines.extend(bootstrap.restore.as_ref().map(|restore| (keys::RESTORE, restore_location(restore))));

    let Some(source) = &bootstrap.follow else { return lines };
    lines.push((keys::FOLLOW, source.servers.join(",")));
    lines.push((keys::FOLLOW_SSL_QUORUM, source.tls.is_some().to_string()));
    if source.tls.is_some() {
        lines.push((tls_keys::SOURCE.key_store, SOURCE_PATH.to_owned()));
        lines.push((tls_keys::SOURCE.trust_store, format!("{SOURCE_PATH}/ca.crt")));
    }
    if source.allow_weaker_auth == Some(true) {
        lines.push((keys::FOLLOW_ALLOW_WEAKER_AUTH, "true".to_owned()));
    }
    if let Some(sasl) = &source.sasl {
        lines.push((keys::FOLLOW_USER, sasl.user.clone()));
        lines.push((keys::FOLLOW_PASSWORD_FILE, format!("{SOURCE_PATH}/password")));
    }
    lines
}

/// Returns the URL of the backup, or its path in the pod.
pub fn restore_location(restore: &RestoreSpec) -> String {
    location(&restore.from, RESTORE_PATH)
}

/// Returns the URL of a backup, or its path in a pod that mounts the volume at `mount_path`.
pub(super) fn location(from: &RestoreSource, mount_path: &str) -> String {
    let path = from.volume.as_ref().and_then(|volume| volume.path.as_deref());
    let on_volume = || format!("{mount_path}/{}", path.unwrap_or_default().trim_matches('/'));
    from.store.url().cloned().unwrap_or_else(on_volume)
}

/// Returns the client ports of the followed ensemble. Members check them after the promotion, too.
pub(super) fn source_clients(bootstrap: &BootstrapSpec) -> Option<(&'static Key, String)> {
    let source = bootstrap.follow.as_ref()?;
    let port = source.client_port.unwrap_or(2181);
    let hosts = source.servers.iter().filter_map(|server| Address::parse(server).ok());
    let addresses =
        hosts.filter_map(|at| Some(Address { port: u16::try_from(port).ok()?, ..at }.to_string()));
    Some((keys::FOLLOW_CLIENTS, addresses.collect::<Vec<_>>().join(",")))
}

/// Builds the volumes with Secrets or data, each with the path at which it is mounted.
pub(super) fn volumes(bootstrap: &BootstrapSpec) -> Vec<(Value, &'static str)> {
    let follow = bootstrap.follow.as_ref();
    let tls = follow.and_then(|follow| follow.tls.as_ref());
    let tls = tls.map(|tls| json!({"secret": {"name": tls.secret_name, "optional": true}}));
    let sasl = follow.and_then(|follow| follow.sasl.as_ref()).map(|sasl| {
        let item = json!({"key": sasl.password_secret.key, "path": "password"});
        json!({"secret": {"name": sasl.password_secret.name, "items": [item], "optional": true}})
    });

    let sources: Vec<Value> = tls.into_iter().chain(sasl).collect();
    let source = (!sources.is_empty())
        .then(|| json!({"name": VOLUMES[0], "projected": {"defaultMode": 0o444, "sources": sources}}));
    let store = store_of(bootstrap).and_then(|store| store::ca_volume(VOLUMES[1], store));

    // Read-only, so that Kubernetes does not give its files to the group of the pod.
    let data = bootstrap.restore.as_ref().and_then(|restore| restore.from.volume.as_ref()).map(|volume| {
        let claim = json!({"claimName": volume.claim_name, "readOnly": true});
        (json!({"name": VOLUMES[2], "persistentVolumeClaim": claim}), RESTORE_PATH)
    });
    source.map(|volume| (volume, SOURCE_PATH)).into_iter().chain(store).chain(data).collect()
}

/// Reports whether the pods of a template mount a volume whose data is restored.
pub fn has_restore_volume(template: &PodTemplateSpec) -> bool {
    has_mount(template, RESTORE_PATH)
}

/// Reports whether the pods of a template mount Secrets for a followed ensemble.
pub fn has_source_volume(template: &PodTemplateSpec) -> bool {
    has_mount(template, SOURCE_PATH)
}

fn has_mount(template: &PodTemplateSpec, path: &str) -> bool {
    let mut mounts = template
        .spec
        .iter()
        .flat_map(|spec| &spec.containers)
        .flat_map(|one| one.volume_mounts.iter().flatten());
    mounts.any(|mount| mount.mount_path == path && VOLUMES.contains(&mount.name.as_str()))
}

fn store_of(bootstrap: &BootstrapSpec) -> Option<&StoreSpec> {
    Some(&bootstrap.restore.as_ref()?.from.store)
}

/// Returns `env` and `envFrom` of the server for the store of the backup.
pub(super) fn variables(bootstrap: &BootstrapSpec) -> (Vec<Value>, Option<Value>) {
    let store = store_of(bootstrap);
    (store.map(store::variables).unwrap_or_default(), store.and_then(store::credentials))
}
