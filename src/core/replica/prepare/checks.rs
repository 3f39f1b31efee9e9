//! The checks that several kinds of writes share: sessions, ACLs, quotas, paths and versions.

use bytes::Bytes;

use super::{Checked, ServerLimit, Switch, TxnPreparer};
use crate::proto::{Acl, ErrorCode, MultiOp, Op};
use crate::session::SessionError;
use crate::tree::{LimitKind, UsageDelta, acl, listed_bytes, quota};
use quorate_base::path::{self, parent_of};

impl TxnPreparer<'_> {
    pub(super) fn check_session(&mut self) -> Checked<()> {
        let session = self.requester.session;

        // A local session is not in the tracker, but may write anything except ephemeral nodes.
        match self.tracker.check(session, self.requester.server, self.zxid) {
            Err(SessionError::Unknown) if self.locals.may_write(session) => Ok(()),
            checked => checked.map_err(code_of),
        }
    }

    /// Checks that the session can own ephemeral nodes. The leader does not know the local sessions of other servers.
    /// As in ZooKeeper, a container with an ephemeral flag does not upgrade a session.
    pub(super) fn check_global_session(&mut self, op: Op) -> Checked<()> {
        let session = self.requester.session;
        let is_local = matches!(op, Op::Create | Op::Create2) && self.locals.has(session);
        match self.tracker.check(session, self.requester.server, self.zxid) {
            Err(SessionError::Unknown) if is_local => Err(ErrorCode::EphemeralOnLocalSession),
            checked => checked.map_err(code_of),
        }
    }

    pub(super) fn check_acl(&self, acl: &[Acl], perms: i32) -> Checked<()> {
        match acl::allows(self.rules.acl_check, acl, perms, self.requester.identities) {
            true => Ok(()),
            false => Err(ErrorCode::NoAuth),
        }
    }

    /// Refuses a malformed quota, and a change that would exceed a hard limit. As in ZooKeeper, outstanding changes do
    /// not count.
    pub(super) fn check_quota(&mut self, path: &str, data: Option<&[u8]>, growth: UsageDelta) -> Checked<()> {
        quota::validate_write(path, data)?;
        if self.rules.quotas == Switch::Off {
            return Ok(());
        }
        let exceeded = self.view.tree().exceeded_limits(path, growth);
        let is_refused = exceeded.iter().any(|limit| limit.limit_kind == LimitKind::Hard);
        self.passed.extend(exceeded);
        if is_refused { Err(ErrorCode::QuotaExceeded) } else { Ok(()) }
    }

    pub(super) fn check_ephemeral_limit(&mut self, path: &str) -> Checked<()> {
        let used = self.view.ephemeral_list_bytes_max(self.requester.session);
        if used + listed_bytes(path) > self.rules.ephemeral_list_bytes_max {
            self.refused_by = Some(ServerLimit::Buffer("the paths of a session's ephemeral nodes"));
            return Err(ErrorCode::MarshallingError);
        }
        Ok(())
    }
}

/// Returns the path of an operation in a multi; `None` for null.
pub(super) fn path_of(op: &MultiOp) -> Option<&str> {
    match op {
        MultiOp::Create(create) => create.path.as_deref(),
        MultiOp::Keeper(write) => write.action.path(),
        MultiOp::Delete { path, .. } | MultiOp::SetData { path, .. } | MultiOp::Check { path, .. } => {
            path.as_deref()
        }
    }
}

/// Returns the path's text before the last `/`, after the weak validation of create and delete.
pub(super) fn weak_parent(path: &str) -> Checked<&str> {
    if !path.contains('/') || path.contains('\0') {
        return Err(ErrorCode::BadArguments);
    }
    Ok(parent_of(path))
}

/// Validates a path completely.
pub(super) fn validate(path: Option<&str>) -> Checked<&str> {
    let path = path.ok_or(ErrorCode::BadArguments)?;
    path::validate(path).map_err(|_| ErrorCode::BadArguments)?;
    Ok(path)
}

/// Validates an owned path completely.
pub(super) fn valid(path: Option<String>) -> Checked<String> {
    validate(path.as_deref())?;
    path.ok_or(ErrorCode::BadArguments)
}

/// Checks the number of ACL entries of a request, which must fit into a txn.
pub(super) fn check_acl_count(entries: usize) -> Checked<usize> {
    if entries <= acl::ENTRIES_MAX { Ok(entries) } else { Err(ErrorCode::MarshallingError) }
}

/// Checks that the expected version is the current one; -1 matches any.
pub(super) fn expect_version(expected: i32, current: i32) -> Checked<()> {
    if expected == -1 || expected == current { Ok(()) } else { Err(ErrorCode::BadVersion) }
}

/// Returns the version after a change. Skips -1, which would match any version.
pub(super) fn next_version(expected: i32, current: i32) -> Checked<i32> {
    expect_version(expected, current)?;
    let next = current.wrapping_add(1);
    Ok(if next == -1 { 0 } else { next })
}

/// Returns the size of a request's data, which is far below 4 GiB.
pub(super) fn byte_count(data: Option<&Bytes>) -> u32 {
    data.map_or(0, |data| data.len() as u32)
}

/// Returns the error code for a session that may not write.
fn code_of(fault: SessionError) -> ErrorCode {
    match fault {
        SessionError::Unknown | SessionError::Expired => ErrorCode::SessionExpired,
        SessionError::Moved => ErrorCode::SessionMoved,
    }
}
