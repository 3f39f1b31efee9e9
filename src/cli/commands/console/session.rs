//! The console's session, with the user's credentials.
//!
//! Invariants:
//! * it is opened by the first call that needs it, so that the members can be shown without a quorum;
//! * it is replaced after it has expired, as it does while a laptop sleeps, and when it has lost its server and does not
//!   know all members.

use std::rc::Rc;

use quorate_base::Address;
use quorate_client::session_tunnel::SessionTunnel;
use quorate_client::transport::close;
use tokio::sync::Mutex;
use zookeeper_client::{Client, SessionState};

use super::api::CallError;
use super::known_members::KnownMembers;
use crate::commands::shell::connection::stays_disconnected;

/// A session that is opened on demand.
pub struct Session {
    known: Rc<KnownMembers>,
    /// Locked while a session is opened, so that concurrent calls share it.
    current: Mutex<Option<OpenSession>>,
}

struct OpenSession {
    client: Client,
    /// The servers to which the client reconnects.
    servers: Vec<Address>,
    _tunnel: Option<SessionTunnel>,
}

impl Session {
    pub fn new(known: Rc<KnownMembers>) -> Session {
        Session { known, current: Mutex::new(None) }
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
        let endpoint = self.known.endpoint();
        let is_usable = |open: &&OpenSession| match open.client.state() {
            SessionState::Disconnected => open.servers == endpoint.servers.addresses,
            state => !state.is_terminated(),
        };
        if let Some(open) = current.as_ref().filter(is_usable) {
            return Ok(open.client.clone());
        }

        let (client, _tunnel) = endpoint.connect(Client::connector().with_fail_eagerly()).await?;
        Ok(current
            .insert(OpenSession { client, servers: endpoint.servers.addresses, _tunnel })
            .client
            .clone())
    }

    pub async fn close(&self) {
        if let Some(open) = self.current.lock().await.take() {
            close(open.client).await;
        }
    }
}
