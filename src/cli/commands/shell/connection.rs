//! The session of a shell, which may be closed and opened again.
//!
//! Invariants:
//! * the credentials of `addauth` and watches end with their session.
//!
//! See also: requests (`execute`).

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use zookeeper_client::{Client, Connector, SessionState};

use super::screen::Screen;
use super::watches::Watches;
use super::zkcli_format::Event;
use crate::connection::contexts::is_among;
use crate::connection::{ConnectionArgs, Endpoint, note_chroot};
use quorate_client::connect_string::ConnectString;
use quorate_client::session_tunnel::SessionTunnel;
use quorate_client::transport::close;
use quorate_tools::discovery::Members;
use quorate_tools::subtree::Ensemble;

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
    /// The ensemble of the current session.
    pub endpoint: Endpoint,
    /// The ensemble with which the shell began, and the flags that led to it.
    first: (Endpoint, ConnectionArgs),
    pub stdin_use: StdinUse,
    /// Whether the command was given without `shell`, so that no script expects zkCli's texts.
    pub is_short_form: bool,
    /// The options of new sessions.
    connector: Connector,
    pub screen: Screen,
    /// The client of the current session, which may have ended; `None` without one.
    pub current: watch::Sender<Option<Client>>,
    /// The tunnel of the current session.
    tunnel: Option<SessionTunnel>,
    /// Schemes and credentials of the session: that of `--auth-file`, and those from `addauth`.
    pub auths: Vec<(String, Vec<u8>)>,
    /// The watches of the session; `None` without one.
    pub watches: Option<Watches>,
    /// The chroot of the last change.
    noted_chroot: Mutex<String>,
}

impl Connection {
    /// Creates a connection without a session.
    pub fn new(
        args: ConnectionArgs,
        endpoint: Endpoint,
        connector: Connector,
        screen: Screen,
        stdin_use: StdinUse,
    ) -> Connection {
        let (auths, (current, tunnel, watches)) = (endpoint.ensemble().auths, Default::default());
        let first = (endpoint.clone(), args);
        let noted_chroot = Mutex::default();
        Connection {
            endpoint,
            first,
            stdin_use,
            is_short_form: false,
            connector,
            screen,
            current,
            tunnel,
            auths,
            watches,
            noted_chroot,
        }
    }

    /// Returns the ensemble with the session's credentials, for commands that open sessions of their own.
    pub fn ensemble(&self) -> Ensemble {
        Ensemble { auths: self.auths.clone(), ..self.endpoint.ensemble() }
    }

    /// Returns the admin ports of the ensemble.
    pub fn members(&self) -> anyhow::Result<Members> {
        Ok(self.endpoint.members())
    }

    /// Returns the endpoint for servers that a command names. Those of another ensemble get nothing of a context.
    pub fn endpoint_at(&self, servers: ConnectString) -> anyhow::Result<Endpoint> {
        let (first, args) = &self.first;
        if is_among(&servers, &first.servers) {
            Ok(Endpoint { servers, ..first.clone() })
        } else if first.context.is_some() {
            args.resolve_other(servers)
        } else {
            Ok(Endpoint { servers, admin: args.flags.admin.clone(), forwarded: None, ..first.clone() })
        }
    }

    /// Opens a session, after closing the current one. The errors are those of `Endpoint::connect`.
    pub async fn open(&mut self) -> anyhow::Result<()> {
        self.close().await;
        let (client, tunnel) = self.endpoint.connect(self.connector.clone()).await?;
        self.tunnel = tunnel;
        self.watches = Some(Watches::new(&client, self.screen.clone()));
        self.current.send_replace(Some(client));
        Ok(())
    }

    /// Closes the session, and waits until the server has confirmed it. Returns whether there was one.
    pub async fn close(&mut self) -> bool {
        self.auths = self.endpoint.ensemble().auths;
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

    /// Names the chroot of a change, unless the previous change had the same one.
    pub fn note_chroot(&self, servers: &ConnectString) {
        let mut noted = self.noted_chroot.lock().unwrap_or_else(PoisonError::into_inner);
        if *noted != servers.chroot {
            noted.clone_from(&servers.chroot);
            note_chroot(servers);
        }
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
