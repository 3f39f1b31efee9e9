//! Tests of scheduled backups with a mocked API server.

use serde_json::{Value, json};

use super::mock::Mock;
use super::{ENSEMBLE, assert_allowed, ensemble, operator};
use crate::identity::Identity;
use crate::reconcile::{self, ReconcileState};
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
    assert_eq!(condition(&mock, spec.clone()).await.expect("there is a schedule")["status"], "True");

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

    // The last backup was due after the last good one.
    let mut failed = job;
    failed["status"] =
        json!({"lastSuccessfulTime": "2026-12-23T03:00:09Z", "lastScheduleTime": "2026-12-24T03:00:00Z"});
    mock.put(JOB, failed);
    let condition_of_failure = condition(&mock, spec).await.expect("there is a schedule");
    assert_eq!(condition_of_failure["status"], "False");
    let message = condition_of_failure["message"].as_str().expect("a text");
    assert!(message.contains("2026-12-23T03:00:09Z"), "{message}");

    assert_eq!(condition(&mock, json!({"replicas": 3})).await, None);
    assert_eq!(mock.object(JOB), None, "a job without a schedule");
}
