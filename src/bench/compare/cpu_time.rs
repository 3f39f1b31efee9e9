//! CPU time that the host of a virtual machine takes from it (steal time).
//!
//! Invariants:
//! * on a physical machine the share is 0.
//!
//! See also: repeating disturbed measurements (`loads`).

use anyhow::{Context as _, ensure};

/// Number of fields of the `cpu` line that add up to the total: user, nice, system, idle, iowait, irq, softirq, steal.
/// The fields after them are included in these.
const FIELDS: usize = 8;

/// Time of all processors since boot, in ticks.
#[derive(Clone, Copy, Debug)]
pub struct CpuTime {
    all: u64,
    stolen: u64,
}

impl CpuTime {
    /// Reads the current values.
    pub fn now() -> anyhow::Result<CpuTime> {
        CpuTime::parse(&std::fs::read_to_string("/proc/stat").context("cannot read /proc/stat")?)
    }

    fn parse(text: &str) -> anyhow::Result<CpuTime> {
        let line = text.lines().next().and_then(|line| line.strip_prefix("cpu "));
        let fields = line.context("/proc/stat has no cpu line")?.split_whitespace().take(FIELDS);
        let ticks: Vec<u64> =
            fields.map(str::parse).collect::<Result<_, _>>().context("cannot parse /proc/stat")?;
        ensure!(ticks.len() == FIELDS, "/proc/stat has too few fields");
        Ok(CpuTime { all: ticks.iter().sum(), stolen: ticks[FIELDS - 1] })
    }

    /// Returns the share of the time since `earlier`, from 0 to 1, in which a processor had work but the host ran
    /// something else.
    pub fn stolen_since(self, earlier: CpuTime) -> f64 {
        // The kernel occasionally corrects the idle time downwards.
        let (all, stolen) =
            (self.all.saturating_sub(earlier.all), self.stolen.saturating_sub(earlier.stolen));
        stolen as f64 / all.max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_time_is_a_fraction_of_total_cpu_time() {
        let begun = CpuTime::parse("cpu  100 0 50 800 10 0 40 0 7 0\ncpu0 1 2 3\n").unwrap();
        let ended = CpuTime::parse("cpu  160 0 60 810 10 0 40 20 9 0\n").unwrap();
        assert_eq!(ended.stolen_since(begun), 0.2);
        assert_eq!(begun.stolen_since(begun), 0.0);
        for bad in ["", "cpu0 1 2 3 4 5 6 7 8\n", "cpu  1 2 3\n", "cpu  1 2 3 4 5 6 7 x\n"] {
            assert!(CpuTime::parse(bad).is_err(), "{bad:?}");
        }
    }
}
