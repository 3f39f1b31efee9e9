//! The requests of a promotion to real servers: HTTP, four-letter words and sessions of the client library.

use std::time::Duration;

use anyhow::{Context as _, bail};
use hyper::Method;
use quorate_base::{Address, EnsembleConfig, ServerId};
use quorate_core::proto::ErrorCode;
use quorate_zab::{PROMOTION_PATH, PromotionStep};
use tokio::time::timeout;
use zookeeper_client::{Acls, Client, Connector, CreateMode, EnsembleUpdate, Error, Permission};

use super::network::{Network, RequestError, SourceSession, StandbyPort};
use crate::admin_port::{AdminPort, Credential, check_session_ids};
use crate::discovery::query::{self, AdminPortChoice};
use crate::discovery::survey::{all_of, ask_members};
use crate::environment::Console;
use quorate_api::report::standby::StandbyReport;
use quorate_api::server_info::{Role, ServerReply};
use quorate_client::session_tunnel::SessionTunnel;
use quorate_client::transport::{Transport, close, is_without_reply};

const CONFIG_PATH: &str = "/zookeeper/config";
/// A node that always exists, and has the same parent as the node of a promotion.
const QUOTA_PATH: &str = "/zookeeper/quota";
/// Timeout for a session at the source.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The client ports of real servers.
pub struct RemoteNetwork {
    /// The transport to the source.
    pub transport: Transport,
    /// The transport to the standbys, which may have another CA and other users.
    pub standby_transport: Transport,
    /// The user who writes through a standby.
    pub credential: Option<Credential>,
    /// The user who reconfigures the source, or writes there.
    pub source_credential: Option<Credential>,
}

/// The admin port of a real standby.
pub struct RemoteStandby {
    pub port: AdminPort,
    /// Whether the standby may be forced although its source serves.
    pub abandons_clients: bool,
}

/// A session of the client library at the source.
pub struct RemoteSession {
    client: Client,
    credential: Option<Credential>,
    _tunnel: Option<SessionTunnel>,
}

/// Returns these admin ports, and those of the other standbys of their ensemble. Prints the standbys that do not reply.
pub async fn with_other_standbys(
    mut ports: Vec<AdminPort>,
    transport: &Transport,
    console: &dyn Console,
) -> Vec<AdminPort> {
    let mut reports = Vec::new();
    for port in &ports {
        reports.extend(port.member().await.map(|report| (report, port.clone())));
    }
    let Some((first, named)) = reports.first() else { return ports };
    let Ok(mut others) = first.own_members() else { return ports };
    others.members.retain(|id, _| reports.iter().all(|(report, _)| report.id != id.0));

    // A named port that has not replied may belong to one of the other standbys, and must not be added twice.
    let is_named = |found: &AdminPort, ports: &[AdminPort]| ports.iter().any(|port| port.host == found.host);
    let admin = first.admin_port.map_or(AdminPortChoice::Default, AdminPortChoice::At);
    let is_other = |id: &ServerId| others.members.contains_key(id);
    for (id, reply) in ask_members(vec![others.clone()], 2181, admin, transport).await {
        match (named.of_peer(&reply), &reply.fault) {
            (Some(port), _) if is_other(&id) && !is_named(&port, &ports) => ports.push(port),
            (None, Some(fault)) if is_other(&id) && !reply.has_replied() => {
                console.warn(&format!("standby {id} at {} does not reply: {fault}", reply.address));
            }
            (_, _) => {}
        }
    }
    ports
}

impl RemoteStandby {
    fn query(&self, step: &str) -> String {
        format!("promote?{step}{}", if self.abandons_clients { "&abandon=true" } else { "" })
    }
}

impl StandbyPort for RemoteStandby {
    fn host(&self) -> &str {
        &self.port.host
    }

    async fn report(&self) -> anyhow::Result<StandbyReport> {
        let reply = self.port.order(Method::GET, "standby").await?;
        let report: StandbyReport = serde_json::from_value(reply)
            .with_context(|| format!("{} sent an unexpected reply", self.host()))?;
        check_session_ids(report.sessions_here.iter().chain(&report.sessions_elsewhere))?;
        Ok(report)
    }

    async fn send(&self, step: &PromotionStep) -> anyhow::Result<()> {
        let step = match step {
            PromotionStep::Announce(id) => &format!("id={id}"),
            PromotionStep::Join => "join=true",
            PromotionStep::Follow => "join=false",
            // `check` has just made this standby query the source. Without `abandon` it would wait for the same timeout
            // again.
            PromotionStep::Force => {
                return self.port.order(Method::POST, "promote?force=true&abandon=true").await.map(drop);
            }
        };
        self.port.order(Method::POST, &self.query(step)).await.map(drop)
    }

    async fn check(&self, step: &PromotionStep) -> anyhow::Result<()> {
        let step = match step {
            PromotionStep::Announce(_) | PromotionStep::Follow => "check=announce",
            PromotionStep::Join => "check=join",
            PromotionStep::Force => "check=force",
        };
        self.port.order(Method::POST, &self.query(step)).await.map(drop)
    }

    async fn role(&self) -> Option<Role> {
        self.port.server_state().await
    }
}

impl RemoteNetwork {
    /// Opens the session that writes the txn of a promotion: at the source if there is a user for it, and otherwise at a standby.
    async fn open_writer(
        &self,
        port: &RemoteStandby,
        standby: &StandbyReport,
    ) -> anyhow::Result<RemoteSession> {
        let (servers, transport, credential) = if self.source_credential.is_some() {
            (standby.source_clients.join(","), &self.transport, &self.source_credential)
        } else {
            let host = port.host().rsplit_once(':').map_or("", |(host, _)| host);
            let port = if self.standby_transport.has_tls() {
                standby.secure_client_port
            } else {
                standby.client_port
            };
            let port = port
                .with_context(|| format!("standby {} has no client port for this connection", standby.id))?;
            (format!("{host}:{port}"), &self.standby_transport, &self.credential)
        };

        // ZooKeeper 3.4 does not know the newer request for creating a node.
        let connector = Client::connector().with_server_version(3, 4, 0);
        let session = self.open_session(transport, connector, &servers, standby).await;
        let session = session.with_context(|| format!("cannot open a session at {servers}"))?;
        authenticate(&session.client, credential.as_ref()).await?;
        Ok(session)
    }

    async fn open_session(
        &self,
        transport: &Transport,
        connector: Connector,
        servers: &str,
        standby: &StandbyReport,
    ) -> Result<RemoteSession, Error> {
        // Such a server accepts any user of the scheme `digest`, and this one has no rights.
        let connector = if standby.requires_digest {
            connector.with_auth("digest", b"quorate:promote")
        } else {
            connector
        };
        let (client, _tunnel) = transport.open(connector, servers).await?;
        Ok(RemoteSession { client, credential: self.source_credential.clone(), _tunnel })
    }
}

impl Network for RemoteNetwork {
    type Port = RemoteStandby;
    type Session = RemoteSession;

    async fn query(&self, servers: Vec<Address>) -> Vec<ServerReply> {
        // In parallel, since each server of a lost source takes a timeout.
        all_of(servers, |address| query::ask(address, AdminPortChoice::Skip, self.transport.clone())).await
    }

    async fn connections(&self, server: &ServerReply) -> Option<String> {
        query::send_word(server, "cons", &self.transport).await
    }

    async fn check_promotion(&self, port: &RemoteStandby, standby: &StandbyReport) -> anyhow::Result<()> {
        // Both writes must fail: a server checks the ACL before the version, and before it finds that a node exists.
        let session = self.open_writer(port, standby).await?;
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        let failure = match session.client.set_data(PROMOTION_PATH, b"", Some(i32::MAX)).await.err() {
            Some(Error::NoNode) => session.client.create(QUOTA_PATH, b"", &options).await.err(),
            failure => failure,
        };
        close(session.client).await;

        match failure {
            None | Some(Error::BadVersion | Error::NodeExists) => Ok(()),
            Some(error) if is_without_reply(&error) => {
                bail!("cannot write to the followed ensemble: {error}")
            }
            Some(error) => bail!(
                "cannot write {PROMOTION_PATH}: {error}. Name a user of the followed ensemble who may create nodes in \
                 /zookeeper: with --no-reconfig and --source-auth-file, or with --sasl-user"
            ),
        }
    }

    async fn write_promotion(
        &self,
        port: &RemoteStandby,
        standby: &StandbyReport,
        id: &str,
    ) -> anyhow::Result<()> {
        let RemoteSession { client, _tunnel, .. } = self.open_writer(port, standby).await?;
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        let written = match client.create(PROMOTION_PATH, id.as_bytes(), &options).await {
            // The node may be left from an earlier promotion.
            Err(Error::NodeExists) => client.set_data(PROMOTION_PATH, id.as_bytes(), None).await.map(drop),
            created => created.map(drop),
        };
        close(client).await;

        let written = written.or_else(|error| if is_without_reply(&error) { Ok(()) } else { Err(error) });
        written.with_context(|| format!("cannot write {PROMOTION_PATH} to the followed ensemble"))
    }

    async fn open(&self, servers: &str, standby: &StandbyReport) -> Result<RemoteSession, RequestError> {
        let connector = Client::connector().with_connection_timeout(CONNECT_TIMEOUT).with_fail_eagerly();
        Ok(self.open_session(&self.transport, connector, servers, standby).await?)
    }

    fn has_source_user(&self) -> bool {
        self.source_credential.is_some()
    }

    fn logs_in_as_super(&self) -> bool {
        self.transport.user().is_some_and(|(user, _)| user == "super")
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
        // The client library ends a session only while it is connected, and a request waits for that.
        drop(timeout(CONNECT_TIMEOUT, self.client.sync("/")).await);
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
