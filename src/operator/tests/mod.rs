//! Tests of whole reconciles with a mocked API server.

mod backup;
mod guard;
mod installations;
pub mod mock;
mod restore;
pub mod tls;
mod unknown_features;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::runtime::events::Reporter;
use serde_json::{Value, json};

use super::crd::CoordinationEnsemble;
use super::identity::GeneratedSecrets;
use super::observe::observe;
use super::secret::SecretContent;
use super::validate::{Defaults, validate};
use crate::observe::observed_state::PlanState;
use crate::runtime::controller::ReconcileContext;
use crate::runtime::health::Health;
use crate::runtime::kube_clients::KubeClients;
use crate::runtime::lease::{self, OperatorLease};
use crate::runtime::reconcile::{self, ReconcileState};
use mock::{ApiStatus, Fault, Mock};

/// The path of the ensemble `zk` in the namespace `shop`.
pub const ENSEMBLE: &str = "/apis/quorate.dev/v1alpha1/namespaces/shop/coordinationensembles/zk";

/// Returns an operator that holds the lease.
pub async fn operator(mock: &Mock) -> ReconcileContext {
    operator_within(mock, &[]).await
}

/// Returns an operator that holds the lease and manages only these namespaces; all if the list is empty.
pub async fn operator_within(mock: &Mock, namespaces: &[&str]) -> ReconcileContext {
    let defaults = Defaults::of_image("quorate:0.1.0").expect("it has a tag");
    // Nothing renews this lease, so it must outlast a test on a busy machine.
    let hour = std::time::Duration::from_secs(3_600);
    let times = lease::Times { deadline: hour, call: hour, ..lease::TIMES };
    let lease = OperatorLease::new("quorate-system".to_owned(), "operator-1".to_owned(), times);
    let clients = KubeClients::new(&mock.config()).expect("the configuration is complete");
    let namespaces = namespaces.iter().map(|&namespace| namespace.to_owned()).collect();
    let clients = KubeClients { namespaces, ..clients };
    lease.acquire(&clients.calls).await;
    let reporter = Reporter { controller: "quorate-operator".to_owned(), instance: None };
    ReconcileContext::new(clients, defaults, lease, reporter, Health::new())
}

/// Stores an ensemble with this spec at [`ENSEMBLE`].
pub fn ensemble(mock: &Mock, spec: Value) -> CoordinationEnsemble {
    let resource = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationEnsemble", "metadata": {}, "spec": spec,
    });
    serde_json::from_value(mock.put(ENSEMBLE, resource)).expect("the spec is one of an ensemble")
}

#[tokio::test]
async fn one_reconcile_creates_the_objects_of_a_new_ensemble() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let resource = ensemble(&mock, json!({"replicas": 3}));
    let (_, result) = reconcile::run(&operator, &resource, ReconcileState::default()).await;
    result.expect("the API server takes every object");
    let paths = mock.paths();
    for made in [
        "/api/v1/namespaces/shop/configmaps/zk-config",
        "/api/v1/namespaces/shop/secrets/zk-identity",
        "/api/v1/namespaces/shop/services/zk-client",
        "/apis/apps/v1/namespaces/shop/statefulsets/zk",
    ] {
        assert!(paths.iter().any(|path| path.starts_with(made)), "{made} is not among {paths:?}");
    }
    let status = &mock.object(ENSEMBLE).expect("the operator never deletes it")["status"];
    assert!(status["conditions"].as_array().is_some_and(|conditions| !conditions.is_empty()), "{status}");
}

/// An object that is created but never observed would be created in every reconcile.
#[tokio::test]
async fn created_objects_are_observed_by_the_next_reconcile() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let resource = ensemble(&mock, json!({"replicas": 3, "observers": {"replicas": 1}}));
    for _ in 0..3 {
        let (_, result) = reconcile::run(&operator, &resource, ReconcileState::default()).await;
        result.expect("the API server takes every object");
    }
    let desired = validate(&resource, &operator.defaults).expect("the spec is valid");
    let observed =
        observe(&operator.client, &resource, &desired, PlanState::default(), GeneratedSecrets::default())
            .await;
    let observed = observed.expect("the API server replies").objects;
    let made = mock.paths().into_iter().filter_map(|path| mock.object(&path));
    let own: Vec<_> = made.filter(|object| object["metadata"]["ownerReferences"].is_array()).collect();
    assert!(own.len() >= 5, "{own:?}");
    for object in own {
        let name = |object: &Value| (object["kind"].clone(), object["metadata"]["name"].clone());
        let is_same = |other: &Value| name(other) == name(&object);
        assert!(observed.values().any(is_same), "{} {}", object["kind"], object["metadata"]["name"]);
    }
}

#[tokio::test]
async fn late_cert_manager_certificate_is_seen_by_the_next_reconcile() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let issuer = json!({"type": "CertManager", "certManager": {"name": "company"}});
    let resource = ensemble(&mock, json!({"tls": {"issuer": issuer}}));
    let desired = validate(&resource, &operator.defaults).expect("the spec is valid");
    let look = async || {
        let reader = operator.cache.reader();
        let observed =
            observe(reader, &resource, &desired, PlanState::default(), GeneratedSecrets::default()).await;
        observed.expect("the API server replies").certificates.pair
    };
    assert_eq!(look().await, SecretContent::Missing);
    mock.put("/api/v1/namespaces/shop/secrets/zk-tls", json!({"apiVersion": "v1", "kind": "Secret"}));
    assert_ne!(look().await, SecretContent::Missing);
}

#[tokio::test]
async fn failed_status_write_blocks_no_action() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let resource = ensemble(&mock, json!({}));
    let unknown = "failed to create typed patch object: .status.phase: field not declared in schema";
    mock.plant("patch", "zk/status", Fault::Refuse(ApiStatus::new(500, "InternalError", unknown)));
    let mut memo = ReconcileState::default();
    for _ in 0..3 {
        let result;
        (memo, result) = reconcile::run(&operator, &resource, memo).await;
        result.expect("the pass goes on");
    }
    assert!(mock.paths().iter().any(|path| path.contains("/statefulsets/")), "{:?}", mock.paths());
    assert!(memo.status_error.contains(unknown), "{}", memo.status_error);
    let notes = mock.paths().into_iter().filter_map(|path| mock.object(&path));
    assert_eq!(notes.filter(|object| object["reason"] == "StatusNotWritten").count(), 1);
    mock.heal();
    let (memo, _) = reconcile::run(&operator, &resource, memo).await;
    assert_eq!(memo.status_error, "");
}

#[tokio::test]
async fn rejected_write_is_remembered_until_it_succeeds_and_blocks_no_other() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let resource = ensemble(&mock, json!({}));
    let quota = "exceeded quota: count/services";
    mock.plant("patch", "/services/zk-client", Fault::Refuse(ApiStatus::new(403, "Forbidden", quota)));
    let mut memo = ReconcileState::default();
    for _ in 0..2 {
        let result;
        (memo, result) = reconcile::run(&operator, &resource, memo).await;
        result.expect("the other objects are written");
        assert!(mock.paths().iter().any(|path| path.contains("/statefulsets/")), "{:?}", mock.paths());
        assert!(memo.refusals.values().any(|text| text.ends_with(quota)), "{:?}", memo.refusals);
    }
    mock.heal();
    let (memo, result) = reconcile::run(&operator, &resource, memo).await;
    result.expect("the API server takes every object");
    assert!(memo.refusals.is_empty(), "{:?}", memo.refusals);
}

#[tokio::test]
async fn pods_are_not_created_before_their_dependencies() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let resource = ensemble(&mock, json!({}));
    let quota = ApiStatus::new(403, "Forbidden", "exceeded quota: count/configmaps");
    mock.plant("patch", "/configmaps/zk-config", Fault::Refuse(quota));
    reconcile::run(&operator, &resource, ReconcileState::default()).await.1.expect("others are written");
    let has = |kind: &str| mock.paths().iter().any(|path| path.contains(kind));
    assert!(has("/services/zk-client") && !has("/statefulsets/"), "{:?}", mock.paths());
}

#[tokio::test]
async fn kubectl_rollout_restart_gets_one_hint_with_the_working_command() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let resource = ensemble(&mock, json!({}));
    let mut memo = ReconcileState::default();
    let set = "/apis/apps/v1/namespaces/shop/statefulsets/zk";

    for minutes_ago in [60, 0] {
        for _ in 0..3 {
            memo = reconcile::run(&operator, &resource, memo).await.0;
        }
        let mut restarted = mock.object(set).expect("the first passes make it");
        let time = Timestamp::now() - SignedDuration::from_mins(minutes_ago);
        let annotations = &mut restarted["spec"]["template"]["metadata"]["annotations"];
        annotations["kubectl.kubernetes.io/restartedAt"] = json!(time.to_string());
        mock.put(set, restarted);
    }
    for _ in 0..3 {
        memo = reconcile::run(&operator, &resource, memo).await.0;
    }

    let events = mock.paths().into_iter().filter_map(|path| mock.object(&path));
    let answers: Vec<Value> = events.filter(|event| event["reason"] == "RestartIgnored").collect();
    assert_eq!(answers.len(), 1, "an old command is no news: {answers:?}");
    assert_eq!(answers[0]["regarding"]["name"], "zk");
    let note = answers[0]["note"].as_str().expect("an event has a note");
    assert!(note.contains("`kubectl quorate rollout restart zk`"), "{note}");
}

#[tokio::test]
async fn chart_rbac_allows_every_request_of_a_reconcile() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let resource = ensemble(&mock, json!({}));
    for _ in 0..2 {
        let (_, result) = reconcile::run(&operator, &resource, ReconcileState::default()).await;
        result.expect("the API server takes every object");
    }
    assert_allowed(&mock);
}

/// Checks that the rules of the chart allow all requests since the last call.
pub fn assert_allowed(mock: &Mock) {
    let (rules, requests) = (rules(), mock.take_requests());
    assert!(!requests.is_empty());
    // Every user can read the version.
    for seen in requests.into_iter().filter(|seen| seen.path != "/version") {
        assert!(rules.iter().any(|rule| rule.allows(&seen)), "no rule for {seen:?}");
    }
}

/// A rule of a role.
#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    api_groups: Vec<String>,
    resources: Vec<String>,
    #[serde(default)]
    resource_names: Vec<String>,
    verbs: Vec<String>,
}

impl Rule {
    fn allows(&self, seen: &mock::RecordedRequest) -> bool {
        let target = mock::Target::parse(&seen.path);
        let group = target.api.strip_prefix("/apis/").and_then(|api| api.split('/').next());
        let resource = [Some(target.resource.clone()), target.subresource.clone()];
        let resource = resource.into_iter().flatten().collect::<Vec<_>>().join("/");
        let name = target.name.unwrap_or_default();
        self.api_groups.iter().any(|allowed| allowed == group.unwrap_or_default())
            && self.resources.contains(&resource)
            && self.verbs.contains(&seen.verb)
            && (self.resource_names.is_empty() || self.resource_names.contains(&name))
    }
}

/// Returns the rules of the operator's roles in the rendered chart.
fn rules() -> Vec<Rule> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../manifests/quorate-operator.yaml");
    let text = std::fs::read_to_string(path).expect("the manifests are there");
    let is_own =
        |object: &&str| object.contains("\nrules:\n") && object.contains("\n  name: quorate-operator\n");
    let roles = text.split("\n---\n").filter(is_own);
    let rules = roles.flat_map(|role| {
        let role: serde_yaml::Value = serde_yaml::from_str(role).expect("a role is YAML");
        serde_yaml::from_value::<Vec<Rule>>(role["rules"].clone()).expect("rules are complete")
    });
    rules.collect()
}
