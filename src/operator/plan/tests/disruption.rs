//! Tests of the disruption budget, and of the restarts that respect it.
//!
//! In: a settled ensemble of three, some of whose pods are made unready. Out: the budget, and how a pod is removed.
//!
//! Invariants:
//! * readiness belongs to the pod, which has other containers, too; votes belong to the server.
//!
//! See also: the size of the budget (`tests/golden/plan/budget.txt`), the eviction (`apply::tests`).

use super::world::World;
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::observed_state::{ObservedState, PodState};
use crate::plan::restarts::disruption::{budget, removal};
use crate::plan::{EnsembleView, PlanAction, PodRemoval};

fn settled(spec: &str) -> (World, ObservedState) {
    let mut world = World::new();
    world.spec(spec);
    world.settle(120);
    world.pass_time(60);
    let mut observed = world.observe();
    // Without the existing budget, the plan writes a new one in any case.
    observed.objects.remove(&ObjectKey { kind: ObjectKind::PodDisruptionBudget, name: "main".to_owned() });
    (world, observed)
}

/// Returns the eviction policy for pods that are not ready.
fn policy(world: &World, observed: &ObservedState) -> String {
    let view = EnsembleView::new(&world.desired, observed, world.now_ms).expect("the identity can be used");
    let Some(PlanAction::Apply(object)) = budget(&view) else { panic!("the budget is missing") };
    object.json["spec"]["unhealthyPodEvictionPolicy"].as_str().expect("it has a policy").to_owned()
}

#[test]
fn voter_is_not_evicted_for_an_unready_sibling_container() {
    let (world, mut observed) = settled("{replicas: 3}");
    assert_eq!(policy(&world, &observed), "IfHealthyBudget");
    for pod in &mut observed.pods[..2] {
        // The server crashed long ago, and has a vote now.
        (pod.ready_since_ms, pod.restarts) = (None, 2);
        pod.last_termination = Some((1, "Error".to_owned()));
    }
    assert_eq!(policy(&world, &observed), "IfHealthyBudget");
}

#[test]
fn broken_pods_may_be_evicted_despite_an_exhausted_budget() {
    let (world, mut observed) = settled("{replicas: 3}");
    for (index, expected) in [(0, "IfHealthyBudget"), (1, "AlwaysAllow")] {
        let pod = &mut observed.pods[index];
        pod.ready_since_ms = None;
        pod.condition = PodState::Stuck("CrashLoopBackOff".to_owned(), String::new());
        assert_eq!(policy(&world, &observed), expected, "{} broken pods", index + 1);
    }
    observed.pods[2].ready_since_ms = None;
    assert_eq!(policy(&world, &observed), "IfHealthyBudget", "the third one votes");
}

#[test]
fn restart_evicts_unless_the_disruption_budget_would_block_forever() {
    let removal_of_first = |spec: &str, unready: usize| {
        let (world, mut observed) = settled(spec);
        observed.pods[unready].ready_since_ms = None;
        let view =
            EnsembleView::new(&world.desired, &observed, world.now_ms).expect("the identity can be used");
        removal(&view, &observed.pods[0])
    };
    assert_eq!(removal_of_first("{replicas: 3}", 0), PodRemoval::Evict);
    assert_eq!(removal_of_first("{replicas: 3}", 1), PodRemoval::Delete, "another one votes and is unready");
    assert_eq!(removal_of_first("{replicas: 5}", 1), PodRemoval::Evict, "two of five may be disrupted");
    assert_eq!(removal_of_first("{replicas: 3, disruption: {maxUnavailable: 0}}", 0), PodRemoval::Delete);
}
