//! The servers of a load, and the credentials of its sessions.

use anyhow::bail;
use quorate_client::connect_string::ConnectString;
use quorate_client::connection::{SESSION_TIMEOUT, SessionState, SocketBuffers, name_of};
use quorate_client::transport::Transport;

use crate::compare::Login;
use crate::connection::Connection;

/// Servers, and how to connect to them.
#[derive(Clone)]
pub struct Targets {
    /// The servers as `host:port`; at least one.
    pub(crate) hosts: Vec<String>,
    pub(crate) chroot: String,
    transport: Transport,
    /// Schemes and credentials, as in `addauth`.
    auths: Vec<(String, Vec<u8>)>,
}

impl std::fmt::Debug for Targets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Targets").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

impl Targets {
    pub fn new(servers: ConnectString, transport: Transport, auths: Vec<(String, Vec<u8>)>) -> Targets {
        Targets { hosts: servers.hosts(), chroot: servers.chroot, transport, auths }
    }

    /// Returns the members of a comparison. Without a login, clients use neither TLS nor SASL.
    pub(crate) fn of_members(hosts: Vec<String>, login: Option<&Login>) -> anyhow::Result<Targets> {
        let transport = login.map(Login::transport).transpose()?.unwrap_or_default();
        let chroot = login.map_or("", |_| Login::CHROOT).to_owned();
        Ok(Targets { hosts, chroot, transport, auths: Vec::new() })
    }

    /// Opens a session with the default timeout on one of the servers.
    pub(crate) async fn connect(&self, server: &str) -> anyhow::Result<Connection> {
        self.open(server, SessionState::new(SESSION_TIMEOUT), SocketBuffers::Default).await
    }

    /// Opens or resumes `session` on one of the servers, and adds the credentials.
    pub(crate) async fn open(
        &self,
        server: &str,
        session: SessionState,
        buffers: SocketBuffers,
    ) -> anyhow::Result<Connection> {
        let mut connection = Connection::open_with(server, &self.transport, session, buffers).await?;
        for (scheme, credential) in &self.auths {
            if let Some(error) = connection.add_auth(scheme, credential).await? {
                bail!("{server} refused the credential of --auth-file: {}", name_of(error));
            }
        }
        Ok(connection)
    }
}
