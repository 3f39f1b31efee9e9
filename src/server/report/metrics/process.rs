//! Metrics of the process, under the names that Prometheus' client libraries use, and its time of day.
//!
//! Invariants:
//! * a value that the system does not provide is 0.
//!
//! See also: `mntr`, which does not have these metrics.

use std::fs::read_to_string;
use std::time::UNIX_EPOCH;

use super::Descriptors;
use crate::report::environment::word_after;

/// The unit of times in `/proc`, whatever the kernel's internal resolution is.
const TICKS_PER_SECOND: f64 = 100.0;
/// Indexes of the fields in `/proc/self/stat` after the program's name: user time, kernel time, start time.
const USER: usize = 11;
const KERNEL: usize = 12;
const BEGAN: usize = 19;

/// Returns the metrics of this process in Prometheus' text format.
pub fn to_prometheus() -> String {
    let [stat, status, system] = ["/proc/self/stat", "/proc/self/status", "/proc/stat"]
        .map(|path| read_to_string(path).unwrap_or_default());

    // The name is in brackets, and may contain blanks.
    let times: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let seconds = |at: usize| number(times.get(at).copied()) / TICKS_PER_SECOND;
    let named = |text: &str, name: &str| number(word_after(text, name));
    let descriptors = Descriptors::read();

    let lines = [
        ("process_cpu_seconds_total", "counter", seconds(USER) + seconds(KERNEL)),
        ("process_start_time_seconds", "gauge", named(&system, "btime") + seconds(BEGAN)),
        ("process_open_fds", "gauge", descriptors.open as f64),
        ("process_max_fds", "gauge", descriptors.max as f64),
        ("process_virtual_memory_bytes", "gauge", named(&status, "VmSize:") * 1024.0),
        ("process_resident_memory_bytes", "gauge", named(&status, "VmRSS:") * 1024.0),
        ("quorate_time_seconds", "gauge", UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()),
    ];

    let line = |(name, kind, value)| {
        format!("# HELP {name} {name}\n# TYPE {name} {kind}\n{name} {}\n", super::format::decimal(value))
    };
    lines.map(line).concat()
}

fn number(text: Option<&str>) -> f64 {
    text.and_then(|text| text.parse().ok()).unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn process_metrics_follow_prometheus_conventions() {
        let text = to_prometheus();
        let value = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.and_then(|value| value.parse::<f64>().ok()).unwrap_or_else(|| panic!("{name}: {text}"))
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
        let age = now - value("process_start_time_seconds");
        assert!((-2.0..86_400.0).contains(&age), "{age} s");
        assert!((0.0..60.0).contains(&(now + 0.001 - value("quorate_time_seconds"))), "{text}");
        assert!(value("process_cpu_seconds_total") < age.max(1.0) * 1000.0);
        assert!(value("process_open_fds") >= 3.0 && value("process_max_fds") > value("process_open_fds"));
        let resident = value("process_resident_memory_bytes");
        assert!(resident > 1e6 && value("process_virtual_memory_bytes") > resident);
    }
}
