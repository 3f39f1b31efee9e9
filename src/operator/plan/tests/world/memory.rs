//! Simulates the size of the tree, and the memory limits of the servers.

use super::World;
use crate::api::report::MemoryReport;
use crate::base::memory::tree_limit_bytes;
use crate::desired_state::Pool;
use crate::observe::member_report::Role;
use crate::observe::observed_state::PodSummary;

impl World {
    /// Checks that a new voter gets no limit that is too low for the data, and also lower than that of any voter before it.
    pub(in crate::plan::tests) fn check_memory_limit(&self, pool: Pool, limit: Option<u64>) {
        let Some(limit) = limit.filter(|_| pool == Pool::Voters && !self.fits_into(limit)) else { return };
        let mut earlier = self.placements.values().filter(|placement| placement.pool == Pool::Voters);
        let is_known = earlier.any(|placement| placement.memory_limit.is_some_and(|other| other <= limit));
        assert!(is_known, "the data does not fit into a lower memory limit\n{}", self.trace);
    }

    /// Returns the report of a pod's server. A leader refuses growth unless the tree fits into a quorum.
    pub(super) fn memory_report(&self, pod: &PodSummary, role: Role) -> MemoryReport {
        let limit = |pod: &PodSummary| self.placements[&pod.uid].memory_limit;
        let id = |pod: &PodSummary| self.desired.id(pod.pool, pod.ordinal);
        let is_full = || {
            let (with_room, full): (Vec<_>, Vec<_>) =
                self.pods.iter().partition(|pod| self.fits_into(limit(pod)));
            !full.is_empty() && !self.members.is_quorum(&with_room.into_iter().map(id).collect())
        };
        MemoryReport {
            tree_bytes: if self.disks[&id(pod)].level { self.tree_mib << 20 } else { 0 },
            tree_limit_bytes: limit(pod).map(tree_limit_bytes),
            growth_refused: role == Role::Leader && is_full(),
        }
    }

    fn fits_into(&self, limit: Option<u64>) -> bool {
        limit.is_none_or(|limit| self.tree_mib << 20 < tree_limit_bytes(limit))
    }
}
