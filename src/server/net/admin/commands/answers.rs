//! The replies to the commands, field by field.
//!
//! Invariants:
//! * session ids are decimal numbers here, unlike in the replies to four-letter words.
//!
//! See also: choosing the command, and the status code (`commands`).

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::{Map, Value, json};

use super::parameter;
use crate::handle::ServerHandle;
use crate::net::client::connection_lists::{self, ConnectionInfo, Detail};
use crate::net::client::connection_stats::ConnectionKind;
use crate::net::client::four_letter::config::FourLetterConfig;
use crate::net::client::port::ClientPort;
use crate::net::quorum::link_stats::LinkStats;
use crate::report::environment::{self, VERSION};
use crate::report::fence::{Audience, SessionIds};
use crate::report::metrics;
use crate::report::status_report::{Expiries, StatusReport};
use quorate_base::{Address, EnsembleConfig, Member, MemberRole, Now, SessionId};
use quorate_core::watch::list::WatchSummary;
use quorate_zab::LearnerProgress;
use quorate_zab::effects::ServerState;

/// The fields of a reply, or its error.
pub(super) type CommandResult = Result<Value, String>;

pub(super) fn environment() -> Value {
    environment::environment().into_iter().map(|(key, value)| (key.to_owned(), json!(value))).collect()
}

/// Returns the configuration as the Java properties that ZooKeeper derives from it.
pub(super) fn properties(written: &[(String, String)]) -> Value {
    written.iter().map(|(key, value)| (format!("zookeeper.{key}"), json!(value))).collect()
}

pub(super) fn initial_configuration(report: &StatusReport, written: &[(String, String)]) -> Value {
    let text: String = written.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
    // ZooKeeper has this only on a standalone server.
    let is_alone = report.status() == ServerState::Standalone;
    json!({"initial_configuration": is_alone.then_some(text)})
}

pub(super) fn set_trace_mask(server: &ServerHandle, query: Option<&str>) -> CommandResult {
    let usage = "setTraceMask requires long traceMask argument";
    let mask = parameter(query, "traceMask").ok_or(usage)?;
    let number: i64 = mask.parse().map_err(|_| format!("{usage}, got {mask}"))?;
    server.trace_mask.store(number, Relaxed);
    Ok(json!({"tracemask": number}))
}

fn connection(connection: &ConnectionInfo, detail: Detail, ids: SessionIds) -> Value {
    let activity = &connection.activity;
    let mut fields = json!({
        "remote_socket_address": connection.from.to_string(),
        "interest_ops": connection.interest(),
        "outstanding_requests": connection.queued,
        "packets_received": connection.received,
        "packets_sent": connection.sent,
    });
    if detail == Detail::Brief {
        return fields;
    }

    // Before the first reply, the last xid and zxid are -1 with a session, and 0 without one.
    let (latest, session) = (activity.latest, activity.session());
    let (timeout, unset) = match activity.kind {
        ConnectionKind::Session(granted) => (granted.timeout.0, -1),
        ConnectionKind::New | ConnectionKind::Word => (0, 0),
    };
    for (key, value) in [
        ("session_id", json!(session.map_or(0, |session| ids.number(session)))),
        ("last_operation", json!(session.map(|_| activity.operation()))),
        ("established", json!(connection.since.wall_ms)),
        ("session_timeout", json!(timeout)),
        ("last_cxid", json!(latest.map_or(unset, |latest| latest.xid))),
        ("last_zxid", json!(latest.map_or(i64::from(unset), |latest| latest.zxid.0))),
        ("last_response_time", json!(activity.at.0)),
        ("last_latency", json!(activity.latency.last)),
        ("min_latency", json!(activity.latency.min)),
        ("avg_latency", json!(activity.latency.average())),
        ("max_latency", json!(activity.latency.max)),
    ] {
        fields[key] = value;
    }
    fields
}

pub(super) fn connections(clients: &ClientPort, detail: Detail, audience: Audience) -> Value {
    let ids = audience.session_ids(&clients.server.service);

    // ZooKeeper divides them by port, so TLS on a unified `clientPort` is in the first list.
    let (secure, standard): (Vec<_>, Vec<_>) =
        connection_lists::connections(clients).into_iter().partition(|info| info.is_on_secure_port);
    let list =
        |infos: Vec<ConnectionInfo>| Vec::from_iter(infos.iter().map(|info| connection(info, detail, ids)));
    json!({"connections": list(standard), "secure_connections": list(secure)})
}

pub(super) fn dirs(four_letter: &FourLetterConfig) -> Value {
    let [data, log] = four_letter.dir_sizes();
    json!({"datadir_size": data, "logdir_size": log})
}

pub(super) fn dump(clients: &ClientPort, expiries: Option<Expiries>, audience: Audience) -> CommandResult {
    let ids = audience.session_ids(&clients.server.service);
    let expiries = expiries.unwrap_or_default().into_iter();
    let expiries: Map<String, Value> =
        expiries.map(|(at, sessions)| (at.0.to_string(), numbers(sessions, ids))).collect();
    let ephemerals = connection_lists::ephemerals(clients, audience).map_err(|error| error.to_string())?;
    Ok(json!({
        "expiry_time_to_session_ids": expiries,
        "session_id_to_ephemeral_paths": paths_by_session(ephemerals, ids),
    }))
}

pub(super) fn numbers(sessions: impl IntoIterator<Item = SessionId>, ids: SessionIds) -> Value {
    sessions.into_iter().map(|session| ids.number(session)).collect()
}

/// Returns an object with the paths of each session. Hidden sessions share one key, which has the paths of all.
fn paths_by_session(listed: BTreeMap<SessionId, Vec<impl ToString>>, ids: SessionIds) -> Value {
    let mut object: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (session, paths) in listed {
        object
            .entry(ids.number(session).to_string())
            .or_default()
            .extend(paths.iter().map(ToString::to_string));
    }
    json!(object)
}

pub(super) fn hash(report: &StatusReport) -> Value {
    let digests = report.digests.iter();
    let digests: Vec<Value> = digests
        .map(|(zxid, digest)| json!({"zxid": zxid.0, "digest": *digest as i64, "digest_version": 2}))
        .collect();
    json!({ "digests": digests })
}

pub(super) fn last_snapshot(four_letter: &FourLetterConfig) -> Value {
    let (zxid, seconds) = four_letter.last_snapshot().unwrap_or((-1, 0));
    json!({"zxid": format!("{zxid:x}"), "timestamp": seconds})
}

pub(super) fn leader(report: &StatusReport) -> CommandResult {
    if report.status() == ServerState::Standalone {
        return Err("server is not initialized".to_owned());
    }
    let Some(leader) = report.leader() else { return Err("there is no leader".to_owned()) };
    let hosts = report.replica.ensemble.members.get(&leader).map(|member| member.hosts().join("|"));
    Ok(json!({
        "is_leader": leader == report.id,
        "leader_id": leader.0,
        "leader_ip": hosts.unwrap_or_default(),
    }))
}

pub(super) fn monitor(report: &StatusReport, clients: &ClientPort) -> Value {
    let mut object =
        metrics::format::to_object(&metrics::of_server(report, &connection_lists::figures(clients)));
    object.insert("version".to_owned(), json!(VERSION));
    object.insert("server_state".to_owned(), json!(report.mode()));
    if let Some(phase) = report.phase() {
        object.insert("peer_state".to_owned(), json!(phase));
    }
    if let Some(master) = report.observer_master() {
        object.insert("observer_master_id".to_owned(), json!(master.0));
    }
    Value::Object(object)
}

/// Returns the observers of a leader or an observer master, each with the traffic of its link.
fn links_of_observers(report: &StatusReport) -> impl Iterator<Item = (&LearnerProgress, &LinkStats)> {
    report.learners().filter(|(learner, _)| !learner.votes)
}

pub(super) fn observers(report: &StatusReport, now: Now) -> Value {
    let synced = links_of_observers(report).filter(|(learner, _)| learner.synced).count();
    let observer = |(learner, traffic): (&LearnerProgress, &LinkStats)| {
        let address = traffic.from.map_or("<null>".to_owned(), |address| format!("/{address}")); // as Java prints them
        let age = i64::try_from(traffic.age().as_millis()).unwrap_or(i64::MAX);
        json!({
            "remote_socket_address": address,
            "sid": learner.id.0,
            "established": now.wall_ms.saturating_sub(age),
            "queued_packets": traffic.queued(),
            "queued_packets_size": traffic.queued_bytes(),
            "packets_received": traffic.received.count(),
            "packets_sent": traffic.sent.count(),
            "requests": traffic.requests.count(),
            "last_zxid": traffic.last_zxid().0,
        })
    };
    let list: Vec<Value> = links_of_observers(report).map(observer).collect();
    json!({"synced_observers": synced, "observers": list})
}

pub(super) fn reset_observers(report: &StatusReport) -> Value {
    links_of_observers(report).for_each(|(_, traffic)| traffic.reset());
    json!({})
}

fn sizes([last, min, max]: [i64; 3]) -> Value {
    json!({"last_buffer_size": last, "min_buffer_size": min, "max_buffer_size": max})
}

pub(super) fn server_stats(report: &StatusReport, clients: &ClientPort) -> Value {
    let server = &clients.server;
    let stats = &server.stats;
    let [data, log] = server.four_letter.dir_sizes();
    let (remote, local) = connection_lists::plain_counts(clients);
    let responses = sizes(stats.response_sizes.all());

    let mut info = json!({
        "version": VERSION,
        "read_only": report.replica.is_read_only,
        "server_stats": {
            "packets_sent": stats.packets_sent.count(),
            "packets_received": stats.packets_received.count(),
            "fsync_threshold_exceed_count": stats.syncs_slow.count(),
            "client_response_stats": responses,
            "provider_null": false,
            "server_state": report.mode(),
            "outstanding_requests": report.replica.request_count,
            "min_latency": stats.latency.min(),
            "avg_latency": (stats.latency.average() * 10_000.0).round() / 10_000.0,
            "max_latency": stats.latency.max(),
            "data_dir_size": data,
            "log_dir_size": log,
            "last_processed_zxid": report.replica.last_processed.0,
            "num_alive_client_connections": clients.count(),
            "uptime": report.status_age.0,
            "auth_failed_count": server.service.meters.auth_failures.count(),
            "non_mtlsremote_conn_count": remote,
            "non_mtlslocal_conn_count": local,
        },
        "client_response": sizes(stats.response_sizes.all()),
        "node_count": report.node_count(),
    });

    if let ServerState::Leading(_) = report.status() {
        info["proposal_stats"] = sizes(stats.proposal_sizes.all());
    }
    info
}

pub(super) fn stats(report: &StatusReport, clients: &ClientPort) -> Value {
    let (mut stats, mut connections) =
        (server_stats(report, clients), connections(clients, Detail::Brief, Audience::Everybody));
    for list in ["connections", "secure_connections"] {
        stats[list] = connections[list].take();
    }
    stats
}

fn client_address(member: &Member) -> String {
    let address = member.client.as_ref();
    address.map_or(String::new(), |address| format!("{}:{}", address.host, address.port))
}

pub(super) fn voting_view(report: &StatusReport) -> Value {
    let voters =
        report.replica.ensemble.members.iter().filter(|(_, member)| member.role == MemberRole::Participant);
    let voters: Map<String, Value> = voters
        .map(|(id, member)| {
            let view = json!({
                "server_addresses": texts(&member.quorum()),
                "election_addresses": texts(&member.election()),
                "client_address": client_address(member),
                "learner_type": "participant",
            });
            (id.0.to_string(), view)
        })
        .collect();
    json!({ "current_config": voters })
}

pub(super) fn watch_summary(server: &ServerHandle) -> Value {
    let WatchSummary { connections, paths, watches } = server.service.watches.summary();
    json!({"num_connections": connections, "num_paths": paths, "num_total_watches": watches})
}

pub(super) fn watches(clients: &ClientPort, audience: Audience) -> CommandResult {
    let listed =
        connection_lists::watched_by_session(clients, audience).map_err(|error| error.to_string())?;
    let ids = audience.session_ids(&clients.server.service);
    Ok(json!({ "session_id_to_watched_paths": paths_by_session(listed, ids) }))
}

pub(super) fn watches_by_path(clients: &ClientPort, audience: Audience) -> CommandResult {
    let listed = connection_lists::watched_by_path(clients, audience).map_err(|error| error.to_string())?;
    let ids = audience.session_ids(&clients.server.service);
    let listed: Map<String, Value> =
        listed.into_iter().map(|(path, sessions)| (path.to_string(), numbers(sessions, ids))).collect();
    Ok(json!({ "path_to_session_ids": listed }))
}

fn texts(addresses: &[Address]) -> Vec<String> {
    addresses.iter().map(Address::to_string).collect()
}

/// Returns the addresses of one port of a server, in the form of ZooKeeper's set of addresses. The server's own
/// addresses always count as reachable.
fn address_set(addresses: &[Address]) -> Value {
    let all = texts(addresses);
    let distinct = |part: fn(&Address) -> Value| {
        addresses.iter().map(part).fold(Vec::new(), |mut values, value| {
            if !values.contains(&value) {
                values.push(value);
            }
            values
        })
    };
    json!({
        "empty": all.is_empty(),
        "one": all.first(),
        "all_addresses": all,
        "all_reachable_addresses": all,
        "all_reachable_addresses_or_all": all,
        "reachable_address": all.first(),
        "reachable_or_one": all.first(),
        "wildcard_addresses": distinct(|address| json!(format!("{}:{}", any_like(&address.host), address.port))),
        "all_ports": distinct(|address| json!(address.port)),
        "all_host_strings": distinct(|address| json!(address.host)),
    })
}

/// Returns the wildcard address of the host's address family.
fn any_like(host: &str) -> &'static str {
    if host.contains(':') { "[::]" } else { "0.0.0.0" }
}

pub(super) fn zabstate(report: &StatusReport) -> Value {
    let phase = match report.status() {
        ServerState::Standalone => return json!({"voting": false, "zabstate": ""}),
        ServerState::Looking => "election",
        ServerState::Discovering => "discovery",
        ServerState::Joining(_) => "synchronization",
        ServerState::Leading(_) | ServerState::Following(..) | ServerState::Observing(..) => "broadcast",
    };

    // A server outside the membership has no addresses to show.
    let EnsembleConfig { members, .. } = &report.replica.ensemble;
    let Some(member) = members.get(&report.id) else {
        return json!({"voting": false, "zabstate": phase});
    };

    let zxid = report.replica.zab.last_logged;
    json!({
        "myid": report.id.0,
        "is_leader": matches!(report.status(), ServerState::Leading(_)),
        "quorum_address": address_set(&member.quorum()),
        "election_address": address_set(&member.election()),
        "client_address": client_address(member),
        "voting": member.role == MemberRole::Participant,
        "last_zxid": zxid.to_string(),
        "zab_epoch": zxid.0 >> 32,
        "zab_counter": zxid.0 & 0xffff_ffff,
        "zabstate": phase,
    })
}
