//! The console's session, with the user's credentials.
//!
//! Invariants:
//! * it is opened by the first call that needs it, so that the members can be shown without a quorum;
//! * it is replaced after it has expired, as it does while a laptop sleeps.

use quorate_client::session_tunnel::SessionTunnel;
use quorate_client::transport::close;
use tokio::sync::Mutex;
use zookeeper_client::Client;

use super::api::CallError;
use crate::commands::shell::connection::stays_disconnected;
use crate::connection::Endpoint;

/// A session that is opened on demand.
pub struct Session {
    endpoint: Endpoint,
    /// Locked while a session is opened, so that concurrent calls share it.
    current: Mutex<Option<(Client, Option<SessionTunnel>)>>,
}

impl Session {
    pub fn new(endpoint: Endpoint) -> Session {
        Session { endpoint, current: Mutex::new(None) }
    }

    /// Runs requests. Fails if the session has no server for long, since the client would hold them until it expires.
    pub async fn run<T>(
        &self,
        requests: impl AsyncFnOnce(&Client) -> Result<T, CallError>,
    ) -> Result<T, CallError> {
        let client = self.client().await?;
        let synced = async {
            // Its server may be behind the one on which a plan, or the user's own client, has just written.
            client.sync("/").await?;
            requests(&client).await
        };
        tokio::select! {
            result = synced => result,
            () = stays_disconnected(&client) => Err(zookeeper_client::Error::ConnectionLoss.into()),
        }
    }

    async fn client(&self) -> anyhow::Result<Client> {
        let mut current = self.current.lock().await;
        if let Some((client, _)) = current.as_ref().filter(|(client, _)| !client.state().is_terminated()) {
            return Ok(client.clone());
        }

        let opened = self.endpoint.connect(Client::connector().with_fail_eagerly()).await?;
        Ok(current.insert(opened).0.clone())
    }

    pub async fn close(&self) {
        if let Some((client, _tunnel)) = self.current.lock().await.take() {
            close(client).await;
        }
    }
}
