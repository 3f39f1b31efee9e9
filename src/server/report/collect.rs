//! Collects the status for four-letter words, commands and metrics. `status_report` has its type.

use super::fence;
use super::status_report::StatusReport;
use crate::clock;
use crate::handle::ServerHandle;
use crate::runtime::peer_transports::PeerTransports;
use quorate_base::{AutoPurge, DiskCondition, DiskSummary, Epoch, Millis, ServerId, Zxid};
use quorate_core::replica::Replica;
use quorate_zab::{LearnerProgress, ZabStatus};

/// Returns the current status. `status_age` is the time since the server's role changed.
pub fn collect(
    id: ServerId,
    replica: &Replica,
    status_age: Millis,
    between: Option<&PeerTransports>,
    server: &ServerHandle,
) -> StatusReport {
    let mut replica_status = replica.inspect();
    if server.stats.disk_missing.value() > 0 {
        hide_unwritten_snapshot(&mut replica_status.zab);
    }
    let digests = replica.service().tree.read(|tree| tree.digests().collect());
    let link = |learner: &LearnerProgress| {
        Some((learner.link, between.and_then(|between| between.quorum.traffic(learner.link))?))
    };
    let near_limits = server.findings.near_limits.borrow().clone();
    let is_lost = replica_status.zab.standby.as_ref().is_some_and(|standby| !standby.is_connected);

    StatusReport {
        id,
        status_age,
        has_left_ensemble: false,
        auto_purge: AutoPurge::Off,
        digests,
        peers: between.map(|between| between.election.presence().peers()).unwrap_or_default(),
        listen_warning: between.and_then(|between| between.reachability.listen_warning()),
        cut_off_voters: between.map(|between| between.reachability.cut_off_voters()).unwrap_or_default(),
        links: replica_status.zab.peers.iter().filter_map(link).collect(),
        link_fault: between.and_then(|between| between.quorum.link_fault()),
        replica: replica_status,
        has_lease_lapsed: replica.has_lease_lapsed(clock::mono()),
        source: server.findings.source.borrow().clone(),
        near_limits: fence::mask_near_limits(near_limits, &server.service),
        source_errors: between
            .filter(|_| is_lost)
            .map(|between| between.quorum.source_errors())
            .unwrap_or_default(),
    }
}

/// Reports an incomplete disk without txns, while the leader's snapshot is only in memory. A recovery or a promotion must not
/// rely on it.
fn hide_unwritten_snapshot(zab: &mut ZabStatus) {
    zab.disk = DiskSummary {
        condition: DiskCondition::Incomplete,
        epoch: Epoch(0),
        last: Zxid::ZERO,
        history: None,
    };
    (zab.has_vote, zab.last_logged, zab.epochs.current) = (false, Zxid::ZERO, Epoch(0));
}
