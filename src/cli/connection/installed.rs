//! The secure ensemble of `quorate setup` whose member runs on this machine, for commands that name no ensemble.
//!
//! Invariants:
//! * a server at the default address comes first;
//! * no session goes to the installed ensemble unasked, since a command may be waiting for the default server to return;
//! * the member's secrets are read only if the command line names them.
//!
//! See also: the options that name an ensemble (`args`).

use std::net::{TcpStream, ToSocketAddrs as _};

use quorate_api::server_info::WAIT;

use super::options::variable;
use super::{ConnectionArgs, Endpoint};
use crate::commands::setup::{CONFIG_DIR, installed_ensemble};

impl ConnectionArgs {
    /// Returns the installed ensemble, if `endpoint` is only the default, and no server listens there.
    pub fn installed_instead_of(&self, endpoint: &Endpoint) -> Option<Endpoint> {
        if self.flags.server.is_some() || variable("QUORATE_SERVER").is_some() || !endpoint.is_default() {
            return None;
        }
        let installed = installed_ensemble()?;

        let mut sockets = endpoint.servers.hosts().first()?.to_socket_addrs().ok()?;
        let is_listening = sockets.any(|socket| TcpStream::connect_timeout(&socket, WAIT).is_ok());
        (!is_listening).then(|| Endpoint { credential: endpoint.credential.clone(), ..installed })
    }
}

/// Says how to log in to the installed ensemble, for sessions and for its admin ports. Some commands need both.
pub(super) fn note_login(installed: &Endpoint) {
    let admin = String::from_iter(installed.admin.iter().map(|admin| format!(" --admin {admin}")));
    eprintln!(
        "note: the ensemble of this machine needs a login. Run this command where you have its context, or here with sudo \
         and these options:\n  --server {}{admin} --tls-ca {CONFIG_DIR}/ca.crt --auth-file {CONFIG_DIR}/token \
         --sasl-user super --sasl-password-file {CONFIG_DIR}/users/super",
        installed.servers
    );
}
