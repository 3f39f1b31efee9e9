//! The session of a shell, which may be closed and opened again.
//!
//! Invariants:
//! * the credentials of `addauth` and watches end with their session.
//!
//! See also: requests (`execute`).

use std::time::Duration;

use tokio::sync::watch;
use zookeeper_client::{Client, Connector, SessionState};

use super::output::CommandError;
use super::screen::Screen;
use super::watches::Watches;
use super::zkcli_format::{Event, error_on};
use crate::connect_string::ConnectString;
use crate::members::AdminArgs;
use crate::subtree::Ensemble;
use quorate_admin::inspection::Members;
use quorate_client::session_tunnel::SessionTunnel;
use quorate_client::transport::{Transport, close};

/// How long an interactive command waits for the session to reconnect: longer than an election takes.
const RECONNECT_WAIT: Duration = Duration::from_secs(5);

/// The use of standard input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StdinUse {
    /// The commands are arguments, so a command may read its data from there.
    Data,
    Script,
    Terminal,
}

/// The shell's connection to an ensemble.
pub struct Connection {
    /// The servers, and the chroot.
    pub servers: ConnectString,
    pub transport: Transport,
    admin: AdminArgs,
    /// The user in `--auth-file`, as whom every session authenticates; empty without one.
    login: Vec<(String, Vec<u8>)>,
    pub stdin_use: StdinUse,
    /// The options of new sessions.
    connector: Connector,
    pub screen: Screen,
    /// The client of the current session, which may have ended; `None` without one.
    pub current: watch::Sender<Option<Client>>,
    /// The TLS tunnel of the current session; `None` without TLS.
    tunnel: Option<SessionTunnel>,
    /// Schemes and credentials of the session: the login, and those from `addauth`.
    pub auths: Vec<(String, Vec<u8>)>,
    /// The watches of the session; `None` without one.
    pub watches: Option<Watches>,
}

impl Connection {
    /// Creates a connection without a session.
    pub fn new(
        servers: ConnectString,
        transport: Transport,
        admin: AdminArgs,
        connector: Connector,
        screen: Screen,
        stdin_use: StdinUse,
    ) -> anyhow::Result<Connection> {
        let login = Ensemble::of(&servers, &admin.members(&servers.addresses, &transport)?).auths;
        let (auths, (current, tunnel, watches)) = (login.clone(), Default::default());
        Ok(Connection {
            servers,
            transport,
            admin,
            login,
            stdin_use,
            connector,
            screen,
            current,
            tunnel,
            auths,
            watches,
        })
    }

    /// Returns the ensemble with the session's credentials, for commands that open sessions of their own.
    pub fn ensemble(&self) -> Ensemble {
        Ensemble {
            servers: self.servers.clone(),
            transport: self.transport.clone(),
            auths: self.auths.clone(),
        }
    }

    /// Returns the admin ports of the ensemble.
    pub fn members(&self) -> anyhow::Result<Members> {
        self.admin.members(&self.servers.addresses, &self.transport)
    }

    /// Opens a session, after closing the current one.
    pub async fn open(&mut self) -> Result<(), CommandError> {
        self.close().await;
        let opened = self.transport.open(self.connector.clone(), &self.servers.hosts().join(",")).await;
        let (client, tunnel) = opened.map_err(error_on("/"))?;
        self.tunnel = tunnel;
        for (scheme, auth) in &self.login {
            client.auth(scheme, auth).await.map_err(error_on("/"))?;
        }

        let client = match self.servers.chroot.as_str() {
            "" => client,
            chroot => {
                client.chroot(chroot).map_err(|_| format!("the chroot {chroot} is not a valid path"))?
            }
        };
        self.watches = Some(Watches::new(&client, self.screen.clone()));
        self.current.send_replace(Some(client));
        Ok(())
    }

    /// Closes the session, and waits until the server has confirmed it. Returns whether there was one.
    pub async fn close(&mut self) -> bool {
        self.auths.clone_from(&self.login);
        self.watches = None;
        let Some(client) = self.current.send_replace(None) else { return false };
        let was_alive = !client.state().is_terminated();
        if was_alive {
            close(client).await;
        }
        self.tunnel = None;
        was_alive
    }

    /// Returns the client, unless the session has ended.
    pub fn client(&self) -> Option<Client> {
        self.current.borrow().clone().filter(|client| !client.state().is_terminated())
    }

    /// Shows the state of the session.
    pub fn print_state(&self) {
        if let Some(client) = self.client() {
            self.screen.print_event(&Event::session(client.state()));
        }
    }
}

/// Waits until a session has had no server for longer than `RECONNECT_WAIT`.
pub async fn stays_disconnected(client: &Client) {
    let mut states = client.state_watcher();
    loop {
        let is_lost = states.state() == SessionState::Disconnected;
        let wait = if is_lost { RECONNECT_WAIT } else { Duration::MAX };
        if tokio::time::timeout(wait, states.changed()).await.is_err() {
            return;
        }
    }
}

/// Returns the state of a session, as in zkCli's prompt.
pub fn prompt_state(client: Option<&Client>) -> &'static str {
    match client.map(Client::state) {
        None => "CLOSED",
        Some(SessionState::Disconnected) => "CONNECTING",
        Some(SessionState::SyncConnected) => "CONNECTED",
        Some(SessionState::ConnectedReadOnly) => "CONNECTEDREADONLY",
        Some(SessionState::AuthFailed) => "AUTH_FAILED",
        Some(SessionState::Expired | SessionState::Closed) => "CLOSED",
    }
}
