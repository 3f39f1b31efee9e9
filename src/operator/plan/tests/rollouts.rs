//! Tests of rollouts that cannot finish: they stall with a quorum, say why, and continue after a correction.

use super::world::World;
use crate::desired_state::Pool;
use crate::observe::observed_state::PodState;
use crate::plan::{PlanAction, effective_state, plan};
use crate::status::{condition, status};
use crate::tier;

/// Specs with a defect, each with the cause that the status must quote.
const DEFECTS: [(&str, &str); 3] = [
    ("{resources: {requests: {memory: 512Gi}}}", "Insufficient memory"),
    ("{image: {tag: unsigned}}", "the image is not signed"),
    ("{image: {tag: crashing}}", "CrashLoopBackOff"),
];
const CORRECTION: &str = "{resources: {requests: {memory: 512Mi}}, image: null}";

pub(super) fn running(spec: &str) -> World {
    let mut world = World::new();
    world.pace = 3;
    world.spec(spec);
    world.settle(120);
    world.pass_time(12);
    world
}

/// Returns the message of `Stalled`, once that is True. A crashing server looks healthy for some seconds at a time.
pub(super) fn stall(world: &mut World) -> String {
    for _ in 0..20 {
        let status = world.observe().status;
        if let Some(stalled) = condition(&status, "Stalled").filter(|stalled| stalled.status == "True") {
            return stalled.message.clone();
        }
        world.pass_time(1);
    }
    panic!("the rollout does not stall\n{}", world.trace)
}

#[test]
fn defective_template_stalls_at_one_member_until_it_is_corrected() {
    let specs = ["{replicas: 3}", "{replicas: 5}", "{replicas: 3, observers: {replicas: 2}}"];
    for spec in tier::pick(&specs[..1], &specs) {
        for (defect, cause) in DEFECTS {
            let mut world = running(spec);
            world.spec(defect);
            world.pass_time(100);
            let message = stall(&mut world);
            assert!(message.contains(cause) && !message.contains("outage"), "{message}");
            assert_eq!(world.trace.matches("restarting pod").count(), 1, "{}", world.trace);

            world.spec(CORRECTION);
            world.settle(300);
            assert!(!world.trace.contains("no leader"), "{}", world.trace);
        }
    }
}

#[test]
fn rollout_beside_a_drained_node_restarts_no_healthy_member() {
    let defects = DEFECTS.map(|(defect, _)| defect).into_iter().take(tier::pick(1, DEFECTS.len()));
    for change in defects.chain(["{pod: {labels: {team: a}}}"]) {
        let mut world = running("{replicas: 3}");
        world.drain("main-0");
        let healthy: Vec<String> = world.pods.iter().map(|pod| pod.uid.clone()).collect();
        world.spec(change);
        world.pass_time(100);
        assert!(stall(&mut world).contains("pod main-0"));
        assert!(healthy.iter().all(|uid| world.pods.iter().any(|pod| pod.uid == *uid)), "{}", world.trace);

        world.drained.clear();
        world.pass_time(30);
        world.spec(CORRECTION);
        world.settle(300);
        assert!(!world.trace.contains("no leader"), "{}", world.trace);
    }
}

#[test]
fn member_that_dies_beside_a_stalled_rollout_restores_the_quorum() {
    for (defect, _) in tier::pick(&DEFECTS[..1], &DEFECTS) {
        let mut world = running("{replicas: 3}");
        world.spec(defect);
        world.pass_time(100);
        world.kill("main-0");
        world.pass_time(30);

        world.trace.clear();
        world.pass_time(60);
        assert!(world.leader.is_some() && !world.trace.contains("no leader"), "{defect}\n{}", world.trace);
    }
}

#[test]
fn corrected_template_goes_first_to_the_member_that_crashes() {
    // The correction comes at each moment between two crashes.
    for seconds in (30..50).step_by(tier::pick(20, 3)) {
        let mut world = running("{replicas: 3}");
        world.drain("main-0");
        world.spec("{image: {tag: crashing}}");
        world.pass_time(20);
        world.drained.clear();
        world.pace = 1;
        world.pass_time(seconds);

        world.spec(CORRECTION);
        world.pass_time(12);
        assert!(!world.trace.contains("pod main-1"), "{}", world.trace);
    }
}

#[test]
fn accepted_outage_does_not_apply_to_another_template() {
    let mut world = World::new();
    world.nodes = 2;
    world.spec("{replicas: 3, pod: {spread: {host: Required}}}");
    world.pass_time(20);
    world.spec("{pod: {spread: {host: None}}}");
    stall(&mut world);
    world.accept_outage();
    assert!(world.observe().orders.accepted_outage.is_some());

    world.spec("{pod: {spread: {host: Preferred}}}");
    world.pass_time(90);
    assert!(!world.trace.contains("no leader"), "{}", world.trace);
}

#[test]
fn serving_member_is_not_repaired_for_an_outdated_pod_status() {
    let mut world = running("{replicas: 3}");
    world.spec("{image: {tag: '2'}}");
    let mut observed = world.observe();
    for pod in &mut observed.pods {
        pod.condition = PodState::Stuck("CrashLoopBackOff".to_owned(), String::new());
    }

    let desired = effective_state(&world.desired, &observed);
    let actions = plan(&desired, &observed, world.now_ms).actions;
    assert!(!actions.iter().any(|action| matches!(action, PlanAction::RestartPod { .. })), "{actions:?}");
}

#[test]
fn outage_is_not_offered_if_it_would_lose_the_data() {
    let mut world = World::new();
    world.nodes = 2;
    world.spec(
        "{pod: {spread: {host: Required}}, storage: {data: {type: Ephemeral}, allowEphemeralVoters: true}}",
    );
    world.pass_time(20);
    world.spec("{pod: {spread: {host: None}}}");
    assert!(!stall(&mut world).contains("outage"));
}

#[test]
fn refused_pod_stalls_the_rollout_although_its_events_are_dropped() {
    let mut world = running("{replicas: 3}");
    world.spec("{image: {tag: unsigned}}");
    world.pass_time(60);
    let mut observed = world.observe();
    observed.sets.get_mut(&Pool::Voters).expect("it exists").refusal = None;

    let desired = effective_state(&world.desired, &observed);
    let message = plan(&desired, &observed, world.now_ms).progress.rollout.message;
    assert!(message.starts_with("pod main-1 cannot be created: no event"), "{message}");
}

#[test]
fn invalid_stateful_set_stalls_but_an_overloaded_api_server_does_not() {
    let world = running("{replicas: 3}");
    for (refusal, expected) in
        [("\"main\" is invalid: request above limit", "True"), ("too many requests", "False")]
    {
        let mut observed = world.observe();
        observed.refusals.push(refusal.to_owned());
        let desired = effective_state(&world.desired, &observed);
        let plan = plan(&desired, &observed, world.now_ms);
        let status = status(&desired, &observed, &plan, world.now_ms);
        assert_eq!(condition(&status, "Stalled").expect("every status has it").status, expected);
    }
}
