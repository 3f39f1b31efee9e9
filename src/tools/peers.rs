//! The other servers that a command asks before it changes the disk of a stopped one.
//!
//! Invariants:
//! * a server that does not reply is printed, and stops no command. One that demands TLS has replied;
//! * asking changes nothing.
//!
//! See also: finding them (`discovery`), the commands (`recovery`, `backup::restore`).

use anyhow::{bail, ensure};
use quorate_base::{Address, EnsembleConfig, ServerId};

use crate::discovery::query::{AdminPortChoice, ask};
use crate::discovery::survey::{all_of, ask_members};
use crate::environment::Console;
use crate::recovery::RunningMember;
use quorate_api::server_info::{ServerReply, UnavailableReason};
use quorate_client::transport::Transport;

/// What the files of stopped servers say about their ensemble.
#[derive(Clone, Debug, Default)]
pub struct KnownPeers {
    /// The stopped servers.
    pub own: Vec<ServerId>,
    /// The configured and the stored memberships.
    pub memberships: Vec<EnsembleConfig>,
    /// The ports of a stopped server, which the others probably have, too.
    pub client_port: Option<u16>,
    pub secure_client_port: Option<u16>,
    pub admin_port: Option<u16>,
    /// The client ports of the ensemble that the stopped servers follow.
    pub source: Vec<Address>,
}

/// The replies of the members, and of their source.
pub struct Peers {
    members: Vec<(ServerId, ServerReply)>,
    /// The replies at the addresses of the stopped servers.
    own: Vec<(ServerId, ServerReply)>,
    source: Vec<ServerReply>,
}

impl KnownPeers {
    /// Asks every server, and prints those that do not reply. Fails if one runs, but cannot be asked.
    pub async fn ask(self, transport: &Transport, console: &dyn Console) -> anyhow::Result<Peers> {
        // A TLS port may be named only in the `server.N` lines.
        let members = self.memberships.iter().flat_map(|membership| membership.members.values());
        let in_lines = members.filter_map(|member| Some(member.secure_client.as_ref()?.port));
        let secure_ports: Vec<u16> = self.secure_client_port.into_iter().chain(in_lines).collect();

        let port = self.client_port.or(secure_ports.first().copied());
        if let Some(port) = port.filter(|_| self.memberships.is_empty()) {
            check_no_apache_at(port, transport).await?;
        }

        let admin = self.admin_port.map_or(AdminPortChoice::Default, AdminPortChoice::At);
        let members = ask_members(self.memberships, port.unwrap_or(2181), admin, transport);
        let source = all_of(self.source, |address| ask(address, AdminPortChoice::Skip, transport.clone()));
        let (members, source) = tokio::join!(members, source);

        // The addresses of the stopped servers were asked, too: a reply there is from a server that still runs.
        let (own, members): (Vec<_>, Vec<_>) = members.into_iter().partition(|(id, _)| self.own.contains(id));

        // An unreachable server stops no command, since it may be lost for good. One that demands TLS does: it may
        // serve.
        let named = members.iter().map(|(id, reply)| (format!("server {id}"), reply));
        for (name, reply) in named.chain(source.iter().map(|reply| ("the followed server".to_owned(), reply)))
        {
            let address = &reply.address;
            match &reply.fault {
                Some(fault) if demands_tls(reply, &secure_ports) => bail!(
                    "{name} at {address} runs, and may have a leader, but cannot be asked: {fault}. Add --tls-ca, and if it \
                     needs a certificate --tls-cert and --tls-key. Or stop that server"
                ),
                Some(UnavailableReason::PortUnknown) => {
                    console.print(&format!(
                        "cannot query {name} on {}: its client port is unknown",
                        address.host
                    ))?;
                }
                Some(fault) if !reply.has_replied() => {
                    console.print(&format!("{name} at {address} does not reply: {fault}"))?;
                }
                Some(_) if !reply.has_leader() => {
                    console.print(&format!("{name} at {address} runs without a leader"))?
                }
                Some(_) | None => {}
            }
        }
        Ok(Peers { members, own, source })
    }
}

/// Returns whether a server has refused a connection because of TLS. A proxy for a stopped server closes connections, too.
fn demands_tls(reply: &ServerReply, secure_ports: &[u16]) -> bool {
    match reply.fault {
        _ if reply.has_replied() => false,
        Some(UnavailableReason::Closes | UnavailableReason::Tls(_)) => {
            secure_ports.contains(&reply.address.port)
        }
        _ => reply.fault == Some(UnavailableReason::TlsOnly),
    }
}

/// Checks the client port of a standalone server, since Apache ZooKeeper does not lock its directories.
async fn check_no_apache_at(port: u16, transport: &Transport) -> anyhow::Result<()> {
    let address = Address { host: "localhost".to_owned(), port };
    let reply = ask(address, AdminPortChoice::Skip, transport.clone()).await;
    ensure!(
        reply.fault.is_some() || reply.info.is_quorate(),
        "Apache ZooKeeper runs at {}, the client port of this configuration; stop it first",
        reply.address
    );
    Ok(())
}

impl Peers {
    /// Returns a member that has a leader.
    pub fn serving_member(&self) -> Option<(ServerId, &Address)> {
        let serving = self.members.iter().chain(&self.own).find(|(_, reply)| reply.has_leader());
        serving.map(|(id, reply)| (*id, &reply.address))
    }

    /// Returns a server of the source that has a leader.
    pub fn serving_source(&self) -> Option<&Address> {
        self.source.iter().find(|reply| reply.has_leader()).map(|reply| &reply.address)
    }

    /// Returns a stopped server at whose address Apache ZooKeeper runs, which does not lock its directories.
    pub fn unlocked_server(&self) -> Option<(ServerId, &Address)> {
        let running = self.own.iter().find(|(_, reply)| reply.has_replied() && reply.info.report.is_none());
        running.map(|(id, reply)| (*id, &reply.address))
    }

    /// Returns the other members that run and report their disks.
    pub fn running(&self) -> impl Iterator<Item = (&ServerReply, RunningMember)> {
        self.members.iter().filter_map(|(_, reply)| {
            Some((
                reply,
                RunningMember::of_document(&reply.address.to_string(), reply.info.report.as_ref()?)?,
            ))
        })
    }
}
