//! Sessions whose login was revoked, and which may not resume on this server.
//!
//! A resume extends the session before any login. A client that reconnects without end would therefore keep the locks of a
//! removed user for ever.
//!
//! Invariants:
//! * only a password that was valid here causes a refusal, so a stranger cannot make a session expire;
//! * the server on which a session has just worked does not refuse it for another client's password, so a leaked password
//!   cannot do that either;
//! * a refusal ends as soon as that password is valid again;
//! * it only closes connections to this server, so a client that another server accepts keeps its session.
//!
//! See also: the login itself (`replica::conn::sasl`), changes of the users (`runtime::logins`).

use std::collections::BTreeMap;

use super::port::ClientPort;
use crate::net::lock;
use quorate_base::sasl::Login;
use quorate_base::{Millis, SessionId};
use quorate_core::replica::conn::ConnectionCore;
use quorate_core::replica::event::NegotiatedSession;

/// The length of a refusal, in timeouts of the session. The session expires only once all members refuse it, and an idle
/// client stays a third of its timeout on each of them.
const REFUSAL_TIMEOUTS: u64 = 10;
/// How long the accepted logins of a closed connection are remembered, in timeouts. Its client returns within one.
const ACCEPTED_TIMEOUTS: u64 = 2;

#[derive(Default)]
pub(super) struct RevokedSessions {
    /// The outcome for the last connection of each session, and when it is forgotten.
    outcomes: BTreeMap<SessionId, (LoginOutcome, Millis)>,
    /// The number of outcomes after the forgotten ones were last removed.
    pruned_count: usize,
}

enum LoginOutcome {
    Accepted(Vec<Login>),
    Revoked(Login),
}

impl RevokedSessions {
    /// Records the logins of a connection that has ended.
    fn record(
        &mut self,
        now: Millis,
        granted: NegotiatedSession,
        accepted: Vec<Login>,
        revoked: Option<&Login>,
    ) {
        let (outcome, timeouts) = match (revoked, self.outcome(now, granted.session)) {
            // Somebody else has presented the session, and has proven nothing but a revoked password.
            (Some(login), Some(LoginOutcome::Accepted(own)))
                if accepted.is_empty() && !own.contains(login) =>
            {
                return;
            }
            (Some(login), _) => (LoginOutcome::Revoked(login.clone()), REFUSAL_TIMEOUTS),
            (None, _) => (LoginOutcome::Accepted(accepted), ACCEPTED_TIMEOUTS),
        };

        if self.outcomes.len() > 2 * self.pruned_count {
            self.outcomes.retain(|_, (_, end)| now < *end);
            self.pruned_count = self.outcomes.len();
        }
        self.outcomes.insert(granted.session, (outcome, now + Millis(granted.timeout.0 * timeouts)));
    }

    fn outcome(&self, now: Millis, session: SessionId) -> Option<&LoginOutcome> {
        self.outcomes.get(&session).filter(|(_, end)| now < *end).map(|(outcome, _)| outcome)
    }

    fn revoked_login(&self, now: Millis, session: SessionId) -> Option<Login> {
        match self.outcome(now, session)? {
            LoginOutcome::Revoked(login) => Some(login.clone()),
            LoginOutcome::Accepted(_) => None,
        }
    }
}

impl ClientPort {
    /// Records the logins of a connection that has ended, if its session lives on.
    pub(super) fn record_logins(&self, now: Millis, conn: &ConnectionCore) {
        let (accepted, revoked) = (conn.logins(), conn.revoked_login());
        if (revoked.is_some() || !accepted.is_empty())
            && let Some(granted) = conn.login_session()
            && let Some(users) = &self.context.sasl_users
            && self.has_session(granted.session)
        {
            // A client that has logged in again with the next password no longer uses the old one.
            let is_valid = |login: &Login| users.accepted().is_valid(login);
            let has_valid = |user: &str| accepted.iter().any(|login| login.user == user && is_valid(login));
            let own =
                accepted.iter().filter(|login| is_valid(login) || !has_valid(&login.user)).cloned().collect();
            lock(&self.revoked_sessions).record(now, granted, own, revoked);
        }
    }

    /// Returns whether a revoked login keeps a session from resuming here. Once it has expired, its client must learn that.
    pub(super) fn is_revoked(&self, session: SessionId) -> bool {
        let login = lock(&self.revoked_sessions).revoked_login((self.server.clock)(), session);
        let Some((login, users)) = login.zip(self.context.sasl_users.as_ref()) else { return false };
        let is_valid = users.accepted().is_valid(&login);
        !is_valid && self.has_session(session)
    }

    /// Returns the accepted logins of each connection that has ended lately, and whose session lives on.
    pub(super) fn logins_of_departed(&self) -> Vec<Vec<Login>> {
        let now = (self.server.clock)();
        let departed = Vec::from_iter(lock(&self.revoked_sessions).outcomes.iter().filter_map(
            |(session, (outcome, end))| match outcome {
                LoginOutcome::Accepted(logins) if now < *end => Some((*session, logins.clone())),
                LoginOutcome::Accepted(_) | LoginOutcome::Revoked(_) => None,
            },
        ));
        departed
            .into_iter()
            .filter(|(session, _)| self.has_session(*session))
            .map(|(_, logins)| logins)
            .collect()
    }

    fn has_session(&self, session: SessionId) -> bool {
        self.server.service.tree.read(|tree| tree.sessions().contains_key(&session))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(password: u8) -> Login {
        Login { user: "shop".to_owned(), fingerprint: [password; 32] }
    }

    fn granted(session: u64) -> NegotiatedSession {
        NegotiatedSession { session: SessionId(session.cast_signed()), timeout: Millis(1_000) }
    }

    #[test]
    fn refusals_end_and_do_not_accumulate() {
        let mut revoked = RevokedSessions::default();
        for second in 0..1_000_u64 {
            revoked.record(Millis(second * 1_000), granted(second), Vec::new(), Some(&login(1)));
        }
        assert!(revoked.outcomes.len() < 30);
        let is_refused_at = |ms| revoked.revoked_login(Millis(ms), SessionId(999)).is_some();
        assert!(is_refused_at(1_008_999) && !is_refused_at(1_009_000));
    }

    #[test]
    fn only_the_own_revoked_password_bars_a_session_that_has_just_worked() {
        let is_barred = |accepted: &[Login], revoked: Login| {
            let mut sessions = RevokedSessions::default();
            sessions.record(Millis(0), granted(1), vec![login(1)], None);
            sessions.record(Millis(1), granted(1), accepted.to_vec(), Some(&revoked));
            sessions.revoked_login(Millis(2), SessionId(1)).is_some()
        };
        assert!(is_barred(&[], login(1)) && !is_barred(&[], login(2)));
        assert!(is_barred(&[login(1)], login(2)), "an application's own login behind a relay");
    }
}
