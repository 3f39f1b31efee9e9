//! Plans the last step of changes whose need no later observation shows. The identity records them until they are done.
//!
//! Invariants:
//! * a follow-up is recorded by the first write of a plan, so before the change that needs it;
//! * members restart for it by an ordinary rollout, and only once each of them would start with the change.

use std::collections::BTreeSet;

use serde_json::json;

use super::plain_port;
use crate::crd::IpFamilyPolicy;
use crate::desired_state::{EffectiveState, PeerTlsMode, Pool};
use crate::identity::{ChangeRecord, FollowUp, Identity};
use crate::object::ObjectKind;
use crate::observe::observed_state::ObservedState;
use crate::plan::tls;
use crate::plan::view::EnsembleView;

/// What a recorded follow-up needs now.
enum FollowUpStep {
    Wait,
    Restart,
    Done,
}

/// Records new follow-ups in the next identity, and takes the steps that are due.
pub(in crate::plan) fn decide(view: &EnsembleView<'_>, next: &mut Identity) {
    let mut follow_ups = BTreeSet::new();
    for follow_up in FollowUp::ALL {
        if !view.identity.has_follow_up(follow_up) && !begins(view, follow_up) {
            continue;
        }
        match step(view, follow_up) {
            FollowUpStep::Wait => drop(follow_ups.insert(follow_up.field().to_owned())),
            FollowUpStep::Restart => next.restart_members(&view.observed.generated),
            FollowUpStep::Done => {}
        }
    }
    next.changes = Some(ChangeRecord { inherited: view.desired.inherited.clone(), follow_ups });
}

fn begins(view: &EnsembleView<'_>, follow_up: FollowUp) -> bool {
    let spec = &view.desired.spec;
    match follow_up {
        FollowUp::PlainPort => {
            plain_port::has_reconfig_ahead(view) && plain_port::reconfig_blocker(view).is_none()
        }
        FollowUp::PeerLinks => {
            let connects_with_tls = tls::requested_peer_mode(view) == PeerTlsMode::Required;
            view.reports.values().any(|report| report.peer_tls_mode().ssl_flags().0 != connects_with_tls)
        }
        FollowUp::PullPolicy => spec.image.pull_policy.is_some(),
        FollowUp::IpFamilyPolicy => view.desired.ip_family_policy.is_some(),
    }
}

fn step(view: &EnsembleView<'_>, follow_up: FollowUp) -> FollowUpStep {
    let (desired, observed) = (view.desired, view.observed);
    let (is_due, needs_restart) = match follow_up {
        // A member that missed the reconfig would start with its old port.
        FollowUp::PlainPort => {
            let has_config = tls::every_report(observed, |report| report.members == view.members);
            let is_committed = view.leader.is_some_and(|leader| leader.pending.is_none());
            (is_committed && has_config && !plain_port::has_reconfig_ahead(view), true)
        }
        // The removal of the certificates is a rollout already.
        FollowUp::PeerLinks => {
            let goal = tls::requested_peer_mode(view);
            let has_goal = tls::every_report(observed, |report| report.peer_tls_mode() == goal);
            let is_switched = has_goal && !observed.pods.is_empty() && tls::transition(view).is_none();
            (is_switched, desired.tls.is_some() && view.members.members.len() > 1)
        }
        // A template keeps a policy that the spec lacks, since that may be the default of an earlier operator.
        FollowUp::PullPolicy => {
            let mut servers =
                view.templates(Pool::Voters).target.spec.iter().flat_map(|spec| &spec.containers);
            let policy = servers.next().and_then(|server| server.image_pull_policy.as_ref());
            (desired.spec.image.pull_policy.is_none(), json!(policy) != json!(desired.pull_policy))
        }
        FollowUp::IpFamilyPolicy => {
            let services = observed.objects.iter().filter(|(key, _)| key.kind == ObjectKind::Service);
            let mut policies = services.filter_map(|(_, service)| service["spec"]["ipFamilyPolicy"].as_str());
            let is_asked = desired.ip_family_policy == Some(IpFamilyPolicy::SingleStack);
            (is_asked && policies.all(|policy| policy == "SingleStack"), false)
        }
    };
    match (is_due, needs_restart) {
        (false, _) => FollowUpStep::Wait,
        (true, true) => FollowUpStep::Restart,
        (true, false) => FollowUpStep::Done,
    }
}

/// Names the default of a removed `ipFamilyPolicy` until all Services have it. The API server keeps the old value otherwise.
pub(in crate::plan) fn with_ip_family_policy(
    mut desired: EffectiveState,
    observed: &ObservedState,
) -> EffectiveState {
    let was_set = observed.identity.present().is_some_and(|it| it.has_follow_up(FollowUp::IpFamilyPolicy));
    if was_set && desired.spec.network.ip_families.len() < 2 {
        desired.ip_family_policy.get_or_insert(IpFamilyPolicy::SingleStack);
    }
    desired
}
