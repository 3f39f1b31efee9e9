//! Lists a node and all of its descendants in the shell's own session, for `ls -R`, `deleteall` and `setAcl -R`.
//!
//! Invariants:
//! * a node that is deleted meanwhile is skipped;
//! * a request is repeated after a lost connection.
//!
//! See also: changing the listed nodes (`subtrees::writes`), single nodes (`execute`).

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::Pin;

use quorate_client::transport::is_without_reply;
use zookeeper_client::Error;

use super::execute::CommandRunner;
use super::output::{CommandError, CommandOutput};
use super::subtrees::progress::Progress;
use super::watches::{WatchKind, Watcher};
use super::zkcli_format::{self, error_on};
use crate::terminal::output::printable;
use quorate_base::text::counted;

/// Maximum number of single requests in flight: far fewer than the 1,000 of all clients after which ZooKeeper's servers
/// stop reading (`globalOutstandingLimit`).
pub(super) const IN_FLIGHT_MAX: usize = 256;
/// How often a request is repeated. One that is too large loses every connection.
const REPEATS_MAX: usize = 5;

/// A request for the names of a node's children in flight.
type PendingChildren<'a> = Pin<Box<dyn Future<Output = Result<Vec<String>, Error>> + Send + 'a>>;

/// A node of a subtree.
struct ListedNode {
    path: String,
    /// The indexes of its children in the list of nodes; empty until they are read.
    children: Result<Range<usize>, Error>,
}

/// The nodes of a subtree, in the order of zkCli's `ls -R`: the children of a node, then the descendants of each.
#[derive(Default)]
pub(super) struct ListedSubtree {
    pub paths: Vec<String>,
    /// The nodes whose children are unknown.
    pub unlisted: Option<Leftover>,
    /// The number of paths that zkCli prints: it stops at the first of those nodes.
    zkcli_count: usize,
}

/// The nodes for which a command has not done its work.
pub(super) struct Leftover {
    pub count: usize,
    /// The first of them, and its error.
    pub path: String,
    pub error: Error,
}

impl Leftover {
    /// Adds `count` nodes. An error of its own tells more than a child that is in the way.
    pub fn add(all: &mut Option<Leftover>, count: usize, path: &str, error: Error) {
        match all {
            Some(all) if all.error != Error::NotEmpty || error == Error::NotEmpty => all.count += count,
            _ => {
                let count = count + all.as_ref().map_or(0, |all| all.count);
                *all = Some(Leftover { count, path: path.to_owned(), error });
            }
        }
    }

    /// Returns zkCli's message for the first node.
    pub fn to_zkcli_error(&self) -> CommandError {
        zkcli_format::error(&self.error, &self.path)
    }

    /// Returns an error such as `2 nodes were not deleted; the first: …`.
    pub fn to_error(&self, work: &str) -> CommandError {
        let first = zkcli_format::error(&self.error, &printable(&self.path));
        let (nodes, verb) = (counted(self.count, "node"), if self.count == 1 { "was" } else { "were" });
        CommandError { message: format!("{nodes} {verb} not {work}; the first: {}", first.message), ..first }
    }
}

/// Returns `outcome`, or the outcome of sending the request again if its connection was lost. The client holds a new
/// request back until it has reconnected.
pub(super) async fn repeat_if_lost<T, F: Future<Output = Result<T, Error>>>(
    mut outcome: Result<T, Error>,
    send: impl Fn() -> F,
) -> Result<T, Error> {
    for _ in 0..REPEATS_MAX {
        if outcome.as_ref().is_err_and(is_without_reply) {
            outcome = send().await;
        }
    }
    outcome
}

impl CommandRunner<'_> {
    /// Runs `ls -R`.
    pub(super) async fn list_all(&self) -> Result<CommandOutput, CommandError> {
        if self.command.has("w") {
            let read = self.client.get_and_watch_data(self.path()).await;
            let (_, _, watcher) = read.map_err(error_on(self.path()))?;
            self.watch(WatchKind::Data, self.path(), Watcher::once(watcher));
        }
        let ListedSubtree { mut paths, unlisted, zkcli_count } =
            self.walk().await.map_err(error_on(self.path()))?;
        if !self.connection.is_short_form {
            paths.truncate(zkcli_count);
        }
        let ended = unlisted.map(|unlisted| self.listing_error(&unlisted));
        Ok(CommandOutput { ended, ..CommandOutput::out(paths.join("\n")).field("paths", paths) })
    }

    pub(super) fn listing_error(&self, unlisted: &Leftover) -> CommandError {
        if self.connection.is_short_form { unlisted.to_error("listed") } else { unlisted.to_zkcli_error() }
    }

    /// Collects the command's node and its descendants. The error is that of this node itself.
    pub(super) async fn walk(&self) -> Result<ListedSubtree, Error> {
        let mut nodes = self.list_subtree().await;
        let mut listed = ListedSubtree { paths: vec![self.path().to_owned()], ..ListedSubtree::default() };

        // The nodes were read level by level. The stack brings them into zkCli's order.
        let mut open = vec![0];
        while let Some(parent) = open.pop() {
            match std::mem::replace(&mut nodes[parent].children, Ok(0..0)) {
                Ok(children) => {
                    listed.paths.extend(nodes[children.clone()].iter().map(|node| node.path.clone()));
                    open.extend(children.rev());
                }
                Err(error) if parent == 0 => return Err(error),
                // The node was deleted while its siblings were read.
                Err(Error::NoNode) => {}
                Err(error) => Leftover::add(&mut listed.unlisted, 1, &nodes[parent].path, error),
            }
            if listed.unlisted.is_none() {
                listed.zkcli_count = listed.paths.len();
            }
        }
        Ok(listed)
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
            let reply = repeat_if_lost(reply.await, || self.request_children(&nodes[parent].path)).await;
            let children = reply.map(|mut names| {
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
