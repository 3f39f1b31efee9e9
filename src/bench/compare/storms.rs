//! Storms on the servers of a comparison, including those that kill a member.
//!
//! Invariants:
//! * each storm has a fresh ensemble, so that the peak of a member's memory belongs to that storm. Only `failover` and
//!   `large-list`, whose figures are times, wait until ZooKeeper is warm;
//! * the nodes of a storm are not deleted: the ensemble's whole data directory is.
//!
//! See also: the storms (`bench::storm`).

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use tokio::time::sleep;

use super::loads::load;
use super::measurements::{CHILDREN, fill, settle};
use super::product::{EnsembleSetup, Member, Product, Running};
use super::rows::{Row, Value};
use super::warm_up::warm_up;
use crate::Targets;
use crate::memory::{Memory, to_mib};
use crate::storm::{Figure, Figures, Recovery, Storm, StormPlan, StormRun, failover, reconnect};
use quorate_base::wire::Reader;
use quorate_client::connection::name_of;
use quorate_proto::Request;

/// Pause between two attempts to open a session on a member that starts.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// Maximum time between a start and the reading of the memory.
const REST_MAX: Duration = Duration::from_secs(12);
/// The operations of the storms that begin on a warm ZooKeeper, and of their bystander.
const WARM_UP_MIX: &str = "read=40,watch=10,set=10,create=2,delete=2,list=1";

/// Measures the rows of a storm.
pub async fn measure(
    plan: &StormPlan,
    product: &Product,
    place: &EnsembleSetup,
) -> anyhow::Result<Vec<(Row, Value)>> {
    let mut running = Running::start(product, place).await?;
    if matches!(plan.storm, Storm::Failover | Storm::LargeList) {
        warm_up(&running, &load(WARM_UP_MIX, 64, 16)).await.context("cannot warm up")?;
    }

    let storm = async {
        if plan.storm == Storm::Restart {
            return restart(plan, product, &mut running).await;
        }
        let run = StormRun::new(*plan, running.targets().await?, running.pids()).await?;
        match plan.storm {
            Storm::Failover => {
                let login = running.login.clone();
                let kill_leader = async {
                    let leader = running.member_in(&["leader"]).await?;
                    leader.kill().await.map(|()| leader.host())
                };
                failover(&run, login.as_ref(), kill_leader).await
            }
            Storm::Reconnect => reconnect(&run, async |host: &str| running.kill(host).await).await,
            _ => run.measure().await,
        }
    };
    let figures = plan.within_time_limit(storm).await?;
    running.stop().await?;

    let value = |number| Value { number, has_snapshot: false, is_disturbed: false };
    Ok(figures.iter().map(|(figure, number)| (Row::Storm(plan.storm, figure), value(number))).collect())
}

/// Kills and starts a member with a large tree: with its data, and then, if it has a leader, without.
async fn restart(plan: &StormPlan, product: &Product, running: &mut Running) -> anyhow::Result<Figures> {
    let parents = plan.nodes.div_ceil(CHILDREN);
    let tree = FilledTree { root: fill(running, parents).await?, parents, targets: running.targets().await? };
    settle(running).await?;

    let has_leader = running.pids().len() > 1;
    let member = running.member_in(&["follower", "standalone"]).await?;
    let mut tree_bytes = member.memory()?.resident;

    member.kill().await?;
    let mut starts = vec![(Figure::Start as fn(Recovery) -> Figure, start(member, product, &tree).await?)];
    if has_leader {
        member.kill().await?;
        member.remove_data()?;
        starts.push((Figure::Refill, start(member, product, &tree).await?));
    }

    // Each reading includes some garbage, so the least is the closest to the size of the tree.
    tree_bytes = starts.iter().map(|(_, start)| start.memory.resident).fold(tree_bytes, u64::min);

    let mut figures = Figures::default();
    figures.add_count(Figure::Nodes, parents * CHILDREN);
    figures.add(Figure::TreeMemory, to_mib(tree_bytes));
    for (figure, start) in starts {
        figures.add(figure(Recovery::Seconds), start.time.as_secs_f64());
        figures.add(figure(Recovery::PeakMemory), to_mib(start.memory.peak));
        figures.add(figure(Recovery::PeakRatio), start.memory.peak as f64 / tree_bytes as f64);
        if has_leader {
            figures.add_count(figure(Recovery::Drops), start.drops);
        }
    }
    Ok(figures)
}

/// The nodes that a started member must have.
struct FilledTree {
    root: String,
    parents: u64,
    targets: Targets,
}

/// The measurement of one start of a member.
struct MemberStart {
    /// Time until the member has opened a session.
    time: Duration,
    memory: Memory,
    /// How often the member has lost its leader.
    drops: u64,
}

/// Starts a killed member, and checks that it has the tree.
async fn start(member: &mut Member, product: &Product, tree: &FilledTree) -> anyhow::Result<MemberStart> {
    // A member may report that it follows while it still applies its log. A new session is a write, and waits for that.
    let begun = Instant::now();
    member.respawn(product)?;
    let mut connection = loop {
        if let Ok(connection) = tree.targets.connect(&member.host()).await {
            break connection;
        }
        if let Some(exit) = member.describe_exit()? {
            bail!("the started member {exit}");
        }
        sleep(RETRY_PAUSE).await;
    };
    let time = begun.elapsed();

    // The member needs a while to return the memory that its start has used. A small tree is not worth the wait.
    sleep(REST_MAX.min(time * 2)).await;
    let memory = member.memory()?;

    // A member looks for a leader once at its start, and again whenever it is dropped.
    let report = member.query("mntr").await?;
    let searches =
        report.lines().find_map(|line| line.strip_prefix("zk_looking_count\t")?.parse::<u64>().ok());
    let drops = searches.context("the reply to mntr has no zk_looking_count")?.saturating_sub(1);

    // A fast start counts only if the member has the whole tree: the parents and their children.
    let counted = connection.call(&Request::GetAllChildrenNumber { path: Some(tree.root.clone()) }).await?;
    let counted = counted.map_err(|error| anyhow!("cannot count the nodes: {}", name_of(error)))?;
    let (found, expected) = (Reader::new(counted).i32("totalNumber")?, tree.parents * (CHILDREN + 1));
    ensure!(u64::try_from(found) == Ok(expected), "the started member has {found} of {expected} nodes");
    connection.close().await?;
    Ok(MemberStart { time, memory, drops })
}
