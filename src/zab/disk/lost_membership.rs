//! A disk whose stored membership is lost. With an older membership than it has acknowledged, its server would count the
//! wrong quorum, so it has no vote until a peer has reported that one or a later one.

use tracing::info;

use super::OwnDisk;
use crate::context::ZabContext;
use quorate_base::{DiskCondition, DiskState, Epoch, Zxid};

impl OwnDisk {
    pub(crate) fn on_membership_lost(&mut self, version: Zxid) {
        // A disk that has had a membership and has no epoch has lost its data, too.
        if self.is_complete() && self.epochs.current > Epoch(0) {
            self.lost_membership = Some(version);
        }
        self.state.condition = DiskCondition::Damaged;
    }
}

impl ZabContext {
    /// Returns the vote to a disk that lacked only a membership which it has now. Returns whether it did.
    pub(crate) fn on_membership_adopted(&mut self) -> bool {
        let Some(lost) = self.disk.lost_membership else { return false };
        let version = self.membership.current().version;
        if version < lost || self.disk.condition() != DiskCondition::Damaged {
            return false;
        }

        info!(%version, "a peer has supplied the lost membership; voting again");
        self.disk.lost_membership = None;
        self.store_state(DiskState { condition: DiskCondition::Complete, ..self.disk.state.clone() });
        self.peers.end_recovery();
        true
    }
}
