//! Delays replies until the next one, so that both cost one write here and one read at the client.
//!
//! Invariants:
//! * the delay ends with the next message of the event loop, and after at most [`WAIT_MAX`];
//! * after a delay that timed out, no reply is delayed until the event loop has sent a message.
//!
//! See also: which replies may be delayed (`replica::conn`, `workers`), writing them (`connection`).

use std::time::{Duration, Instant};

/// Maximum delay of replies. A write takes less on a healthy disk.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// Whether the replies to a client are delayed.
#[derive(Debug, Default)]
pub struct Cork {
    /// Whether a message of the event loop arrived since the last call of `allows`.
    has_news: bool,
    /// When the delay started. It stays set after a timeout, until the event loop sends a message.
    started: Option<Instant>,
}

impl Cork {
    /// Records a message of the event loop.
    pub fn on_loop_message(&mut self) {
        self.has_news = true;
    }

    /// Returns whether replies may be delayed now. Must be called once for each batch of replies.
    pub fn allows(&mut self, now: Instant) -> bool {
        // These replies are sent together with those of the event loop.
        if std::mem::take(&mut self.has_news) {
            self.started = None;
            return false;
        }
        self.remaining(now).is_none_or(|remaining| !remaining.is_zero())
    }

    /// Starts the delay, unless replies are already delayed.
    pub fn start_delay(&mut self, now: Instant) {
        self.started.get_or_insert(now);
    }

    /// Returns how much longer replies may be delayed, or `None` without a delay.
    pub fn remaining(&self, now: Instant) -> Option<Duration> {
        self.started.map(|started| WAIT_MAX.saturating_sub(now.duration_since(started)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_corked_until_the_event_loop_sends_a_message() {
        let (mut cork, now) = (Cork::default(), Instant::now());
        assert!(cork.allows(now));
        assert_eq!(cork.remaining(now), None, "no reply is delayed");
        cork.start_delay(now);
        assert_eq!(cork.remaining(now), Some(WAIT_MAX));
        cork.on_loop_message();
        assert!(!cork.allows(now), "they are sent with the message");
        assert_eq!(cork.remaining(now), None);
        assert!(cork.allows(now), "the next ones can be delayed");
    }

    #[test]
    fn cork_times_out_only_once_per_wait() {
        let (mut cork, started) = (Cork::default(), Instant::now());
        cork.start_delay(started);
        let half = started + WAIT_MAX / 2;
        assert!(cork.allows(half));
        cork.start_delay(half);
        assert_eq!(cork.remaining(half), Some(WAIT_MAX / 2), "the delay starts with the first reply");
        let end = started + WAIT_MAX;
        assert!(!cork.allows(end));
        assert!(!cork.allows(end + WAIT_MAX), "the delay has timed out");
        cork.on_loop_message();
        assert!(!cork.allows(end + WAIT_MAX));
        assert!(cork.allows(end + WAIT_MAX), "the event loop has replied");
    }
}
