//! The mock keeps the rules of the API server that the operator relies on.

use std::time::Duration;

use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions, WatchEvent, WatchParams};
use serde_json::{Value, json};

use super::{ApiStatus, Fault, Mock};

const PATH: &str = "/api/v1/namespaces/n/configmaps/a";

fn map(data: Value) -> Patch<Value> {
    Patch::Apply(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data}))
}

async fn start() -> (Mock, Api<ConfigMap>, PatchParams) {
    let mock = Mock::start().await;
    let api = Api::namespaced(mock.client(), "n");
    (mock, api, PatchParams::apply("operator").force())
}

fn code(error: kube::Error) -> u16 {
    match error {
        kube::Error::Api(status) => status.code,
        other => panic!("not a refusal: {other}"),
    }
}

#[tokio::test]
async fn apply_removes_what_its_manager_leaves_out_and_keeps_the_rest() {
    let (mock, api, params) = start().await;
    let first = api.patch("a", &params, &map(json!({"x": "1", "y": "1"}))).await.unwrap();
    let same = api.patch("a", &params, &map(json!({"x": "1", "y": "1"}))).await.unwrap();
    assert_eq!(first.metadata.resource_version, same.metadata.resource_version);
    mock.put(PATH, json!({"data": {"x": "1", "y": "1", "theirs": "1"}}));
    let second = api.patch("a", &params, &map(json!({"x": "2"}))).await.unwrap();
    assert_eq!(json!(second.data), json!({"x": "2", "theirs": "1"}));
    assert_eq!((first.metadata.uid, second.metadata.generation), (second.metadata.uid, Some(3)));
}

#[tokio::test]
async fn failed_precondition_changes_nothing() {
    let (mock, api, params) = start().await;
    let absent = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "uid": "u"}});
    assert_eq!(code(api.patch("a", &params, &Patch::Apply(&absent)).await.unwrap_err()), 409);
    let before = mock.put(PATH, json!({"data": {}}));
    assert_eq!(code(api.patch("a", &params, &Patch::Apply(&absent)).await.unwrap_err()), 409);
    let other = Preconditions { uid: Some("u".to_owned()), resource_version: None };
    let wrong = DeleteParams { preconditions: Some(other), ..DeleteParams::default() };
    assert_eq!(code(api.delete("a", &wrong).await.unwrap_err()), 409);
    assert_eq!(mock.object(PATH), Some(before));
}

#[tokio::test]
async fn injected_faults_last_until_healed() {
    let (mock, api, params) = start().await;
    mock.plant("patch", "configmaps", Fault::Refuse(ApiStatus::new(403, "Forbidden", "exceeded quota")));
    let error = api.patch("a", &params, &map(json!({}))).await.unwrap_err();
    assert!(error.to_string().contains("exceeded quota"), "{error}");
    mock.heal();
    mock.plant("patch", "configmaps", Fault::Drop(vec!["/data/x".to_owned()]));
    mock.plant("patch", "configmaps", Fault::Add(json!({"metadata": {"labels": {"team": "b"}}})));
    let made = api.patch("a", &params, &map(json!({"x": "1", "y": "1"}))).await.unwrap();
    assert_eq!((json!(made.data), json!(made.metadata.labels)), (json!({"y": "1"}), json!({"team": "b"})));
    mock.plant("get", "configmaps", Fault::Hang);
    assert!(tokio::time::timeout(Duration::from_millis(50), api.get("a")).await.is_err());
}

#[tokio::test]
async fn lists_and_watches_apply_their_selector() {
    let (mock, api, _) = start().await;
    mock.set_groups(&["security.openshift.io"]);
    assert_eq!(mock.client().list_api_groups().await.unwrap().groups[0].name, "security.openshift.io");
    let labelled = json!({"metadata": {"labels": {"team": "a"}}});
    mock.put(PATH, labelled.clone());
    mock.put("/api/v1/namespaces/n/configmaps/b", json!({}));
    let found = api.list(&ListParams::default().labels("team=a")).await.unwrap();
    assert_eq!(found.items.len(), 1);
    mock.take_requests();
    let from = found.metadata.resource_version.unwrap();
    let mut events = api.watch(&WatchParams::default().labels("team"), &from).await.unwrap().boxed();
    mock.put("/api/v1/namespaces/n/configmaps/c", labelled);
    mock.remove(PATH);
    assert!(
        matches!(events.next().await, Some(Ok(WatchEvent::Added(map))) if map.metadata.name.as_deref() == Some("c"))
    );
    assert!(matches!(events.next().await, Some(Ok(WatchEvent::Deleted(_)))));
    let verbs: Vec<String> = mock.take_requests().into_iter().map(|seen| seen.verb).collect();
    assert_eq!(verbs, ["watch"]);
}
