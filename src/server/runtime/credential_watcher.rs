//! Credentials that are replaced while the server runs: TLS stores, SASL users of clients and peers, the password of
//! `super` and the admin token.
//!
//! Invariants:
//! * if new files are unusable, the server keeps the credentials that it has, and logs a warning unless it is the admin
//!   token or that password;
//! * files are read on a blocking thread, so that a volume that hangs delays only these checks.
//!
//! See also: the first load (`credentials`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::config;
use crate::monitors::beat;
use crate::net::admin::AdminToken;
use crate::net::admin::health::Health;
use crate::net::tls::{PortTls, ServerTls};
use crate::runtime::logins::Logins;
use crate::runtime::member_logins::MemberLogins;
use crate::startup::credentials::Authenticator;
use crate::startup::load::LoadedConfig;
use crate::startup::super_user::SuperUser;
use quorate_security::ReloadResult;

/// Interval of the check for changed files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Reloads credentials when their files change. Also warns of revocation lists that expire soon.
pub struct CredentialWatcher {
    ports: ServerTls,
    sasl: Option<(config::Sasl, Authenticator)>,
    logins: Logins,
    /// Whether the client port has yet to learn of a change, as while the server starts.
    has_new_users: bool,
    member_logins: MemberLogins,
    health: Arc<Health>,
    admin_token: Arc<AdminToken>,
    super_user: Option<Arc<SuperUser>>,
    /// The remaining days of each port's revocation lists at the last check, to warn once a day.
    list_days: BTreeMap<&'static str, Option<i64>>,
}

impl CredentialWatcher {
    pub fn new(
        ports: ServerTls,
        loaded: &LoadedConfig,
        authenticator: Option<Authenticator>,
        health: Arc<Health>,
    ) -> CredentialWatcher {
        CredentialWatcher {
            ports,
            sasl: loaded.config.security.sasl.clone().zip(authenticator),
            logins: Logins::default(),
            has_new_users: false,
            member_logins: MemberLogins::default(),
            health,
            admin_token: Arc::clone(&loaded.admin_token),
            super_user: loaded.super_user.clone(),
            list_days: BTreeMap::new(),
        }
    }

    /// Checks the files each second until `stop`.
    pub async fn run(mut self, stop: CancellationToken) {
        let check = async {
            loop {
                if self.has_files() {
                    beat::next_without_rest(CHECK_INTERVAL).await;
                } else {
                    beat::next(CHECK_INTERVAL).await; // a reload of the settings may bring files
                }

                // The watcher moves to a blocking thread and back, since reading a file may hang.
                let checking = beat::check(move || {
                    self.check();
                    self
                });
                match checking.await {
                    Some(watcher) => self = watcher,
                    None => {
                        return warn!(
                            "credential watcher stopped; changed credentials are ignored until a restart"
                        );
                    }
                }
            }
        };
        stop.run_until_cancelled(check).await;
    }

    fn has_files(&self) -> bool {
        let mut ports = self.ports.each().into_iter().map(|(_, port)| port.security());
        ports.any(|port| port.tls.is_some() || port.sasl.is_some())
            || self.sasl.is_some()
            || self.super_user.is_some()
            || self.admin_token.is_configured()
    }

    fn check(&mut self) {
        for (port, tls) in self.ports.each() {
            let days_left = tls.revocation_days_left();
            if self.list_days.insert(port, days_left) != Some(days_left)
                && let Some(days_left) = days_left
            {
                warn!(
                    port,
                    days_left,
                    "revocation list expires soon; its issuer's certificates will then be rejected"
                );
            }
            reload_stores(port, tls);
        }

        if self.admin_token.reload() {
            info!("admin token replaced");
        }
        if self.super_user.as_ref().is_some_and(|user| user.reload()) {
            info!("password of super replaced");
            self.has_new_users = true;
        }
        if let Some((sasl, Authenticator { users: Some(mechanism), .. })) = &self.sasl {
            self.has_new_users |= self.logins.reload(sasl, mechanism);
        }
        if self.has_new_users
            && let Some(clients) = self.health.clients()
        {
            clients.on_users_changed();
            self.has_new_users = false;
        }
        self.member_logins.reload(&self.ports.members);
    }
}

fn reload_stores(port: &str, tls: &PortTls) {
    let security = tls.security();
    let Some(stores) = security.tls else { return };

    // A port that does not follow its files has read its pending certificate at the start, or at a SIGHUP.
    if !security.reloads && !tls.is_certificate_due() {
        return;
    }
    match stores.reload_if_changed() {
        ReloadResult::Reloaded => info!(port, days_left = tls.days_left(), "certificate replaced"),
        // Refused files are a condition, which is logged.
        ReloadResult::Rejected(_) => {}
        ReloadResult::Unchanged => return,
    }
    beat::on_activity();
}
