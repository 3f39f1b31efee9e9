//! Tests of members in the pods of an application, whose owner replaces and scales the pods.
//!
//! In: a settled ensemble of three, with changed or missing reports. Out: the pods that must not be replaced.
//!
//! Invariants:
//! * the members in these tests have their own pods, since only votes and reports matter.
//!
//! See also: the admission of the owner's requests (`inject::tests`).

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use super::world::World;
use crate::base::Zxid;
use crate::crd::QuorumHealth;
use crate::desired_state::{MEMBERS_MAX, Pool};
use crate::observe::member_report::Role;
use crate::observe::observed_state::ObservedState;
use crate::plan::{EnsembleView, RolloutStage, annotation, effective_state, injected_members};
use crate::render;
use crate::workload::Workload;

fn settled() -> (World, ObservedState) {
    let mut world = World::new();
    world.spec("{replicas: 3}");
    world.settle(120);
    world.pass_time(60);
    let observed = world.observe();
    (world, observed)
}

/// Returns the ordinals of the pods that must not be replaced.
fn kept(world: &World, observed: &ObservedState) -> Vec<u32> {
    let objection =
        |ordinal: &u32| injected_members::replace_blocker(&world.desired, observed, *ordinal, world.now_ms);
    (0..3).filter(|ordinal| objection(ordinal).is_some()).collect()
}

#[test]
fn pod_is_replaced_only_while_the_other_members_hold_the_quorum() {
    let (world, mut observed) = settled();
    assert_eq!(kept(&world, &observed), [0; 0]);
    // Server 2 hangs, and the leader still counts it as in sync.
    observed.reports.remove("main-1").expect("it has reported");
    assert_eq!(kept(&world, &observed), [0, 2], "the one that hangs may be replaced, and no other");
}

#[test]
fn member_that_started_before_the_source_was_named_may_be_replaced() {
    let mut world = World::new();
    world.spec("{replicas: 3, bootstrap: {follow: {servers: ['zk:2888']}}}");
    world.pass_time(60);

    // With an epoch it has had a leader, and would refuse to start as a standby.
    for (epoch, expected) in [(0, vec![1, 2]), (1, vec![0, 1, 2])] {
        let mut observed = world.observe();
        let report = observed.reports.get_mut("main-0").expect("it has reported");
        (report.is_standby, report.standby_phase, report.source) = (false, None, None);
        (report.epoch, report.last_zxid) = (epoch, Zxid::ZERO);
        assert_eq!(kept(&world, &observed), expected, "epoch {epoch}");

        observed.pods[0].template_hash = "without a source".to_owned();
        let view = EnsembleView::new(&world.desired, &observed, world.now_ms).expect("the identity is valid");
        let (_, advice) = injected_members::rollout(&view);
        let deletion = format!("kubectl delete pod -n {} main-0", world.desired.namespace);
        assert_eq!(advice.ends_with(&deletion), epoch == 0, "{advice}");
    }
}

#[test]
fn running_members_are_kept_while_a_lost_quorum_may_return() {
    let (world, mut observed) = settled();
    observed.reports.remove("main-1").expect("it has reported");
    for report in observed.reports.values_mut() {
        (report.role, report.leader) = (Role::Looking, None);
    }
    observed.status.quorum.state = QuorumHealth::Lost.into();
    for (minutes, expected) in [(1, vec![0, 2]), (6, vec![])] {
        let since = Timestamp::from_millisecond(world.now_ms - minutes * 60_000).expect("a time in range");
        observed.status.quorum.since = Some(Time(since));
        assert_eq!(kept(&world, &observed), expected, "lost for {minutes} min");
    }
}

#[test]
fn template_becomes_stable_once_every_injected_member_is_healthy_on_it() {
    let (world, mut observed) = settled();
    let mut desired = effective_state(&world.desired, &observed);
    Arc::make_mut(&mut desired.requested).workload = Workload::new(&desired.name, Some("main"));
    desired.image = "quorate:next".to_owned();
    let state = |observed: &ObservedState| {
        let view = EnsembleView::new(&desired, observed, world.now_ms).expect("the identity is valid");
        let templates = injected_members::template(&view);
        (templates.stable == templates.next, injected_members::rollout(&view).0)
    };
    assert_eq!(state(&observed), (false, RolloutStage::WaitingForRestart));

    let hash = annotation(&render::template(&desired, Pool::Voters), render::TEMPLATE_HASH);
    observed.pods.iter_mut().for_each(|pod| pod.template_hash.clone_from(&hash));
    assert_eq!(state(&observed), (true, RolloutStage::Done));
    observed.pods[0].ready_since_ms = Some(world.now_ms);
    assert_eq!(state(&observed), (false, RolloutStage::Soak));
}

#[test]
fn too_low_memory_limit_is_not_injected() {
    let (mut world, _) = settled();
    world.tree_mib = 57;
    for (limit, is_held) in [("128Mi", true), ("256Mi", false)] {
        world.spec(&format!("{{resources: {{limits: {{memory: {limit}}}}}}}"));
        let observed = world.observe();
        let mut desired = effective_state(&world.desired, &observed);
        Arc::make_mut(&mut desired.requested).workload = Workload::new(&desired.name, Some("main"));

        let view = EnsembleView::new(&desired, &observed, world.now_ms).expect("the identity is valid");
        let templates = injected_members::template(&view);
        assert_eq!(templates.stable == templates.next, is_held, "{limit}");
    }
}

#[test]
fn pods_beyond_the_size_of_the_ensemble_have_no_vote() {
    let (world, mut observed) = settled();
    for (pods, voters) in [(0, 0), (1, 1), (2, 1), (3, 3), (5, 3), (12, 3)] {
        observed.sets.get_mut(&Pool::Voters).expect("it has a set").replicas = pods;
        let desired = injected_members::effective_state(&world.desired, &observed);
        assert_eq!((desired.size, desired.voters), (pods.min(MEMBERS_MAX), voters), "{pods} pods");
    }
}
