//! Tests that a refused version reaches no pod, and that the status shows which version runs.

use super::world::World;
use crate::desired_state::Pool;
use crate::plan::{annotation, effective_state};
use crate::render::{MEMBER_VERSION, settings_text};
use crate::status::condition;

fn after(specs: &[&str]) -> World {
    let mut world = World::new();
    for spec in specs {
        world.spec(spec);
        world.run(15);
    }
    world
}

/// Checks the version from which pods are created, and the stage of the rollout.
fn assert_held(world: &World, version: &str, stage: &str) {
    assert_eq!(annotation(&world.sets[&Pool::Voters].template, MEMBER_VERSION), version, "{}", world.trace);
    assert_eq!(world.observe().status.rollout.stage, stage);
}

#[test]
fn refusal_holds_across_hibernation() {
    for (spec, stage) in
        [("{version: 0.6.0}", "DowngradeRefused"), ("{version: 0.20.0}", "VersionSkipRefused")]
    {
        let world = after(&["{version: 0.8.0}", "{replicas: 0}", spec, "{replicas: 3}"]);
        assert_held(&world, "0.8.0", stage);
        assert!(world.leader.is_some());
    }
}

#[test]
fn versions_that_never_ran_are_no_steps() {
    let world = after(&["{version: 0.8.0}", "{replicas: 0}", "{version: 0.9.0}", "{version: 0.10.0}"]);
    assert_held(&world, "0.9.0", "VersionSkipRefused");
}

#[test]
fn failed_pod_is_not_repaired_with_a_refused_version() {
    let mut world = after(&["{version: 0.8.0}", "{version: 0.20.0}"]);
    world.drain("main-0");
    world.pass_time(30);
    assert!(!world.trace.contains("template new"), "{}", world.trace);
}

#[test]
fn refused_version_is_forgotten_when_its_field_is_removed() {
    assert_held(&after(&["{version: 0.8.0}", "{version: 0.20.0}", "{version: null}"]), "0.8.0", "Done");
}

#[test]
fn new_ensemble_accepts_the_correction_of_its_version() {
    assert_held(&after(&["{version: 0.30.0-broken}", "{version: 0.8.0}"]), "0.8.0", "Done");
}

#[test]
fn stalled_upgrade_is_reverted_when_its_field_is_removed() {
    let mut world = after(&["{}", "{version: 1.1.0-broken}", "{}", "{version: null}"]);
    world.quiet(60);
    assert_held(&world, "1.0.0", "Done");
}

#[test]
fn members_of_another_version_are_named_until_the_spec_is_corrected() {
    let matches =
        |world: &World| condition(&world.observe().status, "VersionMatches").cloned().expect("it is set");
    let mut world = after(&["{replicas: 1, version: 3.9.3, image: {tag: 0.8.0}}"]);
    let other = matches(&world);
    assert!(other.status == "False" && other.message.contains("pod main-0 runs 0.8.0"), "{other:?}");

    world.spec("{version: 0.8.0}");
    world.quiet(60);
    assert_held(&world, "0.8.0", "Done");
    assert_eq!(matches(&world).status, "True");
}

#[test]
fn typo_during_the_first_start_is_refused_once_the_members_serve() {
    let mut world = World::new();
    world.spec("{replicas: 1, version: 0.8.0}");
    world.pass_time(1);
    world.spec("{version: 0.30.0}");
    world.pass_time(30);
    assert_held(&world, "0.8.0", "VersionSkipRefused");

    world.spec("{version: null}");
    world.pass_time(1);
    assert_held(&world, "0.8.0", "Done");
}

fn has_growth_refusal(world: &World) -> bool {
    settings_text(&effective_state(&world.desired, &world.observe())).contains("quorate.refuseGrowth=true")
}

#[test]
fn new_ensemble_refuses_growth_unless_the_spec_disables_it() {
    let mut world = after(&["{}"]);
    assert!(has_growth_refusal(&world));
    world.delete_identity();
    assert!(has_growth_refusal(&world), "after the loss of the Secret");

    world.spec("{config: {refuseGrowth: false}}");
    assert!(!has_growth_refusal(&world));
}

#[test]
fn ensemble_of_an_earlier_operator_refuses_growth_only_on_request() {
    let mut world = World::new();
    world.inherit("{}", include_str!("../../../../tests/data/operator-4e78c043/defaults.yaml"));
    assert!(!has_growth_refusal(&world));
    world.spec("{config: {refuseGrowth: true}}");
    assert!(has_growth_refusal(&world));
}
