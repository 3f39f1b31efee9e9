//! The commands about standbys: `standby` reports one, `promote` takes a step towards an ensemble of its own.
//!
//! In: requests of `quorate promote`. Out: the sessions that are known here, and a step of the promotion.
//!
//! Invariants:
//! * a server that has never followed another ensemble refuses both commands.
//!
//! See also: what a promotion is (`zab::standby`), the order of the steps (`admin::promote`).

use std::collections::BTreeSet;

use hyper::StatusCode;
use quorate_admin::report::{StandbyPhase, StandbyReport};
use serde_json::{Value, json};
use tracing::info;

use super::answers::CommandResult;
use super::{HttpResponse, NOT_SERVING, parameter, refused, success};
use crate::config::{Config, ServerMode};
use crate::net::client::port::ClientPort;
use crate::net::status_report::StatusReport;
use quorate_base::{Address, SessionId};
use quorate_zab::{PromotionError, PromotionStep};

/// Maximum length of a promotion's id.
const ID_BYTES_MAX: usize = 64;

/// Returns the part of a standby's report that comes from its settings; `None` for servers without a source.
pub fn standby_settings(config: &Config) -> Option<StandbyReport> {
    let (Some(_), ServerMode::Ensemble(mode)) = (&config.source, &config.mode) else { return None };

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
            .then_some("the standbys have other TLS or SASL among themselves than the followed servers")
    };

    Some(StandbyReport {
        future_members: mode.members.lines(),
        future_voters: mode.members.voters().map(|member| member.id.0).collect(),
        client_port: config.client.as_ref().map(|client| client.port),
        secure_client_port: security.secure_client.as_ref().map(|client| client.port),
        source_clients: config.source_clients.iter().map(Address::to_string).collect(),
        skips_acls: config.access.skip_acl,
        no_exchange: no_exchange.map(str::to_owned),
        ..StandbyReport::default()
    })
}

/// Returns the state of a standby: its last txn, and all sessions of the source. Those of its own clients are listed apart.
pub(super) fn standby(
    settings: Option<&StandbyReport>,
    report: &StatusReport,
    clients: &ClientPort,
) -> CommandResult {
    let settings = settings.cloned().ok_or(PromotionError::NoStandby.to_string())?;

    let activities = clients.entries().into_iter().map(|(_, entry)| entry.connection_stats.activity());
    let connected: BTreeSet<SessionId> = activities.filter_map(|activity| activity.session()).collect();
    let is_elsewhere = |session: &SessionId| !connected.contains(session);
    let elsewhere = clients
        .context
        .service
        .tree
        .read(|tree| tree.sessions().keys().copied().filter(is_elsewhere).collect::<Vec<SessionId>>());

    let zab = &report.replica.zab;
    Ok(json!(StandbyReport {
        id: report.id.0,
        phase: match zab.standby {
            Some(standby) if standby.has_joined => StandbyPhase::Joined,
            Some(_) => StandbyPhase::Following,
            None => StandbyPhase::Promoted,
        },
        is_connected: zab.standby.is_some_and(|standby| standby.is_connected),
        is_serving: report.status().is_serving(),
        is_whole: Some(zab.disk.condition.is_whole()),
        last_zxid: zab.last_logged.0,
        last_proposed: zab.standby.map_or(0, |standby| standby.last_proposed.0),
        age_ms: zab.standby.and_then(|standby| standby.age).map(|age| age.0),
        differences: report.source.differences.clone(),
        sessions_here: connected.iter().map(|session| session.0).collect(),
        sessions_elsewhere: elsewhere.iter().map(|session| session.0).collect(),
        ..settings
    }))
}

/// Announces the promotion `?id=ID`, joins the source with `?join=true` and undoes that with `?join=false`, or promotes this
/// standby at once with `?force=true`.
pub(super) async fn promote(query: Option<&str>, clients: &ClientPort) -> HttpResponse {
    let name = "promote";
    let is_valid = |id: &&str| {
        (1..=ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let (step, logged) = match (
        parameter(query, "id").filter(is_valid),
        parameter(query, "join"),
        parameter(query, "force"),
    ) {
        // The id is not logged, since others could promote the standby with it.
        (Some(id), None, None) => (PromotionStep::Announce(id.to_owned()), "announce"),
        (None, Some("true"), None) => (PromotionStep::Join, "join"),
        (None, Some("false"), None) => (PromotionStep::Follow, "follow"),
        (None, None, Some("true")) => (PromotionStep::Force, "force"),
        (_, _, _) => {
            let error = "expected ?id=ID, of letters and digits, ?join=true, ?join=false or ?force=true";
            return refused(StatusCode::BAD_REQUEST, name, error);
        }
    };
    info!(step = logged, "step of a promotion requested");
    match clients.context.loop_handle.promote(step).await {
        Some(Ok(_)) => success(name, Value::Object(serde_json::Map::new())),
        Some(Err(error)) => refused(StatusCode::CONFLICT, name, &error),
        None => refused(StatusCode::OK, name, NOT_SERVING),
    }
}
