//! Local sessions: only its own server knows a local session, until it needs more, and it lives there as long as any
//! other.
//!
//! In: each session that becomes global, the requests of its client, and the results of reconnects. Out: a panic if a
//! session became global without need, ended too early, or lived too long.
//!
//! Invariants:
//! * if sessions are local, none becomes global; if they can be upgraded, only those that requested an ephemeral node;
//! * its own server resumes a local session within its timeout, as long as the server keeps its role, and not after a
//!   much longer idle time.
//!
//! See also: global sessions (`sessions`), nodes of sessions that do not live (`ephemerals`).

use quorate_base::{SessionId, Zxid};
use quorate_core::session::SessionMode;

use crate::network::Process;
use crate::queue::Micros;

/// Clocks run fast or slow by at most 3 %.
const CLOCK_PERCENT: u64 = 104;
/// Maximum delay of an expiry after the timeout, in ticks: it is rounded up to one, requests are reported within half a
/// tick, and sessions are checked several times per tick.
const LATE_TICKS: u64 = 2;

/// A period in which a server keeps its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RolePeriod {
    pub process: Process,
    /// The number of changes of its role before.
    pub number: u64,
}

/// Checks that a session became global only if its client needs that.
pub fn assert_may_be_global(rule: SessionMode, zxid: Zxid, session: SessionId, need: SessionNeed) {
    let is_right = match rule {
        SessionMode::Global => true,
        SessionMode::Local => false,
        SessionMode::LocalUpgrading => need == SessionNeed::Ephemeral,
    };
    assert!(is_right, "local sessions: {zxid} replicates {session}, which needs {need:?}");
}

/// The requests of a session's client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionNeed {
    /// An ephemeral node.
    Ephemeral,
    /// Nothing that needs a global session.
    Nothing,
}

/// The idle time of a session, with its limits.
#[derive(Clone, Copy, Debug)]
pub struct IdleTime {
    /// Time since the last request that reached its server, as far as the client can know.
    pub duration: Micros,
    /// The negotiated timeout.
    pub timeout: Micros,
    /// `tickTime` of its server.
    pub tick: Micros,
}

/// Checks that a local session was idle for its timeout when its own server refused it.
pub fn on_session_refused(session: SessionId, idle: IdleTime) {
    let IdleTime { duration, timeout, .. } = idle;
    assert!(
        duration.0 * CLOCK_PERCENT / 100 >= timeout.0,
        "local sessions: {session} is refused by its own server {duration} s after its last heartbeat, and its timeout is {timeout}"
    );
}

/// Checks that a local session was not idle for much longer than its timeout when its own server resumed it.
pub fn on_session_resumed(session: SessionId, idle: IdleTime) {
    let IdleTime { duration, timeout, tick } = idle;
    let limit = timeout.0 + LATE_TICKS * tick.0;
    assert!(
        duration.0 <= limit * CLOCK_PERCENT / 100,
        "local sessions: {session} is resumed after {duration} s of idle time, and its timeout is {timeout}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(7);

    fn idle_for(ms: u64) -> IdleTime {
        IdleTime { duration: Micros::of_ms(ms), timeout: Micros::of_ms(1_000), tick: Micros::of_ms(100) }
    }

    #[test]
    fn expiry_after_timeout_is_accepted() {
        on_session_refused(SESSION, idle_for(1_000));
        assert_may_be_global(SessionMode::LocalUpgrading, Zxid(1), SESSION, SessionNeed::Ephemeral);
    }

    #[test]
    #[should_panic(expected = "refused by its own server")]
    fn early_expiry_is_detected() {
        on_session_refused(SESSION, idle_for(900));
    }

    #[test]
    fn resume_shortly_after_timeout_is_accepted() {
        on_session_resumed(SESSION, idle_for(1_200));
    }

    #[test]
    #[should_panic(expected = "is resumed after")]
    fn late_expiry_is_detected() {
        on_session_resumed(SESSION, idle_for(1_300));
    }

    #[test]
    #[should_panic(expected = "replicates")]
    fn needless_upgrade_is_detected() {
        assert_may_be_global(SessionMode::LocalUpgrading, Zxid(1), SESSION, SessionNeed::Nothing);
    }
}
