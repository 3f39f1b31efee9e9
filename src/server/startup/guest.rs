//! The start of a guest without data: it proxies its clients, and fetches the members of its ensemble.
//!
//! Invariants:
//! * an unreachable ensemble does not end the guest, which retries until it gets the members or should stop.
//!
//! See also: proxying clients (`net::client::ensemble_proxy`), joining (`zab`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use crate::config::{Config, ServerMode};
use crate::exit::{Failure, PortKind};
use crate::net::client::ensemble_proxy::EnsembleProxy;
use crate::net::stream::AnyStream;
use crate::net::tls::PortTls;
use crate::runtime::listeners;
use quorate_base::wire::{Reader, Writer};
use quorate_base::{EnsembleConfig, Zxid};
use quorate_core::proto::{ErrorCode, Op};

/// The znode with the membership.
const MEMBERSHIP: &str = "/zookeeper/config";
/// Timeout of a read of the membership, and the pause before the next attempt.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The requested session timeout, in ms.
const SESSION_MS: i32 = 10_000;
/// The xid that ZooKeeper reserves for `auth` requests.
const AUTH_XID: i32 = -4;
/// Size limit of a reply.
const REPLY_BYTES_MAX: u32 = 1 << 20;

/// Opens the client port of a guest. Returns `None` for other servers.
pub async fn open(
    config: &Config,
    tls: &Arc<PortTls>,
    tasks: &TaskTracker,
    (stop, end): (&CancellationToken, &CancellationToken),
) -> Result<Option<Arc<EnsembleProxy>>, Failure> {
    let Some(guest) = &config.guest else { return Ok(None) };
    let proxy = EnsembleProxy::new(guest, tls, tasks, end);
    if let Some(listen) = &config.client {
        for listener in listeners::open(PortKind::Client, listen).await? {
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
    let mut stream = proxy.connect().await?;
    let mut reply = read_membership(&mut stream, None).await.map_err(failed)?;
    if reply == Err(ErrorCode::SessionClosedRequireSaslAuth.as_wire()) {
        stream = proxy.connect().await?;
        reply = read_membership(&mut stream, Some(b"guest:")).await.map_err(failed)?;
    }

    let read = reply.map_err(|code| failed(io::Error::other(format!("error {code}"))))?;
    let ensemble = EnsembleConfig::parse(&read).map_err(|error| format!("{MEMBERSHIP}: {error}"))?;
    if ensemble.voters().next().is_none() {
        return Err(format!("{MEMBERSHIP} names no members: a standalone server cannot have guests"));
    }
    Ok(ensemble)
}

/// Opens a session, with this `digest` credential if there is one, and reads the membership. The inner error is the
/// error code of the reply.
async fn read_membership(
    stream: &mut AnyStream,
    credential: Option<&[u8]>,
) -> io::Result<Result<String, i32>> {
    // The connect request: protocol version, last zxid, timeout, session id, password, read-only flag.
    let mut connect = Writer::new();
    connect.i32(0).i64(0).i32(SESSION_MS).i64(0).buffer(Some(&[0; 16])).bool(false);
    request(stream, connect).await?;

    if let Some(credential) = credential {
        let mut auth = Writer::new();
        auth.i32(AUTH_XID).i32(Op::Auth.as_wire()).i32(0).string("digest").buffer(Some(credential));
        request(stream, auth).await?;
    }

    // `getData` with the xid 1, and without a watch.
    let mut get = Writer::new();
    get.i32(1).i32(Op::GetData.as_wire()).string(MEMBERSHIP).bool(false);
    let mut reply = Reader::new(request(stream, get).await?);

    // The header of a reply is its xid, zxid and error code. The data follows only if that code is 0.
    let invalid = |error: quorate_base::wire::DecodeError| {
        io::Error::new(io::ErrorKind::InvalidData, error.to_string())
    };
    reply.raw("xid and zxid", 12).map_err(invalid)?;
    let error = reply.i32("error").map_err(invalid)?;
    if error != 0 {
        return Ok(Err(error));
    }
    let text = reply.string("data").map_err(invalid)?.unwrap_or_default();

    let mut close = Writer::new();
    close.i32(2).i32(Op::CloseSession.as_wire());
    drop(request(stream, close).await); // if this fails, the session expires
    Ok(Ok(text))
}

/// Sends a frame, and returns the reply.
async fn request(stream: &mut AnyStream, frame: Writer) -> io::Result<Bytes> {
    let frame = frame.finish();
    let length = u32::try_from(frame.len()).expect("requests here are short");
    stream.write_all(&[&length.to_be_bytes(), &frame[..]].concat()).await?;
    stream.flush().await?;

    let length = stream.read_u32().await?;
    if length > REPLY_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("reply too large: {length} bytes")));
    }
    let mut frame = vec![0; length as usize];
    stream.read_exact(&mut frame).await?;
    Ok(frame.into())
}
