//! A client for the admin port, which has the same HTTP commands in Quorate and Apache ZooKeeper.
//!
//! In: an address, a credential, a command. Out: the response as JSON, or a file.
//!
//! Invariants:
//! * every call has a timeout, and a JSON response a size limit;
//! * a refusal is reported with the setting or the credential that would allow the command;
//! * a credential is read from a file or a hidden prompt, never from the command line.
//!
//! See also: checking and storing a copy (`snapshot::backup`), promoting standbys (`promote`).

use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::pin::pin;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::time::timeout;

use super::password::prompt_password;
use super::transport::Transport;

/// Timeout for connecting.
const CONNECT_WAIT: Duration = Duration::from_secs(5);
/// Timeout for responses from the server's memory.
const ANSWER_WAIT: Duration = Duration::from_secs(10);
/// Timeout for responses that require writing or reading a snapshot, which takes minutes with a large tree on a slow
/// disk.
const COPY_WAIT: Duration = Duration::from_secs(3_600);
/// Maximum pause between two chunks of a file.
const PIECE_WAIT: Duration = Duration::from_secs(60);
/// Maximum size of a JSON response: enough for the connection list of a busy server.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The address of ZooKeeper's HTTP commands on a server.
#[derive(Clone, Debug)]
pub struct AdminPort {
    /// `host:port`.
    pub host: String,
    /// The path prefix of the commands, `admin.commandURL`.
    url: String,
    /// Whether it was written with `https://`.
    is_https: bool,
    pub transport: Transport,
}

impl FromStr for AdminPort {
    type Err = String;

    /// Parses `host:port[/commands]`, optionally with `http://` or `https://`.
    fn from_str(text: &str) -> Result<AdminPort, String> {
        let is_https = text.trim().starts_with("https://");
        let plain =
            text.trim().trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/');
        let (host, url) = plain.split_at(plain.find('/').unwrap_or(plain.len()));
        let port = host.rsplit_once(':').filter(|(name, _)| !name.is_empty()).map(|(_, port)| port);
        if port.and_then(|port| port.parse::<u16>().ok()).is_none_or(|port| port == 0) {
            return Err(
                "expected host:port, followed by admin.commandURL if that is not /commands".to_owned()
            );
        }
        let url = if url.is_empty() { "/commands" } else { url };
        Ok(AdminPort {
            host: host.to_owned(),
            url: url.to_owned(),
            is_https,
            transport: Transport::default(),
        })
    }
}

/// A list of admin ports.
pub type AdminPorts = Box<[AdminPort]>;

/// Parses `host:port,…`.
pub fn parse_ports(text: &str) -> Result<AdminPorts, String> {
    let ports = text.split(',').map(str::trim).filter(|port| !port.is_empty()).map(str::parse);
    let ports = ports.collect::<Result<AdminPorts, String>>()?;
    if ports.is_empty() { Err("no admin port given; expected host:port,…".to_owned()) } else { Ok(ports) }
}

/// The value of an `Authorization` header.
#[derive(Clone)]
pub struct Credential(String);

impl Credential {
    /// Returns the credential of the scheme `ip`, which authenticates by the client's address.
    pub fn by_address() -> Credential {
        Credential("ip".to_owned())
    }

    /// Reads a credential from the first line of a file.
    pub fn in_file(path: &Path) -> anyhow::Result<Credential> {
        let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
        let parsed = Credential::parse(text.lines().next().unwrap_or_default());
        parsed.with_context(|| format!("the first line of {}", path.display()))
    }

    /// Parses `digest user:password`, only `user:password`, `Bearer token`, or only the token.
    fn parse(line: &str) -> anyhow::Result<Credential> {
        let line = line.trim();
        // A password may contain spaces, and a scheme never contains a colon.
        let named = line.split_once(' ').filter(|(scheme, _)| !scheme.contains(':'));
        // A scheme without a secret is a mistake, not a token.
        let is_token = !line.contains(':') && line != "digest" && line != "Bearer";
        let (scheme, secret) = named.unwrap_or((if is_token { "Bearer" } else { "digest" }, line));
        if secret.is_empty() || (scheme == "digest" && !secret.contains(':')) {
            bail!("expected digest USER:PASSWORD or Bearer TOKEN");
        }
        Ok(Credential(format!("{scheme} {}", secret.trim())))
    }

    /// Returns scheme and secret of a user, as clients send them; `None` for the admin token.
    pub fn of_client(&self) -> Option<(&str, &str)> {
        self.0.split_once(' ').filter(|(scheme, _)| *scheme != "Bearer")
    }

    /// Prompts for a credential on the terminal.
    fn ask(host: &str) -> anyhow::Result<Credential> {
        let prompt = format!("USER:PASSWORD for {host}, of a user with all permissions on /: ");
        let line = prompt_password(&prompt).context("read a password")?;
        eprintln!();
        Credential::parse(&line)
    }
}

impl AdminPort {
    /// Returns the same port with this transport.
    pub fn with(self, transport: Transport) -> AdminPort {
        AdminPort { transport, ..self }
    }

    /// Runs a command that needs no credential. An error if the server is not serving.
    pub async fn ask(&self, name: &str) -> anyhow::Result<Value> {
        let request = self.request(Method::GET, name).body(Full::default())?;
        let answer = self.exchange(request, ANSWER_WAIT, async |response| {
            let (status, answer) = (response.status(), json_of(response).await?);
            match answer["error"].as_str() {
                Some(error) => bail!("{error}"),
                None if status.is_success() => Ok(answer),
                None => bail!("unexpected response status {status}"),
            }
        });
        answer.await.with_context(|| format!("ask {} for {name}", self.host))
    }

    /// Returns the document of `GET /v1/member`.
    pub async fn member_report(&self) -> anyhow::Result<Value> {
        AdminPort { url: "/v1".to_owned(), ..self.clone() }.ask("member").await
    }

    /// Runs a command that needs a credential.
    pub async fn order(
        &self,
        credential: Option<Credential>,
        method: Method,
        name: &str,
    ) -> anyhow::Result<Value> {
        let request = || self.request(method.clone(), name).body(Full::default());
        let done = self.authorized(credential, request, async |response| {
            if response.status() != StatusCode::OK {
                return self.refusal(name, response).await;
            }
            let answer = json_of(response).await?;
            match answer["error"].as_str() {
                Some(error) => bail!("{error}"),
                None => Ok(Some(answer)),
            }
        });
        let name = name.split('?').next().unwrap_or_default();
        done.await.with_context(|| format!("{name} on {}", self.host))
    }

    /// Downloads a new snapshot, and passes each chunk to `take`.
    pub async fn snapshot(
        &self,
        credential: Option<Credential>,
        mut take: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let request = || self.request(Method::GET, "snapshot?streaming=true").body(Full::default());
        let received = self.authorized(credential, request, async |response| {
            let is_file = response.headers().get("snapshot_size").is_some();
            if response.status() != StatusCode::OK || !is_file {
                return self.refusal("snapshot", response).await;
            }
            let mut body = response.into_body();
            while let Some(frame) =
                timeout(PIECE_WAIT, body.frame()).await.context("no more data within the timeout")?
            {
                if let Ok(piece) = frame.context("receive the snapshot")?.into_data() {
                    take(&piece)?;
                }
            }
            Ok(Some(()))
        });
        received.await.with_context(|| format!("take a snapshot of {}", self.host))
    }

    /// Restores a snapshot on a running standalone server.
    pub async fn restore(&self, credential: Option<Credential>, snapshot: Bytes) -> anyhow::Result<()> {
        let request = || {
            let request = self.request(Method::POST, "restore");
            request.header(CONTENT_TYPE, "application/octet-stream").body(Full::new(snapshot.clone()))
        };
        let restored = self.authorized(credential, request, async |response| {
            if response.status() != StatusCode::OK {
                return self.refusal("restore", response).await;
            }
            match json_of(response).await?["error"].as_str() {
                Some(error) => bail!("{error}"),
                None => Ok(Some(())),
            }
        });
        restored.await.with_context(|| format!("restore on {}", self.host))
    }

    fn request(&self, method: Method, name: &str) -> hyper::http::request::Builder {
        Request::builder().method(method).uri(format!("{}/{name}", self.url)).header(HOST, &self.host)
    }

    /// Sends a request that needs a credential. If `take` returns `None`, the credential was refused: unless one was
    /// given explicitly, the user is prompted once.
    async fn authorized<T>(
        &self,
        credential: Option<Credential>,
        request: impl Fn() -> Result<Request<Full<Bytes>>, hyper::http::Error>,
        mut take: impl AsyncFnMut(Response<Incoming>) -> anyhow::Result<Option<T>>,
    ) -> anyhow::Result<T> {
        let may_ask = credential.is_none() && io::stdin().is_terminal();
        let mut credential = credential.unwrap_or_else(Credential::by_address);
        for is_last in [!may_ask, true] {
            let mut request = request()?;
            let value = credential.0.parse().context("the credential is not a valid header value")?;
            request.headers_mut().insert(AUTHORIZATION, value);
            if let Some(done) = self.exchange(request, COPY_WAIT, &mut take).await? {
                return Ok(done);
            }
            if is_last {
                break;
            }
            credential = Credential::ask(&self.host)?;
        }
        bail!(
            "all permissions on / are required: use --auth-file with a file that contains digest USER:PASSWORD, or \
             Bearer TOKEN with the admin token"
        )
    }

    /// Turns a refusal into an error; `None` if another credential would help.
    async fn refusal<T>(&self, name: &str, response: Response<Incoming>) -> anyhow::Result<Option<T>> {
        let status = response.status();
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            return Ok(None);
        }
        let answer = json_of(response).await.unwrap_or_default();
        match (answer["error"].as_str(), status) {
            (Some(error), _) => bail!("{error}"),
            (None, StatusCode::TOO_MANY_REQUESTS) => {
                bail!(
                    "rate limit: the last one was less than admin.rateLimiterIntervalInMS ago (default 5 minutes)"
                )
            }
            (None, StatusCode::SERVICE_UNAVAILABLE) => {
                bail!("disabled by admin.{name}.enabled=false")
            }
            (None, status) => bail!("unexpected response status {status}: is this the admin port?"),
        }
    }

    /// Sends one request and processes the response, whose head must arrive within `wait`.
    async fn exchange<T>(
        &self,
        request: Request<Full<Bytes>>,
        wait: Duration,
        take: impl AsyncFnOnce(Response<Incoming>) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        ensure!(!self.is_https || self.transport.has_tls(), "https needs --tls-ca");
        let stream = timeout(CONNECT_WAIT, self.transport.connect(&self.host)).await;
        let stream = stream.context("connection timed out")??;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let talk = async {
            let response = timeout(wait, sender.send_request(request)).await;
            take(response.context("response timed out")?.context("no response")?).await
        };
        // The connection future does the I/O, and is dropped once the exchange is complete.
        let (mut connection, mut talk) = (pin!(connection), pin!(talk));
        tokio::select! {
            answer = &mut talk => return answer,
            ended = &mut connection => drop(ended), // the exchange has the better error
        }
        talk.await
    }
}

async fn json_of(response: Response<Incoming>) -> anyhow::Result<Value> {
    let body = timeout(ANSWER_WAIT, Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect()).await;
    let body =
        body.context("response timed out")?.map_err(|error| anyhow::anyhow!("read the response: {error}"))?;
    serde_json::from_slice(&body.to_bytes()).context("the response is not JSON: is this the admin port?")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_admin_port_may_have_another_url() {
        let read = |text: &str| text.parse::<AdminPort>().map(|port| (port.host, port.url));
        let port = |host: &str, url: &str| Ok((host.to_owned(), url.to_owned()));
        assert_eq!(read("zk1:8080"), port("zk1:8080", "/commands"));
        assert_eq!(read("http://[::1]:8080/"), port("[::1]:8080", "/commands"));
        assert_eq!(read("https://zk1:8080"), port("zk1:8080", "/commands"));
        assert_eq!(read("zk1:8080/zk/admin/"), port("zk1:8080", "/zk/admin"));
        for text in ["", "zk1", ":8080", "zk1:x", "zk1:0"] {
            assert!(read(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_credential_has_a_scheme() {
        let read = |line: &str| Credential::parse(line).map(|credential| credential.0).ok();
        assert_eq!(read("digest super:a b\n").as_deref(), Some("digest super:a b"));
        assert_eq!(read("super:a b").as_deref(), Some("digest super:a b"));
        assert_eq!(read("Bearer a:b c").as_deref(), Some("Bearer a:b c"));
        assert_eq!(read("x509 CN=a").as_deref(), Some("x509 CN=a"));
        assert_eq!(read("0123abc").as_deref(), Some("Bearer 0123abc"));
        for line in ["", "digest super", "digest "] {
            assert_eq!(read(line), None, "{line:?}");
        }
    }
}
