//! Keeps the membership equal to the pods of a StatefulSet, without an operator and without access to Kubernetes.
//!
//! The configuration file is a ConfigMap. It says how many pods are wanted, but up to 90 s late, and also if Kubernetes
//! has refused the change of the StatefulSet. Only the pods show what has happened. So the leader adds every pod that
//! runs, and removes a pod that is both absent from the file and stopping or gone. A stopping pod waits while the
//! quorum needs it, since its removal needs that quorum.
//!
//! Invariants:
//! * a pod that runs keeps its vote, and so does one that the file lists;
//! * a membership with other servers than these pods is never changed.
//!
//! See also: the addresses of the pods (`config::pods`), their readiness (`net::admin::health`).

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::config::{Pods, RawConfig};
use crate::net::admin::health::Health;
use crate::net::client::port::ClientPort;
use crate::report::status_report::StatusReport;
use crate::source::probe::{PROBE_TIMEOUT, connect, in_parallel};
use quorate_api::http;
use quorate_api::report::MemberDocument;
use quorate_base::reconfig::ReconfigChange;
use quorate_base::{Address, EnsembleConfig, ServerId, properties};
use quorate_core::proto::request::ReconfigRequest;
use quorate_core::replica::event::Event;
use quorate_zab::effects::ServerState;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a stopping pod waits at most: longer than the kubelet takes to update a ConfigMap.
const STOP_WAIT: Duration = Duration::from_secs(120);
/// A pod that has had no leader for this long stops at once, since there is no quorum to keep.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);
/// A pod that is still stopping after this time is waiting, and not about to exit.
const EXIT_TIME: Duration = Duration::from_secs(6);
/// Maximum size of a pod's report.
const REPORT_BYTES_MAX: usize = 64 << 10;

type Ids = BTreeSet<ServerId>;

/// The task that changes the membership while this server leads, and that delays its stop.
pub struct AutoReconfig {
    pub pods: Pods,
    /// The configuration file.
    pub file: PathBuf,
    /// The admin port of every pod.
    pub admin_port: u16,
    pub clients: Arc<ClientPort>,
    pub health: Arc<Health>,
}

/// The pods that are in sync with a leader.
#[derive(Debug, Default)]
struct ServingPods {
    running: Ids,
    stopping: Ids,
}

impl AutoReconfig {
    /// Runs until the stop `signal`, and cancels `stop` once the ensemble can do without this server.
    pub async fn run(self, signal: CancellationToken, stop: CancellationToken) {
        let _stop = stop.drop_guard();

        // Until the signal, reconcile whenever this server serves.
        let mut last_served = None;
        let reconcile = async {
            loop {
                if let Some(report) = self.status().await.filter(StatusReport::is_serving) {
                    last_served = Some(Instant::now());
                    self.reconcile(&report).await;
                }
                sleep(CHECK_INTERVAL).await;
            }
        };
        signal.run_until_cancelled(reconcile).await;

        // Recorded before the other pods are queried: of two pods that stop at once, at least one sees the other
        // stopping.
        self.health.on_stop_signal();
        let had_leader = last_served.is_some_and(|at| at.elapsed() < LEADERLESS_MAX);
        if had_leader && timeout(STOP_WAIT, self.wait_until_dispensable()).await.is_err() {
            warn!("stopping although the remaining voters do not form a quorum");
        }
    }

    async fn status(&self) -> Option<StatusReport> {
        self.clients.server.loop_handle.status().await
    }

    /// Proposes the next membership, if this server leads and the pods differ from the voters.
    async fn reconcile(&self, report: &StatusReport) {
        let current = &report.replica.ensemble;
        if !matches!(report.status(), ServerState::Leading(_)) || !self.pods.includes(current) {
            return;
        }
        let Some(listed) = self.listed().await else { return };

        // Query the pods whose vote may change: the learners without one, which may also be sidecars or standbys, and
        // the voters that the file no longer lists.
        let voters = voter_ids(current);
        let learners = report.replica.zab.peers.iter().filter(|learner| learner.synced);
        let joining =
            learners.map(|learner| learner.id).filter(|id| *id >= self.pods.first && !voters.contains(id));
        let ServingPods { mut running, stopping } =
            self.ask(joining.chain(&voters - &listed).collect()).await;

        // A voter that is in sync runs, even if its admin port was too slow just now.
        let synced =
            report.replica.zab.peers.iter().filter(|learner| learner.synced).map(|learner| learner.id);
        running.extend(synced.filter(|id| voters.contains(id) && !stopping.contains(id)));
        running.insert(report.id);

        // The request names the current version, so it fails if the membership has changed since the report.
        let next = membership_of(&self.pods, &next_voters(&voters, &listed, &running));
        let has_clients = |ensemble: &EnsembleConfig| ensemble.voters().all(|voter| voter.client.is_some());
        if voter_ids(&next) != voters || has_clients(&next) != has_clients(current) {
            let change =
                ReconfigChange { members: Some(next.lines().join(",")), ..ReconfigChange::default() };
            let request = ReconfigRequest { change, config_id: current.version.0 };
            drop(self.clients.context.inbox.try_send(Event::Reconfig(Box::new(request)))); // the next check retries
        }
    }

    /// Returns the servers in the configuration file; `None` if it cannot be read or names none.
    async fn listed(&self) -> Option<Ids> {
        let file = self.file.clone();
        let bytes = tokio::task::spawn_blocking(|| std::fs::read(file)).await.ok()?.ok()?;
        let raw = RawConfig::parse("", &properties::decode(bytes).ok()?).ok()?;
        let ids = raw.settings().filter_map(|setting| setting.key.strip_prefix("server.")?.parse().ok());
        Some(ids.map(ServerId).collect::<Ids>()).filter(|ids| !ids.is_empty())
    }

    /// Queries the admin ports of these pods. A pod that does not reply or does not serve is in neither set.
    async fn ask(&self, ids: Ids) -> ServingPods {
        let address = |id: &ServerId| Address { host: self.pods.host(*id), port: self.admin_port };
        let addresses: Vec<Address> = ids.iter().map(address).collect();
        let documents =
            in_parallel(&self.clients.server.resolver, &addresses, |resolver, address| async move {
                let request =
                    http::get(Box::new(connect(&resolver, &address).await?), "/v1/member", REPORT_BYTES_MAX);
                let (_, body) = timeout(PROBE_TIMEOUT, request).await.ok()?.ok()?;
                serde_json::from_slice::<MemberDocument>(&body).ok()
            });

        let mut pods = ServingPods::default();
        for (id, document) in ids.into_iter().zip(documents.await) {
            match document.filter(|document| document.id == id.0 && document.serving) {
                Some(document) if document.stopping => pods.stopping.insert(id),
                Some(_) => pods.running.insert(id),
                None => false,
            };
        }
        pods
    }

    /// Waits until this server has no vote, or the other voters are a quorum.
    async fn wait_until_dispensable(&self) {
        let (started, mut is_logged) = (Instant::now(), false);
        while let Some(report) = self.status().await {
            // Pod 0 exists at every size, so it stops only for a restart or with the whole ensemble.
            let (id, ensemble) = (report.id, &report.replica.ensemble);
            if id == self.pods.first || !ensemble.is_voter(id) || !self.pods.includes(ensemble) {
                return;
            }

            // Of the pods that wait, the one with the highest id stops first.
            let ServingPods { running, stopping } = self.ask(&voter_ids(ensemble) - &Ids::from([id])).await;
            let waiting = stopping.range(..id).filter(|_| started.elapsed() > EXIT_TIME);
            let remaining =
                waiting.filter(|other| **other != self.pods.first).chain(&running).copied().collect();

            if ensemble.is_quorum(&remaining) || self.is_uninstalled().await {
                return;
            }

            if !std::mem::replace(&mut is_logged, true) {
                info!("the quorum needs this server; stopping once it is removed or other voters return");
            }

            // A leader would have to remove itself, but the kubelet no longer updates the file of a stopping pod. So a
            // running pod takes over.
            if let (ServerState::Leading(_), Some(successor)) = (report.status(), running.first()) {
                drop(self.clients.server.loop_handle.transfer(Some(*successor)).await); // the next check retries
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns whether the Service that names the pods is deleted. The name of this pod would not tell: it is in
    /// `/etc/hosts`.
    async fn is_uninstalled(&self) -> bool {
        let lookup = tokio::net::lookup_host((self.pods.domain(), self.admin_port));
        matches!(timeout(PROBE_TIMEOUT, lookup).await, Ok(Err(_)))
    }
}

fn voter_ids(ensemble: &EnsembleConfig) -> Ids {
    ensemble.voters().map(|voter| voter.id).collect()
}

/// Returns the voters of the next membership.
fn next_voters(voters: &Ids, listed: &Ids, running: &Ids) -> Ids {
    let mut next = &(voters & listed) | running;

    // A further voter that makes their number even only adds a server that can fail, so it waits for the next one.
    if next.len().is_multiple_of(2)
        && next != *listed
        && let Some(last) = (running - voters).last()
    {
        next.remove(last);
    }
    next
}

/// Returns the membership of these pods. A sole voter has no client address, like a standalone server: Curator would
/// connect to that address, even from outside of the cluster.
fn membership_of(pods: &Pods, voters: &Ids) -> EnsembleConfig {
    let member = |id: &ServerId| {
        let mut member = pods.voter(*id);
        member.client.take_if(|_| voters.len() == 1);
        (*id, member)
    };
    EnsembleConfig { members: voters.iter().map(member).collect(), ..EnsembleConfig::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(digits: &str) -> Ids {
        digits.bytes().map(|digit| ServerId(i64::from(digit - b'0'))).collect()
    }

    #[test]
    fn next_voters_follow_the_running_pods() {
        for (case, voters, listed, running, expected) in [
            ("the StatefulSet was refused", "123", "1", "123", "123"),
            ("scaled down", "123", "1", "1", "1"),
            ("listed pods are down", "123", "123", "1", "123"),
            ("scaled up, and the file is late", "1", "1", "123", "123"),
            ("a second voter waits for the third", "1", "123", "12", "1"),
            ("an even size that is wanted", "123", "1234", "1234", "1234"),
            ("a removed pod returns", "12", "1", "123", "123"),
        ] {
            assert_eq!(next_voters(&ids(voters), &ids(listed), &ids(running)), ids(expected), "{case}");
        }
    }

    #[test]
    fn only_a_sole_voter_has_no_client_address() {
        let first = EnsembleConfig::parse("server.4=zk-0.peers.shop:1:2").unwrap();
        let pods = Pods::new(&first, 3).unwrap();
        assert_eq!(membership_of(&pods, &ids("4")), first);

        let pair = membership_of(&pods, &ids("45"));
        assert_eq!(pair.lines()[1], "server.5=zk-1.peers.shop:1:2:participant;0.0.0.0:3");
        assert!(pods.includes(&pair));
        assert!(!pods.includes(&EnsembleConfig::parse("server.5=main-1.peers.shop:1:2").unwrap()));
    }
}
