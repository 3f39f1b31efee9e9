//! The counters from which the page computes its charts.
//!
//! They are totals of `mntr`, which Apache ZooKeeper has, too. Unlike those of `top`, servers keep them anyway.
//!
//! Invariants:
//! * an admin port that the user has not named counts only if it is the member's: a host may run several servers.

use futures_util::future::join_all;
use quorate_api::inspection::parse_id;
use quorate_api::report::{MEMBER_WORD, MemberDocument};
use quorate_api::server_info::WAIT;
use quorate_base::Address;
use quorate_tools::admin_address::{Admin, AdminAddress};
use quorate_tools::admin_port::AdminPort;
use quorate_tools::discovery::query::{AdminPortChoice, send_word};
use quorate_tools::inspection::Members;
use quorate_tools::status::overview::{EnsembleOverview, Row};
use serde_json::{Map, Value, json};
use tokio::time::timeout;

/// The default of `admin.serverPort`.
const USUAL_ADMIN_PORT: u16 = 8080;

/// Returns an object with an entry for each member that replies: the number of its reads and writes, and the sum of
/// their latencies.
pub async fn sample(members: &Members, overview: &EnsembleOverview) -> Value {
    let serving = || overview.rows.iter().filter(|row| row.serves());
    let port = |address: &AdminAddress| address.port(&members.transport, &members.login);
    let ports: Vec<(AdminPort, Option<&Row>)> = match &members.admin {
        Admin::At(addresses) => addresses.iter().map(|address| (port(address), None)).collect(),
        Admin::OnHosts(choice, scheme) => {
            let of_row = |row| {
                let address = AdminAddress::new(admin_address(row, *choice)?, *scheme);
                Some((port(&address), (*choice == AdminPortChoice::Default).then_some(row)))
            };
            serving().filter_map(of_row).collect()
        }
    };
    let replies =
        join_all(ports.iter().map(|(port, guessed_for)| timeout(WAIT, ask(members, port, *guessed_for))))
            .await;
    let mut found: Map<String, Value> = replies.into_iter().flatten().flatten().collect();

    // Many installations of ZooKeeper have no admin port, but allow the four-letter word.
    if found.is_empty() {
        for row in serving() {
            let text = send_word(&row.answer, "mntr", &members.transport).await.unwrap_or_default();
            let counters = counters(|name| metric_in(&text, name));
            found.extend(counters.map(|counters| (row.answer.address.to_string(), counters)));
        }
    }
    found.into()
}

/// Returns the address of an admin port, and its counters.
async fn ask(members: &Members, port: &AdminPort, guessed_for: Option<&Row>) -> Option<(String, Value)> {
    if let Some(row) = guessed_for
        && !is_port_of(members, port, row).await
    {
        return None;
    }
    let metrics = port.ask("monitor").await.ok()?;
    Some((port.host.clone(), counters(|name| metrics[name].as_f64())?))
}

async fn is_port_of(members: &Members, port: &AdminPort, row: &Row) -> bool {
    let Some(expected) = &row.answer.info.report else {
        return port.ask("configuration").await.is_ok_and(|found| {
            found["client_port"] == row.answer.address.port
                && row.id.is_none_or(|id| found["server_id"] == id.0)
        });
    };

    // Behind a tunnel, even the port that a server reports may be another's.
    let history = |report: &MemberDocument| report.history.as_ref().map(|history| history.id.clone());
    let is_alike = |found: &MemberDocument| found.id == expected.id && history(found) == history(expected);
    let Some(found) = port.member().await.filter(is_alike) else { return false };
    if expected.history.is_some() {
        return true;
    }

    // A standalone server's history has no id, but its zxid lies between two that its client port reports.
    let later = send_word(&row.answer, MEMBER_WORD, &members.transport).await;
    let later: Option<MemberDocument> = later.and_then(|text| serde_json::from_str(&text).ok());
    [expected, &found].into_iter().chain(&later).is_sorted_by_key(|report| parse_id(&report.last_zxid))
}

fn admin_address(row: &Row, choice: AdminPortChoice) -> Option<Address> {
    let port = match (choice, &row.answer.info.report) {
        (AdminPortChoice::Skip, _) => return None,
        (AdminPortChoice::At(port), _) => port,
        (AdminPortChoice::Default, Some(report)) => report.admin_port?,
        (AdminPortChoice::Default, None) => USUAL_ADMIN_PORT,
    };
    Some(Address { host: row.answer.address.host.clone(), port })
}

/// Finds a metric in the reply to `mntr`.
fn metric_in(text: &str, name: &str) -> Option<f64> {
    text.lines()
        .find_map(|line| line.strip_prefix("zk_")?.strip_prefix(name)?.strip_prefix('\t')?.parse().ok())
}

fn counters(metric: impl Fn(&str) -> Option<f64>) -> Option<Value> {
    // ZooKeeper's provider for Prometheus has the second form of each name.
    let series = |name: &str| {
        let count = metric(&format!("cnt_{name}")).or_else(|| metric(&format!("{name}_count")))?;
        let total_ms = metric(&format!("sum_{name}")).or_else(|| metric(&format!("{name}_sum")))?;
        Some(json!({"count": count, "totalMs": total_ms}))
    };

    // The time is taken here, since the page gets the reply only after the slowest member's.
    let at_ms = std::time::UNIX_EPOCH.elapsed().ok()?.as_secs_f64() * 1_000.0;
    Some(json!({"atMs": at_ms, "reads": series("readlatency")?, "writes": series("updatelatency")?}))
}
