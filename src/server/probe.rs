//! `quorate server --status`: whether the server with this configuration serves, for health checks and
//! `zkServer.sh status`.
//!
//! See also: the state of a whole ensemble (`quorate status`).

use std::io::{self, Write as _};
use std::time::Duration;
use std::{panic, thread};

use hyper::StatusCode;
use quorate_api::http::{self, AnyStream};
use quorate_client::words;
use quorate_security::{HandshakeError, TlsContext, TlsSettings};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::ServerArgs;
use super::exit::Failure;
use crate::config::{AcceptedTls, Config, ListenAddress};
use crate::startup::load::load;

/// Timeout for the reply.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of the reply.
const REPLY_BYTES_MAX: usize = 64 << 10;
/// What a client port without a reply usually means.
const CLOSES: &str =
    "the client port closes connections at once: this address may have reached maxClientCnxns";

/// Prints the mode of the server, and fails unless it serves.
pub fn run(args: &ServerArgs) -> Result<(), Failure> {
    let config = load(args)?.config;
    let line = block_on(TIMEOUT, probe(&config))
        .map_err(|error| Failure::Unexpected(format!("not serving: {}", error.to_string().trim())))?;
    let line = line.ok_or_else(|| {
        Failure::Unexpected("cannot probe the server: enable the admin port, or allow srvr".to_owned())
    })?;

    let line = match args.json {
        true => serde_json::json!({"serving": true, "mode": line.strip_prefix("Mode: ")}).to_string(),
        false => line,
    };
    writeln!(io::stdout(), "{line}")
        .map_err(|error| Failure::Unexpected(format!("cannot write to standard output: {error}")))
}

/// Returns the line for a server that serves; `None` if no port can tell.
async fn probe(config: &Config) -> io::Result<Option<String>> {
    let security = &config.security;
    let [plain, secure] = [&config.client, &security.secure_client]
        .map(|port| port.as_ref().filter(|_| config.words.allow("srvr")));

    let admin_tls = security.admin.tls.as_ref().filter(|_| security.admin.accepts == AcceptedTls::Tls);
    let ask_admin = async |port: &ListenAddress| readiness(connect(port, admin_tls).await?).await;

    // The admin port does not know the mode, but is less likely to demand a certificate than the secure client port.
    let line = match (plain, &config.admin, secure) {
        (Some(port), admin, _) => match (mode(port, None).await?, admin) {
            (Some(line), _) => line,
            (None, Some(admin)) => format!("{}, but {CLOSES}", ask_admin(&admin.listen).await?),
            (None, None) => return Err(io::Error::other(CLOSES)),
        },
        (None, Some(admin), _) => ask_admin(&admin.listen).await?,
        (None, None, Some(port)) => {
            mode(port, security.clients.tls.as_ref()).await?.ok_or_else(|| io::Error::other(CLOSES))?
        }
        (None, None, None) => return Ok(None),
    };
    Ok(Some(line))
}

async fn connect(port: &ListenAddress, tls: Option<&TlsSettings>) -> io::Result<AnyStream> {
    let tls = tls.map(TlsContext::for_own_port).transpose().map_err(io::Error::other)?;
    let stream = TcpStream::connect((own_host(port.host.as_deref()), port.port)).await?;
    match tls {
        Some(tls) => Ok(Box::new(tls.connect(stream, &[]).await.map_err(io::Error::other)?)),
        None => Ok(Box::new(stream)),
    }
}

/// Returns the line with the mode; `None` if the client port closes the connection without a reply.
async fn mode(port: &ListenAddress, tls: Option<&TlsSettings>) -> io::Result<Option<String>> {
    let is_closed = |error: &io::Error| {
        let handshake = error.get_ref().and_then(|inner| inner.downcast_ref::<HandshakeError>());
        handshake.is_some_and(HandshakeError::is_closed)
    };
    let stream = match connect(port, tls).await {
        Err(error) if is_closed(&error) => return Ok(None),
        stream => stream?,
    };

    let mut reply = Vec::new();
    match words::send(stream, b"srvr", REPLY_BYTES_MAX, &mut reply).await {
        Err(error) if reply.is_empty() && error.kind() == io::ErrorKind::InvalidData => return Err(error),
        _ if reply.is_empty() => return Ok(None),
        _ => {}
    }
    let reply = String::from_utf8_lossy(&reply);
    let mode = words::mode_in(&reply).ok_or_else(|| io::Error::other(&*reply))?;
    Ok(Some(format!("Mode: {mode}")))
}

async fn readiness(stream: AnyStream) -> io::Result<String> {
    let (status, body) = http::get(stream, "/readyz", REPLY_BYTES_MAX).await.map_err(io::Error::other)?;
    if status != StatusCode::OK {
        return Err(io::Error::other(String::from_utf8_lossy(&body).lines().next_back().unwrap_or_default()));
    }
    Ok("serving".to_owned())
}

/// Returns the host at which this machine reaches a port that listens on `host`.
fn own_host(host: Option<&str>) -> &str {
    host.filter(|host| !["0.0.0.0", "::"].contains(host)).unwrap_or("127.0.0.1")
}

/// Waits for a request, which runs on a thread of its own, since the caller's may be a worker of a runtime.
pub fn block_on<T: Send>(
    limit: Duration,
    request: impl Future<Output = io::Result<T>> + Send,
) -> io::Result<T> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async { timeout(limit, request).await? })
    };
    thread::scope(|scope| {
        thread::Builder::new()
            .spawn_scoped(scope, run)?
            .join()
            .unwrap_or_else(|cause| panic::resume_unwind(cause))
    })
}
