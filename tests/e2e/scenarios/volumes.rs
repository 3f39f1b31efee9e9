//! Scenarios of volumes: kept after their ensemble is deleted, expanded, migrated, full.
//!
//! Invariants:
//! * no pod is replaced when its volumes are expanded.
//!
//! See also: wiped volumes (`losses`), retention (`edits`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use zookeeper_client::{Acls, CreateMode};

use crate::scenarios::faults::status_with;
use crate::scenarios::{CHANGE_TIMEOUT, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, address};
use crate::support::checker::{Checker, connect};
use crate::support::cluster::{self, condition, ensemble, json, kubectl, patch, pods, settled, until, wait};
use crate::support::report::{Disruption, Report};

/// Storage whose volumes have a real size limit, and can be expanded while they are mounted.
const LIMITED_STORAGE: &str = "storage: {data: {size: 300Mi, storageClassName: limited}, \
                       dataLog: {size: 300Mi, storageClassName: limited}}";

/// An ensemble that is recreated under its name has its data, if its identity Secret exists. Without the Secret, the
/// status reports foreign volumes until the Secret is restored.
pub async fn recreated(namespace: &str) -> anyhow::Result<()> {
    let spec = format!("{{replicas: 3, {DEFAULT_STORAGE}}}");
    ensemble(namespace, &spec).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let client = connect(&address(namespace).await?).await?;
    client.create("/kept", b"data", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await?;
    let identity = kubectl(namespace, &["get", "secret/main-identity", "-o", "yaml"]).await?;
    delete(namespace).await?;
    ensemble(namespace, &spec).await?;
    settled(namespace, READY_TIMEOUT).await?;
    has_data(namespace).await.context("recreated with its identity")?;
    delete(namespace).await?;
    kubectl(namespace, &["delete", "secret/main-identity"]).await?;
    ensemble(namespace, &spec).await?;
    until("the status reports volumes of another ensemble", CHANGE_TIMEOUT, || async {
        let (status, reason) = condition(namespace, "StorageHealthy").await.unwrap_or_default();
        Ok((status == "False" && reason == "StorageForeign").then_some(()))
    })
    .await?;
    let claims = kubectl(namespace, &["get", "pvc", "-o", "name"]).await?;
    ensure!(claims.lines().count() == 3, "not three PVCs: {claims}");
    // The new Secret is overwritten. If it were deleted first, the operator could be the one to create it again.
    let is_portable = |line: &&str| !line.starts_with("  resourceVersion:") && !line.starts_with("  uid:");
    let identity = identity.lines().filter(is_portable).collect::<Vec<_>>().join("\n");
    cluster::apply(namespace, &identity).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    has_data(namespace).await.context("after its identity was restored")
}

async fn delete(namespace: &str) -> anyhow::Result<()> {
    kubectl(namespace, &["delete", "ens/main", "--cascade=foreground", "--timeout=60s"]).await.map(drop)
}

async fn has_data(namespace: &str) -> anyhow::Result<()> {
    let (data, _) = connect(&address(namespace).await?).await?.get_data("/kept").await?;
    ensure!(data == b"data", "/kept holds {data:?}");
    Ok(())
}

/// Volumes are expanded while clients write. If the StorageClass does not allow it, the status says so, and setting the
/// old size again resolves that.
pub async fn expanded(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {LIMITED_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    let before = uids(namespace).await?;
    patch(namespace, r#"{"storage": {"data": {"size": "600Mi"}, "dataLog": {"size": "500Mi"}}}"#).await?;
    let time = settled(namespace, CHANGE_TIMEOUT).await?;
    report.log(format!("six volumes were expanded in {:.0} s", time.as_secs_f64()));
    for pod in pods(namespace).await? {
        let free = metric(&pod, "disk_free_bytes").await?;
        ensure!(free > 350e6, "{} has {free} free bytes", pod["metadata"]["name"]);
    }
    // The templates must have the new size, too, for members that are added later.
    let set = json(namespace, &["statefulset/main"]).await?;
    let size = &set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"];
    ensure!(size == "600Mi", "the StatefulSet's template has the size {size}");
    ensure!(uids(namespace).await? == before, "a pod was replaced");
    report.check_clients(Disruption::None, &checker.end().await?)?;
    not_expandable(&format!("{namespace}-fixed")).await
}

/// Uses a StorageClass that does not allow expansion.
async fn not_expandable(namespace: &str) -> anyhow::Result<()> {
    let mut class = json("default", &["storageclass/standard"]).await?;
    class["metadata"] = json!({ "name": namespace });
    class["allowVolumeExpansion"] = false.into();
    cluster::apply("default", &class.to_string()).await?;
    cluster::create_namespace(namespace).await?;
    ensemble(
        namespace,
        &format!("{{replicas: 1, storage: {{data: {{size: 1Gi, storageClassName: {namespace}}}}}}}"),
    )
    .await?;
    settled(namespace, READY_TIMEOUT).await?;
    patch(namespace, r#"{"storage": {"data": {"size": "2Gi"}}}"#).await?;
    wait(namespace, "ens/main", "condition=StorageHealthy=False", CHANGE_TIMEOUT).await?;
    let (_, reason) = condition(namespace, "StorageHealthy").await?;
    ensure!(reason == "NotExpandable", "the reason is {reason}");
    patch(namespace, r#"{"storage": {"data": {"size": "1Gi"}}}"#).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    cluster::delete_namespace(namespace, CHANGE_TIMEOUT).await?;
    kubectl("default", &["delete", &format!("storageclass/{namespace}")]).await.map(drop)
}

/// Members migrate to volumes of another StorageClass while clients write.
pub async fn migrated(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    patch(namespace, r#"{"storage": {"data": {"storageClassName": "limited"}}}"#).await?;
    let time = settled(namespace, ROLLOUT_TIMEOUT).await?;
    report.log(format!("three members migrated in {:.0} s", time.as_secs_f64()));
    let claims = json(namespace, &["pvc"]).await?;
    let is_migrated = |claim: &Value| claim["spec"]["storageClassName"] == "limited";
    let claims = claims["items"].as_array().context("kubectl listed no PVCs")?;
    ensure!(claims.len() == 3 && claims.iter().all(is_migrated), "a PVC was not migrated: {claims:?}");
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// Members with data get a separate log volume while clients write. The last pod is deleted meanwhile, and has to be recreated,
/// although the StatefulSet controller creates no pod while an earlier one waits for its volume.
pub async fn separate_log(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 5, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    patch(namespace, r#"{"storage": {"dataLog": {"size": "1Gi"}}}"#).await?;
    let logs = || async {
        let pods = pods(namespace).await?;
        let has_log = |pod: &&Value| {
            let volumes = pod["spec"]["volumes"].as_array();
            volumes.is_some_and(|volumes| volumes.iter().any(|volume| volume["name"] == "datalog"))
        };
        Ok::<_, anyhow::Error>(pods.iter().filter(has_log).count())
    };
    until("the first member has a log volume", ROLLOUT_TIMEOUT, || async {
        Ok((logs().await? > 0).then_some(()))
    })
    .await?;
    kubectl(namespace, &["delete", "pod/main-4", "--wait=false"]).await?;
    let time = settled(namespace, ROLLOUT_TIMEOUT).await?;
    report.log(format!("five members got a log volume in {:.0} s", time.as_secs_f64()));
    ensure!(logs().await? == 5, "a member has no log volume");
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// An ensemble with full volumes serves reads, says why it is not Ready, and completes a rollout. After its volumes are
/// expanded it serves writes, and has every acknowledged one.
pub async fn full_volumes(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let storage = "storage: {data: {size: 300Mi, storageClassName: limited}}";
    ensemble(namespace, &format!("{{replicas: 3, {storage}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let client = connect(&address(namespace).await?).await?;
    let data = vec![7; 512 * 1024];
    let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
    let (mut written, mut last_write) = (0, Instant::now());
    // 1,000 nodes are more than the volumes hold. A purge ends the first refusals.
    let mut pace = tokio::time::interval(Duration::from_millis(50));
    while written < 1_000 && last_write.elapsed() < Duration::from_secs(20) {
        pace.tick().await;
        let result = client.create(&format!("/full-{written}"), &data, &persistent).await;
        if matches!(result, Ok(_) | Err(zookeeper_client::Error::NodeExists)) {
            (written, last_write) = (written + 1, Instant::now());
        }
    }
    ensure!((50..1_000).contains(&written), "{written} nodes of 512 KiB were written to 300 MiB");
    report.log(format!("full after {written} nodes of 512 KiB"));
    let reader = connect(&address(namespace).await?).await?;
    let (read, _) = reader.get_data("/full-0").await.context("cannot read from a full ensemble")?;
    ensure!(read == data, "/full-0 holds something else");

    let problems = ["Ready=False, DiskFull", "Available=False, DiskFull", "StorageHealthy=False, DiskFull"];
    status_with(namespace, &problems).await?;
    let outdated = uids(namespace).await?;
    patch(namespace, r#"{"pod": {"labels": {"restarted": "yes"}}}"#).await?;
    for condition in
        ["condition=RolloutComplete=False", "condition=RolloutComplete", "jsonpath={.status.readyReplicas}=3"]
    {
        wait(namespace, "ens/main", condition, ROLLOUT_TIMEOUT).await?;
    }
    let before = uids(namespace).await?;
    ensure!(before.iter().all(|uid| !outdated.contains(uid)), "the rollout has left out a pod");

    patch(namespace, r#"{"storage": {"data": {"size": "900Mi"}}}"#).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    until("writes are served again", CHANGE_TIMEOUT, || async {
        let client = connect(&address(namespace).await?).await?;
        Ok(client.create("/more", &data, &persistent).await.ok().map(drop))
    })
    .await?;
    let reader = connect(&address(namespace).await?).await?;
    reader.sync("/").await?;
    for number in 0..written {
        let stat = reader.check_stat(&format!("/full-{number}")).await?;
        ensure!(stat.is_some_and(|stat| stat.data_length == 512 * 1024), "node {number} is missing");
    }
    ensure!(uids(namespace).await? == before, "a pod was replaced");
    Ok(())
}

async fn uids(namespace: &str) -> anyhow::Result<Vec<Value>> {
    Ok(pods(namespace).await?.iter().map(|pod| pod["metadata"]["uid"].clone()).collect())
}

/// Returns a metric of a member.
async fn metric(pod: &Value, name: &str) -> anyhow::Result<f64> {
    let host = pod["status"]["podIP"].as_str().context("the pod has no address")?;
    let text = cluster::run("curl", &["-sS", &format!("http://{host}:7000/metrics")], "").await?;
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(line.with_context(|| format!("the member has no metric {name}"))?.parse()?)
}
