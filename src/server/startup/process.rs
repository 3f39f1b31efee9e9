//! Runs a server that has the process to itself, with its logger, panic hook and signals.
//!
//! See also: servers in another program's process (`testing`).

use tracing::{info, warn};

use crate::exit::Failure;
use crate::net::workers;
use crate::runtime::signals;
use crate::startup::credentials;
use crate::startup::load::load_for_start;
use crate::startup::start::{self, Host};
use crate::{ServerArgs, UNOPTIMIZED_NOTICE, logs, systemd};

/// Maximum number of threads in each pool. A pod without a CPU limit sees every core of its node. More threads cost memory, and
/// are rarely all busy, which is when replies and syncs are combined.
const WORKERS_MAX: usize = 8;

/// Runs one server until a stop signal.
pub fn serve(args: &ServerArgs) -> Result<(), Failure> {
    let loaded = load_for_start(args)?;
    credentials::name_key_tab(loaded.credentials.sasl.as_ref())?; // may re-execute the program, so nothing is started yet

    logs::start(&loaded.config.log);
    logs::abort_on_panic();

    for note in UNOPTIMIZED_NOTICE.into_iter().chain(loaded.notes.iter().map(String::as_str)) {
        info!("{note}");
    }
    for warning in &loaded.warnings {
        warn!("{warning}");
    }

    if let Some(container) = &loaded.container {
        container.prepare(&loaded.config.data_dir, &loaded.config.data_log_dir)?;
    }

    systemd::check_directories(&loaded.config)
        .map_err(|failure| failure.with_setting(&loaded.raw, loaded.config.id()))?;

    logs::audit_file::check(&loaded.config, &loaded.raw)?;
    logs::audit::start(&loaded.config)?;

    // Two pools, so that thousands of connections do not delay the event loop (see `net::workers`).
    let start_pool = |name| {
        workers::start(name, WORKERS_MAX)
            .map_err(|error| Failure::Unexpected(format!("cannot start the async runtime: {error}")))
    };
    let (runtime, overflow) = (start_pool("worker")?, start_pool("client-worker")?);

    // Signals are caught before the data is loaded, so that an early one does not kill the process. The systemd unit
    // takes the handler of SIGHUP as the sign that the configuration is accepted.
    let stop = signals::listen_for_stop(&runtime, args)?;
    let reload_signal = Some(signals::listen_for_reload(&runtime)?);

    let outcome = start::serve(
        args,
        loaded,
        Host { runtime, overflow: overflow.handle().clone(), stop, reload_signal },
    );
    overflow.shutdown_background();
    outcome
}
