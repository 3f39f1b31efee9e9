//! A client for the admin port, which has the same HTTP commands in Quorate and Apache ZooKeeper.
//!
//! Invariants:
//! * every call has a timeout, and a JSON response a size limit;
//! * with TLS to the client ports, a credential is sent in plain text only if the address has `http://`;
//! * a refusal is reported with the setting or the credential that would allow the command.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use hyper::body::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use quorate_base::{Address, Lineage, ServerId};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::admin_address::{AdminAddress, Scheme};
use crate::local_token::LocalToken;
use crate::recovery::RunningMember;
use quorate_api::http::{self, AnyStream, Reply};
use quorate_api::refusal::{KnownRefusal, TOKEN_ADVICE};
use quorate_api::report::{LINEAGE_HEADER, MemberDocument};
use quorate_api::server_info::Role;
use quorate_client::transport::Transport;
use quorate_security::local_token::ConnectionEnds;
use quorate_security::{HandshakeError, HandshakeFault};

/// Timeout for connecting.
const CONNECT_WAIT: Duration = Duration::from_secs(5);
/// Timeout for responses from the server's memory.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_secs(10);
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
    /// The address to connect to, if the port does not listen at `host`. A certificate must still name `host`.
    pub(crate) loopback: Option<SocketAddr>,
    /// The path prefix of the commands, `admin.commandURL`.
    pub(crate) url: String,
    pub(crate) scheme: Scheme,
    /// The transport to the client ports. The scheme decides whether its TLS applies here.
    pub transport: Transport,
    pub login: Login,
}

/// The refusal of a command that may run only once in a while.
#[derive(Debug, thiserror::Error)]
#[error(
    "rate limited: the previous request was less than admin.rateLimiterIntervalInMS ago (default 5 minutes)"
)]
pub(crate) struct RateLimited;

/// The source of the credential for commands that need one. The token of a server on this machine comes first, unless
/// another token is given.
#[derive(Clone, Debug)]
pub enum Login {
    /// The scheme `ip`, with which ZooKeeper and Quorate 0.6.0 apply the ACL of `/` to the client's address.
    ByAddress,
    /// The scheme `ip`; if the server refuses that, the credential that this function returns for the server's address
    /// and its advice.
    Prompt(fn(&str, Option<&str>) -> anyhow::Result<Credential>),
    Given(Credential),
}

impl FromStr for AdminPort {
    type Err = String;

    /// Parses `host:port[/commands]`, optionally with `http://` or `https://`.
    fn from_str(text: &str) -> Result<AdminPort, String> {
        Ok(text.parse::<AdminAddress>()?.port(&Transport::default(), &Login::ByAddress))
    }
}

/// The value of an `Authorization` header.
#[derive(Clone)]
pub struct Credential(String);

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Credential").finish_non_exhaustive()
    }
}

impl Credential {
    /// Reads a credential from the first line of a file.
    pub fn in_file(path: &Path) -> anyhow::Result<Credential> {
        let line = std::fs::File::open(path)
            .and_then(quorate_base::text::read)
            .and_then(quorate_base::text::decode_first_line);
        let parsed = Credential::parse(&line.with_context(|| format!("cannot read {}", path.display()))?);
        parsed.with_context(|| format!("cannot use the first line of {}", path.display()))
    }

    /// Parses `digest user:password`, only `user:password`, `Bearer token`, or only the token.
    pub fn parse(line: &str) -> anyhow::Result<Credential> {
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
}

impl AdminPort {
    /// Returns the same port with this transport and this login.
    pub fn with(&self, transport: &Transport, login: &Login) -> AdminPort {
        AdminPort { transport: transport.clone(), login: login.clone(), ..self.clone() }
    }

    /// Runs a command that needs no credential. An error if the server is not serving.
    pub async fn ask(&self, name: &str) -> anyhow::Result<Value> {
        let ask = async {
            let reply =
                self.send(self.request(Method::GET, name).body(Bytes::new())?, None, ANSWER_WAIT).await?;
            let (status, fields) = (reply.head.status, fields_of(reply).await?);
            ensure!(status.is_success(), "unexpected response status {status}");
            Ok(fields)
        };
        ask.await.with_context(|| format!("cannot ask {} for {name}", self.host))
    }

    /// Returns the role of the server; `None` unless it replies and serves.
    pub async fn server_state(&self) -> Option<Role> {
        Role::parse(self.ask("server_stats").await.ok()?["server_stats"]["server_state"].as_str()?)
    }

    /// Returns the document of `GET /v1/member`; `None` unless this is a Quorate server that has started.
    pub async fn member(&self) -> Option<MemberDocument> {
        serde_json::from_value(self.ask_member().await.ok()?).ok()
    }

    /// Returns what that document says about the disk of the server.
    pub async fn running_member(&self) -> anyhow::Result<RunningMember> {
        RunningMember::of_report(&self.host, self.ask_member().await?).with_context(|| {
            format!("{} does not report its disk: stop it, and name its configuration file", self.host)
        })
    }

    pub(crate) async fn ask_member(&self) -> anyhow::Result<Value> {
        AdminPort { url: "/v1".to_owned(), ..self.clone() }.ask("member").await
    }

    async fn has_tenants(&self) -> bool {
        self.member().await.is_some_and(|document| document.fence.is_some())
    }

    /// Checks that the server accepts the credential for a restore. It does so before it notices that the file is missing.
    pub async fn check_restore(&self) -> anyhow::Result<()> {
        match self.order(Method::POST, "restore").await {
            Err(error) if error.downcast_ref() != Some(&KnownRefusal::EmptyRestore) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Runs a command that needs a credential.
    pub async fn order(&self, method: Method, name: &str) -> anyhow::Result<Value> {
        let order = async {
            let reply = self.send_authorized(self.request(method, name).body(Bytes::new())?).await?;
            result_of(name, reply).await
        };
        // The query may have the id of a promotion, which is a secret.
        let name = name.split('?').next().unwrap_or_default();
        order.await.with_context(|| format!("cannot run {name} on {}", self.host))
    }

    /// Sends a request with a credential to a route below `/v1`. `body` is JSON, or empty.
    pub(crate) async fn call(&self, method: Method, route: &str, body: Vec<u8>) -> anyhow::Result<Value> {
        let request = self.request(method, route).uri(format!("/v1/{route}"));
        let request = request.header(CONTENT_TYPE, "application/json").body(Bytes::from(body))?;
        result_of(route, self.send_authorized(request).await?).await
    }

    /// Asks a Quorate leader to transfer its leadership, and waits until it has.
    pub async fn transfer(&self, to: ServerId) -> anyhow::Result<()> {
        let order = serde_json::to_vec(&serde_json::json!({"to": to.0}))?;
        self.call(Method::POST, "transfer", order).await.map(drop)
    }

    /// Downloads a new snapshot, and passes each chunk to `take`. Returns its history, if the server names one.
    pub async fn snapshot(
        &self,
        mut take: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<Option<Lineage>> {
        let download = async {
            let request = self.request(Method::GET, "snapshot?streaming=true").body(Bytes::new())?;
            let mut reply = self.send_authorized(request).await?;

            // A server that does not serve sends its error with the status 200, too.
            if reply.head.status != StatusCode::OK || !reply.head.headers.contains_key("snapshot_size") {
                return Err(refusal("snapshot", reply).await);
            }
            while let Some(chunk) =
                reply.next_chunk(PIECE_WAIT).await.context("cannot receive the snapshot")?
            {
                take(&chunk)?;
            }
            Ok(reply.head.headers.get(LINEAGE_HEADER).and_then(|value| Lineage::parse(value.to_str().ok()?)))
        };
        download.await.with_context(|| format!("cannot take a snapshot of {}", self.host))
    }

    /// Runs a command that replies with a file, and passes each chunk to `take`.
    pub async fn download(
        &self,
        command: &str,
        mut take: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let download = async {
            let mut reply =
                self.send_authorized(self.request(Method::GET, command).body(Bytes::new())?).await?;
            if reply.head.headers.get(CONTENT_TYPE).is_none_or(|kind| kind != "application/octet-stream") {
                return Err(refusal(command, reply).await);
            }
            while let Some(chunk) = reply.next_chunk(PIECE_WAIT).await? {
                take(&chunk)?;
            }
            Ok(())
        };
        download.await.with_context(|| format!("cannot download a file from {}", self.host))
    }

    /// Restores a snapshot on a running standalone server.
    pub async fn restore(&self, snapshot: Bytes) -> anyhow::Result<()> {
        let upload = async {
            let request =
                self.request(Method::POST, "restore").header(CONTENT_TYPE, "application/octet-stream");
            result_of("restore", self.send_authorized(request.body(snapshot)?).await?).await.map(drop)
        };
        upload.await.with_context(|| format!("cannot restore on {}", self.host))
    }

    fn request(&self, method: Method, name: &str) -> hyper::http::request::Builder {
        Request::builder().method(method).uri(format!("{}/{name}", self.url)).header(HOST, &self.host)
    }

    /// Sends a request with a credential, and returns a reply that does not refuse it. Prompts at most once.
    async fn send_authorized(&self, mut request: Request<Bytes>) -> anyhow::Result<Reply> {
        let is_refusal =
            |reply: &Reply| matches!(reply.head.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);

        // A proof fails if the port is forwarded, and the file is that of another server with the same `dataDir`.
        if let Some(token) = self.local_token().await {
            let reply = self.send(request.clone(), Some(&token), COPY_WAIT).await?;
            if !is_refusal(&reply) {
                return Ok(reply);
            }
        }

        let by_address = Credential("ip".to_owned());
        let (mut credential, mut prompt) = match &self.login {
            Login::ByAddress => (by_address, None),
            Login::Prompt(prompt) => (by_address, Some(prompt)),
            Login::Given(credential) => (credential.clone(), None),
        };
        loop {
            let value = credential.0.parse().context("the credential is not a valid header value")?;
            request.headers_mut().insert(AUTHORIZATION, value);
            let reply = self.send(request.clone(), None, COPY_WAIT).await?;
            if !is_refusal(&reply) {
                return Ok(reply);
            }

            let fields = json_of(reply).await.unwrap_or_default();
            let error = fields["error"].as_str().unwrap_or_default();
            let Some(prompt) = prompt.take() else {
                return Err(self.explain_refusal(&credential, error).await);
            };
            credential = prompt(&self.host, error.contains(TOKEN_ADVICE).then_some(error))?;
        }
    }

    /// Returns the token that the server has written, if this process may read it and has not been given a token.
    pub(crate) async fn local_token(&self) -> Option<LocalToken> {
        match &self.login {
            Login::Given(credential) if credential.of_client().is_none() => None,
            Login::Given(_) | Login::ByAddress | Login::Prompt(_) => LocalToken::find(self).await,
        }
    }

    /// Returns how to get in, after the server has refused `credential` with the text `error`.
    async fn explain_refusal(&self, credential: &Credential, error: &str) -> anyhow::Error {
        let sasl = self.transport.user().map_or("", |_| "; a SASL user does not count on the admin port");
        if KnownRefusal::parse(error) == Some(KnownRefusal::OpenRoot) {
            KnownRefusal::OpenRoot.into()
        } else if credential.0.starts_with("Bearer ") {
            anyhow!(
                "the server refuses this token; --auth-file needs the one in its quorate.adminTokenFile. Without that \
                 setting, each start of the server writes another one to dataDir/quorate-token"
            )
        } else if credential.0.starts_with("digest super:") {
            anyhow!(
                "the server does not accept this password of super; the admin port knows only the one of \
                 quorate.superPasswordFile or the super digest, not that of a JAAS file"
            )
        } else if error.contains(TOKEN_ADVICE) {
            anyhow!("{error}{sasl}")
        } else if self.has_tenants().await {
            anyhow!(
                "with tenants on, only super and the admin token administer: use --auth-file with a file that contains \
                 digest super:PASSWORD, or Bearer TOKEN{sasl}"
            )
        } else {
            anyhow!(
                "all permissions on / are required: use --auth-file with a file that contains digest USER:PASSWORD, or \
                 Bearer TOKEN with the admin token{sasl}. While / is open to everyone, other machines need super \
                 (quorate.superPasswordFile) or that token (quorate.adminTokenFile)"
            )
        }
    }

    /// Sends one request, with the proof of `token`. The head of the reply must arrive within `wait`.
    async fn send(
        &self,
        mut request: Request<Bytes>,
        token: Option<&LocalToken>,
        wait: Duration,
    ) -> anyhow::Result<Reply> {
        let transport = self.scheme.transport(&self.transport);
        ensure!(
            self.scheme != Scheme::Https || transport.has_tls(),
            "https needs --tls-ca, or --admin-tls-ca if the client port has no TLS"
        );
        let stream = timeout(CONNECT_WAIT, self.connect(&transport)).await;
        let (stream, ends) = match stream.context("connection timed out")? {
            // A bad certificate is no reason to suggest plain text.
            Err(error) if error.downcast_ref().map(HandshakeError::fault) == Some(HandshakeFault::NotTls) => {
                bail!(
                    "{error:#}; to send the credential unencrypted, use --admin http://{}, or \
                 --admin http:// for all members",
                    self.host
                )
            }
            stream => stream?,
        };
        if let Some(token) = token {
            request.headers_mut().insert(AUTHORIZATION, token.proof(ends).parse()?);
        }

        let reply = timeout(wait, http::send(stream, request)).await.context("response timed out")?;
        let tls = if transport.has_tls() { "" } else { " If it has TLS, use https:// and --tls-ca" };
        reply.with_context(|| {
            format!("no response; is this the admin port, by default 8080, and not the client port?{tls}")
        })
    }

    async fn connect(&self, transport: &Transport) -> anyhow::Result<(AnyStream, ConnectionEnds)> {
        let Address { host, port } = Address::parse(&self.host).map_err(anyhow::Error::msg)?;
        let target = self.loopback.map_or_else(|| self.host.clone(), |socket| socket.to_string());
        let is_localhost = self.loopback.is_some()
            || host == "localhost"
            || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());

        let stream = match TcpStream::connect(&target).await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && !is_localhost => bail!(
                "cannot connect to {target}: {error}; if the server runs with admin.serverAddress=127.0.0.1, use --admin \
                 localhost:{port} on its machine"
            ),
            stream => stream.with_context(|| format!("cannot connect to {target}"))?,
        };
        stream.set_nodelay(true)?;
        let ends = ConnectionEnds { client: stream.local_addr()?, server: stream.peer_addr()? };

        let stream = transport.encrypt(stream, &host).await;
        Ok((stream.with_context(|| format!("cannot connect to {target} with TLS"))?, ends))
    }
}

/// Returns the fields of the reply to the command `name`, or why the server has refused it.
async fn result_of(name: &str, reply: Reply) -> anyhow::Result<Value> {
    if reply.head.status != StatusCode::OK {
        return Err(refusal(name, reply).await);
    }
    fields_of(reply).await
}

/// Returns why the server has refused the command `name`. ZooKeeper often sends only a status.
async fn refusal(name: &str, reply: Reply) -> anyhow::Error {
    let status = reply.head.status;
    let fields = json_of(reply).await.unwrap_or_default();
    match (fields["error"].as_str(), status) {
        (Some(error), _) => parse_error(error),
        (None, StatusCode::TOO_MANY_REQUESTS) => RateLimited.into(),
        (None, StatusCode::SERVICE_UNAVAILABLE) => anyhow!("disabled by admin.{name}.enabled=false"),
        (None, status) => anyhow!("unexpected response status {status}: is this the admin port?"),
    }
}

/// Returns the fields of a reply, or the error in them.
async fn fields_of(reply: Reply) -> anyhow::Result<Value> {
    let fields = json_of(reply).await?;
    match fields["error"].as_str() {
        Some(error) => Err(parse_error(error)),
        None => Ok(fields),
    }
}

/// Converts the field `error` of a reply. Callers can downcast it to a [`KnownRefusal`], if it is one.
fn parse_error(error: &str) -> anyhow::Error {
    KnownRefusal::parse(error).map_or_else(|| anyhow!("{error}"), anyhow::Error::new)
}

async fn json_of(reply: Reply) -> anyhow::Result<Value> {
    let body = timeout(ANSWER_WAIT, reply.bytes(ANSWER_BYTES_MAX)).await.context("response timed out")?;
    let body = body.map_err(|error| anyhow!("cannot read the response: {error}"))?;
    serde_json::from_slice(&body).context("the response is not JSON: is this the admin port?")
}

/// Fails if a server has hidden the ids of sessions in its reply.
pub(crate) fn check_session_ids<'a>(mut ids: impl Iterator<Item = &'a i64>) -> anyhow::Result<()> {
    ensure!(
        ids.all(|id| *id != 0),
        "with tenants, only an administrator sees the ids of sessions; pass the admin token or the password of super with \
         --auth-file"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_address::Admin;
    use crate::discovery::Members;
    use crate::inspection::is_unknown_command;
    use crate::tests::MockHttp;

    #[tokio::test]
    async fn unknown_command_of_an_older_server_is_recognized() {
        for (body, expected) in [
            (r#"{"command":"sessions","error":"Unknown command: sessions"}"#, true),
            (r#"{"command":"sessions","error":"not serving"}"#, false),
        ] {
            let server = MockHttp::start(200, body).await;
            let admin = Admin::At(vec![server.address.parse().unwrap()]);
            let members = Members {
                servers: Vec::new(),
                admin,
                transport: Transport::default(),
                login: Login::ByAddress,
            };
            assert_eq!(is_unknown_command(&members.sessions().await.unwrap_err()), expected);
        }
    }

    #[tokio::test]
    async fn admin_port_without_tls_gets_a_hint() {
        let server = MockHttp::start(400, "").await;
        let port: AdminPort = format!("https://{}", server.address).parse().unwrap();
        let port = port.with(&Transport::of_system(None).unwrap(), &Login::ByAddress);
        let error = format!("{:#}", port.ask("ruok").await.unwrap_err());
        assert!(error.contains("use --admin http://"), "{error}");
    }

    #[test]
    fn admin_port_parses_host_and_command_url() {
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
    fn credential_scheme_is_parsed_or_inferred() {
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
