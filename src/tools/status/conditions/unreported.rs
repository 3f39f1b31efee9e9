//! Derives the conditions of a server that reports none: Apache ZooKeeper, a Quorate that is too old, or one whose admin port
//! cannot be reached.

use quorate_api::condition::{Condition, ConditionCode};
use quorate_api::server_info::{OLDEST_SUPPORTED, Role};

use crate::status::overview::{EnsembleOverview, Row};
use crate::status::table::size;

const JOIN: &str = "wait some seconds. If that does not help, check that it reaches the election and quorum ports of the \
                    others, and see its log";

pub(super) fn conditions(overview: &EnsembleOverview, row: &Row) -> Vec<Condition> {
    let info = &row.answer.info;
    let mut list = Vec::from_iter(of_disk_space(overview, row));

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

fn of_disk_space(overview: &EnsembleOverview, row: &Row) -> Option<Condition> {
    let info = &row.answer.info;
    if !info.disk_is_low {
        return None;
    }
    let with_space = overview.members().filter(|row| !row.answer.info.disk_is_low).filter_map(|row| row.id);
    let lacks_quorum = overview.ensemble.as_ref().is_some_and(|all| !all.is_quorum(&with_space.collect()));
    let (code, cause) = match lacks_quorum || info.role == Some(Role::Standalone) {
        true => (ConditionCode::WritesRefused, "the disk is nearly full, so writes are refused"),
        false => (ConditionCode::DiskFull, "the disk is nearly full"),
    };
    Some(Condition::new(code, cause, "free space on the volume, or enlarge it"))
}
