//! The measurements of one round: memory, snapshots, restarts and large trees.
//!
//! Invariants:
//! * each group starts a fresh ensemble, and stops it at its end.
//!
//! See also: steady loads (`loads`), the table (`rows`).

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tokio::task::JoinSet;

use super::loads::{KEYS, THOROUGH, in_succession, load};
use super::product::{EnsembleSetup, Product, Running};
use super::rows::{Group, Row, Value};
use crate::connection::{Connection, bulk, keep};
use crate::load::{Load, LoadArgs, LoadPhase, LoadState};
use crate::memory::{Memory, to_mib};
use crate::nodes::make;
use crate::request::{Template, digits};

/// Sessions whose memory is measured.
const SESSIONS: u64 = 10_000;
/// Sessions that are opened before their pings begin. With TLS, opening all takes longer than their timeout.
const SESSIONS_AT_ONCE: u64 = 100;
/// Connections that open sessions, or fill a tree, in parallel.
const PARALLEL_CONNECTIONS: u64 = 64;
/// Children of each parent of a large tree, and bytes of each.
pub const CHILDREN: u64 = 1_000;
const NODE_BYTES: usize = 100;
/// Interval between checks of a server's memory and snapshots.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// A snapshot that has not grown for this long is complete.
const WHOLE_AFTER: Duration = Duration::from_secs(1);
/// The time limit for the next snapshot.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(300);
/// Idle time before memory counts as at rest. A server returns freed memory within seconds.
const REST: Duration = Duration::from_secs(10);
/// Number of watches in the large case, and number of sessions that hold them.
const WATCHES: u64 = 200_000;
const WATCHING: u64 = 200;

/// Measures a group of rows, other than those of steady loads.
pub async fn measure(
    group: Group,
    product: &Product,
    place: &EnsembleSetup,
) -> anyhow::Result<Vec<(Row, Value)>> {
    match group {
        Group::Sessions => sessions(product, place).await,
        Group::Memory => memory(product, place).await,
        Group::Tree => tree(product, place).await,
        Group::Scale if matches!(product, Product::ZooKeeper { .. }) => Ok(Vec::new()),
        Group::Scale => scale(product, place).await,
        Group::Load | Group::Reads | Group::Sets | Group::Writer => {
            unreachable!("`loads` measures {group:?}")
        }
    }
}

/// Returns the numbers below `count` that one of the [`PARALLEL_CONNECTIONS`] handles.
fn share(hand: u64, count: u64) -> impl Iterator<Item = u64> {
    (hand..count).step_by(usize::try_from(PARALLEL_CONNECTIONS).expect("a small number"))
}

/// Waits for all tasks, and returns their results. `what` is the message for a task that fails.
async fn join<T: 'static>(
    mut tasks: JoinSet<anyhow::Result<T>>,
    what: &'static str,
) -> anyhow::Result<Vec<T>> {
    let mut results = Vec::new();
    while let Some(ended) = tasks.join_next().await {
        results.push(ended.context(what)??);
    }
    Ok(results)
}

/// Opens sessions in parallel.
async fn open(running: &Running, count: u64) -> anyhow::Result<Vec<Connection>> {
    let targets = Arc::new(running.targets().await?);
    let mut hands = JoinSet::new();
    for hand in 0..PARALLEL_CONNECTIONS {
        let targets = Arc::clone(&targets);
        hands.spawn(async move {
            let mut open = Vec::new();
            for number in share(hand, count) {
                let at = usize::try_from(number).expect("an index fits") % targets.hosts.len();
                open.push(targets.connect(&targets.hosts[at]).await?);
            }
            anyhow::Ok(open)
        });
    }
    Ok(join(hands, "a connect task failed").await?.into_iter().flatten().collect())
}

async fn sessions(product: &Product, place: &EnsembleSetup) -> anyhow::Result<Vec<(Row, Value)>> {
    let running = Running::start(product, place).await?;

    // The first sessions cost a server additional memory, which is not part of the result.
    for connection in open(&running, PARALLEL_CONNECTIONS).await? {
        connection.close().await?;
    }
    let (rss, before) = (running.rss_bytes()?, running.snapshots()?);
    let state = LoadState::new();
    let mut kept = JoinSet::new();
    for _ in 0..SESSIONS / SESSIONS_AT_ONCE {
        for connection in open(&running, SESSIONS_AT_ONCE).await? {
            kept.spawn(keep(connection, Arc::clone(&state)));
        }
    }
    let grown = running.rss_bytes()?.saturating_sub(rss);
    let has_snapshot = running.snapshots()? != before;
    state.enter(LoadPhase::Stopped);
    join(kept, "a session task failed").await?;
    running.stop().await?;
    let number = grown as f64 / SESSIONS as f64 / 1_024.0;
    Ok(vec![(Row::Session, Value { number, has_snapshot, is_disturbed: false })])
}

/// Creates a node with this number of parents below it, each with 1,000 children. Returns its path.
pub async fn fill(running: &Running, parents: u64) -> anyhow::Result<String> {
    let mut open = open(running, PARALLEL_CONNECTIONS).await?;
    let control = &mut open[0];
    let root = make(control, &format!("{}/bench", running.targets().await?.chroot), 0).await?;
    bulk(control, &Template::create(&root, &[]), 0..parents, &[]).await?;
    let data: Arc<[u8]> = vec![b'x'; NODE_BYTES].into();
    let mut hands = JoinSet::new();
    for (hand, mut connection) in (0..PARALLEL_CONNECTIONS).zip(open) {
        let (data, root) = (Arc::clone(&data), root.clone());
        hands.spawn(async move {
            for parent in share(hand, parents) {
                let template = Template::create(&format!("{root}/{}", digits(parent)), &data);
                bulk(&mut connection, &template, 0..CHILDREN, &[]).await?;
            }
            connection.close().await
        });
    }
    join(hands, "a task that creates nodes failed").await?;
    Ok(root)
}

/// Waits until no snapshot is being written.
pub async fn settle(running: &Running) -> anyhow::Result<()> {
    let mut last = (running.snapshots()?, Instant::now());
    while last.1.elapsed() < WHOLE_AFTER {
        tokio::time::sleep(LOOK_EVERY).await;
        let now = running.snapshots()?;
        if now != last.0 {
            last = (now, Instant::now());
        }
    }
    Ok(())
}

/// Measures the private memory of the largest member, with 200,000 nodes.
async fn memory(product: &Product, place: &EnsembleSetup) -> anyhow::Result<Vec<(Row, Value)>> {
    let running = Running::start(product, place).await?;
    fill(&running, 200).await?;
    settle(&running).await?;
    tokio::time::sleep(REST).await;

    let mut largest = 0;
    for pid in running.pids() {
        largest = largest.max(Memory::of(pid)?.private.context("this kernel does not report RssAnon")?);
    }
    running.stop().await?;
    Ok(vec![(
        Row::PrivateMemory,
        Value { number: to_mib(largest), has_snapshot: false, is_disturbed: false },
    )])
}

async fn tree(product: &Product, place: &EnsembleSetup) -> anyhow::Result<Vec<(Row, Value)>> {
    let mut running = Running::start(product, place).await?;
    fill(&running, 1_000).await?;
    settle(&running).await?;

    let without = |number: f64| Value { number, has_snapshot: false, is_disturbed: false };
    let during = |number: f64| Value { has_snapshot: true, ..without(number) };
    let filled = to_mib(running.rss_bytes()?);
    let (stall_ms, peak) = during_snapshot(&running).await?;

    let restart = running.restart().await?;
    settle(&running).await?;
    let restarted = to_mib(running.rss_bytes()?);
    running.stop().await?;

    Ok(vec![
        (Row::Filled, without(filled)),
        (Row::SnapshotPeak, during(to_mib(peak) / filled)),
        (Row::Stall, during(stall_ms)),
        (Row::Restart, without(restart.as_secs_f64())),
        (Row::Restarted, without(restarted)),
    ])
}

/// Writes until the first member has taken a snapshot. Returns the maximum latency in ms and the maximum memory in
/// bytes meanwhile.
async fn during_snapshot(running: &Running) -> anyhow::Result<(f64, u64)> {
    let names = |snapshots: &BTreeSet<(PathBuf, u64)>| -> Vec<PathBuf> {
        snapshots.iter().map(|(path, _)| path.clone()).collect()
    };
    let before = names(&running.snapshots()?);
    let is_new = |files: &BTreeSet<(PathBuf, u64)>| names(files).iter().any(|path| !before.contains(path));

    let mut load = Load::start(&load("set", 16, 4), running.targets().await?).await?;
    let (begun, mut peak) = (Instant::now(), 0);
    let mut is_taken = false;
    let mut last = (running.snapshot_files()?, Instant::now());

    // The maximum latency since the last change of the files belongs to the snapshot if they change again.
    let (mut stall, mut since) = (Duration::ZERO, Duration::ZERO);

    while !is_taken || last.1.elapsed() < WHOLE_AFTER {
        ensure!(begun.elapsed() < SNAPSHOT_WAIT, "no snapshot was taken within {SNAPSHOT_WAIT:?}");
        load.pass(LOOK_EVERY).await?;
        peak = peak.max(running.rss_bytes()?);
        let (longest, now) = (load.take_longest(), running.snapshot_files()?);
        let has_begun = is_new(&last.0);
        since = if has_begun { since.max(longest) } else { longest };
        if now != last.0 {
            last = (now, Instant::now());
            if has_begun {
                stall = stall.max(std::mem::take(&mut since));
            }
        }
        is_taken = is_taken || is_new(&running.snapshots()?);
    }

    load.stop().await?;
    Ok((stall.as_secs_f64() * 1e3, peak))
}

/// Measures the slowdown of reads and creates in large trees.
async fn scale(product: &Product, place: &EnsembleSetup) -> anyhow::Result<Vec<(Row, Value)>> {
    let running = Running::start(product, place).await?;
    let beside = Baseline { product, place: EnsembleSetup { dir: place.dir.join("small"), ..*place } };

    // A million children below one parent: the keys.
    let mut found = beside.loss(&running, 1_000_000, [Row::WideReads, Row::WideCreates]).await?;

    let root = fill(&running, 4_000).await?;
    settle(&running).await?;
    found.extend(beside.loss(&running, KEYS, [Row::LargeReads, Row::LargeCreates]).await?);

    // Set the watches, and keep their sessions alive during the measurement.
    let state = LoadState::new();
    let mut kept = JoinSet::new();
    for (number, mut connection) in (0..).zip(open(&running, WATCHING).await?) {
        let watch = Template::watch(&format!("{root}/{}", digits(number)));
        bulk(&mut connection, &watch, 0..WATCHES / WATCHING, &[]).await.context("cannot set a watch")?;
        kept.spawn(keep(connection, Arc::clone(&state)));
    }
    found.extend(beside.loss(&running, KEYS, [Row::WatchedReads, Row::WatchedCreates]).await?);

    state.enter(LoadPhase::Stopped);
    join(kept, "a session task failed").await?;
    running.stop().await?;
    Ok(found)
}

/// An ensemble with a small tree, for comparison with a large one.
struct Baseline<'a> {
    product: &'a Product,
    place: EnsembleSetup,
}

impl Baseline<'_> {
    /// Returns the factor by which a fresh ensemble has a higher rate of reads, and of creates, than this one with
    /// `keys` nodes.
    async fn loss(
        &self,
        large: &Running,
        keys: u32,
        [reads, creates]: [Row; 2],
    ) -> anyhow::Result<Vec<(Row, Value)>> {
        let small = Running::start(self.product, &self.place).await?;
        let mut found = Vec::new();
        for (row, mix) in [(reads, "read"), (creates, "create")] {
            let turns = [(&small, load(mix, 64, 16)), (large, LoadArgs { keys, ..load(mix, 64, 16) })];
            let cells = in_succession(&turns, THOROUGH).await?;
            let (fresh, grown) = (cells[0].rate(), cells[1].rate());
            let is_disturbed = fresh.is_disturbed || grown.is_disturbed;
            found.push((row, Value { number: fresh.number / grown.number, is_disturbed, ..grown }));
        }
        small.stop().await?;
        Ok(found)
    }
}
