//! Formats a survey as a table or as JSON.
//!
//! Invariants:
//! * `-` or `null` means an unknown value, and a line below the table lists disabled four-letter words;
//! * in JSON, zxids are hexadecimal strings, as in the shell.
//!
//! See also: the lags (`overview`), the quorum (`presence`), the lines below the table (`conditions`).

use std::collections::BTreeMap;

use quorate_api::condition::{ConditionCode, ConditionLevel};
use quorate_api::reason::ReasonCode;
use quorate_api::recovery::condition_name;
use quorate_api::report::ReachReport;
use quorate_base::{DiskCondition, MemberRole, ServerId};
use serde_json::{Value, json};

use super::conditions::comparison::problems;
use super::conditions::{corrected_reason, logins, next_step, of_ensemble, of_row};
use super::isolation::Isolation;
use super::overview::{EnsembleOverview, Row};
use super::presence::Presence;
use super::rotation::Rotation;
use quorate_api::date;
use quorate_api::server_info::{Role, ServerInfo, ServerReply, UnavailableReason};
use quorate_api::table;

const HEAD: [&str; 11] = [
    "ID",
    "ADDRESS",
    "ROLE",
    "VERSION",
    "EPOCH",
    "LAST ZXID",
    "LAG",
    "CONNECTIONS",
    "LINEAGE",
    "DISK",
    "STATE",
];
/// Number of digits of a history's id in the table.
const HISTORY_DIGITS: usize = 8;
/// The state of a member that has no quorum, while the others have one.
const CUT_OFF: &str = "cut off from the quorum";

/// Formats the table, and the state of the whole ensemble.
pub fn text(survey: &EnsembleOverview) -> String {
    let members = survey.rows.iter().map(|row| cells(row, survey.lag(row), state(survey, row)));
    let source = survey.source.iter().map(|row| {
        let state = row.answer.fault.as_ref().map_or("serves".to_owned(), ToString::to_string);
        cells(row, None, format!("source: {state}"))
    });
    let table =
        table(&std::iter::once(HEAD.map(str::to_owned)).chain(members).chain(source).collect::<Vec<_>>());

    let conditions = of_ensemble(survey);
    let lines = reach_line(survey)
        .into_iter()
        .chain(summary(survey))
        .chain(Isolation::of(survey).map(|isolation| isolation.summary()))
        .chain(Rotation::of(survey).into_iter().flat_map(|rotation| rotation.lines()))
        .chain(conditions.iter().map(ToString::to_string))
        .chain(notes(survey))
        .chain(next_step(survey, &conditions).map(|step| format!("next step: {step}")));
    format!("{table}\n{}", lines.map(|line| line + "\n").collect::<String>())
}

fn cells(row: &Row, lag: Option<u64>, state: String) -> [String; 11] {
    let info = &row.answer.info;
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let flaw = info.condition().filter(|condition| !condition.is_complete()).map(condition_name);
    let disk: Vec<String> = flaw.map(str::to_owned).into_iter().chain(disk(info)).collect();
    [
        or_dash(row.id.map(|id| id.to_string())),
        address(row),
        or_dash(info.role.map(|role| role.name().to_owned())),
        or_dash(info.version.clone()),
        or_dash(info.epoch.map(|epoch| epoch.to_string())),
        or_dash(info.zxid.map(|zxid| zxid.to_string())),
        or_dash(lag.map(|lag| lag.to_string())),
        or_dash(info.connections.map(|count| count.to_string())),
        or_dash(info.lineage().map(|id| id.chars().take(HISTORY_DIGITS).collect())),
        or_dash((!disk.is_empty()).then(|| disk.join(", "))),
        state,
    ]
}

/// Returns the address of a server; only its host if the port is unknown.
pub(super) fn address(row: &Row) -> String {
    let address = &row.answer.address;
    if address.port == 0 { address.host.clone() } else { address.to_string() }
}

/// Returns the free disk space, or else the used space.
pub fn disk(info: &ServerInfo) -> Option<String> {
    let free = info.disk_free_bytes.map(|bytes| format!("{} free", size(bytes)));
    free.or_else(|| info.disk_used_bytes.map(|bytes| format!("{} used", size(bytes))))
}

/// Formats bytes in the largest suitable unit, with one decimal below 10.
pub fn size(bytes: u64) -> String {
    let mut size = bytes as f64;
    let mut units = ["B", "KiB", "MiB", "GiB", "TiB"].into_iter();
    let mut unit = units.next().unwrap_or_default();
    for next in units {
        if size < 1024.0 {
            break;
        }
        (size, unit) = (size / 1024.0, next);
    }
    if size < 10.0 && unit != "B" { format!("{size:.1} {unit}") } else { format!("{size:.0} {unit}") }
}

/// Returns the problem of a server; `None` if there is none.
fn error(survey: &EnsembleOverview, row: &Row) -> Option<String> {
    if let Some(misfit) = survey.misfit(row) {
        return Some(misfit);
    }
    if row.answer.info.is_too_old() {
        return Some("runs, but its version is too old".to_owned());
    }
    if !row.answer.info.stall_conditions.is_empty() {
        return Some("runs, but hangs".to_owned());
    }
    let (info, fault) = (&row.answer.info, row.answer.fault.as_ref()?);
    if let Some(by) = info.report.as_ref().and_then(|report| report.refused_by.as_ref()) {
        return Some(format!(
            "stays out: leader {} refuses its lineage in epoch {}, see its log",
            by.leader_id, by.epoch
        ));
    }

    Some(match (survey.presence(row), fault) {
        (Presence::InSync, _) if row.closes_connections() => {
            "in sync, but closes connections from here".to_owned()
        }
        (Presence::InSync, _) => format!("in sync, but not reachable from here: {fault}"),
        (_, UnavailableReason::ReadsOnly) if survey.has_quorum() => format!("{CUT_OFF}, reads only"),
        (_, UnavailableReason::NoQuorum | UnavailableReason::Suspended) => match info.reason_code() {
            Some(ReasonCode::NoQuorum) if survey.has_quorum() => CUT_OFF.to_owned(),
            None | Some(ReasonCode::Joining) if survey.has_quorum() => "joining the quorum".to_owned(),
            None | Some(ReasonCode::Joining) => fault.to_string(),
            Some(code) => short_reason(row, code).to_owned(),
        },
        (_, _) => fault.to_string(),
    })
}

/// Returns why a server accepts no clients, in few words. Its conditions below the table say more.
fn short_reason(row: &Row, code: ReasonCode) -> &'static str {
    let info = &row.answer.info;
    match code {
        ReasonCode::Joining | ReasonCode::NoQuorum => "no quorum",
        ReasonCode::Paused => "paused",
        ReasonCode::Draining => "server is draining",
        ReasonCode::DiskFull => "disk full",
        ReasonCode::LeaseLapsed => "lease lapsed",
        ReasonCode::SourceLost => "standby without its source",
        ReasonCode::WeakerAuth => "weaker authentication than the source",
        ReasonCode::AwaitingPeers if row.is_standby() => "too few standbys follow",
        ReasonCode::AwaitingPeers => "waiting for the observers",
        ReasonCode::Blocked if !row.is_standby() && info.condition().is_some_and(|it| !it.is_complete()) => {
            "its disk is not complete, so it has no vote"
        }
        ReasonCode::Blocked => "cannot serve, see below",
    }
}

/// Returns the last column of the table.
pub fn state(survey: &EnsembleOverview, row: &Row) -> String {
    if let Some(error) = error(survey, row) {
        return error;
    }
    if row.id.is_none() && survey.ensemble.is_some() {
        return "serves, but is not a member".to_owned();
    }

    // A leader notices only after a timeout that it has lost its quorum.
    if row.leads() && !survey.has_quorum() && !survey.is_quorum_unknown() {
        return "still leads, but too few voters are up".to_owned();
    }

    // The leader refuses writes for all members.
    let refuses = |code: ConditionCode| {
        let others = survey.members().filter(|other| row.id.is_some() || std::ptr::eq(*other, row));
        others.flat_map(|other| of_row(survey, other)).any(|it| it.code == code)
    };
    let is_waiting = (of_row(survey, row).iter())
        .any(|it| it.code == ConditionCode::AuditQueueFull && it.level == ConditionLevel::Outage);
    match row.answer.info.disk_is_low {
        true if refuses(ConditionCode::WritesRefused) => "serves reads, disk nearly full, writes are refused",
        false if refuses(ConditionCode::WritesRefused) => "serves reads, writes are refused",
        _ if is_waiting => "serves reads, writes wait for the audit log",
        _ if refuses(ConditionCode::MemoryFull) => "serves, memory limit reached, growth is refused",
        true => "serves, disk nearly full",
        false => "serves",
    }
    .to_owned()
}

fn reach(row: &Row) -> Option<&ReachReport> {
    row.answer.info.report.as_ref()?.disk.reach.as_ref()
}

/// Returns the start of the longest history that `undo` can use, which needs a member that serves.
fn longest_reach(survey: &EnsembleOverview) -> Option<&ReachReport> {
    let reaches = survey.members().filter(|row| row.serves()).filter_map(reach);
    reaches.min_by_key(|reach| reach.time_ms.unwrap_or(i64::MAX)).filter(|_| survey.has_quorum())
}

fn reach_line(survey: &EnsembleOverview) -> Option<String> {
    let ReachReport { zxid, time_ms } = longest_reach(survey)?;
    Some(match time_ms {
        Some(time) => format!("undo reaches back to {} (zxid {zxid})", date::precise(*time)),
        None => format!("undo reaches back to zxid {zxid}"),
    })
}

/// Returns a line about the quorum; `None` for standalone servers.
pub fn summary(survey: &EnsembleOverview) -> Option<String> {
    summary_with(survey, |leader| format!(", {leader} leads"))
}

/// Like [`summary`], with the caller's words for the leader.
pub fn summary_with(survey: &EnsembleOverview, name_leader: impl Fn(ServerId) -> String) -> Option<String> {
    let Some(ensemble) = &survey.ensemble else {
        let is_alone = |row: &Row| row.is_standby() || row.answer.info.role == Some(Role::Standalone);
        let line = match survey.has_quorum() {
            _ if survey.rows.iter().any(is_alone) => return None,
            true => "quorum: these servers are serving; the membership is unknown, so there may be others",
            false if survey.is_quorum_unknown() => "quorum unknown: none of these servers can be asked",
            false => "no quorum found: none of these servers is serving",
        };
        return Some(line.to_owned());
    };

    let votes = |row: &&Row| row.id.and_then(|id| ensemble.role(id)) == Some(MemberRole::Participant);
    let voters = || survey.rows.iter().filter(votes).filter(|row| survey.misfit(row).is_none());
    let count = |wanted: Presence| voters().filter(|row| survey.presence(row) == wanted).count();
    let up = count(Presence::Serves) + count(Presence::InSync);
    let (running, all) = (up + count(Presence::Runs), ensemble.voters().count());

    Some(match (survey.has_quorum(), survey.reported_leader().and_then(|leader| leader.id)) {
        (_, None) if voters().any(Row::is_standby) => {
            format!("standbys: {running} of {all} running, {up} serving. They have no leader of their own")
        }
        (true, Some(leader)) => {
            // A member that has started without its peers serves, but has no vote.
            let is_apart =
                |row: &&Row| row.id != Some(leader) && row.answer.info.role == Some(Role::Standalone);
            let up =
                up - voters().filter(is_apart).filter(|row| survey.presence(row) == Presence::Serves).count();
            format!("quorum: {up} of {all} voters up{}", name_leader(leader))
        }
        (true, None) if voters().any(Row::claims_to_lead) => {
            format!("split: {up} of {all} voters serve, but not together")
        }
        (true, None) => {
            let reachable = voters().filter(|row| row.claims_to_serve()).count();
            format!("quorum: {reachable} of {all} voters reachable, but not the leader")
        }
        (false, _) if survey.is_quorum_unknown() => {
            format!("quorum unknown: {} of {all} voters cannot be asked", count(Presence::Unknown))
        }
        (false, _) => format!("no quorum: {running} of {all} voters running"),
    })
}

fn unknown_tls_keys(info: &ServerInfo) -> &[String] {
    info.report.as_ref().map_or(&[], |report| &report.unknown_tls_keys)
}

/// Returns the peers whose names a server cannot resolve, with the remedy.
fn dns_warning(info: &ServerInfo) -> Option<String> {
    let (peers, failures): (Vec<_>, Vec<_>) =
        info.report.as_ref()?.dns_failures().map(|(id, failure)| (format!("server {id}"), failure)).unzip();
    let message = &failures.first()?.message;
    Some(format!("cannot resolve the name of {} ({message}); check DNS", peers.join(", ")))
}

fn rejected_reload(info: &ServerInfo) -> Option<&String> {
    info.report.as_ref()?.rejected_reload.as_ref()
}

fn growth_warning(info: &ServerInfo) -> Option<&String> {
    info.report.as_ref()?.growth_warning.as_ref()
}

fn acl_warning(info: &ServerInfo) -> Option<&String> {
    info.report.as_ref()?.acl_warning.as_ref()
}

fn has_left_ensemble(info: &ServerInfo) -> bool {
    info.report.as_ref().is_some_and(|report| report.disk.left_ensemble)
}

/// Returns a line for each set of disabled four-letter words, with the servers whose disk space is unknown because of
/// them, and one if the membership is unknown for lack of an admin port.
pub fn notes(survey: &EnsembleOverview) -> Vec<String> {
    let mut missing: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for row in &survey.rows {
        let info = &row.answer.info;
        if disk(info).is_none() && !info.not_allowed.is_empty() {
            missing.entry(info.not_allowed.join(", ")).or_default().push(row.answer.address.to_string());
        }
    }
    let note = |(words, addresses): (String, Vec<String>)| {
        format!(
            "disk space unknown for {}: 4lw.commands.whitelist does not contain {words}",
            addresses.join(", ")
        )
    };

    let lacks_report = |row: &Row| {
        let info = &row.answer.info;
        info.is_quorate() && info.report.is_none() && info.role != Some(Role::Standalone)
    };
    let admin_port = (survey.ensemble.is_none() && survey.rows.iter().any(lacks_report)).then(|| {
        "no admin port has reported the membership: open that port, 8080 by default, or name it with --admin".to_owned()
    });
    missing.into_iter().map(note).chain(admin_port).collect()
}

/// Returns the survey as one JSON object.
pub fn json(survey: &EnsembleOverview) -> Value {
    let member = |row: &Row| {
        let info = &row.answer.info;
        let correct = |reason: &str| corrected_reason(survey, row).unwrap_or_else(|| reason.to_owned());
        json!({
            "id": row.id.map(|id| id.0),
            "address": address(row),
            "serves": row.serves(),
            "error": error(survey, row),
            "waiting": info.report.as_ref().and_then(|report| report.waiting.as_deref()).map(correct),
            "reason": info.reason().map(correct),
            "aclWarning": acl_warning(info),
            "dnsWarning": dns_warning(info),
            "growthWarning": growth_warning(info),
            "loginWarning": logins::warning(survey, row),
            "listenWarning": info.listen_warning(),
            "rejectedReload": rejected_reload(info),
            "history": info.lineage(),
            "role": info.role.map(Role::name),
            "version": info.version,
            "epoch": info.epoch.map(|epoch| epoch.0),
            "lastZxid": info.zxid.map(|zxid| zxid.to_string()),
            "lag": survey.lag(row),
            "connections": info.connections,
            "disk": {
                "condition": info.condition().map(DiskCondition::name),
                "freeBytes": info.disk_free_bytes,
                "usedBytes": info.disk_used_bytes,
                "setAsideBytes": info.set_aside_bytes.unwrap_or(0),
                "isNearlyFull": info.disk_is_low,
                "leftEnsemble": has_left_ensemble(info),
                "reach": reach(row),
            },
            "memory": info.report.as_ref().map(|report| report.memory),
            "notAllowed": info.not_allowed,
            "unknownTlsKeys": unknown_tls_keys(info),
        })
    };

    let source = |row: &Row| {
        let ServerReply { address, info, fault, .. } = &row.answer;
        json!({
            "address": address.to_string(),
            "error": fault.as_ref().map(ToString::to_string),
            "role": info.role.map(Role::name),
            "lastZxid": info.zxid.map(|zxid| zxid.to_string()),
        })
    };

    let conditions = of_ensemble(survey);
    let mut fields = json!({
        "healthy": survey.is_healthy(),
        "problems": problems(survey).into_iter().map(|problem| problem.condition.cause).collect::<Vec<_>>(),
        "nextStep": next_step(survey, &conditions).filter(|_| !survey.is_healthy()),
        "conditions": conditions,
        "source": survey.source.iter().map(source).collect::<Vec<_>>(),
        "reach": longest_reach(survey),
        "quorum": survey.has_quorum(),
        "leader": survey.reported_leader().and_then(|leader| leader.id).map(|id| id.0),
        "members": survey.rows.iter().map(member).collect::<Vec<_>>(),
    });
    if let Some(isolation) = Isolation::of(survey) {
        fields["isolation"] = isolation.to_json();
    }
    if let Some(rotation) = Rotation::of(survey) {
        fields["rotation"] = rotation.to_json();
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::overview::tests::survey;
    use quorate_api::report::RefusingLeader;

    #[test]
    fn status_table_columns_fit_their_content() {
        let mut survey = survey([Ok(0x1_0000_0002), Err(UnavailableReason::Refused), Ok(0x1_0000_0005)]);
        let info = &mut survey.rows[0].answer.info;
        info.version = Some("zookeeper 3.9.5".to_owned());
        info.not_allowed = vec!["conf"];
        let info = &mut survey.rows[2].answer.info;
        (info.connections, info.disk_free_bytes) = (Some(12), Some(77 << 30));
        info.set_aside_bytes = Some(3 << 20);
        let want = "\
ID  ADDRESS  ROLE      VERSION          EPOCH  LAST ZXID    LAG  CONNECTIONS  LINEAGE  DISK         STATE
1   a:2181   follower  zookeeper 3.9.5  -      0x100000002  3    -            -        -            serves
2   b:2181   -         -                -      -            -    -            -        -            connection refused
3   c:2181   leader    -                -      0x100000005  0    12           -        77 GiB free  serves

quorum: 2 of 3 voters up, 3 leads
warning MemberDown: server 2 at b:2181 is down: connection refused; start server 2 at b:2181, and read its log if \
it ends again. If it runs, check its machine and its network
note DataSetAside: c:2181: keeps 3.0 MiB of data that was set aside; see its log
disk space unknown for a:2181: 4lw.commands.whitelist does not contain conf
next step: start server 2 at b:2181, and read its log if it ends again. If it runs, check its machine and its network
";
        assert_eq!(text(&survey), want);
        let json = json(&survey);
        assert_eq!((&json["quorum"], &json["leader"]), (&true.into(), &3.into()));
        assert_eq!(
            (&json["members"][0]["lag"], &json["members"][0]["lastZxid"]),
            (&3.into(), &"0x100000002".into())
        );
        assert_eq!(json["members"][1]["error"], "connection refused");
    }

    #[test]
    fn leaderless_server_is_shown_as_joining_if_a_quorum_exists() {
        let state = |survey: &EnsembleOverview| state(survey, &survey.rows[0]);
        assert_eq!(state(&survey([Err(UnavailableReason::NoQuorum), Ok(1), Ok(1)])), "joining the quorum");
        assert_eq!(
            state(&survey([Err(UnavailableReason::NoQuorum), Err(UnavailableReason::Refused), Ok(1)])),
            "no quorum"
        );
        let mut refused = survey([Err(UnavailableReason::NoQuorum), Ok(1), Ok(1)]);
        refused.rows[0].answer.info.report.get_or_insert_default().refused_by =
            Some(RefusingLeader { leader_id: 3, epoch: 5 });
        assert_eq!(state(&refused), "stays out: leader 3 refuses its lineage in epoch 5, see its log");
    }

    #[test]
    fn leader_without_a_quorum_is_not_shown_as_serving() {
        let state = |others: UnavailableReason| {
            let survey = survey([Err(others.clone()), Err(others), Ok(1)]);
            state(&survey, &survey.rows[2])
        };
        assert_eq!(state(UnavailableReason::Refused), "still leads, but too few voters are up");
        assert_eq!(state(UnavailableReason::Silent), "serves", "perhaps only this machine cannot reach them");
    }

    #[test]
    fn reach_is_the_longest_of_the_serving_members() {
        let mut survey = survey([Err(UnavailableReason::NoQuorum), Ok(9), Ok(9)]);
        for (row, start) in survey.rows.iter_mut().zip([1, 3, 2]) {
            let reach = ReachReport { zxid: format!("{start:#x}"), time_ms: Some(start) };
            row.answer.info.report.get_or_insert_default().disk.reach = Some(reach);
        }
        assert!(text(&survey).contains("\nundo reaches back to 1970-01-01T00:00:00.002Z (zxid 0x2)\n"));
    }

    #[test]
    fn sizes_are_formatted_in_binary_units() {
        let sizes = [0, 1_023, 1_536, 10 << 20, 82_736_844_800, u64::MAX].map(size);
        assert_eq!(sizes, ["0 B", "1023 B", "1.5 KiB", "10 MiB", "77 GiB", "16777216 TiB"]);
    }
}
