//! Sessions whose `digest` login was revoked, and which may not resume on this server.
//!
//! A client of SASL gives up when its login fails, so its session expires. A `digest` credential is always acknowledged,
//! so its client reconnects without end. A resume extends the session before any login, and would keep the locks of a
//! removed user for ever.
//!
//! Invariants:
//! * only a password that was valid here causes a refusal, so a stranger cannot make a session expire;
//! * a refusal ends as soon as that password is valid again;
//! * it only closes connections to this server, so a client that another server accepts keeps its session.
//!
//! See also: the login itself (`replica::conn::sasl`), changes of the users (`runtime::logins`).

use std::collections::BTreeMap;

use super::port::ClientPort;
use crate::net::lock;
use quorate_base::sasl::CredentialState;
use quorate_base::{Millis, SessionId};
use quorate_core::replica::conn::sasl::RevokedLogin;

/// The length of a refusal, in timeouts of the session. The session expires only once all members refuse it, and an idle
/// client stays a third of its timeout on each of them.
const REFUSAL_TIMEOUTS: u64 = 10;

#[derive(Default)]
pub(super) struct RevokedSessions {
    /// The revoked credential of each session, and the end of its refusal.
    refusals: BTreeMap<SessionId, (String, Millis)>,
    /// The number of refusals after those that had ended were last removed.
    pruned_count: usize,
}

impl RevokedSessions {
    pub(super) fn insert(&mut self, now: Millis, login: RevokedLogin) {
        if self.refusals.len() > 2 * self.pruned_count {
            self.refusals.retain(|_, (_, end)| now < *end);
            self.pruned_count = self.refusals.len();
        }
        let end = now + Millis(login.granted.timeout.0 * REFUSAL_TIMEOUTS);
        self.refusals.insert(login.granted.session, (login.credential, end));
    }

    fn credential_of(&self, now: Millis, session: SessionId) -> Option<String> {
        self.refusals.get(&session).filter(|(_, end)| now < *end).map(|(credential, _)| credential.clone())
    }
}

impl ClientPort {
    /// Returns whether a revoked login keeps a session from resuming here. Once it has expired, its client must learn that.
    pub(super) fn is_revoked(&self, session: SessionId) -> bool {
        let service = &self.server.service;
        let credential = lock(&self.revoked_sessions).credential_of((self.server.clock)(), session);
        let Some((credential, sasl)) = credential.zip(service.settings.sasl.as_ref()) else { return false };
        sasl.mechanism.check_credential(&credential) == CredentialState::Revoked
            && service.tree.read(|tree| tree.sessions().contains_key(&session))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::replica::event::NegotiatedSession;

    #[test]
    fn refusals_end_and_do_not_accumulate() {
        let mut revoked = RevokedSessions::default();
        for second in 0..1_000_u64 {
            let granted =
                NegotiatedSession { session: SessionId(second.cast_signed()), timeout: Millis(1_000) };
            revoked.insert(Millis(second * 1_000), RevokedLogin { granted, credential: "a:b".to_owned() });
        }
        assert!(revoked.refusals.len() < 30);
        let is_refused_at = |ms| revoked.credential_of(Millis(ms), SessionId(999)).is_some();
        assert!(is_refused_at(1_008_999) && !is_refused_at(1_009_000));
    }
}
