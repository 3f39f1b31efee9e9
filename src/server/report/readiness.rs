//! Why a server accepts no clients: the one text that `/readyz`, `quorate status` and the shell show.
//!
//! Invariants:
//! * a reason has a short cause, and after a colon the details and the remedy;
//! * the remedy fits the server: a standby is never sent to a recovery.
//!
//! See also: the reasons that the protocol knows (`zab::inspect`), their kinds (`api::reason`).

use std::collections::BTreeSet;

use super::status_report::{Admission, StatusReport};
use crate::net::client::port::ClientPort;
use quorate_api::reason::ReasonCode;
use quorate_base::{ServerId, absence_advice};
use quorate_zab::effects::ServerState;

const NO_LEASE: &str = "lease lapsed: this server cannot confirm that its tree is current. Check its disk, and its \
                        connections to the other servers";
const PAUSED: &str = "paused: clients stay connected and can read, and their writes wait for the next leader";
const DISK_FULL: &str = "disk full: clients are sent to the other members, which have space. Free space on this \
                         server's volume, or enlarge it";

impl StatusReport {
    /// Returns why a standby refuses clients although it is in sync.
    pub fn refusal(&self) -> Option<&str> {
        match &self.source.admission {
            Admission::Refused(reason) if self.replica.zab.standby.is_some() => Some(reason),
            Admission::Refused(_) | Admission::Open | Admission::Pending | Admission::Unchecked => None,
        }
    }

    /// Returns whether the server has a role in which it accepts clients.
    pub fn is_serving(&self) -> bool {
        self.status().is_serving() && self.refusal().is_none()
    }

    /// Returns why the server accepts no clients; `None` if it does.
    pub fn outage(&self, clients: &ClientPort) -> Option<String> {
        self.outage_with_code(clients).map(|(_, text)| text)
    }

    pub(super) fn outage_with_code(&self, clients: &ClientPort) -> Option<(ReasonCode, String)> {
        // A drain, a lapsed lease and a full disk come first, since they apply although the server has its role.
        if clients.is_draining() {
            return Some((ReasonCode::Draining, "server is draining".to_owned()));
        }
        if self.replica.has_lease_lapsed {
            return Some((ReasonCode::LeaseLapsed, NO_LEASE.to_owned()));
        }
        if self.replica.is_sending_clients_away {
            return Some((ReasonCode::DiskFull, DISK_FULL.to_owned()));
        }
        if let missing_mb @ 1.. = clients.server.stats.disk_missing.value().div_ceil(1 << 20) {
            let reason = format!(
                "disk full: the leader's snapshot needs {missing_mb} MiB more. Enlarge this server's volume, or move other \
                 files off it; the server then joins by itself"
            );
            return Some((ReasonCode::DiskFull, reason));
        }
        if self.status().is_serving() {
            return self.refusal().map(|reason| (ReasonCode::WeakerAuth, reason.to_owned()));
        }

        if self.replica.is_paused {
            return Some((ReasonCode::Paused, PAUSED.to_owned()));
        }

        // The protocol's own reason is the most specific one. Without it, derive one from the role.
        let zab = &self.replica.zab;
        if let Some(reason) = self.waiting() {
            return Some((self.waiting_code(), reason));
        }
        Some(match (&zab.standby, self.status()) {
            (Some(standby), _) if standby.is_connected => {
                (ReasonCode::Joining, "not serving: waiting for the other standbys".to_owned())
            }
            (Some(_), _) => (ReasonCode::SourceLost, self.source_outage()),
            (None, ServerState::Joining(leader)) => {
                (ReasonCode::Joining, format!("not serving: synchronizing with leader {leader}"))
            }
            (None, _) => self.election_outage(),
        })
    }

    /// Returns the protocol's own reason for not serving.
    pub fn waiting(&self) -> Option<String> {
        self.replica.zab.waiting.as_deref().map(|reason| self.correct_advice(reason))
    }

    /// Returns the kind of the protocol's own reason.
    pub(super) fn waiting_code(&self) -> ReasonCode {
        if self.replica.zab.is_awaiting_peers { ReasonCode::AwaitingPeers } else { ReasonCode::Blocked }
    }

    pub fn is_unreachable(&self, id: ServerId) -> bool {
        self.peers.iter().any(|peer| peer.id == id && peer.outage.is_some())
    }

    /// Replaces the advice to recover or restore if the network explains why voters are missing.
    fn correct_advice(&self, reason: &str) -> String {
        match self.listen_warning {
            Some(_) => absence_advice::replace(
                reason,
                "The others cannot reach the address at which this server listens: restart it with quorumListenOnAllIPs=true",
            ),
            // The last probe may be older than the connection to a voter.
            None => {
                let cut_off = self.cut_off_voters.iter().copied().filter(|id| self.is_unreachable(*id));
                absence_advice::correct(reason, &Vec::from_iter(cut_off))
            }
        }
    }

    /// Returns why a standby is not in sync with its source.
    fn source_outage(&self) -> String {
        self.source.obstacle.clone().unwrap_or_else(|| {
            let errors = match &self.source_errors[..] {
                [] => "it is not in sync with the followed ensemble".to_owned(),
                errors => errors.join("; "),
            };
            format!(
                "standby without its source: {errors}. Start the followed ensemble, or correct quorate.follow. If that \
                 ensemble is lost for good, run `quorate promote --force`"
            )
        })
    }

    /// Returns why a member has no leader.
    fn election_outage(&self) -> (ReasonCode, String) {
        let ensemble = &self.replica.ensemble;
        let (unreachable, reachable): (BTreeSet<ServerId>, _) =
            ensemble.voters().map(|voter| voter.id).partition(|id| self.is_unreachable(*id));

        // If the reachable voters are a quorum, they will elect a leader without any help.
        if unreachable.is_empty() || ensemble.is_quorum(&reachable) {
            return (ReasonCode::Joining, "not serving: an election is in progress".to_owned());
        }

        let names: Vec<String> = unreachable.iter().map(|id| format!("server {id}")).collect();
        let reason =
            format!("no quorum: cannot reach {}. {}", names.join(", "), absence_advice::START_OR_RECOVER);
        (ReasonCode::NoQuorum, self.correct_advice(&reason))
    }
}
