//! Sessions whose login has failed at a reconnect, and which may not resume on this server.
//!
//! A resume extends the session before any login. A client that reconnects without end would therefore keep the locks of a
//! removed user for ever.
//!
//! Invariants:
//! * a bar holds for one address, so a stranger elsewhere cannot make a session expire;
//! * a stranger bars nothing while the session's last accepted login on this server is valid, even from the owner's address;
//! * all bars end when the users change;
//! * a bar only closes connections to this server, so a client that another server accepts keeps its session.
//!
//! See also: the login itself (`replica::conn::sasl`), changes of the users (`runtime::logins`).

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use tracing::info;

use super::port::ClientPort;
use crate::net::lock;
use quorate_base::sasl::Login;
use quorate_base::{Millis, SessionId};
use quorate_core::replica::conn::ConnectionCore;
use quorate_core::replica::conn::sasl::FailedClient;
use quorate_core::replica::event::NegotiatedSession;

/// The length of a bar, in timeouts of the session. The session expires only once all members bar it, and an idle client
/// stays a third of its timeout on each of them.
const BAR_TIMEOUTS: u64 = 10;
/// How long the client of a closed connection is awaited, in timeouts. It returns within one.
const AWAITED_TIMEOUTS: u64 = 2;

#[derive(Default)]
pub(super) struct BarredSessions {
    /// When each bar ends.
    bars: BTreeMap<(SessionId, IpAddr), Millis>,
    /// The last accepted logins of the sessions that have left this server.
    accepted: BTreeMap<SessionId, AcceptedLogins>,
    /// When the users last changed; `None` if they never have.
    users_changed_at: Option<Millis>,
    /// The number of entries after the outdated ones were last removed.
    pruned_count: usize,
}

/// The logins of a connection that has ended.
struct AcceptedLogins {
    /// Empty for a Kerberos ticket or a certificate.
    passwords: Vec<Login>,
    awaited_until: Millis,
}

impl BarredSessions {
    pub(super) fn lift_all(&mut self, now: Millis) {
        self.bars.clear();
        self.users_changed_at = Some(now);
    }

    fn accept(&mut self, now: Millis, granted: NegotiatedSession, passwords: Vec<Login>) {
        let awaited_until = now + Millis(granted.timeout.0 * AWAITED_TIMEOUTS);
        self.accepted.insert(granted.session, AcceptedLogins { passwords, awaited_until });

        // A stranger's login may have failed before the connection that it replaced has ended.
        let own = (granted.session, IpAddr::from([0; 4]))..=(granted.session, IpAddr::from([u8::MAX; 16]));
        self.bars.extract_if(own, |_, _| true).for_each(drop);
    }

    fn bar(&mut self, now: Millis, granted: NegotiatedSession, address: IpAddr) {
        self.bars.insert((granted.session, address), now + Millis(granted.timeout.0 * BAR_TIMEOUTS));
    }

    fn has_bar(&self, now: Millis, session: SessionId, address: IpAddr) -> bool {
        self.bars.get(&(session, address)).is_some_and(|end| now < *end)
    }

    /// Returns whether the last accepted logins of a session are still valid. A ticket or a certificate cannot be checked
    /// again, and counts while its client is awaited.
    fn has_valid_login(&self, now: Millis, session: SessionId, is_valid: impl Fn(&Login) -> bool) -> bool {
        match self.accepted.get(&session) {
            None => false,
            Some(last) if last.passwords.is_empty() => now < last.awaited_until,
            Some(last) => last.passwords.iter().all(is_valid),
        }
    }

    /// Removes the bars and the sessions that have ended, whenever the entries have doubled.
    fn prune(&mut self, now: Millis, has_session: impl Fn(SessionId) -> bool) {
        if self.bars.len() + self.accepted.len() > 2 * self.pruned_count {
            self.bars.retain(|_, end| now < *end);
            self.accepted.retain(|session, _| has_session(*session));
            self.pruned_count = self.bars.len() + self.accepted.len();
        }
    }
}

impl ClientPort {
    /// Records the logins of a connection that has ended, if its session lives on.
    pub(super) fn record_logins(&self, now: Millis, conn: &ConnectionCore, from: SocketAddr) {
        let has_login = conn.identities().iter().any(|id| id.scheme == "sasl" || id.scheme == "x509");
        let Some(granted) = conn.login_session() else { return };
        if !(has_login || conn.failed_client().is_some()) || !self.has_session(granted.session) {
            return;
        }

        let mut sessions = lock(&self.barred_sessions);
        sessions.prune(now, |session| self.has_session(session));
        let Some(client) = conn.failed_client() else {
            return sessions.accept(now, granted, self.passwords_in_use(conn.logins()));
        };

        // A relay's login is valid on every member, and must not keep the session of an application that cannot work.
        let may_be_stranger = client == FailedClient::Unknown
            && sessions.has_valid_login(now, granted.session, |login| self.is_valid(login));
        let may_work_now = sessions.users_changed_at >= Some(conn.accepted_at());
        if may_be_stranger || may_work_now {
            return;
        }

        sessions.bar(now, granted, from.ip());
        drop(sessions);
        if let Some(suppressed) = self.server.tls.clients.record_rejection() {
            info!(%from, suppressed, "barring a session whose login has failed; give its client a valid login, or add its user here");
        }
    }

    /// Returns whether a session may not resume from this address. Once it has expired, its client must learn that.
    pub(super) fn is_barred(&self, session: SessionId, from: SocketAddr) -> bool {
        let has_bar = lock(&self.barred_sessions).has_bar((self.server.clock)(), session, from.ip());
        has_bar && self.has_session(session)
    }

    /// Returns the accepted logins of each connection that has ended lately, and whose session lives on.
    pub(super) fn logins_of_departed(&self) -> Vec<Vec<Login>> {
        let (now, sessions) = ((self.server.clock)(), lock(&self.barred_sessions));
        let departed = sessions.accepted.iter();
        let awaited =
            departed.filter(|(session, last)| now < last.awaited_until && self.has_session(**session));
        awaited.map(|(_, last)| last.passwords.clone()).collect()
    }

    /// Returns the logins without the old password of a client that has logged in again with the next one.
    fn passwords_in_use(&self, logins: &[Login]) -> Vec<Login> {
        let has_valid = |user: &str| logins.iter().any(|login| login.user == user && self.is_valid(login));
        logins.iter().filter(|login| self.is_valid(login) || !has_valid(&login.user)).cloned().collect()
    }

    fn is_valid(&self, login: &Login) -> bool {
        self.context.sasl_users.as_ref().is_some_and(|users| users.accepted().is_valid(login))
    }

    fn has_session(&self, session: SessionId) -> bool {
        self.server.service.tree.read(|tree| tree.sessions().contains_key(&session))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const OTHER: IpAddr = IpAddr::V6(std::net::Ipv6Addr::LOCALHOST);

    fn granted(session: u64) -> NegotiatedSession {
        NegotiatedSession { session: SessionId(session.cast_signed()), timeout: Millis(1_000) }
    }

    #[test]
    fn bars_end_and_nothing_accumulates() {
        let mut sessions = BarredSessions::default();
        for second in 0..1_000_u64 {
            let now = Millis(second * 1_000);
            sessions.prune(now, |session| session == SessionId(0));
            sessions.accept(now, granted(second), Vec::new());
            sessions.bar(now, granted(second), OWNER);
        }
        assert!(sessions.bars.len() + sessions.accepted.len() < 30);
        assert!(sessions.accepted.contains_key(&SessionId(0)));
        let is_barred_at = |ms| sessions.has_bar(Millis(ms), SessionId(999), OWNER);
        assert!(is_barred_at(1_008_999) && !is_barred_at(1_009_000));
    }

    #[test]
    fn bar_holds_for_one_address_until_its_session_logs_in() {
        let mut sessions = BarredSessions::default();
        let bars = |sessions: &BarredSessions| {
            [(1, OWNER), (1, OTHER), (2, OWNER)]
                .map(|(id, from)| sessions.has_bar(Millis(0), SessionId(id), from))
        };
        sessions.bar(Millis(0), granted(1), OTHER);
        sessions.bar(Millis(0), granted(2), OWNER);
        assert_eq!(bars(&sessions), [false, true, true]);

        sessions.accept(Millis(0), granted(1), Vec::new());
        assert_eq!(bars(&sessions), [false, false, true]);
    }

    #[test]
    fn password_counts_while_it_is_valid_and_a_ticket_while_its_client_is_awaited() {
        let mut sessions = BarredSessions::default();
        sessions.accept(Millis(0), granted(1), vec![Login { user: "shop".to_owned(), fingerprint: [1; 32] }]);
        sessions.accept(Millis(0), granted(2), Vec::new());
        let valid_at =
            |ms, is_valid| [1, 2].map(|id| sessions.has_valid_login(Millis(ms), SessionId(id), |_| is_valid));
        assert_eq!((valid_at(1_999, false), valid_at(2_000, true)), ([false, true], [true, false]));
    }
}
