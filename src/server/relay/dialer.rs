//! Opens a link to a member: TCP, TLS, the connect request, and SASL.
//!
//! Invariants:
//! * only one member at a time gets the connect request, since a second one would move the session;
//! * a member that does not respond to TCP or TLS delays the next one by [`ATTEMPT_DELAY`].

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::framed::Framed;
use super::link_login::{LinkLogin, OWN_XID};
use super::renewal::Route;
use super::state::Relay;
use crate::clock;
use crate::net::dial::{self, human_duration};
use quorate_api::http::AnyStream;
use quorate_base::{Address, Millis, SessionId};
use quorate_client::handshake::{Handshake, HandshakeStep, LoginError, SessionState};
use quorate_client::transport::Transport;
use quorate_core::proto::{ConnectRequest, ConnectResponse, Request};
use quorate_relay::Verdict;
use quorate_security::{HandshakeError, HandshakeFault};

const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Time limit for TCP, and again for TLS, unless the checks have found the members to be slow.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// Time limit for TCP in a move, so that a dead address leaves time for another round.
const MOVE_TCP_LIMIT: Duration = Duration::from_secs(1);
/// Limits of the time for a member's session and login, which is a third of the requested session timeout.
const HANDSHAKE_LIMIT_MIN: Duration = Duration::from_secs(1);
const HANDSHAKE_LIMIT_MAX: Duration = Duration::from_secs(10);
/// Pause between two rounds of a move.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A move gives up after this time without a member, so that members that all stop at once do not wait for each other.
const SEARCH_LIMIT: Duration = Duration::from_secs(2);
/// Pause between two probes.
const PROBE_PAUSE: Duration = Duration::from_secs(2);
/// Session timeouts of a probe. The short one is for a refused login, whose session lasts until it expires.
const PROBE_TIMEOUT_MIN: Duration = Duration::from_secs(4);
const PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(32);
/// The reason for a connection that has ended before any reply.
pub const CLOSED_AT_ONCE: &str = "the server closed the connection at once: maxClientCnxns may be reached";

/// A connection to a member, on which the relay has logged in.
pub struct MemberLink {
    pub address: Address,
    pub frames: Framed,
    pub login: LinkLogin,
}

/// Why a connection to a member has failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// One side refuses the other's certificate.
    #[error("{0}")]
    Certificate(String),
    #[error("{0}")]
    Other(String),
}

/// Why a search has found no member.
struct SearchFailure {
    /// The reason for each address.
    reasons: String,
    /// The granted timeout, if a member has granted the session and then refused the login.
    refused_timeout: Option<Millis>,
}

/// Connections to the members, in the order in which they are established.
pub struct MemberSearch {
    relay: Arc<Relay>,
    route: Route,
    tcp_limit: Duration,
    tls_limit: Duration,
    addresses: std::vec::IntoIter<Address>,
    attempts: JoinSet<Result<(Address, AnyStream), ConnectError>>,
    failures: Vec<String>,
}

impl MemberSearch {
    pub fn new(relay: &Arc<Relay>, route: Route, avoided: Option<&Address>) -> MemberSearch {
        let mut state = relay.state();
        let limit = CONNECT_LIMIT.max(state.reachability.step_limit().as_duration());
        MemberSearch {
            relay: Arc::clone(relay),
            tcp_limit: if avoided.is_some() { MOVE_TCP_LIMIT } else { limit },
            tls_limit: limit,
            addresses: state.candidates(&route, avoided).into_iter(),
            route,
            attempts: JoinSet::new(),
            failures: Vec::new(),
        }
    }

    /// Returns the next connection; `None` once all addresses are tried.
    pub async fn next(&mut self) -> Option<(Address, AnyStream)> {
        loop {
            if let Some(address) = self.addresses.next() {
                self.attempts.spawn(connect(
                    Arc::clone(&self.relay),
                    self.route.transport.clone(),
                    address,
                    self.tcp_limit,
                    self.tls_limit,
                ));
            } else if self.attempts.is_empty() {
                return None;
            }
            match timeout(ATTEMPT_DELAY, self.attempts.join_next()).await {
                Ok(Some(Ok(Ok(connected)))) => return Some(connected),
                Ok(Some(Ok(Err(error)))) => self.failures.push(error.to_string()),
                Ok(Some(Err(_)) | None) | Err(_) => {}
            }
        }
    }

    /// Sends a connect request to one member after the other.
    async fn open(
        mut self,
        request: &ConnectRequest,
    ) -> Result<(MemberLink, ConnectResponse), SearchFailure> {
        let requested = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        let limit = (requested / 3).clamp(HANDSHAKE_LIMIT_MIN, HANDSHAKE_LIMIT_MAX);

        self.relay.state().reachability.on_request(clock::mono());
        let mut refused_timeout = None;
        while let Some((address, stream)) = self.next().await {
            let mut frames = Framed::new(stream);
            let reason = match timeout(limit, handshake(&mut frames, request, &self.route.transport)).await {
                Ok(Ok((response, Ok(())))) => {
                    if !response.is_refusal() {
                        self.relay.state().on_logged_in();
                    }
                    let (user, password) = self.route.login();
                    self.relay.state().bundles.on_link(&address, &password);
                    return Ok((
                        MemberLink { address, frames, login: LinkLogin::new(user, password) },
                        response,
                    ));
                }
                Ok(Ok((response, Err(reason)))) => {
                    refused_timeout = Some(Millis(response.timeout_ms.unsigned_abs().into()));
                    format!("cannot log in: {reason}")
                }
                Ok(Err(reason)) => reason,
                Err(_) => format!("no session within {}", human_duration(limit)),
            };
            self.failures.push(format!("{address}: {reason}"));

            // Members get a new password one by one, so a resume goes on. But every other member would open a new
            // session, too, which then lasts for its timeout.
            if refused_timeout.is_some() && request.session == SessionId::NONE {
                break;
            }
        }
        Err(SearchFailure { reasons: self.failures.join("; "), refused_timeout })
    }
}

/// Opens a link with the bundle that is in use, or else with a renewed one. The error has the reason for each member.
pub async fn open(
    relay: &Arc<Relay>,
    request: &ConnectRequest,
    avoided: Option<&Address>,
) -> Result<(MemberLink, ConnectResponse), String> {
    let (in_use, pending) = {
        let bundles = &relay.state().bundles;
        (bundles.in_use().clone(), bundles.pending())
    };
    let mut failure = match MemberSearch::new(relay, in_use, avoided).open(request).await {
        Ok(opened) => return Ok(opened),
        Err(failure) => failure,
    };

    // The members may have changed since they were probed.
    if let Some((route, number)) = pending {
        match MemberSearch::new(relay, route, avoided).open(request).await {
            Ok((link, response)) => {
                // A refusal of the session comes before the login. And if the previous bundle has only met an election,
                // it stays.
                if failure.refused_timeout.is_some() && !response.is_refusal() {
                    relay.state().bundles.adopt(number);
                }
                return Ok((link, response));
            }
            // That resume has extended the session, whichever bundle it came from.
            Err(renewed) if renewed.refused_timeout.is_some() => failure = renewed,
            Err(_) => {}
        }
    }

    let mut state = relay.state();
    state.is_login_refused = failure.refused_timeout.is_some();
    if let Some(timeout) = failure.refused_timeout.filter(|_| request.session != SessionId::NONE) {
        state.sessions.bar(clock::mono(), request.session, timeout);
    }
    Err(failure.reasons)
}

/// Opens a link for a move away from `avoided`; `None` if no member accepts it for [`SEARCH_LIMIT`].
pub async fn open_another(
    relay: Arc<Relay>,
    request: ConnectRequest,
    avoided: Address,
) -> Option<(MemberLink, ConnectResponse)> {
    let deadline = Instant::now() + SEARCH_LIMIT;
    while Instant::now() < deadline {
        match open(&relay, &request, Some(&avoided)).await {
            Ok(opened) => return Some(opened),
            Err(error) => relay.on_dial_failure(&error),
        }
        sleep(RETRY_PAUSE).await;
    }
    None
}

/// Logs in with a session of its own, at the start and after each failure, until that works. This keeps `/readyz` current
/// while no application connects, and lifts the bars on sessions once the members accept the login again.
pub async fn probe(relay: Arc<Relay>) {
    let mut session_timeout = PROBE_TIMEOUT_MIN;
    loop {
        if relay.state().dial_failure.is_some() {
            let (request, began) =
                (SessionState::new(session_timeout).to_request(Some(false)), Instant::now());
            match open(&relay, &request, None).await {
                Ok((link, _)) => close_session(link.frames).await,
                Err(error) => relay.on_dial_failure(&error),
            }

            // The login may only have been slow, and a longer session gives it more time.
            let is_slow = began.elapsed() >= HANDSHAKE_LIMIT_MIN;
            session_timeout =
                if is_slow { PROBE_TIMEOUT_MAX.min(2 * session_timeout) } else { PROBE_TIMEOUT_MIN };
        }
        sleep(PROBE_PAUSE).await;
    }
}

/// Logs in at one address, with a session of its own.
pub async fn try_login(relay: &Arc<Relay>, route: Route, address: Address) -> Verdict {
    let Route { members, transport } = route;
    let limit = CONNECT_LIMIT.max(relay.state().reachability.step_limit().as_duration());
    let connected = connect(Arc::clone(relay), transport.clone(), address.clone(), limit, limit).await;
    let mut frames = match connected {
        Ok((_, stream)) => Framed::new(stream),
        // A certificate need not have the name that the membership has, so only the bundle's addresses count.
        Err(ConnectError::Certificate(reason)) if members.bundle().addresses.contains(&address) => {
            return Verdict::Refused(reason);
        }
        Err(error) => return Verdict::Unreachable(error.to_string()),
    };

    let request = SessionState::new(limit).to_request(Some(false));
    let reason = match timeout(limit, handshake(&mut frames, &request, &transport)).await {
        Ok(Ok((response, Ok(())))) if response.is_refusal() => "the server refuses sessions".to_owned(),
        Ok(Ok((_, Ok(())))) => {
            close_session(frames).await;
            return Verdict::Accepted;
        }
        Ok(Ok((_, Err(reason)))) => return Verdict::Refused(format!("{address}: cannot log in: {reason}")),
        Ok(Err(reason)) => reason,
        Err(_) => format!("no session within {}", human_duration(limit)),
    };
    Verdict::Unreachable(format!("{address}: {reason}"))
}

async fn close_session(mut frames: Framed) {
    frames.push(&Request::CloseSession.to_frame(OWN_XID));
    drop(timeout(CONNECT_LIMIT, frames.exchange()).await); // otherwise the session expires
}

async fn connect(
    relay: Arc<Relay>,
    transport: Transport,
    address: Address,
    tcp_limit: Duration,
    tls_limit: Duration,
) -> Result<(Address, AnyStream), ConnectError> {
    let began = Instant::now();
    let stream = dial::connect(&relay.resolver, std::slice::from_ref(&address), &[], tcp_limit).await;
    let stream = stream.map_err(ConnectError::Other)?;
    if stream.peer_addr().is_ok_and(|peer| peer == relay.listen) {
        return Err(ConnectError::Other(format!("{address}: that is this sidecar")));
    }
    relay.state().reachability.on_connected(began.elapsed().into());

    match encrypt(&transport, stream, &address.host, tls_limit).await {
        Ok(stream) => Ok((address, stream)),
        Err(ConnectError::Certificate(reason)) => {
            Err(ConnectError::Certificate(format!("{address}: {reason}")))
        }
        Err(ConnectError::Other(reason)) => Err(ConnectError::Other(format!("{address}: {reason}"))),
    }
}

/// Does the TLS handshake with a member, if the bundle has TLS.
pub async fn encrypt(
    transport: &Transport,
    stream: TcpStream,
    host: &str,
    limit: Duration,
) -> Result<AnyStream, ConnectError> {
    drop(stream.set_nodelay(true)); // a closed socket fails later
    let encrypted = timeout(limit, transport.encrypt(stream, host)).await;
    let encrypted = encrypted
        .map_err(|_| ConnectError::Other(format!("no TLS handshake within {}", human_duration(limit))))?;
    encrypted.map_err(|error| match error.downcast_ref().map(HandshakeError::fault) {
        Some(HandshakeFault::Other) => ConnectError::Other(format!(
            "TLS: {error:#}: maxClientCnxns may be reached, or the port has no TLS"
        )),
        Some(HandshakeFault::Certificate) => ConnectError::Certificate(format!("TLS: {error:#}")),
        Some(HandshakeFault::NotTls) | None => ConnectError::Other(format!("TLS: {error:#}")),
    })
}

/// Gets the session, and logs in unless that is refused. Returns the response, and why the login has failed.
async fn handshake(
    frames: &mut Framed,
    request: &ConnectRequest,
    transport: &Transport,
) -> Result<(ConnectResponse, Result<(), String>), String> {
    frames.push(&request.encode());
    let mut handshake = Handshake::new(transport.exchange());
    loop {
        let frame = frames.exchange().await.map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset if !handshake.is_logging_in() => {
                format!("{CLOSED_AT_ONCE}, or it does not serve, or is behind the client")
            }
            ErrorKind::UnexpectedEof => "the server closed the connection during the login".to_owned(),
            _ => dial::reason(&error),
        })?;
        match handshake.on_frame(&frame).map_err(|error| error.to_string())? {
            HandshakeStep::Send(request) => frames.push(&request.to_frame(OWN_XID)),
            HandshakeStep::Open(response) | HandshakeStep::Refused(response) => {
                return Ok((response, Ok(())));
            }
            HandshakeStep::LoginFailed(response, error) => return Ok((response, Err(explain_login(&error)))),
        }
    }
}

fn explain_login(error: &LoginError) -> String {
    match error {
        LoginError::WrongPassword | LoginError::NoToken => {
            "the server refuses the user or password; renew the bundle, or the server's logins".to_owned()
        }
        LoginError::ErrorReply(_) | LoginError::InvalidToken(_) => error.to_string(),
    }
}
