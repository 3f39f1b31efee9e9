//! The storm `reconnect`: a follower is killed, and all its sessions move to the other members at once.
//!
//! See also: killing the follower (`compare::storms`).

use std::time::Instant;

use tokio::time::sleep;

use super::bystander::Bystander;
use super::crowd::{Client, Crowd};
use super::session::{SessionCounts, SessionOptions};
use super::{Figure, Figures, StormRun};

/// The index of the killed server. The first one has the bystander, and the last one leads.
const KILLED: usize = 1;

/// Measures the time from the kill until every session has had a reply from another member.
pub(crate) async fn reconnect(
    run: &StormRun,
    kill: impl AsyncFnOnce(&str) -> anyhow::Result<()>,
) -> anyhow::Result<Figures> {
    run.nodes.fill(&[]).await?;
    let (hosts, plan) = (&run.nodes.servers.hosts, run.plan);
    let numbers = (0..plan.sessions).map(|index| index * hosts.len() as u64 + KILLED as u64);
    let options = SessionOptions::replaced_after(plan.session_timeout);
    let mut crowd = Crowd::open_part(run, numbers, options, run_client).await?;
    let bystander = Bystander::start(&run.nodes).await?;

    let begun = Instant::now();
    kill(&hosts[KILLED]).await?;
    crowd.step().await?;
    let time = begun.elapsed();

    sleep(plan.duration).await;
    let mut figures = bystander.stop().await?;
    let SessionCounts { resumed, lost } = SessionCounts::sum(&crowd.finish().await?);
    figures.add_count(Figure::Sessions, plan.sessions);
    figures.add_count(Figure::ResumedSessions, resumed);
    figures.add_count(Figure::LostSessions, lost);
    figures.add(Figure::Seconds, time.as_secs_f64());
    Ok(figures)
}

async fn run_client(mut client: Client) -> anyhow::Result<SessionCounts> {
    client.next_step().await?;
    client.session.sync().await?;

    // Only a request shows whether the session has expired since.
    client.next_step().await?;
    client.wait_for_turn().await?;
    client.session.sync().await?;
    SessionCounts::at_close(client.session).await
}
