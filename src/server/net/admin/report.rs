//! The document of `GET /v1/member`: the state of one member, and its view of the others.
//!
//! In: the status of the event loop, certificates, the disk. Out: JSON, for the operator and for administrators.
//!
//! Invariants:
//! * a field keeps its name and meaning; new fields may be added.
//!
//! See also: serving it (`http`).

use std::sync::Arc;

use serde_json::{Value, json};

use super::http::AdminContext;
use crate::net::client::four_letter::date::compact;
use crate::net::client::port::ClientPort;
use crate::net::peer_monitor::PeerStatus;
use crate::net::status_report::StatusReport;
use crate::net::tls::PortTls;
use quorate_base::{MemberRole, ServerId};
use quorate_zab::RefusedMember;
use quorate_zab::effects::ServerState;

/// Returns an entry of `peers` in `GET /v1/member`.
fn peer_report(PeerStatus { id, outage }: &PeerStatus) -> Value {
    let outage = outage.as_ref();
    json!({
        "id": id.0,
        "reachable": outage.is_none(),
        "awaySeconds": outage.map(|outage| outage.span.0 / 1000),
        "reason": outage.map(|outage| &outage.reason),
    })
}

/// Returns an entry of `refused` in `GET /v1/member`. Epoch and zxid are null if the member has not voted for itself.
fn refused(member: &RefusedMember) -> Value {
    let (epoch, last) = member.reported.unzip();
    json!({
        "id": member.id.0,
        "acceptedEpoch": member.accepted.0,
        "epoch": epoch.map(|epoch| epoch.0),
        "lastZxid": last.map(|last| last.to_string()),
    })
}

/// Returns the document of `GET /v1/member`.
pub fn member_report(context: &AdminContext, report: &StatusReport, clients: &ClientPort) -> Value {
    let (replica, zab) = (&report.replica, &report.replica.zab);
    let role = match zab.status {
        ServerState::Leading(_) | ServerState::Standalone => "Leader",
        ServerState::Following(..) => "Follower",
        ServerState::Observing(..) => "Observer",
        ServerState::Looking | ServerState::Discovering | ServerState::Joining(_) => "Looking",
    };
    let epoch = match zab.status {
        ServerState::Leading(epoch) | ServerState::Following(_, epoch) | ServerState::Observing(_, epoch) => {
            epoch
        }
        ServerState::Looking
        | ServerState::Discovering
        | ServerState::Joining(_)
        | ServerState::Standalone => zab.epochs.current,
    };
    let refused_by =
        zab.refusal.map(|refusal| json!({"leaderId": refusal.leader.0, "epoch": refusal.epoch.0}));
    let disk = context.disk.get();
    let has_leader = zab.status.is_serving();
    json!({
        "apiVersion": 1,
        "ensembleId": disk.map(|disk| &disk.ensemble_id),
        "incarnation": disk.map(|disk| &disk.incarnation),
        "startMode": disk.map_or("Plain", |disk| disk.start_mode),
        "id": report.id.0,
        "role": role,
        "serving": has_leader,
        "draining": clients.is_draining(),
        "leaderId": report.leader().filter(|_| has_leader).map(|leader| leader.0),
        "epoch": epoch.0,
        "acceptedEpoch": zab.epochs.accepted.0,
        "leaderSinceSeconds": has_leader.then_some(report.status_age.0 / 1000),
        "lastZxid": zab.last_logged.to_string(),
        "lastTxnTime": replica.last_txn_ms.map(compact).unwrap_or_default(),
        "restored": disk.and_then(|disk| disk.restored.as_ref()),
        "appliedZxid": replica.zxid.to_string(),
        "config": {
            "version": replica.ensemble.version.to_string(),
            "content": replica.ensemble.lines().join("\n"), "source": format!("{:?}", replica.membership_source),
        },
        "pendingConfigVersion": replica.ensemble_proposed.as_ref().map(|ensemble| ensemble.version.to_string()),
        "synced": synced(report),
        "refusedBy": refused_by,
        "refused": zab.refused.iter().map(refused).collect::<Vec<_>>(),
        "peers": report.peers.iter().map(peer_report).collect::<Vec<_>>(),
        "disk": {
            "room": format!("{:?}", replica.disk_space),
            "complete": zab.has_vote,
            "missingVoters": zab.missing.iter().map(|id| id.0).collect::<Vec<_>>(),
            "freeBytes": clients.context.stats.disk_free.value(),
            "reserveBytes": clients.context.stats.disk_reserve.value(),
        },
        "certificates": context.tls.each().into_iter().filter_map(certificate_report).collect::<Vec<_>>(),
        "source": source_report(report),
        "pendingSyncs": zab.pending_syncs,
        "connections": clients.count(),
        "version": env!("CARGO_PKG_VERSION"),
        "uptimeSeconds": context.health.uptime().0 / 1000,
    })
}

/// Returns `synced` in `GET /v1/member`: a leader and the learners that are in sync with it. Empty on other servers.
fn synced(report: &StatusReport) -> Vec<Value> {
    let (ensemble, zab) = (&report.replica.ensemble, &report.replica.zab);
    if !matches!(zab.status, ServerState::Leading(_) | ServerState::Standalone) {
        return Vec::new();
    }
    let role_of = |id: ServerId| match ensemble.members.get(&id).map(|member| member.role) {
        Some(MemberRole::Participant) => "Follower",
        Some(MemberRole::Observer) | None => "Observer",
    };
    let mut synced = vec![json!({"id": report.id.0, "role": "Leader", "lag": 0})];
    for learner in zab.peers.iter().filter(|learner| learner.synced) {
        synced.push(json!({"id": learner.id.0, "role": role_of(learner.id), "lag": learner.lag}));
    }
    synced
}

/// Returns `source` in `GET /v1/member`: null unless this server follows another ensemble, or has followed one.
fn source_report(report: &StatusReport) -> Option<Value> {
    let Some(standby) = report.replica.zab.standby else {
        return report.source.clients.map(|clients| json!({"clients": clients}));
    };
    let age_seconds = standby.age.map(|age| age.0 / 1000);
    Some(json!({
        "isConnected": standby.is_connected,
        "lag": standby.lag,
        "ageSeconds": age_seconds,
        "differences": report.source.differences,
        "errors": report.source_errors,
    }))
}

/// Returns an entry of `certificates` in `GET /v1/member`, or `None` for a port without a certificate.
fn certificate_report((port, tls): (&str, &Arc<PortTls>)) -> Option<Value> {
    // The operator compares all of these with its own CA, which is not that of the followed ensemble.
    let days_left = tls.days_left().filter(|_| port != "source")?;
    let security = tls.security();
    let stores = security.tls.as_ref()?;
    Some(json!({
        "ports": port,
        "accepts": format!("{:?}", security.accepts),
        "connectsWithTls": security.dials_tls,
        "fingerprint": stores.fingerprint(),
        "trusted": stores.trusted(),
        "daysLeft": days_left,
        "refusedFiles": tls.problem(),
    }))
}
