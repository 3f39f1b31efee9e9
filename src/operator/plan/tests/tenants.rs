//! Tests that the setting for tenants never reaches a server of 0.2.
//!
//! See also: their rollout (`tests/golden/plan/tenants.txt`).

use super::world::World;
use crate::desired_state::Pool;
use crate::status::condition;

const ENABLE: &str = "{tenants: {enabled: true}}";

fn after(specs: &[&str]) -> World {
    let mut world = World::new();
    world.pace = 5;
    for spec in specs {
        world.spec(spec);
        world.pass_time(60);
    }
    world
}

fn pod_uids(world: &World) -> Vec<String> {
    world.observe().pods.into_iter().map(|pod| pod.uid).collect()
}

#[test]
fn rollback_is_refused_until_tenants_are_disabled() {
    for rollback in ["{version: 0.2.0}", "{image: {tag: 0.2.0}}"] {
        let mut world = after(&["{replicas: 1, version: 0.3.0, tenants: {enabled: true}}"]);
        let before = (pod_uids(&world), world.sets[&Pool::Voters].template.clone());
        assert!(world.observe().pods.iter().all(|pod| pod.has_sasl));
        world.spec(rollback);
        world.pass_time(30);
        let rollout = world.observe().status.rollout;
        assert!(rollout.stage == "DowngradeRefused" && rollout.message.contains("tenants"), "{rollout:?}");
        assert_eq!(rollout.target_hash, rollout.stable_hash);
        assert_eq!((pod_uids(&world), world.sets[&Pool::Voters].template.clone()), before);

        world.spec("{tenants: null}");
        world.quiet(500);
        assert_eq!(world.observe().reports["main-0"].version, "0.2.0");
    }
}

#[test]
fn rollback_is_refused_during_the_upgrade_that_enables_tenants() {
    let upgrade = "{version: 0.3.0, tenants: {enabled: true}, rollout: {mode: Supervised}}";
    let status = after(&["{version: 0.2.0}", upgrade, "{version: 0.2.0}"]).observe().status;
    assert_eq!((&status.rollout.stage[..], &status.effective.version[..]), ("DowngradeRefused", "0.3.0"));
}

#[test]
fn tenants_are_refused_on_an_old_version() {
    for old in ["{replicas: 1, version: 0.2.0}", "{replicas: 1, image: {tag: v0.2.1}}"] {
        let mut world = after(&[old]);
        let before = pod_uids(&world);
        world.spec(ENABLE);
        world.quiet(500);
        assert_eq!(pod_uids(&world), before);

        let status = world.observe().status;
        let reason = |kind| condition(&status, kind).expect("it is set").reason.as_str();
        assert_eq!((reason("SpecAccepted"), reason("Isolated")), ("TenantsUnsupported", "Holes"));
    }
}
