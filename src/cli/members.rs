//! Flags of the commands that query all members of an ensemble, and of those that read its past.
//!
//! See also: the requests to the admin ports (`admin::inspection`).

use std::path::PathBuf;

use anyhow::anyhow;
use quorate_admin::admin_port::Login;
use quorate_admin::inspection::Members;
use quorate_admin::status::members::Admin;
use quorate_admin::status::query::AdminPortChoice;
use quorate_base::Address;
use quorate_base::path::validate;
use quorate_client::transport::Transport;

use crate::connect_string::ConnectString;
use crate::output::printable;
use crate::status::parse_admin;
use crate::transport::{TransportArgs, read_credential};

/// Flags for the admin ports of an ensemble.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct AdminArgs {
    /// Admin port of all members, or their admin ports as `host:port,…` [default: what each member reports].
    #[arg(long, value_name = "PORT|LIST", value_parser = parse_admin)]
    pub admin: Option<Admin>,
    /// File with the line `digest USER:PASSWORD` of a user with all permissions on /, or `Bearer TOKEN` with the admin
    /// token.
    #[arg(long, value_name = "FILE")]
    pub auth_file: Option<PathBuf>,
}

impl AdminArgs {
    pub fn members(&self, servers: &[Address], transport: &Transport) -> anyhow::Result<Members> {
        Ok(Members {
            servers: servers.to_vec(),
            admin: self.admin.clone().unwrap_or(Admin::OnHosts(AdminPortChoice::Default)),
            transport: transport.clone(),
            login: read_credential(&self.auth_file)?.map_or(Login::ByAddress, Login::Given),
        })
    }
}

/// Flags that name an ensemble.
#[derive(Clone, Debug, clap::Args)]
pub struct MemberArgs {
    /// Servers as `host:port,…`. One is enough: the others are found from the membership.
    #[arg(long, default_value = "localhost:2181", value_name = "LIST", value_parser = ConnectString::parse)]
    pub server: ConnectString,
    #[command(flatten)]
    pub admin: AdminArgs,
    #[command(flatten)]
    pub transport: TransportArgs,
}

impl MemberArgs {
    /// Reads the files that the flags name.
    pub fn read(&self) -> anyhow::Result<Members> {
        self.admin.members(&self.server.addresses, &self.transport.read()?)
    }

    /// Returns a path as the servers know it: with the chroot of `--server`, and without a slash at its end.
    pub fn server_path(&self, path: &str) -> anyhow::Result<String> {
        let plain = path.strip_suffix('/').filter(|plain| !plain.is_empty()).unwrap_or(path);
        validate(plain).map_err(|flaw| anyhow!("invalid path {path:?}: {flaw}"))?;
        let whole = format!("{}{path}", self.server.chroot.trim_end_matches('/'));
        Ok(format!("/{}", whole.trim_matches('/')))
    }
}

/// Prints a warning for each member that did not reply.
pub fn warn_of_silent(silent: &[String]) {
    silent.iter().for_each(|reason| eprintln!("quorate: a member is left out: {}", printable(reason)));
}

/// Formats the users of a client for a table.
pub fn users_cell(users: &[String]) -> String {
    if users.is_empty() { "-".to_owned() } else { printable(&users.join(",")) }
}
