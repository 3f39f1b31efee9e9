//! The servers on which a backup, a restore, a promotion or a recovery acts.
//!
//! Invariants:
//! * a script replaces or promotes an ensemble only if its command line names that, or has `--yes`;
//! * a command on a stopped server's files ignores variables and the current context.
//!
//! See also: the options (`connection`).

use anyhow::{Context as _, bail, ensure};
use futures_util::future::join_all;
use quorate_base::Address;
use quorate_client::transport::Transport;
use quorate_tools::admin_address::{Admin, AdminAddress, Scheme};
use quorate_tools::admin_port::AdminPort;
use quorate_tools::discovery::query::{AdminPortChoice, USUAL_PORT, ask};

use crate::connection::contexts::NO_CONTEXT;
use crate::connection::{ConnectionArgs, Endpoint};
use crate::terminal::confirm::{ConfirmArgs, has_terminal};

/// Running servers, of Quorate or Apache ZooKeeper.
pub struct AdminTarget {
    pub endpoint: Endpoint,
    pub named_by: NamedBy,
}

/// What has chosen the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NamedBy {
    Flag,
    /// A variable, or the current context.
    Environment,
    /// Nothing, so it is the server on this machine.
    Default,
}

impl AdminTarget {
    pub fn resolve(connection: &ConnectionArgs) -> anyhow::Result<AdminTarget> {
        let (endpoint, flags) = (connection.resolve_admin()?, &connection.flags);
        let is_list = |admin: &Option<Admin>| matches!(admin, Some(Admin::At(_)));
        let is_local = endpoint.context.is_none() && endpoint.servers == Endpoint::default().servers;

        // A list of admin ports decides alone, so one in a variable outweighs `--server`.
        let has_variable = std::env::var_os("QUORATE_ADMIN").is_some_and(|value| !value.is_empty());
        let named_by = match is_list(&endpoint.admin) {
            _ if connection.context.is_some() && endpoint.context.is_some() => NamedBy::Flag,
            true if is_list(&flags.admin) => NamedBy::Flag,
            true if has_variable => NamedBy::Environment,
            _ if flags.server.is_some() => NamedBy::Flag,
            false if is_local => NamedBy::Default,
            _ => NamedBy::Environment,
        };
        Ok(AdminTarget { endpoint, named_by })
    }

    /// Returns the admin ports; at least one.
    pub async fn ports(&self) -> anyhow::Result<Vec<AdminPort>> {
        let endpoint = &self.endpoint;
        let (port, scheme) = match endpoint.admin.clone().unwrap_or_default() {
            Admin::OnHosts(AdminPortChoice::Skip, _) => {
                bail!("this command needs an admin port, not --admin 0")
            }
            Admin::OnHosts(AdminPortChoice::At(port), scheme) => (port, scheme),
            Admin::OnHosts(AdminPortChoice::Default, scheme) if self.named_by == NamedBy::Default => {
                (local_admin_port().await, scheme)
            }
            Admin::At(_) => return endpoint.admin_ports().await,
            Admin::OnHosts(AdminPortChoice::Default, scheme) => {
                let ports = self.find_ports(scheme).await;
                return ports
                    .with_context(|| format!("cannot find an admin port of {endpoint} without --admin"));
            }
        };

        // The client ports are not queried: they may be closed to this machine, or be those of Apache ZooKeeper.
        let on_host = |server: &Address| AdminAddress::new(Address { port, ..server.clone() }, scheme);
        let mut addresses: Vec<_> = endpoint.servers.addresses.iter().map(on_host).collect();
        addresses.dedup();
        Ok(addresses.iter().map(|at| at.port(&endpoint.transport, &endpoint.login())).collect())
    }

    /// Returns the ports that the members report, or else the usual one of a named server on this machine.
    async fn find_ports(&self, scheme: Scheme) -> anyhow::Result<Vec<AdminPort>> {
        let endpoint = &self.endpoint;
        let error = match endpoint.admin_ports().await {
            Ok(ports) if ports.iter().all(|port| port.loopback().is_none()) => return Ok(ports),
            // The other members probably listen on loopback, too, which is no reason to warn at every backup.
            Ok(ports) => {
                let usable = async |port: AdminPort| {
                    (port.loopback().is_some() || port.is_listening().await).then_some(port)
                };
                return Ok(join_all(ports.into_iter().map(usable)).await.into_iter().flatten().collect());
            }
            Err(error) => error,
        };

        // Apache ZooKeeper and old servers report no admin port.
        let local = async |server: &Address| {
            let reply = ask(server.clone(), AdminPortChoice::Skip, endpoint.transport.clone()).await;
            let usual = AdminAddress::new(Address { port: USUAL_PORT, ..server.clone() }, scheme);
            usual.port(&endpoint.transport, &endpoint.login()).on_loopback(&reply).await
        };
        let found = join_all(endpoint.servers.addresses.iter().map(local)).await;
        Ok(vec![found.into_iter().flatten().next().ok_or(error)?])
    }

    /// Fails unless a port that the user has not named belongs to a named server. Behind a forwarded client port, the
    /// number that a server reports may lead to another one.
    pub async fn check_found(&self, port: &AdminPort) -> anyhow::Result<()> {
        let endpoint = &self.endpoint;
        let is_found = matches!(endpoint.admin, None | Some(Admin::OnHosts(AdminPortChoice::Default, _)));
        if !is_found || self.named_by == NamedBy::Default {
            return Ok(());
        }
        let settings = port.ask("configuration").await?;
        let secure_port = port.member().await.and_then(|report| report.secure_client_port);
        let is_own =
            |server: &Address| settings["client_port"] == server.port || secure_port == Some(server.port);

        // A loopback port may be that of a server with the same client port at another address of this machine.
        ensure!(
            port.loopback().is_none() && endpoint.servers.addresses.iter().any(is_own),
            "nothing was changed: {} may not be the admin port of {endpoint}; name that with --admin",
            port.loopback().map_or(port.host.clone(), |socket| socket.to_string())
        );
        Ok(())
    }

    /// Returns these ports in words, with the context that has led to them.
    pub fn describe(&self, ports: &[AdminPort]) -> String {
        if self.endpoint.forwarded.is_some() {
            return self.endpoint.to_string();
        }
        let hosts: Vec<&str> = ports.iter().map(|port| port.host.as_str()).collect();
        let context = self.endpoint.context.as_ref().map(|name| format!(" (context {name})"));
        hosts.join(",") + &context.unwrap_or_default()
    }

    /// Fails if a script would change servers that it has not named. Its author may not know of the variable or the
    /// context.
    pub fn check_intended(&self, ports: &[AdminPort], confirm: ConfirmArgs) -> anyhow::Result<()> {
        // The variable may name the default address.
        let has_variable = std::env::var_os("QUORATE_SERVER").is_some_and(|value| !value.is_empty());
        let is_intended =
            self.named_by == NamedBy::Flag || self.named_by == NamedBy::Default && !has_variable;
        ensure!(
            is_intended || confirm.yes || confirm.dry_run || has_terminal(),
            "nothing was changed: only a variable or the current context names {}; pass --yes, or name it with \
             --context or --admin",
            self.describe(ports)
        );
        Ok(())
    }
}

/// Returns the transport to the peers of a stopped server: that of the flags, including `--context`.
pub fn peer_transport(connection: &ConnectionArgs) -> anyhow::Result<Transport> {
    if connection.context.as_ref().is_some_and(|name| name != NO_CONTEXT) {
        return Ok(connection.resolve()?.transport);
    }
    connection.flags.check(None)?;
    connection.flags.read_tls()
}

/// Returns the usual admin port if it is open, and otherwise the one that the server at the usual client port reports.
async fn local_admin_port() -> u16 {
    if tokio::net::TcpStream::connect(("localhost", USUAL_PORT)).await.is_ok() {
        return USUAL_PORT;
    }
    let client = Address { host: "localhost".to_owned(), port: 2181 };
    let reply = ask(client, AdminPortChoice::Skip, Transport::default()).await;
    reply.info.report.and_then(|report| report.admin_port).unwrap_or(USUAL_PORT)
}
