//! Applies txns to the tree.
//!
//! Invariants:
//! * a multi is applied completely or not at all;
//! * a tree that already contains effects of later txns, as a fuzzy snapshot of Apache ZooKeeper may, is correct once
//!   all of these txns were applied again.
//!
//! See also: validating requests (`replica::prepare`).

use super::apply_result::{ApplyResult, NodeChange, Outcome, Outcomes};
use super::data_tree::{NewChild, Tree};
use super::digest::NodeContent;
use super::mismatch::MismatchRecord;
use super::node_lookup::NodeLocation;
use super::paths::split;
use super::quota::{UsageDelta, data_bytes};
use super::txn::{CreateTxn, PARENT_CVERSION_UNKNOWN, SetDataTxn, Txn, TxnBody, TxnHeader};
use crate::proto::{Acl, ErrorCode, StatPersisted};
use quorate_base::{Epoch, Zxid};

/// Receives each change while it is applied.
type ChangeListener<'a> = &'a mut dyn FnMut(NodeChange<'_>);

/// State of a tree that is not part of its content or of snapshots.
#[derive(Clone, Debug, Default)]
pub(super) struct ApplyState {
    /// The start of the epoch that this server leads, or led last.
    epoch_start: Zxid,
    pub(super) mismatches: MismatchRecord,
}

impl Tree {
    /// Applies the next txn. Its zxid must be above that of every txn before.
    pub fn apply(&mut self, txn: &Txn) -> ApplyResult {
        self.apply_with_listener(None, txn, &mut |_| {})
    }

    /// Applies the next txn like [`apply`](Self::apply), with the results of lookups made when the txn was created, and
    /// a receiver for the changes.
    pub fn apply_with_listener(
        &mut self,
        found: Option<NodeLocation>,
        txn: &Txn,
        listener: ChangeListener<'_>,
    ) -> ApplyResult {
        let outcomes = self.apply_only(found, txn, listener);
        let was_in_doubt = self.apply_state.mismatches.is_open();
        let mismatch = self.compare_digest(txn);
        let raises_doubt = self.apply_state.mismatches.is_open() && !was_in_doubt;
        ApplyResult { zxid: txn.header.zxid, outcomes, mismatch, raises_doubt }
    }

    /// Applies the next txn to a tree that may partly contain it and later ones, because an Apache ZooKeeper leader
    /// changed the tree while it sent it. Until the last of these txns is applied, no other server has an equal tree,
    /// so its digest is neither compared nor stored.
    pub fn reapply(&mut self, txn: &Txn) {
        self.apply_only(None, txn, &mut |_| {});
    }

    fn apply_only(
        &mut self,
        found: Option<NodeLocation>,
        txn: &Txn,
        listener: ChangeListener<'_>,
    ) -> Outcomes {
        let header = &txn.header;
        assert!(header.zxid > self.zxid, "{} is not after {}", header.zxid, self.zxid);
        let outcomes = match &txn.body {
            TxnBody::Multi(ops) => Outcomes::Many(self.apply_multi(header, ops, listener)),
            body => Outcomes::One([self.apply_body(found, header, body, listener)]),
        };
        (self.zxid, self.last_txn_ms) = (header.zxid, Some(header.time));
        outcomes
    }

    /// Closes every session of a restored tree and deletes their ephemeral nodes, as if the txn `last` had done that.
    pub fn end_sessions(&mut self, last: Zxid) {
        for session in Vec::from_iter(self.sessions.keys().copied()) {
            self.apply_close(&TxnHeader { session, cxid: 0, zxid: last, time: 0 }, &[], &mut |_| {});
        }
    }

    /// Returns the time of the last applied txn, in milliseconds since 1970; `None` if there was none after the
    /// snapshot.
    pub fn last_txn_ms(&self) -> Option<i64> {
        self.last_txn_ms
    }

    fn apply_multi(
        &mut self,
        header: &TxnHeader,
        ops: &[TxnBody],
        listener: ChangeListener<'_>,
    ) -> Vec<Outcome> {
        if !ops.iter().any(|op| matches!(op, TxnBody::Error { .. })) {
            return ops.iter().map(|op| self.apply_body(None, header, op, listener)).collect();
        }

        // A failed multi may still have the operations before the failure. None is applied, and they report 0.
        let code = |op: &TxnBody| if let TxnBody::Error { err } = op { *err } else { 0 };
        ops.iter().map(|op| Outcome::Failed(code(op))).collect()
    }

    fn apply_body(
        &mut self,
        found: Option<NodeLocation>,
        header: &TxnHeader,
        body: &TxnBody,
        listener: ChangeListener<'_>,
    ) -> Outcome {
        let outcome = match body {
            TxnBody::CreateSession { timeout_ms } => {
                self.sessions.insert(header.session, *timeout_ms);
                Ok(Outcome::SessionOpened(header.session, *timeout_ms))
            }
            TxnBody::CloseSession { paths } => Ok(self.apply_close(header, paths, listener)),
            TxnBody::Error { err } => Ok(Outcome::Failed(*err)),
            TxnBody::Create(create) => self.apply_create(found, header, create, listener),
            TxnBody::Delete { path, .. } => self.apply_delete(found, header, path, listener),
            TxnBody::SetData(set) => self.apply_set_data(found, header, set, listener),
            TxnBody::SetAcl { path, acl, version } => self.apply_set_acl(path, acl, *version),
            TxnBody::Check { .. } => Ok(Outcome::Checked),
            TxnBody::Multi(_) => unreachable!("a multi in a multi cannot be decoded"),
        };

        outcome.unwrap_or_else(|error| Outcome::Failed(error.as_wire()))
    }

    fn apply_create(
        &mut self,
        found: Option<NodeLocation>,
        header: &TxnHeader,
        create: &CreateTxn,
        listener: ChangeListener<'_>,
    ) -> Result<Outcome, ErrorCode> {
        let path = create.path.as_str();
        let Some((parent_path, name)) = split(path) else {
            return Err(if path == "/" { ErrorCode::NodeExists } else { ErrorCode::NoNode });
        };
        let parent = self.find_at(found, parent_path).ok_or(ErrorCode::NoNode)?;

        let parent_acl = self.change_children(parent_path, parent, |before| {
            let cversion = match create.parent_cversion {
                PARENT_CVERSION_UNKNOWN => before.cversion.wrapping_add(1),
                known => known,
            };

            // The counter never decreases, since a snapshot may contain later creates.
            (cversion > before.cversion).then(|| (before.pzxid.max(header.zxid), cversion))
        });

        // The node exists already only if the txn is replayed on a fuzzy snapshot. The parent is updated above in
        // either case.
        if let Some(number) = self.find_child(parent, name) {
            // Such a snapshot may contain the node without its ACL.
            let aversion = self.at(number).stat().aversion;
            self.replace_acl(path, number, &create.acl, aversion);
            return Err(ErrorCode::NodeExists);
        }

        let stat = StatPersisted::created(
            header.zxid,
            header.time,
            create.kind.node_kind(header.session).as_owner(),
        );
        let acl = self.acls.acquire(&create.acl);
        let content = NodeContent { data: create.data.as_deref(), prefix: found.map(|found| found.prefix) };
        let number = self.insert(NewChild { path, parent, name }, acl, content, &stat);

        let (acl, parent_acl) = (self.acls.list(acl), self.acls.list(parent_acl));
        listener(NodeChange::Created { path, acl, parent_acl, kind: create.kind.node_kind(header.session) });

        // The stat in the reply refers to the data that the client sent, even if quota accounting replaces it.
        let stat = self.stat_of(number, &stat, create.data.as_deref());
        self.count_created(path, data_bytes(create.data.as_deref()));
        Ok(Outcome::Created(stat))
    }

    fn apply_delete(
        &mut self,
        found: Option<NodeLocation>,
        header: &TxnHeader,
        path: &str,
        listener: ChangeListener<'_>,
    ) -> Result<Outcome, ErrorCode> {
        let (parent_path, name) = split(path).ok_or(ErrorCode::NoNode)?;
        let parent = self.find_at(found, parent_path).ok_or(ErrorCode::NoNode)?;

        // Even if the node is gone already: a snapshot may contain the deletion, but not the change of the parent.
        let parent_acl = self.change_children(parent_path, parent, |before| {
            (header.zxid > before.pzxid).then_some((header.zxid, before.cversion))
        });

        let number = self.find_child(parent, name).ok_or(ErrorCode::NoNode)?;

        // The listener runs before the removal, while the node's ACL, which filters its events, still exists.
        let node = self.node_at(number);
        let parent_acl = self.acls.list(parent_acl);
        listener(NodeChange::Deleted { path, acl: node.acl(), parent_acl, kind: node.kind() });

        let bytes = data_bytes(node.data());
        self.remove(path, number);
        self.count_deleted(path, bytes);
        Ok(Outcome::Deleted)
    }

    fn apply_set_data(
        &mut self,
        found: Option<NodeLocation>,
        header: &TxnHeader,
        set: &SetDataTxn,
        listener: ChangeListener<'_>,
    ) -> Result<Outcome, ErrorCode> {
        let number = self.find_at(found, &set.path).ok_or(ErrorCode::NoNode)?;
        let data = set.data.as_deref();
        let content = NodeContent { data, prefix: found.map(|found| found.prefix) };
        let replaced = self.replace_data(&set.path, number, content, |stat| StatPersisted {
            mzxid: header.zxid,
            mtime: header.time,
            version: set.version,
            ..stat
        });

        // The root may be given as an empty path, but watches use "/".
        let path = if set.path.is_empty() { "/" } else { &set.path };
        listener(NodeChange::DataChanged { path, acl: self.acls.list(replaced.acl) });

        let stat = self.stat_of(number, &replaced.stat, data);
        let growth = data_bytes(data) - replaced.data_bytes as i64;
        self.count(path, UsageDelta { count: 0, bytes: growth });
        Ok(Outcome::DataSet(stat))
    }

    fn apply_set_acl(&mut self, path: &str, acl: &[Acl], version: i32) -> Result<Outcome, ErrorCode> {
        let number = self.find(path).ok_or(ErrorCode::NoNode)?;
        self.replace_acl(path, number, acl, version);
        Ok(Outcome::AclSet(self.node_at(number).stat()))
    }

    fn apply_close(&mut self, header: &TxnHeader, paths: &[String], listener: ChangeListener<'_>) -> Outcome {
        // Deletes the listed paths even if another session owns them. That session created the node later, which a
        // fuzzy snapshot may contain, and the replay of its txn creates the node again.
        for path in paths.iter().chain(&self.ephemerals(header.session)) {
            // A path may be deleted already: most paths occur in both lists.
            let _ = self.apply_delete(None, header, path, listener);
        }
        self.sessions.remove(&header.session);
        Outcome::SessionClosed(header.session)
    }

    /// Returns the zxid in replies to requests without a txn: that of the last txn. On a leader it is at least the
    /// start of its epoch, as in ZooKeeper.
    pub fn last_processed(&self) -> Zxid {
        self.zxid.max(self.apply_state.epoch_start)
    }

    /// Begins an epoch that this server leads, with this tree as the initial state. This is not a txn, and not in
    /// snapshots.
    pub fn begin_epoch(&mut self, epoch: Epoch) {
        self.apply_state.epoch_start = Zxid::new(epoch, 0);
    }
}

#[cfg(test)]
mod tests;
