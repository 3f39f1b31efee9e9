//! The results of applying a txn, for replies and watches.
//!
//! Invariants:
//! * a change has the ACLs at that moment, by which its events are filtered.
//!
//! See also: which watches a change fires (`watch`).

use std::ops::Deref;

use super::NodeKind;
use super::txn::{CreateKind, CreateTxn, SetDataReason, Txn, TxnBody};
use crate::proto::{Acl, Op, Response, Stat};
use quorate_base::{Millis, SessionId, Zxid};

/// The result of applying a txn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplyResult {
    pub zxid: Zxid,
    /// The outcomes: one for each operation of a multi, in order; exactly one for every other txn.
    pub outcomes: Outcomes,
    /// The digests of the txn and of the tree if they differ, unless that is a known error of Apache ZooKeeper.
    pub mismatch: Option<DigestMismatch>,
    /// Whether they differ, for any reason, and those of the txn before did not.
    pub raises_doubt: bool,
}

/// Outcomes in order. A single one, the usual case, needs no allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcomes {
    /// Exactly one.
    One([Outcome; 1]),
    /// Those of a multi.
    Many(Vec<Outcome>),
}

/// Two digests that should be equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestMismatch {
    /// The digest in the txn or the snapshot.
    pub expected: u64,
    /// The digest of the tree.
    pub found: u64,
    /// The time since the txn before, if the mismatch was there already.
    pub outlasted: Option<Millis>,
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A session was added, with this timeout in ms.
    SessionOpened(SessionId, i32),
    /// A session was removed with its ephemeral nodes.
    SessionClosed(SessionId),
    /// A node was created, with this stat.
    Created(Stat),
    Deleted,
    /// The data was replaced. Has the new stat.
    DataSet(Stat),
    /// The ACL was replaced. Has the new stat.
    AclSet(Stat),
    /// A check in a successful multi.
    Checked,
    /// Nothing was changed, because of this error code; 0 for an operation of a failed multi before the failing one.
    Failed(i32),
}

/// A change that may fire watches, reported while it is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeChange<'a> {
    /// A node was created, so its parent's children changed, too.
    Created {
        path: &'a str,
        acl: &'a [Acl],
        parent_acl: &'a [Acl],
        kind: NodeKind,
    },
    /// A node is deleted, so its parent's children change, too.
    Deleted {
        path: &'a str,
        acl: &'a [Acl],
        parent_acl: &'a [Acl],
        kind: NodeKind,
    },
    DataChanged {
        path: &'a str,
        acl: &'a [Acl],
    },
}

impl Deref for Outcomes {
    type Target = [Outcome];

    fn deref(&self) -> &[Outcome] {
        match self {
            Outcomes::One(one) => one,
            Outcomes::Many(many) => many,
        }
    }
}

impl ApplyResult {
    /// Returns the reply to the client: a response, or the error code for the reply's header. A failed multi is a
    /// response, which contains the error.
    pub fn to_response(&self, txn: &Txn) -> Result<Response, i32> {
        let TxnBody::Multi(ops) = &txn.body else {
            return response(&txn.body, self.outcomes.first().expect("every txn has an outcome"));
        };
        let result = |(op, outcome): (&TxnBody, &Outcome)| {
            // As in ZooKeeper, the results of all creates with a stat have the same type.
            let reply_type = match op.op() {
                Op::CreateContainer | Op::CreateTtl => Op::Create2,
                op => op,
            };
            response(op, outcome).map(|response| (reply_type, response))
        };
        Ok(Response::Multi(ops.iter().zip(self.outcomes.iter()).map(result).collect()))
    }
}

/// Returns the reply to one operation, or its error code.
fn response(op: &TxnBody, outcome: &Outcome) -> Result<Response, i32> {
    Ok(match (outcome, op) {
        (Outcome::Created(stat), TxnBody::Create(CreateTxn { path, kind, .. })) => match kind {
            CreateKind::Create { .. } => Response::Path(Some(path.clone())),
            CreateKind::Create2 { .. } | CreateKind::Container | CreateKind::Ttl { .. } => {
                Response::Created { path: path.clone(), stat: *stat }
            }
        },
        (Outcome::Created(_), _) => unreachable!("nothing else creates a node"),
        (Outcome::DataSet(stat), TxnBody::SetData(set)) if set.reason == SetDataReason::Reconfig => {
            Response::Data { data: set.data.clone(), stat: *stat }
        }
        (Outcome::DataSet(stat) | Outcome::AclSet(stat), _) => Response::Stat(*stat),
        (Outcome::SessionOpened(..) | Outcome::SessionClosed(_) | Outcome::Deleted | Outcome::Checked, _) => {
            Response::Empty
        }
        (Outcome::Failed(code), _) => return Err(*code),
    })
}
