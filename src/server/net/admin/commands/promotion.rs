//! The commands about standbys: `standby` reports one, `promote` takes a step towards an ensemble of its own.
//!
//! Invariants:
//! * a server that has never followed another ensemble refuses both commands;
//! * a standby refuses every step that `quorate promote` would not send, as far as it can know.
//!
//! See also: what a promotion is (`zab::standby`), the order of the steps (`tools::promote`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use quorate_api::report::standby::{StandbyPhase, StandbyReport};
use serde_json::json;
use tokio::time::sleep;
use tracing::info;

use super::answers::{CommandResult, numbers};
use super::{HttpResponse, NOT_SERVING, parameter, refused, success};
use crate::config::{Config, ServerMode};
use crate::handle::ServerHandle;
use crate::net::client::port::ClientPort;
use crate::report::fence::Audience;
use crate::report::status_report::StatusReport;
use crate::source::probe::{SourceState, connect, in_parallel, source_membership, state_of, states_of};
use quorate_base::{Address, Member, ServerId, SessionId, Zxid};
use quorate_zab::{PromotionError, PromotionStep, StandbyStatus};

/// Maximum length of a promotion's id.
const ID_BYTES_MAX: usize = 64;
/// How long a step waits for its conditions, and the interval of their check. Reports of other standbys count for a
/// second, so they may be older than what the command has seen.
const CONDITIONS_WAIT: Duration = Duration::from_secs(2);
const CONDITIONS_INTERVAL: Duration = Duration::from_millis(50);
/// Interval of a check that queries the source.
const SOURCE_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the part of a standby's report that comes from its settings; `None` for standalone servers.
pub fn standby_settings(config: &Config) -> Option<StandbyReport> {
    let ServerMode::Ensemble(mode) = &config.mode else { return None };

    // For an exchange, the standbys and the source must be able to form one ensemble.
    let security = &config.security;
    let is_own_plain = !security.connects_with_tls && security.member_sasl.is_none();
    let has_same_security = security
        .source
        .as_ref()
        .is_none_or(|source| source.tls.is_none() && source.login.is_none() && is_own_plain);
    let no_exchange = if !config.changes.reconfig_enabled || mode.members.members.is_empty() {
        Some("the standbys have no reconfigEnabled=true, or no server.N lines")
    } else {
        (!has_same_security)
            .then_some("the quorum TLS or SASL settings of the standbys differ from the source's")
    };

    Some(StandbyReport {
        future_members: mode.members.lines(),
        future_voters: mode.members.voters().map(|member| member.id.0).collect(),
        client_port: config.client.as_ref().map(|client| client.port),
        secure_client_port: security.secure_client.as_ref().map(|client| client.port),
        source_clients: config.source_clients.iter().map(Address::to_string).collect(),
        skips_acls: config.access.skip_acl,
        requires_digest: config.access.required_schemes.iter().any(|scheme| scheme == "digest"),
        no_exchange: no_exchange.map(str::to_owned),
        ..StandbyReport::default()
    })
}

/// Returns the state of a standby: its last txn, and all sessions of the source. Those of its own clients are listed
/// apart.
pub(super) fn standby(
    settings: Option<&StandbyReport>,
    report: &StatusReport,
    audience: Audience,
    clients: &ClientPort,
) -> CommandResult {
    let (zab, standby) = (&report.replica.zab, report.replica.zab.standby.as_ref());
    let settings = settings.filter(|_| standby.is_some() || zab.is_promoted);
    let settings = settings.cloned().ok_or(PromotionError::NoStandby.to_string())?;

    let mut reply = json!(StandbyReport {
        id: report.id.0,
        phase: match standby {
            Some(standby) if standby.has_joined => StandbyPhase::Joined,
            Some(_) => StandbyPhase::Following,
            None => StandbyPhase::Promoted,
        },
        has_left: zab.has_left_source,
        is_connected: standby.is_some_and(|standby| standby.is_connected),
        is_serving: report.is_serving(),
        reason: report.outage(clients),
        is_complete: zab.disk.condition.is_complete(),
        last_zxid: zab.last_logged.0,
        last_proposed: standby.map_or(0, |standby| standby.last_proposed.0),
        age_ms: standby.and_then(|standby| standby.age).map(|age| age.0),
        differences: report.source.all_differences(),
        ..settings
    });

    // The sets of the report would have all hidden sessions as one.
    let (ids, (connected, elsewhere)) = (audience.session_ids(&clients.server.service), sessions(clients));
    reply["sessions_here"] = numbers(connected, ids);
    reply["sessions_elsewhere"] = numbers(elsewhere, ids);
    Ok(reply)
}

/// Returns the sessions that are connected to this server, and all others.
fn sessions(clients: &ClientPort) -> (BTreeSet<SessionId>, Vec<SessionId>) {
    let activities = clients.entries().into_iter().map(|(_, entry)| entry.connection_stats.activity());
    let connected: BTreeSet<SessionId> = activities.filter_map(|activity| activity.session()).collect();
    let is_elsewhere = |session: &SessionId| !connected.contains(session);
    let elsewhere = clients
        .server
        .service
        .tree
        .read(|tree| tree.sessions().keys().copied().filter(is_elsewhere).collect());
    (connected, elsewhere)
}

/// Announces the promotion `?id=ID`, joins the source with `?join=true` and undoes that with `?join=false`, or promotes
/// this standby at once with `?force=true`. `&abandon=true` ignores the source's clients. `?check=STEP` only checks the
/// conditions.
pub(super) async fn promote(query: Option<&str>, clients: &ClientPort) -> HttpResponse {
    let name = "promote";
    let is_valid = |id: &&str| {
        (1..=ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };

    // Exactly one parameter selects the step.
    let [id, join, force, check] = ["id", "join", "force", "check"].map(|key| parameter(query, key));
    let (step, logged) = match (id.filter(is_valid), join, force, check) {
        // The id is not logged, since others could promote the standby with it.
        (Some(id), None, None, None) => (PromotionStep::Announce(id.to_owned()), "announce"),
        (None, None, None, Some("announce")) => (PromotionStep::Announce(String::new()), "announce"),
        (None, Some("true"), None, None) | (None, None, None, Some("join")) => (PromotionStep::Join, "join"),
        (None, Some("false"), None, None) => (PromotionStep::Follow, "follow"),
        (None, None, Some("true"), None) | (None, None, None, Some("force")) => {
            (PromotionStep::Force, "force")
        }
        (_, _, _, _) => {
            let error =
                "expected ?id=ID, of letters and digits, ?join=true, ?join=false, ?force=true or ?check=STEP";
            return refused(StatusCode::BAD_REQUEST, name, error);
        }
    };

    // First the conditions among the standbys, then those at the source.
    let mut checked = wait_for_conditions(&step, clients).await;
    if checked.is_ok() {
        let abandons_clients = parameter(query, "abandon") == Some("true");
        checked = match step {
            PromotionStep::Announce(_) if !abandons_clients => wait_for_source_clients(clients).await,
            PromotionStep::Force if !abandons_clients => check_source_is_lost(&clients.server).await,
            PromotionStep::Join => check_election_ports(&clients.server).await,
            PromotionStep::Announce(_) | PromotionStep::Force | PromotionStep::Follow => Ok(()),
        };
    }
    if let Err(error) = checked {
        return refused(StatusCode::CONFLICT, name, &error);
    }

    // `?check=STEP` is a dry run.
    if check.is_some() {
        return success(name, json!({}));
    }

    info!(step = logged, "step of a promotion requested");
    match clients.server.loop_handle.promote(step).await {
        Some(Ok(_)) => success(name, json!({})),
        Some(Err(error)) => refused(StatusCode::CONFLICT, name, &error),
        None => refused(StatusCode::OK, name, NOT_SERVING),
    }
}

async fn wait_for_conditions(step: &PromotionStep, clients: &ClientPort) -> Result<(), String> {
    let deadline = Instant::now() + CONDITIONS_WAIT;
    loop {
        let report = clients.server.loop_handle.status().await.ok_or(NOT_SERVING)?;
        let standby = report.replica.zab.standby.as_ref().ok_or(PromotionError::NoStandby.to_string())?;
        let checked = match step {
            PromotionStep::Announce(_) => check_in_sync(&report, clients),
            PromotionStep::Join if !standby.has_joined => check_in_sync(&report, clients),
            PromotionStep::Join | PromotionStep::Follow => Ok(()),
            PromotionStep::Force => check_force(&report, standby),
        };
        if checked.is_ok() || Instant::now() >= deadline {
            return checked;
        }
        sleep(CONDITIONS_INTERVAL).await;
    }
}

fn check_in_sync(report: &StatusReport, clients: &ClientPort) -> Result<(), String> {
    match report.outage(clients) {
        Some(reason) if !report.is_serving() => Err(reason),
        Some(_) | None => check_complete(report),
    }
}

fn check_complete(report: &StatusReport) -> Result<(), String> {
    match report.replica.zab.disk.condition {
        condition if condition.is_complete() => Ok(()),
        condition => Err(format!("this standby's disk is not complete (condition: {})", condition.name())),
    }
}

/// Checks that no standby reaches the source, and that a majority of them has complete disks.
fn check_force(report: &StatusReport, standby: &StandbyStatus) -> Result<(), String> {
    if standby.is_connected || standby.has_following_peer {
        let which = if standby.is_connected { "this" } else { "another" };
        return Err(format!(
            "{which} standby is still connected to the followed ensemble: promote without --force"
        ));
    }

    if report.replica.zab.last_logged <= Zxid::ZERO {
        return Err(PromotionError::NoData.to_string());
    }
    check_complete(report)?;

    // A txn reaches clients only once a majority of standbys has it. So a majority of complete disks has every such txn.
    let reachable = report.peers.iter().filter(|peer| peer.outage.is_none()).map(|peer| peer.id);
    let complete: BTreeSet<ServerId> =
        reachable.filter(|id| !standby.partial_peers.contains(id)).chain([report.id]).collect();
    if !standby.members.members.is_empty() && !standby.members.is_quorum(&complete) {
        return Err(
            "this standby does not reach the election ports of a majority of standbys with complete disks"
                .to_owned(),
        );
    }
    Ok(())
}

/// Waits until the source has no client with a session. A standby cannot see whether a session is at another standby,
/// and the source counts probes as connections, too. So only both signs together count.
async fn wait_for_source_clients(clients: &ClientPort) -> Result<(), String> {
    let deadline = Instant::now() + CONDITIONS_WAIT;
    while !sessions(clients).1.is_empty() {
        let Some(address) = source_with_clients(&clients.server).await else { break };
        if Instant::now() >= deadline {
            return Err(format!(
                "the followed ensemble still has clients at {address}: move them, or add --abandon-clients"
            ));
        }
        sleep(SOURCE_INTERVAL).await;
    }
    Ok(())
}

/// Returns a server of the source that has connections besides that of this query.
async fn source_with_clients(server: &ServerHandle) -> Option<Address> {
    // Servers with connections are queried again, one by one: several addresses may lead to one server, which would
    // count the parallel queries as clients.
    for (address, state) in states_of(&server.resolver, &server.four_letter.source_clients()).await {
        if state.has_clients() && state_of(&server.resolver, &address).await.has_clients() {
            return Some(address);
        }
    }
    None
}

/// Checks that this standby reaches an election port of the source, which it needs only once it has joined.
async fn check_election_ports(server: &ServerHandle) -> Result<(), String> {
    let ports: Vec<Address> = source_membership(server).voters().flat_map(Member::election).collect();
    let reached = in_parallel(&server.resolver, &ports, |resolver, address| async move {
        connect(&resolver, &address).await.is_some()
    })
    .await;
    match ports.first() {
        Some(port) if !reached.contains(&true) => {
            Err(format!("this standby reaches no election port of the followed ensemble, such as {port}"))
        }
        Some(_) | None => Ok(()),
    }
}

async fn check_source_is_lost(server: &ServerHandle) -> Result<(), String> {
    let states = states_of(&server.resolver, &server.four_letter.source_clients()).await;
    for (address, state) in states {
        let activity = match state {
            SourceState::Serving(_) => "serves",
            SourceState::Closing => "accepts connections, perhaps only with TLS,",
            SourceState::Electing | SourceState::Absent => continue,
        };
        return Err(format!(
            "the followed ensemble still {activity} at {address}: stop it, or add --abandon-clients"
        ));
    }
    Ok(())
}
