//! One run of a load, with its progress on a terminal.
//!
//! Invariants:
//! * Ctrl-C stops the load at once and removes its nodes; a second one skips the removal, and prints the command for
//!   it.
//!
//! See also: printing the result (`bench`), the load itself (`load`).

use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::BenchArgs;
use crate::terminal::output::with_commas;
use quorate_bench::{Load, LoadResult};

/// Interval between updates of the progress bar.
const DRAW_EVERY: Duration = Duration::from_millis(100);
/// Width of the progress bar, in columns.
const BAR_COLUMNS: usize = 40;

/// A finished load.
pub struct Run {
    /// `None` if it ended before the measurement began.
    pub measured: Option<LoadResult>,
    /// Whether a signal ended it.
    pub is_interrupted: bool,
}

/// Ctrl-C and SIGTERM.
pub struct Signals([Signal; 2]);

impl Signals {
    pub fn listen() -> anyhow::Result<Signals> {
        let both = [signal(SignalKind::interrupt()), signal(SignalKind::terminate())];
        let [interrupt, terminate] = both.map(|signal| signal.context("cannot listen for signals"));
        Ok(Signals([interrupt?, terminate?]))
    }

    pub async fn recv(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}

/// Creates nodes, runs the load for its time, and removes the nodes.
pub async fn measure(args: &BenchArgs) -> anyhow::Result<Run> {
    let endpoint = args.connection.resolve()?;
    let mut signals = Signals::listen()?;
    let nodes = super::prepare(&endpoint, async |targets| Load::nodes(&args.load, targets).await).await?;

    let begun = tokio::select! {
        begun = Load::begin(&args.load, nodes.clone()) => Some(begun),
        () = signals.recv() => None,
    };
    // The nodes are removed even if the load never began.
    let mut load = match begun {
        Some(Ok(load)) => load,
        Some(Err(error)) => {
            if let Err(left) = nodes.remove().await {
                eprintln!("quorate bench: {left:#}");
            }
            return Err(error);
        }
        None => {
            nodes.remove().await?;
            return Ok(Run { measured: None, is_interrupted: true });
        }
    };

    let is_interrupted = tokio::select! {
        passed = pass(args, &mut load) => passed.map(|()| false)?,
        () = signals.recv() => true,
    };
    if is_interrupted {
        eprintln!("\nquorate bench: removing nodes; press Ctrl-C again to keep them");
    }

    // A second signal abandons the removal.
    let has_begun = load.has_begun();
    let measured = tokio::select! {
        measured = load.stop() => measured?,
        () = signals.recv() => bail!("{}", nodes.cleanup_hint()),
    };
    Ok(Run { measured: has_begun.then_some(measured), is_interrupted })
}

/// Lets the load run for its time, and draws the progress.
async fn pass(args: &BenchArgs, load: &mut Load) -> anyhow::Result<()> {
    let (warm_up, duration) = (Duration::from_secs(args.warm_up), Duration::from_secs(args.duration));
    let is_drawn = std::io::stderr().is_terminal();
    let mut passed = Duration::ZERO;
    while passed < warm_up + duration {
        if passed == warm_up {
            load.measure();
        }

        let before = load.answers();

        // The last step of the warm-up ends exactly where the measurement begins.
        let step = if passed < warm_up { DRAW_EVERY.min(warm_up - passed) } else { DRAW_EVERY };
        load.pass(step).await?;
        passed += step;
        if is_drawn {
            draw(passed.as_secs_f64() / (warm_up + duration).as_secs_f64(), load.answers() - before, step);
        }
    }

    if is_drawn {
        eprint!("\r\x1b[K");
    }
    Ok(())
}

/// Draws a bar, and the rate of the last step.
fn draw(share: f64, answers: u64, step: Duration) {
    let full = ((BAR_COLUMNS as f64 * share) as usize).min(BAR_COLUMNS);
    let rate = answers as f64 / step.as_secs_f64();
    let (done, remaining) = ("#".repeat(full), "-".repeat(BAR_COLUMNS - full));
    eprint!("\r\x1b[K[{done}{remaining}] {} requests/s", with_commas(rate.round() as u64));
    drop(std::io::stderr().flush());
}
