//! Finds the moment to which an undo of a change in the history goes back.
//!
//! A subtree is deleted node by node. Just before the deletion of its top, it is already empty, so all of these count
//! as one change.

use anyhow::Context as _;
use quorate_api::inspection::parse_id;
use quorate_base::Zxid;
use quorate_base::path::parent_of;
use quorate_datadir::past::{Change, HistoryQuery, Moment};
use serde::Deserialize;
use serde_json::{Value, json};
use zookeeper_client::Client;

use super::api::{CallError, NodePath};
use super::ensemble::explain;
use super::session::Session;
use crate::connection::Endpoint;

/// The longest pause between two deletions that belong together.
const PAUSE_MAX_MS: i64 = 10_000;
/// How long before a deletion the search for its beginning starts, before it takes the whole history.
const LOOKBACK_MS: i64 = 60_000;

#[derive(Deserialize)]
pub struct PointQuery {
    /// The top of the subtree.
    path: NodePath,
    /// A change in it.
    zxid: String,
}

/// Returns the subtree as `path`, and the moment as `to`, in the form that an undo takes.
pub async fn find(session: &Session, endpoint: &Endpoint, query: PointQuery) -> Result<Value, CallError> {
    let zxid = parse_id(&query.zxid).ok_or_else(|| CallError::Invalid("expected a zxid".to_owned()))?;
    let top = undone_top(session, &query.path).await?;
    let (path, limit) = (endpoint.server_path(&top)?, HistoryQuery::LIMIT_MAX);

    // Older logs are read only if the beginning may be in them.
    let mut since = (Zxid(zxid).counter() > 1).then_some(Moment::Zxid(Zxid(zxid - 1)));
    loop {
        let recent =
            HistoryQuery { deletions_only: false, path: path.clone(), recursive: true, since, limit };
        let history = endpoint.members().changes(&recent).await.map_err(explain)?;

        // The oldest change in a list that is cut may not be the beginning.
        let start = start_of(&history.changes, zxid).filter(|start| *start > 0 || !history.is_cut());
        let start =
            start.context("cannot find where this change began; press u, and enter a time before it")?;
        let first = &history.changes[start];
        since = match since {
            Some(Moment::Zxid(_)) if first.operation == "delete" => {
                Some(Moment::Time(first.time_ms - LOOKBACK_MS))
            }
            Some(Moment::Time(time))
                if time >= first.time_ms - PAUSE_MAX_MS || Zxid(first.zxid).counter() <= 1 =>
            {
                None
            }
            Some(_) | None => {
                let moment = moment_before(Zxid(first.zxid), first.time_ms, &history.changes);
                return Ok(json!({"path": top, "to": moment.to_string()}));
            }
        };
    }
}

/// Returns `path`, or the highest of its ancestors that no longer exists, without which it cannot come back.
pub async fn undone_top(session: &Session, path: &str) -> Result<String, CallError> {
    let climb = async |client: &Client| {
        let mut top = path;
        while top != "/" && parent_of(top) != "/" && client.check_stat(parent_of(top)).await == Ok(None) {
            top = parent_of(top);
        }
        Ok(top.to_owned())
    };
    session.run(climb).await
}

/// Returns a moment at which a subtree was as just before a txn. Its `changes` matter only if that txn begins an epoch.
pub fn moment_before(zxid: Zxid, time_ms: i64, changes: &[Change]) -> Moment {
    if zxid.counter() > 1 {
        return Moment::Zxid(Zxid(zxid.0 - 1));
    }

    // The first txn of an epoch has no predecessor by number. If the old leader's clock was ahead, going back by time
    // would undo its last changes, too.
    match changes.iter().rfind(|change| change.zxid < zxid.0) {
        Some(previous) if previous.time_ms >= time_ms => Moment::Zxid(Zxid(previous.zxid)),
        Some(_) | None => Moment::Time(time_ms.saturating_sub(1)),
    }
}

/// Returns the index of the txn `zxid`, or of the first of the deletions by the same session that lead up to it.
fn start_of(changes: &[Change], zxid: i64) -> Option<usize> {
    let mut start = changes.iter().position(|change| change.zxid == zxid)?;
    for (index, earlier) in changes[..start].iter().enumerate().rev() {
        // Other clients react to the deletions meanwhile.
        let (current, is_own) = (&changes[start], earlier.session == changes[start].session);
        let is_near = current.operation == "delete" && current.time_ms - earlier.time_ms <= PAUSE_MAX_MS;
        match (is_near, is_own) {
            (true, true) if earlier.operation == "delete" => start = index,
            (true, false) => {}
            (true, true) | (false, _) => break,
        }
    }
    Some(start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undo_of_a_new_leaders_first_txn_keeps_the_changes_of_a_clock_that_was_ahead() {
        let change = json!({
            "zxid": "0x100000007", "time_ms": 105, "operation": "set", "path": "/a", "session": "0x1", "users": [],
        });
        let changes = [serde_json::from_value(change).unwrap()];
        let before = |time_ms| moment_before(Zxid(0x2_0000_0001), time_ms, &changes);
        assert_eq!([102, 110].map(before), [Moment::Zxid(Zxid(0x1_0000_0007)), Moment::Time(109)]);
    }
}
