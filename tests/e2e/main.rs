//! Runs the operator and its ensembles on a real cluster, under continuous load of clients.
//!
//! `tests/e2e/run` documents the arguments. It asks this program for the `--requirements` of the chosen scenarios, installs them,
//! starts the cluster, and calls this program again to run the scenarios.

mod catalog;
mod scenarios;
mod support;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use catalog::{FIXED_SET, SLICES};
use scenarios::{Concurrency, Coverage, SAMPLE_PARTS, SAMPLE_SEED, Scenario};
use support::report::{Outcome, Report};

/// How many scenarios with [`Concurrency::Limited`] run at once. They mostly wait for members to settle, so two cores are
/// enough.
const PARALLEL_MAX: usize = 3;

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

/// Executes the command line, and returns the number of failures.
async fn run() -> anyhow::Result<usize> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (queries, selection): (Vec<&str>, Vec<&str>) = arguments
        .iter()
        .map(String::as_str)
        .partition(|word| ["--list", "--requirements", "--slices"].contains(word));
    let is_figures = selection == ["figures"];
    let chosen = if is_figures { Vec::new() } else { choose(&selection)? };
    let coverage = if selection.is_empty() { Coverage::Short } else { Coverage::Full };

    match queries[..] {
        [] if is_figures => return measure_figures().await,
        [] => return run_scenarios(chosen, coverage).await,
        ["--slices"] => println!("{}", SLICES.len()),
        ["--list"] => chosen.iter().for_each(|one| println!("{:<25} {}", one.name, one.description)),
        ["--requirements"] => {
            let requirements: BTreeSet<_> = chosen.iter().flat_map(|one| one.requirements).collect();
            requirements.iter().for_each(|requirement| println!("{requirement:?}"));
        }
        _ => bail!("{} cannot be combined", queries.join(" and ")),
    }
    Ok(0)
}

/// Returns the scenarios that the arguments select, in the order in which they should start.
fn choose(selection: &[&str]) -> anyhow::Result<Vec<&'static Scenario>> {
    let all = || SLICES.iter().copied().flatten();
    let find = |name: &&str| {
        let scenario = all().find(|scenario| scenario.name == *name);
        scenario.with_context(|| {
            format!("unknown scenario or option {name}; `--list --all` prints the scenarios")
        })
    };
    match selection {
        [] => FIXED_SET.iter().map(find).collect(),
        ["--all"] => Ok(all().collect()),
        ["--sample", seed @ ..] => {
            let seed = if let [seed] = seed { seed.parse::<u32>().ok() } else { None };
            let seed = seed.context("--sample takes a seed, which is a number")?;
            SAMPLE_SEED.get_or_init(|| seed);
            Ok(all().skip((seed % SAMPLE_PARTS) as usize).step_by(SAMPLE_PARTS as usize).collect())
        }
        ["--slice", number @ ..] => {
            let number = if let [number] = number { number.parse::<usize>().ok() } else { None };
            let slice = number.and_then(|number| SLICES.get(number.checked_sub(1)?));
            let slice =
                slice.with_context(|| format!("--slice takes a number from 1 to {}", SLICES.len()))?;
            Ok(slice.iter().collect())
        }
        names => names.iter().map(find).collect(),
    }
}

/// Prints the cluster's rows of docs/benchmarks.md, and returns how many figures exceed their limit.
async fn measure_figures() -> anyhow::Result<usize> {
    install().await.context("cannot install the operator")?;
    support::cluster::create_namespace("figures").await?;
    let missed = scenarios::figures::measure("figures").await?;
    support::cluster::delete_namespace("figures", Duration::from_secs(120)).await?;
    Ok(missed)
}

/// Runs the scenarios, prints a summary, and returns how many failed.
async fn run_scenarios(chosen: Vec<&'static Scenario>, coverage: Coverage) -> anyhow::Result<usize> {
    install().await.context("cannot install the operator")?;

    let started = Instant::now();
    let outcomes = tokio::select! {
        outcomes = run_concurrently(chosen, coverage) => outcomes,
        () = support::cluster::removed() => bail!("the cluster was removed during the run"),
    };

    outcomes.iter().for_each(|outcome| println!("{outcome}"));
    let failed: Vec<&str> = outcomes.iter().filter(|one| !one.has_passed).map(|one| one.name).collect();
    let names = if failed.is_empty() { String::new() } else { format!(": {}", failed.join(" ")) };
    let (passed, minutes) = (outcomes.len() - failed.len(), started.elapsed().as_secs_f64() / 60.0);
    println!("e2e: {passed} passed, {} failed in {minutes:.1} min{names}", failed.len());
    Ok(failed.len())
}

/// Runs the scenarios in parallel as far as their [`Concurrency`] allows, and the exclusive ones after all others.
async fn run_concurrently(chosen: Vec<&'static Scenario>, coverage: Coverage) -> Vec<Outcome> {
    let (mut running, mut exclusive) = (JoinSet::new(), Vec::new());
    let permits = Arc::new(Semaphore::new(PARALLEL_MAX));
    for scenario in chosen {
        match scenario.concurrency {
            Concurrency::Unlimited => {
                running.spawn(run_one(scenario, coverage));
            }
            Concurrency::Limited => {
                let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
                running.spawn(async move {
                    let outcome = run_one(scenario, coverage).await;
                    drop(permit);
                    outcome
                });
            }
            Concurrency::Exclusive => exclusive.push(scenario),
        }
    }

    let mut outcomes = running.join_all().await;
    for scenario in exclusive {
        outcomes.push(run_one(scenario, coverage).await);
    }
    outcomes
}

async fn run_one(scenario: &'static Scenario, coverage: Coverage) -> Outcome {
    let started = Instant::now();
    let report = Report::new(scenario.name);
    report.log("started");
    let result = scenario.run(coverage, &report).await;
    report.finish(result, started.elapsed())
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
    support::cluster::run("helm", &arguments, "").await?;
    let limit = Duration::from_secs(60);
    support::cluster::wait("quorate-system", "deployment/quorate-operator", "condition=Available", limit)
        .await
        .map(drop)
}
