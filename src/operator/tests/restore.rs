//! Tests of objects that outlive their ensemble, or are restored from a backup.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::timeout;

use super::mock::Mock;
use super::{ENSEMBLE, ensemble, operator};
use crate::object::INSTANCE;
use crate::runtime::controller::ReconcileContext;
use crate::runtime::reconcile::{self, ReconcileState};
use crate::status::condition;
use crate::validate::Defaults;

const IDENTITY: &str = "/api/v1/namespaces/shop/secrets/zk-identity";
const STATEFUL_SET: &str = "/apis/apps/v1/namespaces/shop/statefulsets/zk";

async fn pass(mock: &Mock, operator: &ReconcileContext) {
    let resource = mock.object(ENSEMBLE).expect("the operator never deletes it");
    let resource = serde_json::from_value(resource).expect("it is an ensemble");
    let (_, result) = reconcile::run(operator, &resource, ReconcileState::default()).await;
    result.expect("the API server takes every object");
}

/// Reconciles until `is_done`, since watches report changes with a delay.
async fn pass_until(mock: &Mock, operator: &ReconcileContext, is_done: impl Fn() -> bool) {
    let passes = async {
        while !is_done() {
            pass(mock, operator).await;
        }
    };
    timeout(Duration::from_secs(60), passes).await.expect("the passes come to an end");
}

/// Recreates the resource, and removes the owner of its objects, as after `kubectl delete --cascade=orphan` or
/// a restore by Velero.
fn replace_resource(mock: &Mock, spec: Value) {
    mock.remove(ENSEMBLE);
    for path in mock.paths() {
        let mut object = mock.object(&path).expect("it was listed");
        if object["metadata"]["ownerReferences"].is_array() {
            object["metadata"]["ownerReferences"] = json!(null);
            mock.put(&path, object);
        }
    }
    ensemble(mock, spec);
}

#[tokio::test]
async fn objects_without_a_controller_are_adopted_without_a_restart() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let spec = json!({"replicas": 3, "auth": {"clientSasl": "Optional"}});
    ensemble(&mock, spec.clone());
    pass(&mock, &operator).await;
    pass(&mock, &operator).await;

    let is_owned = |path: &String| {
        mock.object(path).is_some_and(|object| object["metadata"]["ownerReferences"].is_array())
    };
    let owned: Vec<String> = mock.paths().into_iter().filter(is_owned).collect();
    assert!(owned.len() >= 8, "{owned:?}");
    let template = |mock: &Mock| mock.object(STATEFUL_SET).expect("it stays")["spec"]["template"].clone();
    let before = template(&mock);

    replace_resource(&mock, spec);
    let uid = mock.object(ENSEMBLE).expect("it was created again")["metadata"]["uid"].clone();
    let is_adopted = |path: &String| {
        let object = mock.object(path).expect("nothing is deleted");
        object["metadata"]["ownerReferences"][0]["uid"] == uid
    };
    pass_until(&mock, &operator, || owned.iter().all(is_adopted)).await;

    let resource = mock.object(ENSEMBLE).expect("the operator never deletes it");
    assert_eq!(template(&mock), before);
    let status = serde_json::from_value(resource["status"].clone()).expect("the pass wrote it");
    assert_eq!(condition(&status, "SpecAccepted").map(|it| it.status.as_str()), Some("True"));
}

#[tokio::test]
async fn retained_objects_have_no_argo_cd_tracking_label() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    ensemble(&mock, json!({"replicas": 3}));
    pass(&mock, &operator).await;

    let labels = json!({"quorate.dev/ensemble": "zk", "quorate.dev/pool": "voters", INSTANCE: "zk"});
    let claim = "/api/v1/namespaces/shop/persistentvolumeclaims/data-zk-0";
    // The PVC as the StatefulSet controller creates it, and the Secret as an earlier operator created it.
    mock.put(
        claim,
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"labels": labels.clone()},
            "spec": {"resources": {"requests": {"storage": "10Gi"}}}, "status": {"phase": "Bound"},
        }),
    );
    let mut secret = mock.object(IDENTITY).expect("the pass created it");
    secret["metadata"]["labels"] = labels;
    mock.put(IDENTITY, secret);

    pass(&mock, &operator).await;
    for path in [claim, IDENTITY] {
        let labels = &mock.object(path).expect("it stays")["metadata"]["labels"];
        assert_eq!((&labels["quorate.dev/ensemble"], labels.get(INSTANCE)), (&json!("zk"), None), "{path}");
    }

    mock.take_requests();
    pass(&mock, &operator).await;
    let writes = mock.take_requests().into_iter().filter(|seen| seen.verb == "patch");
    let writes: Vec<_> = writes.filter(|seen| seen.path == claim || seen.path == IDENTITY).collect();
    assert_eq!(writes, [], "nothing is left to be done");
}

#[tokio::test]
async fn recreated_resource_keeps_its_digest() {
    let image = |tag: &str, digit: &str| format!("quorate:{tag}@sha256:{}", digit.repeat(64));
    let defaults = |version: &str, digit| Defaults {
        version: version.to_owned(),
        ..Defaults::of_image(&image(version, digit)).expect("it is valid")
    };
    let mock = Mock::start().await;
    let mut operator = operator(&mock).await;
    operator.defaults = defaults("0.6.0", "a");
    ensemble(&mock, json!({"replicas": 3}));
    pass(&mock, &operator).await;

    replace_resource(&mock, json!({"replicas": 3}));
    operator.defaults = defaults("0.7.0", "b");
    pass(&mock, &operator).await;
    let status = &mock.object(ENSEMBLE).expect("it stays")["status"];
    assert_eq!(status["effective"]["image"], image("0.6.0", "a"));
}

#[tokio::test]
async fn recreated_resource_keeps_its_version() {
    let mock = Mock::start().await;
    let mut operator = operator(&mock).await;
    ensemble(&mock, json!({"replicas": 3}));
    pass(&mock, &operator).await;
    replace_resource(&mock, json!({"replicas": 3}));
    operator.defaults = Defaults {
        version: "9.9.9".to_owned(),
        ..Defaults::of_image("quorate:9.9.9").expect("it has a tag")
    };
    pass(&mock, &operator).await;
    let set = mock.object(STATEFUL_SET).expect("it stays");
    assert_eq!(set["spec"]["template"]["spec"]["containers"][0]["image"], "quorate:0.1.0");
    let pinned = &mock.object(ENSEMBLE).expect("it stays")["status"]["effective"]["pinned"];
    assert_eq!(pinned["image"], "quorate:0.1.0");
}
