//! Scenarios of rollouts: an upgrade, an image that does not start, supervised and paused rollouts.
//!
//! Invariants:
//! * clients write during every rollout.
//!
//! See also: changes of the membership (`sizes`).

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use zookeeper_client::Client;

use crate::scenarios::faults;
use crate::scenarios::{
    CHANGE_TIMEOUT, Coverage, DEFAULT_STORAGE, READY_TIMEOUT, ROLLOUT_TIMEOUT, STORAGE_WITH_LOG, address,
};
use crate::support::checker::{Checker, take_lock};
use crate::support::cluster::{self, condition, ensemble, json, kubectl, patch, pods, settled, until, wait};
use crate::support::report::{Disruption, Report};

/// Long enough for several reconciles.
const SEVERAL_RECONCILES: Duration = Duration::from_secs(15);
/// The longest session timeout that the default settings grant.
const LONGEST_SESSION: Duration = Duration::from_secs(40);

/// A rolling upgrade with the leader at each ordinal. The two images differ only in their tag.
pub async fn upgrade(namespace: &str, coverage: Coverage, report: &Report) -> anyhow::Result<()> {
    let runs: &[(&str, &[&str])] = match coverage {
        Coverage::Short => &[(DEFAULT_STORAGE, &["main-2"])],
        Coverage::Full => {
            &[(DEFAULT_STORAGE, &["main-2", "main-0", "main-1"]), (STORAGE_WITH_LOG, &["main-2"])]
        }
    };
    for (number, (storage, leaders)) in runs.iter().enumerate() {
        let namespace = format!("{namespace}-{number}");
        cluster::create_namespace(&namespace).await?;
        ensemble(&namespace, &format!("{{replicas: 3, {storage}}}")).await?;
        settled(&namespace, READY_TIMEOUT).await?;
        for (leader, tag) in leaders.iter().zip(["next", "dev", "next"]) {
            transfer_leadership(&namespace, leader).await?;
            upgrade_once(&namespace, leader, tag, report).await?;
        }
        cluster::delete_namespace(&namespace, CHANGE_TIMEOUT).await?;
    }
    Ok(())
}

async fn upgrade_once(namespace: &str, leader: &str, tag: &str, report: &Report) -> anyhow::Result<()> {
    let epoch = epoch(namespace).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    let before = uids(&pods(namespace).await?);
    patch(namespace, &format!("{{\"image\": {{\"tag\": {tag:?}}}}}")).await?;
    let time = settled(namespace, ROLLOUT_TIMEOUT).await?;
    report.log(format!("leader {leader}: rolled out in {:.1} s", time.as_secs_f64()));
    report.check_clients(Disruption::Restarts, &checker.end().await?)?;
    let after = pods(namespace).await?;
    ensure!(uids(&after).iter().all(|uid| !before.contains(uid)), "a pod was not replaced");
    let order = order(&after);
    // Descending ordinals, but the leader last, so that leadership is transferred only once.
    let mut expected: Vec<&str> =
        ["main-2", "main-1", "main-0"].into_iter().filter(|pod| *pod != leader).collect();
    expected.push(leader);
    ensure!(order == expected, "pods were replaced in the order {order:?} instead of {expected:?}");
    let elections = self::epoch(namespace).await? - epoch;
    ensure!(elections == 1, "{elections} elections instead of one leadership transfer");
    Ok(())
}

/// Returns the names of pods in the order of their creation.
fn order(pods: &[Value]) -> Vec<&str> {
    let mut pods: Vec<&Value> = pods.iter().collect();
    pods.sort_by_key(|pod| pod["metadata"]["creationTimestamp"].to_string());
    pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str()).collect()
}

fn uids(pods: &[Value]) -> Vec<String> {
    pods.iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
}

async fn epoch(namespace: &str) -> anyhow::Result<i64> {
    json(namespace, &["ens/main"]).await?["status"]["quorum"]["epoch"]
        .as_i64()
        .context("the status has no epoch")
}

/// Returns the pod of the leader.
pub async fn leader(namespace: &str) -> anyhow::Result<String> {
    let main = json(namespace, &["ens/main"]).await?;
    Ok(main["status"]["quorum"]["leaderPod"].as_str().context("the status has no leader")?.to_owned())
}

/// Transfers leadership to a pod, through the admin API of the current leader, and waits until the status shows it.
pub async fn transfer_leadership(namespace: &str, pod: &str) -> anyhow::Result<()> {
    let leader = leader(namespace).await?;
    if leader != pod {
        let main = json(namespace, &["ens/main"]).await?;
        let member =
            main["status"]["members"].as_array().into_iter().flatten().find(|member| member["pod"] == pod);
        let id = member.with_context(|| format!("{pod} is not a member"))?["id"].clone();
        faults::transfer(namespace, &leader, &id).await?;
    }
    wait(namespace, "ens/main", &format!("jsonpath={{.status.quorum.leaderPod}}={pod}"), CHANGE_TIMEOUT)
        .await
        .map(drop)
}

/// The rollout of an image that crash-loops stops after one pod, and other pods are recreated with the stable template.
pub async fn broken_image(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, {DEFAULT_STORAGE}}}")).await?;
    wait(namespace, "ens/main", "condition=Ready", READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    patch(namespace, r#"{"image": {"repository": "docker.io/quorate-kube/tools", "tag": "1"}}"#).await?;
    wait(namespace, "ens/main", "jsonpath={.status.rollout.stage}=Stalled", CHANGE_TIMEOUT).await?;
    wait(namespace, "ens/main", "condition=Degraded", CHANGE_TIMEOUT).await?;
    let (_, reason) = condition(namespace, "Degraded").await?;
    ensure!(reason == "RolloutStalled", "the reason is {reason}");
    let broken = |pod: &Value| {
        pod["spec"]["containers"][0]["image"].as_str().is_some_and(|image| image.ends_with("tools:1"))
    };
    let now = pods(namespace).await?;
    ensure!(now.iter().filter(|pod| broken(pod)).count() == 1, "not exactly one pod has the broken image");
    report.check_clients(Disruption::Restarts, &checker.end().await?)?;
    // Without this pod the quorum is lost, so no clients run until the pod is back.
    let healthy = now.iter().find(|pod| !broken(pod)).context("every pod has the broken image")?;
    let name = healthy["metadata"]["name"].as_str().context("the pod has no name")?;
    kubectl(namespace, &["delete", &format!("pod/{name}")]).await?;
    let back = until("the pod is back", CHANGE_TIMEOUT, || async {
        let pod = pods(namespace).await?.into_iter().find(|pod| pod["metadata"]["name"] == name);
        Ok(pod.filter(|pod| pod["metadata"]["uid"] != healthy["metadata"]["uid"]))
    })
    .await?;
    ensure!(!broken(&back), "the pod was recreated with the broken image");
    wait(namespace, &format!("pod/{name}"), "condition=Ready", CHANGE_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    patch(namespace, r#"{"image": {"repository": null, "tag": "dev"}}"#).await?;
    let time = settled(namespace, CHANGE_TIMEOUT).await?;
    report.log(format!("reverted: settled after {:.1} s", time.as_secs_f64()));
    patch(namespace, r#"{"image": {"tag": "next"}}"#).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// A supervised rollout waits for approval before it replaces the leader, and again before the new template becomes the stable
/// one.
pub async fn supervised(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 3, rollout: {{mode: Supervised}}, {DEFAULT_STORAGE}}}"))
        .await?;
    settled(namespace, READY_TIMEOUT).await?;
    let leader = leader(namespace).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    let before = by_name(&pods(namespace).await?);
    patch(namespace, r#"{"image": {"tag": "next"}}"#).await?;
    let first = wait_for_approval_request(namespace, None).await?;
    let now = by_name(&pods(namespace).await?);
    let kept: Vec<&String> = now.keys().filter(|name| now.get(*name) == before.get(*name)).collect();
    ensure!(kept == [&leader], "pods that were not replaced: {kept:?} instead of the leader {leader}");
    ensure!(keeps_pods(namespace).await?, "the rollout did not wait for approval");
    kubectl(namespace, &["annotate", "--overwrite", "ens/main", &first]).await?;
    let last = wait_for_approval_request(namespace, Some(&first)).await?;
    let now = by_name(&pods(namespace).await?);
    ensure!(now.get(&leader) != before.get(&leader), "the leader was not replaced");
    let (status, _) = condition(namespace, "RolloutComplete").await?;
    ensure!(status == "False", "the rollout completed without approval");
    kubectl(namespace, &["annotate", "--overwrite", "ens/main", &last]).await?;
    settled(namespace, CHANGE_TIMEOUT).await?;
    report.check_clients(Disruption::Restarts, &checker.end().await?)
}

/// Waits until the rollout needs another approval than `given`, and returns the annotation that approves it.
pub async fn wait_for_approval_request(namespace: &str, given: Option<&str>) -> anyhow::Result<String> {
    until("the rollout waits for approval", ROLLOUT_TIMEOUT, || async {
        let rollout = json(namespace, &["ens/main"]).await?["status"]["rollout"].clone();
        let is_waiting = rollout["stage"] == "WaitingForApproval";
        let mut words = rollout["message"].as_str().unwrap_or_default().split_whitespace();
        let annotation = words.find(|word| word.starts_with("quorate.dev/approved="));
        Ok(annotation.filter(|word| is_waiting && Some(*word) != given).map(str::to_owned))
    })
    .await
}

fn by_name(pods: &[Value]) -> BTreeMap<String, String> {
    let text = |pod: &Value, field: &str| pod["metadata"][field].as_str().unwrap_or_default().to_owned();
    pods.iter().map(|pod| (text(pod, "name"), text(pod, "uid"))).collect()
}

/// Reports whether no pod is replaced, added or removed during several reconciles.
async fn keeps_pods(namespace: &str) -> anyhow::Result<bool> {
    let before = by_name(&pods(namespace).await?);
    let changed = || async {
        let now = by_name(&pods(namespace).await?);
        Ok((now != before).then_some(now))
    };
    Ok(cluster::never(SEVERAL_RECONCILES, changed).await.is_ok())
}

/// `rollout.mode: Paused` holds back new templates, but not scaling. The annotation `paused` holds back every change.
pub async fn paused(namespace: &str, report: &Report) -> anyhow::Result<()> {
    ensemble(namespace, &format!("{{replicas: 1, {DEFAULT_STORAGE}}}")).await?;
    settled(namespace, READY_TIMEOUT).await?;
    let checker = Checker::start(&address(namespace).await?).await?;
    patch(namespace, r#"{"rollout": {"mode": "Paused"}, "image": {"tag": "next"}, "replicas": 3}"#).await?;
    wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=3", CHANGE_TIMEOUT).await?;
    wait(namespace, "ens/main", "condition=MembershipInSync", CHANGE_TIMEOUT).await?;
    let (status, reason) = condition(namespace, "RolloutComplete").await?;
    ensure!(status == "False" && reason == "Paused", "RolloutComplete is {status}, {reason}");
    ensure!(keeps_pods(namespace).await?, "a paused rollout replaced a pod");
    let now = pods(namespace).await?;
    let image = |pod: &Value| pod["spec"]["containers"][0]["image"].as_str().unwrap_or_default().to_owned();
    ensure!(now.iter().all(|pod| image(pod).ends_with(":dev")), "a paused rollout changed a pod's image");
    patch(namespace, r#"{"rollout": {"mode": "Automatic"}}"#).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    kubectl(namespace, &["annotate", "ens/main", "quorate.dev/paused=true"]).await?;
    wait(namespace, "ens/main", "condition=Paused", CHANGE_TIMEOUT).await?;
    patch(namespace, r#"{"image": {"tag": "dev"}, "replicas": 1}"#).await?;
    ensure!(keeps_pods(namespace).await?, "the pods of a paused resource were changed");
    let main = json(namespace, &["ens/main"]).await?;
    ensure!(main["status"]["votingMembers"] == 3, "a paused resource lost a voter");
    let stats = checker.end().await?;
    report.check_clients(Disruption::Restarts, &stats)?;

    // Members leave first, so the new image restarts the only one that is left. That outage lasts as long as its node needs to
    // start a pod, and a client gives up a session that is shorter.
    let address = address(namespace).await?;
    let client = Client::connector().with_session_timeout(LONGEST_SESSION).connect(&address).await?;
    take_lock(&client, CHANGE_TIMEOUT).await?;
    kubectl(namespace, &["annotate", "ens/main", "quorate.dev/paused-"]).await?;
    wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=1", CHANGE_TIMEOUT).await?;
    settled(namespace, ROLLOUT_TIMEOUT).await?;
    ensure!(pods(namespace).await?.iter().all(|pod| image(pod).ends_with(":dev")), "a pod has the old image");
    let lock = client.check_stat("/lock").await.context("the session was lost")?;
    ensure!(lock.is_some_and(|stat| stat.ephemeral_owner == client.session_id().0), "the lock was lost");
    stats.verify(&address).await
}
