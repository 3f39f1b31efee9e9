//! Prepares requests: turns each into a txn, or into an error code.
//!
//! In: a request, its client, and the tree with all outstanding changes. Out: the body of a txn, and its changes.
//!
//! Invariants:
//! * checks run in ZooKeeper's order, so that the same one of several errors is reported;
//! * every request that can be decoded gives exactly one txn, even if it fails;
//! * a failed multi changes nothing.
//!
//! See also: applying the txn (`tree`), proposing it (`lead`), checking a new membership (`zab`).

mod checks;
mod create;
mod fence;
mod keeper;

use std::sync::Arc;

use bytes::Bytes;

use self::checks::{byte_count, expect_version, next_version, path_of, valid, weak_parent};
use self::keeper::RemovalCost;
use super::keeper::KeeperSettings;
use super::limits::lock_writes::needed_room;
use super::limits::memory::{GrowthLimit, node_bytes};
use super::outstanding_changes::{OutstandingChanges, PendingView};
use crate::proto::multi::MultiOp;
use crate::proto::request::ReconfigRequest;
use crate::proto::{Acl, ErrorCode, Id, Request, perms};
use crate::session::{LocalSessions, SessionTracker};
use crate::tree::digest;
use crate::tree::tenant::Access;
use crate::tree::txn::{DeleteReason, SetDataReason, SetDataTxn};
use crate::tree::{AclCheck, ExceededLimit, NodeKind, NodeLocation, Schemes, Tree, TxnBody, UsageDelta};
use quorate_base::path::parent_of;
use quorate_base::{Millis, Now, ServerId, SessionId, Zxid};
use quorate_zab::WriteRoom;

/// Node with the text of the membership.
pub(super) const CONFIG_PATH: &str = "/zookeeper/config";
/// Paths that cannot be deleted.
const KEPT: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", CONFIG_PATH];

/// Settings that requests are checked against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The schemes that ids in ACLs may have.
    pub schemes: Schemes,
    pub acl_check: AclCheck,
    /// Whether nodes may have a time to live.
    pub ttl_nodes: Switch,
    pub quotas: Switch,
    pub tenants: Switch,
    /// Limit for the list of a session's ephemeral nodes, which must fit into the txn that closes the session.
    pub ephemeral_list_bytes_max: usize,
    pub keeper: Option<KeeperSettings>,
}

/// Whether a feature is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Switch {
    #[default]
    Off,
    On,
}

/// The client that a request comes from.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// `SessionId::NONE` for the server itself.
    pub session: SessionId,
    /// The server that the client is connected to.
    pub server: ServerId,
    /// The connection's identities when the request was read.
    pub identities: &'a [Id],
}

/// A request that becomes a txn.
#[derive(Clone, Debug)]
pub enum PrepRequest<'a> {
    /// A client's write, or its request to close the session. The lookup has the node of a `setData`, if it is known.
    Write(Request, Option<NodeLocation>),
    /// A new session with this timeout in ms.
    CreateSession(i32),
    /// Closes a session without a request of its client: it expired, or only its ephemeral nodes are left.
    CloseSession,
    /// Deletes a container or TTL node that is due.
    DeleteExpired(&'a str),
    /// Leaves the root to the administrator, without a request of a client.
    CloseRoot,
    /// Changes the membership to this text, which is checked already, without a request of a client.
    Reconfig(String),
    /// A write whose body cannot be decoded.
    Malformed,
    /// A write that fails with this error without further checks.
    Rejected(ErrorCode),
}

/// Returns the text of the membership that a reconfig leads to, or the error for the client.
pub type CheckReconfig<'a> = &'a dyn Fn(&ReconfigRequest) -> Result<String, ErrorCode>;

/// The state that a request is checked against.
pub struct PrepContext<'a> {
    pub rules: &'a Rules,
    /// The global sessions.
    pub tracker: &'a mut SessionTracker,
    pub locals: &'a LocalSessions,
    pub tree: &'a Tree,
    /// The outstanding changes, to which the request's changes are added.
    pub in_flight: &'a mut OutstandingChanges,
    pub growth: &'a GrowthLimit,
    pub check_reconfig: CheckReconfig<'a>,
    /// The zxid of the new txn.
    pub zxid: Zxid,
    /// The time of the new txn.
    pub now: Now,
}

/// A txn without its header.
#[derive(Debug)]
pub struct PreparedTxn {
    pub body: TxnBody,
    /// Results of lookups during preparation; `None` if they must be repeated.
    pub found: Option<NodeLocation>,
    /// Quota limits that the request exceeds, including those for which it is refused.
    pub passed: Vec<ExceededLimit>,
    /// The limit of this server that has refused the request.
    pub refused_by: Option<ServerLimit>,
    /// By how much the txn enlarges the tree; negative if it shrinks.
    pub growth_bytes: i64,
}

/// A limit whose refusals are logged, since the error code does not name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerLimit {
    /// `jute.maxbuffer`, and what has exceeded it.
    Buffer(&'static str),
    Memory,
}

/// Prepares one request. Its changes become outstanding, unless it fails.
pub fn prepare(context: PrepContext<'_>, requester: Requester<'_>, request: PrepRequest<'_>) -> PreparedTxn {
    let room = context.growth.room(context.tree);
    let can_grow = room == WriteRoom::All
        || matches!(&request, PrepRequest::Write(write, _) if needed_room(write, context.tree) <= room);

    let in_flight = context.in_flight;
    let mut decision = TxnPreparer {
        rules: context.rules,
        tracker: context.tracker,
        locals: context.locals,
        check_reconfig: context.check_reconfig,
        zxid: context.zxid,
        now: context.now.mono,
        time: context.now.wall_ms,
        requester,
        view: in_flight.view(context.tree, context.zxid),
        lookup: None,
        found: None,
        passed: Vec::new(),
        refused_by: None,
        growth_bytes: 0,
        acl_entries: 0,
        removal_cost: RemovalCost::default(),
        refusing_tenant: None,
    };

    let decided = match request {
        PrepRequest::CreateSession(timeout_ms) => Ok(TxnBody::CreateSession { timeout_ms }),
        PrepRequest::CloseSession => Ok(decision.close_session()),
        PrepRequest::DeleteExpired(path) => decision.reap(path),
        PrepRequest::CloseRoot => Ok(decision.close_root()),
        PrepRequest::Reconfig(text) => decision.set_membership(text),
        PrepRequest::Malformed => Err(ErrorCode::MarshallingError),
        PrepRequest::Rejected(code) => Err(code),
        PrepRequest::Write(request, seen) => {
            decision.lookup = seen;
            decision.write(request)
        }
    };

    let TxnPreparer { found, passed, mut refused_by, mut growth_bytes, .. } = decision;
    let mut body = decided.unwrap_or_else(|err| TxnBody::Error { err: err.as_wire() });
    let mut has_failed = matches!(body, TxnBody::Error { .. }) || is_failed_multi(&body);

    // Memory comes last: a multi counts as a whole, and a client that ensures a path still gets its `NodeExists`.
    if !has_failed && growth_bytes > 0 && !can_grow {
        body = TxnBody::Error { err: ErrorCode::ThrottledOp.as_wire() };
        refused_by = Some(ServerLimit::Memory);
        has_failed = true;
    }

    // A failed request may have changed nodes before its last check, and its txn changes none.
    if has_failed {
        in_flight.rollback();
        growth_bytes = 0;
    }
    PreparedTxn { body, found, passed, refused_by, growth_bytes }
}

fn is_failed_multi(body: &TxnBody) -> bool {
    let TxnBody::Multi(ops) = body else { return false };
    ops.iter().any(|op| matches!(op, TxnBody::Error { .. }))
}

type Checked<T> = Result<T, ErrorCode>;

/// The preparation of one request: its context, and the view in which it changes nodes.
struct TxnPreparer<'a> {
    rules: &'a Rules,
    tracker: &'a mut SessionTracker,
    locals: &'a LocalSessions,
    check_reconfig: CheckReconfig<'a>,
    zxid: Zxid,
    now: Millis,
    time: i64,
    requester: Requester<'a>,
    view: PendingView<'a>,
    /// The location of the node of a `setData`, if the connection has looked it up.
    lookup: Option<NodeLocation>,
    /// Results of lookups that applying the txn can use.
    found: Option<NodeLocation>,
    /// Quota limits that were exceeded so far.
    passed: Vec<ExceededLimit>,
    refused_by: Option<ServerLimit>,
    /// The net growth of the tree so far.
    growth_bytes: i64,
    /// Number of ACL entries so far: in each node of a multi, `auth` may expand to thousands.
    acl_entries: usize,
    removal_cost: RemovalCost,
    /// The path of the tenant that has counted this request as refused. In the mode `report`, the request goes on.
    refusing_tenant: Option<Arc<str>>,
}

impl TxnPreparer<'_> {
    fn write(&mut self, request: Request) -> Checked<TxnBody> {
        match request {
            Request::Create(create) => {
                self.create(create).and_then(|body| self.check_tenant_quotas().map(|()| body))
            }
            Request::Delete { path, version } => self.delete(path, version),
            Request::SetData { path, data, version } => {
                self.set_data(path, data, version).and_then(|body| self.check_tenant_quotas().map(|()| body))
            }
            Request::SetAcl { path, acl, version } => self.set_acl(path, acl, version),
            Request::Multi(ops) => self.multi(ops),
            Request::Reconfig(request) => self.reconfig(&request),
            // Any holder of the session may end it, so its owner is not checked.
            Request::CloseSession => Ok(self.close_session()),
            Request::Exists(_)
            | Request::GetData(_)
            | Request::GetAcl { .. }
            | Request::GetChildren(_)
            | Request::GetChildren2(_)
            | Request::Sync { .. }
            | Request::Ping
            | Request::MultiRead(_)
            | Request::CheckWatches(_)
            | Request::RemoveWatches(_)
            | Request::Auth { .. }
            | Request::SetWatches(_)
            | Request::SetWatches2(_)
            | Request::Sasl { .. }
            | Request::GetEphemerals { .. }
            | Request::GetAllChildrenNumber { .. }
            | Request::AddWatch { .. }
            | Request::WhoAmI => Err(ErrorCode::Unimplemented),
        }
    }

    /// Prepares all operations or none. After the first failure, the rest get `RuntimeInconsistency` without a check,
    /// as in ZooKeeper. An operation that ZooKeeper cannot handle, such as one with a null path, fails the request.
    fn multi(&mut self, ops: Vec<MultiOp>) -> Checked<TxnBody> {
        if ops.iter().any(|op| path_of(op).is_none()) {
            return Err(ErrorCode::MarshallingError);
        }

        let count = ops.len();
        let mut bodies = Vec::with_capacity(count);
        for (index, op) in ops.into_iter().enumerate() {
            let mut result = self.multi_op(op, &mut bodies);
            if result.is_ok() && index + 1 == count {
                result = self.check_tenant_quotas();
            }
            let Err(err) = result else { continue };
            if err == ErrorCode::MarshallingError {
                return Err(err);
            }

            // A failed multi has one result for each operation, but a recursive removal has left several deletes.
            if bodies.len() != index {
                bodies = vec![TxnBody::Error { err: 0 }; index];
            }
            bodies.push(TxnBody::Error { err: err.as_wire() });
            bodies.resize(count, TxnBody::Error { err: ErrorCode::RuntimeInconsistency.as_wire() });
            break;
        }

        self.found = None; // a location belongs to a txn with one node
        Ok(TxnBody::Multi(bodies))
    }

    fn multi_op(&mut self, op: MultiOp, bodies: &mut Vec<TxnBody>) -> Checked<()> {
        let body = match op {
            MultiOp::Create(create) => self.create(create),
            MultiOp::Delete { path, version } => self.delete(path, version),
            MultiOp::SetData { path, data, version } => self.set_data(path, data, version),
            MultiOp::Check { path, version } => self.check(path, version),
            MultiOp::Keeper(write) => return self.keeper(write.action, bodies),
        };
        body.map(|body| bodies.push(body))
    }

    fn delete(&mut self, path: Option<String>, version: i32) -> Checked<TxnBody> {
        self.check_session()?;
        let path = path.ok_or(ErrorCode::MarshallingError)?;
        let parent_path = weak_parent(&path)?;
        if KEPT.contains(&&*path) {
            return Err(ErrorCode::BadArguments);
        }
        self.check_fence(&path, Access::Delete)?;

        // ZooKeeper's order: without the permission even a missing node gives `NoAuth`, and `BadVersion` comes before
        // `NotEmpty`.
        let parent = self.view.node(parent_path).ok_or(ErrorCode::NoNode)?;
        self.check_acl(&parent.acl, perms::DELETE)?;
        let node = self.view.node(&path).ok_or(ErrorCode::NoNode)?;
        expect_version(version, node.stat.version)?;
        if node.children > 0 {
            return Err(ErrorCode::NotEmpty);
        }

        self.found = parent.found(0);
        self.remove(&path);
        Ok(TxnBody::Delete { path, reason: DeleteReason::Client })
    }

    /// Deletes a container or TTL node, unless an outstanding write has given it a child, or replaced it by a
    /// persistent or ephemeral node.
    fn reap(&mut self, path: &str) -> Checked<TxnBody> {
        let node = self.view.node(path).ok_or(ErrorCode::NoNode)?;
        if node.children > 0 {
            return Err(ErrorCode::NotEmpty);
        }

        match node.kind() {
            NodeKind::Container | NodeKind::Ttl(_) => {}
            NodeKind::Persistent | NodeKind::Ephemeral(_) => return Err(ErrorCode::BadVersion),
        }

        self.remove(path);
        Ok(TxnBody::Delete { path: path.to_owned(), reason: DeleteReason::Reaped })
    }

    fn set_data(&mut self, path: Option<String>, data: Option<Bytes>, version: i32) -> Checked<TxnBody> {
        self.check_session()?;

        // A path that the connection has found in the tree needs no validation.
        let path = if self.lookup.is_some() { path.ok_or(ErrorCode::BadArguments)? } else { valid(path)? };
        self.check_fence(&path, Access::Write)?;
        let mut node = self.view.node_seen(&path, self.lookup).ok_or(ErrorCode::NoNode)?;
        self.check_acl(&node.acl, perms::WRITE)?;

        // As in ZooKeeper, `QuotaExceeded` comes before `BadVersion`.
        let data_bytes = byte_count(data.as_ref());
        let growth = i64::from(data_bytes) - i64::from(node.data_bytes);
        self.check_quota(&path, data.as_deref(), UsageDelta { count: 0, bytes: growth })?;
        let version = next_version(version, node.stat.version)?;

        // Later requests see the node as it will be once this txn is applied.
        node.sums.prefix =
            self.lookup.map_or_else(|| digest::prefix(&path, data.as_deref()), |lookup| lookup.prefix);
        node.data_bytes = data_bytes;
        node.stat.version = version;
        node.stat.mzxid = self.zxid;
        node.stat.mtime = self.time;
        self.found = node.found(node.sums.prefix);
        self.view.put(&path, node);
        self.growth_bytes += growth;
        self.charge_tenant(&path, UsageDelta { count: 0, bytes: growth });
        self.update_entry(&path, data.as_deref())?;

        let reason = SetDataReason::Client;
        Ok(TxnBody::SetData(SetDataTxn { path, data, version, reason }))
    }

    fn set_acl(&mut self, path: Option<String>, acl: Option<Vec<Acl>>, version: i32) -> Checked<TxnBody> {
        self.check_session()?;
        let path = valid(path)?;

        // As in ZooKeeper, an invalid ACL is reported before a missing node.
        let acl = self.fix_up_acl(&path, acl)?;
        self.check_fence(&path, Access::Write)?;
        let mut node = self.view.node(&path).ok_or(ErrorCode::NoNode)?;
        self.check_acl(&node.acl, perms::ADMIN)?;
        let version = next_version(version, node.stat.aversion)?;
        self.check_seal_change(&path, &node.acl, &acl)?;

        node.acl = self.view.tree().share_acl(&acl);
        node.stat.aversion = version;
        self.view.put(&path, node);
        Ok(TxnBody::SetAcl { path, acl, version })
    }

    fn check(&mut self, path: Option<String>, version: i32) -> Checked<TxnBody> {
        self.check_session()?;
        let path = valid(path)?;
        self.check_fence(&path, Access::Read)?;
        let node = self.view.node(&path).ok_or(ErrorCode::NoNode)?;
        self.check_acl(&node.acl, perms::READ)?;
        expect_version(version, node.stat.version)?;
        Ok(TxnBody::Check { path, version })
    }

    fn reconfig(&mut self, request: &ReconfigRequest) -> Checked<TxnBody> {
        // ZooKeeper's order: the session is checked only if reconfig is enabled, but before any other error.
        let text = (self.check_reconfig)(request);
        if text == Err(ErrorCode::ReconfigDisabled) {
            return Err(ErrorCode::ReconfigDisabled);
        }
        self.check_session()?;
        self.check_fence(CONFIG_PATH, Access::Write)?;
        let text = text?;

        // The permission comes last, as in ZooKeeper.
        let node = self.view.node(CONFIG_PATH).ok_or(ErrorCode::NoNode)?;
        self.check_acl(&node.acl, perms::WRITE)?;
        self.set_membership(text)
    }

    fn set_membership(&mut self, text: String) -> Checked<TxnBody> {
        let mut node = self.view.node(CONFIG_PATH).ok_or(ErrorCode::NoNode)?;
        let data = Some(Bytes::from(text));
        let version = -1; // always, as in ZooKeeper
        node.sums.prefix = digest::prefix(CONFIG_PATH, data.as_deref());
        node.data_bytes = byte_count(data.as_ref());
        node.stat.version = version;
        node.stat.mzxid = self.zxid;
        node.stat.mtime = self.time;
        self.view.put(CONFIG_PATH, node);

        let reason = SetDataReason::Reconfig;
        Ok(TxnBody::SetData(SetDataTxn { path: CONFIG_PATH.to_owned(), data, version, reason }))
    }

    fn close_session(&mut self) -> TxnBody {
        // The txn also lists nodes whose creation is still outstanding.
        let paths = self.view.ephemerals(self.requester.session);
        for path in &paths {
            self.remove(path);
        }
        TxnBody::CloseSession { paths }
    }

    /// Gives the root an ACL that names only `super`. Other superusers need no entry.
    fn close_root(&mut self) -> TxnBody {
        let acl = vec![Acl { perms: perms::ALL, id: Id::new("sasl", "super") }];
        let mut root = self.view.node("/").expect("the root always exists");
        let version = root.stat.aversion + 1;

        root.acl = self.view.tree().share_acl(&acl);
        root.stat.aversion = version;
        self.view.put("/", root);
        TxnBody::SetAcl { path: "/".to_owned(), acl, version }
    }

    /// Removes a node, and updates the child count and pzxid of its parent.
    fn remove(&mut self, path: &str) {
        let data_bytes = self.view.remove(path);
        self.growth_bytes -= node_bytes(path, data_bytes);
        self.charge_tenant(path, UsageDelta { count: -1, bytes: -i64::from(data_bytes) });
        self.remove_entry(path);

        let parent_path = parent_of(path);
        if let Some(mut parent) = self.view.node(parent_path) {
            parent.remove_child(self.zxid);
            self.view.put(parent_path, parent);
        }
    }
}
