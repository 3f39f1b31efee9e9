//! Finds the end of a snapshot stream, which is sent on the quorum port without its length, and divides the stream into
//! parts.
//!
//! Invariants:
//! * every byte is examined only once, even if the stream arrives in many pieces;
//! * a length is checked before that many bytes are awaited.
//!
//! See also: decoding the fields (`quorate_core::tree::snapshot`).

use bytes::{Bytes, BytesMut};

use crate::codec::{Limits, SIGNATURE, checked_len, int_at};
use quorate_base::wire::DecodeError;

/// Size of a node's fields after its data: ACL id and stat.
const NODE_REST_BYTES: usize = 8 + 60;
/// Minimum size of a part of the stream, except the last one.
const PART_BYTES_MIN: usize = 32 << 10;

#[derive(Debug)]
pub(crate) struct SnapshotScanner {
    limits: Limits,
    at: usize,
    next: SnapshotField,
}

/// The field at offset `SnapshotScanner::at`.
#[derive(Clone, Copy, Debug)]
enum SnapshotField {
    Sessions,
    AclLists,
    AclList { lists_left: usize },
    Acl { lists_left: usize, acls_left: usize },
    AclId { lists_left: usize, acls_left: usize },
    Path,
    Data,
    Signature,
}

impl SnapshotScanner {
    pub(crate) fn new(limits: Limits) -> SnapshotScanner {
        SnapshotScanner { limits, at: 0, next: SnapshotField::Sessions }
    }

    /// Continues the scan. Returns the length of the rest of the stream before its signature, once that has arrived,
    /// too.
    pub(crate) fn advance(&mut self, bytes: &[u8]) -> Result<Option<usize>, DecodeError> {
        loop {
            // `at` may be beyond the received bytes, since the previous field has not arrived completely.
            if bytes.len() < self.at {
                return Ok(None);
            }
            if let SnapshotField::Signature = self.next {
                return self.signature(bytes);
            }
            if !self.step(bytes)? {
                return Ok(None);
            }
        }
    }

    /// Removes the bytes that are scanned, if there are enough for a part.
    pub(crate) fn take_part(&mut self, bytes: &mut BytesMut) -> Option<Bytes> {
        let scanned = Some(self.at.min(bytes.len())).filter(|scanned| *scanned >= PART_BYTES_MIN)?;
        self.at -= scanned;
        Some(bytes.split_to(scanned).freeze())
    }

    /// Skips one field; `false` if its length has not arrived yet.
    fn step(&mut self, bytes: &[u8]) -> Result<bool, DecodeError> {
        let max = self.limits.buffer_bytes_max;

        // The length is not always first: an ACL list begins with its id (8 bytes), and an ACL with its permissions
        // (4).
        let at = match self.next {
            SnapshotField::AclList { .. } => self.at + 8,
            SnapshotField::Acl { .. } => self.at + 4,
            _ => self.at,
        };
        let Some(len) = int_at(bytes, at) else { return Ok(false) };

        match self.next {
            SnapshotField::Sessions => {
                // A session is an id and a timeout, 12 bytes.
                self.at += 4 + 12 * count(len, usize::MAX / 24, "sessions")?;
                self.next = SnapshotField::AclLists;
            }
            SnapshotField::AclLists => {
                let lists = count(len, usize::MAX, "acl lists")?;
                self.at += 4;
                self.next = after_lists(lists);
            }
            SnapshotField::AclList { lists_left } => {
                // A list was set by one txn, in which each ACL takes at least 12 bytes.
                let acls = count(len, max / 12, "acl list")?;
                self.at += 12;
                self.next = after_acls(lists_left, acls);
            }
            SnapshotField::Acl { lists_left, acls_left } => {
                self.at += 8 + checked_len(len, max, "acl scheme")?;
                self.next = SnapshotField::AclId { lists_left, acls_left };
            }
            SnapshotField::AclId { lists_left, acls_left } => {
                self.at += 4 + checked_len(len, max, "acl id")?;
                self.next = after_acls(lists_left, acls_left - 1);
            }
            SnapshotField::Path => {
                let len = checked_len(len, max, "path")?;
                let Some(path) = bytes.get(self.at + 4..self.at + 4 + len) else { return Ok(false) };

                // The root is stored under the empty path, so "/" is free to mark the end of the nodes.
                self.next = if path == b"/" { SnapshotField::Signature } else { SnapshotField::Data };
                self.at += 4 + len;
            }
            SnapshotField::Data => {
                self.at += 4 + checked_len(len, max, "node data")? + NODE_REST_BYTES;
                self.next = SnapshotField::Path;
            }
            SnapshotField::Signature => unreachable!("the caller handles the signature"),
        }

        Ok(true)
    }

    fn signature(&self, bytes: &[u8]) -> Result<Option<usize>, DecodeError> {
        let Some(len) = int_at(bytes, self.at) else { return Ok(None) };
        let expected = SIGNATURE.len();
        if usize::try_from(len) != Ok(expected) {
            return Err(DecodeError::Length { field: "signature", len: i64::from(len), max: expected });
        }
        let Some(found) = bytes.get(self.at + 4..self.at + 4 + expected) else { return Ok(None) };
        if found == SIGNATURE.as_bytes() {
            Ok(Some(self.at))
        } else {
            Err(DecodeError::Unknown { field: "signature", value: i64::from(found[0]) })
        }
    }
}

/// Checks a count of elements.
fn count(count: i32, max: usize, field: &'static str) -> Result<usize, DecodeError> {
    let len = i64::from(count);
    usize::try_from(count).ok().filter(|count| *count <= max).ok_or(DecodeError::Length { field, len, max })
}

fn after_lists(lists_left: usize) -> SnapshotField {
    if lists_left == 0 { SnapshotField::Path } else { SnapshotField::AclList { lists_left } }
}

fn after_acls(lists_left: usize, acls_left: usize) -> SnapshotField {
    if acls_left == 0 { after_lists(lists_left - 1) } else { SnapshotField::Acl { lists_left, acls_left } }
}
