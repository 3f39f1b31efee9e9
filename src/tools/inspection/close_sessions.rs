//! Ends sessions through the admin ports.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use hyper::Method;
use tokio::time::timeout;

use crate::admin_port::AdminPort;
use crate::discovery::{Members, Replies};
use quorate_api::inspection::{CLOSED_PER_REQUEST, parse_id};

const REPLY_WAIT: Duration = Duration::from_secs(10);

impl Members {
    /// Ends sessions, and returns those that were open. The members are asked in turn until none is left, since only
    /// one knows a local session.
    pub async fn close_sessions(&self, sessions: &BTreeSet<i64>) -> anyhow::Result<Replies<i64>> {
        let Replies { items: ports, mut silent } = self.admin_ports().await?;
        let mut closed = BTreeSet::new();
        for port in &ports {
            let open = Vec::from_iter(sessions.difference(&closed).map(|id| format!("{id:#x}")));
            for ids in open.chunks(CLOSED_PER_REQUEST) {
                match close(port, ids).await {
                    Ok(ids) => closed.extend(ids),
                    Err(error) => {
                        silent.push(format!("{error:#}"));
                        break;
                    }
                }
            }
        }
        Ok(Replies { items: closed.into_iter().collect(), silent })
    }
}

async fn close(port: &AdminPort, ids: &[String]) -> anyhow::Result<Vec<i64>> {
    let command = format!("close_sessions?ids={}", ids.join(","));
    let reply = timeout(REPLY_WAIT, port.order(Method::POST, &command)).await;
    let reply = reply.with_context(|| format!("{}: response timed out", port.host))??;

    let closed =
        reply["result"].as_array().and_then(|ids| ids.iter().map(|id| parse_id(id.as_str()?)).collect());
    closed.with_context(|| format!("unexpected reply from {}", port.host))
}
