//! Reasons for failed connections and refused writes, for a reader at a terminal.
//!
//! In: the connect string of a failed command. Out: the reason for each server.
//!
//! Invariants:
//! * the reasons come from new requests to the servers, not from the original error.
//!
//! See also: the failure itself (`shell`).

use quorate_client::diagnosis::diagnose;
use quorate_client::transport::Transport;
use quorate_tools::admin_address::Admin;
use quorate_tools::discovery::survey::survey;
use quorate_tools::status::table;

use crate::runtime::block_on;
use quorate_client::connect_string::ConnectString;

/// Returns why no session can be opened: a line for each server.
pub fn why_unreachable(servers: &ConnectString, transport: &Transport) -> String {
    let diagnosis = block_on(diagnose(transport, &servers.hosts())).ok().flatten();
    diagnosis.map_or_else(|| format!("{servers}: ready now; try again"), |diagnosis| diagnosis.to_string())
}

/// Returns why a server throttles writes: nearly full disks or the memory limit, if a server reports that.
pub fn why_throttled(servers: &ConnectString, transport: &Transport) -> String {
    let rows = block_on(survey(&servers.addresses, &Admin::NONE, transport))
        .map_or(Vec::new(), |survey| survey.rows);
    let full = rows.iter().filter(|row| row.answer.info.disk_is_low);
    let full: Vec<String> = full
        .map(|row| {
            let free = table::disk(&row.answer.info).unwrap_or_default();
            format!("the disk is nearly full: {free} on {}", row.answer.address)
        })
        .collect();

    let mut reports = rows.iter().filter_map(|row| row.answer.info.report.as_ref());
    if !full.is_empty() {
        let why = full.join("\n");
        format!("{why}\nthe write was refused; reads work, and writes will again once there is free space")
    } else if reports.any(|report| report.memory.growth_refused) {
        "memory limit reached: the tree cannot grow; raise the limit, or delete unused nodes".to_owned()
    } else {
        "the write was not executed, and no server reports a reason now; try again".to_owned()
    }
}
