//! The sequence counters of ClickHouse Keeper, which no reply shows.
//!
//! A parent's `cversion` is an upper bound: each create raises both, but deletes and sets of children raise only the
//! `cversion`. No formula does better, since a conversion from ZooKeeper starts both at the same value.

use anyhow::Context as _;
use quorate_base::wire::Reader;
use quorate_core::proto::{Acl, CreateMode, CreateRequest, Request, Stat};

use super::node::join;
use super::session::{Batch, Ensemble, Session};

/// The subtree in which Keeper describes itself. On any other server that is data.
pub const KEEPER_PATH: &str = "/keeper";
const PROBE_CHILD: &str = "/quorate-probes-counter-";

/// Returns the stat of a node that Keeper has had for longer than the multiRead.
pub(super) async fn marker(session: &mut Session) -> anyhow::Result<Option<Stat>> {
    let mut batch = Batch::default();
    batch.push(&Request::exists("/keeper/api_version"));
    let body = session.read(&batch).await?.pop().and_then(Result::ok);
    Ok(body.map(|body| Stat::decode(&mut Reader::new(body))).transpose()?)
}

/// Creates and deletes a sequential child of each parent. Returns their numbers; `None` where that is refused.
pub async fn probe_counters(ensemble: &Ensemble, parents: &[&str]) -> anyhow::Result<Vec<Option<i64>>> {
    let (mut creates, mut deletes) = (Batch::default(), Batch::default());
    for parent in parents {
        // Ephemeral, so that an interruption leaves nothing behind.
        let (child, mode) = (join(parent, PROBE_CHILD), CreateMode::EphemeralSequential);
        creates.push(&Request::Create(CreateRequest::new(child, Vec::new(), Acl::open(), mode)));
    }

    let (mut session, mut numbers) = (ensemble.open().await?, Vec::new());
    for reply in session.send(&creates).await? {
        let Ok(body) = reply else {
            numbers.push(None);
            continue;
        };
        let path = Reader::new(body).string("path")?.context("the reply to a create has no path")?;
        numbers.push(path.rsplit_once(PROBE_CHILD).and_then(|(_, number)| number.parse().ok()));
        deletes.push(&Request::delete(path));
    }
    session.send(&deletes).await?;
    session.close().await;
    Ok(numbers)
}
