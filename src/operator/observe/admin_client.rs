//! HTTP client of the servers' admin ports.
//!
//! Invariants:
//! * every call has a timeout and a maximum size of the reply;
//! * a server with certificates authenticates the operator by mutual TLS, and gets the token only for a standby's phase;
//! * a request for a report has no token, since any pod can have the name and the labels of a member.
//!
//! See also: decisions based on reports (`plan`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::LengthLimitError;
use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode};
use serde_json::Value;
use tokio::net::TcpStream;

use crate::api::http::{self, AnyStream};
use crate::api::report::standby::StandbyPhase;
use crate::api::tenant::TenantsReport;
use crate::certificates::Certificates;
use crate::desired_state::RequestedState;
use crate::observe::member_report::MemberReport;
use crate::observe::observed_state::PodSummary;
use crate::observe::pod_summary;
use crate::security::TlsContext;
use crate::security::certificate::Host;

/// Timeout for reading a member's report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a command. A leadership transfer waits until the successor is in sync.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of a reply. A report has a line for each of at most 255 members.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// The same for the list of tenants, each of which takes about 400 bytes, and for the lists of sessions and ephemeral nodes.
const LIST_BYTES_MAX: usize = 16 << 20;
const REPORT_PATH: &str = "/v1/member";
const TENANTS_PATH: &str = "/v1/tenants";
const STANDBY_PATH: &str = "/commands/standby";
const DUMP_PATH: &str = "/commands/dump";

/// The paths of the ephemeral nodes, by the id of their session.
pub type Ephemerals = BTreeMap<i64, Vec<String>>;

/// The error of a call.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The server did not reply in time.
    #[error("no reply in time")]
    Timeout,
    #[error("connection: {0}")]
    Connection(String),
    /// The certificates for the connection cannot be used.
    #[error("certificate: {0}")]
    Certificate(String),
    /// The server rejected the request with this status and text.
    #[error("{0}: {1}")]
    Refused(StatusCode, String),
    /// The reply is not a valid report.
    #[error("report: {0}")]
    Report(String),
}

/// Address and credentials of a server's admin port.
#[derive(Clone)]
pub struct AdminClient {
    /// Host and port.
    address: String,
    token: String,
    /// The members' certificate. The server must present it too, and it must be valid for one of these hosts.
    tls: Option<(Arc<TlsContext>, Vec<Host>)>,
}

impl AdminClient {
    /// Creates a client without TLS.
    pub fn plain(address: &str, token: &str) -> AdminClient {
        AdminClient { address: address.to_owned(), token: token.to_owned(), tls: None }
    }

    /// Creates a client of the server in a pod, with TLS if the pod has certificates.
    pub fn to_pod(
        requested: &RequestedState,
        pod: &PodSummary,
        token: &str,
        certificates: &Certificates,
    ) -> Result<AdminClient, Error> {
        let address = pod_summary::address(&pod.address, requested.spec.network.ports.admin);
        if !pod.has_certificates {
            return Ok(AdminClient::plain(&address, token));
        }

        let unusable = |reason: &dyn std::fmt::Display| Error::Certificate(reason.to_string());
        let pair = certificates.pair().ok_or_else(|| unusable(&"the members' certificate is missing"))?;
        let tls = TlsContext::of_pem(&pair.own, &pair.trusted).map_err(|error| unusable(&error))?;
        // The members may have another domain than the spec.
        let hosts = pair.hosts_of(requested, pod.pool, pod.ordinal);
        let hosts =
            std::iter::once(requested.host_in(pod.pool, pod.ordinal, requested.spec.network.domain()))
                .chain(hosts)
                .map(Host::Name)
                .collect();
        Ok(AdminClient { address, token: token.to_owned(), tls: Some((Arc::new(tls), hosts)) })
    }
}

/// Reads the report of a server.
pub async fn report(access: AdminClient) -> Result<MemberReport, Error> {
    MemberReport::parse(&raw_report(access, REPORT_TIMEOUT).await?).map_err(Error::Report)
}

/// Reads the report of a server as it is sent.
pub async fn raw_report(access: AdminClient, limit: Duration) -> Result<Bytes, Error> {
    call(access, Method::GET, REPORT_PATH, Bytes::new(), limit).await
}

/// Reads how far the promotion of a standby has got.
pub async fn standby_phase(access: AdminClient) -> Result<StandbyPhase, Error> {
    #[derive(serde::Deserialize)]
    struct Reply {
        phase: StandbyPhase,
    }
    let answer = call(access, Method::GET, STANDBY_PATH, Bytes::new(), REPORT_TIMEOUT).await?;
    let reply: Reply = serde_json::from_slice(&answer).map_err(|error| Error::Report(error.to_string()))?;
    Ok(reply.phase)
}

/// Sends a command to a server.
pub async fn command(access: AdminClient, path: &str, body: Value) -> Result<(), Error> {
    let body = Bytes::from(body.to_string());
    call(access, Method::POST, path, body, COMMAND_TIMEOUT).await.map(drop)
}

/// Reads the tenants and logins of a server.
pub async fn tenants(access: AdminClient) -> Result<TenantsReport, Error> {
    let answer = call(access, Method::GET, TENANTS_PATH, Bytes::new(), REPORT_TIMEOUT).await?;
    serde_json::from_slice(&answer).map_err(|error| Error::Report(error.to_string()))
}

/// Reads all ephemeral nodes.
pub async fn ephemerals(access: AdminClient) -> Result<Ephemerals, Error> {
    #[derive(serde::Deserialize)]
    struct Reply {
        session_id_to_ephemeral_paths: Ephemerals,
    }
    let answer = call(access, Method::GET, DUMP_PATH, Bytes::new(), COMMAND_TIMEOUT).await?;
    let reply: Reply = serde_json::from_slice(&answer).map_err(|error| Error::Report(error.to_string()))?;
    Ok(reply.session_id_to_ephemeral_paths)
}

/// Writes or deletes the entry of a tenant.
pub async fn change_tenant(
    access: AdminClient,
    method: Method,
    name: &str,
    body: Value,
) -> Result<(), Error> {
    let (path, body) = (format!("{TENANTS_PATH}/{name}"), Bytes::from(body.to_string()));
    call(access, method, &path, body, COMMAND_TIMEOUT).await.map(drop)
}

async fn call(
    access: AdminClient,
    method: Method,
    path: &str,
    body: Bytes,
    limit: Duration,
) -> Result<Bytes, Error> {
    // A standby with addresses in a wrong domain does not take the certificate for a member's.
    let needs_token = path != REPORT_PATH && access.tls.is_none() || path == STANDBY_PATH;
    let bytes_max = if [TENANTS_PATH, STANDBY_PATH, DUMP_PATH].contains(&path) {
        LIST_BYTES_MAX
    } else {
        ANSWER_BYTES_MAX
    };
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header("host", &access.address)
        .header("content-type", "application/json");
    if needs_token {
        request = request.header("authorization", format!("Bearer {}", access.token));
    }

    let exchange = async {
        let request = request.body(body).map_err(connection_error)?;
        let reply = http::send(connect(&access).await?, request).await.map_err(connection_error)?;
        let status = reply.head.status;
        let body = reply.bytes(bytes_max).await.map_err(|error| match error.is::<LengthLimitError>() {
            true => Error::Report(format!("more than {bytes_max} bytes")),
            false => connection_error(error),
        })?;
        if !status.is_success() {
            return Err(Error::Refused(status, String::from_utf8_lossy(&body).trim().to_owned()));
        }
        Ok(body)
    };
    tokio::time::timeout(limit, exchange).await.map_err(|_| Error::Timeout)?
}

async fn connect(access: &AdminClient) -> Result<AnyStream, Error> {
    let stream = TcpStream::connect(&access.address).await.map_err(connection_error)?;
    Ok(match &access.tls {
        None => Box::new(stream),
        Some((tls, hosts)) => Box::new(tls.connect(stream, hosts).await.map_err(connection_error)?),
    })
}

fn connection_error(error: impl std::fmt::Display) -> Error {
    Error::Connection(error.to_string())
}
