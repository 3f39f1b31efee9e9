//! Pages of the children of a node.
//!
//! The protocol lists all children at once. The browser gets only one page of them, and the names of the last large
//! parent are kept here, so that turning pages and filtering cost the servers little.
//!
//! See also: the other reads of the tree (`nodes`).

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::{Value, json};
use zookeeper_client::{Client, Error, Stat};

use super::api::NodePath;
use super::nodes::is_ephemeral;
use crate::subtree::join;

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
    /// Text that the names contain.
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
        let matching: Vec<&String> =
            listing.names.iter().filter(|name| name.contains(&query.filter)).collect();
        let wanted = match &query.around {
            Some(around) => matching.partition_point(|name| *name < around),
            None => query.offset,
        };

        // Round down to the start of a page. An offset beyond the end selects the last page.
        let offset = wanted.min(matching.len().saturating_sub(1)) / PAGE_SIZE * PAGE_SIZE;

        // The client sends a request when it is created, so these share one round trip.
        let names = &matching[offset..matching.len().min(offset + PAGE_SIZE)];
        let paths: Vec<String> = names.iter().map(|name| join(&query.path, &format!("/{name}"))).collect();
        let requests: Vec<_> = paths.iter().map(|path| client.check_stat(path)).collect();
        let mut children = Vec::new();
        for (name, request) in names.iter().zip(requests) {
            match request.await {
                Ok(Some(stat)) => children.push(child_json(name, &stat)),
                // The child was deleted after it was listed.
                Ok(None) => {}
                // Since 3.9.2, ZooKeeper gives the stat only to those who may read the node.
                Err(Error::NoAuth) => children.push(json!({"name": name})),
                Err(error) => return Err(error),
            }
        }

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
            let lacks_wanted =
                query.around.as_ref().is_some_and(|name| kept.names.binary_search(name).is_err());
            let may_be_stale = !query.is_reload && !lacks_wanted && kept.fetched.elapsed() < STALE_MAX;
            if stat.pzxid == kept.pzxid || may_be_stale {
                return Ok(kept);
            }
        }

        let (mut names, stat) = client.get_children(&query.path).await?;
        names.sort_unstable();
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

fn child_json(name: &str, stat: &Stat) -> Value {
    json!({"name": name, "bytes": stat.data_length, "children": stat.num_children, "isEphemeral": is_ephemeral(stat)})
}
