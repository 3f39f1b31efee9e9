//! Simulates the size of the tree, and the memory limits of the servers.

use super::World;
use crate::api::report::MemoryReport;
use crate::base::memory::tree_limit_bytes;
use crate::desired_state::Pool;
use crate::observe::member_report::Role;
use crate::observe::observed_state::{OomKill, PodSummary};
use crate::status::condition;

/// Memory that a server needs beside its tree in order to start.
const START_MIB: u64 = 30;

impl World {
    /// Checks that a new voter gets no limit that is too low for the data, and also lower than that of any voter before it. The
    /// first voter of a copy gets the limit of its spec, for which [`World::check_memory_advice`] holds.
    pub(in crate::plan::tests) fn check_memory_limit(&self, pool: Pool, limit: Option<u64>) {
        let Some(limit) = limit.filter(|_| pool == Pool::Voters && !self.fits_into(limit)) else { return };
        let earlier = self.placements.values().filter(|placement| placement.pool == Pool::Voters);
        let lowest = earlier.map(|placement| placement.memory_limit.unwrap_or(u64::MAX)).min();
        assert!(
            lowest.is_none_or(|lowest| lowest <= limit),
            "the data does not fit into a lower memory limit\n{}",
            self.trace
        );
    }

    /// Checks that a status which knows the size of the tree names a limit that fits, if the present one is too low.
    pub(super) fn check_memory_advice(&self) {
        let degraded = condition(&self.status, "Degraded").expect("every status has it");
        let is_killed = self.pods.iter().any(|pod| pod.recent_oom_kill(self.now_ms).is_some());
        let is_known = self.status.tree_mebibytes == self.tree_mib.cast_signed();
        if !is_known || !is_killed && degraded.reason != "MemoryFull" {
            return;
        }

        let named =
            degraded.message.split_once("limits.memory to ").and_then(|(_, rest)| rest.split_once("Mi"));
        let limit = named.and_then(|(number, _)| number.parse::<u64>().ok());
        assert!(
            limit.is_some_and(|limit| self.fits_into(Some(limit << 20))),
            "the status names no limit that fits: {}\n{}",
            degraded.message,
            self.trace
        );
    }

    /// Returns the kill of a server whose limit is too low even to load its disk.
    pub(in crate::plan::tests) fn oom_kill_at_start(&self, pod: &PodSummary) -> Option<OomKill> {
        let has_data = self.disks.get(&self.desired.id(pod.pool, pod.ordinal)).is_some_and(|disk| disk.level);
        let limit_mib = self.placements[&pod.uid].memory_limit? >> 20;
        (has_data && limit_mib < self.tree_mib + START_MIB)
            .then(|| OomKill { time_ms: self.now_ms, limit: Some(format!("{limit_mib}Mi")) })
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
