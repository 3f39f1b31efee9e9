//! Tests of the conditions for members that are restarted, or have lost their nodes.

use super::pair;
use super::scene::StatusFixture;
use crate::base::{DiskCondition, ServerId};
use crate::observe::local_volume::{LocalVolume, VolumeNodeState};
use crate::observe::member_report::{DiskState, ServingState};
use crate::observe::observed_state::{NodeReadiness, PodState};
use crate::plan::{PlanAction, plan};
use crate::status::restarts::is_effect_of_restart;

/// Stops the server of a pod, and lets the others notice that.
fn stop(scene: &mut StatusFixture, ordinal: usize, state: PodState) {
    scene.observed.pods.sort_by_key(|pod| pod.ordinal);
    (scene.pod(ordinal).condition, scene.pod(ordinal).ready_since_ms) = (state, None);
    scene.cut_off(&format!("main-{ordinal}"));
    for report in scene.observed.reports.values_mut() {
        report.synced.remove(&ServerId(ordinal as i64 + 1));
    }
}

/// Writes the status of the plan that restarts a server.
fn plan_restart(scene: &mut StatusFixture, id: i64) {
    scene.observed.reports.values_mut().for_each(|report| report.leader_since_seconds = Some(3_600));
    scene.observed.memory.gate = Some((ServerId(id), 0));
    assert!(scene.tell().members[id as usize - 1].restarting_since.is_some());
    scene.observed.memory.gate = None;
}

/// Returns an ensemble whose rollout is about to restart main-1.
pub(super) fn rolling() -> StatusFixture {
    let mut scene = StatusFixture::settled();
    scene.apply("{replicas: 3, image: {tag: next}}");
    scene.write_objects();
    plan_restart(&mut scene, 2);
    scene
}

#[track_caller]
fn assert_progressing(scene: &mut StatusFixture) {
    scene.now_ms += 2_000;
    assert_eq!(scene.says("Degraded"), pair("False", "AsExpected"));
    assert_eq!(scene.says("Progressing"), pair("True", "RollingUpdate"));
}

#[test]
fn planned_restart_is_progressing_in_every_step_also_after_a_revert() {
    let mut reverted = StatusFixture::settled();
    reverted.pod(1).template_hash = "abandoned".to_owned();
    plan_restart(&mut reverted, 2);

    for mut scene in [rolling(), reverted] {
        scene.observed.reports.get_mut("main-1").unwrap().service = ServingState::Draining;
        assert_progressing(&mut scene);
        stop(&mut scene, 1, PodState::Terminating);
        assert_progressing(&mut scene);
        scene.observed.pods.remove(1);
        assert_progressing(&mut scene);
        scene.make_pod(1);
        assert_progressing(&mut scene);

        scene.elect(3);
        scene.now_ms += 5_000;
        assert_eq!(scene.tell().members[1].restarting_since, None);
        stop(&mut scene, 1, PodState::Running);
        assert_eq!(scene.says("Degraded"), pair("True", "MemberDown"), "the restart is over");
    }
}

#[test]
fn planned_restart_hides_no_timeout_crash_or_other_member() {
    type Fault = fn(&mut StatusFixture);
    let faults: [(&str, Fault); 3] = [
        ("server 2 ", |scene| scene.now_ms += 16 * 60_000),
        ("server 2 ", |scene| {
            scene.make_pod(1);
            scene.observed.pods.last_mut().unwrap().restarts = 1;
        }),
        ("server 1 ", |scene| stop(scene, 0, PodState::Running)),
    ];
    for (server, fault) in faults {
        let mut scene = rolling();
        stop(&mut scene, 1, PodState::Terminating);
        assert_progressing(&mut scene);
        fault(&mut scene);
        let degraded = scene.condition("Degraded");
        assert!(degraded.reason == "MemberDown" && degraded.message.starts_with(server), "{degraded:?}");
    }
}

#[test]
fn restart_of_a_single_voter_warns_only_after_the_timeout() {
    let mut scene = StatusFixture::new("{replicas: 1}");
    scene.write_objects();
    scene.make_pod(0);
    scene.elect(1);
    scene.write_objects();
    scene.now_ms += 3_600_000;
    scene.tell();
    scene.apply("{replicas: 1, image: {tag: next}}");
    plan_restart(&mut scene, 1);

    stop(&mut scene, 0, PodState::Terminating);
    assert_progressing(&mut scene);
    let lost = scene.condition("QuorumLost");
    assert!(lost.status == "True" && is_effect_of_restart(&scene.tell(), &lost));
    scene.now_ms += 16 * 60_000;
    assert!(!is_effect_of_restart(&scene.tell(), &lost));
}

#[test]
fn unreachable_node_is_named_at_once() {
    let mut scene = StatusFixture::settled();
    stop(&mut scene, 0, PodState::Running);
    scene.pod(0).node = "node-2".to_owned();
    scene.observed.nodes.insert("node-2".to_owned(), NodeReadiness::NotReady(scene.now_ms));

    assert!(scene.condition("Degraded").message.contains("taint node node-2 "));
    let member = scene.tell().members.remove(0);
    assert_eq!((&*member.state, &*member.message), ("Failed", "its node node-2 is unreachable"));
    assert_eq!(scene.says("Stalled").0, "False");
}

/// Returns an ensemble whose pod main-0 is pending, and has a local volume on node-2.
fn pending(node_state: VolumeNodeState) -> StatusFixture {
    let mut scene = StatusFixture::settled();
    stop(&mut scene, 0, PodState::Unschedulable("volume node affinity conflict".to_owned()));
    scene.pod(0).node.clear();
    let [claim, claim_uid, name, node] = ["data-main-0", "claim-0", "disk", "node-2"].map(str::to_owned);
    let volume = LocalVolume { claim, claim_uid, name, node, node_state };
    scene.observed.local_volumes.insert("main-0".to_owned(), vec![volume]);
    scene
}

#[test]
fn lost_local_volume_is_stalled_with_the_command_and_not_deleted() {
    let mut scene = pending(VolumeNodeState::Gone);
    assert_eq!(scene.says("Stalled"), pair("True", "MemberVolumeLost"));
    assert_eq!(scene.says("Degraded"), pair("True", "MemberNodeLost"));
    let message = scene.condition("Stalled").message;
    assert!(message.contains("PVC data-main-0 on node node-2"), "{message}");
    assert!(message.ends_with("kubectl quorate replace-volume -n coord main main-0"), "{message}");

    let actions = plan(&scene.desired(), &scene.observed, scene.now_ms).actions;
    assert!(!actions.iter().any(|action| matches!(action, PlanAction::Delete { .. })));
}

#[test]
fn replacement_is_not_advised_while_the_volume_may_return_or_is_needed() {
    let mut leaderless = pending(VolumeNodeState::Gone);
    leaderless.lose_leader();
    let mut filling = pending(VolumeNodeState::Gone);
    filling.observed.reports.get_mut("main-1").unwrap().disk =
        DiskState::Incomplete { condition: DiskCondition::Incomplete, missing_voters: Vec::new() };

    for (mut scene, advice) in [
        (pending(VolumeNodeState::Ready), "affinity conflict"),
        (pending(VolumeNodeState::Unreachable), "taint node node-2"),
        (leaderless, "keep the PVC"),
        (filling, "keep the PVC"),
    ] {
        assert!(scene.condition("Degraded").message.contains(advice), "{advice}");
        assert!(!format!("{:?}", scene.tell()).contains("replace-volume"), "{advice}");
    }
}
