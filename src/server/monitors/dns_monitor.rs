//! Resolves the names of the other servers regularly. An outage of DNS then finds their addresses known, also those of
//! servers that this one has never dialed, and the status shows the outage before an election does.
//!
//! See also: the remembered addresses (`net::resolver`).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::config::Config;
use crate::handle::ServerHandle;
use crate::source::probe::{PROBE_TIMEOUT, in_parallel};
use quorate_base::{Address, EnsembleConfig, Member};

const INTERVAL: Duration = Duration::from_secs(10);
/// The interval while a name does not resolve, such as that of a pod which is being recreated.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Factor of both intervals on a guest, since an ensemble may have hundreds.
const GUEST_FACTOR: u32 = 3;

/// Returns the task, which runs forever.
pub(crate) fn run(config: &Config, server: Arc<ServerHandle>) -> impl Future<Output = ()> + use<> {
    let is_guest = config.guest.is_some();
    let proxied = config.guest.iter().flat_map(|guest| guest.ensemble.clone());
    let source = config.source.iter().flat_map(quorum_ports).chain(config.source_clients.iter().cloned());
    let configured: Vec<Address> = proxied.chain(source).collect();

    async move {
        loop {
            let Some(report) = server.loop_handle.status().await else {
                sleep(RETRY_INTERVAL).await;
                continue;
            };
            let (replica, resolver) = (&report.replica, &server.resolver);
            let standby = replica.zab.standby.as_ref().map(|standby| &standby.members);
            let memberships = [Some(&replica.ensemble), replica.ensemble_proposed.as_ref(), standby];
            let mut addresses: Vec<Address> =
                memberships.into_iter().flatten().flat_map(quorum_ports).collect();

            // A standby becomes a member by its promotion, and then no longer needs its source.
            if is_guest || standby.is_some() {
                addresses.extend_from_slice(&configured);
            } else {
                resolver.on_member();
            }

            let answers = in_parallel(resolver, &addresses, |resolver, address| async move {
                timeout(PROBE_TIMEOUT, resolver.lookup(&address)).await.unwrap_or_default()
            });
            let interval = if answers.await.iter().any(Vec::is_empty) { RETRY_INTERVAL } else { INTERVAL };
            sleep(if is_guest { interval * GUEST_FACTOR } else { interval }).await;
        }
    }
}

fn quorum_ports(ensemble: &EnsembleConfig) -> Vec<Address> {
    ensemble.members.values().flat_map(Member::quorum).collect()
}
