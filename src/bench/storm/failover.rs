//! The storm `failover`: the leader is killed under sessions with many watches.
//!
//! The sessions of each member have a process of their own. So no process needs more open files than a server, and the
//! clients of a surviving member do not queue behind those that reconnect.
//!
//! See also: such a process (`crowd_process`), killing the leader (`compare::storms`).

use std::time::Instant;

use anyhow::Context as _;
use tokio::time::sleep;

use super::bystander::Bystander;
use super::crowd::Client;
use super::crowd_process::CrowdProcess;
use super::session::SessionCounts;
use super::watches::{check_watch, set_watches};
use super::{Figure, Figures, StormPlan, StormRun};
use crate::compare::Login;
use crate::nodes::Nodes;

/// Number of steps of [`run_client`] before its last one.
pub(super) const STEPS: usize = 4;
/// One in this many sessions of each member sends a request right after the kill. If all did, the time would mostly be
/// that of their burst, which is long even without a failover.
const SAMPLE_INTERVAL: u64 = 100;

/// Measures the time from `kill_leader` until the sessions of the other members are served, and until every session has
/// its watches again. `kill_leader` returns the address of the killed member.
pub(crate) async fn failover(
    run: &StormRun,
    login: Option<&Login>,
    kill_leader: impl Future<Output = anyhow::Result<String>>,
) -> anyhow::Result<Figures> {
    run.nodes.fill(&[]).await?;
    let (hosts, mut crowds) = (&run.nodes.servers.hosts, Vec::new());
    for member in 0..hosts.len() {
        crowds.push(CrowdProcess::spawn(run, member, login)?);
    }
    gather(&mut crowds).await?;
    step(&mut crowds).await?;
    let bystander = Bystander::start(&run.nodes).await?;

    let begun = Instant::now();
    let killed = kill_leader.await?;
    let killed = hosts.iter().position(|host| *host == killed).context("the leader is not a member")?;
    crowds.swap(0, killed);
    let (orphans, survivors) = crowds.split_at_mut(1);
    let sync = async |crowds: &mut [CrowdProcess]| {
        step(crowds).await?;
        let sample_served = begun.elapsed();
        step(crowds).await?;
        anyhow::Ok((sample_served, begun.elapsed()))
    };
    let ((sample_served, all_served), _) = tokio::try_join!(sync(survivors), sync(orphans))?;

    // This step is short, unless restoring the watches has caused another election, so that the first sessions must
    // reconnect again.
    step(&mut crowds).await?;
    let time = begun.elapsed();

    sleep(run.plan.duration).await;
    let mut figures = bystander.stop().await?;
    begin_step(&mut crowds).await?;
    let mut counts = Vec::new();
    for crowd in crowds {
        counts.push(crowd.finish().await?);
    }
    let SessionCounts { resumed, lost } = SessionCounts::sum(&counts);

    figures.add_count(Figure::Sessions, run.plan.sessions);
    figures.add_count(Figure::Watches, run.plan.sessions * run.plan.watches);
    figures.add_count(Figure::ResumedSessions, resumed);
    figures.add_count(Figure::LostSessions, lost);
    figures.add(Figure::SampleServed, sample_served.as_secs_f64());
    figures.add(Figure::SurvivorsServed, all_served.as_secs_f64());
    figures.add(Figure::Seconds, time.as_secs_f64());
    Ok(figures)
}

/// Runs one client of the storm.
pub(super) async fn run_client(
    mut client: Client,
    plan: StormPlan,
    nodes: Nodes,
) -> anyhow::Result<SessionCounts> {
    client.next_step().await?;
    let last = set_watches(&mut client, &plan, &nodes).await?;

    // A sync needs a leader. A session that finds its connection closed restores its watches on a new one.
    client.next_step().await?;
    if (client.number / nodes.servers.hosts.len() as u64).is_multiple_of(SAMPLE_INTERVAL) {
        client.session.sync().await?;
    }
    client.next_step_connected().await?;
    client.session.sync().await?;
    client.next_step().await?;
    check_watch(&mut client, &last).await?;

    // Only a request shows whether the session has expired since.
    client.next_step().await?;
    client.wait_for_turn().await?;
    check_watch(&mut client, &last).await?;
    SessionCounts::at_close(client.session).await
}

async fn step(crowds: &mut [CrowdProcess]) -> anyhow::Result<()> {
    begin_step(crowds).await?;
    gather(crowds).await
}

async fn begin_step(crowds: &mut [CrowdProcess]) -> anyhow::Result<()> {
    for crowd in crowds {
        crowd.begin_step().await?;
    }
    Ok(())
}

async fn gather(crowds: &mut [CrowdProcess]) -> anyhow::Result<()> {
    for crowd in crowds {
        crowd.gather().await?;
    }
    Ok(())
}
