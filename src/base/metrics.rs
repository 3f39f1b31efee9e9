//! Lock-free metrics: counters, gauges, summaries and histograms.
//!
//! Invariants:
//! * updates never block, since every number is a separate atomic.
//!
//! See also: the individual metrics and their names (`report::stats`, `replica::reports::meters`).

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Buckets per power of two, which limits the relative error of a quantile to 1/8.
const BUCKETS_PER_POWER: u64 = 8;
/// Number of buckets of a summary, enough for every 64-bit number.
const BUCKETS: usize = (BUCKETS_PER_POWER as usize) * 62;

/// A counter that only increases.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Relaxed);
    }

    pub fn count(&self) -> u64 {
        self.0.load(Relaxed)
    }

    pub fn reset(&self) {
        self.0.store(0, Relaxed);
    }
}

/// Count, sum, extremes and distribution of a measured value.
#[derive(Debug)]
pub struct Summary {
    count: AtomicU64,
    sum: AtomicU64,
    min: AtomicU64,
    max: AtomicU64,
    buckets: Vec<AtomicU64>,
}

impl Default for Summary {
    fn default() -> Summary {
        Summary {
            count: AtomicU64::new(0),
            sum: AtomicU64::new(0),
            min: AtomicU64::new(u64::MAX),
            max: AtomicU64::new(0),
            buckets: (0..BUCKETS).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

impl Summary {
    pub fn observe(&self, value: u64) {
        self.observe_many(value, 1);
    }

    /// Records the same value several times.
    pub fn observe_many(&self, value: u64, times: u64) {
        self.count.fetch_add(times, Relaxed);
        self.sum.fetch_add(value.saturating_mul(times), Relaxed);
        self.min.fetch_min(value, Relaxed);
        self.max.fetch_max(value, Relaxed);
        self.buckets[bucket_of(value)].fetch_add(times, Relaxed);
    }

    /// Records many values. A run of equal values costs as much as a single one.
    pub fn observe_all(&self, values: impl Iterator<Item = u64>) {
        let (mut same, mut times) = (0, 0);
        for value in values {
            if value != same && times > 0 {
                self.observe_many(same, times);
                times = 0;
            }
            (same, times) = (value, times + 1);
        }
        if times > 0 {
            self.observe_many(same, times);
        }
    }

    pub fn reset(&self) {
        for number in [&self.count, &self.sum, &self.max].into_iter().chain(&self.buckets) {
            number.store(0, Relaxed);
        }
        self.min.store(u64::MAX, Relaxed);
    }

    /// Returns the number of recorded values.
    pub fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Returns the sum of the recorded values.
    pub fn sum(&self) -> u64 {
        self.sum.load(Relaxed)
    }

    /// Returns the minimum, or 0 without values.
    pub fn min(&self) -> u64 {
        if self.count() == 0 { 0 } else { self.min.load(Relaxed) }
    }

    /// Returns the maximum, or 0 without values.
    pub fn max(&self) -> u64 {
        self.max.load(Relaxed)
    }

    /// Returns the average, or 0 without values.
    pub fn average(&self) -> f64 {
        let count = self.count();
        if count == 0 { 0.0 } else { self.sum() as f64 / count as f64 }
    }

    /// Returns the quantile `per_mille`/1,000, or 0 without values.
    pub fn quantile(&self, per_mille: u64) -> u64 {
        let counts: Vec<u64> = self.buckets.iter().map(|bucket| bucket.load(Relaxed)).collect();
        let wanted = counts.iter().sum::<u64>() * per_mille / 1000;

        // The result is the lower bound of a bucket, which may be below every value that was recorded.
        let mut seen = 0;
        for (bucket, count) in counts.iter().enumerate() {
            seen += count;
            if seen > wanted {
                return least_of(bucket).min(self.max()).max(self.min());
            }
        }
        self.max()
    }
}

/// Returns the bucket of a value. Each value below 8 has its own bucket; above, there are 8 buckets per power of two.
fn bucket_of(value: u64) -> usize {
    let power = u64::from(value.checked_ilog2().unwrap_or(0));
    if power < 3 {
        return value as usize;
    }
    let within = (value >> (power - 3)) & (BUCKETS_PER_POWER - 1);
    ((power - 2) * BUCKETS_PER_POWER + within) as usize
}

/// Returns the lower bound of a bucket.
fn least_of(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    if bucket < BUCKETS_PER_POWER {
        return bucket;
    }
    let (power, within) = (bucket / BUCKETS_PER_POWER + 2, bucket % BUCKETS_PER_POWER);
    (BUCKETS_PER_POWER + within) << (power - 3)
}

/// Upper bounds of a histogram's buckets, in microseconds.
const BOUNDS: [u64; 15] =
    [10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000];

/// A histogram of durations. It is cheaper than a [`Summary`], and so suits frequent measurements.
#[derive(Debug, Default)]
pub struct Histogram {
    counts: [AtomicU64; BOUNDS.len() + 1],
    sum: AtomicU64,
}

impl Histogram {
    pub fn observe(&self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.counts[BOUNDS.partition_point(|bound| *bound < micros)].fetch_add(1, Relaxed);
        self.sum.fetch_add(micros, Relaxed);
    }

    /// Returns the sum in microseconds.
    pub fn sum(&self) -> u64 {
        self.sum.load(Relaxed)
    }

    /// Returns the cumulative buckets: each upper bound in microseconds with the number of durations up to it. The last
    /// one has no bound and counts all.
    pub fn cumulative_buckets(&self) -> Vec<(Option<u64>, u64)> {
        let bounds = BOUNDS.iter().copied().map(Some).chain([None]);
        let mut sum = 0;
        let counts = self.counts.iter().map(move |count| {
            sum += count.load(Relaxed);
            sum
        });
        bounds.zip(counts).collect()
    }

    pub fn reset(&self) {
        self.counts.iter().chain([&self.sum]).for_each(|number| number.store(0, Relaxed));
    }
}

/// The largest value since the last reset.
#[derive(Debug, Default)]
pub struct Maximum(AtomicU64);

impl Maximum {
    pub fn raise(&self, value: u64) {
        if value > self.value() {
            self.0.fetch_max(value, Relaxed);
        }
    }

    pub fn value(&self) -> u64 {
        self.0.load(Relaxed)
    }

    pub fn reset(&self) {
        self.0.store(0, Relaxed);
    }
}

#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    pub fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    pub fn value(&self) -> u64 {
        self.0.load(Relaxed)
    }

    /// Does nothing: a gauge is a state, not a count.
    pub fn reset(&self) {}
}

/// Last, minimum and maximum of a size in bytes; -1 without values.
#[derive(Debug)]
pub struct SizeStats {
    last: AtomicI64,
    min: AtomicI64,
    max: AtomicI64,
}

impl Default for SizeStats {
    fn default() -> SizeStats {
        SizeStats { last: AtomicI64::new(-1), min: AtomicI64::new(-1), max: AtomicI64::new(-1) }
    }
}

impl SizeStats {
    pub fn observe(&self, bytes: usize) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.last.store(bytes, Relaxed);
        // Most sizes are neither minimum nor maximum, and a load is cheaper than an update.
        if bytes > self.max.load(Relaxed) {
            self.max.fetch_max(bytes, Relaxed);
        }
        let least = |min: i64| (min < 0 || bytes < min).then_some(bytes);
        if least(self.min.load(Relaxed)).is_some() {
            let _ = self.min.try_update(Relaxed, Relaxed, least); // an error: another thread has stored a lower one
        }
    }

    pub fn reset(&self) {
        for number in [&self.last, &self.min, &self.max] {
            number.store(-1, Relaxed);
        }
    }

    /// Returns the last, minimum and maximum.
    pub fn all(&self) -> [i64; 3] {
        [self.last.load(Relaxed), self.min.load(Relaxed), self.max.load(Relaxed)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_bounds_contain_the_value() {
        for value in (0..2000).chain([u64::from(u32::MAX), u64::MAX / 2, u64::MAX]) {
            let bucket = bucket_of(value);
            assert!(least_of(bucket) <= value, "{value}");
            assert!(bucket + 1 >= BUCKETS || least_of(bucket + 1) > value, "{value}");
        }
    }

    #[test]
    fn summary_reports_min_max_average_and_quantiles() {
        let summary = Summary::default();
        assert_eq!((summary.min(), summary.max(), summary.quantile(990)), (0, 0, 0));
        summary.observe(70);
        assert_eq!(
            (summary.quantile(500), summary.quantile(999)),
            (70, 70),
            "in a bucket that begins with 64"
        );
        summary.reset();
        summary.observe_all(1..=100);
        assert_eq!((summary.count(), summary.sum(), summary.min(), summary.max()), (100, 5050, 1, 100));
        assert!((44..=51).contains(&summary.quantile(500)), "{}", summary.quantile(500));
        assert!((88..=100).contains(&summary.quantile(990)), "{}", summary.quantile(990));
    }

    #[test]
    fn histogram_buckets_are_cumulative() {
        let histogram = Histogram::default();
        for micros in [10, 11, 2_000_000] {
            histogram.observe(Duration::from_micros(micros));
        }
        let cumulated = histogram.cumulative_buckets();
        assert_eq!(cumulated[..2], [(Some(10), 1), (Some(25), 2)]);
        assert_eq!((cumulated.last(), histogram.sum()), (Some(&(None, 3)), 2_000_021));
        histogram.reset();
        assert!(histogram.cumulative_buckets().iter().all(|(_, count)| *count == 0));
    }

    #[test]
    fn size_stats_start_at_minus_one() {
        let sizes = SizeStats::default();
        assert_eq!(sizes.all(), [-1, -1, -1]);
        for bytes in [7, 3, 5] {
            sizes.observe(bytes);
        }
        assert_eq!(sizes.all(), [5, 3, 7]);
    }
}
