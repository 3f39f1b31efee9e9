//! Tests of the order to continue with one disk, and of ensembles that begin with restored data.

use super::world::World;
use crate::api::recovery::RecoveryOrder;
use crate::base::recovery::next_epoch;
use crate::base::{Epoch, ServerId};
use crate::desired_state::EffectiveState;
use crate::identity::Identity;
use crate::object::ObjectKind;
use crate::observe::member_report::Role;
use crate::observe::observed_state::{NodeReadiness, ObservedState};
use crate::plan::{PlanAction, effective_state, identity, plan};
use crate::secret::SecretContent;
use crate::status::{condition, status};

/// A time at which everything is older than every time limit.
const NOW_MS: i64 = 2_000_000_000_000;

fn settled(spec: &str) -> World {
    let mut world = World::new();
    world.spec(spec);
    world.settle(120);
    world.quiet(120);
    world
}

/// Returns an ensemble of which only `main-2` responds, with the order to keep its disk.
fn ordered() -> (EffectiveState, ObservedState) {
    let world = settled("{replicas: 3}");
    let mut observed = world.observe();
    observed.reports.retain(|pod, _| pod == "main-2");
    for pod in &mut observed.pods {
        (pod.ready_since_ms, pod.node) = (None, format!("node-of-{}", pod.name));
    }
    observed.nodes =
        ["node-of-main-0", "node-of-main-1"].map(|node| (node.to_owned(), NodeReadiness::NotReady(0))).into();
    let report = observed.reports.get_mut("main-2").expect("it was kept");
    (report.role, report.leader) = (Role::Looking, None);
    observed.orders.recover = Some(RecoveryOrder {
        ensemble_id: report.ensemble_id.clone().expect("the disk has an id"),
        kept: report.incarnation.clone().expect("the disk has an id"),
        epoch: next_epoch(Epoch(report.epoch)),
    });
    (world.desired.clone(), observed)
}

fn current(desired: &EffectiveState, observed: &ObservedState) -> Identity {
    identity::current(desired, observed).expect("the Secret is valid")
}

#[test]
fn recovery_order_makes_one_disk_the_only_voter_under_a_new_id() {
    let (desired, mut observed) = ordered();
    let order = observed.orders.recover.clone().expect("it was given");
    let next = current(&desired, &observed);
    assert!(next.ensemble_id != order.ensemble_id && next.retired.contains(&order.to_string()));
    assert_eq!(next.members.voters().map(|voter| voter.id).collect::<Vec<_>>(), [ServerId(3)]);
    assert_eq!((next.members.members.len(), next.members.version.epoch()), (3, order.epoch));

    let desired = effective_state(&desired, &observed);
    let plan = plan(&desired, &observed, NOW_MS);
    let restarts = plan.actions.iter().filter(|action| matches!(action, PlanAction::RestartPod { .. }));
    assert_eq!(restarts.count(), 3, "{:?}", plan.actions);
    for action in &plan.actions {
        // One voter has no budget.
        if let PlanAction::Delete { object, .. } = action {
            assert_eq!(object.kind, ObjectKind::PodDisruptionBudget);
        }
    }

    observed.identity = SecretContent::Valid(Box::new(next.clone()));
    assert_eq!(current(&desired, &observed), next, "an order is applied once");
    let has_condition = |observed: &ObservedState| {
        condition(&status(&desired, observed, &plan, NOW_MS), "DataLossPossible").is_some()
    };
    assert!(has_condition(&observed));
    observed.orders.recover = None;
    assert!(!has_condition(&observed));
}

#[test]
fn recovery_order_is_void_after_a_later_election_or_without_its_disk() {
    let changes: [fn(&mut ObservedState); 4] = [
        |observed| observed.status.highest_epoch_seen += 1,
        |observed| observed.reports.values_mut().for_each(|report| report.leader = Some(ServerId(1))),
        |observed| {
            observed.reports.values_mut().for_each(|report| report.incarnation = Some("new".to_owned()))
        },
        |observed| observed.orders.recover.iter_mut().for_each(|order| order.ensemble_id.push('0')),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let (desired, mut observed) = ordered();
        change(&mut observed);
        assert_eq!(
            SecretContent::Valid(Box::new(current(&desired, &observed))),
            observed.identity,
            "change {number}"
        );
    }
}

#[test]
fn one_member_restores_a_volume_and_serves_until_the_others_have_joined() {
    let mut world = World::new();
    world.spec("{replicas: 3, bootstrap: {restore: {from: {volume: {claimName: old}}}}}");
    let mut has_mounted = false;
    for _ in 0..crate::tier::pick(90, 300) {
        world.run(1);
        assert!(!world.has_served || world.leader.is_some(), "the service stops\n{}", world.trace);
        for set in
            world.observe().sets.values().filter(|set| crate::render::has_restore_volume(&set.template))
        {
            assert_eq!(set.replicas, 1);
            has_mounted = true;
        }
    }
    assert!(has_mounted);
    assert!(
        !world.pods.iter().any(|pod| crate::render::has_restore_volume(&world.placements[&pod.uid].template))
    );
    assert_eq!(world.observe().status.voting_members, 3);
}

#[test]
fn restored_data_starts_in_an_epoch_derived_from_the_clock() {
    let world = settled("{replicas: 3}");
    let (mut desired, mut observed) = (world.desired.clone(), world.observe());
    observed.generated.epoch = Epoch(31_000_000);
    let SecretContent::Valid(mut new) = observed.identity.clone() else { panic!("it was written") };
    new.bootstrap = Identity::first(observed.generated.clone(), new.members.clone()).bootstrap;
    observed.identity = SecretContent::Valid(new);
    observed.orders.copy_of = Some("lost-id".to_owned());
    assert!(current(&desired, &observed).bootstrap.is_some(), "no disk has that id");
    observed.pods[0].last_lines =
        r#"quorate server: /data: this disk belongs to the ensemble "lost-id", expected "x""#.to_owned();
    let next = current(&desired, &observed);
    assert_eq!((next.former_ids, next.bootstrap), (vec!["lost-id".to_owned()], None));
    assert_eq!(next.members.version.epoch(), Epoch(31_000_000));

    (observed.identity, observed.status) = (SecretContent::Missing, Default::default());
    observed.reports.clear();
    assert_eq!(current(&desired, &observed).members.version.epoch(), Epoch(0));
    desired.bootstrap =
        serde_yaml::from_str("restore: {from: {volume: {claimName: old}}}").expect("a valid spec");
    assert_eq!(current(&desired, &observed).members.version.epoch(), Epoch(31_000_000));
}
