//! Tests of admission requests with a mocked API server.

mod following;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::{admission, member};
use crate::desired_state::FsGroup;
use crate::observe::pod_summary;
use crate::runtime::reconcile::{self, ReconcileState};
use crate::tests::mock::Mock;
use crate::tests::{ENSEMBLE, assert_allowed, ensemble, operator};
use crate::validate::{Defaults, validate};

const SET: &str = "/apis/apps/v1/namespaces/shop/statefulsets/shop";

/// The application `shop`, whose pods get members of the ensemble `zk`.
fn application(mock: &Mock, policy: &str) -> Value {
    let template = json!({"metadata": {"labels": {"quorate.dev/inject-member": "zk"}}});
    let spec = json!({"replicas": 3, "podManagementPolicy": policy, "template": template});
    mock.put(SET, json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {}, "spec": spec}))
}

fn pod(name: &str, label: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": name, "namespace": "shop", "labels": {label: "zk"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "shop", "uid": "1", "controller": true}],
        },
        "spec": {"containers": [{"name": "shop", "image": "shop"}], "volumes": [{"name": "data", "emptyDir": {}}]},
    })
}

/// Returns a new object with the patch of the webhook, or the rejection.
async fn created(mock: &Mock, object: Value) -> Result<Value, String> {
    created_by(mock, &operator(mock).await.defaults, object).await
}

async fn created_by(mock: &Mock, defaults: &Defaults, mut object: Value) -> Result<Value, String> {
    let request = json!({"uid": "1", "operation": "CREATE", "namespace": "shop", "object": object});
    let response = replied(mock, defaults, request).await?;
    let patch = response["patch"].as_str().unwrap_or_default();
    let bytes: k8s_openapi::ByteString = serde_json::from_value(json!(patch)).expect("a patch is base64");
    let patch: Vec<Value> = serde_json::from_slice(&bytes.0).expect("a patch is JSON");
    for change in patch {
        let path = change["path"].as_str().expect("a change has a path").trim_start_matches('/').to_owned();
        let (parent, field) =
            path.split_once('/').map_or(("", path.as_str()), |(parent, field)| (parent, field));
        let parent = if parent.is_empty() { &mut object } else { &mut object[parent] };
        parent[field] = change["value"].clone();
    }
    Ok(object)
}

async fn replied(mock: &Mock, defaults: &Defaults, request: Value) -> Result<Value, String> {
    let reply = admission::review(&json!({"request": request}), &mock.client(), defaults).await;
    let response = reply["response"].clone();
    match response["allowed"].as_bool() {
        Some(true) => Ok(response),
        _ => Err(response["status"]["message"].as_str().unwrap_or_default().to_owned()),
    }
}

const MEMBER: &str = "quorate.dev/inject-member";

#[tokio::test]
async fn member_is_injected_from_the_reconciled_template() {
    let mock = Mock::start().await;
    let operator = operator(&mock).await;
    let deployment = json!({"mode": "Sidecar", "statefulSet": "shop"});
    let image = json!({"pullSecrets": ["registry"]});
    let resource = ensemble(&mock, json!({"replicas": 3, "deployment": deployment, "image": image}));
    let before = application(&mock, "Parallel");

    let early = created(&mock, pod("shop-1", MEMBER)).await.expect_err("there is no template yet");
    assert!(early.contains("retries by itself"), "{early}");

    for _ in 0..3 {
        reconcile::run(&operator, &resource, ReconcileState::default())
            .await
            .1
            .expect("the API server takes every object");
    }
    assert_eq!(mock.object(SET), Some(before), "the application's StatefulSet stays as it is");
    assert_eq!(mock.object("/apis/apps/v1/namespaces/shop/statefulsets/zk"), None);
    for claim in ["data-zk-member-0", "data-zk-member-2"] {
        assert!(mock.object(&format!("/api/v1/namespaces/shop/persistentvolumeclaims/{claim}")).is_some());
    }

    let made = created(&mock, pod("shop-1", MEMBER)).await.expect("it has room for a member");
    let member = &made["spec"]["initContainers"][0];
    assert_eq!((&member["name"], &member["restartPolicy"]), (&json!("quorate-member"), &json!("Always")));
    assert_eq!(made["spec"]["imagePullSecrets"], json!([{"name": "registry"}]));
    let volumes = made["spec"]["volumes"].as_array().expect("it has volumes");
    assert!(volumes.contains(&json!({"name": "data", "emptyDir": {}})), "the application's own stays");
    let claim = json!({"claimName": "data-zk-member-1"});
    assert!(volumes.iter().any(|volume| volume["persistentVolumeClaim"] == claim), "{volumes:?}");

    // The operator recognizes the injected member in the pod.
    let made: Pod = serde_json::from_value(made).expect("it is a pod");
    let desired = validate(&resource, &operator.defaults).expect("the spec is valid");
    let fact = pod_summary::summary(&desired, &made).expect("it is a pod of the ensemble");
    assert_eq!((fact.ordinal, fact.has_certificates, fact.secure_client), (1, true, Some(2281)));
    assert!(fact.settings.starts_with("live-") && !fact.template_hash.is_empty(), "{fact:?}");

    // A support bundle contains no part of the application.
    let shown = serde_json::to_value(member::without_application(made)).expect("pods serialize to JSON");
    assert_eq!(shown["spec"]["containers"], json!([]));
    assert!(!shown["spec"]["volumes"].to_string().contains("emptyDir"), "{shown}");
    assert_allowed(&mock);
}

#[tokio::test]
async fn pod_that_cannot_be_injected_is_rejected_with_a_remedy() {
    let mock = Mock::start().await;
    ensemble(&mock, json!({"deployment": {"mode": "Sidecar", "statefulSet": "shop"}}));
    application(&mock, "OrderedReady");
    let refusal =
        async |name: &str, label: &str| created(&mock, pod(name, label)).await.expect_err("it can have none");
    assert!(refusal("shop-0", MEMBER).await.contains("podManagementPolicy: Parallel"));
    assert!(refusal("other-0", MEMBER).await.contains("use the label quorate.dev/inject "));
    assert!(refusal("shop-9", MEMBER).await.contains("scale StatefulSet shop to 9"));
    ensemble(&mock, json!({}));
    assert!(refusal("shop-0", MEMBER).await.contains("have their own pods"));
    mock.set_minor("28");
    for label in [MEMBER, "quorate.dev/inject"] {
        let refusal = refusal("shop-0", label).await;
        assert!(refusal.contains("sidecars need Kubernetes 1.29, but this cluster has 1.28"), "{refusal}");
    }
}

#[tokio::test]
async fn sidecar_is_injected_into_a_root_pod_under_a_resource_quota() {
    let mock = Mock::start().await;
    let mut resource = json!({"spec": {"image": {"pullSecrets": ["registry"]}}});
    resource["metadata"]["annotations"] = json!({"quorate.dev/inject-limits": "cpu=1,memory=512Mi"});
    mock.put(ENSEMBLE, resource);
    let mut pod = pod("shop-0", "quorate.dev/inject");
    pod["spec"]["securityContext"] = json!({"runAsUser": 0});
    pod["metadata"]["annotations"] = json!({"quorate.dev/inject-requests": "memory=256Mi"});
    let made = created(&mock, pod.clone()).await.expect("it has room for a sidecar");
    let sidecar = &made["spec"]["initContainers"][0];
    assert_eq!(sidecar["securityContext"]["runAsUser"], 65532);
    assert_eq!(sidecar["resources"]["requests"], json!({"cpu": "20m", "memory": "256Mi"}));
    assert_eq!(sidecar["resources"]["limits"], json!({"cpu": "1", "memory": "512Mi"}));
    assert_eq!(made["spec"]["imagePullSecrets"], json!([{"name": "registry"}]));
    let evictable = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
    assert_eq!(made["metadata"]["annotations"][evictable], "quorate-sidecar");
    pod["spec"]["securityContext"] = json!("root");
    let refusal = created(&mock, pod).await.expect_err("it is no pod");
    assert!(refusal.contains("expected a pod"), "{refusal}");
}

#[tokio::test]
async fn injected_containers_have_a_seccomp_profile_except_on_openshift() {
    for (volume_group, profile) in
        [(FsGroup::FromImage, json!({"type": "RuntimeDefault"})), (FsGroup::Platform, Value::Null)]
    {
        let mock = Mock::start().await;
        let mut operator = operator(&mock).await;
        operator.defaults.volume_group = volume_group;
        let resource = ensemble(&mock, json!({"deployment": {"mode": "Sidecar", "statefulSet": "shop"}}));
        application(&mock, "Parallel");
        for _ in 0..3 {
            reconcile::run(&operator, &resource, ReconcileState::default()).await.1.expect("it reconciles");
        }
        let spec = json!({"ensemble": {"name": "zk"}, "quota": {"nodes": 1, "bytes": "1Mi"}});
        let tenant = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationTenant", "metadata": {}, "spec": spec});
        mock.put("/apis/quorate.dev/v1alpha1/namespaces/shop/coordinationtenants/zk", tenant);

        for label in [MEMBER, "quorate.dev/inject", "quorate.dev/inject-tenant"] {
            let made = created_by(&mock, &operator.defaults, pod("shop-0", label)).await.expect(label);
            assert_eq!(
                made["spec"]["initContainers"][0]["securityContext"]["seccompProfile"], profile,
                "{label}"
            );
        }
    }
}

#[tokio::test]
async fn scale_down_of_voting_pods_is_rejected() {
    let mock = Mock::start().await;
    ensemble(&mock, json!({"replicas": 5, "deployment": {"mode": "Sidecar", "statefulSet": "shop"}}));
    let mut resource = mock.object(ENSEMBLE).expect("it was just put there");
    let member = |id: i64| json!({"id": id, "voting": id <= 4});
    resource["status"] = json!({"members": (1..=5).map(member).collect::<Vec<_>>()});
    mock.put(ENSEMBLE, resource);

    let scaled = async |set: &str, replicas: u32| {
        let spec = |replicas: u32| json!({"spec": {"replicas": replicas}});
        let request = json!({
            "uid": "1", "operation": "UPDATE", "namespace": "shop", "name": set, "subResource": "scale",
            "resource": {"group": "apps", "version": "v1", "resource": "statefulsets"},
            "object": spec(replicas), "oldObject": spec(5),
        });
        replied(&mock, &operator(&mock).await.defaults, request).await.map(drop)
    };

    let refusal = scaled("shop", 3).await.expect_err("server 4 has a vote");
    assert!(
        refusal.contains("pods shop-3 have") && refusal.contains("kubectl scale ens/zk --replicas=3"),
        "{refusal}"
    );
    for (set, replicas) in [("shop", 4), ("shop", 0), ("shop", 7), ("other", 1)] {
        assert_eq!(scaled(set, replicas).await, Ok(()), "{set} to {replicas}");
    }
}

#[tokio::test]
async fn sidecar_is_rejected_if_it_cannot_enforce_client_authentication() {
    let mock = Mock::start().await;
    for (auth, scheme) in [
        (json!({"clientSasl": "Required"}), "sasl"),
        (json!({"clientSasl": "Optional", "enforceSchemes": ["sasl", "x509"]}), "sasl or x509"),
    ] {
        ensemble(&mock, json!({"auth": auth}));
        let refusal = created(&mock, pod("shop-0", "quorate.dev/inject")).await.expect_err("it is no use");
        assert!(refusal.contains(&format!("authenticate by {scheme}, which")), "{refusal}");
        assert!(refusal.contains("connect to zk-client"), "{refusal}");
    }
    let settings = json!({"additional": {"enforce.auth.enabled": "true", "enforce.auth.schemes": "x509"}});
    ensemble(&mock, json!({"config": settings}));
    created(&mock, pod("shop-0", "quorate.dev/inject")).await.expect_err("settings of the user count, too");
    for auth in [json!({"enforceSchemes": ["x509", "digest"]}), json!({"clientSasl": "Optional"})] {
        ensemble(&mock, json!({"auth": auth}));
        created(&mock, pod("shop-0", "quorate.dev/inject")).await.expect("a sidecar checks digest");
    }
}

#[tokio::test]
async fn metrics_port_avoids_the_ports_of_the_application() {
    let mock = Mock::start().await;
    ensemble(&mock, json!({}));
    let ports = async |annotation: Option<&str>, field: &str, value: Value| {
        let mut pod = pod("shop-0", "quorate.dev/inject");
        pod["metadata"]["annotations"] =
            json!(annotation.map(|port| json!({"quorate.dev/inject-metrics-port": port})));
        pod["spec"][field] = value;
        let sidecar = created(&mock, pod).await?["spec"]["initContainers"][0].take();
        let metrics = &sidecar["ports"][0]["containerPort"];
        assert_eq!(sidecar["args"].to_string().contains(&format!("httpPort={metrics}")), !metrics.is_null());
        Ok::<_, String>(json!([metrics, sidecar["startupProbe"]["httpGet"]["port"]]))
    };
    let with_port =
        |port: u16| json!([{"name": "shop", "ports": [{"name": "metrics", "containerPort": port}]}]);

    for (annotation, taken, expected) in [
        (None, 7000, json!([2179, 2180])),
        (None, 2179, json!([2182, 2180])),
        (Some("2180"), 7000, json!([2180, 2182])),
        (Some("none"), 7000, json!([null, 2180])),
    ] {
        assert_eq!(ports(annotation, "containers", with_port(taken)).await, Ok(expected));
    }
    assert_eq!(ports(None, "hostNetwork", json!(true)).await, Ok(json!([null, 2180])));
    for annotation in ["7000", "2181", "0", "65536", "many"] {
        let refusal =
            ports(Some(annotation), "containers", with_port(7000)).await.expect_err("the port is unusable");
        assert!(refusal.contains("quorate.dev/inject-metrics-port"), "{refusal}");
    }
}

#[tokio::test]
async fn tenant_gets_a_relay_with_its_secret_and_path() {
    const LABEL: &str = "quorate.dev/inject-tenant";
    let mock = Mock::start().await;
    let rejection = created(&mock, pod("web", LABEL)).await.expect_err("there is no tenant");
    assert!(rejection.contains("no CoordinationTenant zk in the namespace shop"), "{rejection}");

    let spec = json!({"ensemble": {"name": "main", "namespace": "coord"}, "path": "/a$(B)", "quota": {"nodes": 1, "bytes": "1Mi"}});
    let tenant = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "CoordinationTenant", "metadata": {}, "spec": spec});
    mock.put("/apis/quorate.dev/v1alpha1/namespaces/shop/coordinationtenants/zk", tenant);
    mock.take_requests();
    let injected = created(&mock, pod("web", LABEL)).await.expect("the tenant exists");
    assert_allowed(&mock);

    let spec = &injected["spec"];
    let arguments = [
        "sidecar",
        "--bundle=/etc/quorate/tenant",
        "--listen=127.0.0.1:2181",
        "--probe-port=2180",
        "--metrics-port=2179",
    ];
    assert_eq!(spec["initContainers"][0]["args"], json!(arguments));
    assert_eq!(spec["volumes"][1]["secret"]["secretName"], "zk-zookeeper");
    let application = json!({"name": "shop", "image": "shop", "env": [{"name": "ZOOKEEPER_CONNECT", "value": "127.0.0.1:2181/a$$(B)"}]});
    assert_eq!(spec["containers"], json!([application]), "only the sidecar mounts the Secret");

    let (mut on_host, mut twice) = (pod("web", LABEL), pod("web", LABEL));
    on_host["spec"]["hostNetwork"] = json!(true);
    twice["metadata"]["labels"][super::INJECT] = json!("main");
    for (pod, reason) in [(on_host, "with hostNetwork"), (twice, "remove one of the two")] {
        let rejection = created(&mock, pod).await.expect_err(reason);
        assert!(rejection.contains(reason), "{rejection}");
    }
}
