//! Warms up a JVM, which compiles its hot code under load.
//!
//! On two cores, three members of ZooKeeper need minutes for that, and their rate triples meanwhile. It rises so slowly that
//! the noise of a shared machine hides it, so the compilers must also have gone quiet.

use std::fs;
use std::io::Write as _;
use std::time::Duration;

use anyhow::ensure;

use super::product::Running;
use crate::load::{Load, LoadArgs};

const WINDOW: Duration = Duration::from_secs(10);
/// The number of latest windows that show whether the JVMs are warm.
const STEADY_WINDOWS: usize = 2;
/// The rate is rising while one of those exceeds all earlier windows by this factor.
const RECORD: f64 = 1.03;
/// The share of one core that the compilers of all members may use in the last window.
const COMPILING_MAX: f64 = 0.05;
const WINDOWS_MAX: usize = 90;

#[derive(Clone, Copy)]
struct Window {
    /// Replies per second.
    rate: f64,
    /// The share of one core that the compilers have used.
    compiling: f64,
}

/// Puts ZooKeeper under a load until its rate has stopped rising. Does nothing for Quorate.
pub(super) async fn warm_up(running: &Running, args: &LoadArgs) -> anyhow::Result<()> {
    if !running.is_jvm() {
        return Ok(());
    }
    let mut windows = Vec::new();
    while !is_warm(&windows) {
        ensure!(windows.len() < WINDOWS_MAX, "ZooKeeper is not warm after {:?}", WINDOW * WINDOWS_MAX as u32);

        // New connections make a JVM compile again, and each measurement has its own.
        let mut load = Load::start(args, running.targets().await?).await?;
        let (answers, compiled) = (load.answers(), compile_time(&running.pids()));
        load.pass(WINDOW).await?;
        windows.push(Window {
            rate: (load.answers() - answers) as f64 / WINDOW.as_secs_f64(),
            compiling: compile_time(&running.pids()).saturating_sub(compiled).div_duration_f64(WINDOW),
        });
        load.stop().await?;
    }

    let rates = Vec::from_iter(windows.iter().map(|one| one.rate));
    let _ = writeln!(std::io::stderr(), "    ZooKeeper's rate in each {WINDOW:?} of warm-up: {rates:.0?}");
    Ok(())
}

fn is_warm(windows: &[Window]) -> bool {
    let best = |windows: &[Window]| windows.iter().map(|one| one.rate).fold(0.0, f64::max);
    let (earlier, latest) = windows.split_at(windows.len().saturating_sub(STEADY_WINDOWS));
    best(latest) <= best(earlier) * RECORD && latest.last().is_some_and(|one| one.compiling <= COMPILING_MAX)
}

/// Returns the CPU time of the compilers' threads, which have names such as `C2 CompilerThread0`. One that has ended is left out.
fn compile_time(pids: &[u32]) -> Duration {
    let threads = pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task"))).flatten().flatten();
    let times = threads.filter_map(|thread| {
        let read = |name| fs::read_to_string(thread.path().join(name)).ok();
        read("comm").filter(|name| name.contains("Compil"))?;
        read("schedstat")?.split(' ').next()?.parse().ok().map(Duration::from_nanos)
    });
    times.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns after how many of these windows the JVMs count as warm.
    fn warm_after(windows: &[(f64, f64)]) -> Option<usize> {
        let windows = Vec::from_iter(windows.iter().map(|&(rate, compiling)| Window { rate, compiling }));
        (0..=windows.len()).find(|count| is_warm(&windows[..*count]))
    }

    #[test]
    fn jvm_is_warm_once_two_windows_have_set_no_record() {
        let rates = [10.0, 20.0, 15.0, 30.0, 28.0, 30.5, 50.0];
        assert_eq!(warm_after(&rates.map(|rate| (rate, 0.0))), Some(6));
    }

    #[test]
    fn jvm_is_not_warm_while_it_compiles() {
        let shares = [0.7, 0.6, 0.4, 0.2, 0.06, 0.03, 0.01];
        assert_eq!(warm_after(&shares.map(|share| (10.0, share))), Some(6));
    }
}
