//! Local sessions: only its own server knows a local session, until it needs more, and it lives there as long as any
//! other.
//!
//! In: each session that becomes global, the requests of its client, and the results of reconnects. Out: a panic if a
//! session became global without need, ended too early, or lived too long.
//!
//! Invariants:
//! * if sessions are local, none becomes global; if they can be upgraded, only those that requested an ephemeral node;
//! * its own server accepts a local session again within its timeout, as long as the server keeps its role, and not
//!   after a much longer silence.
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
pub struct Reign {
    pub process: Process,
    /// The number of changes of its role before.
    pub number: u64,
}

/// Checks that a session became global only if its client needs that.
pub fn may_be_replicated(rule: SessionMode, zxid: Zxid, session: SessionId, asked: Asked) {
    let is_right = match rule {
        SessionMode::Global => true,
        SessionMode::Local => false,
        SessionMode::LocalUpgrading => asked == Asked::Ephemeral,
    };
    assert!(is_right, "local sessions: {zxid} replicates {session}, which asked for {asked:?}");
}

/// The requests of a session's client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asked {
    /// An ephemeral node.
    Ephemeral,
    /// Nothing that needs a global session.
    NothingMuch,
}

/// The silence of a session, with its limits.
#[derive(Clone, Copy, Debug)]
pub struct Silence {
    /// Time since the last request that reached its server, as far as the client can know.
    pub lasted: Micros,
    /// The negotiated timeout.
    pub timeout: Micros,
    /// `tickTime` of its server.
    pub tick: Micros,
}

/// Checks that a local session was silent for its timeout when its own server refused it.
pub fn on_refused(session: SessionId, silence: Silence) {
    let Silence { lasted, timeout, .. } = silence;
    assert!(
        lasted.0 * CLOCK_PERCENT / 100 >= timeout.0,
        "local sessions: {session} is refused by its own server {lasted} s after it was heard from, and its timeout is {timeout}"
    );
}

/// Checks that a local session was not silent for much longer than its timeout when its own server accepted it again.
pub fn on_taken(session: SessionId, silence: Silence) {
    let Silence { lasted, timeout, tick } = silence;
    let limit = timeout.0 + LATE_TICKS * tick.0;
    assert!(
        lasted.0 <= limit * CLOCK_PERCENT / 100,
        "local sessions: {session} is taken again after {lasted} s of silence, and its timeout is {timeout}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(7);

    fn silent_for(ms: u64) -> Silence {
        Silence { lasted: Micros::of_ms(ms), timeout: Micros::of_ms(1_000), tick: Micros::of_ms(100) }
    }

    #[test]
    fn a_session_ends_after_its_timeout() {
        on_refused(SESSION, silent_for(1_000));
        may_be_replicated(SessionMode::LocalUpgrading, Zxid(1), SESSION, Asked::Ephemeral);
    }

    #[test]
    #[should_panic(expected = "refused by its own server")]
    fn a_session_that_ends_too_early_is_noticed() {
        on_refused(SESSION, silent_for(900));
    }

    #[test]
    fn a_session_that_comes_back_soon_is_taken() {
        on_taken(SESSION, silent_for(1_200));
    }

    #[test]
    #[should_panic(expected = "is taken again after")]
    fn a_session_that_ends_too_late_is_noticed() {
        on_taken(SESSION, silent_for(1_300));
    }

    #[test]
    #[should_panic(expected = "replicates")]
    fn a_session_that_is_replicated_without_need_is_noticed() {
        may_be_replicated(SessionMode::LocalUpgrading, Zxid(1), SESSION, Asked::NothingMuch);
    }
}
