//! Why a server accepts no clients: the one text that `/readyz`, `quorate status` and the shell show.
//!
//! Invariants:
//! * a reason has a short cause, and after a colon the details and the remedy;
//! * the remedy fits the server: a standby is never sent to a recovery.
//!
//! See also: the reasons that the protocol knows (`waiting`), their kinds (`api::reason`), all that is wrong at once
//! (`conditions`).

mod absence_advice;
pub(crate) mod waiting;

use std::collections::BTreeSet;

use super::explanation::Explanation;
use super::status_report::{Admission, StatusReport};
use crate::net::client::port::ClientPort;
use quorate_api::condition::ConditionCode;
use quorate_api::reason::ReasonCode;
use quorate_base::{ServerId, full_disk_remedy};
use quorate_zab::effects::ServerState;

pub(super) const DRAINING: &str = "server is draining";

/// Why a server accepts no clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reason {
    pub kind: ReasonCode,
    pub code: ConditionCode,
    pub explanation: Explanation,
}

impl Reason {
    /// Returns the reason of a server that is on its way to a leader.
    fn joining(code: ConditionCode, cause: impl Into<String>) -> Reason {
        Reason { kind: ReasonCode::Joining, code, explanation: Explanation::without_remedy(cause) }
    }
}

impl StatusReport {
    /// Returns why a standby refuses clients although it is in sync.
    pub fn refusal(&self) -> Option<&Explanation> {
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
        if clients.is_draining() {
            return Some((ReasonCode::Draining, DRAINING.to_owned()));
        }
        self.reason(clients).map(|reason| (reason.kind, reason.explanation.to_string()))
    }

    /// Returns why the server would accept no clients even without a drain.
    pub(super) fn reason(&self, clients: &ClientPort) -> Option<Reason> {
        // A lapsed lease and a full disk come first, since they apply although the server has its role.
        if self.has_lease_lapsed {
            let explanation = Explanation::new(
                "lease lapsed: this server cannot confirm that its tree is current",
                ". ",
                "Check its disk, and its connections to the other servers",
            );
            return Some(Reason {
                kind: ReasonCode::LeaseLapsed,
                code: ConditionCode::LeaseLapsed,
                explanation,
            });
        }
        if let Some(explanation) = self.lack_of_space(clients) {
            return Some(Reason { kind: ReasonCode::DiskFull, code: ConditionCode::DiskFull, explanation });
        }
        if self.status().is_serving() {
            let explanation = self.refusal()?.clone();
            return Some(Reason {
                kind: ReasonCode::WeakerAuth,
                code: ConditionCode::WeakerAuth,
                explanation,
            });
        }

        if self.replica.is_paused {
            let cause =
                "paused: clients stay connected and can read, and their writes wait for the next leader";
            return Some(Reason {
                kind: ReasonCode::Paused,
                ..Reason::joining(ConditionCode::NoLeader, cause)
            });
        }

        // The protocol's own reason is the most specific one. Without it, derive one from the role.
        Some(self.waiting().unwrap_or_else(|| match (&self.replica.zab.standby, self.status()) {
            (Some(standby), _) if standby.is_connected => {
                Reason::joining(ConditionCode::StandbysBlocked, "not serving: waiting for the other standbys")
            }
            (Some(_), _) => Reason {
                kind: ReasonCode::SourceLost,
                code: ConditionCode::SourceLost,
                explanation: self.source_outage(),
            },
            (None, ServerState::Joining(leader)) => Reason::joining(
                ConditionCode::NoLeader,
                format!("not serving: synchronizing with leader {leader}"),
            ),
            (None, _) => self.lost_quorum().unwrap_or_else(|| {
                Reason::joining(ConditionCode::NoLeader, "not serving: an election is in progress")
            }),
        }))
    }

    /// Returns the protocol's own reason for not serving.
    pub(super) fn waiting(&self) -> Option<Reason> {
        Some(waiting::explain(self.replica.zab.waiting.as_ref()?, self.id, self.network_remedy().as_deref()))
    }

    pub fn is_unreachable(&self, id: ServerId) -> bool {
        self.peers.iter().any(|peer| peer.id == id && peer.outage.is_some())
    }

    fn lack_of_space(&self, clients: &ClientPort) -> Option<Explanation> {
        let remedy = full_disk_remedy(self.auto_purge);
        if self.replica.is_sending_clients_away {
            return Some(Explanation::new(
                "disk full: clients are sent to the other members, which have space",
                "; ",
                remedy,
            ));
        }
        let missing_mb = clients.server.stats.disk_missing.value().div_ceil(1 << 20);
        (missing_mb > 0).then(|| {
            Explanation::new(
                format!("disk full: the leader's snapshot needs {missing_mb} MiB more"),
                "; ",
                format!("{remedy}. The server then joins by itself"),
            )
        })
    }

    /// Returns what to do instead of a recovery or a restore, if the network explains why voters are missing.
    fn network_remedy(&self) -> Option<String> {
        if self.listen_warning.is_some() {
            return Some(
                "The others cannot reach the address at which this server listens: restart it with quorumListenOnAllIPs=true"
                    .to_owned(),
            );
        }
        // The last probe may be older than the connection to a voter.
        let cut_off = self.cut_off_voters.iter().copied().filter(|id| self.is_unreachable(*id));
        absence_advice::keep_data(&Vec::from_iter(cut_off))
    }

    /// Returns why a standby is not in sync with its source.
    fn source_outage(&self) -> Explanation {
        self.source.obstacle.clone().unwrap_or_else(|| {
            let errors = match &self.source_errors[..] {
                [] => "it is not in sync with the followed ensemble".to_owned(),
                errors => errors.join("; "),
            };
            Explanation::new(
                format!("standby without its source: {errors}"),
                ". ",
                "Start the followed ensemble, or correct quorate.follow. If that ensemble is lost for good, stop the \
                 applications, and run `quorate promote --force`",
            )
        })
    }

    /// Returns `None` if the reachable voters are a quorum, and so will elect a leader without any help.
    pub(super) fn lost_quorum(&self) -> Option<Reason> {
        let ensemble = &self.replica.ensemble;
        let (unreachable, reachable): (BTreeSet<ServerId>, _) =
            ensemble.voters().map(|voter| voter.id).partition(|id| self.is_unreachable(*id));
        if unreachable.is_empty() || ensemble.is_quorum(&reachable) {
            return None;
        }

        let remedy = self.network_remedy().unwrap_or_else(|| absence_advice::START_OR_RECOVER.to_owned());
        let explanation =
            Explanation::new(format!("no quorum: cannot reach {}", names(unreachable)), ". ", remedy);
        Some(Reason { kind: ReasonCode::NoQuorum, code: ConditionCode::NoQuorum, explanation })
    }
}

/// Formats ids as `server 1, server 2`.
pub(super) fn names(ids: impl IntoIterator<Item = ServerId>) -> String {
    ids.into_iter().map(|id| format!("server {id}")).collect::<Vec<_>>().join(", ")
}
