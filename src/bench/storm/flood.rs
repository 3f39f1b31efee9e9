//! The storm `flood`: one connection sends writes as fast as its server takes them.
//!
//! Invariants:
//! * the bystander and the flood each run alone first, so that the figures show what they cost each other;
//! * the flood never reconnects: an error, or a lost connection, fails the storm.
//!
//! See also: the other client (`bystander`).

use std::time::Instant;

use anyhow::Context as _;
use tokio::time::sleep;

use super::bystander::Bystander;
use super::session::{Session, SessionOptions};
use super::{Figure, Figures, StormRun};
use crate::connection::pipeline;
use crate::mix::Operation;
use crate::request::{ParentPaths, Template};

/// Limits of the writes in flight. Both exceed what a server takes from one connection by default.
const PIPELINE_WRITES: usize = 2_000;
const PIPELINE_BYTES: usize = 16 << 20;

/// Runs the bystander, the flood, and then both.
pub async fn measure(run: &StormRun) -> anyhow::Result<Figures> {
    run.nodes.fill(&[]).await?;

    let bystander = Bystander::start(&run.nodes).await?;
    sleep(run.plan.duration).await;
    let (_, idle_write) = bystander.stop_with_median().await?;

    let rate_alone = flood(run).await?;

    let bystander = Bystander::start(&run.nodes).await?;
    let rate = flood(run).await?;
    let (mut figures, write) = bystander.stop_with_median().await?;

    figures.add(Figure::RateAlone, rate_alone);
    figures.add(Figure::Rate, rate);
    figures.add(Figure::IdleWrite, idle_write.as_secs_f64() * 1e3);
    figures.add(Figure::MedianWrite, write.as_secs_f64() * 1e3);
    figures.add(Figure::Slowdown, write.div_duration_f64(idle_write));
    Ok(figures)
}

/// Floods the second server, or the only one, and returns the rate.
async fn flood(run: &StormRun) -> anyhow::Result<f64> {
    let parents = ParentPaths { keys: run.nodes.keys(), created: run.nodes.created_by(0) };
    let set = Template::of(Operation::Set, &parents, &vec![b'x'; run.plan.size]);
    let depth = PIPELINE_WRITES.min(PIPELINE_BYTES / run.plan.size.max(1));
    let mut session = Session::open(&run.nodes, 1, SessionOptions::default()).await?;

    let (begun, mut count) = (Instant::now(), 0_u32);
    let keys =
        std::iter::repeat(0).take_while(|_| begun.elapsed() < run.plan.duration).inspect(|_| count += 1);
    pipeline(&mut session.connection, &set, keys, &[], depth).await.context("the flood failed")?;
    let rate = f64::from(count) / begun.elapsed().as_secs_f64();

    session.close().await?;
    Ok(rate)
}
