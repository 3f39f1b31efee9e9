//! Checks whether a member accepts TCP and serves, and keeps the members' addresses known.
//!
//! Invariants:
//! * a check opens no session, and sends only `srvr`, which no whitelist can forbid;
//! * a connection that a member has accepted is used to its end, since a member logs an abandoned TLS handshake.
//!
//! See also: when a check is due, and what follows from it (`quorate_relay::Reachability`).

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{info, warn};

use super::dialer::{CLOSED_AT_ONCE, encrypt};
use super::state::Relay;
use crate::clock;
use crate::net::dial::{self, human_duration};
use quorate_base::Address;
use quorate_client::words;
use quorate_relay::{Check, PortMode};

/// Interval at which the rules are consulted, and the same while the application waits for its port.
const TICK: Duration = Duration::from_millis(250);
const CUT_OFF_TICK: Duration = Duration::from_millis(50);
/// How long the next address waits for the previous one.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);
/// Time limit for DNS and TCP, and again for TLS and for the reply.
const PATIENT_LIMIT: Duration = Duration::from_secs(30);
/// Time limit for DNS and TCP in a quick check.
const QUICK_LIMIT: Duration = Duration::from_secs(1);
/// Far more than a reply to `srvr` has.
const REPLY_BYTES_MAX: usize = 16 << 10;
/// The errors of a connection that the server has closed.
const CLOSE_ERRORS: [ErrorKind; 3] =
    [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
/// Interval of the lookups of all names, and the same while one does not resolve.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
const RESOLVE_RETRY_INTERVAL: Duration = Duration::from_secs(6);

/// Runs the checks that are due, and publishes the mode of the application's port.
pub async fn run(relay: Arc<Relay>, port_mode: watch::Sender<PortMode>) {
    let (mut checks, mut had_outage) = (JoinSet::new(), false);
    loop {
        sleep(if *port_mode.borrow() == PortMode::Accept { TICK } else { CUT_OFF_TICK }).await;
        while checks.try_join_next().is_some() {}

        let (now, mut state) = (clock::mono(), relay.state());
        if let Some(check) = state.reachability.begin_check(now) {
            checks.spawn(check_members(Arc::clone(&relay), check));
        }
        let mode = state.reachability.port_mode(now);
        port_mode.send_if_modified(|old| std::mem::replace(old, mode) != mode);

        let outage = state.outage();
        match (had_outage, outage) {
            (false, Some(error)) => warn!(error, "cannot reach the ensemble"),
            (true, None) => info!("the ensemble is reachable again"),
            (false, None) | (true, Some(_)) => {}
        }
        had_outage = outage.is_some();
    }
}

/// Resolves all names regularly, and new ones at once. An outage of DNS then finds the addresses of all members known, also of
/// those that the relay has never dialed.
pub async fn resolve_names(relay: Arc<Relay>) {
    let (mut known, mut due) = (BTreeSet::new(), Instant::now());
    loop {
        let addresses = relay.state().bundles.in_use().members.addresses();
        if addresses != known || Instant::now() >= due {
            // A lookup that hangs goes on, and the resolver stores its answer.
            let lookups = JoinSet::from_iter(addresses.iter().cloned().map(|address| {
                let resolver = relay.resolver.clone();
                async move { timeout(QUICK_LIMIT, resolver.lookup(&address)).await.unwrap_or_default() }
            }));
            let has_failed = lookups.join_all().await.iter().any(Vec::is_empty);
            due = Instant::now() + if has_failed { RESOLVE_RETRY_INTERVAL } else { RESOLVE_INTERVAL };
            known = addresses;
        }
        sleep(Duration::from_secs(1)).await;
    }
}

async fn check_members(relay: Arc<Relay>, check: Check) {
    let route = relay.state().bundles.in_use().clone();
    let addresses = relay.state().candidates(&route, None);
    let limit = if check == Check::Quick { QUICK_LIMIT } else { PATIENT_LIMIT };
    let attempts =
        addresses.into_iter().map(|address| {
            let relay = Arc::clone(&relay);
            async move {
                check_name(relay, &address, limit).await.map_err(|reason| format!("{address}: {reason}"))
            }
        });
    let outcome = first_success(attempts.collect()).await;

    let (now, mut state) = (clock::mono(), relay.state());
    let has_failed = outcome.is_err() && check != Check::Quick;
    state.reachability.end_check(now, check, outcome);
    if has_failed && state.outage().is_some() {
        relay.stats.dial_failures.add(1);
    }
}

/// Checks the servers behind a name. `dial::connect` would connect to all of them at once, and abandon all but one.
async fn check_name(relay: Arc<Relay>, address: &Address, limit: Duration) -> Result<(), String> {
    let began = Instant::now();
    let found = timeout(limit, relay.resolver.resolve(address)).await;
    let found = found.map_err(|_| format!("no reply from DNS for {}", human_duration(limit)))??;

    let attempts = found.preferred.into_iter().map(|socket| {
        let (relay, host) = (Arc::clone(&relay), address.host.clone());
        async move { check_server(&relay, &host, socket, began, limit).await }
    });
    first_success(attempts.collect()).await
}

async fn check_server(
    relay: &Relay,
    host: &str,
    socket: SocketAddr,
    began: Instant,
    limit: Duration,
) -> Result<(), String> {
    if socket == relay.listen {
        return Err("that is this sidecar".to_owned());
    }
    let silent = |limit| format!("no reply for {}", human_duration(limit));
    let stream = timeout_at(began + limit, TcpStream::connect(socket)).await.map_err(|_| silent(limit))?;
    let stream = stream.map_err(|error| dial::reason(&error))?;
    relay.state().reachability.on_connected(began.elapsed().into());

    let transport = relay.state().bundles.in_use().transport.clone();
    let stream = encrypt(&transport, stream, host, PATIENT_LIMIT).await.map_err(|error| error.to_string())?;
    let mut reply = Vec::new();
    let sent = timeout(PATIENT_LIMIT, words::send(stream, b"srvr", REPLY_BYTES_MAX, &mut reply)).await;

    if reply.is_empty() {
        return Err(match sent {
            Ok(Err(error)) if !CLOSE_ERRORS.contains(&error.kind()) => dial::reason(&error),
            Ok(_) => CLOSED_AT_ONCE.to_owned(),
            Err(_) => silent(PATIENT_LIMIT),
        });
    }
    check_reply(&reply).map_err(str::to_owned)?;
    relay.state().reachability.on_serving(clock::mono(), began.elapsed().into());
    Ok(())
}

/// Checks that a reply to `srvr` comes from a server that serves writes.
fn check_reply(reply: &[u8]) -> Result<(), &'static str> {
    let text = String::from_utf8_lossy(reply);
    let mode = words::mode_in(&text);
    if text.contains("not currently serving") || mode == Some("read-only") {
        return Err("no quorum, or an election in progress");
    }
    if reply.first() == Some(&words::TLS_ALERT) {
        return Err("the port expects TLS, but the bundle has none");
    }
    mode.map(drop).ok_or("the reply to srvr has no mode: this may not be a client port")
}

/// Begins each attempt once the previous one has failed or is late, until one succeeds. Those that have begun go on.
async fn first_success(
    attempts: Vec<impl Future<Output = Result<(), String>> + Send + 'static>,
) -> Result<(), String> {
    let (mut attempts, mut pending, mut failures) = (attempts.into_iter(), JoinSet::new(), Vec::new());
    loop {
        let delay = attempts.next().map_or(Duration::MAX, |attempt| {
            pending.spawn(attempt);
            ATTEMPT_DELAY
        });
        match timeout(delay, pending.join_next()).await {
            Ok(Some(Ok(Ok(())))) => {
                pending.detach_all();
                return Ok(());
            }
            Ok(Some(Ok(Err(reason)))) => failures.push(reason),
            Ok(None) => return Err(failures.join("; ")),
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_srvr_reply_with_a_writable_mode_counts_as_serving() {
        assert_eq!(check_reply(b"Zxid: 0x1\nMode: follower\n"), Ok(()));
        let failures: [(&[u8], &str); 4] = [
            (b"Mode: read-only\n", "no quorum"),
            (words::NOT_SERVING.as_bytes(), "no quorum"),
            (&[words::TLS_ALERT, 3, 3, 0, 2, 2, 50], "expects TLS"),
            (b"HTTP/1.1 400 Bad Request\r\n", "no mode"),
        ];
        for (reply, reason) in failures {
            assert!(check_reply(reply).unwrap_err().contains(reason));
        }
    }
}
