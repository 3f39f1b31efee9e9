//! Tests of writes and deletions with a mocked API server.

use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use super::*;
use crate::crd::CoordinationEnsemble;
use crate::identity::GeneratedSecrets;
use crate::observe::observe;
use crate::observe::observed_state::PlanState;
use crate::plan::{Plan, plan};
use crate::runtime::controller::ReconcileContext;
use crate::runtime::reconcile::{self, ReconcileState};
use crate::tests::mock::{ApiStatus, Fault, Mock};
use crate::tests::{ENSEMBLE, assert_allowed, ensemble, operator};
use crate::validate::validate;

const SERVICE: &str = "/api/v1/namespaces/shop/services/zk-client";
const CONFIG: &str = "/api/v1/namespaces/shop/configmaps/zk-config";
const BUDGET: &str = "/apis/policy/v1/namespaces/shop/poddisruptionbudgets/zk";
const CLAIM: &str = "/api/v1/namespaces/shop/persistentvolumeclaims/data-zk-0";
const POD: &str = "/api/v1/namespaces/shop/pods/zk-0";

/// Returns the state of a reconcile between its plan and the first action.
async fn look(
    operator: &ReconcileContext,
    resource: &CoordinationEnsemble,
) -> (EffectiveState, ObservedState, Plan) {
    let desired =
        EffectiveState::unadapted(&validate(resource, &operator.defaults).expect("the spec is valid"));
    let observed = observe(
        &operator.client,
        resource,
        &desired,
        PlanState::default(),
        GeneratedSecrets::new(&[1; 80], 0),
    )
    .await;
    let observed = observed.expect("the API server replies");
    let plan = plan(&desired, &observed, Timestamp::now().as_millisecond());
    (desired, observed, plan)
}

async fn perform(
    operator: &ReconcileContext,
    planned: &(EffectiveState, ObservedState, Plan),
    action: &PlanAction,
) -> Result<(), Error> {
    let (client, lease) = (&operator.client, &operator.lease);
    ActionExecutor { client, desired: &planned.0, observed: &planned.1, lease }.execute(action).await
}

/// Returns the action that writes an object of this kind and name.
fn write_of<'a>(plan: &'a Plan, key: &str) -> &'a PlanAction {
    let writes = |action: &&PlanAction| match action {
        PlanAction::Create(object) | PlanAction::Apply(object) => object.key().to_string() == key,
        _ => false,
    };
    plan.actions.iter().find(writes).expect("the plan writes it")
}

/// Returns an ensemble whose only pod is crash-looping with an outdated template.
async fn with_crashing_pod() -> (Mock, ReconcileContext, CoordinationEnsemble) {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let resource = ensemble(&mock, json!({"replicas": 3}));
    reconcile::run(&operator, &resource, ReconcileState::default())
        .await
        .1
        .expect("the API server takes every object");
    crashing_pod(&mock);
    (mock, operator, resource)
}

fn crashing_pod(mock: &Mock) {
    let ended = json!({"terminated": {"exitCode": 1, "reason": "Error"}});
    let state = json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off"}});
    let container = json!({
        "name": "server", "image": "", "imageID": "", "ready": false, "restartCount": 3,
        "state": state, "lastState": ended,
    });
    let labels = json!({"quorate.dev/ensemble": "zk", "quorate.dev/pool": "voters"});
    mock.put(
        POD,
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"labels": labels},
            "status": {"containerStatuses": [container]},
        }),
    );
}

#[tokio::test]
async fn foreign_objects_are_not_modified() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let resource = ensemble(&mock, json!({"replicas": 3}));
    let theirs = [
        (
            SERVICE,
            mock.put(
                SERVICE,
                json!({"apiVersion": "v1", "kind": "Service", "spec": {"selector": {"app": "solr"}}}),
            ),
        ),
        (
            CONFIG,
            mock.put(CONFIG, json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"solr.xml": ""}})),
        ),
        (
            BUDGET,
            mock.put(BUDGET, json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "spec": {}})),
        ),
    ];

    let mut memo = ReconcileState::default();
    for _ in 0..3 {
        (memo, _) = reconcile::run(&operator, &resource, memo).await;
    }

    for (path, object) in &theirs {
        assert_eq!(mock.object(path).as_ref(), Some(object));
    }
    let (_, observed, _) = look(&operator, &resource).await;
    assert_eq!(observed.foreign.len(), 3, "{:?}", observed.foreign);
    assert!(observed.foreign.keys().all(|key| !observed.objects.contains_key(key)));
}

/// The owner decides whether a volume outlives the ensemble, whatever happens to its size.
#[tokio::test]
async fn pvc_owner_is_updated_even_if_expansion_is_rejected() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let resource = ensemble(&mock, json!({"replicas": 3}));
    reconcile::run(&operator, &resource, ReconcileState::default()).await.1.expect("objects are created");
    let owner = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationEnsemble", "name": "zk",
        "uid": resource.metadata.uid,
    });
    let labels = json!({"quorate.dev/ensemble": "zk", "quorate.dev/pool": "voters"});
    mock.put(
        CLAIM,
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"labels": labels, "ownerReferences": [owner]},
            "spec": {"resources": {"requests": {"storage": "1Gi"}}}, "status": {"phase": "Bound"},
        }),
    );

    let planned = look(&operator, &resource).await;
    let write = write_of(&planned.2, "PersistentVolumeClaim data-zk-0");
    // Only server-side applies have this parameter.
    mock.plant("patch", "force=true", Fault::Refuse(ApiStatus::new(403, "Forbidden", "exceeded quota")));
    let refused = perform(&operator, &planned, write).await;

    assert!(matches!(refused, Err(Error::Api { .. })), "{refused:?}");
    let claim = mock.object(CLAIM).expect("it stays");
    assert_eq!(claim["metadata"]["ownerReferences"], json!(null), "the ensemble would delete it");
}

#[tokio::test]
async fn object_created_after_the_plan_is_not_adopted() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let resource = ensemble(&mock, json!({"replicas": 3}));
    let planned = look(&operator, &resource).await;
    let theirs = mock.put(CONFIG, json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"solr.xml": ""}}));
    let write = write_of(&planned.2, "ConfigMap zk-config");
    let refused = perform(&operator, &planned, write).await;
    assert!(matches!(refused, Err(Error::AlreadyExists(_))), "{refused:?}");
    assert_eq!(mock.object(CONFIG), Some(theirs));
    mock.remove(CONFIG);
    perform(&operator, &planned, write).await.expect("the name is free");
    // Another client replaces the object by one of the same name.
    let mut planned = look(&operator, &resource).await;
    let object = planned.1.objects.values_mut().find(|object| object["kind"] == "ConfigMap");
    object.expect("it was created")["metadata"]["uid"] = json!("former");
    let refused = perform(&operator, &planned, write).await;
    assert!(matches!(refused, Err(Error::Api { .. })), "{refused:?}");
}

#[tokio::test]
async fn api_server_mutations_do_not_cause_repeated_writes() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let client_service = json!({"clientService": {"trafficDistribution": "PreferClose"}});
    let resource = ensemble(&mock, json!({"replicas": 3, "network": client_service}));
    mock.plant("patch", SERVICE, Fault::Drop(vec!["/spec/trafficDistribution".to_owned()]));
    mock.plant("patch", SERVICE, Fault::Add(json!({"spec": {"ports": [{"name": "mesh", "port": 15021}]}})));
    let mut memo = ReconcileState::default();
    let mut writes = Vec::new();
    for _ in 0..3 {
        (memo, _) = reconcile::run(&operator, &resource, memo).await;
        let requests = mock.take_requests();
        writes.push(requests.iter().filter(|seen| seen.verb == "patch" && seen.path == SERVICE).count());
    }
    assert_eq!(writes, [2, 0, 0], "one write, and one that accepts the reply");
    let mut changed = mock.object(SERVICE).expect("it was created");
    changed["spec"]["selector"] = json!({"app": "other"});
    mock.put(SERVICE, changed);
    reconcile::run(&operator, &resource, memo).await.1.expect("the API server takes it");
    let selector = &mock.object(SERVICE).expect("the operator never deletes it")["spec"]["selector"];
    assert_eq!(selector["quorate.dev/ensemble"], "zk", "a change by another client is corrected");
}

#[test]
fn fields_that_an_older_api_server_refuses_are_left_out() {
    let mut service = json!({"spec": {"trafficDistribution": "PreferClose", "type": "ClusterIP"}});
    let refusal = "failed to create typed patch object (shop/zk-client; /v1, Kind=Service): \
                   .spec.trafficDistribution: field not declared in schema";
    assert!(remove_undeclared_fields(&mut service, refusal));
    assert_eq!(service, json!({"spec": {"type": "ClusterIP"}}));
    assert!(!remove_undeclared_fields(&mut service, "exceeded quota: small"));
}

#[tokio::test]
async fn pod_is_deleted_only_in_the_state_that_the_plan_saw() {
    let (mock, operator, resource) = with_crashing_pod().await;
    let planned = look(&operator, &resource).await;
    let restart = planned.2.actions.iter().find(|action| matches!(action, PlanAction::RestartPod { .. }));
    let restart = restart.expect("a pod that crashes on an old template is replaced");
    let crashing = mock.object(POD).expect("it was put there");
    let mut ready = crashing.clone();
    ready["status"] = json!({"conditions": [
        {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"},
    ]});
    mock.put(POD, ready);
    let refused = perform(&operator, &planned, restart).await;
    assert!(matches!(refused, Err(Error::StaleState(_))), "{refused:?}");
    mock.put(POD, crashing);
    mock.plant("get", "leases", Fault::Refuse(ApiStatus::new(500, "InternalError", "no")));
    assert!(matches!(perform(&operator, &planned, restart).await, Err(Error::LeaseNotHeld)));
    assert!(mock.object(POD).is_some());
    mock.heal();
    perform(&operator, &planned, restart).await.expect("all is as the plan saw it");
    assert_eq!(mock.object(POD), None);
}

#[tokio::test]
async fn eviction_respects_an_applicable_disruption_budget() {
    let (mock, operator, resource) = with_crashing_pod().await;
    let (desired, observed, _) = look(&operator, &resource).await;
    let (client, lease) = (&operator.client, &operator.lease);
    let executor = ActionExecutor { client, desired: &desired, observed: &observed, lease };
    let evict = async |dry_run: bool| {
        let params = PostParams { dry_run, ..PostParams::default() };
        let uid = mock.object(POD).and_then(|pod| pod["metadata"]["uid"].as_str().map(str::to_owned));
        executor.evict("zk-0", Preconditions { uid, resource_version: None }, &params).await
    };

    let refusal = "Cannot evict pod as it would violate the pod's disruption budget.";
    mock.plant("create", "/eviction", Fault::Refuse(ApiStatus::new(429, "TooManyRequests", refusal)));
    let refused = evict(false).await.expect_err("the budget is used up");
    assert!(refused.to_string().contains(refusal), "{refused}");

    mock.heal();
    evict(true).await.expect("the budget allows it");
    assert!(mock.object(POD).is_some(), "a dry run");
    evict(false).await.expect("the budget allows it");
    assert_eq!(mock.object(POD), None);

    crashing_pod(&mock);
    let refusal =
        "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
    mock.plant("create", "/eviction", Fault::Refuse(ApiStatus::new(500, "", refusal)));
    evict(false).await.expect("no budget can decide");
    assert_eq!(mock.object(POD), None);
    assert_allowed(&mock);
}

#[tokio::test]
async fn logs_are_fetched_only_for_crashing_pods() {
    let (mock, operator, resource) = with_crashing_pod().await;
    let logs = |mock: &Mock| mock.take_requests().iter().filter(|seen| seen.path.ends_with("/log")).count();
    let (_, observed, _) = look(&operator, &resource).await;
    assert_eq!((logs(&mock), observed.pods[0].last_lines.is_empty()), (1, false));
    let mut running = mock.object(POD).expect("it was put there");
    running["status"] = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    mock.put(POD, running);
    look(&operator, &resource).await;
    assert_eq!(logs(&mock), 0);
}

#[tokio::test]
async fn spec_change_cancels_a_planned_pod_deletion() {
    let (mock, operator, resource) = with_crashing_pod().await;
    let planned = look(&operator, &resource).await;
    let restart = planned.2.actions.iter().find(|action| matches!(action, PlanAction::RestartPod { .. }));
    let mut edited = mock.object(ENSEMBLE).expect("the operator never deletes it");
    edited["spec"]["replicas"] = json!(5);
    mock.put(ENSEMBLE, edited);
    let refused = perform(&operator, &planned, restart.expect("it is to be replaced")).await;
    assert!(matches!(refused, Err(Error::StaleState(_))), "{refused:?}");
}

#[tokio::test]
async fn pod_is_replaced_although_each_call_is_slow() {
    // Only the long tier has the time for calls of 4 s. With 0.5 s, calls in a row would still take too long.
    let delay = Duration::from_millis(crate::tier::pick(500, 4_000));
    let (mock, operator, resource) = with_crashing_pod().await;
    let planned = look(&operator, &resource).await;
    let restart = planned.2.actions.iter().find(|action| matches!(action, PlanAction::RestartPod { .. }));
    mock.plant("*", "/", Fault::Delay(delay));
    perform(&operator, &planned, restart.expect("it is to be replaced")).await.expect("nothing has changed");
    assert_eq!(mock.object(POD), None);
}

#[tokio::test]
async fn pause_during_the_revalidation_cancels_a_deletion() {
    let (mock, operator, resource) = with_crashing_pod().await;
    let planned = look(&operator, &resource).await;
    let restart = planned.2.actions.iter().find(|action| matches!(action, PlanAction::RestartPod { .. }));
    mock.take_requests();
    mock.plant("get", "/secrets/", Fault::Delay(Duration::from_millis(200)));

    // The revalidation asks for Secrets only after it has read the resource.
    let pause = async {
        let is_observing = async || mock.take_requests().iter().any(|seen| seen.path.contains("/secrets/"));
        crate::wait::until_async("the objects are read", is_observing).await;
        let mut paused = mock.object(ENSEMBLE).expect("the operator never deletes it");
        paused["metadata"]["annotations"] = json!({"quorate.dev/paused": "true"});
        mock.put(ENSEMBLE, paused);
    };
    let (refused, ()) =
        tokio::join!(perform(&operator, &planned, restart.expect("it is to be replaced")), pause);
    assert!(matches!(refused, Err(Error::StaleState(_))), "{refused:?}");
    assert!(mock.object(POD).is_some());
}
