//! The writes of locks and elections, which go on while others are refused for want of disk space or memory.
//!
//! No recipe survives `ThrottledOp`: Curator's mutex forgets a lock that it could not release, its latch never joins the
//! election, and kazoo's lock gives up. All of them retry after a lost connection. So these writes get a reserve, and
//! beyond it their refusal closes the connection.
//!
//! See also: the reserves (`space`, `memory`), the closing (`client_requests`).

use crate::proto::keeper::KeeperAction;
use crate::proto::multi::MultiOp;
use crate::proto::request::{CreateMode, CreateRequest};
use crate::proto::{Op, Request};
use crate::tree::{NodeKind, Tree};
use quorate_zab::WriteRoom;

/// Maximum size of the paths and data of a lock's write. Recipes store an address or an id.
const LOCK_BYTES_MAX: usize = 4096;

/// Returns the room that is left if `used_bytes` of a reserve are taken. Parents get only its first half: they look like
/// any other empty node, and a leak of those must not stop the locks that have their parents.
pub(crate) fn room_in_reserve(used_bytes: u64, reserve_bytes: u64) -> WriteRoom {
    if used_bytes < reserve_bytes / 2 {
        WriteRoom::Parents
    } else if used_bytes < reserve_bytes {
        WriteRoom::Locks
    } else {
        WriteRoom::Releases
    }
}

/// Returns the least room in which a write is accepted.
pub(crate) fn needed_room(request: &Request, tree: &Tree) -> WriteRoom {
    // A missing node may be a lock's: its create is still outstanding, or the delete is a retry.
    let is_of_lock = |kind| matches!(kind, NodeKind::Ephemeral(_) | NodeKind::Container);
    room_for(request, |path| tree.node(path).is_none_or(|node| is_of_lock(node.kind())))
}

/// Returns whether a write may be a lock's, without a lookup of the nodes that it deletes.
#[inline]
pub(crate) fn may_be_of_lock(request: &Request) -> bool {
    room_for(request, |_| true) != WriteRoom::All && !matches!(request, Request::CloseSession)
}

#[inline]
fn room_for(request: &Request, is_lock_node: impl Fn(&str) -> bool) -> WriteRoom {
    match request {
        Request::CloseSession => WriteRoom::Releases,
        Request::Delete { path: Some(path), .. } if is_lock_node(path) => WriteRoom::Releases,
        Request::Create(create) if create_bytes(create) <= LOCK_BYTES_MAX => room_for_create(create),
        Request::Multi(ops) => room_for_multi(ops, is_lock_node),
        _ => WriteRoom::All,
    }
}

fn room_for_create(create: &CreateRequest) -> WriteRoom {
    let is_empty = create.data.as_ref().is_none_or(|data| data.is_empty());
    match (create.op, CreateMode::from_wire(create.flags)) {
        (Op::CreateContainer, _) => WriteRoom::Locks,
        (Op::Create | Op::Create2, Some(mode)) if mode.is_ephemeral() => WriteRoom::Locks,
        // kazoo, the Go client and Quorate's recipes create parents this way.
        (Op::Create | Op::Create2, Some(CreateMode::Persistent)) if is_empty => WriteRoom::Parents,
        _ => WriteRoom::All,
    }
}

/// A multi that creates a lock's node may delete any other, as the claim of a queue's element does.
fn room_for_multi(ops: &[MultiOp], is_lock_node: impl Fn(&str) -> bool) -> WriteRoom {
    let (mut for_creates, mut for_deletes, mut bytes) = (None, None, 0);
    for (index, op) in ops.iter().enumerate() {
        let mut delete = |path: &str| {
            let room = if is_lock_node(path) { WriteRoom::Releases } else { WriteRoom::All };
            for_deletes = for_deletes.max(Some(room));
            path.len()
        };
        let mut create = |create: &CreateRequest| {
            for_creates = for_creates.max(Some(room_for_create(create)));
            create_bytes(create)
        };

        bytes += match op {
            MultiOp::Create(request) => create(request),
            MultiOp::Delete { path: Some(path), .. } => delete(path),
            MultiOp::Check { path: Some(path), .. } => path.len(),
            // Quorate's recipes mark a new container by an empty write.
            MultiOp::SetData { path: Some(path), data, .. }
                if data.as_ref().is_none_or(|data| data.is_empty()) && follows_create(ops, index, path) =>
            {
                path.len()
            }
            MultiOp::Keeper(write) => match &write.action {
                KeeperAction::CreateIfNotExists(request) => create(request),
                KeeperAction::TryRemove { path, .. } => delete(path),
                KeeperAction::Check(check) => check.path.len(),
                KeeperAction::RemoveRecursive { .. } => return WriteRoom::All,
            },
            MultiOp::Delete { .. } | MultiOp::Check { .. } | MultiOp::SetData { .. } => {
                return WriteRoom::All;
            }
        };
        if bytes > LOCK_BYTES_MAX {
            return WriteRoom::All;
        }
    }
    for_creates.or(for_deletes).unwrap_or(WriteRoom::All)
}

/// Returns whether the operation before `index` creates the node at `path`.
fn follows_create(ops: &[MultiOp], index: usize, path: &str) -> bool {
    ops[..index].last().and_then(MultiOp::create).is_some_and(|create| create.path.as_deref() == Some(path))
}

fn create_bytes(create: &CreateRequest) -> usize {
    create.path.as_ref().map_or(0, String::len) + create.data.as_ref().map_or(0, |data| data.len())
}
