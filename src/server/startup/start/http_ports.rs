//! Opens the admin and metrics ports at the start of a server.

use std::sync::{Arc, OnceLock};

use tracing::warn;

use super::Startup;
use crate::config::ServerMode;
use crate::exit::{Failure, PortKind};
use crate::handle::PendingPort;
use crate::net::admin::health::Health;
use crate::net::admin::{self, AdminContext, DiskInfo, HttpPort};
use crate::runtime::listeners;

impl Startup {
    /// Opens the admin and metrics ports. They come first, so that probes get a reply while the data is loaded.
    pub(super) async fn open_admin(
        &self,
        health: &Arc<Health>,
        disk: &Arc<OnceLock<DiskInfo>>,
    ) -> Result<(), Failure> {
        let config = &self.loaded.config;
        let context = AdminContext {
            health: Arc::clone(health),
            disk: Arc::clone(disk),
            scope: self.loaded.admin_scope(),
            token: Arc::clone(&self.loaded.admin_token),
            trusts_members: config.security.admin_trusts_members,
            commands: Arc::new(self.loaded.commands()),
            live: Arc::clone(&self.live),
            timeouts: self.loaded.http_timeouts(),
            tls: self.tls.clone(),
            stop: self.shutdown.clone(),
            tasks: self.tasks.clone(),
        };

        let ports = [
            (PortKind::Admin, HttpPort::Admin, config.admin.as_ref().map(|admin| &admin.listen)),
            (PortKind::Metrics, HttpPort::Metrics, config.metrics.as_ref()),
            (PortKind::SecureMetrics, HttpPort::SecureMetrics, config.security.secure_metrics.as_ref()),
        ];
        for (kind, port, listen) in ports {
            let Some(listen) = listen else { continue };
            let context = context.clone();
            let accept = move |listener| admin::listen(context.clone(), port, listener);
            let failure = match listeners::open(kind, listen).await {
                Ok(listeners) => {
                    listeners.into_iter().for_each(accept);
                    continue;
                }
                Err(failure) => failure,
            };

            // Not fatal for a member: its ensemble needs its vote, and members on one machine often share these ports.
            let (ServerMode::Ensemble(mode), Failure::Port { at, source, .. }) = (&config.mode, &failure)
            else {
                return Err(failure);
            };
            let port = PendingPort { kind, at: at.clone(), error: source.to_string() };
            let failure = failure.with_setting(&self.loaded.raw, mode.id);
            warn!(%failure, "{kind} port unavailable; continuing without it, and retrying every second");

            let (pending, stop) = (Arc::clone(&self.pending_ports), self.shutdown.clone());
            self.tasks.spawn(async move {
                listeners::open_later(port, &pending, &stop).await.into_iter().flatten().for_each(accept);
            });
        }
        Ok(())
    }
}
