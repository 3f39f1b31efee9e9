//! Clients with and without TLS, and probes that show which of them a member admits.
//!
//! Invariants:
//! * a probe goes to a pod's own address, since the Service hides a port that is still open;
//! * a client counts as admitted only if it gets a session.
//!
//! See also: clients that write (`checker`).

use std::io::ErrorKind;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use quorate_security::TlsContext;
use quorate_security::authority::{CertificateAuthority, CertificateRequest, IssuedCertificate};
use quorate_security::certificate::{Host, parse_pem};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use zookeeper_client::TlsOptions;

use crate::support::checker::Endpoint;
use crate::support::cluster::{pods, service_ip};

const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Long enough that the operator does not warn of the expiry.
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(365 * 86_400);

/// How a client connects.
pub enum Transport {
    Plain,
    Tls {
        /// The trusted CAs, as PEM text.
        ca: String,
        /// The client's own certificate.
        identity: Option<IssuedCertificate>,
    },
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Nothing listens on the port.
    PortClosed,
    /// The port is open, but the client gets no session.
    Rejected,
    Admitted,
}

impl Transport {
    /// Returns the client Service of the ensemble `main`. With TLS, the certificate must have the Service's IP address.
    pub async fn endpoint(&self, namespace: &str) -> anyhow::Result<Endpoint> {
        let address = format!("{}:{}", service_ip(namespace, "main-client").await?, self.port());
        let Transport::Tls { ca, identity } = self else { return Ok(Endpoint { address, tls: None }) };

        let mut tls = TlsOptions::new().with_pem_ca(ca)?;
        if let Some(own) = identity {
            tls = tls.with_pem_identity(&own.certificate, &own.key)?;
        }
        Ok(Endpoint { address, tls: Some(tls) })
    }

    /// Probes every member of the ensemble `main`, and returns the result for each pod.
    pub async fn probe_members(&self, namespace: &str) -> anyhow::Result<Vec<Admission>> {
        let name = Host::Name(format!("main-client.{namespace}.svc"));
        let mut results = Vec::new();
        for pod in pods(namespace).await? {
            let context = || format!("cannot probe port {} of {}", self.port(), pod["metadata"]["name"]);
            let address = pod["status"]["podIP"].as_str().with_context(context)?;
            let result = timeout(PROBE_TIMEOUT, self.probe(address, &name)).await;
            results.push(result.with_context(context)?.with_context(context)?);
        }
        Ok(results)
    }

    /// Fails unless the probe of every member gives `expected`.
    pub async fn ensure(&self, namespace: &str, expected: Admission) -> anyhow::Result<()> {
        let found = self.probe_members(namespace).await?;
        let is_expected = !found.is_empty() && found.iter().all(|one| *one == expected);
        ensure!(is_expected, "port {} of the members: {found:?} instead of {expected:?}", self.port());
        Ok(())
    }

    fn port(&self) -> u16 {
        match self {
            Transport::Plain => 2181,
            Transport::Tls { .. } => 2281,
        }
    }

    async fn probe(&self, address: &str, name: &Host) -> anyhow::Result<Admission> {
        let stream = match TcpStream::connect((address, self.port())).await {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Ok(Admission::PortClosed),
            connected => connected?,
        };

        let context = match self {
            Transport::Plain => return Ok(open_session(stream).await),
            Transport::Tls { ca, identity: Some(own) } => TlsContext::of_pem(own, ca)?,
            Transport::Tls { ca, identity: None } => {
                TlsContext::of_authorities(parse_pem(ca).map_err(anyhow::Error::msg)?)?
            }
        };
        match context.connect(stream, std::slice::from_ref(name)).await {
            Ok(stream) => Ok(open_session(stream).await),
            Err(_) => Ok(Admission::Rejected),
        }
    }
}

/// Asks for a new session, and leaves it to expire.
async fn open_session(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Admission {
    // The length of a ConnectRequest, its version and last zxid, the timeout, the session id, an empty password, read-only.
    let request = [&29i32.to_be_bytes()[..], &[0; 12], &4000i32.to_be_bytes(), &[0; 13]].concat();
    // The length of the reply, its version, the timeout, the session id.
    let mut reply = [0; 20];

    let exchange = async {
        stream.write_all(&request).await?;
        stream.flush().await?;
        stream.read_exact(&mut reply).await
    };
    if exchange.await.is_ok() && reply[12..] != [0; 8] { Admission::Admitted } else { Admission::Rejected }
}

/// Creates a CA named `authority`. Returns its certificate, and one that it has issued for `hosts`.
pub fn issue_by_new_ca(authority: &str, hosts: &[&str]) -> anyhow::Result<(String, IssuedCertificate)> {
    let until = SystemTime::now() + CERTIFICATE_LIFETIME;
    let authority = CertificateAuthority::new(authority, until)?;
    let issued = authority.issue(&CertificateRequest { name: "e2e", hosts, serial: 1, until })?;
    Ok((authority.certificate(), issued))
}
