//! The calls that query the members instead of the tree: health, sessions, watchers, history and traffic.
//!
//! Invariants:
//! * a table is truncated to what a browser can draw, and its reply has the full length.
//!
//! See also: the requests to the admin ports (`tools::inspection`).

use std::time::Duration;

use anyhow::anyhow;
use quorate_api::inspection::Session;
use quorate_datadir::past::HistoryQuery;
use quorate_tools::discovery::{Members, Replies};
use quorate_tools::inspection::{Grouping, SortKey, TrafficMeter, View, is_unknown_command};
use quorate_tools::status::conditions::{next_step, of_ensemble};
use quorate_tools::status::table;
use serde::Deserialize;
use serde_json::{Value, json};

use super::api::{CallError, NodePath};
use super::counters;
use super::known_members::KnownMembers;
use crate::connection::Endpoint;
use quorate_tools::subtree::{is_within, join};

/// Maximum number of rows in a table.
const ROWS_MAX: usize = 200;
/// How long the members count for one table of the traffic.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Words the error of an admin port for the page.
pub fn explain(error: anyhow::Error) -> anyhow::Error {
    match is_unknown_command(&error) {
        true => {
            anyhow!("this needs a current Quorate; the servers are Apache ZooKeeper, or an older version")
        }
        // The name of the admin port's command means nothing to the user.
        false => {
            let causes =
                error.chain().map(ToString::to_string).filter(|cause| !cause.starts_with("cannot run "));
            anyhow!(Vec::from_iter(causes).join(": "))
        }
    }
}

/// Returns the JSON of `quorate status`, with the texts of its table, and the counters for the charts.
pub async fn members(known: &KnownMembers) -> Value {
    let members = &known.endpoint().members();
    let overview = members.status().await;
    known.update(&overview);
    let mut reply = table::json(&overview);
    for (member, row) in reply["members"].as_array_mut().into_iter().flatten().zip(&overview.rows) {
        member["id"] = row.id.map(|id| id.to_string()).into();
        member["state"] = table::state(&overview, row).into();
    }

    let mut conditions = of_ensemble(&overview);
    let next = next_step(&overview, &conditions);
    for (entry, line) in reply["conditions"].as_array_mut().into_iter().flatten().zip(&mut conditions) {
        if next.as_ref().is_some_and(|next| next.starts_with(&line.condition.remedy)) {
            line.condition.remedy.clear();
        }
        entry["line"] = line.to_string().into();
    }
    reply["nextStep"] = next.into();
    reply["isUnknown"] = (overview.is_quorum_unknown() || !known.has_seen_any()).into();
    if !known.has_seen_any() {
        let line = "no named server replies, and the ensemble may have other members";
        reply["conditions"] = json!([{"level": "Warning", "line": line}]);
    }

    // After two counts, a bare id would read like a third.
    reply["summary"] = table::summary_with(&overview, |id| format!(". The leader is member {id}")).into();
    reply["notes"] = table::notes(&overview).into();
    reply["counters"] = counters::sample(members, &overview).await;
    reply
}

#[derive(Deserialize)]
pub struct SessionQuery {
    /// Text in the id, the address or a user.
    #[serde(default)]
    filter: String,
}

/// Returns the sessions that match, the busiest first.
pub async fn sessions(members: &Members, query: SessionQuery) -> Result<Value, CallError> {
    let is_wanted = |session: &Session| {
        let id = format!("{:#x}", session.id);
        [&id, &session.address].into_iter().chain(&session.users).any(|text| text.contains(&query.filter))
    };
    Ok(session_table(members.sessions().await.map_err(explain)?, is_wanted))
}

pub async fn watchers(members: &Members, path: &str) -> Result<Value, CallError> {
    Ok(session_table(members.watchers(path).await.map_err(explain)?, |_| true))
}

fn session_table(replies: Replies<Session>, is_wanted: impl Fn(&Session) -> bool) -> Value {
    let mut wanted: Vec<&Session> = replies.items.iter().filter(|session| is_wanted(session)).collect();
    wanted.sort_by_key(|session| std::cmp::Reverse(session.requests));
    let matching = wanted.len();
    wanted.truncate(ROWS_MAX);
    json!({"items": wanted, "matching": matching, "total": replies.items.len(), "silent": replies.silent})
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ChangeQuery {
    path: NodePath,
    is_recursive: bool,
    #[serde(default)]
    is_deletions_only: bool,
    limit: Option<usize>,
}

/// Returns the newest changes, and how far back the history reaches.
pub async fn history(endpoint: &Endpoint, query: ChangeQuery) -> Result<Value, CallError> {
    let query = HistoryQuery {
        path: endpoint.server_path(&query.path)?,
        recursive: query.is_recursive,
        deletions_only: query.is_deletions_only,
        since: None,
        limit: query.limit.unwrap_or(ROWS_MAX),
    };
    let mut history = endpoint.members().history(&query).await.map_err(explain)?;
    history.changes.iter_mut().for_each(|change| strip_chroot(endpoint, &mut change.path));
    let (reach, gaps) =
        (history.start.to_string(), Vec::from_iter(history.gaps.iter().map(ToString::to_string)));
    Ok(json!({"changes": history.changes, "isCut": history.is_cut(), "reach": reach, "gaps": gaps}))
}

#[derive(Deserialize)]
pub struct TrafficQuery {
    below: NodePath,
    by: Grouping,
    sort: SortKey,
    client: Option<String>,
    user: Option<String>,
}

/// Samples the traffic of the members, and returns the tables of `quorate top`.
pub async fn top(endpoint: &Endpoint, query: TrafficQuery) -> Result<Value, CallError> {
    let TrafficQuery { below, by, sort, client, user } = query;
    let below = endpoint.server_path(&below)?;
    let traffic =
        TrafficMeter::new(endpoint.members()).sample(&below, SAMPLE_INTERVAL).await.map_err(explain)?;

    let view = View { by, sort, client, user };
    let mut rows = traffic.rows(&view);
    let omitted = rows.len().saturating_sub(ROWS_MAX);
    rows.truncate(ROWS_MAX);

    let mut slowest = traffic.slowest(&view);
    slowest.iter_mut().for_each(|request| strip_chroot(endpoint, &mut request.path));
    if matches!(view.by, Grouping::Path) {
        rows.iter_mut().for_each(|row| strip_chroot(endpoint, &mut row.name));
    }
    Ok(json!({"rows": rows, "omitted": omitted, "slowest": slowest, "silent": traffic.silent}))
}

/// Turns a path from an admin port into the one that the page knows.
fn strip_chroot(endpoint: &Endpoint, path: &mut String) {
    let chroot = endpoint.servers.chroot.trim_end_matches('/');
    if !chroot.is_empty() && is_within(path, chroot) {
        *path = join("/", &path[chroot.len()..]);
    }
}
