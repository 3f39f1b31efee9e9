//! Tests of rollouts while the EndpointSlices of the client Service lag. The model checks every restart.

use super::rollouts::running;
use super::world::World;
use crate::status::condition;

/// Returns an ensemble whose rollout has restarted one member, which the Service does not list for ten minutes.
fn lagging(spec: &str) -> World {
    let mut world = running(spec);
    world.freeze_endpoints(600);
    world.spec("{image: {tag: '2'}}");
    world.pass_time(60);
    assert_eq!(restarts(&world), 1, "{}", world.trace);
    world
}

fn restarts(world: &World) -> usize {
    world.trace.matches("restarting pod").count()
}

fn degraded(world: &World) -> &str {
    &condition(&world.status, "Degraded").expect("every status has it").reason
}

#[test]
fn rollout_waits_until_the_service_lists_the_restarted_member() {
    for (spec, pod) in [
        ("{}", "main-1"),
        ("{observers: {replicas: 1}}", "main-observers-0"),
        ("{replicas: 2, membership: {evenReplicas: Promote}}", "main-0"),
    ] {
        let mut world = lagging(spec);
        assert_eq!(
            world.status.rollout.message,
            format!("waiting for Service main-client to list pod {pod}")
        );
        assert!(degraded(&world) == "AsExpected" && !world.trace.contains("HandOver"), "{}", world.trace);

        world.freeze_endpoints(0);
        world.settle(120);
    }
}

#[test]
fn rollout_warns_and_goes_on_after_the_member_timeout() {
    let mut world = lagging("{rollout: {memberTimeout: 90s}}");
    let (deadline_ms, mut has_warned) = (world.now_ms + 60_000, false);
    while restarts(&world) == 1 {
        assert!(world.now_ms < deadline_ms, "{}", world.trace);
        has_warned |= degraded(&world) == "MemberNotInService";
        world.pass_time(1);
    }
    assert!(has_warned);

    world.settle(200);
    world.quiet(60);
    assert_eq!(degraded(&world), "AsExpected");
}

#[test]
fn second_edit_does_not_end_the_wait() {
    let mut world = lagging("{}");
    world.spec("{image: {tag: '3'}}");
    world.pass_time(120);
    // Only the pod that no client can reach anyway may restart.
    assert_eq!(world.trace.matches("restarting pod main-1").count(), restarts(&world), "{}", world.trace);

    world.freeze_endpoints(0);
    world.settle(200);
}

#[test]
fn endpoint_slices_that_the_operator_may_not_read_block_nothing() {
    let mut world = lagging("{}");
    world.endpoints.is_forbidden = true;
    world.settle(120);
}

#[test]
fn revert_does_not_wait_for_the_service() {
    let mut world = running("{replicas: 5}");
    world.spec("{image: {tag: '2'}}");
    while restarts(&world) < 3 {
        world.pass_time(1);
    }
    world.freeze_endpoints(600);
    world.spec("{image: null}");
    world.settle(180);
}

#[test]
fn repair_does_not_wait_for_the_service() {
    let mut world = running("{}");
    world.freeze_endpoints(600);
    world.spec("{image: {tag: broken}}");
    world.pass_time(30);
    world.spec("{image: {tag: '2'}}");
    world.pass_time(30);
    assert!(world.trace.contains("replacing pod main-1") && world.up().len() == 3, "{}", world.trace);
}
