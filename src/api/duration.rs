//! The grammar of durations in all tools.

use std::time::Duration;

use jiff::SignedDuration;

/// A thousand years. A limit keeps sums with a clock's time from overflowing.
const DURATION_MAX: Duration = Duration::from_secs(1_000 * 366 * 86_400);

/// Parses a duration with units: `250ms`, `1.5s`, `1h30m`, `2 days` or `PT10M`.
pub fn parse(text: &str) -> Option<Duration> {
    // The libraries require a digit before the point.
    let text = format!("{}{}", if text.trim().starts_with('.') { "0" } else { "" }, text.trim());

    // Only humantime has days and weeks, and only jiff has ISO 8601.
    let duration = humantime::parse_duration(&text).ok();
    let duration = duration.or_else(|| text.parse::<SignedDuration>().ok()?.try_into().ok());
    duration.filter(|duration| *duration <= DURATION_MAX)
}

/// Like [`parse`], but a number without a unit is a multiple of `unit`.
pub fn parse_in(text: &str, unit: Duration) -> Option<Duration> {
    let Ok(number) = text.trim().parse::<f64>() else { return parse(text) };
    Duration::try_from_secs_f64(number * unit.as_secs_f64()).ok().filter(|duration| *duration <= DURATION_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_has_units_or_the_default_unit() {
        let seconds = |text| parse_in(text, Duration::from_secs(1)).map(|duration| duration.as_secs_f64());
        for (text, expected) in [
            ("30", 30.0),
            ("0.5", 0.5),
            (".5s", 0.5),
            ("250ms", 0.25),
            ("1.5m", 90.0),
            ("0.001h", 3.6),
            ("1h30m", 5_400.0),
            (" 1h 30m ", 5_400.0),
            ("1d12h", 129_600.0),
            ("2 days", 172_800.0),
            ("PT10M", 600.0),
        ] {
            assert_eq!(seconds(text), Some(expected), "{text}");
        }
        for text in ["", "s", "-1", "-1s", "nan", "inf", "1e18", "1h30", "5 apples", "9999999d"] {
            assert_eq!(seconds(text), None, "{text}");
        }
        assert_eq!(parse_in("30001", Duration::from_millis(1)), Some(Duration::from_millis(30_001)));
        assert_eq!(parse("30"), None);
    }
}
