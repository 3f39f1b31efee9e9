//! Checks of single values of a request.
//!
//! See also: the order of the checks (`prepare`).

use bytes::Bytes;

use super::Checked;
use crate::proto::ErrorCode;
use crate::proto::multi::MultiOp;
use crate::session::SessionError;
use crate::tree::acl::ENTRIES_MAX;
use quorate_base::path::{self, parent_of};

/// Returns the path of an operation in a multi; `None` for null.
pub(super) fn path_of(op: &MultiOp) -> Option<&str> {
    match op {
        MultiOp::Create(create) => create.path.as_deref(),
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
    if entries <= ENTRIES_MAX { Ok(entries) } else { Err(ErrorCode::MarshallingError) }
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
pub(super) fn code_of(fault: SessionError) -> ErrorCode {
    match fault {
        SessionError::Unknown | SessionError::Expired => ErrorCode::SessionExpired,
        SessionError::Moved => ErrorCode::SessionMoved,
    }
}
