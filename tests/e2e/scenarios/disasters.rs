//! The restores of `manifests/ensemble-secure.yaml`, by the commands that the status and the plugin print.
//!
//! Invariants:
//! * two pods compete for a lock throughout, and never hold it at once.
//!
//! See also: the example without a disaster (`secure_example`), backups in a bucket (`manifests`).

use std::collections::BTreeMap;
use std::time::SystemTime;

use anyhow::{Context as _, bail, ensure};
use serde_json::json;

use crate::scenarios::plugin::plugin;
use crate::scenarios::volume_restores::message;
use crate::scenarios::{CHANGE_TIMEOUT, ROLLOUT_TIMEOUT};
use crate::support::cluster::{apply, condition, json, kubectl, pods, run, settled, until, wait};
use crate::support::guide::Guide;
use crate::support::report::Report;

const EXAMPLE: &str = "manifests/ensemble-secure.yaml";
const WORKERS: [&str; 2] = ["worker-a", "worker-b"];
/// Takes the lock again and again. Each holder prints its process and the time, five times a second.
const WORK: &str = "while :; do quorate lock /job -- /tools/busybox sh -c \
                    'while :; do echo holds $HOSTNAME-$$ $(/tools/busybox date +%s); /tools/busybox sleep 0.2; done'; \
                    /tools/busybox sleep 1; done";

/// All disks are lost, then the data is replaced, that is undone, and a backup is restored into a new ensemble.
pub async fn restores(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let Err(error) = play(namespace, report).await else { return Ok(()) };
    let objects = kubectl(namespace, &["get", "ens,cten,pods,pvc,jobs", "-o", "wide"]).await?;
    let logs =
        kubectl(namespace, &["logs", "-l", "quorate.dev/ensemble=main", "--prefix", "--tail=20"]).await;
    bail!("{error:#}\n{objects}{}{}", plugin(namespace, "status main").await?, logs.unwrap_or_default())
}

async fn play(namespace: &str, report: &Report) -> anyhow::Result<()> {
    Guide::open(EXAMPLE, namespace).await?.shell(&format!("kubectl apply -f {EXAMPLE}")).await?;
    wait(namespace, "ens/main", "condition=BackupHealthy", CHANGE_TIMEOUT).await?;
    wait(namespace, "cten/shop", "condition=Ready", CHANGE_TIMEOUT).await?;
    start_workers(namespace).await?;
    plugin(namespace, "shell main create /note first").await?;
    plugin(namespace, "backup main").await?;
    let list = plugin(namespace, "restore main --list").await?;
    let first =
        list.lines().next_back().and_then(|row| row.split(' ').next()).context("no backup is listed")?;
    plugin(namespace, "shell main set /note second").await?;
    plugin(namespace, "backup main").await?;

    lose_all_disks(namespace).await?;
    let advice = message(namespace, "main", "QuorumLost").await?;
    report.log(follow(&advice).await?);
    check(namespace, "main", "second").await?;
    let refusal = plugin(namespace, "restore main --undo").await.err().context("empty disks came back")?;
    ensure!(refusal.to_string().contains("no disk had data"), "{refusal}");

    plugin(namespace, "shell main set /note third").await?;
    let refusal = plugin(namespace, "restore main").await.err().context("data was replaced unasked")?;
    ensure!(refusal.to_string().contains("add --replace-data"), "{refusal}");
    let missing = plugin(namespace, "restore main --replace-data --file main/missing.gz").await;
    ensure!(missing.is_err() && condition(namespace, "Ready").await?.0 == "True", "{missing:?}");

    let replaced = plugin(namespace, &format!("restore main --replace-data --file {first}")).await?;
    report.log(&replaced);
    check(namespace, "main", "first").await?;
    plugin(namespace, "backup main").await?;
    let status = json(namespace, &["ens/main"]).await?["status"].take();
    ensure!(
        status["backup"]["newestForeignFile"].is_null(),
        "its own backups are foreign: {}",
        status["backup"]
    );

    report.log(follow(&replaced).await?);
    check(namespace, "main", "third").await?;
    ensure!(plugin(namespace, "restore main --undo").await.is_err(), "a restore was undone twice");

    move_to_new_ensemble(namespace, first).await?;
    check(namespace, "other", "first").await?;
    wait(namespace, "ens/other", "condition=BackupHealthy", CHANGE_TIMEOUT).await.map(drop)
}

/// Runs the last command in backticks of a message.
async fn follow(message: &str) -> anyhow::Result<String> {
    let command = message.rsplit('`').nth(1).and_then(|command| command.strip_prefix("kubectl quorate "));
    let words = command.with_context(|| format!("no command: {message}"))?.split(' ');
    run(env!("CARGO_BIN_EXE_quorate"), &Vec::from_iter(["kubectl"].into_iter().chain(words)), "").await
}

/// Deletes the members' PVCs, until the new one of `main-0` is in another zone than the backups.
async fn lose_all_disks(namespace: &str) -> anyhow::Result<()> {
    let node_of = async |claim: &str| {
        let claim = json(namespace, &["pvc", claim]).await?;
        anyhow::Ok(claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"].clone())
    };
    let members = "--selector=quorate.dev/ensemble=main";
    for _ in 0..20 {
        kubectl(namespace, &["delete", "pvc", members, "--wait=false"]).await?;
        kubectl(namespace, &["delete", "pods", members, "--now"]).await?;
        until("the status knows that all disks are lost", CHANGE_TIMEOUT, || async {
            let is_lost = condition(namespace, "DisksComplete").await?.1 == "AllDisksLost";
            let pods = pods(namespace).await?;
            let is_running = pods.iter().all(|pod| pod["status"]["containerStatuses"][0]["started"] == true);
            Ok((is_lost && is_running && pods.len() == 3).then_some(()))
        })
        .await?;
        if node_of("data-main-0").await? != node_of("main-backups").await? {
            return Ok(());
        }
    }
    bail!("main-0 always gets the node of the backups")
}

/// Restores a backup into the ensemble `other`, and follows the notes.
async fn move_to_new_ensemble(namespace: &str, backup: &str) -> anyhow::Result<()> {
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(["kubectl", "-n", namespace, "restore", "main", "--to", "other", "--file", backup]);
    let output = command.output().await?;
    let notes = String::from_utf8(output.stderr)?;
    let stop = notes.lines().find_map(|note| Some(note.split_once("run: kubectl ")?.1));
    let stop = stop.with_context(|| format!("no note says how to stop main: {notes}"))?;
    apply(namespace, &String::from_utf8(output.stdout)?).await?;

    // The first member serves until the others have joined it.
    wait(namespace, "ens/other", "condition=Available", CHANGE_TIMEOUT).await?;
    until("other is ready", ROLLOUT_TIMEOUT, || async {
        let status = json(namespace, &["ens/other"]).await?["status"].take();
        let is_true = |kind: &str| {
            let mut conditions = status["conditions"].as_array().into_iter().flatten();
            conditions.any(|condition| condition["type"] == kind && condition["status"] == "True")
        };
        let is_whole = status["votingMembers"] == 3;
        ensure!(is_whole || is_true("Available"), "other has stopped serving: {status}");
        Ok(is_true("Ready").then_some(()))
    })
    .await?;

    kubectl(namespace, &["delete", "pods", WORKERS[0], WORKERS[1]]).await?;
    run("kubectl", &Vec::from_iter(stop.split(' ')), "").await?;
    let moved = r#"{"spec": {"ensemble": {"name": "other"}}}"#;
    kubectl(namespace, &["patch", "cten/shop", "--type=merge", "-p", moved]).await?;
    let arrived = format!("jsonpath={{.status.ensemble}}={namespace}/other");
    wait(namespace, "cten/shop", &arrived, CHANGE_TIMEOUT).await?;
    wait(namespace, "cten/shop", "condition=Ready", CHANGE_TIMEOUT).await?;
    start_workers(namespace).await
}

async fn start_workers(namespace: &str) -> anyhow::Result<()> {
    let image =
        json(namespace, &["deployment/shop"]).await?["spec"]["template"]["spec"]["containers"][0]["image"]
            .take();
    let mounts = json!([{"name": "tools", "mountPath": "/tools"}]);
    for name in WORKERS {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"quorate.dev/inject-tenant": "shop"}},
            "spec": {
                "terminationGracePeriodSeconds": 1,
                "securityContext": {"runAsUser": 1000},
                "volumes": [{"name": "tools", "emptyDir": {}}],
                "initContainers": [{
                    "name": "tools", "image": "quorate-kube/tools:1", "command": ["cp", "/bin/busybox", "/tools/"],
                    "volumeMounts": mounts,
                }],
                "containers": [{
                    // Kubernetes takes `$$` for one dollar sign.
                    "name": "work", "image": image, "command": ["/tools/busybox", "sh", "-c", WORK.replace("$$", "$$$$")],
                    "env": [{"name": "QUORATE_SERVER", "value": "$(ZOOKEEPER_CONNECT)"}], "volumeMounts": mounts,
                }],
            },
        });
        apply(namespace, &pod.to_string()).await?;
    }
    check_lock(namespace).await
}

/// Checks the data of an ensemble, and the lock.
async fn check(namespace: &str, name: &str, note: &str) -> anyhow::Result<()> {
    if name == "main" {
        settled(namespace, CHANGE_TIMEOUT).await?;
    }
    let found = plugin(namespace, &format!("shell {name} get /note")).await?;
    ensure!(found.trim() == note, "{name} has the note {found:?} instead of {note:?}");
    check_lock(namespace).await
}

/// Waits until a worker holds the lock, and checks that no two holders have ever overlapped.
async fn check_lock(namespace: &str) -> anyhow::Result<()> {
    let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
    let holds = until("a worker holds the lock", CHANGE_TIMEOUT, || async {
        let mut holds = BTreeMap::<String, (u64, u64)>::new();
        for worker in WORKERS {
            let log = kubectl(namespace, &["logs", worker, "-c", "work"]).await.unwrap_or_default();
            for (holder, time) in log.lines().filter_map(|line| line.strip_prefix("holds ")?.split_once(' '))
            {
                // A holder may be killed before it has read the time.
                let Ok(time) = time.parse() else { continue };
                holds.entry(holder.to_owned()).or_insert((time, time)).1 = time;
            }
        }
        Ok(holds.values().any(|(_, last)| *last > now).then_some(holds))
    })
    .await?;

    let mut spans = Vec::from_iter(holds.values());
    spans.sort();
    ensure!(spans.windows(2).all(|pair| pair[0].1 <= pair[1].0), "the lock had two holders: {holds:?}");
    Ok(())
}
