//! The nodes of a load: created before it, and removed after it even if servers failed.
//!
//! Invariants:
//! * all nodes are below one root node, which an error names if it could not be removed.
//!
//! See also: creates and deletes of the load itself (`worker`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use tokio::time::sleep;

use super::connection::{Connection, bulk};
use super::mix::Operation;
use super::request::{ParentPaths, Template, digits, open_node};
use super::worker::HostProvider;
use crate::Targets;
use quorate_base::wire::Reader;
use quorate_client::connection::name_of;
use quorate_proto::{CreateRequest, Request};

/// The create flag for sequential nodes.
const SEQUENTIAL: i32 = 2;
/// The name of the keys' parent.
const KEYS: &str = "keys";
/// Timeout for removing nodes: longer than an election or a member's restart.
const REMOVE_WAIT: Duration = Duration::from_secs(30);
/// Pause between two attempts.
const REMOVE_PAUSE: Duration = Duration::from_millis(200);
/// ZooKeeper's errors for a missing node, and for one with children.
const NO_NODE: i32 = -101;
const NOT_EMPTY: i32 = -111;

/// The nodes of one load.
#[derive(Clone, Debug)]
pub struct Nodes {
    pub servers: Arc<Targets>,
    /// The root node of the load.
    root: String,
    /// The number of keys.
    keys: u64,
    /// The number of clients, each of which creates nodes below one of its own.
    clients: u64,
}

impl Nodes {
    /// Creates the root node of the load, below `chroot`.
    pub async fn new(servers: &Arc<Targets>, chroot: &str, keys: u64, clients: u64) -> anyhow::Result<Nodes> {
        let (mut control, _) = HostProvider::new(servers, 0).open().await?;
        let root = make(&mut control, &format!("{chroot}/quorate-bench-"), SEQUENTIAL).await?;
        drop(control.close().await); // without it the session would only expire later
        Ok(Nodes { servers: Arc::clone(servers), root, keys, clients })
    }

    /// Returns the nodes below `root`, which another process creates and removes.
    pub(crate) fn existing(servers: Targets, root: &str) -> Nodes {
        Nodes { servers: Arc::new(servers), root: root.to_owned(), keys: 0, clients: 0 }
    }

    pub(crate) fn root(&self) -> &str {
        &self.root
    }

    /// Returns the parent of the keys.
    pub fn keys(&self) -> String {
        format!("{}/{KEYS}", self.root)
    }

    /// Returns the path of a key.
    pub fn key(&self, number: u64) -> String {
        format!("{}/{KEYS}/{}", self.root, digits(number))
    }

    /// Returns the parent of the nodes that one client creates.
    pub fn created_by(&self, client: u64) -> String {
        format!("{}/{}", self.root, digits(client))
    }

    /// Creates the keys with this data, and a parent node for each client.
    pub async fn fill(&self, data: &[u8]) -> anyhow::Result<()> {
        let (mut control, _) = HostProvider::new(&self.servers, 0).open().await?;
        let keys = make(&mut control, &self.keys(), 0).await?;
        let clients = Template::create(&self.root, &[]);
        bulk(&mut control, &Template::create(&keys, data), 0..self.keys, &[])
            .await
            .context("cannot create the keys")?;
        bulk(&mut control, &clients, 0..self.clients, &[]).await.context("cannot create the parents")?;
        control.close().await
    }

    /// Returns the message for nodes that were not removed, with the command that removes them.
    pub fn cleanup_hint(&self) -> String {
        let (root, server) = (&self.root, &self.servers.hosts[0]);
        format!("nodes were not removed; remove them with: quorate shell --server {server} deleteall {root}")
    }

    /// Removes all nodes, using any server that responds.
    pub async fn remove(&self) -> anyhow::Result<()> {
        let begun = Instant::now();
        for turn in 0.. {
            // Each attempt begins with the next server.
            let Err(error) = self.try_remove(HostProvider::new(&self.servers, turn)).await else { break };
            if begun.elapsed() > REMOVE_WAIT {
                return Err(error.context(self.cleanup_hint()));
            }
            sleep(REMOVE_PAUSE).await;
        }
        Ok(())
    }

    async fn try_remove(&self, mut route: HostProvider) -> anyhow::Result<()> {
        let (mut control, _) = route.open().await?;
        // First the known nodes in bulk; then the others, such as nodes whose create request had no reply.
        bulk(&mut control, &delete(&self.keys()), 0..self.keys, &[NO_NODE]).await?;
        bulk(&mut control, &delete(&self.root), 0..self.clients, &[NO_NODE, NOT_EMPTY]).await?;
        for name in children(&mut control, &self.root).await? {
            let parent = format!("{}/{name}", self.root);
            let left = children(&mut control, &parent).await?;
            let numbers = left.iter().filter_map(|name| name.parse().ok());
            bulk(&mut control, &delete(&parent), numbers, &[NO_NODE]).await?;
            remove_one(&mut control, &parent).await?;
        }
        remove_one(&mut control, &self.root).await?;
        control.close().await
    }
}

fn delete(parent: &str) -> Template {
    let places = ParentPaths { keys: String::new(), created: parent.to_owned() };
    Template::of(Operation::Delete, &places, &[])
}

async fn remove_one(control: &mut Connection, path: &str) -> anyhow::Result<()> {
    match control.call(&Request::delete(path)).await? {
        Ok(_) | Err(NO_NODE) => Ok(()),
        Err(error) => bail!("cannot remove {path}: {}", name_of(error)),
    }
}

/// Returns the names of a node's children; empty if the node does not exist.
pub async fn children(control: &mut Connection, path: &str) -> anyhow::Result<Vec<String>> {
    let listed = match control.call(&Request::list_children(path)).await? {
        Ok(listed) => listed,
        Err(NO_NODE) => return Ok(Vec::new()),
        Err(error) => bail!("cannot list {path}: {}", name_of(error)),
    };
    let mut listed = Reader::new(listed);
    let count = listed.count("children", 4)?.unwrap_or(0);
    let names = (0..count).map(|_| Ok(listed.string("child")?.unwrap_or_default()));
    names.collect()
}

/// Creates an empty node, and returns its path.
pub async fn make(connection: &mut Connection, path: &str, flags: i32) -> anyhow::Result<String> {
    let made = connection.call(&Request::Create(CreateRequest { flags, ..open_node(path, &[]) })).await?;
    let made = made.map_err(|error| anyhow!("cannot create {path}: {}", name_of(error)))?;
    let path = Reader::new(made).string("path")?.context("the reply to create has no path")?;
    ensure!(path.starts_with('/'), "the reply to create has the invalid path {path:?}");
    Ok(path)
}
