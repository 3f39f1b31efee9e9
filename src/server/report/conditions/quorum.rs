//! The conditions of a member's place in its ensemble: its peers, its leader and its source.
//!
//! Invariants:
//! * a server that does not serve has a condition;
//! * a guest is never sent to a recovery, and reports no peer while it serves.
//!
//! See also: the one reason of `/readyz` (`readiness`), the outages of peers (`net::peer_monitor`).

use crate::net::client::port::ClientPort;
use crate::net::election::NO_DIAL_BACK;
use crate::net::peer_monitor::{Outage, PeerPort, PeerStatus};
use crate::net::quorum::LinkFault;
use crate::net::resolver::Resolver;
use crate::report::outsiders::outsiders;
use crate::report::readiness::{DRAINING, Reason, names};
use crate::report::status_report::{OldEnsemble, StatusReport};
use crate::startup::limits::is_nearly_out_of_files;
use quorate_api::condition::{CORRECT_ID, Condition, ConditionCode, ConditionLevel};
use quorate_api::dns::DnsFailureCode;
use quorate_api::reason::ReasonCode;
use quorate_base::wire::DecodeError;
use quorate_base::{Address, DiskCondition, Member, MemberRole, Origin, ServerId};
use quorate_zab::effects::ServerState;
use quorate_zab::waiting::{FailedSyncs, Waiting};

pub(super) fn conditions(report: &StatusReport, clients: &ClientPort) -> Vec<Condition> {
    let standing = if clients.server.service.is_guest { Standing::Guest } else { Standing::Member };
    let mut conditions = Vec::new();
    conditions.extend(report.peers.iter().filter_map(|peer| of_peer(report, peer, standing)));
    conditions
        .extend(report.peers.iter().filter(|peer| peer.leads_here).map(|peer| wrong_id(report, peer.id)));
    // A lookup also fails for lack of a socket.
    conditions.extend(dns_failure(report, &clients.server.resolver).filter(|_| !is_nearly_out_of_files()));
    conditions
        .extend(report.listen_warning.iter().map(|it| it.to_condition(ConditionCode::WrongListenAddress)));
    conditions.extend(report.reason(clients).map(|reason| of_reason(report, reason, standing)));
    conditions.extend(
        clients.is_draining().then(|| Condition::new(ConditionCode::Draining, DRAINING, "restart it")),
    );
    conditions.extend(of_data(report));
    conditions.extend(missing_vote(report, clients));
    conditions.extend(outsiders(report).filter_map(|outsider| outsider.condition()));
    conditions.extend(source_differences(report));
    conditions.extend(report.source.old_ensemble.iter().flat_map(of_old_ensemble));
    conditions
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    Member,
    Guest,
}

fn of_peer(report: &StatusReport, peer: &PeerStatus, standing: Standing) -> Option<Condition> {
    let id = peer.id;
    let describe = |addresses: fn(&Member) -> Vec<Address>, error: &str| {
        describe_error(id, &report.member(id).map(addresses).unwrap_or_default(), error)
    };

    if let (Standing::Member, Some(error)) = (standing, &peer.closed_quorum_port) {
        let cause = format!("cannot connect to the quorum port of {}", describe(Member::quorum, error));
        let remedy = open_port(report, id, Member::quorum);
        return Some(Condition::new(ConditionCode::QuorumPortClosed, cause, remedy).about(id));
    }

    // Only to a guest, which has no election port, does a failed dial of the quorum port show that a member is away.
    let Outage { port, span, reason, is_lasting } = peer.outage.as_ref()?;
    let error = match (standing, port) {
        (Standing::Member, PeerPort::Election) => describe(Member::election, reason),
        (Standing::Guest, _) if !report.status().is_serving() => describe(Member::quorum, reason),
        (Standing::Member, PeerPort::Quorum) | (Standing::Guest, _) => return None,
    };
    let condition = if reason.starts_with(NO_DIAL_BACK) && is_own_port_closed(report) {
        let cause = format!("member unreachable: server {id} {reason}");
        let remedy = open_port(report, report.id, Member::election);
        Condition::new(ConditionCode::PeerUnreachable, cause, remedy).about(report.id)
    } else {
        let addresses = if *port == PeerPort::Election { Member::election } else { Member::quorum };
        let remedy = match peer.leads_here {
            true => "check this server's myid, since that address leads to this server".to_owned(),
            false => remedy_for(id, reason, &open_port(report, id, addresses)),
        };
        Condition::new(ConditionCode::PeerUnreachable, format!("member unreachable: {error}"), remedy)
            .about(id)
    };
    let level = if *is_lasting { condition.level } else { ConditionLevel::Note };
    Some(Condition { level, seconds: span.0 / 1000, ..condition })
}

/// Returns the condition of a server that runs at the address of the member `owner`.
fn wrong_id(report: &StatusReport, owner: ServerId) -> Condition {
    let cause = format!("the address of server {owner} leads to this server, whose myid is {}", report.id);
    Condition::new(ConditionCode::WrongServerId, cause, CORRECT_ID).about(owner)
}

/// Returns the condition of a member that could vote, and is meant to, but only observes: a recovery or an addition is
/// unfinished.
fn missing_vote(report: &StatusReport, clients: &ClientPort) -> Option<Condition> {
    let (id, zab) = (report.id, &report.replica.zab);
    let is_observer = report.replica.ensemble.role(id) == Some(MemberRole::Observer);
    let is_in_sync = matches!(zab.status, ServerState::Observing(..));
    if !is_observer || !is_in_sync || zab.standby.is_some() || clients.server.service.is_guest {
        return None;
    }

    // A file that a reconfig has rewritten no longer contradicts it. A recovery takes the votes without anybody's choice.
    let configured = clients.server.four_letter.configured_membership();
    let is_recovered = zab.lineage.is_some_and(|lineage| matches!(lineage.origin, Origin::Recovery(_)));
    if !configured.is_voter() || !is_recovered && configured.follows_reconfigs() {
        return None;
    }

    let cause = format!(
        "server {id} is an observer, although it is configured as a voter, so fewer failures are tolerated"
    );
    let remedy = format!(
        "give it its vote with `quorate member promote {id}`. If it is meant to observe, say so in its server.{id} line, and \
         restart it"
    );
    Some(Condition::new(ConditionCode::VoteMissing, cause, remedy))
}

/// Returns the error of a connection with the server and its addresses. That of a dial names the addresses itself.
fn describe_error(id: ServerId, addresses: &[Address], error: &str) -> String {
    let addresses: Vec<String> = addresses.iter().map(Address::to_string).collect();
    match addresses.first() {
        Some(first) if error.starts_with(first) => format!("server {id} at {error}"),
        Some(_) => format!("server {id} at {}: {error}", addresses.join(", ")),
        None => format!("server {id}: {error}"),
    }
}

/// Returns whether a peer that does not connect back is known to run, so that the fault is at this server's port.
fn is_own_port_closed(report: &StatusReport) -> bool {
    let zab = &report.replica.zab;
    let is_linked =
        |id| zab.source == Some(id) || zab.peers.iter().any(|learner| learner.id == id && learner.synced);
    let has_no_dial_back = |peer: &PeerStatus| {
        peer.outage.as_ref().is_some_and(|outage| outage.reason.starts_with(NO_DIAL_BACK))
    };
    report.is_serving() && report.peers.iter().any(|peer| has_no_dial_back(peer) && is_linked(peer.id))
}

/// Returns the remedy for a closed port of the server `id`.
fn open_port(report: &StatusReport, id: ServerId, addresses: fn(&Member) -> Vec<Address>) -> String {
    let port = report.member(id).and_then(|member| Some(addresses(member).first()?.port));
    let port = port.map_or("that port".to_owned(), |port| format!("port {port}"));
    format!("open {port} of server {id} for the other members: check the firewalls, and its server.{id} line")
}

/// Returns what to check after an error of `net::dial` or of the election port. The first match is the most specific.
fn remedy_for(id: ServerId, error: &str, open_port: &str) -> String {
    let has = |parts: &[&str]| parts.iter().any(|part| error.contains(part));
    if has(&["name does not resolve"]) {
        format!(
            "start server {id} if it is stopped; otherwise check DNS, and the name in its server.{id} line"
        )
    } else if has(&[NO_DIAL_BACK]) {
        format!("check that server {id} does not hang, and that it can resolve and reach that address")
    } else if has(&["not yet valid", "has expired"]) {
        // TLS has one alert for both, so the refused side cannot tell them apart.
        format!(
            "compare the clocks of this server and of server {id}, and if both are right, renew the certificates"
        )
    } else if has(&["TLS", "certificate", "SASL"]) {
        format!(
            "check that server {id} does not hang, has a valid certificate with its own name, and has the same TLS and SASL \
             settings"
        )
    } else if error.starts_with("no reply for") {
        // The connection was open.
        format!("check whether server {id} hangs or is stopped: its process, its machine and the network")
    } else {
        format!("start server {id} if it is stopped; otherwise {open_port}")
    }
}

fn dns_failure(report: &StatusReport, resolver: &Resolver) -> Option<Condition> {
    let failures = report.peers.iter().filter_map(|peer| {
        // A stopped pod or container has no name, which `PeerUnreachable` reports.
        let failure = report.dns_failure(peer.id, resolver)?;
        (failure.code == DnsFailureCode::ResolverFailed || peer.outage.is_none())
            .then_some((peer.id, failure))
    });
    let (ids, failures): (Vec<_>, Vec<_>) = failures.unzip();
    let cause = format!("cannot resolve the name of {} ({})", names(ids), failures.first()?.message);
    let remedy =
        "repair DNS. Restart no running member until then, since it would forget the addresses of the others";
    Some(Condition::new(ConditionCode::DnsFails, cause, remedy))
}

/// Returns the condition of a server that accepts no clients.
fn of_reason(report: &StatusReport, reason: Reason, standing: Standing) -> Condition {
    let zab = &report.replica.zab;
    let condition = reason.explanation.to_condition(reason.code);
    let lacks_leader = matches!(reason.kind, ReasonCode::Joining | ReasonCode::NoQuorum);
    if !lacks_leader || zab.standby.is_some() {
        return condition;
    }

    // The role changes many times while a fault lasts, and the code must not change with it.
    if let Some(failed) = &zab.failed_syncs {
        return cannot_follow(failed, report.link_fault.as_ref());
    }
    // Both end by themselves: a large tree takes long, but a stalled transfer times out.
    if zab.is_syncing || zab.waiting == Some(Waiting::UnknownMembers) {
        return condition.with_level(ConditionLevel::Note);
    }
    if standing == Standing::Guest {
        let remedy = "check the ensemble with `quorate status`, and that this server reaches the members' quorum ports";
        return Condition::new(
            ConditionCode::NoLeader,
            "not serving: no member accepts this sidecar",
            remedy,
        );
    }
    if let Some(Reason { code, explanation, .. }) = report.lost_quorum() {
        return explanation.to_condition(code);
    }
    if zab.was_unreached {
        let cause =
            "not serving: this server has won an election, but no quorum has joined it on its quorum port";
        return Condition::new(condition.code, cause, "open this server's quorum port for the other members");
    }
    let remedy = match report.status() {
        ServerState::Joining(leader) => {
            format!("check that this server reaches the quorum port of server {leader}")
        }
        _ => "check that the voters reach each other's election and quorum ports, and see their logs"
            .to_owned(),
    };
    Condition { remedy, ..condition }
}

fn cannot_follow(failed: &FailedSyncs, fault: Option<&LinkFault>) -> Condition {
    let FailedSyncs { count, source, error } = failed;
    let remedy = match fault {
        Some(LinkFault::InvalidPacket(DecodeError::OverLimit { .. })) => {
            "raise jute.maxbuffer on this server to the highest value of the other members, and restart it"
                .to_owned()
        }
        Some(LinkFault::SlowDisk) => "check this server's volume".to_owned(),
        Some(LinkFault::InvalidPacket(_) | LinkFault::GuestCertificate) | None => format!(
            "see the logs of this server and of server {source}, and check their disks and the network. For a large tree, \
             raise initLimit"
        ),
    };
    let error = fault.map(ToString::to_string).or_else(|| error.clone());
    let error = error.map(|error| format!(": {error}")).unwrap_or_default();
    let cause = format!("cannot synchronize with server {source} in {count} attempts{error}");
    Condition::new(ConditionCode::CannotFollow, cause, remedy)
}

/// Returns what is wrong with this server's data, and on a leader with that of the members which it refuses.
fn of_data(report: &StatusReport) -> Vec<Condition> {
    let (replica, mut conditions) = (&report.replica, Vec::new());
    if replica.zab.disk.condition == DiskCondition::WrongTree {
        conditions.push(Condition::new(
            ConditionCode::WrongTree,
            "wrong tree: it contradicts the digests of its txns, so this server has no vote and serves nobody",
            "keep this server running: a leader replaces its tree",
        ));
    } else if let Some(zxid) = replica.mismatch_since {
        conditions.push(Condition::new(
            ConditionCode::DigestMismatch,
            format!("digest mismatch: no digest has agreed with the tree since zxid {zxid}"),
            "write once more, since ZooKeeper miscalculates some digests. If it lasts, give this member an empty dataDir \
             before it can lead, and keep the old one",
        ));
    }

    if report.has_left_ensemble {
        conditions.push(Condition::new(
            ConditionCode::StandaloneMember,
            "standalone on the disk of an ensemble's member: the other members do not get its writes, and if it joins them \
             again, the writes of one side can be lost",
            "if the ensemble still exists, stop this server, and check its server.N lines",
        ));
    }

    // Apache ZooKeeper does not report that it is refused.
    for id in replica.zab.refused.iter().map(|member| member.id).filter(|id| !report.is_unreachable(*id)) {
        let cause = format!("refusing a member: this ensemble does not have the lineage of server {id}");
        let remedy = format!(
            "to let it join with the ensemble's data, stop server {id}, move the directory version-2 out of its dataDir and \
             dataLogDir, and start it"
        );
        conditions.push(Condition::new(ConditionCode::LineageRefused, cause, remedy).about(id));
    }
    conditions
}

fn source_differences(report: &StatusReport) -> Option<Condition> {
    let differences = report.source.all_differences();
    if report.replica.zab.standby.is_none() || differences.is_empty() {
        return None;
    }
    let cause = format!("settings differ from those of the followed ensemble: {}", differences.join("; "));
    let remedy = "give this standby the settings of that ensemble before you promote it";
    let condition = Condition::new(ConditionCode::SourceSettingsDiffer, cause, remedy);

    // A source that cannot be checked may well have the same settings.
    Some(if report.source.differences.is_empty() {
        condition.with_level(ConditionLevel::Note)
    } else {
        condition
    })
}

fn of_old_ensemble(old: &OldEnsemble) -> Vec<Condition> {
    let mut conditions = Vec::new();
    if !old.leaders.is_empty() {
        conditions.push(Condition::new(
            ConditionCode::TwoLeaders,
            format!("two leaders: the old ensemble is led by {}", old.leaders.join(", ")),
            "stop the old ensemble for good, as `quorate promote` prints it. If it is meant to run, remove quorate.follow from \
             the promoted servers",
        ));
    }

    let cause = match (old.clients, &old.uncounted[..]) {
        (0, []) => return conditions,
        (0, servers) => {
            format!("the old ensemble still runs at {}, probably only with TLS", servers.join(", "))
        }
        (count, _) => format!("the old ensemble still has client connections: {count}"),
    };
    conditions.push(Condition::new(
        ConditionCode::SourceInUse,
        cause,
        "move its clients here, and stop it for good",
    ));
    conditions
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::net::dial;

    #[tokio::test]
    async fn remedy_fits_the_error_of_a_real_dial() {
        // A name with an empty label fails without a request to a resolver.
        for (host, remedy) in [("127.0.0.1", "otherwise open it"), ("no..name", "check DNS")] {
            let addresses = [Address { host: host.to_owned(), port: 1 }];
            let error = dial::connect(&Resolver::default(), &addresses, &[], Duration::from_secs(60))
                .await
                .unwrap_err();
            assert!(remedy_for(ServerId(2), &error, "open it").contains(remedy), "{error}");
            assert_eq!(describe_error(ServerId(2), &addresses, &error), format!("server 2 at {error}"));
        }
    }

    #[test]
    fn certificate_outside_its_validity_points_to_the_clocks() {
        for error in
            ["TLS: the certificate of the peer is not yet valid", "the local certificate has expired"]
        {
            assert!(remedy_for(ServerId(2), error, "open it").starts_with("compare the clocks"), "{error}");
        }
    }

    #[test]
    fn error_of_an_open_connection_gets_the_address() {
        let addresses = [Address { host: "zk-2".to_owned(), port: 3888 }];
        let error = describe_error(ServerId(2), &addresses, "no reply for 4 s");
        assert_eq!(error, "server 2 at zk-2:3888: no reply for 4 s");
    }
}
