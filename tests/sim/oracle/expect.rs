//! The expected result of a write: ZooKeeper's checks, in its order, on the model.
//!
//! In: a write, the identities of its client, and the model right before its txn. Out: a panic if the txn has
//! another result.
//!
//! Invariants:
//! * a part of a multi sees the changes of the parts before it;
//! * where the result depends on something that only the leader knows (its sessions, its last applied txn,
//!   its free disk space), every result that this allows is accepted, and no other.
//!
//! See also: the reply (`writes`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_base::{SessionId, Zxid};
use quorate_core::session::SessionMode;

use super::{LeaderDecision, Oracle, code};
use crate::acl::{AclKind, Identities, perms};
use crate::invariants::quotas::{self, Amount, LimitExceeded, QuotaGrowth};
use crate::keeper::KeeperWrite;
use crate::model::{Model, Node, parent_of};
use crate::request::{Create, Request, flags};
use crate::setup::Rules;
use crate::wire::{AclEntry, Change, NodeKind, Txn, op};

/// The longest time to live, in ms.
const TTL_MAX: i64 = (1 << 40) - 1;
/// Nodes that cannot be deleted.
const RESERVED: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"];

/// Checks the result of a write. Returns whether it was refused for a quota.
pub fn check(
    oracle: &Oracle,
    txn: &Txn,
    request: &Request,
    requester: Identities,
    decision: LeaderDecision,
) -> bool {
    let mut context = WriteContext {
        model: &oracle.model,
        rules: &oracle.rules,
        zxid: txn.zxid,
        session: txn.session,
        requester,
        applied: decision.applied,
        changed: BTreeMap::new(),
    };

    let actual = match &txn.change {
        Change::Error(err) => *err,
        _ => 0,
    };
    if actual == code::THROTTLED {
        assert!(
            decision.may_be_full,
            "outcome: {}: {request:?} is throttled, but no disk was full",
            txn.zxid
        );
        return false;
    }

    // The parts of a multi are checked one by one.
    if !matches!(txn.change, Change::Multi(_)) && context.check_session(request, actual) {
        return false;
    }

    match (request, &txn.change) {
        (Request::Reconfig { .. }, Change::Reconfig { .. } | Change::Error(_)) => context.reconfig(actual),
        (Request::Multi(parts), Change::Multi(changes)) => return context.multi(parts, changes),
        (Request::Keeper(write), Change::Multi(changes)) => return context.keeper(write, changes),
        (request, change) => {
            let expected = context.write(request, actual);
            let is_same = match &expected {
                Ok(expected) => is_same(expected, change),
                Err(err) => *err == actual,
            };
            assert!(
                is_same,
                "outcome: {}: {request:?} must result in {expected:?}, and is {change:?}",
                txn.zxid
            );
        }
    }
    actual == code::QUOTA_EXCEEDED
}

/// Returns whether a txn is the expected one. The entries of an ACL may have any order.
fn is_same(expected: &Change, change: &Change) -> bool {
    let sorted = |acl: &[AclEntry]| {
        let mut acl = acl.to_vec();
        acl.sort();
        acl
    };
    match (expected, change) {
        (
            Change::Create { path, data, acl, kind },
            Change::Create { path: to, data: value, acl: list, kind: found },
        ) => (path, data, kind) == (to, value, found) && *acl == sorted(list),
        (Change::SetAcl { path, acl, version }, Change::SetAcl { path: to, acl: list, version: next }) => {
            (path, version) == (to, next) && *acl == sorted(list)
        }
        (expected, change) => expected == change,
    }
}

/// The state against which a write is decided.
struct WriteContext<'a> {
    model: &'a Model,
    rules: &'a Rules,
    zxid: Zxid,
    session: SessionId,
    requester: Identities,
    applied: (Zxid, Zxid),
    /// Nodes that earlier parts of the multi changed.
    changed: BTreeMap<String, Option<Node>>,
}

type Checked<T> = Result<T, i32>;

impl WriteContext<'_> {
    /// Returns whether a write was refused because of its session. Fails if there was no reason to, and if a
    /// write of a closed session was not refused.
    fn check_session(&self, request: &Request, actual: i32) -> bool {
        let closed = self.model.closed_at(self.session).is_some_and(|at| at < self.zxid);
        let is_known = self.model.sessions().contains_key(&self.session);
        let may_be_local = self.rules.local_sessions != SessionMode::Global && !is_known;
        let is_right = match actual {
            // The session is closing, or closed; a local one is the decision of its server.
            code::SESSION_EXPIRED => closed || may_be_local,
            code::SESSION_MOVED => is_known,
            code::EPHEMERAL_ON_LOCAL => may_be_local && request.wants_ephemeral(),
            _ => {
                assert!(
                    !closed || may_be_local,
                    "sessions: {} does {request:?} for {}, which is closed",
                    self.zxid,
                    self.session
                );
                return false;
            }
        };
        assert!(
            is_right,
            "{}: {request:?} of {} was refused with {actual} without a reason",
            self.zxid, self.session
        );
        true
    }

    fn reconfig(&self, actual: i32) {
        let is_allowed = self.requester.is_super();
        let is_right = match actual {
            0 => is_allowed,
            code::NO_AUTH => !is_allowed,
            // The leader decides these by its learners and its pending proposals.
            code::BAD_ARGUMENTS | code::NEW_CONFIG_NO_QUORUM | code::RECONFIG_IN_PROGRESS => true,
            _ => false,
        };
        assert!(is_right, "{}: a reconfig resulted in {actual}", self.zxid);
    }

    /// Checks each part, up to the first that fails. Returns whether that one was refused for a quota.
    fn multi(&mut self, parts: &[Request], changes: &[Change]) -> bool {
        assert!(parts.len() == changes.len(), "{}: {parts:?} resulted in {changes:?}", self.zxid);
        let fails_at = changes.iter().position(|change| matches!(change, Change::Error(_)));
        for (index, (part, change)) in parts.iter().zip(changes).enumerate() {
            let actual = match change {
                Change::Error(err) => *err,
                _ => 0,
            };

            if fails_at.is_some_and(|at| at < index) {
                assert!(
                    actual == code::RUNTIME_INCONSISTENCY,
                    "{}: {actual} after a failed part: {changes:?}",
                    self.zxid
                );
                continue;
            }

            if self.check_session(part, actual) {
                continue;
            }
            let expected = self.write(part, actual);
            let is_same = match &expected {
                Ok(expected) => is_same(expected, change),
                Err(err) => *err == actual,
            };
            assert!(
                is_same,
                "outcome: {}: {part:?} of {parts:?} must result in {expected:?}: {changes:?}",
                self.zxid
            );
        }
        changes.contains(&Change::Error(code::QUOTA_EXCEEDED))
    }

    /// Checks the multi that a write of ClickHouse Keeper has become. Returns whether it was refused for a quota.
    fn keeper(&mut self, write: &KeeperWrite, changes: &[Change]) -> bool {
        let actual = if let [Change::Error(err)] = changes { *err } else { 0 };
        if self.check_session(&Request::Keeper(write.clone()), actual) {
            return false;
        }

        let (expected, tolerated): (_, &[i32]) = match write {
            KeeperWrite::CreateIfNotExists(create) if self.node(&create.path).is_some() => {
                (self.create(create, actual), &[code::NODE_EXISTS, code::NO_AUTH])
            }
            KeeperWrite::CreateIfNotExists(create) => (self.create(create, actual), &[]),
            KeeperWrite::TryRemove { path, expected } => {
                (self.delete(path, *expected), &[code::NO_NODE, code::BAD_VERSION, code::NOT_EMPTY])
            }
            KeeperWrite::RemoveRecursive { path, limit } => {
                (self.remove_subtree(path, *limit, changes), &[code::NO_NODE])
            }
        };
        let expected = expected
            .unwrap_or_else(|err| if tolerated.contains(&err) { Change::Check } else { Change::Error(err) });
        let is_recursive =
            matches!((write, &expected), (KeeperWrite::RemoveRecursive { .. }, Change::Delete { .. }));
        let is_right = changes.last().is_some_and(|last| is_same(&expected, last))
            && (is_recursive || changes.len() == 1);
        assert!(is_right, "outcome: {}: {write:?} must end with {expected:?}: {changes:?}", self.zxid);
        actual == code::QUOTA_EXCEEDED
    }

    /// Deletes the descendants in the order of the txn, and then the top, which fails if one is left.
    fn remove_subtree(&mut self, top: &str, limit: usize, changes: &[Change]) -> Checked<Change> {
        if self.model.below(top, Zxid(self.zxid.0 - 1)).count() > limit {
            return Err(code::NOT_EMPTY);
        }
        for change in &changes[..changes.len().saturating_sub(1)] {
            let Change::Delete { path, .. } = change else {
                panic!("{}: {change:?} in a removal", self.zxid)
            };
            assert!(path.starts_with(&format!("{top}/")), "{}: {path} is removed with {top}", self.zxid);
            self.delete(path, -1)?;
        }
        self.delete(top, -1)
    }

    fn write(&mut self, request: &Request, actual: i32) -> Checked<Change> {
        match request {
            Request::Create(create) => self.create(create, actual),
            Request::Delete { path, expected } => self.delete(path, *expected),
            Request::Set { path, data, expected } => self.set(path, data, *expected, actual),
            Request::SetAcl { path, acl, expected } => self.set_acl(path, *acl, *expected),
            Request::Check { path, expected } => {
                let node = self.node(path).ok_or(code::NO_NODE)?;
                self.check_acl(&node.acl, perms::READ)?;
                check_version(*expected, node.stat.version)?;
                Ok(Change::Check)
            }
            _ => panic!("{}: {request:?} is not decided here", self.zxid),
        }
    }

    fn create(&mut self, create: &Create, actual: i32) -> Checked<Change> {
        let kind = self.kind(create)?;
        let acl = create.acl.stored(self.requester).ok_or(code::INVALID_ACL)?;
        let parent_path = parent_of(&create.path);
        let mut parent = self.node(parent_path).ok_or(code::NO_NODE)?;
        self.check_acl(&parent.acl, perms::CREATE)?;

        let number = if create.is_sequential() { format!("{:010}", parent.created) } else { String::new() };
        let path = format!("{}{number}", create.path);
        if self.node(&path).is_some() {
            return Err(code::NODE_EXISTS);
        }
        if parent.kind == NodeKind::Ephemeral {
            return Err(code::NO_CHILDREN_FOR_EPHEMERALS);
        }

        self.check_quota(&path, Amount { count: 1, bytes: create.data.len() as i64 }, actual)?;

        parent.created += 1;
        parent.stat.children += 1;
        self.changed.insert(parent_path.to_owned(), Some(parent));

        let node = Node {
            data: create.data.clone(),
            stat: crate::wire::Stat::default(),
            created: 0,
            names: 0,
            acl: Arc::from(acl.clone()),
            kind,
        };
        self.changed.insert(path.clone(), Some(node));
        Ok(Change::Create { path, data: create.data.clone(), acl, kind })
    }

    fn kind(&self, create: &Create) -> Checked<NodeKind> {
        let is_ttl = matches!(create.flags, flags::TTL | flags::SEQUENTIAL_TTL);
        if !(0..=flags::SEQUENTIAL_TTL).contains(&create.flags) {
            return Err(code::BAD_ARGUMENTS);
        }
        if is_ttl && !self.rules.has_ttl_nodes {
            return Err(code::UNIMPLEMENTED);
        }
        match create.op {
            op::CREATE_TTL if is_ttl && (1..=TTL_MAX).contains(&create.ttl_ms) => {
                Ok(NodeKind::Ttl(create.ttl_ms))
            }
            op::CREATE_TTL => Err(code::BAD_ARGUMENTS),
            _ if is_ttl => Err(code::BAD_ARGUMENTS),
            op::CREATE_CONTAINER => Ok(NodeKind::Container),
            _ if create.is_ephemeral() => Ok(NodeKind::Ephemeral),
            _ => Ok(NodeKind::Persistent),
        }
    }

    fn delete(&mut self, path: &str, expected: i32) -> Checked<Change> {
        if RESERVED.contains(&path) {
            return Err(code::BAD_ARGUMENTS);
        }
        let mut parent = self.node(parent_of(path)).ok_or(code::NO_NODE)?;
        self.check_acl(&parent.acl, perms::DELETE)?;
        let node = self.node(path).ok_or(code::NO_NODE)?;
        check_version(expected, node.stat.version)?;
        if node.stat.children > 0 {
            return Err(code::NOT_EMPTY);
        }
        parent.stat.children -= 1;
        self.changed.insert(parent_of(path).to_owned(), Some(parent));
        self.changed.insert(path.to_owned(), None);
        Ok(Change::Delete { path: path.to_owned(), cause: crate::wire::DeleteCause::Client })
    }

    fn set(&mut self, path: &str, data: &Bytes, expected: i32, actual: i32) -> Checked<Change> {
        let mut node = self.node(path).ok_or(code::NO_NODE)?;
        self.check_acl(&node.acl, perms::WRITE)?;
        let bytes = data.len() as i64 - node.data.len() as i64;
        self.check_quota(path, Amount { count: 0, bytes }, actual)?;
        check_version(expected, node.stat.version)?;
        node.data = data.clone();
        node.stat.version += 1;
        let version = node.stat.version;
        self.changed.insert(path.to_owned(), Some(node));
        Ok(Change::SetData { path: path.to_owned(), data: data.clone(), version })
    }

    fn set_acl(&mut self, path: &str, acl: AclKind, expected: i32) -> Checked<Change> {
        let acl = acl.stored(self.requester).ok_or(code::INVALID_ACL)?;
        let node = self.node(path).ok_or(code::NO_NODE)?;
        self.check_acl(&node.acl, perms::ADMIN)?;
        check_version(expected, node.stat.aversion)?;
        Ok(Change::SetAcl { path: path.to_owned(), acl, version: node.stat.aversion + 1 })
    }

    /// Returns a node after the earlier parts of the multi.
    fn node(&self, path: &str) -> Option<Node> {
        match self.changed.get(path) {
            Some(node) => node.clone(),
            None => self.model.before(path, self.zxid).cloned(),
        }
    }

    fn check_acl(&self, acl: &[AclEntry], wanted: i32) -> Checked<()> {
        if self.requester.is_allowed(acl, wanted) { Ok(()) } else { Err(code::NO_AUTH) }
    }

    fn check_quota(&self, path: &str, amount: Amount, actual: i32) -> Checked<()> {
        if !self.rules.enforces_quotas {
            return Ok(());
        }
        match quotas::exceeds_limit(self.model, QuotaGrowth { path, amount }, self.applied) {
            LimitExceeded::Never => Ok(()),
            LimitExceeded::Perhaps if actual != code::QUOTA_EXCEEDED => Ok(()),
            LimitExceeded::Perhaps | LimitExceeded::Always => Err(code::QUOTA_EXCEEDED),
        }
    }
}

fn check_version(expected: i32, version: i32) -> Checked<()> {
    if expected == -1 || expected == version { Ok(()) } else { Err(code::BAD_VERSION) }
}
