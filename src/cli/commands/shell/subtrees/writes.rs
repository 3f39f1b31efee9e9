//! `deleteall` and `setAcl -R`.
//!
//! Invariants:
//! * nothing is changed unless the whole subtree can be listed;
//! * `deleteall` removes children before their parent, and stops at the first transaction that is refused;
//! * in a short form, a command that leaves work undone fails. The shell keeps zkCli's texts and exit code.
//!
//! See also: listing the nodes (`subtree`).

use std::collections::{HashMap, HashSet, VecDeque};
use std::io::{self, IsTerminal as _};

use quorate_base::path::parent_of;
use quorate_base::text::counted;
use quorate_client::transport::is_without_reply;
use quorate_tools::names::escaped;
use zookeeper_client::{Acl, Client, Error, MultiWriteError};

use super::interrupt;
use super::listing::Listing;
use super::progress::Progress;
use crate::commands::shell::execute::CommandRunner;
use crate::commands::shell::output::{CommandError, CommandOutput};
use crate::commands::shell::subtree::{IN_FLIGHT_MAX, Leftover, ListedSubtree, repeat_if_lost};
use crate::commands::shell::zkcli_format::{self, error_on};

/// Default number of nodes per transaction of `deleteall`, as in zkCli.
const DELETE_BATCH: usize = 1_000;
/// Maximum number of transactions of `deleteall` in flight, as in zkCli.
const BATCHES_IN_FLIGHT_MAX: usize = 10;
/// How often `deleteall` lists the subtree again. A client that keeps creating nodes would never let it end.
const RELISTS_MAX: usize = 20;
/// How often `setAcl -R` looks for nodes that were created meanwhile. If there are more, the new ACL allows that.
const ACL_RELISTS_MAX: usize = 3;
const ZKCLI_FAILURE: &str = "Failed to delete some node(s) in the subtree!";

impl CommandRunner<'_> {
    pub(crate) async fn delete_all(&self) -> Result<CommandOutput, CommandError> {
        let batch = self.command.number::<i32>("b")?;
        let batch = batch.map_or(DELETE_BATCH, |batch| usize::try_from(batch).unwrap_or(0).max(1));
        let is_dry = self.command.has("-dry-run");

        // Standard error does not count: `deleteall /$UNSET 2>/dev/null` needs the question most.
        if self.path() == "/" && !is_dry && !self.command.has("-yes") && io::stdin().is_terminal() {
            self.confirm_emptying().await?;
        }

        // The nodes are listed after the question, since clients go on writing while it is open.
        let mut nodes = self.list_whole().await?;
        let found = nodes.len();
        nodes.retain(|node| self.is_removable(node));
        let (count, keeps_system_nodes) = (nodes.len(), nodes.len() < found);
        if is_dry {
            return Ok(self.list_deletions(&nodes)?);
        }

        if let Some(leftover) = self.delete_subtree(nodes, batch).await {
            let output = CommandOutput::err(ZKCLI_FAILURE).field("complete", false);
            return Ok(self.with_leftover(output, &leftover, "deleted"));
        }
        if !keeps_system_nodes {
            return Ok(CommandOutput::none().field("complete", true));
        }

        if self.path() != "/" {
            let kept =
                Leftover { count: found, path: self.path().to_owned(), error: Error::BadArguments(&"") };
            return Ok(self.with_leftover(
                CommandOutput::err(ZKCLI_FAILURE).field("complete", false),
                &kept,
                "deleted",
            ));
        }

        // On its own, zkCli's text reads like a refusal.
        let summary = format!("deleted {}; / and /zookeeper always stay", counted(count, "node"));
        if self.connection.is_short_form {
            return Ok(CommandOutput::err(summary).field("complete", false));
        }
        self.connection.screen.print_hint(&summary);
        Ok(CommandOutput::err(ZKCLI_FAILURE).field("complete", false))
    }

    /// Deletes the listed nodes, and those that clients create below them meanwhile.
    async fn delete_subtree(&self, mut nodes: Vec<String>, batch: usize) -> Option<Leftover> {
        let mut relists = 0;
        loop {
            // Children first: a node with children cannot be deleted.
            nodes.reverse();
            let progress = Progress::new(self.connection.screen.reader(), "deleted");
            let leftover = delete(&self.client, &nodes, batch, progress).await?;
            if leftover.error != Error::NotEmpty {
                return Some(leftover);
            }

            nodes = match self.walk().await {
                Ok(listed) => listed.paths,
                Err(Error::NoNode) => return None,
                Err(_) => return Some(leftover),
            };
            nodes.retain(|node| self.is_removable(node));
            relists += 1;
            if relists > RELISTS_MAX && !nodes.is_empty() {
                return Some(Leftover { count: nodes.len(), ..leftover });
            }
        }
    }

    fn is_removable(&self, node: &str) -> bool {
        is_removable(&self.connection.endpoint.servers.chroot, node)
    }

    /// Fails unless the user agrees to delete everything below the root.
    async fn confirm_emptying(&self) -> Result<(), CommandError> {
        let count = self.list_whole().await?.iter().filter(|node| self.is_removable(node)).count();
        let question =
            format!("Delete all {} below / on {}?", counted(count, "node"), self.connection.endpoint);
        Ok(interrupt::confirm(self.connection.stdin_use, &question).await?)
    }

    fn list_deletions(&self, nodes: &[String]) -> anyhow::Result<CommandOutput> {
        let mut listing = Listing::new(&self.connection.screen);
        for node in nodes {
            listing.push(&escaped(node), || node.as_str().into())?;
        }
        let total = format!("Would delete {} on {}", counted(nodes.len(), "node"), self.connection.endpoint);
        Ok(listing.finish("paths")?.and_err(total))
    }

    /// Runs `setAcl -R`. After an error for one node, the other nodes are still changed.
    pub(crate) async fn set_acl_of_all(
        &self,
        acl: &[Acl],
        version: Option<i32>,
    ) -> Result<CommandOutput, CommandError> {
        let (mut nodes, mut seen) = (self.list_whole().await?, HashSet::new());
        let (mut refused, mut leftover) = (Vec::new(), None);
        for relists in 0.. {
            let on_refusal = |node: &str, error| {
                refused.push(zkcli_format::error(&error, node).message);
                Leftover::add(&mut leftover, 1, node, error);
            };
            let grown = self.set_acls(&nodes, acl, version, on_refusal).await;
            seen.extend(nodes);

            let (paths, error) = match self.walk().await {
                Ok(ListedSubtree { paths, unlisted, .. }) => (paths, unlisted.map(|unlisted| unlisted.error)),
                Err(error) => (Vec::new(), Some(error).filter(|error| *error != Error::NoNode)),
            };
            nodes = Vec::from_iter(paths.into_iter().filter(|node| !seen.contains(node)));

            // The new ACL may forbid the listing. Then only the numbers of children show that nodes were missed.
            if let Some(error) = error {
                grown
                    .iter()
                    .for_each(|(parent, count)| Leftover::add(&mut leftover, *count, parent, error.clone()));
            }
            if nodes.is_empty() {
                break;
            }
            if relists == ACL_RELISTS_MAX {
                self.connection
                    .screen
                    .print_hint("clients go on creating nodes, which have ACLs of their own");
                break;
            }
        }

        let Some(leftover) = leftover else { return Ok(CommandOutput::none().field("refused", refused)) };
        let output = CommandOutput::out(refused.join("\n")).field("refused", refused);
        Ok(self.with_leftover(output, &leftover, "changed"))
    }

    /// Returns the nodes that had children beyond those in `nodes`, each with their number.
    async fn set_acls(
        &self,
        nodes: &[String],
        acl: &[Acl],
        version: Option<i32>,
        mut on_refusal: impl FnMut(&str, Error),
    ) -> Vec<(String, usize)> {
        let (mut child_counts, mut grown) = (HashMap::<&str, usize>::new(), Vec::new());
        nodes
            .iter()
            .filter(|node| *node != "/")
            .for_each(|node| *child_counts.entry(parent_of(node)).or_default() += 1);
        let (mut progress, mut count) = (Progress::new(self.connection.screen.reader(), "changed"), 0);

        // The client sends a request when it is created, so a lazy iterator limits how many are in flight.
        let mut requests = nodes.iter().map(|node| (node, self.client.set_acl(node, acl, version)));
        let mut in_flight: VecDeque<_> = requests.by_ref().take(IN_FLIGHT_MAX).collect();
        while let Some((node, reply)) = in_flight.pop_front() {
            let first = reply.await;
            let was_lost = first.as_ref().is_err_and(is_without_reply);
            match repeat_if_lost(first, || self.client.set_acl(node, acl, version)).await {
                Ok(stat) => {
                    let listed = child_counts.get(node.as_str()).copied().unwrap_or(0);
                    let late = usize::try_from(stat.num_children).unwrap_or(0).saturating_sub(listed);
                    grown.extend((late > 0).then(|| (node.clone(), late)));
                }
                Err(Error::NoNode) => {}
                // The lost request may have raised the version, or taken the permission away.
                Err(Error::NoAuth | Error::BadVersion)
                    if was_lost && has_acl(&self.client, node, acl).await => {}
                Err(error) => on_refusal(node, error),
            }
            in_flight.extend(requests.next());
            count += 1;
            progress.update(count, Some(nodes.len()));
        }
        grown
    }

    /// Lists the subtree before a change. Fails if a node's children cannot be read.
    async fn list_whole(&self) -> Result<Vec<String>, CommandError> {
        let ListedSubtree { paths, unlisted, .. } = self.walk().await.map_err(error_on(self.path()))?;
        let Some(unlisted) = unlisted else { return Ok(paths) };
        let mut error = self.listing_error(&unlisted);
        if self.connection.is_short_form {
            error.message +=
                &format!("\nnothing was changed, so all {} remain", counted(paths.len(), "node"));
        }
        Err(error)
    }

    /// Adds the work that is left to zkCli's `output`. In a short form, it replaces zkCli's text, and is a failure.
    fn with_leftover(&self, output: CommandOutput, leftover: &Leftover, work: &str) -> CommandOutput {
        let (output, error) = (output.field("remaining", leftover.count), leftover.to_error(work));
        if self.connection.is_short_form {
            return CommandOutput { parts: Vec::new(), ended: Some(error), ..output };
        }
        self.connection.screen.print_hint(&error.message);
        output
    }
}

/// Returns whether `deleteall` may delete a node. The top of the chroot and ZooKeeper's own nodes are kept.
fn is_removable(chroot: &str, node: &str) -> bool {
    node != "/" && !format!("{chroot}{node}/").starts_with("/zookeeper/")
}

/// Returns whether a node that this client has listed now has the ACL `wanted`.
async fn has_acl(client: &Client, node: &str, wanted: &[Acl]) -> bool {
    // Without the admin permission, the hash of a digest reads `x`.
    let is_same = |(found, wanted): (&Acl, &Acl)| {
        let is_masked = |user: &str| wanted.id().split_once(':').is_some_and(|(name, _)| name == user);
        (found.scheme(), found.permission()) == (wanted.scheme(), wanted.permission())
            && (found.id() == wanted.id() || found.id().strip_suffix(":x").is_some_and(is_masked))
    };
    match repeat_if_lost(client.get_acl(node).await, || client.get_acl(node)).await {
        Ok((found, _)) => found.len() == wanted.len() && found.iter().zip(wanted).all(is_same),
        // The old ACL let this client read.
        Err(error) => matches!(error, Error::NoAuth | Error::NoNode),
    }
}

/// Deletes nodes in order, with several transactions in flight. Returns those that stay.
async fn delete(
    client: &Client,
    nodes: &[String],
    batch_nodes: usize,
    mut progress: Progress,
) -> Option<Leftover> {
    let (mut batches, mut in_flight) = (nodes.chunks(batch_nodes), VecDeque::new());
    let (mut failed, mut refusal, mut deleted) = (Vec::new(), None, 0);
    loop {
        while in_flight.len() < BATCHES_IN_FLIGHT_MAX
            && refusal.is_none()
            && let Some(batch) = batches.next()
        {
            let mut multi = client.new_multi_writer();
            let added = batch.iter().try_for_each(|node| multi.add_delete(node, None));

            // This sends the transaction, so the order is kept. Only the reply is awaited later.
            in_flight.push_back((batch, added.map(|()| multi.commit())));
        }

        let Some((batch, sent)) = in_flight.pop_front() else { break };
        let outcome = match sent {
            Ok(reply) => reply.await,
            Err(source) => Err(MultiWriteError::RequestFailed { source }),
        };
        let (node, error) = match outcome {
            Ok(_) => {
                deleted += batch.len();
                progress.update(deleted, Some(nodes.len()));
                continue;
            }
            Err(MultiWriteError::OperationFailed { index, source }) => (&batch[index], source),
            Err(MultiWriteError::RequestFailed { source }) => (&batch[0], source),
        };
        if matches!(error, Error::NoNode | Error::NotEmpty) || is_without_reply(&error) {
            failed.extend(batch);
        } else {
            refusal = refusal.or(Some((node, error)));
        }
    }

    match refusal {
        Some((node, error)) => Some(Leftover { count: nodes.len() - deleted, path: node.clone(), error }),
        None => {
            delete_singly(client, &failed, |count| progress.update(deleted + count, Some(nodes.len()))).await
        }
    }
}

/// Deletes the nodes of failed transactions. Beside a client that deletes, too, a new transaction would fail again.
async fn delete_singly(
    client: &Client,
    nodes: &[&String],
    mut progress: impl FnMut(usize),
) -> Option<Leftover> {
    let mut requests = nodes.iter().map(|node| (node, client.delete(node, None)));
    let mut in_flight: VecDeque<_> = requests.by_ref().take(IN_FLIGHT_MAX).collect();
    let (mut leftover, mut count) = (None, 0);
    while let Some((node, reply)) = in_flight.pop_front() {
        match repeat_if_lost(reply.await, || client.delete(node, None)).await {
            Ok(()) | Err(Error::NoNode) => {}
            Err(error) => Leftover::add(&mut leftover, 1, node, error),
        }
        in_flight.extend(requests.next());
        count += 1;
        progress(count);
    }
    leftover
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_nodes_are_not_deleted() {
        for kept in ["/", "/zookeeper", "/zookeeper/quota/a"] {
            assert!(!is_removable("", kept), "{kept}");
        }
        for removed in ["/a", "/zookeepers", "/a/zookeeper"] {
            assert!(is_removable("", removed), "{removed}");
        }
    }
}
