//! Runs the asynchronous work of a command on the calling thread.

use std::time::Duration;

use anyhow::Context as _;

use crate::terminal::output::Interrupted;

/// How long the sessions of an interrupted command get to close. Otherwise they would stay until their timeouts.
const CLOSE_WAIT: Duration = Duration::from_millis(300);

/// Runs a task, without waiting for unfinished name lookups.
pub fn block_on<T>(task: impl Future<Output = T>) -> anyhow::Result<T> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start tasks")?;
    let result = runtime.block_on(task);
    runtime.shutdown_background();
    Ok(result)
}

/// Runs calls to servers or a store until they are done, or Ctrl-C is pressed. Either way their temporary files are
/// removed.
pub fn call<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    block_on(async {
        tokio::select! {
            done = work => return done,
            pressed = tokio::signal::ctrl_c() => pressed.context("cannot listen for Ctrl-C")?,
        }
        tokio::time::sleep(CLOSE_WAIT).await;
        Err(Interrupted.into())
    })?
}
