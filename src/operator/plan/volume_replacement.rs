//! Checks whether the ensemble can do without the disk of a member.
//!
//! Invariants:
//! * no plan replaces a lost volume. The status advises it, and the plugin does it, both by this check.

use std::collections::BTreeMap;

use super::view;
use crate::base::ServerId;
use crate::observe::member_report::{DiskState, MemberReport, ServingState};

/// Returns why a member's disk must stay; `None` if the others serve as a quorum with complete disks.
pub fn blocker(reports: &BTreeMap<ServerId, &MemberReport>, member: ServerId) -> Option<&'static str> {
    let Some(leader) = view::leader(reports).filter(|_| view::split_brain(reports).is_none()) else {
        return Some("no leader with a quorum is known, so its disk may have the only copy of a write");
    };

    // Deleting a node stops no process on it.
    if reports.contains_key(&member) || leader.synced.contains_key(&member) {
        return Some("its server still runs");
    }
    if leader.pending.is_some() {
        return Some("a reconfig is pending");
    }

    let has_data = |report: &&&MemberReport| {
        (report.leader, report.epoch) == (Some(leader.id), leader.epoch)
            && leader.synced.contains_key(&report.id)
            && report.service == ServingState::Serving
            && report.disk == DiskState::Complete
    };
    let others = reports.values().filter(has_data).map(|report| report.id).collect();
    (!leader.members.is_quorum(&others)).then_some("the others do not serve as a quorum with complete disks")
}
