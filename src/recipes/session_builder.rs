//! The settings of a session: timeout, TLS and credentials.

use std::path::Path;
use std::time::Duration;

use quorate_client::transport::Transport;
use quorate_security::{Secret, StoreSettings};
use zookeeper_client::{self as zk, Client};

use crate::error::{Error, Result};
use crate::session::{Session, connection_timeout};

/// The default of the requested session timeout.
const SESSION_TIMEOUT: Duration = Duration::from_secs(15);

/// The settings of a session, from [`Session::builder`]. They also apply after a reconnect, and to [`Session::renew`].
#[derive(Clone, Debug)]
#[must_use]
pub struct SessionBuilder {
    servers: String,
    timeout: Duration,
    transport: Transport,
    connector: zk::Connector,
}

impl SessionBuilder {
    pub(crate) fn new(servers: &str) -> SessionBuilder {
        let (transport, connector) = (Transport::default(), Client::connector());
        SessionBuilder { servers: servers.to_owned(), timeout: SESSION_TIMEOUT, transport, connector }
    }

    /// Sets the requested session timeout, 15 s by default. [`Client::session_timeout`] returns the granted one.
    pub fn with_timeout(self, timeout: Duration) -> SessionBuilder {
        SessionBuilder { timeout, ..self }
    }

    /// Turns on TLS, and reads its PEM files: the trusted authorities, and the client's certificate and key, which may
    /// be one file.
    pub fn with_tls(self, authorities: &Path, identity: Option<(&Path, &Path)>) -> Result<SessionBuilder> {
        let own = identity.map(|(certificate, key)| StoreSettings {
            key_file: (key != certificate).then(|| key.to_owned()),
            ..StoreSettings::pem(certificate)
        });
        let transport = Transport::of_pem(authorities, own)
            .map_err(|error| Error::Connect(zk::Error::UnexpectedError(format!("{error:#}"))))?;
        Ok(SessionBuilder { transport: transport.with_user(self.transport.user()), ..self })
    }

    /// Sets the user for SASL with DIGEST-MD5.
    pub fn with_sasl(self, user: &str, password: &str) -> SessionBuilder {
        let user = Some((user.to_owned(), Secret::new(password)));
        SessionBuilder { transport: self.transport.with_user(user), ..self }
    }

    /// Adds a credential, such as `user:password` of the scheme `digest`.
    pub fn with_auth(self, scheme: &str, credential: &[u8]) -> SessionBuilder {
        SessionBuilder { connector: self.connector.with_auth(scheme, credential), ..self }
    }

    /// Sets TLS and SASL as the command line has read them.
    #[doc(hidden)]
    pub fn with_transport(self, transport: Transport) -> SessionBuilder {
        SessionBuilder { transport, ..self }
    }

    /// Opens the session. It tries until the session's timeout has passed.
    pub async fn connect(self) -> Result<Session> {
        Session::connect_with(move || self.clone().open()).await
    }

    async fn open(self) -> Result<Client, zk::Error> {
        let client = self.request(self.timeout).await?;
        let granted = client.session_timeout();
        if connection_timeout(granted) == connection_timeout(self.timeout) {
            return Ok(client);
        }

        // A holder must leave a hung server within the granted time, and an open session keeps its connection timeout.
        drop(client);
        self.request(granted).await
    }

    async fn request(&self, timeout: Duration) -> Result<Client, zk::Error> {
        let connector = self.connector.clone().with_session_timeout(timeout);
        let connector = connector.with_connection_timeout(connection_timeout(timeout));
        Ok(self.transport.open(connector, &self.servers).await?.0)
    }
}
