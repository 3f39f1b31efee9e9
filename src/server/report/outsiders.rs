//! The servers that get all data from this one without being members.

use std::fmt;
use std::net::IpAddr;

use quorate_api::condition::{Condition, ConditionCode, SHUT_OUT};
use quorate_api::tenant::FenceReport;
use quorate_base::ServerId;
use quorate_zab::{LearnerProgress, STANDBY_ID_OFFSET};

use super::status_report::StatusReport;

/// A learner outside the membership. Its kind is its own word.
pub(super) struct Outsider {
    kind: OutsiderKind,
    address: Option<IpAddr>,
}

enum OutsiderKind {
    Standby(ServerId),
    Sidecar,
    /// A server that is being added, or that was removed.
    Server(ServerId),
    /// An observer of ZooKeeper without an id.
    Observer,
}

/// Returns the outsiders among the learners of this server.
pub(super) fn outsiders(report: &StatusReport) -> impl Iterator<Item = Outsider> {
    let is_outsider = |learner: &&LearnerProgress| !report.replica.ensemble.members.contains_key(&learner.id);
    report.replica.zab.peers.iter().filter(is_outsider).map(|learner| Outsider {
        kind: match learner.id.0 {
            id @ STANDBY_ID_OFFSET.. => OutsiderKind::Standby(ServerId(id - STANDBY_ID_OFFSET)),
            0.. => OutsiderKind::Server(learner.id),
            _ if learner.quorate => OutsiderKind::Sidecar,
            _ => OutsiderKind::Observer,
        },
        address: report
            .links
            .get(&learner.link)
            .and_then(|link| link.from)
            .map(|from| from.ip().to_canonical()),
    })
}

impl Outsider {
    /// Returns `None` for a server that is meant to stay outside the membership.
    pub(super) fn condition(&self) -> Option<Condition> {
        let cause = format!("{self} gets all data, but is not a member");
        let condition = Condition::new(ConditionCode::NonMemberFollows, cause, SHUT_OUT);
        match self.kind {
            OutsiderKind::Server(id) => Some(condition.about(id)),
            OutsiderKind::Observer => Some(condition),
            OutsiderKind::Standby(_) | OutsiderKind::Sidecar => None,
        }
    }
}

impl fmt::Display for Outsider {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            OutsiderKind::Standby(id) => write!(formatter, "{} {id}", FenceReport::STANDBY),
            OutsiderKind::Sidecar => formatter.write_str(FenceReport::SIDECAR),
            OutsiderKind::Server(id) => write!(formatter, "server {id}"),
            OutsiderKind::Observer => formatter.write_str("observer"),
        }?;
        self.address.map_or(Ok(()), |address| write!(formatter, " at {address}"))
    }
}
