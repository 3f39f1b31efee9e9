//! Tests of an ensemble whose disks and identity were restored in another namespace.

use super::world::World;
use crate::certificates::Certificates;
use crate::crd::EnsembleStatus;
use crate::desired_state::{EffectiveState, RequestedState};
use crate::identity::Identity;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::ObservedState;
use crate::plan::{PlanAction, effective_state, plan};
use crate::secret::SecretContent;
use crate::status::{condition, status};

/// A time at which everything is older than every time limit.
const NOW_MS: i64 = 2_000_000_000_000;

/// Returns the state after a backup of the ensemble `coord/main` was restored in the namespace `test`.
fn restored() -> (EffectiveState, ObservedState, Identity) {
    let mut world = World::new();
    world.spec("{replicas: 3}");
    world.settle(120);
    world.quiet(120);
    let requested = RequestedState { namespace: "test".to_owned(), ..RequestedState::clone(&world.desired) };
    let desired = EffectiveState::unadapted(&requested);
    let mut observed = world.observe();
    observed.pods.clear();
    observed.reports.clear();
    observed.status = EnsembleStatus::default();
    let SecretContent::Valid(identity) = observed.identity.clone() else { panic!("it was written") };
    (desired, observed, *identity)
}

fn actions(desired: &EffectiveState, observed: &ObservedState) -> Vec<PlanAction> {
    let desired = effective_state(desired, observed);
    plan(&desired, observed, NOW_MS).actions
}

#[test]
fn no_member_starts_on_copied_disks() {
    let (desired, mut observed, mut identity) = restored();
    assert_eq!(identity.ensemble.as_deref(), Some("coord/main"));

    // Earlier operators did not record the ensemble, so the addresses of the members identify it.
    for recorded in [identity.ensemble.clone(), None] {
        identity.ensemble = recorded;
        observed.identity = SecretContent::Valid(Box::new(identity.clone()));
        let stops = actions(&desired, &observed);
        let [PlanAction::Apply(object)] = &stops[..] else { panic!("{stops:?}") };
        assert_eq!((object.kind, &object.json["spec"]["replicas"]), (ObjectKind::StatefulSet, &0.into()));
    }

    observed.sets.clear();
    observed.orders.copy_of = Some("coord/other".to_owned());
    assert_eq!(actions(&desired, &observed), []);

    let plan = plan(&desired, &observed, NOW_MS);
    let status = status(&desired, &observed, &plan, NOW_MS);
    assert_eq!((&status.phase[..], &status.quorum.state[..]), ("Pending", "None"), "no quorum is lost");
    for kind in ["SpecAccepted", "Ready", "Stalled"] {
        let condition = condition(&status, kind).expect("every pass sets it");
        assert_eq!(condition.reason, "CopiedIdentity", "{kind}");
        let command = "kubectl annotate -n test ens/main quorate.dev/copy-of=coord/main";
        assert!(condition.message.ends_with(command), "{}", condition.message);
    }
}

#[test]
fn confirmed_copy_becomes_a_separate_ensemble() {
    let (desired, mut observed, original) = restored();
    observed.sets.clear();
    observed.orders.copy_of = Some("coord/main".to_owned());

    let actions = actions(&desired, &observed);
    let [PlanAction::Apply(first), ..] = &actions[..] else { panic!("{actions:?}") };
    let identity = crate::tests::tls::read(first, &mut Certificates::default()).expect("it comes first");
    assert_ne!(identity.ensemble_id, original.ensemble_id);
    assert_eq!(identity.former_ids, [original.ensemble_id.as_str()], "members accept the disks");
    assert_ne!(identity.super_password, original.super_password);
    assert_eq!((identity.ensemble.as_deref(), identity.bootstrap), (Some("test/main"), None));

    let key = ObjectKey { kind: ObjectKind::ConfigMap, name: "main-config".to_owned() };
    let written = actions.iter().find_map(|action| match action {
        PlanAction::Apply(object) if object.key() == key => Some(object.json.to_string()),
        _ => None,
    });
    let settings = written.expect("the members' addresses have changed");
    assert!(settings.contains("server.1=main-0.main-peers.test.svc.") && !settings.contains(".coord.svc."));
    assert!(settings.contains("version=") && identity.members.version > original.members.version);

    let has_members = |action: &PlanAction| match action {
        PlanAction::Apply(object) => object.key().kind == ObjectKind::StatefulSet,
        _ => false,
    };
    assert!(actions.iter().any(has_members), "the members start");
}
