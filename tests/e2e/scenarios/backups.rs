//! Scenarios of scheduled backups, to a bucket of SeaweedFS and to a volume, and of restoring one.
//!
//! Invariants:
//! * backups are taken while clients write.
//!
//! See also: the same store without Kubernetes (`tests/system/backups`).

use std::time::{Duration, Instant};

use anyhow::ensure;
use zookeeper_client::{Acls, Client, CreateMode, Error};

use crate::scenarios::plugin::plugin;
use crate::scenarios::sizes::delete_with_data;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, address};
use crate::support::checker::Checker;
use crate::support::cluster::{
    apply, client_address, condition, ensemble, json, kubectl, patch, run, settled, until, wait,
};
use crate::support::report::{Disruption, Report};

/// The store with its credentials, and a volume for other backups.
pub const STORE: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: store}
stringData:
  s3.json: '{"identities": [{"name": "main", "credentials": [{"accessKey": "main", "secretKey": "secret"}], "actions": ["Admin"]}]}'
  AWS_ACCESS_KEY_ID: main
  AWS_SECRET_ACCESS_KEY: secret
---
apiVersion: v1
kind: Service
metadata: {name: store}
spec: {selector: {app: store}, ports: [{port: 8333}]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: store, labels: {app: store}}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: store, secret: {secretName: store}}]
  containers:
  - name: store
    image: seaweedfs:e2e
    args: [server, -s3, -dir=/tmp, -s3.config=/store/s3.json, -master.volumeSizeLimitMB=64, -volume.max=20]
    volumeMounts: [{name: store, mountPath: /store}]
    readinessProbe: {tcpSocket: {port: 8333}, periodSeconds: 1}
"#;

/// Fields of the spec for the bucket, without the URL.
pub const BUCKET: &str = "endpoint: 'http://store:8333', credentialsSecret: store";

/// Returns the patch that changes the credentials of the ensemble, and not those that the store accepts.
fn secret_key(key: &str) -> String {
    format!(r#"{{"stringData": {{"AWS_SECRET_ACCESS_KEY": "{key}"}}}}"#)
}

/// Starts the store, and waits until it has a bucket.
pub async fn start_store(namespace: &str) -> anyhow::Result<()> {
    apply(namespace, STORE).await?;
    wait(namespace, "pod/store", "condition=Ready", CHANGE_TIMEOUT).await?;
    let exec = ["--namespace", namespace, "exec", "-i", "store", "--", "/usr/local/bin/weed", "shell"];
    let created = || async {
        let output = run("kubectl", &exec, "s3.bucket.create -name backups\ns3.bucket.list\n").await;
        Ok(output.is_ok_and(|output| output.contains("backups")).then_some(()))
    };
    until("the store has a bucket", CHANGE_TIMEOUT, created).await
}

/// Backups go to the bucket by a schedule, and to a volume after a change of the spec. A failure is reported.
pub async fn scheduled(namespace: &str, report: &Report) -> anyhow::Result<()> {
    start_store(namespace).await?;
    let to = format!("{{s3: {{url: 's3://backups/main', {BUCKET}}}}}");
    let backup = format!("backup: {{schedule: '* * * * *', retain: 2, to: {to}}}");
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}, {backup}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;

    let healthy = |status: &'static str| async move {
        Ok((condition(namespace, "BackupHealthy").await?.0 == status).then_some(()))
    };
    let taken = plugin(namespace, "backup main").await?;
    ensure!(taken.contains("s3://backups/main/quorate-2") && taken.contains(" nodes with "), "{taken}");
    wait(namespace, "ens/main", "jsonpath={.status.backup.lastSuccessfulTime}", CHANGE_TIMEOUT).await?;
    plugin(namespace, "backup main").await?;
    let third = plugin(namespace, "backup main").await?;
    ensure!(third.contains("deleted s3://backups/main/quorate-2"), "old backups stay: {third}");

    kubectl(namespace, &["patch", "secret/store", "-p", &secret_key("wrong")]).await?;
    until("a failed backup is reported", CHANGE_TIMEOUT, || healthy("False")).await?;
    kubectl(namespace, &["patch", "secret/store", "-p", &secret_key("secret")]).await?;
    plugin(namespace, "backup main").await?;
    until("the next one succeeds", CHANGE_TIMEOUT, || healthy("True")).await?;

    patch(namespace, r#"{"backup": {"to": {"s3": null, "volume": {"claimName": "backups"}}}}"#).await?;
    let argument = "jsonpath={.spec.jobTemplate.spec.template.spec.containers[0].args[2]}=/backup/main/";
    wait(namespace, "cronjob/main-backup", argument, CHANGE_TIMEOUT).await?;
    let taken = plugin(namespace, "backup main").await?;
    ensure!(taken.contains("/backup/main/quorate-2"), "{taken}");
    patch(namespace, r#"{"backup": null}"#).await?;
    wait(namespace, "cronjob/main-backup", "delete", CHANGE_TIMEOUT).await?;
    wait(namespace, "secret/main-backup", "delete", CHANGE_TIMEOUT).await?;
    ensure!(json(namespace, &["pvc/backups"]).await?["status"]["phase"] == "Bound", "the backups are gone");
    report.check_clients(Disruption::None, &checker.end().await?)
}

/// A Service whose address stays the same for the old and the new ensemble.
const CLIENTS: &str = "
apiVersion: v1
kind: Service
metadata: {name: clients}
spec: {selector: {app.kubernetes.io/name: quorate}, ports: [{port: 2181}]}
";
/// Clients outlive the time without an ensemble.
const LONG_SESSIONS: &str = "config: {maxSessionTimeout: 300000}";
const SESSION_TIMEOUT: Duration = Duration::from_secs(300);

/// An ensemble is deleted with all of its data, and a new one with another name is restored from its backup. A client that has
/// seen later txns learns that its session has expired.
pub async fn restore_from_s3(namespace: &str, report: &Report) -> anyhow::Result<()> {
    start_store(namespace).await?;
    apply(namespace, CLIENTS).await?;
    let backup =
        format!("backup: {{schedule: '@yearly', to: {{s3: {{url: 's3://backups/main', {BUCKET}}}}}}}");
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}, {LONG_SESSIONS}, {backup}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let address = client_address(namespace, "clients").await?;
    let client = Client::connector().with_session_timeout(SESSION_TIMEOUT).connect(&address).await?;
    let (persistent, ephemeral) = (CreateMode::Persistent, CreateMode::Ephemeral);
    let (kept, _) = client.create("/kept", b"1", &persistent.with_acls(Acls::anyone_all())).await?;
    client.create("/mine", b"", &ephemeral.with_acls(Acls::anyone_all())).await?;
    plugin(namespace, "backup main").await?;
    // The next epoch has txns that are not in the backup.
    plugin(namespace, "transfer main").await?;
    until("a write after the backup", CHANGE_TIMEOUT, || async {
        let created = client.create("/lost", b"", &persistent.with_acls(Acls::anyone_all())).await;
        Ok(matches!(created, Ok(_) | Err(Error::NodeExists)).then_some(()))
    })
    .await?;
    let new = plugin(namespace, "restore main --to other").await?;
    let deleted = Instant::now();
    delete_with_data(namespace).await?;
    // Also the Secret with the credentials was deleted.
    apply(namespace, STORE).await?;

    kubectl(namespace, &["patch", "secret/store", "-p", &secret_key("wrong")]).await?;
    apply(namespace, &new).await?;
    until("the status has the error", CHANGE_TIMEOUT, || async {
        let status = json(namespace, &["ens/other"]).await?["status"].to_string();
        Ok((status.contains("RestoreFailed") && status.contains("SignatureDoesNotMatch")).then_some(()))
    })
    .await?;
    kubectl(namespace, &["patch", "secret/store", "-p", &secret_key("secret")]).await?;
    let ready = wait(namespace, "ens/other", "condition=Ready", CHANGE_TIMEOUT).await?;
    report.log(format!("ready {:.0} s after the credentials were corrected", ready.as_secs_f64()));
    until("the old client learns that its session has expired", CHANGE_TIMEOUT, || async {
        Ok(matches!(client.get_data("/kept").await, Err(Error::SessionExpired)).then_some(()))
    })
    .await?;
    // The client would end its session by itself only after the timeout.
    ensure!(deleted.elapsed() < SESSION_TIMEOUT, "no server has accepted the old client");
    let client = Client::connect(&address).await?;
    ensure!(client.get_data("/kept").await? == (b"1".to_vec(), kept), "the node has changed");
    let epoch = json(namespace, &["ens/other"]).await?["status"]["highestEpochSeen"].take();
    ensure!(epoch.as_i64() > Some(1_000_000), "a second restore would begin in the epoch {epoch} again");
    ensure!(client.check_stat("/mine").await?.is_none(), "the ephemeral node is still there");
    ensure!(
        client.check_stat("/lost").await?.is_none(),
        "the new ensemble has data that is not in the backup"
    );
    Ok(())
}
