//! Turns the writes of ClickHouse Keeper into operations of ZooKeeper.
//!
//! Invariants:
//! * nodes are created and deleted only by `create` and `delete`, with all of their checks.
//!
//! See also: what the reply expects of the txn (`keeper::reply`).

use std::collections::BTreeSet;

use super::checks::validate;
use super::{Checked, TxnPreparer};
use crate::proto::keeper::KeeperAction;
use crate::proto::{CreateMode, ErrorCode, perms};
use crate::replica::keeper::read::child_path;
use crate::tree::TxnBody;
use crate::tree::tenant::Access;
use quorate_base::path::parent_of;

/// Size of a delete in a multi, without its path.
const DELETE_BYTES: usize = 12;
/// Maximum number of outstanding changes that the recursive removals of one request search for children.
const SEARCHED_MAX: usize = 1 << 20;

/// The cost of the recursive removals of one request so far.
#[derive(Debug, Default)]
pub(super) struct RemovalCost {
    txn_bytes: usize,
    searched: usize,
}

impl TxnPreparer<'_> {
    /// Prepares one operation of the request, and appends the operations of the txn that it becomes.
    pub(super) fn keeper(&mut self, action: KeeperAction, bodies: &mut Vec<TxnBody>) -> Checked<()> {
        self.check_session()?;
        let path = validate(action.path())?.to_owned();

        let change = match action {
            KeeperAction::Check(check) => {
                self.check_fence(&path, Access::Read)?;
                let node = self.view.node(&path);
                node.iter().try_for_each(|node| self.check_acl(&node.acl, perms::READ))?;
                check.verify(node.map(|node| node.visible_stat()))?;
                None
            }
            KeeperAction::CreateIfNotExists(create) => {
                // Keeper rejects a sequential node here.
                if CreateMode::from_wire(create.flags).is_some_and(CreateMode::is_sequential) {
                    return Err(ErrorCode::BadArguments);
                }
                // Unlike in Keeper, an existing node needs no permission: ClickHouse sends this for every ancestor, also
                // below a closed root. Unless a fence hides it, any client can learn from `exists` that it is there.
                match self.create(create) {
                    Err(ErrorCode::NoAuth) if self.is_visible(&path) => None,
                    result => unless(result, &[ErrorCode::NodeExists])?,
                }
            }
            KeeperAction::TryRemove { path, version } => {
                let tolerated = [ErrorCode::NoNode, ErrorCode::BadVersion, ErrorCode::NotEmpty];
                unless(self.delete(Some(path), version), &tolerated)?
            }
            KeeperAction::RemoveRecursive { path, limit } => {
                // Children go before their parents, so the last delete is that of the requested path.
                let mut deletes = Vec::new();
                for path in self.removable_subtree(path, limit as usize)?.into_iter().rev() {
                    deletes.push(self.delete(Some(path), -1)?);
                }
                let last = deletes.pop();
                bodies.append(&mut deletes);
                last
            }
        };

        // No server applies a check, so it stands for an operation that changes nothing.
        bodies.push(change.unwrap_or(TxnBody::Check { path, version: -1 }));
        Ok(())
    }

    /// Returns the paths of a subtree after the outstanding changes, parents first; none if there is no node.
    ///
    /// A subtree that is too large for a txn gets the same error as one above the client's limit, since ClickHouse then
    /// removes it in parts.
    fn removable_subtree(&mut self, top: String, limit: usize) -> Checked<Vec<String>> {
        if super::KEPT.contains(&&*top) {
            return Err(ErrorCode::BadArguments);
        }
        self.check_fence(&top, Access::Delete)?;

        // As for single deletes, the client needs the permission on each parent. Keeper asks it of the leaves, too.
        self.view
            .node(parent_of(&top))
            .iter()
            .try_for_each(|parent| self.check_acl(&parent.acl, perms::DELETE))?;

        let bytes_max = self.rules.keeper.map_or(0, |keeper| keeper.request_bytes_max as usize);
        let mut paths = Vec::from_iter(self.view.node(&top).map(|_| top.clone()));
        let mut outstanding = None;

        // Breadth first, with `paths` as the queue.
        let mut next = 0;
        while let Some(path) = paths.get(next).cloned() {
            next += 1;

            // Before the limits, which would reveal the size of a tenant.
            self.check_fence(&path, Access::Delete)?;
            let node = self.view.node(&path).ok_or(ErrorCode::NoNode)?;
            if node.children > 0 {
                self.check_acl(&node.acl, perms::DELETE)?;
            }

            // The limits are checked by the number of children, before a huge list of them is built.
            self.removal_cost.txn_bytes += DELETE_BYTES + path.len();
            let count = paths.len() + node.children as usize;
            if count > limit.min(bytes_max / DELETE_BYTES) || self.removal_cost.txn_bytes > bytes_max {
                return Err(ErrorCode::NotEmpty);
            }

            // The children in the tree, without those that outstanding changes delete.
            let applied = self.view.tree().node(&path).into_iter().flat_map(|node| node.children());
            let mut children: BTreeSet<String> = applied.map(|name| child_path(&path, name)).collect();
            self.removal_cost.searched += children.len();
            children.retain(|child| self.view.node(child).is_some());

            // The other children are outstanding creates. Those are searched only if needed, since an index by parent
            // would slow down every other write.
            if children.len() < node.children as usize {
                let below = outstanding.get_or_insert_with(|| {
                    self.removal_cost.searched += self.view.outstanding_count();
                    self.view.outstanding_by_parent(&top)
                });
                children.extend(below.remove(&path).into_iter().flatten());
            }
            if self.removal_cost.searched > SEARCHED_MAX {
                return Err(ErrorCode::NotEmpty);
            }
            paths.extend(children);
        }
        Ok(paths)
    }
}

/// Returns `None` for the `tolerated` errors. An operation that fails with one of them has changed nothing.
fn unless(result: Checked<TxnBody>, tolerated: &[ErrorCode]) -> Checked<Option<TxnBody>> {
    match result {
        Err(code) if tolerated.contains(&code) => Ok(None),
        result => result.map(Some),
    }
}
