//! The servers on which a backup, a restore, a promotion or a recovery acts.
//!
//! Invariants:
//! * a script replaces or promotes an ensemble only if its command line names that, or has `--yes`;
//! * a command on a stopped server's files ignores variables and the current context.
//!
//! See also: the options (`connection`).

use anyhow::ensure;
use quorate_client::transport::Transport;
use quorate_tools::admin_address::Admin;
use quorate_tools::admin_port::AdminPort;
use quorate_tools::discovery::query::AdminPortChoice;
use quorate_tools::discovery::{Members, local_admin_port};

use crate::connection::contexts::NO_CONTEXT;
use crate::connection::installed::note_login;
use crate::connection::{ConnectionArgs, Endpoint, PortUse};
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
        let (endpoint, flags) = (connection.resolve_named(PortUse::AdminOnly)?, &connection.flags);
        connection.installed_instead_of(&endpoint).inspect(note_login);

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
        let mut members = Members { login: self.endpoint.login(), ..self.endpoint.members() };
        if let (Admin::OnHosts(choice @ AdminPortChoice::Default, _), NamedBy::Default) =
            (&mut members.admin, self.named_by)
        {
            *choice = AdminPortChoice::At(local_admin_port().await);
        }
        members.target_ports(&self.endpoint).await
    }

    /// Fails unless a port that the user has not named belongs to a named server.
    pub async fn check_found(&self, port: &AdminPort) -> anyhow::Result<()> {
        match self.named_by {
            NamedBy::Default => Ok(()),
            NamedBy::Flag | NamedBy::Environment => {
                self.endpoint.members().check_found(port, &self.endpoint).await
            }
        }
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
