//! The output of a scenario, and the limits for the write gaps of its clients.
//!
//! Every line begins with the name of its scenario, since several run in parallel.

use std::fmt::{self, Display};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::ensure;

use crate::support::checker::ClientStats;

/// What happens to the members while clients write. It determines how long the clients may wait.
#[derive(Clone, Copy)]
pub enum Disruption {
    /// No member is restarted, added or removed.
    None,
    /// Members are added or removed.
    Scaling,
    /// Members are restarted, or their pods replaced, one after the other.
    Restarts,
    /// The leader's process is killed.
    Crash,
    /// The only member is restarted.
    Outage,
    /// A member does not reply, but no packet closes the connections of its clients: a power cut, a partition, a frozen process.
    Silence,
}

impl Disruption {
    /// Returns the limits for the time in which no client, and in which one of the clients, had a write acknowledged. They are
    /// three to five times the longest recorded gaps, because other scenarios and builds load the machine at the same time.
    ///
    /// If a client's member is gone, the Service may route the client to it again, and each such attempt takes a second.
    fn limits(self) -> (Duration, Duration) {
        let (all, one) = match self {
            Disruption::None => (500, 1_000),
            Disruption::Scaling => (1_000, 4_000),
            Disruption::Restarts => (2_000, 8_000),
            Disruption::Crash => (1_000, 5_000),
            Disruption::Outage => (15_000, 15_000),
            Disruption::Silence => (7_000, 12_000),
        };
        (Duration::from_millis(all), Duration::from_millis(one))
    }
}

/// The report of one scenario. Clones write to the same report.
#[derive(Clone)]
pub struct Report {
    name: &'static str,
    /// The longest write gaps so far, of all clients and of one client.
    gaps: Arc<Mutex<Option<(Duration, Duration)>>>,
}

/// The result of a scenario, displayed as a line of the run's summary.
pub struct Outcome {
    pub name: &'static str,
    pub has_passed: bool,
    time: Duration,
    /// The longest write gaps of all clients and of one client, if clients ran.
    gaps: Option<(Duration, Duration)>,
}

impl Report {
    pub fn new(name: &'static str) -> Report {
        Report { name, gaps: Arc::default() }
    }

    /// Prints a line with the name of the scenario.
    pub fn log(&self, text: impl Display) {
        println!("  {}: {text}", self.name);
    }

    /// Prints and records the clients' stats. Fails if a write gap is too long for `disruption`, or a session was lost.
    pub fn check_clients(&self, disruption: Disruption, stats: &ClientStats) -> anyhow::Result<()> {
        self.log(stats);
        let judged = self.check_gaps(disruption, stats.gap, stats.client_gap);
        ensure!(stats.lost == 0, "{} sessions were lost", stats.lost);
        judged
    }

    /// Records the longest write gaps of all clients and of one client.
    pub fn record_gaps(&self, all: Duration, one: Duration) {
        let mut gaps = self.gaps.lock().unwrap_or_else(PoisonError::into_inner);
        let (longest, longest_of_one) = gaps.unwrap_or_default();
        *gaps = Some((longest.max(all), longest_of_one.max(one)));
    }

    /// Records these gaps, and fails if one is too long for `disruption`.
    pub fn check_gaps(&self, disruption: Disruption, all: Duration, one: Duration) -> anyhow::Result<()> {
        self.record_gaps(all, one);
        let (limit, limit_of_one) = disruption.limits();
        ensure!(all <= limit, "no write was acknowledged for {all:?}; the limit is {limit:?}");
        ensure!(
            one <= limit_of_one,
            "a client had no write acknowledged for {one:?}; the limit is {limit_of_one:?}"
        );
        Ok(())
    }

    /// Prints how the scenario ended, and returns its outcome.
    pub fn finish(self, result: anyhow::Result<()>, time: Duration) -> Outcome {
        match &result {
            Ok(()) => self.log(format!("passed in {} s", time.as_secs())),
            Err(error) => self.log(format!("FAILED after {} s: {error:#}", time.as_secs())),
        }
        let gaps = *self.gaps.lock().unwrap_or_else(PoisonError::into_inner);
        Outcome { name: self.name, has_passed: result.is_ok(), time, gaps }
    }
}

impl Display for Outcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let result = if self.has_passed { "passed" } else { "FAILED" };
        write!(out, "{result}  {:<25} {:>4} s", self.name, self.time.as_secs())?;
        if let Some((all, one)) = self.gaps {
            write!(out, "  longest write gap {} ms (of one client {} ms)", all.as_millis(), one.as_millis())?;
        }
        Ok(())
    }
}
