//! Tests that sidecars and backups follow the members, whatever the spec says.

use serde_json::{Value, json};

use super::{MEMBER, application, created, pod};
use crate::runtime::reconcile::{self, ReconcileState};
use crate::tests::mock::Mock;
use crate::tests::{ENSEMBLE, assert_allowed, ensemble, operator};

const SIDECAR: &str = "quorate.dev/inject";
const MEMBERS: &str = "/apis/apps/v1/namespaces/shop/statefulsets/zk";

/// Replaces the spec by one with backups, keeps the status, and reconciles.
async fn apply(mock: &Mock, mut spec: Value) {
    spec["backup"] = json!({"schedule": "@daily", "to": {"volume": {"claimName": "backups"}}});
    let mut resource = mock.object(ENSEMBLE).unwrap_or_else(|| json!(ensemble(mock, json!({}))));
    resource["spec"] = spec;
    let resource = serde_json::from_value(mock.put(ENSEMBLE, resource)).expect("it is an ensemble");
    let operator = operator(mock).await;
    for _ in 0..3 {
        let (_, result) = reconcile::run(&operator, &resource, ReconcileState::default()).await;
        result.expect("the API server takes every object");
    }
}

/// Removes the bootstrap token, as the operator does once the members have served.
fn finish_bootstrap(mock: &Mock) {
    let path = "/api/v1/namespaces/shop/secrets/zk-identity";
    let mut secret = mock.object(path).expect("it was created");
    secret["data"].as_object_mut().and_then(|data| data.remove("bootstrapToken")).expect("it is new");
    mock.put(path, secret);
}

/// Returns a new pod with a sidecar, and the pod of a backup.
async fn followers(mock: &Mock) -> [Value; 2] {
    let mut schedule =
        mock.object("/apis/batch/v1/namespaces/shop/cronjobs/zk-backup").expect("it was created");
    let application = created(mock, pod("web", SIDECAR)).await.expect("the members have a template");
    [application, schedule["spec"]["jobTemplate"]["spec"]["template"].take()]
}

/// Returns specs that are refused, stalled and invalid.
fn bad_specs() -> [Value; 6] {
    [
        json!({"version": "0.20.0"}),
        json!({"image": {"tag": "typo", "pullPolicy": "Never", "pullSecrets": ["typo"]}}),
        json!({"tls": {"issuer": {"type": "Secret", "secretName": "typo"}}}),
        json!({"resources": {"requests": {"memory": "512Gi"}}, "pod": {"nodeSelector": {"disk": "typo"}}}),
        json!({"auth": {"clientSasl": "Required"}}),
        json!({"image": {"tag": "typo"}, "tls": {"renewBefore": "9999h"}}),
    ]
}

#[tokio::test]
async fn sidecar_is_the_same_before_and_after_the_first_reconcile() {
    for (tls, address, has_certificate) in [
        (json!({}), "--ensemble=zk-client.shop.svc:2181", true),
        (json!({"client": "Required"}), "--ensemble=tls://zk-client.shop.svc:2281", true),
        (json!({"client": "Disabled", "quorum": "Disabled"}), "--ensemble=zk-client.shop.svc:2181", false),
    ] {
        let mock = Mock::start().await;
        ensemble(&mock, json!({"tls": tls}));
        let early =
            created(&mock, pod("web", SIDECAR)).await.expect("the spec says what the members will run");
        assert_eq!(early["spec"]["initContainers"][0]["args"][1], address);
        assert_eq!(early["spec"]["volumes"].to_string().contains("zk-guest"), has_certificate);

        apply(&mock, json!({"tls": tls})).await;
        assert_eq!(followers(&mock).await[0], early);
        assert_allowed(&mock);
    }
}

#[tokio::test]
async fn sidecar_uses_tls_once_the_client_service_has_no_plain_port() {
    let mock = Mock::start().await;
    apply(&mock, json!({})).await;
    apply(&mock, json!({"tls": {"client": "Required"}})).await;
    let [application, _] = followers(&mock).await;
    assert_eq!(
        application["spec"]["initContainers"][0]["args"][1],
        "--ensemble=tls://zk-client.shop.svc:2281"
    );
}

#[tokio::test]
async fn sidecar_is_rejected_while_the_first_template_is_unknown() {
    let mock = Mock::start().await;
    ensemble(&mock, json!({"tls": {"renewBefore": "9999h"}}));
    let refusal = created(&mock, pod("web", SIDECAR)).await.expect_err("no member will run");
    assert!(refusal.contains("is invalid: spec.tls.renewBefore"), "{refusal}");

    // The resource is recreated without the version that its Secret has pinned.
    apply(&mock, json!({"version": "0.6.0"})).await;
    mock.remove(MEMBERS);
    ensemble(&mock, json!({}));
    let refusal = created(&mock, pod("web", SIDECAR)).await.expect_err("the spec has another version");
    assert!(refusal.contains("retries by itself"), "{refusal}");
}

#[tokio::test]
async fn bad_spec_reaches_neither_sidecars_nor_backups() {
    let mock = Mock::start().await;
    apply(&mock, json!({"version": "0.6.0"})).await;
    finish_bootstrap(&mock);
    let before = followers(&mock).await;
    assert_eq!(before[0]["spec"]["initContainers"][0]["image"], "quorate:0.6.0");
    assert_eq!(before[0]["metadata"]["annotations"]["quorate.dev/injected"], "0.6.0");
    assert_eq!(before[1]["spec"]["containers"][0]["image"], "quorate:0.6.0");
    for spec in bad_specs() {
        apply(&mock, spec.clone()).await;
        assert_eq!(followers(&mock).await, before, "{spec}");
    }
}

#[tokio::test]
async fn bad_spec_of_injected_members_reaches_neither_sidecars_nor_backups() {
    let mock = Mock::start().await;
    let deployment = json!({"mode": "Sidecar", "statefulSet": "shop"});
    application(&mock, "Parallel");
    apply(&mock, json!({"deployment": deployment})).await;
    let member = async || created(&mock, pod("shop-0", MEMBER)).await.expect("the members have a template");
    mock.put("/api/v1/namespaces/shop/pods/shop-0", member().await);
    finish_bootstrap(&mock);

    let before = followers(&mock).await;
    for mut spec in bad_specs() {
        spec["deployment"] = deployment.clone();
        apply(&mock, spec.clone()).await;
        assert_eq!(followers(&mock).await, before, "{spec}");
        member().await;
    }

    // New members do get a new image, since that is its rollout.
    apply(&mock, json!({"deployment": deployment, "image": {"tag": "next"}})).await;
    assert_eq!(member().await["spec"]["initContainers"][0]["image"], "quorate:next");
}

#[tokio::test]
async fn status_has_the_command_that_replaces_pods_without_members() {
    let mock = Mock::start().await;
    let set = application(&mock, "Parallel");
    for (name, owner) in [
        ("shop-0", &set["metadata"]["uid"]),
        ("shop-1", &json!("other")),
        ("shop-2", &set["metadata"]["uid"]),
    ] {
        let mut pod = pod(name, MEMBER);
        pod["metadata"]["ownerReferences"][0]["uid"] = owner.clone();
        mock.put(&format!("/api/v1/namespaces/shop/pods/{name}"), pod);
    }
    apply(&mock, json!({"deployment": {"mode": "Sidecar", "statefulSet": "shop"}})).await;
    let status = mock.object(ENSEMBLE).expect("the operator never deletes it")["status"].to_string();
    assert!(status.contains("kubectl delete pod -n shop shop-0 shop-2"), "{status}");
}

#[tokio::test]
async fn default_requests_yield_to_a_later_limit_range_without_a_restart() {
    let mock = Mock::start().await;
    let template = || mock.object(MEMBERS).expect("it was created")["spec"]["template"].take();
    let requests = |pod: &Value, list: &str| pod["spec"][list][0]["resources"]["requests"].clone();
    apply(&mock, json!({})).await;
    let before = template();
    assert_eq!(requests(&before, "containers")["memory"], "256Mi");

    let limits = json!([{"type": "Container", "default": {"cpu": "100m", "memory": "48Mi"}}]);
    let range = json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": {}, "spec": {"limits": limits}});
    mock.put("/api/v1/namespaces/shop/limitranges/small", range);
    apply(&mock, json!({})).await;
    let [application, backup] = followers(&mock).await;
    assert_eq!(template()["metadata"], before["metadata"]);
    assert_eq!(requests(&template(), "containers"), json!({"cpu": "100m"}));
    assert_eq!(requests(&backup, "containers"), json!({"cpu": "100m"}));
    assert_eq!(requests(&application, "initContainers"), json!({"cpu": "20m"}));

    apply(&mock, json!({"resources": {"requests": {"memory": "256Mi"}}})).await;
    assert_eq!(
        requests(&followers(&mock).await[1], "containers")["memory"],
        "256Mi",
        "the user's request stays"
    );
}

#[tokio::test]
async fn sidecar_enforces_tenants_without_their_passwords() {
    for enabled in [false, true] {
        let mock = Mock::start().await;
        apply(&mock, json!({"version": "0.6.0", "tenants": {"enabled": enabled}})).await;
        let [application, backup] = followers(&mock).await.map(|pod| pod.to_string());
        assert_eq!(application.contains("quorate.tenants=true"), enabled);
        assert!(!application.contains("-users") && !backup.contains("-users"));
    }
}

#[tokio::test]
async fn member_in_an_application_starts_without_the_secret_of_the_tenants() {
    let mock = Mock::start().await;
    application(&mock, "Parallel");
    let deployment = json!({"mode": "Sidecar", "statefulSet": "shop"});
    apply(&mock, json!({"version": "0.6.0", "deployment": deployment, "tenants": {"enabled": true}})).await;
    assert!(mock.take_requests().iter().all(|request| !request.path.contains("tenant-users")));

    let pod = created(&mock, pod("shop-1", MEMBER)).await.expect("the members have a template");
    let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    let users = volumes.find(|volume| volume["secret"]["secretName"] == "zk-tenant-users");
    assert_eq!(users.expect("the member mounts it")["secret"]["optional"], true);
    assert!(pod["spec"]["containers"][0]["volumeMounts"].is_null());
}
