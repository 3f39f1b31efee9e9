//! An ensemble with everything that a command needs to connect to it.

use std::fmt;
use std::io::{self, IsTerminal as _};

use anyhow::anyhow;
use quorate_base::path::validate;
use quorate_client::diagnosis::open_or_diagnose;
use quorate_client::session_tunnel::SessionTunnel;
use quorate_client::transport::Transport;
use quorate_tools::admin_address::Admin;
use quorate_tools::admin_port::{AdminPort, Credential, Login};
use quorate_tools::discovery::Members;
use zookeeper_client::{Client, Connector, Error};

use super::ConnectionOptions;
use super::contexts::ContextFile;
use crate::terminal::password::prompt_credential;
use quorate_client::connect_string::ConnectString;
use quorate_tools::subtree::Ensemble;

/// The addresses of an ensemble, and the credentials for it.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub servers: ConnectString,
    pub transport: Transport,
    /// `None` for the ports that the members report.
    pub admin: Option<Admin>,
    /// For the admin ports. A user also authenticates sessions.
    pub credential: Option<Credential>,
    /// The name of the context that applies.
    pub context: Option<String>,
    /// The name of the ensemble, if `servers` are only local ports that lead to it.
    pub forwarded: Option<String>,
}

/// Names the chroot, if there is one, before a change. It may come from a variable or a context that the user forgot.
pub fn note_chroot(servers: &ConnectString) {
    if !servers.chroot.is_empty() {
        eprintln!("note: paths are below the chroot {}", servers.chroot);
    }
}

impl Default for Endpoint {
    fn default() -> Endpoint {
        let servers = ConnectString::parse("localhost:2181").expect("it is a connect string");
        Endpoint {
            servers,
            transport: Transport::default(),
            admin: None,
            credential: None,
            context: None,
            forwarded: None,
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.forwarded {
            Some(name) => write!(f, "{name}{}", self.servers.chroot)?,
            None => self.servers.fmt(f)?,
        }
        self.context.iter().try_for_each(|name| write!(f, " (context {name})"))
    }
}

impl Endpoint {
    /// Returns the ensemble of a context, regardless of flags and variables.
    pub fn of_context(name: &str) -> anyhow::Result<Endpoint> {
        ContextFile::read()?.find(name)?.open(name, ConnectionOptions::default())
    }

    /// Returns whether no context and no option has said where the ensemble is, or how to reach it.
    pub fn is_default(&self) -> bool {
        let has_options = self.context.is_some() || self.admin.is_some() || self.transport.has_tls();
        !has_options && self.servers == Endpoint::default().servers
    }

    /// Returns the members, for queries that never prompt for a credential.
    pub fn members(&self) -> Members {
        Members {
            servers: self.servers.addresses.clone(),
            admin: self.admin.clone().unwrap_or_default(),
            transport: self.transport.clone(),
            login: self.credential.clone().map_or(Login::ByAddress, Login::Given),
        }
    }

    /// Returns the ensemble, for reading and writing subtrees.
    pub fn ensemble(&self) -> Ensemble {
        Ensemble::of(&self.servers, &self.members())
    }

    /// Returns the login for admin ports. Without a credential, it prompts for one if there is a terminal.
    pub fn login(&self) -> Login {
        match &self.credential {
            Some(credential) => Login::Given(credential.clone()),
            None if io::stdin().is_terminal() => Login::Prompt(prompt_credential),
            None => Login::ByAddress,
        }
    }

    /// Returns the given admin ports, or else those that the members report. An error if there is none.
    pub async fn admin_ports(&self) -> anyhow::Result<Vec<AdminPort>> {
        Ok(Members { login: self.login(), ..self.members() }.admin_ports().await?.items)
    }

    /// Returns a path as the servers know it: with the chroot, and without a slash at its end.
    pub fn server_path(&self, path: &str) -> anyhow::Result<String> {
        let plain = path.strip_suffix('/').filter(|plain| !plain.is_empty()).unwrap_or(path);
        validate(plain).map_err(|flaw| anyhow!("invalid path {path:?}: {flaw}"))?;
        let whole = format!("{}{path}", self.servers.chroot);
        Ok(format!("/{}", whole.trim_matches('/')))
    }

    /// Opens a session below the chroot, which lasts only as long as the returned tunnel. An error downcasts to the
    /// `Diagnosis`, or to that of the client library if there is none or authentication has failed.
    pub async fn connect(&self, mut connector: Connector) -> anyhow::Result<(Client, Option<SessionTunnel>)> {
        for (scheme, secret) in &self.ensemble().auths {
            connector = connector.with_auth(scheme, secret);
        }

        let (hosts, mut is_refused) = (self.servers.hosts(), false);
        let open = async {
            let opened = self.transport.open(connector, &hosts.join(",")).await;
            is_refused = matches!(opened, Err(Error::AuthFailed));
            opened
        };
        let (client, tunnel) =
            open_or_diagnose(&self.transport, &hosts, open, |_| {}).await.map_err(|error| {
                let error =
                    if is_refused && !error.is::<Error>() { error.context(Error::AuthFailed) } else { error };
                error.context(format!("cannot open a session with {self}"))
            })?;

        let client = match self.servers.chroot.as_str() {
            "" => client,
            chroot => {
                client.chroot(chroot).map_err(|_| anyhow!("the chroot {chroot} is not a valid path"))?
            }
        };
        Ok((client, tunnel))
    }
}
