//! The counters from which the page computes its charts.
//!
//! They are totals of `mntr`, which Apache ZooKeeper has, too. Unlike those of `top`, servers keep them anyway.

use quorate_admin::admin_port::AdminPort;
use quorate_admin::inspection::Members;
use quorate_admin::status::members::{Admin, all_of};
use quorate_admin::status::overview::{EnsembleOverview, Row};
use quorate_admin::status::query::{AdminPortChoice, send_word};
use quorate_admin::status::server_info::WAIT;
use quorate_base::Address;
use serde_json::{Map, Value, json};
use tokio::time::timeout;

/// The default of `admin.serverPort`.
const USUAL_ADMIN_PORT: u16 = 8080;

/// Returns an object with an entry for each member that replies: the number of its reads and writes, and the sum of
/// their latencies.
pub async fn sample(members: &Members, overview: &EnsembleOverview) -> Value {
    let serving = || overview.rows.iter().filter(|row| row.serves());
    let addresses = match &members.admin {
        Admin::At(addresses) => addresses.clone(),
        Admin::OnHosts(choice) => serving().filter_map(|row| admin_address(row, *choice)).collect(),
    };
    let replies = all_of(addresses, |address| {
        let port = address
            .to_string()
            .parse::<AdminPort>()
            .map(|port| port.with(&members.transport, &members.login));
        async move {
            let metrics = timeout(WAIT, port.ok()?.ask("monitor")).await.ok()?.ok()?;
            Some((address.to_string(), counters(|name| metrics[name].as_f64())?))
        }
    });
    let mut found: Map<String, Value> = replies.await.into_iter().flatten().collect();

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
