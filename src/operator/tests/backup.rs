//! Tests of scheduled backups with a mocked API server.

use serde_json::{Value, json};

use super::mock::Mock;
use super::{ENSEMBLE, assert_allowed, ensemble, operator};
use crate::identity::Identity;
use crate::runtime::reconcile::{self, ReconcileState};
use crate::security::backup_token;

const JOB: &str = "/apis/batch/v1/namespaces/shop/cronjobs/zk-backup";
const SECRET: &str = "/api/v1/namespaces/shop/secrets/zk-backup";

/// Reconciles the ensemble twice, and returns the condition `BackupHealthy`.
async fn condition(mock: &Mock, spec: Value) -> Option<Value> {
    let operator = operator(mock).await;
    let resource = ensemble(mock, spec);
    for _ in 0..2 {
        let (_, done) = reconcile::run(&operator, &resource, ReconcileState::default()).await;
        done.expect("the API server takes every object");
    }
    assert_allowed(mock);
    let status = mock.object(ENSEMBLE).expect("the operator never deletes it")["status"].clone();
    let conditions = status["conditions"].as_array().expect("there are conditions").clone();
    conditions.into_iter().find(|condition| condition["type"] == "BackupHealthy")
}

#[tokio::test]
async fn backup_schedule_creates_a_job_with_a_snapshot_only_credential() {
    let mock = Mock::start().await;
    let to = json!({"s3": {"url": "s3://backups/zk", "credentialsSecret": "aws", "endpoint": "http://store:8333"}});
    let spec = json!({"replicas": 3, "backup": {"schedule": "0 3 * * *", "to": to}});
    assert_eq!(condition(&mock, spec.clone()).await.expect("there is a schedule")["reason"], "NoBackupYet");

    let job = mock.object(JOB).expect("it was created");
    let pod = &job["spec"]["jobTemplate"]["spec"]["template"];
    assert_eq!(pod["metadata"]["labels"].get("quorate.dev/ensemble"), None, "it is no member");
    let arguments: Vec<&str> = pod["spec"]["containers"][0]["args"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    assert_eq!(arguments[..3], ["snapshot", "save", "s3://backups/zk"]);
    assert!(arguments[3].contains("zk-2.zk-peers.shop.svc.cluster.local:8080"), "{arguments:?}");
    let secret = mock.object(SECRET).expect("it was created after the job");
    assert_eq!(secret["metadata"]["ownerReferences"][0]["uid"], job["metadata"]["uid"]);
    let read = |path: &str| serde_json::from_value(mock.object(path).expect("a Secret")["data"].clone());
    let data = |path: &str| read(path).expect("data in base64");
    let identity =
        Identity::parse(&data("/api/v1/namespaces/shop/secrets/zk-identity")).expect("an identity");
    assert_eq!(data(SECRET)["token"].0, backup_token(&identity.admin_token).into_bytes());

    // A Job of the CronJob, whose pod lacks its Secret.
    let labels = json!({"quorate.dev/backup-of": "zk", "batch.kubernetes.io/job-name": "zk-backup-1"});
    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": "zk-backup", "uid": job["metadata"]["uid"]});
    let mut run = job["spec"]["jobTemplate"].clone();
    run["metadata"]["ownerReferences"] = json!([owner]);
    (run["apiVersion"], run["kind"]) = (json!("batch/v1"), json!("Job"));
    mock.put("/apis/batch/v1/namespaces/shop/jobs/zk-backup-1", run);
    let waiting = json!({"reason": "CreateContainerConfigError", "message": "secret \"aws\" not found"});
    let status = json!({"containerStatuses": [{"name": "backup", "state": {"waiting": waiting}}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"labels": labels}, "status": status});
    mock.put("/api/v1/namespaces/shop/pods/zk-backup-1-x", pod);
    let stuck = condition(&mock, spec).await.expect("there is a schedule");
    assert_eq!(stuck["reason"], "JobCannotStart");
    assert!(
        stuck["message"].as_str().is_some_and(|text| text.ends_with("secret \"aws\" not found")),
        "{stuck}"
    );

    assert_eq!(condition(&mock, json!({"replicas": 3})).await, None);
    assert_eq!(mock.object(JOB), None, "a job without a schedule");
}

#[tokio::test]
async fn backup_pod_takes_labels_account_and_overrides_from_the_spec() {
    let mock = Mock::start().await;
    let overrides = json!({"spec": {"securityContext": {"runAsUser": 7}, "containers": [{"name": "server", "image": "x"}]}});
    let pod = json!({"labels": {"team": "a"}, "annotations": {"mesh": "off"}, "serviceAccountName": "members", "overrides": overrides});
    let to = json!({"azure": {"url": "az://backups/zk", "account": "shop"}});
    let backup =
        json!({"schedule": "@daily", "to": to, "podOverrides": {"spec": {"serviceAccountName": "backups"}}});
    condition(&mock, json!({"pod": pod, "backup": backup})).await;

    let job = mock.object(JOB).expect("it was created");
    let pod = &job["spec"]["jobTemplate"]["spec"]["template"];
    assert_eq!(
        (&pod["metadata"]["labels"]["team"], &pod["metadata"]["annotations"]["mesh"]),
        (&json!("a"), &json!("off"))
    );
    assert_eq!(
        (&pod["spec"]["serviceAccountName"], &pod["spec"]["securityContext"]["runAsUser"]),
        (&json!("backups"), &json!(7))
    );
    let [container] = &pod["spec"]["containers"].as_array().expect("a list")[..] else { panic!("{pod}") };
    assert_eq!((&container["env"][0]["value"], container.get("envFrom")), (&json!("shop"), None));
}

#[tokio::test]
async fn members_in_an_application_get_a_service_account_for_backups() {
    let mock = Mock::start().await;
    let backup = json!({"schedule": "@daily", "to": {"gcs": {"url": "gs://backups/zk"}}});
    condition(&mock, json!({"deployment": {"mode": "Sidecar", "statefulSet": "shop"}, "backup": backup}))
        .await;
    assert!(mock.object("/api/v1/namespaces/shop/serviceaccounts/zk-server").is_some());
}

#[tokio::test]
async fn azure_workload_identity_label_is_set_without_credentials() {
    let label = "azure.workload.identity/use";
    for (secret, labels, expected) in [
        (None, json!({}), json!("true")),
        (None, json!({label: "false"}), json!("false")),
        (Some("key"), json!({}), Value::Null),
    ] {
        let mock = Mock::start().await;
        let store =
            json!({"azure": {"url": "az://backups/zk", "account": "shop", "credentialsSecret": secret}});
        let backup = json!({"schedule": "@daily", "to": store});
        let spec =
            json!({"pod": {"labels": labels}, "backup": backup, "bootstrap": {"restore": {"from": store}}});
        condition(&mock, spec).await;

        let job = mock.object(JOB).expect("it was created")["spec"]["jobTemplate"].take();
        let set = mock.object("/apis/apps/v1/namespaces/shop/statefulsets/zk").expect("it was created");
        for owner in [job, set] {
            assert_eq!(owner["spec"]["template"]["metadata"]["labels"][label], expected, "{owner}");
        }
    }
}

#[tokio::test]
async fn limit_in_pod_overrides_replaces_the_default_request() {
    let mock = Mock::start().await;
    let limits = json!({"memory": "128Mi"});
    let overrides = json!({"spec": {"containers": [{"name": "backup", "resources": {"limits": limits}}]}});
    let backup =
        json!({"schedule": "@daily", "to": {"volume": {"claimName": "b"}}, "podOverrides": overrides});
    condition(&mock, json!({"backup": backup})).await;

    let job = mock.object(JOB).expect("it was created");
    let container = &job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(container["resources"], json!({"requests": {"cpu": "100m"}, "limits": limits}));
}
