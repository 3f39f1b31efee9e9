//! Finds out why no session can be opened.
//!
//! Invariants:
//! * the reasons come from new connections, since the client library reports none;
//! * credentials travel only by the caller's transport. The other kind of connection gets only `srvr`, or TLS's hello;
//! * nothing that an election or a restart can cause counts as permanent.

use std::fmt;
use std::io::{self, ErrorKind};
use std::time::Duration;

use quorate_api::report::{MEMBER_WORD, MemberDocument};
use quorate_base::wire::DecodeError;
use quorate_proto::{ErrorCode, Request};
use quorate_security::{HandshakeError, HandshakeFault};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::connection::{Connection, WrongPassword};
use crate::session_tunnel::ProcessIdentity;
use crate::transport::Transport;
use crate::words::{self, NOT_SERVING, REPLY_BYTES_MAX};

/// Timeout for a session.
const SESSION_WAIT: Duration = Duration::from_secs(2);
/// Timeout for each further question to a server that has opened no session.
const QUESTION_WAIT: Duration = Duration::from_secs(1);
/// The time after which a session that is not yet open gets a diagnosis.
const HEAD_START: Duration = Duration::from_millis(500);

/// Why none of the servers opens a session. It is displayed as a line for each.
#[derive(Clone, Debug)]
pub struct Diagnosis {
    faults: Vec<(String, Fault)>,
}

/// Why one server opens no session.
#[derive(Clone, Debug, thiserror::Error)]
enum Fault {
    #[error("unknown host")]
    UnknownHost,
    #[error("connection refused: no server listens on this port")]
    Refused,
    #[error("no answer within {} s", SESSION_WAIT.as_secs())]
    Silent,
    #[error("not a client port of ZooKeeper")]
    Foreign,
    #[error("accepts only TLS, see --tls-ca")]
    TlsOnly,
    #[error("does not speak TLS: use its secureClientPort, or omit --tls-ca")]
    PlainOnly,
    #[error("TLS: {0}")]
    Certificate(String),
    #[error("{}", WrongPassword)]
    WrongPassword,
    #[error("the server requires a user, see --sasl-user")]
    MissingUser,
    #[error("{reason}; see `quorate status --server {server}`")]
    NotServing { reason: String, server: String },
    #[error("no quorum, read-only; use -r in the shell to connect nevertheless")]
    ReadOnly,
    #[error(
        "connections are closed without a reply: maxClientCnxns may be reached, or this is no client port"
    )]
    Closes,
    #[error("{0}")]
    Other(String),
}

impl Diagnosis {
    /// Returns whether waiting helps with none of the servers.
    pub fn is_permanent(&self) -> bool {
        use Fault::*;
        self.faults.iter().all(|(_, fault)| match fault {
            Foreign | TlsOnly | PlainOnly | Certificate(_) | WrongPassword | MissingUser => true,
            // The name of a pod is unknown while it restarts.
            UnknownHost | Refused | Silent | NotServing { .. } | ReadOnly | Closes | Other(_) => false,
        })
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.faults.iter().map(|(server, fault)| format!("{server}: {fault}"));
        f.write_str(&Vec::from_iter(lines).join("\n"))
    }
}

impl std::error::Error for Diagnosis {}

/// Tries all servers, each `host:port`, at once. Returns `None` if one of them opens a session.
pub async fn diagnose(transport: &Transport, servers: &[String]) -> Option<Diagnosis> {
    let probes = JoinSet::from_iter(servers.iter().cloned().map(|server| {
        let transport = transport.clone();
        async move { probe(&transport, &server).await.map(|fault| (server, fault)) }
    }));
    let mut faults = probes.join_all().await.into_iter().collect::<Option<Vec<_>>>()?;
    faults.sort_by_key(|(server, _)| servers.iter().position(|other| other == server));
    Some(Diagnosis { faults })
}

/// Waits for `opening`, unless a permanent fault is found meanwhile. `on_wait` gets a fault that may pass. The error is
/// a [`Diagnosis`] if there is one.
pub async fn open_or_diagnose<T, E: Into<anyhow::Error>>(
    transport: &Transport,
    servers: &[String],
    opening: impl Future<Output = Result<T, E>>,
    on_wait: impl FnOnce(&Diagnosis),
) -> anyhow::Result<T> {
    let permanent = async {
        sleep(HEAD_START).await;
        let diagnosis = diagnose(transport, servers).await?;
        // `opening` may have a digest credential that satisfies the server. If not, it fails by itself.
        if diagnosis.faults.iter().any(|(_, fault)| matches!(fault, Fault::MissingUser)) {
            return None;
        }
        if diagnosis.is_permanent() {
            return Some(diagnosis);
        }
        on_wait(&diagnosis);
        None
    };

    let error = tokio::select! {
        biased;
        opened = opening => match opened {
            Ok(opened) => return Ok(opened),
            Err(error) => error.into(),
        },
        Some(diagnosis) = permanent => return Err(diagnosis.into()),
    };
    Err(diagnose(transport, servers).await.map_or(error, Into::into))
}

/// Returns why a server opens no session; `None` if it does.
async fn probe(transport: &Transport, server: &str) -> Option<Fault> {
    match timeout(SESSION_WAIT, try_session(transport, server)).await {
        Ok(Ok(fault)) => fault,
        Ok(Err(error)) => Some(explain(transport, server, &error).await),
        Err(_) => Some(Fault::Silent),
    }
}

async fn try_session(transport: &Transport, server: &str) -> anyhow::Result<Option<Fault>> {
    if lookup_host(server).await.is_err() {
        return Ok(Some(Fault::UnknownHost));
    }

    // A server that requires a user says so only at the first request.
    let mut connection = Connection::open(server, transport).await?;
    let reply = connection.call(&Request::exists("/")).await?;
    if reply.err().and_then(ErrorCode::from_wire) == Some(ErrorCode::SessionClosedRequireSaslAuth) {
        return Ok(Some(Fault::MissingUser));
    }
    let _ = connection.close().await;
    Ok(None)
}

/// Finds the cause of an error of [`try_session`].
async fn explain(transport: &Transport, server: &str, error: &anyhow::Error) -> Fault {
    let io_error = error.downcast_ref::<io::Error>().map(io::Error::kind);
    let as_it_is = Fault::Other(error.root_cause().to_string());
    match io_error {
        _ if error.is::<WrongPassword>() => return Fault::WrongPassword,
        Some(ErrorKind::ConnectionRefused) => return Fault::Refused,
        Some(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) => return as_it_is,
        _ => {}
    }

    if let Some(handshake) = error.downcast_ref::<HandshakeError>() {
        if handshake.is_peer_expired() {
            return Fault::Certificate(format!("{handshake}; see `quorate setup renew`"));
        }
        if is_about_certificate(handshake) {
            return Fault::Certificate(handshake.to_string());
        }
        let plain = ask(&Transport::default(), server, "srvr").await.unwrap_or_default();
        // A port with both protocols may have closed the connection because its server was restarting. So ask again.
        let is_plain = words::mode_in(&plain).is_some() && !speaks_tls(server).await;
        return match is_plain {
            true => Fault::PlainOnly,
            false if handshake.is_closed() => Fault::Closes,
            false => Fault::Other(format!("TLS: {handshake}")),
        };
    }

    let reply = match ask(transport, server, "srvr").await {
        Ok(reply) => reply,
        Err(handshake) => return Fault::Certificate(handshake.to_string()),
    };
    let mode = words::mode_in(&reply);
    if mode == Some("read-only") {
        Fault::ReadOnly
    } else if mode.is_some() || reply.contains(NOT_SERVING) {
        let usual = mode.is_none().then(|| "no quorum, or an election in progress".to_owned());
        let reason = reported_reason(transport, server).await.or(usual);
        reason.map_or(as_it_is, |reason| Fault::NotServing { reason, server: server.to_owned() })
    } else if !transport.has_tls() && speaks_tls(server).await {
        Fault::TlsOnly
    } else if error.is::<DecodeError>() {
        Fault::Foreign
    } else {
        Fault::Closes
    }
}

/// Returns why a member of Quorate accepts no clients, in its own words.
async fn reported_reason(transport: &Transport, server: &str) -> Option<String> {
    let report: MemberDocument =
        serde_json::from_str(&ask(transport, server, MEMBER_WORD).await.ok()?).ok()?;
    report.reason.or(report.waiting)
}

/// Returns the reply to a four-letter word, which is empty if there is none. Fails if the server refuses the client's
/// certificate: with TLS 1.3, it does so after the client's end of the handshake.
async fn ask(transport: &Transport, server: &str, word: &str) -> Result<String, HandshakeError> {
    let mut reply = Vec::new();
    let exchange = async {
        let stream = transport.connect(server).await.ok()?;
        words::send(stream, word.as_bytes(), REPLY_BYTES_MAX, &mut reply).await.err()
    };
    match timeout(QUESTION_WAIT, exchange).await {
        Ok(Some(error)) if error.kind() == ErrorKind::InvalidData => Err(error.into()),
        _ => Ok(String::from_utf8_lossy(&reply).into_owned()),
    }
}

/// Returns whether a port presents a certificate. The handshake ends there, since no server's authority is trusted.
async fn speaks_tls(server: &str) -> bool {
    let handshake = async {
        let identity = ProcessIdentity::shared().ok()?;
        let stream = TcpStream::connect(server).await.ok()?;
        identity.tls.connect(stream, &[]).await.err()
    };
    matches!(timeout(QUESTION_WAIT, handshake).await, Ok(Some(error)) if is_about_certificate(&error))
}

fn is_about_certificate(error: &HandshakeError) -> bool {
    error.fault() == HandshakeFault::Certificate
}
