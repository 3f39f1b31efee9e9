//! Decides when a standby may restart. Standbys have no leader of their own, so they are judged by their source.
//!
//! Invariants:
//! * a standby without data has nothing to lose, and restarts at once;
//! * one with data restarts only while all others follow in sync, and no promotion has begun.
//!
//! See also: the rollout itself (`rollout`).

use super::stranded;
use crate::api::report::standby::StandbyPhase;
use crate::base::{ServerId, Zxid};
use crate::observe::observed_state::PodState;
use crate::plan::server_list::Servers;
use crate::plan::view::EnsembleView;

/// Age up to which a standby's data counts as current. Standbys check once a second.
pub const AGE_SECONDS_MAX: u64 = 5;

/// Returns whether a server is known to be a standby without data.
pub fn is_empty(view: &EnsembleView<'_>, id: ServerId) -> bool {
    view.reports.get(&id).is_some_and(|report| report.is_standby && report.last_zxid <= Zxid::ZERO)
}

/// Returns whether a server started before `bootstrap.follow` was set, and has had no leader since. A restart makes it a standby.
pub fn predates_source(view: &EnsembleView<'_>, id: ServerId) -> bool {
    let report = view.reports.get(&id).filter(|report| !report.is_standby);
    report
        .is_some_and(|report| report.leader.is_none() && report.epoch == 0 && report.last_zxid <= Zxid::ZERO)
}

/// Returns whether a standby runs, and has the current data of its source.
pub fn is_in_sync(view: &EnsembleView<'_>, id: ServerId) -> bool {
    let report = view.reports.get(&id).filter(|report| report.is_standby);
    let is_current = report.and_then(|report| report.source.as_ref()).is_some_and(|source| {
        source.is_connected && source.age_seconds.is_some_and(|age| age <= AGE_SECONDS_MAX)
    });
    is_current && view.pod_of(id).is_some_and(|pod| pod.condition == PodState::Running)
}

/// Returns whether a standby is in sync, and has served for `rollout.settleSeconds`.
pub fn is_settled(view: &EnsembleView<'_>, id: ServerId) -> bool {
    let ready_ms = view.pod_of(id).and_then(|pod| pod.ready_for_ms(view.now_ms));
    is_in_sync(view, id) && ready_ms.is_some_and(|ready_ms| ready_ms >= view.desired.rollout.settle.0)
}

/// Returns why a standby must not be restarted now; `None` if it may be.
pub fn blocker(view: &EnsembleView<'_>, id: ServerId) -> Option<String> {
    if is_empty(view, id) {
        return None;
    }
    let all = || view.members.members.keys().copied();
    let others = || all().filter(|other| *other != id);

    // Members that have just started may be electing a leader, so `repair` restarts this one a little later.
    if let Some(early) = all().find(|id| predates_source(view, *id)) {
        return Some(format!(
            "server {early} started before bootstrap.follow was set, and is not a standby yet"
        ));
    }

    let phase = |id: &ServerId| view.reports.get(id).and_then(|report| report.standby_phase);
    let is_leaving = |id: &ServerId| {
        phase(id).is_some_and(|phase| phase != StandbyPhase::Following)
            || view.reports.get(id).is_some_and(|report| !report.is_standby)
    };
    if let Some(leaving) = all().find(is_leaving) {
        return Some(format!("server {leaving} is being promoted"));
    }

    // Without others, only the source can give an ephemeral disk its data back.
    let is_only_copy = others().next().is_none() && !stranded::can_survive_outage(view);
    let needed = others().chain(is_only_copy.then_some(id));
    let lagging: Vec<ServerId> = needed.filter(|id| !is_in_sync(view, *id)).collect();
    if !lagging.is_empty() {
        let remedy = match stranded::can_survive_outage(view) {
            true => {
                "; if only the new spec can reconnect the members, delete their pods, and keep their PVCs"
            }
            false => "",
        };
        return Some(format!("waiting for {} to follow the source in sync{remedy}", Servers(&lagging)));
    }

    let unknown: Vec<ServerId> = all().filter(|id| phase(id).is_none()).collect();
    if !unknown.is_empty() {
        return Some(format!("waiting for {} to report that no promotion has begun", Servers(&unknown)));
    }

    // A template with which standbys follow, but serve no clients, must not reach the next one that serves.
    let serves = view.pod_of(id).is_some_and(|pod| pod.ready_since_ms.is_some());
    let unsettled: Vec<ServerId> = others().filter(|other| serves && !is_settled(view, *other)).collect();
    (!unsettled.is_empty()).then(|| format!("waiting for {} to stay ready", Servers(&unsettled)))
}
