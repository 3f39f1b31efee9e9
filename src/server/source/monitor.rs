//! Checks the ensemble that this server follows or has followed, its source, at its client ports.
//!
//! Invariants:
//! * these checks are four-letter words that change nothing.
//!
//! See also: the comparison of settings (`source::settings`, `source::auth`), following (`zab`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::info;

use crate::config::{Config, ServerMode};
use crate::handle::ServerHandle;
use crate::report::explanation::Explanation;
use crate::report::status_report::{OldEnsemble, StatusReport};
use crate::source::probe::{SourceState, send_word, states_of};
use crate::source::settings::{differences_in_conf, differences_in_tree};
use quorate_api::report::{MEMBER_WORD, MemberDocument};
use quorate_api::server_info::Role;
use quorate_base::{Address, Epoch, Member, ServerId};
use quorate_core::replica::Settings;
use quorate_core::tree::Tree;
use quorate_zab::effects::ServerState;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Interval while a standby is not in sync, so that it reports the differences soon after it is.
const WAITING_INTERVAL: Duration = Duration::from_millis(500);
/// When a standby logs that it cannot connect: after more time than an election of the source takes, and then at this
/// interval.
const FIRST_LOG: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a scan of the tree is at least this multiple of its duration.
const SCAN_PAUSE_FACTOR: u32 = 100;

/// The task that checks the source.
pub struct SourceMonitor {
    pub config: Config,
    pub settings: Settings,
    pub server: Arc<ServerHandle>,
}

impl SourceMonitor {
    /// Compares the settings while this server is a standby, and watches what is left of the source afterwards.
    pub async fn run(self) {
        let mut next_log = Instant::now() + FIRST_LOG;

        loop {
            let report = self.server.loop_handle.status().await;
            let pause = match report {
                Some(report) if report.replica.zab.standby.is_none() => {
                    let old = self.check_old_ensemble(&report).await;
                    self.server.findings.source.send_modify(|findings| findings.old_ensemble = Some(old));
                    CHECK_INTERVAL
                }
                Some(report) if report.status().is_serving() => {
                    let pause = self.compare_settings().await;
                    // The source was reachable just now, so the time until a log line starts over.
                    next_log = Instant::now() + pause + FIRST_LOG;
                    self.wait_while_standby(pause).await;
                    continue;
                }
                // Only a lasting failure is logged: the source may just be electing a leader.
                Some(report) if Instant::now() >= next_log && !report.source_errors.is_empty() => {
                    self.explain_failure(&report).await;
                    next_log = Instant::now() + LOG_INTERVAL;
                    WAITING_INTERVAL
                }
                Some(_) | None => WAITING_INTERVAL,
            };
            sleep(pause).await;
        }
    }

    /// Waits for this time, or until the promotion.
    async fn wait_while_standby(&self, pause: Duration) {
        let end = Instant::now() + pause;
        while Instant::now() < end {
            sleep(WAITING_INTERVAL).await;
            let report = self.server.loop_handle.status().await;
            if report.is_some_and(|report| report.replica.zab.standby.is_none()) {
                return;
            }
        }
    }

    /// Logs why the source cannot be followed, and records the reason if it is a mistake in the settings.
    async fn explain_failure(&self, report: &StatusReport) {
        let quorum_ports = self.config.source.iter().flat_map(|source| source.members.values());
        let quorum_ports: Vec<Address> = quorum_ports.flat_map(Member::quorum).collect();
        let (of_clients, of_quorum) = tokio::join!(
            states_of(&self.server.resolver, &self.config.source_clients),
            states_of(&self.server.resolver, &quorum_ports)
        );

        // Two mistakes can be recognized: a standalone source, and a client port in `quorate.follow`. A real quorum
        // port does not reply to `srvr`.
        let is_standalone = |(_, state): &(Address, SourceState)| matches!(state, SourceState::Serving(info) if info.role == Some(Role::Standalone));
        let is_client_port = |(_, state): &&(Address, SourceState)| {
            matches!(state, SourceState::Serving(_) | SourceState::Electing)
        };
        let obstacle = match of_quorum.iter().find(is_client_port) {
            _ if of_clients.iter().chain(&of_quorum).any(is_standalone) => Some(standalone_source()),
            Some((address, _)) => Some(Explanation::new(
                "cannot follow a client port",
                ": ",
                format!("replace {address} in quorate.follow by the quorum port, usually 2888"),
            )),
            None => None,
        };

        let usual = "only its leader accepts connections: check firewalls, TLS and SASL of the quorum port, and set \
                     quorumListenOnAllIPs=true there if its host name is a loopback address";
        let advice = obstacle.as_ref().map_or_else(|| usual.to_owned(), ToString::to_string);
        info!(errors = report.source_errors.join("; "), advice, "cannot follow the source; retrying");
        self.server.findings.source.send_modify(|findings| findings.obstacle = obstacle);
    }

    /// Returns the pause before the next check.
    async fn compare_settings(&self) -> Duration {
        // Scan an image of the tree on another thread. The longer that takes, the longer the next pause.
        let (image, started) = (self.server.service.tree.read(Tree::image), Instant::now());
        let (settings, frame_bytes_max) = (self.settings.clone(), self.config.connections.frame_bytes_max);
        let scan = spawn_blocking(move || differences_in_tree(&image, &settings, frame_bytes_max));
        let mut differences = scan.await.unwrap_or_default();
        let pause = CHECK_INTERVAL.max(started.elapsed() * SCAN_PAUSE_FACTOR);

        // One server that allows `conf` is enough.
        for address in &self.config.source_clients {
            if let Some(conf) = send_word(&self.server.resolver, address, "conf")
                .await
                .filter(|reply| reply.contains("tickTime="))
            {
                differences.extend(differences_in_conf(&conf, &self.config));
                break;
            }
        }

        // Log only the differences that are new. The standby is in sync, so an earlier obstacle is gone.
        self.server.findings.source.send_modify(|findings| {
            for difference in
                differences.iter().filter(|difference| !findings.differences.contains(difference))
            {
                info!(difference, "a setting differs from that of the source ensemble");
            }
            (findings.differences, findings.obstacle) = (differences, None);
        });
        pause
    }

    async fn check_old_ensemble(&self, own: &StatusReport) -> OldEnsemble {
        // After an exchange back, a server at these addresses leads this ensemble. It is then in this server's epoch.
        let is_own_leader = |epoch| match own.status() {
            ServerState::Following(_, current) | ServerState::Observing(_, current) => epoch == Some(current),
            ServerState::Leading(_) | ServerState::Standalone => false,
            ServerState::Looking | ServerState::Discovering | ServerState::Joining(_) => true,
        };

        let mut old = OldEnsemble::default();
        for (address, state) in states_of(&self.server.resolver, &self.config.source_clients).await {
            match state {
                SourceState::Serving(_) if self.is_own_member(&address, own).await => {}
                SourceState::Serving(info) => {
                    old.clients += info.connections.unwrap_or(0);
                    if matches!(info.role, Some(Role::Leader | Role::Standalone))
                        && !is_own_leader(info.epoch)
                    {
                        old.leaders.push(address.to_string());
                    }
                }
                SourceState::Closing => old.uncounted.push(address.to_string()),
                SourceState::Electing | SourceState::Absent => {}
            }
        }
        old
    }

    /// Returns whether an old address now belongs to a member of this ensemble.
    async fn is_own_member(&self, address: &Address, own: &StatusReport) -> bool {
        let ServerMode::Ensemble(mode) = &self.config.mode else { return false };
        let reply = send_word(&self.server.resolver, address, MEMBER_WORD).await.unwrap_or_default();
        serde_json::from_str::<MemberDocument>(&reply).is_ok_and(|other| {
            Epoch(other.epoch) == own.replica.zab.epochs.current
                && mode.members.members.contains_key(&ServerId(other.id))
                && other.members().is_ok_and(|members| members.lines() == own.replica.ensemble.lines())
        })
    }
}

fn standalone_source() -> Explanation {
    Explanation::new(
        "cannot follow a standalone server: it has no quorum port",
        ". ",
        "Restart it as an ensemble of one: add standaloneEnabled=false and server.1=HOST:2888:3888 to its zoo.cfg, and write 1 \
         into `myid` in its dataDir",
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn standalone_source_is_explained_as_by_the_tools() {
        assert_eq!(super::standalone_source().to_string(), quorate_api::report::STANDALONE_SOURCE);
    }
}
