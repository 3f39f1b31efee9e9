//! Tests of two operators with separate leases that watch the same namespace.

use std::time::Duration;

use serde_json::json;

use super::mock::Mock;
use super::{ENSEMBLE, ensemble, operator};
use crate::runtime::controller::ReconcileContext;
use crate::runtime::reconcile::{self, ReconcileState};

/// Reconciles the stored ensemble. Returns the time until the next reconcile, and whether other objects than the
/// status were written.
async fn pass(mock: &Mock, operator: &ReconcileContext) -> (Duration, bool) {
    mock.take_requests();
    let resource = mock.object(ENSEMBLE).expect("the operator never deletes it");
    let resource = serde_json::from_value(resource).expect("it is an ensemble");
    let (_, result) = reconcile::run(operator, &resource, ReconcileState::default()).await;
    let is_write = |verb: &str| ["create", "patch", "update", "delete"].contains(&verb);
    let writes = mock.take_requests().into_iter().filter(|seen| is_write(&seen.verb));
    let writes = writes.filter(|seen| !seen.path.ends_with("/status") && !seen.path.contains("/events"));
    (result.expect("the API server takes everything"), writes.count() > 0)
}

fn sole_operator(mock: &Mock) -> String {
    let status = &mock.object(ENSEMBLE).expect("the operator never deletes it")["status"];
    let conditions = status["conditions"].as_array().expect("the status has conditions");
    let condition = conditions.iter().find(|condition| condition["type"] == "SoleOperator");
    condition.expect("the condition is always set")["status"].as_str().expect("it has a status").to_owned()
}

#[tokio::test]
async fn operator_ignores_another_operators_ensemble_until_that_one_is_gone() {
    let mock = Mock::start().await;
    let (first, mut second) = (operator(&mock).await, operator(&mock).await);
    second.defaults.namespace = "team".to_owned();
    ensemble(&mock, json!({"replicas": 3}));
    assert!(pass(&mock, &first).await.1, "the first one makes the objects");
    assert_eq!(sole_operator(&mock), "True");
    mock.remove("/api/v1/namespaces/shop/services/zk-client");
    assert!(!pass(&mock, &second).await.1);
    assert!(pass(&mock, &first).await.1, "the first one goes on, and replies");
    assert_eq!(sole_operator(&mock), "False");
    let (pause, writes) = pass(&mock, &second).await;
    assert!(pause > Duration::from_secs(200) && !writes, "{pause:?}");
    // The second one sent another query a while ago, and got no reply.
    let mut resource = mock.object(ENSEMBLE).expect("the operator never deletes it");
    resource["status"]["operator"]["asked"] = json!("2026-01-01T00:00:00Z");
    mock.put(ENSEMBLE, resource);
    mock.remove("/api/v1/namespaces/shop/services/zk-client");
    // Its cache may still have the Service.
    crate::wait::until_async("the second one takes over", async || pass(&mock, &second).await.1).await;
    assert!(!pass(&mock, &first).await.1);
}
