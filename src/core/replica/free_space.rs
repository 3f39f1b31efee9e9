//! Free disk space: limits client requests, and moves leadership away from a server whose disk fills up.
//!
//! Invariants:
//! * a leader accepts no write of a client while its own disk or those of a quorum are nearly full.
//!
//! See also: measuring the space (`storage`), the free space of the voters (`zab`).

use tracing::{info, warn};

use super::machine::{Replica, ServingRole};
use quorate_base::{DiskSpace, Now};

impl Replica {
    /// Returns the free space that limits clients: that of this server, and on a leader also that of a quorum, since
    /// txns are written there.
    pub(super) fn free_space(&self) -> DiskSpace {
        match &self.role {
            ServingRole::Leading(leading) => self.disk_space.max(leading.quorum_space),
            ServingRole::Idle | ServingRole::Learning(_) | ServingRole::ReadOnly(_) => self.disk_space,
        }
    }

    /// Updates the free space of a quorum from the followers' reports, and logs a change.
    pub(super) fn update_quorum_space(&mut self) {
        let ServingRole::Leading(leading) = &mut self.role else { return };
        let previous = std::mem::replace(&mut leading.quorum_space, self.zab.quorum_space());
        match leading.quorum_space {
            space if space == previous => {}
            DiskSpace::Enough => info!("a quorum has disk space again: accepting writes"),
            DiskSpace::Low => {
                warn!("disks of other voters nearly full: refusing client writes, serving reads")
            }
            DiskSpace::Scarce => {
                warn!("disks of other voters full: refusing writes and session changes, serving reads");
            }
        }
    }

    /// Handles a change of this server's free space. A leader whose disk is nearly full transfers leadership.
    pub(super) fn on_disk_space(&mut self, now: Now, space: DiskSpace) {
        let shrinks = self.disk_space == DiskSpace::Enough && space != DiskSpace::Enough;
        self.disk_space = space;
        self.zab.report_free_space(space);
        if shrinks {
            self.transfer_to_free_space(now);
        }
    }

    /// Handles a learner's report of its free space. If this leader's own disk is nearly full, the learner may be a
    /// successor.
    pub(super) fn on_space_report(&mut self, now: Now, space: DiskSpace) {
        self.update_quorum_space();
        if self.disk_space != DiskSpace::Enough && space == DiskSpace::Enough {
            self.transfer_to_free_space(now);
        }
    }

    /// Transfers leadership to a voter with enough space, if there is one. This happens only when the free space of
    /// either changes, so that an administrator can transfer leadership back.
    fn transfer_to_free_space(&mut self, now: Now) {
        if self.transfer_target.is_none()
            && let Some(successor) = self.zab.successor_with_space()
        {
            self.on_transfer(now, Some(successor));
        }
    }
}
