//! The arguments of `quorate member`.

use std::time::Duration;

use clap::value_parser;
use quorate_base::Address;
use quorate_tools::membership::{ClientPort, OwnPorts};

use crate::arguments::time::parse_duration;
use crate::commands::setup::parse_host;
use crate::connection::ConnectionArgs;
use crate::terminal::confirm::ConfirmArgs;

/// Arguments of `quorate member`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Changes need reconfigEnabled=true and the user super, in Quorate and in Apache ZooKeeper. Each can be repeated.

Examples:
  quorate member list
  quorate member add 4 zk4                           then start that server
  quorate member promote 4")]
pub struct MemberArgs {
    #[command(subcommand)]
    pub(super) command: MemberCommand,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum MemberCommand {
    /// List the members, and how many failures they tolerate.
    #[command(alias = "ls", after_help = "Examples:\n  quorate member list")]
    List(SharedArgs),
    /// Admit a server as an observer, which has no vote.
    #[command(after_help = "\
The server gets the ports of the other members, unless you name its own.

Examples:
  quorate member add 4 zk4
  quorate member add 4 127.0.0.1 --quorum-port 2891 --election-port 3891 --client-port 2184")]
    Add(AddArgs),
    /// Wait until an observer is in sync, and give it a vote.
    #[command(after_help = "Examples:\n  quorate member promote 4")]
    Promote {
        /// The server's id.
        #[arg(value_parser = value_parser!(i64).range(0..))]
        id: i64,
        /// Give up after this time.
        #[arg(long, default_value = "10m", value_name = "DURATION", value_parser = parse_duration)]
        timeout: Duration,
        #[command(flatten)]
        shared: SharedArgs,
    },
    /// Remove a member, if the others keep a quorum.
    #[command(alias = "rm", after_help = "Examples:\n  quorate member remove 4")]
    Remove {
        /// The server's id.
        #[arg(value_parser = value_parser!(i64).range(0..))]
        id: i64,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        shared: SharedArgs,
    },
    /// Make another voter the leader. Needs a Quorate leader.
    #[command(after_help = "Examples:\n  quorate member transfer 2")]
    Transfer {
        /// The new leader [default: the voter with the latest data].
        #[arg(value_parser = value_parser!(i64).range(0..))]
        id: Option<i64>,
        #[command(flatten)]
        shared: SharedArgs,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct AddArgs {
    /// The id in the server's myid.
    #[arg(value_parser = value_parser!(i64).range(0..=255))]
    pub id: i64,
    /// Name or IP address of its machine.
    #[arg(value_parser = parse_host)]
    pub host: String,
    /// Its port for replication.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    pub quorum_port: Option<u16>,
    /// Its port for elections.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    pub election_port: Option<u16>,
    /// Its port for clients.
    #[arg(long, value_name = "[ADDRESS:]PORT", value_parser = parse_client_port)]
    pub client_port: Option<ClientPort>,
    /// Its port for clients with TLS.
    #[arg(long, value_name = "[ADDRESS:]PORT", value_parser = parse_client_port)]
    pub secure_client_port: Option<ClientPort>,
    #[command(flatten)]
    pub shared: SharedArgs,
}

#[derive(Debug, clap::Args)]
pub(super) struct SharedArgs {
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

fn parse_client_port(text: &str) -> Result<ClientPort, String> {
    if let Ok(port @ 1..) = text.parse() {
        return Ok((None, port));
    }
    let Address { host, port } = Address::parse(text)?;
    let is_wildcard = host.parse().is_ok_and(|address: std::net::IpAddr| address.is_unspecified());
    Ok((Some(if is_wildcard { host } else { parse_host(&host)? }), port))
}

impl AddArgs {
    pub fn ports(&self) -> OwnPorts {
        OwnPorts {
            quorum: self.quorum_port,
            election: self.election_port,
            client: self.client_port.clone(),
            secure_client: self.secure_client_port.clone(),
        }
    }
}
