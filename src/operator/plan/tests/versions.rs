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
        [("{version: 0.1.0}", "DowngradeRefused"), ("{version: 0.20.0}", "VersionSkipRefused")]
    {
        let world = after(&["{version: 0.3.0}", "{replicas: 0}", spec, "{replicas: 3}"]);
        assert_held(&world, "0.3.0", stage);
        assert!(world.leader.is_some());
    }
}

#[test]
fn versions_that_never_ran_are_no_steps() {
    let world = after(&["{version: 0.3.0}", "{replicas: 0}", "{version: 0.4.0}", "{version: 0.5.0}"]);
    assert_held(&world, "0.4.0", "VersionSkipRefused");
}

#[test]
fn failed_pod_is_not_repaired_with_a_refused_version() {
    let mut world = after(&["{version: 0.3.0}", "{version: 0.20.0}"]);
    world.drain("main-0");
    world.pass_time(30);
    assert!(!world.trace.contains("template new"), "{}", world.trace);
}

#[test]
fn refused_version_is_forgotten_when_its_field_is_removed() {
    assert_held(&after(&["{version: 0.3.0}", "{version: 0.20.0}", "{version: null}"]), "0.3.0", "Done");
}

#[test]
fn new_ensemble_accepts_the_correction_of_its_version() {
    assert_held(&after(&["{version: 0.30.0-broken}", "{version: 0.3.0}"]), "0.3.0", "Done");
}

#[test]
fn rollback_is_refused_while_a_newer_field_is_in_use() {
    let mut world = World::new();
    world.nodes = 0;
    world.spec(
        "{version: 0.3.0, bootstrap: {restore: {allowEmpty: true, from: {s3: {url: 's3://backups'}}}}}",
    );
    world.pass_time(5);
    world.spec("{version: 0.2.0}");
    world.pass_time(5);
    assert_held(&world, "0.3.0", "DowngradeRefused");
    assert!(world.observe().status.rollout.message.contains("spec.bootstrap.restore.allowEmpty"));

    // After the first leader the field has no effect.
    (world.nodes, world.pace) = (3, 5);
    world.quiet(500);
    assert_held(&world, "0.2.0", "Done");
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
    let mut world = after(&["{replicas: 1, version: 3.9.3, image: {tag: 0.3.0}}"]);
    let other = matches(&world);
    assert!(other.status == "False" && other.message.contains("pod main-0 runs 0.3.0"), "{other:?}");

    world.spec("{version: 0.3.0}");
    world.quiet(60);
    assert_held(&world, "0.3.0", "Done");
    assert_eq!(matches(&world).status, "True");
}

#[test]
fn typo_during_the_first_start_is_refused_once_the_members_serve() {
    let mut world = World::new();
    world.spec("{replicas: 1, version: 0.3.0}");
    world.pass_time(1);
    world.spec("{version: 0.30.0}");
    world.pass_time(30);
    assert_held(&world, "0.3.0", "VersionSkipRefused");

    world.spec("{version: null}");
    world.pass_time(1);
    assert_held(&world, "0.3.0", "Done");
}

fn has_growth_refusal(world: &World) -> bool {
    settings_text(&effective_state(&world.desired, &world.observe()).0).contains("quorate.refuseGrowth=true")
}

#[test]
fn new_ensemble_refuses_growth_unless_its_servers_lack_the_setting() {
    let mut world = after(&["{version: 0.3.0}"]);
    assert!(has_growth_refusal(&world));
    world.delete_identity();
    assert!(has_growth_refusal(&world), "after the loss of the Secret");

    for spec in [
        "{version: 0.2.0, config: {refuseGrowth: true}}",
        "{image: {tag: 0.2.0}}",
        "{config: {refuseGrowth: false}}",
    ] {
        assert!(!has_growth_refusal(&after(&["{version: 0.3.0}", spec])), "{spec}");
    }
}

#[test]
fn ensemble_of_an_earlier_operator_refuses_growth_only_on_request() {
    let mut world = World::new();
    world.inherit("{}", include_str!("../../../../tests/data/operator-4e78c043/defaults.yaml"));
    assert!(!has_growth_refusal(&world));
    world.spec("{config: {refuseGrowth: true}}");
    assert!(has_growth_refusal(&world));
}
