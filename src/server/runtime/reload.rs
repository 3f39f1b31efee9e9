//! Reloads the configuration on SIGHUP and, with `quorate.reloadOnChange`, when its file changes.
//!
//! Invariants:
//! * an invalid configuration changes nothing;
//! * if the file changes during the start, it is reloaded after the start;
//! * a followed file that is rejected for a cause that may pass, such as a store that is missing, is tried again.
//!
//! See also: changing settings (`net::admin::runtime_config`).

use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::Signal;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::ServerArgs;
use crate::config::ConfigError;
use crate::exit::Failure;
use crate::monitors::beat;
use crate::net::admin::health::Health;
use crate::net::admin::runtime_config::{ChangeError, RuntimeConfig};
use crate::net::client::port::ClientPort;
use crate::net::lock;
use crate::net::tls::ServerTls;
use crate::startup::load::{LoadedConfig, load};
use quorate_base::settings::keys;
use quorate_security::{FileVersion, file_version};

/// Interval of the check whether the file has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time between attempts to reload a rejected file.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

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

/// Why a reload has changed nothing.
#[derive(PartialEq, Eq)]
struct Rejection {
    /// The text for the log.
    error: String,
    /// The text for the server's report, which everybody may read.
    public: String,
    /// Whether another attempt may succeed with the same file.
    may_pass: bool,
}

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Rejection {
        let public = if let Failure::Config(problems) = &failure {
            without_values(problems)
        } else if let Failure::InSetting { problem, .. } = &failure {
            problem.without_value()
        } else {
            failure.to_string()
        };
        Rejection { error: failure.to_string(), public, may_pass: true }
    }
}

impl From<ChangeError> for Rejection {
    fn from(error: ChangeError) -> Rejection {
        let (public, may_pass) = match &error {
            ChangeError::Invalid(problems) => (without_values(problems), false),
            ChangeError::Busy => (error.to_string(), true),
        };
        Rejection { error: error.to_string(), public, may_pass }
    }
}

fn without_values(problems: &[ConfigError]) -> String {
    problems.iter().map(ConfigError::without_value).collect::<Vec<_>>().join("; ")
}

impl Reload {
    /// Reloads the configuration at each signal and each change of its file, until `stop`.
    pub async fn run(self, mut signal: Option<Signal>, stop: CancellationToken) {
        let mut version = self.args.config.as_deref().and_then(file_version);
        let mut rejection: Option<Rejection> = None;
        loop {
            let retries = self.follows_file && rejection.as_ref().is_some_and(|rejection| rejection.may_pass);
            let is_retry = tokio::select! {
                () = stop.cancelled() => return,
                Some(()) = async { signal.as_mut()?.recv().await } => false,
                () = self.changed(&mut version) => false,
                () = sleep(RETRY_INTERVAL), if retries => true,
            };
            let Some(clients) = self.health.clients() else {
                warn!("configuration reload skipped: the server is starting");
                continue;
            };

            // The report comes before the log, so that it is current for whoever reads the line.
            let earlier = std::mem::replace(&mut rejection, self.reload(&clients).await.err());
            *lock(&clients.server.findings.rejected_reload) = rejection.as_ref().map(|it| it.public.clone());
            beat::on_activity();
            match &rejection {
                None => info!("configuration reloaded"),
                Some(_) if is_retry && rejection == earlier => {}
                Some(Rejection { error, .. }) => warn!(%error, "configuration reload rejected"),
            }
        }
    }

    async fn reload(&self, clients: &ClientPort) -> Result<(), Rejection> {
        // Reading the files may block, so it runs on another thread.
        let args = self.args.clone();
        let loaded = tokio::task::spawn_blocking(move || load(&args)).await;
        let loaded = loaded.unwrap_or_else(|error| Err(Failure::Unexpected(error.to_string())))?;
        loaded.credentials.keep_valid_certificates(&self.tls, &loaded.raw)?;
        Ok(self.apply(&loaded, clients).await?)
    }

    /// Waits until the file has another version and the server has started. Never returns if `follows_file` is false.
    async fn changed(&self, last: &mut Option<FileVersion>) {
        let Some(path) = self.args.config.as_deref().filter(|_| self.follows_file) else {
            return std::future::pending().await;
        };
        loop {
            beat::next_without_rest(CHECK_INTERVAL).await;
            let version = file_version(path);
            if self.health.clients().is_some() && version.is_some() && version != *last {
                *last = version;
                return;
            }
        }
    }

    /// Applies the settings that can change at runtime, and logs each changed setting that needs a restart.
    async fn apply(&self, loaded: &LoadedConfig, clients: &ClientPort) -> Result<(), ChangeError> {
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

        // In this order, so that a rejected configuration changes nothing.
        self.live.reload(clients, &loaded.raw).await?;
        credentials.apply(&self.tls);
        Ok(())
    }
}
