//! Compares the logins of the open connections with the passwords that are valid now.
//!
//! See also: changes of the users (`runtime::logins`), clients that return (`barred_sessions`).

use std::collections::BTreeMap;

use quorate_api::report::RotationsReport;
use quorate_api::tenant::UserRotation;

use super::entry::ConnectionEntry;
use super::port::ClientPort;
use crate::net::lock;
use quorate_security::sasl::NextPasswords;

impl ClientPort {
    /// Closes the connections whose logins are revoked, and lets each barred session try its login again.
    pub fn on_users_changed(&self) {
        lock(&self.barred_sessions).lift_all((self.server.clock)());
        self.entries().iter().for_each(|(_, entry)| self.close_if_revoked(entry));
    }

    /// Closes a connection if none of its passwords for one of its users is valid any more.
    pub(super) fn close_if_revoked(&self, entry: &ConnectionEntry) {
        if self.has_revoked_login(entry) || self.has_revoked_super_digest(entry) {
            entry.abort.cancel();
        }
    }

    fn has_revoked_login(&self, entry: &ConnectionEntry) -> bool {
        let (Some(users), Some(sasl)) = (&self.context.sasl_users, &self.server.service.settings.sasl) else {
            return false;
        };
        !users.accepted().keeps(&lock(&entry.logins), &sasl.super_users)
    }

    fn has_revoked_super_digest(&self, entry: &ConnectionEntry) -> bool {
        let Some(valid) = &self.server.service.settings.schemes.super_digest else { return false };
        let digests = lock(&entry.super_digests);
        !digests.is_empty() && !digests.contains(&valid.current())
    }

    /// Returns whether the finish of a rotation would close this connection.
    pub fn has_old_password(&self, entry: &ConnectionEntry) -> bool {
        let users = self.context.sasl_users.as_ref();
        users.is_some_and(|users| !users.accepted().with_old_password(&lock(&entry.logins)).is_empty())
    }

    /// Returns the rotations without their users; `None` without DIGEST-MD5.
    pub fn rotations_report(&self) -> Option<RotationsReport> {
        let hash = {
            let users = self.context.sasl_users.as_ref()?.accepted();
            users.tenants().next().map(NextPasswords::public_hash)
        };
        let Some(hash) = hash else { return Some(RotationsReport::default()) };

        let rotations = self.user_rotations();
        if rotations.is_empty() {
            return Some(RotationsReport::default());
        }
        Some(RotationsReport {
            count: rotations.len(),
            hash,
            old_password_connections: rotations.values().map(|it| it.old_password_connections).sum(),
            awaits_clients: Some(rotations.values().any(|it| it.awaits_clients)),
        })
    }

    /// Returns the rotation of each user that has a next password.
    pub fn user_rotations(&self) -> BTreeMap<String, UserRotation> {
        let Some(users) = &self.context.sasl_users else { return BTreeMap::new() };
        let (entries, departed) = (self.entries(), self.logins_of_departed());

        // The clients of an earlier process, or of the time before an outage, have one session timeout to return.
        let timeout_max = self.server.four_letter.session_timeout_max().as_duration();
        let awaits_clients = self.time_since_opening().is_none_or(|time| time < timeout_max);

        // One view of the users, so that no rotation is reported with the count of another moment.
        let users = users.accepted();
        let rotation = |(user, next_login)| {
            (user, UserRotation { next_login, old_password_connections: 0, awaits_clients })
        };
        let mut rotations = BTreeMap::from_iter(users.next_fingerprints().into_iter().map(rotation));
        for (_, entry) in entries {
            for user in users.with_old_password(&lock(&entry.logins)) {
                rotations
                    .entry(user.to_owned())
                    .and_modify(|rotation| rotation.old_password_connections += 1);
            }
        }
        for user in departed.iter().flat_map(|logins| users.with_old_password(logins)) {
            rotations.entry(user.to_owned()).and_modify(|rotation| rotation.awaits_clients = true);
        }
        rotations
    }
}
