//! Commands on a node and all of its descendants.
//!
//! Invariants:
//! * a node that is deleted meanwhile is skipped;
//! * `deleteall` removes children before their parent, and stops at the first transaction that is refused.
//!
//! See also: single nodes (`execute`).

use std::collections::VecDeque;
use std::io::{self, IsTerminal as _};
use std::ops::Range;
use std::pin::Pin;

use zookeeper_client::{Acl, Client, Error};

use super::execute::CommandRunner;
use super::output::{CommandError, CommandOutput};
use super::subtrees::interrupt;
use super::subtrees::listing::Listing;
use super::subtrees::progress::Progress;
use super::watches::{WatchKind, Watcher};
use super::zkcli_format::{self, error_on};
use crate::terminal::output::{printable, with_commas};

/// Default number of nodes per transaction of `deleteall`, as in zkCli.
const DELETE_BATCH: usize = 1_000;
/// Maximum number of transactions of `deleteall` in flight, as in zkCli.
const BATCHES_IN_FLIGHT_MAX: usize = 10;
/// Maximum number of other requests in flight: far fewer than the 1,000 of all clients after which ZooKeeper's servers
/// stop reading (`globalOutstandingLimit`).
const IN_FLIGHT_MAX: usize = 256;

/// A transaction in flight. Its result tells whether it succeeded.
type PendingBatch<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;
/// A request for the names of a node's children in flight.
type PendingChildren<'a> = Pin<Box<dyn Future<Output = Result<Vec<String>, Error>> + Send + 'a>>;

/// A node of a subtree.
struct ListedNode {
    path: String,
    /// The indexes of its children in the list of nodes; empty until they are read.
    children: Result<Range<usize>, Error>,
}

impl CommandRunner<'_> {
    /// Runs `ls -R`: returns every path, the children of a node next to each other.
    pub(super) async fn list_all(&self) -> Result<CommandOutput, CommandError> {
        if self.command.has("w") {
            let read = self.client.get_and_watch_data(self.path()).await;
            let (_, _, watcher) = read.map_err(error_on(self.path()))?;
            self.watch(WatchKind::Data, self.path(), Watcher::once(watcher));
        }
        let mut paths = Vec::new();
        let walked = self.walk(&mut paths).await;
        let ended = match walked {
            Err(failure) if paths.is_empty() => return Err(failure),
            walked => walked.err(),
        };
        Ok(CommandOutput { ended, ..CommandOutput::out(paths.join("\n")).field("paths", paths) })
    }

    pub(super) async fn delete_all(&self) -> Result<CommandOutput, CommandError> {
        let batch = self.command.number::<i32>("b")?;
        let batch = batch.map_or(DELETE_BATCH, |batch| usize::try_from(batch).unwrap_or(0).max(1));
        let is_dry = self.command.has("-dry-run");

        // Standard error does not count: `deleteall /$UNSET 2>/dev/null` needs the question most.
        if self.path() == "/" && !is_dry && !self.command.has("-yes") && io::stdin().is_terminal() {
            self.confirm_emptying().await?;
        }

        // The nodes are listed after the question, since clients go on writing while it is open.
        let mut nodes = Vec::new();
        self.walk(&mut nodes).await?;

        // The root and `/zookeeper` stay. The output then reports that some nodes were not deleted.
        let found = nodes.len();
        nodes.retain(|node| is_removable(node));
        let is_partial = nodes.len() < found;
        if is_dry {
            return Ok(self.list_deletions(&nodes)?);
        }

        // Children first: a node with children cannot be deleted.
        nodes.reverse();
        let progress = Progress::new(self.connection.screen.reader(), "deleted");
        let is_deleted = delete(&self.client, &nodes, batch, progress).await;
        if is_deleted && is_partial {
            // On its own, zkCli's text reads like a refusal.
            let summary = format!("deleted {}; / and /zookeeper always stay", format_count(&nodes));
            if self.connection.is_short_form {
                return Ok(CommandOutput::err(summary).field("complete", false));
            }
            self.connection.screen.print_hint(&summary);
        }

        let is_done = is_deleted && !is_partial;
        let output = match is_done {
            true => CommandOutput::none(),
            false => CommandOutput::err("Failed to delete some node(s) in the subtree!"),
        };
        Ok(output.field("complete", is_done))
    }

    /// Fails unless the user agrees to delete everything below the root.
    async fn confirm_emptying(&self) -> Result<(), CommandError> {
        let mut nodes = Vec::new();
        self.walk(&mut nodes).await?;
        let count = with_commas(nodes.iter().filter(|node| is_removable(node)).count() as u64);
        let question = format!("Delete all {count} nodes below / on {}?", self.connection.endpoint);
        Ok(interrupt::confirm(self.connection.stdin_use, &question).await?)
    }

    fn list_deletions(&self, nodes: &[String]) -> anyhow::Result<CommandOutput> {
        let mut listing = Listing::new(&self.connection.screen);
        for node in nodes {
            listing.push(&printable(node), || node.as_str().into())?;
        }
        let total = format!("Would delete {} on {}", format_count(nodes), self.connection.endpoint);
        Ok(listing.finish("paths")?.and_err(total))
    }

    /// Runs `setAcl -R`. An error for one node is reported, and the other nodes are still processed.
    pub(super) async fn set_acl_of_all(
        &self,
        acl: &[Acl],
        version: Option<i32>,
    ) -> Result<CommandOutput, CommandError> {
        let (mut nodes, mut refused) = (Vec::new(), Vec::new());
        self.walk(&mut nodes).await?;

        let mut progress = Progress::new(self.connection.screen.reader(), "changed");

        // The client sends a request when it is created, so a lazy iterator limits how many are in flight.
        let mut requests = nodes.iter().map(|node| (node, self.client.set_acl(node, acl, version)));
        let mut in_flight: VecDeque<_> = requests.by_ref().take(IN_FLIGHT_MAX).collect();
        let mut count = 0;
        while let Some((node, reply)) = in_flight.pop_front() {
            match reply.await {
                Ok(_) | Err(Error::NoNode) => {}
                Err(error) => refused.push(zkcli_format::error(&error, node).message),
            }
            in_flight.extend(requests.next());
            count += 1;
            progress.update(count, Some(nodes.len()));
        }

        let output =
            if refused.is_empty() { CommandOutput::none() } else { CommandOutput::out(refused.join("\n")) };
        Ok(output.field("refused", refused))
    }

    /// Collects the command's node and its descendants: the children of a node next to each other, then the descendants
    /// of each. After a failure, `found` has the nodes before the one that could not be read.
    async fn walk(&self, found: &mut Vec<String>) -> Result<(), CommandError> {
        let mut nodes = self.list_subtree().await;

        // The nodes were read level by level. The stack brings them into the order of zkCli's `ls -R`.
        let mut open = vec![0];
        while let Some(parent) = open.pop() {
            let children = match std::mem::replace(&mut nodes[parent].children, Ok(0..0)) {
                Ok(children) => children,
                // The node was deleted while its siblings were read.
                Err(Error::NoNode) if parent != 0 => continue,
                Err(error) => return Err(zkcli_format::error(&error, &nodes[parent].path)),
            };
            if parent == 0 {
                found.push(nodes[0].path.clone());
            }
            found.extend(nodes[children.clone()].iter().map(|node| node.path.clone()));
            open.extend(children.rev());
        }
        Ok(())
    }

    /// Reads the children of the command's node and of all its descendants, with many requests in flight. The children
    /// of a node are next to each other, behind their parent.
    async fn list_subtree(&self) -> Vec<ListedNode> {
        let mut progress = Progress::new(self.connection.screen.reader(), "listed");
        let mut nodes = vec![ListedNode { path: self.path().to_owned(), children: Ok(0..0) }];
        let mut in_flight = VecDeque::new();

        for parent in 0.. {
            // Keep the window full: `nodes` is also the queue of the nodes whose children are still to be requested.
            let requested = parent + in_flight.len();
            for node in nodes.iter().skip(requested).take(IN_FLIGHT_MAX - in_flight.len()) {
                in_flight.push_back(self.request_children(&node.path));
            }

            // A session gets its replies in the order of its requests.
            let Some(reply) = in_flight.pop_front() else { break };
            let children = reply.await.map(|mut names| {
                names.sort();
                let first = nodes.len();
                let above = if nodes[parent].path == "/" { "" } else { nodes[parent].path.as_str() };
                let paths: Vec<String> = names.iter().map(|name| format!("{above}/{name}")).collect();
                nodes.extend(paths.into_iter().map(|path| ListedNode { path, children: Ok(0..0) }));
                first..nodes.len()
            });

            nodes[parent].children = children;
            progress.update(nodes.len(), None);
        }
        nodes
    }

    /// Sends the request for a node's children, with a watch if the command requests one. Returns the pending reply.
    fn request_children(&self, parent: &str) -> PendingChildren<'_> {
        if !self.command.has("w") {
            return Box::pin(self.client.list_children(parent));
        }
        let (reply, parent) = (self.client.list_and_watch_children(parent), parent.to_owned());
        Box::pin(async move {
            let (children, watcher) = reply.await?;
            self.watch(WatchKind::Child, &parent, Watcher::once(watcher));
            Ok(children)
        })
    }
}

fn format_count(nodes: &[String]) -> String {
    format!("{} {}", with_commas(nodes.len() as u64), if nodes.len() == 1 { "node" } else { "nodes" })
}

/// Returns whether `deleteall` may delete a node. ZooKeeper's own nodes are kept.
fn is_removable(node: &str) -> bool {
    node != "/" && node != "/zookeeper" && !node.starts_with("/zookeeper/")
}

/// Deletes nodes in order, with several transactions in flight. Returns whether all of them succeeded.
async fn delete(client: &Client, nodes: &[String], batch_nodes: usize, mut progress: Progress) -> bool {
    let mut in_flight: VecDeque<PendingBatch<'_>> = VecDeque::new();
    let (mut is_done, mut deleted) = (true, 0);
    let mut advance = || {
        deleted = nodes.len().min(deleted + batch_nodes);
        progress.update(deleted, Some(nodes.len()));
    };

    for batch in nodes.chunks(batch_nodes) {
        if in_flight.len() == BATCHES_IN_FLIGHT_MAX
            && let Some(oldest) = in_flight.pop_front()
        {
            is_done &= oldest.await;
            advance();
        }
        if !is_done {
            break;
        }

        let mut multi = client.new_multi_writer();
        if batch.iter().any(|node| multi.add_delete(node, None).is_err()) {
            is_done = false;
            break;
        }

        // This sends the transaction, so the order is kept. Only the reply is awaited later.
        let reply = multi.commit();
        in_flight.push_back(Box::pin(async move { reply.await.is_ok() }));
    }

    // Wait for the rest even after a failure: those transactions are already sent.
    for reply in in_flight {
        is_done &= reply.await;
        advance();
    }
    is_done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_nodes_are_not_deleted() {
        for kept in ["/", "/zookeeper", "/zookeeper/quota/a"] {
            assert!(!is_removable(kept), "{kept}");
        }
        for removed in ["/a", "/zookeepers", "/a/zookeeper"] {
            assert!(is_removable(removed), "{removed}");
        }
    }
}
