//! An ensemble of Apache ZooKeeper in a StatefulSet, and the scenario of a power cut with it, for comparison.
//!
//! Invariants:
//! * the write gap and lost sessions are reported, but no limit applies to them.
//!
//! See also: the same for Quorate (`losses`).

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::scenarios::CHANGE_TIMEOUT;
use crate::scenarios::losses::{GATEWAY, power_off_under_load};
use crate::support::cluster::{self, client_address, json, kubectl, until};
use crate::support::report::Report;

/// Timeout for a server's reply to a four-letter word.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Three servers on three nodes, with ZooKeeper's default settings and `emptyDir` volumes.
const ENSEMBLE: &str = r#"{apiVersion: v1, kind: List, items: [
    {apiVersion: v1, kind: ConfigMap, metadata: {name: zk}, data: {zoo.cfg: "\
        dataDir=/data\nclientPort=2181\ntickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\n\
        quorumListenOnAllIPs=true\n4lw.commands.whitelist=srvr\n\
        server.1=zk-0.zk:2888:3888\nserver.2=zk-1.zk:2888:3888\nserver.3=zk-2.zk:2888:3888\n"}},
    {apiVersion: v1, kind: Service, metadata: {name: zk}, spec: {
        clusterIP: None, publishNotReadyAddresses: true, selector: {app: zk}, ports: [{port: 2888}]}},
    {apiVersion: v1, kind: Service, metadata: {name: zk-client}, spec: {selector: {app: zk}, ports: [{port: 2181}]}},
    {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: zk}, spec: {
        replicas: 3, serviceName: zk, podManagementPolicy: Parallel, selector: {matchLabels: {app: zk}}, template: {
            metadata: {labels: {app: zk}}, spec: {
                affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [
                    {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: zk}}}]}},
                volumes: [{name: data, emptyDir: {}}, {name: config, configMap: {name: zk}}],
                initContainers: [{name: myid, image: "quorate-kube/tools:1", imagePullPolicy: Never,
                    command: [sh, -c, "echo $((${HOSTNAME##*-} + 1)) >/data/myid"],
                    volumeMounts: [{name: data, mountPath: /data}]}],
                containers: [{name: server, image: "zookeeper:e2e", imagePullPolicy: Never, args: [/config/zoo.cfg],
                    readinessProbe: {tcpSocket: {port: 2181}, periodSeconds: 2},
                    volumeMounts: [{name: data, mountPath: /data}, {name: config, mountPath: /config}]}]}}}}]}"#;

/// Starts the ensemble.
async fn start(namespace: &str) -> anyhow::Result<()> {
    cluster::apply(namespace, ENSEMBLE).await?;
    kubectl(namespace, &["rollout", "status", "statefulset/zk", "--timeout=120s"]).await.map(drop)
}

/// The leader's node loses power while clients with sessions of 10 s write.
pub async fn sessions(namespace: &str, report: &Report) -> anyhow::Result<()> {
    start(namespace).await?;
    let node = until(&format!("the leader runs on another node than {GATEWAY}"), CHANGE_TIMEOUT, || async {
        let Some(leader) = leader(namespace).await? else { return Ok(None) };
        let node = leader["spec"]["nodeName"].as_str().context("the pod runs on no node")?.to_owned();
        if node != GATEWAY {
            return Ok(Some(node));
        }
        // Restarting the leader makes another server lead.
        let name = leader["metadata"]["name"].as_str().context("the pod has no name")?;
        kubectl(namespace, &["delete", "pod", name]).await?;
        kubectl(namespace, &["rollout", "status", "statefulset/zk", "--timeout=120s"]).await?;
        Ok(None)
    })
    .await?;
    let address = client_address(namespace, "zk-client").await?;
    let stats = power_off_under_load(&address, &node).await?;
    report.log(format!("Apache ZooKeeper: {stats}"));
    ensure!(stats.writes > 0, "no write was acknowledged");
    Ok(())
}

/// Returns the pod of the leader, or `None` if no server reports that it leads.
async fn leader(namespace: &str) -> anyhow::Result<Option<Value>> {
    let list = json(namespace, &["pods", "-l", "app=zk"]).await?;
    for pod in list["items"].as_array().into_iter().flatten() {
        let Some(host) = pod["status"]["podIP"].as_str() else { continue };
        let reply = timeout(REPLY_TIMEOUT, srvr(host)).await;
        if reply.is_ok_and(|reply| reply.is_ok_and(|reply| reply.contains("Mode: leader"))) {
            return Ok(Some(pod.clone()));
        }
    }
    Ok(None)
}

/// Sends the four-letter word `srvr`, and returns the reply.
pub async fn srvr(host: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect((host, 2181)).await?;
    stream.write_all(b"srvr").await?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await?;
    Ok(reply)
}
