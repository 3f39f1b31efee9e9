//! Limits the rate of new sessions: a token bucket, as ZooKeeper's connection throttle.
//!
//! Invariants:
//! * a burst takes at most the size of the bucket, and in the long run the rate is at most the refill rate;
//! * a bucket of size 0 limits nothing.
//!
//! See also: limits on open connections (`port`).

use crate::config::{ConnectionThrottle, Ratio};
use quorate_base::Millis;
use quorate_base::rng::Rng;

/// The ratio 1, in millionths.
const WHOLE: u32 = 1_000_000;

#[derive(Debug)]
pub(crate) struct TokenBucket {
    settings: ConnectionThrottle,
    tokens: u64,
    filled: Millis,
    /// The probability that a request is refused, and when it was last adapted: the BLUE algorithm, as in ZooKeeper.
    dropped: Ratio,
    adapted: Millis,
    rng: Rng,
}

/// The kind of session of a connect request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionRequest {
    Global,
    /// A session that the client already has.
    Renewed,
    Local,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub(crate) fn new(settings: ConnectionThrottle, now: Millis, seed: u64) -> TokenBucket {
        let (tokens, rng) = (u64::from(settings.tokens), Rng::new(seed));
        TokenBucket { settings, tokens, filled: now, dropped: Ratio(0), adapted: now, rng }
    }

    /// Replaces the settings. A larger bucket is filled at the usual rate, and not at once.
    pub(crate) fn set(&mut self, settings: ConnectionThrottle) {
        self.tokens = self.tokens.min(u64::from(settings.tokens));
        self.settings = settings;
    }

    /// Returns how many tokens are missing until the bucket is full.
    pub(crate) fn deficit(&self) -> u64 {
        u64::from(self.settings.tokens).saturating_sub(self.tokens)
    }

    /// Returns the probability that a request is refused, from 0 to 1.
    pub(crate) fn dropped(&self) -> f64 {
        f64::from(self.dropped.0) / f64::from(WHOLE)
    }

    /// Takes the tokens of a session. Returns `false` if there are too few, or if the request is refused at random.
    pub(crate) fn take(&mut self, now: Millis, request: SessionRequest) -> bool {
        let ConnectionThrottle { tokens: max, fill_time, fill_count, freeze_time, weights, .. } =
            self.settings;
        if max == 0 {
            return true;
        }

        // Refill the bucket for the whole intervals that have passed.
        let intervals = now.since(self.filled).0 / fill_time.0.max(1);
        if intervals > 0 {
            let refill = intervals.saturating_mul(u64::from(fill_count));
            self.tokens = self.tokens.saturating_add(refill).min(u64::from(max));

            // Not `now`: the interval that has begun counts towards the next token.
            self.filled = self.filled + Millis(intervals * fill_time.0.max(1));
        }

        // Under sustained load, refuse a share of the requests at random before the bucket is empty.
        if let Some(freeze_time) = freeze_time {
            self.adapt(now, freeze_time);
            if self.rng.below(u64::from(WHOLE)) < u64::from(self.dropped.0) {
                return false;
            }
        }

        let cost = weights.map_or(1, |weights| match request {
            SessionRequest::Global => weights.global,
            SessionRequest::Renewed => weights.renewed,
            SessionRequest::Local => weights.local,
        });
        if self.tokens < u64::from(cost) {
            self.adapted = now; // the probability does not change within `freeze_time` after this
            return false;
        }

        self.tokens -= u64::from(cost);
        true
    }

    /// Increases the probability of a refusal while the bucket is empty, and decreases it while it is full enough.
    fn adapt(&mut self, now: Millis, freeze_time: Millis) {
        if now.since(self.adapted) <= freeze_time {
            return;
        }
        self.adapted = now;
        let ConnectionThrottle { tokens: max, drop_increase, drop_decrease, decrease_ratio, .. } =
            self.settings;
        let in_use = u64::from(max) - self.tokens;
        let threshold =
            (u64::from(max) * u64::from(decrease_ratio.0) + u64::from(WHOLE) / 2) / u64::from(WHOLE);
        if self.tokens == 0 {
            self.dropped = Ratio((self.dropped.0 + drop_increase.0).min(WHOLE));
        } else if in_use <= threshold {
            self.dropped = Ratio(self.dropped.0.saturating_sub(drop_decrease.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SessionWeights;

    const SETTINGS: ConnectionThrottle = ConnectionThrottle {
        tokens: 2,
        fill_time: Millis(10),
        fill_count: 1,
        freeze_time: None,
        drop_increase: Ratio(500_000),
        drop_decrease: Ratio(250_000),
        decrease_ratio: Ratio(0),
        weights: None,
    };

    fn take(bucket: &mut TokenBucket, now: u64) -> bool {
        bucket.take(Millis(now), SessionRequest::Global)
    }

    #[test]
    fn bucket_allows_a_burst_and_then_the_refill_rate() {
        let mut bucket = TokenBucket::new(SETTINGS, Millis(0), 1);
        let taken = [0, 0, 0, 9, 10, 19, 20, 20].map(|now| take(&mut bucket, now));
        assert_eq!(taken, [true, true, false, false, true, false, true, false]);
        assert_eq!(bucket.deficit(), 2);
        assert!(
            [1000; 3].map(|now| take(&mut bucket, now)) == [true, true, false],
            "the bucket is never overfull"
        );
        bucket.set(ConnectionThrottle { tokens: 0, ..SETTINGS });
        assert!((0..99).all(|_| take(&mut bucket, 1000)), "size 0 limits nothing");
        bucket.set(SETTINGS);
        assert!(!take(&mut bucket, 1000), "a bucket that was disabled starts empty");
    }

    #[test]
    fn session_cost_depends_on_its_kind() {
        let weights = Some(SessionWeights { global: 3, renewed: 2, local: 1 });
        let mut bucket =
            TokenBucket::new(ConnectionThrottle { tokens: 6, weights, ..SETTINGS }, Millis(0), 1);
        assert!(
            bucket.take(Millis(0), SessionRequest::Global) && bucket.take(Millis(0), SessionRequest::Renewed)
        );
        assert!(
            !bucket.take(Millis(0), SessionRequest::Renewed) && bucket.take(Millis(0), SessionRequest::Local)
        );
    }

    #[test]
    fn drop_probability_rises_while_empty_and_falls_afterwards() {
        let settings =
            ConnectionThrottle { freeze_time: Some(Millis(5)), fill_time: Millis(100), ..SETTINGS };
        let mut bucket = TokenBucket::new(settings, Millis(0), 1);
        assert!(take(&mut bucket, 0) && take(&mut bucket, 0) && !take(&mut bucket, 0));
        for (now, share) in [(3, 0.0), (9, 0.5), (15, 1.0), (21, 1.0)] {
            assert!(!take(&mut bucket, now));
            assert!((bucket.dropped() - share).abs() < 1e-9, "at {now}: {}", bucket.dropped());
        }
        take(&mut bucket, 1_000); // refused or not, it adapts the probability
        assert!((bucket.dropped() - 0.75).abs() < 1e-9, "the bucket is full");
        assert!((1..=9).any(|n| take(&mut bucket, 1_000 + 6 * n)));
    }
}
