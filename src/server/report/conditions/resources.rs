//! The conditions of a server's disk space, memory, tree and settings.

use quorate_api::condition::{Condition, ConditionCode};
use quorate_base::{DiskSpace, Zxid, full_disk_remedy};
use quorate_zab::WriteRoom;

use crate::handle::ServerHandle;
use crate::monitors::{acl_monitor, limit_monitor};
use crate::net::lock;
use crate::report::fence::{self, Audience};
use crate::report::member_document::memory_report;
use crate::report::status_report::StatusReport;

pub(super) fn conditions(report: &StatusReport, server: &ServerHandle) -> Vec<Condition> {
    let mut conditions = of_disk(report, server);
    conditions.extend(of_memory(report));
    conditions.extend(of_settings(server));

    conditions.extend(report.near_limits.iter().map(limit_monitor::condition));
    conditions.extend(acl_monitor::warning(server, Audience::Everybody).map(|warning| {
        Condition::new(ConditionCode::AclsLost, warning, "log in as super, and give each node an ACL")
    }));
    conditions
}

fn of_disk(report: &StatusReport, server: &ServerHandle) -> Vec<Condition> {
    let (replica, stats) = (&report.replica, &server.stats);
    let (mut conditions, remedy) = (Vec::new(), full_disk_remedy(report.auto_purge));

    if let missing_mb @ 1.. = stats.snapshot_missing.value().div_ceil(1 << 20) {
        let cause = format!(
            "no disk space for a snapshot: {missing_mb} MiB are missing, and the log will fill the volume"
        );
        conditions.push(Condition::new(ConditionCode::SnapshotFails, cause, remedy));
    }

    if report.is_serving() && replica.disk_room != WriteRoom::All {
        let refused =
            if replica.disk_room == WriteRoom::Nothing { "writes and new sessions" } else { "writes" };
        let cause = format!("{refused} are refused, since too few voters have disk space");
        let remedy = format!("on each member whose disk is full, {remedy}");
        conditions.push(Condition::new(ConditionCode::WritesRefused, cause, remedy));
    }

    // A server that sends its clients away says so among its reasons for not serving.
    let shortage = match replica.disk_space {
        DiskSpace::Enough => None,
        DiskSpace::Low => Some("disk nearly full: only the reserve is left"),
        DiskSpace::Scarce => Some("disk full: most of the reserve is used up"),
    };
    let shortage = shortage.filter(|_| !replica.is_sending_clients_away);
    conditions.extend(shortage.map(|cause| Condition::new(ConditionCode::DiskFull, cause, remedy)));

    if stats.set_aside_copies.value() > 0 {
        let size_mb = stats.set_aside_bytes.value().div_ceil(1 << 20);
        let cause = format!("keeps {size_mb} MiB of data that was set aside");
        let remedy = "see its log for the files, and keep them until you are sure that no write is missing";
        conditions.push(Condition::new(ConditionCode::DataSetAside, cause, remedy));
        conditions.extend(replica.zab.dropped_txn.map(of_dropped_txn));
    }
    conditions
}

fn of_dropped_txn(last: Zxid) -> Condition {
    Condition::new(
        ConditionCode::TxnsDropped,
        format!(
            "has set aside txns up to {last} that it had applied, and that the ensemble may have dropped"
        ),
        "look for lost writes in those files with `quorate log dump`, then move them off the volume, or restart the member",
    )
}

fn of_memory(report: &StatusReport) -> Vec<Condition> {
    let memory = memory_report(report);
    let code =
        if memory.growth_refused { ConditionCode::MemoryFull } else { ConditionCode::MemoryNearlyFull };
    let remedy = "raise the limit, as with `quorate setup set --memory`, or delete unused nodes";
    let full = memory.warning().map(|cause| Condition::new(code, cause, remedy));

    let unlimited = report.replica.memory.lacks_limit.then(|| {
        Condition::new(
            ConditionCode::NoMemoryLimit,
            "quorate.refuseGrowth has no effect, since the server has no memory limit",
            "give it one, as with systemd's MemoryMax or `quorate setup set --memory`",
        )
    });
    full.into_iter().chain(unlimited).collect()
}

fn of_settings(server: &ServerHandle) -> Vec<Condition> {
    let rejected = lock(&server.findings.rejected_reload).clone().map(|reason| {
        let cause = format!("configuration reload rejected: {reason}");
        Condition::new(ConditionCode::ReloadRejected, cause, "correct the file, and reload this server")
    });
    let unknown_keys = server.four_letter.unknown_tls_keys().into_iter().map(|key| {
        let cause = format!("unknown key {key} has no effect, so the wrong authority may be trusted");
        Condition::new(ConditionCode::UnknownTlsKey, cause, "correct or remove it")
    });
    let unfenced = fence::is_missing(&server.service).then(|| {
        let cause = "tenants are not enforced: their data is open to other clients of this server";
        Condition::new(ConditionCode::NotIsolated, cause, "set quorate.tenants=true, and restart it")
    });
    rejected.into_iter().chain(unknown_keys).chain(unfenced).collect()
}
