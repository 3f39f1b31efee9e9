//! The storms `large-node` and `large-list`: after each change, all watchers request the same large reply.
//!
//! Invariants:
//! * no large reply is sent before the first change, so the peak of memory belongs to the herd;
//! * a change follows only when every watcher has read the one before.
//!
//! See also: small socket buffers (`connection`).

use std::time::Duration;

use anyhow::{anyhow, bail};

use super::bystander::Bystander;
use super::crowd::{Client, Crowd};
use super::session::{Session, SessionOptions};
use super::{Figure, Figures, Storm, StormPlan, StormRun};
use crate::memory::to_mib;
use crate::request::open_node;
use quorate_base::Zxid;
use quorate_client::connection::{SocketBuffers, name_of};
use quorate_proto::request::{ReadRequest, SetWatchesRequest};
use quorate_proto::{ErrorCode, Op, Request};

/// Number of changes.
const CHANGES: u32 = 3;
/// The rate at which a slow watcher reads.
const SLOW_BYTES_PER_SECOND: u32 = 500_000;

/// Changes the node or the list, and measures the mean time until the last watcher has read it.
pub async fn measure(run: &StormRun) -> anyhow::Result<Figures> {
    let (plan, nodes) = (run.plan, &run.nodes);
    let (op, path, data) = match plan.storm == Storm::LargeNode {
        true => (Op::GetData, nodes.key(0), vec![b'x'; plan.size]),
        false => (Op::GetChildren, nodes.keys(), Vec::new()),
    };
    nodes.fill(&data).await?;

    let options = SessionOptions { buffers: SocketBuffers::Small, ..SessionOptions::default() };
    let mut crowd = Crowd::open(run, options, move |client| watch(client, plan, op, path.clone())).await?;
    let bystander = Bystander::start(nodes).await?;
    let mut writer = Session::open(nodes, 0, SessionOptions::default()).await?;
    let before = run.memory()?.iter().map(|memory| memory.resident).max();

    let mut time = Duration::ZERO;
    for change in 0..CHANGES {
        let changed = if op == Op::GetData {
            writer.try_request(&Request::set_data(nodes.key(0), data.clone())).await?
        } else {
            let child = nodes.key(plan.nodes + u64::from(change));
            writer.try_request(&Request::Create(open_node(&child, &[]))).await?
        };
        // A create that was repeated on a new connection may find its node.
        if let Err(error) = changed
            && ErrorCode::from_wire(error) != Some(ErrorCode::NodeExists)
        {
            bail!("cannot change the watched node: {}", name_of(error));
        }
        time += writer.idle(crowd.step()).await??;
    }

    let mut figures = bystander.stop().await?;
    writer.close().await?;
    let sizes = crowd.finish().await?.concat();
    figures.add_count(Figure::Sessions, plan.sessions);
    figures.add_count(Figure::Replies, sizes.len() as u64);
    figures.add_count(Figure::ReceivedBytes, sizes.iter().sum());
    figures.add(Figure::Seconds, (time / CHANGES).as_secs_f64());
    if let Some(before) = before {
        figures.add(Figure::MemoryBefore, to_mib(before));
    }
    Ok(figures)
}

/// Reads `path` with `op` after each change, and returns the sizes of the replies.
async fn watch(mut client: Client, plan: StormPlan, op: Op, path: String) -> anyhow::Result<Vec<u64>> {
    // This spreads the slow watchers evenly over the numbers.
    let is_slow = client.number * plan.slow_percent % 100 < plan.slow_percent;
    let rate = is_slow.then_some(SLOW_BYTES_PER_SECOND);

    // Unlike a read, setWatches sets the first watch without a large reply.
    client.session.sync().await?;
    let empty = SetWatchesRequest::empty(Zxid(client.session.connection.session().zxid));
    let (paths, watching) = (Some(vec![path.clone()]), ReadRequest::watching(&path));
    let (lists, request) = match op == Op::GetData {
        true => (SetWatchesRequest { data: paths, ..empty }, Request::GetData(watching)),
        false => (SetWatchesRequest { child: paths, ..empty }, Request::GetChildren(watching)),
    };
    client.session.request(&Request::SetWatches(Box::new(lists))).await?;

    let mut sizes = Vec::new();
    for _ in 0..CHANGES {
        let reconnections = client.session.reconnections;
        client.next_step().await?;

        let session = &mut client.session;
        let reply = loop {
            // The watch is lost with its connection. A sync then replaces the event, so that the read shows the change.
            let has_watch = session.reconnections == reconnections;
            if !has_watch {
                session.sync().await?;
            }
            let read = async {
                if has_watch {
                    session.connection.event().await?;
                }
                session.connection.send(&request).await?;
                session.connection.discard_reply(rate).await
            };
            match read.await {
                Ok(reply) => break reply,
                Err(_) => session.reconnect().await?,
            }
        };
        sizes.push(reply.map_err(|error| anyhow!("cannot read {path}: {}", name_of(error)))?);
    }

    client.next_step().await?;
    client.session.close().await?;
    Ok(sizes)
}
