//! Sessions: ids, passwords, expiry and owners, also of the local sessions of one server.
//!
//! In: requested timeouts, touches, moves between servers, the clock. Out: ids, negotiated timeouts, expired sessions.
//!
//! Invariants:
//! * a session never expires before its timeout has passed since the last touch, and is due at most one tick after
//!   that;
//! * time during which this process was paused, and so could not receive a touch, does not count;
//! * a session that is closing is never revived.
//!
//! See also: the replicated table of sessions (`tree`), proposing their creation and end (`replica`).

pub mod ids;

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::{Millis, ServerId, SessionId, Zxid};

/// Maximum time between two steps that counts for expiry. Unless it plans to sleep, the event loop ticks every 25 ms, so a longer gap means that
/// the process was paused or starved.
const STEP_MAX: Millis = Millis(250);
/// Maximum number of local sessions that expire at one tick.
const LOCAL_EXPIRY_PORTION: usize = 1024;
/// ZooKeeper XORs this into a session id to get the seed of its password.
const PASSWORD_SALT: i64 = 0xB341_5C00;

/// Returns the password of a session: a function of its id with the same result on every server, 16 bytes of
/// `java.util.Random`.
pub fn password(session: SessionId) -> [u8; 16] {
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const MASK: u64 = (1 << 48) - 1;

    // Java's linear congruential generator. Each step gives four bytes, least significant first.
    let mut state = ((session.0 ^ PASSWORD_SALT) as u64 ^ MULTIPLIER) & MASK;
    let mut password = [0; 16];
    for word in password.as_chunks_mut().0 {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(0xB) & MASK;
        *word = ((state >> 16) as u32).to_le_bytes();
    }
    password
}

/// Returns whether a client with this password may resume the session.
pub fn is_password(session: SessionId, presented: Option<&[u8]>) -> bool {
    session != SessionId::NONE && presented == Some(password(session).as_slice())
}

/// The range of negotiable session timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeoutLimits {
    /// `minSessionTimeout`; at most `max`.
    pub min: Millis,
    /// `maxSessionTimeout`.
    pub max: Millis,
}

impl TimeoutLimits {
    /// Returns the timeout granted for a request of `requested_ms`.
    pub fn negotiate(self, requested_ms: i32) -> Millis {
        let requested = Millis(u64::try_from(requested_ms).unwrap_or(0));
        requested.max(self.min).min(self.max)
    }
}

/// Why a session may not write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionError {
    /// The session is not tracked: it has expired, or is not global.
    Unknown,
    Expired,
    /// A client of another server has resumed the session.
    Moved,
}

/// A clock that stops while this process is paused. Each step advances it by at most [`STEP_MAX`], so that it also
/// advances on a server whose steps are always late.
#[derive(Clone, Copy, Debug)]
struct ActiveClock {
    last_step: Millis,
    /// Total length of all pauses.
    paused: Millis,
    /// The last step before the latest pause, and the total length of the earlier ones.
    before_pause: (Millis, Millis),
}

impl ActiveClock {
    fn new(now: Millis) -> ActiveClock {
        ActiveClock { last_step: now, paused: Millis(0), before_pause: (Millis(0), Millis(0)) }
    }

    /// Advances the clock. The part of the step above [`STEP_MAX`] counts as a pause.
    fn on_step(&mut self, now: Millis) {
        let pause = now.since(self.last_step).since(STEP_MAX);
        if pause > Millis(0) {
            self.before_pause = (self.last_step, self.paused);
            self.paused = self.paused + pause;
        }
        self.last_step = now;
    }

    /// Returns the time on this clock at `at`. That may be before the latest pause, since a touch that a connection
    /// read just before the pause is processed only after it. Then only the earlier pauses are subtracted.
    fn time_at(&self, at: Millis) -> Millis {
        let (started, paused) = self.before_pause;
        at.since(self.paused).max(at.min(started).since(paused))
    }
}

/// The state of a tracked session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TrackedSession {
    /// On the tracker's [`ActiveClock`].
    expires: Millis,
    phase: SessionPhase,
    owner: Option<ServerId>,
    /// The last write that its owners have had proposed; 0 for none.
    last_write: Zxid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionPhase {
    Alive,
    Closing,
}

/// Tracks the expiry of all global sessions, on the leader or on a standalone server.
#[derive(Clone, Debug)]
pub struct SessionTracker {
    tick: Millis,
    clock: ActiveClock,
    /// The end of the first pause since sessions were last expired.
    resumed: Option<Millis>,
    sessions: BTreeMap<SessionId, TrackedSession>,
    /// Live sessions by expiry time on `clock`, which is always a multiple of the tick.
    due: BTreeMap<Millis, BTreeSet<SessionId>>,
}

impl SessionTracker {
    /// Tracks every session of the replicated table with its full timeout and without an owner.
    pub fn new(
        tick: Millis,
        now: Millis,
        sessions: impl Iterator<Item = (SessionId, Millis)>,
    ) -> SessionTracker {
        let tick = tick.max(Millis(1));
        let clock = ActiveClock::new(now);
        let mut tracker =
            SessionTracker { tick, clock, resumed: None, sessions: BTreeMap::new(), due: BTreeMap::new() };
        for (session, timeout) in sessions {
            tracker.insert(now, session, timeout, None);
        }
        tracker
    }

    /// Records the time of a step of this process, before the step touches or expires sessions. A long gap since the
    /// last one was a pause, which moves every expiry by its length.
    pub fn on_step(&mut self, now: Millis) {
        if now.since(self.clock.last_step) > STEP_MAX {
            self.resumed.get_or_insert(now);
        }
        self.clock.on_step(now);
    }

    /// Records that no step is due before `until`, so that the time until then is no pause.
    pub fn plan_sleep(&mut self, until: Millis) {
        self.clock.last_step = until;
    }

    /// Tracks a session whose creation is proposed. Its owner is the server of the requesting client.
    pub fn open(&mut self, now: Millis, session: SessionId, timeout: Millis, owner: ServerId) {
        // A session that is tracked already must lose its old entry in `due`.
        self.remove(session);
        self.insert(now, session, timeout, Some(owner));
    }

    /// Extends a session whose client sent something at `at`, by the timeout that its connection negotiated last.
    /// Returns `false` if the session is unknown or closing.
    pub fn touch(&mut self, at: Millis, session: SessionId, timeout: Millis) -> bool {
        let expires = self.expiry(at, timeout);
        let Some(tracked) = self.sessions.get_mut(&session) else { return false };
        if tracked.phase == SessionPhase::Closing {
            return false;
        }

        // A delayed report of an earlier touch must not shorten the session.
        if expires > tracked.expires {
            let previous = std::mem::replace(&mut tracked.expires, expires);
            self.remove_expiry(previous, session);
            self.due.entry(expires).or_default().insert(session);
        }
        true
    }

    /// Restarts the timeout of a session that a client resumes on the server `owner`, and makes that server its owner.
    /// As in ZooKeeper, a shorter timeout than before applies at once. Returns `false` if the session is unknown or
    /// closing.
    pub fn reopen(&mut self, now: Millis, session: SessionId, timeout: Millis, owner: ServerId) -> bool {
        let (is_alive, last_write) = (self.is_alive(session), self.last_write(session));
        if is_alive {
            self.open(now, session, timeout, owner);
            self.sessions.entry(session).and_modify(|tracked| tracked.last_write = last_write);
        }
        is_alive
    }

    /// Changes the owner of a session without extending it.
    pub fn set_owner(&mut self, session: SessionId, owner: ServerId) {
        if let Some(tracked) = self.sessions.get_mut(&session) {
            tracked.owner = Some(owner);
        }
    }

    /// Checks whether a client of the server `requester` may write in this session. If the session has no owner yet,
    /// the requester becomes its owner. So after a client has moved, delayed writes through its previous server are
    /// refused. Any other write becomes the session's last one, with this zxid.
    pub fn check(&mut self, session: SessionId, requester: ServerId, zxid: Zxid) -> Result<(), SessionError> {
        let tracked = self.sessions.get_mut(&session).ok_or(SessionError::Unknown)?;
        if tracked.phase == SessionPhase::Closing {
            return Err(SessionError::Expired);
        }
        match tracked.owner {
            None => tracked.owner = Some(requester),
            Some(owner) if owner == requester => {}
            Some(_) => return Err(SessionError::Moved),
        }
        tracked.last_write = zxid;
        Ok(())
    }

    /// Returns the zxid of the session's last write that has passed [`check`](Self::check); 0 for none.
    pub fn last_write(&self, session: SessionId) -> Zxid {
        self.sessions.get(&session).map_or(Zxid::ZERO, |tracked| tracked.last_write)
    }

    /// Marks a session as closing once its end is proposed: further requests are refused, and it cannot expire.
    pub fn close(&mut self, session: SessionId) {
        if let Some(tracked) = self.sessions.get_mut(&session) {
            tracked.phase = SessionPhase::Closing;
            let expires = tracked.expires;
            self.remove_expiry(expires, session);
        }
    }

    /// Removes a session once its end is applied.
    pub fn remove(&mut self, session: SessionId) {
        if let Some(tracked) = self.sessions.remove(&session) {
            self.remove_expiry(tracked.expires, session);
        }
    }

    /// Returns the session that has been expired longest at `now`, and marks it as closing. None expires within
    /// `STEP_MAX` after a pause, while the touches that arrived during it are being read.
    pub fn pop_expired(&mut self, now: Millis) -> Option<SessionId> {
        self.resumed.take_if(|resumed| now.since(*resumed) >= STEP_MAX);
        if self.resumed.is_some() {
            return None;
        }

        let (_, sessions) = self.due.first_key_value().filter(|(at, _)| **at <= self.clock.time_at(now))?;
        let session = *sessions.first().expect("an expiry without sessions is removed");
        self.close(session);
        Some(session)
    }

    /// Returns whether the session is known and not closing.
    pub fn is_alive(&self, session: SessionId) -> bool {
        self.sessions.get(&session).is_some_and(|tracked| tracked.phase == SessionPhase::Alive)
    }

    /// Returns the server that owns the session; `None` until a client uses it.
    pub fn owner(&self, session: SessionId) -> Option<ServerId> {
        self.sessions.get(&session).and_then(|tracked| tracked.owner)
    }

    /// Returns live sessions by the time at which they expire unless this process is paused again.
    pub fn expiries(&self) -> impl Iterator<Item = (Millis, &BTreeSet<SessionId>)> {
        self.due.iter().map(|(at, sessions)| (*at + self.clock.paused, sessions))
    }

    pub fn next_expiry(&self) -> Option<Millis> {
        self.expiries().next().map(|(at, _)| at)
    }

    /// Returns the number of tracked sessions, including closing ones.
    pub fn count(&self) -> usize {
        self.sessions.len()
    }

    fn insert(&mut self, now: Millis, session: SessionId, timeout: Millis, owner: Option<ServerId>) {
        let expires = self.expiry(now, timeout);
        self.sessions.insert(
            session,
            TrackedSession { expires, phase: SessionPhase::Alive, owner, last_write: Zxid::ZERO },
        );
        self.due.entry(expires).or_default().insert(session);
    }

    /// Returns the first multiple of a tick strictly after `at + timeout`, on `clock`. Rounded to ticks, many sessions
    /// share an entry in `due`.
    fn expiry(&self, at: Millis, timeout: Millis) -> Millis {
        let end = self.clock.time_at(at) + timeout;
        Millis((end.0 / self.tick.0 + 1).saturating_mul(self.tick.0))
    }

    fn remove_expiry(&mut self, expires: Millis, session: SessionId) {
        if let Some(sessions) = self.due.get_mut(&expires) {
            sessions.remove(&session);
            if sessions.is_empty() {
                self.due.remove(&expires);
            }
        }
    }
}

/// The kind of new sessions in an ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum SessionMode {
    /// New sessions are global: replicated to all servers.
    #[default]
    Global,
    /// New sessions are local: known only to the server that opened them, and without ephemeral nodes.
    Local,
    /// New sessions are local, and become global before they create an ephemeral node.
    LocalUpgrading,
}

/// The local sessions of this server. No other server knows them, and they end when the server stops serving.
#[derive(Clone, Debug)]
pub struct LocalSessions {
    server: ServerId,
    mode: SessionMode,
    tracker: SessionTracker,
    /// The timeout of each session at its creation, needed for its upgrade.
    timeouts: BTreeMap<SessionId, Millis>,
}

impl LocalSessions {
    pub fn new(server: ServerId, tick: Millis, mode: SessionMode) -> LocalSessions {
        let tracker = SessionTracker::new(tick, Millis(0), std::iter::empty());
        LocalSessions { server, mode, tracker, timeouts: BTreeMap::new() }
    }

    pub fn mode(&self) -> SessionMode {
        self.mode
    }

    /// Records the time of a step, as [`SessionTracker::on_step`] does.
    pub fn on_step(&mut self, now: Millis) {
        self.tracker.on_step(now);
    }

    pub fn open(&mut self, now: Millis, session: SessionId, timeout: Millis) {
        self.tracker.open(now, session, timeout, self.server);
        self.timeouts.insert(session, timeout);
    }

    /// Extends a session whose client sent something at `at`. Returns `false` if it is not a local session.
    pub fn touch(&mut self, at: Millis, session: SessionId, timeout: Millis) -> bool {
        self.tracker.touch(at, session, timeout)
    }

    pub fn has(&self, session: SessionId) -> bool {
        self.timeouts.contains_key(&session)
    }

    /// Removes a session that ends or becomes global. Returns its timeout at its creation.
    pub fn remove(&mut self, session: SessionId) -> Option<Millis> {
        self.tracker.remove(session);
        self.timeouts.remove(&session)
    }

    /// Removes and returns a portion of the expired sessions.
    pub fn expire(&mut self, now: Millis) -> Vec<SessionId> {
        let expired: Vec<SessionId> =
            std::iter::from_fn(|| self.tracker.pop_expired(now)).take(LOCAL_EXPIRY_PORTION).collect();
        for session in &expired {
            self.remove(*session);
        }
        expired
    }

    /// Removes all sessions.
    pub fn clear(&mut self) {
        self.tracker.sessions.clear();
        self.tracker.due.clear();
        self.timeouts.clear();
    }

    pub fn plan_sleep(&mut self, until: Millis) {
        self.tracker.plan_sleep(until);
    }

    pub fn next_expiry(&self) -> Option<Millis> {
        self.tracker.next_expiry()
    }

    /// Returns the number of local sessions.
    pub fn count(&self) -> usize {
        self.timeouts.len()
    }

    /// Returns whether a leader accepts writes of a session that its tracker does not know: the session is local here,
    /// or belongs to another server and may be local there. An unknown session of this server has ended.
    pub fn may_write(&self, session: SessionId) -> bool {
        self.mode != SessionMode::Global && (self.has(session) || !ids::is_of_server(session, self.server))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Millis = Millis(2_000);
    const HERE: ServerId = ServerId(1);
    const THERE: ServerId = ServerId(2);
    const SESSION: SessionId = SessionId(7);

    fn tracker() -> SessionTracker {
        SessionTracker::new(TICK, Millis(0), [(SESSION, Millis(4_000))].into_iter())
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Behaviour 15: a session's password depends only on its id, so every server computes the same one.
    #[test]
    fn session_passwords_match_zookeeper() {
        for (id, expected) in [
            (0x0100_0022_edf3_0000, "4f2646af307bb246455fec4cf9d67a5d"),
            (0x0100_0015_b140_0000, "32099fa4d707a79c604c5e18780de756"),
            (0x0000_0000_0000_0001, "054cc74a37327db215e702e20c73f005"),
            (0x0100_0000_0000_0000, "f22acd4a97e69d6d20a49bb638eadb38"),
            (0x0100_00a5_e055_0000, "e14c01bb5a13a19427e5f08a33e4083e"),
            (0x0100_001e_19a9_0000, "fd07146846e685dfa3bb6e1dff9ea0ee"),
            (0x0200_00ab_cdef_0001, "76b39f6d54c3bc4f6ebe2fdff1198ecf"),
        ] {
            assert_eq!(hex(&password(SessionId(id))), expected, "{id:x}");
            assert!(is_password(SessionId(id), Some(&password(SessionId(id)))));
        }
        assert!(!is_password(SessionId::NONE, Some(&password(SessionId::NONE))));
        assert!(!is_password(SESSION, None));
        assert!(!is_password(SESSION, Some(b"")));
    }

    #[test]
    fn timeout_is_clamped_to_the_limits() {
        let limits = TimeoutLimits { min: Millis(4_000), max: Millis(40_000) };
        let requested = [-1, 0, 3_999, 4_000, 10_000, 40_001, i32::MAX];
        let negotiated = requested.map(|ms| limits.negotiate(ms).0);
        assert_eq!(negotiated, [4_000, 4_000, 4_000, 4_000, 10_000, 40_000, 40_000]);
    }

    impl SessionTracker {
        fn expire(&mut self, now: Millis) -> Vec<SessionId> {
            std::iter::from_fn(|| self.pop_expired(now)).collect()
        }
    }

    /// Behaviour 18: a session expires no earlier than its timeout, and at most one tick later.
    #[test]
    fn idle_session_expires_after_its_timeout_and_within_a_tick() {
        let mut tracker = tracker();
        assert!(tracker.touch(Millis(700), SESSION, Millis(4_000)));
        assert_eq!(tracker.expire(Millis(5_999)), []);
        assert_eq!(tracker.expire(Millis(6_000)), [SESSION]);
        assert_eq!(tracker.expire(Millis(60_000)), [], "once only");
        assert!(!tracker.touch(Millis(6_001), SESSION, Millis(4_000)), "never revived");
    }

    #[test]
    fn process_pause_postpones_every_expiry() {
        let late = SessionId(8);
        let mut tracker = tracker();
        tracker.open(Millis(0), late, Millis(4_000), HERE);
        tracker.on_step(Millis(100));
        // Nothing runs from 100 to 9,350, except for the 250 ms that any step may take.
        tracker.on_step(Millis(9_350));
        assert_eq!(tracker.expire(Millis(9_350)), []);
        assert!(
            tracker.touch(Millis(90), SESSION, Millis(6_000)),
            "read before the pause, reported after it"
        );
        assert!(tracker.touch(Millis(9_350), late, Millis(8_000)), "read after the pause");
        let expiries: Vec<Millis> = tracker.expiries().map(|(at, _)| at).collect();
        assert_eq!(
            expiries,
            [Millis(9_000 + 8_000), Millis(9_000 + 10_000)],
            "as the wall clock will show them"
        );
        assert_eq!(tracker.expire(Millis(16_999)), []);
        assert_eq!(tracker.expire(Millis(17_000)), [SESSION]);
        assert_eq!(tracker.expire(Millis(18_999)), []);
        assert_eq!(tracker.expire(Millis(19_000)), [late]);
    }

    #[test]
    fn touches_that_arrived_during_a_pause_are_read_before_a_session_expires() {
        let silent = SessionId(8);
        let mut tracker = tracker();
        tracker.open(Millis(0), silent, Millis(4_000), HERE);
        (0..=5_900).step_by(100).for_each(|now| tracker.on_step(Millis(now)));
        tracker.on_step(Millis(6_500));
        assert_eq!(tracker.expire(Millis(6_500)), []);
        assert!(tracker.touch(Millis(6_502), SESSION, Millis(4_000)));
        assert_eq!(tracker.expire(Millis(6_750)), [silent]);
    }

    #[test]
    fn planned_sleep_postpones_no_expiry() {
        let mut tracker = tracker();
        let expiry = tracker.next_expiry();
        for (until, woken) in [(500, 700), (1_200, 800), (1_300, 1_300)] {
            tracker.plan_sleep(Millis(until));
            tracker.on_step(Millis(woken));
        }
        assert!(expiry.is_some() && tracker.next_expiry() == expiry);
    }

    #[test]
    fn always_late_steps_still_expire_idle_sessions() {
        let expired_at = |step: u64| {
            let mut tracker = tracker();
            let mut steps = (0..).map(|count| Millis(count * step));
            let expires = |now: &Millis| {
                tracker.on_step(*now);
                tracker.expire(*now) == [SESSION]
            };
            steps.find(expires).expect("steps never end").0
        };
        assert_eq!(expired_at(25), 6_000);
        assert_eq!(expired_at(250), 6_000, "lateness does not add up");
        assert_eq!(expired_at(500), 12_000);
    }

    #[test]
    fn session_due_exactly_at_a_tick_gets_the_whole_next_one() {
        let mut tracker = tracker();
        assert_eq!(tracker.expire(Millis(4_000)), []);
        assert_eq!(tracker.expire(Millis(6_000)), [SESSION]);
    }

    #[test]
    fn session_resumed_with_a_shorter_timeout_expires_by_it() {
        let mut tracker = tracker();
        assert!(tracker.touch(Millis(0), SESSION, Millis(40_000)));
        assert!(tracker.reopen(Millis(1_000), SESSION, Millis(4_000), ServerId(1)));
        assert_eq!(tracker.expire(Millis(5_999)), []);
        assert_eq!(tracker.expire(Millis(6_000)), [SESSION]);
    }

    #[test]
    fn late_report_of_an_old_touch_does_not_advance_expiry() {
        let mut tracker = tracker();
        assert!(tracker.touch(Millis(5_000), SESSION, Millis(4_000)));
        assert!(tracker.touch(Millis(1_000), SESSION, Millis(4_000)));
        assert_eq!(tracker.expire(Millis(9_999)), []);
        assert_eq!(tracker.expire(Millis(10_000)), [SESSION]);
    }

    #[test]
    fn first_writer_owns_a_session_until_it_moves() {
        let mut tracker = tracker();
        assert_eq!(tracker.check(SESSION, HERE, Zxid(1)), Ok(()));
        assert_eq!(tracker.check(SESSION, THERE, Zxid(1)), Err(SessionError::Moved));
        assert!(tracker.reopen(Millis(1), SESSION, Millis(4_000), THERE));
        assert_eq!(tracker.check(SESSION, HERE, Zxid(1)), Err(SessionError::Moved));
        assert_eq!(tracker.check(SESSION, THERE, Zxid(1)), Ok(()));
    }

    #[test]
    fn closing_session_is_refused_and_never_expires() {
        let mut tracker = tracker();
        tracker.close(SESSION);
        assert_eq!(tracker.check(SESSION, HERE, Zxid(1)), Err(SessionError::Expired));
        assert!(!tracker.reopen(Millis(1), SESSION, Millis(4_000), THERE));
        assert_eq!(tracker.expire(Millis(60_000)), []);
        tracker.remove(SESSION);
        assert_eq!((tracker.count(), tracker.is_alive(SESSION)), (0, false));
    }

    #[test]
    fn local_sessions_may_write_unless_known_to_be_expired() {
        let (own, other) = (SessionId(1 << 56 | 7), SessionId(2 << 56 | 7));
        for (rule, allowed) in [(SessionMode::Global, false), (SessionMode::Local, true)] {
            let mut locals = LocalSessions::new(HERE, TICK, rule);
            assert_eq!([own, other].map(|session| locals.may_write(session)), [false, allowed]);
            locals.open(Millis(0), own, Millis(4_000));
            assert_eq!(locals.may_write(own), allowed);
            assert_eq!(
                (locals.expire(Millis(6_000)), locals.has(own), locals.count()),
                (vec![own], false, 0)
            );
            assert!(!locals.may_write(own), "it has ended");
        }
    }

    #[test]
    fn upgraded_or_cleared_local_session_does_not_expire_locally() {
        let mut locals = LocalSessions::new(HERE, TICK, SessionMode::LocalUpgrading);
        locals.open(Millis(0), SESSION, Millis(4_000));
        assert!(locals.touch(Millis(1), SESSION, Millis(9_000)));
        assert_eq!((locals.remove(SESSION), locals.remove(SESSION)), (Some(Millis(4_000)), None));
        assert!(!locals.touch(Millis(2), SESSION, Millis(9_000)));
        locals.open(Millis(0), SESSION, Millis(4_000));
        locals.clear();
        assert_eq!((locals.expire(Millis(60_000)), locals.has(SESSION)), (vec![], false));
    }
}
