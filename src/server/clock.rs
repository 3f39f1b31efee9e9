//! The only place that reads the clock and entropy.
//!
//! Invariants:
//! * the monotonic clock never goes back, and starts at 1 s, so that 0 is earlier than any event.
//!
//! See also: the types of time (`base::time`).

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::sync::OnceLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use quorate_base::{Millis, Now};

/// The first value of the monotonic clock.
const BEGINNING: Millis = Millis(1000);

static START: OnceLock<Instant> = OnceLock::new();

/// Returns the time on both clocks.
pub fn now() -> Now {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { mono: mono(), wall_ms: i64::try_from(wall.as_millis()).unwrap_or(i64::MAX) }
}

/// Returns the monotonic time since the first call, plus 1 s.
pub fn mono() -> Millis {
    let elapsed = START.get_or_init(Instant::now).elapsed();
    BEGINNING + Millis::from(elapsed)
}

/// Returns a seed that differs from process to process.
pub fn seed() -> u64 {
    // The standard library takes the keys of its hasher from the system's entropy.
    RandomState::new().build_hasher().finish()
}

/// Returns 128 random bits in hexadecimal.
pub fn random_id() -> String {
    format!("{:016x}{:016x}", seed(), seed())
}
