//! Reloads the passwords with which servers authenticate to each other.
//!
//! Invariants:
//! * established links stay, so members may get a new password at different times;
//! * a file that is empty, malformed or unreadable changes nothing;
//! * a change applies only if two checks in a row have read the same, since a writer may be halfway through.
//!
//! See also: when this runs (`credential_watcher`), the users of clients (`logins`).

use tracing::{info, warn};

use crate::net::quorum_auth::QuorumAuth;
use crate::net::tls::PortTls;
use crate::startup::credentials::member_sasl;
use quorate_security::Secret;
use quorate_security::sasl::Users;

/// The users that may connect, and this server's own login.
type Passwords = (Users, Option<(String, Secret)>);

#[derive(Default)]
pub struct MemberLogins {
    /// What the previous check has read, or why it could not.
    last_read: Option<Result<Passwords, String>>,
}

impl MemberLogins {
    /// Reads both sections of the JAAS file again, for the new connections of `port`.
    pub fn reload(&mut self, port: &PortTls) {
        let Some(current) = port.security().sasl else { return };
        let Some(settings) = &current.settings else { return };

        let read = member_sasl(settings, None).and_then(|read| refuse_emptied(read, &current));
        let outcome = read.as_ref().map(passwords).map_err(String::clone);
        let is_repeated = self.last_read.replace(outcome) == self.last_read;

        let file = settings.file.display();
        match read {
            Ok(read) if is_repeated && passwords(&read) != passwords(&current) => {
                if port.replace_sasl(&current, read) {
                    info!(%file, "quorum passwords replaced");
                }
            }
            Err(reason) if !is_repeated => {
                warn!(%file, reason, "new quorum passwords refused; keeping the old ones")
            }
            Ok(_) | Err(_) => {}
        }
    }
}

fn passwords(auth: &QuorumAuth) -> Passwords {
    (auth.users.users(), auth.login.clone())
}

/// Refuses a password that has become empty, as a file on a full disk does. No server could log in with it.
fn refuse_emptied(read: QuorumAuth, current: &QuorumAuth) -> Result<QuorumAuth, String> {
    let is_empty = |password: &Secret| password.reveal().is_empty();
    let has_empty_login =
        |auth: &QuorumAuth| auth.login.as_ref().is_some_and(|(_, password)| is_empty(password));
    let (users, current_users) = (read.users.users(), current.users.users());

    let mut usable = current_users.iter().filter(|(_, password)| !is_empty(password));
    let is_emptied = usable.any(|(name, _)| users.password(name).is_some_and(is_empty))
        || has_empty_login(&read) && !has_empty_login(current);
    if is_emptied { Err("a password is empty".to_owned()) } else { Ok(read) }
}
