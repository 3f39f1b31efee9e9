//! The results of a load: counts, latencies, gaps and errors, as text and as JSON.
//!
//! Invariants:
//! * a failed request counts as an error, never as an operation.
//!
//! See also: the load (`load`).

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use hdrhistogram::Histogram;

use super::gaps::LongestGaps;
use super::mix::{OPERATIONS, Operation};
use quorate_base::text::with_commas;
use quorate_client::connection::name_of;

/// Latencies above this are recorded as this, in µs: one minute.
const LATENCY_US_MAX: u64 = 60_000_000;
/// Precision of recorded latencies, in significant digits.
const LATENCY_DIGITS: u8 = 2;

/// ConnectionLoss, with which ZooKeeper's clients report requests without a reply.
const LOST: i32 = -4;

/// Requests and events within the measured time.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// Latencies of successful requests, in µs, indexed by operation.
    latencies_us: [Option<Histogram<u32>>; OPERATIONS.len()],
    /// Replies with an error, by error code; -4 for requests without a reply.
    pub errors: BTreeMap<i32, u64>,
    /// Watch events.
    pub events: u64,
}

/// Counts, and the duration of the measurement.
#[derive(Clone, Debug)]
pub struct LoadResult {
    /// Requests and events.
    pub counts: Counts,
    /// Duration of the measurement.
    pub time: Duration,
    /// The longest times without a successful request.
    pub longest: LongestGaps,
}

/// Formats a number with three digits or more, and its unit. A number without a unit is a count.
pub fn format_number(number: f64, unit: &str) -> String {
    let digits = match number {
        _ if number >= 100.0 || unit.is_empty() => with_commas(number.round() as u64),
        _ if number >= 10.0 => format!("{number:.1}"),
        _ => format!("{number:.2}"),
    };
    let space = if unit.starts_with(char::is_alphabetic) { " " } else { "" };
    format!("{digits}{space}{unit}")
}

fn histogram() -> Histogram<u32> {
    Histogram::new_with_max(LATENCY_US_MAX, LATENCY_DIGITS).expect("the limits make a histogram")
}

impl Counts {
    /// Counts a reply.
    pub fn answer(&mut self, operation: Operation, error: i32, latency: Duration) {
        if error == 0 {
            let us = u64::try_from(latency.as_micros()).unwrap_or(LATENCY_US_MAX);
            self.latencies_us[operation as usize].get_or_insert_with(histogram).saturating_record(us);
        } else {
            *self.errors.entry(error).or_default() += 1;
        }
    }

    /// Counts requests without a reply.
    pub fn lose(&mut self, requests: usize) {
        if requests > 0 {
            *self.errors.entry(LOST).or_default() += requests as u64;
        }
    }

    /// Adds the counts of another client.
    pub fn add(&mut self, other: &Counts) {
        for (own, other) in self.latencies_us.iter_mut().zip(&other.latencies_us) {
            if let Some(other) = other {
                own.get_or_insert_with(histogram).add(other).expect("all histograms have the same limits");
            }
        }
        for (error, count) in &other.errors {
            *self.errors.entry(*error).or_default() += count;
        }
        self.events += other.events;
    }

    fn of_all(&self) -> Histogram<u32> {
        let mut all = histogram();
        for latencies in self.latencies_us.iter().flatten() {
            all.add(latencies).expect("all histograms have the same limits");
        }
        all
    }
}

/// Rate and latencies of one operation, or of all.
#[derive(Clone, Copy, Debug)]
struct OperationStats {
    count: u64,
    rate: f64,
    /// p50, p99, p99.9 and maximum, in ms.
    latencies_ms: [f64; 4],
    gap_ms: f64,
}

impl OperationStats {
    fn to_json(self) -> serde_json::Value {
        let [p50, p99, p999, max] = self.latencies_ms;
        serde_json::json!({
            "operations": self.count,
            "operationsPerSecond": self.rate,
            "latencyMs": { "p50": p50, "p99": p99, "p999": p999, "max": max },
            "longestGapMs": self.gap_ms,
        })
    }
}

impl fmt::Display for OperationStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let OperationStats { rate, latencies_ms: [p50, p99, p999, max], gap_ms, .. } = self;
        write!(
            f,
            "{} requests/s, p50 {p50:.2} ms, p99 {p99:.2} ms, p99.9 {p999:.2} ms, max {max:.2} ms",
            with_commas(rate.round() as u64)
        )?;
        write!(f, ", longest gap {gap_ms:.0} ms")
    }
}

impl LoadResult {
    /// Returns the number of successful requests.
    pub fn answers(&self) -> u64 {
        self.counts.latencies_us.iter().flatten().map(Histogram::len).sum()
    }

    /// Returns the number of successful requests per second.
    pub fn rate(&self) -> f64 {
        self.answers() as f64 / self.time.as_secs_f64()
    }

    /// Returns the number of watch events per second.
    pub fn event_rate(&self) -> f64 {
        self.counts.events as f64 / self.time.as_secs_f64()
    }

    /// Returns the latency in ms at this quantile, from 0 to 1; 0 without replies.
    pub fn latency_ms(&self, share: f64) -> f64 {
        self.counts.of_all().value_at_quantile(share) as f64 / 1_000.0
    }

    fn figures(&self, latencies_us: &Histogram<u32>, gap: Duration) -> OperationStats {
        let ms = |share| latencies_us.value_at_quantile(share) as f64 / 1_000.0;
        OperationStats {
            count: latencies_us.len(),
            rate: latencies_us.len() as f64 / self.time.as_secs_f64(),
            latencies_ms: [0.5, 0.99, 0.999, 1.0].map(ms),
            gap_ms: gap.as_secs_f64() * 1e3,
        }
    }

    fn of_all(&self) -> OperationStats {
        self.figures(&self.counts.of_all(), self.longest.of_any)
    }

    /// Returns the results of each operation with at least one success.
    fn by_operation(&self) -> impl Iterator<Item = (&'static str, OperationStats)> {
        let of = |operation: Operation| {
            let latencies_us = self.counts.latencies_us[operation as usize].as_ref()?;
            Some((operation.name(), self.figures(latencies_us, self.longest.of(operation))))
        };
        OPERATIONS.into_iter().filter_map(of)
    }

    /// Returns the results as a JSON object.
    pub fn to_json(&self) -> serde_json::Value {
        let mut value = self.of_all().to_json();
        let operations = self.by_operation().map(|(name, figures)| (name.to_owned(), figures.to_json()));
        value["byOperation"] = operations.collect::<serde_json::Map<_, _>>().into();
        value["seconds"] = self.time.as_secs_f64().into();
        value["errors"] = serde_json::json!(self.counts.errors);
        value["watchEvents"] = self.counts.events.into();
        value
    }
}

impl fmt::Display for LoadResult {
    /// Writes a line for each operation, if there are several, and one for all.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.by_operation().count() > 1 {
            for (name, figures) in self.by_operation() {
                writeln!(f, "{name}: {figures}")?;
            }
        }
        write!(f, "{}", self.of_all())?;
        if self.counts.events > 0 {
            write!(f, ", {} watch events/s", with_commas(self.event_rate().round() as u64))?;
        }
        for (error, count) in &self.counts.errors {
            match *error {
                LOST => write!(f, ", {count} requests lost with their connections")?,
                error => write!(f, ", {count} requests failed with {}", name_of(error))?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gaps::Gaps;

    #[test]
    fn measurement_has_rate_and_latencies() {
        let mut counts = Counts::default();
        for us in 1..=1_000 {
            counts.answer(Operation::Read, 0, Duration::from_micros(us));
        }
        counts.answer(Operation::Read, -101, Duration::from_micros(5));
        let mut sum = Counts::default();
        sum.add(&counts);
        let begun = std::time::Instant::now();
        let longest = Gaps::new(begun).longest(begun + Duration::from_millis(12));
        let mut measured = LoadResult { counts: sum, time: Duration::from_secs(2), longest };
        let line = "500 requests/s, p50 0.50 ms, p99 0.99 ms, p99.9 1.00 ms, max 1.00 ms, longest gap 12 ms";
        assert_eq!(measured.to_string(), format!("{line}, 1 requests failed with NoNode"));
        assert_eq!(measured.to_json()["operations"], 1_000);

        measured.counts.answer(Operation::Set, 0, Duration::from_micros(4_000));
        measured.counts.lose(0);
        measured.counts.lose(3);
        let text = measured.to_string();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], format!("read: {line}"));
        assert!(lines[1].starts_with("set: 1 requests/s, p50 4.0"), "{text}");
        assert!(
            lines[2].ends_with(
                "longest gap 12 ms, 1 requests failed with NoNode, 3 requests lost with their connections"
            ),
            "{text}"
        );
        let json = measured.to_json();
        assert_eq!(
            (&json["byOperation"]["set"]["operations"], &json["errors"]["-4"]),
            (&1.into(), &3.into())
        );
        let events =
            LoadResult { counts: Counts { events: 2_469_135, ..Counts::default() }, ..measured.clone() };
        assert!(events.to_string().ends_with(", 1,234,568 watch events/s"), "{events}");
        let nothing = LoadResult { counts: Counts::default(), ..measured };
        assert_eq!(nothing.latency_ms(0.99), 0.0);
    }
}
