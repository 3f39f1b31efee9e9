//! The start of a guest without data: it proxies its clients, and fetches the members of its ensemble.
//!
//! Invariants:
//! * an unreachable ensemble does not end the guest, which retries until it gets the members or should stop.
//!
//! See also: proxying clients (`net::client::ensemble_proxy`), joining (`zab`).

use std::error::Error;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use crate::config::{Config, ServerMode};
use crate::exit::{Failure, PortKind};
use crate::handle::ListenAddresses;
use crate::net::client::ensemble_proxy::EnsembleProxy;
use crate::net::client::member_rotation::Handshake;
use crate::net::resolver::Resolver;
use crate::net::tls::PortTls;
use crate::runtime::listeners;
use quorate_base::wire::Reader;
use quorate_base::{EnsembleConfig, Zxid};
use quorate_client::connection::Connection;
use quorate_core::proto::{ErrorCode, Request};

/// The znode with the membership.
const MEMBERSHIP: &str = "/zookeeper/config";
/// Timeout of a read of the membership, and the pause before the next attempt.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Size limit of a reply.
const REPLY_BYTES_MAX: u32 = 1 << 20;

/// Opens the client port of a guest. Returns `None` for other servers.
pub async fn open(
    config: &Config,
    dialing: (&Arc<PortTls>, &Resolver),
    addresses: &ListenAddresses,
    tasks: &TaskTracker,
    (stop, end): (&CancellationToken, &CancellationToken),
) -> Result<Option<Arc<EnsembleProxy>>, Failure> {
    let Some(guest) = &config.guest else { return Ok(None) };
    let proxy = EnsembleProxy::new(guest, dialing, tasks, end);
    if let Some(listen) = &config.client {
        let opened = listeners::open(PortKind::Client, listen).await?;
        listeners::record(addresses, PortKind::Client, &opened, stop);
        for listener in opened {
            proxy.listen(listener, stop.clone());
        }
    }
    Ok(Some(proxy))
}

/// Fetches the members and adds them to the configuration, unless it names them. Returns `false` if `stop` comes first.
pub async fn find_members(config: &mut Config, proxy: &EnsembleProxy, stop: &CancellationToken) -> bool {
    let ServerMode::Ensemble(mode) = &mut config.mode else { return true };
    if !mode.members.members.is_empty() {
        return true;
    }

    // Retry until `stop`. An error is logged only when it differs from the previous one.
    let mut last_error = String::new();
    loop {
        let fetched = timeout(FETCH_TIMEOUT, fetch_membership(proxy));
        let Some(outcome) = stop.run_until_cancelled(fetched).await else { return false };
        match outcome.unwrap_or_else(|_| Err("request timed out".to_owned())) {
            Ok(ensemble) => {
                info!(members = ensemble.lines().join(" "), "found the members of the ensemble");

                // The lowest version, so that the membership of any member replaces this one.
                mode.members = EnsembleConfig { version: Zxid::ZERO, ..ensemble };
                return true;
            }
            Err(error) if error != last_error => {
                warn!(error, "cannot fetch the members of the ensemble; retrying every second");
                last_error = error;
            }
            Err(_) => {}
        }

        if stop.run_until_cancelled(sleep(RETRY_INTERVAL)).await.is_none() {
            return false;
        }
    }
}

/// Reads the membership as a client with its own session. If the ensemble requires authentication, retries with a
/// `digest` credential. Any user will do, since the scheme `digest` has no list of users.
async fn fetch_membership(proxy: &EnsembleProxy) -> Result<EnsembleConfig, String> {
    let failed = |error| format!("cannot read {MEMBERSHIP}: {error}");
    let mut reply = read_membership(proxy, None).await.map_err(failed)?;
    if reply == Err(ErrorCode::SessionClosedRequireSaslAuth.as_wire()) {
        reply = read_membership(proxy, Some(b"guest:")).await.map_err(failed)?;
    }

    let read = reply.map_err(|code| failed(format!("error {code}").into()))?;
    let ensemble = EnsembleConfig::parse(&read).map_err(|error| format!("{MEMBERSHIP}: {error}"))?;
    if ensemble.voters().next().is_none() {
        return Err(format!("{MEMBERSHIP} names no members: a standalone server cannot have guests"));
    }
    Ok(ensemble)
}

/// Opens a session, with this `digest` credential if there is one, and reads the membership. The inner error is the
/// error code of the reply.
async fn read_membership(
    proxy: &EnsembleProxy,
    credential: Option<&[u8]>,
) -> Result<Result<String, i32>, Box<dyn Error + Send + Sync>> {
    let opened = proxy.members.find(Handshake::NewSession, |stream| async move {
        let connection = Connection::over(Box::new(stream), SESSION_TIMEOUT, REPLY_BYTES_MAX).await;
        connection.map_err(|error| match error.downcast_ref().map(io::Error::kind) {
            Some(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                format!("{error}: the server does not serve, or maxClientCnxns is reached")
            }
            _ => error.to_string(),
        })
    });
    let mut connection = opened.await?;
    if let Some(credential) = credential {
        connection.add_auth("digest", credential).await?; // after a refusal the read fails
    }

    let text = match connection.call(&Request::read_data(MEMBERSHIP)).await? {
        Ok(body) => Reader::new(body).string("data")?.unwrap_or_default(),
        Err(code) => return Ok(Err(code)),
    };
    drop(connection.close().await); // if this fails, the session expires
    Ok(Ok(text))
}
