//! The servers of a load, and the credentials of its sessions.

use anyhow::bail;
use quorate_client::connect_string::ConnectString;
use quorate_client::connection::{SessionState, SocketBuffers, name_of};
use quorate_client::transport::Transport;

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

    /// Returns the servers of a connect string, without TLS and credentials.
    pub(crate) fn plain(servers: &str) -> anyhow::Result<Targets> {
        Ok(Targets::new(servers.parse()?, Transport::default(), Vec::new()))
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
