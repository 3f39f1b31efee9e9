//! Fills the document of `GET /v1/member` and of the word `memb` from the status of the event loop, the certificates
//! and the disk.
//!
//! See also: its keys (`api::report`), serving it (`http`).

use std::sync::Arc;

use quorate_api::reason::ReasonCode;
use quorate_api::report::ports::{ListenersReport, PlainConnections};
use quorate_api::report::standby::{SourceReport, StandbyMembership};
use quorate_api::report::{
    ConfigReport, DiskReport, LineageReport, LoginsReport, MemberDocument, MemoryReport, PeerReport,
    PortCertificate, ReachReport, RefusedServer, RefusingLeader, SyncedServer, UNLIMITED_GROWTH,
};

use super::exposure::{machine_capacity_bytes, quorum_port_warning, root_warning};
use super::outsiders::outsiders;
use super::status_report::{OldEnsemble, StatusReport};
use super::{conditions, fence};
use crate::exit::PortKind;
use crate::handle::ServerHandle;
use crate::net::admin::AdminContext;
use crate::net::client::port::ClientPort;
use crate::net::lock;
use crate::net::peer_monitor::PeerStatus;
use crate::net::resolver::Resolver;
use crate::net::tls::PortTls;
use quorate_api::date::compact;
use quorate_api::tenant::{FenceReport, TenantMode, TenantQuota};
use quorate_base::{DiskCondition, Lineage, MemberRole, Origin, ServerId};
use quorate_zab::RefusedMember;
use quorate_zab::effects::ServerState;

/// Returns the document of `GET /v1/member`.
pub fn admin_report(context: &AdminContext, report: &StatusReport, clients: &ClientPort) -> MemberDocument {
    let disk = context.disk.get();
    MemberDocument {
        ensemble_id: disk.map(|disk| disk.ensemble_id.clone()),
        incarnation: disk.map(|disk| disk.incarnation.clone()),
        start_mode: disk.map_or("Plain", |disk| disk.start_mode).to_owned(),
        restored: disk.and_then(|disk| disk.restored.clone()),
        certificates: context.tls.each().into_iter().filter_map(certificate_report).collect(),
        stopping: context.health.is_stopping(),
        uptime_seconds: context.health.uptime().0 / 1000,
        ..member_report(report, clients)
    }
}

/// Returns the part of that document which every client may read.
pub fn member_report(report: &StatusReport, clients: &ClientPort) -> MemberDocument {
    let (replica, zab) = (&report.replica, &report.replica.zab);

    // A server with a leader reports that leader's epoch, and any other one the epoch on its disk.
    let epoch = match zab.status {
        ServerState::Leading(epoch) | ServerState::Following(_, epoch) | ServerState::Observing(_, epoch) => {
            epoch
        }
        ServerState::Looking
        | ServerState::Discovering
        | ServerState::Joining(_)
        | ServerState::Standalone => zab.epochs.current,
    };

    let (config, has_leader) = (&clients.server.four_letter, report.is_serving());
    let (reason_code, reason) = report.outage_with_code(clients).unzip();

    MemberDocument {
        api_version: 1,
        id: report.id.0,
        role: role_name(zab.status).to_owned(),
        serving: has_leader,
        waiting: report.waiting().map(|reason| reason.explanation.to_string()),
        listen_warning: report.listen_warning.as_ref().map(ToString::to_string),
        acl_warning: crate::monitors::acl_monitor::warning(&clients.server, fence::Audience::Everybody),
        reason,
        reason_code,
        conditions: Some(conditions::current(report, clients)),
        shared_settings: config.shared_settings(),
        history: zab.lineage.map(lineage_report),
        draining: clients.is_draining(),
        leader_id: report.leader().filter(|_| has_leader).map(|leader| leader.0),
        epoch: epoch.0,
        accepted_epoch: zab.epochs.accepted.0,
        leader_since_seconds: has_leader.then_some(report.status_age.0 / 1000),
        last_zxid: zab.last_logged.to_string(),
        last_txn_time: Some(replica.last_txn_ms.map(compact).unwrap_or_default()),
        applied_zxid: replica.zxid.to_string(),
        config: ConfigReport {
            version: replica.ensemble.version.to_string(),
            content: replica.ensemble.lines().join("\n"),
            source: format!("{:?}", replica.membership_source),
        },
        pending_config_version: replica.ensemble_proposed.as_ref().map(|next| next.version.to_string()),
        pending_config_content: replica.ensemble_proposed.as_ref().map(|next| next.lines().join("\n")),
        synced: synced(report),
        refused_by: zab.refusal.map(|by| RefusingLeader { leader_id: by.leader.0, epoch: by.epoch.0 }),
        refused: zab.refused.iter().map(refused).collect(),
        peers: peer_reports(report, &clients.server.resolver),
        disk: disk_report(report, &clients.server),
        memory: memory_report(report),
        growth_warning: replica.memory.lacks_limit.then(|| UNLIMITED_GROWTH.to_owned()),
        logins: logins_report(&clients.server),
        rotations: clients.rotations_report(),
        source: source_report(report),
        near_limits: report.near_limits.iter().map(crate::monitors::limit_monitor::describe).collect(),
        standby: zab.standby.as_ref().map(|standby| StandbyMembership {
            content: standby.members.lines().join("\n"),
            source_clients: config.source_clients().iter().map(ToString::to_string).collect(),
        }),
        fence: fence::is_enabled(&clients.server.service).then(|| fence_report(report, &clients.server)),
        admin_port: config.admin_port(),
        secure_client_port: config.secure_client_port(),
        listeners: Some(listeners_report(&clients.server)),
        plain_connections: Some(plain_connections(clients)),
        rejected_reload: lock(&clients.server.findings.rejected_reload).clone(),
        unknown_tls_keys: config.unknown_tls_keys(),
        pending_syncs: zab.pending_syncs,
        connections: clients.count() as u64,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        time_ms: Some((clients.server.now)().wall_ms),
        ..MemberDocument::default()
    }
}

fn role_name(status: ServerState) -> &'static str {
    match status {
        ServerState::Leading(_) | ServerState::Standalone => "Leader",
        ServerState::Following(..) => "Follower",
        ServerState::Observing(..) => "Observer",
        ServerState::Looking | ServerState::Discovering | ServerState::Joining(_) => "Looking",
    }
}

fn listeners_report(server: &ServerHandle) -> ListenersReport {
    let open = server.findings.listeners.values();

    // A port that shows a loopback address has no other.
    let widest = |wanted: PortKind| {
        let addresses = open.iter().filter(|(kind, _)| *kind == wanted).map(|(_, address)| *address);
        addresses.min_by_key(|address| (!address.ip().is_unspecified(), address.ip().is_loopback()))
    };
    ListenersReport {
        client: widest(PortKind::Client),
        secure_client: widest(PortKind::SecureClient),
        quorum: widest(PortKind::Quorum),
        election: widest(PortKind::Election),
    }
}

fn plain_connections(clients: &ClientPort) -> PlainConnections {
    let peers = clients.server.tls.members.plain_link_count() as u64;
    PlainConnections { clients: clients.plain_count() as u64, peers }
}

fn logins_report(server: &ServerHandle) -> Option<LoginsReport> {
    let (count, names_hash) = server.service.settings.sasl.as_ref()?.mechanism.user_summary()?;
    Some(LoginsReport { count, names_hash })
}

fn fence_report(report: &StatusReport, server: &ServerHandle) -> FenceReport {
    let service = &server.service;
    let has_quorum_port = !service.is_guest && !matches!(report.replica.zab.status, ServerState::Standalone);
    let open_port = quorum_port_warning(&server.tls).filter(|_| has_quorum_port);
    // The tree of a server without a leader may be empty or outdated.
    let open_root = root_warning(service).filter(|_| report.is_serving());
    let capacity_bytes = report.replica.memory.tree_limit_bytes.or_else(machine_capacity_bytes);

    service.tree.read(|tree| FenceReport {
        tenants: tree.tenants().specs().count(),
        reporting: tree.tenants().specs().filter(|(_, spec)| spec.mode == TenantMode::Report).count(),
        outsiders: outsiders(report).map(|outsider| outsider.to_string()).collect(),
        warnings: open_port.into_iter().chain(open_root).collect(),
        quota_bytes: TenantQuota::total_bytes(tree.tenants().specs().map(|(_, spec)| spec.quota)),
        capacity_bytes,
    })
}

pub(super) fn memory_report(report: &StatusReport) -> MemoryReport {
    let memory = &report.replica.memory;
    MemoryReport {
        tree_bytes: memory.tree_bytes,
        tree_limit_bytes: memory.tree_limit_bytes,
        growth_refused: memory.is_growth_refused,
    }
}

fn disk_report(report: &StatusReport, server: &ServerHandle) -> DiskReport {
    let (replica, zab) = (&report.replica, &report.replica.zab);
    DiskReport {
        room: Some(format!("{:?}", replica.disk_space)),
        complete: Some(zab.has_vote),
        condition: Some(zab.disk.condition.to_string()),
        missing_voters: Some(zab.missing.iter().map(|id| id.0).collect()),
        needs_recovery: zab.needs_recovery,
        left_ensemble: report.has_left_ensemble,
        digest_mismatch: replica
            .mismatch_since
            .filter(|_| zab.disk.condition != DiskCondition::WrongTree)
            .map(|zxid| zxid.to_string()),
        set_aside_copies: server.stats.set_aside_copies.value(),
        set_aside_bytes: server.stats.set_aside_bytes.value(),
        free_bytes: Some(server.stats.disk_free.value()),
        reserve_bytes: Some(server.stats.disk_reserve.value()),
        reach: lock(&server.findings.history_reach)
            .map(|reach| ReachReport { zxid: format!("{:#x}", reach.zxid), time_ms: reach.time_ms }),
    }
}

/// Returns a leader and the learners that are in sync with it. Empty on other servers.
fn synced(report: &StatusReport) -> Vec<SyncedServer> {
    let (ensemble, zab) = (&report.replica.ensemble, &report.replica.zab);
    if !matches!(zab.status, ServerState::Leading(_) | ServerState::Standalone) {
        return Vec::new();
    }

    let role_of = |id: ServerId| match ensemble.members.get(&id).map(|member| member.role) {
        Some(MemberRole::Participant) => "Follower",
        Some(MemberRole::Observer) | None => "Observer",
    };
    let entry = |id: ServerId, role: &str, lag| SyncedServer { id: id.0, role: role.to_owned(), lag };
    let learners = zab.peers.iter().filter(|learner| learner.synced);
    let learners = learners.map(|learner| entry(learner.id, role_of(learner.id), learner.lag));
    std::iter::once(entry(report.id, "Leader", 0)).chain(learners).collect()
}

fn lineage_report(lineage: Lineage) -> LineageReport {
    let branch = lineage.branch();
    LineageReport {
        id: lineage.id.to_string(),
        predecessor: branch.and_then(|branch| branch.predecessor).map(|id| id.to_string()),
        branch_zxid: branch.map(|branch| branch.zxid.to_string()),
        recovery_epoch: matches!(lineage.origin, Origin::Recovery(_)).then_some(lineage.epoch.0),
    }
}

fn refused(member: &RefusedMember) -> RefusedServer {
    RefusedServer {
        id: member.id.0,
        accepted_epoch: member.accepted.0,
        epoch: member.reported.map(|(epoch, _)| epoch.0),
        last_zxid: member.reported.map(|(_, last)| last.to_string()),
    }
}

fn peer_reports(report: &StatusReport, resolver: &Resolver) -> Vec<PeerReport> {
    let peer_report = |PeerStatus { id, outage, .. }: &PeerStatus| PeerReport {
        id: id.0,
        reachable: outage.is_none(),
        away_seconds: outage.as_ref().map(|outage| outage.span.0 / 1000),
        reason: outage.as_ref().map(|outage| outage.reason.clone()),
        dns_failure: report.dns_failure(*id, resolver),
    };
    report.peers.iter().map(peer_report).collect()
}

/// Returns `None` unless this server follows another ensemble, or has followed one.
fn source_report(report: &StatusReport) -> Option<SourceReport> {
    let Some(standby) = &report.replica.zab.standby else {
        let OldEnsemble { clients, leaders, uncounted } = report.source.old_ensemble.clone()?;
        return Some(SourceReport { clients: Some(clients), leaders, uncounted, ..SourceReport::default() });
    };

    // The most specific reason wins. The errors of single connections are shown only if there is none.
    let obstacle = report.source.obstacle.as_ref().filter(|_| !standby.is_connected);
    let (code, errors) = match (report.waiting(), report.refusal(), obstacle) {
        (Some(reason), ..) => (reason.kind, vec![reason.explanation.to_string()]),
        (_, Some(reason), _) => (ReasonCode::WeakerAuth, vec![reason.to_string()]),
        (.., Some(reason)) => (ReasonCode::SourceLost, vec![reason.to_string()]),
        (None, None, None) => (ReasonCode::SourceLost, report.source_errors.clone()),
    };
    Some(SourceReport {
        is_connected: standby.is_connected,
        lag: standby.lag,
        age_seconds: standby.age.map(|age| age.0 / 1000),
        reason_code: if errors.is_empty() { None } else { Some(code) },
        errors,
        differences: report.source.all_differences(),
        ..SourceReport::default()
    })
}

/// Returns `None` for a port without a certificate.
fn certificate_report((port, tls): (&str, &Arc<PortTls>)) -> Option<PortCertificate> {
    // The operator compares all of these with its own CA, which is not that of the followed ensemble.
    let days_left = tls.days_left().filter(|_| port != "source")?;
    let security = tls.security();
    let stores = security.tls.as_ref()?;
    Some(PortCertificate {
        ports: port.to_owned(),
        accepts: format!("{:?}", security.accepts),
        connects_with_tls: security.dials_tls,
        fingerprint: stores.fingerprint(),
        trusted: stores.trusted(),
        days_left,
        refused_files: tls.problem(),
    })
}
