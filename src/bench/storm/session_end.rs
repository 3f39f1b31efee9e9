//! The storms `expiry` and `close`: sessions with ephemeral nodes end at once.
//!
//! Invariants:
//! * the storm lasts until the last ephemeral node is gone.
//!
//! See also: what other clients notice (`bystander`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tokio::time::sleep;

use super::bystander::Bystander;
use super::crowd::{Client, Crowd};
use super::session::{Session, SessionOptions};
use super::{Figure, Figures, Storm, StormPlan, StormRun};
use crate::connection::bulk;
use crate::request::Template;
use quorate_base::wire::Reader;
use quorate_proto::{Request, Stat};

/// Interval between checks whether the ephemeral nodes are gone.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Lets the sessions expire, or closes them.
pub async fn measure(run: &StormRun) -> anyhow::Result<Figures> {
    let (plan, parent) = (run.plan, run.nodes.keys());
    let mut options = SessionOptions::default();
    if plan.storm == Storm::Expiry {
        options.timeout = plan.session_timeout;
    }

    run.nodes.fill(&[]).await?;
    let create = Template::create_ephemeral(&parent);
    let crowd = Crowd::open(run, options, move |client| own_nodes(client, plan, create.clone())).await?;
    let bystander = Bystander::start(&run.nodes).await?;
    let mut observer = Session::open(&run.nodes, 0, SessionOptions::default()).await?;

    // The observer's server may not have applied all creates yet.
    observer.sync().await?;
    let nodes = count_children(&mut observer, &parent).await?;

    let begun = Instant::now();
    observer.idle(crowd.finish()).await??;
    while count_children(&mut observer, &parent).await? > 0 {
        sleep(POLL_INTERVAL).await;
    }

    // No server may end a session before its timeout, so that time does not count.
    let timeout = if plan.storm == Storm::Expiry { options.timeout } else { Duration::ZERO };
    let time = begun.elapsed().saturating_sub(timeout);

    let mut figures = bystander.stop().await?;
    observer.close().await?;
    figures.add_count(Figure::Sessions, plan.sessions);
    figures.add_count(Figure::Nodes, nodes);
    figures.add(Figure::Seconds, time.as_secs_f64());
    Ok(figures)
}

/// Creates the ephemeral nodes of one session, and ends the session in the next step.
async fn own_nodes(mut client: Client, plan: StormPlan, create: Template) -> anyhow::Result<()> {
    let (wanted, granted) = (plan.session_timeout, client.session.connection.session().timeout);
    ensure!(
        plan.storm == Storm::Close || granted == wanted,
        "the server grants a session timeout of {granted:?} instead of {wanted:?}; change --session-timeout"
    );

    let first = client.number * plan.ephemerals;
    let created = bulk(&mut client.session.connection, &create, first..first + plan.ephemerals, &[]).await;
    created.context("cannot create ephemeral nodes")?;
    client.next_step().await?;

    if plan.storm == Storm::Close {
        return client.session.close().await;
    }
    // With this last request the timeouts of all sessions begin together.
    client.session.request(&Request::Ping).await.map(drop)
}

async fn count_children(session: &mut Session, path: &str) -> anyhow::Result<u64> {
    let reply = session.request(&Request::exists(path)).await?;
    Ok(Stat::decode(&mut Reader::new(reply))?.num_children.unsigned_abs().into())
}
