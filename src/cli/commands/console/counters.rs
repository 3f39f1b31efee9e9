//! The counters from which the page computes its charts.
//!
//! They are totals of `mntr`, which Apache ZooKeeper has, too. Unlike those of `top`, servers keep them anyway.

use futures_util::future::join_all;
use quorate_api::server_info::WAIT;
use quorate_tools::admin_port::AdminPort;
use quorate_tools::discovery::Members;
use quorate_tools::discovery::query::send_word;
use quorate_tools::status::overview::EnsembleOverview;
use serde_json::{Map, Value, json};
use tokio::time::timeout;

/// Returns an object with an entry for each member that replies: the number of its reads and writes, and the sum of
/// their latencies.
pub async fn sample(members: &Members, overview: &EnsembleOverview) -> Value {
    let ports = members.serving_ports(overview).await;
    let replies = join_all(ports.iter().map(|port| timeout(WAIT, ask(port)))).await;
    let mut found: Map<String, Value> = replies.into_iter().flatten().flatten().collect();

    // Many installations of ZooKeeper have no admin port, but allow the four-letter word.
    if found.is_empty() {
        for row in overview.rows.iter().filter(|row| row.serves()) {
            let text = send_word(&row.answer, "mntr", &members.transport).await.unwrap_or_default();
            let counters = counters(|name| metric_in(&text, name));
            found.extend(counters.map(|counters| (row.answer.address.to_string(), counters)));
        }
    }
    found.into()
}

/// Returns the address of an admin port, and its counters.
async fn ask(port: &AdminPort) -> Option<(String, Value)> {
    let metrics = port.ask("monitor").await.ok()?;
    Some((port.host.clone(), counters(|name| metrics[name].as_f64())?))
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
