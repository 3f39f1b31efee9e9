//! A real client that tries one member.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use quorate_base::Address;
use zookeeper_client::{Acls, Client, CreateMode};

use super::source::Source;
use crate::commands::member::in_session;
use crate::connection::Endpoint;
use crate::runtime::block_on;

/// Applications do not watch this parent, and no tenant's quota counts it.
const NODE_PREFIX: &str = "/zookeeper/deploy-";
/// As much as an application's small value, so that a limit in the wrong unit refuses it.
const DATA: [u8; 1024] = [0; 1024];
/// The session timeouts with which applications can work. The client asks for some seconds.
const PLAUSIBLE_TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(200)..=Duration::from_hours(1);
const PROBE_WAIT: Duration = Duration::from_secs(10);

/// Logs in through the member at `address` as the administrator, and writes. Then logs in as an application.
pub fn probe(source: &Source, address: &Address) -> anyhow::Result<()> {
    let only_member = |endpoint: &Endpoint| {
        let mut endpoint = endpoint.clone();
        endpoint.servers.addresses = vec![address.clone()];
        endpoint
    };
    let both = async {
        in_session(&only_member(&source.endpoint), write).await??;
        if let Some(application) = &source.application {
            in_session(&only_member(application), async |_| ())
                .await
                .context("an application cannot log in")?;
        }
        Ok(())
    };
    block_on(async { tokio::time::timeout(PROBE_WAIT, both).await })?.context("a client gets no reply")?
}

async fn write(client: &Client) -> anyhow::Result<()> {
    let timeout = client.session_timeout();
    ensure!(PLAUSIBLE_TIMEOUTS.contains(&timeout), "a client gets a session timeout of {timeout:?}");

    // The node ends with the session.
    let options = CreateMode::EphemeralSequential.with_acls(Acls::anyone_read());
    client.create(NODE_PREFIX, &DATA, &options).await.context("a client cannot write")?;
    Ok(())
}
