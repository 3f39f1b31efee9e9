//! Counters of a replica, for the metrics.
//!
//! Invariants:
//! * nothing that a replica does depends on them.
//!
//! See also: the names of the metrics (`quorate-server`).

use std::sync::{Mutex, MutexGuard};

use super::namespace_stats::NamespaceTallies;
use super::op_counts::OpCounts;
use crate::tree::{NodeChange, NodeKind};
use quorate_base::metrics::{Counter, Summary};

#[derive(Debug, Default)]
pub struct Meters {
    /// Refused credentials of clients.
    pub auth_failures: Counter,
    /// Credentials of the scheme `ensemble`, by `EnsembleMatch`.
    pub ensembles_meant: [Counter; 3],
    /// Sessions that expired on this leader's clock.
    pub sessions_expired: Counter,
    /// Connections that were closed because the lease had lapsed for them.
    pub closed_by_lease: Counter,
    pub applied: Counter,
    pub ops: OpCounts,
    pub ttl_nodes_created: Counter,
    /// TTL nodes that have expired, or that a client has deleted.
    pub ttl_nodes_deleted: Counter,
    /// Time from the creation of a txn by the leader until it was applied here, in ms, by both servers' wall clocks.
    pub propagation: Summary,
    /// Each connection adds to these once for a batch of reads.
    reads: Mutex<NamespaceTallies>,
}

impl Meters {
    /// Locks the counts of successful reads.
    pub fn reads(&self) -> MutexGuard<'_, NamespaceTallies> {
        self.reads.lock().expect("a panic aborts the process")
    }

    pub(crate) fn on_change(&self, change: NodeChange<'_>) {
        match change {
            NodeChange::Created { kind: NodeKind::Ttl(_), .. } => self.ttl_nodes_created.add(1),
            NodeChange::Deleted { kind: NodeKind::Ttl(_), .. } => self.ttl_nodes_deleted.add(1),
            NodeChange::Created { .. } | NodeChange::Deleted { .. } | NodeChange::DataChanged { .. } => {}
        }
    }

    /// Resets the counters, except for refused credentials, which ZooKeeper never resets.
    pub fn reset(&self) {
        self.sessions_expired.reset();
        self.closed_by_lease.reset();
        self.applied.reset();
        self.ops.reset();
        self.ttl_nodes_created.reset();
        self.ttl_nodes_deleted.reset();
        self.propagation.reset();
    }
}
