//! Reloads the configuration on SIGHUP and, with `quorate.reloadOnChange`, when its file changes.
//!
//! Invariants:
//! * an invalid configuration changes nothing;
//! * if the file changes during the start, it is reloaded after the start.
//!
//! See also: changing settings (`net::admin::runtime_config`).

use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::Signal;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::ServerArgs;
use crate::net::admin::health::Health;
use crate::net::admin::runtime_config::RuntimeConfig;
use crate::net::tls::ServerTls;
use crate::startup::load::{LoadedConfig, load};
use quorate_base::settings::keys;
use quorate_security::{FileVersion, file_version};

/// Interval of the check whether the file has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The task that reloads the configuration.
pub struct Reload {
    pub args: ServerArgs,
    /// Holds the client port once the server has started.
    pub health: Arc<Health>,
    /// The effective settings.
    pub live: Arc<RuntimeConfig>,
    pub tls: ServerTls,
    /// Whether a change of the file causes a reload, as a signal does.
    pub follows_file: bool,
}

impl Reload {
    /// Reloads the configuration at each signal and each change of its file, until `stop`.
    pub async fn run(self, mut signal: Option<Signal>, stop: CancellationToken) {
        let mut version = self.args.config.as_deref().and_then(file_version);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                Some(()) = async { signal.as_mut()?.recv().await } => {}
                () = self.changed(&mut version) => {}
            }

            // Reading the files may block, so it runs on another thread.
            let args = self.args.clone();
            match tokio::task::spawn_blocking(move || load(&args)).await {
                Ok(Ok(loaded)) => self.apply(&loaded).await,
                Ok(Err(error)) => warn!(%error, "configuration reload rejected"),
                Err(error) => warn!(%error, "configuration reload failed"),
            }
        }
    }

    /// Waits until the file has another version and the server has started. Never returns if `follows_file` is false.
    async fn changed(&self, last: &mut Option<FileVersion>) {
        let Some(path) = self.args.config.as_deref().filter(|_| self.follows_file) else {
            return std::future::pending().await;
        };
        loop {
            sleep(CHECK_INTERVAL).await;
            let version = file_version(path);
            if self.health.clients().is_some() && version.is_some() && version != *last {
                *last = version;
                return;
            }
        }
    }

    /// Applies the settings that can change at runtime, and logs each changed setting that needs a restart.
    async fn apply(&self, loaded: &LoadedConfig) {
        let Some(clients) = self.health.clients() else {
            warn!("configuration reload skipped: the server is starting");
            return;
        };

        for warning in &loaded.warnings {
            warn!("{warning}");
        }
        let mut credentials = loaded.credentials.clone();
        for key in self.live.for_restart(&loaded.raw) {
            warn!(key, "changed setting needs a restart");

            // The port may trust members' names until that restart, and must not accept them from another authority.
            if keys::ADMIN_TLS.matches(&key) {
                credentials.admin = self.tls.admin.security();
            }
        }

        match self.live.reload(&clients, &loaded.raw).await {
            Ok(()) => {
                // Only after the settings are accepted, so that a rejected configuration changes nothing.
                credentials.apply(&self.tls);
                info!("configuration reloaded");
            }
            Err(error) => warn!(error, "configuration reload rejected"),
        }
    }
}
