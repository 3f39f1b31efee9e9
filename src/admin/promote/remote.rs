//! The requests of a promotion to real servers: HTTP, four-letter words and sessions of the client library.

use std::time::Duration;

use anyhow::Context as _;
use hyper::Method;
use quorate_base::{Address, EnsembleConfig};
use quorate_core::proto::ErrorCode;
use quorate_zab::{PROMOTION_PATH, PromotionStep};
use zookeeper_client::{Acls, Client, CreateMode, EnsembleUpdate, Error, Permission};

use super::network::{Network, RequestError, SourceSession, StandbyPort};
use crate::admin_port::{AdminPort, Credential};
use crate::report::StandbyReport;
use crate::session_tunnel::SessionTunnel;
use crate::status::members::all_of;
use crate::status::query::{self, AdminPortChoice};
use crate::status::server_info::{Role, ServerReply};
use crate::transport::{Transport, close, is_without_reply};

const CONFIG_PATH: &str = "/zookeeper/config";
/// Timeout for a session at the source.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The client ports of real servers.
pub struct RemoteNetwork {
    pub transport: Transport,
    /// The user who writes through a standby.
    pub credential: Option<Credential>,
    /// The user who reconfigures the source.
    pub source_credential: Option<Credential>,
}

/// A session of the client library at the source.
pub struct RemoteSession {
    client: Client,
    credential: Option<Credential>,
    _tunnel: Option<SessionTunnel>,
}

impl StandbyPort for AdminPort {
    fn host(&self) -> &str {
        &self.host
    }

    async fn report(&self) -> anyhow::Result<StandbyReport> {
        let reply = self.order(Method::GET, "standby").await?;
        serde_json::from_value(reply).with_context(|| format!("{} sent an unexpected reply", self.host))
    }

    async fn send(&self, step: &PromotionStep) -> anyhow::Result<()> {
        let query = match step {
            PromotionStep::Announce(id) => &format!("id={id}"),
            PromotionStep::Join => "join=true",
            PromotionStep::Follow => "join=false",
            PromotionStep::Force => "force=true",
        };
        self.order(Method::POST, &format!("promote?{query}")).await.map(drop)
    }

    async fn role(&self) -> Option<Role> {
        self.server_state().await
    }
}

impl Network for RemoteNetwork {
    type Port = AdminPort;
    type Session = RemoteSession;

    async fn query(&self, servers: Vec<Address>) -> Vec<ServerReply> {
        // In parallel, since each server of a lost source takes a timeout.
        all_of(servers, |address| query::ask(address, AdminPortChoice::Skip, self.transport.clone())).await
    }

    async fn connections(&self, server: &ServerReply) -> Option<String> {
        query::send_word(server, "cons", &self.transport).await
    }

    async fn write_promotion(
        &self,
        port: &AdminPort,
        standby: &StandbyReport,
        id: &str,
    ) -> anyhow::Result<()> {
        let host = port.host.rsplit_once(':').map_or("", |(host, _)| host);
        let port = if self.transport.has_tls() { standby.secure_client_port } else { standby.client_port };
        let port =
            port.with_context(|| format!("standby {} has no client port for this connection", standby.id))?;

        // ZooKeeper 3.4 does not know the newer request for creating a node.
        let connector = Client::connector().with_server_version(3, 4, 0);
        let (client, _tunnel) = self.transport.open(connector, &format!("{host}:{port}")).await?;
        authenticate(&client, self.credential.as_ref()).await?;

        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        let written = match client.create(PROMOTION_PATH, id.as_bytes(), &options).await {
            Err(Error::NodeExists) => client.set_data(PROMOTION_PATH, id.as_bytes(), None).await.map(drop),
            created => created.map(drop),
        };
        close(client).await;

        let written = written.or_else(|error| if is_without_reply(&error) { Ok(()) } else { Err(error) });
        written.with_context(|| format!("cannot write {PROMOTION_PATH} to the followed ensemble"))
    }

    async fn open(&self, servers: &str) -> Result<RemoteSession, RequestError> {
        let connector = Client::connector().with_connection_timeout(CONNECT_TIMEOUT).with_fail_eagerly();
        let (client, _tunnel) = self.transport.open(connector, servers).await?;
        Ok(RemoteSession { client, credential: self.source_credential.clone(), _tunnel })
    }

    fn has_source_user(&self) -> bool {
        self.source_credential.is_some()
    }
}

impl SourceSession for RemoteSession {
    async fn membership(&self) -> Result<EnsembleConfig, RequestError> {
        let (text, _) = self.client.get_config().await?;
        let members = EnsembleConfig::parse(&String::from_utf8_lossy(&text));
        Ok(members.map_err(|error| Error::UnexpectedError(error.to_string()))?)
    }

    async fn reconfigure(&self, members: &[String], version: i64) -> Result<(), RequestError> {
        authenticate(&self.client, self.credential.as_ref()).await?;
        let ensemble = members.iter().map(String::as_str);
        self.client.update_ensemble(EnsembleUpdate::New { ensemble }, Some(version)).await?;
        Ok(())
    }

    async fn is_config_read_only(&self) -> bool {
        let Ok((acl, _)) = self.client.get_acl(CONFIG_PATH).await else { return false };
        !acl.iter().any(|entry| entry.permission().has(Permission::WRITE))
    }

    async fn may_write_config(&self) -> bool {
        // The write has a wrong version, which a server checks after the ACL.
        matches!(self.client.set_data(CONFIG_PATH, b"", Some(i32::MAX)).await, Err(Error::BadVersion))
    }

    async fn close(self) {
        close(self.client).await;
    }
}

impl From<Error> for RequestError {
    fn from(error: Error) -> RequestError {
        // The client library has no variants for these codes.
        let temporary = [ErrorCode::NewConfigNoQuorum, ErrorCode::ReconfigInProgress].map(ErrorCode::as_wire);
        let text = error.to_string();
        match error {
            Error::BadVersion => RequestError::Temporary(text),
            Error::UnexpectedErrorCode(code) if temporary.contains(&code) => RequestError::Temporary(text),
            Error::ReconfigDisabled | Error::Unimplemented => RequestError::ReconfigDisabled(text),
            error if is_without_reply(&error) => RequestError::NoReply(text),
            _ => RequestError::Refused(text),
        }
    }
}

/// Adds a user to a session. The admin token is no user, and adds nothing.
async fn authenticate(client: &Client, credential: Option<&Credential>) -> Result<(), Error> {
    match credential.and_then(Credential::of_client) {
        Some((scheme, secret)) => client.auth(scheme, secret.as_bytes()).await,
        None => Ok(()),
    }
}
