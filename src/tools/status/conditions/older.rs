//! Derives the conditions of Apache ZooKeeper, and of Quorate before 0.6, from their other fields.
//!
//! Invariants:
//! * this is the only place where `status` splits or edits a server's sentences. Those of released servers are fixed.

use quorate_api::condition::{Condition, ConditionCode, ConditionLevel};
use quorate_api::reason::ReasonCode;
use quorate_api::report::standby::SourceReport;
use quorate_api::report::{MemberDocument, PeerReport, PortCertificate, STANDALONE_MEMBER};
use quorate_api::server_info::Role;
use quorate_base::{DiskCondition, ServerId, absence_advice};

use crate::status::overview::{EnsembleOverview, Row};
use crate::status::table::size;

/// The time for which a peer may be away before that is a warning, since it may only restart.
const PEER_GRACE_SECONDS: u64 = 5;
/// From when the end of a certificate is a note. Its lifetime is unknown, so its renewal may not be due yet.
const EXPIRY_NOTE_DAYS: i64 = 30;

const REPAIR_DNS: &str = "start the voters that are stopped, and repair DNS. Restart no running member until then, since \
                          it would forget their addresses";
const JOIN: &str = "wait some seconds. If that does not help, check that it reaches the election and quorum ports of the \
                    others, and see its log";

pub(super) fn conditions(overview: &EnsembleOverview, row: &Row) -> Vec<Condition> {
    let info = &row.answer.info;
    let mut list = Vec::from_iter(of_reason(overview, row).into_iter().chain(of_disk_space(overview, row)));
    list.extend(info.set_aside_bytes.map(|bytes| {
        let cause = format!("keeps {} of data that was set aside", size(bytes));
        Condition::new(ConditionCode::DataSetAside, cause, "see its log")
    }));
    if let Some(report) = row.report() {
        list.extend(of_warnings(report));
        list.extend(report.peers.iter().filter_map(of_peer));
        list.extend(report.certificates.iter().filter_map(of_certificate));
        list.extend(report.source.iter().flat_map(of_source));
    }
    list
}

/// Returns a reason of the server in `row`, without the advice to recover or restore if a voter that it misses runs.
pub(in crate::status) fn correct_advice(overview: &EnsembleOverview, row: &Row, reason: &str) -> String {
    absence_advice::correct(reason, &overview.cut_off_voters(row))
}

/// Returns the short cause with which a reason begins.
pub(in crate::status) fn short_cause(reason: &str) -> &str {
    reason.split_once(": ").map_or(reason, |(cause, _)| cause)
}

/// Returns why the server accepts no clients.
fn of_reason(overview: &EnsembleOverview, row: &Row) -> Option<Condition> {
    let info = &row.answer.info;
    if let Some(by) =
        row.report().and_then(|report| report.refused_by.as_ref()).filter(|_| info.reason().is_none())
    {
        let cause = format!("leader {} refuses its lineage in epoch {}", by.leader_id, by.epoch);
        return Some(Condition::new(ConditionCode::LineageRefused, cause, "see its log"));
    }

    // These servers do not tell for how long they have been joining.
    let is_out = !row.serves() && row.probe_failure().is_none() && overview.has_quorum();
    let Some(reason) = info.reason() else {
        return is_out
            .then(|| Condition::new(ConditionCode::MemberDown, "runs, but is not in the quorum", JOIN));
    };
    let reason = correct_advice(overview, row, reason);
    let code = match info.reason_code()? {
        ReasonCode::Joining if is_out => {
            return Some(Condition::new(ConditionCode::MemberDown, reason, JOIN));
        }
        ReasonCode::Joining | ReasonCode::Paused => {
            return Some(
                Condition::new(ConditionCode::NoLeader, reason, "").with_level(ConditionLevel::Note),
            );
        }
        ReasonCode::Draining => return Some(Condition::new(ConditionCode::Draining, reason, "")),
        ReasonCode::DiskFull => ConditionCode::DiskFull,
        ReasonCode::LeaseLapsed => ConditionCode::LeaseLapsed,
        ReasonCode::NoQuorum => ConditionCode::NoQuorum,
        ReasonCode::SourceLost => ConditionCode::SourceLost,
        ReasonCode::WeakerAuth => ConditionCode::WeakerAuth,
        ReasonCode::AwaitingPeers | ReasonCode::Blocked if row.is_standby() => ConditionCode::StandbysBlocked,
        ReasonCode::Blocked if row.report()?.refused_by.is_some() => ConditionCode::LineageRefused,
        ReasonCode::Blocked if info.condition() == Some(DiskCondition::WrongTree) => ConditionCode::WrongTree,
        ReasonCode::Blocked => ConditionCode::DisksIncomplete,
        // The reasons of the servers that it waits for say more, and so come first.
        ReasonCode::AwaitingPeers => ConditionCode::NoLeader,
    };
    Some(match reason.split_once(". ") {
        Some((cause, remedy)) => Condition::new(code, cause, lower_case_start(remedy)),
        None => Condition::new(code, reason, "do what it says above"),
    })
}

fn of_disk_space(overview: &EnsembleOverview, row: &Row) -> Option<Condition> {
    let info = &row.answer.info;
    if !info.disk_is_low || info.reason_code() == Some(ReasonCode::DiskFull) {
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

/// Returns the conditions that have a key of their own in the report.
fn of_warnings(report: &MemberDocument) -> Vec<Condition> {
    use ConditionCode::*;
    let sentence = |code, text: &str| match text.rsplit_once("; ").or_else(|| text.rsplit_once(". ")) {
        Some((cause, remedy)) => Condition::new(code, cause, lower_case_start(remedy)),
        None => Condition::new(code, text, "do what it says above"),
    };
    let memory_code = if report.memory.growth_refused { MemoryFull } else { MemoryNearlyFull };
    let mut list = Vec::from_iter(
        [
            report.disk.left_ensemble.then(|| sentence(StandaloneMember, STANDALONE_MEMBER)),
            (report.listen_warning.as_ref()).map(|text| {
                Condition::new(WrongListenAddress, text, "restart with quorumListenOnAllIPs=true")
            }),
            report.acl_warning.as_ref().map(|text| sentence(AclsLost, text)),
            report.growth_warning.as_ref().map(|text| sentence(NoMemoryLimit, text)),
            report.rejected_reload.as_ref().map(|reason| {
                let cause = format!("configuration reload rejected: {reason}");
                Condition::new(ReloadRejected, cause, "correct the file, and reload this server")
            }),
            (report.memory.warning())
                .map(|cause| Condition::new(memory_code, cause, "raise the limit, or delete unused nodes")),
        ]
        .into_iter()
        .flatten(),
    );
    list.extend(report.near_limits.iter().map(|text| sentence(NodeNearLimit, text)));
    list.extend(report.unknown_tls_keys.iter().map(|key| {
        let cause = format!("unknown key {key} has no effect, so the wrong authority may be trusted");
        Condition::new(UnknownTlsKey, cause, "correct or remove it")
    }));
    list
}

fn of_peer(peer: &PeerReport) -> Option<Condition> {
    let id = ServerId(peer.id);
    if let Some(failure) = &peer.dns_failure {
        let cause = format!("cannot resolve the name of server {id} ({})", failure.message);
        return Some(Condition::new(ConditionCode::DnsFails, cause, REPAIR_DNS).about(id));
    }

    let seconds = peer.away_seconds.unwrap_or(0);
    let cause = format!("cannot reach server {id}: {}", peer.reason.as_deref().unwrap_or("no reply"));
    let remedy = "open its election and quorum ports to the other members";
    let level = if seconds < PEER_GRACE_SECONDS { ConditionLevel::Note } else { ConditionLevel::Warning };
    let condition = Condition { seconds, ..Condition::new(ConditionCode::PeerUnreachable, cause, remedy) };
    (!peer.reachable).then(|| condition.about(id).with_level(level))
}

fn of_certificate(certificate: &PortCertificate) -> Option<Condition> {
    use ConditionCode::{CertificateExpired, CertificateExpires, CertificateRefused};
    let PortCertificate { ports, days_left, .. } = certificate;
    let remedy = "run `quorate setup renew`, or replace its files";
    match (&certificate.refused_files, *days_left) {
        (Some(why), _) => {
            let cause = format!("the new certificate files for {ports} are not used: {why}");
            Some(Condition::new(CertificateRefused, cause, "correct them"))
        }
        (None, ..0) => Some(Condition::new(
            CertificateExpired,
            format!("the certificate for {ports} has expired"),
            remedy,
        )),
        (None, 0..EXPIRY_NOTE_DAYS) if certificate.fingerprint.is_some() => {
            let cause = format!("the certificate for {ports} expires within {} days", days_left + 1);
            Some(Condition::new(CertificateExpires, cause, remedy).with_level(ConditionLevel::Note))
        }
        (None, _) => None,
    }
}

fn of_source(source: &SourceReport) -> Vec<Condition> {
    let in_use =
        |cause| Condition::new(ConditionCode::SourceInUse, cause, "move its clients, and stop it for good");
    let differences = source.differences.iter().map(|text| {
        let remedy = "give the standby the value of its source";
        Condition::new(ConditionCode::SourceSettingsDiffer, format!("setting: {text}"), remedy)
    });
    let clients = source.clients.filter(|clients| *clients > 0);
    let clients = clients.map(|count| format!("the old ensemble still has client connections: {count}"));
    let uncounted = (!source.uncounted.is_empty()).then(|| {
        format!("the old ensemble still runs at {}, probably only with TLS", source.uncounted.join(", "))
    });
    differences.chain(clients.into_iter().chain(uncounted).map(in_use)).collect()
}

/// Turns the start of a sentence into that of a remedy.
fn lower_case_start(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().into_iter().flat_map(char::to_lowercase).chain(chars).collect()
}
