//! Signals: SIGTERM and SIGINT stop the server, SIGHUP reloads its configuration.
//!
//! Invariants:
//! * after these functions return, none of these signals ends the process by itself. Neither does SIGXFSZ, which the
//!   kernel sends when a file exceeds the size limit: the write fails instead, with an error that names the file.
//!
//! See also: stopping in order (`stop`), reading the configuration (`reload`).

use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::ServerArgs;
use crate::exit::Failure;

/// Returns a token that SIGTERM, SIGINT, or the end of standard input cancels.
pub fn listen_for_stop(runtime: &Runtime, args: &ServerArgs) -> Result<CancellationToken, Failure> {
    let _context = runtime.enter();
    let unexpected = |error| Failure::Unexpected(format!("cannot listen for signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(unexpected)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(unexpected)?;

    // Tokio never restores the default action of a signal, so it is enough to create this stream once.
    drop(signal(SignalKind::from_raw(nix::sys::signal::Signal::SIGXFSZ as i32)).map_err(unexpected)?);

    let stop = CancellationToken::new();
    let cancelled = stop.clone();
    runtime.spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        cancelled.cancel();
    });

    if args.stop_with_stdin {
        let cancelled = stop.clone();
        std::thread::spawn(move || {
            // Discards the input. An error counts as its end.
            let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
            cancelled.cancel();
        });
    }

    Ok(stop)
}

/// Returns a stream of SIGHUP.
pub fn listen_for_reload(runtime: &Runtime) -> Result<Signal, Failure> {
    let _context = runtime.enter();
    signal(SignalKind::hangup())
        .map_err(|error| Failure::Unexpected(format!("cannot listen for SIGHUP: {error}")))
}
