//! Formats metrics for `mntr`, the AdminServer and Prometheus.

use std::fmt::Write as _;

use super::{Metric, MetricKind, StageHistogram, SummaryValues, Value, signed};

/// The quantiles for Prometheus, each with its index in `SummaryValues::quantiles`.
const BASIC: &[(&str, usize)] = &[("0.5", 0)];
const ADVANCED: &[(&str, usize)] = &[("0.5", 0), ("0.9", 1), ("0.99", 3)];

/// Formats a number as ZooKeeper does, with one to four decimals.
pub fn decimal(value: f64) -> String {
    let text = format!("{value:.4}");
    let text = text.trim_end_matches('0');
    if text.ends_with('.') { format!("{text}0") } else { text.to_owned() }
}

/// Formats metrics as lines of `mntr`.
pub fn to_mntr(metrics: &[Metric]) -> String {
    let mut out = String::new();
    for (name, number) in numbers(metrics) {
        match number {
            Number::Whole(value) => writeln!(out, "zk_{name}\t{value}"),
            Number::Decimal(value) => writeln!(out, "zk_{name}\t{}", decimal(value)),
        }
        .expect("writing to a string cannot fail");
    }
    out
}

/// Formats metrics as a JSON object with the names of `mntr`.
pub fn to_object(metrics: &[Metric]) -> serde_json::Map<String, serde_json::Value> {
    let json = |number| match number {
        Number::Whole(value) => serde_json::Value::from(value),
        Number::Decimal(value) => serde_json::Value::from((value * 10_000.0).round() / 10_000.0),
    };
    numbers(metrics).into_iter().map(|(name, number)| (name, json(number))).collect()
}

/// A number with ZooKeeper's formatting.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Number {
    Whole(i64),
    Decimal(f64),
}

/// Returns every number with its name in `mntr`.
fn numbers(metrics: &[Metric]) -> Vec<(String, Number)> {
    let mut out = Vec::new();
    for Metric { name, values, .. } in metrics {
        for (key, value) in values {
            let name = key.as_ref().map_or_else(|| (*name).to_owned(), |key| format!("{key}_{name}"));
            match value {
                Value::Whole(value) => out.push((name, Number::Whole(*value))),
                Value::Decimal(value) => out.push((name, Number::Decimal(*value))),
                Value::Basic(measured) => out.extend(basic(&name, measured)),
                Value::Advanced(measured) => {
                    out.extend(basic(&name, measured).chain(quantiles(&name, measured)));
                }
                Value::Stage(StageHistogram { stage, cumulated, micros }) => {
                    let count = cumulated.last().map_or(0, |(_, count)| *count);
                    let number = |part| format!("{part}_quorate_stage_{stage}_us");
                    out.push((number("cnt"), Number::Whole(signed(count))));
                    out.push((number("sum"), Number::Whole(signed(*micros))));
                }
            }
        }
    }
    out
}

fn basic(name: &str, measured: &SummaryValues) -> impl Iterator<Item = (String, Number)> + use<> {
    let SummaryValues { min, max, count, sum, average, .. } = *measured;
    let whole = [("min", min), ("max", max), ("cnt", count), ("sum", sum)];
    let whole = whole.map(|(part, value)| (format!("{part}_{name}"), Number::Whole(signed(value))));
    std::iter::once((format!("avg_{name}"), Number::Decimal(average))).chain(whole)
}

fn quantiles(name: &str, measured: &SummaryValues) -> impl Iterator<Item = (String, Number)> + use<> {
    let [p50, _, p95, p99, p999] = measured.quantiles;
    let parts = [("p50", p50), ("p95", p95), ("p99", p99), ("p999", p999)];
    parts.map(|(part, value)| (format!("{part}_{name}"), Number::Whole(signed(value)))).into_iter()
}

/// Formats metrics in Prometheus' text format, version 0.0.4.
pub fn to_prometheus(metrics: &[Metric]) -> String {
    let mut out = String::new();
    for Metric { name, kind, values } in metrics {
        let kind = match kind {
            MetricKind::Gauge => "gauge",
            MetricKind::Counter => "counter",
            MetricKind::Summary => "summary",
            MetricKind::Histogram => "histogram",
        };
        let text: String = values.iter().map(|(key, value)| lines(name, key.as_deref(), value)).collect();
        write!(out, "# HELP {name} {name}\n# TYPE {name} {kind}\n{text}")
            .expect("writing to a string cannot fail");
    }
    out
}

/// Returns the lines of one value for Prometheus.
fn lines(name: &str, key: Option<&str>, value: &Value) -> String {
    let key_label = key.map(label).unwrap_or_default();
    let labels = if key.is_some() { format!("{{{key_label}}}") } else { String::new() };

    // Whole numbers get a decimal point, since ZooKeeper's provider prints every value as a double.
    let (measured, quantiles) = match value {
        Value::Whole(value) => return format!("{name}{labels} {value}.0\n"),
        Value::Decimal(value) => return format!("{name}{labels} {}\n", decimal(*value)),
        Value::Stage(stage) => return histogram(name, stage),
        Value::Basic(measured) => (measured, if key.is_some() { &[] } else { BASIC }),
        Value::Advanced(measured) => (measured, ADVANCED),
    };

    let quantile = |(quantile, at): &(&str, usize)| {
        format!("{name}{{{key_label}quantile=\"{quantile}\",}} {}.0\n", measured.quantiles[*at])
    };
    let quantiles: String = quantiles.iter().map(quantile).collect();
    let SummaryValues { count, sum, .. } = measured;
    format!("{quantiles}{name}_count{labels} {count}.0\n{name}_sum{labels} {sum}.0\n")
}

/// Returns the lines of one stage, in seconds.
fn histogram(name: &str, stage: &StageHistogram) -> String {
    let StageHistogram { stage, cumulated, micros } = stage;
    let mut out = String::new();
    for (bound, count) in cumulated {
        let bound = bound.map_or("+Inf".to_owned(), |micros| (micros as f64 / 1e6).to_string());
        writeln!(out, "{name}_bucket{{stage=\"{stage}\",le=\"{bound}\",}} {count}.0")
            .expect("writing to a string cannot fail");
    }
    let count = cumulated.last().map_or(0, |(_, count)| *count);
    let seconds = *micros as f64 / 1e6;
    writeln!(out, "{name}_sum{{stage=\"{stage}\",}} {seconds}\n{name}_count{{stage=\"{stage}\",}} {count}.0")
        .expect("writing to a string cannot fail");
    out
}

/// Returns the label of one member of a set.
fn label(key: &str) -> String {
    let key = key.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    format!("key=\"{key}\",")
}

#[cfg(test)]
mod tests {
    use super::super::measured;
    use super::*;
    use quorate_base::metrics::Summary;

    #[test]
    fn numbers_print_as_zookeeper_prints_them() {
        for (value, expected) in [(0.0, "0.0"), (3.505, "3.505"), (0.45714, "0.4571"), (12.0, "12.0")] {
            assert_eq!(decimal(value), expected);
        }
    }

    #[test]
    fn set_has_one_line_per_key_in_both_formats() {
        let values = [("a", -1), ("b\"\\c", 7)].map(|(key, value)| (key.to_owned(), Value::Whole(value)));
        let metrics = [Metric::of_keys("quota_x", MetricKind::Gauge, values.into_iter())];
        assert_eq!(to_mntr(&metrics), "zk_a_quota_x\t-1\nzk_b\"\\c_quota_x\t7\n");
        let expected = "# HELP quota_x quota_x\n# TYPE quota_x gauge\nquota_x{key=\"a\",} -1.0\n\
                    quota_x{key=\"b\\\"\\\\c\",} 7.0\n";
        assert_eq!(to_prometheus(&metrics), expected);
    }

    #[test]
    fn summary_has_all_parts_in_both_formats() {
        let summary = Summary::default();
        summary.observe(4);
        let of_two = [("2".to_owned(), Value::Basic(measured(&summary)))];
        let metrics = [
            Metric::advanced("readlatency", &summary),
            Metric::basic("fsynctime", &summary),
            Metric::new("uptime", MetricKind::Gauge, Value::Whole(-1)),
            Metric::of_keys("qp_size", MetricKind::Summary, of_two.into_iter()),
        ];
        let text = to_mntr(&metrics);
        for line in [
            "zk_avg_readlatency\t4.0\n",
            "zk_p999_readlatency\t4\n",
            "zk_sum_fsynctime\t4\n",
            "zk_uptime\t-1\n",
            "zk_max_2_qp_size\t4\n",
        ] {
            assert!(text.contains(line), "{text}");
        }
        assert!(!text.contains("p50_fsynctime"), "{text}");
        let text = to_prometheus(&metrics);
        let expected = "# HELP fsynctime fsynctime\n# TYPE fsynctime summary\nfsynctime{quantile=\"0.5\",} 4.0\n\
                    fsynctime_count 1.0\nfsynctime_sum 4.0\n";
        assert!(text.contains(expected), "{text}");
        let expected = "qp_size_count{key=\"2\",} 1.0\nqp_size_sum{key=\"2\",} 4.0\n";
        assert!(text.contains(expected), "{text}");
    }
}
