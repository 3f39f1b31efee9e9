//! What a standby asks of the ensemble that it follows.

pub(crate) mod auth;
pub(crate) mod monitor;
pub(crate) mod probe;
pub(crate) mod settings;

use std::sync::Arc;

use quorate_core::replica::{Replica, Settings};

use crate::config::Config;
use crate::net::client::port::ClientPort;
use crate::report::status_report::Admission;
use monitor::SourceMonitor;

/// Starts the checks of a followed ensemble, if the configuration names one.
pub(crate) fn start(config: &Config, settings: Settings, replica: &Replica, clients: &Arc<ClientPort>) {
    if config.source_clients.is_empty() {
        return;
    }
    let server = &clients.server;

    // With `Pending`, new connections wait for the result of the first check.
    if replica.inspect().zab.standby.is_some() && !config.allows_weaker_auth {
        server.findings.source.send_modify(|findings| findings.admission = Admission::Pending);
        let (config, clients) = (config.clone(), Arc::clone(clients));
        let check = async move { auth::run(&config, &clients).await };
        server.tasks.spawn(server.stop.clone().run_until_cancelled_owned(check));
    }

    let monitor = SourceMonitor { config: config.clone(), settings, server: Arc::clone(server) };
    server.tasks.spawn(server.stop.clone().run_until_cancelled_owned(monitor.run()));
}
