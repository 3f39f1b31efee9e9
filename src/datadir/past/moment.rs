//! A point in the history of a tree, as users write it.

use std::fmt;
use std::str::FromStr;

use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use quorate_base::Zxid;

use quorate_api::{date, duration};

const DAY_MS: i64 = 86_400_000;
/// How far the easternmost zone is ahead of UTC.
const OFFSET_MS_MAX: i64 = 14 * 3_600_000;
const EXPECTED: &str =
    "expected a time (03:00 in UTC, 2026-11-22T03:00:00+01:00), an age (10m, 2h, 1d) or a zxid (0x1f)";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// A time of the leader's clock, in ms since 1970.
    Time(i64),
    /// Just after this txn.
    Zxid(Zxid),
}

impl Moment {
    /// Parses a zxid, a time, or how long ago.
    fn parse(text: &str, now: Timestamp) -> Result<Moment, String> {
        if text.starts_with("0x") {
            return Ok(Moment::Zxid(Zxid(
                quorate_api::inspection::parse_id(text).filter(|zxid| *zxid >= 0).ok_or(EXPECTED)?,
            )));
        }

        // A time with a zone may be ahead of this clock: tools send such times to servers, and print those of the leader.
        if let Ok(time) = text.parse::<Timestamp>() {
            return Ok(Moment::Time(time.as_millisecond()));
        }

        let now_ms = now.as_millisecond();
        match time_in_utc(text, now) {
            Some(time) if time > now_ms => Err(format!(
                "{} is in the future: a time without a zone is in UTC, where it is now {}; give the date and the zone, \
                 as in 2026-11-22T03:00+01:00, or an age such as 10m",
                date::precise(time),
                now.strftime("%H:%M"),
            )),
            Some(time) => Ok(Moment::Time(time)),
            None => Ok(Moment::Time(now_ms - age_ms(text).ok_or(EXPECTED)?)),
        }
    }

    /// Describes the moment so that a user notices a wrong day or zone.
    pub fn describe(self) -> String {
        let Moment::Time(time) = self else { return self.to_string() };
        let age = SignedDuration::from_secs(Timestamp::now().as_millisecond().saturating_sub(time) / 1_000);
        let age = if age.is_negative() { "in the future".to_owned() } else { format!("{age:#} ago") };
        format!("{self} (UTC, {age})")
    }
}

/// Parses a time without a zone, with or without a date.
fn time_in_utc(text: &str, now: Timestamp) -> Option<i64> {
    let in_utc = |time: DateTime| Some(TimeZone::UTC.to_timestamp(time).ok()?.as_millisecond());
    if let Ok(time) = text.parse::<DateTime>() {
        // The library would ignore the name of a zone in brackets.
        return in_utc(time).filter(|_| !text.contains('['));
    }

    // The library would ignore an offset, and requires two digits for the hour.
    let is_plain = text.chars().all(|char| char.is_ascii_digit() || ":.".contains(char));
    let padding = if text.find(':')? == 1 { "0" } else { "" };
    let time: Time = format!("{padding}{text}").parse().ok().filter(|_| is_plain)?;
    let today = in_utc(TimeZone::UTC.to_datetime(now).date().to_datetime(time))?;

    // Soon after midnight, 23:50 is yesterday. A time that a local clock may show already is not.
    Some(if today > now.as_millisecond() + OFFSET_MS_MAX { today - DAY_MS } else { today })
}

fn age_ms(text: &str) -> Option<i64> {
    // Without a unit, the text is a mistyped time or zxid.
    let age = text.trim_start_matches('-').trim_end_matches("ago");
    let has_unit = age.contains(char::is_alphabetic);
    duration::parse(age).filter(|_| has_unit)?.as_millis().try_into().ok()
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Moment, String> {
        Moment::parse(text.trim(), Timestamp::now())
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
    fn future_time_without_a_zone_is_refused() {
        let parse = |text| Moment::parse(text, "2026-11-22T00:10:00Z".parse().unwrap());
        for text in ["00:11", "14:09", "2026-11-22 01:09", "2026-11-23"] {
            assert!(parse(text).unwrap_err().contains("is in the future"), "{text}");
        }
        assert_eq!(parse("23:50").unwrap().to_string(), "2026-11-21T23:50:00.000Z");
        assert!(parse("2026-11-22T00:10:01Z").is_ok());
    }

    #[test]
    fn moment_is_a_time_an_age_or_a_zxid() {
        let now = "2026-11-22T10:00:00Z".parse().unwrap();
        let parse = |text| Moment::parse(text, now).ok().map(|moment| moment.to_string());
        for (text, expected) in [
            ("0x1f", "0x1f"),
            ("03:00", "2026-11-22T03:00:00.000Z"),
            ("3:00:05", "2026-11-22T03:00:05.000Z"),
            ("1d12h", "2026-11-20T22:00:00.000Z"),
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
            "0",
            "31",
            "25:00:00",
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
