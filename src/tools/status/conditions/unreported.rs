//! Derives the conditions of a server that reports none: Apache ZooKeeper, a Quorate that is too old, or one whose admin port
//! cannot be reached.

use quorate_api::condition::{Condition, ConditionCode};
use quorate_api::server_info::OLDEST_SUPPORTED;

use crate::status::overview::{EnsembleOverview, Row};
use crate::status::table::size;

const JOIN: &str = "wait some seconds. If that does not help, check that it reaches the election and quorum ports of the \
                    others, and see its log";

pub(super) fn conditions(overview: &EnsembleOverview, row: &Row) -> Vec<Condition> {
    let info = &row.answer.info;
    let mut list = Vec::new();

    // Only a report tells whether the leader refuses writes.
    if info.disk_is_low {
        let cause = "the disk is nearly full, so writes may be refused";
        list.push(Condition::new(
            ConditionCode::DiskFull,
            cause,
            quorate_base::full_disk_remedy(quorate_base::AutoPurge::On),
        ));
    }

    // These servers do not tell for how long they have been joining.
    if !row.serves() && row.probe_failure().is_none() && overview.has_quorum() {
        list.push(Condition::new(ConditionCode::MemberDown, "runs, but is not in the quorum", JOIN));
    }
    if let Some(bytes) = info.set_aside_bytes {
        let cause = format!("keeps {} of data that was set aside", size(bytes));
        list.push(Condition::new(ConditionCode::DataSetAside, cause, "see its log"));
    }
    list
}

/// Returns the only condition of a Quorate that is too old.
pub(super) fn too_old() -> Condition {
    let (major, minor) = OLDEST_SUPPORTED;
    Condition::new(
        ConditionCode::VersionTooOld,
        format!("runs a Quorate before {major}.{minor}, so its health is unknown"),
        format!(
            "upgrade all members to {major}.{minor} first, with the tools of that version. Or stop all members, and start \
             them with this program"
        ),
    )
}
