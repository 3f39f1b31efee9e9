//! Formats times, given in milliseconds since 1970, as dates in UTC.

use jiff::Timestamp;

/// Formats a time as Java does: `Sun Nov 22 19:39:42 UTC 2026`.
pub fn text(wall_ms: i64) -> String {
    format(wall_ms, "%a %b %d %H:%M:%S UTC %-Y")
}

/// Formats a time for reports and file names, which then sort by time: `20261122T193942Z`.
pub fn compact(wall_ms: i64) -> String {
    format(wall_ms, "%Y%m%dT%H%M%SZ")
}

/// Parses the result of [`compact`], and returns the seconds since 1970.
pub fn parse_compact(text: &str) -> Option<u64> {
    text.parse::<Timestamp>().ok()?.as_second().try_into().ok()
}

/// Formats a time as RFC 3339, which commands accept as a moment: `2026-11-22T19:39:42.000Z`.
pub fn precise(wall_ms: i64) -> String {
    format(wall_ms, "%Y-%m-%dT%H:%M:%S%.3fZ")
}

fn format(wall_ms: i64, pattern: &str) -> String {
    match Timestamp::from_millisecond(wall_ms) {
        Ok(time) => time.strftime(pattern).to_string(),
        // A file may hold any number, and the calendar ends with the year 9999.
        Err(_) => format!("{wall_ms} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_have_the_format_of_java() {
        for (wall_ms, expected) in [
            (0, "Thu Jan 01 00:00:00 UTC 1970"),
            (951_782_400_000, "Tue Feb 29 00:00:00 UTC 2000"),
            (1_795_376_382_000, "Sun Nov 22 19:39:42 UTC 2026"),
            (4_107_542_399_999, "Sun Feb 28 23:59:59 UTC 2100"),
            (-1, "Wed Dec 31 23:59:59 UTC 1969"),
        ] {
            assert_eq!(text(wall_ms), expected);
        }
        assert_eq!(compact(1_795_376_382_000), "20261122T193942Z");
    }

    #[test]
    fn time_outside_the_calendar_is_shown_as_a_number() {
        assert_eq!(text(i64::MAX), "9223372036854775807 ms");
        assert_eq!(compact(i64::MIN), "-9223372036854775808 ms");
    }
}
