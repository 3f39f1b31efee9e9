//! The data tree and its transactions.
//!
//! Invariants:
//! * two trees that applied the same txns have identical nodes and digests, except for the usage counted for quotas;
//! * the cost of a call does not depend on the size of the tree, except for calls that list or count nodes.
//!
//! See also: validating requests (`replica::prepare`), watches (`watch`), files (`storage`).

pub mod acl;
pub mod apply_result;
pub mod continuation;
mod data_tree;
pub mod digest;
pub mod features;
mod hint;
pub mod near_limits;
pub mod node;
pub mod node_lookup;
pub mod node_ref;
mod paths;
pub mod quota;
pub mod shared;
pub mod snapshot;
mod tables;
pub mod tenant;
pub mod txn;

mod apply;
mod mismatch;
mod repack;
mod repair;

pub use acl::{AclCheck, Schemes};
pub use apply_result::{ApplyResult, DigestMismatch, NodeChange, Outcome};
pub use data_tree::{NodeIndex, Tree};
pub use hint::{HINTS_MAX, Hint, Hints, PrefetchDepth};
pub use node::NodeKind;
pub use node_lookup::NodeLocation;
pub use node_ref::NodeRef;
pub use quota::{ExceededLimit, LimitKind, Measure, NamespaceQuotas, UsageDelta, namespace};
pub use repack::{Repack, RepackProgress};
pub use repair::LostAclWarning;
pub use shared::SharedTree;
pub use snapshot::TreeSnapshot;
pub use snapshot::loader::TreeLoader;
pub use tables::acl_table::is_lost_acl;
pub(crate) use txn::listed_bytes;
pub use txn::{CreateKind, CreateTxn, DeleteReason, SetDataReason, SetDataTxn, Txn, TxnBody, TxnHeader};

#[cfg(test)]
mod tests;
