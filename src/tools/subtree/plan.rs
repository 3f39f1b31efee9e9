//! The changes that make a subtree on a server equal to a source.
//!
//! Invariants:
//! * a parent is created before its children, and deleted after them;
//! * a node that stays, such as an ephemeral or unreadable one, keeps its ancestors;
//! * a copy grants nobody a further permission on the root;
//! * a plan has only what still differs, so an interrupted command can be repeated.

use std::collections::HashMap;

use anyhow::{Context as _, bail, ensure};
use quorate_base::path::parent_of;
use quorate_core::proto::frame::FRAME_BYTES_MAX;
use quorate_core::proto::{Acl, ErrorCode, Request, Stat, perms};
use quorate_core::tree::{NodeKind, is_lost_acl};

use super::OnProgress;
use super::change::{Action, Change, ChangeList};
use super::compare::{Comparison, NodePair, describe, has_other_acl, kind_name};
use super::counters::{StepBudget, later_counters};
use super::node::{
    Node, acl_text, counter_of, has_plain_password, is_system, is_within, join, sequence_number,
};
use super::session::{Batch, Ensemble, NodeError};
use super::source::{Omissions, Source};
use super::walk::Detail;
use crate::discovery::Members;
use quorate_base::text::printable;
use quorate_datadir::past::PastTree;

/// Bytes of a request to set data besides path and data; those that a create has in addition; those of an ACL entry
/// besides its scheme and id.
pub const SET_BYTES: usize = 20;
const CREATE_BYTES: usize = 4;
const ACL_ENTRY_BYTES: usize = 12;
/// How far the number of a new child may be ahead of its parent's counter, as in an edited export. A higher one is
/// taken for something else, such as a time.
const NUMBER_LEAD_MAX: u32 = 100_000;

/// What happens to the nodes that only the target has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Surplus {
    Keep,
    /// Deletes them, except for ephemeral nodes and their ancestors.
    Delete,
    DeleteWithEphemerals,
}

/// A parent that would give out sequence numbers a second time, since its counter cannot be advanced far enough.
#[derive(Clone, Debug)]
pub struct CounterRestart {
    pub path: String,
    /// The next sequence number in the source, and in the target after the changes.
    pub source: u32,
    pub target: u32,
    /// Whether the name of a child ends in a sequence number. Without one, the counter may never have been used.
    pub has_sequential_children: bool,
}

/// The totals of a plan, and its exceptions.
#[derive(Clone, Debug, Default)]
pub struct PlanSummary {
    pub creates: usize,
    pub updates: usize,
    pub deletes: usize,
    /// Number of sequence counters that are advanced.
    pub advances: usize,
    /// Bytes of data in the nodes that are deleted.
    pub deleted_bytes: u64,
    /// Number of ephemeral nodes among those that are deleted.
    pub deleted_ephemerals: usize,
    /// Number of ephemeral nodes of the source, which are left out.
    pub omitted_ephemerals: usize,
    /// Number of nodes that only the target has, and that stay.
    pub kept: usize,
    /// Nodes that were skipped with their descendants, for lack of permission.
    pub unreadable: Vec<String>,
    pub restarts: Vec<CounterRestart>,
    /// Nodes whose request is larger than the default of `jute.maxbuffer`.
    pub oversized: Vec<String>,
    /// Nodes of an export whose digest ACL has a password in place of its hash.
    pub plain_passwords: Vec<String>,
    /// Parents whose counter the server has refused to advance, while the plan was applied with its risks.
    pub refused_counters: Vec<String>,
    /// Parents whose children this user may not delete, once [`Plan::check_deletes`] has run.
    pub protected_parents: Vec<String>,
    /// The source's ACL for the root, as text, if a copy leaves it out to keep the root closed.
    pub skipped_root_acl: Option<String>,
}

/// Changes for a subtree on a server, which are not applied yet.
pub struct Plan {
    pub summary: PlanSummary,
    pub(super) ensemble: Ensemble,
    pub(super) changes: ChangeList,
    /// Whether a node that is deleted before its update is no conflict.
    pub(super) skips_deleted: bool,
}

impl Plan {
    /// Plans to make the subtree at `path` equal to `source`.
    pub async fn copy(
        mut source: Source,
        ensemble: &Ensemble,
        path: &str,
        surplus: Surplus,
        omissions: Omissions,
        progress: OnProgress<'_>,
    ) -> anyhow::Result<Plan> {
        source.require_top().await?;
        let target = Source::server(ensemble, path, Detail::All).await?;
        let planner = Planner { keeps_root_closed: true, ..Planner::new(ensemble, path, surplus, omissions) };
        Ok(Plan { skips_deleted: true, ..planner.run(source, target, progress).await? })
    }

    /// Plans to make the subtree at `path` as it is in a tree of the past, in which it may not exist.
    pub async fn undo(
        ensemble: &Ensemble,
        members: &Members,
        path: &str,
        past: PastTree,
        omissions: Omissions,
        progress: OnProgress<'_>,
    ) -> anyhow::Result<Plan> {
        // A log that is damaged after that time must not prevent the undo. The unknown counters become risks.
        let later_counters = later_counters(members, ensemble.server_path(path), &past).await.ok();
        let mut source = Source::tree(past.tree, &ensemble.servers.chroot, path)?;
        let mut target = Source::server(ensemble, path, Detail::All).await?;
        let exists = source.peek().await?.is_some() || target.peek().await?.is_some();
        ensure!(exists, "{} exists neither now nor at that time", printable(path));

        let planner = Planner { later_counters, ..Planner::new(ensemble, path, Surplus::Delete, omissions) };
        planner.run(source, target, progress).await
    }

    /// Plans to delete the subtree at `path`, with its ephemeral nodes. The root and unreadable nodes stay.
    pub async fn delete(ensemble: &Ensemble, path: &str, progress: OnProgress<'_>) -> anyhow::Result<Plan> {
        let target = Source::server(ensemble, path, Detail::Stat).await?;
        let omissions = Omissions { acls: true, unreadable: true };
        Planner::new(ensemble, path, Surplus::DeleteWithEphemerals, omissions)
            .run(Source::empty(), target, progress)
            .await
    }

    /// Returns the changes in the order in which they are applied.
    pub fn changes(&mut self) -> anyhow::Result<impl Iterator<Item = anyhow::Result<Change>> + Send> {
        self.changes.read()
    }
}

impl PlanSummary {
    /// Returns the number of changes.
    pub fn total(&self) -> usize {
        self.creates + self.updates + self.deletes + self.advances
    }

    /// Returns a printable line for each reason to apply the plan only if the user insists.
    pub fn risks(&self) -> Vec<String> {
        let restarts =
            self.restarts.iter().map(|CounterRestart { path, source, target, has_sequential_children }| {
                let note = if *has_sequential_children { ", and it has sequential children" } else { "" };
                let next = if target < source {
                    format!(
                        "{source}{note}; advancing the counters would take more than a minute (to move a whole tree, \
                         use `quorate snapshot save --server`)"
                    )
                } else {
                    format!("a number that is not known{note}")
                };
                format!(
                    "{}: the sequence counter would start again at {target} instead of {next}",
                    printable(path)
                )
            });
        let oversized = self.oversized.iter().map(|path| {
            format!(
                "{}: too large for a server with the default jute.maxbuffer of {FRAME_BYTES_MAX}",
                printable(path)
            )
        });
        let passwords = self.plain_passwords.iter().map(|path| {
            format!(
                "{}: a plain password in a digest ACL matches nobody; `digest USER:PASSWORD` prints the id",
                printable(path)
            )
        });
        let refused = self.refused_counters.iter().map(|path| {
            format!("{}: its ACL or quota does not let the sequence counter advance", printable(path))
        });
        let protected = self.protected_parents.iter().map(|path| {
            format!(
                "{}: its ACL does not let you delete its children, so this would stop halfway",
                printable(path)
            )
        });
        restarts.chain(oversized).chain(passwords).chain(refused).chain(protected).collect()
    }
}

/// A node whose descendants are being compared.
struct Ancestor {
    counters: CounterRestart,
    /// Its deletion, which follows those of its descendants unless one of them stays.
    delete: Option<Change>,
    /// Its kind, if the plan creates it.
    created: Option<NodeKind>,
}

struct Planner {
    plan: Plan,
    top: String,
    surplus: Surplus,
    omissions: Omissions,
    ancestors: Vec<Ancestor>,
    budget: StepBudget,
    /// The counters that have risen since the time of an undo; `None` if they are unknown.
    later_counters: Option<HashMap<String, u32>>,
    /// Whether the source is a file that users edit.
    is_editable: bool,
    /// Whether the root's ACL may only get stricter. That ACL also decides who administers the ensemble, and most
    /// sources have an open one.
    keeps_root_closed: bool,
}

impl Planner {
    fn new(ensemble: &Ensemble, top: &str, surplus: Surplus, omissions: Omissions) -> Planner {
        let plan = Plan {
            summary: PlanSummary::default(),
            ensemble: ensemble.clone(),
            changes: ChangeList::new(),
            skips_deleted: false,
        };
        Planner {
            plan,
            top: top.to_owned(),
            surplus,
            omissions,
            ancestors: Vec::new(),
            budget: StepBudget::default(),
            later_counters: Some(HashMap::new()),
            is_editable: false,
            keeps_root_closed: false,
        }
    }

    async fn run(
        mut self,
        mut source: Source,
        mut target: Source,
        progress: OnProgress<'_>,
    ) -> anyhow::Result<Plan> {
        // If the target does not exist, the source must have a top to create there, below an existing parent.
        if target.peek().await?.is_none() {
            source.peek().await?.ok_or_else(|| NodeError::new(ErrorCode::NoNode, &self.top))?;
            require_parent(&self.plan.ensemble, &self.top).await?;
        }

        self.is_editable = source.is_export();
        let source_top = source.top.clone();
        let mut comparison = Comparison::new(target, source, self.omissions);
        while let Some(pair) = comparison.next_pair().await? {
            let path = join(&self.top, &pair.path);

            // In the order of a walk, the first path outside of an ancestor shows that its subtree is complete.
            while self.ancestors.last().is_some_and(|ancestor| !is_within(&path, &ancestor.counters.path)) {
                self.finish_ancestor()?;
            }
            self.add(path, pair, &source_top)?;
            progress(comparison.count);
        }

        while !self.ancestors.is_empty() {
            self.finish_ancestor()?;
        }
        self.plan.summary.unreadable = comparison.unreadable;
        Ok(self.plan)
    }

    fn add(&mut self, path: String, pair: NodePair, source_top: &str) -> anyhow::Result<()> {
        if let Some(parent) = self.ancestors.last_mut() {
            parent.counters.has_sequential_children |= sequence_number(&path).is_some();
        }

        // The content of an unreadable node is unknown, so it stays, and so must its ancestors.
        if pair.is_unreadable() {
            self.keep_ancestors();
            return Ok(());
        }

        // An ephemeral node belongs to its session, so the plan treats it as missing in the source.
        let NodePair { old, mut new, .. } = pair;
        if new.take_if(|node| node.is_ephemeral()).is_some() {
            self.plan.summary.omitted_ephemerals += 1;
        }

        // An upper bound of the target's counter would leave a part of the gap open.
        let target = old.as_ref().map_or(0, |node| counter_of(&node.stat));
        let mut source = new.as_ref().map_or(0, |node| node.counter);
        if let Some(later) = self.later_counters.as_ref().filter(|later| !later.is_empty()) {
            source = source.max(later.get(&self.plan.ensemble.server_path(&path)).copied().unwrap_or(0));
        }

        let (mut delete, mut created) = (None, None);
        match (old, new) {
            (None, None) => {}
            (None, Some(new)) => {
                self.omissions.check_acl(&new, source_top)?;
                created = Some(new.kind.unwrap_or(NodeKind::Persistent));
                self.create(&path, new)?;
            }
            (Some(old), Some(_)) if old.is_ephemeral() => {
                bail!("{} is now an ephemeral node, which only its session may replace", printable(&path))
            }
            (Some(old), Some(mut new)) => {
                // The existing node may have the only copy of an ACL that the source has lost.
                new.acl.take_if(|acl| is_lost_acl(acl));
                if self.keeps_root_closed && path == "/" && grants_more(&old, &new) {
                    self.plan.summary.skipped_root_acl =
                        new.acl.take().map(|acl| acl.iter().map(acl_text).collect::<Vec<_>>().join(","));
                }
                if has_other_acl(&old, &new) {
                    self.omissions.check_acl(&new, source_top)?;
                }
                self.update(&path, &old, new)?;
            }
            (Some(old), None) => delete = self.delete(&path, &old),
        }

        // A delete is deferred until the descendants are done: they must go first, and one that stays cancels it.
        let counters = CounterRestart { path, source, target, has_sequential_children: false };
        self.ancestors.push(Ancestor { counters, delete, created });
        Ok(())
    }

    fn create(&mut self, path: &str, new: Node) -> anyhow::Result<()> {
        let is_free = !is_system(&self.plan.ensemble.server_path(path));
        ensure!(is_free, "cannot copy a node to {}, which belongs to the servers", printable(path));

        // Every create advances the parent's counter, even one that is not sequential.
        if let Some(Ancestor { counters, .. }) = self.ancestors.last_mut() {
            counters.target = counters.target.saturating_add(1);
            let next = sequence_number(path).and_then(|number| u32::try_from(number + 1).ok());
            let next = next.filter(|next| next.saturating_sub(counters.source) <= NUMBER_LEAD_MAX);
            counters.source = counters.source.max(next.unwrap_or(0));
        }

        let kind = new.kind.unwrap_or(NodeKind::Persistent);
        let detail = if kind == NodeKind::Persistent { String::new() } else { kind_name(kind) };
        let (data, acl) = (Some(new.data), Some(new.acl.map_or_else(Acl::open, |acl| acl.to_vec())));
        self.plan.summary.creates += 1;
        self.push(&Change {
            path: path.to_owned(),
            action: Action::Create(kind),
            detail,
            data,
            acl,
            stat: new.stat,
            steps: 0,
        })
    }

    /// A server does not show the kind of `old`, so only data and ACL can differ.
    fn update(&mut self, path: &str, old: &Node, new: Node) -> anyhow::Result<()> {
        let Some(detail) = describe(old, &new) else { return Ok(()) };
        let acl = new.acl.as_ref().filter(|_| has_other_acl(old, &new)).map(|acl| acl.to_vec());
        let data = (old.data != new.data).then_some(new.data);
        self.plan.summary.updates += 1;
        self.push(&Change {
            path: path.to_owned(),
            action: Action::Update,
            detail,
            data,
            acl,
            stat: old.stat,
            steps: 0,
        })
    }

    /// Returns the deletion of a node that only the target has; `None` if it stays.
    fn delete(&mut self, path: &str, old: &Node) -> Option<Change> {
        let stays = match self.surplus {
            Surplus::Keep => true,
            Surplus::Delete => old.is_ephemeral(),
            Surplus::DeleteWithEphemerals => false,
        };
        if stays || self.plan.ensemble.server_path(path) == "/" {
            self.plan.summary.kept += 1;
            self.keep_ancestors();
            return None;
        }
        let detail = old.kind.map(kind_name).unwrap_or_default();
        Some(Change {
            path: path.to_owned(),
            action: Action::Delete,
            detail,
            data: None,
            acl: None,
            stat: old.stat,
            steps: 0,
        })
    }

    fn keep_ancestors(&mut self) {
        self.plan.summary.kept +=
            self.ancestors.iter_mut().filter_map(|ancestor| ancestor.delete.take()).count();
    }

    /// Completes the innermost ancestor, after its last descendant.
    fn finish_ancestor(&mut self) -> anyhow::Result<()> {
        let Some(Ancestor { counters, delete, created }) = self.ancestors.pop() else { return Ok(()) };
        let Some(change) = delete else { return self.advance(counters, created) };

        let summary = &mut self.plan.summary;
        summary.deletes += 1;
        summary.deleted_bytes += u64::from(change.stat.data_length.unsigned_abs());
        summary.deleted_ephemerals += usize::from(change.stat.ephemeral_owner != 0);
        self.push(&change)
    }

    /// Plans to close the gap that the creates of its children leave in the counter of a parent.
    fn advance(&mut self, counters: CounterRestart, created: Option<NodeKind>) -> anyhow::Result<()> {
        let CounterRestart { source, target, has_sequential_children, .. } = counters;
        if self.later_counters.is_none() && created.is_some() && has_sequential_children {
            let next = source.max(target);
            self.plan.summary.restarts.push(CounterRestart {
                source: next,
                target: next,
                ..counters.clone()
            });
        }

        // The server would delete an empty container as soon as it has had a child, and the counter with it.
        let steps = source.saturating_sub(target);
        if steps == 0 || created == Some(NodeKind::Container) && target == 0 {
            return Ok(());
        }
        if !self.budget.reserve(steps) {
            self.plan.summary.restarts.push(counters);
            return Ok(());
        }

        self.plan.summary.advances += 1;
        let (path, detail) = (counters.path, format!("sequence counter {target} -> {source}"));
        self.push(&Change {
            path,
            action: Action::Update,
            detail,
            data: None,
            acl: None,
            stat: Stat::default(),
            steps,
        })
    }

    fn push(&mut self, change: &Change) -> anyhow::Result<()> {
        let is_plain = |entry: &Acl| entry.id.scheme == "digest" && has_plain_password(&entry.id.id);
        if self.is_editable && change.acl.iter().flatten().any(is_plain) {
            self.plan.summary.plain_passwords.push(change.path.clone());
        }

        // A server closes the connection after a request that is too large, without a reply that would name the node.
        let mut bytes = SET_BYTES + self.plan.ensemble.servers.chroot.len() + change.path.len();
        bytes += change.data.iter().flatten().map(|data| data.len()).sum::<usize>();
        if matches!(change.action, Action::Create(_)) {
            let entries = change
                .acl
                .iter()
                .flatten()
                .map(|entry| ACL_ENTRY_BYTES + entry.id.scheme.len() + entry.id.id.len());
            bytes += CREATE_BYTES + entries.sum::<usize>();
        }
        if bytes > FRAME_BYTES_MAX as usize {
            self.plan.summary.oversized.push(change.path.clone());
        }
        self.plan.changes.push(change)
    }
}

/// Returns whether the ACL of `new` gives an identity a permission that the ACL of `old` does not.
fn grants_more(old: &Node, new: &Node) -> bool {
    let is_further = |entry: &Acl| {
        let present = old.acl.as_deref().unwrap_or_default().iter();
        let matching = present.filter(|present| present.id == entry.id || present.id.scheme == "world");
        matching.fold(entry.perms & perms::ALL, |further, present| further & !present.perms) != 0
    };
    has_other_acl(old, new) && new.acl.as_deref().unwrap_or_default().iter().any(is_further)
}

/// Fails unless the parent of `path` exists. It is not created, since its ACL would be a guess.
async fn require_parent(ensemble: &Ensemble, path: &str) -> anyhow::Result<()> {
    let mut batch = Batch::default();
    batch.push(&Request::exists(parent_of(&ensemble.server_path(path))));

    let mut session = ensemble.open().await?;
    let reply = session.read(&batch).await?.pop().context("no reply")?;
    session.close().await;
    ensure!(reply != Err(ErrorCode::NoNode.as_wire()), "the parent of {} does not exist", printable(path));
    Ok(())
}
