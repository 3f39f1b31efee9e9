//! Formats a survey as a table or as JSON.
//!
//! In: an [`EnsembleOverview`]. Out: text, one JSON object.
//!
//! Invariants:
//! * `-` or `null` means an unknown value, and a line below the table lists disabled four-letter words;
//! * in JSON, zxids are hexadecimal strings, as in the shell.
//!
//! See also: the quorum and the lags (`overview`).

use std::collections::BTreeMap;

use quorate_base::MemberRole;
use serde_json::{Value, json};

use super::overview::{EnsembleOverview, Row};
use super::server_info::{Role, ServerInfo, UnavailableReason};
use crate::table;

const HEAD: [&str; 10] =
    ["ID", "ADDRESS", "ROLE", "VERSION", "EPOCH", "LAST ZXID", "LAG", "CONNECTIONS", "DISK", "STATE"];

/// Formats the table, and the state of the whole ensemble.
pub fn text(survey: &EnsembleOverview) -> String {
    let head = HEAD.map(str::to_owned);
    let lines: Vec<[String; 10]> =
        std::iter::once(head).chain(survey.rows.iter().map(|row| cells(survey, row))).collect();
    let table = table(&lines);
    let notes = remarks(survey).chain(notes(survey)).map(|note| format!("{note}\n"));
    format!("{table}\n{}{}", summary(survey), notes.collect::<String>())
}

fn cells(survey: &EnsembleOverview, row: &Row) -> [String; 10] {
    let info = &row.answer.info;
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    [
        or_dash(row.id.map(|id| id.to_string())),
        address(row),
        or_dash(info.role.map(|role| role.name().to_owned())),
        or_dash(info.version.clone()),
        or_dash(epoch(survey, row).map(|epoch| epoch.to_string())),
        or_dash(info.zxid.map(|zxid| zxid.to_string())),
        or_dash(survey.lag(row).map(|lag| lag.to_string())),
        or_dash(info.connections.map(|count| count.to_string())),
        or_dash(disk(info)),
        state(survey, row),
    ]
}

/// Returns the address of a server; only its host if the port is unknown.
fn address(row: &Row) -> String {
    let address = &row.answer.address;
    if address.port == 0 { address.host.clone() } else { address.to_string() }
}

/// Returns the current epoch of a member. Its last txn may be from an earlier one.
fn epoch(survey: &EnsembleOverview, row: &Row) -> Option<u32> {
    let own = row.answer.info.epoch?;
    let leaders = survey.leader().and_then(|leader| leader.answer.info.epoch).filter(|_| row.serves());
    Some(leaders.map_or(own, |leaders| leaders.max(own)).0)
}

/// Returns the free disk space, or else the used space.
pub fn disk(info: &ServerInfo) -> Option<String> {
    let free = info.disk_free_bytes.map(|bytes| format!("{} free", size(bytes)));
    free.or_else(|| info.disk_used_bytes.map(|bytes| format!("{} used", size(bytes))))
}

/// Formats bytes in the largest suitable unit, with one decimal below 10.
fn size(bytes: u64) -> String {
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
    let refused_by = row.answer.info.refused_by;
    match row.answer.fault.as_ref()? {
        UnavailableReason::NoQuorum if let Some((leader, epoch)) = refused_by => {
            Some(format!("stays out: leader {leader} refuses its history in epoch {epoch}, see its log"))
        }
        UnavailableReason::NoQuorum if survey.has_quorum() => Some("joining the quorum".to_owned()),
        fault => Some(fault.to_string()),
    }
}

fn state(survey: &EnsembleOverview, row: &Row) -> String {
    match error(survey, row) {
        Some(error) => error,
        None if row.answer.info.disk_is_low => "disk nearly full, refuses writes".to_owned(),
        None if row.id.is_none() && survey.ensemble.is_some() => "serves, but is not a member".to_owned(),
        None => "serves".to_owned(),
    }
}

/// Returns a line about the quorum; empty for standalone servers.
fn summary(survey: &EnsembleOverview) -> String {
    let Some(ensemble) = &survey.ensemble else {
        let is_alone = survey.rows.iter().any(|row| row.answer.info.role == Some(Role::Standalone));
        return match (is_alone, survey.has_quorum()) {
            (true, _) => String::new(),
            (false, true) => {
                "quorum: these servers are serving; the membership is unknown, so there may be others\n"
                    .to_owned()
            }
            (false, false) => {
                "no quorum found: none of these servers is serving; specify others with --server\n".to_owned()
            }
        };
    };
    let votes = |row: &&Row| row.id.and_then(|id| ensemble.role(id)) == Some(MemberRole::Participant);
    let serving = survey.rows.iter().filter(votes).filter(|row| row.serves()).count();
    let voters = format!("{serving} of {} voters", ensemble.voters().count());
    match (survey.has_quorum(), survey.leader().and_then(|leader| leader.id)) {
        (true, Some(leader)) => format!("quorum: {voters} up, {leader} leads\n"),
        (true, None) => format!("quorum: {voters} reachable, but not the leader\n"),
        (false, _) => format!("no quorum: {voters} up\n"),
    }
}

/// Returns a line for each server that waits for an administrator, and for each that keeps replaced data.
fn remarks(survey: &EnsembleOverview) -> impl Iterator<Item = String> {
    survey.rows.iter().flat_map(|row| {
        let info = &row.answer.info;
        let kept = info
            .set_aside_bytes
            .map(|bytes| format!("keeps {} of data that was set aside, see its log", size(bytes)));
        info.waiting.clone().into_iter().chain(kept).map(|text| format!("{}: {text}", address(row)))
    })
}

/// Returns a line for each set of disabled four-letter words, with the servers whose disk space is unknown because of
/// them.
fn notes(survey: &EnsembleOverview) -> Vec<String> {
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
    missing.into_iter().map(note).collect()
}

/// Returns the survey as one JSON object.
pub fn json(survey: &EnsembleOverview) -> Value {
    let member = |row: &Row| {
        let info = &row.answer.info;
        json!({
            "id": row.id.map(|id| id.0),
            "address": address(row),
            "serves": row.serves(),
            "error": error(survey, row),
            "waiting": info.waiting,
            "role": info.role.map(Role::name),
            "version": info.version,
            "epoch": epoch(survey, row),
            "lastZxid": info.zxid.map(|zxid| zxid.to_string()),
            "lag": survey.lag(row),
            "connections": info.connections,
            "disk": {
                "freeBytes": info.disk_free_bytes,
                "usedBytes": info.disk_used_bytes,
                "setAsideBytes": info.set_aside_bytes.unwrap_or(0),
                "isNearlyFull": info.disk_is_low,
            },
            "notAllowed": info.not_allowed,
        })
    };
    json!({
        "quorum": survey.has_quorum(),
        "leader": survey.leader().and_then(|leader| leader.id).map(|id| id.0),
        "members": survey.rows.iter().map(member).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::overview::tests::survey;
    use quorate_base::{Epoch, ServerId};

    #[test]
    fn columns_are_as_wide_as_what_stands_in_them() {
        let mut survey = survey([Ok(0x1_0000_0002), Err(UnavailableReason::Refused), Ok(0x1_0000_0005)]);
        let info = &mut survey.rows[0].answer.info;
        info.version = Some("zookeeper 3.9.5".to_owned());
        info.not_allowed = vec!["conf"];
        let info = &mut survey.rows[2].answer.info;
        (info.connections, info.disk_free_bytes) = (Some(12), Some(77 << 30));
        info.set_aside_bytes = Some(3 << 20);
        let want = "\
ID  ADDRESS  ROLE      VERSION          EPOCH  LAST ZXID    LAG  CONNECTIONS  DISK         STATE
1   a:2181   follower  zookeeper 3.9.5  -      0x100000002  3    -            -            serves
2   b:2181   -         -                -      -            -    -            -            connection refused
3   c:2181   leader    -                -      0x100000005  0    12           77 GiB free  serves

quorum: 2 of 3 voters up, 3 leads
c:2181: keeps 3.0 MiB of data that was set aside, see its log
disk space unknown for a:2181: 4lw.commands.whitelist does not contain conf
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
    fn a_server_without_a_leader_joins_if_others_have_one() {
        let state = |survey: &EnsembleOverview| state(survey, &survey.rows[0]);
        assert_eq!(state(&survey([Err(UnavailableReason::NoQuorum), Ok(1), Ok(1)])), "joining the quorum");
        assert_eq!(
            state(&survey([Err(UnavailableReason::NoQuorum), Err(UnavailableReason::Refused), Ok(1)])),
            "no quorum"
        );
        let mut refused = survey([Err(UnavailableReason::NoQuorum), Ok(1), Ok(1)]);
        refused.rows[0].answer.info.refused_by = Some((ServerId(3), Epoch(5)));
        assert_eq!(state(&refused), "stays out: leader 3 refuses its history in epoch 5, see its log");
    }

    #[test]
    fn sizes_are_short() {
        let sizes = [0, 1_023, 1_536, 10 << 20, 82_736_844_800, u64::MAX].map(size);
        assert_eq!(sizes, ["0 B", "1023 B", "1.5 KiB", "10 MiB", "77 GiB", "16777216 TiB"]);
    }
}
