//! The two tiers of tests with many seeds or cases. `cargo test` runs a few of them, and with `QUORATE_TIER=long`, as in CI,
//! all.
//!
//! Unit tests include this file by its path.

/// Returns the value for the selected tier.
pub fn pick<T>(short: T, long: T) -> T {
    match std::env::var("QUORATE_TIER").as_deref() {
        Ok("long") => long,
        Ok("short" | "") | Err(_) => short,
        Ok(other) => panic!("QUORATE_TIER is {other:?}, not short or long"),
    }
}
