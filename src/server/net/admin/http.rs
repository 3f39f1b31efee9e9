//! The admin port and the metrics port: HTTP for probes, for the operator and for Prometheus.
//!
//! Invariants:
//! * a probe has no side effect and needs no other server;
//! * a connection serves one request, within a timeout. If there are too many connections, the newest replaces one that
//!   has not sent its request, so that a probe gets its reply however slow others are;
//! * requests that change something need the token or a member's certificate.
//!
//! See also: access rights (`access`), ZooKeeper's own commands (`commands`).

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::AUTHORIZATION;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use super::access::{Access, AdminScope, Caller};
use super::commands::{CommandRequest, Commands, authorization};
use super::health::Health;
use super::http_body::{HttpResponse, text_response};
use super::probes::{probe, ready};
use super::runtime_config::RuntimeConfig;
use super::tenants;
use super::token::AdminToken;
use crate::config::AcceptedTls;
use crate::monitors::{acl_monitor, beat, limit_monitor};
use crate::net::client::connection_lists;
use crate::net::client::port::ClientPort;
use crate::net::incoming;
use crate::net::tls::{Accepted, HANDSHAKE_TIMEOUT, PortTls, ServerTls};
use crate::report::fence::Audience;
use crate::report::member_document::admin_report;
use crate::report::{conditions, metrics};
use quorate_api::refusal::TOKEN_ADVICE;
use quorate_base::ServerId;
use quorate_core::tree::tenant::is_within;
use quorate_security::local_token::ConnectionEnds;

/// Maximum number of connections, not counting file transfers. A further one replaces an older one.
const CONNECTIONS_MAX: usize = 64;
const BODY_BYTES_MAX: usize = 4096;
/// Timeout for a file transfer, in addition to that of a request.
const STREAM_WAIT: Duration = Duration::from_secs(3600);
/// Default duration of a drain, during which clients are disconnected one by one.
const DRAIN_SECONDS: u64 = 5;
const DRAIN_SECONDS_MAX: u64 = 600;

/// Settings of the admin port, and the parts of the server that it reports and controls.
#[derive(Clone)]
pub struct AdminContext {
    /// Whether the server is alive, has started, and serves.
    pub health: Arc<Health>,
    /// The identity of the disk; empty until it is known, and if identities are not configured.
    pub disk: Arc<OnceLock<DiskInfo>>,
    /// Which requests are served.
    pub scope: AdminScope,
    /// The token for requests that change something, or show data.
    pub token: Arc<AdminToken>,
    /// Whether a certificate that names a member replaces the token.
    pub trusts_members: bool,
    /// ZooKeeper's commands.
    pub commands: Arc<Commands>,
    /// The settings that can change at runtime.
    pub live: Arc<RuntimeConfig>,
    pub timeouts: HttpTimeouts,
    pub tls: ServerTls,
    /// Cancelled at shutdown.
    pub stop: CancellationToken,
    /// The tasks that the shutdown waits for.
    pub tasks: TaskTracker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpTimeouts {
    /// For reading a request's head.
    pub head: Duration,
    /// For reading a request's body.
    pub body: Duration,
    /// For a whole request, including the longest leadership transfer.
    pub all: Duration,
}

impl Default for HttpTimeouts {
    /// Ten seconds for each half of a request, a minute in all.
    fn default() -> HttpTimeouts {
        let ten = Duration::from_secs(10);
        HttpTimeouts { head: ten, body: ten, all: 6 * ten }
    }
}

/// The identity of a disk.
#[derive(Clone, Debug)]
pub struct DiskInfo {
    pub ensemble_id: String,
    /// A random id of the disk.
    pub incarnation: String,
    /// `Bootstrap`, `Join` or `Resume`.
    pub start_mode: &'static str,
    /// The backup that was restored at this start, and what it holds.
    pub restored: Option<String>,
}

/// The kind of port that accepted a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpPort {
    /// For administration and the operator.
    Admin,
    Metrics,
    /// For Prometheus, with TLS.
    SecureMetrics,
}

impl HttpPort {
    fn name(self) -> &'static str {
        match self {
            HttpPort::Admin => "admin",
            HttpPort::Metrics | HttpPort::SecureMetrics => "metrics",
        }
    }

    /// Returns the TLS settings of the port, and whether it accepts TLS, plain text or both.
    fn tls(self, ports: &ServerTls) -> (&Arc<PortTls>, AcceptedTls) {
        match self {
            HttpPort::Admin => (&ports.admin, ports.admin.security().accepts),
            HttpPort::Metrics => (&ports.metrics, AcceptedTls::Plain),
            // A reload may remove the port's settings. It stays open until a restart, and must not turn to plain text.
            HttpPort::SecureMetrics => match ports.metrics.security().accepts {
                AcceptedTls::Both => (&ports.metrics, AcceptedTls::Both),
                AcceptedTls::Tls | AcceptedTls::Plain => (&ports.metrics, AcceptedTls::Tls),
            },
        }
    }
}

/// Serves requests on this listener until shutdown.
pub fn listen(context: AdminContext, port: HttpPort, listener: TcpListener) {
    context.tasks.clone().spawn(accept(context, port, listener));
}

/// The progress of a connection of the admin port.
#[derive(Debug, Default)]
struct HttpConnectionState {
    /// Ends the connection.
    stop: CancellationToken,
    /// Whether the request has arrived, and its reply is being prepared.
    is_answering: AtomicBool,
    /// Whether a file is being transferred, or written for a transfer.
    is_streaming: AtomicBool,
}

/// Closes a connection if the limit is reached: the oldest that still waits for its client, or else the oldest. File
/// transfers do not count and are not closed, since they need a credential. Returns whether one was closed.
fn evict_connection(connections: &mut Vec<Arc<HttpConnectionState>>) -> bool {
    connections.retain(|connection| !connection.stop.is_cancelled());
    let evictable =
        || connections.iter().enumerate().filter(|(_, connection)| !connection.is_streaming.load(Relaxed));
    let is_full = evictable().count() >= CONNECTIONS_MAX;
    if is_full {
        let waiting = evictable().find(|(_, connection)| !connection.is_answering.load(Relaxed));
        let oldest = waiting.or_else(|| evictable().next()).map_or(0, |(at, _)| at);
        connections.remove(oldest).stop.cancel();
    }
    is_full
}

async fn accept(context: AdminContext, port: HttpPort, listener: TcpListener) {
    let mut connections = Vec::new();
    let log_error = |error| {
        if context.tls.admin.record_rejection().is_some() {
            warn!(%error, ?port, "cannot accept a connection");
        }
    };
    while let Some((stream, from)) = incoming::accept(&listener, &context.stop, log_error).await {
        if evict_connection(&mut connections)
            && let Some(suppressed) = context.tls.admin.record_rejection()
        {
            let name = port.name();
            info!(max = CONNECTIONS_MAX, %from, suppressed, "too many connections on the {name} port; closing an older one");
        }
        let state = Arc::new(HttpConnectionState {
            stop: context.stop.child_token(),
            ..HttpConnectionState::default()
        });
        connections.push(Arc::clone(&state));
        context.tasks.spawn(serve(context.clone(), port, (stream, from), state));
    }
}

/// Serves the one request of a connection.
async fn serve(
    context: AdminContext,
    port: HttpPort,
    (stream, from): (TcpStream, SocketAddr),
    state: Arc<HttpConnectionState>,
) {
    // Marks the connection as ended for `evict_connection`, also after a failed handshake.
    let _ended = state.stop.clone().drop_guard();
    let (tls, accepts) = port.tls(&context.tls);

    let Ok(own_address) = stream.local_addr() else { return };

    let accepted = tokio::select! {
        () = state.stop.cancelled() => return,
        accepted = timeout(context.timeouts.head, tls.accept(stream, accepts)) => accepted,
    };
    let Accepted { stream, certificate } = match accepted {
        Ok(Ok(accepted)) => accepted,
        Ok(Err(error)) => return tls.log_rejection(port.name(), from, &error),
        Err(_) => return tls.log_rejection(port.name(), from, &HANDSHAKE_TIMEOUT),
    };

    let names_member = |certificate| context.tls.members.names_member(certificate);
    let caller = Caller {
        address: from.ip(),
        ends: ConnectionEnds { client: from, server: own_address },
        is_member: context.trusts_members && certificate.as_ref().is_some_and(names_member),
    };

    let service = service_fn(|request| {
        let (context, state) = (&context, &state);
        async move {
            state.is_answering.store(true, Relaxed);
            // Set before the reply is prepared, since writing or reading a whole snapshot takes long.
            state.is_streaming.store(context.commands.is_slow(request.uri().path()), Relaxed);
            let answer = answer(context, port, request, caller).await;
            state.is_answering.store(false, Relaxed);
            state.is_streaming.store(answer.body().is_streamed(), Relaxed);
            Ok::<_, Infallible>(answer)
        }
    });

    // One request per connection, so that idle connections use up no places.
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(context.timeouts.head)
        .max_buf_size(16 << 10)
        .keep_alive(false);
    let connection = http.serve_connection(TokioIo::new(stream), service);

    // Whether more time is needed is known only once the request has arrived.
    let limit = async {
        sleep(context.timeouts.all).await;
        if state.is_streaming.load(Relaxed) {
            sleep(STREAM_WAIT).await;
        }
    };
    tokio::select! {
        () = state.stop.cancelled() => {}
        () = limit => {}
        served = connection => drop(served), // a broken request concerns only its client
    }
}

/// The status and the text of an error.
pub(super) type Refusal = (StatusCode, String);

/// Routes a request to its handler.
async fn answer(
    context: &AdminContext,
    port: HttpPort,
    request: Request<Incoming>,
    caller: Caller,
) -> HttpResponse {
    let path = request.uri().path().to_owned();
    if port == HttpPort::Admin && !context.scope.serves(&path) {
        return refusal(StatusCode::NOT_FOUND, "a sidecar serves /livez, /startupz and /readyz only");
    }

    // Probes come all the time, and need no fresh findings.
    if !matches!(path.as_str(), "/livez" | "/startupz" | "/readyz") {
        beat::on_activity();
    }

    // ZooKeeper's commands check the credentials themselves, by their own rules.
    if let (HttpPort::Admin, Some(name)) = (port, context.commands.name_in(&path)) {
        let access = Access::for_caller(caller, request.headers(), &context.token);
        let request = CommandRequest { name, request, from: caller.address, access };
        return context.commands.answer(request, context.health.clients()).await;
    }

    let is_reading = matches!(*request.method(), Method::GET | Method::HEAD);
    let outcome = match (port, path.as_str()) {
        (HttpPort::Metrics | HttpPort::SecureMetrics, "/metrics") if is_reading => Ok(metrics(context).await),
        (HttpPort::Admin, "/livez") if is_reading => Ok(probe(context.health.is_alive())),
        (HttpPort::Admin, "/startupz") if is_reading => Ok(probe(context.health.has_started())),
        (HttpPort::Admin, "/readyz") if is_reading => Ok(ready(context).await),
        (HttpPort::Admin, "/v1/member") if is_reading => member(context, request.headers(), caller).await,
        (HttpPort::Admin, "/v1/token-file") if is_reading => Ok(token_file(&context.token)),
        (HttpPort::Admin, path) if is_within(path, tenants::ROUTE) => {
            tenants::answer(context, request, caller).await.map(|reply| json_answer(StatusCode::OK, &reply))
        }
        (HttpPort::Admin, "/v1/config") if is_reading => match context.live.values() {
            Ok(values) => Ok(json_answer(StatusCode::OK, &Value::Object(values))),
            Err(reason) => Err((StatusCode::INTERNAL_SERVER_ERROR, reason)),
        },
        (HttpPort::Admin, "/v1/transfer" | "/v1/drain" | "/v1/config")
            if request.method() == Method::POST =>
        {
            change(context, &path, request, caller).await
        }
        (HttpPort::Metrics | HttpPort::SecureMetrics, "/metrics")
        | (
            HttpPort::Admin,
            "/livez" | "/startupz" | "/readyz" | "/v1/member" | "/v1/transfer" | "/v1/drain" | "/v1/config",
        ) => Err((StatusCode::METHOD_NOT_ALLOWED, "method not allowed".to_owned())),
        (_, _) => Err((StatusCode::NOT_FOUND, "not found".to_owned())),
    };
    outcome.unwrap_or_else(|(status, reason)| refusal(status, &reason))
}

/// Checks the credentials of a request that changes something, reads its body, and performs it.
async fn change(
    context: &AdminContext,
    path: &str,
    request: Request<Incoming>,
    caller: Caller,
) -> Result<HttpResponse, Refusal> {
    // A member's certificate replaces the token. So does `super` for a transfer, since it may even remove the leader.
    let is_super = |clients: Arc<ClientPort>| {
        authorization::is_super(request.headers(), caller.address, &clients.server)
    };
    let is_trusted = Access::for_caller(caller, request.headers(), &context.token) == Access::Full
        || path == "/v1/transfer" && context.health.clients().is_some_and(is_super);
    if !is_trusted {
        let cause = match request.headers().get(AUTHORIZATION) {
            Some(value) if value.as_bytes().starts_with(b"Bearer ") => "invalid token",
            Some(_) | None if path == "/v1/transfer" => authorization::NO_ADMINISTRATOR,
            Some(_) | None => "missing header Authorization: Bearer TOKEN",
        };
        return Err((StatusCode::UNAUTHORIZED, format!("{cause}. {TOKEN_ADVICE}")));
    }

    let invalid = |reason: &str| (StatusCode::BAD_REQUEST, reason.to_owned());
    let order = match read_body(context, request, BODY_BYTES_MAX).await? {
        bytes if bytes.is_empty() => json!({}),
        bytes => serde_json::from_slice(&bytes).map_err(|_| invalid("request body is not valid JSON"))?,
    };

    match path {
        "/v1/drain" => drain(context, &order),
        "/v1/config" => configure(context, &order).await,
        _ => transfer(context, &order).await,
    }
}

/// Reads the body of an authorized caller, which is limited in size and time.
pub(super) async fn read_body(
    context: &AdminContext,
    request: Request<Incoming>,
    bytes_max: usize,
) -> Result<Bytes, Refusal> {
    let body = timeout(context.timeouts.body, Limited::new(request.into_body(), bytes_max).collect())
        .await
        .map_err(|_| (StatusCode::REQUEST_TIMEOUT, "timeout reading the request body".to_owned()))?;
    Ok(body.map_err(|_| (StatusCode::BAD_REQUEST, "invalid request body".to_owned()))?.to_bytes())
}

/// Returns the client port, or an error until the server has started.
pub(super) fn started(context: &AdminContext) -> Result<Arc<ClientPort>, Refusal> {
    context.health.clients().ok_or((StatusCode::SERVICE_UNAVAILABLE, "server is starting".to_owned()))
}

fn loop_stalled() -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, "event loop is not responding".to_owned())
}

/// Serves `GET /metrics`.
async fn metrics(context: &AdminContext) -> HttpResponse {
    let content_type = "text/plain; version=0.0.4; charset=utf-8";
    let clients = match started(context) {
        Ok(clients) => clients,
        Err(_) if context.health.is_guest() => {
            return text_response(StatusCode::OK, content_type, metrics::relay::of_starting_guest());
        }
        Err((status, reason)) => return text(status, format!("{reason}\n")),
    };

    // Without the event loop, the conditions still say why it does not reply.
    let metrics = match clients.server.loop_handle.status().await {
        Some(report) => [
            metrics::format::to_prometheus(&metrics::of_server(
                &report,
                &connection_lists::figures(&clients),
            )),
            metrics::conditions::to_prometheus(&conditions::current(&report, &clients)),
            metrics::conditions::settings_to_prometheus(clients.server.four_letter.shared_settings()),
        ]
        .concat(),
        None => metrics::conditions::to_prometheus(&conditions::last(&clients)),
    };
    text_response(StatusCode::OK, content_type, metrics + &metrics::process::to_prometheus())
}

/// Serves `GET /v1/member`.
async fn member(
    context: &AdminContext,
    headers: &HeaderMap,
    caller: Caller,
) -> Result<HttpResponse, Refusal> {
    let clients = started(context)?;
    let Some(report) = clients.server.loop_handle.status().await else {
        let (status, error) = loop_stalled();
        return Ok(json_answer(status, &json!({"error": error, "conditions": conditions::last(&clients)})));
    };
    let mut document = admin_report(context, &report, &clients);

    let access = Access::for_caller(caller, headers, &context.token);
    if authorization::audience(access, headers, caller.address, &clients) == Audience::Administrator {
        document.acl_warning = acl_monitor::warning(&clients.server, Audience::Administrator);
        document.near_limits =
            clients.server.findings.near_limits.borrow().iter().map(limit_monitor::describe).collect();
    }
    Ok(json_answer(StatusCode::OK, &json!(document)))
}

/// Serves `GET /v1/token-file`: tells the tools on this machine where the server has written its token.
fn token_file(token: &AdminToken) -> HttpResponse {
    json_answer(StatusCode::OK, &json!({"file": token.generated_file().map(|file| file.to_string_lossy())}))
}

/// Serves `POST /v1/transfer`: transfers leadership, and replies with the new leader.
async fn transfer(context: &AdminContext, parameters: &Value) -> Result<HttpResponse, Refusal> {
    let clients = started(context)?;
    let target = match parameters.get("to") {
        None | Some(Value::Null) => None,
        Some(target) => {
            let id = target.as_i64();
            Some(ServerId(id.ok_or((StatusCode::BAD_REQUEST, "\"to\" is not a server id".to_owned()))?))
        }
    };
    info!(to = ?target, "leadership transfer requested");
    let outcome = clients.server.loop_handle.transfer(target).await.ok_or_else(loop_stalled)?;
    let leader = outcome.map_err(|reason| (StatusCode::CONFLICT, reason))?;
    Ok(json_answer(StatusCode::OK, &json!({"leaderId": leader.0})))
}

/// Serves `POST /v1/config`: changes all of the given settings, or none.
async fn configure(context: &AdminContext, parameters: &Value) -> Result<HttpResponse, Refusal> {
    let clients = started(context)?;
    let invalid = |reason| (StatusCode::BAD_REQUEST, reason);
    let settings = parameters.as_object();
    let settings = settings.ok_or_else(|| invalid("request body is not a JSON object".to_owned()))?;
    context.live.set(&clients, settings).await.map_err(invalid)?;
    Ok(json_answer(StatusCode::OK, parameters))
}

/// Serves `POST /v1/drain`: starts a drain, and replies without waiting for its end.
fn drain(context: &AdminContext, parameters: &Value) -> Result<HttpResponse, Refusal> {
    let clients = started(context)?;
    let span = |key: &str| match parameters.get(key) {
        None | Some(Value::Null) => Ok(None),
        Some(seconds) => match seconds.as_u64().filter(|seconds| *seconds <= DRAIN_SECONDS_MAX) {
            None => {
                let reason = format!("{key:?} is not a number from 0 to {DRAIN_SECONDS_MAX}");
                Err((StatusCode::BAD_REQUEST, reason))
            }
            seconds => Ok(seconds),
        },
    };
    let (seconds, return_after) = (span("seconds")?.unwrap_or(DRAIN_SECONDS), span("returnAfterSeconds")?);
    info!(seconds, "drain requested");
    clients.drain(Duration::from_secs(seconds), return_after.map(Duration::from_secs));
    Ok(json_answer(StatusCode::ACCEPTED, &json!({"connections": clients.count(), "seconds": seconds})))
}

fn refusal(status: StatusCode, reason: &str) -> HttpResponse {
    json_answer(status, &json!({ "error": reason }))
}

fn json_answer(status: StatusCode, value: &Value) -> HttpResponse {
    text_response(status, "application/json", format!("{value}\n"))
}

pub(super) fn text(status: StatusCode, text: String) -> HttpResponse {
    text_response(status, "text/plain; charset=utf-8", text)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;
    use crate::config::{HostInputs, RawConfig};
    use quorate_base::Millis;

    /// Longer than any test takes.
    const LONG: Duration = Duration::from_secs(3600);

    async fn open(timeouts: HttpTimeouts) -> (AdminContext, std::net::SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("the port is bound");
        let context = AdminContext {
            health: Arc::new(Health::new(|| Millis(0))),
            disk: Arc::default(),
            scope: AdminScope::Server,
            token: Arc::new(AdminToken::of("secret")),
            trusts_members: false,
            commands: Arc::new(Commands {
                url: "/commands".to_owned(),
                written: Vec::new(),
                limits: crate::net::admin::commands::authorization::CommandLimits::default(),
                read_snapshot: |_| Err("no snapshot is read here".to_owned()),
                standby_settings: None,
                inspection: crate::net::admin::commands::inspection::Inspection::new(
                    quorate_base::ServerId(1),
                    Default::default(),
                ),
            }),
            live: Arc::new(RuntimeConfig::new(|_| {}, RawConfig::default(), HostInputs::default())),
            timeouts,
            tls: ServerTls::plain(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        listen(context.clone(), HttpPort::Admin, listener);
        (context, address)
    }

    async fn send(address: std::net::SocketAddr, request: &str) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.expect("the port is open");
        stream.write_all(request.as_bytes()).await.expect("the server reads");
        stream
    }

    /// Reads until the connection ends, which may be by a reset.
    async fn read(mut stream: TcpStream) -> String {
        let mut bytes = Vec::new();
        drop(stream.read_to_end(&mut bytes).await);
        String::from_utf8(bytes).expect("text")
    }

    #[tokio::test]
    async fn slow_connections_do_not_block_probes() {
        let (context, address) = open(HttpTimeouts { head: LONG, body: LONG, all: LONG }).await;
        let mut slow = Vec::new();
        for _ in 0..2 * CONNECTIONS_MAX {
            slow.push(send(address, "POST /v1/drain HTTP/1.1\r\nHost: x\r\n").await);
        }
        let answer = read(send(address, "GET /livez HTTP/1.1\r\nHost: x\r\n\r\n").await).await;
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
        assert_eq!(read(slow.remove(0)).await, "", "the oldest was closed for it");
        context.stop.cancel();
    }

    #[tokio::test]
    async fn failed_handshake_frees_its_place() {
        let (context, _) = open(HttpTimeouts::default()).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        drop(send(listener.local_addr().expect("the port is bound"), "GET / HTTP/1.1\r\n").await);
        let state = Arc::new(HttpConnectionState::default());
        let connection = listener.accept().await.expect("a client has connected");
        serve(context, HttpPort::SecureMetrics, connection, Arc::clone(&state)).await;
        assert!(state.stop.is_cancelled());
    }

    #[test]
    fn streaming_connection_is_never_evicted() {
        let new_connection = || Arc::new(HttpConnectionState::default());
        let (transfer, answered) = (new_connection(), new_connection());
        transfer.is_streaming.store(true, Relaxed);
        answered.is_answering.store(true, Relaxed);
        let mut connections = vec![Arc::clone(&transfer), Arc::clone(&answered)];
        for _ in 0..2 * CONNECTIONS_MAX {
            evict_connection(&mut connections);
            connections.push(new_connection());
        }
        assert!(!transfer.stop.is_cancelled() && !answered.stop.is_cancelled());
        assert_eq!(connections.len(), CONNECTIONS_MAX + 1);
        connections.iter().for_each(|new_connection| new_connection.is_answering.store(true, Relaxed));
        evict_connection(&mut connections);
        assert!(!transfer.stop.is_cancelled() && answered.stop.is_cancelled(), "the oldest of the others");
    }

    #[tokio::test]
    async fn connection_serves_one_request_with_head_and_body_timeouts() {
        let short = Duration::from_millis(20);
        let head = "POST /v1/drain HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer secret\r\n";
        let body = format!("{head}Content-Length: 9\r\n\r\n{{");
        let (_context, address) = open(HttpTimeouts { head: short, body: LONG, all: LONG }).await;
        read(send(address, head).await).await;
        let (_context, address) = open(HttpTimeouts { head: LONG, body: short, all: LONG }).await;
        let answer = read(send(address, &body).await).await;
        assert!(answer.starts_with("HTTP/1.1 408 "), "{answer}");
        let (_context, address) = open(HttpTimeouts { head: LONG, body: LONG, all: short }).await;
        assert_eq!(read(send(address, &body).await).await, "");

        let (_context, address) = open(HttpTimeouts { head: LONG, body: LONG, all: LONG }).await;
        let twice = "GET /livez HTTP/1.1\r\nHost: x\r\n\r\n".repeat(2);
        let answer = read(send(address, &twice).await).await;
        assert_eq!(answer.matches("200 OK").count(), 1, "{answer}");
    }
}
