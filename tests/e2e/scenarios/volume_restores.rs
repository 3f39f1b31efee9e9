//! Scenarios of ensembles that are restored from a volume: Apache ZooKeeper's data, backups, and bad input.
//!
//! Invariants:
//! * no file on the volume changes.
//!
//! See also: backups in a bucket (`backups`).

use anyhow::ensure;
use zookeeper_client::{Acls, CreateMode};

use crate::scenarios::plugin::plugin;
use crate::scenarios::zookeeper_chart::APACHE_CHART;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::{Checker, connect};
use crate::support::cluster::{apply, client_address, ensemble, json, kubectl, run, settled, until, wait};
use crate::support::report::Report;

/// The volume of the first server of the chart.
const APACHE_CLAIM: &str = "data-zk-zookeeper-0";
const BACKUPS: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: backups},
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
/// The part of a spec that sends backups to [`BACKUPS`]. In practice only manual backups run.
const BACKUP_TO_VOLUME: &str = "backup: {schedule: '@yearly', to: {volume: {claimName: backups}}}";
/// Lists every file with its owner, time and checksum.
const LISTING: &str = "find . -type f | sort | while read f; do stat -c '%u %g %a %Y' $f; md5sum $f; done";

/// The volume of Apache ZooKeeper in a chart is restored into an ensemble of three, which does not need it afterwards.
pub async fn of_apache(namespace: &str, report: &Report) -> anyhow::Result<()> {
    run("helm", &["install", "zk", APACHE_CHART, "-n", namespace, "--set", "replicaCount=3", "--wait"], "")
        .await?;
    let old = client_address(namespace, "zk-zookeeper").await?;
    until("ZooKeeper serves", CHANGE_TIMEOUT, || async { Ok(connect(&old).await.ok()) }).await?;
    let stats = Checker::start(&old).await?.end().await?;
    run("helm", &["uninstall", "zk", "-n", namespace, "--wait", "--cascade=foreground"], "").await?;
    let before = on_volume(namespace, APACHE_CLAIM, LISTING).await?;

    let restore = format!("bootstrap: {{restore: {{from: {{volume: {{claimName: {APACHE_CLAIM}}}}}}}}}");
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}, {restore}}}")).await?;
    let ready = wait(namespace, "ens/main", "condition=Ready", ROLLOUT_TIMEOUT).await?;
    let status = json(namespace, &["ens/main"]).await?["status"].take();
    ensure!(status["votingMembers"] == 3, "ready with {} voters", status["votingMembers"]);
    let found = message(namespace, "main", "Initialized").await?;
    report.log(format!("ready after {:.0} s: {found}", ready.as_secs_f64()));
    ensure!(found.contains("found the data of a server in /restore/data;"), "{found}");
    stats.verify(&address(namespace).await?).await?;
    ensure!(on_volume(namespace, APACHE_CLAIM, LISTING).await? == before, "files on the volume have changed");
    // A PVC is not deleted while a pod uses it.
    kubectl(namespace, &["delete", "pvc", APACHE_CLAIM, "--timeout=60s"]).await.map(drop)
}

/// An ensemble is backed up to a volume and deleted. A new one is restored from that backup.
pub async fn of_backup(namespace: &str, report: &Report) -> anyhow::Result<()> {
    apply(namespace, BACKUPS).await?;
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}, {BACKUP_TO_VOLUME}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let stats = Checker::start(&address(namespace).await?).await?.end().await?;
    plugin(namespace, "backup main").await?;
    let manifest = plugin(namespace, "restore main --to restored").await?;
    kubectl(namespace, &["delete", "ens/main", "--cascade=foreground", "--timeout=120s"]).await?;

    apply(namespace, &manifest).await?;
    let ready = wait(namespace, "ens/restored", "condition=Ready", ROLLOUT_TIMEOUT).await?;
    report.log(format!("restored in {:.0} s", ready.as_secs_f64()));
    stats.verify(&client_address(namespace, "restored-client").await?).await
}

/// A backup on a volume is restored. Each kind of bad input is named by a condition.
pub async fn bad_input(namespace: &str, report: &Report) -> anyhow::Result<()> {
    apply(namespace, BACKUPS).await?;
    ensemble(namespace, &format!("{{replicas: 1, {DEFAULT_STORAGE}, {BACKUP_TO_VOLUME}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let client = connect(&address(namespace).await?).await?;
    let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
    client.create("/kept", b"from the volume", &persistent).await?;
    let taken = plugin(namespace, "backup main").await?;
    let small = taken.split(' ').next().unwrap_or_default();
    for number in 0..320 {
        client.create(&format!("/large-{number}"), &vec![7; 1_000_000], &persistent).await?;
    }
    plugin(namespace, "backup main").await?;
    let good = plugin(namespace, &format!("restore main --to good --file {small}")).await?;
    kubectl(namespace, &["delete", "ens/main"]).await?;
    let files = format!(
        "head -c 200 .{} >cut.gz; yes etcd | head -c 20000 >etcd.db; \
         for one in a b; do mkdir -p two/$one/version-2; touch two/$one/version-2/snapshot.1; done; {LISTING}",
        small.trim_start_matches("/backup")
    );
    let before = on_volume(namespace, "backups", &files).await?;

    apply(namespace, &good).await?;
    let cases = [
        ("cut", "cut.gz", "/restore/cut.gz"),
        ("etcd", "etcd.db", "invalid snapshot header"),
        ("two", "two", "name one of /restore/two/a, /restore/two/b"),
        ("large", "main", "the volume is too small for the backup"),
    ];
    for (name, path, _) in cases {
        let spec = format!(
            "{{replicas: 3, storage: {{data: {{size: 300Mi, storageClassName: limited}}}}, \
             bootstrap: {{restore: {{from: {{volume: {{claimName: backups, path: {path}}}}}}}}}}}"
        );
        let head = "apiVersion: quorate.dev/v1alpha1, kind: CoordinationEnsemble";
        apply(namespace, &format!("{{{head}, metadata: {{name: {name}}}, spec: {spec}}}")).await?;
    }
    for (name, _, expected) in cases {
        let (resource, failed) = (
            format!("ens/{name}"),
            r#"jsonpath={.status.conditions[?(@.type=="Ready")].reason}=RestoreFailed"#,
        );
        wait(namespace, &resource, failed, CHANGE_TIMEOUT).await?;
        let text = message(namespace, name, "Stalled").await?;
        report.log(&text);
        ensure!(text.contains(expected), "{name}: {text}");
        kubectl(namespace, &["delete", &resource]).await?;
    }
    wait(namespace, "ens/good", "condition=Ready", CHANGE_TIMEOUT).await?;
    let data = plugin(namespace, "shell good get /kept").await?;
    ensure!(data.contains("from the volume"), "{data}");
    ensure!(on_volume(namespace, "backups", LISTING).await? == before, "files on the volume have changed");
    Ok(())
}

/// Returns the message of an ensemble's condition.
pub async fn message(namespace: &str, name: &str, kind: &str) -> anyhow::Result<String> {
    let path = format!(r#"jsonpath={{.status.conditions[?(@.type=="{kind}")].message}}"#);
    kubectl(namespace, &["get", &format!("ens/{name}"), "-o", &path]).await
}

/// Runs a shell script in the top directory of a volume, and returns its output.
async fn on_volume(namespace: &str, claim: &str, script: &str) -> anyhow::Result<String> {
    let container = serde_json::json!({
        "name": "tools", "image": "quorate-kube/tools:1", "imagePullPolicy": "Never", "workingDir": "/volume",
        "command": ["sh", "-ec", script], "volumeMounts": [{"name": "volume", "mountPath": "/volume"}],
    });
    let volumes = serde_json::json!([{"name": "volume", "persistentVolumeClaim": {"claimName": claim}}]);
    let spec = serde_json::json!({"restartPolicy": "Never", "containers": [container], "volumes": volumes});
    let pod =
        serde_json::json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "tools"}, "spec": spec});
    apply(namespace, &pod.to_string()).await?;
    wait(namespace, "pod/tools", "jsonpath={.status.phase}=Succeeded", CHANGE_TIMEOUT).await?;
    let output = kubectl(namespace, &["logs", "tools"]).await?;
    kubectl(namespace, &["delete", "pod/tools"]).await?;
    Ok(output)
}
