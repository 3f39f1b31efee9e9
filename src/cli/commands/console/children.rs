//! Pages of the children of a node.
//!
//! The protocol lists all children at once. The browser gets only one page of them, and the names of the last large
//! parent are kept here, so that turning pages and filtering cost the servers little.
//!
//! See also: the other reads of the tree (`nodes`).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_recipes::{LockState, lock_states_at};
use serde::Deserialize;
use serde_json::{Value, json};
use zookeeper_client::{Client, Error, Stat};

use super::api::NodePath;
use super::nodes::is_ephemeral;
use quorate_tools::subtree::{join, sequence_number};

const PAGE_SIZE: usize = 100;
/// Number of children from which their names are kept.
const LARGE_PARENT: usize = 10_000;
/// How long kept names are used although children have come or gone. Those of a busy queue would otherwise be fetched
/// for every key that is typed into the filter.
const STALE_MAX: Duration = Duration::from_secs(30);

/// The page that the browser wants.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PageQuery {
    path: NodePath,
    /// Text that the names contain, in any case.
    #[serde(default)]
    filter: String,
    /// Number of matching names before the page.
    #[serde(default)]
    offset: usize,
    /// A name whose page is wanted, instead of `offset`.
    around: Option<String>,
    /// Whether outdated names must not be used.
    #[serde(default)]
    is_reload: bool,
}

/// The sorted names of the children of a node.
struct Listing {
    path: String,
    /// The txn that last changed the children.
    pzxid: i64,
    fetched: Instant,
    names: Vec<String>,
}

/// The listing of the last large parent.
#[derive(Default)]
pub struct ListingCache(RefCell<Option<Rc<Listing>>>);

impl ListingCache {
    pub async fn page(&self, client: &Client, query: &PageQuery) -> Result<Value, Error> {
        let listing = self.listing(client, query).await?;
        let filter = query.filter.to_lowercase();
        let is_match = |name: &&String| filter.is_empty() || name.to_lowercase().contains(&filter);
        let matching: Vec<&String> = listing.names.iter().filter(is_match).collect();
        let wanted = match &query.around {
            Some(around) => matching.partition_point(|name| sort_key(name) < sort_key(around)),
            None => query.offset,
        };

        // Round down to the start of a page. An offset beyond the end selects the last page.
        let offset = wanted.min(matching.len().saturating_sub(1)) / PAGE_SIZE * PAGE_SIZE;

        let names = &matching[offset..matching.len().min(offset + PAGE_SIZE)];
        let children = stats_of(client, &query.path, names).await?;
        let states =
            children.iter().zip(lock_states_of(client, &query.path, &listing.names, &children).await);
        let children: Vec<Value> = states.map(|(child, lock)| child_json(child, lock)).collect();

        Ok(json!({
            "total": listing.names.len(),
            "matching": matching.len(),
            "offset": offset,
            "pageSize": PAGE_SIZE,
            "children": children,
        }))
    }

    async fn listing(&self, client: &Client, query: &PageQuery) -> Result<Rc<Listing>, Error> {
        let kept = self.0.borrow().clone().filter(|kept| kept.path == *query.path);
        if let Some(kept) = kept {
            // The `pzxid` shows whether the children have changed, at the cost of one stat instead of a list.
            let stat = client.check_stat(&query.path).await?.ok_or(Error::NoNode)?;
            let lacks_wanted = query.around.as_ref().is_some_and(|name| !kept.names.contains(name));
            let may_be_stale = !query.is_reload && !lacks_wanted && kept.fetched.elapsed() < STALE_MAX;
            if stat.pzxid == kept.pzxid || may_be_stale {
                return Ok(kept);
            }
        }

        let (mut names, stat) = client.get_children(&query.path).await?;
        sort_names(&mut names);
        let listing = Rc::new(Listing {
            path: query.path.to_owned(),
            pzxid: stat.pzxid,
            fetched: Instant::now(),
            names,
        });

        // Only a large listing is kept, so that opening a small parent does not evict it.
        if listing.names.len() >= LARGE_PARENT {
            self.0.replace(Some(Rc::clone(&listing)));
        }
        Ok(listing)
    }
}

/// Orders sequential names by their number and not by their random prefix, so that the holder of a lock comes first.
fn sort_key(name: &str) -> (Option<u64>, &str) {
    (sequence_number(name), name)
}

/// Sorts by [`sort_key`], but parses each number only once.
pub fn sort_names(names: &mut [String]) {
    names.sort_unstable();
    names.sort_by_cached_key(|name| sequence_number(name));
}

/// The name of a child, and its stat if the user may read it.
type Child<'a> = (&'a str, Option<Stat>);

/// Returns those of these children that still exist.
pub async fn stats_of<'a>(
    client: &Client,
    parent: &str,
    names: &[&'a String],
) -> Result<Vec<Child<'a>>, Error> {
    // The client sends a request when it is created, so these share one round trip.
    let paths: Vec<String> = names.iter().map(|name| join(parent, &format!("/{name}"))).collect();
    let requests: Vec<_> = paths.iter().map(|path| client.check_stat(path)).collect();
    let mut children = Vec::new();
    for (name, request) in names.iter().zip(requests) {
        match request.await {
            Ok(None) => {}
            // Since 3.9.2, ZooKeeper gives the stat only to those who may read the node.
            Err(Error::NoAuth) => children.push((name.as_str(), None)),
            stat => children.push((name.as_str(), stat?)),
        }
    }
    Ok(children)
}

/// Returns whether each of `children` holds a lock. Of their siblings, the `names` are enough.
pub async fn lock_states_of(
    client: &Client,
    path: &str,
    names: &[String],
    children: &[Child<'_>],
) -> Vec<Option<LockState>> {
    let owners =
        children.iter().map(|(name, stat)| (*name, stat.as_ref().map_or(0, |stat| stat.ephemeral_owner)));
    let mut all = Vec::from_iter(owners);
    if all.iter().any(|(_, owner)| *owner != 0) {
        let known = BTreeMap::from_iter(all.clone());
        all.extend(names.iter().map(|name| (name.as_str(), 0)).filter(|(name, _)| !known.contains_key(name)));
    }
    lock_states_at(client, path, &all).await.into_iter().take(children.len()).collect()
}

fn child_json((name, stat): &Child<'_>, lock: Option<LockState>) -> Value {
    let Some(stat) = stat else { return json!({"name": name, "isUnreadable": true}) };
    json!({
        "name": name,
        "bytes": stat.data_length,
        "children": stat.num_children,
        "isEphemeral": is_ephemeral(stat),
        "lock": lock.map(LockState::as_str),
    })
}
