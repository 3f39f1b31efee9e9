//! Decides when to check the members, whether the relay is ready, and whether it accepts connections.
//!
//! A *check* connects to one member after the other and sends `srvr`, until one serves. It opens no session, so it causes no txn.
//!
//! Invariants:
//! * the relay is cut off only while no member accepts TCP, and only after one has done so. An election is no reason;
//! * a late connection or reply still counts, so a slow member is not taken for dead for good;
//! * no check is due while members reply to the application, unless a link has ended or could not be opened.

use quorate_base::Millis;

/// Time without a reply of a member after which a check is due.
const IDLE_INTERVAL: Millis = Millis(10_000);
/// The same while a request waits. A client pings after a third of its timeout and reconnects after two thirds, and by then the
/// port should be closed.
const REPLY_WAIT: Millis = Millis(500);
/// Pause between the end of a check and the next one.
const CHECK_PAUSE: Millis = Millis(2_000);
/// Age of a pending check at which the next one begins beside it.
const CHECK_OVERLAP: Millis = Millis(5_000);
/// Interval of the quick checks while the relay is cut off. TCP itself repeats a connection's first packet ever more slowly.
const QUICK_INTERVAL: Millis = Millis(500);
/// Minimum time for which a check waits for TCP before the relay is cut off. It allows for one lost packet.
const CONNECT_WAIT_MIN: Millis = Millis(2_000);
/// Time for which checks may find no serving member before that is an outage, and not an election.
const SERVICE_WAIT: Millis = Millis(6_000);
/// Time for which a reply shows that an open link works. A client with a session timeout of 40 s pings every 13 s.
const REPLY_VALIDITY: Millis = Millis(20_000);

/// A check that has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// Waits long enough for a slow member. It began at this time.
    Patient(Millis),
    /// Only looks for a member that has returned, so its failure means nothing.
    Quick,
}

/// What the application's port does with a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortMode {
    Accept,
    /// Sends no reply, like a silent member. After refusals kazoo backs off exponentially, and returns too late for its session.
    Ignore,
    Refuse,
}

/// Whether a member accepts TCP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum TcpState {
    /// None has done so since the relay's start.
    #[default]
    Unknown,
    Accepted,
    /// None has done so since a check began at this time.
    Pending(Millis),
    /// A check has failed at every address.
    Refused,
}

/// What the relay knows about its way to the members.
#[derive(Debug, Default)]
pub struct Reachability {
    tcp: TcpState,
    /// How long the quickest member has lately taken to accept TCP.
    connect_time: Millis,
    /// How long the last successful check has taken at its member.
    check_time: Millis,
    /// The longest timeout that a session of the application has had.
    session_timeout: Millis,
    /// When a serving member has last replied, and the first request and the first check since then.
    last_reply: Millis,
    first_request: Option<Millis>,
    first_check: Option<Millis>,
    /// Why the last of those checks has failed.
    failure: Option<String>,
    has_link_failed: bool,
    /// The earliest times for the next check of each kind.
    next_patient: Millis,
    next_quick: Millis,
}

impl Reachability {
    /// Handles a request to a member, or the search for one.
    pub fn on_request(&mut self, now: Millis) {
        self.first_request.get_or_insert(now);
    }

    /// Handles a frame of a member.
    pub fn on_reply(&mut self, now: Millis) {
        (self.last_reply, self.first_request, self.first_check, self.failure) = (now, None, None, None);
    }

    /// Handles a member's response to the application's connect request.
    pub fn on_session(&mut self, timeout: Millis) {
        self.session_timeout = self.session_timeout.max(timeout);
    }

    /// Handles a link that has ended, or could not be opened.
    pub fn on_link_failure(&mut self) {
        self.has_link_failed = true;
    }

    /// Handles a TCP connection to a member, for a link or for a check.
    pub fn on_connected(&mut self, took: Millis) {
        // An attempt that has outlasted an outage ends after the later ones, and says nothing about the network.
        self.connect_time = if self.tcp == TcpState::Accepted { self.connect_time.min(took) } else { took };
        self.tcp = TcpState::Accepted;
    }

    /// Handles a member that has told a check that it serves.
    pub fn on_serving(&mut self, now: Millis, took: Millis) {
        self.check_time = took;
        self.on_reply(now);
    }

    /// Returns the check that the caller must begin now, if one is due.
    pub fn begin_check(&mut self, now: Millis) -> Option<Check> {
        if now >= self.next_patient && self.is_check_due(now) {
            (self.next_patient, self.has_link_failed) = (now + CHECK_OVERLAP, false);
            self.first_check.get_or_insert(now);
            if self.tcp == TcpState::Accepted {
                self.tcp = TcpState::Pending(now);
            }
            return Some(Check::Patient(now));
        }

        (now >= self.next_quick && self.is_cut_off(now)).then(|| {
            self.next_quick = now + QUICK_INTERVAL;
            Check::Quick
        })
    }

    /// Handles the end of a check. The error has the reason for each address.
    pub fn end_check(&mut self, now: Millis, check: Check, outcome: Result<(), String>) {
        let Check::Patient(began) = check else { return };
        self.next_patient = self.next_patient.min(now + CHECK_PAUSE);
        let Err(reason) = outcome else { return };

        // A check that began before the last success is out of date.
        if self.first_check.is_some_and(|first| first <= began) {
            self.failure = Some(reason);
        }
        if matches!(self.tcp, TcpState::Pending(since) if since <= began) {
            self.tcp = TcpState::Refused;
        }
    }

    /// Returns the mode of the port. It ignores connections only while the members do, and a session may still be alive.
    pub fn port_mode(&self, now: Millis) -> PortMode {
        if !self.is_cut_off(now) {
            PortMode::Accept
        } else if self.tcp != TcpState::Refused && now.since(self.last_reply) < self.session_timeout {
            PortMode::Ignore
        } else {
            PortMode::Refuse
        }
    }

    /// Returns whether the relay must accept no connections. A Java client takes each accepted one for contact with the
    /// ensemble, and would never expire its session.
    fn is_cut_off(&self, now: Millis) -> bool {
        match self.tcp {
            TcpState::Unknown | TcpState::Accepted => false,
            TcpState::Pending(since) => {
                now.since(since) >= CONNECT_WAIT_MIN.max(self.connect_time + self.connect_time)
            }
            TcpState::Refused => true,
        }
    }

    /// Returns why the ensemble is unavailable; `None` if it is not known to be.
    pub fn outage(&self, now: Millis, connection_count: usize) -> Option<&str> {
        // A check needs a new connection, which can fail while the open links work, such as at `maxClientCnxns`.
        if connection_count > 0 && now.since(self.last_reply) < REPLY_VALIDITY && !self.is_reply_late(now) {
            return None;
        }

        let is_unserved = self.first_check.is_some_and(|first| now.since(first) >= SERVICE_WAIT);
        (is_unserved || self.is_cut_off(now)).then(|| self.failure.as_deref().unwrap_or("no member replies"))
    }

    /// Returns the time that each step of opening a link should get at least, on this network.
    pub fn step_limit(&self) -> Millis {
        self.check_time + self.check_time
    }

    fn is_check_due(&self, now: Millis) -> bool {
        let is_in_doubt =
            matches!(self.tcp, TcpState::Pending(_) | TcpState::Refused) || self.first_check.is_some();
        let is_idle = now.since(self.last_reply) >= IDLE_INTERVAL;
        is_in_doubt || is_idle || self.has_link_failed || self.is_reply_late(now)
    }

    fn is_reply_late(&self, now: Millis) -> bool {
        self.first_request.is_some_and(|first| now.since(first) >= REPLY_WAIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the state after a login at time 0.
    fn reached() -> Reachability {
        let mut state = Reachability::default();
        state.on_connected(Millis(1));
        state.on_reply(Millis(0));
        state
    }

    /// Begins the check that is due, and lets it fail at once.
    fn fail_check(state: &mut Reachability, now: u64, meanwhile: impl FnOnce(&mut Reachability)) {
        let check = state.begin_check(Millis(now)).expect("a check is due");
        meanwhile(state);
        state.end_check(Millis(now), check, Err("the reason".to_owned()));
    }

    #[test]
    fn replies_to_the_application_replace_checks() {
        let mut state = reached();
        for now in (0..60_000).step_by(9_000) {
            state.on_request(Millis(now));
            assert_eq!(state.begin_check(Millis(now + 400)), None);
            state.on_reply(Millis(now + 400));
        }
    }

    #[test]
    fn relay_is_not_cut_off_before_a_member_was_reached() {
        let mut state = Reachability::default();
        state.on_link_failure();
        fail_check(&mut state, 0, |_| {});
        assert!(!state.is_cut_off(Millis(60_000)));
    }

    #[test]
    fn refused_check_cuts_off_until_a_member_accepts_tcp() {
        let mut state = reached();
        state.on_link_failure();
        fail_check(&mut state, 100, |_| {});
        assert_eq!((state.is_cut_off(Millis(100)), state.outage(Millis(100), 0)), (true, Some("the reason")));

        let checks = [200, 600, 700].map(|now| state.begin_check(Millis(now)));
        assert_eq!(checks, [Some(Check::Quick), None, Some(Check::Quick)]);
        state.on_connected(Millis(1));
        assert!(!state.is_cut_off(Millis(800)));
    }

    #[test]
    fn members_without_a_leader_cause_an_outage_but_no_cut_off() {
        let mut state = reached();
        for now in (10_000..40_000).step_by(2_000) {
            fail_check(&mut state, now, |state| state.on_connected(Millis(1)));
            assert!(!state.is_cut_off(Millis(now + 1_999)));
            assert_eq!(state.outage(Millis(now), 0).is_some(), now >= 16_000);
        }
        state.on_serving(Millis(40_000), Millis(1));
        assert_eq!(state.outage(Millis(40_000), 0), None);
    }

    #[test]
    fn port_ignores_connections_while_members_are_silent_and_a_session_may_live() {
        let mut state = reached();
        state.on_session(Millis(10_000));
        state.on_session(Millis(4_000));
        state.on_request(Millis(0));
        let check = state.begin_check(Millis(500)).expect("the reply is late");
        let modes = [2_400, 2_500, 9_999, 10_000].map(|now| state.port_mode(Millis(now)));
        assert_eq!(modes, [PortMode::Accept, PortMode::Ignore, PortMode::Ignore, PortMode::Refuse]);

        state.end_check(Millis(3_000), check, Err("connection refused".to_owned()));
        assert_eq!(state.port_mode(Millis(3_000)), PortMode::Refuse);
    }

    #[test]
    fn failed_check_is_no_outage_while_an_open_link_works() {
        let mut state = reached();
        fail_check(&mut state, 10_000, |_| {});
        let is_outage = |state: &Reachability, now, count| state.outage(Millis(now), count).is_some();
        assert!(!is_outage(&state, 19_999, 1));
        assert!(is_outage(&state, 19_999, 0) && is_outage(&state, 20_000, 1));

        state.on_reply(Millis(21_000));
        state.on_request(Millis(22_000));
        assert!(!is_outage(&state, 22_499, 1) && is_outage(&state, 22_500, 1));
    }

    #[test]
    fn slow_connection_extends_the_waits() {
        let mut state = reached();
        state.on_request(Millis(0));
        let check = state.begin_check(Millis(500)).expect("the reply is late");
        assert!(!state.is_cut_off(Millis(2_400)) && state.is_cut_off(Millis(2_500)));

        state.on_connected(Millis(8_000));
        state.on_serving(Millis(9_000), Millis(8_500));
        state.end_check(Millis(9_000), check, Ok(()));
        assert_eq!(state.step_limit(), Millis(17_000));
        assert_eq!(state.begin_check(Millis(19_000)), Some(Check::Patient(Millis(19_000))));
        assert!(!state.is_cut_off(Millis(28_000)));
    }

    #[test]
    fn check_from_before_the_return_of_a_member_is_ignored() {
        let mut state = reached();
        let old = state.begin_check(Millis(10_000)).expect("the relay is idle");
        state.on_connected(Millis(1));
        state.on_serving(Millis(20_000), Millis(2));
        state.on_connected(Millis(15_000));

        state.begin_check(Millis(39_000)).expect("the relay is idle");
        state.end_check(Millis(40_000), old, Err("no reply".to_owned()));
        assert!(!state.is_cut_off(Millis(40_000)) && state.is_cut_off(Millis(41_000)));
    }
}
