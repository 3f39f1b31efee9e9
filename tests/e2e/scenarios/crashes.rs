//! The operator is killed after its n-th write, for every n of a scale-up and of an upgrade. Another operator
//! completes the change, with the same result as without a crash.
//!
//! Invariants:
//! * the cluster's own operator runs again at the end;
//! * every created pod is counted, also one that was deleted again.
//!
//! See also: how the operator is killed (`interposer`).

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use crate::scenarios::{CHANGE_TIMEOUT, ROLLOUT_TIMEOUT, SAMPLE_PARTS, SAMPLE_SEED, address};
use crate::support::checker::Checker;
use crate::support::cluster::{self, ensemble, json, kubectl, patch, pods, settled, until, wait};
use crate::support::interposer::{Interposer, NEVER};
use crate::support::report::{Disruption, Report};

/// The number of ensembles among which the writes of a change are divided, to test them in parallel. An upgrade has more writes
/// than a scale-up, and takes longer.
const SCALE_UP_LANES: u32 = 1;
const UPGRADE_LANES: u32 = 3;
/// A sample has one in this many of the writes.
const WRITE_PARTS: u32 = 3;
/// Exit status of an operator that has lost its lease.
const LEASE_LOST: i32 = 1;

/// Runs both changes while the cluster's own operator is scaled to 0.
pub async fn at_every_write(namespace: &str, report: &Report) -> anyhow::Result<()> {
    without_installed_operator(with_local_operators(namespace, report)).await
}

/// Runs `work` while the cluster's own operator is scaled to 0.
pub async fn without_installed_operator(
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    kubectl("quorate-system", &["scale", "deployment/quorate-operator", "--replicas=0"]).await?;
    until("no operator runs", CHANGE_TIMEOUT, || async {
        let pods = kubectl("quorate-system", &["get", "pods", "-o", "name"]).await?;
        Ok(pods.trim().is_empty().then_some(()))
    })
    .await?;
    let result = work.await;
    kubectl("quorate-system", &["scale", "deployment/quorate-operator", "--replicas=2"]).await?;
    wait("quorate-system", "deployment/quorate-operator", "condition=Available", CHANGE_TIMEOUT).await?;
    result
}

async fn with_local_operators(namespace: &str, report: &Report) -> anyhow::Result<()> {
    let mut lanes = JoinSet::new();
    for (change, count) in [(Change::ScaleUp, SCALE_UP_LANES), (Change::Upgrade, UPGRADE_LANES)] {
        for lane in 0..count {
            let (namespace, report) = (format!("{namespace}-{}-{lane}", change.name()), report.clone());
            lanes.spawn(async move {
                // A sample of the scenarios also has only a sample of the writes.
                let (offset, parts) =
                    SAMPLE_SEED.get().map_or((0, 1), |seed| (seed / SAMPLE_PARTS % WRITE_PARTS, WRITE_PARTS));
                let writes = Writes { first: 1 + lane + offset * count, stride: count * parts };
                let count = kill_at_each_write(&namespace, change, writes, &report).await;
                Ok((change, count.context(change.name())?))
            });
        }
    }
    let mut killed = BTreeMap::new();
    while let Some(ended) = lanes.join_next().await {
        let ended: anyhow::Result<(Change, u32)> = ended.context("a lane panicked")?;
        let (change, count) = ended?;
        *killed.entry(change.name()).or_insert(0) += count;
    }
    report.log(format!("number of writes after which the operator was killed: {killed:?}"));
    Ok(())
}

/// The change during which the operator is killed.
#[derive(Clone, Copy)]
enum Change {
    /// From 3 to 5 members.
    ScaleUp,
    /// To another image.
    Upgrade,
}

impl Change {
    /// The name in reports and namespaces.
    fn name(self) -> &'static str {
        match self {
            Change::ScaleUp => "scale-up",
            Change::Upgrade => "upgrade",
        }
    }
}

/// The writes at which the operator is killed: every `stride`-th, beginning with `first`.
#[derive(Clone, Copy)]
struct Writes {
    first: u32,
    stride: u32,
}

/// Repeats a change, and kills the operator at the next write each time, until the change completes before that write. Returns
/// how often the operator was killed.
async fn kill_at_each_write(
    namespace: &str,
    change: Change,
    writes: Writes,
    report: &Report,
) -> anyhow::Result<u32> {
    cluster::create_namespace(namespace).await?;
    let interposer = Interposer::start(namespace).await?;
    let mut survivor = interposer.operator(NEVER)?;
    // A short wait between two restarts saves time, since the wait itself is not tested here.
    ensemble(namespace, "{replicas: 3, storage: {data: {size: 1Gi}}, rollout: {settleSeconds: 1}}").await?;
    supervise(&interposer, &mut survivor, settled(namespace, CHANGE_TIMEOUT)).await?;
    for (round, fatal) in (writes.first..).step_by(writes.stride as usize).enumerate() {
        survivor.kill().await?;
        let created = PodWatch::start(namespace).await?;
        let checker = Checker::start(&address(namespace).await?).await?;
        start_change(namespace, change, round).await?;
        let victim = interposer.operator(fatal)?;
        let was_killed = tokio::select! {
            killed = interposer.kill_at_fatal_write(victim) => {
                killed?;
                true
            }
            completed = wait_for_change(namespace, change) => {
                completed?;
                false
            }
        };
        survivor = interposer.operator(NEVER)?;
        let crash = || format!("after a crash at write {fatal}");
        supervise(&interposer, &mut survivor, wait_for_change(namespace, change))
            .await
            .with_context(crash)?;
        let stats = checker.end().await?;
        report.check_clients(Disruption::Restarts, &stats)?;
        let seen = &stats.memberships;
        ensure!(seen.iter().all(|(voters, _)| *voters != 4), "a configuration had four voters: {seen:?}");
        check(namespace, change, created).await.with_context(crash)?;
        if let Change::ScaleUp = change {
            supervise(&interposer, &mut survivor, scale_down(namespace)).await?;
        }
        if !was_killed {
            survivor.kill().await?;
            // The namespace must be deletable without an operator.
            cluster::delete_namespace(namespace, CHANGE_TIMEOUT).await?;
            return Ok(round as u32);
        }
    }
    unreachable!("the range of writes has no end")
}

/// Runs `work`, and meanwhile restarts the operator as Kubernetes would: it exits if it cannot renew its lease.
async fn supervise<T>(
    interposer: &Interposer,
    operator: &mut Child,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::pin!(work);
    loop {
        tokio::select! {
            result = &mut work => return result,
            status = operator.wait() => {
                let status = status?;
                ensure!(status.code() == Some(LEASE_LOST) && interposer.has_lost_lease()?, "the operator ended with {status}");
                *operator = interposer.operator(NEVER)?;
            }
        }
    }
}

async fn scale_down(namespace: &str) -> anyhow::Result<()> {
    kubectl(namespace, &["scale", "ens/main", "--replicas=3"]).await?;
    wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=3", CHANGE_TIMEOUT).await?;
    until("only three pods are left", CHANGE_TIMEOUT, || async {
        Ok((pods(namespace).await?.len() == 3).then_some(()))
    })
    .await?;
    settled(namespace, CHANGE_TIMEOUT).await.map(drop)
}

async fn start_change(namespace: &str, change: Change, round: usize) -> anyhow::Result<()> {
    match change {
        Change::ScaleUp => kubectl(namespace, &["scale", "ens/main", "--replicas=5"]).await.map(drop),
        Change::Upgrade => {
            let tag = if round.is_multiple_of(2) { "next" } else { "dev" };
            patch(namespace, &format!("{{\"image\": {{\"tag\": {tag:?}}}}}")).await
        }
    }
}

async fn wait_for_change(namespace: &str, change: Change) -> anyhow::Result<()> {
    if let Change::ScaleUp = change {
        wait(namespace, "ens/main", "jsonpath={.status.votingMembers}=5", CHANGE_TIMEOUT).await?;
    }
    settled(namespace, ROLLOUT_TIMEOUT).await.map(drop)
}

/// Checks that no pod was created needlessly: an upgrade creates each of the three pods once, and a scale-up only the two new
/// ones.
async fn check(namespace: &str, change: Change, created: PodWatch) -> anyhow::Result<()> {
    let (old, new) = created.end().await?;
    let after = pods(namespace).await?;
    let is_old =
        |pod: &&serde_json::Value| pod["metadata"]["uid"].as_str().is_some_and(|uid| old.contains(uid));
    let kept = after.iter().filter(is_old).count();
    let expected = match change {
        Change::ScaleUp => (3, 2),
        Change::Upgrade => (0, 3),
    };
    let counts = (kept, new.len());
    ensure!(counts == expected, "pods kept and created: {counts:?} instead of {expected:?}");
    let main = json(namespace, &["ens/main"]).await?;
    let hash = main["status"]["rollout"]["targetHash"].clone();
    let is_updated =
        |pod: &serde_json::Value| pod["metadata"]["annotations"]["quorate.dev/template-hash"] == hash;
    ensure!(after.iter().all(is_updated), "a pod does not have the target template");
    Ok(())
}

/// Records the uids of all pods that exist at any time during a change.
struct PodWatch {
    /// The three pods from before the change.
    before: BTreeSet<String>,
    seen: Arc<Mutex<BTreeSet<String>>>,
    watch: Child,
    tasks: JoinSet<()>,
}

impl PodWatch {
    async fn start(namespace: &str) -> anyhow::Result<PodWatch> {
        let format = "jsonpath={.metadata.uid}{\"\\n\"}";
        let mut watch = Command::new("kubectl")
            .args([
                "--namespace",
                namespace,
                "get",
                "pods",
                "-l",
                "quorate.dev/ensemble=main",
                "--watch",
                "-o",
                format,
            ])
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("cannot start kubectl")?;
        let mut lines = BufReader::new(watch.stdout.take().context("stdout is not a pipe")?).lines();
        let seen = Arc::<Mutex<BTreeSet<String>>>::default();
        let mut before = BTreeSet::new();
        // The watch lists the existing pods first.
        while before.len() < 3 {
            before.insert(lines.next_line().await?.context("kubectl ended before it listed three pods")?);
        }
        let (all, mut tasks) = (seen.clone(), JoinSet::new());
        tasks.spawn(async move {
            while let Ok(Some(uid)) = lines.next_line().await {
                all.lock().unwrap_or_else(PoisonError::into_inner).insert(uid);
            }
        });
        Ok(PodWatch { before, seen, watch, tasks })
    }

    /// Stops the watch. Returns the pods from before the change, and those that were created since.
    async fn end(mut self) -> anyhow::Result<(BTreeSet<String>, BTreeSet<String>)> {
        self.watch.kill().await?;
        while self.tasks.join_next().await.is_some() {}
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let new = seen.difference(&self.before).cloned().collect();
        Ok((self.before, new))
    }
}
