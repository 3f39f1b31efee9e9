//! Formats times as Java does: `Sun Nov 22 19:39:42 UTC 2026`.
//!
//! In: milliseconds since 1970. Out: a text.
//!
//! Invariants:
//! * the time zone is always UTC.
//!
//! See also: reading a clock (`server::clock`).

const DAY_MS: i64 = 86_400_000;
const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// Formats a time in milliseconds since 1970.
pub fn text(wall_ms: i64) -> String {
    let (days, ms) = (wall_ms.div_euclid(DAY_MS), wall_ms.rem_euclid(DAY_MS));
    let (year, month, day) = civil(days);
    let weekday = WEEKDAYS[days.rem_euclid(7) as usize]; // 1970 began on a Thursday
    let seconds = ms / 1000;
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    format!("{weekday} {} {day:02} {hour:02}:{minute:02}:{second:02} UTC {year}", MONTHS[month])
}

/// Formats a time in milliseconds since 1970 for file names, which then sort by time.
pub fn compact(wall_ms: i64) -> String {
    let seconds = wall_ms.div_euclid(1000);
    let (year, month, day) = civil(wall_ms.div_euclid(DAY_MS));
    let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    format!("{year}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", month + 1)
}

/// Converts a number of days since 1970-01-01 to year, month (from 0) and day (from 1).
fn civil(days: i64) -> (i64, usize, i64) {
    // Years begin in March here, so that the leap day is the last day. There are 719,468 days between 0000-03-01 and
    // 1970-01-01, and 146,097 days in 400 years.
    let shifted = days + 719_468;
    let (era, of_era) = (shifted.div_euclid(146_097), shifted.rem_euclid(146_097));
    let year = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let from_march = (5 * of_year + 2) / 153;
    let day = of_year - (153 * from_march + 2) / 5 + 1;
    let month = usize::try_from((from_march + 2) % 12).expect("a month is below 12");
    (year + era * 400 + i64::from(month < 2), month, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_formatted_as_in_java() {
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
}
