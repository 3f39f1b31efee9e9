//! The conditions that follow from this program's probes: members that are down or out of its reach, and the quorum.

use quorate_api::condition::{Condition, ConditionCode, ConditionLevel};
use quorate_api::server_info::{TlsCause, UnavailableReason};

use super::{EnsembleCondition, Reported, name, servers};
use crate::status::overview::{AddressSource, EnsembleOverview, Row};
use crate::status::presence::Presence;

const RENEW: &str = "run `quorate setup renew`, and install the new folders on the members. If another authority has \
                     issued the certificates, replace their files. Restart no member until then";
const COMPARE_CLOCKS: &str = "compare the clocks of this machine, the members and the certificates' issuer. If the issuer's \
                              was fast, correct it, and renew the certificates. Restart no member until then";
const RAISE_LIMIT: &str = "close connections from this address, or raise maxClientCnxns";
const CHECK_PORTS: &str = "wait some seconds. If that does not help, check that the voters reach each other's election \
                           and quorum ports, and see their logs";

/// The faults of a member that keep new clients out.
const TURNING_AWAY: [ConditionCode; 4] = [
    ConditionCode::ServerHangs,
    ConditionCode::DiskStalled,
    ConditionCode::FewDescriptors,
    ConditionCode::Draining,
];

pub(super) fn conditions(overview: &EnsembleOverview, reported: &Reported<'_>) -> Vec<EnsembleCondition> {
    let of_row = |row| {
        let entry = of_server(overview, reported, row)?;
        if row.id.is_some() || overview.ensemble.is_none() {
            return Some(entry);
        }

        // A removed member must not be started again.
        let remedy = "if it is no longer a member, remove it from --server or the context".to_owned();
        let code = match entry.condition.code {
            ConditionCode::MemberDown => ConditionCode::NotReachableFromHere,
            code => code,
        };
        let condition = Condition { code, level: ConditionLevel::Note, remedy, ..entry.condition };
        Some(EnsembleCondition { condition, ..entry })
    };
    let quorum = of_quorum(overview, reported).map(|condition| EnsembleCondition::concluded(&[], condition));
    overview.rows.iter().filter_map(of_row).chain(quorum).collect()
}

fn of_server(overview: &EnsembleOverview, reported: &Reported<'_>, row: &Row) -> Option<EnsembleCondition> {
    use ConditionCode::{CertificateExpired, ClientsRejected, MemberDown, NotReachableFromHere};
    let targeting = |code, cause: &str, remedy| {
        Some(EnsembleCondition::targeting(
            &[row],
            Condition::new(code, format!("{} {cause}", name(row)), remedy),
        ))
    };

    // Another id at a known address is one of the problems.
    match (overview.misfit(row), row.other_id(), row.address_is) {
        (Some(misfit), None, _) => {
            return targeting(MemberDown, &misfit, "make it a participant in its zoo.cfg, and restart it");
        }
        (Some(misfit), Some(_), AddressSource::Assumed) => {
            return targeting(NotReachableFromHere, &misfit, "name its client port with --server");
        }
        (Some(_), Some(_), AddressSource::Known) | (None, ..) => {}
    }

    if row.lacks_report() && row.id.is_some() {
        let cause = format!("{} serves, but its conditions are unknown without its admin port", name(row));
        let remedy = "open the admin port to this machine, or name it with --admin. If it is open, see the server's log: \
                      another process may have that port";
        let level =
            if overview.is_only_report_missing(row) { ConditionLevel::Warning } else { ConditionLevel::Note };
        let condition = Condition::new(NotReachableFromHere, cause, remedy).with_level(level);
        return Some(EnsembleCondition::targeting(&[row], condition));
    }

    let (fault, presence) = (row.probe_failure()?, overview.presence(row));
    if row.tls_cause() == Some(TlsCause::Expired) {
        return targeting(CertificateExpired, "has an expired certificate, so new connections fail", RENEW);
    }
    if row.tls_cause() == Some(TlsCause::NotYetValid) {
        let cause = "has a certificate that is not yet valid by this machine's clock";
        return targeting(ConditionCode::CertificateNotYetValid, cause, COMPARE_CLOCKS);
    }
    if presence == Presence::Down {
        let remedy = start_missing(overview).unwrap_or_else(|| {
            format!(
                "start {}, and read its log if it ends again. If it runs, check its machine and its network",
                name(row)
            )
        });
        let condition = Condition::new(MemberDown, format!("{} is down: {fault}", name(row)), remedy);
        return Some(EnsembleCondition::concluded(&[row], condition));
    }

    // The client port opens after the admin port, and closes before it.
    let is_restarting =
        row.report().is_some_and(|report| report.stopping || !report.serving && row.is_refused());
    if is_restarting || reported.has(row, &TURNING_AWAY) {
        return None;
    }
    match presence {
        Presence::InSync if row.closes_connections() => targeting(
            ClientsRejected,
            "serves, but closes connections from this machine at once, probably because of maxClientCnxns",
            RAISE_LIMIT,
        ),
        Presence::InSync => {
            let cause = format!("is in sync, but not reachable from here: {fault}");
            targeting(NotReachableFromHere, &cause, remedy_for(row, fault, presence))
        }
        Presence::Runs | Presence::Unknown => {
            let cause = format!("is not reachable from here: {fault}");
            targeting(NotReachableFromHere, &cause, remedy_for(row, fault, presence))
        }
        Presence::Serves | Presence::Down => None,
    }
}

/// Returns how to reach a client port.
fn remedy_for(row: &Row, fault: &UnavailableReason, presence: Presence) -> &'static str {
    use UnavailableReason::{Foreign, PortUnknown, Tls, TlsOnly, UnknownHost};
    let is_port_guessed = row.is_refused() && row.address_is == AddressSource::Assumed;
    match fault {
        _ if row.closes_connections() => {
            "if this address has reached maxClientCnxns, close connections, or raise it"
        }
        Tls(_) | TlsOnly => "run this command with the right --tls-ca, --tls-cert and --tls-key",
        UnknownHost => "let this machine resolve the name, or give the address with --server",
        Foreign | PortUnknown => "name the client port with --server",
        _ if is_port_guessed => "start the server if it is stopped, or name its client port with --server",
        _ if presence == Presence::Unknown => {
            "start the server if it is stopped, or open its client port to this machine"
        }
        _ => {
            "open the client port to this machine. If it is open, see the server's log: it may have reached its limit of \
             open files"
        }
    }
}

/// Returns why there is no quorum, unless that is unknown, or the members say it.
fn of_quorum(overview: &EnsembleOverview, reported: &Reported<'_>) -> Option<Condition> {
    use ConditionCode::{DisksIncomplete, NoLeader, NoQuorum};
    if overview.has_quorum() || overview.is_quorum_unknown() {
        return None;
    }
    if let Some(remedy) = start_missing(overview) {
        return Some(Condition::new(NoQuorum, "too few voters run", remedy));
    }

    let is_reason = |it: &Condition| (DisksIncomplete..=NoLeader).contains(&it.code) && !it.remedy.is_empty();
    if reported.0.iter().any(|(_, it)| is_reason(it)) {
        return None;
    }
    let remedy = match overview.ensemble {
        Some(_) => CHECK_PORTS,
        None => "name all members with --server, and start those that are stopped",
    };

    // Quorate's members raise their own conditions if an election takes too long.
    let is_watched = overview.members().any(|row| row.report().is_some() && !row.is_standby());
    let level = if is_watched { ConditionLevel::Note } else { ConditionLevel::Outage };
    Some(Condition::new(NoLeader, "no server has a leader", remedy).with_level(level))
}

/// Returns the remedy if too few servers run for a quorum.
fn start_missing(overview: &EnsembleOverview) -> Option<String> {
    if overview.rows.iter().all(|row| overview.presence(row) == Presence::Down) {
        return Some("start these servers, or name others with --server".to_owned());
    }
    let missing = overview.missing_voters();
    let are_stopped = missing.iter().all(|id| overview.row(Some(id.0)).is_some_and(Row::is_refused));
    let rest = match overview.members().all(|row| overview.cut_off_voters(row).is_empty()) {
        false => "Also check the election ports of those that run",
        true if are_stopped => "If their disks are lost for good, see `quorate recover`",
        // From one side of a partition, a majority that serves looks like dead machines.
        true => {
            "They may also serve behind a fault of the network, so run `quorate status` on their machines first. Only if \
             their disks are lost for good, see `quorate recover`"
        }
    };
    (!missing.is_empty() && !overview.is_quorum_unknown())
        .then(|| format!("start the missing voters: {}. {rest}", servers(&missing)))
}
