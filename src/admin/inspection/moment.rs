//! A point in the history of a tree, as users write it.

use std::fmt;
use std::str::FromStr;

use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use quorate_base::Zxid;

use crate::date;

const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// A time of the leader's clock, in ms since 1970.
    Time(i64),
    /// Just after this txn.
    Zxid(Zxid),
}

impl Moment {
    /// Parses a zxid, a time, or how long ago. A time without an offset is in UTC, and one without a date is the latest such.
    fn parse(text: &str, now: Timestamp) -> Option<Moment> {
        if text.starts_with("0x") {
            return super::parse_id(text).filter(|zxid| *zxid >= 0).map(|zxid| Moment::Zxid(Zxid(zxid)));
        }

        let now_ms = now.as_millisecond();
        let in_utc = |time: DateTime| Some(TimeZone::UTC.to_timestamp(time).ok()?.as_millisecond());
        let time = if let Ok(time) = text.parse::<Timestamp>() {
            time.as_millisecond()
        } else if let Ok(time) = text.parse::<DateTime>() {
            // The library would ignore the name of a zone in brackets.
            in_utc(time).filter(|_| !text.contains('['))?
        } else if text.contains(':') {
            // The library would ignore an offset, and requires two digits for the hour.
            let is_plain = text.chars().all(|char| char.is_ascii_digit() || ":.".contains(char));
            let padding = if text.find(':') == Some(1) { "0" } else { "" };
            let time: Time = format!("{padding}{text}").parse().ok().filter(|_| is_plain)?;
            let today = in_utc(TimeZone::UTC.to_datetime(now).date().to_datetime(time))?;
            if today > now_ms { today - DAY_MS } else { today }
        } else {
            now_ms.checked_sub(age_ms(text.trim_end_matches("ago").trim_end())?)?
        };
        Some(Moment::Time(time))
    }
}

fn age_ms(text: &str) -> Option<i64> {
    match text.strip_suffix('d') {
        // The `d` at the end of `1 second` does not stand for days.
        Some(days) if !days.ends_with("secon") => i64::from(days.parse::<u32>().ok()?).checked_mul(DAY_MS),
        Some(_) | None => i64::try_from(text.parse::<SignedDuration>().ok()?.as_millis().abs()).ok(),
    }
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Moment, String> {
        Moment::parse(text.trim(), Timestamp::now()).ok_or_else(|| {
            "expected a time (03:00 in UTC, 2026-11-22T03:00:00+01:00), an age (10m, 2h, 1d) or a zxid (0x1f)".to_owned()
        })
    }
}

impl Moment {
    /// Describes the moment so that a user notices a wrong day or zone.
    pub fn describe(self) -> String {
        let Moment::Time(time) = self else { return self.to_string() };
        let age = SignedDuration::from_secs(Timestamp::now().as_millisecond().saturating_sub(time) / 1_000);
        format!(
            "{self} ({})",
            if age.is_negative() { "in the future".to_owned() } else { format!("{age:#} ago") }
        )
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Moment::Time(time) => f.write_str(&date::precise(*time)),
            Moment::Zxid(zxid) => write!(f, "{:#x}", zxid.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moment_is_a_time_an_age_or_a_zxid() {
        let now = "2026-11-22T10:00:00Z".parse().unwrap();
        let parse = |text| Moment::parse(text, now).map(|moment| moment.to_string());
        for (text, expected) in [
            ("0x1f", "0x1f"),
            ("03:00", "2026-11-22T03:00:00.000Z"),
            ("3:00:05", "2026-11-22T03:00:05.000Z"),
            ("23:00", "2026-11-21T23:00:00.000Z"),
            ("2026-11-20 03:00", "2026-11-20T03:00:00.000Z"),
            ("2026-11-22T03:00:00.5+01:00", "2026-11-22T02:00:00.500Z"),
            ("90s", "2026-11-22T09:58:30.000Z"),
            ("1h30m ago", "2026-11-22T08:30:00.000Z"),
            ("2d", "2026-11-20T10:00:00.000Z"),
        ] {
            assert_eq!(parse(text).as_deref(), Some(expected), "{text}");
        }
        for text in [
            "",
            "31",
            "0x",
            "yesterday",
            "25:00",
            "03:00+01:00",
            "2026-11-22T03:00[Europe/Berlin]",
            "0xffffffffffffffff",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
