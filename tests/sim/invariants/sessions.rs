//! Sessions: a session never expires before its timeout, nor much later; its ephemeral nodes are deleted with it
//! (`model`).
//!
//! In: signs of life of sessions that reach a leader, and each expiry that it proposes. Out: a panic if an expiry is
//! too early or too late.
//!
//! Invariants:
//! * time is that of the leader's clock: a clock that runs fast or slow is a fault of the machine, not of the server;
//! * a new leader gives every session its whole timeout from the moment at which it leads;
//! * packets that wait for a frozen process are signs of life: the process may still propose an expiry, but it is never
//!   committed.
//!
//! See also: the client's side (`client`), the deleted nodes (`model`, `ephemerals`).

use std::collections::BTreeMap;

use quorate_base::{Epoch, Millis, SessionId, Zxid};
use quorate_zab::packet::Packet;

use crate::network::Slot;

/// Maximum time for which a leader cannot propose anything: it transfers leadership twice, to servers that never take
/// over.
const HAND_OVERS: Millis = Millis(2_000);

/// The lifetime of a session without a sign of life.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    /// The negotiated timeout.
    pub timeout: Millis,
    /// `tickTime`: expiries are rounded up to a multiple of it.
    pub tick: Millis,
    /// Interval between two ticks of a server.
    pub look: Millis,
}

/// Whether a sign of life of a session has reached the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign {
    /// Certainly.
    Told,
    /// Possibly.
    Perhaps,
    /// Once the leader's frozen process continues.
    Waiting,
}

/// When a session showed its last signs of life.
#[derive(Clone, Copy, Debug)]
struct Heard {
    told: Millis,
    perhaps: Millis,
    /// When a sign of life reached the leader's machine.
    arrived: Millis,
}

impl Heard {
    fn at(now: Millis) -> Heard {
        Heard { told: now, perhaps: now, arrived: now }
    }
}

/// A leadership.
#[derive(Debug)]
struct Led {
    epoch: Epoch,
    since: Millis,
    /// When its process last continued after a freeze.
    thawed: Millis,
    heard: BTreeMap<SessionId, Heard>,
}

/// The signs of life that every leader has got.
#[derive(Default)]
pub struct Sessions {
    leaders: BTreeMap<Slot, Led>,
    /// Expiries that were proposed while signs of life were waiting, with the time since the last one.
    early: BTreeMap<Zxid, (SessionId, Millis)>,
    /// Number of expiries that leaders proposed.
    pub expiries: u64,
}

impl Sessions {
    /// Records which epoch a server leads, if any.
    pub fn on_status(&mut self, slot: Slot, now: Millis, leads: Option<Epoch>) {
        match leads {
            None => drop(self.leaders.remove(&slot)),
            Some(epoch) if self.leaders.get(&slot).is_some_and(|led| led.epoch == epoch) => {}
            Some(epoch) => {
                let led = Led { epoch, since: now, thawed: now, heard: BTreeMap::new() };
                drop(self.leaders.insert(slot, led));
            }
        }
    }

    /// Records that a frozen process continues.
    pub fn on_thawed(&mut self, slot: Slot, now: Millis) {
        if let Some(led) = self.leaders.get_mut(&slot) {
            led.thawed = now;
        }
    }

    /// Records the signs of life in a learner's packet.
    pub fn on_packet(&mut self, slot: Slot, now: Millis, packet: &Packet) {
        match packet {
            Packet::Pong { touched, .. } => {
                touched.iter().for_each(|(session, _)| self.on_sign(slot, now, *session, Sign::Told));
            }
            Packet::Revalidate { session, .. } => self.on_sign(slot, now, *session, Sign::Told),
            _ => {}
        }
    }

    /// Records a sign of life of a session.
    pub fn on_sign(&mut self, slot: Slot, now: Millis, session: SessionId, sign: Sign) {
        let Some(led) = self.leaders.get_mut(&slot) else { return };
        let heard = led.heard.entry(session).or_insert(Heard::at(led.since));
        match sign {
            Sign::Told => *heard = Heard::at(now),
            Sign::Perhaps => heard.perhaps = now,
            Sign::Waiting => heard.arrived = now,
        }
    }

    /// Checks an expiry that a leader proposes.
    pub fn on_expiry(&mut self, slot: Slot, now: Millis, (zxid, session): (Zxid, SessionId), span: Span) {
        let Some(led) = self.leaders.get(&slot) else { return };
        self.expiries += 1;
        let heard = led.heard.get(&session).copied();
        let heard = heard.unwrap_or(Heard::at(led.since));
        let waited = now.since(heard.arrived);
        if waited < span.timeout {
            self.early.insert(zxid, (session, waited));
        }
        let silent = now.since(heard.told);
        assert!(
            silent >= span.timeout,
            "sessions: {slot:?} ends {session} {} ms after it was heard from, and its timeout is {}",
            silent.0,
            span.timeout.0
        );
        let silent = now.since(heard.perhaps.max(led.thawed));
        let latest = span.timeout + span.tick + span.look + HAND_OVERS;
        assert!(
            silent <= latest,
            "sessions: {slot:?} ends {session} only {} ms after it was heard from, and its timeout is {}",
            silent.0,
            span.timeout.0
        );
    }

    /// Checks a committed txn.
    pub fn on_committed(&mut self, zxid: Zxid) {
        let early = self.early.remove(&zxid);
        assert!(
            early.is_none(),
            "sessions: {zxid} ends a session whose last sign of life was waiting at its leader: {early:?}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(7);
    const SPAN: Span = Span { timeout: Millis(1_000), tick: Millis(200), look: Millis(50) };

    fn expires_at(now: u64) {
        let (mut sessions, slot) = (Sessions::default(), Slot(0));
        sessions.on_status(slot, Millis(100), Some(Epoch(1)));
        let touched = vec![(SESSION, 1_000)];
        sessions.on_packet(slot, Millis(300), &Packet::Pong { zxid: quorate_base::Zxid::ZERO, touched });
        sessions.on_status(slot, Millis(400), Some(Epoch(1)));
        sessions.on_expiry(slot, Millis(now), (Zxid(1), SESSION), SPAN);
        sessions.on_committed(Zxid(1));
    }

    #[test]
    fn an_end_in_time_is_right() {
        expires_at(1_300);
        expires_at(1_550);
    }

    #[test]
    #[should_panic(expected = "sessions: Slot(0) ends")]
    fn an_end_before_the_timeout_is_noticed() {
        expires_at(1_299);
    }

    #[test]
    #[should_panic(expected = "was waiting at its leader")]
    fn an_end_while_signs_of_life_wait_is_noticed() {
        let (mut sessions, slot) = (Sessions::default(), Slot(0));
        sessions.on_status(slot, Millis(100), Some(Epoch(1)));
        sessions.on_sign(slot, Millis(900), SESSION, Sign::Waiting);
        sessions.on_expiry(slot, Millis(1_300), (Zxid(1), SESSION), SPAN);
        sessions.on_committed(Zxid(1));
    }

    #[test]
    #[should_panic(expected = "only")]
    fn an_end_that_comes_late_is_noticed() {
        expires_at(4_000);
    }
}
