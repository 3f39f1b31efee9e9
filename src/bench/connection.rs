//! The connections of a load: requests for many nodes, and idle sessions.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use tokio::time::timeout;

use super::load::LoadState;
use super::mix::Operation;
use super::request::Template;
use quorate_client::connection::{SESSION_TIMEOUT, SentRequest, ServerFrame, TaggedConnection, name_of};
use quorate_proto::Request;

/// Requests in flight while many nodes are created or removed.
const BULK_PIPELINE: usize = 256;

/// A session whose requests have their operation as a tag, if they are part of a load.
pub type Connection = TaggedConnection<Operation>;

/// Like [`pipeline`], with the depth for creating or removing many nodes.
pub async fn bulk(
    connection: &mut Connection,
    template: &Template,
    numbers: impl Iterator<Item = u64>,
    accepted: &[i32],
) -> anyhow::Result<()> {
    pipeline(connection, template, numbers, accepted, BULK_PIPELINE).await
}

/// Sends one request for each number, up to `depth` at a time. All of them must succeed, or fail with an accepted error
/// code.
pub async fn pipeline(
    connection: &mut Connection,
    template: &Template,
    numbers: impl Iterator<Item = u64>,
    accepted: &[i32],
    depth: usize,
) -> anyhow::Result<()> {
    let mut numbers = numbers.peekable();
    while numbers.peek().is_some() || connection.in_flight() > 0 {
        let sent = SentRequest { tag: None, at: Instant::now() };
        for number in numbers.by_ref().take(depth - connection.in_flight()) {
            connection.append(sent, |out, xid| template.append(out, xid, [number, 0]));
        }
        connection.flush().await?;

        // Wait for one reply, and take all others that have arrived with it.
        let mut frame = Some(connection.frame().await?);
        while let Some(arrived) = frame {
            if let ServerFrame::Reply { error, .. } = connection.take(arrived)? {
                ensure!(
                    error == 0 || accepted.contains(&error),
                    "the server replied with {}",
                    name_of(error)
                );
            }
            frame = connection.arrived()?;
        }
    }
    Ok(())
}

/// Keeps an idle session alive with pings until the load stops.
pub async fn keep(mut connection: Connection, state: Arc<LoadState>) -> anyhow::Result<()> {
    while timeout(SESSION_TIMEOUT / 3, state.stopped()).await.is_err() {
        let done = connection.call(&Request::Ping).await.context("ping failed")?;
        done.map_err(|error| anyhow::anyhow!("ping failed: {}", name_of(error)))?;
    }
    connection.close().await
}
