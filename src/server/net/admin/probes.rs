//! The replies to `/readyz`, `/livez` and `/startupz`.

use hyper::StatusCode;

use super::health::Health;
use super::http::{AdminContext, text};
use super::http_body::HttpResponse;
use crate::net::client::port::ClientPort;
use crate::net::dial::human_duration;
use crate::net::peer_monitor::{Outage, PeerStatus};
use crate::report::conditions;
use crate::report::status_report::StatusReport;
use quorate_api::condition::{Condition, ConditionCode, ConditionLevel};
use quorate_base::DiskSpace;
use quorate_zab::WriteRoom;

/// Reply of `/readyz` on a pod that is in sync, but outside the membership.
const NO_VOTE: &str =
    "not a member: the leader adds this pod once it reaches its admin port, and once the other new pods run";
/// Reply of `/readyz` while the disk is too full for writes.
const NO_ROOM: &str = "ok for reads: the disk is nearly full, so writes are refused until space is freed\n";
/// Reply of `/readyz` while the disk is nearly full, and those of a quorum are not.
const QUORUM_HAS_ROOM: &str = "ok: the disk is nearly full, but writes go on while a quorum has space\n";
/// Reply of `/readyz` while the disk is too full for new sessions as well.
const NO_ROOM_FOR_SESSIONS: &str = "ok for reads in existing sessions: the disk is almost full, so writes and new sessions are \
                                    refused until space is freed\n";

/// Returns whether this member serves its role, and lists the unreachable members and its other conditions.
pub(super) async fn ready(context: &AdminContext) -> HttpResponse {
    let Some(clients) = context.health.clients() else { return probe(Err("server is starting".to_owned())) };
    let report = clients.server.loop_handle.status().await;
    let outages: String = report.iter().flat_map(|report| &report.peers).filter_map(unreachable).collect();
    let conditions = report
        .as_ref()
        .map_or_else(|| conditions::last(&clients), |report| conditions::current(report, &clients));
    let conditions: String = conditions.iter().filter_map(line).collect();
    let (status, first) = match is_ready(&context.health, &clients, report) {
        Ok((DiskSpace::Enough, _)) => (StatusCode::OK, "ok\n".to_owned()),
        Ok((_, WriteRoom::All)) => (StatusCode::OK, QUORUM_HAS_ROOM.to_owned()),
        // Still ready: a member that is removed from its service would not serve reads either.
        Ok((_, WriteRoom::Parents | WriteRoom::Locks | WriteRoom::Releases)) => {
            (StatusCode::OK, NO_ROOM.to_owned())
        }
        Ok((_, WriteRoom::Nothing)) => (StatusCode::OK, NO_ROOM_FOR_SESSIONS.to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    };
    text(status, first + &outages + &conditions)
}

/// Returns the line of `/readyz` about a condition above a note. Unreachable members have their own.
fn line(condition: &Condition) -> Option<String> {
    let is_shown = condition.level > ConditionLevel::Note && condition.code != ConditionCode::PeerUnreachable;
    is_shown.then(|| format!("{}: {condition}\n", condition.code))
}

/// Returns the line of `/readyz` about a member, or `None` if it is reachable.
fn unreachable(peer: &PeerStatus) -> Option<String> {
    let Outage { span, reason, .. } = peer.outage.as_ref()?;
    Some(format!("server {} unreachable for {}: {reason}\n", peer.id, human_duration(span.as_duration())))
}

fn is_ready(
    health: &Health,
    clients: &ClientPort,
    report: Option<StatusReport>,
) -> Result<(DiskSpace, WriteRoom), String> {
    let report = report.ok_or("event loop is not responding")?;
    let no_vote = || health.lacks_vote(report.id, &report.replica.ensemble).then(|| NO_VOTE.to_owned());
    report
        .outage(clients)
        .or_else(no_vote)
        .map_or(Ok((report.replica.disk_space, report.replica.disk_room)), Err)
}

pub(super) fn probe(outcome: Result<(), String>) -> HttpResponse {
    match outcome {
        Ok(()) => text(StatusCode::OK, "ok\n".to_owned()),
        Err(reason) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}
