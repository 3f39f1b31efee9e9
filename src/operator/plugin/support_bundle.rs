//! Prints a support bundle of an ensemble as a stream of YAML documents.
//!
//! Invariants:
//! * Secrets are never read, and values are hidden if their names suggest a secret;
//! * a document that cannot be read is replaced by its error, and the others follow.
//!
//! See also: the meaning of the fields (docs/reference/crd.md).

use std::collections::BTreeSet;

use anyhow::Context as _;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DynamicObject, ListParams, LogParams, TypeMeta};
use serde::Serialize;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::{Output, tables};
use crate::inject::member;
use crate::object::ObjectKind;
use crate::render::ENSEMBLE;

/// Kinds of objects in the bundle, besides the ensemble and its pods.
const KINDS: &[ObjectKind] = &[
    ObjectKind::StatefulSet,
    ObjectKind::PersistentVolumeClaim,
    ObjectKind::ConfigMap,
    ObjectKind::Service,
    ObjectKind::PodDisruptionBudget,
    ObjectKind::CronJob,
];
/// Maximum number of lines of each container's log.
const LOG_LINES: i64 = 1_000;
/// Parts of names whose values are hidden.
const SECRET_NAMES: &[&str] = &["password", "passwd", "secret", "token", "credential"];
const HIDDEN: &str = "(hidden)";

/// Prints all documents.
pub(super) async fn write(cluster: &Cluster, name: &str, output: Output<'_>) -> anyhow::Result<()> {
    let print = |yaml: &str| output.document(yaml);
    let ensemble = cluster.ensemble(name).await?;
    print(&document(&ensemble)?)?;

    for resource in KINDS.iter().map(|kind| kind.resource()) {
        let api: Api<DynamicObject> =
            Api::namespaced_with(cluster.client.clone(), &cluster.namespace, &resource);
        let ApiResource { api_version, kind, .. } = resource;
        match api.list(&of(name)).await {
            Ok(objects) => {
                for mut object in objects.items {
                    // Objects that come from a list have no `apiVersion` and `kind`.
                    object.types = Some(TypeMeta { api_version: api_version.clone(), kind: kind.clone() });
                    print(&document(&object)?)?;
                }
            }
            Err(error) => print(&missing(&kind, &error)?)?,
        }
    }

    print(&document(&json!({"kind": "Events", "items": events(cluster, name).await?}))?)?;

    let api: Api<Pod> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
    let pods = api.list(&of(name)).await.context("cannot list the pods")?.items;
    for pod in pods {
        let container = Some(member::container_of(&pod).to_owned());
        let pod = member::without_application(pod);
        print(&document(&pod)?)?;
        let pod = pod.name_any();
        print(&report(cluster, &pod, ensemble.spec.network.ports.admin).await?)?;

        for previous in [false, true] {
            let container = container.clone();
            let params =
                LogParams { container, previous, tail_lines: Some(LOG_LINES), ..LogParams::default() };
            // Most pods have no previous container, which is no error.
            match api.logs(&pod, &params).await {
                Ok(log) => {
                    print(&document(&json!({"kind": "Log", "pod": pod, "previous": previous, "text": log}))?)?
                }
                Err(_) if previous => {}
                Err(error) => print(&missing(&format!("Log of {pod}"), &error)?)?,
            }
        }
    }
    Ok(())
}

fn of(name: &str) -> ListParams {
    ListParams::default().labels(&format!("{ENSEMBLE}={name}"))
}

/// Returns a member's report as a document.
async fn report(cluster: &Cluster, pod: &str, port: i32) -> anyhow::Result<String> {
    match cluster.member_report(pod, port).await {
        Ok(report) => document(&json!({"kind": "Member", "pod": pod, "report": report})),
        Err(error) => missing(&format!("Member {pod}"), &error),
    }
}

/// Returns the events of an ensemble and of its objects, the newest last.
pub(super) async fn events(cluster: &Cluster, name: &str) -> anyhow::Result<Vec<Event>> {
    let mut names = BTreeSet::from([name.to_owned()]);
    let pod = ApiResource::erase::<Pod>(&());
    for resource in KINDS.iter().map(|kind| kind.resource()).chain([pod]) {
        let api: Api<DynamicObject> =
            Api::namespaced_with(cluster.client.clone(), &cluster.namespace, &resource);
        let objects = api.list_metadata(&of(name)).await.context("cannot list the ensemble's objects")?;
        names.extend(objects.items.iter().map(kube::ResourceExt::name_any));
    }

    // Events do not have the labels of their objects, so they are selected by name.
    let api: Api<Event> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
    let mut events = api.list(&ListParams::default()).await.context("cannot list events")?.items;
    events.retain(|event| event.involved_object.name.as_ref().is_some_and(|name| names.contains(name)));
    events.sort_by_key(tables::last_seen);
    Ok(events)
}

fn missing(what: &str, error: &impl std::fmt::Display) -> anyhow::Result<String> {
    document(&json!({"kind": "NotRead", "what": what, "error": error.to_string()}))
}

fn document(object: &impl Serialize) -> anyhow::Result<String> {
    let mut object = serde_json::to_value(object).context("cannot write an object")?;
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("managedFields");

        // `kubectl apply` keeps a copy of the manifest here, as one string in which `hide` would not find the secrets.
        if let Some(Value::Object(annotations)) = metadata.get_mut("annotations") {
            annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
        }
    }
    hide(&mut object);
    let text = serde_saphyr::to_string(&object).context("cannot write an object")?;
    Ok(format!("---\n{text}"))
}

fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAMES.iter().any(|part| name.contains(part))
}

/// Hides values whose names suggest a secret: the `value` of an environment variable, and lines such as `password=…`.
fn hide(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            if fields.get("name").and_then(Value::as_str).is_some_and(is_secret)
                && let Some(value) = fields.get_mut("value")
            {
                *value = HIDDEN.into();
            }
            fields.values_mut().for_each(hide);
        }
        Value::Array(items) => items.iter_mut().for_each(hide),
        Value::String(text) if text.contains('=') => {
            let lines = text.split('\n').map(|line| match line.split_once('=') {
                // The path of a file is no secret.
                Some((name, value)) if is_secret(name) && !value.trim_start().starts_with('/') => {
                    format!("{name}={HIDDEN}")
                }
                _ => line.to_owned(),
            });
            *text = lines.collect::<Vec<_>>().join("\n");
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn possibly_secret_values_are_redacted() {
        let mut object = json!({
            "env": [{"name": "ADMIN_TOKEN", "value": "abc"}, {"name": "TZ", "value": "UTC"}],
            "zoo.cfg": "tickTime=2000\nssl.keyStore.password=abc\nquorate.superPasswordFile=/etc/super\n",
        });
        hide(&mut object);
        assert_eq!(
            object["env"],
            json!([{"name": "ADMIN_TOKEN", "value": HIDDEN}, {"name": "TZ", "value": "UTC"}])
        );
        let wanted = "tickTime=2000\nssl.keyStore.password=(hidden)\nquorate.superPasswordFile=/etc/super\n";
        assert_eq!(object["zoo.cfg"], wanted);
    }

    #[test]
    fn last_applied_configuration_is_omitted() {
        let applied = json!({"env": [{"name": "ADMIN_TOKEN", "value": "abc"}]}).to_string();
        let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": applied, "team": "db"});
        let text = document(&json!({"metadata": {"annotations": annotations}})).unwrap();
        assert!(text.contains("team: db") && !text.contains("abc"), "{text}");
    }
}
