//! Plans the identity of an ensemble, and the changes of its Secret.
//!
//! Invariants:
//! * disks outlive their Secret: a lost Secret is rebuilt with the id on the disks, since members reject disks with another id;
//! * the bootstrap token is deleted after the first election, and returns only for a restore after the loss of all disks;
//! * the Secret of another ensemble is changed only if the user confirms that this ensemble is a copy.
//!
//! See also: the data of the Secret (`crate::identity`), the object (`render::access`).

use std::collections::{BTreeMap, BTreeSet};

use super::access::network_policy;
use super::action::PlanAction;
use super::changes::{domain, follow_ups};
use super::objects::{apply_if_changed, settings_files};
use super::view::EnsembleView;
use super::{bootstrap, empty_start, membership, recovery};
use crate::api::restore::RestoreOrder;
use crate::base::{EnsembleConfig, Member, MemberRole, ServerId, Zxid};
use crate::crd::{ConditionReason, ConditionStatus, ConditionType, MemberState};
use crate::desired_state::{EffectiveState, PeerTlsMode, Pool};
use crate::identity::{Bootstrap, Identity, any_disk_of, assigned_version, split_id};
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::member_report::{MemberReport, StartMode};
use crate::observe::observed_state::ObservedState;
use crate::render;
use crate::secret::SecretContent;

/// Returns the current identity: from the Secret, or the one that is about to be written. `None` if the Secret is invalid.
pub fn current(desired: &EffectiveState, observed: &ObservedState) -> Option<Identity> {
    match &observed.identity {
        SecretContent::Missing => {
            Some(rebuilt(desired, observed).unwrap_or_else(|| first(desired, observed)))
        }
        SecretContent::Valid(identity) => Some(match other_ensemble(desired, identity) {
            Some(other) if observed.orders.copy_of.as_ref() == Some(&other) => {
                separated(desired, observed, identity)
            }
            Some(_) => Identity::clone(identity),
            None if identity.restore.is_some() => Identity::clone(identity),
            None => recovery::ordered(observed, identity)
                .or_else(|| bootstrap::restored(desired, observed, identity))
                .or_else(|| with_restored_disks(observed, identity))
                .or_else(|| domain::corrected(desired, observed, identity))
                .unwrap_or_else(|| Identity::clone(identity)),
        }),
        SecretContent::Invalid(_) => None,
    }
}

/// Creates the identity of a new ensemble.
fn first(desired: &EffectiveState, observed: &ObservedState) -> Identity {
    let mut members = first_members(desired);
    if desired.bootstrap.restore.is_some() {
        members.version = assigned_version(Zxid::new(observed.generated.epoch, 0));
    }
    let has_network_policy = network_policy::is_default_of_new(desired, observed);
    Identity { has_network_policy, ..Identity::first(observed.generated.clone(), members) }
}

/// Returns the identity of a new ensemble that accepts disks which were restored without their Secret; `None` unless the user has
/// named their id.
fn with_restored_disks(observed: &ObservedState, identity: &Identity) -> Option<Identity> {
    let is_on_a_disk = |id: &String| observed.pods.iter().any(|pod| pod.foreign_id().as_ref() == Some(id));
    let id = observed.orders.copy_of.clone().filter(|id| identity.bootstrap.is_some() && is_on_a_disk(id))?;
    // The disks may have other addresses, and their clients later zxids.
    let version = assigned_version(Zxid::new(observed.generated.epoch, 0));
    let mut next = Identity {
        former_ids: vec![id],
        bootstrap: None,
        members: EnsembleConfig { version, ..identity.members.clone() },
        ..identity.clone()
    };
    next.restart_members(&observed.generated);
    Some(next)
}

/// Returns whether there is no identity, and the status has no trace of an earlier one.
pub fn is_unknown(observed: &ObservedState) -> bool {
    observed.identity == SecretContent::Missing && observed.status.ensemble_id.is_empty()
}

/// Returns the ensemble whose disks were copied, as `shop/main`. `None` if the disks belong to this ensemble, or if the user
/// has confirmed the copy.
pub fn original(desired: &EffectiveState, observed: &ObservedState) -> Option<String> {
    let SecretContent::Valid(identity) = &observed.identity else { return None };
    other_ensemble(desired, identity).filter(|other| observed.orders.copy_of.as_ref() != Some(other))
}

/// Stops all members, and keeps their membership and their disks.
pub fn stop_members(desired: &EffectiveState, observed: &ObservedState, now_ms: i64) -> Vec<PlanAction> {
    let stopped = EffectiveState { size: 0, voters: 0, observers: 0, ..desired.clone() };
    let has_pods = observed.sets.values().any(|set| set.replicas > 0);
    let Some(view) = EnsembleView::new(&stopped, observed, now_ms).filter(|_| has_pods) else {
        return Vec::new();
    };
    let actions = super::objects::stateful_sets(&view, &[]).into_iter();
    actions.filter(|action| matches!(action, PlanAction::Apply(_) | PlanAction::Recreate { .. })).collect()
}

/// Returns the ensemble of a Secret, if it is another one. A stored Secret may not name its ensemble, but the
/// addresses of their members contain its namespace.
fn other_ensemble(desired: &EffectiveState, identity: &Identity) -> Option<String> {
    let namespace = |member: &Member| {
        let (pod, _) = member.addresses.first()?.host.split_once(".svc.")?;
        Some(pod.rsplit_once('.')?.1.to_owned())
    };

    let members = identity.members.members.values().filter(|member| desired.locate(member.id).is_some());
    let namespaces: BTreeSet<String> = members.filter_map(namespace).collect();
    let by_address = || {
        let namespace = namespaces.first().filter(|_| !namespaces.contains(&desired.namespace))?;
        Some(format!("{namespace}/{}", desired.name))
    };

    identity.ensemble.clone().or_else(by_address).filter(|ensemble| *ensemble != full_name(desired))
}

fn full_name(desired: &EffectiveState) -> String {
    format!("{}/{}", desired.namespace, desired.name)
}

/// Creates an identity for copied disks, with a new id, new passwords, and the addresses of this ensemble.
fn separated(desired: &EffectiveState, observed: &ObservedState, original: &Identity) -> Identity {
    let generated = observed.generated.clone();
    let address = |member: &Member| Some((member.id, desired.member_of(member.id, member.role)?));
    let members = EnsembleConfig {
        members: original.members.members.values().filter_map(address).collect(),
        // Higher than the version on the disks, so that members use these addresses and do not connect to the original ensemble.
        version: assigned_version(original.members.version),
        ..EnsembleConfig::default()
    };
    let former_ids = std::iter::once(&original.ensemble_id).chain(&original.former_ids).cloned().collect();
    Identity {
        ensemble_id: generated.ensemble_id,
        former_ids,
        ensemble: Some(full_name(desired)),
        members,
        admin_token: generated.admin_token,
        super_password: generated.super_password,
        restore: None,
        ..original.clone()
    }
}

/// Plans the write of the Secret if it is missing or outdated.
pub fn decide(view: &EnsembleView<'_>) -> Option<PlanAction> {
    write(view, &next(view))
}

/// Plans the write of the Secret, unless it has this content.
pub(super) fn write(view: &EnsembleView<'_>, next: &Identity) -> Option<PlanAction> {
    match &view.observed.identity {
        SecretContent::Missing => {
            Some(PlanAction::Create(Box::new(render::identity(view.desired, next, None))))
        }
        SecretContent::Valid(_) => {
            let key = ObjectKey { kind: ObjectKind::Secret, name: render::identity_name(view.desired) };
            let version = view.observed.metadata(&key, "resourceVersion");
            apply_if_changed(view, render::identity(view.desired, next, version))
        }
        SecretContent::Invalid(_) => None,
    }
}

/// Returns the identity after all changes since the Secret was written.
fn next(view: &EnsembleView<'_>) -> Identity {
    let mut next = Identity { ensemble: Some(full_name(view.desired)), ..view.identity.clone() };
    let has_ready_pod = view.observed.pods.iter().any(|pod| pod.ready_since_ms.is_some());
    let follows = view.follows() || view.reports.values().any(|report| report.is_standby);

    if let Some(bootstrap) = &mut next.bootstrap {
        let old = std::mem::replace(&mut bootstrap.source, view.desired.bootstrap.clone());
        // Standbys read where to follow only at their start, and that is not part of their template.
        if old.follow != bootstrap.source.follow && view.leader.is_none() && !view.observed.pods.is_empty() {
            next.restart_members(&view.observed.generated);
        }
    }
    if view.leader.is_some() || has_ready_pod && !follows {
        // A pod is ready only while its server follows a leader, so this works even if the operator cannot read the reports. But
        // that leader may be one of another ensemble.
        next.bootstrap = None;
    }
    empty_start::decide(view, &mut next);

    // A leader may still report a config older than the one that the operator assigned after a copy or a recovery.
    if let Some(leader) = view.leader
        && leader.members.version >= next.members.version
    {
        next.members = leader.members.clone();
    }

    // Disks are retired in this write; `membership::pods` keeps their pods until a later plan has read it back.
    next.retire(membership::disks_to_retire(view, Pool::Voters));
    // After a server has joined with a new disk, its entry `id=N` is removed, as it would retire the new disk, too.
    let is_back = |id: &ServerId| {
        let report = view.reports.get(id);
        report.is_some_and(|report| report.start == StartMode::Join && report.incarnation.is_some())
    };
    let back: Vec<String> =
        view.members.members.keys().filter(|id| is_back(id)).map(|id| any_disk_of(*id)).collect();
    next.retired.retain(|entry| !back.contains(entry));

    follow_ups::decide(view, &mut next);
    next
}

/// Adds the restart that the identity asks for to that of the spec.
pub(super) fn with_restart(mut desired: EffectiveState, observed: &ObservedState) -> EffectiveState {
    if let SecretContent::Valid(identity) = &observed.identity
        && let Some(rebuilt) = &identity.rebuilt
    {
        let of_spec = desired.spec.rollout.restart_at.as_deref().unwrap_or_default();
        desired.restart_at = Some(format!("{of_spec} {rebuilt}").trim().to_owned());
    }
    desired
}

/// Decides whether the servers refuse growth: as the spec says, or else by the default in the identity.
pub(super) fn with_growth_refusal(desired: EffectiveState, observed: &ObservedState) -> EffectiveState {
    let by_default = || current(&desired, observed).is_some_and(|identity| identity.refuses_growth);
    let refuses_growth = desired.spec.config.refuse_growth.unwrap_or_else(by_default);
    EffectiveState { refuses_growth, ..desired }
}

/// Returns whether the members have ever had a leader, even that of their source.
pub(super) fn has_served(observed: &ObservedState) -> bool {
    let identity = observed.identity.present();
    identity.map_or_else(|| has_led(observed), |identity| identity.bootstrap.is_none())
        || observed.status.highest_epoch_seen > 0
        || observed.pods.iter().any(|pod| pod.ready_since_ms.is_some())
}

/// Returns whether nothing shows that the members have had a leader of their own, which the identity may not have recorded yet.
pub(super) fn awaits_first_leader(observed: &ObservedState, identity: &Identity) -> bool {
    let Some(bootstrap) = &identity.bootstrap else { return false };
    let mut reports = observed.reports.values();
    if bootstrap.source.follow.is_some() {
        return reports.all(|report| report.is_standby);
    }
    reports.all(|report| report.leader.is_none())
        && observed.pods.iter().all(|pod| pod.ready_since_ms.is_none())
}

/// Returns whether an ensemble without its Secret has had a leader of its own.
pub(super) fn has_led(observed: &ObservedState) -> bool {
    let initialized = observed.status.condition(ConditionType::Initialized);
    let mut reports = observed.reports.values();

    // The epochs of standbys are those of their source.
    let follows = match observed.reports.is_empty() {
        true => initialized.is_some_and(|condition| condition.reason == ConditionReason::Following),
        false => reports.clone().all(|report| report.is_standby),
    };
    let has_epoch = observed.status.highest_epoch_seen > 0 || reports.any(|report| report.epoch > 0);
    initialized.is_some_and(|condition| condition.status == ConditionStatus::True) || has_epoch && !follows
}

/// Rebuilds a lost identity from the members' reports and the status; `None` if neither has an ensemble id.
fn rebuilt(desired: &EffectiveState, observed: &ObservedState) -> Option<Identity> {
    let ensemble_id = ensemble_id(observed)?;
    let of_ensemble = |report: &&MemberReport| report.ensemble_id.as_ref() == Some(&ensemble_id);
    let reports: Vec<&MemberReport> = observed.reports.values().filter(of_ensemble).collect();
    let reported = reports.iter().map(|report| &report.members).filter(|members| !members.members.is_empty());

    // The newest reported config is the best source. The status and the spec stand in if no member reports one.
    let members = reported
        .max_by_key(|members| members.version)
        .cloned()
        .or_else(|| members_of_status(desired, observed))
        .unwrap_or_else(|| first_members(desired));

    // After the first election no bootstrap token may exist: empty disks could elect a leader without the data.
    let has_led = has_led(observed);

    // The list of retired disks is lost, too. Disks of removed members must not be used again.
    let of_claims = observed.claims.iter().map(|claim| desired.id(Pool::Voters, claim.ordinal));
    let left: BTreeSet<ServerId> = of_claims.filter(|id| !members.members.contains_key(id)).collect();

    // Losing the Secret must not change the default of TLS, so any trace of certificates keeps it on.
    let has_certificates = observed.certificates.pair().is_some()
        || observed.pods.iter().any(|pod| pod.has_certificates)
        || observed.status.tls.phase != PeerTlsMode::Disabled;

    // Nor may it close a port that external clients use.
    let service = ObjectKey { kind: ObjectKind::Service, name: render::external_name(desired, 0) };
    let has_both_ports =
        observed.objects.get(&service).is_some_and(|service| service.pointer("/spec/ports/1").is_some());

    let token = observed.generated.token.clone();
    let mut identity = Identity {
        ensemble_id,
        bootstrap: (!has_led).then(|| Bootstrap::new(token, &members)),
        retired: if has_led { left.into_iter().map(any_disk_of).collect() } else { Vec::new() },
        refuses_growth: settings_files(desired, observed)
            .values()
            .any(|text| text.contains(render::REFUSE_GROWTH)),
        has_tls: has_certificates,
        has_network_policy: network_policy::was_default(desired, observed),
        has_external_plaintext: has_both_ports && desired.spec.network.external.plaintext.is_none(),
        changes: None,
        ..Identity::first(observed.generated.clone(), members)
    };

    // Disks that have not obeyed the last restore yet still need its order, and so does an undo.
    if let Some(order) = &observed.orders.replace_data
        && let (base, Some(epoch)) = split_id(&identity.ensemble_id)
        && split_id(&order.ensemble_id).0 == base
        && order.ensemble_id != identity.ensemble_id
    {
        identity.retire([RestoreOrder { epoch, ..order.clone() }.to_string()]);
    }
    // The passwords are lost for good, and the restart makes sure that no member keeps an old one.
    identity.restart_members(&observed.generated);
    Some(identity)
}

/// Returns the ensemble id on the disks. The id in the status may be one that was never written to a disk, and a minority of
/// the members may have disks of another ensemble.
fn ensemble_id(observed: &ObservedState) -> Option<String> {
    let mut reports = BTreeMap::<&str, usize>::new();
    for id in observed.reports.values().filter_map(|report| report.ensemble_id.as_deref()) {
        *reports.entry(id).or_default() += 1;
    }
    let reported = reports.into_iter().max_by_key(|(_, members)| *members);

    // The disks overrule the status only with a majority of the voters.
    let of_status = &observed.status.ensemble_id;
    let voters = usize::try_from(observed.status.voting_members).unwrap_or(0);
    match reported {
        Some((id, members)) if of_status.is_empty() || members > voters / 2 => Some(id.to_owned()),
        Some(_) | None => (!of_status.is_empty()).then(|| of_status.clone()),
    }
}

/// Returns the members in the status, for a rebuild without reports; `None` if the status has no voters.
fn members_of_status(desired: &EffectiveState, observed: &ObservedState) -> Option<EnsembleConfig> {
    let members = observed.status.members.iter().filter(|member| member.state != MemberState::Leaving);
    let members = members.filter_map(|member| {
        let role = if member.voting { MemberRole::Participant } else { MemberRole::Observer };
        Some((ServerId(member.id), desired.member_of(ServerId(member.id), role)?))
    });
    let members = EnsembleConfig { members: members.collect(), ..EnsembleConfig::default() };
    let has_voters = members.voters().next().is_some();
    has_voters.then_some(members)
}

/// Returns the first members of a new ensemble, which all vote.
pub(super) fn first_members(desired: &EffectiveState) -> EnsembleConfig {
    let voter = |ordinal| desired.member(Pool::Voters, ordinal, MemberRole::Participant);
    let members = (0..desired.voters).map(voter).map(|member| (member.id, member));
    EnsembleConfig { members: members.collect(), ..EnsembleConfig::default() }
}
