//! Executes requests without the leader: reads, watches, pings, and errors that keep their place in the order.
//!
//! Invariants:
//! * a read and the registration of its watch are atomic with respect to txns, because the tree stays locked;
//! * a read that fails registers no watch, except for `exists` on a missing node.
//!
//! See also: locking the tree (`conn`, `clients`), the order of replies (`conn`).

mod fence;
pub mod membership_mask;
mod multi_read;
mod set_watches;

use std::sync::Arc;

use bytes::Bytes;

use self::membership_mask::MaskRule;
use self::set_watches::{set_watches, take_first_watches};
use super::ServerContext;
use super::event::AfterReply;
use super::keeper;
use super::prepare::CONFIG_PATH;
use super::reports::namespace_stats::NamespaceTallies;
use crate::proto::keeper::KeeperRead;
use crate::proto::request::{AddWatchMode, ReadRequest, WatcherRequest};
use crate::proto::response::{NAME_BYTES, Names};
use crate::proto::{ErrorCode, Id, ReadOp, ReplyHeader, Request, Response, perms};
use crate::tree::{Hint, NodeRef, Tree, acl};
use crate::watch::{WatchKind, Watcher};
use quorate_base::{Millis, SessionId, Zxid};

/// A request that this server executes itself, in the client's order.
#[derive(Clone, Debug, PartialEq)]
pub enum LocalRequest {
    /// A request that needs only the tree and the connection.
    Read(Request),
    /// A read of ClickHouse Keeper.
    Keeper(Box<KeeperRead>),
    /// A `getData` of the membership with a watch, whose reply may hide the members.
    MaskedMembership(MaskRule),
    /// A request that cannot be decoded or is refused. Its reply has this code and the zxid of the tree.
    Error(ErrorCode),
    /// A lock's write for which the disks have no room. Its reply is `ThrottledOp`, if the connection stays open.
    RefusedLockWrite,
    /// A multi with this number of operations, the first of which a fence refuses.
    FencedMulti(usize),
    /// Closes a local session.
    CloseSession,
    /// A request whose reply was determined when it was read, and has no body.
    HeaderOnly {
        /// 0 or -1, which the client does not store as its last zxid.
        zxid: Zxid,
        /// 0 for success.
        err: i32,
        /// Whether the connection stays open.
        then: AfterReply,
    },
    /// A request with a SASL token, and its reply.
    Sasl {
        /// 0 for success.
        err: i32,
        /// The server's token; `None` if there is none.
        token: Option<Bytes>,
        /// Whether the connection stays open.
        then: AfterReply,
    },
}

impl LocalRequest {
    /// Splits the first watches off a long `setWatches`, as a request that needs no reply. Each watch is compared with
    /// the tree by itself, so txns may come between the portions.
    #[inline]
    pub fn take_portion(&mut self) -> Option<LocalRequest> {
        let LocalRequest::Read(Request::SetWatches(set) | Request::SetWatches2(set)) = self else {
            return None;
        };
        Some(LocalRequest::Read(Request::SetWatches2(Box::new(take_first_watches(set)?))))
    }

    /// Returns whether the reply could show that a write has not happened. Watches that are set again still fire for it.
    pub fn shows_tree(&self) -> bool {
        match self {
            LocalRequest::Read(request) => !matches!(
                request,
                Request::Ping
                    | Request::SetWatches(_)
                    | Request::SetWatches2(_)
                    | Request::WhoAmI
                    | Request::Sync { .. }
            ),
            LocalRequest::Keeper(_) | LocalRequest::MaskedMembership(_) => true,
            LocalRequest::Error(_)
            | LocalRequest::RefusedLockWrite
            | LocalRequest::FencedMulti(_)
            | LocalRequest::CloseSession
            | LocalRequest::HeaderOnly { .. }
            | LocalRequest::Sasl { .. } => false,
        }
    }

    /// Returns the path of a read that is frequent enough to prefetch its node.
    #[inline]
    pub fn path(&self) -> Option<&str> {
        match self {
            LocalRequest::Read(request) => request.read_path(),
            LocalRequest::Keeper(read) => read.path(),
            LocalRequest::MaskedMembership(_) => Some(CONFIG_PATH),
            LocalRequest::Error(_)
            | LocalRequest::RefusedLockWrite
            | LocalRequest::FencedMulti(_)
            | LocalRequest::CloseSession
            | LocalRequest::HeaderOnly { .. }
            | LocalRequest::Sasl { .. } => None,
        }
    }
}

/// The client that a request is executed for.
#[derive(Debug)]
pub struct ReadContext<'a> {
    pub now: Millis,
    pub session: SessionId,
    /// The connection's identities when the request was read.
    pub identities: &'a [Id],
    pub service: &'a ServerContext,
    /// The connection's entry in the watches.
    pub watcher: &'a Arc<Watcher>,
}

/// A reply that is not encoded yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub header: ReplyHeader,
    /// The body, if the header has no error.
    pub response: Response,
    pub then: AfterReply,
}

/// Executes a request on the current tree. `hint` is for the request's [path](LocalRequest::path). Events that a
/// `setWatches` triggers go into the client's mailbox.
pub fn execute(
    tree: &Tree,
    context: &ReadContext<'_>,
    xid: i32,
    local: &LocalRequest,
    hint: Option<Hint<'_>>,
) -> Reply {
    let zxid = tree.last_processed();
    let from_tree = |xid, result: Result<Response, ErrorCode>| {
        let (err, response) = match result {
            Ok(response) => (0, response),
            Err(code) => (code.as_wire(), Response::Empty),
        };
        Reply { header: ReplyHeader { xid, zxid, err }, response, then: AfterReply::KeepOpen }
    };

    match local {
        // Clients recognize the reply to a ping by its fixed xid, whatever the request had.
        LocalRequest::Read(Request::Ping) => from_tree(ReplyHeader::PING_XID, Ok(Response::Empty)),
        // As in ZooKeeper, a SASL reply has the zxid 0, which clients do not store.
        LocalRequest::Sasl { err, token, then } => Reply {
            header: ReplyHeader { xid, zxid: Zxid::ZERO, err: *err },
            response: Response::Sasl(token.clone()),
            then: *then,
        },
        // Not `from_tree`, since a multiRead that fails may still have a body.
        LocalRequest::Read(Request::MultiRead(reads)) => {
            let (err, response) = multi_read::execute(tree, context, reads);
            let then =
                if matches!(response, Response::Withheld) { AfterReply::Close } else { AfterReply::KeepOpen };
            Reply { header: ReplyHeader { xid, zxid, err }, response, then }
        }
        LocalRequest::Read(request) => from_tree(xid, read(tree, context, request, hint)),
        LocalRequest::Keeper(read) => from_tree(xid, keeper::read::execute(tree, context, read)),
        LocalRequest::MaskedMembership(rule) => from_tree(xid, membership_mask::read(tree, context, *rule)),
        LocalRequest::Error(code) => from_tree(xid, Err(*code)),
        LocalRequest::RefusedLockWrite => from_tree(xid, Err(ErrorCode::ThrottledOp)),
        LocalRequest::FencedMulti(count) => {
            let code = |index| if index == 0 { ErrorCode::NoAuth } else { ErrorCode::RuntimeInconsistency };
            from_tree(xid, Ok(Response::Multi((0..*count).map(|index| Err(code(index).as_wire())).collect())))
        }
        LocalRequest::CloseSession => {
            Reply { then: AfterReply::Close, ..from_tree(xid, Ok(Response::Empty)) }
        }
        LocalRequest::HeaderOnly { zxid, err, then } => Reply {
            header: ReplyHeader { xid, zxid: *zxid, err: *err },
            response: Response::Empty,
            then: *then,
        },
    }
}

/// Counts the nodes that a read has returned.
pub fn count(tree: &Tree, local: &LocalRequest, reply: &Reply, tallies: &mut NamespaceTallies) {
    let mut add = |path: Option<&str>, response: &Response| {
        if let Some(path) = path {
            tallies.add_read(path, content_bytes(tree, path, response));
        }
    };

    match (local, &reply.response) {
        _ if reply.header.err != 0 => {}
        (LocalRequest::Read(Request::MultiRead(reads)), Response::MultiRead(results)) => {
            multi_read::count(tree, reads, results, tallies);
        }
        (LocalRequest::Keeper(read), Response::KeeperMulti(results)) => {
            let KeeperRead::Multi(reads) = &**read else { return };
            for (read, (_, result)) in reads.iter().zip(results) {
                result.iter().for_each(|response| add(read.path(), response));
            }
        }
        (_, response) => add(local.path(), response),
    }
}

/// Returns the size of the data or the names in the reply to a read of `path`. That of a very long list is an estimate.
pub(super) fn content_bytes(tree: &Tree, path: &str, response: &Response) -> usize {
    match response {
        Response::Data { data, .. } => data.as_ref().map_or(0, Bytes::len),
        Response::Names(names) | Response::Children { names, .. } => {
            names.text_bytes().or_else(|| find(tree, path).map(|node| names_bytes(&node))).unwrap_or(0)
        }
        Response::Encoded(bytes) => bytes.len(),
        _ => 0,
    }
}

/// Estimates the size of data and names in the reply to a read, if an earlier write may leave `written_bytes` in a
/// node.
pub fn estimate_reply_bytes(tree: &Tree, local: &LocalRequest, written_bytes: usize) -> usize {
    match local {
        LocalRequest::Read(request) => estimate_read_bytes(tree, request, written_bytes),
        LocalRequest::Keeper(read) => keeper::read::estimate_bytes(tree, read, written_bytes),
        LocalRequest::MaskedMembership(_) => find(tree, CONFIG_PATH).map_or(0, |node| data_bytes(&node)),
        LocalRequest::Error(_)
        | LocalRequest::RefusedLockWrite
        | LocalRequest::FencedMulti(_)
        | LocalRequest::CloseSession
        | LocalRequest::HeaderOnly { .. }
        | LocalRequest::Sasl { .. } => 0,
    }
}

pub(super) fn estimate_read_bytes(tree: &Tree, request: &Request, written_bytes: usize) -> usize {
    let node = |path: &Option<String>| find(tree, path.as_deref()?);
    let data = |path: &Option<String>| node(path).map_or(0, |node| data_bytes(&node)).max(written_bytes);
    let names = |path: &Option<String>| node(path).map_or(0, |node| names_bytes(&node));

    match request {
        Request::GetData(read) => data(&read.path),
        Request::GetChildren(read) | Request::GetChildren2(read) => names(&read.path),
        Request::MultiRead(reads) => {
            let estimate = |read: &ReadOp| match read {
                ReadOp::GetData(path) => data(path),
                ReadOp::GetChildren(path) => names(path),
            };
            reads.iter().map(estimate).sum()
        }
        _ => 0,
    }
}

fn data_bytes(node: &NodeRef<'_>) -> usize {
    node.data().map_or(0, <[u8]>::len)
}

fn names_bytes(node: &NodeRef<'_>) -> usize {
    node.child_count() as usize * NAME_BYTES
}

pub(super) fn read(
    tree: &Tree,
    context: &ReadContext<'_>,
    request: &Request,
    hint: Option<Hint<'_>>,
) -> Result<Response, ErrorCode> {
    match request {
        Request::Exists(read) => exists(tree, context, read, hint),
        Request::GetData(read) => data(tree, context, read, hint)
            .map(|node| Response::Data { data: node.data_for_reply(), stat: node.stat() }),
        Request::GetAcl { path } => read_acl(tree, context, path.as_deref()),
        Request::GetChildren(read) => {
            let node = readable(tree, context, read.path.as_deref(), hint)?;
            context.register_watch(read, WatchKind::Child);
            Ok(Response::Names(node.children_for_reply()))
        }
        Request::GetChildren2(read) => {
            let node = readable(tree, context, read.path.as_deref(), hint)?;
            context.register_watch(read, WatchKind::Child);
            Ok(Response::Children { names: node.children_for_reply(), stat: node.stat() })
        }
        Request::CheckWatches(check) => watcher_request(tree, context, check, |path| {
            context.service.watches.has(context.watcher, path, check.kind)
        }),
        Request::RemoveWatches(check) => watcher_request(tree, context, check, |path| {
            context.service.watches.remove(context.watcher, path, check.kind)
        }),
        Request::AddWatch { path, mode } => {
            let path = path.as_deref().ok_or(ErrorCode::MarshallingError)?;
            context.check_fence(tree, path)?;
            context.add_watch(path, *mode);
            Ok(Response::WatchAdded)
        }
        Request::SetWatches(set) | Request::SetWatches2(set) => {
            set_watches(tree, context, set).map(|()| Response::Empty)
        }
        Request::GetEphemerals { prefix } => {
            Ok(Response::Names(Names::of(&ephemerals(tree, context, prefix.as_deref()))))
        }
        Request::GetAllChildrenNumber { path } => {
            let node = readable(tree, context, path.as_deref(), None)?;

            // As in ZooKeeper, the root counts itself if it is requested by the empty path.
            let root_count = u64::from(path.as_deref() == Some(""));
            let hidden = context.hidden_count(tree, path.as_deref().unwrap_or_default());
            let count = node.descendant_count().saturating_sub(hidden) + root_count;
            Ok(Response::Count(i32::try_from(count).unwrap_or(i32::MAX)))
        }
        // A sync gets here only once it is complete, and its reply repeats the path.
        Request::Sync { path } => Ok(Response::Path(path.clone())),
        Request::WhoAmI => Ok(Response::WhoAmI(acl::client_infos(context.identities))),
        Request::Ping
        | Request::MultiRead(_)
        | Request::Sasl { .. }
        | Request::Auth { .. }
        | Request::Create(_)
        | Request::Delete { .. }
        | Request::SetData { .. }
        | Request::SetAcl { .. }
        | Request::Multi(_)
        | Request::Reconfig(_)
        | Request::CloseSession => panic!("{:?} is not answered from the tree", request.op()),
    }
}

/// Returns the node of a `getData`, and registers its watch.
pub fn data<'a>(
    tree: &'a Tree,
    context: &ReadContext<'_>,
    read: &ReadRequest,
    hint: Option<Hint<'a>>,
) -> Result<NodeRef<'a>, ErrorCode> {
    let node = readable(tree, context, read.path.as_deref(), hint)?;
    context.register_watch(read, WatchKind::Data);
    Ok(node)
}

/// Returns the node at `path`, if the client may read it.
pub(super) fn readable<'a>(
    tree: &'a Tree,
    context: &ReadContext<'_>,
    path: Option<&str>,
    hint: Option<Hint<'a>>,
) -> Result<NodeRef<'a>, ErrorCode> {
    let path = path.ok_or(ErrorCode::MarshallingError)?;
    context.check_fence(tree, path)?;
    let node = tree.node_by(path, hint).ok_or(ErrorCode::NoNode)?;
    match context.has_permission(&node, perms::READ) {
        true => Ok(node),
        false => Err(ErrorCode::NoAuth),
    }
}

/// Finds a node for a read, which does not validate the path. The empty path is the root.
fn find<'a>(tree: &'a Tree, path: &str) -> Option<NodeRef<'a>> {
    tree.node(path)
}

fn exists(
    tree: &Tree,
    context: &ReadContext<'_>,
    read: &ReadRequest,
    hint: Option<Hint<'_>>,
) -> Result<Response, ErrorCode> {
    let path = read.path.as_deref().ok_or(ErrorCode::MarshallingError)?;
    // ZooKeeper's only validation of a read's path.
    if path.contains('\0') {
        return Err(ErrorCode::BadArguments);
    }

    // Without the permission no watch is registered.
    context.check_fence(tree, path)?;
    let node = tree.node_by(path, hint);
    if node.as_ref().is_some_and(|node| !context.has_permission(node, perms::READ)) {
        return Err(ErrorCode::NoAuth);
    }

    // Even if there is no node: the watch then reports its creation.
    context.register_watch(read, WatchKind::Data);
    Ok(Response::Stat(node.ok_or(ErrorCode::NoNode)?.stat()))
}

fn read_acl(tree: &Tree, context: &ReadContext<'_>, path: Option<&str>) -> Result<Response, ErrorCode> {
    let path = path.ok_or(ErrorCode::MarshallingError)?;
    context.check_fence(tree, path)?;
    let node = find(tree, path).ok_or(ErrorCode::NoNode)?;
    if !context.has_permission(&node, perms::READ | perms::ADMIN) {
        return Err(ErrorCode::NoAuth);
    }
    let acl = acl::visible(context.service.settings.acl_check, node.acl(), context.identities);
    Ok(Response::Acl { acl, stat: node.stat() })
}

fn watcher_request(
    tree: &Tree,
    context: &ReadContext<'_>,
    request: &WatcherRequest,
    found: impl FnOnce(&str) -> bool,
) -> Result<Response, ErrorCode> {
    // A null path has no watches.
    let path = request.path.as_deref().ok_or(ErrorCode::NoWatcher)?;
    let is_found = found(path);

    // A watch behind a fence can be removed, although the reply is that of every request there.
    context.check_fence(tree, path)?;
    if is_found { Ok(Response::Empty) } else { Err(ErrorCode::NoWatcher) }
}

fn ephemerals(tree: &Tree, context: &ReadContext<'_>, prefix: Option<&str>) -> Vec<String> {
    // As Java's `String.trim` does.
    let prefix = prefix.map(|prefix| prefix.trim_matches(|letter| letter <= ' '));
    let prefix = prefix.filter(|prefix| *prefix != "/").unwrap_or_default();
    let all = tree.ephemerals(context.session).into_iter();
    all.filter(|path| path.starts_with(prefix) && context.check_fence(tree, path).is_ok()).collect()
}

impl ReadContext<'_> {
    pub(super) fn has_permission(&self, node: &NodeRef<'_>, perm: i32) -> bool {
        acl::allows(self.service.settings.acl_check, node.acl(), perm, self.identities)
    }

    pub(super) fn register_watch(&self, read: &ReadRequest, kind: WatchKind) {
        if let Some(path) = read.path.as_deref().filter(|_| read.watch) {
            self.service.watches.register(self.watcher, path, kind);
        }
    }

    fn add_watch(&self, path: &str, mode: AddWatchMode) {
        match mode {
            AddWatchMode::Persistent => {
                self.service.watches.register(self.watcher, path, WatchKind::PersistentData);
                self.service.watches.register(self.watcher, path, WatchKind::PersistentChild);
            }
            AddWatchMode::PersistentRecursive => {
                self.service.watches.register(self.watcher, path, WatchKind::Recursive);
            }
        }
    }
}
