//! Sequence counters. No request sets one, but each create of a child advances it, also if the same multi deletes the
//! child again.
//!
//! Invariants:
//! * the temporary child never outlives its txn, so an interruption leaves nothing behind.

use std::collections::HashMap;

use bytes::Bytes;
use quorate_base::path::parent_of;
use quorate_base::wire::Reader;
use quorate_core::proto::request::ANY_VERSION;
use quorate_core::proto::{Acl, CreateMode, CreateRequest, MultiOp, Request};

use super::node::{join, sequence_number};
use crate::discovery::Members;
use quorate_datadir::past::{HistoryQuery, Moment, PastTree};

/// Steps of one plan that take about a minute.
const PLAN_STEPS_MAX: u32 = 1_000_000;
/// A gap that is closed even beyond that limit, since it costs only one small request.
const SMALL_GAP: u32 = 100;
/// Size of one multi: far below `jute.maxbuffer`, and short enough not to delay other clients.
const MULTI_BYTES: usize = 32 << 10;
/// Bytes of a create and a delete in a multi, besides their paths.
const STEP_BYTES: usize = 65;
const TEMPORARY_CHILD: &str = "/quorate-advances-counter";

/// The steps that a plan has so far.
#[derive(Default)]
pub(super) struct StepBudget(u32);

impl StepBudget {
    /// Reserves the steps for a gap, and returns whether they fit.
    pub fn reserve(&mut self, gap: u32) -> bool {
        let total = self.0.saturating_add(gap);
        if total <= PLAN_STEPS_MAX {
            self.0 = total;
        }
        total <= PLAN_STEPS_MAX || gap <= SMALL_GAP
    }
}

/// Returns a multi that advances the counter of `parent` by at most `gap`, and by how much.
pub(super) fn step_request(parent: &str, gap: u32) -> (Request, u32) {
    let child = join(parent, TEMPORARY_CHILD);
    let steps = u32::try_from(MULTI_BYTES / (STEP_BYTES + 2 * child.len())).unwrap_or(gap).clamp(1, gap);

    let create =
        MultiOp::Create(CreateRequest::new(&child, Bytes::new(), Acl::open(), CreateMode::Persistent));
    let step = [create, MultiOp::Delete { path: Some(child), version: ANY_VERSION }];
    (Request::Multi((0..steps).flat_map(|_| step.clone()).collect()), steps)
}

/// Returns the error code in the reply to a multi; `None` if it has succeeded.
pub(super) fn multi_error(reply: Bytes) -> anyhow::Result<Option<i32>> {
    // A failed multi has only results of type -1, with the code 0 for those before the cause.
    let mut body = Reader::new(reply);
    while let (-1, false, _) = (body.i32("type")?, body.bool("done")?, body.i32("err")?) {
        match body.i32("err")? {
            0 => {}
            code => return Ok(Some(code)),
        }
    }
    Ok(None)
}

/// Returns the counters that parents below `top` have reached after `past`, by their paths without a chroot. A deleted
/// parent must not give out these numbers again once it is recreated.
pub(super) async fn later_counters(
    members: &Members,
    top: String,
    past: &PastTree,
) -> anyhow::Result<HashMap<String, u32>> {
    let since = Some(Moment::Zxid(past.zxid));
    let query = HistoryQuery {
        deletions_only: false,
        path: top,
        recursive: true,
        since,
        limit: HistoryQuery::LIMIT_MAX,
    };
    let history = members.changes(&query).await?;
    if let Some(gap) = history.gaps.first() {
        anyhow::bail!("{gap}");
    }
    let changes = history.omitted + history.changes.len() as u64;

    let mut counters = HashMap::new();
    for change in &history.changes {
        let Some(number) = sequence_number(&change.path) else { continue };
        let parent = parent_of(&change.path);
        let Some(node) = past.tree.node(parent) else { continue };

        // A number that the counter cannot have reached is something else, such as a time.
        if number < u64::from(node.stat_persisted().cversion.cast_unsigned()) + changes {
            let counter = counters.entry(parent.to_owned()).or_insert(0);
            *counter = u32::try_from(number + 1).unwrap_or(u32::MAX).max(*counter);
        }
    }
    Ok(counters)
}
