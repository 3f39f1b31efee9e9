//! Tests with real processes: members that are killed under load, and the figures of this machine.
//!
//! `cargo test --release --test processes` runs all of them: the memory of idle sessions and of a restarted server, a
//! minute of kills of a single member, a minute in which three members move to TLS, the start of a hundred guests, half
//! a minute of kills of the leader, and a minute in which members are killed, frozen and emptied in turn. `… -- turns`
//! runs only the last one, for three minutes; `… -- secured` only the move to TLS; `… -- guests` measures what two
//! hundred guests cost the members; `… -- figures` measures elections, and prints a row for the table in the docs.

mod alone;
mod ensemble;
mod figures;
mod guests;
mod idle;
mod secured;
#[path = "../testkit/mod.rs"]
mod testkit;
mod turns;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use quorate_base::rng::Rng;
use tokio::runtime::Builder;
use tokio::time::{Instant, sleep};
use zookeeper_client::Client;

use ensemble::Ensemble;
use testkit::load::{self, Clients, Ledger, Load, SESSION};

/// Duration of the test that kills leaders.
const KILL_DURATION: Duration = Duration::from_secs(30);
/// Time between the moment when all members serve and the next kill, in ms: the minimum, and the random part on top.
const BETWEEN_KILLS_MS: (u64, u64) = (1_000, 3_000);
/// Time limit for a new leader, and until all members serve again: three times `initLimit`.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Limit of the longest gap between two acknowledged writes: three times the lowest value to expect.
const GAP_MAX: Duration = Duration::from_secs(3);
/// Fewer kills in this time mean that recovery is slow, or that the test hardly tested anything.
const KILLS_MIN: usize = 4;

fn main() -> ExitCode {
    let runtime = Builder::new_multi_thread().enable_all().build().expect("tasks can be started");
    let what = std::env::args().nth(1);
    let done = match what.as_deref() {
        Some("figures") => runtime.block_on(figures::run()),
        Some("guests") => {
            runtime.block_on(guests::measure(guests::LARGE_SCENARIO)).map(|output| println!("{output}"))
        }
        Some("secured") => runtime.block_on(secured::migrate()).map(|output| println!("{output}")),
        Some("turns") => {
            runtime.block_on(turns::run(turns::EXTENDED_DURATION)).map(|output| println!("{output}"))
        }
        _ => runtime.block_on(run_all()),
    };

    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("processes: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Creates an empty directory for this process. It is kept after a failure, for its logs.
pub fn fresh_directory(name: &str) -> anyhow::Result<PathBuf> {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    if dir.exists() {
        std::fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    Ok(dir)
}

async fn run_all() -> anyhow::Result<()> {
    let (sessions, bytes) = idle::measure().await?;
    println!("each of {sessions} idle sessions costs {bytes} bytes");
    let (before, after) = idle::measure_start().await?;
    println!("a server took {} MiB, and {} MiB after it was started again", before >> 20, after >> 20);
    let alone = alone::kill().await?;
    println!("{alone}");
    let secured = secured::migrate().await?;
    println!("{secured}");
    println!("{}", guests::measure(guests::DEFAULT_SCENARIO).await?);
    let leaders = kill_leaders().await?;
    let turns = turns::run(turns::DEFAULT_DURATION).await?;
    println!("processes: {alone}; {secured}; {leaders}; {turns}");
    Ok(())
}

async fn kill_leaders() -> anyhow::Result<String> {
    let dir = fresh_directory("killed")?;
    let mut ensemble = Ensemble::start(&dir, 3).await?;
    let ledger = Arc::new(Ledger::default());
    let load = Load::start(
        &ensemble.hosts(),
        Clients { writers: 8, setters: 2, holders: 16, session: SESSION },
        &ledger,
    )
    .await?;

    let end = Instant::now() + KILL_DURATION;
    let mut rng = Rng::new(1);
    let mut elections = Vec::new();
    while Instant::now() < end {
        sleep(Duration::from_millis(BETWEEN_KILLS_MS.0 + rng.below(BETWEEN_KILLS_MS.1))).await;
        let leader = ensemble.leader(RECOVERY_TIMEOUT).await?;
        ensemble.kill(leader).await?;
        let killed = Instant::now();
        let next = ensemble.leader(RECOVERY_TIMEOUT).await?;
        ensure!(next != leader, "a killed member leads");
        elections.push(killed.elapsed());
        ensemble.restart(leader)?;
        ensemble.wait_until_serving(RECOVERY_TIMEOUT).await?;
    }

    load.stop().await?;
    elections.sort();
    let kills = elections.len();
    println!(
        "{kills} leaders killed, new leader after {:?} (median) to {:?}",
        elections[kills / 2],
        elections[kills - 1]
    );

    let checked = check_leader_kills(&ensemble, &ledger, kills).await?;
    drop(ensemble);
    std::fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    Ok(checked)
}

async fn check_leader_kills(ensemble: &Ensemble, ledger: &Ledger, kills: usize) -> anyhow::Result<String> {
    let (writes, gap) = (check_data(ensemble, ledger).await?, ledger.longest_gap());
    ensure!(kills >= KILLS_MIN, "only {kills} kills in {KILL_DURATION:?}");
    ensure!(gap <= GAP_MAX, "the longest gap is {gap:?}, over {GAP_MAX:?}");
    Ok(format!(
        "{kills} leaders killed, {writes} writes on every member, no session lost, longest gap {} ms",
        gap.as_millis()
    ))
}

/// Returns the number of acknowledged creates. Fails if one is missing on a member, if members differ, or if a session
/// or a set was lost.
pub async fn check_data(ensemble: &Ensemble, ledger: &Ledger) -> anyhow::Result<usize> {
    let acknowledged = ledger.acknowledged();
    let (gap, mut lost) = (ledger.longest_gap(), ledger.lost());
    println!(
        "{} creates and {} sets acknowledged, {} writes of unknown fate, longest gap {gap:?}",
        acknowledged.len(),
        ledger.sets(),
        ledger.unknown()
    );

    let mut first: Option<BTreeSet<String>> = None;
    for at in 0..ensemble.size() {
        match (check_acknowledged(ensemble, at, &acknowledged).await, &first) {
            (Err(error), _) => lost.push(format!("{error:#}")),
            (Ok(held), None) => first = Some(held),
            (Ok(held), Some(first)) => {
                let differ: Vec<_> = first.symmetric_difference(&held).take(5).collect();
                ensure!(differ.is_empty(), "members 1 and {} differ at {differ:?}", at + 1);
            }
        }
    }

    ensure!(lost.is_empty(), "{} losses:\n{}", lost.len(), lost.join("\n"));
    ensure!(!acknowledged.is_empty(), "nothing was written");
    Ok(acknowledged.len())
}

/// Returns every written path that a member has. Fails if an acknowledged one is missing.
pub async fn check_acknowledged(
    ensemble: &Ensemble,
    at: usize,
    acknowledged: &[String],
) -> anyhow::Result<BTreeSet<String>> {
    let held = written(&ensemble.host(at)).await?;
    let missing: Vec<_> = acknowledged.iter().filter(|path| !held.contains(*path)).collect();
    ensure!(
        missing.is_empty(),
        "member {} lacks {} acknowledged writes, {} among them",
        at + 1,
        missing.len(),
        missing[0]
    );
    Ok(held)
}

/// Returns every written path that a member has, and checks the data of some of them.
async fn written(host: &str) -> anyhow::Result<BTreeSet<String>> {
    let client = load::connect(host).await?;
    client.sync("/").await.context("sync")?;
    let mut paths = BTreeSet::new();
    for writer in children(&client, "/written").await? {
        for directory in children(&client, &writer).await? {
            paths.extend(children(&client, &directory).await?);
        }
    }
    let sample = paths.iter().step_by(97);
    for path in sample {
        let (data, _) = client.get_data(path).await.with_context(|| format!("cannot read {path}"))?;
        if data != path.as_bytes() {
            bail!("{path} on {host} holds {}", String::from_utf8_lossy(&data));
        }
    }
    Ok(paths)
}

async fn children(client: &Client, path: &str) -> anyhow::Result<Vec<String>> {
    let names = client.list_children(path).await.with_context(|| format!("cannot list {path}"))?;
    Ok(names.into_iter().map(|name| format!("{path}/{name}")).collect())
}
