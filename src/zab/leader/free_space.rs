//! Free disk space of the voters: a leader with space must not fill the disks of a quorum.
//!
//! Invariants:
//! * a follower that has reported nothing has enough: older servers and Apache ZooKeeper never report.
//!
//! See also: the leader's own disk (`fitness`), which requests a level refuses (`replica`).

use std::collections::BTreeSet;

use super::Leader;
use crate::Zab;
use crate::context::ZabContext;
use crate::machine::ZabRole;
use quorate_base::{DiskSpace, ServerId};

impl Zab {
    /// Leader: the level of free space that a quorum has. This server counts as part of the quorum, whatever its own
    /// level.
    pub fn quorum_space(&self) -> DiskSpace {
        match &self.role {
            ZabRole::Leading(leader) => leader.quorum_space(&self.ctx),
            ZabRole::Standalone(_) | ZabRole::Looking(_) | ZabRole::Following(_) | ZabRole::Standby(_) => {
                DiskSpace::Enough
            }
        }
    }
}

impl Leader {
    fn quorum_space(&self, ctx: &ZabContext) -> DiskSpace {
        if self.learners.values().all(|learner| learner.space == DiskSpace::Enough) {
            return DiskSpace::Enough;
        }

        let in_sync = self.in_sync_voters(ctx);
        if !ctx.membership.is_quorum(&in_sync) {
            return DiskSpace::Enough; // nothing is committed, whatever space there is
        }

        // The best level at which the voters in sync, without those that have less space, are still a quorum.
        let has_quorum = |level: &DiskSpace| {
            let full_voters =
                self.learners.values().filter(|learner| learner.space > *level).map(|learner| learner.id);
            let full_voters: BTreeSet<ServerId> = full_voters.collect();
            ctx.membership.is_quorum(&in_sync.difference(&full_voters).copied().collect())
        };
        [DiskSpace::Enough, DiskSpace::Low].into_iter().find(has_quorum).unwrap_or(DiskSpace::Scarce)
    }
}
