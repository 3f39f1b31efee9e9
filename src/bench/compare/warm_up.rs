//! Warms up a JVM, which compiles its hot code under load.
//!
//! On two cores, three members of ZooKeeper need up to a minute until their rate stops rising.

use std::io::Write as _;
use std::time::Duration;

use anyhow::ensure;

use super::product::Running;
use crate::load::{Load, LoadArgs};

/// The time for which replies are counted together.
const WINDOW: Duration = Duration::from_secs(2);
/// The rate has stopped rising once this many windows in a row have set no record.
const STEADY_WINDOWS: usize = 5;
/// The factor by which a record exceeds all earlier windows.
const RECORD: f64 = 1.03;
const WINDOWS_MAX: usize = 150;

/// Puts ZooKeeper under a load until its rate has stopped rising, and prints the rates. Does nothing for Quorate.
pub(super) async fn warm_up(running: &Running, args: &LoadArgs) -> anyhow::Result<()> {
    if !running.is_jvm() {
        return Ok(());
    }
    let (mut load, mut rates) = (Load::start(args, running.targets().await?).await?, Vec::new());
    while is_rising(&rates) {
        ensure!(rates.len() < WINDOWS_MAX, "ZooKeeper's rate is still rising: {rates:.0?}");
        let before = load.answers();
        load.pass(WINDOW).await?;
        rates.push((load.answers() - before) as f64 / WINDOW.as_secs_f64());
    }
    let _ = writeln!(std::io::stderr(), "    warm-up, replies/s: {rates:.0?}");
    load.stop().await.map(drop)
}

fn is_rising(rates: &[f64]) -> bool {
    let best = |rates: &[f64]| rates.iter().copied().fold(0.0, f64::max);
    let (earlier, last) = rates.split_at(rates.len().saturating_sub(STEADY_WINDOWS));
    earlier.is_empty() || best(last) > best(earlier) * RECORD
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_rises_until_five_windows_have_set_no_record() {
        let rates = [10.0, 20.0, 15.0, 15.0, 19.0, 18.0, 30.0, 28.0, 30.5, 12.0, 29.0, 30.0, 50.0];
        let first_steady = (0..=rates.len()).find(|count| !is_rising(&rates[..*count]));
        assert_eq!(first_steady, Some(12));
    }
}
