//! The calls that read a whole subtree: its sizes, and the search.
//!
//! See also: the reading itself (`subtree`).

use std::ops::ControlFlow;

use serde::Deserialize;
use serde_json::{Value, json};

use super::api::{CallError, NodePath};
use super::session::Session;
use quorate_tools::names::escaped;
use quorate_tools::subtree::{self, Ensemble, Filter, Size, SizeOrder, SizeQuery};

/// Number of nodes up to which a subtree is measured without the user's confirmation. Opening a branch must not load
/// the servers.
const UNCONFIRMED_NODES_MAX: usize = 20_000;
/// Number of the largest children whose sizes the page gets.
const SIZES_MAX: usize = 1_000;
/// Number of matches after which a search stops.
const MATCHES_MAX: usize = 200;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SizesQuery {
    path: NodePath,
    #[serde(default)]
    is_confirmed: bool,
}

/// Returns the sizes of a subtree and of its children; only the number of its nodes if it is too large.
pub async fn sizes(session: &Session, ensemble: &Ensemble, query: SizesQuery) -> Result<Value, CallError> {
    if !query.is_confirmed {
        let nodes =
            1 + session.run(async |client| Ok(client.count_descendants_number(&query.path).await?)).await?;
        if nodes > UNCONFIRMED_NODES_MAX {
            return Ok(json!({"nodes": nodes}));
        }
    }

    let parts = SizeQuery { depth: 1, order: SizeOrder::Bytes, limit: SIZES_MAX };
    let sizes = subtree::sizes(ensemble, &query.path, parts, &mut |_| {}).await?;
    let child = |size: &Size| {
        json!({
            "name": size.path.rsplit('/').next(),
            "nodes": size.nodes,
            "bytes": size.bytes,
            "isPartial": size.is_incomplete,
            "isUnreadable": size.is_incomplete && size.nodes == 1,
        })
    };
    Ok(json!({
        "nodes": sizes.total.nodes,
        "bytes": sizes.total.bytes,
        "isPartial": sizes.total.is_incomplete,
        "children": sizes.largest.iter().map(child).collect::<Vec<_>>(),
        "remarks": Vec::from_iter(unreadable_remark(&sizes.unreadable)),
    }))
}

#[derive(Deserialize)]
pub struct SearchQuery {
    path: NodePath,
    by: SearchField,
    text: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum SearchField {
    Name,
    Data,
}

/// Returns the first nodes whose name or data contains a text. Case matters only in data, which may be binary.
pub async fn search(ensemble: &Ensemble, query: SearchQuery) -> Result<Value, CallError> {
    let (in_name, data) = match query.by {
        SearchField::Name => (query.text.to_lowercase(), None),
        SearchField::Data => (String::new(), Some(query.text.into_bytes())),
    };
    let (filter, mut paths) = (Filter { data, ..Filter::default() }, Vec::new());
    let mut collect = |path: String, _: &_| {
        if path.rsplit('/').next().unwrap_or_default().to_lowercase().contains(&in_name) {
            paths.push(path);
        }
        if paths.len() > MATCHES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let unreadable = subtree::find(ensemble, &query.path, &filter, &mut collect, &mut |_| {}).await?;

    let cut = (paths.len() > MATCHES_MAX).then(|| "there are more, which find in the shell lists".to_owned());
    paths.truncate(MATCHES_MAX);
    let case = filter.data.is_some().then(|| "in data, upper and lower case differ".to_owned());
    let remarks = [cut, unreadable_remark(&unreadable), case];
    Ok(json!({"paths": paths, "remarks": Vec::from_iter(remarks.into_iter().flatten())}))
}

/// Says which nodes were skipped for lack of permission.
pub fn unreadable_remark(paths: &[String]) -> Option<String> {
    let (first, others) = paths.split_first()?;
    let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    Some(format!("left out, since you may not read it: {}{others}", escaped(first)))
}
