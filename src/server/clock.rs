//! The only place that reads the clock and entropy.
//!
//! Invariants:
//! * the monotonic clock never goes back, and starts at 1 s, so that 0 is earlier than any event;
//! * on Linux it also runs while the machine is suspended, since leases must end meanwhile.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::time::ClockId;

use quorate_base::{Millis, Now};

/// The first value of the monotonic clock.
const BEGINNING: Millis = Millis(1000);

#[cfg(target_os = "linux")]
const MONOTONIC: ClockId = ClockId::CLOCK_BOOTTIME;
#[cfg(not(target_os = "linux"))]
const MONOTONIC: ClockId = ClockId::CLOCK_MONOTONIC;

static START: OnceLock<Duration> = OnceLock::new();

/// Returns the time on both clocks.
pub fn now() -> Now {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { mono: mono(), wall_ms: i64::try_from(wall.as_millis()).unwrap_or(i64::MAX) }
}

/// Returns the monotonic time since the first call, plus 1 s.
pub fn mono() -> Millis {
    let now = Duration::from(MONOTONIC.now().expect("the system has a monotonic clock"));
    BEGINNING + Millis::from(now.saturating_sub(*START.get_or_init(|| now)))
}

/// Returns a seed that differs from process to process.
pub fn seed() -> u64 {
    // The standard library takes the keys of its hasher from the system's entropy.
    RandomState::new().build_hasher().finish()
}

/// Returns a secret that is independent of every [`seed`].
pub fn secret() -> [u8; 32] {
    quorate_security::random_bytes()
}

/// Returns 128 random bits in hexadecimal.
pub fn random_id() -> String {
    format!("{:016x}{:016x}", seed(), seed())
}
