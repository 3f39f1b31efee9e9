//! Scenarios of `charts/zookeeper` in which upgrades fail, are rolled back or refused, and in which the quorum is lost.
//!
//! See also: upgrades that succeed (`zookeeper_chart`), values that fail without a cluster (`tests/charts`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tokio::time::sleep;
use zookeeper_client::Client;

use crate::scenarios::CHANGE_TIMEOUT;
use crate::scenarios::zookeeper_chart::{APACHE_CHART, CHART, upgrade, voters, wait_for_members};
use crate::support::checker::{Checker, connect, take_lock};
use crate::support::cluster::{POLL_INTERVAL, apply, client_address, kubectl, run, until, wait};
use crate::support::report::{Disruption, Report};

/// Longer than the kubelets of the test cluster take to update a ConfigMap.
const CONFIG_MAP_DELAY: Duration = Duration::from_secs(20);
/// The default of `maxSessionTimeout`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(40);
/// Values of a StatefulSet that the API server refuses, with one member.
const REFUSED: &str = "--set=replicaCount=1,resources.requests.memory=1Gi,resources.limits.memory=512Mi";
/// A pod that never becomes ready, so that `--wait` fails after the StatefulSet has changed.
const NEVER_READY: &str = r#"--set-json=extraDeploy=[{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "stuck"},
    "spec": {"nodeSelector": {"no": "node"}, "containers": [{"name": "a", "image": "quorate:dev"}]}}]"#;
const QUORUM_SECRET: &str = "{apiVersion: v1, kind: Secret, metadata: {name: own}, \
                             stringData: {quorum-learner-password: secret, quorum-server-password: secret}}";
const QUORUM_AUTH: &str = "--set=auth.quorum.enabled=true,auth.quorum.existingSecret=own,auth.quorum.learnerUser=a,auth.quorum.serverUsers=a";

/// The membership matches the pods after each failed upgrade and each rollback. Members authenticate by a Secret of the user.
pub async fn rolled_back(namespace: &str, report: &Report) -> anyhow::Result<()> {
    apply(namespace, QUORUM_SECRET).await?;
    let address = install(namespace, &[QUORUM_AUTH]).await?;
    let checker = Checker::start(&address).await?;
    let started = Instant::now();
    let expect = async |members, step: &str| {
        wait_for_members(namespace, "zk-zookeeper", members).await.with_context(|| step.to_owned())?;
        report.log(format!("{step}: {members} members at {:.0} s", started.elapsed().as_secs_f64()));
        anyhow::Ok(())
    };
    let rollback = async || run("helm", &["rollback", "zk", "-n", namespace, "--wait"], "").await;

    // Without a rollback the ConfigMap keeps one member, but the pods stay.
    expect_refusal(namespace, "zk", &[REFUSED, "--rollback-on-failure"], "rolled back").await?;
    expect_refusal(namespace, "zk", &[REFUSED], "must be less than or equal to memory limit").await?;
    let refused = Instant::now();
    while refused.elapsed() < CONFIG_MAP_DELAY {
        ensure!(voters(&address).await? == 3, "members have left, although the StatefulSet was refused");
        sleep(POLL_INTERVAL).await;
    }
    kubectl(namespace, &["delete", "pod/zk-zookeeper-2"]).await?;
    expect(3, "refused upgrades, and a restart").await?;
    rollback().await?;

    // A fourth pod that the ConfigMap does not list gets no vote.
    kubectl(namespace, &["scale", "statefulset/zk-zookeeper", "--replicas=4"]).await?;
    wait_for_readiness_reply(namespace, "zk-zookeeper-3", "not a member").await?;
    upgrade(namespace, "zk", CHART, &["--wait", "--force-conflicts"]).await?;
    expect(3, "kubectl scale, and an upgrade").await?;

    upgrade(namespace, "zk", CHART, &["--set=replicaCount=1", "--wait"]).await?;
    expect(1, "upgrade").await?;
    expect_refusal(
        namespace,
        "zk",
        &["--set=replicaCount=3", NEVER_READY, "--rollback-on-failure", "--timeout=45s"],
        "",
    )
    .await?;
    expect(1, "upgrade that never became ready").await?;
    upgrade(namespace, "zk", CHART, &["--set=replicaCount=3", "--wait"]).await?;
    ensure!(voters(&address).await? == 3, "--wait has ended before the new members had votes");
    rollback().await?;
    expect(1, "rollback to fewer").await?;
    rollback().await?;
    expect(3, "rollback to more").await?;
    report.check_clients(Disruption::Restarts, &checker.end().await?)?;

    // All three pods stop at once: two are removed, and one is replaced. Clients wait for that one, so none runs.
    upgrade(namespace, "zk", CHART, &["--set=replicaCount=1,podLabels.a=b", "--wait"]).await?;
    expect(1, "fewer pods with another template").await
}

/// The steps of the manual continue an ensemble with one of three disks.
pub async fn recovered(namespace: &str) -> anyhow::Result<()> {
    let address = install(namespace, &[]).await?;
    let shell = ["exec", "zk-zookeeper-1", "--", "/proc/1/exe", "shell", "create", "/kept"];
    kubectl(namespace, &shell).await?;

    // The application is stopped first, but without closing its session, as while no member serves.
    let connector = Client::connector().with_session_timeout(SESSION_TIMEOUT).with_detached();
    take_lock(&connector.connect(&address).await?, SESSION_TIMEOUT).await?;

    upgrade(namespace, "zk", CHART, &["--set=diagnosticMode.enabled=true"]).await?;
    kubectl(namespace, &["delete", "pvc", "data-zk-zookeeper-0", "data-zk-zookeeper-2", "--wait=false"])
        .await?;
    restart_all(namespace).await?;
    let recover = ["-n", namespace, "exec", "-i", "zk-zookeeper-1", "--", "/proc/1/exe", "recover"];
    let options = ["/etc/quorate/config/complete.cfg"];
    let steps = run("kubectl", &[&recover[..], &options].concat(), "2\n").await?;
    ensure!(steps.contains("Start all members") && !steps.contains("reconfig -add"), "{steps}");

    upgrade(namespace, "zk", CHART, &["--set=diagnosticMode.enabled=false"]).await?;
    restart_all(namespace).await?;
    wait_for_members(namespace, "zk-zookeeper", 3).await?;
    let application = connect(&address).await?;
    application.get_data("/kept").await.context("cannot read the node of the recovered disk")?;
    ensure!(application.check_stat("/lock").await?.is_none(), "the stopped application still has its lock");
    run("helm", &["test", "zk", "-n", namespace], "").await?;
    expect_membership_guards(namespace).await
}

/// Values that the stored membership of the release `zk` contradicts are refused despite `ignore`, also after it was uninstalled.
async fn expect_membership_guards(namespace: &str) -> anyhow::Result<()> {
    for (key, value) in [("minServerId", "11"), ("clusterDomain", "other"), ("containerPorts.client", "2182")]
    {
        let reason = format!("{key} cannot take effect");
        expect_refusal(namespace, "zk", &[&format!("--set={key}={value},ignore={{{key}}}")], &reason).await?;
    }

    run("helm", &["uninstall", "zk", "-n", namespace, "--wait"], "").await?;
    for (value, reason) in [
        ("replicaCount=1", "Install with replicaCount: 3"),
        ("minServerId=11", "minServerId cannot take effect: the members have 1,"),
        ("clusterDomain=other", "the members have cluster.local,"),
        ("service.headless.servicenameOverride=other", "the members have headless,"),
    ] {
        let error = install(namespace, &[&format!("--set={value}")]).await.err();
        let error =
            format!("{:#}", error.with_context(|| format!("{value} was installed on the old disks"))?);
        ensure!(error.contains(reason), "the error lacks {reason:?}: {error}");
    }
    Ok(())
}

/// Upgrades of releases without pods are refused if they would lose data or a value, and keep what the old chart has generated.
pub async fn refused(namespace: &str) -> anyhow::Result<()> {
    for (release, old, new, reason) in [
        ("ordered", "podManagementPolicy=OrderedReady", "", "--cascade=orphan"),
        ("foreign", "mountPath=/var/lib/zookeeper/data", "", "is not from Bitnami's chart"),
        ("size", "persistence.size=1024Mi", "persistence.size=2Gi", "persistence.size cannot take effect"),
        (
            "class",
            "heapSize=1",
            "persistence.storageClass=limited",
            "persistence.storageClass cannot take effect",
        ),
        ("log", "heapSize=1", "dataLogDir=/log", "without their log"),
        ("digest", "image.digest=sha256:01", "", "`--set image.digest=`"),
    ] {
        let old = format!("--set=replicaCount=0,{old}");
        run("helm", &["install", release, APACHE_CHART, "-n", namespace, &old], "").await?;
        expect_refusal(namespace, release, &[&format!("--set=image.tag=dev,{new}")], reason).await?;
    }
    upgrade(namespace, "digest", CHART, &["--set=image.digest=sha256:02", "--dry-run=server"]).await?;
    upgrade(namespace, "digest", CHART, &["--set=image.digest="]).await?;
    upgrade(namespace, "size", CHART, &["--set=persistence.size=1024Mi"]).await?;
    upgrade(namespace, "size", CHART, &["--set=persistence.size=2Gi,ignore={persistence.size}"]).await?;

    let values = "--set=replicaCount=0,auth.client.enabled=true,auth.client.serverUsers=app";
    run("helm", &["install", "zk", APACHE_CHART, "-n", namespace, values], "").await?;
    let get = async |object: &str, key: &str| {
        kubectl(namespace, &["get", object, "-o", &format!("jsonpath={{{key}}}")]).await
    };
    let password = get("secret/zk-zookeeper-client-auth", ".data.server-password").await?;
    upgrade(namespace, "zk", CHART, &[]).await?;
    ensure!(
        get("secret/zk-zookeeper-client-auth", ".data.server-password").await? == password,
        "the Secret has changed"
    );
    ensure!(
        get("secret/zk-zookeeper-users", ".data.app").await? == password,
        "the user has another password"
    );
    get("networkpolicy/zk-zookeeper", ".spec").await?;
    expect_old_objects_until_next_upgrade(namespace).await?;
    expect_only_strict_repetitions(namespace).await
}

/// A takeover keeps what the old pods need, and the next upgrade deletes it. A Secret of the user is left alone.
async fn expect_old_objects_until_next_upgrade(namespace: &str) -> anyhow::Result<()> {
    let objects = ["configmap/old-zookeeper-scripts", "secret/old-zookeeper-client-tls-pass"];
    let get = ["get", "--ignore-not-found", r"-o=jsonpath={..data.zoo\.cfg}{..data.truststore-password}"];
    let contents = async || kubectl(namespace, &[&get[..], &objects].concat()).await;
    kubectl(namespace, &["create", "secret", "generic", "old-zookeeper-auth"]).await?;
    run("helm", &["install", "old", APACHE_CHART, "-n", namespace, "--set=replicaCount=0"], "").await?;
    let before = contents().await?;
    ensure!(before.contains("tickTime"), "these are not the old objects: {before}");

    upgrade(namespace, "old", CHART, &["--set=tls.client.keystorePassword=own"]).await?;
    ensure!(contents().await? == before, "a takeover with one password has changed {objects:?}");
    run("helm", &["rollback", "old", "-n", namespace], "").await?;
    upgrade(namespace, "old", CHART, &[]).await?;
    ensure!(contents().await? == before, "the takeover has changed {objects:?}");

    upgrade(namespace, "old", CHART, &[]).await?;
    ensure!(contents().await?.is_empty(), "one of {objects:?} has outlasted the takeover");
    kubectl(namespace, &["get", "secret/old-zookeeper-auth"]).await.map(drop)
}

/// A default that an existing ConfigMap repeats stays an argument, unless it would override a stricter line.
async fn expect_only_strict_repetitions(namespace: &str) -> anyhow::Result<()> {
    let file = r#"{apiVersion: v1, kind: ConfigMap, metadata: {name: own},
        data: {zoo.cfg: "ssl.clientAuth=none\nsessionRequireClientSASLAuth=True\n"}}"#;
    apply(namespace, file).await?;
    let values = "{replicaCount: 0, existingConfigmap: own, tls: {client: {enabled: true, autoGenerated: true}}, \
                  auth: {client: {enabled: true, serverUsers: a, serverPasswords: x}}}";
    run("helm", &["install", "own", CHART, "-n", namespace, "-f", "-"], values).await?;

    let set = kubectl(namespace, &["get", "statefulset/own-zookeeper", "-o", "yaml"]).await?;
    ensure!(set.contains("sessionRequireClientSASLAuth=true"), "SASL is not required: {set}");
    ensure!(!set.contains("clientAuth=none"), "an argument overrides the file's clientAuth: {set}");
    Ok(())
}

/// Installs the release `zk` with three members, and returns their address.
async fn install(namespace: &str, values: &[&str]) -> anyhow::Result<String> {
    let fixed = ["install", "zk", CHART, "-n", namespace, "--wait", "--set=image.tag=dev,replicaCount=3"];
    run("helm", &[&fixed[..], values].concat(), "").await?;
    client_address(namespace, "zk-zookeeper").await
}

async fn expect_refusal(namespace: &str, release: &str, values: &[&str], reason: &str) -> anyhow::Result<()> {
    let error = upgrade(namespace, release, CHART, values).await.err();
    let error = format!("{:#}", error.with_context(|| format!("{release}: {values:?} was accepted"))?);
    ensure!(error.contains(reason), "the error lacks {reason:?}: {error}");
    Ok(())
}

/// Deletes all pods of the release `zk`, and waits until the new ones are ready.
async fn restart_all(namespace: &str) -> anyhow::Result<()> {
    let selector = "--selector=app.kubernetes.io/instance=zk";
    let uids = async || kubectl(namespace, &["get", "pods", selector, "-o=jsonpath={..metadata.uid}"]).await;
    let old = uids().await?;

    // kubectl's own wait can miss that a pod was replaced by one of the same name, and then does not end.
    kubectl(namespace, &["delete", "pods", selector, "--now", "--wait=false"]).await?;
    until("the old pods are gone", CHANGE_TIMEOUT, || async {
        Ok((!uids().await?.split_whitespace().any(|uid| old.contains(uid))).then_some(()))
    })
    .await?;
    for ordinal in 0..3 {
        let pod = format!("pod/zk-zookeeper-{ordinal}");
        wait(namespace, &pod, "create", CHANGE_TIMEOUT).await?;
        wait(namespace, &pod, "condition=Ready", CHANGE_TIMEOUT).await?;
    }
    Ok(())
}

/// Waits until `/readyz` of a pod fails with this reason.
async fn wait_for_readiness_reply(namespace: &str, pod: &str, reason: &str) -> anyhow::Result<()> {
    let (path, started) =
        (format!("/api/v1/namespaces/{namespace}/pods/{pod}:8080/proxy/readyz"), Instant::now());
    loop {
        // kubectl prints the body of an error only in its log.
        let reply = kubectl(namespace, &["get", "--raw", &path, "-v=8"]).await;
        if reply.as_ref().is_err_and(|error| error.to_string().contains(reason)) {
            return Ok(());
        }
        ensure!(started.elapsed() < CHANGE_TIMEOUT, "{pod} does not say {reason:?}: {reply:?}");
        sleep(POLL_INTERVAL).await;
    }
}
