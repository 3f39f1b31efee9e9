//! Reloads `quorate.tenantUsers`, and closes the connections of the logins that have ended.
//!
//! Invariants:
//! * unreadable files revoke nobody.
//!
//! See also: when this runs (`credential_watcher`), the first load (`startup::credentials`).

use std::collections::BTreeSet;

use tracing::{info, warn};

use crate::config::Sasl;
use crate::net::client::port::ClientPort;
use crate::startup::credentials::read_tenant_users;
use quorate_security::sasl::DigestMd5;

#[derive(Default)]
pub struct TenantLogins {
    /// The removed users. They are checked again, since a connection shows its user only a moment after the login.
    revoked: BTreeSet<String>,
    /// Why the files could not be read at the last check, to warn once.
    last_error: String,
}

impl TenantLogins {
    /// Reads the files again. `clients` is `None` while the server starts.
    pub fn reload(&mut self, sasl: &Sasl, mechanism: &DigestMd5, clients: Option<&ClientPort>) {
        match read_tenant_users(sasl) {
            Ok(users) => {
                self.last_error.clear();
                if let Some(revoked) = mechanism.replace_tenant_users(users) {
                    info!(?revoked, "tenant users replaced");
                    self.revoked.extend(revoked);
                }
            }
            Err(reason) if reason != self.last_error => {
                warn!(reason, "new tenant users refused; keeping the old ones");
                self.last_error = reason;
            }
            Err(_) => {}
        }

        if let Some(clients) = clients.filter(|_| !self.revoked.is_empty()) {
            clients.close_sasl_users(&self.revoked);
        }
        self.revoked.retain(|user| !mechanism.has_user(user));
    }
}
