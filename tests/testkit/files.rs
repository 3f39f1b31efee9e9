//! The description of an ensemble: its `server.N` lines, and each member's directory and configuration.
//!
//! See also: running members (`ensemble`).

use std::fmt;

use super::process::{Dir, Server, free_port};

/// The form of the client address in a `server.N` line.
#[derive(Clone, Copy)]
pub enum ClientAddress {
    Loopback,
    PortOnly,
    Omitted,
}

/// The id and addresses of a member. It is displayed as its `server.N` line.
#[derive(Clone, Copy)]
pub struct Peer {
    pub id: usize,
    /// The hosts of the quorum and election ports.
    pub hosts: &'static [&'static str],
    pub role: Option<&'static str>,
    pub client_address: ClientAddress,
    pub client: u16,
    pub quorum: u16,
    pub election: u16,
}

impl Peer {
    /// Returns a voter on free ports of the loopback address.
    pub fn new(id: usize) -> Peer {
        Peer::on_ports(id, std::array::from_fn(|_| free_port()))
    }

    pub fn on_ports(id: usize, [client, quorum, election]: [u16; 3]) -> Peer {
        let client_address = ClientAddress::Loopback;
        Peer { id, hosts: &["127.0.0.1"], role: None, client_address, client, quorum, election }
    }

    pub fn with_role(self, role: &'static str) -> Peer {
        Peer { role: Some(role), ..self }
    }

    pub fn with_client_address(self, client_address: ClientAddress) -> Peer {
        Peer { client_address, ..self }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Peer { id, client, quorum, election, .. } = self;
        let addresses = Vec::from_iter(self.hosts.iter().map(|host| format!("{host}:{quorum}:{election}")));
        write!(out, "server.{id}={}", addresses.join("|"))?;
        if let Some(role) = self.role {
            write!(out, ":{role}")?;
        }
        match self.client_address {
            ClientAddress::Loopback => write!(out, ";127.0.0.1:{client}"),
            ClientAddress::PortOnly => write!(out, ";{client}"),
            ClientAddress::Omitted => Ok(()),
        }
    }
}

/// Returns the `server.N` lines of a `zoo.cfg`.
pub fn server_lines(peers: &[Peer]) -> String {
    peers.iter().map(|peer| format!("{peer}\n")).collect()
}

/// The addresses, directories and settings of members, by index from 0.
pub struct EnsembleFiles {
    pub peers: Vec<Peer>,
    pub dirs: Vec<Dir>,
    /// A member without an entry has no admin port.
    pub admin_ports: Vec<u16>,
    settings: String,
}

impl EnsembleFiles {
    /// Creates a temporary directory for each member. `settings` has the lines that all members share.
    pub fn new(peers: impl IntoIterator<Item = Peer>, settings: &str) -> EnsembleFiles {
        EnsembleFiles::in_dirs(peers.into_iter().map(|peer| (peer, Dir::new())), settings)
    }

    /// Writes each member's `myid` into its directory.
    pub fn in_dirs(members: impl Iterator<Item = (Peer, Dir)>, settings: &str) -> EnsembleFiles {
        let (peers, dirs): (Vec<Peer>, Vec<Dir>) = members.unzip();
        for (peer, dir) in peers.iter().zip(&dirs) {
            dir.write("data/myid", &format!("{}\n", peer.id));
        }
        EnsembleFiles { peers, dirs, admin_ports: Vec::new(), settings: settings.to_owned() }
    }

    pub fn with_admin_ports(self) -> EnsembleFiles {
        EnsembleFiles { admin_ports: self.peers.iter().map(|_| free_port()).collect(), ..self }
    }

    /// Returns the text of a member's `zoo.cfg`.
    pub fn config(&self, at: usize) -> String {
        let admin = match self.admin_ports.get(at) {
            Some(port) => format!("admin.serverPort={port}"),
            None => "admin.enableServer=false".to_owned(),
        };
        format!("dataDir={}\n{}{admin}\n{}", self.dirs[at].data(), self.settings, server_lines(&self.peers))
    }

    /// Starts a member with the additional lines `more`, without waiting for it.
    pub fn spawn(&self, at: usize, more: &str, expected_warnings: &[&str]) -> Server {
        Server::spawn(&self.dirs[at], &(self.config(at) + more), expected_warnings)
    }
}
