//! The storm `watches`: sessions set many watches.
//!
//! Invariants:
//! * a storm fails if a server does not have the last watch of a session.
//!
//! See also: restoring watches (`session`), the same sessions with a killed leader (`failover`).

use anyhow::Context as _;

use super::bystander::Bystander;
use super::crowd::{Client, Crowd};
use super::session::SessionOptions;
use super::{Figure, Figures, StormPlan, StormRun};
use crate::nodes::Nodes;
use quorate_proto::Request;
use quorate_proto::request::{WatcherKind, WatcherRequest};

/// Measures the time in which the watches are set, and the memory that they take.
pub async fn measure(run: &StormRun) -> anyhow::Result<Figures> {
    let resident = || anyhow::Ok(run.memory()?.iter().map(|memory| memory.resident).sum::<u64>());
    run.nodes.fill(&[]).await?;
    let (plan, nodes) = (run.plan, run.nodes.clone());
    let script = move |client| hold_watches(client, plan, nodes.clone());
    let mut crowd = Crowd::open(run, SessionOptions::default(), script).await?;
    let bystander = Bystander::start(&run.nodes).await?;

    let before = resident()?;
    let time = crowd.step().await?;
    let grown = resident()?.saturating_sub(before);

    let mut figures = bystander.stop().await?;
    crowd.finish().await?;
    let watches = run.plan.sessions * run.plan.watches;
    figures.add_count(Figure::Sessions, run.plan.sessions);
    figures.add_count(Figure::Watches, watches);
    figures.add(Figure::Seconds, time.as_secs_f64());
    if !run.pids.is_empty() {
        figures.add(Figure::BytesPerWatch, grown as f64 / watches as f64);
    }
    Ok(figures)
}

/// Runs one session.
async fn hold_watches(mut client: Client, plan: StormPlan, nodes: Nodes) -> anyhow::Result<()> {
    client.next_step().await?;
    set_watches(&mut client, &plan, &nodes).await?;

    client.next_step().await?;
    client.wait_for_turn().await?;
    client.session.close().await
}

/// Sets the watches of a session, and returns the path of the last one.
pub(super) async fn set_watches(
    client: &mut Client,
    plan: &StormPlan,
    nodes: &Nodes,
) -> anyhow::Result<String> {
    let first = client.number % (plan.nodes / plan.watches) * plan.watches;
    let last = nodes.key(first + plan.watches - 1);

    // A few sessions at a time, so that the servers' memory grows by watches, not by queued requests.
    client.wait_for_turn().await?;
    client.session.watch(first..first + plan.watches).await?;
    check_watch(client, &last).await?;
    Ok(last)
}

pub(super) async fn check_watch(client: &mut Client, path: &str) -> anyhow::Result<()> {
    let watch = WatcherRequest { path: Some(path.to_owned()), kind: WatcherKind::Data };
    let checked = client.session.request(&Request::CheckWatches(watch)).await;
    checked.map(drop).with_context(|| format!("cannot confirm the watch on {path}"))
}
