//! Prepares the creation of a node of any kind: its final path, its owner, and the change of its parent.

use std::fmt::Write as _;

use super::checks::{byte_count, check_acl_count, validate, weak_parent};
use super::{Checked, Switch, TxnPreparer};
use crate::proto::request::{CreateMode, CreateRequest};
use crate::proto::{ErrorCode, Op, StatPersisted, perms};
use crate::replica::limits::memory::node_bytes;
use crate::replica::outstanding_changes::NodeState;
use crate::tree::digest::{self, NodeChecksums};
use crate::tree::txn::{CreateKind, CreateTxn};
use crate::tree::{NodeKind, TxnBody, UsageDelta};
use quorate_base::path::parent_of;

/// The longest time to live: 40 bits of milliseconds.
const TTL_MS_MAX: i64 = (1 << 40) - 1;

impl TxnPreparer<'_> {
    pub(super) fn create(&mut self, create: CreateRequest) -> Checked<TxnBody> {
        // As in ZooKeeper, invalid flags are reported before an expired session.
        let mode = self.create_mode(&create)?;
        match mode.is_ephemeral() {
            true => self.check_global_session(create.op)?,
            false => self.check_session()?,
        }

        let mut path = create.path.ok_or(ErrorCode::MarshallingError)?;

        // A path that passes the full validation also passes the weak one, even with a sequence number appended. Other
        // paths, such as `/a/`, may become valid by the number, and are validated again with it.
        let is_valid = validate(Some(&path)).is_ok();
        let parent_end = if is_valid { parent_of(&path) } else { weak_parent(&path)? }.len();

        // An invalid ACL is reported before a missing parent.
        let acl = self.fix_up_acl(&path, create.acl)?;
        self.acl_entries = check_acl_count(self.acl_entries + acl.len())?;
        self.check_create_fence(&path, mode)?;

        // As in ZooKeeper, `NoAuth` for the parent comes before `NodeExists`.
        let mut parent = self.view.node(&path[..parent_end]).ok_or(ErrorCode::NoNode)?;
        self.check_acl(&parent.acl, perms::CREATE)?;

        // The sequence number is the parent's `cversion`, which includes outstanding creates.
        if mode.is_sequential() {
            write!(path, "{:010}", parent.stat.cversion).expect("writing to a string cannot fail");
        }
        if !is_valid {
            validate(Some(&path))?;
        }

        // Pipelined creates may have added the node, or the parent itself, by txns that are not applied yet.
        if self.view.has_child(&parent, &path) {
            return Err(ErrorCode::NodeExists);
        }
        if matches!(parent.kind(), NodeKind::Ephemeral(_)) {
            return Err(ErrorCode::NoChildrenForEphemerals);
        }

        let data_bytes = byte_count(create.data.as_ref());
        let growth = UsageDelta { count: 1, bytes: i64::from(data_bytes) };
        self.check_quota(&path, create.data.as_deref(), growth)?;

        // The operation decides the kind: `createContainer` ignores an ephemeral flag, and `create` a container flag.
        let ephemeral = mode.is_ephemeral();
        let kind = match create.op {
            Op::CreateContainer => CreateKind::Container,
            Op::CreateTtl => CreateKind::Ttl { ttl_ms: create.ttl },
            Op::Create2 => CreateKind::Create2 { ephemeral },
            _ => CreateKind::Create { ephemeral },
        };
        let owner = kind.node_kind(self.requester.session);

        // The txn that closes the session lists all of its ephemeral nodes, and must stay small enough to be read.
        if matches!(owner, NodeKind::Ephemeral(_)) {
            self.check_ephemeral_limit(&path)?;
        }

        // All checks have passed. Later requests see the parent and the node as they will be once this txn is applied.
        let parent_cversion = parent.stat.cversion.wrapping_add(1);
        parent.add_child(parent_cversion, self.zxid);
        let prefix = digest::prefix(&path, create.data.as_deref());
        self.found = parent.found(prefix);
        self.view.put(&path[..parent_end], parent);

        let node = NodeState {
            sums: NodeChecksums { prefix, part: 0 },
            acl: self.view.tree().share_acl(&acl),
            stat: StatPersisted::created(self.zxid, self.time, owner.as_owner()),
            data_bytes,
            children: 0,
            place: None,
        };
        self.view.put(&path, node);
        self.growth_bytes += node_bytes(&path, data_bytes);
        self.charge_tenant(&path, growth);
        self.update_entry(&path, create.data.as_deref())?;
        Ok(TxnBody::Create(CreateTxn { path, data: create.data, acl, kind, parent_cversion }))
    }

    /// Returns the kind of node. If the flags contradict the operation, the operation decides, as in ZooKeeper.
    /// Operation 21 with flags without a TTL is refused, since it stops a ZooKeeper server.
    fn create_mode(&self, create: &CreateRequest) -> Checked<CreateMode> {
        let mode = CreateMode::from_wire(create.flags).ok_or(ErrorCode::BadArguments)?;
        if mode.is_ttl() {
            if self.rules.ttl_nodes == Switch::Off {
                return Err(ErrorCode::Unimplemented);
            }
            if !(1..=TTL_MS_MAX).contains(&create.ttl) {
                return Err(ErrorCode::BadArguments);
            }
        } else if create.op == Op::CreateTtl {
            return Err(ErrorCode::BadArguments);
        }
        Ok(mode)
    }
}
