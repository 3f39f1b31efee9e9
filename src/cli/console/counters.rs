//! The counters from which the page computes its charts.
//!
//! They are the totals of `mntr`, which Apache ZooKeeper has, too. Unlike those of `top`, servers keep them anyway.

use std::collections::BTreeMap;

use anyhow::anyhow;
use quorate_admin::admin_port::AdminPort;
use serde_json::{Value, json};
use tokio::task::JoinSet;

/// Returns for each member that replies the number of its reads and writes, and the sum of their latencies.
pub async fn sample(ports: Vec<AdminPort>) -> anyhow::Result<Value> {
    let mut requests = JoinSet::new();
    for port in ports {
        requests.spawn_local(async move { (port.ask("monitor").await, port.host) });
    }

    let mut members = BTreeMap::new();
    let mut last_error = anyhow!("no admin port is known; name it with --admin");
    for (reply, host) in requests.join_all().await {
        match reply.and_then(|metrics| counters(&metrics).ok_or_else(|| anyhow!("{host} does not report latencies"))) {
            Ok(counters) => drop(members.insert(host, counters)),
            Err(error) => last_error = error,
        }
    }
    if members.is_empty() { Err(last_error) } else { Ok(json!(members)) }
}

fn counters(metrics: &Value) -> Option<Value> {
    let series = |name: &str| {
        let (count, total_ms) = (metrics[format!("cnt_{name}")].as_f64()?, metrics[format!("sum_{name}")].as_f64()?);
        Some(json!({"count": count, "totalMs": total_ms}))
    };
    Some(json!({"reads": series("readlatency")?, "writes": series("updatelatency")?}))
}
