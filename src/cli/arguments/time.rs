//! Durations in options. They differ only in the unit of a bare number.
//!
//! See also: the grammar (`api::duration`), times (`datadir::past::Moment`).

use std::time::Duration;

use quorate_api::duration;

const EXPECTED: &str = "expected a duration such as 500ms, 30s, 1h30m or 7d";

/// Parses a duration. A bare number is in seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    duration::parse_in(text, Duration::from_secs(1)).ok_or_else(|| format!("{EXPECTED}, or seconds"))
}

/// Parses a duration. A bare number is in milliseconds.
pub fn parse_duration_ms(text: &str) -> Result<Duration, String> {
    duration::parse_in(text, Duration::from_millis(1)).ok_or_else(|| format!("{EXPECTED}, or milliseconds"))
}

/// Parses a duration that must have a unit.
pub fn parse_age(text: &str) -> Result<Duration, String> {
    duration::parse(text).ok_or_else(|| EXPECTED.to_owned())
}
