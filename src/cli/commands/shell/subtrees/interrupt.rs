//! Ctrl-C during a long command.
//!
//! Invariants:
//! * only the first Ctrl-C while a guard exists is caught. Any other one ends the process, which tokio's handler would
//!   prevent for good.

use std::io;
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use signal_hook::consts::SIGINT;
use signal_hook::flag;

use crate::commands::shell::connection::StdinUse;
use crate::terminal::output::Interrupted;
use quorate_tools::subtree::{OnProgress, Plan, Risks};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether the next Ctrl-C ends the process. A guard clears it, and the signal sets it.
static IS_FATAL: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| {
    let is_fatal = Arc::new(AtomicBool::new(true));
    // Without the handlers the signal just keeps its default action.
    let _ = flag::register_conditional_default(SIGINT, is_fatal.clone())
        .and_then(|_| flag::register(SIGINT, is_fatal.clone()));
    is_fatal
});

struct InterruptGuard;

impl InterruptGuard {
    fn new() -> InterruptGuard {
        IS_FATAL.store(false, Ordering::SeqCst);
        InterruptGuard
    }

    fn is_interrupted(&self) -> bool {
        IS_FATAL.load(Ordering::SeqCst)
    }
}

impl Drop for InterruptGuard {
    fn drop(&mut self) {
        IS_FATAL.store(true, Ordering::SeqCst);
    }
}

/// Runs work that writes no nodes. In an interactive shell, Ctrl-C ends only this work.
pub async fn cancellable<T>(
    stdin_use: StdinUse,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    if stdin_use != StdinUse::Terminal {
        return work.await;
    }
    let (guard, mut work) = (InterruptGuard::new(), Box::pin(work));
    loop {
        match tokio::time::timeout(POLL_INTERVAL, &mut work).await {
            _ if guard.is_interrupted() => return Err(Interrupted.into()),
            Ok(outcome) => return outcome,
            Err(_) => {}
        }
    }
}

/// Asks a question on the terminal, and fails unless the user agrees.
pub async fn confirm(stdin_use: StdinUse, question: &str) -> anyhow::Result<()> {
    ensure!(ask(stdin_use, question).await?, "nothing was changed; answer yes, or pass --yes");
    Ok(())
}

/// Asks a question on the terminal.
pub async fn ask(stdin_use: StdinUse, question: &str) -> anyhow::Result<bool> {
    if stdin_use != StdinUse::Terminal {
        return crate::terminal::confirm::ask_async(question).await;
    }

    // A read cannot be cancelled, and would take the next command. So it begins only when a line is there.
    let reply = cancellable(stdin_use, async {
        crate::terminal::confirm::show_question(question);
        while poll(&mut [PollFd::new(io::stdin().as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO) != Ok(1) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        io::stdin().lines().next().transpose().context("cannot read standard input")
    });
    Ok(matches!(reply.await?.unwrap_or_default().trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Applies a plan. After Ctrl-C the error is [`Interrupted`], with a context that describes the state of the subtree.
pub async fn apply(plan: &mut Plan, risks: Risks, progress: OnProgress<'_>) -> anyhow::Result<()> {
    let guard = InterruptGuard::new();
    let outcome = plan.apply_until(&IS_FATAL, risks, progress).await;
    if !guard.is_interrupted() {
        return outcome;
    }
    let state = outcome.map_or_else(|error| error.to_string(), |()| "all changes were written".to_owned());
    Err(anyhow::Error::new(Interrupted).context(state))
}
