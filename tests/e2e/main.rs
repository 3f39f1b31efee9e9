//! Runs the operator and its ensembles on a real cluster, under continuous load of clients.
//!
//! `tests/e2e/run` starts the cluster and calls this program. Without arguments it runs the scenarios that CI runs for this
//! commit, with `--all` every scenario, and with names (`E-02`) only these, with all their sizes. `--write` puts the results into
//! the table in docs/contributing.md. `--list` only prints the names of the scenarios. `figures` measures and prints the rows of
//! docs/benchmarks.md for a cluster.

mod access;
mod apache;
mod application;
mod backups;
mod cert_manager;
mod chaos;
mod chart_values;
mod charts;
mod checker;
mod cluster;
mod crashes;
mod drift;
mod edits;
mod faults;
mod figures;
mod interposer;
mod losses;
mod monitoring;
mod operator_faults;
mod outages;
mod plugin;
mod recovery;
mod report;
mod restores;
mod rollouts;
mod rules;
mod scenarios;
mod schedule;
mod sessions;
mod sidecars;
mod sizes;
mod standbys;
mod tls;
mod volume_restores;
mod volumes;
mod zookeeper_chart;
mod zookeeper_values;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use report::{Report, Row};
use scenarios::{Concurrency, Scenario};

/// How many scenarios with [`Concurrency::Limited`] run at once. They mostly wait for members to settle, so two cores are
/// enough.
const PARALLEL_MAX: usize = 3;

/// The variants of a scenario that run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// The variants that CI runs.
    Ci,
    /// All variants, with every size.
    Full,
}

fn main() -> ExitCode {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("the runtime starts");
    match runtime.block_on(run()) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            println!("e2e: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> anyhow::Result<usize> {
    let (options, names): (Vec<String>, Vec<String>) = std::env::args()
        .skip(1)
        .partition(|word| ["--all", "--list", "--write", "figures"].contains(&&**word));
    let has = |option: &str| options.iter().any(|given| given == option);
    let coverage = if has("--all") || !names.is_empty() { Coverage::Full } else { Coverage::Ci };
    if has("--write") && coverage == Coverage::Ci {
        bail!("--write needs --all or names, because CI runs smaller variants of some scenarios");
    }
    let chosen = if has("figures") { Vec::new() } else { choose(&names, coverage).await? };
    if has("--list") {
        chosen.iter().for_each(|scenario| println!("{}", scenario.name));
        return Ok(0);
    }
    pin_images().await.context("pin the images")?;
    install().await.context("install the operator")?;
    if has("figures") {
        cluster::create_namespace("figures").await?;
        let missed = figures::measure("figures").await?;
        return cluster::delete_namespace("figures", Duration::from_secs(120)).await.map(|_| missed);
    }
    let started = Instant::now();
    let rows = tokio::select! {
        rows = run_all(chosen, coverage) => rows,
        () = cluster::removed() => bail!("the cluster was removed during the run"),
    };
    let failed = rows.iter().filter(|row| row.result.is_err()).count();
    println!("{}", report::table(&rows));
    if has("--write") {
        report::write(&rows)?;
    }
    let minutes = started.elapsed().as_secs_f64() / 60.0;
    println!("e2e: {} passed, {failed} failed in {minutes:.1} min", rows.len() - failed);
    Ok(failed)
}

/// Returns the scenarios with these names, or without names all of them or those of the current commit.
async fn choose(names: &[String], coverage: Coverage) -> anyhow::Result<Vec<&'static Scenario>> {
    let all: Vec<&str> = scenarios::ALL.iter().map(|scenario| scenario.name).collect();
    if let Some(name) = names.iter().find(|name| !all.contains(&&***name)) {
        bail!("unknown scenario {name}; expected one of: {}", all.join(" "));
    }
    let chosen = match coverage {
        Coverage::Ci => schedule::of_commit(&report::durations()?).await?,
        Coverage::Full if names.is_empty() => all,
        Coverage::Full => names.iter().map(String::as_str).collect(),
    };
    Ok(scenarios::ALL.iter().filter(|scenario| chosen.contains(&scenario.name)).collect())
}

/// Runs the scenarios in parallel as far as their [`Concurrency`] allows. Exclusive scenarios are last in the list, and each of
/// them waits for all others to end.
async fn run_all(chosen: Vec<&'static Scenario>, coverage: Coverage) -> Vec<Row> {
    let (mut rows, mut running) = (Vec::new(), JoinSet::new());
    let permits = Arc::new(Semaphore::new(PARALLEL_MAX));
    for scenario in chosen {
        match scenario.concurrency {
            Concurrency::Unlimited => {
                running.spawn(run_one(scenario, coverage));
            }
            Concurrency::Limited => {
                let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
                running.spawn(async move {
                    let row = run_one(scenario, coverage).await;
                    drop(permit);
                    row
                });
            }
            Concurrency::Exclusive => {
                rows.extend(join(&mut running).await);
                rows.push(run_one(scenario, coverage).await);
            }
        }
    }
    rows.extend(join(&mut running).await);
    // Parallel scenarios end in any order, and the table has the order of the list.
    rows.sort_by_key(|row| scenarios::ALL.iter().position(|scenario| scenario.name == row.name));
    rows
}

/// Waits for all running scenarios.
async fn join(running: &mut JoinSet<Row>) -> Vec<Row> {
    std::mem::take(running).join_all().await
}

async fn run_one(scenario: &'static Scenario, coverage: Coverage) -> Row {
    let started = Instant::now();
    let report = Report::new(scenario.name);
    report.log("started");
    let ended = scenarios::run(scenario.name, coverage, &report).await;
    let time = started.elapsed();
    let result = ended.map_err(|error| format!("{error:#}"));
    match &result {
        Ok(()) => report.log(format!("passed in {:.0} s", time.as_secs_f64())),
        Err(error) => report.log(format!("FAILED after {:.0} s: {error}", time.as_secs_f64())),
    }
    Row { name: scenario.name, description: scenario.description, result, time, gaps: report.gaps() }
}

/// A DaemonSet that uses every image on every node. The kubelet deletes unused images when the disk is nearly full, even the
/// pause image of every pod, and there is no registry to pull them from again.
const IMAGES: &str = r#"{
    apiVersion: apps/v1, kind: DaemonSet, metadata: {name: images}, spec: {
        selector: {matchLabels: {app: images}}, template: {
            metadata: {labels: {app: images}}, spec: {
                terminationGracePeriodSeconds: 0,
                initContainers: [
                    {name: members, image: "quorate:dev", imagePullPolicy: Never, args: [--version]},
                    {name: anyone, image: "quorate:anyone", imagePullPolicy: Never, args: [--version]}],
                containers: [
                    {name: pause, image: "quorate-kube/pause:1", imagePullPolicy: Never},
                    {name: tools, image: "quorate-kube/tools:1", imagePullPolicy: Never,
                     command: [sleep, "2147483647"]}]}}}}"#;

async fn pin_images() -> anyhow::Result<()> {
    cluster::apply("default", IMAGES).await?;
    cluster::kubectl("default", &["rollout", "status", "daemonset/images", "--timeout=60s"]).await.map(drop)
}

pub const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/charts/quorate");

/// Installs or upgrades the chart, with the image that `tests/e2e/run` loaded.
pub async fn install() -> anyhow::Result<()> {
    let arguments = [
        "upgrade",
        "--install",
        "quorate",
        CHART,
        "--namespace",
        "quorate-system",
        "--create-namespace",
        "--set",
        "image.tag=dev",
    ];
    cluster::run("helm", &arguments, "").await?;
    let limit = Duration::from_secs(60);
    cluster::wait("quorate-system", "deployment/quorate-operator", "condition=Available", limit)
        .await
        .map(drop)
}
