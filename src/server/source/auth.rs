//! Keeps a standby from serving clients that its source would refuse.
//!
//! ZooKeeper enforces authentication only at its own client ports, and no command shows these settings. So a standby
//! tries an anonymous session there: at its start, and after each election of the source, which a restart with new
//! settings causes.
//!
//! Invariants:
//! * no client is served before the first check has ended.
//!
//! See also: other settings that differ (`source::settings`), the connections that wait (`net::client::port`).

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use tracing::info;

use crate::config::{AcceptedTls, Config};
use crate::handle::ServerHandle;
use crate::net::client::port::ClientPort;
use crate::net::resolver::Resolver;
use crate::report::explanation::Explanation;
use crate::report::fence;
use crate::report::status_report::Admission;
use crate::source::probe::{PROBE_TIMEOUT, SourceState, connect, in_parallel, source_membership, state_of};
use quorate_base::{Address, Epoch, Member};
use quorate_client::connection::Connection;
use quorate_core::proto::{ErrorCode, Request};
use quorate_security::ClientAuth;

/// Interval of the check whether the standby serves, before the first result and afterwards.
const PENDING_INTERVAL: Duration = Duration::from_millis(20);
const INTERVAL: Duration = Duration::from_secs(1);
/// Pause before a server is tried again that runs, but has opened no session.
const BUSY_PAUSE: Duration = Duration::from_millis(200);
/// How long that is repeated before the standby gives up.
const BUSY_MAX: Duration = Duration::from_secs(4);
/// Pause before a check is repeated in the same epoch, unless it has found that the settings agree.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// Maximum size of a reply to the requests of a check.
const REPLY_BYTES_MAX: u32 = 1 << 10;

/// What a server demands of a client, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Demand {
    Nothing,
    /// A user of the scheme `digest`, with any password.
    Digest,
    /// SASL or a certificate.
    Credential,
    /// TLS. Whether it needs a certificate cannot be seen without one, but it does by default.
    Tls,
}

/// The result of checking one server of the source, from the least to the most informative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    Absent,
    /// It runs, but has opened no session.
    Busy,
    /// It closes plain connections, perhaps only because of a limit.
    Closing,
    Demands(Demand),
}

/// Checks the source until this standby is promoted.
pub async fn run(config: &Config, clients: &ClientPort) {
    let mut checked: Option<(Epoch, Instant)> = None;
    loop {
        sleep(if checked.is_some() { INTERVAL } else { PENDING_INTERVAL }).await;
        if !clients.is_serving() {
            continue;
        }
        let Some(report) = clients.server.loop_handle.status().await else { continue };

        // After the promotion the source has no say in who may connect.
        if report.replica.zab.standby.is_none() {
            return clients
                .server
                .findings
                .source
                .send_modify(|findings| findings.admission = Admission::Open);
        }

        // A new epoch of the source may come from a restart with other settings, so it needs a new check.
        let (epoch, known) = (report.replica.zab.epochs.current, report.source.admission);
        let is_current = |(checked_epoch, at): (Epoch, Instant)| {
            checked_epoch == epoch && (known == Admission::Open || at.elapsed() < RETRY_PAUSE)
        };
        let admission = if fence::is_missing(&clients.server.service) {
            refusal("has tenants, which keep other clients out", "Set quorate.tenants=true")
        } else if checked.is_some_and(is_current) {
            continue;
        } else {
            admission(check_source(config, &clients.server).await, own_demand(config), &known)
        };
        checked = Some((epoch, Instant::now()));
        clients.server.findings.source.send_modify(|findings| findings.admission = admission.clone());

        // A refusal also disconnects the clients that were admitted before it.
        match &admission {
            Admission::Refused(_) if admission != known => clients.close_gracefully(),
            Admission::Unchecked if admission != known => {
                info!("cannot check which authentication the source enforces; see quorate.follow.clients");
            }
            Admission::Refused(_) | Admission::Unchecked | Admission::Open | Admission::Pending => {}
        }
    }
}

/// Decides whether clients are served. Without a reply of the source, an earlier decision stays.
fn admission(finding: Finding, own: Demand, known: &Admission) -> Admission {
    // Closed connections suggest TLS. But a source that was already accepted may just have reached a connection limit.
    let demand = match finding {
        Finding::Demands(demand) => demand,
        Finding::Closing if *known != Admission::Open => Demand::Tls,
        Finding::Absent if *known == Admission::Pending => return Admission::Unchecked,
        Finding::Busy if *known == Admission::Pending && own < Demand::Credential => {
            return refusal("opens no session, so it may refuse anonymous clients", "Check its client ports");
        }
        Finding::Busy if *known == Admission::Pending => return Admission::Unchecked,
        Finding::Absent | Finding::Busy | Finding::Closing => return known.clone(),
    };

    // Refuse clients only if this server demands less than the source.
    match demand {
        Demand::Digest if own < Demand::Digest => {
            refusal("refuses anonymous clients", "Copy its enforce.auth.enabled and enforce.auth.schemes")
        }
        Demand::Credential if own < Demand::Credential => refusal(
            "refuses clients without SASL or a certificate",
            "Copy its enforce.auth.* or sessionRequireClientSASLAuth",
        ),
        Demand::Tls if own < Demand::Credential => refusal(
            "accepts only TLS, so it may refuse clients without a certificate",
            "Set ssl.clientAuth=need, and secureClientPort instead of clientPort",
        ),
        Demand::Nothing | Demand::Digest | Demand::Credential | Demand::Tls => Admission::Open,
    }
}

fn refusal(source: &str, remedy: &str) -> Admission {
    Admission::Refused(Explanation::new(
        format!(
            "weaker authentication than the source: the followed ensemble {source}, and this standby would serve them"
        ),
        ". ",
        format!("{remedy}, or set quorate.follow.allowWeakerAuth=true. Then restart this server"),
    ))
}

fn own_demand(config: &Config) -> Demand {
    let (schemes, tls) = (&config.access.required_schemes, &config.security.clients);
    let is_tls_only = config.client.is_none() || tls.accepts == AcceptedTls::Tls;
    let needs_certificate = tls.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Need);

    // One of the schemes is enough for a client, so the weakest decides.
    let of_scheme = |scheme: &String| match scheme.as_str() {
        "ip" => Demand::Nothing,
        "digest" => Demand::Digest,
        _ => Demand::Credential,
    };
    match is_tls_only && needs_certificate {
        true => Demand::Credential,
        false => schemes.iter().map(of_scheme).min().unwrap_or(Demand::Nothing),
    }
}

/// Returns the most that any server of the source demands.
async fn check_source(config: &Config, server: &ServerHandle) -> Finding {
    let check = async |addresses: &[Address]| {
        let findings = in_parallel(&server.resolver, addresses, |resolver, address| async move {
            check_server(&resolver, &address).await
        })
        .await;
        findings.into_iter().max().unwrap_or(Finding::Absent)
    };

    let started = Instant::now();
    loop {
        // Fall back to the ports in the source's membership if no configured one is reachable.
        let finding = match check(&config.source_clients).await {
            Finding::Absent => check(&listed_client_ports(server)).await,
            finding => finding,
        };
        if finding != Finding::Busy || started.elapsed() >= BUSY_MAX {
            return finding;
        }
        sleep(BUSY_PAUSE).await;
    }
}

/// Returns the client ports in the membership of the source.
fn listed_client_ports(server: &ServerHandle) -> Vec<Address> {
    let ports = |member: &Member| {
        let listed = member.client.iter().chain(&member.secure_client);
        listed.flat_map(|client| member.at_port(client.port)).collect::<Vec<_>>()
    };
    source_membership(server).members.values().flat_map(ports).collect()
}

async fn check_server(resolver: &Resolver, address: &Address) -> Finding {
    match state_of(resolver, address).await {
        SourceState::Absent => return Finding::Absent,
        SourceState::Electing => return Finding::Busy,
        SourceState::Closing => return Finding::Closing,
        SourceState::Serving(_) => {}
    }

    // Try the weakest client first. If a `digest` user is refused, too, the source wants SASL or a certificate.
    for demand in [Demand::Nothing, Demand::Digest] {
        match timeout(PROBE_TIMEOUT, is_served(resolver, address, demand)).await {
            Ok(Some(true)) => return Finding::Demands(demand),
            Ok(Some(false)) => {}
            Ok(None) | Err(_) => return Finding::Busy,
        }
    }
    Finding::Demands(Demand::Credential)
}

/// Returns whether the server replies to a client that meets only this demand; `None` if the connection fails.
async fn is_served(resolver: &Resolver, address: &Address, demand: Demand) -> Option<bool> {
    let refusals = [ErrorCode::SessionClosedRequireSaslAuth, ErrorCode::AuthFailed].map(ErrorCode::as_wire);
    let is_refusal = |error: Option<i32>| error.is_some_and(|error| refusals.contains(&error));

    // The shortest timeout, since ZooKeeper leaves the session of a refused client to expire.
    let stream = Box::new(connect(resolver, address).await?);
    let mut connection = Connection::over(stream, Duration::from_millis(1), REPLY_BYTES_MAX).await.ok()?;
    if demand == Demand::Digest && is_refusal(connection.add_auth("digest", b"quorate:standby").await.ok()?) {
        return Some(false);
    }

    // ZooKeeper opens the session in any case, and refuses only its first request.
    if is_refusal(connection.call(&Request::exists("/")).await.ok()?.err()) {
        return Some(false);
    }
    drop(connection.close().await); // without a reply the session expires
    Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_refused(finding: Finding, own: Demand, known: &Admission) -> bool {
        matches!(admission(finding, own, known), Admission::Refused(_))
    }

    #[test]
    fn standby_serves_only_if_it_demands_as_much_as_its_source() {
        let demands = [Demand::Nothing, Demand::Digest, Demand::Credential];
        for (source, own) in demands.into_iter().flat_map(|source| demands.map(|own| (source, own))) {
            let refused = is_refused(Finding::Demands(source), own, &Admission::Pending);
            assert_eq!(refused, own < source, "{source:?} {own:?}");
        }
        assert!(is_refused(Finding::Closing, Demand::Digest, &Admission::Pending));
        assert!(!is_refused(Finding::Closing, Demand::Credential, &Admission::Pending));
    }

    #[test]
    fn silence_of_the_source_changes_no_decision() {
        for finding in [Finding::Absent, Finding::Busy] {
            assert!(is_refused(finding, Demand::Nothing, &refusal("is strict", "Be strict")));
            assert_eq!(admission(finding, Demand::Nothing, &Admission::Open), Admission::Open);
        }
        assert_eq!(admission(Finding::Absent, Demand::Nothing, &Admission::Pending), Admission::Unchecked);
    }
}
